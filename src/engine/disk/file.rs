//! A slot's directory on a real file system: O_DIRECT, `RWF_DSYNC`, fallocate.
//!
//! Page reads go through `timed_reads`, and the log writes of an open volume through `slot::real`.

use crate::base::lsn::{Slot, format};
use crate::base::time::NEVER;
use crate::engine::disk::buffers::{CHUNK, in_huge_pages, with_buffer};
use crate::engine::disk::file_system::{self, DirectIo};
use crate::engine::disk::limits::{self, is_out_of_files};
use crate::engine::disk::mount::{is_new_disk, mount_of};
use crate::engine::disk::timed_reads::{FileRead, READ_MAX, TimedReads};
use crate::engine::disk::{FilePart, SPACE_LEAST, SlotDir, SlotDirs, SlotSite, owner};
use crate::engine::format::file_name::{FileName, is_beside_slots};
use crate::health::Limit;
use bytes::Bytes;
use parking_lot::Mutex;
use rustix::fs::{FallocateFlags, Mode, OFlags, RawDir, SeekFrom};
use rustix::io::{Errno, ReadWriteFlags, retry_on_intr};
use std::collections::HashMap;
use std::fs::File;
use std::io;
use std::num::NonZeroU64;
use std::ops::Range;
use std::os::fd::{AsFd, OwnedFd};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};
use std::time::{Duration, Instant};

/// A slot's directory on files.
pub struct FileDir {
    path: PathBuf,
    /// The block size of direct I/O, in bytes.
    block: usize,
    /// Files are opened without O_DIRECT, which tmpfs refuses (`allow_volatile`).
    buffered: bool,
    /// The files' data goes through the page cache, with O_DIRECT or without it.
    cached: AtomicBool,
    /// The directory, held open so that work that began in it ends in it, even if another one takes its place.
    held: Mutex<Option<Arc<OwnedFd>>>,
    /// Where the slot's directory is made if it is missing, held open since [`SlotDir::site`] told what lies there.
    above: Mutex<Option<Above>>,
    files: Mutex<OpenFiles>,
    pub meter: IoMeter,
    reads: TimedReads,
    /// The volume is open: jobs wait for a file descriptor for as long as it takes.
    pub patient: AtomicBool,
    /// The last time at which a wait for a descriptor was in vain.
    starved_at: Mutex<Option<Instant>>,
    /// Nanoseconds that a page read takes: a moving average to which each read adds one eighth.
    pace: AtomicU64,
    /// Shared by the volume's slots, which punch by turns, because an append needs four of them.
    pub punching: Arc<Mutex<()>>,
    /// The mode of new files.
    pub mode: AtomicU32,
    /// Nothing is opened any more.
    closed: AtomicBool,
}

/// A punch waits this long for another slot's punch to end. After that it goes ahead, because the other slot may hang.
const PUNCH_TURN: Duration = Duration::from_millis(20);
/// The longest pause after a punch. Without a bound a slow disk would never catch up.
const PUNCH_REST: Duration = Duration::from_millis(20);
/// A punch that took no longer had little or nothing to free, and is followed by no pause.
const PUNCH_SHORT: Duration = Duration::from_micros(100);
/// Files that are kept open for a slot. One more closes the one that was used least recently.
const FILES_MAX: usize = 64;

/// Counts the calls and bytes of one slot.
#[derive(Debug, Default)]
pub struct IoMeter {
    /// Calls that write, sync, allocate, punch, create or remove, those through io_uring included.
    pub writes: AtomicU64,
    pub bytes_written: AtomicU64,
    pub bytes_read: AtomicU64,
    /// Holes that the file system refused to punch.
    pub punches_refused: AtomicU64,
    /// The free bytes of the file system after the last allocation, and at least 1. 0 before the first one.
    pub disk_free: AtomicU64,
}

impl IoMeter {
    pub fn count_writes(&self, calls: u64, bytes: u64) {
        self.writes.fetch_add(calls, Ordering::Relaxed);
        self.bytes_written.fetch_add(bytes, Ordering::Relaxed);
    }
}

/// The files that are kept open.
#[derive(Default)]
struct OpenFiles {
    open: HashMap<FileName, OpenFile, foldhash::fast::FixedState>,
    /// Counts the uses of all files.
    clock: u64,
    /// Counts how often files were taken out because their names may stand for other files now.
    forgotten: u64,
}

struct OpenFile {
    fd: Arc<OwnedFd>,
    last_used: u64,
    /// See [`FileDir::flush_device`]. None until the file is zeroed for the first time.
    flush_device: Option<Option<NonZeroU64>>,
}

/// The nearest directory above a missing slot's that is there.
struct Above {
    dir: OwnedFd,
    /// Names from there to the slot: 1 in its AZ; 2 if the AZ's directory is missing, too; 3 in the AZ of a fork's parent.
    names: u8,
}

impl OpenFiles {
    fn get(&mut self, name: FileName) -> Option<Arc<OwnedFd>> {
        self.clock += 1;
        let file = self.open.get_mut(&name)?;
        file.last_used = self.clock;
        Some(file.fd.clone())
    }

    /// Closes the file that was used least recently of those that no call uses. False if there is none.
    fn close_one(&mut self) -> bool {
        let unused = self.open.iter().filter(|(_, file)| Arc::strong_count(&file.fd) == 1);
        let oldest = unused.min_by_key(|(_, file)| file.last_used).map(|(name, _)| *name);
        oldest.is_some_and(|name| self.open.remove(&name).is_some())
    }

    fn forget_all(&mut self) {
        self.open.clear();
        self.forgotten += 1;
    }

    fn forget(&mut self, name: FileName) {
        self.open.remove(&name);
        self.forgotten += 1;
    }
}

