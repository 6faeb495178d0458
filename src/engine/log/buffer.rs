//! The log buffer: MTRs get their addresses, are encoded into the ring concurrently, and become visible in order. The
//! parent module describes the steps.
//!
//! Under the append lock an MTR reserves its addresses; threads then fill their reservations without the lock;
//! publishing makes a record readable once all before it are filled. Records are closed into groups here, which the
//! replicator takes and writes to the slots.

use crate::base::bugs::seeded_bug;
use crate::base::lsn::{Lsn, format};
use crate::base::sync::atomic::{AtomicU64, Ordering};
use crate::base::sync::{Arc, Condvar, Mutex, MutexGuard};
use crate::engine::format::group;
use crate::engine::format::record::{self, Cpl, RecordFields};
use crate::engine::log::board::Board;
use crate::engine::log::ring::{self, Frame, Ring};
use crate::engine::quorum::closed_group::ClosedGroup;
use std::collections::VecDeque;
use std::time::Duration;

/// The end of an open volume's log, where records are appended.
pub struct LogBuffer {
    seed: u32,
    epoch: u64,
    block: u64,
    /// The number of addresses before this epoch's start that were skipped, and so hold no log.
    pub skipped: u64,
    pub ring: Ring,
    state: Mutex<BufferState>,
    /// All records below this address are completely written into the ring. It advances only under the append lock.
    published: AtomicU64,
    /// A copy of `BufferState::vdl`, for readers that take no lock.
    vdl: AtomicU64,
    /// Notified when `published` rises.
    filled: Condvar,
}

/// The log buffer's state that the append lock protects.
pub struct BufferState {
    /// The end of the log: the address at which the next reservation begins.
    tail: Lsn,
    group: Option<OpenGroup>,
    /// Groups are padded to a multiple of this size, which is itself a multiple of the block size.
    padded_to: u64,
    /// Reservations that are not published yet, oldest first.
    pending: VecDeque<PendingReservation>,
    next_ticket: u64,
    /// Closed groups that the replicator has not taken yet.
    closed: VecDeque<ClosedGroup>,
    /// Four slots have allocated the space below this address.
    space: Lsn,
    /// The volume's size limit, as a log address. An append that is [`Headroom::limited`] must not go beyond it.
    limit: Lsn,
    /// The bytes of allocated log space that are set aside for a mounted file system's queued writes. They lie below
    /// both `space` and `limit`, and only appends with [`Headroom::uses_set_aside`] may use them.
    set_aside: u64,
    /// True if the allocated log space (`space`) has shrunk since bytes were last set aside for a mounted file system's
    /// queued writes.
    has_shrunk: bool,
    /// The log below this address is durable. The ring keeps everything above it.
    vdl: Lsn,
    /// True once the buffer refuses all reservations.
    shut: bool,
    /// The number of threads waiting in [`LogBuffer::wait_published`].
    waiting: usize,
}

/// The group to which records are being appended.
#[derive(Clone, Copy)]
struct OpenGroup {
    begin: Lsn,
    /// The end of the group's last record that ends an MTR.
    cpl: Option<Lsn>,
}

struct PendingReservation {
    ticket: u64,
    begin: Lsn,
    filled: bool,
}

/// The addresses of one MTR. A reservation must always be published, because all later ones wait for it.
#[must_use]
pub struct Reservation {
    ticket: u64,
    /// Address and length of each record.
    pub records: Vec<(Lsn, u64)>,
    /// The end of the MTR's last record.
    pub end: Lsn,
    /// The VDL at the time of the reservation, which is stored in the MTR's last record.
    pub vdl: Lsn,
    frames: ReservedFrames,
}

/// The frames that an MTR occupies. There is nearly always just one, which is stored without a heap allocation.
struct ReservedFrames {
    first: Arc<Frame>,
    others: Vec<Arc<Frame>>,
}

impl ReservedFrames {
    fn at(&self, base: Lsn) -> Option<&Arc<Frame>> {
        if self.first.base() == base { Some(&self.first) } else { self.others.iter().find(|f| f.base() == base) }
    }
}

