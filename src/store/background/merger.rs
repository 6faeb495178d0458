//! Decides when journals and sorted runs are merged, and by which thread. A store runs a merge thread as long as it has
//! a journal or a sorted run.

use crate::base::backoff::Backoff;
use crate::base::clock;
use crate::base::locks::{Condvar, Mutex, MutexGuard};
use crate::base::lsn::Lsn;
use crate::engine::disk::limits::start_thread;
use crate::engine::writer::cleaner::FreeingFor;
use crate::engine::writer::pacer::{self, PAUSE, Pace};
use crate::engine::writer::tickets::Parked;
use crate::health::condition::ConditionKind;
use crate::store::background::free::Freeing;
use crate::store::background::lifetime::{Lifetime, WeakComponent};
use crate::store::background::merge::{JournalMerge, MergeStep, MergeWorker};
use crate::store::background::merge_failure::{JournalsLeft, MergeFailure};
use crate::store::background::run_merge::RunMerger;
use crate::store::background::run_rules::RunRules;
use crate::store::buffer::pace::{AGE_MAX, IDLE_TIMEOUT};
use crate::store::error::StoreError;
use crate::store::locks::StoreLocks;
use crate::store::locks::state::CommitState;
use crate::volume::Volume;
use crossbeam_channel::Receiver;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

/// The merge thread's first pause after an unsuccessful merge step. A step is unsuccessful if it fails, or has to move
/// unmerged entries to a newer journal. Each further such step doubles the pause.
const RETRY_DELAY_MIN: Duration = Duration::from_millis(250);
const RETRY_DELAY_MAX: Duration = Duration::from_secs(30);
/// The longest pause after a merge step found the volume full. Such a step fails at little cost.
const RETRY_DELAY_IF_FULL_MAX: Duration = Duration::from_secs(4);
/// A commit that waits for a merge of journals checks the merge's progress after this time, even if it was not woken.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// How far a merge must move the buffered entries before it returns: only out of the journals, or all the way into
/// their tables' trees.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum MergeDepth {
    /// The merge empties the journals, but their entries may stay in sorted runs.
    OutOfJournals,
    IntoTrees,
}

/// The merges of journals and of sorted runs that are in progress.
struct MergeWork {
    journal: Option<JournalMerge>,
    runs: RunMerger,
    /// Whether the last step of merging a journal failed. A failed merge of sorted runs does not set this, so that it
    /// does not hold up the journals.
    is_stuck: bool,
}

impl MergeWork {
    /// Makes one merge step. Journals are merged before sorted runs, unless the merges of runs have fallen behind.
    /// While the store is closing, runs are left to the next writer.
    fn step(&mut self, merger: &Merger, before: Lsn, depth: MergeDepth, pace: Pace) -> Result<MergeStep, StoreError> {
        let MergeWork { journal, runs, is_stuck } = self;
        runs.pace = pace;
        runs.rules = if merger.is_eager.load(Ordering::Relaxed) { RunRules::EAGER } else { RunRules::USUAL };
        let with_runs = before.is_none() && merger.leaves_journals.get().is_none();
        if with_runs && runs.is_behind() && runs.step(before)? {
            return Ok(MergeStep::Progressed);
        }
        let done = journal.as_ref().map_or(0, |merge| merge.done);
        let is_newer = journal.as_ref().is_some_and(|merge| !before.is_none() && merge.made_at >= before);
        let step = if is_newer { Ok(MergeStep::Idle) } else { merger.worker.step(journal, before, runs.rules, pace) };
        *is_stuck = step.is_err();
        let step = step?;
        let merged_keys = match journal {
            Some(merge) if with_runs => merge.done.saturating_sub(done),
            _ => 0,
        };
        runs.owe(merged_keys);
        let should_continue = matches!(step, MergeStep::Idle) && (with_runs || depth == MergeDepth::IntoTrees);
        Ok(if should_continue && runs.step(before)? { MergeStep::Progressed } else { step })
    }
}

