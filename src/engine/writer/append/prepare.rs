//! Turns an MTR into log records: plans them against the pages' newest versions, gives them addresses, encodes and
//! publishes them.
//!
//! Nothing here waits. On an `AppendError`, the caller waits and plans the MTR again.

use crate::base::bugs::seeded_bug;
use crate::base::lsn::{Lsn, PageId, format};
use crate::base::spans::{self, At};
use crate::engine::format::chain_steps::ChainSteps;
use crate::engine::format::patch::Patch;
use crate::engine::format::record::{self, Cpl, RecordFields, RecordKind};
use crate::engine::format::sealed;
use crate::engine::log::buffer::{AppendGuard, Headroom, Reservation, ReserveError};
use crate::engine::page::cache::{PageHead, PageIndex, head_of};
use crate::engine::page::cached::CachedPage;
use crate::engine::page::fork_base::INHERITED;
use crate::engine::page::overlay::PageVersion;
use crate::engine::page::summaries::PageSummary;
use crate::engine::page::superseded::SupersededVersion;
use crate::engine::seal::sealer::Sealer;
use crate::engine::writer::append::Appender;
use crate::engine::writer::append::content::{ChangeKind, MtrContent, ReserveUse};
use crate::engine::writer::append::fold::{DEPTH_MAX, Folded, FoldedRecord, fold};
use crate::engine::writer::headroom::{FREEING_SPACE, RELOCATION_SPACE, TABLE_SPACE, reserved_space};
use crate::engine::writer::shared::WriterCore;
use crate::error::{ReadError, WriteError};
use bytes::Bytes;
use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;

/// A record that is about to be appended.
struct PlannedRecord {
    fields: RecordFields,
    payload: Bytes,
    /// The compressed payload, if it is logged in place of the plain one.
    packed: Option<Bytes>,
    /// The page after this record, if that is known without applying it.
    after: Option<Bytes>,
    /// How many addresses of earlier records in the page's chain (*steps*) a delta lists.
    steps: usize,
    summary: Option<Box<CachedPage<PageSummary>>>,
}

impl PlannedRecord {
    fn of_page(page: PageId, kind: RecordKind, patch: Patch, packed: Option<Bytes>) -> PlannedRecord {
        let Patch { offset, ranges, payload } = patch;
        let fields =
            RecordFields { kind, offset, ranges, page: page.0, packed: packed.is_some(), ..RecordFields::filler() };
        PlannedRecord { fields, payload, packed, after: None, steps: 0, summary: None }
    }

    /// Plans the single record that holds all of an MTR's changes to one page. `steps` is the number of earlier records
    /// in the page's chain whose addresses are known, not counting the newest record.
    fn folded(page: PageId, folded: &Folded, steps: usize) -> Option<PlannedRecord> {
        let of = |kind, patch| PlannedRecord::of_page(page, kind, patch, folded.packed.clone());
        let record = match &folded.record {
            FoldedRecord::Image(image) => of(RecordKind::Image, Patch { payload: image.clone(), ..Patch::default() }),
            FoldedRecord::Merged { base, patch } => {
                let mut record = of(RecordKind::Delta, patch.clone());
                record.fields.prev = *base;
                record
            }
            FoldedRecord::Delta(patch) => PlannedRecord { steps, ..of(RecordKind::Delta, patch.clone()) },
            FoldedRecord::Unchanged => return None,
        };
        // The cache can share the page's buffer instead of copying it, because the buffer is the engine's own, or the
        // caller keeps it in memory anyway.
        Some(PlannedRecord { after: folded.page.clone(), summary: folded.summary.clone(), ..record })
    }

    fn logged(&self) -> &[u8] {
        self.packed.as_ref().unwrap_or(&self.payload)
    }
}

/// A map over the few pages of one MTR.
pub(crate) type ByPage<T> = HashMap<PageId, T, foldhash::fast::FixedState>;

/// For cached pages: the newest record, and the addresses of the chain below it.
type KnownSteps = ByPage<(Lsn, ChainSteps)>;

