//! Adapter for quorate's tables. A commit is durable when four of the volume's six copies have it.

use crate::peer::{PAGE, Peer, SMALL_BYTES, Setup, Ticket, key};
use crate::pool::Pool;
use anyhow::{Context, Result};
use quorate::{Options, Placement, Store, Table};
use serde_json::{Value, json};

const KV: Table<'_, [u8; 16], &[u8]> = Table::new("kv");

struct Quorate(Store);

/// The options of a volume.
pub fn options(setup: &Setup) -> Options {
    let options = Options::default().page_size(PAGE as u32).cache_bytes(setup.cache).io_uring(setup.uring);
    let options = options.write_buffer_bytes(setup.buffers).small_blocks(setup.small_blocks);
    match setup.keep_log {
        true => options.checkpoint_bytes(512 << 20).overlay_bytes(512 << 20),
        false => options,
    }
}

pub fn open(setup: &Setup) -> Result<Box<dyn Peer>> {
    let dirs: Vec<_> = setup.dirs.iter().map(|d| d.join("store")).collect();
    if dirs[0].exists() {
        return Ok(Box::new(Quorate(Store::open(Placement::new(dirs), &options(setup))?)));
    }
    for dir in &dirs {
        std::fs::create_dir(dir)?;
    }
    Ok(Box::new(Quorate(Store::create(Placement::new(dirs), &options(setup))?)))
}

impl Peer for Quorate {
    fn commit_batch(&self, all: &[(u64, &[u8])]) -> Result<()> {
        self.commit_changes(all, &[])
    }

    fn commit_changes(&self, all: &[(u64, &[u8])], removed: &[u64]) -> Result<()> {
        let (_, commit) = self.0.update(|txn| {
            let mut kv = txn.table(KV)?;
            removed.iter().try_for_each(|number| kv.remove(key(*number)))?;
            all.iter().try_for_each(|(number, value)| kv.insert(key(*number), *value))
        })?;
        Ok(commit.wait()?)
    }

    fn commit(&self, number: u64, value: &[u8]) -> Result<()> {
        Ok(self.0.insert(KV, key(number), value)?.wait()?)
    }

    fn submit(&self, number: u64, value: &[u8]) -> Result<Option<Ticket<'_>>> {
        let ticket = self.0.insert(KV, key(number), value)?;
        Ok(Some(Box::new(move || Ok(ticket.wait()?))))
    }

    fn load(&self, numbers: &[u64], pool: &Pool) -> Result<()> {
        let entries = numbers.iter().map(|number| (key(*number), pool.value(*number, SMALL_BYTES)));
        Ok(self.0.load(KV, entries)?.wait()?)
    }

    fn read(&self, keys: &[u64], see: &mut dyn FnMut(&[u8])) -> Result<()> {
        let kv = self.0.read()?.table(KV)?;
        for number in keys {
            see(kv.get(key(*number))?.context("no such key")?.value());
        }
        Ok(())
    }

    fn get(&self, number: u64, see: &mut dyn FnMut(&[u8])) -> Result<()> {
        see(self.0.get(KV, key(number))?.context("no such key")?.value());
        Ok(())
    }

    fn merge(&self) -> Result<()> {
        self.0.wait_freed()?;
        Ok(self.0.volume().sync().wait()?)
    }

    fn log_bytes(&self) -> Option<u64> {
        Some(self.0.volume().sync().lsn().0)
    }

    fn facts(&self) -> Value {
        let health = self.0.volume().health();
        json!({
            "block_size": health.block_size,
            "no_small_blocks": health.azs.iter().find_map(|az| az.no_small_blocks),
            "io": health.io,
            "log_bytes": health.tail.0,
            "slot_bytes": health.slots.iter().map(|slot| slot.bytes_written).sum::<u64>(),
        })
    }

    fn keep(&self, name: &str) -> Result<bool> {
        self.0.volume().snapshot(name)?;
        Ok(true)
    }

    fn get_kept(&self, name: &str, number: u64, see: &mut dyn FnMut(&[u8])) -> Result<()> {
        see(self.0.read_at(name)?.table(KV)?.get(key(number))?.context("no such key")?.value());
        Ok(())
    }

    fn range(&self, from: u64, count: usize, see: &mut dyn FnMut(&[u8])) -> Result<()> {
        for entry in self.0.read()?.table(KV)?.range(key(from)..).take(count) {
            see(entry?.1.value());
        }
        Ok(())
    }

    fn scan(&self, see: &mut dyn FnMut(&[u8], &[u8])) -> Result<()> {
        let kv = self.0.read()?.table(KV)?;
        Ok(kv.iter().visit(|key, value| {
            see(&key, value);
            true
        })?)
    }

    fn close(self: Box<Self>) -> Result<()> {
        Ok(self.0.close()?)
    }
}
