//! The lines that a newcomer writes first compile, and do what they say.

use proptest::prelude::*;
use quorate::{Held, HeldEntry, Key, Options, Range, ReadTable, Store, StoreError, Table, Value};
use std::collections::{BTreeMap, VecDeque};
use std::error::Error;
use std::ops::{Bound, RangeBounds};

const NUMBERS: Table<u64, u64> = Table::new("numbers");
const TEXTS: Table<&str, &str> = Table::new("texts");
const STRINGS: Table<String, String> = Table::new("texts");
const SLICES: Table<&[u8], &[u8]> = Table::new("bytes");
const VECTORS: Table<Vec<u8>, Vec<u8>> = Table::new("bytes");

fn store() -> Store {
    Store::temporary().unwrap()
}

fn squares(count: u64) -> Store {
    let store = store();
    store.load(NUMBERS, (0..count).map(|n| (n, n * n))).unwrap().wait().unwrap();
    store
}

fn numbers(entries: impl IntoIterator<Item = Result<HeldEntry<u64, u64>, StoreError>>) -> Vec<u64> {
    entries.into_iter().map(|entry| entry.unwrap().0.value()).collect()
}

/// Keys or values as they print.
fn shown<T: Value>(all: impl IntoIterator<Item = Result<Held<T>, StoreError>>) -> String
where
    Held<T>: std::fmt::Debug,
{
    all.into_iter().map(|held| format!("{:?}", held.unwrap())).collect::<Vec<_>>().join(" ")
}

#[test]
fn a_table_that_was_never_written_reads_as_empty() -> Result<(), StoreError> {
    let store = store();
    assert!(store.get(NUMBERS, 7)?.is_none());
    assert_eq!(store.range(NUMBERS, ..)?.count(), 0);
    let table = store.read()?.table_or_empty(NUMBERS)?;
    assert_eq!((table.len()?, table.is_empty()?, table.contains(7)?, table.keys().count()), (0, true, false, 0));
    assert!(table.first()?.is_none() && table.last()?.is_none());
    table.iter().visit(|_, _| panic!("it has no entry"))?;
    assert_eq!(store.read()?.tables()?, [], "reading makes no table");

    store.insert(NUMBERS, 7, 49)?.wait()?;
    assert_eq!(store.get(NUMBERS, 7)?.unwrap().value(), 49);
    let other: Table<u64, &str> = Table::new("numbers");
    assert!(matches!(store.get(other, 7), Err(StoreError::OtherTypes { .. })));
    assert!(matches!(store.range(other, ..), Err(StoreError::OtherTypes { .. })));
    Ok(())
}

