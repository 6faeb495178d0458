//! The writer's side of a backup: the lag, the commits that wait for it, and the log that is kept for it. The shipper
//! runs in this process or in another one, and reports its progress by notes.

use crate::base::locks::Mutex;
use crate::base::lsn::Lsn;
use crate::config::backup::Late;
use crate::config::options::Options;
use crate::engine::checkpoint::freed::bytes_in;
use crate::engine::format::backup_note::BackupNote;
use crate::engine::quorum::epochs::EpochEntry;
use crate::engine::snapshots::unshipped;
use crate::engine::writer::checkpoint::Checkpointer;
use crate::engine::writer::monitor::commit_mode::CommitMode;
use crate::engine::writer::replication::Replication;
use crate::engine::writer::shared::WriterCore;
use crate::engine::writer::tickets::EndReason;
use crate::engine::writer::wake::Progress;
use crate::error::RemoteError;
use crate::health::BackupHealth;
use crate::health::event::Event;
use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

/// The maximum number of timestamps that are kept for log that is not yet in the bucket (`Lag::marks`). Beyond that,
/// adjacent ones are combined in pairs.
const MARKS_MAX: usize = 1024;
#[cfg(feature = "backup")]
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// How long an open waits for a bucket that does not answer.
#[cfg(feature = "backup")]
const VERDICT_TIMEOUT: Duration = Duration::from_secs(2);

pub(crate) struct BackupWatch {
    mode: CommitMode,
    core: Arc<WriterCore>,
    replication: Arc<Replication>,
    checkpointer: Arc<Checkpointer>,
    state: Mutex<WatchState>,
    /// Set while commits must wait for the backup, or are refused because of it.
    gate: AtomicBool,
    /// The signal that fires when the backup's note is updated, and when a caller needs the shipper.
    bell: Progress,
    /// The address up to which a caller waits for the log to be uploaded to the bucket.
    wanted: AtomicU64,
    /// The volume is being closed, so the shipper is to finish.
    is_closing: AtomicBool,
}

#[derive(Default)]
struct WatchState {
    note: Option<BackupNote>,
    /// The address from which log is kept for the backup, and the maximum number of bytes to keep. They are set before
    /// the cleaner's first step.
    hold: Option<(Lsn, u64)>,
    lag: Lag,
    is_late: bool,
    /// The backup's position when the writer last reported that it no longer keeps log for the backup
    /// (`BackupHoldEnded`).
    unheld: Option<Lsn>,
    /// None unless the shipper runs in this process. The inner value is the shipper's result, once it has ended.
    shipper: Option<Option<Result<(), RemoteError>>>,
    /// The number of the current shipper. Shippers with lower numbers must end.
    #[cfg(feature = "backup")]
    shipper_number: u64,
    /// Why the bucket will never take this volume's log. Commits are refused while this is set.
    refusal: Option<RemoteError>,
    /// Until when the open waits for the shipper to find out whether the bucket takes this volume's log.
    #[cfg(feature = "backup")]
    open_deadline: Duration,
    /// The time at which the closing writer stops waiting for the shipper.
    close_deadline: Duration,
}

/// Records when each range of log that is not yet in the bucket became durable.
#[derive(Default)]
struct Lag {
    /// Each entry has the end of a range of log, how long the range had been waiting for upload when it was first seen,
    /// and the time when it was seen.
    marks: VecDeque<(Lsn, Duration, Duration)>,
    seen: Lsn,
}

impl Lag {
    fn saw(&mut self, vdl: Lsn, age: Duration, now: Duration) {
        if std::mem::replace(&mut self.seen, vdl) < vdl {
            self.marks.push_back((vdl, age, now));
        }
        if self.marks.len() > MARKS_MAX {
            let pairs = self.marks.make_contiguous().chunks(2);
            self.marks = pairs.map(|pair| (pair[pair.len() - 1].0, pair[0].1, pair[0].2)).collect();
        }
    }

    fn shipped(&mut self, position: Lsn) {
        self.marks.retain(|(end, ..)| *end > position);
    }

