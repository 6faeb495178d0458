//! Commits pay a store's debt, with space that is reserved for it. A handle that only reads pays nothing.

use super::{BLOBS, NOTES, create, notes, on_disk, open, options, unmerged, write};
use crate::common::{self, until};
use quorate::{Debt, Store};
use std::time::Duration;

#[test]
fn a_handle_that_commits_nothing_leaves_the_debt_to_one_that_does() {
    let dir = common::dir();
    unmerged(dir.path(), |store| {
        store.insert(BLOBS, 1, &[1; 100_000][..]).unwrap().wait().unwrap();
        write(store, &notes(0..1, "old", 10));
        store.remove(BLOBS, 1).unwrap().wait().unwrap();
        write(store, &notes(0..200, "new", 500))
    });
    let debt = on_disk(dir.path()).debt().unwrap();
    assert!((100_000..150_000).contains(&debt.unmerged_bytes), "{debt:?}");
    let store = open(dir.path());
    assert!(store.get(NOTES, 7).unwrap().is_some());
    store.update(|txn| txn.table(NOTES)?.len()).unwrap().1.wait().unwrap();
    common::let_time_pass(Duration::from_millis(100));
    assert_eq!(store.volume().health().debt, Some(debt));
    assert!(store.volume().health().prometheus().contains(&format!("quorate_unmerged_bytes {}", debt.unmerged_bytes)));
    store.close().unwrap();
    assert_eq!(on_disk(dir.path()).debt().unwrap(), debt);

    let store = open(dir.path());
    store.file("file").unwrap().write_at(0, b"a commit to no table").unwrap().wait().unwrap();
    until(|| store.volume().health().debt == Some(Debt::default()));
    until(|| store.bytes_freed() >= 200_000);
}

#[test]
fn journals_do_not_pile_up_in_processes_that_end_at_once() {
    let dir = common::dir();
    write(&create(dir.path()), &notes(0..1, "old", 10));
    for round in 0..12 {
        let store = Store::open(common::placement(dir.path()), &options()).unwrap();
        write(&store, &notes(round..round + 1, "new", 10));
        // A journal with a few entries has two pages.
        let journals = store.read().unwrap().debt().unwrap().unmerged_bytes / (2 * 4096);
        assert!(journals <= 2, "{journals} after {round} rounds");
    }
}

mod as_root {
    use super::*;
    use crate::common::{Mount, PATIENCE, Random};
    use quorate::{ErrorKind, Options, StoreError, Table, WriteTxn};
    use std::io::Write;

    fn noise(random: &mut Random, len: usize) -> Vec<u8> {
        (0..len.div_ceil(8)).flat_map(|_| random.next().to_le_bytes()).take(len).collect()
    }

    #[test]
    #[ignore = "needs root: mounts file systems"]
    fn long_values_that_a_sorted_run_replaces_make_space_on_a_full_disk() {
        let dir = common::dir();
        let disk = Mount::new(dir.path(), "disk", 320);
        let mut random = Random::seeded();
        let long = noise(&mut random, 100_000);
        let short = noise(&mut random, 700);
        let store = create(&disk.path);
        store.load(BLOBS, (0..120).map(|key| (1 << 32 | key, &long[..]))).unwrap().wait().unwrap();
        store.make_runs_eagerly();
        // The merge of the run needs space for all of its other keys before it gets to the long values.
        let keys = || (0..5000).chain((0..120).map(|key| 1 << 32 | key));
        let written = store.update(|txn| keys().try_for_each(|key| txn.table(BLOBS)?.insert(key, &short[..])));
        written.unwrap().1.wait().unwrap();
        store.close().unwrap();
        disk.fill();
        let store = open(&disk.path);
        for key in 0..40 {
            store.insert(BLOBS, 2 << 32 | key, &long[..]).unwrap_or_else(|e| panic!("{key}: {e}")).wait().unwrap();
        }
        let txn = store.read().unwrap();
        let blobs = txn.table(BLOBS).unwrap();
        assert!(keys().all(|key| blobs.get(key).unwrap().unwrap().value() == short));
        assert_eq!(blobs.len().unwrap(), 5160);
        txn.verify().unwrap();
    }

