//! One volume and its backup: restores, lag, retention, gaps, and mending.

use super::tap::{Request, tap};
use super::*;
use crate::common::let_time_pass;
use quorate::backup::{Audit, Late};
use quorate::sim::StoreFaults;
use quorate::{Action, CloseError, Keys, OpenError, Point, ReadError, Secret, WriteError};
use std::time::SystemTime;

const AWAY: StoreFaults =
    StoreFaults { refused: 100, unanswered: 0, late: 0, delay: Duration::ZERO, ignores_conditions: false };

#[test]
fn every_commit_is_read_and_restored_across_rewinds_reopens_and_take_overs() {
    let site = Site::new(1);
    let (mut volume, mut states) = (site.create("a"), Vec::new());
    let mut commit = |volume: &Volume, n: u64| states.push((super::commit(volume, n).lsn(), SystemTime::now(), n));
    commit(&volume, 1);
    volume.snapshot("one").unwrap();
    commit(&volume, 2);
    fill(&volume, 3, 0);
    commit(&volume, 3);
    volume.backtrack("one").unwrap();
    let rewound = volume.view().lsn();
    commit(&volume, 4);
    volume.close().unwrap();
    volume = site.open("a", site.backup());
    commit(&volume, 5);
    let heir = Volume::take_over(site.dir("a"), &site.options().backup(site.backup())).unwrap();
    drop(volume);
    commit(&heir, 6);
    heir.close().unwrap();

    assert_eq!((site.number_at(rewound).unwrap(), site.number_at("one").unwrap()), (1, 1));
    for (lsn, time, n) in states {
        assert_eq!((site.number_at(lsn).unwrap(), site.number_at(time).unwrap()), (n, n));
        let at = site.dir(&format!("restored {n}"));
        let restored = site.archive().restore(Some(lsn.into()), &at).unwrap();
        assert_eq!((number(&restored.view()), restored.read(PageId(1)).is_ok()), (n, n == 3));
        write(&restored, 100);
        assert!(restored.wait_repaired(PATIENCE));
        restored.close().unwrap();
        check_whole(at);
    }
    let too_early = site.number_at(SystemTime::now() - 3600 * SECOND).unwrap_err();
    assert!(
        matches!(&too_early, BackupError::NotKept(text) if text.contains("it covers the states from LSN")),
        "{too_early}"
    );
    assert!(matches!(site.number_at(Lsn(1 << 50)), Err(BackupError::NotKept(_))));
    assert!(site.archive().verify(true).unwrap().pieces >= 2);
}

#[test]
fn a_restore_opens_before_its_pages_have_come_and_goes_on_after_a_close() {
    let site = Site::new(2);
    let volume = site.create("a");
    fill(&volume, 40, 0);
    volume.close().unwrap();

    // One page of the bucket costs no download of the volume.
    let before = site.store.calls().bytes_out;
    assert!(site.archive().view(None).unwrap().read(PageId(7)).unwrap()[..] == contents(7, 0));
    assert!(site.store.calls().bytes_out - before < 12 << 20);

    let options = site.options().whole_max(Duration::ZERO).upstream(site.store.bucket());
    let restored =
        Archive::open(site.store.bucket(), &options).unwrap().start_early(true).restore(None, site.dir("b")).unwrap();
    restored.pause_repair(true);
    // Without this word in its lock, repair would wait ten seconds for writes of an earlier process.
    let mut files = std::fs::read_dir(site.dir("b").join("az-0")).unwrap().map(|file| file.unwrap().path());
    assert!(files.any(|file| std::fs::read_to_string(file).is_ok_and(|text| text.contains("quiet"))));
    check_filled(&restored.view(), 40, 0);
    write(&restored, 9);
    assert!(restored.health().upstream.is_some_and(|upstream| !upstream.follows));
    restored.close().unwrap();

    let reader = Volume::open_read_only(site.dir("b"), &options).unwrap();
    check_filled(&reader.view(), 40, 0);
    let without = Volume::open_read_only(site.dir("b"), &site.options()).map(drop);
    assert!(matches!(without, Err(quorate::OpenError::Read(ReadError::Backup(RemoteError::Url(_))))), "{without:?}");

    let restored = Volume::open(site.dir("b"), &options).unwrap();
    assert!(restored.wait_repaired(PATIENCE) && restored.health().upstream.is_none());
    restored.close().unwrap();
    site.store.with_objects(|objects| objects.clear());
    check_whole(site.dir("b"));
    let restored = site.open("b", None);
    check_filled(&restored.view(), 40, 0);
    assert_eq!((number(&restored.view()), restored.health().upstream), (9, None));
}

