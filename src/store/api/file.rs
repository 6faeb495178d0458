//! Files: named sequences of bytes, arranged in directories by their paths.

use crate::base::locks::Mutex;
use crate::base::lsn::PageId;
use crate::store::api::file_position::FilePosition;
use crate::store::api::read::{ReadTable, ReadTxn};
use crate::store::api::stats::TableStats;
use crate::store::api::write::memory::FILE_BYTES;
use crate::store::api::write::{WriteTable, WriteTxn};
use crate::store::api::write_file::WriteFile;
use crate::store::buffer::snapshot::{TxnSnapshot, fetch};
use crate::store::catalog::Part;
use crate::store::catalog::attributes::{ATTRIBUTES, Attributes};
use crate::store::catalog::files::{CONTENTS, NAMES, TOP, blocks_of};
use crate::store::catalog::old_files::{self, OldFile};
use crate::store::error::StoreError;
use crate::store::transaction::file_changes::FileChanges;
use crate::store::tree::Stored;
use crate::store::tree::blocks::{Blocks, batch_blocks, pages_of};
use crate::store::tree::pages::ReadPages;
use crate::store::tree::rescue::{self, OnLoss};
use crate::store::types::{decode_key, decode_value, internal_key};
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, SeekFrom};
use std::sync::Arc;
use std::time::Duration;

type NamesTable = ReadTable<(u64, &'static str), u64>;
type ContentsTable = ReadTable<u64, &'static [u8]>;

/// File contents shorter than this are written with the commit, instead of being staged ahead of it.
pub(super) const SHORT_FILE_BYTES: u64 = 64 << 10;

/// A file's path and length.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct FileInfo {
    /// The file's path.
    pub path: String,
    /// The file's length in bytes.
    pub len: u64,
}

/// Returns the number of a path's parent directory, and the path's last component. The number is `None` if that
/// directory does not exist.
fn find_directory<'p>(names: &NamesTable, path: &'p str) -> Result<(Option<u64>, &'p str), StoreError> {
    let (parent, name) = path.rsplit_once('/').map_or((None, path), |(parent, name)| (Some(parent), name));
    let mut number = TOP;
    for name in parent.into_iter().flat_map(|parent| parent.split('/')) {
        match names.get((number, name))? {
            Some(next) => number = next.value(),
            None => return Ok((None, name)),
        }
    }
    Ok((Some(number), name))
}

/// Looks up the number of the file or directory at a path.
fn find(names: &NamesTable, path: &str) -> Result<Option<u64>, StoreError> {
    let (directory, name) = find_directory(names, path)?;
    let Some(directory) = directory else { return Ok(None) };
    Ok(names.get((directory, name))?.map(|number| number.value()))
}

/// Lists all files, sorted by path. `names` returns the names in a directory with their numbers. `len` returns a file's
/// length, or `None` if the number is not a file's.
fn list(
    names: impl Fn(u64) -> Result<Vec<(String, u64)>, StoreError>,
    len: impl Fn(u64) -> Result<Option<u64>, StoreError>,
) -> Result<Vec<FileInfo>, StoreError> {
    let mut all = Vec::new();
    let mut directories = vec![(TOP, String::new())];
    let mut listed = BTreeSet::new();
    while let Some((directory, parent)) = directories.pop() {
        let entries = names(directory)?;
        // In a damaged store a directory may contain itself: see `StoreError::SameFile`.
        if entries.is_empty() || !listed.insert(directory) {
            continue;
        }
        for (name, number) in entries {
            let path = parent.clone() + &name;
            if let Some(len) = len(number)? {
                all.push(FileInfo { path: path.clone(), len });
            }
            directories.push((number, path + "/"));
        }
    }
    all.sort_by(|a, b| a.path.cmp(&b.path));
    Ok(all)
}

