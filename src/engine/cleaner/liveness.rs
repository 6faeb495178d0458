//! Estimates how much of each extent is live, and picks the extent that is worth cleaning. `writer::cleaner` takes the
//! samples: it reads a frame of an extent, and looks up the page of each record.
//!
//! Estimates only rank extents; cleaning looks up every record again. Live data in an old extent can die and never
//! comes back, so an old sample overstates what is live, and the sum over all extents is an upper bound.

use crate::base::lsn::Lsn;
use crate::engine::checkpoint::freed::{FreedRanges, LogRange};
use crate::engine::quorum::epochs::EpochEntry;
use std::collections::BTreeMap;

/// The maximum number of extents that the cleaner samples. Extents at higher addresses count as live until lower ones
/// are freed.
const SAMPLES_MAX: usize = 64 << 10;
/// The cleaner cleans at least this many bytes at once, unless the configured maximum is smaller.
const UNIT_MIN: u64 = 8 << 20;

/// The newest sample of each extent.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Liveness {
    /// The samples, keyed by the extent's first address.
    samples: BTreeMap<Lsn, LivenessSample>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct LivenessSample {
    /// The number of bytes that the cleaner sampled from the extent.
    read: u64,
    /// How many of the bytes that the cleaner sampled from the extent were live.
    live: u64,
    /// The progress counter (bytes appended plus bytes of pages freed) when the sample was taken: see
    /// [`Liveness::due`].
    taken_at: u64,
    /// The bytes of the extent that are known to have become dead after the cleaner sampled the extent.
    died: u64,
    /// The number of the extent's bytes that were already known to be dead when the cleaner sampled the extent.
    died_before: u64,
    /// The mean bytes of log per page image in the sample, including the image's deltas. Images may be compressed.
    image_len: Option<u64>,
}

/// An extent of the log, or a smaller range if the cleaner cleans less than an extent at once.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ExtentUsage {
    pub run: LogRange,
    /// The extent's bytes that are not freed.
    pub bytes: u64,
}

/// How many bytes of a set of extents are not freed, and how many are live.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct LivenessSum {
    /// The bytes in the extents that are not freed yet, whether live or dead.
    pub kept: u64,
    /// An upper bound on the live bytes in the extents.
    pub live: u64,
}

impl Liveness {
    /// Records a sample of the extent at `extent`, in which `live` of `read` bytes were live.
    pub fn record(&mut self, extent: Lsn, read: u64, live: u64, progress: u64) {
        let sample = LivenessSample { read, live, taken_at: progress, died: 0, died_before: 0, image_len: None };
        self.samples.insert(extent, sample);
    }

    /// Records the live bytes in a small part of an extent, from which those of the whole extent are estimated. The
    /// part may be the only one that is live, so the estimate keeps the bytes that were already known to be dead.
    /// Otherwise it could stay too high forever: a full volume appends nothing, and so the extent is never sampled
    /// again.
    pub fn record_part(&mut self, extent: Lsn, read: u64, live: u64, progress: u64) {
        let died = self.samples.get(&extent).map_or(0, |sample| sample.died_before + sample.died);
        self.record(extent, read, live, progress);
        self.samples.entry(extent).and_modify(|sample| sample.died_before = died);
    }

    /// Records the mean length of the page images that the cleaner sampled from an extent; 0 if it found none.
    pub fn set_image_len(&mut self, extent: Lsn, len: u64) {
        self.samples.entry(extent).and_modify(|sample| sample.image_len = (len > 0).then_some(len));
    }

    /// Notes that a page image of at most `bytes` in the extent at `extent` is no longer live.
    pub fn died(&mut self, extent: Lsn, bytes: u64) {
        if let Some(sample) = self.samples.get_mut(&extent) {
            sample.died += sample.image_len.map_or(bytes, |len| len.min(bytes));
        }
    }

    /// Drops the cleaner's samples of extents that have been freed.
    pub fn forget(&mut self, freed: &FreedRanges) {
        self.samples.retain(|extent, _| !freed.holds(*extent));
    }

