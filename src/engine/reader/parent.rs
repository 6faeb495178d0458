//! Opens the parent of a fork for reading, and finds the state from which the fork was created.

use crate::config::options::Options;
use crate::config::placement::Placement;
use crate::engine::disk::short_timeout::with_short_timeout;
use crate::engine::format::superblock::Geometry;
use crate::engine::page::fork_base::ForkBase;
use crate::engine::reader::{ReadOnlyVolume, open};
use crate::engine::recovery::choose::branches;
use crate::engine::seal::key_store::KeyStore;
use crate::engine::seal::keyring::PLAIN;
use crate::engine::slot::fork_places::{self, DirectoryLocks};
use crate::engine::slot::fork_swap::{self, ForkSwap};
use crate::engine::slot::forks::directories::{ForkTree, may_be_confused};
use crate::engine::slot::placement::Azs;
use crate::engine::snapshots::find::{FoundState, StateFinder};
use crate::error::{HistoryError, KeyError, OpenError};
use std::any::Any;
use std::sync::Arc;
use uuid::Uuid;

const NOT_HELD: &str = "its parent does not retain its state: the fork was removed, never finished, or created in \
    another history; remove it, or try `--rescue`";
const HELD_NOWHERE: &str = "its parent does not retain its state in any branch, so it cannot be read: remove it";

/// The parent's state that the fork in these AZs is based on. `None` if the volume is not a fork, or is open without
/// its key.
pub(crate) fn base_of(
    geometry: &Geometry,
    azs: &Azs,
    key_store: &KeyStore,
    options: &Options,
) -> Result<Option<Arc<ForkBase>>, OpenError> {
    if !geometry.is_fork || key_store.is_locked() {
        return Ok(None);
    }
    let refuse = |why: String| OpenError::Fork { path: azs.paths[0].clone(), why };
    let elsewhere =
        || refuse("it is not in its parent's directories; move it back, and open it through the parent".into());
    let parent = fork_places::parent_of(&azs.paths).ok_or_else(elsewhere)?;
    let present = [0, 1, 2].map(|az| azs.probes[az].as_ref().map(|_| &parent[az]));
    // `opening_lock` keeps the fork from being removed while this open marks it as in use. If the fork was removed
    // earlier, this open finds no state pinned for it. A later removal finds the fork in use.
    let opening_lock = DirectoryLocks::of_opening(present)?;
    let locks = DirectoryLocks::of_fork(present, geometry.log)?;
    drop(opening_lock);
    let volume = open_holder(&Placement::from(parent), geometry.log, options).map_err(|e| match e {
        OpenError::Key(_) => e,
        other => refuse(format!("its parent cannot be read: {other}")),
    })?;
    let asked = fork_swap::name_of(&azs.paths[0]);
    if let Some((_, own)) = volume.past.named_forks().find(|(id, _)| *id == geometry.log)
        && may_be_confused(&own, &asked)
    {
        return Err(refuse(format!("its name is {own:?}, not {asked:?}; spell it exactly")));
    }
    if let Some(list) = volume.key_store().list()
        && key_store.ring().is_none()
    {
        // The parent is encrypted but the fork is not. That is valid only if the fork was created before the parent was
        // encrypted, and the change of keys has not been applied to the fork yet. A fork that was created later was
        // encrypted from the start, so it is refused if it appears unencrypted.
        let was_plain = |lsn| list.older.iter().any(|(number, until)| *number == PLAIN && lsn < *until);
        if volume.key_store().is_locked() {
            key_store.lock_as(list);
            return Ok(None);
        } else if volume.past.forks().any(|(fork, pin)| fork.id == geometry.log && !was_plain(pin.lsn)) {
            return Err(KeyError::NotSealed.into());
        }
    }
    let gone = || refuse(if options.rescue { HELD_NOWHERE } else { NOT_HELD }.into());
    let base = volume.held_base(geometry.log, locks).ok_or_else(gone)?;
    Ok(Some(Arc::new(base.map_err(|e| refuse(format!("its parent's state cannot be read: {e}")))?)))
}

/// Returns the directories from which to read the volume at `at`. They differ from `at` if a reset of a fork was
/// interrupted after its commit point. Waits for a reset that is in progress.
pub(crate) fn place_after_reset(at: &Placement, options: &Options) -> Result<Placement, OpenError> {
    let Some((parent, name)) = with_short_timeout(|| fork_swap::pending(at)) else { return Ok(at.clone()) };
    let azs = Azs::open(&parent, options.allow_volatile, options.allow_remote)?;
    let _lock = DirectoryLocks::of_opening(azs.present())?;
    let swap = ForkSwap { tree: ForkTree::of(&azs), name: &name };
    // An unreadable parent is ignored here, and reported when the fork is opened.
    let is_held =
        |id| open_holder(&parent, id, options).is_ok_and(|volume| volume.past.forks().any(|(pin, _)| pin.id == id));
    // If a disk error prevents the choice of directories, use `at`, so that the open can continue with the other disks.
    // That is safe, because the open refuses a fork whose starting state its parent does not retain.
    match swap.place_to_read(is_held) {
        Ok(azs) => Ok(Placement::from(azs)),
        Err(_) => Ok(at.clone()),
    }
}

/// Opens a fork's parent. If the parent's active branch does not retain the fork's starting state, a rescue uses
/// another branch that does.
fn open_holder(parent: &Placement, fork: Uuid, options: &Options) -> Result<ReadOnlyVolume, OpenError> {
    let holds = |volume: &ReadOnlyVolume| volume.past.forks().any(|(pin, _)| pin.id == fork);
    let options = Options { branch: None, ..options.clone() };
    let active = open(parent, &options);
    if !options.rescue || active.as_ref().is_ok_and(holds) {
        return active;
    }
    for branch in branches(parent, &options)? {
        if let Ok(volume) = open(parent, &options.clone().branch(branch.epoch))
            && holds(&volume)
        {
            return Ok(volume);
        }
    }
    active
}

impl ReadOnlyVolume {
    /// The volume's directories. `None` if the disks are simulated.
    pub fn azs(&self) -> Option<&Azs> {
        self.real_slots().map(|(_, azs)| azs)
    }

    pub fn geometry(&self) -> Geometry {
        self.recovered.survey.geometry
    }

    pub fn key_store(&self) -> &KeyStore {
        &self.recovered.survey.key_store
    }

    /// The state that is pinned for the fork `id`. `None` if there is no such pin.
    pub fn held_base(&self, id: Uuid, locks: impl Any + Send + Sync) -> Option<Result<ForkBase, HistoryError>> {
        let (_, pin) = self.past.forks().find(|(fork, _)| fork.id == id)?;
        self.reads.pages.reader.source.follow_new_disks();
        Some(self.base_at(|finder| finder.below(finder.past.base_of(pin), pin.lsn), locks))
    }

    /// Returns the state that `find` selects, in the form in which a fork reads the pages that it inherits.
    pub fn base_at(
        &self,
        find: impl FnOnce(&StateFinder<'_>) -> Result<FoundState, HistoryError>,
        hold: impl Any + Send + Sync,
    ) -> Result<ForkBase, HistoryError> {
        self.with_state_finder(|finder| finder.fork_base(&find(finder)?, &self.reads, hold))
    }
}
