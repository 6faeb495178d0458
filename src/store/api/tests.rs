#![allow(unused_must_use, reason = "most tests wait for the last commit alone")]

use super::*;
use crate::random::Random;
use crate::{Held, ReadTable};
use std::collections::BTreeMap;
use std::collections::BTreeSet;

const NUMBERS: Table<u64, u64> = Table::new("numbers");
const TEXTS: Table<&str, &str> = Table::new("texts");

fn store() -> (tempfile::TempDir, Store) {
    let dir = tempfile::tempdir_in(env!("CARGO_MANIFEST_DIR")).unwrap();
    let store = Store::create(dir.path(), &Options::default()).unwrap();
    (dir, store)
}

fn all(table: &ReadTable<u64, u64>) -> Vec<(u64, u64)> {
    table.iter().map(|entry| entry.map(|(key, value)| (key.value(), value.value())).unwrap()).collect()
}

fn values(store: &Store) -> Vec<(u64, u64)> {
    store.volume().sync().wait().unwrap();
    store.read().unwrap().table(NUMBERS).map(|table| all(&table)).unwrap_or_default()
}

#[test]
fn a_transaction_reads_its_own_changes_and_others_see_all_or_none() {
    let (_dir, store) = store();
    let txn = store.write().unwrap();
    {
        let mut table = txn.table(NUMBERS).unwrap();
        for key in 0..100 {
            table.insert(key, key * key).unwrap();
        }
        assert_eq!(table.get(7).unwrap().map(|v| v.value()), Some(49));
        assert_eq!(table.replace(7, 1).unwrap().map(|v| v.value()), Some(49));
        assert_eq!(table.take(8).unwrap().map(|v| v.value()), Some(64));
        assert_eq!(table.take(8).unwrap().map(|v| v.value()), None);
        table.update(9, |old| old.map(|old| old + 1)).unwrap();
        table.remove_range(20..90).unwrap();
        table.insert(50, 50).unwrap();
        let mut second = txn.table(NUMBERS).unwrap();
        assert_eq!(second.get(50).unwrap().map(|v| v.value()), Some(50));
        assert!(matches!(second.insert(1, 1), Err(StoreError::TableIsOpen(_))));
        assert!(matches!(txn.remove_table("numbers"), Err(StoreError::TableIsOpen(_))));
        let last: Vec<u64> = table.range(10..).rev().take(3).map(|entry| entry.unwrap().0.value()).collect();
        assert_eq!(last, [99, 98, 97]);
        assert_eq!(table.pop_first().unwrap().map(|e| e.1.value()), Some(0));
        assert_eq!(table.pop_last().unwrap().map(|e| e.1.value()), Some(99 * 99));
    }
    assert_eq!(values(&store), []);
    txn.commit().unwrap().wait().unwrap();
    let right: Vec<(u64, u64)> = (1..20)
        .filter(|key| *key != 8)
        .map(|key| (key, [key * key, 1, 82][usize::from(key == 7) + 2 * usize::from(key == 9)]))
        .chain([(50, 50)])
        .chain((90..99).map(|key| (key, key * key)))
        .collect();
    assert_eq!(values(&store), right);
    let (taken, _) = store
        .update(|txn| {
            let mut table = txn.table(NUMBERS)?;
            let odd: Result<Vec<_>, _> = table.extract(|key, _| key % 2 == 1).take(3).collect();
            table.retain(|key, _| key < 50)?;
            Ok(odd?.into_iter().map(|entry| entry.0.value()).collect::<Vec<_>>())
        })
        .unwrap();
    assert_eq!(taken, [1, 3, 5]);
    let left: Vec<u64> = values(&store).into_iter().map(|entry| entry.0).collect();
    assert_eq!(left, [2, 4, 6, 7, 9, 10, 11, 12, 13, 14, 15, 16, 17, 18, 19]);
    store.close().unwrap();
}

