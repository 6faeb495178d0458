//! The background thread of an open volume: it drives checkpoints, cleaning, repair and rejoining slots, delivers
//! events, and appends the filler after idle time. With nothing due it sleeps until it is woken.

use crate::engine::writer::Writer;
use crate::engine::writer::monitor::conditions::Surroundings;
use crate::engine::writer::replication::{AGAIN, or_end};
use crate::engine::writer::wake::SOON;
use std::sync::Arc;
use std::time::Duration;

/// How often a waiting checkpoint is polled.
const CHECKPOINT: Duration = Duration::from_millis(2);
/// A volume is idle if nothing is due for this long.
const IDLE_MIN: Duration = Duration::from_secs(5);

/// Runs until the volume is closed.
pub(super) fn run(w: &Writer, surroundings: &Surroundings) {
    or_end(&Arc::downgrade(&w.replication), || {
        loop {
            let begun = w.background.begun();
            w.forks.sweep(surroundings.azs.as_ref());
            let most = w.conditions.after_turn(|| w.housekeep(), surroundings);
            if most.is_none_or(|most| most >= IDLE_MIN) {
                w.replicator().close_idle_files();
            }
            if !w.background.sleep(most, begun) {
                return;
            }
        }
    });
}

impl Writer {
    /// Runs one turn of the background thread, which does all work that is due. Returns the time until the next turn,
    /// or `None` if no timer is pending.
    pub fn housekeep(&self) -> Option<Duration> {
        let now = self.clock.now();
        let (next_tick, busy) = {
            let mut engine = self.replication.lock();
            self.replication.hand_over_bad_copies(&mut engine);
            // An idle volume makes no fence checks by itself, but watches must learn that the writer is fenced.
            if self.notices.is_used() && !self.tickets.is_over() && engine.has_seen_claim() {
                engine.want_fence_check();
            }
            engine.tick(now);
            self.reads.pages.reader.source.set_read_last(engine.replicas().read_last());
            (engine.next_tick(), engine.replicas().is_busy())
        };
        self.replication.notify();
        let told = self.replication.deliver_events();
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
        // The background thread sends the commits that no thread waits for, so it runs often while commits are made.
        due.push(self.appender.append_idle_filler(now).map(|d| d.min(SOON)));
        due.push(reclaim);
        due.push(self.replication.coding_due_in(now));
        due.push(views);
        due.push(self.backup.turn(now));
        due.push(checkpoint.then_some(CHECKPOINT));
        due.push((busy || !told).then_some(SOON));
        // A waiting task, unlike a waiting thread, does not run the replicator.
        due.push(self.tickets.any().then_some(AGAIN));
        due.into_iter().flatten().min().map(|d| d.max(Duration::from_millis(1)))
    }
}
