//! The conditions of backups, restores, standbys and members in the library, and their events.

use super::tap::{Request, refused, tap};
use super::*;
use quorate::ConditionKind;
use quorate::backup::Bucket;
use std::sync::atomic::{AtomicBool, Ordering};

fn holds(volume: &Volume, kind: ConditionKind) -> bool {
    volume.health().condition(kind).is_some()
}

/// A bucket whose requests in one thread of the library wait for the flag, and then panic.
fn with_bug(site: &Site, thread: &'static str) -> (Bucket, Arc<AtomicBool>) {
    let has_bug = Arc::new(AtomicBool::new(false));
    let flag = has_bug.clone();
    let bucket = tap(&site.store, move |request, store| {
        if std::thread::current().name() == Some(thread) {
            until(|| flag.load(Ordering::SeqCst));
            panic!("a seeded panic");
        }
        request.send(store)
    });
    (bucket, has_bug)
}

/// A closed volume with a backup, most of whose log lies below its last checkpoint.
fn with_old_log(site: &Site) {
    let volume = site.create("a");
    fill(&volume, 3, 1);
    volume.snapshot("a checkpoint").unwrap();
    volume.close().unwrap();
}

#[test]
fn an_idle_writer_tells_when_a_condition_begins_and_ends() {
    let site = Site::new(90);
    site.create("a").close().unwrap();
    let volume = site.open("a", None);
    write(&volume, 1);
    let kind = ConditionKind::BackupLate;
    until(|| site.has_event(|event| *event == Event::ConditionBegan { kind }));
    let since = volume.health().condition(kind).unwrap().since;
    let reader = Volume::open_read_only(site.dir("a"), &Options::default()).unwrap();
    let apart = since.duration_since(reader.health().condition(kind).unwrap().since).unwrap();
    assert!(apart < Duration::from_micros(1), "{apart:?}");
    site.ship("a", &site.backup()).unwrap();
    until(|| site.has_event(|event| *event == Event::ConditionEnded { kind }));
}

#[test]
fn a_failed_drill_of_a_running_backup_outlives_its_process() {
    let site = Site::new(91);
    let fails_drills = tap(&site.store, |request, store| match std::thread::current().name() {
        Some("quorate-drill") => refused(),
        _ => request.send(store),
    });
    let backup = |bucket| Backup::to(bucket).plain(true).rpo(SECOND).drill(Duration::ZERO);
    let commit_until = |volume: &Volume, has_failed: bool| {
        until(|| {
            write_shipped(volume, number(&volume.view()) + 1);
            holds(volume, ConditionKind::DrillFailed) == has_failed
        });
    };
    let volume = Volume::create(site.dir("a"), &site.options().backup(backup(fails_drills))).unwrap();
    commit_until(&volume, true);
    volume.close().unwrap();
    assert!(holds(&site.open("a", None), ConditionKind::DrillFailed));
    commit_until(&site.open("a", backup(site.store.bucket())), false);
}

#[test]
fn a_restore_without_its_bucket_is_seen_by_a_reader() {
    let site = Site::new(92);
    with_old_log(&site);
    let is_away = Arc::new(AtomicBool::new(true));
    let flag = is_away.clone();
    let bucket = tap(&site.store, move |request, store| {
        let is_fetch = matches!(request, Request::Read(..)) && std::thread::current().name() == Some("quorate-fetch");
        if is_fetch && flag.load(Ordering::SeqCst) { refused() } else { request.send(store) }
    });
    let volume =
        Archive::open(bucket, &site.options()).unwrap().start_early(true).restore(None, site.dir("b")).unwrap();
    let reader = Volume::open_read_only(site.dir("b"), &Options::default()).unwrap();
    until(|| reader.health().condition(ConditionKind::RestoreFailing).is_some());
    assert!(holds(&volume, ConditionKind::RestoreIncomplete));
    is_away.store(false, Ordering::SeqCst);
    until(|| volume.health().conditions.is_empty());
}

