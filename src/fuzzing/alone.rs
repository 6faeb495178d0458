//! A volume in memory and in one thread, for `benches/instructions.rs` and the targets of journals: the same calls
//! always take the same instructions.

use crate::base::locks::Mutex;
use crate::base::lsn::{Lsn, SLOTS, Slot};
use crate::engine::disk::memory_files::MemoryFiles;
use crate::engine::disk::{Fleet, TemporaryDir};
use crate::engine::format::file_name::FileName;
use crate::engine::format::superblock::{Durability, Geometry};
use crate::engine::quorum::cursors::FenceCheck;
use crate::engine::recovery::open;
use crate::engine::slot::earlier_writes::EarlierWriters;
use crate::engine::slot::job;
use crate::engine::slot::sequential::SequentialSlots;
use crate::engine::slot::writer_disk::{Completion, LogWrite, WriterDisk};
use crate::engine::writer::Writer;
use crate::engine::writer::clock::{Driver, VolumeClock};
use crate::engine::writer::lifecycle::build::build;
use crate::engine::writer::lifecycle::open::OpenVolume;
use crate::{Options, Volume};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

/// Six slots in memory, with a volume that is opened again and again.
pub struct Alone {
    files: [Arc<MemoryFiles>; SLOTS],
    slots: Arc<SequentialSlots>,
    options: Options,
}

/// The writer before, which was closed or dropped.
struct Closed;

impl EarlierWriters for Closed {
    fn are_gone(&self) -> bool {
        true
    }

    fn have_no_writes(&self) -> bool {
        true
    }
}

impl Alone {
    /// Creates a volume, and closes it.
    pub fn new(options: Options) -> Alone {
        let alone = Alone::on(Default::default(), options);
        let id = uuid::Uuid::from_u128(7);
        let Options { page_size, pg_size, .. } = alone.options;
        let geometry = Geometry { volume: id, log: id, page_size, block_size: 4096, pg_size, is_fork: false };
        let opened = open::create(&*alone.slots, geometry, Durability::Dsync).unwrap();
        let (handle, _) = alone.stand_up(opened);
        handle.make_root().unwrap();
        Volume::from(handle).close().unwrap();
        alone
    }

    /// A second volume with the same files.
    pub(super) fn copy(&self) -> Alone {
        Alone::on(self.files.each_ref().map(|files| Arc::new(files.copy())), self.options.clone())
    }

    fn on(files: [Arc<MemoryFiles>; SLOTS], options: Options) -> Alone {
        Alone { slots: Arc::new(SequentialSlots(files.clone().map(|files| Some(files as _)))), files, options }
    }

    /// Opens the volume.
    pub fn open(&self) -> (Volume, Background) {
        let (handle, background) = self.stand_up(open::open(&*self.slots, |_| Ok(())).unwrap());
        (Volume::from(handle), background)
    }

    /// Reads and decides as an opener does. Returns the bytes of log that were read.
    pub fn scan(&self) -> u64 {
        open::recover(&*self.slots).unwrap().bytes_read
    }

    /// Replaces the slot's disk by a blank one.
    pub fn blank(&self, slot: usize) {
        self.files[slot].clear();
    }

    fn stand_up(&self, opened: open::Opened) -> (OpenVolume, Background) {
        let obsolete = opened.obsolete_below();
        let disks = MemoryDisks { slots: self.slots.clone(), pg_size: opened.geometry.pg_size, queue: Arc::default() };
        // Not 0, so that periodic work counts as done long ago.
        let steps = Arc::new(Steps(AtomicU64::new(1 << 32)));
        let hand = Arc::new(StepWorkers { disks: disks.clone(), steps: steps.clone(), shared: OnceLock::new() });
        let (mut parts, engine) = build(opened, self.slots.dirs(), Box::new(disks), steps, &self.options);
        parts.earlier = Box::new(Closed);
        parts.driver = Some(hand.clone());
        let shared = Arc::new(Writer::new(parts, engine));
        let _ = hand.shared.set(Arc::downgrade(&shared));
        shared.replicator().superblocks().remove_old_epochs(obsolete);
        shared.poll();
        (OpenVolume::simulated(shared.clone(), 0), Background(shared, hand))
    }
}

/// The volume's background work, which only runs when it is called.
pub struct Background(Arc<Writer>, Arc<StepWorkers>);

impl Background {
    /// Repairs until every slot is complete, for `steps_max` steps at most. Returns whether it came to that.
    pub fn heal(&self, steps_max: usize) -> bool {
        (0..steps_max).any(|_| {
            self.1.step();
            self.0.housekeep();
            self.0.replicator().repair().outcome() == Some(true)
        })
    }
}

/// Jobs that the workers have still to do, and completions.
#[derive(Default)]
struct JobQueue {
    jobs: Vec<(Slot, job::Job)>,
    done: Vec<Completion>,
}

/// The writer's disks. A write is durable at once.
#[derive(Clone)]
struct MemoryDisks {
    slots: Arc<SequentialSlots>,
    pg_size: u64,
    queue: Arc<Mutex<JobQueue>>,
}

impl WriterDisk for MemoryDisks {
    fn write(&mut self, LogWrite { slot, from, to, frame, .. }: LogWrite) {
        let (name, offset) = FileName::segment_of(from, self.pg_size);
        let write = |bytes: &[u8]| self.slots.dir(slot).write_at(name, offset, bytes);
        // SAFETY: the engine sees the range published before it asks for the write.
        #[allow(unsafe_code)]
        let result = unsafe { frame.read(from, (to - from) as usize, write) };
        self.queue.lock().done.push(Completion::Wrote { slot, result });
    }

    fn job(&mut self, slot: Slot, job: job::Job) {
        self.queue.lock().jobs.push((slot, job));
    }

    fn fence_check(&mut self, _: Lsn) -> Option<FenceCheck> {
        // No other process can open it.
        Some(FenceCheck::Clear)
    }

    fn submit(&mut self) {}

    fn reap(&mut self, done: &mut Vec<Completion>) {
        done.append(&mut self.queue.lock().done);
    }
}

/// A clock that advances by a millisecond whenever somebody waits.
struct Steps(AtomicU64);

impl VolumeClock for Steps {
    fn now(&self) -> Duration {
        Duration::from_millis(self.0.load(Ordering::Relaxed))
    }

    fn wall_us(&self) -> u64 {
        self.0.load(Ordering::Relaxed) * 1000
    }
}

/// Runs the workers' jobs when somebody waits.
struct StepWorkers {
    disks: MemoryDisks,
    steps: Arc<Steps>,
    shared: OnceLock<Weak<Writer>>,
}

impl Driver for StepWorkers {
    fn step(&self) {
        let Some(shared) = self.shared.get().and_then(Weak::upgrade) else { return };
        self.steps.0.fetch_add(1, Ordering::Relaxed);
        loop {
            shared.poll();
            let jobs = std::mem::take(&mut self.disks.queue.lock().jobs);
            if jobs.is_empty() {
                break;
            }
            for (slot, job) in jobs {
                let kind = job.kind();
                let output = job::run(self.disks.slots.dir(slot), job);
                self.disks.queue.lock().done.push(Completion::Job { slot, kind, output });
            }
        }
    }
}
