//! The commands on a bucket: `backup`, `restore`, `follow` and `switch`.

mod archive;
pub mod follow;
pub mod sites;

pub use archive::{of_url, view};

use crate::cli_error::CliError;
use crate::commands::protection::Protection;
use crate::commands::settings::{self, Setting};
use crate::context::{Context, note, warn};
use crate::help::examples;
use crate::input::common_flags::VOLUME;
use crate::input::parse;
use crate::input::volume_path::{VolumePath, is_missing};
use crate::output::render;
use crate::signals;
use clap::{Args, Subcommand, ValueEnum};
use quorate::backup::{self, Archive, Backup, Bucket, Late};
use quorate::{BackupHealth, ConditionKind, Event, Lsn, Options};
use serde_json::{Value, json};
use std::io::{self, Read, Write};
use std::time::Duration;

/// Help for URL.
const URL: &str = "The bucket: `s3://bucket/prefix`, `gs://…`, `az://…`, `ssh://host/path`, or `file:///path`";

#[derive(Subcommand)]
pub enum BucketCommand {
    /// Back up a volume to a bucket, or check a backup
    #[command(after_help = examples(&["quorate backup run db file:///backup/db", "quorate backup status db"]))]
    Backup {
        #[command(subcommand)]
        what: BackupCommand,
    },
    Restore(archive::RestoreArguments),
    Follow(follow::FollowArguments),
    /// Start a planned switchover to a standby
    ///
    /// Stops commits and uploads the remaining log, so neither the volume nor the forks in its backup lose a commit. A
    /// running `serve` stops its server and becomes a standby, and another site takes over automatically. The
    /// command is refused if that site is not ready. If the standby uses `follow`, run `promote` there.
    #[command(after_help = examples(&["quorate switch db", "quorate switch db --to berlin --key db.key"]))]
    Switch {
        #[arg(help = VOLUME)]
        volume: VolumePath,
        /// The bucket [default: the volume's backup bucket]
        url: Option<String>,
        /// Allow uploading unencrypted pages to a new bucket, or pages from before the volume's first key
        #[arg(long)]
        plain: bool,
        /// The site that takes over, by its host or its name in `cluster status` [default: the lowest standby-tier]
        #[arg(long, value_name = "SITE", conflicts_with = "url")]
        to: Option<String>,
    },
}

#[derive(Subcommand)]
pub enum BackupCommand {
    /// Upload the log to a bucket continuously
    ///
    /// Runs alongside any program that writes to the volume. Named forks are included.
    #[command(after_help = examples(&[
        "quorate backup run db file:///backup/db --once",
        "quorate backup run db s3://backups/db --key db.key --rpo 5s --keep 30d",
    ]))]
    Run(ShipArguments),
    #[command(flatten)]
    Archive(archive::ArchiveCommand),
    /// Stop backing up a volume; the bucket keeps the backup
    ///
    /// The volume no longer retains log for the backup, and its standbys refuse a promotion. The bucket must answer.
    #[command(after_help = examples(&["quorate backup stop db"]))]
    Stop {
        #[arg(help = VOLUME)]
        volume: VolumePath,
        /// Stop although a bucket is gone. A promotion of its standbys will not fence this volume, so retire them
        #[arg(long)]
        force: bool,
    },
    /// Serve a bucket on standard input and output
    ///
    /// An `ssh://` bucket runs this on the remote machine.
    #[command(after_help = examples(&["quorate backup serve file:///backup/db"]))]
    Serve {
        #[arg(help = URL)]
        url: String,
    },
}

#[derive(Clone, Copy, ValueEnum)]
enum WhenLate {
    Tell,
    Hold,
}

#[derive(Args)]
pub struct ShipArguments {
    #[arg(help = VOLUME)]
    volume: VolumePath,
    #[arg(help = URL)]
    url: String,
    /// Exit once everything committed so far is in the bucket
    #[arg(long)]
    once: bool,
    /// Recovery point objective: upload each commit within this time, at least 1s
    #[arg(long, value_name = "TIME", default_value = "10s", value_parser = parse::rpo)]
    rpo: Duration,
    /// Action when the backup misses that objective: `tell` only warns, `hold` makes new commits wait
    #[arg(long, value_enum, default_value = "tell", conflicts_with = "once")]
    late: WhenLate,
    /// How long past states remain restorable [default: the previous value, initially 7d]
    #[arg(long, value_name = "TIME", value_parser = parse::time)]
    keep: Option<Duration>,
    /// Maximum log, per copy, that the volume retains only because it is not uploaded yet
    #[arg(long, value_name = "SIZE", default_value = "10GiB", value_parser = parse::size)]
    hold: u64,
    /// Interval between restore tests
    #[arg(long, value_name = "TIME", default_value = "7d", value_parser = parse::time)]
    drill: Duration,
    /// Allow unencrypted pages to leave this machine, or pages from before the volume's first key to be uploaded
    #[arg(long)]
    plain: bool,
    /// Take over the backup from another volume, such as the original of a restored one. That volume loses its backup.
    /// Refused while it is running
    #[arg(long)]
    adopt: bool,
    /// Upload the entire volume again after the bucket has lost some or all objects
    #[arg(long)]
    anew: bool,
}

