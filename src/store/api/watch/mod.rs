//! Watches: waiting for the changes of a table.

pub(crate) mod hub;
mod position;
#[cfg(test)]
mod tests;
mod unread;
mod watch_group;

use crate::base::clock;
use crate::base::tagged_lsn::TaggedLsn;
use crate::base::time::NEVER;
use crate::engine::writer::tickets::Parked;
use crate::error::HistoryError;
use crate::store::api::Store;
use crate::store::api::member::StoreMember;
use crate::store::api::read::ReadTxn;
use crate::store::api::since::{Change, EncodedChange, find_table};
use crate::store::api::watch::hub::{SharedWatch, ThreadWaker, WatchHub};
use crate::store::api::watch::position::{Watched, state_at, tagged_lsn};
use crate::store::api::watch::unread::EncodedBatch;
use crate::store::error::StoreError;
use crate::store::tree::diff::KeySpan;
use crate::store::types::{Key, KeyPrefix, KeyRange, Table, Value, prefix_range};
use crate::volume::history::Point;
use std::marker::PhantomData;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

/// Reports the durable changes of a table, or of some of its keys. [The manual](crate::manual::watches) has the rules.
///
/// A watch sees every change made after its creation, whether or not anything is waiting on it. It merges the commits since
/// its last batch: each key appears once, with its old and new values, and is omitted if they are equal. It does not keep the
/// store open.
///
/// ```
/// # use quorate::{Store, Table};
/// # fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # let store = Store::temporary()?;
/// const USERS: Table<u64, &str> = Table::new("users");
/// let mut watch = store.watch(USERS)?;
/// store.insert(USERS, 7, "Ada")?.wait()?;
/// for change in watch.wait()? {
///     assert_eq!((change.key.value(), change.new.unwrap().value()), (7, "Ada"));
/// }
/// # store.close()?;
/// # Ok(()) }
/// ```
#[doc(alias = "subscribe")]
pub struct Watch<K, V> {
    subscription: Arc<SharedWatch>,
    watched: Watched,
    /// A batch that could not be decoded. The next poll retries it, so that no batch is skipped.
    undecoded: Option<EncodedBatch>,
    /// All changes up to this LSN were returned to the watch's user. The watch thread may already have advanced the
    /// watch further.
    reported: TaggedLsn,
    types: PhantomData<fn() -> (K, V)>,
}

/// The changes that a [`Watch`] reports together. Iterate over them with a `for` loop.
#[non_exhaustive]
pub struct ChangeBatch<K: Value, V: Value> {
    /// The changes, in key order. The list can be empty only if the previous batch was partial.
    pub changes: Vec<Change<K, V>>,
    /// All changes up to this state were reported. [`Watch::since`] continues from it.
    pub lsn: TaggedLsn,
    /// Whether the changes exceeded 4 MiB, so that the rest follows in the next batch. If so, this batch may end in the
    /// middle of a commit, and `lsn` has not advanced.
    pub is_partial: bool,
}

/// Defines the methods that create a watch, for `Store` and `StoreMember`.
macro_rules! watch_constructors {
    () => {
        /// Watches a table from now on. A table that does not exist counts as empty.
        ///
        /// # Errors
        /// [`StoreError::OtherTypes`], [`StoreError::NoThread`], or the store cannot be read.
        pub fn watch<K: Key, V: Value>(&self, table: Table<'_, K, V>) -> Result<Watch<K, V>, StoreError> {
            Watch::new(self.watches(), table, KeySpan::default())
        }

        /// Watches the keys in a range. To watch a single key, pass `key..=key`.
        ///
        /// # Errors
        /// The errors of [`watch`](Self::watch).
        pub fn watch_range<K: Key, V: Value, How>(
            &self,
            table: Table<'_, K, V>,
            keys: impl KeyRange<K, How>,
        ) -> Result<Watch<K, V>, StoreError> {
            Watch::new(self.watches(), table, KeySpan::of(KeyRange::encode_range(&keys)?))
        }

        /// Watches the keys that begin with `prefix`: see [`ReadTable::prefix`](crate::ReadTable::prefix).
        ///
        /// # Errors
        /// The errors of [`watch`](Self::watch).
        pub fn watch_prefix<K: Key, V: Value, How>(
            &self,
            table: Table<'_, K, V>,
            prefix: impl KeyPrefix<K, How>,
        ) -> Result<Watch<K, V>, StoreError> {
            Watch::new(self.watches(), table, KeySpan::of(prefix_range(&prefix)?))
        }
    };
}

