//! `quorate move`: a volume moves from one directory to two or three, and from two to three.

use super::interface::check_keys;
use super::{command, fails, json, ok, refuses, run, text};
use crate::common::{self, Child, until};
use quorate::{OpenError, Options, PageId, Placement, Volume};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// The directories as one argument.
fn argument(azs: &[PathBuf]) -> String {
    azs.iter().map(|az| text(az)).collect::<Vec<_>>().join(",")
}

fn moved(trial: &Path, azs: &[PathBuf; 3]) {
    let said = ok(&["move", text(trial), &argument(azs)]);
    assert!(said.contains(&format!("the volume is now in {}", argument(azs))), "{said}");
}

#[test]
#[ignore = "slow: .ci/tests runs it"]
fn a_trial_volume_moves_to_three_directories_while_it_is_open() {
    let dir = common::dir();
    let (trial, azs) = (dir.path().join("trial"), common::make_azs(dir.path()));
    fs::create_dir(&trial).unwrap();
    let volume = Volume::create(&trial, &Options::default()).unwrap();
    let stop = AtomicBool::new(false);
    let commits = std::thread::scope(|scope| {
        let _stop = common::Raise(&stop);
        let committing = scope.spawn(|| {
            let mut commits = 0_u32;
            while !stop.load(Ordering::Relaxed) {
                commits += 1;
                common::patch(&volume, PageId::ROOT, 0, &commits.to_le_bytes());
            }
            commits
        });
        let said = ok(&["move", text(&trial), &argument(&azs), "--json"]);
        check_keys("move", &said);
        assert_eq!(json(said.lines().last().unwrap())["moved"], argument(&azs));
        stop.store(true, Ordering::Relaxed);
        committing.join().unwrap()
    });
    assert!(ok(&["info", text(&trial)]).contains(&format!("(in {})", text(&azs[2]))));
    // Others find the program under both names.
    let new = Placement::from(azs.clone());
    for name in [Placement::from(&trial), new.clone()] {
        assert!(matches!(Volume::open(name, &Options::default()), Err(OpenError::Locked { .. })));
    }
    ok(&["snapshot", &argument(&azs), "moved"]);
    assert_eq!(volume.snapshots().len(), 1);
    volume.close().unwrap();
    ok(&["verify", text(&trial)]);
    // Nothing of the volume is left in its old directory.
    fs::remove_dir_all(&trial).unwrap();
    let volume = Volume::open(new, &Options::default()).unwrap();
    assert_eq!(&volume.read(PageId::ROOT).unwrap()[..4], &commits.to_le_bytes());
    volume.close().unwrap();
    ok(&["verify", &argument(&azs)]);
}

#[test]
fn a_move_that_was_killed_goes_on() {
    let dir = common::dir();
    for case in common::rounds(common::cases(2, 9), 18) {
        let at = dir.path().join(case.to_string());
        fs::create_dir(&at).unwrap();
        let (trial, azs) = (at.join("trial"), common::make_azs(&at));
        ok(&["create", text(&trial)]);
        ok(&["import", text(&trial), file!(), "--name", "a"]);
        let mut moving = command(&["move", text(&trial), &argument(&azs)]);
        let mut moving = Child::spawn(moving.stdout(Stdio::null()).stderr(Stdio::null()));
        // Killed once so many of nine steps have begun: a slot's directory is there, or an AZ is a link.
        let steps = || {
            let slots = (0..6).filter(|slot| common::slot(&at, *slot).exists()).count();
            slots + (0..3).filter(|az| trial.join(format!("az-{az}")).is_symlink()).count()
        };
        until(|| steps() > case as usize * 5 % 9 || moving.has_ended());
        moving.kill();
        assert_eq!(ok(&["export", text(&trial), "a", "-"]), fs::read_to_string(file!()).unwrap());
        // A repair under the new name would build the remaining slots a second time.
        if !trial.join("az-2/slot-5").is_symlink() && !trial.join("az-2").is_symlink() {
            refuses(&["repair", &argument(&azs)], &["has not finished", "run `quorate move` again"]);
        }
        moved(&trial, &azs);
        fs::remove_dir_all(&trial).unwrap();
        assert!(ok(&["verify", &argument(&azs)]).starts_with("OK"));
        fs::remove_dir_all(at).unwrap();
    }
}

