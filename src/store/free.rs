//! Frees the parts of trees and block maps that nothing leads to any more, step by step in the background.

use crate::base::bugs::seeded_bug;
use crate::base::lsn::{Lsn, PageId};
use crate::engine::disk::limits::start_thread;
use crate::health::condition::ConditionKind;
use crate::store::Inner;
use crate::store::buffer::merge::is_damage;
use crate::store::catalogue::{Catalogue, Part};
use crate::store::edit::{Edit, of_commit};
use crate::store::error::StoreError;
use crate::store::pages::{PagesMut, ReadPages};
use crate::store::snapshot::TxnSnapshot;
use crate::store::tree::check;
use crate::volume::mtr::Mtr;
use crossbeam_channel::Receiver;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

/// The most pages that one step frees.
const STEP: usize = 512;
/// Dropping a store waits this long for a step that is under way.
const END_MAX: Duration = Duration::from_secs(1);

/// Parts that are taken apart in one step.
#[derive(Default)]
struct FreeStep {
    /// The keys of their entries in the catalogue.
    entries: Vec<Vec<u8>>,
    freed: Vec<PageId>,
    /// Parts below them that are left.
    left: Vec<Part>,
    /// The entries in the leaves of removed ranges, by the number of their table and the series of its count.
    counted: BTreeMap<(u32, u32), u64>,
}

impl FreeStep {
    /// Takes parts apart until there are enough pages. Many parts are single pages. One that is lost stays, and is the
    /// error when no other is left.
    fn of(pages: &impl ReadPages, parts: Vec<(Vec<u8>, Part)>) -> Result<FreeStep, StoreError> {
        let mut step = FreeStep::default();
        let mut lost = Vec::new();
        let mut damage = None;
        for (entry, part) in parts {
            if step.freed.len() >= STEP {
                break;
            }
            step.entries.push(entry);
            step.left.push(part);
            while step.freed.len() < STEP
                && let Some(part) = step.left.pop()
            {
                let (named, below) = match part.take_apart(pages) {
                    Err(e) if is_damage(&e) => {
                        lost.push(part);
                        damage = Some(e);
                        continue;
                    }
                    apart => apart?,
                };
                if let Part::Range { series, root } = part {
                    let page = check::below(root, &pages.read(root)?)?;
                    *step.counted.entry((page.table, series)).or_default() += page.entries;
                }
                step.freed.extend(named);
                step.left.extend(below);
            }
        }
        step.left.splice(..0, lost);
        damage.filter(|_| step.freed.is_empty()).map_or(Ok(step), Err)
    }

    /// Frees the pages. The catalogue's entries for the parts are replaced by those of what is left.
    fn free(self, catalogue: &Catalogue, edit: &mut Edit) -> Result<(), StoreError> {
        self.entries.iter().try_for_each(|entry| catalogue.forget(edit, entry))?;
        for ((table, series), entries) in self.counted {
            if let Some(entry) = catalogue.tree_entry(edit, table)?.filter(|entry| entry.series == series) {
                catalogue.set_tree_entry(edit, table, entry.grown(-(entries as i64)))?;
            }
        }
        let left = self.left;
        seeded_bug!(HalfFreed: left = Vec::new());
        left.into_iter().try_for_each(|part| catalogue.detach(edit, part))?;
        self.freed.into_iter().try_for_each(|page| edit.free(page))
    }
}

/// Frees some pages of the parts that were detached last, in the same commit: a full volume takes only what makes room.
pub(crate) fn free_at_once(catalogue: &Catalogue, edit: &mut Edit) -> Result<(), StoreError> {
    FreeStep::of(edit, catalogue.detached(edit, STEP)?)?.free(catalogue, edit)
}

/// Parts that can be freed.
struct FreeParts {
    catalogue: Catalogue,
    /// The keys of their entries in the catalogue, and the parts.
    parts: Vec<(Vec<u8>, Part)>,
    /// The state that has them.
    snapshot: TxnSnapshot,
}

/// A step that can be committed.
struct Ready {
    /// It was begun before the state was read, so it notices a rewind after it.
    mtr: Mtr,
    catalogue: Catalogue,
    step: FreeStep,
    /// The state in which the parts were found.
    at: Lsn,
}

