//! The search: breadth first, so that the first broken promise comes with the shortest way to it.

use super::promises::Kept;
use super::replays::Replays;
use super::state::{Ownership, Turn};
use super::{Actors, BucketScenario, Report};
use crate::base::clock;
use std::collections::HashSet;
use std::hash::{BuildHasherDefault, Hash, Hasher};
use std::time::Instant;

/// The most states of one depth. They take the most memory.
const LEVEL_MAX: usize = 1_500_000;
/// The most kilobytes for the states of processes and buckets.
const REPLAYS_MAX: usize = 1_500_000;

/// A hasher for many small numbers. It is quick in a debug build, too.
#[derive(Default)]
pub struct FastHasher(u64);

impl Hasher for FastHasher {
    fn finish(&self) -> u64 {
        self.0
    }
    fn write(&mut self, bytes: &[u8]) {
        for byte in bytes {
            self.write_u8(*byte);
        }
    }
    fn write_u8(&mut self, n: u8) {
        self.write_u64(n as u64);
    }
    fn write_u32(&mut self, n: u32) {
        self.write_u64(n as u64);
    }
    fn write_usize(&mut self, n: usize) {
        self.write_u64(n as u64);
    }
    fn write_u64(&mut self, n: u64) {
        let product = (self.0 ^ n ^ 0x243f_6a88_85a3_08d3) as u128 * 0x9e37_79b9_7f4a_7c15;
        self.0 = product as u64 ^ (product >> 64) as u64;
    }
}

fn key(state: &Ownership) -> u64 {
    let mut hasher = FastHasher::default();
    state.hash(&mut hasher);
    hasher.finish()
}

/// Moves that come before the search.
pub type Prefix = fn(&mut Ownership, &Actors, &mut Replays) -> Kept;

pub fn search(scenario: &BucketScenario, prefix: Prefix, limit: usize, until: Option<Instant>) -> Report {
    let limits = &scenario.limits;
    let begun = clock::now();
    let replays = &mut Replays::new();
    let start =
        Ownership::new(limits, replays).and_then(|mut state| prefix(&mut state, limits, replays).map(|()| state));
    let mut broken = start.err().map(|promise| (None, promise));
    let start = start.unwrap_or_default();
    let mut seen: HashSet<u64, BuildHasherDefault<FastHasher>> = [key(&start)].into_iter().collect();
    // For each state the number of the one from which it was first reached, and the move.
    let mut ways: Vec<Option<(u32, Turn)>> = vec![None];
    let mut level = vec![(0, start)];
    let mut choices = Vec::new();
    let mut moves = 0;
    let mut depth = 0;
    let end = 'search: loop {
        if broken.is_some() {
            break "BROKEN";
        }
        let mut next = Vec::new();
        for (n, (number, state)) in level.iter().enumerate() {
            state.moves(limits, replays, &mut choices);
            for choice in choices.drain(..) {
                let mut to = *state;
                moves += 1;
                if let Err(promise) = to.apply(choice, limits, replays) {
                    broken = Some((Some((*number, choice)), promise));
                    break 'search "BROKEN";
                } else if seen.insert(key(&to)) {
                    next.push((ways.len() as u32, to));
                    ways.push(Some((*number, choice)));
                }
            }
            if seen.len() > limit || next.len() > LEVEL_MAX || replays.kilobytes() > REPLAYS_MAX {
                break 'search "stopped at the limit of states";
            } else if n % 256 == 0 && until.is_some_and(|until| clock::now() >= until) {
                break 'search "stopped at the limit of time";
            }
        }
        if next.is_empty() {
            break "exhausted";
        }
        level = next;
        depth += 1;
    };
    Report {
        scenario: scenario.name,
        bounds: format!("{limits:?}"),
        states: seen.len(),
        moves,
        depth: depth + usize::from(broken.is_some()),
        whole: depth,
        exhausted: end == "exhausted",
        end,
        took: clock::since(begun),
        broken: broken.map(|(last, promise)| {
            let back: Vec<_> = std::iter::successors(last, |(from, _)| ways[*from as usize]).collect();
            let path = back.into_iter().rev().map(|(_, next)| next);
            (trace(start, path, limits, replays), promise.into())
        }),
    }
}

/// Moves from the start, in words.
fn trace(
    mut state: Ownership,
    path: impl Iterator<Item = Turn>,
    limits: &Actors,
    replays: &mut Replays,
) -> Vec<String> {
    let mut words = Vec::new();
    for next in path {
        words.push(state.describe(next, replays));
        if state.apply(next, limits, replays).is_err() {
            break;
        }
    }
    words
}
