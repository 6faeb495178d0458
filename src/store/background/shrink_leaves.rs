//! Turns removed keys into free space on a full volume.
//!
//! A removed key leaves a hole in its leaf, which still takes space in the log. A merge in key order cannot help,
//! because it writes a lot before any *unit* (a range of log that is freed as a whole) is dead. Shrinking therefore
//! goes in log order. It rewrites the leaves of one unit without their holes and without the keys that journals and
//! sorted runs remove, and has that unit freed before it takes the next. The removal entries stay in their journals and
//! runs.

use crate::base::locks::Mutex;
use crate::base::lsn::{Lsn, PageId};
use crate::engine::checkpoint::freed::LogRange;
use crate::engine::writer::append::content::ReserveUse;
use crate::engine::writer::cleaner::rewrite::UnitContents;
use crate::store::background::free::Freeing;
use crate::store::background::replaced_values::{ReplacedValues, unless_damaged};
use crate::store::buffer::journal::JournalKind;
use crate::store::buffer::layers::BufferLayers;
use crate::store::buffer::runs;
use crate::store::buffer::snapshot::TxnSnapshot;
use crate::store::catalog::{Catalog, TreeEntry, is_user_table};
use crate::store::error::StoreError;
use crate::store::locks::StoreLocks;
use crate::store::tree::Tree;
use crate::store::tree::edit::{Edit, of_commit};
use crate::store::tree::merge::{KeyChange, TreeEffects};
use crate::store::tree::node::{self, Node};
use crate::store::tree::pages::ReadPages;
use crate::volume::Volume;
use crate::volume::mtr::Mtr;
use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// A pass of leaf shrinking ends after reading this much log in a row without freeing any. The next pass continues from
/// there.
const READ_WITHOUT_GAIN_MAX: u64 = 128 << 20;
/// The number of removed keys that are sampled. A pass of leaf shrinking starts with the ranges of log that hold the
/// leaves of these keys.
const SAMPLED_KEYS: usize = 32;
/// After a pass of leaf shrinking that freed nothing, another pass is worthwhile once the log has grown by this much.
const LOG_GROWTH_PER_PASS: u64 = 2 << 20;
/// When leaves are rewritten to gain space, one MTR holds at most this many bytes of log, and at most this many leaves.
const MTR_BYTES: u64 = 1 << 20;
const MTR_LEAVES: usize = 1024;

/// The bytes that must be rewritten elsewhere before the cleaner can free one range of log.
#[derive(Clone, Copy, Default, Debug)]
struct UnitCost {
    /// The total size of the leaves in this range of log, once they are rewritten.
    leaves: u64,
    /// The bytes saved by deleting keys from the leaves, counting the keys whose removal is still buffered.
    removed: u64,
    /// The size of the other live data in this range of log, which the cleaner must relocate afterwards.
    others: u64,
    /// Whether a journal or sorted run removes a key of a leaf in this range of log.
    has_removals: bool,
}

impl UnitCost {
    /// Whether it is worthwhile to rewrite the leaves in a range of log, to free `frees` bytes. The gain must outweigh
    /// the cost of a checkpoint, and enough of the range must be obsolete for the cleaner to reclaim it. A small gain
    /// is accepted only if it comes from removed keys. Without that rule, a volume that never removes keys would be
    /// rewritten repeatedly before it is full.
    fn is_worth(self, frees: u64) -> bool {
        let cost_max = if self.removed >= frees / 64 { frees / 16 * 15 } else { frees / 4 * 3 };
        self.leaves + self.others <= cost_max && self.others <= frees / 4 * 3
    }

    /// Whether to rewrite the leaves in a range of log to delete their removed keys, even if that gains no space. The
    /// range must have leaves with removed keys. The rewrite may take only slightly more space than it frees (`frees`
    /// bytes), and the reserve covers the difference.
    fn can_apply_removals(self, frees: u64) -> bool {
        self.has_removals && self.leaves + self.others <= frees + frees / 32 && self.others <= frees / 4 * 3
    }
}

