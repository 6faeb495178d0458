//! `quorate bench VOLUME`: measures commits, reads and recovery on the disks of an existing volume, each beside its floor.
//!
//! Short rounds of the volume and of its floor alternate, so that changes of the machine's load affect both. The
//! benchmark works on a temporary volume of the same kind, so that the user's data, history and backup stay as they are.

use crate::cli_error::CliError;
use crate::context::Context;
use crate::dev::bench::commit_steps::CommitSteps;
use crate::dev::bench::floor::Floor;
use crate::dev::bench::floor::reads::FloorReads;
use crate::dev::bench::pages::{self, PATCH, PatchTarget};
use crate::dev::bench::second_process;
use crate::dev::bench::timings::{Timings, process_cpu_time, run_threads};
use crate::dev::random::Xorshift;
use crate::dev::temporary_directories::ScratchVolume;
use crate::input::volume_path::VolumePath;
use crate::store;
use quorate::{Lsn, PageId, ReadTxn, Volume};
use serde_json::{Map, Value, json};
use std::collections::VecDeque;
use std::io::Read;
use std::time::{Duration, Instant};

/// The file that the benchmark works on.
pub const BENCH_FILE: &str = "quorate bench (temporary)";
/// Its pages.
const PAGES: usize = 4096;
/// The length of one round, of the volume or of the floor.
const ROUND: Duration = Duration::from_millis(100);
const COMMIT_THREADS: u64 = 16;
/// Commits in flight of `commit_pipelined_64`.
const IN_FLIGHT: usize = 64;
/// Pages that are read while they are cached: few enough for any cache.
const HOT_PAGES: usize = 32;
/// Cached reads that are timed together, because one is shorter than reading the clock.
const HOT_BATCH: u32 = 64;
/// Pages that `put_8_pages` writes in one commit.
const PUT_PAGES: usize = 8;
/// Bytes that `load_json` writes in one commit.
const LOAD_BYTES: usize = 960 << 10;
/// The most kills of `reopen_after_kill`.
const KILLS_MAX: u32 = 50;
const KILLS_MIN: u32 = 3;

/// The names of all measurements, in the order in which they run. Reads come first, because later the pages have
/// deltas.
pub const MEASUREMENTS: [&str; 10] = [
    "read_cold",
    "read_hot_1",
    "read_hot_2",
    "commit_1",
    "commit_16",
    "commit_pipelined_64",
    "put_8_pages",
    "load_json",
    "read_cold_json",
    REOPEN,
];
const REOPEN: &str = "reopen_after_kill";

/// One line of the result.
struct Measurement {
    volume: Timings,
    floor: Option<Timings>,
    /// Bytes that the six slots wrote; none for measurements that do not write.
    bytes_written: Option<u64>,
    steps: Option<CommitSteps>,
}

impl Measurement {
    fn of_reads(volume: Timings, floor: Timings) -> Measurement {
        Measurement { volume, floor: Some(floor), bytes_written: None, steps: None }
    }

    fn steps(&self) -> Value {
        self.steps.as_ref().map_or(Value::Null, CommitSteps::facts)
    }

    fn facts(&self) -> Value {
        let floor = self.floor.as_ref();
        json!({
            "p50_us": self.volume.quantile_us(0.5), "p99_us": self.volume.quantile_us(0.99),
            "per_s": self.volume.rate(),
            "floor_p50_us": floor.map(|f| f.quantile_us(0.5)), "floor_per_s": floor.map(Timings::rate),
            "cpu_us": self.volume.cpu_us(), "floor_cpu_us": floor.map(Timings::cpu_us),
            "bytes_written": self.bytes_written, "operations": self.volume.operations, "spans_us": self.steps(),
        })
    }

