//! The random numbers of the tests. None comes from the clock, so each run can be repeated. The unit tests use this
//! file, too.

use std::env::VarError;

/// The seed of this run: `QUORATE_SEED`, or 1. Child processes inherit the variable.
pub fn seed() -> u64 {
    let seed = match std::env::var("QUORATE_SEED") {
        Err(VarError::NotPresent) => Some(1),
        text => text.ok().and_then(|text| text.parse().ok()),
    };
    let seed = seed.expect("QUORATE_SEED must be a whole number from 0 to 2^64 - 1");
    println!("QUORATE_SEED={seed}");
    seed
}

/// A xorshift generator.
pub struct Random(u64);

impl Random {
    /// The same numbers in every run. Seeds that lie close together give unrelated ones.
    pub fn new(seed: u64) -> Random {
        let mixed = (seed ^ 0x9E37_79B9_7F4A_7C15).wrapping_mul(0xBF58_476D_1CE4_E5B9);
        Random((mixed ^ mixed >> 29).wrapping_mul(0x94D0_49BB_1331_11EB) | 1)
    }

    /// The numbers of this run's [`seed`].
    pub fn seeded() -> Random {
        Random::stream(0)
    }

    /// Other numbers of this run's seed for each `stream`, for a test with several generators.
    pub fn stream(stream: u64) -> Random {
        Random::new(Random::new(seed()).0.wrapping_add(stream))
    }

    pub fn next(&mut self) -> u64 {
        self.0 ^= self.0 << 13;
        self.0 ^= self.0 >> 7;
        self.0 ^= self.0 << 17;
        self.0
    }

    pub fn below(&mut self, n: u64) -> u64 {
        self.next() % n
    }

    /// An index into a collection of `len` elements.
    #[cfg_attr(not(feature = "fuzzing"), allow(dead_code, reason = "the corpus uses it"))]
    pub fn index(&mut self, len: usize) -> usize {
        self.below(len as u64) as usize
    }
}

#[test]
fn near_seeds_and_streams_begin_with_unrelated_numbers() {
    let kinds: [fn(u64) -> Random; 2] = [Random::new, Random::stream];
    for kind in kinds {
        let firsts: std::collections::BTreeSet<u64> = (0..32).map(|n| kind(n).next() >> 16).collect();
        assert_eq!(firsts.len(), 32);
        assert_eq!(kind(7).next(), kind(7).next());
    }
}