/// A leaf of a user's table, rewritten without its removed keys and without the unused space between its entries.
struct ShrunkLeaf {
    table: u32,
    entry: TreeEntry,
    /// The tree that contains the leaf: either the table's own tree, or the tree of one of the table's sorted runs.
    tree: Tree,
    /// The leaf's new contents. None if no key is left.
    image: Option<Vec<u8>>,
    removed: Vec<Vec<u8>>,
    effects: TreeEffects,
}

impl ShrunkLeaf {
    /// Computes the shrunk form of `page`. Returns None unless it is a live leaf of a user table.
    fn of(
        pages: &impl ReadPages,
        catalog: Catalog,
        layers: &BufferLayers,
        page: PageId,
    ) -> Result<Option<ShrunkLeaf>, StoreError> {
        let bytes = pages.read(page)?;
        let Some(node) = Node::open(&bytes).ok().filter(Node::is_leaf) else { return Ok(None) };
        let table = node.place().table;
        let Some((first, entry)) = node.entry(0).ok().zip(catalog.tree_entry(pages, table)?) else { return Ok(None) };
        // Check that a tree of the table really leads to this page. It could also be a file block that looks like a
        // leaf, or a leaf that is staged or waiting to be freed.
        let mut owner = None;
        for tree in trees_of(pages, catalog, table, entry)? {
            if owner.is_none() && tree.path_to(pages, &first.key())?.leaf == page {
                owner = Some(tree);
            }
        }
        let Some(tree) = owner else { return Ok(None) };
        let mut leaf =
            ShrunkLeaf { table, entry, tree, image: None, removed: Vec::new(), effects: TreeEffects::default() };
        let mut kept = Vec::new();
        let own_runs = catalog.runs(pages, table)?;
        let has_removals = own_runs.iter().any(|run| run.removed.is_some());
        for cell in node.entries(0..node.len()).map_err(|damage| damage.at(page))? {
            let key = cell.key();
            let is_removed = layers.find(table, &key).is_some_and(|newest| newest.kind == JournalKind::Remove)
                || has_removals && matches!(unless_damaged(runs::get(pages, &own_runs, &key))?, Some(None));
            if is_removed {
                leaf.effects.lose(cell.value);
                leaf.removed.push(key);
            } else {
                kept.push(cell);
            }
        }
        if !kept.is_empty() {
            let image = leaf.image.insert(vec![0; bytes.len()]);
            // Do not lengthen the leaf's common key prefix, or a later insert might have to rewrite the whole page.
            node::write(image, node.place(), &kept, node.prefix().len()).map_err(|damage| damage.at(page))?;
        }
        Ok(Some(leaf))
    }

    fn write(self, edit: &mut Edit, catalog: Catalog, page: PageId) -> Result<(), StoreError> {
        if let Some(image) = self.image {
            edit.replace(page, image);
        } else {
            let changes: Vec<KeyChange<'_>> = self.removed.iter().map(|key| (&key[..], None)).collect();
            self.tree.change_leaf(edit, &changes, &mut TreeEffects::default())?;
        }
        // Only the table's own tree needs this update: the entries of a sorted run are not in the table's entry count,
        // and have no long values.
        if self.tree == self.entry.tree {
            catalog.note_effects(edit, self.table, self.entry, &self.effects)
        } else {
            Ok(())
        }
    }
}

/// A table's own tree, and the trees of its sorted runs.
fn trees_of(pages: &impl ReadPages, catalog: Catalog, table: u32, entry: TreeEntry) -> Result<Vec<Tree>, StoreError> {
    Ok([entry.tree].into_iter().chain(catalog.runs(pages, table)?.iter().map(|run| run.tree)).collect())
}

/// The progress of one pass through the log, which rewrites leaves more compactly so that ranges of log can be freed.
#[derive(Default)]
struct ShrinkPass {
    left: VecDeque<LogRange>,
    /// The LSN from which the next pass of leaf shrinking continues through the log.
    resumes_at: Lsn,
    /// The end of the log and the number of removed keys when this pass of leaf shrinking started. They are kept to
    /// avoid repeating a pass that gained nothing. None if the pass freed space, or if something such as a snapshot
    /// kept the log from being freed.
    no_gain_at: Option<(Lsn, u64)>,
    /// How many removals were buffered the last time that [`Shrinker::apply_removals`] could apply none of them.
    unappliable: usize,
}

