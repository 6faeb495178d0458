//! A program with one table in fjall: see [`small`].

mod small;

use fjall::{Database, Keyspace, KeyspaceCreateOptions, PersistMode};
use small::{Result, Small};
use std::path::Path;

struct Fjall {
    table: Keyspace,
    db: Database,
}

impl Small for Fjall {
    fn open_or_create(dir: &Path) -> Result<Self> {
        let db = Database::builder(dir).open()?;
        Ok(Fjall { table: db.keyspace("kv", KeyspaceCreateOptions::default)?, db })
    }

    fn insert(&self, values: &[Vec<u8>]) -> Result<()> {
        let mut batch = self.db.batch().durability(Some(PersistMode::SyncAll));
        for (key, value) in (0_u64..).zip(values) {
            batch.insert(&self.table, key.to_be_bytes(), value.as_slice());
        }
        Ok(batch.commit()?)
    }

    fn contains(&self, key: u64) -> Result<bool> {
        Ok(self.table.get(key.to_be_bytes())?.is_some())
    }

    fn close(self) -> Result<()> {
        Ok(())
    }
}

fn main() -> Result<()> {
    small::run::<Fjall>()
}
