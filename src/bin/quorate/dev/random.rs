//! Random numbers and bytes for `bench` and `demo`. The same seed gives the same numbers.

/// A xorshift generator.
pub struct Xorshift(u64);

impl Xorshift {
    pub fn new(seed: u64) -> Xorshift {
        Xorshift(seed.wrapping_mul(0x9E37_79B9_7F4A_7C15) | 1)
    }

    pub fn next(&mut self) -> u64 {
        self.0 ^= self.0 << 13;
        self.0 ^= self.0 >> 7;
        self.0 ^= self.0 << 17;
        self.0
    }

    /// An index into a collection of `len` elements. The lowest bits are left out, because they are the least random.
    pub fn index(&mut self, len: usize) -> usize {
        (self.next() >> 16) as usize % len
    }

    /// Fills a buffer with bytes that no disk can compress.
    pub fn fill(&mut self, buffer: &mut [u8]) {
        buffer.chunks_mut(8).for_each(|chunk| chunk.copy_from_slice(&self.next().to_le_bytes()[..chunk.len()]));
    }

    /// Random bytes.
    pub fn bytes(&mut self, len: usize) -> Vec<u8> {
        let mut bytes = vec![0; len];
        self.fill(&mut bytes);
        bytes
    }
}

/// Random bytes without an end.
impl std::io::Read for Xorshift {
    fn read(&mut self, buffer: &mut [u8]) -> std::io::Result<usize> {
        self.fill(buffer);
        Ok(buffer.len())
    }
}

/// A good input with a few bytes changed, added, repeated or cut, in many ways. The seed is `QUORATE_SEED`, or 1.
#[cfg(test)]
pub fn mutations(good: &[u8]) -> impl Iterator<Item = Vec<u8>> {
    use proptest::prelude::*;
    use proptest::sample::Index;
    use proptest::strategy::ValueTree;
    use proptest::test_runner::{RngSeed, TestRunner};
    let seed = std::env::var("QUORATE_SEED").map_or(1, |seed| seed.parse().unwrap());
    println!("QUORATE_SEED={seed}");
    let mut runner = TestRunner::new(ProptestConfig { rng_seed: RngSeed::Fixed(seed), ..ProptestConfig::default() });
    let edits = prop::collection::vec((0..5u8, any::<Index>(), any::<Index>(), any::<u8>()), 0..4);
    let edit = |mut bytes: Vec<u8>, (kind, at, from, byte): (u8, Index, Index, u8)| {
        let at = at.index(bytes.len() + 1);
        let (cut, new) = match kind {
            0 => (1, &[byte][..]),
            1 => (0, std::slice::from_ref(from.get(good))),
            2 => (0, &good[from.index(good.len())..]),
            3 => (1, &[][..]),
            _ => (byte.into(), &[][..]),
        };
        bytes.splice(at..bytes.len().min(at + cut), new.iter().copied());
        bytes
    };
    (0..2000).map(move |_| edits.new_tree(&mut runner).unwrap().current().into_iter().fold(good.to_vec(), edit))
}
