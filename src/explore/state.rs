//! A state of the exploration: six slots, two processes at most, and what the outside was told.

use crate::base::lsn::{Lsn, SLOTS, Slot, SlotSet};
use crate::engine::quorum::cursors::QuorumState;
use crate::engine::quorum::epochs::EpochHistory;
use crate::engine::quorum::log_end::{FoundGroups, LogEnd};
use crate::engine::quorum::vote::Join;
use crate::explore::disk::{EpochFile, GroupId, ModelDisk, OpenerId, SlotView};
use std::hash::{BuildHasher, Hash, Hasher};
use std::sync::Arc;

/// A group takes one block, except in lockstep.
pub const BLOCK: u64 = 4096;
/// The end of a group's last record, counted from its last block. It is not a multiple of the block size, as real ends
/// are.
pub const CPL: u64 = 200;

/// A process that has opened the volume, or tries to.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct OpenerState {
    /// The epoch that it claims.
    pub number: u64,
    /// Its decision.
    pub history: Option<EpochHistory>,
    /// It has opened the volume, so its user has seen which MTRs survived.
    pub opened: bool,
}

/// A group that a writer has closed. Its bytes never change, whichever process writes them.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct LoggedGroup {
    pub by: OpenerId,
    pub begin: Lsn,
    pub end: Lsn,
    pub cpl: Option<Lsn>,
    /// The VDL that its record proves.
    pub vdl: Lsn,
}

/// An MTR's outcome, as far as users and readers have seen it.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum SeenOutcome {
    Unseen,
    Present,
    Absent,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct TrackedMtr {
    pub by: OpenerId,
    pub begin: Lsn,
    /// Behind its last record. The commit returns this address.
    pub end: Lsn,
    pub acked: bool,
    pub seen: SeenOutcome,
}

/// The part of a state that belongs to no slot and to no process.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub struct ModelWorld {
    pub openers: Vec<OpenerState>,
    pub groups: Vec<LoggedGroup>,
    pub mtrs: Vec<TrackedMtr>,
    /// The opener whose history is in work: the one that opened last.
    pub work: OpenerId,
    /// An opener has died or was refused while more slots were bad than promised. It may have left out the last MTRs.
    pub doubtful: bool,
}

impl ModelWorld {
    pub fn number(&self, by: OpenerId) -> u64 {
        self.openers[usize::from(by)].number
    }

    pub fn group(&self, id: GroupId) -> &LoggedGroup {
        &self.groups[usize::from(id)]
    }

    /// The group's epoch.
    pub fn epoch(&self, id: GroupId) -> u64 {
        self.number(self.group(id).by)
    }

    /// The groups of one writer in an address range.
    pub fn groups_in(&self, by: OpenerId, from: Lsn, to: Lsn) -> impl Iterator<Item = GroupId> {
        let inside = move |g: &LoggedGroup| g.by == by && g.begin >= from && g.begin < to;
        self.groups.iter().enumerate().filter(move |(_, g)| inside(g)).map(|(i, _)| i as GroupId)
    }
}

/// The phases of an open, in their order.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Phase {
    Claim,
    Read,
    Tail,
    Decide,
    FenceCheck,
}

/// The data that an opener has read, and its decision.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct OpenerFindings {
    pub history: EpochHistory,
    pub decision: OpenerId,
    pub holders: SlotSet,
    /// Each slot's own join point, if the slot belongs to the volume.
    pub joins: [Option<Join>; SLOTS],
    pub seen: FoundGroups,
    pub ruling: LogEnd,
    pub clean: bool,
}

/// An open under way.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct OpeningProcess {
    pub by: OpenerId,
    /// Slots that this process can reach.
    pub reach: SlotSet,
    /// Slots that were blank when it began.
    pub blank: SlotSet,
    /// The newest superblock at that time, with which blank slots are formatted.
    pub newest: EpochFile,
    /// The highest claim at that time.
    pub highest: u64,
    pub phase: Phase,
    /// Slots on which this phase is still to be done.
    pub todo: SlotSet,
    /// Slots on which it succeeded.
    pub done: SlotSet,
    /// Slots that took part in all phases so far.
    pub took: SlotSet,
    /// It dies within this phase.
    pub stuck: bool,
    /// No more slots were bad than promised when it began.
    pub promised: bool,
    /// A rival or a fault came between, so it may be refused.
    pub excused: bool,
    pub found: Option<Arc<OpenerFindings>>,
}

/// A writer that has the volume open.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct WritingProcess {
    pub by: OpenerId,
    pub writer: QuorumState,
    /// The begin of an MTR of which only the first group is appended.
    pub half: Option<Lsn>,
    /// A clear fence check of which the writer has not heard yet, with the VCL that it is for.
    pub checking_fence: Option<Lsn>,
    /// How far a rejoining slot was read back.
    pub verified: [Option<Lsn>; SLOTS],
    /// During a close: slots that are still to get the clean mark, and slots that have it.
    pub closing: Option<(SlotSet, SlotSet)>,
    /// The decision that it found. Older superblocks may be removed.
    pub previous: u64,
    /// The addresses between the log's end as it was found and the begin of its epoch.
    pub unused: (Lsn, Lsn),
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ProcessState {
    Gone,
    Opening(Arc<OpeningProcess>),
    Running(Arc<WritingProcess>),
}

/// How often each thing has happened, to compare with the bounds.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub struct MoveCounts {
    pub opens: u8,
    pub reads: u8,
    pub kills: u8,
    pub cuts: u8,
    pub leaves: u8,
    pub fails: u8,
    pub rejoins: u8,
    pub losses: u8,
    pub blanks: u8,
    pub stales: u8,
    pub copies: u8,
    pub restores: u8,
    pub rots: u8,
    pub super_rots: u8,
    pub closes: u8,
    pub merges: u8,
    pub tidies: u8,
    pub zeroings: u8,
    pub repairs: u8,
}

