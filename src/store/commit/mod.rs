//! Commits: each is checked for conflicts, and then goes to a journal or directly to the trees.
//!
//! Transactions are optimistic. Each reads from a view, records the keys and ranges that it reads, and buffers its
//! changes. The result is a `WriteSet`, which `StoreCommitter::commit` processes in these steps:
//!
//! 1. **Stage.** Without a lock, write the large changes of each table to new pages, as a whole tree if the table is
//!    empty, or else as a sorted run (`stage`).
//! 2. **Lock.** Take the commit lock, after the tree lock for a direct commit. If another transaction has reserved one
//!    of the tables, queue behind it and start over.
//! 3. **Check.** Fail with `Conflict` if a commit since the transaction's view wrote a key or range that it read, or
//!    removed or renamed a table that it uses. For files, the append compares page versions. Additions to counters are
//!    recomputed from the newest values, so they do not conflict.
//! 4. **Append.** A small commit that only changes entries goes to the open journal (`buffered`). Files, long values,
//!    range removals, new tables, large commits and nearly full volumes use a *direct* commit, which changes the trees
//!    and, in the same MTR, hides older buffered entries of its keys. If there are too many, it merges them first.
//! 5. **Record** the written keys for the transactions that are still open (`conflicts`).
//! 6. **Send.** Release the locks, start the disk write, and pay any debt that is due.
//!
//! Commits are serializable because steps 3 to 5 run under the commit lock, so the log has them in the order in which
//! they were checked. A long direct commit releases that lock while it changes the trees, but commits to the tables
//! that it uses wait until it ends. A transaction registers before it takes its view, so no later commit goes
//! unrecorded. If the recorded keys exceed their memory, whole tables count as written: this can cause a false
//! conflict, but hides none.
//!
//! A commit takes effect in one MTR, so it is atomic (S3). One that is too large first writes its pages under new ids,
//! and a final small MTR updates the roots (`large_edit`). The catalog lists the staged pages until then, so a crash leaks nothing. A
//! commit may depend on an earlier one that is not yet durable, because the log cannot keep it without that one (S4).
//!
//! On a full volume, a commit frees space and retries. A removal may also use the reserve (`removal`).

mod apply;
mod buffered;
pub(crate) mod conflicts;
pub(crate) mod direct;
pub(crate) mod large_edit;
mod removal;
pub(crate) mod retries;
mod stage;
pub(crate) mod write_set;

use crate::store::background::debt::DebtPayer;
use crate::store::background::free::Freeing;
use crate::store::background::merger::{MergeDepth, Merger};
use crate::store::background::shrink_leaves::Shrinker;
use crate::store::buffer::snapshot::TxnSnapshot;
use crate::store::commit::conflicts::Conflicts;
use crate::store::commit::write_set::{WriteSet, reads_of};
use crate::store::error::StoreError;
use crate::store::locks::StoreLocks;
use crate::store::locks::state::CommitState;
use crate::store::locks::turns::{HeldTurn, TurnKind};
use crate::store::transaction::staged::Stager;
use crate::store::tree::edit::unless_outdated;
use crate::volume::Volume;
use crate::volume::commit::PageCommit;
use std::sync::Arc;
use std::time::Duration;

/// A direct commit writes `Hide` and `HideRange` entries, which invalidate older values of its keys in the write
/// buffer. This is their maximum total size in bytes. A commit that needs more merges the journals first.
const HIDING_MAX: u32 = if cfg!(test) { 16 << 10 } else { 1 << 20 };
/// The maximum number of journal merges that a direct commit waits for.
const MERGES_MAX: usize = 4;
/// A direct commit may have to wait for a merge of the journals. Meanwhile it blocks other commits that use its tables,
/// for at most this long.
const MERGE_RESERVATION: Duration = Duration::from_secs(60);
/// How many times a commit on a full volume may be retried without progress. Progress means that the volume is emptier
/// than at every earlier try.
const RETRIES_WITHOUT_GAIN_MAX: usize = 8;
/// A retry counts once more for each this many keys of the commit, because it writes them all again.
const KEYS_PER_RETRY: usize = 20_000;

