//! Reads the volume from all slots, and decides where the log ends. These steps of an open change nothing, and both
//! readers and writers use them.

use crate::base::bugs::seeded_bug;
use crate::base::lsn::{Lsn, PageId, format};
use crate::engine::checkpoint::freed::FreedRanges;
use crate::engine::checkpoint::manifest::Manifest;
use crate::engine::checkpoint::preamble;
use crate::engine::checkpoint::retention::{NO_STAMPS, Retention};
use crate::engine::disk::{Fleet, SlotDirs};
use crate::engine::format::record::RecordKind;
use crate::engine::page::log_reader::{LogReader, OwnedRecord};
use crate::engine::page::log_source::ReadFaults;
use crate::engine::quorum::epochs::{EpochEntry, EpochHistory, reach};
use crate::engine::quorum::log_end::{FoundGroups, LogEnd};
use crate::engine::quorum::vote::{self, ChosenDecision};
use crate::engine::recovery::scan::{Groups, LoggedChange, Scanner};
use crate::engine::recovery::survey::Survey;
use crate::engine::recovery::unlock;
use crate::engine::slot::access::VolumeAccess;
use crate::error::{OpenError, ReadError, SlotFaults};
use crate::health::Gap;

/// A volume as recovered from all reachable slots: the log up to its end, and the states built from it.
pub struct Recovered {
    pub survey: Survey,
    pub choice: ChosenDecision,
    /// The entire epoch history as recovery found it. The last epoch has no end yet.
    pub history: EpochHistory,
    /// The address of the manifest that superblocks name, and its redo point. Both are 0 before the first checkpoint.
    pub named: (Lsn, Lsn),
    /// The address at which the manifest that superblocks reference ends.
    pub named_end: Lsn,
    /// The highest VDL found in the scanned records of epochs that have ended, or 0. A VDL counts only if it lies
    /// within its record's own epoch. The log up to this address is final, even if a later opener chooses another epoch
    /// history.
    pub closed_vdl: Lsn,
    /// The ranges freed by the manifest that superblocks reference. Ranges freed only by a newer manifest are still
    /// needed, because the next opener may read the referenced one again (I40: see the protocol page).
    pub freed: FreedRanges,
    /// One state per manifest, in order: first the manifest that the superblocks reference, then all newer manifests in
    /// the log. Each manifest supersedes the previous one, even if no superblock references it.
    pub states: Vec<RecoveredState>,
    /// The page changes up to the end of the log. They start at the redo point of the manifest that the superblocks
    /// reference.
    pub changes: Vec<LoggedChange>,
    pub log_end: LogEnd,
    /// The groups of the last writer's epoch that a scan found, and the slots that have them.
    pub seen: FoundGroups,
    /// The contents of the groups that lie beyond the highest VDL that recovery could prove. An opener copies these
    /// groups to the slots that lack them.
    pub groups: Groups,
    /// The volume was closed cleanly, so no log was scanned.
    pub clean: bool,
    /// Bytes of log that were read.
    pub bytes_read: u64,
    /// The lowest and highest timestamps of the commits since the newest state's redo point. The range may be too wide.
    pub stamps: (u64, u64),
}

/// A manifest in the log. Each state between it and the next manifest is rebuilt from its page table and the later page
/// changes.
pub struct RecoveredState {
    pub manifest: Manifest,
    /// The address of the manifest; 0 before the first checkpoint.
    pub lsn: Lsn,
    /// The end of the manifest's record, where the manifest takes effect.
    since: Lsn,
    /// The address from which changes are not in the manifest's page table.
    redo: Lsn,
}

impl Recovered {
    /// A volume that was just created.
    pub fn new_volume(survey: Survey, choice: ChosenDecision, history: EpochHistory, begin: Lsn) -> Recovered {
        Recovered {
            survey,
            choice,
            history,
            named: (Lsn::NONE, Lsn::NONE),
            named_end: Lsn::NONE,
            closed_vdl: Lsn::NONE,
            freed: FreedRanges::default(),
            states: vec![RecoveredState {
                manifest: Manifest::first(begin),
                lsn: Lsn::NONE,
                since: Lsn::NONE,
                redo: begin,
            }],
            changes: Vec::new(),
            log_end: LogEnd { vdl_floor: begin, vcl: begin, end: begin, tail: Vec::new(), next_begin: begin },
            seen: FoundGroups::new(),
            groups: Groups::new(),
            clean: true,
            bytes_read: 0,
            stamps: NO_STAMPS,
        }
    }

