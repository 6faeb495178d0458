//! Implements the engine's disk interfaces on the simulated disks: a slot's directory, and the writer's disk. Calls may
//! fail, and each is checked against the invariants.

use crate::base::locks::MutexGuard;
use crate::base::lsn::{Lsn, Slot, SlotSet};
use crate::engine::disk::{SlotDir, SlotSite};
use crate::engine::format::file_name::FileName;
use crate::engine::format::superblock::{Geometry, PLACE, Superblock, SuperblockCopies};
use crate::engine::format::tail_file::{self, GroupRanges, Seeds};
use crate::engine::quorum::cursors::FenceCheck;
use crate::engine::repair::copies::GroupCopy;
use crate::engine::slot::frames;
use crate::engine::slot::job::{self, Job, JobOutput};
use crate::engine::slot::writer_disk::{Completion, LogWrite, WriterDisk};
use crate::os::WriteMode;
use crate::sim::faults::Fault;
use crate::sim::file::{BLOCK, SimFile};
use crate::sim::memo::GroupKey;
use crate::sim::world::{Disks, SlotCondition, World, WrittenBytes};
use std::borrow::Cow;
use std::io;
use std::ops::Range;
use std::sync::Arc;

/// One call in this number fails.
const CALLS: usize = 400;

fn eio() -> io::Error {
    io::Error::from_raw_os_error(5)
}

/// One slot's directory, as one process sees it.
pub struct SimDir {
    pub world: World,
    pub process: usize,
    pub slot: Slot,
}

impl SimDir {
    /// Begins a call that reads. Fails if the process is dead or dies in this call, or by a fault.
    fn reads(&self) -> io::Result<MutexGuard<'_, Disks>> {
        let mut w = self.world.lock();
        w.call(self.process, false)?;
        if w.call_fails(Fault::ReadError, 4 * CALLS, self.slot) {
            w.invariants.call_failed(self.process, self.slot);
            return Err(eio());
        }
        Ok(w)
    }

    /// The same for a file. A look for fragments where there are none draws no fault, so that it leaves a run as it is.
    fn reads_file(&self, name: FileName) -> io::Result<MutexGuard<'_, Disks>> {
        let exists = || {
            let mut w = self.world.lock();
            let held = w.files_of(self.process, self.slot).0.map(|files| files.contains_key(&name));
            held.unwrap_or_else(|| w.files[self.slot.index()].contains_key(&name))
        };
        if matches!(name, FileName::Cold(_)) && !exists() { Err(io::ErrorKind::NotFound.into()) } else { self.reads() }
    }

    /// Begins a call that writes. Fails as [`SimDir::reads`] does.
    fn writes(&self) -> io::Result<MutexGuard<'_, Disks>> {
        let mut w = self.world.lock();
        w.call(self.process, true)?;
        if w.call_fails(Fault::WriteError, CALLS, self.slot) {
            w.invariants.call_failed(self.process, self.slot);
            return Err(eio());
        }
        Ok(w)
    }

    /// Hands the written part of a range to `f` without copying it. The range lies in one frame.
    pub fn read_written(&self, name: FileName, offset: u64, len_max: usize, f: impl FnOnce(&[u8])) -> io::Result<()> {
        let mut w = self.reads()?;
        let file = w.reach(self.process, self.slot, false)?.get(&name).ok_or(io::ErrorKind::NotFound)?;
        file.peek_written(offset, len_max).map(f).ok_or_else(eio)
    }

    /// Writes whole blocks; `durable` writes need no flush. If the process dies in this call the write may land late.
    fn write(&self, name: FileName, offset: u64, bytes: &[u8], durable: bool, zeroes: bool) -> io::Result<()> {
        let alive_before = self.world.lock().is_alive(self.process);
        let mut w = match self.writes() {
            Ok(w) => w,
            Err(e) => {
                let mut w = self.world.lock();
                if alive_before && !w.is_alive(self.process) && w.random.one_in(2) {
                    w.send(self.process, self.slot, name, offset, WrittenBytes::Own(bytes.to_vec()), false);
                }
                return Err(e);
            }
        };
        let (p, slot) = (self.process, self.slot);
        w.note(format_args!("p{p} slot {slot} writes {name} at {offset}"));
        w.judge_place(p, slot);
        w.reach(p, slot, true)?;
        let superblock = if let FileName::Epoch(_) = name {
            let file = w.reach(p, slot, true)?.get(&name);
            let known = file.and_then(|file| file.superblock_in(bytes));
            known.or_else(|| Superblock::decode(bytes).ok().map(Arc::new))
        } else {
            None
        };
        // Writes to a directory that was replaced are not checked, except superblocks: the process relies on them.
        if let (FileName::Epoch(n), Some(superblock)) = (name, &superblock) {
            w.judge_superblock(p, slot, n, offset as usize / PLACE, superblock);
        } else if zeroes {
            w.judge_zeroing(p, slot, name, offset, bytes.len());
        } else if !w.holds_replaced_directory(p, slot) {
            w.judge_write(p, slot, name, offset, bytes);
        }
        // The fault may hit the slot's only superblock.
        let allowed = w.atlas.may_make_unwritable(slot, w.unavailable());
        let lost = allowed && w.damage_strikes(Fault::LostWrite, 3000, slot);
        let misdirected = !lost && allowed && w.damage_strikes(Fault::Misdirected, 3000, slot);
        if lost || misdirected {
            w.atlas.make_unwritable(slot);
        }
        let file = w.reach(p, slot, true)?.entry(name).or_default();
        if lost {
            return Ok(());
        }
        let mut offset = offset;
        if misdirected {
            let file = file.clone();
            offset = file.random_offset(w.faults.random());
        }
        let file = w.reach(p, slot, true)?.entry(name).or_default();
        if misdirected {
            file.mark_misdirected(offset, bytes.len());
        }
        file.land(offset, bytes, durable, |_| true);
        if let Some(superblock) = superblock {
            file.remember_superblock(offset, superblock);
        }
        Ok(())
    }
}

