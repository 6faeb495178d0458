//! Volumes that follow a bucket: their readers, promotion, the switch, and the way back.

use super::tap::{refused, tap};
use super::*;
use quorate::backup::Standby;
use quorate::{Keys, OpenError, Secret, Store, Table, WriteError};
use std::sync::atomic::{AtomicBool, Ordering};

impl Site {
    /// Makes a volume a standby although it has commits of its own.
    fn follow_and_discard(&self, name: &str) -> Standby {
        let follow = |options| Volume::follow(self.dir(name), self.store.bucket(), &options);
        assert!(matches!(remote(follow(self.options())), RemoteError::WouldDiscard { .. }));
        follow(self.options().destroy(true)).unwrap()
    }

    fn follow(&self, name: &str) -> Standby {
        Volume::follow(self.dir(name), self.store.bucket(), &self.options()).unwrap()
    }

    fn read(&self, name: &str) -> View {
        Volume::open_read_only(self.dir(name), &self.options()).unwrap().view()
    }
}

fn reach(standby: &Standby, lsn: Lsn) {
    assert!(standby.wait(PATIENCE, |health| health.lsn >= lsn && health.bytes_left == 0), "{:?}", standby.health());
}

#[test]
fn ten_standbys_follow_one_bucket_and_each_has_readers_of_its_own() {
    const NUMBERS: Table<u64, u64> = Table::new("numbers");
    let site = Site::new(40);
    let key = site.options().keys(Keys::secret(Secret::new(&[1; 32])));
    let options = key.clone().backup(site.backup().plain(false));
    let mut store = Store::create(site.dir("a"), &options).unwrap();
    store.insert(NUMBERS, 0, 0).unwrap().wait_shipped(PATIENCE).unwrap();
    // The standbys have no key, and their readers do.
    let far: Vec<_> =
        (0..10).map(|i| (site.follow(&i.to_string()), Store::join(site.dir(&i.to_string()), &key).unwrap())).collect();
    for n in 1..=3 {
        let commit = store.insert(NUMBERS, 0, n).unwrap();
        commit.wait_shipped(PATIENCE).unwrap();
        for (_, member) in &far {
            let read = member.read_at_least(commit.lsn(), PATIENCE).unwrap();
            assert_eq!(read.table(NUMBERS).unwrap().get(0).unwrap().unwrap().value(), n);
        }
        store.close().unwrap();
        store = Store::open(site.dir("a"), &options).unwrap();
    }
    assert!(matches!(
        Volume::follow(site.dir("0"), site.store.bucket(), &key),
        Err(BackupError::Open(OpenError::Locked { .. }))
    ));
    drop(far);
    assert!(matches!(Volume::take_over(site.dir("0"), &key), Err(OpenError::Standby(_))));
}

#[test]
fn a_promotion_fences_the_old_side_which_comes_back_by_catching_up() {
    let site = Site::new(41);
    let old = Volume::create(site.dir("a"), &site.options().backup(site.backup().rpo(3600 * SECOND))).unwrap();
    fill(&old, 24, 0);
    let shipped = write_shipped(&old, 1);
    let standby = site.follow("b");
    reach(&standby, shipped);
    let only_there = commit(&old, 2);

    let new = standby.promote(None).unwrap();
    assert!(matches!(new.history_breaks()[..], [(_, quorate::HistoryBreak::Promotion)]));
    assert_eq!(number(&new.view()), 1);
    let lsn = write_shipped(&new, 3);
    assert!(matches!(only_there.wait_shipped(PATIENCE), Err(WriteError::NotShipped(RemoteError::Fenced { .. }))));
    let mut mtr = old.begin();
    mtr.patch(PageId::ROOT, 0, &[9]);
    assert!(matches!(mtr.commit(), Err(WriteError::ReadOnly(why)) if why.contains("standby")));
    assert_eq!(
        old.begin().commit().and_then(|commit| commit.wait()).unwrap_err().kind(),
        quorate::ErrorKind::NotWriter
    );
    drop(old);
    assert!(site.has_event(|event| matches!(event, Event::Fenced { vdl, .. } if *vdl >= only_there.lsn())));
    assert!(matches!(Volume::open(site.dir("a"), &site.options()), Err(OpenError::Backup(RemoteError::Fenced { .. }))));
    assert_eq!((number(&site.read("a")), site.number_at(shipped).unwrap(), site.number_at(lsn).unwrap()), (2, 1, 3));

    let before = site.store.calls().bytes_out;
    let back = site.follow_and_discard("a");
    reach(&back, lsn);
    assert!(site.store.calls().bytes_out - before < 12 << 20, "it was copied");
    assert!(back.health().dropped.is_some());
    assert_eq!(number(&site.read("a")), 3);
    check_filled(&site.read("a"), 24, 0);
    new.close().unwrap();
    let again = back.promote(None).unwrap();
    write_shipped(&again, 4);
    assert!(again.wait_repaired(PATIENCE));
    again.close().unwrap();
    check_whole(site.dir("a"));
}

