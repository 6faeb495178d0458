//! The content of an MTR before it is logged: changes to pages, and the page versions that it expects.

use crate::base::lsn::{Lsn, PageId, format};
use crate::engine::format::pack;
use crate::engine::format::patch::Patch;
use crate::engine::format::record::RecordKind;
use bytes::Bytes;
use bytes::BytesMut;
use std::collections::BTreeMap;
use std::collections::HashMap;
use std::collections::HashSet;
use std::sync::OnceLock;

/// One change that an MTR makes to a page. The MTR keeps it in its own memory until it is appended.
#[derive(Clone, Debug)]
pub(crate) struct MtrChange {
    pub page: PageId,
    pub what: ChangeKind,
    /// True if the MTR allocated the page, and this is the page's first change.
    pub fresh: bool,
}

#[derive(Clone, Debug)]
pub(crate) enum ChangeKind {
    /// A page of zeros: it was allocated and never written.
    Zero,
    Put(Bytes),
    Patch {
        patch: Patch,
        /// The page's contents after this change and all earlier ones of the MTR, if the caller knows them.
        after: Option<KnownPage>,
    },
    Free,
    /// An image or a delta that the cleaner relocates. Its payload is already compressed.
    Packed(RecordKind, Patch),
}

impl ChangeKind {
    pub fn payload(&self) -> &[u8] {
        match self {
            ChangeKind::Put(image) => image,
            ChangeKind::Patch { patch, .. } | ChangeKind::Packed(_, patch) => &patch.payload,
            ChangeKind::Zero | ChangeKind::Free => &[],
        }
    }

    /// Returns this change with a compressed payload, if that is shorter.
    pub fn packed(self) -> ChangeKind {
        match (pack::pack(self.payload()), self) {
            (Some(payload), ChangeKind::Put(_)) => {
                ChangeKind::Packed(RecordKind::Image, Patch { payload, ..Patch::default() })
            }
            (Some(payload), ChangeKind::Patch { patch, .. }) => {
                ChangeKind::Packed(RecordKind::Delta, Patch { payload, ..patch })
            }
            (_, plain) => plain,
        }
    }
}

/// The contents of a page that a caller has changed in its own memory.
#[derive(Clone, Debug)]
pub(crate) struct KnownPage {
    /// The page version that the caller has read and changed.
    pub seen: Lsn,
    pub bytes: Bytes,
}

/// An MTR that detaches pages counts as freeing space only up to this many bytes. A longer one does other work too.
const DETACHING_MAX: usize = 128 << 10;

/// With [`ReserveUse::IfFreeingMuch`], an MTR must free this many times as much as it writes.
const FREEING_MUCH: usize = 16;

/// When an MTR may use the reserve of a full volume.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) enum ReserveUse {
    /// The MTR may use the reserve if it frees more than it writes, or unlinks pages for later MTRs to free.
    #[default]
    IfFreeing,
    /// The MTR may use the reserve only if it frees far more than it writes. The freed pages are scattered over the
    /// log, so the cleaner could reclaim little of their space.
    IfFreeingMuch,
    /// The MTR may use the reserve if it frees far more than it writes. Otherwise it gets only the part of the reserve
    /// that is kept for merges.
    Merge,
    /// The MTR records that keys are removed. It may use only part of the reserve, and must leave enough space for
    /// rewriting and freeing pages.
    Removal,
    /// The MTR rewrites pages to empty a range of the log, so that the range can be freed. The MTR must leave
    /// `for_cleaner` bytes of space, with which the cleaner relocates the range's other pages.
    Rewrite { for_cleaner: u32 },
}

