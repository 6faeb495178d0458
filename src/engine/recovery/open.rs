//! Opens a volume for writing, in the steps that the protocol page of the manual names. Most steps have a file of their
//! own.
//!
//! Slots are called through a [`Fleet`]. On real disks the calls of one step run in parallel on the slots' workers. In
//! the simulator, each call is a point at which other processes may run, or the opener may be killed.

use crate::base::bugs::seeded_bug;
use crate::base::lsn::{Lsn, SLOTS, Slot, SlotSet, format};
use crate::engine::checkpoint::manifest;
use crate::engine::disk::Fleet;
use crate::engine::format::superblock::{Geometry, Superblock};
use crate::engine::quorum::cursors::FenceCheck;
use crate::engine::quorum::epochs::EpochHistory;
use crate::engine::quorum::{READ_QUORUM, WRITE_QUORUM};
use crate::engine::recovery::answers::{succeeded, too_few};
use crate::engine::recovery::claim::{claim, next_epoch, withdraw_claims};
use crate::engine::recovery::complete_tail::complete_tail;
use crate::engine::recovery::decision::write_decision;
use crate::engine::recovery::recover::{FollowedEpoch, recover_any};
use crate::engine::recovery::survey::Survey;
use crate::engine::recovery::{leftovers, unlock};
use crate::engine::seal::sealer::Sealer;
use crate::engine::slot::access::VolumeAccess;
use crate::engine::slot::{reserve, superblock_io};
use crate::error::OpenError;

// Re-exported, so that other modules find all ways to open a volume here.
pub use crate::engine::recovery::create::{create, create_clone};
pub use crate::engine::recovery::recover::{Recovered, RecoveredState, recover};

/// A volume that is open for writing.
pub struct Opened {
    pub geometry: Geometry,
    /// The new epoch.
    pub number: u64,
    pub history: EpochHistory,
    /// Where the new epoch begins.
    pub begin: Lsn,
    /// The slots to which the opener wrote its decision. They start as available, with their cursors at `begin`.
    pub took_part: SlotSet,
    /// The superblock of each slot in `took_part`. The writer later writes new versions of these superblocks.
    pub superblocks: Vec<Option<Superblock>>,
    /// The slots that this open formatted because another disk was mounted over their former directories.
    pub covering: SlotSet,
    /// The slots whose files have lost log since the last writer.
    pub shrunk: SlotSet,
    pub recovered: Recovered,
    /// Encrypts the epoch's records. None for an unencrypted volume, or if it was opened without a key.
    pub sealer: Option<Sealer>,
}

impl Opened {
    /// The epoch below which claims and superblocks are obsolete. The files of the previous epoch are normally kept.
    /// They are obsolete too if any superblock has an older format.
    pub fn obsolete_below(&self) -> u64 {
        let previous = self.recovered.choice.decision.number;
        if self.recovered.survey.has_older_format() { self.number } else { previous }
    }
}

/// A step of an open that concerns the writer's locks.
pub enum LockStep {
    /// The opener is about to claim `epoch` on `slots`, so it must take the writer's locks now. If the volume uses
    /// synchronous commit, `synchronous` is the newest superblock.
    Claim { epoch: u64, slots: SlotSet, synchronous: Option<Box<Superblock>> },
    /// The opener is about to write its chosen epoch history, and so to replace the writer of epoch `previous`.
    /// `is_complete` means that the previous writer closed the volume cleanly, and that all six slots are complete.
    Decide { previous: u64, is_complete: bool },
}

/// No epoch is allowed to begin at or above this address. The addresses above it are left for the last epoch's
/// checkpoints.
const LAST_BEGIN: u64 = format::NUMBER_LIMIT - (1 << 40);

/// The number of superblocks that a writer keeps on a slot: that of its own epoch, and that of the previous decision.
pub const EPOCHS_KEPT: usize = 2;

/// Opens the volume for writing, after a clean close, after a kill, or by taking over from a living writer.
///
/// `lock` is called at each [`LockStep`].
pub fn open<F: VolumeAccess>(
    fleet: &F,
    lock: impl FnMut(LockStep) -> Result<(), OpenError>,
) -> Result<Opened, OpenError> {
    open_warm(fleet, &|| None, lock)
}

/// Like `open`, for a process that has been following the last writer's commits. `followed` is called after the new
/// epoch is claimed. It returns what the process knows about the last writer's epoch.
pub fn open_warm<F: VolumeAccess>(
    fleet: &F,
    followed: &dyn Fn() -> Option<FollowedEpoch>,
    lock: impl FnMut(LockStep) -> Result<(), OpenError>,
) -> Result<Opened, OpenError> {
    let before = Survey::take(fleet)?;
    if before.is_unfinished_clone() {
        return Err(OpenError::UnfinishedClone(std::path::PathBuf::new()));
    }
    if let Some(upstream) = before.upstream().filter(|upstream| upstream.follows) {
        return Err(OpenError::Standby(if upstream.url.is_empty() { "a bucket" } else { &upstream.url }.into()));
    }
    open_any(fleet, before, followed, lock)
}

