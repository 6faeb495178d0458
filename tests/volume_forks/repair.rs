//! A writer fills a new disk for its closed forks, and keeps nobody from using them.

use super::named::with_trial;
use super::{NOTES, new_volume, note, options};
use crate::common::{self, PATIENCE, let_time_pass, until_or};
use quorate::{Health, Options, Placement, Store, Volume};
use std::fs;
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
