//! A parent and its named forks on one simulated machine: the steps that tests take, and the checks of each.

use crate::base::lsn::{PageId, Slot, SlotSet};
use crate::config::options::Window;
use crate::config::placement::{AzPaths, FORKS};
use crate::engine::format::file_name::FileName;
use crate::engine::format::superblock::PLACE;
use crate::engine::page::fork_base::ForkBase;
use crate::engine::quorum::READ_QUORUM;
use crate::engine::slot::forks::directories::{ForkTree, may_be_confused};
use crate::engine::slot::forks::files::ForkFiles;
use crate::engine::slot::forks::identity;
use crate::engine::slot::forks::procedures::{ForkChange, ForkParent};
use crate::engine::slot::forks::swap::ForkSwap;
use crate::error::{ForkError, OpenError};
use crate::sim::forks::files::SimFiles;
use crate::sim::forks::parent::SimBuilder;
use crate::sim::forks::power::{Power, PowerCutPoint};
use crate::sim::forks::volume::{PATIENCE, PageFills, SimVolume, SimWriter};
use crate::sim::random::Random;
use crate::sim::run::Passed;
use crate::volume::Volume;
use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::io;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use uuid::Uuid;

/// The disk to which the parent's slot 4 may have been moved.
const SPARE: &str = "/spare";
/// Where an AZ lies while its disk is not mounted.
const UNMOUNTED: &str = "/unmounted";
const STAND_IN: [FileName; 3] = [FileName::Claim(1), FileName::Epoch(1), FileName::Segment(0)];

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum FamilyChange {
    Create,
    Reset,
    Remove,
    /// The first step of a fork's writer.
    Settle,
}

/// How a step is interrupted.
#[derive(Clone, Copy, Debug)]
pub struct Crash {
    pub cut: PowerCutPoint,
    /// Otherwise the processes are killed, and nothing that they have written is lost.
    pub is_power_cut: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ChangeOutcome {
    Done,
    Refused,
    Crashed,
}

#[derive(Clone, Copy, Default, Debug)]
pub struct FamilyLayout {
    pub ignores_case: bool,
    pub has_moved_slot: bool,
    pub has_two_azs: bool,
}

pub struct SimFork {
    pub volume: SimVolume,
    superblock: Arc<[u8]>,
    parent_azs: AzPaths,
    /// The AZ whose disk was replaced or away since the fork was last opened.
    lost_az: Cell<Option<usize>>,
}

pub struct OpenFork {
    pub name: String,
    pub fork: Rc<SimFork>,
    pub open: SimWriter,
}

pub struct SimFamily {
    pub power: Arc<Power>,
    pub files: SimFiles,
    pub azs: AzPaths,
    pub random: Random,
    pub parent: SimVolume,
    pub writer: Option<SimWriter>,
    /// All forks that were ever built.
    pub forks: BTreeMap<Uuid, Rc<SimFork>>,
    pub open_fork: Option<OpenFork>,
    /// The parent's snapshot, at which new forks begin if `forks_snapshot` is set.
    snapshot: Option<PageFills>,
    pub forks_snapshot: bool,
    /// The forks that each name may stand for. There are several after a change whose outcome is unknown.
    possible: BTreeMap<String, BTreeSet<Option<Uuid>>>,
    pub away: Option<usize>,
    /// Links to the spare disk were lost, so nobody can find the files there.
    has_lost_links: bool,
}

fn slot_in(az: &Path, slot: Slot) -> PathBuf {
    az.join(format!("slot-{slot}"))
}

/// Turns an error into the failure of a promise.
pub fn broken<E: Display>(what: &str) -> impl FnOnce(E) -> String {
    move |e| format!("{what}: {e}")
}

impl SimFork {
    pub fn new(volume: SimVolume, parent_azs: AzPaths) -> SimFork {
        let superblock = volume.world().lock().files[0][&FileName::Epoch(1)].read(0, 2 * PLACE).unwrap().into();
        SimFork { volume, superblock, parent_azs, lost_az: Cell::new(None) }
    }

    /// Takes the fork's copies in one AZ. Its next writer that reaches the AZ makes them again.
    pub fn lose(&self, az: usize) {
        self.volume.lose(self.parent_azs.slots_in(az));
        self.lost_az.set(Some(az));
    }