/// The content of an MTR.
#[derive(Clone, Debug, Default)]
pub(crate) struct MtrContent {
    pub changes: Vec<MtrChange>,
    pub expected: Vec<(PageId, Lsn)>,
    /// The pages that the MTR changes once, without having read them: see [`overwrite`](super::overwrite). The value is
    /// true if the page holds a database's own redo log, and the database has moved on to the next page.
    pub unread: BTreeMap<PageId, bool>,
    /// Pages that the cleaner relocates without a change. Empty for users' MTRs.
    pub moved: HashMap<PageId, RelocatedPage>,
    /// True if the MTR relocates pages out of a range of log that is larger than a frame. Such an MTR must leave enough
    /// free space for the cleaner to empty a single frame.
    pub wide: bool,
    /// The MTR detaches pages: nothing references them afterward, so later MTRs can free them.
    pub detaches: bool,
    pub reserve: ReserveUse,
    /// Whether the MTR's pages are written in small parts and seldom read. Their chains of deltas are then shortened
    /// (folded) only when necessary.
    pub never_folds: bool,
    /// Whether each page image in the MTR owns its whole memory allocation, and will be read soon. Such an image is
    /// cached without a copy, and logged without its zeros.
    pub hands_over_images: bool,
    /// The MTR contains writes that a mount has already acknowledged, and space was set aside for them.
    pub uses_set_aside: bool,
    /// True if the MTR's images are unchanged copies of pages that a fork inherits from its parent. Such pages keep
    /// their version.
    pub copies_inherited: bool,
    /// How often the volume had been rewound when the MTR began.
    pub timeline: u64,
    /// The result of [`MtrContent::packed`], cached while the MTR waits for space.
    pub packed: OnceLock<Vec<Option<Bytes>>>,
}

/// A page that is relocated without changing its version.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RelocatedPage {
    /// The page's version (an LSN) before the relocation, which the relocated records keep.
    pub original_lsn: Lsn,
    /// The address of the page's image, if the MTR leaves the image in place and relocates only the deltas. None if the
    /// MTR contains a new image.
    pub base: Option<Lsn>,
}

/// How many deltas an MTR would add to a page's chain.
#[derive(Clone, Copy, Default)]
pub(crate) struct ChainDepths {
    /// The number of deltas that the MTR adds on top of the page's existing version.
    pub below: usize,
    /// The size, in bytes, of the largest delta that the MTR adds to the page's existing version.
    pub largest: usize,
    /// The largest number of deltas that follow a page image within the MTR itself.
    pub own: usize,
    /// Whether the MTR itself contains the image on which the page's final version is based.
    pub stands_alone: bool,
    now: usize,
    freed: bool,
}

impl MtrContent {
    /// The chain depths of all pages that the MTR patches and does not free. The map is ordered, so that a repeated
    /// simulation reads pages in the same order.
    pub fn depths(&self) -> BTreeMap<PageId, ChainDepths> {
        let mut all: BTreeMap<PageId, ChainDepths> = BTreeMap::new();
        for change in &self.changes {
            let d = all.entry(change.page).or_default();
            match change.what {
                ChangeKind::Zero | ChangeKind::Put(_) => (d.stands_alone, d.now) = (true, 0),
                ChangeKind::Patch { .. } if d.stands_alone => {
                    d.now += 1;
                    d.own = d.own.max(d.now);
                }
                ChangeKind::Patch { ref patch, .. } => {
                    d.below += 1;
                    d.largest = d.largest.max(patch.payload.len());
                }
                ChangeKind::Free => d.freed = true,
                ChangeKind::Packed(..) => unreachable!("relocations are not folded"),
            }
        }
        all.retain(|_, d| (d.below > 0 || d.own > 0) && !d.freed);
        all
    }

    /// Whether the MTR frees space: it frees more bytes of pages than it writes, or detaches pages for later MTRs to
    /// free.
    pub fn frees_space(&self, page_size: usize) -> bool {
        if self.detaches && self.bytes() <= DETACHING_MAX {
            return true;
        }
        let factor = match self.reserve {
            ReserveUse::IfFreeing => 1,
            ReserveUse::IfFreeingMuch | ReserveUse::Merge => FREEING_MUCH,
            ReserveUse::Removal | ReserveUse::Rewrite { .. } => return true,
        };
        let made = self.changes.iter().filter(|c| c.fresh).count();
        // Subtract the pages that the MTR allocates from those that it frees, even if the new pages have no payload.
        let freed = self.freed().len().saturating_sub(made) * page_size;
        self.bytes() * factor < freed
    }

