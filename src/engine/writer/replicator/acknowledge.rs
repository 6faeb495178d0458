//! Tells the rest of the writer how far commits are acknowledged: up to VDL, and with synchronous commit no further
//! than the bucket's log. Tickets, views, members and checkpoints know only this address, so none of them can show or
//! build on log that a failover would discard.

use super::Replicator;
#[cfg(feature = "backup")]
use super::replica::Replica;
use super::stall::StallWatch;
use crate::base::bugs::seeded_bug;
use crate::base::lsn::Lsn;
use crate::base::printable::readable;
use crate::base::spans;
use crate::engine::format::superblock::CommitSetting;
#[cfg(feature = "backup")]
use crate::engine::quorum::WRITE_QUORUM;
#[cfg(feature = "backup")]
use crate::engine::slot::job::JobKind;
use crate::engine::writer::tickets::{CommitTickets, EndReason};
use std::time::Duration;

pub(super) struct BucketWait {
    /// The newest state that is confirmed in the bucket, or that was acknowledged before synchronous commit began.
    shipped: Lsn,
    /// The number of the newest local fence check after which the bucket has confirmed that this is still the primary.
    #[cfg_attr(not(feature = "backup"), allow(dead_code, reason = "only a shipper confirms"))]
    check: u64,
    stall: StallWatch,
}

impl BucketWait {
    pub fn begin(tickets: &CommitTickets, stall_max: Duration) -> BucketWait {
        let check = tickets.last_check();
        tickets.confirm(check);
        BucketWait { shipped: tickets.vdl(), check, stall: StallWatch::new(stall_max) }
    }
}

impl Replicator {
    pub(super) fn acknowledge(&mut self) {
        let replicas = &self.replicas;
        let durable = replicas.quorum.vdl();
        let vdl = self.bucket.as_ref().map_or(durable, |bucket| bucket.shipped.min(durable));
        seeded_bug!(AckBeforeUpload: vdl = durable);
        // Publish to the members before any commit is acknowledged (I68).
        if let Some((board, posted)) = &mut self.board {
            let vcl = replicas.quorum.vcl();
            // SAFETY: VCL covers only groups that this replicator has taken.
            #[allow(unsafe_code)]
            unsafe {
                replicas.log.post(std::mem::replace(posted, vcl), vcl, board);
            }
            board.set_vdl(vdl);
        }
        replicas.log.set_vdl(vdl);
        spans::decided(vdl);
        replicas.tickets.advance(vdl);
    }

    /// Records that the bucket has confirmed the state `shipped`, by a request that began after the local fence check
    /// with the number `check`.
    #[cfg(feature = "backup")]
    pub fn counted(&mut self, shipped: Lsn, check: u64) {
        if let Some(bucket) = self.bucket.as_mut().filter(|_| !self.replicas.tickets.is_over()) {
            let shown = self.replicas.tickets.vdl();
            seeded_bug!(AckBeforeUpload: shown = Lsn::NONE);
            assert!(shown <= bucket.shipped, "F3: readers would have seen log that the bucket lacks");
            bucket.shipped = bucket.shipped.max(shipped);
            bucket.check = bucket.check.max(check);
            self.replicas.tickets.confirm(bucket.check);
            self.acknowledge();
        }
    }

    pub fn commit_setting(&self) -> CommitSetting {
        self.replicas.slots[0].superblock.commit
    }

    /// The lease period. It is set if the superblocks say that commits wait for the bucket.
    pub fn lease(&self) -> Option<Duration> {
        self.commit_setting().lease
    }

    /// Starts writing the commit mode to the superblocks.
    #[cfg(feature = "backup")]
    pub fn store_lease(&mut self, lease: Option<Duration>, is_forced: bool) {
        let setting = CommitSetting { lease, is_forced, changes: self.commit_setting().changes.saturating_add(1) };
        self.replicas.slots.iter_mut().for_each(|replica| replica.superblock.commit = setting);
        self.superblocks.update_now();
    }

    #[cfg(feature = "backup")]
    pub fn has_stored_lease(&self) -> bool {
        let has_it = |replica: &Replica| {
            replica.commit_sent == self.commit_setting() && !replica.has_job(JobKind::WriteSuperblock)
        };
        self.replicas.which(has_it).and(self.replicas.quorum.live()).len() >= WRITE_QUORUM
    }

    /// Makes commits follow the commit mode (synchronous or local) that was stored in the superblocks.
    #[cfg(feature = "backup")]
    pub fn apply_lease(&mut self) {
        let tickets = &self.replicas.tickets;
        if self.lease().is_some() {
            self.bucket.get_or_insert_with(|| BucketWait::begin(tickets, self.stall.max()));
        } else {
            self.counted(Lsn::MAX, u64::MAX);
            self.bucket = None;
        }
        self.board.iter().for_each(|(board, _)| board.set_synchronous(self.bucket.is_some()));
    }

    /// Whether commits succeed well enough to renew the lease. Uploading a large commit may take longer than the lease.
    #[cfg(feature = "backup")]
    pub fn deserves(&self, lease: Duration) -> bool {
        let has_slots = self.replicas.quorum.live().len() >= WRITE_QUORUM && self.stall.lasted() < lease;
        has_slots && self.bucket_wait() < lease.max(self.stall.max() / 2)
    }

    /// Ends the volume if the bucket has kept commits waiting for too long.
    pub(super) fn watch_bucket(&mut self, now: Duration) {
        let tickets = &self.replicas.tickets;
        let Some(BucketWait { stall, .. }) = &mut self.bucket else { return };
        if stall.lasts_too_long(tickets.vdl(), self.replicas.quorum.vdl(), tickets.wants_confirmation_after(), now) {
            tickets
                .end(EndReason::Stalled(format!("commits have waited for the bucket for {}", readable(stall.max()))));
        }
    }

    pub(super) fn bucket_due(&self) -> Option<Duration> {
        self.bucket.as_ref()?.stall.due()
    }

    /// How long the bucket has kept commits waiting.
    pub fn bucket_wait(&self) -> Duration {
        self.bucket.as_ref().map_or(Duration::ZERO, |bucket| bucket.stall.lasted())
    }
}
