//! An immutable state of the volume, from which trees are read.

use crate::base::locks::Mutex;
use crate::base::lsn::{Lsn, PageId};
use crate::error::WriteError;
use crate::health::Debt;
use crate::store::buffer::holders::BufferHolder;
use crate::store::buffer::layers::BufferLayers;
use crate::store::buffer::registry::BufferRegistry;
use crate::store::buffer::run_filters::{self, FilterVersion};
use crate::store::buffer::runs;
use crate::store::catalog::runs::SortedRun;
use crate::store::catalog::{Catalog, TableEntry};
use crate::store::error::StoreError;
use crate::store::tree::Stored;
use crate::store::tree::blocks::Blocks;
use crate::store::tree::pages::ReadPages;
use crate::store::tree::staged_value::StagedPagesView;
use crate::volume::mtr::copy_error;
use crate::volume::view::View;
use bytes::Bytes;
use std::borrow::Cow;
use std::collections::BTreeMap;
use std::ops::Deref;
use std::sync::{Arc, OnceLock, Weak};

/// The maximum number of page reads that a transaction records. A record takes about 50 bytes.
fn seen_max() -> usize {
    (crate::base::memory::limit() / 8 / 50) as usize
}
/// The maximum number of branch pages that a state caches.
const BRANCHES_MAX: usize = 128;
/// The maximum number of tables whose metadata a state caches.
const TABLES_MAX: usize = 8;

/// The versions of the file pages that a transaction has read. A commit that changes one of them causes a conflict.
pub(crate) type SeenPages = Arc<Mutex<BTreeMap<PageId, Lsn>>>;

/// The state of a view. For the files of a write transaction, it also records which pages are read.
#[derive(Clone)]
pub(crate) struct TxnSnapshot {
    state: Arc<CachedView>,
    seen: Option<SeenPages>,
}

/// A view, with a cache of what its readers have looked up. Cached items are never replaced, so threads share no lock.
pub(crate) struct CachedView {
    pub view: View,
    /// Reads fail with this error: see [`StagedPagesView::loss`].
    loss: Option<Arc<WriteError>>,
    /// The catalog, and whether any table has a sorted run.
    catalog: OnceLock<Option<(Catalog, bool)>>,
    /// A cache of the sorted runs of the first few tables that were read in this state.
    runs: OnceLock<Box<[OnceLock<KeptRuns>; TABLES_MAX]>>,
    tables: [OnceLock<(Box<str>, TableEntry)>; TABLES_MAX],
    /// A cache of the entry counts of the first few tables that were counted in this state, by table number.
    lens: [OnceLock<(u32, u64)>; TABLES_MAX],
    /// The state's buffered entries, cached on first use. This weak reference stays valid until the write buffers are
    /// evicted from `holder`.
    layers: OnceLock<Option<Weak<BufferLayers>>>,
    holder: OnceLock<Arc<BufferHolder>>,
    /// In a rescue, the state's buffered entries. They are not shared with other states.
    rescued: OnceLock<Arc<BufferLayers>>,
    /// A direct-mapped cache of branch pages, indexed by page id.
    branches: OnceLock<Box<[KeptBranch]>>,
}

struct KeptRuns {
    table: u32,
    runs: Vec<SortedRun>,
    /// For single-key reads: the registry that caches the runs' Bloom filters, and the version of each run's filters.
    filters: OnceLock<(Arc<BufferRegistry>, Vec<FilterVersion>)>,
}

type KeptBranch = OnceLock<(PageId, Bytes)>;

/// The position of a branch page in `CachedView::branches`.
fn place(page: PageId) -> usize {
    page.0 as usize % BRANCHES_MAX
}

impl Deref for TxnSnapshot {
    type Target = CachedView;

    fn deref(&self) -> &CachedView {
        &self.state
    }
}

impl TxnSnapshot {
    pub fn new(view: View) -> TxnSnapshot {
        TxnSnapshot::of_staged(StagedPagesView { view, loss: None })
    }

    pub fn of_staged(StagedPagesView { view, loss }: StagedPagesView) -> TxnSnapshot {
        let state = CachedView {
            view,
            loss,
            catalog: OnceLock::new(),
            runs: OnceLock::new(),
            tables: Default::default(),
            lens: Default::default(),
            layers: OnceLock::new(),
            holder: OnceLock::new(),
            rescued: OnceLock::new(),
            branches: OnceLock::new(),
        };
        TxnSnapshot { state: Arc::new(state), seen: None }
    }

