//! For each rule of synchronous commit, an order of requests that breaks a promise if the rule is missing.
//!
//! The schedule takes the place of the standby's site thread. The seed decides the order of all other threads.

use super::BackgroundCall;
use super::checker::{Checker, Finding, report};
use super::machine::{HOUR, SiteMachine, writer_of};
use super::network::{CLOSING_MARK, FaultEffect, Leg, NetworkFault, RequestKind};
use crate::backup::{BackupError, Site};
use crate::base::clock;
use crate::engine::remote::calls::Calls;
use crate::engine::remote::lease::RENEWALS;
use crate::engine::remote::log;
use crate::engine::remote::objects::{CLAIMS, LINEAGES, LOG_OBJECTS, numbered};
use crate::engine::shipping::commit_mode;
use crate::engine::shipping::vacancy::{self, LeaseWatch, Vacancy};
use crate::engine::writer::Writer;
use crate::sim::SimulatedStore;
use crate::waits::{PATIENCE, holds_within, let_time_pass, until};
use crate::{OpenError, Options, RemoteError, Volume};
use std::sync::Arc;
use std::time::Duration;
use uuid::Uuid;

const LEASE: Duration = Duration::from_secs(6);
const MOMENT: Duration = Duration::from_millis(30);

type TakeOver = BackgroundCall<Result<Volume, BackupError>>;

/// The machine `a` begins as the primary, and `b` as its standby.
struct TwoSites {
    checker: Checker,
    machines: [SiteMachine; 2],
    store: SimulatedStore,
}

impl TwoSites {
    fn new() -> TwoSites {
        let store = SimulatedStore::new(0);
        let options = Options::default().stall_max(2 * PATIENCE).idle_after(HOUR).poll(HOUR, HOUR);
        let [a, b, _] = SiteMachine::three(&store, &options);
        TwoSites { checker: Checker::default(), machines: [a, b], store }
    }

    fn a(&mut self) -> &mut SiteMachine {
        &mut self.machines[0]
    }

    fn b(&mut self) -> &mut SiteMachine {
        &mut self.machines[1]
    }

    fn start(&mut self, lease: Option<Duration>) {
        let a = self.a();
        let volume = Volume::create(a.path(), &a.options().backup(a.backup_with(lease))).unwrap();
        a.volume = Some(volume.clone());
        self.commit();
        volume.sync().wait_shipped(PATIENCE).unwrap();
        until(|| self.is_lineage_synchronous() == lease.is_some());
        let b = self.b();
        b.standby = Some(Volume::follow(b.path(), b.network.bucket(), &b.options()).unwrap());
    }

    /// Like `start` with synchronous commit, but a member is the writer.
    fn start_with_heir(&mut self) {
        self.start(Some(LEASE));
        let a = self.a();
        a.kill();
        a.members.push(Volume::join(a.path(), &a.options().heir(0)).unwrap());
        a.members[0].wait_writer(PATIENCE).unwrap();
        self.commit();
    }

    fn writer(&mut self) -> Arc<Writer> {
        writer_of(&self.a().last_writer().unwrap())
    }

    fn is_lineage_synchronous(&self) -> bool {
        log::newest_lineage(&Calls(self.store.bucket()))
            .is_ok_and(|lineage| lineage.is_some_and(|lineage| lineage.lease.is_some()))
    }

    fn check(&mut self) {
        self.checker.check(&self.machines);
    }

    /// Gives a step that the rules forbid the time to happen, while the checker watches.
    fn give_chance(&mut self, mut has_happened: impl FnMut(&mut TwoSites) -> bool) {
        _ = holds_within(LEASE / 6, || {
            let is_over = has_happened(self);
            self.check();
            is_over
        });
    }

    /// Returns when four slots of `a` have the commit.
    fn begin_commit(&mut self) -> usize {
        let (number, end) = self.checker.begin_commit(&mut self.machines[0], &[]).unwrap();
        until(|| self.writer().backup.mode().durable() >= end);
        number
    }

    /// If `a` has no lease, this also wakes the thread that renews it.
    fn commit(&mut self) {
        self.commit_at(0);
    }

    fn commit_at(&mut self, machine: usize) {
        let (number, _) = self.checker.begin_commit(&mut self.machines[machine], &[]).unwrap();
        until(|| self.checker.is_decided(number));
        assert!(self.checker.acknowledged().contains(&number));
    }

