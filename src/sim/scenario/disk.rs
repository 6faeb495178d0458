//! The script's hold on the simulated disks: a hook decides about each call on a directory, and the script answers the
//! writer's fence checks.

use crate::base::lsn::{EpochNumber, Lsn, SLOTS, Slot, SlotSet};
use crate::engine::disk::{Fleet, SlotDir, SlotDirs, SlotSite};
use crate::engine::format::file_name::FileName;
use crate::engine::quorum::cursors::FenceCheck;
use crate::engine::quorum::mounts::SlotMounts;
use crate::engine::slot::access::VolumeAccess;
use crate::engine::slot::job::Job;
use crate::engine::slot::writer_disk::{Completion, LogWrite, WriterDisk};
use crate::sim::dir::{SimDir, SimDisk};
use crate::sim::file::BLOCK;
use crate::sim::scenario::{Call, CallFate, Op, Testbed};
use crate::sim::world::WrittenBytes;
use std::io;
use std::ops::Range;
use std::sync::Arc;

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
        *self.testbed.0.mounts.lock()
    }

    fn next_epoch(&self, highest: u64) -> io::Result<u64> {
        let mut draw = self.testbed.0.draw.lock();
        let Some(draw) = &mut *draw else { return Ok(highest + 1) };
        *draw += 1;
        Ok(EpochNumber::after(highest, *draw).0)
    }
}

impl VolumeAccess for TestbedFleet {}

/// One slot's directory for one process, behind that process's hook.
pub struct HookedDir {
    pub testbed: Testbed,
    pub dir: SimDir,
}

impl HookedDir {
    /// Asks the process's hook what happens to a call.
    fn call_hook(&self, op: Op, name: Option<FileName>) -> CallFate {
        let SimDir { process, slot, .. } = self.dir;
        // The hook is not asked about calls of a dead process.
        let alive = self.testbed.is_alive(process);
        let hook = self.testbed.0.hooks.lock().remove(&process).filter(|_| alive);
        let Some(mut hook) = hook else { return CallFate::Proceed };
        let fate = hook(Call { slot, op, name });
        self.testbed.0.hooks.lock().insert(process, hook);
        fate
    }

    fn make<T>(&self, op: Op, name: Option<FileName>, call: impl FnOnce() -> io::Result<T>) -> io::Result<T> {
        let SimDir { process, slot, .. } = self.dir;
        match self.call_hook(op, name) {
            CallFate::Proceed => call(),
            CallFate::DieBefore => {
                self.testbed.disks().kill(process);
                call()
            }
            CallFate::DieDuring => {
                let _ = call();
                self.testbed.disks().kill(process);
                Err(io::Error::other("the process was killed"))
            }
            CallFate::FailFlush => {
                if let Some(name) = name {
                    let mut disks = self.testbed.disks();
                    let file = disks.reach(process, slot, false)?.get_mut(&name).ok_or(io::ErrorKind::NotFound)?;
                    file.fail_flush(std::iter::empty());
                }
                Err(io::Error::from_raw_os_error(5))
            }
        }
    }

    /// Asks the hook about a write. If the process dies during it, the write stays in flight.
    fn before_write(&self, name: FileName, offset: u64, bytes: &[u8]) {
        let SimDir { process, slot, .. } = self.dir;
        let fate = self.call_hook(Op::Write, Some(name));
        let mut disks = self.testbed.disks();
        if fate == CallFate::DieDuring {
            let mut bytes = bytes.to_vec();
            bytes.resize(bytes.len().next_multiple_of(BLOCK), 0);
            disks.send(process, slot, name, offset, WrittenBytes::Own(bytes), false);
        }
        if matches!(fate, CallFate::DieBefore | CallFate::DieDuring) {
            disks.kill(process);
        }
    }
}

impl SlotDir for HookedDir {
    fn list(&self) -> io::Result<Vec<FileName>> {
        self.make(Op::List, None, || self.dir.list())
    }