    /// The bytes of all images and patches.
    pub fn bytes(&self) -> usize {
        self.changes.iter().map(|c| c.what.payload().len()).sum()
    }

    /// The compressed payload of each change, or an empty list. An MTR near the maximum length is not compressed, so
    /// that the limit does not depend on the contents.
    pub fn packed(&self, pack: impl Fn(&[u8]) -> Option<Bytes>) -> &[Option<Bytes>] {
        let plain = self.bytes() + 128 * self.changes.len();
        if plain < pack::LEN_MIN || plain as u64 > format::MTR_MAX / 16 * 15 || !self.moved.is_empty() {
            return &[];
        }
        self.all_packed(pack)
    }

    /// Returns the compressed payload of each change. Unlike `packed` it accepts an MTR of any length, so the
    /// compressed MTR must be known to fit.
    pub fn all_packed(&self, pack: impl Fn(&[u8]) -> Option<Bytes>) -> &[Option<Bytes>] {
        let packed = |c: &MtrChange| if self.unread.contains_key(&c.page) { None } else { pack(c.what.payload()) };
        self.packed.get_or_init(|| self.changes.iter().map(packed).collect())
    }

    /// Like `packed`, but only images are shortened, and only by omitting their longest run of zeros.
    pub fn without_zeros(&self) -> &[Option<Bytes>] {
        let packed =
            |c: &MtrChange| if let ChangeKind::Put(image) = &c.what { pack::without_zeros(image) } else { None };
        self.packed.get_or_init(|| self.changes.iter().map(packed).collect())
    }

    /// The pages that the MTR frees.
    pub fn freed(&self) -> HashSet<PageId> {
        self.changes.iter().filter(|c| matches!(c.what, ChangeKind::Free)).map(|c| c.page).collect()
    }

    /// The page after all changes of the MTR, if the caller knows it and the MTR is applied to the version `before`.
    pub fn known(&self, page: PageId, before: Lsn) -> Option<Bytes> {
        match &self.changes.iter().rfind(|c| c.page == page)?.what {
            ChangeKind::Patch { after: Some(known), .. } => (known.seen == before).then(|| known.bytes.clone()),
            _ => None,
        }
    }

    /// The page after all changes of the MTR, made from the version before it.
    pub fn folded(&self, page: PageId, before: Bytes) -> Bytes {
        let mut now = BytesMut::from(before);
        for change in self.changes.iter().filter(|c| c.page == page) {
            match &change.what {
                ChangeKind::Zero => now.fill(0),
                ChangeKind::Put(image) => now.copy_from_slice(image),
                ChangeKind::Patch { patch, .. } => patch.apply(&mut now),
                ChangeKind::Free => (),
                ChangeKind::Packed(..) => unreachable!("relocations are not folded"),
            }
        }
        now.freeze()
    }

    /// Panics if one of the MTR's changes does not fit its page, because reading the page would then fail. Relocated
    /// deltas are not checked: they are copies of existing records, and a damaged one should fail only the reads of its
    /// page.
    #[inline]
    pub fn assert_fits(&self, page_size: usize) {
        for change in &self.changes {
            match &change.what {
                ChangeKind::Put(image) => assert!(image.len() == page_size, "an image is as long as a page"),
                ChangeKind::Patch { patch, .. } => {
                    assert!(patch.end() <= page_size || !self.moved.is_empty(), "a delta lies within its page");
                }
                ChangeKind::Zero | ChangeKind::Free | ChangeKind::Packed(..) => (),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[should_panic(expected = "a delta lies within its page")]
    fn a_delta_past_the_end_of_its_page_is_not_appended() {
        let volume = crate::engine::writer::lifecycle::open::OpenVolume::temporary(&Default::default()).unwrap();
        let patch = Patch::one(volume.writer.geometry.page_size - 1, &[1, 2]);
        let change = MtrChange { page: PageId::ROOT, what: ChangeKind::Patch { patch, after: None }, fresh: false };
        volume.writer.append(&MtrContent { changes: vec![change], ..MtrContent::default() }).unwrap();
    }
}
