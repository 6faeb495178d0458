//! Crashes at every call of a change, and random runs.

use crate::sim::forks::family::{ChangeOutcome, Crash, FamilyChange, FamilyLayout, SimFamily};
use crate::sim::forks::power::{DurableCall, PowerCutPoint};
use crate::sim::run::Passed;

const STEPS: usize = 40;

/// A family whose fork `a` has commits of its own, and an older state of the parent.
pub fn with_fork(seed: u64, layout: FamilyLayout) -> Passed<SimFamily> {
    let mut family = SimFamily::new(seed, layout)?;
    family.change(FamilyChange::Create, "a", None)?;
    family.open("a")?;
    family.write_fork(None)?;
    family.open_fork = None;
    family.write_parent(None)?;
    Ok(family)
}

/// Cuts the power at every `stride`th call of one kind, or of all kinds, that a change of the fork `a` makes, each time in a new
/// family. `then` goes on from there. Returns the number of calls.
pub fn cut_in_turn(
    change: FamilyChange,
    kind: Option<DurableCall>,
    stride: usize,
    then: impl Fn(&mut SimFamily) -> Passed,
) -> Passed<usize> {
    let layout = FamilyLayout { has_moved_slot: true, ..FamilyLayout::default() };
    for after in (0..).step_by(stride) {
        let mut family =
            if change == FamilyChange::Create { SimFamily::new(1, layout)? } else { with_fork(1, layout)? };
        let crash = Crash { cut: PowerCutPoint { kind, after }, is_power_cut: true };
        match family.change(change, "a", Some(crash))? {
            ChangeOutcome::Crashed => then(&mut family).map_err(|what| format!("{what} (after {after} calls)"))?,
            ChangeOutcome::Done => return Ok(after),
            ChangeOutcome::Refused => break,
        }
    }
    Err(format!("script: {change:?} is refused"))
}

/// The fork must be whole or absent for a reader, with a disk away, and for a writer. Then it must be possible to remove it.
fn recover(family: &mut SimFamily) -> Passed {
    family.read_fork("a")?;
    let az = family.random.below(3);
    family.unmount(az, false);
    family.open("a")?;
    family.write_fork(None)?;
    family.mount();
    family.open("a")?;
    family.write_fork(None)?;
    family.check_all()?;
    family.remove_all()
}

fn assert_recovers_from_each_cut(change: FamilyChange) {
    let cuts = cut_in_turn(change, None, 1, recover).unwrap();
    println!("{change:?}: {cuts} cuts");
    assert!(cuts > 40, "only {cuts} cuts");
}

#[test]
#[ignore = "slow: .ci/tests runs it"]
fn the_power_may_fail_at_every_call_of_a_creation() {
    assert_recovers_from_each_cut(FamilyChange::Create);
}

#[test]
#[ignore = "slow: .ci/tests runs it"]
fn the_power_may_fail_at_every_call_of_a_reset() {
    assert_recovers_from_each_cut(FamilyChange::Reset);
}

#[test]
#[ignore = "slow: .ci/tests runs it"]
fn the_power_may_fail_at_every_call_of_a_removal() {
    assert_recovers_from_each_cut(FamilyChange::Remove);
}

#[derive(Clone, Copy, Debug)]
enum Step {
    Change(FamilyChange),
    WriteFork,
    /// The fork stays open, and reads its parent only later.
    OpenFork,
    ReadFork,
    SetWindow,
    WriteParent,
    CleanParent,
    Snapshot,
    Rewind,
    CloseParent,
    Crash,
    /// A disk goes away, or comes back.
    Mount,
    LoseDisk,
    Scrub,
}

const WEIGHTS: [(Step, usize); 17] = [
    (Step::Change(FamilyChange::Create), 6),
    (Step::Change(FamilyChange::Reset), 5),
    (Step::Change(FamilyChange::Remove), 3),
    (Step::Change(FamilyChange::Settle), 1),
    (Step::WriteFork, 5),
    (Step::OpenFork, 1),
    (Step::ReadFork, 2),
    (Step::SetWindow, 2),
    (Step::WriteParent, 3),
    (Step::CleanParent, 3),
    (Step::Snapshot, 2),
    (Step::Rewind, 2),
    (Step::CloseParent, 2),
    (Step::Crash, 1),
    (Step::Mount, 1),
    (Step::LoseDisk, 1),
    (Step::Scrub, 1),
];

/// The counts of one simulated run.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
struct Tally {
    changes: u64,
    crashed_changes: u64,
    /// Ranges that the parent has freed.
    punches: u64,
    /// Of all calls on the parent's slots.
    hash: u64,
}

