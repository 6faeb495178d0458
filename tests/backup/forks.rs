//! Backups, restores and standbys carry named forks.

use super::tap::{Request, refused, tap};
use super::*;
use quorate::backup::{Standby, switch_over};
use quorate::{ConditionKind, OpenError, Placement, Point, Relation};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::SystemTime;

/// A path is the name of a volume, and then those of forks.
impl Site {
    fn place(&self, path: &str) -> Placement {
        let mut names = path.split('/');
        let root = Placement::from(self.dir(names.next().unwrap()));
        names.fold(root, |parent, name| parent.fork(name).unwrap())
    }

    fn writer(&self, path: &str) -> Volume {
        Volume::open(self.place(path), &self.options()).unwrap()
    }

    fn put(&self, path: &str, number: u64) {
        let volume = self.writer(path);
        write(&volume, number);
        volume.close().unwrap();
    }

    fn get(&self, path: &str) -> Option<u64> {
        let page = Volume::open_read_only(self.place(path), &self.options()).ok()?.view().read(PageId::ROOT).ok()?;
        Some(u64::from_le_bytes(page[..8].try_into().unwrap()))
    }

    fn in_bucket(&self, fork: &str) -> Option<u64> {
        let archive = Archive::open(self.store.bucket(), &self.options()).ok()?;
        Some(number(&archive.fork(fork).ok()?.view(None).ok()?))
    }

    /// The closed volume `db` with the number 1, and its fork `trial` with 2.
    fn with_trial() -> Site {
        let site = Site::new(1);
        let volume = site.create_without_backup("db");
        write(&volume, 1);
        volume.create_fork("trial", None).unwrap();
        volume.close().unwrap();
        site.put("db/trial", 2);
        site.ship("db", &site.backup()).unwrap();
        site
    }

    fn reset_trial_and_add_fork(&self) {
        let volume = self.writer("db");
        write(&volume, 3);
        volume.create_fork("new", None).unwrap();
        volume.reset_fork("trial", None).unwrap();
        volume.close().unwrap();
        self.put("db/trial", 4);
        self.ship("db", &self.backup()).unwrap();
    }

    /// Promotes `far` after [`Site::reset_trial_and_add_fork`], and writes 5 to its fork `trial`.
    fn promote_with_forks(&self) {
        let standby = Volume::follow(self.dir("far"), self.store.bucket(), &self.options()).unwrap();
        standby.promote(None).unwrap().close().unwrap();
        assert_eq!(["far", "far/new", "far/trial"].map(|path| self.get(path)), [Some(3), Some(3), Some(4)]);
        self.put("far/trial", 5);
    }

    fn level_standby(&self, name: &str) -> Standby {
        let standby = Volume::follow(self.dir(name), self.store.bucket(), &self.options()).unwrap();
        assert!(
            standby.wait(PATIENCE, |health| health.level.is_some() && health.bytes_left == 0),
            "{:?}",
            standby.health()
        );
        standby
    }

    fn conditions_of_forks(&self, name: &str) -> Vec<ConditionKind> {
        let all = Volume::open_read_only(self.dir(name), &self.options()).unwrap().health().conditions;
        all.iter().filter(|it| matches!(it.relation, Relation::Fork(_))).filter_map(|it| it.kind()).collect()
    }

    fn objects_of_forks(&self) -> usize {
        self.store.with_objects(|all| all.keys().filter(|name| name.starts_with("forks/")).count())
    }
}

#[test]
#[ignore = "slow: .ci/tests runs it"]
fn forks_are_made_removed_and_reset_while_a_program_ships_and_a_standby_follows() {
    let site = Site::new(1);
    let volume = site.create("db");
    write_shipped(&volume, 1);
    let standby = site.level_standby("far");
    volume.create_fork("trial", None).unwrap();
    until(|| site.get("far/trial") == Some(1));
    let trial = site.writer("db/trial");
    write_shipped(&trial, 2);
    trial.create_fork("inner", None).unwrap();
    site.put("db/trial/inner", 3);
    until(|| site.get("far/trial/inner") == Some(3));
    assert_eq!(["far", "far/trial"].map(|path| site.get(path)), [Some(1), Some(2)]);

    trial.remove_fork("inner").unwrap();
    trial.close().unwrap();
    write(&volume, 4);
    volume.reset_fork("trial", None).unwrap();
    until(|| site.get("far/trial") == Some(4));
    site.put("db/trial", 5);
    volume.close().unwrap();
    assert!(!site.has_event(|event| matches!(event, Event::BackupFailed)));
    standby.promote(None).unwrap().close().unwrap();
    assert_eq!(["far/trial", "far/trial/inner"].map(|path| site.get(path)), [Some(5), None]);
    assert!(site.conditions_of_forks("far").iter().all(|kind| *kind == ConditionKind::CopiesIncomplete));
}