#[test]
fn a_switch_loses_no_acknowledged_commit_and_can_be_taken_back() {
    let site = Site::new(42);
    let old = site.create("a");
    write_shipped(&old, 0);
    let standby = site.follow("b");
    let (end, last) = std::thread::scope(|scope| {
        let client = scope.spawn(|| {
            let begun = Instant::now();
            let acknowledged = |n: &u64| {
                let mut mtr = old.begin();
                mtr.patch(PageId::ROOT, 0, &n.to_le_bytes());
                begun.elapsed() < PATIENCE && mtr.commit().and_then(|commit| commit.wait()).is_ok()
            };
            (1..).take_while(acknowledged).last().unwrap_or(0)
        });
        until(|| number(&old.view()) > 0);
        (quorate::backup::switch_over(site.dir("a"), &site.backup(), &site.options()).unwrap(), client.join().unwrap())
    });
    drop(old);
    assert!(matches!(remote(site.follow("c").promote(Some(end + 4096 * 1024))), RemoteError::Late { .. }));
    let new = standby.promote(Some(end)).unwrap();
    assert!((last..=last + 1).contains(&number(&new.view())), "{last}");
    write(&new, 7);
    new.close().unwrap();

    quorate::backup::switch_over(site.dir("b"), &site.backup(), &site.options()).unwrap();
    assert_eq!(number(&site.follow("b").promote(None).unwrap().view()), 7);
}

#[test]
fn a_volume_with_commits_of_its_own_is_not_made_a_standby() {
    let site = Site::new(43);
    site.create("a").close().unwrap();
    let volume = site.open("a", None);
    write(&volume, 1);
    volume.close().unwrap();
    site.create_without_backup("other").close().unwrap();
    let follow = |name| remote(Volume::follow(site.dir(name), site.store.bucket(), &site.options()));
    assert!(matches!((follow("a"), follow("other")), (RemoteError::Ahead { .. }, RemoteError::OtherVolume { .. })));
    assert_eq!(number(&site.open("a", None).view()), 1);
    let empty = Volume::follow(site.dir("b"), SimulatedStore::new(0).bucket(), &site.options());
    assert!(matches!(remote(empty), RemoteError::NoBackup { .. }));
    assert_eq!(std::fs::read_dir(site.dir("b")).unwrap().count(), 0);
}

#[test]
fn a_standby_fills_a_wiped_disk_frees_log_and_outlives_the_retention() {
    let site = Site::new(44);
    let volume = site.create_without_backup("a");
    let churn = |round| {
        fill(&volume, 9, round);
        assert!(volume.compact(PATIENCE));
        site.ship("a", &site.backup()).unwrap()
    };
    churn(0);
    let standby = site.follow("b");
    common::remove_live(&site.dir("b").join("az-1/slot-2"));
    reach(&standby, [1, 2, 3, 4, 5].map(churn)[4]);
    let health = || Volume::open_read_only(site.dir("b"), &site.options()).map(|reader| reader.health());
    until(|| health().is_ok_and(|health| health.whole() == 6));
    assert!(health().unwrap().device_bytes < 6 * (45 << 20), "{}", health().unwrap().device_bytes);
    drop(standby);
    check_whole(site.dir("b"));

    (6..=8).for_each(|round| _ = churn(round));
    site.pass(3 * SECOND);
    write(&volume, 1);
    let last = site.ship("a", &site.backup().keep(SECOND)).unwrap();
    let standby = site.follow("b");
    reach(&standby, last);
    drop(standby);
    site.store.with_objects(|objects| objects.clear());
    let alone = Volume::promote_alone(site.dir("b"), &site.options()).unwrap();
    check_filled(&alone.view(), 9, 8);
    assert!(number(&alone.view()) == 1 && alone.wait_repaired(PATIENCE));
}

