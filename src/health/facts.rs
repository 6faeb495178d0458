//! Derives conditions from facts. It is pure: writers and readers gather the facts, and get the same answers.

use crate::base::lsn::{SLOTS, Slot};
use crate::base::printable::readable;
use crate::error::Stuck;
use crate::health::condition::{Condition, ConditionKind};
use crate::health::roles::LeaseLoss;
use crate::health::{BackupHealth, ColdHealth, FaultCounts, Health, Limit, RepairHealth, Upstream};
use std::time::{Duration, SystemTime};

/// The slots that a commit needs.
const SLOTS_NEEDED: usize = 4;
/// The log is near its limit above this share of it.
const NEAR_LIMIT_PERCENT: u64 = 85;
/// Commits count as stalled, and a member as stuck, after this time without progress.
const STANDSTILL_MAX: Duration = Duration::from_secs(5);
/// A standby is behind if it has not had everything for this time and two polls.
pub(crate) const STANDBY_LAG_MAX: Duration = Duration::from_secs(15);

/// The default is a volume that is well.
#[derive(Debug, Default)]
pub(crate) struct Facts {
    /// The slots that cannot be used, each with the reason.
    pub unusable: Vec<(Slot, String)>,
    /// How many of them the writer has stopped using because their disk is full.
    pub unusable_and_full: usize,
    /// One of them is blank.
    pub has_blank: bool,
    pub full: Vec<Slot>,
    pub faults: [FaultCounts; SLOTS],
    /// The number of the volume's directories, or 0 if it has none.
    pub az_count: usize,
    /// Describes a disk that holds too many slots.
    pub weak_layout: Option<String>,
    /// A slot that can be used has a gap.
    pub has_gaps: bool,
    pub repair: RepairHealth,
    pub cold: ColdHealth,
    /// A process has the volume open for writing, or follows its bucket.
    pub is_held: bool,
    /// The last writer has not closed the volume.
    pub is_unclosed: bool,
    /// Why the writer takes no more commits.
    pub ended: Option<String>,
    /// How long the durable end of the log has stood still below its end.
    pub stalled: Duration,
    /// The processes of members that say that they cannot follow the log.
    pub members_stuck: Vec<(u32, Stuck)>,
    /// The processes of other members that are behind, and how long each has stood still.
    pub members_behind: Vec<(u32, Duration)>,
    /// The processes of members that are stopped, or give no sign of life.
    pub members_silent: Vec<u32>,
    /// The processes of heirs that have died, and that no other one has replaced.
    pub heirs_dead: Vec<u32>,
    /// The bytes of log, and their limit.
    pub log_bytes: (u64, u64),
    pub is_cut_short: bool,
    pub limits: Vec<Limit>,
    pub backup: Option<BackupHealth>,
    /// The volume was given up for a standby.
    pub is_fenced: bool,
    /// The switch that has fenced it has not shipped all.
    pub is_switching: bool,
    /// Commits wait for the backup.
    pub is_held_for_backup: bool,
    pub is_synchronous: bool,
    /// How long the bucket of a synchronous volume has kept commits waiting.
    pub bucket_wait: Duration,
    /// Why it has no lease. An open that has failed because of the bucket counts, too.
    pub lease_loss: Option<LeaseLoss>,
    pub upstream: Option<Upstream>,
    /// How long a standby has not had everything, and the longest pause between two of its polls.
    pub standby_lag: (Duration, Duration),
}

impl Facts {
    /// The facts that a reader finds on the slots.
    pub fn on_slots(health: &Health) -> Facts {
        Facts {
            unusable: health.slots.iter().filter_map(|slot| Some((slot.slot, slot.fault.clone()?))).collect(),
            full: health.slots.iter().filter(|slot| slot.full).map(|slot| slot.slot).collect(),
            faults: std::array::from_fn(|slot| health.slots[slot].faults),
            has_gaps: health.slots.iter().any(|slot| slot.fault.is_none() && !slot.gaps.is_empty()),
            az_count: health.azs.len(),
            repair: health.repair,
            cold: health.cold.clone(),
            is_held: health.holder.is_some(),
            is_cut_short: health.history.cut_short,
            backup: health.backup.clone(),
            is_synchronous: health.synchronous.is_some(),
            upstream: health.upstream.clone(),
            ..Facts::default()
        }
    }

