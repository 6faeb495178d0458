//! One state of a database's file, with the changes that become its next commit.

use crate::base::lsn::{Lsn, PageId};
use crate::store::Store;
use crate::store::blocks::Blocks;
use crate::store::catalogue::Catalogue;
use crate::store::draft::Draft;
use crate::store::error::StoreError;
use crate::store::file::{self, ReadFile};
use crate::store::file_changes::FileChanges;
use crate::store::pages::ReadPages;
use crate::store::snapshot::TxnSnapshot;
use crate::volume::commit::Commit;
use crate::volume::mtr::Mtr;
use std::collections::BTreeMap;

/// Changed blocks are written ahead of the commit when they take this much memory, or a sixteenth of the memory limit.
/// Less in tests, so that small transactions do it, too.
const MEMORY_MAX: isize = if cfg!(test) { 128 << 10 } else { 16 << 20 };

/// The file of a database.
pub(super) struct DatabaseFile {
    pub store: Store,
    pub number: u64,
    /// It notices a rewind since the file was opened.
    pub opened: Mtr,
    catalogue: Catalogue,
    /// The state that was read last, and the contents in it.
    last: (Lsn, Blocks),
}

/// A durable state of the file, and changes above it.
pub(super) struct Transaction {
    state: TxnSnapshot,
    base: Blocks,
    changes: FileChanges,
}

/// The file as it was in one state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct FileVersion {
    pub lsn: Lsn,
    blocks: Blocks,
    /// The page of the first block. Each commit gives it a new version.
    header: Option<PageId>,
}

impl FileVersion {
    pub const NONE: FileVersion = FileVersion { lsn: Lsn::NONE, blocks: Blocks::EMPTY, header: None };

    /// Page 0 is never a block, and stands for none.
    pub fn numbers(self) -> [u64; 4] {
        [self.lsn.0, self.blocks.len, self.blocks.root.0, self.header.map_or(0, |header| header.0)]
    }

    pub fn len(self) -> u64 {
        self.blocks.len
    }

    /// The address of the record that made the file's header. None if it has none.
    pub fn header_lsn(file: &ReadFile) -> Result<Option<Lsn>, StoreError> {
        let Some((state, blocks)) = file.blocks() else { return Ok(None) };
        blocks.page(state, 0)?.map(|header| Ok(state.view.read(header)?.lsn())).transpose()
    }

    pub fn of_numbers([lsn, len, root, header]: [u64; 4]) -> FileVersion {
        let blocks = Blocks { len, root: PageId(root) };
        FileVersion { lsn: Lsn(lsn), blocks, header: (header != 0).then_some(PageId(header)) }
    }

    fn of(state: &TxnSnapshot, blocks: Blocks) -> Result<FileVersion, StoreError> {
        Ok(FileVersion { lsn: state.view.lsn(), blocks, header: blocks.page(state, 0)? })
    }

    /// The version of a file in the state at `lsn`, and whether it has changed since `known`. A missing file is empty.
    pub fn of_file(file: Option<&ReadFile>, lsn: Lsn, known: FileVersion) -> Result<(FileVersion, bool), StoreError> {
        let Some((state, blocks)) = file.and_then(ReadFile::blocks) else {
            let is_changed = lsn != known.lsn && (file.is_some() || known.blocks != Blocks::EMPTY);
            return Ok((FileVersion { lsn, ..FileVersion::NONE }, is_changed));
        };
        let version = FileVersion::of(state, blocks)?;
        // A state with unsettled commits may be followed by an earlier one.
        Ok((version, lsn < known.lsn || version.is_changed_since(state, known)?))
    }

    /// Whether the file was replaced or has had a commit after `known`. This version is of `state`.
    fn is_changed_since(self, state: &TxnSnapshot, known: FileVersion) -> Result<bool, StoreError> {
        if self.lsn <= known.lsn {
            return Ok(false);
        }
        if (self.blocks, self.header) != (known.blocks, known.header) {
            return Ok(true);
        }
        let Some(header) = self.header else { return Ok(false) };
        Ok(state.view.read(header)?.lsn() >= known.lsn)
    }
}

impl DatabaseFile {
    /// Opens the file, and makes it if there is none.
    pub fn open(store: Store, path: &str) -> Result<DatabaseFile, StoreError> {
        let (opened, catalogue) = (store.volume().begin(), store.inner.catalogue()?);
        let (number, commit) = store.update(|txn| Ok(txn.file(path)?.number))?;
        let mut file = DatabaseFile { store, number, opened, catalogue, last: (Lsn::NONE, Blocks::EMPTY) };
        // Only a new file is waited for, so that a volume that cannot be written any more can still be read.
        if file.begin().is_err() {
            commit.wait()?;
        }
        Ok(file)
    }

    /// Another handle of the file, which notices the same rewinds.
    pub fn again(&self) -> DatabaseFile {
        DatabaseFile { store: self.store.clone(), opened: self.opened.again(), ..*self }
    }

