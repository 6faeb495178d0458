//! Machines that run the same lines, and get their roles from the bucket.

use super::synchronous::{Network, begin_commit};
use super::*;
use quorate::backup::{Bucket, SiteRole, Sites, switch_over};
use quorate::{ConditionKind, Member, NotHere};

struct Machine {
    name: &'static str,
    network: Network,
    member: Member,
}

impl Machine {
    fn start(site: &Site, name: &'static str, lease: Duration) -> Machine {
        let network = Network::to(site);
        let options = site.options().backup(network.backup(lease)).heir(0).address(name);
        Machine { name, network, member: Volume::join_or_create(site.dir(name), &options).unwrap() }
    }

    fn shows(&self, wanted: u64) -> bool {
        self.member.view().read(PageId::ROOT).is_ok_and(|page| page[..8] == wanted.to_le_bytes())
    }
}

/// Commits wherever the primary is. On a busy machine a lease may run out at any time.
fn write_anywhere(machines: &[Machine], number: u64) -> &Machine {
    let begun = Instant::now();
    loop {
        let commits =
            |volume: Volume| begin_commit(&volume, number).and_then(|it| it.wait_for(SECOND)).unwrap_or(false);
        if let Some(primary) = machines.iter().find(|machine| machine.member.writer().is_ok_and(commits)) {
            return primary;
        }
        assert!(
            begun.elapsed() < PATIENCE / 2,
            "{:#?}",
            Vec::from_iter(machines.iter().map(|it| (&it.member, it.member.site())))
        );
        common::let_time_pass(SECOND / 50);
    }
}

fn wait_for_all(machines: &[Machine], number: u64) {
    let begun = Instant::now();
    while let Some(behind) = machines.iter().find(|machine| !machine.shows(number)) {
        assert!(begun.elapsed() < PATIENCE / 2, "{number}: {:#?} {:#?}", behind.member, behind.member.site());
        common::let_time_pass(SECOND / 50);
    }
}

#[test]
#[ignore = "slow: .ci/tests runs it"]
fn machines_that_start_together_share_one_volume_and_replace_a_primary_that_is_cut_off() {
    let site = &Site::new(1);
    let machines = std::thread::scope(|scope| {
        ["a", "b", "c"]
            .map(|name| scope.spawn(move || Machine::start(site, name, 2 * SECOND)))
            .map(|it| it.join().unwrap())
    });
    for round in 1..=3 {
        let old = write_anywhere(&machines, 10 * round);
        old.network.cut(true);
        let lost = old.member.writer().ok().and_then(|volume| begin_commit(&volume, 999).ok());
        let mut found = None;
        until(|| {
            found = machines.iter().filter(|it| it.name != old.name).find_map(|it| it.member.writer().ok());
            found.is_some()
        });
        assert_eq!(number(&found.unwrap().view()), 10 * round);
        assert!(old.member.writer().is_err() && !old.shows(999));
        write_anywhere(&machines, 10 * round + 1);
        old.network.cut(false);
        wait_for_all(&machines, 10 * round + 1);
        assert!(lost.is_none_or(|lost| lost.wait().is_err()));
    }
}

#[test]
fn a_switch_needs_no_lease_to_run_out_and_hands_the_mode_on() {
    let site = &Site::new(1);
    let machines = ["a", "b"].map(|name| Machine::start(site, name, HOUR));
    for (round, name) in [(1, "a"), (2, "b"), (3, "a")] {
        let primary = write_anywhere(&machines, round);
        assert_eq!((primary.name, primary.member.writer().unwrap().health().synchronous), (name, Some(HOUR)));
        wait_for_all(&machines, round);
        let standby = &machines[round as usize % 2].member;
        until(|| matches!(standby.writer(), Err(NotHere::Elsewhere { address, .. }) if address == name));
        if round < 3 {
            switch_over(site.dir(name), &site.backup(), &site.options()).unwrap();
        }
    }
}

