//! Two kinds of writers close a volume when another process wants to write. The first is the SQLite extension, which
//! keeps the volume open between transactions. The second is a writer that has opened a closed fork only to repair it.

use super::REQUEST_WAIT_MAX;
use crate::base::clock;
use crate::config::options::Options;
use crate::config::placement::Placement;
use crate::engine::control;
use crate::engine::control::control_socket;
use crate::engine::control::request::Request;
use crate::engine::disk::short_timeout::with_short_timeout;
use crate::engine::slot::lock_files;
use crate::engine::slot::lock_holder::LockText;
use crate::engine::slot::placement::{Azs, each_az};
use crate::engine::writer::lifecycle::locking::OpenMode;
use crate::engine::writer::lifecycle::open::OpenVolume;
use crate::error::{CloseError, OpenError};
use crate::health::Holder;
use crate::os::process::is_stopped;
use crate::volume::forks::repair;
use crate::volume::{Volume, shipping};
use std::path::PathBuf;
use std::time::Duration;

/// The address of the SQLite extension's writer, which closes the volume on request unless a transaction is using it.
pub(crate) const LETS_GO: &str = "the SQLite extension";
/// The `Options::address` of a writer that has opened a fork only to repair it.
pub(crate) const FORK_REPAIR: &str = "the repair by its parent";
/// How long a writer that closes the volume on request may take to do so.
const LET_GO_MAX: Duration = Duration::from_secs(5);

/// The result of [`ask_to_let_go`].
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum LetGo {
    /// No process has the volume open for writing, as far as is known.
    Free,
    /// The writer has not closed the volume: its process is using the volume, is stopped, or has left the volume's lock
    /// to a child process.
    Stays,
    OtherProgram,
}

fn lets_go(lock: &LockText) -> bool {
    [LETS_GO, FORK_REPAIR].contains(&&*lock.address)
}

/// The epoch and the contents of the held lock file with the highest epoch, and an AZ that has that file.
fn highest_lock(azs: &Azs) -> Option<(u64, Option<LockText>, PathBuf)> {
    let read = |az: &std::path::Path| lock_files::highest_in(az).map(|(epoch, text)| (epoch, text, az.to_path_buf()));
    let found = with_short_timeout(|| each_az(azs.present(), read)).0.into_iter().flatten().flatten();
    found.max_by_key(|(epoch, text, _)| (*epoch, text.is_some()))
}

/// Asks the current writer to close the volume, if that writer is the SQLite extension or is only repairing a fork. If
/// `is_patient`, also waits for a running transaction to end.
pub(crate) fn ask_to_let_go(at: &Placement, options: &Options, is_patient: bool) -> LetGo {
    let Ok(azs) = with_short_timeout(|| Azs::open(at, options.allow_volatile, options.allow_remote)) else {
        return LetGo::Free;
    };
    let begun = clock::now();
    let timeout = if is_patient { LET_GO_MAX } else { REQUEST_WAIT_MAX / 2 };
    loop {
        let Some((epoch, text, az)) = highest_lock(&azs) else { return LetGo::Free };
        match text {
            Some(text) if !lets_go(&text) => return LetGo::OtherProgram,
            None if clock::since(begun) >= REQUEST_WAIT_MAX => return LetGo::OtherProgram,
            None => (),
            Some(_) => {
                let Some(holder) = with_short_timeout(|| lock_files::holder(&azs)).0 else { return LetGo::Free };
                if holder.inherited || is_stopped(holder.pid) || clock::since(begun) >= timeout {
                    return LetGo::Stays;
                }
                // A process that does not answer is opening the volume, closing it, or exiting.
                match control::ask(&az, epoch, &Request::LetGo { only_if_idle: false }, REQUEST_WAIT_MAX) {
                    Ok(Err(_)) if clock::since(begun) >= REQUEST_WAIT_MAX => return LetGo::OtherProgram,
                    Ok(Ok(false)) if clock::since(begun) >= REQUEST_WAIT_MAX / if is_patient { 1 } else { 10 } => {
                        return LetGo::Stays;
                    }
                    Ok(Ok(true)) if !control_socket::is_in(&az, epoch) && lock_files::highest_in(&az).is_none() => {
                        return LetGo::Free;
                    }
                    _ => (),
                }
            }
        }
        clock::sleep(Duration::from_millis(2));
    }
}

