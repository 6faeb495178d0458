//! Notices that a file is read from front to back, and decides which blocks are read ahead. The kernel reads ahead
//! only in the files that it caches.

use crate::base::locks::Mutex;
use std::ops::Range;

/// The number of files that are followed at once.
const FILES: usize = 16;
/// Blocks are read ahead once this many were read in a row, and in steps of this many.
const STEP: u64 = 8;
/// The most blocks that are read ahead of a reader.
const AHEAD_MAX: u64 = 64;

/// The last reads of some files. Each file has one place, and may share it with others.
#[derive(Default)]
pub(super) struct ReadAhead([Mutex<SequentialRead>; FILES]);

#[derive(Default)]
struct SequentialRead {
    file: u64,
    /// The bytes that were read in a row.
    read: Range<u64>,
    /// The blocks below this one were read ahead.
    ahead: u64,
}

impl ReadAhead {
    /// Notes a read of some bytes. Returns the blocks to read ahead: at most as many as were read in a row.
    pub fn after(&self, file: u64, read: Range<u64>, block_size: u64) -> Range<u64> {
        let mut last = self.0[file as usize % FILES].lock();
        if (last.file, last.read.end) != (file, read.start) {
            *last = SequentialRead { file, read, ahead: 0 };
            return 0..0;
        }
        last.read.end = read.end;
        let next = read.end.div_ceil(block_size);
        let blocks = last.ahead.max(next)..next + AHEAD_MAX.min((read.end - last.read.start) / block_size);
        if blocks.end < blocks.start + STEP {
            return 0..0;
        }
        last.ahead = blocks.end;
        blocks
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_reads_in_a_row_are_read_ahead_and_each_block_once() {
        let read_ahead = ReadAhead::default();
        let read = |file, half: u64| read_ahead.after(file, half * 8..half * 8 + 8, 16);
        let mut ahead = Vec::new();
        for half in 0..2000 {
            ahead.extend(read(1, half));
            assert!(read(2, half * 7 % 100).is_empty());
            assert!(ahead.last().is_none_or(|last| (half / 2..=half / 2 + AHEAD_MAX).contains(last)));
        }
        assert!(ahead.len() > 1000 && ahead.iter().copied().eq(STEP..STEP + ahead.len() as u64));
        assert!(read(1, 5000).is_empty() && read(1, 5001).is_empty());
    }
}
