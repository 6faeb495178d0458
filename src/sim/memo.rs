//! Remembers the results of checks on log groups. Six slots hold the same bytes and are read again and again, so a
//! group whose blocks have known hashes is not checked twice.

use crate::base::lsn::Lsn;
use crate::sim::file::{BlockHash, SimFile};
use std::collections::BTreeMap;

/// The address of a group, its epoch, and the seed of its checksums.
pub type GroupKey = (Lsn, u64, u32);

/// Results by group, each with the hashes of the blocks that it was computed from.
pub struct GroupMemo<T> {
    groups: BTreeMap<GroupKey, Vec<(usize, Vec<BlockHash>, T)>>,
}

impl<T> Default for GroupMemo<T> {
    fn default() -> GroupMemo<T> {
        GroupMemo { groups: BTreeMap::new() }
    }
}

impl<T: Clone> GroupMemo<T> {
    /// The result for a group whose blocks equal those at `offset` of the file.
    pub fn get(&self, key: GroupKey, file: &SimFile, offset: u64) -> Option<T> {
        let is_equal = |(len, hashes, _): &&(usize, Vec<BlockHash>, T)| {
            file.hashes(offset, *len).is_some_and(|there| there.eq(hashes.iter().copied()))
        };
        self.groups.get(&key)?.iter().find(is_equal).map(|(.., result)| result.clone())
    }

    /// Keeps the result for the group of `len` bytes at `offset` of the file.
    pub fn put(&mut self, key: GroupKey, file: &SimFile, offset: u64, len: u64, result: T) {
        if let Some(hashes) = file.hashes(offset, len as usize) {
            self.groups.entry(key).or_default().push((len as usize, hashes.collect(), result));
        }
    }
}
