//! Ships one fork by joining it as a member. This does not mark the fork as in use, so it can be removed or reset
//! meanwhile.

use super::DEPTH_MAX;
use super::place::VolumeDirs;
use super::scheduler::FamilyBackup;
use crate::base::lsn::Lsn;
use crate::base::time::{micros_of, wall_now};
use crate::config::backup::Backup;
use crate::config::options::Options;
use crate::engine::format::backup_note::BackupNote;
use crate::engine::member::Membership;
use crate::engine::remote::calls::Calls;
use crate::engine::remote::log::{self, RemoteLog};
use crate::engine::shipping::BackupResult;
use crate::engine::shipping::error::BackupError;
use crate::engine::shipping::origin::{JoinedOrigin, MEMBER_CACHE, Origin, ShipperOrder, tell_writer};
use crate::engine::shipping::shipper::Shipper;
use crate::engine::slot::lock_files;
use crate::engine::slot::side::stored_backup;
use crate::engine::writer::lifecycle::open::OpenVolume;
use crate::error::{OpenError, RemoteError};
use crate::health::event::Event;
use std::cell::OnceCell;
use std::sync::Arc;
use uuid::Uuid;

/// A value that changes whenever a fork gets new log.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct ForkActivity {
    claim: u64,
    /// The end of the running writer's commits, if the fork has a writer.
    end: Option<Lsn>,
}

impl ForkActivity {
    /// Reads a fork's activity. `None` if it cannot be determined.
    pub fn of(place: &VolumeDirs, id: Uuid, options: &Options) -> Option<ForkActivity> {
        // Read the highest claim before the lock file. A writer takes its lock before its claim, so no writer can come
        // and go unnoticed.
        let claim = place.highest_claim()?;
        let azs = place.azs(options).ok()?;
        if lock_files::holder(&azs).0.is_none() {
            return Some(ForkActivity { claim, end: None });
        }
        let _locks = place.hold(id).ok()??;
        let note = BackupNote { wants_checkpoint: false, ..azs.backup.note.as_deref()?.clone() };
        Some(ForkActivity { claim, end: tell_writer(&azs, Some(&note)).ok()? })
    }
}

pub struct ForkUpload {
    pub family: Arc<FamilyBackup>,
    pub id: Uuid,
    pub place: VolumeDirs,
    /// True if the parent volume's lineage in the bucket does not list this fork's backup as restorable yet.
    pub is_pending: bool,
}

impl ForkUpload {
    /// Ships the fork until `order` says to stop. Returns the epoch and log end up to which everything is shipped, if
    /// known.
    pub fn run(&self, order: &dyn Fn() -> ShipperOrder) -> BackupResult<Option<ForkActivity>> {
        self.place.named(|| {
            self.place.finish_reset(self.id, &self.family.options)?;
            let is_here = self.place.hold(self.id)?.is_some();
            let shipped = if is_here && !self.was_skipped()? { self.ship(order) } else { Ok(None) };
            let Some(_locks) = self.place.hold(self.id)? else {
                self.family.forget(self.id);
                return Ok(None);
            };
            // Ignore a failure to record the error in the backup note: the fork still reports failing disks or a late
            // backup.
            shipped.inspect_err(|e| drop(self.note_failure(e)))
        })
    }

    /// Whether this fork was left out when its root volume was promoted. The fork's backup may then have newer commits
    /// than the local fork, so the local fork must not take over that backup.
    fn was_skipped(&self) -> BackupResult<bool> {
        let own = self.place.superblock();
        let backup = self.backup();
        let upstream = own.as_ref().and_then(|own| own.upstream.clone()).filter(|upstream| upstream.follows);
        let fence = self.place.azs(&self.family.options).ok().and_then(|azs| azs.backup.fence);
        let former_bucket = match (&upstream, &fence) {
            // The forks of a standby are standbys too, and are backed up with it.
            (Some(_), _) if self.is_parent_standby() => return Ok(false),
            (Some(upstream), _) => &upstream.url,
            // A switchover has fenced the whole family, which can still repair its backups.
            (None, Some(_)) if self.is_root_fenced() => return Ok(false),
            (None, Some(fence)) if !fence.is_paused && !backup.adopt => &fence.bucket,
            (None, _) => return Ok(false),
        };
        // The fork can be backed up to another bucket, where no other site has written its backup.
        if former_bucket != backup.bucket.name() {
            let owner = log::newest_lineage(&Calls(backup.bucket))?.map(|lineage| lineage.geometry.volume);
            if backup.adopt || owner.is_none() || owner == own.map(|own| own.geometry.volume) {
                return Ok(false);
            }
        }
        Ok(upstream.is_some() || self.owns_root()?)
    }

    fn is_root_fenced(&self) -> bool {
        self.family.place.azs(&self.family.options).is_ok_and(|azs| azs.backup.fence.is_some())
    }

    fn is_parent_standby(&self) -> bool {
        self.place.parent().and_then(|parent| parent.superblock()).is_some_and(|parent| parent.is_standby())
    }

