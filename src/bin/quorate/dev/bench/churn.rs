//! `quorate bench churn`: writes a volume over and over, and checks that its space and its write amplification stay
//! flat.
//!
//! It makes a volume of its own with a fixed amount of live data, writes random pages as fast as the volume accepts
//! them, and reads other pages at the same time. It samples the volume meanwhile, and judges the samples: see
//! [`Flatness`]. Then it compares every page with what it should hold, before a close and after it, and verifies the
//! six copies.

use crate::cli_error::CliError;
use crate::context::{Context, close};
use crate::dev::bench::churn_samples::{self, ChurnSample, ChurnSampler, Flatness, SAMPLES_MIN};
use crate::dev::bench::pages;
use crate::dev::bench::timings::{Timings, join};
use crate::dev::random::Xorshift;
use crate::dev::temporary_directories::ScratchVolume;
use crate::help::examples;
use crate::input::common_flags::PARENT;
use crate::input::parse;
use crate::input::volume_path::VolumePath;
use parking_lot::Mutex;
use quorate::{Options, PageCommit, PageId, Volume};
use std::collections::VecDeque;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

/// Bytes of a patch.
const PATCH: usize = 200;
/// One of this many writes is a whole page; the others are patches.
const WRITES_PER_IMAGE: u64 = 3;
const PAGES_PER_MTR: usize = 16;
/// Commits in flight.
const IN_FLIGHT: usize = 8;
/// Time between two samples. A short run has shorter intervals, so that it has enough samples.
const SAMPLE_INTERVAL: Duration = Duration::from_secs(1);
const SAMPLES: u32 = 40;
/// Time between two reads. They are rare, because they are to measure the effect of the writes, and not to slow them.
const READ_INTERVAL: Duration = Duration::from_millis(2);
/// How often the main thread checks whether the writer has ended.
const POLL_INTERVAL: Duration = Duration::from_millis(20);
const REPAIR_TIMEOUT: Duration = Duration::from_secs(600);

/// How the benchmark runs.
pub struct ChurnPlan {
    /// MiB of live pages.
    pub live_mib: u64,
    /// Stop when this many times the live data was written.
    pub times: u64,
    /// Stop after this time.
    pub time: Duration,
    /// MiB of log between two checkpoints.
    pub checkpoint_mib: u64,
    /// Where to write the plots.
    pub svg: Option<PathBuf>,
}

/// Overwrite a volume and check that its space usage stays flat
///
/// Uses a temporary volume, which needs about twenty times --live-mib across all disks.
///
/// The benchmark writes to random pages: a third of the writes are full pages, and the rest are 200-byte patches. At
/// the end it compares every page with what was written, before and after closing the volume, and verifies the six
/// copies.
///
/// Every second it samples the allocated, live, retained (pinned) and reserved space, the space used on the devices,
/// the write amplification, and the latency of uncached random reads, issued every 2 ms. Write amplification is
/// reported both for the log and for the average copy, per byte written to pages (the page size for a full page, 200
/// bytes for a patch). Anything above 1 comes from record headers, the page table, superblocks, and pages relocated
/// during cleanup.
///
/// The bound on allocated space is 1.35 times the live pages (about three quarters live), plus the retained and
/// reserved space that the volume reports. The size of the live pages is the amount written, not the volume's estimate.
///
/// The benchmark fails unless all of the following hold. In every sample of the second half, allocated space is at most
/// 1.1 times its bound. In each of the last two quarters, median device space is at most 1.1 times six copies of the
/// allocated space, the reserve and 66 MiB of preallocation. Median allocated space and median log per byte in the last
/// quarter are at most 1.3 times their values in the second quarter. Read latency depends on the disk, so it is
/// reported but not checked.
#[derive(clap::Args)]
#[command(after_help = examples(&["quorate bench churn . --minutes 2 --svg churn.svg"]))]
pub struct ChurnArguments {
    #[arg(value_name = "DIRECTORY", help = PARENT)]
    pub(super) under: VolumePath,
    /// MiB of live pages
    #[arg(long, value_name = "MIB", default_value_t = 64, value_parser = clap::value_parser!(u64).range(1..=4096))]
    live_mib: u64,
    /// Stop after writing this multiple of the live data
    #[arg(long, default_value_t = 30, value_parser = clap::value_parser!(u64).range(1..=1_000_000))]
    times: u64,
    /// Stop after this many minutes, if --times is not reached earlier
    #[arg(long, default_value = "10", value_parser = parse::minutes)]
    minutes: Duration,
    /// MiB of log between checkpoints
    #[arg(long, value_name = "MIB", default_value_t = 8, value_parser = clap::value_parser!(u64).range(1..=1024))]
    every_mib: u64,
    /// Write plots of the samples over time to this file
    #[arg(long, value_name = "FILE")]
    svg: Option<PathBuf>,
}

