//! The targets `tree`, `damaged_tree` and `wide_tree`: a script of changes to a tree over pages in memory, compared with
//! a map. After damage to pages any result is right but a panic and an endless loop.

use crate::base::lsn::PageId;
use crate::store::tree::check::below;
use crate::store::tree::node::{CellValue, inline_max, key_max};
use crate::store::tree::pages::memory::MemoryPages;
use crate::store::tree::pages::{PagesMut, ReadPages};
use crate::store::tree::range::TreeCursor;
use crate::store::tree::{Stored, Tree};
use arbitrary::Unstructured;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

const STEPS_MAX: usize = 2_000;
/// Steps on damaged pages. Before each of them all pages are copied.
const DAMAGED_STEPS_MAX: usize = 16;
/// More entries than any script makes.
const ENTRIES_MAX: usize = 100_000;

type TreeModel = BTreeMap<Vec<u8>, Vec<u8>>;

/// Runs a script of changes on pages of 256 to 1,024 bytes, where a few dozen entries make a tree of several levels.
pub fn tree(data: &[u8]) {
    let mut u = Unstructured::new(data);
    let page_size = small_page_size(&mut u);
    grow(&mut u, page_size, STEPS_MAX);
}

/// Runs a short script on such pages, and damages them.
pub fn damaged_tree(data: &[u8]) {
    let mut u = Unstructured::new(data);
    let page_size = small_page_size(&mut u);
    let steps = u.int_in_range(0..=63).unwrap_or(0);
    let (pages, tree) = grow(&mut u, page_size, steps);
    let _ = damage(&mut u, pages, tree);
}

/// Does both on pages of the real sizes, where offsets reach the limit of 16 bits.
pub fn wide_tree(data: &[u8]) {
    let mut u = Unstructured::new(data);
    let page_size = 4096 << u.int_in_range(0..=4).unwrap_or(0);
    let steps = u.int_in_range(0..=STEPS_MAX).unwrap_or(0);
    let (pages, tree) = grow(&mut u, page_size, steps);
    let _ = damage(&mut u, pages, tree);
}

fn small_page_size(u: &mut Unstructured<'_>) -> usize {
    256 << u.int_in_range(0..=2).unwrap_or(0)
}

/// Makes a tree by at most `steps` changes, and compares it with the map.
fn grow(u: &mut Unstructured<'_>, page_size: usize, steps: usize) -> (MemoryPages, Tree) {
    let mut pages = MemoryPages::new(page_size);
    let root = pages.alloc().unwrap();
    let tree = Tree::format(&mut pages, root, 1).unwrap();
    let mut model = TreeModel::new();
    for _ in 0..steps {
        if step(u, &mut pages, tree, &mut model).is_err() {
            // The input is at its end.
            break;
        }
    }
    let mut seen = BTreeSet::new();
    tree.check(&pages, &mut |page, _| assert!(seen.insert(page))).unwrap();
    assert!(seen.iter().eq(pages.pages.keys()), "no page is lost");
    let mut entries = TreeCursor::new(tree, Bound::Unbounded, Bound::Unbounded);
    for (key, value) in &model {
        assert_eq!(entries.next(&pages).unwrap(), Some((key.clone().into(), Stored::Inline(value.clone().into()))));
    }
    assert_eq!(entries.next(&pages).unwrap(), None);
    (pages, tree)
}

/// A few bytes, sometimes with many equal ones before them or behind.
fn key(u: &mut Unstructured<'_>, page_size: usize) -> arbitrary::Result<Vec<u8>> {
    let bytes: [u8; 2] = u.arbitrary()?;
    let fill = vec![bytes[0] % 4; u.int_in_range(0..=key_max(page_size) - 2)?];
    Ok(match u.int_in_range(0..=5)? {
        0 => [&fill[..], &bytes].concat(),
        1 => [&bytes, &fill[..]].concat(),
        2 => bytes[..1].to_vec(),
        _ => bytes.to_vec(),
    })
}

/// Does one step, and compares its result.
fn step(u: &mut Unstructured<'_>, pages: &mut MemoryPages, tree: Tree, model: &mut TreeModel) -> arbitrary::Result<()> {
    if u.is_empty() {
        return Err(arbitrary::Error::NotEnoughData);
    }
    let size = pages.page_size();
    let stored = |value: Option<Vec<u8>>| value.map(|value| Stored::Inline(value.into()));
    match u.int_in_range(0..=15)? {
        0 => {
            let (from, to) = (key(u, size)?, key(u, size)?);
            let mut loose = tree.detach(pages, Bound::Included(&from), Bound::Excluded(&to)).unwrap();
            while let Some(page) = loose.pages.pop() {
                loose.pages.extend(below(page, &pages.read(page).unwrap()).unwrap().pages);
                pages.free(page).unwrap();
            }
            model.retain(|key, _| *key < from || *key >= to);
        }
        1..=4 => {
            let from = key(u, size)?;
            let keys: Vec<_> = model.range(from..).take(u.int_in_range(1..=20)?).map(|(key, _)| key.clone()).collect();
            for key in keys {
                assert_eq!(tree.remove(pages, &key).unwrap(), stored(model.remove(&key)));
            }
        }
        _ => {
            let key = key(u, size)?;
            let len = u.int_in_range(0..=inline_max(size, key.len()))?;
            let value = vec![u.arbitrary()?; if u.arbitrary()? { len } else { len % 100 }];
            assert_eq!(tree.get(pages, &key).unwrap(), stored(model.get(&key).cloned()));
            assert_eq!(tree.insert(pages, &key, CellValue::Inline(&value)).unwrap(), stored(model.insert(key, value)));
        }
    }
    Ok(())
}

/// Changes bytes of pages, and uses the tree. After an error the changes are dropped, as those of a transaction are.
fn damage(u: &mut Unstructured<'_>, mut pages: MemoryPages, tree: Tree) -> arbitrary::Result<()> {
    for _ in 0..DAMAGED_STEPS_MAX {
        if u.is_empty() {
            break;
        }
        let size = pages.page_size();
        let all: Vec<PageId> = pages.pages.keys().copied().collect();
        let page = if u.arbitrary()? { tree.root } else { *u.choose(&all)? };
        let at = u.int_in_range(0..=size - 1)? % if u.arbitrary()? { 64 } else { size };
        pages.edit(page).unwrap()[at] = u.arbitrary()?;
        let key = key(u, size)?;
        let before = pages.clone();
        let _ = tree.check(&pages, &mut |page, bytes| drop(below(page, bytes)));
        let _ = tree.get(&pages, &key);
        let is_done = match key.first().map_or(0, |byte| byte % 4) {
            0 => tree.remove(&mut pages, &key).is_ok(),
            1 => tree.detach(&mut pages, Bound::Included(&key), Bound::Unbounded).is_ok(),
            _ => tree.insert(&mut pages, &key, CellValue::Inline(b"value")).is_ok(),
        };
        if !is_done {
            pages = before;
        }
        for forward in [true, false] {
            let (mut entries, mut count) = (TreeCursor::new(tree, Bound::Unbounded, Bound::Unbounded), 0);
            while let Ok(Some(_)) = if forward { entries.next(&pages) } else { entries.next_back(&pages) } {
                count += 1;
                assert!(count < ENTRIES_MAX, "a range ends");
            }
        }
    }
    Ok(())
}
