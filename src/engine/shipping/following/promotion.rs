//! The promotion: how a standby takes over the backup (F8). If several try at the same time, only one succeeds.
//! `vacancy.rs` describes a whole failover.

use super::{CatchUp, Following, StandbyVolume};
use crate::base::backoff::Backoff;
use crate::base::bugs::seeded_bug;
use crate::base::clock;
use crate::base::lsn::Lsn;
use crate::engine::remote::lease::{RENEWALS, Renewal, Renewer, Renewing};
use crate::engine::remote::log::{self, RemoteLog};
use crate::engine::remote::log_object::LogObjectHeader;
use crate::engine::remote::objects::{CLAIMS, ClaimPurpose, Lineage, end_of_term};
use crate::engine::remote::ownership::{self, Claimed};
use crate::engine::shipping::error::BackupError;
use crate::engine::shipping::gate::Role;
use crate::engine::shipping::shipper::first_lineage;
use crate::engine::shipping::vacancy::Vacancy;
use crate::engine::shipping::{BackupResult, comparison};
use crate::error::RemoteError;
use std::time::Duration;

/// How many times a manual promotion tries to claim a term, because the previous owner may be taking one at the same
/// moment.
const CLAIMS_MAX: usize = 4;
/// The first and the longest pause between checks while another standby has claimed a term but not written its lineage.
const RIVAL_POLL: (Duration, Duration) = (Duration::from_millis(50), Duration::from_secs(1));

/// The facts on which a promotion was decided.
#[derive(Clone, Copy)]
pub struct Promotion {
    /// For a switchover, the last state that the old primary committed. The bucket must have that state.
    pub end: Option<Lsn>,
    /// The newest term that the standby had seen when its promotion was decided.
    pub watched: u64,
    /// How long to wait for another standby that has claimed a term to write its lineage. After this time, that standby
    /// is presumed dead.
    pub claim_wait: Duration,
    /// For an automatic promotion, what the standby saw in the bucket when it decided that the primary was gone.
    pub vacancy: Option<Vacancy>,
}

/// The result of a successful promotion in the bucket.
pub struct OwnedTerm {
    pub lineage: Lineage,
    /// The newest state in the bucket.
    pub shipped: Lsn,
    /// The standby has every commit that the previous owner has acknowledged.
    pub has_all_commits: bool,
    _renewing: Option<Renewing>,
}

impl Promotion {
    /// The promotion of a fork. It ignores competing standbys, because the promotion of the root volume has already
    /// decided the winner.
    pub const OF_FORK: Promotion =
        Promotion { end: None, watched: u64::MAX, claim_wait: Duration::ZERO, vacancy: None };

    /// Only a user may promote a standby in an older copy of its bucket.
    fn role(&self) -> Role {
        if self.vacancy.is_some() { Role::Standby } else { Role::Reader }
    }

    /// Whether another promotion has already replaced the writer that this one is meant to replace.
    fn is_overtaken(&self, log: &RemoteLog) -> bool {
        seeded_bug!(RivalPromotionIgnored: return false);
        let Some(before) = log.lineage.promoted.checked_sub(1) else { return false };
        match self.end {
            Some(end) => end <= end_of_term(&log.spans, before),
            None => self.watched <= before,
        }
    }
}

impl<M: StandbyVolume> Following<M> {
    /// Fetches the bucket's newest log before claiming a term, because the claim stops the primary's commits and all
    /// standbys.
    pub fn prepare_claim(&mut self, promotion: Promotion) -> BackupResult<()> {
        let calls = self.log.calls.clone();
        let log = self.reopen(promotion.role())?;
        let shipped = log.head.as_ref().map_or(Lsn::NONE, |head| head.position.complete);
        if let Some(end) = promotion.end.filter(|end| *end > shipped) {
            let why = format!("the switchover ended at LSN {end}; check that this is its bucket");
            return Err(RemoteError::Late { bucket: calls.name(), shipped, why }.into());
        }
        if log::is_newest(&calls, log.lineage.term)? {
            self.log = log;
            self.next = None;
            if self.catch_up(self.log.lineage.term)? == CatchUp::Done {
                self.mirror.fill_from_redo(&self.log)?;
            }
        }
        Ok(())
    }

