//! Cleans one extent: reads its log a frame at a time, and relocates the pages that are live in it.

use super::sampling::{in_parallel, is_of_page};
use super::throttle::APPEND_SHARE;
use super::{CleanerStep, LOW_SPACE_FOR};
use crate::base::bugs::seeded_bug;
use crate::base::lsn::{Lsn, PageId, format};
use crate::engine::checkpoint::freed::{self, LogRange};
use crate::engine::cleaner::choice::LEAST_DEAD_LOW_SPACE;
use crate::engine::cleaner::relocation::{self, Relocation};
use crate::engine::format::record::{self, RecordFields};
use crate::engine::page::cache::PageHead;
use crate::engine::page::log_reader::ReadPart;
use crate::engine::page::superseded::SupersededVersion;
use crate::engine::quorum::epochs::EpochEntry;
use crate::engine::writer::append::Appender;
use crate::engine::writer::append::content::{ChangeKind, MtrChange, MtrContent, RelocatedPage};
use crate::engine::writer::append::prepare::{AppendError, PreparedMtr};
use crate::engine::writer::cleaner::chains::{chain, has_left};
use crate::engine::writer::cleaner::state::{CleanerState, DamageWork};
use crate::engine::writer::cleaner::throttle::WriteThrottle;
use crate::engine::writer::headroom::TABLE_SPACE;
use crate::engine::writer::replication::Replication;
use crate::engine::writer::replicator::facts::SpaceFacts;
use crate::engine::writer::shared::WriterCore;
use crate::error::{ReadError, WriteError};
use std::collections::{HashMap, HashSet};
use std::sync::Arc;

/// The bytes of pages that the cleaner relocates in one MTR.
const BATCH_BYTES: usize = 512 << 10;
/// The bytes of pages that the cleaner relocates in one MTR when space may be short.
const BATCH_LOW_SPACE: usize = 128 << 10;
/// The number of pages that one cleaner step looks up per reading thread. It is large, so that the threads spend little
/// of their time waiting for the slowest read.
const PAGES_PER_READER: usize = 16;
/// The maximum total size of the pages that one cleaner step looks up, in bytes.
const PLANNED_BYTES: usize = 2 << 20;
/// The maximum number of pages that the cleaner remembers having looked up, per extent.
const SEEN_MAX: usize = 128 << 10;

/// The state of cleaning one extent, or a smaller unit such as a frame.
pub(super) struct ExtentCleaner {
    pub(super) run: LogRange,
    /// The estimated share of the extent that is dead log, in units of 1/256.
    dead: u64,
    /// The address ranges of the extent that are still to be read, each within one frame. They are taken from the end.
    parts: Vec<(Lsn, Lsn)>,
    /// The most recently read part of the extent, with its records.
    part: Option<ReadPart>,
    /// The page table leaves that are still to be searched for the extent's pages, because some of its log cannot be
    /// read.
    leaves: Vec<u64>,
    /// Pages that were found in the log or the page table leaf just read, and whose live records are still to be looked
    /// up.
    pages: Vec<PageId>,
    /// The pages whose live records have already been looked up for this extent.
    seen: HashSet<PageId>,
    /// Pages that must be relocated and are in no MTR yet.
    planned: Vec<(PageId, PlannedPage)>,
    batch: RelocationBatch,
    /// There is space for everything that must be relocated.
    fits: bool,
    /// Space is low, so the range being cleaned is only a frame or a stripe. Nothing is relocated until all its live
    /// pages are known.
    low_space: bool,
    purpose: CleaningPurpose,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum CleaningPurpose {
    Space,
    /// The extent is cleaned even if that takes more space than it frees.
    Damage,
    /// A dry run for a damaged extent that ends beyond the redo point. The cleaner relocates nothing. It only reads the
    /// extent's pages, to find out whether any page needs the damaged log.
    Trial,
}

impl ExtentCleaner {
    pub(super) fn new(run: LogRange, dead: u64, kept: &[EpochEntry], block: u64, is_short: bool) -> ExtentCleaner {
        let low_space = is_short || run.to - run.from <= format::FRAME;
        ExtentCleaner {
            run,
            dead,
            parts: ranges_to_read(kept, run, block),
            part: None,
            leaves: Vec::new(),
            pages: Vec::new(),
            seen: HashSet::new(),
            planned: Vec::new(),
            batch: RelocationBatch::default(),
            fits: !low_space,
            low_space,
            purpose: CleaningPurpose::Space,
        }
    }