    /// A state whose tables will be read. Fails if the volume holds another program's pages.
    pub fn of_tables(view: View) -> Result<TxnSnapshot, StoreError> {
        let pages = TxnSnapshot::new(view);
        pages.catalog()?;
        BufferRegistry::of(&pages.view).hold_newest(&pages.holder);
        Ok(pages)
    }

    /// Creates a state that takes its buffered entries from `layers`, instead of reading them from its journals.
    pub fn with_layers(view: View, layers: BufferLayers) -> TxnSnapshot {
        let pages = TxnSnapshot::new(view);
        pages.layers.get_or_init(|| Some(Arc::downgrade(pages.rescued.get_or_init(|| Arc::new(layers)))));
        pages
    }

    /// Returns the same state, but recording each page read in `seen`.
    pub fn noting(&self, seen: &SeenPages) -> TxnSnapshot {
        TxnSnapshot { state: self.state.clone(), seen: Some(seen.clone()) }
    }

    /// The state's catalog. None if nothing was ever stored.
    pub fn catalog(&self) -> Result<Option<Catalog>, StoreError> {
        Ok(once(&self.catalog, || Catalog::find_with_runs(self))?.map(|(catalog, _)| catalog))
    }

    pub fn debt(&self) -> Result<Debt, StoreError> {
        let Some(catalog) = self.catalog()? else { return Ok(Debt::default()) };
        catalog.debt(self)
    }

    /// The catalog, if any table has a sorted run.
    #[inline]
    pub fn catalog_of_runs(&self) -> Result<Option<Catalog>, StoreError> {
        let found = once(&self.catalog, || Catalog::find_with_runs(self))?;
        Ok(found.and_then(|(catalog, has_runs)| has_runs.then_some(catalog)))
    }

    /// The sorted runs of a table, oldest first.
    #[inline]
    pub fn runs(&self, table: u32) -> Result<Cow<'_, [SortedRun]>, StoreError> {
        let Some(catalog) = self.catalog_of_runs()? else { return Ok(Cow::Borrowed(&[])) };
        self.find_runs(catalog, table)
    }

    fn find_runs(&self, catalog: Catalog, table: u32) -> Result<Cow<'_, [SortedRun]>, StoreError> {
        if let Some(kept) = self.kept_runs(table) {
            return Ok(Cow::Borrowed(&kept.runs));
        }
        let runs = catalog.runs(self, table)?;
        if let Some(cell) = self.runs.get_or_init(Box::default).iter().find(|cell| cell.get().is_none()) {
            let _ = cell.set(KeptRuns { table, runs: runs.clone(), filters: OnceLock::new() });
        }
        Ok(Cow::Owned(runs))
    }

    fn kept_runs(&self, table: u32) -> Option<&KeptRuns> {
        self.runs.get()?.iter().map_while(OnceLock::get).find(|kept| kept.table == table)
    }

    /// Looks up a key in a table's sorted runs. If several runs have the key, returns the entry from the newest run.
    pub fn get_from_runs(&self, table: u32, key: &[u8]) -> Result<runs::RunEntry, StoreError> {
        // Fail in a forked child process: a thread of the parent may have held a lock of the registry of write buffers,
        // and would never release it there.
        self.view.state().reads().check_here()?;
        let Some(KeptRuns { runs, filters, .. }) = self.kept_runs(table) else {
            // On a state's first read, which may be its only one, do not use the in-memory copies of the sorted runs'
            // Bloom filters. Checking which copies are current would cost as much as they save.
            let runs = self.runs(table)?;
            BufferRegistry::of(&self.view).run_waste.add(table, runs.len() as u64);
            return runs::get(self, &runs, key);
        };
        if runs.is_empty() {
            return Ok(None);
        }
        let versions = || runs.iter().map(|run| run_filters::version(self, run)).collect();
        let (registry, versions) = once(filters, || Ok((BufferRegistry::of(&self.view), versions())))?;
        registry.run_waste.add(table, runs.len() as u64);
        registry.run_filters.get(self, runs, versions, key)
    }

    pub fn table(&self, name: &str) -> Result<Option<Cow<'_, TableEntry>>, StoreError> {
        if let Some((_, entry)) = self.tables.iter().map_while(OnceLock::get).find(|(known, _)| **known == *name) {
            self.view.state().check()?;
            return Ok(Some(Cow::Borrowed(entry)));
        }
        let Some(catalog) = self.catalog()? else { return Ok(None) };
        let Some(entry) = catalog.table(self, name)? else { return Ok(None) };
        if let Some(cell) = self.tables.iter().find(|cell| cell.get().is_none()) {
            // Another thread may have filled this cache position first.
            let _ = cell.set((name.into(), entry.clone()));
        }
        Ok(Some(Cow::Owned(entry)))
    }

    /// The length of a table, from the cache or else from `count`.
    pub fn len_of(&self, table: u32, count: impl FnOnce() -> Result<u64, StoreError>) -> Result<u64, StoreError> {
        if let Some((_, len)) = self.lens.iter().map_while(OnceLock::get).find(|(known, _)| *known == table) {
            self.view.state().check()?;
            return Ok(*len);
        }
        let len = count()?;
        if let Some(cell) = self.lens.iter().find(|cell| cell.get().is_none()) {
            let _ = cell.set((table, len));
        }
        Ok(len)
    }

    /// The state's buffered entries, or None if it has no journal. The call may have to read the journals.
    #[inline]
    pub fn layers(&self) -> Result<Option<Arc<BufferLayers>>, StoreError> {
        match self.layers.get().map(|layers| layers.as_ref().map(Weak::upgrade)) {
            Some(None) => Ok(None),
            Some(Some(Some(layers))) => Ok(Some(layers)),
            _ => self.find_layers(),
        }
    }

    fn find_layers(&self) -> Result<Option<Arc<BufferLayers>>, StoreError> {
        // Fail in a forked child process: a thread of the parent may have held the lock on this state's write buffers,
        // and would never release it there.
        self.view.state().reads().check_here()?;
        if let Some(layers) = self.holder.get().and_then(|holder| holder.layers()) {
            return Ok(Some(layers));
        }
        let journals = match self.catalog()? {
            Some(catalog) => catalog.journals(self)?,
            None => Vec::new(),
        };
        let layers =
            BufferRegistry::of(&self.view).layers(self, journals, &self.holder).map_err(StoreError::of_journal)?;
        self.layers.get_or_init(|| layers.as_ref().map(Arc::downgrade));
        Ok(layers)
    }
}

