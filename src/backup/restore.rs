//! Makes a new volume from a state in a bucket. Only the log since the state's checkpoint is fetched before it opens.

use crate::backup::archive::{Archive, Way};
use crate::base::lsn::{EpochNumber, Lsn};
use crate::bucket::Bucket;
use crate::config::options::Options;
use crate::config::placement::Placement;
use crate::engine::format::superblock::Geometry;
use crate::engine::quorum::epochs::reach;
use crate::engine::seal::keyring::KeyList;
use crate::engine::shipping::error::BackupError;
use crate::engine::shipping::mirror::{Mirror, Target};
use crate::engine::slot::fork_places;
use crate::engine::slot::workers::start;
use crate::engine::writer::lifecycle::locking::{BY_FORCE, OpenMode};
use crate::engine::writer::lifecycle::open::{OpenVolume, new_directories, new_id};
use crate::error::RemoteError;
use crate::health::Upstream;
use crate::health::event::Action;
use crate::volume::Volume;
use crate::volume::history::Point;

impl Archive {
    /// Creates a volume with a state of the backup in empty directories, and opens it. That takes the time for one
    /// checkpoint's log, whatever the volume's size.
    ///
    /// The rest is read from the bucket when it is needed, and repair fetches it in the background: see
    /// [`Volume::wait_repaired`] and [`Health::upstream`](crate::Health::upstream). Later opens go on with that. It
    /// must end before the backup's retention deletes the state.
    ///
    /// The new volume has an identity of its own, and the snapshots that the state had. It is encrypted if the options
    /// have keys. It keeps cold log as the original did, unless [`Options::cold`] says otherwise.
    ///
    /// # Errors
    /// Those of [`Archive::find`] and [`Volume::create`]. After an error or a kill the directories may hold an
    /// unfinished volume, which every open refuses. Restoring to them again begins anew.
    pub fn restore(&self, at: Option<Point>, to: impl Into<Placement>) -> Result<Volume, BackupError> {
        let (to, log, way) = (to.into(), &self.states.log, self.way_to(at)?);
        let state = if let Way::Direct(Some(state)) = &way { state } else { &self.states.newest };
        let key_store = self.states.key_store(state.keyring())?;
        let keys = self.options.keys.clone();
        let options = Options { upstream: Some(log.calls.0.clone()), caretaker: false, ..self.options.clone() };
        let options = Options { keys: keys.clone().filter(|_| state.keyring().is_some()), ..options };
        options.check_limit()?;
        Volume::check_backup(&options, keys.is_some())?;

        // The volume begins as if an opener had ended the log at the state (I48, see the protocol page).
        let (volume, mut target) = (new_id()?, Target::of(state));
        let number = EpochNumber::after(target.history.last().epoch, volume.as_u128() as u64).0;
        target.history = target.history.succeed(state.lsn, number, reach(state.lsn));
        fork_places::check_outside(&to)?;
        let (azs, first_locks) = new_directories(&to, &options, 1, true)?;
        let upstream = Upstream { url: log.calls.0.own_url(), follows: false, trouble: None, term: log.line.term };
        let mut mirror =
            Mirror::new(start(&azs, &options)?, azs, Geometry { volume, ..log.line.geometry }, upstream, &options)?;
        mirror.choose_cold(self.states.newest.cold())?;
        mirror.show(target, Lsn::NONE, true, log)?;
        log.forget_pieces();
        let mode = OpenMode { overrules: BY_FORCE, is_clone: true, keys: Some(&key_store), ..OpenMode::default() };
        let opened = OpenVolume::open_as(&to, &options, mode)?;
        let w = &opened.writer;
        if mirror.has_all_slots() {
            // The directories were blank, and each write has ended. So repair need not wait for late ones.
            w.tail_merge.earlier().remember_quiet();
        }
        drop((mirror, first_locks));

        let fits = |list: KeyList| list.unwrap(keys.as_ref()).is_ok();
        if let Some(keys) = keys.as_ref().filter(|_| !w.key_store().list().is_some_and(fits)) {
            w.keys.rekey(keys)?;
        }
        if let Way::Kept(_, found) = way {
            let (view, _) = w.views.view_of(|finder| finder.below(found.base, found.moment.lsn))?;
            w.rewind(view, found.moment.lsn, w.history_deadline())?;
        }
        w.finish_clone()?;
        w.record(Action::Restored, &log.calls.name(), None);
        Ok(Volume::from(opened))
    }
}

impl Volume {
    /// Tells a volume whose restore has not ended where its bucket is now. The volume remembers the bucket's URL.
    /// [`Options::upstream`] does the same at an open.
    ///
    /// # Errors
    /// [`RemoteError::Moved`] if the bucket does not have the backup, and the other errors of a bucket.
    pub fn set_upstream(&self, bucket: Bucket) -> Result<(), RemoteError> {
        let w = &self.clone().into_handle().writer;
        let url = bucket.own_url();
        let is_needed = w.replicator().upstream().is_some();
        let Some(fallback) = w.reads.pages.reader.fallback().filter(|_| is_needed) else { return Ok(()) };
        fallback.move_to(bucket)?;
        w.replication.set_fetch_trouble(None);
        w.replicator().upstream_moved(&url);
        w.poll();
        w.background.wake_now();
        Ok(())
    }
}
