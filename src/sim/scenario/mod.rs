//! [`Testbed`]: the simulated disks under the control of a script, for the counterexample tests. Openers and writers run the real
//! code. A write lands only when the script says so, and an opener dies at the call that the script names. Nothing is
//! random.
//!
//! A model knows which MTRs were acknowledged. A scenario plays its moves, and a broken promise comes back as an error
//! that begins with the promise's code, such as "S1". An error that begins with "script:" means that the scenario no
//! longer fits the code.

mod disk;
mod member;
mod writer;

pub use writer::ScriptedWriter;

use crate::base::locks::{Mutex, MutexGuard};
use crate::base::lsn::{Lsn, PageId, Slot, SlotSet, format};
use crate::config::options::Options;
use crate::engine::disk::{Fleet, SlotDir};
use crate::engine::format::file_name::FileName;
use crate::engine::format::group;
use crate::engine::format::stripe::STRIPE;
use crate::engine::format::superblock::{self, Durability, Geometry, Superblock};
use crate::engine::page::cache::Pages;
use crate::engine::page::log_reader::LogReader;
use crate::engine::page::views::Reads;
use crate::engine::quorum::READ_QUORUM;
use crate::engine::quorum::cursors::FenceCheck;
use crate::engine::quorum::epochs::EpochHistory;
use crate::engine::quorum::mounts::{SlotMount, SlotMounts};
use crate::engine::quorum::vote::Join;
use crate::engine::reader;
use crate::engine::recovery::open::{self, Opened, Recovered};
use crate::engine::recovery::redo::redo_map;
use crate::engine::slot::superblock_io;
use crate::engine::slot::writer_disk::Completion;
use crate::engine::writer::Writer;
use crate::engine::writer::lifecycle::build::build;
use crate::error::{OpenError, ReadError};
use crate::sim::dir::{SimDir, SimDisk};
use crate::sim::file::{BLOCK, block_hash};
use crate::sim::fragments::StripeBlocks;
use crate::sim::model::{Model, ModelMtr, PageImages};
pub use crate::sim::run::Passed;
use crate::sim::run::{EPOCHS_TOLD, SimClock, SimEarlier};
use crate::sim::scenario::disk::{HookedDir, ScriptedDisk, TestbedFleet};
use crate::sim::world::{Disks, Files, InFlight, SlotCondition, World, newest_superblock};
use std::collections::{BTreeSet, HashMap};
use std::io;
use std::sync::Arc;
use std::time::Duration;

pub const PAGE: usize = 4096;
pub const PG: u64 = 64 << 20;
/// No scenario uses more pages than these. Pages that the model does not know must not exist.
const PAGES: u64 = 10;

/// How long a stall may last: longer than any script lets time jump.
pub const STALL_MAX: Duration = Duration::from_secs(1 << 20);

/// The slots with these names: `"ABF"`.
pub fn slots(names: &str) -> SlotSet {
    names.bytes().map(|b| Slot(b - b'A')).collect()
}

/// The slot with this name.
pub fn slot(name: &str) -> Slot {
    Slot(name.as_bytes()[0] - b'A')
}

/// An error with the text `otherwise`, unless `holds` is true.
pub fn ensure(holds: bool, otherwise: &str) -> Passed {
    if holds { Ok(()) } else { Err(otherwise.into()) }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Op {
    List,
    Create,
    Read,
    Write,
    Allocate,
    Flush,
    Drain,
    Punch,
    Remove,
}

/// A call on a slot's directory that a process is about to make.
#[derive(Clone, Copy, Debug)]
pub struct Call {
    pub slot: Slot,
    pub op: Op,
    pub name: Option<FileName>,
}

impl Call {
    pub fn is(&self, op: Op, name: FileName) -> bool {
        self.op == op && self.name == Some(name)
    }
}

/// The hook's answer: it decides how a call ends.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum CallFate {
    /// The call is made.
    Proceed,
    /// The process dies before the call.
    DieBefore,
    /// The process dies during the call: a write stays in flight, and any other call takes effect.
    DieDuring,
    /// A flush fails. The written data is in the page cache, and no later flush makes it durable.
    FailFlush,
}

pub type Hook = Box<dyn FnMut(Call) -> CallFate + Send>;

