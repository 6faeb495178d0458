//! The command `verify`: checks that the six copies are whole and equal, that every page can be read, and the structure of
//! tables and files. It changes no copy. Damage that it finds becomes a condition.

use crate::cli_error::CliError;
use crate::commands::info::check::mkdir_hint;
use crate::commands::{family, forks};
use crate::context::{Context, warn};
use crate::help::examples;
use crate::input::common_flags::VOLUME;
use crate::input::volume_path::VolumePath;
use crate::output::render;
use quorate::side_files::{SettingsCopies, SettingsError};
use quorate::{ConditionKind, Difference, DifferenceKind, Gap, Health, Limit, ReadError, ReadTxn, Reader};
use quorate::{Relation, StoreError, Verification};
use rustix::io::Errno;
use serde_json::{Value, json};

/// How often a newer state is checked, because a running writer has reclaimed the last one.
const NEWER_STATES_MAX: usize = 3;

/// Check all six copies without changing them
///
/// Checks every record, compares the copies, and reads every page. Damage is recorded as a condition. Named forks and
/// the parents of a fork are included.
#[derive(clap::Args)]
#[command(after_help = examples(&["quorate verify db"]))]
pub struct VerifyArguments {
    #[arg(help = VOLUME)]
    volume: VolumePath,
}

/// `quorate verify`: prints each difference, and succeeds only if there is none.
pub fn run(ctx: &Context, arguments: &VerifyArguments) -> Result<(), CliError> {
    family::on_all(ctx, &arguments.volume, &verify)
}

/// Tells of a page that no slot gives, although all six are in reach.
fn lost_page(verification: &Verification, health: &Health) -> Option<String> {
    let has_all = health.upstream.is_none() && health.slots.iter().all(|slot| slot.fault.is_none());
    let is_lost = |e: &ReadError| matches!(e, ReadError::Lost { .. }) && !lacked_descriptor(&e.to_string());
    let (page, _) = verification.unreadable.iter().find(|(_, e)| has_all && is_lost(e))?;
    Some(format!("pages cannot be read from any copy; the first one is page {page}"))
}

fn verify(ctx: &Context, path: &VolumePath, relation: &Relation) -> Result<(), CliError> {
    let reader = ctx.open_state(path)?;
    // A parent's other forks are not part of the check.
    let of_forks = match relation {
        Relation::Parent(_) => Ok(()),
        _ => forks::check_none_missing(ctx, path, &reader),
    };
    let verification = reader.verify();
    let health = reader.own_health();
    let is_locked = health.sealing.as_ref().is_some_and(|sealing| !sealing.unlocked);
    let damage = if verification.is_clean() && !is_locked { damage(ctx, path, &reader)? } else { None };
    let unknown = verification.differences.iter().filter(|d| is_news(d, &health));
    // A good fragment counts as missing if too many others are damaged.
    let unknown = unknown.min_by_key(|d| d.kind == DifferenceKind::Missing);
    if verification.is_clean() || unknown.is_some() {
        let cause = unknown.map(|d| format!("the copy in slot {} is damaged at LSN {}: {}", d.slot, d.lsn, d.what));
        record(ctx, &reader, &health, ConditionKind::CopiesDamaged, cause);
    }
    if verification.is_clean() && !is_locked {
        record(ctx, &reader, &health, ConditionKind::TablesDamaged, damage.clone());
    } else if let Some(cause) = lost_page(&verification, &health) {
        record(ctx, &reader, &health, ConditionKind::TablesDamaged, Some(cause));
    }
    let error = (!verification.is_clean())
        .then(|| unfetched(&verification, &health).unwrap_or_else(|| error(&verification, &health)));
    let error = error.map(|e| with_lost_journal(e, &verification, &reader));
    let error = error.or_else(|| damage.as_ref().map(CliError::new));
    let metadata = SettingsCopies::read(path.slots()).newest().err().filter(|e| matches!(e, SettingsError::Damaged));
    let error = error.or_else(|| metadata.map(CliError::new));
    let error = family::both(error.map_or(Ok(()), Err), of_forks).err();
    if ctx.json {
        let mut facts = facts(&verification);
        facts["damage"] = json!(damage);
        ctx.print(facts, "")?;
    } else {
        match &error {
            None if is_locked => ctx.print_text(
                "OK: the six copies are complete and identical; pages were not read because no key was given",
            )?,
            None => ctx.print_text("OK: the six copies are complete and identical, and every page can be read")?,
            Some(e) => ctx.print_text(format_args!("NOT OK: {}", e.message))?,
        }
        print_as_text(ctx, path, &verification, &health)?;
        if error.is_some() && has_one_output() {
            return Err(CliError::printed(1));
        }
    }
    error.map_or(Ok(()), Err)
}