#[test]
fn text_is_passed_as_it_is_at_hand() -> Result<(), StoreError> {
    let store = store();
    let b = String::from("b\0");
    let ((), commit) = store.update(|txn| {
        let mut strings = txn.table(STRINGS)?;
        strings.insert("a", "1")?;
        strings.insert(&b, format!("{}", 2))?;
        strings.insert("gone", "")?;
        assert_eq!(strings.take("gone")?.unwrap().value(), "");
        drop(strings);
        let mut texts = txn.table(TEXTS)?;
        texts.insert(b.replace('b', "c"), &b)?;
        assert_eq!(texts.replace(&b, "two")?.unwrap().value(), "2");
        texts.remove(String::from("none"))
    })?;
    commit.wait()?;

    let strings = store.read()?.table(STRINGS)?;
    assert_eq!(strings.get("a")?.unwrap().value(), "1");
    assert!(strings.contains(&b)? && strings.contains(b.as_str())? && strings.contains(b.clone())?);
    assert_eq!(std::io::read_to_string(strings.reader("a")?.unwrap()).unwrap(), "1");
    assert_eq!(store.get(STRINGS, "b\0")?.unwrap().value(), "two");
    assert_eq!(store.get(TEXTS, &b)?.unwrap().value(), "two");
    assert_eq!(shown(strings.range("a".."c").keys()), r#""a" "b\0""#);
    assert_eq!(shown(strings.range(b.clone()..).keys()), r#""b\0" "c\0""#);
    assert_eq!(shown(store.range(STRINGS, ..="a")?.keys()), r#""a""#);
    assert_eq!(shown(store.range(TEXTS, &b..)?.keys().rev()), r#""c\0" "b\0""#);
    Ok(())
}

#[test]
fn bytes_are_passed_as_they_are_at_hand() -> Result<(), StoreError> {
    let store = store();
    let txn = store.write()?;
    txn.table(VECTORS)?.insert(b"a", &[1u8, 2][..])?;
    txn.table(SLICES)?.insert(vec![b'b'], b"xy")?;
    assert_eq!(txn.table(VECTORS)?.range(&b"b"[..]..).count(), 1);
    txn.commit()?.wait()?;
    assert_eq!(store.get(SLICES, b"a")?.unwrap().value(), [1, 2]);
    assert_eq!(store.get(VECTORS, &b"b"[..])?.unwrap().value(), b"xy");
    assert_eq!(store.range(SLICES, b"a"..b"b")?.count(), 1);
    Ok(())
}

#[test]
fn a_value_is_updated_whether_it_is_borrowed_or_not() -> Result<(), StoreError> {
    let store = store();
    let txn = store.write()?;
    let mut texts = txn.table(TEXTS)?;
    texts.update("k", |old| Some(format!("{}a", old.unwrap_or("new "))))?;
    texts.update("k", |old| old.map(str::to_uppercase))?;
    texts.update("gone", |_| Some("here".into()))?;
    texts.update("gone", |_| None)?;
    assert_eq!((texts.get("k")?.unwrap().value(), texts.len()?), ("NEW A", 1));
    drop(texts);
    txn.table(STRINGS)?.update("k".to_string(), |old| old.map(|text| text + "!"))?;
    txn.table(SLICES)?.update(&b"k"[..], |old| Some([old.unwrap_or_default(), b"z"].concat()))?;
    txn.table(NUMBERS)?.update(1, |old| Some(old.unwrap_or(0) + 1))?;
    txn.table(NUMBERS)?.update(2, |_| None)?;
    txn.commit()?.wait()?;
    assert_eq!(store.get(TEXTS, "k")?.unwrap().value(), "NEW A!");
    assert_eq!(store.get(SLICES, b"k")?.unwrap().value(), b"z");
    assert_eq!(numbers(store.range(NUMBERS, ..)?), [1]);
    Ok(())
}

#[test]
fn ranges_have_all_their_forms() -> Result<(), StoreError> {
    fn any<'k, K: Key, V: Value>(table: &ReadTable<K, V>, keys: impl RangeBounds<K::SelfType<'k>>) -> usize {
        table.range(keys).count()
    }
    let store = squares(5);
    assert_eq!(numbers(store.range(NUMBERS, ..)?), [0, 1, 2, 3, 4]);
    assert_eq!(numbers(store.range(NUMBERS, 1..3)?), [1, 2]);
    assert_eq!(numbers(store.range(NUMBERS, &1..=&3)?.rev()), [3, 2, 1]);
    assert_eq!(numbers(store.range(NUMBERS, (Bound::Excluded(3), Bound::Unbounded))?), [4]);
    assert_eq!(numbers(store.range(NUMBERS, (Bound::Included(3), Bound::Excluded(1)))?), [0; 0]);
    let table = store.read()?.table(NUMBERS)?;
    assert_eq!((table.range(..).count(), table.range(..2).count(), any(&table, 3..)), (5, 2, 2));
    assert_eq!(numbers(&table), numbers(table.iter()));
    Ok(())
}

#[test]
fn a_function_returns_an_iterator_that_keeps_its_state() -> Result<(), StoreError> {
    fn from(store: &Store, first: u64) -> Result<Range<'static, u64, u64>, StoreError> {
        Ok(store.read()?.table(NUMBERS)?.range(first..))
    }
    fn all(store: &Store) -> Result<impl Iterator<Item = u64> + Send + use<>, StoreError> {
        Ok(store.read()?.table(NUMBERS)?.into_iter().map(|entry| entry.unwrap().1.value()))
    }
    let store = squares(4);
    let (some, all) = (from(&store, 2)?, all(&store)?);
    store.update(|txn| txn.table(NUMBERS)?.clear())?.1.wait()?;
    assert_eq!(numbers(some), [2, 3]);
    assert_eq!(std::thread::spawn(|| all.sum::<u64>()).join().unwrap(), 14);
    Ok(())
}

#[test]
fn a_table_changes_beside_an_owned_iterator() -> Result<(), StoreError> {
    let store = squares(3);
    let txn = store.write()?;
    let mut table = txn.table(NUMBERS)?;
    table.insert(3, 9)?;
    for key in table.iter().into_owned().keys() {
        table.insert(key?.value() + 10, 0)?;
    }
    assert_eq!(numbers(&table), [0, 1, 2, 3, 10, 11, 12, 13]);
    let late = table.range(12..).into_owned();
    drop(table);
    txn.commit()?.wait()?;
    assert_eq!((numbers(late), store.range(NUMBERS, ..)?.count()), (vec![12, 13], 8));
    Ok(())
}

#[test]
fn keys_are_read_without_their_values() -> Result<(), StoreError> {
    let store = store();
    let raw: Table<u64, &[u8]> = Table::with_types("no text", ["u64", "str"]);
    store.insert(raw, 1, &[0xff; 100_000][..])?.wait()?;
    let table = store.read()?.table(Table::<u64, &str>::new("no text"))?;
    assert!(matches!(table.iter().next(), Some(Err(StoreError::Decode(_)))));
    assert_eq!(shown(table.keys()), "1");
    Ok(())
}

#[test]
fn a_load_whose_entries_fail_loads_nothing() -> Result<(), StoreError> {
    let store = store();
    let txn = store.write()?;
    let mut table = txn.table(NUMBERS)?;
    let parsed = |all: [&'static str; 3]| all.map(|text| text.parse::<u64>().map(|n| (n, n)));
    table.insert(9, 9)?;
    let Err(StoreError::Other(own)) = table.try_load(parsed(["1", "x", "3"])) else { panic!("it has loaded") };
    assert!(own.is::<std::num::ParseIntError>());
    assert!(matches!(table.try_load([Ok((1, 1)), Err(StoreError::NoStore)]), Err(StoreError::NoStore)));
    table.try_load(parsed(["4", "2", "6"]))?;
    drop(table);
    txn.commit()?.wait()?;
    assert_eq!(numbers(store.range(NUMBERS, ..)?), [2, 4, 6, 9]);
    Ok(())
}

#[derive(Debug, thiserror::Error)]
enum ShopError {
    #[error("sold out")]
    SoldOut,
    #[error(transparent)]
    Store(#[from] StoreError),
}

#[test]
fn an_error_of_the_user_aborts_and_comes_back_as_it_is() -> Result<(), Box<dyn Error>> {
    let store = squares(2);
    let sell = |item: u64| {
        store.try_update(|txn| {
            let mut stock = txn.table(NUMBERS)?;
            stock.insert(100 + item, 1)?;
            let left = stock.get(item)?.map_or(0, |left| left.value());
            stock.insert(item, left.checked_sub(1).ok_or(ShopError::SoldOut)?)?;
            Ok(left - 1)
        })
    };
    assert!(matches!(sell(0), Err(ShopError::SoldOut)));
    let (left, commit) = sell(1)?;
    commit.wait()?;
    assert_eq!((left, numbers(store.range(NUMBERS, ..)?)), (0, vec![0, 1, 101]));

    let parsed = store
        .try_update(|txn| -> Result<_, Box<dyn Error>> { Ok(txn.table(NUMBERS)?.insert(5, "x".parse::<u64>()?)?) });
    assert!(parsed.unwrap_err().is::<std::num::ParseIntError>());
    Ok(())
}

#[test]
fn conflicts_run_a_closure_with_its_own_error_type_again() -> Result<(), ShopError> {
    // A load meets the conflict within the closure, and an insert at the commit.
    for loads in [false, true] {
        let store = squares(2);
        let mut runs = 0;
        let ((), commit) = store.try_update(|txn| {
            let mut table = txn.table(NUMBERS)?;
            let seen = table.get(1)?.unwrap().value();
            runs += 1;
            if runs == 1 {
                store.insert(NUMBERS, 1, 50)?.wait()?;
            }
            Ok::<_, ShopError>(if loads { table.load([(2, seen)]) } else { table.insert(2, seen) }?)
        })?;
        commit.wait()?;
        assert_eq!((runs, store.get(NUMBERS, 2)?.unwrap().value()), (2, 50));
    }
    Ok(())
}

#[test]
#[ignore = "slow: .ci/tests runs it"]
fn entries_are_extracted_and_retained_within_a_range_as_in_a_map() {
    let store = Store::temporary_with(&Options::default().page_size(4096)).unwrap();
    store.load(NUMBERS, (0..900).step_by(2).map(|n| (n, n))).unwrap().wait().unwrap();
    let changes = prop::collection::vec((0..900u64, any::<bool>()), 0..60);
    let ends = prop::collection::vec(any::<bool>(), 0..300);
    proptest!(|(changes in changes, from in 0..900u64, to in 0..900u64, each in 1..4u64, ends in ends)| {
        let mut model: BTreeMap<u64, u64> = (0..900).step_by(2).map(|n| (n, n)).collect();
        let txn = store.write()?;
        let mut table = txn.table(NUMBERS)?;
        for (key, stays) in changes {
            if stays { table.insert(key, key)? } else { table.remove(key)? }
            let _ = if stays { model.insert(key, key) } else { model.remove(&key) };
        }
        let mut chosen: VecDeque<u64> =
            model.keys().copied().filter(|key| (from..to).contains(key) && key % each == 0).collect();
        let mut asked = Vec::new();
        let mut extract = table.extract_in(from..to, |key, _| {
            asked.push(key);
            key % each == 0
        });
        for front in ends {
            let got = if front { extract.next() } else { extract.next_back() };
            let right = if front { chosen.pop_front() } else { chosen.pop_back() };
            prop_assert_eq!(got.transpose()?.map(|(key, _)| key.value()), right);
            right.map(|key| model.remove(&key));
        }
        drop(extract);
        asked.sort();
        prop_assert!(asked.is_sorted_by(|a, b| a < b), "an entry is offered once");
        prop_assert_eq!(numbers(&table), Vec::from_iter(model.keys().copied()));

        table.retain_in(to.., |key, _| key % 3 == 0)?;
        model.retain(|key, _| *key < to || key % 3 == 0);
        prop_assert_eq!(numbers(table.iter().rev()), Vec::from_iter(model.into_keys().rev()));
    });
}