    fn set_mode(&mut self, lease: Option<Duration>) -> BackgroundCall<Result<(), OpenError>> {
        let volume = self.a().last_writer().unwrap().into_handle();
        let backup = self.a().backup_with(lease);
        BackgroundCall::start(move || commit_mode::set(&volume, &backup))
    }

    /// Lets time pass on both machines, while `b` watches the lease. No renewal may get through meanwhile.
    fn watch_for(&mut self, time: Duration) -> Option<Vacancy> {
        let calls = Calls(self.b().network.bucket());
        // Requests that are under way arrive first.
        let_time_pass(MOMENT);
        let mut watch = LeaseWatch::new(clock::now(), Uuid::max());
        assert_eq!(vacancy::poll(&mut watch, &calls, Some(0)), Ok(None));
        let_time_pass(time);
        vacancy::poll(&mut watch, &calls, Some(0)).unwrap()
    }

    fn begin_take_over(&mut self, vacancy: Vacancy) -> TakeOver {
        let standby = self.b().standby.take().unwrap();
        BackgroundCall::start(move || standby.take_over(None, None, Some(vacancy)))
    }

    /// The lease runs out, and `b` takes over until it creates an object with this prefix.
    fn take_over_up_to(&mut self, prefix: &str) -> (TakeOver, NetworkFault) {
        let vacancy = self.watch_for(2 * LEASE).unwrap();
        let held = self.b().network.hold_creations(prefix);
        let take_over = self.begin_take_over(vacancy);
        held.wait_for_hit();
        (take_over, held)
    }

    /// Returns whether `b` has become the primary.
    fn finish(&mut self, take_over: TakeOver) -> bool {
        self.b().volume = match take_over.finish() {
            Err(BackupError::Remote(RemoteError::Outbid { .. })) => None,
            result => Some(result.unwrap()),
        };
        self.check();
        self.b().primary().is_some()
    }

    fn takes_over_after(&mut self, silence: Duration) -> bool {
        let Some(vacancy) = self.watch_for(silence) else { return false };
        let take_over = self.begin_take_over(vacancy);
        self.finish(take_over)
    }

    /// From now on `a` does not find the next two claims.
    fn hide_claims(&mut self) {
        let network = &self.machines[0].network;
        let calls = Calls(network.bucket());
        let highest = log::highest(&calls, CLAIMS).unwrap();
        network.cache_misses(Some(CLAIMS));
        for ahead in 1..=2 {
            assert_eq!(calls.read(&numbered(CLAIMS, highest + ahead), 0..1), Ok(None));
        }
    }

    /// Starts a site on `a`, which `b` has replaced.
    fn rejoin(&mut self) {
        let a = self.a();
        a.kill();
        drop(Site::start(a.path(), a.network.bucket(), &a.options()).unwrap());
        self.checker.check_disks(&self.machines[0]);
        self.check();
    }
}

fn s1_two_machines_claim_one_term_in_a_store_with_races(pair: &mut TwoSites) {
    pair.start(None);
    for machine in &pair.machines {
        machine.network.allow_races();
    }
    let racers = pair.a().network.hold_creations("race/");
    let switching_on = pair.set_mode(Some(LEASE));
    until(|| racers.hits() > 1 || switching_on.is_finished());
    racers.end();
    match switching_on.finish() {
        Err(OpenError::Backup(RemoteError::Unfit { .. })) => return assert!(!pair.takes_over_after(2 * LEASE)),
        result => result.unwrap(),
    }

    let network = pair.a().network.clone();
    let renewals = network.fail_creations(RENEWALS);
    let (take_over, first_claim) = pair.take_over_up_to(CLAIMS);
    let renewal = network.hold_creations(RENEWALS);
    renewals.end();
    pair.commit();
    renewal.wait_for_hit();
    let second_claim = network.hold_creations(CLAIMS);
    let answer = network.fault(FaultEffect::Hold, Leg::Answer, RequestKind::Create, CLAIMS);
    // Another lease needs a new term.
    pair.set_mode(Some(LEASE / 2));
    second_claim.wait_for_hit();
    first_claim.end();
    assert!(pair.finish(take_over));
    second_claim.end();
    answer.wait_for_hit();
    renewal.end();
    pair.give_chance(|pair| pair.a().primary().is_some());
}