#[test]
fn a_replaced_primary_rejoins_only_if_the_bucket_has_its_acknowledged_commits() {
    for (lease, role) in [(Some(HOUR), SiteRole::Standby), (None, SiteRole::Replaced)] {
        let site = Site::new(1);
        let network = Network::to(&site);
        let backup = lease.map_or(network.backup(HOUR).asynchronous(), |lease| network.backup(lease));
        // The drop waits this long for the bucket.
        let volume = Volume::create(site.dir("a"), &site.options().backup(backup).stall_max(10 * SECOND)).unwrap();
        write_shipped(&volume, 1);
        network.cut(true);
        let last = begin_commit(&volume, 2).unwrap();
        until(|| volume.health().vdl >= last.lsn());
        drop(volume);
        let promoted =
            Volume::follow(site.dir("b"), site.store.bucket(), &site.options()).unwrap().promote(None).unwrap();
        assert_eq!((number(&promoted.view()), promoted.health().synchronous), (1, lease));
        let old = quorate::backup::Site::start(site.dir("a"), site.store.bucket(), &site.options()).unwrap();
        assert_eq!((old.health().role, old.health().trouble.is_some()), (role, lease.is_none()), "{:?}", old.health());
        assert_eq!(number(&old.join(&site.options()).unwrap().view()), if lease.is_some() { 1 } else { 2 });
    }
}

#[test]
#[ignore = "slow: .ci/tests runs it"]
fn processes_that_start_together_on_an_empty_machine_all_join() {
    let site = &Site::new(1);
    let primary = [Machine::start(site, "a", HOUR)];
    write_anywhere(&primary, 1);
    for name in ["b", "c", "d"] {
        site.dir(name);
        let processes = std::thread::scope(|scope| {
            [(); 3].map(|()| scope.spawn(move || Machine::start(site, name, HOUR))).map(|it| it.join().unwrap())
        });
        wait_for_all(&processes, 1);
    }
}

#[test]
#[ignore = "slow: .ci/tests runs it"]
fn a_standby_says_when_nobody_has_taken_over() {
    let sites = [false, true].map(|switches| {
        let site = Site::new(1);
        let options = site.options().backup(Network::to(&site).backup(if switches { HOUR } else { 2 * SECOND }));
        Volume::create(site.dir("a"), &options).unwrap().close().unwrap();
        if switches {
            switch_over(site.dir("a"), &site.backup(), &site.options()).unwrap();
        }
        (quorate::backup::Site::start(site.dir("b"), site.store.bucket(), &site.options()).unwrap(), site)
    });
    for (standby, site) in &sites {
        let lacks_primary = || {
            let health = Volume::open_read_only(site.dir("b"), &site.options()).unwrap().health();
            health.conditions.iter().any(|condition| condition.kind() == Some(ConditionKind::NoPrimary))
        };
        until(lacks_primary);
        standby.set_tier(Some(0));
        assert!(standby.wait(PATIENCE, |health| health.role == SiteRole::Primary));
        assert!(!lacks_primary());
    }
}

fn has_condition(site: &Site, name: &str, kind: ConditionKind) -> bool {
    Volume::open_read_only(site.dir(name), &site.options()).unwrap().health().condition(kind).is_some()
}

#[test]
#[ignore = "slow: .ci/tests runs it"]
fn a_stopped_site_is_missed_until_it_is_forgotten() {
    let site = &Site::new(1);
    let bucket = site.store.bucket();
    let _primary = Machine::start(site, "a", HOUR);
    let standby = Machine::start(site, "b", HOUR);
    until(|| Sites::read(&bucket).unwrap().find("b").is_ok_and(|record| record.is_ready()));
    standby.member.leave().unwrap();
    until(|| has_condition(site, "a", ConditionKind::SiteNotReady));
    assert_eq!(Sites::forget(&bucket, "nobody").unwrap_err().kind(), quorate::ErrorKind::Invalid);
    Sites::forget(&bucket, "b").unwrap();
    until(|| !has_condition(site, "a", ConditionKind::SiteNotReady));
}

/// The stored bucket is synchronous. Its standby `b` has reported, was promoted, and has replaced one value.
#[test]
fn a_stored_bucket_of_format_5_is_taken_over() {
    let site = Site::new(1);
    let stored = crate::unmerged::formats::extract("format_5/bucket.tar.gz");
    let bucket = Bucket::directory(stored.path().join("bucket")).unwrap();
    assert_eq!(Sites::read(&bucket).unwrap().find("b").unwrap().name, "example:/var/tmp/v5/b");
    let volume = Volume::follow(site.dir("c"), bucket, &site.options()).unwrap().promote(None).unwrap();
    assert_eq!(volume.health().synchronous, Some(6 * SECOND));
    let store = quorate::Store::over(volume).unwrap();
    assert_eq!(store.get(quorate::Table::<&str, &str>::new("t"), "k").unwrap().unwrap().value(), "second");
}
