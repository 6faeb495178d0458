//! When a disk completes a request.

use std::io;
use std::str::FromStr;
use std::time::{Duration, Instant};

/// A longer request counts as several operations.
const OPERATION_BYTES: u32 = 256 << 10;
/// An idle disk saves up this much of its allowance.
const BURST: Duration = Duration::from_millis(20);

#[derive(Clone, Copy)]
pub enum Access {
    Read,
    Write,
    Flush,
}

pub struct Model {
    write_latency: Duration,
    read_latency: Duration,
    flush_latency: Duration,
    per_operation: Duration,
    per_megabyte: Duration,
    /// The disk stands for a perfect mirror of so many disks, which share the reads.
    mirrors: u32,
}

impl FromStr for Model {
    type Err = io::Error;

    fn from_str(text: &str) -> io::Result<Self> {
        let numbers: Result<Vec<u32>, _> = text.split_whitespace().map(str::parse).collect();
        let Ok(&[write, read, flush, operations @ (1..), megabytes @ (1..), mirrors @ (1..)]) = numbers.as_deref()
        else {
            return Err(io::Error::other(format!(
                "{text:?} is not WRITE_US READ_US FLUSH_US OPERATIONS MEGABYTES MIRRORS"
            )));
        };
        Ok(Self {
            write_latency: Duration::from_micros(write.into()),
            read_latency: Duration::from_micros(read.into()),
            flush_latency: Duration::from_micros(flush.into()),
            per_operation: Duration::from_secs(1) / operations,
            per_megabyte: Duration::from_secs(1) / megabytes,
            mirrors,
        })
    }
}

impl Model {
    /// Charges a request to a disk whose allowance is used up to `busy_until`, and returns when it completes.
    pub fn charge(&self, busy_until: &mut Instant, now: Instant, access: Access, bytes: u32) -> Instant {
        let (latency, disks) = match access {
            Access::Read => (self.read_latency, self.mirrors),
            Access::Write => (self.write_latency, 1),
            Access::Flush => (self.flush_latency, 1),
        };
        let cost = (self.per_operation * bytes.div_ceil(OPERATION_BYTES)).max(self.per_megabyte * bytes / 1_000_000);
        *busy_until = (now - BURST).max(*busy_until) + cost / disks;
        now.max(*busy_until) + latency
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The microseconds until a disk that has long been idle completes all requests.
    fn time_of(requests: usize, access: Access, bytes: u32) -> u128 {
        let model: Model = "700 500 900 1000 100 2".parse().unwrap();
        let mut busy_until = Instant::now();
        let now = busy_until + Duration::from_secs(60);
        let end = (0..requests).map(|_| model.charge(&mut busy_until, now, access, bytes)).max().unwrap();
        (end - now).as_micros()
    }

    #[test]
    fn a_short_burst_takes_only_the_latency() {
        assert_eq!(time_of(20, Access::Write, 512), 700);
        assert_eq!(time_of(20, Access::Read, 512), 500);
        assert_eq!(time_of(20, Access::Flush, 0), 900);
    }

    #[test]
    fn operations_and_bytes_are_limited_and_mirrors_share_reads() {
        assert_eq!(time_of(1020, Access::Write, 512), 1_000_700);
        assert_eq!(time_of(102, Access::Write, 1_000_000), 1_000_700);
        assert_eq!(time_of(2040, Access::Read, 512), 1_000_500);
    }

    #[test]
    fn a_malformed_model_is_refused() {
        for text in ["", "1 1 1 0 1 1", "1 1 1 1 1", "1 1 1 1 1 x"] {
            assert!(text.parse::<Model>().is_err(), "{text}");
        }
    }
}
