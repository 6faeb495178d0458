//! Transactions that exceed their memory. Most tests use a budget that a few entries exceed.

use super::*;
use crate::random::Random;
use crate::store::catalog::runs::RUNS_MAX;
use crate::{ReadTable, WriteTable};
use std::collections::BTreeMap;
use std::io::{Read, Write};

const ROWS: Table<u64, &[u8]> = Table::new("rows");

type Rows = BTreeMap<u64, Vec<u8>>;

fn tiny_options() -> Options {
    Options::default().page_size(4096).write_buffer_bytes(64 << 10)
}

fn tiny_store() -> (tempfile::TempDir, Store) {
    let dir = tempfile::tempdir_in(env!("CARGO_MANIFEST_DIR")).unwrap();
    let store = Store::create(dir.path(), &tiny_options()).unwrap();
    store.make_runs_eagerly();
    (dir, store)
}

fn rows_of(entries: impl Iterator<Item = Result<crate::HeldEntry<u64, &'static [u8]>, StoreError>>) -> Rows {
    entries.map(Result::unwrap).map(|(key, value)| (key.value(), value.value().to_vec())).collect()
}

fn compare(table: &ReadTable<u64, &'static [u8]>, model: &Rows) {
    assert!(rows_of(table.iter()) == *model);
    assert!(table.keys().rev().map(|key| key.unwrap().value()).eq(model.keys().rev().copied()));
    assert_eq!(table.len().unwrap(), model.len() as u64);
}

/// All structures are right, and no page is lost, before and after the background work.
fn check(store: &Store) {
    store.read().unwrap().verify().unwrap();
    store.wait_freed().unwrap();
    store.sync().wait().unwrap();
    store.read().unwrap().verify().unwrap();
    assert_eq!(store.read().unwrap().unfreed_pages().unwrap(), (false, None));
}

#[derive(Clone, Default)]
struct Contents {
    tables: BTreeMap<String, Rows>,
    files: BTreeMap<String, Vec<u8>>,
}

impl Contents {
    fn compare(&self, txn: &ReadTxn) {
        assert!(txn.tables().unwrap().into_iter().map(|table| table.name).eq(self.tables.keys().cloned()));
        for (name, rows) in &self.tables {
            compare(&txn.table(Table::new(name)).unwrap(), rows);
        }
        assert!(txn.files().unwrap().into_iter().map(|file| file.path).eq(self.files.keys().cloned()));
        for (path, bytes) in &self.files {
            let mut found = Vec::new();
            txn.file(path).unwrap().read_to_end(&mut found).unwrap();
            assert!(found == *bytes, "{path}");
        }
    }
}

fn value(random: &mut Random) -> Vec<u8> {
    let len = if random.below(40) == 0 { 1000 + random.below(9000) } else { random.below(120) };
    vec![random.below(256) as u8; len as usize]
}

fn change_rows(
    table: &mut WriteTable<u64, &'static [u8]>,
    rows: &mut Rows,
    random: &mut Random,
) -> Result<(), StoreError> {
    let from = random.below(5000);
    let keys = from..from + random.below(2000);
    let count = [1, 20, 600][random.below(3) as usize];
    match random.below(12) {
        0..3 => {
            for _ in 0..count {
                let (key, value) = (random.below(5000), value(random));
                table.insert(key, &value)?;
                rows.insert(key, value);
            }
        }
        3 => {
            for key in (0..count).map(|_| random.below(5000)) {
                assert!(table.take(key)?.map(|old| old.value().to_vec()) == rows.remove(&key));
            }
        }
        4 | 5 => {
            let is_ordered = random.below(2) == 0;
            let key = |n, random: &mut Random| if is_ordered { from + n } else { random.below(5000) };
            let entries: Vec<_> = (0..2 * count).map(|n| (key(n, random), value(random))).collect();
            table.load(entries.iter().map(|(key, value)| (key, value)))?;
            rows.extend(entries);
        }
        6 => {
            table.remove_range(keys.clone())?;
            rows.retain(|key, _| !keys.contains(key));
        }
        7 => {
            table.retain_in(keys.clone(), |key, _| key % 3 == 0)?;
            rows.retain(|key, _| !keys.contains(key) || key % 3 == 0);
        }
        8 if random.below(3) == 0 => {
            table.clear()?;
            rows.clear();
        }
        9 => compare(table, rows),
        10 => assert_eq!(table.pop_first()?.map(|(key, _)| key.value()), rows.pop_first().map(|(key, _)| key)),
        _ => assert!(rows_of(table.range(keys.clone()).rev()).iter().eq(rows.range(keys))),
    }
    Ok(())
}