#[test]
fn a_lone_commit_costs_one_create_and_two_reads_and_an_idle_volume_a_read_in_each_rpo() {
    let site = Site::new(3);
    let volume = Volume::create(
        site.dir("a"),
        &site.options().idle_after(3600 * SECOND).backup(site.counted_backup().rpo(3600 * SECOND)),
    )
    .unwrap();
    let begun = Instant::now();
    write_shipped(&volume, 0);
    let before = site.store.calls();
    (1..=50).for_each(|n| _ = write_shipped(&volume, n));
    let after = site.store.calls();
    assert_eq!((after.creates - before.creates, after.lists - before.lists), (50, 0));
    // An upload after a pause of a second has a third read.
    assert!((100..=100 + begun.elapsed().as_secs()).contains(&(after.reads - before.reads)), "{after:?}");
    assert!(after.bytes_in - before.bytes_in < 50 * 500, "{after:?}");
    volume.close().unwrap();

    let volume = site.open("a", site.counted_backup().rpo(SECOND));
    write_shipped(&volume, 51);
    // The witness behind the last piece is the last upload.
    until(|| volume.health().backup.unwrap().bytes_left == 0);
    let mut last = (site.store.calls(), Instant::now());
    until(|| {
        let now = site.store.calls();
        let is_idle = now.reads - last.0.reads <= last.1.elapsed().as_secs() + 1
            && (now.creates, now.lists, now.removes) == (last.0.creates, last.0.lists, last.0.removes);
        last = if is_idle { last } else { (now, Instant::now()) };
        last.1.elapsed() > 4 * SECOND
    });
    assert_eq!(volume.health().backup.unwrap().lag, Duration::ZERO);
}

#[test]
fn a_late_backup_is_told_and_catches_up() {
    let site = Site::new(4);
    let volume = site.create("a");
    write_shipped(&volume, 1);
    site.store.set_faults(AWAY);
    let commit = commit(&volume, 2);
    until(|| site.has_event(|event| matches!(event, Event::BackupLate { .. })));
    until(|| volume.health().backup.unwrap().lag >= SECOND);
    assert!(matches!(commit.wait_shipped(SECOND / 10), Err(WriteError::NotShipped(RemoteError::Late { .. }))));
    assert!(volume.health().prometheus().contains("\nquorate_backup_lag_seconds "));
    let outside = Volume::open_read_only(site.dir("a"), &site.options()).unwrap().health().backup.unwrap();
    assert!(outside.lag >= SECOND && outside.bytes_left > 0, "{outside:?}");
    write(&volume, 3);
    site.store.set_faults(StoreFaults::default());
    // Nobody asks for this commit.
    until(|| volume.health().backup.unwrap().lag.is_zero());
    until(|| site.has_event(|event| matches!(event, Event::BackupCaughtUp { .. })));
    assert_eq!(number(&site.archive().view(None).unwrap()), 3);
}

