//! Lets the store in a full volume regain the space of removed keys, which the cleaner cannot reclaim because it lies
//! inside live pages. The store rewrites the pages of one range of the log in fewer bytes, and the cleaner then frees
//! that range.

use super::LOW_SPACE_FOR;
use super::low_space_unit;
use crate::base::lsn::{Lsn, PageId, format};
use crate::engine::checkpoint::freed::{self, LogRange};
use crate::engine::cleaner::choice::LEAST_DEAD;
use crate::engine::cleaner::liveness;
use crate::engine::cleaner::relocation::{self, Relocation};
use crate::engine::writer::cleaner::Cleaner;
use crate::engine::writer::cleaner::chains::chain;
use crate::engine::writer::cleaner::extent::ranges_to_read;
use crate::engine::writer::cleaner::sampling::is_of_page;
use crate::engine::writer::replicator::facts::SpaceFacts;
use std::collections::BTreeSet;
use std::time::Duration;

/// The approximate overhead of a record, in bytes beyond its payload.
pub(crate) const RECORD_OVERHEAD_ESTIMATE: u64 = 100;
/// A view that has been open for this time is not expected to end soon.
const VIEW_AGE_OLD: Duration = Duration::from_secs(1);
/// How soon a caller that watches for changes is expected to replace its view with a newer one.
const VIEW_RENEWAL_TIME: Duration = Duration::from_millis(100);

/// The live records in a range of the log that the cleaner would empty and free as a whole.
pub(crate) struct UnitContents {
    pub run: LogRange,
    /// The space gained by freeing this range of the log, measured in bytes of new log that would fit there.
    pub frees: u64,
    /// The pages that need a new image before this range of the log can be freed.
    pub images: Vec<PageId>,
    /// The bytes of log needed to relocate the deltas of pages whose images lie outside this range.
    pub delta_bytes: u64,
}

/// The kind of state that keeps dead log from being freed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum LogHolder {
    Fork,
    Snapshot,
    Rewind,
    Window,
    View,
}

impl Cleaner {
    /// The ranges of log that could be freed, oldest first. Each range is as large as the amount that the cleaner
    /// empties at once. That amount is larger when the log has reached its size limit than when the disks are full.
    pub fn units(&self, is_at_limit: bool) -> Vec<LogRange> {
        let facts = self.replication.space_facts();
        let unit = if is_at_limit { self.unit(&self.state.lock()) } else { low_space_unit(&facts) };
        let all = liveness::extents(&facts.kept, self.checkpointer.redo(), unit);
        let retention = self.timeline.retention();
        if retention.window.time_us > 0 || !self.core.options.reclaim {
            return Vec::new();
        }
        let pinned_below = retention.pins.iter().map(|pin| pin.lsn.max(pin.base + 1)).max().unwrap_or(Lsn::NONE);
        let runs = all.into_iter().map(|extent| extent.run);
        runs.filter(|run| run.from >= pinned_below && !retention.overlaps_retained(*run)).collect()
    }

    /// The address of a page's image. The page must have been read just before. None if this volume is a fork and the
    /// page is stored in its parent.
    pub fn image_of(&self, page: PageId) -> Option<Lsn> {
        let pages = &self.core.reads.pages;
        let head = pages.with_cached_depth(pages.newest(page, || Lsn::MAX).ok()??);
        Some(if head.depth == 0 || head.base.is_none() { head.lsn } else { head.base })
    }

    /// Lists the live records in a range of the log that is cleaned as one unit. None if the range is freed or damaged.
    /// The failed read reports the damage.
    pub fn contents_of(&self, run: LogRange) -> Option<UnitContents> {
        let SpaceFacts { kept, coding, .. } = self.replication.space_facts();
        let reader = &self.core.reads.pages.reader;
        let fragment = if coding.codes_new_log { None } else { reader.source.lookup().fragment_len(run.from) };
        let bytes = Some(freed::bytes_in(&kept, run.from, run.to)).filter(|bytes| *bytes > 0)?;
        let mut contents = UnitContents { run, frees: fragment.unwrap_or(bytes), images: Vec::new(), delta_bytes: 0 };
        let mut seen = BTreeSet::new();
        for (from, to) in ranges_to_read(&kept, run, self.core.geometry.group_alignment()) {
            let part = reader.part(from, to).ok()?;
            let pages = part.records.iter().filter(|record| is_of_page(record)).map(|record| record.fields.page);
            for page in pages.filter(|page| seen.insert(*page)).map(PageId) {
                let Some(live) = chain(&self.core, page, run, Some(&part)).ok()? else { continue };
                match relocation::plan(live.chain, run, self.core.geometry.page_size as usize) {
                    Relocation::Nothing => (),
                    Relocation::Image => contents.images.push(page),
                    Relocation::Deltas { deltas, .. } => {
                        let lens =
                            deltas.iter().map(|delta| delta.patch.payload.len() as u64 + RECORD_OVERHEAD_ESTIMATE);
                        contents.delta_bytes += lens.sum::<u64>();
                    }
                }
            }
        }
        Some(contents)
    }

