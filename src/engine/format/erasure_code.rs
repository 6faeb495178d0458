//! The two Reed-Solomon codes, over GF(2^8) with the polynomial 0x11D. The first fragments are the data, and the others
//! are parity. `stripe` lays them out on disk.

use crate::base::cold::Cold;

use crate::base::lsn::SLOTS;

/// The size of a cell, the unit of erasure coding, in bytes.
pub const CELL: usize = 4096;
pub type CellBytes = [u8; CELL];

/// One coefficient per source fragment. A code with two sources has 0 as the third.
pub type Factors = [u8; 3];

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum ErasureCode {
    TwoOfSix,
    ThreeOfSix,
}

const TWO_OF_SIX: [Factors; SLOTS] = [[1, 0, 0], [0, 1, 0], [3, 2, 0], [2, 3, 0], [5, 4, 0], [4, 5, 0]];
const THREE_OF_SIX: [Factors; SLOTS] = [[1, 0, 0], [0, 1, 0], [0, 0, 1], [1, 1, 1], [15, 8, 6], [14, 9, 6]];

impl Cold {
    pub(crate) fn code(self) -> Option<ErasureCode> {
        match self {
            Cold::Off => None,
            Cold::TwoPlusFour => Some(ErasureCode::TwoOfSix),
            Cold::ThreePlusThree => Some(ErasureCode::ThreeOfSix),
        }
    }
}

impl ErasureCode {
    /// The number k of data fragments. Any k fragments are enough to recover the data.
    pub fn data(self) -> usize {
        match self {
            ErasureCode::TwoOfSix => 2,
            ErasureCode::ThreeOfSix => 3,
        }
    }

    /// The coefficients that compute `fragment` from the data fragments.
    pub fn encoding(self, fragment: usize) -> Factors {
        match self {
            ErasureCode::TwoOfSix => TWO_OF_SIX[fragment],
            ErasureCode::ThreeOfSix => THREE_OF_SIX[fragment],
        }
    }

    /// The coefficients that recover the data fragment `wanted` from [`data`](Self::data) different `sources`, by
    /// Cramer's rule.
    pub fn decoding(self, wanted: usize, sources: &[usize]) -> Factors {
        let rows = [0, 1, 2].map(|i| sources.get(i).map_or([0, 0, 1], |source| self.encoding(*source)));
        let scale = reciprocal(determinant(rows));
        [0, 1, 2].map(|i| {
            let mut replaced = rows;
            replaced[i] = self.encoding(wanted);
            product(determinant(replaced), scale)
        })
    }
}

/// The number of 8-byte words that erasure coding sums at a time, chosen to fit into the CPU's vector registers.
const WORDS: usize = 32;
const LANE: usize = 8 * WORDS;

/// Multiplies each source cell by its factor in GF(2^8), and writes the sum to `out`.
pub fn combine(factors: Factors, sources: &[&CellBytes], out: &mut CellBytes) {
    #[cfg(target_arch = "x86_64")]
    if is_x86_feature_detected!("avx2") {
        #[target_feature(enable = "avx2")]
        fn with_avx2(factors: Factors, sources: &[&CellBytes], out: &mut CellBytes) {
            by_horner(factors, sources, out);
        }
        // SAFETY: the processor has AVX2.
        #[allow(unsafe_code)]
        return unsafe { with_avx2(factors, sources, out) };
    }
    by_horner(factors, sources, out);
}

/// Horner's rule over the factors' bits needs no tables, and the compiler vectorizes it. Builds without optimization run
/// `while` several times as fast as an iterator.
#[inline(always)]
fn by_horner(factors: Factors, sources: &[&CellBytes], out: &mut CellBytes) {
    let bits = u8::BITS - (factors[0] | factors[1] | factors[2]).leading_zeros();
    for (n, out) in out.as_chunks_mut::<LANE>().0.iter_mut().enumerate() {
        let mut sum = [0; WORDS];
        for bit in (0..bits).rev() {
            for (source, factor) in sources.iter().zip(&factors) {
                if factor >> bit & 1 == 1 {
                    let words: [u64; WORDS] = zerocopy::transmute!(source.as_chunks::<LANE>().0[n]);
                    let mut i = 0;
                    while i < WORDS {
                        sum[i] ^= words[i];
                        i += 1;
                    }
                }
            }
            let mut i = 0;
            while bit > 0 && i < WORDS {
                sum[i] = doubled(sum[i]);
                i += 1;
            }
        }
        *out = zerocopy::transmute!(sum);
    }
}

/// Multiplies each of the eight bytes by 2 in GF(2^8).
#[inline(always)]
fn doubled(bytes: u64) -> u64 {
    let high = bytes & 0x8080_8080_8080_8080;
    (bytes ^ high) << 1 ^ (high - (high >> 7)) & 0x1d1d_1d1d_1d1d_1d1d
}

fn product(a: u8, b: u8) -> u8 {
    (0..8).rev().fold(0, |sum, bit| doubled(sum.into()) as u8 ^ (a * (b >> bit & 1)))
}

/// The multiplicative inverse in GF(2^8), computed as `a` to the power 254.
fn reciprocal(a: u8) -> u8 {
    let power_127 = (0..6).fold(a, |power, _| product(product(power, power), a));
    product(power_127, power_127)
}

fn determinant([a, b, c]: [Factors; 3]) -> u8 {
    let term = |i: usize, j: usize, k: usize| product(a[i], product(b[j], c[k]) ^ product(b[k], c[j]));
    term(0, 1, 2) ^ term(1, 2, 0) ^ term(2, 0, 1)
}