fn list_tables(names: &NamesTable, contents: &ContentsTable) -> Result<Vec<FileInfo>, StoreError> {
    let below = |directory: u64| {
        let entries = names.prefix((directory,));
        entries.map(|entry| entry.map(|(key, number)| (key.value().1.into(), number.value()))).collect()
    };
    list(below, |number| {
        Ok(contents.reader.get_stored(&internal_key::<u64>(&number))?.map(|stored| blocks_of(stored).len))
    })
}

/// The entries of a file table, except those in unreadable pages, whose errors are passed to `lost`.
fn readable_entries<K, V>(table: &ReadTable<K, V>, lost: OnLoss<'_>) -> Result<Vec<rescue::OwnedEntry>, StoreError> {
    let Some(stored) = table.reader.stored else { return Ok(Vec::new()) };
    rescue::readable_entries(&table.reader.pages, stored.tree, lost)
}

/// Like `list_tables`, but skips entries in unreadable pages, and passes their errors to `lost`.
fn list_readable(names: &NamesTable, contents: &ContentsTable, lost: OnLoss<'_>) -> Result<Vec<FileInfo>, StoreError> {
    let mut below = BTreeMap::<u64, Vec<(String, u64)>>::new();
    for (key, number) in readable_entries(names, lost)? {
        let (directory, name) = decode_key::<(u64, String)>(&key)?;
        below.entry(directory).or_default().push((name, decode_value::<u64>(&fetch(&names.reader.pages, number)?)?));
    }
    let mut lens = BTreeMap::new();
    for (key, stored) in readable_entries(contents, lost)? {
        lens.insert(decode_key::<u64>(&key)?, blocks_of(stored).len);
    }
    list(|directory| Ok(below.get(&directory).cloned().unwrap_or_default()), |number| Ok(lens.get(&number).copied()))
}

impl ReadTxn {
    fn file_tables(&self) -> Result<Option<(NamesTable, ContentsTable)>, StoreError> {
        match (self.open(NAMES), self.open(CONTENTS)) {
            (Ok(names), Ok(contents)) => Ok(Some((names, contents))),
            // The internal tables for files do not exist yet, so there is no such file.
            (Err(StoreError::NoSuchTable(_)), _) | (_, Err(StoreError::NoSuchTable(_))) => Ok(None),
            (Err(e), _) | (_, Err(e)) => Err(e),
        }
    }

    /// All files, sorted by path.
    ///
    /// # Errors
    /// The files cannot be read.
    pub fn files(&self) -> Result<Vec<FileInfo>, StoreError> {
        match self.file_tables()? {
            Some((names, contents)) => list_tables(&names, &contents),
            None => self.old_files(&mut Err),
        }
    }

    /// The names of the files and directories directly in a directory, in order. There are none if it does not exist. An
    /// empty path means the root directory.
    ///
    /// # Errors
    /// The files cannot be read.
    pub fn file_names(&self, directory: &str) -> Result<Vec<String>, StoreError> {
        let Some((names, _)) = self.file_tables()? else {
            let prefix = if directory.is_empty() { String::new() } else { format!("{directory}/") };
            let name = |file: FileInfo| Some(file.path.strip_prefix(&prefix)?.split('/').next()?.into());
            return Ok(std::collections::BTreeSet::from_iter(self.files()?.into_iter().filter_map(name))
                .into_iter()
                .collect());
        };
        let number = if directory.is_empty() { Some(TOP) } else { find(&names, directory)? };
        let Some(number) = number else { return Ok(Vec::new()) };
        names.prefix((number,)).map(|entry| entry.map(|(key, _)| key.value().1.into())).collect()
    }

