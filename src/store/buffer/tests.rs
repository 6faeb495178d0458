//! Tables with entries in the write buffer, against maps.

mod carried;
mod runs;

use crate::store::background::merger::MergeDepth;
use crate::store::collections::ranges::RangeEnd;
use crate::{Lsn, Options, ReadTable, ReadTxn, Store, StoreError, Table, Volume, WriteTable};
use proptest::prelude::*;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

const TABLE: Table<u32, &[u8]> = Table::new("table");
const KEYS: u32 = 600;

type TreeCursor = BTreeMap<u32, Vec<u8>>;

fn options() -> Options {
    Options::default().page_size(4096).write_buffer_bytes(128 << 10)
}

#[derive(Clone, Debug)]
enum TableCall {
    Insert { from: u32, count: u32, len: usize },
    Remove { from: u32, count: u32 },
    RemoveRange { from: u32, count: u32 },
    Pop { end: RangeEnd, count: u32 },
    Read { from: u32, count: u32, ends: u64 },
    Len,
    Load { from: u32 },
}

fn call() -> impl Strategy<Value = TableCall> {
    let len = prop_oneof![12 => 0..60_usize, 2 => Just(900), 1 => Just(5000)];
    let end = prop_oneof![Just(RangeEnd::Front), Just(RangeEnd::Back)];
    prop_oneof![
        24 => (0..KEYS, 1..90_u32, len).prop_map(|(from, count, len)| {
            TableCall::Insert { from, count: if len < 60 { count } else { 1 + count % 4 }, len }
        }),
        8 => (0..KEYS, 1..60_u32).prop_map(|(from, count)| TableCall::Remove { from, count }),
        3 => (0..KEYS, 0..400_u32).prop_map(|(from, count)| TableCall::RemoveRange { from, count }),
        6 => (end, 1..30_u32).prop_map(|(end, count)| TableCall::Pop { end, count }),
        10 => (0..KEYS, 0..400_u32, any::<u64>()).prop_map(|(from, count, ends)| TableCall::Read { from, count, ends }),
        6 => Just(TableCall::Len),
        1 => (0..KEYS).prop_map(|from| TableCall::Load { from }),
    ]
}

/// Reads a range from the ends that the bits of `ends` choose, with a seek now and then, and visits the rest.
fn read(table: &ReadTable<u32, &'static [u8]>, model: &TreeCursor, keys: std::ops::Range<u32>, mut ends: u64) {
    let mut right: VecDeque<_> = model.range(keys.clone()).map(|(key, value)| (*key, value.clone())).collect();
    let mut range = table.range(keys.clone());
    while ends > 1 << 20 {
        let (found, expected) = match ends % 7 {
            0 => {
                let key = keys.start + ends as u32 % 100;
                range.seek(key).unwrap();
                right.retain(|entry| entry.0 >= key);
                (None, None)
            }
            1..4 => (range.next(), right.pop_front()),
            _ => (range.next_back(), right.pop_back()),
        };
        assert_eq!(found.map(Result::unwrap).map(|(key, value)| (key.value(), value.value().to_vec())), expected);
        ends /= 5;
    }
    let visit =
        |key, value: &[u8]| right.pop_front().is_some_and(|entry| entry == (key, value.to_vec())) || panic!("{key}");
    range.visit(visit).unwrap();
    assert!(right.is_empty());
}

