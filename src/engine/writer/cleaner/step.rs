//! One step of the cleaner's work. The cleaner continues with the range of the log that it is cleaning. If there is
//! none, it gathers the facts from which [`choice::choose`] decides what to do next.

use super::extent::ExtentCleaner;
use super::state::CleanerState;
use super::{Cleaner, CleanerStep, low_space_unit, sampling};
use crate::base::bugs::seeded_bug;
use crate::base::lsn::{Lsn, format};
use crate::engine::checkpoint::freed;
use crate::engine::checkpoint::retention::RETAINED_MAX;
use crate::engine::cleaner::choice::{self, CleanerFacts, CleanerJob, SpacePressure};
use crate::engine::cleaner::liveness::{self, ExtentUsage, Liveness, LivenessSum};
use crate::engine::cleaner::pace::LogSizes;
use crate::engine::writer::replicator::facts::SpaceFacts;
use crate::error::WriteError;

/// The number of samples after which an extent is chosen, even if more samples are due.
const SAMPLES_PER_CHOICE: usize = 16;
/// An idle cleaner looks for work again this many times while the log grows by one extent (or smaller unit of
/// cleaning).
const IDLE_CHECKS_PER_UNIT: u64 = 16;
/// Outside a compaction, pages that pinned states keep are relocated only while the spare space on the disks is at least
/// the live data divided by this.
const LIVE_PER_SPARE: u64 = 4;

/// The ranges of the log (extents or smaller units) that may be cleaned now.
struct Candidates {
    /// The ranges, lowest first.
    extents: Vec<ExtentUsage>,
    /// The size of each range of the log that the cleaner can choose to clean, in bytes.
    unit: u64,
    /// The bytes below the redo point that the cleaner never samples for dead log, and therefore counts as live.
    unsampled: u64,
    /// The backup needs the log from this address on.
    held_from: Lsn,
    /// The list of ranges retained for past states is full.
    retention_is_full: bool,
}

/// The estimate of live data, from sampling the extents that could be cleaned.
struct Sampled {
    sum: LivenessSum,
    more_are_due: bool,
}

impl Cleaner {
    /// Does a small amount of the cleaner's work. It counts the page images that commits have replaced or freed. Then
    /// it continues cleaning the current extent, takes a sample of live data, or chooses the next extent.
    pub(super) fn step(&self, state: &mut CleanerState, facts: &SpaceFacts) -> Result<CleanerStep, WriteError> {
        // `progress` is a counter that grows whenever log may have become dead. Read it first. If the cleaner then
        // finds nothing to do, it has counted all the log that had become dead by that reading.
        let progress = self.appender.progress();
        self.count_recently_dead(state, low_space_unit(facts));
        if let Some(extent) = state.extent.take()
            && (extent.run.to <= state.spared_from() || extent.is_damaged())
        {
            return self.relocator.clean(state, facts, &self.throttle, extent);
        }
        let low_space = self.core.clock.now() < state.pace.low_space_until || facts.is_short_of_space;
        // When space is low, let erasure coding free space before relocating pages, because relocated pages are stored
        // as six full copies.
        if low_space && facts.coding.frees_space() {
            return Ok(CleanerStep::Wait);
        }
        let unit = if low_space { low_space_unit(facts) } else { self.unit(state) };
        let is_unchanged = state.pace.idle_at.is_some_and(|at| progress < at + unit / IDLE_CHECKS_PER_UNIT);
        let damaged = self.next_damaged(state, facts);
        if is_unchanged && damaged.is_none() && !state.request.for_space && state.queue.waiting().next().is_none() {
            return Ok(CleanerStep::Idle);
        }
        state.pace.idle_at = None;
        if !facts.is_quiet {
            return Ok(self.wait_for_tail_merge(state));
        }
        if let Some(run) = damaged {
            return Ok(self.begin_damaged(state, run, facts.redo));
        }
        let candidates = self.candidates(state, facts, unit);
        let Some(sampled) = self.sample_next(state, facts, &candidates) else { return Ok(CleanerStep::More) };
        // Changing how much log is cleaned at once discards all samples of live data, so do it only when no more
        // samples are due.
        if !low_space && !sampled.more_are_due && self.resize_unit(state) {
            return Ok(CleanerStep::More);
        }
        let job = self.choose_job(state, facts, &candidates, sampled, low_space);
        Ok(self.begin_job(state, facts, job, progress, low_space))
    }

    /// Updates the cleaner's estimates with the page images that commits have replaced or freed since the last call.
    fn count_recently_dead(&self, state: &mut CleanerState, low_space_unit: u64) {
        let page_size = u64::from(self.core.geometry.page_size);
        for image in self.appender.take_dead_images() {
            // Count the dead image both for its extent and for its frame, because a full volume is cleaned frame by
            // frame.
            let extent = image.floor(self.unit(state));
            let frame = image.floor(low_space_unit);
            state.estimate.liveness.died(extent, page_size);
            if frame != extent {
                state.estimate.liveness.died(frame, page_size);
            }
        }
    }

