//! The engine's interfaces to disks and clock, as the testbed implements them: directories whose calls a hook decides
//! about, and a writer's disk on which writes wait for the script.

use crate::base::lsn::{EpochNumber, Lsn, SLOTS, Slot, SlotSet};
use crate::engine::disk::{Fleet, SlotDir, SlotDirs, SlotSite};
use crate::engine::format::file_name::FileName;
use crate::engine::quorum::cursors::FenceCheck;
use crate::engine::quorum::mounts::SlotMounts;
use crate::engine::slot::access::VolumeAccess;
use crate::engine::slot::job::Job;
use crate::engine::slot::writer_disk::{Completion, LogWrite, WriterDisk};
use crate::engine::writer::clock::VolumeClock;
use crate::sim::file::{BLOCK, SimFile};
use crate::sim::scenario::{Call, CallFate, Content, Op, PG, Testbed, WriteInFlight};
use std::collections::BTreeMap;
use std::io;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

pub(super) struct TestbedClock(pub Testbed);

impl VolumeClock for TestbedClock {
    fn now(&self) -> Duration {
        self.0.0.disks.lock().now
    }

    fn wall_us(&self) -> u64 {
        self.now().as_micros() as u64
    }
}

/// The slots as one opener reaches them. Its calls go to one slot after another.
pub(super) struct TestbedFleet {
    pub testbed: Testbed,
    pub process: usize,
    pub visible: SlotSet,
}

impl Fleet for TestbedFleet {
    fn each<T: Send + 'static>(
        &self,
        set: SlotSet,
        call: impl Fn(Slot, &dyn SlotDir) -> io::Result<T> + Send + Sync + 'static,
    ) -> [Option<io::Result<T>>; SLOTS] {
        let mut out: [Option<io::Result<T>>; SLOTS] = [const { None }; SLOTS];
        for slot in set.iter() {
            let dir = self.testbed.dir(self.process, slot);
            let reached = self.visible.contains(slot);
            out[slot.index()] = Some(if reached { call(slot, &dir) } else { Err(io::ErrorKind::NotFound.into()) });
        }
        out
    }

    fn dirs(&self) -> SlotDirs {
        let dir = |s: Slot| Arc::new(self.testbed.dir(self.process, s)) as Arc<dyn SlotDir>;
        Slot::ALL.map(|s| self.visible.contains(s).then(|| dir(s)))
    }

    fn mounts(&self) -> SlotMounts {
        self.testbed.0.disks.lock().mounts
    }

    fn next_epoch(&self, highest: u64) -> io::Result<u64> {
        let mut draw = self.testbed.0.draw.lock();
        let Some(draw) = &mut *draw else { return Ok(highest + 1) };
        *draw += 1;
        Ok(EpochNumber::after(highest, *draw).0)
    }
}

impl VolumeAccess for TestbedFleet {}

/// One slot's directory for one process.
pub struct TestbedDir {
    pub testbed: Testbed,
    pub process: usize,
    pub slot: Slot,
}

impl TestbedDir {
    /// The slot's files, unless the process is dead or the slot fails.
    fn files<T>(&self, f: impl FnOnce(&mut BTreeMap<FileName, SimFile>) -> io::Result<T>) -> io::Result<T> {
        let mut disks = self.testbed.0.disks.lock();
        if !disks.alive[self.process] {
            return Err(io::Error::other("the process was killed"));
        }
        if disks.failing.contains(self.slot) {
            return Err(io::Error::from_raw_os_error(5));
        }
        f(&mut disks.files[self.slot.index()])
    }

    fn file<T>(&self, name: FileName, f: impl FnOnce(&mut SimFile) -> T) -> io::Result<T> {
        self.files(|files| files.get_mut(&name).map(f).ok_or_else(|| io::ErrorKind::NotFound.into()))
    }

    /// Asks the process's hook what happens to a call.
    fn call_hook(&self, op: Op, name: Option<FileName>) -> CallFate {
        let process = self.process;
        // The hook is not asked about calls of a dead process.
        let alive = self.testbed.is_alive(process);
        let hook = self.testbed.0.hooks.lock().remove(&process).filter(|_| alive);
        let Some(mut hook) = hook else { return CallFate::Proceed };
        let act = hook(Call { slot: self.slot, op, name });
        self.testbed.0.hooks.lock().insert(process, hook);
        act
    }

