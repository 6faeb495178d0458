//! The writer's disk of a temporary volume: six slots in memory or in unnamed files, and the threads that do their
//! log writes and jobs. Each directory has one, so that a hung disk holds up only its own slots.

use crate::base::lsn::{Lsn, SLOTS, Slot, SlotSet};
use crate::engine::disk::file::IoMeter;
use crate::engine::disk::limits::{RESOURCE_TIMEOUT, start_thread};
use crate::engine::disk::timed_dir::TimedDir;
use crate::engine::disk::work_end::WorkEnd;
use crate::engine::disk::{Fleet, SlotDir, SlotDirs, TemporaryDir};
use crate::engine::format::file_name::FileName;
use crate::engine::quorum::cursors::FenceCheck;
use crate::engine::seal::key_store::KeyStore;
use crate::engine::slot::access::VolumeAccess;
use crate::engine::slot::job::{self, Job};
use crate::engine::slot::writer_disk::{Completion, Completions, LogWrite, WriterDisk};
use std::io;
use std::sync::Arc;
use std::sync::mpsc::{Sender, channel};

/// The six slots.
pub(crate) struct MemorySlots {
    pub files: [Arc<dyn TemporaryDir>; SLOTS],
    /// The counters of each slot's log writes.
    pub meters: [IoMeter; SLOTS],
    pub key_store: Arc<KeyStore>,
    pub completions: Completions,
}

impl Fleet for MemorySlots {
    fn each<T: Send + 'static>(
        &self,
        set: SlotSet,
        call: impl Fn(Slot, &dyn SlotDir) -> io::Result<T> + Send + Sync + 'static,
    ) -> [Option<io::Result<T>>; SLOTS] {
        Slot::ALL.map(|slot| if set.contains(slot) { Some(call(slot, &*self.files[slot.index()])) } else { None })
    }

    fn dirs(&self) -> SlotDirs {
        self.files.clone().map(|files| match files.directory() {
            Some(directory) => Some(Arc::new(TimedDir::new(directory.into(), files.clone())) as Arc<dyn SlotDir>),
            None => Some(files as _),
        })
    }
}

impl VolumeAccess for MemorySlots {
    fn key_store(&self) -> Option<Arc<KeyStore>> {
        Some(self.key_store.clone())
    }
}

enum MemoryWork {
    Write(LogWrite),
    Job(Slot, Job),
}

impl MemorySlots {
    fn carry_out(&self, work: MemoryWork, pg_size: u64) -> Completion {
        match work {
            MemoryWork::Write(LogWrite { slot, from, to, frame, .. }) => {
                let (name, offset) = FileName::segment_of(from, pg_size);
                let write = |bytes: &[u8]| self.files[slot.index()].write_at(name, offset, bytes);
                self.meters[slot.index()].count_writes(1, to - from);
                // SAFETY: the writer hands out only ranges that it has seen published, and a published range is never
                // written again. `frame` is alive during the call.
                #[allow(unsafe_code)]
                let result = unsafe { frame.read(from, (to - from) as usize, write) };
                Completion::Wrote { slot, result }
            }
            MemoryWork::Job(slot, job) => {
                Completion::Job { slot, kind: job.kind(), output: job::run(&*self.files[slot.index()], job) }
            }
        }
    }
}

/// The disk of a temporary volume. Once it is closed or dropped its threads remove all files, and end.
pub(crate) struct MemoryDisk {
    slots: Arc<MemorySlots>,
    /// For each slot, the queue of its thread; empty once the disk is closed. A queue stays short, because a slot has
    /// one write at a time, and few jobs.
    queues: Vec<Sender<MemoryWork>>,
    end: WorkEnd,
}

impl MemoryDisk {
    pub fn start(slots: Arc<MemorySlots>, pg_size: u64) -> io::Result<MemoryDisk> {
        let (guard, end) = WorkEnd::new();
        let guard = Arc::new(guard);
        let mut queues = Vec::new();
        for of_thread in slots.files.chunk_by(|one, other| one.directory() == other.directory()) {
            let (queue, waiting) = channel();
            queues.extend(of_thread.iter().map(|_| queue.clone()));
            let (own, files, guard) = (slots.clone(), of_thread.to_vec(), guard.clone());
            let serve = move || {
                for work in waiting {
                    own.completions.push(own.carry_out(work, pg_size));
                }
                files.iter().for_each(|files| files.clear());
                drop((own, files));
            };
            start_thread("quorate-memory", 256 << 10, RESOURCE_TIMEOUT, move || guard.run_shared(serve))?;
        }
        Ok(MemoryDisk { slots, queues, end })
    }

    fn send(&self, slot: Slot, work: MemoryWork) {
        if let Some(queue) = self.queues.get(slot.index()) {
            // Sending fails only if the disk's thread has panicked. Commits then behave as they do on disks that hang.
            let _ = queue.send(work);
        }
    }
}

impl WriterDisk for MemoryDisk {
    fn write(&mut self, write: LogWrite) {
        self.send(write.slot, MemoryWork::Write(write));
    }

    fn submit(&mut self) {}

    fn job(&mut self, slot: Slot, job: Job) {
        self.send(slot, MemoryWork::Job(slot, job));
    }

    fn reap(&mut self, done: &mut Vec<Completion>) {
        self.slots.completions.take(done);
    }

    /// A fence check never finds another writer, because no other writer can reach these slots.
    fn fence_check(&mut self, _quorum: Lsn) -> Option<FenceCheck> {
        Some(FenceCheck::Clear)
    }

    fn close(&mut self) -> Option<WorkEnd> {
        self.queues.clear();
        Some(self.end.clone())
    }
}