fn change(txn: &WriteTxn, model: &mut Contents, random: &mut Random) -> Result<(), StoreError> {
    let name = format!("table {}", random.below(3));
    let path = format!("files/{}", random.below(6));
    match random.below(16) {
        0 => assert_eq!(txn.remove_table(&name)?, model.tables.remove(&name).is_some()),
        1 if !model.tables.contains_key("table 0") && model.tables.contains_key(&name) => {
            txn.rename_table(&name, "table 0")?;
            let rows = model.tables.remove(&name).unwrap();
            model.tables.insert("table 0".into(), rows);
        }
        2 => assert_eq!(txn.remove_file(&path)?, model.files.remove(&path).is_some()),
        3 | 4 => {
            let (at, bytes) = (random.below(200_000) as usize, value(random).repeat(30));
            let (mut file, stored) = (txn.file(&path)?, model.files.entry(path).or_default());
            file.write_at(at as u64, &bytes)?;
            if !bytes.is_empty() {
                stored.resize(stored.len().max(at + bytes.len()), 0);
                stored[at..][..bytes.len()].copy_from_slice(&bytes);
            }
            let mut found = Vec::new();
            file.read_to_end(&mut found).unwrap();
            assert!(found == *stored);
        }
        5 => {
            let bytes = value(random).repeat(50);
            txn.file(&path)?.replace(&bytes[..])?;
            model.files.insert(path, bytes);
        }
        6 => {
            let len = random.below(100_000);
            txn.file(&path)?.set_len(len)?;
            model.files.entry(path).or_default().resize(len as usize, 0);
        }
        _ => change_rows(&mut txn.table(Table::new(&name))?, model.tables.entry(name).or_default(), random)?,
    }
    Ok(())
}

#[test]
fn any_mix_of_changes_commits_or_aborts_as_in_a_model() {
    let (_dir, on_disks) = tiny_store();
    // This one has no scratch file.
    let in_memory = Store::temporary_with(&tiny_options()).unwrap();
    in_memory.make_runs_eagerly();
    for store in [on_disks, in_memory] {
        let random = &mut Random::seeded();
        let mut committed = Contents::default();
        for _ in 0..25 {
            let (before, mut model) = (store.read().unwrap(), committed.clone());
            let txn = store.write().unwrap();
            (0..=random.below(12)).for_each(|_| change(&txn, &mut model, random).unwrap());
            // An iterator outlives its transaction, whatever becomes of that.
            let last = model.tables.last_key_value().map(|(name, rows)| (Table::new(name), rows.clone()));
            let outliving = last.map(|(table, rows)| (txn.table(table).unwrap().iter().into_owned(), rows));
            let old = committed.clone();
            if random.below(5) == 0 {
                txn.abort();
            } else {
                txn.commit().unwrap().wait().unwrap();
                committed = model;
            }
            let after = store.read().unwrap();
            committed.compare(&after);
            for (name, rows) in &committed.tables {
                let mut replayed = old.tables.get(name).cloned().unwrap_or_default();
                for change in after.changes(Table::<u64, &[u8]>::new(name), &before).unwrap().map(Result::unwrap) {
                    replayed.remove(&change.key.value());
                    replayed.extend(change.new.map(|new| (change.key.value(), new.value().to_vec())));
                }
                assert!(replayed == *rows, "the changes of {name}");
            }
            // Buffered entries must neither hide nor outlive the changes of the next transaction.
            for (name, rows) in &mut committed.tables {
                for key in (0..10).map(|_| random.below(5000)) {
                    drop(store.insert(Table::<u64, &[u8]>::new(name), key, b"small").unwrap());
                    rows.insert(key, b"small".into());
                }
            }
            if random.below(4) == 0 {
                check(&store);
            }
            assert!(outliving.is_none_or(|(entries, rows)| rows_of(entries) == rows));
        }
        check(&store);
    }
}

#[test]
fn many_tables_and_files_are_created_changed_and_removed_together() {
    let (_dir, store) = tiny_store();
    let mut model = Contents::default();
    for round in 0..3 {
        let txn = store.write().unwrap();
        for name in (0..300).map(|n| format!("number {n}")) {
            let bytes = vec![round as u8; 10 + round as usize * 3000];
            txn.table(Table::<u64, &[u8]>::new(&name)).unwrap().insert(round, &bytes).unwrap();
            txn.file(&name).unwrap().write_all(&bytes).unwrap();
            model.tables.entry(name.clone()).or_default().insert(round, bytes.clone());
            model.files.insert(name, bytes);
        }
        // This one has begun before the tables got new roots.
        let other = store.write().unwrap();
        other.table(Table::<u64, &[u8]>::new("number 299")).unwrap().insert(9, b"other").unwrap();
        model.tables.get_mut("number 299").unwrap().insert(9, b"other".into());
        txn.commit().unwrap().wait().unwrap();
        other.commit().unwrap().wait().unwrap();
        model.compare(&store.read().unwrap());
        check(&store);
    }
    let txn = store.write().unwrap();
    assert!(model.files.keys().all(|name| txn.remove_table(name).unwrap() && txn.remove_file(name).unwrap()));
    txn.commit().unwrap().wait().unwrap();
    Contents::default().compare(&store.read().unwrap());
    check(&store);
}

