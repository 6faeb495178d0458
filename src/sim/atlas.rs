//! Decides which slots a fault may hit now, so that faults stay within the promise of the protocol page: at least four
//! slots reachable for writing or three for reading, and at most three bad ones. Within it each deviation is a bug.
//!
//! A slot is bad while it is unreachable, or damaged and not yet repaired. Kills and power cuts are not bounded here:
//! they may hit all slots at once. The faults themselves are made elsewhere.

use crate::base::lsn::{SLOTS, Slot, SlotSet};

/// Whether faults stay within what six copies are guaranteed to survive.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
#[non_exhaustive]
pub enum Mode {
    /// Faults stay within the guarantee: everything must succeed.
    #[default]
    Atlas,
    /// More faults than six copies can survive: operations may fail, but each answer must be true.
    #[doc(alias = "overload")]
    Beyond,
    /// Older copies of any slots are put back, so that the volume has several histories. Nothing that the current one has
    /// acknowledged may be lost while at most two of its slots are bad. The only other faults are kills.
    Restores,
}

/// The most slots that may be unreachable or full while a writer must go on.
const UNAVAILABLE_MAX: usize = 2;
/// The most slots that may be unreachable or damaged.
const BAD_MAX: usize = 3;

/// The slots that faults have hit. In all methods `unavailable` names the slots that are unreachable or full now.
pub struct Atlas {
    mode: Mode,
    /// Slots that are damaged until a scrub has found all copies equal.
    damaged: SlotSet,
    /// Damaged slots that may take no writes either: they belong to another volume or slot, or have bad superblocks.
    unwritable: SlotSet,
    /// Damaged slots whose damage only a comparison of all copies can find.
    undetected: SlotSet,
    /// Slots whose image was taken while they had undetected damage.
    image_undetected: SlotSet,
    /// Slots that were replaced by an old image since the volume was opened last.
    pub restored: SlotSet,
    /// The most slots that may be damaged in this run.
    damaged_max: usize,
    /// Slots on which a call failed once during the present open.
    failed_calls: SlotSet,
    /// The number of times that any slot was damaged.
    damage_count: u64,
}

impl Atlas {
    pub fn new(mode: Mode, damaged_max: usize) -> Atlas {
        let none = SlotSet::NONE;
        Atlas {
            mode,
            damaged: none,
            unwritable: none,
            undetected: none,
            image_undetected: none,
            restored: none,
            damaged_max,
            failed_calls: none,
            damage_count: 0,
        }
    }

    pub fn is_beyond(&self) -> bool {
        self.mode == Mode::Beyond
    }

    pub fn has_restores(&self) -> bool {
        self.mode == Mode::Restores
    }

    pub fn damaged(&self) -> SlotSet {
        self.damaged
    }

    pub fn unwritable(&self) -> SlotSet {
        self.unwritable
    }

    pub fn undetected(&self) -> SlotSet {
        self.undetected
    }

    pub fn damage_count(&self) -> u64 {
        self.damage_count
    }

    pub fn may_damage(&self, slot: Slot, unavailable: SlotSet) -> bool {
        let damaged = self.damaged.with(slot);
        self.is_beyond()
            || damaged.len() <= self.damaged_max.min(BAD_MAX)
                && unavailable.union(damaged).union(self.failed_calls).len() <= BAD_MAX
    }

    /// Whether the slot may be damaged such that it takes no writes.
    pub fn may_make_unwritable(&self, slot: Slot, unavailable: SlotSet) -> bool {
        self.may_damage(slot, unavailable) && self.may_be_unavailable(slot, unavailable)
    }

    pub fn may_make_both_unwritable(&self, a: Slot, b: Slot, unavailable: SlotSet) -> bool {
        let first = Atlas { damaged: self.damaged.with(a), unwritable: self.unwritable.with(a), ..*self };
        self.may_make_unwritable(a, unavailable) && first.may_make_unwritable(b, unavailable)
    }

    /// The slot lost a part of its log while no process had the volume open. An opener can see that.
    pub fn lose(&mut self, slot: Slot) {
        self.damage_count += 1;
        self.damaged = self.damaged.with(slot);
    }

    pub fn damage(&mut self, slot: Slot) {
        self.lose(slot);
        self.undetected = self.undetected.with(slot);
    }

    pub fn make_unwritable(&mut self, slot: Slot) {
        self.damage(slot);
        self.unwritable = self.unwritable.with(slot);
    }