    /// Counts the files and their pages, as [`ReadTable::stats`] does for a table. A file's holes count like other pages.
    ///
    /// # Errors
    /// The files cannot be read.
    pub fn file_stats(&self, time: Duration) -> Result<TableStats, StoreError> {
        if let Some((_, contents)) = self.file_tables()? {
            return contents.stats(time);
        }
        let page_size = self.snapshot().page_size();
        let files = self.old_files(&mut Err)?;
        let overflow_pages = files.iter().map(|file| pages_of(page_size, file.len)).sum();
        let bytes = overflow_pages * page_size as u64;
        Ok(TableStats { entries: files.len() as u64, overflow_pages, bytes, is_complete: true, ..Default::default() })
    }

    /// All files that can still be found in a damaged volume: see [`Options::rescue`](crate::Options::rescue). `lost`
    /// is given the error of each part that cannot be read.
    ///
    /// # Errors
    /// Nothing can be found.
    #[doc(hidden)]
    pub fn files_left(&self, mut lost: impl FnMut(StoreError)) -> Result<Vec<FileInfo>, StoreError> {
        let lost: OnLoss<'_> = &mut |e| {
            lost(e);
            Ok(())
        };
        match self.file_tables()? {
            Some((names, contents)) => list_readable(&names, &contents, lost),
            None => self.old_files(lost),
        }
    }

    fn old_files(&self, lost: OnLoss<'_>) -> Result<Vec<FileInfo>, StoreError> {
        let files = old_files::list(self.snapshot(), lost)?;
        Ok(files.into_iter().map(|(path, file)| FileInfo { path, len: file.len }).collect())
    }

    /// Opens a file in this state.
    ///
    /// # Errors
    /// [`StoreError::NoSuchFile`].
    pub fn file(&self, path: &str) -> Result<ReadFile, StoreError> {
        let missing = || StoreError::NoSuchFile(path.into());
        let Some((names, contents)) = self.file_tables()? else {
            let file = old_files::find(self.snapshot(), path)?.ok_or_else(missing)?;
            return Ok(ReadFile {
                pages: self.snapshot().clone(),
                bytes: FileBytes::Old(file),
                position: FilePosition::default(),
            });
        };
        let number = find(&names, path)?.ok_or_else(missing)?;
        let stored = contents.reader.get_stored(&internal_key::<u64>(&number))?.ok_or_else(missing)?;
        Ok(ReadFile {
            pages: contents.reader.pages.clone(),
            bytes: FileBytes::Blocks(blocks_of(stored)),
            position: FilePosition::default(),
        })
    }
}

/// Where a `ReadFile`'s contents are stored.
#[derive(Clone)]
enum FileBytes {
    Blocks(Blocks),
    /// A short value that is held in memory.
    Inline(Bytes),
    /// A file in the old format, which has not been moved into the file tables yet.
    Old(OldFile),
}

/// The bytes of a file, or of a value ([`ReadTable::reader`]), in a state that does not change.
#[derive(Clone)]
pub struct ReadFile {
    pages: TxnSnapshot,
    bytes: FileBytes,
    position: FilePosition,
}

impl ReadFile {
    /// Opens a table's value as a file. `pages` is the state that contains the value.
    pub(in crate::store) fn of_value(pages: &TxnSnapshot, value: Stored) -> ReadFile {
        // Reads of the value's pages need not be recorded for conflict checks: a changed value gets new pages, and the
        // transaction has already recorded that it read the key.
        let state = || TxnSnapshot::new(pages.view.clone());
        let (pages, bytes) = match value {
            Stored::Inline(bytes) => (state(), FileBytes::Inline(bytes)),
            Stored::Overflow { len, root } => (state(), FileBytes::Blocks(Blocks { len, root })),
            Stored::Staged(staged) => (TxnSnapshot::of_staged(staged.view()), FileBytes::Blocks(staged.blocks)),
        };
        ReadFile { pages, bytes, position: FilePosition::default() }
    }

    /// The file's length in bytes.
    pub fn len(&self) -> u64 {
        match &self.bytes {
            FileBytes::Blocks(blocks) => blocks.len,
            FileBytes::Inline(bytes) => bytes.len() as u64,
            FileBytes::Old(file) => file.len,
        }
    }

