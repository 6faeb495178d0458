//! Tells the rest of the writer up to which address commits are acknowledged. That address is VDL. With synchronous
//! commit, it is also limited to the end of the log in the bucket. Tickets, views, members and checkpoints know only
//! this address, so they cannot show or build on log that a failover would discard.

use super::copy_set::CopySet;
#[cfg(feature = "backup")]
use super::copy_set::CopyState;
use super::stall::StallWatch;
#[cfg(feature = "backup")]
use super::superblocks::Superblocks;
use crate::base::bugs::seeded_bug;
use crate::base::lsn::Lsn;
use crate::base::printable::readable;
use crate::base::spans;
use crate::base::sync::Arc;
use crate::engine::format::superblock::CommitSetting;
use crate::engine::log::board::Board;
#[cfg(feature = "backup")]
use crate::engine::quorum::WRITE_QUORUM;
#[cfg(feature = "backup")]
use crate::engine::slot::job::JobKind;
use crate::engine::writer::tickets::{CommitTickets, EndReason};
use std::time::Duration;

/// Tells the rest of the writer how far commits are acknowledged.
pub(super) struct Acknowledger {
    /// The state of synchronous commit. It is set while commits wait for the bucket.
    bucket: Option<BucketWait>,
    /// The shared log tail, once a member has joined, and the end of the log that was copied to it.
    board: Option<(Arc<Board>, Lsn)>,
}

struct BucketWait {
    /// The newest state that is confirmed in the bucket, or that was acknowledged before synchronous commit began.
    shipped: Lsn,
    /// The number of a fence check. After that check, the bucket confirmed that this volume is still the primary.
    #[cfg_attr(not(feature = "backup"), allow(dead_code, reason = "only a shipper confirms"))]
    check: u64,
    stall: StallWatch,
}

impl BucketWait {
    fn begin(tickets: &CommitTickets, stall_max: Duration) -> BucketWait {
        let check = tickets.last_check();
        tickets.confirm(check);
        BucketWait { shipped: tickets.vdl(), check, stall: StallWatch::new(stall_max) }
    }
}

impl Acknowledger {
    pub fn new(commit: CommitSetting, tickets: &CommitTickets, stall_max: Duration) -> Acknowledger {
        let bucket = if commit.lease.is_some() { Some(BucketWait::begin(tickets, stall_max)) } else { None };
        Acknowledger { bucket, board: None }
    }

    /// Acknowledges the commits that are durable. With synchronous commit, they must also be in the bucket.
    pub fn acknowledge(&mut self, copies: &CopySet) {
        let durable = copies.quorum.vdl();
        let vdl = self.bucket.as_ref().map_or(durable, |bucket| bucket.shipped.min(durable));
        seeded_bug!(AckBeforeUpload: vdl = durable);
        // Publish to the members before any commit is acknowledged (I68).
        if let Some((board, posted)) = &mut self.board {
            let vcl = copies.quorum.vcl();
            // SAFETY: VCL covers only groups that this replicator has taken.
            #[allow(unsafe_code)]
            unsafe {
                copies.log.post(std::mem::replace(posted, vcl), vcl, board);
            }
            board.set_vdl(vdl);
        }
        copies.log.set_vdl(vdl);
        spans::decided(vdl);
        copies.tickets.advance(vdl);
    }

    /// Starts copying the durable log to the shared log tail.
    pub fn post_to(&mut self, board: Arc<Board>, copies: &CopySet) {
        board.set_vdl(copies.tickets.vdl());
        board.set_synchronous(self.bucket.is_some());
        self.board = Some((board, copies.quorum.vcl()));
    }

    /// A seeded bug: shows the members log that is not acknowledged.
    #[cfg(quorate_bugs)]
    pub fn show_members(&self, vdl: Lsn) {
        if let Some((board, _)) = &self.board {
            board.set_vdl(vdl);
        }
    }

