//! Makes the values that the engines write: random bytes, which no engine and no disk can compress.

use crate::peer::PAGE;
use crate::random::Random;

const BYTES: usize = 1 << 20;

/// A buffer of random bytes. Every value is a slice of it, so that making a value takes no time.
pub struct Pool(Vec<u8>);

impl Pool {
    /// Makes the buffer, with the same bytes in every process.
    pub fn new() -> Pool {
        let mut random = Random::new(1);
        Pool((0..(BYTES + PAGE) / 8).flat_map(|_| random.next().to_le_bytes()).collect())
    }

    /// Returns the value of `bytes` bytes that belongs to `seed`.
    pub fn value(&self, seed: u64, bytes: usize) -> &[u8] {
        let at = Random::new(seed).below(BYTES as u64) as usize;
        &self.0[at..at + bytes]
    }

    /// Returns `count` pages with consecutive keys, starting at the key `first`.
    pub fn pages(&self, first: u64, count: u64) -> Vec<(u64, &[u8])> {
        (first..first + count).map(|key| (key, self.value(key, PAGE))).collect()
    }
}
