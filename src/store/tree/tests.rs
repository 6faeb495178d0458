//! Trees against a `BTreeMap`, over pages in memory.

use super::builder::Builder;
use super::check::below;
use super::diff::{ChangedKey, Diff, KeySpan};
use super::range::TreeCursor;
use super::*;
use crate::random::Random;
use crate::store::tree::node::{inline_max, key_max};
use crate::store::tree::pages::memory::MemoryPages;
use proptest::prelude::*;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::{Bound, RangeBounds};

/// Where overflow values are said to lie. The pages of the tree have lower ids.
const OVERFLOW: PageId = PageId(1 << 33);

const TABLE: u32 = 7;
type Model = BTreeMap<Vec<u8>, Stored>;

fn new(size: usize) -> (MemoryPages, Tree) {
    let mut pages = MemoryPages::new(size);
    let root = pages.alloc().unwrap();
    let tree = Tree::format(&mut pages, root, TABLE).unwrap();
    (pages, tree)
}

/// Checks the tree's pages, that no other pages are left, and the entries in both directions.
fn compare(pages: &MemoryPages, tree: Tree, model: &Model) {
    let mut seen = BTreeSet::new();
    tree.check(pages, &mut |page, _| assert!(seen.insert(page), "page {page} is seen once")).unwrap();
    assert!(seen.iter().eq(pages.pages.keys()), "the tree has all pages");
    let mut entries = TreeCursor::new(tree, Bound::Unbounded, Bound::Unbounded);
    for (key, value) in model {
        assert_eq!(entries.next(pages).unwrap(), Some((key.clone().into(), value.clone())));
    }
    assert_eq!(entries.next(pages).unwrap(), None);
    let mut entries = TreeCursor::new(tree, Bound::Unbounded, Bound::Unbounded);
    for (key, value) in model.iter().rev() {
        assert_eq!(entries.next_back(pages).unwrap(), Some((key.clone().into(), value.clone())));
    }
    assert_eq!(entries.next_back(pages).unwrap(), None);
}

/// The leaf that covers a key, and its bytes.
fn covering(pages: &MemoryPages, tree: Tree, key: &[u8]) -> (PageId, Bytes) {
    let leaf = tree.descend(pages, key).unwrap().1;
    (leaf, pages.read(leaf).unwrap())
}

/// Whether a page was changed or freed. Transactions find conflicts by that.
fn has_changed(pages: &MemoryPages, (page, before): (PageId, Bytes)) -> bool {
    pages.pages.get(&page).is_none_or(|now| *now != before)
}

#[derive(Clone, Debug)]
enum Step {
    Put(Key, Len),
    /// Removes the first keys from this one on.
    Remove(Key, usize),
    Detach(Bound<Key>, Bound<Key>),
    /// Reads a range. Even numbers read from the front, odd ones from the back.
    Read(Bound<Key>, Bound<Key>, Vec<u8>),
}

#[derive(Clone, Debug)]
enum Key {
    Empty,
    /// Two bytes.
    Short(u16),
    /// Three bytes of the same value at most.
    Same(u8, u8),
    /// Half the greatest length, with the same bytes in front for each kind.
    Half(u8, u8),
    /// The greatest length. Keys differ in the first byte or in the last.
    Longest(bool, u8),
}

#[derive(Clone, Debug)]
enum Len {
    Bytes(usize),
    Longest,
    Overflow,
}

fn key() -> impl Strategy<Value = Key> {
    prop_oneof![
        1 => Just(Key::Empty),
        12 => any::<u16>().prop_map(Key::Short),
        2 => (0..3_u8, 1..4_u8).prop_map(|(byte, len)| Key::Same(byte, len)),
        6 => (0..3_u8, any::<u8>()).prop_map(|(kind, n)| Key::Half(kind, n)),
        3 => (any::<bool>(), any::<u8>()).prop_map(|(at_end, n)| Key::Longest(at_end, n)),
    ]
}

