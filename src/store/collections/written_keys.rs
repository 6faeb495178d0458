//! A compact list of the keys that a commit writes. This module is pure: it does no I/O.

use crate::store::collections::ranges::ByteRange;

/// The keys and ranges that one commit writes, each with its table's number.
#[derive(Clone, Default)]
pub(crate) struct WrittenKeys {
    bytes: Vec<u8>,
    /// Each key's table number, and the offset in `bytes` at which the key ends.
    keys: Vec<(u32, u32)>,
    ranges: Vec<(u32, ByteRange)>,
}

impl WrittenKeys {
    pub fn add_key(&mut self, table: u32, key: &[u8]) {
        self.bytes.extend_from_slice(key);
        self.keys.push((table, self.bytes.len() as u32));
    }

    pub fn add_range(&mut self, table: u32, range: ByteRange) {
        self.ranges.push((table, range));
    }

    pub fn is_empty(&self) -> bool {
        self.keys.is_empty() && self.ranges.is_empty()
    }

    pub fn keys(&self) -> impl Iterator<Item = (u32, &[u8])> {
        let mut from = 0;
        self.keys
            .iter()
            .map(move |(table, end)| (*table, &self.bytes[std::mem::replace(&mut from, *end as usize)..from]))
    }

    pub fn ranges(&self) -> &[(u32, ByteRange)] {
        &self.ranges
    }

    /// The table number of each written key and range.
    pub fn tables(&self) -> impl Iterator<Item = u32> {
        self.keys.iter().map(|key| key.0).chain(self.ranges.iter().map(|range| range.0))
    }

    pub fn memory(&self) -> u64 {
        let ranges = self.ranges.iter().map(|(_, (from, to))| 96 + from.len() + to.as_ref().map_or(0, Vec::len));
        (128 + self.bytes.capacity() + 8 * self.keys.capacity() + ranges.sum::<usize>()) as u64
    }
}
