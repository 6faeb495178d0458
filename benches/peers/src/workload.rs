//! The workloads of `benches/library.py`. Each goes on where its last slice has ended.

use crate::group::Group;
use crate::peer::{Kind, PAGE, Peer, SMALL, SMALL_BYTES, Setup, key};
use crate::pool::Pool;
use crate::random::Random;
use crate::sustained::{self, ENTRY_IN_LEAF};
use crate::work::{CHANGES, IN_FLIGHT, PUT, Took, pipelined, threads};
use crate::ycsb::{self, Mix, Operation, Records};
use anyhow::{Result, ensure};
use std::collections::BTreeMap;
use std::hint::black_box;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

const THREADS: u64 = 16;
/// The bytes of keys and values in a transaction of [`Session::age`], for an engine with write buffers.
const AGING_BATCH: u64 = 64 << 10;
/// The number of transactions of [`CHANGES`] entries in which [`Session::age`] scatters a B-tree's free pages.
const AGING_COMMITS: u64 = 400;

/// README.md describes them.
#[derive(clap::ValueEnum, Clone, Copy, PartialEq, Eq, Debug)]
pub enum Workload {
    Lone,
    Threads,
    InFlight,
    Overwrites,
    Inserts,
    LargeValues,
    Expiry,
    Load,
    YcsbA,
    YcsbB,
    YcsbC,
    YcsbD,
    YcsbE,
    YcsbF,
}

impl Workload {
    fn mix(self) -> Option<Mix> {
        match self {
            Workload::YcsbA => Some(ycsb::A),
            Workload::YcsbB => Some(ycsb::B),
            Workload::YcsbC => Some(ycsb::C),
            Workload::YcsbD => Some(ycsb::D),
            Workload::YcsbE => Some(ycsb::E),
            Workload::YcsbF => Some(ycsb::F),
            _ => None,
        }
    }

    fn value_bytes(self) -> usize {
        match self {
            Workload::LargeValues => PAGE,
            _ if self.mix().is_some() => ycsb::VALUE_BYTES,
            _ => SMALL_BYTES,
        }
    }
}

/// An open engine, with the table of a workload.
pub struct Session<'a> {
    pub peer: Box<dyn Peer>,
    kind: &'a Kind,
    pool: &'a Pool,
    workload: Workload,
    entries: u64,
    /// The table has the keys whose numbers lie from `first` to before `end`.
    first: AtomicU64,
    end: AtomicU64,
    records: Records,
    slices: u64,
}

impl<'a> Session<'a> {
    pub fn open(kind: &'a Kind, setup: &Setup, pool: &'a Pool, workload: Workload, entries: u64) -> Result<Self> {
        ensure!(entries >= CHANGES as u64, "the table needs at least {CHANGES} entries");
        let is_large = matches!(workload, Workload::Inserts | Workload::Expiry);
        let cache = if is_large { entries * ENTRY_IN_LEAF / 10 } else { setup.cache };
        let has_large_values = workload == Workload::LargeValues;
        let peer = (kind.open)(&Setup { cache, has_large_values, ..setup.clone() })?;
        let end = if workload == Workload::Load { SMALL } else { SMALL + entries };
        let bytes = workload.value_bytes();
        if workload != Workload::Load {
            if bytes == SMALL_BYTES {
                sustained::prepare(&*peer, pool, entries, is_large)?;
            } else {
                let all: Vec<_> = (SMALL..end).map(|number| (number, pool.value(number, bytes))).collect();
                all.chunks((1 << 20) / bytes).try_for_each(|some| peer.commit_batch(some))?;
                peer.merge()?;
            }
        }
        Ok(Session {
            peer,
            kind,
            pool,
            workload,
            entries,
            first: AtomicU64::new(SMALL),
            end: AtomicU64::new(end),
            records: Records::new(SMALL, entries),
            slices: 0,
        })
    }

    /// Overwrites random entries, to bring the engine into its steady state. With `bytes` for several write buffers,
    /// RocksDB has full logs to recycle, LSM trees compact, and quorate cleans its log. A B-tree has no such work, but
    /// is faster as long as its free pages are adjacent.
    pub fn age(&self, bytes: u64) -> Result<()> {
        let first = self.first.load(Ordering::Relaxed);
        let entries = self.end.load(Ordering::Relaxed) - first;
        ensure!(entries > 0, "an empty table cannot be aged");
        let entry_bytes = (key(first).len() + self.workload.value_bytes()) as u64;
        let (transactions, changes) = if self.kind.settles {
            (bytes.div_ceil(AGING_BATCH), AGING_BATCH.div_ceil(entry_bytes))
        } else {
            (AGING_COMMITS.min(bytes / AGING_BATCH), CHANGES as u64)
        };
        let mut random = Random::new(0);
        (0..transactions).try_for_each(|_| {
            let batch = Vec::from_iter((0..changes).map(|_| (first + random.below(entries), self.value(&mut random))));
            self.peer.commit_batch(&batch)
        })
    }

