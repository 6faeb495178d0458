//! Finds the next group of the log for a follower: in the shared log tail, a segment, a tail file, or fragments.

use crate::base::lsn::{Lsn, PageId, SLOTS, Slot, format};
use crate::engine::disk::{SlotDir, SlotDirs};
use crate::engine::format::file_name::FileName;
use crate::engine::format::group;
use crate::engine::format::record::RecordFault;
use crate::engine::format::superblock::Geometry;
use crate::engine::page::cache::Pages;
use crate::engine::page::log_source::LogPlace;
use crate::engine::recovery::scan::{ScannedGroup, check, read_tails};
use crate::engine::slot::read_around::read_or_empty;
use crate::error::{ReadError, SlotFault, SlotFaults};
use std::io;
use std::sync::Arc;

pub(super) struct GroupSource {
    geometry: Geometry,
    dirs: SlotDirs,
    /// The slot that is asked first. It changes when the slot lacks a group.
    slot: usize,
    /// The address and the bytes of the last read, which may contain further groups.
    ahead: (Lsn, Arc<Vec<u8>>),
}

impl GroupSource {
    pub fn new(geometry: Geometry, dirs: SlotDirs) -> GroupSource {
        GroupSource { geometry, dirs, slot: 0, ahead: Default::default() }
    }

    /// Finds the group of `epoch` at `at`. The log is known to reach at least the address `exists`. Beyond that address
    /// only one slot is asked, and if it lacks the group, the log is assumed to end there.
    pub fn find(&mut self, pages: &Pages, at: Lsn, epoch: u64, exists: Lsn) -> Result<Option<ScannedGroup>, ReadError> {
        let seed = self.geometry.seed();
        let block = self.geometry.block();
        let verify =
            |bytes: &[u8]| check(&pages.reader.key_store, bytes, at, seed, epoch).map_err(|broken| broken.fault);
        let len_of = |bytes: &[u8]| group::decode_header(bytes, at, seed).ok().map(|header| header.len as usize);
        let in_log_tail = pages.board.load().as_ref().and_then(|b| b.read(at, len_of(&b.read(at, group::HEADER)?)?));
        let ahead = at.0.checked_sub(self.ahead.0.0).and_then(|from| self.ahead.1.get(from as usize..));
        if let Some(found) = in_log_tail.as_deref().into_iter().chain(ahead).find_map(|bytes| verify(bytes).ok()) {
            return Ok(Some(found));
        }
        let (name, offset) = FileName::segment_of(at, self.geometry.pg_size);
        let frame_rest = (format::FRAME - at.0 % format::FRAME) as usize;
        let len = (exists.ceil(block).max(at + block) - at).min(frame_rest as u64) as usize;
        let mut faults = Vec::new();
        for _ in 0..SLOTS {
            if let Some(dir) = &self.dirs[self.slot] {
                let read = |len: usize| read_in_time(&**dir, name, offset, len.min(frame_rest));
                let bytes = read(len).and_then(|bytes| match len_of(&bytes) {
                    // More groups are likely to follow, so read ahead.
                    Some(group_len) if group_len > len || at >= exists => read(group_len + (64 << 10)),
                    _ => Ok(bytes),
                });
                // A permission error on one slot does not mean that the log ends here.
                let is_refused = bytes.as_ref().is_err_and(|e| e.kind() == io::ErrorKind::PermissionDenied);
                let (has_unknown_key, fault) = match bytes.map(|bytes| (verify(&bytes), bytes)) {
                    Ok((Ok(found), bytes)) => {
                        self.ahead = (at, bytes);
                        return Ok(Some(found));
                    }
                    Ok((Err(fault), _)) => (fault == RecordFault::Seal, fault.into()),
                    Err(e) => (false, SlotFault::Io(e)),
                };
                faults.push((Slot(self.slot as u8), fault));
                // A hole in a slot's segment does not mean that the log ends here if the slot stores that stripe as a
                // fragment instead.
                let is_coded = || pages.reader.source.lookup().has_fragment(Slot(self.slot as u8), at);
                if at >= exists && !has_unknown_key && !is_refused && !is_coded() {
                    self.slot = (self.slot + 1) % SLOTS;
                    return Ok(None);
                }
            }
            self.slot = (self.slot + 1) % SLOTS;
        }
        let mut tails = self.dirs.iter().flatten().flat_map(|dir| read_tails(&**dir, self.geometry.volume, seed, None));
        let found = tails.find_map(|groups| verify(groups.get(&at)?).ok());
        if found.is_some() {
            return Ok(found);
        }
        let attempt = |place: &LogPlace<'_>| {
            let mut bytes = Vec::new();
            place.read_with(frame_rest, &mut |read| bytes = read.to_vec()).map_err(SlotFault::Io)?;
            Ok((verify(&bytes).map_err(|_| SlotFault::NoCopy)?, bytes))
        };
        let lost = |_| ReadError::Lost { page: PageId::ROOT, lsn: at, slots: SlotFaults(faults) };
        let ((found, bytes), _) = pages.reader.source.lookup().find(at, &attempt).map_err(lost)?;
        self.ahead = (at, Arc::new(bytes));
        Ok(Some(found))
    }
}

/// Reads a range with a timeout. After any other error, reads around the bad sectors.
fn read_in_time(dir: &dyn SlotDir, name: FileName, offset: u64, len: usize) -> io::Result<Arc<Vec<u8>>> {
    let mut copy = Vec::new();
    match dir.read_with(name, offset, len, &mut |bytes| copy = bytes.to_vec()) {
        Err(e) if e.kind() != io::ErrorKind::TimedOut => read_or_empty(dir, name, offset, len),
        read => read.map(|()| Arc::new(copy)),
    }
}