impl FileDir {
    /// The directory must exist, or its AZ must: then the first write creates it.
    pub fn new(path: PathBuf, block: usize, buffered: bool, reads: TimedReads) -> FileDir {
        FileDir {
            path,
            block,
            buffered,
            cached: AtomicBool::new(buffered),
            held: Mutex::default(),
            above: Mutex::default(),
            pace: AtomicU64::new(0),
            files: Mutex::default(),
            meter: IoMeter::default(),
            reads,
            patient: AtomicBool::new(false),
            starved_at: Mutex::default(),
            punching: Arc::default(),
            mode: AtomicU32::new(0o600),
            closed: AtomicBool::new(false),
        }
    }

    /// Closes the directory and its files for good, so that the disk can be unmounted. Waits until `deadline` at most
    /// for calls that still use a file.
    pub fn close(&self, deadline: Instant) {
        self.closed.store(true, Ordering::SeqCst);
        let mut open: Vec<Arc<OwnedFd>> = self.held.lock().take().into_iter().collect();
        let mut files = self.files.lock();
        open.extend(files.open.values().map(|file| file.fd.clone()));
        files.forget_all();
        drop(files);
        self.above.lock().take();
        while open.iter().any(|fd| Arc::strong_count(fd) > 1) && Instant::now() < deadline {
            std::thread::sleep(Duration::from_millis(1));
        }
    }

    fn check_not_closed(&self) -> io::Result<()> {
        if self.closed.load(Ordering::SeqCst) { Err(io::Error::other("the volume is closed")) } else { Ok(()) }
    }

    /// Opens a file for direct reads and writes, or returns the descriptor that is open already.
    pub fn open(&self, name: FileName, create: bool) -> io::Result<Arc<OwnedFd>> {
        self.open_within(name, create, self.patience())
    }

