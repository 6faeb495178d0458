//! `quorate move`: a trial volume in one directory moves to three.

use super::interface::check_keys;
use super::{command, fails, json, ok, run, text};
use crate::common::{self, Child, until};
use quorate::{OpenError, Options, PageId, Placement, Volume};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::atomic::{AtomicBool, Ordering};

/// The three directories as one argument.
fn argument(azs: &[PathBuf; 3]) -> String {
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
        moved(&trial, &azs);
        fs::remove_dir_all(&trial).unwrap();
        assert!(ok(&["verify", &argument(&azs)]).starts_with("OK"));
        fs::remove_dir_all(at).unwrap();
    }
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
    fails(&["move", v, a], 2, &["specify three directories"]);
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