#[test]
fn a_standby_that_is_level_sends_one_read_a_poll() {
    let site = Site::new(45);
    site.create("a").close().unwrap();
    let options = site.options().poll(3600 * SECOND, 3600 * SECOND);
    let standby = Volume::follow(site.dir("b"), site.counted_bucket(), &options).unwrap();
    assert!(standby.wait(PATIENCE, |health| health.level.is_some()));
    let before = site.store.calls();
    for _ in 0..10 {
        let level = standby.health().level;
        standby.wake();
        assert!(standby.wait(PATIENCE, |health| health.level != level));
    }
    let after = site.store.calls();
    assert_eq!((after.reads - before.reads, after.lists, after.creates), (10, before.lists, before.creates));
}

#[test]
fn a_member_stops_serving_commits_that_a_standby_has_discarded() {
    // The old side's last epoch is below the new side's, or above it.
    for opens in [1, 3] {
        let site = Site::new(46);
        site.create("a").close().unwrap();
        let standby = site.follow("b");
        for _ in 0..opens {
            let old = site.open("a", None);
            write(&old, 2);
            old.close().unwrap();
        }
        let member = Volume::join(site.dir("a"), &site.options()).unwrap();
        assert_eq!(number(&member.view()), 2);
        let new = standby.promote(None).unwrap();
        assert!(matches!(new.history_breaks()[..], [(_, quorate::HistoryBreak::Promotion)]));
        if opens == 1 {
            new.clone().close().unwrap();
            write_shipped(&site.open("b", site.backup()), 3);
        }
        let _back = site.follow_and_discard("a");
        until(|| member.health().stuck.is_some());
        crate::members::stuck::check_stuck(&member, member.health().stuck.unwrap().kind);
    }
}

#[test]
fn a_backup_that_is_locked_out_fails_with_the_cause() {
    let key = |byte| Keys::secret(Secret::new(&[byte; 32]));
    // The keys change while it runs, or just before its last turn.
    for (door, ends) in [(true, false), (false, false), (true, true), (false, true)] {
        let site = Site::new(47);
        let options = site.options().keys(key(1));
        let volume = Volume::create(site.dir("a"), &options.clone().door(door)).unwrap();
        let (begun, has_changed) = (Instant::now(), std::cell::Cell::new(false));
        let is_done = || {
            let has_shipped = site.store.with_objects(|all| all.keys().any(|name| name.contains("log/")));
            if has_shipped && !has_changed.replace(true) {
                volume.rekey(key(2)).unwrap();
                write(&volume, 1);
            }
            ends && has_changed.get() || begun.elapsed() > PATIENCE
        };
        let error = quorate::backup::ship(site.dir("a"), &site.backup(), &options, is_done).unwrap_err();
        assert!(error.to_string().contains("does not open the volume") && begun.elapsed() < PATIENCE, "{error}");
    }
}

#[test]
fn a_standby_does_not_take_a_lost_piece_for_the_end_of_the_log() {
    let site = Site::new(95);
    let volume = site.create_lazy("a");
    write_shipped(&volume, 1);
    let standby = Volume::follow(site.dir("b"), site.store.bucket(), &site.options().poll(HOUR, HOUR)).unwrap();
    assert!(standby.wait(PATIENCE, |health| health.level.is_some()));
    write_shipped(&volume, 2);
    let newest = site.store.with_objects(|all| all.keys().find(|name| name.starts_with("log/")).unwrap().clone());
    let last = write_shipped(&volume, 3);
    let piece = site.store.with_objects(|all| all.remove(&newest).unwrap());
    let poll_until = |holds: &dyn Fn(quorate::backup::StandbyHealth) -> bool| {
        until(|| {
            standby.wake();
            holds(standby.health())
        })
    };
    poll_until(&|health| health.trouble.is_some_and(|trouble| trouble.contains(&newest)));
    site.store.with_objects(|all| all.insert(newest, piece));
    poll_until(&|health| health.lsn >= last && health.trouble.is_none());
}

