//! Samples of a volume under steady writes: how they are taken, judged, printed and plotted.

use crate::cli_error::{CliError, at_path};
use crate::context::Context;
use crate::dev::bench::plot::{self, Curve, Plot};
use crate::dev::bench::timings::Timings;
use crate::dev::statistics::median;
use crate::output::render;
use quorate::Health;
use serde_json::{Value, json};
use std::path::Path;
use std::time::{Duration, Instant};

/// In the long run the log may keep this many times the live data, so that three quarters of it are live.
const BOUND_PER_LIVE: f64 = 1.35;
/// The most space that a slot has allocated ahead of the log: 64 MiB, and what a writer leaves free for others.
const AHEAD: u64 = 66 << 20;
/// A sample may exceed its bound by this factor, because it is taken while the volume works.
const BOUND_TOLERANCE: f64 = 1.1;
/// The last quarter may exceed the second one by this factor.
const DRIFT_TOLERANCE: f64 = 1.3;
/// With fewer samples the quarters say nothing.
pub const SAMPLES_MIN: usize = 8;

/// The state of the volume at one moment. Sizes are in bytes.
pub struct ChurnSample {
    seconds: f64,
    allocated: u64,
    /// The volume's own estimate.
    live_estimate: u64,
    pinned: u64,
    reserve: u64,
    /// The space that all six slots take on their devices.
    device: u64,
    tail: u64,
    /// Bytes that were written into pages, from the start.
    user: u64,
    /// Since the previous sample, for each byte that was written into pages: bytes of log, and bytes that a slot wrote.
    log_per_user: f64,
    device_per_user: f64,
    user_per_second: f64,
    read_p50_us: f64,
    read_p99_us: f64,
}

impl ChurnSample {
    /// The limit of `allocated`.
    fn bound(&self, live: u64) -> f64 {
        live as f64 * BOUND_PER_LIVE + (self.pinned + self.reserve) as f64
    }

    /// The limit of `device`. The reserve counts again, because it also limits the space that is reclaimed but not yet
    /// punched.
    fn device_bound(&self) -> f64 {
        6.0 * (self.allocated + AHEAD + self.reserve) as f64
    }

    pub fn facts(&self, live: u64) -> Value {
        json!({
            "seconds": self.seconds, "allocated": self.allocated, "live": live, "live_told": self.live_estimate,
            "pinned": self.pinned, "reserve": self.reserve, "bound": self.bound(live) as u64,
            "device": self.device, "device_bound": self.device_bound() as u64, "tail": self.tail, "user": self.user,
            "user_per_s": self.user_per_second as u64,
            "log_per_user": self.log_per_user, "device_per_user": self.device_per_user,
            "read_p50_us": self.read_p50_us, "read_p99_us": self.read_p99_us,
        })
    }
}

/// Takes samples, and remembers the counters of the last one.
pub struct ChurnSampler {
    start: Instant,
    last: Instant,
    tail: u64,
    user: u64,
    written: u64,
}

fn bytes_written(health: &Health) -> u64 {
    health.slots.iter().map(|slot| slot.bytes_written).sum()
}

impl ChurnSampler {
    pub fn start(start: Instant, health: &Health) -> ChurnSampler {
        ChurnSampler { start, last: Instant::now(), tail: health.tail.0, user: 0, written: bytes_written(health) }
    }

    /// A sample waits for a write, too, because its ratios are relative to the bytes written.
    pub fn is_due(&self, interval: Duration, user: u64) -> bool {
        self.last.elapsed() >= interval && user > self.user
    }

    /// `user` is the number of bytes written into pages so far, and `reads` are the reads since the last sample.
    pub fn sample(&mut self, health: &Health, user: u64, reads: &Timings) -> ChurnSample {
        let (now, tail, written) = (Instant::now(), health.tail.0, bytes_written(health));
        let seconds = now.duration_since(self.last).as_secs_f64();
        let [log_bytes, user_bytes, slot_bytes] =
            [tail - self.tail, user - self.user, written - self.written].map(|bytes| bytes as f64);
        (self.last, self.tail, self.user, self.written) = (now, tail, user, written);
        let space = &health.space;
        ChurnSample {
            seconds: now.duration_since(self.start).as_secs_f64(),
            allocated: space.allocated,
            live_estimate: space.live,
            pinned: space.pinned,
            reserve: space.reserve,
            device: health.device_bytes,
            tail,
            user,
            log_per_user: log_bytes / user_bytes,
            device_per_user: slot_bytes / 6.0 / user_bytes,
            user_per_second: user_bytes / seconds,
            read_p50_us: reads.quantile_us(0.5),
            read_p99_us: reads.quantile_us(0.99),
        }
    }
}