    /// Makes the stand-ins of the slots of the AZ with the number `az`, in the directory `own`.
    pub fn make_stand_ins(&self, files: &SimFiles, az: usize, own: &Path) -> io::Result<()> {
        let slots: Vec<PathBuf> = self.parent_azs.slots_in(az).iter().map(|slot| slot_in(own, slot)).collect();
        slots.iter().filter(|slot| files.kind(slot).is_err()).try_for_each(|slot| files.make_dir(slot, own))?;
        files.sync_dir(own)?;
        for slot in slots {
            for name in STAND_IN {
                let bytes = if name == FileName::Epoch(1) { self.superblock.clone() } else { Arc::default() };
                files.write(&slot.join(name.to_string()), bytes)?;
            }
            files.sync_dir(&slot)?;
        }
        Ok(())
    }

    /// The slots whose stand-ins are whole in these AZs.
    fn slots_at(&self, files: &SimFiles, azs: &AzPaths) -> SlotSet {
        let is_whole = |slot: &Slot| {
            let path = azs.slot(*slot);
            let is_own = matches!(identity::of_slot(files, &path), Ok(Some(found)) if found.log == self.volume.id);
            is_own && STAND_IN.iter().all(|name| files.kind(&path.join(name.to_string())).is_ok())
        };
        Slot::ALL.into_iter().filter(is_whole).collect()
    }
}

impl SimFamily {
    /// A parent with some pages, and its writer.
    pub fn new(seed: u64, layout: FamilyLayout) -> Passed<SimFamily> {
        let power = Arc::<Power>::default();
        let mut random = Random::new(seed);
        let parent = SimVolume::new(random.next(), power.clone(), [(PageId::ROOT, Some(0))].into());
        let (handle, process) = parent.create(false).map_err(broken("script"))?;
        handle.make_root().map_err(broken("script"))?;
        let mut family = SimFamily {
            files: SimFiles::new(power.clone(), layout.ignores_case),
            power,
            azs: ["/az-0", "/az-1", "/az-2"]
                .into_iter()
                .take(3 - usize::from(layout.has_two_azs))
                .map(PathBuf::from)
                .collect(),
            random,
            parent,
            writer: Some(SimWriter::new(handle, process)),
            forks: BTreeMap::new(),
            open_fork: None,
            snapshot: None,
            forks_snapshot: false,
            possible: BTreeMap::new(),
            away: None,
            has_lost_links: false,
        };
        (0..family.azs.len()).for_each(|az| family.make_az(az));
        if layout.has_moved_slot {
            let slot = family.azs.slot(Slot(4));
            family.files.rename(&slot, SPARE.as_ref()).unwrap();
            family.files.make_link(SPARE.as_ref(), &slot, &slot).unwrap();
            family.files.sync_dir(slot.parent().unwrap()).unwrap();
        }
        family.write_parent(None)?;
        Ok(family)
    }

    /// Makes a directory durably.
    pub fn make_dir(&self, path: &Path) {
        self.files.make_dir(path, path).unwrap();
        self.files.sync_dir(path.parent().unwrap()).unwrap();
    }

    fn make_az(&self, az: usize) {
        self.make_dir(&self.azs[az]);
        self.azs.slots_in(az).iter().for_each(|slot| self.make_dir(&slot_in(&self.azs[az], slot)));
    }

    pub fn tree(&self) -> ForkTree<'_> {
        ForkTree {
            files: &self.files,
            azs: &self.azs,
            present: [0, 1, 2].map(|az| self.azs.get(az).is_some_and(|az| self.files.kind(az).is_ok())),
        }
    }

    fn in_reach(&self) -> SlotSet {
        SlotSet::ALL.minus(self.away.map_or(SlotSet::NONE, |az| self.azs.slots_in(az)))
    }

    fn volumes(&self) -> impl Iterator<Item = &SimVolume> {
        self.forks.values().map(|fork| &fork.volume).chain([&self.parent])
    }

    /// Ends all processes, and switches the power on again.
    pub fn crash(&mut self, is_power_cut: bool) {
        self.volumes().for_each(|volume| volume.crash(is_power_cut));
        self.open_fork = None;
        self.writer = None;
        if is_power_cut {
            self.files.power_cut(&mut self.random);
        }
        self.power.switch_on(None);
    }

    /// Ends a step that may have been interrupted. Returns whether it was.
    fn has_crashed(&mut self, crash: Option<Crash>) -> bool {
        let crash = crash.filter(|_| self.power.is_off());
        match crash {
            Some(crash) => self.crash(crash.is_power_cut),
            None => self.power.switch_on(None),
        }
        crash.is_some()
    }