    fn render(&self, name: &str) -> String {
        let v = &self.volume;
        let (p50, p99, rate, cpu) = (v.quantile_us(0.5), v.quantile_us(0.99), v.rate(), v.cpu_us());
        let mut line = format!("{name:<21}{p50:>11.2}{p99:>11.2}{rate:>12.0}");
        line += &match &self.floor {
            None => format!("{:>11}{:>12}{:>9}{:>9}{cpu:>11.2}{:>9}", "-", "-", "-", "-", "-"),
            Some(floor) => {
                let (floor_p50, floor_rate) = (floor.quantile_us(0.5), floor.rate());
                let (p50_x, rate_x, cpu_x) = (p50 / floor_p50, rate / floor_rate, cpu / floor.cpu_us());
                format!("{floor_p50:>11.2}{floor_rate:>12.0}{p50_x:>9.2}{rate_x:>9.2}{cpu:>11.2}{cpu_x:>9.2}")
            }
        };
        line += &self.bytes_written.map_or(format!("{:>15}", "-"), |bytes| format!("{bytes:>15}"));
        for (step, times) in self.steps().as_object().into_iter().flatten() {
            line += &format!("\n    {step:<8} {times}");
        }
        line
    }
}

fn print_header(ctx: &Context) -> Result<(), CliError> {
    let (a, b, c, d, e) = ("p50 us", "p99 us", "per s", "floor p50", "floor per s");
    let (f, g, h, i, j) = ("p50 x", "rate x", "cpu us", "cpu x", "bytes written");
    ctx.print_text(format_args!("{:<21}{a:>11}{b:>11}{c:>12}{d:>11}{e:>12}{f:>9}{g:>9}{h:>11}{i:>9}{j:>15}", ""))
}

/// Runs all measurements but those of JSON, or those that `only` names, for about `time` together.
pub fn run(ctx: &Context, path: &VolumePath, time: Duration, only: &[String]) -> Result<(), CliError> {
    let scratch = volume_like(ctx, path)?;
    let path = &scratch.path;
    let is_wanted = |name: &&str| only.is_empty() && !name.ends_with("_json") || only.iter().any(|o| o == name);
    let wanted: Vec<&str> = MEASUREMENTS.into_iter().filter(is_wanted).collect();
    let time = time / wanted.len().max(1) as u32;
    let mut facts = Map::new();
    let mut report = |name: &str, measurement: Measurement| {
        facts.insert(name.to_string(), measurement.facts());
        if ctx.json { Ok(()) } else { measurement.render(name).lines().try_for_each(|line| ctx.print_text(line)) }
    };
    let pages = ctx.with_writer(path, |volume| {
        if !ctx.json {
            print_header(ctx)?;
        }
        let pages = store_file(volume)?;
        let mut bench = VolumeBench::new(ctx, path, volume, &pages)?;
        for name in wanted.iter().filter(|name| **name != REOPEN) {
            report(name, bench.measure(name, time)?)?;
        }
        Ok(pages)
    })?;
    if wanted.contains(&REOPEN) {
        report(REOPEN, reopen_after_kill(ctx, path, &pages, time)?)?;
    }
    if ctx.json { ctx.print(Value::Object(facts), "") } else { Ok(()) }
}

/// Makes a temporary volume like the one at `path`, in its directories.
fn volume_like(ctx: &Context, path: &VolumePath) -> Result<ScratchVolume, CliError> {
    let model = ctx.open_reader(path)?.own_health();
    // No volume may lie among the forks, so a fork's is made in the directories of its root.
    let root = Volume::family(path.0.clone(), &ctx.options).swap_remove(0).placement;
    let scratch = ScratchVolume::create(&VolumePath(root), "bench")?;
    let options = ctx.options.clone().page_size(model.page_size).pg_size(model.pg_size);
    let volume = Volume::create(scratch.path.0.clone(), &options.small_blocks(model.block_size == 512))?;
    volume.set_cold(model.cold.wanted)?;
    crate::context::close(volume);
    Ok(scratch)
}

/// Stores the file that the benchmark works on, and returns its pages.
fn store_file(volume: &Volume) -> Result<Vec<PageId>, CliError> {
    let store = store::open(volume)?;
    // Random bytes, because reads of compressed blocks would cost something else.
    store::put(&store, BENCH_FILE, Xorshift::new(3).take(PAGES as u64 * u64::from(volume.health().page_size)))?;
    store.wait_freed()?;
    Ok(ReadTxn::of(volume.view())?.file(BENCH_FILE)?.pages()?)
}

