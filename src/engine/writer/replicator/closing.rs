//! The replicator's part in closing a volume: the requests of the close, and the conditions that it waits for.

use crate::base::lsn::{SLOTS, Slot, SlotSet};
use crate::engine::disk::work_end::WorkEnd;
use crate::engine::quorum::WRITE_QUORUM;
use crate::engine::slot::job::JobKind;
use crate::engine::writer::replicator::coding::Coding;
use crate::engine::writer::replicator::copy_set::{CopySet, CopyState};
use crate::engine::writer::replicator::repair::Repair;
use crate::engine::writer::replicator::space;
use crate::health::Away;

/// The replicator's interface for a close, which needs all work on the slots to end.
pub struct ClosingHandle<'a> {
    pub(super) copies: &'a mut CopySet,
    pub(super) repair: &'a Repair,
    pub(super) coding: &'a Coding,
}

impl ClosingHandle<'_> {
    /// Tells the replicator that the volume is closing. It then allocates no more space ahead of the log, and begins
    /// nothing that the close would have to wait for.
    pub fn begin(&mut self) {
        self.copies.closing = true;
    }

    /// Whether fewer than four slots have space, and no write or job is in progress that could free any.
    pub fn is_starved(&self) -> bool {
        SLOTS - self.copies.full().len() < WRITE_QUORUM
            && !self.copies.is_busy()
            && self.copies.which(CopyState::has_job_other_than_repair) == SlotSet::NONE
    }

    /// Sets whether repair continues during the close.
    pub fn fill_gaps(&mut self, fill: bool) {
        self.copies.repairs_in_close = fill;
    }

    /// The total size of the gaps that repair can fill soon. This counts the gaps of live slots, and the gaps of slots
    /// that are unavailable only because they fell behind.
    pub fn bytes_to_fill(&self) -> u64 {
        if self.repair.is_paused() {
            return 0;
        }
        let quorum = &self.copies.quorum;
        let comes_back = |slot: &Slot| quorum.away(*slot) == Some(Away::Behind) && quorum.busy(*slot).is_none();
        let writable = Slot::ALL.into_iter().filter(|slot| quorum.away(*slot).is_none() || comes_back(slot));
        writable.map(|slot| self.copies.bytes_lacking(slot)).sum()
    }

    /// Whether every live slot has the entire log, including records that are still being appended, and no slot is
    /// still writing log or converting a stripe for erasure coding.
    pub fn is_clean(&self) -> bool {
        let CopySet { quorum, log, .. } = &*self.copies;
        quorum.is_clean()
            && !log.has_open_group()
            && log.tail() == quorum.closed_end()
            && !self.coding.has_task(self.copies)
    }

    /// See [`space::give_back`].
    pub fn give_back_space(&mut self, next_page: u64) {
        space::give_back(self.copies, next_page);
    }

    /// Whether a slot is still releasing preallocated space.
    pub fn gives_back_space(&self) -> bool {
        self.copies.which(|copy| copy.has_job(JobKind::GiveBack)).len() > 0
    }

    /// Whether the slots have no job running, but this writer leaves work to the next one: tail files to merge, or log
    /// to compare or repair.
    pub fn leaves_work(&self) -> bool {
        let copies = &*self.copies;
        let has_gaps = Slot::ALL.iter().any(|slot| !copies.quorum.gaps(*slot).is_empty());
        let is_idle = copies.which(CopyState::has_any_job) == SlotSet::NONE;
        is_idle && (has_gaps || !copies.drained || !copies.unchecked.is_empty())
    }

    /// See [`WriterDisk::close`](crate::engine::slot::writer_disk::WriterDisk::close).
    pub fn close_disk(&mut self) -> Option<WorkEnd> {
        self.copies.disk.close()
    }
}
