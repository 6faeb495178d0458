//! The workloads. Every engine runs the same ones, and the time of every loop is limited.

use crate::group::Group;
use crate::peer::{Kind, PAGE, Peer, Reads, SMALL, SMALL_BYTES, SMALL_KEYS, Setup, Ticket, key};
use crate::pool::Pool;
use crate::random::Random;
use crate::shared::statistics::quantile;
use crate::{child, journal, place, sustained};
use anyhow::{Context, Result, ensure};
use std::collections::{BTreeMap, VecDeque};
use std::path::PathBuf;
use std::time::{Duration, Instant};

/// One measured value of a workload.
pub struct Metric {
    pub work: &'static str,
    /// Names the value, for example `p50`. Empty if the workload has only one.
    pub what: &'static str,
    pub unit: &'static str,
    pub more_is_better: bool,
}

const fn less(work: &'static str, what: &'static str, unit: &'static str) -> Metric {
    Metric { work, what, unit, more_is_better: false }
}

const fn more(work: &'static str, what: &'static str, unit: &'static str) -> Metric {
    Metric { work, what, unit, more_is_better: true }
}

/// All metrics, in the order of the tables.
pub const METRICS: &[Metric] = &[
    less("commit_1", "p50", "µs"),
    less("commit_1", "p99", "µs"),
    more("commit_16", "", "/s"),
    more("commit_16_grouped", "", "/s"),
    more("pipelined_64", "", "/s"),
    more("transactions", "", "/s"),
    less("put_8_pages", "p50", "µs"),
    less("put_8_pages", "p99", "µs"),
    more("batch_load", "", "MB/s"),
    less("read_hot", "1 thread", "ns"),
    less("read_hot", "2 threads", "ns"),
    less("read_cold", "p50", "µs"),
    less("read_cold", "p99", "µs"),
    more("mixed_90_10", "", "/s"),
    less("reopen_after_kill", "", "ms"),
    less("open_journal", "full", "ms"),
    less("open_journal", "merged", "ms"),
    less("read_at", "full", "ms"),
    less("read_at", "merged", "ms"),
    more("load", "random", "/s"),
    more("load", "sorted", "/s"),
    less("load", "random, on disk", "MB"),
    less("load", "sorted, on disk", "MB"),
    more("scan", "after a random load", "/s"),
    more("scan", "after a sorted load", "/s"),
    more("scan", "after a burst", "/s"),
    less("get_hot", "alone", "ns"),
    less("get_hot", "1 thread", "ns"),
    less("get_hot", "2 threads", "ns"),
    less("get_cold", "p50", "µs"),
    less("get_cold", "p99", "µs"),
    less("scale", "1.3 MB, time", "ms"),
    less("scale", "13 MB, time", "ms"),
    less("scale", "131 MB, time", "ms"),
    less("scale", "1.3 MB, on disk", "MB"),
    less("scale", "13 MB, on disk", "MB"),
    less("scale", "131 MB, on disk", "MB"),
    more("sustained_16", "", "/s"),
    less("sustained_16", "p99", "ms"),
    less("sustained_16", "longest", "ms"),
    less("sustained_16", "log", "bytes"),
    more("sustained_64", "", "/s"),
    less("sustained_64", "p99", "ms"),
    less("sustained_64", "longest", "ms"),
    less("sustained_64", "log", "bytes"),
    more("sustained_cached", "", "/s"),
    less("sustained_cached", "p99", "ms"),
    less("sustained_cached", "longest", "ms"),
    less("sustained_cached", "log", "bytes"),
    more("sustained_large", "", "/s"),
    less("sustained_large", "p99", "ms"),
    less("sustained_large", "longest", "ms"),
    less("sustained_large", "log", "bytes"),
];

