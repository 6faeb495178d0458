//! Frees a damaged range of the log, for which repair has found no good copy, once no page needs the range.
//!
//! The cleaner relocates the range's live pages, however many there are. As with any other range, past states and views
//! can keep it from being freed. The cleaner finds the pages by searching the page table. If it cannot read one of
//! them, it relocates and frees nothing.

use super::chains::has_left;
use super::extent::ExtentCleaner;
use super::{Cleaner, CleanerStep};
use crate::base::lsn::{Lsn, PageId, format};
use crate::engine::checkpoint::freed::LogRange;
use crate::engine::checkpoint::retention::RETAINED_MAX;
use crate::engine::cleaner::pace::CLEANED_MAX;
use crate::engine::format::stripe::STRIPE;
use crate::engine::repair::scheduler::part_at;
use crate::engine::writer::cleaner::state::{CleanerState, DamageWork};
use crate::engine::writer::replicator::facts::SpaceFacts;
use crate::health::Gap;
use std::time::Duration;

impl Cleaner {
    /// The next damaged range to clean.
    pub(super) fn next_damaged(&self, state: &CleanerState, facts: &SpaceFacts) -> Option<LogRange> {
        // During a restore, the bucket may still have the missing log.
        if facts.no_copy.is_empty() || facts.is_restoring {
            return None;
        }
        // Do not retry while a page still needs the damaged range: the volume stays damaged anyway, and each attempt
        // reads the whole page table.
        let is_needed = match state.damage {
            DamageWork::Tried { run, needed_by } => {
                needed_by.is_none_or(|page| !has_left(&self.core.reads.pages, page, run))
            }
            DamageWork::Open | DamageWork::AboveRedo(_) => false,
        };
        let mut done: Vec<LogRange> =
            self.timeline.retention().retained.iter().map(|retained| retained.range).collect();
        done.extend(state.queue.waiting());
        if is_needed || done.len() >= RETAINED_MAX || self.core.key_store().is_locked() {
            return None;
        }
        let held_from = self.backup.held_from(&facts.kept, false);
        facts.no_copy.iter().find_map(|gap| {
            // No backup can ship lost log, so such log is not kept for the backup.
            let is_lost_to_backup = facts.has_all_slots && gap.to > held_from;
            let may = |run: &LogRange| {
                let is_done = done.iter().any(|done| done.from < run.to && run.from < done.to);
                !is_done && !facts.freed.is_full_for(*run) && (run.to <= held_from || is_lost_to_backup)
            };
            let part = |from| part_at(&facts.kept, from, gap.to, 1);
            std::iter::successors(part(gap.from), |before| part(before.to)).find_map(|part| {
                let around = |unit| LogRange { from: part.from.floor(unit), to: part.from.floor(unit) + unit };
                // Fragments are freed only with their whole stripe.
                let stripe = Some(around(STRIPE)).filter(|stripe| facts.cold.is_on() && stripe.to <= facts.redo);
                stripe.into_iter().chain([around(format::FRAME)]).find(may)
            })
        })
    }

    /// Begins to clean a damaged range.
    pub(super) fn begin_damaged(&self, state: &mut CleanerState, run: LogRange, redo: Lsn) -> CleanerStep {
        if state.queue.waiting().count() as u64 >= CLEANED_MAX {
            return CleanerStep::Checkpoint;
        }
        if run.to > redo && state.damage == DamageWork::AboveRedo(run) {
            return if self.pad_to(run.to) { CleanerStep::Checkpoint } else { CleanerStep::Later };
        }
        state.damage = DamageWork::Tried { run, needed_by: None };
        state.extent = self.relocator.of_damaged(run, redo);
        CleanerStep::More
    }

    /// Waits for at most `timeout` while damaged log is being freed. Returns whether that has ended.
    pub fn wait_for_damaged(&self, timeout: Duration) -> bool {
        let deadline = self.core.clock.now().saturating_add(timeout);
        loop {
            let turn = self.core.progress.turn();
            if !self.frees_damaged() {
                return true;
            }
            self.core.background.wake_now();
            if self.core.clock.now() >= deadline || self.core.tickets.is_over() {
                return false;
            }
            self.core.wait_for_progress(turn, Duration::from_millis(5));
        }
    }

    fn frees_damaged(&self) -> bool {
        let damage = self.replication.space_facts().no_copy;
        if damage.is_empty() || !self.core.options.reclaim {
            return false;
        }
        // Do not let a checkpoint finish during this check, because it would move ranges of log from the list of
        // cleaned ranges to the list of freed ranges.
        let _no_checkpoint = self.checkpointer.running();
        let state = self.state.lock();
        let waits = |gap: &Gap| state.queue.waiting().any(|run| run.from < gap.to && gap.from < run.to);
        state.extent.as_ref().is_some_and(ExtentCleaner::is_damaged)
            || damage.iter().any(waits)
            || self.next_damaged(&state, &self.replication.space_facts()).is_some()
    }
}

impl CleanerState {
    /// Records that a page with records in `range` cannot be read.
    pub(super) fn page_is_unreadable(&mut self, page: PageId, range: LogRange) {
        self.unreadable.insert(range.from);
        if let DamageWork::Tried { run, needed_by } = &mut self.damage
            && *run == range
        {
            *needed_by = Some(page);
        }
    }
}
