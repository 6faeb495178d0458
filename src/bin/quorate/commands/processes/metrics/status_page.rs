//! The status page: one reading as HTML, without scripts or other resources.

use super::Reading;
use super::html::{Html, Tone, badge, element, message, pairs, remark, section, table, text};
use crate::commands::info::{check, render_slot_state};
use crate::commands::{family, history};
use crate::input::volume_path::VolumePath;
use crate::output::render;
use quorate::{Away, Condition, ConditionKind, DiskHealth, FaultCounts, Fork, Health, Severity, SlotHealth};
use std::time::{Duration, SystemTime};

const REFRESH_SECONDS: u32 = 5;

/// `cluster` has the sections that only `serve` knows.
pub fn render(path: &VolumePath, reading: &Reading, charts: Html, cluster: Html) -> String {
    let name = text(path.to_argument().display());
    let worst = reading.conditions.iter().map(|condition| condition.severity).max();
    let tone = Tone::overall(worst).class();
    let word = check::word(worst);
    let shares_disk = reading.health.as_ref().is_some_and(|health| !health.shared_devices.is_empty());
    let verdict = verdict(&reading.conditions, shares_disk);
    let summary = reading.health.as_ref().map(|health| remark(&protection(reading, health))).unwrap_or_default();
    let mut sections = vec![conditions(&reading.conditions), charts, cluster];
    if let Some(health) = &reading.health {
        sections.extend([
            copies(reading, health),
            disks(&health.disks),
            backup(reading, health),
            forks(path, reading, health),
            volume(health),
        ]);
    }
    let sections = Html::from_iter(sections);
    let now = time(SystemTime::now());
    let version = env!("CARGO_PKG_VERSION");
    let style = include_str!("page.css");
    // The title has no verdict, because nothing could withdraw it there.
    format!(
        r#"<!DOCTYPE html>
<html lang="en"><head><meta charset="utf-8"><meta name="viewport" content="width=device-width, initial-scale=1">
<meta http-equiv="refresh" content="{REFRESH_SECONDS}"><link rel="icon" href="data:,"><title>quorate: {name}</title>
<style>{style}</style></head><body>
<header><h1>{name}</h1></header>
<div class="top"><div class="fresh"><div class="verdict {tone}"><b>{word}</b> <strong>{verdict}</strong>{summary}</div></div>
<div class="stale"><strong>No answer</strong><p>The last update was at {now}. The current state is unknown.</p></div></div>
<main class="fresh">{sections}</main>
<footer>Read at {now} by quorate {version}. This page is read-only. <a href="metrics">Metrics</a></footer>
</body></html>
"#
    )
}

/// Answers whether the data is safe.
fn verdict(conditions: &[Condition], shares_disk: bool) -> &'static str {
    use ConditionKind::{
        CopiesDiffer, FilesOutside, MergeStuck, NoGoodCopy, RestoreIncomplete, TablesDamaged, VolumeUnreadable,
    };
    let has = |kind| conditions.iter().any(|condition| condition.kind() == Some(kind));
    match conditions.iter().map(|condition| condition.severity).max() {
        _ if super::own_condition(conditions, VolumeUnreadable).is_some() => "Your data cannot be read",
        _ if [NoGoodCopy, CopiesDiffer, TablesDamaged].into_iter().any(has) => {
            "Some of your data is damaged or unavailable"
        }
        None | Some(Severity::Notice) if shares_disk => "Your data is intact, but not safe from a disk failure",
        None | Some(Severity::Notice) => "Your data is safe",
        Some(Severity::Warning) if [FilesOutside, MergeStuck].into_iter().any(has) => "Some of your data is at risk",
        Some(Severity::Warning) => "Your data is intact, but the volume needs attention",
        Some(_)
            if conditions.iter().all(|it| it.severity < Severity::Critical || it.kind() == Some(RestoreIncomplete)) =>
        {
            "Some of your data is at risk"
        }
        Some(_) => "Reads or commits are failing, or may fail at any time",
    }
}

/// The facts behind the verdict.
fn protection(reading: &Reading, health: &Health) -> String {
    let disks = render::shared_device(health).map_or(String::new(), |shared| format!(" Note that {shared}."));
    let backup = match (&health.backup, &health.upstream) {
        (_, Some(upstream)) if upstream.follows => "",
        (None, _) => " There is no backup, so the data would not survive the loss of this machine.",
        (Some(_), _) => "",
    };
    format!("{} of 6 copies are complete.{disks}{backup}", reading.get("slots_whole"))
}

