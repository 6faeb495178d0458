//! The owner of new files and directories.
//!
//! Root may run a command on a volume that belongs to a service. The files that it makes must belong to the service, too,
//! which could not open its volume otherwise. All changes go through descriptors, so that a link that the service puts
//! in a path makes root change nothing else.

use crate::os;
use rustix::fs::{Gid, Mode, OFlags, Stat, Uid};
use rustix::io::Errno;
use std::io;
use std::os::fd::AsFd;
use std::path::Path;

/// Gives a file that was just made the owner and group of its directory, durably. Only root can.
pub(crate) fn inherit(new: impl AsFd, directory: impl AsFd) -> io::Result<()> {
    if !is_root() {
        return Ok(());
    }
    let (is, should) = (rustix::fs::fstat(&new)?, rustix::fs::fstat(directory)?);
    if (is.st_uid, is.st_gid) != (should.st_uid, should.st_gid) && give(&new, &should)? {
        os::file::sync_all(&new)?;
    }
    Ok(())
}

/// Gives an empty directory the owner, group and mode of the directory `like`. Only root can.
pub(crate) fn inherit_dir(new: impl AsFd, like: impl AsFd) -> io::Result<()> {
    if is_root() {
        let should = rustix::fs::fstat(like)?;
        if give(&new, &should)? {
            rustix::fs::fchmod(&new, Mode::from_raw_mode(should.st_mode))?;
            os::file::sync_all(&new)?;
        }
    }
    Ok(())
}

/// Makes a directory, and gives it the owner, group and mode of the directory `like`.
pub(crate) fn make_dir(path: &Path, like: &Path) -> io::Result<()> {
    std::fs::create_dir(path)?;
    take_over_dir(path, like)
}

/// Does what [`inherit_dir`] does, by paths.
pub(crate) fn take_over_dir(path: &Path, like: &Path) -> io::Result<()> {
    let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC;
    let open = |path, flags| rustix::fs::open(path, flags, Mode::empty());
    inherit_dir(open(path, flags | OFlags::NOFOLLOW)?, open(like, flags)?)
}

/// Makes a symbolic link that belongs to the owner of the directory `like`.
pub(crate) fn make_link(target: &Path, path: &Path, like: &Path) -> io::Result<()> {
    std::os::unix::fs::symlink(target, path)?;
    if is_root()
        && let Some(link) = os::file::open_link(path)?
    {
        give(&link, &rustix::fs::stat(like)?)?;
    }
    Ok(())
}

pub(crate) fn is_root() -> bool {
    rustix::process::geteuid().is_root()
}

/// Changes owner and group. False where root may not: in a container it can lack that right, or not know the owner.
/// The new file stays root's then, as on a volume without another owner.
fn give(new: impl AsFd, should: &Stat) -> io::Result<bool> {
    let (owner, group) = (Uid::from_raw(should.st_uid), Gid::from_raw(should.st_gid));
    match os::file::set_owner(new, owner, group) {
        Err(Errno::PERM | Errno::INVAL | Errno::OPNOTSUPP) => Ok(false),
        other => Ok(other.map(|()| true)?),
    }
}
