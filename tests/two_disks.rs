//! A volume in two directories: each holds three copies, and either may be lost.

use crate::common::{self, until};
use quorate::{Cold, ForkError, OpenError, Options, PageId, Placement, Slot, Volume};
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

fn options() -> Options {
    Options::default().pg_size(64 << 20)
}

/// A closed volume whose page 0 begins with 1.
fn create(at: &Path) -> [PathBuf; 2] {
    let [a, b, _] = common::make_azs(at);
    let volume = Volume::create([&a, &b], &options()).unwrap();
    common::patch(&volume, PageId::ROOT, 0, &[1]);
    volume.close().unwrap();
    [a, b]
}

/// Opens the volume, waits for six copies, and replaces the first byte of page 0.
#[track_caller]
fn go_on(at: impl Into<Placement>, expected: u8, next: u8) {
    let volume = Volume::open(at, &options()).unwrap();
    assert_eq!(volume.read(PageId::ROOT).unwrap()[0], expected);
    common::patch(&volume, PageId::ROOT, 0, &[next]);
    until(|| volume.health().whole() == 6 && volume.health().conditions.is_empty());
    volume.close().unwrap();
}

fn first_byte(at: impl Into<Placement>) -> u8 {
    Volume::open_read_only(at, &options()).unwrap().view().read(PageId::ROOT).unwrap()[0]
}

fn empty(az: &Path) {
    fs::remove_dir_all(az).unwrap();
    fs::create_dir(az).unwrap();
}

#[test]
fn either_directory_can_be_lost_and_commits_wait_for_an_empty_one() {
    let dir = common::dir();
    let azs = create(dir.path());
    let health = Volume::open_read_only(azs.clone(), &options()).unwrap().health();
    let slots = Vec::from_iter(health.azs.iter().map(|az| az.slots.clone()));
    assert_eq!(slots, [[0, 1, 4].map(Slot), [2, 3, 5].map(Slot)]);
    assert_eq!(health.shared_devices, [(0, 1)]);
    assert!(health.conditions.is_empty() && health.disks.iter().all(|disk| !disk.can_be_lost()));
    for (byte, az) in (1..).zip(&azs) {
        fs::remove_dir_all(az).unwrap();
        assert_eq!(first_byte(azs.clone()), byte);
        assert!(matches!(Volume::open_or_create(azs.clone(), &options()), Err(OpenError::Quorum { .. })));
        assert!(!az.exists());
        fs::create_dir(az).unwrap();
        go_on(azs.clone(), byte, byte + 1);
    }
}

#[test]
fn a_running_writer_reads_without_a_directory_and_goes_on_in_an_empty_one() {
    let dir = common::dir();
    let azs = create(dir.path());
    let volume = Volume::open(azs.clone(), &options().stall_max(common::PATIENCE)).unwrap();
    for (byte, az) in (1..).zip(&azs) {
        common::lose_az(az);
        until(|| volume.health().whole() == 3);
        assert_eq!(volume.read(PageId::ROOT).unwrap()[0], byte);
        std::thread::scope(|scope| {
            let commit = scope.spawn(|| common::patch(&volume, PageId::ROOT, 0, &[byte + 1]));
            common::let_time_pass(Duration::from_millis(100));
            assert!(!commit.is_finished() && !az.exists());
            fs::create_dir(az).unwrap();
        });
        until(|| volume.health().whole() == 6);
    }
    assert!(matches!(Volume::open(azs.clone(), &options()), Err(OpenError::Locked { .. })));
    volume.close().unwrap();
    assert_eq!(first_byte(azs), 3);
}

#[test]
fn the_wrong_number_or_order_of_directories_changes_nothing() {
    let [two, three] = [(); 2].map(|()| common::dir());
    let [a, b] = create(two.path());
    let c = two.path().join("c");
    let [x, y, z] = common::make_azs(three.path());
    Volume::create([&x, &y, &z], &options()).unwrap().close().unwrap();
    let before = [&two, &three].map(|dir| common::bytes_below(dir.path()));
    let refusal = |paths: &[&PathBuf]| Volume::open_or_create(Placement::new(paths), &options()).unwrap_err();
    for (paths, words) in [
        (&[&a, &b, &c][..], "lies in two directories"),
        (&[&a, &c, &b], "lies in two directories"),
        (&[&c, &b, &two.path().join("missing")], "lies in two directories"),
        (&[&x, &y], "two of a volume's three directories"),
    ] {
        assert!(matches!(refusal(paths), OpenError::Placement(why) if why.contains(words)), "{paths:?}");
    }
    for paths in [&[&b, &a][..], &[&c, &a], &[&x, &z], &[&z, &y], &[&y, &z], &[&x, &c], &[&c, &y], &[&c, &z], &[&a]] {
        refusal(paths);
    }
    assert!(before == [&two, &three].map(|dir| common::bytes_below(dir.path())));
    assert_eq!(fs::read_dir(&c).unwrap().count(), 0);
}