fn record_addresses(volume: &Volume, pages: &[PageId]) -> Result<Vec<Lsn>, CliError> {
    pages.iter().map(|page| Ok(volume.read(*page)?.lsn())).collect()
}

/// The state that all measurements of an open volume share.
struct VolumeBench<'a> {
    ctx: &'a Context,
    path: &'a VolumePath,
    target: PatchTarget<'a>,
    /// The LSN of each page's image.
    records: Vec<Lsn>,
    random: Xorshift,
    floor: Floor,
}

impl<'a> VolumeBench<'a> {
    fn new(
        ctx: &'a Context,
        path: &'a VolumePath,
        volume: &'a Volume,
        pages: &'a [PageId],
    ) -> Result<VolumeBench<'a>, CliError> {
        let health = volume.health();
        let floor = Floor::create(path, health.block_size, health.io == "io_uring")?;
        let records = record_addresses(volume, pages)?;
        let target = PatchTarget { volume, pages, page_size: health.page_size as usize };
        Ok(VolumeBench { ctx, path, target, records, random: Xorshift::new(1), floor })
    }

    fn measure(&mut self, name: &str, time: Duration) -> Result<Measurement, CliError> {
        match name {
            "read_cold" => self.read_cold(time),
            "read_cold_json" => self.fill_with_json().and_then(|()| self.read_cold(time)),
            "read_hot_1" => self.read_hot(time, 1),
            "read_hot_2" => self.read_hot(time, 2),
            "commit_1" => self.commit_1(time),
            "commit_16" => self.commit_16(time),
            "commit_pipelined_64" => self.commit_pipelined(time),
            "put_8_pages" => self.put_pages(time, PUT_PAGES, pages::noise),
            _ => self.put_pages(time, LOAD_BYTES / self.target.page_size, pages::json),
        }
    }

    /// Runs rounds that write. The floor's files get new space before each of its rounds, which does not count.
    fn measure_writes(
        &mut self,
        time: Duration,
        mut volume: impl FnMut(&PatchTarget<'_>, Instant, &mut Timings) -> Result<(), CliError>,
        mut floor: impl FnMut(&mut Floor, Instant, &mut Timings) -> Result<(), CliError>,
    ) -> Result<Measurement, CliError> {
        let (target, files) = (&self.target, &mut self.floor);
        let bytes_written = || target.volume.health().slots.iter().map(|slot| slot.bytes_written).sum::<u64>();
        let floor_round = |until: Instant, timings: &mut Timings| {
            let (start, cpu) = (Instant::now(), process_cpu_time());
            files.start_round()?;
            let preparation = start.elapsed();
            timings.excluded += preparation;
            timings.excluded_cpu += process_cpu_time() - cpu;
            floor(files, until + preparation, timings)
        };
        let before = bytes_written();
        CommitSteps::start();
        let (volume, floor) = alternate(time, |until, timings| volume(target, until, timings), floor_round)?;
        let bytes_written = Some(bytes_written() - before);
        Ok(Measurement { volume, floor: Some(floor), bytes_written, steps: Some(CommitSteps::finish()) })
    }

    /// One thread commits one patch after the other. Floor: one group after the other.
    fn commit_1(&mut self, time: Duration) -> Result<Measurement, CliError> {
        let mut random = Xorshift::new(self.random.next());
        let volume = |target: &PatchTarget<'_>, until, timings: &mut Timings| {
            commit_patches(target, &mut random, until, timings)
        };
        self.measure_writes(time, volume, |floor, until, timings| floor.pipelined(1, PATCH as u64, until, timings))
    }

    /// Sixteen threads, each of which commits one patch after the other. Floor: as many threads with a group commit.
    fn commit_16(&mut self, time: Duration) -> Result<Measurement, CliError> {
        let mut seeds = Xorshift::new(self.random.next());
        let volume = |target: &PatchTarget<'_>, until, timings: &mut Timings| {
            let seed = seeds.next();
            run_threads(COMMIT_THREADS, timings, |thread, timings| {
                commit_patches(target, &mut Xorshift::new(seed ^ thread), until, timings)
            })
        };
        self.measure_writes(time, volume, |floor, until, timings| floor.concurrent(COMMIT_THREADS, until, timings))
    }

    /// One thread with 64 commits in flight. Floor: 64 payloads in flight, written in groups.
    fn commit_pipelined(&mut self, time: Duration) -> Result<Measurement, CliError> {
        let mut random = Xorshift::new(self.random.next());
        let volume = |target: &PatchTarget<'_>, until, timings: &mut Timings| {
            let mut in_flight = VecDeque::new();
            loop {
                let is_over = Instant::now() >= until;
                if !is_over {
                    in_flight.push_back((Instant::now(), target.patch(&mut random)?));
                }
                if is_over || in_flight.len() == IN_FLIGHT {
                    let Some((start, commit)) = in_flight.pop_front() else { return Ok(()) };
                    commit.wait()?;
                    timings.record(start);
                }
            }
        };
        self.measure_writes(time, volume, |floor, until, timings| {
            floor.pipelined(IN_FLIGHT, PATCH as u64, until, timings)
        })
    }

    /// `count` whole pages in one commit. Floor: as many plain bytes.
    fn put_pages(
        &mut self,
        time: Duration,
        count: usize,
        contents: fn(&mut Xorshift, usize) -> Vec<u8>,
    ) -> Result<Measurement, CliError> {
        let page_size = self.target.page_size;
        let images: Vec<bytes::Bytes> = (0..count).map(|_| contents(&mut self.random, page_size).into()).collect();
        let mut random = Xorshift::new(self.random.next());
        let volume = |target: &PatchTarget<'_>, until, timings: &mut Timings| {
            while Instant::now() < until {
                let start = Instant::now();
                let first = random.index(target.pages.len() - count);
                let mut mtr = target.volume.begin();
                for (page, image) in target.pages[first..].iter().zip(&images) {
                    mtr.put(*page, image.clone());
                }
                mtr.commit()?.wait()?;
                timings.record(start);
            }
            Ok(())
        };
        let bytes = (count * page_size) as u64;
        self.measure_writes(time, volume, |floor, until, timings| floor.pipelined(1, bytes, until, timings))
    }

    /// Writes all pages anew, with contents that pack.
    fn fill_with_json(&mut self) -> Result<(), CliError> {
        let PatchTarget { volume, pages, page_size } = self.target;
        for some in pages.chunks(PUT_PAGES) {
            let mut mtr = volume.begin();
            some.iter().for_each(|page| _ = mtr.put(*page, pages::json(&mut self.random, page_size)));
            drop(mtr.commit()?);
        }
        volume.sync().wait()?;
        self.records = record_addresses(volume, pages)?;
        Ok(())
    }

    /// Reads of cached pages. Floor: as many threads, each with one bare read of a page after the other.
    fn read_hot(&self, time: Duration, threads: u64) -> Result<Measurement, CliError> {
        let (volume, pages) = (self.target.volume, &self.target.pages[..HOT_PAGES]);
        let health = volume.health();
        for page in pages {
            volume.read(*page)?;
        }
        let hot = |until: Instant, timings: &mut Timings| {
            run_threads(threads, timings, |thread, timings| {
                let mut next = thread as usize;
                while Instant::now() < until {
                    let start = Instant::now();
                    for _ in 0..HOT_BATCH {
                        next += 1;
                        std::hint::black_box(volume.read(pages[next % HOT_PAGES])?);
                    }
                    timings.record_batch(start, HOT_BATCH);
                }
                Ok(())
            })
        };
        let floor = |until: Instant, timings: &mut Timings| {
            run_threads(threads, timings, |thread, timings| {
                let mut reads = FloorReads::open(self.path, &health, &self.records)?;
                bare_reads(&mut reads, &mut Xorshift::new(thread + 11), until, timings)
            })
        };
        let (volume, floor) = alternate(time, hot, floor)?;
        Ok(Measurement::of_reads(volume, floor))
    }

    /// Reads of pages that are in no cache. The reader's cache is as small as possible, and the pages take 64 times as
    /// much. Each page lies in one record. Floor: bare reads of the same pages from the same files, also in random
    /// order.
    fn read_cold(&self, time: Duration) -> Result<Measurement, CliError> {
        let reader = Volume::open_read_only(self.path.0.clone(), &self.ctx.options.clone().cache_bytes(0))?;
        let (view, pages) = (reader.view(), self.target.pages);
        let mut random = Xorshift::new(7);
        let cold = |until: Instant, timings: &mut Timings| {
            while Instant::now() < until {
                let page = pages[random.index(pages.len())];
                let start = Instant::now();
                std::hint::black_box(view.read(page)?);
                timings.record(start);
            }
            Ok(())
        };
        let mut reads = FloorReads::open(self.path, &self.target.volume.health(), &self.records)?;
        let mut floor_random = Xorshift::new(16);
        let floor = |until, timings: &mut Timings| bare_reads(&mut reads, &mut floor_random, until, timings);
        let (volume, floor) = alternate(time, cold, floor)?;
        Ok(Measurement::of_reads(volume, floor))
    }
}

