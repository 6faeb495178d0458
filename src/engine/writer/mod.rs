//! One open volume that takes writes: its parts, and what they share.
//!
//! | part | changes |
//! |---|---|
//! | [`Appender`] | page ids, and the end of the log |
//! | [`Replication`] | what each slot has, and VDL |
//! | [`Checkpointer`] | the page table, and the redo point |
//! | [`Cleaner`] | which extents are emptied |
//! | [`Timeline`] | past states that are kept, and rewinds |
//! | [`TailMerge`] | what an open left to be merged |
//!
//! Each part owns its state. A method gets what all parts share, the [`WriterCore`], as `w`, or the whole writer if it
//! needs other parts. A new part takes the core and the peers that it names.

use crate::base::lsn::{Lsn, PageId, format};
use crate::base::page::Page;
use crate::base::states::Moment;
use crate::config::options::Options;
use crate::engine::checkpoint::retention::Retention;
use crate::engine::format::superblock::Geometry;
use crate::engine::log::buffer::{AppendGuard, LogBuffer};
use crate::engine::page::views::{ReadPoint, Reads};
use crate::engine::slot::earlier_writes::EarlierWriters;
use crate::engine::snapshots::find::{FoundState, StateFinder};
use crate::engine::writer::append::Appender;
use crate::engine::writer::append::content::MtrContent;
use crate::engine::writer::append::packer::Packer;
use crate::engine::writer::append::prepare::{AppendError, PreparedMtr};
use crate::engine::writer::checkpoint::checkpointer::Checkpointer;
use crate::engine::writer::cleaner::Cleaner;
#[cfg(feature = "sim")]
use crate::engine::writer::clock::Driver;
use crate::engine::writer::clock::VolumeClock;
use crate::engine::writer::lifecycle::rekey::WriterKeys;
use crate::engine::writer::lifecycle::tail_merge::TailMerge;
use crate::engine::writer::monitor::backup_watch::BackupWatch;
use crate::engine::writer::monitor::commit_timer::CommitTimer;
use crate::engine::writer::monitor::conditions::ConditionWatch;
use crate::engine::writer::past::fork_holds::ForkHolds;
use crate::engine::writer::past::rewind::RetentionChange;
use crate::engine::writer::past::timeline::Timeline;
use crate::engine::writer::past::view_limits::ViewLimits;
use crate::engine::writer::replication::notices::Notices;
use crate::engine::writer::replication::{Replication, ReplicatorGuard};
use crate::engine::writer::replicator::Replicator;
use crate::engine::writer::tickets::{Awaited, CommitTickets, EndReason};
use crate::engine::writer::wake::{BackgroundWaker, Progress};
use crate::error::{HistoryError, ReadError, WriteError};
use crate::health::Space;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

pub(crate) mod append;
pub(crate) mod background;
pub(crate) mod checkpoint;
pub(crate) mod cleaner;
pub(crate) mod clock;
pub(crate) mod lifecycle;
pub(crate) mod members;
pub(crate) mod monitor;
pub(crate) mod past;
pub(crate) mod pool;
pub(crate) mod replication;
pub(crate) mod replicator;
pub(crate) mod tickets;
pub(crate) mod wake;

/// What all parts of a writer share. It leads to none of them.
pub(crate) struct WriterCore {
    pub geometry: Geometry,
    pub options: Options,
    pub clock: Arc<dyn VolumeClock>,
    /// The log in memory.
    pub log_buffer: Arc<LogBuffer>,
    /// The reading side: pages and views.
    pub reads: Arc<Reads>,
    /// Commits that wait for VDL.
    pub tickets: Arc<CommitTickets>,
    /// Tells waiting threads that something moved.
    pub progress: Progress,
    pub background: BackgroundWaker,
}

