//! Carries what a reader has found out about a table to later states, so that those only look at the newer entries.
//!
//! A *finding* is kept with the newest journal of its state. It can be brought up to a later state with the same newest
//! journal, if nothing but that journal's entries has changed the table in between. Only the writer's process can know
//! that: it records each direct commit ([`DirectCommits`]), and each rewind.

use crate::base::bugs::seeded_bug;
use crate::base::locks::Mutex;
use crate::base::lsn::Lsn;
use crate::store::buffer::index::BufferedVersion;
use crate::store::buffer::layers::{BufferLayer, BufferLayers};
use crate::store::buffer::registry::BufferRegistry;
use crate::store::buffer::snapshot::TxnSnapshot;
use crate::store::buffer::stored_table::StoredTable;
use crate::store::collections::last_changes::LastChanges;
use crate::store::error::StoreError;
use crate::store::tree::pages::ReadPages;
use std::collections::VecDeque;
use std::sync::atomic::Ordering;

/// A journal keeps this many findings of each kind, and drops the least recently written.
const FINDINGS_MAX: usize = 64;
/// The number of keys whose leaves are read in parallel.
const LOOKUPS_MAX: usize = 16;

/// The last direct commit to each table.
#[derive(Default)]
pub(crate) struct DirectCommits(Mutex<LastChanges>);

impl DirectCommits {
    /// Records that no state above `at` has a direct commit to these tables which the state at `at` lacks. It is
    /// `Lsn::MAX` from before a commit can be seen until its LSN is known.
    pub fn note(&self, tables: impl Iterator<Item = u32>, at: Lsn) {
        seeded_bug!(DirectCommitUnnoted: return);
        let mut last = self.0.lock();
        tables.for_each(|table| last.note(table, at));
    }
}

#[derive(Clone)]
pub(super) struct Finding<T> {
    table: u32,
    at: Lsn,
    /// The number of journals in its state, and of entries in the newest one.
    journals: usize,
    pub count: u32,
    pub value: T,
}

/// The findings of one kind. A table has several if readers use states of different ages.
pub(super) struct Findings<T>(Mutex<VecDeque<Finding<T>>>);

impl<T> Default for Findings<T> {
    fn default() -> Findings<T> {
        Findings(Mutex::default())
    }
}

/// A table in a state that has journals.
pub(super) struct JournaledTable<'s> {
    table: u32,
    at: Lsn,
    journals: usize,
    pub newest: &'s BufferLayer,
    /// From this LSN on, only journal entries have changed the table.
    buffered_from: Lsn,
}

impl<'s> JournaledTable<'s> {
    /// None without a journal, and in a forked child, where a thread of the parent may hold the locks forever.
    pub fn of(pages: &TxnSnapshot, layers: &'s BufferLayers, table: u32) -> Option<JournaledTable<'s>> {
        let reads = pages.view.state().reads();
        let newest = layers.0.last().filter(|_| reads.is_here())?;
        let last_direct = BufferRegistry::of(&pages.view).direct_commits.0.lock().last(table);
        let buffered_from = last_direct.max(reads.own_commits_from());
        Some(JournaledTable { table, at: pages.view.lsn(), journals: layers.0.len(), newest, buffered_from })
    }

    /// The finding from the newest state that leads to this one.
    pub fn nearest<T: Clone>(&self, findings: &Findings<T>) -> Option<Finding<T>> {
        let leads_here = |finding: &&Finding<T>| {
            finding.table == self.table && (self.buffered_from.min(self.at)..=self.at).contains(&finding.at)
        };
        findings.0.lock().iter().filter(leads_here).max_by_key(|finding| finding.at).cloned()
    }

    /// Keeps a finding about this state, in place of the nearest one.
    pub fn keep<T>(&self, findings: &Findings<T>, value: T) {
        let JournaledTable { table, at, journals, .. } = *self;
        let mut all = findings.0.lock();
        let nearest = all.iter().filter(|old| old.table == table && old.at <= at).map(|old| old.at).max();
        all.retain(|old| old.table != table || Some(old.at) != nearest);
        if all.len() == FINDINGS_MAX {
            all.pop_front();
        }
        all.push_back(Finding { table, at, journals, count: self.newest.count, value });
    }

    /// The table's entries after the first `count` of the newest journal.
    pub fn entries_after(&self, count: u32) -> impl Iterator<Item = BufferedVersion<'s>> + use<'s> {
        let (BufferLayer { buffer, end, .. }, table) = (self.newest, self.table);
        buffer.versions(buffer.end_of(count), *end).filter(move |version| version.entry.table == table)
    }
}

/// A table's length, from that of an earlier state if possible, and otherwise from `count`.
pub(crate) fn len(
    pages: &TxnSnapshot,
    table: StoredTable,
    count: impl FnOnce() -> Result<u64, StoreError>,
) -> Result<u64, StoreError> {
    let layers = table.layers(pages)?.unwrap_or_default();
    let Some(state) = JournaledTable::of(pages, &layers, table.number) else { return count() };
    let buffer = &state.newest.buffer;
    // Whether a key existed before an entry is lost once that entry is in the tree. It is also lost with an older
    // journal, whose merge skips the keys that a newer one has.
    let is_usable = |old: &Finding<u64>| {
        let has_same_journals = old.journals == state.journals;
        seeded_bug!(LengthOutlivesJournal: has_same_journals = true);
        old.count == state.newest.count || has_same_journals && buffer.is_unmerged.load(Ordering::SeqCst)
    };
    let len = match state.nearest(&buffer.lens).filter(is_usable) {
        Some(old) => old.value.saturating_add_signed(growth(pages, table, &layers, &state, old.count)?),
        None => count()?,
    };
    state.keep(&buffer.lens, len);
    Ok(len)
}

/// The net number of keys that the newest journal adds after its first `count` entries.
fn growth(
    pages: &TxnSnapshot,
    table: StoredTable,
    layers: &BufferLayers,
    state: &JournaledTable<'_>,
    count: u32,
) -> Result<i64, StoreError> {
    let BufferLayer { buffer, end, .. } = state.newest;
    let older = layers.0[..state.journals - 1].iter().cloned();
    let before = BufferLayers(older.chain([BufferLayer::new(buffer.clone(), count)]).collect());
    let is_last = |version: &BufferedVersion<'_>| {
        buffer.find(table.number, version.entry.key, *end).is_some_and(|last| last.place == version.place)
    };
    let mut growth = 0;
    let mut unbuffered = Vec::new();
    for BufferedVersion { entry, .. } in state.entries_after(count).filter(is_last) {
        growth += i64::from(entry.written().is_some());
        match before.find(table.number, entry.key) {
            Some(old) => growth -= i64::from(old.written().is_some()),
            None => unbuffered.push(entry.key),
        }
    }
    unbuffered.sort_unstable();
    for keys in unbuffered.chunks(LOOKUPS_MAX) {
        if keys.len() > 1 {
            let leaves = keys.iter().map(|key| Ok(table.tree.path_to(pages, key)?.leaf));
            let mut leaves = leaves.collect::<Result<Vec<_>, StoreError>>()?;
            leaves.dedup();
            pages.prefetch(&leaves);
        }
        for key in keys {
            growth -= i64::from(table.get_unbuffered(pages, key)?.is_some());
        }
    }
    pages.view.state().check()?;
    Ok(growth)
}
