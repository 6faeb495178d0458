//! redb databases in files of a store.

mod import;

use crate::store::api::file_handle::File;
use redb::{BackendError, StorageBackend};
use std::io;

fn failed(e: impl Into<io::Error>) -> BackendError {
    BackendError::Io(e.into())
}

/// A redb database can lie in a file of a store, so that it has six copies, snapshots and past states:
///
/// ```
/// # use quorate::Store;
/// # use redb::{ReadableDatabase, ReadableTable};
/// # fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # let store = Store::temporary()?;
/// let database = redb::Database::builder().create_with_backend(store.file("users.redb")?)?;
/// # const USERS: redb::TableDefinition<u64, &str> = redb::TableDefinition::new("users");
/// # let txn = database.begin_write()?;
/// # txn.open_table(USERS)?.insert(7, "Ada")?;
/// # txn.commit()?;
/// # drop(database);
/// # let database = redb::Database::builder().create_with_backend(store.file("users.redb")?)?;
/// # assert_eq!(database.begin_read()?.open_table(USERS)?.get(7)?.unwrap().value(), "Ada");
/// # drop(database);
/// # store.close()?;
/// # Ok(()) }
/// ```
///
/// Writes are applied in their order, also after a crash. Open a file as one database at a time.
impl StorageBackend for File {
    fn len(&self) -> Result<u64, BackendError> {
        File::len(self).map_err(failed)
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        match self.read_at(offset, out).map_err(failed)? {
            read if read == out.len() => Ok(()),
            _ => Err(failed(io::Error::new(io::ErrorKind::UnexpectedEof, "a read past the end of the file"))),
        }
    }

    fn set_len(&self, len: u64) -> Result<(), BackendError> {
        File::set_len(self, len).map(drop).map_err(failed)
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        self.sync().map_err(failed)
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        self.write_at(offset, data).map(drop).map_err(failed)
    }
}
