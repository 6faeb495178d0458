//! Decides whether an append proceeds, waits or is refused. The committer does the waiting.

use crate::base::lsn::Lsn;
use crate::base::printable::readable;
use crate::engine::writer::append::Appender;
use crate::engine::writer::append::content::{MtrContent, ReserveUse};
use crate::engine::writer::append::prepare::AppendError;
use crate::engine::writer::cleaner::throttle::{CREDIT_WAIT, WriteThrottle};
use crate::engine::writer::monitor::backup_watch::BackupWatch;
use crate::engine::writer::replication::slow_slots::SlowSlots;
use crate::engine::writer::shared::WriterCore;
use crate::error::WriteError;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// Whether an append proceeds, waits or is refused.
pub(super) enum AppendVerdict {
    Go,
    Wait(AppendWait),
    Refuse(WriteError),
}

/// The reason why an append waits.
#[derive(Clone, Copy)]
pub(super) enum AppendWait {
    /// The write throttle is on: the log would grow faster than space is reclaimed.
    Credit,
    /// The backup is late or refused, or a standby is being promoted.
    Backup,
    /// The ring would drop log that a slow slot has not written yet.
    SlowSlot,
    /// The overlay is full, so the running checkpoint should end first.
    Overlay,
    /// Another thread has not finished writing an earlier MTR into the log buffer.
    Publication,
    /// A rewind, a hand-over or the change to the volume's first key is under way.
    Pause,
    /// The ring is full.
    Ring,
    /// Space must be allocated or reclaimed.
    Space,
}

impl AppendWait {
    /// How long a waiting append sleeps at most before it tries again.
    pub fn longest(self) -> Duration {
        Duration::from_millis(match self {
            Self::Publication => 1,
            Self::SlowSlot => 5,
            Self::Credit => 10,
            Self::Overlay | Self::Pause => 20,
            Self::Backup | Self::Ring | Self::Space => 100,
        })
    }
}

/// The requests and queries that an append sends to the slots and the cleaner when it lacks space. The answers depend
/// on earlier requests, so they cannot be collected in advance.
pub(super) trait SpaceSupply {
    /// Fails if the volume takes no writes.
    fn check_writable(&self) -> Result<(), WriteError>;
    /// Asks the slots to allocate up to `end`. False if they have no space.
    fn want_space(&self, end: Lsn, is_urgent: bool, reserve: ReserveUse) -> bool;
    /// Tells the slots that a commit waits for them.
    fn commit_waits(&self);
    /// Whether a slot's disk is full.
    fn has_full_disk(&self) -> bool;
    /// Asks the cleaner for space.
    fn request_free_space(&self);
    /// Whether the cleaner, punching or erasure coding can still yield space for an append that has asked for some.
    fn may_reclaim(&self) -> bool;
    /// Records that the cleaner can reclaim nothing more. Returns whether that was already recorded.
    fn mark_exhausted(&self) -> bool;
    /// The error for a log that has reached its limit.
    fn volume_full(&self) -> WriteError;
}

/// Decides whether one MTR may be appended, and keeps its state across repeated attempts.
pub(super) struct AppendAdmission<'a> {
    core: &'a WriterCore,
    content: &'a MtrContent,
    frees_space: bool,
    bytes: u64,
    pub begun: Duration,
    deadline: Duration,
    requested_space: bool,
    log_is_full: bool,
    counted_wait: bool,
    is_last_try: bool,
}

