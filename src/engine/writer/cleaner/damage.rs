//! Frees log in which repair has found no good copy, once no page needs it.
//!
//! Such a range is cleaned like any other, however much of it is live, so past states and views keep it as they keep any
//! other. Its pages are found in the page table. If one of them cannot be read, nothing is relocated or freed.

use super::chains::has_left;
use super::extent::ExtentCleaner;
use super::{CLEANED_MAX, Cleaner, CleanerStep};
use crate::base::lsn::{Lsn, PageId, SlotSet, format};
use crate::engine::checkpoint::freed::LogRange;
use crate::engine::checkpoint::retention::RETAINED_MAX;
use crate::engine::format::stripe::STRIPE;
use crate::engine::repair::scheduler::part_at;
use crate::engine::writer::cleaner::state::{CleanerState, DamageWork};
use crate::health::Gap;
use std::time::Duration;

impl Cleaner {
    /// The next damaged range to clean.
    pub(super) fn next_damaged(&self, r: &CleanerState) -> Option<LogRange> {
        let engine = self.replication.lock();
        let damage = engine.damage().no_copy;
        // During a restore, the bucket may still have the missing log.
        if damage.is_empty() || engine.upstream().is_some() {
            return None;
        }
        let kept = engine.kept().to_vec();
        let redo = engine.manifest().1;
        let is_coded = engine.cold().is_on();
        let has_all_slots = engine.quorum().live() == SlotSet::ALL;
        drop(engine);
        // Do not retry while a page still needs the damaged range: the volume stays damaged anyway, and each attempt
        // reads the whole page table.
        let is_needed = match r.damage {
            DamageWork::Tried { run, needed_by } => {
                needed_by.is_none_or(|page| !has_left(&self.core.reads.pages, page, run))
            }
            DamageWork::Open | DamageWork::AboveRedo(_) => false,
        };
        let mut done: Vec<LogRange> = self.timeline.retention().retained.iter().map(|r| r.range).collect();
        done.extend(r.queue.waiting());
        if is_needed || done.len() >= RETAINED_MAX || self.core.key_store().is_locked() {
            return None;
        }
        let held_from = self.backup.held_from(&kept, false);
        let freed = self.replication.freed();
        damage.into_iter().find_map(|gap| {
            // No backup can ship lost log, so such log is not kept for the backup.
            let is_lost_to_backup = has_all_slots && gap.to > held_from;
            let may = |run: &LogRange| {
                let is_done = done.iter().any(|done| done.from < run.to && run.from < done.to);
                !is_done && !freed.is_full_for(*run) && (run.to <= held_from || is_lost_to_backup)
            };
            let part = |from| part_at(&kept, from, gap.to, 1);
            std::iter::successors(part(gap.from), |before| part(before.to)).find_map(|part| {
                let around = |unit| LogRange { from: part.from.floor(unit), to: part.from.floor(unit) + unit };
                // Fragments are freed only with their whole stripe.
                let stripe = Some(around(STRIPE)).filter(|stripe| is_coded && stripe.to <= redo);
                stripe.into_iter().chain([around(format::FRAME)]).find(may)
            })
        })
    }

    /// Begins to clean a damaged range.
    pub(super) fn begin_damaged(&self, r: &mut CleanerState, run: LogRange, redo: Lsn) -> CleanerStep {
        if r.queue.waiting().count() as u64 >= CLEANED_MAX {
            return CleanerStep::Checkpoint;
        }
        if run.to > redo && r.damage == DamageWork::AboveRedo(run) {
            return if self.pad_to(run.to) { CleanerStep::Checkpoint } else { CleanerStep::Later };
        }
        r.damage = DamageWork::Tried { run, needed_by: None };
        r.extent = self.relocator.of_damaged(run, redo);
        CleanerStep::More
    }

    /// Waits for at most `most` while damaged log is being freed. Returns whether that has ended.
    pub fn wait_for_damaged(&self, most: Duration) -> bool {
        let deadline = self.core.clock.now().saturating_add(most);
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
        let damage = self.replication.lock().damage().no_copy;
        if damage.is_empty() || !self.core.options.reclaim {
            return false;
        }
        // Keep checkpoints from ending, because one that ends moves ranges from the list of cleaned ranges to that of
        // freed ones.
        let _no_checkpoint = self.checkpointer.running();
        let r = self.state.lock();
        let waits = |gap: &Gap| r.queue.waiting().any(|run| run.from < gap.to && gap.from < run.to);
        r.extent.as_ref().is_some_and(ExtentCleaner::is_damaged)
            || damage.iter().any(waits)
            || self.next_damaged(&r).is_some()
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