    /// The manifest from which the state at the end of the log is rebuilt.
    pub fn newest(&self) -> &RecoveredState {
        self.at(Lsn::MAX).0
    }

    /// The manifest from which the state below `at` is rebuilt, and the page changes that its page table lacks.
    pub fn at(&self, at: Lsn) -> (&RecoveredState, &[LoggedChange]) {
        let next = self.states.partition_point(|s| s.since <= at).max(1);
        let state = &self.states[next - 1];
        let until = self.states.get(next).map_or(Lsn::MAX, |next| next.since);
        let index = |lsn| self.changes.partition_point(|c| c.lsn < lsn);
        (state, &self.changes[index(state.redo)..index(until)])
    }

    /// The address ranges of all epochs, without the freed ranges.
    pub fn kept(&self) -> Vec<EpochEntry> {
        self.freed.kept(&self.history)
    }
}

impl RecoveredState {
    /// The past states that are kept, as the manifest lists them.
    pub fn past(&self) -> Retention {
        self.manifest.past_at(self.lsn)
    }
}

/// The facts about a writer's epoch that a process has learned by following that writer.
pub struct FollowedEpoch {
    pub epoch: u64,
    /// The follower knows that the log is acknowledged up to this address, even if no record proves it.
    pub acknowledged: Lsn,
    pub read: Option<KnownLog>,
}

/// The page changes and manifests that a follower has already read between the group boundaries `from` and `to`. The
/// group at `to` begins an epoch or a checkpoint, or ends an acknowledged MTR.
pub struct KnownLog {
    pub from: Lsn,
    pub to: Lsn,
    pub changes: Vec<LoggedChange>,
    pub stamps: (u64, u64),
}

/// The maximum number of attempts to read a volume whose running writer keeps finishing checkpoints meanwhile.
const TRIES: usize = 8;

/// Reads the volume, and decides where the log ends. Changes nothing.
///
/// # Errors
/// [`OpenError::UnfinishedClone`], with an empty path, and those of a volume that cannot be read.
pub fn recover<F: VolumeAccess>(fleet: &F) -> Result<Recovered, OpenError> {
    let survey = Survey::take(fleet)?;
    if survey.is_unfinished_clone() {
        return Err(OpenError::UnfinishedClone(std::path::PathBuf::new()));
    }
    recover_any(fleet, survey, None)
}

/// The commits that a standby has lost sight of: its log ends at a group that no slot has, and later groups remain. A write
/// that was torn by a power cut looks the same as damage on all copies (I78).
pub fn stranded_commits<F: Fleet>(fleet: &F, recovered: &Recovered) -> Result<Option<Gap>, OpenError> {
    let Recovered { survey, history, log_end, .. } = recovered;
    if !survey.upstream().is_some_and(|upstream| upstream.follows) {
        return Ok(None);
    }
    match Scanner::new(fleet, survey).scan_open_epoch(history, log_end.vcl, Lsn::NONE, &mut Vec::new()) {
        Err(OpenError::Lost { lsn, known, .. }) => Ok(Some(Gap { from: lsn, to: known })),
        scanned => scanned.map(|_| None),
    }
}

/// [`recover`], also for a clone that is not finished.
pub fn recover_any<F: VolumeAccess>(
    fleet: &F,
    mut survey: Survey,
    followed: Option<&FollowedEpoch>,
) -> Result<Recovered, OpenError> {
    let newest_manifest = |survey: &Survey| survey.manifests().last().map(|(lsn, ..)| *lsn);
    for _ in 1..TRIES {
        let before = newest_manifest(&survey);
        let error = match recover_from(fleet, survey, followed) {
            Err(error) => error,
            recovered => return recovered,
        };
        // A running writer may have written a newer manifest and freed log that this attempt needed. If there is a
        // newer manifest, retry with it.
        match Survey::take(fleet) {
            Ok(newer) if newest_manifest(&newer) > before => survey = newer,
            _ => return Err(error),
        }
    }
    recover_from(fleet, survey, followed)
}