#[test]
fn commits_wait_for_a_late_backup_if_that_is_chosen() {
    let site = Site::new(5);
    site.create("a").close().unwrap();
    let volume =
        Volume::open(site.dir("a"), &site.options().stall_max(3 * SECOND).backup(site.backup().late(Late::Hold)))
            .unwrap();
    site.store.set_faults(AWAY);
    write(&volume, 1);
    until(|| volume.health().backup.unwrap().lag > SECOND);
    let mut mtr = volume.begin();
    mtr.patch(PageId::ROOT, 0, &[2]);
    assert!(matches!(mtr.commit(), Err(WriteError::Backup(RemoteError::Late { .. }))));
    assert!(matches!(volume.close(), Err(CloseError::NotShipped(_))));
    site.store.set_faults(StoreFaults::default());
    let volume = site.open("a", site.backup().late(Late::Hold));
    assert_eq!(number(&volume.view()), 1);
    write_shipped(&volume, 3);
}

/// Writes all pages again, and frees the log before.
fn churn(volume: &Volume, round: u8) -> Lsn {
    let lsn = fill(volume, 9, round);
    assert!(volume.compact(PATIENCE));
    lsn
}

#[test]
fn log_is_kept_for_a_backup_that_does_not_run_and_beyond_the_limit_a_gap_is_told() {
    let site = Site::new(6);
    let volume = Volume::create(site.dir("a"), &site.options()).unwrap();
    let first = fill(&volume, 9, 0);
    site.ship("a", &site.backup()).unwrap();
    let held = [1, 2, 3].map(|round| churn(&volume, round));
    site.ship("a", &site.backup().hold(1 << 20)).unwrap();
    held.iter()
        .zip(1..)
        .for_each(|(lsn, round)| check_filled(&site.archive().view(Some((*lsn).into())).unwrap(), 9, round));

    let (lost, time) = (churn(&volume, 4), SystemTime::now());
    let last = [5, 6, 7].map(|round| churn(&volume, round))[2];
    volume.close().unwrap();
    site.ship("a", &site.backup()).unwrap();
    assert!(site.has_event(|event| matches!(event, Event::BackupHoldEnded { .. })));
    assert!(site.has_event(|event| matches!(event, Event::BackupGap { .. })));
    let archive = site.archive();
    for point in [Point::from(lost), time.into()] {
        assert!(matches!(archive.view(Some(point)), Err(BackupError::NotKept(text)) if text.contains("gap")));
    }
    check_filled(&archive.view(Some(first.into())).unwrap(), 9, 0);
    check_filled(&archive.view(None).unwrap(), 9, 7);
    assert!(archive.status().unwrap().unbroken_from > last.min(lost) && archive.verify(true).is_ok());
    assert!(quorate::backup::stop(site.dir("a"), &site.options().backup(site.backup())).unwrap());
    assert!(site.open("a", None).health().backup.is_none());
}

#[test]
fn old_states_are_deleted_and_snapshots_keep_theirs() {
    let site = Site::new(7);
    let volume = Volume::create(site.dir("a"), &site.options()).unwrap();
    fill(&volume, 9, 0);
    volume.snapshot("first").unwrap();
    let mut old = Vec::new();
    for round in 1..=6 {
        old.push(churn(&volume, round));
        site.ship("a", &site.backup()).unwrap();
    }
    assert!(volume.compact(PATIENCE));
    site.ship("a", &site.backup()).unwrap();
    let before = site.bytes_stored();
    check_filled(&site.archive().view(Some(old[1].into())).unwrap(), 9, 2);
    site.pass(3 * SECOND);
    write(&volume, 5);
    site.ship("a", &site.backup().keep(SECOND)).unwrap();

    assert!(site.bytes_stored() < before - (16 << 20), "{} of {before}", site.bytes_stored());
    let archive = site.archive();
    assert!(matches!(archive.view(Some(old[1].into())), Err(BackupError::NotKept(_))));
    archive.verify(true).unwrap();
    for (name, at, round) in [("newest", None, 6), ("snapshot", Some("first".into()), 0)] {
        check_filled(&archive.view(at.clone()).unwrap(), 9, round);
        let restored = archive.restore(at, site.dir(name)).unwrap();
        assert!(restored.wait_repaired(PATIENCE));
        check_filled(&restored.view(), 9, round);
        restored.close().unwrap();
        check_whole(site.dir(name));
    }
}