fn take_step(family: &mut SimFamily, step: Step, name: &str, crash: Option<Crash>, tally: &mut Tally) -> Passed {
    let az = family.random.below(family.azs.len());
    let coin = family.random.one_in(2);
    match step {
        Step::Change(change) => {
            family.forks_snapshot = coin;
            if az > 0 {
                family.open_fork = None;
            }
            let outcome = family.change(change, name, crash)?;
            tally.changes += u64::from(outcome == ChangeOutcome::Done);
            tally.crashed_changes += u64::from(outcome == ChangeOutcome::Crashed);
        }
        Step::WriteFork => {
            if family.open_fork.is_none() || coin {
                family.open(name)?;
            }
            family.write_fork(crash)?;
        }
        Step::OpenFork => drop(family.open(name)?),
        Step::ReadFork => family.read_fork(name)?,
        Step::SetWindow => {
            family.open(name)?;
            family.set_window_of_fork()?;
        }
        Step::WriteParent => family.write_parent(crash)?,
        Step::CleanParent => family.clean_parent(crash)?,
        Step::Snapshot => family.toggle_snapshot()?,
        Step::Rewind => family.rewind_parent(crash)?,
        Step::CloseParent => {
            family.writer = None;
            // After a day the parent no longer keeps the state from before a rewind.
            family.parent.world().lock().wall_us += 24 * 3600 * 1_000_000;
        }
        Step::Crash => family.crash(coin),
        Step::Mount if family.away.is_some() => family.mount(),
        Step::Mount | Step::LoseDisk => {
            family.repair()?;
            // The disk may fail in the middle of a change.
            let change =
                family.random.pick(&[FamilyChange::Create, FamilyChange::Reset, FamilyChange::Remove]).unwrap();
            family.change(change, name, crash)?;
            match step {
                // Nothing can be written while one of two disks is away.
                Step::Mount if family.azs.len() == 3 => family.unmount(az, coin),
                _ => family.lose_disk(az)?,
            }
        }
        Step::Scrub => family.finish_removals()?,
    }
    Ok(())
}

fn run(seed: u64) -> Passed<Tally> {
    let layout =
        FamilyLayout { ignores_case: seed % 2 == 1, has_moved_slot: seed % 3 == 1, has_two_azs: seed % 5 == 4 };
    let mut family = SimFamily::new(seed, layout)?;
    let mut tally = Tally::default();
    let steps: Vec<Step> = WEIGHTS.iter().flat_map(|(step, weight)| vec![*step; *weight]).collect();
    for number in 0..STEPS {
        let random = &mut family.random;
        let is_mounted_again = family.away.is_some() && random.one_in(4);
        let step = if is_mounted_again { Step::Mount } else { random.pick(&steps).unwrap() };
        let name = random.pick(&["a", "a", "a", "A", "b"]).unwrap();
        let cuts = [
            (None, 150),
            (Some(DurableCall::Slot), 30),
            (Some(DurableCall::Rename), 8),
            (Some(DurableCall::Remove), 30),
        ];
        let (kind, calls) = random.pick(&cuts).unwrap();
        let crash = Crash { cut: PowerCutPoint { kind, after: random.below(calls) }, is_power_cut: !random.one_in(3) };
        let crash = random.one_in(2).then_some(crash);
        println!("seed {seed}, step {number}: {step:?} {name} {crash:?}");
        take_step(&mut family, step, name, crash, &mut tally)?;
    }
    family.repair()?;
    family.clean_parent(None)?;
    family.check_all()?;
    tally.punches = family.parent.world().lock().counts.punched;
    family.remove_all()?;
    tally.hash = family.parent.world().lock().hash;
    Ok(tally)
}

fn variable(name: &str, or: u64) -> u64 {
    std::env::var(name).ok().and_then(|text| text.parse().ok()).unwrap_or(or)
}

#[test]
#[ignore = "slow: .ci/tests runs it"]
fn forks_stay_whole_in_random_runs() {
    let seeds = variable("SIM_FROM", 0)..variable("SIM_TO", if crate::sim::is_long() { 400 } else { 12 });
    let all: Vec<Tally> = seeds.map(|seed| run(seed).unwrap_or_else(|what| panic!("seed {seed}: {what}"))).collect();
    assert!(all.iter().any(|it| it.changes > 0 && it.crashed_changes > 0 && it.punches > 0), "{all:?}");
}

#[test]
#[ignore = "slow: .ci/tests runs it"]
fn equal_seeds_give_equal_runs_of_forks() {
    assert_eq!(run(1).unwrap(), run(1).unwrap());
}

#[cfg(quorate_bugs)]
#[test]
#[ignore = "slow: .ci/tests runs it"]
fn random_runs_find_seeded_bugs_of_forks() {
    use crate::base::bugs::{Bug, with};
    for (bug, expected) in [
        (Bug::WindowOfNewFork, "N1: a fork cannot be reopened"),
        (Bug::NameTrusted, "N"),
        (Bug::RewindDropsForks, "N2"),
        (Bug::ForkUnpinned, "N1"),
        (Bug::ForkUnsynced, "N1"),
        (Bug::RenameBeforePin, "N1"),
    ] {
        // Other runs may fail earlier, at a check of the calls on the slots.
        let fails = |seed| Some((seed, with(bug, || run(seed)).err().filter(|what| what.starts_with(expected))?));
        let found = (0..100).find_map(fails);
        println!("{bug:?}: {found:?}");
        assert!(found.is_some(), "{bug:?} is not found");
    }
}
