//! The survey step of an open: reads each slot's superblocks and claims, finds out which volume this is, and which
//! slots belong to it.

use crate::base::bugs::seeded_bug;
use crate::base::lsn::{Lsn, SLOTS, Slot, SlotSet, format};
use crate::config::placement::AzPaths;
use crate::engine::disk::{Fleet, SlotDirs, SlotSite, fault_of};
use crate::engine::format::superblock::{ColdSetting, CommitSetting, DiskRecord, Geometry, Superblock};
use crate::engine::page::log_reader::LogReader;
use crate::engine::page::log_source::LogSource;
use crate::engine::quorum::READ_QUORUM;
use crate::engine::quorum::epochs::EpochHistory;
use crate::engine::quorum::mounts::{BlankSlot, SlotMounts, judge_blank};
use crate::engine::quorum::vote::{Decision, Join, SlotVote, Votes};
use crate::engine::recovery::branches::Evidence;
use crate::engine::recovery::overwritten;
use crate::engine::remote::fallback::BucketFallback;
use crate::engine::seal::key_store::KeyStore;
use crate::engine::slot::access::VolumeAccess;
use crate::engine::slot::slot_files::{SlotFiles, read_files};
use crate::engine::slot::superblock_io::highest_claim;
use crate::error::{OpenError, SlotFault, SlotFaults, SuperFault};
use crate::health::Upstream;
use std::io;
use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::sync::Arc;
use uuid::Uuid;

/// The result of reading the superblocks and claims of all six slots.
#[derive(Debug)]
pub struct Survey {
    pub geometry: Geometry,
    pub statuses: [SlotStatus; SLOTS],
    /// The highest claim on each slot; 0 where there is none.
    claims: [u64; SLOTS],
    /// The mount of each slot. For a missing slot, it is the mount that the superblocks record.
    pub mounts: SlotMounts,
    /// The slots that are blank because another disk was mounted over their former directories.
    pub covering: SlotSet,
    /// The epochs that a copy of the volume has overwritten. Their files are ignored (I100).
    pub overwritten: Option<RangeInclusive<u64>>,
    /// The AZs, if the volume is a named fork.
    pub fork_azs: Option<AzPaths>,
    pub key_store: Arc<KeyStore>,
    pub fallback: Option<Arc<BucketFallback>>,
}

#[derive(Debug)]
pub enum SlotStatus {
    /// The slot belongs to this volume, and is in the right position.
    Ours(SlotFiles),
    /// The slot can be formatted: its directory is empty, or holds only the files of an interrupted formatting.
    Blank,
    /// The slot has a fault that keeps the open from using it.
    Fault(SlotFault),
}

impl Survey {
    /// Reads all slots. The volume's identity is the one that most slots have.
    ///
    /// # Errors
    /// [`OpenError::NoVolume`], with an empty path, if all reachable slots are blank; [`OpenError::Quorum`] if the
    /// slots do not tell which volume this is.
    /// [`OpenError::Diverged`] if the slots do not tell which branch is active.
    pub fn take(fleet: &impl VolumeAccess) -> Result<Survey, OpenError> {
        let mut survey = Survey::take_all(fleet)?;
        survey.exclude_diverged(fleet)?;
        Ok(survey)
    }

