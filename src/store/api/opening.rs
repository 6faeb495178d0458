//! Convenient ways to open a store: create it if it is missing, or keep it in memory.

use crate::config::options::Options;
use crate::config::placement::{AsPlacement, Placement};
use crate::error::OpenError;
use crate::store::api::Store;
use crate::store::api::member::StoreMember;
use crate::store::api::read::ReadTxn;
use crate::store::error::StoreError;
use crate::store::types::Table;
use crate::volume::Volume;
use crate::volume::shipping::check_first_backup;
use crate::volume::view::View;

// The public calls are generic over the directories. These are not, so programs need not compile them.

pub(super) fn create(at: Placement, options: &Options) -> Result<Store, StoreError> {
    Store::over(Volume::create(at, options)?)
}

pub(super) fn open(at: Placement, options: &Options) -> Result<Store, StoreError> {
    Store::over(open_with(Volume::open, at, options)?)
}

fn open_or_create(at: Placement, options: &Options) -> Result<Store, StoreError> {
    Store::over(open_with(Volume::open_or_create, at, options)?)
}

pub(super) fn open_read_only(at: Placement, options: &Options) -> Result<ReadTxn, StoreError> {
    ReadTxn::of(Volume::open_read_only(at, options)?.view())
}

pub(super) fn join(at: Placement, options: &Options) -> Result<StoreMember, StoreError> {
    StoreMember::over(open_with(Volume::join, at, options)?)
}

fn join_or_create(at: Placement, options: &Options) -> Result<StoreMember, StoreError> {
    StoreMember::over(open_with(Volume::join_or_create, at, options)?)
}

/// Opens or joins the volume of a store. Fails if the store is empty and its bucket may already hold a backup.
fn open_with<V>(
    open: impl FnOnce(Placement, &Options) -> Result<V, OpenError>,
    at: Placement,
    options: &Options,
) -> Result<V, OpenError> {
    // If the store cannot be read, do not treat it as empty. Opening it then reports the read error.
    check_first_backup(&at, options, |view| matches!(has_data(view), Ok(false)))?;
    open(at, &options.of_store())
}

/// Whether any table or file is not empty.
fn has_data(view: View) -> Result<bool, StoreError> {
    let txn = ReadTxn::of(view)?;
    for info in txn.tables()? {
        let table: Table<&[u8], &[u8]> = Table::with_types(&info.name, [&info.key_type, &info.value_type]);
        if !txn.table(table)?.is_empty()? {
            return Ok(true);
        }
    }
    Ok(txn.files()?.iter().any(|file| file.len > 0))
}

impl Store {
    /// Opens a store, creating it if none has ever existed there. A single directory is created if it is missing.
    ///
    /// ```
    /// use quorate::{Options, Store, Table};
    ///
    /// const USERS: Table<u64, &str> = Table::new("users");
    ///
    /// # fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let dir = tempfile::tempdir_in(env!("CARGO_MANIFEST_DIR"))?;
    /// # let path = dir.path().join("store");
    /// let store = Store::open_or_create(&path, &Options::default())?;
    /// store.insert(USERS, 7, "Ada")?.wait()?;
    /// store.close()?;
    ///
    /// let store = Store::open_or_create(&path, &Options::default())?;
    /// assert_eq!(store.read()?.table(USERS)?.len()?, 1);
    /// # store.close()?;
    /// # Ok(()) }
    /// ```
    ///
    /// This call never creates a store over a damaged one, among other files, or where it can tell that a disk is not
    /// mounted. [`Volume::open_or_create`] lists these cases, and the ones that cannot be detected.
    ///
    /// # Errors
    /// The errors of [`Volume::open_or_create`], or [`StoreError::NoStore`] if the volume holds another program's pages.
    pub fn open_or_create<How>(at: impl AsPlacement<How>, options: &Options) -> Result<Store, StoreError> {
        open_or_create(at.into_placement(), options)
    }

    /// [Joins](Store::join) a store, and creates it first where [`open_or_create`](Store::open_or_create) would. Any number
    /// of processes may call it concurrently: all become members of one store.
    ///
    /// # Errors
    /// The errors of [`Volume::join_or_create`], and [`StoreError::NoStore`].
    pub fn join_or_create<How>(at: impl AsPlacement<How>, options: &Options) -> Result<StoreMember, StoreError> {
        join_or_create(at.into_placement(), options)
    }

    /// An empty store in memory, for tests. It is gone once it is closed or dropped, or the process exits.
    ///
    /// ```
    /// use quorate::{Store, Table};
    ///
    /// const USERS: Table<u64, &str> = Table::new("users");
    ///
    /// # fn main() -> Result<(), quorate::StoreError> {
    /// let store = Store::temporary()?;
    /// store.insert(USERS, 7, "Ada")?.wait()?;
    /// assert_eq!(store.read()?.table(USERS)?.len()?, 1);
    /// # Ok(()) }
    /// ```
    ///
    /// [`Volume::temporary_with`] explains how it differs from a store on disks.
    ///
    /// # Errors
    /// The process cannot start any more threads.
    #[doc(alias = "in_memory")]
    pub fn temporary() -> Result<Store, StoreError> {
        Store::temporary_with(&Options::default())
    }

    /// A [temporary](Store::temporary) store with options, such as keys or a history window.
    ///
    /// # Errors
    /// The errors of [`Volume::temporary_with`].
    pub fn temporary_with(options: &Options) -> Result<Store, StoreError> {
        Store::over(Volume::temporary_with(options)?)
    }
}
