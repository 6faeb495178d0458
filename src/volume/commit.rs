//! `PageCommit`, the handle for the outcome of a commit: wait for it, await it on any async runtime, or drop it.

use crate::base::bugs::seeded_bug;
use crate::base::clock;
use crate::base::lsn::Lsn;
use crate::base::spans;
use crate::engine::writer::Writer;
use crate::engine::writer::pacer::{Pace, is_background_thread};
use crate::engine::writer::tickets::{Awaited, CommitStatus, EndReason, Waiter};
use crate::error::{CommitId, WriteError};
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

/// A ticket for a commit, which you can wait for or await. It resolves when the commit is acknowledged: four of the six slots
/// have it, and no other writer has taken over. On a [synchronous](crate::manual::synchronous) volume the bucket has it, too.
///
/// A commit that changes nothing writes nothing. Its ticket resolves when all earlier commits are acknowledged, and a
/// fence check that started after the call has shown that no other writer has taken over.
///
/// Tickets resolve in the order of the log. Dropping a ticket does not affect its commit.
///
/// ```
/// # use std::time::Duration;
/// # fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # let volume = quorate::Volume::temporary()?;
/// let mut mtr = volume.begin();
/// mtr.patch(quorate::PageId::ROOT, 0, b"root");
/// let commit = mtr.commit()?;
/// assert!(commit.wait_for(Duration::from_secs(30))?, "durable in time");
/// # volume.close()?;
/// # Ok(()) }
/// ```
#[must_use = "a commit is acknowledged when its ticket resolves"]
pub struct PageCommit {
    writer: Arc<Writer>,
    awaited: Awaited,
    /// Whether the commit changed nothing. If waiting for such a commit fails, no change is in doubt.
    is_empty: bool,
    key: Option<(Lsn, u64)>,
    marks: spans::Marks,
}

impl PageCommit {
    /// The `PageCommit` for the MTR that the caller has just appended, which ends at `end`.
    pub(crate) fn new(writer: Arc<Writer>, end: Lsn) -> PageCommit {
        PageCommit { writer, awaited: end.into(), is_empty: false, key: None, marks: spans::Marks::of_append() }
    }

    /// A `PageCommit` that waits for everything that was appended so far.
    pub(crate) fn of_all(writer: Arc<Writer>) -> PageCommit {
        // If this handle has closed the volume, no other writer took over before the close. So the handle's own commits
        // need no further fence check.
        let is_closed = writer.reads.is_here() && writer.tickets.ended() == Some(EndReason::Closed);
        let mut commit = PageCommit::empty(writer);
        commit.is_empty = false;
        if is_closed {
            commit.awaited.check = 0;
        }
        commit
    }

    /// A `PageCommit` that changes nothing in the newest state.
    pub(crate) fn empty(writer: Arc<Writer>) -> PageCommit {
        // Read the number of the next fence check before reading the end of the log. If a later MTR is acknowledged,
        // its fence check then also completes this `PageCommit`.
        let check = writer.tickets.next_check();
        let awaited = Awaited { end: writer.appended(), check, is_confirmed: true };
        seeded_bug!(ConfirmationSkipped: awaited = Awaited { is_confirmed: false, ..awaited });
        PageCommit { writer, awaited, is_empty: true, key: None, marks: spans::Marks::of_append() }
    }

    /// Like `empty`, but waits only for the log below `end`.
    pub(crate) fn empty_at(writer: Arc<Writer>, end: Lsn) -> PageCommit {
        let mut commit = PageCommit::empty(writer);
        commit.awaited.end = end;
        commit
    }

    /// Makes the `PageCommit` promise only durability, like `fsync`. If the bucket already has all the writes, waiting for
    /// the commit then sends no request to the bucket.
    #[cfg(any(feature = "sqlite", feature = "mount"))]
    pub(crate) fn only_durable(mut self) -> PageCommit {
        self.awaited.is_confirmed = false;
        self
    }

    /// The end of the commit in the log. Everything below it is durable once the commit is acknowledged.
    pub fn lsn(&self) -> Lsn {
        self.awaited.end
    }

    /// The commit's identity. Store it outside the volume to ask [`Volume::outcome`](crate::Volume::outcome) after a crash. A
    /// commit that changed nothing has the identity of the one before it, so `outcome` does not show whether it was
    /// acknowledged. If in doubt, run it again.
    pub fn id(&self) -> CommitId {
        CommitId { lsn: self.lsn(), epoch: self.writer.epoch }
    }

    /// Starts writing the appended log to the slots, after an [`append`](crate::Mtr::append). Without this call or a
    /// wait for the commit, the write starts within 20 ms.
    pub(crate) fn send(&self) {
        if self.writer.reads.is_here() {
            self.writer.send();
        }
    }

    /// Limits the speed of a background task. This commit is the task's latest MTR, and is stored in `in_flight`. If
    /// `pace` is full speed, the call starts writing this MTR and waits for the previous one. Otherwise this MTR is
    /// written together with the next commit.
    pub(crate) fn follow(self, in_flight: &mut Option<PageCommit>, pace: Pace) -> Result<(), WriteError> {
        if pace != Pace::FullSpeed {
            *in_flight = Some(self);
            return Ok(());
        }
        self.send();
        match in_flight.replace(self) {
            Some(earlier) => earlier.wait(),
            None => Ok(()),
        }
    }

