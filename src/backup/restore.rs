//! Makes a new volume from a state in a bucket. It is marked as unfinished until it no longer needs the bucket, unless
//! it is to start early.

use crate::backup::archive::{Archive, StateSource};
use crate::base::clock;
use crate::base::lsn::{EpochNumber, Lsn};
use crate::base::states::Moment;
use crate::bucket::Bucket;
use crate::config::options::Options;
use crate::config::placement::{FORKS, Placement};
use crate::engine::checkpoint::fork_pin::is_left_out;
use crate::engine::checkpoint::retention::Pin;
use crate::engine::format::superblock::Geometry;
use crate::engine::page::fork_base::ForkBase;
use crate::engine::quorum::epochs::reach;
use crate::engine::remote::fork_list::ForkState;
use crate::engine::seal::keyring::KeyList;
use crate::engine::shipping::BackupResult;
use crate::engine::shipping::error::{BackupError, FIRST_UPLOAD};
use crate::engine::shipping::forks::identity_of_copy;
use crate::engine::shipping::forks::place::VolumeDirs;
use crate::engine::shipping::mirror::{Mirror, MirrorTarget};
use crate::engine::slot::fork_places;
use crate::engine::slot::left_over::{self, LeftOver};
use crate::engine::slot::lock_files;
use crate::engine::slot::placement::Azs;
use crate::engine::slot::workers::start;
use crate::engine::writer::lifecycle::locking::{BY_FORCE, OpenMode};
use crate::engine::writer::lifecycle::open::{OpenVolume, new_directories, new_id};
use crate::engine::writer::past::retention_change::RetentionChange;
use crate::error::{ErrorKind, HistoryError, OpenError, RemoteError};
use crate::health::event::Action;
use crate::health::{RepairHealth, Upstream};
use crate::volume::Volume;
use crate::volume::history::Point;
use std::sync::Arc;
use std::time::{Duration, SystemTime};
use uuid::Uuid;

/// How often a restore looks whether repair has confirmed its copies.
const REPAIR_POLL: Duration = Duration::from_millis(50);

/// The result of [`Archive::restore_report`].
#[derive(Debug)]
#[non_exhaustive]
pub struct Restored {
    /// The new volume.
    pub volume: Volume,
    /// Its named forks, with the states they were restored to. The fork of a fork is `PARENT/NAME`.
    pub forks: Vec<(String, Moment)>,
    /// The forks that were not restored, each with the reason.
    pub forks_left_out: Vec<(String, String)>,
    /// Whether a fork is missing although it was created with a backup. Only [`Options::rescue`] allows that.
    pub lacks_forks: bool,
}

type ShowDownload<'a> = &'a mut dyn FnMut(&RepairHealth);

/// A restore of forks: the time of their states unless those are the newest, and the results so far.
#[derive(Default)]
struct ForksRestore {
    time: Option<SystemTime>,
    restored: Vec<(String, Moment)>,
    left_out: Vec<(String, String)>,
    lacks_forks: bool,
}

impl Archive {
    /// Makes [`Archive::restore`] return as soon as it has one checkpoint's log, regardless of the volume's size.
    ///
    /// The rest is read from the bucket when it is needed, and repair fetches it in the background: see
    /// [`Volume::wait_repaired`] and [`Health::upstream`](crate::Health::upstream). Later opens resume the download. **The
    /// volume loses data if the backup's retention deletes the state first**, so its health is critical until then.
    #[must_use]
    pub fn start_early(self, starts_early: bool) -> Archive {
        Archive { starts_early, ..self }
    }

    /// Creates a volume with a state of the backup in empty directories, and opens it. When this returns, the volume no
    /// longer needs the bucket. See [`Archive::start_early`] for a volume that is usable sooner.
    ///
    /// The new volume has its own identity, and the snapshots that the state had. It is encrypted if the options have keys.
    /// It keeps cold log as the original did, unless [`Options::cold`] says otherwise.
    ///
    /// The named forks of that state are restored too, as they were at that time, except those without a backup. A fork that
    /// the backup lacks, whose backup is damaged, or for which the time is ambiguous, is an error. To restore the rest,
    /// open the archive with [`Options::rescue`].
    ///
    /// # Errors
    /// The errors of [`Archive::find`] and [`Volume::create`]. After an error or a kill the directories may hold an
    /// unfinished volume, which every open refuses. Restoring to them again starts over.
    pub fn restore(&self, at: Option<Point>, to: impl Into<Placement>) -> Result<Volume, BackupError> {
        Ok(self.restore_report(at, to)?.volume)
    }

