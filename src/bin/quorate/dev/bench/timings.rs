//! Times of operations: recorded one by one, summed up as quantiles, rates and processor time.

use crate::cli_error::CliError;
use hdrhistogram::Histogram;
use std::time::{Duration, Instant};

/// The longest operation that is told apart from longer ones.
const NANOS_MAX: u64 = 60_000_000_000;

/// The times of many operations of one kind.
#[derive(Clone)]
pub struct Timings {
    nanos: Histogram<u64>,
    pub operations: u64,
    /// How long the measurement took.
    pub elapsed: Duration,
    /// Processor time of the whole process during the measurement. It includes the kernel's workers for the process and
    /// the volume's background thread.
    pub cpu: Duration,
    /// The part of `elapsed`, and of `cpu`, that was spent on preparation.
    pub excluded: Duration,
    pub excluded_cpu: Duration,
}

impl Timings {
    pub fn new() -> Result<Timings, CliError> {
        let nanos = Histogram::new_with_bounds(1, NANOS_MAX, 3).map_err(CliError::new)?;
        let zero = Duration::ZERO;
        Ok(Timings { nanos, operations: 0, elapsed: zero, cpu: zero, excluded: zero, excluded_cpu: zero })
    }

    /// Adds an operation that has just ended.
    pub fn record(&mut self, start: Instant) {
        self.record_batch(start, 1);
    }

    /// Adds `count` operations that were timed together, and have just ended.
    pub fn record_batch(&mut self, start: Instant, count: u32) {
        self.nanos.saturating_record((start.elapsed() / count).as_nanos() as u64);
        self.operations += u64::from(count);
    }

    /// Adds the operations of another thread or round.
    pub fn add_operations(&mut self, other: &Timings) {
        self.operations += other.operations;
        // This cannot fail, because both histograms have the same bounds.
        let _ = self.nanos.add(&other.nanos);
    }

    /// A quantile in microseconds.
    pub fn quantile_us(&self, quantile: f64) -> f64 {
        self.nanos.value_at_quantile(quantile) as f64 / 1000.0
    }

    /// Processor time of one operation, in microseconds.
    pub fn cpu_us(&self) -> f64 {
        self.cpu.saturating_sub(self.excluded_cpu).as_secs_f64() * 1e6 / self.operations.max(1) as f64
    }

    /// Operations per second: a whole number unless there are few.
    pub fn rate(&self) -> f64 {
        let measured = self.elapsed.saturating_sub(self.excluded);
        let rate = self.operations as f64 / measured.as_secs_f64().max(1e-9);
        if rate < 10.0 { (rate * 1000.0).ceil() / 1000.0 } else { rate.round() }
    }
}

/// The processor time that this process has used so far.
pub fn process_cpu_time() -> Duration {
    let time = rustix::time::clock_gettime(rustix::time::ClockId::ProcessCPUTime);
    Duration::new(time.tv_sec as u64, time.tv_nsec as u32)
}

/// Runs `work` in `threads` threads, and adds the operations of all to `timings`.
pub fn run_threads(
    threads: u64,
    timings: &mut Timings,
    work: impl Fn(u64, &mut Timings) -> Result<(), CliError> + Sync,
) -> Result<(), CliError> {
    std::thread::scope(|scope| {
        let work = &work;
        let spawn = |thread| {
            scope.spawn(move || {
                let mut timings = Timings::new()?;
                work(thread, &mut timings).map(|()| timings)
            })
        };
        let handles: Vec<_> = (0..threads).map(spawn).collect();
        for handle in handles {
            timings.add_operations(&join(handle)?);
        }
        Ok(())
    })
}

/// Waits for a thread of the benchmark. A panic becomes an error.
pub fn join<T>(thread: std::thread::ScopedJoinHandle<'_, Result<T, CliError>>) -> Result<T, CliError> {
    thread.join().map_err(|_| CliError::new("a thread of the benchmark panicked: please report this"))?
}