fn apply(
    table: &mut WriteTable<'_, u32, &'static [u8]>,
    model: &mut TreeCursor,
    call: &TableCall,
    stamp: u8,
) -> Result<(), StoreError> {
    match *call {
        TableCall::Insert { from, count, len } => {
            for key in from..from + count {
                table.insert(key, &vec![stamp; len][..])?;
                model.insert(key, vec![stamp; len]);
            }
        }
        TableCall::Remove { from, count } => {
            (from..from + count).try_for_each(|key| table.remove(key))?;
            model.retain(|key, _| !(from..from + count).contains(key));
        }
        TableCall::RemoveRange { from, count } => {
            table.remove_range(from..from + count)?;
            model.retain(|key, _| !(from..from + count).contains(key));
        }
        TableCall::Pop { end, count } => {
            for _ in 0..count {
                let (found, expected) = match end {
                    RangeEnd::Front => (table.pop_first()?, model.pop_first()),
                    RangeEnd::Back => (table.pop_last()?, model.pop_last()),
                };
                assert_eq!(found.map(|(key, value)| (key.value(), value.value().to_vec())), expected);
            }
        }
        TableCall::Read { from, count, ends } => read(table, model, from..from + count, ends),
        TableCall::Len => assert_eq!(table.len()?, model.len() as u64),
        TableCall::Load { from } => {
            let value = [stamp; 200];
            table.load((from..from + 200).map(|key| (key, &value[..])))?;
            model.extend((from..from + 200).map(|key| (key, value.to_vec())));
        }
    }
    Ok(())
}

fn check(txn: &ReadTxn, model: &TreeCursor) {
    let table = txn.table_or_empty(TABLE).unwrap();
    read(&table, model, 0..u32::MAX, txn.lsn().0.wrapping_mul(0x9E37_79B9_7F4A_7C15));
    assert_eq!(table.len().unwrap(), model.len() as u64);
    for key in (0..KEYS).step_by(7) {
        assert_eq!(table.get(key).unwrap().map(|value| value.value().to_vec()).as_ref(), model.get(&key));
    }
}

fn check_changes((old, before): &(ReadTxn, TreeCursor), (new, after): &(ReadTxn, TreeCursor)) {
    let found = new.changes(TABLE, old).unwrap().map(Result::unwrap).map(|change| {
        (change.key.value(), [change.old, change.new].map(|value| value.map(|value| value.value().to_vec())))
    });
    let keys: BTreeSet<u32> = before.keys().chain(after.keys()).copied().collect();
    let all = keys.into_iter().map(|key| (key, [before, after].map(|entries| entries.get(&key).cloned())));
    assert!(found.eq(all.filter(|(_, [old, new])| old != new)));
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(8))]
    #[test]
    #[ignore = "slow: .ci/tests runs it"]
    fn every_state_has_the_entries_of_a_map(
        transactions in prop::collection::vec((prop::collection::vec(call(), 1..5), 0..12_u8), 20..70),
        with_runs: bool,
    ) {
        let store = Store::temporary_with(&options()).unwrap();
        if with_runs {
            store.make_runs_eagerly();
        }
        let mut states = vec![(store.read().unwrap(), TreeCursor::new())];
        for (stamp, (calls, after)) in transactions.into_iter().enumerate() {
            let mut model = states[states.len() - 1].1.clone();
            let txn = store.write().unwrap();
            calls.iter().try_for_each(|call| apply(&mut txn.table(TABLE)?, &mut model, call, stamp as u8)).unwrap();
            txn.commit().unwrap().wait().unwrap();
            match after {
                0 => drop(store.inner.merger.merge_some(store.volume().appended()).unwrap()),
                1 => store.read().unwrap().verify().unwrap(),
                2..6 if with_runs => store.inner.merger.merge_all(MergeDepth::OutOfJournals).unwrap(),
                _ => (),
            }
            states.push((store.read().unwrap(), model));
            check_changes(&states[states.len() - 2], &states[states.len() - 1]);
        }
        store.wait_freed().unwrap();
        let last = (store.read().unwrap(), states[states.len() - 1].1.clone());
        last.0.verify().unwrap();
        prop_assert_eq!(last.0.unfreed_pages().unwrap(), (false, None));
        check(&last.0, &last.1);
        states.iter().for_each(|(txn, model)| check(txn, model));
        states.iter().step_by(9).for_each(|state| check_changes(state, &last));
    }
}

fn store_in(dir: &tempfile::TempDir, options: &Options) -> Store {
    let store = Store::create(dir.path(), options).unwrap();
    store.insert(TABLE, 0, &[0][..]).unwrap().wait().unwrap();
    store
}

