//! The calls that read and change the contents of files.

use crate::base::bugs::seeded_bug;
use crate::mount::error::CallError;
use crate::mount::file_system::{FileSystem, WriteTimes};
use crate::mount::write_queue::{PendingWrite, len_after};
use crate::store::error::StoreError;
use crate::store::raw::{BlockMap, FileChange, RawFile};
use crate::volume::commit::PageCommit;
use crate::volume::view::View;
use fuser::Errno;
use std::ops::Range;
use std::sync::atomic::Ordering;

/// Writes wait in memory until they have this many bytes of log, so that those before an fsync share its disk write.
const UNSENT_MAX: u64 = 256 << 10;
/// The time of a file's last write is stored this often, in nanoseconds, and when the file is closed.
const TIME_LAG_MAX: u128 = 1_000_000_000;
/// Blocks that one commit of `fallocate` makes.
const ALLOCATED_MAX: u64 = 256;

impl FileSystem {
    fn contents(&self, view: View, number: u64) -> Result<RawFile, StoreError> {
        let state = view.lsn();
        if let Some(map) = self.block_maps.get(number, state) {
            return Ok(RawFile::with_map(view, map));
        }
        let file = self.raw.file(view, number)?;
        self.block_maps.keep(number, state, file.map());
        Ok(file)
    }

    /// The blocks that hold some bytes.
    fn blocks_of(&self, offset: u64, len: u64) -> Result<Range<u64>, Errno> {
        let size = self.store.volume().page_size() as u64;
        let end = offset.checked_add(len).filter(|end| *end <= BlockMap::LEN_MAX).ok_or(Errno::EFBIG)?;
        Ok(offset / size..end.div_ceil(size))
    }

    /// Reads up to `len` bytes.
    #[cfg(test)]
    pub fn read(&self, number: u64, offset: u64, len: usize) -> Result<Vec<u8>, CallError> {
        self.read_as(number, offset, len, false)
    }

    /// Reads up to `len` bytes. With `may_overwrite`, whole blocks are read so that overwriting them later logs only
    /// what changes.
    pub fn read_as(&self, number: u64, offset: u64, len: usize, may_overwrite: bool) -> Result<Vec<u8>, CallError> {
        let (view, queued) = self.with_queued(Some(number))?;
        let file = self.contents(view, number)?;
        let left = len_after(&queued, number, file.map().len()).saturating_sub(offset);
        let mut bytes = vec![0; left.min(len as u64) as usize];
        let volume = self.store.volume();
        let ahead = self.read_ahead.after(number, offset..offset + bytes.len() as u64, volume.page_size() as u64);
        // A simulated volume has no threads to prefetch with.
        if !volume.is_driven() {
            file.start_prefetch(ahead);
        }
        let size = volume.page_size() as u64;
        if may_overwrite && (offset | bytes.len() as u64).is_multiple_of(size) && !self.redo_logs.has(number) {
            file.read_for_overwrite(offset / size, &mut bytes)?;
        } else {
            file.read_at(offset, &mut bytes)?;
        }
        for write in &queued {
            write.copy_into(offset, &mut bytes);
        }
        Ok(bytes)
    }

    /// Appends one commit behind the queue.
    fn change(&self, number: u64, change: FileChange<'_>) -> Result<(), CallError> {
        let changes = [(number, change)];
        let commit = self.after_queue(|| self.raw.append(&changes))?;
        self.send_if_due(&commit);
        Ok(())
    }

    /// Begins the write to the disks once enough log waits for it.
    pub(super) fn send_if_due(&self, commit: &PageCommit) {
        if commit.lsn().0 >= self.sent.load(Ordering::Relaxed) + UNSENT_MAX {
            self.sent.store(commit.lsn().0, Ordering::Relaxed);
            commit.send();
        }
    }

