//! Finds a past state by address or by time, and makes the page index through which it is read. Only the log between
//! two checkpoints is read, never the pages. Which states are kept is decided in `checkpoint::retention`.

use crate::base::lsn::{Lsn, PageId, format};
use crate::base::states::{Clock, Moment};
use crate::base::time::{micros_of, time_of, utc};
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
use crate::engine::snapshots::stamps::{Stamped, TimeSearch, outranks, step_back};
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
        let mut best: Option<(Stamped, RestoreBase, ClockWatch)> = None;
        // The lowest timestamp among the commits that the loop has read so far. The loop visits newer checkpoints
        // first, so all these commits come after the commits of its current checkpoint, `base`.
        let mut lowest = None;
        for base in self.past.bases_at(wanted) {
            if best.as_ref().is_some_and(|(state, ..)| !outranks(base.highest_stamp, state.1)) {
                continue;
            }
            let mut clock = ClockWatch::default();
            let mut search = TimeSearch::new(wanted);
            self.each_commit(base.redo, self.past.end_of(&base).min(self.durable), |end, stamp| {
                clock.saw(end, stamp);
                search.saw((end, stamp));
            })?;
            let lowest_after = lowest;
            lowest = lowest.into_iter().chain(clock.lowest).min_by_key(|(_, stamp)| *stamp);
            if let Some(state) = search.found.filter(|own| best.as_ref().is_none_or(|best| outranks(own.1, best.0.1))) {
                best = Some((state, base, ClockWatch { lowest: lowest_after, ..clock }));
            }
        }
        let ((lsn, wall_us), base, clock) =
            best.ok_or_else(|| self.not_kept(format!("the state of {}", utc(wanted))))?;
        let within = Some(clock.anomaly).filter(|anomaly| *anomaly != Clock::Steady);
        let clock = within.or_else(|| self.step_before(&base, wall_us)).or_else(|| self.step_after(&base, &clock));
        Ok(FoundState { moment: Moment { lsn, time: time_of(wall_us), clock: clock.unwrap_or_default() }, base })
    }

    /// Detects whether the wall clock went back before the checkpoint `base`. It did if an earlier checkpoint covers a
    /// commit with a timestamp later than `stamp`.
    fn step_before(&self, base: &RestoreBase, stamp: u64) -> Option<Clock> {
        let before = self.past.bases.iter().take_while(|b| b.redo < base.redo).map(|b| b.highest_stamp);
        let highest = before.filter(|highest| *highest < u64::MAX && *highest > stamp).max()?;
        Some(Clock::WentBack { by: Duration::from_micros(highest - stamp), at: base.redo })
    }

    /// A search by time has found a state. This detects whether the wall clock went back after that state, so that
    /// later commits may carry earlier timestamps. `clock` has the highest timestamp among the commits of the
    /// checkpoint `base`, and the lowest timestamp that the search read after those commits.
    fn step_after(&self, base: &RestoreBase, clock: &ClockWatch) -> Option<Clock> {
        let later = self.past.bases.iter().filter(|b| b.redo > base.redo).map(|b| (b.redo, b.wall_us));
        let highest = later.clone().next().map_or(0, |(_, next)| next).max(clock.highest);
        step_back(highest, later.chain(clock.lowest).min_by_key(|(_, stamp)| *stamp)?)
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
    lowest: Option<Stamped>,
    /// The largest backward jump of the wall clock.
    anomaly: Clock,
}

impl ClockWatch {
    fn saw(&mut self, at: Lsn, stamp: u64) {
        let by = Duration::from_micros(self.highest.saturating_sub(stamp));
        self.highest = self.highest.max(stamp);
        if self.lowest.is_none_or(|(_, lowest)| stamp < lowest) {
            self.lowest = Some((at, stamp));
        }
        match self.anomaly {
            Clock::WentBack { by: before, .. } if before >= by => (),
            _ if by.is_zero() => (),
            _ => self.anomaly = Clock::WentBack { by, at },
        }
    }
}
