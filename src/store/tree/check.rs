//! Checks a whole tree, and lists what a page refers to.

use crate::base::lsn::PageId;
use crate::store::error::StoreError;
use crate::store::tree::node::{CellValue, Damage, Node, NodePlace};
use crate::store::tree::pages::ReadPages;
use crate::store::tree::{Stored, Tree, node, open};
use bytes::Bytes;
use std::ops::Range;

/// The child pages and long values that a tree page, or a removed key range, refers to directly.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct PageChildren {
    /// The child pages, each of which is the root of a subtree.
    pub pages: Vec<PageId>,
    /// The lengths and the roots of overflow values.
    pub overflow: Vec<(u64, PageId)>,
    /// The number of a leaf's entries.
    pub entries: u64,
    /// The number of the page's table.
    pub table: u32,
}

/// The pages and overflow values directly below a page. `page` names it in errors.
pub(crate) fn below(page: PageId, bytes: &[u8]) -> Result<PageChildren, StoreError> {
    let damaged = |damage: Damage| damage.at(page);
    let node = open(bytes, page, None)?;
    let table = node.place().table;
    if !node.is_leaf() {
        let pages = (0..=node.len()).map(|child| node.child(child)).collect::<Result<_, _>>().map_err(damaged)?;
        return Ok(PageChildren { pages, table, ..PageChildren::default() });
    }
    Ok(PageChildren {
        pages: Vec::new(),
        overflow: overflow(&node, 0..node.len()).map_err(damaged)?,
        entries: node.len() as u64,
        table,
    })
}

/// The lengths and the roots of a leaf's overflow values.
pub(super) fn overflow(leaf: &Node<'_>, range: Range<usize>) -> Result<Vec<(u64, PageId)>, Damage> {
    let overflow = leaf.entries(range)?.into_iter().filter_map(|entry| match entry.value {
        CellValue::Overflow { len, root } => Some((len, root)),
        CellValue::Inline(_) => None,
    });
    Ok(overflow.collect())
}

/// The entries of a leaf. A branch has none.
pub(crate) fn entries(page: PageId, bytes: &Bytes) -> Result<Vec<(Vec<u8>, Stored)>, StoreError> {
    let damaged = |damage: Damage| damage.at(page);
    let node = open(bytes, page, None)?;
    let entries = node.entries(0..if node.is_leaf() { node.len() } else { 0 }).map_err(damaged)?;
    Ok(entries.iter().map(|entry| (entry.key(), Stored::of(entry.value, bytes))).collect())
}

impl Tree {
    /// Checks every page of the tree, including that its keys lie between the separator keys of its ancestors. Calls
    /// `visit` with each page.
    pub fn check(&self, pages: &impl ReadPages, visit: &mut impl FnMut(PageId, &Bytes)) -> Result<(), StoreError> {
        let bytes = pages.read(self.root)?;
        let place = open(&bytes, self.root, None)?.place();
        check(pages, self.root, bytes, place, [None, None], visit)
    }
}

/// Checks the subtree at `page`. Its keys must be at or above the given lower bound, and below the upper bound.
fn check(
    pages: &impl ReadPages,
    page: PageId,
    bytes: Bytes,
    expected: NodePlace,
    fences: [Option<&[u8]>; 2],
    visit: &mut impl FnMut(PageId, &Bytes),
) -> Result<(), StoreError> {
    let wrong = |what| Err(Damage(what).at(page));
    let damaged = |damage: Damage| damage.at(page);
    let node = Node::open(&bytes).map_err(damaged)?;
    node.check().map_err(damaged)?;
    visit(page, &bytes);
    let place = node.place();
    if (place.table, place.level) != (expected.table, expected.level) {
        return wrong("it belongs to another table or level");
    }
    if node.is_leaf() != (place.first == PageId(0)) {
        return wrong("a branch must have a first child, and a leaf must not");
    }
    let entries = node.entries(0..node.len()).map_err(damaged)?;
    let keys: Vec<Vec<u8>> = entries.iter().map(|entry| entry.key()).collect();
    let is_between =
        |key: &Vec<u8>| fences[0].is_none_or(|from| from <= &key[..]) && fences[1].is_none_or(|to| &key[..] < to);
    if !keys.iter().all(is_between) {
        return wrong("a key is outside the range of its parent's separators");
    }
    if node.is_leaf() {
        let size = pages.page_size();
        let all_fit = keys.iter().zip(&entries).all(|(key, entry)| node::fits(size, key, entry.value));
        return if all_fit { Ok(()) } else { wrong("an entry is too long") };
    }
    for index in 0..=node.len() {
        let child = node.child(index).map_err(damaged)?;
        let bytes = pages.read(child)?;
        if Node::open(&bytes).is_ok_and(|node| node.is_blank()) {
            return Err(Damage("it is empty, but is not a root").at(child));
        }
        let from = index.checked_sub(1).map_or(fences[0], |before| Some(&keys[before][..]));
        let to = keys.get(index).map_or(fences[1], |key| Some(&key[..]));
        let place = NodePlace { level: place.level.saturating_sub(1), ..place };
        check(pages, child, bytes, place, [from, to], visit)?;
    }
    Ok(())
}