    fn at(&self, now: Duration) -> Option<Duration> {
        self.marks.front().map(|(_, age, seen_at)| *age + now.saturating_sub(*seen_at))
    }
}

/// Returns the lowest address at or above `position` such that no log after it has been freed. Freed log above
/// `position` does not prove that the backup has a gap. `position` comes from the backup's note, and a power cut may
/// have brought back an older note.
fn unbroken_from(history: &[EpochEntry], kept: &[EpochEntry], position: Lsn, tail: Lsn) -> Lsn {
    let is_broken = |from: Lsn| bytes_in(kept, from, tail) < bytes_in(history, from, tail);
    if !is_broken(position) {
        return position;
    }
    kept.get(kept.partition_point(|entry| is_broken(entry.begin))).map_or(tail, |entry| entry.begin)
}

impl BackupWatch {
    pub fn new(core: Arc<WriterCore>, replication: Arc<Replication>, checkpointer: Arc<Checkpointer>) -> BackupWatch {
        let (state, gate, wanted, is_closing) = Default::default();
        let mode = CommitMode::new(core.clone(), replication.clone());
        BackupWatch { mode, core, replication, checkpointer, state, gate, bell: Progress::new(), wanted, is_closing }
    }

    /// Sets how much log is kept for the backup. The amount comes from the backup's note, which the open has read from
    /// disk. A writer without a control socket receives no later note from the shipper.
    pub fn hold_at_open(&self, options: &Options, found: Option<&BackupNote>) {
        let own = options.backup.as_ref().map(|backup| BackupNote::of(backup, found));
        self.state.lock().hold = own.as_ref().or(found).map(|note| (note.position, note.hold));
    }

    /// Applies a new backup note. `None` means that the backup was stopped permanently.
    pub fn set(&self, note: Option<BackupNote>) {
        let vdl = self.core.tickets.vdl();
        let history = self.core.reads.pages.reader.history();
        if let Some(fence) = note.as_ref().filter(|note| note.is_fenced && !self.core.tickets.is_over()) {
            self.core.tickets.end(EndReason::Demoted(fence.fenced().to_string()));
            self.replication.lock().report(Event::Fenced { shipped: fence.shipped, vdl: self.core.tickets.vdl() });
            self.replication.record(crate::health::event::Action::Fenced, &fence.bucket, None);
        }
        let before = self.state.lock().note.as_ref().map(|before| before.position);
        let is_new = |note: &&BackupNote| before.is_none_or(|before| before > note.position);
        let age = note
            .as_ref()
            .filter(is_new)
            .map(|n| unshipped::age(&self.core.reads.pages.reader, n, vdl, self.core.clock.wall_us()));
        let mut state = self.state.lock();
        if let Some(age) = age {
            // Find where the written log ends. That may be below VDL, because an epoch without records begins above it.
            let last = history.entries().iter().rfind(|e| e.begin < e.end.min(vdl)).map_or(vdl, |e| e.end.min(vdl));
            state.lag =
                Lag { marks: age.map(|age| (last, age, self.core.clock.now())).into_iter().collect(), seen: vdl };
        }
        let wants_checkpoint = note.as_ref().is_some_and(|note| note.wants_checkpoint);
        let fence = state.note.as_ref().filter(|before| before.is_fenced).map(|before| before.is_paused);
        state.hold = note.as_ref().map(|note| (note.position, note.hold));
        if note.is_none() {
            state.refusal = None;
        }
        state.note = note.map(|note| match fence {
            // Once the shipper has reported that the volume is fenced, a later report cannot clear that.
            Some(is_paused) if !note.is_fenced => BackupNote { is_fenced: true, is_paused, ..note },
            _ => note,
        });
        drop(state);
        if wants_checkpoint && self.core.check_open().is_ok() && self.core.reads.pages.map().current.pages() > 0 {
            self.checkpointer.begin();
        }
        self.turn(self.core.clock.now());
        self.bell.moved();
        self.replication.notify();
        self.core.background.wake_now();
    }

