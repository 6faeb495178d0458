//! The space, the threads and the file descriptors of a small store.

use crate::common::{self, until_or};
use quorate::{Options, Store, Table};
use std::os::unix::fs::MetadataExt;
use std::path::Path;

const TABLE: Table<u64, &[u8]> = Table::new("t");

/// The bytes that the files below `dir` take on the disk.
fn on_disk(dir: &Path) -> u64 {
    let of_entry = |entry: std::fs::DirEntry| match entry.metadata().unwrap() {
        found if found.is_dir() => on_disk(&entry.path()),
        found => found.blocks() * 512,
    };
    std::fs::read_dir(dir).unwrap().flatten().map(of_entry).sum()
}

#[test]
fn a_closed_store_keeps_only_its_reserves_and_reading_takes_no_space() {
    let dir = common::dir();
    let open = || Store::open_or_create(dir.path(), &Options::default()).unwrap();
    open().close().unwrap();
    assert!(on_disk(dir.path()) < 5 << 20, "{}", on_disk(dir.path()));
    let store = open();
    let mut random = common::Random::new(1);
    for key in 0..10 {
        store.insert(TABLE, key, Vec::from_iter((0..100_000).map(|_| random.next() as u8))).unwrap().wait().unwrap();
    }
    store.close().unwrap();
    let closed = on_disk(dir.path());
    assert!(closed < 15 << 20, "{closed}");
    let store = open();
    assert!(store.get(TABLE, 0).unwrap().is_some());
    // Each slot has a superblock more until the oldest one is removed.
    assert!(on_disk(dir.path()) <= closed + 6 * (32 << 10), "{} {closed}", on_disk(dir.path()));
    store.close().unwrap();
}

#[test]
#[cfg_attr(quorate_posix, ignore = "needs Linux: inotify")]
fn idle_stores_share_threads_and_close_files() {
    if !common::in_own_process(idle_stores_share_threads_and_close_files) {
        return;
    }
    const STORES: usize = 10;
    let dir = common::dir();
    let count = |what: &str| std::fs::read_dir(format!("/proc/self/{what}")).unwrap().count();
    let threads_before = count("task");
    let descriptors_before = count("fd");
    let added = || (count("task") - threads_before, count("fd") - descriptors_before);
    let open = |number: usize| {
        let at = dir.path().join(number.to_string());
        std::fs::create_dir(&at).unwrap();
        let store = Store::open_or_create(at, &Options::default()).unwrap();
        store.insert(TABLE, 0, b"before").unwrap().wait().unwrap();
        store
    };
    let stores = Vec::from_iter((0..STORES).map(open));
    let own_threads = if stores[0].volume().health().io == "io_uring" { 3 } else { 8 };
    let is_idle = |(threads, descriptors)| threads <= own_threads * STORES + 7 && descriptors <= 27 * STORES + 2;
    until_or(|| is_idle(added()), || format!("{:?}", added()));
    for store in stores {
        store.insert(TABLE, 1, vec![7; 600_000]).unwrap().wait().unwrap();
        store.close().unwrap();
    }
    until_or(|| added() == (0, 0), || format!("{:?}", added()));
}