/// To the second.
fn time(time: SystemTime) -> Html {
    let seconds = time.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default().as_secs();
    text(render::local(SystemTime::UNIX_EPOCH + Duration::from_secs(seconds)))
}

fn conditions(conditions: &[Condition]) -> Html {
    let one = |condition: &Condition| {
        let name = element("code", "", [text(&condition.name)]);
        pairs([
            ("Condition", Html::from_iter([badge(Tone::of(condition.severity), condition.severity), text(" "), name])),
            ("Cause", message(&condition.cause)),
            ("Remedy", message(&condition.action)),
            ("Since", time(condition.since)),
        ])
    };
    if conditions.is_empty() { Html::default() } else { section("Conditions", conditions.iter().map(one)) }
}

fn copies(reading: &Reading, health: &Health) -> Html {
    let row = |slot: &SlotHealth| {
        // The writer may know more than the slot's files show.
        let metric = |name: &str| reading.get(&format!("slot_{name}{{slot=\"{}\"}}", slot.slot)) > 0.0;
        let (tone, word, why) = match render_slot_state(slot) {
            why if slot.fault.is_some() || slot.away.is_some() => (Tone::Critical, "unavailable", why),
            _ if metric("full") => (Tone::Warning, "full", String::new()),
            _ if !metric("up") => (Tone::Critical, "unavailable", "the writer is not using it".into()),
            _ if slot.faults.is_failing() => (Tone::Warning, "failing", String::new()),
            _ if !slot.gaps.is_empty() => (Tone::Warning, "incomplete", String::new()),
            _ => (Tone::Good, "in use", String::new()),
        };
        let state = [badge(tone, word)].into_iter().chain((!why.is_empty()).then(|| remark(&why)));
        let free = text(free_bytes(slot).map_or("unknown".into(), render::bytes));
        [text(slot.slot), state.collect(), faults(slot.faults), free, element("code", "", [text(slot.path.display())])]
    };
    section("Copies", [table(["Slot", "State", "Faults", "Free on disk", "Directory"], health.slots.iter().map(row))])
}

fn disks(disks: &[DiskHealth]) -> Html {
    let row = |disk: &DiskHealth| {
        let slots = Vec::from_iter(disk.slots.iter().map(ToString::to_string)).join(", ");
        [text(disk.name.as_deref().unwrap_or("unknown")), text(slots), faults(disk.faults), text(render::loss_of(disk))]
    };
    let rows = table(["Disk", "Slots", "Faults", "Redundancy"], disks.iter().map(row));
    if disks.len() > 1 { section("Disks", [rows]) } else { Html::default() }
}

fn faults(faults: FaultCounts) -> Html {
    if faults == FaultCounts::default() { text("none") } else { text(faults) }
}

/// The free space on a slot's disk. A slot that is away is not asked, because its disk may hang.
fn free_bytes(slot: &SlotHealth) -> Option<u64> {
    if slot.fault.is_some() || slot.away.is_some_and(|away| away != Away::Full) {
        return None;
    }
    quorate::ask_disk(&slot.path, |slot| rustix::fs::statvfs(slot))?.ok().map(|disk| disk.f_bavail * disk.f_frsize)
}

fn backup(reading: &Reading, health: &Health) -> Html {
    use ConditionKind::{
        BackupFailing, BackupLate, BackupStopped, BucketAway, DrillFailed, SwitchUnfinished, VerifyFailed, VolumeFenced,
    };
    let is_of_backup = |condition: &&Condition| {
        matches!(condition.kind(), Some(BackupLate | BackupFailing | BackupStopped | DrillFailed | VerifyFailed))
            || matches!(condition.kind(), Some(VolumeFenced | SwitchUnfinished | BucketAway))
    };
    let problem = reading.conditions.iter().find(is_of_backup).map(|condition| badge(Tone::Warning, &condition.name));
    let Some(backup) = &health.backup else {
        return section("Backup", problem.into_iter().chain([remark("The volume has no backup.")]));
    };
    let [lag, rpo] = [backup.lag, backup.rpo].map(render::duration);
    let facts = [
        ("State", problem.unwrap_or_else(|| badge(Tone::Good, "on time"))),
        ("Bucket", element("code", "", [text(&backup.bucket)])),
        ("Lag", text(format_args!("{lag} (objective: {rpo}), {} left to upload", render::bytes(backup.bytes_left)))),
        ("Restore test", backup.proved.map_or_else(|| text("none yet"), time)),
    ];
    section("Backup", [pairs(facts)])
}

