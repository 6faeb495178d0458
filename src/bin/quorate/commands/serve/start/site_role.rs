//! The volume as one of the sites of a bucket: how it becomes one, its role, and how it gives that role up.

use crate::cli_error::CliError;
use crate::cluster::server::kinds::{Engine, ServerKind};
use crate::commands::backup;
pub use crate::commands::backup::sites::{bucket_of, followed};
use crate::commands::serve::ServeArguments;
use crate::commands::settings::{self, Setting, Settings, inherited};
use crate::context::{Context, note, warn};
use crate::input::volume_path::VolumePath;
use quorate::backup::{Archive, Backup, BackupError, Site, Sites};
use quorate::{ConditionKind, Health, Lsn, OpenError, ReadTxn, RemoteError, Volume};
use std::time::Duration;

/// The time between two requests to the bucket while commits come, and while none do.
const POLL: (Duration, Duration) = (Duration::from_millis(100), Duration::from_millis(200));
/// The longest time for which the bucket holds up the start of an asynchronous primary.
const ANSWER_MAX: Duration = Duration::from_secs(3);
/// The time between two requests of a new site whose primary has not started yet.
const WAITING_POLL: Duration = Duration::from_secs(1);
const POSTGRES_PAGE_SIZE: u32 = 8 << 10;

/// Why no process can write the volume before a promotion.
pub fn why_not_primary(health: &Health) -> Option<String> {
    let fences = [ConditionKind::VolumeFenced, ConditionKind::SwitchUnfinished];
    let fence = fences.into_iter().find_map(|kind| health.condition(kind));
    let fence = fence.map(|fence| format!("{}; {}", fence.cause, fence.action));
    fence.or_else(|| followed(health).map(|_| "the volume is a standby".into()))
}

/// A sentence to append if a replaced primary has unshipped commits. No command runs MySQL on such a volume.
pub fn rescue_advice(health: &Health, kind: &ServerKind, path: &VolumePath) -> Option<String> {
    health.condition(ConditionKind::VolumeFenced).filter(|_| kind.engine != Engine::Mysql)?;
    let url = &health.backup.as_ref().filter(|backup| backup.shipped < health.vdl)?.bucket;
    let command = kind.directory;
    let volume = path.to_argument().display().to_string();
    Some(format!(
        ". This site has commits that may not have reached the bucket: copy out the rows \
         you need with `quorate {command} {volume} --replica`, stop that server, then discard those commits with \
         `quorate follow {volume} --from {url} --once --destroy`"
    ))
}

/// Whether the volume gets a writer only with the consent of its bucket.
pub fn depends_on_bucket(health: &Health) -> bool {
    health.synchronous.is_some() || why_not_primary(health).is_some()
}

pub fn start(ctx: &Context, path: &VolumePath, url: &str) -> Result<Site, CliError> {
    Ok(try_start(ctx, path, url)??)
}

fn try_start(ctx: &Context, path: &VolumePath, url: &str) -> Result<Result<Site, BackupError>, CliError> {
    if ctx.fork.is_some() {
        return Err(CliError::usage(
            "a fork follows the bucket with its parent, and can be served only once the parent is the primary",
        ));
    }
    let bucket = backup::bucket(url)?;
    let options = ctx.options.clone().poll(POLL.0, POLL.1).on_event_with_condition(crate::output::events::log);
    Ok(Site::start(path.0.clone(), bucket, &options).inspect(|site| site.set_rehearsing(true)))
}

/// Lets an asynchronous primary find out whether it was replaced while it was down, and fails if its disks were put back to an
/// older state. It must also start without its bucket, and its backup then finds these out later.
pub fn ask_if_replaced(ctx: &Context, path: &VolumePath, url: String, health: Health) -> Result<(), CliError> {
    let ctx = ctx.clone();
    let path = path.clone();
    let (sender, answer) = crossbeam_channel::bounded(1);
    crate::cluster::spawn("site", move || {
        // A site asks when it starts. The backup reports the errors of the bucket.
        drop(start(&ctx, &path, &url));
        // The caller may have stopped waiting.
        _ = sender.send(refusal_of_older_copy(&ctx, &url, &health));
    })?;
    match answer.recv_timeout(ANSWER_MAX) {
        Ok(Some(refusal)) => return Err(refusal),
        Ok(None) => (),
        Err(_) => warn("the bucket has not yet confirmed that this site is still the primary"),
    }
    Ok(())
}