/// How much allocated log space an append must leave unused, so that later appends whose purpose is to free space still
/// fit.
#[derive(Clone, Copy, Debug)]
pub struct Headroom {
    /// The bytes of allocated log space that must remain unused after the MTR is appended.
    pub bytes: u64,
    /// Whether the volume's size limit applies to the MTR.
    pub limited: bool,
    /// The MTR is allowed to use the log space that was set aside for a mounted file system's queued writes.
    pub uses_set_aside: bool,
}

impl Headroom {
    /// Lets an append use all allocated log space, except for the bytes set aside for a mounted file system's queued
    /// writes.
    pub const NONE: Headroom = Headroom { bytes: 0, limited: false, uses_set_aside: false };
}

/// Why addresses for an MTR could not be reserved in the log.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ReserveError {
    /// The ring is full. It has space again once the VDL advances.
    Ring,
    /// The append must wait until four slots have allocated log space up to this address.
    Space(Lsn),
    /// The log would exceed the volume's size limit.
    Full,
    /// The MTR is longer than [`format::MTR_MAX`], including group headers and padding.
    TooLarge,
    /// The volume is being closed.
    Shut,
}

impl LogBuffer {
    /// An empty log whose first group begins at `begin`, in `epoch`. Nothing can be reserved before
    /// [`LogBuffer::set_space`].
    pub fn new(seed: u32, epoch: u64, block: u64, begin: Lsn) -> LogBuffer {
        assert!(begin.0.is_multiple_of(block));
        LogBuffer {
            seed,
            epoch,
            block,
            skipped: 0,
            ring: Ring::new(),
            state: Mutex::new(BufferState {
                tail: begin,
                group: None,
                padded_to: block.max(format::BLOCK_MIN),
                pending: VecDeque::new(),
                next_ticket: 0,
                closed: VecDeque::new(),
                space: Lsn::NONE,
                limit: Lsn::MAX,
                set_aside: 0,
                has_shrunk: false,
                vdl: begin,
                shut: false,
                waiting: 0,
            }),
            published: AtomicU64::new(begin.0),
            vdl: AtomicU64::new(begin.0),
            filled: Condvar::new(),
        }
    }

    /// The bytes of log that the volume has ever written below `at`. This can be less than `at`, because each open
    /// after a crash skips 64 MiB of addresses or more.
    #[inline]
    pub fn written_below(&self, at: Lsn) -> u64 {
        at.0.saturating_sub(self.skipped)
    }

