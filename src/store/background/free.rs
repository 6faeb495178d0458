//! Frees unreferenced parts of trees and block maps, step by step in the background.

use crate::base::bugs::seeded_bug;
use crate::base::clock;
use crate::base::locks::Mutex;
use crate::base::lsn::{Lsn, PageId};
use crate::engine::disk::limits::start_thread;
use crate::engine::writer::pacer::{self, LAG_WITHOUT_DEADLINE, PAUSE, Pace};
use crate::error::ReadError;
use crate::error::kind::ErrorKind;
use crate::store::background::lifetime::Lifetime;
use crate::store::background::removal_reserve::RemovalReserve;
use crate::store::background::unreached::{self, FreeParts, LostParts};
use crate::store::buffer::snapshot::TxnSnapshot;
use crate::store::catalog::{Catalog, Part};
use crate::store::error::StoreError;
use crate::store::locks::StoreLocks;
use crate::store::tree::check;
use crate::store::tree::edit::{Edit, of_commit};
use crate::store::tree::pages::{PagesMut, ReadPages};
use crate::volume::Volume;
use crate::volume::mtr::Mtr;
use crossbeam_channel::Receiver;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

/// The maximum number of pages that one step frees.
const STEP_PAGES: usize = 512;
/// The approximate bytes of log that one freeing step appends.
const STEP_BYTES: usize = 16 << 10;
/// The maximum number of freeing steps before a commit is retried on a full volume.
const FREE_STEPS_MAX: usize = 8;

/// The work of one freeing step: the unreferenced pages that it frees, and the resulting changes to the catalog.
#[derive(Default)]
struct FreeStep {
    /// The catalog keys of the unreferenced parts that this step frees.
    entries: Vec<Vec<u8>>,
    freed: Vec<PageId>,
    /// The subtrees and other parts below the freed pages, which later steps must free.
    left: Vec<Part>,
    /// How many entries to subtract from each table's entry count, because this step frees leaves of removed key
    /// ranges. The map's key is the table number and the `series` of that table's count.
    counted: BTreeMap<(u32, u32), u64>,
}

impl FreeStep {
    /// Collects the pages for one freeing step from the unreferenced `parts`, many of which are single pages. A damaged
    /// part stays in the catalog, and its error is returned only if nothing else can be freed.
    fn of(pages: &impl ReadPages, parts: Vec<(Vec<u8>, Part)>) -> Result<FreeStep, StoreError> {
        let mut step = FreeStep::default();
        let mut lost = Vec::new();
        let mut damage = None;
        for (entry, part) in parts {
            if step.freed.len() >= STEP_PAGES {
                break;
            }
            step.entries.push(entry);
            step.left.push(part);
            while step.freed.len() < STEP_PAGES
                && let Some(part) = step.left.pop()
            {
                let (page_ids, below) = match part.expand(pages) {
                    Err(e) if e.is_damage() => {
                        lost.push(part);
                        damage = Some(e);
                        continue;
                    }
                    expanded => expanded?,
                };
                if let Part::Range { series, root } = part {
                    let page = check::below(root, &pages.read(root)?)?;
                    *step.counted.entry((page.table, series)).or_default() += page.entries;
                }
                step.freed.extend(page_ids);
                step.left.extend(below);
            }
        }
        step.left.splice(..0, lost);
        match damage {
            Some(e) if step.freed.is_empty() => Err(e),
            _ => Ok(step),
        }
    }

    /// Frees this step's pages. In the catalog, replaces the parts that they belonged to with what remains of those
    /// parts.
    fn free(self, catalog: &Catalog, edit: &mut Edit) -> Result<(), StoreError> {
        for entry in &self.entries {
            catalog.forget(edit, entry)?;
        }
        for ((table, series), entries) in self.counted {
            unreached::uncount(catalog, edit, table, series, entries)?;
        }
        let left = self.left;
        seeded_bug!(HalfFreed: left = Vec::new());
        for part in left {
            catalog.detach(edit, part)?;
        }
        for page in self.freed {
            edit.free(page)?;
        }
        Ok(())
    }
}

/// Frees some pages of the most recently removed data as part of `edit`, so that a full volume accepts the commit.
pub(crate) fn free_in_commit(catalog: &Catalog, edit: &mut Edit) -> Result<(), StoreError> {
    FreeStep::of(edit, catalog.detached(edit, STEP_PAGES)?)?.free(catalog, edit)
}