    /// Like [`Survey::take`], but does not exclude diverged slots.
    pub fn take_all(fleet: &impl VolumeAccess) -> Result<Survey, OpenError> {
        // If a superblock cannot be read, take the slot's highest claim from the names of its files.
        let answer_with_claim = fleet.each(SlotSet::ALL, |_, dir| {
            let files = read_files(dir);
            let claim = match &files {
                Ok(files) => files.claim,
                Err(_) => highest_claim(dir).unwrap_or(0),
            };
            Ok((claim, files))
        });
        let claims = answer_with_claim.each_ref().map(|answer_with_claim| {
            answer_with_claim.as_ref().and_then(|b| b.as_ref().ok()).map_or(0, |answer_with_claim| answer_with_claim.0)
        });
        let answers = answer_with_claim.map(|answer_with_claim| {
            answer_with_claim.map(|answer_with_claim| answer_with_claim.and_then(|(_, files)| files))
        });
        let files = answers.each_ref().map(|answer| answer.as_ref().and_then(|a| a.as_ref().ok()));
        let sites = files.map(|files| files.map(|f| f.site.clone()).unwrap_or_default());
        let overwritten = overwritten::find(fleet, files);
        let is_mixture = overwritten.is_none() && overwritten::is_mixture(files);
        let mut statuses = answers.map(status);
        if is_mixture {
            let what = "a copy was put over the volume's files, and the slots do not show which state is meant: \
                        reconnect a missing disk, or empty the directories and restore the copy again";
            return Err(OpenError::Quorum { what: what.into(), slots: faults(&statuses) });
        }
        for status in &mut statuses {
            if let (SlotStatus::Ours(files), Some(epochs)) = (status, &overwritten) {
                files.outdated = files.superblocks.extract_if(.., |s| epochs.contains(&s.number)).collect();
            }
        }
        let geometry = |s: &SlotStatus| match s {
            SlotStatus::Ours(files) => files.newest().map(|s| s.geometry),
            _ => None,
        };
        let all: Vec<Geometry> = statuses.iter().filter_map(geometry).collect();
        let count = |id: Uuid| all.iter().filter(|g| g.volume == id).count();
        let Some(ours) = all.iter().copied().max_by_key(|g| (count(g.volume), g.volume)) else {
            if statuses.iter().any(|s| matches!(s, SlotStatus::Fault(f) if !matches!(f, SlotFault::Missing))) {
                return Err(undecided(&statuses));
            }
            return Err(OpenError::NoVolume(PathBuf::new()));
        };
        // Two volumes have three slots each: only the user can tell which one is meant.
        let is_tied = all.iter().any(|g| g.volume != ours.volume && count(g.volume) == count(ours.volume));
        // The exception is a fork that was reset while one of two disks was away. Its identities rise with time, and the
        // open fails unless the parent keeps a state for the chosen one.
        let has_one_name = |azs: AzPaths| azs.iter().all(|az| az.file_name() == azs[0].file_name());
        let was_reset = || all.iter().all(|g| g.is_fork) && fleet.az_paths().is_some_and(has_one_name);
        if is_tied && count(ours.volume) >= READ_QUORUM && !was_reset() {
            for status in &mut statuses {
                if let SlotStatus::Ours(files) = &*status
                    && let Some(newest) = files.newest()
                {
                    *status = SlotStatus::Fault(SlotFault::Foreign(newest.geometry.volume));
                }
            }
            return Err(undecided(&statuses));
        }
        for slot in Slot::ALL {
            let status = &mut statuses[slot.index()];
            let SlotStatus::Ours(files) = &*status else { continue };
            let Some(newest) = files.newest() else { continue };
            if newest.geometry.volume != ours.volume {
                *status = SlotStatus::Fault(SlotFault::Foreign(newest.geometry.volume));
            } else if newest.slot != slot {
                *status = SlotStatus::Fault(SlotFault::Swapped(newest.slot));
            }
        }
        let mut survey = Survey {
            geometry: ours,
            statuses,
            claims,
            mounts: [None; SLOTS],
            covering: SlotSet::NONE,
            overwritten,
            fork_azs: if ours.is_fork { fleet.az_paths() } else { None },
            key_store: fleet.key_store().unwrap_or_default(),
            fallback: fleet.fallback(),
        };
        if let Some(fallback) = &survey.fallback {
            fallback.set_upstream(survey.upstream(), ours.log);
        }
        survey.judge_mounts(&sites);
        Ok(survey)
    }

    /// Records the slots' mounts, and finds the slots that are blank only because their disk is not mounted.
    fn judge_mounts(&mut self, sites: &[SlotSite; SLOTS]) {
        let known = self.newest_superblock().map_or([None; SLOTS], |newest| newest.mounts);
        seeded_bug!(MountForgotten: known = [None; SLOTS]);
        self.mounts = Slot::ALL.map(|slot| match sites[slot.index()].mount {
            Some(mount) if self.files(slot).is_some() => Some(mount),
            _ => known[slot.index()],
        });
        for slot in self.blank().iter() {
            let site = &sites[slot.index()];
            match judge_blank(slot, &self.mounts, site.mount, site.exists) {
                BlankSlot::New => (),
                BlankSlot::Covers => self.covering.insert(slot),
                BlankSlot::NotMounted => {
                    self.statuses[slot.index()] = SlotStatus::Fault(SlotFault::NotMounted(site.path.clone()));
                }
            }
        }
    }