#[test]
#[ignore = "slow: .ci/tests runs it"]
fn a_past_state_has_the_forks_of_its_time_until_their_objects_expire() {
    let site = Site::with_trial();
    let volume = site.writer("db");
    volume.snapshot("monday").unwrap();
    site.put("db/trial", 3);
    let time = SystemTime::now();
    site.put("db/trial", 4);
    let backup = site.backup().keep(HOUR);
    site.ship("db", &backup).unwrap();
    let restored = |name: &str, point: Point| {
        site.archive().restore(Some(point), site.dir(name)).unwrap().close().unwrap();
        site.get(&format!("{name}/trial"))
    };
    assert_eq!(restored("snapshot", Point::Snapshot("monday".into())), Some(2));
    volume.remove_fork("trial").unwrap();
    volume.close().unwrap();
    site.ship("db", &backup).unwrap();
    assert_eq!(restored("time", time.into()), Some(3));
    site.pass(2 * HOUR);
    site.ship("db", &backup).unwrap();
    assert_eq!(site.objects_of_forks(), 0);
    site.archive().verify(true).unwrap();
}

#[test]
#[ignore = "slow: .ci/tests runs it"]
fn pruning_keeps_the_state_that_a_coded_fork_inherits() {
    let site = Site::new(1);
    let volume =
        Volume::create(site.dir("db"), &site.options().pack(false).cold("2+4".parse::<quorate::Cold>().unwrap()))
            .unwrap();
    fill(&volume, 9, 1);
    volume.create_fork("trial", None).unwrap();
    let trial = volume.open_fork("trial", &site.options().pack(false)).unwrap();
    trial.create_fork("inner", None).unwrap();
    fill(&trial, 9, 9);
    trial.close().unwrap();
    for round in 2..6 {
        fill(&volume, 9, round);
        assert!(volume.compact(PATIENCE));
        site.ship("db", &site.backup().keep(HOUR)).unwrap();
        site.pass(2 * HOUR);
    }
    assert!(site.archive().status().unwrap().oldest.lsn > volume.forks()[0].lsn);
    site.archive().restore(None, site.dir("new")).unwrap().close().unwrap();
    drop(site.level_standby("far"));
    for (path, round) in [("new/trial", 9), ("new/trial/inner", 1), ("far/trial", 9), ("far/trial/inner", 1)] {
        let fork = Volume::open_read_only(site.place(path), &site.options().upstream(site.store.bucket())).unwrap();
        check_filled(&fork.view(), 9, round);
        assert_eq!(fork.own_health().cold.wanted, volume.own_health().cold.wanted);
    }
}

#[test]
#[ignore = "slow: .ci/tests runs it"]
fn a_switch_ends_the_writer_of_a_fork_and_loses_none_of_its_commits() {
    let site = Site::with_trial();
    let trial = site.writer("db/trial");
    let is_acknowledged = |number: &u64| {
        let mut mtr = trial.begin();
        mtr.patch(PageId::ROOT, 0, &number.to_le_bytes());
        mtr.commit().and_then(|commit| commit.wait()).is_ok()
    };
    write(&trial, 3);
    let (end, last) = std::thread::scope(|scope| {
        let writes = scope.spawn(|| (4..20_000).take_while(is_acknowledged).last().unwrap_or(3));
        (switch_over(site.dir("db"), &site.backup(), &site.options()).unwrap(), writes.join().unwrap())
    });
    assert!(!is_acknowledged(&0));
    drop(trial);
    let refused = Volume::open(site.place("db/trial"), &site.options());
    assert!(matches!(refused, Err(OpenError::Backup(RemoteError::Fenced { .. }))), "{refused:?}");
    let far = site.level_standby("far").promote(Some(end)).unwrap();
    assert!(site.get("far/trial").unwrap() >= last);
    site.put("far/trial", 1);
    far.close().unwrap();
    drop(site.level_standby("db"));
    assert_eq!(site.get("db/trial"), Some(1));
}

