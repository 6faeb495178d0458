//! One suite's run on one engine: its data, and the timing of its rows.

use crate::engine::{Change, Engine, Memory, Open, Setup, Wait};
use crate::random::Random;
use anyhow::{Context, Result, anyhow};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

/// How long a call is repeated. quorate merges after a second without commits, so the reads of a state must fit into one.
const ROW_TIME: Duration = Duration::from_millis(70);
/// Commits are repeated for longer, because their background work comes in bursts.
const WRITE_ROW_TIME: Duration = Duration::from_millis(250);
const NOISE_BYTES: usize = 4 << 20;

/// The kind of a row, which decides the goal that it has.
#[derive(Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum Kind {
    Read,
    /// Commits that do not wait, or an open.
    Write,
    /// It waits for six copies where the peers wait for one, so the floor is its measure.
    Durable,
}

impl From<Wait> for Kind {
    fn from(wait: Wait) -> Kind {
        if wait == Wait::Durable { Kind::Durable } else { Kind::Write }
    }
}

pub fn mixed(number: u64) -> u64 {
    Random::new(number).next()
}

/// Keys in random order.
pub fn key(number: u64) -> [u8; 8] {
    mixed(number).to_be_bytes()
}

pub struct Run {
    pub engine: &'static str,
    open: Open,
    pub directory: PathBuf,
    pub memory: Memory,
    scale: f64,
    noise: Vec<u8>,
}

impl Run {
    pub fn in_new_directory(
        at: &Path,
        &(engine, open): &(&'static str, Open),
        memory: Memory,
        scale: f64,
        suite: fn(&Run) -> Result<()>,
    ) -> Result<()> {
        let directory = at.join(format!("breadth-{}", std::process::id()));
        std::fs::create_dir(&directory).with_context(|| directory.display().to_string())?;
        let noise = (0..NOISE_BYTES as u64 / 8).flat_map(|n| mixed(!n).to_le_bytes()).collect();
        let run = Run { engine, open, directory, memory, scale, noise };
        let result = suite(&run);
        std::fs::remove_dir_all(&run.directory)?;
        // The next engine does not pay for these deletions.
        rustix::fs::syncfs(std::fs::File::open(at)?)?;
        result
    }

    pub fn scaled(&self, count: u64) -> u64 {
        ((count as f64 * self.scale) as u64).max(count.min(20))
    }

    /// A value that cannot be compressed.
    pub fn value(&self, number: u64, len: usize) -> &[u8] {
        &self.noise[mixed(!number) as usize % (NOISE_BYTES - len)..][..len]
    }

    pub fn open_with(
        &self,
        tables: usize,
        has_long_values: bool,
        directory: Option<&Path>,
    ) -> Result<Option<Box<dyn Engine>>> {
        let tables = Vec::from_iter((0..tables).map(|number| format!("t{number}")));
        (self.open)(Setup { directory, memory: self.memory, tables: &tables, has_long_values })
    }

    pub fn open(&self, has_long_values: bool) -> Result<Box<dyn Engine>> {
        self.open_with(1, has_long_values, Some(&self.directory))?.context("the engine has no tables")
    }

    pub fn clear(&self) -> Result<()> {
        std::fs::remove_dir_all(&self.directory)?;
        Ok(std::fs::create_dir(&self.directory)?)
    }

    /// Drops the engine's files from the kernel's cache.
    pub fn drop_cached(&self) -> Result<()> {
        let mut left = vec![self.directory.clone()];
        while let Some(path) = left.pop() {
            if path.is_dir() {
                left.extend(path.read_dir()?.flatten().map(|entry| entry.path()));
            } else if path.is_file() {
                let file = std::fs::File::open(path)?;
                file.sync_data()?;
                rustix::fs::fadvise(&file, 0, None, rustix::fs::Advice::DontNeed)?;
            }
        }
        Ok(())
    }

    /// Commits the keys with these numbers, with values of `len` bytes or else as removals.
    pub fn commit<K: AsRef<[u8]>>(
        &self,
        db: &dyn Engine,
        numbers: Range<u64>,
        key: impl Fn(u64) -> K,
        len: Option<usize>,
        wait: Wait,
    ) -> Result<()> {
        let keys = Vec::from_iter(numbers.map(|n| (key(n), len.map(|len| self.value(n, len)))));
        let changes: Vec<Change<'_>> = keys.iter().map(|(key, value)| (0, key.as_ref(), *value)).collect();
        db.commit(&changes, wait)
    }

    /// Inserts `count` entries of 32 bytes, in transactions of `each`.
    pub fn fill<K: AsRef<[u8]>>(&self, db: &dyn Engine, count: u64, each: u64, key: impl Fn(u64) -> K) -> Result<()> {
        for from in (0..count).step_by(each as usize) {
            self.commit(db, from..count.min(from + each), &key, Some(32), Wait::No)?;
        }
        db.sync()
    }

    /// Prints a row with the time of `work`, divided by the number of calls that it returns.
    pub fn time(&self, kind: Kind, name: &str, work: impl FnOnce() -> Result<u64>) -> Result<()> {
        let begun = Instant::now();
        let calls = work().with_context(|| format!("{name}, on {}", self.engine))?;
        println!("{}\t{name}\t{}", kind as u8, begun.elapsed().as_secs_f64() * 1e6 / calls as f64);
        Ok(())
    }

    pub fn once(&self, kind: Kind, name: &str, call: impl FnOnce() -> Result<()>) -> Result<()> {
        self.time(kind, name, || call().map(|()| 1))
    }

    pub fn reads(&self, name: &str, call: impl Fn(u64) -> Result<()> + Sync) -> Result<()> {
        self.time(Kind::Read, name, || repeat(1, u64::MAX, ROW_TIME, call))
    }

    /// Repeats a commit on some threads, at most `calls_max` times in all. The time includes the `sync` at the end.
    pub fn writes(
        &self,
        (wait, sync): (Wait, &dyn Fn() -> Result<()>),
        name: &str,
        (threads, calls_max): (u64, u64),
        call: impl Fn(u64) -> Result<()> + Sync,
    ) -> Result<()> {
        let name = format!("{name}, {}", if wait == Wait::Durable { "durable" } else { "not waited for" });
        self.time(wait.into(), &name, || {
            let calls = repeat(threads, calls_max, WRITE_ROW_TIME, call)?;
            if wait == Wait::No { sync().map(|()| calls) } else { Ok(calls) }
        })
    }
}

/// Calls `call` with different numbers below `calls_max` until the time is over, and returns how often.
pub fn repeat(threads: u64, calls_max: u64, time: Duration, call: impl Fn(u64) -> Result<()> + Sync) -> Result<u64> {
    let until = Instant::now() + time;
    let of_thread = |first: u64| {
        let mut calls = 0;
        for number in (first..calls_max).step_by(threads as usize) {
            call(number)?;
            calls += 1;
            // Reading the clock takes as long as the fastest calls.
            if (calls < 64 || calls % 16 == 0) && Instant::now() >= until {
                break;
            }
        }
        Ok::<u64, anyhow::Error>(calls)
    };
    if threads == 1 {
        return of_thread(0);
    }
    std::thread::scope(|scope| {
        let running = Vec::from_iter((0..threads).map(|first| scope.spawn(move || of_thread(first))));
        running.into_iter().map(|thread| thread.join().map_err(|_| anyhow!("a thread panicked"))?).sum()
    })
}
