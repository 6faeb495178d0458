//! One volume of a family on simulated slots, and the pages that it must show.

use crate::base::locks::Mutex;
use crate::base::lsn::{PageId, Slot, SlotSet};
use crate::base::page::Page;
use crate::config::options::Options;
use crate::engine::disk::Fleet;
use crate::engine::format::superblock::{Durability, Geometry};
use crate::engine::page::fork_base::ForkBase;
use crate::engine::reader::ReadOnlyVolume;
use crate::engine::recovery::open::{self, Opened};
use crate::engine::writer::Writer;
use crate::engine::writer::clock::Driver;
use crate::engine::writer::lifecycle::build::build;
use crate::engine::writer::lifecycle::open::OpenVolume;
use crate::engine::writer::tickets::EndReason;
use crate::error::{OpenError, ReadError, WriteError};
use crate::sim::Simulation;
use crate::sim::dir::{SimDisk, do_job};
use crate::sim::forks::power::{DurableCall, Power};
use crate::sim::openers::SimFleet;
use crate::sim::random::Random;
use crate::sim::run::{PAGE, PG, Passed, Sim, SimClock, SimEarlier};
use crate::sim::world::{Files, SlotCondition, World};
use crate::volume::Volume;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;
use uuid::Uuid;

/// The byte that fills each page. None for a page that was freed.
pub type PageFills = BTreeMap<PageId, Option<u8>>;

/// Simulated time within which cleaning and repair must end.
pub const PATIENCE: Duration = Duration::from_secs(600);

pub struct SimVolume {
    sim: Sim,
    pub id: Uuid,
    pub power: Arc<Power>,
    /// The states that it may be in. There are several after a change whose outcome is unknown.
    pub states: RefCell<Vec<PageFills>>,
}

/// A process, which ends when this is dropped.
pub struct ForkProcess {
    world: World,
    number: usize,
}

impl Drop for ForkProcess {
    fn drop(&mut self) {
        self.world.lock().kill(self.number);
    }
}

/// A volume that is open for writing. Dropping it closes it, unless its process was killed.
pub struct SimWriter {
    pub volume: Volume,
    pub writer: Arc<Writer>,
    /// It ends after the close.
    _process: ForkProcess,
}

impl SimWriter {
    pub fn new(handle: OpenVolume, process: ForkProcess) -> SimWriter {
        SimWriter { writer: handle.writer.clone(), volume: handle.into(), _process: process }
    }
}

/// Does the work of the disks and of the background thread while a writer waits.
struct WriterDriver {
    world: World,
    process: usize,
    power: Arc<Power>,
    writer: OnceLock<Weak<Writer>>,
    stepping: Mutex<()>,
}

impl Driver for WriterDriver {
    fn step(&self) {
        let Some(_alone) = self.stepping.try_lock() else { return };
        let Some(writer) = self.writer.get().and_then(Weak::upgrade) else { return };
        let (world, process) = (&self.world, self.process);
        let is_alive = world.lock().is_alive(process);
        let is_quiet = world.lock().is_quiet();
        if !is_alive || self.power.is_off() || !is_quiet && !self.power.allows(DurableCall::Slot) {
            world.lock().kill(process);
            writer.reads.closed.store(true, Ordering::SeqCst);
            return writer.tickets.end(EndReason::Stalled("the process was killed".into()));
        }
        let lands = || world.lock().land_one(false).is_some();
        let is_write_first = world.lock().random.one_in(2);
        if !(is_write_first && lands() || do_job(world, process) || lands()) {
            world.lock().now += Duration::from_millis(10);
            writer.housekeep();
        }
        writer.poll();
    }
}

fn options() -> Options {
    Sim::options(true, true)
}

impl SimVolume {
    /// Slots without a volume.
    pub fn new(seed: u64, power: Arc<Power>, pages: PageFills) -> SimVolume {
        let mut sim = Sim::new(&Simulation::new(seed));
        sim.profile.seals = false;
        sim.world.lock().allocation_extends_files = false;
        SimVolume { sim, id: Uuid::from_u64_pair(seed, 1), power, states: RefCell::new(vec![pages]) }
    }

    pub fn world(&self) -> &World {
        &self.sim.world
    }

    fn start_process(&self) -> (ForkProcess, SimFleet<'_>) {
        let number = self.world().lock().start_process();
        let fleet = SimFleet { sim: &self.sim, process: number, visible: SlotSet::ALL };
        (ForkProcess { world: self.world().clone(), number }, fleet)
    }

    pub fn create(&self, is_fork: bool) -> Result<(OpenVolume, ForkProcess), OpenError> {
        let (process, fleet) = self.start_process();
        let block_size = self.sim.profile.block_size();
        let geometry =
            Geometry { volume: self.id, log: self.id, page_size: PAGE as u32, block_size, pg_size: PG, is_fork };
        let opened = open::create(&fleet, geometry, Durability::Dsync)?;
        Ok((self.start_writer(opened, &fleet, None), process))
    }

    pub fn open(&self, base: Option<ForkBase>) -> Result<SimWriter, OpenError> {
        let (process, fleet) = self.start_process();
        let opened = open::open(&fleet, |_| Ok(()))?;
        Ok(SimWriter::new(self.start_writer(opened, &fleet, base), process))
    }

