//! The default output of `info`: first whether the data is safe, then where it is kept.

use super::{check, contents, link_target, print_labelled, render_slot_state};
use crate::cli_error::CliError;
use crate::commands::{forks, history, keys};
use crate::context::Context;
use crate::output::render;
use quorate::{AzHealth, BackupHealth, DiskHealth, FaultCounts, Health, Reader, Severity, SlotHealth};

pub fn print(ctx: &Context, reader: &Reader, health: &Health) -> Result<(), CliError> {
    let line = |label: &str, text: String| print_labelled(ctx, label, text);
    line("status", status(health.severity(), health.whole(), render::shared_device(health).as_deref()))?;
    for condition in check::conditions_of(health) {
        line(&condition.severity.to_string(), check::line(&condition))?;
    }
    if let Some(rescue) = &health.rescue {
        let slots: Vec<String> = rescue.slots.iter().map(|slot| slot.to_string()).collect();
        line("rescue", format!("reading only slot {}; the other copies may have newer changes", slots.join(" and ")))?;
    }
    print_bucket(ctx, health)?;
    for az in &health.azs {
        let slots = &render::slots_in(health, az);
        line("directory", directory(az, slots))?;
        for slot in slots {
            let target = link_target(&slot.path).map(|target| format!(" (in {target})"));
            if target.is_some() || !is_complete(slot) {
                line("", format!("slot {}{}: {}", slot.slot, target.unwrap_or_default(), render_slot_state(slot)))?;
            }
        }
    }
    for disk in health.disks.iter().filter(|_| health.disks.len() > 1) {
        line("disk", render_disk(disk))?;
    }
    health.repair.scrubbed.map_or(Ok(()), |time| line("last scrub", render::local(time)))?;
    line("disk usage", format!("{} in total", render::bytes(health.device_bytes)))?;
    let work = if is_standby(health) { "follows the bucket" } else { "has it open for writing" };
    line("writer", health.holder.map_or("none".into(), |holder| format!("{holder} {work}")))?;
    line("encryption", keys::of_volume(reader).as_ref().map_or("off".into(), keys::line))?;
    history::info_line(&health.history).map_or(Ok(()), |text| line("history", text))?;
    forks::info_line(reader).map_or(Ok(()), |text| line("forks", text))?;
    contents::print(ctx, reader)
}

fn status(worst: Option<Severity>, complete: usize, shared_disks: Option<&str>) -> String {
    let answer = match worst {
        None | Some(Severity::Notice) => "all six copies are complete",
        Some(Severity::Warning) => "the volume works, but needs attention",
        Some(_) => "reads or commits are failing, or may fail at any time",
    };
    let copies = if complete < 6 { format!("; {complete} of 6 copies are complete") } else { String::new() };
    let disks = shared_disks.map_or(String::new(), |shared| format!(". Note that {shared}"));
    format!("{}: {answer}{copies}{disks}", check::word(worst))
}

fn render_disk(disk: &DiskHealth) -> String {
    let copies = format!("{} of 6 copies", disk.slots.len());
    let faults = if disk.faults == FaultCounts::default() { String::new() } else { format!("; {}", disk.faults) };
    format!("{}: {copies}; {}{faults}", disk.name.as_deref().unwrap_or("unknown"), render::loss_of(disk))
}

fn is_standby(health: &Health) -> bool {
    health.upstream.as_ref().is_some_and(|upstream| upstream.follows)
}

fn is_complete(slot: &SlotHealth) -> bool {
    slot.fault.is_none() && slot.away.is_none() && slot.gaps.is_empty()
}

fn print_bucket(ctx: &Context, health: &Health) -> Result<(), CliError> {
    let line = |label: &str, text: String| print_labelled(ctx, label, text);
    match &health.backup {
        Some(health) => line("backup", backup(health))?,
        None if is_standby(health) => (),
        None => line("backup", "none, so the volume would not survive the loss of this machine".into())?,
    }
    if let Some(lease) = health.synchronous {
        line("commits", format!("synchronous: they wait for the bucket; the lease is {}", render::duration(lease)))?;
    }
    match &health.upstream {
        Some(upstream) if upstream.follows => {
            let caught_up = health.caught_up.map(|time| format!("; last up to date at {}", render::local(time)));
            line("standby", format!("read-only, follows {}{}", upstream.url, caught_up.unwrap_or_default()))
        }
        Some(upstream) => {
            line("restore", format!("older pages are still in {}: `quorate repair` fetches them", upstream.url))
        }
        None => Ok(()),
    }
}

fn backup(backup: &BackupHealth) -> String {
    let left = render::bytes(backup.bytes_left);
    let state = match () {
        () if backup.shipped.0 == 0 => format!("the first upload has not finished, {left} left"),
        () if backup.lag.is_zero() => "no commits are waiting for upload".into(),
        () => format!("{} behind, {left} left to upload", render::duration(backup.lag)),
    };
    let error = backup.trouble.as_ref().map(|error| format!("; {error}"));
    format!("{}: {state}{}", backup.bucket, error.unwrap_or_default())
}

fn directory(az: &AzHealth, slots: &[SlotHealth]) -> String {
    let target = link_target(&az.path).map_or(String::new(), |target| format!(" (in {target})"));
    let complete = slots.iter().filter(|slot| is_complete(slot)).count();
    let state = if az.present {
        format!("{complete} of {} copies complete", slots.len())
    } else {
        "missing or not responding".into()
    };
    let volatile = if az.volatile { "; this file system does not survive a reboot" } else { "" };
    let faults: FaultCounts = slots.iter().map(|slot| slot.faults).sum();
    let faults = if faults == FaultCounts::default() { String::new() } else { format!("; {faults}") };
    format!("{}{target}: {state}{faults}{volatile}", az.path.display())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_status_reports_missing_copies_and_shared_disks() {
        assert_eq!(status(Some(Severity::Notice), 6, None), "OK: all six copies are complete");
        for (worst, complete, shared_disks, start, part) in [
            (None, 6, Some("two share a disk"), "OK", "Note that two share"),
            (Some(Severity::Warning), 4, None, "WARNING", "4 of 6 copies"),
            (Some(Severity::Critical), 6, None, "CRITICAL", "failing"),
        ] {
            let text = status(worst, complete, shared_disks);
            assert!(text.starts_with(start) && text.contains(part), "{text}");
        }
    }
}
