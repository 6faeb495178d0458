//! Finds out whether zeroing disk space ahead of the log speeds up the current workload on these disks. It uses no
//! clock or I/O.
//!
//! A write to zeroed space avoids the file system's journal, but zeroing doubles the bytes written. For a small group
//! that always pays. A group of 20 KiB becomes three times as fast on disks where each write takes long, and slower
//! where bandwidth is the limit. No disk setting tells which applies, so the writer occasionally switches zeroing on or
//! off for a few groups, and compares how long their writes take.

use std::time::Duration;

/// Disk space is always zeroed ahead of the log while the mean size of a group is below this many bytes.
const SMALL_GROUP: u64 = 8 << 10;
/// The number of groups that are written before the first test of whether zeroing ahead speeds up writes.
const FIRST_INTERVAL: u32 = 1024;
/// The least and the greatest number of groups between two tests of whether zeroing ahead pays. The tests get rarer
/// while their result stays the same.
const INTERVAL_MIN: u32 = 8192;
const INTERVAL_MAX: u32 = 8 * INTERVAL_MIN;
/// The number of groups that are timed while testing the write speed without zeroing ahead. The test ends after
/// `GROUPS_IF_SLOWER` groups if they are clearly slower.
const GROUPS_WITHOUT: u32 = 64;
const GROUPS_IF_SLOWER: u32 = 8;
/// The number of groups that are timed while testing the write speed with zeroing ahead. The same number is skipped
/// first, so that the zeros can get ahead of the log.
const GROUPS_WITH: u32 = 256;
/// The measured time of a group's write is capped at this value, because a longer time means that a disk has stalled.
const TRIP_MAX: Duration = Duration::from_millis(50);

/// Whether the space that a group was written to had been zeroed in advance.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum GroupSpace {
    Zeroed,
    Unwritten,
    /// The group's space had been zeroed in advance on some slots, but on fewer than four.
    Mixed,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum TrialStage {
    With,
    TryingWithout,
    Without,
    TryingWith,
}

/// The total write time and size of the last few hundred groups that were written with zeroing ahead, or without it.
#[derive(Clone, Copy, Default)]
struct Trips {
    count: u32,
    seconds: f64,
    bytes: f64,
}

impl Trips {
    fn add(&mut self, bytes: u64, trip: Duration) {
        if self.count == 2 * GROUPS_WITH {
            *self = Trips { count: GROUPS_WITH, seconds: self.seconds / 2.0, bytes: self.bytes / 2.0 };
        }
        self.count += 1;
        self.seconds += trip.min(TRIP_MAX).as_secs_f64();
        self.bytes += bytes as f64;
    }

    fn mean_seconds(self) -> f64 {
        self.seconds / f64::from(self.count.max(1))
    }

    fn mean_bytes(self) -> f64 {
        self.bytes / f64::from(self.count.max(1))
    }
}

pub struct ZeroGain {
    stage: TrialStage,
    /// A countdown of groups. Normally it runs until the writer next measures whether zeroing speeds up log writes. If
    /// zeroing was just switched on for a measurement, it runs until the timing of writes begins.
    left: u32,
    interval: u32,
    mean_group: u64,
    with: Trips,
    without: Trips,
}

impl Default for ZeroGain {
    fn default() -> ZeroGain {
        let none = Trips::default();
        ZeroGain {
            stage: TrialStage::With,
            left: FIRST_INTERVAL,
            interval: 0,
            mean_group: 0,
            with: none,
            without: none,
        }
    }
}

impl ZeroGain {
    #[inline]
    pub fn wants_zeros(&self) -> bool {
        matches!(self.stage, TrialStage::With | TrialStage::TryingWith)
    }

    /// Counts a group of `bytes` that is being sent to the slots. Returns whether the caller must time the group's
    /// write and [report](Self::record) the result.
    #[inline]
    pub fn counts_group(&mut self, bytes: u64) -> bool {
        self.mean_group = (31 * self.mean_group + bytes) / 32;
        let is_small = self.mean_group < SMALL_GROUP;
        if is_small && self.stage != TrialStage::With {
            self.stage = TrialStage::With;
            self.left = INTERVAL_MIN;
        }
        !is_small
    }

