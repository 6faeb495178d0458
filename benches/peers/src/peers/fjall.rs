//! Adapter for fjall, a log-structured merge tree. Each batch uses `PersistMode::SyncAll`, so a commit returns after an
//! `fsync` of the journal. Tuned, it uses `fdatasync`.

use crate::peer::{self, Peer, Setup};
use anyhow::{Context, Result};
use fjall::{Database, Keyspace, KeyspaceCreateOptions, KvSeparationOptions, PersistMode};

struct Fjall {
    db: Database,
    kv: Keyspace,
    persist: PersistMode,
}

pub fn open(setup: &Setup) -> Result<Box<dyn Peer>> {
    let mut builder = Database::builder(setup.dirs[0].join("kv.fjall")).cache_size(setup.cache);
    if setup.keep_log {
        builder = builder.max_journaling_size(1 << 30);
    }
    let db = builder.open()?;
    let keep = setup.keep_log;
    let kv = db.keyspace("kv", || {
        let separation = (setup.is_tuned && setup.has_large_values).then(KvSeparationOptions::default);
        let options = KeyspaceCreateOptions::default().with_kv_separation(separation);
        if keep { options.max_memtable_size(512 << 20) } else { options }
    })?;
    let persist = if setup.is_tuned { PersistMode::SyncData } else { PersistMode::SyncAll };
    Ok(Box::new(Fjall { db, kv, persist }))
}

impl Peer for Fjall {
    fn commit_batch(&self, all: &[(u64, &[u8])]) -> Result<()> {
        self.commit_changes(all, &[])
    }

    fn commit_changes(&self, all: &[(u64, &[u8])], removed: &[u64]) -> Result<()> {
        let mut batch = self.db.batch().durability(Some(self.persist));
        for (key, value) in all {
            batch.insert(&self.kv, peer::key(*key), *value);
        }
        for key in removed {
            batch.remove(&self.kv, peer::key(*key));
        }
        Ok(batch.commit()?)
    }

    fn read(&self, keys: &[u64], see: &mut dyn FnMut(&[u8])) -> Result<()> {
        for key in keys {
            see(&self.kv.get(peer::key(*key))?.context("no such key")?);
        }
        Ok(())
    }

    fn range(&self, from: u64, count: usize, see: &mut dyn FnMut(&[u8])) -> Result<()> {
        for entry in self.kv.range(peer::key(from)..).take(count) {
            see(&entry.into_inner()?.1);
        }
        Ok(())
    }

    fn scan(&self, see: &mut dyn FnMut(&[u8], &[u8])) -> Result<()> {
        for entry in self.kv.iter() {
            let (key, value) = entry.into_inner()?;
            see(&key, &value);
        }
        Ok(())
    }

    fn close(self: Box<Self>) -> Result<()> {
        Ok(())
    }
}
