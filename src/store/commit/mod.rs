//! Commits: each is checked for conflicts, and goes to a journal or directly to the trees.

mod apply;
mod buffered;
pub(crate) mod conflicts;
pub(crate) mod direct;
mod recent;
mod removal;
pub(crate) mod retries;
pub(crate) mod write_set;

use crate::store::background::debt::DebtPayer;
use crate::store::background::free::Freeing;
use crate::store::background::merger::{MergeDepth, Merger};
use crate::store::background::shrink::Shrinker;
use crate::store::buffer::snapshot::TxnSnapshot;
use crate::store::commit::conflicts::Conflicts;
use crate::store::commit::write_set::{WriteSet, reads_of};
use crate::store::error::StoreError;
use crate::store::locks::Locks;
use crate::store::locks::state::CommitState;
use crate::store::locks::turns::{HeldTurn, TurnKind};
use crate::store::transaction::staged::Stager;
use crate::store::tree::edit::unless_rewound;
use crate::volume::Volume;
use crate::volume::commit::Commit;
use std::sync::Arc;
use std::time::Duration;

/// The most bytes of entries with which a direct commit hides buffered keys. With more it waits for their merge.
const HIDING_MAX: u32 = if cfg!(test) { 16 << 10 } else { 1 << 20 };
/// It waits for so many merges, and keeps other commits from its tables for this time each.
const MERGES_MAX: (usize, Duration) = (4, Duration::from_secs(60));
/// A commit is tried again so often on a full volume that holds no less than at an earlier try.
const TRIES_IN_VAIN: usize = 8;

/// Makes the commits of transactions and of files.
pub(crate) struct Committer {
    volume: Volume,
    locks: Arc<Locks>,
    freeing: Arc<Freeing>,
    merger: Arc<Merger>,
    shrinker: Arc<Shrinker>,
    stager: Arc<Stager>,
    payer: Arc<DebtPayer>,
    pub conflicts: Arc<Conflicts>,
    /// The number of times that each [`Admission`](crate::store::locks::journals::Admission) was decided.
    #[cfg(test)]
    pub admitted: crate::base::locks::Mutex<[u64; 4]>,
}

/// The result of one try to commit.
enum CommitStep {
    Done(Commit),
    /// It has waited, so all must be checked again.
    Again,
    /// Another transaction has reserved a table.
    NeedsTurn,
    /// It cannot go to a journal.
    NeedsTrees,
    /// Too many of its keys are buffered.
    NeedsMerge,
}

/// Bounds the tries of a commit on a full volume. One that has staged pages leaves them to be freed, which looks like a gain.
#[derive(Default)]
struct SpaceTries {
    lowest_fill: Option<i64>,
    in_vain: usize,
}

impl SpaceTries {
    /// `fill` is that of [`Shrinker::fill`].
    fn go_on(&mut self, fill: i64) -> bool {
        if self.lowest_fill.is_none_or(|lowest| fill < lowest) {
            self.lowest_fill = Some(fill);
        } else {
            self.in_vain += 1;
        }
        self.in_vain <= TRIES_IN_VAIN
    }
}

impl Committer {
    pub fn new(
        volume: Volume,
        locks: Arc<Locks>,
        freeing: Arc<Freeing>,
        merger: Arc<Merger>,
        shrinker: Arc<Shrinker>,
        stager: Arc<Stager>,
        payer: Arc<DebtPayer>,
    ) -> Committer {
        Committer {
            volume,
            locks,
            freeing,
            merger,
            shrinker,
            stager,
            payer,
            conflicts: Arc::default(),
            #[cfg(test)]
            admitted: crate::base::locks::Mutex::default(),
        }
    }