    /// Takes the append lock, whose holder decides what comes next in the log. No I/O is done under this lock.
    pub fn lock(&self) -> AppendGuard<'_> {
        AppendGuard { log: self, state: self.state.lock() }
    }

    /// Encodes one record of a reservation into the ring.
    pub fn fill(&self, of: &Reservation, index: usize, fields: &RecordFields, cpl: Option<Cpl>, payload: &[u8]) {
        self.fill_with(of, index, |out, seed, lsn| record::encode(out, seed, lsn, self.epoch, fields, cpl, payload));
    }

    /// Encodes one record of a reservation by calling `encode` with the record's memory, checksum seed and address.
    pub fn fill_with(&self, of: &Reservation, index: usize, encode: impl FnOnce(&mut [u8], u32, Lsn)) {
        let (lsn, len) = of.records[index];
        let base = lsn.floor(format::FRAME);
        let Some(frame) = of.frames.at(base) else { unreachable!("a reservation holds the frames of its records") };
        // SAFETY: the range belongs to this reservation, which is not published: `publish` takes it by value.
        #[allow(unsafe_code)]
        unsafe {
            frame.fill(lsn, len as usize, |out| encode(out, self.seed, lsn));
        }
    }

    /// Publishes an MTR whose records are all filled. They can be read and written to the slots once all records before
    /// them are filled, too.
    pub fn publish(&self, reservation: Reservation) {
        let mut state = self.state.lock();
        if let Some(own) = state.pending.iter_mut().find(|p| p.ticket == reservation.ticket) {
            own.filled = true;
        }
        while state.pending.front().is_some_and(|p| p.filled) {
            state.pending.pop_front();
        }
        let filled_to = state.filled_to();
        self.published.store(filled_to.0, Ordering::Release);
        if state.waiting > 0 {
            self.filled.notify_all();
        }
    }

    /// All records below this address are completely written into the ring, and can be read as long as the ring holds
    /// them.
    pub fn published(&self) -> Lsn {
        Lsn(self.published.load(Ordering::Acquire))
    }

    /// Waits until the log below `end` is published. Returns false if no MTR is published for the time `timeout`. The
    /// wait is short, because other threads only have to finish encoding.
    pub fn wait_published(&self, end: Lsn, timeout: Duration) -> bool {
        if self.published() >= end {
            return true;
        }
        let mut state = self.state.lock();
        state.waiting += 1;
        while self.published() < end {
            if self.filled.wait_for(&mut state, timeout).timed_out() {
                break;
            }
        }
        state.waiting -= 1;
        self.published() >= end
    }

    /// Calls `f` with the record at `lsn` if it is published and still in the ring.
    pub fn with_record<R>(&self, lsn: Lsn, f: impl FnOnce(&record::Record<'_>) -> R) -> Option<R> {
        let published = self.published();
        if lsn >= published {
            return None;
        }
        let frame = self.ring.get(lsn)?;
        // Read only the record's own bytes: an open group's header may follow the record, and is not written yet.
        let frame_rest = published.min(frame.base() + format::FRAME) - lsn;
        if frame_rest < record::HEADER as u64 {
            return None;
        }
        // SAFETY: both ranges lie below `published`, which this thread has read, and hold no group header. The frame is
        // held, so it is not reused.
        #[allow(unsafe_code)]
        unsafe {
            let len = frame.read(lsn, record::HEADER, record::claimed_len).filter(|len| *len <= frame_rest)?;
            frame.read(lsn, len as usize, |bytes| record::decode(bytes, lsn, self.seed).ok().map(|r| f(&r)))
        }
    }

    /// Copies the groups from `from` to `to` to the shared log tail, as far as the ring has them.
    ///
    /// # Safety
    /// The caller has taken these groups by [`LogBuffer::next_closed`].
    #[allow(unsafe_code)]
    pub unsafe fn post(&self, mut from: Lsn, to: Lsn, board: &Board) {
        while from < to {
            let end = to.min(from.floor(format::FRAME) + format::FRAME);
            if let Some(frame) = self.ring.get(from) {
                // SAFETY: closed groups are published, and the frame is held.
                unsafe { frame.read(from, (end - from) as usize, |bytes| board.append(from, bytes)) };
            }
            from = end;
        }
    }

    /// Closes the open group, and pads it to the end of its last block. Returns false if no group is open.
    pub fn close_group(&self) -> bool {
        self.lock().close_group()
    }

    /// Takes the next closed group, if it is completely published.
    pub fn next_closed(&self) -> Option<ClosedGroup> {
        let mut state = self.state.lock();
        let filled_to = state.filled_to();
        state.closed.pop_front_if(|s| s.end <= filled_to)
    }

    /// The number of MTRs that were appended.
    pub fn mtrs(&self) -> u64 {
        self.state.lock().next_ticket
    }

    /// See [`AppendGuard::shut`].
    pub fn is_shut(&self) -> bool {
        self.state.lock().shut
    }

    /// Whether there are records that no closed group holds.
    pub fn has_open_group(&self) -> bool {
        self.state.lock().group.is_some()
    }

    /// Four slots have allocated the space below `space`: appends may use it.
    pub fn set_space(&self, space: Lsn) {
        let mut state = self.state.lock();
        state.has_shrunk |= space < state.space;
        state.space = space;
    }

    /// Sets the address beyond which the log must not grow, except for appends that free space or close the volume.
    pub fn set_limit(&self, limit: Lsn) {
        self.state.lock().limit = limit;
    }

    /// Releases `bytes` of the space reserved by [`AppendGuard::set_aside`].
    #[cfg(any(test, feature = "mount"))]
    pub fn release_set_aside(&self, bytes: u64) {
        self.state.lock().set_aside -= bytes;
    }

    /// Records a new VDL. The ring may reuse the frames below it.
    pub fn set_vdl(&self, vdl: Lsn) {
        let mut state = self.state.lock();
        assert!(state.vdl <= vdl && vdl <= state.tail, "VDL never goes back, and stays within the log");
        state.vdl = vdl;
        self.vdl.store(vdl.0, Ordering::Release);
    }

    /// Reads VDL without the lock. The result is at least the VDL of any view taken earlier.
    pub fn vdl(&self) -> Lsn {
        Lsn(self.vdl.load(Ordering::Acquire))
    }

    /// The next byte that will be reserved.
    pub fn tail(&self) -> Lsn {
        self.state.lock().tail
    }

    /// Closes a group at `end`: writes its header, and pads it from `filler_at` to `end` if they differ.
    fn close_group_at(&self, state: &mut BufferState, group: OpenGroup, filler_at: Lsn, end: Lsn) {
        let OpenGroup { begin, cpl } = group;
        assert!((begin.0 | end.0).is_multiple_of(self.block), "a group is whole blocks");
        assert!(begin < end && end <= begin.floor(format::FRAME) + format::FRAME, "a group lies in one frame");
        assert!(cpl.is_none_or(|cpl| begin < cpl && cpl <= end), "a group's consistency point lies in it");
        let Some(frame) = self.ring.get(begin) else { unreachable!("the newest frame is in the ring") };
        let filler = (end - filler_at) as usize;
        // SAFETY: the holder of the append lock alone writes both ranges, because no reservation covers headers and
        // fillers. Nothing reads them yet: the group's end is published only after this call.
        #[allow(unsafe_code)]
        unsafe {
            if filler > 0 {
                frame.fill(filler_at, filler, |out| record::encode_filler(out, self.seed, filler_at, self.epoch));
            }
            frame.fill(begin, group::HEADER, |out| {
                group::encode_header(out, self.seed, begin, self.epoch, end - begin);
            });
        }
        state.group = None;
        state.closed.push_back(ClosedGroup { begin, end, cpl });
    }
}

