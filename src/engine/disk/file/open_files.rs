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

/// The files that are kept open. None is closed under their lock, which a commit needs.
#[derive(Default)]
pub(super) struct OpenFiles {
    open: HashMap<FileName, OpenFile, foldhash::fast::FixedState>,
    /// Files that are no longer kept, and wait to be closed. Each stays until no call uses it, so that a worker of the
    /// slot closes it and not the thread that writes the log.
    unkept: Vec<Arc<OwnedFd>>,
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

fn is_unused(fd: &Arc<OwnedFd>) -> bool {
    Arc::strong_count(fd) == 1
}

impl OpenFile {
    /// True if no call is using the file, and neither commits nor page reads need it.
    fn is_idle(&self, name: FileName) -> bool {
        matches!(name, FileName::Epoch(_) | FileName::Reserve) && is_unused(&self.fd)
    }
}

impl OpenFiles {
    pub(super) fn get(&mut self, name: FileName) -> Option<Arc<OwnedFd>> {
        self.clock += 1;
        let file = self.open.get_mut(&name)?;
        file.last_used = self.clock;
        Some(file.fd.clone())
    }

    /// Gives up the least recently used file that `is_meant` accepts. Returns false if there is none.
    fn give_up_oldest(&mut self, is_meant: impl Fn(&OpenFile) -> bool) -> bool {
        let oldest = self.open.iter().filter(|(_, file)| is_meant(file)).min_by_key(|(_, file)| file.last_used);
        let Some(name) = oldest.map(|(name, _)| *name) else { return false };
        self.give_up(|other, _| other == name);
        true
    }

    fn give_up(&mut self, is_meant: impl Fn(FileName, &OpenFile) -> bool) {
        // A file's `flush_device` may go at once: the file in it is itself either kept or waits to be closed.
        self.unkept.extend(self.open.extract_if(|name, file| is_meant(*name, file)).map(|(_, file)| file.fd));
    }

    /// Removes and returns all open files.
    pub(super) fn take_all(&mut self) -> Vec<Arc<OwnedFd>> {
        self.forgotten += 1;
        self.give_up(|_, _| true);
        std::mem::take(&mut self.unkept)
    }
}

impl FileDir {
    /// This makes no call that could hang.
    pub fn has_idle_files(&self) -> bool {
        let files = self.files.lock();
        files.open.iter().any(|(name, file)| file.is_idle(*name)) || files.unkept.iter().any(is_unused)
    }

    /// Closes the superblock and reserve files that no call is using. Neither commits nor page reads need them.
    pub fn close_idle_files(&self) {
        self.with_files(|files| files.give_up(|name, file| file.is_idle(name)));
    }

    /// Opens these files again before their next use, because their names may have come to refer to other files.
    pub(super) fn forget_files(&self, is_meant: impl Fn(FileName) -> bool) {
        self.with_files(|files| {
            files.forgotten += 1;
            files.give_up(|name, _| is_meant(name));
        });
    }

    /// Calls `f` under the lock of the open files, and then closes those that are neither kept nor used.
    fn with_files<T>(&self, f: impl FnOnce(&mut OpenFiles) -> T) -> T {
        let mut files = self.files.lock();
        let result = f(&mut files);
        let unused = Vec::from_iter(files.unkept.extract_if(.., |fd| is_unused(fd)));
        drop(files);
        drop(unused);
        result
    }

    /// The file's descriptor, if it is open. This makes no call that could hang.
    pub fn already_open(&self, name: FileName) -> Option<Arc<OwnedFd>> {
        self.files.lock().get(name)
    }

    /// Opens a file for direct reads and writes, or returns the descriptor that is open already.
    pub fn open(&self, name: FileName, create: bool) -> io::Result<Arc<OwnedFd>> {
        self.open_within(name, create, self.descriptor_timeout())
    }

    /// Opens a file as [`FileDir::open`] does. Waits for a free descriptor for at most `timeout`.
    pub(super) fn open_within(&self, name: FileName, create: bool, timeout: Duration) -> io::Result<Arc<OwnedFd>> {
        let forgotten = match self.with_files(|files| files.get(name).ok_or(files.forgotten)) {
            Ok(fd) => return Ok(fd),
            Err(forgotten) => forgotten,
        };
        // Open the file without holding the lock, because a disk may hang, and threads that use open files must go on.
        let fd = Arc::new(self.with_descriptor(timeout, || self.open_file(name, create))?);
        Ok(self.with_files(|files| {
            // If another thread has forgotten files meanwhile, the name may refer to another file by now.
            if files.forgotten != forgotten || self.has_failed.load(Ordering::SeqCst) {
                return fd.clone();
            }
            files.get(name).unwrap_or_else(|| {
                if files.open.len() >= FILES_MAX {
                    files.give_up_oldest(|_| true);
                }
                files.open.insert(name, OpenFile { fd: fd.clone(), last_used: files.clock, flush_device: None });
                fd.clone()
            })
        }))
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
            self.limits.over(Limit::Files);
            return result;
        }
        self.limits.met(Limit::Files);
        while result.as_ref().is_err_and(is_out_of_files) {
            if !self.with_files(|files| files.give_up_oldest(|file| is_unused(&file.fd))) {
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
