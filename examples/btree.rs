//! An ordered map on top of a volume. It is a B+ tree that uses only the public API.
//!
//! A volume stores numbered pages, and a mini-transaction (`Mtr`) changes several of them atomically. Each node of the
//! tree is one page, and each insert or remove is one mini-transaction.
//!
//! The second half of the file tests the map in the simulator (feature `sim`). Simulated processes open the same volume
//! one after another and change the map. They are killed, the power fails, and disks lose or corrupt data. Each process
//! first checks the map: no acknowledged change may be missing. To run the test with 200 seeds:
//!
//!     cargo run --release --features sim --example btree -- --seeds 0..200

use quorate::sim::{Failure, Report, Stage};
use quorate::{CommitId, Mtr, Page, PageCommit, PageId, ReadError, View, Volume, WriteError};
use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;
use std::ops::Range;

const PAGE_SIZE: usize = 4096;
/// Every node except the root takes at least this many bytes of its page.
const MIN_NODE_SIZE: usize = PAGE_SIZE / 4;
/// The longest key. Keys and values are limited so that a node that is too large can always be split into two nodes of
/// at least `MIN_NODE_SIZE`.
const KEY_MAX: usize = 255;
/// The longest value.
const VALUE_MAX: usize = 500;

/// Pairs of a key and a value, in order of key.
type Entries = Vec<(Vec<u8>, Vec<u8>)>;

/// One node of the tree. Leaves have level 0 and hold the map's keys and values.
///
/// In a node of a higher level each entry stands for a child: the value is the child's page id, and the key is a lower
/// bound for all keys below that child. The first key of each level is empty, because the first child has no lower
/// bound.
struct Node {
    level: u8,
    entries: Entries,
}

impl Node {
    /// Decodes a page: the level (1 byte), the number of entries (2 bytes), then the entries. An entry is the length of
    /// the key (1 byte), the length of the value (2 bytes), the key and the value.
    fn decode(page: &Page) -> Node {
        let mut rest = &page[3..];
        let mut entry = || {
            let (key, value) = (usize::from(rest[0]), usize::from(u16::from_le_bytes([rest[1], rest[2]])));
            let entry = (rest[3..3 + key].to_vec(), rest[3 + key..3 + key + value].to_vec());
            rest = &rest[3 + key + value..];
            entry
        };
        let count = u16::from_le_bytes([page[1], page[2]]);
        Node { level: page[0], entries: (0..count).map(|_| entry()).collect() }
    }

    fn encode(&self) -> Vec<u8> {
        let mut page = vec![self.level];
        page.extend((self.entries.len() as u16).to_le_bytes());
        for (key, value) in &self.entries {
            page.push(key.len() as u8);
            page.extend((value.len() as u16).to_le_bytes());
            page.extend(key.iter().chain(value));
        }
        page.resize(PAGE_SIZE, 0);
        page
    }

    /// The encoded size in bytes, without padding. It can exceed `PAGE_SIZE` until the node is split.
    fn size(&self) -> usize {
        3 + self.entries.iter().map(|(key, value)| 3 + key.len() + value.len()).sum::<usize>()
    }

    /// The index of the child that leads to `key`.
    fn child_index(&self, key: &[u8]) -> usize {
        self.entries.partition_point(|(k, _)| k.as_slice() <= key).saturating_sub(1)
    }

    fn child(&self, index: usize) -> PageId {
        page_id(&self.entries[index].1)
    }

    /// Sets the value of `key` in a leaf, or removes the key if `value` is `None`. Returns false if nothing changed.
    fn set(&mut self, key: &[u8], value: Option<&[u8]>) -> bool {
        let found = self.entries.binary_search_by(|(k, _)| k.as_slice().cmp(key));
        match (found, value) {
            (Ok(at), Some(value)) => self.entries[at].1 = value.to_vec(),
            (Err(at), Some(value)) => self.entries.insert(at, (key.to_vec(), value.to_vec())),
            (Ok(at), None) => _ = self.entries.remove(at),
            (Err(_), None) => return false,
        }
        true
    }

