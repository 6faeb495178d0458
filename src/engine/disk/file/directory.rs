//! Finds a slot's directory and holds it open. Creates it on a blank disk, but never where a disk is not mounted. Also
//! creates the slot's files, and gives the directories of a new disk to the volume's owner.

use crate::config::placement::FORKS;
use crate::engine::disk::file::FileDir;
use crate::engine::disk::mount::is_new_disk;
use crate::engine::disk::owner::{self, Owner};
use crate::engine::format::file_name::{FileName, is_beside_slots, is_system_entry};
use crate::os;
use rustix::fs::{AtFlags, Mode, OFlags};
use rustix::io::Errno;
use std::ffi::OsStr;
use std::fs::File;
use std::io;
use std::os::fd::OwnedFd;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;

/// The nearest existing ancestor of a missing slot directory.
pub(super) struct Above {
    pub dir: OwnedFd,
    /// The number of path components from `dir` to the slot: 1 if `dir` is its AZ, 2 if the AZ's directory is missing
    /// too, and 3 if `dir` is the AZ of a fork's parent.
    pub names: u8,
}

impl FileDir {
    /// The slot's directory, opened at its first use since [`SlotDir::reopen`].
    pub(super) fn directory(&self) -> io::Result<Arc<OwnedFd>> {
        if let Some(dir) = &*self.held.lock() {
            return Ok(dir.clone());
        }
        // Open the directory without holding the lock, because a disk may hang.
        let dir = self.open_directory()?;
        self.check_owner_will_have_access()?;
        self.hold(dir)
    }

    /// Stores `dir` as the slot's open directory, unless another thread has already stored one.
    fn hold(&self, dir: OwnedFd) -> io::Result<Arc<OwnedFd>> {
        let dir = File::from(dir);
        if let Some((slot, disks)) = &self.disks {
            disks.record(*slot, &self.path, &dir);
        }
        let dir = Arc::new(OwnedFd::from(dir));
        let mut held = self.held.lock();
        self.check_not_closed()?;
        Ok(if self.has_failed.load(Ordering::SeqCst) { &dir } else { held.get_or_insert_with(|| dir.clone()) }.clone())
    }

    pub(super) fn open_directory(&self) -> io::Result<OwnedFd> {
        self.check_not_closed()?;
        self.with_descriptor(self.descriptor_timeout(), || Ok(open_dir(&self.path)?))
    }

    /// Opens the slot's directory. If the directory is missing but its AZ exists, this assumes that a blank disk has
    /// replaced a lost disk, and creates the directory. The target of a symbolic link is never created.
    pub(super) fn directory_or_new(&self) -> io::Result<Arc<OwnedFd>> {
        match self.directory() {
            Err(e) if e.kind() == io::ErrorKind::NotFound => {
                self.meter.count_writes(2, 0);
                let above = self.above.lock().take();
                let above = match above {
                    Some(above) => above,
                    None => self.open_above()?,
                };
                self.hold(self.make_directory(above)?)
            }
            other => other,
        }
    }

    /// Opens the nearest existing directory above the slot's directory, normally the AZ. If the AZ's directory is
    /// missing too, a fork opens its parent volume's AZ, and any other volume opens the mount point of a new disk.
    pub(super) fn open_above(&self) -> io::Result<Above> {
        let Some(az) = self.path.parent() else { return Err(io::ErrorKind::NotFound.into()) };
        match (open_dir(az), az.parent()) {
            (Err(Errno::NOENT), Some(disk)) if !az.is_symlink() => {
                if let Some(dir) = self.open_parent_az(disk) {
                    return Ok(Above { dir, names: 3 });
                }
                let dir = open_dir(disk)?;
                if is_new_disk(&dir) { Ok(Above { dir, names: 2 }) } else { Err(io::ErrorKind::NotFound.into()) }
            }
            (az, _) => Ok(Above { dir: az?, names: 1 }),
        }
    }

    /// For a fork, opens the parent volume's AZ directory, which contains the directory `forks`. Returns `None` if the
    /// parent's slot with the same number is missing there, because that may mean that the AZ's disk is not mounted.
    fn open_parent_az(&self, forks: &Path) -> Option<OwnedFd> {
        if !forks.ends_with(FORKS) {
            return None;
        }
        let az = open_dir(forks.parent()?).ok()?;
        let has_slot = rustix::fs::openat(&az, self.path.file_name()?, DIRECTORY, Mode::empty()).is_ok();
        has_slot.then_some(az)
    }

    /// Makes the slot's directory, durably, and the AZ's if it is missing.
    fn make_directory(&self, above: Above) -> io::Result<OwnedFd> {
        let mut dir = above.dir;
        let mut names: Vec<_> = self.path.iter().rev().take(above.names.into()).collect();
        while let Some(name) = names.pop() {
            let owner = match self.owner.get() {
                Some(owner) if !owner.is_root() => *owner,
                _ => Owner::of(&dir)?,
            };
            let new = match owner.create_directory(&dir, name) {
                // The worker of the AZ's other slot has already created the AZ's directory.
                Err(Errno::EXIST) if !names.is_empty() => {
                    rustix::fs::openat(&dir, name, DIRECTORY | OFlags::NOFOLLOW, Mode::empty())?
                }
                created => created?,
            };
            os::file::sync_all(&dir)?;
            dir = new;
        }
        Ok(dir)
    }