fn s2_an_upload_lands_after_the_standby_has_read_the_log(pair: &mut TwoSites) {
    pair.start(Some(LEASE));
    pair.hide_claims();
    pair.a().network.fail_creations(RENEWALS);
    let upload = pair.a().network.hold_creations(LOG_OBJECTS);
    let commit = pair.begin_commit();
    upload.wait_for_hit();
    let (take_over, lineage) = pair.take_over_up_to(LINEAGES);
    // A shipper that was outbid lists the terms.
    let lists = pair.a().network.fault(FaultEffect::Fail, Leg::Request, RequestKind::List, "");
    upload.end();
    until(|| pair.checker.is_decided(commit) || lists.hits() > 0);
    lineage.end();
    assert!(pair.finish(take_over));
}

fn s3_readers_come_while_only_the_slots_have_a_commit(pair: &mut TwoSites) {
    pair.start(Some(LEASE));
    let a = pair.a();
    a.members.push(Volume::join(a.path(), &a.options()).unwrap());
    a.network.cut();
    pair.begin_commit();
    pair.check();
    pair.a().kill();
    pair.checker.check_disks(&pair.machines[0]);
    assert!(pair.takes_over_after(2 * LEASE));
    pair.rejoin();
}

fn s4_a_replaced_primary_is_asked_for_the_newest_state(pair: &mut TwoSites) {
    pair.start(Some(LEASE));
    let a = pair.a();
    a.members.push(Volume::join(a.path(), &a.options()).unwrap());
    a.network.cut();
    assert!(pair.takes_over_after(2 * LEASE));
    pair.commit_at(1);
    pair.checker.begin_empty_commits(&pair.machines[0]);
    pair.checker.check_fresh_reads(&pair.machines[0], MOMENT);
    pair.give_chance(|_| false);
}

fn s5_an_opener_recovers_a_commit_that_it_cannot_ship(pair: &mut TwoSites) {
    pair.start(Some(LEASE));
    pair.a().network.cut();
    pair.begin_commit();
    let a = pair.a();
    a.kill();
    a.network.fail_creations(RENEWALS);
    let upload = a.network.hold_creations(LOG_OBJECTS);
    let path = a.path();
    let options = a.options();
    let open = BackgroundCall::start(move || Volume::open(path, &options));
    upload.wait_for_hit();
    pair.give_chance(|_| open.is_finished());
    if open.is_finished() {
        pair.a().volume = Some(open.finish().unwrap());
        pair.check();
        pair.a().kill();
        assert!(pair.takes_over_after(2 * LEASE));
    } else {
        assert!(pair.takes_over_after(2 * LEASE));
        upload.end();
        pair.a().volume = open.finish().ok();
    }
}

fn s6_the_answer_to_a_renewal_comes_after_the_take_over(pair: &mut TwoSites) {
    pair.start_with_heir();
    let network = pair.a().network.clone();
    let renewal = network.fault(FaultEffect::Hold, Leg::Answer, RequestKind::Create, RENEWALS);
    renewal.wait_for_hit();
    // While the shipper hangs, only that thread checks the fence.
    let upload = network.hold_creations(LOG_OBJECTS);
    pair.begin_commit();
    upload.wait_for_hit();
    let fence_check = network.fault(FaultEffect::Hold, Leg::Answer, RequestKind::Read, CLAIMS);
    renewal.end();
    fence_check.wait_for_hit();
    network.fault(FaultEffect::Hold, Leg::Request, RequestKind::Any, "");
    assert!(pair.takes_over_after(2 * LEASE));
    fence_check.end();
    pair.give_chance(|pair| pair.a().primary().is_some());
}

fn s6_the_primary_is_cut_off_before_its_first_renewal(pair: &mut TwoSites) {
    pair.start(None);
    pair.a().network.fail_creations(RENEWALS);
    pair.set_mode(Some(LEASE));
    until(|| pair.is_lineage_synchronous());
    pair.a().network.cut();
    assert!(pair.takes_over_after(2 * LEASE));
}

fn s7_the_primary_is_silent_for_half_of_its_lease(pair: &mut TwoSites) {
    pair.start(Some(LEASE));
    pair.a().network.cut();
    assert!(!pair.takes_over_after(LEASE / 2));
}

fn s8_a_commit_is_acknowledged_just_before_the_term_is_closed(pair: &mut TwoSites) {
    pair.start(Some(LEASE));
    pair.a().network.fail_creations(RENEWALS);
    pair.hide_claims();
    let (take_over, mark) = pair.take_over_up_to(CLOSING_MARK);
    pair.commit();
    pair.a().kill();
    mark.end();
    assert!(pair.finish(take_over));
}