impl Key {
    fn bytes(&self, size: usize) -> Vec<u8> {
        let key_len_max = key_max(size);
        match *self {
            Key::Empty => Vec::new(),
            Key::Short(n) => n.to_be_bytes().to_vec(),
            Key::Same(byte, len) => vec![byte; len.into()],
            Key::Half(kind, n) => [&vec![kind; key_len_max / 2][..], &[n]].concat(),
            Key::Longest(true, n) => [&vec![9; key_len_max - 1][..], &[n]].concat(),
            Key::Longest(false, n) => [&[n], &vec![9; key_len_max - 1][..]].concat(),
        }
    }
}

fn step() -> impl Strategy<Value = Step> {
    let len = prop_oneof![8 => (0..80_usize).prop_map(Len::Bytes), 1 => Just(Len::Longest), 1 => Just(Len::Overflow)];
    let bound =
        || prop_oneof![Just(Bound::Unbounded), key().prop_map(Bound::Included), key().prop_map(Bound::Excluded)];
    let ends = prop::collection::vec(any::<u8>(), 0..40);
    prop_oneof![
        12 => (key(), len).prop_map(|(key, len)| Step::Put(key, len)),
        4 => (key(), 1..20_usize).prop_map(|(key, count)| Step::Remove(key, count)),
        1 => (bound(), bound()).prop_map(|(from, to)| Step::Detach(from, to)),
        2 => (bound(), bound(), ends).prop_map(|(a, b, ends)| Step::Read(a, b, ends)),
    ]
}

fn read(pages: &MemoryPages, tree: Tree, model: &Model, from: Bound<Vec<u8>>, to: Bound<Vec<u8>>, ends: &[u8]) {
    let mut entries = TreeCursor::new(tree, from.as_ref().map(|k| &k[..]), to.as_ref().map(|k| &k[..]));
    let range = (from, to);
    let mut expected: VecDeque<_> = model.iter().filter(|(key, _)| range.contains(*key)).collect();
    let all = TreeCursor::new(tree, range.0.as_ref().map(|k| &k[..]), range.1.as_ref().map(|k| &k[..]));
    assert_eq!(all.count(pages).unwrap(), expected.len() as u64);
    for end in ends {
        let (found, expected) = match end % 2 {
            0 => (entries.next(pages).unwrap(), expected.pop_front()),
            _ => (entries.next_back(pages).unwrap(), expected.pop_back()),
        };
        assert_eq!(found, expected.map(|(key, value)| (key.clone().into(), value.clone())));
    }
    if let Some((key, value)) = expected.get(ends.len()) {
        entries.seek(key).unwrap();
        assert_eq!(entries.next(pages).unwrap(), Some((key.to_vec().into(), (*value).clone())));
    }
}

/// Detaches a range, and frees its pages as `below` names them.
fn detach(pages: &mut MemoryPages, tree: Tree, model: &mut Model, from: Bound<Vec<u8>>, to: Bound<Vec<u8>>) {
    let mut loose = tree.detach(pages, from.as_ref().map(|k| &k[..]), to.as_ref().map(|k| &k[..])).unwrap();
    while let Some(page) = loose.pages.pop() {
        let below = below(page, &pages.read(page).unwrap()).unwrap();
        loose.pages.extend(below.pages);
        loose.overflow.extend(below.overflow);
        pages.free(page).unwrap();
    }
    let range = (from, to);
    let removed: Vec<_> = model.extract_if(.., |key, _| range.contains(key)).collect();
    let mut overflow: Vec<_> = removed
        .iter()
        .filter_map(|(_, value)| match value {
            Stored::Overflow { len, root } => Some((*len, *root)),
            _ => None,
        })
        .collect();
    overflow.sort();
    loose.overflow.sort();
    assert_eq!(loose.overflow, overflow);
}