fn recover_from<F: Fleet>(fleet: &F, survey: Survey, followed: Option<&FollowedEpoch>) -> Result<Recovered, OpenError> {
    let votes = survey.votes();
    let unreadable = |e: vote::NoDecision| survey.quorum_error(format!("the volume cannot be read: {e}"));
    let mut choice = vote::choose_decision(&votes).map_err(unreadable)?;
    let dirs = survey.answering_dirs(fleet);
    let NamedManifest { manifest, lsn, end: manifest_end, history } = read_named_manifest(&survey, &dirs, &choice)?;
    choice.recount(&votes, &history).map_err(unreadable)?;
    let redo = manifest.redo.max(history.entries()[0].begin);
    let log = match choice.decision.clean {
        Some(end) => closed_log(fleet, &survey, &choice, end)?,
        None => scan_log(fleet, &survey, &history, redo, manifest_end.max(choice.join), followed)?,
    };
    let named = NamedManifest { manifest, lsn, end: manifest_end, history };
    build_recovered(survey, choice, dirs, named, log)
}

/// Builds the result of a recovery, and reads the manifests in the log that are newer than the referenced one.
pub(super) fn build_recovered(
    survey: Survey,
    choice: ChosenDecision,
    dirs: SlotDirs,
    NamedManifest { manifest, lsn, history, end: named_end }: NamedManifest,
    mut log: ScannedLog,
) -> Result<Recovered, OpenError> {
    let redo = manifest.redo.max(history.entries()[0].begin);
    unlock::check_sealed(&survey)?;
    let newer = log.take_manifests(lsn);
    let named = (lsn, if lsn.is_none() { Lsn::NONE } else { manifest.redo });
    let freed = manifest.freed.clone();
    let mut states = vec![RecoveredState { manifest, lsn, since: Lsn::NONE, redo }];
    read_newer_states(&survey.reader(dirs, &history), newer, &mut states)?;
    let ScannedLog { changes, closed_vdl, log_end, seen, groups, bytes_read, stamps } = log;
    let clean = choice.decision.clean.is_some();
    Ok(Recovered {
        survey,
        choice,
        history,
        named,
        named_end,
        closed_vdl,
        freed,
        states,
        changes,
        log_end,
        seen,
        groups,
        clean,
        bytes_read,
        stamps,
    })
}

/// The newest manifest that superblocks name, or an empty one before the first checkpoint.
pub(super) struct NamedManifest {
    pub manifest: Manifest,
    pub lsn: Lsn,
    /// The end of the manifest's record. Superblocks reference a manifest only after VDL has passed it.
    pub end: Lsn,
    /// The chosen history, with the older epochs that only the manifest lists.
    pub history: EpochHistory,
}

fn read_named_manifest(survey: &Survey, dirs: &SlotDirs, choice: &ChosenDecision) -> Result<NamedManifest, OpenError> {
    let history = choice.decision.history.clone();
    match named_manifests(survey, &history).first() {
        Some(&lsn) => read_manifest(survey, dirs, history, lsn),
        None => {
            survey.key_store.set_ring(None);
            Ok(no_manifest(history))
        }
    }
}

/// An empty manifest for a volume that has no checkpoint yet.
pub(super) fn no_manifest(history: EpochHistory) -> NamedManifest {
    let manifest = Manifest::first(history.entries()[0].begin);
    NamedManifest { manifest, lsn: Lsn::NONE, end: Lsn::NONE, history }
}

/// The manifests that superblocks reference, starting with the newest manifest of the newest epoch. A manifest is
/// listed only if both it and its superblock's epoch belong to the chosen epoch history.
///
/// The order is by epoch and not by address. A fenced writer may have left a manifest at a higher address, and that
/// manifest's keys may be unable to decrypt the next writer's log.
pub(super) fn named_manifests(survey: &Survey, history: &EpochHistory) -> Vec<Lsn> {
    newest_first(survey.manifests(), history)
}