    pub fn conditions(&self, now: SystemTime) -> Vec<Condition> {
        let mut found = Vec::new();
        let mut holds = |kind, lasted: Duration, cause: String| {
            found.push(Condition::at(kind, now.checked_sub(lasted).unwrap_or(now), cause));
        };
        self.of_slots(&mut holds);
        self.of_writer(&mut holds);
        self.of_members(now, &mut holds);
        self.of_buckets(&mut holds);
        let is_explained = self.is_bucket_away() || self.is_fenced || self.ended.is_some();
        found.extend(self.lease_loss.filter(|_| self.is_synchronous && !is_explained).and_then(LeaseLoss::condition));
        found.into_iter().map(|condition| self.with_fitting_action(condition)).collect()
    }

    /// The condition with an action that works on this volume.
    pub fn with_fitting_action(&self, mut condition: Condition) -> Condition {
        if let Some(action) = condition.kind().and_then(|kind| self.action_without_writer(kind)) {
            condition.action = action;
        } else if self.is_held && !self.repair.paused && condition.kind() == Some(ConditionKind::CopiesIncomplete) {
            condition.action = "no action is needed".into();
        } else if self.is_synchronous && condition.kind() == Some(ConditionKind::BackupFailing) {
            condition.action = "fix the cause; the writer retries automatically".into();
        } else if matches!(condition.kind(), Some(ConditionKind::NoWriteQuorum | ConditionKind::SlotUnavailable)) {
            condition.action = self.action_for_unusable(condition.action);
        }
        condition
    }

    /// A slot whose disk is full needs space, and reconnecting it does not help.
    fn action_for_unusable(&self, usual: String) -> String {
        const FREE_SPACE: &str = "free up space on each full disk, or raise its quota";
        match self.unusable_and_full {
            0 => usual,
            full if full == self.unusable.len() => FREE_SPACE.into(),
            _ => format!("{FREE_SPACE}; for the other slots, {usual}"),
        }
    }

    /// The steps that replace `quorate repair` and `quorate scrub` on a volume that cannot be opened for writing.
    fn action_without_writer(&self, kind: ConditionKind) -> Option<String> {
        let (first, follow) = if self.upstream.as_ref().is_some_and(|upstream| upstream.follows) {
            ("", "let `quorate follow` run")
        } else if self.is_switching {
            ("finish the switchover and ", "run `quorate follow`")
        } else if self.is_fenced {
            ("save any data that only this volume has and ", "run `quorate follow`")
        } else {
            return None;
        };
        let fill = format!("{first}{follow}, which rebuilds the copies");
        match kind {
            ConditionKind::CopiesIncomplete => Some(fill),
            ConditionKind::NoWriteQuorum | ConditionKind::SlotUnavailable => {
                Some(format!("reconnect a missing disk or mount a new one, then {fill}"))
            }
            ConditionKind::CopiesDamaged => Some(format!(
                "{first}empty the damaged slot's directory, {follow}, which rebuilds it, then run `quorate verify`"
            )),
            // Only a writer ends these.
            ConditionKind::NoGoodCopy | ConditionKind::CopiesDiffer => {
                Some(format!("{first}create a new standby: run `quorate follow` on empty directories"))
            }
            _ => None,
        }
    }

