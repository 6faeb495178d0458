//! The writer: a volume that is open for writing. This module lists its parts and connects them.
//!
//! To follow a commit, read the opening comments of `commit`, `append` and `replicator`, in that order.
//!
//! | part | responsible for |
//! |---|---|
//! | [`Committer`] | which commits are admitted, and when |
//! | [`Cleaner`] | which extents are emptied |
//! | [`BackupWatch`] | the lag of the backup, and the log that is kept for it |
//! | [`Checkpointer`] | the page table, and the redo point |
//! | [`TailMerge`] | merging the tail files that opens have left |
//! | [`Appender`] | page ids, and the end of the log |
//! | [`Replication`] | what each slot has, and VDL |
//! | [`Timeline`] | past states that are kept |
//!
//! Each part keeps its state private. It holds the shared [`WriterCore`] and the peers that it calls. [`Writer::new`]
//! creates those peers first, so calls only go down this table. No part can reach the [`Writer`]: only opening, closing
//! and the background thread take it, because they drive all parts.

use crate::base::locks::Mutex;
use crate::base::lsn::Lsn;
use crate::config::options::Options;
use crate::engine::checkpoint::retention::Retention;
use crate::engine::format::superblock::Geometry;
use crate::engine::log::buffer::LogBuffer;
use crate::engine::page::fork_base::ForkBase;
use crate::engine::page::views::{ReadPoint, Reads};
use crate::engine::slot::earlier_writes::EarlierWriters;
use crate::engine::slot::placement::Azs;
use crate::engine::writer::append::Appender;
use crate::engine::writer::append::content::MtrContent;
#[cfg(feature = "sim")]
use crate::engine::writer::append::prepare::{AppendError, PreparedMtr};
use crate::engine::writer::checkpoint::{Checkpointer, LastManifest};
use crate::engine::writer::cleaner::state::CleanerState;
use crate::engine::writer::cleaner::tail_merge::TailMerge;
use crate::engine::writer::cleaner::views::WriterViews;
use crate::engine::writer::cleaner::{Cleaner, CleanerPeers};
#[cfg(feature = "sim")]
use crate::engine::writer::clock::Driver;
use crate::engine::writer::clock::VolumeClock;
use crate::engine::writer::cold::ColdForm;
use crate::engine::writer::commit::Committer;
use crate::engine::writer::commit_timer::CommitTimer;
use crate::engine::writer::lifecycle::fork_holds::ForkHolds;
use crate::engine::writer::lifecycle::rekey::{KeysAtOpen, WriterKeys};
use crate::engine::writer::member_holds::Members;
use crate::engine::writer::monitor::backup_watch::BackupWatch;
use crate::engine::writer::monitor::conditions::ConditionWatch;
use crate::engine::writer::pacer::Pacer;
use crate::engine::writer::past::retention_change::RetentionChange;
use crate::engine::writer::past::timeline::Timeline;
use crate::engine::writer::replication::notices::Notices;
use crate::engine::writer::replication::{Replication, ReplicatorGuard};
use crate::engine::writer::replicator::Replicator;
use crate::engine::writer::shared::WriterCore;
use crate::engine::writer::tickets::CommitTickets;
use crate::error::{HistoryError, WriteError};
use crate::health::Space;
use crate::health::event::Action;
use std::sync::Arc;
use std::time::Duration;

// From the top down: a module imports only those below it. The empty lines keep this order.
pub(crate) mod lifecycle;

pub(crate) mod background;

mod commit;

pub(crate) mod cleaner;

mod cold;

pub(crate) mod monitor;

pub(crate) mod checkpoint;

pub(crate) mod append;

pub(crate) mod past;

pub(crate) mod members;

pub(crate) mod replication;

pub(crate) mod replicator;

pub(crate) mod member_holds;

pub(crate) mod commit_timer;

pub(crate) mod shared;

pub(crate) mod headroom;

pub(crate) mod pacer;

pub(crate) mod clock;

pub(crate) mod pool;

pub(crate) mod tickets;

pub(crate) mod wake;