    /// Opens a file as [`FileDir::open`] does. Waits for a free descriptor for at most `most`.
    pub fn open_within(&self, name: FileName, create: bool, most: Duration) -> io::Result<Arc<OwnedFd>> {
        let forgotten = {
            let mut files = self.files.lock();
            if let Some(fd) = files.get(name) {
                return Ok(fd);
            }
            files.forgotten
        };
        // Without the lock, because a disk may hang, and threads that use open files must go on.
        let fd = Arc::new(self.with_descriptor(most, || self.open_file(name, create))?);
        let mut files = self.files.lock();
        if files.forgotten != forgotten {
            // The name may stand for another file by now. The next call opens that one.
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

    /// The device number of the file system, if writes over zeroed blocks of this open file can share a flush with other
    /// files there. It makes no call that could hang.
    #[cfg(feature = "io-uring")]
    pub fn flush_device(&self, name: FileName, fd: &Arc<OwnedFd>) -> Option<NonZeroU64> {
        self.files.lock().open.get(&name).filter(|file| Arc::ptr_eq(&file.fd, fd))?.flush_device?
    }

    fn find_flush_device(&self, name: FileName, fd: &Arc<OwnedFd>) -> io::Result<()> {
        if self.files.lock().open.get(&name).is_some_and(|file| file.flush_device.is_none()) {
            let device = NonZeroU64::new(rustix::fs::fstat(fd)?.st_dev);
            let device = device.filter(|_| !self.buffered && file_system::can_share_flushes(fd));
            if let Some(file) = self.files.lock().open.get_mut(&name).filter(|file| Arc::ptr_eq(&file.fd, fd)) {
                file.flush_device = Some(device);
            }
        }
        Ok(())
    }

    /// Makes a call that opens a file. If the process or the system has no descriptor left, which is no fault of the
    /// slot, it closes a file that is not in use, or waits.
    fn with_descriptor<T>(&self, most: Duration, open: impl Fn() -> io::Result<T>) -> io::Result<T> {
        let (begun, mut result) = (Instant::now(), open());
        if !result.as_ref().is_err_and(is_out_of_files) {
            self.reads.limits.over(Limit::Files);
            return result;
        }
        self.reads.limits.met(Limit::Files);
        while result.as_ref().is_err_and(is_out_of_files) {
            if !self.files.lock().close_one() {
                if begun.elapsed() >= most.min(self.patience()) {
                    *self.starved_at.lock() = Some(Instant::now());
                    break;
                }
                std::thread::sleep(limits::PAUSE);
            }
            result = open();
        }
        result
    }

    /// How long the slot's worker waits for a descriptor: as long as it takes while a writer has the volume open.
    /// Otherwise only the first of several calls waits, or their sum would look like a disk that hangs.
    fn patience(&self) -> Duration {
        if self.patient.load(Ordering::Relaxed) {
            return NEVER;
        }
        let is_starved = self.starved_at.lock().is_some_and(|at| at.elapsed() < super::ANSWER_MAX);
        if is_starved { Duration::ZERO } else { limits::PATIENCE }
    }

    fn open_file(&self, name: FileName, create: bool) -> io::Result<OwnedFd> {
        let dir = if create { self.directory_or_new()? } else { self.directory()? };
        let path = name.to_string();
        let flags = OFlags::RDWR | OFlags::CLOEXEC | if self.buffered { OFlags::empty() } else { OFlags::DIRECT };
        // With NOATIME a read does not change the inode, which the next write would have to flush. Only a file's owner
        // may use it.
        let open = |flags| match rustix::fs::openat(&dir, &path, flags | OFlags::NOATIME, Mode::empty()) {
            Err(Errno::PERM) => rustix::fs::openat(&dir, &path, flags, Mode::empty()),
            other => other,
        };
        let fd = match open(flags) {
            Err(Errno::NOENT) if create => {
                self.meter.count_writes(2, 0);
                let new = flags | OFlags::CREATE | OFlags::EXCL;
                match rustix::fs::openat(&dir, &path, new, Mode::from(self.mode.load(Ordering::Relaxed))) {
                    // Another thread has made it just now.
                    Err(Errno::EXIST) => open(flags)?,
                    other => {
                        let fd = other?;
                        owner::inherit(&fd, &dir)?;
                        rustix::fs::fsync(&fd)?;
                        rustix::fs::fsync(&dir)?;
                        fd
                    }
                }
            }
            // A directory on read-only media can still be read.
            Err(Errno::ROFS | Errno::ACCESS) if !create => {
                let flags = (flags - OFlags::RDWR) | OFlags::RDONLY;
                open(flags)?
            }
            other => other?,
        };
        let is_cached = self.buffered || file_system::direct_io(&fd) == DirectIo::Cached;
        self.cached.store(is_cached, Ordering::Relaxed);
        if is_cached {
            // After a failed flush the page cache has data that the disk has not. Dropping it makes reads come from the
            // disk.
            rustix::fs::fadvise(&fd, 0, None, rustix::fs::Advice::DontNeed)?;
        }
        Ok(fd)
    }

    /// The slot's directory as it was when it was first used since [`SlotDir::reopen`].
    fn directory(&self) -> io::Result<Arc<OwnedFd>> {
        if let Some(dir) = &*self.held.lock() {
            return Ok(dir.clone());
        }
        // Without the lock, because a disk may hang.
        self.hold(self.open_directory()?)
    }

    /// Keeps the directory open, unless another thread was first.
    fn hold(&self, dir: OwnedFd) -> io::Result<Arc<OwnedFd>> {
        let mut held = self.held.lock();
        self.check_not_closed()?;
        Ok(held.get_or_insert(Arc::new(dir)).clone())
    }

    fn open_directory(&self) -> io::Result<OwnedFd> {
        self.check_not_closed()?;
        self.with_descriptor(self.patience(), || Ok(open_dir(&self.path)?))
    }

    /// The slot's directory. If it is missing in an AZ that is there, it is created: a blank disk has replaced a lost
    /// one. The target of a link is never created.
    fn directory_or_new(&self) -> io::Result<Arc<OwnedFd>> {
        match self.directory() {
            Err(e) if e.kind() == io::ErrorKind::NotFound => {
                self.meter.count_writes(2, 0);
                let above = self.above.lock().take();
                self.hold(self.make_directory(above.map_or_else(|| self.open_above(), Ok)?)?)
            }
            other => other,
        }
    }

    /// Opens the AZ's directory; or if that is missing on a new disk, the disk's mount point or the AZ of a fork's parent.
    fn open_above(&self) -> io::Result<Above> {
        let Some(az) = self.path.parent() else { return Err(io::ErrorKind::NotFound.into()) };
        match (open_dir(az), az.parent()) {
            (Err(Errno::NOENT), Some(disk)) if !az.is_symlink() => {
                if let Some(dir) = self.open_parent_az(disk) {
                    return Ok(Above { dir, names: 3 });
                }
                let dir = open_dir(disk)?;
                if is_new_disk(&dir) { Ok(Above { dir, names: 2 }) } else { Err(io::ErrorKind::NotFound.into()) }
            }
            (az, _) => Ok(Above { dir: az?, names: 1 }),
        }
    }

    /// The AZ that `forks` lies in, if the fork's parent has this slot there. Without it the AZ may lack its disk.
    fn open_parent_az(&self, forks: &Path) -> Option<OwnedFd> {
        let az = open_dir(forks.parent().filter(|_| forks.ends_with(crate::config::placement::FORKS))?).ok()?;
        rustix::fs::openat(&az, self.path.file_name()?, DIRECTORY, Mode::empty()).ok().map(|_| az)
    }

    /// Makes the slot's directory, durably, and the AZ's if it is missing.
    fn make_directory(&self, above: Above) -> io::Result<OwnedFd> {
        let mut dir = above.dir;
        let mut names: Vec<_> = self.path.iter().rev().take(above.names.into()).collect();
        while let Some(name) = names.pop() {
            let is_new = match rustix::fs::mkdirat(&dir, name, Mode::from(0o777)) {
                // The other slot's worker has made the AZ's directory.
                Err(Errno::EXIST) if !names.is_empty() => false,
                made => made.map(|()| true)?,
            };
            rustix::fs::fsync(&dir)?;
            let new = rustix::fs::openat(&dir, name, DIRECTORY | OFlags::NOFOLLOW, Mode::empty())?;
            if is_new {
                owner::inherit_dir(&new, &dir)?;
            }
            dir = new;
        }
        Ok(dir)
    }

    /// Checks that the slot may be created in its AZ: nothing is there but what this AZ may hold. Otherwise another
    /// disk may be mounted in its place.
    fn check_slot_may_be_made(&self) -> io::Result<()> {
        let Some(az) = self.path.parent() else { return Err(io::ErrorKind::NotFound.into()) };
        if self.path.is_symlink() {
            // The disk that the link points to is not mounted. The slot is missing, and not blank.
            return Err(io::ErrorKind::NotFound.into());
        }
        // The slot's number in a directory's name. A replaced directory, `slot-<s>.replaced-<n>`, has one, too.
        let slot = |path: &Path| {
            let name = path.file_name()?.to_str()?.strip_prefix("slot-")?;
            name.split('.').next()?.parse::<u8>().ok()
        };
        let entries = match std::fs::read_dir(az) {
            Err(e) if e.kind() == io::ErrorKind::NotFound => return self.open_above().map(drop),
            other => other?,
        };
        for entry in entries {
            let path = entry?.path();
            let name = path.file_name().and_then(|n| n.to_str()).unwrap_or_default();
            if path == self.path.with_extension("new") {
                let what = format!("{}: replacing the slot was cut short; do it again", path.display());
                return Err(io::Error::new(io::ErrorKind::InvalidData, what));
            }
            let same_az = slot(&path).is_some_and(|s| Some(s / 2) == slot(&self.path).map(|s| s / 2));
            if !same_az
                && !["lost+found", crate::config::placement::FORKS].contains(&name)
                && (!is_beside_slots(name) || path.is_dir())
            {
                let what =
                    format!("{} exists but the slot's directory does not: is the right disk mounted?", path.display());
                return Err(io::Error::new(io::ErrorKind::InvalidData, what));
            }
        }
        Ok(())
    }

    /// Makes the next read of a range come from the disk, for those who look for damage there. The kernel keeps what was
    /// not written to the disk yet.
    fn drop_cached(&self, fd: &OwnedFd, offset: u64, len: usize) -> io::Result<()> {
        if self.cached.load(Ordering::Relaxed) {
            let len = NonZeroU64::new(len as u64);
            rustix::fs::fadvise(fd, offset, len, rustix::fs::Advice::DontNeed)?;
        }
        Ok(())
    }

    /// The read of the blocks that hold part number `i`.
    fn aligned_read(&self, i: usize, part: &FilePart) -> io::Result<FileRead> {
        let head = part.offset % self.block as u64;
        let len = (head as usize + part.len).next_multiple_of(self.block);
        Ok(FileRead { part: i, fd: self.open_within(part.name, false, READ_MAX)?, offset: part.offset - head, len })
    }

    /// A part's bytes in the blocks that were read for it.
    fn bytes_of<'a>(&self, part: &FilePart, blocks: &'a [u8]) -> &'a [u8] {
        let bytes = blocks.get((part.offset % self.block as u64) as usize..).unwrap_or_default();
        let bytes = &bytes[..bytes.len().min(part.len)];
        self.meter.bytes_read.fetch_add(bytes.len() as u64, Ordering::Relaxed);
        bytes
    }

