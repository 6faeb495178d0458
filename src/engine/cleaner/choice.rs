//! Chooses the cleaner's next job. `writer::cleaner` gathers the facts and does the job; the parent module describes
//! the steps of cleaning.

use crate::base::lsn::Lsn;
use crate::engine::checkpoint::freed::{FreedRanges, LogRange};
use crate::engine::cleaner::liveness::{ExtentUsage, Liveness, LivenessSum};
use std::collections::BTreeSet;

/// The cleaner works while the log is larger than `live data * this fraction + unit`, where `unit` is the amount of log
/// that is cleaned at once.
pub const KEPT_PER_LIVE: (u64, u64) = (6, 5);
/// An extent is cleaned only if at least 1/`LEAST_DEAD` of it is dead.
pub const LEAST_DEAD: u64 = 8;
/// When a caller requests space and the disks are nearly full, a range is cleaned only if at least
/// 1/`LEAST_DEAD_LOW_SPACE` of it is dead. Cleaning a frame must gain more space than is used by the checkpoint that
/// frees it.
pub const LEAST_DEAD_LOW_SPACE: u64 = 6;

/// The facts that determine how urgently space must be reclaimed.
pub struct SpacePressure {
    /// Totals over all extents that the cleaner is allowed to clean: the bytes that are not freed yet, and the bytes
    /// that are live.
    pub sum: LivenessSum,
    /// The number of bytes that are cleaned at once.
    pub unit: u64,
    pub largest_unit: u64,
    /// The extra dead log that is allowed while commits are running: see [`allowance`](super::allowance::allowance).
    pub allowance: u64,
    /// `Some(n)` if a caller is waiting for the cleaning of all extents that are at least 1/n dead.
    pub requested: Option<u64>,
    /// True if disk space is so short that the cleaner cleans only one frame at a time.
    pub low_space: bool,
    /// Cleaning is urgent: the log grows faster than the cleaner can sample it, or consists of too many separate
    /// ranges.
    pub is_urgent: bool,
}

impl SpacePressure {
    /// True if cleaning is due, but there is so little excess dead log that it can wait for a pause between commits.
    pub fn may_defer(&self) -> bool {
        self.is_due() && !self.is_over(self.largest_unit + self.allowance) && !self.is_urgent && !self.low_space
    }

    /// True if the log is so large that the cleaner would have to work now, were it not for the `allowance`. The
    /// allowance is the extra dead log that is tolerated while commits are running.
    pub fn needs_allowance(&self) -> bool {
        self.is_over(self.largest_unit)
    }

    fn is_due(&self) -> bool {
        self.is_over(if self.requested.is_some() { 0 } else { self.unit })
    }

    fn is_over(&self, slack: u64) -> bool {
        let share = if self.requested.is_some() { (1, 1) } else { KEPT_PER_LIVE };
        self.sum.kept > self.sum.live / share.1 * share.0 + slack
    }

    fn least_dead(&self) -> u64 {
        match self.requested {
            Some(_) if self.low_space => LEAST_DEAD_LOW_SPACE,
            Some(least_dead) => least_dead,
            None => LEAST_DEAD,
        }
    }
}

/// The inputs from which the cleaner's next job is chosen.
pub struct CleanerFacts<'a> {
    pub pressure: SpacePressure,
    /// True if the cleaner is putting off its work until there is a pause between commits.
    pub is_deferred: bool,
    /// The extents that the cleaner has not cleaned yet and that the backup no longer needs.
    pub extents: &'a [ExtentUsage],
    pub liveness: &'a Liveness,
    /// The first addresses of extents that could not be read.
    pub unreadable: &'a BTreeSet<Lsn>,
    pub freed: &'a FreedRanges,
    /// A caller's request to reclaim space covers only extents below this address.
    pub requested_below: Lsn,
    /// The cleaner skips the log above this address, because many of its pages are about to be freed anyway.
    pub spared: Lsn,
    /// The backup needs the log from this address on.
    pub held_from: Lsn,
    /// Cleaning below this address gains less space. The log there is erasure coded, but the pages that the cleaner
    /// relocates from it would stay stored as full copies, which are larger.
    pub costly_below: Lsn,
    /// The cleaner skips the log below this address. Past states keep that log, so relocating its pages would store them
    /// twice, and the disks have no room for that.
    pub skipped_below: Lsn,
    /// The next range that is encrypted with an old key.
    pub old: Option<LogRange>,
    /// Appends wait for the cleaner.
    pub is_throttled: bool,
    /// The number of cleaned ranges that wait for a checkpoint.
    pub waiting: u64,
    pub waiting_max: u64,
    /// True if no more cleaned ranges can be retained for past states, because their list is full.
    pub retention_is_full: bool,
    pub samples_are_due: bool,
    /// A caller's request to reclaim space needs another checkpoint, because only log below the redo point is cleaned.
    pub redo_lags: bool,
}

/// The cleaner's next job.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum CleanerJob {
    /// Relocate the live pages of a range that is encrypted with an old key.
    Reseal(LogRange),
    /// Relocate the live pages of a range of log. `dead` estimates the fraction of the range that is dead, in units of
    /// 1/256.
    Clean {
        run: LogRange,
        dead: u64,
    },
    /// Sample more extents to estimate how much of them is live.
    Sample,
    /// Take a checkpoint to advance the redo point, because only log below that point can be cleaned.
    AdvanceRedo,
    /// Take a checkpoint that frees what was cleaned.
    FreeCleaned,
    Idle,
}

