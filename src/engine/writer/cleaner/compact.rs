//! Reclaims all dead space on request, in one call or in many short ones.

use crate::base::lsn::Lsn;
use crate::engine::cleaner::liveness::Liveness;
use crate::engine::slot::placement::Azs;
use crate::engine::writer::cleaner::Cleaner;
use crate::engine::writer::cold::ColdForm;
use std::sync::Arc;
use std::time::Duration;

/// A `compact` call resumes the work of a call that timed out at most this long ago.
const RESUMED_WITHIN: Duration = Duration::from_secs(2);
/// A compaction may use one byte in this many of the free space to relocate pages that past states keep.
const FREE_PER_GROWTH: u64 = 4;

/// The progress of a `compact` call that timed out, from which the next call resumes.
pub(super) struct Unfinished {
    /// The address at which the log ended when this work began, in the first `compact` call that timed out.
    begun: Lsn,
    stage: CompactStage,
    left_at: Duration,
}

#[derive(Clone, Copy)]
enum CompactStage {
    Freeing,
    /// Compaction waits until a checkpoint has advanced the redo point to this address, because only log below the redo
    /// point can be freed.
    Checkpoint(Lsn),
    Cleaning,
}

/// A callback that frees some pages that the volume's store no longer uses, and returns whether it has freed any. Its
/// argument is the address at which the log ended before the first call. That bound prevents later commits from keeping
/// the callback busy forever.
pub(crate) type UnusedPagesStep = Arc<dyn Fn(Lsn, FreeingFor) -> bool + Send + Sync>;

/// The occasion on which a store is asked to free its unused pages.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum FreeingFor {
    Space,
    /// The volume is closing, so work that would free few pages may be left to the next writer.
    Close,
}

impl Cleaner {
    /// Sets the callback with which [`Cleaner::free_unused`] frees a store's unused pages. Without one it frees
    /// nothing.
    pub fn set_free_step(&self, step: Option<UnusedPagesStep>) {
        *self.free_step.lock() = step;
    }

    /// Before a close, asks the volume's store to free its unused pages, which the cleaner would otherwise count as
    /// live. Takes at most `timeout` plus one step of freeing. Returns false on a timeout.
    pub fn free_unused(&self, timeout: Duration) -> bool {
        self.only_reads() || self.free_unused_while(self.appender.appended(), FreeingFor::Close, timeout, || true)
    }

    /// Like `free_unused`, for work that began when the log ended at `begun`. It stops once `is_needed` returns false.
    pub fn free_unused_while(
        &self,
        begun: Lsn,
        purpose: FreeingFor,
        timeout: Duration,
        is_needed: impl Fn() -> bool,
    ) -> bool {
        let Some(step) = self.free_step.lock().clone() else { return true };
        let deadline = self.core.clock.now().saturating_add(timeout);
        while !self.core.tickets.is_over() && is_needed() && step(begun, purpose) {
            if self.core.clock.now() >= deadline {
                return false;
            }
        }
        true
    }

    /// Reclaims all space that can be reclaimed, for at most `timeout`. Returns whether nothing is left to reclaim.
    pub fn compact(&self, cold: &ColdForm, azs: Option<&Azs>, timeout: Duration) -> bool {
        let called_at = self.core.clock.now();
        let resumed = self.unfinished.lock().take().filter(|work| called_at < work.left_at + RESUMED_WITHIN);
        let (begun, mut stage) =
            resumed.map_or((self.appender.appended(), CompactStage::Freeing), |work| (work.begun, work.stage));
        let leave = |stage| *self.unfinished.lock() = Some(Unfinished { begun, stage, left_at: self.core.clock.now() });
        if !self.free_unused_while(begun, FreeingFor::Space, timeout, || true) {
            leave(stage);
            return false;
        }
        self.views.drop_shared();
        if let CompactStage::Freeing = stage {
            stage = CompactStage::Checkpoint(self.appender.appended());
        }
        loop {
            let turn = self.core.progress.turn();
            if matches!(stage, CompactStage::Checkpoint(redo) if redo.0 <= self.checkpointer.redo().0) {
                stage = CompactStage::Cleaning;
                let free = azs.and_then(|azs| self.free_bytes_per_slot(azs));
                let mut state = self.state.lock();
                state.request_space(super::LEAST_DEAD_ASKED);
                state.estimate.liveness = Liveness::default();
                state.request.below = self.appender.appended();
                state.request.may_grow_by = free.map(|free| free / FREE_PER_GROWTH);
            }
            if let CompactStage::Checkpoint(_) = stage {
                self.checkpointer.begin();
            } else {
                // Ask the slots to punch the freed ranges that no view needs.
                self.puncher.punch(&mut self.state.lock(), self.core.clock.now());
                if !self.is_requested() && !self.replication.space_facts().has_ranges_to_punch {
                    let is_coded = self.replication.cold().is_on();
                    // Do not wait for erasure coding if it is stuck. A condition reports that problem.
                    if !is_coded || !matches!(cold.wait(begun, Duration::ZERO), Ok(false)) {
                        return true;
                    }
                }
            }
            self.core.background.wake_now();
            if self.core.clock.now() >= called_at.saturating_add(timeout)
                || self.core.tickets.is_over()
                || self.core.key_store().is_locked()
            {
                leave(stage);
                return false;
            }
            self.core.wait_for_progress(turn, Duration::from_millis(5));
        }
    }
}
