//! The permissions of a file that replaces another.

use rustix::fs::{XattrFlags, fremovexattr, fsetxattr, lgetxattr};
use rustix::io::Errno;
use std::fs::{File, Metadata, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt, PermissionsExt, fchown};
use std::path::Path;

/// The mode of a file that only its owner can use.
pub const PRIVATE: u32 = 0o600;
const ACL: &str = "system.posix_acl_access";
/// The size limit of an extended attribute in Linux.
const ACL_BYTES_MAX: usize = 64 << 10;

/// Gives `new` the owner, the mode and the access control list of the file at `path`, whose metadata is `old`. If this
/// process cannot give it the same group, no group gets access.
pub fn keep(new: &File, path: &Path, old: &Metadata) -> io::Result<()> {
    let has_group = fchown(new, None, Some(old.gid())).is_ok();
    let mut acl = vec![0; ACL_BYTES_MAX];
    let copied = match lgetxattr(path, ACL, &mut acl[..]) {
        Ok(len) => fsetxattr(new, ACL, &acl[..len], XattrFlags::empty()),
        // The new file may have inherited a list from its directory.
        Err(Errno::NODATA) => fremovexattr(new, ACL),
        Err(e) => Err(e),
    };
    if !matches!(copied, Err(Errno::NODATA | Errno::OPNOTSUPP)) {
        copied?;
    }
    let mode = old.mode() & if has_group { 0o777 } else { 0o707 };
    // A file system without modes refuses every change, so ask for none that is not needed.
    if new.metadata()?.mode() & 0o777 != mode {
        new.set_permissions(Permissions::from_mode(mode))?;
    }
    match fchown(new, Some(old.uid()), None) {
        // Only root can give a file away, and in a container only to the users that it knows.
        Err(e) if matches!(e.raw_os_error(), Some(libc::EPERM | libc::EINVAL | libc::EOPNOTSUPP)) => Ok(()),
        given => given,
    }
}
