//! The calls that are timed, as one interface. Keys and values are bytes, and each call is a transaction of its own.

use anyhow::Result;
use std::path::Path;

/// The cache of each engine in the column `equal`.
pub const EQUAL_CACHE: u64 = 64 << 20;

/// The settings of the engines.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, clap::ValueEnum)]
pub enum Memory {
    /// Each engine has its defaults
    Defaults,
    /// Each engine has a cache of 64 MiB, and the peers are tuned
    Equal,
}

impl Memory {
    pub fn name(self) -> &'static str {
        if self == Memory::Defaults { "defaults" } else { "equal" }
    }
}

/// How an engine is opened.
#[derive(Clone, Copy)]
pub struct Setup<'s> {
    /// None for a database in memory.
    pub directory: Option<&'s Path>,
    pub memory: Memory,
    pub tables: &'s [String],
    pub has_long_values: bool,
}

/// Opens a database, or creates it. None if the engine has no such kind of database.
pub type Open = fn(Setup<'_>) -> Result<Option<Box<dyn Engine>>>;

/// Whether a commit waits for the disk.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Wait {
    Durable,
    No,
}

/// A table's index, a key, and its value or None for a removal.
pub type Change<'c> = (usize, &'c [u8], Option<&'c [u8]>);

/// The direction of a range.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum End {
    First,
    Last,
}

/// An open database. Calls without a table's index use the first table. Reads see commits that did not wait.
pub trait Engine: Sync {
    fn commit(&self, changes: &[Change<'_>], wait: Wait) -> Result<()>;

    /// Returns the sum of the lengths of these keys' values, read in one transaction.
    fn get(&self, keys: &[&[u8]]) -> Result<usize>;

    /// Reads up to `count` entries, from one end of the table or from a key away from that end. Returns their number.
    fn range(&self, end: End, from: Option<&[u8]>, count: usize) -> Result<usize>;

    /// Reads the entries with a prefix, and returns their number.
    fn prefix(&self, prefix: &[u8]) -> Result<usize>;

    /// None if the engine would have to scan the table.
    fn len(&self) -> Result<Option<u64>> {
        Ok(None)
    }

    /// Removes the first entry. Returns whether there was one.
    fn pop(&self, wait: Wait) -> Result<bool>;

    /// Reads a value and writes it [`changed`], serializably.
    fn update(&self, key: &[u8], wait: Wait) -> Result<()>;

    /// Makes all commits durable.
    fn sync(&self) -> Result<()>;

    /// Finishes the work that commits have left to the background.
    fn settle(&self) -> Result<()> {
        self.sync()
    }

    fn close(self: Box<Self>) -> Result<()> {
        Ok(())
    }
}

pub fn changed(old: &[u8]) -> Vec<u8> {
    old.iter().map(|byte| byte.wrapping_add(1)).collect()
}

/// Counts up to `count` entries. `len` gives the length of an entry's value.
pub fn count_of<T, E>(
    entries: impl Iterator<Item = Result<T, E>>,
    count: usize,
    len: fn(&T) -> usize,
) -> Result<usize, E> {
    entries.take(count).try_fold(0, |seen, entry| {
        std::hint::black_box(len(&entry?));
        Ok(seen + 1)
    })
}
