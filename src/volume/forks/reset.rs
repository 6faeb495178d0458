//! Resets a named fork: builds a new one beside it, has the parent exchange their pins in one checkpoint, and renames it.
//!
//! After a kill the pin decides which of the two is the fork. Readers take that one where it lies, and the next writer tidies up.

use crate::base::states::Fork;
use crate::config::options::Options;
use crate::config::placement::Placement;
use crate::engine::checkpoint::fork_pin::{ForkPin, is_left_out};
use crate::engine::reader::open_without_parent;
use crate::engine::slot::fork_places::{self, DirectoryLocks};
use crate::engine::slot::fork_removal;
use crate::engine::slot::fork_swap::{self, ForkSwap};
use crate::engine::slot::placement::Azs;
use crate::engine::writer::lifecycle::open::OpenVolume;
use crate::error::{ErrorKind, ForkError, OpenError};
use crate::volume::Volume;
use crate::volume::forks::parent::{Parent, is_given_up};
use crate::volume::history::Point;
use crate::volume::reader::Reader;
use uuid::Uuid;

impl Volume {
    /// Resets a named fork to a kept state of this volume, or to the newest one. Everything that the fork has written is
    /// deleted, with its snapshots. It keeps its settings, its history window and its disks, and gets a new identity. After a
    /// crash it is the old fork or the new one.
    ///
    /// # Errors
    /// [`ForkError::Missing`], [`ForkError::InUse`], [`ForkError::HasForks`], [`ForkError::DiskAway`], and the errors of
    /// [`Volume::create_fork`]. Only after [`ForkError::ResetUnfinished`] may the fork have changed.
    pub fn reset_fork(&self, name: &str, at: Option<Point>) -> Result<Fork, ForkError> {
        self.found(at.clone())?;
        Parent::Here(self).reset(name, at)
    }

    /// Completes or undoes an interrupted reset, if `at` is a fork that has one. Call it before any change to a volume.
    #[doc(hidden)]
    pub fn settle_reset(at: &Placement, options: &Options) -> Result<(), OpenError> {
        let Some((parent, name)) = fork_swap::pending(at).filter(|_| !options.rescue) else { return Ok(()) };
        let azs = Azs::open(&parent, options.allow_volatile, options.allow_remote)?;
        let _alone = DirectoryLocks::of_change(&azs)?;
        let swap = ForkSwap { parent: &azs, name: &name };
        if swap.has_begun() || !swap.has_new() {
            return swap.finish();
        }
        // The fork's limits and choices are not those of its parent.
        let of_parent = Options {
            keys: options.keys.clone(),
            allow_volatile: options.allow_volatile,
            allow_remote: options.allow_remote,
            io_uring: options.io_uring,
            ..Options::default()
        };
        let reader = Volume::open_read_only(parent, &of_parent).map_err(ForkError::from);
        match reader.and_then(|reader| Parent::Elsewhere(&reader, &of_parent).settle(swap)) {
            // Without a key nothing can be committed to the old fork.
            Err(ForkError::Open(OpenError::Key(_))) if options.keys.is_none() => Ok(()),
            Err(ForkError::Open(e @ OpenError::Key(_))) => Err(e),
            settled => settled.map_err(|e| OpenError::Fork {
                path: at.paths()[0].clone(),
                why: format!("its reset was interrupted, so it needs its parent once before it can be written: {e}"),
            }),
        }
    }

    /// The same by the parent's own handle, which need not take requests.
    pub(super) fn settle_reset_of(&self, fork: &Placement) -> Result<(), ForkError> {
        let Some((_, name)) = fork_swap::pending(fork) else { return Ok(()) };
        let parent = Parent::Here(self).azs()?;
        let _alone = DirectoryLocks::of_change(parent)?;
        Parent::Here(self).settle(ForkSwap { parent, name: &name })
    }
}

impl Reader {
    /// Like [`Volume::reset_fork`]. The request goes to the writer; if there is none, the volume is briefly opened for
    /// writing, with `options`.
    ///
    /// # Errors
    /// The errors of `Volume::reset_fork`; the writer cannot be reached.
    pub fn reset_fork(&self, name: &str, at: Option<Point>, options: &Options) -> Result<Fork, ForkError> {
        at.clone().map(|point| self.find(point)).transpose()?;
        Parent::Elsewhere(self, options).with_present_keys(|parent| parent.reset(name, at))
    }
}