#[test]
fn a_disk_that_returns_after_its_replacement_catches_up() {
    let dir = common::dir();
    let [a, b] = create(dir.path());
    let old = dir.path().join("old");
    fs::rename(&b, &old).unwrap();
    fs::create_dir(&b).unwrap();
    go_on([&a, &b], 1, 2);
    fs::remove_dir_all(&b).unwrap();
    fs::rename(&old, &b).unwrap();
    go_on([&a, &b], 2, 3);
    empty(&a);
    go_on([&a, &b], 3, 4);
}

#[test]
fn halves_that_were_both_continued_are_not_mixed() {
    let dir = common::dir();
    let [a, b] = create(dir.path());
    let [c, d] = ["c", "d"].map(|name| dir.path().join(name));
    fs::create_dir(&d).unwrap();
    go_on([&a, &c], 1, 2);
    go_on([&d, &b], 1, 3);
    assert!(matches!(Volume::open([&a, &b], &options()), Err(OpenError::Diverged(_))));
    assert_eq!([first_byte([&a, &c]), first_byte([&d, &b])], [2, 3]);
}

#[test]
fn a_disk_that_returns_does_not_hide_a_fork_that_was_reset_meanwhile() {
    let dir = common::dir();
    let (azs, old) = (create(dir.path()), dir.path().join("old"));
    let fork = Placement::new(&azs).fork("trial").unwrap();
    let volume = Volume::open(azs.clone(), &options()).unwrap();
    volume.create_fork("trial", None).unwrap();
    volume.close().unwrap();
    fs::rename(&azs[1], &old).unwrap();
    fs::create_dir(&azs[1]).unwrap();
    go_on(azs.clone(), 1, 2);
    let volume = Volume::open(azs.clone(), &options()).unwrap();
    volume.reset_fork("trial", None).unwrap();
    volume.close().unwrap();
    go_on(fork.clone(), 2, 3);
    fs::remove_dir_all(&azs[1]).unwrap();
    fs::rename(&old, &azs[1]).unwrap();
    assert_eq!(first_byte(fork), 3);
}

#[test]
fn a_fork_survives_the_loss_of_either_directory() {
    let dir = common::dir();
    let azs = create(dir.path());
    let fork = Placement::from(azs.clone()).fork("trial").unwrap();
    let parent = Volume::open(azs.clone(), &options()).unwrap();
    parent.create_fork("trial", None).unwrap();
    assert!(matches!(parent.create_fork("trial", None), Err(ForkError::Exists(_))));
    parent.close().unwrap();
    go_on(fork.clone(), 1, 2);
    for (byte, az) in (2..).zip(&azs) {
        fs::remove_dir_all(az).unwrap();
        assert_eq!(first_byte(fork.clone()), byte);
        fs::create_dir(az).unwrap();
        let parent = Volume::open(azs.clone(), &options()).unwrap();
        until(|| parent.own_health().whole() == 6);
        parent.close().unwrap();
        go_on(fork.clone(), byte, byte + 1);
    }
}

#[test]
#[ignore = "slow: .ci/tests runs it"]
fn one_directory_has_enough_fragments() {
    let dir = common::dir();
    let azs = create(dir.path());
    let volume = Volume::open(azs.clone(), &options().cold(Cold::ThreePlusThree)).unwrap();
    let mut random = common::Random::seeded();
    let mut pages = Vec::new();
    let size = volume.health().page_size as usize;
    while pages.len() * size < 20 << 20 {
        let mut mtr = volume.begin();
        for _ in 0..64 {
            let (page, bytes) = (mtr.alloc().unwrap(), Vec::from_iter((0..size).map(|_| random.next() as u8)));
            mtr.put(page, bytes.clone());
            pages.push((page, bytes));
        }
        mtr.commit().unwrap().wait().unwrap();
    }
    assert!(volume.compact(common::PATIENCE));
    assert!(volume.wait_cold(common::PATIENCE).unwrap() && volume.health().cold.fragment_bytes > 0);
    volume.close().unwrap();
    for az in &azs {
        empty(az);
        let volume = Volume::open(azs.clone(), &options()).unwrap();
        assert!(pages.iter().all(|(page, bytes)| volume.read(*page).unwrap()[..] == bytes[..]));
        assert!(volume.wait_repaired(common::PATIENCE));
        volume.close().unwrap();
    }
}

mod as_root {
    use super::*;
    use crate::common::Mount;
    use quorate::{ConditionKind, Health};
    use std::collections::BTreeSet;

    fn disks(at: &Path) -> [Mount; 2] {
        ["disk-a", "disk-b"].map(|name| Mount::new(at, name, 128))
    }

    fn can_be_lost(health: &Health) -> Vec<bool> {
        health.disks.iter().map(|disk| disk.can_be_lost()).collect()
    }