fn journals(txn: &ReadTxn) -> usize {
    txn.snapshot().layers().unwrap().map_or(0, |layers| layers.0.len())
}

#[test]
fn another_process_reads_a_journal_of_many_pages_and_lists() {
    let dir = tempfile::tempdir_in(env!("CARGO_MANIFEST_DIR")).unwrap();
    let options = Options::default().page_size(4096);
    let store = store_in(&dir, &options);
    let _held = store.inner.merger.hold();
    let mut model = TreeCursor::from([(0, vec![0])]);
    for n in 0..17_000_u32 {
        drop(store.insert(TABLE, n % KEYS, &n.to_le_bytes()[..]).unwrap());
        model.insert(n % KEYS, n.to_le_bytes().to_vec());
    }
    store.volume().sync().wait().unwrap();
    let reader = Volume::open_read_only(dir.path(), &options).unwrap();
    let txn = ReadTxn::of(reader.view_visible()).unwrap();
    assert_eq!(journals(&txn), 1);
    check(&txn, &model);
    txn.verify().unwrap();
}

#[test]
fn each_earlier_state_has_its_own_version_of_a_key() {
    let store = Store::temporary().unwrap();
    let write = |n: u32| {
        store.insert(TABLE, 7, &n.to_le_bytes()[..]).unwrap().wait().unwrap();
        store.read().unwrap()
    };
    let states: Vec<ReadTxn> = (0..300).map(write).collect();
    for (n, state) in (0_u32..).zip(&states) {
        assert_eq!(state.table(TABLE).unwrap().get(7).unwrap().unwrap().value(), n.to_le_bytes());
    }
}

#[test]
fn a_dropped_store_leaves_its_journal_and_a_closed_one_does_not() {
    let dir = tempfile::tempdir_in(env!("CARGO_MANIFEST_DIR")).unwrap();
    let on_disk = || ReadTxn::of(Volume::open_read_only(dir.path(), &options()).unwrap().view()).unwrap();
    let model = TreeCursor::from([(0, vec![0]), (1, vec![1])]);
    let store = store_in(&dir, &options());
    store.insert(TABLE, 1, &[1][..]).unwrap().wait().unwrap();
    drop(store);
    check(&on_disk(), &model);
    commit_and_close(Store::open(dir.path(), &options()).unwrap());
    assert_eq!(journals(&on_disk()), 0);
    check(&on_disk(), &model);
}

#[test]
fn a_close_leaves_scattered_inserts_once_and_no_removal() {
    for removes in [false, true] {
        let dir = tempfile::tempdir_in(env!("CARGO_MANIFEST_DIR")).unwrap();
        let on_disk = || ReadTxn::of(Volume::open_read_only(dir.path(), &options()).unwrap().view()).unwrap();
        let (store, mut model) = larger_than_its_cache(&dir);
        change(&store, &mut model, (0..400).map(|n| (n * 80 + 1, n > 0 || !removes)));
        store.close().unwrap();
        assert_eq!(journals(&on_disk()), usize::from(!removes));
        check(&on_disk(), &model);
        let open = || Store::open(dir.path(), &options().cache_bytes(SMALL_CACHE)).unwrap();
        open().close().unwrap();
        assert_eq!(journals(&on_disk()), usize::from(!removes));
        commit_and_close(open());
        assert_eq!(journals(&on_disk()), 0);
        check(&on_disk(), &model);
    }
}

/// Its commit changes no table.
fn commit_and_close(store: Store) {
    store.update(|txn| txn.file("file")?.set_len(1)).unwrap().1.wait().unwrap();
    store.close().unwrap();
}

const SMALL_CACHE: u64 = 256 << 10;

