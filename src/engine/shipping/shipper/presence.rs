//! How a shipper notices that its bucket was emptied, unmounted or restored from an older copy. Such a bucket still
//! accepts uploads, but the log before the new uploads would be missing.

use super::stage::Term;
use super::{SECOND, Shipper};
use crate::base::clock;
use crate::engine::remote::RemoteResult;
use crate::engine::remote::log::{self, RemoteLog};
use crate::engine::remote::objects::LogObjectName;
use crate::engine::remote::ownership::BucketOwner;
use crate::engine::shipping::BackupResult;
use crate::engine::shipping::error::BackupError;
use crate::engine::shipping::gate::{self, Applicant, FoundBackup};
use crate::error::RemoteError;

/// Calls `upload` while another thread checks that the `earlier` log objects exist. Returns whether they all exist. An
/// entry of `None` checks for the lineage's object instead.
pub(super) fn check_presence_during(
    owner: &BucketOwner,
    earlier: &[Option<LogObjectName>],
    upload: impl FnOnce() -> RemoteResult<()>,
) -> RemoteResult<bool> {
    let is_there = |object: &Option<LogObjectName>| match object {
        Some(name) => owner.check_object(&name.to_string()).is_ok(),
        None => owner.check_lineage().is_ok(),
    };
    let check = || earlier.iter().all(is_there);
    std::thread::scope(|scope| {
        let thread = std::thread::Builder::new().name("quorate-call".into()).spawn_scoped(scope, check);
        upload()?;
        match thread {
            Ok(thread) => Ok(thread.join().unwrap_or(false)),
            Err(_) => Ok(check()),
        }
    })
}

impl Shipper<'_> {
    fn is_in_directory(&self) -> bool {
        let url = self.backup.bucket.own_url();
        url.starts_with("file://") || url.starts_with("ssh://")
    }

    /// Whether to check during an upload, instead of before it, that the bucket still has the earlier log. That way a
    /// synchronous commit does not wait for a second request to a cloud store.
    pub(super) fn checks_during_upload(&self) -> bool {
        self.synchronous().is_some_and(|mode| !mode.has_lost_lease()) && !self.is_in_directory()
    }

    /// Fails unless the bucket still has `object`, a log object of the shipper's term. If `object` is `None`, this
    /// checks for the term's lineage instead.
    pub(super) fn check_log_object(&self, object: Option<LogObjectName>) -> BackupResult<()> {
        let Some(Term { owner, .. }) = self.stage.term() else { return Ok(()) };
        let lost = match object.map(|name| owner.check_object(&name.to_string())) {
            Some(Err(lost @ RemoteError::Lost { .. })) => Err(lost),
            Some(checked) => return Ok(checked?),
            None => Ok(()),
        };
        // If the log object is missing, check whether this volume was fenced: a standby may have been promoted in an
        // older copy of the bucket, under the same term number.
        if lost.is_err()
            && let Err(fenced @ BackupError::Remote(RemoteError::Fenced { .. })) = self.resume_point()
        {
            return Err(fenced);
        }
        // Check for the lineage only after the log object. If the bucket's disk has just disappeared, both are then
        // missing. A missing log object alone would wrongly suggest that the bucket was restored from an older copy.
        match owner.check_lineage() {
            Err(RemoteError::Lost { .. }) => Err(self.vanished()),
            Err(e) => Err(e.into()),
            Ok(()) => Ok(lost?),
        }
    }

    /// Checks that the bucket still has the previous log object. A cloud store is not checked between uploads in quick
    /// succession, because another check is made before those uploads count as shipped.
    pub(super) fn check_before_upload(&self) -> BackupResult<()> {
        let is_due = self.is_in_directory() || self.pace.has_paused(clock::now(), SECOND);
        if is_due { self.check_log_object(self.stage.term().and_then(|term| term.sent_object)) } else { Ok(()) }
    }

    /// Fails unless a reader of the bucket finds everything that was shipped. An idle backup may not have checked for a
    /// long time.
    pub(super) fn read_back(&self) -> BackupResult<()> {
        let Some(position) = self.stage.position().filter(|position| !position.end.is_none()) else { return Ok(()) };
        let bucket = self.calls.name();
        let lineage = log::newest_lineage(&self.calls)?.ok_or_else(|| self.vanished())?;
        gate::admit(
            bucket.clone(),
            &Applicant::reader(self.origin.reader().geometry()),
            Some(&FoundBackup::of(&lineage)),
        )?;
        if lineage.term > self.note.term {
            // A later term has begun, so its owner is now responsible for the bucket's log.
            return Ok(());
        }
        let log = RemoteLog::of(&self.calls, lineage)?;
        if log.end() >= position.end {
            return Ok(());
        }
        let shipped = log.head.map(|head| head.position.complete).unwrap_or_default();
        let why =
            "it previously held more, so it is an older copy; put the newer one back, or run the backup again".into();
        Err(RemoteError::Late { bucket, shipped, why }.into())
    }

    pub(super) fn vanished(&self) -> BackupError {
        RemoteError::Vanished { bucket: self.calls.name(), shipped: self.note.shipped }.into()
    }
}
