//! The tasks of a process. Each calls the engine's functions in the order in which the shipper or the standby does.

use super::promises::Excuses;
use super::volume::{CommitSet, HOUR, ModelVolume, Row, address, count_below};
use crate::base::lsn::Lsn;
use crate::engine::quorum::epochs::EpochEntry;
use crate::engine::remote::calls::Calls;
use crate::engine::remote::lease::RENEWALS;
use crate::engine::remote::log::{self, RemoteLog};
use crate::engine::remote::objects::{CLAIMS, Line, PieceName, Purpose, STANDS_IN, Span};
use crate::engine::remote::owner::{Claimed, Owner};
use crate::engine::remote::piece::{PieceHeader, Position};
use crate::engine::remote::prune::{self, Needed};
use crate::engine::shipping::Outcome;
use crate::engine::shipping::claimant::{Claimant, LocalLog};
use crate::engine::shipping::shipper::first_line;
use crate::engine::shipping::standby::{Following, Promotion, StandbyVolume};
use crate::engine::shipping::vacancy::Vacancy;
use std::sync::Arc;
use std::time::Duration;

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Task {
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
pub enum Role {
    #[default]
    Absent,
    Writer,
    Owner(Line, Position),
    /// A thread that deletes. It may outlast the term of its process.
    Deleter(Line),
    Standby(Option<Box<FollowedLog>>),
}

/// All that a standby remembers from one poll to the next.
#[derive(Clone, Debug)]
pub struct FollowedLog {
    line: Line,
    spans: Vec<Span>,
    head: Option<Arc<PieceHeader>>,
    last: Option<Arc<PieceHeader>>,
    next: Option<PieceName>,
}

#[derive(Clone, Default, Debug)]
pub struct Process {
    pub role: Role,
    pub volume: ModelVolume,
    pub adopts: bool,
    pub is_synchronous: bool,
    pub goal: Lsn,
}

/// The results of a task that has succeeded.
#[derive(Clone, Default)]
pub struct Effects {
    /// The log that the process has reported as shipped.
    pub told: Row,
    /// The last term that a promoted standby had seen, and its own.
    pub promoted: Option<(u8, u8)>,
    pub deletes: Option<Box<Line>>,
}

fn needed_from(horizon: Lsn) -> Needed {
    Needed(vec![EpochEntry { epoch: 1, begin: horizon, end: Lsn::MAX }])
}

impl Process {
    /// The process without all that it has read from the bucket.
    pub fn restarted(&self) -> Process {
        let role = if matches!(self.role, Role::Standby(_)) { Role::Standby(None) } else { Role::Writer };
        Process { role, goal: Lsn::NONE, ..self.clone() }
    }

    pub fn perform(&mut self, task: Task, calls: &Calls) -> Outcome<Effects> {
        match (task, self.role.clone()) {
            (Task::Commit { author }, _) => self.volume.log = self.volume.log.with(author),
            (Task::Ship { pieces }, Role::Owner(line, position)) => {
                return self.ship(Owner::new(calls.clone(), line), position, pieces);
            }
            (Task::TakeTerm { horizon }, _) => return self.take_term(calls, horizon),
            (Task::Delete, Role::Deleter(line)) => {
                self.role = Role::Absent;
                prune::delete(
                    calls,
                    &line,
                    &needed_from(line.horizon),
                    PieceName { term: line.term, from: Lsn::NONE },
                )?;
            }
            (Task::Start, _) => {
                let log = RemoteLog::open(calls)?;
                if self.volume.log.end() == 0 {
                    self.volume.jump(Lsn::NONE, &log)?;
                }
                self.remember(Following::new(self.volume, log));
            }
            (Task::Poll { has_waited }, Role::Standby(Some(followed))) => {
                let mut following = self.following(calls, *followed);
                if has_waited {
                    following.next = None;
                }
                let polled = following.poll();
                self.remember(following);
                polled?;
            }
            (Task::Promote | Task::TakeOver, Role::Standby(Some(followed))) => {
                return self.promote(self.following(calls, *followed), task == Task::TakeOver);
            }
            (task, role) => unreachable!("{task:?} is not a task of {role:?}"),
        }
        Ok(Effects::default())
    }

    fn own(&mut self, line: Line, position: Position) -> Effects {
        self.volume.term = line.term;
        self.role = Role::Owner(line, position);
        Effects { told: self.volume.log.below(count_below(position.whole)), ..Effects::default() }
    }

    fn ship(&mut self, owner: Owner, mut position: Position, pieces: u8) -> Outcome<Effects> {
        self.role = Role::Writer;
        for _ in 0..pieces {
            let (name, bytes, end) = self.volume.log.cut(owner.line.term, &position, self.goal)?;
            owner.create(&name.to_string(), &bytes)?;
            position = end;
        }
        if owner.needs_fence_check(self.is_synchronous) {
            owner.check_fence()?;
        }
        Ok(self.own(owner.line, position))
    }

    fn take_term(&mut self, calls: &Calls, horizon: Option<u8>) -> Outcome<Effects> {
        self.role = Role::Writer;
        let own = self.volume;
        let last_term = log::highest(calls, CLAIMS)?;
        let mut claimed = Claimed::after(calls, last_term, own.geometry().volume, 1, Purpose::Ship)?;
        let mut claimant = Claimant {
            calls,
            own: &own,
            term: own.term,
            shipped: Lsn::NONE,
            adopt: self.adopts,
            anew: false,
            goal: self.goal,
        };
        let (log, last) = claimant.close_earlier_terms(&mut claimed)?;
        let position = last.as_ref().map_or_else(Position::default, |last| last.position);
        claimant.goal = claimant.next_goal(log.as_ref(), &position)?;
        self.goal = claimant.goal;
        let first = Line { begun: 0, ..first_line(own.geometry()) };
        let mut line = claimant.line(&claimed, log.as_ref(), last.as_deref(), first, 0)?;
        line.lease = self.is_synchronous.then_some(HOUR);
        if let Some(log) = &log {
            let mut excuses = Excuses::after_adoption(log, &position, self);
            if let Some(horizon) = horizon {
                excuses.given_up |= give_up(&mut line, &log.line, horizon, own.log);
            }
            excuses.store(&mut line);
        }
        let owner = claimed.own(line)?;
        if log.is_some() {
            // Ignore an error, as the shipper does.
            drop(owner.remove_old_lines());
        }
        self.adopts = false;
        let deletes = horizon.map(|_| Box::new(owner.line.clone()));
        Ok(Effects { deletes, ..self.own(owner.line, position) })
    }

    fn following(&self, calls: &Calls, followed: FollowedLog) -> Following<ModelVolume> {
        let mut following = Following::new(self.volume, RemoteLog::before_term(calls, followed.line));
        following.log.spans = followed.spans;
        following.log.head = followed.head;
        following.last = followed.last;
        following.next = followed.next;
        following
    }

    fn remember(&mut self, following: Following<ModelVolume>) {
        let Following { mirror, log: RemoteLog { line, spans, head, .. }, last, next, .. } = following;
        self.volume = mirror;
        self.role = Role::Standby(Some(Box::new(FollowedLog { line, spans, head, last, next })));
    }

    fn promote(&mut self, mut following: Following<ModelVolume>, is_automatic: bool) -> Outcome<Effects> {
        self.role = Role::Standby(None);
        let mut promotion =
            Promotion { end: None, watched: self.volume.term, claim_wait: Duration::ZERO, vacancy: None };
        if is_automatic {
            // The lease may run out at any time.
            let calls = &following.log.calls;
            let renewal = log::highest(calls, RENEWALS)?;
            let claim = log::highest(calls, CLAIMS)?;
            let line = log::newest_line(calls)?.map_or(0, |line| line.term);
            promotion.vacancy = Some(Vacancy { renewal, claim: claim.max(line), line, has_all_commits: true });
            promotion.watched = line;
        }
        let claimed = following.claim_once(promotion);
        self.volume = following.mirror;
        claimed?;
        let Some(owned) = following.owned else { unreachable!("a promotion has ended without a term") };
        let promoted = Some((promotion.watched as u8, owned.line.term as u8));
        let position = Position { end: owned.line.first().from, whole: owned.shipped, ..Position::default() };
        let effects = self.own(owned.line, position);
        // Only a synchronous writer goes on with the term of its promotion.
        if !self.is_synchronous {
            self.role = Role::Writer;
        }
        Ok(Effects { promoted, ..effects })
    }
}

/// Gives up the branches of `old`, and the log below a horizon. Returns the commits that may then be deleted.
fn give_up(line: &mut Line, old: &Line, horizon: u8, log: Row) -> CommitSet {
    line.branches.retain(|branch| branch.1 == STANDS_IN || !old.branches.contains(branch));
    if line.branches.is_empty() && horizon > 0 && (line.horizon..line.first().from).contains(&address(horizon)) {
        line.horizon = address(horizon);
    }
    needed_from(line.horizon).trim(line);
    Excuses::of(old).cut | log.below(count_below(line.horizon)).commits()
}
