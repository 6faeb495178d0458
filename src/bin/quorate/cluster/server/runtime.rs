//! Directories for what lasts only as long as a server: its mount, sockets, secrets and temporary files.

use super::account::Account;
use crate::cluster::error::{ClusterError, at_path};
use rustix::fs::{Access, XattrFlags};
use rustix::io::Errno;
use rustix::process::geteuid;
use std::fs::{DirBuilder, File, Permissions};
use std::io;
use std::os::unix::fs::{DirBuilderExt, MetadataExt, PermissionsExt, fchown};
use std::path::{Path, PathBuf};

/// It has nothing but what servers of quorate use, so a copy's server can be kept out of all of it.
pub const OF_ROOT: &str = "/run/quorate";
/// The path of a socket below a longer one would not fit into an address.
const PARENT_BYTES_MAX: usize = 20;

/// The runtime directory of this user, or /tmp if there is none that outlasts a logout.
pub fn parent() -> PathBuf {
    if geteuid().is_root() {
        // If it cannot be made, it is not usable.
        let _ = std::fs::create_dir_all(OF_ROOT)
            .and_then(|()| std::fs::set_permissions(OF_ROOT, Permissions::from_mode(0o755)));
    }
    let named = if geteuid().is_root() { Some(OF_ROOT.into()) } else { std::env::var_os("XDG_RUNTIME_DIR") };
    let lingers =
        || std::env::var_os("USER").is_some_and(|user| Path::new("/var/lib/systemd/linger").join(user).is_file());
    let is_usable = |path: &PathBuf| {
        path.as_os_str().len() <= PARENT_BYTES_MAX
            && is_own(path)
            && rustix::fs::access(path, Access::WRITE_OK).is_ok()
            && (!path.starts_with("/run/user") || lingers())
    };
    named.and_then(|named| Path::new(&named).canonicalize().ok()).filter(is_usable).unwrap_or_else(|| "/tmp".into())
}

pub fn is_own(directory: &Path) -> bool {
    directory.symlink_metadata().is_ok_and(|found| found.is_dir() && found.uid() == geteuid().as_raw())
}

/// Makes a private directory whose name nobody can know beforehand. The lock shows other processes that it is in use, and
/// systemd's cleaning of /tmp respects it.
pub fn create_locked(parent: &Path, prefix: &str) -> Result<(PathBuf, File), ClusterError> {
    let number =
        getrandom::u64().map_err(|e| ClusterError::new(format!("cannot get random numbers from the system: {e}")))?;
    let path = parent.join(format!("{prefix}{number:016x}"));
    create_locked_at(&path).map(|lock| (path, lock))
}

/// The same at a given path. It fails if anything is there.
pub fn create_locked_at(path: &Path) -> Result<File, ClusterError> {
    let lock = DirBuilder::new().mode(0o700).create(path).and_then(|()| File::open(path)).map_err(at_path(path))?;
    lock.lock().map_err(at_path(path))?;
    Ok(lock)
}

/// Lets only this user and the server's account into a directory. That account must not own it: it could then replace the paths
/// that root uses. Without access control lists its whole group gets in.
pub fn admit(directory: &File, account: &Account) -> io::Result<()> {
    if account.uid == geteuid().as_raw() {
        return directory.set_permissions(Permissions::from_mode(0o700));
    }
    match rustix::fs::fsetxattr(directory, "system.posix_acl_access", &access_list(account.uid), XattrFlags::empty()) {
        Err(Errno::OPNOTSUPP) => {
            fchown(directory, None, Some(account.gid))?;
            directory.set_permissions(Permissions::from_mode(0o750))
        }
        set => Ok(set?),
    }
}

/// The kernel's form of `user::rwx,user:UID:r-x,group::---,mask::r-x,other::---`.
fn access_list(uid: u32) -> Vec<u8> {
    const VERSION: u32 = 2;
    let entries: [(u16, u16, u32); 5] = [(0x01, 7, !0), (0x02, 5, uid), (0x04, 0, !0), (0x10, 5, !0), (0x20, 0, !0)];
    let entries =
        entries.map(|(tag, rights, id)| [&tag.to_le_bytes()[..], &rights.to_le_bytes(), &id.to_le_bytes()].concat());
    [&VERSION.to_le_bytes()[..], &entries.concat()].concat()
}
