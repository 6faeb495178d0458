//! Decides how a page is relocated so that none of its records lie in an extent that is being cleaned.
//!
//! A page is read from its chain: deltas, newest first, down to an image. If the image lies in the extent, the whole
//! page is appended as a new image. If only deltas do, all deltas of the chain are appended again above the image that
//! stays. Either way the whole old chain is dead, and no read needs an extra step. Copying records verbatim would need
//! an index of relocated records, as large as the page table.

use crate::base::bugs::seeded_bug;
use crate::base::lsn::Lsn;
use crate::engine::checkpoint::freed::LogRange;
use crate::engine::format::patch::Patch;

/// The records to append for a page, so that its extent can be freed.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Relocation {
    /// No record of the page lies in the extent.
    Nothing,
    /// Append the whole page as a new image.
    Image,
    /// Append these deltas again, oldest first. They apply to the page's image at `base`, which stays in place.
    Deltas { base: Lsn, deltas: Vec<ChainLink> },
}

/// The records from which a page is read.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Chain {
    /// The page's deltas, newest first.
    pub deltas: Vec<ChainLink>,
    pub image: Lsn,
}

/// A delta of a chain.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ChainLink {
    pub lsn: Lsn,
    pub patch: Patch,
}

/// The approximate size of a record without its payload.
const RECORD_OVERHEAD: usize = 80;

pub fn plan(chain: Chain, extent: LogRange, page_size: usize) -> Relocation {
    let within = |lsn: Lsn| extent.from <= lsn && lsn < extent.to;
    seeded_bug!(StraddlingStays: if !within(chain.image) || chain.deltas.iter().any(|d| !within(d.lsn)) {
        return Relocation::Nothing;
    });
    if within(chain.image) {
        return Relocation::Image;
    }
    if !chain.deltas.iter().any(|d| within(d.lsn)) {
        return Relocation::Nothing;
    }
    let bytes: usize = chain.deltas.iter().map(|d| d.patch.payload.len() + RECORD_OVERHEAD).sum();
    if bytes >= page_size {
        return Relocation::Image;
    }
    let Chain { mut deltas, image } = chain;
    deltas.reverse();
    Relocation::Deltas { base: image, deltas }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn chain(deltas: &[(u64, usize)], image: u64) -> Chain {
        let link = |(lsn, len): &(u64, usize)| ChainLink { lsn: Lsn(*lsn), patch: Patch::one(0, &vec![0; *len]) };
        Chain { deltas: deltas.iter().map(link).collect(), image: Lsn(image) }
    }

    #[test]
    fn a_page_is_relocated_only_as_far_as_the_extent_needs() {
        let extent = LogRange { from: Lsn(1000), to: Lsn(2000) };
        let planned = |deltas: &[(u64, usize)], image| match plan(chain(deltas, image), extent, 4096) {
            Relocation::Nothing => "nothing".to_string(),
            Relocation::Image => "image".to_string(),
            Relocation::Deltas { base, deltas } => {
                format!("{:?} over {base}", deltas.iter().map(|d| d.lsn.0).collect::<Vec<_>>())
            }
        };
        for (deltas, image, want) in [
            (&[][..], 999, "nothing"),
            (&[], 1000, "image"),
            (&[], 1999, "image"),
            (&[], 2000, "nothing"),
            (&[(3000, 8), (2000, 8)], 500, "nothing"),
            (&[(3000, 8), (1999, 8)], 500, "[1999, 3000] over 500"),
            (&[(1500, 8)], 500, "[1500] over 500"),
            (&[(3000, 8), (2500, 8)], 1500, "image"),
            (&[(1500, 8), (1400, 5000)], 500, "image"),
        ] {
            assert_eq!(planned(deltas, image), want, "{deltas:?} over {image}");
        }
    }
}