/// The addresses of the page's chain below the record `head`, if they are known.
fn steps_below(known: &KnownSteps, page: PageId, head: Option<PageHead>) -> ChainSteps {
    let same = known.get(&page).filter(|(lsn, _)| head.is_some_and(|h| h.lsn == *lsn));
    same.map_or(ChainSteps::NONE, |(_, steps)| *steps)
}

/// An MTR that has its addresses, and must be encoded and published.
#[must_use]
pub(crate) struct PreparedMtr {
    reservation: Reservation,
    planned: Vec<PlannedRecord>,
    cpl: Cpl,
    sealer: Option<Arc<Sealer>>,
    /// Existing pages that the MTR changes.
    changed: Vec<ChangedPage>,
}

struct ChangedPage {
    /// The page's newest record before the MTR.
    before: Lsn,
    /// The MTR's records for this page: each one's index in the MTR, and its address.
    records: Vec<(usize, Lsn)>,
}

impl PreparedMtr {
    /// The end of the MTR's last record.
    #[cfg(feature = "sim")]
    pub fn end(&self) -> Lsn {
        self.reservation.end
    }

    /// The address of the MTR's first record.
    pub fn begin(&self) -> Lsn {
        self.reservation.records.first().map_or(self.reservation.end, |r| r.0)
    }

    /// The address of record `i`.
    pub fn lsn(&self, i: usize) -> Lsn {
        self.reservation.records[i].0
    }

    /// The header fields of record `i`.
    pub fn fields(&self, i: usize) -> RecordFields {
        self.planned[i].fields
    }
}

/// Why an MTR was not appended.
#[derive(Debug)]
pub(crate) enum AppendError {
    /// The ring is full: VDL must advance first.
    RingFull,
    /// The slots must allocate space first, up to this address.
    Space(Lsn),
    /// The log has reached the volume's size limit.
    Full,
    /// The page table or a page changed meanwhile: plan the MTR again.
    Again,
    /// The volume is being rewound, or handed over.
    Paused,
    /// The MTR cannot be appended at all.
    Wrong(WriteError),
}

impl From<WriteError> for AppendError {
    fn from(e: WriteError) -> AppendError {
        AppendError::Wrong(e)
    }
}

impl From<ReadError> for AppendError {
    fn from(e: ReadError) -> AppendError {
        AppendError::Wrong(e.into())
    }
}

impl Appender {
    /// Fails if a page no longer has the version that the MTR expects.
    pub fn check_expected(&self, content: &MtrContent) -> Result<(), WriteError> {
        for (page, seen) in &content.expected {
            match self.core.read_newest(*page) {
                Ok(now) if now.lsn() == *seen => (),
                Ok(_) | Err(ReadError::NoSuchPage(_)) => return Err(WriteError::Conflict(*page)),
                Err(e) => return Err(e.into()),
            }
        }
        Ok(())
    }

    /// Returns the newest record of each page for which the MTR expects a certain version. That record may be a
    /// relocated copy of the expected version. Fails with a conflict if such a page has changed.
    fn expected_heads(
        &self,
        content: &MtrContent,
        heads: &ByPage<Option<PageHead>>,
    ) -> Result<Vec<(PageId, Lsn)>, AppendError> {
        let mut good = Vec::with_capacity(content.expected.len());
        for (page, seen) in &content.expected {
            let conflict = WriteError::Conflict(*page);
            let Some(head) = heads.get(page).copied().flatten() else { return Err(conflict.into()) };
            if head.lsn != *seen {
                // Another thread has reserved the page's newest record but not encoded it yet, so the record cannot be
                // read.
                if head.lsn >= self.core.log_buffer.published() {
                    return Err(AppendError::Again);
                }
                if self.core.reads.pages.original_version(*page, head.lsn)? != *seen {
                    return Err(conflict.into());
                }
            }
            good.push((*page, head.lsn));
        }
        Ok(good)
    }

    /// The newest version of a page. The caller holds the append lock. If the overlay has no version, this returns
    /// `in_table`, which the caller looked up before taking the lock.
    fn newest(map: &PageIndex, page: PageId, in_table: Option<PageHead>) -> Option<PageHead> {
        let layers = [Some(&map.current), map.frozen.as_ref()];
        match layers.into_iter().flatten().find_map(|l| l.newest(page)) {
            Some(version) => head_of(version),
            None => in_table,
        }
    }

