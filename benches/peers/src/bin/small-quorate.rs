//! A program with one table in quorate: see [`small`].

mod small;

use quorate::{Options, Store, Table};
use small::{Result, Small};
use std::path::Path;

const TABLE: Table<u64, &[u8]> = Table::new("kv");

impl Small for Store {
    fn open_or_create(dir: &Path) -> Result<Self> {
        Ok(Store::open_or_create(dir, &Options::default())?)
    }

    fn insert(&self, values: &[Vec<u8>]) -> Result<()> {
        let (_, commit) = self.update(|txn| {
            let mut table = txn.table(TABLE)?;
            (0..).zip(values).try_for_each(|(key, value)| table.insert(key, value))
        })?;
        Ok(commit.wait()?)
    }

    fn contains(&self, key: u64) -> Result<bool> {
        Ok(self.get(TABLE, key)?.is_some())
    }

    fn close(self) -> Result<()> {
        Ok(Store::close(self)?)
    }
}

fn main() -> Result<()> {
    small::run::<Store>()
}