    /// Splits the node into two of about equal size in bytes. Keeps the lower keys and returns the upper ones.
    fn split(&mut self) -> Node {
        let (half, mut size, mut at) = (self.size() / 2, 0, 0);
        while size < half {
            size += 3 + self.entries[at].0.len() + self.entries[at].1.len();
            at += 1;
        }
        Node { level: self.level, entries: self.entries.split_off(at) }
    }
}

/// Decodes a page id from the first 8 bytes, little-endian.
fn page_id(bytes: &[u8]) -> PageId {
    PageId(bytes.iter().take(8).rev().fold(0, |id, byte| id << 8 | u64::from(*byte)))
}

/// The map. Page 0 of the volume holds the page id of the tree's root.
struct Map(Volume);

impl Map {
    /// Opens the map in `volume`. In a new volume page 0 is all zeros, and an empty tree is created.
    fn open(volume: Volume) -> Result<Map, WriteError> {
        let page_0 = volume.read(PageId::ROOT)?;
        if page_id(&page_0) == PageId::ROOT {
            let mut mtr = volume.begin();
            let root = mtr.alloc()?;
            mtr.expect(&page_0).patch(PageId::ROOT, 0, &root.0.to_le_bytes());
            mtr.put(root, Node { level: 0, entries: Vec::new() }.encode());
            mtr.commit()?.wait()?;
        }
        Ok(Map(volume))
    }

    /// Sets the value of `key`. The change is durable once [`PageCommit::wait`] returns.
    fn insert(&self, key: &[u8], value: &[u8]) -> Result<PageCommit, WriteError> {
        assert!(!key.is_empty() && key.len() <= KEY_MAX && value.len() <= VALUE_MAX);
        self.change(key, Some(value))
    }

    fn remove(&self, key: &[u8]) -> Result<PageCommit, WriteError> {
        self.change(key, None)
    }

    /// A view of the newest durable state. Later changes do not affect it.
    fn view(&self) -> MapView {
        MapView(self.0.view())
    }

    /// Sets or removes `key` in one mini-transaction. Fails with [`WriteError::Conflict`] if another thread has changed
    /// one of the pages since this call read it. The caller can then try again.
    fn change(&self, key: &[u8], value: Option<&[u8]>) -> Result<PageCommit, WriteError> {
        let mut mtr = self.0.begin();
        let page_0 = self.read(&mut mtr, PageId::ROOT)?;
        let old_root = page_id(&page_0);
        let Some(node) = self.change_below(&mut mtr, old_root, key, value)? else { return mtr.commit() };
        let mut root = old_root;
        if node.size() > PAGE_SIZE {
            // The tree grows by one level: the old root is split, and a new root above has the two parts as children.
            root = mtr.alloc()?;
            let mut new_root =
                Node { level: node.level + 1, entries: vec![(Vec::new(), old_root.0.to_le_bytes().into())] };
            self.write_child(&mut mtr, &mut new_root, 0, node)?;
            mtr.put(root, new_root.encode());
        } else if node.level > 0 && node.entries.len() == 1 {
            // The tree loses a level: the root's only child becomes the root.
            root = node.child(0);
            mtr.free(old_root);
        } else {
            mtr.put(root, node.encode());
        }
        if root != old_root {
            mtr.patch(PageId::ROOT, 0, &root.0.to_le_bytes());
        }
        mtr.commit()
    }

    /// Sets or removes `key` in the subtree whose top node is on `page`. All changed nodes are written except the top
    /// one: it is returned if it changed, and the caller writes it, because it may have to be split or merged first.
    fn change_below(
        &self,
        mtr: &mut Mtr,
        page: PageId,
        key: &[u8],
        value: Option<&[u8]>,
    ) -> Result<Option<Node>, WriteError> {
        let mut node = Node::decode(&self.read(mtr, page)?);
        if node.level == 0 {
            return Ok(node.set(key, value).then_some(node));
        }
        let index = node.child_index(key);
        let Some(child) = self.change_below(mtr, node.child(index), key, value)? else { return Ok(None) };
        Ok(self.write_child(mtr, &mut node, index, child)?.then_some(node))
    }