    /// Whether at least as many slots belong to other volumes as to this volume.
    pub fn is_of_several_volumes(&self) -> bool {
        let is_foreign = |s: &&SlotStatus| matches!(s, SlotStatus::Fault(SlotFault::Foreign(_)));
        self.statuses.iter().filter(is_foreign).count() >= self.ours().len()
    }

    /// Excludes diverged slots. Also ignores the superblocks of all epochs after the newest epoch of the chosen branch.
    fn exclude_diverged(&mut self, fleet: &impl VolumeAccess) -> Result<(), OpenError> {
        let Some(judgement) = self.evidence(fleet).judge(fleet, fleet.branch())? else { return Ok(()) };
        for status in &mut self.statuses {
            if let SlotStatus::Ours(files) = status {
                files.superblocks.retain(|s| s.number <= judgement.number);
                if files.superblocks.is_empty() {
                    *status = SlotStatus::Fault(SlotFault::NoSuperblock);
                }
            }
        }
        for (slot, fault) in judgement.diverged {
            self.statuses[slot.index()] = SlotStatus::Fault(fault);
        }
        Ok(())
    }

    /// The evidence in each slot's superblocks and log about the epochs that the slot took part in. It reveals diverged
    /// slots.
    pub fn evidence(&self, fleet: &impl Fleet) -> Evidence<'_> {
        Evidence::new(Slot::ALL.map(|s| self.files(s)), self.answering_dirs(fleet))
    }

    /// The directories from which an open reads records. Diverged slots are excluded, and so are slots that timed out,
    /// so that the open does not wait for them twice.
    pub fn answering_dirs(&self, fleet: &impl Fleet) -> SlotDirs {
        self.dirs_except(fleet, |fault| matches!(fault, SlotFault::TimedOut(_) | SlotFault::Apart { .. }))
    }

    /// The directories from which an open volume reads: all except those of diverged slots.
    pub fn own_dirs(&self, fleet: &impl Fleet) -> SlotDirs {
        self.dirs_except(fleet, |fault| matches!(fault, SlotFault::Apart { .. }))
    }

    fn dirs_except(&self, fleet: &impl Fleet, is_left_out: impl Fn(&SlotFault) -> bool) -> SlotDirs {
        let mut dirs = fleet.dirs();
        for (dir, status) in dirs.iter_mut().zip(&self.statuses) {
            if let SlotStatus::Fault(fault) = status
                && is_left_out(fault)
            {
                *dir = None;
            }
        }
        dirs
    }

    /// A reader of the volume's records.
    pub fn reader(&self, dirs: SlotDirs, history: &EpochHistory) -> LogReader {
        LogReader::new(self.geometry, dirs, history.clone())
            .with_cold(self.cold().wanted)
            .with_keys(&self.key_store)
            .with_fallback(self.fallback.clone())
    }

    /// A log source for callers that read the segments themselves, and need it only to decode fragments.
    pub fn source(&self, fleet: &impl Fleet) -> LogSource {
        LogSource::new(self.geometry, self.dirs_except(fleet, |_| true))
    }

    /// The files of a slot that belongs to this volume.
    pub fn files(&self, slot: Slot) -> Option<&SlotFiles> {
        match &self.statuses[slot.index()] {
            SlotStatus::Ours(files) => Some(files),
            _ => None,
        }
    }

    /// The slots that belong to this volume.
    pub fn ours(&self) -> SlotSet {
        Slot::ALL.into_iter().filter(|s| self.files(*s).is_some()).collect()
    }

    pub fn blank(&self) -> SlotSet {
        Slot::ALL.into_iter().filter(|s| matches!(self.statuses[s.index()], SlotStatus::Blank)).collect()
    }

    /// Whether a slot has tail files that are not merged yet.
    pub fn has_tails(&self) -> bool {
        self.ours().iter().filter_map(|s| self.files(s)).any(|f| !f.tails.is_empty())
    }

    /// The superblock with the highest epoch and version on any slot.
    pub fn newest_superblock(&self) -> Option<&Superblock> {
        Slot::ALL.into_iter().filter_map(|s| self.files(s)?.newest()).max_by_key(|s| (s.number, s.version))
    }

    /// The newest setting for cold log.
    pub fn cold(&self) -> ColdSetting {
        let newest = Slot::ALL.into_iter().filter_map(|s| self.files(s)?.newest());
        newest.max_by_key(|s| (s.number, s.cold.changes)).map(|s| s.cold).unwrap_or_default()
    }

    /// The newest record of the disks.
    pub fn disks(&self) -> DiskRecord {
        let newest = Slot::ALL.into_iter().filter_map(|s| self.files(s)?.newest());
        newest.max_by_key(|s| (s.number, s.disks.changes)).map(|s| s.disks).unwrap_or_default()
    }

    /// The newest commit mode in the slots' superblocks.
    pub fn commit(&self) -> CommitSetting {
        let newest = Slot::ALL.into_iter().filter_map(|s| self.files(s)?.newest());
        newest.max_by_key(|s| (s.number, s.commit.changes)).map(|s| s.commit).unwrap_or_default()
    }

    /// The length of the lease, if the volume uses synchronous commit.
    pub fn lease(&self) -> Option<std::time::Duration> {
        self.commit().lease
    }

    /// The length of the lease, if the volume is a primary that uses synchronous commit; none on a standby. The slots
    /// of such a primary may hold log that never reaches the bucket.
    pub fn primary_lease(&self) -> Option<std::time::Duration> {
        let is_standby = self.upstream().is_some_and(|upstream| upstream.follows);
        if is_standby { None } else { self.lease() }
    }

    /// The bucket that the newest superblock names.
    pub fn upstream(&self) -> Option<&Upstream> {
        self.newest_superblock()?.upstream.as_ref()
    }

    /// Whether the volume is an unfinished clone. The mark is cleared only once the clone is complete, so one unmarked
    /// superblock proves that it is finished (I49, see the protocol page).
    pub fn is_unfinished_clone(&self) -> bool {
        let mut all = Slot::ALL.into_iter().filter_map(|s| self.files(s)).flat_map(|f| &f.superblocks).peekable();
        all.peek().is_some() && all.all(|s| s.unfinished)
    }

    /// Whether a slot has a superblock in an older format, which older releases can read.
    pub fn has_older_format(&self) -> bool {
        let mut all = Slot::ALL.into_iter().filter_map(|s| self.files(s)).flat_map(|f| &f.superblocks);
        all.any(|s| s.format < format::VERSION)
    }

    /// Each slot's claim, newest decision and join point, from which an open chooses the decision.
    pub fn votes(&self) -> Votes {
        Slot::ALL.map(|slot| {
            let files = self.files(slot)?;
            let newest = files.newest();
            Some(SlotVote {
                claim: files.claim,
                decision: newest.map(|s| Decision { number: s.number, history: s.history.clone(), clean: s.clean }),
                join: newest.map_or(Join::Unset, |s| s.join),
            })
        })
    }

    /// The slots whose claims count: all except those of another volume, which has its own epochs. A slot in the wrong
    /// position or without a good superblock is included, because it may hold a claim from before that fault.
    pub fn claimable(&self) -> SlotSet {
        let is_foreign = |s: &Slot| matches!(self.statuses[s.index()], SlotStatus::Fault(SlotFault::Foreign(_)));
        Slot::ALL.into_iter().filter(|s| !is_foreign(s)).collect()
    }

    /// The highest epoch number in any claim or decision, on the slots that a fence check reads.
    pub fn claim(&self) -> u64 {
        self.claimable().iter().map(|s| self.claims[s.index()]).max().unwrap_or(0)
    }

    /// All manifests that the superblocks reference, in ascending order. Each item has the manifest's address, its redo
    /// point, and the epoch of the referencing superblock.
    pub fn manifests(&self) -> Vec<(Lsn, Lsn, u64)> {
        let all = Slot::ALL.into_iter().filter_map(|s| self.files(s)).flat_map(|f| &f.superblocks);
        let mut named: Vec<_> = all.filter(|s| !s.manifest.is_none()).map(|s| (s.manifest, s.redo, s.number)).collect();
        named.sort_unstable();
        named.dedup();
        named
    }

    /// A message that says why the open cannot use a slot. None if it can.
    pub fn fault_text(&self, slot: Slot) -> Option<String> {
        match &self.statuses[slot.index()] {
            SlotStatus::Ours(_) => None,
            SlotStatus::Blank => Some(SlotFault::Blank.to_string()),
            SlotStatus::Fault(fault) => Some(fault.to_string()),
        }
    }

    /// The faults of the slots that the open cannot use.
    pub fn faults(&self) -> SlotFaults {
        faults(&self.statuses)
    }

    /// The error of an open that is refused because of `what`. It names the faults that were found on the slots.
    pub fn quorum_error(&self, what: impl Into<String>) -> OpenError {
        OpenError::Quorum { what: what.into(), slots: self.faults() }
    }
}