/// An open volume that takes writes.
pub(crate) struct Writer {
    pub core: Arc<WriterCore>,
    pub members: Arc<Members>,
    /// Wakes the threads, async tasks and members that wait for a newer state.
    pub notices: Arc<Notices>,
    commit_timer: Arc<CommitTimer>,
    pub timeline: Arc<Timeline>,
    pub views: Arc<WriterViews>,
    pub replication: Arc<Replication>,
    pub appender: Arc<Appender>,
    pub tail_merge: Arc<TailMerge>,
    pub checkpointer: Arc<Checkpointer>,
    pub backup: Arc<BackupWatch>,
    pub cleaner: Arc<Cleaner>,
    committer: Committer,
    pub forks: Arc<ForkHolds>,
    pub keys: WriterKeys,
    pub cold: ColdForm,
    pub conditions: ConditionWatch,
    /// The epoch before this one ended with a clean mark.
    follows_clean: bool,
}

impl std::ops::Deref for Writer {
    type Target = WriterCore;

    #[inline]
    fn deref(&self) -> &WriterCore {
        &self.core
    }
}

/// The result of opening a volume. [`Writer::new`] builds a writer from it.
pub(crate) struct WriterParts {
    pub geometry: Geometry,
    pub epoch: u64,
    pub options: Options,
    pub log_buffer: Arc<LogBuffer>,
    pub reads: Arc<Reads>,
    pub tickets: Arc<CommitTickets>,
    pub pacer: Arc<Pacer>,
    pub next_page: u64,
    pub pages: u64,
    /// The redo point of the manifest that the superblocks reference.
    pub redo: Lsn,
    pub retention: Retention,
    /// The superblocks do not reference the manifest of the newest state yet.
    pub is_unreferenced: bool,
    /// The earliest and latest wall-clock times of the MTRs since the newest checkpoint.
    pub stamps: (u64, u64),
    /// The time on the volume's monotonic clock, in microseconds.
    pub age_us: u64,
    pub clock: Arc<dyn VolumeClock>,
    /// The unused addresses between the log's old end and the new epoch's start. None if no tail files need merging.
    pub merge: Option<(Lsn, Lsn)>,
    pub keys: KeysAtOpen,
    pub follows_clean: bool,
    pub earlier: Box<dyn EarlierWriters>,
    #[cfg(feature = "sim")]
    pub driver: Option<Arc<dyn Driver>>,
}

impl Writer {
    pub fn new(parts: WriterParts, replicator: Replicator) -> Writer {
        let begin = replicator.quorum().begin();
        let core = Arc::new(WriterCore::new(&parts));
        let KeysAtOpen { sealer, named, next } = parts.keys;
        let last =
            LastManifest { redo: parts.redo, pages: parts.pages, is_unreferenced: parts.is_unreferenced, keys: named };

        let members = Arc::<Members>::default();
        let notices = Arc::new(Notices::new());
        let commit_timer = Arc::<CommitTimer>::default();
        let cleaner_state = Arc::<Mutex<CleanerState>>::default();
        let timeline = Arc::new(Timeline::new(parts.retention, parts.stamps, parts.age_us));
        let views = Arc::new(WriterViews::new(core.clone(), timeline.clone(), cleaner_state.clone()));
        let replication = Arc::new(Replication::new(
            replicator,
            core.clone(),
            members.clone(),
            notices.clone(),
            commit_timer.clone(),
        ));
        let appender = Arc::new(Appender::new(
            core.clone(),
            replication.clone(),
            timeline.clone(),
            begin,
            parts.next_page,
            sealer,
        ));
        let tail_merge = Arc::new(TailMerge::new(
            core.clone(),
            replication.clone(),
            cleaner_state.clone(),
            parts.merge,
            parts.earlier,
        ));
        let checkpointer = Arc::new(Checkpointer::new(
            core.clone(),
            replication.clone(),
            appender.clone(),
            timeline.clone(),
            members.clone(),
            cleaner_state.clone(),
            last,
        ));
        let backup = Arc::new(BackupWatch::new(core.clone(), replication.clone(), checkpointer.clone()));
        let peers = CleanerPeers {
            core: core.clone(),
            replication: replication.clone(),
            appender: appender.clone(),
            checkpointer: checkpointer.clone(),
            timeline: timeline.clone(),
            views: views.clone(),
            tail_merge: tail_merge.clone(),
            backup: backup.clone(),
            members: members.clone(),
        };
        let cleaner = Arc::new(Cleaner::new(peers, cleaner_state));
        Writer {
            committer: Committer::new(
                core.clone(),
                replication.clone(),
                appender.clone(),
                cleaner.clone(),
                backup.clone(),
                commit_timer.clone(),
            ),
            forks: Arc::new(ForkHolds::new(core.clone(), timeline.clone(), checkpointer.clone())),
            keys: WriterKeys::new(
                core.clone(),
                replication.clone(),
                appender.clone(),
                timeline.clone(),
                checkpointer.clone(),
                next,
            ),
            cold: ColdForm::new(core.clone(), replication.clone(), checkpointer.clone()),
            conditions: ConditionWatch::new(
                core.clone(),
                replication.clone(),
                appender.clone(),
                timeline.clone(),
                backup.clone(),
            ),
            follows_clean: parts.follows_clean,
            core,
            members,
            notices,
            commit_timer,
            timeline,
            views,
            replication,
            appender,
            tail_merge,
            checkpointer,
            backup,
            cleaner,
        }
    }