/// Closes the volume at another process's request, if this writer is the SQLite extension or is only repairing a fork.
pub(super) fn let_go(volume: Volume, only_if_idle: bool) -> bool {
    if volume.handle.writer.options.address == FORK_REPAIR {
        // A writer that only repairs a fork has no commits to lose, and even a failed close releases its locks.
        return !matches!(volume.handle.close(repair::CLOSE_MAX), Err(CloseError::Closed));
    }
    let epoch = volume.handle.writer.epoch;
    let handler = volume.handle.writer.options.on_let_go;
    // Drop this `Volume` handle before calling the handler that closes the volume, because the handle would keep the
    // volume open.
    drop(volume);
    handler.is_some_and(|let_go| let_go(epoch, only_if_idle))
}

/// Opens the volume for writing. If the current writer is the SQLite extension or is only repairing a fork, asks that
/// writer to close the volume.
pub(crate) fn open_after_asking(at: &Placement, options: &Options) -> Result<OpenVolume, OpenError> {
    Volume::settle_reset(at, options)?;
    let begun = clock::now();
    loop {
        match shipping::open(at, options, OpenMode::default()) {
            Err(OpenError::Locked { .. })
                if clock::since(begun) < LET_GO_MAX && ask_to_let_go(at, options, true) == LetGo::Free => {}
            result => return result,
        }
    }
}

impl Volume {
    /// Asks the current writer to close the volume, and waits. Only two writers are asked: an idle SQLite extension,
    /// and a parent that is repairing its fork.
    #[doc(hidden)]
    pub fn end_lingering(at: &Placement, options: &Options) {
        let Ok(azs) = with_short_timeout(|| Azs::open(at, options.allow_volatile, options.allow_remote)) else {
            return;
        };
        let Some((epoch, Some(text), _)) = highest_lock(&azs) else { return };
        let works = |holder: Holder| holder.epoch == epoch && !holder.inherited && !is_stopped(holder.pid);
        let with_socket = || azs.present().into_iter().flatten().find(|az| control_socket::is_in(az, epoch));
        let begun = clock::now();
        // A process without a control socket is usually opening or closing the volume, so wait for it. But the SQLite
        // extension may never open a socket.
        let is_repair = text.address == FORK_REPAIR;
        let mut timeout = if is_repair { LET_GO_MAX } else { REQUEST_WAIT_MAX };
        while lets_go(&text)
            && clock::since(begun) < timeout
            && with_short_timeout(|| lock_files::holder(&azs)).0.is_some_and(works)
        {
            if let Some(az) = with_socket() {
                let answer = control::ask::<bool>(az, epoch, &Request::LetGo { only_if_idle: true }, REQUEST_WAIT_MAX);
                if !is_repair && (answer.is_ok() || control_socket::is_in(az, epoch)) {
                    return;
                }
                timeout = LET_GO_MAX;
            }
            clock::sleep(Duration::from_millis(2));
        }
    }
}

#[cfg(feature = "sqlite")]
impl Volume {
    /// Like [`Volume::open`], but never asks another process to close the volume.
    pub(crate) fn open_unless_held(at: &Placement, options: &Options) -> Result<Volume, OpenError> {
        Volume::settle_reset(at, options)?;
        Volume::opened_by(crate::health::event::Action::Opened, options, || {
            shipping::open(at, options, OpenMode::default())
        })
    }

    /// A name that distinguishes this writer from those of other epochs and volumes.
    pub(crate) fn writer_name(&self) -> String {
        format!("{} {}", self.handle.writer.geometry.volume, self.epoch())
    }

    pub(crate) fn epoch(&self) -> u64 {
        self.handle.writer.epoch
    }

    /// False once the volume accepts no more writes, or another process has taken over.
    pub(crate) fn is_still_writer(&self) -> bool {
        self.notice_successor();
        self.takes_writes()
    }

    /// Releases the locks of a volume that has stopped writing. Its views can still be read.
    pub(crate) fn retire(&self) {
        self.handle.retire();
    }

    /// Closes the volume, and leaves unused pages to the next writer.
    pub(crate) fn close_for_successor(&self) -> Result<(), CloseError> {
        self.handle.writer.cleaner.set_free_step(None);
        self.handle.close(REQUEST_WAIT_MAX)
    }

    /// Sets what the writer does when it loses a slot: it stops the volume if `ends` is true, and otherwise recreates
    /// the slot.
    pub(crate) fn end_at_a_loss(&self, ends: bool) {
        self.handle.writer.replicator().ends_on_slot_loss = ends;
    }

    /// The redo point of the last rewind.
    pub(crate) fn rewound_at(&self) -> crate::base::lsn::Lsn {
        self.handle.writer.timeline.retention().last_rewind()
    }
}
