//! Searches the page table for the pages that have records in an unreadable range of the log.

use super::chains::has_left;
use super::extent::Relocator;
use crate::base::lsn::{Lsn, PageId};
use crate::engine::checkpoint::freed::LogRange;
use crate::engine::checkpoint::page_table::{self, FANOUT};
use crate::engine::page::log_reader::NODE;
use crate::error::ReadError;
use std::collections::BTreeSet;

impl Relocator {
    /// The numbers of all page table leaves that list a page now. Pages that are allocated later do not matter, because
    /// they have no record in the range being cleaned.
    ///
    /// Fails if a page table node in that range is lost, because the checkpoint that frees the range must relocate the
    /// node.
    pub(super) fn all_leaves(&self, run: LogRange) -> Result<Vec<u64>, ReadError> {
        let pages = &self.core.reads.pages;
        let map = pages.map();
        let check_node = |page, lsn: Lsn| -> Result<(), ReadError> {
            if run.from <= lsn && lsn < run.to {
                pages.record(page, lsn, NODE)?;
            }
            Ok(())
        };
        let mut leaves: BTreeSet<u64> = map.root.pending.leaves(0, u64::MAX).collect();
        for layer in map.frozen.iter().chain([&map.current]) {
            leaves.extend(layer.sorted(Lsn::MAX).into_iter().map(|(page, _)| page.0 / FANOUT));
        }
        for (upper, lsn) in (0..).zip(&map.root.top).filter(|(_, lsn)| !lsn.is_none()) {
            let first = PageId(upper * FANOUT * FANOUT);
            check_node(first, *lsn)?;
            let written = (upper * FANOUT..).zip(page_table::numbers(&pages.node(first, *lsn)?));
            for (leaf, lsn) in written.filter(|(_, lsn)| *lsn != 0) {
                check_node(PageId(leaf * FANOUT), Lsn(lsn))?;
                leaves.insert(leaf);
            }
        }
        Ok(leaves.into_iter().collect())
    }

    /// The pages of a page table leaf that may have a record in the given range of the log. A page whose lookup fails
    /// is included.
    pub(super) fn pages_of_leaf(&self, leaf: u64, run: LogRange) -> Vec<PageId> {
        let is_older = |page| {
            self.core
                .reads
                .pages
                .newest(page, || Lsn::MAX)
                .is_ok_and(|head| head.is_none_or(|head| head.lsn < run.from))
        };
        let all = (leaf * FANOUT..(leaf + 1) * FANOUT).map(PageId);
        all.filter(|page| !is_older(*page) && !has_left(&self.core.reads.pages, *page, run)).collect()
    }
}