/// Alternates rounds of the volume and the floor for about `time`, and longer if a busy machine has not ended one
/// operation of each by then. The first round of each is shorter and does not count, because it only warms up.
fn alternate(
    time: Duration,
    mut volume: impl FnMut(Instant, &mut Timings) -> Result<(), CliError>,
    mut floor: impl FnMut(Instant, &mut Timings) -> Result<(), CliError>,
) -> Result<(Timings, Timings), CliError> {
    let (mut volume_timings, mut floor_timings) = (Timings::new()?, Timings::new()?);
    let rounds = (time.as_millis() / (2 * ROUND.as_millis())).max(1);
    let mut round = 0;
    while round <= rounds || volume_timings.operations == 0 || floor_timings.operations == 0 {
        let run_round = |run: &mut dyn FnMut(Instant, &mut Timings) -> Result<(), CliError>, timings: &mut Timings| {
            let (start, cpu) = (Instant::now(), process_cpu_time());
            if round == 0 {
                return run(start + ROUND / 2, &mut Timings::new()?);
            }
            run(start + ROUND, timings)?;
            timings.elapsed += start.elapsed();
            timings.cpu += process_cpu_time() - cpu;
            Ok(())
        };
        run_round(&mut volume, &mut volume_timings)?;
        run_round(&mut floor, &mut floor_timings)?;
        round += 1;
    }
    Ok((volume_timings, floor_timings))
}

