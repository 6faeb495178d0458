//! Keeps chains short. A page's *chain* is its image and the deltas after it. A page with too many deltas is *folded*:
//! it gets one delta with all changes since its image, or a new image if that delta would be long. Such an image is
//! logged without its longest run of zeros.

use crate::base::lsn::{Lsn, PageId, format};
use crate::engine::format::patch::Patch;
use crate::engine::format::{pack, record};
use crate::engine::page::cache::{PageHead, merged_max};
use crate::engine::page::cached::CachedPage;
use crate::engine::page::summaries::PageSummary;
use crate::engine::writer::append::content::{ChangeKind, MtrChange, MtrContent};
use crate::engine::writer::append::overwrite::{self, Overwrite};
use crate::engine::writer::append::packer::Packer;
use crate::engine::writer::append::prepare::{AppendError, ByPage};
use crate::engine::writer::shared::WriterCore;
use bytes::{Bytes, BytesMut};

/// When a cached page has this many deltas after its image, its chain is shortened (*folded*) to one delta or a new
/// image.
const DEPTH_TARGET: u8 = 8;
/// The length at which a chain of small deltas is shortened, in place of `DEPTH_TARGET`. Deltas are small if this many
/// of them take at most three quarters of an image. Inserts into tables are an example.
///
/// With 8, commits of 16 threads on RAM disks are about a sixth slower. With 30 they are a little faster, but an
/// uncached page takes 31 reads.
const DEPTH_SMALL: u8 = 16;

/// The number of deltas at which a cached page's chain is replaced by a shorter one, if its largest new delta has
/// `delta` bytes.
pub fn depth_target(page_size: u64, delta: usize) -> u8 {
    let all = u64::from(DEPTH_SMALL) * record::encoded_len(delta, true);
    if all <= page_size / 4 * 3 { DEPTH_SMALL } else { DEPTH_TARGET }
}

/// The maximum number of deltas in a page's chain. At this length the chain is shortened (*folded*), even if the page
/// is not cached and must be read first.
pub const DEPTH_MAX: u8 = 32;
const _: () = assert!(crate::engine::page::cache::CHAIN_MAX >= DEPTH_MAX as usize);

/// The maximum bytes that one MTR spends on shortening chains of deltas that could still grow longer. The limit ensures
/// that small patches to many cached pages still fit into one MTR.
const FOLDED_MAX: u64 = format::MTR_MAX / 4;

/// The combined result of all changes that an MTR makes to one page. It is logged as one record instead of the separate
/// changes.
pub struct Folded {
    /// The page version that the MTR's changes were applied to. None if the MTR contains the whole page.
    over: Option<Lsn>,
    /// The page's contents after the MTR, if they are completely known.
    pub page: Option<Bytes>,
    pub record: FoldedRecord,
    /// The record's compressed payload, if compression shortens it.
    pub packed: Option<Bytes>,
    pub summary: Option<Box<CachedPage<PageSummary>>>,
}

/// The single record that replaces all changes of an MTR to one page.
pub enum FoldedRecord {
    Image(Bytes),
    /// One delta that holds all changes since the page's existing image, which lies at `base`.
    Merged {
        base: Lsn,
        patch: Patch,
    },
    /// An ordinary delta, which applies on top of the page's newest record.
    Delta(Patch),
    /// The page needs no record.
    Unchanged,
}

impl Folded {
    fn new(core: &WriterCore, packer: &Packer, over: Option<Lsn>, page: Option<Bytes>, record: FoldedRecord) -> Folded {
        let packed = match &record {
            FoldedRecord::Merged { patch, .. } | FoldedRecord::Delta(patch) => {
                if packer.packs(core) {
                    packer.pack(core, &patch.payload)
                } else {
                    None
                }
            }
            FoldedRecord::Image(image) if packer.packs(core) => packer.pack(core, image),
            FoldedRecord::Image(image) => pack::without_zeros(image),
            FoldedRecord::Unchanged => None,
        };
        Folded { over, packed, page, record, summary: None }
    }

    /// Whether this combined record for a page was computed from the page version `before`.
    pub fn is_over(&self, before: Option<PageHead>) -> bool {
        self.over.is_none_or(|lsn| before.is_some_and(|h| h.lsn == lsn))
    }
}

