//! Promotions that meet each other, an idle writer or a running backup, and those that die.

use super::tap::{Request, refused, tap};
use super::*;
use quorate::backup::{Bucket, Standby};
use quorate::{ConditionKind, OpenError};
use std::sync::atomic::{AtomicBool, Ordering};

/// A standby that has everything, and polls no more.
fn resting(site: &Site, name: &str, bucket: Bucket, options: Options) -> Standby {
    let standby = Volume::follow(site.dir(name), bucket, &options.poll(HOUR, HOUR)).unwrap();
    assert!(standby.wait(PATIENCE, |health| health.level.is_some()));
    standby
}

fn standby(site: &Site, name: &str) -> Standby {
    resting(site, name, site.store.bucket(), site.options())
}

fn creates(request: &Request, prefix: &str) -> bool {
    matches!(request, Request::Create(name, _) if name.starts_with(prefix))
}

fn claims(site: &Site) -> usize {
    site.store.with_objects(|all| all.keys().filter(|name| name.starts_with("claim/")).count())
}

/// Leaves the claim of a promotion without a line, in term 2.
fn leave_dead_claim(site: &Site) {
    let copy = SimulatedStore::new(0);
    copy.with_objects(|all| *all = site.store.with_objects(|all| all.clone()));
    resting(site, "dead", copy.bucket(), site.options()).promote(None).unwrap().close().unwrap();
    let name = format!("claim/{:016x}", !2u64);
    let claim = copy.with_objects(|all| all[&name].clone());
    assert_eq!(site.store.with_objects(|all| all.insert(name, claim)), None);
}

#[test]
fn a_promotion_waits_for_one_under_way_and_gives_way_to_it() {
    let site = Site::new(120);
    site.create("a").close().unwrap();
    let has_seen_claim = Arc::new(AtomicBool::new(false));
    let [told, awaited] = [has_seen_claim.clone(), has_seen_claim];
    let slow = tap(&site.store, move |request, store| {
        until(|| !creates(&request, "line/") || awaited.load(Ordering::SeqCst));
        request.send(store)
    });
    let lists = Mutex::new(0);
    let watched = tap(&site.store, move |request, store| {
        let mut lists = lists.lock().unwrap();
        *lists += u32::from(matches!(&request, Request::List(prefix, ..) if prefix.starts_with("claim")));
        told.store(*lists >= 3, Ordering::SeqCst);
        request.send(store)
    });
    let first = resting(&site, "b", slow, site.options());
    let second = resting(&site, "c", watched, site.options());
    let first = std::thread::spawn(|| first.promote(None));
    until(|| claims(&site) == 2);
    assert!(matches!(remote(second.promote(None)), RemoteError::OtherPromoted { .. }));
    write_shipped(&first.join().unwrap().unwrap(), 7);
    assert!(matches!(Volume::open(site.dir("c"), &site.options()), Err(OpenError::Standby(_))));
    assert_eq!(number(&standby(&site, "c").promote(None).unwrap().view()), 7);
}

#[test]
fn a_switch_is_good_for_one_promotion() {
    let site = Site::new(121);
    site.create("a").close().unwrap();
    let switch = |name| quorate::backup::switch_over(site.dir(name), &site.backup(), &site.options()).unwrap();
    let unaware = standby(&site, "d");
    let end = switch("a");
    standby(&site, "b").promote(Some(end)).unwrap().close().unwrap();
    let before = claims(&site);
    assert!(matches!(remote(standby(&site, "c").promote(Some(end))), RemoteError::OtherPromoted { .. }));
    assert_eq!(claims(&site), before);
    write_shipped(&unaware.promote(Some(switch("b"))).unwrap(), 1);
}

/// `quorate serve` stops its database server in the same hook.
#[test]
fn a_switch_by_the_library_first_lets_the_writer_stop_its_server() {
    let site = Site::new(121);
    let volume = site.create("a");
    let switch = || quorate::backup::switch_over(site.dir("a"), &site.backup(), &site.options());
    volume.before_hand_over(|| Err("the server does not stop".into()));
    assert!(switch().unwrap_err().to_string().contains("the server does not stop"));
    write(&volume, 1);
    let server = std::sync::Mutex::new(Some(volume.clone()));
    volume.before_hand_over(move || {
        write(&server.lock().unwrap().take().unwrap(), 2);
        Ok(Box::new(()))
    });
    let end = switch().unwrap();
    assert_eq!(number(&standby(&site, "b").promote(Some(end)).unwrap().view()), 2);
}

