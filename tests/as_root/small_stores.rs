//! A store with hardly any log has small reserves. They are enough to remove a key after another program has filled the disks.

use crate::common::{self, Child, Mount, PATIENCE, say};
use quorate::{Options, Placement, Store, Table};
use std::io::Write;
use std::path::PathBuf;

const TABLE: Table<u64, &[u8]> = Table::new("t");
const DIRECTORIES: &str = "QUORATE_TEST_SMALL_STORE";

fn open(directories: &[PathBuf]) -> Store {
    Store::open_or_create(Placement::new(directories), &Options::default().stall_max(PATIENCE)).unwrap()
}

#[test]
fn child_that_opens_a_store() {
    let Some(directories) = std::env::var_os(DIRECTORIES) else { return };
    let _store = open(&Vec::from_iter(std::env::split_paths(&directories)));
    say("open");
    common::let_time_pass(PATIENCE);
}

fn fill(disk: &Mount) {
    let mut file = std::fs::File::create(disk.path.join("filler")).unwrap();
    while rustix::fs::fallocate(&file, rustix::fs::FallocateFlags::empty(), file.metadata().unwrap().len(), 4 << 20)
        .is_ok()
    {}
    std::io::Seek::seek(&mut file, std::io::SeekFrom::End(0)).unwrap();
    while file.write_all(&[1; 4096]).and_then(|()| file.sync_data()).is_ok() {}
}

fn remove_on_full_disks(kind: &str, disks: usize, is_killed: bool) {
    let dir = common::dir();
    let mib = if kind == "xfs" { 300 } else { 32 };
    let disks = Vec::from_iter((0..disks).map(|number| Mount::of(dir.path(), &format!("disk-{number}"), mib, kind)));
    let directories = Vec::from_iter(disks.iter().map(|disk| disk.path.join("store")));
    directories.iter().for_each(|directory| std::fs::create_dir(directory).unwrap());
    let store = open(&directories);
    (0..3).for_each(|key| store.insert(TABLE, key, b"value").unwrap().wait().unwrap());
    store.close().unwrap();
    if is_killed {
        let joined = std::env::join_paths(&directories).unwrap().into_string().unwrap();
        let child = Child::start(child_that_opens_a_store, &[(DIRECTORIES, joined)]);
        while child.line(PATIENCE).unwrap() != "open" {}
        child.kill();
    }
    disks.iter().for_each(fill);
    for key in 0..2 {
        let store = open(&directories);
        store.remove(TABLE, key).unwrap().wait().unwrap();
        assert!(store.get(TABLE, key).unwrap().is_none() && store.get(TABLE, 2).unwrap().is_some());
        store.close().unwrap();
    }
}

#[test]
#[ignore = "needs root: mounts file systems"]
fn a_closed_store_removes_keys_on_a_full_xfs() {
    remove_on_full_disks("xfs", 1, false);
}

#[test]
#[ignore = "needs root: mounts file systems"]
fn a_killed_store_removes_keys_on_full_disks() {
    remove_on_full_disks("ext4", 1, true);
    remove_on_full_disks("ext4", 3, true);
}
