//! *Pending changes* are page table changes that are not yet written to a leaf of the page table. If many leaves have
//! only a few changes each, a checkpoint logs a list of the changes (a *run*) instead of writing those leaves. This
//! file chooses between writing leaves and logging a run, and encodes runs.

use crate::base::lsn::{Lsn, PageId};
use crate::engine::checkpoint::page_entry::{FANOUT, PageEntry};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The size of a full leaf of the page table, in bytes.
const LEAF_BYTES: u64 = FANOUT * 8;
/// A checkpoint writes a page table leaf if that costs at most this many bytes of log per change in the leaf.
const LEAF_BYTES_PER_CHANGE: u64 = 32;
/// The memory overhead, in bytes, of each page table leaf that has unwritten changes.
const LEAF_OVERHEAD: u64 = 80;
/// A page table change is packed into one word. This many low bits hold the page's new entry. The entry is stored as
/// its distance from the lowest new entry in the same leaf. The high bits hold the page's index in the leaf.
const DISTANCE_BITS: u32 = 53;
/// Marks a freed page in a packed page table change. The value takes the place of the address offset.
const FREED_PAGE: u64 = (1 << DISTANCE_BITS) - 1;
/// The number of page table changes in one record. Such a record has about 64 KiB, so the next commit does not wait
/// long for it to be written.
const PART_CHANGES: usize = 8 << 10;
/// The maximum number of records with page table changes that a manifest lists. If a checkpoint would need more than
/// half this number, it starts over: it logs all changes that are not yet in a leaf as one new list (a run).
pub const RUNS_MAX: usize = 4096;

/// The page table changes that are not yet written to a leaf, grouped by leaf. Cloning is cheap, because clones share
/// the unchanged leaves.
#[derive(Clone, PartialEq, Eq, Default)]
pub struct PendingChanges {
    leaves: BTreeMap<u64, PackedChanges>,
    changes: u64,
}

/// The packed changes of one page table leaf: first the lowest of the new entries, then one word for each change, in
/// order of page.
type PackedChanges = Arc<[u64]>;

/// A page and its new page table entry, which is empty if the page was freed.
pub type EntryChange = (PageId, PageEntry);

impl PendingChanges {
    /// The page table leaves in `[from, to)` that have changes not yet written to them.
    pub fn leaves(&self, from: u64, to: u64) -> impl Iterator<Item = u64> + '_ {
        self.leaves.range(from..to).map(|(leaf, _)| *leaf)
    }

    /// One more than the number of the highest page table leaf that has unwritten changes.
    pub fn leaves_end(&self) -> u64 {
        self.leaves.last_key_value().map_or(0, |(leaf, _)| leaf + 1)
    }

    /// The page's new page table entry, if it has one that is not yet written to a leaf.
    pub fn get(&self, page: PageId) -> Option<PageEntry> {
        let packed = self.leaves.get(&(page.0 / FANOUT))?;
        let index = (page.0 % FANOUT) as usize;
        let words = &packed[1..];
        let at = words.binary_search_by_key(&index, |word| (word >> DISTANCE_BITS) as usize).ok()?;
        Some(unpack_change(packed, words[at]).1)
    }

    /// The entries that are not yet written to a page table leaf, each with its index in that leaf.
    pub fn in_leaf(&self, leaf: u64) -> impl Iterator<Item = (usize, PageEntry)> + '_ {
        let packed = self.leaves.get(&leaf);
        packed.into_iter().flat_map(|p| p[1..].iter().map(move |word| unpack_change(p, *word)))
    }

    /// All page table changes that are not yet written to a leaf, in order of page.
    pub fn all(&self) -> impl Iterator<Item = EntryChange> + '_ {
        let of_leaf = |(leaf, p): (&u64, _)| (*leaf, p);
        self.leaves.iter().map(of_leaf).flat_map(|(leaf, packed): (u64, &PackedChanges)| {
            packed[1..].iter().map(move |word| {
                let (index, entry) = unpack_change(packed, *word);
                (PageId(leaf * FANOUT + index as u64), entry)
            })
        })
    }

    /// The number of page table changes that are not yet written to a leaf.
    pub fn changes(&self) -> u64 {
        self.changes
    }

    /// The bytes of memory used by the page table changes that are not yet written to a leaf.
    pub fn bytes(&self) -> u64 {
        memory(self.leaves.len() as u64, self.changes)
    }

    /// Adds newer changes of one page table leaf. Returns false, and adds nothing, if their addresses lie too far apart
    /// to be packed: then the leaf must be written.
    fn add(&mut self, leaf: u64, changes: &[EntryChange]) -> bool {
        let mut all: BTreeMap<usize, PageEntry> = self.in_leaf(leaf).collect();
        let before = all.len();
        all.extend(changes.iter().map(|(page, entry)| ((page.0 % FANOUT) as usize, *entry)));
        let Some(packed) = pack_changes(&all) else { return false };
        self.changes += (all.len() - before) as u64;
        self.leaves.insert(leaf, packed);
        true
    }

    /// Adds the page table changes that the record at `at` lists. Records are loaded in the order in which they were
    /// written. `leaf_at` returns the address of a leaf. If a leaf was written after the record, its changes are
    /// skipped, because the leaf contains them.
    pub fn load<E>(
        &mut self,
        at: Lsn,
        changes: &[EntryChange],
        leaf_at: &mut impl FnMut(u64) -> Result<Lsn, E>,
    ) -> Result<(), E> {
        for of_leaf in changes.chunk_by(|a, b| a.0.0 / FANOUT == b.0.0 / FANOUT) {
            let leaf = of_leaf[0].0.0 / FANOUT;
            if leaf_at(leaf)? < at {
                let added = self.add(leaf, of_leaf);
                debug_assert!(added, "the checkpoint that wrote the run had these changes packed in memory");
            }
        }
        Ok(())
    }

    /// Drops the in-memory changes of a page table leaf, because the leaf has been written and contains them.
    fn remove(&mut self, leaf: u64) {
        if let Some(packed) = self.leaves.remove(&leaf) {
            self.changes -= packed.len() as u64 - 1;
        }
    }
}