pub fn run(ctx: &Context, command: BucketCommand) -> Result<(), CliError> {
    match command {
        BucketCommand::Backup { what: BackupCommand::Run(arguments) } => ship(ctx, &arguments),
        BucketCommand::Backup { what: BackupCommand::Archive(command) } => archive::run(ctx, &command),
        BucketCommand::Backup { what: BackupCommand::Stop { volume, force } } => {
            // A volume that is not there gets the usual error.
            ctx.open_reader(&volume)?;
            // Without --destroy the protection has refused settings that cannot be read. `serve` does not start with them.
            if settings::read(ctx, &volume).is_ok_and(|settings| settings.get(Setting::Backup).is_some()) {
                let name = volume.to_argument();
                return Err(CliError::new(format!(
                    "the volume's settings specify a backup, which `serve` would start again: first run `quorate \
                     settings {} backup=`",
                    name.display()
                )));
            }
            let stop = if force { backup::force_stop } else { backup::stop };
            let had = stop(volume.0, &ctx.options)?;
            ctx.print(json!({ "stopped": had }), if had { "stopped the backup" } else { "the volume has no backup" })
        }
        BucketCommand::Backup { what: BackupCommand::Serve { url } } => {
            let served = backup::serve(&bucket(&url)?, Stdio(io::stdin().lock(), io::stdout().lock()), None);
            served.map_err(|e| CliError::new(format!("the stream has failed: {e}")))
        }
        BucketCommand::Restore(arguments) => archive::restore(ctx, &arguments),
        BucketCommand::Follow(arguments) => follow::follow(ctx, &arguments),
        BucketCommand::Switch { volume, url, plain, to } => switch(ctx, &volume, url, plain, to.as_deref()),
    }
}

pub fn bucket(url: &str) -> Result<Bucket, CliError> {
    Bucket::url(url).map_err(CliError::usage)
}

/// The options, with the backup's events on stderr. A command that ships `once` tells a failure by its own error.
fn telling(ctx: &Context, once: bool) -> Options {
    telling_of(ctx, once, None)
}

/// The same for the backup of `volume`, which also fails if the volume has lost that name.
pub fn telling_of(ctx: &Context, once: bool, volume: Option<VolumePath>) -> Options {
    let is_gone = |volume: &&VolumePath| {
        let paths = volume.0.paths();
        2 * paths.iter().filter(|path| is_missing(path)).count() > paths.len()
    };
    ctx.options.clone().on_event_with_condition(move |event, condition| match event {
        Event::BackupFailed | Event::ConditionBegan { kind: ConditionKind::VerifyFailed } if once => (),
        Event::BackupFailed => match volume.as_ref().filter(is_gone) {
            Some(volume) => warn(format!(
                "{} no longer exists, so upload progress cannot be recorded in the volume; if it was moved, restart \
                 the backup with its new path",
                volume.to_argument().display()
            )),
            None => warn(event),
        },
        Event::BackupDrilled { passed: true, .. } | Event::BackupCaughtUp { .. } => note(event),
        Event::Mended { .. } => crate::output::events::log(event, condition),
        Event::Audited { recorded: true, .. } => (),
        // The command ends with the error of a member that is stuck.
        Event::ConditionBegan { kind: quorate::ConditionKind::MemberStuck } | Event::ConditionEnded { .. } => (),
        _ => warn(crate::output::events::text(event, condition)),
    })
}