    /// The state that the file is read from, and the file's block map. `None` if the file has no block map.
    #[cfg(feature = "sqlite")]
    pub(in crate::store) fn blocks(&self) -> Option<(&TxnSnapshot, Blocks)> {
        if let FileBytes::Blocks(blocks) = self.bytes { Some((&self.pages, blocks)) } else { None }
    }

    /// Whether the file is empty.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The page of each of the file's blocks, without holes, for `quorate bench`.
    #[doc(hidden)]
    pub fn pages(&self) -> Result<Vec<PageId>, StoreError> {
        let FileBytes::Blocks(blocks) = self.bytes else { return Ok(Vec::new()) };
        let count = blocks.len.div_ceil(self.pages.page_size() as u64);
        (0..count).filter_map(|block| blocks.page(&self.pages, block).transpose()).collect()
    }

    /// Reads from `offset` and returns the number of bytes read. A short read means that the end of the file was reached.
    ///
    /// # Errors
    /// The volume cannot be read.
    pub fn read_at(&self, offset: u64, out: &mut [u8]) -> Result<usize, StoreError> {
        match &self.bytes {
            FileBytes::Blocks(blocks) => blocks.read_at(&self.pages, offset, out),
            FileBytes::Inline(bytes) => {
                let rest = usize::try_from(offset).ok().and_then(|offset| bytes.get(offset..)).unwrap_or_default();
                let len = rest.len().min(out.len());
                out[..len].copy_from_slice(&rest[..len]);
                Ok(len)
            }
            FileBytes::Old(file) => file.read_at(&self.pages, offset, out),
        }
    }

    /// Reads at a position, and ahead of it if earlier reads have led there. Returns the number of bytes and the new position.
    pub(super) fn read_on(&self, mut from: FilePosition, out: &mut [u8]) -> Result<(usize, FilePosition), StoreError> {
        if let FileBytes::Blocks(blocks) = self.bytes {
            let size = self.pages.page_size() as u64;
            let ahead = from.blocks_ahead(out.len(), size, batch_blocks(&self.pages));
            // A map page that cannot be read fails only the reads that need it.
            drop(blocks.prefetch(&self.pages, ahead.start..ahead.end.min(blocks.len.div_ceil(size))));
        }
        let read = self.read_at(from.at, out)?;
        from.at += read as u64;
        Ok((read, from))
    }
}

impl std::fmt::Debug for ReadFile {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ReadFile")
            .field("len", &self.len())
            .field("position", &self.position.at)
            .finish_non_exhaustive()
    }
}

impl io::Read for ReadFile {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        let read;
        (read, self.position) = self.read_on(self.position, out)?;
        Ok(read)
    }
}

/// Computes the position after a seek in a file of `len` bytes.
pub(super) fn seek_position(position: u64, len: u64, to: SeekFrom) -> io::Result<u64> {
    let position = match to {
        SeekFrom::Start(at) => Some(at),
        SeekFrom::End(by) => len.checked_add_signed(by),
        SeekFrom::Current(by) => position.checked_add_signed(by),
    };
    position.ok_or_else(|| io::Error::new(io::ErrorKind::InvalidInput, "cannot seek before the start of the file"))
}

impl io::Seek for ReadFile {
    fn seek(&mut self, to: SeekFrom) -> io::Result<u64> {
        Ok(self.position.move_to(seek_position(self.position.at, self.len(), to)?))
    }
}

