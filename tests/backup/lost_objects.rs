//! A running backup notices objects that its bucket has lost.

use super::tap::{Request, refused, tap};
use super::*;
use quorate::ConditionKind;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

/// The requests of the thread that looks for lost objects.
#[derive(Default)]
struct Requests {
    passes: AtomicUsize,
    reads: AtomicUsize,
    are_refused: AtomicBool,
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
            match &request {
                Request::List(prefix, after, _) if prefix == "line/" && after.is_empty() => {
                    counted.passes.fetch_add(1, Ordering::SeqCst);
                    if counted.are_refused.load(Ordering::SeqCst) {
                        return refused();
                    }
                }
                Request::Read(..) => drop(counted.reads.fetch_add(1, Ordering::SeqCst)),
                _ => (),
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
    until(|| requests.reads.load(Ordering::SeqCst) >= 200);
    let before = requests.reads.load(Ordering::SeqCst);
    requests.await_pass();
    assert!(requests.reads.load(Ordering::SeqCst) < before + 100);
    requests.are_refused.store(true, Ordering::SeqCst);
    requests.await_pass();
    assert_eq!(finding(&volume), None);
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