/// Compares the tree with its state at an earlier time.
fn diff(tree: Tree, old: &MemoryPages, old_model: &Model, new: &MemoryPages, new_model: &Model) {
    let keys: BTreeSet<_> = old_model.keys().chain(new_model.keys()).collect();
    let changes = keys.into_iter().map(|key| ChangedKey {
        key: key.clone(),
        old: old_model.get(key).cloned(),
        new: new_model.get(key).cloned(),
    });
    let ids: BTreeSet<_> = old.pages.keys().chain(new.pages.keys()).copied().collect();
    let changed = ids.into_iter().filter(|page| old.pages.get(page) != new.pages.get(page));
    let mut diff = Diff::new(tree, new, changed).unwrap();
    for change in changes.filter(|change| change.old != change.new) {
        assert_eq!(diff.next(old, new).unwrap(), Some(change));
    }
    assert_eq!(diff.next(old, new).unwrap(), None);
}

/// Makes a new tree of the same entries.
fn build(size: usize, model: &Model) {
    let mut pages = MemoryPages::new(size);
    let mut builder = Builder::new(TABLE);
    for (key, value) in model {
        builder.push(&mut pages, key, value.as_value()).unwrap();
    }
    let tree = builder.finish(&mut pages).unwrap();
    compare(&pages, tree, model);
}

fn run(size: usize, script: &[Step]) {
    let (mut pages, tree) = new(size);
    let mut model = Model::new();
    let mut old = (pages.clone(), model.clone());
    for (number, step) in script.iter().enumerate() {
        match step {
            Step::Put(key, len) => {
                let key = key.bytes(size);
                let inline = |len| Stored::Inline(vec![number as u8; len].into());
                let stored = match len {
                    Len::Bytes(len) => inline((*len).min(inline_max(size, key.len()))),
                    Len::Longest => inline(inline_max(size, key.len())),
                    Len::Overflow => Stored::Overflow { len: number as u64, root: OVERFLOW },
                };
                assert_eq!(tree.get(&pages, &key).unwrap().as_ref(), model.get(&key));
                let leaf = covering(&pages, tree, &key);
                let old = tree.insert(&mut pages, &key, stored.as_value()).unwrap();
                assert!(old.as_ref() == Some(&stored) || has_changed(&pages, leaf));
                assert_eq!(old, model.insert(key, stored));
            }
            Step::Remove(from, count) => {
                let from = from.bytes(size);
                let keys: Vec<_> = model.range(from.clone()..).take(*count).map(|(key, _)| key.clone()).collect();
                for key in keys.iter().chain([&from]) {
                    let leaf = covering(&pages, tree, key);
                    let old = tree.remove(&mut pages, key).unwrap();
                    assert_eq!(old.is_some(), has_changed(&pages, leaf));
                    assert_eq!(old, model.remove(key));
                }
            }
            Step::Detach(from, to) => {
                let bytes = |key: &Key| key.bytes(size);
                detach(&mut pages, tree, &mut model, from.as_ref().map(bytes), to.as_ref().map(bytes));
            }
            Step::Read(from, to, ends) => {
                let bytes = |key: &Key| key.bytes(size);
                read(&pages, tree, &model, from.as_ref().map(bytes), to.as_ref().map(bytes), ends);
            }
        }
        if number % 16 == 0 {
            compare(&pages, tree, &model);
        }
        if number % 32 == 0 {
            diff(tree, &old.0, &old.1, &pages, &model);
            old = (pages.clone(), model.clone());
        }
    }
    compare(&pages, tree, &model);
    diff(tree, &old.0, &old.1, &pages, &model);
    build(size, &model);
    for key in model.keys() {
        assert!(tree.remove(&mut pages, key).unwrap().is_some());
    }
    compare(&pages, tree, &Model::new());
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 64, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn a_tree_holds_what_a_map_holds(bits in 12..=16_u32, script in prop::collection::vec(step(), 0..300)) {
        run(1 << bits, &script);
    }
}