/// The error for a volume that lacks commits which it has shipped. Its new commits would fork the history.
fn refusal_of_older_copy(ctx: &Context, url: &str, health: &Health) -> Option<CliError> {
    let bucket = backup::bucket(url).ok()?;
    let shipped = Archive::open(bucket.clone(), &ctx.options).ok()?.find(None).ok()?.lsn;
    if shipped <= health.vdl || Sites::owner(&bucket).ok()? != Some(health.volume) {
        return None;
    }
    let behind = RemoteError::Behind { bucket: url.into(), shipped, own: health.vdl };
    Some(CliError::new(format!("{behind}. If a standby has those commits, promote it instead")))
}

/// Makes empty directories a standby of the bucket of `--from`, once that has a database. A volume that is there must belong to
/// that bucket. It returns early if `is_stopped` holds.
pub fn create(
    ctx: &Context,
    arguments: &ServeArguments,
    is_stopped: &dyn Fn() -> bool,
) -> Result<Option<Site>, CliError> {
    let path = &arguments.volume;
    let from = arguments.from.as_deref();
    let stored = settings::read(ctx, path).unwrap_or_default();
    let Some(url) = from.or(stored.get(Setting::Backup)) else { return Ok(None) };
    let health = match Volume::open_read_only(path.0.clone(), &ctx.options) {
        Err(e @ OpenError::Key(_)) => return Err(e.into()),
        // The change to a standby may have been cut short.
        Err(e) if from.is_some() || matches!(e, OpenError::UnfinishedClone(_)) => {
            return join_bucket(ctx, arguments, url, is_stopped);
        }
        Ok(reader) if from.is_some() => reader.own_health(),
        _ => return Ok(None),
    };
    let own = stored.get(Setting::Backup).map(String::from).or_else(|| bucket_of(&health));
    let name = backup::bucket(url)?.name().to_string();
    if own.as_ref() == Some(&name) {
        return Ok(None);
    }
    Err(CliError::usage(format!(
        "{} contains a volume whose backup is not {name}: specify empty directories for a new site, or omit --from",
        path.to_argument().display()
    )))
}

/// None if this site has created the volume, or was stopped.
fn join_bucket(
    ctx: &Context,
    arguments: &ServeArguments,
    url: &str,
    is_stopped: &dyn Fn() -> bool,
) -> Result<Option<Site>, CliError> {
    let path = &arguments.volume;
    let mut has_told = false;
    let mut wait = || {
        if !std::mem::replace(&mut has_told, true) {
            warn(format!(
                "{url} has no database yet: waiting for the primary to ship one; if the first site was lost during its first \
                 upload, start all sites with an empty prefix"
            ));
        }
        std::thread::sleep(WAITING_POLL);
        !is_stopped()
    };
    let site = loop {
        match try_start(ctx, path, url)? {
            Err(BackupError::Remote(RemoteError::NoBackup { .. })) if arguments.create => {
                if create_unless_beaten(ctx, arguments, url)? {
                    return Ok(None);
                }
            }
            Err(BackupError::Remote(RemoteError::NoBackup { .. } | RemoteError::Seeding { .. })) => {
                if !wait() {
                    return Ok(None);
                }
            }
            site => break site?,
        }
    };
    loop {
        let view = ctx.open_reader(path)?.view();
        let has_settings = inherited::adopt(ctx, path, &ReadTxn::of(view.clone())?, url)?;
        let has_engine = super::plan::engine(&Settings::default(), &view).is_ok();
        if has_settings || has_engine || arguments.engine.is_some() || !wait() {
            return Ok(Some(site));
        }
    }
}

/// Returns whether this site has become the primary. Of several that try at once, the bucket chooses one.
fn create_unless_beaten(ctx: &Context, arguments: &ServeArguments, url: &str) -> Result<bool, CliError> {
    let path = &arguments.volume;
    let mut options = ctx.options.clone().backup(Backup::to(backup::bucket(url)?).synchronous(settings::LEASE));
    if arguments.engine == Some(Engine::Postgres) {
        options = options.page_size(POSTGRES_PAGE_SIZE);
    }
    Volume::in_new_directory(&path.0, || Volume::join_or_create(path.0.clone(), &options))?
        .leave()
        .map_err(CliError::new)?;
    let health = settings::health(ctx, path)?;
    let is_primary = followed(&health).is_none();
    if is_primary {
        note(format!("created a volume whose commits wait for {url}"));
        crate::output::copies::warn_of_shared_disk(&health);
    }
    Ok(is_primary)
}

/// Gives the volume up for the standby `successor` or for any, and returns its last state.
pub fn switch(ctx: &Context, path: &VolumePath, successor: Option<&str>) -> Result<Lsn, CliError> {
    let url = bucket_of(&settings::health(ctx, path)?).ok_or_else(|| backup::no_backup(path))?;
    backup::give_up(ctx, path, backup::bucket(&url)?, true, successor)
}
