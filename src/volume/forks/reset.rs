//! Resets a named fork: builds a new fork beside the old one, has the parent release the old fork's state and retain
//! the new fork's in one checkpoint, and renames the new fork's directories (I94).
//!
//! After a kill, the valid fork is the one whose state the parent retains. Readers open that one wherever it is, and
//! the next writer cleans up (I95).

use crate::base::states::Fork;
use crate::config::options::Options;
use crate::config::placement::Placement;
use crate::engine::slot::forks::directories::ForkTree;
use crate::engine::slot::forks::places::DirectoryLocks;
use crate::engine::slot::forks::procedures::unfinished;
use crate::engine::slot::forks::swap::{self, ForkSwap};
use crate::engine::slot::placement::Azs;
use crate::error::{ForkError, OpenError};
use crate::volume::Volume;
use crate::volume::forks::builder::ForkBuilder;
use crate::volume::forks::parent::ParentHandle;
use crate::volume::history::Point;
use crate::volume::reader::Reader;

impl Volume {
    /// Resets a named fork to a kept state of this volume, or to the newest one. Everything that the fork has written
    /// is deleted, with its snapshots. The fork keeps its settings, its history window and its disks, and gets a new
    /// identity. A crash leaves either the old fork or the new one.
    ///
    /// # Errors
    /// [`ForkError::Missing`], [`ForkError::InUse`], [`ForkError::HasForks`], [`ForkError::DiskAway`], and the errors of
    /// [`Volume::create_fork`]. Only after [`ForkError::ResetUnfinished`] may the fork have changed.
    pub fn reset_fork(&self, name: &str, at: Option<Point>) -> Result<Fork, ForkError> {
        self.found(at.clone())?;
        ParentHandle::Writer(self).reset(name, at)
    }

    /// Completes or undoes an interrupted reset, if `at` is a fork that has one. Call it before any change to a volume.
    #[doc(hidden)]
    pub fn settle_reset(at: &Placement, options: &Options) -> Result<(), OpenError> {
        let Some((parent, name)) = swap::pending(at) else { return Ok(()) };
        if options.rescue {
            return Ok(());
        }
        let azs = Azs::open(&parent, options.allow_volatile, options.allow_remote)?;
        let _locks = DirectoryLocks::of_change(&azs)?;
        let swap = ForkSwap { tree: ForkTree::of(&azs), name: &name };
        if swap.has_begun()? {
            swap.finish()?;
        }
        if !swap.has_new()? {
            return Ok(());
        }
        // Open the parent with default options, because the caller's limits and choices are meant for the fork.
        let of_parent = Options {
            keys: options.keys.clone(),
            allow_volatile: options.allow_volatile,
            allow_remote: options.allow_remote,
            io_uring: options.io_uring,
            ..Options::default()
        };
        let reader = Volume::open_read_only(parent, &of_parent).map_err(ForkError::from);
        match reader
            .and_then(|reader| ParentHandle::Reader(&reader, &of_parent).change(&name, |change, _| change.settle()))
        {
            // An open without a key can leave the fork's interrupted reset unfinished. That is safe, because without a
            // key nothing can be committed to the old fork.
            Err(ForkError::Open(OpenError::Key(_))) if options.keys.is_none() => Ok(()),
            Err(ForkError::Open(e @ OpenError::Key(_))) => Err(e),
            settled => settled.map_err(|e| OpenError::Fork {
                path: at.paths()[0].clone(),
                why: format!(
                    "its reset or removal was interrupted, so it needs its parent once before it can be written: {e}"
                ),
            }),
        }
    }

    /// Completes or undoes an interrupted reset of `fork`, like `settle_reset`. This works directly on the parent's
    /// open handle, so the parent need not accept requests on a control socket.
    pub(super) fn settle_reset_of(&self, fork: &Placement) -> Result<(), ForkError> {
        let Some((_, name)) = swap::pending(fork) else { return Ok(()) };
        let parent = ParentHandle::Writer(self).azs()?;
        let _locks = DirectoryLocks::of_change(parent)?;
        ParentHandle::Writer(self).change(&name, |change, _| change.settle())
    }
}

impl Reader {
    /// Like [`Volume::reset_fork`]. The request goes to the writer; if there is none, the volume is briefly opened for
    /// writing, with `options`.
    ///
    /// # Errors
    /// The errors of `Volume::reset_fork`; the writer cannot be reached.
    pub fn reset_fork(&self, name: &str, at: Option<Point>, options: &Options) -> Result<Fork, ForkError> {
        self.check_point(at.as_ref())?;
        ParentHandle::Reader(self, options).with_present_keys(|parent| parent.reset(name, at))
    }
}

impl ParentHandle<'_> {
    fn reset(self, name: &str, at: Option<Point>) -> Result<Fork, ForkError> {
        let mut new = ForkBuilder::new(self, name, at, false)?;
        let _locks = self.begin_change()?;
        Volume::end_lingering(&self.place_of(name)?, new.options());
        self.change(name, |change, _| change.reset(&mut new))?;
        self.find(name).map_err(|e| unfinished(name, &e))
    }
}
