//! A slot's directory on a real file system, with direct I/O where the system has it.
//!
//! Its calls block for as long as the disk does, unless they say otherwise. The log writes of an open volume go through
//! `slot::real`.

mod directory;
pub(crate) mod epoch_lock;
pub(crate) mod open_files;
mod quota;
pub(crate) mod reader_holds;
mod sectors;
#[cfg(test)]
mod tests;

use crate::base::clock;
use crate::base::locks::Mutex;
use crate::base::lsn::format;
use crate::base::lsn::{Slot, SlotSet};
use crate::engine::disk::buffers::{CHUNK, in_huge_pages, with_buffer, zeros};
use crate::engine::disk::file::directory::Above;
use crate::engine::disk::file::open_files::OpenFiles;
use crate::engine::disk::limits::ProcessLimits;
use crate::engine::disk::mount::mount_of;
use crate::engine::disk::owner::Owner;
use crate::engine::disk::slot_disks::SlotDisks;
use crate::engine::disk::timed_dir::READ_MAX;
use crate::engine::disk::{ALLOCATION_STEP_MIN, SlotDir, SlotSite};
use crate::engine::format::file_name::FileName;
use crate::os::{self, WriteMode};
use bytes::Bytes;
use rustix::fs::{AtFlags, OFlags};
use rustix::io::Errno;
use std::fs::File;
use std::io;
use std::num::NonZeroU64;
use std::ops::Range;
use std::os::fd::{AsFd, OwnedFd};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

/// A slot's directory on a real file system.
pub struct FileDir {
    pub path: PathBuf,
    /// The block size of direct I/O, in bytes.
    block: usize,
    /// True if files are opened without O_DIRECT, which tmpfs refuses (`allow_volatile`).
    buffered: bool,
    /// True if file data goes through the page cache, whether or not O_DIRECT is set.
    cached: AtomicBool,
    sectors: sectors::Sectors,
    quota: quota::QuotaMargin,
    /// The slot's directory, held open so that an operation finishes there even if the directory is replaced.
    held: Mutex<Option<Arc<OwnedFd>>>,
    /// The directory in which a missing slot directory will be created, held open since [`SlotDir::site`] examined it.
    above: Mutex<Option<Above>>,
    files: Mutex<OpenFiles>,
    pub meter: IoMeter,
    limits: Arc<ProcessLimits>,
    /// True once the volume is open. Jobs then wait indefinitely for a file descriptor.
    pub waits_for_descriptors: AtomicBool,
    /// When a wait for a file descriptor last timed out.
    descriptor_timed_out_at: Mutex<Option<Instant>>,
    /// A lock shared by the volume's slots, so that they take turns punching. An append needs four slots that are not
    /// blocked.
    pub punching: Arc<Mutex<()>>,
    /// The slots whose names may appear beside this one's.
    pub neighbors: SlotSet,
    /// The slot, and where to record its disks.
    pub disks: Option<(Slot, Arc<SlotDisks>)>,
    /// The mode of new files.
    pub mode: AtomicU32,
    /// The volume's owner.
    pub owner: OnceLock<Owner>,
    /// True if log writes to the segment that was zeroed last can share a flush with other slots.
    pub shares_flushes: AtomicBool,
    /// True once the directory is closed, after which no file is opened.
    closed: AtomicBool,
    /// See [`SlotDir::set_failed`].
    has_failed: AtomicBool,
}

/// A punch waits this long for another slot's punch to end. After that it goes ahead, because the other slot may hang.
const PUNCH_LOCK_TIMEOUT: Duration = Duration::from_millis(20);
/// The longest pause after a punch. Without this limit, punching on a slow disk would never keep up with the freed log.
const PUNCH_PAUSE_MAX: Duration = Duration::from_millis(20);
/// A punch that took at most this long freed little or nothing, and is not followed by a pause.
const PUNCH_SHORT: Duration = Duration::from_micros(100);

/// Counts the calls and bytes of one slot.
#[derive(Debug, Default)]
pub struct IoMeter {
    /// The number of calls that write, sync, allocate, punch, create or remove, including those through io_uring.
    pub writes: AtomicU64,
    pub bytes_written: AtomicU64,
    pub bytes_read: AtomicU64,
    /// The number of punches that the file system refused.
    pub punches_refused: AtomicU64,
    /// The free bytes of the file system after the slot's last allocation. A full disk is stored as 1, because 0 means
    /// that nothing was allocated yet.
    pub disk_free: AtomicU64,
}