    /// Opens the parent for writing, unless it is open. That decides all changes that were interrupted.
    pub fn open_parent(&mut self) -> Passed<Volume> {
        if let Some(open) = &self.writer {
            return Ok(open.volume.clone());
        }
        let open = self.parent.open(None).map_err(broken("A1: the parent cannot be opened"))?;
        self.parent.check_writer(&open.volume)?;
        let volume = self.writer.insert(open).volume.clone();
        for name in self.names() {
            let pinned = self.pinned(&name)?;
            self.decide(&name, pinned);
        }
        Ok(volume)
    }

    /// Runs work on the parent's writer. If it crashes, the next writer finds out what it has done.
    fn on_parent(&mut self, crash: Option<Crash>, work: impl FnOnce(&mut SimFamily, Volume) -> Passed) -> Passed {
        let volume = self.open_parent()?;
        self.power.switch_on(crash.map(|crash| crash.cut));
        let result = work(self, volume);
        if self.has_crashed(crash) { self.open_parent().map(drop) } else { result }
    }

    pub fn write_parent(&mut self, crash: Option<Crash>) -> Passed {
        self.on_parent(crash, |family, volume| {
            family.parent.write(&volume, &mut family.random).map_err(broken("L2: the parent refuses a commit"))
        })
    }

    /// Has the parent free all log that it can.
    pub fn clean_parent(&mut self, crash: Option<Crash>) -> Passed {
        self.on_parent(crash, |family, volume| match volume.compact(PATIENCE) {
            false if family.away.is_none() => Err("L2: the parent's cleaning does not end".into()),
            _ => Ok(()),
        })
    }

    /// Takes the parent's snapshot, or deletes it if there is one.
    pub fn toggle_snapshot(&mut self) -> Passed {
        let volume = self.open_parent()?;
        if self.snapshot.take().is_some() {
            return volume.delete_snapshot("snapshot").map_err(broken("L2"));
        }
        self.snapshot = Some(self.parent.check_writer(&volume)?);
        volume.snapshot("snapshot").map(drop).map_err(broken("L2"))
    }

    /// Rewinds the parent to its snapshot, if it has one.
    pub fn rewind_parent(&mut self, crash: Option<Crash>) -> Passed {
        let Some(state) = self.snapshot.clone() else { return Ok(()) };
        self.on_parent(crash, |family, volume| {
            family.parent.change_to(state, || volume.backtrack("snapshot").map(drop)).map_err(broken("L2"))
        })
    }

    fn names(&self) -> Vec<String> {
        self.possible.keys().cloned().collect()
    }

    fn possible(&self, name: &str) -> BTreeSet<Option<Uuid>> {
        self.possible.get(name).cloned().unwrap_or([None].into())
    }

    fn decide(&mut self, name: &str, fork: Option<Uuid>) {
        self.possible.insert(name.into(), [fork].into());
    }

    /// The fork that the parent lists under a name.
    pub fn pinned(&self, name: &str) -> Passed<Option<Uuid>> {
        let pins = self.pins().map_err(broken("A1: the parent cannot be read"))?;
        let pinned = pins.into_iter().find(|(_, other)| other == name).map(|(id, _)| id);
        let possible = self.possible(name);
        if !possible.contains(&pinned) {
            return Err(format!("N2: the fork {name} is {pinned:?}, and not among {possible:?}"));
        }
        Ok(pinned)
    }

    /// Runs the real steps of a change, and checks their result.
    pub fn change(&mut self, change: FamilyChange, name: &str, crash: Option<Crash>) -> Passed<ChangeOutcome> {
        let seed = self.random.next();
        let snapshot = self.snapshot.clone().filter(|_| self.forks_snapshot);
        let at = snapshot.as_ref().map(|_| "snapshot".into());
        let pages = snapshot.unwrap_or_else(|| self.parent.states.borrow()[0].clone());
        self.power.switch_on(crash.map(|crash| crash.cut));
        let mut new = SimBuilder { family: self, name, seed, at, pages, window: Window::default(), built: None };
        let steps = ForkChange { parent: self, tree: self.tree(), name };
        let result = match change {
            FamilyChange::Create => steps.create(&mut new),
            FamilyChange::Reset => steps.reset(&mut new),
            FamilyChange::Remove => steps.remove().map(drop),
            FamilyChange::Settle => steps.settle(),
        };
        let built = new.built;
        let id = built.as_ref().map(|fork| fork.volume.id);
        self.forks.extend(id.zip(built));
        let changes_pin = id.is_some() || change == FamilyChange::Remove;
        if self.has_crashed(crash) {
            let mut possible = self.possible(name);
            possible.extend(changes_pin.then_some(id));
            self.possible.insert(name.into(), possible);
            return Ok(ChangeOutcome::Crashed);
        }
        match result {
            Ok(()) if changes_pin => self.decide(name, id),
            Ok(()) => (),
            Err(ForkError::Missing(_)) if change == FamilyChange::Remove && self.possible(name).contains(&None) => {
                self.decide(name, None);
            }
            Err(e) if self.may_refuse(change, name, &e) => return Ok(ChangeOutcome::Refused),
            Err(e) => return Err(format!("N2: {change:?} of {name} fails: {e}")),
        }
        Ok(ChangeOutcome::Done)
    }

