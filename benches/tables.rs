//! Costs of tables that should not grow with their size: a `len` and a close after many inserts, and idle watches.
//!
//! `cargo bench --bench tables -- close [--rows=N] [--value=BYTES] [--ordered=1] [--reads=1]`, or `-- watches [--rounds=N]`
//!
//! With `--beside=N` each transaction of inserts is followed by reads, N of them of cached keys.
#![allow(clippy::unwrap_used, missing_docs, reason = "a benchmark that fails shows the line")]

#[path = "common/flags.rs"]
mod flags;

use quorate::{Options, ReadTxn, Store, StoreError, Table};
use std::collections::BTreeMap;
use std::error::Error;
use std::time::{Duration, Instant};

const ROWS: Table<u64, &[u8]> = Table::new("rows");
const CLIENTS: Table<u64, u64> = Table::new("clients");
const EVENTS: Table<u64, u64> = Table::new("events");

/// That of all threads.
#[allow(unsafe_code, reason = "std has no such clock")]
fn processor_time() -> Duration {
    let mut time = libc::timespec { tv_sec: 0, tv_nsec: 0 };
    // SAFETY: the pointer is valid for the call.
    assert_eq!(unsafe { libc::clock_gettime(libc::CLOCK_PROCESS_CPUTIME_ID, &raw mut time) }, 0);
    Duration::new(time.tv_sec as u64, time.tv_nsec as u32)
}

fn timed<T>(name: &str, work: impl FnOnce() -> T) -> T {
    let begun = Instant::now();
    let used = processor_time();
    let result = work();
    println!("{name}: {:.2?}, with {:.2?} of processor time", begun.elapsed(), processor_time() - used);
    result
}

fn scattered(n: u64) -> u64 {
    let mixed = n.wrapping_mul(0xBF58_476D_1CE4_E5B9);
    (mixed ^ mixed >> 27).wrapping_mul(0x94D0_49BB_1331_11EB)
}

fn reads(state: &str, txn: &ReadTxn, key: impl Fn(u64) -> u64) -> Result<(), StoreError> {
    let table = txn.table(ROWS)?;
    let get = |n| table.get(key(n)).map(|value| assert!(value.is_some()));
    let range = |n| table.range(key(n)..).take(100).try_for_each(|entry| entry.map(drop));
    timed(&format!("{state}, 10,000 reads"), || (0..10_000).try_for_each(get))?;
    timed(&format!("{state}, 200,000 reads of 100 keys"), || (0..200_000).map(|n| n % 100).try_for_each(get))?;
    timed(&format!("{state}, 2,000 ranges of 100"), || (10_000..12_000).try_for_each(range))?;
    timed(&format!("{state}, a scan"), || table.iter().try_for_each(|entry| entry.map(drop)))
}

