//! A backup notices objects that its bucket has lost.

use super::tap::{Request, refused, tap};
use super::*;
use quorate::ConditionKind;
use quorate::backup::FinalCheck;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

/// The requests of the thread that looks for lost objects.
#[derive(Default)]
struct Requests {
    passes: AtomicUsize,
    header_reads: AtomicUsize,
    /// The requests for names that begin with this are refused.
    refused: Mutex<Option<String>>,
    are_held: AtomicBool,
}

impl Requests {
    /// Returns after a pass that began later than this call has been recorded. A pass that finds a loss lists twice.
    fn await_pass(&self) {
        let before = self.passes.load(Ordering::SeqCst);
        until(|| self.passes.load(Ordering::SeqCst) > before + 2);
    }
}

impl Site {
    /// A backup that looks for lost objects every second.
    fn watchful_backup(&self) -> (Backup, Arc<Requests>) {
        let requests = Arc::new(Requests::default());
        let counted = requests.clone();
        let bucket = tap(&self.store, move |request, store| {
            if std::thread::current().name() != Some("quorate-verify") {
                return request.send(store);
            }
            until(|| !counted.are_held.load(Ordering::SeqCst));
            let name = match &request {
                Request::List(prefix, after, limit) => {
                    // This is the first request of a pass.
                    if prefix == "log/" && after.is_empty() && *limit < 1000 {
                        counted.passes.fetch_add(1, Ordering::SeqCst);
                    }
                    prefix
                }
                Request::Read(name, range) => {
                    counted.header_reads.fetch_add(usize::from(range.end > 1), Ordering::SeqCst);
                    name
                }
                other => panic!("a pass has changed the bucket: {other:?}"),
            };
            if counted.refused.lock().unwrap().as_ref().is_some_and(|prefix| name.starts_with(prefix)) {
                return refused();
            }
            request.send(store)
        });
        (Backup::to(bucket).plain(true).rpo(SECOND).claim_wait(PATIENCE).drill(SECOND), requests)
    }

    fn create_watched(&self, commits: u64) -> (Volume, Arc<Requests>) {
        let (backup, requests) = self.watchful_backup();
        let volume = Volume::create(self.dir("a"), &self.options().idle_after(HOUR).backup(backup)).unwrap();
        for number in 1..=commits {
            write_shipped(&volume, number);
        }
        (volume, requests)
    }

    fn stored_finding(&self) -> Option<String> {
        let health = Volume::open_read_only(self.dir("a"), &self.options()).unwrap().health();
        health.condition(ConditionKind::VerifyFailed).map(|condition| condition.cause.to_string())
    }

    /// The names of the log objects that begin with `prefix`, newest first.
    fn log_objects(&self, prefix: &str) -> Vec<String> {
        self.store.with_objects(|all| {
            let found = all.iter().filter(|(name, bytes)| name.starts_with(prefix) && bytes.starts_with(b"QUORPIEC"));
            found.map(|(name, _)| name.clone()).collect()
        })
    }

    /// Changes the bucket until the volume reports it, and undoes that until the report ends. Returns the report.
    fn report_of(&self, volume: &Volume, name: &str, change: impl Fn(&[u8]) -> Option<Vec<u8>>) -> String {
        let bytes = self.store.with_objects(|all| {
            let bytes = all.remove(name).unwrap();
            all.extend(change(&bytes).map(|changed| (name.to_string(), changed)));
            bytes
        });
        until(|| finding(volume).is_some());
        let cause = finding(volume).unwrap();
        self.store.with_objects(|all| all.insert(name.into(), bytes));
        until(|| finding(volume).is_none());
        cause
    }
}

fn finding(volume: &Volume) -> Option<String> {
    volume.health().condition(ConditionKind::VerifyFailed).map(|condition| condition.cause.to_string())
}

#[test]
fn a_log_object_that_is_lost_after_it_was_checked_is_reported_until_it_is_back() {
    let site = Site::new(1);
    let (volume, requests) = site.create_watched(20);
    requests.await_pass();
    assert_eq!(finding(&volume), None);
    let names = site.log_objects("log/");
    for name in [&names[10], &names[names.len() - 1]] {
        let cause = site.report_of(&volume, name, |_| None);
        assert!(cause.contains(name), "{cause}");
    }
}

#[test]
fn a_truncated_log_object_and_a_lost_claim_are_reported() {
    let site = Site::new(2);
    let (volume, _) = site.create_watched(20);
    let cause = site.report_of(&volume, &site.log_objects("log/")[10], |bytes| Some(bytes[..bytes.len() - 1].to_vec()));
    assert!(cause.contains("its length is wrong"), "{cause}");
    let cause = site.report_of(&volume, "claim/fffffffffffffffe", |_| None);
    assert!(cause.contains("claim/"), "{cause}");
}

#[test]
fn a_loss_in_the_backup_of_a_fork_is_reported_by_its_parent() {
    let site = Site::new(3);
    let (volume, _) = site.create_watched(1);
    volume.create_fork("trial", None).unwrap();
    until(|| site.archive().forks().is_ok_and(|forks| forks == ["trial"]));
    let name = site.log_objects("forks/").pop().unwrap();
    let cause = site.report_of(&volume, &name, |_| None);
    assert!(cause.contains("trial"), "{cause}");

    site.store.with_objects(|all| all.remove(&name));
    until(|| finding(&volume).is_some());
    let place = quorate::Placement::from(site.dir("a")).fork("trial").unwrap();
    let of_fork = Volume::open_read_only(place, &site.options()).unwrap().health();
    assert!(of_fork.condition(ConditionKind::VerifyFailed).is_some(), "{:?}", of_fork.conditions);
}