    pub(super) fn is_damaged(&self) -> bool {
        self.purpose != CleaningPurpose::Space
    }

    /// Returns about how much log the planned pages need, and a margin for the partly filled block at the end of each
    /// MTR.
    fn needs(&self, block: u64) -> (u64, u64) {
        let of = |p: &PlannedPage| p.bytes as u64 + p.changes.len() as u64 * (record::HEADER as u64 + 32);
        let bytes = self.planned.iter().map(|(_, planned)| of(planned)).sum::<u64>();
        let blocks = (bytes / BATCH_LOW_SPACE as u64 + 1) * block;
        (bytes + blocks, blocks)
    }

    /// Pages are about to be relocated.
    #[cfg(all(test, feature = "sim"))]
    pub(super) fn writes(&self) -> bool {
        !self.planned.is_empty() || !self.batch.content.changes.is_empty()
    }
}

#[derive(Default)]
struct RelocationBatch {
    content: MtrContent,
    bytes: usize,
}

impl RelocationBatch {
    fn add(&mut self, page: PageId, planned: PlannedPage) {
        let PlannedPage { head, original_lsn, base, changes, bytes } = planned;
        self.bytes += bytes;
        self.content.changes.extend(changes.into_iter().map(|what| MtrChange { page, what, fresh: false }));
        self.content.expected.push((page, head.lsn));
        seeded_bug!(RelocationOverwrites: self.content.expected.clear(););
        self.content.moved.insert(page, RelocatedPage { original_lsn, base });
    }
}

/// How a page is relocated.
enum RelocationPlan {
    Nothing,
    /// How to relocate the page cannot be decided now, because another thread is still appending a record of it.
    NotNow,
    Move(PlannedPage),
}

struct PlannedPage {
    head: PageHead,
    /// The page's version (an LSN) before the relocation, which the relocated records keep.
    original_lsn: Lsn,
    /// If only the page's deltas are relocated, the address of its image, which stays where it is.
    base: Option<Lsn>,
    changes: Vec<ChangeKind>,
    bytes: usize,
}

impl PlannedPage {
    fn packed(self) -> PlannedPage {
        let changes: Vec<ChangeKind> = self.changes.into_iter().map(ChangeKind::packed).collect();
        PlannedPage { bytes: changes.iter().map(|c| c.payload().len() + record::HEADER).sum(), changes, ..self }
    }
}

/// Whether there is space for the pages that must be relocated.
enum Fits {
    Yes,
    /// The slots are allocating space.
    Later,
    No,
    /// More of the range is live than was estimated, so cleaning it gains nothing.
    Worthless,
}

/// Finds the live pages of an extent, and relocates them.
pub(super) struct Relocator {
    pub(super) core: Arc<WriterCore>,
    replication: Arc<Replication>,
    appender: Arc<Appender>,
}

impl Relocator {
    pub(super) fn new(core: Arc<WriterCore>, replication: Arc<Replication>, appender: Arc<Appender>) -> Relocator {
        Relocator { core, replication, appender }
    }

    /// Starts cleaning a range that has no good copy. None if the page table cannot be read.
    pub(super) fn of_damaged(&self, run: LogRange, redo: Lsn) -> Option<ExtentCleaner> {
        let leaves = self.all_leaves(run).ok()?;
        let purpose = if run.to <= redo { CleaningPurpose::Damage } else { CleaningPurpose::Trial };
        Some(ExtentCleaner { leaves, purpose, ..ExtentCleaner::new(run, 0, &[], self.core.geometry.block(), true) })
    }

