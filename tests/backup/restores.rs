//! A restore that succeeds is complete, has the state that was meant, and costs what its data costs.

use super::tap::{Request, refused, tap};
use super::*;
use quorate::backup::Bucket;
use quorate::{ConditionKind, HistoryError, OpenError, Point, Severity};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::SystemTime;

/// A backup whose pages lie in log objects before its last checkpoint.
fn with_old_pages(seed: u64) -> Site {
    let site = Site::new(seed);
    let volume = site.create("a");
    fill(&volume, 10, 0);
    volume.close().unwrap();
    site
}

#[test]
fn a_restored_volume_needs_no_bucket_unless_it_starts_early_and_is_then_critical() {
    let site = with_old_pages(1);
    // Repair gets nothing, so each volume has only what its restore has fetched.
    let bucket = tap(&site.store, |request, store| match std::thread::current().name() {
        Some("quorate-fetch") => refused(),
        _ => request.send(store),
    });
    let archive = || Archive::open(bucket.clone(), &site.options().whole_max(Duration::ZERO)).unwrap();
    archive().restore(None, site.dir("whole")).unwrap().close().unwrap();
    archive().start_early(true).restore(None, site.dir("early")).unwrap().close().unwrap();
    site.store.with_objects(|all| all.clear());

    let [whole, early] =
        ["whole", "early"].map(|name| Volume::open_read_only(site.dir(name), &site.options()).unwrap());
    let severity = |health: quorate::Health| health.condition(ConditionKind::RestoreIncomplete).map(|it| it.severity);
    assert_eq!([whole.health(), early.health()].map(severity), [None, Some(Severity::Critical)]);
    check_filled(&whole.view(), 10, 0);
}

#[test]
fn a_restore_that_fails_halfway_leaves_no_volume_and_can_be_repeated() {
    let site = with_old_pages(2);
    let first = format!("log/{:016x}/{:016x}", !1u64, !0u64);
    let object = site.store.with_objects(|all| all.remove(&first)).unwrap();
    assert!(matches!(remote(site.archive().restore(None, site.dir("b"))), RemoteError::Lost { .. }));
    assert!(matches!(Volume::open(site.dir("b"), &site.options()), Err(OpenError::UnfinishedClone(_))));
    site.store.with_objects(|all| all.insert(first, object));
    check_filled(&site.archive().restore(None, site.dir("b")).unwrap().view(), 10, 0);
}

#[test]
fn a_point_in_two_histories_is_refused_with_the_way_to_name_each() {
    let site = Site::new(3);
    let original = site.create("a");
    let shared = write_shipped(&original, 1);
    let before = SystemTime::now();
    let abandoned = write_shipped(&original, 2);
    let between = SystemTime::now();
    original.close().unwrap();
    let restored = site.archive().restore(Some(shared.into()), site.dir("b")).unwrap();
    write(&restored, 3);
    restored.close().unwrap();
    // Both volumes have commits of their own at this time, and the original still has the backup.
    let beside = SystemTime::now();
    common::let_time_pass(SECOND);
    site.ship("b", &site.backup().adopt(true)).unwrap();

    assert_eq!([before, SystemTime::now()].map(|time| site.number_at(time).unwrap()), [1, 3]);
    let status = site.archive().status().unwrap();
    let terms = [status.term, status.branches[0]];
    for (point, numbers) in [(between.into(), [1, 2]), (beside.into(), [3, 2]), (Point::Lsn(abandoned), [1, 2])] {
        let refusal = site.archive().restore(Some(point.clone()), site.dir("c")).unwrap_err();
        let BackupError::History(HistoryError::SeveralHistories { meanings }) = refusal else { panic!("{refusal}") };
        for ((term, number_there), meaning) in terms.into_iter().zip(numbers).zip(meanings) {
            assert!(meaning.contains(&format!("--branch {term}")), "{meaning}");
            let history = Archive::open_branch(site.store.bucket(), term, &site.options()).unwrap();
            assert_eq!(number(&history.view(Some(point.clone())).unwrap()), number_there, "{point:?}");
        }
    }
}

#[test]
fn a_new_upload_of_the_same_history_makes_no_time_ambiguous() {
    let site = Site::new(4);
    let volume = site.create("a");
    let times = [1, 2].map(|number| (write_shipped(&volume, number), SystemTime::now()).1);
    volume.close().unwrap();
    site.ship("a", &site.backup().anew(true)).unwrap();
    assert_eq!(site.archive().status().unwrap().branches.len(), 1);
    assert_eq!(times.map(|time| site.number_at(time).unwrap()), [1, 2]);
}

/// Restores the newest state, checks its number, and returns the number of requests.
fn requests_of_restore(site: &Site, name: &str, newest: u64) -> usize {
    let count = Arc::new(AtomicUsize::new(0));
    let counted = count.clone();
    let bucket: Bucket = tap(&site.store, move |request: Request, store| {
        counted.fetch_add(1, Ordering::SeqCst);
        request.send(store)
    });
    let restored = Archive::open(bucket, &site.options()).unwrap().restore(None, site.dir(name)).unwrap();
    assert_eq!(number(&restored.view()), newest);
    restored.close().unwrap();
    count.load(Ordering::SeqCst)
}

#[test]
#[ignore = "slow: .ci/tests runs it"]
fn the_requests_of_a_restore_do_not_follow_the_uploads() {
    // One writer makes all uploads, or each writer too few for a bundle.
    for (writers, each) in [(1, 300), (1, 3000), (60, 5)] {
        let site = Site::new(5);
        let options = site.options().checkpoint_bytes(64 << 20).idle_after(HOUR).backup(site.backup().rpo(HOUR));
        site.create_lazy("a").close().unwrap();
        for _ in 0..writers {
            let volume = Volume::open(site.dir("a"), &options).unwrap();
            (1..=each).for_each(|number| _ = write_shipped(&volume, number));
            volume.close().unwrap();
        }
        let requests = requests_of_restore(&site, "b", each);
        println!("{writers} writers with {each} uploads each: {requests} requests");
        assert!(requests <= 110, "{writers} writers with {each} uploads each: {requests} requests");
    }
}

#[test]
fn a_bundle_is_never_needed_and_hides_no_damage() {
    let site = Site::new(6);
    let volume = site.create_lazy("a");
    (1..=150).for_each(|number| _ = write_shipped(&volume, number));
    volume.close().unwrap();
    let flip = |prefix: &str, skipped: usize, count: usize| {
        site.store.with_objects(|all| {
            let objects = all.iter_mut().rev().filter(|(name, _)| name.starts_with(prefix));
            objects.skip(skipped).take(count).for_each(|(_, bytes)| *bytes.last_mut().unwrap() ^= 1);
        })
    };
    flip("log/", 10, 1);
    assert!(matches!(remote(site.archive().verify(true)), RemoteError::Damaged { .. }));
    assert!(requests_of_restore(&site, "b", 150) < 100);
    flip("log/", 10, 1);
    flip("bundle/", 0, usize::MAX);
    assert!(requests_of_restore(&site, "c", 150) > 150);
}