/// Size of the cache for a table that is read hot: larger than any table.
const CACHE_ALL: u64 = 4 << 30;
/// Small values in one transaction of `transactions`.
pub const CHANGES: usize = 100;
/// Bytes of an entry in a table: a key and a small value.
const ENTRY: u64 = 16 + SMALL_BYTES as u64;
/// Pages in one commit of `batch_load`: 1 MiB.
const BATCH: u64 = 64;
/// Pages in one commit of `put_8_pages`, of `scale` and of the child process that is killed.
pub const PUT: u64 = 8;
/// Commits in flight in `pipelined_64`.
pub const IN_FLIGHT: u64 = 64;
/// Pages that `read_hot` reads. They fit into any cache.
const HOT: u64 = 32;
/// Hot reads in one transaction. They are timed together, because reading the clock takes longer than a single hot read.
const HOT_BATCH: usize = 64;
/// A burst inserts a tenth of the table's entries, and at most this many. They fit into a write buffer.
const BURST_MAX: u64 = 100_000;
/// Small values in one transaction that prepares a measurement. It is small enough for a write buffer.
const PREPARED: usize = 10_000;
/// Longest time for loading data. After it, `batch_load` stops early, and `scale` reports no result for that size.
const LOAD_MAX: Duration = Duration::from_secs(20);
/// Number of commits that `scale` multiplies by 10, 100 and 1,000.
const BASE_PUTS: u64 = 1;
/// Bytes of pages that the child process has written when it is killed.
pub const KILL_BYTES: u64 = 64 << 20;

/// The settings of a run, from the command line.
pub struct Plan {
    /// Duration of each measurement.
    pub time: Duration,
    /// Bytes of pages to load.
    pub data: u64,
    /// Entries of the tables that are loaded.
    pub entries: u64,
    /// Engines that work in the background get this long before the disk space of a table is measured.
    pub settle: Duration,
    /// Duration of each sustained run.
    pub sustained_time: Duration,
    /// Entries with which the table of `sustained_large` begins.
    pub sustained_entries: u64,
    pub dirs: Vec<PathBuf>,
    /// The workloads to run. Empty means all but the sustained ones.
    pub only: Vec<String>,
}

impl Plan {
    fn wants(&self, works: &[&str]) -> bool {
        self.only.is_empty() || self.only.iter().any(|only| works.contains(&only.as_str()))
    }
}

/// The duration of each operation, and of the whole measurement.
pub struct Took {
    ns: Vec<u64>,
    all: Duration,
}

impl Took {
    /// Returns the quantile `part` of the operations' durations in microseconds: 0.5 is the median.
    pub fn us(&self, part: f64) -> f64 {
        quantile(self.ns.iter().map(|ns| *ns as f64 / 1e3), part)
    }

    /// The number of operations in each bucket of durations. Bucket `n` holds those of about `e^(n / 100)` nanoseconds.
    pub fn histogram(&self) -> BTreeMap<u32, u64> {
        let mut buckets = BTreeMap::new();
        for ns in &self.ns {
            *buckets.entry(((*ns as f64).ln() * 100.0).round() as u32).or_default() += 1;
        }
        buckets
    }

    pub fn count(&self) -> usize {
        self.ns.len()
    }

    pub fn rate(&self) -> f64 {
        self.ns.len() as f64 / self.all.as_secs_f64()
    }

    fn mean_ns(&self) -> f64 {
        self.ns.iter().sum::<u64>() as f64 / self.ns.len().max(1) as f64
    }
}

/// Runs `one` again and again in `count` threads, until `time` is over.
pub fn threads(count: u64, time: Duration, seed: u64, one: impl Fn(&mut Random) -> Result<()> + Sync) -> Result<Took> {
    let begun = Instant::now();
    let until = begun + time;
    let thread = |i: u64| {
        let mut random = Random::new(seed * 1000 + i);
        let mut ns = Vec::with_capacity(1 << 16);
        let mut now = Instant::now();
        while now < until {
            one(&mut random)?;
            let ended = Instant::now();
            ns.push((ended - now).as_nanos() as u64);
            now = ended;
        }
        Ok::<_, anyhow::Error>(ns)
    };
    let mut ns = Vec::new();
    std::thread::scope(|scope| {
        let all: Vec<_> = (0..count).map(|i| scope.spawn(move || thread(i))).collect();
        for one in all {
            ns.extend(one.join().map_err(|_| anyhow::anyhow!("a thread panicked"))??);
        }
        Ok::<_, anyhow::Error>(())
    })?;
    Ok(Took { ns, all: begun.elapsed() })
}

