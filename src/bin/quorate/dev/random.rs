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