    /// Records new commits, and updates whether the backup is late. Returns the time until it would be late, or until
    /// the lease ends.
    pub fn turn(&self, now: Duration) -> Option<Duration> {
        let mut state = self.state.lock();
        let WatchState { note: Some(note), lag, is_late, refusal, .. } = &mut *state else {
            self.gate.store(false, Ordering::SeqCst);
            return None;
        };
        lag.saw(self.core.tickets.vdl(), Duration::ZERO, now);
        lag.shipped(note.position);
        let left = lag.at(now).map(|lag| note.rpo.saturating_sub(lag));
        let was_late = std::mem::replace(is_late, left.is_some_and(|left| left.is_zero()));
        let must_wait = note.is_paused && !note.is_fenced || *is_late && note.late == Late::Hold;
        self.gate.store(must_wait || refusal.is_some(), Ordering::SeqCst);
        let shipped = note.shipped;
        let is_late = *is_late;
        drop(state);
        if is_late && !was_late {
            self.replication.report(Event::BackupLate { shipped });
        } else if was_late && !is_late {
            self.replication.report(Event::BackupCaughtUp { shipped });
        }
        left.into_iter().chain(self.mode.lease_left()).filter(|left| !left.is_zero()).min()
    }

    pub fn mode(&self) -> &CommitMode {
        &self.mode
    }

    pub fn holds_commits(&self) -> bool {
        self.gate.load(Ordering::Relaxed)
    }

    /// Why commits are refused, if they are.
    pub fn refusal(&self) -> Option<RemoteError> {
        self.state.lock().refusal.clone()
    }

    /// Whether commits wait for the outcome of a promotion.
    pub fn is_paused(&self) -> bool {
        self.state.lock().note.as_ref().is_some_and(|note| note.is_paused)
    }

    /// The error for a commit that has waited too long, or is not shipped in time.
    pub fn late(&self, otherwise: &str) -> RemoteError {
        let note = self.state.lock().note.clone().unwrap_or_default();
        let why = match note.error {
            _ if note.is_paused => "a standby is being promoted; wait for the outcome".into(),
            Some(error) => error.text,
            None => otherwise.into(),
        };
        RemoteError::Late { bucket: note.bucket, shipped: note.shipped, why }
    }

    /// The address from which the cleaner must keep the log for the backup. `kept` has the address ranges of all
    /// epochs, minus the freed ranges.
    pub fn held_from(&self, kept: &[EpochEntry], is_full: bool) -> Lsn {
        let Some((position, bytes_max)) = self.state.lock().hold else { return Lsn::MAX };
        let history = self.core.reads.pages.reader.history();
        let tail = self.core.log_buffer.tail();
        let from = unbroken_from(history.entries(), kept, position, tail);
        if bytes_in(kept, from, tail) <= bytes_max && !is_full {
            return from;
        }
        let is_concerned = from < self.checkpointer.redo();
        if is_concerned && self.state.lock().unheld.replace(position) != Some(position) {
            self.replication.report(Event::BackupHoldEnded { lsn: position });
        }
        Lsn::MAX
    }

    pub fn health(&self, kept: &[EpochEntry]) -> Option<BackupHealth> {
        self.turn(self.core.clock.now());
        let state = self.state.lock();
        let lag = state.lag.at(self.core.clock.now()).unwrap_or_default();
        state.note.as_ref().map(|note| unshipped::health(note, lag, kept, self.core.tickets.vdl()))
    }

    /// Waits until the state at `lsn` can be restored. A shipper in this process ships it at once.
    pub fn wait_shipped(&self, lsn: Lsn, timeout: Duration) -> Result<(), RemoteError> {
        self.wanted.fetch_max(lsn.0, Ordering::SeqCst);
        self.bell.moved();
        let history = self.core.reads.pages.reader.history();
        self.wait(timeout, |state| match (&state.note, &state.shipper) {
            (None, _) => Some(Err(RemoteError::NoBackup { bucket: "the volume".into() })),
            (Some(note), _) if !note.shipped.is_none() && bytes_in(history.entries(), note.shipped, lsn) == 0 => {
                Some(Ok(()))
            }
            (Some(note), _) if note.is_fenced => Some(Err(note.fenced())),
            (_, Some(Some(Err(e)))) if !matches!(e, RemoteError::Outbid { .. }) => Some(Err(e.clone())),
            _ => None,
        })
    }