/// An open volume that takes writes.
pub(crate) struct Writer {
    pub core: WriterCore,
    /// This writer's epoch.
    pub epoch: u64,
    pub opened_at: Duration,
    /// Watches and members that wait for a newer state.
    pub notices: Notices,
    /// Runs the replicator for tasks.
    poller: Arc<pool::Pool>,
    pub appender: Appender,
    pub packer: Packer,
    pub replication: Replication,
    pub checkpointer: Checkpointer,
    pub cleaner: Cleaner,
    pub timeline: Timeline,
    pub tail_merge: TailMerge,
    pub view_limits: ViewLimits,
    pub forks: ForkHolds,
    /// In a fork: it is held while an MTR is appended that changes pages of the parent.
    first_writes: parking_lot::Mutex<()>,
    pub members: members::Members,
    pub commit_timer: CommitTimer,
    pub keys: WriterKeys,
    pub backup: BackupWatch,
    pub conditions: ConditionWatch,
    /// Why the bucket did not give the last frame that repair asked for.
    pub fetch_trouble: parking_lot::Mutex<Option<String>>,
    /// The epoch before this one ended with a clean mark.
    pub follows_clean: bool,
    /// None on real disks, where threads bring what is waited for.
    #[cfg(feature = "sim")]
    driver: Option<Arc<dyn Driver>>,
}

impl std::ops::Deref for Writer {
    type Target = WriterCore;

    #[inline]
    fn deref(&self) -> &WriterCore {
        &self.core
    }
}

/// An open's result, from which [`Writer::new`] makes a writer.
pub(crate) struct WriterParts {
    pub geometry: Geometry,
    pub epoch: u64,
    pub options: Options,
    pub log_buffer: Arc<LogBuffer>,
    pub reads: Arc<Reads>,
    pub tickets: Arc<CommitTickets>,
    pub next_page: u64,
    pub pages: u64,
    /// The redo point of the manifest that superblocks name.
    pub redo: Lsn,
    pub retention: Retention,
    /// The newest state's manifest is not the one that superblocks name.
    pub unnamed: bool,
    /// The lowest and the highest wall clock of the MTRs since the newest checkpoint.
    pub stamps: (u64, u64),
    /// The volume's own clock, microseconds.
    pub age_us: u64,
    pub clock: Arc<dyn VolumeClock>,
    /// The addresses between the log's end and the new epoch's start, if there is anything to merge.
    pub merge: Option<(Lsn, Lsn)>,
    pub keys: WriterKeys,
    pub follows_clean: bool,
    pub earlier: Box<dyn EarlierWriters>,
    #[cfg(feature = "sim")]
    pub driver: Option<Arc<dyn Driver>>,
}

impl Writer {
    pub fn new(parts: WriterParts, replicator: Replicator) -> Writer {
        let begin = replicator.quorum().begin();
        Writer {
            epoch: parts.epoch,
            opened_at: parts.clock.now(),
            core: WriterCore {
                geometry: parts.geometry,
                options: parts.options,
                clock: parts.clock,
                log_buffer: parts.log_buffer,
                reads: parts.reads,
                tickets: parts.tickets,
                progress: Progress::new(),
                background: BackgroundWaker::new(),
            },
            notices: Notices::new(),
            poller: pool::Pool::new("quorate-pump", 1),
            appender: Appender::new(begin, parts.next_page),
            packer: Default::default(),
            replication: Replication::new(replicator),
            checkpointer: Checkpointer::new(parts.redo, parts.pages, parts.unnamed),
            cleaner: Cleaner::new(),
            timeline: Timeline::new(parts.retention, parts.stamps, parts.age_us),
            tail_merge: TailMerge::new(parts.merge, parts.earlier),
            view_limits: ViewLimits::default(),
            forks: Default::default(),
            first_writes: Default::default(),
            members: Default::default(),
            commit_timer: Default::default(),
            keys: parts.keys,
            backup: BackupWatch::new(),
            conditions: Default::default(),
            fetch_trouble: Default::default(),
            follows_clean: parts.follows_clean,
            #[cfg(feature = "sim")]
            driver: parts.driver,
        }
    }

    /// Lets a simulated world go on by one step. False on real disks, where threads do the work.
    #[cfg(feature = "sim")]
    pub fn drive(&self) -> bool {
        self.driver.as_ref().map(|driver| driver.step()).is_some()
    }

    #[cfg(not(feature = "sim"))]
    pub fn drive(&self) -> bool {
        false
    }

    /// The volume is simulated.
    pub fn is_driven(&self) -> bool {
        #[cfg(feature = "sim")]
        return self.driver.is_some();
        #[cfg(not(feature = "sim"))]
        false
    }

    /// Waits until something moves after `turn`, for at most `most`. In a simulated volume it may return early: callers
    /// look again.
    pub fn wait_for_progress(&self, turn: u64, most: Duration) {
        if !self.drive() {
            self.progress.wait(turn, most);
        }
    }

