//! The shipper's part in leaving a bucket. See [`departure`].

use super::Shipper;
use super::stage::ShipperStage;
use crate::engine::format::backup_note::{BackupNote, FormerBucket};
use crate::engine::shipping::BackupResult;
use crate::engine::shipping::departure::{self, Departure, FormerState};
use crate::engine::shipping::error::BackupError;
use crate::engine::slot::side::backup_files;

impl Shipper<'_> {
    pub(super) fn departure(&self) -> Departure {
        Departure { volume: self.origin.reader().volume(), home: self.home.clone(), next: Some(self.calls.name()) }
    }

    pub(super) fn announce_departure(&mut self) {
        self.former_requests = (!self.note.untold.is_empty()).then(|| self.departure().announce(&self.note.untold));
    }

    /// Forgets the former buckets that were told. Fails if a standby has replaced the volume in one of them.
    pub(super) fn hear_former_buckets(&mut self, waits: bool) -> BackupResult<()> {
        for (former, state) in self.former_requests.as_ref().map(|asked| asked.answers(waits)).unwrap_or_default() {
            if state == FormerState::Replaced {
                return Err(self.replaced_in(former));
            }
            self.note.untold.retain(|other| other.bucket != former.bucket);
            self.send_note();
        }
        Ok(())
    }

    /// Returns the error that fences the volume. The fence names the former bucket, where the new primary is.
    pub(super) fn replaced_in(
        &mut self,
        FormerBucket { bucket, term, position, shipped }: FormerBucket,
    ) -> BackupError {
        self.stage = ShipperStage::Detached;
        self.note = BackupNote { bucket, term, position, shipped, untold: Vec::new(), ..self.note.clone() };
        self.note.fenced().into()
    }

    /// If a run to another bucket has taken the backup note meanwhile, that bucket now falls behind, and this one goes on.
    /// No such run is possible with synchronous commit.
    pub(super) fn leave_other_bucket(&mut self) {
        let (geometry, azs) = (self.origin.reader().geometry(), self.origin.azs());
        let is_alone = geometry.is_fork || self.lease().is_some() || azs.present() == [None; 3];
        if !self.was_attached || self.note.is_fenced || is_alone {
            return;
        }
        if let Some(other) = backup_files::read_note(&azs.paths).filter(|other| other.bucket != self.note.bucket) {
            self.note.replace(&other);
            self.announce_departure();
            // The report of this site clears the mark too, so a failure only delays that.
            drop(departure::come_back(&self.calls.0));
        }
    }
}