    #[test]
    #[ignore = "needs root: mounts file systems"]
    fn a_power_cut_that_destroys_one_disk_loses_no_commit() {
        let dir = common::dir();
        let disks = disks(dir.path());
        let volume = Volume::create([&disks[0].path, &disks[1].path], &options()).unwrap();
        for byte in 1..=common::cases(4, 40) as u8 {
            (0..=byte).for_each(|byte| common::patch(&volume, PageId::ROOT, 0, &[byte]));
            let kept = usize::from(byte % 2);
            let cut = disks[kept].cut(&format!("cut-{byte}"));
            let new = Mount::new(dir.path(), &format!("new-{byte}"), 128);
            let at = if kept == 0 { [&cut.path, &new.path] } else { [&new.path, &cut.path] };
            assert_eq!(first_byte(at), byte);
            let after = Volume::open(at, &options()).unwrap();
            assert_eq!(after.read(PageId::ROOT).unwrap()[0], byte);
            common::patch(&after, PageId::ROOT, 0, &[0]);
            after.close().unwrap();
        }
        volume.close().unwrap();
    }

    #[test]
    #[ignore = "needs root: mounts file systems"]
    fn a_bare_mount_point_does_not_count_as_a_new_disk() {
        let dir = common::dir();
        let disks = disks(dir.path());
        let at = [&disks[0].path, &disks[1].path];
        Volume::create(at, &options()).unwrap().close().unwrap();
        for disk in &disks {
            assert!(disk.unmount());
            assert!(matches!(Volume::open_or_create(at, &options()), Err(OpenError::Quorum { .. })));
            assert_eq!(fs::read_dir(&disk.path).unwrap().count(), 0);
            assert_eq!(can_be_lost(&Volume::open_read_only(at, &options()).unwrap().health()), [false]);
            assert!(disk.format() && disk.mount_again());
            go_on(at, 0, 0);
        }
    }

    #[test]
    #[ignore = "needs root: mounts file systems"]
    fn four_copies_on_one_of_two_disks_are_refused_or_reported() {
        let dir = common::dir();
        let disks = disks(dir.path());
        let [a, b, _] = common::make_azs(&disks[0].path);
        let memory = Mount::ramfs(dir.path(), "memory");
        let refused = Volume::create([&a, &b, &memory.path], &options().allow_volatile(true)).unwrap_err();
        assert!(
            matches!(&refused, OpenError::Placement(why) if why.contains("slots 0, 1, 2, 3 all depend")),
            "{refused}"
        );
        assert_eq!(fs::read_dir(&a).unwrap().count(), 0);

        let at = [&a, &disks[1].path];
        let volume = Volume::create(at, &options()).unwrap();
        let is_reported = |health: Health| health.condition(ConditionKind::LayoutUnsafe).is_some();
        until(|| can_be_lost(&volume.health()) == [true, true]);
        let metrics = volume.health().prometheus();
        for family in ["can_be_lost", "repairs_total", "errors_total", "departures_total"] {
            assert_eq!(metrics.matches(&format!("quorate_disk_{family}{{disk=\"loop")).count(), 2, "{metrics}");
        }
        volume.replace(Slot(5), &b).unwrap();
        until(|| is_reported(volume.health()) && can_be_lost(&volume.health()) == [false, true]);
        volume.close().unwrap();
        assert!(is_reported(Volume::open_read_only(at, &options()).unwrap().health()));
    }

    #[test]
    #[ignore = "needs root: mounts file systems"]
    fn a_volume_that_ends_up_on_one_disk_is_reported() {
        let dir = common::dir();
        let disks = disks(dir.path());
        let [a, ..] = common::make_azs(&disks[0].path);
        Volume::create([&a, &disks[1].path], &options()).unwrap().close().unwrap();
        let b = disks[0].path.join("copy");
        common::copy(&disks[1].path, &b);
        let volume = Volume::open([&a, &b], &options()).unwrap();
        until(|| volume.health().whole() == 6 && volume.health().condition(ConditionKind::LayoutUnsafe).is_some());
        volume.close().unwrap();
        let health = Volume::open_read_only([&a, &b], &options()).unwrap().health();
        assert!(health.condition(ConditionKind::LayoutUnsafe).is_some());
    }

    #[test]
    #[ignore = "needs root: mounts file systems"]
    fn a_trial_with_loop_devices_on_one_drive_is_created_and_reported() {
        let dir = common::dir();
        let outer = Mount::new(dir.path(), "outer", 256);
        let inner = Mount::new(&outer.path, "inner", 128);
        let [a, b, _] = common::make_azs(dir.path());
        let volume = Volume::create([&a, &b, &inner.path], &options()).unwrap();
        until(|| volume.health().condition(ConditionKind::LayoutUnsafe).is_some());
        volume.close().unwrap();
    }

    #[test]
    #[ignore = "needs root: mounts file systems"]
    fn copies_that_were_moved_still_depend_on_the_disk_of_their_links() {
        let dir = common::dir();
        let disks = disks(dir.path());
        let volume = Volume::create(common::make_azs(&disks[0].path), &options()).unwrap();
        for slot in [0, 2, 4] {
            volume.replace(Slot(slot), disks[1].path.join(slot.to_string())).unwrap();
            until(|| volume.health().whole() == 6);
        }
        let found =
            BTreeSet::from_iter(volume.health().disks.iter().map(|disk| (disk.slots.len(), disk.can_be_lost())));
        assert_eq!(found, [(6, false), (3, true)].into());
        volume.close().unwrap();
    }
}