    /// The slot was replaced by an old image of itself or by a blank directory. It lacks data, and an opener can see
    /// that.
    pub fn replace(&mut self, slot: Slot, by_image: bool) {
        self.damage(slot);
        self.restored = if by_image { self.restored.with(slot) } else { self.restored.without(slot) };
        if !(by_image && self.image_undetected.contains(slot)) {
            self.undetected = self.undetected.without(slot);
        }
    }

    pub fn take_image(&mut self, slot: Slot) {
        let undetected = self.undetected.contains(slot);
        self.image_undetected =
            if undetected { self.image_undetected.with(slot) } else { self.image_undetected.without(slot) };
    }

    /// A scrub found all copies equal, except those on the slots in `except`.
    pub fn repaired_except(&mut self, except: SlotSet) {
        self.damaged = self.damaged.and(except);
        self.unwritable = self.unwritable.and(except);
        self.undetected = self.undetected.and(except);
    }

    /// Whether the slot may become unreachable or full.
    pub fn may_be_unavailable(&self, slot: Slot, unavailable: SlotSet) -> bool {
        let unavailable = unavailable.with(slot).union(self.failed_calls).union(self.unwritable);
        let limit = if self.is_beyond() { SLOTS - 1 } else { UNAVAILABLE_MAX };
        unavailable.len() <= limit && (self.is_beyond() || unavailable.union(self.damaged).len() <= BAD_MAX)
    }

    /// Whether one call to the slot may fail.
    pub fn may_fail_call(&self, slot: Slot, unavailable: SlotSet) -> bool {
        self.failed_calls.contains(slot) || self.may_be_unavailable(slot, unavailable)
    }

    pub fn fail_call(&mut self, slot: Slot) {
        self.failed_calls = self.failed_calls.with(slot);
    }

    pub fn has_failed_calls(&self) -> bool {
        self.failed_calls.len() > 0
    }

    /// A new open begins: failed calls of the one before do not count.
    pub fn forget_failed_calls(&mut self) {
        self.failed_calls = SlotSet::NONE;
    }

    fn bad(&self, unavailable: SlotSet) -> SlotSet {
        unavailable.union(self.damaged).union(self.failed_calls)
    }

    /// Whether an open for writing must succeed.
    pub fn is_promised_to_write(&self, unavailable: SlotSet) -> bool {
        unavailable.union(self.failed_calls).union(self.unwritable).len() <= UNAVAILABLE_MAX
            && self.is_promised(unavailable)
    }

    /// Whether reads must succeed.
    pub fn is_promised(&self, unavailable: SlotSet) -> bool {
        self.bad(unavailable).len() <= BAD_MAX
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn set(slots: &[u8]) -> SlotSet {
        slots.iter().map(|s| Slot(*s)).collect()
    }

    #[test]
    fn faults_hit_at_most_three_slots_and_leave_four_writable() {
        let mut atlas = Atlas::new(Mode::Atlas, 2);
        assert!(atlas.may_be_unavailable(Slot(0), set(&[1])));
        assert!(!atlas.may_be_unavailable(Slot(0), set(&[1, 2])), "four must be reachable");
        assert!(atlas.may_damage(Slot(0), set(&[1, 2])));
        atlas.damage(Slot(0));
        atlas.damage(Slot(3));
        assert!(!atlas.may_damage(Slot(4), set(&[])), "this run damages two slots at most");
        assert!(atlas.may_damage(Slot(3), set(&[])), "a damaged slot may be damaged again");
        assert!(atlas.may_be_unavailable(Slot(1), set(&[])));
        assert!(!atlas.may_be_unavailable(Slot(1), set(&[2])), "four slots would be bad");
        assert!(atlas.may_be_unavailable(Slot(0), set(&[2])), "a damaged slot may be unavailable, too");
        atlas.fail_call(Slot(5));
        assert!(!atlas.may_fail_call(Slot(1), set(&[])));
        assert!(atlas.may_fail_call(Slot(5), set(&[])));
        assert!(atlas.is_promised(set(&[])) && !atlas.is_promised(set(&[1])));
        assert!(atlas.is_promised_to_write(set(&[0])) && !atlas.is_promised_to_write(set(&[0, 3])));
        atlas.forget_failed_calls();
        assert!(atlas.may_be_unavailable(Slot(1), set(&[])));
        let beyond = Atlas::new(Mode::Beyond, 0);
        let others = set(&[2, 3, 4, 5]);
        assert!(beyond.may_damage(Slot(1), others) && beyond.may_be_unavailable(Slot(1), others));
    }
}