    fn site(&self) -> io::Result<SlotSite> {
        let exists = !self.dir.list()?.is_empty();
        Ok(SlotSite { mount: self.testbed.0.mounts.lock()[self.dir.slot.index()], exists, ..SlotSite::default() })
    }

    fn create_new(&self, name: FileName) -> io::Result<()> {
        self.make(Op::Create, Some(name), || self.dir.create_new(name))
    }

    fn read(&self, name: FileName, offset: u64, len_max: usize) -> io::Result<Vec<u8>> {
        self.make(Op::Read, Some(name), || self.dir.read(name, offset, len_max))
    }

    fn holes(&self, name: FileName, range: Range<u64>, count_max: usize) -> io::Result<Vec<Range<u64>>> {
        self.make(Op::Read, Some(name), || self.dir.holes(name, range, count_max))
    }

    fn write_at(&self, name: FileName, offset: u64, bytes: &[u8]) -> io::Result<()> {
        self.before_write(name, offset, bytes);
        self.dir.write_at(name, offset, bytes)
    }

    fn write_unflushed(&self, name: FileName, offset: u64, bytes: &[u8]) -> io::Result<()> {
        self.before_write(name, offset, bytes);
        self.dir.write_unflushed(name, offset, bytes)
    }

    fn write_many(&self, name: FileName, writes: &[(u64, &[u8])]) -> io::Result<()> {
        writes.iter().try_for_each(|(offset, bytes)| self.write_unflushed(name, *offset, bytes))?;
        self.flush(name)
    }

    fn allocate(&self, name: FileName, offset: u64, len: u64) -> io::Result<()> {
        self.make(Op::Allocate, Some(name), || self.dir.allocate(name, offset, len))
    }

    fn last_segment(&self) -> io::Result<Option<u64>> {
        self.dir.last_segment()
    }

    fn raise_last_segment(&self, number: u64) -> io::Result<()> {
        self.dir.raise_last_segment(number)
    }

    fn flush(&self, name: FileName) -> io::Result<()> {
        self.make(Op::Flush, Some(name), || self.dir.flush(name))
    }

    fn drain(&self, name: FileName) -> io::Result<()> {
        self.make(Op::Drain, Some(name), || self.dir.drain(name))
    }

    fn punch(&self, name: FileName, offset: u64, len: u64) -> io::Result<()> {
        self.make(Op::Punch, Some(name), || self.dir.punch(name, offset, len))
    }

    fn read_anew(&self) {
        self.dir.read_anew();
    }

    fn reopen(&self) {
        self.dir.reopen();
    }

    fn remove(&self, name: FileName) -> io::Result<()> {
        self.make(Op::Remove, Some(name), || self.dir.remove(name))
    }
}

/// A writer's disk, whose fence checks and free space are as the script says.
pub(super) struct ScriptedDisk {
    pub testbed: Testbed,
    pub disk: SimDisk,
    pub number: u64,
}

impl WriterDisk for ScriptedDisk {
    fn write(&mut self, write: LogWrite) {
        self.disk.write(write);
    }

    fn job(&mut self, slot: Slot, job: Job) {
        self.disk.job(slot, job);
    }

    fn fence_check(&mut self, quorum: Lsn) -> Option<FenceCheck> {
        let check = self.testbed.fence_check(self.disk.process, self.number);
        self.testbed.script_of(self.disk.process, |script| {
            if script.fence_checks_by_workers {
                return Some(FenceCheck::Unsure);
            }
            if script.holds_fence_checks {
                script.held_answers.push(Completion::FenceChecked { quorum, result: check });
                return None;
            }
            Some(check)
        })
    }

    fn free_bytes(&self, _: Slot) -> Option<u64> {
        self.testbed.script_of(self.disk.process, |script| script.free_bytes)
    }

    fn submit(&mut self) {}

    fn reap(&mut self, done: &mut Vec<Completion>) {
        self.disk.reap(done);
    }
}
