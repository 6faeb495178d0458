//! Room on a full volume that has a journal. A merge takes space before it frees any, so what makes room must not wait for it.

use crate::store::Inner;
use crate::store::apply;
use crate::store::buffer::cursor::BufferCursor;
use crate::store::buffer::journal::{JournalEntry, JournalKind};
use crate::store::buffer::layers::BufferLayers;
use crate::store::buffer::merge::is_damage;
use crate::store::catalogue::Catalogue;
use crate::store::commit::is_full;
use crate::store::commit::write_set::WriteSet;
use crate::store::edit::{Edit, of_commit};
use crate::store::error::StoreError;
use crate::store::ranges::{ALL_KEYS, ByteRange, RangeEnd};
use crate::store::snapshot::TxnSnapshot;
use crate::store::tree::Stored;
use crate::store::tree::merge::TreeEffects;
use crate::volume::mtr::Mtr;
use std::sync::Arc;

/// Whether a commit removes ranges that have a page's worth of buffered entries, or all that a table has. Then the merge needs
/// less room, so a full volume should take the commit. Smaller ones would use up the space that is kept for this.
pub(crate) fn spares_the_merge(set: &WriteSet, layers: &Arc<BufferLayers>, page_size: usize) -> bool {
    let mut bytes = 0;
    let mut is_enough = |table, range: ByteRange| {
        let Some(mut cursor) = BufferCursor::new(layers, table, &range) else { return false };
        while let Some(entry) = cursor.peek(RangeEnd::Front) {
            bytes += entry.len();
            if bytes >= page_size || range == ALL_KEYS {
                return true;
            }
            cursor.pass(RangeEnd::Front);
        }
        false
    };
    set.changed_tables().any(|(_, table, changes)| {
        changes.removed().iter().any(|(from, to)| is_enough(table.number, (from.clone(), to.clone())))
    })
}

impl Inner {
    /// Calls `write` again as long as it finds the volume full, and freeing or a merge makes room. The caller has no lock.
    pub fn again_with_room<R>(
        self: &Arc<Inner>,
        mut write: impl FnMut() -> Result<R, StoreError>,
    ) -> Result<R, StoreError> {
        loop {
            let steps = self.freeing.steps();
            match write() {
                Err(e) if is_full(&e) && self.has_made_room_or_merged(steps) => (),
                written => return written,
            }
        }
    }

    /// Merges, out of turn, the entries that remove or replace long values. It passes over those that `checked` has, and adds
    /// the others to it.
    pub(super) fn detach_replaced_values(
        self: &Arc<Inner>,
        (catalogue, mtr): (Catalogue, &Mtr),
        checked: &mut BufferLayers,
    ) -> Result<(), StoreError> {
        let layers = self.lock_commits(mtr)?.journals(&self.volume)?.layers();
        let mut pages = TxnSnapshot::new(self.volume.newest());
        for entry in layers.entries_beyond(checked, false).filter(|entry| entry.kind != JournalKind::Hide) {
            let Some(table) = catalogue.tree_entry(&pages, entry.table)? else { continue };
            match table.tree.get(&pages, entry.key) {
                Ok(Some(Stored::Far { .. })) => {
                    // The view would keep the values from being reclaimed.
                    drop(pages);
                    self.detach_replaced((catalogue, mtr), entry)?;
                    pages = TxnSnapshot::new(self.volume.newest());
                }
                // The merge tells of a lost leaf when it gets there.
                Err(e) if !is_damage(&e) => return Err(e),
                _ => (),
            }
        }
        *checked = layers;
        Ok(())
    }

    /// Puts the newest entry of a key into its tree, if that has a long value for it. The entry stays in its journal.
    fn detach_replaced(
        self: &Arc<Inner>,
        (catalogue, mtr): (Catalogue, &Mtr),
        JournalEntry { table, key, .. }: JournalEntry<'_>,
    ) -> Result<(), StoreError> {
        // Keys are hidden only under this lock.
        let _trees = self.lock_trees()?;
        let layers = self.lock_commits(mtr)?.journals(&self.volume)?.layers();
        let mut edit = Edit::new(&self.volume, mtr.again());
        let Some((newest, entry)) = layers.find(table, key).zip(catalogue.tree_entry(&edit, table)?) else {
            return Ok(());
        };
        let mut effects = TreeEffects::default();
        entry.tree.change_leaf(&mut edit, &[(key, newest.written())], &mut effects)?;
        effects.far.iter().try_for_each(|(len, root)| apply::detach_far(&catalogue, &mut edit, *len, *root))?;
        if edit.must_free {
            catalogue.set_tree_entry(&mut edit, table, entry.grown(effects.growth))?;
            edit.mtr().detaches();
            drop(edit.finish().commit().map_err(of_commit)?);
            self.free_soon();
        }
        Ok(())
    }
}