    /// Continues cleaning the extent by doing one of three things: appending an MTR of relocated pages, looking up
    /// pages, or reading more of the extent's log.
    pub(super) fn clean(
        &self,
        state: &mut CleanerState,
        facts: &SpaceFacts,
        throttle: &WriteThrottle,
        mut extent: ExtentCleaner,
    ) -> Result<CleanerStep, WriteError> {
        let low_space = extent.low_space;
        let batch_bytes = if low_space { BATCH_LOW_SPACE } else { state.pace.turn_bytes.unwrap_or(BATCH_BYTES).max(1) };
        // When space is low, relocate nothing until all live pages of the range are known to fit, because a partly
        // cleaned frame frees no space.
        let gathers = low_space && !(extent.pages.is_empty() && extent.parts.is_empty() && extent.leaves.is_empty());
        if !gathers && extent.purpose == CleaningPurpose::Trial {
            state.damage = DamageWork::AboveRedo(extent.run);
            return Ok(CleanerStep::More);
        }
        if !gathers && !extent.fits {
            match self.fits(state, facts, &extent) {
                Fits::Yes => extent.fits = true,
                Fits::Later => {
                    state.extent = Some(extent);
                    return Ok(CleanerStep::Wait);
                }
                Fits::No => return Ok(self.no_space(state, facts, extent)),
                Fits::Worthless => return Ok(CleanerStep::More),
            }
        }
        while !gathers
            && extent.batch.bytes < batch_bytes
            && let Some((page, planned)) = extent.planned.pop()
        {
            extent.batch.add(page, planned);
        }
        let full = extent.batch.bytes >= batch_bytes;
        if full || extent.pages.is_empty() && !extent.batch.content.changes.is_empty() {
            return self.append_batch(state, facts, extent);
        }
        if !extent.pages.is_empty() {
            return self.look_up_pages(state, extent, low_space, batch_bytes);
        }
        Ok(self.read_part(state, throttle, extent))
    }

    /// Appends the next batch of relocated pages as one MTR.
    fn append_batch(
        &self,
        state: &mut CleanerState,
        facts: &SpaceFacts,
        mut extent: ExtentCleaner,
    ) -> Result<CleanerStep, WriteError> {
        let tail = self.core.log_buffer.tail();
        extent.batch.content.wide = !extent.low_space;
        let step = match self.appender.prepare(&extent.batch.content) {
            Ok(prepared) => {
                self.finish_relocated(prepared, &extent.batch.content);
                extent.batch = RelocationBatch::default();
                state.relocated_bytes += self.core.log_buffer.tail().0.saturating_sub(tail.0);
                CleanerStep::More
            }
            // A page changed after the cleaner looked it up. Look it up again later, and append the other relocated
            // pages without it.
            Err(AppendError::Wrong(WriteError::Conflict(page) | WriteError::NoSuchPage(page))) => {
                let content = &mut extent.batch.content;
                content.changes.retain(|c| c.page != page);
                content.expected.retain(|(p, _)| *p != page);
                content.moved.remove(&page);
                extent.pages.insert(0, page);
                if content.changes.is_empty() {
                    extent.batch = RelocationBatch::default();
                }
                CleanerStep::More
            }
            Err(AppendError::Again | AppendError::Paused | AppendError::Full) => CleanerStep::Wait,
            Err(AppendError::RingFull) => {
                self.replication.poll();
                CleanerStep::Wait
            }
            Err(AppendError::Space(end)) => {
                if !self.replication.lock().space().want_to_reclaim(end, state.request.for_space, self.core.clock.now())
                {
                    return Ok(self.no_space(state, facts, extent));
                }
                CleanerStep::Wait
            }
            Err(AppendError::Wrong(other)) => return Err(other),
        };
        state.extent = Some(extent);
        Ok(step)
    }