    /// Plans an MTR, checks it, and gives it its addresses.
    pub fn prepare(&self, content: &MtrContent) -> Result<PreparedMtr, AppendError> {
        content.assert_fits(self.core.geometry.page_size as usize);
        let map = self.core.reads.pages.map();
        match self.prepare_by(&map, content) {
            // The read failed because the page table was replaced meanwhile, and the old one pointed to log that is now
            // freed.
            Err(AppendError::Wrong(WriteError::Read(_)))
                if self.core.reads.pages.map().generation != map.generation =>
            {
                Err(AppendError::Again)
            }
            other => other,
        }
    }

    fn prepare_by(&self, map: &PageIndex, content: &MtrContent) -> Result<PreparedMtr, AppendError> {
        let mut heads: ByPage<Option<PageHead>> = ByPage::default();
        let touched = content.changes.iter().map(|c| c.page).chain(content.expected.iter().map(|e| e.0));
        for page in touched {
            if let std::collections::hash_map::Entry::Vacant(entry) = heads.entry(page) {
                let head = self.core.reads.pages.head(map, page, || Lsn::MAX)?;
                entry.insert(head.map(|head| self.core.reads.pages.with_cached_depth(head)));
            }
        }
        let folds = fold(&self.core, &self.packer, content, &heads)?;
        let freed = content.freed();
        let packs = self.packs();
        let packed = if matches!(content.reserve, ReserveUse::Rewrite { .. }) {
            content.all_packed(|plain| self.shortest(plain))
        } else if packs {
            content.packed(|plain| self.packer.pack(&self.core, plain))
        } else if content.hands_over_images {
            content.without_zeros()
        } else {
            &[]
        };
        let steps = known_steps(&self.core, content, &heads, &folds);
        // If the volume has stopped accepting commits, report that instead of a conflict with its last state.
        self.core.check_open()?;
        let expected = self.expected_heads(content, &heads)?;

        spans::mark(At::Planned);
        let mut append = self.core.log_buffer.lock();
        spans::mark(At::Locked);
        self.core.check_open()?;
        if self.core.is_gate_closed() {
            return Err(AppendError::Paused);
        }
        // An MTR that relocates pages changes no contents, so a rewind that has finished does not invalidate it.
        if content.moved.is_empty() && self.timeline.timeline() != content.timeline {
            return Err(WriteError::Rewound.into());
        }
        if self.timeline.is_paused() {
            return Err(AppendError::Paused);
        }
        let map_now = self.core.reads.pages.map();
        if map_now.generation != map.generation {
            return Err(AppendError::Again);
        }
        for (page, head) in &mut heads {
            *head = Self::newest(&map_now, *page, *head);
        }
        // The MTR expects a certain version of a page, but the page has got a newer record since it was looked up. The
        // next attempt finds out whether the page was changed (a conflict) or only relocated.
        if expected.iter().any(|(page, good)| heads.get(page).copied().flatten().map(|h| h.lsn) != Some(*good)) {
            return Err(AppendError::Again);
        }
        for (page, moved) in &content.moved {
            if let (Some(base), Some(head)) = (moved.base, heads.get_mut(page)) {
                *head = Some(PageHead::image(base));
            }
        }
        let planned = plan_records(content, &heads, &steps, &folds, &freed, packed)?;
        // A full volume must still be able to free pages, reclaim space and close. So each kind of MTR must leave some
        // space unused for the more urgent kinds.
        let frees_space = !content.moved.is_empty() || content.frees_space(self.core.geometry.page_size as usize);
        let tail = append.tail();
        let exhausted = self.exhausted.load(Ordering::Relaxed);
        let reserved = reserved_space(&self.core.log_buffer, tail);
        let bytes = match content.reserve {
            ReserveUse::Merge if !frees_space => reserved,
            _ if !frees_space => reserved.max(self.lent_to.load(Ordering::Relaxed).saturating_sub(tail.0)),
            ReserveUse::Removal => reserved - (reserved - TABLE_SPACE).min(FREEING_SPACE) / 2,
            ReserveUse::Rewrite { for_cleaner } => TABLE_SPACE + u64::from(for_cleaner),
            // If nothing can be relocated any more, MTRs that free pages may use the cleaner's space.
            _ if !content.wide && (!content.moved.is_empty() || exhausted) => TABLE_SPACE,
            _ => TABLE_SPACE + (reserved - TABLE_SPACE).min(RELOCATION_SPACE),
        };
        let leaves = if content.uses_set_aside {
            // Skip the checks of free space and of the log's size limit. They were made when space was set aside for
            // this MTR, and other MTRs may have used up the margin since.
            Headroom { uses_set_aside: true, ..Headroom::NONE }
        } else {
            Headroom { bytes, limited: !frees_space, uses_set_aside: false }
        };
        let placed = self.place(&mut append, planned, (&heads, &steps), &map_now, leaves)?;
        drop(append);
        if content.moved.is_empty() {
            let is_image = |page| folds.get(&page).map(|folded| matches!(folded.record, FoldedRecord::Image(_)));
            self.recently_dead.record(content, heads, is_image);
        }
        Ok(placed)
    }

