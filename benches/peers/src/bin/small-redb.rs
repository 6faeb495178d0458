//! A program with one table in redb: see [`small`].

mod small;

use redb::{Database, ReadableDatabase, ReadableTable, TableDefinition, TableError};
use small::{Result, Small};
use std::path::Path;

const TABLE: TableDefinition<'_, u64, &[u8]> = TableDefinition::new("kv");

impl Small for Database {
    fn open_or_create(dir: &Path) -> Result<Self> {
        Ok(Database::create(dir.join("kv.redb"))?)
    }

    fn insert(&self, values: &[Vec<u8>]) -> Result<()> {
        let txn = self.begin_write()?;
        let mut table = txn.open_table(TABLE)?;
        for (key, value) in (0..).zip(values) {
            table.insert(key, value.as_slice())?;
        }
        drop(table);
        Ok(txn.commit()?)
    }

    fn contains(&self, key: u64) -> Result<bool> {
        match self.begin_read()?.open_table(TABLE) {
            Err(TableError::TableDoesNotExist(_)) => Ok(false),
            table => Ok(table?.get(key)?.is_some()),
        }
    }

    fn close(self) -> Result<()> {
        Ok(())
    }
}

fn main() -> Result<()> {
    small::run::<Database>()
}