/// Whether the error means that a page has no good copy, and not merely that disks are unavailable.
fn is_lost(error: &StoreError) -> bool {
    matches!(error, StoreError::Read(ReadError::Lost { .. })) && error.kind() == ErrorKind::Damaged
}

/// A freeing step that is ready to be committed.
struct PreparedStep {
    /// An MTR begun before the state was read, so that it detects any later rewind.
    mtr: Mtr,
    catalog: Catalog,
    step: FreeStep,
    /// The LSN of the state in which the pages to free were found.
    at: Lsn,
}

/// Frees the parts of trees, files and values that commits have detached, and staged pages whose commit never came.
pub(crate) struct Freeing {
    volume: Volume,
    locks: Arc<StoreLocks>,
    lifetime: Arc<Lifetime>,
    /// The sets of staged pages that are in use, each identified by the first page of its list of page ids. An id can
    /// appear twice: the owner of a set may outlive its commit, and a later set may get the same first page.
    staged: Mutex<Vec<PageId>>,
    /// Allows only one freeing step at a time, because the catalog reuses the keys under which it lists the data to
    /// free.
    step_lock: Mutex<()>,
    pub lost: LostParts,
    pub reserve: RemovalReserve,
    /// The number of steps so far that have gained space, either by freeing pages or by rewriting leaves without their
    /// removed keys.
    pub(super) steps: AtomicU64,
    /// The number of pages that all freeing steps so far have freed.
    pages: AtomicU64,
    /// On a full volume, a commit may free unreferenced pages itself. This is the end LSN of the last such commit. It
    /// changes only under the tree lock.
    freed_in_commit_at: AtomicU64,
    is_running: AtomicBool,
    /// In a simulated volume, whether unreferenced pages are waiting to be freed.
    pub(super) is_wanted: AtomicBool,
    /// A channel that is disconnected when the freeing thread ends.
    ended: Mutex<Option<Receiver<()>>>,
}

impl Freeing {
    pub fn new(volume: Volume, locks: Arc<StoreLocks>, lifetime: Arc<Lifetime>) -> Freeing {
        Freeing {
            lost: LostParts::new(volume.clone(), locks.clone()),
            reserve: RemovalReserve::new(volume.clone()),
            volume,
            locks,
            lifetime,
            staged: Mutex::default(),
            step_lock: Mutex::default(),
            steps: AtomicU64::default(),
            pages: AtomicU64::default(),
            freed_in_commit_at: AtomicU64::default(),
            is_running: AtomicBool::default(),
            is_wanted: AtomicBool::default(),
            ended: Mutex::default(),
        }
    }

    /// A counter that grows each time space is gained, by freeing pages or by rewriting leaves more compactly.
    pub fn steps(&self) -> u64 {
        self.steps.load(Ordering::SeqCst)
    }

    pub fn pages(&self) -> u64 {
        self.pages.load(Ordering::Relaxed)
    }

    /// Records that the commit ending at `lsn` has freed unreferenced pages itself, instead of leaving them to the
    /// freeing thread. The caller holds the tree lock.
    pub fn note_freed_in_commit(&self, lsn: Lsn) {
        self.freed_in_commit_at.store(lsn.0, Ordering::SeqCst);
    }

    /// Takes the channel that is disconnected when the freeing thread ends.
    pub fn take_ended(&self) -> Option<Receiver<()>> {
        self.ended.lock().take()
    }

    /// Protects a set of staged pages from being freed. `first` is the first page of the set's list of page ids.
    pub fn keep_staged(&self, first: PageId) {
        self.staged.lock().push(first);
    }

    /// Undoes `keep_staged`. The staged pages are then freed, unless a commit has taken them over.
    pub fn release_staged(self: &Arc<Self>, first: PageId) {
        let mut staged = self.staged.lock();
        if let Some(own) = staged.iter().position(|other| *other == first) {
            staged.swap_remove(own);
        }
        drop(staged);
        self.free_soon();
    }

    /// The sets of staged pages that are in use, each identified by the first page of its list of page ids.
    pub fn staged(&self) -> Vec<PageId> {
        self.staged.lock().clone()
    }

    /// Frees unreferenced pages for a commit that found the volume full. Returns whether this call or another thread
    /// has freed any since the caller read `steps`, the number of freeing steps so far.
    pub fn try_free_space(&self, steps: u64) -> bool {
        let mut freed_steps = 0;
        while freed_steps < FREE_STEPS_MAX && matches!(self.free_some(), Ok(true)) {
            freed_steps += 1;
        }
        freed_steps > 0 || self.steps() != steps
    }