    fn may_refuse(&self, change: FamilyChange, name: &str, e: &ForkError) -> bool {
        let is_confused = self.files.ignores_case && self.possible.keys().any(|other| may_be_confused(name, other));
        match (change, e) {
            (FamilyChange::Create, ForkError::Exists(_)) => self.possible(name).iter().any(Option::is_some),
            (FamilyChange::Create, ForkError::Open(OpenError::Placement(_))) => is_confused,
            (FamilyChange::Reset, ForkError::Missing(_)) => self.possible(name).contains(&None),
            (FamilyChange::Reset | FamilyChange::Remove, ForkError::InUse(_)) => {
                self.has_writer(name).is_ok_and(|has| has)
            }
            _ => false,
        }
    }

    /// The state that the parent holds for a fork, read by a process of its own.
    fn base(&self, id: Uuid) -> Passed<ForkBase> {
        let (reader, process) = self.parent.open_read_only().map_err(broken("A1: the parent cannot be read"))?;
        let base = reader.held_base(id, process).ok_or("N1: a reader of the parent does not find the pin")?;
        base.map_err(broken("N1: the parent's state cannot be read"))
    }

    /// Reads a fork as a process does that may change nothing.
    pub fn read_fork(&self, name: &str) -> Passed {
        let Some(id) = self.pinned(name)? else { return Ok(()) };
        let fork = &self.forks[&id];
        let place = ForkSwap { tree: self.tree(), name }.place_to_read(|new| new == id).map_err(broken("N1"))?;
        let slots = fork.slots_at(&self.files, &place);
        if slots.len() < READ_QUORUM {
            return Err(format!("N1: a reader of the fork {name} finds only the slots {slots:?}"));
        }
        fork.volume.reach_only(slots);
        let (reader, _process) = fork.volume.open_read_only().map_err(broken("N1: a fork cannot be reopened"))?;
        let view = reader.view();
        view.reads().base.store(Some(Arc::new(self.base(id)?)));
        fork.volume.check(|page| view.read(page)).map(drop)
    }

    /// Opens a fork for writing in place of the one that is open. False if there is no such fork.
    pub fn open(&mut self, name: &str) -> Passed<bool> {
        self.open_fork = None;
        self.change(FamilyChange::Settle, name, None)?;
        let Some(id) = self.pinned(name)? else { return Ok(false) };
        let fork = self.forks[&id].clone();
        let place = self.tree().paths(name);
        self.finish_removals()?;
        if let Some(az) = fork.lost_az.get().filter(|az| self.away != Some(*az)) {
            fork.lost_az.set(None);
            if self.files.kind(&self.azs[az].join(FORKS)).is_err() {
                self.make_dir(&self.azs[az].join(FORKS));
            }
            if self.files.kind(&place[az]).is_ok() {
                return Err(format!("N1: an earlier fork is in the place of the fork {name}"));
            }
            self.make_dir(&place[az]);
            fork.make_stand_ins(&self.files, az, &place[az]).map_err(broken("script"))?;
        }
        let slots = fork.slots_at(&self.files, &place);
        if slots != self.in_reach() {
            return Err(format!("N1: the writer of the fork {name} finds only the slots {slots:?}"));
        }
        fork.volume.reach_only(slots);
        let open = fork.volume.open(Some(self.base(id)?)).map_err(broken("N1: a fork cannot be reopened"))?;
        // It may commit now, so it must stay.
        self.decide(name, Some(id));
        self.open_fork = Some(OpenFork { name: name.into(), fork, open });
        Ok(true)
    }

