//! Tells what a backup has, and checks it.

use crate::backup::archive::Archive;
use crate::backup::quick_check;
use crate::base::lsn::Lsn;
use crate::base::states::{Clock, Moment};
use crate::base::time::time_of;
use crate::config::placement::Placement;
use crate::engine::format::record::RecordKind;
use crate::engine::format::sealed;
use crate::engine::reader::open_without_parent;
use crate::engine::remote::home::Home;
use crate::engine::remote::log::{self, RemoteLog};
use crate::engine::remote::objects::Lineage;
use crate::engine::remote::objects::LogObjectName;
use crate::engine::remote::prune::NeededLog;
use crate::engine::remote::{ownership, terms};
use crate::engine::shipping::error::BackupError;
use crate::engine::shipping::gate::{self, Applicant, FoundBackup};
use crate::engine::shipping::home::Kinship;
use crate::engine::shipping::restore_test::Drilled;
use crate::engine::shipping::stored_states::{StoredState, each_commit};
use crate::engine::shipping::{BackupResult, comparison, restore_test, wall_seconds};
use crate::error::RemoteError;
use crate::volume::reader::Reader;
use crate::volume::view::View;
use std::time::SystemTime;

/// The contents of a backup. Without the key the times are those of entire log objects, to the second.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct ArchiveStatus {
    /// The instance of the volume that owns the backup.
    pub volume: uuid::Uuid,
    /// The newest term.
    pub term: u64,
    /// The first state of the log. Snapshots may be older.
    pub oldest: Moment,
    /// The last complete state.
    pub newest: Moment,
    /// Every state from this address on can be restored. It is above `oldest` if the backup has had a gap.
    pub unbroken_from: Lsn,
    /// All of its pages are encrypted.
    pub encrypted: bool,
    /// New pages are encrypted, but the backup or a branch has unencrypted ones from before the volume had a key. It is also
    /// true if damage hides the oldest pages.
    pub partly_encrypted: bool,
    /// The number of log objects.
    pub objects: u64,
    /// Their bytes.
    pub bytes: u64,
    /// The time of the last restore test that passed.
    pub proved: Option<SystemTime>,
    /// The terms of branches that were cut off, and can still be opened.
    pub branches: Vec<u64>,
    /// The hash of the audit trail's newest line at the last upload.
    pub audit: Option<[u8; 32]>,
}

/// The result of [`Archive::verify`].
#[derive(Clone, Copy, Debug, Default)]
#[non_exhaustive]
pub struct Checked {
    /// The number of log objects found.
    pub pieces: u64,
    /// The total size of the objects that were read in full.
    pub bytes: u64,
}

/// Verifies each record of the log object that contains `at`, and returns that object's end. The log objects up to
/// `until` are read ahead.
pub(super) fn check_log_object(log: &RemoteLog, at: Lsn, until: Lsn, checked: &mut Checked) -> BackupResult<Lsn> {
    let object = log.object_at(at, until)?;
    each_commit(log, &object, |_| ())?;
    checked.pieces += 1;
    checked.bytes += object.bytes.len() as u64;
    Ok(object.header.position.end)
}

/// Whether the oldest page in a log is unencrypted. No unencrypted page follows an encrypted one, so only the first
/// page is examined.
fn begins_plain(log: &RemoteLog) -> BackupResult<bool> {
    let mut at = Lsn::NONE;
    for range in NeededLog::at(log, log.lineage.horizon)?.ranges() {
        at = at.max(range.begin);
        while at < range.end.min(log.end()) {
            let object = log.object_at(at, Lsn::NONE)?;
            let mut is_plain = None;
            for group in &object.header.groups {
                log.verify(&object.header, group.at, &object.group(group), |record| {
                    is_plain = is_plain.or(match sealed::without_key(&record).fields.kind {
                        RecordKind::Image | RecordKind::Delta => Some(true),
                        RecordKind::Sealed => Some(false),
                        _ => None,
                    });
                })?;
                if let Some(is_plain) = is_plain {
                    return Ok(is_plain);
                }
            }
            at = object.header.position.end;
        }
    }
    Ok(false)
}

fn seconds(seconds: u64) -> SystemTime {
    time_of(seconds.saturating_mul(1_000_000))
}

impl Archive {
    pub(super) fn newest(&self) -> Moment {
        let state = &self.states.newest;
        let rough = Moment { lsn: state.lsn, time: seconds(state.object.position.stamp), clock: Clock::Steady };
        self.states.moment(state).unwrap_or(rough)
    }

    pub(super) fn oldest(&self) -> BackupResult<Moment> {
        let log = &self.states.log;
        let mut first = None;
        let (header, base) = StoredState::oldest(log)?;
        let object = log.object_at(header.name.from, Lsn::NONE)?;
        each_commit(log, &object, |record| {
            if first.is_none() && record.lsn >= base {
                first = Some(record.end());
            }
        })?;
        let exact = self.states.commits(&header).ok().and_then(|commits| Some(time_of(commits.first()?.1)));
        let lsn = first.unwrap_or(header.position.state);
        let time = exact.unwrap_or(seconds(header.position.stamp));
        Ok(Moment { lsn, time, clock: Clock::Steady })
    }

