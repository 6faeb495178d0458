//! How a volume finds out whether the owner of a backup is alive, before it takes that backup over (I75).
//!
//! A synchronous owner shows it by renewing its lease. Any other owner writes nothing while it is idle, so it has to be
//! asked: the volume claims the next term with the purpose `Ask`, and waits. Every running shipper notices that claim
//! within the lineage's `check_period`, and claims the term after it.
//!
//! The owner itself asks too, after a reboot, a remount or a move, because a copy can look the same.

use super::Shipper;
use crate::base::bugs::seeded_bug;
use crate::base::clock;
use crate::base::lsn::Lsn;
use crate::engine::remote::lease::{RENEWALS, Renewal};
use crate::engine::remote::log;
use crate::engine::remote::objects::{CLAIMS, ClaimPurpose, LINEAGES, Lineage, WITH_HOME};
use crate::engine::remote::ownership::{self, Claimed};
use crate::engine::shipping::BackupResult;
use crate::engine::shipping::claimant::{Claimant, ResumePoint};
use crate::engine::shipping::error::BackupError;
use crate::engine::shipping::gate::ShipperRights;
use crate::engine::shipping::origin::{POLL_INTERVAL, ShipperOrder};
use crate::error::RemoteError;
use std::time::Duration;

/// The longest time between two fence checks of a shipper.
const CHECK_PERIOD_MAX: Duration = Duration::from_secs(10);
/// The time that an owner gets for its requests, once it has noticed the question.
const ANSWER_TIME: Duration = Duration::from_secs(5);

impl Shipper<'_> {
    /// The time between two fence checks of this shipper.
    pub(super) fn check_period(&self) -> Duration {
        self.backup.rpo.min(CHECK_PERIOD_MAX)
    }

    /// The `check_period` for the lineage after `last`. It never falls, because an idle shipper may have no term.
    pub(super) fn next_check_period(&self, last: &Lineage) -> Duration {
        let is_asked = !self.backup.is_brief && !last.geometry.is_fork;
        let own = if is_asked { self.check_period().as_secs_f64().ceil() as u64 } else { 0 };
        last.check_period.max(Duration::from_secs(own))
    }

    /// Like `resume_point`, but first asks the backup's owner if the volume would replace it.
    pub(super) fn resume_point_after_asking(&mut self) -> BackupResult<ResumePoint> {
        let found = self.resume_point();
        let would_replace = match &found {
            Err(BackupError::Remote(RemoteError::InUse { .. })) => true,
            Err(BackupError::Remote(RemoteError::Diverged { .. })) => self.may_succeed()?,
            _ => false,
        };
        if !would_replace {
            return found;
        }
        self.is_owner_silent = self.ask_owner()?;
        self.resume_point()
    }

    /// Whether this volume may continue the backup of a silent owner without being told to adopt it. It must have the
    /// bucket's newest state, and must never have owned the bucket.
    fn may_succeed(&self) -> BackupResult<bool> {
        if self.note.term != 0 || self.origin.reader().geometry().is_fork {
            return Ok(false);
        }
        let claimant = self.claimant();
        let rights = ShipperRights { is_owner_silent: true, ..claimant.rights };
        let Some(log) = Claimant { rights, ..claimant }.resume_point()?.0 else { return Ok(false) };
        // The standbys of a synchronous primary replace it by themselves.
        Ok(log.lineage.lease.is_none()
            && log.lineage.format >= WITH_HOME
            && !self.home.is_beside(&log.lineage.home)
            && log.head.as_ref().is_some_and(|head| self.origin.may_continue_from(head.position.state)))
    }

    /// Returns true if the owner shows no sign of life.
    fn ask_owner(&mut self) -> BackupResult<bool> {
        seeded_bug!(LiveOwnerIgnored: return Ok(true));
        let lineage = match log::newest_lineage(&self.calls) {
            Err(e) if e.is_damage() => None,
            lineage => lineage?,
        };
        let owned = lineage.as_ref().map_or(0, |lineage| lineage.term);
        let reader = self.origin.reader();
        let may_be_owner =
            !self.backup.adopt && lineage.as_ref().is_some_and(|lineage| lineage.geometry.volume == reader.volume());
        let mut last = log::highest(&self.calls, CLAIMS)?.max(owned);
        let renewed = log::highest(&self.calls, RENEWALS)?;
        let timeout = if let Some(lease) = lineage.as_ref().and_then(|lineage| lineage.lease) {
            lease + lease / 10
        } else {
            let period = lineage.map_or(CHECK_PERIOD_MAX, |lineage| lineage.check_period);
            if period.is_zero() {
                return Ok(true);
            }
            // A process that has claimed a term and not yet written its lineage may be promoting a standby. The
            // owner waits for that before it takes a term.
            let is_promoting =
                last > owned && ownership::read_claim(&self.calls, last)?.is_some_and(|it| it.promotes());
            if is_promoting && !self.backup.adopt {
                return Ok(may_be_owner);
            }
            Claimed::after(&self.calls, last, reader.volume(), reader.history().last().epoch, ClaimPurpose::Ask)?;
            last += 1;
            self.backup.claim_wait.min(period + ANSWER_TIME)
        };
        // The answer holds up no start after a reboot.
        self.origin.expect_verdict((!may_be_owner).then_some(timeout));
        let order = self.origin.order();
        let deadline = clock::now() + timeout;
        loop {
            let is_over = clock::now() >= deadline;
            let answer = ownership::read_claim(&self.calls, last + 1)?;
            match &answer {
                Some(claim) if claim.purpose == ClaimPurpose::Ask && !is_over => {
                    last += 1;
                    continue;
                }
                Some(claim) if claim.promotes() && may_be_owner => return Ok(true),
                _ => (),
            }
            // The answer's lineage shows whether it comes from another process with the same directories.
            let has_answered = answer.is_some()
                && (!may_be_owner || is_over || log::highest(&self.calls, LINEAGES)? > owned)
                || Renewal::read(&self.calls, renewed + 1)?.is_some();
            let now = self.origin.order();
            if has_answered || now == ShipperOrder::Quit || now != order && !may_be_owner {
                return Ok(false);
            } else if is_over {
                self.rivals.own_up_to = Some(last);
                return Ok(true);
            }
            self.origin.wait_for_request(Lsn::MAX, now, POLL_INTERVAL);
        }
    }
}
