//! Joins an open volume to its backup, and records its opens in the audit trail.

use crate::base::lsn::Lsn;
use crate::config::options::Options;
use crate::engine::slot::placement::Azs;
use crate::engine::slot::side::backup_files;
use crate::engine::writer::lifecycle::open::OpenVolume;
use crate::error::{OpenError, RemoteError};
use crate::health::event::Action;
use crate::volume::Volume;
use std::sync::Arc;

impl Volume {
    /// Refuses a backup that would take plain pages off this machine.
    pub(crate) fn check_backup(options: &Options, is_sealed: bool) -> Result<(), OpenError> {
        match options.backup.as_ref().filter(|backup| !is_sealed && !backup.allows_plain()) {
            Some(backup) => Err(RemoteError::Plain { bucket: backup.bucket.name().into() }.into()),
            None => Ok(()),
        }
    }

    /// The volume that `open` opens, with its line in the audit trail.
    pub(super) fn opened_by(
        action: Action,
        options: &Options,
        open: impl FnOnce() -> Result<OpenVolume, OpenError>,
    ) -> Result<Volume, OpenError> {
        // An open with keys refuses a plain volume, and one without them an encrypted one.
        let opened = Volume::check_backup(options, options.keys.is_some() || options.caretaker).and_then(|()| open());
        let opened = opened.inspect_err(|e| {
            let action = if matches!(e, OpenError::Key(_)) { Action::KeyRefused } else { action };
            options.record(action, (0, Lsn::NONE), "", Some(e.to_string()), |event| options.deliver(event));
        })?;
        Ok(Volume::recorded(action, opened))
    }

    pub(super) fn recorded(action: Action, opened: OpenVolume) -> Volume {
        let w = &opened.writer;
        w.record(action, &w.geometry.volume.to_string(), None);
        w.key_store().ring().inspect(|ring| w.record(Action::KeyUsed, &ring.list.ids().join(" "), None));
        Volume::from(opened)
    }

    pub(crate) fn into_handle(self) -> Arc<OpenVolume> {
        self.handle
    }

    /// Ships a filler. A twin of this volume that was promoted as well is found there, before any commit.
    #[cfg(feature = "backup")]
    pub(crate) fn prove_ownership(&self) -> Result<(), crate::engine::shipping::error::BackupError> {
        let w = &self.handle.writer;
        let end = w.checkpointer.wait(w.history_deadline(), || Ok(w.appender.append_padding(0)))?;
        Ok(super::commit::Commit::new(w.clone(), end).wait_shipped(w.options.stall_max)?)
    }
}

/// Takes up the backup that the options ask for, or that another process runs.
pub(super) fn begin(volume: &OpenVolume) {
    let none = volume.is_temporary().then(Azs::none);
    let (w, Some(azs)) = (&volume.writer, volume.azs().or(none.as_ref())) else { return };
    // After a failure another AZ still has the note, and the next open or upload tries again.
    drop(backup_files::spread(azs));
    #[cfg(feature = "backup")]
    if let Some(backup) = w.options.backup.clone() {
        use crate::engine::shipping::{error::BackupError, forks::scheduler::ship_family, origin::OwnWriter};
        use crate::engine::slot::side::condition_files;
        use crate::health::condition::ConditionKind;
        use crate::health::panics;
        let note = crate::engine::format::backup_note::BackupNote::of(&backup, azs.backup.note.as_deref());
        w.backup.set(Some(note.clone()));
        w.backup.shipper_begins();
        let origin = OwnWriter { writer: w.clone(), azs: azs.clone() };
        let run = move || {
            let w = &origin.writer;
            // This backup goes on for one that has died. Where that cannot be written, the shipper fails at its note.
            drop(condition_files::set(&origin.azs, ConditionKind::BackupStopped, None));
            let result = panics::caught(|| ship_family(&origin, &backup, note, Default::default()));
            w.backup.shipper_ended(match result {
                Ok(Ok(_)) if !w.tickets.is_over() => Ok(()),
                Ok(Err(BackupError::Remote(e))) => Err(e),
                Ok(Err(e @ BackupError::Fork { .. })) => Err(w.backup.late(&e.to_string())),
                _ => Err(match w.tickets.ended() {
                    Some(why) => w.backup.late(&format!("this writer ships no more, because it has ended: {why}")),
                    None => w.backup.late("the backup has ended"),
                }),
            });
        };
        if let Err(e) = panics::spawn("quorate-backup", None, run) {
            w.backup.shipper_ended(Err(w.backup.late(&format!("its thread does not start: {e}"))));
            w.replication.report(crate::health::event::Event::BackupFailed);
        }
        return;
    }
    // A writer without a control socket would never hear that the backup has gone on.
    if let Some(note) = azs.backup.note.as_deref().cloned().filter(|_| w.options.door) {
        w.backup.set(Some(crate::engine::format::backup_note::BackupNote { is_paused: false, ..note }));
    }
}
