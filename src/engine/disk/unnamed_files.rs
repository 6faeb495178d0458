//! A slot of a scratch fork. Its segments are files without names, which the kernel deletes when the process ends.
//! Nothing outlives the process, so nothing is flushed.

use crate::base::locks::RwLock;
use crate::engine::disk::disk_threads::on_disk;
use crate::engine::disk::memory_files::MemoryFiles;
use crate::engine::disk::timed_dir::READ_MAX;
use crate::engine::disk::{ANSWER_MAX, SlotDir, TemporaryDir};
use crate::engine::format::file_name::FileName;
use crate::os;
use crate::os::WriteMode;
use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The free disk space that a scratch fork leaves to its parent.
const FREE_SPACE_MIN: u64 = 16 << 20;

pub(crate) struct UnnamedFiles {
    /// The directory on whose file system the segments are created.
    directory: PathBuf,
    segments: RwLock<BTreeMap<FileName, Arc<File>>>,
    /// The slot's other files, such as claims and superblocks, which are kept in memory.
    others: MemoryFiles,
}

fn is_segment(name: FileName) -> bool {
    matches!(name, FileName::Segment(_))
}

fn unnamed_file(directory: &Path) -> io::Result<File> {
    os::standard_streams::reserve();
    os::file::unnamed_in(directory)
}

impl UnnamedFiles {
    /// Fails if this process can make no file in the directory, or if its disk hangs.
    pub fn new(directory: &Path) -> io::Result<UnnamedFiles> {
        let own = directory.to_path_buf();
        let first = (FileName::Segment(0), Arc::new(on_disk(directory, ANSWER_MAX, move || unnamed_file(&own))?));
        Ok(UnnamedFiles {
            directory: directory.into(),
            segments: RwLock::new([first].into()),
            others: MemoryFiles::default(),
        })
    }

    fn segment(&self, name: FileName) -> io::Result<Arc<File>> {
        Ok(self.segments.read().get(&name).ok_or(io::ErrorKind::NotFound)?.clone())
    }

    /// Opens or creates a segment. There is no race, because a single thread creates all files of a slot.
    fn segment_or_new(&self, name: FileName) -> io::Result<Arc<File>> {
        if let Ok(file) = self.segment(name) {
            return Ok(file);
        }
        let file = Arc::new(unnamed_file(&self.directory)?);
        self.segments.write().insert(name, file.clone());
        Ok(file)
    }
}

impl TemporaryDir for UnnamedFiles {
    fn bytes(&self) -> u64 {
        let segments: Vec<_> = self.segments.read().values().cloned().collect();
        let sum = move || Ok(segments.iter().flat_map(|file| file.metadata()).map(|file| file.blocks() * 512).sum());
        on_disk(&self.directory, READ_MAX, sum).unwrap_or(0)
    }

    fn clear(&self) {
        let segments = std::mem::take(&mut *self.segments.write());
        drop(segments);
        self.others.clear();
    }

    fn directory(&self) -> Option<&Path> {
        Some(&self.directory)
    }
}

impl SlotDir for UnnamedFiles {
    fn list(&self) -> io::Result<Vec<FileName>> {
        let others = self.others.list()?;
        // List no segments while the slot has no other files. The first segment is created in advance, but a slot
        // without a superblock must look blank.
        let mut segments: Vec<FileName> = self.segments.read().keys().copied().collect();
        if others.is_empty() {
            segments.clear();
        }
        Ok([segments, others].concat())
    }

    fn create_new(&self, name: FileName) -> io::Result<()> {
        if is_segment(name) { self.segment_or_new(name).map(drop) } else { self.others.create_new(name) }
    }

    fn read(&self, name: FileName, offset: u64, len_max: usize) -> io::Result<Vec<u8>> {
        if !is_segment(name) {
            return self.others.read(name, offset, len_max);
        }
        let file = self.segment(name)?;
        let mut bytes = vec![0; file.metadata()?.len().saturating_sub(offset).min(len_max as u64) as usize];
        file.read_exact_at(&mut bytes, offset)?;
        Ok(bytes)
    }

    fn write_at(&self, name: FileName, offset: u64, bytes: &[u8]) -> io::Result<()> {
        if is_segment(name) {
            self.segment_or_new(name)?.write_all_at(bytes, offset)
        } else {
            self.others.write_at(name, offset, bytes)
        }
    }

    fn allocate(&self, name: FileName, offset: u64, len: u64) -> io::Result<()> {
        if !is_segment(name) {
            return self.others.allocate(name, offset, len);
        }
        let file = self.segment_or_new(name)?;
        let disk = rustix::fs::fstatvfs(&file)?;
        // Require several times `len` of free disk space, because the other five slots may allocate on the same disk.
        if disk.f_bavail.saturating_mul(disk.f_frsize) < FREE_SPACE_MIN.saturating_add(len.saturating_mul(8)) {
            return Err(io::ErrorKind::StorageFull.into());
        }
        Ok(os::file::allocate(&file, offset, len)?)
    }

    fn zero(&self, _: FileName, _: u64, _: usize, _: WriteMode) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }

    fn flush(&self, name: FileName) -> io::Result<()> {
        if is_segment(name) { self.segment(name).map(drop) } else { self.others.flush(name) }
    }

    fn drain(&self, name: FileName) -> io::Result<()> {
        self.flush(name)
    }

    fn punch(&self, name: FileName, offset: u64, len: u64) -> io::Result<()> {
        if !is_segment(name) {
            return self.others.punch(name, offset, len);
        }
        // Ignore a refused punch. On a file system without holes, the space is freed only together with the whole file.
        Ok(os::file::punch(&self.segment(name)?, offset, len).map(drop)?)
    }

    fn remove(&self, name: FileName) -> io::Result<()> {
        let segment = self.segments.write().remove(&name);
        drop(segment);
        self.others.remove(name)
    }
}
