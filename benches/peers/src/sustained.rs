//! Commits for so long that an engine must merge, compact and reclaim as fast as it writes.

use crate::group::Group;
use crate::peer::{Kind, Peer, SMALL, SMALL_BYTES, SMALL_KEYS, Setup, key};
use crate::pool::Pool;
use crate::random::Random;
use crate::work::{CHANGES, IN_FLIGHT, Plan, Took, insert_all, pipelined, scan, threads};
use anyhow::{Context, Result};
use std::time::Duration;

/// The ways to commit.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Load {
    /// 16 threads insert new keys.
    Threads,
    /// 64 inserts of new keys are in flight.
    InFlight,
    /// Transactions overwrite a table that fits into the cache.
    Cached,
    /// Transactions insert new keys into a table of ten times the cache.
    Large,
}

/// The workloads by their names.
pub const LOADS: [(&str, Load); 4] = [
    ("sustained_16", Load::Threads),
    ("sustained_64", Load::InFlight),
    ("sustained_cached", Load::Cached),
    ("sustained_large", Load::Large),
];

/// Entries of the table that is overwritten, unless the large table has fewer.
const CACHED: u64 = 300_000;
/// Bytes that an entry takes in leaves that are 50 to 100 % full.
pub const ENTRY_IN_LEAF: u64 = 168;
/// Neighbouring entries of the large table whose leaves are about equally full.
const STRETCH: usize = 1024;

/// The ways to have 64 commits in flight.
#[derive(Clone, Copy)]
enum Flight {
    Tickets,
    Threads,
    Grouped,
}

/// One run of one engine.
pub struct Run<'a> {
    pub kind: &'a Kind,
    pub plan: &'a Plan,
    pub pool: &'a Pool,
    pub seed: u64,
    pub load: Load,
}

impl<'a> Run<'a> {
    /// Returns the metrics of the last three quarters of the run.
    pub fn measure(&self, setup: &Setup) -> Result<Vec<(&'static str, f64)>> {
        let cache = if self.load == Load::Large { self.entries() * ENTRY_IN_LEAF / 10 } else { setup.cache };
        let peer = (self.kind.open)(&Setup { cache, ..setup.clone() })?;
        prepare(&*peer, self.pool, self.entries(), self.load == Load::Large)?;
        let quarter = self.plan.sustained_time / 4;
        let flight = self.warm_up(&*peer, quarter)?;
        let before = peer.log_bytes();
        let took = self.commit(&*peer, flight, 3 * quarter, 0)?;
        let logged = before.zip(peer.log_bytes()).map(|(from, to)| to - from);
        peer.close()?;
        let inserts = took.count() * if matches!(self.load, Load::Cached | Load::Large) { CHANGES } else { 1 };
        let mut metrics = vec![("", took.rate()), ("p99", took.us(0.99) / 1e3), ("longest", took.us(1.0) / 1e3)];
        metrics.extend(logged.map(|bytes| ("log", bytes as f64 / inserts as f64)));
        Ok(metrics)
    }

    /// The entries with which the table begins.
    fn entries(&self) -> u64 {
        match self.load {
            Load::Threads | Load::InFlight => SMALL_KEYS,
            Load::Cached => CACHED.min(self.plan.sustained_entries),
            Load::Large => self.plan.sustained_entries,
        }
    }

    /// Runs the time that is left out. An engine without tickets tries both ways with 64 threads in it, and goes on with
    /// the faster one.
    fn warm_up(&self, peer: &dyn Peer, time: Duration) -> Result<Flight> {
        if self.load != Load::InFlight {
            return self.commit(peer, Flight::Threads, time, 1).map(|_| Flight::Threads);
        }
        if pipelined(peer, time, self.seed(1), |random| self.entry(random))?.is_some() {
            return Ok(Flight::Tickets);
        }
        let alone = self.commit(peer, Flight::Threads, time / 2, 1)?.rate();
        let grouped = self.commit(peer, Flight::Grouped, time / 2, 2)?.rate();
        Ok(if grouped > alone { Flight::Grouped } else { Flight::Threads })
    }

    /// Each part of a run has its own seed, so that it does not repeat the keys of another.
    fn seed(&self, part: u64) -> u64 {
        self.seed * 3 + part
    }

    fn entry(&self, random: &mut Random) -> (u64, &'a [u8]) {
        let keys = if self.load == Load::Cached { self.entries() } else { 1 << 40 };
        (SMALL + random.below(keys), self.pool.value(random.next(), SMALL_BYTES))
    }

    fn commit(&self, peer: &dyn Peer, flight: Flight, time: Duration, part: u64) -> Result<Took> {
        let seed = self.seed(part);
        let insert = |random: &mut Random| {
            let (key, value) = self.entry(random);
            peer.commit(key, value)
        };
        match (self.load, flight) {
            (Load::Threads, _) => threads(16, time, seed, insert),
            (Load::InFlight, Flight::Threads) => threads(IN_FLIGHT, time, seed, insert),
            (Load::InFlight, Flight::Tickets) => {
                pipelined(peer, time, seed, |random| self.entry(random))?.context("the engine has no tickets")
            }
            (Load::InFlight, Flight::Grouped) => {
                let group = Group::new(peer);
                threads(IN_FLIGHT, time, seed, |random| {
                    let (key, value) = self.entry(random);
                    group.commit(key, value)
                })
            }
            (Load::Cached | Load::Large, _) => {
                threads(1, time, seed, |random| peer.commit_batch(&[(); CHANGES].map(|()| self.entry(random))))
            }
        }
    }
}

/// Makes a table of small values, leaves no merge to do, and fills the cache.
pub fn prepare(peer: &dyn Peer, pool: &Pool, entries: u64, is_uneven: bool) -> Result<()> {
    let mut numbers = Vec::from_iter(SMALL..SMALL + entries);
    numbers.sort_by_cached_key(|number| key(*number));
    let (loaded, inserted) = if is_uneven { uneven(&numbers) } else { (numbers, Vec::new()) };
    peer.load(&loaded, pool)?;
    insert_all(peer, pool, &inserted)?;
    peer.merge()?;
    scan(peer, entries).map(drop)
}

/// Divides sorted entries into those to load and those to insert afterwards. A load fills all leaves equally, so they
/// would all split at the same time, or none in a whole run. The inserts let each stretch grow by a factor between one
/// and two, which leaves it at its own point between two splits.
fn uneven(sorted: &[u64]) -> (Vec<u64>, Vec<u64>) {
    let mut random = Random::new(7);
    let mut share = move || random.below(1 << 20) as f64 / f64::from(1 << 20);
    let mut loaded = Vec::new();
    let mut inserted = Vec::new();
    for stretch in sorted.chunks(STRETCH) {
        let loaded_share = 0.5f64.powf(share());
        for number in stretch {
            if share() < loaded_share { &mut loaded } else { &mut inserted }.push(*number);
        }
    }
    (loaded, inserted)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stretches_grow_by_all_factors_from_one_to_two() {
        let all = Vec::from_iter(0..100 * STRETCH as u64);
        let (loaded, inserted) = uneven(&all);
        assert_eq!(loaded.len() + inserted.len(), all.len());
        let stretches = loaded.chunk_by(|a, b| a / STRETCH as u64 == b / STRETCH as u64);
        let factors: Vec<f64> = stretches.map(|loaded| STRETCH as f64 / loaded.len() as f64).collect();
        for from in [1.0, 1.25, 1.5, 1.75] {
            assert!(factors.iter().filter(|factor| (from..from + 0.25).contains(*factor)).count() >= 10, "{from}");
        }
    }
}