fn ship(ctx: &Context, arguments: &ShipArguments) -> Result<(), CliError> {
    let ShipArguments { volume, url, once, rpo, late, keep, hold, drill, plain, adopt, anew } = arguments;
    let late = if matches!(late, WhenLate::Hold) { Late::Hold } else { Late::Tell };
    let bucket = bucket(url)?;
    let backup = Backup::to(bucket.clone()).rpo(*rpo).late(late).hold(*hold).drill(*drill);
    let backup = keep.iter().fold(backup, |backup, keep| backup.keep(*keep));
    let backup = backup.plain(*plain).adopt(*adopt).anew(*anew).final_check(backup::FinalCheck::Always);
    if *adopt || *anew || keep.is_some() {
        let protection = Protection::read(ctx, volume)?;
        protection.check_if(|| Ok(*adopt || *anew), "start a new history in the bucket")?;
        protection.check_if(|| keeps_more(ctx, &bucket, *keep), "prune the backup to a shorter retention period")?;
    }
    super::server_checks::check_outside(ctx, volume, None, "a backup")?;
    let is_stopped = (!once).then(signals::stop_flag).transpose()?;
    warn_before_shipping(ctx, volume, &bucket)?;
    let options = telling_of(ctx, *once, Some(volume.clone()));
    let shipped = backup::ship(volume.0.clone(), &backup, &options, || is_stopped.as_ref().is_none_or(|is| is()))?;
    let stored = || Archive::open(bucket.clone(), &ctx.options);
    let verified = match settings::health(ctx, volume) {
        Ok(health) => match health.condition(ConditionKind::VerifyFailed) {
            Some(failure) => stored().and_then(|stored| archive::verify_again(&stored, failure)),
            None => Ok(()),
        },
        // The volume cannot tell what the backup has found, so check the bucket itself.
        Err(_) => stored().and_then(|stored| stored.verify_objects(false)).map(drop),
    };
    verified.map_err(|e| {
        CliError::partial(format!("the log was shipped up to LSN {shipped}, but the backup is incomplete: {e}"))
    })?;
    if let Ok(reader) = ctx.open_reader(volume) {
        super::forks::check_none_missing(ctx, volume, &reader).map_err(|lost| {
            CliError::partial(format!("the log was shipped up to LSN {shipped}, but {}", lost.message))
        })?;
    }
    let forks = stored().and_then(|stored| stored.check_forks(None));
    forks.map_err(|e| CliError::partial(format!("the log was shipped up to LSN {shipped}, but {e}")))?;
    let text = format!("{} has everything up to LSN {shipped}", bucket.name());
    ctx.print(json!({ "bucket": bucket.name(), "shipped": shipped.0 }), text)
}

/// Warns about a lost fork, a bucket on the volume's disk, and a backup that this one replaces.
pub fn warn_before_shipping(ctx: &Context, volume: &VolumePath, bucket: &Bucket) -> Result<(), CliError> {
    let reader = ctx.open_reader(volume)?;
    if let Err(lost) = super::forks::check_none_missing(ctx, volume, &reader) {
        warn(lost.message);
    }
    let health = reader.own_health();
    drop(reader);
    let is_new = health.backup.as_ref().is_none_or(|own| own.bucket != bucket.name());
    if is_new && crate::output::copies::is_on_volume_disk(bucket.name(), &health) {
        warn(format!("{} is on the same disk as the volume, so both could be lost together", bucket.name()));
    }
    if let Some(other) = health.backup.filter(|_| is_new) {
        warn(format!(
            "the volume retains log for only one bucket, so the backup in {} may develop a gap",
            other.bucket
        ));
    }
    Ok(())
}

/// Whether the bucket has a backup that keeps its states for longer than `keep`.
fn keeps_more(ctx: &Context, bucket: &Bucket, keep: Option<Duration>) -> Result<bool, CliError> {
    match backup::Archive::open(bucket.clone(), &ctx.options) {
        Err(backup::BackupError::Remote(quorate::RemoteError::NoBackup { .. })) => Ok(false),
        archive => Ok(archive.map(|archive| keep.is_some_and(|keep| keep < archive.keep()))?),
    }
}