    #[test]
    #[ignore = "needs root: mounts file systems"]
    fn a_value_that_is_written_ahead_takes_the_space_of_those_before_it() {
        let dir = common::dir();
        let disk = Mount::new(dir.path(), "disk", 192);
        let mut random = Random::seeded();
        let store = create(&disk.path);
        for round in 0..8 {
            let value = noise(&mut random, 5 << 20);
            let txn = store.write().unwrap();
            txn.table(BLOBS).unwrap().insert(1, &value[..]).unwrap_or_else(|e| panic!("{round}: {e}"));
            assert!(txn.table(BLOBS).unwrap().get(1).unwrap().unwrap().value() == value);
            txn.commit().unwrap_or_else(|e| panic!("{round}: {e}")).wait().unwrap();
            assert!(store.get(BLOBS, 1).unwrap().unwrap().value() == value);
        }
        store.read().unwrap().verify().unwrap();
    }

    /// The disk holds about two of the values. With `is_beside_commit` the transaction cannot give up its view.
    fn replace_value(mib: u64, is_beside_commit: bool, write: impl Fn(&WriteTxn, &[u8]) -> Result<(), StoreError>) {
        let dir = common::dir();
        let disk = Mount::new(dir.path(), "disk", mib);
        let mut random = Random::seeded();
        let store = create(&disk.path);
        for round in 0..4 {
            let value = noise(&mut random, 7 << 20);
            let replace = || {
                let txn = store.write()?;
                if is_beside_commit {
                    store.insert(NOTES, 1, "beside")?.wait()?;
                }
                write(&txn, &value)?;
                txn.commit()?.wait()
            };
            if let Err(e) = replace() {
                assert!(is_beside_commit && e.kind() == ErrorKind::Full, "{round}: {e}");
                replace().unwrap_or_else(|e| panic!("the second try in round {round}: {e}"));
            }
            assert!(store.get(BLOBS, 1).unwrap().unwrap().value() == value);
        }
        store.read().unwrap().verify().unwrap();
    }

    #[test]
    #[ignore = "needs root: mounts file systems"]
    fn a_streamed_value_takes_the_space_of_those_before_it() {
        for is_beside_commit in [false, true] {
            replace_value(160, is_beside_commit, |txn, value| {
                txn.table(BLOBS)?.insert_with(1, |to| to.write_all(value))
            });
        }
    }

    #[test]
    #[cfg(feature = "sqlite")]
    #[ignore = "needs root: mounts file systems"]
    fn a_large_sqlite_transaction_takes_the_space_of_those_before_it() {
        let dir = common::dir();
        let disk = Mount::new(dir.path(), "disk", 400);
        let store = create(&disk.path);
        let vfs = quorate::sqlite::register(&store).unwrap();
        let db = rusqlite::Connection::open_with_flags_and_vfs("db", Default::default(), vfs).unwrap();
        db.execute_batch("CREATE TABLE t AS SELECT randomblob(20 << 20) AS x").unwrap();
        for round in 0..3 {
            db.execute_batch("UPDATE t SET x = randomblob(20 << 20)").unwrap_or_else(|e| panic!("{round}: {e}"));
        }
        // The pages that a refused transaction has written do not hold up the next one.
        let refused = db.execute_batch("INSERT INTO t VALUES (randomblob(60 << 20))").unwrap_err();
        assert_eq!(refused.sqlite_error_code(), Some(rusqlite::ErrorCode::DiskFull));
        db.execute_batch("UPDATE t SET x = randomblob(20 << 20)").unwrap();
        assert_eq!(db.query_row("PRAGMA quick_check", [], |row| row.get::<_, String>(0)).unwrap(), "ok");
    }