    /// Whether the log or a branch has an unencrypted page. Also true if damage makes it impossible to tell.
    fn may_have_plain(&self) -> BackupResult<bool> {
        let log = &self.states.log;
        let of_branch = |term| begins_plain(&RemoteLog::of(&log.calls, log::lineage_with_term(&log.calls, term)?)?);
        let branches = log.lineage.branches.iter().map(|(term, _)| of_branch(*term));
        match std::iter::once(begins_plain(log)).chain(branches).find(|found| !matches!(found, Ok(false))) {
            Some(Err(BackupError::Remote(e))) if e.is_damage() => Ok(true),
            found => found.unwrap_or(Ok(false)),
        }
    }

    /// Reports what the backup contains. It lists all objects, and needs no key.
    ///
    /// # Errors
    /// The errors of the bucket.
    pub fn status(&self) -> Result<ArchiveStatus, BackupError> {
        let log = &self.states.log;
        let newest = &self.states.newest;
        let mut objects = 0;
        let mut bytes = 0;
        let in_use = terms::in_use(&log.calls, log.unfinished.unwrap_or(log.lineage.term))?;
        terms::list(&log.calls, &in_use, "", |name, len| {
            if LogObjectName::parse(name).is_some() {
                objects += 1;
                bytes = len.saturating_add(bytes);
            }
            Ok(true)
        })?;
        let oldest = self.oldest()?;
        let proved = log::last_restore_test(&log.calls, wall_seconds())?;
        let floor = newest.object.position.floor;
        let floor = if floor > oldest.lsn { log.outline(floor)? } else { None };
        let has_key = newest.keyring().is_some();
        let partly_encrypted = has_key && self.may_have_plain()?;
        Ok(ArchiveStatus {
            volume: log.lineage.geometry.volume,
            term: log.lineage.term,
            oldest,
            newest: self.newest(),
            unbroken_from: floor.map_or(oldest.lsn, |floor| floor.end),
            encrypted: has_key && !partly_encrypted,
            partly_encrypted,
            objects,
            bytes,
            proved: (proved > 0).then(|| seconds(proved)),
            branches: log.lineage.branches.iter().map(|(term, _)| *term).collect(),
            audit: log.head.as_ref().map(|head| head.audit).filter(|hash| *hash != [0; 32]),
        })
    }

    /// Checks that this is the backup of `volume`, and not of a copy of its directories that has diverged. If the volume
    /// ships to this bucket, it must also own the backup and not be older, and the bucket must have everything recorded as
    /// shipped. Open the reader before the archive, since a backup may advance meanwhile. The forks are checked in the same way.
    ///
    /// # Errors
    /// [`BackupError::Mismatch`], and the errors of the bucket.
    pub fn check_volume(&self, volume: &Reader) -> Result<(), BackupError> {
        self.check_own_volume(volume)?;
        self.check_forks_of(volume)
    }

