//! Creates a volume on real disks, and gives a new volume its first contents.

use crate::base::locks::Mutex;
use crate::base::lsn::{Slot, SlotSet};
use crate::base::time::NEVER;
use crate::config::backup::Backup;
use crate::config::options::Options;
use crate::config::placement::Placement;
use crate::engine::checkpoint::fork_pin;
use crate::engine::format::superblock::{Durability, Geometry};
use crate::engine::recovery::open;
use crate::engine::recovery::read_keys;
use crate::engine::seal::keyring::Keyring;
use crate::engine::slot::fork_places;
use crate::engine::slot::lock_files::WriterLocks;
use crate::engine::slot::new_place::{self, PlaceVerdict};
use crate::engine::slot::placement::{Azs, az_paths};
use crate::engine::slot::workers::{Workers, start};
use crate::engine::writer::append::content::{ChangeKind, MtrChange, MtrContent};
use crate::engine::writer::lifecycle::open::{OpenVolume, existing_backup, new_directories, new_id, refused_cold};
use crate::engine::writer::tickets::CommitStatus;
use crate::error::{KeyError, OpenError, WriteError};

#[derive(Clone, Copy, PartialEq, Eq)]
enum NewVolume {
    Plain,
    Clone,
    /// A fork, and the AZs in which its directories were made.
    Fork {
        no_backup: bool,
        present: [bool; 3],
    },
}

impl OpenVolume {
    pub fn create(at: &Placement, options: &Options) -> Result<OpenVolume, OpenError> {
        super::if_missing::in_new_directory(at, || OpenVolume::create_for(at, options, options.backup.as_ref()))
    }

    /// Creates a volume that will get `backup`, unless the bucket holds one already.
    pub(super) fn create_for(
        at: &Placement,
        options: &Options,
        backup: Option<&Backup>,
    ) -> Result<OpenVolume, OpenError> {
        // If the directories already hold a volume, report that error, and do not check the bucket for an existing
        // backup.
        let is_occupied = backup.is_some() && new_place::answers(at)? && new_place::judge(at)? == PlaceVerdict::Open;
        if !is_occupied {
            existing_backup::check_none(backup, None)?;
        }
        OpenVolume::create_as(at, options, NewVolume::Plain)
    }

    /// Creates the volume of a clone. It is marked as unfinished until
    /// [`finish_clone`](crate::engine::writer::Writer::finish_clone).
    pub fn create_clone(at: &Placement, options: &Options) -> Result<OpenVolume, OpenError> {
        OpenVolume::create_as(at, options, NewVolume::Clone)
    }

    /// Creates the volume of a named fork in the empty AZs that are `present`. It is not connected to its parent's state until it is opened again.
    pub fn create_fork(
        at: &Placement,
        present: [bool; 3],
        options: &Options,
        no_backup: bool,
    ) -> Result<OpenVolume, OpenError> {
        let fork = OpenVolume::create_as(at, options, NewVolume::Fork { no_backup, present })?;
        fork.append_first_state()?;
        Ok(fork)
    }

    /// Appends a filler, so that even a fork without commits has a state to back up. A close makes the filler durable.
    pub fn append_first_state(&self) -> Result<(), OpenError> {
        let writer = &self.writer;
        let appended = writer.checkpointer.wait(writer.history_deadline(), || Ok(writer.appender.append_padding(0)));
        appended.map(drop).map_err(|error| OpenError::failed("the fork's first record could not be written", error))
    }

