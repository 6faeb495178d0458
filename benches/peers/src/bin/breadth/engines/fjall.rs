//! fjall, with its transactions for a single writer. Tuned, it keeps long values apart from their keys.

use crate::engine::{Change, EQUAL_CACHE, End, Engine, Memory, Setup, Wait, changed, count_of};
use anyhow::{Context, Result};
use fjall::{
    Guard, KeyspaceCreateOptions, KvSeparationOptions, PersistMode, Readable, SingleWriterTxDatabase,
    SingleWriterTxKeyspace,
};

struct Fjall {
    db: SingleWriterTxDatabase,
    tables: Vec<SingleWriterTxKeyspace>,
}

pub fn open(setup: Setup<'_>) -> Result<Option<Box<dyn Engine>>> {
    let Some(directory) = setup.directory else { return Ok(None) };
    let is_tuned = setup.memory == Memory::Equal;
    let builder = SingleWriterTxDatabase::builder(directory.join("fjall"));
    let db = if is_tuned { builder.cache_size(EQUAL_CACHE) } else { builder }.open()?;
    let separation = || (is_tuned && setup.has_long_values).then(KvSeparationOptions::default);
    let options = || KeyspaceCreateOptions::default().with_kv_separation(separation());
    let tables = setup.tables.iter().map(|name| db.keyspace(name, options)).collect::<Result<_, _>>()?;
    Ok(Some(Box::new(Fjall { db, tables })))
}

fn mode(wait: Wait) -> Option<PersistMode> {
    Some(if wait == Wait::Durable { PersistMode::SyncData } else { PersistMode::Buffer })
}

fn count(entries: impl Iterator<Item = Guard>, count: usize) -> Result<usize> {
    Ok(count_of(entries.map(Guard::into_inner), count, |(_, value)| value.len())?)
}

impl Engine for Fjall {
    fn commit(&self, changes: &[Change<'_>], wait: Wait) -> Result<()> {
        let mut batch = self.db.inner().batch().durability(mode(wait));
        for &(table, key, value) in changes {
            match value {
                Some(value) => batch.insert(self.tables[table].inner(), key, value),
                None => batch.remove(self.tables[table].inner(), key),
            }
        }
        Ok(batch.commit()?)
    }

    fn get(&self, keys: &[&[u8]]) -> Result<usize> {
        keys.iter().map(|key| Ok(self.tables[0].get(key)?.map_or(0, |value| value.len()))).sum()
    }

    fn range(&self, end: End, from: Option<&[u8]>, entries: usize) -> Result<usize> {
        let table = self.tables[0].inner();
        match (end, from) {
            (End::First, None) => count(table.iter(), entries),
            (End::Last, None) => count(table.iter().rev(), entries),
            (End::First, Some(from)) => count(table.range(from..), entries),
            (End::Last, Some(from)) => count(table.range(..=from).rev(), entries),
        }
    }

    fn prefix(&self, prefix: &[u8]) -> Result<usize> {
        count(self.tables[0].inner().prefix(prefix), usize::MAX)
    }

    fn pop(&self, wait: Wait) -> Result<bool> {
        let mut txn = self.db.write_tx().durability(mode(wait));
        let Some(first) = txn.first_key_value(&self.tables[0]) else { return Ok(false) };
        txn.remove(&self.tables[0], first.into_inner()?.0);
        txn.commit()?;
        Ok(true)
    }

    fn update(&self, key: &[u8], wait: Wait) -> Result<()> {
        let mut txn = self.db.write_tx().durability(mode(wait));
        let new = changed(&txn.get(&self.tables[0], key)?.context("the key is missing")?);
        txn.insert(&self.tables[0], key, new);
        Ok(txn.commit()?)
    }

    fn sync(&self) -> Result<()> {
        Ok(self.db.persist(PersistMode::SyncData)?)
    }

    fn settle(&self) -> Result<()> {
        self.tables[0].inner().rotate_memtable_and_wait()?;
        Ok(self.tables[0].inner().major_compact()?)
    }
}
