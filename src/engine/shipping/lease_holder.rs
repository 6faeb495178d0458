//! Renews a writer's lease, and offers the primary role to another site. [`HolderState`] makes the decisions, and does
//! no I/O. This work has its own thread, so that a long upload or a new term does not delay a renewal.
//!
//! An offer is a renewal without a lease period. The writer ends its lease first, and stays open. If the standby takes
//! over, the writer is fenced as in any failover. Otherwise it renews the lease again, and has lost only a few seconds
//! (F14).

use crate::base::bugs::seeded_bug;
use crate::base::clock::lease_time;
use crate::engine::remote::lease::{Renewal, Renewer};
use crate::engine::remote::objects::Claim;
use crate::engine::remote::ownership;
use crate::engine::writer::monitor::backup_watch::BackupWatch;
use crate::health::roles::LeaseLoss;
use crossbeam_channel::Receiver;
use std::sync::Arc;
use std::time::Duration;
use uuid::Uuid;

/// The fence check after a lease renewal skips any claim that this volume has made itself. This is the maximum number
/// of claims that it skips.
const OWN_CLAIMS_MAX: u64 = 8;
/// How long a primary waits for a standby to accept its offer of the primary role, and the minimum time between two
/// offers.
const OFFER_TIME: Duration = Duration::from_secs(5);
const OFFER_EVERY: Duration = Duration::from_secs(30);
/// The connection to the bucket counts as too slow if the lease has expired during this many successful renewals in a
/// row.
const LAPSES_MAX: u32 = 3;

#[derive(Clone, Copy, Debug)]
enum HolderEvent {
    /// The thread that renews the lease wakes up. `term` is the writer's term, or `None` while commits are failing.
    /// `relief` is a standby that should take over, with the reason.
    Turn {
        term: Option<u64>,
        relief: Option<(Uuid, LeaseLoss)>,
    },
    Renewed,
    NotRenewed,
    Offered,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum HolderAction {
    Renew(u64),
    Offer((Uuid, LeaseLoss)),
    /// Count the lease period from the time `begun`, and wake the thread that renews the lease again at `next`.
    Hold {
        begun: Duration,
        next: Duration,
    },
    /// Ask the shipper to check whether another process has taken over the bucket, and to report any error.
    Doubt {
        next: Duration,
    },
    Wait {
        next: Duration,
    },
}

#[derive(Default)]
struct HolderState {
    lease: Duration,
    turn_began: Duration,
    /// The end of the lease according to the last successful renewal.
    expiry: Option<Duration>,
    lapses: u32,
    offered: Option<Duration>,
}

impl HolderState {
    fn step(&mut self, now: Duration, event: HolderEvent) -> HolderAction {
        if let HolderEvent::Turn { .. } = event {
            self.turn_began = now;
        }
        let next = self.turn_began + self.lease / 12;
        let since_offer = self.offered.map_or(Duration::MAX, |at| now - at);
        seeded_bug!(OfferNeverEnds: since_offer = self.offered.map_or(Duration::MAX, |_| Duration::ZERO));
        match event {
            HolderEvent::Turn { .. } if since_offer < OFFER_TIME => HolderAction::Doubt { next },
            HolderEvent::Turn { relief: Some(relief), .. } if since_offer >= OFFER_EVERY => HolderAction::Offer(relief),
            HolderEvent::Turn { term: Some(term), .. } => HolderAction::Renew(term),
            HolderEvent::Turn { term: None, .. } => HolderAction::Wait { next },
            HolderEvent::Renewed => {
                assert!(since_offer >= OFFER_TIME, "F14: the lease would be renewed while an offer stands");
                let begun = self.turn_began;
                seeded_bug!(LeaseFromAnswer: begun = now);
                assert!(begun <= now, "F6: a lease would begin after its renewal");
                let has_lapsed = self.expiry.replace(begun + self.lease).is_some_and(|expiry| expiry <= now);
                seeded_bug!(SlowLinkStays: has_lapsed = false);
                self.lapses = if has_lapsed { self.lapses.saturating_add(1) } else { 0 };
                HolderAction::Hold { begun, next: begun + self.lease / 3 }
            }
            HolderEvent::NotRenewed => HolderAction::Doubt { next },
            HolderEvent::Offered => {
                self.offered = Some(now);
                HolderAction::Doubt { next }
            }
        }
    }
}

pub struct LeaseHolder {
    pub watch: Arc<BackupWatch>,
    pub renewer: Renewer,
    pub lease: Duration,
    /// The writer's volume and epoch.
    pub writer: (Uuid, u64),
    pub address: String,
}

impl LeaseHolder {
    /// Renews the lease by calling `turn`, whenever a renewal is due or the channel `woken` gets a message. Returns
    /// once that channel is closed.
    pub fn run(mut self, woken: &Receiver<()>) -> LeaseHolder {
        let mut state = HolderState { lease: self.lease, ..HolderState::default() };
        loop {
            let next = self.turn(&mut state);
            if woken.recv_timeout(next.saturating_sub(lease_time())).is_err_and(|e| e.is_disconnected()) {
                return self;
            }
        }
    }