/// The status of one slot on its own. Whether it belongs to this volume is decided later.
fn status(answer: Option<io::Result<SlotFiles>>) -> SlotStatus {
    match answer {
        None => SlotStatus::Fault(SlotFault::Missing),
        Some(Err(e)) => SlotStatus::Fault(fault_of(e)),
        Some(Ok(files)) if files.is_blank() => SlotStatus::Blank,
        Some(Ok(files)) if files.superblocks.is_empty() => {
            let fault = files.fault.filter(|f| *f != SuperFault::Damaged);
            SlotStatus::Fault(fault.map_or(SlotFault::NoSuperblock, SlotFault::Superblock))
        }
        Some(Ok(files)) => SlotStatus::Ours(files),
    }
}

fn undecided(statuses: &[SlotStatus; SLOTS]) -> OpenError {
    OpenError::Quorum { what: "no slot can be read".into(), slots: faults(statuses) }
}

fn faults(statuses: &[SlotStatus; SLOTS]) -> SlotFaults {
    let fault = |(slot, status): (Slot, &SlotStatus)| match status {
        SlotStatus::Ours(_) => None,
        SlotStatus::Blank => Some((slot, SlotFault::Blank)),
        SlotStatus::Fault(f) => Some((slot, clone_fault(f))),
    };
    SlotFaults(Slot::ALL.into_iter().zip(statuses).filter_map(fault).collect())
}

