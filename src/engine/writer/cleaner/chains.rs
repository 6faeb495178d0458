//! Finds the records of a page that the cleaner needs in order to relocate it out of an extent, with as few reads as
//! possible.

use crate::base::lsn::{Lsn, PageId};
use crate::engine::checkpoint::freed::LogRange;
use crate::engine::cleaner::relocation::{Chain, ChainLink};
use crate::engine::format::patch::Patch;
use crate::engine::format::record::RecordKind;
use crate::engine::page::cache::{PageHead, Pages};
use crate::engine::page::log_reader::{OwnedRecord, ReadPart};
use crate::engine::writer::shared::WriterCore;
use crate::error::ReadError;

/// The live records of a page that the cleaner needs to know in order to relocate it out of an extent.
pub(super) struct LiveChain {
    pub(super) head: PageHead,
    /// The page's version (an LSN), which its records keep when they are relocated.
    pub(super) original_lsn: Lsn,
    pub(super) chain: Chain,
    /// The page's delta records that were read while following its chain.
    pub(super) records: Vec<(Lsn, OwnedRecord)>,
}

/// Whether the page is known to have no live record in the extent, without reading its records. In a mostly dead extent
/// that is true for most pages.
pub(super) fn has_left(pages: &Pages, page: PageId, extent: LogRange) -> bool {
    let head = pages.newest(page, || Lsn::MAX);
    head.is_ok_and(|head| head.is_none_or(|head| lies_outside(pages, pages.with_cached_depth(head), extent)))
}

/// Finds the page's live records, as far as needed to relocate it out of the extent. None if the page was freed.
/// Records in `part`, the log already read, are not read again. Nothing is read if no record of the page can lie in the
/// extent.
pub(super) fn chain(
    core: &WriterCore,
    page: PageId,
    extent: LogRange,
    part: Option<&ReadPart>,
) -> Result<Option<LiveChain>, ReadError> {
    let pages = &core.reads.pages;
    let Some(head) = pages.newest(page, || Lsn::MAX)?.map(|head| pages.with_cached_depth(head)) else {
        return Ok(None);
    };
    let chain = Chain { deltas: Vec::new(), image: head.lsn };
    let mut found = LiveChain { head, original_lsn: head.lsn, chain, records: Vec::new() };
    if head.lsn >= core.log_buffer.published() {
        return Ok(Some(found));
    }
    if lies_outside(pages, head, extent) {
        found.chain.image = if head.depth == 0 { head.lsn } else { head.base };
        return Ok(Some(found));
    }
    let within = |lsn: Lsn| extent.from <= lsn && lsn < extent.to;
    // If the page's image lies in the extent, the cleaner writes a new image and does not need the page's deltas.
    if let Some(cached) = pages.known_chain(head.lsn).filter(|cached| within(cached.base)) {
        found.chain.image = cached.base;
        found.original_lsn = if cached.original_lsn.is_none() { head.lsn } else { cached.original_lsn };
        return Ok(Some(found));
    }
    let mut at = head.lsn;
    let mut base = head.base;
    let mut any = false;
    let mut depth = head.depth;
    loop {
        let record = match part.and_then(|part| part.record(at)) {
            Some(record) => record,
            None => pages.record(page, at, pages.probable_len(depth.into()))?,
        };
        let fields = record.fields;
        if fields.page != page.0 || !matches!(fields.kind, RecordKind::Image | RecordKind::Delta) {
            return Err(ReadError::Corrupt { page, lsn: at, what: "its chain leads to another record" });
        }
        if at == head.lsn && !fields.original_lsn.is_none() {
            found.original_lsn = fields.original_lsn;
        }
        if fields.kind == RecordKind::Image {
            found.chain.image = at;
            return Ok(Some(found));
        }
        any |= within(at);
        found.chain.deltas.push(ChainLink { lsn: at, patch: Patch::of(&fields, record.payload.clone()) });
        found.records.push((at, record));
        if fields.depth == 1 {
            found.chain.image = fields.prev;
            return Ok(Some(found));
        }
        if !fields.base.is_none() {
            base = fields.base;
        }
        // Stop following the page's chain if its remaining records all lie at higher addresses than the extent. Also
        // stop if they all lie at lower addresses, provided that no record read so far lies in the extent.
        let over = !base.is_none() && base >= extent.to;
        let under = !any && fields.prev < extent.from && !base.is_none() && base < extent.from;
        // If the image lies in the extent, the whole page is relocated, so its deltas need not be found.
        let image = !base.is_none() && within(base);
        if over || under || image {
            found.chain.image = base;
            return Ok(Some(found));
        }
        if fields.prev.is_none() || fields.prev >= at {
            return Err(ReadError::Corrupt { page, lsn: at, what: "its chain has no image" });
        }
        at = fields.prev;
        depth = fields.depth.saturating_sub(1);
    }
}

/// Whether the page's index entry (`head`) and the cache prove that none of the page's live records lies in the extent.
fn lies_outside(pages: &Pages, head: PageHead, extent: LogRange) -> bool {
    let outside = |lsn: Lsn| lsn < extent.from || extent.to <= lsn;
    let all_steps = || pages.known_chain(head.lsn).filter(|chain| chain.steps.len() == usize::from(head.depth));
    outside(head.lsn)
        && match head.depth {
            0 => true,
            _ if head.base.is_none() => false,
            1 => outside(head.base),
            _ => {
                head.base >= extent.to || all_steps().is_some_and(|chain| chain.steps.addresses(head.lsn).all(outside))
            }
        }
}