/// Inserts the small values with these numbers, in transactions.
pub fn insert_all(peer: &dyn Peer, pool: &Pool, numbers: &[u64]) -> Result<()> {
    numbers.chunks(PREPARED).try_for_each(|numbers| {
        let batch: Vec<_> = numbers.iter().map(|number| (*number, pool.value(*number, SMALL_BYTES))).collect();
        peer.commit_batch(&batch)
    })
}

/// One engine in one round.
struct Bench<'a> {
    kind: &'a Kind,
    plan: &'a Plan,
    pool: &'a Pool,
    /// Number of pages loaded.
    pages: u64,
    seed: u64,
    tell: &'a mut dyn FnMut(&str, &str, f64),
}

/// Runs the workloads of `plan` with one engine. Reports each result to `tell` as workload, metric and value.
pub fn round(kind: &Kind, plan: &Plan, pool: &Pool, seed: u64, tell: &mut dyn FnMut(&str, &str, f64)) -> Result<()> {
    let mut bench = Bench { kind, plan, pool, pages: 0, seed, tell };
    let place = place::Place::make(&plan.dirs, kind.name)?;
    let setup = Setup::new(&place.dirs);
    let commits =
        ["commit_1", "commit_16", "commit_16_grouped", "pipelined_64", "transactions", "put_8_pages", "mixed_90_10"];
    if plan.wants(&["batch_load", "read_hot", "read_cold"]) || plan.wants(&commits) {
        let mut peer = (kind.open)(&setup)?;
        bench.load(&*peer).context("load")?;
        if kind.reads == Reads::All && plan.wants(&["read_hot"]) {
            bench.read_hot(&*peer).context("read_hot")?;
        }
        if kind.reads != Reads::None && plan.wants(&["read_cold"]) {
            peer.close()?;
            bench.read_cold(&place, &setup).context("read_cold")?;
            peer = (kind.open)(&setup)?;
        }
        bench.commits(&*peer)?;
        peer.close()?;
    }
    if kind.reopens && plan.wants(&["reopen_after_kill"]) {
        place.empty()?;
        bench.reopen(&setup).context("reopen_after_kill")?;
    }
    if kind.merges && plan.wants(&["open_journal"]) {
        for (what, is_merged) in [("full", false), ("merged", true)] {
            place.empty()?;
            bench.tell("open_journal", what, journal::open(kind, &setup, pool, is_merged).context("open_journal")?);
        }
    }
    if kind.merges && plan.wants(&["read_at"]) {
        place.empty()?;
        for (what, ms) in journal::read_at(kind, &setup, pool).context("read_at")? {
            bench.tell("read_at", what, ms);
        }
    }
    if kind.loads && plan.wants(&["load", "scan", "get_hot", "get_cold"]) {
        place.empty()?;
        bench.tables(&place, &setup, false).context("load")?;
    }
    if kind.loads && plan.wants(&["load", "scan"]) {
        place.empty()?;
        bench.tables(&place, &setup, true).context("load")?;
    }
    for (work, load) in sustained::LOADS {
        if kind.merges && plan.only.iter().any(|only| only == work) {
            place.empty()?;
            let run = sustained::Run { kind, plan, pool, seed, load };
            for (what, value) in run.measure(&setup).context(work)? {
                bench.tell(work, what, value);
            }
        }
    }
    if plan.wants(&["scale"]) {
        for (times, what) in [(10, "1.3 MB"), (100, "13 MB"), (1000, "131 MB")] {
            place.empty()?;
            bench.scale(&place, &setup, times, what).context("scale")?;
        }
    }
    Ok(())
}

