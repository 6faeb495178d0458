//! The load of the write buffer: many small commits to a table of items, which keep sums of that table in counters.
//!
//! No client waits for these commits. In every state the sums must fit, so a change that is lost, stale or half there shows.

use super::lists::{self, BALLAST, ENDS, FILE_LIST, ListSet};
use crate::dev::random::Xorshift;
use quorate::{ReadTxn, Store, StoreError, Table, WriteTxn};
use std::collections::BTreeMap;

const ITEMS: Table<u64, &[u8]> = Table::new("items");
const KEYS: usize = 600;
/// Only `add` changes them.
const SUMS: Table<u64, i64> = Table::new("sums");
/// The keys of the sums: the number of items, their weight, and the number of entries of the lists in tables.
const COUNT: u64 = 0;
const WEIGHT: u64 = 1;
const APPENDS: u64 = 2;
/// The most commits of one call.
const COMMITS_MAX: usize = 24;

/// The inner error tells how the store contradicts itself.
type StockCheck = Result<Result<(), String>, StoreError>;

fn weight(key: u64, value: &[u8]) -> i64 {
    i64::from(crc32fast::hash(value) ^ key as u32)
}

/// Makes the tables.
pub fn create(txn: &WriteTxn) -> Result<(), StoreError> {
    txn.table(ITEMS)?;
    txn.table(SUMS).map(drop)
}

/// Counts the entries that a transaction appends to lists in tables. The ledger checks these, and so this sum.
pub fn count_appends(txn: &WriteTxn, appends: ListSet) -> Result<(), StoreError> {
    txn.table(SUMS)?.add(APPENDS, appends.iter().filter(|list| *list < FILE_LIST).count() as i64)
}

/// One call in three makes some commits, one right after the other.
pub fn trade(store: &Store, id: u64) -> StockCheck {
    // The call's ballast is drawn from the id itself.
    let mut random = Xorshift::new(!id);
    let commits = if random.index(3) == 0 { random.index(COMMITS_MAX + 1) } else { 0 };
    for _ in 0..commits {
        let seed = random.next();
        match random.index(32) {
            0 => {
                if let Err(why) = change_exclusively(store, seed)? {
                    return Ok(Err(why));
                }
            }
            1..6 => drop(store.insert(BALLAST, seed % 64, &lists::filled(id, 40)[..])?),
            6 if seed.is_multiple_of(4) => drop(store.update(|txn| change_many(txn, seed))?),
            _ => drop(store.update(|txn| change(txn, seed))?),
        }
    }
    Ok(Ok(()))
}

/// Changes some items, and the sums by as much. Long values and removed ranges go to the tree, past buffered keys.
fn change(txn: &WriteTxn, seed: u64) -> Result<(), StoreError> {
    let mut random = Xorshift::new(seed);
    let mut items = txn.table(ITEMS)?;
    let mut sums = txn.table(SUMS)?;
    let mut count = |key: u64, value: &[u8], sign: i64| {
        sums.add(COUNT, sign)?;
        sums.add(WEIGHT, sign * weight(key, value))
    };
    for _ in 0..=random.index(3) {
        let key = random.index(KEYS) as u64;
        let gone = match random.index(256) {
            0 => {
                let keys = key..key + random.index(KEYS / 2) as u64;
                let entries = items.range(keys.clone()).map(|entry| entry.map(|(key, value)| (key.value(), value)));
                let gone = entries.collect::<Result<Vec<_>, _>>()?;
                items.remove_range(keys)?;
                gone
            }
            1..8 => Vec::from_iter(items.pop_first()?.map(|(key, value)| (key.value(), value))),
            8..40 => Vec::from_iter(items.take(key)?.map(|old| (key, old))),
            kind => {
                let new = lists::filled(random.next(), if kind < 48 { 20_000 } else { 16 + random.index(200) });
                count(key, &new, 1)?;
                Vec::from_iter(items.replace(key, &new[..])?.map(|old| (key, old)))
            }
        };
        gone.iter().try_for_each(|(key, old)| count(*key, old.value(), -1))?;
    }
    Ok(())
}

/// Makes more changes than a transaction keeps in memory, once the store makes its runs eagerly.
fn change_many(txn: &WriteTxn, seed: u64) -> Result<(), StoreError> {
    let mut random = Xorshift::new(seed);
    (0..80).try_for_each(|_| change(txn, random.next()))
}

/// It reads the length, which nearly each other commit changes. Yet it must meet no conflict.
fn change_exclusively(store: &Store, seed: u64) -> StockCheck {
    let txn = store.write_exclusive()?;
    change(&txn, seed)?;
    let len = txn.table(ITEMS)?.len()?;
    let count = txn.table(SUMS)?.get(COUNT)?.map_or(0, |count| count.value());
    if len as i64 != count {
        return Ok(Err(format!("in a transaction the table `items` has the length {len}, and {count} were counted")));
    }
    match txn.commit() {
        Err(StoreError::Conflict) => Ok(Err("an exclusive transaction encountered a conflict".into())),
        commit => commit.map(|_| Ok(())),
    }
}

/// Holds a scan of the items against their length, against single reads, and against the sums.
pub fn check(txn: &ReadTxn) -> StockCheck {
    let items = txn.table(ITEMS)?;
    let weigh = |key: u64, value: quorate::Held<&'static [u8]>| weight(key, value.value());
    let weights = items.iter().map(|entry| entry.map(|(key, value)| (key.value(), weigh(key.value(), value))));
    let weights = weights.collect::<Result<BTreeMap<_, _>, _>>()?;
    let lsn = txn.lsn();
    for key in (lsn.0 % 7..KEYS as u64).step_by(7) {
        if items.get(key)?.map(|value| weigh(key, value)) != weights.get(&key).copied() {
            return Ok(Err(format!("at LSN {lsn} a scan of the table `items` and a read disagree about key {key}")));
        }
    }
    let sums = txn.table(SUMS)?;
    let sum = |key: u64| sums.get(key).map(|sum| sum.map_or(0, |sum| sum.value()));
    let ends = txn.table(ENDS)?;
    let appends = ends.iter().map(|entry| entry.map(|(_, end)| end.value().0 as i64)).sum::<Result<i64, _>>()?;
    let pairs = [
        ("the length of the table `items`", items.len()? as i64, weights.len() as i64),
        ("the counter of items", sum(COUNT)?, weights.len() as i64),
        ("the counter of their weight", sum(WEIGHT)?, weights.values().sum()),
        ("the counter of appends", sum(APPENDS)?, appends),
    ];
    let wrong = pairs.into_iter().find(|(_, told, found)| told != found);
    Ok(wrong
        .map_or(Ok(()), |(what, told, found)| Err(format!("at LSN {lsn} {what} is {told}, and a scan finds {found}"))))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_sums_fit_after_trades_and_tell_of_a_stale_item() {
        let store = Store::temporary_with(&quorate::Options::default().write_buffer_bytes(32 << 10)).unwrap();
        drop(store.update(|txn| lists::create(txn).and_then(|()| create(txn))).unwrap());
        let checked = || {
            store.volume().sync().wait().unwrap();
            check(&store.read().unwrap()).unwrap()
        };
        (1..60).for_each(|id| trade(&store, id).unwrap().unwrap());
        assert_eq!(checked(), Ok(()));
        let (key, _) = store.read().unwrap().table(ITEMS).unwrap().last().unwrap().unwrap();
        drop(store.insert(ITEMS, key.value(), &b"stale"[..]).unwrap());
        assert!(checked().unwrap_err().contains("weight"));
    }
}
