//! Keyed digests of pages. A digest shows which 128-byte pieces a new version changes, without needing the old version.
//!
//! A piece's hash is the top 72 bits of the sum of `key[i] * word[i]` modulo 2^128, over its words of 32 bits. That is
//! Dietzfelbinger's multiply-shift scheme for vectors: two different pieces have the same hash under at most one key in
//! 2^71. A page has at most 512 pieces. So a write of a page loses a change with a chance of at most 2^-62, whatever the
//! data is, as long as its author does not know the key. Neither keys nor hashes leave the process's memory.

use std::sync::Arc;

/// The number of bytes of a page that each hash in its digest covers.
const PIECE: usize = 128;
const WORDS: usize = PIECE / size_of::<u32>();
const HASH_BYTES: usize = 9;

/// The secret key for all digests of one open volume.
pub struct DigestKey([u128; WORDS]);

/// A page's digest: one hash for each 128 bytes of the page.
#[derive(Clone)]
pub struct Digest(Arc<[[u8; HASH_BYTES]]>);

impl DigestKey {
    pub fn random() -> Result<DigestKey, getrandom::Error> {
        let mut bytes = [[0; size_of::<u128>()]; WORDS];
        getrandom::fill(bytes.as_flattened_mut())?;
        Ok(DigestKey(bytes.map(u128::from_le_bytes)))
    }

    pub fn digest(&self, page: &[u8]) -> Digest {
        let (pieces, rest) = page.as_chunks();
        assert!(rest.is_empty(), "a page is whole pieces");
        Digest(pieces.iter().map(|piece| self.hash(piece)).collect())
    }

    fn hash(&self, piece: &[u8; PIECE]) -> [u8; HASH_BYTES] {
        let mut sum = 0u128;
        for (key, word) in self.0.iter().zip(piece.as_chunks().0) {
            sum = sum.wrapping_add(key.wrapping_mul(u32::from_le_bytes(*word).into()));
        }
        let [top @ .., _, _, _, _, _, _, _] = sum.to_be_bytes();
        top
    }
}

impl Digest {
    /// The (start, end) ranges of the page in which the two digests differ, in order.
    pub fn differences(&self, other: &Digest) -> Vec<(usize, usize)> {
        let mut all: Vec<(usize, usize)> = Vec::new();
        for from in (0..self.0.len()).filter(|i| self.0[*i] != other.0[*i]).map(|i| i * PIECE) {
            match all.last_mut().filter(|last| last.1 == from) {
                Some(last) => last.1 += PIECE,
                None => all.push((from, from + PIECE)),
            }
        }
        all
    }

    pub fn memory(&self) -> usize {
        size_of_val(&*self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_bit_changes_the_hash_of_its_piece_alone() {
        let key = DigestKey::random().unwrap();
        for fill in [0, 0xFF] {
            let old = [fill; 2 * PIECE];
            for bit in 0..8 * old.len() {
                let mut new = old;
                new[bit / 8] ^= 1 << (bit % 8);
                let from = bit / 8 / PIECE * PIECE;
                assert_eq!(key.digest(&old).differences(&key.digest(&new)), [(from, from + PIECE)]);
            }
        }
    }

    #[test]
    fn the_hash_is_the_top_of_the_sum_and_depends_on_the_key() {
        let key = DigestKey(std::array::from_fn(|i| (i as u128) << 120 | 1 << 55));
        let mut piece = [0; PIECE];
        piece[4] = 2;
        piece[12] = 4;
        assert_eq!(key.hash(&piece), [14, 0, 0, 0, 0, 0, 0, 0, 3]);
        let [first, second] = [(); 2].map(|()| DigestKey::random().unwrap().digest(&[1; 3 * PIECE]));
        assert_eq!(first.differences(&second), [(0, 3 * PIECE)]);
    }
}