    /// Takes over the backup. From then on, the previous owner can add nothing to the bucket's log.
    pub fn claim(&mut self, promotion: Promotion) -> BackupResult<()> {
        for _ in 1..CLAIMS_MAX {
            match self.claim_once(promotion) {
                Err(BackupError::Remote(RemoteError::Outbid { .. })) if promotion.vacancy.is_none() => (),
                result => return result,
            }
        }
        self.claim_once(promotion)
    }

    pub fn claim_once(&mut self, promotion: Promotion) -> BackupResult<()> {
        let followed = self.mirror.state().term;
        // Usually the standby has just polled the bucket and found nothing new. In that case, do not fetch log again
        // before claiming a term.
        let is_current = promotion.vacancy.is_some()
            || promotion.end.is_none()
                && self.log.lineage.lease.is_some()
                && clock::since(self.asked) < 2 * super::POLL_OVERDUE_AFTER;
        if !is_current || !self.is_caught_up() || self.misses == 0 {
            self.prepare_claim(promotion)?;
        }
        self.mirror.check_slots()?;
        let calls = self.log.calls.clone();
        let geometry = self.mirror.state().geometry;
        let highest = match promotion.vacancy {
            Some(vacancy) => vacancy.claim,
            None => ownership::skip_known_terms(&calls, self.wait_for_rival(promotion)?, followed)?,
        };
        let mut claimed = Claimed::after(
            &calls,
            highest,
            geometry.volume,
            self.mirror.state().history.last().epoch,
            ClaimPurpose::Promote,
        )?;
        self.read_log_for(promotion, highest + 1)?;
        let address = self.mirror.state().options.address.clone();
        let renewal = Renewal { volume: geometry.volume, term: highest + 1, lease: self.log.lineage.lease, address };
        if renewal.lease.is_some() {
            self.take_lease(&renewal, promotion.vacancy)?;
        } else {
            M::test_store(&claimed)?;
        }
        let renewing = Renewing::start(&calls, renewal);
        while !claimed.close_earlier_terms(Some(&self.log))? {
            self.read_log_for(promotion, highest + 1)?;
        }
        let is_all_shipped = self.log.lineage.lease.is_some() || !geometry.is_fork && self.has_switched()?;
        let caught_up = self.catch_up(highest + 1)?;
        seeded_bug!(OutbidPromotionCutsLog: caught_up = CatchUp::Done);
        // If another process claimed a higher term while this standby was fetching the bucket's log, write no lineage.
        // The lineage would lack the rest of the log, and the bucket's next owner would build on it.
        if caught_up == CatchUp::Outbid {
            return Err(ownership::outbid(&calls, highest + 2, ownership::read_claim(&calls, highest + 2)?).into());
        }
        self.mirror.fill_from_redo(&self.log)?;
        self.mirror.store_mode(&self.log)?;
        let history = self.mirror.state().history;
        let own = (&history, self.mirror.state().end);
        let has =
            |object: &LogObjectHeader| object.name.term <= self.mirror.state().term && comparison::holds(own, object);
        let last = ownership::last_common(&self.log, has)?;
        let lineage = claimed.lineage(Some(&self.log), last.as_deref(), first_lineage(geometry, self.mirror.home()));
        let has_all_log = caught_up == CatchUp::Done && last == self.log.head;
        if promotion.vacancy.is_some() && !has_all_log {
            let why = "this standby's log differs, so it will not take over automatically; check whether the bucket is an older copy".into();
            return Err(RemoteError::Late { bucket: calls.name(), shipped: self.log.end(), why }.into());
        }
        let lineage = claimed.own(lineage)?.lineage;
        let shipped = last.map_or(Lsn::NONE, |last| last.position.complete);
        self.owned =
            Some(OwnedTerm { lineage, shipped, has_all_commits: is_all_shipped && has_all_log, _renewing: renewing });
        Ok(())
    }

    /// Whether the bucket's previous owner has shipped everything, and then offered the primary role to the standbys.
    fn has_switched(&self) -> BackupResult<bool> {
        let calls = &self.log.calls;
        let newest = Renewal::read(calls, log::highest(calls, RENEWALS)?)?.flatten();
        Ok(newest.is_some_and(|renewal| renewal.ends(self.log.lineage.term)))
    }

