use super::promises::{CHANGED, DELETED, FORKED, LOST, MIXED, OLDER};
use super::state::Turn::{self, Bid, Commit, Fork, Restart, Step};
use super::*;

const BASE: Actors = Actors {
    shipped: 1,
    owner: part(0, 0),
    twin: None,
    adopter: None,
    standby: None,
    newcomer: None,
    prunes: 0,
    faults: 0,
};

fn some(commits: u8, claims: u8) -> Option<Allowance> {
    Some(part(commits, claims))
}

fn run(limits: Actors, prefix: &[Turn], out: &[OwnershipRule]) -> Report {
    search::search(&BucketScenario { name: "test", limits }, prefix, Rules::without(out), 3_000_000, None)
}

fn assert_holds(report: &Report) {
    println!("{}: {} states, {:?}", report.scenario, report.states, report.took);
    assert!(report.exhausted, "{report:#?}");
}

/// Checks that a scenario keeps every promise with all rules, and breaks this promise without this rule.
fn assert_needs(rule: OwnershipRule, limits: Actors, prefix: &[Turn], promise: &str) {
    assert_holds(&run(limits, prefix, &[]));
    let report = run(limits, prefix, &[rule]);
    let Some((trace, broken)) = &report.broken else { panic!("without {rule:?}: {report:#?}") };
    println!("without {rule:?}, {} moves, {} states: {broken}\n  {}", trace.len(), report.states, trace.join("\n  "));
    assert_eq!(broken, promise, "without {rule:?}");
}

#[test]
fn the_small_scenarios_keep_every_promise() {
    for scenario in scenarios(Bounds::Small) {
        assert_holds(&scenario.search(usize::MAX, None));
    }
}

#[test]
fn pieces_that_share_a_look_keep_every_promise() {
    let two = Actors { owner: part(2, 0), ..BASE };
    for limits in [
        Actors { twin: some(1, 1), ..two },
        Actors { twin: some(0, 1), standby: some(0, 0), ..two },
        Actors { adopter: some(1, 1), prunes: 1, ..two },
        Actors { standby: some(1, 2), ..two },
    ] {
        assert_holds(&run(limits, &[Commit(0), Commit(0)], &[]));
    }
}

#[test]
fn a_promise_breaks_without_each_rule() {
    let (twins, pruning) = (Actors { owner: part(1, 0), twin: some(1, 1), ..BASE }, Actors { prunes: 1, ..BASE });
    let rivals = Actors { shipped: 2, owner: part(0, 1), adopter: some(0, 1), ..pruning };
    for (rule, limits, promise) in [
        (OwnershipRule::FenceCheckAfterPiece, twins, LOST),
        (OwnershipRule::FenceCheckAfterLine, rivals, DELETED),
        (OwnershipRule::FenceCheckAfterReading, Actors { standby: some(0, 0), ..twins }, CHANGED),
        (OwnershipRule::ClaimBeforeReading, twins, LOST),
        (OwnershipRule::CreateOnly, twins, LOST),
        (OwnershipRule::KeepOwnTerm, Actors { shipped: 2, owner: part(2, 1), ..pruning }, LOST),
        (OwnershipRule::KeepClaims, Actors { twin: some(1, 2), ..twins }, LOST),
        (OwnershipRule::CutAboveHorizon, rivals, DELETED),
        (OwnershipRule::CountBeforeDeleting, rivals, DELETED),
        (OwnershipRule::CatchUpFirst, Actors { shipped: 2, adopter: some(1, 2), faults: 1, ..BASE }, OLDER),
    ] {
        assert_needs(rule, limits, &[], promise);
    }
}

#[test]
fn a_promise_breaks_without_each_rule_for_twins_and_standbys() {
    let twins = Actors { owner: part(1, 0), twin: some(1, 0), ..BASE };
    for (rule, limits, promise) in [
        (OwnershipRule::FenceCheckAtStart, Actors { twin: some(1, 1), newcomer: some(0, 0), ..twins }, CHANGED),
        (OwnershipRule::AdopterComparesBytes, Actors { owner: part(2, 0), adopter: some(0, 1), ..twins }, FORKED),
    ] {
        assert_needs(rule, limits, &[], promise);
    }
    // The twins have parted, and the standby has the owner's piece.
    let prefix = [Fork, Commit(0), Commit(1), Step(0), Step(0), Step(3), Step(3)];
    let limits = Actors { adopter: some(1, 1), standby: some(0, 0), ..twins };
    assert_needs(OwnershipRule::StandbyComparesBytes, limits, &prefix, MIXED);
    // The twins have parted, and the twin has claimed a term before the owner's piece is there.
    let prefix = [Fork, Commit(0), Commit(1), Bid(1), Step(1)];
    let limits = Actors { twin: some(1, 2), standby: some(0, 1), ..twins };
    assert_needs(OwnershipRule::ShowAfterLine, limits, &prefix, CHANGED);
    // The twin sleeps before its first piece, the owner ships two, and the standby has to catch up with them.
    let prefix = [Restart(3), Fork, Commit(1), Commit(0), Step(0), Step(0), Commit(0), Step(0), Step(0)];
    let limits = Actors { owner: part(2, 1), standby: some(0, 0), prunes: 1, faults: 1, ..twins };
    assert_needs(OwnershipRule::FenceCheckInCatchUp, limits, &prefix, CHANGED);
}

#[test]
fn a_search_that_is_cut_short_says_so() {
    let scenario = &scenarios(Bounds::Full)[0];
    for (states, until, end) in [(100, None, "states"), (usize::MAX, Some(Instant::now()), "time")] {
        let report = scenario.search(states, until);
        assert!(!report.exhausted && report.broken.is_none() && report.end.ends_with(end), "{report:#?}");
    }
}
