//! The past states that can be restored, and the parts of the log that must be kept for them. Each manifest carries
//! this list (`retention_bytes`); `snapshots` finds and reads the states.
//!
//! A state is the log below an address. It is reconstructed from its *base*, the last checkpoint whose redo point is
//! not above that address, plus the log in between. Bases, not addresses, decide whether a range of the log is needed
//! (I45). After a range was cleaned, the page tables of later checkpoints do not point into it, but those of older
//! bases may. After a rewind an old extent may belong to the newest state again.
//!
//! A commit's *stamp* is the wall-clock time that its record carries.

use crate::base::bugs::seeded_bug;
use crate::base::lsn::{Lsn, format};
use crate::config::options::Window;
use crate::engine::checkpoint::freed::{FreedRanges, LogRange};
use crate::engine::quorum::epochs::EpochEntry;
use std::time::Duration;

/// The maximum number of checkpoints that are kept for rebuilding past states. Beyond that, some of the older half are
/// dropped. All states remain, but some take longer to rebuild.
pub const BASES_MAX: usize = 1024;
/// The maximum number of pinned states: snapshots, states kept for undoing a rewind, and states that forks started
/// from.
pub const PINS_MAX: usize = 256;
/// The maximum length of a snapshot's name, in bytes.
pub const NAME_MAX: usize = 255;
/// The maximum number of cleaned ranges of log that are retained for past states. At the limit, cleaning stops.
pub const RETAINED_MAX: usize = 2048;
/// How long a rewind can be undone, regardless of the history window.
pub const UNDO_TIME: Duration = Duration::from_secs(24 * 3600);
/// Limits how much downtime (time without a writer) counts toward the expiry of past states. The limit is this duration
/// or half the history window, whichever is longer.
const DOWNTIME_COUNTED: Duration = Duration::from_secs(60);
/// The maximum number of rewinds that can be undone.
const UNDO_MAX: usize = 16;
/// The value of (lowest, highest) commit timestamp for a range of log that has no commits.
pub const NO_STAMPS: (u64, u64) = (u64::MAX, 0);

/// The states that can be restored, and the log that is retained for them.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Retention {
    /// The history window that the user has set.
    pub window: Window,
    /// True if the byte limit has made the history window shorter than its configured duration.
    pub cut_short: bool,
    /// The checkpoints from which the states in the history window are rebuilt, oldest first.
    pub bases: Vec<RestoreBase>,
    /// Snapshots, states before rewinds, and the states that forks started from.
    pub pins: Vec<Pin>,
    /// Cleaned ranges of log that are not freed yet, because a past state may need them.
    pub retained: Vec<RetainedRange>,
}

/// A base: a checkpoint from which past states are reconstructed.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct RestoreBase {
    /// The address of the checkpoint's manifest; 0 for the empty volume before the first checkpoint.
    pub lsn: Lsn,
    /// The checkpoint's redo point. Its page table has all changes below this address.
    pub redo: Lsn,
    /// The state to which the checkpoint rewound the volume; 0 for an ordinary checkpoint.
    pub rewound: Lsn,
    /// When the checkpoint began, by the wall clock: microseconds since 1970.
    pub wall_us: u64,
    /// When the checkpoint began, by the volume's monotonic clock.
    pub age_us: u64,
    /// The lowest commit timestamp in the log from this checkpoint's redo point to the next retained checkpoint's redo
    /// point.
    pub lowest_stamp: u64,
    /// The highest commit timestamp in the log from this checkpoint's redo point to the next retained checkpoint's redo
    /// point.
    pub highest_stamp: u64,
}

/// A state that is kept regardless of the history window: a snapshot, the state before a rewind, or a fork's origin.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Pin {
    /// The snapshot's name; empty for a state that is kept for undoing a rewind.
    pub name: String,
    pub lsn: Lsn,
    pub wall_us: u64,
    pub age_us: u64,
    /// The manifest address of the checkpoint from which the pinned state is rebuilt.
    pub base: Lsn,
    /// The redo point of the checkpoint from which the pinned state is rebuilt.
    pub redo: Lsn,
}

/// A range of log that the cleaner has cleaned. Checkpoints with a redo point at or above `since` do not need the
/// range, but older ones might.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct RetainedRange {
    pub range: LogRange,
    pub since: Lsn,
}

/// Bytes of log that are kept for past states only, counted in one copy.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct RetainedBytes {
    /// The bytes of log that the history window needs, and no pinned state (such as a snapshot) does.
    pub window: u64,
    /// The bytes of log that pinned states, such as snapshots, need.
    pub pins: u64,
}

impl Retention {
    /// The redo point of the newest retained checkpoint that rewound the volume, or 0 if there is none.
    pub fn last_rewind(&self) -> Lsn {
        self.bases.iter().rfind(|base| !base.rewound.is_none()).map_or(Lsn::NONE, |base| base.redo)
    }

    /// The checkpoint from which the state at `at` is rebuilt; none if the history window does not reach back so far.
    pub fn base(&self, at: Lsn) -> Option<RestoreBase> {
        let count = self.bases.partition_point(|b| b.redo <= at);
        self.bases[..count].last().copied()
    }

    /// The checkpoint from which a pinned state is rebuilt, even if that checkpoint has left the history window.
    pub fn base_of(&self, pin: &Pin) -> RestoreBase {
        let lowest_stamp = 0;
        let highest_stamp = u64::MAX;
        let lsn = pin.base;
        let redo = pin.redo;
        let rewound = Lsn::NONE;
        // If the pinned state's checkpoint has left the history window, the time of that checkpoint is unknown. Use the
        // time of the pinned state instead, which is correct if no commit lies between the two.
        let wall_us = pin.wall_us;
        let age_us = pin.age_us;
        let own = RestoreBase { lsn, redo, rewound, wall_us, age_us, lowest_stamp, highest_stamp };
        self.bases.iter().find(|b| b.redo == pin.redo).copied().unwrap_or(own)
    }