impl Inner {
    /// Pages that were written ahead of a commit that never came, or else the parts that were detached last.
    fn find_parts(&self) -> Result<Option<FreeParts>, StoreError> {
        let before = TxnSnapshot::new(self.volume.newest());
        let Some(catalogue) = Catalogue::find(&before)? else { return Ok(None) };
        // Those that are in neither the set nor a state before it have only begun.
        let (before, in_use) = (catalogue.drafts(&before)?, self.drafts.lock().clone());
        let snapshot = TxnSnapshot::new(self.volume.newest());
        let Some(catalogue) = Catalogue::find(&snapshot)? else { return Ok(None) };
        let mut drafts = catalogue.drafts(&snapshot)?.into_iter();
        let parts = match drafts.find(|list| before.contains(list) && !in_use.contains(list)) {
            Some(list) => vec![(Catalogue::draft_key(list), Part::Draft(list))],
            None => catalogue.detached(&snapshot, STEP)?,
        };
        Ok((!parts.is_empty()).then_some(FreeParts { catalogue, parts, snapshot }))
    }

    /// Frees some pages of unused parts. Returns whether there were any.
    pub fn free_some(&self) -> Result<bool, StoreError> {
        self.check_here()?;
        let _alone = self.freeing.turn.lock();
        let mtr = self.volume.begin();
        match self.next_step() {
            Ok(None) => Ok(false),
            // The parts of the state that a rewind has made the newest one are found by the next step.
            ready => match ready.and_then(|ready| ready.map_or(Ok(()), |ready| self.free(ready))) {
                Err(e) if mtr.check_timeline().is_ok() => Err(e),
                _ => Ok(true),
            },
        }
    }

    /// Takes unused parts apart. Nothing changes these pages, so they are read without the lock of the trees.
    fn next_step(&self) -> Result<Option<Ready>, StoreError> {
        let mtr = self.volume.begin();
        let Some(FreeParts { catalogue, parts, snapshot }) = self.find_parts()? else { return Ok(None) };
        let step = FreeStep::of(&snapshot, parts)?;
        Ok(Some(Ready { mtr, catalogue, step, at: snapshot.view.lsn() }))
    }

    fn free(&self, Ready { mtr, catalogue, step, at }: Ready) -> Result<(), StoreError> {
        let trees = self.lock_trees()?;
        // A commit on a full volume has freed the same parts, and their ids may be others' by now.
        let are_gone = self.freeing.at_once.load(Ordering::SeqCst) > at.0;
        seeded_bug!(FreedTwice: are_gone = false);
        if are_gone {
            return Ok(());
        }
        let mut edit = Edit::new(&self.volume, mtr);
        let pages = step.freed.len() as u64;
        step.free(&catalogue, &mut edit)?;
        let commit = edit.finish().commit().map_err(of_commit)?;
        drop(trees);
        // So that freeing gets no further ahead than the disks are.
        commit.wait()?;
        self.freeing.steps.fetch_add(1, Ordering::SeqCst);
        self.freeing.pages.fetch_add(pages, Ordering::Relaxed);
        Ok(())
    }

    /// Lets the volume finish the merge and the freeing while this store is open. A simulated volume keeps its own schedule.
    pub fn free_before_compact_and_close(self: &Arc<Inner>) {
        if !self.volume.is_driven() {
            let weak = Arc::downgrade(self);
            self.volume.free_unused_with(move |begun| weak.upgrade().is_some_and(|inner| inner.merge_or_free(begun)));
        }
    }

    /// Makes a step of the merge of the journals that are older than `before`, or else of the freeing. Returns whether it has.
    /// After an error the journals and the parts stay in the catalogue, and `Store::wait_freed` tells why.
    fn merge_or_free(self: &Arc<Inner>, before: Lsn) -> bool {
        matches!(self.merge_some(before), Ok(true)) || matches!(self.free_some(), Ok(true))
    }