    /// Whether direct I/O can write the bytes without copying them to an aligned buffer.
    fn is_aligned(&self, bytes: &[u8]) -> bool {
        bytes.as_ptr().addr().is_multiple_of(self.block) && bytes.len().is_multiple_of(self.block)
    }

    fn write_chunks(&self, fd: &OwnedFd, offset: u64, bytes: &[u8], flags: ReadWriteFlags) -> io::Result<()> {
        for (i, chunk) in bytes.chunks(CHUNK).enumerate() {
            let at = offset + (i * CHUNK) as u64;
            let len = chunk.len().next_multiple_of(self.block);
            self.meter.count_writes(1, len as u64);
            if self.is_aligned(chunk) {
                write_whole(fd, chunk, at, flags)?;
                continue;
            }
            with_buffer(len, |aligned| {
                aligned[..chunk.len()].copy_from_slice(chunk);
                aligned[chunk.len()..].fill(0);
                write_whole(fd, aligned, at, flags)
            })?;
        }
        Ok(())
    }
}

impl SlotDir for FileDir {
    fn list(&self) -> io::Result<Vec<FileName>> {
        let dir = match self.open_directory() {
            // The slot counts as blank if its AZ is there. Otherwise the disk is not mounted.
            Err(e) if e.kind() == io::ErrorKind::NotFound => return self.check_slot_may_be_made().map(|()| Vec::new()),
            other => other?,
        };
        let held = self.directory()?;
        let identity = |dir: &OwnedFd| rustix::fs::fstat(dir).map(|stat| (stat.st_dev, stat.st_ino));
        if identity(&held)? != identity(&dir)? {
            return Err(io::Error::new(io::ErrorKind::NotFound, "another directory is in the slot's place"));
        }
        let mut names = Vec::new();
        let mut buffer = Vec::with_capacity(8192);
        let mut entries = RawDir::new(dir, buffer.spare_capacity_mut());
        while let Some(entry) = entries.next() {
            names.extend(entry?.file_name().to_str().ok().and_then(FileName::parse));
        }
        names.sort_unstable();
        Ok(names)
    }

    fn site(&self) -> io::Result<SlotSite> {
        let site = |mount, exists| SlotSite { mount, exists, path: self.path.clone() };
        match self.directory() {
            Err(e) if e.kind() == io::ErrorKind::NotFound => {
                let above = self.open_above()?;
                let mount = mount_of(&above.dir, above.names)?;
                *self.above.lock() = Some(above);
                Ok(site(mount, false))
            }
            dir => Ok(site(mount_of(&*dir?, 0)?, true)),
        }
    }

    fn create_new(&self, name: FileName) -> io::Result<()> {
        let flags = OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL | OFlags::CLOEXEC;
        let dir = self.directory_or_new()?;
        self.meter.count_writes(2, 0);
        let make =
            || Ok(rustix::fs::openat(&dir, name.to_string(), flags, Mode::from(self.mode.load(Ordering::Relaxed)))?);
        let file = self.with_descriptor(self.patience(), make)?;
        owner::inherit(&file, &dir)?;
        // ext2, and ext4 without a journal, write the file's inode only when the file itself is synced.
        rustix::fs::fsync(&file)?;
        Ok(rustix::fs::fsync(&dir)?)
    }

    fn read(&self, name: FileName, offset: u64, most: usize) -> io::Result<Vec<u8>> {
        let fd = self.open(name, false)?;
        let mut bytes = Vec::new();
        while bytes.len() < most {
            let at = offset + bytes.len() as u64;
            let head = (at % self.block as u64) as usize;
            let want = (most - bytes.len()).min(CHUNK);
            let got = with_buffer((head + want).next_multiple_of(self.block), |aligned| {
                let got = rustix::io::pread(&fd, &mut *aligned, at - head as u64)?.saturating_sub(head).min(want);
                bytes.extend_from_slice(&aligned[head..head + got]);
                Ok(got)
            })?;
            self.meter.bytes_read.fetch_add(got as u64, Ordering::Relaxed);
            if got < want {
                break;
            }
        }
        Ok(bytes)
    }

    fn read_with(&self, name: FileName, offset: u64, len: usize, f: &mut dyn FnMut(&[u8])) -> io::Result<()> {
        let (begun, mut done) = (Instant::now(), Ok(()));
        self.read_parts(&[FilePart { name, offset, len }], &mut |_, bytes| match bytes {
            Ok(bytes) => {
                // Measured before `f` runs, because its time does not depend on the disk.
                let took = begun.elapsed().as_nanos() as u64;
                let pace = self.pace.load(Ordering::Relaxed);
                self.pace.store(if pace == 0 { took } else { pace - pace / 8 + took / 8 }, Ordering::Relaxed);
                f(bytes);
            }
            Err(e) => done = Err(e),
        });
        done
    }