pub fn choose(facts: &CleanerFacts<'_>) -> CleanerJob {
    let pressure = &facts.pressure;
    let requested = pressure.requested.is_some();
    // When space is low, each cleaned range is freed before the next is cleaned.
    let queue_max = if pressure.low_space { 1 } else { facts.waiting_max };
    let full = facts.waiting >= queue_max || facts.retention_is_full;
    let can_free = |run: LogRange| !facts.unreadable.contains(&run.from) && !facts.freed.is_full_for(run);
    let old = facts.old.filter(|run| run.to <= facts.held_from && can_free(*run));
    // Re-encryption has priority, unless space is low or appends are throttled.
    if let Some(run) = old
        && !full
        && !pressure.low_space
        && !facts.is_throttled
    {
        return CleanerJob::Reseal(run);
    }
    let wanted = pressure.is_urgent || pressure.is_due() && !facts.is_deferred;
    let below = if requested { facts.requested_below } else { Lsn::MAX };
    // Full copies take up to three times the space of fragments. So relocating the live pages of an erasure-coded
    // extent gains space only if over 2/3 of it is dead.
    let gains =
        |extent: &ExtentUsage| extent.run.from >= facts.costly_below || 3 * facts.liveness.dead_share(extent) > 2 * 256;
    let is_eligible = |extent: &ExtentUsage| {
        let run = extent.run;
        gains(extent) && (facts.skipped_below..below).contains(&run.from) && can_free(run) && run.to <= facts.spared
    };
    match facts.liveness.victim(facts.extents, pressure.least_dead(), is_eligible) {
        Some(extent) if wanted && !full => {
            CleanerJob::Clean { run: extent.run, dead: facts.liveness.dead_share(&extent) }
        }
        _ if facts.samples_are_due && !full => CleanerJob::Sample,
        _ if requested && facts.redo_lags => CleanerJob::AdvanceRedo,
        _ if facts.waiting > 0 => CleanerJob::FreeCleaned,
        _ => CleanerJob::Idle,
    }
}

#[cfg(test)]
mod tests {
    use super::CleanerJob::{AdvanceRedo, Clean, FreeCleaned, Idle, Reseal, Sample};
    use super::*;
    use crate::base::lsn::format::{EXTENT, FRAME};

    const RUN: LogRange = LogRange { from: Lsn(EXTENT), to: Lsn(2 * EXTENT) };
    type Change = fn(&mut CleanerFacts<'_>);

    #[test]
    fn the_facts_decide_the_job() {
        let old: Change = |f| f.old = Some(RUN);
        let low_space: Change = |f| f.pressure.low_space = true;
        let within_bound: Change = |f| f.pressure.sum.live = EXTENT - FRAME;
        let requested: Change = |f| f.pressure.requested = Some(LEAST_DEAD);
        let clean = Clean { run: RUN, dead: 128 };
        let table: &[(&[Change], CleanerJob)] = &[
            (&[], clean),
            (&[|f| f.is_deferred = true], Idle),
            (&[|f| f.spared = RUN.from], Idle),
            (&[|f| f.retention_is_full = true], Idle),
            (&[|f| f.waiting = 1], clean),
            (&[|f| f.waiting = 1, low_space], FreeCleaned),
            (&[|f| f.waiting = 2, |f| f.samples_are_due = true, old], FreeCleaned),
            (&[within_bound, |f| f.redo_lags = true], Idle),
            (&[within_bound, requested], clean),
            (&[within_bound, |f| f.pressure.is_urgent = true], clean),
            (&[within_bound, |f| f.samples_are_due = true], Sample),
            (&[requested, |f| f.requested_below = RUN.from, |f| f.redo_lags = true], AdvanceRedo),
            (&[|f| f.costly_below = RUN.to], Idle),
            (&[|f| f.costly_below = RUN.from], clean),
            (&[|f| f.skipped_below = RUN.to], Idle),
            (&[|f| f.skipped_below = RUN.from], clean),
            (&[old], Reseal(RUN)),
            (&[old, low_space], clean),
            (&[old, |f| f.is_throttled = true], clean),
            (&[old, |f| f.held_from = RUN.from, |f| f.extents = &[]], Idle),
        ];
        let extents = [ExtentUsage { run: RUN, bytes: EXTENT }];
        let mut liveness = Liveness::default();
        liveness.record(RUN.from, 100, 50, 0);
        for (row, (changes, want)) in table.iter().enumerate() {
            let mut facts = CleanerFacts {
                pressure: SpacePressure {
                    sum: liveness.sum(&extents),
                    unit: FRAME,
                    largest_unit: EXTENT,
                    allowance: 0,
                    requested: None,
                    low_space: false,
                    is_urgent: false,
                },
                is_deferred: false,
                extents: &extents,
                liveness: &liveness,
                unreadable: &BTreeSet::new(),
                freed: &FreedRanges::default(),
                requested_below: Lsn::MAX,
                spared: Lsn::MAX,
                held_from: Lsn::MAX,
                costly_below: Lsn::NONE,
                skipped_below: Lsn::NONE,
                old: None,
                is_throttled: false,
                waiting: 0,
                waiting_max: 2,
                retention_is_full: false,
                samples_are_due: false,
                redo_lags: false,
            };
            changes.iter().for_each(|change| change(&mut facts));
            assert_eq!(choose(&facts), *want, "row {row}");
        }
    }
}
