//! Creates every file, directory and link of a volume, and gives it to the volume's owner.
//!
//! Root may run a command on a volume that belongs to a service. The service could not open its volume if the new files
//! stayed root's. So no other module creates anything in a volume, which `tests/tidy/owners.rs` checks.
//!
//! A volume belongs to the owner of most of its slots. Within one directory that is the owner of the slots in it, or else
//! of the directory itself. A directory that joins the volume, such as the one on a new disk, is given to the owner first.
//!
//! Only root can give a file away. Any other account can write another's volume only through the group or the world
//! permissions of its directories. Its new files get the same permissions, so that the owner can write them.
//!
//! All changes go through file descriptors, so that the service cannot redirect root's changes with a symbolic link.

use crate::base::lsn::Slot;
use crate::os;
use rustix::fs::{AtFlags, CWD, FileType, Gid, Mode, OFlags, Stat, Uid};
use rustix::io::Errno;
use std::ffi::OsStr;
use std::fs::File;
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::path::Path;

const DIRECTORY: OFlags = OFlags::RDONLY.union(OFlags::DIRECTORY).union(OFlags::CLOEXEC);
const GROUP_WRITES: u32 = 0o020;
const WORLD_WRITES: u32 = 0o002;

/// The account that a volume belongs to.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Owner {
    user: u32,
    group: u32,
    /// The permission bits of the volume's directories. If this is 0, new directories get their permissions from the
    /// umask.
    directory_mode: u32,
}

impl Owner {
    fn of_stat(stat: &Stat) -> Owner {
        Owner { user: stat.st_uid, group: stat.st_gid, directory_mode: permissions(stat) }
    }

    /// The owner of new entries in an open directory of a volume.
    pub fn of(directory: impl AsFd) -> io::Result<Owner> {
        let own = Owner::of_stat(&rustix::fs::fstat(&directory)?);
        let of_slots = Owner::of_slots(&directory, Path::new(""), own);
        Ok(of_slots.into_iter().find(|owner| !owner.is_root()).unwrap_or(own))
    }

    /// The owner of new entries in a volume's directory, given by its path.
    pub fn at(directory: &Path) -> io::Result<Owner> {
        let own = Owner::of_stat(&rustix::fs::stat(directory)?);
        Ok(Owner::of_slots(CWD, directory, own).into_iter().find(|owner| !owner.is_root()).unwrap_or(own))
    }

    /// The owner of new files in the slots of an AZ. A member of the owner's group may have made one of those slots.
    pub fn of_files_in_slots(az: &Path) -> io::Result<Owner> {
        let own = Owner::of_stat(&rustix::fs::stat(az)?);
        Ok(Owner::most_common(&[Owner::of_slots(CWD, az, own), vec![own]].concat()).unwrap_or(own))
    }

    /// The owner of each slot in an AZ.
    pub fn of_slots_in(az: &Path) -> Vec<Owner> {
        rustix::fs::stat(az).map(|stat| Owner::of_slots(CWD, az, Owner::of_stat(&stat))).unwrap_or_default()
    }

    /// The owner of each slot in `az`. A symbolic link is attributed to the AZ's owner and not followed, because it may
    /// lead to a hung disk.
    fn of_slots(base: impl AsFd, az: &Path, of_az: Owner) -> Vec<Owner> {
        let owner = |slot: Slot| {
            let stat = rustix::fs::statat(&base, az.join(format!("slot-{slot}")), AtFlags::SYMLINK_NOFOLLOW).ok()?;
            Some(if kind(&stat) == FileType::Directory { Owner::of_stat(&stat) } else { of_az })
        };
        Slot::ALL.into_iter().filter_map(owner).collect()
    }

    /// Chooses the owner of a new volume in these directories. If this process is root, that is the account that owns
    /// most of them. Otherwise it is this process's account.
    pub fn of_new_volume(directories: &[impl AsRef<Path>]) -> io::Result<Owner> {
        let found = directories.iter().map(|directory| Owner::at(directory.as_ref()));
        let found = found.collect::<io::Result<Vec<_>>>()?;
        match Owner::most_common(&found) {
            Some(owner) if is_root() => Ok(owner),
            _ => Ok(Owner::this_process()),
        }
    }

    pub fn this_process() -> Owner {
        let user = rustix::process::geteuid().as_raw();
        Owner { user, group: rustix::process::getegid().as_raw(), directory_mode: 0 }
    }

