//! For each rule by which a primary gives way, a story of three sites in which the role ends up in the wrong place without it.

use super::checker::{Checker, Finding, report};
use super::machine::SiteMachine;
use super::network::{FaultEffect, Leg, RequestKind};
use crate::backup::{Sites, switch_over, switch_over_to};
use crate::base::clock;
use crate::sim::SimulatedStore;
use crate::waits::{PATIENCE, let_time_pass};
use crate::{ConditionKind, Options, Volume};
use std::time::Duration;

const LEASE: Duration = Duration::from_secs(6);
const TICK: Duration = Duration::from_millis(250);

/// Machine 0 begins as the primary. Each has its number as its tier.
struct ThreeSites {
    checker: Checker,
    machines: [SiteMachine; 3],
    store: SimulatedStore,
    /// No primary's server works.
    is_broken: bool,
    /// The machines that have been the primary, in order.
    primaries: Vec<usize>,
}

impl ThreeSites {
    fn start(&mut self, index: usize) {
        let machine = &mut self.machines[index];
        let options = machine.options().backup(machine.backup_with(Some(LEASE))).heir(index as u8);
        machine.members.push(Volume::join(machine.path(), &options).unwrap());
    }

    fn primary(&self) -> Option<usize> {
        self.machines.iter().position(|machine| machine.primary().is_some())
    }

    fn holds_within(&mut self, seconds: u64, holds: impl Fn(&ThreeSites) -> bool) -> bool {
        let begun = clock::now();
        while !holds(self) && clock::since(begun) < Duration::from_secs(seconds) {
            let_time_pass(TICK);
            self.checker.check(&self.machines);
            if let Some(index) = self.primary() {
                self.primaries.push(index);
                self.primaries.dedup();
                if self.is_broken {
                    self.break_server(index);
                }
            }
        }
        holds(self)
    }

    #[track_caller]
    fn expect(&mut self, seconds: u64, holds: impl Fn(&ThreeSites) -> bool) {
        if !self.holds_within(seconds, holds) {
            let machines = String::from_iter(self.machines.iter().map(SiteMachine::describe));
            report(Finding::Late, format!("{} {:?}{machines}", std::panic::Location::caller(), self.sites()));
        }
    }

    #[track_caller]
    fn expect_commit_at(&mut self, index: usize, seconds: u64) {
        self.expect(seconds, |trio| trio.primary() == Some(index));
        let (number, _) = self.checker.begin_commit(&mut self.machines[index], &[]).unwrap();
        self.expect(1, |trio| trio.checker.acknowledged().contains(&number));
    }

    fn expect_primaries(&mut self, seconds: u64, expected: &[usize]) {
        if self.holds_within(seconds, |trio| !expected.starts_with(&trio.primaries)) || self.primaries != expected {
            report(Finding::RoleMoved, format!("{:?}", self.primaries));
        }
    }

    fn break_server(&self, index: usize) {
        if let Some(volume) = self.machines[index].primary() {
            volume.report(ConditionKind::ServerDown, Some("it hangs".into()));
        }
    }

    fn sites(&self) -> Sites {
        Sites::read(&self.store.bucket()).unwrap()
    }

    fn ready(&self) -> usize {
        self.sites().records.iter().filter(|record| record.is_ready()).count()
    }

    fn has(&self, index: usize, kind: ConditionKind) -> bool {
        let machine = &self.machines[index];
        let conditions = match machine.primary() {
            Some(volume) => volume.into_handle().conditions(),
            None => machine.members[0].health().conditions,
        };
        conditions.iter().any(|condition| condition.kind() == Some(kind))
    }
}

fn play(story: fn(&mut ThreeSites)) {
    let store = SimulatedStore::new(0);
    let machines = SiteMachine::three(&store, &Options::default().poll(2 * TICK, 2 * TICK));
    let first = &machines[0];
    Volume::create(first.path(), &first.options().backup(first.backup_with(Some(LEASE)))).unwrap().close().unwrap();
    let mut trio = ThreeSites { checker: Checker::default(), machines, store, is_broken: false, primaries: Vec::new() };
    for index in 0..3 {
        trio.start(index);
    }
    trio.expect_commit_at(0, PATIENCE.as_secs());
    trio.expect(5, |trio| trio.ready() == 2);
    trio.expect_primaries(2, &[0]);
    story(&mut trio);
}

fn a_primary_that_cannot_serve_gives_way(trio: &mut ThreeSites) {
    trio.break_server(0);
    trio.expect_commit_at(1, 10);
    trio.expect(10, |trio| trio.ready() == 2 && (0..3).all(|index| !trio.has(index, ConditionKind::SiteNotReady)));
}

fn a_primary_that_recovers_keeps_its_role(trio: &mut ThreeSites) {
    let volume = trio.machines[0].primary().unwrap();
    volume.keep_role_while_server_is_down(true);
    trio.break_server(0);
    trio.expect_primaries(15, &[0]);
    assert!(trio.has(1, ConditionKind::SiteNotReady));
    volume.keep_role_while_server_is_down(false);
    drop(volume);
    trio.expect_commit_at(1, 5);
}

