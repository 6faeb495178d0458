//! The kinds of faults, how often each strikes, and which ones struck. Each fault has a number within its run, so that
//! a failing run can be repeated without some of them.

use crate::sim::profile;
use crate::sim::random::Random;
use std::collections::{BTreeMap, BTreeSet};

/// A kind of fault in a simulated run.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
#[non_exhaustive]
pub enum Fault {
    /// A process is killed. Its writes in flight land late or never.
    Kill,
    /// A process dies while it opens the volume.
    DiesOpening,
    /// The power fails: all processes end at once.
    PowerCut,
    /// A second writer takes over while the first is alive.
    TakeOver,
    /// A second opener opens between two calls of the first.
    Race,
    /// At a power cut, only the first sectors of a write in flight land.
    TornPrefix,
    /// At a power cut, only some sectors of a write in flight land.
    TornSectors,
    /// At a power cut, nothing of a write in flight lands.
    MissingWrite,
    /// At a power cut, a sector that was in flight or not flushed becomes garbage.
    RuinedSector,
    /// A write of a dead process lands.
    LateWrite,
    /// A write of a dead process never lands.
    DroppedWrite,
    /// A write of a dead process lands after newer writes to the same file.
    Reordered,
    /// A write lands at another address of its file.
    Misdirected,
    /// A write is reported as durable, but does not land.
    LostWrite,
    /// A bit of a file flips.
    BitRot,
    /// A block cannot be read until it is written again.
    UnreadableSector,
    /// One read fails.
    ReadError,
    /// One write fails. A part of it may land.
    WriteError,
    /// A flush fails. The data stays readable but is not durable, and another flush does not help.
    FlushError,
    /// A slot has no space for a while.
    NoSpace,
    /// One log write hangs for a while.
    HungWrite,
    /// All log writes to a slot hang for a while.
    HungSlot,
    /// All log writes to a slot are slow for a while.
    SlowSlot,
    /// A slot's directory is unreachable for a while.
    Vanished,
    /// All calls to a slot fail for a while.
    Failing,
    /// A slot is replaced by an old image of itself.
    Stale,
    /// The directories of two slots are exchanged.
    Swapped,
    /// A slot is replaced by a blank directory.
    Blank,
    /// A slot is replaced by one of another volume.
    Foreign,
    /// A file is truncated.
    Truncated,
    /// The wall clock jumps back.
    ClockBack,
    /// Both clocks jump ahead.
    ClockAhead,
    /// A file vanishes while no process has the volume open.
    LostFile,
    /// A slot's disk is mounted only after the volume was opened.
    LateMount,
    /// A process gets no thread and no file descriptor for a while.
    Limit,
}

impl Fault {
    /// All kinds.
    pub const ALL: [Fault; Fault::COUNT] = [
        Fault::Kill,
        Fault::DiesOpening,
        Fault::PowerCut,
        Fault::TakeOver,
        Fault::Race,
        Fault::TornPrefix,
        Fault::TornSectors,
        Fault::MissingWrite,
        Fault::RuinedSector,
        Fault::LateWrite,
        Fault::DroppedWrite,
        Fault::Reordered,
        Fault::Misdirected,
        Fault::LostWrite,
        Fault::BitRot,
        Fault::UnreadableSector,
        Fault::ReadError,
        Fault::WriteError,
        Fault::FlushError,
        Fault::NoSpace,
        Fault::HungWrite,
        Fault::HungSlot,
        Fault::SlowSlot,
        Fault::Vanished,
        Fault::Failing,
        Fault::Stale,
        Fault::Swapped,
        Fault::Blank,
        Fault::Foreign,
        Fault::Truncated,
        Fault::ClockBack,
        Fault::ClockAhead,
        Fault::LostFile,
        Fault::LateMount,
        Fault::Limit,
    ];

    /// The number of kinds.
    pub const COUNT: usize = 35;

    /// The name in reports.
    pub fn name(self) -> &'static str {
        match self {
            Fault::Kill => "kills",
            Fault::DiesOpening => "deaths in opens",
            Fault::PowerCut => "power cuts",
            Fault::TakeOver => "take-overs",
            Fault::Race => "racing opens",
            Fault::TornPrefix => "torn: prefix",
            Fault::TornSectors => "torn: sectors",
            Fault::MissingWrite => "torn: missing",
            Fault::RuinedSector => "ruined sectors",
            Fault::LateWrite => "late writes",
            Fault::DroppedWrite => "dropped writes",
            Fault::Reordered => "reordered writes",
            Fault::Misdirected => "misdirected writes",
            Fault::LostWrite => "lost writes",
            Fault::BitRot => "bit rot",
            Fault::UnreadableSector => "unreadable sectors",
            Fault::ReadError => "read errors",
            Fault::WriteError => "write errors",
            Fault::FlushError => "flush errors",
            Fault::NoSpace => "full slots",
            Fault::HungWrite => "hung writes",
            Fault::HungSlot => "hung slots",
            Fault::SlowSlot => "slow slots",
            Fault::Vanished => "vanished slots",
            Fault::Failing => "failing slots",
            Fault::Stale => "stale slots",
            Fault::Swapped => "swapped slots",
            Fault::Blank => "blank slots",
            Fault::Foreign => "foreign slots",
            Fault::Truncated => "truncated files",
            Fault::ClockBack => "clock back",
            Fault::ClockAhead => "clock ahead",
            Fault::LostFile => "lost files",
            Fault::LateMount => "late mounts",
            Fault::Limit => "limits of processes",
        }
    }
}

