//! Finds a past state by address or by time, and makes the page index through which it is read. Only the log between
//! two checkpoints is read, never the pages. Which states are kept is decided in `checkpoint::retention`.

use crate::base::lsn::{Lsn, PageId, format};
use crate::base::states::{Clock, Moment, Unsettled};
use crate::base::tagged_lsn::TaggedLsn;
use crate::base::time::{micros_of, time_of, utc, wall_now};
use crate::engine::checkpoint::manifest::Manifest;
use crate::engine::checkpoint::retention::{RestoreBase, Retention};
use crate::engine::format::record::RecordKind;
use crate::engine::page::cache::PageIndex;
use crate::engine::page::fork_base::ForkBase;
use crate::engine::page::log_reader::{LogReader, RecordBrief};
use crate::engine::page::overlay::{Layer, PageVersion};
use crate::engine::page::views::Reads;
use crate::engine::quorum::epochs::EpochHistory;
use crate::engine::recovery::scan::is_rewind;
use crate::engine::snapshots::stamps::TimeSearch;
use crate::error::{HistoryError, ReadError};
use std::any::Any;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

/// Finds a past state of a volume by its address or its time.
pub struct StateFinder<'a> {
    pub reader: &'a LogReader,
    /// The epoch history of the log.
    pub history: &'a EpochHistory,
    /// The past states that the volume keeps.
    pub past: &'a Retention,
    /// The end of the durable log, where a search stops.
    pub durable: Lsn,
    /// The commits beyond `durable` that may have been acknowledged. They leave a time after the last commit undecided.
    pub unsettled: Option<Unsettled>,
}

/// A past state, and its *base*: the checkpoint from which it is reconstructed.
#[derive(Clone)]
pub struct FoundState {
    pub moment: Moment,
    pub base: RestoreBase,
}

