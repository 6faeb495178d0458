//! The operations and keys of the six core workloads of YCSB, the Yahoo! Cloud Serving Benchmark.

use crate::random::Random;
use parking_lot::RwLock;

/// YCSB's records have ten fields of 100 bytes. Here they are one value.
pub const VALUE_BYTES: usize = 1000;
const SCAN_MAX: u64 = 100;
/// The record of rank `n` is chosen in proportion to `1 / n^SKEW`.
const SKEW: f64 = 0.99;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Operation {
    Read,
    ReadLatest,
    Update,
    Insert,
    Scan,
    ReadModifyWrite,
}

/// An operation, its percentage, and the operation that makes up the rest.
#[derive(Clone, Copy)]
pub struct Mix(Operation, u64, Operation);

pub const A: Mix = Mix(Operation::Read, 50, Operation::Update);
pub const B: Mix = Mix(Operation::Read, 95, Operation::Update);
pub const C: Mix = Mix(Operation::Read, 100, Operation::Read);
pub const D: Mix = Mix(Operation::ReadLatest, 95, Operation::Insert);
pub const E: Mix = Mix(Operation::Scan, 95, Operation::Insert);
pub const F: Mix = Mix(Operation::Read, 50, Operation::ReadModifyWrite);

impl Mix {
    pub fn draw(self, random: &mut Random) -> Operation {
        if random.below(100) < self.1 { self.0 } else { self.2 }
    }
}

pub fn scan_len(random: &mut Random) -> usize {
    1 + random.below(SCAN_MAX) as usize
}

/// Chooses records by the numbers of their keys. Keys are hashes of these numbers, so popular ones are scattered.
pub struct Records {
    first: u64,
    /// For each rank, the sum of the weights up to it.
    weights: Vec<f64>,
    /// The records whose inserts were acknowledged, oldest first.
    inserted: RwLock<Vec<u64>>,
}

impl Records {
    /// The table begins with `count` records, from the number `first` on.
    pub fn new(first: u64, count: u64) -> Records {
        let mut sum = 0.0;
        let mut weights = Vec::new();
        for rank in 1..=count {
            sum += (rank as f64).powf(-SKEW);
            weights.push(sum);
        }
        Records { first, weights, inserted: RwLock::default() }
    }

    fn rank(&self, random: &mut Random) -> usize {
        let share = (random.next() >> 11) as f64 / (1_u64 << 53) as f64;
        let drawn = share * self.weights[self.weights.len() - 1];
        self.weights.partition_point(|sum| *sum < drawn)
    }

    /// One of the first records, by Zipf's law.
    pub fn popular(&self, random: &mut Random) -> u64 {
        self.first + self.rank(random) as u64
    }

    /// The same with the newest record as the most popular.
    pub fn recent(&self, random: &mut Random) -> u64 {
        let inserted = self.inserted.read();
        let position = self.weights.len() + inserted.len() - 1 - self.rank(random);
        match position.checked_sub(self.weights.len()) {
            Some(later) => inserted[later],
            None => self.first + position as u64,
        }
    }

    pub fn add(&self, number: u64) {
        self.inserted.write().push(number);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_rank_is_twice_as_popular_as_the_second() {
        let records = Records::new(1000, 100);
        records.add(7);
        let mut random = Random::new(1);
        let mut count = |draw: fn(&Records, &mut Random) -> u64, number| {
            (0..100_000).filter(|_| draw(&records, &mut random) == number).count() as f64
        };
        assert!((1.9..2.1).contains(&(count(Records::popular, 1000) / count(Records::popular, 1001))));
        assert!((1.9..2.1).contains(&(count(Records::recent, 7) / count(Records::recent, 1099))));
    }
}