#[derive(Clone, Debug)]
pub struct SearchState {
    pub slots: [Arc<SlotView>; SLOTS],
    pub processes: [ProcessState; 2],
    pub world: Arc<ModelWorld>,
    pub used: MoveCounts,
    /// The power was cut. Late writes that do not land before the next open never will.
    pub cut: bool,
}

impl SearchState {
    /// A new volume, and the writer that created it.
    pub fn new() -> SearchState {
        let begin = Lsn(BLOCK);
        let first = EpochFile { by: 0, join: Join::Full, clean: None, rotten: false };
        let disk = ModelDisk { claims: 1 << 1, supers: vec![first], segment: true, ..ModelDisk::default() };
        let slot = Arc::new(SlotView { disk, ..SlotView::default() });
        let opener = OpenerState { number: 1, history: Some(EpochHistory::first(begin)), opened: true };
        SearchState {
            slots: std::array::from_fn(|_| slot.clone()),
            processes: [
                ProcessState::Running(Arc::new(WritingProcess::new(0, begin, SlotSet::ALL))),
                ProcessState::Gone,
            ],
            world: Arc::new(ModelWorld { openers: vec![opener], ..ModelWorld::default() }),
            used: MoveCounts::default(),
            cut: false,
        }
    }

    pub fn slot(&self, slot: Slot) -> &SlotView {
        &self.slots[slot.index()]
    }

    pub fn slot_mut(&mut self, slot: Slot) -> &mut SlotView {
        Arc::make_mut(&mut self.slots[slot.index()])
    }

    pub fn world_mut(&mut self) -> &mut ModelWorld {
        Arc::make_mut(&mut self.world)
    }

    pub fn opening(&mut self, p: usize) -> Option<&mut OpeningProcess> {
        match &mut self.processes[p] {
            ProcessState::Opening(o) => Some(Arc::make_mut(o)),
            _ => None,
        }
    }

    pub fn running(&mut self, p: usize) -> Option<&mut WritingProcess> {
        match &mut self.processes[p] {
            ProcessState::Running(r) => Some(Arc::make_mut(r)),
            _ => None,
        }
    }

    /// The number of living processes.
    pub fn alive(&self) -> usize {
        self.processes.iter().filter(|p| **p != ProcessState::Gone).count()
    }

    pub fn hurt(&self) -> SlotSet {
        Slot::ALL.into_iter().filter(|s| self.slot(*s).hurt).collect()
    }

    /// A key for each slot and what the processes know of it. Slots with equal keys can be swapped.
    pub fn classes(&self) -> [u64; SLOTS] {
        Slot::ALL.map(|slot| {
            let mut h = hasher();
            self.slot(slot).hash(&mut h);
            for p in &self.processes {
                p.hash_slot(slot, &mut h);
            }
            h.finish()
        })
    }

    /// A key of the state. States that differ only in the names of slots have the same one.
    pub fn key(&self) -> u64 {
        let mut classes = self.classes();
        classes.sort_unstable();
        let mut h = hasher();
        (classes, &*self.world, self.used, self.cut).hash(&mut h);
        for p in &self.processes {
            p.hash_rest(&mut h);
        }
        h.finish()
    }
}

/// Seeded, so that a run repeats.
pub fn hasher() -> impl Hasher {
    foldhash::quality::FixedState::with_seed(6).build_hasher()
}

impl WritingProcess {
    pub fn new(by: OpenerId, begin: Lsn, took_part: SlotSet) -> WritingProcess {
        let mut writer = QuorumState::new(begin, took_part);
        // The exploration has no limits of space.
        for s in &Slot::ALL {
            writer.allocated(*s, Lsn(1 << 60));
        }
        WritingProcess {
            by,
            writer,
            half: None,
            checking_fence: None,
            verified: [None; SLOTS],
            closing: None,
            previous: 0,
            unused: (begin, begin),
        }
    }
}

impl ProcessState {
    /// Hashes the process's knowledge of one slot.
    fn hash_slot(&self, slot: Slot, h: &mut impl Hasher) {
        match self {
            ProcessState::Gone => 0u8.hash(h),
            ProcessState::Opening(o) => {
                let sets = [o.reach, o.blank, o.todo, o.done, o.took].map(|s| s.contains(slot));
                sets.hash(h);
                if let Some(f) = &o.found {
                    (f.joins[slot.index()], f.holders.contains(slot)).hash(h);
                    for s in f.seen.values() {
                        s.complete.contains(slot).hash(h);
                    }
                }
            }
            ProcessState::Running(r) => {
                r.writer.hash_slot(slot, h);
                r.verified[slot.index()].hash(h);
                r.closing.map(|(todo, done)| (todo.contains(slot), done.contains(slot))).hash(h);
            }
        }
    }

    /// Hashes the rest of the process.
    fn hash_rest(&self, h: &mut impl Hasher) {
        match self {
            ProcessState::Gone => 0u8.hash(h),
            ProcessState::Opening(o) => {
                (1u8, o.by, o.newest, o.highest, o.phase, o.stuck, o.promised, o.excused).hash(h);
                if let Some(f) = &o.found {
                    (&f.history, f.decision, &f.ruling, f.clean).hash(h);
                    for (at, s) in &f.seen {
                        (at, s.end, s.cpl, s.vdl).hash(h);
                    }
                }
            }
            ProcessState::Running(r) => {
                (2u8, r.by, r.half, r.checking_fence, r.closing.is_some(), r.previous, r.unused).hash(h);
                r.writer.hash_rest(h);
            }
        }
    }
}