#[test]
fn a_standby_notices_that_its_bucket_was_emptied() {
    let site = Site::new(93);
    site.create("a").close().unwrap();
    let standby = Volume::follow(site.dir("b"), site.store.bucket(), &site.options()).unwrap();
    assert!(standby.wait(PATIENCE, |health| health.level.is_some() && health.conditions.is_empty()));
    let objects = site.store.with_objects(std::mem::take);
    let kind = ConditionKind::StandbyFailing;
    until(|| site.has_event(|event| *event == Event::ConditionBegan { kind }));
    assert!(standby.health().conditions.iter().any(|condition| condition.kind() == Some(kind)));
    site.store.with_objects(|all| *all = objects);
    until(|| site.has_event(|event| *event == Event::ConditionEnded { kind }));
}

#[test]
fn a_panic_of_a_standby_ends_the_wait_for_it() {
    if !common::in_own_process(a_panic_of_a_standby_ends_the_wait_for_it) {
        return;
    }
    let site = Site::new(94);
    site.create("a").close().unwrap();
    let (bucket, has_bug) = with_bug(&site, "quorate-standby");
    let standby = Volume::follow(site.dir("b"), bucket, &site.options()).unwrap();
    has_bug.store(true, Ordering::SeqCst);
    assert!(standby.wait(PATIENCE, |health| health.stopped));
    let names: Vec<String> = standby.health().conditions.into_iter().map(|condition| condition.name).collect();
    assert_eq!(names, ["thread_panicked", "standby_stopped"]);
}

#[test]
fn a_panic_of_a_restore_ends_the_wait_for_it_and_reaches_other_processes() {
    if !common::in_own_process(a_panic_of_a_restore_ends_the_wait_for_it_and_reaches_other_processes) {
        return;
    }
    let site = Site::new(95);
    with_old_log(&site);
    let (bucket, has_bug) = with_bug(&site, "quorate-fetch");
    let volume =
        Archive::open(bucket, &site.options()).unwrap().start_early(true).restore(None, site.dir("b")).unwrap();
    has_bug.store(true, Ordering::SeqCst);
    assert!(!volume.wait_repaired(Duration::MAX));
    until(|| site.has_event(|event| *event == Event::ConditionBegan { kind: ConditionKind::ThreadPanicked }));
    #[cfg(feature = "cli")]
    {
        let check = crate::command::run(&["info", crate::command::text(&site.dir("b")), "--check"]);
        assert!(check.code == 2 && check.out.contains("quorate-fetch") && check.out.contains("a seeded panic"));
        // The next process finishes the restore, from a copy of the bucket that has a URL.
        drop(volume);
        let [b, copy] = ["b", "copy"].map(|name| site.dir(name).display().to_string());
        let url = format!("file://{copy}");
        for (name, bytes) in site.store.with_objects(|all| all.clone()) {
            let file = site.dir("copy").join(name);
            std::fs::create_dir_all(file.parent().unwrap()).and_then(|()| std::fs::write(&file, bytes)).unwrap();
        }
        assert!(crate::command::run(&["verify", &b]).err.contains("has no URL"));
        for args in [&["repair", &b, "--upstream", &url][..], &["verify", &b], &["info", &b, "--check"]] {
            crate::command::ok(args);
        }
    }
}

#[test]
fn a_member_that_is_locked_out_is_a_condition_there_and_in_the_writer() {
    let [of_writer, of_member] = [96, 97].map(Site::new);
    let key = |byte| quorate::Keys::secret(quorate::Secret::new(&[byte; 32]));
    let volume = Volume::create(of_writer.dir("a"), &of_writer.options().keys(key(1))).unwrap();
    let member = Volume::join(of_writer.dir("a"), &of_member.options().keys(key(1))).unwrap();
    member.view_fresh(PATIENCE).unwrap();
    volume.rekey(key(2)).unwrap();
    write(&volume, 1);
    let kind = ConditionKind::MemberStuck;
    for site in [&of_writer, &of_member] {
        until(|| site.has_event(|event| *event == Event::ConditionBegan { kind }));
    }
    let names_cause = |all: Vec<quorate::Condition>| all.iter().any(|c| c.cause.contains("does not open the volume"));
    until(|| names_cause(member.health().conditions) && names_cause(volume.health().conditions));
    member.leave().unwrap();
    until(|| of_writer.has_event(|event| *event == Event::ConditionEnded { kind }));
}