impl IoMeter {
    pub fn count_writes(&self, calls: u64, bytes: u64) {
        self.writes.fetch_add(calls, Ordering::Relaxed);
        self.bytes_written.fetch_add(bytes, Ordering::Relaxed);
    }
}

impl FileDir {
    /// Either the slot's directory or its AZ must exist. In the latter case the first write creates the directory.
    pub fn new(path: PathBuf, block: usize, buffered: bool, limits: Arc<ProcessLimits>) -> FileDir {
        FileDir {
            path,
            block,
            buffered,
            cached: AtomicBool::new(buffered),
            sectors: sectors::Sectors::default(),
            quota: quota::QuotaMargin::default(),
            held: Mutex::default(),
            above: Mutex::default(),
            files: Mutex::default(),
            meter: IoMeter::default(),
            limits,
            waits_for_descriptors: AtomicBool::new(false),
            descriptor_timed_out_at: Mutex::default(),
            punching: Arc::default(),
            neighbors: SlotSet::ALL,
            disks: None,
            mode: AtomicU32::new(0o600),
            owner: OnceLock::new(),
            shares_flushes: AtomicBool::new(false),
            closed: AtomicBool::new(false),
            has_failed: AtomicBool::new(false),
        }
    }

    /// Closes the directory and its files for good, so that the disk can be unmounted. Waits until `deadline` at most
    /// for calls that still use a file.
    pub fn close(&self, deadline: Instant) {
        self.closed.store(true, Ordering::SeqCst);
        self.close_files(deadline);
    }

    fn close_files(&self, deadline: Instant) {
        let (held, above) = (self.held.lock().take(), self.above.lock().take());
        drop(above);
        let mut open = self.files.lock().take_all();
        open.extend(held);
        while open.iter().any(|fd| Arc::strong_count(fd) > 1) && clock::now() < deadline {
            clock::sleep(Duration::from_millis(1));
        }
    }

    pub fn check_not_closed(&self) -> io::Result<()> {
        if self.closed.load(Ordering::SeqCst) { Err(io::Error::other("the volume is closed")) } else { Ok(()) }
    }

    /// Drops a range from the page cache, so that a check for damage reads the disk. The kernel keeps dirty pages.
    fn drop_cached(&self, fd: &OwnedFd, offset: u64, len: usize) -> io::Result<()> {
        if self.cached.load(Ordering::Relaxed) {
            let len = NonZeroU64::new(len as u64);
            os::file::drop_cache(fd, offset, len)?;
        }
        Ok(())
    }

    /// Reads the blocks that cover a range in one call, and passes the range's bytes to `f`.
    fn read_blocks(
        &self,
        fd: &OwnedFd,
        block: usize,
        offset: u64,
        len: usize,
        f: &mut dyn FnMut(&[u8]),
    ) -> io::Result<()> {
        let head = (offset % block as u64) as usize;
        with_buffer((head + len).next_multiple_of(block), |buffer| {
            let got = rustix::io::pread(fd, &mut *buffer, offset - head as u64)?.saturating_sub(head).min(len);
            self.meter.bytes_read.fetch_add(got as u64, Ordering::Relaxed);
            f(&buffer[head..head + got]);
            Ok(())
        })
    }

    /// Whether direct I/O can write the bytes without copying them to an aligned buffer.
    fn is_aligned(&self, bytes: &[u8]) -> bool {
        bytes.as_ptr().addr().is_multiple_of(self.block) && bytes.len().is_multiple_of(self.block)
    }

    /// Writes `bytes` at `offset`, padded to a whole block. A write to a segment is not padded if it consists of small
    /// (512-byte) blocks.
    fn write(&self, (name, fd): (FileName, &OwnedFd), offset: u64, bytes: &[u8], mode: WriteMode) -> io::Result<()> {
        if matches!(name, FileName::Segment(_)) && self.are_small_blocks(offset, bytes.len()) {
            self.meter.count_writes(1, bytes.len() as u64);
            return self.write_small_blocks(fd, offset, bytes, mode);
        }
        self.write_chunks(fd, offset, bytes, mode)
    }