impl Bench<'_> {
    fn tell(&mut self, work: &str, what: &str, value: f64) {
        if value.is_finite() {
            (self.tell)(work, what, value);
        }
    }

    /// Writes all small values, so that later commits overwrite existing ones. Then writes the pages, which is
    /// `batch_load`.
    fn load(&mut self, peer: &dyn Peer) -> Result<()> {
        insert_all(peer, self.pool, &Vec::from_iter(SMALL..SMALL + SMALL_KEYS))?;
        peer.merge()?;
        let begun = Instant::now();
        while self.pages * (PAGE as u64) < self.plan.data && begun.elapsed() < LOAD_MAX {
            peer.commit_batch(&self.pool.pages(self.pages, BATCH))?;
            self.pages += BATCH;
        }
        let mb = (self.pages * PAGE as u64) as f64 / 1e6;
        self.tell("batch_load", "", mb / begun.elapsed().as_secs_f64());
        peer.merge()?;
        if self.kind.reads == Reads::All {
            for key in [0, self.pages / 2, self.pages - 1, SMALL, SMALL + SMALL_KEYS - 1] {
                let want = self.pool.value(key, if key < SMALL { PAGE } else { SMALL_BYTES });
                let mut same = false;
                peer.read(&[key], &mut |value| same = value == want)?;
                ensure!(same, "key {key} does not have the value that was written");
            }
        }
        Ok(())
    }

    fn read_hot(&mut self, peer: &dyn Peer) -> Result<()> {
        let keys: Vec<u64> = (0..HOT).collect();
        self.hot(peer, "read_hot", &keys)
    }

    /// Reads random ones of `keys`, which are in the cache.
    fn hot(&mut self, peer: &dyn Peer, work: &str, keys: &[u64]) -> Result<()> {
        let batch = |random: &mut Random| {
            let keys = [(); HOT_BATCH].map(|()| keys[random.below(keys.len() as u64) as usize]);
            peer.read(&keys, &mut |value| _ = std::hint::black_box(value[value.len() - 1]))
        };
        threads(2, Duration::from_millis(100), self.seed, batch)?;
        for (count, what) in [(1, "1 thread"), (2, "2 threads")] {
            let took = threads(count, self.plan.time, self.seed, batch)?;
            self.tell(work, what, took.mean_ns() / HOT_BATCH as f64);
        }
        Ok(())
    }

    /// Reads random ones of `keys`, which are in the cache, each without a transaction around it.
    fn hot_alone(&mut self, peer: &dyn Peer, keys: &[u64]) -> Result<()> {
        let took = threads(1, self.plan.time, self.seed + 1, |random| {
            let keys = [(); HOT_BATCH].map(|()| keys[random.below(keys.len() as u64) as usize]);
            keys.iter()
                .try_for_each(|key| peer.get(*key, &mut |value| _ = std::hint::black_box(value[value.len() - 1])))
        })?;
        self.tell("get_hot", "alone", took.mean_ns() / HOT_BATCH as f64);
        Ok(())
    }

    fn read_cold(&mut self, place: &place::Place, setup: &Setup) -> Result<()> {
        let cache = self.pages * PAGE as u64 / 16;
        self.cold(place, Setup { cache, ..setup.clone() }, "read_cold", (0..self.pages).collect())
    }

    /// Opens the engine without anything cached, and reads each key at most once, in random order. The kernel's page
    /// cache can then help only by reading ahead.
    fn cold(&mut self, place: &place::Place, setup: Setup, work: &str, mut keys: Vec<u64>) -> Result<()> {
        place.forget()?;
        let peer = (self.kind.open)(&setup)?;
        Random::new(self.seed).shuffle(&mut keys);
        let begun = Instant::now();
        let mut took = Took { ns: Vec::new(), all: Duration::ZERO };
        for key in keys {
            let one = Instant::now();
            peer.get(key, &mut |value| _ = std::hint::black_box(value[0] ^ value[value.len() - 1]))?;
            took.ns.push(one.elapsed().as_nanos() as u64);
            if begun.elapsed() > self.plan.time {
                break;
            }
        }
        self.tell(work, "p50", took.us(0.5));
        self.tell(work, "p99", took.us(0.99));
        peer.close()
    }

    /// Loads a table of small values in random order or in the order of the keys, and reads it.
    fn tables(&mut self, place: &place::Place, setup: &Setup, is_sorted: bool) -> Result<()> {
        let order = if is_sorted { "sorted" } else { "random" };
        let mut numbers: Vec<u64> = (SMALL..SMALL + self.plan.entries).collect();
        if is_sorted {
            numbers.sort_by_cached_key(|number| key(*number));
        }
        let setup = Setup { cache: CACHE_ALL, ..setup.clone() };
        let peer = (self.kind.open)(&setup)?;
        let begun = Instant::now();
        peer.load(&numbers, self.pool)?;
        self.tell("load", order, numbers.len() as f64 / begun.elapsed().as_secs_f64());
        if self.kind.reads == Reads::All {
            peer.merge()?;
            // The first scan fills the caches.
            scan(&*peer, self.plan.entries)?;
            self.tell("scan", &format!("after a {order} load"), scan(&*peer, self.plan.entries)?);
            if !is_sorted && self.plan.wants(&["get_hot"]) {
                self.hot(&*peer, "get_hot", &numbers)?;
                self.hot_alone(&*peer, &numbers)?;
            }
            if self.kind.settles && self.plan.wants(&["load"]) {
                std::thread::sleep(self.plan.settle);
            }
        }
        peer.close()?;
        if self.kind.reopens {
            self.tell("load", &format!("{order}, on disk"), place.bytes()? as f64 / 1e6);
        }
        if !is_sorted && self.plan.wants(&["get_cold"]) {
            self.cold(place, Setup { cache: self.plan.entries * ENTRY / 16, ..setup.clone() }, "get_cold", numbers)?;
        }
        if !is_sorted && self.kind.reads == Reads::All && self.plan.wants(&["scan"]) {
            self.scan_after_burst(&setup).context("scan after a burst")?;
        }
        Ok(())
    }

    /// Inserts new keys into the loaded table, which is cached, and times the first scan after that.
    fn scan_after_burst(&mut self, setup: &Setup) -> Result<()> {
        let loaded = self.plan.entries;
        let all = loaded + BURST_MAX.min(loaded / 10);
        let peer = (self.kind.open)(setup)?;
        scan(&*peer, loaded)?;
        insert_all(&*peer, self.pool, &Vec::from_iter(SMALL + loaded..SMALL + all))?;
        self.tell("scan", "after a burst", scan(&*peer, all)?);
        peer.close()
    }

    fn commits(&mut self, peer: &dyn Peer) -> Result<()> {
        let (pool, time, seed, pages) = (self.pool, self.plan.time, self.seed, self.pages);
        if self.kind.reads == Reads::All {
            // The caches get the small values, whichever workloads have run before.
            peer.read(&Vec::from_iter(SMALL..SMALL + SMALL_KEYS), &mut |_| ())?;
        }
        // Nearly every key is a new one.
        let small = |random: &mut Random| {
            let key = SMALL + random.below(1 << 40);
            (key, pool.value(random.next(), SMALL_BYTES))
        };
        let commit = |random: &mut Random| {
            let (key, value) = small(random);
            peer.commit(key, value)
        };
        if self.plan.wants(&["commit_1"]) {
            let took = threads(1, time, seed, commit).context("commit_1")?;
            self.tell("commit_1", "p50", took.us(0.5));
            self.tell("commit_1", "p99", took.us(0.99));
        }
        if self.plan.wants(&["commit_16"]) {
            let took = threads(16, time, seed, commit).context("commit_16")?;
            self.tell("commit_16", "", took.rate());
        }
        let grouped = |count: u64| {
            let group = Group::new(peer);
            threads(count, time, seed, |random| {
                let (key, value) = small(random);
                group.commit(key, value)
            })
        };
        if self.plan.wants(&["commit_16_grouped"]) && !self.kind.groups {
            let took = grouped(16).context("commit_16_grouped")?;
            self.tell("commit_16_grouped", "", took.rate());
        }
        if self.plan.wants(&["pipelined_64"]) {
            let rate = match pipelined(peer, time, seed, small)? {
                Some(took) => took.rate(),
                // An engine without tickets uses 64 threads, with or without the bench's group commit. The faster way
                // counts.
                None => threads(IN_FLIGHT, time, seed, commit)?.rate().max(grouped(IN_FLIGHT)?.rate()),
            };
            self.tell("pipelined_64", "", rate);
        }
        if self.plan.wants(&["transactions"]) {
            let transaction = |random: &mut Random| peer.commit_batch(&[(); CHANGES].map(|()| small(random)));
            let took = threads(1, time, seed, transaction).context("transactions")?;
            self.tell("transactions", "", took.rate());
        }
        if self.plan.wants(&["put_8_pages"]) {
            // The values are new ones, because SQLite writes nothing for a value that stays the same.
            let put = |random: &mut Random| {
                let first = random.below(pages - PUT);
                let batch: Vec<_> = (first..first + PUT).map(|key| (key, pool.value(random.next(), PAGE))).collect();
                peer.commit_batch(&batch)
            };
            let took = threads(1, time, seed, put).context("put_8_pages")?;
            self.tell("put_8_pages", "p50", took.us(0.5));
            self.tell("put_8_pages", "p99", took.us(0.99));
        }
        if self.plan.wants(&["mixed_90_10"]) && self.kind.reads == Reads::All {
            let took = threads(16, time, seed, |random| {
                if random.below(10) == 0 {
                    return commit(random);
                }
                peer.get(SMALL + random.below(SMALL_KEYS), &mut |value| _ = std::hint::black_box(value[0]))
            });
            self.tell("mixed_90_10", "", took.context("mixed_90_10")?.rate());
        }
        Ok(())
    }

    /// Kills a writer after [`KILL_BYTES`], then measures the time from opening the engine to the end of the first
    /// read. Data that was written through the kernel's page cache is still there, because only the process died.
    fn reopen(&mut self, setup: &Setup) -> Result<()> {
        child::write_and_kill(self.kind, setup, &[])?;
        let begun = Instant::now();
        let peer = (self.kind.open)(setup)?;
        let last = KILL_BYTES / PAGE as u64 - 1;
        let mut same = false;
        peer.read(&[last], &mut |value| same = value[..8] == self.pool.value(last, PAGE)[..8])?;
        self.tell("reopen_after_kill", "", begun.elapsed().as_secs_f64() * 1e3);
        ensure!(same, "the last acknowledged page does not have the contents that were written");
        peer.close()
    }

    /// Loads data with eight pages a commit, and closes the engine. The close is timed too, because it does the work
    /// that the engine put off.
    fn scale(&mut self, place: &place::Place, setup: &Setup, times: u64, what: &str) -> Result<()> {
        let peer = (self.kind.open)(setup)?;
        let begun = Instant::now();
        let mut whole = true;
        for put in 0..times * BASE_PUTS {
            peer.commit_batch(&self.pool.pages(put * PUT, PUT))?;
            if begun.elapsed() > LOAD_MAX {
                whole = false;
                break;
            }
        }
        peer.close()?;
        let took = begun.elapsed().as_secs_f64() * 1e3;
        if whole {
            self.tell("scale", &format!("{what}, time"), took);
        }
        if whole && self.kind.reopens {
            self.tell("scale", &format!("{what}, on disk"), place.bytes()? as f64 / 1e6);
        }
        Ok(())
    }
}