    fn read_parts(&self, parts: &[FilePart], f: &mut dyn FnMut(usize, io::Result<&[u8]>)) {
        let mut reads: Vec<FileRead> = Vec::with_capacity(parts.len());
        for (i, part) in parts.iter().enumerate() {
            match self.aligned_read(i, part) {
                Ok(read) => reads.push(read),
                Err(e) => f(i, Err(e)),
            }
        }
        self.reads.read(&reads, &mut |i, bytes| f(i, bytes.map(|bytes| self.bytes_of(&parts[i], bytes))));
    }

    fn on_files(&self) -> Option<&FileDir> {
        Some(self)
    }

    fn pace(&self) -> u64 {
        self.pace.load(Ordering::Relaxed)
    }

    fn scan(&self, name: FileName, offset: u64, most: usize, f: &mut dyn FnMut(&[u8])) -> io::Result<()> {
        let fd = self.open(name, false)?;
        if is_hole(&fd, offset, most) {
            f(&[]);
            return Ok(());
        }
        self.drop_cached(&fd, offset, most)?;
        let head = (offset % self.block as u64) as usize;
        with_buffer((head + most).next_multiple_of(self.block), |buffer| {
            let got = rustix::io::pread(&fd, &mut *buffer, offset - head as u64)?.saturating_sub(head).min(most);
            self.meter.bytes_read.fetch_add(got as u64, Ordering::Relaxed);
            f(&buffer[head..head + got]);
            Ok(())
        })
    }

    fn read_owned(&self, name: FileName, offset: u64, most: usize) -> io::Result<Bytes> {
        let fd = self.open(name, false)?;
        if !offset.is_multiple_of(self.block as u64) || !most.is_multiple_of(self.block) {
            return self.read(name, offset, most).map(Bytes::from);
        }
        self.drop_cached(&fd, offset, most)?;
        let small = || memmap2::MmapOptions::new().len(most).populate().map_anon();
        let mut map = if most > CHUNK { in_huge_pages(most)? } else { small()? };
        let got = rustix::io::pread(&fd, &mut map[..most], offset)?;
        self.meter.bytes_read.fetch_add(got as u64, Ordering::Relaxed);
        Ok(Bytes::from_owner(map).slice(..got))
    }

    fn read_frames(&self, name: FileName, offset: u64, count: usize) -> io::Result<Vec<Bytes>> {
        let fd = self.open(name, false)?;
        let frame = format::FRAME as usize;
        self.drop_cached(&fd, offset, count * frame)?;
        let mut map = in_huge_pages(count * frame)?;
        let got = rustix::io::pread(&fd, &mut map[..count * frame], offset)?;
        self.meter.bytes_read.fetch_add(got as u64, Ordering::Relaxed);
        let read = Bytes::from_owner(map);
        let each = |i: usize| match got >= (i + 1) * frame {
            true => Ok(read.slice(i * frame..(i + 1) * frame)),
            // The file ends before, or has a bad sector.
            false => self.read_owned(name, offset + (i * frame) as u64, frame),
        };
        (0..count).map(each).collect()
    }

    fn holes(&self, name: FileName, range: Range<u64>, most: usize) -> io::Result<Vec<Range<u64>>> {
        // A volume that is opened has this asked of all its segments, so none is kept open for it.
        let open = self.files.lock().get(name);
        let new = || self.with_descriptor(self.patience(), || self.open_file(name, false)).map(Arc::new);
        let fd = open.map_or_else(new, Ok)?;
        // A place behind the file's end has neither data nor a hole.
        let seek = |to, otherwise| match rustix::fs::seek(&fd, to) {
            Err(Errno::NXIO) => Ok(otherwise),
            found => found,
        };
        let (mut holes, mut at) = (Vec::new(), range.start);
        while holes.len() < most {
            let from = seek(SeekFrom::Hole(at), at)?;
            if from >= range.end {
                break;
            }
            at = seek(SeekFrom::Data(from), range.end)?.min(range.end);
            holes.push(from..at);
        }
        Ok(holes)
    }

    fn has_holes(&self) -> io::Result<bool> {
        // It is tried behind the end of the reserve, which needs no space.
        let fd = self.open(FileName::Reserve, true)?;
        let len = rustix::fs::fstat(&fd)?.st_size as u64;
        let at = len.next_multiple_of(4 * format::FRAME);
        rustix::fs::ftruncate(&fd, at + format::FRAME)?;
        let punched = fallocate(&fd, FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE, at, format::FRAME);
        let is_told = is_hole(&fd, at, format::FRAME as usize);
        rustix::fs::ftruncate(&fd, len)?;
        Ok(is_told && !matches!(punched, Err(Errno::OPNOTSUPP | Errno::NOSYS)))
    }

    fn forget_fragments(&self) {
        self.files.lock().open.retain(|name, _| !matches!(name, FileName::Cold(_)));
    }

    fn write_unflushed(&self, name: FileName, offset: u64, bytes: &[u8]) -> io::Result<()> {
        self.write_chunks(&*self.open(name, true)?, offset, bytes, ReadWriteFlags::empty())
    }

