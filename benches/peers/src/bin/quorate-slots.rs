//! Measures how much two bad slots slow a volume down: commits while one slot's file system hangs and another slot's
//! device does only 20 writes a second, and cold reads while one slot's device does only 200 reads a second.
//! `benches/measure.py --only slots` prepares the disks and runs this program. Each result is a line of JSON.
#![allow(missing_docs, reason = "a program")]

#[allow(dead_code, reason = "the comparison of engines uses the rest")]
#[path = "../random.rs"]
mod random;
#[allow(dead_code, reason = "the other benchmarks use the rest")]
#[path = "../../../../src/bin/quorate/dev/statistics.rs"]
mod statistics;

use anyhow::{Context, Result, ensure};
use clap::Parser;
use quorate::{Options, PageId, Placement, Slot, Volume};
use random::Random;
use serde_json::json;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

#[derive(Parser)]
struct Cli {
    /// Directories for the volume: one, or three separated by commas.
    #[arg(long, value_delimiter = ',', required = true)]
    at: Vec<PathBuf>,
    /// Mount point of a separate file system for slot 1. It is frozen during measurements, so that the slot hangs.
    #[arg(long)]
    hang: PathBuf,
    /// Mount point of a separate file system for slot 3. Its device is slowed down during measurements.
    #[arg(long)]
    slow: PathBuf,
    /// Device number of the file system given by --slow, as `major:minor`.
    #[arg(long)]
    device: String,
    /// Directory of the blkio control group (cgroup v1) in which this process runs. It limits the slow device.
    #[arg(long)]
    group: PathBuf,
    /// Number of rounds. Each round measures the healthy volume, then the volume with bad slots.
    #[arg(long, default_value_t = 7)]
    rounds: usize,
    /// Duration of each measurement in seconds.
    #[arg(long, default_value_t = 2.0)]
    seconds: f64,
}

/// Writes that the slow device does in a second.
const SLOW_WRITES: u64 = 20;
/// Reads that the slow device does in a second.
const SLOW_READS: u64 = 200;
/// Number of pages in the volume.
const PAGES: usize = 4096;
const PAGE: usize = 16 << 10;

/// Returns the p50 and p99 of `all` in microseconds.
fn quantiles(all: &[Duration]) -> [f64; 2] {
    [0.5, 0.99].map(|part| statistics::quantile(all.iter().map(|took| took.as_secs_f64() * 1e6), part))
}

/// Freezes the file system mounted at `at`, or thaws it.
fn frozen(at: &Path, freeze: bool) -> Result<()> {
    let how = if freeze { "-f" } else { "-u" };
    let status = std::process::Command::new("fsfreeze").arg(how).arg(at).status()?;
    ensure!(status.success(), "fsfreeze {how} {} failed", at.display());
    Ok(())
}

/// Commits from `threads` threads for `time`, and returns the p50 and p99 of the commits. Calls `heal`, which ends the
/// slots' faults, before it waits for the threads to exit: the kernel does not let a thread exit while a write that it
/// submitted hangs.
fn commits(
    volume: &Volume,
    pages: &[PageId],
    threads: u64,
    time: Duration,
    heal: impl FnOnce() -> Result<()>,
) -> Result<[f64; 2]> {
    let until = Instant::now() + time;
    let one = |i: u64| {
        let (mut random, mut took) = (Random::new(i * 7919 + 1), Vec::new());
        while Instant::now() < until {
            let begun = Instant::now();
            let mut mtr = volume.begin();
            let at = (random.next() % (PAGE as u64 - 100)) as u32;
            mtr.patch(pages[(random.next() % pages.len() as u64) as usize], at, &[i as u8; 100]);
            ensure!(mtr.commit()?.wait_for(Duration::from_secs(20))?, "a commit takes more than 20 s");
            took.push(begun.elapsed());
        }
        Ok(took)
    };
    let (send, receive) = std::sync::mpsc::channel();
    let all = std::thread::scope(|scope| {
        for i in 0..threads {
            let send = send.clone();
            scope.spawn(move || send.send(one(i)));
        }
        drop(send);
        let mut all = Vec::new();
        let mut failed = None;
        for _ in 0..threads {
            match receive.recv_timeout(time + Duration::from_secs(30)) {
                Ok(Ok(took)) => all.extend(took),
                Ok(Err(e)) => failed = Some(e),
                Err(e) => failed = Some(e.into()),
            }
        }
        heal()?;
        failed.map_or(Ok(all), Err)
    })?;
    Ok(quantiles(&all))
}