#[test]
fn the_new_directories_of_a_move_open_once_the_old_one_is_given_up() {
    let dir = common::dir();
    let (trial, azs) = (dir.path().join("trial"), common::make_azs(dir.path()));
    with_fork(text(&trial));
    moved(&trial, &azs);
    fs::remove_dir_all(&trial).unwrap();
    // The last directory is as a move leaves it that has filled only the others.
    fs::remove_dir_all(&azs[2]).unwrap();
    fs::create_dir(&azs[2]).unwrap();
    let (new, mark) = (argument(&azs), azs[2].join("move-unfinished"));
    fs::write(&mark, "").unwrap();
    let of_fork = azs[2].join("forks/trial");
    fs::create_dir_all(&of_fork).unwrap();
    refuses(&["repair", &new], &["has not finished", "delete the files named move-unfinished"]);
    refuses(&["put", &new, "t", "k", "v", "--fork", "trial"], &["has not finished"]);
    assert_eq!([&azs[2], &of_fork].map(|az| fs::read_dir(az).unwrap().count()), [2, 0]);
    fs::remove_file(mark).unwrap();
    ok(&["repair", &new]);
    check_family(&new);
}

#[test]
fn a_move_that_died_between_two_renames_goes_on() {
    for (link, slots) in [("az-0/slot-0", 0..0), ("az-0", 0..2)] {
        let dir = common::dir();
        let (trial, azs) = (dir.path().join("trial"), common::make_azs(dir.path()));
        ok(&["create", text(&trial)]);
        let target = if slots.is_empty() { azs[0].join("slot-0") } else { azs[0].clone() };
        for slot in slots {
            ok(&["replace", text(&trial), &slot.to_string(), text(&azs[0].join(format!("slot-{slot}"))), "--wait"]);
        }
        fs::create_dir_all(&target).unwrap();
        std::os::unix::fs::symlink(target, trial.join(format!("{link}.new"))).unwrap();
        fs::rename(trial.join(link), trial.join(format!("{link}.replaced-0"))).unwrap();
        moved(&trial, &azs);
        fs::remove_dir_all(&trial).unwrap();
        assert!(ok(&["verify", &argument(&azs)]).starts_with("OK"));
    }
}

#[test]
fn a_volume_moves_only_to_three_empty_directories_elsewhere() {
    let dir = common::dir();
    let (trial, azs) = (dir.path().join("trial"), common::make_azs(dir.path()));
    ok(&["create", text(&trial)]);
    let v = text(&trial);
    let [a, b, c] = azs.each_ref().map(|az| text(az));
    fails(&["move", v, a], 2, &["specify two or three directories"]);
    fails(&["move", v, &format!("{a},{b},{a}")], 2, &["listed twice"]);
    fails(&["move", v, &format!("{a},{b},{c}/no")], 1, &["no such directory", "mount its disk"]);
    fails(&["move", v, &format!("{a},{b},{v}/az-1")], 1, &["volume's own directory"]);
    fs::write(azs[2].join("file"), "mine").unwrap();
    fails(&["move", v, &argument(&azs)], 1, &[c, "not empty"]);
    fs::remove_file(azs[2].join("file")).unwrap();
    // Nothing has happened so far.
    assert!(azs.iter().all(|az| fs::read_dir(az).unwrap().next().is_none()));
    ok(&["create", &argument(&azs)]);
    let refused = run(&["move", v, &argument(&azs)]);
    assert!(refused.code == 1 && refused.err.contains("another volume"), "{}", refused.err);
    fails(&["move", &argument(&azs), v], 2, &["already in three directories", "quorate replace"]);
    ok(&["verify", v]);
    ok(&["verify", &argument(&azs)]);
}

/// The volume and its fork `trial` have the values that `with_fork` has put there.
#[track_caller]
fn check_family(db: &str) {
    assert_eq!(
        [ok(&["get", db, "t", "k"]), ok(&["get", db, "t", "k", "--fork", "trial"])].map(|v| v.trim().to_string()),
        ["own", "forked"]
    );
    assert!(ok(&["verify", db]).starts_with("OK"));
}

fn with_fork(db: &str) {
    ok(&["create", db]);
    ok(&["put", db, "t", "k", "own"]);
    ok(&["fork", db, "trial"]);
    ok(&["put", db, "t", "k", "forked", "--fork", "trial"]);
}

fn replace_disk(db: &str, az: &Path) {
    fs::remove_dir_all(az).unwrap();
    fs::create_dir(az).unwrap();
    ok(&["repair", db, "--wait"]);
    check_family(db);
}

#[test]
#[ignore = "slow: .ci/tests runs it"]
fn a_fork_moves_although_its_parent_keeps_opening_it_for_a_scrub() {
    let dir = common::dir();
    let (trial, azs) = (dir.path().join("trial"), common::make_azs(dir.path()));
    with_fork(text(&trial));
    let volume = Volume::open(&trial, &Options::default().scrub_period(Duration::from_secs(1))).unwrap();
    moved(&trial, &azs);
    volume.close().unwrap();
    fs::remove_dir_all(&trial).unwrap();
    check_family(&argument(&azs));
}