/// Whether results and errors go to the same place, where the error would repeat the verdict.
fn has_one_output() -> bool {
    let files = (rustix::fs::fstat(std::io::stdout()), rustix::fs::fstat(std::io::stderr()));
    matches!(files, (Ok(out), Ok(err)) if (out.st_dev, out.st_ino) == (err.st_dev, err.st_ino))
}

/// Adds to the error that a page which cannot be read stops all tables.
fn with_lost_journal(mut error: CliError, verification: &Verification, reader: &Reader) -> CliError {
    let mut is_lost = false;
    if !verification.unreadable.is_empty() {
        // Other errors are those of the pages that are listed.
        drop(ReadTxn::of(reader.view()).and_then(|txn| txn.tables_left(|_| is_lost = true)));
    }
    if is_lost {
        error.message += "; no table can be read, because a page of their journal is lost: `quorate --rescue dump` saves what is left";
    }
    error
}

/// Makes a finding a condition, or ends that if there is no `cause`. A volume that is well is not written to.
pub fn record(ctx: &Context, reader: &Reader, health: &Health, kind: ConditionKind, cause: Option<String>) {
    if ctx.reads_as_writer() && cause.is_some() != health.condition(kind).is_some() {
        let failed = |e| warn(format!("the condition {} could not be updated: {e}", kind.name()));
        reader.record_finding(kind, cause).unwrap_or_else(failed);
    }
}

/// Whether only a scrub mends a difference. A writer sees to superblocks, to slots that are away, to unfinished writes, and to
/// known gaps.
fn is_news(d: &Difference, health: &Health) -> bool {
    let slot = &health.slots[usize::from(d.slot.0)];
    let overlaps = |gap: &Gap| gap.from < d.end && d.lsn < gap.to;
    let is_known = slot.fault.is_some() || slot.gaps.iter().chain([&health.repair.unchecked]).any(overlaps);
    !is_known && !is_left_unfinished(d, health) && d.lsn.0 > 0 && !lacked_descriptor(&d.what)
}

/// Whether the next open completes a write. A running writer may take it for done, and then the slot has lost it.
fn is_left_unfinished(d: &Difference, health: &Health) -> bool {
    d.unfinished && health.holder.is_none()
}

/// Whether a difference is log that a restore or a standby has still to fetch.
fn is_unfetched(d: &Difference, health: &Health) -> bool {
    let has_slot = health.slots[usize::from(d.slot.0)].fault.is_none();
    health.upstream.is_some() && has_slot && d.lsn.0 > 0 && !is_news(d, health) && !lacked_descriptor(&d.what)
}

/// The error for a volume whose only fault is that a part of it is still in its bucket.
fn unfetched(v: &Verification, health: &Health) -> Option<CliError> {
    let upstream = health.upstream.as_ref()?;
    let is_all = v.differences.iter().all(|d| is_unfetched(d, health))
        && v.unreadable.iter().all(|(_, e)| matches!(e, ReadError::Backup(_)));
    let next = if upstream.follows { "let `quorate follow` fetch it" } else { "run `quorate repair`" };
    is_all.then(|| match v.unreadable.first() {
        Some((_, e)) => CliError::new(format!("not all pages can be read: {e}")),
        None => CliError::new(format!("part of the log is only in the bucket: {next}, then verify again")),
    })
}

/// The first rule that the pages of tables and files break, although their copies are equal.
fn damage(ctx: &Context, path: &VolumePath, reader: &Reader) -> Result<Option<String>, CliError> {
    let check = |reader: &Reader| ReadTxn::of(reader.view()).and_then(|txn| txn.verify());
    let is_gone =
        |checked: &Result<(), StoreError>| matches!(checked, Err(StoreError::Read(ReadError::ReadPointGone(_))));
    let mut checked = check(reader);
    for _ in 0..NEWER_STATES_MAX {
        if is_gone(&checked) {
            checked = check(&ctx.open_reader(path)?);
        }
    }
    match checked {
        _ if is_gone(&checked) => Err(CliError::new(
            "the copies are identical, but the writer reclaims each state before its tables can be read: run this \
             again under a lighter write load",
        )),
        // All pages, or some, are another program's.
        Ok(()) | Err(StoreError::NoStore | StoreError::Unreached(_)) => Ok(None),
        Err(e) => Ok(Some(format!("the copies are identical, but tables or files are damaged: {e}"))),
    }
}