    /// The extent to sample next; none if all samples are new enough. `live` is the number of live bytes in all
    /// extents. `progress` counts the activity that can make records dead: bytes appended and pages freed.
    ///
    /// The extent with the oldest sample comes first. An extent without a sample is always due, but does not always
    /// come first: it is ranked as if it had been sampled when `progress` equaled its address. Otherwise a fast-growing
    /// log would be sampled only at its end, where nothing is dead yet.
    pub fn due(&self, extents: &[ExtentUsage], live: u64, progress: u64) -> Option<ExtentUsage> {
        let taken_at = |e: &ExtentUsage| self.samples.get(&e.run.from).map(|sample| sample.taken_at);
        // An extent is due for a new sample once as many bytes have been appended or freed as the volume has live data.
        // By then all of that data may be dead. Waiting for as many bytes as the whole log has would take too long,
        // because the log keeps growing until something is freed.
        let interval = |e: &ExtentUsage| live.max(e.run.to - e.run.from);
        let is_due = |e: &&ExtentUsage| taken_at(e).is_none_or(|at| progress.saturating_sub(at) >= interval(e));
        extents.iter().filter(is_due).min_by_key(|e| taken_at(e).unwrap_or(e.run.from.0)).copied()
    }

    /// The dead share of an extent, in units of 1/256.
    pub fn dead_share(&self, extent: &ExtentUsage) -> u64 {
        extent.bytes.saturating_sub(self.live_in(extent)) * 256 / extent.bytes.max(1)
    }

    pub fn sum(&self, extents: &[ExtentUsage]) -> LivenessSum {
        let add = |sum: LivenessSum, e: &ExtentUsage| LivenessSum {
            kept: sum.kept + e.bytes,
            live: sum.live + self.live_in(e).min(e.bytes),
        };
        extents.iter().fold(LivenessSum::default(), add)
    }

    /// The extent whose cleaning frees the most dead bytes for its cost, which is the live bytes to relocate plus the
    /// bytes to read. An extent is considered only if the cleaner has sampled it, the predicate `may` accepts it, and
    /// at least 1/`least_dead` of it is dead.
    pub fn victim(
        &self,
        extents: &[ExtentUsage],
        least_dead: u64,
        mut may: impl FnMut(&ExtentUsage) -> bool,
    ) -> Option<ExtentUsage> {
        let dead = |e: &ExtentUsage| e.bytes.saturating_sub(self.live_in(e));
        let worth = |e: &&ExtentUsage| {
            let cost = (e.bytes - dead(e).min(e.bytes)) + e.bytes / 8 + 1;
            u128::from(dead(e)) * 1024 / u128::from(cost)
        };
        let sampled = |e: &&ExtentUsage| self.samples.contains_key(&e.run.from);
        let enough = |e: &&ExtentUsage| dead(e) * least_dead >= e.bytes && dead(e) > 0;
        extents.iter().filter(sampled).filter(enough).filter(|e| may(e)).max_by_key(worth).copied()
    }

    /// The live bytes of an extent, as an estimate. Without a sample all of it counts as live.
    fn live_in(&self, extent: &ExtentUsage) -> u64 {
        match self.samples.get(&extent.run.from) {
            Some(s) if s.read > 0 => {
                let when_sampled = (u128::from(extent.bytes) * u128::from(s.live) / u128::from(s.read)) as u64;
                when_sampled.min(extent.bytes.saturating_sub(s.died_before)).saturating_sub(s.died)
            }
            _ => extent.bytes,
        }
    }
}

/// Divides the log below the address `below` into extents of `unit` bytes. Returns the whole extents that overlap the
/// ranges in `kept`, lowest first, and at most `SAMPLES_MAX` of them.
pub fn extents(kept: &[EpochEntry], below: Lsn, unit: u64) -> Vec<ExtentUsage> {
    let mut all: Vec<ExtentUsage> = Vec::new();
    let end = below.floor(unit);
    for entry in kept.iter().take_while(|e| e.begin < end) {
        let mut from = entry.begin;
        let to = entry.end.min(end);
        while from < to {
            if all.len() >= SAMPLES_MAX && all.last().is_some_and(|e| e.run.to <= from) {
                return all;
            }
            let begin = from.floor(unit);
            let run = LogRange { from: begin, to: begin + unit };
            let next = run.to.min(to);
            match all.last_mut().filter(|e| e.run == run) {
                Some(extent) => extent.bytes += next - from,
                None => all.push(ExtentUsage { run, bytes: next - from }),
            }
            from = next;
        }
    }
    all
}