    pub fn record(&mut self, bytes: u64, space: GroupSpace, trip: Duration) {
        self.left = self.left.saturating_sub(1);
        match (self.stage, space) {
            (TrialStage::With, GroupSpace::Zeroed) => self.with.add(bytes, trip),
            (TrialStage::TryingWith, GroupSpace::Zeroed) if self.left == 0 => self.with.add(bytes, trip),
            (TrialStage::Without | TrialStage::TryingWithout, GroupSpace::Unwritten) => self.without.add(bytes, trip),
            _ => (),
        }
        let is_slower = self.without.mean_seconds() > 1.7 * self.with.mean_seconds();
        match self.stage {
            TrialStage::With if self.left == 0 && self.with.count >= GROUPS_WITH => {
                self.stage = TrialStage::TryingWithout;
                self.without = Trips::default();
            }
            TrialStage::Without if self.left == 0 => {
                self.stage = TrialStage::TryingWith;
                self.with = Trips::default();
                self.left = GROUPS_WITH;
            }
            TrialStage::TryingWithout
                if self.without.count >= if is_slower { GROUPS_IF_SLOWER } else { GROUPS_WITHOUT } =>
            {
                self.decide(TrialStage::With);
            }
            TrialStage::TryingWith if self.with.count >= GROUPS_WITH => self.decide(TrialStage::Without),
            _ => (),
        }
    }

    fn decide(&mut self, before: TrialStage) {
        // Write times cannot be compared if the groups differed much in size. In that case keep zeroing, because
        // needless zeroing costs less than missing zeroing.
        let are_alike = (0.5..=2.0).contains(&(self.with.mean_bytes() / self.without.mean_bytes()));
        let gains = self.with.mean_seconds() < 0.95 * self.without.mean_seconds();
        self.stage = if gains || !are_alike { TrialStage::With } else { TrialStage::Without };
        self.interval =
            if self.stage == before { (2 * self.interval).clamp(INTERVAL_MIN, INTERVAL_MAX) } else { INTERVAL_MIN };
        self.left = self.interval;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Sends 200,000 groups, whose trips take so many microseconds with zeros and without. Returns the share that met
    /// zeros.
    fn share_zeroed(gain: &mut ZeroGain, kib: u64, with_us: u64, without_us: u64) -> f64 {
        let mut zeroed_ahead = 0;
        let mut zeroed = 0;
        for _ in 0..200_000 {
            let (space, micros) =
                if zeroed_ahead > 0 { (GroupSpace::Zeroed, with_us) } else { (GroupSpace::Unwritten, without_us) };
            zeroed += u32::from(space == GroupSpace::Zeroed);
            if gain.counts_group(kib << 10) {
                gain.record(kib << 10, space, Duration::from_micros(micros));
            }
            zeroed_ahead = if gain.wants_zeros() { 400 } else { (zeroed_ahead - 1).max(0) };
        }
        f64::from(zeroed) / 200_000.0
    }

    #[test]
    fn zeros_follow_the_disks_and_the_workload_and_trials_are_rare() {
        let mut gain = ZeroGain::default();
        let rows = [
            ("slow writes", 20, 1300, 4400, 0.999..1.0),
            ("bytes are the limit", 20, 1200, 1000, 0.0..0.4),
            ("still so", 20, 1200, 1000, 0.0..0.02),
            ("small groups", 4, 1200, 1000, 0.999..1.0),
            ("a small gain", 20, 1000, 1200, 0.997..1.0),
        ];
        for (name, kib, with_us, without_us, expected) in rows {
            let share = share_zeroed(&mut gain, kib, with_us, without_us);
            assert!(expected.contains(&share), "{name}: {share}");
        }
    }
}
