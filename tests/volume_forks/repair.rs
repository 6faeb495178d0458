//! A writer scrubs its closed forks and fills a new disk for them, and keeps nobody from using them.

use super::named::with_trial;
use super::{NOTES, PAGE, new_volume, note, options};
use crate::common::{self, PATIENCE, let_time_pass, until, until_or};
use quorate::{ConditionKind, Health, Options, Placement, Store, Volume};
use std::fs;
use std::os::unix::fs::FileExt;
use std::time::Duration;

/// Each check opens the fork, so there are pauses between them.
fn until_fork(fork: &Placement, holds: impl Fn(&Health) -> bool) {
    let health = || Volume::open_read_only(fork.clone(), &options().caretaker(true)).unwrap().own_health();
    let check = || {
        let_time_pass(Duration::from_millis(200));
        holds(&health())
    };
    until_or(check, || format!("{:?}", health().conditions));
}

fn lose_two_disks_in_turn(options: &Options) {
    let (dir, at, parent) = new_volume(options);
    let parent = Store::over(parent).unwrap();
    parent.volume().create_fork("outer", None).unwrap();
    let outer = at.fork("outer").unwrap();
    let inner = outer.fork("inner").unwrap();
    let fork = Store::open(outer.clone(), options).unwrap();
    fork.insert(NOTES, 1, "outer").unwrap().wait().unwrap();
    fork.volume().create_fork("inner", None).unwrap();
    fork.close().unwrap();
    for az in &common::azs(dir.path())[..2] {
        common::lose_az(az);
        fs::create_dir(az).unwrap();
        for fork in [&outer, &inner] {
            until_fork(fork, |health| health.whole() == 6 && health.holder.is_none());
        }
    }
    assert!(parent.volume().wait_repaired(PATIENCE));
    parent.close().unwrap();
    common::lose_az(&common::azs(dir.path())[2]);
    assert_eq!(note(&Store::open(inner, options).unwrap(), 1).as_deref(), Some("outer"));
}

#[test]
#[ignore = "slow: .ci/tests runs it"]
fn closed_forks_outlive_all_their_first_disks() {
    std::thread::scope(|scope| {
        scope.spawn(|| lose_two_disks_in_turn(&options()));
        #[cfg(feature = "encrypt")]
        lose_two_disks_in_turn(&options().keys(quorate::Keys::secret(quorate::Secret::new(&[1; 32]))));
    });
}

/// The repair of a small fork is too short to meet, so an open with its address stands in for it.
#[test]
#[ignore = "slow: .ci/tests runs it"]
fn the_repair_gives_way_to_an_open_a_reset_and_a_removal() {
    let (_dir, at, trial) = with_trial();
    let parent = Volume::open(at, &options()).unwrap();
    let uses: [&dyn Fn(); 3] = [
        &|| Store::open(trial.clone(), &options()).unwrap().close().unwrap(),
        &|| drop(parent.reset_fork("trial", None).unwrap()),
        &|| parent.remove_fork("trial").unwrap(),
    ];
    for used in uses {
        let repair = Volume::open(trial.clone(), &options().address("the repair by its parent")).unwrap();
        used();
        assert!(repair.own_health().ended.is_some());
    }
}

/// Makes the fork `name` with log of its own, and returns it open.
fn fork_with_log(parent: &Volume, at: &Placement, name: &str, options: &Options) -> (Placement, Volume) {
    parent.create_fork(name, None).unwrap();
    let at = at.fork(name).unwrap();
    let fork = Volume::open(at.clone(), &options.clone().pack(false)).unwrap();
    (0..3).for_each(|_| drop(super::new_pages(&fork, 200, 7)));
    assert!(fork.wait_repaired(PATIENCE));
    (at, fork)
}

