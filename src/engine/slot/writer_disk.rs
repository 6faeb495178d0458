//! The writer's interface to the six slots: log writes and jobs go out, completions come back, and nothing blocks.
//!
//! `real` implements it on files, and the simulator in memory.

use crate::base::locks::Mutex;
use crate::base::lsn::{Lsn, Slot, SlotSet};
use crate::base::sync::Arc;
use crate::engine::disk::limits::ProcessLimits;
use crate::engine::disk::work_end::WorkEnd;
use crate::engine::format::file_name::FileName;
use crate::engine::log::ring::Frame;
use crate::engine::quorum::cursors::FenceCheck;
use crate::engine::slot::job;
use std::io;
use std::sync::OnceLock;

/// The six slots, as the writer uses them.
pub(crate) trait WriterDisk: Send {
    /// Queues a log write. It starts at the latest with the next [`WriterDisk::submit`].
    fn write(&mut self, write: LogWrite);
    /// Starts the log writes that were queued.
    fn submit(&mut self);
    /// Hands a job to the slot's worker.
    fn job(&mut self, slot: Slot, job: job::Job);
    /// Collects the results of the writes, jobs and fence checks that have ended.
    fn reap(&mut self, done: &mut Vec<Completion>);
    /// A hint that the VCL cannot advance until `completions` more log writes above the address `vcl` have ended. Until
    /// then, the disk need not report each write as it ends.
    fn completions_needed(&mut self, _completions: usize, _vcl: Lsn) {}
    /// Makes a fence check. Either returns the result now, or returns `None` and reports [`Completion::FenceChecked`]
    /// later.
    fn fence_check(&mut self, quorum: Lsn) -> Option<FenceCheck>;
    /// Starts no more writes or jobs from now on. If log writes may still be in flight after the slots' files are
    /// closed, returns a handle with which the caller can wait for those writes.
    fn close(&mut self) -> Option<WorkEnd> {
        None
    }
    /// Closes the files that an idle volume does not need.
    fn close_idle_files(&mut self) {}
    /// Whether a newer writer's claim is already known without a fence check.
    fn has_seen_claim(&mut self) -> bool {
        false
    }
    /// Reports that the slots' claims were read since [`WriterDisk::fence_check`] last returned `Unsure`, and show no
    /// newer writer.
    fn claims_read(&mut self) {}
    /// The free bytes of the slot's file system after its last allocation, if they are known.
    fn free_bytes(&self, _slot: Slot) -> Option<u64> {
        None
    }

    /// Whether a write of 512 bytes to the slot is known to touch no other bytes.
    fn has_small_sectors(&self, _slot: Slot) -> bool {
        false
    }
    /// Whether the slot's log writes over zeroed space can become durable through one flush of the disk's cache that
    /// several slots share.
    fn shares_flushes(&self, _slot: Slot) -> bool {
        false
    }
    /// The resource limits of the process, such as on threads or file descriptors, that the slots have run into.
    fn limits(&self) -> Option<&ProcessLimits> {
        None
    }
    /// Processes the pending notifications of changes in the slots' directories. Called when no fence check is due.
    fn read_events(&mut self) {}
    /// The slots whose directory was removed or replaced since the last call, or that have lost a segment for which
    /// `needs` returns true.
    fn lost(&mut self, _needs: &dyn Fn(FileName) -> bool) -> SlotSet {
        SlotSet::NONE
    }
    /// Whether a slot that [`WriterDisk::lost`] has just returned is being overwritten by another program.
    fn is_overwritten(&mut self, _slot: Slot) -> bool {
        false
    }
    /// Watches the directory of a slot that has rejoined.
    fn watch_again(&mut self, _slot: Slot) {}
}

/// A write of whole groups to one slot's segment.
pub(crate) struct LogWrite {
    pub slot: Slot,
    pub from: Lsn,
    pub to: Lsn,
    /// The memory that holds the groups, kept until the write has ended.
    pub frame: Arc<Frame>,
    /// This writer has durably zeroed all blocks of the write, so the write changes no metadata.
    pub is_over_zeros: bool,
}

/// The result of a log write, a job or a fence check.
pub(crate) enum Completion {
    /// A log write has ended. After success its bytes are durable.
    Wrote { slot: Slot, result: io::Result<()> },
    /// A job of a slot's worker has ended.
    Job { slot: Slot, kind: job::JobKind, output: io::Result<job::JobOutput> },
    /// The result of a fence check. `quorum` is the LSN that was passed with the request.
    #[cfg_attr(not(feature = "sim"), allow(dead_code, reason = "only simulated disks answer later"))]
    FenceChecked { quorum: Lsn, result: FenceCheck },
}

/// Completions that the slots' threads report, until the writer takes them.
#[derive(Default)]
pub struct Completions {
    pub done: Mutex<Vec<Completion>>,
    /// Makes the writer collect the completions. Set once the volume is open.
    pub hook: OnceLock<Box<dyn Fn() + Send + Sync>>,
}

impl Completions {
    /// Adds the result of a write or a job, and makes the writer process it.
    pub fn push(&self, done: Completion) {
        self.done.lock().push(done);
        if let Some(hook) = self.hook.get() {
            hook();
        }
    }

    /// Adds the results of several writes or jobs, and makes the writer process them.
    pub fn push_all(&self, mut done: Vec<Completion>) {
        self.done.lock().append(&mut done);
        if let Some(hook) = self.hook.get() {
            hook();
        }
    }

    pub fn take(&self, into: &mut Vec<Completion>) {
        into.append(&mut self.done.lock());
    }
}
