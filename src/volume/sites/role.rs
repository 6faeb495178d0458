//! Decides what a site does next. This file does no I/O: the site's thread performs each action, and reports the result
//! as an event.
//!
//! A site's role is read from its disks, because any process on the machine can promote or fence the volume. A standby
//! follows the bucket and watches the lease. A primary without a writer checks the bucket to see whether it was
//! replaced. A replaced primary tries to become a standby.
//!
//! `LeaseWatch` finds out when the primary's role is vacant. Whether this site may take it, and after which other sites,
//! is decided here, from the site's [`Standing`].

use super::site::SiteRole;
use crate::base::bugs::seeded_bug;
use crate::config::options::TIER_MAX;
use crate::engine::shipping::vacancy::{DEFAULT_LEASE, Vacancy};
use crate::health::roles::RoleChange;
use std::time::{Duration, Instant};

/// How long this process waits for another process on this machine to finish changing the site's role. The other
/// process may be promoting the standby, opening the promoted volume, or closing a primary that was replaced.
const GRACE: Duration = Duration::from_secs(5);

/// The facts about a site, at the time of a step, that bear on whether it may take over.
#[derive(Clone, Copy, Default, Debug)]
pub(super) struct Standing {
    /// The configured tier. `None` if the site takes over only on request.
    pub tier: Option<u8>,
    /// A failover candidate in this process would not open the volume, for example without the current key.
    pub is_stuck: bool,
    /// The site has found out that it could not serve.
    pub is_blocked: bool,
    /// Another machine runs a copy of this volume.
    pub is_duplicate: bool,
    pub is_paused: bool,
    /// Other standbys are running, and all of them need a manual promotion.
    pub others_need_promotion: bool,
}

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
        /// The change of role that taking over would be.
        takeover: RoleChange,
    },
    /// Whether the table of sites in the bucket pauses failover.
    PauseRead(bool),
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
    /// Poll the lease as a site of this tier. Without one, no vacancy is found.
    WatchLease(Option<u8>),
    ReadPause,
    TakeOver(Vacancy),
    EndTurn,
}

pub(super) struct RoleState {
    pub role: SiteRole,
    /// Why the site has failed to take over. The error is kept until there is a primary again.
    pub failure: Option<String>,
    /// The last change of the role, until it is taken to be announced.
    pub change: Option<RoleChange>,
    /// Whether `role` has been read or set yet.
    knows_role: bool,
    takeover: Option<RoleChange>,
    /// Whether this process has just promoted the standby.
    has_promoted: bool,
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
            change: None,
            knows_role: false,
            takeover: None,
            has_promoted: false,
            since: now,
            is_following: false,
            follows_from: now,
            asks_from: now,
            has_watched: false,
        }
    }

    pub fn step(&mut self, now: Instant, standing: Standing, event: RoleEvent) -> RoleAction {
        match event {
            RoleEvent::Turn { has_writer } => {
                self.has_watched = false;
                match self.role {
                    SiteRole::Primary if has_writer => RoleAction::EndTurn,
                    SiteRole::Standby if self.is_following => self.watch(standing),
                    _ => RoleAction::ReadRole,
                }
            }
            RoleEvent::Displaced => {
                self.is_following = false;
                self.follows_from = now + GRACE;
                RoleAction::ReadRole
            }
            RoleEvent::Read { role, is_held } => self.take_role(now, standing, role, is_held),
            RoleEvent::Following => {
                self.set_role(now, SiteRole::Standby);
                self.is_following = true;
                self.watch(standing)
            }
            RoleEvent::Asked { is_replaced: false } => {
                self.asks_from = now + DEFAULT_LEASE;
                RoleAction::EndTurn
            }
            RoleEvent::Asked { is_replaced: true } | RoleEvent::Promoted => {
                self.has_promoted = event == RoleEvent::Promoted;
                self.asks_from = now + DEFAULT_LEASE;
                RoleAction::ReadRole
            }
            RoleEvent::Watched { vacancy, has_primary, takeover } => {
                self.takeover = Some(takeover);
                if has_primary {
                    self.failure = None;
                }
                match vacancy.filter(|_| self.tier(standing).is_some()) {
                    None => RoleAction::EndTurn,
                    Some(vacancy) if std::mem::take(&mut self.is_following) => RoleAction::TakeOver(vacancy),
                    // Only the process that follows the bucket has a current table of sites.
                    Some(_) => RoleAction::ReadPause,
                }
            }
            RoleEvent::PauseRead(is_paused) => match self.tier(Standing { is_paused, ..standing }) {
                Some(_) => RoleAction::Displace,
                None => RoleAction::EndTurn,
            },
            RoleEvent::NotPromoted { error } => {
                if let Some(error) = error {
                    self.failure = Some(format!("this site could not take over: {error}"));
                }
                RoleAction::ReadRole
            }
        }
    }

    fn take_role(&mut self, now: Instant, standing: Standing, role: SiteRole, is_held: bool) -> RoleAction {
        self.set_role(now, role);
        match role {
            SiteRole::Standby if is_held => {
                self.follows_from = now + GRACE;
                self.watch(standing)
            }
            SiteRole::Standby if now < self.follows_from => self.watch(standing),
            SiteRole::Standby | SiteRole::Replaced => RoleAction::Follow,
            // If the primary has a running writer, that writer's backup notices the promotion of a standby by itself.
            SiteRole::Primary if is_held || now < self.asks_from => RoleAction::EndTurn,
            SiteRole::Primary => RoleAction::AskIfReplaced,
        }
    }

    fn set_role(&mut self, now: Instant, role: SiteRole) {
        let knew_role = std::mem::replace(&mut self.knows_role, true);
        let has_promoted = std::mem::take(&mut self.has_promoted);
        if std::mem::replace(&mut self.role, role) == role {
            return;
        }
        self.since = now;
        self.failure = None;
        let takeover = self.takeover.take().filter(|_| has_promoted);
        self.change = match role {
            SiteRole::Primary if knew_role => takeover.or(Some(RoleChange::Promoted)),
            SiteRole::Standby => Some(RoleChange::Rejoined),
            // A writer announces its own demotion.
            SiteRole::Primary | SiteRole::Replaced => None,
        };
    }

    fn watch(&mut self, standing: Standing) -> RoleAction {
        if std::mem::replace(&mut self.has_watched, true) {
            RoleAction::EndTurn
        } else {
            RoleAction::WatchLease(self.tier(standing))
        }
    }

    /// Whether the role has changed so recently that another process may still be completing the change.
    pub fn is_new(&self, now: Instant) -> bool {
        now < self.since + GRACE
    }

    /// The tier with which the site competes to become the primary, or `None` if it must not take over.
    ///
    /// A site that is not ready comes after all ready ones, and one that has failed to take over comes last. Among the
    /// processes of one machine, the one that follows the bucket goes first.
    pub fn tier(&self, standing: Standing) -> Option<u8> {
        // After a switchover to a standby that needs a manual promotion, this site must not take the role back.
        let awaits_promotion = standing.others_need_promotion && self.takeover == Some(RoleChange::OfferExpired);
        seeded_bug!(PromotionNotAwaited: awaits_promotion = false);
        let is_paused = standing.is_paused && self.takeover == Some(RoleChange::LeaseExpired);
        seeded_bug!(PauseIgnored: is_paused = false);
        let may_take_over = !(standing.is_stuck || standing.is_duplicate || awaits_promotion || is_paused);
        let configured = standing.tier.filter(|_| may_take_over)?;
        let tier = if standing.is_blocked { TIER_MAX + 1 } else { configured };
        Some(if self.failure.is_some() { TIER_MAX + 2 } else { tier + u8::from(!self.is_following) })
    }
}

