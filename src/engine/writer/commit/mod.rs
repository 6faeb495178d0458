//! The commit path: how an MTR gets from its caller into the log, and when it is acknowledged.
//!
//! Many threads commit at once. Each runs steps 1 to 4 itself, and only step 3 is serialized.
//!
//! 1. **Admit** (`admission`). The commit waits for the write throttle, a late backup, a slow slot or a full overlay.
//! 2. **Plan** (`Appender::prepare`). It looks up each page's newest record and chooses the records to log.
//! 3. **Reserve** (also `prepare`). Under the append lock it rechecks the expected page versions, reserves its
//!    addresses and enters the new versions in the overlay. The addresses fix the commit order.
//! 4. **Encode** (`Appender::finish`). Outside the lock it encodes the records into the ring. A record is *published*,
//!    which allows reading and writing it, once all earlier records are encoded too.
//! 5. **Write** (`replicator`). When four slots are idle, the records appended so far are closed as a group and sent to
//!    the slots. Commits that arrive meanwhile join the next group, which gives group commit without a timer.
//! 6. **Acknowledge** (`replicator`, `tickets`). Once four slots have the group and a later fence check is clear, VDL
//!    advances and the waiting commits are woken in LSN order.
//!
//! `Committer::append` returns after step 4, so the MTR is not durable yet. The caller waits for step 6 separately.
//!
//! The backup is *late* if a commit is older than the RPO and not yet in the bucket. By default that is only reported.
//! With `Late::Hold`, step 1 blocks new commits, which bounds the data that would be lost with the machine. It also
//! blocks them while a standby is being promoted to replace this writer. After `stall_max` a blocked commit fails with
//! `WriteError::Backup`, and is not logged.
//!
//! The recheck in step 3 fails if a page whose version the MTR expects has got a newer record since step 2. Nothing is
//! reserved, and the commit starts over. Step 2 then finds the cause. If the cleaner has only relocated the page, its
//! version is unchanged and the commit proceeds. If another commit has changed or freed it, the caller gets
//! `WriteError::Conflict`.
//!
//! The appender never waits. If the ring is full, space is missing, or a rewind or handover is under way, it fails
//! before reserving anything. The committer then waits and starts over at step 1. After `stall_max` it refuses the
//! commit, except that a full overlay only delays it.
//!
//! # Why it is safe
//!
//! - An attempt that fails leaves nothing in the log, and an MTR that has its addresses is always encoded.
//! - Threads may finish encoding in any order, but records are published and written in address order. So an
//!   acknowledged commit implies all earlier ones (S4).
//! - VDL stops only at the end of an MTR that four slots have (I1). Recovery reads at least three slots, so it finds
//!   the MTR (S1), and it discards an incomplete one (S3).
//! - The fence check starts after the fourth copy is durable (I2). Either it sees a successor's claim, or the successor
//!   reads the log later and finds the commit (I8). An empty commit waits for such a check too (I79).

use crate::base::locks::Mutex;
use crate::base::lsn::Lsn;
use crate::engine::slot::reserve::SpaceNeed;
use crate::engine::writer::append::Appender;
use crate::engine::writer::append::content::{MtrContent, ReserveUse};
use crate::engine::writer::cleaner::Cleaner;
use crate::engine::writer::commit::admission::{AppendAdmission, AppendVerdict, AppendWait, SpaceSupply};
use crate::engine::writer::commit_timer::CommitTimer;
use crate::engine::writer::monitor::backup_watch::BackupWatch;
use crate::engine::writer::replication::Replication;
use crate::engine::writer::shared::WriterCore;
use crate::error::WriteError;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

mod admission;
mod fork_writes;

/// Admits commits to the log.
pub(crate) struct Committer {
    core: Arc<WriterCore>,
    replication: Arc<Replication>,
    appender: Arc<Appender>,
    cleaner: Arc<Cleaner>,
    backup: Arc<BackupWatch>,
    commit_timer: Arc<CommitTimer>,
    /// The number of commits that had to wait for the slots to allocate space.
    space_waits: AtomicU64,
    /// In a fork, serializes the MTRs that change pages inherited from the parent.
    first_writes: Mutex<()>,
}

impl Committer {
    pub fn new(
        core: Arc<WriterCore>,
        replication: Arc<Replication>,
        appender: Arc<Appender>,
        cleaner: Arc<Cleaner>,
        backup: Arc<BackupWatch>,
        commit_timer: Arc<CommitTimer>,
    ) -> Committer {
        Committer {
            core,
            replication,
            appender,
            cleaner,
            backup,
            commit_timer,
            space_waits: AtomicU64::new(0),
            first_writes: Mutex::default(),
        }
    }

    /// Appends an MTR, waiting under backpressure, and returns its end. The write to the slots is started by
    /// [`Committer::send`], by a wait for the commit, or by the background thread within 20 ms.
    #[inline]
    pub fn append(&self, content: &MtrContent) -> Result<Lsn, WriteError> {
        if self.core.geometry.is_fork { fork_writes::append(self, content) } else { self.append_admitted(content) }
    }