#[test]
fn a_transaction_conflicts_only_with_changes_of_what_it_has_read() {
    let (_dir, store) = store();
    store.insert(NUMBERS, 1, 1).unwrap();
    let blind = |key| {
        let txn = store.write().unwrap();
        txn.table(NUMBERS).unwrap().insert(key, 5).unwrap();
        txn
    };
    let reading = || {
        let txn = store.write().unwrap();
        txn.table(NUMBERS).unwrap().update(1, |old| Some(old.unwrap() + 1)).unwrap();
        txn
    };
    let (one, two, three, four) = (blind(2), blind(3), reading(), reading());
    one.commit().unwrap();
    two.commit().unwrap();
    three.commit().unwrap();
    assert!(matches!(four.commit(), Err(StoreError::Conflict)));
    // A table that was missing is there now.
    let (new, other) = (store.write().unwrap(), store.write().unwrap());
    new.table(TEXTS).unwrap().insert("a", "b").unwrap();
    other.table(TEXTS).unwrap().replace("a", "d").unwrap();
    new.commit().unwrap();
    assert!(matches!(other.commit(), Err(StoreError::Conflict)));
    // A range was removed.
    let reader = reading();
    store.update(|txn| txn.table(NUMBERS)?.clear()).unwrap();
    assert!(matches!(reader.commit(), Err(StoreError::Conflict)));
    assert_eq!(values(&store), []);
}

#[test]
fn threads_that_count_up_lose_nothing() {
    let (_dir, store) = store();
    store.insert(NUMBERS, 0, 0).unwrap();
    std::thread::scope(|scope| {
        for _ in 0..4 {
            scope.spawn(|| {
                for _ in 0..50 {
                    store.update(|txn| txn.table(NUMBERS)?.update(0, |old| old.map(|old| old + 1))).unwrap();
                }
            });
        }
    });
    assert_eq!(values(&store), [(0, 200)]);
}

#[test]
fn tables_are_renamed_removed_and_made_again() {
    let (_dir, store) = store();
    store.insert(NUMBERS, 1, 1).unwrap();
    store.insert(TEXTS, "a", "b").unwrap();
    let names = || {
        store.volume().sync().wait().unwrap();
        store.read().unwrap().tables().unwrap().into_iter().map(|table| table.name).collect::<Vec<_>>()
    };
    store
        .update(|txn| {
            assert!(matches!(txn.rename_table("numbers", "texts"), Err(StoreError::TableExists(_))));
            assert!(matches!(txn.rename_table("none", "other"), Err(StoreError::NoSuchTable(_))));
            assert!(txn.remove_table("texts")?);
            assert!(!txn.remove_table("texts")?);
            txn.rename_table("numbers", "texts")?;
            txn.table(NUMBERS)?.insert(2, 2)?;
            assert_eq!(txn.tables()?.len(), 2);
            Ok(())
        })
        .unwrap();
    assert_eq!(names(), ["numbers", "texts"]);
    assert_eq!(values(&store), [(2, 2)]);
    let read = store.read().unwrap();
    assert!(matches!(read.table(TEXTS), Err(StoreError::OtherTypes { .. })));
    assert_eq!(all(&read.table(Table::<u64, u64>::new("texts")).unwrap()), [(1, 1)]);
}

/// All structures are right, and no page is lost.
fn check(store: &Store) {
    store.volume().sync().wait().unwrap();
    store.read().unwrap().verify().unwrap();
}

#[test]
fn long_values_come_back_and_their_pages_are_freed() {
    const BLOBS: Table<u32, &[u8]> = Table::new("blobs");
    let (_dir, store) = store();
    let long: Vec<u8> = (0..300_000u32).map(|i| (i % 251) as u8).collect();
    for key in 0..5 {
        store.insert(BLOBS, key, &long[key as usize..]).unwrap().wait().unwrap();
    }
    let read = store.read().unwrap().table(BLOBS).unwrap();
    assert!(read.get(3).unwrap().is_some_and(|value| value.value() == &long[3..]));
    check(&store);
    store.insert(BLOBS, 0, &b"short"[..]).unwrap();
    store.remove(BLOBS, 1).unwrap();
    store.update(|txn| txn.table(BLOBS)?.remove_range(2..4)).unwrap();
    check(&store);
    store.update(|txn| txn.remove_table("blobs")).unwrap();
    check(&store);
    // In the background.
    crate::waits::until(|| store.volume().view().pages().unwrap().len() <= 4);
    check(&store);
}