    /// Renews the lease or offers the primary role to a standby, if either is due. Returns the time at which the next
    /// call is due.
    fn turn(&mut self, state: &mut HolderState) -> Duration {
        let watch = self.watch.clone();
        let mode = watch.mode();
        let relief = mode.succession(|succession| succession.relief);
        let term = mode.term_to_renew(self.lease);
        // An offer remains the cause for as long as the other site may be taking over.
        let blame = |cause: LeaseLoss| {
            mode.succession(|succession| {
                if cause == LeaseLoss::Bucket || !succession.loss.is_some_and(LeaseLoss::is_handover) {
                    succession.loss = Some(cause);
                }
            })
        };
        let mut event = HolderEvent::Turn { term: term.ok(), relief };
        loop {
            event = match state.step(lease_time(), event) {
                HolderAction::Renew(term) => {
                    // If the lease ends during this renewal, the bucket is too slow.
                    let cause = mode.lease_loss().unwrap_or(LeaseLoss::Bucket);
                    mode.succession(|succession| succession.loss = Some(cause));
                    self.renew(term)
                        .inspect_err(|cause| blame(*cause))
                        .map_or(HolderEvent::NotRenewed, |()| HolderEvent::Renewed)
                }
                HolderAction::Offer((site, cause)) => {
                    self.offer(site, cause);
                    HolderEvent::Offered
                }
                HolderAction::Hold { begun, next } => {
                    mode.renewed(begun, self.lease);
                    let is_late = mode.has_lost_lease();
                    mode.succession(|succession| {
                        succession.loss = is_late.then_some(LeaseLoss::Bucket);
                        succession.has_slow_link = state.lapses >= LAPSES_MAX;
                    });
                    return next;
                }
                HolderAction::Doubt { next } => {
                    mode.doubt();
                    return next;
                }
                HolderAction::Wait { next } => {
                    term.err().into_iter().for_each(blame);
                    return next;
                }
            };
        }
    }

    /// Ends the lease, and tells a standby to take over. If the request fails, the standbys wait for the lease to
    /// expire.
    pub fn offer(&mut self, site: Uuid, cause: LeaseLoss) {
        if let Some(term) = self.watch.mode().end_lease(cause) {
            drop(self.renewer.renew(&Renewal::offer(self.writer.0, term, Some(site))));
        }
    }

    /// Renews the lease. The renewal takes effect if it was stored, and no other writer had a higher claim afterwards
    /// (F6). The shipper reports the bucket's errors.
    fn renew(&mut self, term: u64) -> Result<(), LeaseLoss> {
        let of_bucket = |_| LeaseLoss::Bucket;
        // A writer must not renew its lease if it cannot read the bucket, or sees an empty mount point in the bucket's
        // place. A damaged claim names no volume.
        let is_own = |claim: Claim| claim.volume == self.writer.0 || claim.volume.is_nil();
        if !ownership::read_claim(&self.renewer.calls, term).map_err(of_bucket)?.is_some_and(is_own) {
            return Err(LeaseLoss::Bucket);
        }
        let renewal = Renewal { volume: self.writer.0, term, lease: Some(self.lease), address: self.address.clone() };
        if !self.renewer.renew(&renewal).map_err(of_bucket)? {
            return Err(LeaseLoss::Claimed);
        }
        for next in term + 1..=term + OWN_CLAIMS_MAX {
            match ownership::read_claim(&self.renewer.calls, next).map_err(of_bucket)? {
                None => return Ok(()),
                // The higher claim does not replace this writer: either its own shipper is taking a term, or another
                // backup of the same volume and epoch has taken one.
                Some(claim) if (claim.volume, claim.epoch) == self.writer && !claim.promotes() => {
                    self.watch.mode().doubt()
                }
                Some(_) => break,
            }
        }
        Err(LeaseLoss::Claimed)
    }
}

#[cfg(test)]
mod tests {
    use super::{HolderAction::*, HolderEvent::*, *};

    #[test]
    fn a_holder_renews_offers_and_keeps_a_role_that_nobody_takes() {
        let at = Duration::from_secs;
        let site = (Uuid::max(), LeaseLoss::SlowLink);
        let well = Turn { term: Some(7), relief: None };
        let failing = Turn { term: Some(7), relief: Some(site) };
        let mut state = HolderState { lease: at(12), ..HolderState::default() };
        // The second, the event, the action, and the lapses afterwards.
        for (second, event, action, lapses) in [
            (0, Turn { term: None, relief: None }, Wait { next: at(1) }, 0),
            (1, well, Renew(7), 0),
            (2, Renewed, Hold { begun: at(1), next: at(5) }, 0),
            (5, well, Renew(7), 0),
            (14, Renewed, Hold { begun: at(5), next: at(9) }, 1),
            (14, well, Renew(7), 1),
            (14, NotRenewed, Doubt { next: at(15) }, 1),
            (15, failing, Offer(site), 1),
            (16, Offered, Doubt { next: at(16) }, 1),
            (20, well, Doubt { next: at(21) }, 1),
            (21, failing, Renew(7), 1),
            (46, failing, Offer(site), 1),
        ] {
            assert_eq!((state.step(at(second), event), state.lapses), (action, lapses), "at {second}");
        }
    }
}