    /// Commits a transaction. `turn` is the one with which it has begun.
    pub fn commit(&self, set: &mut WriteSet, mut turn: Option<HeldTurn>) -> Result<Commit, StoreError> {
        // No code of the user runs any more, so the commit waits for nobody who waits for it.
        turn.iter().for_each(|turn| turn.prolong(MERGES_MAX.1));
        let mut entries = set.as_entries(self.volume.page_size(), self.commit_max());
        let mut merges = 0;
        let mut reserved = None;
        let mut tries = SpaceTries::default();
        loop {
            let steps = self.freeing.steps();
            let own = reserved.as_ref().or(turn.as_ref());
            let step = match &entries {
                Some(batch) => self.try_journal(set, batch, own),
                None => self.try_trees(set, own),
            };
            let step = match step {
                // The merge that it would wait for may need the very space that it frees.
                Ok(CommitStep::NeedsMerge) if merges == 0 && set.is_removal() => {
                    self.merger.merge_all(MergeDepth::OutOfJournals).and(step)
                }
                step => step,
            };
            let step = match step {
                Err(e) if e.is_full() && set.is_removal() => self.try_reserve(set, own, e),
                step => step,
            };
            match step {
                Ok(CommitStep::Done(commit)) => {
                    drop((turn, reserved));
                    return Ok(self.sent(commit));
                }
                Ok(CommitStep::Again) => (),
                Ok(CommitStep::NeedsTrees) => entries = None,
                Ok(CommitStep::NeedsTurn) => {
                    drop((turn.take(), reserved.take()));
                    turn = Some(self.locks.take_turn(set.written_tables(), TurnKind::Commit)?);
                }
                Ok(CommitStep::NeedsMerge) if merges == MERGES_MAX.0 => {
                    return Err(StoreError::TooLarge { most: HIDING_MAX.into() });
                }
                Ok(CommitStep::NeedsMerge) => {
                    // Others have written its keys again during the first merge.
                    if let Some(own) = own.filter(|own| own.keeps(&set.written_tables())) {
                        own.prolong(MERGES_MAX.1);
                    } else if merges > 0 {
                        drop((turn.take(), reserved.take()));
                        reserved = Some(self.locks.take_turn(set.written_tables(), TurnKind::Reserved(MERGES_MAX.1))?);
                    }
                    merges += 1;
                    self.merger.merge_all(MergeDepth::OutOfJournals)?;
                }
                Err(e)
                    if e.is_full()
                        && self.merger.has_freed_space_or_merged(steps)
                        && tries.go_on(self.shrinker.fill()) => {}
                Err(e) if e.is_full() && set.is_removal() => {
                    // The last resort: once the buffered removals are applied, their journals can be freed.
                    if !self.shrinker.apply_removals()? {
                        return Err(removal::refuse_removal(&self.volume));
                    }
                    self.merger.note_removal();
                    tries = SpaceTries::default();
                }
                Err(e) => return Err(unless_rewound(e, &set.mtr)),
            }
        }
    }

    /// Begins the write to the disks, and pays the commit's share of the debt. The caller has no lock.
    pub fn sent(&self, commit: Commit) -> Commit {
        commit.send();
        if self.payer.is_due() {
            self.payer.pay_if_due();
            self.merger.merge_if_simulated();
            self.freeing.free_if_simulated();
        }
        commit
    }

    /// Fails if another commit has changed what the transaction has read. Otherwise it is made ready for the newest state.
    fn check(&self, state: &mut CommitState, set: &mut WriteSet) -> Result<(), StoreError> {
        for (name, table) in &mut set.tables {
            if !table.rebase(state.table(&self.volume, name)?.map(|known| &known.entry)) {
                return Err(StoreError::Conflict);
            }
        }
        if self.conflicts.any_since(set.began, reads_of(&set.tables)) {
            return Err(StoreError::Conflict);
        }
        let newest = || TxnSnapshot::new(self.volume.newest());
        if let Some(listed) = &set.listed {
            let now = set.catalogue.tables(&newest())?;
            if !now
                .iter()
                .map(|(name, entry)| (name, &entry.types))
                .eq(listed.iter().map(|(name, entry)| (name, &entry.types)))
            {
                return Err(StoreError::Conflict);
            }
        }
        if set.has_sums() {
            set.add_again(&newest(), &state.journals(&self.volume)?.layers())?;
        }
        Ok(())
    }
}