fn forks(path: &VolumePath, reading: &Reading, health: &Health) -> Html {
    let row = |fork: &Fork| {
        let own = match fork.device_bytes {
            None => text("not counted"),
            Some(0) => badge(Tone::Warning, "files missing"),
            Some(bytes) => text(render::bytes(bytes)),
        };
        [text(fork.name.as_deref().unwrap_or("(scratch)")), time(fork.time), own, text(render::bytes(fork.held))]
    };
    let all = if health.sealing.as_ref().is_some_and(|sealing| !sealing.unlocked) {
        match family::fork_names(&quorate::Options::default().allow_volatile(true), path) {
            Ok(names) => {
                let names = if names.is_empty() { "none".into() } else { names.join(", ") };
                remark(&format!("Without a key, only named forks can be listed: {names}."))
            }
            Err(e) => remark(&e.message),
        }
    } else if reading.forks.is_empty() {
        remark("The volume has no forks.")
    } else {
        table(["Fork", "State as of", "Space used", "Space held in the parent"], reading.forks.iter().map(row))
    };
    section("Forks", [all])
}

fn volume(health: &Health) -> Html {
    let history = history::info_line(&health.history);
    let [live, all] = [health.space.live, health.device_bytes].map(render::bytes);
    let free = health.slots.iter().filter_map(free_bytes).min().map(render::bytes);
    let mut facts = vec![
        ("ID", element("code", "", [text(health.volume)])),
        ("Writer", health.holder.map_or_else(|| text("none"), text)),
        ("Space", text(format_args!("{live} of live data, {all} on all disks"))),
        ("Free space", text(free.map_or("unknown".into(), |free| format!("{free} on the fullest disk")))),
        ("History", text(history.unwrap_or("no history window or snapshots".into()))),
        ("Encryption", text(if health.sealing.is_some() { "on" } else { "off" })),
    ];
    let standby = health.upstream.iter().filter(|upstream| upstream.follows);
    facts.extend(standby.map(|upstream| ("Standby of", element("code", "", [text(&upstream.url)]))));
    section("Volume", [pairs(facts)])
}

#[cfg(test)]
mod tests {
    use super::*;
    use ConditionKind::*;

    #[test]
    fn each_of_several_disks_has_a_row() {
        let dir = tempfile::tempdir().unwrap();
        let volume = quorate::Volume::create(dir.path(), &quorate::Options::default().allow_volatile(true)).unwrap();
        let disk = |name: &str, repairs| {
            let mut disk = volume.health().disks[0].clone();
            (disk.name, disk.copies_elsewhere, disk.faults.repairs) = (Some(name.into()), 3, repairs);
            disk
        };
        assert_eq!(disks(&[disk("sda", 0)]).to_string(), "");
        let table = disks(&[disk("sda", 0), disk("sdb", 7)]).to_string();
        let (first, second) = table.split_once("sdb").unwrap();
        assert!(first.contains("sda") && first.contains("none") && second.contains("repairs: 7"), "{table}");
        assert_eq!(table.matches("commits then wait for a new disk").count(), 2);
    }

    #[test]
    fn only_a_healthy_volume_on_three_disks_is_called_safe() {
        let cases: [(&[_], _, _); 9] = [
            (&[], false, "is safe"),
            (&[BackupNotPruned], false, "is safe"),
            (&[], true, "not safe from a disk failure"),
            (&[SlotUnavailable], false, "needs attention"),
            (&[FilesOutside], false, "at risk"),
            (&[RestoreIncomplete], false, "at risk"),
            (&[WriterSilent, FilesOutside], false, "failing"),
            (&[WriterSilent, NoGoodCopy], false, "damaged"),
            (&[NoGoodCopy, VolumeUnreadable], false, "cannot be read"),
        ];
        for (kinds, shares_disk, part) in cases {
            let conditions = Vec::from_iter(kinds.iter().map(|kind| Condition::new(*kind, "")));
            assert!(verdict(&conditions, shares_disk).contains(part), "{kinds:?}");
        }
    }
}
