//! The overlay: which pages changed since the last checkpoint, and where the records of their versions lie. Old
//! versions stay as long as a read at VDL or an open view needs them.

use crate::base::bugs::seeded_bug;
use crate::base::locks::RwLock;
use crate::base::lsn::{Lsn, PageId};
use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

/// One layer of the overlay. Appends fill it until a checkpoint freezes it; then it is only read.
pub struct Layer {
    shards: Vec<Shard>,
    pages: AtomicUsize,
    versions: AtomicUsize,
}

/// One version of a page.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct PageVersion {
    /// The address of the version's record.
    pub lsn: Lsn,
    /// The address of the image that begins this version's chain; `Lsn::NONE` if it is not known.
    pub base: Lsn,
    /// The number of deltas in the page's chain, up to and including this version.
    pub depth: u8,
    /// The record frees the page.
    pub free: bool,
}

const SHARDS: usize = 64;

type ShardMap = HashMap<PageId, Versions, foldhash::fast::FixedState>;

/// A page's versions, oldest first. Nearly always one or two.
type Versions = Vec<PageVersion>;

/// Approximate bytes of memory that one page takes in a layer, for `health` and the overlay's limit.
const ENTRY_BYTES: usize = 80;

/// A shard of a layer's pages. It has its own cache lines, because taking a read lock writes to them.
#[repr(align(64))]
struct Shard {
    map: RwLock<ShardMap>,
    /// True if the shard has any pages. Lookups skip the lock of an empty shard, because most reads are of pages that
    /// are not in the overlay.
    any: AtomicBool,
}

impl Layer {
    pub fn new() -> Layer {
        let map = || RwLock::new(ShardMap::with_hasher(foldhash::fast::FixedState::with_seed(0)));
        let shard = || Shard { map: map(), any: AtomicBool::new(false) };
        Layer {
            shards: (0..SHARDS).map(|_| shard()).collect(),
            pages: AtomicUsize::new(0),
            versions: AtomicUsize::new(0),
        }
    }

    fn shard(&self, page: PageId) -> &Shard {
        // The multiplication spreads pages over the shards even if their ids are evenly spaced.
        &self.shards[(page.0.wrapping_mul(0x9E37_79B9_7F4A_7C15) >> 58) as usize % SHARDS]
    }

    /// The page's newest version, even if its MTR is not yet visible to readers.
    pub fn newest(&self, page: PageId) -> Option<PageVersion> {
        self.find(page, |v| v.last().copied())
    }

    /// The page's newest version below the LSN that the closure `at` returns. `at` is called under the shard's lock, so
    /// no version is added or dropped between that call and the lookup. If the LSN were obtained earlier, the matching
    /// version might already be dropped, unless a view pins it.
    pub fn below(&self, page: PageId, at: impl FnOnce() -> Lsn) -> Option<PageVersion> {
        self.find(page, |v| {
            let at = at();
            v.iter().rev().find(|v| v.lsn < at).copied()
        })
    }

    #[inline]
    fn find(&self, page: PageId, which: impl FnOnce(&Versions) -> Option<PageVersion>) -> Option<PageVersion> {
        let shard = self.shard(page);
        // A lookup skips the lock of an empty shard, and still cannot miss a page version that it needs. A thread needs
        // a version only after it has seen the version's MTR published, or while it holds the append lock. In both
        // cases `push` has already added the version.
        if !shard.any.load(Ordering::Acquire) {
            return None;
        }
        shard.map.read().get(&page).and_then(which)
    }

    /// Adds a page's newest version, and drops the older versions that no read can ask for. It keeps the newest version
    /// below `vdl`, and the newest below each of `pins`, which are the LSNs of open views in ascending order.
    pub fn push(&self, page: PageId, version: PageVersion, vdl: Lsn, pins: &[Lsn]) {
        let shard = self.shard(page);
        if !shard.any.load(Ordering::Relaxed) {
            shard.any.store(true, Ordering::Release);
        }
        let mut map = shard.map.write();
        let versions = map.entry(page).or_insert_with(|| {
            self.pages.fetch_add(1, Ordering::Relaxed);
            Versions::with_capacity(1)
        });
        assert!(versions.last().is_none_or(|v| v.lsn < version.lsn), "the versions of a page are in order");
        let before = versions.len();
        versions.push(version);
        seeded_bug!(PruneEarly: (vdl, pins) = (Lsn::MAX, [].as_slice()));
        if versions.len() > 2 || before > 0 && versions[1].lsn < vdl {
            prune(versions, vdl, pins);
        }
        self.versions.fetch_add(versions.len().wrapping_sub(before), Ordering::Relaxed);
    }