    /// How many bytes of a superblock must be written. Trailing blocks of zeros are skipped if the file already has
    /// zeros there, or if allocating the space provides them. After any error the full length is written, so that a bad
    /// sector is rewritten too.
    fn len_to_write(&self, name: FileName, fd: &OwnedFd, offset: u64, bytes: &[u8]) -> usize {
        let used = bytes.iter().rposition(|byte| *byte != 0).map_or(0, |last| (last + 1).next_multiple_of(self.block));
        // Only ext4 and xfs are known to make newly allocated space durable together with the next write.
        let is_known = || os::file_system::gains_from_zeroing(fd).is_ok_and(|is_known| is_known);
        if used == 0 || used >= bytes.len() || self.cached.load(Ordering::Relaxed) || !is_known() {
            return bytes.len();
        }
        let is_new = rustix::fs::fstat(fd).is_ok_and(|stat| stat.st_size as u64 <= offset);
        if is_new && os::file::allocate(fd, offset, bytes.len() as u64).is_err() {
            return bytes.len();
        }
        match self.read(name, offset + used as u64, bytes.len() - used) {
            Ok(rest) if rest == bytes[used..] => used,
            _ => bytes.len(),
        }
    }

    fn write_chunks(&self, fd: &OwnedFd, offset: u64, bytes: &[u8], mode: WriteMode) -> io::Result<()> {
        for (i, chunk) in bytes.chunks(CHUNK).enumerate() {
            let at = offset + (i * CHUNK) as u64;
            let len = chunk.len().next_multiple_of(self.block);
            self.meter.count_writes(1, len as u64);
            if self.is_aligned(chunk) {
                write_all_at(fd, chunk, at, mode)?;
                continue;
            }
            with_buffer(len, |aligned| {
                aligned[..chunk.len()].copy_from_slice(chunk);
                aligned[chunk.len()..].fill(0);
                write_all_at(fd, aligned, at, mode)
            })?;
        }
        Ok(())
    }
}

impl SlotDir for FileDir {
    fn list(&self) -> io::Result<Vec<FileName>> {
        let dir = match self.open_directory() {
            // The slot's directory is missing. The slot counts as blank if its AZ exists. Otherwise the disk is not
            // mounted.
            Err(e) if e.kind() == io::ErrorKind::NotFound => return self.check_slot_may_be_made().map(|()| Vec::new()),
            other => other?,
        };
        let held = self.directory()?;
        let identity = |dir: &OwnedFd| rustix::fs::fstat(dir).map(|stat| (stat.st_dev, stat.st_ino));
        if identity(&held)? != identity(&dir)? {
            return Err(io::Error::new(io::ErrorKind::NotFound, "the slot's directory was replaced by another one"));
        }
        let mut names = Vec::new();
        os::file::list(dir, |name| names.extend(name.to_str().ok().and_then(FileName::parse)))?;
        names.sort_unstable();
        Ok(names)
    }

    fn site(&self) -> io::Result<SlotSite> {
        let site = |mount, exists| SlotSite { mount, exists, path: self.path.clone() };
        match self.directory() {
            Err(e) if e.kind() == io::ErrorKind::NotFound => {
                let above = self.open_above()?;
                let mount = mount_of(&above.dir, above.names)?;
                let old = self.above.lock().replace(above);
                drop(old);
                Ok(site(mount, false))
            }
            dir => Ok(site(mount_of(&*dir?, 0)?, true)),
        }
    }

    fn create_new(&self, name: FileName) -> io::Result<()> {
        let dir = self.directory_or_new()?;
        self.with_descriptor(self.descriptor_timeout(), || self.create_file(&dir, name, OFlags::WRONLY)).map(drop)
    }

    fn read(&self, name: FileName, offset: u64, len_max: usize) -> io::Result<Vec<u8>> {
        let fd = self.open(name, false)?;
        let is_sector = len_max as u64 <= format::SMALL_BLOCK && os::file_system::direct_io(&fd) == sectors::SMALL;
        let block = if is_sector { format::SMALL_BLOCK as usize } else { self.block };
        let mut bytes = Vec::new();
        while bytes.len() < len_max {
            let (before, want) = (bytes.len(), (len_max - bytes.len()).min(CHUNK));
            self.read_blocks(&fd, block, offset + before as u64, want, &mut |read| bytes.extend_from_slice(read))?;
            if bytes.len() < before + want {
                break;
            }
        }
        Ok(bytes)
    }