    /// How long the cleaner waits for the tail files to be merged, which must wait until no write of an earlier process
    /// can reach the disks. If that process has exited, this takes seconds. Otherwise the time is unknown.
    fn wait_for_tail_merge(&self, state: &CleanerState) -> CleanerStep {
        let is_merging = self.tail_merge.settles_in(self.core.clock.now()).is_none();
        if is_merging || state.request.for_space && self.tail_merge.earlier().are_gone() {
            CleanerStep::Settling
        } else {
            CleanerStep::Later
        }
    }

    /// Lists the ranges of the log that could be cleaned: those below the redo point that are neither cleaned already
    /// nor kept for the backup.
    fn candidates(&self, state: &mut CleanerState, facts: &SpaceFacts, unit: u64) -> Candidates {
        let mut extents = liveness::extents(&facts.kept, facts.redo, unit);
        let listed_bytes: u64 = extents.iter().map(|extent| extent.bytes).sum();
        extents.retain(|extent| !state.queue.waiting().any(|run| run.from < extent.run.to && extent.run.from < run.to));
        // Skip the ranges that are retained for past states, because they have been cleaned already.
        let retention = self.timeline.retention();
        extents.retain(|extent| !retention.overlaps_retained(extent.run));
        let retention_is_full = retention.retained.len() + state.queue.waiting().count() >= RETAINED_MAX;
        drop(retention);
        let held_from = self.backup.held_from(&facts.kept, state.request.is_for_commit());
        extents.retain(|extent| extent.run.to <= held_from);
        state.estimate.unshipped = freed::bytes_in(&facts.kept, held_from.floor(unit), facts.redo);
        let unsampled = freed::bytes_in(&facts.kept, Lsn::NONE, facts.redo.floor(unit)).saturating_sub(listed_bytes);
        Candidates { extents, unit, unsampled, held_from, retention_is_full }
    }

    /// Samples an extent if one is due, and updates the estimate of live data. None while there are too few samples to
    /// choose an extent.
    fn sample_next(&self, state: &mut CleanerState, facts: &SpaceFacts, candidates: &Candidates) -> Option<Sampled> {
        let Candidates { extents, unit, unsampled, .. } = candidates;
        let estimate = &mut state.estimate;
        let progress = self.appender.progress();
        // Limit the estimate of live bytes: each page that existed at the redo point has at most one live image and its
        // deltas. The exact number of those pages is unknown while some page table changes are not in leaves, but it is
        // at most the number of page ids.
        let live_max = self.live_bytes_max();
        let with_unsampled =
            |sum: LivenessSum| LivenessSum { kept: sum.kept + unsampled, live: (sum.live + unsampled).min(live_max) };
        let live = with_unsampled(estimate.liveness.sum(extents)).live;
        if let Some(extent) = estimate.liveness.due(extents, live, progress) {
            estimate.draw = estimate.draw.wrapping_mul(0x5851_F42D_4C95_7F2D).wrapping_add(0x1405_7B7E_F767_814F);
            let [bytes, live, image_len] =
                sampling::sample(&self.core, &facts.kept, extent, estimate.draw >> 20).unwrap_or([1, 1, 0]);
            estimate.liveness.record_part(extent.run.from, bytes, live, progress);
            estimate.liveness.set_image_len(extent.run.from, image_len);
            estimate.samples += 1;
        }
        let more_are_due = estimate.liveness.due(extents, live, progress).is_some();
        let sum = estimate.liveness.sum(extents);
        let total = with_unsampled(sum);
        // Sampling cannot keep up with the log's growth if more samples are still due, although the log is already more
        // than twice as large as its live data can be.
        estimate.sampling_lags = more_are_due && total.kept > 2 * live_max + unit + state.pace.allowance;
        // Usually take more samples before choosing an extent, to find a better one. But if the log grows faster than
        // it is sampled, sampling never finishes, so choose after each sample.
        let samples_needed = if estimate.sampling_lags { 1 } else { SAMPLES_PER_CHOICE };
        if more_are_due && estimate.samples < samples_needed {
            return None;
        }
        estimate.samples = 0;
        estimate.total = total;
        Some(Sampled { sum, more_are_due })
    }

    /// Adapts how much log is cleaned at once to the amount of live data. Returns true if that size has changed. It
    /// never changes in a volume with a size limit, because the limit counts whole extents.
    fn resize_unit(&self, state: &mut CleanerState) -> bool {
        if self.core.options.extents_max() != format::EXTENTS_MAX {
            return false;
        }
        let unit = self.unit(state);
        let better = liveness::cleaning_unit(unit, state.estimate.total.live, self.core.options.reclaim_unit);
        if better != unit {
            state.estimate.unit = better;
            state.estimate.liveness = Liveness::default();
        }
        better != unit
    }