/// How far the samples are from flat: each figure is compared with a limit.
#[derive(Debug, PartialEq)]
pub struct Flatness {
    /// The highest share of its bound that `allocated` had in the second half.
    allocated_by_bound: f64,
    /// The share of its bound that `device` had. It is the higher median of the last two quarters, and not the highest
    /// value, because a busy disk punches holes late.
    device_by_bound: f64,
    /// The median of the last quarter, relative to that of the second.
    allocated_drift: f64,
    log_per_user_drift: f64,
}

impl Flatness {
    pub fn of(samples: &[ChurnSample], live: u64) -> Flatness {
        let second_half = &samples[samples.len() / 2..];
        let allocated_by_bound = |s: &ChurnSample| s.allocated as f64 / s.bound(live);
        let device_by_bound = |s: &ChurnSample| s.device as f64 / s.device_bound();
        let drift = |figure: &dyn Fn(&ChurnSample) -> f64| {
            quarter_median(samples, 3, figure) / quarter_median(samples, 1, figure)
        };
        let device_medians = [2, 3].map(|quarter| quarter_median(samples, quarter, &device_by_bound));
        Flatness {
            allocated_by_bound: second_half.iter().map(allocated_by_bound).fold(0.0, f64::max),
            device_by_bound: device_medians.into_iter().fold(0.0, f64::max),
            allocated_drift: drift(&|s| s.allocated as f64),
            log_per_user_drift: drift(&|s| s.log_per_user),
        }
    }

    /// The limits that the samples exceed. A figure that is not a number exceeds its limit, too.
    pub fn exceeded_limits(&self) -> Vec<String> {
        let figures = [
            ("allocated space, relative to its bound", self.allocated_by_bound, BOUND_TOLERANCE),
            ("space on the devices, relative to its bound", self.device_by_bound, BOUND_TOLERANCE),
            ("allocated space, last quarter relative to the second", self.allocated_drift, DRIFT_TOLERANCE),
            ("log per user byte, last quarter relative to the second", self.log_per_user_drift, DRIFT_TOLERANCE),
        ];
        let is_exceeded =
            |(_, value, limit): &(&str, f64, f64)| !matches!(value.partial_cmp(limit), Some(order) if order.is_le());
        let exceeded = figures.into_iter().filter(is_exceeded);
        exceeded.map(|(what, value, limit)| format!("{what}, is {value:.2}, but the limit is {limit}")).collect()
    }
}

/// The median of a quarter of the samples, counted from 0.
fn quarter_median(samples: &[ChurnSample], quarter: usize, figure: &dyn Fn(&ChurnSample) -> f64) -> f64 {
    let (from, to) = (samples.len() * quarter / 4, samples.len() * (quarter + 1) / 4);
    median(samples[from..to].iter().map(figure))
}

/// Prints the medians of each quarter, and a summary.
pub fn print(ctx: &Context, samples: &[ChurnSample], flatness: &Flatness, live: u64) -> Result<(), CliError> {
    let (seconds, user) = samples.last().map_or((0.0, 0), |last| (last.seconds, last.user));
    let Flatness { allocated_by_bound, device_by_bound, allocated_drift, log_per_user_drift } = flatness;
    if ctx.json {
        let facts = json!({
            "flat": flatness.exceeded_limits().is_empty(), "seconds": seconds, "user": user, "live": live,
            "allocated_by_bound": allocated_by_bound, "device_by_bound": device_by_bound,
            "allocated_x": allocated_drift, "log_per_user_x": log_per_user_drift,
        });
        return ctx.print(facts, "");
    }
    let [a, b, c, d, e, f, g, h] = ["allocated", "bound", "device", "MB/s", "log x", "slots x", "read p50", "p99 us"];
    ctx.print_text(format_args!("{:<10}{a:>12}{b:>12}{c:>12}{d:>8}{e:>8}{f:>9}{g:>10}{h:>9}", "quarter"))?;
    for quarter in 0..4 {
        let median = |figure: &dyn Fn(&ChurnSample) -> f64| quarter_median(samples, quarter, figure);
        let bytes = |figure: &dyn Fn(&ChurnSample) -> f64| render::bytes(median(figure) as u64);
        ctx.print_text(format_args!(
            "{:<10}{:>12}{:>12}{:>12}{:>8.1}{:>8.2}{:>9.2}{:>10.0}{:>9.0}",
            quarter + 1,
            bytes(&|s| s.allocated as f64),
            bytes(&|s| s.bound(live)),
            bytes(&|s| s.device as f64),
            median(&|s| s.user_per_second / 1e6),
            median(&|s| s.log_per_user),
            median(&|s| s.device_per_user),
            median(&|s| s.read_p50_us),
            median(&|s| s.read_p99_us),
        ))?;
    }
    let (written, live) = (render::bytes(user), render::bytes(live));
    ctx.print_text(format_args!("{written} written to {live} of live pages in {seconds:.0} s"))?;
    ctx.print_text(format_args!(
        "relative to its bound, in the second half: allocated {allocated_by_bound:.2}, devices {device_by_bound:.2}"
    ))?;
    ctx.print_text(format_args!(
        "last quarter relative to the second: allocated {allocated_drift:.2}, log per user byte {log_per_user_drift:.2}"
    ))
}

