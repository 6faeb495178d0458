//! The forks of a store.

use crate::base::states::Fork;
use crate::config::options::Options;
use crate::error::ForkError;
use crate::store::api::Store;
use crate::store::error::StoreError;

impl Store {
    /// Creates a writable store that starts from this store's newest state, without copying anything. The fork is gone
    /// once it is closed or dropped, or the process exits. [`Volume::scratch_fork`](crate::Volume::scratch_fork) has
    /// the details, and can also fork past states.
    ///
    /// ```
    /// use quorate::{Options, Store, Table};
    ///
    /// const USERS: Table<u64, &str> = Table::new("users");
    ///
    /// # fn main() -> Result<(), quorate::StoreError> {
    /// # let store = Store::temporary()?;
    /// store.insert(USERS, 7, "Ada")?.wait()?;
    /// let fork = store.scratch_fork(&Options::default())?;
    /// fork.insert(USERS, 8, "Bob")?.wait()?;
    /// assert_eq!((fork.read()?.table(USERS)?.len()?, store.read()?.table(USERS)?.len()?), (2, 1));
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// The errors of `Volume::scratch_fork`.
    pub fn scratch_fork(&self, options: &Options) -> Result<Store, StoreError> {
        Store::over(self.volume().scratch_fork(None, options).map_err(of_fork)?)
    }

    /// Creates a named fork of the newest state, which copies nothing and lasts until it is removed.
    /// [`Volume::create_fork`](crate::Volume::create_fork) forks past states.
    ///
    /// ```
    /// use quorate::{Options, Store, Table};
    ///
    /// const USERS: Table<u64, &str> = Table::new("users");
    ///
    /// # fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let dir = tempfile::tempdir_in(env!("CARGO_MANIFEST_DIR"))?;
    /// # let store = Store::create(dir.path(), &Options::default())?;
    /// store.create_fork("trial")?;
    /// let trial = store.open_fork("trial", &Options::default())?;
    /// trial.insert(USERS, 8, "Bob")?.wait()?;
    /// trial.close()?;
    /// store.remove_fork("trial")?;
    /// # store.close()?;
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// [`StoreError::Fork`] with the errors of `Volume::create_fork`.
    pub fn create_fork(&self, name: &str) -> Result<Fork, StoreError> {
        self.volume().create_fork(name, None).map_err(of_fork)
    }

    /// Like [`create_fork`](Self::create_fork), but excludes the fork from backups, restores and standbys.
    ///
    /// # Errors
    /// The errors of [`Store::create_fork`].
    pub fn create_fork_without_backup(&self, name: &str) -> Result<Fork, StoreError> {
        self.volume().create_fork_without_backup(name, None).map_err(of_fork)
    }

    /// The named forks, and the scratch forks that are in use, oldest first.
    pub fn forks(&self) -> Vec<Fork> {
        self.volume().forks()
    }

    /// Opens a named fork for writing. If `options` have no keys, those of this store are used. The fork stays open when
    /// this store is closed.
    ///
    /// # Errors
    /// [`StoreError::Fork`] with the errors of [`Volume::open_fork`](crate::Volume::open_fork).
    pub fn open_fork(&self, name: &str, options: &Options) -> Result<Store, StoreError> {
        Store::over(self.volume().open_fork(name, options).map_err(of_fork)?)
    }

    /// Resets a named fork to this store's newest state, and deletes everything that it has written. A fork that is in use is
    /// not reset.
    ///
    /// # Errors
    /// [`StoreError::Fork`] with the errors of [`Volume::reset_fork`](crate::Volume::reset_fork).
    pub fn reset_fork(&self, name: &str) -> Result<Fork, StoreError> {
        self.volume().reset_fork(name, None).map_err(of_fork)
    }

    /// Removes a named fork with everything that it has written. A fork that is in use is not removed.
    ///
    /// # Errors
    /// [`StoreError::Fork`] with the errors of [`Volume::remove_fork`](crate::Volume::remove_fork).
    pub fn remove_fork(&self, name: &str) -> Result<(), StoreError> {
        self.volume().remove_fork(name).map_err(of_fork)
    }
}

fn of_fork(e: ForkError) -> StoreError {
    StoreError::Fork(Box::new(e))
}