impl SlotDir for SimDir {
    fn list(&self) -> io::Result<Vec<FileName>> {
        let mut w = self.reads()?;
        if w.conditions[self.slot.index()] == SlotCondition::NotMounted {
            return Ok(Vec::new());
        }
        w.reach(self.process, self.slot, false)?;
        if w.holds_replaced_directory(self.process, self.slot) {
            return Err(io::Error::new(io::ErrorKind::NotFound, "another directory is in the slot's place"));
        }
        let names: Vec<FileName> = w.reach(self.process, self.slot, false)?.keys().copied().collect();
        w.listed(self.process, self.slot, &names);
        Ok(names)
    }

    fn site(&self) -> io::Result<SlotSite> {
        Ok(self.world.lock().site(self.slot))
    }

    fn epochs_listed(&self) -> usize {
        self.world.lock().epochs_told()
    }

    fn create_new(&self, name: FileName) -> io::Result<()> {
        let alive_before = self.world.lock().is_alive(self.process);
        let called = self.writes().map(|_| ());
        let mut w = self.world.lock();
        // The process was killed in this call: the file may have been created or not.
        let died = alive_before && !w.is_alive(self.process);
        if called.is_err() && !(died && w.random.one_in(2)) {
            return called;
        }
        let (p, slot) = (self.process, self.slot);
        w.judge_place(p, slot);
        let files = w.reach(self.process, self.slot, true)?;
        if files.contains_key(&name) {
            return Err(io::ErrorKind::AlreadyExists.into());
        }
        files.insert(name, SimFile::default());
        w.note(format_args!("p{p} slot {slot} creates {name}"));
        if called.is_ok() {
            w.created(p, slot, name);
        }
        called
    }

    fn read(&self, name: FileName, offset: u64, len_max: usize) -> io::Result<Vec<u8>> {
        let mut w = self.reads()?;
        let file = w.reach(self.process, self.slot, false)?.get(&name).ok_or(io::ErrorKind::NotFound)?;
        file.read(offset, len_max).ok_or_else(eio)
    }