    /// Finds the next pages to free: abandoned staged pages, or else the subtrees and blocks that commits removed last.
    fn find_parts(&self) -> Result<Option<FreeParts>, StoreError> {
        let before = TxnSnapshot::new(self.volume.newest());
        let Some(catalog) = Catalog::find(&before)? else { return Ok(None) };
        // Staged pages are abandoned if the catalog lists them but no transaction uses them. Read the catalog both
        // before and after checking which are in use: those that appear only in the second read are new, not abandoned.
        let listed_before = catalog.staged_lists(&before)?;
        let in_use = self.staged.lock().clone();
        let snapshot = TxnSnapshot::new(self.volume.newest());
        let Some(catalog) = Catalog::find(&snapshot)? else { return Ok(None) };
        let mut staged = catalog.staged_lists(&snapshot)?.into_iter();
        let parts = match staged.find(|list| listed_before.contains(list) && !in_use.contains(list)) {
            Some(list) => vec![(Catalog::staged_key(list), Part::Listed(list))],
            None => catalog.detached(&snapshot, STEP_PAGES)?,
        };
        Ok((!parts.is_empty()).then_some(FreeParts { catalog, parts, snapshot }))
    }

    /// Frees some unreferenced pages. Returns whether there were any.
    pub fn free_some(&self) -> Result<bool, StoreError> {
        self.free_step(Pace::FullSpeed)
    }

    fn free_step(&self, pace: Pace) -> Result<bool, StoreError> {
        self.locks.check_here()?;
        let _guard = self.step_lock.lock();
        let mtr = self.volume.begin();
        let freed = match self.next_step() {
            Ok(None) => return Ok(false),
            Ok(Some(prepared)) => self.free(prepared, pace),
            Err(e) if is_lost(&e) => match self.find_parts() {
                Ok(Some(parts)) => self.lost.replace(parts, e, &mtr, &self.freed_in_commit_at),
                Ok(None) => Ok(()),
                Err(e) => Err(e),
            },
            Err(e) => Err(e),
        };
        match freed {
            Err(e) if mtr.check_timeline().is_ok() => Err(e),
            // The volume was rewound. The next freeing step looks for unreferenced pages in the new state.
            _ => Ok(true),
        }
    }

    /// Prepares the next freeing step. Unused pages never change, so they are read without the tree lock.
    fn next_step(&self) -> Result<Option<PreparedStep>, StoreError> {
        let mtr = self.volume.begin();
        let Some(FreeParts { catalog, parts, snapshot }) = self.find_parts()? else { return Ok(None) };
        let step = FreeStep::of(&snapshot, parts)?;
        Ok(Some(PreparedStep { mtr, catalog, step, at: snapshot.view.lsn() }))
    }

    fn free(&self, PreparedStep { mtr, catalog, step, at }: PreparedStep, pace: Pace) -> Result<(), StoreError> {
        let trees = self.locks.lock_trees()?;
        // Since this freeing step was prepared, a commit on a full volume may have freed the same pages, and their ids
        // may have been reused.
        let are_gone = self.freed_in_commit_at.load(Ordering::SeqCst) > at.0;
        seeded_bug!(FreedTwice: are_gone = false);
        if are_gone {
            return Ok(());
        }
        let mut edit = Edit::new(&self.volume, mtr);
        let pages = step.freed.len() as u64;
        step.free(&catalog, &mut edit)?;
        let commit = edit.finish().append().map_err(of_commit)?;
        drop(trees);
        if pace != Pace::FullSpeed {
            self.volume.note_step(Pace::Step(STEP_BYTES), LAG_WITHOUT_DEADLINE);
            // Pause, so that this freeing step is written to the disks together with the next commit. Waiting for the
            // step at once would cost a separate write ahead of that commit.
            clock::sleep(PAUSE);
        }
        // Wait until this batch of pages is durably freed, so that the freeing does not run ahead of the disks.
        commit.wait()?;
        self.steps.fetch_add(1, Ordering::SeqCst);
        self.pages.fetch_add(pages, Ordering::Relaxed);
        self.reserve.resize_if_due();
        Ok(())
    }