#[test]
fn the_bucket_mends_what_all_six_slots_have_lost() {
    use std::os::unix::fs::FileExt;
    let site = Site::new(8);
    let volume = site.create("a");
    fill(&volume, 3, 0);
    volume.close().unwrap();
    for slot in 0..6 {
        let segment = site.dir("a").join(format!("az-{}/slot-{slot}/seg-00000000", slot / 2));
        std::fs::File::options().write(true).open(segment).unwrap().write_all_at(&[0xAB; 600_000], 500_000).unwrap();
    }
    let without = Volume::open_read_only(site.dir("a"), &site.options()).unwrap().view();
    assert!(matches!(without.read(PageId(186)), Err(ReadError::Lost { .. })));
    let volume = site.open("a", site.backup());
    check_filled(&volume.view(), 3, 0);
    volume.scrub();
    assert!(volume.wait_repaired(PATIENCE));
    volume.close().unwrap();
    check_whole(site.dir("a"));
}

#[test]
fn a_drill_runs_by_itself_and_leaves_its_proof() {
    let site = Site::new(9);
    let volume = Volume::create(site.dir("a"), &site.options().backup(site.backup().drill(SECOND))).unwrap();
    fill(&volume, 1, 0);
    let mut n = 0;
    until(|| {
        n += 1;
        write_shipped(&volume, n);
        let_time_pass(SECOND / 10);
        volume.health().backup.unwrap().proved.is_some()
    });
    until(|| site.has_event(|event| matches!(event, Event::BackupDrilled { passed: true, .. })));
    assert!(site.archive().status().unwrap().proved.is_some());
    let view = volume.view();
    write_shipped(&volume, 0);
    assert_eq!(site.archive().drill(Some(&view)).unwrap(), 257);
    // Another volume with as long a log has other pages.
    let other = Volume::create(site.dir("b"), &site.options()).unwrap();
    fill(&other, 1, 2);
    assert!(matches!(site.archive().drill(Some(&other.view())), Err(BackupError::Differs { .. })));
}

#[test]
fn objects_of_an_encrypted_volume_are_sealed_and_plain_pages_stay_here() {
    const TEXT: &[u8] = b"a text that no thief may read";
    let site = Site::new(10);
    let key = |byte| site.options().keys(Keys::secret(Secret::new(&[byte; 32])));
    let strict = site.backup().plain(false);
    let refused = Volume::create(site.dir("plain"), &site.options().backup(strict.clone()));
    assert!(matches!(refused, Err(OpenError::Backup(RemoteError::Plain { .. }))));
    let volume = Volume::create(site.dir("plain"), &site.options()).unwrap();
    common::patch(&volume, PageId::ROOT, 100, TEXT);
    assert!(matches!(remote(site.ship("plain", &strict)), RemoteError::Plain { .. }));
    volume.rekey(Keys::secret(Secret::new(&[1; 32]))).unwrap();
    let other = Backup::to(SimulatedStore::new(0).bucket());
    assert!(matches!(
        remote(quorate::backup::ship(site.dir("plain"), &other, &key(1), || true)),
        RemoteError::Plain { .. }
    ));
    assert_eq!(site.store.calls().creates, 0);

    let volume = Volume::create(site.dir("a"), &key(1).backup(strict)).unwrap();
    common::patch(&volume, PageId::ROOT, 100, TEXT);
    let (old, time) = (commit(&volume, 1).lsn(), SystemTime::now());
    volume.snapshot(str::from_utf8(TEXT).unwrap()).unwrap();
    volume.rekey(Keys::secret(Secret::new(&[2; 32]))).unwrap();
    write(&volume, 2);
    volume.close().unwrap();
    site.store.with_objects(|all| assert!(!all.values().any(|bytes| bytes.windows(TEXT.len()).any(|w| w == TEXT))));

    let open = |options| Archive::open(site.store.bucket(), &options).unwrap();
    assert!(site.archive().verify(true).is_ok() && site.archive().status().unwrap().encrypted);
    for options in [site.options(), key(1), key(3)] {
        assert!(matches!(open(options).restore(None, site.dir("refused")), Err(BackupError::Key(_))));
    }
    assert_eq!(std::fs::read_dir(site.dir("refused")).unwrap().count(), 0);
    // The newest key opens the states from before it, and so does the key of their time.
    assert_eq!(number(&open(key(1)).view(Some(old.into())).unwrap()), 1);
    open(key(2)).restore(Some(time.into()), site.dir("b")).unwrap().close().unwrap();
    assert_eq!(number(&Volume::open(site.dir("b"), &key(2)).unwrap().view()), 1);
}