    /// Without that word the next process would wait ten seconds before it could reclaim any space.
    #[test]
    #[ignore = "needs root: mounts file systems"]
    fn a_lock_file_on_a_full_disk_still_tells_that_no_write_is_in_flight() {
        let dir = common::dir();
        let disk = Mount::new(dir.path(), "disk", 64);
        create(&disk.path).close().unwrap();
        disk.fill();
        let _store = open(&disk.path);
        let files = common::azs(&disk.path).into_iter().flat_map(|az| std::fs::read_dir(az).unwrap());
        let locks = files.map(|file| file.unwrap().path()).filter(|path| path.is_file());
        let is_own = |path: &std::path::PathBuf| std::fs::File::open(path).unwrap().try_lock_shared().is_err();
        let texts: Vec<_> = locks.filter(is_own).map(|path| std::fs::read_to_string(path).unwrap()).collect();
        assert!(texts.iter().any(|text| text.contains("quiet")), "{texts:?}");
    }

    /// Loads a table of keys, lets another program fill the disk, and removes the first `removed` keys, which lie all over it.
    fn remove_scattered_keys(mib: u64, keys: u64, removed: u64, key: impl Fn(u64) -> Vec<u8>) {
        const KEYS: Table<&[u8], u64> = Table::new("keys");
        let dir = common::dir();
        let disk = Mount::new(dir.path(), "disk", mib);
        let open = || Store::open_or_create(disk.path.join("store"), &Options::default().stall_max(PATIENCE)).unwrap();
        let mut entries: Vec<_> = (0..keys).map(|n| (key(n), n)).collect();
        entries.sort();
        let store = open();
        store.load(KEYS, entries.iter().map(|(key, n)| (&key[..], n))).unwrap().wait().unwrap();
        store.close().unwrap();
        disk.fill();
        let store = open();
        let refused = (0..100).find_map(|n| store.insert(BLOBS, n, &noise(&mut Random::new(n), 100_000)[..]).err());
        assert_eq!(refused.map(|e| e.kind()), Some(ErrorKind::Full));
        for from in (0..removed).step_by(200) {
            let commit = store.update(|txn| (from..from + 200).try_for_each(|n| txn.table(KEYS)?.remove(&key(n)[..])));
            commit.unwrap_or_else(|e| panic!("after {from} keys: {e}")).1.wait().unwrap();
        }
        let txn = store.read().unwrap();
        let left = txn.table(KEYS).unwrap().iter().map(|entry| entry.unwrap().1.value());
        assert!(left.eq(entries.iter().map(|(_, n)| *n).filter(|n| *n >= removed)));
        txn.verify().unwrap();
    }

    #[test]
    #[ignore = "needs root: mounts file systems"]
    fn keys_that_take_more_space_in_a_journal_than_in_a_leaf_can_be_removed_from_a_full_disk() {
        remove_scattered_keys(160, 60_000, 8000, |n| [vec![b'/'; 900], noise(&mut Random::new(n), 100)].concat());
    }

    /// The journal has one key for each full leaf, or all keys in order. Removing them takes more than the reserve for removals.
    #[test]
    #[ignore = "needs root: mounts file systems"]
    fn buffered_inserts_are_merged_and_can_be_removed_after_another_program_has_filled_the_disk() {
        const KEYS: Table<&[u8], u64> = Table::new("keys");
        let key = |n: u64| [&n.to_be_bytes()[..], &noise(&mut Random::new(n), 800)].concat();
        for (loaded, step) in [(16_000, 4), (1, 1)] {
            let dir = common::dir();
            let disk = Mount::new(dir.path(), "disk", 640);
            let old: Vec<_> = (0..loaded).map(|n| (key(2 * n), n)).collect();
            let new: Vec<_> = (0..4000).map(|n| key(2 * step * n + 1)).collect();
            unmerged(&disk.path, |store| {
                store.load(KEYS, old.iter().map(|(key, n)| (&key[..], n))).unwrap().wait().unwrap();
                let insert = |keys: &[Vec<u8>]| {
                    let written =
                        store.update(|txn| keys.iter().try_for_each(|key| txn.table(KEYS)?.insert(&key[..], 0)));
                    super::super::durable(written.unwrap().1)
                };
                new.chunks(500).map(insert).max().unwrap()
            });
            assert!(on_disk(&disk.path).debt().unwrap().unmerged_bytes > 3_000_000);
            disk.fill();
            let store = open(&disk.path);
            for (number, keys) in new[..3500].chunks(100).enumerate() {
                let removed = store.update(|txn| keys.iter().try_for_each(|key| txn.table(KEYS)?.remove(&key[..])));
                removed.unwrap_or_else(|e| panic!("{loaded} keys, removal {number}: {e}")).1.wait().unwrap();
            }
            let txn = store.read().unwrap();
            let keys = txn.table(KEYS).unwrap();
            assert!(new[3500..].iter().all(|key| keys.get(&key[..]).unwrap().is_some()));
            assert_eq!(keys.len().unwrap(), loaded + 500);
            txn.verify().unwrap();
        }
    }

