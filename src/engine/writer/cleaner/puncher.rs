//! Asks the slots to punch freed log, once no view and no member needs it. Also limits what readers hold.

use super::RETRY_DELAY;
use crate::base::bugs::seeded_bug;
use crate::base::lsn::Lsn;
use crate::engine::writer::cleaner::state::CleanerState;
use crate::engine::writer::member_holds::Members;
use crate::engine::writer::replication::Replication;
use crate::engine::writer::shared::WriterCore;
use crate::health::event::Event;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// How soon slots that could not punch are asked again.
const PUNCH_RETRY_DELAY: Duration = Duration::from_millis(50);

/// Passes freed ranges of the log to the slots for punching.
pub(super) struct Puncher {
    core: Arc<WriterCore>,
    replication: Arc<Replication>,
    members: Arc<Members>,
    /// True if the last writer was killed, or left log whose copies must still be compared.
    follows_unclean: bool,
    /// Whether a request for space was pending at the last call.
    was_requested: AtomicBool,
}

impl Puncher {
    pub fn new(
        core: Arc<WriterCore>,
        replication: Arc<Replication>,
        members: Arc<Members>,
        follows_unclean: bool,
    ) -> Puncher {
        Puncher { core, replication, members, follows_unclean, was_requested: AtomicBool::new(false) }
    }

    /// Hands freed ranges to the slots to be punched, unless a view needs them. Returns how long until the next
    /// attempt.
    pub fn punch(&self, state: &mut CleanerState, now: Duration) -> Option<Duration> {
        let waits_for_views = state.queue.held() > 0;
        seeded_bug!(PunchUnderView: waits_for_views = false);
        let of_members = match self.members.oldest_held(&self.core, now) {
            // A member still needs log that earlier writers freed. Punch nothing, because any punch request would make
            // the slots punch that older log too.
            Some(0) if !state.request.for_space => return Some(RETRY_DELAY),
            held => held.map(|generation| generation.saturating_sub(1)),
        };
        let oldest = if waits_for_views { self.oldest_map().into_iter().chain(of_members).min() } else { None };
        let runs = state.queue.take_punchable(oldest);
        if state.queue.held() > self.core.options.view_bytes || state.queue.held() > 0 && state.request.is_for_commit()
        {
            self.end_member_holds();
        }
        let mut replicator = self.replication.lock();
        replicator.punching().add(&runs);
        // Readers give way to a commit that has no space, and to the removal of log with older keys.
        let is_needed = state.request.is_for_commit() || state.request.is_resealing;
        let time_max = if is_needed { Duration::ZERO } else { self.core.options.view_time };
        if let Some(lsn) = replicator.punching().overrule_readers(now, time_max, self.core.options.view_bytes) {
            replicator.report(Event::HoldEnded { lsn });
        }
        let is_new_request =
            !self.was_requested.swap(state.request.for_space, Ordering::Relaxed) && state.request.for_space;
        let retry_in = replicator.punching().retry_held(now, is_new_request);
        if !replicator.punching().is_busy() {
            return retry_in.or((state.queue.held() > 0).then_some(RETRY_DELAY));
        }
        // A new writer normally punches all freed ranges again, in case an earlier process missed some. After a clean
        // close it puts this off, so that a short-lived process is spared the work.
        let from = self.core.opened_at + self.core.options.merge_after;
        if now < from && !state.request.for_space && !state.request.is_resealing {
            let facts = replicator.space_facts();
            let is_due = facts.has_new_ranges_to_punch || self.follows_unclean && facts.is_quiet;
            if !is_due {
                return Some(from - now);
            }
        }
        replicator.punch(now);
        Some(PUNCH_RETRY_DELAY)
    }

    /// Whether a slot can punch now.
    pub fn is_ready(&self, now: Duration) -> bool {
        self.replication.lock().punching().is_ready(now)
    }

    /// The generation of the oldest page index that a view needs.
    fn oldest_map(&self) -> Option<u64> {
        let views = self.core.reads.views.lock().oldest();
        views.iter().filter_map(|view| view.map()).map(|map| map.generation).min()
    }

    /// Stops keeping freed log for readers, because a commit has no space. Returns whether any was kept.
    pub fn end_reader_holds(&self) -> bool {
        let ended = self.replication.lock().punching().overrule_readers(Duration::ZERO, Duration::ZERO, 0);
        self.report_end(ended)
    }

    /// Stops keeping freed log for members, because space is short. Returns whether any was kept.
    pub fn end_member_holds(&self) -> bool {
        self.report_end(self.members.end_holds())
    }

    fn report_end(&self, ended: Option<Lsn>) -> bool {
        let Some(lsn) = ended else { return false };
        self.replication.lock().report(Event::HoldEnded { lsn });
        true
    }
}
