//! Assembles a temporary volume or a scratch fork: an ordinary writer over six slots that are deleted when it ends.

use crate::base::clock;
use crate::base::lsn::{SLOTS, Slot, format};
use crate::base::memory;
use crate::config::options::Options;
use crate::engine::disk::limits::{RESOURCE_TIMEOUT, start_thread};
use crate::engine::disk::memory_files::MemoryFiles;
use crate::engine::disk::unnamed_files::UnnamedFiles;
use crate::engine::disk::work_end::{FILES_CLOSED_MAX, WorkEnd};
use crate::engine::disk::{Fleet, TemporaryDir};
use crate::engine::format::superblock::{Durability, Geometry};
use crate::engine::page::fork_base::ForkBase;
use crate::engine::recovery::open::create;
use crate::engine::seal::key_store::KeyStore;
use crate::engine::seal::keyring::Keyring;
use crate::engine::slot::in_memory::{MemoryDisk, MemorySlots};
use crate::engine::slot::placement::io_at;
use crate::engine::writer::clock::SystemClock;
use crate::engine::writer::lifecycle::build::build;
use crate::engine::writer::lifecycle::open::{OpenVolume, new_id};
use crate::engine::writer::replication::Replication;
use crate::engine::writer::{Writer, background};
use crate::error::OpenError;
use std::path::PathBuf;
use std::sync::Arc;
use uuid::Uuid;

/// The components that only a temporary volume has.
pub(super) struct MemoryParts {
    pub slots: Arc<MemorySlots>,
    /// Signals the end of the background thread.
    background: WorkEnd,
}

impl MemoryParts {
    /// Waits until the files are gone, and the threads have ended. The writer must have been stopped.
    pub fn free(&self, replication: &Replication) {
        let deadline = clock::now() + FILES_CLOSED_MAX;
        let disk = replication.lock().closing().close_disk();
        for end in disk.iter().chain([&self.background]) {
            end.wait(deadline);
        }
    }
}

impl OpenVolume {
    /// See [`Volume::temporary_with`](crate::Volume::temporary_with).
    pub fn temporary(options: &Options) -> Result<OpenVolume, OpenError> {
        super::existing_backup::check_none(options.backup.as_ref(), None)?;
        OpenVolume::ending_with_process(new_id()?, None, &[], options)
    }

    /// Opens a scratch fork, whose slots are spread over `directories`. Without directories, the slots are in memory.
    pub fn scratch_fork(
        id: Uuid,
        base: ForkBase,
        directories: &[PathBuf],
        options: &Options,
    ) -> Result<OpenVolume, OpenError> {
        OpenVolume::ending_with_process(id, Some(Arc::new(base)), directories, options)
    }

    fn ending_with_process(
        volume: Uuid,
        base: Option<Arc<ForkBase>>,
        directories: &[PathBuf],
        options: &Options,
    ) -> Result<OpenVolume, OpenError> {
        options.check()?;
        // In memory, the six copies take at most half of the memory limit, but each gets the minimum that a log needs.
        let in_memory = (memory::limit() / 2 / SLOTS as u64).max(2 * format::EXTENT);
        let max_bytes = if directories.is_empty() { options.max_bytes.min(in_memory) } else { options.max_bytes };
        let options = &options.clone().max_bytes(max_bytes).zero_ahead(false);
        let keyring = options.keys.as_ref().map(|keys| Keyring::new(volume, keys)).transpose()?;
        let files = match directories {
            [] => Slot::ALL.map(|_| Arc::new(MemoryFiles::default()) as _),
            _ => unnamed_slots(directories)?,
        };
        let key_store = KeyStore::new(options);
        let slots =
            Arc::new(MemorySlots { files, key_store, meters: Default::default(), completions: Default::default() });
        let Options { page_size, pg_size, .. } = *options;
        let geometry = Geometry {
            volume,
            log: volume,
            page_size,
            block_size: format::BLOCK_MIN as u32,
            pg_size,
            is_fork: base.is_some(),
        };
        let opened = create(&*slots, geometry, Durability::Dsync)?;
        let disk = Box::new(MemoryDisk::start(slots.clone(), pg_size).map_err(OpenError::no_thread)?);
        let (parts, replicator) = build(opened, slots.dirs(), disk, Arc::new(SystemClock::new()), options);
        let writer = Arc::new(Writer::new(parts, replicator));
        writer.begin_with_base(base);
        writer.backup.hold_at_open(options, None);
        let weak = Arc::downgrade(&writer);
        let hook = move || {
            if let Some(writer) = weak.upgrade() {
                writer.poll();
            }
        };
        slots.completions.hook.get_or_init(|| Box::new(hook));
        writer.poll();

        let io = if directories.is_empty() { "memory" } else { "unnamed files" };
        let mut handle = OpenVolume::without_directories(writer.clone(), io, 0);
        let surroundings = handle.surroundings();
        let (guard, background) = WorkEnd::new();
        handle.memory = Some(MemoryParts { slots, background });
        let run = move || guard.run(move || background::run(&writer, &surroundings));
        start_thread("quorate-bg", 512 << 10, RESOURCE_TIMEOUT, run).map_err(OpenError::no_thread)?;
        handle.begin_new(keyring, options)
    }
}

/// Spreads six slots over those of the directories that can take files.
fn unnamed_slots(directories: &[PathBuf]) -> Result<[Arc<dyn TemporaryDir>; SLOTS], OpenError> {
    let mut slots = Vec::new();
    for i in 0..SLOTS {
        let at = i * directories.len() / SLOTS;
        match UnnamedFiles::new(&directories[at]) {
            Ok(files) => slots.push(Arc::new(files) as Arc<dyn TemporaryDir>),
            Err(_) if directories.len() > 2 => {
                return unnamed_slots(&[&directories[..at], &directories[at + 1..]].concat());
            }
            Err(e) => return Err(io_at(&directories[at])(e)),
        }
    }
    Ok(std::array::from_fn(|i| slots[i].clone()))
}