#[test]
fn scripts_of_transactions_match_a_map() {
    let (dir, mut store) = store();
    let mut model = BTreeMap::<u64, u64>::new();
    let mut random = Random::new(1);
    let mut draw = |below: u64| random.below(below);
    for round in 0..60 {
        let aborts = draw(4) == 0;
        let mut changed = model.clone();
        let txn = store.write().unwrap();
        {
            let mut table = txn.table(NUMBERS).unwrap();
            for _ in 0..draw(300) {
                let key = draw(2000);
                match draw(20) {
                    0 => {
                        let to = key + draw(500);
                        table.remove_range(key..to).unwrap();
                        changed.retain(|k, _| *k < key || *k >= to);
                    }
                    1..6 => {
                        table.remove(key).unwrap();
                        changed.remove(&key);
                    }
                    _ => {
                        table.insert(key, round).unwrap();
                        changed.insert(key, round);
                    }
                }
            }
            assert!(all(&table).into_iter().eq(changed.iter().map(|(k, v)| (*k, *v))));
            let key = draw(2000);
            assert_eq!(table.get(key).unwrap().map(|v: Held<u64>| v.value()), changed.get(&key).copied());
        }
        if !aborts {
            txn.commit().unwrap();
            model = changed;
        }
        if draw(10) == 0 {
            store.close().unwrap();
            store = Store::open(dir.path(), &Options::default()).unwrap();
        }
        assert!(values(&store).into_iter().eq(model.iter().map(|(k, v)| (*k, *v))));
    }
    check(&store);
}

#[test]
fn a_transaction_larger_than_an_mtr_is_all_or_none() {
    const BYTES: Table<u64, &[u8]> = Table::new("bytes");
    let (_dir, store) = store();
    // Pages that exist are changed as well.
    let write = |from: u64, byte: u8| {
        let write = |txn: &WriteTxn| {
            let mut table = txn.table(BYTES)?;
            (0..4000u64).try_for_each(|key| table.insert((key * 7919 + from) % 10_007, &[byte; 3000][..]))
        };
        store.update(write).unwrap().1.wait().unwrap();
    };
    write(0, 1);
    check(&store);
    let before = store.read().unwrap().table(BYTES).unwrap();
    write(500, 2);
    check(&store);
    let sum = |table: &ReadTable<u64, &'static [u8]>| -> (usize, u64) {
        let entries = table.iter().map(|entry| u64::from(entry.unwrap().1.value()[2999]));
        entries.fold((0, 0), |(count, sum), value| (count + 1, sum + value))
    };
    assert_eq!(sum(&before), (4000, 4000));
    let (count, total) = sum(&store.read().unwrap().table(BYTES).unwrap());
    assert!(count > 4000 && total == count as u64 + 4000, "{count} {total}");
    while store.inner.freeing.free_some().unwrap() {}
    check(&store);
}

#[test]
fn files_are_named_by_any_text_and_change_with_tables() {
    let (_dir, store) = store();
    let paths = ["a", "a/b", "/", "//x/", "", "..", "a/b/c/\u{1F600}"];
    let long: Vec<u8> = (0..100_000u32).map(|i| (i % 241) as u8).collect();
    let files = || {
        store.volume().sync().wait().unwrap();
        check(&store);
        let all = store.read().unwrap().files().unwrap();
        all.into_iter().map(|file| (file.path, file.len)).collect::<Vec<_>>()
    };
    store
        .update(|txn| {
            for (i, path) in paths.into_iter().enumerate() {
                txn.file(path)?.write_at(i as u64 * 1000, &long)?;
            }
            txn.table(NUMBERS)?.insert(1, 1)?;
            assert_eq!(txn.files()?.len(), paths.len());
            let file = txn.file("a")?;
            assert!(matches!(txn.file("a"), Err(StoreError::FileIsOpen(_))));
            assert!(matches!(txn.remove_file("a"), Err(StoreError::FileIsOpen(_))));
            assert_eq!(file.len(), 100_000);
            Ok(())
        })
        .unwrap();
    let mut right: Vec<_> = (100..).map(|i| i * 1000).zip(paths).map(|(len, path)| (path.to_string(), len)).collect();
    right.sort();
    assert_eq!(files(), right);
    let mut read = vec![0; 200_000];
    let file = store.read().unwrap().file("a/b").unwrap();
    assert_eq!(file.read_at(0, &mut read).unwrap(), 101_000);
    assert!(read[..1000].iter().all(|byte| *byte == 0) && read[1000..101_000] == long);
    store
        .update(|txn| {
            txn.file("a")?.set_len(10)?;
            assert!(txn.remove_file("a/b")?);
            assert!(!txn.remove_file("a/b")?);
            assert!(matches!(txn.rename_file("a", "a/x"), Err(StoreError::WithinItself(_))));
            assert!(matches!(txn.rename_file("none", "x"), Err(StoreError::NoSuchFile(_))));
            assert!(matches!(txn.rename_file("/", "a"), Err(StoreError::DirectoryExists(_))));
            txn.rename_file("a/b", "moved")?;
            txn.rename_file("..", "...")
        })
        .unwrap();
    let right = ["", "...", "/", "//x/", "a", "moved/c/\u{1F600}"].into_iter().map(String::from);
    assert!(files().into_iter().map(|file| file.0).eq(right), "{:?}", files());
}

