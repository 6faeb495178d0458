//! The commands that read a backup.

use super::{URL, bucket, no_backup};
use crate::cli_error::CliError;
use crate::commands::family;
use crate::commands::info::print_labelled;
use crate::commands::repair::cold::finish_coding;
use crate::commands::server_checks;
use crate::context::AnyWriter;
use crate::context::{Context, close, note, warn};
use crate::help::examples;
use crate::input::restore_point;
use crate::input::volume_path::VolumePath;
use crate::output::progress::{RepairProgress, wait_until_repaired};
use crate::output::render;
use quorate::backup::{
    Archive, BackupError, Bucket, Checked, Drilled, Restored, record_difference, record_drill, record_verify,
};
use quorate::{
    CauseKind, Cold, Condition, ConditionKind, ErrorKind, Health, Lsn, Moment, Options, Placement, Point, Reader, View,
};
use serde_json::json;
use std::collections::BTreeMap;
use std::time::{Duration, SystemTime};

/// A restore that is not to wait for its copies still gives them this time, which is enough for a small volume.
const COPIES_MAX: Duration = Duration::from_secs(1);

const LEFT_OUT: &str = "it was created with --no-backup";

#[derive(clap::Subcommand)]
pub enum ArchiveCommand {
    /// Show which states can be restored, and the last restore test
    #[command(after_help = examples(&["quorate backup status db", "quorate backup status file:///backup/db"]))]
    Status(Named),
    /// Check that every object in a backup is present and intact
    ///
    /// Fails while the first upload of a fork is unfinished. With --audit, also checks that the audit trail contains every entry that the backup has recorded.
    #[command(after_help = examples(&["quorate backup verify db", "quorate backup verify file:///backup/db --quick"]))]
    Verify {
        #[command(flatten)]
        named: Named,
        /// Read only the headers, plus 1% of the log objects in full
        #[arg(long)]
        quick: bool,
    },
    /// Run a restore test
    ///
    /// Reads 1,000 random pages from the bucket, compares them with the volume, and records the result.
    #[command(after_help = examples(&["quorate backup drill db"]))]
    Drill(Named),
}

pub fn run(ctx: &Context, command: &ArchiveCommand) -> Result<(), CliError> {
    match command {
        ArchiveCommand::Status(named) => status(ctx, named),
        ArchiveCommand::Verify { named, quick } => verify(ctx, named, !quick),
        ArchiveCommand::Drill(named) => drill(ctx, named),
    }
}

/// A backup, by its bucket or by its volume.
#[derive(clap::Args)]
pub struct Named {
    /// The bucket's URL, or a volume that has a backup
    #[arg(value_name = "URL_OR_VOLUME")]
    target: VolumePath,
    /// The bucket's URL, if the first argument is a volume [default: the volume's backup bucket]
    url: Option<String>,
}

impl Named {
    /// The backup, and the volume if one is named.
    fn open(&self, ctx: &Context) -> Result<(Archive, Option<Reader>), CliError> {
        if let Some(url) = self.target.url() {
            return Ok((open(ctx, url, &ctx.options)?, None));
        }
        let reader = ctx.open_reader(&self.target)?;
        let health = reader.own_health();
        let url = self.url.clone().or(health.backup.map(|b| b.bucket)).or(health.upstream.map(|upstream| upstream.url));
        Ok((open(ctx, &url.ok_or_else(|| no_backup(&self.target))?, &ctx.options)?, Some(reader)))
    }

    /// The volume whose forks the backup must have, if one is named. A branch and a rescue are older on purpose.
    fn volume(&self, ctx: &Context) -> Option<&Placement> {
        (self.target.url().is_none() && ctx.reads_as_writer()).then_some(&self.target.0)
    }

    /// The forks of the volume by their names, if one is named.
    fn forks_here(&self, ctx: &Context) -> Result<BTreeMap<String, VolumePath>, CliError> {
        let forks = self.target.url().is_none().then(|| family::forks(&ctx.options, &self.target)).transpose()?;
        Ok(forks.into_iter().flatten().collect())
    }

