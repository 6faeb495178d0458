//! The simulated disks and processes: six slots with their files, the calls of each process, and the slots' conditions.
//! `in_flight` has the writes on their way and power cuts.

use crate::base::locks::Mutex;
use crate::base::lsn::{Lsn, SLOTS, Slot, SlotSet, format};
use crate::config::options::EPOCHS_LISTED;
use crate::engine::format::file_name::FileName;
use crate::engine::format::superblock::Superblock;
use crate::engine::format::{group, tail_file};
use crate::engine::quorum::cursors::FenceCheck;
use crate::engine::quorum::epochs::EpochHistory;
use crate::engine::repair::copies::GroupCopy;
use crate::engine::slot::job::Job;
use crate::engine::slot::writer_disk::Completion;
use crate::sim::atlas::{Atlas, Mode};
use crate::sim::faults::{Fault, Faults};
use crate::sim::file::SimFile;
use crate::sim::invariants::Invariants;
use crate::sim::memo::GroupMemo;
use crate::sim::random::Random;
use crate::sim::repair::VerifiedGroup;
use crate::sim::run::EPOCHS_TOLD;
use std::collections::BTreeMap;
use std::fmt::{self, Write as _};
use std::io;
use std::sync::Arc;
use std::time::Duration;
use uuid::Uuid;

mod in_flight;

pub(super) use in_flight::{InFlight, WrittenBytes};

pub type Files = BTreeMap<FileName, SimFile>;

/// A slot's condition, as the fault injection has set it.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub enum SlotCondition {
    #[default]
    Fair,
    /// The directory is unreachable.
    Gone,
    /// Every call fails.
    Failing,
    /// Log writes do not land.
    Hanging,
    /// Log writes take long.
    Slow,
    /// There is no space.
    Full,
    /// The slot's disk is not mounted, so that its mount point shows.
    NotMounted,
}

impl SlotCondition {
    /// Nothing of the slot can be read.
    pub fn is_away(self) -> bool {
        matches!(self, SlotCondition::Gone | SlotCondition::Failing | SlotCondition::NotMounted)
    }
}

/// Numbers for the report.
#[derive(Clone, Copy, Default, Debug, PartialEq, Eq)]
pub struct Counts {
    pub landed: u64,
    pub opens: u64,
    pub refused: u64,
    pub readers: u64,
    pub clean_closes: u64,
    pub commits: u64,
    pub acknowledged: u64,
    pub checkpoints: u64,
    pub merges: u64,
    pub found_whole: u64,
    pub reads: u64,
    pub lost_reads: u64,
    /// Calls that punched a range.
    pub punched: u64,
    /// Ranges that were zeroed ahead of the log.
    pub zeroed: u64,
    pub punched_own: u64,
    pub groups_removed: u64,
    /// Holes that a power cut undid, and segments that it brought back.
    pub unpunched: u64,
    /// Reads that failed because the range had been freed meanwhile.
    pub read_points_gone: u64,
    /// Past states that were checked, and rewinds that ended.
    pub states: u64,
    pub rewinds: u64,
    /// Clones that were run.
    pub clones: u64,
    /// Punches of a copy beside its fragment, of a fragment beside its copy, and of a fragment of freed log.
    pub swaps: u64,
    pub swaps_back: u64,
    pub fragments_freed: u64,
}

/// A group as its writer sent it.
struct SentGroup {
    len: usize,
    crc: u32,
    vdl: Lsn,
    pg_size: u64,
}

/// One process, as the disks see it.
pub(super) struct SimProcess {
    alive: bool,
    /// It writes nothing, so that no writer waits for its end.
    reads_only: bool,
    /// It dies after this number of calls; only writing calls count if `dies_writing` is set.
    dies_in: Option<u64>,
    dies_writing: bool,
    pub done: Vec<Completion>,
    pub jobs: Vec<(Slot, Job)>,
    pub fence_checks: Vec<Lsn>,
    epoch: u64,
    /// The number of landings when it began.
    landings: usize,
    /// The slots' directories that its writer knows.
    pub known_directories: [u64; SLOTS],
    /// The slots' directories that it holds open.
    open_directories: [Option<u64>; SLOTS],
    /// Until then it gets no thread and no file descriptor.
    limited_until: Duration,
}

