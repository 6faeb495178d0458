//! Explores every interleaving of writers, openers and faults within bounds, and checks the promises of the
//! [`protocol`](crate::manual::protocol) in each step.
//!
//! The search is breadth first over hashed states, so a broken promise comes with the shortest way to it. A state has
//! six slots, up to two processes (writers, or openers at some step of their open), and what users and readers were
//! told. States that differ only in the names of slots count once.
//!
//! Decisions are made by the engine's own code: cursors, fence checks, votes, the log's end, settled addresses, epochs,
//! outcomes, where to zero, and the gaps that an open lists. The I/O around them is a model: the survey and scan of an
//! open (`survey`, `opening`), the driving of a writer, and its workers' jobs (`writing`, `zeroing`, `repairing`). With
//! the feature `fuzzing` a test turns states into files, and compares the model with the engine, file by file. Other
//! tests break rules and switch on seeded bugs, one at a time, and the search must notice each.
//!
//! Not in the model: clocks, space, checkpoints, page contents, scrubs, reads that are not at one moment, claims that
//! land late, and damage to one copy of a superblock alone. A damaged slot stays bad, even after a repair.
//!
//! The scenarios whose names begin with "bucket" explore who owns a backup (`ownership`).

mod branches;
#[cfg(test)]
mod bytes;
mod describe;
mod disk;
mod faults;
mod files;
mod moves;
mod opening;
#[cfg(feature = "backup")]
mod ownership;
mod promises;
mod repairing;
mod rules;
mod scenarios;
mod search;
mod state;
mod survey;
#[cfg(test)]
mod tests;
mod writing;
mod zeroing;

use crate::base::clock;
use rules::Setting;
use search::{SearchEnd, SearchLimits};
use state::SearchState;
use std::time::{Duration, Instant};

/// How far a search goes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Bounds {
    /// Less than a minute in all, for every change of the code.
    Small,
    /// As far as memory and time allow.
    Full,
}

/// The result of one scenario.
#[derive(Clone, Debug)]
pub struct Report {
    /// The scenario's name.
    pub scenario: &'static str,
    /// Its bounds: how often each thing may happen.
    pub bounds: String,
    /// States that were reached. Those that differ only in the names of slots count once.
    pub states: usize,
    /// Moves that were tried.
    pub moves: u64,
    /// The depth that was reached, in moves.
    pub depth: usize,
    /// The depth up to which every state was seen.
    pub whole: usize,
    /// Every state within the bounds was seen. Otherwise `end` has the reason.
    pub exhausted: bool,
    /// Why the search ended.
    pub end: &'static str,
    /// How long it took.
    pub took: Duration,
    /// The shortest way to a broken promise, move by move, and the promise.
    pub broken: Option<(Vec<String>, String)>,
}

/// Limits that keep a search within 4 GiB: states that were reached, and states of one depth from which it goes on.
const STATES_MAX: usize = 28_000_000;
const LEVEL_MAX: usize = 1_000_000;

/// Searches each scenario whose name contains `only`, and passes its result to `tell` as it ends.
///
/// With `timeout`, all searches together end after about that time, and small bounds are searched as deep as memory
/// allows, too. Without it a small search stops after a fixed number of states, the same on every machine.
pub fn explore(bounds: Bounds, only: Option<&str>, timeout: Option<Duration>, mut tell: impl FnMut(&Report)) {
    let is_wanted = |name: &str| only.is_none_or(|o| name.contains(o));
    let all: Vec<_> = scenarios::all(bounds).into_iter().filter(|s| is_wanted(s.name)).collect();
    #[cfg(feature = "backup")]
    let buckets: Vec<_> = ownership::scenarios(bounds).into_iter().filter(|s| is_wanted(s.name)).collect();
    let end = timeout.map(|m| clock::now() + m);
    // Time that earlier scenarios did not use is shared by the later ones.
    let share = |begun: Instant, left: usize| end.map(|e| begun + e.saturating_duration_since(begun) / left as u32);
    // These come first, because they leave most of their time to the others.
    #[cfg(feature = "backup")]
    for (n, scenario) in buckets.iter().enumerate() {
        tell(&scenario.search(STATES_MAX, share(clock::now(), buckets.len() - n + all.len())));
    }
    for (n, scenario) in all.iter().enumerate() {
        let begun = clock::now();
        let until = share(begun, all.len() - n);
        let setting = Setting { bounds: scenario.bounds, ..Setting::default() };
        let deep = bounds == Bounds::Full || timeout.is_some();
        let states = if deep { STATES_MAX } else { scenario.states };
        let level = LEVEL_MAX;
        let found = search::search(SearchState::new(), &[], &setting, SearchLimits { states, level, until });
        tell(&Report {
            scenario: scenario.name,
            bounds: format!("{:?}", scenario.bounds),
            states: found.states,
            moves: found.moves,
            depth: found.depth,
            whole: found.complete_depth,
            exhausted: found.end == SearchEnd::Exhausted,
            end: match found.end {
                SearchEnd::Exhausted => "exhausted",
                SearchEnd::States => "stopped at the limit of states",
                SearchEnd::Trimmed => "some were left out for want of memory",
                SearchEnd::Time => "stopped at the limit of time",
                SearchEnd::Broken => "BROKEN",
            },
            took: clock::since(begun),
            broken: found.broken.map(|(path, what)| (describe::describe(&path, &setting), what)),
        });
    }
}