    /// Waits until the commit is acknowledged.
    ///
    /// # Errors
    /// [`WriteError::Unknown`] if this handle cannot learn the outcome: fewer than four slots could be written for
    /// [`Options::stall_max`](crate::Options::stall_max), another writer took over, or the volume was closed. If no
    /// change is in doubt the error is [`WriteError::ReadOnly`], [`WriteError::Moved`] or [`WriteError::Closed`].
    pub fn wait(&self) -> Result<(), WriteError> {
        loop {
            if self.wait_for(Duration::from_secs(3600))? {
                return Ok(());
            }
        }
    }

    /// Waits until the commit is acknowledged or `timeout` has passed. Returns whether it is acknowledged.
    ///
    /// # Errors
    /// The errors of [`PageCommit::wait`].
    pub fn wait_for(&self, timeout: Duration) -> Result<bool, WriteError> {
        self.check_here()?;
        if !timeout.is_zero() && !self.writer.tickets.has_reached(self.awaited) && !is_background_thread() {
            self.writer.tickets.count_thread_wait();
        }
        self.wait_uncounted(timeout)
    }

    /// Like [`wait`](Self::wait), but the writer does not delay its next write to batch it with this thread's next
    /// commit. A database server does its own group commit.
    #[cfg(any(feature = "mount", feature = "sqlite"))]
    pub(crate) fn wait_without_hold(&self) -> Result<(), WriteError> {
        self.check_here()?;
        while !self.wait_uncounted(Duration::from_secs(3600))? {}
        Ok(())
    }

    #[inline]
    fn wait_uncounted(&self, timeout: Duration) -> Result<bool, WriteError> {
        self.writer.replication.wait_decided(self.awaited, timeout);
        self.marks.returned(self.lsn());
        self.decided().unwrap_or(Ok(false))
    }

    /// Waits until the commit is acknowledged, and can be restored from the volume's [backup](crate::manual::backup). A
    /// backup in this process ships it immediately.
    ///
    /// # Errors
    /// The errors of [`PageCommit::wait`]. [`WriteError::NotShipped`] after `timeout`, or if the backup has ended.
    pub fn wait_shipped(&self, timeout: Duration) -> Result<(), WriteError> {
        let begun = clock::now();
        // A commit that is not acknowledged within the timeout cannot be shipped within it either.
        if !self.wait_for(timeout)? && self.writer.tickets.vdl() >= self.lsn() {
            return Err(WriteError::NotShipped(self.writer.backup.late("the commit was not acknowledged in time")));
        }
        let left = timeout.saturating_sub(clock::since(begun));
        self.writer.backup.wait_shipped(self.lsn(), left).map_err(WriteError::NotShipped)
    }

    /// The commit's outcome, or `None` while it is pending.
    fn decided(&self) -> Option<Result<bool, WriteError>> {
        match self.writer.tickets.status(self.awaited) {
            CommitStatus::Durable => Some(Ok(true)),
            CommitStatus::Waiting => None,
            CommitStatus::Ended(ended) => Some(Err(self.failure(&ended))),
        }
    }

    fn check_here(&self) -> Result<(), WriteError> {
        self.writer.reads.check_here().map_err(|_| WriteError::Forked)
    }

    fn failure(&self, ended: &EndReason) -> WriteError {
        // No read may see a commit after its failure is reported. The thread that stopped the volume may not have made
        // the unacknowledged commits invisible yet, so do that here.
        self.writer.replication.hide_above_vdl();
        let is_certain = self.is_empty || self.writer.tickets.vdl() >= self.lsn();
        match self.writer.check_open() {
            Err(refusal) if is_certain => refusal,
            _ => WriteError::Unknown { unknown: self.id(), why: ended.to_string() },
        }
    }
}

impl super::Volume {
    /// Waits until the commits in flight are acknowledged or have failed, for at most `stall_max`.
    pub(crate) fn await_commits(&self) {
        self.handle.writer.await_commits();
    }
}

impl Future for PageCommit {
    type Output = Result<(), WriteError>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        self.check_here()?;
        if let Some(key) = self.key.take() {
            self.writer.tickets.forget(key);
        }
        if self.decided().is_none() {
            self.key = self.writer.tickets.register(self.awaited, Waiter::Task(context.waker().clone()));
            self.writer.replication.poll_elsewhere();
            self.writer.background.wake();
            if self.writer.drive() && self.decided().is_none() {
                // Wake the task at once, because in the simulator nothing else would.
                context.waker().wake_by_ref();
            }
        }
        match self.decided() {
            None => Poll::Pending,
            Some(result) => Poll::Ready(result.map(|_| ())),
        }
    }
}

impl Drop for PageCommit {
    fn drop(&mut self) {
        if let Some(key) = self.key.take()
            && self.writer.reads.is_here()
        {
            self.writer.tickets.forget(key);
        }
    }
}

impl std::fmt::Debug for PageCommit {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let status = self.check_here().map(|()| self.writer.tickets.status(self.awaited));
        f.debug_struct("PageCommit").field("lsn", &self.lsn()).field("status", &status).finish()
    }
}
