//! `quorate bench heal`: measures how fast a volume repairs itself, beside a plain copy and a plain read on the same
//! disks.
//!
//! It makes a volume of its own, wipes AZ 0 again and again, and removes everything at the end.
//!
//! The floor of a rebuild: one thread reads the segments of one copy in order and writes them to two new files in AZ 0,
//! with space allocated first and `fdatasync` at the end. The floor of a scrub: one thread reads the segments of the
//! six slots, one after the other. Both use direct I/O in calls of 1 MiB, and check, compare and copy nothing in
//! memory.
//!
//! Each floor is measured twice: with a buffer in a huge page, as the volume's repair uses, and with one in ordinary
//! pages, as `dd` and most programs use. A disk may split a call from ordinary pages, and that floor is then slower.
//!
//! A rebuild is timed from the moment when both slots have rejoined and the disk has discarded the removed files, so
//! that neither side pays for that. Another process fills the volume, so that its memory does not count as memory of
//! the repair.

use crate::cli_error::{CliError, at_path};
use crate::context::{Context, close};
use crate::dev::bench::pages::PatchTarget;
use crate::dev::bench::timings::{Timings, run_threads};
use crate::dev::bench::{second_process, volume::commit_patches};
use crate::dev::random::Xorshift;
use crate::dev::statistics::median;
use crate::dev::temporary_directories::{ScratchVolume, remove_tree};
use crate::help::examples;
use crate::input::common_flags::PARENT;
use crate::input::volume_path::VolumePath;
use memmap2::MmapMut;
use quorate::{PageId, Volume};
use rustix::fs::{FallocateFlags, Mode, OFlags};
use serde_json::json;
use std::os::fd::OwnedFd;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

/// Bytes of one call of a floor.
const CHUNK: usize = 1 << 20;
const HUGE_PAGE: usize = 2 << 20;
const POLL_INTERVAL: Duration = Duration::from_millis(5);
/// A device that has discarded nothing for this time has nothing left to discard.
const DISCARDS_QUIET: Duration = Duration::from_millis(500);
/// The longest time to wait for anything.
const TIMEOUT: Duration = Duration::from_secs(1800);
/// Time for the volume to finish the work that filling it has caused.
const SETTLE_TIME: Duration = Duration::from_secs(12);
const COMMIT_THREADS: u64 = 16;
/// The most pages that commits change.
const PAGES_MAX: u64 = 4096;

/// How the benchmark runs.
pub struct RepairPlan {
    /// MiB of log.
    pub mib: u64,
    pub rounds: u32,
    /// How long commits are measured, alone and beside a rebuild.
    pub commit_time: Duration,
}

/// The results of all rounds. Rates are in bytes per second.
#[derive(Default)]
struct Results {
    rebuild: Vec<f64>,
    /// The floors of it, with a buffer in a huge page and in ordinary pages.
    copy_huge: Vec<f64>,
    copy_ordinary: Vec<f64>,
    seconds_until_whole: Vec<f64>,
    scrub: Vec<f64>,
    read_huge: Vec<f64>,
    read_ordinary: Vec<f64>,
    p99_alone_us: Vec<f64>,
    p99_beside_us: Vec<f64>,
    commits_alone: Vec<f64>,
    commits_beside: Vec<f64>,
    /// For each of the two slots that are rebuilt beside commits.
    rebuild_beside: Vec<f64>,
    /// Bytes that the process needed more during repair than before it.
    memory: u64,
}

fn median_of(values: &[f64]) -> f64 {
    median(values.iter().copied())
}

/// The median of the ratios of each round.
fn median_ratio(a: &[f64], b: &[f64]) -> f64 {
    median(a.iter().zip(b).map(|(a, b)| a / b))
}

