//! Builds the volume of a named fork on real disks, for a creation or a reset.

use crate::config::options::Options;
use crate::config::placement::{AzPaths, Placement};
use crate::engine::checkpoint::fork_pin::{ForkPin, is_left_out};
use crate::engine::reader::open_without_parent;
use crate::engine::seal::keyring::Keyring;
use crate::engine::seal::secret_text;
use crate::engine::slot::forks::directories::ForkTree;
use crate::engine::slot::forks::places::DirectoryLocks;
use crate::engine::slot::forks::procedures::NewFork;
use crate::engine::slot::forks::swap::ForkSwap;
use crate::engine::writer::lifecycle::open::OpenVolume;
use crate::error::{ForkError, KeyError, OpenError};
use crate::volume::forks::parent::ParentHandle;
use crate::volume::history::Point;
use std::sync::Arc;
use uuid::Uuid;

pub(super) struct ForkBuilder<'a> {
    parent: ParentHandle<'a>,
    name: &'a str,
    /// The parent's state that the fork starts from. `None` for the newest one.
    at: Option<Point>,
    /// The number of the parent's data key when the creation or reset began.
    data_key: u32,
    options: Options,
    no_backup: bool,
    is_reset: bool,
    /// The keys of the fork that is reset, if it can be opened.
    old_ring: Option<Arc<Keyring>>,
}

impl<'a> ForkBuilder<'a> {
    pub fn new(parent: ParentHandle<'a>, name: &'a str, at: Option<Point>, no_backup: bool) -> Result<Self, ForkError> {
        parent.place_of(name)?;
        let data_key = parent.key_store().newest_number();
        // A disk that is left out must get no directory, not even by a call that hangs until the fork is in place.
        let options = Options { rejoins: false, ..parent.options_of_fork(parent.azs()?)? };
        Ok(ForkBuilder { parent, name, at, data_key, options, no_backup, is_reset: false, old_ring: None })
    }

    pub fn options(&self) -> &Options {
        &self.options
    }

    /// Fails with `KeysChanged` if the keys were changed while the fork was being created. A new fork takes its key
    /// from the root volume's disks, whose keys may then differ from those of the parent's handle.
    fn check_keys(&self, created: Result<OpenVolume, OpenError>) -> Result<OpenVolume, ForkError> {
        let keys = self.parent.key_store().list();
        let is_former = |number| keys.as_ref().is_some_and(|list| list.older.iter().any(|older| older.0 == number));
        match created {
            Err(OpenError::Key(KeyError::Wrong { .. } | KeyError::NotSealed)) => Err(ForkError::KeysChanged),
            Ok(fork) if is_former(fork.writer.key_store().newest_number()) => Err(ForkError::KeysChanged),
            other => Ok(other?),
        }
    }
}

impl NewFork for ForkBuilder<'_> {
    fn inherit(&mut self, old: Uuid) -> Result<(), ForkError> {
        self.is_reset = true;
        self.no_backup = is_left_out(old);
        match open_without_parent(&self.parent.place_of(self.name)?, &self.options) {
            Ok(old) => {
                self.old_ring = old.key_store().ring();
                self.options.window = Some(old.past().window);
                self.options.cold = Some(old.view().reads().pages.reader.cold);
                Ok(())
            }
            Err(e @ (OpenError::Key(_) | OpenError::Io { .. })) => Err(e.into()),
            // Ignore other errors in opening the old fork, because a user must also be able to reset a fork that is
            // damaged or has no files.
            Err(_) => Ok(()),
        }
    }

    fn build(&mut self, azs: &AzPaths, present: [bool; 3]) -> Result<Uuid, ForkError> {
        let created = OpenVolume::create_fork(&Placement::from(azs.clone()), present, &self.options, self.no_backup);
        let fork = self.check_keys(created)?;
        fork.copy_fork_list_if_needed();
        let (root, ring) = (fork.writer.reads.root_keyring(), fork.writer.key_store().ring());
        fork.close(self.options.stall_max)?;
        let id = fork.writer.geometry.volume;
        if self.is_reset {
            let tree = ForkTree { present, ..ForkTree::of(self.parent.azs()?) };
            let old_rings = [self.old_ring.clone(), root];
            let rekey = move |name: &str, stored: String| {
                let text = old_rings.iter().find_map(|old| secret_text::open(old.as_deref(), name, &stored));
                text.zip(ring.as_ref()).map_or(stored, |(text, ring)| secret_text::seal(ring, name, &text))
            };
            ForkSwap { tree, name: self.name }.copy_side_files(id, self.options.file_mode, rekey)?;
        }
        Ok(id)
    }

    fn hold(&mut self, id: Uuid) -> Result<(), ForkError> {
        // Hold the new fork's lock while asking the parent's writer to retain its state. The writer refuses that
        // request once the lock is released, so the request of a killed process cannot take effect late.
        let _locks = DirectoryLocks::of_fork(self.parent.azs()?.present(), id)?;
        self.parent.hold(ForkPin { id, name: Some(self.name.into()) }, self.at.clone(), Some(self.data_key))
    }
}
