//! Closes a volume. A close ends with the *clean mark*, which lets the next open skip recovery, and start its epoch at
//! the next block. No write may therefore be outstanding on any slot when the mark is written (I26).
//!
//! `Writer::close` first reclaims space. `Closing::step` then goes through these phases without blocking:
//!
//! 1. `Drain`: wait until all commits are acknowledged.
//! 2. `Checkpoint`: write a last checkpoint.
//! 3. `Coding`: erasure code cold log for a short time.
//! 4. `Copies`: wait for live slots that lack earlier log, as long as they make progress. Then stop all appends.
//! 5. `Stragglers`: wait until every live slot has the entire log, and no slot has a write outstanding.
//! 6. `GivingBack`: release the space that was preallocated ahead of the log.
//! 7. `Marking`: write the clean mark to at least four slots, and check the fence (I79).
//!
//! If the close fails or times out before the mark, the next open recovers as after a crash, and nothing acknowledged
//! is lost. A write that hangs with its disk prevents the mark, but the close still succeeds: all is durable on the others.

use crate::base::bugs::seeded_bug;
use crate::base::lsn::Lsn;
use crate::engine::writer::Writer;
use crate::engine::writer::lifecycle::close_copies::CopiesWait;
use crate::engine::writer::shared::WriterCore;
use crate::error::CloseError;
use std::ops::ControlFlow;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// How long a close waits for slots that lag behind the quorum. After that it ends without writing the clean mark.
const STRAGGLERS_MAX: Duration = Duration::from_secs(5);

/// How long a close waits for lagging slots to write their superblocks, so that a file copy of a cleanly closed volume
/// has six complete slots.
const MARKS_MAX: Duration = Duration::from_secs(1);

/// How long a close waits for space for its checkpoint while no work is in progress that could free any.
const STARVED_MAX: Duration = Duration::from_secs(2);

/// The most time that a close spends on erasure coding cold log.
const CODING_MAX: Duration = Duration::from_secs(1);

/// The number of steps that a close takes before it starts pausing between them. Most closes need fewer.
const QUICK_STEPS: u64 = 1000;

/// A close in progress.
pub(crate) struct Closing {
    deadline: Duration,
    phase: ClosePhase,
    /// Since when there has been no space for a checkpoint, and no work in progress that could free any.
    starved: Option<Duration>,
    /// The number of the first fence check after the close began. Even a close with nothing to write must detect a
    /// successor (I79).
    check: u64,
    /// Whether the close ends as soon as everything is durable, without a checkpoint or clean mark.
    only_drains: bool,
    /// How long the close waits at most for slots with gaps to be repaired.
    whole_max: Duration,
    /// Whether the last step found everything durable, and only unfinished calls on slots kept the clean mark back.
    waits_for_slots: bool,
}

enum ClosePhase {
    /// Waits until everything below the address is durable.
    Drain(Lsn),
    /// Writes the last changes to the page table.
    Checkpoint,
    /// Erasure codes cold log, at most until this time. Short-lived processes would otherwise never do so.
    Coding(Duration),
    /// Waits for live slots that lack earlier log.
    Copies(CopiesWait),
    /// Waits until every live slot has the entire log, and then for superblock writes in progress. The two values are
    /// the deadlines of these waits.
    Stragglers(Duration, Option<Duration>),
    /// Waits until the slots have released the space ahead of the log. The value is the deadline. This step precedes
    /// the clean mark, because the mark lets the next writer write in that space.
    GivingBack(Duration),
    /// Waits until four slots have the clean mark. The value is the deadline until which the close also waits for the
    /// other live slots.
    Marking(Duration),
}

/// The result to return while a phase of the close is still waiting. It is `None` to keep waiting, or an error once the
/// wait has timed out.
fn wait_or_fail(is_late: bool, why: &str) -> Option<Result<(), CloseError>> {
    if is_late { Some(Err(CloseError::NotClean(why.into()))) } else { None }
}

impl Closing {
    /// Starts a close. From here on, new commits are refused.
    pub fn begin(core: &WriterCore, timeout: Duration) -> Closing {
        core.reads.closed.store(true, Ordering::SeqCst);
        // A commit that started before the close and is still being appended holds the append lock. Wait for that lock,
        // so that the end of the log includes the last MTR.
        drop(core.log_buffer.lock());
        Closing {
            deadline: core.clock.now().saturating_add(timeout),
            phase: ClosePhase::Drain(core.log_buffer.tail()),
            starved: None,
            check: core.tickets.next_check(),
            only_drains: false,
            whole_max: core.options.whole_max,
            waits_for_slots: false,
        }
    }

