//! A page version in the cache. Small patches are applied when the version is read, so that a commit copies no page.

use crate::base::lsn::Lsn;
use crate::engine::format::chain_steps::ChainSteps;
use crate::engine::format::patch::Patch;
use crate::engine::format::record::{RecordFields, RecordKind};
use bytes::Bytes;
use std::sync::Arc;

/// A cached page's deltas are kept as unapplied patches as long as they take at most 1/`UNAPPLIED_SHARE` of the page
/// size.
const UNAPPLIED_SHARE: usize = 4;
/// The memory that an unapplied patch uses in addition to its payload.
const PATCH_OVERHEAD: usize = 96;
/// The number of equal parts into which [`ChangedParts`] divides a page.
const PARTS: usize = 512;

/// A version of a page, or a node of the page table. The cache finds it by the address of its record.
#[derive(Clone)]
pub struct CachedPage<C = PageContents> {
    pub contents: C,
    /// If the cleaner relocated the record, this is its original address, which callers still use as the page's
    /// version. Otherwise 0.
    pub original_lsn: Lsn,
    /// The address of the chain's image, if known.
    pub base: Lsn,
    /// The number of deltas in the page's chain, up to and including this version.
    pub depth: u8,
    /// The distances between the records of the page's chain, from this version down to the image. Empty if they are
    /// unknown.
    pub steps: ChainSteps,
    /// The parts of the page in which this version may differ from its image.
    pub changed: ChangedParts,
}

impl CachedPage {
    /// A cached version for the image record at `lsn`.
    pub fn image(lsn: Lsn, bytes: Bytes, original_lsn: Lsn) -> CachedPage {
        let (steps, changed) = Default::default();
        CachedPage { contents: bytes.into(), original_lsn, base: lsn, depth: 0, steps, changed }
    }
}

/// The facts about the chain of a page version, without the page's contents.
pub type KnownChain = CachedPage<()>;

impl<C> CachedPage<C> {
    /// A copy of this page version with the same information about its chain, but with other contents.
    pub fn with<D>(&self, contents: D) -> CachedPage<D> {
        let CachedPage { original_lsn, base, depth, steps, changed, .. } = *self;
        CachedPage { contents, original_lsn, base, depth, steps, changed }
    }

    /// Updates the information about the page's chain after `record` was added at `lsn`. `changed` must already include
    /// the parts of the page that `record` changes.
    pub fn ending_at(self, lsn: Lsn, record: &RecordFields) -> CachedPage<C> {
        let RecordFields { original_lsn, depth, .. } = *record;
        let after = CachedPage { original_lsn, depth, steps: record.steps_from(lsn), ..self };
        match record.kind {
            RecordKind::Image => CachedPage { base: lsn, changed: ChangedParts::default(), ..after },
            _ => after,
        }
    }
}

/// A cached page's contents: the bytes of an earlier version, and the patches not yet applied to them.
#[derive(Clone)]
pub struct PageContents {
    bytes: Bytes,
    unapplied: Option<Arc<Unapplied>>,
}

struct Unapplied {
    patch: Patch,
    before: Option<Arc<Unapplied>>,
    /// The memory, in bytes, of this patch and of the page's earlier patches that are not applied yet.
    memory: usize,
}

impl Unapplied {
    fn apply(&self, page: &mut [u8]) {
        if let Some(before) = &self.before {
            before.apply(page);
        }
        self.patch.apply(page);
    }
}

impl From<Bytes> for PageContents {
    fn from(bytes: Bytes) -> PageContents {
        PageContents { bytes, unapplied: None }
    }
}

impl PageContents {
    /// The page's contents after one more patch.
    pub fn patched(self, patch: Patch) -> PageContents {
        let memory = self.memory() - self.bytes.len() + patch.payload.len() + PATCH_OVERHEAD;
        let unapplied = Some(Arc::new(Unapplied { patch, before: self.unapplied, memory }));
        let after = PageContents { bytes: self.bytes, unapplied };
        if memory > after.bytes.len() / UNAPPLIED_SHARE { after.into_bytes().into() } else { after }
    }

    /// Whether [`into_bytes`](PageContents::into_bytes) needs no copy.
    pub fn is_applied(&self) -> bool {
        self.unapplied.is_none()
    }

    #[inline(always)]
    pub fn into_bytes(self) -> Bytes {
        if self.is_applied() { self.bytes } else { self.to_patched() }
    }

    fn to_patched(&self) -> Bytes {
        let mut page = self.bytes.to_vec();
        if let Some(patches) = &self.unapplied {
            patches.apply(&mut page);
        }
        page.into()
    }

    /// The bytes of memory that the page's contents use. Bytes shared with other versions count in full.
    pub fn memory(&self) -> usize {
        self.bytes.len() + self.unapplied.as_ref().map_or(0, |patches| patches.memory)
    }
}

/// The parts of a page that deltas have touched, one bit for each.
#[derive(Clone, Copy, Default)]
pub struct ChangedParts([u64; PARTS / 64]);

impl ChangedParts {
    pub fn add(&mut self, patch: &Patch, page_size: usize) {
        let shift = (page_size / PARTS).trailing_zeros();
        patch.each_range(|range| {
            let parts = range.start >> shift..(range.end + (1 << shift) - 1) >> shift;
            for part in parts {
                self.0[part / 64] |= 1 << (part % 64);
            }
        });
    }

    /// The total size of the page's changed parts, in bytes.
    pub fn bytes(&self, page_size: usize) -> usize {
        self.0.iter().map(|bits| bits.count_ones() as usize).sum::<usize>() * (page_size / PARTS)
    }

    /// A single patch that turns the image at the start of the page's chain into `page`.
    pub fn patch(&self, page: &[u8]) -> Option<Patch> {
        let size = page.len() / PARTS;
        let mut ranges = Vec::<(u32, &[u8])>::new();
        for from in (0..PARTS).filter(|part| self.0[part / 64] >> (part % 64) & 1 == 1).map(|part| part * size) {
            match ranges.last_mut().filter(|(at, bytes)| *at as usize + bytes.len() == from) {
                Some((at, bytes)) => *bytes = &page[*at as usize..from + size],
                None => ranges.push((from as u32, &page[from..from + size])),
            }
        }
        Patch::several(page.len() as u32, &ranges).ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn late_and_merged_patches_give_the_same_page(all in prop::collection::vec((0..4096usize, 0..300usize, any::<u8>()), 0..40)) {
            let mut image = vec![7; 4096];
            let (mut want, mut contents) = (image.clone(), PageContents::from(Bytes::from(image.clone())));
            let (mut changed, mut bytes_max) = (ChangedParts::default(), 0);
            for (at, len, byte) in all {
                let patch = Patch::one(at as u32, &vec![byte; len.min(4096 - at)]);
                patch.apply(&mut want);
                changed.add(&patch, 4096);
                contents = contents.patched(patch);
                bytes_max += len + 16;
                prop_assert!(contents.memory() <= 5120 && changed.bytes(4096) <= bytes_max);
            }
            changed.patch(&want).unwrap().apply(&mut image);
            prop_assert!(contents.into_bytes() == want && image == want);
        }
    }
}