    /// Reserves addresses, links each record to its page's previous one, and puts the new versions into the overlay.
    fn place(
        &self,
        append: &mut AppendGuard<'_>,
        mut planned: Vec<PlannedRecord>,
        (heads, steps): (&ByPage<Option<PageHead>>, &KnownSteps),
        map: &PageIndex,
        leaves: Headroom,
    ) -> Result<PreparedMtr, AppendError> {
        assert!(!planned.is_empty(), "an MTR without records has no end");
        let last = planned.len() - 1;
        self.core.key_store().check_key().map_err(ReadError::from)?;
        let sealer = self.sealer.load_full();
        let overhead = if sealer.is_some() { sealed::OVERHEAD } else { 0 };
        let length = |(i, p): (usize, &PlannedRecord)| {
            record::encoded_len(ChainSteps::encoded_len(p.steps) + p.logged().len() + overhead, i == last)
        };
        let mut reserved = append.reserve_below(&planned.iter().enumerate().map(length).collect::<Vec<_>>(), leaves);
        if matches!(reserved, Err(ReserveError::TooLarge)) {
            // Without the lists of chain addresses the MTR may fit. Omitting them only slows down reads.
            for record in planned.iter_mut() {
                record.steps = 0;
            }
            reserved = append.reserve_below(&planned.iter().enumerate().map(length).collect::<Vec<_>>(), leaves);
        }
        let reservation = reserved.map_err(|refused| match refused {
            ReserveError::Ring => AppendError::RingFull,
            ReserveError::Space(end) => AppendError::Space(end),
            ReserveError::Full => AppendError::Full,
            ReserveError::TooLarge => WriteError::MtrTooLarge { most: format::MTR_MAX }.into(),
            ReserveError::Shut => WriteError::Closed.into(),
        })?;
        // For each page: the address of its newest record, its head (newest record and depth) after the MTR, the
        // addresses of its earlier records, and its index in `changed`.
        let mut newest: ByPage<(Lsn, Option<PageHead>, ChainSteps, Option<usize>)> = ByPage::default();
        let mut changed: Vec<ChangedPage> = Vec::new();
        for (i, p) in planned.iter_mut().enumerate() {
            let fields = &mut p.fields;
            if !matches!(fields.kind, RecordKind::Image | RecordKind::Delta | RecordKind::Free) {
                continue;
            }
            let page = fields.page;
            let lsn = reservation.records[i].0;
            let (before, below, mut at) = match newest.get(&PageId(page)) {
                Some((_, head, below, at)) => (*head, *below, *at),
                None => {
                    let head = heads.get(&PageId(page)).copied().flatten();
                    (head, steps_below(steps, PageId(page), head), None)
                }
            };
            match (at, before) {
                (Some(mine), _) => changed[mine].records.push((i, lsn)),
                (None, Some(before)) => {
                    at = Some(changed.len());
                    changed.push(ChangedPage { before: before.lsn, records: vec![(i, lsn)] });
                }
                (None, None) => (),
            }
            // A cumulative delta holds all changes since the page's image, and already points to that image. So do not
            // link it to the page's newest record.
            let before = if fields.prev.is_none() { before } else { Some(PageHead::image(fields.prev)) };
            fields.prev = before.map_or(Lsn::NONE, |h| h.lsn);
            let head = match (fields.kind, before) {
                (RecordKind::Delta, Some(h)) => {
                    fields.base = if h.depth == 0 { h.lsn } else { h.base };
                    fields.depth = h.depth.saturating_add(1);
                    if p.steps == below.len() {
                        fields.steps = below;
                    }
                    Some(PageHead { lsn, base: fields.base, depth: fields.depth, deeper: false })
                }
                (kind, _) => (kind == RecordKind::Image).then_some(PageHead::image(lsn)),
            };
            newest.insert(PageId(page), (lsn, head, fields.steps_from(lsn), at));
        }
        let pins = self.core.reads.views.lock().pins();
        for (PageId(page), (lsn, head, ..)) in newest {
            seeded_bug!(RelocationUnlisted: if is_relocated(&planned, page) {
                continue;
            });
            let freed = PageHead { base: Lsn::NONE, ..PageHead::image(lsn) };
            let h = head.unwrap_or(freed);
            let version = PageVersion { lsn: h.lsn, base: h.base, depth: h.depth, free: head.is_none() };
            map.current.push(PageId(page), version, append.vdl(), &pins);
        }
        let cpl = Cpl { wall_us: self.core.clock.wall_us(), vdl: reservation.vdl };
        self.timeline.stamped(cpl.wall_us);
        Ok(PreparedMtr { reservation, planned, cpl, sealer, changed })
    }