impl<'a> AppendAdmission<'a> {
    #[inline(always)]
    pub fn new(core: &'a WriterCore, content: &'a MtrContent) -> AppendAdmission<'a> {
        let frees_space = content.frees_space(core.geometry.page_size as usize);
        let bytes = content.bytes() as u64;
        let begun = core.clock.now();
        let deadline = begun.saturating_add(core.options.stall_max);
        AppendAdmission {
            core,
            content,
            frees_space,
            bytes,
            begun,
            deadline,
            requested_space: false,
            log_is_full: false,
            counted_wait: false,
            is_last_try: false,
        }
    }

    /// Returns the first reason why an append must wait, if there is one. Every commit calls this, so it must be fast.
    #[inline(always)]
    pub fn must_wait(
        &self,
        appender: &Appender,
        throttle: &WriteThrottle,
        backup: &BackupWatch,
        slow: &SlowSlots,
    ) -> Option<AppendWait> {
        if throttle.is_on() && self.core.clock.now() < self.begun + CREDIT_WAIT {
            return Some(AppendWait::Credit);
        }
        // An overdue backup delays only new writes. It does not delay writes that a mounted file system has queued and
        // has already reported as successful.
        if backup.holds_commits() && (!self.content.uses_set_aside || backup.is_paused()) {
            return Some(AppendWait::Backup);
        }
        if slow.must_wait(appender.appended() + self.bytes, self.core.clock.now()) {
            return Some(AppendWait::SlowSlot);
        }
        self.core.overlay_is_full().then_some(AppendWait::Overlay)
    }

    /// Decides after a wait whether the append keeps waiting, proceeds or is refused.
    pub fn after_wait(&self, reason: AppendWait, backup: &BackupWatch) -> AppendVerdict {
        match reason {
            // An append waits at most `stall_max` for a checkpoint to empty the overlay, and then proceeds anyway.
            AppendWait::Overlay if self.is_late() => AppendVerdict::Go,
            AppendWait::Backup if self.is_late() => {
                let late = backup.late("run the backup, or disable it with `quorate backup stop`");
                AppendVerdict::Refuse(WriteError::Backup(late))
            }
            AppendWait::Pause if self.is_late() => {
                self.stalled("a rewind, a handover or a key change has taken more than")
            }
            _ => AppendVerdict::Wait(reason),
        }
    }

    /// After an attempt to append has failed, asks for the space that it lacked, and decides whether to try again.
    pub fn after_failure(
        &mut self,
        failure: AppendError,
        space_waits: &AtomicU64,
        supply: &impl SpaceSupply,
    ) -> AppendVerdict {
        match failure {
            AppendError::Wrong(error) => AppendVerdict::Refuse(error),
            AppendError::Again => AppendVerdict::Wait(AppendWait::Publication),
            AppendError::Paused => AppendVerdict::Wait(AppendWait::Pause),
            AppendError::RingFull => self.without_space(0, supply),
            AppendError::Full => self.at_log_limit(supply),
            AppendError::Space(end) => {
                if !std::mem::replace(&mut self.counted_wait, true) {
                    space_waits.fetch_add(1, Ordering::Relaxed);
                }
                self.not_allocated(end, supply)
            }
        }
    }

    fn at_log_limit(&mut self, supply: &impl SpaceSupply) -> AppendVerdict {
        self.request_space_once(supply);
        if supply.may_reclaim() {
            self.log_is_full = true;
            return self.without_space(1, supply);
        }
        // Try once more: the cleaner may have freed space and stopped since the last attempt.
        if std::mem::replace(&mut self.is_last_try, true) {
            return AppendVerdict::Refuse(supply.volume_full());
        }
        AppendVerdict::Go
    }

    fn not_allocated(&mut self, end: Lsn, supply: &impl SpaceSupply) -> AppendVerdict {
        if !supply.want_space(end, self.frees_space || self.content.uses_set_aside, self.content.reserve) {
            self.request_space_once(supply);
            if !supply.may_reclaim() && supply.mark_exhausted() {
                return AppendVerdict::Refuse(WriteError::OutOfSpace { needed: self.missing(end) });
            }
        }
        supply.commit_waits();
        // Report a shortage of at least one byte. The computed shortage can be zero, because other threads may have
        // appended past `end` meanwhile.
        self.without_space(self.missing(end).max(1), supply)
    }

    /// Decides for an append that lacks `needed` bytes of space. `needed` is 0 if only the ring is full.
    fn without_space(&self, needed: u64, supply: &impl SpaceSupply) -> AppendVerdict {
        if let Err(error) = supply.check_writable() {
            return AppendVerdict::Refuse(error);
        }
        if !self.is_late() {
            return AppendVerdict::Wait(if needed == 0 { AppendWait::Ring } else { AppendWait::Space });
        }
        if self.log_is_full {
            return AppendVerdict::Refuse(supply.volume_full());
        }
        // Missing or hung disks also fail to allocate space. So report `OutOfSpace` only if a disk is known to be full,
        // or if this append had to ask the cleaner for space.
        if needed > 0 && (self.requested_space || supply.has_full_disk()) {
            return AppendVerdict::Refuse(WriteError::OutOfSpace { needed });
        }
        self.stalled("fewer than four slots could be written for")
    }

    fn request_space_once(&mut self, supply: &impl SpaceSupply) {
        if !std::mem::replace(&mut self.requested_space, true) {
            supply.request_free_space();
        }
    }

    fn missing(&self, end: Lsn) -> u64 {
        end.0.saturating_sub(self.core.log_buffer.tail().0)
    }

    fn is_late(&self) -> bool {
        self.core.clock.now() >= self.deadline
    }

    /// Builds the error that refuses an append after a timeout. Its message is `why`, followed by the time that the
    /// append has waited.
    fn stalled(&self, why: &str) -> AppendVerdict {
        AppendVerdict::Refuse(WriteError::ReadOnly(format!("{why} {}", readable(self.core.options.stall_max)).into()))
    }
}
