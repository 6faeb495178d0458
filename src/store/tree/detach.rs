//! Removes ranges of keys without reading what lies in them.

use crate::base::lsn::PageId;
use crate::store::error::StoreError;
use crate::store::tree::check::{PageChildren, overflow};
use crate::store::tree::node::Damage;
use crate::store::tree::pages::PagesMut;
use crate::store::tree::range::KeyBoundary;
use crate::store::tree::{Tree, node, open};
use std::ops::Bound;

impl Tree {
    /// Removes all keys of a range. Only the pages along the range's two edges are read and changed. Returns the
    /// subtrees between the edges. Also returns the overflow values that were removed from the edge leaves, and the
    /// number of entries removed there. The caller frees the subtrees and values page by page, using `below` to find
    /// what each page refers to.
    pub fn detach(
        &self,
        pages: &mut impl PagesMut,
        from: Bound<&[u8]>,
        to: Bound<&[u8]>,
    ) -> Result<PageChildren, StoreError> {
        let (from, to) = KeyBoundary::range(from, to);
        let mut detached = PageChildren::default();
        if to.as_ref().is_some_and(|to| *to <= from) {
            return Ok(detached);
        }
        detach(pages, self.root, None, [Some(&from), to.as_ref()], &mut detached)?;
        self.move_up(pages)?;
        for edge in [Some(from), to].into_iter().flatten() {
            let (path, leaf) = self.descend(pages, &edge.key)?;
            self.rebalance(pages, path, leaf)?;
        }
        Ok(detached)
    }
}

/// Removes the keys between `from` and `to` from the subtree at `page`. Returns whether the page is then empty.
fn detach(
    pages: &mut impl PagesMut,
    page: PageId,
    above: Option<u8>,
    [from, to]: [Option<&KeyBoundary>; 2],
    detached: &mut PageChildren,
) -> Result<bool, StoreError> {
    let damaged = |damage: Damage| damage.at(page);
    let bytes = pages.read(page)?;
    let node = open(&bytes, page, above)?;
    let len = node.len();
    let end = to.map_or(Ok(len), |to| node.before(&to.key, to.after)).map_err(damaged)?;
    if node.is_leaf() {
        let start = from.map_or(Ok(0), |from| node.before(&from.key, from.after)).map_err(damaged)?;
        let range = start..end.max(start);
        detached.overflow.extend(overflow(&node, range.clone()).map_err(damaged)?);
        detached.entries += range.len() as u64;
        drop(bytes);
        if !range.is_empty() {
            node::remove(pages.edit(page)?, range.clone()).map_err(damaged)?;
        }
        return Ok(range.len() == len);
    }
    let start = from.map_or(Ok(0), |from| node.before(&from.key, true)).map_err(damaged)?;
    let level = Some(node.place().level);
    let children = (start..=end).map(|child| node.child(child)).collect::<Result<Vec<_>, _>>().map_err(damaged)?;
    drop(bytes);
    // Two child pages contain the two ends of the key range. Remove every child page between them. Also remove either
    // of the two if it becomes empty.
    let mut removed_children = start + 1..end;
    match children[..] {
        [] => return Err(node::OUT_OF_ORDER.at(page)),
        [only] => {
            if !detach(pages, only, level, [from, to], detached)? {
                return Ok(false);
            }
            pages.free(only)?;
            removed_children = start..end + 1;
        }
        [first, ref between @ .., last] => {
            detached.pages.extend(between);
            if detach(pages, first, level, [from, None], detached)? {
                pages.free(first)?;
                removed_children.start = start;
            }
            if detach(pages, last, level, [None, to], detached)? {
                pages.free(last)?;
                removed_children.end = end + 1;
            }
        }
    }
    if !removed_children.is_empty() {
        node::remove_children(pages.edit(page)?, removed_children.clone()).map_err(damaged)?;
    }
    Ok(removed_children.len() == len + 1)
}
