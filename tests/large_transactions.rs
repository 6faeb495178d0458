//! Transactions that are larger than their memory: under a memory limit, beside other commits, killed, and on a full volume.

use crate::common::{self, Child, PATIENCE, Random, in_own_process, let_time_pass, rounds, say};
use quorate::{ErrorKind, Options, Store, StoreError, Table, WriteTxn};
use rustix::process::{Resource, Rlimit, setrlimit};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

const ROWS: Table<u64, (u64, &[u8])> = Table::new("rows");

/// Transactions spill beyond 4 MiB.
fn options() -> Options {
    Options::default().write_buffer_bytes(8 << 20).pack(false)
}

/// Writes `stamp` to all rows in a scattered order, to a long value and to a file.
fn stamp_all(txn: &WriteTxn, rows: u64, stamp: u64) -> Result<(), StoreError> {
    let mut table = txn.table(ROWS)?;
    (0..rows).try_for_each(|n| table.insert(n * 7919 % rows, (stamp, &[7; 200])))?;
    table.insert(rows, (stamp, vec![7; 50_000]))?;
    txn.file("stamp")?.write_at(0, &stamp.to_le_bytes())
}

/// The stamp that all rows and the file have.
fn stamp_of(store: &Store, rows: u64) -> u64 {
    let read = store.read().unwrap();
    read.verify().unwrap();
    let mut stamp = [0; 8];
    read.file("stamp").unwrap().read_at(0, &mut stamp).unwrap();
    let stamp = u64::from_le_bytes(stamp);
    let stamped = read.table(ROWS).unwrap().iter().filter(|entry| entry.as_ref().unwrap().1.value().0 == stamp);
    assert_eq!(stamped.count() as u64, rows + 1);
    stamp
}

fn pages_when_idle(store: &Store) -> usize {
    store.wait_freed().unwrap();
    store.sync().wait().unwrap();
    store.volume().view().pages().unwrap().len()
}

fn store_within(mib: u64) -> (tempfile::TempDir, Store) {
    setrlimit(Resource::Data, Rlimit { current: Some(mib << 20), maximum: Some(mib << 20) }).unwrap();
    let dir = common::dir();
    let store = Store::create(dir.path(), &Options::default()).unwrap();
    (dir, store)
}

#[test]
#[ignore = "slow: .ci/tests runs it"]
fn a_transaction_can_be_larger_than_the_memory_limit() {
    if !in_own_process(a_transaction_can_be_larger_than_the_memory_limit) {
        return;
    }
    const COUNT: u64 = 300_000;
    let (_dir, store) = store_within(256);
    let txn = store.write().unwrap();
    let mut table = txn.table(ROWS).unwrap();
    (0..COUNT).for_each(|n| table.insert(n * 7919 % COUNT, (n, &[7; 1000])).unwrap());
    assert_eq!(table.get(7919).unwrap().unwrap().value().0, 1);
    txn.commit().unwrap().wait().unwrap();
    store.update(|txn| txn.table(ROWS)?.retain(|key, _| key % 2 == 0)).unwrap().1.wait().unwrap();
    assert_eq!(store.read().unwrap().table(ROWS).unwrap().len().unwrap(), COUNT / 2);
}

#[test]
#[ignore = "slow: .ci/tests runs it"]
fn transactions_share_their_memory() {
    if !in_own_process(transactions_share_their_memory) {
        return;
    }
    const COUNTS: Table<u64, u64> = Table::new("counts");
    let (_dir, store) = store_within(192);
    let scattered = |n: u64| n.wrapping_mul(0x9E37_79B9_7F4A_7C15);
    std::thread::scope(|scope| {
        for thread in 0..8 {
            let (store, keys) = (&store, thread * 60_000..(thread + 1) * 60_000);
            scope
                .spawn(move || store.load(ROWS, keys.map(|n| (scattered(n), (n, &[7; 200])))).unwrap().wait().unwrap());
        }
    });
    assert_eq!(store.read().unwrap().table(ROWS).unwrap().len().unwrap(), 480_000);
    let add_all = |txn: &WriteTxn| (0..1_000_000).try_for_each(|n| txn.table(COUNTS)?.add(scattered(n), 1));
    store.update(add_all).unwrap().1.wait().unwrap();
    assert_eq!(store.read().unwrap().table(COUNTS).unwrap().len().unwrap(), 1_000_000);
}

#[test]
#[ignore = "slow: .ci/tests runs it"]
fn a_hundred_thousand_files_or_tables_fit_into_a_transaction() {
    if !in_own_process(a_hundred_thousand_files_or_tables_fit_into_a_transaction) {
        return;
    }
    let (_dir, store) = store_within(512);
    let names = || (0..100_000).map(|n| format!("number {n}"));
    let new_table = |txn: &WriteTxn, name: String| txn.table(Table::<u64, u64>::new(&name))?.insert(1, 2);
    store.update(|txn| names().try_for_each(|name| txn.file(&name)?.write_at(0, &[7; 100]))).unwrap().1.wait().unwrap();
    store.update(|txn| names().try_for_each(|name| new_table(txn, name))).unwrap().1.wait().unwrap();
    let read = store.read().unwrap();
    assert_eq!((read.files().unwrap().len(), read.tables().unwrap().len()), (100_000, 100_000));
    // The list of a transaction's tables is the one thing that must fit.
    let txn = store.write().unwrap();
    let refused = (0..).find_map(|n| new_table(&txn, format!("more {n}")).err());
    assert!(matches!(refused, Some(StoreError::TooLarge { .. })), "{refused:?}");
}