    /// Like [`Archive::restore`], but also reports the forks.
    ///
    /// # Errors
    /// The errors of [`Archive::restore`].
    pub fn restore_report(&self, at: Option<Point>, to: impl Into<Placement>) -> Result<Restored, BackupError> {
        self.restore_showing(at, to.into(), &mut |_| ())
    }

    /// Like [`Archive::restore_report`], and tells `show` how far the download of the volume has come. For the command.
    #[doc(hidden)]
    pub fn restore_showing(
        &self,
        at: Option<Point>,
        to: Placement,
        show: ShowDownload<'_>,
    ) -> Result<Restored, BackupError> {
        Volume::in_new_directory(&to, || self.restore_to(at, &to, show))
    }

    fn restore_to(&self, at: Option<Point>, to: &Placement, show: ShowDownload<'_>) -> BackupResult<Restored> {
        self.states.log.check_is_root()?;
        if at.is_none() && !self.is_rescue && !self.states.log.lineage.forks.is_empty() {
            // Refuse before the download where that is possible.
            self.check_forks(None)?;
        }
        let opened = self.open_unfinished(self.locate_state(at.clone())?, to, new_id()?, None, show)?;
        let w = &opened.writer;
        let mut forks = ForksRestore::default();
        let has_forks = w.timeline.retention().named_forks().next().is_some();
        if has_forks && let Some(azs) = opened.azs() {
            forks.time = at.map(|point| self.time_of(point)).transpose()?;
            self.restore_forks(&opened, &VolumeDirs::root(azs), &mut forks)?;
        }
        w.finish_clone()?;
        crate::volume::shipping::set_commit_mode(&opened)?;
        w.record(Action::Restored, &self.states.log.calls.name(), None);
        Ok(Restored {
            volume: Volume::from(opened),
            forks: forks.restored,
            forks_left_out: forks.left_out,
            lacks_forks: forks.lacks_forks,
        })
    }

    /// The time that a restore point stands for. Forks may have commits between the volume's last one and that time.
    fn time_of(&self, point: Point) -> BackupResult<SystemTime> {
        let named = match &point {
            Point::Time(time) => Some(*time),
            Point::Snapshot(name) => {
                self.snapshots()?.iter().find(|snapshot| snapshot.name == *name).map(|snapshot| snapshot.time)
            }
            _ => None,
        };
        match named {
            Some(time) => Ok(time),
            None => Ok(self.find(Some(point))?.time),
        }
    }

    /// Restores the forks whose states `parent` holds, and releases the states of those that the backup lacks.
    fn restore_forks(&self, parent: &OpenVolume, place: &VolumeDirs, forks: &mut ForksRestore) -> BackupResult<()> {
        let w = &parent.writer;
        let past = w.timeline.retention().clone();
        let mut released = Vec::new();
        for (id, name, pin) in past.forks().filter_map(|(fork, pin)| Some((fork.id, fork.name?, pin))) {
            let place = place.fork(&name);
            let why = match self.states.log.lineage.forks.iter().find(|fork| fork.id == id).map(|fork| fork.state) {
                _ if is_left_out(id) => "it was created without a backup".into(),
                None | Some(ForkState::Expired) => "the backup does not contain it".into(),
                state => match self.restore_fork(parent, id, pin, &place, forks) {
                    Ok(()) => continue,
                    Err(e) if e.is_without_state() && state != Some(ForkState::Stored) => FIRST_UPLOAD.into(),
                    Err(BackupError::NotKept(why)) => why,
                    Err(BackupError::History(
                        e @ (HistoryError::AmbiguousTime { .. } | HistoryError::SeveralHistories { .. }),
                    )) if self.is_rescue => e.to_string(),
                    Err(e) => match e.into_loss() {
                        e if self.is_rescue && e.kind() == ErrorKind::Damaged => e.to_string(),
                        e => return Err(e.of_fork(&name)),
                    },
                },
            };
            place.delete(&self.options)?;
            if !is_left_out(id) && !self.is_rescue {
                return Err(BackupError::ForkMissing { name: place.name, why });
            }
            forks.left_out.push((place.name, why));
            forks.lacks_forks |= !is_left_out(id);
            released.push(id);
        }
        if !released.is_empty() {
            w.checkpoint_with(RetentionChange::ReleaseForks(released), w.history_deadline())?;
        }
        Ok(())
    }