    /// Tells the shipper in this process to upload the remaining log and end. If another shipper has taken over the
    /// bucket, this succeeds only if that one has uploaded everything.
    pub fn finish(&self, timeout: Duration) -> Result<(), RemoteError> {
        self.state.lock().close_deadline = self.core.clock.now().saturating_add(timeout);
        self.is_closing.store(true, Ordering::SeqCst);
        self.bell.moved();
        self.core.progress.moved();
        let history = self.core.reads.pages.reader.history();
        let is_shipped = |note: &BackupNote| bytes_in(history.entries(), note.position, self.core.tickets.vdl()) == 0;
        self.wait(timeout, |state| match &state.shipper {
            None => Some(Ok(())),
            Some(Some(Err(RemoteError::Outbid { .. }))) if state.note.as_ref().is_some_and(is_shipped) => Some(Ok(())),
            Some(result) => result.clone(),
        })
    }

    fn wait(
        &self,
        timeout: Duration,
        check: impl Fn(&WatchState) -> Option<Result<(), RemoteError>>,
    ) -> Result<(), RemoteError> {
        let deadline = self.core.clock.now().saturating_add(timeout.min(crate::base::time::NEVER));
        loop {
            let turn = self.bell.turn();
            let left = deadline.saturating_sub(self.core.clock.now());
            let checked = check(&self.state.lock());
            match checked {
                Some(result) => return result,
                None if left.is_zero() => {
                    return Err(self.late("the wait timed out; is the backup running?"));
                }
                None => self.bell.wait(turn, left),
            }
        }
    }
}

/// The methods that a shipper in this process calls.
impl BackupWatch {
    /// The signal that fires when the backup's note is updated, and when a caller needs the shipper.
    #[cfg(feature = "backup")]
    pub fn bell(&self) -> &Progress {
        &self.bell
    }

    /// Registers a new shipper in this process, and returns its number.
    #[cfg(feature = "backup")]
    pub fn shipper_begins(&self) -> u64 {
        let mut state = self.state.lock();
        state.shipper = Some(None);
        state.refusal = None;
        state.open_deadline = self.core.clock.now() + VERDICT_TIMEOUT;
        state.shipper_number += 1;
        state.shipper_number
    }

    /// Refuses all further commits, because the bucket will never take them.
    #[cfg(feature = "backup")]
    pub fn refuse_commits(&self, why: RemoteError) {
        self.state.lock().refusal = Some(why);
        self.turn(self.core.clock.now());
        self.core.progress.moved();
    }

    /// Waits until a new shipper has found out whether the bucket takes this volume's log, or cannot reach the bucket.
    #[cfg(feature = "backup")]
    pub fn await_verdict(&self) {
        loop {
            let turn = self.bell.turn();
            let left = self.state.lock().open_deadline.saturating_sub(self.core.clock.now());
            if left.is_zero() || !self.has_shipper() {
                return;
            }
            self.bell.wait(turn, left);
        }
    }

    /// Announces that the shipper's verdict takes this much longer. `None` means that the open need not wait any more.
    #[cfg(feature = "backup")]
    pub fn expect_verdict(&self, after: Option<Duration>) {
        self.state.lock().open_deadline =
            after.map_or(Duration::ZERO, |time| self.core.clock.now() + time + VERDICT_TIMEOUT);
        self.bell.moved();
    }

    /// Ends a shipper that has run only for synchronous commit. Another process may go on with the backup.
    #[cfg(feature = "backup")]
    pub fn dismiss_shipper(&self) {
        if self.core.options.backup.is_some() {
            return;
        }
        let mut state = self.state.lock();
        state.shipper = None;
        state.shipper_number += 1;
        // Lift any pause of commits that the shipper has ordered, because without a shipper nothing would ever end it.
        if let Some(note) = &mut state.note
            && !note.is_fenced
        {
            note.is_paused = false;
        }
        drop(state);
        self.turn(self.core.clock.now());
        self.bell.moved();
        self.core.progress.moved();
    }