/// Returns the value of a `OnceLock`, initializing it with `find` if needed. After an error the next call tries again.
#[inline]
fn once<T>(cell: &OnceLock<T>, find: impl FnOnce() -> Result<T, StoreError>) -> Result<&T, StoreError> {
    match cell.get() {
        Some(value) => Ok(value),
        None => find().map(|value| cell.get_or_init(|| value)),
    }
}

impl ReadPages for TxnSnapshot {
    fn page_size(&self) -> usize {
        self.view.page_size()
    }

    fn read(&self, page: PageId) -> Result<Bytes, StoreError> {
        if let Some(loss) = &self.loss {
            return Err(copy_error(loss).into());
        }
        let read = self.view.read(page)?;
        if let Some(seen) = &self.seen {
            let mut seen = seen.lock();
            seen.insert(page, read.lsn());
            if seen.len() > seen_max() {
                return Err(StoreError::ReadTooMuch { most: seen_max() });
            }
        }
        Ok(read.into_bytes())
    }

    fn prefetch(&self, pages: &[PageId]) {
        self.view.prefetch(pages);
    }

    fn read_ahead_max(&self) -> usize {
        self.view.state().reads().pages.read_ahead_max()
    }

    fn has_value(&self, root: PageId) -> bool {
        self.view.state().head(root).is_some_and(|head| self.view.state().reads().pages.joined(head.lsn).is_some())
    }

    fn kept_branch(&self, page: PageId) -> Option<&Bytes> {
        let (kept, bytes) = self.branches.get()?[place(page)].get()?;
        (*kept == page).then_some(bytes)
    }

    fn keep_branch(&self, page: PageId, bytes: Bytes) {
        let branches = self.branches.get_or_init(|| (0..BRANCHES_MAX).map(|_| OnceLock::new()).collect());
        // If another branch page is already cached in this position, keep that one.
        let _ = branches[place(page)].set((page, bytes));
    }
}

/// The bytes of a value. An overflow value is read completely.
pub(crate) fn fetch(pages: &impl ReadPages, value: Stored) -> Result<Bytes, StoreError> {
    match value {
        Stored::Inline(bytes) => Ok(bytes),
        Stored::Overflow { len, root } => Blocks { len, root }.read_all(pages),
        Stored::Staged(staged) => staged.blocks.read_all(&TxnSnapshot::of_staged(staged.view())),
    }
}
