//! Opens the files of a slot, and keeps a bounded number of them open.

use crate::base::clock;
use crate::base::time::NEVER;
use crate::engine::disk::ANSWER_MAX;
use crate::engine::disk::SlotDir;
use crate::engine::disk::file::FileDir;
use crate::engine::disk::limits::{self, is_out_of_files};
use crate::engine::format::file_name::FileName;
use crate::health::Limit;
use crate::os::{self, DirectIo};
use rustix::fs::OFlags;
use rustix::io::Errno;
use std::collections::HashMap;
use std::io;
use std::num::NonZeroU64;
use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// The maximum number of files kept open per slot. Opening another closes the least recently used one.
pub(super) const FILES_MAX: usize = 64;

/// The files that are kept open.
#[derive(Default)]
pub(super) struct OpenFiles {
    open: HashMap<FileName, OpenFile, foldhash::fast::FixedState>,
    /// A counter that is incremented with each use of a file, for LRU order.
    clock: u64,
    /// Counts how often the cache of open files was cleared. It is cleared whenever a file name may have come to refer
    /// to a different file.
    forgotten: u64,
}

struct OpenFile {
    fd: Arc<OwnedFd>,
    last_used: u64,
    /// The cached result of [`FileDir::flush_device`]. `None` until the file is zeroed for the first time.
    flush_device: Option<Option<DeviceFlush>>,
}

/// The means to flush the write cache of the disk that a file system lies on (I82).
#[derive(Clone)]
pub(crate) struct DeviceFlush {
    /// The device number of the file system.
    pub device: NonZeroU64,
    /// The file through which to flush the disk. Its block allocation must not be changing: flushing a segment that is
    /// being zeroed would also commit the file system's journal.
    pub file: Arc<OwnedFd>,
}

impl OpenFile {
    /// True if no call is using the file, and neither commits nor page reads need it.
    fn is_idle(&self, name: FileName) -> bool {
        matches!(name, FileName::Epoch(_) | FileName::Reserve) && Arc::strong_count(&self.fd) == 1
    }
}

impl OpenFiles {
    pub(super) fn get(&mut self, name: FileName) -> Option<Arc<OwnedFd>> {
        self.clock += 1;
        let file = self.open.get_mut(&name)?;
        file.last_used = self.clock;
        Some(file.fd.clone())
    }

    /// Closes the least recently used file that no call is using. Returns false if there is none.
    fn close_one(&mut self) -> bool {
        let unused = self.open.iter().filter(|(_, file)| Arc::strong_count(&file.fd) == 1);
        let oldest = unused.min_by_key(|(_, file)| file.last_used).map(|(name, _)| *name);
        let Some(name) = oldest else { return false };
        self.open.remove(&name).is_some()
    }

    /// Removes and returns all open files.
    pub(super) fn take_all(&mut self) -> impl Iterator<Item = Arc<OwnedFd>> {
        self.forgotten += 1;
        self.open.drain().map(|(_, file)| file.fd)
    }

    pub(super) fn forget_fragments(&mut self) {
        self.open.retain(|name, _| !matches!(name, FileName::Cold(_)));
    }

    pub(super) fn forget_all(&mut self) {
        self.open.clear();
        self.forgotten += 1;
    }

    pub(super) fn forget(&mut self, name: FileName) {
        self.open.remove(&name);
        self.forgotten += 1;
    }
}

impl FileDir {
    pub fn has_idle_files(&self) -> bool {
        self.files.lock().open.iter().any(|(name, file)| file.is_idle(*name))
    }

    /// Closes the superblock and reserve files that no call is using. Neither commits nor page reads need them.
    pub fn close_idle_files(&self) {
        let idle = Vec::from_iter(self.files.lock().open.extract_if(|name, file| file.is_idle(*name)));
        // Close the files without holding the mutex, because a disk may hang.
        drop(idle);
    }

    /// Opens a file for direct reads and writes, or returns the descriptor that is open already.
    pub fn open(&self, name: FileName, create: bool) -> io::Result<Arc<OwnedFd>> {
        self.open_within(name, create, self.descriptor_timeout())
    }

    /// Opens a file as [`FileDir::open`] does. Waits for a free descriptor for at most `timeout`.
    pub fn open_within(&self, name: FileName, create: bool, timeout: Duration) -> io::Result<Arc<OwnedFd>> {
        let forgotten = {
            let mut files = self.files.lock();
            if let Some(fd) = files.get(name) {
                return Ok(fd);
            }
            files.forgotten
        };
        // Open the file without holding the lock, because a disk may hang, and threads that use open files must go on.
        let fd = Arc::new(self.with_descriptor(timeout, || self.open_file(name, create))?);
        let mut files = self.files.lock();
        if files.forgotten != forgotten {
            // Another thread cleared the cache of open files while this one opened the file, so the name may refer to
            // another file by now. Do not cache this descriptor.
            return Ok(fd);
        }
        if let Some(fd) = files.get(name) {
            return Ok(fd);
        }
        let last_used = files.clock;
        if files.open.len() >= FILES_MAX
            && let Some(oldest) = files.open.iter().min_by_key(|(_, file)| file.last_used).map(|(name, _)| *name)
        {
            files.open.remove(&oldest);
        }
        files.open.insert(name, OpenFile { fd: fd.clone(), last_used, flush_device: None });
        Ok(fd)
    }

