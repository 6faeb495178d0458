//! Reclaims space at an open and before a close, for processes that end before the cleaner gets far.

use crate::base::lsn::{Lsn, format};
use crate::engine::checkpoint::freed;
use crate::engine::cleaner::choice::KEPT_PER_LIVE;
use crate::engine::writer::cleaner::Cleaner;
use crate::engine::writer::cleaner::state::CleanerState;
use crate::engine::writer::replicator::facts::SpaceFacts;
use std::time::Duration;

/// How long a close spends on reclaiming space, if the log is far too large.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a close spends on reclaiming space after it has waited for a killed process's writes to end. Such a close
/// must also compare the slots.
const CLOSE_TIMEOUT_AFTER_KILL: Duration = Duration::from_secs(5);
/// How long an open reclaims space after a process was killed.
const OPEN_TIMEOUT: Duration = Duration::from_millis(500);
/// How many bytes of dead log may stay unreclaimed when a volume is opened after a kill, or when a short-lived process
/// closes it.
const DEAD_BYTES_TOLERATED: u64 = format::EXTENT / 4;

impl Cleaner {
    /// After a kill, reclaims space before the open returns, if the log is far too large. This is needed because a
    /// process that is killed early never reaches its close, and its background thread gets little done. A store takes
    /// only the checkpoint here, and leaves the rest to its first commit.
    pub fn catch_up_at_open(&self) {
        let begun = self.core.clock.now();
        if !self.core.options.reclaim || self.tail_merge.settles_in(begun).is_some() {
            return;
        }
        loop {
            let turn = self.core.progress.turn();
            // Only log below the redo point can be freed.
            let redo = self.checkpointer.redo();
            let above_redo = freed::bytes_in(&self.replication.space_facts().kept, redo, self.core.log_buffer.tail());
            let is_long = above_redo > self.core.options.checkpoint_bytes / 4;
            if is_long {
                self.checkpointer.begin();
            }
            let is_idle = |state: &CleanerState| state.pace.is_stuck() || state.pace.idle_at.is_some();
            let merges = !self.replication.space_facts().is_quiet;
            let cleans = || !self.only_reads() && self.keeps_dead_log() && (merges || !is_idle(&self.state.lock()));
            let has_work = is_long || cleans();
            if !has_work || self.core.clock.now() >= begun + OPEN_TIMEOUT || self.core.tickets.is_over() {
                return;
            }
            self.core.background.wake_now();
            self.core.wait_for_progress(turn, Duration::from_millis(2));
        }
    }

    /// Reclaims space after a store's first commit, if the log is too large. This is needed because the open may have
    /// reclaimed nothing, and the process may end without closing the store.
    pub fn catch_up_at_first_commit(&self) {
        let is_left_by_open = self.core.options.is_store && self.tail_merge.follows_unclean();
        if self.keeps_too_much(1) || is_left_by_open && self.keeps_dead_log() {
            self.catch_up(self.core.options.stall_max / 2);
            self.state.lock().pace.is_catching_up = false;
        }
    }

    /// Reclaims space before a close, if the log is far too large. Otherwise a series of short-lived processes would
    /// leave more and more log, because each ends before its cleaner has reclaimed anything. If writes of a killed
    /// process may still reach the disks, the close must first wait for them. It does so only if the log has twice the
    /// size that usually triggers reclaiming here.
    pub fn catch_up(&self, timeout: Duration) {
        // Each open adds an epoch to the log, even without a commit.
        if self.only_reads() && !self.has_too_many_ranges(&self.replication.space_facts().kept) {
            return;
        }
        let begun = self.core.clock.now();
        let quiet = self.replication.space_facts().is_quiet;
        let settled = quiet || self.tail_merge.settles_in(begun).is_none();
        // If this process closes the volume soon after opening it, it may be one of many short-lived processes. The
        // dead log that they leave would add up, so tolerate less dead log.
        let is_short = begun < self.core.opened_at + self.core.options.merge_after;
        let is_strict = is_short || self.state.lock().pace.has_waited();
        let keeps_excess = || is_strict && settled && self.keeps_dead_log() || self.keeps_too_much(1);
        if !self.core.options.reclaim {
            return;
        }
        let is_too_large = if settled { keeps_excess() } else { self.keeps_too_much(2) };
        if !is_too_large || !quiet && !self.tail_merge.earlier().are_gone() {
            return;
        }
        self.state.lock().pace.is_catching_up = true;
        let mut from = begun;
        let mut pause = Duration::from_millis(2);
        if !quiet {
            if !settled {
                from = begun.max(self.core.opened_at.saturating_add(self.core.options.merge_after));
            }
            pause = Duration::from_millis(20);
            self.request_space();
        }
        let deadline = from
            .saturating_add(if quiet { CLOSE_TIMEOUT } else { CLOSE_TIMEOUT_AFTER_KILL })
            .min(begun.saturating_add(timeout));
        let makes_progress = |state: &CleanerState| {
            state.request.for_space
                || !state.pace.is_stuck() && (state.pace.idle_at.is_none() || state.pace.is_deferred)
        };
        let awaits_repair = || !quiet && self.replication.lock().repair().outcome().is_none();
        while keeps_excess() && makes_progress(&self.state.lock())
            || self.replication.space_facts().has_new_ranges_to_punch
            || awaits_repair()
        {
            let turn = self.core.progress.turn();
            if self.core.clock.now() >= deadline || self.core.tickets.is_over() {
                return;
            }
            self.core.background.wake_now();
            self.core.wait_for_progress(turn, pause);
        }
    }

    /// Whether the log exceeds the cleaner's usual target by more than [`DEAD_BYTES_TOLERATED`], even if all pages are
    /// live.
    fn keeps_dead_log(&self) -> bool {
        let SpaceFacts { kept, redo, .. } = self.replication.space_facts();
        let needed = self.needed_bytes(&self.state.lock());
        let bytes_max = self.live_bytes_max() / KEPT_PER_LIVE.1 * KEPT_PER_LIVE.0 + DEAD_BYTES_TOLERATED + needed;
        freed::bytes_in(&kept, Lsn::NONE, redo) > bytes_max
    }

    /// Whether the log exceeds its expected size by a factor of more than `times`. The expected size allows for live
    /// data, past states, and the log that is kept for the backup.
    fn keeps_too_much(&self, times: u64) -> bool {
        let SpaceFacts { kept, redo, .. } = self.replication.space_facts();
        let state = self.state.lock();
        let reserve = self.sizes(&state).reserve() - state.pace.allowance;
        let needed = self.needed_bytes(&state);
        drop(state);
        let bytes_max = 2 * self.live_bytes_max() + reserve + needed;
        let ranges_max = self.core.options.epochs_told as u64;
        freed::bytes_in(&kept, Lsn::NONE, redo) > bytes_max.saturating_mul(times)
            || kept.len() as u64 > times * ranges_max
    }
}
