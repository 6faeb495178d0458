//! redb databases in files of a store.

mod import;

use crate::store::api::file_handle::File;
use redb::{BackendError, StorageBackend};
use std::io;
use std::sync::Arc;

fn failed(e: impl Into<io::Error>) -> BackendError {
    BackendError::Io(e.into())
}

impl File {
    /// Fails if another redb database writes to the file, because two writers would corrupt it. If `writes` is set,
    /// also registers this database as the file's writer.
    fn check_sole_writer(&self, writes: bool) -> Result<(), BackendError> {
        let mut writers = self.store.inner.databases.lock();
        match writers.get(&self.number).filter(|writer| writer.strong_count() > 0) {
            Some(writer) if writer.as_ptr() != Arc::as_ptr(&self.identity) => {
                let cause = "the file is already open as a redb database: share that `Database`, or drop it first";
                return Err(failed(io::Error::new(io::ErrorKind::ResourceBusy, cause)));
            }
            None if writes => {
                writers.retain(|_, writer| writer.strong_count() > 0);
                writers.insert(self.number, Arc::downgrade(&self.identity));
            }
            _ => (),
        }
        Ok(())
    }
}

/// A redb database can be stored in a file of a store, so that it has six copies, snapshots and past states:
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
/// Writes are applied in order, even across a crash. While a database is open for writing, its file cannot be opened
/// again.
impl StorageBackend for File {
    fn len(&self) -> Result<u64, BackendError> {
        // redb calls `len` first when it opens a database.
        self.check_sole_writer(false)?;
        File::len(self).map_err(failed)
    }

    fn close(&self) -> Result<(), BackendError> {
        self.store.inner.databases.lock().retain(|_, handle| handle.as_ptr() != Arc::as_ptr(&self.identity));
        Ok(())
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        match self.read_at(offset, out).map_err(failed)? {
            read if read == out.len() => Ok(()),
            _ => Err(failed(io::Error::new(io::ErrorKind::UnexpectedEof, "a read past the end of the file"))),
        }
    }

    fn set_len(&self, len: u64) -> Result<(), BackendError> {
        self.check_sole_writer(true)?;
        File::set_len(self, len).map(drop).map_err(failed)
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        self.sync().map_err(failed)
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        self.check_sole_writer(true)?;
        self.write_at(offset, data).map(drop).map_err(failed)
    }
}

#[cfg(test)]
mod tests {
    use crate::store::Store;

    #[test]
    fn a_file_is_open_as_one_database_at_a_time() {
        let store = Store::temporary().unwrap();
        let open = |name| redb::Database::builder().create_with_backend(store.file(name).unwrap());
        let first = open("a").unwrap();
        for _ in 0..2 {
            assert!(open("a").unwrap_err().to_string().contains("already open"));
        }
        open("b").unwrap();
        drop(first);
        let readers = [(); 2].map(|()| store.file("a").unwrap());
        assert!(readers.iter().all(|reader| redb::StorageBackend::len(reader).is_ok()));
        let _reopened = open("a").unwrap();
        assert!(open("a").is_err());
    }
}
