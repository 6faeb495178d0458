//! Bloom filters. Sorted runs store them, so the bits of a key are part of the format.

/// Filter bytes per key. This gives about one false positive in 400 lookups.
pub(crate) const BYTES_PER_KEY: usize = 2;
const PROBES: u64 = 4;

/// The hash of a key, which determines the key's bits in a filter.
#[derive(Clone, Copy)]
pub(crate) struct BloomKey(u64);

/// The finalizer of SplitMix64.
fn mix(word: u64) -> u64 {
    let word = (word ^ word >> 30).wrapping_mul(0xBF58_476D_1CE4_E5B9);
    let word = (word ^ word >> 27).wrapping_mul(0x94D0_49BB_1331_11EB);
    word ^ word >> 31
}

impl BloomKey {
    pub fn of(key: &[u8]) -> BloomKey {
        let (words, rest) = key.as_chunks();
        let hash = words.iter().fold(key.len() as u64, |hash, word| mix(hash ^ u64::from_le_bytes(*word)));
        BloomKey(mix(hash ^ rest.iter().rev().fold(0, |word, byte| word << 8 | u64::from(*byte))))
    }

    /// The key's bits in a filter of `bytes` bytes, each as a byte index and a mask.
    fn probes(self, bytes: usize) -> impl Iterator<Item = (usize, u8)> {
        (0..PROBES).map(move |n| {
            let bit = (u64::from(self.0.wrapping_add(n * (self.0 >> 32)) as u32) * 8 * bytes as u64) >> 32;
            (bit as usize / 8, 1 << (bit % 8))
        })
    }

    /// Sets the key's bits in a filter, which must have at least one byte.
    pub fn add_to(self, filter: &mut [u8]) {
        for (byte, bit) in self.probes(filter.len()) {
            filter[byte] |= bit;
        }
    }

    pub fn may_be_in(self, filter: &[u8]) -> bool {
        self.probes(filter.len()).all(|(byte, bit)| filter.get(byte).is_none_or(|byte| byte & bit != 0))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_bits_of_a_key_stay_as_they_are() {
        for (key, bits) in [
            ("", 0x0000_0000_0000_0001),
            ("key", 0x0400_4000_2000_1000),
            ("12345678", 0x0000_04a4_0000_0000),
            ("more than two words", 0x0000_0000_0030_0000),
        ] {
            let mut filter = [0; 8];
            BloomKey::of(key.as_bytes()).add_to(&mut filter);
            assert_eq!(u64::from_le_bytes(filter), bits, "{key}");
        }
    }

    #[test]
    fn a_filter_has_its_keys_and_few_others() {
        let key = |n: u32| BloomKey::of(&n.to_be_bytes());
        let mut filter = [0; 256 * BYTES_PER_KEY];
        (0..256).for_each(|n| key(n).add_to(&mut filter));
        assert!((0..256).all(|n| key(n).may_be_in(&filter)));
        assert!((256..10_256).filter(|n| key(*n).may_be_in(&filter)).count() < 50);
    }
}