#[test]
fn a_standby_tells_of_a_bucket_that_is_older_than_itself_and_can_be_promoted() {
    let site = Site::new(96);
    site.create("a").close().unwrap();
    let older = site.store.with_objects(|all| all.clone());
    let volume = site.open("a", site.backup());
    let last = write_shipped(&volume, 2);
    volume.close().unwrap();
    reach(&site.follow("b"), last);
    site.store.with_objects(|all| *all = older);
    let standby = site.follow("b");
    let names_it = |trouble: &String| trouble.contains("older copy");
    assert!(standby.wait(PATIENCE, |health| health.trouble.as_ref().is_some_and(names_it)), "{:?}", standby.health());
    assert_eq!(number(&standby.promote(None).unwrap().view()), 2);
    site.archive().verify(true).unwrap();
    assert_eq!(number(&site.archive().view(None).unwrap()), 2);
}

#[test]
fn a_switch_that_fails_after_it_has_stopped_the_writer_stays_unfinished_until_it_is_run_again() {
    let site = Site::new(97);
    let old = site.create_without_backup("a");
    write(&old, 1);
    let old_dir = site.dir("a");
    let is_mended = Arc::new(AtomicBool::new(false));
    let works = is_mended.clone();
    let bucket = tap(&site.store, move |request, store| {
        if crate::common::metadata::holders(&old_dir, "fenced") > 0 && !works.load(Ordering::SeqCst) {
            refused()
        } else {
            request.send(store)
        }
    });
    let switch =
        || quorate::backup::switch_over(site.dir("a"), &Backup::to(bucket.clone()).plain(true), &site.options());
    let fences = |health: quorate::Health| {
        let names = health.conditions.into_iter().map(|condition| condition.name);
        names.filter(|name| ["switch_unfinished", "volume_fenced"].contains(&&**name)).collect::<Vec<_>>()
    };
    let from_outside = || fences(Volume::open_read_only(site.dir("a"), &site.options()).unwrap().health());
    assert!(matches!(switch(), Err(BackupError::SwitchUnfinished(_))));
    assert_eq!([fences(old.health()), from_outside()], [["switch_unfinished"]; 2]);
    assert!(old.health().ended.unwrap().contains("run it again"));
    drop(old);
    assert_eq!(from_outside(), ["switch_unfinished"]);
    let opened = Volume::open(site.dir("a"), &site.options());
    assert!(matches!(opened, Err(OpenError::Backup(RemoteError::Switching { .. }))));

    is_mended.store(true, Ordering::SeqCst);
    let end = switch().unwrap();
    assert_eq!(from_outside(), ["volume_fenced"]);
    assert_eq!(number(&site.follow("b").promote(Some(end)).unwrap().view()), 1);
}

#[test]
fn a_replaced_primary_whose_fence_is_damaged_takes_no_commit() {
    let site = Site::new(99);
    let dir = site.dir("a");
    write(&site.create_without_backup("a"), 1);
    quorate::backup::switch_over(&dir, &site.backup(), &site.options()).unwrap();
    let is_refused = || {
        let error = Volume::open(&dir, &site.options()).map(drop).unwrap_err();
        assert!(error.kind() == quorate::ErrorKind::Damaged && error.to_string().contains("any fence"), "{error}");
        assert_eq!(number(&Volume::open_read_only(&dir, &site.options()).unwrap().view()), 1);
    };
    let records = crate::common::metadata::files(&dir);
    records.iter().for_each(|file| std::fs::write(file, "x").unwrap());
    is_refused();

    // Up to format 5, the fence is a file in each AZ.
    records.iter().for_each(|file| std::fs::remove_file(file).unwrap());
    let fences = [0, 1, 2].map(|az| dir.join(format!("az-{az}/fenced")));
    for damage in ["", "x"] {
        fences.iter().for_each(|file| std::fs::write(file, damage).unwrap());
        is_refused();
    }
    fences.iter().for_each(|file| std::fs::remove_file(file).unwrap());
    write(&Volume::open(&dir, &site.options()).unwrap(), 2);
}