/// The time and the number of each kind of read.
#[derive(Default)]
struct ReadTimes(BTreeMap<&'static str, (Duration, u64)>);

impl ReadTimes {
    /// Reads of a table that has at least the keys of the numbers below `rows`.
    fn add(&mut self, txn: &ReadTxn, rows: u64, cached: u64, key: fn(u64) -> u64) -> Result<(), StoreError> {
        let table = txn.table(ROWS)?;
        let mut time = |name, count, read: &dyn Fn(u64) -> Result<(), StoreError>| {
            let begun = Instant::now();
            (0..count).try_for_each(read)?;
            let sum = self.0.entry(name).or_default();
            *sum = (sum.0 + begun.elapsed(), sum.1 + count);
            Ok(())
        };
        let any = |n| key(scattered(rows + n) % rows);
        let get = |key| table.get(key).map(|value| assert!(value.is_some()));
        time("a cached key", cached, &|n| get(key(n % 100)))?;
        time("a random key", 10, &|n| get(any(n)))?;
        time("a range of 100", 1, &|_| table.range(any(10)..).take(100).try_for_each(|entry| entry.map(drop)))?;
        time("a scan", rows.is_multiple_of(1_000_000).into(), &|_| table.iter().try_for_each(|entry| entry.map(drop)))
    }
}

fn close() -> Result<(), Box<dyn Error>> {
    let rows = flags::number("rows", 10_000_000);
    let words = flags::number("value", 8) / 8;
    let key = if flags::number("ordered", 0) == 1 { std::convert::identity } else { scattered };
    let value = |n: u64| (0..words).flat_map(|word| scattered(!n ^ word << 40).to_le_bytes()).collect::<Vec<u8>>();
    let dir = tempfile::tempdir_in(env!("CARGO_MANIFEST_DIR"))?;
    let store = Store::create(dir.path(), &Options::default())?;
    let beside = flags::number("beside", 0);
    let mut times = ReadTimes::default();
    timed("inserts", || {
        for from in (0..rows).step_by(1000) {
            let txn = store.write()?;
            let mut table = txn.table(ROWS)?;
            (from..rows.min(from + 1000)).try_for_each(|n| table.insert(key(n), &value(n)[..]))?;
            drop(table);
            let commit = txn.commit()?;
            if beside > 0 {
                commit.wait()?;
                times.add(&store.read()?, rows.min(from + 1000), beside, key)?;
            }
        }
        Ok::<_, StoreError>(store.volume().sync().wait()?)
    })?;
    for (name, (time, count)) in times.0.into_iter().filter(|(_, sum)| sum.1 > 0) {
        println!("beside the inserts, {name}: {:.2?}", time.div_f64(count as f64));
    }
    println!("log: {} bytes an insert", store.read()?.lsn().0 / rows);
    // The merge goes on meanwhile, so the reads are measured later, in this state.
    let unmerged = (flags::number("reads", 0) == 1).then(|| store.read()).transpose()?;
    if let Some(unmerged) = unmerged {
        timed("rest of the merge", || store.wait_freed())?;
        println!("log: {} bytes an insert", store.read()?.lsn().0 / rows);
        // The cleaner's time must not count.
        let mut used = Duration::ZERO;
        while processor_time() - std::mem::replace(&mut used, processor_time()) > Duration::from_millis(20) {
            std::thread::sleep(Duration::from_secs(2));
        }
        reads("before the merge", &unmerged, |n| key(scattered(n) % rows))?;
        reads("after the merge", &store.read()?, |n| key(scattered(n) % rows))?;
    }
    assert_eq!(timed("len", || store.read()?.table(ROWS)?.len())?, rows);
    timed("close", || store.close())?;
    let store = timed("open", || Store::open(dir.path(), &Options::default()))?;
    assert!(timed("first read", || store.read()?.table(ROWS)?.get(key(0)))?.is_some());
    assert_eq!(timed("len after the open", || store.read()?.table(ROWS)?.len())?, rows);
    timed("rest of the merge", || store.wait_freed())?;
    Ok(store.close()?)
}

/// The processor time for 20,000 writes, until a watch has seen their end. Nobody writes the keys of the `idle` watches.
fn writes(table: Table<u64, u64>, commits: u64, idle: u64) -> Result<Duration, StoreError> {
    let store = Store::temporary()?;
    store.insert(CLIENTS, 0, 0)?.wait()?;
    store.insert(EVENTS, 0, 0)?.wait()?;
    let _idle = (1..=idle).map(|n| store.watch_range(CLIENTS, 4 * n..=4 * n)).collect::<Result<Vec<_>, _>>()?;
    let mut watch = store.watch_range(CLIENTS, 0..=0)?;
    let mut write = |value: u64| {
        for commit in 0..commits {
            let txn = store.write()?;
            let mut table = txn.table(table)?;
            (commit..20_000).step_by(commits as usize).try_for_each(|n| table.insert(2 * n + 1, value))?;
            drop(table);
            txn.commit()?.wait()?;
        }
        store.insert(CLIENTS, 0, value)?.wait()?;
        watch.wait().map(drop)
    };
    (1..4).try_for_each(&mut write)?;
    let used = processor_time();
    (4..9).try_for_each(&mut write)?;
    Ok((processor_time() - used) / 5)
}

fn watches() -> Result<(), StoreError> {
    for (name, table) in [("another table", EVENTS), ("between the watched keys", CLIENTS)] {
        for commits in [1, 200] {
            let mut times = [Vec::new(), Vec::new()];
            for _ in 0..flags::number("rounds", 15) {
                times[0].push(writes(table, commits, 0)?);
                times[1].push(writes(table, commits, 10_000)?);
            }
            let [without, with] = times.map(|mut times| {
                times.sort();
                times[times.len() / 2]
            });
            let more = (with.div_duration_f64(without) - 1.0) * 100.0;
            println!("{name}, {commits} commits: {without:.2?}, and {with:.2?} with 10,000 idle watches: {more:+.0} %");
        }
    }
    Ok(())
}

fn main() -> Result<(), Box<dyn Error>> {
    let is_named = |name: &str| flags::words().iter().any(|arg| arg == name);
    if !is_named("watches") {
        close()?;
    }
    if !is_named("close") {
        watches()?;
    }
    Ok(())
}
