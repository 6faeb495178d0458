//! Remembers the LSN of each table's last change, in bounded memory.

use crate::base::lsn::Lsn;
use std::collections::BTreeMap;

/// The maximum number of tables that are remembered. Beyond it, the least recently changed half is forgotten.
const TABLES_MAX: usize = 1 << 16;

/// The last change of each table, by its number.
#[derive(Default)]
pub(crate) struct LastChanges {
    last: BTreeMap<u32, Lsn>,
    /// Tables whose last change was at or before this LSN may have been dropped from the map to save memory.
    forgotten: Lsn,
}

impl LastChanges {
    /// Records that `table` was changed at `at`.
    pub fn note(&mut self, table: u32, at: Lsn) {
        self.last.insert(table, at);
        if self.last.len() > TABLES_MAX {
            let mut all: Vec<Lsn> = self.last.values().copied().collect();
            self.forgotten = *all.select_nth_unstable(TABLES_MAX / 2).1;
            self.last.retain(|_, at| *at > self.forgotten);
        }
    }

    /// Whether `table` was changed after `than`. May be a false positive if the table's changes were forgotten.
    pub fn is_newer(&self, table: u32, than: Lsn) -> bool {
        self.last(table) > than
    }

    /// The last change of `table`, or a later LSN if its changes were forgotten.
    pub fn last(&self, table: u32) -> Lsn {
        self.last.get(&table).copied().unwrap_or(self.forgotten)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_change_is_missed_and_memory_is_bounded() {
        let (mut recent, tables) = (LastChanges::default(), 3 * TABLES_MAX as u32);
        recent.note(7, Lsn(100));
        assert!(recent.is_newer(7, Lsn(99)) && !recent.is_newer(7, Lsn(100)) && !recent.is_newer(8, Lsn(0)));
        for table in 0..tables {
            recent.note(table, Lsn(1000 + u64::from(table)));
            assert!(recent.last.len() <= TABLES_MAX);
        }
        assert!((0..tables).all(|table| recent.is_newer(table, Lsn(999 + u64::from(table)))));
        // A transaction that has begun since is not disturbed.
        assert!((0..tables + 10).all(|table| !recent.is_newer(table, Lsn(1000 + u64::from(tables)))));
    }
}