impl std::fmt::Debug for PendingChanges {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} changes in {} leaves", self.changes, self.leaves.len())
    }
}

/// The leaves of the page table that a checkpoint writes.
#[derive(Default)]
pub struct LeafChoice {
    /// The page table leaves to write, in order. Each leaf is written with all its unwritten changes.
    pub leaves: Vec<u64>,
    /// The page table changes that remain unwritten to their leaves after this checkpoint.
    pub pending: PendingChanges,
    /// The new page table changes that this checkpoint logs as a list (a run) instead of writing their leaves.
    pub run: Vec<EntryChange>,
}

/// Chooses the page table leaves that a checkpoint writes for `changes`, which are sorted by page.
///
/// If the changed leaves total at most `write_all_bytes_max` bytes, all are written. Otherwise the leaves with enough
/// changes are written first. The leaves with the most changes follow, until the remaining changes fit in
/// `memory_bytes_max` bytes of memory. The leaves in `relocating` are always written.
pub fn leaves_to_write(
    pending: &PendingChanges,
    changes: &[EntryChange],
    relocating: &[u64],
    write_all_bytes_max: u64,
    memory_bytes_max: u64,
) -> LeafChoice {
    // For each page table leaf: its changes since the last checkpoint, and the number of all its unwritten changes.
    let mut changed: BTreeMap<u64, (&[EntryChange], u64)> = BTreeMap::new();
    for of_leaf in changes.chunk_by(|a, b| a.0.0 / FANOUT == b.0.0 / FANOUT) {
        changed.insert(of_leaf[0].0.0 / FANOUT, (of_leaf, of_leaf.len() as u64));
    }
    for (leaf, packed) in &pending.leaves {
        changed.entry(*leaf).or_insert((&[], 0)).1 += packed.len() as u64 - 1;
    }
    for leaf in relocating {
        changed.entry(*leaf).or_insert((&[], 0));
    }
    let mut leaves: Vec<u64> = if changed.len() as u64 * LEAF_BYTES <= write_all_bytes_max {
        changed.keys().copied().collect()
    } else {
        fullest_leaves(changed.iter().map(|(leaf, (_, count))| (*count, *leaf)).collect(), relocating, memory_bytes_max)
    };
    let mut next = pending.clone();
    let mut run = Vec::new();
    for leaf in &leaves {
        next.remove(*leaf);
        changed.remove(leaf);
    }
    for (leaf, (new, _)) in changed {
        if new.is_empty() {
            continue;
        }
        if next.add(leaf, new) {
            run.extend_from_slice(new);
        } else {
            next.remove(leaf);
            let at = leaves.partition_point(|l| *l < leaf);
            leaves.insert(at, leaf);
        }
    }
    LeafChoice { leaves, pending: next, run }
}