    /// The forks that a check does not cover, and the end of its result line, which names them.
    fn unchecked_forks(&self, ctx: &Context, archive: &Archive) -> Result<(Vec<String>, String), CliError> {
        let names = archive.check_forks(self.volume(ctx))?;
        let text =
            names.iter().map(|name| format!("; the backup does not include the fork {name}: {LEFT_OUT}")).collect();
        Ok((names, text))
    }

    /// The health of the volume, if one is named and the backup is its own.
    fn health_of_owner(&self, ctx: &Context) -> Option<Health> {
        if self.target.url().is_some() || !ctx.reads_as_writer() {
            return None;
        }
        // The check tells why the volume cannot be opened.
        let health = ctx.open_reader(&self.target).ok()?.own_health();
        let own =
            health.backup.as_ref().map(|b| &b.bucket).or(health.upstream.as_ref().map(|upstream| &upstream.url))?;
        self.url.as_ref().is_none_or(|url| bucket(url).is_ok_and(|named| named.name() == own)).then_some(health)
    }

    /// Gives the result of a check to `record`, if it is about the backup of the volume that is named.
    fn record<T>(
        &self,
        ctx: &Context,
        result: &Result<T, CliError>,
        record: fn(Placement, &Options, Option<&str>) -> Result<(), BackupError>,
    ) {
        let is_own = self.health_of_owner(ctx).is_some();
        let failure = result.as_ref().err().map(|e| e.message.as_str());
        if is_own && let Err(e) = record(self.target.0.clone(), &ctx.options, failure) {
            warn(format!("`quorate info --check` will not show this result: {e}"));
        }
    }
}

fn open(ctx: &Context, url: &str, options: &Options) -> Result<Archive, CliError> {
    let no_term =
        |_| CliError::usage("specify a branch of a backup by its term number: `quorate backup status` lists them");
    let archive = match ctx.branch() {
        Some(branch) => Archive::open_branch(bucket(url)?, branch.parse().map_err(no_term)?, options)?,
        None => Archive::open(bucket(url)?, options)?,
    };
    let archive = match &ctx.fork {
        Some(name) => archive.fork(name)?,
        None => archive,
    };
    if let Some(damage) = archive.damage() {
        warn(format!("rescue: the newest states are missing, so an earlier state is used instead: {damage}"));
    }
    if let Some(term) = archive.unfinished() {
        warn(format!(
            "a new upload (term {term}) has not caught up, so this is the previous backup; `quorate backup run` \
             finishes the upload"
        ));
    }
    Ok(archive)
}

/// Fails unless the backup is that of the volume, if one is named. A branch and a rescue are older on purpose.
fn check_volume(ctx: &Context, archive: &Archive, reader: Option<&Reader>) -> Result<(), CliError> {
    Ok(reader.filter(|_| ctx.reads_as_writer()).map_or(Ok(()), |reader| archive.check_volume(reader))?)
}

/// The backup that `path` names, if that is a bucket's URL.
pub fn of_url(ctx: &Context, path: &VolumePath) -> Result<Option<Archive>, CliError> {
    path.url().map(|url| open(ctx, url, &ctx.options)).transpose()
}

/// The state that `text` names.
fn point(archive: &Archive, text: Option<&str>) -> Result<Option<Point>, CliError> {
    let Some(text) = text else { return Ok(None) };
    // The newest state may have another key than the one that is asked for.
    let snapshots = archive.snapshots();
    let parsed = restore_point::parse(text, snapshots.as_deref().unwrap_or_default());
    let (point, description) = parsed.map_err(|e| snapshots.map_or_else(CliError::from, |_| CliError::usage(e)))?;
    if matches!(point, Point::Time(time) if time > SystemTime::now()) {
        let [oldest, newest] =
            archive.status().map(|kept| [kept.oldest, kept.newest].map(|m| render::local(m.time)))?;
        return Err(CliError::new(format!(
            "{description} is in the future: the available states range from {oldest} to {newest}"
        )));
    }
    // Refuse the point before the command changes anything.
    archive.find(Some(point.clone()))?;
    Ok(Some(point))
}

/// A view of a state in the bucket `url`.
pub fn view(ctx: &Context, url: &str, at: Option<&str>) -> Result<View, CliError> {
    let archive = open(ctx, url, &ctx.options)?;
    Ok(archive.view(point(&archive, at)?)?)
}