impl Parent<'_> {
    fn reset(self, name: &str, at: Option<Point>) -> Result<Fork, ForkError> {
        let azs = self.azs()?;
        let place = Placement::from(azs.paths.clone()).fork(name)?;
        let data_key = self.key_store().newest_number();
        let options = self.options_of_fork(azs)?;
        let _alone = self.begin_change()?;
        Volume::end_lingering(&place, &options);
        let swap = ForkSwap { parent: azs, name };
        self.settle(swap)?;
        let pinned = || self.find(name)?.ok_or_else(|| ForkError::Missing(name.into()));
        let (old, _) = pinned()?;
        swap.check_disks()?;
        if !fork_places::names(&fork_places::of_fork(azs, &place)?)?.is_empty() {
            return Err(ForkError::HasForks(name.into()));
        }
        // This comes last, so that a caller who stops the fork's user after it meets no other refusal.
        if fork_places::has_writer(azs, &place)? || fork_places::unused(azs, vec![old]).is_empty() {
            return Err(ForkError::InUse(name.into()));
        }
        swap.delete_old()?;
        // The first error is the one to report, and the fork's next writer deletes what is left.
        let id = build(self, swap, old, &as_before(&place, options)?).inspect_err(|_| drop(swap.delete_new()))?;
        let at_work = DirectoryLocks::of_fork(azs.present(), id)?;
        let held = self.hold(ForkPin { id, name: Some(name.into()) }, at, Some(data_key));
        drop(at_work);
        let unfinished = |e: &ForkError| ForkError::ResetUnfinished { name: name.into(), why: e.to_string() };
        match held {
            Ok(()) => swap.finish().map_err(|e| unfinished(&e.into()))?,
            Err(e) => {
                let settled = if is_unasked(&e) { self.follow_pin(swap) } else { self.settle(swap) };
                settled.map_err(|_| unfinished(&e))?;
                if !swap.is_current(id) {
                    return Err(e);
                }
            }
        }
        fork_removal::unmark(&place, name).map_err(|e| unfinished(&e.into()))?;
        Ok(pinned().map_err(|e| unfinished(&e))?.1)
    }

    /// Completes or undoes a reset whose process no longer works on it.
    fn settle(self, swap: ForkSwap<'_>) -> Result<(), ForkError> {
        if swap.has_begun() {
            return Ok(swap.finish()?);
        } else if !swap.has_new() {
            return Ok(());
        }
        // The new pin may still be on its way, or on too few slots. After one more checkpoint it is there for good, or never.
        match self.release(Uuid::nil()) {
            Err(e) if !is_given_up(&e) => Err(e),
            _ => self.follow_pin(swap),
        }
    }

    fn follow_pin(self, swap: ForkSwap<'_>) -> Result<(), ForkError> {
        let pinned = self.find(swap.name)?.map(|(id, _)| id);
        if pinned.is_none() || pinned != swap.new_identity() {
            return Ok(swap.delete_new()?);
        }
        // A process without a key can open the old fork for repairs.
        if fork_places::has_writer(swap.parent, &Placement::from(swap.parent.paths.clone()).fork(swap.name)?)? {
            return Err(ForkError::InUse(swap.name.into()));
        }
        Ok(swap.finish()?)
    }
}

/// Whether the parent has a writer that this process cannot ask.
fn is_unasked(e: &ForkError) -> bool {
    matches!(e, ForkError::Ask(e) if e.cause_of_refusal().is_none() && e.kind() == ErrorKind::Unavailable)
}

/// The options with the choices that the old fork has in its log and its superblocks.
fn as_before(place: &Placement, options: Options) -> Result<Options, OpenError> {
    match open_without_parent(place, &options) {
        Ok(old) => {
            let cold = old.view().reads().pages.reader.cold;
            Ok(Options { window: Some(old.past().window), cold: Some(cold), ..options })
        }
        Err(e @ (OpenError::Key(_) | OpenError::Io { .. })) => Err(e),
        // A reset is also the way out for a fork that is damaged, or has no files.
        Err(_) => Ok(options),
    }
}

/// Makes the new fork, and returns its identity.
fn build(parent: Parent<'_>, swap: ForkSwap<'_>, old: Uuid, options: &Options) -> Result<Uuid, ForkError> {
    let place = swap.new_place();
    fork_places::make(swap.parent, &place)?;
    let fork = parent.check_keys(OpenVolume::create_fork(&place, options, is_left_out(old)))?;
    fork.close(options.stall_max)?;
    let id = fork.writer.geometry.volume;
    swap.copy_side_files(id)?;
    Ok(id)
}