    fn of_slots(&self, holds: &mut impl FnMut(ConditionKind, Duration, String)) {
        let mut holds = |kind, cause| holds(kind, Duration::ZERO, cause);
        let with_same_cause = self.unusable.chunk_by(|a, b| a.1 == b.1);
        let unusable = joined(with_same_cause.map(|group| {
            let slots = Vec::from_iter(group.iter().map(|(slot, _)| format!("slot {slot}")));
            format!("{}: {}", slots.join(", "), group[0].1)
        }));
        let left = SLOTS - self.unusable.len();
        if left < SLOTS_NEEDED {
            let hope =
                if self.has_blank { "; a blank slot becomes usable once a writer has opened the volume" } else { "" };
            let cause = format!("only {left} of six copies can be used, but writing needs {SLOTS_NEEDED}{hope}");
            holds(ConditionKind::NoWriteQuorum, cause);
        }
        if left < SLOTS {
            holds(ConditionKind::SlotUnavailable, unusable);
        }
        if !self.full.is_empty() {
            holds(
                ConditionKind::DiskFull,
                joined(self.full.iter().map(|slot| format!("slot {slot}: no space is left"))),
            );
        }
        if let Some(cause) = &self.weak_layout {
            holds(ConditionKind::LayoutUnsafe, cause.clone());
        }
        // Only a writer keeps and clears the record.
        let has_no_writer = self.is_fenced || self.upstream.as_ref().is_some_and(|upstream| upstream.follows);
        let failing =
            Slot::ALL.into_iter().zip(self.faults).filter(|(_, faults)| faults.is_failing() && !has_no_writer);
        let failing = joined(failing.map(|(slot, faults)| {
            let directory = ["first", "second", "third"][slot.az_among(self.az_count)];
            format!("slot {slot} in the {directory} directory has failed on {} occasions ({faults})", faults.incidents)
        }));
        if !failing.is_empty() {
            holds(ConditionKind::DiskFailing, failing);
        }
        let RepairHealth { bytes_left, unchecked, unmendable, differences, paused, .. } = self.repair;
        if self.has_gaps || !unchecked.is_empty() {
            let by = match (self.is_held, paused) {
                (true, true) => "repair is paused",
                (true, false) => "repair is in progress",
                (false, _) => "no process is repairing it",
            };
            let left = bytes_left.div_ceil(1 << 10);
            let cause = format!("{left} KiB of log have yet to be checked and copied where missing; {by}");
            holds(ConditionKind::CopiesIncomplete, cause);
        }
        if unmendable > 0 {
            holds(
                ConditionKind::NoGoodCopy,
                format!("data in {unmendable} MiB of log has no good copy on a reachable disk"),
            );
        }
        if differences > 0 {
            holds(ConditionKind::CopiesDiffer, format!("log groups with valid copies that differ: {differences}"));
        }
    }

    fn of_writer(&self, holds: &mut impl FnMut(ConditionKind, Duration, String)) {
        if let Some(why) = &self.ended {
            holds(ConditionKind::WriterEnded, Duration::ZERO, format!("the writer no longer accepts commits: {why}"));
        } else if self.stalled >= STANDSTILL_MAX {
            let cause = format!("no write has reached four copies for {}", readable(self.stalled));
            holds(ConditionKind::CommitsStalled, self.stalled, cause);
        } else if self.is_held_for_backup {
            holds(ConditionKind::CommitsStalled, Duration::ZERO, "new commits are waiting for the backup".into());
        }
        let is_standby = self.upstream.as_ref().is_some_and(|upstream| upstream.follows);
        if self.is_unclosed && !self.is_held && !is_standby && !self.is_fenced {
            holds(
                ConditionKind::WriterDied,
                Duration::ZERO,
                "the last writer exited without closing the volume".into(),
            );
        }
        let ColdHealth { present, wanted, .. } = self.cold;
        if present != wanted && !self.is_held && !is_standby && !self.is_fenced {
            let cause =
                format!("cold log is partly converted from {present} to {wanted}, and no process is converting it");
            holds(ConditionKind::ColdStuck, Duration::ZERO, cause);
        }
        let (bytes, bytes_max) = self.log_bytes;
        if bytes * 100 > bytes_max * NEAR_LIMIT_PERCENT {
            let cause = format!("the log uses {} of at most {} MiB", bytes >> 20, bytes_max >> 20);
            holds(ConditionKind::LogNearLimit, Duration::ZERO, cause);
        }
        if self.is_cut_short {
            holds(
                ConditionKind::HistoryCutShort,
                Duration::ZERO,
                "the history window has reached its size limit".into(),
            );
        }
        if !self.limits.is_empty() {
            holds(ConditionKind::LimitReached, Duration::ZERO, joined(self.limits.iter().map(Limit::to_string)));
        }
    }

    fn of_members(&self, now: SystemTime, holds: &mut impl FnMut(ConditionKind, Duration, String)) {
        let stuck = self.members_stuck.iter().map(|(pid, stuck)| {
            (now.duration_since(stuck.since).unwrap_or_default(), format!("process {pid}: {stuck}"))
        });
        let still = self.members_behind.iter().filter(|(_, lasted)| *lasted >= STANDSTILL_MAX).map(|(pid, lasted)| {
            (*lasted, format!("process {pid}: the member is behind and has made no progress for {}", readable(*lasted)))
        });
        let silent = self
            .members_silent
            .iter()
            .map(|pid| (Duration::ZERO, format!("process {pid}: the member is stopped or hung")));
        let (times, causes): (Vec<Duration>, Vec<String>) = stuck.chain(silent).chain(still).unzip();
        if let Some(longest) = times.into_iter().max() {
            holds(ConditionKind::MemberStuck, longest, causes.join("; "));
        }
        if !self.heirs_dead.is_empty() {
            let cause =
                joined(self.heirs_dead.iter().map(|pid| format!("the failover candidate in process {pid} has died")));
            holds(ConditionKind::HeirDied, Duration::ZERO, cause);
        }
    }