/// Measures commits while one slot hangs and one is slow. Then waits until both have rejoined and the volume is
/// repaired.
fn ill(cli: &Cli, volume: &Volume, pages: &[PageId], threads: u64, time: Duration) -> Result<[f64; 2]> {
    limit(cli, "write", SLOW_WRITES)?;
    frozen(&cli.hang, true)?;
    let measured = commits(volume, pages, threads, time, || {
        frozen(&cli.hang, false)?;
        limit(cli, "write", 0)
    });
    let deadline = Instant::now() + Duration::from_secs(60);
    while volume.health().slots.iter().any(|s| s.away.is_some()) {
        ensure!(Instant::now() < deadline, "a slot did not rejoin within a minute");
        std::thread::sleep(Duration::from_millis(20));
    }
    ensure!(volume.wait_repaired(Duration::from_secs(60)), "the volume was not repaired within a minute");
    measured
}

/// Reads random pages for `time` with the smallest possible page cache, and returns the p50 and p99 of the reads.
fn reads(at: &Placement, pages: &[PageId], time: Duration, seed: u64) -> Result<[f64; 2]> {
    let reader = Volume::open_read_only(at.clone(), &Options::default().cache_bytes(0))?;
    let view = reader.view();
    let (mut random, mut took, until) = (Random::new(seed * 31 + 7), Vec::new(), Instant::now() + time);
    while Instant::now() < until {
        let page = pages[(random.next() % pages.len() as u64) as usize];
        let begun = Instant::now();
        std::hint::black_box(view.read(page)?);
        took.push(begun.elapsed());
    }
    Ok(quantiles(&took))
}

/// Limits the slow device to `a_second` operations a second; `what` is `read` or `write`. 0 removes the limit.
fn limit(cli: &Cli, what: &str, a_second: u64) -> Result<()> {
    let to = cli.group.join(format!("blkio.throttle.{what}_iops_device"));
    std::fs::write(&to, format!("{} {a_second}\n", cli.device)).with_context(|| to.display().to_string())
}

/// Prints the p50 and p99 of each round in microseconds, of the healthy volume and of the one with bad slots.
fn tell(name: &str, healthy: Vec<[f64; 2]>, ill: Vec<[f64; 2]>) {
    println!("{}", json!({ "what": name, "healthy": healthy, "ill": ill }));
}

fn main() -> Result<()> {
    let cli = Cli::parse();
    let time = Duration::from_secs_f64(cli.seconds);
    let options = Options::default();
    let dirs: Vec<PathBuf> = cli.at.iter().map(|d| d.join(format!("slots-{}", std::process::id()))).collect();
    for dir in &dirs {
        std::fs::create_dir(dir).with_context(|| dir.display().to_string())?;
    }
    let at = Placement::new(dirs.clone());
    let volume = Volume::create(at.clone(), &options)?;
    let (mut pages, mut random) = (Vec::new(), Random::new(3));
    while pages.len() < PAGES {
        let mut mtr = volume.begin();
        for _ in 0..32 {
            let page = mtr.alloc()?;
            mtr.put(page, (0..PAGE / 8).flat_map(|_| random.next().to_le_bytes()).collect::<Vec<u8>>());
            pages.push(page);
        }
        mtr.commit()?.wait()?;
    }
    for (slot, mount) in [(1, &cli.hang), (3, &cli.slow)] {
        let place = mount.join("slot");
        std::fs::create_dir(&place).with_context(|| place.display().to_string())?;
        volume.replace(Slot(slot), &place)?;
    }
    ensure!(volume.wait_repaired(Duration::from_secs(60)), "the volume was not repaired within a minute");
    let mut all: [(Vec<[f64; 2]>, Vec<[f64; 2]>); 3] = Default::default();
    for round in 0..=cli.rounds {
        for (i, threads) in [1, 16].into_iter().enumerate() {
            let (healthy, ill) =
                (commits(&volume, &pages, threads, time, || Ok(()))?, ill(&cli, &volume, &pages, threads, time)?);
            // Round 0 warms up and does not count.
            if round > 0 {
                all[i].0.push(healthy);
                all[i].1.push(ill);
            }
        }
    }
    let [one, sixteen, mut cold] = all;
    tell("commit, 1 thread", one.0, one.1);
    tell("commit, 16 threads", sixteen.0, sixteen.1);
    volume.close()?;
    {
        // Each page is written whole again, because reading a page that has patches takes several records.
        let volume = Volume::open(at.clone(), &options)?;
        for chunk in pages.chunks(32) {
            let mut mtr = volume.begin();
            for page in chunk {
                mtr.put(*page, (0..PAGE / 8).flat_map(|_| random.next().to_le_bytes()).collect::<Vec<u8>>());
            }
            mtr.commit()?.wait()?;
        }
        volume.close()?;
        for round in 0..cli.rounds {
            limit(&cli, "read", 0)?;
            cold.0.push(reads(&at, &pages, time, round as u64)?);
            limit(&cli, "read", SLOW_READS)?;
            cold.1.push(reads(&at, &pages, time, round as u64)?);
        }
        limit(&cli, "read", 0)?;
        tell("cold read", cold.0, cold.1);
    }
    for dir in &dirs {
        std::fs::remove_dir_all(dir)?;
    }
    Ok(())
}
