//! Adapter for redb, a copy-on-write B-tree in one file. `Durability::Immediate`, which is redb's
//! default, is set explicitly.

use crate::peer::{self, Peer, Setup};
use anyhow::{Context, Result};
use redb::{Database, Durability, ReadableDatabase, ReadableTable, TableDefinition};

const TABLE: TableDefinition<'_, [u8; 16], &[u8]> = TableDefinition::new("kv");

struct Redb(Database);

pub fn open(setup: &Setup) -> Result<Box<dyn Peer>> {
    let cache = usize::try_from(setup.cache)?;
    let db = Database::builder().set_cache_size(cache).create(setup.dirs[0].join("kv.redb"))?;
    Ok(Box::new(Redb(db)))
}

impl Peer for Redb {
    fn commit_batch(&self, all: &[(u64, &[u8])]) -> Result<()> {
        self.commit_changes(all, &[])
    }

    fn commit_changes(&self, all: &[(u64, &[u8])], removed: &[u64]) -> Result<()> {
        let mut txn = self.0.begin_write()?;
        txn.set_durability(Durability::Immediate)?;
        let mut table = txn.open_table(TABLE)?;
        for (key, value) in all {
            table.insert(peer::key(*key), value)?;
        }
        for key in removed {
            table.remove(peer::key(*key))?;
        }
        drop(table);
        Ok(txn.commit()?)
    }

    fn read(&self, keys: &[u64], see: &mut dyn FnMut(&[u8])) -> Result<()> {
        let table = self.0.begin_read()?.open_table(TABLE)?;
        for key in keys {
            see(table.get(peer::key(*key))?.context("no such key")?.value());
        }
        Ok(())
    }

    fn range(&self, from: u64, count: usize, see: &mut dyn FnMut(&[u8])) -> Result<()> {
        for entry in self.0.begin_read()?.open_table(TABLE)?.range(peer::key(from)..)?.take(count) {
            see(entry?.1.value());
        }
        Ok(())
    }

    fn scan(&self, see: &mut dyn FnMut(&[u8], &[u8])) -> Result<()> {
        for entry in self.0.begin_read()?.open_table(TABLE)?.iter()? {
            let (key, value) = entry?;
            see(&key.value(), value.value());
        }
        Ok(())
    }

    fn close(self: Box<Self>) -> Result<()> {
        Ok(())
    }
}