#[test]
fn a_dead_promotion_holds_up_another_one_only_for_a_while() {
    let site = Site::new(122);
    site.create("a").close().unwrap();
    let next = resting(&site, "b", site.store.bucket(), site.options().backup(site.backup().claim_wait(SECOND)));
    leave_dead_claim(&site);
    write_shipped(&next.promote(None).unwrap(), 1);
}

#[test]
#[ignore = "slow: .ci/tests runs it"]
fn a_dead_promotion_fails_no_commit() {
    let site = Site::new(123);
    let options = site.options().stall_max(12 * SECOND).backup(site.backup());
    let volume = Volume::create(site.dir("a"), &options).unwrap();
    write_shipped(&volume, 1);
    leave_dead_claim(&site);
    until(|| {
        write(&volume, 2);
        claims(&site) == 3
    });
    assert_eq!(site.number_at(write_shipped(&volume, 3)).unwrap(), 3);
}

#[test]
#[ignore = "slow: .ci/tests runs it"]
fn an_idle_writer_notices_a_bucket_that_is_away_a_dead_promotion_and_its_replacement() {
    let site = Site::new(124);
    let is_away = Arc::new(AtomicBool::new(false));
    let fails = is_away.clone();
    let bucket = tap(
        &site.store,
        move |request, store| if fails.load(Ordering::SeqCst) { refused() } else { request.send(store) },
    );
    let backup = Backup::to(bucket).plain(true).rpo(SECOND).claim_wait(3 * SECOND);
    let old = Volume::create(site.dir("a"), &site.options().idle_after(HOUR).backup(backup)).unwrap();
    write_shipped(&old, 1);
    for has_trouble in [true, false] {
        is_away.store(has_trouble, Ordering::SeqCst);
        until(|| old.health().backup.unwrap().trouble.is_some() == has_trouble);
    }
    leave_dead_claim(&site);
    until(|| site.archive().status().is_ok_and(|status| status.term == 3));
    let _new = standby(&site, "b").promote(None).unwrap();
    until(|| old.health().condition(ConditionKind::VolumeFenced).is_some());
    assert!(old.begin().commit().and_then(|commit| commit.wait()).is_err());
}

#[test]
fn a_switch_goes_on_although_the_backup_takes_each_term_from_it() {
    let site = Site::new(125);
    let old = site.create_without_backup("a");
    write(&old, 1);
    let at = site.dir("a");
    let options = site.options();
    let writer = old.clone();
    let own = site.backup();
    let begun = Instant::now();
    let slow = tap(&site.store, move |request, store| {
        assert!(begun.elapsed() < PATIENCE);
        if matches!(&request, Request::Create(_, bytes) if bytes.starts_with(b"QUORPIEC")) {
            // It begins as a backup that goes on. One that runs once would be overruled.
            let has_begun = std::cell::Cell::new(false);
            quorate::backup::ship(at.clone(), &own, &options, || has_begun.replace(true)).unwrap();
            if writer.health().ended.is_none() {
                write(&writer, 2);
            }
        }
        request.send(store)
    });
    let end = quorate::backup::switch_over(site.dir("a"), &Backup::to(slow).plain(true), &site.options()).unwrap();
    assert_eq!(number(&standby(&site, "b").promote(Some(end)).unwrap().view()), 2);
}

#[test]
fn a_promotion_by_hand_counts_as_a_switch_if_it_loses_nothing() {
    use quorate::HistoryBreak::{Promotion, Switch};
    for (is_synchronous, switches, expected) in
        [(true, false, Switch), (false, true, Switch), (false, false, Promotion)]
    {
        let site = Site::new(1);
        let backup = super::synchronous::Network::to(&site).backup(HOUR);
        let backup = if is_synchronous { backup } else { site.backup() };
        let volume = Volume::create(site.dir("a"), &site.options().backup(backup)).unwrap();
        write_shipped(&volume, 1);
        volume.close().unwrap();
        if switches {
            quorate::backup::switch_over(site.dir("a"), &site.backup(), &site.options()).unwrap();
        }
        let standby = Volume::follow(site.dir("b"), site.store.bucket(), &site.options()).unwrap();
        assert_eq!(standby.promote(None).unwrap().history_breaks()[0].1, expected);
    }
}