/// The time until which a hung write hangs. It lands only if somebody waits for its file.
const HUNG: Duration = Duration::MAX;

/// The script's choices for one process.
#[derive(Default)]
struct ProcessScript {
    /// Slots whose claims its fence checks do not read.
    unread_claims: SlotSet,
    /// Fence checks are answered later.
    holds_fence_checks: bool,
    /// Fence checks are answered by the slots' workers.
    fence_checks_by_workers: bool,
    /// Answers that are held back.
    held_answers: Vec<Completion>,
    /// Slots whose workers are paused.
    paused: SlotSet,
    /// The free bytes that each of its disks reports.
    free_bytes: Option<u64>,
}

struct TestbedState {
    world: World,
    /// Where the slots lie.
    mounts: Mutex<SlotMounts>,
    model: Mutex<Model>,
    hooks: Mutex<HashMap<usize, Hook>>,
    scripts: Mutex<HashMap<usize, ProcessScript>>,
    failure: Mutex<Option<String>>,
    geometry: Geometry,
    /// The last draw for an epoch's number; without one, openers count by ones.
    draw: Mutex<Option<u64>>,
    reclaims: bool,
    zero_chunk: u64,
}

/// The simulated disks, the script's hooks, and the model.
#[derive(Clone)]
pub struct Testbed(Arc<TestbedState>);

/// All slots' files at one moment.
pub struct CopiedSlots {
    files: Vec<Files>,
    /// The MTRs that were appended before.
    mtrs: usize,
}

/// How an attempt to open ended.
pub enum Opening {
    Open(ScriptedWriter),
    Refused(OpenError),
    Died,
}

/// An MTR that was appended.
#[derive(Clone, Copy, Debug)]
pub struct Appended {
    pub index: usize,
    /// The address of its group, if it is the group's first MTR.
    pub begin: Lsn,
    pub end: Lsn,
}

impl Testbed {
    pub fn new() -> Testbed {
        Testbed::of_volume(0x51)
    }

    /// Its writers reclaim space, frame by frame.
    pub fn reclaiming() -> Testbed {
        Testbed::with(0x51, true, 0)
    }

    /// Its writers zero space ahead of the log, four blocks at a time.
    pub fn zeroing() -> Testbed {
        Testbed::with(0x51, false, 16 << 10)
    }

    pub fn of_volume(id: u128) -> Testbed {
        Testbed::with(id, false, 0)
    }

    fn with(id: u128, reclaims: bool, zero_chunk: u64) -> Testbed {
        let id = uuid::Uuid::from_u128(id);
        let geometry =
            Geometry { volume: id, log: id, page_size: PAGE as u32, block_size: 4096, pg_size: PG, is_fork: false };
        Testbed(Arc::new(TestbedState {
            world: Arc::new(Mutex::new(Disks::scripted())),
            mounts: Mutex::default(),
            model: Mutex::default(),
            hooks: Mutex::default(),
            scripts: Mutex::default(),
            failure: Mutex::new(None),
            geometry,
            draw: Mutex::new(None),
            reclaims,
            zero_chunk,
        }))
    }

    /// A new volume with its root page on all six slots, and its writer.
    pub fn create(&self) -> Passed<ScriptedWriter> {
        self.create_at(Lsn(4096))
    }

    /// As `create`, with a log that begins so that VCL is now at `vcl`. Near an extent's end epochs follow each other
    /// at short distances.
    pub fn create_with(&self, vcl: Lsn) -> Passed<ScriptedWriter> {
        let writer = self.create_at(Lsn(vcl.0 - 2 * 4096))?;
        ensure(writer.shared.replicator().quorum().vcl() == vcl, "script: the root page takes more than two blocks")?;
        Ok(writer)
    }

    /// As `create`, with a log that begins at `begin`.
    pub fn create_at(&self, begin: Lsn) -> Passed<ScriptedWriter> {
        self.create_by(begin, open::create)
    }

    /// The volume of a clone, marked as unfinished.
    pub fn create_clone(&self) -> Passed<ScriptedWriter> {
        self.create_by(Lsn(4096), open::create_clone)
    }