    /// Gives addresses to records of the page table, a manifest or a filler, as an MTR of their own.
    pub fn prepare_table(&self, records: Vec<(RecordFields, Bytes)>) -> Result<PreparedMtr, AppendError> {
        let mut append = self.core.log_buffer.lock();
        if let Some(ended) = self.core.tickets.ended() {
            return Err(ended.refusal().into());
        }
        let planned = records
            .into_iter()
            .map(|(fields, payload)| PlannedRecord {
                fields,
                payload,
                packed: None,
                after: None,
                steps: 0,
                summary: None,
            })
            .collect();
        let map = self.core.reads.pages.map();
        self.place(&mut append, planned, (&ByPage::default(), &ByPage::default()), &map, Headroom::NONE)
    }

    /// Encodes and publishes the records. Returns the MTR's end.
    pub fn finish(&self, prepared: PreparedMtr) -> Lsn {
        let PreparedMtr { reservation, planned, cpl, sealer, changed } = prepared;
        let end = reservation.end;
        let last = planned.len() - 1;
        spans::mark(At::Placed);
        for (i, p) in planned.iter().enumerate() {
            let fields = &p.fields;
            let cpl = (i == last).then_some(cpl);
            record::assert_readable(reservation.records[i].0, fields, cpl);
            match &sealer {
                None => self.core.log_buffer.fill(&reservation, i, fields, cpl, p.logged()),
                Some(sealer) => self.core.log_buffer.fill_with(&reservation, i, |out, seed, lsn| {
                    sealer.encode(out, seed, lsn, fields, cpl, p.logged())
                }),
            }
        }
        // Advance `end` before publishing the records. If a thread reads the records and then calls `sync`, that call
        // must wait until they are durable.
        self.end.fetch_max(end.0, Ordering::SeqCst);
        for (p, (lsn, ..)) in planned.iter().zip(&reservation.records) {
            if let Some(new) = &p.after
                && p.fields.kind == RecordKind::Image
                && p.fields.prev.is_none()
            {
                self.core.reads.pages.keep(*lsn, CachedPage::image(*lsn, new.clone(), Lsn::NONE));
            }
            if let Some(summary) = &p.summary {
                let pages = &self.core.reads.pages;
                let summary = summary.clone().ending_at(*lsn, &p.fields);
                // Cache the page itself if possible, because comparing bytes gives shorter deltas than comparing
                // digests.
                if let Some(new) = &p.after
                    && pages.has_free_space()
                {
                    pages.keep(*lsn, summary.with(new.clone().into()));
                }
                pages.keep_summary(*lsn, summary);
            }
        }
        self.core.log_buffer.publish(reservation);
        spans::mark(At::Encoded);
        self.cache_changed(&changed, &planned);
        end
    }

