//! The calls that read and change the contents of files.

use crate::base::bugs::seeded_bug;
use crate::mount::error::CallError;
use crate::mount::file_system::{FileSystem, WriteTimes};
use crate::mount::queue::{Written, len_after};
use crate::store::blocks::{Blocks, Detached, LEN_MAX};
use crate::store::edit::Edit;
use crate::store::error::StoreError;
use crate::store::file;
use crate::store::pages::ReadPages;
use crate::store::snapshot::TxnSnapshot;
use crate::volume::mtr::Mtr;
use fuser::Errno;
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::atomic::Ordering;

/// Writes wait in memory until they have this many bytes of log, so that those before an fsync share its disk write.
const UNSENT_MAX: u64 = 256 << 10;
/// The time of a file's last write is stored this often, in nanoseconds, and when the file is closed.
const TIME_LAG_MAX: u128 = 1_000_000_000;
/// Blocks that one commit of `fallocate` makes.
const ALLOCATED_MAX: u64 = 256;

/// The number of blocks that have no page.
fn holes(state: &TxnSnapshot, blocks: Blocks, among: Range<u64>) -> Result<u64, StoreError> {
    let end = blocks.len.div_ceil(state.page_size() as u64).clamp(among.start, among.end);
    let within = (among.start..end).map(|block| Ok(u64::from(blocks.page(state, block)?.is_none())));
    Ok(within.sum::<Result<u64, StoreError>>()? + among.end - end)
}

impl FileSystem {
    fn contents(&self, number: u64) -> Result<(TxnSnapshot, Blocks), StoreError> {
        let state = TxnSnapshot::new(self.newest()?);
        let blocks = self.block_map(&state, number)?;
        Ok((state, blocks))
    }

    fn block_map(&self, state: &TxnSnapshot, number: u64) -> Result<Blocks, StoreError> {
        if let Some(blocks) = self.block_maps.get(number, state.view.lsn()) {
            return Ok(blocks);
        }
        let (_, blocks) = file::contents_of(&self.catalogue, state, number)?;
        self.block_maps.keep(number, state.view.lsn(), blocks);
        Ok(blocks)
    }

    /// The blocks that hold some bytes.
    fn blocks_of(&self, offset: u64, len: u64) -> Result<Range<u64>, Errno> {
        let size = self.store.volume().page_size() as u64;
        let end = offset.checked_add(len).filter(|end| *end <= LEN_MAX).ok_or(Errno::EFBIG)?;
        Ok(offset / size..end.div_ceil(size))
    }

    /// Reads up to `len` bytes.
    pub fn read(&self, number: u64, offset: u64, len: usize) -> Result<Vec<u8>, CallError> {
        let (view, queued) = self.with_queued(Some(number))?;
        let state = TxnSnapshot::new(view);
        let blocks = self.block_map(&state, number)?;
        let mut bytes = vec![0; len_after(&queued, number, blocks.len).saturating_sub(offset).min(len as u64) as usize];
        let ahead = self.sequences.after(number, offset..offset + bytes.len() as u64, state.page_size() as u64);
        let ahead = ahead.start..ahead.end.min(blocks.len.div_ceil(state.page_size() as u64));
        // The simulator knows no threads.
        if !self.store.volume().is_driven() {
            // The read of such a block tells of an error.
            let pages = ahead.filter_map(|block| blocks.page(&state, block).ok()?);
            state.view.start_prefetch(&pages.filter(|page| !state.view.is_cached(*page)).collect::<Vec<_>>());
        }
        blocks.read_at(&state, offset, &mut bytes)?;
        queued.iter().for_each(|write| write.lay_over(offset, &mut bytes));
        Ok(bytes)
    }

    /// Appends one commit behind the queue.
    fn change(
        &self,
        number: u64,
        change: impl Fn(&mut Edit, &mut Blocks) -> Result<Vec<Detached>, StoreError>,
    ) -> Result<(), CallError> {
        let append = || self.append(&self.opened, |edit| file::change(&self.catalogue, edit, number, &change));
        Ok(self.behind_queue(append)?)
    }