    /// Ends the volume if the bucket has kept commits waiting for too long.
    pub fn watch_bucket(&mut self, copies: &CopySet, now: Duration) {
        let tickets = &copies.tickets;
        let Some(BucketWait { stall, .. }) = &mut self.bucket else { return };
        if stall.lasts_too_long(tickets.vdl(), copies.quorum.vdl(), tickets.wants_confirmation_after(), now) {
            let why = format!("commits have waited for the bucket for {}", readable(stall.max()));
            tickets.end(EndReason::Stalled(why));
        }
    }

    /// The time of the next stall check, which tests whether commits have waited too long for the bucket.
    pub fn due(&self) -> Option<Duration> {
        self.bucket.as_ref()?.stall.due()
    }

    /// How long the bucket has kept commits waiting.
    pub fn bucket_wait(&self) -> Duration {
        self.bucket.as_ref().map_or(Duration::ZERO, |bucket| bucket.stall.lasted())
    }
}

/// Switches between synchronous and local commit, and receives the reports of how much log is in the bucket.
#[cfg(feature = "backup")]
pub struct CommitModeHandle<'a> {
    pub(super) acknowledger: &'a mut Acknowledger,
    pub(super) copies: &'a mut CopySet,
    pub(super) superblocks: &'a mut Superblocks,
    pub(super) stall: &'a StallWatch,
}

#[cfg(feature = "backup")]
impl CommitModeHandle<'_> {
    /// Records that the bucket holds the log up to `shipped`. The request that confirmed this began after the local
    /// fence check with the number `check`.
    pub fn confirm(&mut self, shipped: Lsn, check: u64) {
        let tickets = &self.copies.tickets;
        if let Some(bucket) = &mut self.acknowledger.bucket
            && !tickets.is_over()
        {
            let shown = tickets.vdl();
            seeded_bug!(AckBeforeUpload: shown = Lsn::NONE);
            assert!(shown <= bucket.shipped, "F3: readers would have seen log that the bucket lacks");
            bucket.shipped = bucket.shipped.max(shipped);
            bucket.check = bucket.check.max(check);
            tickets.confirm(bucket.check);
            self.acknowledger.acknowledge(self.copies);
        }
    }

    /// Starts writing the commit mode to the superblocks.
    pub fn store(&mut self, lease: Option<Duration>, is_forced: bool) {
        let changes = self.copies.commit_setting().changes.saturating_add(1);
        for copy in &mut self.copies.slots {
            copy.superblock.commit = CommitSetting { lease, is_forced, changes };
        }
        self.superblocks.update_now();
    }

    /// Whether four live slots have stored the commit mode (synchronous or local) in their superblocks.
    pub fn is_stored(&self) -> bool {
        let setting = self.copies.commit_setting();
        let has_setting = |copy: &CopyState| copy.commit_sent == setting && !copy.has_job(JobKind::WriteSuperblock);
        self.copies.which(has_setting).and(self.copies.quorum.live()).len() >= WRITE_QUORUM
    }

    /// Makes commits follow the commit mode (synchronous or local) that was stored in the superblocks.
    pub fn apply(&mut self) {
        if self.copies.commit_setting().lease.is_none() {
            self.confirm(Lsn::MAX, u64::MAX);
            self.acknowledger.bucket = None;
        } else if self.acknowledger.bucket.is_none() {
            self.acknowledger.bucket = Some(BucketWait::begin(&self.copies.tickets, self.stall.max()));
        }
        if let Some((board, _)) = &self.acknowledger.board {
            board.set_synchronous(self.acknowledger.bucket.is_some());
        }
    }

    /// Whether commits are making enough progress for the primary to renew its lease. A wait for the bucket may exceed
    /// the lease period, because uploading a large commit can take that long.
    pub fn may_renew(&self, lease: Duration) -> bool {
        self.has_copies(lease) && self.acknowledger.bucket_wait() < lease.max(self.stall.max() / 2)
    }

    /// Whether commits have reached four copies within the lease period.
    pub fn has_copies(&self, lease: Duration) -> bool {
        self.copies.quorum.live().len() >= WRITE_QUORUM && self.stall.lasted() < lease
    }
}
