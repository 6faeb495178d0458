//! The conditions of a writer. This module gathers facts and reports from the writer's parts, and delivers each change
//! as an event.

use crate::base::locks::Mutex;
use crate::base::lsn::{Lsn, Slot};
use crate::engine::disk::limits::ProcessLimits;
use crate::engine::slot::placement::Azs;
use crate::engine::slot::side::stored_conditions;
use crate::engine::writer::append::Appender;
use crate::engine::writer::members::connections::MemberServer;
use crate::engine::writer::monitor::backup_watch::BackupWatch;
use crate::engine::writer::monitor::damage_files::DamageFiles;
use crate::engine::writer::past::timeline::Timeline;
use crate::engine::writer::replication::Replication;
use crate::engine::writer::replicator::facts::HealthFacts;
use crate::engine::writer::shared::WriterCore;
use crate::engine::writer::tickets::EndReason;
use crate::error::WriteError;
use crate::health::Away;
use crate::health::condition::{Condition, ConditionKind};
use crate::health::condition_list::ConditionList;
use crate::health::facts::Facts;
use crate::health::members::MemberInfo;
use crate::health::panics;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// The background thread checks the conditions at most this often, and not at all while the volume is idle.
const CHECK_EVERY: Duration = Duration::from_secs(1);
/// How long a commit that was refused for lack of space stays reported as a condition. The second, shorter time applies
/// once the log has grown again.
const REFUSAL_REPORTED_FOR: (Duration, Duration) = (Duration::from_secs(60), Duration::from_secs(5));
/// The background thread counts as hung if one pass through its work takes longer than this.
const TURN_MAX: Duration = Duration::from_secs(60);

pub(crate) struct ConditionWatch {
    core: Arc<WriterCore>,
    replication: Arc<Replication>,
    appender: Arc<Appender>,
    timeline: Arc<Timeline>,
    backup: Arc<BackupWatch>,
    /// No other lock is taken under this one, so any thread may report a condition.
    reports: Mutex<PartReports>,
    /// This lock is held while the conditions are checked, so that the result of an older check never replaces that of
    /// a newer one.
    checks: Mutex<ConditionChecks>,
    /// This lock is held while the damage files are written. No other lock is held then, and no commit needs it.
    damage: Mutex<DamageFiles>,
    /// The damage that `verify` recorded on disk has been read, and need not be read again until another process asks
    /// for the conditions.
    knows_findings: AtomicBool,
}

#[derive(Default)]
struct PartReports {
    conditions: BTreeMap<ConditionKind, Condition>,
    /// The last commit that was refused for lack of space: its error, its time, and the end of the log at that time.
    refusal: Option<(String, Duration, Lsn)>,
    /// When the background thread began its current pass through its work.
    turn_began: Option<Duration>,
    /// Whether a reported condition has changed since conditions were last checked. The change is announced at once,
    /// because the process may be about to end.
    is_new: bool,
}

#[derive(Default)]
struct ConditionChecks {
    list: ConditionList,
    /// When the background thread last checked the conditions.
    at: Option<Duration>,
    /// The slots and members that lagged behind the writer at the last check. Each has the LSN that it had reached, and
    /// the time at which it stopped advancing.
    behind: BTreeMap<Laggard, (Lsn, Duration)>,
    /// Whether some condition may begin or end merely because time passes.
    is_timed: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Laggard {
    Slots,
    /// A member, identified by its index in the writer's list of members and by its process id.
    Member(usize, u32),
}

/// The parts of an open volume that lie outside of its writer. They do not keep the volume open.
#[derive(Clone, Default)]
pub(crate) struct Surroundings {
    pub member_server: Arc<MemberServer>,
    pub limits: Arc<ProcessLimits>,
    /// The volume's directories. None if the disks are simulated.
    pub azs: Option<Azs>,
}

impl ConditionWatch {
    pub fn new(
        core: Arc<WriterCore>,
        replication: Arc<Replication>,
        appender: Arc<Appender>,
        timeline: Arc<Timeline>,
        backup: Arc<BackupWatch>,
    ) -> ConditionWatch {
        let (reports, checks, damage, knows_findings) = Default::default();
        ConditionWatch { core, replication, appender, timeline, backup, reports, checks, damage, knows_findings }
    }

    /// Reports that a condition holds, or with no `cause` that it does not.
    pub fn report(&self, kind: ConditionKind, cause: Option<String>) {
        self.set(kind, cause.map(|cause| Condition::new(kind, cause)));
    }

    /// Like `report`, for a condition that may have begun earlier.
    fn set(&self, kind: ConditionKind, condition: Option<Condition>) {
        let holds = condition.is_some();
        let before = match condition {
            Some(condition) => self.reports.lock().conditions.insert(kind, condition),
            None => self.reports.lock().conditions.remove(&kind),
        };
        if before.is_some() != holds {
            self.reports.lock().is_new = true;
            self.core.background.wake_now();
        }
    }