    /// Returns the disk flush that makes writes to this file's zeroed blocks durable, if there is one. Other files on
    /// the same file system can share that flush. This function makes no call that could hang.
    pub fn flush_device(&self, name: FileName, fd: &Arc<OwnedFd>) -> Option<DeviceFlush> {
        self.files.lock().open.get(&name).filter(|file| Arc::ptr_eq(&file.fd, fd))?.flush_device.clone()?
    }

    pub(super) fn find_flush_device(&self, name: FileName, fd: &Arc<OwnedFd>) -> io::Result<()> {
        if self.files.lock().open.get(&name).is_none_or(|file| file.flush_device.is_some()) {
            return Ok(());
        }
        let mut flush = None;
        if let Some(device) = os::file_system::flush_device(fd)?
            && !self.buffered
            && let Some(superblock) = self.list()?.into_iter().rfind(|name| matches!(name, FileName::Epoch(_)))
        {
            let file = self.open(superblock, false)?;
            if rustix::fs::fstat(&file)?.st_dev == rustix::fs::fstat(fd)?.st_dev {
                flush = Some(DeviceFlush { device, file });
            }
        }
        self.shares_flushes.store(flush.is_some(), Ordering::Relaxed);
        if let Some(file) = self.files.lock().open.get_mut(&name).filter(|file| Arc::ptr_eq(&file.fd, fd)) {
            file.flush_device = Some(flush);
        }
        Ok(())
    }

    /// Makes a call that opens a file. If the process or the system has no descriptor left, which is not a fault of the
    /// slot, it closes a file that is not in use, or waits.
    pub(super) fn with_descriptor<T>(&self, timeout: Duration, open: impl Fn() -> io::Result<T>) -> io::Result<T> {
        os::standard_streams::reserve();
        let begun = clock::now();
        let mut result = open();
        if !result.as_ref().is_err_and(is_out_of_files) {
            self.reads.limits.over(Limit::Files);
            return result;
        }
        self.reads.limits.met(Limit::Files);
        while result.as_ref().is_err_and(is_out_of_files) {
            if !self.files.lock().close_one() {
                if clock::since(begun) >= timeout.min(self.descriptor_timeout()) {
                    *self.descriptor_timed_out_at.lock() = Some(clock::now());
                    break;
                }
                clock::sleep(limits::PAUSE);
            }
            result = open();
        }
        result
    }

    /// How long the slot's worker waits for a free file descriptor. While a writer has the volume open, the worker
    /// waits indefinitely. Otherwise it waits for a limited time, and not at all if a recent wait timed out, because
    /// repeated waits would look like a hung disk.
    pub(super) fn descriptor_timeout(&self) -> Duration {
        if self.waits_for_descriptors.load(Ordering::Relaxed) {
            return NEVER;
        }
        let has_timed_out = self.descriptor_timed_out_at.lock().is_some_and(|at| clock::since(at) < ANSWER_MAX);
        if has_timed_out { Duration::ZERO } else { limits::RESOURCE_TIMEOUT }
    }

    pub(super) fn open_file(&self, name: FileName, create: bool) -> io::Result<OwnedFd> {
        let dir = if create { self.directory_or_new()? } else { self.directory()? };
        let path = name.to_string();
        let flags = OFlags::RDWR | OFlags::CLOEXEC | if self.buffered { OFlags::empty() } else { os::file::DIRECT };
        let open = |flags| os::file::open_in(&dir, &path, flags);
        let fd = match open(flags) {
            // A file system without direct I/O would create the file, and then refuse the flag.
            Err(Errno::NOENT) if create => match self.create_file(&dir, name, flags - os::file::DIRECT) {
                // Another thread may have just created the file.
                Err(e) if e.kind() != io::ErrorKind::AlreadyExists => return Err(e),
                _ => open(flags)?,
            },
            // The file cannot be opened for writing, as on read-only media, so open it for reading only.
            Err(Errno::ROFS | Errno::ACCESS) if !create => {
                let flags = (flags - OFlags::RDWR) | OFlags::RDONLY;
                open(flags)?
            }
            other => other?,
        };
        let is_direct = !self.buffered && rustix::fs::fcntl_getfl(&fd)?.contains(os::file::DIRECT);
        let is_cached = !is_direct || os::file_system::direct_io(&fd) == DirectIo::Cached;
        self.cached.store(is_cached, Ordering::Relaxed);
        if is_cached {
            // After a failed flush, the page cache may hold data that never reached the disk. Drop the cache so that
            // reads come from the disk (I36).
            os::file::drop_cache(&fd, 0, None)?;
        }
        Ok(fd)
    }
}