    fn options(&self) -> Options {
        let root = self.family.options.clone();
        let keys = self.family.keys.user_keys.lock().clone();
        let options = Options { keys, tier: None, window: None, cold: None, door: true, ..root.of_fork() };
        // Forward only these events of the fork, because others would be mistaken for events of the root volume. The
        // fork's conditions report everything else.
        options.cache_bytes(MEMBER_CACHE).on_event(move |event| {
            if matches!(event, Event::BackupFailed | Event::BackupNotDeleted) {
                root.deliver(*event);
            }
        })
    }

    fn backup(&self) -> Backup {
        let root = self.family.backup();
        Backup { bucket: root.bucket.of_fork(self.id), ..root }
    }

    fn ship(&self, order: &dyn Fn() -> ShipperOrder) -> BackupResult<Option<ForkActivity>> {
        if self.place.name.split('/').count() > DEPTH_MAX {
            return Err(BackupError::too_deep());
        }
        let options = self.options();
        let azs = self.place.azs(&options)?;
        let member = Membership::join_without_parent(self.place.placement(), &options, &self.family.keys)?;
        let activity = OnceCell::new();
        let order = || {
            let order = order();
            if order == ShipperOrder::Finish {
                activity.get_or_init(|| ForkActivity::of(&self.place, self.id, &options));
            }
            order
        };
        let origin = JoinedOrigin::new(&member, azs, &order, Some(&self.place));
        let shipped = origin.ship_settled(self.family.lsn_min.get(&self.id).copied().unwrap_or_default(), || {
            let geometry = origin.reader().geometry();
            if geometry.log != self.id {
                return Ok(Lsn::NONE);
            }
            self.give_first_state(&origin)?;
            let backup = self.plan(geometry.volume)?;
            let note = BackupNote::of(&backup, origin.azs().backup.note.as_deref());
            Shipper::new(&origin, &backup, note, &self.family).run()
        });
        member.leave()?;
        shipped.map(|_| activity.get().copied().flatten())
    }

    /// Appends a first state to a fork that has no log at all, as release 0.3.0 created them.
    fn give_first_state(&self, origin: &dyn Origin) -> BackupResult<()> {
        if origin.reader().has_log(Lsn::NONE, origin.durable()?) || origin.azs().backup.fence.is_some() {
            return Ok(());
        }
        let options = Options { door: false, ..self.options() };
        let fork = match OpenVolume::open(&self.place.placement(), &options, false) {
            // Another process has the fork open for writing, so its first state cannot be appended here. The fork is
            // shipped after its first commit, or by the next backup run.
            Err(OpenError::Locked { .. } | OpenError::Outbid { .. }) => return Ok(()),
            fork => fork?,
        };
        fork.append_first_state()?;
        Ok(fork.close(options.stall_max)?)
    }

    /// The backup settings for uploading a fork. A volume that owns the backup of the root volume also takes over the
    /// backups of its forks. If that takeover is interrupted, any later backup run therefore finishes it.
    fn plan(&self, volume: Uuid) -> BackupResult<Backup> {
        let backup = self.backup();
        let is_first = !self.family.has_state(self.id);
        let owner = match RemoteLog::open(&Calls(backup.bucket.clone())) {
            Err(e) if e.is_damage() || matches!(e, RemoteError::NoBackup { .. }) => None,
            log => Some(log?.lineage.geometry.volume),
        };
        let anew = is_first && (backup.anew || self.is_pending && owner.is_none());
        let wants_to_adopt = owner.map_or(anew, |owner| owner != volume) || is_first && backup.adopt;
        Ok(Backup { anew, adopt: wants_to_adopt && self.owns_root()?, ..backup })
    }

    /// Whether this volume owns the root's backup. Call this after reading the fork's lineage, because a promotion
    /// claims the root before its forks.
    fn owns_root(&self) -> BackupResult<bool> {
        let lineage = log::newest_lineage(&Calls(self.family.backup().bucket))?;
        Ok(lineage.is_some_and(|lineage| lineage.geometry.volume == self.family.root.volume))
    }

    /// Records an error in the fork's backup note, so that it appears in the fork's conditions.
    fn note_failure(&self, error: &BackupError) -> BackupResult<()> {
        if matches!(error.of_bucket(), Some(RemoteError::Fenced { .. } | RemoteError::Outbid { .. })) {
            return Ok(());
        }
        let azs = self.place.azs(&self.family.options)?;
        let last = azs.backup.note.as_deref();
        if last.is_none_or(|last| last.error.is_none()) {
            self.family.options.deliver(Event::BackupFailed);
        }
        let mut note = BackupNote::of(&self.backup(), last);
        note.error = Some(error.to_string().into());
        // Retain no log for a backup that refuses it, so that a reseal can free the unencrypted pages.
        if matches!(error.of_bucket(), Some(RemoteError::Plain { .. })) {
            note.hold = 0;
        }
        note.written_us = micros_of(wall_now()).max(note.written_us + 1);
        stored_backup::write(&azs, &note)?;
        // If the writer cannot be notified, readers still find the backup note in the files.
        drop(tell_writer(&azs, Some(&note)));
        Ok(())
    }
}
