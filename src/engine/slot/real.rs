//! The writer's disk on real files: log writes through io_uring, or by a thread for each slot; jobs by the slots'
//! workers; fence checks through inotify.

use crate::base::lsn::{Lsn, SLOTS, Slot, SlotSet};
use crate::engine::disk::limits::{ProcessLimits, RESOURCE_TIMEOUT, start_thread};
use crate::engine::disk::watch::DirectoryWatch;
use crate::engine::disk::work_end::WorkEnd;
use crate::engine::format::file_name::FileName;
use crate::engine::quorum::cursors::FenceCheck;
use crate::engine::slot::job::Job;
use crate::engine::slot::workers::{Workers, write_blocking};
use crate::engine::slot::writer_disk::{Completion, LogWrite, WriterDisk};
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::sync::mpsc::{SyncSender, sync_channel};

/// The disk of a volume that is open for writing.
pub struct RealDisk {
    pub workers: Arc<Workers>,
    writes: LogWrites,
    watch: DirectoryWatch,
    is_closed: bool,
}

/// How log writes reach the slots.
pub enum LogWrites {
    /// A thread for each slot, which calls `pwrite` with `RWF_DSYNC`. The threads do not use a crossbeam channel,
    /// because it yields before it sleeps, which takes processor time from the threads that the commit still needs.
    Threads([SyncSender<LogWrite>; SLOTS]),
    Uring(Box<crate::engine::slot::uring::UringWriter>),
}

impl RealDisk {
    pub fn new(workers: Arc<Workers>, writes: LogWrites, watch: DirectoryWatch) -> RealDisk {
        RealDisk { workers, writes, watch, is_closed: false }
    }
}

impl WriterDisk for RealDisk {
    fn write(&mut self, write: LogWrite) {
        if self.is_closed {
            return;
        }
        self.workers.dir(write.slot).meter.count_writes(1, write.to - write.from);
        match &mut self.writes {
            LogWrites::Threads(senders) => {
                let slot = write.slot;
                if senders[slot.index()].try_send(write).is_err() {
                    unreachable!("a slot has one write at a time, and its thread lives as long as this disk");
                }
            }
            LogWrites::Uring(uring) => uring.write(write),
        }
    }

    fn submit(&mut self) {
        if let LogWrites::Uring(uring) = &mut self.writes {
            uring.submit();
        }
    }

    fn job(&mut self, slot: Slot, job: Job) {
        if !self.is_closed {
            self.workers.job(slot, job);
        }
    }

    fn close(&mut self) -> Option<WorkEnd> {
        self.is_closed = true;
        match &self.writes {
            LogWrites::Threads(_) => None,
            LogWrites::Uring(uring) => Some(uring.close()),
        }
    }

    fn close_idle_files(&mut self) {
        if !self.is_closed {
            self.workers.close_idle_files();
        }
    }

    fn reap(&mut self, done: &mut Vec<Completion>) {
        self.workers.completions.take(done);
    }

    fn completions_needed(&mut self, completions: usize, vcl: Lsn) {
        if let LogWrites::Uring(uring) = &mut self.writes {
            uring.completions_needed(completions, vcl);
        }
    }

    fn fence_check(&mut self, _quorum: Lsn) -> Option<FenceCheck> {
        Some(self.watch.fence_check())
    }

    fn has_seen_claim(&mut self) -> bool {
        self.watch.has_seen_claim()
    }

    fn claims_read(&mut self) {
        self.watch.claims_read();
    }

    fn read_events(&mut self) {
        self.watch.read_events();
    }

    fn lost(&mut self, needs: &dyn Fn(FileName) -> bool) -> SlotSet {
        self.watch.take_lost(needs)
    }

    fn is_overwritten(&mut self, slot: Slot) -> bool {
        self.watch.take_overwritten(slot)
    }

    fn watch_again(&mut self, slot: Slot) {
        self.watch.add(slot);
    }

    fn free_bytes(&self, slot: Slot) -> Option<u64> {
        Some(self.workers.dir(slot).meter.disk_free.load(Ordering::Relaxed)).filter(|free| *free > 0)
    }

    fn shares_flushes(&self, slot: Slot) -> bool {
        matches!(self.writes, LogWrites::Uring(_))
            && self.workers.dir(slot).shares_flushes.load(std::sync::atomic::Ordering::Relaxed)
    }

    fn has_small_sectors(&self, slot: Slot) -> bool {
        self.workers.dir(slot).appends_small_blocks()
    }

    fn limits(&self) -> Option<&ProcessLimits> {
        Some(self.workers.limits())
    }
}

impl LogWrites {
    /// Starts a writing thread for each slot.
    pub fn threads(workers: &Workers, pg_size: u64) -> io::Result<LogWrites> {
        let mut senders = Vec::with_capacity(SLOTS);
        for slot in Slot::ALL {
            let (send, queue) = sync_channel::<LogWrite>(1);
            let dir = workers.dir(slot).clone();
            let completions = workers.completions.clone();
            start_thread(&format!("quorate-w{slot}"), 256 << 10, RESOURCE_TIMEOUT, move || {
                for write in queue {
                    let result = write_blocking(&dir, &write, pg_size);
                    drop(write);
                    completions.push(Completion::Wrote { slot, result });
                }
            })?;
            senders.push(send);
        }
        match senders.try_into() {
            Ok(senders) => Ok(LogWrites::Threads(senders)),
            Err(_) => unreachable!("there is one for each slot"),
        }
    }
}
