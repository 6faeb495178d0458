//! The commands `repair` and `scrub`: compare the six copies, repair what is missing or damaged, and report whether all
//! are whole.

pub mod branches;
pub mod cold;
pub mod compact;
pub mod moving;
pub mod replace;
pub mod verify;

use crate::cli_error::{CliError, SecondTry};
use crate::commands::info::check;
use crate::commands::{family, forks, info, settings};
use crate::context::AnyWriter;
use crate::context::{CHANGE_MAX, Context, close, warn};
use crate::help::examples;
use crate::input::common_flags::{DAY, VOLUME};
use crate::input::volume_path::VolumePath;
use crate::input::{misnamed, parse};
use crate::output::progress::{self, RepairProgress, wait_until_repaired};
use crate::output::render;
use compact::check_takes_writes;
use quorate::backup::Bucket;
use quorate::{Condition, ConditionKind, Event, Health, OpenError, Relation, SlotHealth, Volume};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

/// How often the superblocks are read while another process repairs.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The most problems that are listed.
const PROBLEMS_MAX: usize = 1000;

/// Reports of the volume during a repair.
#[derive(Default)]
struct RepairFindings {
    repaired_bytes: BTreeMap<u8, u64>,
    /// Slots with a repaired superblock.
    superblocks: BTreeSet<u8>,
    /// Damage that cannot be repaired, in words.
    problems: Vec<String>,
    /// The same for log without a good copy. It may have been freed since.
    lost: Vec<String>,
}

impl RepairFindings {
    fn add(&mut self, event: &Event) {
        match event {
            Event::Mended { slot, bytes, .. } => *self.repaired_bytes.entry(slot.0).or_default() += bytes,
            Event::SuperblockMended { slot } => {
                self.superblocks.insert(slot.0);
            }
            Event::Differs { .. } | Event::NoCopy { .. } => {
                let problem = event.to_string();
                let known = if matches!(event, Event::NoCopy { .. }) { &mut self.lost } else { &mut self.problems };
                // The volume tries the same range several times.
                if known.len() < PROBLEMS_MAX && !known.contains(&problem) {
                    known.push(problem);
                }
            }
            _ => (),
        }
    }

    fn print(&self, ctx: &Context) -> Result<(), CliError> {
        for (slot, bytes) in &self.repaired_bytes {
            let text = format!("slot {slot}: repaired {} of missing or damaged data", render::bytes(*bytes));
            ctx.print(json!({ "slot": slot, "mended_bytes": bytes }), text)?;
        }
        for slot in &self.superblocks {
            ctx.print(
                json!({ "slot": slot, "superblock": "mended" }),
                format!("slot {slot}: repaired its superblock"),
            )?;
        }
        self.problems.iter().try_for_each(|problem| ctx.print(json!({ "wrong": problem }), problem))
    }
}

/// Repair the six copies and wait until all are complete
///
/// Exit status 0 means that all six copies are complete. If another process is the writer, that process does the
/// repair, and this command reports the remaining work. Named forks and the parents of a fork are included.
#[derive(clap::Args)]
#[command(after_help = examples(&[
    "quorate repair /disk-a/db,/disk-b/db,/disk-c/db",
    "quorate repair db --wait --timeout 600",
]))]
pub struct RepairArguments {
    #[arg(help = VOLUME)]
    volume: VolumePath,
    /// The new location of the bucket for an unfinished restore. It is saved in the volume
    #[arg(long, value_name = "URL")]
    upstream: Option<String>,
    /// If another process is the writer, have it compare all copies now, and wait for the repair
    #[arg(long)]
    wait: bool,
    /// Stop waiting after this many seconds
    #[arg(long, value_name = "SECONDS", default_value = DAY, value_parser = parse::seconds)]
    timeout: Duration,
}

/// `quorate repair`: repairs the volume. If another process has it open for writing, that process does the repair, and
/// this one reports what is left. With `wait` it asks that process to compare all copies now.
pub fn repair(ctx: &Context, arguments: &RepairArguments) -> Result<(), CliError> {
    let RepairArguments { volume: ref path, ref upstream, wait, timeout } = *arguments;
    upstream.iter().try_for_each(|url| set_upstream(ctx, path, url))?;
    let start = Instant::now();
    let left = || timeout.saturating_sub(start.elapsed());
    with_settings_and_family(ctx, path, &|ctx, path| repair_one(ctx, path, wait, &left))
}