fn s9_the_lease_is_renewed_just_before_the_claim(pair: &mut TwoSites) {
    pair.start_with_heir();
    let renewals = pair.a().network.fail_creations(RENEWALS);
    let (take_over, claim) = pair.take_over_up_to(CLAIMS);
    renewals.end();
    pair.commit();
    until(|| pair.a().primary().is_some());
    pair.a().network.cut();
    claim.end();
    assert!(!pair.finish(take_over));
}

fn s10_a_primary_with_local_commits_returns_after_a_promotion(pair: &mut TwoSites) {
    pair.start(None);
    pair.a().network.cut();
    pair.commit();
    pair.a().kill();
    pair.checker.promotion_is_ordered();
    let b = pair.b();
    b.volume = Some(b.standby.take().unwrap().promote(None).unwrap());
    pair.rejoin();
}

fn s11_the_mode_is_switched_off_without_the_bucket(pair: &mut TwoSites) {
    pair.start(Some(LEASE));
    let claim = pair.a().network.hold_creations(CLAIMS);
    pair.set_mode(None);
    claim.wait_for_hit();
    pair.begin_commit();
    pair.check();
    pair.a().kill();
    assert!(pair.takes_over_after(2 * LEASE));
}

fn s11_the_mode_is_switched_off_just_before_the_claim(pair: &mut TwoSites) {
    pair.start(Some(LEASE));
    pair.a().network.fail_creations(RENEWALS);
    let lineage = pair.a().network.hold_creations(LINEAGES);
    let switching_off = pair.set_mode(None);
    lineage.wait_for_hit();
    let (take_over, claim) = pair.take_over_up_to(CLAIMS);
    lineage.end();
    switching_off.finish().unwrap();
    pair.a().network.cut();
    pair.commit();
    pair.a().kill();
    claim.end();
    assert!(!pair.finish(take_over));
}

fn s12_the_primary_dies_while_the_mode_is_switched_on(pair: &mut TwoSites) {
    pair.start(None);
    let upload = pair.a().network.fault(FaultEffect::Hold, Leg::Answer, RequestKind::Create, LOG_OBJECTS);
    pair.commit();
    pair.set_mode(Some(LEASE));
    upload.wait_for_hit();
    until(|| pair.writer().backup.mode().plan().number > 0);
    // This one is local, and comes too late for the upload with which the switch catches up.
    pair.commit();
    let uploads = pair.a().network.fail_creations(LOG_OBJECTS);
    upload.end();
    until(|| pair.writer().backup.mode().plan().lease.is_some());
    // The second try from now on follows a turn of the shipper with the new plan.
    let tries = uploads.hits();
    until(|| uploads.hits() >= tries + 2);
    pair.a().kill();
    assert!(!pair.takes_over_after(2 * LEASE));
}

/// Replaces `a`, which sees no claim, and whose renewals fail until the result is ended.
fn replace_unnoticed(pair: &mut TwoSites) -> NetworkFault {
    pair.start(Some(LEASE));
    pair.hide_claims();
    let renewals = pair.a().network.fail_creations(RENEWALS);
    // The first checkpoint of an idle writer would meet the mark.
    let_time_pass(LEASE);
    assert!(pair.takes_over_after(2 * LEASE));
    pair.commit_at(1);
    renewals
}

fn s4_a_cache_hides_the_successor_from_a_fresh_read(pair: &mut TwoSites) {
    replace_unnoticed(pair);
    pair.checker.begin_empty_commits(&pair.machines[0]);
    pair.give_chance(|_| false);
}

fn s6_a_cache_hides_the_successor_from_a_renewal(pair: &mut TwoSites) {
    replace_unnoticed(pair).end();
    pair.give_chance(|pair| pair.a().primary().is_some());
}

fn s13_a_lineage_lands_after_the_next_one(pair: &mut TwoSites) {
    pair.start(Some(LEASE));
    pair.hide_claims();
    pair.a().network.fail_creations(RENEWALS);
    let lineage = pair.a().network.hold_creations(LINEAGES);
    pair.set_mode(Some(LEASE / 2));
    lineage.wait_for_hit();
    let commit = pair.begin_commit();
    assert!(pair.takes_over_after(2 * LEASE));
    lineage.end();
    until(|| pair.checker.is_decided(commit));
}

