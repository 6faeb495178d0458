//! Tests of the search itself: it finds a broken promise when a rule is broken, and finds none when all rules hold.

use super::Bounds as Size;
use super::describe::describe;
use super::moves::Move::{self, *};
use super::rules::{MoveLimits, ProtocolRule, Setting};
use super::search::{SearchEnd, SearchLimits, SearchResult, search};
use super::state::SearchState;
use super::writing::MtrPart::Whole;
use super::zeroing::ZeroedRange;
use crate::base::lsn::{Slot, SlotSet};

fn set(names: &str) -> SlotSet {
    names.bytes().map(|b| Slot(b - b'A')).collect()
}

/// A rule, the promise that breaks without it, bounds in which it shows, and the moves with which the search begins.
type BrokenRule = (ProtocolRule, &'static str, MoveLimits, Vec<Move>);

/// The moves at the beginning save time; the search finds the rest. Numbers are those of the protocol page's
/// counterexamples.
fn broken_rules() -> Vec<BrokenRule> {
    let b = MoveLimits { mtrs: 1, opens: 1, kills: 1, ..MoveLimits::default() };
    let cut = MoveLimits { flight: true, cuts: 1, ..b };
    let acked = || {
        let mut path = vec![Append(0, Whole)];
        path.extend(set("ABCD").iter().map(|s| Write(0, s)));
        path.push(CheckFence(0, false));
        path
    };
    // C15d: an opener pauses between reading and decision, and another one, which reaches more slots, opens.
    let mut paused =
        vec![Append(0, Whole), Write(0, Slot(0)), Kill(0), Open(set("BCDE")), Steps(0, set("BCDE")), Read(0)];
    paused.extend([Open(set("ABCD")), Steps(1, set("ABCD")), Read(1)]);
    // C8: a late write of the old writer lands on the next epoch's records.
    let overtaken =
        vec![Append(0, Whole), Submit(0, Slot(0)), Kill(0), Open(set("ABCD")), Steps(0, set("ABCD")), Read(0)];
    let mut marked = vec![Append(0, Whole), Submit(0, Slot(0)), Close(0)];
    marked.extend(set("ABCD").iter().map(|s| MarkClean(0, s)));
    marked.extend([EndClose(0), Open(set("ABCD")), Steps(0, set("ABCD")), Read(0), Steps(0, set("ABCD"))]);
    // C22b: two copies of four are late writes of a killed writer, and nobody has flushed them.
    let mut cached = vec![Append(0, Whole), Write(0, Slot(0)), Write(0, Slot(1))];
    cached.extend([Submit(0, Slot(2)), Submit(0, Slot(3)), Kill(0), LandLate(Slot(2), 0), LandLate(Slot(3), 0)]);
    // C22d: the same with tail files, because an opener died while it wrote them.
    let mut tails = vec![Append(0, Whole), Write(0, Slot(0)), Kill(0), Open(set("ABCD")), Steps(0, set("ABCD"))];
    tails.extend([Read(0), Kill(0)]);
    let half_written = vec![Append(0, Whole), Write(0, Slot(0)), Submit(0, Slot(1)), Kill(0)];
    let in_flight = vec![Append(0, Whole), Submit(0, Slot(0)), Kill(0)];
    let mut merging = half_written.clone();
    merging.extend([Open(set("ABCD")), Steps(0, set("ABCD")), Read(0), Steps(0, set("ABCD")), Steps(0, set("ABCD"))]);
    // Zeros are on their way to where x is, and the merge puts x.
    let mut zeroed = vec![Zero(0, Slot(1), ZeroedRange::Near), Append(0, Whole), Write(0, Slot(0)), Kill(0)];
    zeroed.extend([Open(set("ABCD")), Steps(0, set("ABCD")), Read(0)]);
    // C110: x is on all slots, which are copied. A successor commits on all; A to D and their copies change places, and y is
    // acknowledged there.
    let commit = |on: &str| -> Vec<Move> {
        let writes = set(on).iter().map(|s| Write(0, s)).collect::<Vec<_>>();
        [vec![Append(0, Whole)], writes, vec![CheckFence(0, false), Kill(0)]].concat()
    };
    let open = |on: &str| {
        let all = set(on);
        vec![Open(all), Steps(0, all), Read(0), Steps(0, all), Steps(0, all), LastFenceCheck(0, false)]
    };
    let all = "ABCDEF";
    let four = "ABCD";
    let before = [commit(all), vec![BackUp], open(all), commit(all), vec![PutBack(set(four))]].concat();
    let restored = [before, open(four), commit(four)].concat();
    let mut blanks = acked();
    blanks.extend([Kill(0), Blank(Slot(0)), Blank(Slot(1))]);
    // C19c: an overtaken writer formats a replaced disk, and so removes its claim. The fence check meets more faults
    // than the promises cover.
    let mut wiped = vec![Append(0, Whole), Open(set("BCDE")), Steps(1, set("BCDE")), Read(1), Steps(1, set("BCDE"))];
    wiped.extend([LastFenceCheck(1, false), Kill(1), Blank(Slot(1))]);
    let wiping = MoveLimits { zombies: true, blanks: 1, hurt: 1, rejoins: 1, beyond: true, ..b };
    vec![
        (ProtocolRule::FenceCheckBeforeAck, "S1", MoveLimits { zombies: true, kills: 0, ..b }, vec![]),
        (ProtocolRule::ClaimBeforeReading, "S1", MoveLimits { zombies: true, kills: 0, ..b }, vec![]),
        (ProtocolRule::FenceCheckBeforeOpening, "S2", MoveLimits { zombies: true, opens: 2, ..b }, paused),
        (ProtocolRule::TailBeforeDecision, "A1", MoveLimits { opens: 2, kills: 2, ..b }, vec![]),
        (ProtocolRule::TailInFilesOfItsOwn, "A1", MoveLimits { reads: 1, ..cut }, half_written),
        (ProtocolRule::FlushWhatCounts, "A1", MoveLimits { reads: 1, ..cut }, in_flight),
        (ProtocolRule::FlushTailFiles, "A1", MoveLimits { opens: 2, kills: 2, reads: 1, ..cut }, tails),
        (ProtocolRule::EndAtCpl, "S3", MoveLimits { halves: true, ..b }, vec![]),
        (
            ProtocolRule::BeginBeyondReach,
            "S1",
            MoveLimits { mtrs: 2, flight: true, reads: 1, kills: 2, ..b },
            overtaken,
        ),
        (ProtocolRule::RejoinAtVdl, "S1", MoveLimits { opens: 0, reads: 1, leaves: 1, rejoins: 1, ..b }, vec![]),
        (ProtocolRule::RejoinReadsBack, "S1", MoveLimits { leaves: 1, rejoins: 1, reads: 1, opens: 0, ..cut }, vec![]),
        (
            ProtocolRule::RejoinWithNothingOutstanding,
            "S1",
            MoveLimits { leaves: 1, rejoins: 1, reads: 1, opens: 0, ..cut },
            vec![],
        ),
        (ProtocolRule::RejoinChecksFence, "S6", wiping, wiped),
        (
            ProtocolRule::BlankHasNoVote,
            "S1",
            MoveLimits { blanks: 2, hurt: 2, beyond: true, opens: 2, kills: 2, ..b },
            blanks,
        ),
        (ProtocolRule::ClaimsAreExclusive, "S1", MoveLimits { zombies: true, opens: 2, ..b }, vec![Kill(0)]),
        (
            ProtocolRule::CleanWithNothingOutstanding,
            "S1",
            MoveLimits { flight: true, closes: 1, mtrs: 2, reads: 1, ..b },
            marked,
        ),
        (ProtocolRule::MergeWhenDrained, "A1", MoveLimits { reads: 1, merges: 1, ..cut }, merging),
        (ProtocolRule::MergeWhenDrained, "W", MoveLimits { zeroings: 1, merges: 1, ..b }, zeroed),
        (
            ProtocolRule::HistoriesAreCompared,
            "S2",
            MoveLimits { restores: 1, copies: 1, lower: true, mtrs: 4, opens: 4, ..b },
            restored,
        ),
        (ProtocolRule::SettledIsNotVisible, "S2", MoveLimits { reads: 1, ..b }, vec![]),
        (ProtocolRule::ReaderFlushes, "S2", MoveLimits { reads: 1, ..cut }, cached),
    ]
}

fn run(setting: &Setting, prefix: &[Move], states: usize) -> SearchResult {
    let mut start = SearchState::new();
    for m in prefix {
        start.apply(*m, setting).unwrap();
    }
    search(start, prefix, setting, SearchLimits { states, level: usize::MAX, until: None })
}

#[test]
#[ignore = "slow: .ci/tests runs it"]
fn a_broken_rule_is_found() {
    let mut missed = Vec::new();
    for (rule, what, bounds, prefix) in broken_rules() {
        let begun = std::time::Instant::now();
        let broken = Setting { bounds, broken: Some(rule) };
        let found = run(&broken, &prefix, 100_000);
        println!("{rule:?}: {} states, depth {}, {:?}, {:.1?}", found.states, found.depth, found.end, begun.elapsed());
        match &found.broken {
            Some((path, why)) => {
                for line in describe(path, &broken).iter() {
                    println!("    {line}");
                }
                println!("    => {why}");
                if !why.starts_with(what) {
                    missed.push(format!("{rule:?}: {why}"));
                }
            }
            None => missed.push(format!("{rule:?}: nothing found")),
        }
    }
    assert!(missed.is_empty(), "{missed:#?}");
}

/// The scenarios of a small search find these bugs of the engine, with no moves given.
#[cfg(quorate_bugs)]
#[test]
fn seeded_bugs_of_zeroing_are_found() {
    use crate::base::bugs::{Bug, with};
    let scenarios = super::scenarios::all(Size::Small);
    for (bug, name, what) in [
        (Bug::WriteUnderZeroing, "zeroing and power cuts", "W"),
        (Bug::ZeroBeyondReach, "zeroing by zombies", "W"),
        (Bug::CleanUnderZeroing, "zeroing and closes", "W"),
        (Bug::ZeroUnderClaim, "zeroing by zombies", "W"),
        (Bug::ZerosUnseen, "zeroing, older segments", "L1"),
        (Bug::LossUnseen, "zeroing, older segments", "L1"),
    ] {
        let begun = std::time::Instant::now();
        let scenario = scenarios.iter().find(|scenario| scenario.name == name).unwrap();
        let setting = Setting { bounds: scenario.bounds, ..Setting::default() };
        let found = with(bug, || run(&setting, &[], scenario.states));
        println!("{bug:?}: {} states, depth {}, {:.1?}", found.states, found.depth, begun.elapsed());
        let (path, why) = found.broken.unwrap_or_else(|| panic!("{bug:?} is not found"));
        println!("    {}\n    => {why}", with(bug, || describe(&path, &setting)).join("\n    "));
        assert!(why.starts_with(what), "{bug:?}: {why}");
    }
}

#[test]
#[ignore = "slow: .ci/tests runs it"]
fn no_promise_breaks_when_all_rules_hold() {
    for (rule, _, bounds, prefix) in broken_rules() {
        if matches!(rule, ProtocolRule::CleanWithNothingOutstanding) {
            continue; // Its first moves break the rule already.
        }
        let found = run(&Setting { bounds, ..Setting::default() }, &prefix, 10_000);
        assert!(found.end != SearchEnd::Broken, "{rule:?}: {:?}", found.broken);
    }
}

#[test]
fn a_disk_replaced_during_an_open_hides_no_loss() {
    let bounds = MoveLimits { mtrs: 1, beyond: true, blanks: 2, hurt: 2, kills: 2, opens: 2, ..MoveLimits::default() };
    let mut path = vec![Append(0, Whole)];
    path.extend(set("ABCD").iter().map(|s| Write(0, s)));
    path.extend([CheckFence(0, false), Kill(0), Open(set("ABCDEF")), Steps(0, SlotSet::ALL), Read(0), Blank(Slot(0))]);
    path.extend([Steps(0, SlotSet::ALL), Blank(Slot(1)), LastFenceCheck(0, false), Kill(0)]);
    path.extend([Open(set("ABEF")), Steps(0, set("ABEF")), Read(0)]);
    let setting = Setting { bounds, ..Setting::default() };
    let found = run(&setting, &path, 1_000);
    assert!(
        found.end == SearchEnd::Exhausted,
        "{:?}",
        found.broken.map(|(path, why)| (describe(&path, &setting), why))
    );
}

#[test]
fn a_blank_disk_that_an_opener_has_claimed_is_formatted_again() {
    let bounds = MoveLimits { blanks: 1, super_rots: 1, hurt: 1, kills: 2, opens: 2, ..MoveLimits::default() };
    let setting = Setting { bounds, ..Setting::default() };
    let found = run(&setting, &[], 100_000);
    assert!(
        found.end == SearchEnd::Exhausted,
        "{:?}",
        found.broken.map(|(path, why)| (describe(&path, &setting), why))
    );
}

#[test]
#[ignore = "slow: .ci/tests runs it"]
fn no_scenario_breaks_a_promise_within_3000_states() {
    for size in [Size::Small, Size::Full] {
        for scenario in super::scenarios::all(size) {
            let found = run(&Setting { bounds: scenario.bounds, ..Setting::default() }, &[], 3_000);
            assert!(found.end != SearchEnd::Broken, "{}: {:?}", scenario.name, found.broken);
        }
    }
}
