//! The addresses of a page's chain, stored as *steps*: the distance from each record to the previous one. A delta lists
//! the steps of its chain, so that a reader can read all records in parallel.

use crate::base::lsn::{Lsn, format};
use zerocopy::little_endian::U32;
use zerocopy::{FromBytes, IntoBytes};

/// The distances (*steps*) between the records of a page's chain, from one record back to the page's image, newest
/// first. Empty for an image, or if the distances are unknown.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct ChainSteps {
    count: u8,
    /// The distances between the chain's records, in units of 8 bytes, because an LSN is a multiple of 8. Unused
    /// elements are 0.
    steps: [u32; ChainSteps::MAX],
}

/// The encoded size in bytes of one step, the distance between two records of a chain.
const STEP: usize = size_of::<U32>();

impl ChainSteps {
    /// The maximum number of steps (distances between a chain's records) that a delta lists. A cached page gets a new
    /// image when its chain has one more delta than this.
    pub const MAX: usize = 15;
    pub const NONE: ChainSteps = ChainSteps { count: 0, steps: [0; ChainSteps::MAX] };

    pub fn len(&self) -> usize {
        usize::from(self.count)
    }

    /// The number of bytes that `count` steps (distances between a chain's records) take in a record.
    pub const fn encoded_len(count: usize) -> usize {
        count * STEP
    }

    /// Extends the list of steps (distances between a chain's records) for a new record. `self` is the list of the
    /// previous record, which is delta number `depth` of the chain. The new record lies `distance` bytes after it.
    /// Returns `NONE` if the previous record's steps are unknown, or if the new step would exceed the maximum count or
    /// distance.
    pub fn above(&self, depth: usize, distance: u64) -> ChainSteps {
        match u32::try_from(distance / 8) {
            Ok(step) if step > 0 && self.len() == depth && depth < ChainSteps::MAX => {
                let mut above = ChainSteps { count: self.count + 1, ..ChainSteps::NONE };
                above.steps[0] = step;
                above.steps[1..=depth].copy_from_slice(&self.steps[..depth]);
                above
            }
            _ => ChainSteps::NONE,
        }
    }

    /// The addresses of the chain's earlier records, going back from the record at `from`. The last one is the image.
    pub fn addresses(self, from: Lsn) -> impl Iterator<Item = Lsn> {
        let mut at = from.0;
        (0..self.len()).map(move |i| {
            at = at.saturating_sub(u64::from(self.steps[i]) * 8);
            Lsn(at)
        })
    }

    /// Whether following all steps of the chain backwards from `from` leads to an address that a record can have.
    #[inline]
    pub fn stay_in_log(&self, from: Lsn) -> bool {
        let all: u64 = self.steps[..self.len()].iter().map(|step| u64::from(*step)).sum();
        all * 8 + format::BLOCK_MIN <= from.0
    }

    /// Writes the steps (the distances between a chain's records) to the beginning of `out`, and returns their encoded
    /// length.
    #[inline]
    pub fn encode(&self, out: &mut [u8]) -> usize {
        let len = ChainSteps::encoded_len(self.len());
        for (out, step) in out[..len].as_chunks_mut::<STEP>().0.iter_mut().zip(self.steps) {
            out.copy_from_slice(U32::new(step).as_bytes());
        }
        len
    }

    /// Decodes `count` steps (distances between a chain's records) that lead back from the record at `from`, and also
    /// returns the remaining bytes. Returns `None` if no chain could have such steps.
    pub fn decode(bytes: &[u8], count: usize, from: Lsn) -> Option<(ChainSteps, &[u8])> {
        let (raw, rest) = <[U32]>::ref_from_prefix_with_elems(bytes, count).ok()?;
        let mut steps = ChainSteps { count: count as u8, ..ChainSteps::NONE };
        for (step, raw) in steps.steps.get_mut(..count)?.iter_mut().zip(raw) {
            *step = raw.get();
        }

        let is_possible = count > 0 && raw.iter().all(|step| step.get() > 0) && steps.stay_in_log(from);
        is_possible.then_some((steps, rest))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The steps of a chain with these addresses, newest first.
    fn steps(chain: &[u64]) -> ChainSteps {
        let two = chain.windows(2).rev().enumerate();
        two.fold(ChainSteps::NONE, |steps, (depth, two)| steps.above(depth, two[0] - two[1]))
    }

    #[test]
    fn steps_lead_down_the_chain_that_they_were_made_of() {
        let far = 8 * u64::from(u32::MAX);
        let longest: Vec<u64> = (0..=ChainSteps::MAX as u64).rev().map(|i| 8192 + i * 72).collect();
        for (chain, known) in [
            (&[8192][..], true),
            (&[9000, 8192], true),
            (&[far + 8192, 8192], true),
            (&[far + 8200, 8192], false),
            (&[far + 9000, far + 8200, 8192], false),
            (&longest, true),
            (&[&[20_000], &longest[..]].concat(), false),
        ] {
            let steps = steps(chain);
            let want = if known { &chain[1..] } else { &[] };
            assert_eq!(steps.addresses(Lsn(chain[0])).map(|lsn| lsn.0).collect::<Vec<_>>(), want, "{chain:?}");
            let mut bytes = [7; 64];
            let len = steps.encode(&mut bytes);
            assert_eq!(len, ChainSteps::encoded_len(want.len()));
            if !want.is_empty() {
                assert_eq!(ChainSteps::decode(&bytes, want.len(), Lsn(chain[0])), Some((steps, &bytes[len..])));
            }
        }
        assert_eq!(steps(&[9000, 8192]).above(2, 72), ChainSteps::NONE, "the record has a delta that is not known");
    }

    #[test]
    fn steps_that_no_chain_has_are_refused() {
        for (name, bytes, count, from) in [
            ("no steps", &[1, 0, 0, 0][..], 0, 9000),
            ("a step too few", &[1, 0, 0, 0], 2, 9000),
            ("more steps than any record has", &[1; 64], 16, 1 << 40),
            ("a step to the record itself", &[0; 4], 1, 9000),
            ("a step below the log", &[1, 2, 0, 0], 1, 8192),
        ] {
            assert_eq!(ChainSteps::decode(bytes, count, Lsn(from)), None, "{name}");
        }
    }
}
