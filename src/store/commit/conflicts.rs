//! The keys that commits have written since the oldest open transaction began.

use crate::base::bugs::seeded_bug;
use crate::base::locks::{Mutex, MutexGuard};
use crate::base::lsn::Lsn;
use crate::engine::disk::owning_process::OwningProcess;
use crate::store::collections::last_changes::LastChanges;
use crate::store::collections::written_keys::WrittenKeys;
use crate::store::transaction::reads::KeysRead;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

/// The memory limit for remembering which keys recent commits wrote. It is capped at a sixteenth of the process's
/// memory limit. When it is exceeded, the keys of the oldest commits are forgotten, and only their tables are
/// remembered.
const KEYS_MAX: u64 = if cfg!(test) { 1 << 20 } else { 64 << 20 };

#[derive(Default)]
pub(crate) struct Conflicts(Mutex<CommitHistory>);

#[derive(Default)]
struct CommitHistory {
    /// The LSN at which the last commit ended.
    last: Lsn,
    /// `open` maps an LSN to the number of open transactions that began when the last commit ended at that LSN.
    /// `open_count` is the total number of open transactions.
    open: BTreeMap<Lsn, usize>,
    open_count: usize,
    commits: VecDeque<(Lsn, WrittenKeys)>,
    memory: u64,
    forgotten: LastChanges,
}

/// Registers an open transaction. Later commits are remembered until it is dropped.
pub(crate) struct OpenTxn {
    conflicts: Arc<Conflicts>,
    after: Lsn,
    owning_process: OwningProcess,
}

impl Conflicts {
    /// Registers a transaction. It must be called before the transaction takes its view.
    pub fn begin(self: &Arc<Conflicts>) -> OpenTxn {
        let mut history = self.0.lock();
        let after = history.last;
        *history.open.entry(after).or_default() += 1;
        history.open_count += 1;
        OpenTxn { conflicts: self.clone(), after, owning_process: OwningProcess::new() }
    }

    /// Remembers the keys that a commit wrote, if any transaction other than `own` is open. The caller holds the commit
    /// lock.
    pub fn record(&self, end: Lsn, own: Option<&OpenTxn>, written: impl FnOnce() -> WrittenKeys) {
        let history = &mut *self.0.lock();
        history.last = end;
        if history.open_count == usize::from(own.is_some()) {
            return;
        }
        let written = written();
        if written.is_empty() {
            return;
        }
        history.memory += written.memory();
        history.commits.push_back((end, written));
        while history.memory > crate::base::memory::share(KEYS_MAX, 16)
            && let Some((end, old)) = history.commits.pop_front()
        {
            history.memory -= old.memory();
            for table in old.tables() {
                history.forgotten.note(table, end);
            }
        }
    }

    /// Whether a commit after `since` wrote anything in `reads`. The caller holds the commit lock.
    pub fn any_since(&self, since: Lsn, mut reads: BTreeMap<u32, MutexGuard<'_, KeysRead>>) -> bool {
        reads.retain(|_, read| !read.is_empty());
        if reads.is_empty() {
            return false;
        }
        let history = self.0.lock();
        let mut later = history.commits.iter().rev().take_while(|(end, _)| *end > since);
        reads.keys().any(|table| history.forgotten.is_newer(*table, since))
            || later.any(|(_, written)| {
                let ranges = written.ranges();
                seeded_bug!(RemovalUnseen: ranges = &ranges[..0]);
                written.keys().any(|(table, key)| reads.get(&table).is_some_and(|read| read.has(key)))
                    || ranges.iter().any(|(table, range)| reads.get_mut(table).is_some_and(|read| read.overlaps(range)))
            })
    }
}

impl OpenTxn {
    /// Whether no commit was made since the transaction began. The caller holds the commit lock.
    pub fn follows_last_commit(&self) -> bool {
        self.conflicts.0.lock().last == self.after
    }
}

impl Drop for OpenTxn {
    fn drop(&mut self) {
        // Do not take the lock in a forked child process: a thread of the parent may have held it, and would never
        // release it there.
        if !self.owning_process.is_here() {
            return;
        }
        let history = &mut *self.conflicts.0.lock();
        history.open_count -= 1;
        if let Some(count) = history.open.get_mut(&self.after) {
            *count -= 1;
            if *count == 0 {
                history.open.remove(&self.after);
            }
        }
        let oldest = history.open.first_key_value().map_or(Lsn::MAX, |(after, _)| *after);
        let needless = history.commits.iter().take_while(|(end, _)| *end <= oldest).count();
        history.memory -= history.commits.drain(..needless).map(|(_, written)| written.memory()).sum::<u64>();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::store::transaction::reads::TableReads;

    fn write(conflicts: &Conflicts, end: u64, table: u32, key: &[u8]) {
        let mut written = WrittenKeys::default();
        written.add_key(table, key);
        conflicts.record(Lsn(end), None, || written);
    }

    fn conflicts_with(conflicts: &Conflicts, since: u64, table: u32, key: &[u8]) -> bool {
        let reads = TableReads::new(&Arc::default());
        reads.note_key(key);
        conflicts.any_since(Lsn(since), BTreeMap::from([(table, reads.settled())]))
    }

    #[test]
    fn keys_are_remembered_for_open_transactions_alone() {
        let conflicts = Arc::new(Conflicts::default());
        write(&conflicts, 10, 1, b"a");
        assert_eq!(conflicts.0.lock().memory, 0);
        let open = conflicts.begin();
        write(&conflicts, 20, 1, b"b");
        let rows = [(10, 1, b"b", true), (20, 1, b"b", false), (10, 2, b"b", false), (10, 1, b"a", false)];
        for (since, table, key, is_conflict) in rows {
            assert_eq!(conflicts_with(&conflicts, since, table, key), is_conflict, "{since} {table} {key:?}");
        }
        drop(open);
        assert_eq!(conflicts.0.lock().memory, 0);
    }

    #[test]
    fn beyond_the_memory_conflicts_go_by_tables() {
        let conflicts = Arc::new(Conflicts::default());
        let _open = conflicts.begin();
        (1..20_000).for_each(|end| write(&conflicts, end, 1, &end.to_be_bytes()));
        assert!(conflicts.0.lock().memory <= KEYS_MAX);
        assert!(conflicts_with(&conflicts, 0, 1, b"other") && !conflicts_with(&conflicts, 0, 2, b"other"));
        assert!(!conflicts_with(&conflicts, 19_000, 1, b"other"));
    }
}