fn switch(
    ctx: &Context,
    volume: &VolumePath,
    url: Option<String>,
    plain: bool,
    to: Option<&str>,
) -> Result<(), CliError> {
    let health = ctx.open_reader(volume)?.own_health();
    let own = health.backup.as_ref().map(|backup| backup.bucket.clone());
    if url.is_none() && own.is_none() && sites::followed(&health).is_some() {
        let name = volume.to_argument();
        return Err(CliError::new(format!(
            "{}: this site is a standby; start a switchover at the primary",
            name.display()
        )));
    }
    let bucket = bucket(&url.or(own.clone()).ok_or_else(|| no_backup(volume))?)?;
    let is_own = own.as_deref() == Some(bucket.name());
    if let Some(own) = own.filter(|_| !is_own) {
        // The standbys of a bucket that still works would miss the last commits.
        if !ctx.destroys && matches!(self::bucket(&own).map(|own| backup::Sites::owner(&own)), Ok(Ok(Some(_)))) {
            return Err(CliError::new(format!(
                "the volume's backup is in {own}, whose standbys would miss the last commits; omit the URL, or add \
                 --destroy if that bucket takes no more uploads"
            )));
        }
        note(format!("standbys of {own} lack the last commits, so promote a standby of {}", bucket.name()));
    }
    let is_usual = is_own && ctx.fork.is_none();
    // A switchover that has stopped the commits already must be able to finish.
    let fences = [ConditionKind::SwitchUnfinished, ConditionKind::VolumeFenced];
    let has_begun =
        fences.into_iter().any(|kind| health.condition(kind).is_some()) || sites::followed(&health).is_some();
    let successor =
        if is_usual && (!has_begun || to.is_some()) { sites::successor(&bucket, &health, to)? } else { None };
    if is_usual && !has_begun && successor.is_none() && !sites::has_standby(&bucket) {
        let refusal = "the switchover has not started, because a standby could not fetch the volume";
        archive::refuse_if_incomplete(ctx, &bucket, refusal)?;
    }
    let name = successor.as_ref().map(|site| site.volume.to_string());
    let is_allowed = || settings::read(ctx, volume).is_ok_and(|settings| settings.is_on(Setting::BackupPlain));
    let plain = plain || is_own && (health.sealing.is_none() || is_allowed());
    let served = if is_usual { super::cluster::switch(ctx, volume, &bucket, plain, name.as_deref())? } else { None };
    let end = served.map_or_else(|| give_up(ctx, volume, bucket.clone(), plain, name.as_deref()), Ok)?;
    let stored = backup::Archive::open(bucket.clone(), &ctx.options).and_then(|archive| archive.forks());
    let forks = stored.map_err(CliError::from).and_then(|stored| forks_but(ctx, volume, &stored));
    let forks = forks.map_err(|e| {
        let why = "the backup's forks cannot be listed, so run the switchover again before you promote";
        CliError::partial(format!("the volume stopped accepting commits, but {why}: {}", e.message))
    })?;
    let what =
        "on the standby: they remain here, and you can save each one with `quorate clone VOLUME TARGET --fork NAME`";
    crate::commands::forks::note_names(&forks, what);
    let mut facts = json!({ "switched": end.0, "forks_left_out": forks });
    if let Some(site) = successor {
        let taken = sites::wait_for_take_over(&bucket, &site);
        facts["primary"] = json!(taken.is_ok().then_some(&site.name));
        let result = if taken.is_ok() { format!(", and {} has taken over", site.name) } else { String::new() };
        ctx.print(facts, format_args!("the volume stopped accepting commits at LSN {end}{result}"))?;
        return taken;
    }
    let unless = if served.is_some() { "unless a site takes over automatically, " } else { "" };
    let text = format!(
        "the volume stopped accepting commits at LSN {end}; {unless}run `quorate promote DIR --end {end}` on the \
             standby"
    );
    ctx.print(facts, text)
}

/// Stops the volume's commits, ships the rest, and returns the last state.
pub fn give_up(
    ctx: &Context,
    volume: &VolumePath,
    bucket: Bucket,
    plain: bool,
    to: Option<&str>,
) -> Result<Lsn, CliError> {
    let backup = Backup::to(bucket).plain(plain).drill(Duration::MAX);
    let options = telling(ctx, true);
    Ok(match to {
        Some(site) => backup::switch_over_to(volume.0.clone(), &backup, &options, site)?,
        None => backup::switch_over(volume.0.clone(), &backup, &options)?,
    })
}

/// The names of a volume's forks, except those that are `stored` in its backup.
fn forks_but(ctx: &Context, volume: &VolumePath, stored: &[String]) -> Result<Vec<String>, CliError> {
    let mut names = super::family::fork_names(&ctx.options, volume)?;
    names.retain(|name| !stored.contains(name));
    Ok(names)
}

pub fn no_backup(volume: &VolumePath) -> CliError {
    CliError::new(format!("{}: the volume has no backup; specify a bucket", volume.to_argument().display()))
}

/// The volume's own line in `quorate backup status`.
pub fn line(backup: &BackupHealth) -> String {
    let [lag, rpo] = [backup.lag, backup.rpo].map(render::duration);
    let (bucket, left) = (&backup.bucket, render::bytes(backup.bytes_left));
    let not_deleted = backup.not_deleted.as_ref().map(|why| format!("old objects cannot be deleted: {why}"));
    let problem = backup.trouble.clone().or(not_deleted).map(|problem| format!("; {problem}")).unwrap_or_default();
    let untold = |former| format!("; {former} has not answered since the backup left it, so promote no standby there");
    let untold: String = backup.former_buckets.iter().map(untold).collect();
    format!("{bucket} has LSN {}; lag {lag} (objective {rpo}), {left} to ship{problem}{untold}", backup.shipped)
}

pub fn facts(backup: &BackupHealth) -> Value {
    json!({
        "bucket": backup.bucket, "lag": backup.lag.as_secs_f64(), "rpo": backup.rpo.as_secs_f64(),
        "shipped": backup.shipped.0, "bytes_left": backup.bytes_left, "proved": backup.proved.map(render::rfc3339),
        "trouble": backup.trouble, "not_deleted": backup.not_deleted, "former_buckets": backup.former_buckets,
    })
}

struct Stdio(io::StdinLock<'static>, io::StdoutLock<'static>);

impl Read for Stdio {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.0.read(buffer)
    }
}

impl Write for Stdio {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.1.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.1.flush()
    }
}