impl BufferState {
    /// The address below which all appended records are completely written into the ring.
    fn filled_to(&self) -> Lsn {
        seeded_bug!(PublishOutOfOrder: return self.tail);
        self.pending.front().map_or(self.tail, |p| p.begin)
    }
}

/// A guard that holds the append lock.
pub struct AppendGuard<'a> {
    log: &'a LogBuffer,
    state: MutexGuard<'a, BufferState>,
}

impl AppendGuard<'_> {
    /// The next byte that will be reserved: all later records lie at or above it.
    pub fn tail(&self) -> Lsn {
        self.state.tail
    }

    /// The address below which four slots have allocated space.
    pub fn space(&self) -> Lsn {
        self.state.space
    }

    /// How many bytes an append must leave unused because they are set aside for a mounted file system's queued writes.
    /// A slot's failure can shrink the allocated space until it no longer covers those bytes. The result is then 0 for
    /// appends that free space, because only such appends can win the lost space back.
    pub fn kept_from(&self, is_limited: bool) -> u64 {
        // Check `has_shrunk` too, because `tail + set_aside` can exceed the allocated space even if that space has not
        // shrunk. The reason is that a queued write counts twice in the sum, from the moment it commits until the bytes
        // set aside for it are released.
        let are_lost = self.state.has_shrunk && self.state.tail + self.state.set_aside > self.state.space;
        if are_lost && !is_limited { 0 } else { self.state.set_aside }
    }

    /// Sets `bytes` more log space aside for a mounted file system's queued writes. Fails if that would exceed the
    /// volume's size limit, or leave less than `headroom` bytes of allocated space. The error is the total that would
    /// have been set aside.
    #[cfg(any(test, feature = "mount"))]
    pub fn set_aside(&mut self, bytes: u64, headroom: u64) -> Result<(), u64> {
        let all = self.state.set_aside + bytes;
        let end = self.state.tail + all;
        if end > self.state.limit || end + headroom > self.state.space {
            return Err(all);
        }
        self.state.set_aside = all;
        self.state.has_shrunk = false;
        Ok(())
    }

    pub fn vdl(&self) -> Lsn {
        self.state.vdl
    }

    /// [`LogBuffer::close_group`] with the append lock already held. Afterwards the tail is at the start of a block.
    pub fn close_group(&mut self) -> bool {
        let log = self.log;
        let state = &mut *self.state;
        let Some(group) = state.group else { return false };
        let filler_at = state.tail;
        let end = state.tail.ceil(state.padded_to);
        log.close_group_at(state, group, filler_at, end);
        state.tail = end;
        log.published.store(state.filled_to().0, Ordering::Release);
        true
    }

    /// Pads future groups to multiples of `sector`. If the last closed group does not end on such a boundary, another
    /// group is closed at once (I84).
    pub fn pad_groups_to(&mut self, sector: u64) {
        self.state.padded_to = sector;
        let next = self.state.group.unwrap_or(OpenGroup { begin: self.state.tail, cpl: None });
        if !next.begin.0.is_multiple_of(sector) && !self.state.shut {
            self.state.tail = RecordLayout::of(&self.state).next_begin();
            self.state.group = Some(next);
            self.close_group();
        }
    }

    /// Makes the log buffer refuse all further MTRs. A clean mark states where the log ends, so nothing may be appended
    /// after it.
    pub fn shut(&mut self) {
        self.state.shut = true;
    }

    /// Reserves log addresses for an MTR as [`AppendGuard::reserve_below`] does, with `Headroom::NONE`.
    #[cfg(any(test, feature = "fuzzing"))]
    pub fn reserve(&mut self, lengths: &[u64]) -> Result<Reservation, ReserveError> {
        self.reserve_below(lengths, Headroom::NONE)
    }

    /// Reserves the addresses of an MTR with records of these lengths, the last of which ends it. An error changes
    /// nothing in the log.
    pub fn reserve_below(&mut self, lengths: &[u64], headroom: Headroom) -> Result<Reservation, ReserveError> {
        let frames = self.frames_for(lengths, headroom)?;
        let log = self.log;
        let block = self.log.block;
        let state = &mut *self.state;
        let mut layout = RecordLayout::of(state);
        let mut records = Vec::with_capacity(lengths.len());
        let begin = state.tail;
        for (i, &len) in lengths.iter().enumerate() {
            let placed = layout.place(len, block);
            if let Some((filler_at, end)) = placed.closes {
                let group = state.group.unwrap_or(OpenGroup { begin: filler_at.floor(block), cpl: None });
                log.close_group_at(state, group, filler_at, end);
            }
            let (lsn, len) = placed.record;
            let mut group = state.group.unwrap_or(OpenGroup { begin: lsn.floor(block), cpl: None });
            if i + 1 == lengths.len() {
                group.cpl = Some(lsn + len);
            }
            state.group = Some(group);
            if placed.ends_frame {
                let end = lsn + len;
                log.close_group_at(state, group, end, end);
            }
            records.push((lsn, len));
        }
        state.tail = layout.tail;
        let ticket = state.next_ticket;
        state.next_ticket += 1;
        state.pending.push_back(PendingReservation { ticket, begin, filled: false });
        Ok(Reservation { ticket, records, end: layout.tail, vdl: state.vdl, frames })
    }

    /// Checks that an MTR with records of these lengths fits, and returns the frames in which it will lie.
    fn frames_for(&self, lengths: &[u64], headroom: Headroom) -> Result<ReservedFrames, ReserveError> {
        let log = self.log;
        let state = &*self.state;
        let block = self.log.block;
        if state.shut {
            return Err(ReserveError::Shut);
        }
        let mut layout = RecordLayout::of(state);
        // The MTR's frames run from the current frame, which may get only padding, to the frame of its last record.
        let mut base = layout.next_begin().floor(format::FRAME);
        let mut last = base;
        for &len in lengths {
            last = layout.place(len, block).record.0.floor(format::FRAME);
        }
        let end = layout.tail;
        let padded_end = end.ceil(block.max(format::BLOCK_MIN));
        if padded_end - state.tail > format::MTR_MAX {
            return Err(ReserveError::TooLarge);
        }
        let set_aside = if headroom.uses_set_aside { 0 } else { self.kept_from(headroom.limited) };
        if headroom.limited && end + set_aside > state.limit {
            return Err(ReserveError::Full);
        }
        let needed = padded_end + headroom.bytes + set_aside;
        if needed > state.space {
            return Err(ReserveError::Space(needed));
        }
        if end.ceil(format::FRAME) > state.vdl.floor(format::FRAME) + ring::SPAN {
            return Err(ReserveError::Ring);
        }
        let frame_at = |base| match log.ring.get(base) {
            Some(frame) => Ok(frame),
            None => log.ring.open(base).map_err(|_| ReserveError::Ring),
        };
        let mut frames = ReservedFrames { first: frame_at(base)?, others: Vec::new() };
        while base < last {
            base = base + format::FRAME;
            frames.others.push(frame_at(base)?);
        }
        Ok(frames)
    }
}

