//! Connects the components of an open store, and stops their threads when the store's last handle is dropped.

use crate::base::clock;
use crate::base::lsn::PageId;
use crate::base::time::NEVER;
use crate::engine::writer::pool::BlockingPool;
use crate::health::condition::ConditionKind;
use crate::store::api::file_numbers::FileNumbers;
use crate::store::api::run_future;
use crate::store::api::watch::hub::WatchHub;
use crate::store::background::debt::DebtPayer;
use crate::store::background::free::Freeing;
use crate::store::background::lifetime::Lifetime;
use crate::store::background::merge::MergeWorker;
use crate::store::background::merger::Merger;
use crate::store::background::recount::Recounter;
use crate::store::background::shrink_leaves::Shrinker;
use crate::store::catalog::{Catalog, old_files};
use crate::store::commit::StoreCommitter;
use crate::store::error::StoreError;
use crate::store::locks::StoreLocks;
use crate::store::transaction::staged::{BATCH_BYTES, Stager};
use crate::store::tree::edit::{Edit, of_commit};
use crate::volume::Volume;
use crossbeam_channel::Receiver;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};

/// The components that all handles of a store share. Each component holds only the other components that it needs, and
/// none can reach this struct.
///
/// The fields are dropped in order. `locks` is the last field that holds the volume, so the volume closes when `locks`
/// is dropped.
pub(crate) struct OpenStore {
    /// Tells the stores of this process apart. Later ones have higher ids, and none has 0.
    pub(super) id: u64,
    pub volume: Volume,
    pub committer: StoreCommitter,
    pub stager: Arc<Stager>,
    pub merger: Arc<Merger>,
    pub recounter: Arc<Recounter>,
    pub freeing: Arc<Freeing>,
    pub locks: Arc<StoreLocks>,
    pub lifetime: Arc<Lifetime>,
    pub(super) numbers: FileNumbers,
    pub(super) watches: Arc<WatchHub>,
    /// The threads for [`Store::run`](super::Store::run).
    pub(super) pool: Arc<BlockingPool>,
    /// The store's files that a `redb` database has open, by file number.
    #[cfg(feature = "redb")]
    pub(super) databases: crate::base::locks::Mutex<std::collections::BTreeMap<u64, Weak<()>>>,
}

impl OpenStore {
    /// Returns the store that is already open on a volume, or creates one.
    pub fn of(volume: &Volume) -> Arc<OpenStore> {
        // Reuse the volume's store if it still exists, as it may while it frees pages after its last handle was
        // dropped. Two stores with separate locks would corrupt the tables.
        let mut structure = volume.structure().lock();
        let open = structure.as_ref().and_then(Weak::upgrade).and_then(|open| open.downcast().ok());
        if let Some(open) = open {
            return open;
        }
        let new = Arc::<OpenStore>::new_cyclic(|own| OpenStore::new(volume.clone(), own.clone()));
        *structure = Some(Arc::<OpenStore>::downgrade(&new));
        // Let `compact` and `close` finish merging journals and freeing pages. In a simulated volume, commits trigger
        // that work instead.
        if !volume.is_driven() {
            let merger = new.lifetime.unpinned(&new.merger);
            volume.free_unused_with(move |begun, purpose| {
                merger.pin().is_some_and(|merger| merger.merge_or_free(begun, purpose))
            });
        }
        new
    }

    fn new(volume: Volume, own: Weak<OpenStore>) -> OpenStore {
        let lifetime = Arc::new(Lifetime::of(own));
        let locks = Arc::new(StoreLocks::new(volume.clone()));
        let freeing = Arc::new(Freeing::new(volume.clone(), locks.clone(), lifetime.clone()));
        let recounter = Arc::new(Recounter::new(volume.clone(), locks.clone(), lifetime.clone()));
        let shrinker = Arc::new(Shrinker::new(volume.clone(), locks.clone(), freeing.clone()));
        let worker =
            MergeWorker::new(volume.clone(), locks.clone(), freeing.clone(), recounter.clone(), shrinker.clone());
        let merger = Arc::new(Merger::new(volume.clone(), locks.clone(), lifetime.clone(), freeing.clone(), worker));
        let payer = Arc::new(DebtPayer::new(volume.clone(), locks.clone(), freeing.clone(), merger.clone()));
        let stager = Arc::new(Stager::new(
            volume.clone(),
            locks.clone(),
            lifetime.clone(),
            freeing.clone(),
            merger.clone(),
            payer.clone(),
        ));
        static NEXT_ID: AtomicU64 = AtomicU64::new(1);
        OpenStore {
            id: NEXT_ID.fetch_add(1, Ordering::Relaxed),
            committer: StoreCommitter::new(
                volume.clone(),
                locks.clone(),
                freeing.clone(),
                merger.clone(),
                shrinker,
                stager.clone(),
                payer,
            ),
            watches: WatchHub::new(volume.feed()),
            pool: run_future::pool(),
            #[cfg(feature = "redb")]
            databases: Default::default(),
            numbers: FileNumbers::new(volume.id()),
            volume,
            stager,
            merger,
            recounter,
            freeing,
            locks,
            lifetime,
        }
    }

    /// Returns the catalog of the newest state. Creates it if the volume is blank or has only files in the old format.
    pub fn catalog(&self) -> Result<Catalog, StoreError> {
        let find = || Catalog::find(&Edit::new(&self.volume, self.volume.begin()));
        if let Some(catalog) = find()? {
            return Ok(catalog);
        }
        let _trees = self.locks.lock_trees()?;
        if let Some(catalog) = find()? {
            return Ok(catalog);
        }
        let mut edit = Edit::new(&self.volume, self.volume.begin());
        if old_files::root(&edit)?.is_some() {
            return old_files::migrate(&self.volume, BATCH_BYTES);
        }
        let mut has_other_pages = false;
        self.volume.newest().state().each_page(|page| {
            has_other_pages |= page != PageId::ROOT;
            Ok(())
        })?;
        if has_other_pages {
            // The volume has pages but does not use page 0, so it belongs to another program.
            return Err(StoreError::NoStore);
        }
        let catalog = Catalog::make(&mut edit)?;
        catalog.take_first_page(&mut edit)?;
        if self.volume.may_pack() {
            catalog.set_compresses(&mut edit)?;
        }
        // No need to wait: any commit that depends on the new catalog comes later in the log.
        drop(edit.finish().commit().map_err(of_commit)?);
        Ok(catalog)
    }
}

/// An object that all handles of an open store share. When the last handle is dropped, it waits for the commits in flight
/// and stops the store's threads, so that the dropping thread is the one that closes the volume.
pub(crate) struct Handles(Weak<OpenStore>);

impl Handles {
    pub fn of(store: &Arc<OpenStore>) -> Arc<Handles> {
        store.lifetime.handles(|| Handles(Arc::downgrade(store)))
    }
}

impl Drop for Handles {
    fn drop(&mut self) {
        let Some(store) = self.0.upgrade().filter(|store| store.volume.is_here()) else { return };
        let deadline = clock::now() + store.volume.stall_max().min(NEVER);
        store.volume.await_commits();
        // Wait for the background threads only until the deadline. A thread that takes longer closes the volume itself
        // when it ends.
        let wait = |ended: Option<Receiver<()>>| {
            if let Some(ended) = ended {
                let _ = ended.recv_deadline(deadline);
            }
        };
        wait(store.merger.end());
        wait(store.freeing.take_ended());
        wait(store.recounter.take_ended());
        // Clear the `MergeStuck` condition now that the store is going away. If the volume stays open, nothing else
        // would clear it.
        store.volume.report(ConditionKind::MergeStuck, None);
    }
}