/// Selects the page table leaves to write, and returns them sorted. It takes the leaves in `relocating` and the leaves
/// with enough changes. It then adds the leaves with the most changes, until the remaining changes fit in
/// `memory_bytes_max` bytes of memory. `counts` holds (number of changes, leaf) pairs.
fn fullest_leaves(mut counts: Vec<(u64, u64)>, relocating: &[u64], memory_bytes_max: u64) -> Vec<u64> {
    // The page table changes that are not written to a leaf are logged in records. One manifest can list only so many
    // of those records, which limits the number of changes.
    let memory_bytes_max = memory_bytes_max.min(memory(0, (RUNS_MAX * PART_CHANGES) as u64));
    let mut leaves_left = counts.len() as u64;
    let mut changes_left = counts.iter().map(|(count, _)| count).sum::<u64>();
    counts.sort_unstable_by(|a, b| b.cmp(a));
    // Choose first the page table leaves that the cleaner is relocating. They must be written anyway, and writing them
    // may free enough memory that no other leaf has to be written.
    let (relocated, others): (Vec<_>, Vec<_>) =
        counts.into_iter().partition(|(_, leaf)| relocating.binary_search(leaf).is_ok());
    let always = relocated.len();
    let mut written = Vec::new();
    for (i, (count, leaf)) in relocated.into_iter().chain(others).enumerate() {
        if i >= always
            && count * LEAF_BYTES_PER_CHANGE < LEAF_BYTES
            && memory(leaves_left, changes_left) <= memory_bytes_max
        {
            break;
        }
        leaves_left -= 1;
        changes_left -= count;
        written.push(leaf);
    }
    written.sort_unstable();
    written
}

fn memory(leaves: u64, changes: u64) -> u64 {
    leaves * LEAF_OVERHEAD + changes * 8
}

/// Packs the changes of one page table leaf into one word each. None if their addresses lie too far apart.
fn pack_changes(changes: &BTreeMap<usize, PageEntry>) -> Option<PackedChanges> {
    let lowest = changes.values().filter(|e| !e.is_empty()).map(|e| e.raw()).min().unwrap_or(0);
    let word = |(index, entry): (&usize, &PageEntry)| {
        let distance = if entry.is_empty() { FREED_PAGE } else { entry.raw() - lowest };
        let fits = entry.is_empty() || distance < FREED_PAGE;
        fits.then_some((*index as u64) << DISTANCE_BITS | distance)
    };
    std::iter::once(Some(lowest)).chain(changes.iter().map(word)).collect()
}

/// Unpacks one page table change of `packed` into the page's index in the leaf and its new entry.
fn unpack_change(packed: &PackedChanges, word: u64) -> (usize, PageEntry) {
    let distance = word & FREED_PAGE;
    let entry = if distance == FREED_PAGE { PageEntry::default() } else { PageEntry::from_raw(packed[0] + distance) };
    ((word >> DISTANCE_BITS) as usize, entry)
}

/// Splits a run (a list of page table changes) into parts that each fit into one record.
pub fn parts(run: &[EntryChange]) -> std::slice::Chunks<'_, EntryChange> {
    // An encoded page table change takes about 7 bytes, and 15 at most.
    run.chunks(PART_CHANGES)
}

/// Encodes page table changes as the payload of a record: their count, the lowest new entry, and two numbers per
/// change. The first number is the distance from the previous page id. The second is 1 plus the entry's distance from
/// the lowest entry, or 0 for a freed page.
pub fn encode(changes: &[EntryChange]) -> Vec<u8> {
    let lowest = changes.iter().filter(|c| !c.1.is_empty()).map(|c| c.1.raw()).min().unwrap_or(0);
    let mut out = Vec::with_capacity(changes.len() * 7);
    let mut before = 0;
    put_number(&mut out, changes.len() as u64);
    put_number(&mut out, lowest);
    for (page, entry) in changes {
        put_number(&mut out, page.0 - before);
        put_number(&mut out, if entry.is_empty() { 0 } else { entry.raw() - lowest + 1 });
        before = page.0;
    }
    out
}

