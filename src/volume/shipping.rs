//! Connects an open volume to its backup, and records its opens in the audit trail.

use crate::base::lsn::Lsn;
use crate::config::backup::Backup;
use crate::config::options::Options;
use crate::config::placement::Placement;
#[cfg(feature = "backup")]
use crate::engine::shipping::{commit_mode, own_writer};
use crate::engine::slot::fork_removal;
use crate::engine::slot::placement::Azs;
use crate::engine::slot::placement::az_paths;
use crate::engine::slot::side::stored_backup;
use crate::engine::writer::lifecycle::locking::OpenMode;
use crate::engine::writer::lifecycle::open::OpenVolume;
use crate::engine::writer::lifecycle::open::existing_backup;
use crate::error::{ErrorKind, OpenError, RemoteError};
use crate::health::event::Action;
use crate::volume::Volume;
use crate::volume::reader::Reader;
use crate::volume::view::View;
#[cfg(feature = "backup")]
use std::sync::Arc;

impl Volume {
    /// Refuses a backup that would ship unencrypted pages, unless the backup allows that.
    pub(crate) fn check_backup(options: &Options, is_sealed: bool) -> Result<(), OpenError> {
        if let Some(backup) = &options.backup
            && !is_sealed
            && !backup.allows_plain()
        {
            return Err(RemoteError::Plain { bucket: backup.bucket.name().into() }.into());
        }
        Ok(())
    }

    /// Makes a primary with synchronous commit offer its role to a ready standby when it closes. Has no effect if a
    /// failover candidate is waiting on this machine.
    #[doc(hidden)]
    #[cfg(feature = "backup")]
    pub fn offer_role_at_close(&self) {
        if self.is_here() && !self.own_health().members.iter().any(|member| member.can_take_over()) {
            self.handle.writer.backup.mode().succession(|succession| succession.offers_at_close = true);
        }
    }

    /// While `keeps_role` is set, a primary does not offer its role to a standby just because its database server is
    /// down (the condition `server_down`). Set it when no other site could start a server any sooner.
    #[doc(hidden)]
    #[cfg(feature = "backup")]
    pub fn keep_role_while_server_is_down(&self, keeps_role: bool) {
        if self.is_here() {
            self.handle.writer.backup.mode().succession(|succession| succession.waits_for_server = keeps_role);
        }
    }

    /// Calls `open`, applies the commit mode in the options, and records the outcome in the audit trail.
    pub(super) fn opened_by(
        action: Action,
        options: &Options,
        open: impl FnOnce() -> Result<OpenVolume, OpenError> + Send,
    ) -> Result<Volume, OpenError> {
        // The options show whether the volume is encrypted: an open with keys refuses a plain volume, and an open
        // without keys refuses an encrypted one.
        let checked_open = || {
            Volume::check_backup(options, options.keys.is_some() || options.caretaker)?;
            finish_open(open()?)
        };
        let opened =
            crate::os::stack::with_room(checked_open).map_err(OpenError::no_thread).flatten().inspect_err(|e| {
                let action = if matches!(e, OpenError::Key(_)) { Action::KeyRefused } else { action };
                options.record(action, (0, Lsn::NONE), "", Some(e.to_string()), |event| options.deliver(event));
            })?;
        Ok(Volume::recorded(action, opened))
    }

    pub(super) fn recorded(action: Action, opened: OpenVolume) -> Volume {
        let w = &opened.writer;
        w.record(action, &w.geometry.volume.to_string(), None);
        if let Some(ring) = w.key_store().ring() {
            w.record(Action::KeyUsed, &ring.list.ids().join(" "), None);
        }
        Volume::from(opened)
    }

    #[cfg(feature = "backup")]
    pub(crate) fn into_handle(self) -> Arc<OpenVolume> {
        self.handle
    }

    /// Appends an empty record and waits until it is in the bucket. If a copy of this volume on another machine was
    /// promoted too, this detects the conflict before any commit is made.
    #[cfg(feature = "backup")]
    pub(crate) fn prove_ownership(&self) -> Result<(), crate::engine::shipping::error::BackupError> {
        let w = &self.handle.writer;
        let end = w.checkpointer.wait(w.history_deadline(), || Ok(w.appender.append_padding(0)))?;
        Ok(super::commit::PageCommit::new(w.clone(), end).wait_shipped(w.options.stall_max)?)
    }
}

impl Reader {
    /// Fails if the bucket of `backup` may hold another volume's backup, so that this volume must not start empty.
    #[doc(hidden)]
    pub fn check_may_start_empty(&self, backup: &Backup) -> Result<(), OpenError> {
        existing_backup::check_none(Some(backup), Some(self.inner.geometry().log))
    }
}