    /// Returns the conditions that the last check found, without reading any disk.
    #[cfg(feature = "backup")]
    pub fn last_found(&self) -> Vec<Condition> {
        self.checks.lock().list.now()
    }

    /// Records a failed commit, if it failed for lack of space.
    #[cold]
    pub fn commit_failed(&self, error: &WriteError) {
        if matches!(error, WriteError::OutOfSpace { .. } | WriteError::VolumeFull { .. }) {
            let mut reports = self.reports.lock();
            reports.is_new |=
                reports.refusal.replace((error.to_string(), self.core.clock.now(), self.appender.appended())).is_none();
            drop(reports);
            self.core.background.wake();
        }
    }

    /// Runs one pass of the background thread's work, and then checks the conditions if that is due. Returns the time
    /// until the next pass.
    pub fn after_turn(&self, turn: impl FnOnce() -> Option<Duration>, surroundings: &Surroundings) -> Option<Duration> {
        self.reports.lock().turn_began = Some(self.core.clock.now());
        let next_turn = turn();
        let mut reports = self.reports.lock();
        reports.turn_began = None;
        // If the volume has ended, report that at once, because it may be closed before the next periodic check.
        let is_urgent = std::mem::take(&mut reports.is_new) || self.core.tickets.is_over();
        drop(reports);
        let now = self.core.clock.now();
        let due = self.checks.lock().at.map(|at| at + CHECK_EVERY);
        let next_check = match due.filter(|due| now < *due && !is_urgent) {
            Some(due) => Some(due - now),
            None => {
                if let Some(azs) = &surroundings.azs {
                    self.keep_damage(azs, !self.core.tickets.is_over());
                }
                let mut checks = self.checks.lock();
                checks.at = Some(now);
                self.update(&mut checks, surroundings);
                checks.is_timed.then_some(CHECK_EVERY)
            }
        };
        next_turn.into_iter().chain(next_check).min()
    }

    /// Reports the damage that repair has found. With `may_write` it is recorded for other processes, too.
    pub fn keep_damage(&self, azs: &Azs, may_write: bool) {
        let mut files = self.damage.lock();
        let HealthFacts { mut damage, live, upstream, .. } = self.replication.health_facts();
        if upstream.is_some() {
            // During a restore the bucket may still have the missing log. Other conditions, specific to restores,
            // report that case.
            damage.no_copy.clear();
        }
        if may_write {
            files.write(azs, live, &damage);
        }
        for kind in stored_conditions::OF_DAMAGE {
            self.set(kind, files.condition(kind, &damage));
        }
    }

    /// Runs [`check`](Self::check) at the request of another process. That process may have run `verify`, and recorded
    /// or cleared damage on disk.
    pub fn check_for_other(&self, surroundings: &Surroundings) -> Vec<Condition> {
        self.knows_findings.store(false, Ordering::SeqCst);
        self.check(surroundings)
    }

    /// All conditions that hold now. A disk that hangs does not hold this up.
    pub fn check(&self, surroundings: &Surroundings) -> Vec<Condition> {
        if let Some(azs) = &surroundings.azs {
            let live = self.replication.live_slots();
            let take = |kinds: &[ConditionKind], found: Vec<Condition>| {
                for kind in kinds {
                    self.set(*kind, found.iter().find(|condition| condition.kind() == Some(*kind)).cloned());
                }
            };
            let of_backup = match self.backup.note() {
                Some(note) if note.is_fenced => stored_conditions::read_when_fenced(&azs.only(live)),
                Some(_) => stored_conditions::read(&azs.only(live)),
                None => Vec::new(),
            };
            take(&stored_conditions::KEPT, of_backup);
            if !self.knows_findings.swap(true, Ordering::SeqCst) {
                take(
                    &stored_conditions::FINDINGS,
                    stored_conditions::read_of(&azs.only(live), stored_conditions::FINDINGS),
                );
            }
            self.report(
                ConditionKind::CopiesIncomplete,
                self.replication.fork_upkeep().and_then(|forks| forks.failure()),
            );
            self.damage.lock().read(azs, live);
            self.keep_damage(azs, !self.core.tickets.is_over());
        }
        let mut checks = self.checks.lock();
        self.update(&mut checks, surroundings);
        checks.list.now()
    }