    /// Plans the relocation of the extent's next pages. `batch_bytes` is the number of bytes to relocate in one MTR.
    fn look_up_pages(
        &self,
        state: &mut CleanerState,
        mut extent: ExtentCleaner,
        low_space: bool,
        batch_bytes: usize,
    ) -> Result<CleanerStep, WriteError> {
        // Look up fewer pages per step if space is low or a caller waits for space.
        let bytes = if state.request.for_space || low_space { batch_bytes } else { PLANNED_BYTES };
        let pages_max = PAGES_PER_READER * self.core.options.reclaim_readers;
        let count = (bytes / self.core.geometry.page_size as usize).clamp(1, pages_max).min(extent.pages.len());
        let pages = extent.pages.split_off(extent.pages.len() - count);
        // Compressed pages stay compressed, because cleaning must not take more space than it frees.
        let packs = self.appender.packs()
            || extent.part.iter().flat_map(|part| &part.records).any(|record| record.fields.packed);
        let plan = |page: &PageId| match self.plan(*page, extent.run, extent.part.as_ref()) {
            Ok(RelocationPlan::Move(planned)) if packs => Ok(RelocationPlan::Move(planned.packed())),
            other => other,
        };
        let plans = in_parallel(self.core.options.reclaim_readers, &pages, plan);
        for (page, plan) in pages.into_iter().zip(plans) {
            match plan {
                Ok(RelocationPlan::Nothing) => (),
                Ok(RelocationPlan::Move(planned)) => extent.planned.push((page, planned)),
                Ok(RelocationPlan::NotNow) => extent.pages.push(page),
                Err(error) => {
                    state.page_is_unreadable(page, extent.run);
                    return Err(error.into());
                }
            }
        }
        state.extent = Some(extent);
        Ok(CleanerStep::More)
    }

    /// Reads the next range of the extent's log, and notes the pages that have records there. When nothing is left to
    /// read, the extent counts as cleaned.
    fn read_part(&self, state: &mut CleanerState, throttle: &WriteThrottle, mut extent: ExtentCleaner) -> CleanerStep {
        if let Some(leaf) = extent.leaves.pop() {
            extent.pages = self.pages_of_leaf(leaf, extent.run);
            // Skip the pages that the cleaner has already found in the extent's readable log and planned to relocate.
            let planned: HashSet<PageId> = extent.planned.iter().map(|(page, _)| *page).collect();
            extent.pages.retain(|page| !planned.contains(page));
            state.extent = Some(extent);
            return CleanerStep::More;
        }
        let Some((from, to)) = extent.parts.pop() else {
            if extent.is_damaged() {
                state.damage = DamageWork::Open;
            }
            state.queue.add_cleaned(extent.run, self.core.log_buffer.tail());
            seeded_bug!(PunchEarly: self.replication.lock().punching().add(&[extent.run]););
            return CleanerStep::More;
        };
        let reader = &self.core.reads.pages.reader;
        let Ok(part) = reader.part(from, to) else {
            // This part of the log cannot be read. During a restore it will soon be fetched from the bucket. Otherwise,
            // search the page table to find out which pages are live there.
            if !reader.is_restoring()
                && let Ok(leaves) = self.all_leaves(extent.run)
            {
                state.extent = Some(ExtentCleaner { leaves, parts: Vec::new(), part: None, ..extent });
            } else {
                state.unreadable.insert(extent.run.from);
            }
            return CleanerStep::More;
        };
        // The write throttle lets commits write more as space is reclaimed. Credit it with all of the reclaimed space
        // if a caller is waiting for space, and otherwise with only a share.
        let share = if state.request.for_space { (1, 1) } else { APPEND_SHARE };
        throttle.credit((to - from) * extent.dead / 256 / share.1 * share.0);
        for record in part.records.iter().filter(|record| is_of_page(record)) {
            let page = PageId(record.fields.page);
            if extent.seen.len() >= SEEN_MAX {
                extent.seen.clear();
            }
            if extent.seen.insert(page) && !has_left(&self.core.reads.pages, page, extent.run) {
                extent.pages.push(page);
            }
        }
        extent.part = Some(part);
        state.extent = Some(extent);
        CleanerStep::More
    }