    /// True if the state at `at` can be rebuilt from the checkpoint with the redo point `redo`.
    pub fn can_restore(&self, redo: Lsn, at: Lsn) -> bool {
        let by_pin = |p: &Pin| p.redo == redo && at <= p.lsn;
        self.bases.iter().any(|b| b.redo == redo) || self.pins.iter().any(by_pin)
    }

    pub fn snapshot(&self, name: &str) -> Option<&Pin> {
        self.pins.iter().find(|p| p.name == name && p.is_snapshot())
    }

    /// The address at which the next retained checkpoint takes over from `base` as the starting point for rebuilding
    /// states. `Lsn::MAX` if `base` is the newest checkpoint.
    pub fn end_of(&self, base: &RestoreBase) -> Lsn {
        let next = self.bases.partition_point(|b| b.redo <= base.redo);
        self.bases.get(next).map_or(Lsn::MAX, |next| if next.rewound.is_none() { next.redo } else { next.lsn })
    }

    /// Adds a new checkpoint to those from which past states are rebuilt. `stamps` are the lowest and highest commit
    /// timestamps since the previous checkpoint. `cleaned` are ranges of log that the new page table does not
    /// reference.
    pub fn checkpoint(&mut self, base: RestoreBase, stamps: (u64, u64), cleaned: &[LogRange]) {
        if let Some(last) = self.bases.last_mut() {
            last.lowest_stamp = last.lowest_stamp.min(stamps.0);
            last.highest_stamp = last.highest_stamp.max(stamps.1);
        }
        let (lowest_stamp, highest_stamp) = NO_STAMPS;
        self.retained.extend(cleaned.iter().map(|range| RetainedRange { range: *range, since: base.redo }));
        self.add_base(RestoreBase { lowest_stamp, highest_stamp, ..base });
        self.thin_out();
        self.drop_expired(base.age_us);
    }

    /// Appends a checkpoint to the retained ones. It replaces the previous one if both have the same redo point,
    /// because no state is then rebuilt from the previous one. That happens when a fork's log begins with a checkpoint
    /// (I98).
    pub(super) fn add_base(&mut self, base: RestoreBase) {
        seeded_bug!(BaseTwice: return self.bases.push(base));
        self.bases.pop_if(|last| last.redo == base.redo);
        self.bases.push(base);
    }

    /// Returns the time on the volume's monotonic clock for a writer that opens at the wall-clock time `wall_us`. Only
    /// the wall clock tells how long the volume was closed, and it may be wrong. So only a limited downtime counts
    /// toward the expiry of past states. For retained checkpoints, the limit is half the history window or
    /// `DOWNTIME_COUNTED`, whichever is longer. For states that are kept for undoing a rewind, the limit is half of
    /// [`UNDO_TIME`].
    pub fn resume(&mut self, wall_us: u64) -> u64 {
        let Some(newest) = self.bases.last().copied().filter(|base| !base.lsn.is_none()) else { return 0 };
        // Measure how long the volume was closed from the latest checkpoint time that is not in the future. The newest
        // checkpoint's time could be too early, because the last writer's wall clock may have been slow.
        let latest_us = self.bases.iter().map(|base| base.wall_us).filter(|time| *time <= wall_us).max();
        let downtime = match latest_us {
            Some(latest_us) if newest.wall_us <= wall_us => wall_us - latest_us,
            _ => 0,
        };
        let for_bases = downtime.min((self.window.time_us / 2).max(DOWNTIME_COUNTED.as_micros() as u64));
        let for_pins = downtime.min(UNDO_TIME.as_micros() as u64 / 2);
        let step = for_bases.max(for_pins);
        for base in &mut self.bases {
            base.age_us = base.age_us.saturating_add(step - for_bases);
        }
        for pin in &mut self.pins {
            pin.age_us = pin.age_us.saturating_add(step - for_pins);
        }
        newest.age_us.saturating_add(step)
    }

    /// Records a rewind. `redo` is the redo point of the older checkpoint from which the restored state is rebuilt.
    /// That state may need the ranges of log that were cleaned after that checkpoint, so they no longer count as
    /// cleaned.
    pub fn record_rewind(&mut self, redo: Lsn) {
        seeded_bug!(DeadByLsn: return);
        seeded_bug!(RewindDropsForks: self.pins.retain(|p| !p.is_fork() || p.redo <= redo));
        self.retained.retain(|r| r.since <= redo);
    }

    /// Treats the ranges of log that the newest manifest frees as still retained. They are not free until a superblock
    /// references that manifest, and a crash may have prevented that (I40). No state needs them, so the next checkpoint
    /// frees them again. `kept` is the log of all epochs, except for the ranges that are definitely freed.
    pub fn retain_unreferenced(&mut self, freed: &FreedRanges, kept: &[EpochEntry]) {
        let since = self.newest_redo();
        // Addresses that belong to no epoch hold nothing, so they do not count as retained.
        let mut unreferenced = FreedRanges::default();
        for entry in kept {
            let begin = entry.begin.floor(format::FRAME);
            let end = entry.end.ceil(format::FRAME);
            let within = freed.ranges().iter().map(|r| LogRange { from: r.from.max(begin), to: r.to.min(end) });
            for range in within.filter(|r| r.from < r.to) {
                unreferenced.add(range);
            }
        }
        self.retained.extend(unreferenced.ranges().iter().map(|range| RetainedRange { range: *range, since }));
        // If a manifest cannot list all the cleaned ranges that are retained for past states, forget the excess. Those
        // ranges then count as not cleaned, and the cleaner will find them dead again.
        self.retained.truncate(RETAINED_MAX);
    }