/// Decodes the payload of a record that lists page table changes. None if it is not valid.
pub fn decode(mut bytes: &[u8]) -> Option<Vec<EntryChange>> {
    let count = take_number(&mut bytes)?;
    let lowest = take_number(&mut bytes)?;
    let mut changes = Vec::new();
    let mut page = 0u64;
    for i in 0..count {
        let step = take_number(&mut bytes)?;
        page = page.checked_add(step).filter(|p| *p < PageId::LIMIT && (i == 0 || step > 0))?;
        let entry = match take_number(&mut bytes)? {
            0 => PageEntry::default(),
            distance => PageEntry::from_raw(lowest.checked_add(distance - 1).filter(|raw| *raw != 0)?),
        };
        changes.push((PageId(page), entry));
    }
    bytes.is_empty().then_some(changes)
}

/// Appends a number in groups of 7 bits, lowest first. The highest bit is set in all bytes but the last.
fn put_number(out: &mut Vec<u8>, mut n: u64) {
    while n >= 0x80 {
        out.push(n as u8 | 0x80);
        n >>= 7;
    }
    out.push(n as u8);
}

/// Consumes a varint from the front of `bytes`. Returns `None` if it is truncated or exceeds 64 bits.
fn take_number(bytes: &mut &[u8]) -> Option<u64> {
    let mut n = 0;
    for shift in (0..64).step_by(7) {
        let (first, rest) = bytes.split_first()?;
        *bytes = rest;
        let part = u64::from(first & 0x7F);
        n |= part.checked_shl(shift).filter(|p| p >> shift == part)?;
        if first & 0x80 == 0 {
            return Some(n);
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn entry(n: u64) -> PageEntry {
        if n == 0 { PageEntry::default() } else { PageEntry::new(Lsn(n * 8), (n % 5) as u8) }
    }

    #[test]
    fn pending_changes_fit_into_a_manifests_runs_whatever_the_memory_allows() {
        let (leaves, changes) = (100_000, LEAF_BYTES / LEAF_BYTES_PER_CHANGE - 1);
        let written = fullest_leaves((0..leaves).map(|leaf| (changes, leaf)).collect(), &[], u64::MAX);
        let parts = ((leaves - written.len() as u64) * changes).div_ceil(PART_CHANGES as u64);
        assert!((RUNS_MAX / 2..=RUNS_MAX).contains(&(parts as usize)), "{parts}");
    }

    #[test]
    fn a_few_leaves_are_all_written_and_of_many_only_the_full_ones() {
        let page = |leaf: u64, i: u64| PageId(leaf * FANOUT + i);
        let changes: Vec<EntryChange> =
            (0..4).flat_map(|l| (0..=l * 300).map(move |i| (page(l, i), entry(i + 1)))).collect();
        let all = leaves_to_write(&PendingChanges::default(), &changes, &[], 4 * LEAF_BYTES, 0);
        assert_eq!((all.leaves, all.run.len(), all.pending.changes() == 0), (vec![0, 1, 2, 3], 0, true));
        // A leaf is worth writing from 512 changes on.
        let some = leaves_to_write(&PendingChanges::default(), &changes, &[], 4 * LEAF_BYTES - 1, 1 << 20);
        assert_eq!((&some.leaves[..], some.run.len()), (&[2, 3][..], 1 + 301));
        assert_eq!((some.pending.changes(), some.pending.bytes()), (302, 302 * 8 + 2 * LEAF_OVERHEAD));
        // Pending changes count, too: a leaf becomes full by them. If memory is short the fullest leaves are written
        // one by one.
        let more: Vec<EntryChange> = (400..612).map(|i| (page(1, i), entry(i))).collect();
        let full = leaves_to_write(&some.pending, &more, &[], 0, 1 << 20);
        assert_eq!((&full.leaves[..], full.run.len(), full.pending.changes()), (&[1][..], 0, 1));
        let short = leaves_to_write(&some.pending, &more[..9], &[], 0, LEAF_OVERHEAD + 8);
        assert_eq!((&short.leaves[..], short.pending.changes()), (&[1][..], 1));
        assert!(leaves_to_write(&some.pending, &more[..9], &[], 0, 0).pending.changes() == 0);
    }

    #[test]
    fn changes_with_addresses_too_far_apart_go_into_the_leaf() {
        let changes = [(PageId(5), PageEntry::new(Lsn(8), 0)), (PageId(6), PageEntry::new(Lsn(1 << 63), 3))];
        let near = leaves_to_write(&PendingChanges::default(), &changes[1..], &[], 0, 1 << 20);
        assert_eq!((near.pending.get(PageId(6)), near.leaves.len()), (Some(changes[1].1), 0));
        let far = leaves_to_write(&near.pending, &changes[..1], &[], 0, 1 << 20);
        assert_eq!((far.leaves, far.run.len(), far.pending.changes() == 0), (vec![0], 0, true));
        assert_eq!(decode(&encode(&changes)), Some(changes.to_vec()));
    }

    #[test]
    fn bytes_that_are_not_a_run_are_refused() {
        let run = [(PageId(0), entry(3)), (PageId(9), entry(0)), (PageId(PageId::LIMIT - 1), entry(7))];
        let bytes = encode(&run);
        assert_eq!(decode(&bytes), Some(run.to_vec()));
        assert_eq!(decode(&encode(&[])), Some(vec![]));
        for cut in 0..bytes.len() {
            assert_eq!(decode(&bytes[..cut]), None, "{cut}");
        }
        assert_eq!(decode(&[&bytes[..], &[0]].concat()), None);
        // A page id above the limit, the same page twice, a number of more than 64 bits.
        for bad in [encode(&[(PageId(PageId::LIMIT), entry(1))]), vec![2, 8, 1, 1, 0, 1], vec![0xFF; 20]] {
            assert_eq!(decode(&bad), None, "{bad:?}");
        }
    }

    proptest! {
        /// Runs many checkpoints, sometimes reloads the runs, and compares each lookup with a map.
        #[test]
        fn leaves_and_pending_changes_together_hold_every_entry(
            steps in prop::collection::vec((prop::collection::vec((0u64..5, 0u64..12, 0u64..9), 1..40), 0u64..3, 0u64..400, prop::collection::btree_set(0u64..6, 0..3), any::<bool>()), 1..12)
        ) {
            let mut model: BTreeMap<PageId, PageEntry> = BTreeMap::new();
            let mut leaves: BTreeMap<u64, (Lsn, BTreeMap<usize, PageEntry>)> = BTreeMap::new();
            let (mut runs, mut pending, mut at) = (Vec::new(), PendingChanges::default(), 8);
            for (changes, cheap, memory_bytes_max, relocating, reload) in steps {
                let relocating: Vec<u64> = relocating.into_iter().collect();
                let changes: BTreeMap<PageId, PageEntry> =
                    changes.into_iter().map(|(leaf, i, n)| (PageId(leaf * FANOUT + i * 180), n)).map(|(page, n)| {
                        at += 8;
                        (page, if n == 0 { PageEntry::default() } else { PageEntry::new(Lsn(at), n as u8) })
                    }).collect();
                model.extend(&changes);
                let changes: Vec<EntryChange> = changes.into_iter().collect();
                let choice = leaves_to_write(&pending, &changes, &relocating, cheap * LEAF_BYTES, memory_bytes_max);
                prop_assert!(choice.pending.bytes() <= memory_bytes_max.max(LEAF_OVERHEAD * 5 * u64::from(cheap > 0)) || choice.pending.changes() == 0);
                prop_assert!(relocating.iter().all(|leaf| choice.leaves.binary_search(leaf).is_ok()));
                for leaf in &choice.leaves {
                    at += 8;
                    let (lsn, entries) = leaves.entry(*leaf).or_default();
                    *lsn = Lsn(at);
                    entries.extend(pending.in_leaf(*leaf));
                    let new = changes.iter().filter(|c| c.0.0 / FANOUT == *leaf);
                    entries.extend(new.map(|(page, e)| ((page.0 % FANOUT) as usize, *e)));
                }
                for part in parts(&choice.run).map(encode) {
                    at += 8;
                    runs.push((Lsn(at), decode(&part).unwrap()));
                }
                pending = choice.pending;
                if reload {
                    let mut leaf_at = |leaf| Ok::<_, ()>(leaves.get(&leaf).map_or(Lsn::NONE, |l| l.0));
                    let mut loaded = PendingChanges::default();
                    for (at, changes) in &runs {
                        loaded.load(*at, changes, &mut leaf_at).unwrap();
                    }
                    prop_assert!(loaded.all().eq(pending.all()));
                    prop_assert_eq!((loaded.changes(), loaded.bytes()), (pending.changes(), pending.bytes()));
                    pending = loaded;
                }
                for (page, want) in &model {
                    let in_leaf = || leaves.get(&(page.0 / FANOUT)).and_then(|l| l.1.get(&((page.0 % FANOUT) as usize)));
                    let got = pending.get(*page).or_else(|| in_leaf().copied()).unwrap_or_default();
                    prop_assert_eq!(got, *want, "{}", page);
                }
            }
        }
    }
}