    /// Writes a changed child of `parent`. A child that is too small is merged with a neighbour first. If the child or
    /// the merged node is too large for a page, it is split. Returns true if `parent` changed: the caller must write
    /// it.
    fn write_child(&self, mtr: &mut Mtr, parent: &mut Node, index: usize, mut child: Node) -> Result<bool, WriteError> {
        // After a merge `left` is the index of the merged node, and `spare` is the page that the merge has left over.
        let (mut left, mut spare) = (index, None);
        if child.size() < MIN_NODE_SIZE && parent.entries.len() > 1 {
            left = index.max(1) - 1;
            let neighbour = if index == left { left + 1 } else { left };
            let neighbour = Node::decode(&self.read(mtr, parent.child(neighbour))?);
            let (lower, upper) = if index == left { (child, neighbour) } else { (neighbour, child) };
            child = lower;
            child.entries.extend(upper.entries);
            spare = Some(parent.child(left + 1));
            parent.entries.remove(left + 1);
        }
        let merged = spare.is_some();
        if child.size() > PAGE_SIZE {
            let upper = child.split();
            let page = spare.map_or_else(|| mtr.alloc(), Ok)?;
            parent.entries.insert(left + 1, (upper.entries[0].0.clone(), page.0.to_le_bytes().into()));
            mtr.put(page, upper.encode());
            mtr.put(parent.child(left), child.encode());
            return Ok(true);
        }
        if let Some(page) = spare {
            mtr.free(page);
        }
        mtr.put(parent.child(left), child.encode());
        Ok(merged)
    }

    /// Reads a page, and makes the commit of `mtr` fail if the page changes before that commit.
    fn read(&self, mtr: &mut Mtr, page: PageId) -> Result<Page, WriteError> {
        let page = self.0.read(page)?;
        mtr.expect(&page);
        Ok(page)
    }
}

/// The map at one moment. Reads need no lock, because later changes do not affect a view.
struct MapView(View);

impl MapView {
    fn root(&self) -> Result<PageId, ReadError> {
        Ok(page_id(&self.0.read(PageId::ROOT)?))
    }

    fn node(&self, page: PageId) -> Result<Node, ReadError> {
        Ok(Node::decode(&self.0.read(page)?))
    }

    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, ReadError> {
        let mut node = self.node(self.root()?)?;
        while node.level > 0 {
            node = self.node(node.child(node.child_index(key)))?;
        }
        Ok(node.entries.into_iter().find(|(k, _)| k == key).map(|(_, value)| value))
    }

    /// The entries whose keys are in `keys`, in order.
    fn range(&self, keys: Range<&[u8]>) -> Result<Entries, ReadError> {
        let mut found = Vec::new();
        self.collect(self.root()?, &keys, &mut found)?;
        Ok(found)
    }

    fn collect(&self, page: PageId, keys: &Range<&[u8]>, found: &mut Entries) -> Result<(), ReadError> {
        let node = self.node(page)?;
        if node.level == 0 {
            found.extend(node.entries.into_iter().filter(|(key, _)| keys.contains(&key.as_slice())));
            return Ok(());
        }
        let end = node.entries.partition_point(|(key, _)| key.as_slice() < keys.end);
        (node.child_index(keys.start)..end).try_for_each(|index| self.collect(node.child(index), keys, found))
    }

    /// Checks the structure of the tree: the order of the keys, the sizes and levels of the nodes, and that the volume
    /// has no pages except page 0 and the tree's nodes. Returns all entries and the number of levels.
    fn check(&self) -> Result<(Entries, u8), Box<dyn Error>> {
        let root = self.root()?;
        let top = self.node(root)?.level;
        let mut visited = Visited { entries: Vec::new(), pages: BTreeSet::from([PageId::ROOT]) };
        self.check_below(root, top, true, &mut visited)?;
        let Visited { entries, pages } = visited;
        ensure(entries.is_sorted_by(|a, b| a.0 < b.0), "the keys are not in order")?;
        ensure(self.0.pages()?.into_iter().eq(pages), "the pages of the volume are not those of the tree")?;
        Ok((entries, top + 1))
    }

