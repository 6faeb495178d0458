//! Explores who owns a backup in an object store that can only create an object if it is absent.
//!
//! The processes run the engine's code on volumes without files. Each request to the bucket is one step, and anybody may
//! act between two steps. A process may sleep or end anywhere, a create may land long after its process has given it up,
//! and a cache may hide an object from a read. The promises are in `promises`.
//!
//! The explorer has no clocks. A process may therefore claim a term between any two of its tasks, and may prune to any horizon.
//! This covers every behavior that the engine's timeouts and retention periods allow.
//!
//! Not explored: damage, end markers, gaps, a full bucket, restores under way, the test of the store, and the epoch that a
//! reopening begins.

mod bucket;
mod model_volume;
mod promises;
mod replays;
mod search;
mod state;
mod tasks;
#[cfg(test)]
mod tests;

use super::{Bounds, Report};
use std::time::Instant;

/// The actors, and how often each thing may happen. An actor without a part does not exist.
#[derive(Clone, Copy, Default, Debug)]
struct Actors {
    /// The log objects that the owner has shipped in term 1 when the search begins. With none the bucket is blank.
    shipped: u8,
    owner: Allowance,
    /// A fork of the owner's machine, made at any step.
    twin: Option<Allowance>,
    /// An older copy of the owner's or the twin's volume, which adopts the backup.
    adopter: Option<Allowance>,
    /// A standby that has all shipped log objects. With synchronous commit it takes over by itself.
    standby: Option<Allowance>,
    /// A second standby, which is promoted by hand.
    rival: Option<Allowance>,
    /// The standbys start blank at any step.
    starts_late: bool,
    is_synchronous: bool,
    /// Lineages that move the horizon, or give up branches.
    prunes: u8,
    /// Creates that land late, and restarts.
    faults: u8,
    /// Reads that do not find an object which exists.
    misses: u8,
}

/// The commits and the claims that an actor has left.
#[derive(Clone, Copy, Default, Hash, Debug)]
struct Allowance {
    commits: u8,
    claims: u8,
}

const fn part(commits: u8, claims: u8) -> Allowance {
    Allowance { commits, claims }
}

/// A search with a name.
pub struct BucketScenario {
    pub name: &'static str,
    limits: Actors,
}

pub fn scenarios(bounds: Bounds) -> Vec<BucketScenario> {
    let pick = |small: u8, full: u8| if bounds == Bounds::Small { small } else { full };
    let more = pick(0, 1);
    let some = |commits, claims| Some(part(commits, claims));
    let base = Actors { shipped: 1, faults: more, ..Actors::default() };
    let synchronous = Actors { is_synchronous: true, ..base };
    let all = [
        ("bucket: blank", Actors { shipped: 0, owner: part(1 + more, 2), twin: some(1, more), ..base }),
        ("bucket: late creates", Actors { owner: part(2, 2 + more), prunes: 1 + more, faults: 1 + more, ..base }),
        ("bucket: twin", Actors { owner: part(1 + more, 1), twin: some(1 + more, 1), prunes: more, ..base }),
        ("bucket: promotion", Actors { owner: part(1 + more, 1), standby: some(1, 2), prunes: more, ..base }),
        ("bucket: twin and standby", Actors { owner: part(1, more), twin: some(1, 1), standby: some(0, 0), ..base }),
        ("bucket: adoption", Actors { owner: part(1, more), adopter: some(1, 1), standby: some(0, 0), ..base }),
        ("bucket: adopt or promote", Actors { adopter: some(1, 1 + more), standby: some(1, 2), ..base }),
        (
            "bucket: horizon",
            Actors {
                shipped: 2,
                owner: part(more, 1),
                adopter: some(1, 1 + more),
                prunes: 1 + more,
                faults: 0,
                ..base
            },
        ),
        (
            "bucket: late standby",
            Actors { owner: part(2, 1 + more), standby: some(0, more), starts_late: true, prunes: 1 + more, ..base },
        ),
        ("bucket: two standbys", Actors { owner: part(more, 0), standby: some(0, 1), rival: some(0, 1), ..base }),
        ("bucket: failover", Actors { owner: part(1, 1), standby: some(1, 1 + more), ..synchronous }),
        (
            "bucket: cached misses",
            Actors { owner: part(1, more), standby: some(1, 2), prunes: 1, misses: 1 + more, ..synchronous },
        ),
    ];
    all.into_iter().map(|(name, limits)| BucketScenario { name, limits }).collect()
}

impl BucketScenario {
    /// Searches up to a number of states and a time.
    pub fn search(&self, states: usize, until: Option<Instant>) -> Report {
        search::search(self, |_, _, _| Ok(()), states, until)
    }
}