impl Results {
    fn print(&self, ctx: &Context, log_bytes: u64) -> Result<(), CliError> {
        if !ctx.json {
            return self.print_as_text(ctx);
        }
        let facts = json!({
            "log_bytes": log_bytes, "rounds": self.rebuild.len(),
            "rebuild_per_s": median_of(&self.rebuild), "floor_copy_per_s": median_of(&self.copy_huge),
            "rebuild_x": median_ratio(&self.rebuild, &self.copy_huge),
            "plain_copy_per_s": median_of(&self.copy_ordinary),
            "rebuild_plain_x": median_ratio(&self.rebuild, &self.copy_ordinary),
            "whole_after_s": median_of(&self.seconds_until_whole),
            "scrub_per_s": median_of(&self.scrub), "floor_read_per_s": median_of(&self.read_huge),
            "scrub_x": median_ratio(&self.scrub, &self.read_huge),
            "plain_read_per_s": median_of(&self.read_ordinary),
            "scrub_plain_x": median_ratio(&self.scrub, &self.read_ordinary),
            "commit_p99_us": median_of(&self.p99_alone_us), "commit_p99_beside_us": median_of(&self.p99_beside_us),
            "commit_p99_x": median_ratio(&self.p99_beside_us, &self.p99_alone_us),
            "commits_per_s": median_of(&self.commits_alone), "commits_beside_per_s": median_of(&self.commits_beside),
            "rebuild_beside_per_s": median_of(&self.rebuild_beside), "memory_bytes": self.memory,
        });
        ctx.print(facts, "")
    }

    fn print_as_text(&self, ctx: &Context) -> Result<(), CliError> {
        let mib = |values: &[f64]| median_of(values) / f64::from(1 << 20);
        let header = ["volume", "floor", "x", "small pages", "x"];
        let [a, b, c, d, e] = header;
        ctx.print_text(format_args!("{:<27}{a:>12}{b:>12}{c:>8}{d:>13}{e:>8}", "MiB per second"))?;
        let rates = |label: &str, volume: &[f64], huge: &[f64], ordinary: &[f64]| {
            let (huge_x, ordinary_x) = (median_ratio(volume, huge), median_ratio(volume, ordinary));
            let (volume, huge, ordinary) = (mib(volume), mib(huge), mib(ordinary));
            ctx.print_text(format_args!(
                "{label:<27}{volume:>12.0}{huge:>12.0}{huge_x:>8.2}{ordinary:>13.0}{ordinary_x:>8.2}"
            ))
        };
        rates("rebuild of two slots", &self.rebuild, &self.copy_huge, &self.copy_ordinary)?;
        rates("scrub of six slots", &self.scrub, &self.read_huge, &self.read_ordinary)?;
        ctx.print_text(format_args!("{:<27}{:>12.0}", "rebuild beside commits", mib(&self.rebuild_beside)))?;
        let [a, b, c] = ["in a rebuild", "alone", "x"];
        ctx.print_text(format_args!("{:<27}{a:>12}{b:>12}{c:>8}", "commits by 16 threads"))?;
        let commits = |label: &str, beside: &[f64], alone: &[f64]| {
            let (x, beside, alone) = (median_ratio(beside, alone), median_of(beside), median_of(alone));
            ctx.print_text(format_args!("{label:<27}{beside:>12.0}{alone:>12.0}{x:>8.2}"))
        };
        commits("p99 in us", &self.p99_beside_us, &self.p99_alone_us)?;
        commits("per second", &self.commits_beside, &self.commits_alone)?;
        let seconds = median_of(&self.seconds_until_whole);
        ctx.print_text(format_args!("{:<27}{seconds:>12.1} s", "all slots whole after"))?;
        let memory = self.memory as f64 / f64::from(1 << 20);
        ctx.print_text(format_args!("{:<27}{memory:>12.1} MiB", "memory of the repair"))
    }
}

/// Measure how fast a volume repairs itself
///
/// Measures the rebuild of a wiped disk, a scrub, and commits during a rebuild. Uses a temporary volume, which needs
/// eight times --gib across all disks.
#[derive(clap::Args)]
#[command(visible_alias = "repair")]
#[command(after_help = examples(&["quorate bench heal /disk-a,/disk-b,/disk-c"]))]
pub struct HealArguments {
    #[arg(value_name = "DIRECTORY", help = PARENT)]
    pub(super) under: VolumePath,
    /// GiB of log
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u64).range(1..=1024))]
    gib: u64,
    /// MiB of log, instead of --gib
    #[arg(long, hide = true, conflicts_with = "gib")]
    mib: Option<u64>,
    /// Number of rounds. The medians are printed
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..=99))]
    rounds: u32,
    /// How long sixteen threads commit in each round, once alone and once during a rebuild
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u64).range(1..=600))]
    seconds: u64,
}