    /// Checks the subtree whose top node is on `page`, and adds its entries and pages to `visited`.
    fn check_below(&self, page: PageId, level: u8, is_root: bool, visited: &mut Visited) -> Result<(), Box<dyn Error>> {
        ensure(visited.pages.insert(page), "a page is in the tree twice")?;
        let node = self.node(page)?;
        ensure(node.level == level, "a node has the wrong level")?;
        ensure(is_root || node.size() >= MIN_NODE_SIZE, "a node is too small")?;
        if level == 0 {
            visited.entries.extend(node.entries);
            return Ok(());
        }
        ensure(!is_root || node.entries.len() > 1, "the root has only one child")?;
        for (index, (lower, _)) in node.entries.iter().enumerate() {
            let before = visited.entries.len();
            self.check_below(node.child(index), level - 1, false, visited)?;
            let upper = node.entries.get(index + 1).map(|(key, _)| key);
            let inside = |(key, _): &(Vec<u8>, Vec<u8>)| key >= lower && upper.is_none_or(|upper| key < upper);
            ensure(visited.entries[before..].iter().all(inside), "a key is below the wrong child")?;
        }
        Ok(())
    }
}

/// The entries and pages that a check has visited so far.
struct Visited {
    entries: Entries,
    pages: BTreeSet<PageId>,
}

fn ensure(holds: bool, error: &str) -> Result<(), Box<dyn Error>> {
    if holds { Ok(()) } else { Err(error.into()) }
}

// The test of the map begins here.

/// A random number generator (splitmix64). Equal seeds give equal numbers, so that a failed run can be repeated.
struct Random(u64);

impl Random {
    /// A number less than `n`.
    fn below(&mut self, n: usize) -> usize {
        self.0 = self.0.wrapping_add(0x9E37_79B9_7F4A_7C15);
        let z = (self.0 ^ self.0 >> 30).wrapping_mul(0xBF58_476D_1CE4_E5B9);
        let z = (z ^ z >> 27).wrapping_mul(0x94D0_49BB_1331_11EB);
        ((z ^ z >> 31) % n as u64) as usize
    }

    /// One of 500 keys, which have different lengths.
    fn key(&mut self) -> Vec<u8> {
        let n = self.below(500);
        format!("{n:03}{}", "k".repeat(n * 31 % (KEY_MAX - 2))).into_bytes()
    }

    fn value(&mut self) -> Vec<u8> {
        vec![self.below(256) as u8; self.below(VALUE_MAX + 1)]
    }
}

/// The expected contents of the map. The model is kept outside the volume, so no simulated fault affects it.
#[derive(Default)]
struct Model {
    /// The contents after all changes that are known to be durable.
    map: BTreeMap<Vec<u8>, Vec<u8>>,
    /// Changes whose commits are not acknowledged yet, oldest first: the commit, the key, and the value or `None` for a
    /// removal.
    pending: Vec<(CommitId, Vec<u8>, Option<Vec<u8>>)>,
    /// The number of acknowledged commits.
    acknowledged: u64,
    /// The number of commits that were not acknowledged when their process ended, but survived.
    survived: u64,
    /// The number of commits that were not acknowledged when their process ended, and were lost.
    lost: u64,
    /// The number of levels of the highest tree.
    levels: u8,
}

impl Model {
    fn apply(&mut self, key: Vec<u8>, value: Option<Vec<u8>>) {
        match value {
            Some(value) => _ = self.map.insert(key, value),
            None => _ = self.map.remove(&key),
        }
    }