/// Create a new volume from a backup
///
/// Returns when the volume no longer needs the bucket. Named forks are restored to the same point in time.
#[derive(clap::Args)]
#[command(after_help = examples(&[
    "quorate restore file:///backup/db new",
    r#"quorate restore file:///backup/db new --at "1h ago""#,
]))]
pub struct RestoreArguments {
    #[arg(help = URL)]
    url: String,
    /// Where to create the volume: one directory, or two or three on separate disks, joined by commas
    target: VolumePath,
    /// The state to restore: a snapshot name, an LSN, or a time (see `backtrack --help`) [default: the latest]
    #[arg(long, value_name = "RESTORE_POINT")]
    at: Option<String>,
    /// Return within seconds, and download the rest while a program has the volume open
    ///
    /// Until then the volume is critical: it loses data if the bucket is lost, or its state expires there.
    #[arg(long, conflicts_with = "wait")]
    start_early: bool,
    /// Also wait until all six copies and any erasure coding are complete
    #[arg(long)]
    wait: bool,
    /// Erasure coding for older data: 2+4, 3+3, or off [default: same as the original]
    #[arg(long, value_name = "FORM")]
    cold: Option<Cold>,
}

pub fn restore(ctx: &Context, arguments: &RestoreArguments) -> Result<(), CliError> {
    let RestoreArguments { ref url, ref target, ref at, start_early, wait, cold } = *arguments;
    let archive = open(ctx, url, &ctx.options_with_cold(cold).whole_max(COPIES_MAX))?.start_early(start_early);
    let explain = |mut e: CliError| {
        if e.is_of_key && at.is_some() {
            e.message += "; a state from before a key change may need both a current key and the key used at that time, so \
                 repeat --key";
        }
        e
    };
    let point = point(&archive, at.as_deref()).map_err(explain)?;
    let Moment { lsn, time, .. } = archive.find(point.clone()).map_err(|e| explain(e.into()))?;
    let earlier = ctx.open_reader(target).ok().and_then(|reader| reader.own_health().upstream);
    if earlier.is_some_and(|upstream| !upstream.follows) {
        let target = target.to_argument();
        let target = target.display();
        return Err(CliError::new(format!(
            "{target} holds an unfinished restore: run `quorate repair {target}` to finish that one, or use another directory"
        )));
    }
    let mut progress = RepairProgress::new(ctx, "restore");
    // The restore goes on if its progress cannot be printed. Printing the result then fails in the same way.
    let restored = archive.restore_showing(point, target.0.clone(), &mut |download| drop(progress.show(download)));
    progress.finish();
    let Restored { volume, forks, forks_left_out, lacks_forks, .. } = restored.map_err(|e| {
        let may_be_saved = !start_early && matches!(&e, BackupError::Remote(e) if e.kind() == ErrorKind::Damaged);
        let mut e = explain(e.into());
        if may_be_saved {
            e.message += "; to get a volume with the pages that are left, pass --start-early";
        }
        e
    })?;
    let _on_signal = crate::interrupt::Cleanup::closing(&volume);
    for (name, state) in &forks {
        note(format!("the fork {name} was restored to its state at {}", render::local(state.time)));
    }
    forks_left_out.iter().for_each(|(name, why)| warn(format!("the fork {name} was not restored: {why}")));
    let waited =
        wait.then(|| wait_until_repaired(ctx, &AnyWriter::Here(&volume), "restore", Duration::MAX)).transpose();
    if matches!(waited, Ok(Some((_, true)))) {
        finish_coding(ctx, &volume);
    }
    let health = volume.own_health();
    close(volume);
    if waited?.is_some_and(|(_, is_whole)| !is_whole || health.whole() < 6) {
        let causes = || Vec::from_iter(health.conditions.iter().map(|it| it.cause.as_str())).join("; ");
        let why = health.upstream.and_then(|upstream| upstream.trouble).unwrap_or_else(causes);
        return Err(CliError::new(format!(
            "the volume was created but is not complete: {why}; run `quorate repair` to continue"
        )));
    }
    let is_whole = ctx.open_reader(target)?.own_health().upstream.is_none();
    if !is_whole {
        warn(
            "older pages are downloaded from the bucket while a program has the volume open, and are lost if they expire \
             there first; run `quorate repair` to fetch them now",
        );
    }
    crate::output::copies::warn_of_shared_disk(&health);
    note("the restored volume has no backup and no deletion protection until you set them up again");
    let facts = json!({
        "restored": health.volume.to_string(), "lsn": lsn.0, "time": render::rfc3339(time), "whole": is_whole,
        "forks": Vec::from_iter(forks.iter().map(|(name, _)| name)),
        "forks_left_out": Vec::from_iter(forks_left_out.iter().map(|(name, _)| name)),
    });
    ctx.print(
        facts,
        format_args!("restored the state as of {} (LSN {lsn}) to volume {}", render::local(time), health.volume),
    )?;
    if lacks_forks {
        return Err(CliError::partial("the volume was restored without some of its forks"));
    }
    Ok(())
}