    fn write_many(&self, name: FileName, writes: &[(u64, &[u8])]) -> io::Result<()> {
        let fd = self.open(name, true)?;
        // Aligned ranges that follow each other go in one call, because the thread must be scheduled again
        // after each call.
        let follows = |a: &(u64, &[u8]), b: &(u64, &[u8])| {
            a.0 + a.1.len() as u64 == b.0 && self.is_aligned(a.1) && self.is_aligned(b.1)
        };
        for run in writes.chunk_by(follows) {
            let [(offset, bytes)] = run else {
                let mut slices: Vec<io::IoSlice<'_>> = run.iter().map(|(_, bytes)| io::IoSlice::new(bytes)).collect();
                let len: usize = run.iter().map(|(_, bytes)| bytes.len()).sum();
                self.meter.count_writes(1, len as u64);
                write_slices(&fd, &mut slices, run[0].0, ReadWriteFlags::empty())?;
                continue;
            };
            self.write_chunks(&fd, *offset, bytes, ReadWriteFlags::empty())?;
        }
        self.meter.count_writes(1, 0);
        Ok(rustix::fs::fdatasync(&fd)?)
    }

    fn write_at(&self, name: FileName, offset: u64, bytes: &[u8]) -> io::Result<()> {
        let fd = self.open(name, true)?;
        self.write_chunks(&fd, offset, bytes, ReadWriteFlags::DSYNC)
    }

    fn allocate(&self, name: FileName, offset: u64, len: u64) -> io::Result<()> {
        // Only formatting makes a slot's directory.
        self.directory()?;
        let fd = self.open(name, true)?;
        // A file system that has too little space allocates a part and keeps it in the file, and another slot on the
        // same disk would get none. So large steps are refused long before the disk is full, and no slot gets far ahead
        // of the other.
        let disk = rustix::fs::fstatvfs(&fd)?;
        let free = disk.f_bavail.saturating_mul(disk.f_frsize);
        let is_too_long = len > SPACE_LEAST && len > free / 8;
        self.meter.disk_free.store(free.saturating_sub(if is_too_long { 0 } else { len }).max(1), Ordering::Relaxed);
        if is_too_long {
            // A range that is allocated already needs no space, so that repair works on a full disk, too. Moving the
            // descriptor's own position does no harm, because no call uses it.
            let hole = rustix::fs::seek(&fd, SeekFrom::Hole(offset)).unwrap_or(offset);
            return if hole >= offset + len { Ok(()) } else { Err(io::ErrorKind::StorageFull.into()) };
        }
        self.meter.count_writes(1, 0);
        match fallocate(&fd, FallocateFlags::empty(), offset, len) {
            // The file system has no such call. Writes allocate their space then, and may find the disk full.
            Err(Errno::OPNOTSUPP | Errno::NOSYS) => Ok(()),
            other => Ok(other?),
        }
    }

    fn zero(&self, name: FileName, offset: u64, len: usize) -> io::Result<()> {
        let fd = self.open(name, false)?;
        // Other file systems never write in place, or need no metadata for a block's first write: zeroing would only
        // double the work.
        if !matches!(file_system::file_system(&fd)?, "ext4" | "xfs") {
            return Err(io::ErrorKind::Unsupported.into());
        }
        self.find_flush_device(name, &fd)?;
        // A mapping that is never written takes one page of memory, whatever its length.
        self.write_chunks(&fd, offset, &memmap2::MmapMut::map_anon(len)?, ReadWriteFlags::DSYNC)
    }

    fn flush(&self, name: FileName) -> io::Result<()> {
        self.meter.count_writes(1, 0);
        Ok(rustix::fs::fdatasync(self.open(name, false)?)?)
    }

    fn drain(&self, name: FileName) -> io::Result<()> {
        let fd = self.open(name, false)?;
        // On ext4 and xfs truncating a file waits for direct I/O in flight. The file is made longer first, so that
        // there is something to cut off.
        self.meter.count_writes(2, 0);
        let len = rustix::fs::fstat(&fd)?.st_size as u64;
        rustix::fs::ftruncate(&fd, len + self.block as u64)?;
        Ok(rustix::fs::ftruncate(&fd, len)?)
    }

    fn punch(&self, name: FileName, offset: u64, len: u64) -> io::Result<()> {
        let flags = FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE;
        let fd = self.open(name, false)?;
        self.meter.count_writes(1, 0);
        // A disk that hangs keeps its turn forever, so the others go on without one.
        let turn = self.punching.try_lock_for(PUNCH_TURN);
        let begun = Instant::now();
        let punched = fallocate(&fd, flags, offset, len);
        drop(turn);
        match punched {
            // The space stays taken until the whole file is removed.
            Err(Errno::OPNOTSUPP | Errno::NOSYS) => {
                self.meter.punches_refused.fetch_add(1, Ordering::Relaxed);
                return Ok(());
            }
            other => other?,
        }
        // Pauses for as long as the punch took, so that log writes can take the file's lock.
        let took = begun.elapsed();
        if took > PUNCH_SHORT {
            std::thread::sleep(took.min(PUNCH_REST));
        }
        Ok(())
    }

    fn read_anew(&self) {
        self.files.lock().forget_all();
    }

    fn reopen(&self) {
        *self.held.lock() = None;
        *self.above.lock() = None;
        self.read_anew();
    }

    fn remove(&self, name: FileName) -> io::Result<()> {
        self.meter.count_writes(1, 0);
        self.files.lock().forget(name);
        let dir = match self.directory() {
            Err(e) if e.kind() == io::ErrorKind::NotFound => return Ok(()),
            other => other?,
        };
        match rustix::fs::unlinkat(&dir, name.to_string(), rustix::fs::AtFlags::empty()) {
            Err(Errno::NOENT) => Ok(()),
            other => Ok(other?),
        }
    }
}

/// Reads parts of several slots in one call, where the kernel can. Returns the numbers of those that were passed to `f`.
pub fn read_together(
    dirs: &SlotDirs,
    parts: &[(Slot, FilePart)],
    f: &mut dyn FnMut(usize, io::Result<&[u8]>),
) -> Vec<usize> {
    let dir = |i: usize| dirs[parts[i].0.index()].as_ref()?.on_files();
    let reads: Vec<FileRead> = (0..parts.len()).filter_map(|i| dir(i)?.aligned_read(i, &parts[i].1).ok()).collect();
    let mut done = Vec::new();
    let Some(any) = reads.first().and_then(|read| dir(read.part)) else { return done };
    any.reads.read_of_several_slots(&reads, &mut |i, blocks| {
        if let (Some(dir), Ok(blocks)) = (dir(i), blocks) {
            done.push(i);
            f(i, Ok(dir.bytes_of(&parts[i].1, blocks)));
        }
    });
    done
}

