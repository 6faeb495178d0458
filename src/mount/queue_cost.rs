//! Counts the memory that queued writes take, and the most log that their commit can take.

use std::collections::BTreeSet;
use std::ops::{Add, Range, Sub};

/// The least memory that a write counts for. So the number of queued writes has a bound, too.
const WRITE_MEMORY_MIN: u64 = 8 << 10;
/// The most other pages that a commit logs for the blocks below one map page: six levels of the map, and a leaf of the table of
/// files that splits. The rest is for the ends of a frame and of a group.
const OTHER_PAGES_MAX: u64 = 12;

/// The cost of some writes, in bytes.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub(super) struct QueueCost {
    /// The pages that they touch.
    pub pages: u64,
    pub memory: u64,
    pub log: u64,
}

impl QueueCost {
    /// The size to which the queue's limits apply.
    pub fn size(self) -> u64 {
        self.pages.max(self.memory)
    }
}

impl Add for QueueCost {
    type Output = QueueCost;

    fn add(self, other: QueueCost) -> QueueCost {
        QueueCost { pages: self.pages + other.pages, memory: self.memory + other.memory, log: self.log + other.log }
    }
}

impl Sub for QueueCost {
    type Output = QueueCost;

    fn sub(self, other: QueueCost) -> QueueCost {
        QueueCost { pages: self.pages - other.pages, memory: self.memory - other.memory, log: self.log - other.log }
    }
}

/// The blocks that one commit will change, each with its file.
#[derive(Default)]
pub(super) struct TouchedBlocks(BTreeSet<(u64, u64)>);

impl TouchedBlocks {
    /// The cost that a write of `len` bytes to some blocks adds. It has at least one block.
    pub fn cost(&self, file: u64, blocks: Range<u64>, len: usize, page_size: u64) -> QueueCost {
        let among = |from: u64, to: u64| self.0.range((file, from)..(file, to));
        let new_blocks = blocks.end - blocks.start - among(blocks.start, blocks.end).count() as u64;
        let fanout = page_size / 8;
        let maps = blocks.start / fanout..blocks.end.div_ceil(fanout);
        let new_maps = maps.filter(|map| among(map * fanout, (map + 1) * fanout).next().is_none()).count() as u64;
        // An eighth of the smallest page holds the headers and the seals of its records.
        let log = (new_blocks + new_maps * OTHER_PAGES_MAX) * (page_size + page_size / 8);
        QueueCost { pages: new_blocks * page_size, memory: WRITE_MEMORY_MIN.max(len as u64), log }
    }

    pub fn insert(&mut self, file: u64, blocks: Range<u64>) {
        self.0.extend(blocks.map(|block| (file, block)));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_block_and_each_map_page_counts_once() {
        let mut touched = TouchedBlocks::default();
        // A write, and the blocks and the map pages that it adds. A map page leads to 512 blocks.
        let rows = [
            (1, 0..1, 1, 1),
            (1, 0..1, 0, 0),
            (1, 0..3, 2, 0),
            (2, 0..1, 1, 1),
            (1, 511..513, 2, 1),
            (1, 2047..2049, 2, 2),
        ];
        for (file, blocks, new_blocks, new_maps) in rows {
            let log = (new_blocks + new_maps * OTHER_PAGES_MAX) * 4608;
            let cost = QueueCost { pages: new_blocks * 4096, memory: WRITE_MEMORY_MIN, log };
            assert_eq!(touched.cost(file, blocks.clone(), 2, 4096), cost, "{file} {blocks:?}");
            touched.insert(file, blocks);
        }
    }
}