    /// Reads the log after the claim of `term`. Fails if the facts on which the promotion was decided no longer hold.
    fn read_log_for(&mut self, promotion: Promotion, term: u64) -> BackupResult<()> {
        self.log = self.reopen(promotion.role())?;
        // Check for a competing standby again. One that was presumed dead may still have written its lineage just
        // before this standby claimed its term.
        let Some(vacancy) = promotion.vacancy else { return self.check_is_first(promotion, term) };
        seeded_bug!(LateLineIgnored: return Ok(()));
        // Give up if the bucket has a lineage that the standby had not seen when it decided to take over. The primary
        // may have changed its commit mode in that lineage (F11).
        if self.log.lineage.term == vacancy.lineage { Ok(()) } else { Err(self.outbid_by_primary()) }
    }

    /// Stores a lease renewal under the number that the primary would use next. If the primary has used that number
    /// first, an automatic promotion gives up (F9).
    fn take_lease(&self, renewal: &Renewal, vacancy: Option<Vacancy>) -> BackupResult<()> {
        let calls = &self.log.calls;
        let is_next_term = vacancy.is_none_or(|vacancy| renewal.term == vacancy.claim + 1);
        assert!(is_next_term, "F9: a standby would take the lease from a primary that it has not watched");
        seeded_bug!(LateRenewalIgnored: vacancy = None);
        let is_taken = match vacancy {
            // Look for the newest lease renewal, and not just the next one. If this process was paused for a long time,
            // the primary may have created its next renewal and deleted it again.
            Some(vacancy) if log::highest(calls, RENEWALS)? > vacancy.renewal => false,
            Some(vacancy) => renewal.create(calls, vacancy.renewal + 1)?,
            None => Renewer::new(calls.clone()).renew(renewal)?,
        };
        if is_taken { Ok(()) } else { Err(self.outbid_by_primary()) }
    }

    fn outbid_by_primary(&self) -> BackupError {
        RemoteError::Outbid { bucket: self.log.calls.name(), term: self.log.lineage.term, by: "the primary".into() }
            .into()
    }

    /// Waits while another standby has claimed a term but not written its lineage. Returns the highest term.
    fn wait_for_rival(&mut self, promotion: Promotion) -> BackupResult<u64> {
        let calls = self.log.calls.clone();
        let own = self.mirror.state().geometry.volume;
        let begun = clock::now();
        let mut backoff = Backoff::new(RIVAL_POLL.0, RIVAL_POLL.1);
        loop {
            let claimed = log::highest(&calls, CLAIMS)?;
            if claimed > self.log.lineage.term {
                self.log = self.reopen(promotion.role())?;
            }
            let highest = claimed.max(self.log.lineage.term);
            self.check_is_first(promotion, highest)?;
            let pending = if highest > self.log.lineage.term { ownership::read_claim(&calls, highest)? } else { None };
            let has_rival = pending.is_some_and(|claim| claim.promotes() && claim.volume != own);
            if !has_rival || clock::since(begun) >= promotion.claim_wait {
                return Ok(highest);
            }
            clock::sleep(backoff.advance());
        }
    }

    /// Fails if another standby was promoted first. `claimed` is the highest known term.
    fn check_is_first(&mut self, promotion: Promotion, claimed: u64) -> BackupResult<()> {
        if self.log.lineage.geometry.volume == self.mirror.state().geometry.volume || !promotion.is_overtaken(&self.log)
        {
            return Ok(());
        }
        // Another standby was promoted first. Fetch its log before failing, so that the user can overrule its promotion
        // by promoting this standby a second time.
        self.catch_up(claimed)?;
        if self.mirror.state().term < self.log.lineage.promoted {
            // Another standby was promoted first, but this standby cannot follow it. The other standby has uploaded
            // nothing, and lacks some of this standby's commits.
            return Ok(());
        }
        let calls = &self.log.calls;
        let by =
            ownership::read_claim(calls, self.log.lineage.promoted)?.map_or("another process".into(), |claim| claim.by);
        Err(RemoteError::OtherPromoted { bucket: calls.name(), by }.into())
    }
}