/// Decides when journals are merged, and reports a merge that is stuck.
pub(crate) struct Merger {
    volume: Volume,
    locks: Arc<StoreLocks>,
    lifetime: Arc<Lifetime>,
    freeing: Arc<Freeing>,
    worker: MergeWorker,
    /// If set, even small tables get sorted runs.
    pub is_eager: AtomicBool,
    /// Notifies waiting commits that the merge has progressed, or is stuck.
    moved: Condvar,
    /// The merge step lock. It is held during a step, and taken before the tree lock.
    work: Mutex<MergeWork>,
    sleeper: Arc<Parked>,
    /// A channel that is disconnected when the merge thread ends.
    ended: Mutex<Option<Receiver<()>>>,
    /// The reason why the merge is stuck, if any. Locked after the commit lock.
    failure: Mutex<MergeFailure>,
    /// The number of commits that have removed tables or many buffered entries.
    removals: AtomicU64,
    /// Whether keys were removed from a full volume since a commit last asked for space.
    has_removed_keys: AtomicBool,
    /// Whether closing the store leaves the journals for the next writer to merge. Decided once, when the close begins.
    leaves_journals: OnceLock<bool>,
}

impl Merger {
    pub fn new(
        volume: Volume,
        locks: Arc<StoreLocks>,
        lifetime: Arc<Lifetime>,
        freeing: Arc<Freeing>,
        worker: MergeWorker,
    ) -> Merger {
        let runs = RunMerger::new(volume.clone(), locks.clone(), freeing.clone(), worker.shrinker.clone());
        Merger {
            volume,
            locks,
            lifetime,
            freeing,
            worker,
            is_eager: AtomicBool::default(),
            moved: Condvar::new(),
            work: Mutex::new(MergeWork { journal: None, runs, is_stuck: false }),
            sleeper: Arc::new(Parked::new()),
            ended: Mutex::default(),
            failure: Mutex::default(),
            removals: AtomicU64::default(),
            has_removed_keys: AtomicBool::default(),
            leaves_journals: OnceLock::new(),
        }
    }

    /// Blocks merge steps until the guard is dropped.
    #[cfg(test)]
    pub fn hold(&self) -> impl Sized {
        self.work.lock()
    }

    /// Retries a stuck merge at once, because a commit may have removed the entries that could not be merged.
    pub fn note_removal(&self) {
        self.removals.fetch_add(1, Ordering::SeqCst);
        self.sleeper.unpark();
    }

    /// Records that a commit removed keys from a full volume. Such commits may be frequent, so the merge thread is not
    /// woken.
    pub fn note_removed_keys(&self, keys: u32) {
        self.worker.shrinker.note_removed(keys);
        self.has_removed_keys.store(true, Ordering::SeqCst);
    }

    fn removals(&self) -> u64 {
        self.removals.load(Ordering::SeqCst)
    }

    /// Wakes the merge thread so that it exits, once the store has no handle left. Returns a channel that is
    /// disconnected when the thread has exited.
    pub fn end(&self) -> Option<Receiver<()>> {
        self.sleeper.unpark();
        self.ended.lock().take()
    }

    /// Makes one merge step for the journals older than `before`. If `before` is `Lsn::NONE`, the step may merge any
    /// journal that takes no more entries, or any sorted runs that are due. Returns whether there was work. The caller
    /// holds no lock.
    pub fn merge_some(&self, before: Lsn) -> Result<bool, StoreError> {
        self.step_and_report(Pace::FullSpeed, before, MergeDepth::OutOfJournals)
            .map(|step| !matches!(step, MergeStep::Idle))
    }

    fn step_and_report(&self, pace: Pace, before: Lsn, depth: MergeDepth) -> Result<MergeStep, StoreError> {
        self.locks.check_here()?;
        self.freeing.reserve.ensure_sized();
        let mut work = self.work.lock();
        let removals = self.removals();
        let step = work.step(self, before, depth, pace);
        let mut state = self.locks.lock_newest();
        if !matches!(step, Ok(MergeStep::Idle)) {
            if let Some(journals) = &mut state.journals {
                journals.is_stuck = work.is_stuck;
            }
            self.moved.notify_all();
        }
        drop(self.report_merge(&state, |failure| match &step {
            Ok(MergeStep::Idle) => (),
            Ok(MergeStep::Ended(Some(reason))) => {
                failure.note_progress();
                failure.note_carried_over(reason.clone(), self.volume.appended(), removals);
            }
            Ok(_) => failure.note_progress(),
            Err(e) => failure.note_failure(e.to_string(), removals),
        }));
        drop(state);
        // Unlock fairly, so that the merge thread and a waiting caller take turns.
        MutexGuard::unlock_fair(work);
        step
    }