/// Folds each page whose chain the MTR would make too long: its changes are replaced by one image or one cumulative
/// delta.
pub fn fold(
    core: &WriterCore,
    packer: &Packer,
    content: &MtrContent,
    heads: &ByPage<Option<PageHead>>,
) -> Result<ByPage<Folded>, AppendError> {
    let mut all = ByPage::default();
    if !content.moved.is_empty() {
        return Ok(all);
    }
    for change in &content.changes {
        let Some(is_last) = content.unread.get(&change.page) else { continue };
        let head = heads.get(&change.page).copied().flatten();
        all.extend(shortened(core, packer, change, *is_last, head).map(|folded| (change.page, folded)));
    }
    let mut spare = FOLDED_MAX;
    let size = u64::from(core.geometry.page_size);
    for (page, depths) in content.depths() {
        let head = heads.get(&page).copied().flatten();
        let below = if depths.below > 0 { head } else { None };
        let unknown = below.is_some_and(|h| h.deeper);
        let over_head = below.map_or(0, |h| usize::from(h.depth)) + depths.below;
        let must = unknown || over_head.max(depths.own) >= usize::from(DEPTH_MAX);
        let wanted = !content.never_folds && below.is_some_and(|h| h.depth >= depth_target(size, depths.largest));
        if !must && (!wanted || spare < size) || all.contains_key(&page) {
            continue;
        }
        let folded = if depths.stands_alone {
            let after = content.folded(page, BytesMut::zeroed(size as usize).freeze());
            Folded::new(core, packer, None, Some(after.clone()), FoldedRecord::Image(after))
        } else {
            let Some(head) = head else { continue };
            if must && head.lsn >= core.log_buffer.published() {
                // Another thread has reserved the page's newest record but not encoded it, so it cannot be read yet.
                return Err(AppendError::Again);
            }
            let cached = core.reads.pages.cached(head.lsn);
            let after = match (content.known(page, head.lsn), &cached) {
                (Some(after), _) => after,
                (None, Some(cached)) => content.folded(page, cached.contents.clone().into_bytes()),
                (None, None) if must => content.folded(page, core.reads.pages.version(page, head)?),
                (None, None) => continue,
            };
            // Some MTRs write their pages in small parts. For such an MTR, log an image rather than a cumulative delta,
            // because an image stays short when the cleaner relocates it.
            let merged = match cached {
                Some(cached) if !content.never_folds => merged_delta(&cached, content, page, &after),
                _ => None,
            };
            Folded::new(core, packer, Some(head.lsn), Some(after.clone()), merged.unwrap_or(FoldedRecord::Image(after)))
        };
        spare = spare.saturating_sub(size);
        all.insert(page, folded);
    }
    Ok(all)
}

/// Chooses a shorter record for a change that was made without reading its page.
fn shortened(
    core: &WriterCore,
    packer: &Packer,
    change: &MtrChange,
    is_last: bool,
    head: Option<PageHead>,
) -> Option<Folded> {
    let pages = &core.reads.pages;
    let over = head.map(|head| head.lsn);
    let known = over.and_then(|lsn| pages.summaries.get(lsn));
    let (page, Overwrite { record, summary }) = match &change.what {
        ChangeKind::Put(new) => {
            let cached = over.and_then(|lsn| pages.cached(lsn));
            (Some(new.clone()), overwrite::of_page(new, pages.summaries.digest(new), cached, known))
        }
        ChangeKind::Patch { patch, .. } => {
            (None, overwrite::of_redo(patch, is_last, core.geometry.page_size as usize, head?, known)?)
        }
        _ => return None,
    };
    #[cfg(feature = "sim")]
    if let Some(head) = head
        && core.options.checks_overwrites
    {
        assert_same(pages, change, head, &record);
    }
    Some(Folded { summary: summary.map(Box::new), ..Folded::new(core, packer, over, page, record) })
}

/// A simulator check: reads the actual page, and panics unless the shortened record has the same effect as the original
/// change. The read may fail because of simulated faults.
#[cfg(feature = "sim")]
fn assert_same(pages: &crate::engine::page::cache::Pages, change: &MtrChange, head: PageHead, record: &FoldedRecord) {
    let patched = |below: PageHead, patch: &Patch| {
        let mut page = pages.read_uncached(change.page, below, Vec::new()).ok()?.to_vec();
        patch.apply(&mut page);
        Some(page)
    };
    let logged = match record {
        FoldedRecord::Image(image) => Some(image.to_vec()),
        FoldedRecord::Merged { base, patch } => patched(PageHead::image(*base), patch),
        FoldedRecord::Delta(patch) => patched(head, patch),
        FoldedRecord::Unchanged => patched(head, &Patch::default()),
    };
    let written = match &change.what {
        ChangeKind::Patch { patch, .. } => patched(head, patch),
        image => Some(image.payload().to_vec()),
    };
    assert!(logged.zip(written).is_none_or(|(a, b)| a == b), "the record of page {} loses a change", change.page);
}

/// One cumulative delta from the cached page's image to its contents after the MTR. None if that delta is too long.
fn merged_delta(before: &CachedPage, content: &MtrContent, page: PageId, after: &[u8]) -> Option<FoldedRecord> {
    let mut changed = before.changed;
    for change in content.changes.iter().filter(|c| c.page == page) {
        let ChangeKind::Patch { patch, .. } = &change.what else { return None };
        changed.add(patch, after.len());
    }
    let is_short = !before.base.is_none() && changed.bytes(after.len()) <= merged_max(after.len());
    if !is_short {
        return None;
    }
    Some(FoldedRecord::Merged { base: before.base, patch: changed.patch(after)? })
}