    pub(super) fn writing<'b>(&self, number: u64, offset: u64, bytes: &'b [u8]) -> FileChange<'b> {
        FileChange::Write { offset, bytes, is_redo: self.redo_logs.has(number) }
    }

    /// Brings the blocks that a write must read into the cache, and counts those that are new.
    fn prepare(&self, number: u64, offset: u64, len: usize) -> Result<u64, CallError> {
        let written = self.blocks_of(offset, len as u64)?;
        let volume = self.store.volume();
        let count = |map: BlockMap| map.len().div_ceil(volume.page_size() as u64);
        let all = written.end - written.start;
        if self.block_maps.get(number, volume.appended()).is_some_and(|map| count(map) <= written.start) {
            self.check_running()?;
            return Ok(all);
        }
        let file = self.contents(self.newest()?, number)?;
        let size = volume.page_size() as u64;
        if !self.redo_logs.has(number) {
            // Load partly written blocks now. Reading them under the store's lock would make all writers wait for the
            // disk.
            for end in [offset, offset + len as u64] {
                if !end.is_multiple_of(size) {
                    file.load(end / size)?;
                }
            }
        }
        Ok(all - file.count_allocated(written)?)
    }

    /// Writes all bytes or none. `drops_privileges` takes the set-user-id and set-group-id bits from the file.
    ///
    /// The write is queued only if space can be set aside for it. Otherwise it is appended, so that its caller gets the error.
    pub fn write(&self, number: u64, offset: u64, bytes: &[u8], drops_privileges: bool) -> Result<(), CallError> {
        let written = self.blocks_of(offset, bytes.len() as u64)?;
        // A redo log may have to be read after all. In the queue a lost page of it would hold up all files.
        let may_wait = self.queue.is_open() && !bytes.is_empty() && !self.redo_logs.has(number);
        if may_wait && self.quota.take(self.prepare(number, offset, bytes.len())?) {
            self.note_write(number, drops_privileges)?;
            if self.queue.offer(
                self.store.volume(),
                PendingWrite { file: number, offset, bytes: bytes.into() },
                written,
            ) {
                return Ok(());
            }
        }
        self.write_now(number, offset, bytes, drops_privileges)
    }

    /// Like `write`, but bypasses the queue, for a write that is synced at once.
    pub fn write_now(&self, number: u64, offset: u64, bytes: &[u8], drops_privileges: bool) -> Result<(), CallError> {
        self.commit_queue()?;
        let new = self.prepare(number, offset, bytes.len())?;
        self.quota.admit(&self.raw, new)?;
        self.note_write(number, drops_privileges)?;
        seeded_bug!(WriteInParts: self.change(number, self.writing(number, offset, &bytes[..1]))?);
        seeded_bug!(LengthAhead: self.set_len(number, self.stat(number)?.len.max(offset + bytes.len() as u64))?);
        self.change(number, self.writing(number, offset, bytes))
    }

    fn note_write(&self, number: u64, drops_privileges: bool) -> Result<(), CallError> {
        let now = self.now();
        if let Some(times) = self.written.lock().get_mut(&number).filter(|t| t.stored.abs_diff(now) < TIME_LAG_MAX) {
            times.last = now;
            return Ok(());
        }
        self.set_attributes(number, |attributes| {
            (attributes.mtime, attributes.ctime) = (now, now);
            if drops_privileges {
                let group = if attributes.mode & libc::S_IXGRP == 0 { 0 } else { libc::S_ISGID };
                attributes.mode &= !(libc::S_ISUID | group);
            }
        })?;
        self.written.lock().insert(number, WriteTimes { last: now, stored: now });
        Ok(())
    }

    /// Stores the time of the file's last write.
    pub fn close(&self, number: u64) -> Result<(), CallError> {
        let Some(times) = self.written.lock().get(&number).copied() else { return Ok(()) };
        if times.last != times.stored {
            self.update(|txn| self.change_in(txn, number, |_| ()))?;
        }
        let mut written = self.written.lock();
        // Another descriptor may have written meanwhile.
        if written.get(&number).is_some_and(|newest| newest.last == times.last) {
            written.remove(&number);
        }
        Ok(())
    }

    pub fn set_len(&self, number: u64, len: u64) -> Result<(), CallError> {
        self.change(number, FileChange::SetLen(len))
    }

    /// Gives pages to the holes among some bytes. They count as used from now on, so that other files cannot take their
    /// space.
    pub fn allocate(&self, number: u64, offset: u64, len: u64) -> Result<(), CallError> {
        let wanted = self.blocks_of(offset, len)?;
        self.commit_queue()?;
        // This also bounds the time that counting the holes takes.
        if wanted.end - wanted.start > self.quota.measure(self.store.volume()).pages {
            return Err(Errno::ENOSPC.into());
        }
        let allocated = self.contents(self.newest()?, number)?.count_allocated(wanted.clone())?;
        let new = wanted.end - wanted.start - allocated;
        self.quota.admit(&self.raw, new)?;
        self.note_write(number, false)?;
        let block_size = self.store.volume().page_size() as u64;
        for from in wanted.clone().step_by(ALLOCATED_MAX as usize) {
            let to = wanted.end.min(from + ALLOCATED_MAX);
            self.change(number, FileChange::Allocate { len: (offset + len).min(to * block_size), blocks: from..to })?;
        }
        Ok(())
    }
}
