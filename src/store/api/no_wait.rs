//! A handle of a store whose reads and writes do not wait for the disks.

use crate::store::api::Store;
use crate::store::api::counter::Countable;
use crate::store::api::range::Range;
use crate::store::api::read::{Held, ReadTxn};
use crate::store::api::ticket::Commit;
use crate::store::api::write::WriteTxn;
use crate::store::buffer::snapshot::TxnSnapshot;
use crate::store::error::StoreError;
use crate::store::types::{AsValue, Key, KeyPrefix, KeyRange, Table, Value};

/// A handle of a [`Store`] whose writes return no ticket, and whose reads see every commit at once, durable or not.
///
/// ```
/// # use quorate::Table;
/// # let store = quorate::Store::temporary()?;
/// const USERS: Table<u64, &str> = Table::new("users");
/// let db = store.no_wait();
/// db.insert(USERS, 7, "Ada")?;
/// assert_eq!(db.get(USERS, 7)?.unwrap().value(), "Ada");
/// db.sync().wait()?; // everything that was written or read so far is durable
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
///
/// **A crash may undo what this handle has written or read**, until a later [`sync`](Self::sync) has succeeded. A crash
/// undoes only whole commits, and only the last ones, so the store returns to a state that it once had. Wait for `sync`
/// before you tell anyone outside the process that a write has happened.
///
/// Once the volume has failed, was taken over or is closed, reads and writes fail. So do the reads of an open transaction whose
/// state did not become durable. No read falls back to an older state. A takeover is noticed at the next commit, and on Linux
/// within about 0.1 s. To be sure that a read was the newest state, wait for `sync` after it.
///
/// A write still blocks while the disks are far behind, or fewer than four slots are available.
///
/// Like a clone of the store, this handle keeps the volume open.
#[derive(Clone, Debug)]
pub struct NoWaitStore(Store);

impl Store {
    /// A handle that reads its own writes without waiting until they are durable.
    #[doc(alias = "read_uncommitted", alias = "eventual", alias = "relaxed")]
    pub fn no_wait(&self) -> NoWaitStore {
        NoWaitStore(self.clone())
    }
}

impl NoWaitStore {
    /// The underlying `Store`, for the methods that this handle does not have.
    pub fn store(&self) -> &Store {
        &self.0
    }

    /// Reads the newest state, which includes every commit that any handle made before this call.
    ///
    /// # Errors
    /// [`StoreError::Write`] if the volume accepts no more commits, or the catalog cannot be read.
    pub fn read(&self) -> Result<ReadTxn, StoreError> {
        Ok(ReadTxn { snapshot: self.0.volume().shared_newest_state(TxnSnapshot::of_tables)? })
    }

    /// Like [`Store::get`], in the newest state.
    ///
    /// # Errors
    /// The errors of [`read`](Self::read) and [`Store::get`].
    pub fn get<'k, K: Key, V: Value, How>(
        &self,
        table: Table<'_, K, V>,
        key: impl AsValue<'k, K, How>,
    ) -> Result<Option<Held<V>>, StoreError> {
        self.read()?.table_or_empty(table)?.get(key)
    }

    /// Like [`Store::range`], in the newest state.
    ///
    /// # Errors
    /// The errors of [`read`](Self::read) and [`Store::range`].
    pub fn range<K: Key, V: Value, How>(
        &self,
        table: Table<'_, K, V>,
        keys: impl KeyRange<K, How>,
    ) -> Result<Range<'static, K, V>, StoreError> {
        Ok(self.read()?.table_or_empty(table)?.range(keys))
    }

    /// Like [`Store::prefix`], in the newest state.
    ///
    /// # Errors
    /// The errors of [`range`](Self::range).
    pub fn prefix<K: Key, V: Value, How>(
        &self,
        table: Table<'_, K, V>,
        prefix: impl KeyPrefix<K, How>,
    ) -> Result<Range<'static, K, V>, StoreError> {
        Ok(self.read()?.table_or_empty(table)?.prefix(prefix))
    }

    /// Like [`Store::contains`], in the newest state.
    ///
    /// # Errors
    /// The errors of [`get`](Self::get).
    pub fn contains<'k, K: Key, V: Value, How>(
        &self,
        table: Table<'_, K, V>,
        key: impl AsValue<'k, K, How>,
    ) -> Result<bool, StoreError> {
        self.read()?.table_or_empty(table)?.contains(key)
    }

    /// Like [`Store::insert`], without a ticket.
    ///
    /// # Errors
    /// The errors of [`Store::insert`].
    pub fn insert<'k, 'v, K: Key, V: Value, KeyHow, ValueHow>(
        &self,
        table: Table<'_, K, V>,
        key: impl AsValue<'k, K, KeyHow>,
        value: impl AsValue<'v, V, ValueHow>,
    ) -> Result<(), StoreError> {
        self.0.insert(table, key, value).map(drop)
    }

    /// Like [`Store::remove`], without a ticket.
    ///
    /// # Errors
    /// The errors of [`Store::remove`].
    pub fn remove<'k, K: Key, V: Value, How>(
        &self,
        table: Table<'_, K, V>,
        key: impl AsValue<'k, K, How>,
    ) -> Result<(), StoreError> {
        self.0.remove(table, key).map(drop)
    }

    /// Like [`Store::add`], without a ticket.
    ///
    /// # Errors
    /// The errors of [`Store::add`].
    pub fn add<'k, K: Key, V: Countable, How>(
        &self,
        table: Table<'_, K, V>,
        key: impl AsValue<'k, K, How>,
        amount: i64,
    ) -> Result<(), StoreError> {
        self.0.add(table, key, amount).map(drop)
    }

    /// Like [`Store::load`], without a ticket.
    ///
    /// # Errors
    /// The errors of [`Store::load`].
    pub fn load<'k, 'v, K: Key, V: Value, KeyHow, ValueHow>(
        &self,
        table: Table<'_, K, V>,
        entries: impl IntoIterator<Item = (impl AsValue<'k, K, KeyHow>, impl AsValue<'v, V, ValueHow>)>,
    ) -> Result<(), StoreError> {
        self.0.load(table, entries).map(drop)
    }

    /// Like [`Store::update`], without a ticket.
    ///
    /// # Errors
    /// The errors of [`Store::update`].
    pub fn update<R>(&self, transaction: impl FnMut(&WriteTxn) -> Result<R, StoreError>) -> Result<R, StoreError> {
        self.0.update(transaction).map(|(result, _)| result)
    }

    /// Like [`Store::try_update`], without a ticket.
    ///
    /// # Errors
    /// The errors of [`Store::try_update`].
    pub fn try_update<R, E: From<StoreError>>(
        &self,
        transaction: impl FnMut(&WriteTxn) -> Result<R, E>,
    ) -> Result<R, E> {
        self.0.try_update(transaction).map(|(result, _)| result)
    }

    /// A ticket that resolves when all commits so far are acknowledged. Commits are written even without this call.
    #[doc(alias = "flush", alias = "persist")]
    pub fn sync(&self) -> Commit {
        self.0.sync()
    }
}
