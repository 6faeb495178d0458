//! Tables and files for a process that has joined a volume.

use crate::base::locks::Mutex;
use crate::base::lsn::Lsn;
use crate::config::options::Options;
use crate::config::placement::AsPlacement;
use crate::engine::writer::pool::BlockingPool;
use crate::store::api::read::ReadTxn;
use crate::store::api::watch::hub::WatchHub;
use crate::store::api::{Store, run_future, ticket};
use crate::store::error::StoreError;
use crate::volume::member::Member;
use std::sync::Arc;
use std::time::Duration;

/// A [`Member`] with tables and files: every member reads them, and the writer changes them.
///
/// ```
/// # use quorate::{Options, Store, Table};
/// # use std::time::Duration;
/// # let dir = tempfile::tempdir_in(env!("CARGO_MANIFEST_DIR"))?;
/// const USERS: Table<u64, &str> = Table::new("users");
/// let store = Store::create(dir.path(), &Options::default())?;
/// let member = Store::join(dir.path(), &Options::default())?; // usually in another process
///
/// let commit = store.insert(USERS, 7, "Ada")?;
/// let txn = member.read_at_least(commit.lsn(), Duration::from_secs(60))?;
/// assert_eq!(txn.table(USERS)?.get(7)?.unwrap().value(), "Ada");
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone, Debug)]
pub struct StoreMember(pub(in crate::store) Arc<JoinedStore>);

pub(crate) struct JoinedStore {
    /// The store, while this member is the writer. The member keeps it open between calls, so that the store continues
    /// to free pages in the background.
    store: Mutex<Option<Store>>,
    member: Member,
    pub watches: Arc<WatchHub>,
    /// The threads for [`StoreMember::run`].
    pub pool: Arc<BlockingPool>,
}

impl std::fmt::Debug for JoinedStore {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("JoinedStore").field("store", &self.store).field("member", &self.member).finish()
    }
}

impl Store {
    /// Joins a store alongside other processes. See [`Volume::join`](crate::Volume::join).
    ///
    /// # Errors
    /// The errors of `Volume::join`, and [`StoreError::NoStore`].
    pub fn join<How>(at: impl AsPlacement<How>, options: &Options) -> Result<StoreMember, StoreError> {
        super::opening::join(at.into_placement(), options)
    }
}

impl StoreMember {
    pub(super) fn over(member: Member) -> Result<StoreMember, StoreError> {
        let watches = WatchHub::new(member.feed());
        let joined =
            StoreMember(Arc::new(JoinedStore { member, store: Mutex::default(), watches, pool: run_future::pool() }));
        joined.read_settled()?;
        joined.member().follow_structure();
        Ok(joined)
    }

    /// The underlying member, for notifications, outcomes, promotion and health.
    pub fn member(&self) -> &Member {
        &self.0.member
    }

    /// Begins a read transaction on [`Member::view`]. Like [`Store::read`], it shows what the calling thread has written.
    ///
    /// # Errors
    /// The errors of [`ReadTxn::of`], [`ReadError::Stuck`](crate::ReadError::Stuck), and
    /// [`ReadError::Unsettled`](crate::ReadError::Unsettled).
    pub fn read(&self) -> Result<ReadTxn, StoreError> {
        // In a forked child process the lock may be held forever.
        if ticket::has_own_commits() && self.0.pool.is_here() {
            let store = self.0.store.lock().clone();
            store.map_or(Ok(()), |store| store.inner.await_own_commits())?;
        }
        ReadTxn::of(self.member().view())
    }

    /// Begins a read transaction on [`Member::view_settled`].
    ///
    /// # Errors
    /// The errors of [`ReadTxn::of`], and [`ReadError::Stuck`](crate::ReadError::Stuck).
    pub fn read_settled(&self) -> Result<ReadTxn, StoreError> {
        ReadTxn::of(self.member().view_settled())
    }

    /// Begins a read transaction on [`Member::view_visible`]. Unlike [`read`](StoreMember::read), it shows the last
    /// commits even after the writer was killed and slots were lost.
    ///
    /// # Errors
    /// The errors of [`Member::view_visible`] and [`ReadTxn::of`].
    pub fn read_visible(&self) -> Result<ReadTxn, StoreError> {
        ReadTxn::of(self.member().view_visible()?)
    }

    /// Begins a read transaction on [`Member::view_at_least`].
    ///
    /// # Errors
    /// [`StoreError::Follow`].
    pub fn read_at_least(&self, lsn: Lsn, timeout: Duration) -> Result<ReadTxn, StoreError> {
        ReadTxn::of(self.member().view_at_least(lsn, timeout)?)
    }

    /// Begins a read transaction on [`Member::view_fresh`].
    ///
    /// # Errors
    /// [`StoreError::Follow`].
    pub fn read_fresh(&self, timeout: Duration) -> Result<ReadTxn, StoreError> {
        ReadTxn::of(self.member().view_fresh(timeout)?)
    }

    /// Returns the store for writing, if this member is the writer.
    ///
    /// # Errors
    /// [`StoreError::NotHere`] reports where the writer is.
    pub fn writer(&self) -> Result<Store, StoreError> {
        self.wait_writer(Duration::ZERO)
    }

    /// Waits until this member is the writer, and returns the store.
    ///
    /// # Errors [`StoreError::NotHere`] once `timeout` has passed.
    pub fn wait_writer(&self, timeout: Duration) -> Result<Store, StoreError> {
        let volume = match self.member().wait_writer(timeout) {
            Ok(volume) => volume,
            Err(e) => {
                // Do not wait for the lock, because in a forked child process it may be held forever.
                let stale = self.0.store.try_lock().and_then(|mut store| store.take());
                drop(stale);
                return Err(e.into());
            }
        };
        let mut kept = self.0.store.lock();
        match kept.as_ref().filter(|store| std::ptr::eq(store.volume().structure(), volume.structure())) {
            Some(store) => Ok(store.clone()),
            None => Ok(kept.insert(Store::over(volume)?).clone()),
        }
    }
}
