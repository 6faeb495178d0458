//! The shipper's part in leaving a bucket. See [`departure`].

use super::Shipper;
use super::stage::ShipperStage;
use crate::engine::format::backup_note::{BackupNote, FormerBucket};
use crate::engine::shipping::BackupResult;
use crate::engine::shipping::departure::{self, Departure, FormerState};
use crate::engine::shipping::error::BackupError;
use crate::engine::slot::side::stored_backup;

impl Shipper<'_> {
    pub(super) fn departure(&self) -> Departure {
        let (geometry, home) = (self.origin.reader().geometry(), self.home.clone());
        Departure { geometry, home, next: Some(self.calls.name()), own_store: None }
    }

    pub(super) fn announce_departure(&mut self) {
        let announce = || self.departure().announce(&self.note.untold, departure::ANSWER_MAX);
        self.former_requests = (!self.note.untold.is_empty()).then(announce);
    }

    /// Forgets the former buckets that were told. Fails if a standby has replaced the volume in one of them.
    pub(super) fn hear_former_buckets(&mut self, waits: bool) -> BackupResult<()> {
        for (former, state) in self.former_requests.as_ref().map(|asked| asked.answers(waits)).unwrap_or_default() {
            if state == FormerState::Replaced {
                return Err(self.replaced_in(former));
            }
            // The former bucket may be the present one under another name. After a failure it is told again, which leads back here.
            departure::come_back(&self.calls.0).inspect_err(|_| self.announce_departure())?;
            self.note.untold.retain(|other| other.bucket != former.bucket);
            self.send_note();
        }
        Ok(())
    }

    /// Takes over the former buckets in the lineage, which the volume's predecessor may have left.
    pub(super) fn inherit_former_buckets(&mut self, listed: &[FormerBucket]) {
        for former in listed.iter().filter(|_| !self.was_attached) {
            self.note.add_untold(FormerBucket { is_inherited: true, ..former.clone() });
        }
        self.listed_untold = Some(listed.to_vec());
    }

    /// Takes a new term if the lineage lists other former buckets than the note.
    pub(super) fn list_former_buckets(&mut self) -> BackupResult<()> {
        let untold = &self.note.untold;
        let is_same =
            |listed: &Vec<_>| listed.len() == untold.len() && listed.iter().all(|former| untold.contains(former));
        let is_uploading = self.stage.term().is_some_and(|term| term.pending.is_some() || term.unconfirmed.is_some());
        if self.listed_untold.as_ref().is_none_or(is_same) || is_uploading { Ok(()) } else { self.take_term() }
    }

    /// Returns the error that fences the volume. The fence names the former bucket, where the new primary is.
    pub(super) fn replaced_in(
        &mut self,
        FormerBucket { bucket, term, position, shipped, .. }: FormerBucket,
    ) -> BackupError {
        self.stage = ShipperStage::Detached;
        self.note = BackupNote { bucket, term, position, shipped, untold: Vec::new(), ..self.note.clone() };
        self.note.fenced().into()
    }

    /// If a run to another bucket has taken the backup note meanwhile, that bucket now falls behind, and this one goes on.
    /// No such run is possible with synchronous commit.
    pub(super) fn leave_other_bucket(&mut self) {
        let (geometry, azs) = (self.origin.reader().geometry(), self.origin.azs());
        let is_alone = geometry.is_fork || self.lease().is_some() || azs.present().iter().all(Option::is_none);
        if !self.was_attached || self.note.is_fenced || is_alone {
            return;
        }
        if let Some(other) = stored_backup::read_note(&azs.paths).filter(|other| other.bucket != self.note.bucket) {
            self.note.replace(&other);
            self.announce_departure();
            // The report of this site clears the mark too, so a failure only delays that.
            drop(departure::come_back(&self.calls.0));
        }
    }
}
