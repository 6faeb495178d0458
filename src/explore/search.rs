//! The search: breadth first, so that the first broken promise comes with the shortest way to it.

use crate::base::clock;
use crate::explore::moves::Move;
use crate::explore::rules::Setting;
use crate::explore::state::SearchState;
use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::hash::{BuildHasherDefault, Hasher};
use std::time::Instant;

/// When a search stops early.
#[derive(Clone, Copy, Debug)]
pub struct SearchLimits {
    pub states: usize,
    /// States of one depth from which the search goes on. They take the most memory; of more, a sample is kept.
    pub level: usize,
    pub until: Option<Instant>,
}

/// Why a search ended.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum SearchEnd {
    /// Every state within the bounds was seen.
    Exhausted,
    States,
    /// Some states were left out to save memory.
    Trimmed,
    Time,
    Broken,
}

/// The result of a search.
#[derive(Debug)]
pub struct SearchResult {
    pub states: usize,
    pub moves: u64,
    pub depth: usize,
    /// Up to this depth every state was seen.
    pub complete_depth: usize,
    pub end: SearchEnd,
    /// The moves to the broken promise, and the promise.
    pub broken: Option<(Vec<Move>, String)>,
}

/// Keys are hashes already, so this hasher returns them as they are.
#[derive(Default)]
struct KeyHasher(u64);

impl Hasher for KeyHasher {
    fn finish(&self) -> u64 {
        self.0
    }
    fn write(&mut self, _: &[u8]) {}
    fn write_u64(&mut self, n: u64) {
        self.0 = n;
    }
}

/// For each state the one from which it was first reached, and the move.
type SeenStates = HashMap<u64, (u64, Option<Move>), BuildHasherDefault<KeyHasher>>;

/// Searches from `start`, to which the moves in `prefix` have led.
pub fn search(start: SearchState, prefix: &[Move], setting: &Setting, limits: SearchLimits) -> SearchResult {
    let mut seen = SeenStates::default();
    let root = start.key();
    seen.insert(root, (root, None));
    let mut level = vec![(root, start)];
    let mut found = SearchResult {
        states: 1,
        moves: 0,
        depth: prefix.len(),
        complete_depth: 0,
        end: SearchEnd::Exhausted,
        broken: None,
    };
    let mut trimmed = None;
    while !level.is_empty() {
        let mut next = SearchLevel::default();
        for (n, (at, state)) in level.drain(..).enumerate() {
            for m in state.moves(setting) {
                found.moves += 1;
                let mut to = state.clone();
                if let Err(what) = to.apply(m, setting) {
                    found.broken = Some((path(&seen, prefix, at, m), what));
                    found.end = SearchEnd::Broken;
                    found.states = seen.len();
                    found.depth += 1;
                    return found;
                }
                let key = to.key();
                if let Entry::Vacant(e) = seen.entry(key) {
                    e.insert((at, Some(m)));
                    next.add(key, to, limits.level);
                }
            }
            let late = n % 256 == 0 && limits.until.is_some_and(|t| clock::now() >= t);
            if seen.len() > limits.states || late {
                found.end = if late { SearchEnd::Time } else { SearchEnd::States };
                found.states = seen.len();
                found.complete_depth = trimmed.unwrap_or(found.depth);
                return found;
            }
        }
        if next.mask > 0 {
            trimmed = trimmed.or(Some(found.depth + 1));
        }
        found.depth += usize::from(!next.states.is_empty());
        level = next.states;
    }
    found.states = seen.len();
    found.complete_depth = trimmed.unwrap_or(found.depth);
    found.end = if trimmed.is_some() { SearchEnd::Trimmed } else { SearchEnd::Exhausted };
    found
}

/// The states of the next depth. If there are too many, half of them are kept, then a quarter, and so on.
#[derive(Default)]
struct SearchLevel {
    states: Vec<(u64, SearchState)>,
    mask: u64,
}

impl SearchLevel {
    fn add(&mut self, key: u64, state: SearchState, limit: usize) {
        // The key is a hash, and nothing else uses these bits of it.
        let kept = |key: u64, mask: u64| key >> 24 & mask == 0;
        if kept(key, self.mask) {
            self.states.push((key, state));
        }
        while self.states.len() > limit {
            self.mask = self.mask << 1 | 1;
            let mask = self.mask;
            self.states.retain(|(key, _)| kept(*key, mask));
        }
    }
}

fn path(seen: &SeenStates, prefix: &[Move], mut at: u64, last: Move) -> Vec<Move> {
    let mut back = vec![last];
    while let Some((up, Some(m))) = seen.get(&at) {
        back.push(*m);
        at = *up;
    }
    prefix.iter().copied().chain(back.into_iter().rev()).collect()
}