    /// Drops the recorded merge errors that no longer apply to the newest state, and calls `change` on the record. Then
    /// sets or clears the `MergeStuck` condition accordingly.
    fn report_merge(
        &self,
        state: &CommitState,
        change: impl FnOnce(&mut MergeFailure),
    ) -> MutexGuard<'_, MergeFailure> {
        let mut failure = self.failure.lock();
        let was_active = failure.is_active();
        let journals = match &state.journals {
            Some(journals) if was_active => Some(JournalsLeft {
                oldest: journals.layers().0.first().map(|layer| journals.made_at(&layer.buffer.journal)),
                has_work: !journals.closed.is_empty() || journals.has_runs,
            }),
            _ => None,
        };
        failure.follow(self.volume.begin().timeline(), journals);
        change(&mut failure);
        if was_active || failure.is_active() {
            // Clear the `MergeStuck` condition if the writer has stopped, because a stopped writer reports a condition
            // of its own.
            let is_watched = self.volume.takes_writes() && !self.lifetime.is_over();
            let cause = if is_watched { failure.cause() } else { None };
            self.volume.report(ConditionKind::MergeStuck, cause);
        }
        failure
    }

    /// Tries to gain space for a commit that has found the volume full: by freeing pages, by merging (unless the merge
    /// is stuck), or by rewriting leaves without their removed keys. Returns whether space was freed since the caller
    /// read `steps`, the number of freeing steps so far.
    pub fn try_gain_space(&self, steps: u64) -> bool {
        self.freeing.reserve.resize_if_due();
        if self.freeing.try_free_space(steps) {
            return true;
        }
        let has_removed_keys = self.has_removed_keys.swap(false, Ordering::SeqCst);
        let is_stuck = !has_removed_keys && self.failure.lock().is_unchanged(self.removals());
        let before = self.volume.appended();
        // Merge all journals. Then merge sorted runs, but stop as soon as some pages have been freed. An error is
        // reported as the `MergeStuck` condition.
        let mut should_continue = !is_stuck && self.merge_all(MergeDepth::OutOfJournals).is_ok();
        while should_continue && self.freeing.steps() == steps {
            let step = self.step_and_report(Pace::FullSpeed, before, MergeDepth::IntoTrees);
            should_continue = matches!(step, Ok(MergeStep::Progressed | MergeStep::Ended(_)));
        }
        // Ignore errors here: the volume then stays full, and the commit reports that.
        self.freeing.try_free_space(steps)
            || matches!(self.worker.shrinker.gain_space(), Ok(true))
            || self.freeing.steps() != steps
    }

    /// Makes up to `steps` merge steps for a commit, and stops once at most `journals_left` journals remain. The caller
    /// holds no lock.
    pub fn pay(&self, steps: u64, journals_left: usize) -> Result<(), StoreError> {
        // If the merge is stuck, do not retry it here. The merge thread retries it after a pause.
        if self.failure.lock().is_unchanged(self.removals()) {
            return Ok(());
        }
        for _ in 0..steps {
            let should_continue = match self.step_and_report(Pace::FullSpeed, Lsn::NONE, MergeDepth::OutOfJournals)? {
                MergeStep::Progressed => true,
                MergeStep::Ended(None) => {
                    self.locks.lock_newest().journals.as_ref().is_some_and(|all| all.layers().0.len() > journals_left)
                }
                MergeStep::Ended(Some(_)) | MergeStep::Idle => false,
            };
            if !should_continue {
                break;
            }
        }
        // Save the progress of run merges, because the process may exit without a close.
        self.work.lock().runs.save_progress()
    }

    /// Calls `write`. While `write` fails because the volume is full, tries to gain space by freeing pages or merging,
    /// and retries if that has helped. The caller holds no lock.
    pub fn retry_while_full<R>(&self, mut write: impl FnMut() -> Result<R, StoreError>) -> Result<R, StoreError> {
        loop {
            let steps = self.freeing.steps();
            match write() {
                Err(e) if e.is_full() && self.try_gain_space(steps) => (),
                written => return written,
            }
        }
    }

    /// Makes one step of merging the journals older than `before`, or else one step of freeing pages. Returns whether
    /// it made progress. After an error the unfinished work stays listed in the catalog, and `Store::wait_freed`
    /// reports why.
    pub fn merge_or_free(&self, before: Lsn, purpose: FreeingFor) -> bool {
        let is_close = purpose == FreeingFor::Close;
        let leaves_journals = is_close && *self.leaves_journals.get_or_init(|| self.worker.is_worth_leaving());
        if is_close && self.locks.check_here().is_ok() {
            // Save how far the merges of sorted runs have come. If saving fails, the next writer only repeats a few
            // merge steps.
            drop(self.work.lock().runs.save_progress());
        }
        let depth = if is_close { MergeDepth::OutOfJournals } else { MergeDepth::IntoTrees };
        let has_progressed = !leaves_journals
            && matches!(
                self.step_and_report(Pace::FullSpeed, before, depth),
                Ok(MergeStep::Progressed | MergeStep::Ended(_))
            )
            || matches!(self.freeing.free_some(), Ok(true));
        if !has_progressed {
            self.freeing.reserve.resize_if_due();
        }
        has_progressed
    }

    /// Merges everything that was committed before the call.
    pub fn merge_all(&self, depth: MergeDepth) -> Result<(), StoreError> {
        let before = self.volume.appended();
        while !matches!(self.step_and_report(Pace::FullSpeed, before, depth)?, MergeStep::Idle) {}
        Ok(())
    }

    /// Starts or wakes the merge thread. Does nothing in a simulated volume, where commits trigger the merge steps.
    pub fn merge_soon(self: &Arc<Self>, state: &mut CommitState) {
        if self.volume.is_driven() || state.journals.as_ref().is_some_and(|journals| journals.is_empty()) {
            return;
        }
        let sleeper = self.sleeper.clone();
        if state.has_merger {
            return sleeper.unpark();
        }
        let merger = self.lifetime.unpinned(self);
        let (running, ended) = crossbeam_channel::bounded::<()>(0);
        let run = move || {
            // Dropping this signals that the thread has ended. It is dropped last, when the thread no longer keeps the
            // volume open.
            let _running = running;
            pacer::mark_background_thread();
            let now = clock::now();
            let mut thread = MergerThread {
                merger,
                seen: (Lsn::NONE, 0, now),
                backoff: Backoff::new(RETRY_DELAY_MIN, RETRY_DELAY_MAX),
                paused_until: now,
                has_failed: false,
                has_ended: false,
            };
            while let Some(pause) = thread.run_once() {
                if !pause.is_zero() {
                    sleeper.park(pause);
                }
            }
        };
        // If the merge thread cannot be started, commits do the merging when they have to.
        if start_thread("quorate-merge", 1 << 20, Duration::ZERO, run).is_ok() {
            state.has_merger = true;
            *self.ended.lock() = Some(ended);
        }
    }

    /// Waits until the merge thread has made another step, or makes that step itself if the thread will not. If the
    /// step fails, the merge is marked as stuck, and commits stop waiting for it.
    pub fn wait_for_merge(self: &Arc<Self>, mut state: MutexGuard<'_, CommitState>) {
        if !state.has_merger && self.volume.takes_writes() {
            self.merge_soon(&mut state);
        }
        if state.has_merger && self.leaves_journals.get() != Some(&true) {
            self.moved.wait_for(&mut state, POLL_INTERVAL);
        } else {
            drop(state);
            drop(self.merge_some(Lsn::NONE));
        }
    }
}