pub fn run(ctx: &Context, arguments: ChurnArguments) -> Result<(), CliError> {
    let ChurnArguments { under, live_mib, times, minutes, every_mib, svg } = arguments;
    let plan = ChurnPlan { live_mib, times, time: minutes, checkpoint_mib: every_mib, svg };
    run_plan(ctx, &under, &plan)
}

/// Runs the benchmark in the directories `parents`.
fn run_plan(ctx: &Context, parents: &VolumePath, plan: &ChurnPlan) -> Result<(), CliError> {
    let scratch = ScratchVolume::create(parents, "bench")?;
    // The cache is as small as possible, because reads of cold pages are measured.
    let checkpoint_bytes = plan.checkpoint_mib << 20;
    let options = ctx.options.clone().pg_size(64 << 20).cache_bytes(0).checkpoint_bytes(checkpoint_bytes);
    let live = plan.live_mib << 20;
    let volume = Volume::create(scratch.path.0.clone(), &options)?;
    let (pages, samples) = match churn(ctx, &volume, plan) {
        Ok(result) => result,
        Err(e) => {
            close(volume);
            return Err(e);
        }
    };
    if let Some(path) = &plan.svg {
        churn_samples::write_svg(path, &samples, live)?;
    }
    let checked = check_volume(&scratch.path, &options, volume, &pages);
    if samples.len() < SAMPLES_MIN {
        checked?;
        return Err(CliError::new("the run was too short to evaluate: use a higher --times, or more --minutes"));
    }
    let flatness = Flatness::of(&samples, live);
    churn_samples::print(ctx, &samples, &flatness, live)?;
    checked?;
    let exceeded = flatness.exceeded_limits();
    if exceeded.is_empty() {
        return Ok(());
    }
    Err(CliError::new(format!("the volume does not stay flat: {}", exceeded.join("; "))))
}

/// Fills the volume, and writes until the plan is complete.
fn churn(ctx: &Context, volume: &Volume, plan: &ChurnPlan) -> Result<(ChurnPages, Vec<ChurnSample>), CliError> {
    let live = plan.live_mib << 20;
    let mut pages = ChurnPages::create(volume, live)?;
    let ids: Vec<PageId> = pages.expected.iter().map(|(page, _)| *page).collect();
    let (is_over, user_bytes) = (AtomicBool::new(false), AtomicU64::new(0));
    let no_reads = Timings::new()?;
    let reads = Mutex::new(no_reads.clone());
    let start = Instant::now();
    let (until, interval) = (start + plan.time, SAMPLE_INTERVAL.min(plan.time / SAMPLES));
    let samples = std::thread::scope(|scope| {
        let reader = scope.spawn(|| read_random_pages(volume, &ids, &reads, &is_over));
        let writer = scope.spawn(|| {
            let is_complete = || {
                let written = user_bytes.load(Ordering::Relaxed);
                written >= live * plan.times || Instant::now() >= until || is_over.load(Ordering::Relaxed)
            };
            write_random_pages(volume, &mut pages, &user_bytes, is_complete)
        });
        let mut sampler = ChurnSampler::start(start, &volume.health());
        let mut samples = Vec::new();
        let mut printed = Ok(());
        while printed.is_ok() && !writer.is_finished() && !reader.is_finished() {
            std::thread::sleep(POLL_INTERVAL);
            let user = user_bytes.load(Ordering::Relaxed);
            if sampler.is_due(interval, user) {
                let reads = std::mem::replace(&mut *reads.lock(), no_reads.clone());
                let sample = sampler.sample(&volume.health(), user, &reads);
                if ctx.json {
                    printed = ctx.print(sample.facts(live), "");
                }
                samples.push(sample);
            }
        }
        is_over.store(true, Ordering::Relaxed);
        join(reader)?;
        join(writer)?;
        printed.map(|()| samples)
    })?;
    Ok((pages, samples))
}