    pub(super) fn append(
        &self,
        like: &Mtr,
        apply: impl FnMut(&mut Edit) -> Result<(), StoreError>,
    ) -> Result<(), StoreError> {
        let commit = self.store.inner.change_files((self.catalogue, like), &BTreeMap::new(), apply)?;
        if commit.lsn().0 >= self.sent.load(Ordering::Relaxed) + UNSENT_MAX {
            self.sent.store(commit.lsn().0, Ordering::Relaxed);
            commit.send();
        }
        Ok(())
    }

    /// Brings the blocks that a write changes into the cache, and counts those that are new.
    fn prepare(&self, number: u64, written: Range<u64>) -> Result<u64, StoreError> {
        let volume = self.store.volume();
        let count = |blocks: Blocks| blocks.len.div_ceil(volume.page_size() as u64);
        let all = written.end - written.start;
        if self.block_maps.get(number, volume.appended()).is_some_and(|blocks| count(blocks) <= written.start) {
            return self.check_running().map(|()| all);
        }
        let (state, blocks) = self.contents(number)?;
        // The commit compares with the old blocks. Under the store's lock all writers would wait for the disk.
        let old = written.start..written.end.min(count(blocks));
        blocks.prefetch(&state, old.clone())?;
        let stored = old.map(|block| Ok(u64::from(blocks.block(&state, block)?.is_some())));
        Ok(all - stored.sum::<Result<u64, StoreError>>()?)
    }

    /// Writes all bytes or none. `drops_privileges` takes the set-user-id and set-group-id bits from the file.
    ///
    /// The write is queued only if space can be set aside for it. Otherwise it is appended, so that its caller gets the error.
    pub fn write(&self, number: u64, offset: u64, bytes: &[u8], drops_privileges: bool) -> Result<(), CallError> {
        let written = self.blocks_of(offset, bytes.len() as u64)?;
        if self.queue.is_open() && !bytes.is_empty() && self.quota.take(self.prepare(number, written.clone())?) {
            self.note_write(number, drops_privileges)?;
            if self.queue.offer(self.store.volume(), Written { file: number, offset, bytes: bytes.into() }, written) {
                return Ok(());
            }
        }
        self.write_now(number, offset, bytes, drops_privileges)
    }

    /// The same past the queue, for a write that is synced at once.
    pub fn write_now(&self, number: u64, offset: u64, bytes: &[u8], drops_privileges: bool) -> Result<(), CallError> {
        let written = self.blocks_of(offset, bytes.len() as u64)?;
        self.commit_queue()?;
        let new = self.prepare(number, written)?;
        self.quota.admit(&self.store, new)?;
        self.note_write(number, drops_privileges)?;
        seeded_bug!(WriteInParts: self.change(number, |e, b| b.write_at(e, offset, &bytes[..1]).map(|()| Vec::new()))?);
        seeded_bug!(LengthAhead: self.set_len(number, self.stat(number)?.len.max(offset + bytes.len() as u64))?);
        self.change(number, |edit, blocks| blocks.write_at(edit, offset, bytes).map(|()| Vec::new()))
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
        self.change(number, |edit, blocks| blocks.set_len(edit, len))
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
        let new = self.contents(number).and_then(|(state, blocks)| holes(&state, blocks, wanted.clone()))?;
        self.quota.admit(&self.store, new)?;
        self.note_write(number, false)?;
        wanted.clone().step_by(ALLOCATED_MAX as usize).try_for_each(|from| {
            self.change(number, |edit, blocks| {
                let to = wanted.end.min(from + ALLOCATED_MAX);
                blocks.grow(edit, (offset + len).min(to * edit.page_size() as u64))?;
                (from..to).try_for_each(|block| blocks.block_to_write(edit, block).map(drop))?;
                Ok(Vec::new())
            })
        })
    }
}