    fn start_writer(&self, opened: Opened, fleet: &SimFleet<'_>, base: Option<ForkBase>) -> OpenVolume {
        let world = self.world();
        let number = fleet.process;
        world.lock().set_epoch(number, &opened.history);
        let obsolete = opened.obsolete_below();
        let disk = SimDisk { world: world.clone(), process: number, pg_size: PG, seed: opened.geometry.seed() };
        let clock = Arc::new(SimClock(world.clone()));
        let (mut parts, replicator) = build(opened, fleet.dirs(), Box::new(disk), clock, &options());
        let driver = WriterDriver {
            world: world.clone(),
            process: number,
            power: self.power.clone(),
            writer: OnceLock::new(),
            stepping: Mutex::new(()),
        };
        let driver = Arc::new(driver);
        parts.earlier = Box::new(SimEarlier { world: world.clone(), process: number });
        parts.driver = Some(driver.clone());
        let writer = Arc::new(Writer::new(parts, replicator));
        driver.writer.get_or_init(|| Arc::downgrade(&writer));
        writer.begin_with_base(base.map(Arc::new));
        writer.replicator().superblocks().remove_old_epochs(obsolete);
        // A real open takes time, too.
        world.lock().now += Duration::from_millis(1);
        writer.poll();
        OpenVolume::simulated(writer, 0)
    }

    pub fn open_read_only(&self) -> Result<(ReadOnlyVolume, ForkProcess), OpenError> {
        let (process, fleet) = self.start_process();
        self.world().lock().reads_only(process.number);
        let recovered = open::recover(&fleet)?;
        Ok((ReadOnlyVolume::simulated(&fleet, recovered, &options())?, process))
    }

    /// Makes all other slots unreachable.
    pub fn reach_only(&self, slots: SlotSet) {
        let condition = |slot| if slots.contains(slot) { SlotCondition::Fair } else { SlotCondition::Gone };
        self.world().lock().conditions = Slot::ALL.map(condition);
    }

    /// Replaces the slots by empty directories.
    pub fn lose(&self, slots: SlotSet) {
        let mut world = self.world().lock();
        for slot in slots.iter() {
            world.replace(slot, Files::new());
            world.blank.insert(slot);
            world.invariants.revoke_vote(slot);
            world.atlas.replace(slot, false);
        }
    }

    /// Ends all its processes. A power cut also tears their writes.
    pub fn crash(&self, is_power_cut: bool) {
        let mut world = self.world().lock();
        if is_power_cut {
            world.power_cut();
        }
        let alive: Vec<usize> = world.alive().collect();
        alive.into_iter().for_each(|process| world.kill(process));
    }

    /// Fails if a call on its slots has broken a rule of the protocol.
    pub fn check_calls(&self) -> Passed {
        self.world().lock().invariants.take_violation().map_or(Ok(()), Err)
    }

    /// The one of its possible states that `read` shows.
    pub fn check(&self, read: impl Fn(PageId) -> Result<Page, ReadError>) -> Passed<PageFills> {
        let compare = |(page, byte): (&PageId, &Option<u8>)| match (read(*page), byte) {
            (Ok(found), Some(byte)) if found[..] == [*byte; PAGE] => Ok(()),
            (Err(ReadError::NoSuchPage(_)), None) => Ok(()),
            (found, _) => Err(format!("N1: page {page} has {:?}, and not {byte:?}", found.map(|page| page[0]))),
        };
        let mut result = Err("N1: the volume has no state".into());
        for state in self.states.borrow().iter() {
            result = result.or_else(|_| state.iter().try_for_each(compare).map(|()| state.clone()));
        }
        result
    }

    /// Checks what a writer shows, which is the volume's state from then on.
    pub fn check_writer(&self, volume: &Volume) -> Passed<PageFills> {
        let state = self.check(|page| volume.read(page))?;
        *self.states.borrow_mut() = vec![state.clone()];
        Ok(state)
    }

    /// Commits a few random changes. The volume's state must be known.
    pub fn write(&self, volume: &Volume, random: &mut Random) -> Result<(), WriteError> {
        let mut pages = self.states.borrow()[0].clone();
        let mut mtr = volume.begin();
        let existing: Vec<PageId> = pages.iter().filter(|(_, byte)| byte.is_some()).map(|(page, _)| *page).collect();
        let byte = random.below(256) as u8;
        for page in &existing {
            match random.below(8) {
                0 if *page != PageId::ROOT => {
                    mtr.free(*page);
                    pages.insert(*page, None);
                }
                0..3 => {
                    mtr.patch(*page, 0, &[byte; PAGE]);
                    pages.insert(*page, Some(byte));
                }
                3..6 => {
                    mtr.put(*page, vec![byte; PAGE]);
                    pages.insert(*page, Some(byte));
                }
                _ => (),
            }
        }
        for _ in existing.len()..6 {
            let page = mtr.alloc()?;
            mtr.put(page, vec![byte; PAGE]);
            pages.insert(page, Some(byte));
        }
        self.change_to(pages, || mtr.commit()?.wait().map(drop))
    }

    /// Makes a change that leads to `state`, and may also do so if it fails.
    pub fn change_to<E>(&self, state: PageFills, change: impl FnOnce() -> Result<(), E>) -> Result<(), E> {
        // The newer state is compared first, because it also names the pages that were allocated.
        self.states.borrow_mut().insert(0, state);
        change()?;
        self.states.borrow_mut().truncate(1);
        Ok(())
    }
}