    /// Fails if the volume takes no writes.
    pub fn check_open(&self) -> Result<(), WriteError> {
        self.reads.check_open().map_err(|e| match e {
            ReadError::Forked => WriteError::Forked,
            _ => WriteError::Closed,
        })?;
        match self.tickets.ended() {
            None => Ok(()),
            Some(EndReason::Closed) => Err(WriteError::Closed),
            Some(EndReason::Fenced(_)) if self.members.is_gate_closed() => Err(WriteError::Moved),
            Some(ended) => Err(WriteError::ReadOnly(ended.to_string())),
        }
    }

    /// The page's newest published version, which may not be durable yet. After the volume turned read-only, the
    /// version at VDL.
    pub fn read_newest(&self, page: PageId) -> Result<Page, ReadError> {
        self.reads.check_open()?;
        self.reads.read(page, || if self.tickets.is_over() { self.tickets.vdl() } else { self.log_buffer.published() })
    }

    /// Pins the newest durable state.
    pub fn view(&self) -> ReadPoint {
        self.pin(|append| append.vdl())
    }

    /// Pins the newest published state, which may not be durable yet. Once the volume has ended it is the durable one.
    pub fn newest_view(&self) -> ReadPoint {
        self.pin(|append| match self.tickets.is_over() {
            true => append.vdl(),
            // A volume that ends from now on revokes the view, because that takes the append lock as well.
            false => self.appended().min(self.log_buffer.published()),
        })
    }

    /// Pins the state below the address that `at` returns under the append lock.
    fn pin(&self, at: impl FnOnce(&AppendGuard<'_>) -> Lsn) -> ReadPoint {
        let now = self.clock.now();
        if !self.reads.is_here() {
            // Its reads tell that this process was forked.
            return self.reads.view_at(Lsn::NONE, now);
        }
        // Under the append lock no version is dropped between reading the address and pinning it.
        let append = self.log_buffer.lock();
        let view = self.reads.view_at(self.timeline.cap(at(&append)), now);
        drop(append);
        // From the first view on the background thread watches them.
        if !self.view_limits.taken.swap(true, Ordering::SeqCst) {
            self.background.wake_now();
        }
        view
    }

    /// The first address of this writer's epoch.
    #[cfg(feature = "sim")]
    pub fn epoch_begin(&self) -> Lsn {
        self.replication.lock(self).quorum().begin()
    }

    /// The time until which a call waits for its checkpoint.
    pub fn history_deadline(&self) -> Duration {
        self.clock.now().saturating_add(self.options.stall_max)
    }

    /// The bytes of memory that ring, cache, overlay and write buffer take, and the most that they may take.
    pub fn memory(&self) -> (u64, u64) {
        let map = self.reads.pages.map();
        let layers = map.current.bytes() + map.frozen.as_ref().map_or(0, |l| l.bytes());
        let layers = layers + map.root.pending.bytes();
        let used = self.log_buffer.ring.bytes() + self.reads.memory() + layers;
        let ring = (crate::engine::log::ring::FRAMES as u64 + 12) * format::FRAME;
        let cache = self.reads.pages.cache_max();
        // Two layers, versions for views, and pending changes of the page table.
        let overlay = 4 * self.options.overlay_bytes;
        // Those of the newest state, of the past state that was read last, and of all other states.
        let write_buffers = 3 * self.options.write_buffer();
        (used, ring + cache + write_buffers + overlay)
    }
}

/// The interface for the public types, the simulator and the tests.
impl Writer {
    pub fn replicator(&self) -> ReplicatorGuard<'_> {
        self.replication.lock(self)
    }

    pub fn poll(&self) {
        self.replication.poll(self)
    }

    /// Has the background thread deliver an event.
    pub fn report(&self, event: crate::health::event::Event) {
        self.replicator().report(event);
        self.background.wake_now();
    }

    /// Records an action in the audit trail, if there is one.
    pub fn record(&self, action: crate::health::event::Action, subject: &str, failure: Option<String>) {
        if self.reads.is_here() {
            self.options.record(action, (self.epoch, self.tickets.vdl()), subject, failure, |event| self.report(event));
        }
    }

    /// Ends the volume soon if another process has claimed it.
    pub fn check_fence(&self) {
        self.replicator().want_fence_check();
        self.poll();
    }

