//! The shared log tail (`Board`): VDL and a copy of the newest durable log, in memory that other processes can read.
//!
//! Only the writer stores to this memory, and it never waits for a reader. A reader copies bytes, and then checks that
//! they were not overwritten meanwhile. The writer may die between any two stores. All loads are relaxed, with fences
//! between them, because only relaxed loads are defined on read-only memory.

use crate::base::bugs::seeded_bug;
use crate::base::lsn::Lsn;
use crate::base::sync::atomic::Ordering::{Acquire, Relaxed, Release};
use crate::base::sync::atomic::{AtomicU64, fence};

/// The indexes of the words in the shared log tail's header. The log follows as a circular buffer: address `a` lies in
/// word `a / 8` modulo the buffer's length.
const LIVENESS_FUTEX: usize = 0;
const BELL: usize = 1;
const VDL: usize = 2;
const FROM: usize = 3;
const TO: usize = 4;
const SYNCHRONOUS: usize = 5;
pub const HEADER_WORDS: usize = 8;

/// The size of a writer's shared log tail, in bytes.
pub const BOARD_BYTES: usize = 8 << 20;

pub struct Board(Box<dyn AsRef<[AtomicU64]> + Send + Sync>);

impl Board {
    /// Wraps memory that is either zeroed or already a writer's shared log tail.
    pub fn over(words: impl AsRef<[AtomicU64]> + Send + Sync + 'static) -> Board {
        Board(Box::new(words))
    }

    /// A log tail for `bytes` of log that only this process can read.
    #[cfg(any(test, feature = "sim"))]
    pub fn private(bytes: usize) -> Board {
        Board::over((0..HEADER_WORDS + bytes / 8).map(|_| AtomicU64::new(0)).collect::<Vec<_>>())
    }

    fn words(&self) -> &[AtomicU64] {
        (*self.0).as_ref()
    }

    /// The words that hold `len` bytes from `at`, as two slices: before and after the ring wraps around.
    fn ring(&self, at: Lsn, len: usize) -> [&[AtomicU64]; 2] {
        let ring = &self.words()[HEADER_WORDS..];
        let (before, after) = ring.split_at((at.0 / 8 % ring.len() as u64) as usize);
        let first = after.len().min(len / 8);
        [&after[..first], &before[..before.len().min(len / 8 - first)]]
    }

    fn load(&self, word: usize) -> Lsn {
        let value = self.words()[word].load(Relaxed);
        fence(Acquire);
        Lsn(value)
    }

    /// The futex word from which members learn that the writer has ended.
    pub fn liveness_futex(&self) -> &AtomicU64 {
        &self.words()[LIVENESS_FUTEX]
    }

    /// The futex word on which members wait for new commits. It changes when VDL advances.
    pub fn bell(&self) -> &AtomicU64 {
        &self.words()[BELL]
    }

    pub fn vdl(&self) -> Lsn {
        self.load(VDL)
    }

    pub fn set_vdl(&self, vdl: Lsn) {
        self.words()[VDL].store(vdl.0, Release);
        self.bell().fetch_add(1, Release);
    }

    /// True if commits wait for the bucket.
    pub fn is_synchronous(&self) -> bool {
        !self.load(SYNCHRONOUS).is_none()
    }

    pub fn set_synchronous(&self, is_on: bool) {
        self.words()[SYNCHRONOUS].store(is_on.into(), Release);
    }

    /// Appends log at or after the end of the shared log tail. The address and the length are multiples of 8.
    pub fn append(&self, at: Lsn, bytes: &[u8]) {
        let words = self.words();
        let end = at + bytes.len() as u64;
        let oldest = Lsn(end.0.saturating_sub((words.len() - HEADER_WORDS) as u64 * 8));
        let from = if self.load(TO) == at { self.load(FROM) } else { at }.max(oldest);
        words[FROM].store(from.0, Relaxed);
        fence(Release);
        let first = from.max(at);
        let mut new = bytes[(first - at) as usize..].as_chunks().0;
        for part in self.ring(first, new.len() * 8) {
            for (word, bytes) in part.iter().zip(new) {
                word.store(u64::from_le_bytes(*bytes), Relaxed);
            }
            new = &new[part.len()..];
        }
        words[TO].store(end.0, Release);
    }

    /// Copies `len` bytes of log from `at`, if the shared log tail has them.
    pub fn read(&self, at: Lsn, len: usize) -> Option<Vec<u8>> {
        let is_kept = || self.load(FROM) <= at;
        if at.0.checked_add(len as u64)? > self.load(TO).0 || !is_kept() {
            return None;
        }
        let mut copy = Vec::with_capacity(len / 8);
        for part in self.ring(at, len) {
            copy.extend(part.iter().map(|word| word.load(Relaxed).to_le_bytes()));
        }
        let copy = copy.into_flattened();
        fence(Acquire);
        seeded_bug!(CopyUnchecked: return Some(copy));
        is_kept().then_some(copy)
    }
}

#[cfg(all(test, not(quorate_loom)))]
mod tests {
    use super::*;

    #[test]
    fn a_board_has_the_newest_unbroken_stretch() {
        let (board, log) = (Board::private(64), (0..=255).collect::<Vec<u8>>());
        for (added, kept) in [(16..40, 16..40), (40..96, 32..96), (96..200, 136..200), (208..224, 208..224)] {
            board.append(Lsn(added.start as u64), &log[added]);
            for (at, len) in (0..240).step_by(8).flat_map(|at| [(at, 8), (at, 16), (at, 64)]) {
                let want = (kept.start <= at && at + len <= kept.end).then(|| log[at..at + len].to_vec());
                assert_eq!(board.read(Lsn(at as u64), len), want, "{len} at {at} of {kept:?}");
            }
        }
    }

    #[test]
    fn a_copy_that_the_writer_overtakes_is_refused() {
        /// The writer goes on at one of the reader's accesses.
        struct Overtaken(Board, AtomicU64);
        impl AsRef<[AtomicU64]> for Overtaken {
            fn as_ref(&self) -> &[AtomicU64] {
                if self.1.fetch_sub(1, Relaxed) == 0 {
                    self.0.append(Lsn(32), &[2; 8]);
                }
                self.0.words()
            }
        }
        for access in 0..8 {
            let board = Board::private(16);
            board.append(Lsn(16), &[1; 16]);
            assert!(
                Board::over(Overtaken(board, access.into())).read(Lsn(16), 16).is_none_or(|bytes| bytes == [1; 16])
            );
        }
    }

    crate::base::bugs::noticed! {
        CopyUnchecked by a_copy_that_the_writer_overtakes_is_refused
    }
}