/// New slots get their settings before the next fork is begun, which may fail or wait.
fn with_settings_and_family(
    ctx: &Context,
    path: &VolumePath,
    work: &dyn Fn(&Context, &VolumePath) -> Result<(), CliError>,
) -> Result<(), CliError> {
    family::on_all(ctx, path, &|ctx, path, relation| {
        // A fork stays in use on a parent that takes no writer.
        if matches!(relation, Relation::Parent(_)) && takes_no_writer(&ctx.open_reader(path)?.own_health()) {
            return watch_writer(ctx, path, false, Duration::ZERO, None);
        }
        Volume::end_lingering(&path.0, &ctx.options);
        let result = work(ctx, path);
        settings::mend(ctx, path);
        result?;
        // A parent's other forks are not part of the work.
        if matches!(relation, Relation::Parent(_)) {
            return Ok(());
        }
        forks::check_none_missing(ctx, path, &ctx.open_reader(path)?)
    })
}

fn takes_no_writer(health: &Health) -> bool {
    let fences = [ConditionKind::VolumeFenced, ConditionKind::SwitchUnfinished];
    health.upstream.as_ref().is_some_and(|upstream| upstream.follows)
        || fences.into_iter().any(|kind| health.condition(kind).is_some())
}

fn repair_one(ctx: &Context, path: &VolumePath, wait: bool, left: &dyn Fn() -> Duration) -> Result<(), CliError> {
    let mut unheard_since = None;
    ctx.across_writers(path, SecondTry::MayRepeat, || {
        let Some(writer) = ctx.running_writer(path)? else { return scrub_and_repair(ctx, path, "repair", left()) };
        match wait.then(|| writer.scrub_own().map_err(CliError::from)) {
            Some(Ok(())) => {
                unheard_since = None;
                // If this writer closes the volume, the next one begins the scrub anew.
                let (health, repaired) = wait_until_repaired(ctx, &ctx.other_writer(path, writer), "repair", left())?;
                end_scrub(ctx, path, &health, repaired)?;
            }
            Some(Err(e)) if e.second_try != SecondTry::Useless && !writer.refuses_requests() => {
                let is_early = unheard_since.get_or_insert_with(Instant::now).elapsed() < CHANGE_MAX / 2;
                if is_early {
                    return Err(e);
                }
            }
            // A process that takes no requests repairs by itself, and compares everything once a week.
            _ => (),
        }
        watch_writer(ctx, path, wait, left(), None)
    })
}

/// `quorate repair --upstream`: tells the volume's writer, or else the volume, where its bucket is now.
pub fn set_upstream(ctx: &Context, path: &VolumePath, url: &str) -> Result<(), CliError> {
    let bucket = Bucket::url(url).map_err(CliError::usage)?;
    // An open may need the bucket already. The repair follows, so the close does not wait for it.
    let mut ctx = ctx.clone();
    ctx.options = ctx.options.upstream(bucket.clone()).whole_max(Duration::ZERO);
    if let Some(writer) = ctx.running_writer(path)? {
        return Ok(writer.set_upstream(bucket.name())?);
    }
    let volume = ctx.open_writer(path)?;
    let set = volume.set_upstream(bucket);
    close(volume);
    set.map_err(CliError::new)
}

/// Compare the six copies now and repair any damage
#[derive(clap::Args)]
#[command(after_help = examples(&["quorate scrub db"]))]
pub struct ScrubArguments {
    #[arg(help = VOLUME)]
    volume: VolumePath,
}

/// `quorate scrub`: compares all copies now, in the process that has the volume open for writing, or else in this one.
pub fn scrub(ctx: &Context, arguments: &ScrubArguments) -> Result<(), CliError> {
    let ScrubArguments { volume: path } = arguments;
    with_settings_and_family(ctx, path, &|ctx, path| scrub_one(ctx, path))
}

fn scrub_one(ctx: &Context, path: &VolumePath) -> Result<(), CliError> {
    ctx.across_writers(path, SecondTry::MayRepeat, || {
        let Some(writer) = ctx.running_writer(path)? else {
            return scrub_and_repair(ctx, path, "scrub", Duration::MAX);
        };
        writer.scrub_own()?;
        finish(ctx, path, &ctx.other_writer(path, writer), &Mutex::default(), "scrub", Duration::MAX)
    })
}

fn scrub_and_repair(
    ctx: &Context,
    path: &VolumePath,
    command: &'static str,
    timeout: Duration,
) -> Result<(), CliError> {
    let findings = Arc::new(Mutex::new(RepairFindings::default()));
    let shared = findings.clone();
    let on_event = move |event: &Event| shared.lock().unwrap_or_else(PoisonError::into_inner).add(event);
    // The repair has a time limit of its own, so the close does not wait for the rest.
    let options = ctx.options.clone().on_event(on_event).whole_max(Duration::ZERO);
    let volume = Volume::open(path.0.clone(), &options).map_err(|e| match e {
        OpenError::Standby(url) => CliError::new(format!(
            "the volume is a standby of {url} and is read-only; `quorate follow` repairs its copies"
        )),
        e => misnamed::explain(path, e),
    })?;
    let _on_signal = crate::interrupt::Cleanup::closing(&volume);
    // Without a scrub, damage that no read has met would not be found.
    volume.scrub_own();
    let result = finish(ctx, path, &AnyWriter::Here(&volume), &findings, command, timeout);
    close(volume);
    result
}

