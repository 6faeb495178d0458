//! The state that all parts of a writer share.

use crate::Options;
use crate::base::lsn::{PageId, format};
use crate::base::page::Page;
use crate::engine::format::superblock::Geometry;
use crate::engine::log::buffer::LogBuffer;
use crate::engine::page::views::Reads;
use crate::engine::seal::key_store::KeyStore;
use crate::engine::writer::WriterParts;
#[cfg(feature = "sim")]
use crate::engine::writer::clock::Driver;
use crate::engine::writer::clock::VolumeClock;
use crate::engine::writer::pacer::{Pace, Pacer};
use crate::engine::writer::tickets::{CommitTickets, EndReason};
use crate::engine::writer::wake::{BackgroundWaker, Progress};
use crate::error::{ErrorKind, KeyError, ReadError, Reason, WriteError};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// The state that all parts of a writer share. It holds no reference to any of the parts.
pub(crate) struct WriterCore {
    pub geometry: Geometry,
    /// This writer's epoch.
    pub epoch: u64,
    pub opened_at: Duration,
    pub options: Options,
    pub clock: Arc<dyn VolumeClock>,
    /// The log in memory.
    pub log_buffer: Arc<LogBuffer>,
    /// The state that is needed to read pages and to open views.
    pub reads: Arc<Reads>,
    /// Commits that wait for VDL.
    pub tickets: Arc<CommitTickets>,
    pub pacer: Arc<Pacer>,
    /// Wakes threads that wait for space, a job or a checkpoint.
    pub progress: Progress,
    pub background: BackgroundWaker,
    /// Set during a handover to make commits wait. Commits read the flag under the append lock.
    gate: AtomicBool,
    /// The simulator's driver. None on real disks, where threads do the work.
    #[cfg(feature = "sim")]
    driver: Option<Arc<dyn Driver>>,
}

impl EndReason {
    /// The error of a write after this end.
    pub fn refusal(&self) -> WriteError {
        WriteError::ReadOnly(match self {
            EndReason::Demoted(why) => Reason::new(ErrorKind::NotWriter, why),
            EndReason::Fenced(_) => Reason::of_ended_writer(ErrorKind::NotWriter, self),
            EndReason::Stalled(_) | EndReason::Closed => Reason::of_ended_writer(ErrorKind::Reopen, self),
        })
    }
}

impl WriterCore {
    pub fn new(parts: &WriterParts) -> WriterCore {
        WriterCore {
            geometry: parts.geometry,
            epoch: parts.epoch,
            opened_at: parts.clock.now(),
            options: parts.options.clone(),
            clock: parts.clock.clone(),
            log_buffer: parts.log_buffer.clone(),
            reads: parts.reads.clone(),
            tickets: parts.tickets.clone(),
            pacer: parts.pacer.clone(),
            progress: Progress::new(),
            background: BackgroundWaker::new(),
            gate: AtomicBool::new(false),
            #[cfg(feature = "sim")]
            driver: parts.driver.clone(),
        }
    }

    /// How much background work may append now. `lag` is the work's urgency, from 0 (plenty of time) to 1 (full speed).
    pub fn pace(&self, lag: f64) -> Pace {
        self.pacer.pace(lag, self.tickets.vdl(), self.clock.now())
    }

    pub fn is_gate_closed(&self) -> bool {
        self.gate.load(Ordering::SeqCst)
    }

    pub fn set_gate(&self, is_closed: bool) {
        self.gate.store(is_closed, Ordering::SeqCst);
    }

    /// Advances the simulation by one step. Returns false on real disks, where threads do the work.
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

    /// Waits until the progress counter differs from `turn`, for at most `timeout`. In a simulated volume it may return
    /// early, so callers must recheck what they wait for.
    pub fn wait_for_progress(&self, turn: u64, timeout: Duration) {
        if !self.drive() {
            self.progress.wait(turn, timeout);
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
            Some(EndReason::Fenced(_)) if self.is_gate_closed() => Err(WriteError::Moved),
            Some(ended) => Err(ended.refusal()),
        }
    }

    /// The page's newest published version, which may not be durable yet. After the volume turned read-only, the
    /// version at VDL.
    pub fn read_newest(&self, page: PageId) -> Result<Page, ReadError> {
        self.reads.check_open()?;
        self.reads.read(page, || if self.tickets.is_over() { self.tickets.vdl() } else { self.log_buffer.published() })
    }

    /// The deadline for a call that waits for its checkpoint.
    pub fn history_deadline(&self) -> Duration {
        self.clock.now().saturating_add(self.options.stall_max)
    }

    /// The current and the maximum memory use, in bytes, of the ring, cache, overlay and write buffers.
    pub fn memory(&self) -> (u64, u64) {
        let map = self.reads.pages.map();
        let layers = map.current.bytes() + map.frozen.as_ref().map_or(0, |l| l.bytes());
        let layers = layers + map.root.pending.bytes();
        let used = self.log_buffer.ring.bytes() + self.reads.memory() + layers;
        let ring = (crate::engine::log::ring::FRAMES as u64 + 12) * format::FRAME;
        let cache = self.reads.pages.cache_ceiling();
        // The overlay can use four times its configured size: once for each of its two layers, once for old page
        // versions that views need, and once for page table changes that are not yet in a leaf.
        let overlay = 4 * self.options.overlay_bytes;
        // Count the memory of three write buffers: one buffer for the newest state, one for the past state that was
        // read last, and one for all other states together.
        let write_buffers = 3 * self.options.write_buffer();
        // The Bloom filters of leaves and of sorted runs.
        let key_filters = self.options.write_buffer() / 2 + cache / 4;
        (used, ring + cache + write_buffers + key_filters + overlay)
    }

    pub fn key_store(&self) -> &Arc<KeyStore> {
        &self.reads.pages.reader.key_store
    }

    /// Fails in a fork. A named fork is opened with its parent's key, so its keys may not change independently.
    pub fn check_keys_may_change(&self) -> Result<(), KeyError> {
        if self.geometry.is_fork {
            return Err(KeyError::OF_FORK);
        }
        Ok(())
    }

    /// Both layers of the overlay are full: nothing may be appended until the older one is in the page table.
    pub fn overlay_is_full(&self) -> bool {
        let map = self.reads.pages.map();
        map.frozen.is_some() && map.current.bytes() > self.options.overlay_bytes
    }
}