    /// Pins the newest durable state.
    pub fn begin(&mut self) -> Result<Transaction, StoreError> {
        let state = TxnSnapshot::new(self.store.volume().view());
        self.opened.check_timeline()?;
        if self.last.0 != state.view.lsn() {
            self.last = (state.view.lsn(), file::contents_of(&self.catalogue, &state, self.number)?.1);
        }
        Ok(Transaction { state, base: self.last.1, changes: FileChanges::new(self.last.1) })
    }
}

impl Transaction {
    pub fn version(&self) -> Result<FileVersion, StoreError> {
        FileVersion::of(&self.state, self.base)
    }

    /// Whether the file was replaced or has had a commit after `known`.
    pub fn is_changed_since(&self, known: FileVersion) -> Result<bool, StoreError> {
        self.version()?.is_changed_since(&self.state, known)
    }

    /// Whether the change counter differs from that of the state. A rollback puts the old one back.
    pub fn is_counted(&self) -> Result<bool, StoreError> {
        let (mut old, mut new) = ([0; 4], [0; 4]);
        self.base.read_at(&self.state, 24, &mut old)?;
        self.read_at(24, &mut new)?;
        Ok(old != new)
    }

    /// Cuts the file to the length that its header tells. SQLite does so after its commit, which would be a second one.
    pub fn cut_to_header(&mut self) -> Result<(), StoreError> {
        let mut header = [0; 100];
        self.read_at(0, &mut header)?;
        let is_valid = header.starts_with(b"SQLite format 3\0") && header[24..28] == header[92..96];
        let page_size = match u16::from_be_bytes([header[16], header[17]]) {
            1 => 1 << 16,
            size => u64::from(size),
        };
        let len = page_size * u64::from(u32::from_be_bytes([header[28], header[29], header[30], header[31]]));
        if is_valid && (1..self.len()).contains(&len) { self.set_len(len) } else { Ok(()) }
    }

    pub fn len(&self) -> u64 {
        self.changes.len()
    }

    pub fn has_changes(&self) -> bool {
        !self.changes.is_unchanged()
    }

    pub fn read_at(&self, offset: u64, out: &mut [u8]) -> Result<usize, StoreError> {
        self.changes.read_at(&self.state, offset, out)
    }

    /// After an error the transaction must be rolled back.
    pub fn write_at(&mut self, file: &DatabaseFile, offset: u64, bytes: &[u8]) -> Result<(), StoreError> {
        if self.changes.memory(self.state.page_size()) >= crate::base::memory::share(MEMORY_MAX as u64, 16) as isize {
            self.changes.spill(|| {
                let _trees = file.store.inner.lock_trees()?;
                Draft::begin(&file.store.inner, file.catalogue, file.opened.again())
            })?;
        }
        self.changes.write_at(&self.state, offset, bytes, |_| Ok(()))
    }

    pub fn set_len(&mut self, len: u64) -> Result<(), StoreError> {
        self.changes.set_len(self.state.page_size(), len)
    }

    pub fn roll_back(&mut self) {
        self.changes = FileChanges::new(self.base);
    }
}

/// Commits all changes to these files of the store of `first`, or none. It is a conflict if a file was replaced, or another SQLite has
/// changed its header. Returns the new version of each file.
pub(super) fn commit(
    first: &DatabaseFile,
    parts: Vec<(Transaction, &DatabaseFile)>,
) -> Result<(Commit, Vec<FileVersion>), StoreError> {
    let mut seen = BTreeMap::new();
    let mut files = Vec::new();
    // The views end here. They would keep a full volume from freeing space for the commit.
    for (Transaction { state, base, changes }, file) in parts {
        file.opened.check_timeline()?;
        if let Some(header) = base.page(&state, 0)? {
            seen.insert(header, state.view.read(header)?.lsn());
        }
        files.push((file.number, base, changes));
    }
    let inner = &first.store.inner;
    let mut after = Vec::new();
    let commit = inner.change_files((first.catalogue, &first.opened), &seen, |edit| {
        after.clear();
        for (number, base, changes) in &files {
            file::change(&first.catalogue, edit, *number, |edit, blocks| {
                if blocks != base {
                    return Err(StoreError::Conflict);
                }
                let detached = changes.apply(edit, blocks)?;
                let header = blocks.page(edit, 0)?;
                if let Some(header) = header.filter(|header| seen.contains_key(header)) {
                    // In exclusive locking mode SQLite does not count its commits. Readers tell them by this version.
                    let page = edit.read(header)?;
                    if page[..] == inner.volume.read(header)?[..] {
                        edit.mtr().patch(header, 0, &page[..1]);
                    }
                }
                after.push((*blocks, header));
                Ok(detached)
            })?;
        }
        Ok(())
    })?;
    let commit = inner.sent(commit);
    let versions =
        after.into_iter().map(|(blocks, header)| FileVersion { lsn: commit.lsn(), blocks, header }).collect();
    Ok((commit, versions))
}