/// Makes the commits of transactions and of files.
pub(crate) struct StoreCommitter {
    volume: Volume,
    locks: Arc<StoreLocks>,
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

/// The result of one attempt to commit.
enum CommitStep {
    Done(PageCommit),
    /// The commit has released its locks to wait, so it must repeat all its checks.
    Retry,
    /// Another transaction has reserved one of the commit's tables, so the commit must queue behind it.
    NeedsTurn,
    /// The commit cannot go to a journal.
    NeedsTrees,
    /// The commit would overwrite too many keys that are still in the write buffer, so the journals must be merged
    /// first.
    NeedsMerge,
}

/// Bounds the retries of a commit on a full volume. Otherwise it could retry forever: a failed attempt may leave staged
/// pages, and freeing them looks like progress.
#[derive(Default)]
struct SpaceRetries {
    lowest_fill: Option<i64>,
    retries_without_gain: usize,
}

impl SpaceRetries {
    /// Returns whether to retry a commit that found the volume full. `fill` says how full the volume is now: see
    /// [`Shrinker::fill`].
    fn should_retry(&mut self, fill: i64, keys: usize) -> bool {
        if self.lowest_fill.is_none_or(|lowest| fill < lowest) {
            self.lowest_fill = Some(fill);
        } else {
            self.retries_without_gain += 1 + keys / KEYS_PER_RETRY;
        }
        self.retries_without_gain <= RETRIES_WITHOUT_GAIN_MAX
    }
}

impl StoreCommitter {
    pub fn new(
        volume: Volume,
        locks: Arc<StoreLocks>,
        freeing: Arc<Freeing>,
        merger: Arc<Merger>,
        shrinker: Arc<Shrinker>,
        stager: Arc<Stager>,
        payer: Arc<DebtPayer>,
    ) -> StoreCommitter {
        StoreCommitter {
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

    /// Commits a transaction. `turn` is the reservation of tables that the transaction has held since it began, if any.
    pub fn commit(&self, set: &mut WriteSet, mut turn: Option<HeldTurn>) -> Result<PageCommit, StoreError> {
        // Extend the transaction's reservation of its tables. This cannot cause a deadlock, because the transaction
        // runs no more of the user's code.
        if let Some(turn) = &turn {
            turn.extend(MERGE_RESERVATION);
        }
        let mut entries = set.as_entries(self.volume.page_size(), self.commit_max());
        let mut merges = 0;
        let mut reserved = None;
        let mut retries = SpaceRetries::default();
        loop {
            let steps = self.freeing.steps();
            let own = reserved.as_ref().or(turn.as_ref());
            let step = match &entries {
                Some(batch) => self.try_journal(set, batch, own),
                None => self.try_trees(set, own),
            };
            let step = match step {
                // This commit removes keys, and needs the journals merged first. Merge them here, so that the commit
                // can fall back on the reserve if the merge finds the volume full. The merge may need the very space
                // that the commit frees.
                Ok(CommitStep::NeedsMerge) if merges == 0 && set.is_removal() => {
                    self.merger.merge_all(MergeDepth::OutOfJournals).map(|()| CommitStep::NeedsMerge)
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
                    return Ok(self.send(commit));
                }
                Ok(CommitStep::Retry) => (),
                Ok(CommitStep::NeedsTrees) => entries = None,
                Ok(CommitStep::NeedsTurn) => {
                    drop((turn.take(), reserved.take()));
                    turn = Some(self.locks.take_turn(set.written_tables(), TurnKind::Commit)?);
                }
                Ok(CommitStep::NeedsMerge) if merges == MERGES_MAX => {
                    // Other commits keep buffering the same keys, although the tables are reserved.
                    return Err(StoreError::Conflict);
                }
                Ok(CommitStep::NeedsMerge) => {
                    // If one merge of the journals was not enough, other commits have buffered the same keys again
                    // meanwhile. Reserve the tables to keep those commits out during the next merge.
                    if let Some(own) = own.filter(|own| own.reserves(&set.written_tables())) {
                        own.extend(MERGE_RESERVATION);
                    } else if merges > 0 {
                        drop((turn.take(), reserved.take()));
                        reserved =
                            Some(self.locks.take_turn(set.written_tables(), TurnKind::Reserved(MERGE_RESERVATION))?);
                    }
                    merges += 1;
                    self.merger.merge_all(MergeDepth::OutOfJournals)?;
                }
                Err(e)
                    if e.is_full()
                        && self.merger.try_gain_space(steps)
                        && retries.should_retry(self.shrinker.fill(), set.len()) => {}
                Err(e) if e.is_full() && set.is_removal() => {
                    // The volume is still full. As a last resort, apply the removals in the journals directly to the
                    // trees' leaves, so that those journals can be freed.
                    if !self.shrinker.apply_removals()? {
                        return Err(removal::refuse_removal(&self.volume));
                    }
                    self.merger.note_removal();
                    retries = SpaceRetries::default();
                }
                Err(e) => return Err(unless_outdated(e, &set.mtr)),
            }
        }
    }

    /// Starts writing the commit to the disks, and then does any freeing and merging that the commit must do to limit
    /// the debt. The caller holds no lock.
    pub fn send(&self, commit: PageCommit) -> PageCommit {
        commit.send();
        self.payer.after_commit();
        commit
    }

    /// Fails if another commit has changed what the transaction read. Otherwise rebases the transaction on the newest
    /// state.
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
            let now = set.catalog.tables(&newest())?;
            if !now
                .iter()
                .map(|(name, entry)| (name, &entry.types.names))
                .eq(listed.iter().map(|(name, entry)| (name, &entry.types.names)))
            {
                return Err(StoreError::Conflict);
            }
        }
        if set.has_sums() {
            set.recompute_sums(&newest(), &state.journals(&self.volume)?.layers())?;
        }
        Ok(())
    }
}