    pub fn poll_soon(&self) {
        self.replication.poll_soon(self)
    }

    /// Has another thread run the replicator, which checks the fence and begins writes. A task must not wait for that,
    /// nor for the background thread, which may be reading a disk.
    pub fn poll_elsewhere(self: &Arc<Self>) {
        if self.is_driven() {
            return self.poll_soon();
        }
        if self.poller.has_queue() {
            return;
        }
        let weak = Arc::downgrade(self);
        let poll = move || background::or_end(&weak, || weak.upgrade().iter().for_each(|w| w.poll_soon()));
        if self.poller.submit(Box::new(poll)).is_err() {
            self.background.wake_now();
        }
    }

    pub fn notify(&self) {
        self.replication.notify(self)
    }

    pub fn wait_decided(&self, awaited: impl Into<Awaited>, most: Duration) {
        self.replication.wait_decided(self, awaited, most)
    }

    /// Calls `work`, which may write nothing. Its success counts only if no other writer has taken over (I79).
    fn done_as_writer(&self, most: Duration, work: impl FnOnce() -> bool) -> bool {
        let deadline = self.clock.now().saturating_add(most);
        self.reads.is_here()
            && work()
            && self.replication.is_still_writer(self, deadline.saturating_sub(self.clock.now()))
    }

    pub fn wait_repaired(&self, most: Duration) -> bool {
        self.done_as_writer(most, || self.replication.wait_repaired(self, most))
    }

    /// Appends an MTR, and begins to write it to the slots.
    pub fn append(&self, content: &MtrContent) -> Result<Lsn, WriteError> {
        let end = self.append_unsent(content)?;
        self.send();
        Ok(end)
    }

    pub fn append_unsent(&self, content: &MtrContent) -> Result<Lsn, WriteError> {
        let appended = match self.geometry.is_fork {
            true => append::fork_writes::append(self, content),
            false => self.appender.append(self, content),
        };
        appended.inspect_err(|e| self.conditions.commit_failed(self, e))
    }

    pub fn send(&self) {
        self.appender.send(self)
    }

    pub fn prepare(&self, content: &MtrContent) -> Result<PreparedMtr, AppendError> {
        self.appender.prepare(self, content)
    }

    pub fn finish(&self, prepared: PreparedMtr) -> Lsn {
        self.appender.finish(self, prepared)
    }

    pub fn check_expected(&self, content: &MtrContent) -> Result<(), WriteError> {
        self.appender.check_expected(self, content)
    }

    pub fn append_filler(&self) -> Result<Lsn, WriteError> {
        self.appender.append_filler(self)
    }

    #[cfg(test)]
    pub fn begin_checkpoint(&self) {
        self.checkpointer.begin(self)
    }

    #[cfg(test)]
    pub fn drive_checkpoint(&self) -> bool {
        self.checkpointer.drive(self)
    }

    pub fn checkpoint_with(&self, change: RetentionChange, deadline: Duration) -> Result<(), HistoryError> {
        self.checkpointer.take_with(self, change, deadline)
    }

    pub fn space(&self) -> Space {
        self.cleaner.space(self)
    }

    pub fn compact(&self, most: Duration) -> bool {
        self.done_as_writer(most, || self.cleaner.compact(self, most))
    }

    pub fn rewind(&self, view: ReadPoint, lsn: Lsn, deadline: Duration) -> Result<Lsn, HistoryError> {
        self.reads.check_here()?;
        self.timeline.rewind(self, view, lsn, deadline)
    }

    /// The end of the last MTR that was published.
    pub fn appended(&self) -> Lsn {
        self.appender.appended()
    }

    pub fn ask_for_space(&self) {
        self.cleaner.request_space();
    }

    #[cfg(all(test, feature = "sim"))]
    pub fn cleaner_step(&self) -> Result<bool, WriteError> {
        self.cleaner.single_step(self)
    }

    pub fn find(
        &self,
        find: impl FnOnce(&StateFinder<'_>) -> Result<FoundState, HistoryError>,
    ) -> Result<FoundState, HistoryError> {
        self.timeline.find(self, find)
    }

    pub fn view_of(
        &self,
        find: impl FnOnce(&StateFinder<'_>) -> Result<FoundState, HistoryError>,
    ) -> Result<(ReadPoint, Moment), HistoryError> {
        self.timeline.view_of(self, find)
    }
}