#[test]
#[ignore = "slow: .ci/tests runs it"]
fn a_fork_that_learns_of_a_promotion_fences_its_idle_family() {
    let site = Site::with_trial();
    let volume = site.open("db", site.backup());
    let trial = site.writer("db/trial");
    write_shipped(&trial, 3);
    site.level_standby("far").promote(None).unwrap().close().unwrap();
    let mut mtr = trial.begin();
    mtr.patch(PageId::ROOT, 0, &[4]);
    // Its idle filler may have met the fence already.
    let is_lost = mtr.commit().and_then(|commit| commit.wait()).is_ok();
    until(|| [&volume, &trial].iter().all(|it| it.own_health().ended.is_some()));
    drop((volume, trial));
    let follow = |destroys| Volume::follow(site.dir("db"), site.store.bucket(), &site.options().destroy(destroys));
    assert!(!is_lost || follow(false).is_err_and(|e| e.to_string().contains("--destroy")));
    let standby = follow(true).unwrap();
    assert!(standby.wait(PATIENCE, |health| health.level.is_some() && health.bytes_left == 0));
    let dropped = standby.health().dropped_in_forks;
    drop(standby);
    assert!(!is_lost || dropped[0].0 == "trial");
    assert_eq!([site.get("db/trial"), site.in_bucket("trial")], [Some(3); 2]);
}

#[test]
#[ignore = "slow: .ci/tests runs it"]
fn a_late_or_failing_fork_shows_in_its_parent_and_stops_a_switch_and_a_follow() {
    let site = Site::with_trial();
    site.put("db/trial", 3);
    until(|| site.conditions_of_forks("db") == [ConditionKind::BackupLate]);
    let bucket = tap(&site.store, |request, store| match &request {
        Request::Create(name, _) if name.starts_with("forks/") => refused(),
        _ => request.send(store),
    });
    let switched = switch_over(site.dir("db"), &Backup::to(bucket).plain(true), &site.options());
    let followed = Volume::follow(site.dir("db"), site.store.bucket(), &site.options().destroy(true));
    for error in [switched.unwrap_err(), followed.unwrap_err()] {
        assert!(matches!(&error, BackupError::Fork { name, .. } if name == "trial"), "{error}");
    }
    assert!(site.conditions_of_forks("db").contains(&ConditionKind::BackupFailing));
    site.put("db/trial", 4);
    site.ship("db", &site.backup()).unwrap();
    assert_eq!((site.conditions_of_forks("db"), site.in_bucket("trial")), (vec![], Some(4)));

    site.writer("db").create_fork("new", None).unwrap();
    until(|| site.conditions_of_forks("db") == [ConditionKind::BackupLate]);
    quorate::backup::stop(site.dir("db"), &site.options().backup(site.backup())).unwrap();
    assert!(["db/trial", "db/new"].iter().all(|path| site.writer(path).own_health().backup.is_none()));
}

#[test]
#[ignore = "slow: .ci/tests runs it"]
fn a_lost_fork_is_an_error_until_a_rescue_leaves_it_out_or_it_is_shipped_anew() {
    let site = Site::with_trial();
    site.store.with_objects(|all| all.retain(|name, _| !name.starts_with("forks/")));
    let restore =
        |options: &Options| Archive::open(site.store.bucket(), options)?.restore_report(None, site.dir("new"));
    let shipped = site.ship("db", &site.backup());
    for error in [site.archive().verify(true).unwrap_err(), restore(&site.options()).unwrap_err(), shipped.unwrap_err()]
    {
        assert!(matches!(&error, BackupError::Fork { name, .. } if name == "trial"), "{error}");
    }
    let rescued = restore(&site.options().rescue(true)).unwrap();
    assert_eq!((&*rescued.forks_left_out[0].0, rescued.volume.forks()), ("trial", vec![]));
    site.ship("db", &site.backup().anew(true)).unwrap();
    assert_eq!(site.in_bucket("trial"), Some(2));
}