/// Computes where records will lie, without changing the log.
#[derive(Clone, Copy)]
struct RecordLayout {
    tail: Lsn,
    has_open_group: bool,
}

struct PlacedRecord {
    /// Set if the record does not fit into the open group's frame, so that this group must be closed first. Holds the
    /// addresses at which the group's padding begins and ends.
    closes: Option<(Lsn, Lsn)>,
    /// Address and length of the record, padding included.
    record: (Lsn, u64),
    /// The record ends where its frame does, so its group is closed without padding.
    ends_frame: bool,
}

impl RecordLayout {
    fn of(state: &BufferState) -> RecordLayout {
        RecordLayout { tail: state.tail, has_open_group: state.group.is_some() }
    }

    /// The address at which the next record or padding begins.
    fn next_begin(&self) -> Lsn {
        self.tail + if self.has_open_group { 0 } else { group::HEADER as u64 }
    }

    /// Places the next record, of `len` bytes.
    fn place(&mut self, len: u64, block: u64) -> PlacedRecord {
        let frame_end = |at: Lsn| at.floor(format::FRAME) + format::FRAME;
        let mut closes = None;
        let mut at = self.next_begin();
        if at + len > frame_end(at) {
            let end = frame_end(at);
            closes = Some((at, end));
            at = end + group::HEADER as u64;
        }
        // If the rest of the block is too short for a separate padding record, this record is padded to cover it.
        let rest = (at + len).ceil(block) - (at + len);
        let len = if rest < record::HEADER as u64 { len + rest } else { len };
        self.tail = at + len;
        let ends_frame = self.tail == frame_end(at);
        self.has_open_group = !ends_frame;
        PlacedRecord { closes, record: (at, len), ends_frame }
    }
}

