//! Finds out whether writes of earlier processes may still land. A killed process can have writes in flight for
//! seconds.
//!
//! The evidence is in the lock files. The kernel keeps a process's record lock until its last write has ended, and the
//! word `quiet` in the file says that no older write was in flight. Without that word a free lock proves nothing,
//! because a series of short-lived processes could hide an older write.

use crate::base::clock;
use crate::base::lsn::SlotSet;
use crate::engine::disk::file::epoch_lock::EpochLock;
use crate::engine::disk::file_system::is_remote;
use crate::engine::slot::az_files::AzFiles;
use crate::engine::slot::lock_files::{self, WriterLocks, lock_files};
use crate::engine::slot::lock_holder::LockText;
use crate::engine::slot::placement::{Azs, each_az};
use crate::os;
use std::fs::File;
use std::io::Read;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

/// The processes that had the volume open for writing before this one.
pub(crate) trait EarlierWriters: Send + Sync {
    /// Whether no earlier writer still holds its lock.
    fn are_gone(&self) -> bool;
    /// Whether all writes of earlier writers are known to have ended.
    fn have_no_writes(&self) -> bool;
    /// Records for the next process that all writes of earlier writers have ended.
    fn remember_quiet(&self) {}
}

/// How many times an open checks for writes in flight. The checks are [`CHECK_INTERVAL`] apart, because the kernel
/// needs a moment to finish the writes of a killed process.
const CHECKS_MAX: usize = 5;
const CHECK_INTERVAL: Duration = Duration::from_millis(2);

/// The state of earlier processes' writes, as their lock files tell it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum LockEvidence {
    Unknown,
    Ended,
    InFlight,
}

/// Whether all writes of the processes before epoch `own` are known to have ended. `previous` is the epoch of the last
/// one that had the volume open.
fn lock_evidence(azs: &Azs, previous: u64, own: u64) -> LockEvidence {
    let (answers, _) = each_az(azs.present(), move |az| in_az(az, previous, own));
    // A writer gives up its lock in one AZ if that disk fails. So one free lock proves nothing, and two do.
    let count = |evidence| answers.iter().filter(|answer| **answer == Some(evidence)).count();
    match (count(LockEvidence::InFlight), count(LockEvidence::Ended)) {
        (1.., _) => LockEvidence::InFlight,
        (0, 2..) => LockEvidence::Ended,
        (0, _) => LockEvidence::Unknown,
    }
}

/// Whether all writes of earlier writers have ended. This is called during an open, so it waits only briefly.
/// `was_complete` is true if the last writer closed the volume with nothing left to compare between the slots. That
/// writer then knew of no write in flight.
pub(crate) fn have_ended(azs: &Azs, previous: u64, own: u64, was_complete: bool) -> bool {
    for _ in 0..CHECKS_MAX {
        match lock_evidence(azs, previous, own) {
            LockEvidence::InFlight => clock::sleep(CHECK_INTERVAL),
            LockEvidence::Ended => return true,
            LockEvidence::Unknown => return was_complete,
        }
    }
    false
}

fn in_az(az: &Path, previous: u64, own: u64) -> LockEvidence {
    let evidence_of = |(epoch, path)| {
        let Ok(mut file) = File::open(path) else { return LockEvidence::Unknown };
        match os::lock::is_free(&file) {
            Ok(false) => LockEvidence::InFlight,
            // Trust a free lock only on a local file system. On a remote one, another machine may manage the lock.
            Ok(true) if epoch == previous && os::file_system::name(&file).is_ok_and(|kind| !is_remote(kind)) => {
                let mut text = String::new();
                let is_quiet = file.read_to_string(&mut text).is_ok()
                    && text.ends_with('\n')
                    && LockText::decode(&text).is_some_and(|text| text.quiet);
                if is_quiet { LockEvidence::Ended } else { LockEvidence::Unknown }
            }
            _ => LockEvidence::Unknown,
        }
    };
    let others = lock_files(az).into_iter().filter(|(epoch, _)| *epoch != own);
    others.map(evidence_of).max().unwrap_or(LockEvidence::Unknown)
}

