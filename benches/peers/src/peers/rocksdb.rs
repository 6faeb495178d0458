//! Adapter for RocksDB. Writes use `WriteOptions::sync`, so a commit returns after an `fdatasync` of the log. Threads
//! that write at the same time share one.

mod tuning;

use crate::peer::{self, Peer, Setup};
use anyhow::{Context, Result};
use rocksdb::{
    BlockBasedOptions, Cache, DB, DBCompressionType, Options, WaitForCompactOptions, WriteBatch, WriteOptions,
};

struct Rocks {
    db: DB,
    sync: WriteOptions,
}

pub fn open(setup: &Setup) -> Result<Box<dyn Peer>> {
    let mut blocks = BlockBasedOptions::default();
    blocks.set_block_cache(&Cache::new_lru_cache(usize::try_from(setup.cache)?));
    let mut options = Options::default();
    options.create_if_missing(true);
    // An installed library would compress by default, and gain nothing from random values.
    options.set_compression_type(DBCompressionType::None);
    if setup.is_tuned {
        tuning::tune(&mut options, &mut blocks, setup.has_large_values);
    }
    options.set_block_based_table_factory(&blocks);
    options.set_max_write_buffer_number(2);
    options.set_write_buffer_size(if setup.keep_log { 512 << 20 } else { usize::try_from(setup.buffers / 2)? });
    let mut sync = WriteOptions::default();
    sync.set_sync(true);
    Ok(Box::new(Rocks { db: DB::open(&options, setup.dirs[0].join("kv.rocksdb"))?, sync }))
}

impl Peer for Rocks {
    fn commit_batch(&self, all: &[(u64, &[u8])]) -> Result<()> {
        self.commit_changes(all, &[])
    }

    fn commit_changes(&self, all: &[(u64, &[u8])], removed: &[u64]) -> Result<()> {
        let mut batch = WriteBatch::default();
        for (key, value) in all {
            batch.put(peer::key(*key), value);
        }
        for key in removed {
            batch.delete(peer::key(*key));
        }
        Ok(self.db.write_opt(batch, &self.sync)?)
    }

    fn commit(&self, key: u64, value: &[u8]) -> Result<()> {
        Ok(self.db.put_opt(peer::key(key), value, &self.sync)?)
    }

    fn read(&self, keys: &[u64], see: &mut dyn FnMut(&[u8])) -> Result<()> {
        for key in keys {
            see(&self.db.get_pinned(peer::key(*key))?.context("no such key")?);
        }
        Ok(())
    }

    fn merge(&self) -> Result<()> {
        self.db.flush()?;
        Ok(self.db.wait_for_compact(&WaitForCompactOptions::default())?)
    }

    fn range(&self, from: u64, count: usize, see: &mut dyn FnMut(&[u8])) -> Result<()> {
        let mut at = self.db.raw_iterator();
        at.seek(peer::key(from));
        for _ in 0..count {
            let Some(value) = at.value() else { break };
            see(value);
            at.next();
        }
        Ok(at.status()?)
    }

    fn scan(&self, see: &mut dyn FnMut(&[u8], &[u8])) -> Result<()> {
        let mut at = self.db.raw_iterator();
        at.seek_to_first();
        while let Some((key, value)) = at.item() {
            see(key, value);
            at.next();
        }
        Ok(at.status()?)
    }

    fn close(self: Box<Self>) -> Result<()> {
        Ok(())
    }
}