/// Repeats the check that has found the backup incomplete or damaged, before a command vouches for it. It may have been repaired
/// since. The quick check comes first, because it finds a missing object at a fraction of the cost.
pub fn verify_again(archive: &Archive, failure: &Condition) -> Result<(), BackupError> {
    archive.verify_objects(false)?;
    if !matches!(failure.cause_kind, Some(CauseKind::Incomplete | CauseKind::Unchecked)) {
        archive.verify_objects(true)?;
    }
    Ok(())
}

/// Fails if the bucket has lost a part of the root volume's backup. `refusal` begins the message. A damaged fork never
/// holds up its parent, and the caller's next step reports a bucket that cannot be read.
pub fn refuse_if_incomplete(ctx: &Context, bucket: &Bucket, refusal: &str) -> Result<(), CliError> {
    match Archive::open(bucket.clone(), &ctx.options).and_then(|archive| archive.verify_objects(false)) {
        Err(BackupError::Remote(e)) if e.kind() == ErrorKind::Damaged => {
            Err(CliError { message: format!("{refusal}: {e}"), ..CliError::of_library(e) })
        }
        _ => Ok(()),
    }
}

pub fn status(ctx: &Context, named: &Named) -> Result<(), CliError> {
    let (archive, reader) = named.open(ctx)?;
    if let failed @ Err(_) = check_volume(ctx, &archive, reader.as_ref()) {
        named.record(ctx, &failed, record_verify);
        return failed;
    }
    if let Some(reader) = &reader
        && let Some(failure) = reader.own_health().condition(ConditionKind::VerifyFailed)
    {
        verify_again(&archive, failure)?;
    }
    reader.iter().try_for_each(|reader| server_checks::check_backup(ctx, &named.target, reader.view()))?;
    let status = archive.status()?;
    let stored = archive.forks()?;
    // The states are shown even if a fork is missing, because someone may be about to restore them.
    let (forks, result) = match archive.check_forks(named.volume(ctx)).map_err(CliError::from) {
        Ok(forks) => (forks, Ok(())),
        Err(e) if ctx.json => return Err(e),
        Err(e) => (Vec::new(), Err(e)),
    };
    let own = reader.and_then(|reader| reader.own_health().backup);
    if ctx.json {
        let state = |state: Moment| json!({ "lsn": state.lsn.0, "time": render::rfc3339(state.time) });
        let facts = json!({
            "volume": status.volume.to_string(), "term": status.term, "oldest": state(status.oldest),
            "newest": state(status.newest), "unbroken_from": status.unbroken_from.0, "encrypted": status.encrypted,
            "partly_encrypted": status.partly_encrypted,
            "objects": status.objects, "bytes": status.bytes, "proved": status.proved.map(render::rfc3339),
            "branches": status.branches, "unfinished": archive.unfinished(), "backup": own.as_ref().map(super::facts),
            "forks": stored, "forks_left_out": forks,
        });
        return ctx.print(facts, "");
    }
    let line = |label, text: String| print_labelled(ctx, label, text);
    line("volume", format!("{} (term {})", status.volume, status.term))?;
    for (label, state) in [("oldest", status.oldest), ("newest", status.newest)] {
        line(label, format!("{} (LSN {})", render::local(state.time), state.lsn))?;
    }
    if status.unbroken_from > status.oldest.lsn {
        line("gap", format!("some states below LSN {} are missing: the backup fell behind", status.unbroken_from))?;
    }
    let kind = match (status.encrypted, status.partly_encrypted) {
        (true, _) => "encrypted",
        (_, true) => "partly encrypted: it may have unencrypted pages from before the first key",
        _ => "not encrypted",
    };
    line("log", format!("{} in {}, {kind}", render::bytes(status.bytes), render::count(status.objects, "object")))?;
    line("restore test", status.proved.map_or("never: run `quorate backup drill`".into(), render::local))?;
    status.branches.iter().try_for_each(|term| line("branch", format!("read or restore it with --branch {term}")))?;
    let here = named.forks_here(ctx)?;
    let has_moved = own
        .as_ref()
        .zip(named.url.as_deref())
        .is_some_and(|(own, url)| super::bucket(url).is_ok_and(|bucket| bucket.name() != own.bucket));
    if has_moved {
        line("note", "the volume backs up to another bucket now, so this one gets no new commits".into())?;
    }
    for name in &stored {
        let own = archive.fork(name)?.status()?;
        // The volume's check reports a fork that cannot be opened.
        let backup = here.get(name).and_then(|path| ctx.open_reader(path).ok()?.own_health().backup);
        let backup = backup.filter(|_| !has_moved);
        let lag =
            backup.map(|it| format!("; lag {}, {} to ship", render::duration(it.lag), render::bytes(it.bytes_left)));
        let lag = lag.unwrap_or_default();
        line(
            "fork",
            format!("{name}: up to {}, in {}{lag}", render::local(own.newest.time), render::bytes(own.bytes)),
        )?;
    }
    forks.iter().try_for_each(|name| line("excluded", format!("the fork {name}: {LEFT_OUT}")))?;
    own.iter().try_for_each(|own| line("backup", super::line(own)))?;
    result
}

