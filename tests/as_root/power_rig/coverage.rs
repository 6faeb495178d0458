//! Tells from the requests to the disks how each lone commit was written. Pure.

use super::image::{Piece, SECTOR};
use super::survival::Event;
use std::collections::{BTreeMap, HashSet};
use std::ops::Range;

/// A commit is lone if this many acknowledgements in a row are of one client, and each of one commit.
const LONE_AFTER: usize = 4;
/// Zeros ahead of the log have at least this many blocks. A superblock has fewer.
const ZEROS_MIN: usize = 16;

#[derive(PartialEq, Debug)]
pub struct CommitFacts {
    /// The moments from its acknowledgement up to the next one.
    pub moments: Range<usize>,
    /// A disk had one flush for several copies of it.
    pub shares_a_flush: bool,
}

/// A write of log into space that was zeroed.
struct WriteOverZeros<'a> {
    /// Its place among the events.
    begin: usize,
    pieces: &'a [Piece],
}

impl WriteOverZeros<'_> {
    fn is_copy_of(&self, other: &WriteOverZeros) -> bool {
        self.pieces.iter().map(|(_, bytes)| bytes).eq(other.pieces.iter().map(|(_, bytes)| bytes))
    }
}

fn sectors(disk: usize, pieces: &[Piece]) -> impl Iterator<Item = (usize, u64)> {
    pieces.iter().flat_map(|(at, bytes)| (*at..at + bytes.len() as u64).step_by(SECTOR)).map(move |at| (disk, at))
}

/// By disk.
fn writes_over_zeros(events: &[Event]) -> BTreeMap<usize, Vec<WriteOverZeros<'_>>> {
    let mut writes = BTreeMap::<_, Vec<_>>::new();
    let mut zeroed = HashSet::new();
    let are_zeros = |pieces: &[Piece]| pieces.iter().all(|(_, bytes)| **bytes == [0; 4096]);
    for (begin, event) in events.iter().enumerate() {
        match event {
            Event::Write { disk, pieces } if pieces.len() >= ZEROS_MIN && are_zeros(pieces) => {
                zeroed.extend(sectors(*disk, pieces));
            }
            Event::Write { disk, pieces } => {
                let blocks: Vec<_> = sectors(*disk, pieces).map(|sector| zeroed.remove(&sector)).collect();
                if blocks.first() == Some(&true) {
                    writes.entry(*disk).or_default().push(WriteOverZeros { begin, pieces });
                }
            }
            _ => (),
        }
    }
    writes
}

/// The begins of the groups whose copies on a disk had one flush. A slot writes again only when its last write is
/// durable. So all their flushes begin before as many further writes have. That they had fewer flushes than copies would tell
/// nothing, because the kernel joins flushes that wait for a running one.
fn with_shared_flush(events: &[Event], disk: usize, writes: &[WriteOverZeros]) -> Vec<usize> {
    let is_flush = |event: &&Event| matches!(event, Event::Flush { disk: own } if *own == disk);
    let (mut shared, mut seen) = (Vec::new(), 0);
    for copies in writes.chunk_by(WriteOverZeros::is_copy_of) {
        seen += copies.len();
        if copies.len() > 1
            && let Some(last) = writes.get(seen + copies.len() - 1)
            && events[copies[0].begin..last.begin].iter().filter(is_flush).count() == 1
        {
            shared.push(copies[0].begin);
        }
    }
    shared
}

pub fn lone_commits(events: &[Event]) -> Vec<CommitFacts> {
    let mut shares = vec![false; events.len()];
    for (disk, writes) in writes_over_zeros(events) {
        with_shared_flush(events, disk, &writes).into_iter().for_each(|begin| shares[begin] = true);
    }
    let acknowledgement = |(at, event): (usize, &Event)| match *event {
        Event::Acknowledged { client, commits } => Some((at, client, commits)),
        _ => None,
    };
    let all: Vec<_> = events.iter().enumerate().filter_map(acknowledgement).collect();
    let facts = |row: &[(usize, usize, u64)]| {
        let [.., (before, ..), (own, ..), (next, ..)] = *row else { return None };
        let is_lone = row.windows(2).all(|pair| (pair[0].1, pair[0].2 + 1) == (pair[1].1, pair[1].2));
        is_lone.then(|| CommitFacts { moments: own + 1..next + 1, shares_a_flush: shares[before..own].contains(&true) })
    };
    all.windows(LONE_AFTER).filter_map(facts).collect()
}

#[test]
fn the_requests_tell_a_shared_flush() {
    let write = |blocks: Range<u64>, byte: u8| Event::Write {
        disk: 0,
        pieces: blocks.map(|block| (block << 12, [byte; 4096].into())).collect(),
    };
    for flushes in [1, 2] {
        let mut events = vec![write(0..32, 0)];
        for n in 1..=4 {
            events.extend([write(n..n + 1, n as u8), write(16 + n..17 + n, n as u8)]);
            events.extend(vec![Event::Flush { disk: 0 }; flushes]);
            events.push(Event::Acknowledged { client: 0, commits: n });
        }
        let moments = events.len() - 3 - flushes..events.len();
        assert_eq!(lone_commits(&events), [CommitFacts { moments, shares_a_flush: flushes == 1 }]);
    }
}
