use super::promises::FORKED;
use super::search::{Prefix, search};
use super::state::{OWNER, TWIN, Turn};
use super::tasks::ProcessTask;
use super::*;
#[cfg(quorate_bugs)]
use {
    super::promises::{CHANGED, DELETED, LOST, MIXED, OLDER, TWO_PROMOTED},
    super::state::STANDBY,
    crate::base::bugs::{Bug, with},
};

const START: Prefix = |_, _, _| Ok(());
/// The owner and its twin have made different commits.
const PARTED: Prefix = |state, limits, replays| {
    state.apply(Turn::Fork, limits, replays)?;
    state.finish(TWIN, ProcessTask::Commit { author: TWIN + 1 }, limits, replays)?;
    state.finish(OWNER, ProcessTask::Commit { author: OWNER + 1 }, limits, replays)
};
/// The standby has the owner's commit as well.
#[cfg(quorate_bugs)]
const FOLLOWED: Prefix = |state, limits, replays| {
    PARTED(state, limits, replays)?;
    state.finish(OWNER, ProcessTask::Ship { pieces: 1 }, limits, replays)?;
    state.finish(STANDBY, ProcessTask::Poll { has_waited: false }, limits, replays)
};

fn some(commits: u8, claims: u8) -> Option<Allowance> {
    Some(part(commits, claims))
}

fn owner(commits: u8, claims: u8) -> Actors {
    Actors { shipped: 1, owner: part(commits, claims), ..Actors::default() }
}

fn run(limits: Actors, prefix: Prefix) -> Report {
    search(&BucketScenario { name: "test", limits }, prefix, 3_000_000, None)
}

/// Checks that a scenario keeps every promise, and breaks this one with the bug.
#[cfg(quorate_bugs)]
fn assert_found(bug: Bug, limits: Actors, prefix: Prefix, promise: &str) {
    let report = run(limits, prefix);
    assert!(report.exhausted, "{bug:?}: {report:#?}");
    let report = with(bug, || run(limits, prefix));
    assert_eq!(report.broken.as_ref().map(|(_, broken)| broken.as_str()), Some(promise), "{bug:?}: {report:#?}");
}

#[test]
#[ignore = "slow: .ci/tests runs it"]
fn the_small_scenarios_keep_every_promise() {
    for scenario in scenarios(Bounds::Small) {
        let report = scenario.search(usize::MAX, None);
        println!("{}: {} states, {:?}", report.scenario, report.states, report.took);
        assert!(report.exhausted, "{report:#?}");
    }
}

#[cfg(quorate_bugs)]
#[test]
#[ignore = "slow: .ci/tests runs it"]
fn two_standbys_are_promoted_at_once_only_with_a_seeded_bug() {
    let limits = Actors { standby: some(0, 1), rival: some(0, 1), ..owner(0, 0) };
    assert_found(Bug::RivalPromotionIgnored, limits, START, TWO_PROMOTED);
}

#[cfg(quorate_bugs)]
#[test]
fn a_promotion_that_is_outbid_while_it_catches_up_cuts_no_log() {
    let prefix: Prefix = |state, limits, replays| {
        state.finish(OWNER, ProcessTask::Commit { author: OWNER + 1 }, limits, replays)?;
        state.apply(Turn::Begin(STANDBY, ProcessTask::Promote), limits, replays)?;
        // The standby reads the log and checks the fence, and the owner ships before the claim.
        (0..5).try_for_each(|_| state.apply(Turn::Step(STANDBY), limits, replays))?;
        state.finish(OWNER, ProcessTask::Ship { pieces: 1 }, limits, replays)
    };
    assert_found(Bug::OutbidPromotionCutsLog, Actors { standby: some(0, 1), ..owner(1, 1) }, prefix, LOST);
}

#[cfg(quorate_bugs)]
#[test]
#[ignore = "slow: .ci/tests runs it"]
fn seeded_bugs_of_owners_are_found() {
    let failover = Actors { standby: some(0, 1), is_synchronous: true, ..owner(1, 0) };
    assert_found(Bug::TermLeftOpen, failover, START, LOST);
    assert_found(Bug::LateObjectLeftOut, failover, START, LOST);
    assert_found(Bug::ClosingMarkDeleted, Actors { standby: some(1, 2), prunes: 1, ..failover }, START, FORKED);
    assert_found(Bug::ObjectWithoutFenceCheck, Actors { twin: some(1, 0), prunes: 1, ..owner(2, 1) }, PARTED, FORKED);
    assert_found(Bug::TwinUnnoticed, Actors { twin: some(2, 1), ..owner(1, 0) }, PARTED, LOST);
    assert_found(Bug::CutWithoutStandIn, Actors { shipped: 2, adopter: some(1, 1), ..owner(0, 0) }, START, OLDER);
}

#[cfg(quorate_bugs)]
#[test]
#[ignore = "slow: .ci/tests runs it"]
fn seeded_bugs_that_need_a_long_search_are_found() {
    let cached = Actors { twin: some(0, 1), is_synchronous: true, misses: 1, ..owner(1, 1) };
    assert_found(Bug::PendingTermOpen, cached, START, LOST);
    let pruning = Actors { shipped: 2, adopter: some(1, 1), prunes: 1, ..owner(0, 1) };
    assert_found(Bug::CutBelowHorizon, pruning, START, DELETED);
    let twins = Actors { twin: some(1, 0), standby: some(0, 0), ..owner(1, 0) };
    assert_found(Bug::TwinLogKept, Actors { adopter: some(1, 1), ..twins }, FOLLOWED, MIXED);
    assert_found(Bug::PollWithoutFenceCheck, Actors { owner: part(2, 1), prunes: 1, ..twins }, PARTED, CHANGED);
}

/// The explorer has no clocks, so its twin is a machine that was resumed with both of them standing still (F13).
#[test]
#[ignore = "slow: .ci/tests runs it"]
fn pruning_misleads_no_replaced_owner_but_a_twin_without_clocks() {
    let cached = Actors { standby: some(1, 3), misses: 1, prunes: 1, ..owner(1, 0) };
    let report = run(cached, START);
    assert!(report.exhausted, "{report:#?}");
    let twins = Actors { twin: some(1, 0), is_synchronous: true, ..owner(2, 1) };
    assert!(run(twins, PARTED).exhausted);
    let (way, promise) = run(Actors { prunes: 1, ..twins }, PARTED).broken.unwrap();
    assert!(promise == FORKED && way.iter().any(|step| step.contains("removes log/1/20")), "{promise}: {way:#?}");
}

#[test]
fn a_search_that_is_cut_short_says_so() {
    let scenario = &scenarios(Bounds::Full)[0];
    for (states, until, end) in [(100, None, "states"), (usize::MAX, Some(Instant::now()), "time")] {
        let report = scenario.search(states, until);
        assert!(!report.exhausted && report.broken.is_none() && report.end.ends_with(end), "{report:#?}");
    }
}
