//! The changes that a watch has found but its user has not taken yet. This module is pure: it does no I/O.

use crate::base::tagged_lsn::TaggedLsn;
use crate::store::api::since::EncodedChange;
use bytes::Bytes;
use std::collections::BTreeMap;

/// A watch stops collecting changes once its unread changes occupy this many bytes.
pub(super) const UNREAD_MAX: usize = 4 << 20;
/// The memory that a change needs in addition to its key and values.
const OVERHEAD: usize = 160;
/// Values up to this length are copied, because they may be slices that would keep a whole page in memory.
const COPIED_MAX: usize = 64 << 10;

/// The old and the new value of each key.
pub(super) type ValuesByKey = BTreeMap<Vec<u8>, (Option<Bytes>, Option<Bytes>)>;

pub(super) struct Unread {
    changes: ValuesByKey,
    bytes: usize,
    /// The watch has found all changes up to this LSN.
    found: TaggedLsn,
    /// Whether the watch has also found some, but not all, of the changes after the LSN `found`.
    is_partial: bool,
    /// The watch's user has taken all changes up to this LSN.
    taken: TaggedLsn,
    /// Whether the last batch that the watch's user took was partial. If so, another batch must follow, even if it is
    /// empty.
    owes_rest: bool,
}

/// A batch of changes, still encoded, that a watch's user takes at once.
pub(super) struct EncodedBatch {
    pub changes: ValuesByKey,
    pub lsn: TaggedLsn,
    pub is_partial: bool,
}

fn size(key: &[u8], old: &Option<Bytes>, new: &Option<Bytes>) -> usize {
    OVERHEAD + key.len() + old.iter().chain(new).map(Bytes::len).sum::<usize>()
}

impl Unread {
    pub fn new(lsn: TaggedLsn) -> Unread {
        Unread { changes: BTreeMap::new(), bytes: 0, found: lsn, is_partial: false, taken: lsn, owes_rest: false }
    }

    /// How many more bytes of changes the watch may collect before its user must take some.
    pub fn free_space(&self) -> usize {
        UNREAD_MAX.saturating_sub(self.bytes)
    }

    /// Copies a change's short values out of their pages, and returns the change's size in memory.
    pub fn detach(change: &mut EncodedChange) -> usize {
        let values = change.old.iter_mut().chain(&mut change.new);
        for value in values.filter(|value| value.len() <= COPIED_MAX) {
            *value = Bytes::copy_from_slice(value);
        }
        size(&change.key, &change.old, &change.new)
    }

    /// Adds changes that the watch has found. If `reached` is given, all changes up to that LSN have then been added.
    pub fn add(&mut self, changes: Vec<EncodedChange>, reached: Option<TaggedLsn>) {
        if changes.is_empty() && reached.is_none() {
            return;
        }
        for EncodedChange { key, old, new } in changes {
            let earlier = self.changes.remove(&key);
            self.bytes -= earlier.as_ref().map_or(0, |(old, new)| size(&key, old, new));
            let old = earlier.map_or(old, |(first, _)| first);
            if old != new {
                self.bytes += size(&key, &old, &new);
                self.changes.insert(key, (old, new));
            }
        }
        self.is_partial = reached.is_none();
        self.found = reached.unwrap_or(self.found);
        if !self.has_batch() && !self.is_partial {
            self.taken = self.found;
        }
    }

    pub fn has_batch(&self) -> bool {
        !self.changes.is_empty() || self.owes_rest && !self.is_partial
    }

    pub fn take(&mut self) -> Option<EncodedBatch> {
        if !self.has_batch() {
            return None;
        }
        self.bytes = 0;
        self.owes_rest = self.is_partial;
        // A batch with only part of the changes does not advance the reported LSN: after applying it, the user's copy
        // of the table matches no state of the volume.
        if !self.is_partial {
            self.taken = self.found;
        }
        Some(EncodedBatch { changes: std::mem::take(&mut self.changes), lsn: self.taken, is_partial: self.is_partial })
    }

    pub fn taken(&self) -> TaggedLsn {
        self.taken
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn change(old: u8, new: u8) -> Vec<EncodedChange> {
        let value = |n: u8| (n > 0).then(|| Bytes::from(vec![n]));
        vec![EncodedChange { key: vec![7], old: value(old), new: value(new) }]
    }

    #[test]
    fn changes_of_a_key_are_merged_and_those_that_cancel_out_are_dropped() {
        let mut unread = Unread::new(TaggedLsn(1));
        unread.add(change(0, 1), Some(TaggedLsn(2)));
        unread.add(change(1, 2), Some(TaggedLsn(3)));
        assert_eq!(unread.taken(), TaggedLsn(1));
        let batch = unread.take().unwrap();
        assert_eq!((batch.lsn, &batch.changes[&vec![7]]), (TaggedLsn(3), &(None, Some(Bytes::from(vec![2])))));
        unread.add(change(2, 0), Some(TaggedLsn(4)));
        unread.add(change(0, 2), Some(TaggedLsn(5)));
        assert!(unread.take().is_none());
        assert_eq!((unread.taken(), unread.free_space()), (TaggedLsn(5), UNREAD_MAX));
    }

    #[test]
    fn a_partial_batch_keeps_the_lsn_and_is_followed_by_a_complete_one() {
        let mut unread = Unread::new(TaggedLsn(1));
        unread.add(change(0, 1), None);
        let batch = unread.take().unwrap();
        assert_eq!((batch.lsn, batch.is_partial), (TaggedLsn(1), true));
        assert!(unread.take().is_none());
        unread.add(Vec::new(), Some(TaggedLsn(2)));
        assert_eq!(unread.taken(), TaggedLsn(1));
        let batch = unread.take().unwrap();
        assert_eq!((batch.lsn, batch.is_partial, batch.changes.len()), (TaggedLsn(2), false, 0));
    }
}
