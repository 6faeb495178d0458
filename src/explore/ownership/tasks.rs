//! The tasks of a process. Each calls the engine's functions in the order in which the shipper or the standby does.

use super::model_volume::{CommitRow, CommitSet, HOUR, ModelVolume, address, count_below};
use super::promises::Excuses;
use crate::base::lsn::Lsn;
use crate::engine::quorum::epochs::EpochEntry;
use crate::engine::remote::calls::Calls;
use crate::engine::remote::home::Home;
use crate::engine::remote::lease::RENEWALS;
use crate::engine::remote::log::{self, RemoteLog};
use crate::engine::remote::log_object::{LogObjectHeader, Position};
use crate::engine::remote::objects::{CLAIMS, ClaimPurpose, Lineage, LogObjectName, STANDS_IN, Span};
use crate::engine::remote::ownership::{BucketOwner, Claimed};
use crate::engine::remote::prune::{self, NeededLog};
use crate::engine::shipping::BackupResult;
use crate::engine::shipping::claimant::{Claimant, LocalLog};
use crate::engine::shipping::following::{Following, Promotion, StandbyVolume};
use crate::engine::shipping::gate::ShipperRights;
use crate::engine::shipping::shipper::first_lineage;
use crate::engine::shipping::vacancy::Vacancy;
use std::sync::Arc;
use std::time::Duration;

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum ProcessTask {
    Commit {
        author: u8,
    },
    /// Uploads this many log objects, which share a fence check.
    Ship {
        pieces: u8,
    },
    /// With a horizon the lineage also gives up its branches.
    TakeTerm {
        horizon: Option<u8>,
    },
    Delete,
    Start,
    /// A standby that has waited for long reads the lineage again.
    Poll {
        has_waited: bool,
    },
    Promote,
    TakeOver,
}

#[derive(Clone, Default, Debug)]
pub enum ProcessRole {
    #[default]
    Absent,
    Writer,
    Owner(Lineage, Position),
    /// A thread that deletes. It may outlast the term of its process.
    Deleter(Lineage),
    Standby(Option<Box<FollowedLog>>),
}

/// All that a standby remembers from one poll to the next.
#[derive(Clone, Debug)]
pub struct FollowedLog {
    lineage: Lineage,
    spans: Vec<Span>,
    head: Option<Arc<LogObjectHeader>>,
    last: Option<Arc<LogObjectHeader>>,
    next: Option<LogObjectName>,
}

#[derive(Clone, Default, Debug)]
pub struct ModelProcess {
    pub role: ProcessRole,
    pub volume: ModelVolume,
    pub adopts: bool,
    pub is_synchronous: bool,
    pub goal: Lsn,
}

/// The results of a task that has succeeded.
#[derive(Clone, Default)]
pub struct Effects {
    /// The log that the process has reported as shipped.
    pub reported: CommitRow,
    /// The last term that a promoted standby had seen, and its own.
    pub promoted: Option<(u8, u8)>,
    pub deletes: Option<Box<Lineage>>,
}

fn needed_from(horizon: Lsn) -> NeededLog {
    NeededLog(vec![EpochEntry { epoch: 1, begin: horizon, end: Lsn::MAX }])
}

impl ModelProcess {
    /// The process without all that it has read from the bucket.
    pub fn restarted(&self) -> ModelProcess {
        let role =
            if matches!(self.role, ProcessRole::Standby(_)) { ProcessRole::Standby(None) } else { ProcessRole::Writer };
        ModelProcess { role, goal: Lsn::NONE, ..self.clone() }
    }

    pub fn perform(&mut self, task: ProcessTask, calls: &Calls) -> BackupResult<Effects> {
        match (task, self.role.clone()) {
            (ProcessTask::Commit { author }, _) => self.volume.log = self.volume.log.with(author),
            (ProcessTask::Ship { pieces }, ProcessRole::Owner(lineage, position)) => {
                return self.ship(BucketOwner::new(calls.clone(), lineage), position, pieces);
            }
            (ProcessTask::TakeTerm { horizon }, _) => return self.take_term(calls, horizon),
            (ProcessTask::Delete, ProcessRole::Deleter(lineage)) => {
                self.role = ProcessRole::Absent;
                prune::delete(
                    calls,
                    &lineage,
                    &needed_from(lineage.horizon),
                    LogObjectName { term: lineage.term, from: Lsn::NONE },
                )?;
            }
            (ProcessTask::Start, _) => {
                let log = RemoteLog::open(calls)?;
                if self.volume.log.end() == 0 {
                    self.volume.jump(Lsn::NONE, &log)?;
                }
                self.remember(Following::new(self.volume, log));
            }
            (ProcessTask::Poll { has_waited }, ProcessRole::Standby(Some(followed))) => {
                let mut following = self.following(calls, *followed);
                if has_waited {
                    following.next = None;
                }
                let polled = following.poll();
                self.remember(following);
                polled?;
            }
            (ProcessTask::Promote | ProcessTask::TakeOver, ProcessRole::Standby(Some(followed))) => {
                return self.promote(self.following(calls, *followed), task == ProcessTask::TakeOver);
            }
            (task, role) => unreachable!("{task:?} is not a task of {role:?}"),
        }
        Ok(Effects::default())
    }

