//! RocksDB. A transaction is a read and a write under one of 64 locks, which is faster than its own transactions.

use crate::engine::{Change, EQUAL_CACHE, End, Engine, Memory, Setup, Wait, changed};
use anyhow::{Context, Result};
use parking_lot::Mutex;
use rocksdb::{BlockBasedOptions, Cache, ColumnFamilyDescriptor, DB, Options, WriteBatch, WriteOptions};

#[path = "../../../peers/rocksdb/tuning.rs"]
mod tuning;

const LOCKS: usize = 64;

struct Rocks {
    db: DB,
    tables: Vec<String>,
    durable: WriteOptions,
    buffered: WriteOptions,
    locks: [Mutex<()>; LOCKS],
}

pub fn open(setup: Setup<'_>) -> Result<Option<Box<dyn Engine>>> {
    let Some(directory) = setup.directory else { return Ok(None) };
    let mut options = Options::default();
    options.create_if_missing(true);
    options.create_missing_column_families(true);
    if setup.memory == Memory::Equal {
        let (mut blocks, cache) = (BlockBasedOptions::default(), Cache::new_lru_cache(EQUAL_CACHE.try_into()?));
        blocks.set_block_cache(&cache);
        options.set_blob_cache(&cache);
        options.set_compression_type(rocksdb::DBCompressionType::None);
        tuning::tune(&mut options, &mut blocks, setup.has_long_values);
        options.set_block_based_table_factory(&blocks);
    }
    // The first table is the default column family, whose calls need no handle.
    let tables = [&["default".into()], &setup.tables[1..]].concat();
    let families = tables.iter().map(|name| ColumnFamilyDescriptor::new(name, options.clone()));
    let db = DB::open_cf_descriptors(&options, directory.join("rocksdb"), families)?;
    let (mut durable, buffered) = (WriteOptions::default(), WriteOptions::default());
    durable.set_sync(true);
    Ok(Some(Box::new(Rocks { db, tables, durable, buffered, locks: [const { Mutex::new(()) }; LOCKS] })))
}

impl Rocks {
    /// Counts entries as long as `goes_on` accepts their keys.
    fn walk(
        &self,
        end: End,
        from: Option<&[u8]>,
        count: usize,
        mut goes_on: impl FnMut(&[u8]) -> bool,
    ) -> Result<usize> {
        let mut at = self.db.raw_iterator();
        match (end, from) {
            (End::First, None) => at.seek_to_first(),
            (End::Last, None) => at.seek_to_last(),
            (End::First, Some(from)) => at.seek(from),
            (End::Last, Some(from)) => at.seek_for_prev(from),
        }
        let mut seen = 0;
        while let Some((_, value)) = at.item().filter(|(key, _)| goes_on(key)) {
            std::hint::black_box(value.len());
            seen += 1;
            match end {
                _ if seen == count => break,
                End::First => at.next(),
                End::Last => at.prev(),
            }
        }
        at.status()?;
        Ok(seen)
    }
}

impl Engine for Rocks {
    fn commit(&self, changes: &[Change<'_>], wait: Wait) -> Result<()> {
        let mut batch = WriteBatch::default();
        for &(table, key, value) in changes {
            let family = || self.db.cf_handle(&self.tables[table]).context("the table is missing");
            match (table, value) {
                (0, Some(value)) => batch.put(key, value),
                (0, None) => batch.delete(key),
                (_, Some(value)) => batch.put_cf(family()?, key, value),
                (_, None) => batch.delete_cf(family()?, key),
            }
        }
        Ok(self.db.write_opt(batch, if wait == Wait::Durable { &self.durable } else { &self.buffered })?)
    }

    fn get(&self, keys: &[&[u8]]) -> Result<usize> {
        keys.iter().map(|key| Ok(self.db.get_pinned(key)?.map_or(0, |value| value.len()))).sum()
    }

    fn range(&self, end: End, from: Option<&[u8]>, count: usize) -> Result<usize> {
        self.walk(end, from, count, |_| true)
    }

    fn prefix(&self, prefix: &[u8]) -> Result<usize> {
        self.walk(End::First, Some(prefix), usize::MAX, |key| key.starts_with(prefix))
    }

    fn pop(&self, wait: Wait) -> Result<bool> {
        let _lock = self.locks[0].lock();
        let mut first = None;
        self.walk(End::First, None, 1, |key| first.replace(key.to_vec()).is_none())?;
        first.map_or(Ok(false), |key| self.commit(&[(0, &key, None)], wait).map(|()| true))
    }

    fn update(&self, key: &[u8], wait: Wait) -> Result<()> {
        let _lock = self.locks[key.last().map_or(0, |byte| usize::from(*byte) % LOCKS)].lock();
        let new = changed(&self.db.get_pinned(key)?.context("the key is missing")?);
        self.commit(&[(0, key, Some(&new))], wait)
    }

    fn sync(&self) -> Result<()> {
        Ok(self.db.flush_wal(true)?)
    }

    fn settle(&self) -> Result<()> {
        self.db.compact_range(None::<&[u8]>, None::<&[u8]>);
        Ok(())
    }
}