    fn make<T>(&self, op: Op, name: Option<FileName>, call: impl FnOnce() -> io::Result<T>) -> io::Result<T> {
        let process = self.process;
        match self.call_hook(op, name) {
            CallFate::Proceed => call(),
            CallFate::DieBefore => {
                self.testbed.kill(process);
                call()
            }
            CallFate::DieDuring => {
                let _ = call();
                self.testbed.kill(process);
                Err(io::Error::other("the process was killed"))
            }
            CallFate::FailFlush => {
                name.map_or(Ok(false), |name| self.file(name, |file| file.fail_flush(std::iter::empty())))?;
                Err(io::Error::from_raw_os_error(5))
            }
        }
    }

    fn write(&self, name: FileName, offset: u64, bytes: &[u8], durable: bool) -> io::Result<()> {
        let (process, slot) = (self.process, self.slot);
        let mut bytes = bytes.to_vec();
        bytes.resize(bytes.len().next_multiple_of(BLOCK), 0);
        match self.call_hook(Op::Write, Some(name)) {
            CallFate::Proceed | CallFate::FailFlush => (),
            CallFate::DieBefore => self.testbed.kill(process),
            CallFate::DieDuring => {
                let bytes = Content::Own(bytes.clone());
                let flight = WriteInFlight {
                    process,
                    slot,
                    name,
                    offset,
                    bytes,
                    reports: false,
                    hung: false,
                    on_its_way_until: Duration::ZERO,
                };
                self.testbed.0.flights.lock().push(flight);
                self.testbed.kill(process);
            }
        }
        self.files(|files| {
            files.entry(name).or_default().land(offset, &bytes, durable, |_| true);
            Ok(())
        })
    }
}

impl SlotDir for TestbedDir {
    fn list(&self) -> io::Result<Vec<FileName>> {
        self.make(Op::List, None, || self.files(|files| Ok(files.keys().copied().collect())))
    }

    fn site(&self) -> io::Result<SlotSite> {
        let mount = self.testbed.0.disks.lock().mounts[self.slot.index()];
        self.files(|files| Ok(SlotSite { mount, exists: !files.is_empty(), path: PathBuf::new() }))
    }

    fn create_new(&self, name: FileName) -> io::Result<()> {
        self.make(Op::Create, Some(name), || {
            self.files(|files| match files.contains_key(&name) {
                true => Err(io::ErrorKind::AlreadyExists.into()),
                false => {
                    files.insert(name, SimFile::default());
                    Ok(())
                }
            })
        })
    }

    fn read(&self, name: FileName, offset: u64, len_max: usize) -> io::Result<Vec<u8>> {
        let unreadable = || io::Error::from_raw_os_error(5);
        self.make(Op::Read, Some(name), || self.file(name, |file| file.read(offset, len_max))?.ok_or_else(unreadable))
    }

    fn holes(&self, name: FileName, range: Range<u64>, count_max: usize) -> io::Result<Vec<Range<u64>>> {
        self.make(Op::Read, Some(name), || self.file(name, |file| file.holes(range, count_max)))
    }

    fn write_at(&self, name: FileName, offset: u64, bytes: &[u8]) -> io::Result<()> {
        self.write(name, offset, bytes, true)
    }

    fn write_unflushed(&self, name: FileName, offset: u64, bytes: &[u8]) -> io::Result<()> {
        self.write(name, offset, bytes, false)
    }

    fn write_many(&self, name: FileName, writes: &[(u64, &[u8])]) -> io::Result<()> {
        writes.iter().try_for_each(|(offset, bytes)| self.write(name, *offset, bytes, false))?;
        self.flush(name)
    }

    fn allocate(&self, name: FileName, offset: u64, len: u64) -> io::Result<()> {
        self.make(Op::Allocate, Some(name), || {
            self.files(|files| {
                files.entry(name).or_default().allocate(offset + len);
                Ok(())
            })
        })
    }