    fn own(&mut self, lineage: Lineage, position: Position) -> Effects {
        self.volume.term = lineage.term;
        self.role = ProcessRole::Owner(lineage, position);
        Effects { reported: self.volume.log.below(count_below(position.complete)), ..Effects::default() }
    }

    fn ship(&mut self, owner: BucketOwner, mut position: Position, pieces: u8) -> BackupResult<Effects> {
        self.role = ProcessRole::Writer;
        for _ in 0..pieces {
            let (name, bytes, end) = self.volume.log.cut(owner.lineage.term, &position, self.goal)?;
            owner.create(&name.to_string(), &bytes)?;
            position = end;
        }
        if owner.needs_fence_check(self.is_synchronous) {
            owner.check_fence()?;
        }
        Ok(self.own(owner.lineage, position))
    }

    fn take_term(&mut self, calls: &Calls, horizon: Option<u8>) -> BackupResult<Effects> {
        self.role = ProcessRole::Writer;
        let own = self.volume;
        let last_term = log::highest(calls, CLAIMS)?;
        let mut claimed = Claimed::after(calls, last_term, own.geometry().volume, 1, ClaimPurpose::Ship)?;
        let mut claimant = Claimant {
            calls,
            own: &own,
            term: own.term,
            shipped: Lsn::NONE,
            home: &Home::default(),
            rights: ShipperRights { adopt: self.adopts, anew: false, is_owner_silent: self.adopts },
            goal: self.goal,
        };
        let (log, last) = claimant.close_earlier_terms(&mut claimed)?;
        let position = last.as_ref().map_or_else(Position::default, |last| last.position);
        claimant.goal = claimant.next_goal(log.as_ref(), &position)?;
        self.goal = claimant.goal;
        let first = Lineage { begun: 0, ..first_lineage(own.geometry(), Home::default()) };
        let mut lineage = claimant.lineage(&claimed, log.as_ref(), last.as_deref(), first, 0)?;
        lineage.lease = self.is_synchronous.then_some(HOUR);
        if let Some(log) = &log {
            let mut excuses = Excuses::after_adoption(log, &position, self);
            if let Some(horizon) = horizon {
                excuses.given_up |= give_up(&mut lineage, &log.lineage, horizon, own.log);
            }
            excuses.store(&mut lineage);
        }
        let owner = claimed.own(lineage)?;
        if log.is_some() {
            // Ignore an error, as the shipper does.
            drop(owner.remove_old_lineages());
        }
        self.adopts = false;
        let deletes = horizon.map(|_| Box::new(owner.lineage.clone()));
        Ok(Effects { deletes, ..self.own(owner.lineage, position) })
    }

    fn following(&self, calls: &Calls, followed: FollowedLog) -> Following<ModelVolume> {
        let mut following = Following::new(self.volume, RemoteLog::before_term(calls, followed.lineage));
        following.log.spans = followed.spans;
        following.log.head = followed.head;
        following.last = followed.last;
        following.next = followed.next;
        following
    }

    fn remember(&mut self, following: Following<ModelVolume>) {
        let Following { mirror, log: RemoteLog { lineage, spans, head, .. }, last, next, .. } = following;
        self.volume = mirror;
        self.role = ProcessRole::Standby(Some(Box::new(FollowedLog { lineage, spans, head, last, next })));
    }

    fn promote(&mut self, mut following: Following<ModelVolume>, is_automatic: bool) -> BackupResult<Effects> {
        self.role = ProcessRole::Standby(None);
        let mut promotion =
            Promotion { end: None, watched: self.volume.term, claim_wait: Duration::ZERO, vacancy: None };
        if is_automatic {
            // The lease may run out at any time.
            let calls = &following.log.calls;
            let renewal = log::highest(calls, RENEWALS)?;
            let claim = log::highest(calls, CLAIMS)?;
            let lineage = log::newest_lineage(calls)?.map_or(0, |lineage| lineage.term);
            promotion.vacancy = Some(Vacancy { renewal, claim: claim.max(lineage), lineage, has_all_commits: true });
            promotion.watched = lineage;
        }
        let claimed = following.claim_once(promotion);
        self.volume = following.mirror;
        claimed?;
        let Some(owned) = following.owned else { unreachable!("a promotion has ended without a term") };
        let promoted = Some((promotion.watched as u8, owned.lineage.term as u8));
        let position = Position { end: owned.lineage.first().from, complete: owned.shipped, ..Position::default() };
        let effects = self.own(owned.lineage, position);
        // Only a synchronous writer goes on with the term of its promotion.
        if !self.is_synchronous {
            self.role = ProcessRole::Writer;
        }
        Ok(Effects { promoted, ..effects })
    }
}

/// Gives up the branches of `old`, and the log below a horizon. Returns the commits that may then be deleted.
fn give_up(lineage: &mut Lineage, old: &Lineage, horizon: u8, log: CommitRow) -> CommitSet {
    lineage.branches.retain(|branch| branch.1 == STANDS_IN || !old.branches.contains(branch));
    if lineage.branches.is_empty() && horizon > 0 && (lineage.horizon..lineage.first().from).contains(&address(horizon))
    {
        lineage.horizon = address(horizon);
    }
    needed_from(lineage.horizon).trim(lineage);
    Excuses::of(old).cut | log.below(count_below(lineage.horizon)).commits()
}
