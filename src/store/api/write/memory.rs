//! Keeps a transaction within its share of the store's memory budget, by spilling its changes.

use super::WriteTxn;
use crate::base::locks::Mutex;
use crate::store::commit::write_set::CurrentTable;
use crate::store::error::StoreError;
use crate::store::transaction::budget::kept_max;
use crate::store::transaction::staged_blocks::SharedStagedPages;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

/// The memory of a table or a file that a transaction has opened, without its changes.
pub(super) const TABLE_BYTES: usize = 800;
pub(in crate::store) const FILE_BYTES: usize = 300;
/// A transaction with fewer changes does not look at the budget. A table with fewer changes keeps them in memory, where
/// they take less than its list of runs would.
const SPILLED_MIN: usize = 1 << 10;

#[derive(Default)]
pub(in crate::store) struct TxnMemory {
    bytes: AtomicUsize,
    /// The memory, above `SPILLED_MIN`, at which the budget is checked again.
    check_at: AtomicUsize,
    spilling: Mutex<SpillState>,
}

#[derive(Default)]
struct SpillState {
    /// Counts the transaction among those that share the budget.
    sharer: Option<Arc<()>>,
    /// The memory that was left after the last spill.
    kept: usize,
    /// The staged blocks of all files.
    blocks: Option<SharedStagedPages>,
}

impl TxnMemory {
    /// Records that some part of the transaction has grown or shrunk.
    pub fn change(&self, before: usize, after: usize) {
        self.bytes.fetch_add(after.wrapping_sub(before), Ordering::Relaxed);
    }

    fn bytes(&self) -> usize {
        self.bytes.load(Ordering::Relaxed)
    }
}

impl WriteTxn {
    /// Spills the changes if they exceed the budget. Must be called before each change, with no table or file locked.
    #[inline]
    pub(in crate::store) fn make_room(&self) -> Result<(), StoreError> {
        let is_due = self.memory.bytes() >= SPILLED_MIN + self.memory.check_at.load(Ordering::Relaxed);
        if is_due { self.check_budget() } else { Ok(()) }
    }

    #[cold]
    fn check_budget(&self) -> Result<(), StoreError> {
        let stager = &self.store.inner.stager;
        let budget = stager.budget();
        let mut state = self.memory.spilling.lock();
        let mut check_at = budget.share_min();
        if self.memory.bytes() >= check_at {
            state.sharer.get_or_insert_with(|| stager.share_budget());
            let sharers = stager.sharers();
            if self.memory.bytes() >= budget.spill_at(sharers, state.kept) {
                let spilled = self.spill(&mut state);
                let most = kept_max(crate::base::memory::limit());
                match spilled {
                    Ok(()) if self.memory.bytes() > most => return Err(StoreError::TooLarge { most: most as u64 }),
                    // The commit may still succeed: it can free space, and may remove more than it writes.
                    Err(e) if e.is_full() && self.memory.bytes() <= most => (),
                    spilled => spilled?,
                }
                state.kept = self.memory.bytes();
            }
            // Check again before the share is used up, because more transactions may share the budget by then.
            check_at = budget.spill_at(sharers, state.kept).min(self.memory.bytes() + budget.share_min());
        }
        self.memory.check_at.store(check_at.saturating_sub(SPILLED_MIN), Ordering::Relaxed);
        Ok(())
    }

    fn spill(&self, state: &mut SpillState) -> Result<(), StoreError> {
        let spiller = self.spiller();
        for table in self.tables.lock().values() {
            let CurrentTable::Changed(_, _, shared) = &table.now else { continue };
            let mut changes = shared.lock();
            let before = changes.bytes();
            if before >= SPILLED_MIN {
                let spilled = Arc::make_mut(&mut changes).spill(spiller);
                self.memory.change(before, changes.bytes());
                spilled?;
            }
        }
        for file in self.files.lock().values() {
            let mut changes = file.lock();
            let before = changes.memory(self.page_size());
            if before > 0 {
                let blocks = match &state.blocks {
                    Some(blocks) => blocks,
                    None => state.blocks.insert(self.keep(self.begin_staging()?)),
                };
                let spilled = changes.spill(blocks);
                self.memory.change(before, changes.memory(self.page_size()));
                spilled?;
            }
        }
        Ok(())
    }
}

/// Whether some of a table's changes have left memory.
#[cfg(test)]
pub(crate) fn has_spilled(txn: &WriteTxn, name: &str) -> bool {
    let tables = txn.tables.lock();
    let now = tables.get(name).map(|table| &table.now);
    matches!(now, Some(CurrentTable::Changed(_, _, shared)) if shared.lock().spilled().is_some())
}
