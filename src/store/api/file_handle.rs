//! A file outside of a transaction: each write is a commit.

use crate::store::api::Store;
use crate::store::api::file::{ReadFile, SHORT_FILE_BYTES, seek_position};
use crate::store::api::file_position::FilePosition;
use crate::store::api::ticket::Commit;
use crate::store::api::write::WriteTxn;
use crate::store::buffer::snapshot::TxnSnapshot;
use crate::store::catalog::Catalog;
use crate::store::catalog::attributes::ATTRIBUTES;
use crate::store::catalog::files::{CONTENTS, NAMES, change, contents_of};
use crate::store::commit::large_edit::LargeEdit;
use crate::store::error::StoreError;
use crate::store::locks::turns::{TableScope, TurnKind};
use crate::store::transaction::staged::PART_BYTES;
use crate::store::tree::Stored;
use crate::store::tree::blocks::Blocks;
use crate::store::tree::edit::Edit;
use std::collections::BTreeMap;
use std::io::{self, Read, SeekFrom};
use std::time::Duration;

/// The maximum number of bytes that one call of [`io::Write::write`] accepts.
const WRITE_MAX: usize = 4 << 20;
/// While `replace_file` commits a file's new contents, other commits to files wait. They wait at most this long.
const RESERVATION_TIMEOUT: Duration = Duration::from_secs(10);

/// A file, for reading and writing outside a transaction. It reads the newest state, and each write is a commit.
///
/// [`io::Write`] does not wait until a write is durable: [`sync`](File::sync) does.
///
/// ```
/// use quorate::Store;
/// use std::io::{Read, Seek, Write};
///
/// # fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # let store = Store::temporary()?;
/// let mut file = store.file("letters/june")?;
/// file.write_all(b"Dear Ada,")?;
/// file.sync()?;
/// file.rewind()?;
/// let mut text = String::new();
/// file.read_to_string(&mut text)?;
/// assert_eq!(text, "Dear Ada,");
/// # store.close()?;
/// # Ok(()) }
/// ```
pub struct File {
    pub(super) store: Store,
    pub(super) number: u64,
    position: FilePosition,
    /// Identifies this handle, so that the store can tell through which handle redb has the file open.
    #[cfg(feature = "redb")]
    pub(super) identity: std::sync::Arc<()>,
}

impl Store {
    /// Opens a file, creating it if it does not exist.
    ///
    /// # Errors
    /// The files cannot be read or written.
    pub fn file(&self, path: &str) -> Result<File, StoreError> {
        let (number, _) = self.update(|txn| Ok(txn.file(path)?.number))?;
        Ok(File {
            store: self.clone(),
            number,
            position: FilePosition::default(),
            #[cfg(feature = "redb")]
            identity: Default::default(),
        })
    }

    /// Replaces the contents of a file with everything read from `from`, creating the file if needed. Returns the new
    /// length, and the ticket of the commit.
    ///
    /// The contents are written before the transaction begins, so the transaction does not prevent a nearly full volume from
    /// freeing space for them.
    ///
    /// # Errors
    /// [`StoreError::Other`] if `from` fails, or the volume cannot be written.
    pub fn replace_file(&self, path: &str, mut from: impl io::Read) -> Result<(u64, Commit), StoreError> {
        let mut begin = Vec::new();
        from.by_ref().take(SHORT_FILE_BYTES).read_to_end(&mut begin).map_err(StoreError::of_source)?;
        if (begin.len() as u64) < SHORT_FILE_BYTES {
            return self.update(|txn| txn.file(path)?.replace(&begin[..]));
        }
        let inner = &self.inner;
        let catalog = inner.catalog()?;
        inner.freeing.free_before_growing();
        let mut staged = inner.stager.begin(catalog, || inner.volume.begin())?;
        let contents = staged.contents(begin.as_slice().chain(from))?;
        // Reserve the file tables, because a conflict would mean writing the contents again.
        let tables = TableScope::of([NAMES.name(), CONTENTS.name(), ATTRIBUTES.name()]);
        let txn = WriteTxn::begin(self, Some(inner.locks.take_turn(tables, TurnKind::Reserved(RESERVATION_TIMEOUT))?))?;
        txn.keep(staged);
        txn.file(path)?.change(|changes| changes.replace(contents));
        Ok((contents.len, txn.commit()?))
    }
}