#[test]
fn an_idle_backup_reports_a_bucket_that_was_emptied() {
    let site = Site::new(4);
    let (volume, requests) = site.create_watched(3);
    until(|| site.store.with_objects(|all| all.keys().any(|name| name.ends_with(".end"))));
    requests.await_pass();
    site.store.with_objects(|all| all.clear());
    until(|| finding(&volume).is_some());
}

#[test]
fn headers_are_read_once_and_an_unavailable_bucket_changes_no_finding() {
    let site = Site::new(5);
    let (volume, requests) = site.create_watched(200);
    until(|| requests.header_reads.load(Ordering::SeqCst) >= 200);
    // A commit can take more than one object, so the first pass may not be over yet.
    requests.await_pass();
    let before = requests.header_reads.load(Ordering::SeqCst);
    requests.await_pass();
    assert!(requests.header_reads.load(Ordering::SeqCst) < before + 100);
    *requests.refused.lock().unwrap() = Some(String::new());
    requests.await_pass();
    assert_eq!(finding(&volume), None);
}

#[test]
fn an_object_or_a_listing_that_the_bucket_refuses_is_reported_until_it_can_be_read() {
    let site = Site::new(8);
    let (volume, requests) = site.create_watched(8);
    requests.await_pass();
    let names = site.log_objects("log/");
    for name in [&names[names.len() - 1], &names[4], "line/"] {
        *requests.refused.lock().unwrap() = Some(name.into());
        until(|| finding(&volume).is_some());
        let cause = finding(&volume).unwrap();
        assert!(cause.contains("cannot be checked") && cause.contains(name), "{cause}");
        *requests.refused.lock().unwrap() = None;
        until(|| finding(&volume).is_none());
    }
}

#[test]
fn a_one_time_backup_finds_a_loss_and_does_not_read_the_headers_that_the_last_one_has_read() {
    let site = Site::new(9);
    site.create_watched(1000).0.close().unwrap();
    let (backup, requests) = site.watchful_backup();
    let backup = backup.drill(HOUR).final_check(FinalCheck::Always);
    site.ship("a", &backup).unwrap();
    let before = requests.header_reads.load(Ordering::SeqCst);
    site.ship("a", &backup).unwrap();
    assert!((1..30).contains(&(requests.header_reads.load(Ordering::SeqCst) - before)));
    assert_eq!(site.stored_finding(), None);
    let name = &site.log_objects("log/")[500];
    site.store.with_objects(|all| all.remove(name));
    site.ship("a", &backup).unwrap();
    assert!(site.stored_finding().unwrap().contains(name));
}

#[test]
fn programs_that_close_the_volume_at_once_find_a_loss() {
    let site = Site::new(10);
    site.create_watched(20).0.close().unwrap();
    let name = &site.log_objects("log/")[10];
    site.store.with_objects(|all| all.remove(name));
    let options = site.options().backup(site.watchful_backup().0.drill(HOUR));
    until(|| {
        Volume::open(site.dir("a"), &options).unwrap().close().unwrap();
        site.stored_finding().is_some()
    });
}

#[test]
fn a_pass_that_hangs_does_not_fail_a_close_and_is_reported_after_a_day() {
    let site = Site::new(11);
    site.create_watched(3).0.close().unwrap();
    let (backup, requests) = site.watchful_backup();
    let options = site.options().backup(backup.clone()).stall_max(4 * SECOND);
    requests.are_held.store(true, Ordering::SeqCst);
    for (hours_ago, is_reported) in [(23, false), (25, true)] {
        let time = std::time::UNIX_EPOCH.elapsed().unwrap().as_secs() - hours_ago * 3600;
        crate::common::metadata::set(
            site.dir("a"),
            "backup-inventory",
            &[time, 300, time].map(u64::to_le_bytes).concat(),
        );
        Volume::open(site.dir("a"), &options).unwrap().close().unwrap();
        assert_eq!(site.stored_finding().is_some(), is_reported);
    }
    requests.are_held.store(false, Ordering::SeqCst);
    site.ship("a", &backup.final_check(FinalCheck::Always)).unwrap();
    assert_eq!(site.stored_finding(), None);
}

#[test]
fn a_complete_listing_does_not_clear_a_failed_verification() {
    let site = Site::new(6);
    let (volume, requests) = site.create_watched(3);
    quorate::backup::record_verify(site.dir("a"), &site.options(), Some("a record is damaged")).unwrap();
    requests.await_pass();
    assert!(finding(&volume).unwrap().contains("a record is damaged"));
}

#[test]
fn pruned_objects_are_not_reported() {
    let site = Site::new(7);
    let (backup, requests) = site.watchful_backup();
    let options = site.options().backup(backup.keep(SECOND));
    let volume = Volume::create(site.dir("a"), &options).unwrap();
    let mut round = 0;
    until(|| {
        round += 1;
        fill(&volume, 1, round as u8);
        write_shipped(&volume, round);
        site.store.calls().removes > 4 && requests.passes.load(Ordering::SeqCst) > 5
    });
    assert_eq!(finding(&volume), None);
    assert!(!site.has_event(|event| *event == Event::ConditionBegan { kind: ConditionKind::VerifyFailed }));
}