#[cfg(all(test, not(quorate_loom)))]
mod tests {
    use super::*;
    use crate::engine::format::record::RecordKind;
    use proptest::prelude::*;

    const BLOCK: u64 = 4096;

    fn fields() -> RecordFields {
        RecordFields { kind: RecordKind::Image, depth: 0, offset: 0, page: 1, ..RecordFields::filler() }
    }

    fn log_buffer() -> LogBuffer {
        let log = LogBuffer::new(3, 1, BLOCK, Lsn(BLOCK));
        log.set_space(Lsn::MAX);
        log
    }

    fn append(log: &LogBuffer, payloads: &[usize]) -> Result<Reservation, ReserveError> {
        let last = payloads.len() - 1;
        let lengths: Vec<u64> = payloads.iter().enumerate().map(|(i, &p)| record::encoded_len(p, i == last)).collect();
        let reservation = log.lock().reserve(&lengths)?;
        for (i, &p) in payloads.iter().enumerate() {
            log.fill(&reservation, i, &fields(), (i == last).then(Cpl::default), &vec![i as u8; p]);
        }
        Ok(reservation)
    }

    /// Takes all closed groups, and checks that they verify, tile the log from `at` on, and hold the records that were
    /// appended, whose payload lengths are `lens`. Returns where the last group ends.
    fn check(log: &LogBuffer, mut at: Lsn, lens: &mut VecDeque<usize>) -> Lsn {
        while let Some(s) = log.next_closed() {
            assert_eq!(s.begin, at);
            let frame = log.ring.get(s.begin).expect("in the ring");
            let bytes = {
                #[allow(unsafe_code)]
                // SAFETY: the group was published.
                unsafe {
                    frame.read(s.begin, (s.end - s.begin) as usize, <[u8]>::to_vec)
                }
            };
            let sum = group::verify(&bytes, s.begin, 3, |r| {
                if r.fields.kind != RecordKind::Filler {
                    assert_eq!(Some(r.payload.len()), lens.pop_front());
                }
            })
            .expect("valid");
            assert_eq!((sum.header.len, sum.cpl_end), (s.end - s.begin, s.cpl));
            at = s.end;
        }
        at
    }