pub fn run(ctx: &Context, arguments: HealArguments) -> Result<(), CliError> {
    let HealArguments { under, gib, mib, rounds, seconds } = arguments;
    let plan = RepairPlan { mib: mib.unwrap_or(gib << 10), rounds, commit_time: Duration::from_secs(seconds) };
    run_plan(ctx, &under, &plan)
}

/// Runs the benchmark in the directories `parents`.
fn run_plan(ctx: &Context, parents: &VolumePath, plan: &RepairPlan) -> Result<(), CliError> {
    let scratch = ScratchVolume::create(parents, "bench")?;
    close(Volume::create(scratch.path.0.clone(), &ctx.options)?);
    second_process::fill(ctx, &scratch.path, plan.mib)?;
    let buffer = |len, advice| {
        let buffer = MmapMut::map_anon(len).map_err(|e| CliError::new(format!("no memory for the benchmark: {e}")))?;
        // The advice fails on kernels without huge pages. The buffer can be used all the same.
        let _ = buffer.advise(advice);
        Ok::<_, CliError>(buffer)
    };
    let (results, log_bytes) = ctx.with_writer(&scratch.path, |volume| {
        let page_size = volume.health().page_size as usize;
        let pages = ((plan.mib << 20) / page_size as u64).min(PAGES_MAX);
        let pages: Vec<PageId> = (1..pages).map(PageId).collect();
        let mut bench = RepairBench {
            scratch: &scratch,
            target: PatchTarget { volume, pages: &pages, page_size },
            huge: buffer(HUGE_PAGE, memmap2::Advice::HugePage)?,
            ordinary: buffer(CHUNK, memmap2::Advice::NoHugePage)?,
            commit_time: plan.commit_time,
            results: Results::default(),
        };
        bench.measure(plan.rounds)?;
        Ok((bench.results, volume.health().tail.0))
    })?;
    results.print(ctx, log_bytes)
}

struct RepairBench<'a> {
    scratch: &'a ScratchVolume,
    target: PatchTarget<'a>,
    /// Buffers of the floors, in a huge page and in ordinary pages.
    huge: MmapMut,
    ordinary: MmapMut,
    commit_time: Duration,
    results: Results,
}

