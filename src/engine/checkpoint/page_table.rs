//! The page table: a radix tree that maps a page id to the LSN of the page's newest record, as of the last checkpoint.
//! Its nodes are records of the log. This file knows their layout; `writer::checkpoint` appends them and `page::cache`
//! reads them.
//!
//! There are two levels of nodes with 2,048 entries each: leaves and upper nodes. The manifest lists the upper nodes.

use crate::base::lsn::{Lsn, PageId};
use crate::engine::checkpoint::pending::PendingChanges;
use bytes::Bytes;
use zerocopy::little_endian::U64;
use zerocopy::{FromBytes, IntoBytes};

pub use crate::engine::checkpoint::page_entry::{ENTRY_DEPTH_MAX, FANOUT, PageEntry};

/// The maximum number of page table nodes above the leaves, which is enough to cover all page ids.
pub const TOP_MAX: u64 = PageId::LIMIT / FANOUT / FANOUT;
/// The level that marks a page table record as a list of changes (part of a run) and not as a node. Leaves have level 0
/// and upper nodes level 1.
pub const RUN_LEVEL: u8 = 2;

/// The page table of one checkpoint: the addresses of its upper nodes, and the changes that no leaf has yet.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct TableRoot {
    /// The page table's upper nodes (those above the leaves), indexed by `page / FANOUT^2`.
    pub top: Vec<Lsn>,
    /// The addresses of the records that list page table changes (runs), in the order in which they were written.
    pub runs: Vec<Lsn>,
    /// The page table changes that checkpoints have logged in compact lists (runs), and not yet written to a leaf.
    pub pending: PendingChanges,
}

impl TableRoot {
    /// The address of the page table's upper node that covers `page`, if that node exists.
    pub fn upper(&self, page: PageId) -> Option<Lsn> {
        self.top.get((page.0 / FANOUT / FANOUT) as usize).copied().filter(|l| !l.is_none())
    }
}

/// The position of the page table leaf for `page` within the node above that leaf.
pub fn in_upper(page: PageId) -> usize {
    (page.0 / FANOUT % FANOUT) as usize
}

/// The position of a page's entry within its leaf of the page table.
pub fn in_leaf(page: PageId) -> usize {
    (page.0 % FANOUT) as usize
}

/// One entry from the payload of a page table node. Trailing empty entries are not stored, and read as 0.
pub fn entry(node: &[u8], index: usize) -> u64 {
    <[U64]>::ref_from_bytes(node).ok().and_then(|n| n.get(index)).map_or(0, |e| e.get())
}

/// All entries that are stored in the payload of a page table node.
pub fn numbers(node: &[u8]) -> Vec<u64> {
    <[U64]>::ref_from_bytes(node).map(|n| n.iter().map(|e| e.get()).collect()).unwrap_or_default()
}

/// Encodes entries as the payload of a page table node, without trailing zeros.
pub fn payload(numbers: &[u64]) -> Bytes {
    let len = numbers.iter().rposition(|&n| n != 0).map_or(0, |i| i + 1);
    let raw: Vec<U64> = numbers[..len].iter().map(|&n| U64::new(n)).collect();
    Bytes::copy_from_slice(raw.as_bytes())
}