    /// Finishes the freeing before a commit that may have to wait for room. That commit would hold the lock of the trees, which
    /// the freeing needs, and the cleaner would relocate the very pages that are to be freed. The caller has no lock.
    pub fn free_before_growing(&self) {
        if self.freeing.is_running.load(Ordering::Relaxed) && self.volume.is_here() {
            self.volume.free_unused_near_limit();
        }
    }

    /// Starts a thread that frees all detached parts, and then ends.
    pub fn free_soon(self: &Arc<Inner>) {
        let freeing = &self.freeing;
        if self.volume.is_driven() {
            freeing.is_wanted.store(true, Ordering::SeqCst);
            return;
        }
        if freeing.is_over() || freeing.is_running.swap(true, Ordering::SeqCst) {
            return;
        }
        let weak = Arc::downgrade(self);
        let (running, ended) = crossbeam_channel::bounded::<()>(0);
        let free = move || {
            // Dropped last, when the thread no longer keeps the volume open.
            let _running = running;
            while let Some(inner) = weak.upgrade()
                && inner.free_on()
            {}
        };
        match start_thread("quorate-free", 512 << 10, Duration::ZERO, free) {
            Ok(_) => *freeing.ended.lock() = Some(ended),
            // The next detached part tries again.
            Err(_) => freeing.is_running.store(false, Ordering::SeqCst),
        }
    }

    /// Frees all detached parts after every fourth commit, if the volume is simulated and has no threads: a thread
    /// would let some commits pass, too. The caller has no lock.
    pub fn free_if_simulated(&self) {
        if !self.volume.is_driven() || self.freeing.commits.fetch_add(1, Ordering::SeqCst) % 4 != 3 {
            return;
        }
        while self.freeing.is_wanted.swap(false, Ordering::SeqCst) {
            // After an error the next detached part tries again.
            while matches!(self.free_some(), Ok(true)) {}
        }
    }

    /// A step of the thread. Returns whether there is another one.
    fn free_on(&self) -> bool {
        let freeing = &self.freeing;
        let result = if freeing.is_over() { Ok(false) } else { self.free_some() };
        if matches!(result, Ok(true)) {
            return true;
        }
        freeing.is_running.store(false, Ordering::SeqCst);
        // A part may have been detached just before that. After an error the next detached part tries again.
        result.is_ok()
            && !freeing.is_over()
            && matches!(self.find_parts(), Ok(Some(_)))
            && !freeing.is_running.swap(true, Ordering::SeqCst)
    }
}

/// The thread that frees detached parts.
#[derive(Default)]
pub(crate) struct Freeing {
    /// Parts are freed one after the other, because their entries are told apart by keys that are used again.
    turn: Mutex<()>,
    /// Steps that were done.
    steps: AtomicU64,
    /// Pages that these steps have freed.
    pages: AtomicU64,
    /// The end of the last commit that has freed parts itself. Changed under the lock of the trees.
    at_once: AtomicU64,
    is_running: AtomicBool,
    /// In a simulated volume: some parts should be freed.
    is_wanted: AtomicBool,
    /// In a simulated volume: the number of commits.
    commits: AtomicU64,
    /// The handles of the store.
    handles: Mutex<Weak<Handles>>,
    /// Disconnected when the thread has ended.
    ended: Mutex<Option<Receiver<()>>>,
}

impl Freeing {
    /// A number that grows with each step.
    pub fn steps(&self) -> u64 {
        self.steps.load(Ordering::SeqCst)
    }

    pub fn pages(&self) -> u64 {
        self.pages.load(Ordering::Relaxed)
    }

    /// A commit that ends at `lsn` has freed parts. The caller holds the lock of the trees.
    pub fn has_freed_at_once(&self, lsn: Lsn) {
        self.at_once.store(lsn.0, Ordering::SeqCst);
    }

    /// The last handle of the store is gone.
    pub fn is_over(&self) -> bool {
        self.handles.lock().strong_count() == 0
    }
}

/// All handles of an open store. When the last one is dropped the threads end, so that the volume closes at once.
pub(crate) struct Handles(Weak<Inner>);