/// Waits for the end of the repair and reports the result.
fn finish(
    ctx: &Context,
    path: &VolumePath,
    volume: &AnyWriter,
    findings: &Mutex<RepairFindings>,
    command: &'static str,
    timeout: Duration,
) -> Result<(), CliError> {
    let (health, repaired) = wait_until_repaired(ctx, volume, command, timeout)?;
    let mut findings = std::mem::take(&mut *findings.lock().unwrap_or_else(PoisonError::into_inner));
    if !repaired || health.condition(ConditionKind::NoGoodCopy).is_some() {
        findings.problems.append(&mut findings.lost);
    } else if !findings.lost.is_empty() {
        warn(
            "part of the log had no good copy, but no data was lost; if this happens again, replace the affected disk",
        );
    }
    findings.print(ctx)?;
    check_takes_writes(&health)?;
    let unavailable = unavailable_slots(ctx, path, &health);
    let r = &health.repair;
    let damage = end_scrub(ctx, path, &health, repaired)?;
    let whole =
        repaired && unavailable.is_empty() && findings.problems.is_empty() && r.unmendable == 0 && damage.is_empty();
    let facts = json!({ "whole": whole, "mends": r.mends, "mended_bytes": r.mended_bytes,
        "superblocks_mended": r.superblocks_mended, "differences": r.differences, "unmendable": r.unmendable,
        "bytes_left": r.bytes_left, "missing": slot_numbers(&unavailable) });
    if whole {
        let text = match (r.mends, r.superblocks_mended) {
            (0, _) if !findings.lost.is_empty() => "all six copies are complete".into(),
            (0, 0) => "all six copies are complete, and nothing was wrong".into(),
            (0, _) => "all six copies are complete; only superblocks had to be repaired".into(),
            _ => format!("all six copies are complete; {} were repaired", render::bytes(r.mended_bytes)),
        };
        return ctx.print(facts, text);
    }
    if ctx.json {
        ctx.print(facts, "")?;
    }
    let mut obstacles = describe(&unavailable);
    if r.unmendable > 0 {
        let hint = match &health.upstream {
            Some(upstream) => upstream.trouble.clone().unwrap_or_else(|| {
                format!("it is still in {}; if that bucket has moved, pass its new URL with --upstream", upstream.url)
            }),
            None if unavailable.is_empty() && r.differences == 0 => {
                "all copies are reachable, so restore from a backup; or remove the files, tables and snapshots that \
                 cannot be read, and run `quorate compact`"
                    .into()
            }
            None => "bring the unavailable disk back online".into(),
        };
        obstacles.push(format!("{} MiB of log contain data without a good copy: {hint}", r.unmendable));
    }
    if r.differences > 0 {
        let groups = render::count(r.differences, "log group");
        let text = "with valid checksums in two copies but different contents (neither copy was changed)";
        obstacles.push(format!("{groups} {text}: compare the two files"));
    }
    if obstacles.is_empty() && repaired {
        obstacles.extend(damage.iter().map(check::line));
    }
    Err(not_whole(obstacles, r.bytes_left))
}

/// Ends the finding of `verify` if the scrub has compared all six copies. Returns the conditions of damage that remain.
fn end_scrub(ctx: &Context, path: &VolumePath, health: &Health, repaired: bool) -> Result<Vec<Condition>, CliError> {
    let reader = ctx.open_reader(path)?;
    if repaired && health.slots.iter().all(|slot| slot.away.is_none()) {
        verify::record(ctx, &reader, &reader.own_health(), ConditionKind::CopiesDamaged, None);
    }
    Ok(damage(&reader.own_health()))
}

/// The conditions of damaged copies, which no superblock shows.
fn damage(health: &Health) -> Vec<Condition> {
    let kinds = [ConditionKind::NoGoodCopy, ConditionKind::CopiesDiffer, ConditionKind::CopiesDamaged];
    kinds.into_iter().filter_map(|kind| health.condition(kind).cloned()).collect()
}

/// An error that names what is in the way, unless all six copies are whole.
pub fn check_whole(ctx: &Context, path: &VolumePath, health: &Health, repaired: bool) -> Result<(), CliError> {
    let unavailable = unavailable_slots(ctx, path, health);
    if repaired && unavailable.is_empty() {
        return Ok(());
    }
    Err(not_whole(describe(&unavailable), health.repair.bytes_left))
}