fn a_switch_waits_for_a_standby_that_needs_a_promotion(trio: &mut ThreeSites) {
    for machine in trio.machines[1..].iter_mut() {
        drop(machine.kill());
    }
    Sites::forget(&trio.store.bucket(), "c").unwrap();
    let second = &mut trio.machines[1];
    let options = second.options().backup(second.backup_with(Some(LEASE)));
    second.members.push(Volume::join(second.path(), &options).unwrap());
    let first = &trio.machines[0];
    switch_over(first.path(), &first.backup(), &first.options().backup(None)).unwrap();
    trio.primaries.clear();
    trio.expect_primaries(25, &[]);
    trio.machines[1].kill();
    trio.expect_commit_at(0, 35);
}

fn the_lease_ends_before_the_offer(trio: &mut ThreeSites) {
    trio.break_server(0);
    let calls = crate::engine::remote::calls::Calls(trio.store.bucket());
    let is_offered = || {
        use crate::engine::remote::{lease, log};
        let newest = lease::Renewal::read(&calls, log::highest(&calls, lease::RENEWALS).unwrap());
        newest.unwrap().flatten().is_some_and(|renewal| renewal.lease.is_none())
    };
    crate::waits::until(is_offered);
    assert!(!trio.has(0, ConditionKind::BucketAway));
    trio.machines[0].network.cut();
    trio.expect_commit_at(1, 3);
}

fn a_slow_link_gives_way(trio: &mut ThreeSites) {
    trio.machines[0].network.fault(FaultEffect::Delay(Duration::from_millis(1700)), Leg::Request, RequestKind::Any, "");
    trio.expect_commit_at(1, 45);
}

fn a_fault_of_all_sites_does_not_circle(trio: &mut ThreeSites) {
    trio.is_broken = true;
    trio.expect_primaries(50, &[0, 1, 2]);
}

fn an_offer_that_nobody_takes_ends(trio: &mut ThreeSites) {
    for machine in trio.machines[1..].iter_mut() {
        drop(machine.kill());
    }
    trio.break_server(0);
    trio.expect(10, |trio| trio.primary().is_none());
    trio.expect_commit_at(0, 7);
}

fn a_clean_stop_offers_the_role(trio: &mut ThreeSites) {
    trio.machines[0].members.remove(0).leave().unwrap();
    trio.expect_commit_at(1, 1);
    trio.start(0);
    trio.expect(10, |trio| trio.ready() == 2);
}

fn a_switch_reaches_the_named_site_or_comes_back(trio: &mut ThreeSites) {
    let first = &trio.machines[0];
    switch_over_to(first.path(), &first.backup(), &first.options().backup(None), "c").unwrap();
    trio.expect_commit_at(2, 1);
    for machine in trio.machines[..2].iter_mut() {
        drop(machine.kill());
    }
    let last = &trio.machines[2];
    switch_over(last.path(), &last.backup(), &last.options().backup(None)).unwrap();
    trio.expect_commit_at(2, 30);
}

fn a_pause_lets_the_primary_restart(trio: &mut ThreeSites) {
    Sites::pause(&trio.store.bucket(), true).unwrap();
    trio.machines[0].members.remove(0).leave().unwrap();
    trio.expect_primaries(15, &[0]);
    assert!(trio.has(1, ConditionKind::NoPrimary));
    trio.start(0);
    trio.expect_commit_at(0, 3);
    trio.machines[0].kill();
    Sites::pause(&trio.store.bucket(), false).unwrap();
    trio.expect_commit_at(1, 10);
}

fn conditions_last_until_their_causes_end(trio: &mut ThreeSites) {
    // A standby without its link cannot tell whether there is a primary.
    trio.machines[2].network.cut();
    assert!(!trio.holds_within(25, |trio| trio.has(2, ConditionKind::NoPrimary)));
    assert!(trio.has(2, ConditionKind::CheckIncomplete));
    trio.machines[2].kill();
    trio.expect(35, |trio| (0..2).all(|index| trio.has(index, ConditionKind::SiteNotReady)));
    Sites::forget(&trio.store.bucket(), "c").unwrap();
    trio.expect(3, |trio| (0..2).all(|index| !trio.has(index, ConditionKind::SiteNotReady)));
    let refusal = trio.machines[1].network.fail_creations("");
    trio.expect(12, |trio| trio.has(1, ConditionKind::FailOverBlocked));
    trio.machines[0].kill();
    trio.expect(15, |trio| trio.has(1, ConditionKind::NoPrimary));
    assert!(!trio.holds_within(25, |trio| !trio.has(1, ConditionKind::NoPrimary)));
    refusal.end();
    trio.expect_commit_at(1, 25);
}

super::test_schedules! {
    a_primary_that_cannot_serve_gives_way: FailingPrimaryStays => Late,
    a_primary_that_recovers_keeps_its_role: RecoveryGivesWay => RoleMoved,
    a_switch_waits_for_a_standby_that_needs_a_promotion: PromotionNotAwaited => RoleMoved,
    the_lease_ends_before_the_offer: OfferWithLease => TwoPrimaries,
    a_slow_link_gives_way: SlowLinkStays => Late,
    a_fault_of_all_sites_does_not_circle: RoleCircles => RoleMoved,
    an_offer_that_nobody_takes_ends: OfferNeverEnds => Late,
    a_clean_stop_offers_the_role: StopKeepsLease => Late,
    a_switch_reaches_the_named_site_or_comes_back: SwitchNeverEnds => Late,
    a_pause_lets_the_primary_restart: PauseIgnored => RoleMoved,
    conditions_last_until_their_causes_end: SilenceUnnoticed => Late,
}