impl File {
    /// Opens the file's contents in the newest state.
    fn newest(&self) -> Result<ReadFile, StoreError> {
        let state = TxnSnapshot::new(self.store.volume().newest());
        let catalog = Catalog::find(&state)?.ok_or(StoreError::FileIsGone)?;
        let (_, Blocks { len, root }) = contents_of(&catalog, &state, self.number)?;
        Ok(ReadFile::of_value(&state, Stored::Overflow { len, root }))
    }

    /// The file's length in bytes.
    ///
    /// # Errors
    /// [`StoreError::FileIsGone`], or the volume cannot be read.
    pub fn len(&self) -> Result<u64, StoreError> {
        Ok(self.newest()?.len())
    }

    /// Whether the file is empty.
    ///
    /// # Errors
    /// The errors of [`len`](File::len).
    pub fn is_empty(&self) -> Result<bool, StoreError> {
        Ok(self.len()? == 0)
    }

    /// Reads from `offset` and returns the number of bytes read. A short read means that the end of the file was reached.
    ///
    /// # Errors
    /// The errors of [`len`](File::len).
    pub fn read_at(&self, offset: u64, out: &mut [u8]) -> Result<usize, StoreError> {
        self.newest()?.read_at(offset, out)
    }

    fn commit(
        &self,
        with: impl Fn(&Catalog, &mut Edit, &mut LargeEdit) -> Result<(), StoreError>,
    ) -> Result<Commit, StoreError> {
        let inner = &self.store.inner;
        let catalog = inner.catalog()?;
        let mut apply = |edit: &mut Edit, large: &mut LargeEdit| with(&catalog, edit, large);
        let commit = inner.committer.change_files((catalog, &inner.volume.begin()), &BTreeMap::new(), &mut apply)?;
        Ok(inner.own_commit(inner.committer.send(commit)))
    }

    /// Writes atomically at `offset`. The file grows as needed; bytes that were never written are zeros. The ticket resolves
    /// when the write is durable.
    ///
    /// # Errors
    /// [`StoreError::FileIsGone`], [`StoreError::TooLong`], or the volume cannot be written.
    pub fn write_at(&self, offset: u64, bytes: &[u8]) -> Result<Commit, StoreError> {
        self.commit(|catalog, edit, large| {
            let mut at = offset;
            if bytes.is_empty() {
                contents_of(catalog, edit, self.number)?;
            }
            for part in bytes.chunks(PART_BYTES) {
                change(catalog, edit, self.number, |edit, blocks| {
                    blocks.write_at(edit, at, part).map(|()| Vec::new())
                })?;
                at += part.len() as u64;
                large.stage_if_due(edit)?;
            }
            Ok(())
        })
    }

    /// Truncates the file, or extends it with zeros that take no space.
    ///
    /// # Errors
    /// The errors of [`write_at`](File::write_at).
    pub fn set_len(&self, len: u64) -> Result<Commit, StoreError> {
        self.commit(|catalog, edit, _| change(catalog, edit, self.number, |edit, blocks| blocks.set_len(edit, len)))
    }

    /// Waits until everything that was written is durable.
    ///
    /// # Errors
    /// The errors of [`Commit::wait`].
    pub fn sync(&self) -> Result<(), StoreError> {
        self.store.sync().wait()
    }
}

impl std::fmt::Debug for File {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("File")
            .field("number", &self.number)
            .field("position", &self.position.at)
            .finish_non_exhaustive()
    }
}

impl io::Read for File {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        let read;
        (read, self.position) = self.newest()?.read_on(self.position, out)?;
        Ok(read)
    }
}

impl io::Write for File {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let bytes = &bytes[..bytes.len().min(WRITE_MAX)];
        drop(self.write_at(self.position.at, bytes)?);
        self.position.move_to(self.position.at + bytes.len() as u64);
        Ok(bytes.len())
    }

    /// Waits until everything that was written is durable.
    fn flush(&mut self) -> io::Result<()> {
        Ok(self.sync()?)
    }
}

impl io::Seek for File {
    fn seek(&mut self, to: SeekFrom) -> io::Result<u64> {
        let len = if let SeekFrom::End(_) = to { self.len()? } else { 0 };
        Ok(self.position.move_to(seek_position(self.position.at, len, to)?))
    }
}
