//! Explores who owns a backup in an object store that can only create an object if it is absent.
//!
//! Each call to the bucket is one step, and anybody may act between two steps. A process may sleep or end anywhere, and
//! a create may land long after its process has given it up. The steps are a model of `engine::remote` and
//! `engine::shipping`, and share no code with them. The promises are in `promises`.
//!
//! A piece has one commit, and a manifest that frees all log before it. There are no clocks, so a process may claim a
//! term whenever it is between two pieces. That includes all that the engine's waits and early refusals allow.
//!
//! Not in the model: damage, witnesses, gaps, a first upload that has not caught up, a full bucket, restores under way,
//! and the epoch that a reopening begins. The headers that one judgement needs are read in one step.

mod bucket;
mod promises;
mod search;
mod standby;
mod state;
#[cfg(test)]
mod tests;
mod writer;

use super::{Bounds, Report};
use std::time::Instant;

/// A rule that a search can take out, to show that a promise depends on it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum OwnershipRule {
    /// A piece counts only after a fence check that finds no higher claim.
    FenceCheckAfterPiece,
    /// The same for a line.
    FenceCheckAfterLine,
    /// A standby believes what a poll has read only after a fence check.
    FenceCheckAfterReading,
    /// A new owner goes on from a log that it has read after its claim.
    ClaimBeforeReading,
    /// A create never replaces an object.
    CreateOnly,
    /// An owner deletes pieces of earlier terms only.
    KeepOwnTerm,
    /// Claims are never deleted.
    KeepClaims,
    /// An adopter that parts from the log at or below the horizon ships its volume anew.
    CutAboveHorizon,
    /// Deleting begins only when the line with the new horizon counts.
    CountBeforeDeleting,
    /// A standby checks the fence before it shows its first state.
    FenceCheckAtStart,
    /// A standby checks the fence after each piece that it reads to catch up.
    FenceCheckInCatchUp,
    /// An adopter compares the bytes of the piece from which it goes on, and not only its epoch.
    AdopterComparesBytes,
    /// A standby whose last piece has left the log does not trust equal epochs. The engine then copies again all that a
    /// later term has shipped.
    StandbyComparesBytes,
    /// A standby that promotes shows what it reads after its claim only when its line counts.
    ShowAfterLine,
    /// A line that cuts the log counts only when it has caught up. Until then the line that it has cut stands in.
    CatchUpFirst,
}

/// The rules that the engine does not keep, because a claim that never gets its line would stop every start and
/// promotion. So a standby that starts or promotes during a takeover may show a commit that the next owner does not
/// take, and drops it then. The tests have a scenario for each rule; the scenarios below leave those cases out.
const NOT_IN_ENGINE: &[OwnershipRule] = &[OwnershipRule::FenceCheckAtStart, OwnershipRule::ShowAfterLine];

/// The actors, and how often each thing may happen. An actor without a part does not exist.
#[derive(Clone, Copy, Default, Debug)]
struct Actors {
    /// The pieces that the owner has shipped in term 1 when the search begins. With none the bucket is blank.
    shipped: u8,
    owner: Allowance,
    /// A fork of the owner's machine, made at any step.
    twin: Option<Allowance>,
    /// An older copy of the owner's or the twin's volume, which adopts the backup.
    adopter: Option<Allowance>,
    /// A standby that has all shipped pieces. It claims a term to promote.
    standby: Option<Allowance>,
    /// A standby that starts blank at any step.
    newcomer: Option<Allowance>,
    /// Lines that move the horizon, or give up branches.
    prunes: u8,
    /// Creates that land late, and restarts.
    faults: u8,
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

/// The rules that hold in a search, one bit each.
#[derive(Clone, Copy)]
struct Rules(u16);

impl Rules {
    fn without(rules: &[OwnershipRule]) -> Rules {
        Rules(rules.iter().fold(u16::MAX, |all, rule| all & !(1 << *rule as u16)))
    }

    fn has(self, rule: OwnershipRule) -> bool {
        self.0 >> rule as u16 & 1 == 1
    }
}

/// A search with a name.
pub struct BucketScenario {
    pub name: &'static str,
    limits: Actors,
}

pub fn scenarios(bounds: Bounds) -> Vec<BucketScenario> {
    let pick = |small: u8, full: u8| if bounds == Bounds::Small { small } else { full };
    let (more, some) = (pick(0, 1), |commits, claims| Some(part(commits, claims)));
    let base = Actors { shipped: 1, faults: more, ..Actors::default() };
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
            Actors { owner: part(2, 1 + more), newcomer: some(0, more), prunes: 1 + more, ..base },
        ),
    ];
    all.into_iter().map(|(name, limits)| BucketScenario { name, limits }).collect()
}

impl BucketScenario {
    /// Searches with the engine's rules, up to a number of states and a time.
    pub fn search(&self, states: usize, until: Option<Instant>) -> Report {
        search::search(self, &[], Rules::without(NOT_IN_ENGINE), states, until)
    }
}
