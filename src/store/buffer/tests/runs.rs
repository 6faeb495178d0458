//! Tables with sorted runs, whose merges make only the steps that a test asks for.

use super::*;

fn scattered(n: u32) -> u32 {
    crc32fast::hash(&n.to_le_bytes())
}

fn runs(store: &Store) -> usize {
    store.volume().sync().wait().unwrap();
    store.read().unwrap().snapshot().runs(1).unwrap().len()
}

fn without_merger(options: &Options) -> Store {
    let store = Store::temporary_with(&options.clone().cache_bytes(SMALL_CACHE).pack(false)).unwrap();
    store.inner.locks.lock_newest().has_merger = true;
    store
}

/// Commits 20 entries at a time, and makes all merges that are due.
fn insert(store: &Store, numbers: std::ops::Range<u32>, key: fn(u32) -> u32) {
    for from in numbers.step_by(20) {
        drop(
            store
                .update(|txn| (from..from + 20).try_for_each(|n| txn.table(TABLE)?.insert(key(n), &[7; 400][..])))
                .unwrap(),
        );
        while store.inner.merger.merge_some(Lsn::NONE).unwrap() {}
    }
}

#[test]
#[ignore = "slow: .ci/tests runs it"]
fn the_log_of_an_insert_grows_slowly_with_its_table() {
    let store = without_merger(&options());
    let log_after = |numbers: std::ops::Range<u32>| {
        for from in numbers.step_by(100) {
            let write = |txn: &crate::WriteTxn| {
                let mut table = txn.table(TABLE)?;
                (from..from + 100).try_for_each(|n| table.insert(scattered(n), &[7; 40][..]))
            };
            drop(store.update(write).unwrap());
            while store.inner.merger.merge_some(Lsn::NONE).unwrap() {}
        }
        store.volume().appended().0
    };
    let small = log_after(0..3000);
    let large = log_after(3000..30_000);
    // It is 11 times with runs, and 20 times without them.
    assert!(large < 15 * small, "{small} and {large} bytes");
}

#[test]
fn copied_filters_miss_no_key_of_a_run_that_grows_or_of_an_older_state() {
    let store = without_merger(&options());
    store.make_runs_eagerly();
    let mut states = Vec::new();
    for end in (50..=600).step_by(50) {
        let write = |txn: &crate::WriteTxn| {
            (end - 50..end).try_for_each(|n| txn.table(TABLE)?.insert(scattered(n), &[7; 200][..]))
        };
        drop(store.update(write).unwrap());
        while store.inner.merger.merge_some(Lsn::NONE).unwrap() {
            store.volume().sync().wait().unwrap();
            states.push((end, store.read().unwrap()));
        }
    }
    for (end, txn) in states.iter().chain(states.iter().rev()) {
        let table = txn.table(TABLE).unwrap();
        (0..610)
            .step_by(7)
            .for_each(|n| assert_eq!(table.get(scattered(n)).unwrap().is_some(), n < *end, "{n} of {end}"));
    }
    let copied = crate::store::buffer::registry::BufferRegistry::of(&store.volume().view()).run_filters.memory();
    assert!((1..=SMALL_CACHE / 4).contains(&copied), "{copied}");
}

#[test]
fn ordered_keys_make_no_run_and_readers_end_those_of_scattered_ones() {
    let store = without_merger(&options());
    insert(&store, 0..1200, |n| n * (u32::MAX / 1200));
    assert_eq!(runs(&store), 0);
    insert(&store, 0..400, scattered);
    assert!(runs(&store) >= 2);
    let table = store.read().unwrap().table(TABLE).unwrap();
    (0..20).for_each(|_| assert!(table.first().unwrap().is_some()));
    let has_ended = |from| {
        insert(&store, from..from + 20, scattered);
        runs(&store) == 0
    };
    assert!((400..560).step_by(20).any(has_ended));
}

#[test]
#[ignore = "slow: .ci/tests runs it"]
fn a_commit_that_is_written_ahead_takes_its_keys_out_of_a_run() {
    let store = without_merger(&Options::default().write_buffer_bytes(8 << 20));
    store.make_runs_eagerly();
    let mut model = TreeCursor::new();
    let mut write = |keys: std::ops::Range<u32>, step: usize, len: usize| {
        let value = vec![len as u8; len];
        let keys = keys.step_by(step);
        drop(store.update(|txn| keys.clone().try_for_each(|key| txn.table(TABLE)?.insert(key, &value[..]))).unwrap());
        store.inner.merger.merge_all(MergeDepth::OutOfJournals).unwrap();
        model.extend(keys.map(|key| (key, value.clone())));
    };
    write(0..1000, 3, 300);
    write(0..1000, 1, 200);
    assert_eq!(runs(&store), 1);
    // The long values put the run beyond its bound. Its merge would replace them if it still had their keys.
    write(0..1000, 2, 20_000);
    check(&store.read().unwrap(), &model);
    store.read().unwrap().verify().unwrap();
}