/// A tree of the keys from 0 on, as numbers of 8 bytes, with values of 100 bytes.
fn numbers(size: usize, count: u64) -> (MemoryPages, Tree) {
    let mut pages = MemoryPages::new(size);
    let mut builder = Builder::new(TABLE);
    for n in 0..count {
        builder.push(&mut pages, &n.to_be_bytes(), CellValue::Inline(&[n as u8; 100])).unwrap();
    }
    let tree = builder.finish(&mut pages).unwrap();
    (pages, tree)
}

#[test]
fn branches_are_split_and_merged() {
    let (mut pages, tree) = new(4096);
    let (mut model, mut random) = (Model::new(), Random::new(3));
    // Four keys fill a page, and two of them differ in the last byte alone, so that separators are long, too.
    let (fill, mut highest) = (vec![7; key_max(4096) - 9], 0);
    for round in 0..8 {
        for _ in 0..400 {
            let number = random.below(1_000);
            let key = [&(number / 2).to_be_bytes()[..], &fill, &[number as u8 % 2]].concat();
            // It grows, and then it shrinks.
            if round % 2 == 0 || random.index(4) == 0 {
                tree.insert(&mut pages, &key, CellValue::Inline(b"value")).unwrap();
                model.insert(key, Stored::Inline(Bytes::from_static(b"value")));
            } else if let Some((key, _)) = model.range(key..).next() {
                let key = key.clone();
                assert_eq!(tree.remove(&mut pages, &key).unwrap(), model.remove(&key));
            }
        }
        compare(&pages, tree, &model);
        let level = Node::open(&pages.read(tree.root).unwrap()).unwrap().place().level;
        highest = highest.max(level);
    }
    assert!(highest >= 3, "{highest}");
}

/// Counts the reads.
struct Counted<'a>(&'a mut MemoryPages, std::cell::Cell<usize>);

impl ReadPages for Counted<'_> {
    fn page_size(&self) -> usize {
        self.0.page_size()
    }

    fn read(&self, page: PageId) -> Result<Bytes, StoreError> {
        self.1.set(self.1.get() + 1);
        self.0.read(page)
    }
}

impl PagesMut for Counted<'_> {
    fn alloc(&mut self) -> Result<PageId, StoreError> {
        self.0.alloc()
    }

    fn edit(&mut self, page: PageId) -> Result<&mut [u8], StoreError> {
        self.0.edit(page)
    }

    fn free(&mut self, page: PageId) -> Result<(), StoreError> {
        self.0.free(page)
    }
}

#[test]
fn a_range_is_detached_and_changes_are_found_without_reading_the_rest() {
    let (mut pages, tree) = numbers(4096, 20_000);
    let (old, all) = (pages.clone(), pages.pages.len());
    assert!(all > 500);
    let mut counted = Counted(&mut pages, 0.into());
    let (from, to) = (10_u64.to_be_bytes(), 19_000_u64.to_be_bytes());
    let loose = tree.detach(&mut counted, Bound::Included(&from), Bound::Excluded(&to)).unwrap();
    assert!(counted.1.get() < 60, "{} reads", counted.1.get());
    assert!(loose.pages.len() < all);
    let left = TreeCursor::new(tree, Bound::Unbounded, Bound::Unbounded).count(&pages).unwrap();
    assert_eq!(left, 1_010);

    let mut new = old.clone();
    tree.insert(&mut new, &77_u64.to_be_bytes(), CellValue::Inline(b"new")).unwrap();
    tree.remove(&mut new, &15_000_u64.to_be_bytes()).unwrap();
    let changed: Vec<_> = old.pages.keys().copied().filter(|page| old.pages[page] != new.pages[page]).collect();
    let mut old = old;
    let (old, new) = (Counted(&mut old, 0.into()), Counted(&mut new, 0.into()));
    let mut diff = Diff::new(tree, &new, changed).unwrap();
    let keys: Vec<_> = std::iter::from_fn(|| diff.next(&old, &new).unwrap()).map(|change| change.key).collect();
    assert_eq!(keys, [77_u64.to_be_bytes(), 15_000_u64.to_be_bytes()]);
    let reads = old.1.get() + new.1.get();
    assert!(reads < 40, "{reads} reads");
}

