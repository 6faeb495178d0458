//! Decides what a shipper does about the claims of other processes before it claims a term. This file does no I/O.

use crate::engine::remote::objects::{Claim, ClaimPurpose};
use crate::engine::shipping::error::BackupError;
use crate::error::RemoteError;
use std::time::{Duration, Instant};
use uuid::Uuid;

/// The highest claimed term in the bucket, and the highest term with a lineage.
#[derive(Clone, Copy)]
pub struct Terms {
    pub claimed: u64,
    pub with_lineage: u64,
}

/// The shipper that wants to claim the next term.
pub struct Contender {
    pub volume: Uuid,
    /// The shipper ignores another backup of this volume if that backup's epoch is lower than this number. Such a
    /// backup belongs to a writer that was replaced.
    pub first_rival_epoch: u64,
    pub runs_once: bool,
    /// How long the shipper waits when another process has claimed a term. The three limits apply to a promotion, to a
    /// one-time backup of the same volume, and to any other claim.
    pub promotion_wait: Duration,
    pub single_run_wait: Duration,
    pub other_wait: Duration,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum RivalStep {
    Claim,
    /// Fail with the error that says why the volume may not continue the bucket's log.
    Fail,
    /// Another backup has taken over, so this shipper ends.
    GiveUp {
        by: String,
    },
    Wait {
        left: Duration,
        is_promotion: bool,
        by: String,
    },
}

/// A shipper's record of the other processes that compete with it for ownership of the bucket.
#[derive(Default)]
pub struct Rivals {
    /// The last term that this process has claimed, if any. Higher terms belong to other processes.
    pub own_up_to: Option<u64>,
    /// The last term that another process had claimed in the bucket and that this shipper waited for, and the time when
    /// the wait began. A bucket error does not restart the wait.
    awaited: Option<(u64, Instant)>,
}

impl Rivals {
    pub fn outbid(&mut self, term: u64) {
        self.own_up_to = Some(term - 1);
    }

    fn is_rivals(&self, term: u64) -> bool {
        self.own_up_to.is_some_and(|own| term > own)
    }

    /// Whether another process has claimed a term and not written its lineage.
    fn is_pending(&self, terms: Terms) -> bool {
        terms.claimed > terms.with_lineage && self.own_up_to != Some(terms.claimed)
    }

    pub fn must_read_claim(&self, terms: Terms) -> bool {
        self.is_rivals(terms.with_lineage) || self.is_pending(terms)
    }

    /// Decides whether the shipper claims a term, waits or ends. `claim` is the highest claim, if it had to be read.
    /// `refusal` is why the volume may not continue the bucket's log.
    pub fn step(
        &mut self,
        now: Instant,
        own: &Contender,
        terms: Terms,
        claim: Option<Claim>,
        refusal: Option<&BackupError>,
    ) -> RivalStep {
        let is_pending = self.is_pending(terms);
        // A listing of the bucket may show a claim that cannot be read yet, because of caching. Assume that a standby
        // made such a claim in order to be promoted.
        let claim = match claim {
            None if is_pending => Some(Claim { purpose: ClaimPurpose::Promote, ..Claim::unknown() }),
            claim => claim,
        };
        let is_stale =
            |claim: &Claim| claim.volume == own.volume && claim.epoch < own.first_rival_epoch && !claim.promotes();
        // A volume that asks whether the owner is alive gets its answer at once.
        let Some(claim) = claim.filter(|claim| !is_stale(claim) && claim.purpose != ClaimPurpose::Ask) else {
            return if refusal.is_some() { RivalStep::Fail } else { RivalStep::Claim };
        };
        let is_promotion = claim.promotes();
        let is_pending_promotion = is_pending && is_promotion;
        // A continuous backup must not end just because a one-time backup of the same volume has taken a term.
        let is_single_run = claim.purpose == ClaimPurpose::ShipOnce && claim.volume == own.volume && !own.runs_once;
        let has_taken_over = self.is_rivals(terms.with_lineage) && !is_single_run && !is_promotion;
        match refusal {
            Some(BackupError::Remote(RemoteError::Fenced { .. })) => return RivalStep::Fail,
            Some(BackupError::Remote(RemoteError::Unavailable { .. })) if has_taken_over => return RivalStep::Fail,
            _ if has_taken_over => return RivalStep::GiveUp { by: claim.by },
            Some(_) if !is_pending_promotion => return RivalStep::Fail,
            _ => (),
        }
        if !is_pending_promotion && !self.is_rivals(terms.claimed) {
            return RivalStep::Claim;
        }
        let since = match self.awaited {
            Some((term, since)) if term == terms.claimed => since,
            _ => now,
        };
        self.awaited = Some((terms.claimed, since));
        let timeout = if !is_pending && !is_single_run {
            Duration::ZERO
        } else if is_promotion {
            own.promotion_wait
        } else if is_single_run {
            own.single_run_wait
        } else {
            own.other_wait
        };
        match timeout.saturating_sub(now - since) {
            Duration::ZERO => RivalStep::Claim,
            left => RivalStep::Wait { left, is_promotion, by: claim.by },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::lsn::Lsn;
    use ClaimPurpose::{Ask, Promote, Ship, ShipOnce};

    #[test]
    fn a_shipper_waits_for_pending_claims_and_ends_after_another_backup() {
        let seconds = Duration::from_secs;
        let own = Contender {
            volume: Uuid::max(),
            first_rival_epoch: 5,
            runs_once: false,
            promotion_wait: seconds(60),
            single_run_wait: seconds(2),
            other_wait: seconds(10),
        };
        let wait = |left, is_promotion| RivalStep::Wait { left: seconds(left), is_promotion, by: "it".into() };
        let fenced = BackupError::from(RemoteError::Fenced { bucket: String::new(), shipped: Lsn::NONE });
        let vanished = BackupError::from(RemoteError::Vanished { bucket: String::new(), shipped: Lsn::NONE });
        // The shipper has owned term 1, and term 2 is claimed with this purpose and epoch.
        for (purpose, epoch, with_lineage, refusal, waited, step) in [
            (Promote, 5, 1, None, 0, wait(60, true)),
            (Promote, 5, 1, Some(&vanished), 59, wait(1, true)),
            (Promote, 5, 1, None, 60, RivalStep::Claim),
            (Promote, 5, 2, Some(&fenced), 0, RivalStep::Fail),
            (Ship, 5, 1, None, 4, wait(6, false)),
            (Ship, 5, 1, Some(&vanished), 0, RivalStep::Fail),
            (Ship, 5, 2, None, 0, RivalStep::GiveUp { by: "it".into() }),
            (Ship, 4, 2, None, 0, RivalStep::Claim),
            (Ask, 5, 1, None, 0, RivalStep::Claim),
            (ShipOnce, 5, 2, None, 1, wait(1, false)),
            (ShipOnce, 5, 2, None, 2, RivalStep::Claim),
        ] {
            let start = Instant::now();
            let mut rivals = Rivals { own_up_to: Some(1), awaited: Some((2, start)) };
            let terms = Terms { claimed: 2, with_lineage };
            assert!(rivals.must_read_claim(terms));
            let claim = Claim { volume: own.volume, epoch, purpose, by: "it".into(), ..Claim::unknown() };
            let found = rivals.step(start + seconds(waited), &own, terms, Some(claim), refusal);
            assert_eq!(found, step, "epoch {epoch}, lineage {with_lineage}, after {waited} s");
        }
    }
}
