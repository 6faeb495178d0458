//! Convenient ways to open a volume: create it if it is missing, or keep it in memory.

use crate::config::options::Options;
use crate::config::placement::Placement;
use crate::engine::slot::new_place;
use crate::engine::slot::placement;
use crate::engine::writer::lifecycle::open::OpenVolume;
use crate::engine::writer::lifecycle::open::if_missing::open_or_create;
use crate::error::OpenError;
use crate::health::event::Action;
use crate::volume::Volume;
use crate::volume::member::Member;

impl Volume {
    /// Opens a volume for writing, creating it if none has ever existed there.
    ///
    /// | Found | Result |
    /// |---|---|
    /// | a volume or any part of one, even a damaged one, a standby, or an unfinished restore | what [`open`](Volume::open) does, errors included |
    /// | empty directories; `lost+found`, `.DS_Store` and the like do not count | what [`create`](Volume::create) does |
    /// | a creation that a kill or a full disk interrupted | finishes it, or starts over |
    /// | no directory at the only path | durably creates the directory and the volume. The parent directory must exist |
    /// | no directory at one of several paths | [`OpenError::Missing`] |
    /// | a missing path such as `a,b,c`, or only one of a volume's directories | [`OpenError::Placement`] |
    /// | other files | [`OpenError::NotEmpty`] |
    /// | the lock file of a killed writer, but nothing in the slots | [`OpenError::Quorum`] |
    /// | nothing, at or below a mount point whose disk is not mounted | [`OpenError::NotMounted`] |
    /// | nothing, but the bucket of `Options::backup` holds a backup | [`OpenError::BackupExists`] |
    /// | nothing, and that bucket cannot be read | [`OpenError::Failed`], with the bucket's error |
    ///
    /// Among concurrent callers, one gets the volume and the others get [`OpenError::Locked`] or [`OpenError::Outbid`].
    ///
    /// # Disks that are not mounted
    /// This method knows the mount points in `/etc/fstab`, and those of the systemd units that are written or enabled
    /// in `/etc/systemd/system` and `/run/systemd`, as far as it may read them. It cannot know others: a disk that is
    /// mounted by hand, by a script or by ZFS, one behind a bind mount, or one that a container was started without.
    /// Nor can it know that a volume was moved away, that all its files were deleted, or that a relative path has
    /// another working directory.
    ///
    /// A path that does not exist without its disk is safe however the disk is mounted: `/disk/app/store`, if `app` is on the
    /// disk, or each of several paths below its mount point. If a new volume must never be created, call `open`.
    ///
    /// # Errors
    /// The errors above, and those of `open` and `create`.
    pub fn open_or_create(at: impl Into<Placement>, options: &Options) -> Result<Volume, OpenError> {
        let at = at.into();
        let open = || super::requests::let_go::open_after_asking(&at, options);
        Volume::opened_by(Action::Opened, options, || open_or_create(&at, options, options.backup.as_ref(), open, Ok))
    }

    /// [Joins](Volume::join) a volume, and creates it first where [`open_or_create`](Volume::open_or_create) would. Any
    /// number of processes may call it concurrently: all become members of one volume. With a
    /// [synchronous](crate::manual::synchronous) backup, any number of machines may do so too.
    ///
    /// # Errors
    /// The errors of `join` and `open_or_create`.
    pub fn join_or_create(at: impl Into<Placement>, options: &Options) -> Result<Member, OpenError> {
        let at = at.into();
        let join = || Volume::join(at.clone(), options);
        Volume::check_backup(options, options.keys.is_some())?;
        #[cfg(feature = "backup")]
        let _turn = super::sites::creation::wait_for_turn(&at, options)?;
        let created = |volume: OpenVolume| {
            #[cfg(feature = "backup")]
            if options.synchronous_bucket().is_some()
                && let Some(backup) = &options.backup
            {
                crate::engine::shipping::commit_mode::set(&volume, backup)?;
            }
            // Ignore a failure to close the volume that was just created: it has no commits to lose, and a failover
            // candidate may have taken it over already. This process joins the volume next, and finds any damage then.
            drop(volume.close(options.stall_max));
            Ok(None)
        };
        // Create the volume without a backup or control socket. The first member to become the writer starts both.
        let of_creation = Options { backup: None, door: false, ..options.clone() };
        match open_or_create(&at, &of_creation, options.backup.as_ref(), || join().map(Some), created)? {
            Some(member) => Ok(member),
            None => join(),
        }
    }

    /// Calls `make`, which creates a volume at `at`, for the `quorate` command. A single missing directory is created
    /// first, and removed again if `make` fails and leaves it empty. Several directories must already exist, because a
    /// missing one may belong to a disk that is not mounted.
    ///
    /// # Errors
    /// The errors of `make`, or the directory cannot be created.
    #[doc(hidden)]
    pub fn in_new_directory<R, E: From<OpenError>>(
        at: &Placement,
        make: impl FnOnce() -> Result<R, E>,
    ) -> Result<R, E> {
        new_place::in_new_directory(at, make)
    }

    /// Checks the disks below directories to which the `quorate` command is about to move a volume.
    ///
    /// # Errors
    /// Those with which a creation refuses disks.
    #[doc(hidden)]
    pub fn check_disks(at: &Placement, options: &Options) -> Result<(), OpenError> {
        placement::check_disks(at, options.allow_volatile, options.allow_remote)
    }

    /// The options with which the volume was opened.
    pub(crate) fn options_of_open(&self) -> &Options {
        &self.handle.writer.options
    }

    /// An empty volume in memory, for tests: see [`temporary_with`](Volume::temporary_with).
    ///
    /// # Errors
    /// The process cannot start any more threads.
    pub fn temporary() -> Result<Volume, OpenError> {
        Volume::temporary_with(&Options::default())
    }

    /// An empty volume in memory, with options. It is gone once it is closed or dropped, or the process exits.
    ///
    /// A temporary volume uses the normal engine: each record is written to six segment files, and acknowledged on
    /// four. But these files are in the memory of this process. So the volume needs no file system and no file
    /// descriptor, and:
    ///
    /// - It has no path. It cannot be opened again or joined, and its slots cannot be replaced.
    ///   [`View::clone_to`](crate::View::clone_to) copies it to directories.
    /// - [`Options::max_bytes`] is at most a twelfth of the process's [memory limit](Options::cache_bytes), or 128 MiB
    ///   if that is more.
    ///
    /// # Errors
    /// An option is out of range, a key cannot be used, or the process cannot start any more threads.
    pub fn temporary_with(options: &Options) -> Result<Volume, OpenError> {
        Volume::opened_by(Action::Opened, options, || OpenVolume::temporary(options))
    }
}
