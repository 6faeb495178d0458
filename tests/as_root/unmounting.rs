//! A close, a drop and the end of a command leave the disk free to be unmounted at once.

use crate::common::{self, Mount, PATIENCE, until};
use quorate::{Options, PageId, Store, Table, Via, Volume};
use rustix::mount::{UnmountFlags, unmount};
use std::path::PathBuf;
use std::time::Instant;

const TABLE: Table<u64, u64> = Table::new("table");
const ROUNDS: u64 = 3;

/// A disk with a closed store.
fn disk(dir: &tempfile::TempDir) -> (Mount, PathBuf) {
    let disk = Mount::new(dir.path(), "disk", 1000);
    let at = disk.path.join("volume");
    std::fs::create_dir(&at).unwrap();
    let store = Store::create(&*at, &Options::default()).unwrap();
    store.insert(TABLE, 0, 0).unwrap().wait().unwrap();
    store.close().unwrap();
    (disk, at)
}

/// Unmounts by one system call, without the time that the start of a program would take.
fn assert_free(disk: &Mount, after: &str) {
    unmount(&disk.path, UnmountFlags::empty()).unwrap_or_else(|e| panic!("after {after}: {e}"));
    assert!(disk.mount_again());
}

#[test]
#[ignore = "needs root: mounts a loop device"]
fn a_close_and_a_drop_free_the_disk() {
    // A child that another test starts has copies of all descriptors for a moment.
    if !common::in_own_process(a_close_and_a_drop_free_the_disk) {
        return;
    }
    let dir = common::dir();
    let (disk, at) = disk(&dir);
    for (round, io_uring) in (0..ROUNDS).flat_map(|round| [(round, true), (round, false)]) {
        let options = Options::default().io_uring(io_uring);
        let store = Store::open(&*at, &options).unwrap();
        let kept = (store.insert(TABLE, round, 1).unwrap(), store.clone(), store.read().unwrap());
        store.close().unwrap();
        assert_free(&disk, "a close with handles left");
        drop(kept);

        Store::open(&*at, &options).unwrap().insert(TABLE, round, 2).unwrap().wait().unwrap();
        assert_free(&disk, "a drop");

        Volume::open_read_only(&*at, &options).unwrap().view().read(PageId::ROOT).unwrap();
        assert_free(&disk, "a reader");

        let old = Volume::open(&*at, &options).unwrap();
        Volume::take_over(&*at, &options).unwrap().close().unwrap();
        old.close().unwrap_err();
        assert_free(&disk, "a writer that was taken over");
    }
}

#[test]
#[ignore = "needs root: mounts a loop device"]
fn members_that_have_left_free_the_disk() {
    if !common::in_own_process(members_that_have_left_free_the_disk) {
        return;
    }
    let dir = common::dir();
    let (disk, at) = disk(&dir);
    for _ in 0..ROUNDS {
        let member = Volume::join(&*at, &Options::default()).unwrap();
        member.view().read(PageId::ROOT).unwrap();
        drop(member);
        assert_free(&disk, "a member without a writer");

        let volume = Volume::open(&*at, &Options::default()).unwrap();
        let heir = Volume::join(&*at, &Options::default().heir(0)).unwrap();
        let reader = Volume::join(&*at, &Options::default()).unwrap();
        until(|| [&heir, &reader].iter().all(|member| member.health().via == Via::Board));
        volume.hand_over(PATIENCE).unwrap();
        reader.view_fresh(PATIENCE).unwrap();
        drop(volume);
        reader.leave().unwrap();
        heir.leave().unwrap();
        assert_free(&disk, "a hand-over");
    }
}

#[cfg(feature = "cli")]
#[test]
#[ignore = "needs root: mounts a loop device"]
fn a_command_that_has_ended_frees_the_disk() {
    use crate::command::{ok, text};
    let dir = common::dir();
    let (disk, at) = disk(&dir);
    let (v, bucket) = (text(&at), format!("file://{}", disk.path.join("bucket").display()));
    let clone = disk.path.join("clone");
    for args in [
        &["put", v, "t", "k", "1"][..],
        &["put", v, "t", "k", "2"],
        &["get", v, "t", "k"],
        &["snapshot", v, "s"],
        &["compact", v],
        &["repair", v],
        &["verify", v],
        &["clone", v, text(&clone)],
        &["backup", "run", v, &bucket, "--once"],
        #[cfg(feature = "sqlite")]
        &["sqlite", v, "db", "CREATE TABLE t(n)"],
    ] {
        ok(args);
        assert_free(&disk, args[0]);
    }
}

#[test]
#[ignore = "needs root: freezes a file system"]
fn a_disk_that_hangs_does_not_hang_a_close() {
    let dir = common::dir();
    let mut disk = Mount::new(dir.path(), "disk", 400);
    let third = Mount::new(dir.path(), "third", 400);
    let azs = [dir.path(), &disk.path, &third.path].map(|disk| disk.join("az"));
    azs.iter().for_each(|az| std::fs::create_dir(az).unwrap());
    let volume = Volume::create(quorate::Placement::new(azs), &Options::default()).unwrap();
    disk.freeze();
    common::patch(&volume, PageId::ROOT, 0, b"beside a frozen disk");
    let begun = Instant::now();
    drop(volume);
    assert!(begun.elapsed() < common::AT_ONCE);
    disk.thaw();
    assert!(disk.unmount(), "the disk is free once it answers");
}
