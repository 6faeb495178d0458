//! Asks the process that holds a volume for its status. If it does not answer, that is reported as a condition.

use crate::base::clock;
use crate::base::lsn::Lsn;
use crate::base::printable::readable;
use crate::engine::control;
use crate::engine::control::reply::ProcessStatus;
use crate::engine::control::request::Request;
use crate::engine::slot::lock_files;
use crate::health::condition::{Condition, ConditionKind, in_order};
use crate::health::{Debt, Gap, Health, Holder};
use crate::os::process::is_stopped;
use std::io::ErrorKind;
use std::path::Path;
use std::time::Duration;

/// A process that has not answered a status request in this time counts as hung. Even twice this time is shorter than
/// the typical timeout of a metrics scraper.
pub(super) const SILENT_AFTER: Duration = Duration::from_secs(4);
/// The pause between two checks for the control socket of a process that opens or closes the volume.
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// The bytes at the end of the log that two slots may lack while the writer is busy, because their writes are deferred.
const IN_FLIGHT_BYTES: u64 = 256 << 10;

impl super::Volume {
    /// Lets a layer above the engine report a condition, or clear it if `cause` is `None`.
    #[doc(hidden)]
    pub fn report(&self, kind: ConditionKind, cause: Option<String>) {
        if self.is_here() {
            self.handle.writer.conditions.report(kind, cause);
        }
    }

    /// Like [`report`](Self::report), for a finding that remains after the volume is closed.
    #[doc(hidden)]
    pub fn record_finding(&self, kind: ConditionKind, cause: Option<String>) -> Result<(), crate::OpenError> {
        let record = |azs| crate::engine::slot::side::stored_conditions::set(azs, kind, cause.clone().map(Into::into));
        let recorded = self.handle.azs().map_or(Ok(()), record);
        self.report(kind, cause);
        recorded
    }

    /// The debt of the newest state, if the volume is open as a store and its catalog can be read.
    pub(super) fn debt(&self) -> Option<Debt> {
        if !self.is_here() {
            return None;
        }
        let structure = self.handle.writer.reads.structure.lock().clone()?;
        structure.debt(self.newest().state().clone())
    }

    /// Whether the writer needs a lease. This is much cheaper than `health`.
    #[doc(hidden)]
    pub fn uses_lease(&self) -> bool {
        self.is_here() && self.handle.writer.backup.mode().uses_lease()
    }

    /// Whether the writer's lease has expired, according to the clock. No request is sent to the bucket.
    #[doc(hidden)]
    pub fn has_lost_lease(&self) -> bool {
        self.is_here() && self.handle.writer.backup.mode().has_lost_lease()
    }

    /// Why the writer has no lease, if it needs one.
    #[doc(hidden)]
    pub fn why_no_lease(&self) -> Option<String> {
        self.is_here().then(|| self.handle.writer.backup.mode().lease_loss())?.map(|loss| loss.to_string())
    }
}

/// Adds to a reader's health what only the running writer or standby knows.
pub(super) fn add_to(health: &mut Health) {
    let Some(holder) = health.holder else { return };
    let is_standby = health.upstream.as_ref().is_some_and(|upstream| upstream.follows);
    let with_slot =
        health.azs.iter().filter(|az| az.slots.iter().any(|slot| health.slots[slot.index()].fault.is_none()));
    let azs: Vec<&Path> = with_slot.map(|az| &*az.path).collect();
    let mut own = std::mem::take(&mut health.conditions);
    let mut answer = ask(holder, &azs);
    // If the standby's process has not answered, ask it again using the newest epoch, because after a failed promotion
    // it holds that epoch's locks. Its answer matters, because no other process knows about the condition `no_primary`.
    if is_standby && matches!(answer, Ok(None)) {
        answer = match azs.iter().filter_map(|az| Some(lock_files::highest_in(az)?.0)).max() {
            Some(epoch) => ask(Holder { epoch, ..holder }, &azs),
            None => {
                own.push(Condition::new(ConditionKind::StandbyStopped, format!("{holder} has stopped following")));
                Ok(None)
            }
        };
    }
    let told = match answer {
        Ok(Some(mut status)) => {
            // If the volume's files show that it is fenced or that a switchover is unfinished, ignore what the writer
            // says about either, because the writer's knowledge may be outdated.
            let is_fence =
                |c: &Condition| matches!(c.kind(), Some(ConditionKind::VolumeFenced | ConditionKind::SwitchUnfinished));
            if own.iter().any(is_fence) {
                status.conditions.retain(|condition| !is_fence(condition));
            }
            // Trust the writer on whether the backup is late, because it has the newest backup note.
            own.retain(|condition| condition.kind() != Some(ConditionKind::BackupLate));
            let gaps = health.slots.iter().flat_map(|slot| &slot.gaps);
            if gaps.chain([&health.repair.unchecked]).all(|gap| may_be_in_flight(*gap, health.vcl)) {
                own.retain(|condition| condition.kind() != Some(ConditionKind::CopiesIncomplete));
            }
            health.caught_up = status.caught_up;
            status.conditions
        }
        Ok(None) => Vec::new(),
        Err(why) if is_standby => {
            let action = "resume the process with `kill -CONT`, or terminate it and run `quorate follow` again".into();
            vec![Condition { action, ..Condition::new(ConditionKind::StandbyStopped, format!("{holder} {why}")) }]
        }
        Err(why) => vec![Condition::new(ConditionKind::WriterSilent, format!("{holder} {why}"))],
    };
    let is_failure =
        |c: &&Condition| matches!(c.kind(), Some(ConditionKind::StandbyFailing | ConditionKind::RestoreFailing));
    if let (Some(upstream), Some(condition)) = (&mut health.upstream, told.iter().find(is_failure)) {
        upstream.trouble = Some(condition.cause.clone());
    }
    health.conditions = in_order(told.into_iter().chain(own));
}