/// Copies a fault for another error's list. `SlotFault` is not `Clone`, because it can hold an [`io::Error`]. The copy
/// of such an error keeps its OS error code, or else its kind and text.
pub fn clone_fault(fault: &SlotFault) -> SlotFault {
    match fault {
        SlotFault::Missing => SlotFault::Missing,
        SlotFault::Bucket(e) => SlotFault::Bucket(e.clone()),
        SlotFault::NotMounted(path) => SlotFault::NotMounted(path.clone()),
        SlotFault::TimedOut(t) => SlotFault::TimedOut(*t),
        SlotFault::Io(e) => SlotFault::Io(match e.raw_os_error() {
            Some(code) => io::Error::from_raw_os_error(code),
            None => io::Error::new(e.kind(), e.to_string()),
        }),
        SlotFault::Blank => SlotFault::Blank,
        SlotFault::Foreign(id) => SlotFault::Foreign(*id),
        SlotFault::Swapped(s) => SlotFault::Swapped(*s),
        SlotFault::NoSuperblock => SlotFault::NoSuperblock,
        SlotFault::Superblock(f) => SlotFault::Superblock(*f),
        SlotFault::Apart { epoch, volume } => SlotFault::Apart { epoch: *epoch, volume: *volume },
        SlotFault::Claimed => SlotFault::Claimed,
        SlotFault::NoCopy => SlotFault::NoCopy,
        SlotFault::UnknownKey => SlotFault::UnknownKey,
        SlotFault::Damaged(what) => SlotFault::Damaged(what.clone()),
        SlotFault::TooFewFragments(needed) => SlotFault::TooFewFragments(*needed),
    }
}