    fn read_with(&self, name: FileName, offset: u64, len: usize, f: &mut dyn FnMut(&[u8])) -> io::Result<()> {
        let mut w = self.reads_file(name)?;
        let file = w.reach(self.process, self.slot, false)?.get(&name).ok_or(io::ErrorKind::NotFound)?;
        if file.read_with(offset, len, f) { Ok(()) } else { Err(eio()) }
    }

    fn read_shared(&self, name: FileName, offset: u64, len_max: usize) -> io::Result<Arc<Vec<u8>>> {
        let mut w = self.reads()?;
        let file = w.reach(self.process, self.slot, false)?.get_mut(&name).ok_or(io::ErrorKind::NotFound)?;
        let read = if let FileName::Segment(_) = name { SimFile::read_written } else { SimFile::read_shared };
        read(file, offset, len_max).ok_or_else(eio)
    }

    fn holes(&self, name: FileName, range: Range<u64>, count_max: usize) -> io::Result<Vec<Range<u64>>> {
        let mut w = self.reads_file(name)?;
        let file = w.reach(self.process, self.slot, false)?.get(&name).ok_or(io::ErrorKind::NotFound)?;
        Ok(file.holes(range, count_max))
    }

    fn places(&self, name: FileName, bytes: &Arc<Vec<u8>>) -> Option<SuperblockCopies> {
        self.world.lock().files_of(self.process, self.slot).0?.get(&name)?.places(bytes)
    }

    fn groups(&self, name: FileName, bytes: &Arc<Vec<u8>>, of: Seeds) -> GroupRanges {
        let find = || tail_file::verified_groups(bytes, of);
        let mut w = self.world.lock();
        let file = w.files_of(self.process, self.slot).0.and_then(|files| files.get(&name));
        file.and_then(|file| file.groups(bytes, of, &find)).unwrap_or_else(find)
    }

    fn write_at(&self, name: FileName, offset: u64, bytes: &[u8]) -> io::Result<()> {
        let mut whole = Cow::Borrowed(bytes);
        if !bytes.len().is_multiple_of(BLOCK) && !matches!(name, FileName::Segment(_)) {
            whole.to_mut().resize(bytes.len().next_multiple_of(BLOCK), 0);
        }
        self.write(name, offset, &whole, true, false)
    }

    fn write_unflushed(&self, name: FileName, offset: u64, bytes: &[u8]) -> io::Result<()> {
        self.write(name, offset, bytes, false, false)
    }

    fn write_many(&self, name: FileName, writes: &[(u64, &[u8])]) -> io::Result<()> {
        for (offset, bytes) in writes {
            self.write(name, *offset, bytes, false, false)?;
        }
        self.flush(name)
    }

    fn allocate(&self, name: FileName, offset: u64, len: u64) -> io::Result<()> {
        let mut w = self.writes()?;
        let grows = w.allocation_extends_files;
        let file = w.reach(self.process, self.slot, true)?.entry(name).or_default();
        if grows {
            file.allocate(offset + len);
        }
        Ok(())
    }

    /// This call and the next draw no fault of their own. Each accompanies one on a superblock, which does.
    fn last_segment(&self) -> io::Result<Option<u64>> {
        Ok(self.world.lock().reach(self.process, self.slot, false)?.get(&FileName::LastSegment).map(SimFile::length))
    }

    fn raise_last_segment(&self, number: u64) -> io::Result<()> {
        let mut w = self.world.lock();
        // If the process is dead or the disk refuses, the superblock's write fails next.
        if w.is_alive(self.process)
            && let Ok(files) = w.reach(self.process, self.slot, true)
        {
            files.entry(FileName::LastSegment).or_default().lengthen(number);
        }
        Ok(())
    }

    fn zero(&self, name: FileName, offset: u64, len: usize, _: WriteMode) -> io::Result<()> {
        self.write(name, offset, &vec![0; len], true, true)
    }