/// Allocates or punches a range. A signal to the thread may interrupt that: then it begins again.
fn fallocate(fd: impl AsFd, flags: FallocateFlags, offset: u64, len: u64) -> rustix::io::Result<()> {
    retry_on_intr(|| rustix::fs::fallocate(&fd, flags, offset, len))
}

/// Whether a range was never written, so that it reads as zeros. False on a file system that cannot tell.
fn is_hole(fd: &OwnedFd, offset: u64, len: usize) -> bool {
    match rustix::fs::seek(fd, SeekFrom::Data(offset)) {
        Ok(data) => data >= offset + len as u64,
        Err(e) => e == Errno::NXIO,
    }
}

const DIRECTORY: OFlags = OFlags::RDONLY.union(OFlags::DIRECTORY).union(OFlags::CLOEXEC);

fn open_dir(path: &Path) -> rustix::io::Result<OwnedFd> {
    rustix::fs::open(path, DIRECTORY, Mode::empty())
}

/// Makes a directory's entries durable.
pub fn sync_dir(path: &Path) -> io::Result<()> {
    File::open(path)?.sync_all()
}

/// Writes all of `bytes`, durably (`RWF_DSYNC`).
pub fn write_durably(fd: impl AsFd, bytes: &[u8], offset: u64) -> io::Result<()> {
    write_whole(fd, bytes, offset, ReadWriteFlags::DSYNC)
}

fn write_whole(fd: impl AsFd, bytes: &[u8], offset: u64, flags: ReadWriteFlags) -> io::Result<()> {
    write_slices(fd, &mut [io::IoSlice::new(bytes)], offset, flags)
}

