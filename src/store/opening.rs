//! The short ways to a store.

use crate::options::Options;
use crate::store::Store;
use crate::store::error::StoreError;
use crate::volume::Volume;

impl Store {
    /// An empty store in memory, for tests. It is gone once it is closed or dropped, or the process ends.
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
    /// [`Volume::temporary_with`] tells how it differs from a store on disks.
    ///
    /// # Errors
    /// The process may start no more threads.
    #[doc(alias = "in_memory")]
    pub fn temporary() -> Result<Store, StoreError> {
        Store::temporary_with(&Options::default())
    }

    /// A [temporary](Store::temporary) store with options, such as keys or a history window.
    ///
    /// # Errors
    /// Those of [`Volume::temporary_with`].
    pub fn temporary_with(options: &Options) -> Result<Store, StoreError> {
        Store::over(Volume::temporary_with(options)?)
    }
}