pub fn verify(ctx: &Context, named: &Named, all: bool) -> Result<(), CliError> {
    let result = check_objects(ctx, named, all);
    // A quick check may pass over the damage that a whole one has found.
    if all || result.is_err() {
        named.record(ctx, &result, record_verify);
    }
    let (archive, checked, lines) = result?;
    // Only damage is recorded, and a missing fork is not damage.
    let (left_out, lacks) = named.unchecked_forks(ctx, &archive)?;
    let trail =
        lines.map(|lines| format!("; the audit trail has {}", render::count(lines, "line"))).unwrap_or_default();
    let text = format!(
        "OK: {} and {} verified{trail}{lacks}",
        render::count(checked.pieces, "log object"),
        render::bytes(checked.bytes)
    );
    let facts = json!({
        "ok": true, "pieces": checked.pieces, "bytes": checked.bytes, "audit_lines": lines, "forks_left_out": left_out,
    });
    ctx.print(facts, text)
}

/// Returns the backup, the result of its check, and the number of lines in the audit trail.
fn check_objects(ctx: &Context, named: &Named, all: bool) -> Result<(Archive, Checked, Option<u64>), CliError> {
    let (archive, reader) = named.open(ctx)?;
    check_volume(ctx, &archive, reader.as_ref())?;
    drop(reader);
    let checked = archive.verify_objects(all)?;
    archive.view(None).into_iter().try_for_each(|state| server_checks::check_backup(ctx, &named.target, state))?;
    let seen = ctx.audit.as_ref().map(|_| archive.status()).transpose()?.and_then(|status| status.audit);
    let lines = ctx.audit.as_ref().map(|audit| audit.verify(seen)).transpose().map_err(CliError::new)?;
    Ok((archive, checked, lines))
}