    /// If the log is near its size limit, frees unused pages before a commit that may have to wait for space. Otherwise
    /// the waiting commit would block freeing by holding the tree lock, and the cleaner would relocate pages that are
    /// about to be freed. The caller holds no lock.
    pub fn free_before_growing(&self) {
        // Before this process's first commit the freeing thread is not running, but an earlier process may have left
        // pages to free. So check in that case too.
        if (self.is_running.load(Ordering::Relaxed) || !self.volume.has_committed()) && self.volume.is_here() {
            self.volume.free_unused_near_limit();
        }
    }

    /// Starts a thread that frees all unreferenced pages, and then ends.
    pub fn free_soon(self: &Arc<Self>) {
        if self.volume.is_driven() {
            self.is_wanted.store(true, Ordering::SeqCst);
            return;
        }
        if self.lifetime.is_over() || self.is_running.swap(true, Ordering::SeqCst) {
            return;
        }
        let weak = self.lifetime.unpinned(self);
        let (running, ended) = crossbeam_channel::bounded::<()>(0);
        let free = move || {
            // Dropping this signals that the thread has ended. It is dropped last, when the thread no longer keeps the
            // volume open.
            let _running = running;
            pacer::mark_background_thread();
            while let Some(freeing) = weak.pin()
                && step_of_thread(&freeing)
            {}
        };
        match start_thread("quorate-free", 512 << 10, Duration::ZERO, free) {
            Ok(_) => *self.ended.lock() = Some(ended),
            // The freeing thread could not be started. The next commit that leaves pages to free tries again.
            Err(_) => self.is_running.store(false, Ordering::SeqCst),
        }
    }
}