/// Orders the result of [`Survey::manifests`] as [`named_manifests`] says.
fn newest_first(mut named: Vec<(Lsn, Lsn, u64)>, history: &EpochHistory) -> Vec<Lsn> {
    let is_in = |(lsn, _, epoch): &(Lsn, Lsn, u64)| history.contains_epoch(*epoch) && history.at(*lsn).is_some();
    named.sort_by_key(|(.., epoch)| *epoch);
    seeded_bug!(LateManifestWins: named.sort_unstable());
    named.into_iter().rev().filter(is_in).map(|(lsn, ..)| lsn).collect()
}

/// Reads the manifest at `lsn`. `history` is the chosen history as superblocks list it.
pub(super) fn read_manifest(
    survey: &Survey,
    dirs: &SlotDirs,
    mut history: EpochHistory,
    lsn: Lsn,
) -> Result<NamedManifest, OpenError> {
    let mut record = LogReader::new(survey.geometry, dirs.clone(), history.clone()).record(lsn, 4096);
    if record.as_ref().is_ok_and(|record| record.fields.preamble_len() > 0 || survey.key_store.requires_encryption) {
        unlock::by_manifest(survey, dirs, &history, lsn)?;
        record = survey.reader(dirs.clone(), &history).record(lsn, 4096);
    }
    let record = record.map_err(|mut faults| {
        // For slots that are excluded from the open, report why they were excluded instead of the read error.
        let found = survey.faults().0;
        faults.retain(|(slot, _)| !found.iter().any(|(s, _)| s == slot));
        faults.extend(found);
        faults.sort_by_key(|(slot, _)| *slot);
        lost(lsn, faults)
    })?;
    // Use this manifest's keyring, replacing that of any manifest that was tried before.
    match preamble::keyring(&record.fields, &record.payload) {
        Some(keyring) => survey.key_store.unlock(survey.geometry.log, keyring)?,
        None => survey.key_store.set_ring(None),
    }
    let mut manifest = decode_manifest(lsn, &record)?;
    history.extend_back(&manifest.history);
    // Parts of the page table may be stored in old epochs that only the manifest lists, so read with the extended
    // history.
    let reader = survey.reader(dirs.clone(), &history);
    manifest.root.pending = reader.pending(&manifest.root)?;
    Ok(NamedManifest { manifest, lsn, end: lsn + record.len, history })
}

/// The result of scanning the log from the redo point to the end of the log.
pub(super) struct ScannedLog {
    pub changes: Vec<LoggedChange>,
    pub closed_vdl: Lsn,
    pub log_end: LogEnd,
    pub seen: FoundGroups,
    pub groups: Groups,
    pub bytes_read: u64,
    pub stamps: (u64, u64),
}

impl ScannedLog {
    /// Removes the manifests from the scanned changes, and returns those that lie above the address `named`.
    fn take_manifests(&mut self, named: Lsn) -> Vec<LoggedChange> {
        let newer = |c: &&LoggedChange| c.kind == RecordKind::Manifest && c.lsn > named;
        let manifests = self.changes.iter().filter(newer).copied().collect();
        self.changes.retain(|c| c.kind != RecordKind::Manifest);
        manifests
    }
}

/// The log after a clean close, which ended at `end`: it need not be scanned.
fn closed_log<F: Fleet>(
    fleet: &F,
    survey: &Survey,
    choice: &ChosenDecision,
    end: Lsn,
) -> Result<ScannedLog, OpenError> {
    let log_end =
        LogEnd { vdl_floor: end, vcl: end, end, tail: Vec::new(), next_begin: end.ceil(survey.geometry.block()) };
    // Check that the log does not continue with a later epoch whose superblocks were lost. Such an epoch would begin
    // right after the LSN of the clean close. If its opener did not see the clean mark, it would begin at a higher
    // address.
    let begins = [log_end.next_begin, reach(end), reach(end) + format::EXTENT];
    Scanner::new(fleet, survey).check_no_successor(choice.decision.history.last().epoch, begins)?;
    Ok(ScannedLog {
        changes: Vec::new(),
        closed_vdl: Lsn::NONE,
        log_end,
        seen: FoundGroups::new(),
        groups: Groups::new(),
        bytes_read: 0,
        // No commit was read, so assume the widest range of commit times.
        stamps: (0, u64::MAX),
    })
}