    fn is_bucket_away(&self) -> bool {
        let is_slow = self.bucket_wait >= STANDSTILL_MAX && !self.lease_loss.is_some_and(LeaseLoss::is_handover);
        self.is_synchronous && (is_slow || self.lease_loss == Some(LeaseLoss::Bucket))
    }

    fn of_buckets(&self, holds: &mut impl FnMut(ConditionKind, Duration, String)) {
        match &self.backup {
            Some(BackupHealth { bucket, .. }) if self.is_switching => {
                let cause =
                    format!("a switchover was started but not finished, so {bucket} may be missing the last commits");
                holds(ConditionKind::SwitchUnfinished, Duration::ZERO, cause);
            }
            Some(BackupHealth { bucket, shipped, .. }) if self.is_fenced => {
                let cause = format!("the volume was demoted in favor of a standby of {bucket} at LSN {shipped}");
                holds(ConditionKind::VolumeFenced, Duration::ZERO, cause);
            }
            Some(BackupHealth { bucket, trouble, .. }) if self.is_bucket_away() => {
                let why = trouble.clone().unwrap_or_else(|| format!("{bucket} is not responding in time"));
                holds(ConditionKind::BucketAway, self.bucket_wait, format!("nothing can be committed: {why}"));
            }
            Some(BackupHealth { bucket, lag, rpo, shipped, trouble, not_deleted, gap_below, .. }) => {
                if lag > rpo {
                    let state = if shipped.is_none() { "has not finished its first upload" } else { "is late" };
                    let cause = format!(
                        "the backup {state}: {bucket} is missing a commit that is {} old, and the objective is {}",
                        readable(*lag),
                        readable(*rpo)
                    );
                    holds(ConditionKind::BackupLate, *lag - *rpo, cause);
                } else if lag == rpo && !self.is_held {
                    // The lag stands still there after a clock that was ahead. A writer would count on from it.
                    let cause = format!("{bucket} is missing a commit whose age is unknown, because a clock was ahead");
                    holds(ConditionKind::BackupLate, Duration::ZERO, cause);
                }
                if let Some(why) = trouble {
                    holds(ConditionKind::BackupFailing, Duration::ZERO, format!("the backup has failed: {why}"));
                }
                if let Some(lsn) = gap_below {
                    let cause = format!("the backup has a gap: some states below LSN {lsn} cannot be restored");
                    holds(ConditionKind::BackupGap, Duration::ZERO, cause);
                }
                if let Some(why) = not_deleted {
                    holds(
                        ConditionKind::BackupNotPruned,
                        Duration::ZERO,
                        format!("old objects cannot be deleted: {why}"),
                    );
                }
            }
            None => (),
        }
        let Some(Upstream { url, follows, trouble, .. }) = &self.upstream else { return };
        let bucket = if url.is_empty() { "the bucket" } else { url };
        if !follows {
            holds(ConditionKind::RestoreIncomplete, Duration::ZERO, format!("older pages are only in {bucket}"));
        }
        let (lag, poll) = self.standby_lag;
        if let Some(over) = lag.checked_sub(STANDBY_LAG_MAX.saturating_add(poll.saturating_mul(2))) {
            let cause = format!("the standby has not caught up with {bucket} for {}", readable(lag));
            holds(ConditionKind::StandbyBehind, over, cause);
        }
        match trouble {
            _ if *follows && !self.is_held => {
                holds(ConditionKind::StandbyStopped, Duration::ZERO, format!("no process is following {bucket}"));
            }
            Some(why) if *follows => holds(ConditionKind::StandbyFailing, Duration::ZERO, why.clone()),
            Some(why) => holds(ConditionKind::RestoreFailing, Duration::ZERO, why.clone()),
            None => (),
        }
    }
}