/// True if a payload has a valid length for a page table node: whole entries, and no more than [`FANOUT`].
pub fn is_node(payload: &[u8]) -> bool {
    payload.len().is_multiple_of(8) && payload.len() as u64 <= FANOUT * 8
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use std::collections::BTreeMap;

    #[test]
    fn two_levels_below_the_top_cover_every_page_id() {
        assert_eq!(TOP_MAX * FANOUT * FANOUT, PageId::LIMIT);
        let last = PageId(PageId::LIMIT - 1);
        let root = TableRoot { top: vec![Lsn(8); TOP_MAX as usize], ..TableRoot::default() };
        assert_eq!((root.upper(last), root.upper(PageId(PageId::LIMIT))), (Some(Lsn(8)), None));
        assert_eq!((in_upper(last), in_leaf(last)), (FANOUT as usize - 1, FANOUT as usize - 1));
    }

    #[test]
    fn a_node_does_not_store_trailing_empty_entries() {
        let mut n = vec![0; FANOUT as usize];
        n[3] = 77;
        let p = payload(&n);
        assert_eq!((p.len(), entry(&p, 3), entry(&p, 2), entry(&p, 4), entry(&p, 2047)), (32, 77, 0, 0, 0));
        assert_eq!(numbers(&p), vec![0, 0, 0, 77]);
        assert_eq!(payload(&[0; 5]).len(), 0);
        assert!(is_node(&p) && !is_node(&p[1..]) && is_node(&[]));
        n[FANOUT as usize - 1] = 78;
        let full = payload(&n);
        assert!(full.len() == 8 * n.len() && is_node(&full) && !is_node(&[&full[..], &[0; 8]].concat()));
    }

    /// The nodes of a table by address. Like a checkpoint, a change appends new nodes and overwrites none.
    #[derive(Default)]
    struct TableModel {
        nodes: BTreeMap<Lsn, Bytes>,
        root: TableRoot,
    }

    impl TableModel {
        fn node(&self, lsn: Option<Lsn>) -> Vec<u64> {
            let mut numbers = lsn.filter(|l| !l.is_none()).map_or(Vec::new(), |l| numbers(&self.nodes[&l]));
            numbers.resize(FANOUT as usize, 0);
            numbers
        }

        fn append(&mut self, numbers: &[u64]) -> Lsn {
            let lsn = Lsn(8 + 8 * self.nodes.len() as u64);
            self.nodes.insert(lsn, payload(numbers));
            lsn
        }

        fn set(&mut self, page: PageId, entry: PageEntry) {
            let mut upper = self.node(self.root.upper(page));
            let mut leaf = self.node(Some(Lsn(upper[in_upper(page)])));
            leaf[in_leaf(page)] = entry.raw();
            upper[in_upper(page)] = self.append(&leaf).0;
            let at = (page.0 / FANOUT / FANOUT) as usize;
            self.root.top.resize(self.root.top.len().max(at + 1), Lsn::NONE);
            self.root.top[at] = self.append(&upper);
        }

        fn get(&self, root: &TableRoot, page: PageId) -> PageEntry {
            let leaf = root.upper(page).map_or(0, |upper| entry(&self.nodes[&upper], in_upper(page)));
            PageEntry::from_raw(if leaf == 0 { 0 } else { entry(&self.nodes[&Lsn(leaf)], in_leaf(page)) })
        }
    }

    proptest! {
        /// The pages lie at the ends of nodes and of the id space. An old root still shows the old state.
        #[test]
        fn a_lookup_finds_the_entry_that_was_set_last(steps in prop::collection::vec((0usize..7, 0u64..4, 0u64..1000, 0u8..12), 1..60)) {
            let bases = [0, FANOUT - 2, 5 * FANOUT, FANOUT * FANOUT - 2, 9 * FANOUT * FANOUT, PageId::LIMIT - 4, 77];
            let (mut table, mut map) = (TableModel::default(), BTreeMap::new());
            let mut old = None;
            for (i, (base, offset, lsn, depth)) in steps.iter().enumerate() {
                let page = PageId(bases[*base] + offset);
                let new = if *lsn == 0 { PageEntry::default() } else { PageEntry::new(Lsn(lsn * 8), *depth) };
                table.set(page, new);
                map.insert(page, new);
                if i == 20 {
                    old = Some((table.root.clone(), map.clone()));
                }
            }
            let now = (table.root.clone(), map);
            for (root, map) in old.iter().chain([&now]) {
                for page in bases.iter().flat_map(|b| (0..4).map(move |o| PageId(b + o))) {
                    prop_assert_eq!(table.get(root, page), map.get(&page).copied().unwrap_or_default());
                }
            }
            prop_assert!(table.root.top.len() as u64 <= TOP_MAX);
        }
    }
}
