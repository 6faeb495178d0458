//! How a shipper that uploads nothing learns that a standby was promoted, or that another volume asks whether it is alive.

use super::Shipper;
use crate::base::clock;
use crate::base::time::NEVER;
use crate::engine::remote::objects::{ClaimPurpose, LINEAGES};
use crate::engine::remote::{log, ownership};
use crate::engine::shipping::BackupResult;
use std::time::{Duration, Instant};

pub(super) struct PromotionWatch {
    /// The time of the last fence check.
    pub checked: Instant,
    /// The claims up to this term have been checked, and none of them has replaced the volume.
    passed: u64,
    has_failed: bool,
}

impl PromotionWatch {
    pub fn new() -> PromotionWatch {
        PromotionWatch { checked: clock::now(), passed: 0, has_failed: false }
    }
}

impl Shipper<'_> {
    /// Checks the fence if no upload has done so within `check_period`. Returns the time until the next check.
    pub(super) fn watch_promotions(&mut self) -> BackupResult<Duration> {
        // Skip the periodic check for a promoted standby in a fork, because a fork is fenced with its root volume. Also
        // skip it if the writer has a lease, because each renewal includes a fence check.
        if self.note.term == 0 || self.lease().is_some() || self.origin.reader().geometry().is_fork {
            return Ok(NEVER);
        }
        let period = self.check_period();
        if clock::since(self.promotions.checked) >= period {
            let had_failed = std::mem::replace(&mut self.promotions.has_failed, true);
            self.check_next_claim()?;
            self.promotions.has_failed = false;
            if had_failed {
                self.note.error = self.maintenance.error();
                self.send_note();
            }
        }
        Ok(period.saturating_sub(clock::since(self.promotions.checked)))
    }

    /// Reads the next claim in the bucket, and fails if a promoted standby has replaced this volume. The shipper takes
    /// a new term of its own only if the claim belongs to an unfinished promotion, or asks for it. If shippers did so after every
    /// claim, idle shippers would keep taking terms from each other.
    fn check_next_claim(&mut self) -> BackupResult<()> {
        let next = self.note.term.max(self.promotions.passed) + 1;
        let Some(claim) = ownership::read_claim(&self.calls, next)? else {
            self.promotions.checked = clock::now();
            return Ok(());
        };
        if claim.promotes() {
            if self.note.is_paused || log::highest(&self.calls, LINEAGES)? < next {
                self.take_term()?;
            } else {
                self.resume_point()?;
            }
        } else if claim.purpose == ClaimPurpose::Ask && log::highest(&self.calls, LINEAGES)? < next {
            self.take_term()?;
        }
        self.promotions.passed = next;
        Ok(())
    }
}
