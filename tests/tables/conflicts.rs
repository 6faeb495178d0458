//! Conflicts go by keys and ranges, every transaction gets through, and no call grows faster than its job.

use crate::common::{let_time_pass, processor_time, until};
use quorate::{ErrorKind, Options, Store, StoreError, Table, WriteTable, WriteTxn};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

const NUMBERS: Table<u64, u64> = Table::new("numbers");
const OTHER: Table<u64, u64> = Table::new("other");

type Call = fn(&mut WriteTable<'_, u64, u64>) -> Result<(), StoreError>;

/// The keys 0, 10, 20 and so on, up to 990.
fn store_with(options: &Options) -> Store {
    let store = Store::temporary_with(options).unwrap();
    store.load(NUMBERS, (0..100).map(|n| (10 * n, n))).unwrap().wait().unwrap();
    store
}

fn store() -> Store {
    store_with(&Options::default())
}

fn value(store: &Store, table: Table<u64, u64>, key: u64) -> Option<u64> {
    store.volume().sync().wait().unwrap();
    store.get(table, key).unwrap().map(|value| value.value())
}

fn is_conflict(txn: WriteTxn) -> bool {
    match txn.commit() {
        Err(StoreError::Conflict) => true,
        commit => commit.map(|_| false).unwrap(),
    }
}

#[test]
#[ignore = "slow: .ci/tests runs it"]
fn a_transaction_conflicts_with_writes_of_the_keys_that_it_has_read_and_no_others() {
    // A read, keys whose write is a conflict, and keys whose write is none.
    let reads: [(Call, &[u64], &[u64]); 10] = [
        (|table| table.get(20).map(drop), &[20], &[19, 21, 30]),
        (|table| table.get(25).map(drop), &[25], &[20, 26]),
        (|table| table.insert(20, 0).and_then(|()| table.get(20)).map(drop), &[], &[20]),
        (|table| table.range(20..40).try_for_each(|entry| entry.map(drop)), &[20, 35, 39], &[19, 40]),
        (|table| table.range(15..).next().transpose().map(drop), &[15, 20], &[14, 21]),
        (|table| table.last().map(drop), &[990, 5000], &[989]),
        (|table| table.range(5..).visit(|key, _| key < 20), &[5, 20], &[4, 21]),
        (|table| table.len().map(drop), &[5], &[]),
        (|table| table.add(20, 1), &[], &[20]),
        (
            |table| {
                let mut range = table.iter();
                range.next().transpose()?;
                range.seek(500)?;
                range.next().transpose().map(drop)
            },
            &[0, 500],
            &[1, 499, 501],
        ),
    ];
    let writes: [fn(&Store, u64); 4] = [
        |store, key| drop(store.insert(NUMBERS, key, 7).unwrap()),
        |store, key| drop(store.update(|txn| txn.table(NUMBERS)?.remove_range(key..=key)).unwrap()),
        |store, key| {
            drop(store.remove(NUMBERS, key).unwrap());
            store.wait_freed().unwrap();
        },
        |store, key| {
            let with_file =
                |txn: &WriteTxn| txn.table(NUMBERS)?.insert(key, 7).and_then(|()| txn.file("a")?.write_at(0, b"a"));
            drop(store.update(with_file).unwrap());
        },
    ];
    for (row, (read, conflicting, others)) in reads.into_iter().enumerate() {
        for (way, write) in writes.into_iter().enumerate() {
            for key in conflicting.iter().chain(others) {
                let store = store();
                let txn = store.write().unwrap();
                read(&mut txn.table(NUMBERS).unwrap()).unwrap();
                txn.table(OTHER).unwrap().insert(1, 1).unwrap();
                write(&store, *key);
                assert_eq!(is_conflict(txn), conflicting.contains(key), "read {row}, write {way} of key {key}");
            }
        }
    }
}

#[test]
fn a_merge_is_no_conflict() {
    let store = store();
    drop(store.insert(NUMBERS, 5, 5).unwrap());
    let txn = store.write().unwrap();
    let mut numbers = txn.table(NUMBERS).unwrap();
    numbers.insert(6, numbers.iter().count() as u64).unwrap();
    drop(numbers);
    store.wait_freed().unwrap();
    assert!(!is_conflict(txn));
}

#[test]
fn transactions_that_make_the_same_table_conflict_only_by_their_reads() {
    let store = store();
    let begin = |call: Call| {
        let txn = store.write().unwrap();
        call(&mut txn.table(OTHER).unwrap()).unwrap();
        txn
    };
    let blind = begin(|table| table.insert(1, 1));
    let adding = begin(|table| table.add(2, 1));
    let reading_another = begin(|table| table.replace(3, 3).map(drop));
    let reading = begin(|table| table.replace(2, 3).map(drop));
    let other_types = store.write().unwrap();
    other_types.table(Table::<u64, &str>::new(OTHER.name())).unwrap().insert(9, "").unwrap();
    drop(store.insert(OTHER, 2, 20).unwrap());
    assert_eq!(
        [reading, blind, adding, reading_another, other_types].map(is_conflict),
        [true, false, false, false, true]
    );
    assert_eq!([1, 2, 3].map(|key| value(&store, OTHER, key)), [Some(1), Some(21), Some(3)]);
}

#[test]
fn a_table_that_is_loaded_or_renamed_meanwhile_conflicts_with_its_readers() {
    let store = store();
    let begin = |table, call: Call| {
        let txn = store.write().unwrap();
        call(&mut txn.table(table).unwrap()).unwrap();
        txn
    };
    let blind = begin(NUMBERS, |table| table.insert(1, 1));
    let reading = begin(NUMBERS, |table| table.replace(20, 1).map(drop));
    drop(store.load(NUMBERS, [(20, 5)]).unwrap());
    assert_eq!([blind, reading].map(is_conflict), [false, true]);
    let of_missing = begin(OTHER, |table| table.replace(20, 1).map(drop));
    let of_renamed = begin(NUMBERS, |table| table.insert(2, 1));
    drop(store.update(|txn| txn.rename_table(NUMBERS.name(), OTHER.name())).unwrap());
    assert_eq!([of_missing, of_renamed].map(is_conflict), [true, true]);
    assert_eq!([1, 20].map(|key| value(&store, OTHER, key)), [Some(1), Some(5)]);
}

#[test]
fn threads_that_add_to_a_counter_never_run_again() {
    let store = store();
    let runs = AtomicU64::new(0);
    let add = |txn: &WriteTxn| {
        runs.fetch_add(1, Ordering::Relaxed);
        let mut counters = txn.table(OTHER)?;
        counters.add(1, 3)?;
        counters.add(1, -1)
    };
    std::thread::scope(|scope| {
        (0..4).for_each(|_| drop(scope.spawn(|| (0..200).for_each(|_| drop(store.update(add).unwrap())))))
    });
    assert_eq!((value(&store, OTHER, 1), runs.into_inner()), (Some(1600), 800));
}

#[test]
fn a_sum_that_its_type_cannot_hold_is_refused() {
    let store = store();
    let take = || {
        let txn = store.write().unwrap();
        txn.table(NUMBERS).unwrap().add(30, -2).unwrap();
        txn
    };
    let [first, second] = [take(), take()];
    drop(first.commit().unwrap());
    for refused in [second.commit(), store.add(NUMBERS, 30, -2)] {
        assert!(matches!(refused, Err(StoreError::Overflow { .. })), "{refused:?}");
    }
    assert_eq!(value(&store, NUMBERS, 30), Some(1));
}

#[test]
fn a_slow_update_gets_through_and_holds_up_no_other_table() {
    let store = store();
    drop(store.insert(OTHER, 0, 0).unwrap());
    let is_over = AtomicBool::new(false);
    let written = [AtomicU64::new(0), AtomicU64::new(0)];
    let write = |table, count: &AtomicU64| {
        while !is_over.load(Ordering::SeqCst) {
            store.insert(table, 0, count.load(Ordering::SeqCst)).unwrap().wait().unwrap();
            count.fetch_add(1, Ordering::SeqCst);
            let_time_pass(Duration::from_millis(1));
        }
    };
    let mut runs = 0;
    let updated = std::thread::scope(|scope| {
        scope.spawn(|| write(NUMBERS, &written[0]));
        scope.spawn(|| write(OTHER, &written[1]));
        let updated = store.update(|txn| {
            runs += 1;
            txn.tables()?;
            txn.table(NUMBERS)?.replace(0, 7)?;
            let_time_pass(Duration::from_millis(30));
            // The first run meets a conflict. During the others the second table is written.
            let count = &written[usize::from(runs > 1)];
            let before = count.load(Ordering::SeqCst);
            until(|| count.load(Ordering::SeqCst) > before + 2);
            Ok(())
        });
        is_over.store(true, Ordering::SeqCst);
        updated
    });
    drop(updated.unwrap());
    // A loaded machine may outlast one reservation.
    assert!((2..=3).contains(&runs), "{runs} runs");
}

#[test]
fn exclusive_transactions_never_conflict() {
    let store = store();
    let raise = |txn: &WriteTxn| txn.table(NUMBERS)?.update(0, |old| old.map(|old| old + 1));
    let exclusive = || {
        let txn = store.write_exclusive().unwrap();
        raise(&txn).unwrap();
        drop(txn.commit().unwrap());
    };
    std::thread::scope(|scope| {
        for _ in 0..2 {
            scope.spawn(|| (0..100).for_each(|_| exclusive()));
            scope.spawn(|| (0..100).for_each(|_| drop(store.update(raise).unwrap())));
            scope.spawn(|| (0..100).for_each(|_| drop(store.add(NUMBERS, 0, 1).unwrap())));
        }
    });
    assert_eq!(value(&store, NUMBERS, 0), Some(600));
}

#[test]
fn a_commit_beside_a_forgotten_exclusive_transaction_fails_and_reads_go_on() {
    let store = store_with(&Options::default().stall_max(Duration::from_secs(1)));
    let txn = store.write_exclusive().unwrap();
    let refused = store.insert(NUMBERS, 1, 1).unwrap_err();
    assert!(matches!(refused, StoreError::Busy { .. }) && refused.kind() == ErrorKind::Retry, "{refused}");
    assert_eq!(store.get(NUMBERS, 10).unwrap().unwrap().value(), 1);
    drop(txn);
    drop(store.insert(NUMBERS, 1, 1).unwrap());
}

/// Eight times the entries would take 64 times as long. The kernel counts the time in steps of a few milliseconds.
#[test]
#[ignore = "slow: .ci/tests runs it"]
fn no_loop_in_a_transaction_is_quadratic() {
    type Step = fn(&mut WriteTable<'_, u64, u64>, u64) -> Result<(), StoreError>;
    let steps: [Step; 9] = [
        |table, _| table.pop_first().map(drop),
        |table, _| table.pop_last().map(drop),
        |table, n| table.remove(n).and_then(|()| table.len()).and_then(|_| table.is_empty()).map(drop),
        |table, n| {
            table
                .insert(u64::MAX - n, n)
                .and_then(|()| table.remove_range(n..=n))
                .and_then(|()| table.first())
                .map(drop)
        },
        |table, n| table.remove_range(2 * n..=2 * n).and_then(|()| table.len()).map(drop),
        |table, n| {
            table.remove_range(n + 1..=n + 1).and_then(|()| table.insert(0, n)).and_then(|()| table.first()).map(drop)
        },
        |table, n| table.range(n..=n).into_owned().try_for_each(|entry| table.remove(entry?.0.value())),
        |table, _| table.iter().into_owned().take(1).try_for_each(|entry| table.remove(entry?.0.value())),
        |table, n| {
            let all = table.iter().into_owned();
            table.remove_range(2 * n..=2 * n).and_then(|()| table.add(2 * n + 1, 1)).map(|()| drop(all))
        },
    ];
    for (row, step) in steps.into_iter().enumerate() {
        let [few, many] = [500, 4000].map(|count| {
            let store = Store::temporary().unwrap();
            drop(store.load(NUMBERS, (0..count).map(|n| (n, n))).unwrap());
            let txn = store.write().unwrap();
            let mut table = txn.table(NUMBERS).unwrap();
            let begun = processor_time();
            (0..count).try_for_each(|n| step(&mut table, n)).unwrap();
            processor_time() - begun
        });
        assert!(many < 28 * few.max(Duration::from_millis(8)), "loop {row}: {few:?}, then {many:?}");
    }
}

fn fill(table: &mut WriteTable<'_, u64, u64>, count: u64) -> Result<(), StoreError> {
    (0..count).try_for_each(|n| table.insert(n, n))
}

fn drain(table: &mut WriteTable<'_, u64, u64>) -> Result<(), StoreError> {
    std::iter::from_fn(|| table.pop_first().transpose()).try_for_each(|entry| entry.map(drop))
}

#[test]
#[ignore = "slow: .ci/tests runs it"]
fn no_loop_over_removed_keys_of_the_write_buffer_is_quadratic() {
    type Work = fn(&Store, u64) -> Result<(), StoreError>;
    fn change(
        store: &Store,
        change: impl Fn(&mut WriteTable<'_, u64, u64>) -> Result<(), StoreError>,
    ) -> Result<(), StoreError> {
        store.update(|txn| change(&mut txn.table(NUMBERS)?)).map(drop)
    }
    // Each begins with that many buffered keys.
    let works: [Work; 3] = [
        |store, count| {
            change(store, drain).and_then(|()| change(store, |table| fill(table, count).and_then(|()| drain(table))))
        },
        |store, count| {
            change(store, |table| table.clear())?;
            drop(store.load(NUMBERS, (0..count).map(|n| (n, n)))?);
            change(store, drain)
        },
        |store, count| (0..count / 40).try_for_each(|n| change(store, |table| table.remove_range(..40 * n))),
    ];
    for (row, work) in works.into_iter().enumerate() {
        let [few, many] = [1000, 8000].map(|count| {
            let store = store();
            change(&store, |table| fill(table, count)).unwrap();
            let begun = processor_time();
            work(&store, count).unwrap();
            processor_time() - begun
        });
        assert!(many < 28 * few.max(Duration::from_millis(8)), "work {row}: {few:?}, then {many:?}");
    }
}

#[test]
fn an_owned_iterator_has_all_entries_that_were_left() {
    let store = store();
    let txn = store.write().unwrap();
    let mut table = txn.table(NUMBERS).unwrap();
    [5, 35].into_iter().for_each(|key| table.insert(key, 0).unwrap());
    table.remove_range(40..50).unwrap();
    for front in 0..=3 {
        for back in 0..=3 {
            let [visited, iterated] = [(); 2].map(|()| {
                let mut entries = table.range(1..60);
                entries.by_ref().take(front).for_each(drop);
                entries.by_ref().rev().take(back).for_each(drop);
                entries.into_owned()
            });
            let mut keys = Vec::new();
            let keep = |key, _| {
                keys.push(key);
                true
            };
            visited.visit(keep).unwrap();
            assert_eq!(keys, [5, 10, 20, 30, 35, 50][front..6 - back]);
            assert!(iterated.map(|entry| entry.unwrap().0.value()).eq(keys));
        }
    }
}

#[test]
fn a_load_conflicts_with_reads_between_its_keys_and_of_earlier_changes() {
    for (key, conflicts) in [(0, false), (490, false), (500, true), (700, true), (800, true), (801, false)] {
        let store = store();
        let txn = store.write().unwrap();
        txn.table(NUMBERS).unwrap().replace(key, 1).unwrap();
        let load = |txn: &WriteTxn| {
            let mut table = txn.table(NUMBERS)?;
            table.remove(500)?;
            table.load([(800, 0), (700, 0)])
        };
        drop(store.update(load).unwrap());
        assert_eq!(is_conflict(txn), conflicts, "{key}");
        assert_eq!(value(&store, NUMBERS, key) == Some(1), !conflicts, "{key}");
    }
}

#[test]
fn commits_to_other_tables_go_on_beside_a_large_one() {
    let store = store_with(&Options::default().write_buffer_bytes(1 << 20));
    drop(store.insert(OTHER, 0, 0).unwrap());
    // On a loaded machine the other thread may get no turn.
    until(|| {
        let txn = store.write().unwrap();
        fill(&mut txn.table(NUMBERS).unwrap(), 30_000).unwrap();
        let has_read = store.write().unwrap();
        has_read.table(NUMBERS).unwrap().replace(5, 0).unwrap();
        let begun = Instant::now();
        let (longest, took) = std::thread::scope(|scope| {
            let large = scope.spawn(|| txn.commit().map(|_| begun.elapsed()).unwrap());
            let mut ends = vec![Duration::ZERO];
            while !large.is_finished() {
                drop(store.add(OTHER, 0, 1).unwrap());
                ends.push(begun.elapsed());
                let_time_pass(Duration::from_millis(2));
            }
            ends.push(begun.elapsed());
            (ends.windows(2).map(|two| two[1] - two[0]).max().unwrap(), large.join().unwrap())
        });
        assert!(is_conflict(has_read));
        longest < took / 2
    });
    assert_eq!(value(&store, NUMBERS, 29_999), Some(29_999));
    store.read().unwrap().verify().unwrap();
}

/// Commits 20,000 keys while another thread commits small changes, and calls `meanwhile` after `share` of the usual time.
fn large_commit_beside(store: &Store, share: f64, meanwhile: impl FnOnce()) -> Result<(), StoreError> {
    let large = |store: &Store| {
        let txn = store.write().unwrap();
        fill(&mut txn.table(NUMBERS).unwrap(), 20_000).unwrap();
        txn
    };
    let trial = store_with(&Options::default().write_buffer_bytes(1 << 20));
    let txn = large(&trial);
    let begun = Instant::now();
    drop(txn.commit().unwrap());
    let delay = begun.elapsed().mul_f64(share);
    let txn = large(store);
    std::thread::scope(|scope| {
        let commit = scope.spawn(|| txn.commit()?.wait().map(drop));
        let_time_pass(delay);
        drop(store.add(OTHER, 0, 1).unwrap());
        meanwhile();
        commit.join().unwrap()
    })
}

#[test]
fn a_large_commit_does_not_get_past_a_rewind() {
    for share in [0.0, 0.3, 0.7] {
        let store = store_with(&Options::default().write_buffer_bytes(1 << 20));
        store.insert(OTHER, 0, 0).unwrap().wait().unwrap();
        store.volume().snapshot("before").unwrap();
        let result = large_commit_beside(&store, share, || _ = store.volume().backtrack("before").unwrap());
        assert!(result.as_ref().err().is_none_or(|e| e.kind() == ErrorKind::Conflict), "{result:?}");
        store.add(OTHER, 0, 5).unwrap().wait().unwrap();
        assert_eq!((value(&store, NUMBERS, 19_999), value(&store, OTHER, 0)), (None, Some(5)), "{share}");
        store.wait_freed().unwrap();
        store.read().unwrap().verify().unwrap();
    }
}

#[test]
#[ignore = "slow: .ci/tests runs it"]
fn a_large_commit_beside_the_end_of_its_volume_is_whole_or_missing() {
    for share in [0.0, 0.3, 0.7] {
        let dir = crate::common::dir();
        let options = Options::default().write_buffer_bytes(1 << 20);
        let store = Store::create(dir.path(), &options).unwrap();
        [NUMBERS, OTHER].into_iter().for_each(|table| drop(store.insert(table, 0, 0).unwrap()));
        let result = large_commit_beside(&store, share, || store.volume().clone().close().unwrap());
        drop(store);
        let store = Store::open(dir.path(), &options).unwrap();
        let len = store.read().unwrap().table(NUMBERS).unwrap().len().unwrap();
        assert!(len == 20_000 || len == 1 && result.is_err(), "{share}: {len} after {result:?}");
        assert_eq!(value(&store, OTHER, 0), Some(1));
        store.wait_freed().unwrap();
        store.read().unwrap().verify().unwrap();
    }
}

#[test]
fn large_and_small_commits_to_one_table_lose_no_update() {
    let store = store_with(&Options::default().write_buffer_bytes(64 << 10));
    let raise_all = |txn: &WriteTxn| {
        let mut table = txn.table(OTHER)?;
        (0..200).try_for_each(|key| table.add(key, 1))
    };
    std::thread::scope(|scope| {
        scope.spawn(|| (0..40).for_each(|_| drop(store.update(raise_all).unwrap())));
        scope.spawn(|| (0..1000).for_each(|n| drop(store.add(OTHER, n % 200, 1).unwrap())));
        scope.spawn(|| (0..2000).for_each(|n| drop(store.insert(NUMBERS, n, n).unwrap())));
    });
    assert!((0..200).all(|key| value(&store, OTHER, key) == Some(45)));
    store.read().unwrap().verify().unwrap();
}

#[test]
fn the_length_of_a_table_is_known_without_its_leaves() {
    let dir = tempfile::tempdir_in(env!("CARGO_MANIFEST_DIR")).unwrap();
    let options = Options::default().page_size(4096);
    let store = Store::create(dir.path(), &options).unwrap();
    drop(store.load(NUMBERS, (0..40_000).map(|n| (n, n))).unwrap());
    let fill = |txn: &WriteTxn| txn.table(OTHER).and_then(|mut table| (0..8000).try_for_each(|n| table.insert(n, n)));
    drop(store.update(fill).unwrap());
    drop(store.update(|txn| txn.table(NUMBERS)?.remove_range(1000..6000)).unwrap());
    store.close().unwrap();
    let store = Store::open(dir.path(), &options).unwrap();
    drop(store.insert(NUMBERS, 7, 7).unwrap());
    store.insert(NUMBERS, 2000, 7).unwrap().wait().unwrap();
    assert_eq!(store.read().unwrap().table(NUMBERS).unwrap().len().unwrap(), 35_001);
    assert_eq!(store.read().unwrap().table(OTHER).unwrap().len().unwrap(), 8000);
    let view = store.volume().view();
    let pages = view.pages().unwrap();
    let cached = pages.iter().filter(|page| view.is_cached(**page)).count();
    assert!(pages.len() > 150 && cached < 20, "{cached} of {} pages", pages.len());
}
