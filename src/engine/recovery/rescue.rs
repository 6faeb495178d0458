//! Reads a volume that has too few good slots for an open. A rescue shows the newest state that the remaining slots
//! hold without a gap, and cannot tell whether the volume had a newer one. Nothing is written or decided.

use crate::base::lsn::{Lsn, Slot, SlotSet};
use crate::engine::disk::Fleet;
use crate::engine::quorum::log_end::{FoundGroups, LogEnd};
use crate::engine::quorum::vote::{ChosenDecision, Votes};
use crate::engine::recovery::recover::{self, NamedManifest, Recovered, ScannedLog};
use crate::engine::recovery::scan::{Groups, Scanner};
use crate::engine::recovery::survey::Survey;
use crate::engine::slot::access::VolumeAccess;
use crate::error::OpenError;

/// Recovers what the reachable slots hold of the volume. If the result's `log_end.vdl_floor` lies above `log_end.end`,
/// some acknowledged commits are on none of those slots.
pub fn rescue<F: VolumeAccess>(fleet: &F) -> Result<Recovered, OpenError> {
    let survey = Survey::take(fleet)?;
    if survey.is_of_several_volumes() {
        return Err(survey.quorum_error(
            "the slots belong to different volumes, and too few are left to tell which is the right one",
        ));
    }
    let Some(choice) = newest_decision(&survey.votes()) else {
        return Err(survey.quorum_error("no reachable slot has a valid superblock"));
    };
    let dirs = survey.answering_dirs(fleet);
    let history = &choice.decision.history;
    let mut newest_error = None;
    // If a manifest cannot be read, fall back to an older checkpoint. That only means scanning more log.
    let mut named = None;
    for lsn in recover::named_manifests(&survey, history) {
        match recover::read_manifest(&survey, &dirs, history.clone(), lsn) {
            Ok(manifest) => {
                named = Some(manifest);
                break;
            }
            Err(e) => newest_error = newest_error.or(Some(e)),
        }
    }
    let named = match (named, newest_error) {
        (Some(named), _) => named,
        (None, Some(error)) => return Err(error),
        (None, None) => recover::no_manifest(history.clone()),
    };
    let proven_by_superblocks = choice.join.max(choice.decision.clean.unwrap_or(Lsn::NONE));
    let log = scan(fleet, &survey, &named, proven_by_superblocks);
    recover::build_recovered(survey, choice, dirs, named, log)
}

/// Returns the newest decision (choice of epoch history) that any slot has stored. Unlike an open, this needs no read
/// quorum.
pub(super) fn newest_decision(votes: &Votes) -> Option<ChosenDecision> {
    let known = || votes.iter().flatten();
    let best = known().filter_map(|v| v.decision.as_ref()).max_by_key(|d| (d.number, d.clean))?;
    let holds =
        |s: &Slot| votes[s.index()].as_ref().and_then(|v| v.decision.as_ref()).is_some_and(|d| d.number == best.number);
    let holders: SlotSet = Slot::ALL.into_iter().filter(holds).collect();
    Some(ChosenDecision {
        holders,
        claim: known().map(|v| v.claim).max().unwrap_or(0).max(best.number),
        voters: holders,
        join: known().filter_map(|v| v.join.votes_from(&best.history)).max().unwrap_or(Lsn::NONE),
        decision: best.clone(),
    })
}

/// Scans the log from the redo point to the first group that no slot has.
fn scan<F: Fleet>(fleet: &F, survey: &Survey, named: &NamedManifest, proven_by_superblocks: Lsn) -> ScannedLog {
    let mut scanner = Scanner::new(fleet, survey);
    let mut changes = Vec::new();
    let mut seen = FoundGroups::new();
    let first = named.history.entries()[0].begin;
    let redo = named.manifest.redo.max(first);
    let mut vcl = redo;
    let mut end = redo;
    for entry in named.history.since(redo) {
        let mut found = FoundGroups::new();
        vcl = scanner.scan_run(redo.max(entry.begin), entry.epoch, &mut found, &mut changes);
        // Ignore records beyond the end of their epoch: the next opener discarded them.
        end = found.values().filter_map(|group| group.cpl).filter(|cpl| *cpl <= entry.end).max().unwrap_or(end);
        changes.retain(|c| c.lsn < entry.begin || c.end <= entry.end);
        seen.append(&mut found);
        if vcl < entry.end {
            break;
        }
    }
    changes.retain(|c| c.lsn >= redo && c.end <= end);
    let proven = seen.values().map(|group| group.vdl).max().unwrap_or(Lsn::NONE);
    let vdl_floor = proven.max(named.end).max(proven_by_superblocks);
    let log_end = LogEnd { vdl_floor, vcl, end, tail: Vec::new(), next_begin: vcl };
    let bytes_read = scanner.bytes_read;
    let stamps = scanner.stamps;
    ScannedLog { changes, closed_vdl: Lsn::NONE, log_end, seen, groups: Groups::new(), bytes_read, stamps }
}