impl RepairBench<'_> {
    fn volume(&self) -> &Volume {
        self.target.volume
    }

    fn measure(&mut self, rounds: u32) -> Result<(), CliError> {
        std::thread::sleep(SETTLE_TIME);
        self.wait_until_whole()?;
        // The first write allocates the memory, so that it does not count as memory of the repair.
        self.huge.fill(1);
        self.ordinary.fill(1);
        let before = resident_bytes();
        let (is_over, peak) = (AtomicBool::new(false), AtomicU64::new(before));
        std::thread::scope(|scope| {
            scope.spawn(|| {
                while !is_over.load(Ordering::Relaxed) {
                    peak.fetch_max(resident_bytes(), Ordering::Relaxed);
                    std::thread::sleep(POLL_INTERVAL / 2);
                }
            });
            let result = (0..rounds).try_for_each(|_| self.measure_repair());
            is_over.store(true, Ordering::Relaxed);
            result
        })?;
        self.results.memory = peak.into_inner() - before;
        (0..rounds).try_for_each(|_| self.measure_commits())
    }

    /// One round without commits: a rebuild, a scrub, and their floors.
    fn measure_repair(&mut self) -> Result<(), CliError> {
        let log_bytes = self.volume().health().tail.0 as f64;
        let per_second = |bytes: f64, time: Duration| bytes / time.as_secs_f64();
        let [ordinary, huge] = [self.copy_floor(false)?, self.copy_floor(true)?];
        self.results.copy_ordinary.push(per_second(log_bytes, ordinary));
        self.results.copy_huge.push(per_second(log_bytes, huge));
        self.wipe_az()?;
        self.volume().pause_repair(false);
        let start = Instant::now();
        self.wait_until("the rebuild", || !self.is_az_incomplete())?;
        self.results.rebuild.push(per_second(log_bytes, start.elapsed()));
        self.wait_until_whole()?;
        self.results.seconds_until_whole.push(start.elapsed().as_secs_f64());

        let six_copies = 6.0 * log_bytes;
        let [ordinary, huge] = [self.read_floor(false)?, self.read_floor(true)?];
        self.results.read_ordinary.push(per_second(six_copies, ordinary));
        self.results.read_huge.push(per_second(six_copies, huge));
        let scrubs = self.volume().health().repair.scrubs;
        let start = Instant::now();
        self.volume().scrub();
        self.wait_until("the scrub", || self.volume().health().repair.scrubs > scrubs)?;
        self.results.scrub.push(per_second(six_copies, start.elapsed()));
        self.wait_until_whole()
    }

    /// One round of commits: alone, and then while AZ 0 is rebuilt.
    fn measure_commits(&mut self) -> Result<(), CliError> {
        let alone = self.commit()?;
        self.results.p99_alone_us.push(alone.quantile_us(0.99));
        self.results.commits_alone.push(alone.rate());
        self.wipe_az()?;
        let bytes_left = self.volume().health().repair.bytes_left;
        self.volume().pause_repair(false);
        let start = Instant::now();
        let beside = self.commit()?;
        let repaired = bytes_left.saturating_sub(self.volume().health().repair.bytes_left);
        if !self.is_az_incomplete() {
            return Err(CliError::new("the rebuild ended before the commits: use a higher --gib or fewer --seconds"));
        }
        self.results.rebuild_beside.push(repaired as f64 / 2.0 / start.elapsed().as_secs_f64());
        self.results.p99_beside_us.push(beside.quantile_us(0.99));
        self.results.commits_beside.push(beside.rate());
        self.wait_until_whole()
    }

    /// Sixteen threads, each of which commits one patch after the other.
    fn commit(&self) -> Result<Timings, CliError> {
        let mut timings = Timings::new()?;
        let (target, start) = (&self.target, Instant::now());
        let until = start + self.commit_time;
        run_threads(COMMIT_THREADS, &mut timings, |thread, timings| {
            commit_patches(target, &mut Xorshift::new(thread + 1), until, timings)
        })?;
        timings.elapsed = start.elapsed();
        Ok(timings)
    }

    fn wait_until_whole(&self) -> Result<(), CliError> {
        self.wait_until("the repair", || self.volume().wait_repaired(Duration::from_secs(1)))
    }

    fn wait_until(&self, what: &str, is_done: impl Fn() -> bool) -> Result<(), CliError> {
        let start = Instant::now();
        while !is_done() {
            if start.elapsed() > TIMEOUT {
                return Err(CliError::new(format!("{what} did not finish within 30 minutes: please report this")));
            }
            std::thread::sleep(POLL_INTERVAL);
        }
        Ok(())
    }

    /// Whether a slot of AZ 0 is unavailable or has gaps.
    fn is_az_incomplete(&self) -> bool {
        self.volume().health().slots.iter().take(2).any(|slot| slot.away.is_some() || !slot.gaps.is_empty())
    }

    /// Removes the slots of AZ 0, and waits until blank ones have rejoined. Repair stays paused, so that the caller can
    /// start the clock for both.
    fn wipe_az(&self) -> Result<(), CliError> {
        self.volume().pause_repair(true);
        for slot in &self.scratch.path.slots()[..2] {
            remove_tree(slot)?;
        }
        let has_rejoined = || {
            let slots = self.volume().health().slots;
            slots.iter().take(2).all(|slot| slot.away.is_none() && !slot.gaps.is_empty())
        };
        self.wait_until("the blank slots' rejoin", has_rejoined)?;
        self.wait_for_discards()
    }

    /// Waits until the disks have discarded the removed files, so that they do not do so during a measurement. ext4
    /// discards only after a sync, and in the background.
    fn wait_for_discards(&self) -> Result<(), CliError> {
        for dir in self.scratch.dirs() {
            let synced = std::fs::File::open(dir).and_then(|dir| Ok(rustix::fs::syncfs(&dir)?));
            synced.map_err(at_path(dir))?;
            let device = std::fs::metadata(dir).map_err(at_path(dir))?.dev();
            let (start, mut last_change, mut last_count) = (Instant::now(), Instant::now(), discards(device));
            while last_count.is_some() && last_change.elapsed() < DISCARDS_QUIET && start.elapsed() < TIMEOUT {
                std::thread::sleep(POLL_INTERVAL);
                let count = discards(device);
                if count != last_count {
                    (last_change, last_count) = (Instant::now(), count);
                }
            }
        }
        Ok(())
    }

    /// The segments of a slot, and how many bytes of each belong to the log.
    fn segments(&self, slot: usize) -> Result<Vec<(OwnedFd, u64)>, CliError> {
        let health = self.volume().health();
        let mut segments = Vec::new();
        for (i, begin) in (0..health.tail.0).step_by(health.pg_size as usize).enumerate() {
            let path = self.scratch.path.slots()[slot].join(format!("seg-{i:08x}"));
            segments.push((open_direct(&path, OFlags::RDONLY)?, (health.tail.0 - begin).min(health.pg_size)));
        }
        Ok(segments)
    }

    fn buffer(&mut self, huge: bool) -> &mut [u8] {
        if huge { &mut self.huge[..CHUNK] } else { &mut self.ordinary[..] }
    }

    /// The floor of a rebuild: copies slot 2 to two new files in AZ 0.
    fn copy_floor(&mut self, huge: bool) -> Result<Duration, CliError> {
        self.wait_for_discards()?;
        let segments = self.segments(2)?;
        // The volume leaves files alone whose names begin like those of its locks.
        let slot = self.scratch.path.slots()[0].clone();
        let paths = ["lock-floor-0", "lock-floor-1"].map(|name| slot.with_file_name(name));
        let copies = paths.iter().map(|path| open_direct(path, OFlags::RDWR | OFlags::CREATE));
        let copies = copies.collect::<Result<Vec<_>, CliError>>()?;
        let buffer = self.buffer(huge);
        let failed = |e: rustix::io::Errno| CliError::new(format!("the plain copy failed: {e}"));
        let start = Instant::now();
        let mut end = 0;
        for (segment, len) in &segments {
            for copy in &copies {
                match rustix::fs::fallocate(copy, FallocateFlags::empty(), end, *len) {
                    Ok(()) | Err(rustix::io::Errno::OPNOTSUPP) => (),
                    Err(e) => return Err(failed(e)),
                }
            }
            for offset in (0..*len).step_by(CHUNK) {
                // The last chunk may be short, because the space allocated ahead of the log may end in it.
                let count = rustix::io::pread(segment, &mut *buffer, offset).map_err(failed)?;
                for copy in &copies {
                    if rustix::io::pwrite(copy, &buffer[..count], end).map_err(failed)? != count {
                        return Err(CliError::new("the plain copy failed: a write was short; check for free space"));
                    }
                }
                end += count as u64;
            }
        }
        for copy in &copies {
            rustix::fs::fdatasync(copy).map_err(failed)?;
        }
        let elapsed = start.elapsed();
        for path in &paths {
            std::fs::remove_file(path).map_err(at_path(path))?;
        }
        Ok(elapsed)
    }

    /// The floor of a scrub: reads all six slots.
    fn read_floor(&mut self, huge: bool) -> Result<Duration, CliError> {
        let slots = (0..6).map(|slot| self.segments(slot)).collect::<Result<Vec<_>, CliError>>()?;
        let buffer = self.buffer(huge);
        let start = Instant::now();
        for (segment, len) in slots.iter().flatten() {
            for offset in (0..*len).step_by(CHUNK) {
                let read = rustix::io::pread(segment, &mut *buffer, offset);
                read.map_err(|e| CliError::new(format!("the plain read failed: {e}")))?;
            }
        }
        Ok(start.elapsed())
    }
}

/// The number of discards that a device has done; none if the kernel does not count them.
fn discards(device: u64) -> Option<u64> {
    let (major, minor) = (rustix::fs::major(device), rustix::fs::minor(device));
    let stat = std::fs::read_to_string(format!("/sys/dev/block/{major}:{minor}/stat")).ok()?;
    stat.split_whitespace().nth(11)?.parse().ok()
}

/// The resident memory of this process.
fn resident_bytes() -> u64 {
    let statm = std::fs::read_to_string("/proc/self/statm").unwrap_or_default();
    let pages: u64 = statm.split_whitespace().nth(1).and_then(|pages| pages.parse().ok()).unwrap_or(0);
    pages * rustix::param::page_size() as u64
}

/// Opens a file past the page cache, if its file system can do that.
fn open_direct(path: &Path, flags: OFlags) -> Result<OwnedFd, CliError> {
    let open = |flags| rustix::fs::open(path, flags | OFlags::CLOEXEC, Mode::from(0o600));
    let opened = open(flags | OFlags::DIRECT).or_else(|_| open(flags));
    opened.map_err(|e| CliError::new(format!("{}: {e}", path.display())))
}