    fn read_with(&self, name: FileName, offset: u64, len: usize, f: &mut dyn FnMut(&[u8])) -> io::Result<()> {
        // The wait for a descriptor ends before the reader's own, so that the reader learns the cause.
        let fd = self.open_within(name, false, READ_MAX / 2)?;
        match self.read_blocks(&fd, self.block, offset, len, f) {
            // Read only the sectors that cover the range, because a power cut can tear the next one on all slots.
            Err(_) if self.lies_on_small_sectors(&fd) => {
                self.read_blocks(&fd, format::SMALL_BLOCK as usize, offset, len, f)
            }
            done => done,
        }
    }

    fn has_small_sectors(&self, name: FileName) -> bool {
        let fd = self.files.lock().get(name);
        fd.is_some_and(|fd| self.lies_on_small_sectors(&fd))
    }

    fn on_files(&self) -> Option<&FileDir> {
        Some(self)
    }

    fn scan(&self, name: FileName, offset: u64, len_max: usize, f: &mut dyn FnMut(&[u8])) -> io::Result<()> {
        let fd = self.open(name, false)?;
        if is_hole(&fd, offset, len_max) {
            f(&[]);
            return Ok(());
        }
        self.drop_cached(&fd, offset, len_max)?;
        self.read_blocks(&fd, self.block, offset, len_max, f)
    }

    fn read_owned(&self, name: FileName, offset: u64, len_max: usize) -> io::Result<Bytes> {
        let fd = self.open(name, false)?;
        if !offset.is_multiple_of(self.block as u64) || !len_max.is_multiple_of(self.block) {
            return self.read(name, offset, len_max).map(Bytes::from);
        }
        self.drop_cached(&fd, offset, len_max)?;
        let small = || memmap2::MmapOptions::new().len(len_max).populate().map_anon();
        let mut map = if len_max > CHUNK { in_huge_pages(len_max)? } else { small()? };
        let got = rustix::io::pread(&fd, &mut map[..len_max], offset)?;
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
        let frame_at = |i: usize| {
            if got >= (i + 1) * frame {
                return Ok(read.slice(i * frame..(i + 1) * frame));
            }
            // The read was short: the file ends before this frame does, or has a bad sector.
            self.read_owned(name, offset + (i * frame) as u64, frame)
        };
        (0..count).map(frame_at).collect()
    }

    fn holes(&self, name: FileName, range: Range<u64>, limit: usize) -> io::Result<Vec<Range<u64>>> {
        // An open checks all segments for holes, so a file opened for this check is not kept open.
        let open = self.files.lock().get(name);
        let fd = match open {
            Some(fd) => fd,
            None => Arc::new(self.with_descriptor(self.descriptor_timeout(), || self.open_file(name, false))?),
        };
        let mut holes = Vec::new();
        let mut at = range.start;
        while holes.len() < limit {
            // The space past the end of the file counts as a hole.
            let from = os::file::next_hole(&fd, at)?.unwrap_or(at);
            if from >= range.end {
                break;
            }
            at = os::file::next_data(&fd, from)?.unwrap_or(range.end).min(range.end);
            holes.push(from..at);
        }
        Ok(holes)
    }

    fn has_holes(&self) -> io::Result<bool> {
        // Test hole punching past the end of the reserve file, where the test needs no disk space. That file holds no
        // data, so it does no harm if the truncation after the test is delayed.
        let fd = self.open(FileName::Reserve, true)?;
        let len = rustix::fs::fstat(&fd)?.st_size as u64;
        let at = len.next_multiple_of(4 * format::FRAME);
        rustix::fs::ftruncate(&fd, at + format::FRAME)?;
        let punched = os::file::punch(&fd, at, format::FRAME);
        let is_found = is_hole(&fd, at, format::FRAME as usize);
        rustix::fs::ftruncate(&fd, len)?;
        Ok(is_found && punched != Ok(false))
    }

    fn forget_fragments(&self) {
        self.forget_files(|name| matches!(name, FileName::Cold(_)));
    }

    fn write_unflushed(&self, name: FileName, offset: u64, bytes: &[u8]) -> io::Result<()> {
        self.write((name, &*self.open(name, true)?), offset, bytes, WriteMode::Unflushed)
    }