/// Fails if an empty volume would start its first backup in a bucket that may already hold a backup. Creating a volume
/// makes the same check. `is_empty` decides whether the volume is empty.
pub(crate) fn check_first_backup(
    at: &Placement,
    options: &Options,
    is_empty: fn(View) -> bool,
) -> Result<(), OpenError> {
    let Some(backup) = options.backup.as_ref().filter(|backup| !backup.start_empty) else { return Ok(()) };
    if stored_backup::read_note(&az_paths(at)?).is_some() {
        return Ok(());
    }
    let quiet = Options { backup: None, on_event: None, caretaker: false, ..options.clone() };
    let open = || Volume::open_read_only(at.clone(), &quiet);
    let reader = match open() {
        Ok(reader) => reader,
        // Skip the check in two cases. If the volume does not exist yet, creating it will check the bucket. If the
        // bucket holds no backup, nothing can be harmed.
        Err(e) if e.kind() == ErrorKind::NotFound => return Ok(()),
        Err(_) if existing_backup::check_none(Some(backup), None).is_ok() => return Ok(()),
        // The bucket may hold a backup, so try once more to open the volume. Another process may just have created the
        // volume, and started that very backup.
        Err(_) => open()?,
    };
    let is_standby = reader.own_health().upstream.is_some();
    if reader.is_fork() || is_standby || !is_empty(reader.view()) {
        return Ok(());
    }
    reader.check_may_start_empty(backup)
}

/// Opens a volume for writing, with support for synchronous commit.
pub(crate) fn open(at: &Placement, options: &Options, mode: OpenMode<'_>) -> Result<OpenVolume, OpenError> {
    #[cfg(feature = "backup")]
    let mode = OpenMode { synchronous: mode.synchronous.or(Some(commit_mode::USUAL)), ..mode };
    let opened = OpenVolume::open_as(at, options, mode)?;
    if !mode.is_clone {
        opened.check_first_use()?;
    }
    Ok(opened)
}

/// Like `open`, but also applies the commit mode in the options.
pub(crate) fn open_in_mode(at: &Placement, options: &Options, mode: OpenMode<'_>) -> Result<OpenVolume, OpenError> {
    finish_open(open(at, options, mode)?)
}

/// Sets aside the forks of an overwritten history, and applies the commit mode in the options.
fn finish_open(opened: OpenVolume) -> Result<OpenVolume, OpenError> {
    let w = &opened.writer;
    // Without the key it is unknown which forks are pinned.
    if let Some(azs) = opened.azs().filter(|_| opened.was_overwritten && w.key_store().check_key().is_ok()) {
        let pinned = Vec::from_iter(w.timeline.retention().named_forks());
        fork_removal::set_later_aside(azs, &pinned)?;
    }
    set_commit_mode(&opened)?;
    Ok(opened)
}

/// Switches the volume to the commit mode in its options, if they specify one.
#[cfg_attr(not(feature = "backup"), allow(unused_variables, reason = "no options can name one"))]
pub(crate) fn set_commit_mode(volume: &OpenVolume) -> Result<(), OpenError> {
    #[cfg(feature = "backup")]
    if let Some(backup) = &volume.writer.options.backup
        && backup.mode.is_some_and(|wanted| wanted != volume.writer.backup.mode().lease())
    {
        let result = commit_mode::set(volume, backup);
        // Ignore bucket errors if synchronous commit was switched off by force. Otherwise a program that always asks
        // for synchronous commit could not run until the bucket is back.
        let is_forced = volume.writer.replicator().copies().commit_setting().is_forced;
        return match result {
            Err(OpenError::Backup(_)) if is_forced => Ok(()),
            result => result,
        };
    }
    Ok(())
}

/// Starts the backup in the options, or else resumes tracking a backup that another process runs.
pub(super) fn begin(volume: &OpenVolume) {
    let none = volume.is_temporary().then(Azs::none);
    let w = &volume.writer;
    let Some(azs) = volume.azs().or(none.as_ref()) else { return };
    #[cfg(feature = "backup")]
    if w.backup.shipper_result().is_some() {
        return;
    } else if let Some(backup) = w.options.backup.clone() {
        own_writer::start(volume, backup);
        // A failover does not wait for a bucket to which the volume has already shipped.
        if w.options.tier.is_none() || w.backup.note().is_none_or(|note| note.term == 0) {
            w.backup.await_verdict();
        }
        return;
    }
    // Track a backup that another process runs only if this writer has a control socket. Without one, the writer would
    // never learn of that backup's progress.
    if let Some(note) = azs.backup.note.as_deref().cloned()
        && w.options.door
    {
        w.backup.set(Some(crate::engine::format::backup_note::BackupNote { is_paused: false, ..note }));
    }
}