/// Gains space by rewriting leaves more compactly. It runs on whichever thread finds the volume full.
pub(crate) struct Shrinker {
    volume: Volume,
    locks: Arc<StoreLocks>,
    freeing: Arc<Freeing>,
    replaced: ReplacedValues,
    /// The progress of the current pass of leaf shrinking. This lock is held for a whole step, and is taken before the
    /// tree lock.
    pass: Mutex<ShrinkPass>,
    /// The number of keys removed using the reserve since leaf shrinking last freed space.
    removed: AtomicU64,
    /// The number of leaves that have been rewritten in a shorter form to gain space.
    rewritten: AtomicU64,
}

impl Shrinker {
    pub fn new(volume: Volume, locks: Arc<StoreLocks>, freeing: Arc<Freeing>) -> Shrinker {
        Shrinker {
            replaced: ReplacedValues::new(volume.clone(), locks.clone(), freeing.clone()),
            volume,
            locks,
            freeing,
            pass: Mutex::default(),
            removed: AtomicU64::default(),
            rewritten: AtomicU64::default(),
        }
    }

    /// A measure of how full the volume is. It falls when pages are freed or leaves are shrunk.
    pub fn fill(&self) -> i64 {
        self.volume.pages_gained() - self.rewritten.load(Ordering::Relaxed) as i64
    }

    pub fn note_removed(&self, keys: u32) {
        self.removed.fetch_add(keys.into(), Ordering::Relaxed);
    }

    /// Gains space on a full volume, by freeing long values that were replaced, or by shrinking the leaves in one range
    /// of log and freeing that range. Returns whether it gained any. The caller holds no lock.
    pub fn gain_space(&self) -> Result<bool, StoreError> {
        let steps = self.freeing.steps();
        if self.replaced.detach_some()? && self.freeing.try_free_space(steps) {
            return Ok(true);
        }
        let mut pass = self.pass.lock();
        if self.next_unit(&mut pass)? {
            return Ok(true);
        }
        if !self.has_user_tables()? {
            return Ok(false);
        }
        if self.volume.cleaner().reclaim_newest() {
            self.count_step();
            return Ok(true);
        }
        let now = self.volume.appended();
        let removed = self.removed.load(Ordering::Relaxed);
        if pass.no_gain_at.is_some_and(|(at, then)| now < at + LOG_GROWTH_PER_PASS && removed <= then + then / 16) {
            return Ok(false);
        }
        pass.left = self.units(std::mem::take(&mut pass.resumes_at))?;
        pass.no_gain_at = self.volume.cleaner().holder().is_none().then_some((now, removed));
        self.next_unit(&mut pass)
    }

    /// Frees the next range of log by shrinking its leaves, if a pass is in progress and less than `wanted` bytes are
    /// free. Returns whether it did.
    pub fn continue_pass_below(&self, wanted: u64) -> Result<bool, StoreError> {
        let mut pass = self.pass.lock();
        Ok(!pass.left.is_empty() && !self.volume.has_space_for(wanted) && self.next_unit(&mut pass)?)
    }

    /// Rewrites every range of log that has leaves with buffered removals, even if that frees no space. Afterwards,
    /// merging the journals of those removals needs no space. Returns whether there was such a range. The caller holds
    /// no lock.
    pub fn apply_removals(&self) -> Result<bool, StoreError> {
        let mut pass = self.pass.lock();
        let layers = TxnSnapshot::new(self.volume.newest()).layers()?.unwrap_or_default();
        let none = BufferLayers::default();
        let removals = layers.entries_beyond(&none, true).filter(|entry| entry.kind == JournalKind::Remove).count();
        if removals == 0 || removals == pass.unappliable {
            return Ok(false);
        }
        let cleaner = self.volume.cleaner();
        let mut has_applied = false;
        for run in cleaner.units(self.volume.is_at_limit()) {
            if !cleaner.is_ready_for_rewrite() {
                return Ok(has_applied);
            }
            let Some(unit) = cleaner.contents_of(run) else { continue };
            let Some(others) = unless_damaged(self.rewrite(&unit, UnitCost::can_apply_removals))? else { continue };
            // Stop if the cleaner could not free the range of log whose leaves were just rewritten. Rewriting the
            // leaves of another range would use up the remaining space.
            if !cleaner.free_unit(&unit, others) {
                return Ok(has_applied);
            }
            has_applied = true;
            self.count_step();
        }
        if !has_applied && cleaner.holder().is_none() {
            pass.unappliable = removals;
        }
        Ok(has_applied)
    }