    fn update(&self, checks: &mut ConditionChecks, surroundings: &Surroundings) {
        let now = self.core.clock.now();
        let (mut facts, stalled_at) = self.facts();
        if let Some(azs) = &surroundings.azs {
            facts.az_count = azs.paths.len();
            facts.weak_layout = azs.weakness();
        }
        let members = surroundings.member_server.members(self.core.tickets.vdl());
        facts.members_stuck = members.iter().filter_map(|member| Some((member.pid, member.stuck.clone()?))).collect();
        facts.members_silent = surroundings.member_server.silent(now);
        facts.heirs_dead = surroundings.member_server.heirs_dead();
        let is_behind = |member: &MemberInfo| {
            member.bytes_behind > 0 && member.stuck.is_none() && !facts.members_silent.contains(&member.pid)
        };
        let members = members.iter().enumerate().filter(|(_, member)| is_behind(member));
        let members = members.map(|(i, member)| (Laggard::Member(i, member.pid), member.seen));
        let places = members.chain(stalled_at.map(|vcl| (Laggard::Slots, vcl)));
        let since = |part, place| checks.behind.get(&part).filter(|old| old.0 == place).map_or(now, |old| old.1);
        checks.behind = if self.core.tickets.is_over() {
            Default::default()
        } else {
            places.map(|(part, place)| (part, (place, since(part, place)))).collect()
        };
        for (part, (_, since)) in &checks.behind {
            match part {
                Laggard::Slots => facts.stalled = now - *since,
                Laggard::Member(_, pid) => facts.members_behind.push((*pid, now - *since)),
            }
        }
        facts.limits = surroundings.limits.now();
        let mut found = facts.conditions(crate::base::time::wall_now());
        found.extend(panics::first());
        found.extend(self.replication.coding_problem().map(|why| Condition::new(ConditionKind::ColdStuck, why)));
        let mut reports = self.reports.lock();
        reports.refusal.take_if(|(_, at, end)| {
            now.saturating_sub(*at)
                >= if self.appender.appended() > *end { REFUSAL_REPORTED_FOR.1 } else { REFUSAL_REPORTED_FOR.0 }
        });
        found.extend(reports.refusal.iter().map(|(why, ..)| Condition::new(ConditionKind::OutOfSpace, why)));
        if reports.turn_began.is_some_and(|began| now.saturating_sub(began) > TURN_MAX) {
            let cause = "the writer's background thread is hung, possibly in the program's event handler";
            found.push(Condition::new(ConditionKind::WriterSilent, cause));
        }
        found.extend(reports.conditions.values().cloned());
        checks.is_timed = !checks.behind.is_empty() || reports.refusal.is_some();
        drop(reports);
        let events = checks.list.update(found);
        // In a simulation, report no events from here, because asking for the volume's health must not change the run.
        if !self.core.is_driven() && !events.is_empty() {
            self.replication.report_conditions(events, checks.list.now());
        }
    }

    /// Gathers the writer's facts from which conditions are derived. Also returns VCL, if that is below the end of the
    /// log.
    fn facts(&self) -> (Facts, Option<Lsn>) {
        let tail = self.core.log_buffer.tail();
        let HealthFacts { slots, live, vcl, kept, repair, damage, lease, bucket_wait, upstream, .. } =
            self.replication.health_facts();
        let why_away = |slot: Slot| {
            let own = &slots[slot.index()];
            let away = own.away?;
            Some((slot, own.fault.clone().unwrap_or_else(|| away.to_string())))
        };
        let mut facts = Facts {
            unusable: Slot::ALL.into_iter().filter_map(why_away).collect(),
            unusable_and_full: slots.iter().filter(|slot| slot.away == Some(Away::Full)).count(),
            full: Slot::ALL.into_iter().filter(|slot| slots[slot.index()].is_full).collect(),
            faults: slots.each_ref().map(|slot| slot.faults),
            has_gaps: live.iter().any(|slot| !slots[slot.index()].gaps.is_empty()),
            repair,
            is_held: true,
            is_synchronous: lease.is_some(),
            bucket_wait,
            upstream,
            ..Facts::default()
        };
        // `RepairHealth` counts every difference between copies that was ever found. A condition reports only the
        // differences that still exist.
        facts.repair.differences = damage.differing.len() as u64;
        // A demotion has conditions of its own, and reopening the volume would not help.
        if let Err(WriteError::ReadOnly(why)) = self.core.check_open()
            && !matches!(self.core.tickets.ended(), Some(EndReason::Demoted(_)))
        {
            facts.ended = Some(why.message);
        }
        facts.log_bytes = self.replication.log_bytes(tail);
        facts.is_cut_short = self.timeline.retention().cut_short;
        facts.backup = self.backup.health(&kept);
        facts.is_fenced = self.backup.note().is_some_and(|note| note.is_fenced);
        facts.is_switching = self.backup.note().is_some_and(|note| note.is_switching());
        facts.lease_loss = self.backup.mode().lease_loss();
        facts.is_held_for_backup = self.backup.holds_commits();
        if let Some(upstream) = &mut facts.upstream {
            upstream.trouble = self.replication.fetch_error();
        }
        (facts, (vcl < tail).then_some(vcl))
    }
}