    fn create_as(at: &Placement, options: &Options, kind: NewVolume) -> Result<OpenVolume, OpenError> {
        options.check()?;
        let is_fork = matches!(kind, NewVolume::Fork { .. });
        if !is_fork {
            fork_places::check_outside(at)?;
        }
        let clone = kind == NewVolume::Clone;
        let volume = match kind {
            NewVolume::Fork { no_backup: true, .. } => fork_pin::left_out(new_id()?),
            _ => new_id()?,
        };
        let keyring = match &options.keys {
            Some(keys) if is_fork => {
                let root = read_keys::of_root(&az_paths(at)?, Some(keys))?.ring().ok_or(KeyError::NotSealed)?;
                Some(root.of_fork(volume, Some(keys)))
            }
            keys => keys.as_ref().map(|keys| Keyring::new(volume, keys)).transpose()?,
        };
        let (azs, locks) = match kind {
            NewVolume::Fork { present, .. } => fork_directories(at, present, options)?,
            _ => new_directories(at, options, 1, clone)?,
        };
        let workers = start(&azs, options)?;
        let geometry = Geometry {
            volume,
            log: volume,
            page_size: options.page_size,
            block_size: azs.new_block(options.small_blocks),
            pg_size: options.pg_size,
            is_fork,
        };
        let locks = Mutex::new(locks);
        let create = if clone { open::create_clone::<Workers> } else { open::create::<Workers> };
        let opened = create(&workers, geometry, Durability::Dsync)?;
        // A new volume has no earlier writer, so mark the lock file as `quiet` (no earlier write is in flight). This is
        // done only after the creation, so that the mark also proves that a volume existed here.
        WriterLocks::record_quiet(&locks);
        let volume = OpenVolume::assemble(opened, azs.clone(), workers, locks, options, false, None)?;
        if let Err(error) = volume.check_holes(options.cold.unwrap_or_default()) {
            drop(volume);
            azs.remove(at).map_err(|(path, source)| OpenError::Io { path, source })?;
            return Err(refused_cold(error));
        }
        volume.begin_new(keyring, options)
    }

    /// Gives a new volume its keys, page 0 and its history window.
    pub(super) fn begin_new(self, keyring: Option<Keyring>, options: &Options) -> Result<OpenVolume, OpenError> {
        if let Some(keyring) = keyring {
            self.writer
                .keys
                .rekey_to(&keyring)
                .map_err(|error| OpenError::failed("the keys could not be written", error))?;
        }
        if !self.writer.geometry.is_fork {
            self.make_root()?;
        }
        self.set_window(options)?;
        self.set_cold_of(options)?;
        Ok(self)
    }

    /// Creates page 0, which always exists.
    pub fn make_root(&self) -> Result<(), OpenError> {
        let mut content = MtrContent::default();
        content.changes.push(MtrChange { page: crate::PageId::ROOT, what: ChangeKind::Zero, fresh: true });
        let failed = |error: WriteError| OpenError::failed("page 0 could not be written", error);
        let end = match self.writer.append(&content) {
            Err(WriteError::OutOfSpace { .. }) => {
                let first = self.real.as_ref().map(|real| real.azs.paths[0].clone());
                return Err(OpenError::OutOfSpace(first.unwrap_or_default()));
            }
            other => other.map_err(failed)?,
        };
        loop {
            self.writer.replication.wait_decided(end, NEVER);
            match self.writer.tickets.status(end) {
                CommitStatus::Durable => return Ok(()),
                CommitStatus::Waiting => (),
                CommitStatus::Ended(ended) => return Err(failed(ended.refusal())),
            }
        }
    }
}

/// The directories of a new fork, with their slots and locks. The lock of the parent's forks keeps other processes away.
fn fork_directories(at: &Placement, present: [bool; 3], options: &Options) -> Result<(Azs, WriterLocks), OpenError> {
    let slots: SlotSet = Slot::ALL.into_iter().filter(|slot| present[slot.az_among(at.paths().len())]).collect();
    let mut azs = Azs::open(at, options.allow_volatile, options.allow_remote)?.only(slots);
    // An AZ that is left out may hold an earlier fork, of which nothing must be used.
    azs.backup = Default::default();
    azs.silent = azs.silent.union(SlotSet::ALL.minus(slots));
    let mut azs = azs.with_new_slots(options.file_mode)?;
    let (locks, silent) = WriterLocks::take(&azs, 1, options.door, &options.address)?;
    azs.silent = azs.silent.union(silent);
    Ok((azs, locks))
}
