//! The claim step of an open: formats blank slots, and claims the next epoch on at least four slots. From then on these
//! slots promise to serve no lower epoch (I8, I12: see the protocol page).

use crate::base::bugs::seeded_bug;
use crate::base::lsn::{EpochNumber, Slot, SlotSet, format};
use crate::engine::disk::{Fleet, SlotDir};
use crate::engine::format::file_name::FileName;
use crate::engine::format::superblock::Superblock;
use crate::engine::quorum::WRITE_QUORUM;
use crate::engine::quorum::vote::{self, Join};
use crate::engine::recovery::answers::{succeeded, too_few};
use crate::engine::recovery::survey::Survey;
use crate::engine::slot::blank::check_site;
use crate::engine::slot::{reserve, superblock_io};
use crate::error::OpenError;
use std::io;

/// The epoch number that an opener claims. It is higher than every claim and decision that the opener found on the
/// slots.
pub fn next_epoch<F: Fleet>(fleet: &F, survey: &Survey) -> Result<u64, OpenError> {
    let choice = vote::choose_decision(&survey.votes());
    let choice = choice.map_err(|e| survey.quorum_error(format!("the volume cannot be opened: {e}")))?;
    let claimed = choice.claim.max(survey.claim());
    let number = fleet.next_epoch(claimed);
    let number = number.map_err(|source| OpenError::Io { path: "a random number".into(), source })?;
    if number >= format::NUMBER_LIMIT {
        let what = format!(
            "epoch {} is claimed, and no higher one is possible; the volume did not write the file claim-{claimed}",
            EpochNumber(claimed)
        );
        return Err(survey.quorum_error(what));
    }
    Ok(number)
}

/// Claims epoch `number` on the `writable` slots, and returns the slots that now have the claim. Blank slots are
/// formatted first.
pub fn claim<F: Fleet>(fleet: &F, survey: &Survey, writable: SlotSet, number: u64) -> Result<SlotSet, OpenError> {
    let Some(mut newest) = survey.newest_superblock().cloned() else {
        return Err(survey.quorum_error("no superblock can be read"));
    };
    newest.mounts = survey.mounts;
    newest.unfinished = survey.is_unfinished_clone();
    seeded_bug!(NoClaim: return Ok(writable));
    let blank = survey.blank();
    newest.disks = survey.disks();
    blank.iter().for_each(|slot| newest.disks.forget(slot));
    let highest_claim = survey.claim();
    let answers = fleet.each(writable, move |slot, dir| {
        reserve::with_reserve(dir, || {
            if blank.contains(slot) {
                check_site(dir, slot, true, &newest.mounts)?;
                format_slot(dir, slot, &newest, highest_claim)?;
            }
            seeded_bug!(ClaimNotExclusive: return dir.create_new(FileName::Claim(number)).or(Ok(())));
            dir.create_new(FileName::Claim(number))
        })
    });
    let claimed = succeeded(&answers);
    if claimed.len() >= WRITE_QUORUM {
        return Ok(claimed);
    }
    withdraw_claims(fleet, claimed, number);
    let is_taken = |a: &Option<io::Result<()>>| matches!(a, Some(Err(e)) if e.kind() == io::ErrorKind::AlreadyExists);
    if answers.iter().any(is_taken) {
        return Err(OpenError::Outbid { epoch: number });
    }
    Err(too_few("the epoch could not be claimed on four slots", answers, Some(survey)))
}

/// Withdraws the claims of epoch `number`, so that a failed open leaves no files. The opener calls this if it gives up
/// before it has chosen an epoch history. A claim that cannot be removed does no harm: a killed opener leaves its
/// claims behind too.
pub fn withdraw_claims<F: Fleet>(fleet: &F, claimed: SlotSet, number: u64) {
    seeded_bug!(ClaimStays: return);
    fleet.each(claimed, move |_, dir| {
        // Keep the claim if the slot has a tail file of this epoch. Another opener may rely on the groups in that file.
        // Without the claim, the next opener could reuse the epoch number and overwrite the file.
        let has_tail = dir.list()?.contains(&FileName::Tail(number));
        seeded_bug!(TailUnclaimed: has_tail = false);
        if !has_tail {
            dir.remove(FileName::Claim(number))?;
        }
        reserve::refill_first(dir)
    });
}

/// Formats a blank slot with the highest known claim and a copy of the newest superblock.
fn format_slot(dir: &dyn SlotDir, slot: Slot, newest: &Superblock, highest_claim: u64) -> io::Result<()> {
    let superblock = Superblock { slot, join: Join::Unset, version: 0, incarnation: 1, clean: None, ..newest.clone() };
    // The slot needs a file for the highest claim only if that claim is above the superblock's epoch, because a
    // superblock already counts as a claim of its own epoch.
    let has_claim = highest_claim > newest.number;
    seeded_bug!(FormatWithoutClaim: has_claim = false);
    seeded_bug!(SuperblockBeforeClaim: return superblock_before_claim(dir, &superblock, has_claim, highest_claim));
    // Write the claim before the superblock, because fence checks count the slot's answer as soon as it has a
    // superblock.
    if has_claim {
        copy_claim(dir, highest_claim)?;
    }
    superblock_io::write_super(dir, &superblock)
}

/// Copies another opener's claim to a slot that is being formatted.
fn copy_claim(dir: &dyn SlotDir, claim: u64) -> io::Result<()> {
    match dir.create_new(FileName::Claim(claim)) {
        // An earlier, interrupted attempt to format the slot has already created this claim file.
        Err(e) if e.kind() == io::ErrorKind::AlreadyExists => Ok(()),
        other => other,
    }
}

#[cfg(quorate_bugs)]
fn superblock_before_claim(dir: &dyn SlotDir, superblock: &Superblock, has_claim: bool, claim: u64) -> io::Result<()> {
    superblock_io::write_super(dir, superblock)?;
    if has_claim { copy_claim(dir, claim) } else { Ok(()) }
}