/// Draws the samples over time.
pub fn write_svg(path: &Path, samples: &[ChurnSample], live: u64) -> Result<(), CliError> {
    let line = |name, is_bound, figure: &dyn Fn(&ChurnSample) -> f64| Curve {
        name,
        values: samples.iter().map(figure).collect(),
        is_bound,
    };
    let mb = |bytes: f64| bytes / 1e6;
    let plots = [
        Plot {
            title: "log kept on each slot, MB",
            lines: vec![
                line("allocated", false, &|s| mb(s.allocated as f64)),
                line("1.35 live + pinned + reserve", true, &|s| mb(s.bound(live))),
                line("live", true, &|_| mb(live as f64)),
                line("live, as estimated", false, &|s| mb(s.live_estimate as f64)),
                line("on the device", false, &|s| mb(s.device as f64 / 6.0)),
            ],
        },
        Plot {
            title: "bytes written for each byte that users write",
            lines: vec![
                line("to the log", false, &|s| s.log_per_user),
                line("to each device", false, &|s| s.device_per_user),
            ],
        },
        Plot {
            title: "reads of cold pages during the writes, ms",
            lines: vec![
                line("p50", false, &|s| s.read_p50_us / 1000.0),
                line("p99", false, &|s| s.read_p99_us / 1000.0),
            ],
        },
    ];
    let times: Vec<f64> = samples.iter().map(|s| s.seconds).collect();
    let title = format!("quorate bench churn, {} live", render::bytes(live));
    plot::render(&title, &times, &plots).and_then(|svg| std::fs::write(path, svg)).map_err(at_path(path))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Forty samples with a bound of 200 bytes for 100 live ones. `figures` gives `allocated` and `log_per_user`.
    fn samples(figures: impl Fn(usize) -> (u64, f64)) -> Vec<ChurnSample> {
        let sample = |i| {
            let (allocated, log_per_user) = figures(i);
            ChurnSample {
                seconds: i as f64,
                allocated,
                live_estimate: 100,
                pinned: 10,
                reserve: 55,
                device: 0,
                tail: 0,
                user: 0,
                log_per_user,
                device_per_user: 0.0,
                user_per_second: 0.0,
                read_p50_us: 0.0,
                read_p99_us: 0.0,
            }
        };
        (0..40).map(sample).collect()
    }

    fn exceeded(figures: impl Fn(usize) -> (u64, f64)) -> usize {
        Flatness::of(&samples(figures), 100).exceeded_limits().len()
    }

    #[test]
    fn growth_and_drift_exceed_the_limits() {
        assert_eq!(exceeded(|_| (200, 1.5)), 0);
        assert_eq!(exceeded(|i| (if i < 20 { 500 } else { 215 }, 1.5)), 0, "the bound applies to the second half only");
        assert_eq!(exceeded(|i| (if i == 30 { 230 } else { 200 }, 1.5)), 1, "one sample above the bound is enough");
        assert_eq!(exceeded(|i| (100 + 3 * i as u64, 1.5)), 1, "it grows, although it stays below the bound");
        assert_eq!(exceeded(|i| (200, 1.0 + i as f64 / 20.0)), 1);
        assert_eq!(exceeded(|_| (200, f64::NAN)), 1, "nothing was written");
    }

    #[test]
    fn devices_may_exceed_their_bound_only_for_a_while() {
        let with_device = |device: u64, from: usize| {
            let mut samples = samples(|_| (200, 1.5));
            samples[from..from + 6].iter_mut().for_each(|s| s.device = device);
            Flatness::of(&samples, 100).exceeded_limits()
        };
        let bound = 6 * (200 + AHEAD + 55);
        assert_eq!(with_device(bound, 30), Vec::<String>::new());
        assert_eq!(with_device(bound * 3, 10), Vec::<String>::new(), "the first half does not count");
        assert_eq!(with_device(bound * 6 / 5, 27), Vec::<String>::new(), "less than half a quarter");
        assert_eq!(with_device(bound * 6 / 5, 30).len(), 1);
    }
}
