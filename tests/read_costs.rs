//! How much the reads of tables and files take from the disks.

use crate::common::{self, Random};
use quorate::{Options, Store, Table};
use std::io::{Read, Seek, SeekFrom};
use std::path::Path;

const BLOBS: Table<u32, &[u8]> = Table::new("blobs");

fn noise(len: usize) -> Vec<u8> {
    let mut random = Random::new(1);
    (0..len).map(|_| random.below(256) as u8).collect()
}

fn create(at: &Path, count: u32, len: usize) {
    let (store, value) = (Store::create(at, &Options::default()).unwrap(), noise(len));
    store.load(BLOBS, (0..count).map(|key| (key, &value[..]))).unwrap().wait().unwrap();
    store.close().unwrap();
}

fn kib_read(store: &Store, read: impl FnOnce()) -> u64 {
    let so_far = || store.volume().health().slots.iter().map(|slot| slot.bytes_read).sum::<u64>();
    let before = so_far();
    read();
    (so_far() - before) >> 10
}

#[test]
fn a_scan_reads_ahead_only_what_it_may_use() {
    let dir = common::dir();
    create(dir.path(), 300, 10_000);
    let store = Store::open(dir.path(), &Options::default()).unwrap();
    let table = store.read().unwrap().table(BLOBS).unwrap();
    assert!(kib_read(&store, || assert_eq!(table.keys().count(), 300)) < 64);
    assert!(kib_read(&store, || assert_eq!(table.range(10..20).count(), 10)) < 200);
    assert!((300..900).contains(&kib_read(&store, || assert_eq!(table.iter().rev().take(20).count(), 20))));
    assert_eq!(kib_read(&store, || assert!(table.get(275).unwrap().is_some())), 0);
    assert_eq!(table.iter().count(), 300);
    assert_eq!(kib_read(&store, || assert_eq!(table.iter().count(), 300)), 0);
}

#[test]
fn a_file_is_read_ahead_only_while_it_is_read_in_a_row() {
    let dir = common::dir();
    let (store, bytes) = (Store::create(dir.path(), &Options::default()).unwrap(), noise(4 << 20));
    store.replace_file("file", &bytes[..]).unwrap().1.wait().unwrap();
    store.close().unwrap();
    let store = Store::open(dir.path(), &Options::default()).unwrap();
    let mut file = store.read().unwrap().file("file").unwrap();
    let mut read = |at: usize| {
        let mut part = [0; 4096];
        file.seek(SeekFrom::Start(at as u64)).and_then(|_| file.read_exact(&mut part)).unwrap();
        assert!(part == bytes[at..][..4096]);
    };
    assert!(kib_read(&store, || (0..10).for_each(|n| read((3 << 20) + n * (64 << 10)))) < 300);
    assert!((700..1600).contains(&kib_read(&store, || (0..128).for_each(|n| read(n * 4096)))));
}

#[test]
#[ignore = "slow: .ci/tests runs it"]
#[cfg(not(quorate_posix))]
fn only_the_default_cache_grows_into_free_memory() {
    let dir = common::dir();
    create(dir.path(), 100, 1_000_000);
    for (options, grows) in [(Options::default(), true), (Options::default().cache_bytes(64 << 20), false)] {
        let store = Store::open(dir.path(), &options).unwrap();
        let read_all = || (0..100).for_each(|key| assert!(store.get(BLOBS, key).unwrap().is_some()));
        read_all();
        let (again, health) = (kib_read(&store, read_all), store.volume().health());
        assert!(if grows { again < 5 << 10 } else { again > 30 << 10 }, "{again} KiB");
        assert!(health.memory_bytes <= health.memory_bytes_max);
        store.close().unwrap();
    }
}