/// All disks, and the processes that use them.
pub struct Disks {
    pub(super) files: Vec<Files>,
    /// The number of the directory that is each slot's now.
    pub(super) directories: [u64; SLOTS],
    /// Directories that no longer belong to a slot, but may be held open.
    detached: BTreeMap<u64, Files>,
    /// Files of log that were removed, each with its directory. A power cut may bring them back.
    pub(super) removed: Vec<(u64, FileName, SimFile)>,
    pub conditions: [SlotCondition; SLOTS],
    /// Slots that were replaced by a blank directory in this run.
    pub blank: SlotSet,
    /// How often each slot was damaged in this run.
    pub damage_counts: [u32; SLOTS],
    /// Slots that the reader that is opening does not see.
    pub hidden_from_reader: SlotSet,
    pub atlas: Atlas,
    pub faults: Faults,
    /// Allocated space is part of the file and reads as zeros. It is off in most runs, because reading zeros takes most
    /// of a run's time.
    pub(super) allocation_extends_files: bool,
    /// Old images of slots, which may be mounted later.
    pub images: [Option<Files>; SLOTS],
    /// All groups that were sent, by epoch and address. Kept in [`Mode::Beyond`] only, to tell a permitted loss from an
    /// error.
    groups: BTreeMap<(u64, Lsn), SentGroup>,
    /// All landings of log writes in order, also kept in [`Mode::Beyond`] only. An opener may have read before them.
    landings: Vec<(Slot, FileName, std::ops::Range<u64>)>,
    /// The invariants that all calls are checked against.
    pub invariants: Invariants,
    /// Results of checks on groups: those of repair workers, and the simulator's own.
    group_copies: GroupMemo<GroupCopy>,
    pub(super) verified_groups: GroupMemo<VerifiedGroup>,
    pub(super) verified_count: usize,
    pub(super) in_flight: Vec<InFlight>,
    next_id: u64,
    pub(super) processes: Vec<SimProcess>,
    pub random: Random,
    /// Openers draw from a stream of their own, so that their number changes nothing else in a run.
    pub draws: Random,
    pub counts: Counts,
    pub now: Duration,
    /// The wall clock's time at the start of the run.
    pub wall_us: u64,
    /// The hash of all events. Equal seeds give equal hashes on every machine.
    pub hash: u64,
    /// Fuzzing needs no hash, which would take much of its time.
    pub is_hashed: bool,
    pub trace: Option<Vec<String>>,
    /// A script chooses the faults, and nothing is drawn: each late write lands, and data whose flush failed becomes garbage.
    is_scripted: bool,
}

pub type World = Arc<Mutex<Disks>>;

/// The superblock that an opener would choose from a slot's files.
pub fn newest_superblock(files: &Files) -> Option<&Superblock> {
    let numbered =
        files.iter().filter_map(|(name, f)| if let FileName::Epoch(n) = name { Some((*n, f)) } else { None });
    let newest = numbered.filter_map(|(n, f)| f.superblocks().max_by_key(|s| s.version).filter(|s| s.number == n));
    newest.max_by_key(|s| (s.number, s.version))
}

/// Hashes events while they are formatted, without memory for their texts.
struct Hashed<'a>(&'a mut u64);

impl fmt::Write for Hashed<'_> {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        let hash = text.bytes().fold(*self.0, |hash, byte| (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01B3));
        *self.0 = hash;
        Ok(())
    }
}

/// How long a write of a killed process may take to reach its file.
const LATE: Duration = Duration::from_millis(250);

fn killed() -> io::Error {
    // Without a text, because a dead process goes on calling, and each text would take memory.
    io::ErrorKind::Other.into()
}

impl Disks {
    /// `removed` has the numbers of the faults that are left out.
    pub fn new(seed: u64, trace: bool, mode: Mode, removed: &[u64]) -> Disks {
        let mut random = Random::new(seed);
        let damaged_max = random.below(4);
        let allocation_extends_files = random.one_in(4);
        Disks {
            files: (0..SLOTS).map(|_| BTreeMap::new()).collect(),
            directories: std::array::from_fn(|i| i as u64),
            detached: BTreeMap::new(),
            removed: Vec::new(),
            conditions: [SlotCondition::Fair; SLOTS],
            blank: SlotSet::NONE,
            damage_counts: [0; SLOTS],
            hidden_from_reader: SlotSet::NONE,
            atlas: Atlas::new(mode, damaged_max),
            faults: Faults::new(seed, removed),
            allocation_extends_files,
            images: Default::default(),
            groups: BTreeMap::new(),
            landings: Vec::new(),
            invariants: Invariants::new(),
            group_copies: GroupMemo::default(),
            verified_groups: GroupMemo::default(),
            verified_count: 0,
            in_flight: Vec::new(),
            next_id: 0,
            processes: Vec::new(),
            random,
            draws: Random::new(!seed),
            counts: Counts::default(),
            now: Duration::ZERO,
            wall_us: 1_700_000_000_000_000,
            hash: 0xCBF2_9CE4_8422_2325,
            is_hashed: true,
            trace: trace.then(Vec::new),
            is_scripted: false,
        }
    }