fn write_random_pages(
    volume: &Volume,
    pages: &mut ChurnPages,
    user_bytes: &AtomicU64,
    is_complete: impl Fn() -> bool,
) -> Result<(), CliError> {
    let mut in_flight: VecDeque<PageCommit> = VecDeque::new();
    while !is_complete() {
        let (commit, bytes) = pages.write(volume)?;
        in_flight.push_back(commit);
        if in_flight.len() >= IN_FLIGHT
            && let Some(commit) = in_flight.pop_front()
        {
            commit.wait()?;
        }
        user_bytes.fetch_add(bytes, Ordering::Relaxed);
    }
    Ok(in_flight.into_iter().try_for_each(|commit| commit.wait())?)
}

fn read_random_pages(
    volume: &Volume,
    pages: &[PageId],
    reads: &Mutex<Timings>,
    is_over: &AtomicBool,
) -> Result<(), CliError> {
    let mut random = Xorshift::new(2);
    while !is_over.load(Ordering::Relaxed) {
        let page = pages[random.index(pages.len())];
        let start = Instant::now();
        std::hint::black_box(volume.read(page)?);
        reads.lock().record(start);
        std::thread::sleep(READ_INTERVAL);
    }
    Ok(())
}

/// The pages of the volume, and what each should hold.
struct ChurnPages {
    expected: Vec<(PageId, Vec<u8>)>,
    page_size: usize,
    random: Xorshift,
    writes: u64,
}

impl ChurnPages {
    fn create(volume: &Volume, bytes: u64) -> Result<ChurnPages, CliError> {
        let page_size = volume.health().page_size as usize;
        let mut expected = Vec::new();
        pages::make(volume, bytes / page_size as u64, PAGES_PER_MTR as u64, |page| {
            let image = image(page, 0, page_size);
            expected.push((page, image.clone()));
            Some(image)
        })?;
        Ok(ChurnPages { expected, page_size, random: Xorshift::new(1), writes: 0 })
    }

    /// Writes some pages in one commit. Returns it, and the number of bytes that it was asked to change.
    fn write(&mut self, volume: &Volume) -> Result<(PageCommit, u64), CliError> {
        let (mut mtr, mut bytes) = (volume.begin(), 0);
        for _ in 0..PAGES_PER_MTR {
            self.writes += 1;
            let index = self.random.index(self.expected.len());
            let (page, content) = &mut self.expected[index];
            if self.random.index(WRITES_PER_IMAGE as usize) == 0 {
                *content = image(*page, self.writes, self.page_size);
                mtr.put(*page, content.clone());
                bytes += self.page_size;
            } else {
                let offset = self.random.index(self.page_size - PATCH);
                let patch = self.writes.to_le_bytes().repeat(PATCH / 8);
                content[offset..offset + PATCH].copy_from_slice(&patch);
                mtr.patch(*page, offset as u32, &patch);
                bytes += PATCH;
            }
        }
        Ok((mtr.commit()?, bytes as u64))
    }

    fn check(&self, volume: &Volume, when: &str) -> Result<(), CliError> {
        for (page, expected) in &self.expected {
            if volume.read(*page)?[..] != expected[..] {
                let text = format!("page {page} does not hold what was written, {when}: please report this");
                return Err(CliError::new(text));
            }
        }
        Ok(())
    }
}

/// The content of a page after the given write.
fn image(page: PageId, write: u64, page_size: usize) -> Vec<u8> {
    page.0.wrapping_mul(1_000_003).wrapping_add(write).to_le_bytes().repeat(page_size / 8)
}

/// Checks every page now and after a close, and then the six copies.
fn check_volume(path: &VolumePath, options: &Options, volume: Volume, pages: &ChurnPages) -> Result<(), CliError> {
    let checked = pages.check(&volume, "before the close");
    close(volume);
    checked?;
    let volume = Volume::open(path.0.clone(), options)?;
    let checked = pages.check(&volume, "after the close").and_then(|()| match volume.wait_repaired(REPAIR_TIMEOUT) {
        true => Ok(()),
        false => Err(CliError::new("the six copies are not complete after ten minutes: please report this")),
    });
    close(volume);
    checked?;
    let verification = Volume::open_read_only(path.0.clone(), options)?.verify();
    if !verification.is_clean() {
        let (differences, unreadable) = (verification.differences.len(), verification.unreadable.len());
        let text =
            format!("verify found {differences} differences and {unreadable} unreadable pages: please report this");
        return Err(CliError::new(text));
    }
    Ok(())
}