impl WriteTxn {
    pub(in crate::store) fn names(&self) -> Result<WriteTable<'_, (u64, &'static str), u64>, StoreError> {
        self.open(NAMES)
    }

    fn contents(&self) -> Result<WriteTable<'_, u64, &'static [u8]>, StoreError> {
        self.open(CONTENTS)
    }

    /// The attributes of a file or directory, if it has any.
    fn attributes(&self, number: u64) -> Result<Option<Attributes>, StoreError> {
        if !self.has_table(ATTRIBUTES.name())? {
            return Ok(None);
        }
        Ok(self.open(ATTRIBUTES)?.get(number)?.map(|record| Attributes::of(record.value())))
    }

    /// Drops one hard link of a file, and returns whether another remains. The file's attributes go with its last link.
    fn remove_link(&self, number: u64) -> Result<bool, StoreError> {
        let Some(old) = self.attributes(number)?.filter(|old| !old.is_directory()) else { return Ok(false) };
        match old.links {
            0 | 1 => self.open(ATTRIBUTES)?.remove(number)?,
            links => self.open(ATTRIBUTES)?.insert(number, Attributes { links: links - 1, ..old }.record())?,
        }
        Ok(old.links > 1)
    }

    /// Returns the number of the file or directory at a path, and creates any components of the path that are missing.
    fn make_path(&self, path: &str) -> Result<u64, StoreError> {
        let mut names = self.names()?;
        let mut number = TOP;
        for name in path.split('/') {
            let next = names.get((number, name))?.map(|next| next.value());
            // At this point, `number` still identifies the parent directory of `name`.
            if self.attributes(number)?.is_some_and(|parent| !parent.is_directory() && !parent.is_file()) {
                return Err(StoreError::NotAFile(path.into()));
            }
            number = match next {
                Some(next) => next,
                None => {
                    let new = self.new_number()?;
                    names.insert((number, name), new)?;
                    new
                }
            };
        }
        Ok(number)
    }

    /// Opens a file, creating it if it does not exist. A file can have only one open handle at a time.
    ///
    /// # Errors
    /// [`StoreError::FileIsOpen`], [`StoreError::NotAFile`], or the files cannot be read.
    pub fn file(&self, path: &str) -> Result<WriteFile<'_>, StoreError> {
        let _guard = self.names_lock.lock();
        let number = self.make_path(path)?;
        if self.attributes(number)?.is_some_and(|attributes| !attributes.is_file()) {
            return Err(StoreError::NotAFile(path.into()));
        }
        self.file_by_number(number, path)
    }

    /// Opens a file by its number, creating it if it does not exist. `path` is only used in errors.
    pub(in crate::store) fn file_by_number(&self, number: u64, path: &str) -> Result<WriteFile<'_>, StoreError> {
        let mut contents = self.contents()?;
        self.check_closed(number, path)?;
        let known = self.files.lock().get(&number).cloned();
        let changes = match known {
            Some(changes) => changes,
            None => {
                let stored = contents.reader.get_stored(&internal_key::<u64>(&number))?;
                if stored.is_none() {
                    contents.insert(number, &[][..])?;
                }
                self.memory.change(0, FILE_BYTES);
                let changes = Arc::new(Mutex::new(FileChanges::new(stored.map_or(Blocks::EMPTY, blocks_of))));
                self.files.lock().insert(number, changes.clone());
                changes
            }
        };
        Ok(WriteFile { txn: self, number, changes, position: 0 })
    }

    /// Fails if a file has a handle.
    fn check_closed(&self, number: u64, path: &str) -> Result<(), StoreError> {
        let is_open = self.files.lock().get(&number).is_some_and(|changes| Arc::strong_count(changes) > 1);
        if is_open { Err(StoreError::FileIsOpen(path.into())) } else { Ok(()) }
    }

    /// Removes a file. Returns whether there was one.
    ///
    /// # Errors
    /// [`StoreError::FileIsOpen`], or the files cannot be read.
    pub fn remove_file(&self, path: &str) -> Result<bool, StoreError> {
        let _guard = self.names_lock.lock();
        let mut names = self.names()?;
        let (Some(directory), name) = find_directory(&names, path)? else { return Ok(false) };
        let Some(number) = names.get((directory, name))?.map(|number| number.value()) else { return Ok(false) };
        let mut contents = self.contents()?;
        if !contents.contains(number)? {
            return Ok(false);
        }
        self.check_closed(number, path)?;
        if self.remove_link(number)? {
            names.remove((directory, name))?;
            drop((names, contents));
            if let Some((parent, _)) = path.rsplit_once('/') {
                self.remove_names(parent)?;
            }
            return Ok(true);
        }
        contents.remove(number)?;
        if let Some(changes) = self.files.lock().remove(&number) {
            let changes = changes.lock();
            let page_size = self.page_size();
            self.memory.change(FILE_BYTES + changes.memory(page_size), 0);
            self.unused
                .lock()
                .extend(changes.staged().filter_map(|blocks| Part::overflow(page_size, blocks.len, blocks.root)));
        }
        drop((names, contents));
        self.remove_names(path)?;
        Ok(true)
    }

    /// Removes the last component of a path, unless it has contents or children. Then removes each parent directory
    /// that became empty.
    fn remove_names(&self, mut path: &str) -> Result<(), StoreError> {
        let mut names = self.names()?;
        let contents = self.contents()?;
        loop {
            let (Some(directory), name) = find_directory(&names, path)? else { return Ok(()) };
            let Some(number) = names.get((directory, name))?.map(|number| number.value()) else { return Ok(()) };
            // A directory with attributes was created explicitly, so it stays even when empty.
            if contents.contains(number)?
                || names.prefix((number,)).next().is_some()
                || self.attributes(number)?.is_some()
            {
                return Ok(());
            }
            names.remove((directory, name))?;
            let Some((parent, _)) = path.rsplit_once('/') else { return Ok(()) };
            path = parent;
        }
    }

    /// Renames a file or directory, replacing any file at the new path.
    ///
    /// # Errors
    /// [`StoreError::NoSuchFile`], [`StoreError::FileIsOpen`], [`StoreError::DirectoryExists`], or
    /// [`StoreError::WithinItself`] if a directory would be moved into itself.
    pub fn rename_file(&self, from: &str, to: &str) -> Result<(), StoreError> {
        let _guard = self.names_lock.lock();
        if from == to && find(&*self.names()?, from)?.is_some() {
            return Ok(());
        }
        if to.strip_prefix(from).is_some_and(|rest| rest.starts_with('/')) {
            return Err(StoreError::WithinItself(to.into()));
        }
        let found = {
            let names = self.names()?;
            let (directory, name) = find_directory(&names, from)?;
            match directory {
                Some(directory) => names.get((directory, name))?.map(|number| (directory, name, number.value())),
                None => None,
            }
        };
        let Some((directory, name, number)) = found else { return Err(StoreError::NoSuchFile(from.into())) };
        {
            let names = self.names()?;
            let target = find(&names, to)?;
            if target.is_some_and(|target| names.prefix((target,)).next().is_some()) {
                return Err(StoreError::DirectoryExists(to.into()));
            }
        }
        self.remove_file(to)?;
        self.make_path(to)?;
        let mut names = self.names()?;
        let (Some(parent), last) = find_directory(&names, to)? else { return Err(StoreError::NoSuchFile(to.into())) };
        names.insert((parent, last), number)?;
        names.remove((directory, name))?;
        drop(names);
        if let Some((parent, _)) = from.rsplit_once('/') {
            self.remove_names(parent)?;
        }
        Ok(())
    }

    /// All files as the transaction sees them, sorted by path.
    ///
    /// # Errors
    /// The files cannot be read.
    pub fn files(&self) -> Result<Vec<FileInfo>, StoreError> {
        let _guard = self.names_lock.lock();
        let names = self.names()?;
        let contents = self.contents()?;
        let mut all = list_tables(&names, &contents)?;
        let changed = self.files.lock();
        for file in &mut all {
            let number = find(&names, &file.path)?;
            if let Some(changes) = number.and_then(|number| changed.get(&number)) {
                file.len = changes.lock().len();
            }
        }
        Ok(all)
    }
}
