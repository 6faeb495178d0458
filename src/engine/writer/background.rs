//! The background thread of an open volume: it drives checkpoints, cleaning, repair and rejoining slots, delivers
//! events, and appends the filler and probes the disks after idle time. With nothing due it sleeps until it is woken.

use crate::engine::writer::Writer;
use crate::engine::writer::monitor::conditions::Surroundings;
use crate::engine::writer::replication::{TICK_INTERVAL, or_end};
use crate::engine::writer::wake::SOON;
use std::sync::Arc;
use std::time::Duration;

/// How often the background thread tries to continue a checkpoint that is waiting.
const CHECKPOINT_POLL_INTERVAL: Duration = Duration::from_millis(2);
/// A volume counts as idle if its background thread has no work due for this long.
const IDLE_MIN: Duration = Duration::from_secs(5);

/// The background thread's main loop. It runs until the volume is closed.
pub(super) fn run(writer: &Writer, surroundings: &Surroundings) {
    or_end(&Arc::downgrade(&writer.replication), || {
        loop {
            let begun = writer.background.begun();
            writer.forks.sweep(surroundings.azs.as_ref());
            let probe = surroundings.azs.as_ref().and_then(|_| writer.replicator().probe_if_idle(writer.clock.now()));
            let timeout = writer.conditions.after_turn(|| writer.housekeep(), surroundings);
            if timeout.is_none_or(|timeout| timeout >= IDLE_MIN) {
                writer.replicator().close_idle_files();
            }
            let timeout = timeout.into_iter().chain(probe).min();
            if !writer.background.sleep(timeout, begun) {
                return;
            }
        }
    });
}

impl Writer {
    /// Runs one pass (*turn*) of the background thread, which does all work that is due. Returns the time until the
    /// next pass, or `None` if no timer is pending.
    pub fn housekeep(&self) -> Option<Duration> {
        let now = self.clock.now();
        let (next_tick, busy) = {
            let mut replicator = self.replication.lock();
            self.replication.hand_over_bad_copies(&mut replicator);
            // An idle volume makes no fence checks by itself, but watches must learn that the writer is fenced.
            if self.notices.is_used() && !self.tickets.is_over() && replicator.has_seen_claim() {
                replicator.want_fence_check();
            }
            replicator.tick(now);
            self.reads.pages.reader.source.set_read_last(replicator.copies().read_last());
            (replicator.next_tick(), replicator.copies().is_busy())
        };
        self.replication.notify();
        let is_delivered = self.replication.deliver_events();
        let views = self.views.enforce(now);
        let is_for_coding = self.replication.coding_status().needs_checkpoint;
        if is_for_coding || self.checkpointer.is_due() {
            self.checkpointer.begin();
        }
        let rekeys = self.keys.step();
        let checkpoint = self.checkpointer.drive() || rekeys;
        if self.tickets.is_over() {
            return None;
        }
        let merge = self.tail_merge.run(now);
        let reclaim = self.cleaner.run(now);
        let scrub = self.replication.lock().repair().pace_scrub(self.clock.wall_us(), self.options.scrub_period);
        let mut due = vec![merge, next_tick.map(|t| t.saturating_sub(now)), scrub];
        // If no thread waits for a commit, the background thread must send that commit to the disks. So the background
        // thread runs often while commits are being made.
        due.push(self.appender.append_idle_filler(now).map(|d| d.min(SOON)));
        due.push(reclaim);
        due.push(self.replication.coding_due_in(now));
        due.push(views);
        due.push(self.backup.turn(now));
        due.push(checkpoint.then_some(CHECKPOINT_POLL_INTERVAL));
        due.push((busy || !is_delivered).then_some(SOON));
        // Keep waking up while commits wait, because a waiting async task, unlike a waiting thread, does not run the
        // replicator itself.
        due.push(self.tickets.any().then_some(TICK_INTERVAL));
        due.into_iter().flatten().min().map(|d| d.max(Duration::from_millis(1)))
    }
}
