//! The model of a disk with a volatile write cache: which writes a power cut leaves. Pure.

use super::image::{Piece, SECTOR};
use crate::common::Random;

/// The disks and the workload tell these in one order. An end names its begin by the place in that order.
#[derive(Clone, Debug)]
pub enum Event {
    Write {
        disk: usize,
        pieces: Vec<Piece>,
    },
    Written(usize),
    Flush {
        disk: usize,
    },
    Flushed(usize),
    /// A client was told that its first `commits` commits are durable.
    Acknowledged {
        client: usize,
        commits: u64,
    },
}

/// The chances in eight that a write which is not durable is missing, and that it is torn. Otherwise it is there.
#[derive(Clone, Copy, Debug)]
pub struct Odds {
    pub missing: u64,
    pub torn: u64,
}

impl Odds {
    pub const ALL_MISSING: Odds = Odds { missing: 8, torn: 0 };
}

/// The remains of the writes to one disk.
#[derive(Default)]
pub struct Remains {
    /// In the order in which they reach the medium.
    pub pieces: Vec<Piece>,
    pub missing: u64,
    pub torn: u64,
}

/// The writes to a disk: the durable ones in the order of their ends, and the others.
///
/// A write is durable if a flush of its disk began after the write had ended, and that flush has ended.
fn sort_writes(events: &[Event], of: usize) -> (Vec<usize>, Vec<usize>) {
    let is_write = |at: usize| matches!(events[at], Event::Write { disk, .. } if disk == of);
    let flush_begin = |event: &Event| match *event {
        Event::Flushed(begin) if matches!(events[begin], Event::Flush { disk } if disk == of) => Some(begin),
        _ => None,
    };
    let write_begin = |event: &Event| match *event {
        Event::Written(begin) if is_write(begin) => Some(begin),
        _ => None,
    };
    let last_flush = events.iter().filter_map(flush_begin).max().unwrap_or(0);
    let durable: Vec<usize> = events[..last_flush].iter().filter_map(write_begin).collect();
    let mut is_durable = vec![false; events.len()];
    durable.iter().for_each(|at| is_durable[*at] = true);
    (durable, (0..events.len()).filter(|at| is_write(*at) && !is_durable[*at]).collect())
}

/// The number of writes to a disk that are not durable after these events.
pub fn at_risk(events: &[Event], disk: usize) -> usize {
    sort_writes(events, disk).1.len()
}

/// The remains on a disk if the power fails after the last of these events.
pub fn remains(events: &[Event], disk: usize, odds: Odds, seed: u64) -> Remains {
    let pieces = |at: usize| match &events[at] {
        Event::Write { pieces, .. } => pieces,
        other => panic!("{other:?} is no write"),
    };
    let mut random = Random::new(seed);
    let (durable, mut others) = sort_writes(events, disk);
    let mut left = Remains { pieces: durable.into_iter().flat_map(pieces).cloned().collect(), ..Remains::default() };
    while !others.is_empty() {
        let write = pieces(others.swap_remove(random.below(others.len() as u64) as usize));
        let fate = random.below(8);
        if fate < odds.missing {
            left.missing += 1;
        } else if fate < odds.missing + odds.torn {
            left.torn += 1;
            // Few sectors stay, or nearly all.
            let share = [1, 8, 15][random.below(3) as usize];
            for (at, bytes) in write {
                let sectors = (*at..).step_by(SECTOR).zip(bytes.chunks(SECTOR));
                left.pieces.extend(sectors.filter(|_| random.below(16) < share).map(|(at, bytes)| (at, bytes.into())));
            }
        } else {
            left.pieces.extend_from_slice(write);
        }
    }
    left
}

mod tests {
    use super::Event::{Flush, Flushed, Written};
    use super::*;
    use std::collections::BTreeSet;

    /// Two sectors of this byte.
    fn write(disk: usize, byte: u8) -> Event {
        Event::Write { disk, pieces: vec![(0, [byte; 2 * SECTOR].into())] }
    }

    #[test]
    fn a_write_is_durable_if_a_whole_flush_of_its_disk_follows_its_end() {
        let flush = || Flush { disk: 0 };
        let table: [(&str, Vec<Event>, &[u8]); 9] = [
            ("no flush", vec![write(0, 1), Written(0)], &[]),
            ("flushed", vec![write(0, 1), Written(0), flush(), Flushed(2)], &[1]),
            ("the flush has not ended", vec![write(0, 1), Written(0), flush()], &[]),
            ("the flush began too early", vec![write(0, 1), flush(), Written(0), Flushed(1)], &[]),
            ("the write began within the flush", vec![flush(), write(0, 1), Written(1), Flushed(0)], &[]),
            ("another disk's flush", vec![write(0, 1), Written(0), Flush { disk: 1 }, Flushed(2)], &[]),
            ("another disk's write", vec![write(1, 1), Written(0), flush(), Flushed(2)], &[]),
            ("flushes end out of order", vec![flush(), write(0, 1), Written(1), flush(), Flushed(3), Flushed(0)], &[1]),
            ("by their ends", vec![write(0, 1), write(0, 2), Written(1), Written(0), flush(), Flushed(4)], &[2, 1]),
        ];
        for (name, events, durable) in table {
            let left = remains(&events, 0, Odds::ALL_MISSING, 1);
            assert_eq!(left.pieces.iter().map(|(_, bytes)| bytes[0]).collect::<Vec<u8>>(), durable, "{name}");
        }
    }

    #[test]
    fn other_writes_leave_every_mixture_of_sectors_by_the_seed() {
        let events = [write(0, 1), Written(0), Flush { disk: 0 }, Flushed(2), write(0, 2), Written(4), write(0, 3)];
        let sectors = |odds: Odds, seed: u64| {
            let mut medium = [0; 2 * SECTOR];
            for (at, bytes) in remains(&events, 0, odds, seed).pieces {
                medium[at as usize..][..bytes.len()].copy_from_slice(&bytes);
            }
            [medium[0], medium[SECTOR]]
        };
        let all = |odds: Odds| (0..500).map(|seed| sectors(odds, seed)).collect::<BTreeSet<_>>();
        let mixed = Odds { missing: 2, torn: 4 };
        assert_eq!(all(mixed), (1..=3).flat_map(|first| (1..=3).map(move |second| [first, second])).collect());
        assert_eq!(all(Odds { missing: 0, torn: 0 }), [[2, 2], [3, 3]].into(), "in any order");
        assert!((0..50).all(|seed| sectors(mixed, seed) == sectors(mixed, seed)));
    }
}
