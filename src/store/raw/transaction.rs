//! Transactions of any size on single files: a durable state, with the changes that become the next commit.
//!
//! A file's first block is its *header*. Each commit gives the header a new version, by which others notice the commit.

use crate::base::locks::Mutex;
use crate::base::lsn::{Lsn, PageId};
use crate::store::api::Store;
use crate::store::api::file::ReadFile;
use crate::store::buffer::snapshot::TxnSnapshot;
use crate::store::catalog::files;
use crate::store::error::StoreError;
use crate::store::raw::{BlockMap, RawFile, RawFiles};
use crate::store::transaction::file_changes::FileChanges;
use crate::store::transaction::staged::RefusalGuard;
use crate::store::transaction::staged_blocks::SharedStagedPages;
use crate::store::tree::blocks::Blocks;
use crate::store::tree::pages::ReadPages;
use crate::volume::commit::PageCommit;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Changed blocks are staged once they take this much memory, or a sixteenth of the memory limit. The value is lower in
/// tests, so that small transactions stage blocks too.
const MEMORY_MAX: u64 = if cfg!(test) { 128 << 10 } else { 16 << 20 };

/// A handle to a single file, for running transactions on that file.
pub(crate) struct VersionedFile {
    files: RawFiles,
    number: u64,
    /// The LSN of the state that was read last, and the file's block map in it.
    last: (Lsn, BlockMap),
}

/// A durable state of the file, and uncommitted changes on top of it.
pub(crate) struct FileTxn {
    base: RawFile,
    changes: FileChanges,
    staged: Option<SharedStagedPages>,
    /// If the volume was too full to stage blocks, this guard reclaims space when it is dropped. It is set once blocks
    /// have been staged. The transaction's view and changes would keep the guard from reclaiming space, so it is
    /// declared after them and is dropped last.
    refusal_guard: Option<RefusalGuard>,
}

/// The file as it was in one state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct FileVersion {
    pub lsn: Lsn,
    blocks: Blocks,
    /// The page of the file's first block. Each commit to the file gives this page a new version.
    header: Option<PageId>,
}

impl FileVersion {
    pub const NONE: FileVersion = FileVersion { lsn: Lsn::NONE, blocks: Blocks::EMPTY, header: None };

    /// Encodes the version as four numbers. A missing header is page 0, which is never a block.
    pub fn numbers(self) -> [u64; 4] {
        [self.lsn.0, self.blocks.len, self.blocks.root.0, self.header.map_or(0, |header| header.0)]
    }

    pub fn len(self) -> u64 {
        self.blocks.len
    }

    /// The LSN of the newest record of the file's header. None if the file has no header.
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
        // If the file version `known` included unsettled commits, its LSN can be higher than the current LSN. In that
        // case, report the file as changed.
        Ok((version, lsn < known.lsn || version.is_changed_since(state, known)?))
    }

    /// Whether the file was replaced, or changed by a commit, after the version `known`. `self` must be the file's
    /// version in `state`.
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

impl VersionedFile {
    /// Opens the file, and makes it if there is none.
    pub fn open(store: Store, path: &str) -> Result<VersionedFile, StoreError> {
        let files = RawFiles::open(store)?;
        let (number, commit) = files.store.update(|txn| Ok(txn.file(path)?.number))?;
        let mut file = VersionedFile { files, number, last: (Lsn::NONE, BlockMap(Blocks::EMPTY)) };
        // Wait for the commit only if it has just created the file. An existing file can then still be read on a volume
        // that has stopped accepting writes.
        if file.begin().is_err() {
            commit.wait()?;
        }
        Ok(file)
    }

    /// Returns another handle to the file. The new handle fails if the volume was rewound at any time after the
    /// original handle was opened.
    pub fn duplicate(&self) -> VersionedFile {
        let RawFiles { store, catalog, opened } = &self.files;
        let files = RawFiles { store: store.clone(), catalog: *catalog, opened: opened.again() };
        VersionedFile { files, ..*self }
    }

    pub fn store(&self) -> &Store {
        &self.files.store
    }

    pub fn number(&self) -> u64 {
        self.number
    }

    /// Pins the newest durable state.
    pub fn begin(&mut self) -> Result<FileTxn, StoreError> {
        let view = self.files.volume().view();
        self.files.opened.check_timeline()?;
        let lsn = view.lsn();
        let base = if self.last.0 == lsn {
            RawFile::with_map(view, self.last.1)
        } else {
            self.files.file(view, self.number)?
        };
        self.last = (lsn, base.map());
        Ok(FileTxn { changes: FileChanges::new(base.blocks), base, staged: None, refusal_guard: None })
    }
}

