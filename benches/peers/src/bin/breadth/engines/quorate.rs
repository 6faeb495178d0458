//! quorate, with all six copies in one directory.

use crate::engine::{Change, EQUAL_CACHE, End, Engine, Memory, Setup, Wait, changed, count_of};
use anyhow::{Context, Result};
use quorate::{Commit, HeldEntry, NoWaitStore, Options, ReadTable, Store, Table};
use std::path::Path;

type Raw = &'static [u8];

struct Quorate {
    db: NoWaitStore,
    tables: Vec<String>,
}

pub fn store(directory: &Path, memory: Memory) -> Result<Store> {
    let options =
        if memory == Memory::Equal { Options::default().cache_bytes(EQUAL_CACHE) } else { Options::default() };
    Ok(Store::open_or_create(directory.join("store"), &options)?)
}

pub fn open(setup: Setup<'_>) -> Result<Option<Box<dyn Engine>>> {
    let store = match setup.directory {
        Some(directory) => store(directory, setup.memory)?,
        None => Store::temporary()?,
    };
    Ok(Some(Box::new(Quorate { db: store.no_wait(), tables: setup.tables.into() })))
}

pub fn finish(commit: Commit, wait: Wait) -> Result<()> {
    if wait == Wait::Durable { Ok(commit.wait()?) } else { Ok(()) }
}

fn len((_, value): &HeldEntry<Raw, Raw>) -> usize {
    value.value().len()
}

impl Quorate {
    fn table(&self, index: usize) -> Table<'_, Raw, Raw> {
        Table::new(&self.tables[index])
    }

    fn read(&self) -> Result<ReadTable<Raw, Raw>> {
        Ok(self.db.read()?.table_or_empty(self.table(0))?)
    }
}

impl Engine for Quorate {
    fn commit(&self, changes: &[Change<'_>], wait: Wait) -> Result<()> {
        let store = self.db.store();
        let commit = match *changes {
            [(table, key, Some(value))] => store.insert(self.table(table), key, value)?,
            [(table, key, None)] => store.remove(self.table(table), key)?,
            _ => {
                let txn = store.write()?;
                for of_table in changes.chunk_by(|a, b| a.0 == b.0) {
                    let mut table = txn.table(self.table(of_table[0].0))?;
                    for &(_, key, value) in of_table {
                        match value {
                            Some(value) => table.insert(key, value)?,
                            None => table.remove(key)?,
                        }
                    }
                }
                txn.commit()?
            }
        };
        finish(commit, wait)
    }

    fn get(&self, keys: &[&[u8]]) -> Result<usize> {
        let table = self.read()?;
        keys.iter().map(|key| Ok(table.get(*key)?.map_or(0, |value| value.value().len()))).sum()
    }

    fn range(&self, end: End, from: Option<&[u8]>, count: usize) -> Result<usize> {
        let table = self.read()?;
        Ok(match (end, from) {
            (End::First, None) => count_of(table.iter(), count, len),
            (End::Last, None) => count_of(table.iter().rev(), count, len),
            (End::First, Some(from)) => count_of(table.range(from..), count, len),
            (End::Last, Some(from)) => count_of(table.range(..=from).rev(), count, len),
        }?)
    }

    fn prefix(&self, prefix: &[u8]) -> Result<usize> {
        Ok(count_of(self.read()?.prefix(prefix), usize::MAX, len)?)
    }

    fn len(&self) -> Result<Option<u64>> {
        Ok(Some(self.read()?.len()?))
    }

    fn pop(&self, wait: Wait) -> Result<bool> {
        let (first, commit) = self.db.store().update(|txn| txn.table(self.table(0))?.pop_first())?;
        finish(commit, wait).map(|()| first.is_some())
    }

    fn update(&self, key: &[u8], wait: Wait) -> Result<()> {
        let (found, commit) = self.db.store().update(|txn| {
            let mut table = txn.table(self.table(0))?;
            table.get(key)?.map(|old| table.insert(key, &changed(old.value())[..])).transpose()
        })?;
        found.context("the key is missing")?;
        finish(commit, wait)
    }

    fn sync(&self) -> Result<()> {
        Ok(self.db.sync().wait()?)
    }

    fn settle(&self) -> Result<()> {
        self.db.store().wait_freed()?;
        self.sync()
    }

    fn close(self: Box<Self>) -> Result<()> {
        let store = self.db.store().clone();
        drop(self);
        Ok(store.close()?)
    }
}