/// The error of a repair that is not complete. Without an obstacle it only needs more time.
fn not_whole(mut obstacles: Vec<String>, bytes_left: u64) -> CliError {
    if obstacles.is_empty() {
        obstacles.push(format!("{} left to check and repair: give it more time", render::bytes(bytes_left)));
    }
    CliError::new(format!("not complete: {}", obstacles.join("; ")))
}

/// A slot that takes no part in the repair, and why.
struct UnavailableSlot {
    slot: u8,
    reason: String,
}

fn slot_numbers(slots: &[UnavailableSlot]) -> Vec<u8> {
    slots.iter().map(|unavailable| unavailable.slot).collect()
}

fn describe(slots: &[UnavailableSlot]) -> Vec<String> {
    slots.iter().map(|unavailable| format!("slot {}: {}", unavailable.slot, unavailable.reason)).collect()
}

/// The slots that are unavailable in `health`. The reasons come from a new reader, because it examines the directories.
fn unavailable_slots(ctx: &Context, path: &VolumePath, health: &Health) -> Vec<UnavailableSlot> {
    let examined = ctx.open_reader(path).map(|reader| reader.own_health().slots).unwrap_or_default();
    let reason = |slot: &SlotHealth| {
        let fault = examined.iter().find(|s| s.slot == slot.slot).and_then(|s| s.fault.clone());
        fault.unwrap_or_else(|| info::render_slot_state(slot))
    };
    let unavailable = health.slots.iter().filter(|slot| slot.away.is_some() || slot.fault.is_some());
    unavailable.map(|slot| UnavailableSlot { slot: slot.slot.0, reason: reason(slot) }).collect()
}

/// Reports how far the repair by another process is, as its superblocks record it. With `wait`, returns when that
/// repair is complete. With `only`, it is about that slot alone.
pub fn watch_writer(
    ctx: &Context,
    path: &VolumePath,
    wait: bool,
    timeout: Duration,
    only: Option<u8>,
) -> Result<(), CliError> {
    let start = Instant::now();
    let mut progress = RepairProgress::new(ctx, "repair");
    let mut bytes_left_at_start = 0;
    let mut told = Vec::new();
    loop {
        let health = match ctx.open_reader(path) {
            Ok(reader) => reader.own_health(),
            Err(e) if !wait || start.elapsed() > timeout => return Err(e),
            // While another writer opens the volume, a reader can fail for a moment.
            Err(_) => {
                std::thread::sleep(POLL_INTERVAL);
                continue;
            }
        };
        let is_watched = |slot: u8| only.is_none_or(|only| only == slot);
        let mut unavailable = unavailable_slots(ctx, path, &health);
        unavailable.retain(|unavailable| is_watched(unavailable.slot));
        let has_gaps = health.slots.iter().any(|slot| is_watched(slot.slot.0) && !slot.gaps.is_empty());
        let mut repair = health.repair;
        let whole = unavailable.is_empty() && !has_gaps && (only.is_some() || repair.unchecked.is_empty());
        // The superblocks record only what is left: the rest of the numbers is estimated here.
        bytes_left_at_start = bytes_left_at_start.max(repair.bytes_left);
        repair.bytes_done = bytes_left_at_start - repair.bytes_left;
        repair.bytes_per_second = repair.bytes_done.checked_div(start.elapsed().as_secs()).unwrap_or(0);
        repair.left = repair.bytes_left.checked_div(repair.bytes_per_second).map(Duration::from_secs);
        if !whole && wait && start.elapsed() <= timeout && health.holder.is_some() {
            let obstacles = describe(&unavailable);
            let new = obstacles.iter().filter(|obstacle| !told.contains(*obstacle));
            new.for_each(|obstacle| warn(format!("the repair is waiting for {obstacle}")));
            told = obstacles;
            progress.show(&repair)?;
            std::thread::sleep(POLL_INTERVAL);
            continue;
        }
        progress.finish();
        let writer = health.holder.map(|writer| writer.pid);
        let damage = if only.is_none() { damage(&health) } else { Vec::new() };
        if whole && damage.is_empty() {
            let text = if only.is_some() { "the copy is complete" } else { "all six copies are complete" };
            let text = format!("{text}, as far as the writer knows");
            return ctx.print(json!({ "whole": true, "writer": writer }), text);
        }
        if ctx.json {
            let facts = json!({ "whole": false, "writer": writer, "repair": progress::repair_facts(&repair),
                "missing": slot_numbers(&unavailable) });
            ctx.print(facts, Value::Null)?;
        }
        let obstacles = describe(&unavailable).into_iter().chain(damage.iter().map(check::line)).collect();
        let mut error = not_whole(obstacles, repair.bytes_left);
        error.message += &match health.holder {
            Some(writer) => format!("; {writer} has the volume open for writing and is repairing what it can"),
            None => "; the process that was repairing the volume has closed it: run `quorate repair` again".into(),
        };
        return Err(error);
    }
}
