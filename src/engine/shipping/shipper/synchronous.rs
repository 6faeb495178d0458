//! The shipper's part in synchronous commit: it keeps the commit mode in the lineage equal to the writer's, and tells
//! the writer which log is safely in the bucket.

use super::Shipper;
use super::stage::Term;
use crate::base::bugs::seeded_bug;
use crate::base::lsn::Lsn;
use crate::engine::remote::calls::Calls;
use crate::engine::remote::log_object::LOG_MAX;
use crate::engine::remote::objects::Lineage;
use crate::engine::shipping::BackupResult;
use crate::engine::snapshots::unshipped::next_range;
use crate::engine::writer::monitor::commit_mode::CommitMode;
use std::time::Duration;

/// An object store whose uploads are faster than this probably keeps all objects of a term in one directory, and reads
/// that whole directory for each listing.
const FAST_UPLOAD_MAX: Duration = Duration::from_millis(25);
/// If uploads take less than `FAST_UPLOAD_MAX`, the shipper starts a new term after this many log objects.
const OBJECTS_PER_TERM_MAX: u64 = 20_000;
/// The longest wait for more commits before an upload.
const GATHER_MAX: Duration = Duration::from_millis(10);

impl<'a> Shipper<'a> {
    /// The writer's commit mode, if commits wait for this shipper.
    pub(super) fn synchronous(&self) -> Option<&'a CommitMode> {
        self.origin.commit_mode().filter(|mode| mode.lease().is_some())
    }

    pub(super) fn lease(&self) -> Option<Duration> {
        self.origin.commit_mode()?.lease()
    }

    /// Returns the writer's commit mode if the writer needs a term of its own in the bucket. The writer needs one while
    /// it uses synchronous commit, and while it changes its commit mode.
    pub(super) fn must_own(&self) -> Option<&'a CommitMode> {
        self.origin
            .commit_mode()
            .filter(|mode| mode.lease().is_some() || mode.plan().number > 0 && !mode.is_fulfilled())
    }

    /// The maximum bytes of log in one log object. On a slow connection the limit is lower, so that commits are
    /// acknowledged in smaller steps.
    pub(super) fn object_bytes_max(&self) -> u64 {
        if self.lease().is_some_and(|lease| self.pace.upload > lease / 6) { LOG_MAX / 8 } else { LOG_MAX }
    }

    fn has_state(&self, lsn: Lsn) -> bool {
        let complete = self.stage.position().map_or(Lsn::NONE, |position| position.complete);
        complete >= lsn || !complete.is_none() && next_range(&self.origin.reader().history(), complete, lsn).is_none()
    }

    /// The lease period for the lineage that follows `last`. The new lineage gets a lease only if the bucket has every
    /// acknowledged commit (F12).
    pub(super) fn next_lease(&self, last: &Lineage) -> Option<Duration> {
        let Some(mode) = self.origin.commit_mode() else {
            // This shipper does not run in a writer's process. In a switchover it keeps the lineage's lease period, so
            // that the next primary uses synchronous commit too.
            return if self.origin.options().sees_unshipped { last.lease } else { None };
        };
        seeded_bug!(LineBeforeUpload: return self.plan.lease);
        // While the writer is opening, only the commits that were acknowledged must be in the bucket, not all of the
        // recovered log. The backup note says where those commits end.
        let is_opening = self.plan.number == 0 && !mode.is_fulfilled() && last.lease.is_some();
        let lease = self.plan.lease?;
        let of_writer = mode.acknowledged();
        let acknowledged =
            if is_opening && !self.note.acknowledged.is_none() { self.note.acknowledged } else { of_writer };
        self.has_state(acknowledged).then_some(lease)
    }

    /// Reads the lineage settings that the writer has requested (`LineagePlan`), for this iteration of the shipper.
    pub(super) fn read_plan(&mut self) {
        if let Some(plan) = self.origin.commit_mode().map(CommitMode::plan).filter(|plan| *plan != self.plan) {
            self.plan = plan;
            self.backup.keep = plan.keep.or(self.backup.keep);
            let bucket = &self.backup.bucket;
            self.calls = match plan.lease {
                Some(lease) => Calls(bucket.hedged(lease)),
                None => Calls(bucket.clone()),
            };
        }
    }

    /// Takes a new term if the lineage lacks the settings that the writer has requested (`LineagePlan`), and tells the
    /// writer once it has them.
    pub(super) fn follow_plan(&mut self) -> BackupResult<()> {
        let Some(mode) = self.must_own() else { return Ok(()) };
        let keep = self.backup.keep.map(|keep| keep.as_secs());
        let is_long = self.stage.term().is_some_and(|term| term.objects >= OBJECTS_PER_TERM_MAX)
            && self.pace.upload < FAST_UPLOAD_MAX;
        let fits = |lineage: &Lineage| {
            lineage.lease == self.next_lease(lineage) && keep.is_none_or(|keep| lineage.keep == Some(keep))
        };
        if is_long || !self.stage.lineage().is_some_and(fits) {
            self.take_term()?;
        }
        let has_lineage = self.stage.lineage().is_some_and(|lineage| lineage.lease == self.plan.lease);
        if !mode.is_fulfilled() && has_lineage && (self.plan.lease.is_none() || self.has_state(mode.acknowledged())) {
            mode.fulfil(self.plan);
            self.send_note();
        }
        mode.gather((self.pace.upload / 2).min(GATHER_MAX));
        Ok(())
    }

    /// Some reads and empty commits wait for proof that this volume is still the primary. Returns a number that
    /// identifies those waiting now. Call this before sending the bucket a request that gives the proof. They are
    /// released when that request succeeds (F4).
    pub(super) fn begin_check(&self) -> u64 {
        self.synchronous().map_or(0, CommitMode::begin_check)
    }

    /// Tells the writer how much log is safely in the bucket. Also releases the reads and empty commits that waited for
    /// proof that this volume is still the primary. `check` comes from `begin_check`, and identifies them.
    pub(super) fn acknowledge(&self, check: u64) {
        if let (Some(mode), Some(lineage), Some(position)) =
            (self.synchronous(), self.stage.lineage(), self.stage.position())
        {
            mode.confirm_shipped(lineage.term, position.complete, check);
        }
    }

    /// Whether the lease is valid, and renewing it has shown no sign that another process has taken over. If not, the
    /// caller makes a fence check, so that a replaced writer finds out sooner.
    pub(super) fn trusts_lease(&self) -> bool {
        self.synchronous().is_some_and(|mode| !mode.take_doubt() && !mode.has_lost_lease())
    }

    /// Checks the bucket while there is no log to ship. The check is needed after a renewal or an upload has failed,
    /// and while reads wait for proof that this volume is still the primary.
    pub(super) fn check_while_idle(&mut self) -> BackupResult<()> {
        let (Some(mode), Some(Term { owner, .. })) = (self.synchronous(), self.stage.term()) else { return Ok(()) };
        // A fresh read waits for proof that this volume is still the primary. Normally the upload of another log object
        // gives that proof (F4). If the writer cannot append, the proof requires both a valid lease and a fence check.
        seeded_bug!(FreshReadByFenceCheck: owner.check_fence()?; self.acknowledge(self.begin_check()););
        let must_answer = mode.wants_confirmation() && !self.origin.append_filler();
        if mode.take_doubt() || must_answer || self.pace.is_failing {
            let check = if must_answer { self.begin_check() } else { 0 };
            owner.check_fence()?;
            self.check_before_upload()?;
            self.acknowledge(if mode.has_lost_lease() { 0 } else { check });
            if std::mem::replace(&mut self.pace.is_failing, false) {
                self.note.error = self.maintenance.error();
                self.send_note();
            }
        }
        Ok(())
    }

    /// The end of the acknowledged commits, as the backup note should record it.
    pub(super) fn noted_acknowledged(&self) -> Lsn {
        let Some(mode) = self.synchronous() else {
            return if self.origin.options().sees_unshipped { self.note.acknowledged } else { Lsn::NONE };
        };
        let is_open = mode.is_fulfilled() || self.plan.number > 0;
        if is_open && self.stage.has_synchronous_lineage() { mode.acknowledged() } else { self.note.acknowledged }
    }
}