impl Store {
    watch_constructors!();

    fn watches(&self) -> &Arc<WatchHub> {
        &self.inner.watches
    }
}

impl StoreMember {
    watch_constructors!();

    fn watches(&self) -> &Arc<WatchHub> {
        &self.0.watches
    }
}

impl From<&ReadTxn> for Point {
    fn from(txn: &ReadTxn) -> Point {
        Point::View(txn.snapshot().view.clone())
    }
}

impl<K: Key, V: Value> Watch<K, V> {
    fn new(hub: &Arc<WatchHub>, table: Table<'_, K, V>, keys: KeySpan) -> Result<Watch<K, V>, StoreError> {
        hub.feed.check_here()?;
        let watched = Watched { table: table.name().into(), types: table.types(), finder: find_table::<K, V>, keys };
        Watch::after(hub, watched, hub.newest()?)
    }

    fn after(hub: &Arc<WatchHub>, watched: Watched, base: Arc<ReadTxn>) -> Result<Watch<K, V>, StoreError> {
        watched.find(&base)?;
        let reported = tagged_lsn(&base);
        let subscription = hub.subscribe(watched.clone(), base)?;
        Ok(Watch { subscription, watched, undecoded: None, reported, types: PhantomData })
    }

    /// Makes the watch report the changes that came after `state`. That can be an LSN that a watch reported before a
    /// restart, the name of a snapshot, a time, or a [`ReadTxn`] that is still open.
    ///
    /// # Errors
    /// [`StoreError::ChangesGone`] if the state of an LSN is not kept or belongs to another history, and the other
    /// errors of [`Store::read_at`].
    pub fn since(self, state: impl Into<Point>) -> Result<Watch<K, V>, StoreError> {
        let hub = &self.subscription.hub;
        hub.feed.check_here()?;
        let base = match state.into() {
            Point::View(view) => {
                if !view.is_of(hub.feed.volume()) {
                    return Err(HistoryError::OtherVolume.into());
                }
                ReadTxn::of(view)?
            }
            past => state_at(&hub.feed, &past)?,
        };
        Watch::after(hub, self.watched, Arc::new(base))
    }

    /// The LSN up to which all changes were reported. It also advances while no watched key changes, so store it from
    /// time to time even without a batch.
    pub fn lsn(&self) -> TaggedLsn {
        let is_current = self.undecoded.is_none() && self.subscription.hub.feed.check_here().is_ok();
        if is_current { self.subscription.taken() } else { self.reported }
    }

    /// Waits for changes.
    ///
    /// # Errors
    /// The store was closed, dropped or taken over, or has turned read-only. The member has left or is stuck.
    /// [`StoreError::ChangesGone`] if the watch has fallen too far behind. [`StoreError::OtherTypes`] if a table with
    /// different types now has the name. An error loses no change, and the next wait tries again. So a [`StoreError::Decode`]
    /// persists, even if the entry is corrected: only a new watch gets past it.
    pub fn wait(&mut self) -> Result<ChangeBatch<K, V>, StoreError> {
        loop {
            if let Some(batch) = self.wait_for(NEVER)? {
                return Ok(batch);
            }
        }
    }