/// Opens an unfinished clone in order to finish it, or a standby in order to promote it.
pub fn open_clone<F: VolumeAccess>(
    fleet: &F,
    lock: impl FnMut(LockStep) -> Result<(), OpenError>,
) -> Result<Opened, OpenError> {
    open_any(fleet, Survey::take(fleet)?, &|| None, lock)
}

fn open_any<F: VolumeAccess>(
    fleet: &F,
    before: Survey,
    followed: &dyn Fn() -> Option<FollowedEpoch>,
    mut lock: impl FnMut(LockStep) -> Result<(), OpenError>,
) -> Result<Opened, OpenError> {
    let writable: SlotSet = before.ours().iter().chain(before.blank().iter()).collect();
    if writable.len() < WRITE_QUORUM {
        let what = format!("only {} slots can be written, but {WRITE_QUORUM} are needed", writable.len());
        return Err(before.quorum_error(what));
    }
    let number = next_epoch(fleet, &before)?;
    if fleet.key_store().is_some() {
        unlock::before_claim(fleet, &before)?;
    }
    let synchronous = if before.lease().is_some() { before.newest_superblock().cloned().map(Box::new) } else { None };
    lock(LockStep::Claim { epoch: number, slots: writable, synchronous })?;
    seeded_bug!(ClaimAfterReading: return claim_after_reading(fleet, &before, writable, number));
    let claimed = claim(fleet, &before, writable, number)?;
    seeded_bug!(WarmUnclaimed: followed().inspect(|_| withdraw_claims(fleet, claimed, number)););
    let covering = before.covering;
    let recovered =
        Survey::take(fleet).and_then(|survey| recover_any(fleet, survey, followed().as_ref())).map_err(|e| match e {
            // Another opener claimed a higher epoch, and wrote its decision after the superblocks were read.
            OpenError::UnknownEpoch { epoch, .. } if epoch > number => OpenError::Outbid { epoch },
            other => other,
        });
    if recovered.is_err() {
        withdraw_claims(fleet, claimed, number);
    }
    let recovered = recovered?;
    let previous = recovered.choice.decision.number;
    lock(LockStep::Decide { previous, is_complete: was_left_complete(&recovered) })?;
    let opened = begin_epoch(fleet, recovered, claimed, number)?;
    Ok(Opened { covering: covering.and(opened.took_part), ..opened })
}

/// Whether the last writer closed the volume cleanly, and left nothing to merge, compare or copy on any slot.
fn was_left_complete(recovered: &Recovered) -> bool {
    let survey = &recovered.survey;
    let is_complete = |slot: Slot| {
        let newest = survey.files(slot).and_then(|files| files.newest());
        newest.is_some_and(|newest| newest.gaps.is_empty() && newest.unchecked.is_empty())
    };
    recovered.clean && !survey.has_tails() && Slot::ALL.into_iter().all(is_complete)
}

/// Makes the log's tail durable on four slots and writes the decision, so that epoch `number` begins. `claimed` are the
/// slots that have its claim.
fn begin_epoch<F: Fleet>(fleet: &F, recovered: Recovered, claimed: SlotSet, number: u64) -> Result<Opened, OpenError> {
    let took_part: SlotSet = claimed.iter().filter(|s| recovered.survey.files(*s).is_some()).collect();
    seeded_bug!(DecisionBeforeTail: return decision_before_tail(fleet, recovered, took_part, number));
    // Withdraw this opener's claims only if it fails before writing its decision. Once the decision is written, another
    // opener may rely on it.
    if let Err(e) = prepare(fleet, &recovered, took_part, number) {
        withdraw_claims(fleet, claimed, number);
        return Err(e);
    }
    let opened = write_decision(fleet, recovered, took_part, number)?;
    seeded_bug!(DecisionUnfenced: return Ok(opened));
    fence_check(fleet, number, opened.recovered.survey.claimable())?;
    let opened = leftovers::set_aside(fleet, opened)?;
    let opened = raise_format(fleet, opened)?;
    remove_leftover_epochs(fleet, &opened);
    Ok(opened)
}

/// Removes the claims and superblocks of obsolete epochs from slots where killed openers have left them to pile up. The
/// open does this itself, because the writer would do it only after replaying the log. Otherwise, on a full disk, each
/// process that is killed before the end of the replay would use up more of the slot's reserve.
fn remove_leftover_epochs<F: Fleet>(fleet: &F, opened: &Opened) {
    let has_many =
        |slot: &Slot| opened.recovered.survey.files(*slot).is_some_and(|f| f.superblocks.len() > EPOCHS_KEPT);
    let slots = opened.took_part.iter().filter(has_many).collect::<SlotSet>();
    let below = opened.obsolete_below();
    if slots != SlotSet::NONE {
        // Send the call to every slot, even if a slot has nothing to remove. A failover candidate stops waiting for a
        // hung slot only after four other slots have answered the same call. If removing the obsolete files fails, the
        // writer tries again later.
        fleet.each(opened.took_part, move |slot, dir| {
            if slots.contains(slot) { superblock_io::remove_old_epochs(dir, below) } else { Ok(()) }
        });
    }
}