#[test]
#[ignore = "slow: .ci/tests runs it"]
fn any_run_finishes_the_adoption_of_forks_and_the_branch_keeps_the_former_ones() {
    let site = Site::with_trial();
    site.archive().restore(None, site.dir("new")).unwrap().close().unwrap();
    ["db", "db/trial"].iter().for_each(|path| site.put(path, 3));
    site.ship("db", &site.backup()).unwrap();
    site.put("new/trial", 4);
    let bucket = tap(&site.store, |request, store| match &request {
        Request::Create(name, _) if name.starts_with("forks/") => refused(),
        _ => request.send(store),
    });
    site.ship("new", &Backup::to(bucket).plain(true).adopt(true)).unwrap_err();
    site.ship("new", &site.backup()).unwrap();
    site.ship("db", &site.backup()).unwrap_err();
    assert_eq!(site.in_bucket("trial"), Some(4));
    let term = site.archive().status().unwrap().branches[0];
    let branch = Archive::open_branch(site.store.bucket(), term, &site.options()).unwrap();
    assert_eq!(number(&branch.fork("trial").unwrap().view(None).unwrap()), 3);
}

#[test]
#[ignore = "slow: .ci/tests runs it"]
fn a_restore_and_a_promotion_that_fail_at_the_second_fork_can_be_repeated() {
    let site = Site::with_trial();
    site.writer("db/trial").create_fork("inner", None).unwrap();
    site.ship("db", &site.backup()).unwrap();
    let newest =
        site.store.with_objects(|all| all.keys().rfind(|name| name.starts_with("forks/")).unwrap()[..38].to_string());
    let may_read = Arc::new(AtomicBool::new(false));
    let reads = may_read.clone();
    let bucket = tap(&site.store, move |request, store| match &request {
        Request::Create(name, _) if name.starts_with(&newest) => refused(),
        Request::Read(name, _) if name.starts_with(&newest) && !reads.load(Ordering::SeqCst) => refused(),
        _ => request.send(store),
    });
    let error = Archive::open(bucket.clone(), &site.options()).unwrap().restore(None, site.dir("new")).unwrap_err();
    assert!(error.to_string().starts_with("fork trial/inner: ") && site.get("new").is_none(), "{error}");
    site.archive().restore(None, site.dir("new")).unwrap().close().unwrap();
    may_read.store(true, Ordering::SeqCst);
    Volume::follow(site.dir("far"), bucket, &site.options()).unwrap().promote(None).unwrap().close().unwrap();
    Volume::promote_fork(&site.place("far/trial/inner"), false, &site.options().upstream(site.store.bucket())).unwrap();
    for path in ["new/trial/inner", "far/trial/inner"] {
        assert_eq!(number(&site.writer(path).view()), 2);
    }
}

#[test]
#[ignore = "slow: .ci/tests runs it"]
fn more_forks_than_stay_open_take_turns_and_make_no_requests_while_idle() {
    let site = Site::new(1);
    let requests = Arc::new(AtomicUsize::new(0));
    let counted = requests.clone();
    let bucket = tap(&site.store, move |request, store| {
        let is_check_of_root = matches!(&request, Request::Read(name, _) if name.starts_with("claim/"));
        counted.fetch_add(usize::from(!is_check_of_root), Ordering::SeqCst);
        request.send(store)
    });
    let volume =
        Volume::create(site.dir("db"), &site.options().backup(Backup::to(bucket).plain(true).rpo(SECOND))).unwrap();
    write_shipped(&volume, 1);
    let standby = site.level_standby("far");
    let names = Vec::from_iter((0..11).map(|i| format!("f{i}")));
    names.iter().for_each(|name| drop(volume.create_fork(name, None).unwrap()));
    let open = site.writer("db/f0");
    for number in [2, 3] {
        write(&open, number);
        names[1..].iter().for_each(|name| site.put(&format!("db/{name}"), number));
        names.iter().for_each(|name| until(|| site.get(&format!("far/{name}")) == Some(number)));
    }
    until(|| site.conditions_of_forks("far").is_empty());
    drop(standby);
    until(|| {
        let before = requests.load(Ordering::SeqCst);
        common::let_time_pass(3 * SECOND);
        requests.load(Ordering::SeqCst) == before
    });
    Volume::promote_alone(site.dir("far"), &site.options()).unwrap().close().unwrap();
    assert_eq!(number(&site.writer("far/f10").view()), 3);
}

