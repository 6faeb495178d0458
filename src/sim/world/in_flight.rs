//! Writes in flight: each lands when the run chooses it, whole or torn, in any order between slots, and maybe long
//! after its process was killed. A power cut ruins the sectors of all that is in flight or not flushed.

use super::{Disks, SlotCondition};
use crate::base::lsn::{Lsn, Slot, format};
use crate::engine::format::file_name::FileName;
use crate::engine::log::ring::Frame;
use crate::engine::slot::writer_disk::Completion;
use crate::sim::faults::Fault;
use crate::sim::file::SECTOR;
use std::io;
use std::sync::Arc;
use std::time::Duration;

/// A write that has not landed yet.
pub(in crate::sim) struct InFlight {
    pub id: u64,
    pub process: usize,
    pub slot: Slot,
    /// The directory in which the file was opened. The slot's may have been replaced since.
    pub directory: u64,
    pub name: FileName,
    pub offset: u64,
    pub bytes: WrittenBytes,
    /// Its process waits for it. A dead process does not, and its writes are late.
    pub awaited: bool,
    /// It lands at this time at the earliest.
    pub hung_until: Duration,
    /// Until then it has not reached its file, so nobody who waits for the file's I/O waits for it.
    pub on_its_way_until: Duration,
    /// The number of writes to the file when it was sent.
    pub writes_before: u64,
}

pub(in crate::sim) enum WrittenBytes {
    /// Bytes of the log's ring. They are read when the write lands, so that a frame that was reused too early shows.
    Frame {
        _held: Arc<Frame>,
        /// The memory of the first byte, as a device gets it.
        address: usize,
        from: Lsn,
        len: usize,
    },
    Own(Vec<u8>),
}

impl WrittenBytes {
    pub fn with<R>(&self, f: impl FnOnce(&[u8]) -> R) -> R {
        match self {
            WrittenBytes::Own(bytes) => f(bytes),
            WrittenBytes::Frame { address, len, .. } => {
                // SAFETY: the range was sealed and published before the writer handed it out, and the frame is held.
                #[allow(unsafe_code)]
                let bytes = unsafe { std::slice::from_raw_parts(*address as *const u8, *len) };
                f(bytes)
            }
        }
    }
}

impl Disks {
    /// The slot on which a write in flight will land. None if its directory or file is gone.
    fn target_slot(&self, f: &InFlight) -> Option<Slot> {
        let place = self.slot_holding(f.directory)?;
        let known = self.files[place].contains_key(&f.name) || !matches!(f.bytes, WrittenBytes::Frame { .. });
        known.then_some(Slot(place as u8))
    }

    pub(in crate::sim) fn is_detached(&self, f: &InFlight) -> bool {
        self.target_slot(f).is_none()
    }

    /// Sends a write.
    pub(in crate::sim) fn send(
        &mut self,
        process: usize,
        slot: Slot,
        name: FileName,
        offset: u64,
        bytes: WrittenBytes,
        awaited: bool,
    ) {
        let id = self.next_id;
        self.next_id += 1;
        let mut hung_until = Duration::ZERO;
        if awaited {
            let slow = self.conditions[slot.index()] == SlotCondition::Slow;
            let hangs = self.faults.strikes(Fault::HungWrite, 100, true);
            let ms = if hangs {
                // Most hang for a moment, some for so long that their slot becomes unavailable and rejoins.
                [200, 200, 200, 4000][self.faults.random().below(4)]
            } else if slow {
                20 + self.random.below(80) as u64
            } else {
                0
            };
            hung_until = if ms > 0 { self.now + Duration::from_millis(ms) } else { Duration::ZERO };
        }
        let directory = self.open_directory(process, slot);
        let files = self.slot_holding(directory).map(|place| &self.files[place]);
        let writes_before = files.and_then(|files| files.get(&name)).map_or(0, |f| f.writes);
        self.in_flight.push(InFlight {
            id,
            process,
            slot,
            directory,
            name,
            offset,
            bytes,
            awaited,
            hung_until,
            on_its_way_until: Duration::ZERO,
            writes_before,
        });
    }