#[test]
fn changes_within_a_range_are_found_without_reading_those_outside() {
    let (mut old, tree) = numbers(4096, 20_000);
    let mut new = old.clone();
    for n in (0..20_000_u64).step_by(10) {
        tree.insert(&mut new, &n.to_be_bytes(), CellValue::Inline(b"new")).unwrap();
    }
    let changed: BTreeSet<_> =
        new.pages.keys().copied().filter(|page| old.pages.get(page) != new.pages.get(page)).collect();
    assert!(changed.len() > 500);
    let (old, new) = (Counted(&mut old, 0.into()), Counted(&mut new, 0.into()));
    let key = |n: u64| n.to_be_bytes().to_vec();
    let keys = KeySpan::of((key(9_001), Some(key(9_021))));
    let mut diff = Diff::within(tree, &new, changed.into(), &keys).unwrap();
    let found: Vec<_> = std::iter::from_fn(|| diff.next(&old, &new).unwrap()).map(|change| change.key).collect();
    assert_eq!(found, [key(9_010), key(9_020)]);
    let reads = old.1.get() + new.1.get();
    assert!(reads < 40, "{reads} reads");
}

/// The number of bytes that differ, of pages that still exist.
fn changed_bytes(before: &MemoryPages, now: &MemoryPages) -> usize {
    let touched = now.pages.iter().filter(|(page, bytes)| before.pages.get(page) != Some(bytes));
    let differ = touched.map(|(page, bytes)| match before.pages.get(page) {
        Some(old) => old.iter().zip(bytes).filter(|(old, new)| old != new).count(),
        None => bytes.len(),
    });
    differ.sum()
}

#[test]
fn an_insert_changes_few_bytes() {
    let (mut pages, tree) = new(16 << 10);
    let mut random = Random::new(1);
    let mut insert = |pages: &mut MemoryPages| {
        let key = [random.next().to_be_bytes(), random.next().to_be_bytes()].concat();
        let value: Vec<u8> = (0..100).map(|_| random.next() as u8).collect();
        tree.insert(pages, &key, CellValue::Inline(&value)).unwrap();
    };
    for _ in 0..5_000 {
        insert(&mut pages);
    }
    let mut changed = Vec::new();
    for _ in 0..500 {
        let before = pages.clone();
        insert(&mut pages);
        changed.push(changed_bytes(&before, &pages));
    }
    changed.sort();
    assert!(changed[250] < 350, "{} bytes", changed[250]);
}

#[test]
fn values_of_other_lengths_do_not_rewrite_a_page_each_time() {
    let (mut pages, tree) = new(16 << 10);
    for n in 0..1_000_u64 {
        tree.insert(&mut pages, &n.to_be_bytes(), CellValue::Inline(&[n as u8; 100])).unwrap();
    }
    let (mut rewritten, mut random) = (0, Random::new(4));
    for _ in 0..1_000 {
        let before = pages.clone();
        let (n, len) = (random.below(1_000), 90 + random.index(20));
        tree.insert(&mut pages, &n.to_be_bytes(), CellValue::Inline(&vec![n as u8; len])).unwrap();
        rewritten += usize::from(changed_bytes(&before, &pages) > 1_000);
    }
    assert!(rewritten < 50, "{rewritten}");
}