    fn last_segment(&self) -> io::Result<Option<u64>> {
        self.files(|files| Ok(files.get(&FileName::LastSegment).map(SimFile::length)))
    }

    fn raise_last_segment(&self, number: u64) -> io::Result<()> {
        self.files(|files| {
            files.entry(FileName::LastSegment).or_default().lengthen(number);
            Ok(())
        })
    }

    fn flush(&self, name: FileName) -> io::Result<()> {
        self.make(Op::Flush, Some(name), || self.file(name, SimFile::flush))
    }

    /// Lets the writes of dead processes to this file land. Fails if a living process has one in flight, because
    /// waiting would not end that.
    fn drain(&self, name: FileName) -> io::Result<()> {
        let (process, slot) = (self.process, self.slot);
        self.make(Op::Drain, Some(name), || {
            let now = self.testbed.0.disks.lock().now;
            let of_others = |f: &&WriteInFlight| {
                f.slot == slot && f.name == name && f.process != process && f.on_its_way_until <= now
            };
            let flights: Vec<(usize, bool)> =
                self.testbed.0.flights.lock().iter().filter(of_others).map(|f| (f.process, f.reports)).collect();
            if flights.iter().any(|(_, alive)| *alive) {
                return Err(io::ErrorKind::ResourceBusy.into());
            }
            self.testbed.0.flights.lock().iter_mut().filter(|f| of_others(&&**f)).for_each(|f| f.hung = false);
            for (dead, _) in flights {
                self.testbed.land_one(dead, slot);
            }
            Ok(())
        })
    }

    fn punch(&self, name: FileName, offset: u64, len: u64) -> io::Result<()> {
        self.make(Op::Punch, Some(name), || self.file(name, |file| file.punch(offset, len)))
    }

    fn read_anew(&self) {
        for file in self.testbed.0.disks.lock().files[self.slot.index()].values_mut() {
            file.doomed().into_iter().for_each(|at| file.land(at, &[0xA5; BLOCK], true, |_| true));
        }
    }

    fn reopen(&self) {
        self.read_anew();
    }

    fn remove(&self, name: FileName) -> io::Result<()> {
        self.make(Op::Remove, Some(name), || {
            self.files(|files| {
                files.remove(&name);
                Ok(())
            })
        })
    }
}

/// A writer's disk. Writes wait for the script.
pub(super) struct TestbedDisk {
    pub testbed: Testbed,
    pub process: usize,
    pub number: u64,
}

impl WriterDisk for TestbedDisk {
    fn write(&mut self, write: LogWrite) {
        let LogWrite { slot, from, to, frame, .. } = write;
        let (name, offset) = FileName::segment_of(from, PG);
        let bytes = Content::Frame { address: frame.pointer(from).addr(), len: (to - from) as usize, _held: frame };
        let flight = WriteInFlight {
            process: self.process,
            slot,
            name,
            offset,
            bytes,
            reports: true,
            hung: false,
            on_its_way_until: Duration::ZERO,
        };
        self.testbed.0.flights.lock().push(flight);
    }

    fn job(&mut self, slot: Slot, job: Job) {
        self.testbed.process_io(self.process, |h| h.jobs.push((slot, job)));
    }

    fn fence_check(&mut self, quorum: Lsn) -> Option<FenceCheck> {
        let check = self.testbed.fence_check(self.process, self.number);
        self.testbed.process_io(self.process, |h| {
            if h.fence_checks_by_workers {
                return Some(FenceCheck::Unsure);
            }
            if h.holds_fence_checks {
                h.held_answers.push(Completion::FenceChecked { quorum, result: check });
                return None;
            }
            Some(check)
        })
    }

    fn free_bytes(&self, _: Slot) -> Option<u64> {
        self.testbed.process_io(self.process, |h| h.free_bytes)
    }

    fn submit(&mut self) {}

    fn reap(&mut self, done: &mut Vec<Completion>) {
        self.testbed.process_io(self.process, |h| done.append(&mut h.done));
    }
}