    fn restore_fork(
        &self,
        parent: &OpenVolume,
        id: Uuid,
        pin: &Pin,
        place: &VolumeDirs,
        forks: &mut ForksRestore,
    ) -> BackupResult<()> {
        let options = Options { window: None, door: false, on_event: None, ..self.options.of_fork() };
        let fork = Archive { options, ..self.open_fork(id, false)? };
        let source = fork.locate_state(forks.time.map(Point::Time))?;
        let moment = fork.moment_of(&source)?;
        let w = &parent.writer;
        let base = w.views.with_state_finder(|finder, _| {
            finder.fork_base(&finder.below(finder.past.base_of(pin), pin.lsn)?, &w.reads, ())
        })?;
        place.make(&self.options)?;
        let volume = identity_of_copy(id, w.geometry.volume);
        let opened = fork.open_unfinished(source, &place.placement(), volume, Some(&Arc::new(base)), &mut |_| ())?;
        forks.restored.push((place.name.clone(), moment));
        fork.restore_forks(&opened, place, forks)?;
        opened.writer.finish_clone()?;
        let volume = Volume::from(opened);
        // All of the fork's log has arrived. If the copies are not compared in time, the health check reports that.
        volume.wait_repaired(self.options.stall_max);
        Ok(volume.close()?)
    }

    /// Deletes the forks of a restore that was cut short.
    fn clear_forks(&self, to: &Placement) -> BackupResult<()> {
        // The creation reports directories that cannot be used.
        let Ok(azs) = Azs::open(to, self.options.allow_volatile, self.options.allow_remote) else { return Ok(()) };
        let root = VolumeDirs::root(&azs);
        if left_over::examine(&azs.slots()) == Some(LeftOver::Clone)
            && root.superblock().is_some_and(|own| !own.is_standby())
            && lock_files::holder(&azs).0.is_none()
        {
            for fork in &root.forks()? {
                fork.delete(&self.options)?;
            }
            // Remove the directory for forks, which may exist without any fork. If it has other files, the creation
            // fails.
            for az in azs.paths.iter() {
                drop(std::fs::remove_dir(az.join(FORKS)));
            }
        }
        Ok(())
    }