/// A store with each 16th key below 32,000, which merges only when it is asked to.
fn larger_than_its_cache(dir: &tempfile::TempDir) -> (Store, TreeCursor) {
    let store = Store::create(dir.path(), &options().cache_bytes(SMALL_CACHE).write_buffer_bytes(8 << 20)).unwrap();
    crate::waits::until(|| !std::mem::replace(&mut store.inner.locks.lock_newest().has_merger, true));
    let model: TreeCursor = (0..2000).map(|n| (16 * n, vec![7; 420])).collect();
    store.load(TABLE, model.iter().map(|(key, value)| (key, &value[..]))).unwrap().wait().unwrap();
    (store, model)
}

/// Inserts or removes keys.
fn change(store: &Store, model: &mut TreeCursor, keys: impl Iterator<Item = (u32, bool)>) {
    let txn = store.write().unwrap();
    for (key, is_insert) in keys {
        if is_insert {
            model.insert(key, vec![1]);
            txn.table(TABLE).unwrap().insert(key, &[1][..]).unwrap();
        } else {
            model.remove(&key);
            txn.table(TABLE).unwrap().remove(key).unwrap();
        }
    }
    txn.commit().unwrap().wait().unwrap();
}

#[test]
#[ignore = "slow: .ci/tests runs it"]
fn filters_give_every_state_its_count_also_within_a_merge_and_after_a_rewind() {
    let dir = tempfile::tempdir_in(env!("CARGO_MANIFEST_DIR")).unwrap();
    let (store, mut model) = larger_than_its_cache(&dir);
    let len = |txn: &ReadTxn| txn.table(TABLE).unwrap().len().unwrap() as usize;
    let mut kept = TreeCursor::new();
    for round in 1..30_u32 {
        let before = (store.read().unwrap(), model.len());
        let keys = (0..150).map(|n| crc32fast::hash(&(round * 1000 + n).to_le_bytes()));
        change(&store, &mut model, keys.map(|hash| (hash % 4000 * 8, hash >> 30 > 0)));
        store.inner.merger.merge_some(store.volume().appended()).unwrap();
        store.volume().sync().wait().unwrap();
        assert_eq!(len(&before.0), before.1, "before round {round}");
        let now = ReadTxn::of(store.volume().view()).unwrap();
        assert_eq!(len(&now), model.len(), "after round {round}");
        if round == 12 {
            store.volume().snapshot("kept").unwrap();
            kept = model.clone();
        } else if round == 20 {
            store.volume().backtrack("kept").unwrap();
            model = kept.clone();
        }
    }
    let pages = ReadTxn::of(store.volume().view()).unwrap();
    let view = &pages.snapshot().view;
    let registry = super::registry::BufferRegistry::of(view);
    let filtered = view.pages().unwrap().into_iter().filter(|page| registry.filters.get(view, *page).is_some());
    assert!(filtered.count() > 100);
}

#[test]
fn an_idle_store_merges_and_ends_its_thread() {
    let store = Store::temporary().unwrap();
    (0..2).for_each(|key| store.insert(TABLE, key, &[1][..]).unwrap().wait().unwrap());
    crate::waits::until(|| {
        store.read().unwrap().unfreed_pages().unwrap() == (false, None) && !store.inner.locks.lock_newest().has_merger
    });
    assert!(!store.inner.merger.merge_some(Lsn::MAX).unwrap());
    check(&store.read().unwrap(), &TreeCursor::from([(0, vec![1]), (1, vec![1])]));
}

#[test]
fn a_large_transaction_waits_for_the_merge_of_its_keys() {
    let store = Store::temporary().unwrap();
    let write = |len: usize| {
        let value = vec![len as u8; len];
        store
            .update(|txn| (0..3000).try_for_each(|key| txn.table(TABLE)?.insert(key, &value[..])))
            .unwrap()
            .1
            .wait()
            .unwrap();
    };
    [1, 2, 1500].into_iter().for_each(write);
    let txn = store.read().unwrap();
    assert_eq!(journals(&txn), 0);
    check(&txn, &(0..3000).map(|key| (key, vec![1500_usize as u8; 1500])).collect());
}