    fn write_many(&self, name: FileName, writes: &[(u64, &[u8])]) -> io::Result<()> {
        let fd = self.open(name, true)?;
        // Write adjacent aligned ranges in one system call, because after each call the thread has to wait until it is
        // scheduled again.
        let follows = |a: &(u64, &[u8]), b: &(u64, &[u8])| {
            a.0 + a.1.len() as u64 == b.0
                && b.0.is_multiple_of(self.block as u64)
                && self.is_aligned(a.1)
                && self.is_aligned(b.1)
        };
        for run in writes.chunk_by(follows) {
            let [(offset, bytes)] = run else {
                let mut slices: Vec<io::IoSlice<'_>> = run.iter().map(|(_, bytes)| io::IoSlice::new(bytes)).collect();
                let len: usize = run.iter().map(|(_, bytes)| bytes.len()).sum();
                self.meter.count_writes(1, len as u64);
                write_slices(&fd, &mut slices, run[0].0, WriteMode::Unflushed)?;
                continue;
            };
            self.write((name, &fd), *offset, bytes, WriteMode::Unflushed)?;
        }
        self.meter.count_writes(1, 0);
        Ok(os::file::sync_data(&fd)?)
    }

    fn write_at(&self, name: FileName, offset: u64, bytes: &[u8]) -> io::Result<()> {
        let fd = self.open(name, true)?;
        let len =
            if matches!(name, FileName::Epoch(_)) { self.len_to_write(name, &fd, offset, bytes) } else { bytes.len() };
        self.write((name, &fd), offset, &bytes[..len], WriteMode::Durable)
    }

    fn allocate(&self, name: FileName, offset: u64, len: u64) -> io::Result<()> {
        // Fail if the slot's directory is missing, because only formatting the slot may create it.
        self.directory()?;
        let fd = self.open(name, true)?;
        // `find_sectors` reads sysfs. Skip it for the reserve, which a full disk allocates in many small steps.
        if name != FileName::Reserve {
            self.find_sectors(&fd);
        }
        // If a file system has too little space for an allocation, it gives the file all that is left. Another slot on
        // the same disk would then get nothing. So refuse large allocations long before the disk is full, which keeps
        // both slots at about the same size.
        let disk = rustix::fs::fstatvfs(&fd)?;
        let free = disk.f_bavail.saturating_mul(disk.f_frsize);
        let is_too_long = len > ALLOCATION_STEP_MIN && len > free / 8;
        self.meter.disk_free.store(free.saturating_sub(if is_too_long { 0 } else { len }).max(1), Ordering::Relaxed);
        if is_too_long {
            // Succeed if the range is already allocated, so that repair works on a full disk too. Looking for a hole
            // moves the descriptor's file position, which is harmless because no call uses that position.
            let hole = os::file::next_hole(&fd, offset).ok().flatten().unwrap_or(offset);
            return if hole >= offset + len { Ok(()) } else { Err(io::ErrorKind::StorageFull.into()) };
        }
        self.meter.count_writes(1, 0);
        Ok(os::file::allocate(&fd, offset, len)?)
    }

    fn last_segment(&self) -> io::Result<Option<u64>> {
        match rustix::fs::statat(&*self.directory()?, FileName::LastSegment.to_string(), AtFlags::SYMLINK_NOFOLLOW) {
            Err(Errno::NOENT) => Ok(None),
            stat => Ok(Some(stat?.st_size as u64)),
        }
    }

    fn raise_last_segment(&self, number: u64) -> io::Result<()> {
        let (name, dir) = (FileName::LastSegment, self.directory_or_new()?);
        let known = self.last_segment()?;
        if known.is_none() {
            self.create_new(name)
                .or_else(|e| if e.kind() == io::ErrorKind::AlreadyExists { Ok(()) } else { Err(e) })?;
        }
        if known.unwrap_or(0) >= number {
            return Ok(());
        }
        let open = || Ok(os::file::open_in(&dir, &name.to_string(), OFlags::WRONLY | OFlags::CLOEXEC)?);
        let fd = self.with_descriptor(self.descriptor_timeout(), open)?;
        self.meter.count_writes(1, 1);
        // The byte is not zero, so that no program that copies the file takes it for a hole.
        write_all_at(&fd, b"\n", number - 1, WriteMode::Durable)
    }

    fn check_quota(&self, len: u64, frees_space: bool) -> io::Result<()> {
        let left = os::file_system::btrfs_quota_left(self.directory()?, quota::enough_for(len))?.unwrap_or(u64::MAX);
        if self.quota.allows(len, left, frees_space) { Ok(()) } else { Err(Errno::DQUOT.into()) }
    }