#[test]
fn pages_are_filled_by_keys_that_come_in_order() {
    let entry = 8 + 100 + 8;
    for size in [4 << 10, 16 << 10, 64 << 10] {
        let pages_min = 10_000 * entry / size;
        let built = numbers(size, 10_000).0.pages.len();
        assert!(built < pages_min * 5 / 4 + 3, "{built} pages, at least {pages_min}");
        for descending in [false, true] {
            let (mut pages, tree) = new(size);
            for n in 0..10_000_u64 {
                let key = if descending { u64::MAX - n } else { n };
                tree.insert(&mut pages, &key.to_be_bytes(), CellValue::Inline(&[1; 100])).unwrap();
            }
            let count = pages.pages.len();
            assert!(count < pages_min * 5 / 4 + 3, "{count} pages, at least {pages_min}");
        }
    }
}

#[test]
fn wrong_input_is_refused() {
    let (mut pages, tree) = new(4096);
    let key_len_max = key_max(4096);
    let error = tree.insert(&mut pages, &vec![0; key_len_max + 1], CellValue::Inline(b"")).unwrap_err();
    assert!(matches!(error, StoreError::KeyTooLong { len, most: m } if len == key_len_max + 1 && m == key_len_max));
    let mut builder = Builder::new(TABLE);
    assert!(matches!(
        builder.push(&mut pages, &vec![0; key_len_max + 1], CellValue::Inline(b"")),
        Err(StoreError::KeyTooLong { .. })
    ));
    builder.push(&mut pages, b"b", CellValue::Inline(b"")).unwrap();
    for key in [b"a", b"b"] {
        assert!(matches!(builder.push(&mut pages, key, CellValue::Inline(b"")), Err(StoreError::Damaged { .. })));
    }
}

/// Everything that can be done with a tree whose pages may be damaged. Errors are right, and so are wrong entries.
fn use_damaged(pages: &mut MemoryPages, tree: Tree, random: &mut Random) {
    let key = |random: &mut Random| random.below(600).to_be_bytes();
    let _ = tree.check(pages, &mut |page, bytes| drop(below(page, bytes)));
    for forward in [true, false] {
        let mut entries = TreeCursor::new(tree, Bound::Unbounded, Bound::Unbounded);
        let mut count = 0;
        while let Ok(Some(_)) = if forward { entries.next(pages) } else { entries.next_back(pages) } {
            count += 1;
            assert!(count < 1_000_000, "a range ends");
        }
    }
    let _ = TreeCursor::new(tree, Bound::Unbounded, Bound::Unbounded).count(pages);
    let old = pages.clone();
    for _ in 0..20 {
        let _ = tree.get(pages, &key(random));
        let value = vec![3; random.index(900)];
        // After an error a transaction is dropped.
        let before = pages.clone();
        if tree.insert(pages, &key(random), CellValue::Inline(&value)).is_err() {
            *pages = before;
        }
        let before = pages.clone();
        if tree.remove(pages, &key(random)).is_err() {
            *pages = before;
        }
    }
    let (from, to) = (key(random), key(random));
    let _ = tree.detach(pages, Bound::Included(&from), Bound::Included(&to));
    if let Ok(mut diff) = Diff::new(tree, pages, old.pages.keys().copied()) {
        let mut count = 0;
        while let Ok(Some(_)) = diff.next(&old, pages) {
            count += 1;
            assert!(count < 1_000_000, "a comparison ends");
        }
    }
}

#[test]
fn damaged_pages_cause_errors_alone() {
    let mut random = Random::new(2);
    let (intact, tree) = numbers(4096, 600);
    let ids: Vec<_> = intact.pages.keys().copied().collect();
    for _ in 0..100 {
        let mut pages = intact.clone();
        for _ in 0..=random.index(4) {
            // Branches are few, and headers small: they are damaged as often as the rest.
            let page = if random.index(2) == 0 { tree.root } else { ids[random.index(ids.len())] };
            let part = if random.index(2) == 0 { 64 } else { 4096 };
            let at = random.index(part);
            pages.edit(page).unwrap()[at] = if random.index(2) == 0 { random.next() as u8 } else { 0 };
        }
        use_damaged(&mut pages, tree, &mut random);
    }
}
