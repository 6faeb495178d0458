//! Finds the bytes in which two versions of a page differ, because only they are logged.

/// Ranges that are closer than this become one, since each range takes as many bytes in its record.
const NEAR: usize = 8;
/// Bytes that are compared at once.
const STRIDE: usize = 256;
/// Within a stride that differs, bytes are compared a word at a time. Differences within a word are near.
pub(crate) const WORD: usize = size_of::<u64>();

/// The ranges in which the versions differ, in order: where each begins and ends. Both versions have the same length,
/// which is a multiple of [`WORD`].
pub(crate) fn ranges(old: &[u8], new: &[u8]) -> Vec<(usize, usize)> {
    debug_assert!(old.len() == new.len() && old.len().is_multiple_of(WORD));
    let mut all: Vec<(usize, usize)> = Vec::new();
    for (i, (a, b)) in old.chunks(STRIDE).zip(new.chunks(STRIDE)).enumerate() {
        if a == b {
            continue;
        }
        for (j, (a, b)) in a.as_chunks().0.iter().zip(b.as_chunks().0).enumerate() {
            let bits = u64::from_le_bytes(*a) ^ u64::from_le_bytes(*b);
            if bits == 0 {
                continue;
            }
            let word = i * STRIDE + j * WORD;
            let from = word + bits.trailing_zeros() as usize / 8;
            let to = word + WORD - bits.leading_zeros() as usize / 8;
            match all.last_mut() {
                Some(last) if from < last.1 + NEAR => last.1 = to,
                _ => all.push((from, to)),
            }
        }
    }
    all
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn differences_that_are_close_become_one() {
        let old = [0; 256];
        let changed = |at: &[usize]| {
            let mut new = old;
            at.iter().for_each(|at| new[*at] = 1);
            ranges(&old, &new)
        };
        assert_eq!(changed(&[]), []);
        assert_eq!(changed(&[0]), [(0, 1)]);
        assert_eq!(changed(&[63, 64, 255]), [(63, 65), (255, 256)]);
        assert_eq!(changed(&[10, 18]), [(10, 19)]);
        assert_eq!(changed(&[10, 19]), [(10, 11), (19, 20)]);
    }

    proptest! {
        #[test]
        fn the_ranges_make_the_new_version_from_the_old_one(
            old in prop::collection::vec(0u8..3, 304), new in prop::collection::vec(0u8..3, 304), same in 0usize..304,
        ) {
            let new = [&old[..same], &new[same..]].concat();
            let mut made = old.clone();
            let all = ranges(&old, &new);
            all.iter().for_each(|(from, to)| made[*from..*to].copy_from_slice(&new[*from..*to]));
            prop_assert_eq!(made, new);
            prop_assert!(all.windows(2).all(|two| two[0].1 + NEAR <= two[1].0));
        }
    }
}