impl Handles {
    pub fn of(inner: &Arc<Inner>) -> Arc<Handles> {
        let mut handles = inner.freeing.handles.lock();
        handles.upgrade().unwrap_or_else(|| {
            let new = Arc::new(Handles(Arc::downgrade(inner)));
            *handles = Arc::downgrade(&new);
            new
        })
    }
}

impl Drop for Handles {
    fn drop(&mut self) {
        let Some(inner) = self.0.upgrade().filter(|inner| inner.volume.is_here()) else { return };
        let deadline = Instant::now() + END_MAX;
        let merger = inner.merger.end();
        let _ = merger.map(|ended| ended.recv_deadline(deadline));
        for thread in [&inner.freeing.ended, &inner.recounting.ended] {
            let ended = thread.lock().take();
            let _ = ended.map(|ended| ended.recv_deadline(deadline));
        }
        // Nothing would end it while the volume stays open.
        inner.volume.report(ConditionKind::MergeStuck, None);
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use crate::config::options::Options;
    use crate::error::WriteError;
    use crate::store::Store;
    use crate::store::types::Table;

    const BLOBS: Table<'static, u64, &[u8]> = Table::new("blobs");

    /// A store with a long value, whose pages are no longer in use when `remove` has been called.
    fn store() -> (tempfile::TempDir, Store) {
        let dir = tempfile::tempdir_in(env!("CARGO_MANIFEST_DIR")).unwrap();
        let store = Store::create(dir.path(), &Options::default()).unwrap();
        store.insert(BLOBS, 1, &[1; 300_000][..]).unwrap().wait().unwrap();
        (dir, store)
    }

    /// A range is removed from the tree at once, and a key only by the merge.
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
        let alone = inner.freeing.turn.lock();
        remove_from_tree(&store);
        let ready = inner.next_step().unwrap().unwrap();
        // As a commit does on a full volume.
        {
            let _trees = inner.lock_trees().unwrap();
            let mut edit = Edit::new(&inner.volume, inner.volume.begin());
            free_at_once(&ready.catalogue, &mut edit).unwrap();
            let commit = edit.finish().commit().unwrap();
            inner.freeing.has_freed_at_once(commit.lsn());
        }
        // It gets the ids of these pages.
        store.insert(BLOBS, 2, &[2; 300_000][..]).unwrap().wait().unwrap();
        inner.free(ready).unwrap();
        drop(alone);
        check(&store);
        let read = store.read().unwrap().table(BLOBS).unwrap();
        assert!(read.get(2).unwrap().unwrap().value() == [2; 300_000]);
    }

    #[test]
    fn freeing_goes_on_after_a_rewind() {
        let (_dir, store) = store();
        let inner = &store.inner;
        let alone = inner.freeing.turn.lock();
        remove_from_tree(&store);
        store.volume().snapshot("removed").unwrap();
        let ready = inner.next_step().unwrap().unwrap();
        store.volume().backtrack("removed").unwrap();
        assert!(matches!(inner.free(ready), Err(StoreError::Write(WriteError::Rewound))));
        drop(alone);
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
            // The thread ends, and no other one is started.
            let ended = store.inner.freeing.ended.lock().take();
            let _ = ended.map(|ended| ended.recv());
            store.inner.freeing.is_running.store(true, Ordering::SeqCst);
            store.remove(BLOBS, 1).unwrap().wait().unwrap();
            assert!(store.read().unwrap().has_unfreed_pages().unwrap());
            end(store);
            let view = crate::Volume::open_read_only(dir.path(), &Options::default()).unwrap().view();
            assert!(view.pages().unwrap().len() < 5, "end {i}");
            assert!(!crate::ReadTxn::of(view).unwrap().has_unfreed_pages().unwrap(), "end {i}");
        }
    }

    #[test]
    fn a_store_that_is_opened_while_the_last_one_still_frees_has_the_same_locks() {
        let (_dir, store) = store();
        let (volume, thread) = (store.volume().clone(), store.inner.clone());
        drop(store);
        assert!(thread.freeing.is_over());
        let store = Store::over(volume).unwrap();
        assert!(Arc::ptr_eq(&store.inner, &thread) && !thread.freeing.is_over());
    }
}