/// Frees the next batch of pages on the freeing thread, unless background work must pause for now. Returns whether the
/// thread should continue.
fn step_of_thread(freeing: &Freeing) -> bool {
    let result = match freeing.volume.pace(LAG_WITHOUT_DEADLINE) {
        _ if freeing.lifetime.is_over() => Ok(false),
        Pace::Wait => {
            clock::sleep(PAUSE);
            return true;
        }
        pace => freeing.free_step(pace),
    };
    if matches!(result, Ok(true)) {
        return true;
    }
    freeing.is_running.store(false, Ordering::SeqCst);
    // Check for work once more: a commit may have left pages to free just before `is_running` was cleared. After an
    // error, freeing resumes with the next commit that leaves pages to free.
    result.is_ok()
        && !freeing.lifetime.is_over()
        && matches!(freeing.find_parts(), Ok(Some(_)))
        && !freeing.is_running.swap(true, Ordering::SeqCst)
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use crate::config::options::Options;
    use crate::error::WriteError;
    use crate::store::Store;
    use crate::store::types::Table;

    const BLOBS: Table<'static, u64, &[u8]> = Table::new("blobs");

    /// A store with one long value.
    fn store() -> (tempfile::TempDir, Store) {
        let dir = tempfile::tempdir_in(env!("CARGO_MANIFEST_DIR")).unwrap();
        let store = Store::create(dir.path(), &Options::default()).unwrap();
        store.insert(BLOBS, 1, &[1; 300_000][..]).unwrap().wait().unwrap();
        (dir, store)
    }

    /// Removes the value as a range, because that changes the tree at once. Removing a single key would wait for a
    /// merge.
    fn remove_from_tree(store: &Store) {
        store.update(|txn| txn.table(BLOBS)?.remove_range(1..=1)).unwrap().1.wait().unwrap();
    }

    fn check(store: &Store) {
        store.volume().sync().wait().unwrap();
        store.read().unwrap().verify().unwrap();
    }

    #[test]
    pub fn parts_are_freed_once() {
        let (_dir, store) = store();
        let inner = &store.inner;
        let guard = inner.freeing.step_lock.lock();
        remove_from_tree(&store);
        let prepared = inner.freeing.next_step().unwrap().unwrap();
        // Free the parts the way a commit does on a full volume.
        {
            let _trees = inner.locks.lock_trees().unwrap();
            let mut edit = Edit::new(&inner.volume, inner.volume.begin());
            free_in_commit(&prepared.catalog, &mut edit).unwrap();
            let commit = edit.finish().commit().unwrap();
            inner.freeing.note_freed_in_commit(commit.lsn());
        }
        // The new value reuses the ids of the freed pages.
        store.insert(BLOBS, 2, &[2; 300_000][..]).unwrap().wait().unwrap();
        inner.freeing.free(prepared, Pace::FullSpeed).unwrap();
        drop(guard);
        check(&store);
        let read = store.read().unwrap().table(BLOBS).unwrap();
        assert!(read.get(2).unwrap().unwrap().value() == [2; 300_000]);
    }

    #[test]
    fn freeing_goes_on_after_a_rewind() {
        let (_dir, store) = store();
        let inner = &store.inner;
        let guard = inner.freeing.step_lock.lock();
        remove_from_tree(&store);
        store.volume().snapshot("removed").unwrap();
        let prepared = inner.freeing.next_step().unwrap().unwrap();
        store.volume().backtrack("removed").unwrap();
        assert!(matches!(inner.freeing.free(prepared, Pace::FullSpeed), Err(StoreError::Write(WriteError::Rewound))));
        drop(guard);
        store.wait_freed().unwrap();
        check(&store);
        assert!(store.volume().view().pages().unwrap().len() < 5);
    }

    #[test]
    fn compact_and_close_finish_the_freeing() {
        let ends: [fn(Store); 3] = [
            |store| assert!(store.volume().compact(Duration::from_secs(120))),
            |store| store.close().unwrap(),
            |store| store.volume().clone().close().unwrap(),
        ];
        for (i, end) in ends.into_iter().enumerate() {
            let (dir, store) = store();
            store.wait_freed().unwrap();
            // Wait for the freeing thread to end, and keep another from starting.
            let ended = store.inner.freeing.ended.lock().take();
            let _ = ended.map(|ended| ended.recv());
            store.inner.freeing.is_running.store(true, Ordering::SeqCst);
            store.remove(BLOBS, 1).unwrap().wait().unwrap();
            assert_ne!(store.read().unwrap().unfreed_pages().unwrap(), (false, None));
            end(store);
            let view = crate::Volume::open_read_only(dir.path(), &Options::default()).unwrap().view();
            assert!(view.pages().unwrap().len() < 5, "end {i}");
            assert_eq!(crate::ReadTxn::of(view).unwrap().unfreed_pages().unwrap(), (false, None), "end {i}");
        }
    }

    #[test]
    fn commits_keep_the_debt_within_its_bound_without_the_thread() {
        // A value of zeros takes pages, but no log.
        let value = vec![0; 1 << 20];
        let changes: [&dyn Fn(&Store) -> crate::Commit; 4] = [
            &|store| store.insert(BLOBS, 1, &value[..]).unwrap(),
            &|store| store.replace_file("file", &value[..]).unwrap().1,
            &|store| {
                store.update(|txn| txn.remove_table("blobs")).unwrap().1.wait().unwrap();
                store.insert(BLOBS, 1, &value[..]).unwrap()
            },
            &|store| {
                store.write().unwrap().file("abandoned").unwrap().replace(&value[..]).unwrap();
                store.sync()
            },
        ];
        for (kind, change) in changes.into_iter().enumerate() {
            let store = Store::temporary().unwrap();
            store.inner.freeing.is_running.store(true, Ordering::SeqCst);
            let mut unfreed_max = 0;
            for _ in 0..24 {
                change(&store).wait().unwrap();
                unfreed_max = unfreed_max.max(store.read().unwrap().debt().unwrap().unfreed_bytes);
            }
            assert!((6 << 20..14 << 20).contains(&unfreed_max), "{kind}: {unfreed_max}");
            check(&store);
        }
    }

    #[test]
    fn a_store_that_is_opened_while_the_last_one_still_frees_has_the_same_locks() {
        let (_dir, store) = store();
        let (volume, thread) = (store.volume().clone(), store.inner.clone());
        drop(store);
        assert!(thread.lifetime.is_over());
        let store = Store::over(volume).unwrap();
        assert!(Arc::ptr_eq(&store.inner, &thread) && !thread.lifetime.is_over());
    }

    #[test]
    fn a_thread_that_works_on_one_part_keeps_the_whole_store() {
        let (_dir, store) = store();
        let volume = store.volume().clone();
        let locks = Arc::downgrade(&store.inner.locks);
        let unpinned = store.inner.lifetime.unpinned(&store.inner.freeing);
        let pinned = unpinned.pin().unwrap();
        drop(store);
        let store = Store::over(volume).unwrap();
        assert!(Arc::ptr_eq(&store.inner.freeing, &pinned));
        drop((store, pinned));
        crate::waits::until(|| locks.strong_count() == 0);
        assert!(unpinned.pin().is_none());
    }
}