    proptest! {
        #[test]
        fn groups_tile_the_log_and_verify(mtrs in prop::collection::vec((prop::collection::vec(0usize..70_000, 1..6), any::<bool>()), 1..60)) {
            let log = log_buffer();
            let (mut at, mut lens) = (Lsn(BLOCK), VecDeque::new());
            for (payloads, closes) in mtrs {
                let r = append(&log, &payloads).expect("room");
                lens.extend(&payloads);
                log.publish(r);
                if closes { log.close_group(); }
                at = check(&log, at, &mut lens);
                log.set_vdl(at);
            }
            log.close_group();
            let at = check(&log, at, &mut lens);
            prop_assert_eq!(at, log.tail());
            prop_assert!(lens.is_empty());
        }
    }

    proptest! {
        #[test]
        fn small_blocks_follow_the_sectors_at_any_time(steps in prop::collection::vec((0..4, 0usize..5000), 1..60)) {
            let log = LogBuffer::new(3, 1, 512, Lsn(BLOCK));
            log.set_space(Lsn::MAX);
            let mut at = Lsn(BLOCK);
            let mut lens = VecDeque::new();
            let mut sector = BLOCK;
            for (step, len) in steps {
                match step {
                    0 => sector = 512 + BLOCK - sector,
                    1 => _ = log.close_group(),
                    _ => {
                        log.publish(append(&log, &[len]).unwrap());
                        lens.push_back(len);
                    }
                }
                log.lock().pad_groups_to(sector);
                at = check(&log, at, &mut lens);
                prop_assert!(at.0.is_multiple_of(sector));
            }
        }
    }

    #[test]
    fn records_are_published_in_order() {
        let log = log_buffer();
        let first = append(&log, &[100]).unwrap();
        let second = append(&log, &[100]).unwrap();
        let end = second.end;
        log.publish(second);
        assert_eq!(log.published(), Lsn(BLOCK));
        assert!(log.close_group());
        assert_eq!(log.next_closed(), None, "the first record is not filled");
        log.publish(first);
        assert!(log.published() >= end);
        assert_eq!(log.next_closed().map(|s| (s.begin, s.end, s.cpl)), Some((Lsn(BLOCK), Lsn(2 * BLOCK), Some(end))));
    }

