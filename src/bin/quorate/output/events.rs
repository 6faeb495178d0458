//! Logs a volume's events for long-running commands.

use crate::context::{note, warn};
use parking_lot::Mutex;
use quorate::{Condition, ConditionKind, Event, Severity, Slot};
use std::time::{Duration, Instant};

/// A restore or a new disk causes a repair event for every MiB. Each slot gets at most one line in this time.
const REPAIR_INTERVAL: Duration = Duration::from_secs(600);

/// `condition` is the one that the event begins, if it is known.
pub fn log(event: &Event, condition: Option<&Condition>) {
    static REPAIRS: Mutex<RepairLines> = Mutex::new(RepairLines([None; 6]));
    match *event {
        Event::Mended { slot, .. } if REPAIRS.lock().is_due(slot, Instant::now()) => {
            note(format_args!("slot {slot}: repairing missing or damaged data"));
        }
        Event::Mended { .. } => (),
        Event::ConditionBegan { kind: kind @ ConditionKind::CopiesIncomplete } => {
            note(format_args!("checking the copies, and completing them where needed [{}]", kind.name()));
        }
        // The writer rebuilds a copy by itself if it can. Only the check knows whether that has failed.
        Event::ConditionBegan { kind: kind @ ConditionKind::SlotUnavailable } => {
            let cause = condition.map(|condition| format!(": {}", condition.cause)).unwrap_or_default();
            warn(format_args!(
                "a copy is unavailable, and will be rebuilt once its disk can be written [{}]{cause}",
                kind.name()
            ));
        }
        // Every switchover passes through this condition, and its command reports a failure.
        Event::ConditionBegan { kind: ConditionKind::SwitchUnfinished } => note("a switchover has stopped commits"),
        // A running process has this condition only as a standby that is starting, or has reported an error of its bucket.
        Event::ConditionBegan { kind: ConditionKind::CheckIncomplete }
        | Event::ConditionEnded { kind: ConditionKind::CheckIncomplete } => (),
        Event::ConditionBegan { kind } if kind.severity() > Severity::Notice => warn(text(event, condition)),
        _ => note(text(event, condition)),
    }
}

/// The event in words, with the cause and the advice of its condition.
pub fn text(event: &Event, condition: Option<&Condition>) -> String {
    condition.map_or_else(|| event.to_string(), Condition::to_string)
}

/// The time of each slot's last line.
struct RepairLines([Option<Instant>; 6]);

impl RepairLines {
    fn is_due(&mut self, slot: Slot, now: Instant) -> bool {
        let last = &mut self.0[usize::from(slot.0)];
        let is_due = last.is_none_or(|last| now.duration_since(last) >= REPAIR_INTERVAL);
        if is_due {
            *last = Some(now);
        }
        is_due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_slot_gets_one_line_per_interval() {
        let mut lines = RepairLines([None; 6]);
        let start = Instant::now();
        for (seconds, slot, is_due) in [(0, 0, true), (1, 0, false), (1, 5, true), (599, 0, false), (600, 0, true)] {
            assert_eq!(lines.is_due(Slot(slot), start + Duration::from_secs(seconds)), is_due, "{seconds}");
        }
    }
}