/// The error that names the differences, and the command that mends them.
fn error(verification: &Verification, health: &Health) -> CliError {
    let mend = match health.upstream.as_ref().is_some_and(|upstream| upstream.follows) {
        true => "empty the directories of the damaged slots and run `quorate follow` to rebuild them",
        false => "run `quorate repair`, which also lists any manual steps",
    };
    let faults = verification.differences.iter().map(|d| d.what.clone());
    if faults.chain(verification.unreadable.iter().map(|(_, e)| e.to_string())).any(|fault| lacked_descriptor(&fault)) {
        let is_wrong = |d: &&Difference| d.kind != DifferenceKind::Missing && !lacked_descriptor(&d.what);
        let wrong = match verification.differences.iter().filter(is_wrong).count() {
            0 => String::new(),
            wrong => format!("{}: {mend}; and ", render::count(wrong as u64, "difference")),
        };
        return CliError::new(format!("{wrong}not all copies could be read, because {}", Limit::Files));
    }
    let total = (verification.differences.len() + verification.unreadable.len()) as u64 + verification.more;
    let unlisted = match verification.more {
        0 => String::new(),
        more => format!(" ({more} of them not listed)"),
    };
    let mut slots: Vec<String> = verification.differences.iter().map(|d| d.slot.to_string()).collect();
    slots.sort();
    slots.dedup();
    let place = match &slots[..] {
        [] => String::new(),
        [one] => format!(" on slot {one}"),
        many => format!(" on slots {}", many.join(", ")),
    };
    if verification.differences.iter().filter(|d| is_left_unfinished(d, health)).count() as u64 == total {
        return CliError::new(format!(
            "a process exited without closing the volume and left unfinished writes{place}, but no copy is damaged: \
             `quorate repair` or the next writer will complete them"
        ));
    }
    let hint = format!("nothing was changed: {mend}, and replace the disk if this happens again{}", mkdir_hint(health));
    CliError::new(format!("{}{unlisted}{place}; {hint}", render::count(total, "difference")))
}

/// A file could not be opened for want of a descriptor, which says nothing about its copy.
fn lacked_descriptor(fault: &str) -> bool {
    [Errno::MFILE, Errno::NFILE].into_iter().any(|errno| fault.contains(&std::io::Error::from(errno).to_string()))
}

fn kind(d: &Difference) -> String {
    if lacked_descriptor(&d.what) { "not read".into() } else { d.kind.to_string() }
}

fn facts(v: &Verification) -> Value {
    let difference = |d: &Difference| {
        json!({ "slot": d.slot.0, "file": d.file, "lsn": d.lsn.0, "end": d.end.0, "kind": kind(d),
            "page": d.page.map(|p| p.0), "what": d.what, "unfinished": d.unfinished })
    };
    let unreadable = v.unreadable.iter().map(|(page, e)| json!({ "page": page.0, "what": e.to_string() }));
    json!({
        "clean": v.is_clean(), "settled": v.settled.0, "groups": v.groups, "records": v.records,
        "bytes": v.bytes, "pages": v.pages, "more": v.more,
        "differences": v.differences.iter().map(difference).collect::<Vec<_>>(),
        "unreadable": unreadable.collect::<Vec<_>>(),
    })
}

fn print_as_text(ctx: &Context, path: &VolumePath, v: &Verification, health: &Health) -> Result<(), CliError> {
    let slots = path.slots();
    for d in v.differences.iter().filter(|d| !is_unfetched(d, health)) {
        let file = slots[usize::from(d.slot.0)].join(&d.file);
        // Superblocks, claims and whole slots have no LSN.
        let range = if d.lsn.0 == 0 { String::new() } else { format!(" LSN {}..{}", d.lsn, d.end) };
        let page = d.page.map_or(String::new(), |page| format!(" page {page}"));
        ctx.print_text(format_args!("slot {} {}{range}{page}: {}: {}", d.slot, file.display(), kind(d), d.what))?;
    }
    // Pages that fail for one reason get one line.
    for alike in v.unreadable.chunk_by(|(_, a), (_, b)| a.to_string() == b.to_string()) {
        let (page, e) = &alike[0];
        let more = if alike.len() > 1 { format!(" and {} more", alike.len() - 1) } else { String::new() };
        ctx.print_text(format_args!("page {page}{more} cannot be read: {e}"))?;
    }
    let (records, groups, pages) = (v.records, v.groups, v.pages);
    let bytes = render::bytes(v.bytes);
    ctx.print_text(format_args!(
        "checked {records} records in {groups} log groups, up to LSN {}, and {pages} pages; read {bytes}",
        v.settled
    ))
}
