//! The locking rules for opening a volume for writing. They decide when the opener must yield to another process, and
//! when a failover candidate (*heir*) must give up.

use crate::base::locks::Mutex;
use crate::base::lsn::SlotSet;
use crate::config::options::Options;
use crate::engine::disk::short_timeout;
use crate::engine::follower::Follower;
use crate::engine::format::superblock::Superblock;
use crate::engine::page::fork_base::ForkBase;
use crate::engine::recovery::open::LockStep;
use crate::engine::slot::earlier_writes;
use crate::engine::slot::lock_files::{self, WriterLocks};
use crate::engine::slot::placement::Azs;
use crate::engine::slot::side::stored_backup::StoredBackup;
use crate::engine::slot::workers::Workers;
use crate::engine::writer::lifecycle::open::OpenVolume;
use crate::error::{ErrorKind, OpenError, RemoteError};
use crate::health::Holder;
use std::sync::Arc;
use std::time::SystemTime;

/// The value of `OpenMode::overrules` with which an open ignores the lock files of all other writers.
pub const BY_FORCE: u64 = u64::MAX;

/// The kind of an open for writing.
#[derive(Clone, Copy, Default)]
pub(crate) struct OpenMode<'a> {
    /// The opener ignores the lock files of writers whose epoch is at most this number.
    pub overrules: u64,
    /// The volume is an unfinished clone, or a standby that is being promoted.
    pub is_clone: bool,
    /// Data keys that the process already has.
    pub keys: Option<&'a crate::engine::seal::key_store::KeyStore>,
    /// The parent's state that a fork inherits its pages from. The caller supplies this state if the parent cannot be
    /// opened yet.
    pub base: Option<&'a Arc<ForkBase>>,
    /// The failover candidate that is opening the volume, and the volume's directories as it found them earlier.
    pub heir: Option<(&'a Follower, &'a Azs)>,
    /// The keys that a volume gets if its creation was interrupted before it had any.
    pub first_keys: Option<&'a crate::config::keys::Keys>,
    /// The opener must not claim the slots after this time.
    pub claim_by: Option<SystemTime>,
    /// The callbacks by which the backup takes part in opening a volume with synchronous commit. Without them, such a
    /// volume is refused.
    pub synchronous: Option<SynchronousOpen>,
}

/// The backup's callbacks that run while a volume with synchronous commit is opened.
#[derive(Clone, Copy)]
pub(crate) struct SynchronousOpen {
    /// The callback that runs before the open claims its epoch. It receives the newest superblock.
    pub check: fn(&Azs, &Superblock, &Options) -> Result<(), OpenError>,
    /// Runs after the open, before anything waits for a commit.
    pub start: fn(&OpenVolume) -> Result<(), OpenError>,
}

impl OpenMode<'_> {
    pub(super) fn synchronous_steps(&self) -> Result<SynchronousOpen, RemoteError> {
        let why = "but this program was built without the feature `backup`";
        self.synchronous.ok_or_else(|| RemoteError::Synchronous { bucket: "its bucket".into(), why: why.into() })
    }
}

pub(super) struct Locking<'a> {
    pub mode: OpenMode<'a>,
    pub workers: &'a Workers,
    pub options: &'a Options,
    /// The AZs that have answered in time. The open does not access the others again.
    pub reached: Azs,
    pub taken: Option<(u64, Mutex<WriterLocks>)>,
}

impl Locking<'_> {
    pub fn step(&mut self, step: LockStep) -> Result<(), OpenError> {
        match (step, &self.taken) {
            (LockStep::Claim { epoch, slots, synchronous }, _) => self.take(epoch, slots, synchronous.as_deref()),
            (LockStep::Decide { previous, is_complete: whole }, Some((epoch, locks))) => {
                if short_timeout::is_on()
                    && self.mode.heir.is_none_or(|(heir, _)| heir.history().last().epoch != previous)
                {
                    let why = "a fast failover needs a slot that the last writer has written";
                    return Err(OpenError::of_kind(ErrorKind::Retry, why));
                }
                // Record whether the previous writer's writes have ended. Skip this in a fast failover, where they are
                // unlikely to have ended yet. It is checked again before the tail files are merged.
                if !short_timeout::is_on() && earlier_writes::have_ended(&self.reached, previous, *epoch, whole) {
                    WriterLocks::record_quiet(locks);
                }
                Ok(())
            }
            (LockStep::Decide { .. }, None) => unreachable!("an epoch is claimed before its decision"),
        }
    }

    fn leave_out(&mut self, silent: SlotSet) {
        self.workers.leave_out(silent);
        self.reached = self.reached.only(SlotSet::ALL.minus(silent));
    }

    fn take(&mut self, epoch: u64, slots: SlotSet, synchronous: Option<&Superblock>) -> Result<(), OpenError> {
        let OpenMode { overrules, heir, claim_by, .. } = self.mode;
        // If one of the directories belongs to another volume, ignore the lock file there.
        self.reached = self.reached.only(slots);
        // Enough slots have answered now, so an error is about the record, and not about missing disks.
        if self.reached.backup.is_unknown && !self.mode.is_clone {
            self.reached.backup = StoredBackup::read_whole(&self.reached)?;
            self.reached.backup.check_not_fenced()?;
        }
        if overrules != BY_FORCE {
            match lock_files::holder_above(&self.reached, overrules) {
                (Some(Holder { pid, epoch, inherited: true }), _) => {
                    return Err(OpenError::LockInherited { pid, epoch });
                }
                (Some(Holder { pid, epoch, .. }), _) => return Err(OpenError::Locked { pid, epoch }),
                (None, silent) => self.leave_out(silent),
            }
        }
        if let Some(newest) = synchronous {
            (self.mode.synchronous_steps()?.check)(&self.reached, newest, self.options)?;
        }
        let (taken, silent) = WriterLocks::take(&self.reached, epoch, self.options.door, &self.options.address)?;
        self.leave_out(silent);
        if overrules != BY_FORCE {
            lock_files::give_way(&self.reached, epoch, overrules)?;
            // Give up before claiming the volume: a claim in too few AZs would fence the running writer without
            // replacing it.
            if heir.is_some() && overrules > 0 && taken.azs().len() < 2 {
                let why = "the failover candidate cannot create its lock file in two of the directories";
                return Err(OpenError::of_kind(ErrorKind::Unavailable, why));
            }
        }
        if claim_by.is_some_and(|time| SystemTime::now() > time) {
            return Err(OpenError::of_kind(ErrorKind::Retry, "the handover timed out"));
        }
        self.taken = Some((epoch, Mutex::new(taken)));
        Ok(())
    }
}
