//! The thread that renews a writer's lease. A long upload or a new term does not hold it up.

use crate::base::bugs::seeded_bug;
use crate::base::clock::lease_time;
use crate::engine::remote::lease::{Renewal, Renewer};
use crate::engine::remote::{Remote, owner};
use crate::engine::writer::monitor::backup_watch::BackupWatch;
use crossbeam_channel::Receiver;
use std::sync::Arc;
use std::time::Duration;
use uuid::Uuid;

/// The most claims of its own that a renewal passes over.
const OWN_CLAIMS_MAX: u64 = 8;

pub struct LeaseHolder {
    pub watch: Arc<BackupWatch>,
    pub renewer: Renewer,
    pub lease: Duration,
    /// The volume and the epoch.
    pub writer: (Uuid, u64),
    pub address: String,
}

impl LeaseHolder {
    /// Renews the lease after each third of it, and at each wake-up, until the channel is closed.
    pub fn run(mut self, woken: &Receiver<()>) {
        loop {
            let begun = lease_time();
            let counts = self.watch.mode().term_to_renew(self.lease).map(|term| self.renew(term));
            seeded_bug!(LeaseFromAnswer: begun = lease_time());
            match counts {
                Some(Ok(true)) => self.watch.mode().renewed(begun, self.lease),
                // The shipper finds the cause, and reports it.
                Some(_) => self.watch.mode().doubt(),
                None => (),
            }
            let next = begun + self.lease / if counts == Some(Ok(true)) { 3 } else { 12 };
            if woken.recv_timeout(next.saturating_sub(lease_time())).is_err_and(|e| e.is_disconnected()) {
                return;
            }
        }
    }

    /// Returns whether the renewal counts: after it no other writer had a higher claim.
    fn renew(&mut self, term: u64) -> Remote<bool> {
        // A writer that cannot read the bucket, or sees an empty mount point in its place, must give no sign of life.
        if owner::read_claim(&self.renewer.calls, term)?.is_none_or(|claim| claim.volume != self.writer.0) {
            return Ok(false);
        }
        let renewal = Renewal { volume: self.writer.0, term, lease: Some(self.lease), address: self.address.clone() };
        if !self.renewer.renew(&renewal)? {
            return Ok(false);
        }
        for next in term + 1..=term + OWN_CLAIMS_MAX {
            match owner::read_claim(&self.renewer.calls, next)? {
                None => return Ok(true),
                // Its shipper is taking a term, or a backup of this volume has.
                Some(claim) if (claim.volume, claim.epoch) == self.writer && !claim.promotes() => {
                    self.watch.mode().doubt()
                }
                Some(_) => break,
            }
        }
        Ok(false)
    }
}