    fn zero(&self, name: FileName, offset: u64, len: usize, mode: WriteMode) -> io::Result<()> {
        let fd = self.open(name, false)?;
        if !os::file_system::gains_from_zeroing(&fd)? {
            return Err(io::ErrorKind::Unsupported.into());
        }
        self.find_flush_device(name, &fd)?;
        let zeros = zeros()?;
        for done in (0..len).step_by(zeros.len()) {
            let step = zeros.len().min(len - done);
            self.write_chunks(&fd, offset + done as u64, &zeros[..step], WriteMode::Unflushed)?;
        }
        match mode {
            WriteMode::Durable => Ok(os::file::sync_data(&fd)?),
            WriteMode::Unflushed => Ok(()),
        }
    }

    fn flush(&self, name: FileName) -> io::Result<()> {
        self.meter.count_writes(1, 0);
        Ok(os::file::sync_data(self.open(name, false)?)?)
    }

    fn drain(&self, name: FileName) -> io::Result<()> {
        let fd = self.open(name, false)?;
        self.meter.count_writes(1, 0);
        Ok(os::file::drain(&fd)?)
    }

    fn punch(&self, name: FileName, offset: u64, len: u64) -> io::Result<()> {
        let fd = self.open(name, false)?;
        self.meter.count_writes(1, 0);
        // A hung disk holds the punch lock forever, so after a timeout the other slots go on without it.
        let lock = self.punching.try_lock_for(PUNCH_LOCK_TIMEOUT);
        let begun = clock::now();
        let punched = os::file::punch(&fd, offset, len);
        drop(lock);
        if !punched? {
            // The punch was refused, so the range keeps its disk space until the whole file is removed.
            self.meter.punches_refused.fetch_add(1, Ordering::Relaxed);
            return Ok(());
        }
        // Pauses for as long as the punch took, so that log writes can take the file's lock.
        let took = clock::since(begun);
        if took > PUNCH_SHORT {
            clock::sleep(took.min(PUNCH_PAUSE_MAX));
        }
        Ok(())
    }

    fn check_writable(&self, name: FileName) -> io::Result<()> {
        let dir = self.directory()?;
        let open = || Ok(os::file::open_in(&dir, &name.to_string(), OFlags::RDWR | OFlags::CLOEXEC)?);
        match self.with_descriptor(self.descriptor_timeout(), open) {
            // The process may have dropped its privileges, and can still write through the files that it has open.
            Err(e) if e.kind() == io::ErrorKind::PermissionDenied => Ok(()),
            opened => opened.map(drop),
        }
    }

    fn read_anew(&self) {
        self.forget_files(|_| true);
    }

    fn reopen(&self) {
        let old = (self.held.lock().take(), self.above.lock().take());
        drop(old);
        self.sectors.forget();
        self.read_anew();
    }

    fn set_failed(&self, has_failed: bool) {
        self.has_failed.store(has_failed, Ordering::SeqCst);
        if has_failed {
            self.close_files(clock::now() + READ_MAX);
        }
    }

    fn follow_replacement(&self) -> bool {
        let identity = |dir: &OwnedFd| rustix::fs::fstat(dir).ok().map(|stat| (stat.st_dev, stat.st_ino));
        let Some(held) = self.held.lock().clone() else { return false };
        let is_replaced = self.open_directory().is_ok_and(|dir| identity(&dir) != identity(&held));
        if is_replaced {
            self.reopen();
        }
        is_replaced
    }

    fn remove(&self, name: FileName) -> io::Result<()> {
        self.meter.count_writes(1, 0);
        self.forget_files(|other| other == name);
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

/// Whether a range was never written, so that it reads as zeros. False on a file system that cannot tell.
fn is_hole(fd: &OwnedFd, offset: u64, len: usize) -> bool {
    os::file::next_data(fd, offset).is_ok_and(|data| data.is_none_or(|data| data >= offset + len as u64))
}

/// Makes a directory's entries durable.
pub fn sync_dir(path: &Path) -> io::Result<()> {
    File::open(path)?.sync_all()
}

fn write_all_at(fd: impl AsFd, bytes: &[u8], offset: u64, mode: WriteMode) -> io::Result<()> {
    write_slices(fd, &mut [io::IoSlice::new(bytes)], offset, mode)
}

fn write_slices(fd: impl AsFd, mut slices: &mut [io::IoSlice<'_>], mut offset: u64, mode: WriteMode) -> io::Result<()> {
    while slices.iter().any(|s| !s.is_empty()) {
        match os::file::write(&fd, slices, offset, mode) {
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