    /// The work of one simulated process: checks the map that earlier processes have left, then changes it at random.
    /// If the process is killed, the next call on the volume returns an error, which ends this function.
    fn run_process(&mut self, volume: Volume, random: &mut Random) -> Result<(), Box<dyn Error>> {
        // The previous process may have ended before its last commits were acknowledged. The volume knows which of them
        // survived.
        while let Some((commit, ..)) = self.pending.first() {
            let survived = volume.outcome(*commit)?;
            let (_, key, value) = self.pending.remove(0);
            if survived {
                self.apply(key, value);
                self.survived += 1;
            } else {
                self.lost += 1;
            }
        }
        let map = Map::open(volume)?;
        let (entries, levels) = map.view().check()?;
        ensure(entries.into_iter().eq(self.map.clone()), "the map does not have the expected contents")?;
        self.levels = self.levels.max(levels);
        // Removals in ten changes, on average. Processes differ in it, so that the tree grows and shrinks.
        let removals = [1, 3, 8][random.below(3)];
        for _ in 0..150 {
            let (key, value) = (random.key(), (random.below(10) >= removals).then(|| random.value()));
            let commit = match &value {
                Some(value) => map.insert(&key, value)?,
                None => map.remove(&key)?,
            };
            self.pending.push((commit.id(), key, value));
            // Only one commit in six is waited for, so that a crash finds several that are not acknowledged.
            if random.below(6) > 0 {
                continue;
            }
            commit.wait()?;
            // Commits are acknowledged in order, so all earlier ones are durable, too.
            for (_, key, value) in std::mem::take(&mut self.pending) {
                self.apply(key, value);
                self.acknowledged += 1;
            }
            let (view, mut keys) = (map.view(), [random.key(), random.key()]);
            ensure(view.get(&keys[0])? == self.map.get(&keys[0]).cloned(), "a key has the wrong value")?;
            keys.sort();
            let expected = self.map.range(keys[0].clone()..keys[1].clone()).map(|(k, v)| (k.clone(), v.clone()));
            ensure(view.range(&keys[0]..&keys[1])?.into_iter().eq(expected), "a range has the wrong entries")?;
        }
        Ok(())
    }
}

/// Runs simulated processes one after another until the faults end. `seed` decides the faults and the changes of the
/// map.
fn run(seed: u64) -> Result<(Report, Model), Box<Failure>> {
    let (mut model, mut random) = (Model::default(), Random(seed));
    let report = Stage::new(seed).play(|volume| model.run_process(volume, &mut random))?;
    Ok((report, model))
}

fn main() -> Result<(), Box<dyn Error>> {
    let seeds = std::env::args().skip_while(|a| a != "--seeds").nth(1).unwrap_or("0..100".into());
    let (from, to) = seeds.split_once("..").ok_or("--seeds needs a range, for example 0..200")?;
    let seeds: Range<u64> = from.parse()?..to.parse()?;
    let (begun, count) = (std::time::Instant::now(), seeds.end.saturating_sub(seeds.start));
    let (mut acknowledged, mut survived, mut lost, mut levels) = (0, 0, 0, 0);
    let (mut processes, mut faults, mut hash) = (0, 0, 0u64);
    for seed in seeds {
        let (report, model) = run(seed).map_err(|failure| failure.to_string())?;
        acknowledged += model.acknowledged;
        survived += model.survived;
        lost += model.lost;
        levels = levels.max(model.levels);
        processes += report.counts.iter().find(|(name, _)| *name == "processes").map_or(0, |(_, n)| *n);
        faults += report.faults.iter().map(|(_, n)| n).sum::<u64>();
        hash = hash.rotate_left(1) ^ report.hash;
    }
    let seconds = begun.elapsed().as_secs_f64();
    println!("{count} seeds in {seconds:.1} s, {:.0} per second, hash {hash:016x}", count as f64 / seconds);
    println!("{processes} processes, {faults} faults; trees of up to {levels} levels");
    println!("{acknowledged} commits acknowledged; without an acknowledgement: {survived} survived, {lost} lost");
    Ok(())
}

#[test]
#[ignore = "slow: .ci/tests runs it"]
fn the_map_survives_every_crash() {
    for seed in 0..30 {
        run(seed).unwrap_or_else(|failure| panic!("{failure}"));
    }
}