    /// Whether there is space for all pages that must be relocated, and whether cleaning the range gains more than it
    /// takes.
    fn fits(&self, state: &mut CleanerState, facts: &SpaceFacts, extent: &ExtentCleaner) -> Fits {
        let (needs, padding) = extent.needs(self.core.geometry.block());
        let now = self.core.clock.now();
        if now < state.pace.low_space_until || facts.is_short_of_space {
            let kept = freed::bytes_in(&facts.kept, extent.run.from, extent.run.to);
            if needs > kept - kept / LEAST_DEAD_LOW_SPACE {
                state.estimate.liveness.record(extent.run.from, kept, needs.min(kept), self.appender.progress());
                return Fits::Worthless;
            }
        }
        if extent.run.to - extent.run.from > format::FRAME {
            let stays_in_copies = !facts.coding.codes_new_log;
            let frees = || self.core.reads.pages.reader.source.lookup().fragment_len(extent.run.from);
            if stays_in_copies && !extent.is_damaged() && frees().is_some_and(|frees| needs > frees) {
                state.unreadable.insert(extent.run.from);
                return Fits::Worthless;
            }
            // The slots' reserve is large enough to relocate a stripe. The cleaner requests that space one MTR at a
            // time, because commits would use up any space that was allocated in advance.
            return Fits::Yes;
        }
        let log_buffer = self.core.log_buffer.lock();
        let end = log_buffer.tail() + needs + padding + TABLE_SPACE + log_buffer.kept_from(false);
        let space = log_buffer.space();
        drop(log_buffer);
        if end <= space {
            Fits::Yes
        } else if self.replication.lock().space().want_to_reclaim(end, state.request.for_space, now) {
            Fits::Later
        } else {
            Fits::No
        }
    }

    /// Decides what to do when there is no space for the pages that must be relocated.
    fn no_space(&self, state: &mut CleanerState, facts: &SpaceFacts, extent: ExtentCleaner) -> CleanerStep {
        // Wait for space that is about to be freed or punched.
        let needs_checkpoint = state.queue.waiting().next().is_some() || state.queue.held() > 0;
        if needs_checkpoint || facts.has_new_ranges_to_punch {
            state.extent = Some(extent);
            // Request no checkpoint if the space only waits to be punched. A checkpoint would use up the reserve, and
            // would not make punching faster.
            return if needs_checkpoint { CleanerStep::Checkpoint } else { CleanerStep::Wait };
        }
        // Stop cleaning this range, but keep the pages that were already relocated. Next, try a single frame, which
        // needs less space. If this range was already that small, skip it and try another.
        if extent.low_space {
            state.unreadable.insert(extent.run.from);
        }
        state.pace.low_space_until = self.core.clock.now() + LOW_SPACE_FOR;
        CleanerStep::More
    }

    /// Decides how a page is relocated.
    fn plan(&self, page: PageId, extent: LogRange, part: Option<&ReadPart>) -> Result<RelocationPlan, ReadError> {
        let Some(found) = chain(&self.core, page, extent, part)? else { return Ok(RelocationPlan::Nothing) };
        if found.head.lsn >= self.core.log_buffer.published() {
            return Ok(RelocationPlan::NotNow);
        }
        let head = found.head;
        let original_lsn = found.original_lsn;
        let page_size = self.core.geometry.page_size as usize;
        let image_at = found.chain.image;
        match relocation::plan(found.chain, extent, page_size) {
            Relocation::Nothing => Ok(RelocationPlan::Nothing),
            Relocation::Image => {
                let mut records_read = found.records;
                records_read.extend(part.and_then(|part| Some((image_at, part.record(image_at)?))));
                let bytes = self.core.reads.pages.read_uncached(page, head, records_read)?;
                let what = if bytes.iter().all(|b| *b == 0) { ChangeKind::Zero } else { ChangeKind::Put(bytes) };
                let planned = PlannedPage { head, original_lsn, base: None, changes: vec![what], bytes: page_size };
                // If the extent's log was not read, read the header of the page's image to find out whether the page is
                // compressed.
                let record = || self.core.reads.pages.record(page, image_at, record::HEADER);
                let packs =
                    part.is_none() && !self.appender.packs() && record().is_ok_and(|record| record.fields.packed);
                Ok(RelocationPlan::Move(if packs { planned.packed() } else { planned }))
            }
            Relocation::Deltas { base, deltas } => {
                let bytes = deltas.iter().map(|d| d.patch.payload.len() + 64).sum();
                let patch = |d: relocation::ChainLink| ChangeKind::Patch { patch: d.patch, after: None };
                let changes = deltas.into_iter().map(patch).collect();
                Ok(RelocationPlan::Move(PlannedPage { head, original_lsn, base: Some(base), changes, bytes }))
            }
        }
    }

