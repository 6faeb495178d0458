//! Chooses the record for a page that is overwritten without being read.
//!
//! The MTR holds the original write, which is always correct. A shorter record replaces it if the cache or a
//! [summary](PageSummary) shows which bytes it changes.

use crate::base::difference;
use crate::base::lsn::Lsn;
use crate::engine::format::patch::Patch;
use crate::engine::page::cache::{PageHead, merged_max};
use crate::engine::page::cached::{CachedPage, KnownChain};
use crate::engine::page::digest::Digest;
use crate::engine::page::summaries::PageSummary;
use crate::engine::writer::append::fold::{DEPTH_MAX, FoldedRecord, depth_target};
use bytes::Bytes;

/// The record to log, and the summary to cache for the new page version.
pub struct Overwrite {
    pub record: FoldedRecord,
    pub summary: Option<CachedPage<PageSummary>>,
}

/// A cumulative delta holds all changes since the page's image, and is logged again at each write. This is its maximum
/// size. For larger changes, logging new images takes less space.
const fn repeated_max(page_size: usize) -> usize {
    page_size / 4
}

/// Chooses the record for a write of a whole page. `digest` describes the new version, and `cached` and `summary` the
/// old one.
pub fn of_page(
    new: &Bytes,
    digest: Option<Digest>,
    cached: Option<CachedPage>,
    summary: Option<CachedPage<PageSummary>>,
) -> Overwrite {
    let (old_digest, folds_left) = match summary.as_ref().map(|summary| &summary.contents) {
        Some(PageSummary::Digest { digest, folds_left }) => (Some(digest), *folds_left),
        _ => (None, 0),
    };
    let by_bytes = cached.map(|old| (old.with(()), difference::ranges(&old.contents.into_bytes(), new)));
    let by_digest = || Some((summary.as_ref()?.with(()), old_digest?.differences(digest.as_ref()?)));
    let (mut chain, ranges) =
        by_bytes.or_else(by_digest).unwrap_or_else(|| (over_image(Lsn::NONE), vec![(0, new.len())]));
    let record = delta(&mut chain, new, &ranges, folds_left > 0).unwrap_or_else(|| FoldedRecord::Image(new.clone()));
    let folds_left = folds_left.saturating_sub(1);
    Overwrite { record, summary: digest.map(|digest| chain.with(PageSummary::Digest { digest, folds_left })) }
}

/// Chooses a delta for the changed `ranges`, and adds them to `chain`. None if an image is better.
fn delta(chain: &mut KnownChain, new: &[u8], ranges: &[(usize, usize)], must_fold: bool) -> Option<FoldedRecord> {
    let bytes: usize = ranges.iter().map(|(from, to)| to - from).sum();
    if bytes == 0 {
        return Some(FoldedRecord::Unchanged);
    }
    if bytes > new.len() / 2 {
        return None;
    }
    let patch = patch_of(new, ranges)?;
    chain.changed.add(&patch, new.len());
    if !must_fold && chain.depth < depth_target(new.len() as u64, patch.payload.len()) {
        return Some(FoldedRecord::Delta(patch));
    }
    let bytes_max = if must_fold { repeated_max(new.len()) } else { merged_max(new.len()) };
    let is_short = !chain.base.is_none() && chain.changed.bytes(new.len()) <= bytes_max;
    if !is_short {
        return None;
    }
    Some(FoldedRecord::Merged { base: chain.base, patch: chain.changed.patch(new)? })
}

/// Chooses the record for a write of one byte range to a page that holds a database's own redo log. The write that
/// fills the page is logged as an image. That keeps the page's chain short for the next time the database reuses the
/// page. None if the page is not written sequentially, or if the page would have to be read first.
pub fn of_redo(
    write: &Patch,
    is_last: bool,
    page_size: usize,
    head: PageHead,
    summary: Option<CachedPage<PageSummary>>,
) -> Option<Overwrite> {
    let (mut chain, old) = match &summary {
        Some(known @ CachedPage { contents: PageSummary::Start(old), .. }) => (known.with(()), &old[..]),
        _ => (over_image(if head.depth == 0 { head.lsn } else { Lsn::NONE }), &[][..]),
    };
    if write.payload.is_empty() && old.len() < page_size {
        return Some(Overwrite { record: FoldedRecord::Unchanged, summary: None });
    }
    if write.ranges > 0 || write.offset as usize > old.len() || head.deeper {
        return None;
    }
    let mut new = old.to_vec();
    new.resize(old.len().max(write.end()), 0);
    write.apply(&mut new);
    if new.len() == page_size && is_last {
        return Some(Overwrite { record: FoldedRecord::Image(new.into()), summary: None });
    }
    let compared = old.len() / difference::WORD * difference::WORD;
    let mut ranges = difference::ranges(&old[..compared], &new[..compared]);
    ranges.push((compared, new.len()));
    let record = match head.depth {
        depth if depth + 1 < DEPTH_MAX => FoldedRecord::Delta(patch_of(&new, &ranges)?),
        _ if chain.base.is_none() => return None,
        // The first bytes of the page (`new`) include everything that has changed since the page's image, so log them
        // as one cumulative delta.
        _ => FoldedRecord::Merged { base: chain.base, patch: Patch::one(0, &new) },
    };
    chain.changed.add(write, page_size);
    Some(Overwrite { record, summary: Some(chain.with(PageSummary::Start(new.into()))) })
}

fn over_image(base: Lsn) -> KnownChain {
    CachedPage::image(base, Bytes::new(), Lsn::NONE).with(())
}

fn patch_of(new: &[u8], ranges: &[(usize, usize)]) -> Option<Patch> {
    let ranges: Vec<_> = ranges.iter().map(|(from, to)| (*from as u32, &new[*from..*to])).collect();
    Patch::several(new.len() as u32, &ranges).ok()
}