    /// Creates a file in the slot's directory, durably. It fails if the volume's owner could not write that file.
    pub(super) fn create_file(&self, dir: &OwnedFd, name: FileName, flags: OFlags) -> io::Result<OwnedFd> {
        self.give_directories_to_owner()?;
        let owner = self.owner_in(dir)?;
        if matches!(name, FileName::Claim(_)) && owner::is_root() && !owner.is_root() {
            // If the root user owns files in the slot, give them to the volume's owner. A root process may have been
            // killed between creating a file and changing its owner, or root may have copied the slot.
            for entry in std::fs::read_dir(&self.path)? {
                let name = entry?.file_name();
                if name.to_str().and_then(FileName::parse).is_some() {
                    owner.take_file_of_root(dir, &name)?;
                }
            }
        }
        let name = name.to_string();
        self.meter.count_writes(2, 0);
        let file = owner.create_file(dir, OsStr::new(&name), flags, self.mode.load(Ordering::Relaxed))?;
        if !owner.can_write(&rustix::fs::fstat(&file)?) {
            rustix::fs::unlinkat(dir, &name, AtFlags::empty())?;
            let message = format!(
                "this process cannot give new files to the volume's owner: run it as user {}, or `chown -R` the volume",
                owner.user()
            );
            return Err(io::Error::new(io::ErrorKind::PermissionDenied, message));
        }
        // ext2, and ext4 without a journal, write the file's inode only when the file itself is synced.
        os::file::sync_all(&file)?;
        os::file::sync_all(dir)?;
        Ok(file)
    }

    /// The owner for new files in the slot. Root uses the directory's owner, which may have changed since the open.
    fn owner_in(&self, dir: &OwnedFd) -> io::Result<Owner> {
        let of_directory = Owner::of(dir)?;
        match self.owner.get() {
            Some(of_volume) if of_directory.is_root() || !owner::is_root() => Ok(*of_volume),
            _ => Ok(of_directory),
        }
    }

    /// The AZ and slot directories that root can write but the volume's owner cannot, each paired with the volume's
    /// owner. An administrator creates such directories on a new disk.
    fn foreign_directories(&self) -> impl Iterator<Item = (&Path, Owner)> {
        let owner = self.owner.get().copied().filter(|owner| !owner.is_root() && owner::is_root());
        self.path.ancestors().take(2).filter_map(move |path| {
            let owner = owner?;
            let stat = rustix::fs::stat(path).ok()?;
            // Change a directory's owner only if the directory belongs to root, or if its slot is blank. Any other
            // directory may rightly belong to another account: an administrator may have given the whole volume to that
            // account while it was open.
            let is_foreign = !owner.can_write(&stat) && (stat.st_uid == 0 || self.is_blank());
            is_foreign.then_some((path, owner))
        })
    }

    fn give_directories_to_owner(&self) -> io::Result<()> {
        self.check_owner_will_have_access()?;
        for (path, owner) in self.foreign_directories().filter(|(path, _)| !path.is_symlink()) {
            owner.take_directory(path)?;
        }
        Ok(())
    }

    /// Refuses a blank slot that the volume's owner cannot write, if it is reached through a symbolic link. The owner
    /// can point the link anywhere, so root must not change the ownership of its target.
    fn check_owner_will_have_access(&self) -> io::Result<()> {
        let Some((link, owner)) = self.foreign_directories().find(|(path, _)| path.is_symlink()) else { return Ok(()) };
        if !self.is_blank() {
            return Ok(());
        }
        let target = link.canonicalize()?;
        let message =
            format!("the volume's owner cannot write {0}: run `chown {1} {0}`", target.display(), owner.user());
        Err(io::Error::new(io::ErrorKind::InvalidData, message))
    }

    fn is_blank(&self) -> bool {
        let mut entries = std::fs::read_dir(&self.path).into_iter().flatten().flatten();
        !entries.any(|entry| entry.file_name().to_str().and_then(FileName::parse).is_some())
    }

    /// Checks that the slot may be created in its AZ, which must contain only entries that belong there. Otherwise the
    /// wrong disk may be mounted.
    pub(super) fn check_slot_may_be_made(&self) -> io::Result<()> {
        let Some(az) = self.path.parent() else { return Err(io::ErrorKind::NotFound.into()) };
        if self.path.is_symlink() {
            // The slot is a symbolic link to a disk that is not mounted. Report the slot as missing rather than blank.
            return Err(io::ErrorKind::NotFound.into());
        }
        // The slot's number in a directory's name. A replaced directory, `slot-<s>.replaced-<n>`, has one, too.
        let slot = |path: &Path| {
            let name = path.file_name()?.to_str()?.strip_prefix("slot-")?;
            name.split('.').next()?.parse::<u8>().ok()
        };
        let entries = match std::fs::read_dir(az) {
            Err(e) if e.kind() == io::ErrorKind::NotFound => return self.open_above().map(drop),
            other => other?,
        };
        for entry in entries {
            let path = entry?.path();
            let name = path.file_name().and_then(|n| n.to_str()).unwrap_or_default();
            if path == self.path.with_extension("new") {
                let message = format!("{}: replacing the slot was interrupted; run it again", path.display());
                return Err(io::Error::new(io::ErrorKind::InvalidData, message));
            }
            let same_az = self.neighbors.iter().any(|neighbor| Some(neighbor.0) == slot(&path));
            let is_expected =
                same_az || name == FORKS || is_system_entry(name) || is_beside_slots(name) && !path.is_dir();
            if !is_expected {
                let message =
                    format!("{} exists but the slot's directory does not: is the right disk mounted?", path.display());
                return Err(io::Error::new(io::ErrorKind::InvalidData, message));
            }
        }
        self.check_owner_will_have_access()
    }
}

const DIRECTORY: OFlags = OFlags::RDONLY.union(OFlags::DIRECTORY).union(OFlags::CLOEXEC);

fn open_dir(path: &Path) -> rustix::io::Result<OwnedFd> {
    rustix::fs::open(path, DIRECTORY, Mode::empty())
}
