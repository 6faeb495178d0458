//! Decides which log writes share one flush of their disk. This module is pure.
//!
//! A direct write over blocks that were written before changes no metadata. It is durable once the disk has flushed its
//! cache, and `fdatasync` of any file of that file system has the disk do so. So the slots of one file system write without
//! `RWF_DSYNC`, and one of them flushes after all these writes have ended (I82, see the protocol page).

use crate::base::lsn::{SLOTS, Slot, SlotSet};
use std::num::NonZeroU64;
use std::time::{Duration, Instant};

/// Slots on one disk delay their shared flush until all their log writes have ended, but stop waiting for a write once
/// it has taken this long.
const WRITE_TIMEOUT: Duration = Duration::from_millis(1);
/// How long a slot waits for another slot to flush their common disk. After that it flushes its own file.
const FLUSH_TIMEOUT: Duration = Duration::from_millis(50);

/// The device number of a file system on which a flush can be shared.
pub type FlushDevice = NonZeroU64;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum FlushStage {
    /// The slot's log write is in flight. The other slots on its disk delay their shared flush for it, at most until
    /// `until`.
    Writing { until: Instant },
    /// The slot's log write has ended, and no flush has begun since.
    Written,
    /// The slot's file is being flushed.
    Flushing,
    /// The slot's log write has ended. Afterward the slot `by` began to flush the same disk, which will make this write
    /// durable too.
    Covered { by: Slot, until: Instant },
}

/// The slots whose writes were sent without `RWF_DSYNC`, and are not durable yet.
#[derive(Default)]
pub struct SharedFlushes([Option<(FlushDevice, FlushStage)>; SLOTS]);

impl SharedFlushes {
    /// Records that log writes begin on the slots that have an entry in `devices`. Even if only one slot writes, it
    /// uses a separate flush and not `RWF_DSYNC`. Another part of the segment is being zeroed meanwhile, so `RWF_DSYNC`
    /// would also commit the file system's journal.
    pub fn begin(&mut self, devices: [Option<FlushDevice>; SLOTS], now: Instant) {
        for (i, device) in devices.iter().enumerate().filter_map(|(i, device)| Some((i, (*device)?))) {
            self.0[i] = Some((device, FlushStage::Writing { until: now + WRITE_TIMEOUT }));
        }
    }

    /// Whether the slot's log write shares a flush with other slots, and is therefore sent without `RWF_DSYNC`.
    pub fn shares(&self, slot: Slot) -> bool {
        self.0[slot.index()].is_some()
    }

    /// Records that all bytes of the slot's write have reached the disk's cache.
    pub fn written(&mut self, slot: Slot) {
        self.set(slot, FlushStage::Written);
    }

    /// The next slot whose file the caller must flush to make the pending log writes durable.
    pub fn next_flush(&mut self, now: Instant) -> Option<Slot> {
        let (slot, device) = Slot::ALL.into_iter().find_map(|slot| match self.0[slot.index()]? {
            (device, FlushStage::Written) if self.awaited(device, now).next().is_none() => Some((slot, device)),
            (device, FlushStage::Covered { until, .. }) if until <= now => Some((slot, device)),
            _ => None,
        })?;
        for (_, stage) in self.0.iter_mut().flatten().filter(|other| **other == (device, FlushStage::Written)) {
            *stage = FlushStage::Covered { by: slot, until: now + FLUSH_TIMEOUT };
        }
        self.set(slot, FlushStage::Flushing);
        Some(slot)
    }

    /// Records the end of the slot's flush, and returns the slots whose writes share its result. A failure applies to
    /// all of them, because a second flush might succeed without their data.
    pub fn flushed(&mut self, slot: Slot) -> SlotSet {
        let ended = self.covered_by(slot).with(slot);
        for slot in ended.iter() {
            self.0[slot.index()] = None;
        }
        ended
    }

    /// Takes a slot out of the shared flush, because its write has failed or will become durable in another way. Any
    /// slots that were waiting for this slot's flush then need another flush.
    pub fn leave(&mut self, slot: Slot) {
        for other in self.covered_by(slot).iter() {
            self.written(other);
        }
        self.0[slot.index()] = None;
    }

    /// When to check again whether a flush is due: after this many io_uring completions, or at this time at the latest.
    /// `None` if no write shares a flush.
    pub fn wake_after(&self, now: Instant) -> Option<(usize, Option<Instant>)> {
        let each = self.0.iter().flatten().map(|(device, stage)| match *stage {
            FlushStage::Writing { until } if now < until => (self.awaited(*device, now).count(), Some(until)),
            FlushStage::Writing { .. } | FlushStage::Flushing => (1, None),
            FlushStage::Written => (SLOTS, self.awaited(*device, now).max().or(Some(now))),
            FlushStage::Covered { until, .. } => (1, Some(until)),
        });
        each.reduce(|a, b| (a.0.min(b.0), a.1.into_iter().chain(b.1).min()))
    }

    /// The deadlines of the log writes to `device` for which the shared flush is still waiting.
    fn awaited(&self, device: FlushDevice, now: Instant) -> impl Iterator<Item = Instant> {
        self.0.iter().flatten().filter_map(move |(own, stage)| match *stage {
            FlushStage::Writing { until } if *own == device && now < until => Some(until),
            _ => None,
        })
    }

    fn covered_by(&self, slot: Slot) -> SlotSet {
        let is_covered =
            |other: &Slot| matches!(self.0[other.index()], Some((_, FlushStage::Covered { by, .. })) if by == slot);
        Slot::ALL.into_iter().filter(is_covered).collect()
    }