#[test]
fn a_large_transaction_conflicts_only_with_what_it_has_read() {
    let (_dir, store) = tiny_store();
    let mut model = Rows::new();
    let begin = |byte: u8| {
        let txn = store.write().unwrap();
        (0..2000).for_each(|key| txn.table(ROWS).unwrap().insert(key * 7 % 2000, &[byte; 50]).unwrap());
        txn
    };
    // Another commit creates the table, and later ones fill it and empty it.
    for byte in 0..4 {
        let (blind, reading) = (begin(byte), begin(99));
        reading.table(ROWS).unwrap().get(5000).unwrap();
        for key in [3, 5000] {
            drop(store.insert(ROWS, key, b"other").unwrap());
            model.insert(key, b"other".into());
        }
        if byte == 2 {
            store.wait_freed().unwrap();
        }
        assert!(matches!(reading.commit(), Err(StoreError::Conflict)));
        let small = store.write().unwrap();
        small.table(ROWS).unwrap().update(1000, |old| old.map(Vec::from).or(Some(vec![1]))).unwrap();
        drop(blind.commit().unwrap());
        assert!(matches!(small.commit(), Err(StoreError::Conflict)));
        model.extend((0..2000).map(|key| (key, vec![byte; 50])));
        compare(&store.read().unwrap().table(ROWS).unwrap(), &model);
        check(&store);
        if byte == 1 {
            drop(store.update(|txn| txn.table(ROWS)?.clear()).unwrap());
            model.clear();
        }
    }
}

#[test]
fn additions_stay_exact_in_a_large_transaction() {
    const COUNTS: Table<u64, u64> = Table::new("counts");
    let (_dir, store) = tiny_store();
    // A few additions stay in memory and do not conflict. Many count as reads.
    for (counters, has_conflict) in [(5, false), (3000, true)] {
        drop(store.load(COUNTS, (0..3000).map(|key| (key, 10))).unwrap());
        let txn = store.write().unwrap();
        let mut counts = txn.table(COUNTS).unwrap();
        for _ in 0..2 {
            (0..counters).for_each(|key| counts.add(key, 1).unwrap());
            (3000..6000).for_each(|key| counts.insert(key, 0).unwrap());
        }
        drop(store.add(COUNTS, 1, 100).unwrap());
        assert_eq!(matches!(txn.commit(), Err(StoreError::Conflict)), has_conflict);
        assert_eq!(store.get(COUNTS, 1).unwrap().unwrap().value(), if has_conflict { 110 } else { 112 });
    }
}

#[test]
fn large_commits_cannot_pile_up_sorted_runs() {
    let (_dir, store) = tiny_store();
    drop(store.load(ROWS, (0..20_000).map(|key| (key, &[0; 100]))).unwrap());
    let number = store.read().unwrap().snapshot().table("rows").unwrap().unwrap().number;
    let mut most = 0;
    for round in 0..100 {
        let (_, commit) =
            store.update(|txn| txn.table(ROWS)?.load((0..200).map(|n| (n * 100 + round, &[1; 100])))).unwrap();
        commit.wait().unwrap();
        most = most.max(store.read().unwrap().snapshot().runs(number).unwrap().len());
    }
    // Each merge of runs adds one before it removes its sources.
    assert!((1..RUNS_MAX + 8).contains(&most), "{most}");
    compare(&store.read().unwrap().table(ROWS).unwrap(), &(0..20_000).map(|key| (key, vec![1; 100])).collect());
    check(&store);
}

#[test]
fn the_log_of_a_commit_does_not_grow_with_its_table() {
    let logged = [30_000, 300_000].map(|rows: u64| {
        let store = Store::temporary_with(&Options::default().pack(false)).unwrap();
        store.load(ROWS, (0..rows).map(|key| (key, &[0; 100]))).unwrap().wait().unwrap();
        store.wait_freed().unwrap();
        let txn = store.write().unwrap();
        let mut table = txn.table(ROWS).unwrap();
        (0..rows).step_by(rows as usize / 3000).for_each(|key| table.insert(key, &[1; 100]).unwrap());
        // This value keeps the commit out of the journal.
        table.insert(rows, vec![2; 5000]).unwrap();
        let before = store.sync().lsn();
        txn.commit().unwrap().lsn() - before
    });
    assert!(logged.iter().all(|bytes| *bytes < 3000 * 108 * 3 / 2), "{logged:?}");
}