/// The faults of one run.
pub struct Faults {
    /// A generator of its own, so that a fault that is left out does not change the rest of the run.
    random: Random,
    /// Generators of single faults: see [`Faults::own_random`].
    own: BTreeMap<Fault, Random>,
    seed: u64,
    /// By which factor each fault strikes more often than usual.
    rates: [usize; Fault::COUNT],
    /// The numbers of faults that are left out.
    removed: BTreeSet<u64>,
    next: u64,
    struck: [u64; Fault::COUNT],
    /// No fault strikes now.
    paused: bool,
}

impl Faults {
    pub fn new(seed: u64, removed: &[u64]) -> Faults {
        let mut random = Random::new(seed ^ 0xF417_F417_F417_F417);
        let rates = profile::rates(&mut random);
        let removed = removed.iter().copied().collect();
        Faults { random, own: BTreeMap::new(), seed, rates, removed, next: 0, struck: [0; Fault::COUNT], paused: true }
    }

    /// Whether the fault strikes now: usually once in `n` times, and only if it is `allowed`.
    pub fn strikes(&mut self, fault: Fault, n: usize, allowed: bool) -> bool {
        self.would_strike(fault, n) && allowed && self.happens(fault)
    }

    /// Draws whether the fault would strike. If it may, [`Faults::happens`] must follow.
    pub fn would_strike(&mut self, fault: Fault, n: usize) -> bool {
        // Exactly one draw in any case.
        self.random.below(n) < self.rates[fault as usize]
    }

    /// Draws whether a fault comes that has a generator of its own: once in `n` times.
    pub fn comes(&mut self, fault: Fault, n: usize) -> bool {
        self.own_random(fault).one_in(n)
    }

    /// Numbers a fault that was chosen. Returns whether it happens: it does unless it is left out.
    pub fn happens(&mut self, fault: Fault) -> bool {
        if self.paused {
            return false;
        }
        let number = self.next;
        self.next += 1;
        if self.removed.contains(&number) {
            return false;
        }
        self.count(fault);
        true
    }

    /// Counts a fault that follows from another one, and cannot be left out alone.
    pub fn count(&mut self, fault: Fault) {
        self.struck[fault as usize] += 1;
    }

    /// How often the fault struck.
    pub fn struck(&self, fault: Fault) -> u64 {
        self.struck[fault as usize]
    }

    /// The number of faults that were chosen so far, including those that are left out.
    pub fn numbered(&self) -> u64 {
        self.next
    }

    /// Lets faults strike from now on.
    pub fn begin(&mut self) {
        self.paused = false;
    }

    /// Lets faults strike from now on that a run chooses as a step of its own, and no others.
    pub fn begin_chosen(&mut self) {
        (self.rates, self.paused) = ([0; Fault::COUNT], false);
    }

    /// Lets no fault strike from now on.
    pub fn end(&mut self) {
        self.paused = true;
    }

    /// The generator for the details of a fault.
    pub fn random(&mut self) -> &mut Random {
        &mut self.random
    }

    /// A generator for this fault alone. A draw from it changes no other choice of the run, so that a seed keeps the
    /// faults for which it is remembered.
    pub fn own_random(&mut self, fault: Fault) -> &mut Random {
        let seed = self.seed;
        self.own.entry(fault).or_insert_with(|| Random::new(seed ^ (fault as u64 + 1) << 48))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_fault_has_its_own_index_and_name() {
        for (i, fault) in Fault::ALL.into_iter().enumerate() {
            assert_eq!(fault as usize, i);
        }
        let names: BTreeSet<&str> = Fault::ALL.iter().map(|f| f.name()).collect();
        assert_eq!(names.len(), Fault::COUNT);
    }

    #[test]
    fn leaving_out_a_fault_changes_no_other_draw() {
        let run = |removed: &[u64]| {
            let mut faults = Faults::new(6, removed);
            faults.begin();
            (0..100).map(|_| faults.strikes(Fault::BitRot, 3, true)).collect::<Vec<bool>>()
        };
        let (all, without) = (run(&[]), run(&[2]));
        let third = all.iter().enumerate().filter(|(_, s)| **s).nth(2).map(|(i, _)| i).unwrap();
        let changed: Vec<usize> = (0..100).filter(|i| all[*i] != without[*i]).collect();
        assert_eq!(changed, [third]);
    }
}