    #[test]
    fn a_refused_mtr_leaves_the_log_unchanged() {
        let log = log_buffer();
        assert_eq!(append(&log, &[60_000; 150]).err(), Some(ReserveError::TooLarge));
        let mut n = 0;
        let refused = loop {
            match append(&log, &[60_000; 16]) {
                Ok(r) => log.publish(r),
                Err(e) => break e,
            }
            n += 1;
        };
        assert_eq!((refused, log.tail() < Lsn(ring::SPAN)), (ReserveError::Ring, true));
        assert!(n >= 14);
        let tail = log.tail();
        assert_eq!(append(&log, &[60_000; 16]).err(), Some(ReserveError::Ring));
        assert_eq!(log.tail(), tail);
        log.set_vdl(tail);
        log.set_space(tail);
        assert_eq!(append(&log, &[1]).err(), Some(ReserveError::Space(tail.ceil(BLOCK))));
        log.set_space(Lsn::MAX);
        // The size limit does not hold for appends that free space.
        let lengths = [record::encoded_len(1, true)];
        let (user, cleaner) = (Headroom { limited: true, ..Headroom::NONE }, Headroom::NONE);
        log.set_limit(tail);
        assert_eq!(log.lock().reserve_below(&lengths, user).err(), Some(ReserveError::Full));
        assert_eq!(log.tail(), tail);
        log.set_limit(tail + group::HEADER as u64 + lengths[0]);
        let fits = log.lock().reserve_below(&lengths, user).unwrap();
        log.publish(fits);
        assert_eq!(log.lock().reserve_below(&lengths, user).err(), Some(ReserveError::Full));
        let last = log.lock().reserve_below(&lengths, cleaner).unwrap();
        log.publish(last);
        let tail = log.tail();
        log.lock().shut();
        assert_eq!(append(&log, &[1]).err(), Some(ReserveError::Shut));
        assert_eq!(log.tail(), tail);
    }

    #[test]
    fn space_that_is_set_aside_is_kept_from_all_other_appends() {
        let log = LogBuffer::new(1, 1, BLOCK, Lsn(BLOCK));
        let reserve = |headroom| {
            let reserved = log.lock().reserve_below(&[record::encoded_len(1, true)], headroom);
            reserved.map(|reservation| log.publish(reservation))
        };
        log.set_space(Lsn(9 * BLOCK));
        assert_eq!(log.lock().set_aside(7 * BLOCK, 2 * BLOCK), Err(7 * BLOCK));
        assert_eq!(log.lock().set_aside(7 * BLOCK, BLOCK), Ok(()));
        assert_eq!(log.lock().set_aside(BLOCK, 0), Ok(()));
        assert_eq!(reserve(Headroom::NONE), Err(ReserveError::Space(Lsn(10 * BLOCK))));
        assert_eq!(reserve(Headroom { uses_set_aside: true, ..Headroom::NONE }), Ok(()));
        assert!(matches!(reserve(Headroom::NONE), Err(ReserveError::Space(_))), "the rest is still set aside");
        log.release_set_aside(BLOCK);
        assert_eq!(reserve(Headroom::NONE), Ok(()));
        // A slot is lost, and the slot that takes its place in the quorum has allocated less space.
        log.set_space(log.tail() + 2 * BLOCK);
        assert!(matches!(reserve(Headroom { limited: true, ..Headroom::NONE }), Err(ReserveError::Space(_))));
        assert_eq!(reserve(Headroom::NONE), Ok(()), "the cleaner can still make room");
        log.set_space(Lsn::MAX);
        log.set_limit(log.tail() + 7 * BLOCK);
        assert_eq!(log.lock().set_aside(1, 0), Err(7 * BLOCK + 1));
        assert_eq!(reserve(Headroom { limited: true, ..Headroom::NONE }), Err(ReserveError::Full));
    }

    #[test]
    fn a_thread_that_waits_for_another_ones_fill_is_woken() {
        let log = log_buffer();
        let (first, second) = (append(&log, &[100]).unwrap(), append(&log, &[100]).unwrap());
        let (end, begun) = (second.end, std::time::Instant::now());
        log.publish(second);
        std::thread::scope(|scope| {
            scope.spawn(|| assert!(log.wait_published(end, std::time::Duration::from_secs(120))));
            crate::waits::let_time_pass(std::time::Duration::from_millis(100));
            log.publish(first);
        });
        assert!(begun.elapsed() < std::time::Duration::from_secs(60), "the wait ended by its timeout");
    }

    #[test]
    #[should_panic(expected = "VDL never goes back")]
    fn no_record_gets_a_lower_vdl_than_the_one_before() {
        let log = log_buffer();
        log.publish(append(&log, &[100]).unwrap());
        log.set_vdl(log.tail());
        log.set_vdl(Lsn(BLOCK));
    }
}