#[test]
#[ignore = "slow: .ci/tests runs it"]
fn an_open_volume_moves_to_two_directories_and_then_to_three() {
    let dir = common::dir();
    let (trial, azs) = (dir.path().join("trial"), common::make_azs(dir.path()));
    let (two, three) = (argument(&azs[..2]), argument(&azs));
    with_fork(text(&trial));
    for (old, new, name) in
        [(Placement::from(&trial), &azs[..2], text(&trial)), (Placement::new(&azs[..2]), &azs, &two)]
    {
        let volume = Volume::open(old.clone(), &Options::default()).unwrap();
        let fork = Volume::open(old.fork("trial").unwrap(), &Options::default()).unwrap();
        let mut mtr = volume.begin();
        let page = mtr.alloc().unwrap();
        mtr.commit().unwrap().wait().unwrap();
        let stop = AtomicBool::new(false);
        let commits = std::thread::scope(|scope| {
            let _stop = common::Raise(&stop);
            let commit = |number: &u32| common::patch(&volume, page, 0, &number.to_le_bytes());
            let stop = &stop;
            let committing = scope.spawn(move || (1..).inspect(commit).find(|_| stop.load(Ordering::Relaxed)));
            let printed = ok(&["move", name, &argument(new)]);
            assert!(printed.contains("forks/trial/slot-4.replaced-*"), "{printed}");
            stop.store(true, Ordering::Relaxed);
            committing.join().unwrap().unwrap()
        });
        assert!(matches!(Volume::open(Placement::new(new), &Options::default()), Err(OpenError::Locked { .. })));
        refuses(&["fork", name, "late"], &["has moved to", &argument(new)]);
        ok(&["fork", &argument(new), "late"]);
        ok(&["put", &argument(new), "t", "k", "late", "--fork", "late"]);
        // Under its old name the program and its backup reach that fork, and must not build other slots for it.
        volume.scrub();
        volume.open_fork("late", &Options::default()).unwrap().close().unwrap();
        let url = format!("file://{}/bucket-{}", dir.path().display(), new.len());
        ok(&["backup", "run", name, &url, "--once"]);
        assert_eq!(ok(&["get", &url, "t", "k", "--fork", "late"]).trim(), "late");
        ok(&["backup", "stop", name]);
        ok(&["fork", &argument(new), "late", "--remove"]);
        fork.close().unwrap();
        volume.close().unwrap();
        check_family(name);
        if old.is_single() {
            fs::remove_dir_all(&trial).unwrap();
        }
        // The volume must survive the loss of a disk at once.
        replace_disk(&argument(new), &azs[0]);
        let volume = Volume::open(Placement::new(new), &Options::default()).unwrap();
        assert_eq!(&volume.read(page).unwrap()[..4], &commits.to_le_bytes());
        volume.close().unwrap();
    }
    azs[1..].iter().for_each(|az| replace_disk(&three, az));
    refuses(&["info", &two], &["two of a volume's three directories"]);
}

#[test]
#[ignore = "slow: .ci/tests runs it"]
fn moves_to_and_from_two_directories_go_on_after_a_kill() {
    let dir = common::dir();
    for case in common::rounds(common::cases(2, 6), 12) {
        let at = dir.path().join(case.to_string());
        fs::create_dir(&at).unwrap();
        let (trial, azs) = (at.join("trial"), common::make_azs(&at));
        with_fork(text(&trial));
        let mut old = text(&trial).to_string();
        for (new, slots) in [(&azs[..2], [4, 5, 0, 1, 2, 3]), (&azs, [4, 5, 4, 5, 4, 5])] {
            let mut moving = command(&["move", &old, &argument(new)]);
            let mut moving = Child::spawn(moving.stdout(Stdio::null()).stderr(Stdio::null()));
            let place = &Placement::new(new).slots()[slots[case as usize % 6]];
            until(|| place.exists() || moving.has_ended());
            moving.kill();
            assert_eq!(ok(&["get", &old, "t", "k"]).trim(), "own");
            ok(&["move", &old, &argument(new)]);
            old = argument(new);
            drop(fs::remove_dir_all(&trial));
            check_family(&old);
        }
        ok(&["fork", &old, "trial", "--reset"]);
        ok(&["fork", &old, "trial", "--remove"]);
        assert!(azs.iter().all(|az| !az.join("forks").exists()));
        fs::remove_dir_all(at).unwrap();
    }
}

