//! A file within a write transaction.

use crate::base::locks::Mutex;
use crate::store::api::file::{SHORT_FILE_BYTES, seek_position};
use crate::store::api::write::WriteTxn;
use crate::store::buffer::snapshot::TxnSnapshot;
use crate::store::error::StoreError;
use crate::store::transaction::file_changes::FileChanges;
use crate::store::transaction::staged::PART_BYTES;
use crate::store::tree::blocks::LEN_MAX;
use std::io::{self, Read, SeekFrom};
use std::sync::Arc;

/// Once a transaction has this many sets of staged pages, only contents of at least [`PART_BYTES`] get one of their own.
const STAGED_SETS_MAX: usize = 64;

/// A file within a transaction. It reads the transaction's own changes.
///
/// [`io::Read`], [`io::Write`] and [`io::Seek`] share a position, which starts at 0.
pub struct WriteFile<'t> {
    pub(super) txn: &'t WriteTxn,
    pub(in crate::store) number: u64,
    pub(super) changes: Arc<Mutex<FileChanges>>,
    pub(super) position: u64,
}

impl WriteFile<'_> {
    /// Returns the state of the volume from which this file's contents must be read.
    fn pages(&self, changes: &FileChanges) -> TxnSnapshot {
        // If staged contents have replaced the file, read them from a newer state: the transaction's own state does not
        // have their pages.
        if changes.is_new() { self.txn.staged_pages() } else { self.txn.all_pages() }
    }

    /// Calls `change` on the file's changes, and records how much memory they take afterwards.
    pub(super) fn change<R>(&self, change: impl FnOnce(&mut FileChanges) -> R) -> R {
        let mut changes = self.changes.lock();
        let before = changes.memory(self.txn.page_size());
        let result = change(&mut changes);
        self.txn.memory.change(before, changes.memory(self.txn.page_size()));
        result
    }

    /// The file's length in bytes.
    pub fn len(&self) -> u64 {
        self.changes.lock().len()
    }

    /// Whether the file is empty.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Reads from `offset` and returns the number of bytes read. A short read means that the end of the file was reached.
    ///
    /// # Errors
    /// The volume cannot be read.
    pub fn read_at(&self, offset: u64, out: &mut [u8]) -> Result<usize, StoreError> {
        let changes = self.changes.lock();
        changes.read_at(&self.pages(&changes), offset, out)
    }

    /// Writes from `offset` on. The file grows as needed; bytes that were never written are zeros.
    ///
    /// # Errors
    /// [`StoreError::TooLong`], or the volume cannot be read or written. If some of the bytes were written by then, the
    /// transaction can no longer commit.
    pub fn write_at(&mut self, offset: u64, bytes: &[u8]) -> Result<(), StoreError> {
        let end = offset.saturating_add(bytes.len() as u64);
        if end > LEN_MAX {
            return Err(StoreError::TooLong { len: end, most: LEN_MAX });
        }
        for (at, part) in (offset..).step_by(PART_BYTES).zip(bytes.chunks(PART_BYTES)) {
            let write = |()| self.change(|changes| changes.write_at(&self.pages(changes), at, part));
            self.txn.make_room().and_then(write).inspect_err(|_| self.txn.poison_if(at > offset))?;
        }
        Ok(())
    }

    /// Replaces the contents with everything read from `from`, and returns the new length. The contents may be of any
    /// length, because they are written ahead of the commit, in bounded memory.
    ///
    /// # Errors
    /// [`StoreError::Other`] if `from` fails, or the volume cannot be written. The file is then unchanged.
    pub fn replace(&mut self, mut from: impl io::Read) -> Result<u64, StoreError> {
        self.txn.guard(|| self.replace_by(&mut from))
    }

    fn replace_by(&mut self, from: &mut dyn io::Read) -> Result<u64, StoreError> {
        let short = if self.txn.staged.lock().len() < STAGED_SETS_MAX { SHORT_FILE_BYTES } else { PART_BYTES as u64 };
        let mut begin = Vec::new();
        from.take(short).read_to_end(&mut begin).map_err(StoreError::of_source)?;
        if (begin.len() as u64) < short {
            self.txn.make_room()?;
            // Neither step can fail, because no old byte is read.
            self.set_len(0)?;
            self.change(|changes| changes.write_at(&self.pages(changes), 0, &begin))?;
            return Ok(self.len());
        }
        let mut staged = self.txn.begin_staging()?;
        let contents = staged.contents(begin.as_slice().chain(from))?;
        self.txn.keep(staged);
        self.change(|changes| changes.replace(contents));
        Ok(contents.len)
    }

    /// Truncates the file, or extends it with zeros that take no space.
    ///
    /// # Errors
    /// [`StoreError::TooLong`].
    pub fn set_len(&mut self, len: u64) -> Result<(), StoreError> {
        self.change(|changes| changes.set_len(self.txn.page_size(), len))
    }
}

impl std::fmt::Debug for WriteFile<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("WriteFile").field("len", &self.len()).field("position", &self.position).finish_non_exhaustive()
    }
}

impl io::Read for WriteFile<'_> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        let read = self.read_at(self.position, out)?;
        self.position += read as u64;
        Ok(read)
    }
}

impl io::Write for WriteFile<'_> {
    /// After an error the transaction can no longer commit, because a dropped `BufWriter` swallows errors.
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.write_at(self.position, bytes).inspect_err(|_| self.txn.poison_if(true))?;
        self.position += bytes.len() as u64;
        Ok(bytes.len())
    }

    /// Does nothing: the transaction's commit stores the bytes.
    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl io::Seek for WriteFile<'_> {
    fn seek(&mut self, to: SeekFrom) -> io::Result<u64> {
        self.position = seek_position(self.position, self.len(), to)?;
        Ok(self.position)
    }
}