    /// Checks the fork that is open, and commits to it.
    pub fn write_fork(&mut self, crash: Option<Crash>) -> Passed {
        let Some(OpenFork { fork, open, .. }) = &self.open_fork else { return Ok(()) };
        fork.volume.check_writer(&open.volume)?;
        self.power.switch_on(crash.map(|crash| crash.cut));
        let written = fork.volume.write(&open.volume, &mut self.random);
        if self.has_crashed(crash) { Ok(()) } else { written.map_err(broken("N1: a fork refuses a commit")) }
    }

    /// Gives the fork that is open a history window, which a reset keeps.
    pub fn set_window_of_fork(&self) -> Passed {
        let Some(OpenFork { open, .. }) = &self.open_fork else { return Ok(()) };
        open.volume.set_window(Duration::from_secs(3600), u64::MAX).map_err(broken("N1: a fork refuses a window"))
    }

    /// Takes a disk away. Its AZ is missing then, or is an empty mount point. All copies must be complete.
    pub fn unmount(&mut self, az: usize, leaves_mount_point: bool) {
        self.open_fork = None;
        self.files.rename(&self.azs[az], UNMOUNTED.as_ref()).unwrap();
        self.files.sync_dir("/".as_ref()).unwrap();
        if leaves_mount_point {
            self.make_dir(&self.azs[az]);
        }
        self.away = Some(az);
        self.parent.reach_only(self.in_reach());
    }

    /// Brings back the disk that is away. It hides all that was put on its mount point.
    pub fn mount(&mut self) {
        let Some(az) = self.away.take() else { return };
        self.open_fork = None;
        if self.files.kind(&self.azs[az]).is_ok() {
            self.files.remove_tree(&self.azs[az]).unwrap();
        }
        self.files.rename(UNMOUNTED.as_ref(), &self.azs[az]).unwrap();
        self.files.sync_dir("/".as_ref()).unwrap();
        self.parent.reach_only(SlotSet::ALL);
    }

    /// Replaces a disk by an empty one. All copies must be complete.
    pub fn lose_disk(&mut self, az: usize) -> Passed {
        self.open_fork = None;
        self.files.remove_tree(&self.azs[az]).unwrap();
        self.make_az(az);
        self.has_lost_links |= az == self.azs.az_of(Slot(4));
        self.parent.lose(self.azs.slots_in(az));
        self.forks.values().for_each(|fork| fork.lose(az));
        self.open_parent().map(drop)
    }

    /// Mounts all disks, and completes the copies of all volumes.
    pub fn repair(&mut self) -> Passed {
        self.mount();
        let repair =
            |open: &Volume| if open.wait_repaired(PATIENCE) { Ok(()) } else { Err("L2: a repair does not end") };
        // A new writer takes the slots back at once.
        self.writer = None;
        repair(&self.open_parent()?)?;
        for name in self.names() {
            self.open(&name)?;
            if let Some(OpenFork { fork, open, .. }) = &self.open_fork {
                repair(&open.volume)?;
                fork.volume.check_writer(&open.volume)?;
            }
        }
        self.open_fork = None;
        Ok(())
    }

    /// Deletes what a scrub deletes.
    pub fn finish_removals(&self) -> Passed {
        self.tree().finish_removals().map_err(broken("N3"))
    }

    /// Checks all forks once the parent's writer has decided what was interrupted, and all calls on slots so far.
    pub fn check_all(&mut self) -> Passed {
        self.open_parent()?;
        self.open_fork = None;
        self.names().iter().try_for_each(|name| self.read_fork(name))?;
        self.volumes().try_for_each(SimVolume::check_calls)
    }

    /// Removes all forks, and checks that nothing is left of them.
    pub fn remove_all(&mut self) -> Passed {
        self.mount();
        self.open_fork = None;
        for name in self.names() {
            self.change(FamilyChange::Remove, &name, None)?;
        }
        self.crash(true);
        self.names().iter().try_for_each(|name| self.pinned(name).map(drop))?;
        self.volumes().try_for_each(SimVolume::check_calls)?;
        let mut left: Vec<PathBuf> = self.azs.iter().map(|az| az.join(FORKS)).collect();
        left.retain(|forks| self.files.kind(forks).is_ok());
        left.extend(self.files.files_below(SPARE.as_ref()).into_iter().filter(|_| !self.has_lost_links));
        if left.is_empty() { Ok(()) } else { Err(format!("N3: {left:?} is left")) }
    }
}