/// Scans the log from `redo` on, and decides where it ends.
fn scan_log<F: Fleet>(
    fleet: &F,
    survey: &Survey,
    history: &EpochHistory,
    redo: Lsn,
    vdl_floor: Lsn,
    followed: Option<&FollowedEpoch>,
) -> Result<ScannedLog, OpenError> {
    let followed = followed.filter(|followed| followed.epoch == history.last().epoch);
    seeded_bug!(WitnessForgotten: followed = None);
    let vdl_floor = followed.map_or(vdl_floor, |followed| followed.acknowledged.max(vdl_floor));
    let mut changes = Vec::new();
    let mut from = redo;
    let mut scanner = Scanner::new(fleet, survey);
    // A follower knows the highest VDL. A standby's groups carry the VDLs of its primary, and it writes many at once, so
    // after a power cut one of them proves nothing about the others (I78, see the protocol page).
    scanner.ignores_later_vdls = followed.is_some() || survey.upstream().is_some_and(|upstream| upstream.follows);
    if let Some(known) = followed.and_then(|w| w.read.as_ref()).filter(|known| (known.from..=known.to).contains(&redo))
    {
        changes = known.changes.clone();
        from = known.to;
        scanner.stamps = known.stamps;
    }
    let mut closed_vdl = Lsn::NONE;
    for entry in history.since(from) {
        if entry.end != Lsn::MAX {
            closed_vdl = scanner.scan_closed_epoch(*entry, from, &mut changes)?.unwrap_or(closed_vdl);
        }
    }
    let (seen, log_end, groups) = scanner.scan_open_epoch(history, from, vdl_floor, &mut changes)?;
    changes.retain(|c| c.lsn >= redo);
    Ok(ScannedLog {
        changes,
        closed_vdl,
        log_end,
        seen,
        groups,
        bytes_read: scanner.bytes_read,
        stamps: scanner.stamps,
    })
}

/// Reads the manifests in the log that are newer than the one that the superblocks reference, and adds their states to
/// `states`.
fn read_newer_states(
    reader: &LogReader,
    manifests: Vec<LoggedChange>,
    states: &mut Vec<RecoveredState>,
) -> Result<(), ReadError> {
    for LoggedChange { lsn, end, base, .. } in manifests {
        let is_rewind = !base.is_none();
        seeded_bug!(RewindNotReplayed: if is_rewind { continue; });
        seeded_bug!(ManifestUnnamed: if !is_rewind { continue; });
        let record = reader.record(lsn, 4096).map_err(|faults| reader.unreadable(PageId::ROOT, lsn, faults))?;
        let mut manifest = decode_manifest(lsn, &record)?;
        manifest.root.pending = reader.pending(&manifest.root)?;
        // After a rewind, replay only from its manifest on: the earlier page changes are not part of the restored
        // state.
        let redo = if is_rewind { lsn } else { manifest.redo };
        states.push(RecoveredState { manifest, lsn, since: end, redo });
    }
    Ok(())
}

pub fn decode_manifest(lsn: Lsn, record: &OwnedRecord) -> Result<Manifest, ReadError> {
    let manifest = Manifest::of_record(&record.fields, &record.payload);
    manifest.ok_or(ReadError::Corrupt { page: PageId::ROOT, lsn, what: "it is not a manifest" })
}

fn lost(lsn: Lsn, faults: ReadFaults) -> ReadError {
    ReadError::Lost { page: PageId::ROOT, lsn, slots: SlotFaults(faults) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::engine::quorum::epochs::EpochEntry;

    #[test]
    fn the_manifest_of_the_newest_epoch_wins_over_a_later_one() {
        let overtaken = EpochEntry { epoch: 1, begin: Lsn(4096), end: Lsn(1 << 20) };
        let successor = EpochEntry { epoch: 2, begin: Lsn(64 << 20), end: Lsn::MAX };
        let history = EpochHistory::from_entries(vec![overtaken, successor]).unwrap();
        let (early, late, redo) = (Lsn(8192), Lsn(16384), Lsn(4096));
        assert_eq!(newest_first(vec![(early, redo, 2), (late, redo, 1)], &history), [early, late]);
        assert_eq!(newest_first(vec![(early, redo, 2), (late, redo, 2)], &history), [late, early]);
    }

    crate::base::bugs::noticed! {
        LateManifestWins by the_manifest_of_the_newest_epoch_wins_over_a_later_one
    }
}