#[cfg(test)]
mod tests {
    use super::{RoleAction::*, RoleEvent::*, *};

    const READY: Standing = Standing {
        tier: Some(0),
        is_stuck: false,
        is_blocked: false,
        is_duplicate: false,
        is_paused: false,
        others_need_promotion: false,
    };

    #[test]
    fn the_standing_decides_whether_a_vacancy_is_taken() {
        use RoleChange::{LeaseExpired, OfferAccepted, OfferExpired};
        let now = crate::base::clock::now();
        for (standing, takeover, is_taken) in [
            (READY, LeaseExpired, true),
            (Standing { tier: None, ..READY }, OfferAccepted, false),
            (Standing { is_stuck: true, ..READY }, OfferAccepted, false),
            (Standing { is_duplicate: true, ..READY }, LeaseExpired, false),
            (Standing { is_blocked: true, ..READY }, LeaseExpired, true),
            (Standing { is_paused: true, ..READY }, LeaseExpired, false),
            (Standing { is_paused: true, ..READY }, OfferAccepted, true),
            (Standing { others_need_promotion: true, ..READY }, OfferExpired, false),
            (Standing { others_need_promotion: true, ..READY }, LeaseExpired, true),
        ] {
            let mut state = RoleState::new(now);
            state.step(now, standing, Following);
            let action =
                state.step(now, standing, Watched { vacancy: Some(Vacancy::default()), has_primary: false, takeover });
            assert_eq!(action == TakeOver(Vacancy::default()), is_taken, "{standing:?} {takeover:?}");
        }
    }

    #[test]
    fn a_site_goes_through_all_roles() {
        let start = crate::base::clock::now();
        let mut state = RoleState::new(start);
        let turn = || Turn { has_writer: false };
        let read = |role, is_held| Read { role, is_held };
        let vacant =
            || Watched { vacancy: Some(Vacancy::default()), has_primary: false, takeover: RoleChange::LeaseExpired };
        // The second, the event, the action, and the tier afterwards.
        let table = [
            (0, turn(), ReadRole, 1),
            (0, read(SiteRole::Standby, true), WatchLease(Some(1)), 1),
            (0, vacant(), ReadPause, 1),
            (0, PauseRead(true), EndTurn, 1),
            (0, PauseRead(false), Displace, 1),
            (0, Following, EndTurn, 0),
            (1, turn(), WatchLease(Some(0)), 0),
            (1, vacant(), TakeOver(Vacancy::default()), 1),
            (1, NotPromoted { error: Some("no key".into()) }, ReadRole, 17),
            (1, read(SiteRole::Standby, false), EndTurn, 17),
            (5, turn(), ReadRole, 17),
            (5, read(SiteRole::Standby, false), Follow, 17),
            (5, Following, WatchLease(Some(17)), 17),
            (5, vacant(), TakeOver(Vacancy::default()), 17),
            (5, Promoted, ReadRole, 17),
            (5, read(SiteRole::Primary, false), EndTurn, 1),
            (6, Turn { has_writer: true }, EndTurn, 1),
            (11, turn(), ReadRole, 1),
            (11, read(SiteRole::Primary, false), AskIfReplaced, 1),
            (11, Asked { is_replaced: true }, ReadRole, 1),
            (11, read(SiteRole::Replaced, false), Follow, 1),
            (11, Following, WatchLease(Some(0)), 0),
        ];
        let mut changes = Vec::new();
        for (row, (second, event, action, tier)) in table.into_iter().enumerate() {
            assert_eq!(state.step(start + Duration::from_secs(second), READY, event), action, "row {row}");
            assert_eq!(state.tier(READY), Some(tier), "row {row}");
            changes.extend(state.change.take());
        }
        assert_eq!(changes, [RoleChange::LeaseExpired, RoleChange::Rejoined]);
    }
}
