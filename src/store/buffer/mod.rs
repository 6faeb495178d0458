//! The write buffer: a memtable in front of the tables' trees.
//!
//! Inserting into a leaf requires reading it, and logs many times the size of the entry. A small commit therefore only
//! appends its entries to a [`journal`] and adds them to that journal's hash [`index`] in memory. Journals are ordinary
//! pages of the volume, so past states, members, backups and rewinds need no special handling. A read consults the
//! journals from newest to oldest, then the table's sorted [`runs`] from newest to oldest, and finally its tree. Scans
//! sort new keys on demand. A table's length, and the ranges whose keys are all removed, are [`carried`] from one state to
//! the next.
//!
//! A journal goes through these states:
//!
//! 1. **Open.** It takes commits. At most one journal is open.
//! 2. **Closed.** It is full, old or idle, readers skip many of its removed keys, or its writer has ended.
//! 3. **Merging.** `background::merge` copies the oldest journal into the trees in key order, so that a leaf receives
//!    many entries at once. Entries that are scattered over a large table go to a sorted run instead. Meanwhile commits
//!    fill the next journal, throttled to the speed of the merge (`pace`).
//! 4. **Removed.** One MTR deletes the journal from the catalog, and its pages are freed in the background.
//!
//! Sorted runs reach the tree later (`background::run_rules`). Eight runs of one level are merged into one of the next.
//! All of a table's runs are merged into its tree once they have as many entries as the tree, once they have cost
//! readers as much as that merge would, or once two journals in a row have added no run or no journal is left.
//!
//! Reads are correct at every step, and after a crash, because of these invariants:
//!
//! - A view of the volume fully defines the state of the tables. Its pages say which journals exist and how many
//!   entries each has. From the [`registry`] the view gets one *layer* per journal ([`layers`]): the journal's index,
//!   limited to that many entries. A commit's entries are in one MTR, so they appear together or not at all (S3).
//! - The writer checks that entries can be decoded before it writes them (I83), because one undecodable entry would
//!   make its journal, and with it every table, unreadable in all six copies.
//! - All states that have a journal see a prefix of the same entries, so they can share one index. A journal's
//!   *identity* is its catalog entry, which includes its creation LSN, and each identity has its own index. Only one
//!   writer appends under an identity, and only until a rewind. A writer that reopens a closed journal, for removals on
//!   a full volume, first gives it a new creation LSN, because the old index may hold entries that a rewind undid.
//! - A journal's entries stay in effect until the whole journal is removed, so a merge changes nothing that a reader
//!   sees. Merging an entry twice is harmless, so an interrupted merge simply starts over. The removal follows the
//!   merge's steps in the log, so it cannot survive a crash without them (S4).
//! - A commit that changes a tree directly *hides* the older buffered entries of its keys, with `Hide` or `HideRange`
//!   entries in the same MTR. Readers and the merge skip hidden entries, so an old value never overwrites a newer one.

mod arena;
pub(crate) mod carried;
pub(crate) mod cursor;
pub(crate) mod damaged_journal;
pub(crate) mod filters;
mod gaps;
pub(crate) mod holders;
pub(crate) mod index;
pub(crate) mod journal;
pub(crate) mod layers;
pub(crate) mod long_values;
pub(crate) mod pace;
pub(crate) mod registry;
pub(crate) mod run_filters;
pub(crate) mod runs;
pub(crate) mod snapshot;
pub(crate) mod sorted;
pub(crate) mod stored_table;
#[cfg(test)]
mod tests;
