//! The promises of a backup.

use super::model_volume::{CommitRow, CommitSet, address, commit, count_below};
use super::tasks::ModelProcess;
use crate::engine::remote::RemoteResult;
use crate::engine::remote::calls::Calls;
use crate::engine::remote::log::{self, RemoteLog};
use crate::engine::remote::log_object::Position;
use crate::engine::remote::objects::Lineage;

/// A commit that was reported as shipped is in the newest lineage's log. If an adopter has cut it, it is in a branch
/// instead. Only retention may delete it.
pub const LOST: &str = "a commit that was told as shipped is lost";
/// Two commits are confirmed at one position only if an adopter has cut one of them.
pub const FORKED: &str = "two different pieces count at one position";
/// A commit that a standby has shown is replaced only if an adopter has cut it.
pub const CHANGED: &str = "a standby has shown a commit in whose place another one stands";
/// A standby shows only states that a writer has had.
pub const MIXED: &str = "a standby shows a mix of two logs";
/// The newest lineage and its branches have every log object from their horizons on.
pub const DELETED: &str = "an object is missing that a state needs";
/// A restore never gets a log that was cut, and lacks commits that its new owner had at the cut.
pub const OLDER: &str = "a restore gets an older state than either volume had";
/// Of two standbys that are promoted, one has seen the promotion of the other.
pub const TWO_PROMOTED: &str = "two standbys are promoted at once";

/// The error is a promise that is broken.
pub type Kept<T = ()> = Result<T, &'static str>;

/// The commits that a lineage need not have, and the number that it must have. They are passed from lineage to lineage
/// in its three time fields, which no explored decision reads.
#[derive(Clone, Copy, Default)]
pub struct Excuses {
    pub cut: CommitSet,
    pub given_up: CommitSet,
    goal: u8,
}

impl Excuses {
    pub fn of(lineage: &Lineage) -> Excuses {
        Excuses { cut: lineage.pruned, given_up: lineage.begun, goal: lineage.keep.unwrap_or(0) as u8 }
    }

    pub fn store(self, lineage: &mut Lineage) {
        lineage.pruned = self.cut;
        lineage.begun = self.given_up;
        lineage.keep = (self.goal > 0).then_some(self.goal.into());
    }

    /// The excuses of the lineage with which `process` continues from `position` in `log`.
    pub fn after_adoption(log: &RemoteLog, position: &Position, process: &ModelProcess) -> Excuses {
        let mut excuses = Excuses::of(&log.lineage);
        let is_cut = position.end < log.end();
        if let Some(head) = &log.head
            && is_cut
            && process.adopts
        {
            excuses.cut |=
                CommitRow::of(head).commits() & !CommitRow::of(head).below(count_below(position.end)).commits();
        }
        excuses.goal = if is_cut || log.stand_in().is_some() { process.volume.log.end() } else { 0 };
        excuses
    }
}

/// Whether one of `others` stands at the position of a commit of `log`, and neither was cut.
pub fn has_rival(log: CommitRow, others: CommitSet, cut: CommitSet) -> bool {
    (0..log.end()).any(|at| {
        let own = commit(at, log.at(at));
        own & cut == 0 && others & !cut & !own & 0xff << (8 * at) != 0
    })
}

/// The commits that a bucket has or need not have, and those that were cut.
pub type BucketContents = (CommitSet, CommitSet);

/// Reads a bucket as a restore does.
pub fn read_bucket(calls: &Calls) -> Kept<BucketContents> {
    let Some(lineage) = log::newest_lineage(calls).map_err(|_| DELETED)? else { return Ok((0, 0)) };
    let Excuses { cut, given_up, .. } = Excuses::of(&lineage);
    let mut kept = restorable(calls, lineage.term).map_err(|_| DELETED)? | given_up;
    for (term, _) in lineage.branches {
        kept |= restorable(calls, term).map_err(|_| DELETED)? & cut;
    }
    let counting = RemoteLog::open(calls).map_err(|_| DELETED)?;
    if count_below(counting.end()) < Excuses::of(&counting.lineage).goal { Err(OLDER) } else { Ok((kept, cut)) }
}

/// The commits of a term's lineage from its horizon on.
fn restorable(calls: &Calls, term: u64) -> RemoteResult<CommitSet> {
    let log = RemoteLog::of(calls, log::lineage_with_term(calls, term)?)?;
    if log.lineage.term != term {
        return Err(calls.lost("the line of a branch"));
    }
    let add = |all, at| Ok(all | commit(at, CommitRow::of(&*log.header_at(address(at))?).at(at)));
    (count_below(log.lineage.horizon)..count_below(log.end())).try_fold(0, add)
}