#[test]
#[ignore = "slow: .ci/tests runs it"]
fn small_commits_go_on_while_a_large_one_is_written() {
    const COUNT: u64 = 200_000;
    let dir = common::dir();
    let store = Store::create(dir.path(), &options()).unwrap();
    store.update(|txn| stamp_all(txn, COUNT, 0)).unwrap().1.wait().unwrap();
    let (is_over, commits) = (AtomicBool::new(false), AtomicU64::new(0));
    std::thread::scope(|scope| {
        let _end = common::Raise(&is_over);
        scope.spawn(|| {
            while !is_over.load(Ordering::Relaxed) {
                let n = commits.fetch_add(1, Ordering::Relaxed);
                store.insert(ROWS, COUNT + 1 + n, (0, &[])).unwrap().wait().unwrap();
            }
        });
        let txn = store.write().unwrap();
        stamp_all(&txn, COUNT, 1).unwrap();
        let before = commits.load(Ordering::Relaxed);
        drop(txn.commit().unwrap());
        assert!(commits.load(Ordering::Relaxed) >= before + 5, "the commit has held up the table");
    });
    assert_eq!(stamp_of(&store, COUNT), 1);
    assert_eq!(store.read().unwrap().table(ROWS).unwrap().len().unwrap(), COUNT + 1 + commits.into_inner());
}

const KILLED_ROWS: u64 = 30_000;

#[test]

fn child_that_stamps() {
    let Ok(at) = std::env::var("STAMPED_STORE") else { return };
    let store = Store::open(at, &options()).unwrap();
    for stamp in stamp_of(&store, KILLED_ROWS) + 1..u64::MAX {
        say(format!("begins {stamp}"));
        store.update(|txn| stamp_all(txn, KILLED_ROWS, stamp)).unwrap().1.wait().unwrap();
    }
}

#[test]
#[ignore = "slow: .ci/tests runs it"]
fn a_kill_leaves_all_or_nothing_and_no_pages() {
    let dir = common::dir();
    let store = Store::create(dir.path(), &options()).unwrap();
    store.update(|txn| stamp_all(txn, KILLED_ROWS, 0)).unwrap().1.wait().unwrap();
    let pages = pages_when_idle(&store);
    store.close().unwrap();
    let mut random = Random::seeded();
    for _ in rounds(6, 60) {
        let child = Child::start(child_that_stamps, &[("STAMPED_STORE", dir.path().display().to_string())]);
        let first = child.until("begins", PATIENCE).unwrap();
        let_time_pass(Duration::from_millis(random.below(600)));
        let last = child.kill().into_iter().rfind(|line| line.starts_with("begins")).unwrap_or(first);
        let begun: u64 = last.rsplit(' ').next().unwrap().trim().parse().unwrap();
        let store = Store::open(dir.path(), &options()).unwrap();
        assert!((begun - 1..=begun).contains(&stamp_of(&store, KILLED_ROWS)));
        assert!(pages_when_idle(&store) <= pages + 2);
        store.close().unwrap();
    }
}

#[test]
#[ignore = "slow: .ci/tests runs it"]
fn a_transaction_that_overfills_the_volume_fails_whole_and_leaves_its_space() {
    let dir = common::dir();
    let store = Store::create(dir.path(), &options().pg_size(64 << 20).max_bytes(128 << 20)).unwrap();
    store.update(|txn| stamp_all(txn, 30_000, 1)).unwrap().1.wait().unwrap();
    let pages = pages_when_idle(&store);
    let refused = store.update(|txn| stamp_all(txn, 700_000, 2)).unwrap_err();
    assert_eq!(refused.kind(), ErrorKind::Full, "{refused}");
    assert_eq!((stamp_of(&store, 30_000), pages_when_idle(&store)), (1, pages));
    store.update(|txn| stamp_all(txn, 100_000, 3)).unwrap().1.wait().unwrap();
    assert_eq!(stamp_of(&store, 100_000), 3);
}

#[test]
#[ignore = "slow: .ci/tests runs it"]
fn a_watch_a_fork_and_a_snapshot_see_a_large_commit_whole_or_not_at_all() {
    const COUNT: u64 = 30_000;
    #[cfg(feature = "encrypt")]
    let options = || options().keys(quorate::Keys::secret(quorate::Secret::new(&[1; 32])));
    let dir = common::dir();
    let store = Store::create(dir.path(), &options()).unwrap();
    store.update(|txn| stamp_all(txn, COUNT, 1)).unwrap().1.wait().unwrap();
    let mut watch = store.watch(ROWS).unwrap();
    let txn = store.write().unwrap();
    stamp_all(&txn, COUNT, 2).unwrap();
    store.create_fork("fork").unwrap();
    store.volume().snapshot("before").unwrap();
    txn.commit().unwrap().wait().unwrap();
    let mut stamps = Vec::new();
    let mut is_partial = true;
    while is_partial {
        let batch = watch.wait_for(PATIENCE).unwrap().unwrap();
        is_partial = batch.is_partial;
        stamps.extend(batch.into_iter().map(|change| change.new.unwrap().value().0));
    }
    assert!(stamps == vec![2; COUNT as usize + 1]);

    let fork = store.open_fork("fork", &options()).unwrap();
    assert_eq!(stamp_of(&fork, COUNT), 1);
    fork.update(|txn| stamp_all(txn, COUNT, 3)).unwrap().1.wait().unwrap();
    assert_eq!([stamp_of(&store, COUNT), stamp_of(&fork, COUNT)], [2, 3]);

    let undone = store.write().unwrap();
    stamp_all(&undone, COUNT, 4).unwrap();
    store.volume().backtrack("before").unwrap();
    assert_eq!(undone.commit().unwrap_err().kind(), ErrorKind::Conflict);
    assert_eq!(stamp_of(&store, COUNT), 1);
}
