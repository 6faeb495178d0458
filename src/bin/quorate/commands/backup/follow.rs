//! The command `follow`, and `promote` for a standby.

use super::{URL, bucket};
use crate::cli_error::CliError;
use crate::commands::{family, settings};
use crate::context::{Context, close, note, warn};
use crate::help::examples;
use crate::input::common_flags::VOLUME;
use crate::input::parse;
use crate::input::volume_path::VolumePath;
use crate::output::copies;
use crate::signals;
use quorate::backup::{Archive, BackupError, StandbyHealth};
use quorate::{
    Cold, Condition, ConditionKind, EpochNumber, Health, Lsn, Options, ReadTxn, Relation, RemoteError, Volume,
};
use serde_json::json;
use std::time::{Duration, Instant};

/// How often the command looks whether it is to stop.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// The longest wait until a process that follows has stopped. It may be in a call to the bucket.
const STOP_MAX: Duration = Duration::from_secs(60);

/// Run a standby: a read-only volume that follows a backup
///
/// Runs until it is stopped or promoted. VOLUME must be empty, an existing standby, or a former primary. It needs
/// `--destroy` if it has commits that the bucket lacks, or is a primary that nothing has replaced.
#[derive(clap::Args)]
#[command(after_help = examples(&["quorate follow standby --from file:///backup/db"]))]
pub struct FollowArguments {
    #[arg(help = VOLUME)]
    volume: VolumePath,
    #[arg(long, value_name = "URL", help = URL)]
    from: String,
    /// Exit once the standby has caught up with the bucket
    #[arg(long)]
    once: bool,
    /// Interval between requests to the bucket
    #[arg(long, value_name = "TIME", default_value = "1s", value_parser = parse::time)]
    poll: Duration,
    /// While nothing changes, keep doubling the interval up to this limit [default: no backoff]
    #[arg(long, value_name = "TIME", value_parser = parse::time)]
    poll_max: Option<Duration>,
    /// Erasure coding for older data: 2+4, 3+3, or off [default: the previous value, initially the primary's]
    #[arg(long, value_name = "FORM")]
    cold: Option<Cold>,
}

pub fn follow(ctx: &Context, arguments: &FollowArguments) -> Result<(), CliError> {
    let FollowArguments { volume, from, once, poll, poll_max, cold } = arguments;
    let options = ctx.options_with_cold(*cold).poll(*poll, poll_max.unwrap_or(*poll)).destroy(ctx.destroys);
    let bucket = bucket(from)?;
    let before = settings::health(ctx, volume).ok();
    let is_stopped = signals::stop_flag()?;
    let standby = Volume::in_new_directory(&volume.0, || Volume::follow(volume.0.clone(), bucket.clone(), &options))?;
    if before.is_none() {
        ctx.open_reader(volume).iter().for_each(|new| copies::warn_of_shared_disk(&new.own_health()));
    }
    let (mut told, lsn) = (StandbyHealth::default(), standby.health().lsn);
    ctx.print(
        json!({ "following": bucket.name(), "lsn": lsn.0 }),
        format_args!("following {} from LSN {lsn}", bucket.name()),
    )?;
    let is_done = |health: &StandbyHealth| health.stopped || *once && health.level.is_some() && health.bytes_left == 0;
    while !is_done(&told) && !is_stopped() {
        standby.wait(POLL_INTERVAL, is_done);
        let health = standby.health();
        if let Some((from, to)) = health.dropped.filter(|_| health.dropped != told.dropped) {
            warn(format!("the log from LSN {from} to {to} is not in the bucket's history and was discarded"));
        }
        for (name, from, to) in health.dropped_in_forks.iter().filter(|it| !told.dropped_in_forks.contains(it)) {
            warn(format!(
                "fork {name}: the log from LSN {from} to {to} is not in the bucket's history and was discarded"
            ));
        }
        match &health.trouble {
            Some(problem) if *once || health.stopped => return Err(CliError::new(problem)),
            Some(problem) if health.trouble != told.trouble => warn(problem),
            None if told.trouble.is_some() => note("following again"),
            _ => (),
        }
        // The trouble is told above, and a stop below.
        let is_new = |c: &&Condition| {
            c.kind() != Some(ConditionKind::StandbyFailing) && told.conditions.iter().all(|old| old.name != c.name)
        };
        health.conditions.iter().filter(|_| !health.stopped).filter(is_new).for_each(warn);
        told = health;
    }
    let why = if told.stopped { ", for a promotion" } else { "" };
    ctx.print(json!({ "stopped": told.lsn.0 }), format_args!("stopped at LSN {}{why}", told.lsn))?;
    if *once && !is_done(&told) {
        return Err(CliError::partial("the standby was stopped before it had caught up: run this again"));
    }
    Ok(())
}