    fn check_own_volume(&self, volume: &Reader) -> BackupResult<()> {
        let log = &self.states.log;
        let health = volume.own_health();
        let bucket = log.calls.name();
        let geometry = volume.view().state().reads().pages.reader.geometry();
        if gate::admit(bucket.clone(), &Applicant::reader(geometry), Some(&FoundBackup::of(&log.lineage))).is_err() {
            return Err(BackupError::Mismatch(format!(
                "{bucket} holds the backup of another volume, {}; check the URL, mount the right disk, or put this \
                 volume's backup back",
                log.lineage.geometry.volume
            )));
        }
        // A standby may still have a backup note from when it was the primary.
        let is_standby = health.upstream.is_some_and(|upstream| upstream.follows);
        let is_own = log.lineage.geometry.volume == health.volume && !is_standby && log.unfinished.is_none();
        let history = volume.view().state().reads().pages.reader.history();
        let stored = &self.states.newest;
        if is_own && comparison::have_diverged((&history, volume.settled()), (&stored.history, stored.lsn)) {
            return Err(BackupError::Mismatch(format!(
                "{bucket} is the backup of another instance of this volume, which reached LSN {}, and the two have \
                 diverged; restore the backup, or, only if that instance is no longer in use, take over the backup \
                 with `backup run --adopt`: that instance then has no backup",
                stored.lsn
            )));
        }
        let Some(noted) = health.backup.filter(|noted| noted.bucket == bucket && !is_standby) else { return Ok(()) };
        // While an adoption has not caught up, `log` is the previous owner's lineage, so read the new one.
        let unfinished = log.unfinished.map(|term| log::lineage_with_term(&log.calls, term)).transpose()?;
        let Lineage { geometry, home, .. } = unfinished.as_ref().unwrap_or(&log.lineage);
        let owner = geometry.volume;
        let newest = log.head.as_ref().map_or(Lsn::NONE, |head| head.position.complete);
        if owner != health.volume {
            Err(BackupError::Mismatch(format!(
                "{bucket} is the backup of another instance of this volume, {owner}; if that instance has taken over, \
                 write there and run `quorate follow` here; only if it is no longer in use, take the backup back with \
                 `backup run --adopt`: that instance then has no backup"
            )))
        } else if volume.inner.azs().is_some_and(|azs| Home::of(&azs.paths).kinship(home) == Kinship::Copy) {
            Err(BackupError::Mismatch(RemoteError::Copied { bucket, original: home.name() }.to_string()))
        } else if newest < noted.shipped {
            Err(BackupError::Mismatch(format!(
                "{bucket} ends at LSN {newest}, but previously held this volume's backup up to LSN {}: it is an older \
                 copy; put the newer one back, or upload the missing log with `quorate backup run`",
                noted.shipped
            )))
        } else if stored.lsn > health.vcl
            && health.holder.is_none()
            && let Some(azs) = volume.inner.azs()
        {
            // A writer may have come since the reader was opened.
            let keyless = self.options.clone().keys(None).caretaker(true);
            let now = open_without_parent(&Placement::from(azs.paths.clone()), &keyless)?.health();
            let behind = RemoteError::Behind { bucket, shipped: stored.lsn, own: now.vcl };
            if stored.lsn > now.vcl && now.holder.is_none() {
                Err(BackupError::Mismatch(behind.to_string()))
            } else {
                Ok(())
            }
        } else {
            Ok(())
        }
    }

    /// Checks that every required log object and every ownership claim is present. With `all` it verifies each record, and
    /// otherwise each object's header and length, and the records of one object in a hundred. It needs no key, and includes
    /// the forks.
    ///
    /// # Errors
    /// [`RemoteError::Lost`] or [`Damaged`](RemoteError::Damaged) names the first bad
    /// object, and [`BackupError::ForkMissing`] a fork whose first upload has not finished.
    pub fn verify(&self, all: bool) -> Result<Checked, BackupError> {
        let checked = self.verify_objects(all)?;
        self.check_forks(None)?;
        Ok(checked)
    }

    /// Like [`Archive::verify`], but looks only for damage.
    #[doc(hidden)]
    pub fn verify_objects(&self, all: bool) -> Result<Checked, BackupError> {
        if let Some(damage) = self.damage() {
            return Err(damage.clone().into());
        }
        let log = &self.states.log;
        let mut checked = Checked::default();
        let mut at = Lsn::NONE;
        for range in NeededLog::at(log, StoredState::oldest(log)?.1)?.ranges() {
            at = at.max(range.begin);
            let end = range.end.min(log.end());
            while at < end {
                at = if all {
                    check_log_object(log, at, end, &mut checked)?
                } else {
                    quick_check::check(log, at, end, &mut checked)?
                };
            }
        }
        ownership::check_claims(&log.calls, log.lineage.term)?;
        log.clear_object_cache();
        self.each_fork(|_, fork| {
            let own = fork.verify_objects(all)?;
            checked.pieces += own.pieces;
            checked.bytes += own.bytes;
            Ok(())
        })?;
        Ok(checked)
    }

    /// Reconstructs a state from the bucket alone, reads up to 1,000 random pages of it, and records the success in the
    /// bucket. With `own` it uses that view's state, and compares the pages. Returns the number of pages. Each
    /// [`fork`](Archive::fork) has its own restore test.
    ///
    /// It also passes if the bucket is full or read-only, in which case nothing is recorded: see [`Archive::drill_report`].
    ///
    /// # Errors
    /// [`BackupError::Differs`], and the errors of [`Archive::view`].
    pub fn drill(&self, own: Option<&View>) -> Result<u64, BackupError> {
        Ok(self.drill_report(own)?.pages)
    }

    /// Like [`Archive::drill`], but also reports whether the result was recorded in the bucket.
    ///
    /// # Errors
    /// The errors of [`Archive::drill`].
    pub fn drill_report(&self, own: Option<&View>) -> Result<Drilled, BackupError> {
        let state = match own {
            Some(own)
                if own.lsn() > self.states.newest.lsn
                    && own.state().reads().pages.reader.has_log(self.states.log.end(), own.lsn()) =>
            {
                None
            }
            Some(own) => self.states.of_view(own.state())?,
            None => return restore_test::run(&self.states, &self.states.newest, None),
        };
        let gone =
            || BackupError::NotKept("the backup does not contain the view's state; let it catch up first".into());
        restore_test::run(&self.states, &state.ok_or_else(gone)?, own.map(View::state))
    }
}
