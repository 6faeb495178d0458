//! Pure rules for the memory of transactions.

/// The sizes at which a transaction moves its work out of memory.
#[derive(Clone, Copy)]
pub(crate) struct TxnBudget {
    /// The bytes of changes that a store's transactions keep in memory.
    pub changes: usize,
    /// The bytes of pages that a commit changes in memory. Beyond them it stages its pages.
    pub edit: usize,
    /// The number of pages that a commit may change in the trees of tables. Larger changes become sorted runs.
    pub direct_pages: usize,
}

impl TxnBudget {
    /// The budget of a process that may use `limit` bytes.
    pub fn of(write_buffer: u64, limit: u64) -> TxnBudget {
        let share = (limit / 16).max(1 << 20);
        TxnBudget {
            changes: (write_buffer / 2).max(4 << 20).min(share) as usize,
            edit: share.min(16 << 20) as usize,
            direct_pages: 256,
        }
    }

    /// A budget that a few entries exceed, so that tests reach the code for large transactions.
    pub fn tiny(write_buffer: u64, page_size: usize) -> TxnBudget {
        TxnBudget { changes: (write_buffer as usize / 2).max(4 << 10), edit: 16 * page_size, direct_pages: 4 }
    }

    /// The memory at which one of `sharers` large transactions spills. `kept` is what it could not spill last time.
    pub fn spill_at(self, sharers: usize, kept: usize) -> usize {
        kept + (self.changes / sharers.max(1)).max(self.share_min()).max(kept / 2)
    }

    /// A transaction with fewer changes than this never spills. That covers every commit that fits into a journal.
    pub fn share_min(self) -> usize {
        self.changes / 4
    }
}

/// The most memory for the parts of a transaction that cannot be spilled: its lists of tables, files and removed ranges.
pub(crate) fn kept_max(limit: u64) -> usize {
    usize::try_from(limit / 4).unwrap_or(usize::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: usize = 1 << 20;

    #[test]
    fn the_budget_follows_the_write_buffer_and_the_memory_limit() {
        for (buffer, limit, changes, edit) in
            [(64, 24_000, 32, 16), (0, 24_000, 4, 16), (2048, 256, 16, 16), (8, 64, 4, 4), (64, 8, 1, 1)]
        {
            let budget = TxnBudget::of(buffer << 20, limit << 20);
            assert_eq!((budget.changes, budget.edit), (changes * MIB, edit * MIB), "{buffer} {limit}");
        }
    }

    #[test]
    fn transactions_share_the_budget() {
        let budget = TxnBudget::of(64 << 20, 1 << 40);
        for (sharers, kept, spill_at) in [(0, 0, 32), (2, 0, 16), (100, 0, 8), (1, 10, 42), (1, 200, 300)] {
            assert_eq!(budget.spill_at(sharers, kept * MIB), spill_at * MIB, "{sharers} {kept}");
        }
    }
}