/// Makes a standby of the bucket `url` a writer. With `alone` the bucket is not asked.
pub fn promote(ctx: &Context, path: &VolumePath, url: &str, end: Option<Lsn>, alone: bool) -> Result<(), CliError> {
    let options = ctx.options.clone().caretaker(false).destroy(ctx.destroys);
    // A missing key must not stop the standby.
    let reader = Volume::open_read_only(path.0.clone(), &options)?;
    if reader.is_fork() {
        return Err(CliError::usage("a fork is promoted with its parent: omit --fork"));
    }
    if !alone {
        super::sites::check_primary_has_not_left(url)?;
    }
    let seen = reader.own_health().upstream;
    if let Some(following) = reader.running_writer() {
        // Nor must a bucket that is out of reach, or lacks the state.
        let find = |bucket| Archive::open(bucket, &options)?.find(None);
        let newest = (!alone).then(|| find(bucket(url)?).map_err(explain_refusal));
        if let Some((newest, end)) = newest.transpose()?.zip(end).filter(|(newest, end)| newest.lsn < *end) {
            let (name, lsn) = (bucket(url)?.name().to_string(), newest.lsn);
            return Err(CliError::new(format!("{name} ends at LSN {lsn}, below {end}: check --end and the bucket")));
        }
        following.stop_following()?;
        let begun = Instant::now();
        while reader.own_health().holder.is_some() && begun.elapsed() < STOP_MAX {
            std::thread::sleep(Duration::from_millis(10));
        }
    }
    // The promotion itself fails if the bucket cannot be read.
    let newest = (!alone).then(|| Archive::open(bucket(url).ok()?, &options).ok()?.find(None).ok()).flatten();
    let own = reader.view().lsn();
    let volume = match alone {
        true => Volume::promote_alone(path.0.clone(), &options)?,
        false => Volume::follow(path.0.clone(), bucket(url)?, &options)
            .and_then(|standby| standby.promote_as_of(seen, end))
            .map_err(explain_refusal)?,
    };
    if let Some(newest) = newest.filter(|newest| newest.lsn < own) {
        warn(format!(
            "the bucket ends at LSN {}, but the standby has LSN {own}: the bucket is an older copy and may also have \
             lost later commits; stop the old writer, and save any data that exists only on its volume",
            newest.lsn
        ));
    }
    let epoch = volume.own_health().epoch;
    let stays_here = url.starts_with("file://");
    let plain = if volume.own_health().sealing.is_none() && !stays_here { " --plain" } else { "" };
    let is_synchronous = volume.own_health().synchronous.is_some();
    // A volume of bare pages has no files.
    let adopted =
        ReadTxn::of(volume.view()).map_or(Ok(false), |state| settings::inherited::adopt(ctx, path, &state, url));
    let adopted = adopted.inspect_err(|e| warn(format!("check the settings: {}", e.message)));
    let is_served = matches!(adopted, Ok(true));
    close(volume);
    let forks = forks_without_files(&options, path);
    let forks = forks.map_err(|e| {
        CliError::partial(format!("the volume was promoted, but its forks cannot be listed: {}", e.message))
    })?;
    let names = |no_backup: bool| -> Vec<String> {
        forks.iter().filter(|fork| fork.no_backup == no_backup).map(|fork| fork.path.clone()).collect()
    };
    let missing = names(false);
    let what = "here, because the backup does not include them: if the old volume no longer needs one, `quorate fork VOLUME \
         NAME --remove --destroy` releases its state";
    crate::commands::forks::note_names(&names(true), what);
    let forks: Vec<&String> = forks.iter().map(|fork| &fork.path).collect();
    let of_forks = check_forks_promoted(&options, path);
    if of_forks.is_ok() && family::fork_names(&options, path).is_ok_and(|names| !names.is_empty()) {
        note("the forks were promoted too; a running writer or `quorate repair` will compare their copies");
    }
    if is_served {
        note("if `serve` is running here, it will accept connections once the server has started");
    }
    note(match alone {
        true => "the old writer is not fenced: make sure that it accepts no more commits; then start a new backup for \
             this volume, or take over the old one with `backup run --adopt`"
            .into(),
        false if is_served || is_synchronous => {
            format!("the backup to {url} will resume when the volume's server or program runs")
        }
        false => format!("to resume the backup: quorate backup run {} {url}{plain}", path.to_argument().display()),
    });
    ctx.print(
        json!({ "promoted": epoch, "forks_left_out": forks }),
        format_args!("the volume is now writable (epoch {})", EpochNumber(epoch)),
    )?;
    if !missing.is_empty() {
        return Err(CliError::partial(format!(
            "the forks {} had not arrived and were not promoted: once their backups can be read, `quorate restore URL NEW` \
             gets those that were backed up",
            missing.join(", ")
        )));
    }
    of_forks?;
    adopted.map(drop).map_err(|_| CliError::partial("the volume was promoted without the primary's settings"))
}