    /// Disks for a script. It judges only by the promises, so the invariants are not checked.
    #[cfg(test)]
    pub fn scripted() -> Disks {
        let mut disks = Disks::new(0, false, Mode::Atlas, &[]);
        disks.invariants.suspend();
        Disks { is_scripted: true, is_hashed: false, allocation_extends_files: true, wall_us: 0, ..disks }
    }

    /// Adds an event to the run's hash, and to the trace if there is one. Texts of events must not change, or all
    /// hashes do.
    pub fn note(&mut self, event: fmt::Arguments<'_>) {
        if self.is_hashed && Hashed(&mut self.hash).write_fmt(event).is_err() {
            unreachable!("every text can be hashed");
        }
        let now = self.now;
        if let Some(trace) = &mut self.trace {
            trace.push(format!("{:>9.3} {event}", now.as_secs_f64() * 1e3));
        }
    }

    /// Slots that have the directory of another volume or slot.
    pub fn foreign_slots(&self, volume: uuid::Uuid) -> SlotSet {
        let begins_in_garbage = |(name, file): (&FileName, &SimFile)| {
            let (FileName::Segment(pg), Some(g)) = (*name, self.invariants.geometry) else { return false };
            let frames = (0..g.pg_size).step_by(format::FRAME as usize);
            // An epoch may begin within a frame.
            let epochs = self.invariants.epoch_begins().into_iter().map(|at| FileName::segment_of(at, g.pg_size));
            let epochs = epochs.filter(|(segment, _)| segment == name).map(|(_, at)| at);
            frames.chain([g.block()]).chain(epochs).any(|at| {
                let Some(begin) = FileName::begin_of(pg, g.pg_size).map(|begin| begin + at) else { return false };
                file.block(at)
                    .is_some_and(|b| b.iter().any(|b| *b > 0) && group::decode_header(b, begin, g.seed()).is_err())
            })
        };
        let is_torn_tail = |(name, file): (&FileName, &SimFile)| {
            matches!(name, FileName::Tail(_))
                && file.read(0, tail_file::BYTES_MAX).is_none_or(|bytes| tail_file::decode(&bytes, volume).is_none())
        };
        let is_other = |slot: &Slot| {
            let files = self.files[slot.index()].iter().filter(|(name, _)| matches!(name, FileName::Epoch(_)));
            let mut superblocks = files.flat_map(|(_, f)| f.superblocks()).peekable();
            match superblocks.peek() {
                Some(_) => superblocks.any(|s| s.slot != *slot || s.geometry.volume != volume),
                // Without any superblock nobody can tell, if the log is damaged as well: by a fault, or by a power cut.
                None => {
                    self.damage_counts[slot.index()] > 1
                        || self.files[slot.index()].iter().any(|file| begins_in_garbage(file) || is_torn_tail(file))
                }
            }
        };
        Slot::ALL.into_iter().filter(is_other).collect()
    }

    /// Processes that were to die live on, and no write hangs for long.
    pub fn cancel_pending_faults(&mut self) {
        let soon = self.now + Duration::from_millis(200);
        self.in_flight.iter_mut().for_each(|f| f.hung_until = f.hung_until.min(soon));
        self.processes.iter_mut().for_each(|p| (p.dies_in, p.limited_until) = (None, Duration::ZERO));
    }

    /// The process gets no thread and no file descriptor for this time.
    pub fn limit(&mut self, process: usize, time: Duration) {
        self.processes[process].limited_until = self.now + time;
        self.note(format_args!("p{process} meets a limit"));
    }

    pub fn meets_limit(&self, process: usize) -> bool {
        self.now < self.processes[process].limited_until
    }

