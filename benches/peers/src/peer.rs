//! The interface between the bench and an engine: the operations that every engine offers, and the settings it is
//! opened with.

use crate::pool::Pool;
use crate::random::Random;
use anyhow::{Result, bail};
use std::path::PathBuf;

/// The number of the first key with a small value of [`SMALL_BYTES`]. Lower numbers have values of [`PAGE`] bytes.
pub const SMALL: u64 = 1 << 40;
/// Number of small values that are there when the commits begin.
pub const SMALL_KEYS: u64 = 1 << 16;
/// Size of a small value in bytes.
pub const SMALL_BYTES: usize = 100;
/// Size of a page in bytes.
pub const PAGE: usize = 16 << 10;
/// Number of small values in one commit of a load, for engines without a way of their own.
const LOAD_BATCH: usize = 100_000;

/// Memory for write buffers in bytes, unless a workload says otherwise. RocksDB has as much by default: two of 64 MiB.
pub const BUFFERS: u64 = 128 << 20;

/// The key with this number: 16 bytes in random order.
pub fn key(number: u64) -> [u8; 16] {
    let mut random = Random::new(number);
    (u128::from(random.next()) << 64 | u128::from(random.next())).to_be_bytes()
}

/// The settings with which an engine is opened.
#[derive(Clone, Debug)]
pub struct Setup {
    /// Three existing directories for this engine alone. An engine that keeps one copy uses only the first.
    pub dirs: Vec<PathBuf>,
    /// Size of the engine's cache in bytes. An engine without a cache of its own relies on the kernel's page cache.
    pub cache: u64,
    /// Memory for all write buffers in bytes, beside the cache. quorate and RocksDB each divide it into two buffers.
    pub buffers: u64,
    /// Puts off automatic checkpoints and flushes until the log has at least 512 MiB, if the engine has a setting for
    /// it.
    pub keep_log: bool,
    /// Allows io_uring. Without it `strace` sees all writes. Only quorate has a setting for it.
    pub uring: bool,
    /// Uses the settings that the engine's own guide advises, instead of its defaults.
    pub is_tuned: bool,
    /// Keeps values apart from their keys, if the engine is tuned and has a setting for it.
    pub has_large_values: bool,
    /// Creates quorate's volume with small blocks.
    pub small_blocks: bool,
}

impl Setup {
    pub fn new(dirs: &[PathBuf]) -> Setup {
        Setup {
            dirs: dirs.to_vec(),
            cache: 64 << 20,
            buffers: BUFFERS,
            keep_log: false,
            uring: true,
            is_tuned: false,
            has_large_values: false,
            small_blocks: false,
        }
    }
}

/// A function that waits until a submitted commit is durable.
pub type Ticket<'a> = Box<dyn FnOnce() -> Result<()> + 'a>;

/// An open engine. When a commit returns `Ok`, its data is durable.
pub trait Peer: Sync {
    /// Writes all pairs of a key's number and a value as one atomic commit, and returns when it is durable.
    fn commit_batch(&self, all: &[(u64, &[u8])]) -> Result<()>;

    /// The same, and removes the keys `removed` in that commit.
    fn commit_changes(&self, all: &[(u64, &[u8])], removed: &[u64]) -> Result<()> {
        let _ = (all, removed);
        bail!("this engine's removals are not measured")
    }

    /// Passes the values of the first `count` keys from the key `from` on to `see`.
    fn range(&self, from: u64, count: usize, see: &mut dyn FnMut(&[u8])) -> Result<()> {
        let _ = (from, count, see);
        bail!("this engine's ranges are not measured")
    }

    /// Facts about how the engine writes to these disks.
    fn facts(&self) -> serde_json::Value {
        serde_json::Value::Null
    }

    /// Writes one value, and returns when it is durable.
    fn commit(&self, key: u64, value: &[u8]) -> Result<()> {
        self.commit_batch(&[(key, value)])
    }

    /// Starts a commit of one value and returns a ticket that waits until it is durable. Returns `None`, and writes
    /// nothing, if the engine has no tickets.
    fn submit(&self, key: u64, value: &[u8]) -> Result<Option<Ticket<'_>>> {
        let _ = (key, value);
        Ok(None)
    }

    /// Loads small values, in the order of `numbers`, in the engine's fastest way that ends with all of them durable.
    fn load(&self, numbers: &[u64], pool: &Pool) -> Result<()> {
        numbers.chunks(LOAD_BATCH).try_for_each(|numbers| {
            let batch: Vec<_> = numbers.iter().map(|number| (*number, pool.value(*number, SMALL_BYTES))).collect();
            self.commit_batch(&batch)
        })
    }

    /// Passes the values of some keys to `see`, read in one transaction, without copying them first. A missing key is
    /// an error.
    fn read(&self, keys: &[u64], see: &mut dyn FnMut(&[u8])) -> Result<()>;

    /// Reads one value of the newest state, as a program does that holds no transaction.
    fn get(&self, key: u64, see: &mut dyn FnMut(&[u8])) -> Result<()> {
        self.read(&[key], see)
    }

    /// Empties the write buffers, and waits for the work in the background that follows from it.
    fn merge(&self) -> Result<()> {
        Ok(())
    }

    /// The bytes that one copy of the log has got so far, if the engine writes everything to its log.
    fn log_bytes(&self) -> Option<u64> {
        None
    }

    /// Keeps the newest state under a name, also beyond a close. Returns false if the engine cannot do that.
    fn keep(&self, name: &str) -> Result<bool> {
        let _ = name;
        Ok(false)
    }

    /// Reads one value of a state that was kept.
    fn get_kept(&self, name: &str, key: u64, see: &mut dyn FnMut(&[u8])) -> Result<()> {
        let _ = (name, key, see);
        bail!("this engine keeps no states")
    }

    /// Passes all keys and values to `see`, in the order of the keys.
    fn scan(&self, see: &mut dyn FnMut(&[u8], &[u8])) -> Result<()> {
        let _ = see;
        bail!("this engine is not scanned")
    }

    /// Closes the engine as an ordinary program does.
    fn close(self: Box<Self>) -> Result<()>;
}

/// Reads that are measured.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Reads {
    /// None: the engine keeps its values in memory.
    None,
    /// Bare reads of a disk, which have no cache.
    Cold,
    All,
}

/// Facts about an engine that are known before it is opened.
pub struct Kind {
    /// The engine's name on the command line and in tables.
    pub name: &'static str,
    /// Opens the engine's data, or creates it if there is none.
    pub open: fn(&Setup) -> Result<Box<dyn Peer>>,
    /// Whether the engine itself merges the commits of many threads into shared writes, by design. `commit_16_grouped`
    /// is then left out, because it would measure the same thing as `commit_16`.
    pub groups: bool,
    /// Which reads are measured.
    pub reads: Reads,
    /// Whether tables of small values are loaded.
    pub loads: bool,
    /// Whether the engine goes on in the background after its commits, and makes its files smaller.
    pub settles: bool,
    /// Whether the engine follows [`Setup::buffers`] and has [`Peer::merge`]. Only then are its merges measured.
    pub merges: bool,
    /// Whether the engine finds its data again when it is reopened.
    pub reopens: bool,
}
