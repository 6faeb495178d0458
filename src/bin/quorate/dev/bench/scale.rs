//! `quorate bench scale`: measures how the cost of a commit grows with threads, with the bytes it changes, and with the
//! size of the volume.
//!
//! Each line has a volume of its own, so that it does not pay for what another one wrote. Figures are medians of its
//! rounds.

use crate::cli_error::CliError;
use crate::context::{Context, close};
use crate::dev::bench::pages::{self, PATCH};
use crate::dev::bench::timings::{Timings, process_cpu_time, run_threads};
use crate::dev::random::Xorshift;
use crate::dev::statistics::median;
use crate::dev::temporary_directories::ScratchVolume;
use crate::help::examples;
use crate::input::common_flags::PARENT;
use crate::input::volume_path::VolumePath;
use quorate::{PageId, Volume};
use serde_json::json;
use std::time::{Duration, Instant};

/// Pages of a volume, except on the lines that vary its size.
const PAGES: u64 = 4096;
/// The default page size, in bytes.
const PAGE_SIZE: u64 = 16 << 10;
const PAGES_PER_MTR: u64 = 32;
const ROUNDS: u32 = 5;
const THREADS: [u64; 7] = [1, 2, 4, 8, 16, 32, 64];
/// Bytes that a commit changes: parts of a page, and then whole pages.
const SIZES: [usize; 6] = [16, 100, 1024, 4096, 16 << 10, 128 << 10];
/// MiB of pages.
const VOLUMES: [u64; 4] = [16, 64, 256, 1024];

/// The volume and the commits of one line.
struct Setup {
    name: String,
    pages: u64,
    threads: u64,
    /// Bytes that each commit changes.
    bytes: usize,
}

fn setups() -> impl Iterator<Item = Setup> {
    let by_threads = THREADS.map(|threads| {
        let name = format!("{threads} threads, {PATCH} bytes");
        Setup { name, pages: PAGES, threads, bytes: PATCH }
    });
    let by_size =
        SIZES.map(|bytes| Setup { name: format!("1 thread, {bytes} bytes"), pages: PAGES, threads: 1, bytes });
    let by_volume = VOLUMES.map(|mib| {
        let name = format!("1 thread, {mib} MiB of pages");
        Setup { name, pages: (mib << 20) / PAGE_SIZE, threads: 1, bytes: PATCH }
    });
    by_threads.into_iter().chain(by_size).chain(by_volume)
}

/// Measure how commits scale with threads, bytes and volume size
///
/// Uses temporary volumes, which need up to 9 GiB across all disks.
#[derive(clap::Args)]
#[command(after_help = examples(&["quorate bench scale ."]))]
pub struct ScaleArguments {
    #[arg(value_name = "DIRECTORY", help = PARENT)]
    pub(super) under: VolumePath,
    /// Duration of each measurement
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u64).range(1..=600))]
    seconds: u64,
}

/// Runs the benchmark in the directories `parents`. Each line takes `time`.
pub fn run(ctx: &Context, arguments: &ScaleArguments) -> Result<(), CliError> {
    let ScaleArguments { under: ref parents, seconds } = *arguments;
    let time = Duration::from_secs(seconds);
    if !ctx.json {
        let [p50, p99, rate, cpu] = ["p50 us", "p99 us", "per s", "cpu us"];
        ctx.print_text(format_args!("{:<24}{p50:>11}{p99:>11}{rate:>12}{cpu:>11}", ""))?;
    }
    setups().try_for_each(|setup| {
        let scratch = ScratchVolume::create(parents, "bench")?;
        let volume = Volume::create(scratch.path.0.clone(), &ctx.options)?;
        let rounds = measure(&volume, &setup, time / ROUNDS)?;
        close(volume);
        print_line(ctx, &setup.name, &rounds)
    })
}

fn measure(volume: &Volume, setup: &Setup, time: Duration) -> Result<Vec<Timings>, CliError> {
    let page_size = volume.health().page_size as usize;
    let mut random = Xorshift::new(5);
    let pages = pages::make(volume, setup.pages, PAGES_PER_MTR, |_| Some(random.bytes(page_size)))?;
    // The first round only warms up.
    run_round(volume, &pages, setup, time)?;
    (0..ROUNDS).map(|_| run_round(volume, &pages, setup, time)).collect()
}

fn run_round(volume: &Volume, pages: &[PageId], setup: &Setup, time: Duration) -> Result<Timings, CliError> {
    let (health, bytes) = (volume.health(), setup.bytes);
    let (page_size, seed) = (health.page_size as usize, health.tail.0);
    let (mut timings, start, cpu) = (Timings::new()?, Instant::now(), process_cpu_time());
    let until = start + time;
    run_threads(setup.threads, &mut timings, |thread, timings| {
        let mut random = Xorshift::new(seed ^ (thread + 1));
        let image = bytes::Bytes::from(vec![thread as u8; page_size]);
        while Instant::now() < until {
            let start = Instant::now();
            let mut mtr = volume.begin();
            if bytes < page_size {
                let offset = random.index(page_size - bytes);
                mtr.patch(pages[random.index(pages.len())], offset as u32, &image[..bytes]);
            } else {
                let count = bytes / page_size;
                let first = random.index(pages.len() - count);
                for page in &pages[first..first + count] {
                    mtr.put(*page, image.clone());
                }
            }
            mtr.commit()?.wait()?;
            timings.record(start);
        }
        Ok(())
    })?;
    (timings.elapsed, timings.cpu) = (start.elapsed(), process_cpu_time() - cpu);
    Ok(timings)
}

fn print_line(ctx: &Context, name: &str, rounds: &[Timings]) -> Result<(), CliError> {
    let median_of = |figure: &dyn Fn(&Timings) -> f64| median(rounds.iter().map(figure));
    let (p50, p99) = (median_of(&|t| t.quantile_us(0.5)), median_of(&|t| t.quantile_us(0.99)));
    let (rate, cpu) = (median_of(&Timings::rate), median_of(&Timings::cpu_us));
    let facts = json!({ "what": name, "p50_us": p50, "p99_us": p99, "per_s": rate, "cpu_us": cpu });
    ctx.print(facts, format_args!("{name:<24}{p50:>11.1}{p99:>11.1}{rate:>12.0}{cpu:>11.1}"))
}