/// The state that the merge thread keeps between iterations.
struct MergerThread {
    merger: WeakComponent<Merger>,
    /// For noticing that commits have paused: the LSN at which the open journal was created, its number of entries, and
    /// when it was first seen with that number.
    seen: (Lsn, u32, Instant),
    /// How long the merge thread pauses after failed merge steps, and when its current pause ends.
    backoff: Backoff,
    paused_until: Instant,
    /// Whether the last merge step failed. After a failure, the merge thread pauses all merging. A step that only moved
    /// unmergeable entries to a newer journal is no failure: it delays only the merge of that journal.
    has_failed: bool,
    /// Whether the merge thread has already cleared `has_merger`, which tells commits that it no longer runs.
    has_ended: bool,
}

impl MergerThread {
    fn pause_for(&mut self, delay_max: Duration) {
        self.paused_until = clock::now() + self.backoff.advance().min(delay_max);
        self.backoff.set_limit(delay_max);
    }

    /// Does the merge thread's work that is due. Returns how long to wait before the next call, or None if the thread
    /// must end.
    fn run_once(&mut self) -> Option<Duration> {
        let merger = self.merger.pin()?;
        let now = clock::now();
        let mut state = merger.locks.lock_newest();
        let failure = merger.report_merge(&state, |_| ());
        let waits = now < self.paused_until && failure.is_unchanged(merger.removals());
        if !failure.is_active() {
            self.backoff.reset();
        }
        drop(failure);
        let is_over = merger.lifetime.is_over() || !merger.volume.takes_writes();
        if is_over || state.journals.as_ref().is_some_and(|journals| journals.is_empty()) {
            state.has_merger = false;
            self.has_ended = true;
            return None;
        }
        if merger.leaves_journals.get() == Some(&true) {
            return Some(IDLE_TIMEOUT);
        }
        if waits && (self.has_failed || state.journals.as_ref().is_some_and(|journals| journals.closed.is_empty())) {
            // Sleep only briefly and then check again, because a rewind does not wake the merge thread.
            return Some(IDLE_TIMEOUT.min(self.paused_until - now));
        }
        let mut before = Lsn::NONE;
        if let Some(journals) = state.journals.as_ref().filter(|journals| journals.closed.is_empty())
            && let Some(open) = &journals.open
        {
            if (self.seen.0, self.seen.1) != (open.buffer.journal.made_at, open.buffer.len()) {
                self.seen = (open.buffer.journal.made_at, open.buffer.len(), now);
            }
            if now - self.seen.2 >= IDLE_TIMEOUT || now.saturating_duration_since(open.opened_at) >= AGE_MAX {
                before = open.buffer.journal.made_at + 1;
            } else if !journals.has_runs {
                return Some(IDLE_TIMEOUT / 4);
            }
        }
        let has_runs = state.journals.as_ref().is_some_and(|journals| journals.has_runs);
        let may_be_empty = state.journals.is_none();
        let lag = state.journals.as_ref().map_or(1.0, |journals| journals.merge_lag(&merger.volume));
        drop(state);
        let pace = merger.volume.pace(lag);
        if pace == Pace::Wait {
            return Some(PAUSE);
        }
        let step = merger.step_and_report(pace, before, MergeDepth::OutOfJournals);
        if matches!(step, Ok(MergeStep::Progressed)) {
            merger.volume.note_step(pace, lag);
        }
        self.has_failed = step.is_err() && (may_be_empty || merger.work.lock().is_stuck);
        match step {
            // A state without a catalog has no journal.
            Ok(MergeStep::Idle) if may_be_empty => drop(merger.locks.lock_newest().journals(&merger.volume)),
            Ok(MergeStep::Idle) if has_runs => return Some(IDLE_TIMEOUT / 4),
            Err(e) if e.is_full() => self.pause_for(RETRY_DELAY_IF_FULL_MAX),
            Ok(MergeStep::Ended(Some(_))) | Err(_) => self.pause_for(RETRY_DELAY_MAX),
            Ok(_) => (),
        }
        Some(Duration::ZERO)
    }
}

impl Drop for MergerThread {
    /// If the merge thread has panicked, records that it no longer runs, so that commits do the merging or start
    /// another thread.
    fn drop(&mut self) {
        if let Some(merger) = self.merger.pin()
            && !self.has_ended
        {
            merger.locks.lock_newest().has_merger = false;
        }
    }
}