    #[test]
    #[ignore = "needs root: mounts file systems"]
    fn a_merge_before_the_first_commit_uses_the_reserve_on_a_full_disk() {
        let dir = common::dir();
        let disk = Mount::new(dir.path(), "disk", 640);
        let value = |key: u64| noise(&mut Random::new(key), 800);
        unmerged(&disk.path, |store| {
            store.load(BLOBS, [(0, &value(0)[..])]).unwrap().wait().unwrap();
            let insert = |from: u64| {
                let written = store.update(|txn| {
                    (from..from + 500).try_for_each(|key| txn.table(BLOBS)?.insert(key, &value(key)[..]))
                });
                super::super::durable(written.unwrap().1)
            };
            (0..4000).step_by(500).map(insert).max().unwrap()
        });
        assert!(on_disk(&disk.path).debt().unwrap().unmerged_bytes > 3_000_000);
        disk.fill();
        let store = open(&disk.path);
        store.wait_freed().unwrap();
        let txn = store.read().unwrap();
        assert_eq!(txn.debt().unwrap(), Debt::default());
        let blobs = txn.table(BLOBS).unwrap();
        assert!((0..4000).all(|key| blobs.get(key).unwrap().unwrap().value() == value(key)));
    }

    #[test]
    #[ignore = "needs root: mounts file systems"]
    fn a_sorted_run_is_merged_after_another_program_has_filled_the_disk() {
        let dir = common::dir();
        let disk = Mount::new(dir.path(), "disk", 640);
        let mut random = Random::seeded();
        let mut values = || (0..12_000).map(|_| noise(&mut random, 700)).collect::<Vec<_>>();
        let old = values();
        let new = values();
        let store = create(&disk.path);
        store.load(BLOBS, (0..).zip(old.iter().map(|value| &value[..]))).unwrap().wait().unwrap();
        store.make_runs_eagerly();
        for keys in [0..4000, 4000..8000, 8000..12_000] {
            let written = store
                .update(|txn| keys.clone().try_for_each(|key| txn.table(BLOBS)?.insert(key, &new[key as usize][..])));
            written.unwrap().1.wait().unwrap();
        }
        store.close().unwrap();
        assert!(on_disk(&disk.path).debt().unwrap().unmerged_bytes > 8_000_000);
        disk.fill();
        let store = open(&disk.path);
        store.remove(BLOBS, 0).unwrap().wait().unwrap();
        until(|| store.read().unwrap().debt().unwrap().unmerged_bytes < 100_000);
        let txn = store.read().unwrap();
        let blobs = txn.table(BLOBS).unwrap();
        assert!((1..12_000).all(|key| blobs.get(key).unwrap().unwrap().value() == new[key as usize]));
        txn.verify().unwrap();
    }

    /// Only `.ci/long` runs these.
    mod long {
        use super::*;

        #[test]
        #[ignore = "needs root: mounts file systems"]
        fn a_load_takes_the_space_of_those_before_it() {
            for is_beside_commit in [false, true] {
                // Two values take 155 MiB, and the scratch file of a load 14 MiB. Three values would take 197 MiB.
                replace_value(200, is_beside_commit, |txn, value| txn.table(BLOBS)?.load([(1, value)]));
            }
        }

        #[test]
        #[ignore = "needs root: mounts file systems"]
        fn the_reserve_for_removals_grows_with_the_keys() {
            remove_scattered_keys(800, 200_000, 50_000, |n| noise(&mut Random::new(n), 400));
        }
    }
}