    /// Puts the new version of each cached page into the cache. The old one is dropped later, when the new one is
    /// durable and no view needs it.
    fn cache_changed(&self, changed: &[ChangedPage], planned: &[PlannedRecord]) {
        let pages = &self.core.reads.pages;
        let mut replaced = Vec::with_capacity(changed.len());
        for ChangedPage { before, records } in changed {
            let Some(&(last, new)) = records.last() else { continue };
            let last = &planned[last].fields;
            // The cleaner itself caches the pages that it relocates.
            if !last.original_lsn.is_none() {
                pages.take_joined(*before).into_iter().for_each(|joined| pages.keep_joined(new, joined));
                continue;
            }
            if last.kind == RecordKind::Free {
                pages.take_joined(*before);
            }
            pages.summaries.remove(*before);
            let Some(old) = pages.cached(*before) else { continue };
            replaced.push(SupersededVersion { old: *before, new });
            if last.kind != RecordKind::Free {
                let size = self.core.geometry.page_size as usize;
                pages
                    .keep(new, records.iter().fold(old, |page, (i, lsn)| after_record(page, &planned[*i], *lsn, size)));
            }
        }
        pages.drop_stale(self.core.tickets.vdl(), replaced.len() + 1, |r| {
            self.core.reads.views.lock().any_between(r.old, r.new)
        });
        pages.superseded.add(replaced);
    }
}

/// Returns a cached page with one more record applied to it. The record lies at `lsn`.
fn after_record(before: CachedPage, record: &PlannedRecord, lsn: Lsn, page_size: usize) -> CachedPage {
    let PlannedRecord { fields, payload, after, .. } = record;
    if fields.kind != RecordKind::Delta {
        // Copy the page for the cache, because the caller's bytes may be a small part of a large allocation.
        let copy = || if payload.is_empty() { vec![0; page_size] } else { payload.to_vec() }.into();
        return CachedPage::image(lsn, after.clone().unwrap_or_else(copy), Lsn::NONE);
    }
    let patch = Patch::of(fields, payload.clone());
    let mut changed = before.changed;
    changed.add(&patch, page_size);
    let contents = match after.clone() {
        Some(after) => after.into(),
        None => before.contents.patched(patch),
    };
    let base = before.base;
    let depth = fields.depth;
    let steps = fields.steps_from(lsn);
    CachedPage { contents, original_lsn: Lsn::NONE, base, depth, steps, changed }
}

/// For each page to which the MTR adds deltas, the addresses of the earlier records in its chain, as far as the cache
/// knows them.
fn known_steps(
    core: &WriterCore,
    content: &MtrContent,
    heads: &ByPage<Option<PageHead>>,
    folds: &ByPage<Folded>,
) -> KnownSteps {
    let mut known = KnownSteps::default();
    if content.never_folds {
        return known;
    }
    for change in &content.changes {
        let adds_delta = match folds.get(&change.page) {
            Some(folded) => matches!(folded.record, FoldedRecord::Delta(_)),
            None => matches!(change.what, ChangeKind::Patch { .. }),
        };
        if adds_delta
            && let Some(head) = heads.get(&change.page).copied().flatten().filter(|h| h.depth > 0)
            && !known.contains_key(&change.page)
            && let Some(cached) = core.reads.pages.known_chain(head.lsn)
        {
            known.insert(change.page, (head.lsn, cached.steps));
        }
    }
    known
}