#[cfg(feature = "encrypt")]
#[test]
#[ignore = "slow: .ci/tests runs it"]
fn the_newest_keys_open_the_forks_of_every_restored_state() {
    let key = |byte| quorate::Keys::secret(quorate::Secret::new(&[byte; 32]));
    let site = Site::with_trial();
    let volume = site.open("db", site.backup());
    let mut states = vec![(SystemTime::now(), 2)];
    for (keys, number) in [(key(1), 3), (key(2).and(key(3)), 4)] {
        volume.rekey(keys).unwrap();
        let trial = volume.open_fork("trial", &site.options()).unwrap();
        write_shipped(&trial, number);
        trial.close().unwrap();
        states.push((SystemTime::now(), number));
    }
    volume.close().unwrap();
    let in_fork = |name: &str, byte| {
        number(&Volume::open(site.place(&format!("{name}/trial")), &site.options().keys(key(byte))).unwrap().view())
    };
    let archive = Archive::open(site.store.bucket(), &site.options().keys(key(2))).unwrap();
    for (time, number) in states {
        let name = format!("new-{number}");
        archive.restore(Some(time.into()), site.dir(&name)).unwrap().close().unwrap();
        assert_eq!(in_fork(&name, 2), number);
    }
    assert_eq!(in_fork("new-4", 3), 4);
}

#[test]
#[ignore = "slow: .ci/tests runs it"]
fn a_reset_that_was_cut_short_is_shipped_and_reaches_the_former_writer() {
    let site = Site::with_trial();
    let end = switch_over(site.dir("db"), &site.backup(), &site.options()).unwrap();
    site.level_standby("far").promote(Some(end)).unwrap().close().unwrap();
    site.writer("far").reset_fork("trial", None).unwrap();
    site.place("far/trial").paths().iter().for_each(|az| std::fs::rename(az, az.with_file_name(".new-trial")).unwrap());
    site.ship("far", &site.backup()).unwrap();
    drop(site.level_standby("db"));
    assert_eq!(site.get("db/trial"), Some(1));
}

#[test]
#[ignore = "slow: .ci/tests runs it"]
fn a_promoted_writer_compares_the_copies_of_its_closed_forks() {
    let site = Site::with_trial();
    let far = site.level_standby("far").promote(None).unwrap();
    until(|| far.health().condition(ConditionKind::CopiesIncomplete).is_none());
}

#[test]
#[ignore = "slow: .ci/tests runs it"]
fn a_standby_that_lacks_a_disk_is_promoted_with_new_and_reset_forks() {
    for is_replaced in [false, true] {
        let site = Site::with_trial();
        let standby = site.level_standby("far");
        until(|| site.get("far/trial") == Some(2));
        drop(standby);
        site.reset_trial_and_add_fork();

        let az = site.dir("far").join("az-2");
        let away = site.dir("away").join("az-2");
        std::fs::rename(&az, &away).unwrap();
        if is_replaced {
            std::fs::create_dir(&az).unwrap();
        }
        site.promote_with_forks();

        if !is_replaced {
            std::fs::rename(&away, &az).unwrap();
        }
        assert_eq!(site.get("far/trial"), Some(5));
        let volume = site.writer("far");
        volume.scrub();
        assert!(volume.wait_repaired(PATIENCE));
        for (path, expected) in [("far/new", 3), ("far/trial", 5)] {
            let fork = site.writer(path);
            assert!(fork.wait_repaired(PATIENCE), "{path}");
            assert!(fork.own_health().slots.iter().all(|slot| slot.fault.is_none()), "{:?}", fork.own_health().slots);
            assert_eq!(number(&fork.view()), expected);
        }
    }
}

#[test]
#[ignore = "slow: .ci/tests runs it"]
fn a_standby_is_promoted_with_a_disk_that_missed_its_forks_and_one_that_did_not() {
    let site = Site::with_trial();
    drop(site.level_standby("far"));
    let move_az =
        |az: &str, from: &str, to: &str| std::fs::rename(site.dir(from).join(az), site.dir(to).join(az)).unwrap();
    move_az("az-0", "far", "away");
    site.reset_trial_and_add_fork();
    drop(site.level_standby("far"));
    assert_eq!(site.get("far/trial"), Some(4));

    // A start on one disk fails, and must leave its copies as they are.
    move_az("az-1", "far", "away");
    Volume::follow(site.dir("far"), site.store.bucket(), &site.options()).unwrap_err();
    move_az("az-1", "away", "far");
    assert_eq!(["far", "far/trial"].map(|path| site.get(path)), [Some(3), Some(4)]);

    move_az("az-0", "away", "far");
    move_az("az-1", "far", "away");
    site.promote_with_forks();
}