impl FileTxn {
    /// The file without the changes.
    pub fn base(&self) -> &RawFile {
        &self.base
    }

    pub fn version(&self) -> Result<FileVersion, StoreError> {
        FileVersion::of(&self.base.state, self.base.blocks)
    }

    /// Whether the file was replaced, or changed by a commit, after the version `known`.
    pub fn is_changed_since(&self, known: FileVersion) -> Result<bool, StoreError> {
        self.version()?.is_changed_since(&self.base.state, known)
    }

    pub fn len(&self) -> u64 {
        self.changes.len()
    }

    pub fn has_changes(&self) -> bool {
        !self.changes.is_unchanged()
    }

    pub fn read_at(&self, offset: u64, out: &mut [u8]) -> Result<usize, StoreError> {
        self.changes.read_at(&self.base.state, offset, out)
    }

    /// Writes from `offset` on. After an error the transaction must be rolled back.
    pub fn write_at(&mut self, file: &VersionedFile, offset: u64, bytes: &[u8]) -> Result<(), StoreError> {
        let memory = self.changes.memory(self.base.state.page_size());
        if memory >= crate::base::memory::share(MEMORY_MAX, 16) as usize {
            let RawFiles { store, catalog, opened } = &file.files;
            if self.refusal_guard.is_none() {
                store.inner.stager.reclaim_if_short(|| self.renew_view(file));
                self.refusal_guard = Some(store.inner.stager.guard());
            }
            let staged = match &mut self.staged {
                Some(staged) => staged,
                none => none.insert(Arc::new(Mutex::new(store.inner.stager.of_txn(*catalog, opened).begin()?))),
            };
            self.changes.spill(staged)?;
        }
        self.changes.write_at(&self.base.state, offset, bytes)
    }

    /// Moves the transaction to the newest durable state, if the file is unchanged in that state. Otherwise the
    /// transaction's old view would pin all log that was freed since the view was taken.
    fn renew_view(&mut self, file: &VersionedFile) {
        // If the newest state cannot be read, the transaction keeps its old view.
        if let Ok(newest) = file.duplicate().begin()
            && let Ok(known) = self.version()
            && matches!(newest.is_changed_since(known), Ok(false))
        {
            self.base = newest.base;
        }
    }

    pub fn set_len(&mut self, len: u64) -> Result<(), StoreError> {
        self.changes.set_len(self.base.state.page_size(), len)
    }

    pub fn roll_back(&mut self) {
        self.changes = FileChanges::new(self.base.blocks);
        self.staged = None;
    }
}

/// Atomically commits the changes to several files, all in the same store as `first`. Fails with a conflict if a file
/// was replaced, or another commit changed its header. Returns the new version of each file.
pub(crate) fn commit(
    first: &VersionedFile,
    parts: Vec<(FileTxn, &VersionedFile)>,
) -> Result<(PageCommit, Vec<FileVersion>), StoreError> {
    let mut seen = BTreeMap::new();
    let mut changed = Vec::new();
    // Drop the views here. They would keep a full volume from freeing space for the commit.
    for (FileTxn { base: RawFile { state, blocks: base }, changes, staged, refusal_guard }, file) in parts {
        if let Some(guard) = refusal_guard {
            guard.dismiss();
        }
        file.files.opened.check_timeline()?;
        if let Some(header) = base.page(&state, 0)? {
            seen.insert(header, state.view.read(header)?.lsn());
        }
        changed.push((file.number, base, changes, staged));
    }
    let RawFiles { store, catalog, opened } = &first.files;
    let committer = &store.inner.committer;
    let mut after = Vec::new();
    let commit = committer.change_files((*catalog, opened), &seen, &mut |edit, _| {
        after.clear();
        for (number, base, changes, staged) in &changed {
            files::change(catalog, edit, *number, |edit, blocks| {
                if blocks != base {
                    return Err(StoreError::Conflict);
                }
                if let Some(staged) = staged {
                    staged.lock().end(edit)?;
                }
                let detached = changes.apply(edit, blocks)?;
                let header = blocks.page(edit, 0)?;
                if let Some(header) = header.filter(|header| seen.contains_key(header)) {
                    // In exclusive locking mode SQLite does not update the change counter in the file's header. Force a
                    // new version of that page, so that readers notice the commit.
                    let page = edit.read(header)?;
                    if page[..] == store.volume().read(header)?[..] {
                        edit.mtr().patch(header, 0, &page[..1]);
                    }
                }
                after.push((*blocks, header));
                Ok(detached)
            })?;
        }
        Ok(())
    })?;
    let commit = committer.send(commit);
    let versions =
        after.into_iter().map(|(blocks, header)| FileVersion { lsn: commit.lsn(), blocks, header }).collect();
    Ok((commit, versions))
}