    /// The owner whose user id occurs most often in `owners`. In a tie, the first owner that is not root wins, because
    /// root can use anybody's files.
    pub fn most_common(owners: &[Owner]) -> Option<Owner> {
        let count = |owner: &Owner| owners.iter().filter(|other| other.user == owner.user).count();
        owners.iter().rev().max_by_key(|owner| (count(owner), !owner.is_root())).copied()
    }

    pub fn user(self) -> u32 {
        self.user
    }

    pub fn is_root(self) -> bool {
        self.user == 0
    }

    /// Returns this owner with its `directory_mode` cleared, so that new files inherit no permissions from the volume's
    /// directories.
    pub fn without_mode(self) -> Owner {
        Owner { directory_mode: 0, ..self }
    }

    /// Whether the permissions of a file or directory let the owner write it.
    pub fn can_write(self, stat: &Stat) -> bool {
        let mode = permissions(stat);
        self.is_root()
            || stat.st_uid == self.user
            || stat.st_gid == self.group && mode & GROUP_WRITES != 0
            || mode & WORLD_WRITES != 0
    }

    /// Whether the volume's owner is certainly denied access to a directory. Group permissions count as access, because
    /// the owner's supplementary groups are not known.
    pub fn is_shut_out_of(self, directory: &Stat) -> bool {
        !self.is_root() && directory.st_uid != self.user && permissions(directory) & 0o011 == 0
    }

    /// Creates a file, which must not exist. `flags` say how it is opened.
    pub fn create_file(self, directory: impl AsFd, name: &OsStr, flags: OFlags, mode: u32) -> Result<OwnedFd, Errno> {
        let flags = flags | OFlags::CREATE | OFlags::EXCL | OFlags::CLOEXEC;
        let file = rustix::fs::openat(&directory, name, flags, os::mode(mode))?;
        if let Err(e) = self.give(&file) {
            // Remove the new file, because the volume's owner would be unable to open it. Report the first error, not
            // that of the removal.
            let _ = rustix::fs::unlinkat(&directory, name, AtFlags::empty());
            return Err(e);
        }
        Ok(file)
    }

    /// Creates a directory, which must not exist, and opens it. The caller makes its name durable.
    pub fn create_directory(self, above: impl AsFd, name: &OsStr) -> Result<OwnedFd, Errno> {
        rustix::fs::mkdirat(&above, name, Mode::from(0o777))?;
        let new = rustix::fs::openat(&above, name, DIRECTORY | OFlags::NOFOLLOW, Mode::empty())?;
        if let Err(e) = self.give(&new) {
            // Remove the new directory, because the volume's owner would be unable to write to it. Report the first
            // error, not that of the removal.
            let _ = rustix::fs::unlinkat(&above, name, AtFlags::REMOVEDIR);
            return Err(e);
        }
        Ok(new)
    }

    /// Creates a directory at `path` that belongs to the volume's owner. The directory must not exist yet.
    pub fn make_dir(self, path: &Path) -> io::Result<()> {
        Ok(self.create_directory(CWD, path.as_os_str()).map(drop)?)
    }

    /// Makes a symbolic link.
    pub fn make_link(self, target: &Path, path: &Path) -> io::Result<()> {
        std::os::unix::fs::symlink(target, path)?;
        if is_root()
            && let Some(link) = os::file::open_link(path)?
        {
            is_permitted(os::file::set_owner(&link, Uid::from_raw(self.user), Gid::from_raw(self.group)))?;
        }
        Ok(())
    }

    /// Changes the owner of a newly bound socket, if this process is root. It uses the name, because a socket cannot be
    /// opened.
    pub fn take_socket(self, directory: impl AsFd, name: &str) -> io::Result<()> {
        if is_root() {
            let user = Some(Uid::from_raw(self.user));
            let group = Some(Gid::from_raw(self.group));
            is_permitted(rustix::fs::chownat(directory, name, user, group, AtFlags::SYMLINK_NOFOLLOW))?;
        }
        Ok(())
    }

    /// If this process is root, transfers a directory to the volume's owner when the directory joins the volume. Fails
    /// for a symbolic link.
    pub fn take_directory(self, path: &Path) -> io::Result<()> {
        if is_root() {
            self.give(rustix::fs::open(path, DIRECTORY | OFlags::NOFOLLOW, Mode::empty())?)?;
        }
        Ok(())
    }

