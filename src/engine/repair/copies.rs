//! Plain data for repair: a part of the log, a slot's valid groups in that part, and the sequences of adjacent groups
//! to write to a slot.

use crate::base::lsn::Lsn;
use crate::engine::quorum::epochs::EpochEntry;
use bytes::Bytes;
use std::ops::Range;
use std::sync::Arc;

/// A part of the log whose copies repair compares. It consists of the groups that begin in `[from, to)` and belong to
/// the epochs in `entries`. It spans one frame or a few.
#[derive(Clone, Debug)]
pub struct LogPart {
    pub from: Lsn,
    pub to: Lsn,
    /// The epochs that overlap this part of the log.
    pub entries: Arc<[EpochEntry]>,
}

/// A slot's valid groups in a part of the log, in order of address.
pub type SlotCopy = Vec<GroupCopy>;

/// A group that verifies at its address and belongs to the epoch of that address.
#[derive(Clone, Debug)]
pub struct GroupCopy {
    pub at: Lsn,
    pub len: u64,
    /// A hash of the group's bytes, which shows whether two valid copies are equal.
    pub hash: u64,
    /// The buffer that holds the group's bytes, at the offsets in `range`. None if the slot was only asked which groups
    /// it has.
    pub bytes: Option<Bytes>,
    pub range: Range<usize>,
    /// True if the group is in a tail file or a bucket, and not in its segment.
    pub in_tail: bool,
}

/// Takes groups that were fetched from a bucket. If no slot has such a group, adds it to the first slot's list of
/// groups, so that `judge` can use it to repair the slots.
pub fn add_fetched(copies: &mut [Option<SlotCopy>], mut fetched: SlotCopy) {
    let has = |copy: &SlotCopy, at| copy.binary_search_by_key(&at, |group| group.at).is_ok();
    fetched.retain(|group| !copies.iter().flatten().any(|copy| has(copy, group.at)));
    if let Some(first) = copies.iter_mut().flatten().next() {
        first.append(&mut fetched);
        first.sort_by_key(|group| group.at);
    }
}

/// Adjacent groups that repair writes to a slot at the address `at`. Their data is `bytes[range]`.
#[derive(Clone, Debug)]
pub struct RepairPiece {
    pub at: Lsn,
    pub bytes: Bytes,
    pub range: Range<usize>,
}