/// Whether a gap that a reader has found may just be writes that were in flight. Only the writer can tell for sure.
fn may_be_in_flight(gap: Gap, end: Lsn) -> bool {
    gap.is_empty() || gap.from.0.saturating_add(IN_FLIGHT_BYTES) >= end.0
}

/// Asks the holder of the lock for its status. `None` if that process has exited meanwhile, is configured to accept no
/// requests, or has another protocol.
fn ask(holder: Holder, azs: &[&Path]) -> Result<Option<ProcessStatus>, String> {
    if holder.inherited {
        return Err("holds the volume's lock, but the process that opened the volume has exited".into());
    }
    let begun = clock::now();
    loop {
        if is_stopped(holder.pid) {
            return Err("has the volume open, but is stopped".into());
        }
        let mut failure = "is not accepting requests: it is opening or closing the volume".to_string();
        for az in azs {
            let left = SILENT_AFTER.saturating_sub(clock::since(begun)).max(POLL_INTERVAL);
            match control::ask(az, holder.epoch, &Request::Status, left) {
                Ok(Ok(status)) => return Ok(Some(status)),
                Ok(Err(_)) => return Ok(None),
                Err(e) if matches!(e.kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut) => {
                    return Err(format!("has the volume open, but has not responded in {}", readable(SILENT_AFTER)));
                }
                Err(e) if e.kind() == ErrorKind::NotFound => (),
                Err(e) => failure = format!("cannot be reached: {e}"),
            }
        }
        let promises_socket = |az: &&Path| {
            let lock = lock_files::highest_in(az).filter(|(epoch, _)| *epoch == holder.epoch);
            lock.is_some_and(|(_, text)| text.is_some_and(|text| text.takes_requests))
        };
        if !azs.iter().any(promises_socket) {
            return Ok(None);
        } else if clock::since(begun) >= SILENT_AFTER {
            return Err(format!("has the volume open, but {failure}"));
        }
        clock::sleep(POLL_INTERVAL);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::placement::Placement;
    use crate::engine::control::control_socket::{self, ControlServer};
    use crate::engine::slot::lock_files::WriterLocks;
    use crate::engine::slot::placement::Azs;

    #[test]
    fn only_a_gap_at_the_end_of_the_log_may_be_in_flight() {
        let end = Lsn(1 << 20);
        let in_flight = |from, to| may_be_in_flight(Gap { from: Lsn(from), to: Lsn(to) }, end);
        assert!(in_flight(0, 0) && in_flight(end.0 - 4096, end.0));
        assert!(!in_flight(0, 4096) && !in_flight(4096, end.0));
    }

    #[test]
    fn only_a_process_that_should_answer_and_does_not_is_silent() {
        let temp = tempfile::tempdir_in(env!("CARGO_MANIFEST_DIR")).unwrap();
        let azs = Azs::create(&Placement::from(temp.path()), false, false, false).unwrap();
        let az = &*azs.paths[0];
        let asks = |epoch| ask(Holder { pid: std::process::id(), epoch, inherited: false }, &[az]);
        // It has ended, it takes no requests, and it has closed the volume.
        assert_eq!(asks(1), Ok(None));
        let _without_socket = WriterLocks::take(&azs, 2, false, "").unwrap();
        assert_eq!(asks(2), Ok(None));
        let _closed = WriterLocks::take(&azs, 3, true, "").unwrap();
        let refuses = |_| Err(crate::error::WriteError::Closed.into());
        let _server =
            ControlServer::open(vec![control_socket::listen(az, 3, 0o600).unwrap()], refuses, |_, _| Ok(())).unwrap();
        assert_eq!(asks(3), Ok(None));
        // Nothing accepts the connection, as in a process that is frozen.
        let _frozen = (WriterLocks::take(&azs, 4, true, "").unwrap(), control_socket::listen(az, 4, 0o600).unwrap());
        assert!(asks(4).is_err_and(|why| why.contains("has not responded")));
    }
}