    #[cfg(all(test, feature = "sim"))]
    pub fn set_whole_max(&mut self, time: Duration) {
        self.whole_max = time;
    }

    /// Advances the close as far as possible without waiting. Returns `None` if it must be called again.
    pub fn step(&mut self, writer: &Writer) -> Option<Result<(), CloseError>> {
        let now = writer.clock.now();
        let late = now >= self.deadline;
        self.waits_for_slots = false;
        writer.replication.poll();
        if let Some(ended) = writer.tickets.ended() {
            let durable = writer.tickets.vdl() >= writer.appender.appended();
            return Some(Err(if durable {
                CloseError::NotClean(ended.to_string())
            } else {
                CloseError::NotDurable(ended.to_string())
            }));
        }
        loop {
            match &mut self.phase {
                ClosePhase::Drain(tail) => {
                    let appended = writer.appender.appended();
                    if writer.log_buffer.published() < *tail || writer.tickets.vdl() < appended {
                        if late {
                            return Some(Err(CloseError::NotDurable("they were not acknowledged in time".into())));
                        }
                        return None;
                    }
                    if self.only_drains {
                        return Some(Ok(()));
                    }
                    writer.replication.lock().closing().begin();
                    self.phase = ClosePhase::Checkpoint;
                }
                ClosePhase::Checkpoint => {
                    if writer.checkpointer.has_work() && !writer.key_store().is_locked() {
                        match self.drive_checkpoint(writer, now) {
                            ControlFlow::Continue(()) => continue,
                            ControlFlow::Break(result) => return result,
                        }
                    }
                    self.phase = ClosePhase::Coding(now + CODING_MAX.min(self.deadline.saturating_sub(now) / 4));
                }
                &mut ClosePhase::Coding(until) => {
                    if writer.replication.lock().code_in_close(now, until) {
                        return None;
                    }
                    self.phase =
                        ClosePhase::Copies(CopiesWait::begin(writer.clock.now(), self.whole_max, self.deadline));
                }
                ClosePhase::Copies(wait) => {
                    if !wait.is_over(&writer.core, &writer.replication) {
                        return None;
                    }
                    // Shutting the log buffer also stops the background thread's fillers. That is necessary because,
                    // after a clean close, the next epoch starts at the next block.
                    let next = ClosePhase::Stragglers(self.deadline.min(now + STRAGGLERS_MAX), None);
                    seeded_bug!(AppendAfterClean: {
                        self.phase = next;
                        continue;
                    });
                    writer.log_buffer.lock().shut();
                    self.phase = next;
                }
                &mut ClosePhase::Stragglers(until, marks) => {
                    let next_page = writer.appender.next_page();
                    let mut replicator = writer.replication.lock();
                    if !replicator.closing().is_clean() {
                        self.waits_for_slots = true;
                        return wait_or_fail(now >= until, "a slot still has writes in progress");
                    }
                    // A slot that is still writing an older superblock would not get the clean mark.
                    let by = marks.unwrap_or(self.deadline.min(now + MARKS_MAX));
                    if replicator.superblocks().is_writing() && now < by {
                        self.phase = ClosePhase::Stragglers(until, Some(by));
                        return None;
                    }
                    replicator.closing().give_back_space(next_page);
                    self.phase = ClosePhase::GivingBack(until);
                }
                &mut ClosePhase::GivingBack(until) => {
                    let mut replicator = writer.replication.lock();
                    let waits = replicator.closing().gives_back_space();
                    seeded_bug!(CleanUnderGivingBack: waits = false);
                    if waits {
                        self.waits_for_slots = true;
                        let why = "a slot is still releasing the space reserved ahead of the log";
                        return wait_or_fail(now >= until, why);
                    }
                    // A slot may have rejoined meanwhile, and be receiving the log that it lacks.
                    let quiet = replicator.closing().is_clean();
                    seeded_bug!(CleanBesideRejoin: quiet = true);
                    if !quiet {
                        self.phase = ClosePhase::Stragglers(until, None);
                        continue;
                    }
                    // With synchronous commit, the last filler record may still be on its way to the bucket. Wait for
                    // it, because the clean mark must not place the end of the log before that record.
                    if writer.tickets.vdl() < replicator.quorum().vdl() {
                        return wait_or_fail(late, "the bucket has not accepted the last record");
                    }
                    // The clean mark asserts that the last checkpoint includes all changes.
                    if writer.key_store().is_locked() && !writer.follows_clean {
                        return Some(Err(CloseError::NotClean("a checkpoint needs the key".into())));
                    }
                    replicator.superblocks().begin_round(None, Some(writer.tickets.vdl()));
                    self.phase = ClosePhase::Marking(self.deadline.min(now + MARKS_MAX));
                }
                &mut ClosePhase::Marking(by) => {
                    if !writer.tickets.is_clear(self.check) {
                        writer.replication.check_fence();
                    }
                    let mut replicator = writer.replication.lock();
                    return match replicator.superblocks().round() {
                        Some(true) if !writer.tickets.is_clear(self.check) => {
                            wait_or_fail(late, "the slots' claims could not be read")
                        }
                        Some(true) if replicator.superblocks().is_writing() && now < by => None,
                        Some(true) => Some(Ok(())),
                        Some(false) => {
                            Some(Err(CloseError::NotClean("fewer than four slots could be marked as closed".into())))
                        }
                        None => wait_or_fail(late, "marking the slots as closed took too long"),
                    };
                }
            }
        }
    }