fn s13_an_upload_lands_after_the_successor_has_pruned(pair: &mut TwoSites) {
    pair.start(Some(LEASE));
    pair.hide_claims();
    pair.a().network.fail_creations(RENEWALS);
    let upload = pair.a().network.hold_creations(LOG_OBJECTS);
    let commit = pair.begin_commit();
    assert!(pair.takes_over_after(2 * LEASE));
    let calls = Calls(pair.store.bucket());
    let term = pair.writer().backup.note().unwrap().term;
    let mark = log::newest_name(&calls, term).unwrap().unwrap().to_string();
    let volume = pair.b().last_writer().unwrap();
    commit_mode::set(&volume.clone().into_handle(), &pair.b().backup().keep(Duration::from_secs(1))).unwrap();
    for _ in 0..4 {
        pair.commit_at(1);
        writer_of(&volume).checkpointer.begin();
        let_time_pass(LEASE / 2);
    }
    if calls.read(&mark, 0..1) == Ok(None) {
        report(Finding::Unfenced, mark);
    }
    upload.end();
    until(|| pair.checker.is_decided(commit));
}

fn a_far_standby_keeps_up_with_commits_of_one_request(pair: &mut TwoSites) {
    const COMMITS: usize = 150;
    pair.start(Some(LEASE));
    pair.b().standby.as_ref().unwrap().wait(PATIENCE, |health| health.level.is_some());
    pair.b().network.fault(FaultEffect::Delay(Duration::from_millis(70)), Leg::Request, RequestKind::Any, "");
    let before = pair.a().network.requests();
    for _ in 0..COMMITS {
        pair.commit();
    }
    let requests = pair.a().network.requests() - before;
    assert!(requests < COMMITS + COMMITS / 10, "{requests} requests");
    let end = pair.writer().tickets.vdl();
    let standby = pair.b().standby.as_ref().unwrap();
    let has_all = || {
        standby.wake();
        standby.health().lsn >= end
    };
    if !holds_within(LEASE / 3, has_all) {
        report(Finding::Late, format!("{:?}", standby.health()));
    }
}

fn play(schedule: fn(&mut TwoSites)) {
    let mut pair = TwoSites::new();
    schedule(&mut pair);
    pair.check();
}

super::test_schedules! {
    s1_two_machines_claim_one_term_in_a_store_with_races: RacesUntested => TwoPrimaries,
    s2_an_upload_lands_after_the_standby_has_read_the_log: TermLeftOpen => Lost,
    s3_readers_come_while_only_the_slots_have_a_commit: ReaderAheadOfBucket | AckBeforeUpload => Lost,
    s4_a_replaced_primary_is_asked_for_the_newest_state: ConfirmationSkipped => Stale,
    s4_a_cache_hides_the_successor_from_a_fresh_read: FreshReadByFenceCheck => Stale,
    s5_an_opener_recovers_a_commit_that_it_cannot_ship: OpenBeforeUpload => Lost,
    s6_the_answer_to_a_renewal_comes_after_the_take_over: LeaseFromAnswer => TwoPrimaries,
    s6_the_primary_is_cut_off_before_its_first_renewal: FirstLeaseEndless => TwoPrimaries,
    s6_a_cache_hides_the_successor_from_a_renewal: RenewalPassesSuccessor => TwoPrimaries,
    s7_the_primary_is_silent_for_half_of_its_lease: SilenceTooShort => TwoPrimaries,
    s8_a_commit_is_acknowledged_just_before_the_term_is_closed: LateObjectLeftOut => Lost,
    s9_the_lease_is_renewed_just_before_the_claim: LateRenewalIgnored => TwoPrimaries,
    s10_a_primary_with_local_commits_returns_after_a_promotion: RejoinDiscards => Discarded,
    s11_the_mode_is_switched_off_without_the_bucket: LocalBeforeLine => Lost,
    s11_the_mode_is_switched_off_just_before_the_claim: LateLineIgnored => Lost,
    s12_the_primary_dies_while_the_mode_is_switched_on: LineBeforeUpload | AsynchronousTakenOver => Lost,
    s13_a_lineage_lands_after_the_next_one: PendingTermOpen => Lost,
    s13_an_upload_lands_after_the_successor_has_pruned: ClosingMarkDeleted => Unfenced,
    a_far_standby_keeps_up_with_commits_of_one_request: FetchedOneByOne => Late,
}