fn joined(parts: impl Iterator<Item = String>) -> String {
    parts.collect::<Vec<_>>().join("; ")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::lsn::Lsn;
    use crate::engine::format::backup_note::BackupNote;
    use crate::engine::snapshots::unshipped;
    use crate::error::SlotFault;
    use crate::health::Gap;
    use crate::health::event::Event;

    const SECOND: Duration = Duration::from_secs(1);

    fn away(count: u8) -> Vec<(Slot, String)> {
        (0..count).map(|slot| (Slot(slot), "missing".into())).collect()
    }

    fn locked_out() -> Stuck {
        let kind = crate::error::StuckKind::LockedOut;
        Stuck { kind, since: SystemTime::now(), seen: Lsn(8), cause: "wrong key".into() }
    }

    fn backup(lag: u32, trouble: Option<&str>) -> Option<BackupHealth> {
        let note = BackupNote {
            rpo: 10 * SECOND,
            error: trouble.map(|text| text.to_string().into()),
            ..BackupNote::default()
        };
        Some(unshipped::health(&note, lag * SECOND, &[], Lsn::NONE))
    }

    fn upstream(follows: bool, trouble: Option<&str>) -> Option<Upstream> {
        Some(Upstream { url: "file:///b".into(), follows, trouble: trouble.map(String::from), term: 1 })
    }

    #[test]
    fn no_action_on_a_standby_or_a_fenced_volume_needs_a_scrub() {
        let standby = Facts { upstream: upstream(true, None), ..Facts::default() };
        let fenced = Facts { is_fenced: true, ..Facts::default() };
        for kind in ConditionKind::ALL.iter().filter(|kind| kind.action().contains("scrub")) {
            let action = |facts: &Facts| facts.with_fitting_action(Condition::new(*kind, "cause")).action;
            assert_eq!(action(&Facts::default()), kind.action());
            assert!(action(&fenced).starts_with("save any data that only this volume has"), "{kind:?}");
            for action in [action(&standby), action(&fenced)] {
                assert!(action.contains("quorate follow") && !action.contains("scrub"), "{action}");
            }
        }
    }

    #[test]
    fn each_fact_gives_its_conditions() {
        type Change = fn(&mut Facts);
        let table: &[(Change, &str)] = &[
            (|_| (), ""),
            (|f| f.unusable = away(2), "slot_unavailable"),
            (|f| f.unusable = away(3), "no_write_quorum slot_unavailable"),
            (|f| f.full = vec![Slot(1)], "disk_full"),
            (|f| f.has_gaps = true, "copies_incomplete"),
            (|f| f.repair.unchecked = Gap { from: Lsn(8), to: Lsn(16) }, "copies_incomplete"),
            // A scrub has bytes left, too.
            (|f| f.repair.bytes_left = 9, ""),
            (|f| f.repair.unmendable = 1, "no_good_copy"),
            (|f| f.repair.differences = 1, "copies_differ"),
            (|f| (f.ended, f.stalled) = (Some("fenced".into()), 9 * SECOND), "writer_ended"),
            (|f| f.stalled = 4 * SECOND, ""),
            (|f| f.stalled = 5 * SECOND, "commits_stalled"),
            (|f| f.is_held_for_backup = true, "commits_stalled"),
            (|f| f.is_unclosed = true, "writer_died"),
            (|f| (f.is_unclosed, f.is_held) = (true, true), ""),
            (|f| f.members_behind = vec![(7, SECOND)], ""),
            (|f| f.members_behind = vec![(7, SECOND), (8, 5 * SECOND)], "member_stuck"),
            (|f| f.members_stuck = vec![(7, locked_out())], "member_stuck"),
            (|f| f.members_silent = vec![7], "member_stuck"),
            (|f| f.heirs_dead = vec![7], "heir_died"),
            (|f| f.log_bytes = (85, 100), ""),
            (|f| f.log_bytes = (86, 100), "log_near_limit"),
            (|f| f.is_cut_short = true, "history_cut_short"),
            (|f| f.faults[2].incidents = 3, "disk_failing"),
            (|f| f.weak_layout = Some("one disk".into()), "layout_unsafe"),
            (|f| f.limits = vec![Limit::Files], "limit_reached"),
            (|f| (f.backup, f.is_held) = (backup(10, None), true), ""),
            (|f| f.backup = backup(9, None), ""),
            (|f| f.backup = backup(10, None), "backup_late"),
            (|f| f.backup = backup(11, Some("denied")), "backup_late backup_failing"),
            (
                |f| f.backup = backup(0, None).map(|b| BackupHealth { not_deleted: Some("denied".into()), ..b }),
                "backup_not_pruned",
            ),
            (|f| (f.backup, f.is_fenced) = (backup(11, Some("fenced")), true), "volume_fenced"),
            (|f| (f.backup, f.is_fenced, f.is_switching) = (backup(11, None), true, true), "switch_unfinished"),
            (|f| (f.upstream, f.is_unclosed) = (upstream(true, None), true), "standby_stopped"),
            (|f| (f.upstream, f.is_held) = (upstream(true, None), true), ""),
            (|f| (f.upstream, f.is_held) = (upstream(true, Some("away")), true), "standby_failing"),
            (
                |f| (f.upstream, f.is_held, f.standby_lag) = (upstream(true, None), true, (17 * SECOND, SECOND)),
                "standby_behind",
            ),
            (|f| (f.upstream, f.is_held, f.standby_lag) = (upstream(true, None), true, (99 * SECOND, 60 * SECOND)), ""),
            (|f| f.upstream = upstream(false, None), "restore_incomplete"),
            (|f| f.upstream = upstream(false, Some("away")), "restore_incomplete restore_failing"),
        ];
        for (change, names) in table {
            let mut facts = Facts::default();
            change(&mut facts);
            let found: Vec<String> = facts.conditions(SystemTime::now()).into_iter().map(|c| c.name).collect();
            assert_eq!(found.join(" "), *names, "{facts:?}");
        }
    }

    #[test]
    fn a_lost_superblock_points_to_the_disk() {
        let facts = Facts { unusable: vec![(Slot(2), SlotFault::NoSuperblock.to_string())], ..Facts::default() };
        let condition = &facts.conditions(SystemTime::now())[0];
        assert!(condition.cause.contains("check the disk first"), "{condition}");
        assert!(condition.action.starts_with("reconnect the disk, or mount a new one"), "{condition}");
    }

    #[test]
    fn only_a_disk_that_is_not_full_needs_reconnecting() {
        for full in 0..=3 {
            let facts = Facts { unusable: away(3), unusable_and_full: full, ..Facts::default() };
            let conditions = facts.conditions(SystemTime::now());
            assert_eq!(conditions.len(), 2);
            for Condition { action, .. } in conditions {
                assert_eq!(action.contains("free up space"), full > 0, "{action}");
                assert_eq!(action.contains("reconnect"), full < 3, "{action}");
            }
        }
    }

    #[test]
    fn an_unfinished_first_upload_is_reported_as_such() {
        for (shipped, text) in [(Lsn::NONE, "has not finished its first upload"), (Lsn(8), "is late")] {
            let facts = Facts { backup: backup(70, None).map(|b| BackupHealth { shipped, ..b }), ..Facts::default() };
            let condition = &facts.conditions(SystemTime::now())[0];
            assert!(condition.name == "backup_late" && condition.cause.contains(text), "{condition}");
            assert!(Event::BackupLate { shipped }.to_string().contains(text));
        }
    }

    #[test]
    fn a_backup_is_late_since_its_objective_has_passed() {
        let now = SystemTime::now();
        assert_eq!(Facts { backup: backup(70, None), ..Facts::default() }.conditions(now)[0].since, now - 60 * SECOND);
    }

    #[test]
    fn only_a_lease_that_the_bucket_has_cost_is_blamed_on_it() {
        let backup = BackupHealth {
            bucket: "s3://b".into(),
            lag: Duration::ZERO,
            rpo: Duration::MAX,
            shipped: crate::Lsn(1),
            bytes_left: 0,
            proved: None,
            trouble: None,
            not_deleted: None,
            gap_below: None,
            is_role_unknown: false,
            former_buckets: Vec::new(),
        };
        for (loss, waited, expected) in [
            (LeaseLoss::Bucket, 0, Some("bucket_away")),
            (LeaseLoss::Paused, 0, Some("commits_stalled")),
            (LeaseLoss::Paused, 9, Some("bucket_away")),
            (LeaseLoss::Copies, 0, Some("commits_stalled")),
            (LeaseLoss::Claimed, 9, Some("commits_stalled")),
            (LeaseLoss::Failing(ConditionKind::ServerDown), 9, Some("commits_stalled")),
            (LeaseLoss::SlowLink, 0, Some("commits_stalled")),
            (LeaseLoss::Closing, 9, None),
        ] {
            let facts = Facts {
                backup: Some(backup.clone()),
                is_synchronous: true,
                lease_loss: Some(loss),
                bucket_wait: Duration::from_secs(waited),
                ..Facts::default()
            };
            let found = facts.conditions(SystemTime::UNIX_EPOCH);
            assert_eq!(Vec::from_iter(found.iter().map(|it| &*it.name)), Vec::from_iter(expected), "{loss:?}");
            assert_eq!(found.iter().any(|it| it.action.contains("force")), expected == Some("bucket_away"));
        }
    }
}