    /// Advances the checkpoint that the close writes. Returns `Continue` if the checkpoint has ended. Otherwise returns
    /// `Break` with the value that `step` should return.
    fn drive_checkpoint(&mut self, writer: &Writer, now: Duration) -> ControlFlow<Option<Result<(), CloseError>>> {
        // Detect a checkpoint that cannot finish for lack of space. There are two signs. An attempt to advance the
        // checkpoint appends nothing. And both before and after that attempt, the disks are full and no work in
        // progress could free space.
        let starved = writer.is_starved();
        let before = writer.appender.appended();
        writer.checkpointer.begin();
        if !writer.checkpointer.drive() && !writer.tickets.is_over() {
            return ControlFlow::Continue(());
        }
        // Space may still become available, if the cleaner is punching log that the previous checkpoint has freed.
        let comes = writer.cleaner.punches_now(now);
        let starved = starved && !comes && writer.is_starved() && writer.appender.appended() == before;
        // Do not fail at once: a full slot is retried after a pause, and may have space by then.
        self.starved = if starved { self.starved.or(Some(now)) } else { None };
        let starved = self.starved.is_some_and(|since| now >= since.saturating_add(STARVED_MAX));
        let why = match (now >= self.deadline, starved) {
            (_, true) => "there is no space for the last checkpoint",
            (true, _) => "the last checkpoint took too long",
            _ => return ControlFlow::Break(None),
        };
        ControlFlow::Break(Some(Err(CloseError::NotClean(why.into()))))
    }
}

impl Writer {
    /// Whether fewer than four slots have space, and no work is in progress that could free any.
    fn is_starved(&self) -> bool {
        let mut replicator = self.replication.lock();
        replicator.closing().is_starved() && self.tickets.vdl() >= self.appender.appended()
    }

    /// Closes a volume that will never be opened again, and so needs no checkpoint or clean mark. Pending commits are
    /// still acknowledged.
    pub fn close_for_good(&self, timeout: Duration) -> Result<(), CloseError> {
        let mut closing = Closing::begin(self, timeout);
        closing.only_drains = true;
        self.replication.check_fence();
        self.finish_closing(&mut closing)
    }

    /// Closes the volume, within `timeout`. Returns whether it has the clean mark.
    pub fn close(&self, timeout: Duration) -> Result<bool, CloseError> {
        // Reclaim space for a limited time. The next writer frees the rest.
        self.cleaner.free_unused(timeout / 2);
        self.cleaner.catch_up(timeout / 2);
        let mut closing = Closing::begin(self, timeout);
        match self.finish_closing(&mut closing) {
            Err(CloseError::NotClean(_)) if closing.waits_for_slots && self.replication.is_still_writer(MARKS_MAX) => {
                Ok(false)
            }
            closed => closed.map(|()| true),
        }
    }

    fn finish_closing(&self, closing: &mut Closing) -> Result<(), CloseError> {
        let mut steps = 0;
        loop {
            let mut turn = self.progress.turn();
            if let Some(result) = closing.step(self) {
                return result;
            }
            // Each attempt to advance the close changes the progress counter, so a wait on the counter's earlier value
            // returns at once. After the first few attempts, reread the counter so that the wait really pauses.
            // Otherwise this loop would keep a core busy while it waits for a bucket or a slow disk.
            steps += 1;
            if steps > QUICK_STEPS || self.backup.mode().lease().is_some() {
                turn = self.progress.turn();
            }
            self.wait_for_progress(turn, Duration::from_millis(2));
        }
    }
}
