//! The position of `Read`, `Write` and `Seek` in a file, and how far reads from there go ahead.

use std::ops::Range;

#[derive(Clone, Copy, Default)]
pub(super) struct FilePosition {
    pub at: u64,
    /// Where the reads in a row have begun.
    begun: u64,
    /// The blocks below this one have been read ahead.
    ahead: u64,
}

impl FilePosition {
    pub fn move_to(&mut self, at: u64) -> u64 {
        if at != self.at {
            *self = FilePosition { at, begun: at, ahead: 0 };
        }
        at
    }

    /// The blocks to prefetch before `len` bytes are read: twice as many as were read in a row, and at most `blocks_max`.
    pub fn blocks_ahead(&mut self, len: usize, block_size: u64, blocks_max: u64) -> Range<u64> {
        let needed = self.at.saturating_add(len as u64).div_ceil(block_size);
        let first = self.ahead.max(self.at / block_size);
        let end = first + blocks_max.min((self.at - self.begun) / block_size * 2);
        if needed <= self.ahead || end <= needed {
            return 0..0;
        }
        self.ahead = end;
        first..end
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_reads_in_a_row_go_ahead_and_each_block_once() {
        let (mut position, mut batches) = (FilePosition::default(), Vec::new());
        for _ in 0..300 {
            batches.extend(Some(position.blocks_ahead(8, 16, 64)).filter(|blocks| !blocks.is_empty()));
            position.at += 8;
        }
        assert_eq!(batches, [1..3, 3..9, 9..27, 27..81, 81..145, 145..209]);
        for at in [7, u64::MAX, 100_000] {
            position.move_to(at);
            assert!(position.blocks_ahead(100, 16, 64).is_empty());
        }
    }
}