    /// Cleans and frees a range of the log in which only `live` bytes are still live. Returns whether the disks have
    /// got any space back.
    pub fn free_unit(&self, unit: &UnitContents, live: u64) -> bool {
        let is_small = unit.run.to - unit.run.from <= low_space_unit(&self.replication.space_facts());
        let mut state = self.state.lock();
        state.estimate.liveness.record(unit.run.from, unit.frees, live, self.appender.progress());
        if is_small {
            state.pace.low_space_until = self.core.clock.now() + LOW_SPACE_FOR;
        }
        drop(state);
        self.reclaim_and_wait();
        self.replication.freed().holds(unit.run.from) && self.state.lock().queue.held() == 0
    }

    /// Takes a checkpoint and reclaims the log written since the previous one, if that includes a whole unit of
    /// cleaning. Small commits leave mostly padding there. Returns whether any log was freed.
    pub fn reclaim_newest(&self) -> bool {
        let wanted = self.appender.appended().floor(low_space_unit(&self.replication.space_facts()));
        if wanted <= self.checkpointer.redo() || wanted.0 < 2 * format::FRAME || !self.core.options.reclaim {
            return false;
        }
        let before = self.state.lock().freed_bytes;
        self.checkpointer.begin();
        self.wait_until(self.step_timeout(), || self.checkpointer.redo() >= wanted);
        self.reclaim_and_wait();
        self.state.lock().freed_bytes > before
    }

    /// Reclaims the dead log frame by frame, as a commit on a full disk would. It calls `renew_view` while a view keeps
    /// freed log from being punched. Returns false if a view still does so afterward, or if time runs out.
    pub fn reclaim_all(&self, mut renew_view: impl FnMut()) -> bool {
        let wanted = self.appender.appended();
        if self.core.options.extents_max() == format::EXTENTS_MAX {
            self.state.lock().pace.low_space_until = self.core.clock.now() + LOW_SPACE_FOR;
        }
        self.wait_until(self.step_timeout(), || {
            let is_done = self.checkpointer.redo() >= wanted;
            if !is_done {
                self.checkpointer.begin();
            }
            is_done
        });
        self.state.lock().request_space(LEAST_DEAD);
        let mut is_kept = false;
        let has_ended = self.wait_until(self.step_timeout(), || {
            if self.views_hold_log() {
                renew_view();
                // Wait briefly for the views that keep the freed log. The engine's own threads drop their views soon,
                // but the user may not.
                is_kept = !self.wait_until(VIEW_RENEWAL_TIME, || !self.views_hold_log());
            }
            is_kept || !self.may_reclaim()
        });
        has_ended && !is_kept
    }

    /// Waits until the cleaner has finished reclaiming, and so needs no space for itself. Returns false if it does not
    /// finish in time, or if an old view would keep newly freed log from being punched.
    pub fn is_ready_for_rewrite(&self) -> bool {
        self.wait_until(self.step_timeout(), || !self.may_reclaim())
            && self.wait_until(VIEW_RENEWAL_TIME, || !self.has_old_view())
    }

    pub fn holder(&self) -> Option<LogHolder> {
        let has_old_view = self.has_old_view();
        let retention = self.timeline.retention();
        match retention.pins.iter().max_by_key(|pin| pin.lsn) {
            Some(pin) if pin.is_fork() => Some(LogHolder::Fork),
            Some(pin) if pin.is_snapshot() => Some(LogHolder::Snapshot),
            Some(_) => Some(LogHolder::Rewind),
            None if retention.window.time_us > 0 => Some(LogHolder::Window),
            None => has_old_view.then_some(LogHolder::View),
        }
    }

    fn has_old_view(&self) -> bool {
        let holds_log = self.views_hold_log();
        let now = self.core.clock.now();
        let durable = self.core.tickets.vdl();
        let views = self.core.reads.views.lock().oldest();
        holds_log || views.iter().any(|view| view.lsn() < durable && view.since() + VIEW_AGE_OLD < now)
    }

    /// Asks the slots to punch all freed log that no view needs. Returns whether views still keep any freed log from
    /// being punched.
    pub fn views_hold_log(&self) -> bool {
        self.views.drop_shared();
        let mut state = self.state.lock();
        self.puncher.punch(&mut state, self.core.clock.now());
        state.queue.held() > 0
    }

    fn reclaim_and_wait(&self) {
        self.state.lock().request_space(LEAST_DEAD);
        self.wait_until(self.step_timeout(), || !self.may_reclaim());
        self.wait_until(VIEW_AGE_OLD, || !self.views_hold_log() && !self.may_reclaim());
    }

    /// How long a store that rewrites pages to gain space waits for the cleaner or for a checkpoint.
    fn step_timeout(&self) -> Duration {
        self.core.options.stall_max / 2
    }

    fn wait_until(&self, timeout: Duration, mut holds: impl FnMut() -> bool) -> bool {
        let deadline = self.core.clock.now().saturating_add(timeout);
        loop {
            let turn = self.core.progress.turn();
            if holds() {
                return true;
            }
            if self.core.clock.now() >= deadline || self.core.check_open().is_err() {
                return false;
            }
            self.core.background.wake_now();
            self.core.wait_for_progress(turn, Duration::from_millis(5));
        }
    }
}
