//! How a restored volume continues the backup that it came from, unless the original is alive (I75).
//!
//! An idle original writes nothing to the bucket, so the restored volume has to ask. It claims the next term with the
//! purpose `Ask`, and waits. Every running shipper notices that claim within [`CHECK_EVERY`], and claims the term after it.

use super::Shipper;
use crate::base::clock;
use crate::base::lsn::{Lsn, format};
use crate::engine::remote::log;
use crate::engine::remote::objects::{CLAIMS, ClaimPurpose};
use crate::engine::remote::ownership::{self, Claimed};
use crate::engine::shipping::BackupResult;
use crate::engine::shipping::claimant::Claimant;
use crate::engine::shipping::origin::{POLL_INTERVAL, ShipperOrder};
use std::time::Duration;

/// The longest time between two fence checks of a shipper.
pub(super) const CHECK_EVERY: Duration = Duration::from_secs(10);
/// How long a restored volume waits for the original's answer, unless `claim_wait` is shorter.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(15);
/// The first format whose shippers answer.
const ANSWERS_FROM: u32 = 6;
const _: () = assert!(ANSWERS_FROM <= format::VERSION);

impl Shipper<'_> {
    /// Decides whether this volume continues the backup of another instance. That requires that it has the bucket's
    /// newest state, has never owned the bucket, and gets no answer from the owner.
    pub(super) fn succeed_original(&mut self) -> BackupResult<bool> {
        let reader = self.origin.reader();
        if self.note.term != 0 || reader.geometry().is_fork {
            return Ok(false);
        }
        let Some(log) = Claimant { succeeds: true, ..self.claimant() }.resume_point()?.0 else { return Ok(false) };
        // The standbys of a synchronous primary replace it by themselves.
        let can_ask = log.lineage.lease.is_none() && log.lineage.format >= ANSWERS_FROM;
        if !can_ask || !log.head.as_ref().is_some_and(|head| self.origin.may_continue_from(head.position.state)) {
            return Ok(false);
        }
        let timeout = self.backup.claim_wait.min(ANSWER_TIMEOUT);
        self.origin.expect_verdict(Some(timeout));
        let last = log::highest(&self.calls, CLAIMS)?.max(log.lineage.term);
        // A process that has claimed a term and not yet written its lineage may be promoting a standby.
        if last > log.lineage.term && ownership::read_claim(&self.calls, last)?.is_some_and(|claim| claim.promotes()) {
            return Ok(false);
        }
        Claimed::after(&self.calls, last, reader.volume(), reader.history().last().epoch, ClaimPurpose::Ask)?;
        let deadline = clock::now() + timeout;
        while self.origin.order() == ShipperOrder::Continue && ownership::read_claim(&self.calls, last + 2)?.is_none() {
            if clock::now() >= deadline {
                self.rivals.own_up_to = Some(last + 1);
                self.succeeds = true;
                return Ok(true);
            }
            self.origin.wait_for_request(Lsn::MAX, ShipperOrder::Continue, POLL_INTERVAL);
        }
        Ok(false)
    }
}