pub fn drill(ctx: &Context, named: &Named) -> Result<(), CliError> {
    let mut opened = None;
    let own = recorded_drill(ctx, named, |must_compare| {
        let (archive, reader) = named.open(ctx)?;
        check_volume(ctx, &archive, reader.as_ref())?;
        compare_pages(ctx, &named.target, opened.insert(archive), reader, must_compare)
    })?;
    let (left_out, lacks) = opened.as_ref().map(|it| named.unchecked_forks(ctx, it)).transpose()?.unwrap_or_default();
    let forks = opened.map_or(Ok(Vec::new()), |archive| drill_forks(ctx, named, &archive))?;
    for (name, fork) in forks.iter().filter(|_| !ctx.json) {
        ctx.print_text(format_args!("fork {name}: {fork}"))?;
    }
    let forks =
        forks.iter().map(|(name, fork)| json!({ "fork": name, "pages": fork.pages, "compared": fork.is_compared }));
    let facts = json!({
        "ok": true, "lsn": own.lsn.0, "pages": own.pages, "compared": own.is_compared, "proof": own.has_proof,
        "forks": Vec::from_iter(forks), "forks_left_out": left_out,
    });
    ctx.print(facts, format_args!("OK: {own}{lacks}"))
}

fn drill_forks(ctx: &Context, named: &Named, archive: &Archive) -> Result<Vec<(String, PassedDrill)>, CliError> {
    let here = named.forks_here(ctx)?;
    let is_owner = named.health_of_owner(ctx).is_some();
    let drill = |name: &String| {
        let fork = archive.fork(name)?;
        let path = here.get(name);
        // A fork that was reset since the last upload is another volume.
        let reader = path.map(|path| ctx.open_reader(path)).transpose()?.filter(|own| fork.check_volume(own).is_ok());
        let recorded_in = path.filter(|_| is_owner && reader.is_some());
        let compare = |must_compare| compare_pages(ctx, path.unwrap_or(&named.target), &fork, reader, must_compare);
        let passed = match recorded_in {
            Some(path) => recorded_drill(ctx, &Named { target: path.clone(), url: None }, compare),
            None => compare(false),
        };
        passed.map_err(|e| CliError { message: format!("fork {name}: {}", e.message), ..e })
    };
    archive.forks()?.into_iter().map(|name| drill(&name).map(|passed| (name, passed))).collect()
}

/// Runs the drill of one volume, and records its result there. `drill` learns whether it must compare.
fn recorded_drill(
    ctx: &Context,
    named: &Named,
    drill: impl FnOnce(bool) -> Result<PassedDrill, CliError>,
) -> Result<PassedDrill, CliError> {
    let failed = named.health_of_owner(ctx).and_then(|health| health.condition(ConditionKind::DrillFailed).cloned());
    let has_differed = failed.is_some_and(|failed| failed.cause_kind == Some(CauseKind::Differs));
    let result = drill(has_differed);
    // Another failure must not take the place of a difference, which only a comparison ends.
    if result.as_ref().is_err_and(|e| e.is_difference) {
        named.record(ctx, &result, record_difference);
    } else if result.is_ok() || !has_differed {
        named.record(ctx, &result, record_drill);
    }
    result
}

struct PassedDrill {
    lsn: Lsn,
    pages: u64,
    is_compared: bool,
    has_proof: bool,
}

impl std::fmt::Display for PassedDrill {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let compared = if self.is_compared { "match the volume" } else { "were not compared" };
        let pages = render::count(self.pages, "page");
        write!(f, "{pages} of the state at LSN {} were read from the bucket and {compared}", self.lsn)
    }
}

fn compare_pages(
    ctx: &Context,
    path: &VolumePath,
    archive: &Archive,
    reader: Option<Reader>,
    must_compare: bool,
) -> Result<PassedDrill, CliError> {
    let lsn = archive.find(None)?.lsn;
    let own = match reader.map(|reader| reader.view_at(lsn)).transpose() {
        Ok(own) => own,
        Err(e) if must_compare => {
            return Err(CliError::new(format!(
                "an earlier drill found a difference, and this one cannot compare pages: {e}; run `quorate backup \
                 run`, then repeat the drill"
            )));
        }
        Err(e) => {
            warn(format!("no pages can be compared: {e}"));
            None
        }
    };
    // The drill reports a state that cannot be read.
    archive.view(None).into_iter().try_for_each(|state| server_checks::check_backup(ctx, path, state))?;
    let Drilled { pages, no_proof, .. } = archive.drill_report(own.as_ref())?;
    if let Some(refusal) = &no_proof {
        note(format!("the drill passed, but `backup status` will not show it: {refusal}"));
    }
    Ok(PassedDrill { lsn, pages, is_compared: own.is_some(), has_proof: no_proof.is_none() })
}