/// Whether a writer from an epoch before `own` still has a job running on one of these slots. Also true if two
/// AZs do not answer. The writer's lock files would not show this reliably, because they cannot be created on a full disk, and a user can
/// delete them.
fn has_earlier_job(azs: &Azs, slots: SlotSet, own: u64) -> bool {
    let paths = Vec::from_iter(slots.iter().map(|slot| azs.slot(slot)));
    let in_az =
        move |az: &Path| paths.iter().any(|slot| slot.parent() == Some(az) && EpochLock::is_held_below(slot, own));
    let (answers, silent) = each_az(azs.present(), in_az);
    silent.len() > 2 || answers.contains(&Some(true))
}

/// The earlier writers of a volume on real disks.
pub(crate) struct EarlierProcesses {
    pub azs: Azs,
    /// The slots that have answered the open. A job on another one may hang with its disk, and must not stop reclaiming.
    pub answering: SlotSet,
    pub previous: u64,
    pub own: u64,
    pub files: Arc<AzFiles>,
}

impl EarlierWriters for EarlierProcesses {
    fn are_gone(&self) -> bool {
        !lock_files::is_held_below(&self.azs, self.own) && !has_earlier_job(&self.azs, self.answering, self.own)
    }

    fn have_no_writes(&self) -> bool {
        let known = self.files.locks.lock().is_quiet();
        known || lock_evidence(&self.azs, self.previous, self.own) == LockEvidence::Ended
    }

    fn remember_quiet(&self) {
        if !self.files.locks.lock().is_quiet() {
            WriterLocks::record_quiet(&self.files.locks);
            self.files.locks.lock().remove_old(self.own, None);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::locks::Mutex;
    use crate::config::placement::Placement;

    #[test]
    #[cfg_attr(quorate_posix, ignore = "needs Linux: locks that cover writes")]
    fn locks_tell_whether_earlier_writes_have_ended() {
        let temp = tempfile::tempdir_in(env!("CARGO_MANIFEST_DIR")).unwrap();
        let azs = Azs::create(&Placement::from(temp.path()), false, false, false).unwrap();
        let is_local = os::file_system::name(File::open(temp.path()).unwrap()).is_ok_and(|kind| !is_remote(kind));
        let ended = if is_local { LockEvidence::Ended } else { LockEvidence::Unknown };
        let take = |epoch| Mutex::new(WriterLocks::take(&azs, epoch, true, "").unwrap().0);
        assert_eq!(lock_evidence(&azs, 1, 2), LockEvidence::Unknown);
        assert!(have_ended(&azs, 1, 2, true) && !have_ended(&azs, 1, 2, false));

        // A process without the word says nothing about those before it.
        let first = take(1);
        assert_eq!(lock_evidence(&azs, 1, 2), LockEvidence::InFlight);
        assert!(!have_ended(&azs, 1, 2, true));
        first.into_inner().die();
        assert_eq!(lock_evidence(&azs, 1, 2), LockEvidence::Unknown);

        let second = take(2);
        WriterLocks::record_quiet(&second);
        assert_eq!(
            (lock_evidence(&azs, 2, 3), lock_evidence(&azs, 1, 2)),
            (LockEvidence::InFlight, LockEvidence::Unknown)
        );
        second.into_inner().die();
        assert_eq!((lock_evidence(&azs, 2, 3), lock_evidence(&azs, 1, 3)), (ended, LockEvidence::Unknown));
        // Two AZs are enough, and one lock that is held counts more than all others.
        std::fs::remove_file(azs.paths[0].join("lock-2")).unwrap();
        assert_eq!(lock_evidence(&azs, 2, 3), ended);
        std::fs::remove_file(azs.paths[1].join("lock-2")).unwrap();
        assert_eq!(lock_evidence(&azs, 2, 3), LockEvidence::Unknown);
        let third = take(3);
        assert_eq!(lock_evidence(&azs, 2, 4), LockEvidence::InFlight);

        // After a close the files stay only if they have something to tell.
        WriterLocks::record_quiet(&third);
        third.into_inner().release(true);
        assert_eq!(lock_evidence(&azs, 3, 4), ended);
        take(4).into_inner().release(true);
        take(5).into_inner().release(false);
        assert!(!azs.paths[1].join("lock-4").exists() && !azs.paths[1].join("lock-5").exists());
    }
}