    fn flush(&self, name: FileName) -> io::Result<()> {
        let mut w = self.writes()?;
        if !w.reach(self.process, self.slot, false)?.contains_key(&name) {
            return Err(io::ErrorKind::NotFound.into());
        }
        let allowed = w.atlas.may_fail_call(self.slot, w.unavailable());
        let fails = allowed && w.damage_strikes(Fault::FlushError, CALLS, self.slot);
        let others: Vec<usize> = if fails { w.alive().filter(|p| *p != self.process).collect() } else { Vec::new() };
        let process = self.process;
        let Some(file) = w.reach(process, self.slot, false)?.get_mut(&name) else { return Ok(()) };
        if fails {
            file.fail_flush(others.into_iter());
            w.atlas.fail_call(self.slot);
            return Err(eio());
        }
        let earlier_failed = file.reports_failed_flush(process, allowed);
        file.flush();
        if earlier_failed {
            w.atlas.fail_call(self.slot);
            return Err(eio());
        }
        w.flushed(self.process);
        Ok(())
    }

    fn drain(&self, name: FileName) -> io::Result<()> {
        let mut w = self.writes()?;
        let (p, slot) = (self.process, self.slot);
        if w.in_flight.iter().any(|f| f.slot == slot && f.name == name && f.process != p && f.awaited) {
            return Err(io::ErrorKind::ResourceBusy.into());
        }
        w.drain(p, slot, name);
        w.note(format_args!("p{p} slot {slot} drains {name}"));
        Ok(())
    }

    fn punch(&self, name: FileName, offset: u64, len: u64) -> io::Result<()> {
        let mut w = self.writes()?;
        let stripes = w.stripes_with_data(self.slot, name, offset..offset + len);
        w.reach(self.process, self.slot, true)?.get_mut(&name).ok_or(io::ErrorKind::NotFound)?.punch(offset, len);
        w.counts.punched += 1;
        let (p, slot) = (self.process, self.slot);
        w.note(format_args!("p{p} slot {slot} punches {name} at {offset}, {len}"));
        if !w.holds_replaced_directory(p, slot) {
            w.judge_punch(p, slot, name, offset, len);
            w.judge_stripes(p, slot, name, &stripes);
        }
        Ok(())
    }

    fn read_anew(&self) {
        self.world.lock().read_anew(self.slot);
    }

    fn reopen(&self) {
        self.world.lock().reopen_directory(self.process, self.slot);
    }

    fn remove(&self, name: FileName) -> io::Result<()> {
        let mut w = self.writes()?;
        w.reach(self.process, self.slot, true)?;
        if !w.holds_replaced_directory(self.process, self.slot) {
            w.judge_removal(self.process, self.slot, name);
        }
        let stripes = w.stripes_with_data(self.slot, name, 0..u64::MAX);
        let file = w.reach(self.process, self.slot, true)?.remove(&name);
        if !stripes.is_empty() && !w.holds_replaced_directory(self.process, self.slot) {
            w.judge_stripes(self.process, self.slot, name, &stripes);
        }
        if let (FileName::Segment(_) | FileName::Cold(_), Some(file)) = (name, file) {
            w.counts.groups_removed += 1;
            let directory = w.open_directory(self.process, self.slot);
            w.removed.push((directory, name, file));
        }
        Ok(())
    }
}

/// The writer's disk, as one process sees it.
pub struct SimDisk {
    pub world: World,
    pub process: usize,
    pub pg_size: u64,
    /// The seed of the log's checksums.
    pub seed: u32,
}

impl WriterDisk for SimDisk {
    fn write(&mut self, write: LogWrite) {
        let (name, offset) = FileName::segment_of(write.from, self.pg_size);
        let len = (write.to - write.from) as usize;
        let address = write.frame.pointer(write.from).expose_provenance();
        let bytes = WrittenBytes::Frame { _held: write.frame, address, from: write.from, len };
        let mut w = self.world.lock();
        if w.atlas.is_beyond() {
            bytes.with(|b| w.remember_groups(self.process, write.from, b, self.seed, self.pg_size));
        }
        bytes.with(|b| w.judge_log_write(self.process, write.slot, write.from, b));
        w.send(self.process, write.slot, name, offset, bytes, true);
    }

    fn job(&mut self, slot: Slot, job: Job) {
        let mut w = self.world.lock();
        w.judge_job(self.process, slot, &job);
        w.processes[self.process].jobs.push((slot, job));
    }

