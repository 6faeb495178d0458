//! redb. A commit that does not wait has `Durability::None`.

use crate::engine::{Change, EQUAL_CACHE, End, Engine, Memory, Setup, Wait, changed, count_of};
use anyhow::{Context, Result};
use redb::backends::InMemoryBackend;
use redb::{
    AccessGuard, Database, Durability, ReadOnlyTable, ReadableDatabase, ReadableTable, ReadableTableMetadata,
    TableDefinition, WriteTransaction,
};

type Raw = &'static [u8];

struct Redb {
    db: Database,
    tables: Vec<String>,
}

pub fn open(setup: Setup<'_>) -> Result<Option<Box<dyn Engine>>> {
    let mut builder = Database::builder();
    if setup.memory == Memory::Equal {
        builder.set_cache_size(EQUAL_CACHE.try_into()?);
    }
    let db = match setup.directory {
        Some(directory) => builder.create(directory.join("redb"))?,
        None => builder.create_with_backend(InMemoryBackend::new())?,
    };
    Ok(Some(Box::new(Redb { db, tables: setup.tables.into() })))
}

fn len((_, value): &(AccessGuard<'_, Raw>, AccessGuard<'_, Raw>)) -> usize {
    value.value().len()
}

impl Redb {
    fn table(&self, index: usize) -> TableDefinition<'_, Raw, Raw> {
        TableDefinition::new(&self.tables[index])
    }

    fn read(&self) -> Result<ReadOnlyTable<Raw, Raw>> {
        Ok(self.db.begin_read()?.open_table(self.table(0))?)
    }

    fn write<R>(&self, wait: Wait, change: impl FnOnce(&WriteTransaction) -> Result<R>) -> Result<R> {
        let mut txn = self.db.begin_write()?;
        txn.set_durability(if wait == Wait::Durable { Durability::Immediate } else { Durability::None })?;
        let result = change(&txn)?;
        txn.commit()?;
        Ok(result)
    }
}

impl Engine for Redb {
    fn commit(&self, changes: &[Change<'_>], wait: Wait) -> Result<()> {
        self.write(wait, |txn| {
            for of_table in changes.chunk_by(|a, b| a.0 == b.0) {
                let mut table = txn.open_table(self.table(of_table[0].0))?;
                for &(_, key, value) in of_table {
                    match value {
                        Some(value) => table.insert(key, value)?,
                        None => table.remove(key)?,
                    };
                }
            }
            Ok(())
        })
    }

    fn get(&self, keys: &[&[u8]]) -> Result<usize> {
        let table = self.read()?;
        keys.iter().map(|key| Ok(table.get(*key)?.map_or(0, |value| value.value().len()))).sum()
    }

    fn range(&self, end: End, from: Option<&[u8]>, count: usize) -> Result<usize> {
        let table = self.read()?;
        Ok(match (end, from) {
            (End::First, None) => count_of(table.iter()?, count, len),
            (End::Last, None) => count_of(table.iter()?.rev(), count, len),
            (End::First, Some(from)) => count_of(table.range(from..)?, count, len),
            (End::Last, Some(from)) => count_of(table.range(..=from)?.rev(), count, len),
        }?)
    }

    fn prefix(&self, prefix: &[u8]) -> Result<usize> {
        // The keys of the suites are text.
        Ok(count_of(self.read()?.range(prefix..&[prefix, &[u8::MAX]].concat()[..])?, usize::MAX, len)?)
    }

    fn len(&self) -> Result<Option<u64>> {
        Ok(Some(self.read()?.len()?))
    }

    fn pop(&self, wait: Wait) -> Result<bool> {
        self.write(wait, |txn| Ok(txn.open_table(self.table(0))?.pop_first()?.is_some()))
    }

    fn update(&self, key: &[u8], wait: Wait) -> Result<()> {
        self.write(wait, |txn| {
            let mut table = txn.open_table(self.table(0))?;
            let new = changed(table.get(key)?.context("the key is missing")?.value());
            table.insert(key, &new[..])?;
            Ok(())
        })
    }

    fn sync(&self) -> Result<()> {
        self.write(Wait::Durable, |_| Ok(()))
    }
}
