//! The deletion of expired objects, and restore tests. They run in their own threads, so that they delay no upload.

use super::Shipper;
use crate::base::lsn::Lsn;
use crate::engine::shipping::error::BackupError;
use crate::engine::shipping::{BackupResult, wall_seconds};
use crate::engine::slot::side::stored_conditions;
use crate::error::RemoteError;
use crate::health::condition::ConditionKind;
use crate::health::event::Event;
use crate::health::panics;
use crate::health::stored_cause::{CauseKind, StoredCause};
use std::thread::JoinHandle;

/// A background thread of the shipper. For a restore test the LSN is that of the state being read. For the deletion of
/// expired objects it is `None`.
type MaintenanceThread = (Option<Lsn>, JoinHandle<BackupResult<()>>);

#[derive(Default)]
pub struct Maintenance {
    running: Vec<MaintenanceThread>,
    /// No restore test begins before this time, in seconds since 1970.
    pub next_test: u64,
    /// The last errors of deleting expired objects and of restore tests. A successful upload does not clear them.
    prune_error: Option<StoredCause>,
    test_error: Option<StoredCause>,
}

impl Maintenance {
    /// Runs `work` in a new thread. If no thread can be started, the work is skipped until it is due again.
    pub fn start(&mut self, tested: Option<Lsn>, work: impl FnOnce() -> BackupResult<()> + Send + 'static) {
        let name = if tested.is_some() { "quorate-drill" } else { "quorate-prune" };
        if let Ok(thread) = panics::spawn(name, None, work) {
            self.running.push((tested, thread));
        }
    }

    pub fn is_idle(&self) -> bool {
        self.running.is_empty()
    }

    /// Whether a restore test is due. A `next_test` over a day beyond the period comes from a wrong clock, and is
    /// ignored.
    pub fn is_test_due(&self, now: u64, period: u64) -> bool {
        self.is_idle() && !(now + 1..now + period + 24 * 3600).contains(&self.next_test)
    }

    pub fn error(&self) -> Option<StoredCause> {
        self.test_error.clone().or_else(|| self.prune_error.clone())
    }
}

impl Shipper<'_> {
    /// Collects the results of the threads that have ended. With `all` it waits for every thread, and returns any
    /// failure.
    pub(super) fn collect_maintenance(&mut self, all: bool) -> BackupResult<()> {
        let ended = self.maintenance.running.extract_if(.., |(_, thread)| all || thread.is_finished()).collect();
        self.take_results(ended, all)
    }

    /// Waits for the threads that delete expired objects. Returns false if there are none.
    pub(super) fn wait_for_deleting(&mut self) -> BackupResult<bool> {
        let ended: Vec<_> = self.maintenance.running.extract_if(.., |(tested, _)| tested.is_none()).collect();
        let has_waited = !ended.is_empty();
        self.take_results(ended, false)?;
        Ok(has_waited)
    }

    /// Records the result of a deletion. An object store that refuses deletions does not stop uploads.
    pub(super) fn deleted(&mut self, refusal: Option<RemoteError>) {
        let error = refusal.map(|e| StoredCause::new(CauseKind::NotDeleted, e));
        let before = std::mem::replace(&mut self.maintenance.prune_error, error);
        if self.note.error.is_none() || self.note.error == before {
            self.note.error = self.maintenance.error();
        }
        if before.is_none() && self.maintenance.prune_error.is_some() {
            self.origin.report(Event::BackupNotDeleted);
        }
    }

    /// Joins the threads in `ended`, and records their results. If `fails` is set, a thread's error is also returned.
    fn take_results(&mut self, ended: Vec<MaintenanceThread>, fails: bool) -> BackupResult<()> {
        for (tested, thread) in ended {
            // Skip a thread that has panicked, because the panic has already been recorded as a condition.
            let Ok(result) = thread.join() else { continue };
            let error = result.as_ref().err().map(|e| e.to_string().into());
            if let Some(lsn) = tested {
                let failure = result.as_ref().err().map(|e| StoredCause {
                    kind: matches!(e, BackupError::Differs { .. }).then_some(CauseKind::Differs),
                    text: format!("the drill failed: {e}"),
                });
                // Ignore a failure to record the condition: the backup note cannot be written then either, and
                // `send_note` reports that.
                drop(stored_conditions::set(self.origin.azs(), ConditionKind::DrillFailed, failure));
                self.origin.report(Event::BackupDrilled { lsn, passed: result.is_ok() });
                self.maintenance.test_error = error;
            } else if let Err(BackupError::Remote(refusal @ RemoteError::Unavailable { .. })) = result {
                self.deleted(Some(refusal));
                self.send_note();
                continue;
            } else {
                self.maintenance.prune_error = error;
            }
            match result {
                Ok(()) if tested.is_some() => {
                    self.note.error = self.maintenance.error();
                    self.note.proved = wall_seconds();
                    self.maintenance.next_test = self.note.proved + self.backup.drill.as_secs();
                }
                Ok(()) => continue,
                Err(e) if fails => return Err(e),
                Err(e) => {
                    self.note.error = Some(e.to_string().into());
                    self.origin.report(Event::BackupFailed);
                }
            }
            self.send_note();
        }
        Ok(())
    }
}
