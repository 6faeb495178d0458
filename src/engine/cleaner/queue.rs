//! The queue of cleaned ranges that wait to be punched. First a manifest must free a range, and then all views with an
//! older page table must be closed (I41). This queue enforces that order; the slots punch the holes.

use crate::base::lsn::Lsn;
use crate::engine::checkpoint::freed::LogRange;

#[derive(Default)]
pub struct CleanedQueue {
    /// Cleaned ranges that no manifest has freed yet.
    cleaned: Vec<CleanedRange>,
    /// Freed ranges that an open view may still read.
    held: Vec<HeldByViews>,
}

/// A cleaned range of log. No state at or above the address `since` needs any record in it.
struct CleanedRange {
    range: LogRange,
    since: Lsn,
}

/// A range of log that was freed by the checkpoint numbered `generation`. Views with an older page table may still read
/// it.
struct HeldByViews {
    range: LogRange,
    generation: u64,
}

impl CleanedQueue {
    /// Queues a range of log whose live records the cleaner has all relocated. `since` is the end of the log after the
    /// relocation.
    pub fn add_cleaned(&mut self, range: LogRange, since: Lsn) {
        self.cleaned.push(CleanedRange { range, since });
    }

    /// The cleaned ranges that no manifest has freed yet.
    pub fn waiting(&self) -> impl Iterator<Item = LogRange> + '_ {
        self.cleaned.iter().map(|c| c.range)
    }

    /// The ranges that a checkpoint with the redo point `redo` can free, because its page table has all relocated
    /// pages.
    pub fn ready(&self, redo: Lsn) -> Vec<LogRange> {
        self.cleaned.iter().filter(|c| c.since <= redo).map(|c| c.range).collect()
    }

    /// Removes cleaned ranges from the queue once four superblocks reference a manifest that lists them.
    pub fn confirm_cleaned(&mut self, ranges: &[LogRange]) {
        self.cleaned.retain(|c| !ranges.contains(&c.range));
    }

    /// Forgets the cleaned ranges after a rewind, because the restored state may need them.
    pub fn reset_after_rewind(&mut self) {
        self.cleaned.clear();
    }

    /// Whether open views still delay the punching of any range that a checkpoint newer than `generation` has freed.
    pub fn held_since(&self, generation: u64) -> bool {
        self.held.iter().any(|h| h.generation > generation)
    }

    /// Adds ranges freed by a manifest that the superblocks reference. `generation` identifies the page table of its
    /// checkpoint.
    pub fn mark_freed(&mut self, ranges: &[LogRange], generation: u64) {
        self.held.extend(ranges.iter().map(|range| HeldByViews { range: *range, generation }));
    }

    /// The bytes of freed log that cannot be punched yet, because open views may still read them.
    pub fn held(&self) -> u64 {
        self.held.iter().map(|h| h.range.to - h.range.from).sum()
    }

    /// Removes and returns the freed ranges that no view can read. `oldest` is the generation of the oldest page table
    /// that a view uses; none if no view is open.
    pub fn take_punchable(&mut self, oldest: Option<u64>) -> Vec<LogRange> {
        let unread = |h: &HeldByViews| oldest.is_none_or(|oldest| h.generation <= oldest);
        let ranges = self.held.iter().filter(|h| unread(h)).map(|h| h.range).collect();
        self.held.retain(|h| !unread(h));
        ranges
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::lsn::{PageId, format};
    use crate::engine::checkpoint::freed::FreedRanges;
    use crate::engine::cleaner::liveness;
    use crate::engine::cleaner::relocation::{self, Chain, ChainLink, Relocation};
    use crate::engine::format::patch::Patch;
    use crate::engine::quorum::epochs::{EpochEntry, EpochHistory};
    use proptest::prelude::*;
    use std::collections::BTreeMap;
    use std::rc::Rc;

    /// The bytes that are cleaned at once.
    const UNIT: u64 = format::FRAME;
    /// The bytes that each record of the model takes.
    const RECORD: u64 = UNIT / 8;
    /// The size of a page.
    const PAGE: usize = 4096;

    #[derive(Clone, Debug)]
    enum PageRecord {
        Image(u8),
        /// Adds to the page's value. The last field is the page's record before.
        Delta(u8, Lsn),
    }

    /// The address of each page's newest record.
    type NewestRecords = BTreeMap<PageId, Lsn>;

    /// An open view: the page table that it uses, and the values that it must read.
    struct OpenView {
        want: BTreeMap<PageId, u8>,
        table: Rc<NewestRecords>,
        generation: u64,
    }

    /// A model of a volume with views: the addresses of its log, its page table, and what is freed.
    #[derive(Default)]
    struct VolumeWithViews {
        log: BTreeMap<Lsn, PageRecord>,
        tail: u64,
        now: BTreeMap<PageId, u8>,
        table: Rc<NewestRecords>,
        generation: u64,
        redo: Lsn,
        views: Vec<OpenView>,
        queue: CleanedQueue,
        freed: FreedRanges,
        punched: usize,
    }

    impl VolumeWithViews {
        fn append(&mut self, record: PageRecord) -> Lsn {
            let lsn = Lsn(RECORD + self.tail * RECORD);
            self.tail += 1;
            self.log.insert(lsn, record);
            lsn
        }

        fn end(&self) -> Lsn {
            Lsn(RECORD + self.tail * RECORD)
        }

        fn set(&mut self, page: PageId, lsn: Option<Lsn>) {
            let table = Rc::make_mut(&mut self.table);
            match lsn {
                Some(lsn) => table.insert(page, lsn),
                None => table.remove(&page),
            };
        }

        /// The chain of a page, as the cleaner reads it.
        fn chain(&self, head: Lsn) -> Result<Chain, String> {
            let mut chain = Chain { deltas: Vec::new(), image: head };
            loop {
                match self.log.get(&chain.image).ok_or(format!("the record at {} was punched", chain.image))? {
                    PageRecord::Image(_) => return Ok(chain),
                    PageRecord::Delta(n, prev) => {
                        chain.deltas.push(ChainLink { lsn: chain.image, patch: Patch::one(0, &[*n]) });
                        chain.image = *prev;
                    }
                }
            }
        }

        fn read(&self, head: Lsn) -> Result<u8, String> {
            let chain = self.chain(head)?;
            let PageRecord::Image(n) = self.log[&chain.image] else {
                return Err("the chain does not end at an image".into());
            };
            Ok(chain.deltas.iter().fold(n, |n, d| n.wrapping_add(d.patch.payload[0])))
        }

        fn check(&self, want: &BTreeMap<PageId, u8>, table: &NewestRecords) -> Result<(), String> {
            assert_eq!(want.keys().collect::<Vec<_>>(), table.keys().collect::<Vec<_>>());
            want.iter().try_for_each(|(page, n)| match self.read(table[page]) {
                Ok(got) if got == *n => Ok(()),
                other => Err(format!("page {page} reads {other:?}, expected {n}")),
            })
        }

        fn check_all(&self) -> Result<(), String> {
            self.check(&self.now, &self.table)?;
            self.views.iter().try_for_each(|view| self.check(&view.want, &view.table))
        }

        /// Cleans a range by relocating the pages that have records in it.
        fn clean(&mut self, which: usize) -> Result<(), String> {
            let kept = self.freed.kept(&EpochHistory::first(Lsn(RECORD)));
            let kept: Vec<EpochEntry> =
                kept.into_iter().map(|e| EpochEntry { end: e.end.min(self.end()), ..e }).collect();
            let waiting: Vec<LogRange> = self.queue.waiting().collect();
            let extents = liveness::extents(&kept, self.redo, UNIT);
            let extents: Vec<LogRange> = extents.into_iter().map(|s| s.run).filter(|r| !waiting.contains(r)).collect();
            let Some(range) = extents.get(which % extents.len().max(1)).copied() else { return Ok(()) };
            for (page, head) in (*self.table).clone() {
                let relocated = match relocation::plan(self.chain(head)?, range, PAGE) {
                    Relocation::Nothing => continue,
                    Relocation::Image => self.append(PageRecord::Image(self.now[&page])),
                    Relocation::Deltas { base, deltas } => {
                        deltas.iter().fold(base, |prev, d| self.append(PageRecord::Delta(d.patch.payload[0], prev)))
                    }
                };
                self.set(page, Some(relocated));
            }
            self.queue.add_cleaned(range, self.end());
            Ok(())
        }

        /// Writes a checkpoint, whose manifest is named at once.
        fn checkpoint(&mut self) {
            self.redo = self.end();
            self.generation += 1;
            let runs = self.queue.ready(self.redo);
            runs.iter().for_each(|range| self.freed.add(*range));
            self.queue.confirm_cleaned(&runs);
            self.queue.mark_freed(&runs, self.generation);
        }

        fn punch(&mut self) {
            for range in self.queue.take_punchable(self.views.iter().map(|view| view.generation).min()) {
                self.punched += 1;
                self.log.retain(|lsn, _| !(range.from <= *lsn && *lsn < range.to));
            }
        }
    }

    #[derive(Clone, Debug)]
    enum CleaningStep {
        Put(u64, u8),
        Patch(u64, u8),
        Free(u64),
        Checkpoint,
        Clean(usize),
        OpenView,
        CloseView(usize),
        Punch,
    }

    fn steps() -> impl Strategy<Value = Vec<CleaningStep>> {
        let step = prop_oneof![
            6 => (0u64..12, any::<u8>()).prop_map(|(page, n)| CleaningStep::Put(page, n)),
            6 => (0u64..12, any::<u8>()).prop_map(|(page, n)| CleaningStep::Patch(page, n)),
            1 => (0u64..12).prop_map(CleaningStep::Free),
            2 => Just(CleaningStep::Checkpoint),
            2 => (0usize..8).prop_map(CleaningStep::Clean),
            1 => Just(CleaningStep::OpenView),
            1 => (0usize..4).prop_map(CleaningStep::CloseView),
            2 => Just(CleaningStep::Punch),
        ];
        prop::collection::vec(step, 0..300)
    }

    fn play(steps: Vec<CleaningStep>) -> Result<usize, String> {
        let mut volume = VolumeWithViews::default();
        for step in steps {
            match step {
                CleaningStep::Put(page, n) => {
                    let lsn = volume.append(PageRecord::Image(n));
                    volume.set(PageId(page), Some(lsn));
                    volume.now.insert(PageId(page), n);
                }
                CleaningStep::Patch(page, n) => {
                    let Some(prev) = volume.table.get(&PageId(page)).copied() else { continue };
                    let lsn = volume.append(PageRecord::Delta(n, prev));
                    volume.set(PageId(page), Some(lsn));
                    volume.now.entry(PageId(page)).and_modify(|v| *v = v.wrapping_add(n));
                }
                CleaningStep::Free(page) => {
                    volume.set(PageId(page), None);
                    volume.now.remove(&PageId(page));
                }
                CleaningStep::Checkpoint => volume.checkpoint(),
                CleaningStep::Clean(which) => volume.clean(which)?,
                CleaningStep::OpenView => {
                    let (want, table, generation) = (volume.now.clone(), volume.table.clone(), volume.generation);
                    volume.views.push(OpenView { want, table, generation });
                }
                CleaningStep::CloseView(which) if which < volume.views.len() => drop(volume.views.swap_remove(which)),
                CleaningStep::CloseView(_) => (),
                CleaningStep::Punch => {
                    volume.punch();
                    volume.check_all()?;
                }
            }
        }
        Ok(volume.punched)
    }

    proptest! {
        /// After every punch the newest state and all open views read the right values.
        #[test]
        fn punching_changes_no_page_of_any_view(steps in steps()) {
            prop_assert_eq!(play(steps).map(|_| ()), Ok(()));
        }
    }

    /// Shows that the property above is not vacuous.
    #[test]
    fn cleaned_ranges_are_punched_once_no_view_reads_them() {
        let mut steps: Vec<CleaningStep> = (0..40).map(|i| CleaningStep::Put(i % 3, i as u8)).collect();
        steps.extend([
            CleaningStep::Put(5, 1),
            CleaningStep::Checkpoint,
            CleaningStep::OpenView,
            CleaningStep::Clean(0),
            CleaningStep::Clean(0),
        ]);
        let mut held = steps.clone();
        held.extend([CleaningStep::Checkpoint, CleaningStep::Punch]);
        assert_eq!(play(held), Ok(0), "an open view may read them");
        steps.extend([
            CleaningStep::Punch,
            CleaningStep::CloseView(0),
            CleaningStep::Punch,
            CleaningStep::Checkpoint,
            CleaningStep::Punch,
        ]);
        assert_eq!(play(steps), Ok(2));
    }
}