/// Commits one patch after the other.
pub fn commit_patches(
    target: &PatchTarget<'_>,
    random: &mut Xorshift,
    until: Instant,
    timings: &mut Timings,
) -> Result<(), CliError> {
    while Instant::now() < until {
        let start = Instant::now();
        target.patch(random)?.wait()?;
        timings.record(start);
    }
    Ok(())
}

fn bare_reads(
    reads: &mut FloorReads,
    random: &mut Xorshift,
    until: Instant,
    timings: &mut Timings,
) -> Result<(), CliError> {
    while Instant::now() < until {
        let start = Instant::now();
        reads.read(random)?;
        timings.record(start);
    }
    Ok(())
}

/// Kills a process that commits to the volume, and times the open that recovers. There is no floor for it.
fn reopen_after_kill(
    ctx: &Context,
    path: &VolumePath,
    pages: &[PageId],
    time: Duration,
) -> Result<Measurement, CliError> {
    let mut timings = Timings::new()?;
    let bench_start = Instant::now();
    for kill in 0..KILLS_MAX {
        if kill >= KILLS_MIN && bench_start.elapsed() > time {
            break;
        }
        second_process::kill_while_committing(ctx, path)?;
        let start = Instant::now();
        ctx.with_writer(path, |volume| {
            timings.record(start);
            timings.elapsed += start.elapsed();
            // The volume must serve reads at once.
            volume.read(pages[kill as usize % pages.len()])?;
            Ok(())
        })?;
    }
    Ok(Measurement { volume: timings, floor: None, bytes_written: None, steps: None })
}