    pub fn start_process(&mut self) -> usize {
        let alone = self.in_flight.is_empty() && self.processes.iter().all(|p| !p.alive || p.reads_only);
        self.invariants.process_begins(alone);
        if !self.is_scripted {
            Slot::ALL.into_iter().for_each(|slot| self.read_anew(slot));
        }
        self.processes.push(SimProcess {
            alive: true,
            reads_only: false,
            dies_in: None,
            dies_writing: false,
            done: Vec::new(),
            jobs: Vec::new(),
            fence_checks: Vec::new(),
            epoch: 0,
            landings: self.landings.len(),
            known_directories: self.directories,
            open_directories: [None; SLOTS],
            limited_until: Duration::ZERO,
        });
        self.processes.len() - 1
    }

    /// Reopens a slot's files past the page cache.
    pub fn read_anew(&mut self, slot: Slot) {
        for file in self.files[slot.index()].values_mut() {
            if self.is_scripted {
                file.overwrite_with_garbage(file.doomed());
            } else {
                file.read_anew(&mut self.random);
            }
        }
    }

    /// Marks the process as a reader.
    pub fn reads_only(&mut self, process: usize) {
        self.processes[process].reads_only = true;
    }

    /// The process has opened the volume.
    pub fn set_epoch(&mut self, process: usize, history: &EpochHistory) {
        self.processes[process].epoch = history.last().epoch;
        self.atlas.restored = SlotSet::NONE;
        self.judge_open(process, history);
    }

