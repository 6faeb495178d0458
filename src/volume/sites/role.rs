//! Decides what a site does next. This file does no I/O: the site's thread performs each action, and reports the result
//! as an event.
//!
//! A site's role is read from its disks, because any process on the machine can promote or fence the volume. A standby
//! follows the bucket and watches the lease. A primary without a writer checks the bucket to see whether it was
//! replaced. A replaced primary tries to become a standby.

use super::site::SiteRole;
use crate::config::options::TIER_MAX;
use crate::engine::shipping::vacancy::{DEFAULT_LEASE, Vacancy};
use std::time::{Duration, Instant};

/// How long this process waits for another process on this machine to finish changing the site's role. The other
/// process may be promoting the standby, opening the promoted volume, or closing a primary that was replaced.
const GRACE: Duration = Duration::from_secs(5);

#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum RoleEvent {
    /// An iteration of the site's thread begins. `has_writer` means that a member in this process knows of a running
    /// writer.
    Turn {
        has_writer: bool,
    },
    /// Another process has stopped this process from following the bucket.
    Displaced,
    /// The site's role as read from its disks, and whether a process has the volume locked.
    Read {
        role: SiteRole,
        is_held: bool,
    },
    Following,
    Asked {
        is_replaced: bool,
    },
    Watched {
        vacancy: Option<Vacancy>,
        has_primary: bool,
    },
    Promoted,
    /// The promotion has failed. If `error` is `None`, another site was faster or the primary is back.
    NotPromoted {
        error: Option<String>,
    },
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum RoleAction {
    ReadRole,
    Follow,
    /// Another process on this machine follows the bucket, but has no tier and so would never take over. Make it stop
    /// following, and follow the bucket in this process instead.
    Displace,
    AskIfReplaced,
    WatchLease,
    TakeOver(Vacancy),
    EndTurn,
}

pub(super) struct RoleState {
    pub role: SiteRole,
    /// Why the site has failed to take over. The error is kept until there is a primary again.
    pub failure: Option<String>,
    since: Instant,
    is_following: bool,
    follows_from: Instant,
    asks_from: Instant,
    /// Whether the lease was checked in this iteration of the site's thread. It is checked only once, so that a failing
    /// promotion is not retried without a pause.
    has_watched: bool,
}

impl RoleState {
    pub fn new(now: Instant) -> RoleState {
        RoleState {
            role: SiteRole::Standby,
            failure: None,
            since: now,
            is_following: false,
            follows_from: now,
            asks_from: now,
            has_watched: false,
        }
    }

    pub fn step(&mut self, now: Instant, event: RoleEvent) -> RoleAction {
        match event {
            RoleEvent::Turn { has_writer } => {
                self.has_watched = false;
                match self.role {
                    SiteRole::Primary if has_writer => RoleAction::EndTurn,
                    SiteRole::Standby if self.is_following => self.watch(),
                    _ => RoleAction::ReadRole,
                }
            }
            RoleEvent::Displaced => {
                self.is_following = false;
                self.follows_from = now + GRACE;
                RoleAction::ReadRole
            }
            RoleEvent::Read { role, is_held } => self.take_role(now, role, is_held),
            RoleEvent::Following => {
                self.set_role(now, SiteRole::Standby);
                self.is_following = true;
                self.watch()
            }
            RoleEvent::Asked { is_replaced: false } => {
                self.asks_from = now + DEFAULT_LEASE;
                RoleAction::EndTurn
            }
            RoleEvent::Asked { is_replaced: true } | RoleEvent::Promoted => {
                self.asks_from = now + DEFAULT_LEASE;
                RoleAction::ReadRole
            }
            RoleEvent::Watched { vacancy, has_primary } => {
                if has_primary {
                    self.failure = None;
                }
                match vacancy {
                    None => RoleAction::EndTurn,
                    Some(vacancy) if std::mem::take(&mut self.is_following) => RoleAction::TakeOver(vacancy),
                    Some(_) => RoleAction::Displace,
                }
            }
            RoleEvent::NotPromoted { error } => {
                if let Some(error) = error {
                    self.failure = Some(format!("this site could not take over: {error}"));
                }
                RoleAction::ReadRole
            }
        }
    }

    fn take_role(&mut self, now: Instant, role: SiteRole, is_held: bool) -> RoleAction {
        self.set_role(now, role);
        match role {
            SiteRole::Standby if is_held => {
                self.follows_from = now + GRACE;
                self.watch()
            }
            SiteRole::Standby if now < self.follows_from => self.watch(),
            SiteRole::Standby | SiteRole::Replaced => RoleAction::Follow,
            // If the primary has a running writer, that writer's backup notices the promotion of a standby by itself.
            SiteRole::Primary if is_held || now < self.asks_from => RoleAction::EndTurn,
            SiteRole::Primary => RoleAction::AskIfReplaced,
        }
    }

    fn set_role(&mut self, now: Instant, role: SiteRole) {
        if std::mem::replace(&mut self.role, role) != role {
            self.since = now;
            self.failure = None;
        }
    }

    fn watch(&mut self) -> RoleAction {
        if std::mem::replace(&mut self.has_watched, true) { RoleAction::EndTurn } else { RoleAction::WatchLease }
    }

    /// Whether the role has changed so recently that another process may still be completing the change.
    pub fn is_new(&self, now: Instant) -> bool {
        now < self.since + GRACE
    }

    /// The tier with which the site competes to become the primary. After this site has failed to take over, all other
    /// sites go first. Among the processes of one machine, the one that follows the bucket goes first.
    pub fn tier(&self, configured: u8) -> u8 {
        if self.failure.is_some() { TIER_MAX + 2 } else { configured + u8::from(!self.is_following) }
    }
}

#[cfg(test)]
mod tests {
    use super::{RoleAction::*, RoleEvent::*, *};

    #[test]
    fn a_site_goes_through_all_roles() {
        let start = crate::base::clock::now();
        let mut state = RoleState::new(start);
        let turn = || Turn { has_writer: false };
        let read = |role, is_held| Read { role, is_held };
        let vacant = || Watched { vacancy: Some(Vacancy::default()), has_primary: false };
        // The second, the event, the action, and the tier afterwards.
        let table = [
            (0, turn(), ReadRole, 1),
            (0, read(SiteRole::Standby, true), WatchLease, 1),
            (0, vacant(), Displace, 1),
            (0, Following, EndTurn, 0),
            (1, turn(), WatchLease, 0),
            (1, vacant(), TakeOver(Vacancy::default()), 1),
            (1, NotPromoted { error: Some("no key".into()) }, ReadRole, 17),
            (1, read(SiteRole::Standby, false), EndTurn, 17),
            (5, turn(), ReadRole, 17),
            (5, read(SiteRole::Standby, false), Follow, 17),
            (5, Following, WatchLease, 17),
            (5, vacant(), TakeOver(Vacancy::default()), 17),
            (5, Promoted, ReadRole, 17),
            (5, read(SiteRole::Primary, false), EndTurn, 1),
            (6, Turn { has_writer: true }, EndTurn, 1),
            (11, turn(), ReadRole, 1),
            (11, read(SiteRole::Primary, false), AskIfReplaced, 1),
            (11, Asked { is_replaced: true }, ReadRole, 1),
            (11, read(SiteRole::Replaced, false), Follow, 1),
        ];
        for (row, (second, event, action, tier)) in table.into_iter().enumerate() {
            assert_eq!(state.step(start + Duration::from_secs(second), event), action, "row {row}");
            assert_eq!(state.tier(0), tier, "row {row}");
        }
    }
}