    /// Waits for changes, for at most `timeout`. Even a timeout of zero finds the changes that [`Store::read`] showed
    /// before the call.
    ///
    /// # Errors
    /// The errors of [`Watch::wait`].
    pub fn wait_for(&mut self, timeout: Duration) -> Result<Option<ChangeBatch<K, V>>, StoreError> {
        let begun = clock::now();
        self.subscription.hub.feed.check_here()?;
        if self.subscription.resume() {
            self.subscription.hub.wake();
        }
        self.subscription.catch_up();
        let sleeper = Arc::new(ThreadWaker(Parked::new()));
        let waker = Waker::from(sleeper.clone());
        loop {
            if let Poll::Ready(batch) = self.poll(&waker) {
                return batch.map(Some);
            }
            let left = timeout.min(NEVER).saturating_sub(clock::since(begun));
            if left.is_zero() {
                return Ok(None);
            }
            sleeper.0.park(left);
        }
    }

    /// Like [`wait`](Watch::wait), but returns a future for any executor, which never blocks. The future is safe to
    /// cancel, as in `select!` or `timeout`: the changes stay for the next call.
    pub fn changed(&mut self) -> ChangedFuture<'_, K, V> {
        ChangedFuture(self)
    }

    fn poll(&mut self, waker: &Waker) -> Poll<Result<ChangeBatch<K, V>, StoreError>> {
        self.subscription.hub.feed.check_here()?;
        // The batch stays in `undecoded` while it is decoded, because the user's `decode` may panic.
        let batch = match &mut self.undecoded {
            Some(batch) => batch,
            none => {
                self.reported = self.subscription.taken();
                none.insert(std::task::ready!(self.subscription.poll(waker))?)
            }
        };
        let changes = batch
            .changes
            .iter()
            .map(|(key, (old, new))| EncodedChange { key: key.clone(), old: old.clone(), new: new.clone() }.decode());
        let changes = changes.collect::<Result<_, _>>()?;
        let decoded = ChangeBatch { changes, lsn: batch.lsn, is_partial: batch.is_partial };
        self.undecoded = None;
        self.reported = decoded.lsn;
        Poll::Ready(Ok(decoded))
    }
}

/// The future of [`Watch::changed`].
#[must_use = "a future does nothing unless it is awaited"]
pub struct ChangedFuture<'w, K, V>(&'w mut Watch<K, V>);

impl<K: Key, V: Value> Future for ChangedFuture<'_, K, V> {
    type Output = Result<ChangeBatch<K, V>, StoreError>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        self.0.poll(context.waker())
    }
}

impl<K, V> Drop for ChangedFuture<'_, K, V> {
    fn drop(&mut self) {
        if self.0.subscription.hub.feed.check_here().is_ok() {
            self.0.subscription.forget_waker();
        }
    }
}

impl<K: Value, V: Value> IntoIterator for ChangeBatch<K, V> {
    type Item = Change<K, V>;
    type IntoIter = std::vec::IntoIter<Change<K, V>>;

    fn into_iter(self) -> Self::IntoIter {
        self.changes.into_iter()
    }
}

impl<'b, K: Value, V: Value> IntoIterator for &'b ChangeBatch<K, V> {
    type Item = &'b Change<K, V>;
    type IntoIter = std::slice::Iter<'b, Change<K, V>>;

    fn into_iter(self) -> Self::IntoIter {
        self.changes.iter()
    }
}

impl<K: Value, V: Value> std::fmt::Debug for ChangeBatch<K, V> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let mut fields = f.debug_struct("ChangeBatch");
        fields
            .field("changes", &self.changes.len())
            .field("lsn", &self.lsn)
            .field("is_partial", &self.is_partial)
            .finish()
    }
}

impl<K, V> std::fmt::Debug for Watch<K, V> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Watch").field("table", &self.watched.table).finish_non_exhaustive()
    }
}

impl<K, V> std::fmt::Debug for ChangedFuture<'_, K, V> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("ChangedFuture").field(&self.0).finish()
    }
}