    /// The ids of the writes that can land now.
    fn ready(&self) -> Vec<u64> {
        let hangs = |f: &&InFlight| {
            self.conditions[f.slot.index()] == SlotCondition::Hanging && f.awaited || f.hung_until > self.now
        };
        self.in_flight.iter().filter(|f| !hangs(f)).map(|f| f.id).collect()
    }

    /// Remembers where a log write landed.
    fn landed(&mut self, f: &InFlight, target: Slot) {
        if self.atlas.is_beyond() {
            let len = f.bytes.with(<[u8]>::len) as u64;
            self.landings.push((target, f.name, f.offset..f.offset + len));
        }
    }

    /// Lets one write in flight land, fail or go wrong. Returns its process, or none if no write can land.
    pub fn land_one(&mut self, faults: bool) -> Option<usize> {
        let ids = self.ready();
        let id = self.random.pick(&ids)?;
        let at = self.in_flight.iter().position(|f| f.id == id)?;
        let f = self.in_flight.swap_remove(at);
        let (process, condition) = (f.process, self.conditions[f.slot.index()]);
        let unavailable = condition.is_away() || condition == SlotCondition::Full;
        if unavailable || faults && self.faults.strikes(Fault::WriteError, 200, true) {
            self.fail(f);
        } else {
            self.land(f, faults);
        }
        Some(process)
    }

    /// Lets a write land that is no longer in flight. With `faults` it may be lost or misdirected.
    pub(in crate::sim) fn land(&mut self, f: InFlight, faults: bool) {
        let (slot, process) = (f.slot, f.process);
        let acknowledge = |w: &mut Disks, f: &InFlight| {
            if f.awaited {
                w.write_acknowledged(process, slot, &f.bytes);
                w.processes[process].done.push(Completion::Wrote { slot, result: Ok(()) });
            }
        };
        let Some(target) = self.target_slot(&f) else {
            self.note(format_args!("p{process} write of slot {slot} goes to a file that is gone"));
            return acknowledge(self, &f);
        };
        if !f.awaited {
            return self.land_late(&f, target);
        }
        if faults && self.damage_strikes(Fault::LostWrite, 1500, slot) {
            self.note(format_args!("p{process} write of slot {slot} {} at {} is LOST", f.name, f.offset));
            return acknowledge(self, &f);
        }
        let misdirected = faults && self.damage_strikes(Fault::Misdirected, 1500, slot);
        let file = self.files[target.index()].entry(f.name).or_default();
        let offset = if misdirected { file.random_offset(self.faults.random()) } else { f.offset };
        if misdirected {
            file.mark_misdirected(offset, f.bytes.with(<[u8]>::len));
        }
        f.bytes.with(|bytes| file.land(offset, bytes, true, |_| true));
        self.landed(&f, target);
        if let WrittenBytes::Frame { from, .. } = &f.bytes {
            f.bytes.with(|bytes| self.judge_landing(process, *from, bytes));
        }
        self.counts.landed += 1;
        acknowledge(self, &f);
        let (len, misdirected) = (f.bytes.with(<[u8]>::len), if misdirected { " ASTRAY" } else { "" });
        self.note(format_args!("p{process} write of slot {slot} {} at {offset} lands {len}{misdirected}", f.name));
    }

    /// Lets a write fail. A part of it, or all, may be in the cache or on the disk.
    fn fail(&mut self, f: InFlight) {
        let (slot, process, condition) = (f.slot, f.process, self.conditions[f.slot.index()]);
        let errno = if condition == SlotCondition::Full { 28 } else { 5 };
        if !matches!(condition, SlotCondition::Gone | SlotCondition::NotMounted)
            && let Some(target) = self.target_slot(&f)
            && self.random.one_in(2)
        {
            let sectors = f.bytes.with(<[u8]>::len).div_ceil(SECTOR);
            let cut = self.random.below(sectors + 1);
            let file = self.files[target.index()].entry(f.name).or_default();
            f.bytes.with(|bytes| file.land(f.offset, bytes, false, |i| i < cut));
            self.landed(&f, target);
        }
        self.note(format_args!("p{process} write of slot {slot} at {} fails", f.offset));
        if f.awaited {
            let result = Err(io::Error::from_raw_os_error(errno));
            self.write_failed(process, slot);
            self.processes[process].done.push(Completion::Wrote { slot, result });
        }
    }

