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

/// One change, in the MTR's own memory.
#[derive(Clone, Debug)]
pub(crate) struct MtrChange {
    pub page: PageId,
    pub what: ChangeKind,
    /// The first change of a page that the MTR allocated.
    pub fresh: bool,
}

#[derive(Clone, Debug)]
pub(crate) enum ChangeKind {
    /// A page of zeros: it was allocated and never written.
    Zero,
    Put(Bytes),
    Patch {
        patch: Patch,
        /// The page after all changes of the MTR up to this one, if the caller knows it.
        after: Option<KnownPage>,
    },
    Free,
    /// An image or a delta that the cleaner relocates. Its payload is packed already.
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

    /// The same change with a packed payload, if that is shorter.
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
    /// The version that it has read and changed.
    pub seen: Lsn,
    pub bytes: Bytes,
}

/// An MTR that detaches pages changes at most this many bytes. A longer one does other things, too.
const DETACHING_MAX: usize = 128 << 10;

/// With [`ReserveUse::IfFreeingMuch`] an MTR frees this many times as much as it writes.
const FREEING_MUCH: usize = 16;

/// When an MTR gets the reserve of a full volume.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) enum ReserveUse {
    /// If it frees more than it writes, or detaches pages.
    #[default]
    IfFreeing,
    /// The same, but it must free far more. Its pages lie all over the log, so the cleaner would get little back.
    IfFreeingMuch,
    /// The same, and otherwise it gets the part of the reserve that is kept for merges.
    Merge,
    /// It lists removed keys. It leaves the space that rewrites and frees need.
    Removal,
    /// It empties a unit of the log, and leaves so many bytes to the cleaner for the rest of that.
    Rewrite { for_cleaner: u32 },
}

/// The content of an MTR.
#[derive(Clone, Debug, Default)]
pub(crate) struct MtrContent {
    pub changes: Vec<MtrChange>,
    pub expected: Vec<(PageId, Lsn)>,
    /// Pages with a single change that was made without reading them: see [`overwrite`](super::overwrite).
    /// True for one that a redo log has left.
    pub unread: BTreeMap<PageId, bool>,
    /// Pages that the cleaner relocates without a change. Empty for users' MTRs.
    pub moved: HashMap<PageId, RelocatedPage>,
    /// The cleaner empties more than a frame: such an MTR leaves the space that is needed to empty one frame.
    pub wide: bool,
    /// The MTR detaches pages: nothing leads to them afterwards, so that later MTRs can free them.
    pub detaches: bool,
    pub reserve: ReserveUse,
    /// Its pages are written in small parts and seldom read, so they are folded only where they must be.
    pub never_folds: bool,
    /// Each image is a whole allocation, and will be read soon. It is cached as it is, and logged without its zeros.
    pub hands_over_images: bool,
    /// It has writes that were answered already, and space was set aside for them.
    pub uses_set_aside: bool,
    /// Its images are unchanged pages of a fork's parent, and keep their version.
    pub copies_inherited: bool,
    /// How often the volume had been rewound when the MTR began.
    pub timeline: u64,
    /// See [`MtrContent::packed`]. It is kept while the MTR waits for space.
    pub packed: OnceLock<Vec<Option<Bytes>>>,
}

/// A page that is relocated, and stays the same version.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RelocatedPage {
    /// The version that the new records stand for.
    pub original_lsn: Lsn,
    /// The image that stays where it is, if the MTR contains all deltas above it. None if the MTR contains a new image.
    pub base: Option<Lsn>,
}

/// How many deltas an MTR would add to a page's chain.
#[derive(Clone, Copy, Default)]
pub(crate) struct ChainDepths {
    /// Deltas above the version before the MTR.
    pub below: usize,
    /// Bytes of the largest of these deltas.
    pub largest: usize,
    /// The most deltas above an image that the MTR itself contains.
    pub own: usize,
    /// The page's last version is based on an image in the MTR.
    pub stands_alone: bool,
    now: usize,
    freed: bool,
}

impl MtrContent {
    /// The chains of all pages that the MTR patches and does not free. They are ordered, so that a repeated run reads
    /// pages in the same order.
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
                    (d.below, d.largest) = (d.below + 1, d.largest.max(patch.payload.len()));
                }
                ChangeKind::Free => d.freed = true,
                ChangeKind::Packed(..) => unreachable!("relocations are not folded"),
            }
        }
        all.retain(|_, d| (d.below > 0 || d.own > 0) && !d.freed);
        all
    }

    /// The MTR frees space: it frees pages, and writes less than they hold. Or it detaches pages that later ones free.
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
        // Without changes it takes no log either, as long as no page is made.
        let freed = self.freed().len().saturating_sub(made) * page_size;
        self.bytes() * factor < freed
    }

    /// The bytes of all images and patches.
    pub fn bytes(&self) -> usize {
        self.changes.iter().map(|c| c.what.payload().len()).sum()
    }

    /// The packed payload of each change, or an empty list. An MTR near the limit of its length is not packed, so that
    /// the limit does not depend on the contents.
    pub fn packed(&self, pack: impl Fn(&[u8]) -> Option<Bytes>) -> &[Option<Bytes>] {
        let plain = self.bytes() + 128 * self.changes.len();
        if plain < pack::LEN_MIN || plain as u64 > format::MTR_MAX / 16 * 15 || !self.moved.is_empty() {
            return &[];
        }
        self.all_packed(pack)
    }

    /// The same for an MTR that is known to be short enough once it is packed.
    pub fn all_packed(&self, pack: impl Fn(&[u8]) -> Option<Bytes>) -> &[Option<Bytes>] {
        let packed = |c: &MtrChange| if self.unread.contains_key(&c.page) { None } else { pack(c.what.payload()) };
        self.packed.get_or_init(|| self.changes.iter().map(packed).collect())
    }

    /// The same where only images are packed, and only by leaving out their longest run of zeros.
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

    /// Panics if a read of a page would refuse one of the changes. Relocated deltas are copies of what was read, so a
    /// damaged one stays an error of its page.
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