    pub fn alive(&self) -> impl Iterator<Item = usize> + '_ {
        (0..self.processes.len()).filter(|p| self.processes[*p].alive)
    }

    pub fn is_alive(&self, process: usize) -> bool {
        self.processes[process].alive
    }

    /// Lets the process die after `calls` more calls; only writing calls count if `writing` is set.
    pub fn dies_in(&mut self, process: usize, calls: u64, writing: bool) {
        let p = &mut self.processes[process];
        (p.dies_in, p.dies_writing) = (Some(calls), writing);
    }

    pub fn kill(&mut self, process: usize) {
        if std::mem::replace(&mut self.processes[process].alive, false) {
            self.note(format_args!("p{process} KILLED"));
            let p = &mut self.processes[process];
            (p.done, p.jobs, p.fence_checks) = (Vec::new(), Vec::new(), Vec::new());
            // Its writes in flight land late, some of them long after.
            for f in self.in_flight.iter_mut().filter(|f| f.process == process) {
                f.awaited = false;
                // Not by a draw, so that runs stay as they are.
                if self.is_scripted || f.id % 2 == 0 {
                    f.on_its_way_until = self.now + LATE;
                }
                if !self.is_scripted && self.random.one_in(2) {
                    f.hung_until = self.now + Duration::from_millis(self.random.below(1500) as u64);
                }
            }
        }
    }

    /// The slots that are unreachable or full.
    pub fn unavailable(&self) -> SlotSet {
        let unavailable = |s: &Slot| {
            let condition = self.conditions[s.index()];
            condition.is_away() || condition == SlotCondition::Full
        };
        Slot::ALL.into_iter().filter(unavailable).collect::<SlotSet>().union(self.hidden_from_reader)
    }

    /// Whether a fault damages the slot now: once in `n` times, if the atlas allows it.
    pub fn damage_strikes(&mut self, fault: Fault, n: usize, slot: Slot) -> bool {
        let would = self.faults.would_strike(fault, n);
        let struck = would && self.atlas.may_damage(slot, self.unavailable()) && self.faults.happens(fault);
        if struck {
            self.atlas.damage(slot);
            self.damage_counts[slot.index()] += 1;
        }
        struck
    }

    /// Whether a call to the slot fails now: once in `n` times, if the atlas allows it.
    pub(super) fn call_fails(&mut self, fault: Fault, n: usize, slot: Slot) -> bool {
        let would = self.faults.would_strike(fault, n);
        let struck = would && self.atlas.may_fail_call(slot, self.unavailable()) && self.faults.happens(fault);
        if struck {
            self.atlas.fail_call(slot);
            self.note(format_args!("slot {slot}: {}", fault.name()));
        }
        struck
    }

    /// Counts a call of the process. Fails if it is dead, or dies in this call.
    pub(super) fn call(&mut self, process: usize, writes: bool) -> io::Result<()> {
        let p = &mut self.processes[process];
        if let Some(left) = p.dies_in.as_mut().filter(|_| writes || !p.dies_writing) {
            if *left == 0 {
                p.dies_in = None;
                self.kill(process);
            } else {
                *left -= 1;
            }
        }
        if self.processes[process].alive { Ok(()) } else { Err(killed()) }
    }

    /// The files of a slot, in the directory that the process holds open.
    pub(super) fn reach(&mut self, process: usize, slot: Slot, writes: bool) -> io::Result<&mut Files> {
        match self.conditions[slot.index()] {
            SlotCondition::Gone | SlotCondition::NotMounted => Err(io::ErrorKind::NotFound.into()),
            SlotCondition::Failing => Err(io::Error::from_raw_os_error(5)),
            SlotCondition::Full if writes => Err(io::ErrorKind::StorageFull.into()),
            _ => {
                let held = self.open_directory(process, slot);
                match self.slot_holding(held) {
                    Some(place) => Ok(&mut self.files[place]),
                    None => Ok(self.detached.entry(held).or_default()),
                }
            }
        }
    }

    /// The directory that the process holds open. It opens the slot's present one at its first call.
    pub(super) fn open_directory(&mut self, process: usize, slot: Slot) -> u64 {
        *self.processes[process].open_directories[slot.index()].get_or_insert(self.directories[slot.index()])
    }

    /// The files in the directory that the process holds open, and the results of repair workers.
    pub(super) fn files_of(&mut self, process: usize, slot: Slot) -> (Option<&Files>, &mut GroupMemo<GroupCopy>) {
        let held = self.processes[process].open_directories[slot.index()];
        let place = held.and_then(|held| self.slot_holding(held));
        let files = match (place, held) {
            (Some(place), _) => Some(&self.files[place]),
            (None, Some(held)) => self.detached.get(&held),
            (None, None) => None,
        };
        (files, &mut self.group_copies)
    }

    /// The process closes the slot's directory, and opens the present one at its next call.
    pub(super) fn reopen_directory(&mut self, process: usize, slot: Slot) {
        self.processes[process].open_directories[slot.index()] = None;
        self.read_anew(slot);
    }

    /// Whether the process holds a directory open that is no longer the slot's.
    pub(super) fn holds_replaced_directory(&self, process: usize, slot: Slot) -> bool {
        self.processes[process].open_directories[slot.index()]
            .is_some_and(|held| held != self.directories[slot.index()])
    }

    /// The slot whose directory this is.
    fn slot_holding(&self, directory: u64) -> Option<usize> {
        self.directories.iter().position(|g| *g == directory)
    }

    /// Replaces the slot's directory. Processes that hold the old one open go on using it.
    pub fn replace(&mut self, slot: Slot, files: Files) {
        let old = std::mem::replace(&mut self.files[slot.index()], files);
        let new = SLOTS as u64 + self.next_id;
        self.next_id += 1;
        let directory = std::mem::replace(&mut self.directories[slot.index()], new);
        self.detached.insert(directory, old);
    }

    /// Exchanges the directories of two slots.
    pub fn swap(&mut self, slot: Slot, other: Slot) {
        self.files.swap(slot.index(), other.index());
        self.directories.swap(slot.index(), other.index());
        self.invariants.swap(slot, other);
    }

    /// Slots whose newest superblock is of this volume.
    pub fn slots_of(&self, volume: Uuid) -> SlotSet {
        let of = |s: &Slot| newest_superblock(&self.files[s.index()]).is_some_and(|s| s.geometry.volume == volume);
        Slot::ALL.into_iter().filter(of).collect()
    }

    /// A reachable slot with an intact group of `epoch` that knows a VDL at or above `end`, and the group's address.
    /// Writes that landed after the process began do not count, because it may have read before them.
    pub fn surviving_group(&self, process: usize, epoch: u64, end: Lsn) -> Option<(Slot, Lsn)> {
        let knows = self.groups.iter().filter(|((e, _), g)| *e == epoch && g.vdl >= end);
        let landed_since = &self.landings[self.processes[process].landings..];
        for ((_, at), group) in knows {
            for slot in
                Slot::ALL.into_iter().filter(|s| !self.unavailable().union(self.atlas.unwritable()).contains(*s))
            {
                let (name, offset) = FileName::segment_of(*at, group.pg_size);
                if landed_since.iter().any(|(s, n, range)| (*s, *n) == (slot, name) && range.contains(&offset)) {
                    continue;
                }
                let file = self.files[slot.index()].get(&name);
                let bytes = file.and_then(|f| f.read(offset, group.len)).unwrap_or_default();
                if crc32fast::hash(&bytes) == group.crc {
                    return Some((slot, *at));
                }
            }
        }
        None
    }

    /// Remembers the groups of a log write.
    pub(super) fn remember_groups(&mut self, epoch_of: usize, from: Lsn, bytes: &[u8], seed: u32, pg_size: u64) {
        let (epoch, mut at) = (self.processes[epoch_of].epoch, 0);
        while let Ok(sum) = group::verify(bytes.get(at..).unwrap_or_default(), from + at as u64, seed, |_| ()) {
            let len = sum.header.len as usize;
            let crc = crc32fast::hash(&bytes[at..at + len]);
            self.groups.insert((epoch, from + at as u64), SentGroup { len, crc, vdl: sum.vdl, pg_size });
            at += len;
        }
    }

    /// Whether no write, job or fence check is under way.
    pub fn is_quiet(&self) -> bool {
        self.in_flight.is_empty() && self.processes.iter().all(|p| p.jobs.is_empty() && p.fence_checks.is_empty())
    }

    /// Whether a worker of the process has a swap to do.
    pub fn is_to_swap(&self, process: usize) -> bool {
        self.processes[process].jobs.iter().any(|(_, job)| matches!(job, Job::Coding(_, job) if job.writes()))
    }

    /// Whether no other process that can write is alive.
    pub fn is_alone(&self, process: usize) -> bool {
        self.processes.iter().enumerate().all(|(p, s)| p == process || !s.alive || s.reads_only)
    }

    /// Takes a random job of the process.
    pub fn next_job(&mut self, process: usize) -> Option<(Slot, Job)> {
        let n = self.processes[process].jobs.len();
        let at = (n > 0).then(|| self.random.below(n))?;
        // The jobs of one slot are done in order.
        let slot = self.processes[process].jobs[at].0;
        let first = self.processes[process].jobs.iter().position(|j| j.0 == slot)?;
        Some(self.processes[process].jobs.remove(first))
    }

    pub fn job_done(&mut self, process: usize, done: Completion) {
        if self.processes[process].alive {
            self.processes[process].done.push(done);
        }
    }

    pub(super) fn claim(&self, slot: Slot) -> Option<u64> {
        let claim = |name: &FileName| match name {
            FileName::Claim(n) | FileName::Epoch(n) => Some(*n),
            _ => None,
        };
        self.files[slot.index()].keys().filter_map(claim).max()
    }

    /// The number of epochs that manifests list. Runs are short, so it is small; but where slots go on apart it is that of
    /// a real volume, which a run does not reach.
    pub fn epochs_told(&self) -> usize {
        if self.atlas.has_restores() { EPOCHS_LISTED } else { EPOCHS_TOLD }
    }

    /// The highest claim on any slot.
    pub fn highest_claim(&self) -> u64 {
        Slot::ALL.into_iter().filter_map(|slot| self.claim(slot)).max().unwrap_or(0)
    }

    /// Answers a deferred fence check with the claims that are there now.
    pub fn answer_fence_check(&mut self, process: usize) -> bool {
        let Some(quorum) = self.processes[process].fence_checks.pop() else { return false };
        let check = self.fence_check(process);
        if check == FenceCheck::Clear {
            self.fence_check_is_clear(process, quorum);
        }
        self.job_done(process, Completion::FenceChecked { quorum, result: check });
        true
    }

    pub(super) fn fence_check(&mut self, process: usize) -> FenceCheck {
        let epoch = self.processes[process].epoch;
        // At most three slots are read, as in the worst case, and damaged ones only if there are not three others.
        let mut claims = [None; SLOTS];
        let mut order = Slot::ALL;
        for i in (1..SLOTS).rev() {
            order.swap(i, self.random.below(i + 1));
        }
        let mut read = 0;
        order.sort_by_key(|s| self.atlas.damaged().contains(*s));
        for slot in order {
            if read == 3 || self.conditions[slot.index()].is_away() {
                continue;
            }
            // In a run with restores one process at a time has the volume open, so all higher claims are of other histories
            // (I64). The workers tell them apart by what the slot holds.
            let highest = if self.atlas.has_restores() { epoch } else { u64::MAX };
            claims[slot.index()] = self.claim(slot).map(|claim| claim.min(highest));
            read += usize::from(claims[slot.index()].is_some());
        }
        FenceCheck::judge(epoch, &claims)
    }
}