    /// Drops all page versions at or above `at`. This is called when the volume turns read-only, and from then on shows
    /// only the log below VDL.
    pub fn hide_from(&self, at: Lsn) {
        for shard in &self.shards {
            shard.map.write().retain(|_, versions| {
                versions.retain(|v| v.lsn < at);
                !versions.is_empty()
            });
        }
    }

    /// The newest version below `at` of each page, in order of page.
    pub fn sorted(&self, at: Lsn) -> Vec<(PageId, PageVersion)> {
        let mut all = Vec::with_capacity(self.pages());
        for shard in &self.shards {
            let shard = shard.map.read();
            all.extend(shard.iter().filter_map(|(p, v)| Some((*p, *v.iter().rev().find(|v| v.lsn < at)?))));
        }
        all.sort_unstable_by_key(|(page, _)| *page);
        all
    }

    /// The number of pages in this layer of the overlay.
    pub fn pages(&self) -> usize {
        self.pages.load(Ordering::Relaxed)
    }

    /// The approximate bytes of memory that this layer of the overlay uses.
    pub fn bytes(&self) -> u64 {
        (self.pages() * ENTRY_BYTES + self.versions.load(Ordering::Relaxed) * size_of::<PageVersion>()) as u64
    }
}

/// Drops each page version that has a newer version below VDL, unless a view reads at an LSN between the two.
fn prune(versions: &mut Versions, vdl: Lsn, pins: &[Lsn]) {
    let mut keep = 0;
    for i in 0..versions.len() {
        let next = versions.get(i + 1).map(|n| n.lsn);
        let needed = match next {
            None => true,
            Some(next) if next >= vdl => true,
            Some(next) => {
                let pin = pins.partition_point(|p| *p <= versions[i].lsn);
                pins.get(pin).is_some_and(|p| *p <= next)
            }
        };
        if needed {
            versions[keep] = versions[i];
            keep += 1;
        }
    }
    versions.truncate(keep);
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use std::collections::BTreeMap;

    fn v(lsn: u64) -> PageVersion {
        PageVersion { lsn: Lsn(lsn), base: Lsn::NONE, depth: 0, free: false }
    }

    #[test]
    fn a_version_stays_while_a_read_may_ask_for_it() {
        let layer = Layer::new();
        let p = PageId(1);
        layer.push(p, v(10), Lsn(5), &[]);
        layer.push(p, v(20), Lsn(15), &[]);
        layer.push(p, v(30), Lsn(25), &[Lsn(18)]);
        assert_eq!(layer.below(p, || Lsn(18)), Some(v(10)));
        layer.push(p, v(40), Lsn(35), &[]);
        assert_eq!(
            (layer.below(p, || Lsn(18)), layer.below(p, || Lsn(35)), layer.newest(p)),
            (None, Some(v(30)), Some(v(40)))
        );
        layer.hide_from(Lsn(35));
        assert_eq!(layer.newest(p), Some(v(30)));
    }

    proptest! {
        /// Compares with a map that keeps all versions.
        #[test]
        fn reads_at_vdl_at_pins_and_at_the_tail_agree_with_a_map(steps in prop::collection::vec((0u64..4, 0u64..3, any::<bool>()), 1..80)) {
            let layer = Layer::new();
            let mut model: BTreeMap<(u64, u64), ()> = BTreeMap::new();
            let (mut lsn, mut vdl, mut pins) = (8, 0u64, Vec::<Lsn>::new());
            for (page, lag, pin) in steps {
                lsn += 8;
                layer.push(PageId(page), v(lsn), Lsn(vdl), &pins);
                model.insert((page, lsn), ());
                vdl = vdl.max((lsn + 8).saturating_sub(lag * 16));
                if pin { pins.push(Lsn(vdl)); pins.sort_unstable(); pins.dedup(); }
                for page in 0..4 {
                    for at in pins.iter().copied().chain([Lsn(vdl), Lsn::MAX]) {
                        let want = model.range((page, 0)..(page, at.0)).next_back().map(|((_, l), ())| Lsn(*l));
                        prop_assert_eq!(layer.below(PageId(page), || at).map(|v| v.lsn), want);
                    }
                }
            }
        }
    }
}