#[test]
fn two_directories_stay_when_a_third_is_added() {
    let dir = common::dir();
    let azs = common::make_azs(dir.path());
    let [a, b, c] = azs.each_ref().map(|az| text(az));
    let two = argument(&azs[..2]);
    ok(&["create", &two]);
    for wrong in [format!("{a},{c},{b}"), format!("{a},{c}"), c.into()] {
        fails(&["move", &two, &wrong], 2, &["two directories and then a third"]);
    }
    fails(&["move", &two, &format!("{two},{a}/slot-0")], 1, &["volume's own directory"]);
    fails(&["info", &argument(&azs)], 1, &["lies in two directories", "quorate move"]);
    fails(&["info", b], 1, &["second of a volume's two directories", &two]);
    fails(&["info", &format!("{b},{a}")], 1, &["wrong order", &two]);
    assert!(fs::read_dir(c).unwrap().next().is_none());
}

#[test]
#[ignore = "slow: .ci/tests runs it"]
fn backups_standbys_and_restores_work_with_two_directories() {
    let dir = common::dir();
    let [db, far, new] = ["db", "far", "new"].map(|name| {
        fs::create_dir(dir.path().join(name)).unwrap();
        argument(&common::make_azs(&dir.path().join(name))[..2])
    });
    let url = format!("file://{}/bucket", text(dir.path()));
    with_fork(&db);
    ok(&["settings", &db, "port=5000"]);
    ok(&["backup", "run", &db, &url, "--once"]);
    // The volume remains the backup's owner while both of its disks are replaced.
    ["db/a", "db/b"].iter().for_each(|az| replace_disk(&db, &dir.path().join(az)));
    assert!(ok(&["settings", &db]).contains("5000"));
    ok(&["put", &db, "t", "later", "1"]);
    ok(&["backup", "run", &db, &url, "--once"]);
    ok(&["restore", &url, &new, "--wait"]);
    assert_eq!(ok(&["get", &new, "t", "later"]).trim(), "1");
    let follow = ["follow", &far, "--from", &url, "--once"];
    ok(&follow);
    for az in ["far/a", "far/b"].map(|az| dir.path().join(az)) {
        fs::remove_dir_all(&az).unwrap();
        fs::create_dir(&az).unwrap();
        ok(&follow);
    }
    ok(&["promote", &far]);
    check_family(&far);
}

mod as_root {
    use super::*;
    use crate::common::Mount;

    /// Leaves each disk with only what has reached its device. Links need it to be mounted at the same path again.
    fn cut_power(disks: &[Mount]) {
        for disk in disks {
            let cut = disk.path.with_extension("cut");
            fs::copy(disk.image(), &cut).unwrap();
            assert!(disk.unmount());
            fs::rename(cut, disk.image()).unwrap();
            assert!(disk.mount_again());
        }
    }

    #[test]
    #[ignore = "needs root: mounts file systems"]
    fn moves_to_and_from_two_disks_go_on_after_a_power_cut() {
        for case in common::rounds(common::cases(1, 6), 6) {
            let dir = common::dir();
            let disks = ["a", "b", "c", "old"].map(|name| Mount::new(dir.path(), name, 400));
            let azs = disks.each_ref().map(|disk| disk.path.clone());
            let trial = azs[3].join("trial");
            let mut old = text(&trial).to_string();
            with_fork(&old);
            let memory = Mount::ramfs(dir.path(), "memory");
            let unsafe_layout = argument(&[azs[0].clone(), memory.path.clone(), azs[0].join("lost+found")]);
            refuses(&["move", &old, &unsafe_layout, "--allow-volatile"], &["slots 0, 1, 4, 5 all depend on the disk"]);
            for (new, slots) in [(&azs[..2], [2, 4, 5, 0, 1, 3]), (&azs[..3], [5, 4, 5, 4, 5, 4])] {
                let mut moving = command(&["move", &old, &argument(new)]);
                let mut moving = Child::spawn(moving.stdout(Stdio::null()).stderr(Stdio::null()));
                let place = &Placement::new(new).slots()[slots[case as usize]];
                until(|| place.exists() || moving.has_ended());
                moving.kill();
                cut_power(&disks);
                assert_eq!(ok(&["get", &old, "t", "k"]).trim(), "own");
                ok(&["move", &old, &argument(new)]);
                cut_power(&disks);
                old = argument(new);
                drop(fs::remove_dir_all(&trial));
                check_family(&old);
                assert_eq!(ok(&["info", &old]).matches("can be lost").count(), new.len());
            }
        }
    }
}