    /// Creates one volume, marked as unfinished. `base` is the parent's state if the volume is a fork.
    fn open_unfinished(
        &self,
        source: StateSource,
        to: &Placement,
        volume: Uuid,
        base: Option<&Arc<ForkBase>>,
        show: ShowDownload<'_>,
    ) -> BackupResult<OpenVolume> {
        let log = &self.states.log;
        let state = if let StateSource::Direct(Some(state)) = &source { state } else { &self.states.newest };
        let key_store = self.states.key_store(state.keyring())?;
        let keys = self.options.keys.clone();
        let options = Options { upstream: Some(log.calls.0.clone()), caretaker: false, ..self.options.clone() };
        let needs_keys = state.keyring().is_some() || base.is_some();
        let options = Options { keys: if needs_keys { keys.clone() } else { None }, ..options };
        options.check_limit()?;
        Volume::check_backup(&options, keys.is_some())?;

        // The volume begins as if an opener had ended the log at the state (I48, see the protocol page).
        let mut target = MirrorTarget::of(state);
        let number = EpochNumber::after(target.history.last().epoch, volume.as_u128() as u64).0;
        target.history = target.history.succeed(state.lsn, number, reach(state.lsn));
        if base.is_none() {
            fork_places::check_outside(to)?;
            self.clear_forks(to)?;
        }
        let (azs, first_locks) = new_directories(to, &options, 1, true)?;
        let upstream = Upstream { url: log.calls.0.own_url(), follows: false, trouble: None, term: log.lineage.term };
        let mut mirror =
            Mirror::new(start(&azs, &options)?, azs, Geometry { volume, ..log.lineage.geometry }, upstream, &options)?;
        mirror.choose_cold(self.states.newest.cold())?;
        mirror.show(target, Lsn::NONE, true, log)?;
        // A fork never starts early, because it may stay closed for longer than the bucket keeps its state.
        let downloads_all = base.is_some() || !self.starts_early;
        if downloads_all {
            let (begun, total) = (clock::now(), mirror.bytes_left());
            while mirror.fill(Lsn::NONE, log)? {
                show(&download_progress(total, mirror.bytes_left(), clock::since(begun)));
            }
            mirror.publish()?;
        }
        log.clear_object_cache();
        let mode =
            OpenMode { overrules: BY_FORCE, is_clone: true, keys: Some(&key_store), base, ..OpenMode::default() };
        let opened = OpenVolume::open_as(to, &options, mode)?;
        let w = &opened.writer;
        if mirror.has_all_slots() {
            // The directories were blank, and every write has completed, so repair need not wait for late writes.
            w.tail_merge.earlier().remember_quiet();
        }
        let first_path = mirror.azs.paths[0].clone();
        drop((mirror, first_locks));
        if downloads_all && !wait_for_four_copies(&opened) {
            return Err(OpenError::UnfinishedClone(first_path).into());
        }

        // If the user has given a current key, a past state must not bring back a removed key in its place.
        let is_past = base.is_none() && state.keyring() != self.states.newest.keyring();
        let present = if is_past {
            match self.states.key_store.matching_keys() {
                Ok(present) => present,
                Err(e @ crate::error::KeyError::Unavailable { .. }) => return Err(e.into()),
                // Any other error means that no current key was given.
                Err(_) => None,
            }
        } else {
            None
        };
        let keys = present.or(keys);
        let fits = |list: KeyList| list.unwrap(keys.as_ref()).is_ok();
        if let Some(keys) = &keys
            && base.is_none()
            && !w.key_store().list().is_some_and(fits)
        {
            w.keys.rekey(keys)?;
        }
        if let StateSource::Kept(_, found) = source {
            let (view, _) = w.views.view_of(|finder| finder.below(found.base, found.moment.lsn))?;
            w.rewind(view, found.moment.lsn, w.history_deadline())?;
        }
        Ok(opened)
    }
}

/// Waits until a volume whose log was downloaded no longer names its bucket. If a disk has failed during the download,
/// repair must first confirm that the other copies are complete. Returns false if it makes no progress.
fn wait_for_four_copies(opened: &OpenVolume) -> bool {
    let w = &opened.writer;
    let mut least = (u64::MAX, clock::now());
    loop {
        let facts = w.replication.health_facts();
        if facts.upstream.is_none() {
            return true;
        } else if facts.repair.bytes_left < least.0 {
            least = (facts.repair.bytes_left, clock::now());
        } else if clock::since(least.1) > w.options.stall_max {
            return false;
        }
        if !w.wait_repaired(REPAIR_POLL) {
            clock::sleep(REPAIR_POLL);
        }
    }
}

fn download_progress(total: u64, bytes_left: u64, took: Duration) -> RepairHealth {
    let bytes_done = total.saturating_sub(bytes_left);
    let bytes_per_second = bytes_done.checked_div(took.as_secs()).unwrap_or(0);
    let left = bytes_left.checked_div(bytes_per_second).map(Duration::from_secs);
    RepairHealth { busy: true, bytes_left, bytes_done, bytes_per_second, left, ..RepairHealth::default() }
}

impl Volume {
    /// Sets the bucket's new location for a volume whose restore has not finished. The volume remembers the URL.
    /// [`Options::upstream`] does the same when opening.
    ///
    /// # Errors
    /// [`RemoteError::Moved`] if the bucket does not have the backup, and the other errors of a bucket.
    pub fn set_upstream(&self, bucket: Bucket) -> Result<(), RemoteError> {
        let w = &self.clone().into_handle().writer;
        let url = bucket.own_url();
        let is_needed = w.replicator().copies().upstream().is_some();
        let Some(fallback) = w.reads.pages.reader.fallback() else { return Ok(()) };
        if !is_needed {
            return Ok(());
        }
        fallback.move_to(bucket)?;
        w.replication.set_fetch_error(None);
        w.replicator().repair().upstream_moved(&url);
        w.poll();
        w.background.wake_now();
        Ok(())
    }
}