/// Adds the way out if the bucket is no longer the backup that the standby has followed.
fn explain_refusal(error: BackupError) -> CliError {
    use RemoteError::{NoBackup, OtherVolume, WouldDiscard};
    let is_lost = matches!(error, BackupError::Remote(NoBackup { .. } | OtherVolume { .. } | WouldDiscard { .. }));
    let mut error = CliError::from(error);
    if is_lost {
        error.message += "; to promote the standby as it is, without its bucket, add --force";
    }
    error
}

/// Promotes a fork that its parent's promotion has skipped. False if `path` is no such fork.
pub fn promote_fork(ctx: &Context, path: &VolumePath, alone: bool) -> Result<bool, CliError> {
    let options = ctx.options.clone().caretaker(false).destroy(ctx.destroys);
    if !Volume::promote_fork(&path.0, alone, &options)? {
        return Ok(false);
    }
    ctx.print(json!({ "promoted": ctx.open_reader(path)?.own_health().epoch }), "the fork is now writable")?;
    check_forks_promoted(&options, path).map(|()| true)
}

/// Fails if a fork has files, but takes no writer.
fn check_forks_promoted(options: &Options, path: &VolumePath) -> Result<(), CliError> {
    let is_promoted = |health: Health| {
        health.condition(ConditionKind::VolumeFenced).is_none() && !health.upstream.is_some_and(|from| from.follows)
    };
    let mut skipped = Vec::new();
    for relative in Volume::family(path.0.clone(), options) {
        if let Relation::Fork(name) = relative.relation
            && !Volume::open_read_only(relative.placement, options).is_ok_and(|fork| is_promoted(fork.own_health()))
        {
            skipped.push(name);
        }
    }
    if skipped.is_empty() {
        return Ok(());
    }
    Err(CliError::partial(format!(
        "these forks could not be promoted: {}; `quorate info` shows what to do",
        skipped.join(", ")
    )))
}

/// A fork whose state its parent holds, although its files are not there.
struct AbsentFork {
    path: String,
    no_backup: bool,
}

fn forks_without_files(options: &Options, path: &VolumePath) -> Result<Vec<AbsentFork>, CliError> {
    let forks = family::forks(options, path)?.into_iter().map(|(name, path)| (name + "/", path));
    let mut absent = Vec::new();
    for (prefix, path) in [(String::new(), path.clone())].into_iter().chain(forks) {
        // A fork that cannot be opened is reported as not promoted.
        let held = Volume::open_read_only(path.0, options).into_iter().flat_map(|reader| reader.forks());
        for fork in held.filter(|fork| fork.device_bytes == Some(0)) {
            absent.extend(fork.name.map(|name| AbsentFork { path: prefix.clone() + &name, no_backup: fork.no_backup }));
        }
    }
    Ok(absent)
}