    /// Records that space was freed, so that commits that found the volume full meanwhile retry.
    fn count_step(&self) {
        self.freeing.steps.fetch_add(1, Ordering::SeqCst);
    }

    fn has_user_tables(&self) -> Result<bool, StoreError> {
        let pages = TxnSnapshot::new(self.volume.newest());
        let Some(catalog) = pages.catalog()? else { return Ok(false) };
        Ok(catalog.tables(&pages)?.iter().any(|(name, _)| is_user_table(name)))
    }

    /// The ranges of log that a new pass of leaf shrinking tries to free, in order. Ranges in which sampling found
    /// removed keys come first. Otherwise the order is from old to new, starting at `from`, because the leaves in older
    /// ranges have deltas in newer ones.
    fn units(&self, from: Lsn) -> Result<VecDeque<LogRange>, StoreError> {
        let mut all = self.volume.cleaner().units(self.volume.is_at_limit());
        let images = if all.is_empty() { BTreeSet::new() } else { self.images_of_removed()? };
        all.sort_by_key(|run| (images.range(run.from..run.to).next().is_none(), run.from < from));
        Ok(all.into())
    }

    /// The LSNs of the images of the leaves that hold a sample of the removed keys.
    fn images_of_removed(&self) -> Result<BTreeSet<Lsn>, StoreError> {
        let pages = TxnSnapshot::new(self.volume.newest());
        let mut images = BTreeSet::new();
        let Some((catalog, layers)) = pages.catalog()?.zip(pages.layers()?) else { return Ok(images) };
        let none = BufferLayers::default();
        let removed = || layers.entries_beyond(&none, true).filter(|entry| entry.kind == JournalKind::Remove);
        for entry in removed().step_by(removed().count() / SAMPLED_KEYS + 1) {
            let Some(table) = catalog.tree_entry(&pages, entry.table)? else { continue };
            for tree in trees_of(&pages, catalog, entry.table, table)? {
                if unless_damaged(tree.get(&pages, entry.key))?.is_some() {
                    images.extend(self.volume.cleaner().image_of(tree.path_to(&pages, entry.key)?.leaf));
                }
            }
        }
        Ok(images)
    }

    /// Frees the next range of log whose leaves are worth rewriting. If there is none, ends the pass and returns false.
    fn next_unit(&self, pass: &mut ShrinkPass) -> Result<bool, StoreError> {
        let cleaner = self.volume.cleaner();
        let mut left = std::mem::take(&mut pass.left);
        let mut read = 0;
        while let Some(run) = left.pop_front() {
            if read >= READ_WITHOUT_GAIN_MAX {
                pass.resumes_at = run.from;
                break;
            }
            if !cleaner.is_ready_for_rewrite() {
                pass.no_gain_at = None;
                break;
            }
            let Some(unit) = cleaner.contents_of(run) else { continue };
            read += unit.frees;
            let Some(others) = unless_damaged(self.rewrite(&unit, UnitCost::is_worth))? else { continue };
            // Stop if the cleaner could not free the range of log whose leaves were just rewritten. Rewriting the
            // leaves of another range would use up the remaining space.
            if !cleaner.free_unit(&unit, others) {
                if pass.no_gain_at.is_some() && cleaner.holder().is_some() {
                    pass.no_gain_at = None;
                }
                break;
            }
            *pass = ShrinkPass { left, ..ShrinkPass::default() };
            self.removed.store(0, Ordering::Relaxed);
            self.count_step();
            return Ok(true);
        }
        Ok(false)
    }