#[test]
fn a_promotion_in_an_older_copy_of_the_bucket_fences_the_old_volume() {
    for (has_read_more, keeps_running) in [(true, false), (false, false), (true, true)] {
        let site = Site::new(98);
        let volume = site.create("a");
        let first = write_shipped(&volume, 1);
        volume.close().unwrap();
        reach(&site.follow("b"), first);
        let older = site.store.with_objects(|all| all.clone());
        let volume = site.open("a", site.backup().rpo(HOUR));
        let last = write_shipped(&volume, 2);
        let uploaded = Instant::now();
        if has_read_more {
            reach(&site.follow("b"), last);
        }
        let running = if keeps_running { Some(volume) } else { volume.close().map(|()| None).unwrap() };
        // A running backup looks at its bucket before an upload only after such a pause.
        until(|| !keeps_running || uploaded.elapsed() > SECOND);
        site.store.with_objects(|all| *all = older);
        let new = site.follow("b").promote(None).unwrap();
        let newest = write_shipped(&new, 3);
        if let Some(old) = running {
            let shipped = commit(&old, 4).wait_shipped(PATIENCE);
            assert!(matches!(shipped, Err(WriteError::NotShipped(RemoteError::Fenced { .. }))), "{shipped:?}");
        } else {
            let refusal = remote(site.ship("a", &site.backup()));
            let is_true = |shipped| shipped >= first && (has_read_more || shipped < last);
            assert!(matches!(refusal, RemoteError::Fenced { shipped, .. } if is_true(shipped)), "{refusal}");
        }
        let opened = Volume::open(site.dir("a"), &site.options());
        assert!(matches!(opened, Err(OpenError::Backup(RemoteError::Fenced { .. }))));
        reach(&Volume::follow(site.dir("a"), site.store.bucket(), &site.options().destroy(true)).unwrap(), newest);
        assert_eq!(number(&site.read("a")), 3);
    }
}

#[test]
fn a_bucket_from_before_the_switch_back_fences_nobody() {
    let site = Site::new(99);
    site.create("a").close().unwrap();
    let switch = |from, to| {
        let end = quorate::backup::switch_over(site.dir(from), &site.backup(), &site.options()).unwrap();
        let volume = site.follow(to).promote(Some(end)).unwrap();
        write_shipped(&volume, 1);
        volume.close().unwrap();
    };
    switch("a", "b");
    let older = site.store.with_objects(|all| all.clone());
    switch("b", "a");
    site.store.with_objects(|all| *all = older);
    assert!(matches!(remote(site.ship("a", &site.backup())), RemoteError::Diverged { .. }));
    assert_eq!(
        Volume::open_read_only(site.dir("a"), &site.options())
            .unwrap()
            .health()
            .conditions
            .iter()
            .find(|c| c.name == "volume_fenced"),
        None
    );
}

#[test]
fn a_volume_that_was_given_up_drops_no_shipped_commit_for_an_outdated_bucket() {
    let site = Site::new(61);
    let old = site.create("a");
    write_shipped(&old, 1);
    old.close().unwrap();
    let outdated = quorate::backup::Bucket::directory(site.dir("outdated")).unwrap();
    quorate::backup::force_stop(site.dir("a"), &site.options()).unwrap();
    site.ship("a", &Backup::to(outdated.clone())).unwrap();
    let new = site.follow("b").promote(None).unwrap();
    write_shipped(&new, 2);
    new.close().unwrap();
    quorate::backup::switch_over(site.dir("b"), &site.backup(), &site.options()).unwrap();

    assert!(matches!(remote(Volume::follow(site.dir("b"), outdated, &site.options())), RemoteError::Ahead { .. }));
    drop(site.follow("b"));
    assert_eq!(number(&site.read("b")), 2);
}

#[test]
fn a_volume_that_follows_in_its_first_epoch_after_a_promotion_loses_that_epoch_wholly() {
    let site = Site::new(62);
    let old = site.create("a");
    write_shipped(&old, 1);
    old.close().unwrap();
    let before = site.store.with_objects(|objects| objects.clone());
    let new = site.follow("b").promote(None).unwrap();
    let dropped = write_shipped(&new, 2);
    new.close().unwrap();
    quorate::backup::switch_over(site.dir("b"), &site.backup(), &site.options()).unwrap();

    site.store.with_objects(|objects| *objects = before);
    let refused = Volume::follow(site.dir("b"), site.store.bucket(), &site.options());
    assert!(matches!(remote(refused), RemoteError::Ahead { .. }), "the bucket is only an older copy");

    let old = site.open("a", site.backup());
    write_shipped(&old, 3);
    old.close().unwrap();
    assert!(site.follow_and_discard("b").health().dropped.is_some());
    assert_eq!(number(&site.read("b")), 3);
    let (_, runs) = common::data(&site.dir("b").join("az-0/slot-0/seg-00000000"));
    assert!(runs.iter().all(|(at, bytes)| at + bytes.len() as u64 <= dropped.0), "records of that epoch are left");
}