    fn set(&mut self, slot: Slot, stage: FlushStage) {
        if let Some((_, own)) = &mut self.0[slot.index()] {
            *own = stage;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn begun(devices: [u64; SLOTS], now: Instant) -> SharedFlushes {
        let mut flushes = SharedFlushes::default();
        flushes.begin(devices.map(FlushDevice::new), now);
        flushes
    }

    fn set(slots: &[u8]) -> SlotSet {
        slots.iter().map(|slot| Slot(*slot)).collect()
    }

    #[test]
    fn two_slots_of_a_file_system_take_one_flush() {
        let now = Instant::now();
        let mut flushes = begun([1, 1, 2, 0, 3, 3], now);
        assert_eq!(Slot::ALL.map(|slot| flushes.shares(slot)), [true, true, true, false, true, true]);
        assert_eq!(flushes.wake_after(now), Some((1, Some(now + WRITE_TIMEOUT))));
        [1, 4].into_iter().for_each(|slot| flushes.written(Slot(slot)));
        assert_eq!(flushes.next_flush(now), None);
        flushes.written(Slot(0));
        assert_eq!((flushes.next_flush(now), flushes.next_flush(now)), (Some(Slot(0)), None));
        assert_eq!(flushes.flushed(Slot(0)), set(&[0, 1]));
    }

    #[test]
    fn a_write_or_a_flush_that_hangs_holds_up_its_partner_once_and_briefly() {
        let now = Instant::now();
        let mut flushes = begun([1, 1, 0, 0, 0, 0], now);
        flushes.written(Slot(1));
        assert_eq!(flushes.wake_after(now), Some((1, Some(now + WRITE_TIMEOUT))));
        assert_eq!(flushes.next_flush(now + WRITE_TIMEOUT), Some(Slot(1)));
        assert_eq!(flushes.flushed(Slot(1)), set(&[1]));
        flushes.begin([0, 1, 0, 0, 0, 0].map(FlushDevice::new), now + WRITE_TIMEOUT);
        flushes.written(Slot(1));
        assert_eq!(flushes.next_flush(now + WRITE_TIMEOUT), Some(Slot(1)));
        assert_eq!(flushes.wake_after(now + WRITE_TIMEOUT), Some((1, None)), "nothing spins");

        let mut flushes = begun([1, 1, 0, 0, 0, 0], now);
        [0, 1].into_iter().for_each(|slot| flushes.written(Slot(slot)));
        assert_eq!(flushes.next_flush(now), Some(Slot(0)));
        assert_eq!(flushes.wake_after(now), Some((1, Some(now + FLUSH_TIMEOUT))));
        assert_eq!(flushes.next_flush(now + FLUSH_TIMEOUT), Some(Slot(1)));
        assert_eq!((flushes.flushed(Slot(0)), flushes.flushed(Slot(1))), (set(&[0]), set(&[1])));
    }

    /// A slot in the model of disks with caches.
    #[derive(Clone, Copy, Default)]
    struct ModelSlot {
        is_busy: bool,
        is_cached: bool,
        /// While its flush is in flight: the slots whose writes were in the disk's cache when that began.
        flush: Option<SlotSet>,
    }

    proptest! {
        #[test]
        fn a_write_is_reported_only_after_a_flush_of_its_disk_that_began_behind_it(
            devices in prop::array::uniform6(1u64..4),
            steps in prop::collection::vec((0u8..8, 0u8..6, 0u8..64), 0..200),
        ) {
            let mut flushes = SharedFlushes::default();
            let mut model = [ModelSlot::default(); SLOTS];
            let mut now = Instant::now();
            // In the end no write begins, and all calls end.
            let ends = (0..24).map(|n| (2, n % 6, 0));
            for (kind, slot, bits) in steps.into_iter().chain(ends) {
                let (slot, own) = (Slot(slot), model[usize::from(slot)]);
                let mut ended = SlotSet::NONE;
                match kind {
                    0 | 1 => {
                        let begins = |i: usize| bits >> i & 1 == 1 && !model[i].is_busy;
                        flushes.begin(std::array::from_fn(|i| FlushDevice::new(devices[i]).filter(|_| begins(i))), now);
                        Slot::ALL.into_iter().for_each(|slot| model[slot.index()].is_busy = flushes.shares(slot));
                    }
                    2..6 if own.flush.is_some() => {
                        ended = flushes.flushed(slot);
                        prop_assert!(ended.iter().all(|slot| own.flush.is_some_and(|cached| cached.contains(slot))));
                        prop_assert!(ended.iter().all(|other| other == slot || model[other.index()].flush.is_none()));
                    }
                    2..6 if own.is_busy && !own.is_cached => {
                        flushes.written(slot);
                        model[slot.index()].is_cached = true;
                    }
                    6 => {
                        flushes.leave(slot);
                        ended.insert(slot);
                    }
                    7 => now += Duration::from_micros(u64::from(bits).pow(3)),
                    _ => (),
                }
                for slot in ended.iter() {
                    model[slot.index()] = ModelSlot::default();
                    model.iter_mut().for_each(|other| other.flush = other.flush.map(|cached| cached.without(slot)));
                }
                while let Some(slot) = flushes.next_flush(now) {
                    let is_there = |other: &Slot| model[other.index()].is_cached && devices[other.index()] == devices[slot.index()];
                    let cached = Slot::ALL.into_iter().filter(is_there).collect();
                    prop_assert!(model[slot.index()].flush.replace(cached).is_none());
                }
                prop_assert!(flushes.wake_after(now).is_none_or(|(count, at)| count > 0 && at.is_none_or(|at| at > now)));
            }
            prop_assert!(model.iter().all(|slot| !slot.is_busy) && flushes.wake_after(now).is_none());
        }
    }
}