    /// Returns the number of operations, and the [histogram](Took::histogram) of their durations. A load ignores `time`, and
    /// counts its entries.
    pub fn run(&mut self, time: Duration) -> Result<(usize, BTreeMap<u32, u64>)> {
        self.slices += 1;
        if self.workload == Workload::Load {
            let numbers = Vec::from_iter((0..self.entries).map(|_| self.new_number()));
            self.peer.load(&numbers, self.pool)?;
            return Ok((numbers.len(), BTreeMap::new()));
        }
        let took = self.operate(time)?;
        Ok((took.count(), took.histogram()))
    }

    fn operate(&self, time: Duration) -> Result<Took> {
        let peer = &*self.peer;
        let seed = self.slices;
        let group = Group::gathering(peer);
        let commit =
            |(number, value)| if self.kind.groups { peer.commit(number, value) } else { group.commit(number, value) };
        let new_entry = |random: &mut Random| (self.new_number(), self.value(random));
        let old_entry = |random: &mut Random| (SMALL + random.below(self.entries), self.value(random));
        match self.workload {
            Workload::Lone => threads(1, time, seed, |random| peer.commit(old_entry(random).0, self.value(random))),
            Workload::Threads => threads(THREADS, time, seed, |random| commit(old_entry(random))),
            Workload::InFlight if self.kind.groups => {
                pipelined(peer, time, seed, old_entry)?.ok_or_else(|| anyhow::anyhow!("the engine has no tickets"))
            }
            Workload::InFlight => threads(IN_FLIGHT, time, seed, |random| commit(old_entry(random))),
            Workload::Overwrites => {
                threads(1, time, seed, |random| peer.commit_batch(&[(); CHANGES].map(|()| old_entry(random))))
            }
            Workload::Inserts => {
                threads(1, time, seed, |random| peer.commit_batch(&[(); CHANGES].map(|()| new_entry(random))))
            }
            Workload::LargeValues => {
                threads(1, time, seed, |random| peer.commit_batch(&[(); PUT as usize].map(|()| old_entry(random))))
            }
            Workload::Expiry => threads(1, time, seed, |random| {
                let oldest = [(); CHANGES].map(|()| self.first.fetch_add(1, Ordering::Relaxed));
                peer.commit_changes(&[(); CHANGES].map(|()| new_entry(random)), &oldest)
            }),
            other => {
                let mix = other.mix().ok_or_else(|| anyhow::anyhow!("{other:?} has no slices"))?;
                threads(THREADS, time, seed, |random| {
                    let see = &mut |value: &[u8]| _ = black_box(value[value.len() - 1]);
                    match mix.draw(random) {
                        Operation::Read => peer.get(self.records.popular(random), see),
                        Operation::ReadLatest => peer.get(self.records.recent(random), see),
                        Operation::Update => commit((self.records.popular(random), self.value(random))),
                        Operation::Insert => {
                            let entry = new_entry(random);
                            commit(entry).map(|()| self.records.add(entry.0))
                        }
                        Operation::Scan => peer.range(self.records.popular(random), ycsb::scan_len(random), see),
                        Operation::ReadModifyWrite => {
                            let number = self.records.popular(random);
                            peer.get(number, see)?;
                            commit((number, self.value(random)))
                        }
                    }
                })
            }
        }
    }

    fn new_number(&self) -> u64 {
        self.end.fetch_add(1, Ordering::Relaxed)
    }

    fn value(&self, random: &mut Random) -> &'a [u8] {
        self.pool.value(random.next(), self.workload.value_bytes())
    }

    /// Fails unless the table has as many entries as the workload must have left. Returns their number.
    pub fn check(&self) -> Result<u64> {
        let expected = self.end.load(Ordering::Relaxed) - self.first.load(Ordering::Relaxed);
        let mut found = 0;
        self.peer.scan(&mut |_, value| found += u64::from(value.len() == self.workload.value_bytes()))?;
        ensure!(found == expected, "the table has {found} entries, and should have {expected}");
        Ok(found)
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a test")]
mod tests {
    use super::*;
    use crate::{peers, place};
    use clap::ValueEnum;

    #[test]
    fn each_workload_leaves_the_entries_that_it_counts() {
        let pool = Pool::new();
        let under =
            [0, 1, 2].map(|az| std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("target/az-{az}")));
        under.iter().try_for_each(std::fs::create_dir_all).unwrap();
        for workload in Workload::value_variants() {
            for name in ["quorate", "fjall", "redb"] {
                let place = place::Place::make(&under, name).unwrap();
                let setup = Setup { is_tuned: true, ..Setup::new(&place.dirs) };
                let mut session = Session::open(peers::find(name).unwrap(), &setup, &pool, *workload, 200).unwrap();
                assert_eq!(session.age(1 << 20).is_ok(), *workload != Workload::Load, "{name}, {workload:?}");
                assert!(session.run(Duration::from_millis(200)).unwrap().0 > 0, "{name}, {workload:?}");
                assert!(session.check().unwrap() >= 200, "{name}, {workload:?}");
                session.peer.close().unwrap();
            }
        }
    }
}
