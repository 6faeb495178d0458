//! Reads and writes blocks of 512 bytes, also on disks with larger sectors.

use crate::base::lsn::format::SMALL_BLOCK;
use crate::engine::disk::buffers::{CHUNK, with_buffer};
use crate::engine::disk::file::{FileDir, write_whole};
use crate::engine::disk::timed_reads::{FileRead, READ_MAX};
use crate::engine::format::file_name::FileName;
use crate::os::{self, DirectIo, WriteMode};
use parking_lot::Mutex;
use std::io;
use std::os::fd::OwnedFd;
use std::sync::atomic::{AtomicBool, Ordering};

pub(super) const SMALL: DirectIo = DirectIo::Aligned(SMALL_BLOCK as u32);

#[derive(Default)]
pub(super) struct Sectors {
    /// As the last allocation has found them.
    are_small: AtomicBool,
    /// Held while a larger sector is read, changed and written. Repair and the log can meet in one.
    rewriting: Mutex<()>,
}

impl Sectors {
    /// The slot may lie on another disk now.
    pub fn forget(&self) {
        self.are_small.store(false, Ordering::Relaxed);
    }
}

impl FileDir {
    pub(super) fn lies_on_small_sectors(&self, fd: &OwnedFd) -> bool {
        !self.buffered && os::file_system::direct_io(fd) == SMALL && os::file_system::has_small_sectors(fd)
    }

    pub(super) fn find_sectors(&self, segment: &OwnedFd) {
        self.sectors.are_small.store(self.lies_on_small_sectors(segment), Ordering::Relaxed);
    }

    /// Whether the end of the log is known to lie on sectors of 512 bytes. It makes no call that could hang.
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
        match self.splits_sector(offset, bytes.len()) {
            true => self.write_small_blocks(fd, offset, bytes, WriteMode::Durable),
            false => write_whole(fd, bytes, offset, WriteMode::Durable),
        }
    }

    /// Writes small blocks, and keeps the bytes that share a sector with them.
    pub(super) fn write_small_blocks(
        &self,
        fd: &OwnedFd,
        mut offset: u64,
        mut bytes: &[u8],
        mode: WriteMode,
    ) -> io::Result<()> {
        let sector = if self.lies_on_small_sectors(fd) { SMALL_BLOCK as usize } else { self.block };
        let _alone = self.sectors.rewriting.lock();
        while !bytes.is_empty() {
            let head = (offset % sector as u64) as usize;
            let begin = offset - head as u64;
            let (now, later) = bytes.split_at(bytes.len().min(CHUNK - head));
            let end = head + now.len();
            with_buffer(end.next_multiple_of(sector), |buffer| {
                for at in [head, end].into_iter().filter(|edge| edge % sector > 0).map(|edge| edge / sector * sector) {
                    read_or_zero(fd, &mut buffer[at..at + sector], begin + at as u64);
                }
                buffer[head..end].copy_from_slice(now);
                write_whole(fd, buffer, begin, mode)
            })?;
            offset += now.len() as u64;
            bytes = later;
        }
        Ok(())
    }

    /// Reads only the small sectors of a range, because a power cut may have torn the next one on all slots.
    pub(super) fn read_sectors(
        &self,
        name: FileName,
        offset: u64,
        len: usize,
        f: &mut dyn FnMut(&[u8]),
    ) -> io::Result<()> {
        let head = (offset % SMALL_BLOCK) as usize;
        let fd = self.open_within(name, false, READ_MAX)?;
        let whole = (head + len).next_multiple_of(SMALL_BLOCK as usize);
        let mut done = Ok(());
        self.reads.read(&[FileRead { part: 0, fd, offset: offset - head as u64, len: whole }], &mut |_, read| {
            done = read.map(|bytes| f(bytes.get(head..bytes.len().min(head + len)).unwrap_or_default()));
        });
        done
    }
}

/// A sector that fails twice has lost all its groups. Only a write of all of it lets repair bring them back.
fn read_or_zero(fd: &OwnedFd, sector: &mut [u8], offset: u64) {
    let mut read = || rustix::io::pread(fd, &mut *sector, offset);
    let len = read().or_else(|_| read()).unwrap_or(0);
    sector[len..].fill(0);
}