    fn create_by(
        &self,
        begin: Lsn,
        create: fn(&TestbedFleet, Geometry, Durability) -> Result<Opened, OpenError>,
    ) -> Passed<ScriptedWriter> {
        let process = self.start();
        let fleet = TestbedFleet { testbed: self.clone(), process, visible: SlotSet::ALL };
        let created = create(&fleet, self.0.geometry, Durability::Dsync);
        let mut opened = created.map_err(|e| format!("script: create: {e}"))?;
        opened.history = EpochHistory::first(begin);
        (opened.begin, opened.recovered.history) = (begin, opened.history.clone());
        for superblock in opened.superblocks.iter_mut().flatten() {
            superblock.history = EpochHistory::first(begin);
            let dir = self.dir(process, superblock.slot);
            superblock_io::write_super(&dir, superblock).map_err(|e| format!("script: create: {e}"))?;
        }
        let writer = self.start_writer(opened, process)?;
        let root = writer.append(&[(0, 0)])?;
        writer.land(SlotSet::ALL)?;
        ensure(writer.acknowledged(root), "script: the root page is not acknowledged")?;
        Ok(writer)
    }

    fn disks(&self) -> MutexGuard<'_, Disks> {
        self.0.world.lock()
    }

    fn start(&self) -> usize {
        self.disks().start_process()
    }

    pub fn dir(&self, process: usize, slot: Slot) -> HookedDir {
        HookedDir { testbed: self.clone(), dir: SimDir { world: self.0.world.clone(), process, slot } }
    }

    /// Opens for writing with the slots in `visible`. It is an error if the open is refused.
    pub fn open(&self, visible: &str) -> Passed<ScriptedWriter> {
        match self.open_with(visible, |_| CallFate::Proceed)? {
            Opening::Open(writer) => Ok(writer),
            Opening::Refused(e) => Err(format!("A1: an open over {visible} is refused: {e}")),
            Opening::Died => Err("script: the opener died".into()),
        }
    }

    /// As `open`, and `hook` decides what happens to each call of the opener. A refused open is not an error.
    pub fn open_with(&self, visible: &str, hook: impl FnMut(Call) -> CallFate + Send + 'static) -> Passed<Opening> {
        let process = self.start();
        self.0.hooks.lock().insert(process, Box::new(hook));
        let fleet = TestbedFleet { testbed: self.clone(), process, visible: slots(visible) };
        let opened = open::open(&fleet, |_| Ok(()));
        self.0.hooks.lock().remove(&process);
        self.take_failure()?;
        match opened {
            _ if !self.is_alive(process) => Ok(Opening::Died),
            Ok(opened) => {
                let old = self.speak_format_1();
                ensure(
                    old.len() < READ_QUORUM,
                    "S1: an older release would open the volume, and drop what is logged now",
                )?;
                self.start_writer(opened, process).map(Opening::Open)
            }
            Err(e) => {
                self.disks().kill(process);
                Ok(Opening::Refused(e))
            }
        }
    }

    /// An open that dies at a call for which `hook` says so.
    pub fn open_and_die(&self, visible: &str, hook: impl FnMut(Call) -> CallFate + Send + 'static) -> Passed {
        match self.open_with(visible, hook)? {
            Opening::Died => Ok(()),
            Opening::Open(_) => Err("script: the opener did not die".into()),
            Opening::Refused(e) => Err(format!("script: the opener was refused before it died: {e}")),
        }
    }

    /// Keeps an error from within a hook, for the open that the hook belongs to.
    pub fn note_failure(&self, result: Passed) {
        if let Err(what) = result {
            self.0.failure.lock().get_or_insert(what);
        }
    }

    /// The first error from within a hook.
    pub fn take_failure(&self) -> Passed {
        self.0.failure.lock().take().map_or(Ok(()), Err)
    }

    fn start_writer(&self, opened: Opened, process: usize) -> Passed<ScriptedWriter> {
        let (number, history) = (opened.number, opened.history.clone());
        let obsolete = opened.obsolete_below();
        let base = self.0.model.lock().expose(&history, false)?;
        let fleet = TestbedFleet { testbed: self.clone(), process, visible: SlotSet::ALL };
        let world = || self.0.world.clone();
        let disk = SimDisk { world: world(), process, pg_size: PG, seed: self.0.geometry.seed() };
        let disk = Box::new(ScriptedDisk { testbed: self.clone(), disk, number });
        let mut options = Options::default().page_size(PAGE as u32).pg_size(PG).cache_bytes(64 * PAGE as u64);
        options.epochs_told = EPOCHS_TOLD;
        (options.merge_after, options.stall_max) = (Duration::from_millis(300), STALL_MAX);
        (options.reclaim, options.reclaim_unit, options.reclaim_readers) = (self.0.reclaims, format::FRAME, 1);
        options.zero_chunk = self.0.zero_chunk;
        let (mut parts, engine) = build(opened, fleet.dirs(), disk, Arc::new(SimClock(world())), &options);
        parts.earlier = Box::new(SimEarlier { world: world(), process });
        let shared = Arc::new(Writer::new(parts, engine));
        shared.replicator().superblocks().remove_old_epochs(obsolete);
        // Repair would make copies that the script does not ask for. `ScriptedWriter::allow_repair` turns it on.
        shared.replicator().repair().pause(true);
        let mine = Arc::new(Mutex::new(Vec::new()));
        let writer = ScriptedWriter { testbed: self.clone(), process, number, shared, mine };
        writer.run_jobs()?;
        self.check_pages(&base, "an open", |page| writer.shared.read_newest(page))?;
        Ok(writer)
    }

    fn check_pages(
        &self,
        state: &PageImages,
        reader: &str,
        read: impl Fn(PageId) -> Result<crate::Page, ReadError>,
    ) -> Passed {
        let all: BTreeSet<PageId> = state.keys().copied().chain((0..PAGES).map(PageId)).collect();
        for page in all {
            match (read(page), state.get(&page)) {
                (Ok(got), Some(want)) if got[..] == want[..] => (),
                (Err(ReadError::NoSuchPage(_)), None) => (),
                (Ok(_), Some(_)) => return Err(format!("S1: {reader} reads wrong bytes of page {page}")),
                (Ok(_), None) => return Err(format!("S3: {reader} reads page {page}, which should not exist")),
                (Err(e), _) => return Err(format!("S1: {reader} reads page {page}: {e}")),
            }
        }
        Ok(())
    }

    /// Opens for reading with the slots in `visible`, and compares all pages with the model. Returns the settled end of
    /// the log.
    pub fn read_only(&self, visible: &str) -> Passed<Lsn> {
        self.try_read_only(visible)?.map_err(|e| format!("A1: a read-only open over {visible} is refused: {e}"))
    }

    /// As `read_only`, and a refused open is not an error.
    pub fn try_read_only(&self, visible: &str) -> Passed<Result<Lsn, OpenError>> {
        self.read_only_with(visible, |_| CallFate::Proceed)
    }

    pub fn read_only_with(
        &self,
        visible: &str,
        hook: impl FnMut(Call) -> CallFate + Send + 'static,
    ) -> Passed<Result<Lsn, OpenError>> {
        let process = self.start();
        self.0.hooks.lock().insert(process, Box::new(hook));
        let fleet = TestbedFleet { testbed: self.clone(), process, visible: slots(visible) };
        let result = match open::recover(&fleet) {
            Ok(recovered) => self.check_reader(&fleet, &recovered).map(Ok),
            Err(e) => Ok(Err(e)),
        };
        self.0.hooks.lock().remove(&process);
        self.disks().kill(process);
        self.take_failure()?;
        result
    }

    fn check_reader(&self, fleet: &TestbedFleet, recovered: &Recovered) -> Passed<Lsn> {
        let (settled, decided) = reader::settled(fleet, recovered);
        let visible = recovered.log_end.end;
        let history = &self.0.model.lock().complete(&recovered.history);
        ensure(settled <= visible, "S2: settled beyond what is visible")?;
        let mut states = [settled, visible].map(|at| (at, PageImages::new()));
        {
            let mut model = self.0.model.lock();
            for i in 0..model.mtrs.len() {
                let (epoch, end) = (model.mtrs[i].epoch, model.mtrs[i].end);
                let lost = crate::CommitId { lsn: end, epoch };
                if let Some(present) = reader::outcome(&recovered.history, settled, decided, EPOCHS_TOLD, lost) {
                    model.settle(i, present, "a read-only open", false)?;
                }
                let shown = history.holds(epoch, Lsn(end.0 - 1)) && end <= visible;
                if model.mtrs[i].acknowledged && !shown {
                    return Err(format!("S1: a read-only open misses the acknowledged MTR that ends at {end}"));
                }
            }
            let mut all: Vec<&ModelMtr> =
                model.mtrs.iter().filter(|m| history.holds(m.epoch, Lsn(m.end.0 - 1))).collect();
            all.sort_by_key(|m| m.end);
            for (at, state) in &mut states {
                all.iter().filter(|m| m.end <= *at).flat_map(|m| &m.effects).for_each(|e| e.apply(state));
            }
        }
        let map = redo_map(recovered, settled, settled);
        let log = LogReader::new(recovered.survey.geometry, fleet.dirs(), recovered.history.clone());
        let reads = Arc::new(Reads::new(Pages::new(log, None, 0, map)));
        for (at, state) in states {
            let view = reads.view_at(at, Duration::ZERO);
            self.check_pages(&state, "a read-only open", |page| view.read(page))?;
        }
        Ok(settled)
    }

    /// Lets the oldest write in flight from a process to a slot land. False if there is none.
    fn land_one(&self, process: usize, slot: Slot) -> bool {
        self.take_flight(process, slot).map(|f| self.disks().land(f, false)).is_some()
    }

    fn take_flight(&self, process: usize, slot: Slot) -> Option<InFlight> {
        let flights = &mut self.disks().in_flight;
        let at = flights.iter().position(|f| f.process == process && f.slot == slot && f.hung_until != HUNG)?;
        Some(flights.remove(at))
    }

    fn script_of<R>(&self, process: usize, f: impl FnOnce(&mut ProcessScript) -> R) -> R {
        f(self.0.scripts.lock().entry(process).or_default())
    }

    /// Lets the writes of a killed writer land on these slots, in the disks' caches only.
    pub fn land_late_writes(&self, writer: &ScriptedWriter, set: &str) {
        self.land_late_writes_of(writer.process, set);
    }

    fn land_late_writes_of(&self, process: usize, set: &str) {
        slots(set).iter().for_each(|slot| while self.land_one(process, slot) {});
    }

    /// As `land_late_writes`, for all dead processes, with the superblocks of openers.
    pub fn land_all_late_writes(&self) {
        let processes: BTreeSet<usize> =
            self.disks().in_flight.iter().filter(|f| !f.awaited).map(|f| f.process).collect();
        processes.into_iter().for_each(|p| self.land_late_writes_of(p, "ABCDEF"));
    }

    /// The writer's writes in flight to these slots never land.
    pub fn drop_writes(&self, writer: &ScriptedWriter, set: &str) {
        slots(set).iter().for_each(|slot| while self.take_flight(writer.process, slot).is_some() {});
    }

    /// Of the writer's writes in flight to a slot only the bytes in `range` land.
    pub fn land_torn(&self, writer: &ScriptedWriter, name: &str, range: std::ops::Range<u64>) {
        while let Some(f) = self.take_flight(writer.process, slot(name)) {
            let mut disks = self.disks();
            let file = disks.files[f.slot.index()].entry(f.name).or_default();
            f.bytes.with(|bytes| file.land(f.offset, bytes, true, |sector| range.contains(&(sector as u64 * 512))));
        }
    }

    /// Kills every process. Every sector that is in flight or not flushed becomes garbage.
    pub fn power_cut(&self) {
        let mut disks = self.disks();
        (0..disks.processes.len()).for_each(|process| disks.kill(process));
        for f in std::mem::take(&mut disks.in_flight) {
            let garbage = vec![0xA5; f.bytes.with(<[u8]>::len)];
            disks.files[f.slot.index()].entry(f.name).or_default().land(f.offset, &garbage, true, |_| true);
        }
        for file in disks.files.iter_mut().flat_map(|s| s.values_mut()) {
            file.overwrite_with_garbage(file.unflushed());
        }
    }

    /// Flips a bit of a file.
    pub fn corrupt(&self, name: &str, file: FileName, at: u64) {
        let mut disks = self.disks();
        let file = disks.files[slot(name).index()].get_mut(&file).expect("script: the file is there");
        let from = at / BLOCK as u64 * BLOCK as u64;
        let mut block = file.read(from, BLOCK).expect("script: the block can be read");
        block[(at - from) as usize] ^= 0x40;
        file.land(from, &block, true, |_| true);
    }

    /// Flips a bit of a slot's copy of the log.
    pub fn corrupt_log(&self, name: &str, at: Lsn) {
        let (segment, offset) = FileName::segment_of(at, PG);
        self.corrupt(name, segment, offset);
    }

    /// The log's bytes at `from` are also written to `to`.
    pub fn misdirect_log(&self, name: &str, from: Lsn, to: Lsn, len: u64) {
        let bytes = self.log(name, from, len);
        let (segment, offset) = FileName::segment_of(to, PG);
        let mut disks = self.disks();
        disks.files[slot(name).index()].entry(segment).or_default().land(offset, &bytes, true, |_| true);
    }

    /// Bytes of the log land in the cache of a slot's disk.
    pub fn land_unflushed(&self, name: &str, at: Lsn, bytes: &[u8]) {
        let (segment, offset) = FileName::segment_of(at, PG);
        let mut disks = self.disks();
        disks.files[slot(name).index()].entry(segment).or_default().land(offset, bytes, false, |_| true);
    }

    /// A slot's copy of a part of the log.
    pub fn log(&self, name: &str, from: Lsn, len: u64) -> Vec<u8> {
        let (segment, offset) = FileName::segment_of(from, PG);
        let disks = self.disks();
        let file = disks.files[slot(name).index()].get(&segment);
        file.and_then(|f| f.read(offset, len as usize)).unwrap_or_default()
    }

    /// Whether one of the two copies in a slot's superblock file verifies.
    pub fn superblock_copy_verifies(&self, name: &str, epoch: u64, place: usize) -> bool {
        let disks = self.disks();
        let file = disks.files[slot(name).index()].get(&FileName::Epoch(epoch));
        let bytes = file.and_then(|f| f.read((place * superblock::PLACE) as u64, superblock::PLACE));
        bytes.is_some_and(|bytes| Superblock::decode(&bytes).is_ok())
    }

    /// Gives the superblocks format 1, as an earlier release wrote them.
    pub fn become_format_1(&self) -> Passed {
        let process = self.start();
        for slot in Slot::ALL {
            let newest = newest_superblock(&self.disks().files[slot.index()]).cloned();
            let Some(newest) = newest else { continue };
            superblock_io::write_super(&self.dir(process, slot), &Superblock { format: 1, ..newest })
                .map_err(|e| format!("script: a superblock of format 1: {e}"))?;
        }
        self.disks().kill(process);
        Ok(())
    }

    /// The slots that a release which knows only format 1 would go by.
    pub fn speak_format_1(&self) -> SlotSet {
        let disks = self.disks();
        let speaks = |slot: &Slot| {
            let mut files = disks.files[slot.index()].iter().filter(|(name, _)| matches!(name, FileName::Epoch(_)));
            files.any(|(_, file)| file.superblocks().any(|s| s.format == 1))
        };
        Slot::ALL.into_iter().filter(speaks).collect()
    }

    /// Whether the slot's newest superblock lists a gap.
    pub fn lists_gaps(&self, name: &str) -> bool {
        newest_superblock(&self.disks().files[slot(name).index()]).is_some_and(|s| !s.gaps.is_empty())
    }

    /// The slot's join point, as its newest superblock says.
    pub fn join(&self, name: &str) -> Option<Join> {
        newest_superblock(&self.disks().files[slot(name).index()]).map(|s| s.join)
    }

    /// The block of a slot's log that holds `at` can no longer be read.
    pub fn make_unreadable(&self, name: &str, at: Lsn) {
        let (segment, offset) = FileName::segment_of(at, PG);
        let mut disks = self.disks();
        disks.files[slot(name).index()].get_mut(&segment).expect("script: the file is there").spoil_at(offset);
    }

    /// Every call on these slots fails from now on. The other slots work.
    pub fn fail_all_calls(&self, set: &str) {
        let condition = |slot| if slots(set).contains(slot) { SlotCondition::Failing } else { SlotCondition::Fair };
        self.disks().conditions = Slot::ALL.map(condition);
    }

    /// Replaces the disks of these slots by blank ones.
    pub fn blank(&self, set: &str) {
        slots(set).iter().for_each(|s| self.disks().files[s.index()].clear());
    }

    /// The slots lie there from now on.
    pub fn mount(&self, set: &str, mount: SlotMount) {
        slots(set).iter().for_each(|s| self.0.mounts.lock()[s.index()] = Some(mount));
    }

    /// An image of a slot, for `replace_files`.
    pub fn copy_files(&self, name: &str) -> Files {
        self.disks().files[slot(name).index()].clone()
    }

    pub fn replace_files(&self, name: &str, image: Files) {
        self.disks().files[slot(name).index()] = image;
    }

    /// The openers from now on draw numbers above `draw`, one after the other.
    pub fn draw_above(&self, draw: u64) {
        *self.0.draw.lock() = Some(draw);
    }

    /// A copy of all slots, for `put_back`.
    pub fn back_up(&self) -> CopiedSlots {
        let files = self.disks().files.clone();
        CopiedSlots { files, mtrs: self.0.model.lock().mtrs.len() }
    }

    /// These slots hold older copies again. Commits since then must stay away.
    pub fn put_back(&self, set: &str, backup: &CopiedSlots) {
        let mut disks = self.disks();
        slots(set).iter().for_each(|s| disks.files[s.index()].clone_from(&backup.files[s.index()]));
        let mut model = self.0.model.lock();
        model.newest = None;
        for mtr in &mut model.mtrs[backup.mtrs..] {
            (mtr.acknowledged, mtr.seen) = (false, Some(false));
        }
    }

    /// The slots hold a finished clone from now on, which has only the segments of its origin.
    pub fn become_clone(&self, superblocks: &[Superblock]) -> Passed {
        let process = self.start();
        let make = |s: &Superblock| -> io::Result<()> {
            self.disks().files[s.slot.index()].retain(|name, _| matches!(name, FileName::Segment(_)));
            let dir = self.dir(process, s.slot);
            dir.create_new(FileName::Claim(s.number))?;
            superblock_io::write_super(&dir, &Superblock { unfinished: false, ..s.clone() })
        };
        superblocks.iter().try_for_each(make).map_err(|e| format!("script: a clone: {e}"))?;
        self.disks().kill(process);
        Ok(())
    }

    pub fn is_alive(&self, process: usize) -> bool {
        self.disks().is_alive(process)
    }

    /// The blocks that a slot has between two addresses of one stripe.
    pub fn blocks(&self, name: &str, from: Lsn, to: Lsn) -> StripeBlocks {
        let block = |at: Lsn| (at, block_hash(&self.log(name, at, BLOCK as u64)));
        let blocks = (from.0..to.0).step_by(BLOCK).map(Lsn).map(block).collect();
        StripeBlocks { at: from.floor(STRIPE), geometry: self.0.geometry, blocks }
    }

    /// After a power cut any three slots would give these blocks.
    pub fn any_three_give(&self, stripe: &StripeBlocks) -> Passed {
        let lost = stripe.first_lost(&self.disks().files, SlotSet::ALL, None);
        lost.map_or(Ok(()), |(set, at)| Err(format!("S1: slots {set:?} do not give the log at {at}")))
    }

    /// A file vanishes.
    pub fn remove(&self, name: &str, file: FileName) {
        self.disks().files[slot(name).index()].remove(&file).expect("script: the file is there");
    }

    pub fn has(&self, name: &str, file: FileName) -> bool {
        self.disks().files[slot(name).index()].contains_key(&file)
    }

    /// Whether the group at `at` verifies in the slot's segment, and is of this epoch.
    pub fn verifies(&self, name: &str, at: Lsn, epoch: u64) -> bool {
        let (segment, offset) = FileName::segment_of(at, PG);
        let disks = self.disks();
        let copy = disks.files[slot(name).index()].get(&segment).and_then(|f| f.read(offset, 1 << 20));
        let sum = group::verify(&copy.unwrap_or_default(), at, self.0.geometry.seed(), |_| ());
        sum.is_ok_and(|s| s.header.epoch == epoch)
    }

    fn fence_check(&self, process: usize, number: u64) -> FenceCheck {
        let unread = self.script_of(process, |script| script.unread_claims);
        let disks = self.disks();
        let is_read = |slot: Slot| !unread.contains(slot) && !disks.conditions[slot.index()].is_away();
        FenceCheck::judge(number, &Slot::ALL.map(|slot| disks.claim(slot).filter(|_| is_read(slot))))
    }
}
