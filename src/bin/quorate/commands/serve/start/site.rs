//! The volume as one of the sites of a bucket: how it becomes one, its role, and how it gives that role up.

use crate::cli_error::CliError;
use crate::cluster::server::kinds::{Engine, ServerKind};
use crate::commands::backup;
use crate::commands::settings::{self, Setting, shared};
use crate::context::{Context, warn};
use crate::input::volume_path::VolumePath;
use quorate::backup::Site;
use quorate::{ConditionKind, Health, Lsn, OpenError, ReadTxn, Volume};
use std::time::Duration;

/// The time between two requests to the bucket while commits come, and while none do.
const POLL: (Duration, Duration) = (Duration::from_millis(100), Duration::from_millis(200));
/// The longest time for which the bucket holds up the start of an asynchronous primary.
const ANSWER_MAX: Duration = Duration::from_secs(3);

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
         `quorate follow {volume} --from {url} --once`"
    ))
}

/// Whether the volume gets a writer only with the consent of its bucket.
pub fn depends_on_bucket(health: &Health) -> bool {
    health.synchronous.is_some() || why_not_primary(health).is_some()
}

fn followed(health: &Health) -> Option<String> {
    health.upstream.as_ref().filter(|upstream| upstream.follows).map(|upstream| upstream.url.clone())
}

pub fn bucket_of(health: &Health) -> Option<String> {
    followed(health).or_else(|| Some(health.backup.as_ref()?.bucket.clone()))
}

pub fn start(ctx: &Context, path: &VolumePath, url: &str) -> Result<Site, CliError> {
    if ctx.fork.is_some() {
        return Err(CliError::usage(
            "a fork follows the bucket with its parent, and can be served only once the parent is the primary",
        ));
    }
    let bucket = backup::bucket(url)?;
    let options = ctx.options.clone().poll(POLL.0, POLL.1).on_event(crate::output::events::log);
    Ok(Site::start(path.0.clone(), bucket, &options)?)
}

/// Lets an asynchronous primary find out whether it was replaced while it was down. It must also start without its bucket, and
/// its backup then finds that out later.
pub fn ask_if_replaced(ctx: &Context, path: &VolumePath, url: String) -> Result<(), CliError> {
    let ctx = ctx.clone();
    let path = path.clone();
    let (asking, ended) = crossbeam_channel::bounded::<()>(0);
    // A site asks when it starts. The backup reports the errors of the bucket.
    crate::cluster::spawn("site", move || drop((start(&ctx, &path, &url), asking)))?;
    if ended.recv_timeout(ANSWER_MAX).is_err_and(|e| e.is_timeout()) {
        warn("the bucket has not yet confirmed that this site is still the primary");
    }
    Ok(())
}

/// Makes empty directories a standby of `from`. A volume that is there must belong to that bucket.
pub fn create(ctx: &Context, path: &VolumePath, from: Option<&str>) -> Result<Option<Site>, CliError> {
    let stored = settings::read(ctx, path).unwrap_or_default();
    let Some(url) = from.or(stored.get(Setting::Backup)) else { return Ok(None) };
    let health = match Volume::open_read_only(path.0.clone(), &ctx.options) {
        Err(e @ OpenError::Key(_)) => return Err(e.into()),
        // The change to a standby may have been cut short.
        Err(e) if from.is_some() || matches!(e, OpenError::UnfinishedClone(_)) => {
            let site = start(ctx, path, url)?;
            shared::adopt(ctx, path, &ReadTxn::of(ctx.open_reader(path)?.view())?, url)?;
            return Ok(Some(site));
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

/// Gives the volume up for the standbys of its backup, and returns its last state.
pub fn switch(ctx: &Context, path: &VolumePath) -> Result<Lsn, CliError> {
    let url = bucket_of(&settings::health(ctx, path)?).ok_or_else(|| backup::no_backup(path))?;
    backup::give_up(ctx, path, backup::bucket(&url)?, true)
}