/// Plans the records of an MTR, without addresses. `heads` has each page's newest record, and `folds` has the pages
/// whose changes are logged as a single record.
fn plan_records(
    content: &MtrContent,
    heads: &ByPage<Option<PageHead>>,
    steps: &KnownSteps,
    folds: &ByPage<Folded>,
    freed: &HashSet<PageId>,
    packed: &[Option<Bytes>],
) -> Result<Vec<PlannedRecord>, AppendError> {
    let mut planned = Vec::with_capacity(content.changes.len());
    // For each page: the number of deltas in its chain after the records planned so far, and how many of the chain's
    // addresses are known. None if the MTR has freed the page.
    let mut made: ByPage<Option<(u8, usize)>> = ByPage::default();
    for (i, change) in content.changes.iter().enumerate() {
        let before = heads.get(&change.page).copied().flatten();
        let below = match made.get(&change.page) {
            Some(below) => *below,
            None if change.fresh => Some((0, 0)),
            None => before.map(|h| (h.depth, steps_below(steps, change.page, before).len())),
        };
        let Some((depth, known)) = below else { return Err(WriteError::NoSuchPage(change.page).into()) };
        if let Some(folded) = folds.get(&change.page).filter(|f| f.is_over(before)) {
            if made.insert(change.page, Some((0, 0))).is_none() {
                let steps = if known == usize::from(depth) { known } else { 0 };
                planned.extend(PlannedRecord::folded(change.page, folded, steps));
            }
            continue;
        }
        let (kind, patch) = match &change.what {
            ChangeKind::Zero => (RecordKind::Image, Patch::default()),
            ChangeKind::Put(image) => (RecordKind::Image, Patch { payload: image.clone(), ..Patch::default() }),
            ChangeKind::Free => (RecordKind::Free, Patch::default()),
            ChangeKind::Patch { .. } if depth >= DEPTH_MAX && !freed.contains(&change.page) => {
                return Err(AppendError::Again);
            }
            ChangeKind::Patch { patch, .. } => (RecordKind::Delta, patch.clone()),
            ChangeKind::Packed(kind, patch) => (*kind, patch.clone()),
        };
        // A delta lists the addresses of the page's earlier deltas only if all are known. Some are unknown if the page
        // is not cached, or has more deltas than a record can list.
        let steps = if kind == RecordKind::Delta && known == usize::from(depth) { known } else { 0 };
        let after = match kind {
            RecordKind::Image => Some((0, 0)),
            RecordKind::Delta if known == usize::from(depth) && known < ChainSteps::MAX => Some((depth + 1, known + 1)),
            RecordKind::Delta => Some((depth.saturating_add(1), 0)),
            _ => None,
        };
        made.insert(change.page, after);
        let after = match &change.what {
            ChangeKind::Patch { after: Some(known), .. } if before.is_some_and(|h| h.lsn == known.seen) => {
                Some(known.bytes.clone())
            }
            ChangeKind::Put(image) if content.hands_over_images => Some(image.clone()),
            _ => None,
        };
        let mut record = PlannedRecord::of_page(change.page, kind, patch, packed.get(i).cloned().flatten());
        record.fields.packed |= matches!(change.what, ChangeKind::Packed(..));
        planned.push(PlannedRecord { after, steps, ..record });
    }
    if planned.is_empty() {
        // No page has changed, so add a filler: an MTR needs at least one record to mark its end.
        planned.push(PlannedRecord::of_page(PageId::ROOT, RecordKind::Filler, Patch::default(), None));
    }
    for (page, moved) in &content.moved {
        if let Some(last) = planned.iter_mut().rfind(|p| p.fields.page == page.0) {
            last.fields.original_lsn = moved.original_lsn;
        }
    }
    if content.copies_inherited {
        for record in &mut planned {
            record.fields.original_lsn = INHERITED;
        }
    }
    Ok(planned)
}

/// Whether the record was written by relocating its page, and so keeps the page's earlier version number.
#[cfg(quorate_bugs)]
fn is_relocated(planned: &[PlannedRecord], page: u64) -> bool {
    planned.iter().rfind(|p| p.fields.page == page).is_some_and(|p| !p.fields.original_lsn.is_none())
}