/// Removes superblocks in an older format from at least four slots, before anything is logged. An older release would
/// otherwise use them, and treat the new log as damage (I65, see the protocol page).
fn raise_format<F: Fleet>(fleet: &F, opened: Opened) -> Result<Opened, OpenError> {
    let survey = &opened.recovered.survey;
    if !survey.has_older_format() {
        return Ok(opened);
    }
    seeded_bug!(OldFormatStays: return Ok(opened));
    let number = opened.number;
    let answers = fleet.each(opened.took_part, move |_, dir| {
        reserve::with_reserve(dir, || superblock_io::erase_old_epochs(dir, number))
    });
    let took_part = succeeded(&answers);
    if took_part.len() < WRITE_QUORUM {
        return Err(too_few("four slots could not be upgraded to the current format", answers, Some(survey)));
    }
    // A slot whose superblocks in an older format could not be removed starts as unavailable. Those superblocks are
    // removed when the slot rejoins.
    Ok(Opened { took_part, ..opened })
}

/// Checks that no higher epoch is claimed and that the limits allow one more epoch. Then makes the groups above the
/// highest proven VDL durable on four slots.
fn prepare<F: Fleet>(fleet: &F, recovered: &Recovered, took_part: SlotSet, number: u64) -> Result<(), OpenError> {
    if recovered.survey.claim() > number {
        return Err(OpenError::Outbid { epoch: recovered.survey.claim() });
    }
    check_limits(recovered)?;
    complete_tail(fleet, recovered, took_part, number)
}

/// Refuses the open if another epoch cannot be added, because the log has run out of addresses or a manifest could not
/// list one more epoch.
fn check_limits(recovered: &Recovered) -> Result<(), OpenError> {
    let log_end = &recovered.log_end;
    if log_end.next_begin.0 >= LAST_BEGIN {
        return Err(OpenError::OutOfAddresses(log_end.vcl));
    }
    // Refuse to add another epoch if a manifest could not list it. The volume would otherwise become unreadable.
    let epochs = recovered.history.entries().len();
    if epochs >= manifest::ENTRIES_MAX {
        let what = format!(
            "the volume has had {epochs} epochs, the most that a manifest can list; it can still be read and copied to a new volume"
        );
        return Err(recovered.survey.quorum_error(what));
    }
    Ok(())
}

/// Reads the claims of `slots`. Succeeds if enough of them answer, and none has a claim above `number`.
pub fn fence_check<F: Fleet>(fleet: &F, number: u64, slots: SlotSet) -> Result<(), OpenError> {
    let answers = fleet.each(slots, |_, dir| superblock_io::highest_claim(dir));
    // Ignore blank slots, which report 0 as their highest claim. A blank slot may have replaced a slot that had a
    // claim.
    let mut claims = [None; SLOTS];
    for (claim, answer) in claims.iter_mut().zip(&answers) {
        *claim = answer.as_ref().and_then(|a| a.as_ref().ok().copied()).filter(|c| *c > 0);
    }
    match FenceCheck::judge(number, &claims) {
        FenceCheck::Clear => Ok(()),
        FenceCheck::Claimed(epoch) => Err(OpenError::Outbid { epoch }),
        FenceCheck::Unsure => Err(too_few(
            &format!("fewer than {READ_QUORUM} slots responded to the last check for another writer"),
            answers,
            None,
        )),
    }
}

#[cfg(quorate_bugs)]
fn claim_after_reading<F: VolumeAccess>(
    fleet: &F,
    before: &Survey,
    writable: SlotSet,
    number: u64,
) -> Result<Opened, OpenError> {
    let recovered = recover(fleet)?;
    let claimed = claim(fleet, before, writable, number)?;
    begin_epoch(fleet, recovered, claimed, number)
}

#[cfg(quorate_bugs)]
fn decision_before_tail<F: Fleet>(
    fleet: &F,
    recovered: Recovered,
    took_part: SlotSet,
    number: u64,
) -> Result<Opened, OpenError> {
    let opened = write_decision(fleet, recovered, took_part, number)?;
    complete_tail(fleet, &opened.recovered, opened.took_part, number)?;
    fence_check(fleet, number, opened.recovered.survey.claimable())?;
    Ok(opened)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::options::Options;
    use crate::engine::format::file_name::FileName;
    use crate::engine::format::superblock::Durability;
    use crate::engine::slot::sequential::SequentialSlots;

    #[test]
    fn openers_that_die_after_their_decision_leave_a_bounded_number_of_files() {
        let (slots, id) = (SequentialSlots::in_memory(), uuid::Uuid::from_u128(7));
        let Options { page_size, pg_size, .. } = Options::default();
        create(
            &slots,
            Geometry { volume: id, log: id, page_size, block_size: 4096, pg_size, is_fork: false },
            Durability::Dsync,
        )
        .unwrap();
        for _ in 0..12 {
            open(&slots, |_| Ok(())).unwrap();
            for dir in slots.0.iter().flatten() {
                let names = dir.list().unwrap();
                assert!(names.iter().filter(|name| matches!(name, FileName::Epoch(_))).count() <= 3, "{names:?}");
            }
        }
    }
}