    /// Transfers a root-owned file to the owner if the owner cannot write it. A file with several hard links is left
    /// alone, because it could be any file.
    pub fn take_file_of_root(self, directory: impl AsFd, name: &OsStr) -> io::Result<()> {
        let is_wanted = |stat: Stat| {
            kind(&stat) == FileType::RegularFile && stat.st_uid == 0 && stat.st_nlink == 1 && !self.can_write(&stat)
        };
        if !rustix::fs::statat(&directory, name, AtFlags::SYMLINK_NOFOLLOW).is_ok_and(is_wanted) {
            return Ok(());
        }
        let flags = OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
        let file = match rustix::fs::openat(&directory, name, flags, Mode::empty()) {
            Err(Errno::NOENT) => return Ok(()),
            opened => opened?,
        };
        if is_wanted(rustix::fs::fstat(&file)?) {
            self.give(&file)?;
        }
        Ok(())
    }

    /// Transfers an open file or directory to the owner, durably and as far as this process is permitted.
    fn give(self, file: impl AsFd) -> Result<(), Errno> {
        let stat = rustix::fs::fstat(&file)?;
        let is_directory = kind(&stat) == FileType::Directory;
        let own_mode = permissions(&stat);
        let (user, mode) = if is_root() {
            (self.user, if is_directory && self.directory_mode != 0 { self.directory_mode } else { own_mode })
        } else if stat.st_uid != self.user && !self.is_root() {
            (stat.st_uid, own_mode | self.shared_permissions(is_directory))
        } else {
            return Ok(());
        };
        if (stat.st_uid, stat.st_gid, own_mode) == (user, self.group, mode) {
            return Ok(());
        }
        // Changing the file's owner can fail in a container, where root may lack that right, or the owner's user ID may
        // not be mapped.
        let is_given = is_permitted(os::file::set_owner(&file, Uid::from_raw(user), Gid::from_raw(self.group)))?;
        let is_open_to_all = !is_root() && self.directory_mode & WORLD_WRITES != 0;
        if mode != own_mode && (is_given || is_open_to_all) {
            is_permitted(rustix::fs::fchmod(&file, os::mode(mode)))?;
        }
        os::file::sync_all(&file)
    }

    /// The group and world permission bits for a new file or directory. They give access to whoever is allowed to write
    /// the volume's directories.
    fn shared_permissions(self, is_directory: bool) -> u32 {
        let writers = self.directory_mode & (GROUP_WRITES | WORLD_WRITES);
        let readers = writers << 1;
        writers | readers | if is_directory { writers >> 1 } else { 0 }
    }
}

/// Creates a file for reading and writing. The file must not exist yet, and gets the same owner as its directory.
pub(crate) fn create_file(path: &Path, mode: u32) -> io::Result<File> {
    let owner = Owner::at(path.parent().unwrap_or(path))?;
    Ok(owner.create_file(CWD, path.as_os_str(), OFlags::RDWR, mode)?.into())
}

/// Creates a directory with the same owner as the directory `like`.
pub(crate) fn make_dir(path: &Path, like: &Path) -> io::Result<()> {
    Owner::at(like)?.make_dir(path)
}

/// Creates a symbolic link with the same owner as the directory `like`.
pub(crate) fn make_link(target: &Path, path: &Path, like: &Path) -> io::Result<()> {
    Owner::at(like)?.make_link(target, path)
}

pub(crate) fn is_root() -> bool {
    rustix::process::geteuid().is_root()
}

/// Maps the result of an ownership or mode change to false if this process or the file system does not permit it.
fn is_permitted(change: Result<(), Errno>) -> Result<bool, Errno> {
    match change {
        Err(Errno::PERM | Errno::INVAL | Errno::OPNOTSUPP) => Ok(false),
        Err(e) => Err(e),
        Ok(()) => Ok(true),
    }
}

fn kind(stat: &Stat) -> FileType {
    FileType::from_raw_mode(stat.st_mode)
}

#[allow(clippy::useless_conversion, reason = "systems differ in the width of a mode")]
fn permissions(stat: &Stat) -> u32 {
    u32::from(stat.st_mode) & 0o7777
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_volume_belongs_to_the_owner_of_most_slots() {
        let table: [(&[u32], Option<u32>); 7] = [
            (&[], None),
            (&[7, 7, 0, 0, 7, 7], Some(7)),
            (&[0, 0, 7, 7], Some(7)),
            (&[7, 7, 0, 0], Some(7)),
            // A disk of another account's volume is mounted in the place of one.
            (&[0, 0, 9, 9, 0, 0], Some(0)),
            (&[9, 9, 7, 7, 7, 7], Some(7)),
            (&[7, 9, 0], Some(7)),
        ];
        for (users, expected) in table {
            let owners = Vec::from_iter(users.iter().map(|&user| Owner { user, group: 1, directory_mode: 0o700 }));
            assert_eq!(Owner::most_common(&owners).map(Owner::user), expected, "{users:?}");
        }
    }
}
