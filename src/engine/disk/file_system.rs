//! Classifies the file systems below a volume: whether other machines write to them, and whether they survive a
//! restart.

use crate::os::Locality::{Local, Remote, Volatile};
use crate::os::file_system::locality;

/// Whether other machines may write to the file system without causing an event on this machine. That is assumed unless
/// the file system is known to be local.
pub(crate) fn is_remote(kind: &str) -> bool {
    !matches!(locality(kind), Local | Volatile)
}

/// Whether a volume on this kind of file system needs the user's explicit permission.
pub(crate) fn needs_permission(kind: &str) -> bool {
    locality(kind) == Remote
}

/// Whether the contents of the file system do not survive a restart.
pub(crate) fn is_volatile(kind: &str) -> bool {
    locality(kind) == Volatile
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_file_systems_that_are_known_to_be_local_count_as_local() {
        for kind in ["ext4", "xfs", "btrfs", "zfs", "tmpfs"] {
            assert!(!is_remote(kind) && !needs_permission(kind), "{kind}");
        }
        for kind in ["overlayfs", "kafs", "beegfs", "panfs", "stornext", "vxfs", "other", "nfs", "fuse"] {
            assert!(is_remote(kind), "{kind}");
        }
        assert!(needs_permission("nfs") && !needs_permission("overlayfs") && !needs_permission("other"));
    }
}