    /// Every third disk that replaces another has large sectors.
    fn has_small_sectors(&self, slot: Slot) -> bool {
        let directory = self.world.lock().directories[slot.index()];
        directory < 6 || !directory.is_multiple_of(3)
    }

    /// The disks of every second process give the cleaner room.
    fn free_bytes(&self, _: Slot) -> Option<u64> {
        (self.process % 2 == 1).then_some(1 << 40)
    }

    /// Reports replaced directories, after a random delay.
    fn lost(&mut self, _needs: &dyn Fn(FileName) -> bool) -> SlotSet {
        let mut w = self.world.lock();
        let now = w.directories;
        let process = &w.processes[self.process];
        let lost: SlotSet =
            Slot::ALL.into_iter().filter(|s| process.known_directories[s.index()] != now[s.index()]).collect();
        if lost.len() > 0 && w.random.one_in(3) {
            w.processes[self.process].known_directories = now;
            return lost;
        }
        SlotSet::NONE
    }

    fn fence_check(&mut self, quorum: Lsn) -> Option<FenceCheck> {
        let mut w = self.world.lock();
        w.fence_check_begins(self.process, quorum);
        if w.random.one_in(2) {
            let check = w.fence_check(self.process);
            if check == FenceCheck::Clear {
                w.fence_check_is_clear(self.process, quorum);
            }
            // The real disk answers `Unsure` at once and asks the workers. Here the answer only comes later.
            if check != FenceCheck::Unsure {
                return Some(check);
            }
        }
        w.processes[self.process].fence_checks.push(quorum);
        None
    }

    fn submit(&mut self) {}

    fn reap(&mut self, done: &mut Vec<Completion>) {
        done.append(&mut self.world.lock().processes[self.process].done);
    }
}

/// Does one job of a process, or answers a fence check. False if there was neither.
pub fn do_job(world: &World, process: usize) -> bool {
    let mut w = world.lock();
    if w.meets_limit(process) {
        return w.answer_fence_check(process);
    }
    if w.random.one_in(3) && w.answer_fence_check(process) {
        return true;
    }
    let Some((slot, job)) = w.next_job(process) else { return w.answer_fence_check(process) };
    let kind = job.kind();
    w.note(format_args!("p{process} slot {slot} does {kind:?}"));
    drop(w);
    let dir = SimDir { world: world.clone(), process, slot };
    let read = if let Job::Rejoin { read, .. } = &job { Some(read.from) } else { None };
    world.lock().set_job(process, Some(kind));
    let output = match &job {
        Job::ReadPart { geometry, .. } => {
            let g = *geometry;
            let find = |bytes: &[u8], here, at, epoch| find(&dir, &g, bytes, here, (at, epoch, g.seed()));
            job::run_by(&dir, job, Some(&find))
        }
        _ => job::run(&dir, job),
    };
    world.lock().set_job(process, None);
    if let Err(e) = &output {
        world.lock().note(format_args!("p{process} slot {slot} {kind:?}: {e}"));
    }
    if let Some(from) = read {
        let verified = if let Ok(JobOutput::Rejoined(r)) = &output { Some((from, r.verified)) } else { None };
        world.lock().read_back(process, slot, verified);
    }
    world.lock().job_done(process, Completion::Job { slot, kind, output });
    true
}

/// Finds a group in the bytes that were just read of the slot's segment, or takes the result of an earlier search.
fn find(dir: &SimDir, g: &Geometry, bytes: &[u8], here: usize, key: GroupKey) -> Option<GroupCopy> {
    let (at, epoch, seed) = key;
    let (name, offset) = FileName::segment_of(at, g.pg_size);
    let mut w = dir.world.lock();
    let (files, memo) = w.files_of(dir.process, dir.slot);
    let Some(file) = files.and_then(|files| files.get(&name)) else {
        return frames::verified_group(bytes, here, at, epoch, seed);
    };
    if let Some(found) = memo.get(key, file, offset).filter(|f| f.range.end <= bytes.len()) {
        return Some(found);
    }
    let found = frames::verified_group(bytes, here, at, epoch, seed)?;
    memo.put(key, file, offset, found.len, found.clone());
    Some(found)
}
