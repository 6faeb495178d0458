//! Makes commits responsible for a store's debt: the pages to free, and the journals and sorted runs to merge.
//!
//! A process's first commit starts the background threads for the debt that it finds, so a process that only reads does
//! none of this work. That commit, and then one after every `CHECK_INTERVAL` allocated pages, also does the work that
//! [the rules](debt_rules) demand.

use crate::base::locks::Mutex;
use crate::base::lsn::Lsn;
use crate::store::background::debt_rules::{self, DebtFacts, PageTurnover};
use crate::store::background::free::Freeing;
use crate::store::background::merger::Merger;
use crate::store::buffer::pace::SPACE_AFTER_SHRINKING;
use crate::store::buffer::snapshot::TxnSnapshot;
use crate::store::catalog::debt::estimate_pages;
use crate::store::catalog::{Catalog, Part};
use crate::store::error::StoreError;
use crate::store::locks::StoreLocks;
use crate::volume::Volume;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// The number of page allocations between two checks of the debt.
const CHECK_INTERVAL: u64 = 256;

/// How many pages this process has allocated, and how many it has freed.
#[derive(Clone, Copy, Default)]
struct PageCounts {
    allocated: u64,
    freed: u64,
}

pub(crate) struct DebtPayer {
    volume: Volume,
    locks: Arc<StoreLocks>,
    freeing: Arc<Freeing>,
    merger: Arc<Merger>,
    /// The debt is checked again once the total of allocated pages reaches this number.
    due_at: AtomicU64,
    /// The numbers of allocated and freed pages when the debt was last checked. A commit holds this lock while it works
    /// off debt, and takes it before the merge, freeing, tree and commit locks.
    checked: Mutex<Option<PageCounts>>,
    simulated_commits: AtomicU64,
}

impl DebtPayer {
    pub fn new(volume: Volume, locks: Arc<StoreLocks>, freeing: Arc<Freeing>, merger: Arc<Merger>) -> DebtPayer {
        DebtPayer {
            volume,
            locks,
            freeing,
            merger,
            due_at: AtomicU64::default(),
            checked: Mutex::default(),
            simulated_commits: AtomicU64::default(),
        }
    }

    /// Does the background work that a commit owes. This is the only place where a simulated store does any.
    #[inline]
    pub fn after_commit(&self) {
        if self.volume.is_driven() {
            self.imitate_threads();
        } else if self.is_due() {
            self.pay_if_due();
        }
    }

    /// A simulated store has no threads. Instead it makes a merge step after every other commit, and frees pages after every
    /// fourth. Every 32nd commit also closes the open journal, as idle time would.
    fn imitate_threads(&self) {
        let commits = self.simulated_commits.fetch_add(1, Ordering::SeqCst);
        if commits % 2 == 1 {
            // After an error the merge is stuck until a later step succeeds.
            drop(self.merger.merge_some(if commits % 32 == 31 { self.volume.appended() } else { Lsn::NONE }));
        }
        while commits % 4 == 3 && self.freeing.is_wanted.swap(false, Ordering::SeqCst) {
            // After an error, freeing resumes with the next commit that leaves pages to free.
            while matches!(self.freeing.free_some(), Ok(true)) {}
        }
    }

    #[inline]
    fn is_due(&self) -> bool {
        self.volume.pages_allocated() >= self.due_at.load(Ordering::Relaxed)
    }

    /// Checks the debt if a check is due, and frees pages or merges if the debt is beyond its bound. Called after each
    /// commit and each batch of staged pages, with no lock held. Does nothing in a simulated volume.
    pub fn pay_if_due(&self) {
        if !self.is_due() || self.volume.is_driven() {
            return;
        }
        let mut checked = self.checked.lock();
        // Another commit may have checked the debt while this one waited for the lock.
        if !self.is_due() {
            return;
        }
        let now = PageCounts { allocated: self.volume.pages_allocated(), freed: self.freeing.pages() };
        self.due_at.store(now.allocated + CHECK_INTERVAL, Ordering::Relaxed);
        let is_first = checked.is_none();
        let last = checked.replace(now).unwrap_or_default();
        // Ignore errors, since the commit has succeeded. The debt stays in the catalog, and `Store::wait_freed` reports
        // why.
        drop(self.pay(PageTurnover {
            allocated: now.allocated - last.allocated,
            freed: now.freed - last.freed,
            is_first,
        }));
        self.freeing.reserve.resize_if_due();
        if is_first {
            self.volume.cleaner().catch_up_at_first_commit();
        }
    }

    fn pay(&self, turnover: PageTurnover) -> Result<(), StoreError> {
        let pages = TxnSnapshot::new(self.volume.newest());
        let Some(catalog) = pages.catalog()? else { return Ok(()) };
        let in_use = self.freeing.staged();
        let mut parts = catalog.unused(&pages)?;
        parts.retain(|part| !matches!(part, Part::Listed(list) if in_use.contains(list)));
        if !parts.is_empty() {
            self.freeing.free_soon();
        }
        let journals = catalog.journals(&pages)?.len();
        if journals > 0 || pages.catalog_of_runs()?.is_some() {
            // Start the merge thread if it is not running: an earlier process may have left journals or sorted runs, or
            // a rewind may have brought them back.
            let mut state = self.locks.lock_newest();
            if !state.has_merger {
                self.merger.merge_soon(&mut state);
            }
        }
        let debt = DebtFacts {
            page_size: self.volume.page_size() as u64,
            pages: self.volume.cleaner().pages_at_most(),
            // Estimating how many pages wait to be freed requires disk reads, so skip the estimate if this commit need
            // not free any.
            unfreed: if turnover.pages_owed() > 0 { estimate_pages(&pages, parts)? } else { 0 },
            journals,
            has_excess_runs: has_excess_runs(&pages, catalog)?,
        };
        // Drop the view first, because it would keep a full volume from freeing space.
        drop(pages);
        let payment = debt_rules::payment(debt, turnover);
        // A merge takes space before it frees any. If space is short, do not merge here: a commit that finds the volume
        // full will do it.
        let merged = if payment.merge_steps > 0 && self.volume.has_space_for(SPACE_AFTER_SHRINKING) {
            self.merger.pay(payment.merge_steps, debt.journals_after_payment())
        } else {
            Ok(())
        };
        let goal = self.freeing.pages() + payment.pages;
        while self.freeing.pages() < goal && self.freeing.free_some()? {}
        merged
    }
}

fn has_excess_runs(pages: &TxnSnapshot, catalog: Catalog) -> Result<bool, StoreError> {
    for runs in catalog.all_runs(pages)?.chunk_by(|a, b| a.table == b.table) {
        let entries = catalog.tree_entry(pages, runs[0].table)?.and_then(|entry| entry.entries());
        if debt_rules::runs_exceed_bound(runs, entries.unwrap_or(0)) {
            return Ok(true);
        }
    }
    Ok(false)
}