#[test]
fn contents_of_any_length_replace_a_file_at_once() {
    let (dir, store) = store();
    let contents = |seed: u64, len: u64| (0..len).map(move |i| ((i * 31 + seed) % 251) as u8);
    let write = |seed, len| {
        let contents: Vec<u8> = contents(seed, len).collect();
        let txn = store.write().unwrap();
        assert_eq!(txn.file("big").unwrap().replace(&contents[..]).unwrap(), len);
        txn
    };
    write(1, 20_000_000).commit().unwrap().wait().unwrap();
    // One that is given up, and one in which the contents are replaced twice.
    drop(write(2, 9_000_000));
    let txn = write(3, 5_000_000);
    txn.file("big").unwrap().replace(&b"short"[..]).unwrap();
    txn.file("big").unwrap().write_at(5, b"er").unwrap();
    let file = store.read().unwrap().file("big").unwrap();
    let mut read = Vec::new();
    std::io::copy(&mut { file }, &mut read).unwrap();
    assert!(read.iter().copied().eq(contents(1, 20_000_000)));
    txn.commit().unwrap().wait().unwrap();
    let mut read = String::new();
    std::io::Read::read_to_string(&mut store.read().unwrap().file("big").unwrap(), &mut read).unwrap();
    assert_eq!(read, "shorter");
    while store.inner.freeing.free_some().unwrap() {}
    check(&store);
    assert!(store.volume().view().pages().unwrap().len() < 10);
    // A process that is killed meanwhile leaves pages, which the next one frees.
    let txn = write(4, 9_000_000);
    store.volume().sync().wait().unwrap();
    std::mem::forget(txn);
    store.close().unwrap();
    let store = Store::open(dir.path(), &Options::default()).unwrap();
    while store.inner.freeing.free_some().unwrap() {}
    check(&store);
    assert!(store.volume().view().pages().unwrap().len() < 10);
}

#[test]
fn loads_of_any_order_replace_and_add_entries() {
    let (_dir, store) = store();
    let load = |entries: Vec<(u64, u64)>, before: Option<u64>| {
        let txn = store.write().unwrap();
        if let Some(key) = before {
            txn.table(NUMBERS).unwrap().insert(key, 1).unwrap();
        }
        let mut table = txn.table(NUMBERS).unwrap();
        table.load(entries).unwrap();
        table.insert(5, 55).unwrap();
        assert_eq!(table.get(5).unwrap().unwrap().value(), 55);
        drop(table);
        txn
    };
    let mut right = std::collections::BTreeMap::new();
    let mut done = |entries: Vec<(u64, u64)>, before: Option<u64>| {
        right.extend(before.map(|key| (key, 1)));
        right.extend(entries.iter().copied().chain([(5, 55)]));
        load(entries, before).commit().unwrap();
        check(&store);
        assert!(values(&store).into_iter().eq(right.iter().map(|(key, value)| (*key, *value))));
        assert_eq!(store.read().unwrap().table(NUMBERS).unwrap().len().unwrap(), right.len() as u64);
    };
    done((0..20_000).map(|i| (i, i)).collect(), None);
    done((0..20_000).map(|i| (i * 7919 % 30_000, i)).chain([(3, 3), (3, 4)]).collect(), None);
    done(vec![(1 << 40, 1)], Some(77));
    done(Vec::new(), None);
    drop(load((0..9000).map(|i| (i, 0)).collect(), None));
    let open = store.write().unwrap();
    open.table(NUMBERS).unwrap().get(1).unwrap();
    open.table(NUMBERS).unwrap().insert(1, 1).unwrap();
    done(vec![(1, 8)], None);
    assert!(matches!(open.commit(), Err(StoreError::Conflict)));
    while store.inner.freeing.free_some().unwrap() {}
    check(&store);
}

