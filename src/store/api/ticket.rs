//! The ticket of a store's commit, and the record by which a thread reads what it has written.

use crate::base::lsn::Lsn;
use crate::error::CommitId;
use crate::store::api::open_store::OpenStore;
use crate::store::error::StoreError;
use crate::volume::commit::PageCommit;
use std::cell::Cell;
use std::mem::ManuallyDrop;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

/// The number of stores for which a thread remembers its last commit.
const STORES_MAX: usize = 8;

/// The commits that a thread has made and not waited for.
struct OwnCommits {
    /// The id of a store, and the end of the last such commit to it. A free place has the id 0.
    last: [Cell<(u64, Lsn)>; STORES_MAX],
    /// The commits to stores up to this id may have lost their place.
    forgotten: Cell<u64>,
}

thread_local! {
    // This has no destructor, so it also works in the destructors of other thread-local values.
    static OWN: ManuallyDrop<OwnCommits> = const {
        ManuallyDrop::new(OwnCommits { last: [const { Cell::new((0, Lsn::NONE)) }; STORES_MAX], forgotten: Cell::new(0) })
    };
}

impl OwnCommits {
    fn place(&self, store: u64) -> Option<&Cell<(u64, Lsn)>> {
        self.last.iter().find(|place| place.get().0 == store)
    }

    fn note(&self, store: u64, end: Lsn) {
        let Some(place) = self.place(store).or_else(|| self.last.iter().min_by_key(|place| place.get())) else {
            return;
        };
        let (replaced, _) = place.replace((store, end));
        if replaced != store {
            self.forgotten.set(self.forgotten.get().max(replaced));
        }
    }

    /// Forgets the commits up to `end`, because the thread is waiting for them itself.
    fn settle(&self, store: u64, end: Lsn) {
        if let Some(place) = self.place(store).filter(|place| place.get().1 <= end) {
            place.set((0, Lsn::NONE));
        }
    }
}

/// Whether the calling thread may have a commit to any store that it has not waited for.
pub(super) fn has_own_commits() -> bool {
    OWN.with(|own| own.forgotten.get() > 0 || own.last.iter().any(|place| place.get().0 > 0))
}

impl OpenStore {
    /// Wraps the ticket of a commit that the calling thread has just made.
    pub(super) fn own_commit(&self, ticket: PageCommit) -> Commit {
        OWN.with(|own| own.note(self.id, ticket.lsn()));
        self.ticket(ticket)
    }

    /// Wraps a ticket that writes nothing.
    pub(super) fn ticket(&self, ticket: PageCommit) -> Commit {
        Commit { ticket, store: self.id }
    }

    /// Waits for the commits that the calling thread has made and not waited for.
    #[inline]
    pub(super) fn await_own_commits(&self) -> Result<(), StoreError> {
        match OWN.with(|own| (own.place(self.id).map(Cell::get), own.forgotten.get())) {
            (Some((_, end)), _) => self.ticket(self.volume.commit_at(end)).wait(),
            (None, forgotten) if self.id <= forgotten => {
                // The failure may be that of another thread's commit. The read shows all that was acknowledged.
                drop(self.volume.commit_at(self.volume.appended()).wait());
                Ok(())
            }
            (None, _) => Ok(()),
        }
    }
}

/// A ticket for a commit, which you can wait for or await. It resolves when the commit is acknowledged: four of the six slots
/// have it, and no other writer has taken over. On a [synchronous](crate::manual::synchronous) volume the bucket has it, too.
///
/// A commit that changes nothing writes nothing. Its ticket resolves when all earlier commits are acknowledged, and no other
/// writer has taken over before the call.
///
/// Tickets resolve in the order of their commits. Dropping a ticket does not affect its commit.
///
/// ```
/// # use std::time::Duration;
/// # fn main() -> Result<(), quorate::StoreError> {
/// # let store = quorate::Store::temporary()?;
/// const USERS: quorate::Table<u64, &str> = quorate::Table::new("users");
/// let commit = store.insert(USERS, 7, "Ada")?;
/// commit.wait_for(Duration::from_secs(30))?; // durable from here on
/// # Ok(()) }
/// ```
#[must_use = "a commit is acknowledged when its ticket resolves"]
pub struct Commit {
    ticket: PageCommit,
    store: u64,
}

impl Commit {
    /// The end of the commit in the log. Everything below it is durable once the commit is acknowledged.
    pub fn lsn(&self) -> Lsn {
        self.ticket.lsn()
    }

    /// The commit's identity: see [`PageCommit::id`].
    pub fn id(&self) -> CommitId {
        self.ticket.id()
    }

    /// The ticket, for a caller that is about to learn the commit's outcome.
    fn awaited(&self) -> &PageCommit {
        OWN.with(|own| own.settle(self.store, self.lsn()));
        &self.ticket
    }

    /// Waits until the commit is acknowledged.
    ///
    /// # Errors
    /// [`StoreError::Write`] with the errors of [`PageCommit::wait`]. An error of the kind
    /// [`OutcomeUnknown`](crate::ErrorKind::OutcomeUnknown) leaves open whether the commit has happened.
    pub fn wait(&self) -> Result<(), StoreError> {
        Ok(self.awaited().wait()?)
    }

    /// Like [`wait`](Self::wait), for at most `timeout`.
    ///
    /// # Errors
    /// [`StoreError::Pending`] once the time has passed. The commit goes on, and you can wait again.
    pub fn wait_for(&self, timeout: Duration) -> Result<(), StoreError> {
        if self.awaited().wait_for(timeout)? { Ok(()) } else { Err(StoreError::Pending { waited: timeout }) }
    }

    /// Waits until the commit is acknowledged, and can be restored from the volume's [backup](crate::manual::backup). A
    /// backup in this process ships it immediately.
    ///
    /// # Errors
    /// [`StoreError::Write`] with the errors of [`PageCommit::wait_shipped`].
    pub fn wait_shipped(&self, timeout: Duration) -> Result<(), StoreError> {
        Ok(self.awaited().wait_shipped(timeout)?)
    }
}

impl Future for Commit {
    type Output = Result<(), StoreError>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        // The executor's thread must not block in another task's read.
        self.awaited();
        Pin::new(&mut self.ticket).poll(context).map_err(StoreError::from)
    }
}

impl std::fmt::Debug for Commit {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("Commit").field(&self.ticket).finish()
    }
}