    /// Starts writing the appended log to the slots, unless it is better to wait and write it together with later
    /// commits.
    pub fn send(&self) {
        if self.replication.sends_at_once(self.appender.last_commit_us()) || self.core.is_driven() {
            self.replication.poll_soon();
        }
        self.core.drive();
    }

    /// The number of commits that had to wait for the slots to allocate space.
    pub fn space_waits(&self) -> u64 {
        self.space_waits.load(Ordering::Relaxed)
    }

    fn append_admitted(&self, content: &MtrContent) -> Result<Lsn, WriteError> {
        let mut admission = AppendAdmission::new(&self.core, content);
        loop {
            let turn = self.core.progress.turn();
            if let Some(reason) = admission.must_wait(
                &self.appender,
                self.cleaner.throttle(),
                &self.backup,
                self.replication.slow_slots(),
            ) {
                if let (AppendWait::Backup, Some(refusal)) = (reason, self.backup.refusal()) {
                    self.core.check_open()?;
                    return Err(WriteError::BackupRefused(refusal));
                }
                self.wait(reason, turn)?;
                match admission.after_wait(reason, &self.backup) {
                    AppendVerdict::Go => (),
                    AppendVerdict::Wait(_) => continue,
                    AppendVerdict::Refuse(error) => return Err(error),
                }
            }
            let failure = match self.appender.prepare(content) {
                Ok(prepared) => {
                    let begin = prepared.begin();
                    self.commit_timer.appended(begin, admission.begun);
                    let end = self.appender.finish(prepared);
                    self.cleaner.throttle().appended(end - begin);
                    self.core.log_buffer.wait_published(end, self.core.options.stall_max);
                    let now = self.core.clock.now();
                    self.appender.note_commit(now);
                    self.core.pacer.note_commit(begin, end, now);
                    self.core.background.wake();
                    return Ok(end);
                }
                Err(failure) => failure,
            };
            match admission.after_failure(failure, &self.space_waits, self) {
                AppendVerdict::Go => (),
                AppendVerdict::Wait(reason) => {
                    self.wait(reason, turn)?;
                    if let AppendVerdict::Refuse(error) = admission.after_wait(reason, &self.backup) {
                        return Err(error);
                    }
                }
                AppendVerdict::Refuse(error) => return Err(error),
            }
        }
    }

    /// Wakes the thread that can resolve `reason`, and waits once.
    fn wait(&self, reason: AppendWait, turn: u64) -> Result<(), WriteError> {
        match reason {
            AppendWait::Credit | AppendWait::Pause | AppendWait::Ring | AppendWait::Space => {
                self.core.background.wake()
            }
            AppendWait::Overlay => self.core.background.wake_now(),
            AppendWait::Backup | AppendWait::SlowSlot | AppendWait::Publication => (),
        }
        match reason {
            AppendWait::Publication => {
                self.core.log_buffer.wait_published(self.core.log_buffer.tail(), reason.longest());
            }
            AppendWait::Ring => self.replication.wait_decided(self.core.tickets.vdl() + 1, reason.longest()),
            _ => self.core.wait_for_progress(turn, reason.longest()),
        }
        match reason {
            // For an append that waits for the ring or for space, `AppendAdmission` has already checked that the volume
            // is writable.
            AppendWait::Ring | AppendWait::Space => Ok(()),
            _ => self.core.check_open(),
        }
    }
}

impl SpaceSupply for Committer {
    fn check_writable(&self) -> Result<(), WriteError> {
        self.core.check_open()
    }

    fn want_space(&self, end: Lsn, is_urgent: bool, reserve: ReserveUse) -> bool {
        if matches!(reserve, ReserveUse::Removal | ReserveUse::Merge) {
            self.appender.note_lent(end);
        }
        let now = self.core.clock.now();
        let need = match reserve {
            ReserveUse::Rewrite { .. } => return self.replication.lock().space().want_to_reclaim(end, true, now),
            ReserveUse::Removal => SpaceNeed::Removal,
            _ if is_urgent => SpaceNeed::Upkeep,
            ReserveUse::Merge => SpaceNeed::Merge,
            _ => SpaceNeed::Commit,
        };
        self.replication.lock().space().want(end, need, now)
    }

    fn commit_waits(&self) {
        self.replication.lock().space().commit_waits();
    }

    fn has_full_disk(&self) -> bool {
        self.replication.lock().copies().has_full_disk()
    }

    fn request_free_space(&self) {
        self.cleaner.request_free_space();
    }

    fn may_reclaim(&self) -> bool {
        self.cleaner.may_reclaim()
    }

    fn mark_exhausted(&self) -> bool {
        self.appender.mark_exhausted()
    }

    fn volume_full(&self) -> WriteError {
        self.replication.volume_full(self.core.log_buffer.tail())
    }
}