fn write_slices(
    fd: impl AsFd,
    mut slices: &mut [io::IoSlice<'_>],
    mut offset: u64,
    flags: ReadWriteFlags,
) -> io::Result<()> {
    while slices.iter().any(|s| !s.is_empty()) {
        match rustix::io::pwritev2(&fd, slices, offset, flags) {
            Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
            Ok(n) => {
                io::IoSlice::advance_slices(&mut slices, n);
                offset += n as u64;
            }
            Err(Errno::INTR) => (),
            Err(e) => return Err(e.into()),
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::engine::disk::timed_reads;

    fn dir() -> (tempfile::TempDir, FileDir) {
        let temp = tempfile::tempdir_in(env!("CARGO_MANIFEST_DIR")).unwrap();
        let dir =
            FileDir::new(temp.path().to_path_buf(), 4096, false, TimedReads::new(&timed_reads::ReadPool::new(true)));
        (temp, dir)
    }

    #[test]
    #[allow(unsafe_code, reason = "the standard library sends no signals")]
    fn an_allocation_goes_on_after_signals() {
        unsafe extern "C" {
            fn signal(number: i32, handler: extern "C" fn(i32)) -> usize;
            fn pthread_self() -> usize;
            fn pthread_kill(thread: usize, number: i32) -> i32;
        }
        extern "C" fn nothing(_: i32) {}
        let number = rustix::process::Signal::USR1.as_raw();
        // SAFETY: the handler does nothing, and no other test uses the signal.
        let own = unsafe {
            signal(number, nothing);
            pthread_self()
        };
        // Memory gives up an allocation when a signal comes.
        let file = rustix::fs::memfd_create("quorate-test", rustix::fs::MemfdFlags::CLOEXEC).unwrap();
        std::thread::scope(|scope| {
            scope.spawn(|| {
                for _ in 0..300 {
                    // SAFETY: the thread lives until this scope ends.
                    unsafe { pthread_kill(own, number) };
                    crate::waits::let_time_pass(Duration::from_micros(100));
                }
            });
            fallocate(&file, FallocateFlags::empty(), 0, 32 << 20).unwrap();
        });
    }

    #[test]
    fn bytes_are_read_as_written_at_any_offset() {
        let (_temp, dir) = dir();
        let bytes: Vec<u8> = (0..3 << 20).map(|i| (i / 7) as u8).collect();
        dir.write_at(FileName::Segment(1), 4096, &bytes).unwrap();
        for (at, len) in [(4096, 10), (5000, 1 << 20), (4096, bytes.len()), (100_000, 2 << 20)] {
            assert!(dir.read(FileName::Segment(1), at as u64, len).unwrap() == bytes[at - 4096..at - 4096 + len]);
        }
        assert_eq!(dir.read(FileName::Segment(1), 4096 + bytes.len() as u64 - 30, 100).unwrap().len(), 30);
        assert_eq!(dir.list().unwrap(), vec![FileName::Segment(1)]);
    }

    #[test]
    fn write_many_writes_each_range_and_a_hole_reads_as_zeros() {
        let (_temp, dir) = dir();
        let name = FileName::Segment(3);
        dir.allocate(name, 0, 8 << 20).unwrap();
        let owned: Bytes = {
            let bytes: Vec<u8> = (0..1 << 20).map(|i| (i / 5) as u8).collect();
            dir.write_at(name, 2 << 20, &bytes).unwrap();
            dir.read_owned(name, 2 << 20, 1 << 20).unwrap()
        };
        // Bytes that are not aligned in memory, and longer than one call writes.
        let unaligned = [&owned[8..4104], &owned[..], &owned[..]].concat();
        let (half, rest) = owned.split_at(1 << 19);
        dir.write_many(name, &[(3 << 20, half), ((3 << 20) + (1 << 19), rest), (4 << 20, &owned)]).unwrap();
        assert!(dir.read(name, 3 << 20, 2 << 20).unwrap() == [&owned[..], &owned[..]].concat());
        dir.punch(name, 3 << 20, 2 << 20).unwrap();
        dir.write_many(name, &[(0, &owned), (5 << 20, &unaligned[..(2 << 20) - 4096])]).unwrap();
        assert!(dir.read(name, 0, 1 << 20).unwrap() == owned);
        assert!(dir.read(name, 5 << 20, (2 << 20) - 4096).unwrap() == unaligned[..(2 << 20) - 4096]);
        let scanned = |at: u64, len: usize| {
            let mut all = Vec::new();
            dir.scan(name, at, len, &mut |bytes| all = bytes.to_vec()).unwrap();
            all
        };
        assert!(scanned(2 << 20, 1 << 20) == owned && scanned((2 << 20) + 10, 100) == owned[10..110]);
        assert!(scanned(3 << 20, 1 << 20).iter().all(|b| *b == 0));
        assert_eq!((scanned(1 << 20, (1 << 20) + 4096).len(), scanned(9 << 20, 4096).len()), ((1 << 20) + 4096, 0));
        assert_eq!(dir.read_owned(name, (8 << 20) - 4096, 8192).unwrap().len(), 4096);
        // Several frames in one call, with the file's end among them.
        dir.write_at(name, 8 << 20, &owned[..4096]).unwrap();
        let frames = dir.read_frames(name, 5 << 20, 5).unwrap();
        assert_eq!(frames.iter().map(Bytes::len).collect::<Vec<_>>(), [1 << 20, 1 << 20, 1 << 20, 4096, 0]);
        assert!(frames[0] == unaligned[..1 << 20] && frames[3] == owned[..4096]);
        assert!(dir.read_frames(FileName::Segment(4), 0, 2).is_err());
    }

    #[test]
    fn without_direct_io_a_reopened_file_is_read_from_the_disk() {
        let temp = tempfile::tempdir_in(env!("CARGO_MANIFEST_DIR")).unwrap();
        let dir =
            FileDir::new(temp.path().to_path_buf(), 4096, true, TimedReads::new(&timed_reads::ReadPool::new(true)));
        let name = FileName::Segment(0);
        dir.write_at(name, 0, &[7; 64 << 10]).unwrap();
        // A read cannot tell: even one that may not wait fills the cache, and a fast disk answers before it returns.
        #[allow(unsafe_code, reason = "the standard library cannot ask the page cache")]
        let is_cached = || {
            let (fd, mut is_there) = (dir.open(name, false).unwrap(), 0);
            let map = memmap2::MmapOptions::new().len(1).map_raw_read_only(&*fd).unwrap();
            // SAFETY: the mapping has one page, and the answer has one byte for it.
            assert_eq!(unsafe { libc::mincore(map.as_mut_ptr().cast(), 1, &mut is_there) }, 0);
            is_there & 1 == 1
        };
        assert!(is_cached(), "data that was just written is in the page cache");
        // The kernel keeps a page that it is using just then.
        let is_dropped = || {
            dir.read_anew();
            !is_cached()
        };
        crate::waits::until_or(is_dropped, || "reopening the file drops its data from the page cache");
        assert_eq!(dir.read(name, 0, 4096).unwrap(), [7; 4096]);
    }

    #[test]
    fn open_descriptors_are_bounded_whatever_the_number_of_files() {
        const PGS: u64 = 6554;
        let (temp, dir) = dir();
        let open = || {
            let links = std::fs::read_dir("/proc/self/fd").unwrap().map(|fd| std::fs::read_link(fd.unwrap().path()));
            links.flatten().filter(|to| to.starts_with(temp.path())).count()
        };
        let mut most = 0;
        for pg in 0..PGS {
            std::fs::write(temp.path().join(FileName::Segment(pg).to_string()), (pg + 1).to_le_bytes()).unwrap();
        }
        // A descriptor that is in use stays open while others are closed, and each file is opened again when it is
        // needed.
        let held = dir.open(FileName::Segment(0), false).unwrap();
        for i in 0..2 * PGS {
            let pg = i * 4099 % PGS;
            assert_eq!(dir.read(FileName::Segment(pg), 0, 8).unwrap(), (pg + 1).to_le_bytes());
            if i % 64 == 0 {
                most = most.max(open());
            }
        }
        // Two more than the limit: the one in use, and the directory.
        assert!(most > FILES_MAX / 2 && most <= FILES_MAX + 2, "{most} descriptors");
        assert_eq!(rustix::fs::fstat(&held).unwrap().st_size, 8);
    }

    #[test]
    fn a_claim_is_created_exclusively() {
        let (_temp, dir) = dir();
        dir.create_new(FileName::Claim(4)).unwrap();
        assert_eq!(dir.create_new(FileName::Claim(4)).unwrap_err().kind(), io::ErrorKind::AlreadyExists);
        assert_eq!(dir.read(FileName::Claim(5), 0, 10).unwrap_err().kind(), io::ErrorKind::NotFound);
        dir.remove(FileName::Claim(4)).unwrap();
        dir.remove(FileName::Claim(4)).unwrap();
    }

    #[test]
    fn allocating_too_much_of_the_free_space_is_refused_and_takes_nothing() {
        let (temp, dir) = dir();
        let e = dir.allocate(FileName::Segment(0), 0, 1 << 60).unwrap_err();
        assert_eq!(e.kind(), io::ErrorKind::StorageFull);
        assert_eq!(temp.path().join("seg-00000000").metadata().unwrap().len(), 0);
        dir.allocate(FileName::Segment(0), 0, SPACE_LEAST).unwrap();
    }

    #[test]
    fn allocated_space_reads_as_zeros() {
        let (_temp, dir) = dir();
        dir.allocate(FileName::Segment(0), 1 << 20, 1 << 20).unwrap();
        assert_eq!(dir.read(FileName::Segment(0), (2 << 20) - 4096, 8192).unwrap(), [0; 4096]);
        dir.flush(FileName::Segment(0)).unwrap();
    }
}
