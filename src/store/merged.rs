//! The entries of a table as a transaction sees it: those of the table's tree, with the transaction's changes.

use crate::store::changes::{ByteRange, TableChanges, key_range};
use crate::store::error::StoreError;
use crate::store::pages::ReadPages;
use crate::store::tree::Tree;
use crate::store::tree::range::{Entries, SharedEntry};
use std::cmp::Ordering;
use std::ops::Bound;

/// Entries in order, from both ends. Between two calls the transaction may remove entries that were returned.
pub(crate) struct Merged {
    tree: Option<Entries>,
    /// The range of the written keys that were not looked at yet.
    written: ByteRange,
    /// Entries that were read from the tree at either end, and not returned yet.
    first: Option<SharedEntry>,
    last: Option<SharedEntry>,
}

impl Merged {
    /// The entries within two bounds. A table that is new has no tree.
    pub fn new(tree: Option<Tree>, from: Bound<&[u8]>, to: Bound<&[u8]>) -> Merged {
        let tree = tree.map(|tree| Entries::new(tree, from, to));
        Merged { tree, written: key_range(from, to), first: None, last: None }
    }

    /// No entries.
    pub fn empty() -> Merged {
        Merged::new(None, Bound::Unbounded, Bound::Excluded(&[]))
    }

    /// Leaves out all entries below the key.
    pub fn seek(&mut self, key: &[u8]) -> Result<(), StoreError> {
        if self.first.as_ref().is_none_or(|first| &first.0[..] < key) {
            self.first = None;
            self.last.take_if(|last| &last.0[..] < key);
            self.tree.as_mut().map_or(Ok(()), |tree| tree.seek(key))?;
        }
        if &self.written.0[..] < key {
            key.clone_into(&mut self.written.0);
        }
        Ok(())
    }

    /// The first entry of the tree that is left, and was not removed with its range.
    fn first_of_tree(&mut self, pages: &impl ReadPages, changes: &TableChanges) -> NextEntry {
        if let Some(entry) = self.first.take() {
            return Ok(Some(entry));
        }
        let Some(tree) = &mut self.tree else { return Ok(None) };
        while let Some((key, value)) = tree.next(pages)? {
            if !changes.is_removed(&key) {
                return Ok(Some((key, value)));
            }
        }
        Ok(self.last.take())
    }

    fn last_of_tree(&mut self, pages: &impl ReadPages, changes: &TableChanges) -> NextEntry {
        if let Some(entry) = self.last.take() {
            return Ok(Some(entry));
        }
        let Some(tree) = &mut self.tree else { return Ok(None) };
        while let Some((key, value)) = tree.next_back(pages)? {
            if !changes.is_removed(&key) {
                return Ok(Some((key, value)));
            }
        }
        Ok(self.first.take())
    }

    /// The entries of the tree, if the transaction has changed none.
    pub fn unchanged(&mut self, changes: &TableChanges) -> Option<&mut Entries> {
        self.tree.as_mut().filter(|_| changes.is_empty())
    }

    /// The first entry that is left.
    pub fn next(&mut self, pages: &impl ReadPages, changes: &TableChanges) -> NextEntry {
        if let Some(tree) = self.unchanged(changes) {
            return tree.next(pages);
        }
        loop {
            let old = self.first_of_tree(pages, changes)?;
            let Some((key, value)) = changes.written(&self.written).next() else { return Ok(old) };
            match old.as_ref().map_or(Ordering::Greater, |old| old.0[..].cmp(key)) {
                Ordering::Less => return Ok(old),
                Ordering::Equal => (),
                Ordering::Greater => self.first = old,
            }
            // The key that follows it directly.
            key.clone_into(&mut self.written.0);
            self.written.0.push(0);
            if let Some(value) = value {
                return Ok(Some((key.clone().into(), value.clone())));
            }
        }
    }

    /// The last entry that is left.
    pub fn next_back(&mut self, pages: &impl ReadPages, changes: &TableChanges) -> NextEntry {
        if let Some(tree) = self.unchanged(changes) {
            return tree.next_back(pages);
        }
        loop {
            let old = self.last_of_tree(pages, changes)?;
            let Some((key, value)) = changes.written(&self.written).next_back() else { return Ok(old) };
            match old.as_ref().map_or(Ordering::Less, |old| old.0[..].cmp(key)) {
                Ordering::Greater => return Ok(old),
                Ordering::Equal => (),
                Ordering::Less => self.last = old,
            }
            key.clone_into(self.written.1.get_or_insert_default());
            if let Some(value) = value {
                return Ok(Some((key.clone().into(), value.clone())));
            }
        }
    }
}

/// The next entry, if one is left.
pub(crate) type NextEntry = Result<Option<SharedEntry>, StoreError>;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::store::node::CellValue;
    use crate::store::pages::PagesMut;
    use crate::store::pages::memory::MemoryPages;
    use crate::store::tree::Stored;
    use bytes::Bytes;
    use proptest::prelude::*;
    use std::collections::BTreeMap;

    proptest! {
        #[test]
        fn entries_come_in_order_from_both_ends(
            old in prop::collection::btree_set(0u8..60, 0..40),
            steps in prop::collection::vec((0u8..3, 0u8..60, 0u8..60), 0..20),
            from in 0u8..60, to in 0u8..70, turns in prop::collection::vec((0u8..8, 0u8..70), 70),
        ) {
            let mut pages = MemoryPages::new(4096);
            let root = pages.alloc().unwrap();
            let tree = Tree::format(&mut pages, root, 1).unwrap();
            let (mut changes, mut model) = (TableChanges::default(), BTreeMap::<u8, u8>::new());
            for key in old {
                tree.insert(&mut pages, &[key], CellValue::Near(&[100])).unwrap();
                model.insert(key, 100);
            }
            for (kind, a, b) in steps {
                match kind {
                    0 => {
                        changes.set(vec![a], Some(Stored::Near(Bytes::copy_from_slice(&[b]))));
                        model.insert(a, b);
                    }
                    1 => {
                        changes.set(vec![a], None);
                        model.remove(&a);
                    }
                    _ => {
                        changes.remove_range((vec![a], Some(vec![b])));
                        model.retain(|key, _| *key < a || *key >= b);
                    }
                }
            }
            let bounds = (Bound::Included(&[from][..]), Bound::Excluded(&[to][..]));
            let mut merged = Merged::new(Some(tree), bounds.0, bounds.1);
            let mut right: std::collections::VecDeque<_> =
                model.into_iter().filter(|(key, _)| (from..to).contains(key)).collect();
            for (turn, to) in turns {
                let (got, right) = match turn {
                    0 => {
                        merged.seek(&[to]).unwrap();
                        right.retain(|(key, _)| *key >= to);
                        continue;
                    }
                    1..5 => (merged.next(&pages, &changes).unwrap(), right.pop_front()),
                    _ => (merged.next_back(&pages, &changes).unwrap(), right.pop_back()),
                };
                let right = right.map(|(key, value)| (vec![key].into(), Stored::Near(Bytes::copy_from_slice(&[value]))));
                prop_assert_eq!(got, right);
            }
        }
    }
}
