//! Finds the pages that differ between two states of a volume. Only the page tables are compared, and no page is read.
//! A node that both tables have at the same address is equal, so everything below it is skipped.

use crate::base::lsn::{Lsn, PageId};
use crate::engine::checkpoint::page_table::{self, FANOUT};
use crate::engine::page::cache::{PageHead, PageIndex, Pages};
use crate::engine::page::views::{ReadPoint, with_read_point};
use crate::error::ReadError;
use bytes::Bytes;
use std::collections::BTreeSet;
use std::sync::Arc;

/// The pages that are not the same in two states, in order.
pub fn changed_pages(one: &ReadPoint, other: &ReadPoint) -> Result<Vec<PageId>, ReadError> {
    let one_index = one.map()?;
    let other_index = other.map()?;
    if one.reads().pages.reader.volume() != other.reads().pages.reader.volume() {
        return Err(ReadError::OtherVolume);
    }
    let a = DiffSide { pages: &one.reads().pages, index: &one_index, at: one.lsn() };
    let b = DiffSide { pages: &other.reads().pages, index: &other_index, at: other.lsn() };
    let changed = pages_with_other_records(&a, &b).map_err(|e| with_read_point(e, one.lsn().min(other.lsn())))?;
    // The result is valid only if neither view was revoked during the comparison.
    one.check_not_revoked()?;
    other.check_not_revoked()?;
    let Some(base) = one.reads().needed_base()? else { return Ok(changed) };
    // When a fork frees an inherited page, it records that only in special *mark* pages. So compare the contents of the
    // mark pages too.
    let (marks, mut changed): (BTreeSet<PageId>, BTreeSet<PageId>) =
        changed.iter().partition(|page| base.marks().contains(&page.0));
    for page in marks {
        changed.extend(base.differing(page, one, other)?);
    }
    Ok(changed.into_iter().collect())
}

/// One of the two states being compared. The state consists of the records below `at`, and `index` is its page index.
struct DiffSide<'a> {
    pages: &'a Pages,
    index: &'a PageIndex,
    at: Lsn,
}

impl DiffSide<'_> {
    /// The pages whose newest change lies in the overlay, at or above the LSN `from`.
    fn changed_since(&self, from: Lsn) -> impl Iterator<Item = PageId> + '_ {
        let layers = self.index.frozen.iter().chain([&self.index.current]);
        layers.flat_map(|l| l.sorted(self.at)).filter(move |(_, version)| version.lsn >= from).map(|(page, _)| page)
    }

    /// The newest record of a page.
    fn head(&self, page: PageId) -> Result<Option<PageHead>, ReadError> {
        self.pages.head(self.index, page, || self.at)
    }

    /// The payload of the page table node at `at`; empty if there is no node.
    fn node(&self, first: PageId, at: Lsn) -> Result<Bytes, ReadError> {
        if at.is_none() { Ok(Bytes::new()) } else { self.pages.node(first, at) }
    }
}

/// The ids of the pages whose newest record differs between the states `a` and `b`, in order.
fn pages_with_other_records(a: &DiffSide<'_>, b: &DiffSide<'_>) -> Result<Vec<PageId>, ReadError> {
    let mut candidates: BTreeSet<PageId> = if std::ptr::eq(a.index, b.index) {
        // If both states use the same page index, look only at the changes between them. A caller that watches for
        // changes typically compares states that are just a few commits apart.
        let (older, newer) = if a.at < b.at { (a, b) } else { (b, a) };
        newer.changed_since(older.at).collect()
    } else {
        a.changed_since(Lsn::NONE).chain(b.changed_since(Lsn::NONE)).collect()
    };
    let a_root = &a.index.root;
    let b_root = &b.index.root;
    if !Arc::ptr_eq(a_root, b_root) {
        let differs = |page: &PageId| a_root.pending.get(*page) != b_root.pending.get(*page);
        candidates.extend(a_root.pending.all().chain(b_root.pending.all()).map(|(page, _)| page).filter(differs));
        add_from_leaves(a, b, &mut candidates)?;
    }
    let mut changed = Vec::new();
    for page in candidates {
        let a_head = a.head(page)?;
        let b_head = b.head(page)?;
        if a_head.map(|h| h.lsn) != b_head.map(|h| h.lsn) {
            changed.push(page);
        }
    }
    Ok(changed)
}

/// Compares the leaves of the two page tables, and adds the pages whose entries differ to `candidates`.
fn add_from_leaves(a: &DiffSide<'_>, b: &DiffSide<'_>, candidates: &mut BTreeSet<PageId>) -> Result<(), ReadError> {
    for i in 0..a.index.root.top.len().max(b.index.root.top.len()) as u64 {
        let first = PageId(i * FANOUT * FANOUT);
        let upper = |side: &DiffSide<'_>| side.index.root.upper(first).unwrap_or(Lsn::NONE);
        if upper(a) == upper(b) {
            continue;
        }
        let a_upper = a.node(first, upper(a))?;
        let b_upper = b.node(first, upper(b))?;
        for j in 0..FANOUT {
            let first = PageId(first.0 + j * FANOUT);
            let a_leaf = page_table::entry(&a_upper, j as usize);
            let b_leaf = page_table::entry(&b_upper, j as usize);
            if a_leaf == b_leaf {
                continue;
            }
            let a_leaf = a.node(first, Lsn(a_leaf))?;
            let b_leaf = b.node(first, Lsn(b_leaf))?;
            let differs = |k: &u64| page_table::entry(&a_leaf, *k as usize) != page_table::entry(&b_leaf, *k as usize);
            candidates.extend((0..FANOUT).filter(differs).map(|k| PageId(first.0 + k)));
        }
    }
    Ok(())
}
