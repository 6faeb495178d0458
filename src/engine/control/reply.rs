//! The replies to requests, where no public type fits.

use crate::health::condition::Condition;
use crate::health::{Away, ColdHealth, Health, RepairHealth, Space};
use serde::{Deserialize, Serialize};
use std::time::SystemTime;

/// How a writer or a standby stands.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub(crate) struct ProcessStatus {
    pub conditions: Vec<Condition>,
    /// For a standby: the last time at which its bucket had nothing newer.
    pub caught_up: Option<SystemTime>,
}

/// The progress of converting cold log to its chosen form.
#[derive(Serialize, Deserialize)]
pub(crate) struct ColdProgress {
    pub is_done: bool,
    pub cold: ColdHealth,
    pub device_bytes: u64,
}

/// The repair and reclaim statistics that only the writer knows.
#[derive(Serialize, Deserialize)]
pub(crate) struct UpkeepProgress {
    is_done: bool,
    repair: RepairHealth,
    space: Space,
    device_bytes: u64,
    /// For each slot, why it is unavailable, and how often its disk has refused a hole.
    slots: Vec<(Option<Away>, u64)>,
    ended: Option<String>,
}

impl UpkeepProgress {
    pub fn of(is_done: bool, health: Health) -> UpkeepProgress {
        let Health { repair, space, device_bytes, slots, ended, .. } = health;
        let slots = slots.iter().map(|slot| (slot.away, slot.punches_refused)).collect();
        UpkeepProgress { is_done, repair, space, device_bytes, slots, ended }
    }

    /// Copies the writer's statistics into the `Health` that a reader has gathered. Returns whether the work is done.
    pub fn enter(self, health: &mut Health) -> bool {
        health.repair = self.repair;
        health.space = self.space;
        health.device_bytes = self.device_bytes;
        health.ended = self.ended;
        for (slot, known) in health.slots.iter_mut().zip(self.slots) {
            (slot.away, slot.punches_refused) = known;
        }
        self.is_done
    }
}