    /// Finishes appending an MTR of relocated pages. Pages that were in the cache stay there.
    fn finish_relocated(&self, prepared: PreparedMtr, content: &MtrContent) {
        let mut last: HashMap<PageId, usize> = HashMap::new();
        last.extend(content.changes.iter().enumerate().map(|(i, c)| (c.page, i)));
        let of = |(page, i)| (page, (prepared.lsn(i), prepared.fields(i)));
        let new: HashMap<PageId, (Lsn, RecordFields)> = last.into_iter().map(of).collect();
        self.appender.finish(prepared);
        let structure = self.core.reads.structure.lock().clone();
        for (page, head) in &content.expected {
            if let Some((structure, (lsn, _))) = structure.as_ref().zip(new.get(page)) {
                structure.relocated(*page, *head, *lsn);
            }
            let Some((lsn, fields)) = new.get(page) else { continue };
            let pages = &self.core.reads.pages;
            pages.summaries.relocate(*head, *lsn, |summary| summary.ending_at(*lsn, fields));
            if let Some(old) = pages.cached(*head) {
                pages.keep(*lsn, old.ending_at(*lsn, fields));
                pages.superseded.add([SupersededVersion { old: *head, new: *lsn }]);
            }
        }
    }
}

/// Splits an extent into the address ranges that the cleaner reads one by one. Each range lies within one frame, and
/// covers only one epoch or several adjacent ones.
pub(super) fn ranges_to_read(kept: &[EpochEntry], run: LogRange, block: u64) -> Vec<(Lsn, Lsn)> {
    let mut parts: Vec<(Lsn, Lsn)> = Vec::new();
    let first = kept.partition_point(|entry| entry.end <= run.from);
    for entry in kept[first..].iter().take_while(|entry| entry.begin < run.to) {
        let mut from = entry.begin.max(run.from);
        let to = entry.end.min(run.to);
        while from < to {
            let next = (from.floor(format::FRAME) + format::FRAME).min(to);
            // After a clean close, the next epoch starts in the next block. Join such ranges, so that one read covers
            // many short epochs.
            let continues = |(_, end): &&mut (Lsn, Lsn)| end.ceil(block) == from && from.0 % format::FRAME != 0;
            match parts.last_mut().filter(continues) {
                Some((_, end)) => *end = next,
                None => parts.push((from, next)),
            }
            from = next;
        }
    }
    parts
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn short_epochs_that_follow_each_other_are_one_part() {
        const F: u64 = format::FRAME;
        let kept = [(4096, 5000), (8192, F - 8192), (F - 4096, F + 10), (F + 4096, F + 5000), (F + 12288, 3 * F)];
        let entry = |(epoch, (begin, end))| EpochEntry { epoch, begin: Lsn(begin), end: Lsn(end) };
        let kept: Vec<EpochEntry> = (1..).zip(kept).map(entry).collect();
        let of = |from, to| {
            let run = LogRange { from: Lsn(from), to: Lsn(to) };
            ranges_to_read(&kept, run, 4096).into_iter().map(|(from, to)| (from.0, to.0)).collect::<Vec<_>>()
        };
        // A part ends at a gap between epochs, and at the end of a frame.
        let (first, second) = ([(4096, F - 8192), (F - 4096, F)], [(F, F + 5000), (F + 12288, 2 * F)]);
        assert_eq!(of(0, F), first);
        assert_eq!(of(F, 2 * F), second);
        assert_eq!(of(0, 2 * F), [first, second].concat());
    }
}