#[test]
fn the_audit_trail_has_each_action_and_the_backup_shows_a_cut() {
    let site = Site::new(11);
    let path = site.root.path().join("audit");
    let audit = Audit::open(&path).unwrap();
    let key = |byte| Keys::secret(Secret::new(&[byte; 32]));
    let options = site.options().audit(audit.clone()).keys(key(1));
    let volume = Volume::create(site.dir("a"), &options.clone().backup(site.backup())).unwrap();
    volume.snapshot("a \"name\"").unwrap();
    volume.backtrack("a \"name\"").unwrap();
    volume.view().clone_to(site.dir("clone"), &site.options()).unwrap().close().unwrap();
    volume.rekey(key(1)).unwrap();
    write(&volume, 1);
    volume.close().unwrap();
    let seen = site.archive().status().unwrap().audit;
    Volume::open(site.dir("a"), &options.clone().keys(key(2))).unwrap_err();
    Archive::open(site.store.bucket(), &options).unwrap().restore(None, site.dir("b")).unwrap();

    let text = std::fs::read_to_string(&path).unwrap();
    let lines: Vec<serde_json::Value> = text.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    let actions: Vec<_> = lines.iter().map(|line| line["action"].as_str().unwrap()).collect();
    let all =
        ["KeyChanged", "Opened", "KeyUsed", "Snapshot", "Rewound", "Cloned", "KeyChanged", "KeyRefused", "Restored"];
    assert_eq!((actions, &lines[3]["subject"]), (all.into(), &"a \"name\"".into()));
    assert!(site.has_event(|e| matches!(e, Event::Audited { action: Action::KeyRefused, succeeded: false, .. })));
    assert_eq!(audit.verify(seen).unwrap(), 9);
    std::fs::write(&path, text.replace("Rewound", "Opened")).unwrap();
    assert!(audit.verify(None).unwrap_err().to_string().contains("line 6"));
    std::fs::write(&path, text.split_inclusive('\n').take(4).collect::<String>()).unwrap();
    assert!(audit.verify(None).is_ok() && audit.verify(seen).is_err());
}

#[test]
fn the_first_upload_can_be_restored_although_a_commit_overtakes_it() {
    let site = Site::new(1);
    let volume = Arc::new(site.create_without_backup("a"));
    write(&volume, 1);
    let writer = Mutex::new(Some(volume.clone()));
    let bucket = tap(&site.store, move |request, store| {
        if matches!(&request, Request::Create(name, _) if name.starts_with("claim/"))
            && let Some(volume) = writer.lock().unwrap().take()
        {
            write(&volume, 2);
        }
        request.send(store)
    });
    let backup = Backup::to(bucket).plain(true).rpo(HOUR);
    let has_state = || volume.health().backup.is_some_and(|backup| backup.shipped > Lsn(0));
    let begun = Instant::now();
    let is_late = || begun.elapsed() > PATIENCE;
    quorate::backup::ship(site.dir("a"), &backup, &site.options(), || has_state() || is_late()).unwrap();
    assert!(!is_late(), "the first state waited for the RPO");
    assert_eq!(number(&site.archive().view(None).unwrap()), 2);
}