    /// Rewrites the leaves in a range of log, and returns the bytes that are still live in that range. Returns None if
    /// `is_worth` rejects the cost, or the leaves do not fit on the volume.
    fn rewrite(&self, unit: &UnitContents, is_worth: fn(UnitCost, u64) -> bool) -> Result<Option<u64>, StoreError> {
        let mtr = self.volume.begin();
        let pages = TxnSnapshot::new(self.volume.newest());
        let Some(catalog) = pages.catalog()? else { return Ok(None) };
        let layers = pages.layers()?.unwrap_or_default();
        let mut cost = UnitCost { others: unit.delta_bytes, ..UnitCost::default() };
        let mut leaves = Vec::new();
        let mut shorter = 0;
        for &page in unit.images.iter().filter(|page| pages.view.state().head(**page).is_some()) {
            let before = self.volume.shortest_image(&pages.read(page)?);
            let Some(leaf) = ShrunkLeaf::of(&pages, catalog, &layers, page)? else {
                cost.others += before;
                continue;
            };
            let after = self.volume.shortest_image(leaf.image.as_deref().unwrap_or_default());
            cost.leaves += after;
            cost.removed += if leaf.removed.is_empty() { 0 } else { before.saturating_sub(after) };
            cost.has_removals |= !leaf.removed.is_empty();
            shorter += u64::from(after < before);
            leaves.push((page, after));
        }
        // Drop the view, because it would keep this range of log from being freed.
        drop(pages);
        if !is_worth(cost, unit.frees) {
            return Ok(None);
        }
        let mut rest = &leaves[..];
        while !rest.is_empty() {
            let sums = rest.iter().take(MTR_LEAVES).scan(0, |sum, (_, bytes)| {
                *sum += bytes;
                Some(*sum)
            });
            let count = sums.take_while(|sum| *sum <= MTR_BYTES).count();
            let batch = rest.split_off(..count).unwrap_or_default().iter().map(|(page, _)| *page);
            match self.write_leaves((catalog, &mtr), batch, cost.others.min(MTR_BYTES) as u32) {
                Err(e) if e.is_full() => return Ok(None),
                written => written?,
            }
        }
        self.rewritten.fetch_add(shorter, Ordering::Relaxed);
        Ok(Some(cost.others))
    }

    fn write_leaves(
        &self,
        (catalog, mtr): (Catalog, &Mtr),
        leaves: impl Iterator<Item = PageId>,
        for_cleaner: u32,
    ) -> Result<(), StoreError> {
        // Hold the tree lock, so that no commit writes a key to the tree again before its buffered removal is applied.
        let trees = self.locks.lock_trees()?;
        let layers = self.locks.lock_commits(mtr)?.journals(&self.volume)?.layers();
        layers.0.iter().for_each(|layer| layer.buffer.is_unmerged.store(false, Ordering::SeqCst));
        let mut edit = Edit::of_merge(&self.volume, mtr.again());
        edit.mtr().uses_reserve(ReserveUse::Rewrite { for_cleaner });
        for page in leaves {
            // Check again that the page is a live leaf, because it may have been freed meanwhile.
            if let Some(leaf) = unless_damaged(ShrunkLeaf::of(&edit, catalog, &layers, page))? {
                leaf.write(&mut edit, catalog, page)?;
            }
        }
        let must_free = edit.must_free;
        let commit = edit.finish().append().map_err(of_commit)?;
        drop(trees);
        if must_free {
            self.freeing.free_soon();
        }
        Ok(commit.wait()?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_unit_is_rewritten_only_for_a_gain() {
        let rows = [
            (900, 15, 0, true),
            (901, 60, 0, false),
            (721, 14, 0, false),
            (720, 0, 0, true),
            (10, 200, 721, false),
            (400, 900, 501, false),
            (0, 0, 100, true),
        ];
        for (leaves, removed, others, is_worth) in rows {
            let cost = UnitCost { leaves, removed, others, has_removals: removed > 0 };
            assert_eq!(cost.is_worth(960), is_worth, "{cost:?}");
        }
    }

    #[test]
    fn removals_are_applied_at_a_small_loss() {
        let rows = [(990, 0, true, true), (991, 0, true, false), (10, 721, true, false), (10, 0, false, false)];
        for (leaves, others, has_removals, can) in rows {
            let cost = UnitCost { leaves, removed: 0, others, has_removals };
            assert_eq!(cost.can_apply_removals(960), can, "{cost:?}");
        }
    }
}