    /// Drops all past states except those that are rebuilt from the newest checkpoint, and sets the history window.
    pub fn drop_all_but_newest(&mut self, window: Window) {
        self.bases.drain(..self.bases.len().saturating_sub(1));
        self.pins.clear();
        self.window = window;
    }

    /// Moves the retained ranges of log that no state needs into the list `freed`, and returns them. A range stays
    /// retained if that list has no room for it.
    pub fn release(&mut self, freed: &mut FreedRanges) -> Vec<LogRange> {
        let mut released = Vec::new();
        for r in std::mem::take(&mut self.retained) {
            if self.window_needs(&r) || self.pins_need(&r) || freed.is_full_for(r.range) {
                self.retained.push(r);
            } else {
                freed.add(r.range);
                released.push(r.range);
            }
        }
        released
    }

    /// Log that is cleaned now is retained for a past state, instead of freed, if it begins below this address.
    pub fn retains_below(&self) -> Lsn {
        if self.window.time_us > 0 { Lsn::MAX } else { self.pinned_below() }
    }

    /// The same address for the pinned states alone, without the history window.
    pub fn pinned_below(&self) -> Lsn {
        self.pins.iter().map(Pin::end).max().unwrap_or(Lsn::NONE)
    }

    /// True if part of `range` is retained, and thus has been cleaned already.
    pub fn overlaps_retained(&self, range: LogRange) -> bool {
        self.retained.iter().any(|r| r.range.from < range.to && range.from < r.range.to)
    }

    /// The bytes of log that are retained for the history window and for pinned states, such as snapshots.
    pub fn retained_bytes(&self) -> RetainedBytes {
        let mut held = RetainedBytes::default();
        for r in &self.retained {
            let bytes = r.range.to - r.range.from;
            if self.pins_need(r) {
                held.pins += bytes;
            } else if self.window_needs(r) {
                held.window += bytes;
            }
        }
        held
    }

    /// The bytes of log that are retained for forks: a fork's starting state needs them, and no other pinned state
    /// does.
    pub fn bytes_retained_by_forks(&self) -> u64 {
        let is_only_for_forks =
            |r: &&RetainedRange| self.pins_need(r) && self.pins.iter().all(|p| p.is_fork() || !p.needs(r));
        self.retained.iter().filter(is_only_for_forks).map(|r| r.range.to - r.range.from).sum()
    }

    /// The bytes of cleaned log that are kept because this pinned state needs them. Other states may need them, too.
    pub fn bytes_retained_by(&self, pin: &Pin) -> u64 {
        self.retained.iter().filter(|r| pin.needs(r)).map(|r| r.range.to - r.range.from).sum()
    }

    pub fn window_needs(&self, r: &RetainedRange) -> bool {
        // The states that are rebuilt from a checkpoint need the log at least up to and including its manifest.
        self.bases.iter().any(|b| needs(b.redo, self.end_of(b).max(b.lsn + 1), r))
    }

    fn pins_need(&self, r: &RetainedRange) -> bool {
        seeded_bug!(SnapshotUnpinned: return false);
        seeded_bug!(ForkUnpinned: return self.pins.iter().any(|p| !p.is_fork() && p.needs(r)));
        self.pins.iter().any(|p| p.needs(r))
    }

    /// Drops the states kept for undoing a rewind that are too old or too many. Then drops the checkpoints that exceed
    /// the history window's limit on time or bytes.
    fn drop_expired(&mut self, now_us: u64) {
        let is_old = |p: &Pin| now_us.saturating_sub(p.age_us) >= UNDO_TIME.as_micros() as u64;
        self.pins.retain(|p| !p.is_undo() || !is_old(p));
        seeded_bug!(UndoLost: self.pins.retain(|p| !p.is_undo() || self.bases.last().is_none_or(|b| p.redo >= b.redo)));
        let undos = self.pins.iter().filter(|p| p.is_undo()).count();
        for _ in UNDO_MAX..undos {
            if let Some(first) = self.pins.iter().position(Pin::is_undo) {
                self.pins.remove(first);
            }
        }
        let from = now_us.saturating_sub(self.window.time_us);
        while self.bases.len() > 1 && (self.bases[1].age_us <= from || self.window.time_us == 0) {
            self.bases.remove(0);
        }
        // Once the byte limit has shortened the history window, the window counts as cut short until it again reaches
        // back for its configured duration.
        self.cut_short &= self.window.time_us > 0 && self.bases.first().is_some_and(|b| b.age_us > from);
        while self.bases.len() > 1 && self.retained_bytes().window > self.window.bytes {
            self.bases.remove(0);
            self.cut_short = true;
        }
    }

    /// If too many checkpoints are retained, drops every second one in the older half. The states that were rebuilt
    /// from a dropped checkpoint are then rebuilt from the previous one.
    fn thin_out(&mut self) {
        if self.bases.len() <= BASES_MAX {
            return;
        }
        let half = self.bases.len() / 2;
        let mut kept: Vec<RestoreBase> = Vec::with_capacity(self.bases.len());
        for (i, base) in self.bases.drain(..).enumerate() {
            match kept.last_mut() {
                // Never drop a rewind's checkpoint, because its states cannot be reconstructed from the previous
                // checkpoint.
                Some(before) if i < half && i % 2 == 1 && base.rewound.is_none() => {
                    before.lowest_stamp = before.lowest_stamp.min(base.lowest_stamp);
                    before.highest_stamp = before.highest_stamp.max(base.highest_stamp);
                }
                _ => kept.push(base),
            }
        }
        self.bases = kept;
        // If nearly all retained checkpoints are rewinds, the loop above drops too few, so drop the entire older half.
        if self.bases.len() > BASES_MAX {
            self.bases.drain(..half);
        }
    }