    /// Sets the parent's state from which a fork reads the pages that it has not written. None if there is no parent.
    pub fn begin_with_base(&self, base: Option<Arc<ForkBase>>) {
        if let Some(base) = &base {
            self.appender.mark_used(crate::base::lsn::PageId(base.marks().end - 1));
        }
        self.reads.base.store(base);
    }
}

/// The writer's methods that the public API, the simulator and the tests call.
impl Writer {
    pub fn replicator(&self) -> ReplicatorGuard<'_> {
        self.replication.lock()
    }

    pub fn view(&self) -> ReadPoint {
        self.views.view()
    }

    pub fn newest_view(&self) -> ReadPoint {
        self.views.newest(&self.appender)
    }

    /// See [`Replication::record`].
    pub fn record(&self, action: Action, subject: &str, failure: Option<String>) {
        self.replication.record(action, subject, failure);
    }

    pub fn poll(&self) {
        self.replication.poll()
    }

    pub fn wait_repaired(&self, timeout: Duration) -> bool {
        let deadline = self.clock.now().saturating_add(timeout);
        let left = || deadline.saturating_sub(self.clock.now());
        self.replication.done_as_writer(timeout, || {
            let is_complete = self.replication.wait_repaired(timeout);
            // If no page needs the damaged log, the damage disappears when the cleaner frees that log.
            self.cleaner.wait_for_damaged(left()) && (is_complete || self.replication.wait_repaired(left()))
        })
    }

    /// Appends an MTR, and begins to write it to the slots.
    pub fn append(&self, content: &MtrContent) -> Result<Lsn, WriteError> {
        let end = self.append_unsent(content)?;
        self.send();
        Ok(end)
    }

    pub fn append_unsent(&self, content: &MtrContent) -> Result<Lsn, WriteError> {
        self.committer.append(content).inspect_err(|e| self.conditions.commit_failed(e))
    }

    pub fn send(&self) {
        self.committer.send()
    }

    #[cfg(feature = "sim")]
    pub fn prepare(&self, content: &MtrContent) -> Result<PreparedMtr, AppendError> {
        self.appender.prepare(content)
    }

    #[cfg(feature = "sim")]
    pub fn finish(&self, prepared: PreparedMtr) -> Lsn {
        self.appender.finish(prepared)
    }

    pub fn checkpoint_with(&self, change: RetentionChange, deadline: Duration) -> Result<(), HistoryError> {
        self.checkpointer.take_with(change, deadline)
    }

    pub fn space(&self) -> Space {
        self.cleaner.space()
    }

    pub fn compact(&self, azs: Option<&Azs>, timeout: Duration) -> bool {
        self.replication.done_as_writer(timeout, || self.cleaner.compact(&self.cold, azs, timeout))
    }

    pub fn rewind(&self, view: ReadPoint, lsn: Lsn, deadline: Duration) -> Result<Lsn, HistoryError> {
        self.reads.check_here()?;
        self.checkpointer.rewind(view, lsn, deadline)
    }

    /// Waits until the program's commits are acknowledged or have failed, for at most `stall_max`.
    ///
    /// The drop of a program's last handle calls this. That drop does not close the volume while a thread of the
    /// library is using it, and the program may exit before that thread is done.
    pub fn await_commits(&self) {
        if self.reads.is_here() && !self.is_driven() && self.appender.last_commit_us() != 0 {
            self.replication.wait_decided(self.appender.appended(), self.options.stall_max);
        }
    }

    /// The end of the last MTR that is completely in the log buffer (*published*).
    pub fn appended(&self) -> Lsn {
        self.appender.appended()
    }

    #[cfg(feature = "sim")]
    pub fn ask_for_space(&self) {
        self.cleaner.request_space();
    }
}