    /// Waits while the shipper makes progress.
    #[cfg(feature = "backup")]
    pub fn wait_for_shipper(&self, is_done: impl Fn() -> bool) -> Result<(), RemoteError> {
        let goal = self.mode.durable();
        let position = || self.note().map(|note| note.position.min(goal));
        let mut last = (position(), self.core.clock.now());
        // Allow one lease period more, because a dead standby's claim in the bucket delays the shipper for that long.
        let timeout = self.core.options.stall_max.saturating_add(self.mode.lease().unwrap_or_default());
        loop {
            let turn = self.core.progress.turn();
            if let Some(fence) = self.note().filter(|note| note.is_fenced) {
                return Err(fence.fenced());
            } else if let Some(Some(Err(e))) = self.shipper_result() {
                return Err(e);
            } else if let Some(ended) = self.core.tickets.ended() {
                return Err(self.late(&ended.to_string()));
            } else if is_done() {
                return Ok(());
            } else if position() > last.0 {
                last = (position(), self.core.clock.now());
            } else if self.core.clock.now() - last.1 >= timeout {
                return Err(self.late("it is not responding in time; check the network, or choose a longer lease"));
            }
            self.core.progress.wait(turn, POLL_INTERVAL);
        }
    }

    #[cfg(feature = "backup")]
    pub fn is_shipper(&self, number: u64) -> bool {
        self.state.lock().shipper_number == number
    }

    /// The result of the shipper in this process: `None` if none has started, and `Some(None)` while it runs.
    #[cfg(feature = "backup")]
    pub fn shipper_result(&self) -> Option<Option<Result<(), RemoteError>>> {
        self.state.lock().shipper.clone()
    }

    #[cfg(feature = "backup")]
    pub fn shipper_ended(&self, result: Result<(), RemoteError>) {
        self.state.lock().shipper = Some(Some(result.clone()));
        if let (Err(e), Some(_)) = (result, self.mode.lease()) {
            self.core.tickets.end(EndReason::Stalled(format!("commits cannot reach the bucket: {e}")));
            self.replication.notify();
        }
        self.bell.moved();
    }

    pub fn has_shipper(&self) -> bool {
        self.state.lock().shipper == Some(None)
    }

    pub fn note(&self) -> Option<BackupNote> {
        self.state.lock().note.clone()
    }

    #[cfg(feature = "backup")]
    pub fn wanted(&self) -> Lsn {
        Lsn(self.wanted.load(Ordering::SeqCst))
    }

    #[cfg(feature = "backup")]
    pub fn time_to_finish(&self) -> Duration {
        let deadline = self.state.lock().close_deadline;
        deadline.saturating_sub(self.core.clock.now())
    }

    #[cfg(feature = "backup")]
    pub fn is_closing(&self) -> bool {
        self.is_closing.load(Ordering::SeqCst)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn log_is_held_behind_the_last_range_that_is_freed() {
        let entry = |(begin, end)| EpochEntry { epoch: 1, begin: Lsn(begin), end: Lsn(end) };
        let history = [(8, 50), (60, u64::MAX)].map(entry);
        let kept = [(8, 20), (30, 35), (40, 50), (60, u64::MAX)].map(entry);
        for (position, from) in [(0, 40), (25, 40), (32, 40), (45, 45), (70, 70)] {
            assert_eq!(unbroken_from(&history, &kept, Lsn(position), Lsn(90)), Lsn(from));
        }
    }

    #[test]
    fn the_lag_is_never_told_too_short_and_its_marks_are_bounded() {
        let (mut lag, second) = (Lag::default(), Duration::from_secs(1));
        (1..=5000).for_each(|i| lag.saw(Lsn(i * 8), Duration::ZERO, second * i as u32));
        assert!(lag.marks.len() <= MARKS_MAX);
        for shipped in [0, 1, 2500, 4999] {
            lag.shipped(Lsn(shipped * 8));
            assert!(lag.at(second * 5000).unwrap() >= second * (4999 - shipped) as u32);
        }
        assert_eq!(lag.at(second * 5001), Some(second));
        lag.shipped(Lsn(5000 * 8));
        assert_eq!(lag.at(second * 5001), None);
    }
}
