//! The checks of a volume after a power cut.

use super::Outcome;
use super::contents::{Contents, whole_commits};
use super::plan::{Plan, STRIPE};
use super::recording::Promised;
use super::workload::azs;
use crate::common;
use crate::common::Random;
use quorate::{Difference, DifferenceKind, View, Volume};
use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

fn has_all(view: View, plan: &Plan, promised: Promised) -> Outcome {
    let found = whole_commits(view, plan.tables)?;
    if found.iter().zip(promised).any(|(found, promised)| *found < promised) {
        return Err(format!("commits are lost: {promised:?} were acknowledged, and {found:?} are there").into());
    }
    Ok(())
}

/// The volume opens for writing, and has all commits. After a close `verify` finds four good copies of everything.
pub fn with_all_slots(at: &Path, plan: &Plan, promised: Promised) -> Outcome {
    let contents = Contents::of(Volume::open(azs(at, plan), &plan.options())?, plan.tables)?;
    has_all(contents.volume().view(), plan, promised)?;
    contents.close()?;
    let found = Volume::open_read_only(azs(at, plan), &plan.options())?.verify();
    // A close does not wait for all of the repair.
    let is_loss = |one: &Difference| {
        let beside = found.differences.iter().filter(|other| other.lsn <= one.lsn && one.lsn < other.end);
        one.kind == DifferenceKind::Differs || beside.map(|other| other.slot).collect::<BTreeSet<_>>().len() > 2
    };
    if !found.unreadable.is_empty() || found.more > 0 || found.differences.iter().any(is_loss) {
        return Err(format!("verify finds a loss: {found:?}").into());
    }
    Ok(())
}

/// Before any repair each slot has a whole form of the first stripe.
pub fn with_first_stripe_whole(at: &Path, plan: &Plan, promised: Promised) -> Outcome {
    let found = Volume::open_read_only(azs(at, plan), &plan.options())?.verify();
    if !found.unreadable.is_empty() || found.differences.iter().any(|one| one.lsn.0 < STRIPE) {
        return Err(format!("verify finds damage: {found:?}").into());
    }
    without_three_slots(at, plan, promised)?;
    with_all_slots(at, plan, promised)
}

/// A commit with only three copies shows in one choice of three slots. So the long form tries all 20. The short one tries
/// each AZ with one more slot.
fn choices(seed: u64) -> Vec<Vec<usize>> {
    if common::cases(3, 20) == 20 {
        let slots = |set: u8| (0..6).filter(|slot| set >> slot & 1 == 1).collect();
        return (0u8..64).filter(|set| set.count_ones() == 3).map(slots).collect();
    }
    let mut random = Random::new(seed);
    [0, 2, 4].map(|first| vec![first, first + 1, (first + 2 + random.below(4) as usize) % 6]).into()
}

/// A reader finds all commits although three slots are gone. It writes nothing, so one copy of the disks serves for all
/// choices.
pub fn without_three_slots(at: &Path, plan: &Plan, promised: Promised) -> Outcome {
    let azs = azs(at, plan);
    let home = |slot: usize| azs[slot / 2].join(format!("slot-{slot}"));
    let away = |slot: usize| azs[slot / 2].with_file_name(format!("away-{slot}"));
    for gone in choices(promised.iter().sum()) {
        gone.iter().try_for_each(|slot| fs::rename(home(*slot), away(*slot)))?;
        let check = || has_all(Volume::open_read_only(azs.clone(), &plan.options())?.view_visible(), plan, promised);
        check().map_err(|error| format!("without the slots {gone:?}: {error}"))?;
        gone.iter().try_for_each(|slot| fs::rename(away(*slot), home(*slot)))?;
    }
    Ok(())
}
