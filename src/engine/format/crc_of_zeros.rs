//! Extends a CRC-32 over zeros without reading them. Most of a small commit's block is a filler of zeros.
//!
//! A zero bit multiplies the CRC's register by x, modulo the CRC's polynomial. So any number of zeros is one multiplication
//! by a power of x. In a `u32`, the highest bit is the coefficient of x^0.

/// The polynomial of CRC-32, without its term x^32.
const POLYNOMIAL: u32 = 0xEDB8_8320;
const ONE: u32 = 1 << 31;
/// The longest run of zeros, in 8-byte words, that one multiplication can append to a CRC.
const WORDS_MAX: usize = 512;
/// Entry n is the factor by which a CRC is multiplied to append n zero words.
static FACTORS: [u32; WORDS_MAX + 1] = factors();

const fn times_x(value: u32) -> u32 {
    (value >> 1) ^ (POLYNOMIAL * (value & 1))
}

const fn factors() -> [u32; WORDS_MAX + 1] {
    let mut factors = [ONE; WORDS_MAX + 1];
    let mut power = ONE;
    let mut bits = 1;
    while bits <= WORDS_MAX * 64 {
        power = times_x(power);
        if bits % 64 == 0 {
            factors[bits / 64] = power;
        }
        bits += 1;
    }
    factors
}

fn multiply(left: u32, right: u32) -> u32 {
    let mut product = 0;
    for bit in 0..32 {
        product = times_x(product) ^ (right * (left >> bit & 1));
    }
    product
}

/// Extends `crc` over `words` 8-byte words of zeros.
pub(super) fn extend(crc: u32, mut words: usize) -> u32 {
    let mut register = !crc;
    while words > 0 {
        let step = words.min(WORDS_MAX);
        register = multiply(register, FACTORS[step]);
        words -= step;
    }
    !register
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_result_is_that_of_reading_the_zeros() {
        for crc in [0, 1, 0x9E37_79B9, u32::MAX] {
            let mut hasher = crc32fast::Hasher::new_with_initial(crc);
            for words in 0..=3 * WORDS_MAX {
                assert_eq!(extend(crc, words), hasher.clone().finalize(), "{crc:x} {words}");
                hasher.update(&[0; 8]);
            }
        }
    }
}