#[test]
#[ignore = "slow: .ci/tests runs it"]
fn a_damaged_fork_holds_up_neither_a_promotion_nor_a_switch_and_loses_nothing() {
    for has_arrived in [false, true] {
        let site = Site::with_trial();
        if has_arrived {
            drop(site.level_standby("far"));
        }
        let of_forks = || {
            let mut objects = site.store.with_objects(|all| all.clone());
            objects.retain(|name, _| name.starts_with("forks/"));
            objects
        };
        site.put("db/trial", 3);
        site.ship("db", &site.backup()).unwrap();
        let sound = of_forks();
        let mut damaged = sound.clone();
        for piece in damaged.values_mut().filter(|bytes| bytes.starts_with(b"QUORPIEC")) {
            *piece.last_mut().unwrap() ^= 1;
        }
        site.store.with_objects(|all| all.extend(damaged.clone()));

        let standby = site.level_standby("far");
        assert!(standby.health().trouble.unwrap().starts_with("fork trial: "));
        let far = standby.promote(None).unwrap();
        write_shipped(&far, 4);
        until(|| far.health().conditions.iter().any(|it| it.cause.contains("fork trial")));
        far.close().unwrap();
        let end = switch_over(site.dir("far"), &site.backup(), &site.options()).unwrap();
        assert!(of_forks() == damaged);

        site.store.with_objects(|all| all.extend(sound));
        site.level_standby("third").promote(Some(end)).unwrap().close().unwrap();
        Volume::promote_fork(&site.place("far/trial"), false, &site.options().upstream(site.store.bucket()))
            .unwrap_err();
        drop(site.level_standby("far"));
        assert_eq!(["third", "third/trial", "far/trial"].map(|path| site.get(path)), [Some(4), Some(3), Some(3)]);
    }
}

mod as_root {
    use super::*;

    #[test]
    #[ignore = "needs root: mounts file systems"]
    fn a_standby_with_a_read_only_disk_is_promoted_with_new_and_reset_forks() {
        let site = Site::with_trial();
        let add_inner = || {
            site.writer("db/trial").create_fork("inner", None).unwrap();
            site.ship("db", &site.backup()).unwrap();
        };
        add_inner();
        drop(site.level_standby("far"));
        site.writer("db/trial").remove_fork("inner").unwrap();
        site.reset_trial_and_add_fork();
        add_inner();
        let az = site.dir("far").join("az-0");
        let run = |words: &str, paths| {
            let mut words = words.split(' ');
            let mut command = std::process::Command::new(words.next().unwrap());
            assert!(command.args(words).args(std::iter::repeat_n(&az, paths)).status().unwrap().success());
        };
        run("mount --bind", 2);
        run("mount -o remount,bind,ro", 1);
        let promoted = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| {
            site.promote_with_forks();
            assert_eq!(site.get("far/trial/inner"), Some(4));
        }));
        run("umount --lazy", 1);
        promoted.unwrap();
    }
}

#[test]
fn a_fork_opens_with_the_backup_of_its_root_and_no_other() {
    let site = Site::new(1);
    let options = site.options().backup(site.backup());
    let root = Volume::create(site.dir("db"), &options).unwrap();
    write(&root, 1);
    root.sync().wait_shipped(PATIENCE).unwrap();
    root.create_fork("outer", None).unwrap();
    let elsewhere = quorate::backup::Bucket::url(&format!("file://{}", site.dir("other").display())).unwrap();
    let refused = root.open_fork("outer", &site.options().backup(Backup::to(elsewhere))).unwrap_err();
    assert!(refused.to_string().contains("cannot be backed up alone"), "{refused}");
    let outer = root.open_fork("outer", &options).unwrap();
    outer.create_fork("inner", None).unwrap();
    assert_eq!(number(&outer.open_fork("inner", &options).unwrap().view()), 1);
    write(&outer, 2);
    until(|| site.in_bucket("outer") == Some(2));
}