/// Overwrites bytes in the first pages of a fork, far from the end of its log. Returns a check for their repair.
fn damage(fork: &Placement, slot: usize) -> impl Fn() -> bool + use<> {
    let files =
        fs::read_dir(fork.paths()[slot / 2].join(format!("slot-{slot}"))).unwrap().map(|file| file.unwrap().path());
    let segment = files.filter(|path| path.file_name().unwrap().to_str().unwrap().starts_with("seg-")).min().unwrap();
    let runs = common::data(&segment).1;
    let first = runs.iter().find_map(|(at, bytes)| Some(at + bytes.iter().position(|byte| *byte != 0)? as u64));
    let offset = first.unwrap() + 100 * PAGE as u64;
    let file = fs::File::options().read(true).write(true).open(segment).unwrap();
    let read = move |file: &fs::File| {
        let mut bytes = [0; 8];
        file.read_exact_at(&mut bytes, offset).unwrap();
        bytes
    };
    let good = read(&file);
    assert_ne!(good, [0; 8]);
    file.write_all_at(&good.map(|byte| !byte), offset).unwrap();
    move || read(&file) == good
}

/// The forks `outer` and `outer/inner`, both closed.
fn two_generations(parent: &Volume, at: &Placement, options: &Options) -> [Placement; 2] {
    let (outer, open) = fork_with_log(parent, at, "outer", options);
    let (inner, second) = fork_with_log(&open, &outer, "inner", options);
    [second, open].into_iter().for_each(|fork| fork.close().unwrap());
    [outer, inner]
}

fn with_key() -> Options {
    #[cfg(feature = "encrypt")]
    return options().keys(quorate::Keys::secret(quorate::Secret::new(&[1; 32])));
    #[cfg(not(feature = "encrypt"))]
    options()
}

#[test]
#[ignore = "slow: .ci/tests runs it"]
fn the_periodic_scrub_reaches_forks_that_were_made_after_the_open() {
    let (_dir, at, parent) = new_volume(&with_key().door(false).scrub_period(Duration::from_secs(1)));
    let forks = two_generations(&parent, &at, &with_key());
    for slot in [0, 5] {
        let checks = forks.each_ref().map(|fork| damage(fork, slot));
        until(|| checks.iter().all(|is_repaired| is_repaired()));
    }
    parent.close().unwrap();
}

#[test]
#[ignore = "slow: .ci/tests runs it"]
fn a_requested_scrub_ends_after_those_of_closed_and_open_forks() {
    let (_dir, at, parent) = new_volume(&with_key());
    let [outer, inner] = two_generations(&parent, &at, &with_key());
    let (busy, _open) = fork_with_log(&parent, &at, "busy", &with_key());
    parent.close().unwrap();
    let keyless = options().caretaker(true);
    let parent = Volume::open(at.clone(), &keyless).unwrap();

    let checks = [&outer, &inner, &busy].map(|fork| damage(fork, 2));
    parent.scrub();
    assert!(parent.wait_repaired(PATIENCE));
    assert_eq!(checks.map(|is_repaired| is_repaired()), [true; 3]);

    let is_repaired = damage(&inner, 3);
    let reader = Volume::open_read_only(at, &keyless).unwrap();
    let writer = reader.running_writer().unwrap();
    writer.scrub().unwrap();
    let mut health = reader.own_health();
    until(|| writer.wait_repaired(PATIENCE, &mut health).unwrap());
    assert!(is_repaired());
}

#[test]
#[ignore = "slow: .ci/tests runs it"]
fn a_scrub_is_not_complete_while_a_fork_is_out_of_reach_or_damaged() {
    let (_dir, at, parent) = new_volume(&options());
    let (trial, fork) = fork_with_log(&parent, &at, "trial", &options());
    fork.close().unwrap();
    let deaf = Volume::open(trial.clone(), &options().door(false)).unwrap();
    parent.scrub();
    assert!(!parent.wait_repaired(PATIENCE));
    let cause = parent.own_health().condition(ConditionKind::CopiesIncomplete).unwrap().cause.clone();
    assert!(cause.contains("fork trial"), "{cause}");
    deaf.close().unwrap();
    until(|| parent.wait_repaired(PATIENCE));
    assert!(parent.own_health().condition(ConditionKind::CopiesIncomplete).is_none());

    (0..6).for_each(|slot| drop(damage(&trial, slot)));
    parent.scrub();
    assert!(!parent.wait_repaired(PATIENCE));
    until(|| parent.health().condition(ConditionKind::NoGoodCopy).is_some());
    parent.remove_fork("trial").unwrap();
    until(|| parent.wait_repaired(PATIENCE));
}