#[test]
fn loads_keep_long_values() {
    const BLOBS: Table<u64, Vec<u8>> = Table::new("blobs");
    let (_dir, store) = store();
    let value = |key: u64, len: usize| vec![key as u8; len];
    let load = |keys: std::ops::Range<u64>, len: usize| {
        let txn = store.write().unwrap();
        txn.table(BLOBS).unwrap().load(keys.rev().map(|key| (key, value(key, len)))).unwrap();
        txn.commit().unwrap();
        check(&store);
    };
    load(0..30, 20_000);
    load(20..25, 5_000_000);
    load(22..23, 3);
    while store.inner.freeing.free_some().unwrap() {}
    check(&store);
    let table = store.read().unwrap().table(BLOBS).unwrap();
    for key in 0..30 {
        let len = if key == 22 {
            3
        } else if (20..25).contains(&key) {
            5_000_000
        } else {
            20_000
        };
        assert!(table.get(key).unwrap().unwrap().value() == value(key, len));
    }
}

#[test]
fn changes_between_two_states_are_the_differences_of_two_maps() {
    let (_dir, store) = store();
    const BLOBS: Table<u64, Vec<u8>> = Table::new("blobs");
    let all = |txn: &ReadTxn| {
        let table = txn.table(BLOBS).unwrap();
        let entries = table.iter().map(|entry| entry.map(|(key, value)| (key.value(), value.value())).unwrap());
        entries.collect::<BTreeMap<_, _>>()
    };
    let mut states = vec![store.read().unwrap()];
    let mut random = Random::new(9);
    let mut draw = |below: u64| random.below(below);
    for round in 0..12u64 {
        let txn = store.write().unwrap();
        let mut table = txn.table(BLOBS).unwrap();
        if round == 7 {
            table.load((0..500u64).map(|key| (key, vec![7; 90]))).unwrap();
        }
        for _ in 0..draw(300) {
            let key = draw(1000);
            let long = if draw(30) == 0 { 20_000 } else { 100 };
            match draw(12) {
                0 => table.remove_range(key..key + draw(60)).unwrap(),
                1 | 2 => table.remove(key).unwrap(),
                _ => table.insert(key, vec![draw(3) as u8; long]).unwrap(),
            }
        }
        drop(table);
        txn.commit().unwrap().wait().unwrap();
        while store.inner.freeing.free_some().unwrap() {}
        states.push(store.read().unwrap());
    }
    let maps: Vec<_> =
        states.iter().map(|txn| if txn.tables().unwrap().is_empty() { BTreeMap::new() } else { all(txn) }).collect();
    for (i, j) in (0..states.len()).flat_map(|i| (0..states.len()).map(move |j| (i, j))) {
        let changes = states[j].changes(BLOBS, &states[i]).unwrap().map(|change| {
            let change = change.unwrap();
            (change.key.value(), change.old.map(|old| old.value()), change.new.map(|new| new.value()))
        });
        let keys: BTreeSet<u64> = maps[i].keys().chain(maps[j].keys()).copied().collect();
        let right = keys.into_iter().map(|key| (key, maps[i].get(&key).cloned(), maps[j].get(&key).cloned()));
        assert!(changes.eq(right.filter(|(_, old, new)| old != new)), "from {i} to {j}");
    }
}