/// Reads a whole table, which must have `entries` small values. Returns the entries a second.
pub fn scan(peer: &dyn Peer, entries: u64) -> Result<f64> {
    let (begun, mut count, mut last) = (Instant::now(), 0, [0; 16]);
    let mut in_order = true;
    peer.scan(&mut |key, value| {
        in_order &= last[..] < *key && value.len() == SMALL_BYTES;
        last.copy_from_slice(key);
        count += 1;
    })?;
    ensure!(in_order && count == entries, "a scan does not return the entries that were written");
    Ok(count as f64 / begun.elapsed().as_secs_f64())
}

/// Commits in one thread with 64 tickets in flight, and waits for them in order. Returns `None` if the engine has no
/// tickets.
pub fn pipelined<'a>(
    peer: &'a dyn Peer,
    time: Duration,
    seed: u64,
    small: impl Fn(&mut Random) -> (u64, &'a [u8]),
) -> Result<Option<Took>> {
    let (begun, mut random) = (Instant::now(), Random::new(seed));
    let mut tickets: VecDeque<(Instant, Ticket<'_>)> = VecDeque::new();
    let mut ns = Vec::new();
    let mut ended = false;
    while !ended || !tickets.is_empty() {
        if !ended {
            let (key, value) = small(&mut random);
            // The call itself can wait, for example for a merge.
            let since = Instant::now();
            let Some(ticket) = peer.submit(key, value)? else { return Ok(None) };
            tickets.push_back((since, ticket));
        }
        ended |= begun.elapsed() > time;
        if (ended || tickets.len() as u64 == IN_FLIGHT)
            && let Some((since, ticket)) = tickets.pop_front()
        {
            ticket()?;
            ns.push(since.elapsed().as_nanos() as u64);
        }
    }
    Ok(Some(Took { ns, all: begun.elapsed() }))
}
