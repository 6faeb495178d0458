//! The rows of tables. Each call's result is checked.

use crate::engine::{Change, End, Engine, Wait};
use crate::engines::PLAIN;
use crate::files;
use crate::timing::{Kind, Run, key, mixed, repeat};
use anyhow::{Result, ensure};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

type Suite = (&'static str, fn(&Run) -> Result<()>);

/// A suite that the engine without tables skips.
macro_rules! of_tables {
    ($name:literal, $suite:expr) => {
        ($name, |run| if run.engine == PLAIN { Ok(()) } else { $suite(run) })
    };
}

pub const ALL: [Suite; 15] = [
    of_tables!("8B", |run| values(run, 8)),
    of_tables!("1KB", |run| values(run, 1000)),
    of_tables!("5KB", |run| values(run, 5000)),
    of_tables!("64KB", |run| values(run, 64_000)),
    of_tables!("1MB", |run| values(run, 1_000_000)),
    of_tables!("short-keys", short_keys),
    of_tables!("long-keys", long_keys),
    of_tables!("mixed", reads_after_commits),
    of_tables!("queue", queue),
    of_tables!("update", updates),
    of_tables!("transactions", transactions),
    of_tables!("open", opens),
    of_tables!("10M", large_table),
    of_tables!("redb", phases_of_redb),
    ("files", files::suite),
];

const FOREVER: Duration = Duration::from_secs(3600);

pub fn expect<T: PartialEq + std::fmt::Debug>(found: Result<T>, expected: T) -> Result<()> {
    let found = found?;
    ensure!(found == expected, "found {found:?} instead of {expected:?}");
    Ok(())
}

fn finds_some(found: Result<usize>) -> Result<()> {
    expect(found.map(|count| count > 0), true)
}

/// 24 MB of values with one length, or 100,000 of them.
fn values(run: &Run, len: usize) -> Result<()> {
    let db = run.open(len > 4096)?;
    let count = run.scaled((24_000_000 / len as u64).min(100_000));
    let put = |n, wait| db.commit(&[(0, &key(n), Some(run.value(n + wait as u64, len)))], wait);
    let get = |db: &dyn Engine, n| expect(db.get(&[&key(n % count)]), len);
    put(0, Wait::Durable)?;
    run.time(Kind::Write, "insert, not waited for", || {
        (0..count).try_for_each(|n| put(n, Wait::No))?;
        db.sync().map(|()| count)
    })?;
    run.reads("get, just written", |n| get(&*db, mixed(n)))?;
    run.writes((Wait::Durable, &|| Ok(())), "overwrite", (1, count), |n| put(n, Wait::Durable))?;
    db.settle()?;
    db.close()?;
    run.drop_cached()?;
    let db = run.open(len > 4096)?;
    let gets = (count / 20).clamp(count.min(10), 100);
    run.time(Kind::Read, "get, cold", || repeat(1, gets, FOREVER, |n| get(&*db, n * (count / gets))))?;
    db.close()?;
    run.drop_cached()?;
    let db = run.open(len > 4096)?;
    run.once(Kind::Read, "scan, cold", || expect(db.range(End::First, None, usize::MAX), count as usize))?;
    (0..count).try_for_each(|n| get(&*db, n))?;
    run.reads("get, cached", |n| get(&*db, mixed(n)))?;
    db.close()
}

fn short_keys(run: &Run) -> Result<()> {
    reads(run, &Vec::from_iter((0..run.scaled(200_000)).map(|n| key(n).to_vec())), None)
}

/// Paths with a common prefix of 80 bytes, in folders of ten.
fn long_keys(run: &Run) -> Result<()> {
    let root = "https://storage.example.org/v1/tenants/0042/projects/alpha/buckets/uploads/2027";
    let path = |n: u64| format!("{root}/{:016x}/{}.json", mixed(n / 10), n % 10).into_bytes();
    let mut keys = Vec::from_iter((0..run.scaled(10_000) * 10).map(path));
    crate::random::Random::new(1).shuffle(&mut keys);
    reads(run, &keys, Some("0.json".len()))
}

/// Reads a table right after it was written, and when it is merged. A key without its `suffix` is the prefix of ten.
fn reads(run: &Run, keys: &[Vec<u8>], suffix: Option<usize>) -> Result<()> {
    let (db, count) = (run.open(false)?, keys.len());
    let some = |n: u64| &keys[mixed(n) as usize % count][..];
    run.time(Kind::Write, "insert, 1,000 a transaction", || {
        run.fill(&*db, count as u64, 1000, |n| &keys[n as usize]).map(|()| count as u64)
    })?;
    for state in ["just written", "merged"] {
        let row = |name: &str, call: &(dyn Fn(u64) -> Result<()> + Sync)| run.reads(&format!("{state}: {name}"), call);
        let range = |end, count| {
            let db = &*db;
            move |n| finds_some(db.range(end, Some(some(n)), count))
        };
        let scan = |_| expect(db.range(End::First, None, usize::MAX), count);
        if state == "just written" {
            run.once(Kind::Read, "just written: the first range of 10", || range(End::First, 10)(0))?;
            let begun = std::time::Instant::now();
            if let Some(len) = db.len()? {
                println!("{}\tjust written: the first len\t{}", Kind::Read as u8, begun.elapsed().as_secs_f64() * 1e6);
                expect(Ok(len), count as u64)?;
            }
        }
        scan(0)?;
        row("get", &|n| expect(db.get(&[some(n)]), 32))?;
        row("missing key", &|n| expect(db.get(&[&[some(n), b"x"].concat()]), 0))?;
        row("range of 10", &range(End::First, 10))?;
        row("reverse range of 10", &range(End::Last, 10))?;
        row("range of 100", &range(End::First, 100))?;
        row("scan", &scan)?;
        row("first or last", &|n| expect(db.range([End::First, End::Last][n as usize % 2], None, 1), 1))?;
        if let Some(suffix) = suffix {
            row("prefix of 10", &|n| expect(db.prefix(&some(n)[..some(n).len() - suffix]), 10))?;
        }
        if db.len()?.is_some() {
            row("len", &|_| expect(db.len(), Some(count as u64)))?;
        }
        db.settle()?;
    }
    db.close()
}

/// Each read sees a new state.
fn reads_after_commits(run: &Run) -> Result<()> {
    let (db, count) = (run.open(false)?, run.scaled(200_000));
    run.fill(&*db, count, 1000, key)?;
    db.settle()?;
    let next = AtomicU64::new(count);
    let row = |name: &str, read: &(dyn Fn(u64) -> Result<()> + Sync)| {
        run.writes((Wait::No, &|| db.sync()), &format!("insert and {name}"), (1, 20_000), |n| {
            db.commit(&[(0, &key(next.fetch_add(1, Relaxed)), Some(run.value(n, 32)))], Wait::No)?;
            read(mixed(n) % count)
        })
    };
    row("get", &|n| expect(db.get(&[&key(n)]), 32))?;
    row("range of 10", &|n| finds_some(db.range(End::First, Some(&key(n)), 10)))?;
    row("last", &|_| expect(db.range(End::Last, None, 1), 1))?;
    if db.len()?.is_some() {
        row("len", &|_| expect(db.len(), Some(next.load(Relaxed))))?;
    }
    db.close()
}

fn queue(run: &Run) -> Result<()> {
    let (db, count) = (run.open(false)?, run.scaled(100_000));
    let sync = || db.sync();
    let next = AtomicU64::new(0);
    let push = |n| db.commit(&[(0, &next.fetch_add(1, Relaxed).to_be_bytes(), Some(run.value(n, 200)))], Wait::No);
    let pop = |wait| expect(db.pop(wait), true);
    (0..count).try_for_each(push)?;
    db.settle()?;
    run.writes((Wait::Durable, &sync), "pop", (1, count / 10), |_| pop(Wait::Durable))?;
    run.writes((Wait::Durable, &sync), "pop, 8 threads", (8, count / 10), |_| pop(Wait::Durable))?;
    run.writes((Wait::No, &sync), "pop", (1, count / 4), |_| pop(Wait::No))?;
    run.writes((Wait::No, &sync), "push and pop", (1, count), |n| push(n).and_then(|()| pop(Wait::No)))?;
    let last = next.load(Relaxed) - 1;
    run.time(Kind::Write, "remove, not waited for", || {
        (0..last).try_for_each(|n| db.commit(&[(0, &n.to_be_bytes(), None)], Wait::No))?;
        sync().map(|()| last)
    })?;
    run.reads("first, after the removals", |_| expect(db.range(End::First, None, 1), 1))?;
    db.close()
}

fn updates(run: &Run) -> Result<()> {
    let db = run.open(false)?;
    run.fill(&*db, 10_000, 1000, key)?;
    for wait in [Wait::Durable, Wait::No] {
        for (name, threads, keys) in [("1 thread", 1, 10_000), ("8 threads", 8, 10_000), ("8 threads, 1 key", 8, 1)] {
            run.writes((wait, &|| db.sync()), name, (threads, u64::MAX), |n| db.update(&key(mixed(n) % keys), wait))?;
        }
    }
    db.close()
}

fn transactions(run: &Run) -> Result<()> {
    let Some(db) = run.open_with(50, false, Some(&run.directory))? else { return Ok(()) };
    let touch = |n: u64, tables: usize, wait| {
        let key = key(n);
        let changes: Vec<Change<'_>> =
            (0..tables).map(|table| (table, &key[..], Some(run.value(n + table as u64, 50)))).collect();
        db.commit(&changes, wait)
    };
    touch(0, 50, Wait::Durable)?;
    for (tables, wait) in [(5, Wait::Durable), (50, Wait::Durable), (5, Wait::No), (50, Wait::No)] {
        run.writes((wait, &|| db.sync()), &format!("{tables} tables"), (1, u64::MAX), |n| touch(n, tables, wait))?;
    }
    for each in [100, 10_000, 100_000] {
        run.writes((Wait::Durable, &|| Ok(())), &format!("{each} inserts"), (1, u64::MAX), |n| {
            let from = (each << 20) + n * each;
            run.commit(&*db, from..from + each, key, Some(50), Wait::Durable)
        })?;
    }
    db.close()
}

fn opens(run: &Run) -> Result<()> {
    let row = |kind, name, call: &(dyn Fn(u64) -> Result<()> + Sync)| {
        run.time(kind, name, || repeat(1, 200, Duration::from_millis(250), call))
    };
    let test = |db: Box<dyn Engine>, commits: u64| {
        (0..commits).try_for_each(|n| run.commit(&*db, n..n + 1, key, Some(50), Wait::Durable))?;
        (0..commits).try_for_each(|n| expect(db.get(&[&key(n)]), 50))?;
        db.close()
    };
    if run.open_with(1, false, None)?.is_some() {
        for (name, commits) in [("in memory, 1 commit", 1), ("in memory, 100 commits", 100)] {
            row(Kind::Write, name, &|_| run.open_with(1, false, None)?.map_or(Ok(()), |db| test(db, commits)))?;
        }
    }
    row(Kind::Durable, "create, commit, close, delete", &|_| test(run.open(false)?, 1).and_then(|()| run.clear()))?;
    let db = run.open(false)?;
    run.commit(&*db, 0..10_000, key, Some(50), Wait::Durable)?;
    db.close()?;
    row(Kind::Write, "open, get, close", &|n| {
        let db = run.open(false)?;
        expect(db.get(&[&key(n)]), 50).and_then(|()| db.close())
    })?;
    row(Kind::Durable, "open, commit, close", &|_| test(run.open(false)?, 1))
}

fn large_table(run: &Run) -> Result<()> {
    let (db, count) = (run.open(false)?, run.scaled(10_000_000));
    let spread = |n: u64| (n * (u64::MAX / count)).to_be_bytes();
    run.fill(&*db, count, 100_000, spread)?;
    db.settle()?;
    let get = |n| expect(db.get(&[&spread(mixed(n) % count)]), 32);
    // Warm the caches as a running program would.
    expect(db.range(End::First, None, usize::MAX), count as usize)?;
    repeat(1, u64::MAX, Duration::from_millis(500), |n| get(!n))?;
    run.reads("get", get)?;
    run.reads("range of 100", |n| finds_some(db.range(End::First, Some(&spread(mixed(n << 32) % count)), 100)))?;
    db.close()
}

/// The phases of the benchmark in redb's README: 5 million keys of 24 bytes with values of 150. Times are for each entry
/// or call.
fn phases_of_redb(run: &Run) -> Result<()> {
    let (db, count) = (run.open(false)?, run.scaled(5_000_000));
    let key = |n: u64| -> [u8; 24] { std::array::from_fn(|at| key(3 * n + at as u64 / 8)[at % 8]) };
    let mut next: u64 = 0;
    for (name, commits, each, wait) in [
        ("bulk load", 1, count, Wait::Durable),
        ("individual writes", run.scaled(1000), 1, Wait::Durable),
        ("batch writes", run.scaled(100), 1000, Wait::Durable),
        ("writes without sync", run.scaled(50_000), 1, Wait::No),
    ] {
        run.time(wait.into(), name, || {
            let from = |n: u64| next + n * each;
            (0..commits).try_for_each(|n| run.commit(&*db, from(n)..from(n + 1), key, Some(150), wait))?;
            Ok(commits * each)
        })?;
        next += commits * each;
    }
    if matches!(run.engine, "quorate" | "redb") {
        run.once(Kind::Read, "len", || expect(db.len(), Some(next)))?;
    }
    let gets = |seed: u64| {
        let keys = Vec::from_iter((0..100).map(|n| key(mixed(seed * 100 + n) % next)));
        expect(db.get(&Vec::from_iter(keys.iter().map(|key| &key[..]))), 100 * 150)
    };
    let limit = Duration::from_secs(5);
    run.time(Kind::Read, "random reads", || Ok(100 * repeat(1, run.scaled(10_000), limit, gets)?))?;
    let range = |n: u64| finds_some(db.range(End::First, Some(&key(mixed(!n) % next)), 10));
    run.time(Kind::Read, "random ranges of 10", || repeat(1, run.scaled(500_000), limit, range))?;
    run.time(Kind::Read, "random reads, 4 threads", || {
        Ok(100 * repeat(4, run.scaled(10_000), limit, |n| gets(n << 20))?)
    })?;
    run.time(Kind::Durable, "removals", || run.commit(&*db, 0..next / 2, key, None, Wait::Durable).map(|()| next / 2))?;
    db.close()
}