/// Chooses how many bytes the cleaner should clean at once. `live` is the size of the live data, and `now` is the
/// current choice. The result is about an eighth of the live data, so that cleaning a small volume needs little extra
/// space. It is at least 8 MiB and at most `unit_max`. It stays at `now` unless it would change by a factor of four or
/// more.
pub fn cleaning_unit(now: u64, live: u64, unit_max: u64) -> u64 {
    let wanted = (live / 8).max(1).next_power_of_two().clamp(UNIT_MIN.min(unit_max), unit_max);
    if now >= wanted * 4 || wanted >= now * 4 { wanted } else { now }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::lsn::format;
    use std::collections::BTreeSet;

    const E: u64 = format::EXTENT;

    fn usage(extent: u64, bytes: u64) -> ExtentUsage {
        ExtentUsage { run: LogRange { from: Lsn(extent * E), to: Lsn((extent + 1) * E) }, bytes }
    }

    fn entry(begin: u64, end: u64) -> EpochEntry {
        EpochEntry { epoch: 1, begin: Lsn(begin), end: Lsn(end) }
    }

    #[test]
    fn only_whole_extents_below_the_limit_are_listed() {
        let kept = [entry(4096, 10_000), entry(20_000, E + 100), entry(5 * E, u64::MAX)];
        let want = |list: &[(u64, u64)]| list.iter().map(|(e, b)| usage(*e, *b)).collect::<Vec<_>>();
        let first = 10_000 - 4096 + E - 20_000;
        assert_eq!(extents(&kept, Lsn(E - 1), E), want(&[]));
        assert_eq!(extents(&kept, Lsn(E), E), want(&[(0, first)]));
        assert_eq!(extents(&kept, Lsn(5 * E + 7), E), want(&[(0, first), (1, 100)]));
        // Of 64 TiB only as many extents are listed as are sampled.
        let many = extents(&[entry(4096, u64::MAX)], Lsn(1 << 46), E);
        assert_eq!((many.len(), many.last()), (SAMPLES_MAX, Some(&usage(SAMPLES_MAX as u64 - 1, E))));
        assert_eq!(extents(&kept, Lsn(7 * E), E), want(&[(0, first), (1, 100), (5, E), (6, E)]));
    }

    #[test]
    fn an_extent_without_a_sample_is_due_and_the_oldest_sample_is_replaced_first() {
        let extents: Vec<ExtentUsage> = (0..16).map(|extent| usage(extent, E)).collect();
        let mut liveness = Liveness::default();
        for i in 0..16 {
            let due = liveness.due(&extents, 16 * E, 1000 * E).unwrap();
            liveness.record(due.run.from, 100, 50, (1000 - i) * E);
        }
        // The interval is 16 extents here, and the oldest sample is not quite as old.
        assert_eq!(liveness.due(&extents, 16 * E, 1000 * E), None);
        assert!(liveness.due(&extents, 16 * E, 1001 * E).is_some());
        (0..16).for_each(|e| liveness.record(Lsn(e * E), 100, 50, 1000 * E));
        assert_eq!(liveness.due(&extents, 16 * E, 1015 * E), None);
        assert!(liveness.due(&extents, 16 * E, 1016 * E).is_some());
        // With less live data the interval is shorter, whatever the size of the log.
        assert_eq!(liveness.due(&extents, 4 * E, 1003 * E), None);
        assert!(liveness.due(&extents, 4 * E, 1004 * E).is_some());
        assert_eq!(liveness.sum(&extents), LivenessSum { kept: 16 * E, live: 8 * E });
        // The log grows by one extent for each sample, and old extents are sampled all the same.
        let mut all: Vec<ExtentUsage> = extents;
        let mut sampled = BTreeSet::new();
        for tail in 1000..1040 {
            all.push(usage(tail, E));
            let due = liveness.due(&all, 4 * E, tail * E).unwrap();
            liveness.record(due.run.from, 100, 50, tail * E);
            sampled.insert(due.run.from.0 / E);
        }
        assert!((0..16).all(|e| sampled.contains(&e)), "{sampled:?}");
    }

    #[test]
    fn the_extent_that_frees_most_for_its_cost_is_cleaned() {
        let extents = [(1, E), (2, E), (3, E / 64), (4, E), (5, E)].map(|(extent, bytes)| usage(extent, bytes));
        let mut liveness = Liveness::default();
        liveness.record(Lsn(E), 100, 80, 0);
        liveness.record(Lsn(2 * E), 100, 40, 0);
        liveness.record(Lsn(3 * E), 100, 0, 0);
        liveness.record(Lsn(4 * E), 100, 100, 0);
        let victim = |least_dead, excluded: u64| {
            liveness.victim(&extents, least_dead, |s| s.run.from.0 != excluded * E).map(|s| s.run.from.0 / E)
        };
        assert_eq!(victim(10, 0), Some(3), "nothing in it is live, so nothing is relocated");
        assert_eq!(victim(10, 3), Some(2));
        assert_eq!(liveness.victim(&extents[..1], 4, |_| true), None, "a fifth is dead, and a quarter is needed");
        assert_eq!(liveness.victim(&extents[3..], 10, |_| true), None, "one is all live, and one was never sampled");
    }

    #[test]
    fn a_sample_of_the_last_live_frame_does_not_hide_known_deaths() {
        let (extent, mut liveness) = (usage(0, E), Liveness::default());
        liveness.record_part(Lsn(0), 100, 100, 0);
        liveness.died(Lsn(0), E / 16 * 14);
        liveness.record_part(Lsn(0), 100, 100, 2 * E);
        liveness.died(Lsn(0), E / 16);
        assert_eq!(liveness.dead_share(&extent), 240);
        assert_eq!(liveness.victim(&[extent], 8, |_| true), Some(extent));
        // A count of all that is live outranks them.
        liveness.record(Lsn(0), 100, 50, 2 * E);
        assert_eq!(liveness.dead_share(&extent), 128);
    }

    #[test]
    fn small_volumes_are_cleaned_in_small_units() {
        const MIB: u64 = 1 << 20;
        for (now, live, unit_then) in
            [(64, 0, 8), (64, 70, 16), (64, 200, 64), (8, 200, 32), (32, 30, 8), (8, 1 << 20, 64)]
        {
            assert_eq!(cleaning_unit(now * MIB, live * MIB, E), unit_then * MIB, "{now} {live}");
        }
        assert_eq!(cleaning_unit(format::FRAME, 1 << 40, format::FRAME), format::FRAME);
    }

    #[test]
    fn reported_deaths_adjust_a_sample_but_do_not_replace_one() {
        let (all, mut liveness) = ([usage(1, E), usage(2, E)], Liveness::default());
        liveness.record(Lsn(E), 100, 100, 0);
        liveness.died(Lsn(E), E / 4);
        liveness.died(Lsn(2 * E), E / 4);
        assert_eq!(liveness.dead_share(&all[0]), 64);
        assert_eq!(liveness.dead_share(&all[1]), 0, "without a sample nothing is known to be dead");
        liveness.died(Lsn(E), E);
        assert_eq!((liveness.dead_share(&all[0]), liveness.sum(&all).live), (256, E));
        liveness.record(Lsn(E), 100, 100, 1);
        assert_eq!(liveness.dead_share(&all[0]), 0, "a new sample includes earlier deaths");
    }

    #[test]
    fn samples_of_freed_extents_are_dropped() {
        let mut liveness = Liveness::default();
        (0..4).for_each(|e| liveness.record(Lsn(e * E), 10, 5, 0));
        let mut freed = FreedRanges::default();
        freed.add(usage(2, 1).run);
        liveness.forget(&freed);
        assert_eq!(liveness.samples.keys().map(|l| l.0 / E).collect::<Vec<_>>(), [0, 1, 3]);
    }
}