    fn newest_redo(&self) -> Lsn {
        self.bases.last().map_or(Lsn::NONE, |b| b.redo)
    }
}

impl Pin {
    /// True if this state is kept because it preceded a rewind, so that the rewind can be undone.
    pub fn is_undo(&self) -> bool {
        self.name.is_empty()
    }

    pub fn needs(&self, r: &RetainedRange) -> bool {
        needs(self.redo, self.end(), r)
    }

    /// A pinned state needs the log up to the higher of two addresses: the state's own, and the address of the manifest
    /// from which the state is rebuilt.
    fn end(&self) -> Lsn {
        self.lsn.max(self.base + 1)
    }
}

/// True if the range may be needed to rebuild states below `end` from the checkpoint with the redo point `redo`.
fn needs(redo: Lsn, end: Lsn, r: &RetainedRange) -> bool {
    redo < r.since && r.range.from < end
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::lsn::format;
    use crate::engine::checkpoint::fork_pin::ForkPin;
    use crate::engine::checkpoint::freed;
    use crate::engine::checkpoint::manifest::Manifest;
    use crate::engine::checkpoint::records::CheckpointRecord;
    use proptest::prelude::*;
    use std::collections::BTreeMap;

    const UNIT: u64 = format::FRAME;
    const RECORD: u64 = UNIT / 8;

    #[test]
    fn a_pause_ages_the_window_and_the_undo_by_a_bounded_time() {
        const HOUR: u64 = 3_600_000_000;
        // In hours: the window, the last two checkpoints and the open by the wall clock, and the two ages that follow.
        for (window, walls, now, ages) in [
            (48, [100, 101], 103, [2, 2]),
            (48, [100, 101], 9000, [24, 12]),
            (2, [100, 101], 9000, [1, 12]),
            (48, [100, 9000], 103, [0, 0]),
            (48, [100, 3], 103, [3, 3]),
        ] {
            let base = |wall| RestoreBase { lsn: Lsn(8), wall_us: wall * HOUR, age_us: HOUR, ..Default::default() };
            let pin = Pin { name: String::new(), lsn: Lsn(8), wall_us: 0, age_us: HOUR, base: Lsn(8), redo: Lsn(8) };
            let window = Window { time_us: window * HOUR, bytes: u64::MAX };
            let mut past = Retention { window, bases: walls.map(base).into(), pins: vec![pin], ..Default::default() };
            let age = past.resume(now * HOUR);
            assert_eq!([past.bases[1].age_us, past.pins[0].age_us].map(|own| (age - own) / HOUR), ages, "{walls:?}");
        }
    }

    #[derive(Clone, Copy, Debug)]
    enum LogRecord {
        Image(u64, u8),
        /// Adds to the page's value. The last field is the page's record before.
        Delta(u64, u8, Lsn),
        Free(u64),
        /// A node of the page table, or a manifest.
        Other,
    }

    /// The newest record of each page.
    type PageHeads = BTreeMap<u64, Lsn>;
    /// The value of each page.
    type PageValues = BTreeMap<u64, u8>;

    /// A checkpoint in the log: its page table, and where the nodes of the table lie.
    #[derive(Clone, Default)]
    struct WrittenCheckpoint {
        table: PageHeads,
        nodes: Vec<Lsn>,
    }

    /// A model of a volume with past states: the addresses of its log, its page tables, and what is retained.
    #[derive(Default)]
    struct VolumeWithHistory {
        log: BTreeMap<Lsn, LogRecord>,
        punched: Vec<LogRange>,
        tail: u64,
        table: PageHeads,
        now: PageValues,
        /// The checkpoints by redo point.
        written: BTreeMap<Lsn, WrittenCheckpoint>,
        newest: Lsn,
        /// The states by the end of their last MTR.
        states: BTreeMap<Lsn, PageValues>,
        cleaned: Vec<LogRange>,
        past: Retention,
        age_us: u64,
        punched_count: usize,
        states_read: usize,
    }

    impl VolumeWithHistory {
        fn new(window: Window, is_fork: bool) -> VolumeWithHistory {
            let begin = Lsn(RECORD);
            let mut volume = VolumeWithHistory {
                past: Manifest::first(begin).past_at(Lsn::NONE),
                newest: begin,
                ..VolumeWithHistory::default()
            };
            volume.past.window = window;
            volume.written.insert(begin, WrittenCheckpoint::default());
            // The root page. That of a fork is its parent's, so its log is empty.
            if !is_fork {
                volume.commit(LogRecord::Image(0, 0));
            }
            volume
        }

        fn end(&self) -> Lsn {
            Lsn(RECORD + self.tail * RECORD)
        }

        fn append(&mut self, record: LogRecord) -> Lsn {
            let lsn = self.end();
            self.tail += 1;
            self.log.insert(lsn, record);
            lsn
        }

        /// An MTR of one record.
        fn commit(&mut self, record: LogRecord) {
            let lsn = self.append(record);
            VolumeWithHistory::apply(&mut self.table, lsn, record);
            match record {
                LogRecord::Image(page, n) => drop(self.now.insert(page, n)),
                LogRecord::Delta(page, n, _) => drop(self.now.entry(page).and_modify(|v| *v = v.wrapping_add(n))),
                LogRecord::Free(page) => drop(self.now.remove(&page)),
                LogRecord::Other => (),
            }
            self.states.insert(self.end(), self.now.clone());
        }

        fn apply(table: &mut PageHeads, lsn: Lsn, record: LogRecord) {
            match record {
                LogRecord::Image(page, _) | LogRecord::Delta(page, ..) => drop(table.insert(page, lsn)),
                LogRecord::Free(page) => drop(table.remove(&page)),
                LogRecord::Other => (),
            }
        }

        fn record(&self, lsn: Lsn) -> Result<LogRecord, String> {
            match self.punched.iter().find(|r| r.from <= lsn && lsn < r.to) {
                Some(range) => Err(format!("the record at {lsn} was punched with {range:?}")),
                None => self.log.get(&lsn).copied().ok_or(format!("no record begins at {lsn}")),
            }
        }

        fn read(&self, head: Lsn) -> Result<u8, String> {
            match self.record(head)? {
                LogRecord::Image(_, n) => Ok(n),
                LogRecord::Delta(_, n, prev) => Ok(self.read(prev)?.wrapping_add(n)),
                other => Err(format!("{other:?} is in a page's chain")),
            }
        }

        fn chain(&self, head: Lsn) -> Vec<Lsn> {
            match self.log.get(&head) {
                Some(LogRecord::Delta(_, _, prev)) => [vec![head], self.chain(*prev)].concat(),
                _ => vec![head],
            }
        }

        /// Makes the page table of the state at `at` from its base.
        fn table_at(&self, base: &RestoreBase, at: Lsn) -> Result<PageHeads, String> {
            let written = self.written.get(&base.redo).ok_or(format!("no checkpoint began at {}", base.redo))?;
            for node in &written.nodes {
                self.record(*node)?;
            }
            let mut table = written.table.clone();
            let mut lsn = base.redo;
            while lsn < at {
                VolumeWithHistory::apply(&mut table, lsn, self.record(lsn)?);
                lsn = lsn + RECORD;
            }
            Ok(table)
        }

        fn check_state(&self, base: &RestoreBase, at: Lsn, state: &PageValues) -> Result<(), String> {
            let table = self.table_at(base, at)?;
            let read = table.iter().map(|(page, head)| Ok((*page, self.read(*head)?)));
            let read: PageValues = read.collect::<Result<_, String>>()?;
            if read == *state { Ok(()) } else { Err(format!("the state at {at} reads {read:?}, expected {state:?}")) }
        }

        fn check_all(&mut self) -> Result<(), String> {
            for (at, state) in &self.states {
                let Some(base) = self.past.base(*at) else { continue };
                self.check_state(&base, *at, state).map_err(|e| format!("{at} from {}: {e}", base.redo))?;
                self.states_read += 1;
            }
            for pin in &self.past.pins {
                let (base, state) = (self.past.base_of(pin), &self.states[&pin.lsn]);
                self.check_state(&base, pin.lsn, state).map_err(|e| format!("pin {:?}: {e}", pin.name))?;
            }
            for (page, head) in &self.table {
                self.read(*head).map_err(|e| format!("page {page} now: {e}"))?;
            }
            Ok(())
        }

        /// Writes a checkpoint, and punches what it frees. It may pin the present state, or rewind to an older one.
        fn checkpoint(&mut self, pin: Option<String>, rewind: Option<(Lsn, RestoreBase)>) -> Result<(), String> {
            let released = self.checkpoint_unnamed(pin, rewind)?;
            self.newest = self.past.bases.last().unwrap().redo;
            self.punched_count += released.len();
            self.punched.extend(released);
            Ok(())
        }

        /// Writes a checkpoint, and the process dies before superblocks name the manifest. The next process continues
        /// from it, and frees nothing until a manifest is named.
        fn die(&mut self, pin: Option<String>) -> Result<(), String> {
            let released = self.checkpoint_unnamed(pin, None)?;
            self.newest = self.past.bases.last().unwrap().redo;
            let mut freed = FreedRanges::default();
            released.into_iter().for_each(|range| freed.add(range));
            // Epochs may begin and end inside a range.
            let between = Lsn(self.end().0 / 2 + 24);
            let kept = [(1, Lsn(24), between), (2, between + 8, Lsn::MAX)];
            self.past.retain_unreferenced(&freed, &kept.map(|(epoch, begin, end)| EpochEntry { epoch, begin, end }));
            self.cleaned.clear();
            Ok(())
        }

        /// Writes a checkpoint, and returns what may be punched once superblocks name its manifest.
        fn checkpoint_unnamed(
            &mut self,
            pin: Option<String>,
            rewind: Option<(Lsn, RestoreBase)>,
        ) -> Result<Vec<LogRange>, String> {
            let (redo, age_us) = (self.end(), self.age_us);
            let from = rewind.map_or(self.newest, |(_, base)| base.redo);
            let table = match rewind {
                Some((at, base)) => self.table_at(&base, at)?,
                None => self.table.clone(),
            };
            let pins_undo = pin.as_ref().is_some_and(String::is_empty);
            let cleaned = if pins_undo || rewind.is_some() { Vec::new() } else { std::mem::take(&mut self.cleaned) };
            let within = |lsn: Lsn| cleaned.iter().any(|r| r.from <= lsn && lsn < r.to);
            let mut nodes: Vec<Lsn> = self.written[&from].nodes.clone();
            let relocated = nodes.iter().filter(|n| within(**n)).count();
            nodes.retain(|n| !within(*n));
            (0..=relocated).for_each(|_| nodes.push(self.append(LogRecord::Other)));
            if let Some(name) = pin {
                let pin = Pin { name, lsn: redo, wall_us: 0, age_us, base: Lsn::NONE, redo };
                self.past.pins.push(pin);
                self.states.insert(redo, self.now.clone());
            }
            if let Some((at, base)) = rewind {
                self.past.record_rewind(base.redo);
                self.now = self.states[&at].clone();
                self.cleaned.clear();
            }
            let rewound = rewind.map_or(Lsn::NONE, |(at, _)| at);
            self.past.checkpoint(RestoreBase { redo, age_us, rewound, ..RestoreBase::default() }, NO_STAMPS, &cleaned);
            let released =
                if pins_undo || rewind.is_some() { Vec::new() } else { self.past.release(&mut FreedRanges::default()) };
            // The retained states go through the manifest's bytes, as in a real volume.
            let base = self.past.bases.pop().unwrap();
            let lsn = self.append(LogRecord::Other);
            nodes.push(lsn);
            let manifest =
                Manifest { redo, age_us, rewound: base.rewound, past: self.past.clone(), ..Manifest::default() };
            CheckpointRecord::manifest(&manifest, None).map_err(|e| e.to_string())?;
            self.past = Manifest::decode(&manifest.encode()).unwrap().past_at(lsn);
            self.written.insert(redo, WrittenCheckpoint { table: table.clone(), nodes });
            self.table = table;
            if rewind.is_some() {
                self.states.insert(self.end(), self.now.clone());
            }
            Ok(released)
        }

        /// Cleans a range below the newest redo point: relocates the pages that have records in it.
        fn clean(&mut self, which: usize) {
            let below = self.newest.floor(UNIT).0 / UNIT;
            let range = |i: u64| LogRange { from: Lsn(i * UNIT), to: Lsn((i + 1) * UNIT) };
            let free = |r: &LogRange| {
                !self.punched.contains(r) && !self.cleaned.contains(r) && !self.past.overlaps_retained(*r)
            };
            let all: Vec<LogRange> = (0..below).map(range).filter(free).collect();
            let Some(range) = all.get(which % all.len().max(1)).copied() else { return };
            for (page, head) in self.table.clone() {
                if self.chain(head).iter().any(|lsn| range.from <= *lsn && *lsn < range.to) {
                    self.commit(LogRecord::Image(page, self.now[&page]));
                }
            }
            self.cleaned.push(range);
        }
    }

    #[derive(Clone, Debug)]
    enum HistoryStep {
        Put(u64, u8),
        Patch(u64, u8),
        Free(u64),
        Checkpoint,
        Clean(usize),
        Snapshot,
        DeleteSnapshot(usize),
        Rewind(usize),
        /// Rewinds to the state before an earlier rewind.
        Undo(usize),
        Age(u64),
        /// Sets the time of the window.
        Window(u64),
        /// Pins a past state for a fork.
        Fork(usize),
        /// The process dies during a checkpoint, which takes a snapshot if this is true.
        Die(bool),
    }

    fn steps() -> impl Strategy<Value = Vec<HistoryStep>> {
        let step = prop_oneof![
            8 => (0u64..10, any::<u8>()).prop_map(|(page, n)| HistoryStep::Put(page, n)),
            8 => (0u64..10, any::<u8>()).prop_map(|(page, n)| HistoryStep::Patch(page, n)),
            1 => (0u64..10).prop_map(HistoryStep::Free),
            3 => Just(HistoryStep::Checkpoint),
            3 => (0usize..8).prop_map(HistoryStep::Clean),
            1 => Just(HistoryStep::Snapshot),
            1 => (0usize..4).prop_map(HistoryStep::DeleteSnapshot),
            1 => (0usize..64).prop_map(HistoryStep::Rewind),
            1 => (0usize..4).prop_map(HistoryStep::Undo),
            2 => (0u64..40).prop_map(HistoryStep::Age),
            1 => (0u64..200).prop_map(HistoryStep::Window),
            1 => (0usize..64).prop_map(HistoryStep::Fork),
            1 => any::<bool>().prop_map(HistoryStep::Die),
        ];
        prop::collection::vec(step, 0..200)
    }

    /// Runs the steps, and reads every retained state after each. Returns the number of punched ranges and of states
    /// read.
    fn play(window: Window, steps: Vec<HistoryStep>) -> Result<(usize, usize), String> {
        play_on(VolumeWithHistory::new(window, false), steps)
    }

    fn play_on(mut volume: VolumeWithHistory, steps: Vec<HistoryStep>) -> Result<(usize, usize), String> {
        for (i, step) in steps.into_iter().enumerate() {
            match step {
                HistoryStep::Put(page, n) => volume.commit(LogRecord::Image(page, n)),
                HistoryStep::Patch(page, n) => {
                    if let Some(prev) = volume.table.get(&page).copied() {
                        volume.commit(LogRecord::Delta(page, n, prev));
                    }
                }
                HistoryStep::Free(page) => volume.commit(LogRecord::Free(page)),
                HistoryStep::Checkpoint => volume.checkpoint(None, None)?,
                HistoryStep::Clean(which) => volume.clean(which),
                HistoryStep::Snapshot => volume.checkpoint(Some(format!("s{i}")), None)?,
                HistoryStep::DeleteSnapshot(which) => {
                    let named: Vec<String> =
                        volume.past.pins.iter().filter(|p| !p.is_undo()).map(|p| p.name.clone()).collect();
                    if let Some(name) = named.get(which) {
                        volume.past.pins.retain(|p| p.name != *name);
                    }
                }
                HistoryStep::Rewind(which) => {
                    let kept: Vec<Lsn> =
                        volume.states.keys().copied().filter(|at| volume.past.base(*at).is_some()).collect();
                    let Some(at) = kept.get(which % kept.len().max(1)).copied() else { continue };
                    // The base is found before the window moves on, as in a real rewind.
                    let Some(base) = volume.past.base(at) else { continue };
                    volume.checkpoint(Some(String::new()), None)?;
                    volume.checkpoint(None, Some((at, base)))?;
                }
                HistoryStep::Undo(which) => {
                    let undo: Vec<Pin> = volume.past.pins.iter().filter(|p| p.is_undo()).cloned().collect();
                    if let Some(pin) = undo.get(which) {
                        volume.checkpoint(Some(String::new()), None)?;
                        volume.checkpoint(None, Some((pin.lsn, volume.past.base_of(pin))))?;
                    }
                }
                HistoryStep::Age(by) => volume.age_us += by,
                HistoryStep::Window(time_us) => {
                    volume.past.window.time_us = time_us;
                    volume.checkpoint(None, None)?;
                }
                HistoryStep::Fork(which) => {
                    let kept = volume.states.keys().filter_map(|at| Some((*at, volume.past.base(*at)?)));
                    let Some((lsn, base)) = kept.cycle().nth(which) else { continue };
                    let name = ForkPin { id: uuid::Uuid::from_u128(i as u128), name: None }.encode();
                    let pin = Pin { name, lsn, wall_us: 0, age_us: volume.age_us, base: base.lsn, redo: base.redo };
                    volume.past.hold_fork(pin).map_err(|e| e.to_string())?;
                    volume.checkpoint(None, None)?;
                }
                HistoryStep::Die(names) => volume.die(names.then(|| format!("s{i}")))?,
            }
            volume.check_all()?;
        }
        Ok((volume.punched_count, volume.states_read))
    }

    #[test]
    fn a_window_is_cut_short_until_it_is_as_long_as_its_time_again() {
        let mut past = Retention { window: Window { time_us: 100, bytes: UNIT }, ..Retention::default() };
        let mut checkpoint = |age_us: u64, cleaned: &[LogRange]| {
            let redo = Lsn(age_us * UNIT);
            past.checkpoint(
                RestoreBase { lsn: redo + RECORD, redo, age_us, ..RestoreBase::default() },
                NO_STAMPS,
                cleaned,
            );
            past.cut_short
        };
        assert!(!checkpoint(10, &[]));
        let two_units = LogRange { from: Lsn(2 * UNIT), to: Lsn(4 * UNIT) };
        assert!(checkpoint(20, &[two_units]), "the window needs more bytes than it may keep");
        assert!(checkpoint(30, &[]) && checkpoint(110, &[]), "its oldest state is younger than its time");
        assert!(!checkpoint(120, &[]));
    }

    proptest! {
        // A quarter of `PROPTEST_CASES`, because each case is a long history.
        #![proptest_config(ProptestConfig { cases: ProptestConfig::default().cases / 4, ..ProptestConfig::default() })]

        /// After every step each state of the window, of a snapshot and before a rewind has its old contents.
        #[test]
        #[ignore = "slow: .ci/tests runs it"]
        fn every_retained_state_reads_as_it_was(time_us in 0u64..200, units in 0u64..40, steps in steps()) {
            let window = Window { time_us, bytes: units * UNIT };
            prop_assert_eq!(play(window, steps).map(|_| ()), Ok(()));
        }

        /// The same holds for a fork, whose first checkpoint may come before its first commit.
        #[test]
        fn every_retained_state_of_a_fork_reads_as_it_was(time_us in 0u64..200, mut steps in steps()) {
            steps.truncate(30);
            let fork = VolumeWithHistory::new(Window { time_us, bytes: 8 * UNIT }, true);
            prop_assert_eq!(play_on(fork, steps).map(|_| ()), Ok(()));
        }
    }

    #[test]
    fn any_checkpoint_may_be_the_first_record_of_a_fork() {
        use HistoryStep::{Age, Checkpoint, Die, Put, Rewind, Snapshot};
        for first in [HistoryStep::Window(100), Checkpoint, Snapshot, Die(false), Die(true)] {
            let fork = VolumeWithHistory::new(Window { time_us: 100, bytes: u64::MAX }, true);
            // At the age of 0 the base of the empty volume would count as expired.
            play_on(fork, vec![Age(1), first, Put(1, 1), Checkpoint, Rewind(0), Checkpoint]).unwrap();
        }
    }

    crate::base::bugs::noticed! {
        BaseTwice by any_checkpoint_may_be_the_first_record_of_a_fork
    }

    #[test]
    fn only_the_empty_volume_may_share_its_redo_point_with_the_next_base() {
        let empty = RestoreBase { lsn: Lsn::NONE, ..base(8, 0) };
        for (listed, read) in [
            (vec![empty, base(8, 0), base(64, 0)], Some(vec![base(8, 0), base(64, 0)])),
            (vec![empty, base(64, 0)], Some(vec![empty, base(64, 0)])),
            (vec![base(8, 0), base(8, 0)], None),
            (vec![empty, base(8, 0), base(8, 0)], None),
            (vec![empty, base(64, 0), base(64, 0)], None),
        ] {
            let mut bytes = Vec::new();
            Retention { bases: listed, ..Retention::default() }.encode(&mut bytes);
            assert_eq!(Retention::decode(&bytes).map(|(past, _)| past.bases), read);
        }
    }

    fn churn(n: usize) -> Vec<HistoryStep> {
        let one = |i: usize| match i % 12 {
            9 => HistoryStep::Checkpoint,
            10 => HistoryStep::Clean(0),
            11 => HistoryStep::Age(10),
            _ => HistoryStep::Put(i as u64 % 5, i as u8),
        };
        (0..n).map(one).collect()
    }

    /// Shows that the property above is not vacuous: states are retained, and ranges that no state needs are punched.
    #[test]
    #[ignore = "slow: .ci/tests runs it"]
    fn a_longer_window_retains_more_states_and_punches_less() {
        let none = play(Window::default(), churn(400)).unwrap();
        let short = play(Window { time_us: 100, bytes: u64::MAX }, churn(400)).unwrap();
        let small = play(Window { time_us: 100_000, bytes: 4 * UNIT }, churn(400)).unwrap();
        let all = play(Window { time_us: 100_000, bytes: u64::MAX }, churn(400)).unwrap();
        assert!(none.0 > short.0 && short.0 > 0 && small.0 > 0, "{none:?} {short:?} {small:?}");
        assert_eq!(all.0, 0, "an unlimited window retains everything");
        assert!(none.1 < short.1 && short.1 < all.1, "{none:?} {short:?} {all:?}");
    }

    fn base(redo: u64, rewound: u64) -> RestoreBase {
        RestoreBase {
            lsn: Lsn(redo + 8),
            redo: Lsn(redo),
            rewound: Lsn(rewound),
            age_us: redo,
            ..RestoreBase::default()
        }
    }

    /// The ranges are free at once, as after a snapshot was deleted, and a manifest has no space for all of them.
    #[test]
    fn ranges_beyond_a_manifests_limit_are_freed_later() {
        let range = |i: u64| LogRange { from: Lsn(i * 2 * UNIT), to: Lsn((i * 2 + 1) * UNIT) };
        let mut freed = FreedRanges::from_ranges((0..freed::RANGES_MAX as u64 - 3).map(range).collect()).unwrap();
        let mut past = Retention::default();
        // This one joins two freed ranges.
        let between = LogRange { from: Lsn(UNIT), to: Lsn(2 * UNIT) };
        let many = (0..9).map(|i| range(freed::RANGES_MAX as u64 + i)).chain([between]);
        past.retained = many.map(|range| RetainedRange { range, since: Lsn(1) }).collect();
        past.retained.sort_unstable_by_key(|e| e.range.from);
        let released = past.release(&mut freed);
        assert_eq!(released.len(), 5);
        assert_eq!((freed.ranges().len(), past.retained.len()), (freed::RANGES_MAX, 5));
        assert!(FreedRanges::from_ranges(freed.ranges().to_vec()).is_some(), "an open would refuse the manifest");
        assert!(past.retained.iter().all(|e| !released.contains(&e.range)));
    }

    #[test]
    fn too_many_bases_are_thinned_out_but_those_of_rewinds_stay() {
        let mut past = Retention { window: Window { time_us: u64::MAX, bytes: u64::MAX }, ..Retention::default() };
        for i in 0..10 * BASES_MAX as u64 {
            past.checkpoint(base(8 + i * 64, if i % 100 == 50 { 8 } else { 0 }), (i, i), &[]);
            assert!(past.bases.len() <= BASES_MAX);
        }
        assert_eq!(past.bases[0].redo, Lsn(8), "the oldest state is still there");
        assert_eq!(
            past.bases.iter().filter(|b| !b.rewound.is_none()).count(),
            (50..10 * BASES_MAX).step_by(100).count()
        );
        assert_eq!(past.bases[0].lowest_stamp, 1);
        assert!(
            past.bases.windows(2).all(|w| w[0].highest_stamp < w[1].lowest_stamp || w[1].highest_stamp == 0),
            "the stamps of a dropped base go to the one before"
        );
    }

    #[test]
    fn states_before_rewinds_are_dropped_by_age_and_number() {
        let mut past = Retention::default();
        let undo = |age_us| Pin { name: String::new(), lsn: Lsn(8), wall_us: 0, age_us, base: Lsn(16), redo: Lsn(8) };
        past.pins.push(Pin { name: "kept".into(), ..undo(0) });
        past.pins.extend((0..UNDO_MAX as u64 + 4).map(|i| undo(i * 1_000_000)));
        let day = UNDO_TIME.as_micros() as u64;
        past.checkpoint(RestoreBase { age_us: 1, ..base(64, 0) }, NO_STAMPS, &[]);
        assert_eq!(past.pins.len(), 1 + UNDO_MAX);
        past.checkpoint(RestoreBase { age_us: day + 10_000_000, ..base(128, 0) }, NO_STAMPS, &[]);
        assert_eq!(past.pins.iter().filter(|p| p.age_us <= 10_000_000 && p.is_undo()).count(), 0);
        past.checkpoint(RestoreBase { age_us: 3 * day, ..base(192, 0) }, NO_STAMPS, &[]);
        assert_eq!(past.pins.iter().map(|p| &p.name[..]).collect::<Vec<_>>(), ["kept"]);
    }

    #[test]
    fn each_base_has_the_range_of_the_stamps_after_it() {
        let mut past = Retention { window: Window { time_us: u64::MAX, bytes: u64::MAX }, ..Retention::default() };
        // The clock goes back in the third base.
        let stamps = [NO_STAMPS, (10, 20), (21, 30), (15, 22), (23, 40)];
        stamps.iter().enumerate().for_each(|(i, s)| past.checkpoint(base(8 + i as u64 * 64, 0), *s, &[]));
        let ranges: Vec<_> = past.bases.iter().map(|b| (b.lowest_stamp, b.highest_stamp)).collect();
        assert_eq!(ranges, [&stamps[1..], &[NO_STAMPS]].concat());
    }
}