impl StateFinder<'_> {
    fn not_kept(&self, what: String) -> HistoryError {
        HistoryError::NotKept { what, oldest: self.past.bases.first().map_or(Lsn::NONE, |b| b.redo) }
    }

    /// The newest state at or below the address `at`.
    pub fn at(&self, at: Lsn) -> Result<FoundState, HistoryError> {
        if at > self.durable {
            return Err(HistoryError::NotYet { at, durable: self.durable });
        }
        let base = self.past.base(at).ok_or_else(|| self.not_kept(format!("LSN {at}")))?;
        self.below(base, at)
    }

    /// The newest state at or below `at` that is reconstructed from the checkpoint `base`.
    pub fn below(&self, base: RestoreBase, at: Lsn) -> Result<FoundState, HistoryError> {
        let mut clock = ClockWatch::default();
        let mut lsn = base.redo;
        let mut wall_us = base.wall_us;
        self.each_commit(base.redo, at.min(self.past.end_of(&base)), |end, stamp| {
            clock.saw(end, stamp);
            lsn = end;
            wall_us = stamp;
        })?;
        Ok(FoundState { moment: Moment { lsn, time: time_of(wall_us), clock: clock.anomaly }, base })
    }

    /// The state after the last MTR that was stamped at or before `time`: see [`TimeSearch`].
    pub fn at_time(&self, time: SystemTime) -> Result<FoundState, HistoryError> {
        let wanted = micros_of(time);
        let bases = &self.past.bases;
        // Only the commits of some checkpoints are read. For the others, the lowest and the highest stamp stand in,
        // until they turn out to lie next to the time.
        let spans = |b: &RestoreBase| (b.lowest_stamp..b.highest_stamp).contains(&wanted);
        let mut is_read: Vec<bool> = bases.iter().map(spans).collect();
        let last_early = bases.iter().rposition(|b| b.lowest_stamp <= wanted);
        for n in last_early.into_iter().chain(bases.len().checked_sub(1)) {
            is_read[n] = true;
        }
        // Each pass but the last adds a checkpoint to those that are read.
        loop {
            let mut search = TimeSearch::new(wanted, micros_of(wall_now()));
            // The checkpoints of the commit that is found, and of the next one.
            let mut around = [None; 2];
            for (n, base) in bases.iter().enumerate() {
                let end = self.past.end_of(base).min(self.durable);
                let before = [search.found, search.next];
                if is_read[n] {
                    self.each_commit(base.redo, end, |end, stamp| search.saw((end, stamp)))?;
                } else if base.lowest_stamp <= base.highest_stamp {
                    search.saw((end, base.lowest_stamp));
                    search.saw((end, base.highest_stamp));
                }
                for (side, commit) in [search.found, search.next].into_iter().enumerate() {
                    if commit != before[side] {
                        around[side] = commit.map(|_| n);
                    }
                }
            }
            if let Some(n) = around.into_iter().flatten().find(|n| !is_read[*n]) {
                is_read[n] = true;
                continue;
            }
            if let (Some(unsettled), None) = (self.unsettled, search.next) {
                return Err(ReadError::Unsettled(unsettled).into());
            }
            let found = search.finish()?.zip(around[0]);
            let ((lsn, wall_us), n) = found.ok_or_else(|| self.not_kept(format!("the state of {}", utc(wanted))))?;
            let moment = Moment { lsn, time: time_of(wall_us), clock: Clock::Steady };
            return Ok(FoundState { moment, base: bases[n] });
        }
    }

    /// The address that `lsn` stands for. If it has a tag, that must be this history's.
    pub fn address(&self, lsn: Lsn) -> Result<Lsn, HistoryError> {
        let address = TaggedLsn(lsn.0).lsn();
        if address == lsn || lsn <= self.durable {
            return Ok(lsn);
        }
        let is_own = self.history.tag(self.reader.geometry().log, address).0 == lsn.0;
        if is_own { Ok(address) } else { Err(HistoryError::OtherHistory(address)) }
    }

    /// Builds the page index of a past state: the page table of its checkpoint, and an overlay with the changes since.
    pub fn map(&self, found: &FoundState, generation: u64) -> Result<PageIndex, HistoryError> {
        self.map_over(self.manifest(&found.base)?, found, generation)
    }

    /// Prepares a past state so that a fork can start from it. The fork's own page ids begin at a number that depends
    /// only on that state.
    pub fn fork_base(
        &self,
        found: &FoundState,
        reads: &Arc<Reads>,
        hold: impl Any + Send + Sync,
    ) -> Result<ForkBase, HistoryError> {
        let manifest = self.manifest(&found.base)?;
        let allocated = manifest.next_page;
        let map = self.map_over(manifest, found, 0)?;
        let since = map.current.sorted(found.moment.lsn).last().map_or(0, |(page, _)| page.0 + 1);
        Ok(ForkBase::new(reads.kept_state(map, found.moment.lsn), allocated.max(since), hold))
    }

    fn map_over(&self, manifest: Manifest, found: &FoundState, generation: u64) -> Result<PageIndex, HistoryError> {
        let FoundState { base, moment } = found;
        let layer = Layer::new();
        // Apply an MTR's records only once its last record has been read, which is the one that carries the commit
        // timestamp.
        let mut mtr: Vec<RecordBrief> = Vec::new();
        self.walk(base.redo, moment.lsn, |r| {
            match r.fields.kind {
                RecordKind::Image | RecordKind::Delta | RecordKind::Free => mtr.push(*r),
                RecordKind::Filler | RecordKind::Table | RecordKind::Manifest | RecordKind::Sealed => (),
            }
            if r.stamp.is_some() {
                for r in mtr.drain(..) {
                    push(&layer, &r);
                }
            }
        })?;
        let root = Arc::new(manifest.root);
        let redo = manifest.redo;
        let pages = manifest.pages;
        Ok(PageIndex {
            current: Arc::new(layer),
            frozen: None,
            root,
            redo,
            pages,
            generation,
            entry_cache: Arc::default(),
        })
    }

    fn manifest(&self, base: &RestoreBase) -> Result<Manifest, ReadError> {
        if base.lsn.is_none() {
            return Ok(Manifest::first(base.redo));
        }
        let page = PageId::ROOT;
        let lsn = base.lsn;
        let record = self.reader.record(lsn, 4096);
        let record = record.map_err(|faults| self.reader.lost_record(page, lsn, faults))?;
        let manifest = Manifest::of_record(&record.fields, &record.payload);
        let mut manifest = manifest.ok_or(ReadError::Corrupt { page, lsn, what: "it is not a manifest" })?;
        manifest.root.pending = self.reader.pending(&manifest.root)?;
        Ok(manifest)
    }

    /// Calls `each` with the end and the timestamp of each MTR in `[from, to)`. It skips the manifest that a rewind has
    /// written, because the states after a rewind are reconstructed from the rewind's own checkpoint.
    fn each_commit(&self, from: Lsn, to: Lsn, mut each: impl FnMut(Lsn, u64)) -> Result<(), ReadError> {
        self.walk(from, to, |r| {
            if let Some(stamp) = r.stamp
                && r.end() <= to
                && !is_rewind(&r.fields)
            {
                each(r.end(), stamp);
            }
        })
    }

    /// Calls `each` with the records in `[from, to)`. A group must begin at `from`.
    fn walk(&self, from: Lsn, to: Lsn, mut each: impl FnMut(&RecordBrief)) -> Result<(), ReadError> {
        for entry in self.history.since(from) {
            let mut at = from.max(entry.begin);
            let end = to.min(entry.end);
            while at < end {
                let next = (at.floor(format::FRAME) + format::FRAME).min(end);
                let found = self.reader.stretch(at, next, to);
                let (records, read_to) = found.map_err(|faults| self.reader.lost_record(PageId::ROOT, at, faults))?;
                for record in records.iter().filter(|record| record.end() <= end) {
                    each(record);
                }
                at = read_to;
            }
        }
        Ok(())
    }
}

/// Adds a record to a layer of the overlay, as a new version of the record's page.
fn push(layer: &Layer, r: &RecordBrief) {
    let fields = &r.fields;
    let base = if fields.kind == RecordKind::Image { r.lsn } else { fields.base };
    let version = PageVersion { lsn: r.lsn, base, depth: fields.depth, free: fields.kind == RecordKind::Free };
    layer.push(PageId(fields.page), version, Lsn::MAX, &[]);
}

/// Examines commit timestamps in log order, to detect that the wall clock went back.
#[derive(Default)]
struct ClockWatch {
    highest: u64,
    /// The largest backward jump of the wall clock.
    anomaly: Clock,
}

impl ClockWatch {
    fn saw(&mut self, at: Lsn, stamp: u64) {
        let by = Duration::from_micros(self.highest.saturating_sub(stamp));
        self.highest = self.highest.max(stamp);
        match self.anomaly {
            Clock::WentBack { by: before, .. } if before >= by => (),
            _ if by.is_zero() => (),
            _ => self.anomaly = Clock::WentBack { by, at },
        }
    }
}