    /// Lets a write of a dead process land. It is not flushed, so that a power cut may undo it after it was read.
    fn land_late(&mut self, f: &InFlight, target: Slot) {
        if !self.is_scripted && self.random.one_in(3) {
            self.faults.count(Fault::DroppedWrite);
            return;
        }
        // Late zeros may spoil a copy that repair has put there meanwhile. That counts as damage.
        let is_segment = matches!(f.name, FileName::Segment(_));
        if !self.is_scripted && is_segment && f.bytes.with(|bytes| bytes.iter().all(|b| *b == 0)) {
            let file = self.files[target.index()].entry(f.name).or_default();
            let len = f.bytes.with(<[u8]>::len) as u64;
            let there = |at: u64| file.block(f.offset + at).is_some_and(|b| b.iter().any(|b| *b != 0));
            if (0..len).step_by(format::BLOCK_MIN as usize).any(there) {
                if !self.atlas.may_make_unwritable(target, self.unavailable()) {
                    self.faults.count(Fault::DroppedWrite);
                    return;
                }
                self.atlas.make_unwritable(target);
            }
        }
        let file = self.files[target.index()].entry(f.name).or_default();
        if file.writes > f.writes_before {
            self.faults.count(Fault::Reordered);
        }
        f.bytes.with(|bytes| file.land(f.offset, bytes, false, |_| true));
        self.landed(f, target);
        self.faults.count(Fault::LateWrite);
        self.note(format_args!("p{} write of slot {} {} at {} lands LATE", f.process, f.slot, f.name, f.offset));
    }

    /// Ends the writes of dead processes to a file: each lands or is dropped.
    pub(in crate::sim) fn drain(&mut self, process: usize, slot: Slot, name: FileName) {
        let (directory, now) = (self.open_directory(process, slot), self.now);
        let (ended, stay): (Vec<InFlight>, Vec<InFlight>) = std::mem::take(&mut self.in_flight)
            .into_iter()
            .partition(|f| f.directory == directory && f.name == name && !f.awaited && f.on_its_way_until <= now);
        self.in_flight = stay;
        for f in ended {
            match self.target_slot(&f) {
                Some(target) => self.land_late(&f, target),
                None => self.faults.count(Fault::DroppedWrite),
            }
        }
    }

    /// All processes end at once. Writes in flight, and data that was not flushed, are ruined on all slots.
    pub fn power_cut(&mut self) {
        self.note(format_args!("POWER CUT"));
        for p in 0..self.processes.len() {
            if self.processes[p].alive {
                self.kill(p);
            }
        }
        for f in std::mem::take(&mut self.in_flight) {
            let Some(target) = self.target_slot(&f) else { continue };
            if self.conditions[target.index()].is_away() {
                continue;
            }
            let sectors = f.bytes.with(<[u8]>::len).div_ceil(SECTOR);
            let (style, cut) = (self.random.below(4), self.random.below(sectors + 1));
            let torn = [Fault::MissingWrite, Fault::TornPrefix, Fault::TornSectors];
            if let Some(fault) = torn.get(style) {
                self.faults.count(*fault);
            }
            let random = &mut self.random;
            let keep: Vec<bool> = (0..sectors)
                .map(|i| match style {
                    0 => false,
                    1 => i < cut,
                    2 => random.one_in(2),
                    _ => true,
                })
                .collect();
            let file = self.files[target.index()].entry(f.name).or_default();
            f.bytes.with(|bytes| file.land(f.offset, bytes, false, |i| keep[i]));
        }
        let random = &mut self.random;
        let (mut ruined, mut unpunched) = (0, 0);
        for (garbage, back) in self.files.iter_mut().flat_map(|s| s.values_mut()).map(|f| f.power_cut(random)) {
            (ruined, unpunched) = (ruined + garbage, unpunched + back);
        }
        // A segment that was removed may be back.
        for (directory, name, file) in std::mem::take(&mut self.removed) {
            if let Some(place) = self.slot_holding(directory)
                && self.random.one_in(2)
                && !self.files[place].contains_key(&name)
            {
                self.files[place].insert(name, file);
                unpunched += 1;
            }
        }
        self.counts.unpunched += unpunched;
        (0..ruined).for_each(|_| self.faults.count(Fault::RuinedSector));
    }
}
