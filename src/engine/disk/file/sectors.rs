//! Reads and writes blocks of 512 bytes, also on disks with larger sectors.

use crate::base::locks::Mutex;
use crate::base::lsn::format::SMALL_BLOCK;
use crate::engine::disk::block_size::StorageStack;
use crate::engine::disk::buffers::{CHUNK, with_buffer};
use crate::engine::disk::file::{FileDir, write_all_at};
use crate::os::{self, DirectIo, WriteMode};
use rustix::io::Errno;
use std::io;
use std::os::fd::OwnedFd;
use std::sync::atomic::{AtomicBool, Ordering};

pub(super) const SMALL: DirectIo = DirectIo::Aligned(SMALL_BLOCK as u32);

#[derive(Default)]
pub(super) struct Sectors {
    /// True if the disk on which log space was last allocated allows 512-byte blocks (I84).
    are_small: AtomicBool,
    /// This lock is held while a sector is read, changed and written back. A repair write and a log write can fall into
    /// the same sector.
    rewriting: Mutex<()>,
}

impl Sectors {
    /// Forgets the sector size, because the slot may have moved to another disk.
    pub fn forget(&self) {
        self.are_small.store(false, Ordering::Relaxed);
    }
}

impl FileDir {
    /// The storage stack below the file; `None` if the file does not support direct I/O in units of 512 bytes.
    fn stack_below(&self, fd: &OwnedFd) -> Option<StorageStack> {
        if self.buffered || os::file_system::direct_io(fd) != SMALL {
            return None;
        }
        Some(StorageStack::below(fd, SMALL))
    }

    pub(super) fn lies_on_small_sectors(&self, fd: &OwnedFd) -> bool {
        self.stack_below(fd).is_some_and(|stack| stack.reads_small_sectors())
    }

    pub(super) fn find_sectors(&self, segment: &OwnedFd) {
        let is_allowed = self.stack_below(segment).is_some_and(|stack| stack.check_small_blocks().is_ok());
        self.sectors.are_small.store(is_allowed, Ordering::Relaxed);
    }

    /// Whether the disk that holds the end of the log is known to allow 512-byte blocks. This function makes no call
    /// that could hang.
    pub fn appends_small_blocks(&self) -> bool {
        self.sectors.are_small.load(Ordering::Relaxed)
    }

    pub(super) fn are_small_blocks(&self, offset: u64, len: usize) -> bool {
        let ends = offset | len as u64;
        ends.is_multiple_of(SMALL_BLOCK) && !ends.is_multiple_of(self.block as u64)
    }

    /// Whether a log write may cover only a part of a sector.
    pub fn splits_sector(&self, offset: u64, len: usize) -> bool {
        self.are_small_blocks(offset, len) && !self.appends_small_blocks()
    }

    /// Writes groups from the log buffer, durably.
    pub fn write_log(&self, fd: &OwnedFd, offset: u64, bytes: &[u8]) -> io::Result<()> {
        if self.splits_sector(offset, bytes.len()) {
            self.write_sectors(fd, (offset, bytes), WriteMode::Durable, self.write_size_min(fd), Err)
        } else {
            write_all_at(fd, bytes, offset, WriteMode::Durable)
        }
    }

    /// Writes 512-byte blocks for a repair or a standby. The disk's sectors may be larger. If such a sector is
    /// unreadable, all groups in it are lost, and repair can restore them only by overwriting the whole sector.
    pub(super) fn write_small_blocks(
        &self,
        fd: &OwnedFd,
        offset: u64,
        bytes: &[u8],
        mode: WriteMode,
    ) -> io::Result<()> {
        let is_bad_sector = |e: &io::Error| matches!(Errno::from_io_error(e), Some(Errno::IO | Errno::NODATA));
        match self.write_sectors(fd, (offset, bytes), mode, self.write_size_min(fd), Err) {
            Err(e) if is_bad_sector(&e) && !self.appends_small_blocks() => {
                self.write_sectors(fd, (offset, bytes), mode, self.block, |e| {
                    if is_bad_sector(&e) { Ok(0) } else { Err(e) }
                })
            }
            written => written,
        }
    }

    fn write_size_min(&self, fd: &OwnedFd) -> usize {
        let takes_small = self.appends_small_blocks() || os::file_system::direct_io(fd) == SMALL;
        if takes_small { SMALL_BLOCK as usize } else { self.block }
    }

    /// Writes `bytes` at `offset` by rewriting the whole sectors that they touch. The other bytes of those sectors are
    /// read first and preserved. `on_error` handles a failure of that read.
    fn write_sectors(
        &self,
        fd: &OwnedFd,
        (mut offset, mut bytes): (u64, &[u8]),
        mode: WriteMode,
        sector: usize,
        on_error: impl Fn(io::Error) -> io::Result<usize>,
    ) -> io::Result<()> {
        let _lock = self.sectors.rewriting.lock();
        while !bytes.is_empty() {
            let head = (offset % sector as u64) as usize;
            let begin = offset - head as u64;
            let (chunk, rest) = bytes.split_at(bytes.len().min(CHUNK - head));
            let end = head + chunk.len();
            with_buffer(end.next_multiple_of(sector), |buffer| {
                for at in [head, end].into_iter().filter(|edge| edge % sector > 0).map(|edge| edge / sector * sector) {
                    let old = &mut buffer[at..at + sector];
                    let len = rustix::io::pread(fd, &mut *old, begin + at as u64).or_else(|e| on_error(e.into()))?;
                    old[len..].fill(0);
                }
                buffer[head..end].copy_from_slice(chunk);
                write_all_at(fd, buffer, begin, mode)
            })?;
            offset += chunk.len() as u64;
            bytes = rest;
        }
        Ok(())
    }
}