    /// Decides whether cleaning is deferred, and chooses what the cleaner does next.
    fn choose_job(
        &self,
        state: &mut CleanerState,
        facts: &SpaceFacts,
        candidates: &Candidates,
        sampled: Sampled,
        low_space: bool,
    ) -> CleanerJob {
        let unit = candidates.unit;
        state.pace.allowance = self.allowance(state, facts);
        let skipped_below = self.skipped_below(state, facts);
        let skipped_count = candidates.extents.partition_point(|extent| extent.run.from < skipped_below);
        let skipped = state.estimate.liveness.sum(&candidates.extents[..skipped_count]);
        state.estimate.skipped = skipped.kept - skipped.live;
        let pressure = SpacePressure {
            sum: LivenessSum { kept: sampled.sum.kept - state.estimate.skipped, ..sampled.sum },
            unit,
            largest_unit: self.core.options.reclaim_unit,
            allowance: state.pace.allowance,
            requested: state.request.for_space.then_some(state.request.least_dead),
            low_space,
            is_urgent: state.estimate.sampling_lags || self.has_too_many_ranges(&facts.kept),
        };
        state.pace.uses_allowance = pressure.needs_allowance();
        state.pace.is_deferred = self.defers(state, facts, &pressure);
        let avoids_fragments = !facts.coding.codes_new_log && !low_space;
        choice::choose(&CleanerFacts {
            pressure,
            is_deferred: state.pace.is_deferred,
            extents: &candidates.extents,
            liveness: &state.estimate.liveness,
            unreadable: &state.unreadable,
            freed: &facts.freed,
            requested_below: state.request.below,
            spared: state.spared_from(),
            held_from: candidates.held_from,
            costly_below: if avoids_fragments { facts.coding.coded_below } else { Lsn::NONE },
            skipped_below,
            old: self.next_old(state, &facts.kept, unit),
            is_throttled: self.throttle.is_on(),
            waiting: state.queue.waiting().count() as u64,
            waiting_max: LogSizes { unit, ..self.sizes(state) }.cleaned_max(),
            retention_is_full: candidates.retention_is_full,
            samples_are_due: sampled.more_are_due,
            redo_lags: facts.redo < state.request.redo_wanted && state.request.checkpoint_turns > 0,
        })
    }

    /// The address below which the cleaner relocates no pages, because past states keep that log, and the disks have no
    /// room for a second copy. Only a compaction also skips the log of the history window. Otherwise the window, which
    /// always covers the newest log, would stop all cleaning.
    fn skipped_below(&self, state: &CleanerState, facts: &SpaceFacts) -> Lsn {
        let live = state.estimate.total.live;
        let retention = self.timeline.retention();
        if state.request.for_space && state.request.may_grow_by.is_some_and(|bytes| bytes < live) {
            retention.retains_below()
        } else if facts.spare_bytes.is_some_and(|bytes| bytes < live / LIVE_PER_SPARE) {
            retention.pinned_below()
        } else {
            Lsn::NONE
        }
    }

    /// Whether cleaning is put off, either until commits pause, or because this process only reads and leaves it to one
    /// that commits.
    fn defers(&self, state: &CleanerState, facts: &SpaceFacts, pressure: &SpacePressure) -> bool {
        if state.request.for_space {
            return false;
        }
        if self.only_reads() {
            return !pressure.low_space;
        }
        pressure.may_defer()
            && self.deferral_left(state).is_some()
            && self.pace(state, self.log_usage(state, facts), self.core.clock.now()).may_defer
    }

    /// Records what the cleaner has chosen to do, so that its next steps carry it out.
    fn begin_job(
        &self,
        state: &mut CleanerState,
        facts: &SpaceFacts,
        job: CleanerJob,
        progress: u64,
        low_space: bool,
    ) -> CleanerStep {
        let alignment = self.core.geometry.group_alignment();
        match job {
            CleanerJob::Reseal(run) => {
                state.extent = Some(ExtentCleaner::new(run, 0, &facts.kept, alignment, low_space));
                CleanerStep::More
            }
            CleanerJob::Clean { run, dead } => {
                seeded_bug!(SampleTrusted: if dead == 256 {
                    state.queue.add_cleaned(run, self.core.log_buffer.tail());
                    return CleanerStep::More;
                });
                state.extent = Some(ExtentCleaner::new(run, dead, &facts.kept, alignment, low_space));
                CleanerStep::More
            }
            CleanerJob::Sample => CleanerStep::More,
            CleanerJob::AdvanceRedo => {
                state.request.checkpoint_turns -= 1;
                CleanerStep::Checkpoint
            }
            CleanerJob::FreeCleaned => CleanerStep::Checkpoint,
            CleanerJob::Idle => {
                state.pace.idle_at = Some(progress);
                if std::mem::take(&mut state.request.for_space) {
                    state.request.found_nothing_at = Some(progress);
                }
                CleanerStep::Idle
            }
        }
    }
}
