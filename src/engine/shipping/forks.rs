//! Includes a volume's named forks in its backup and standbys. Each fork has its own backup in the bucket, and is
//! listed in its parent's lineage. A *family* is a root volume and all forks below it.
//!
//! The [`scheduler`] starts an [`upload`] for each fork, and the [`followers`] keep a standby's forks up to date. Both
//! find a fork's files through its [`place`].

pub(crate) mod followers;
pub(crate) mod former_writer;
pub(crate) mod place;
pub(crate) mod scheduler;
mod upload;

use uuid::Uuid;

/// The maximum number of forks that a backup or a standby keeps open at once. If there are more, they are opened in
/// rotation.
const OPEN_MAX: usize = 8;
/// The maximum number of levels of forks that are read from a bucket. The limit also ends a cycle in the lists of
/// forks.
pub(crate) const DEPTH_MAX: usize = 64;

/// The identity that a fork gets in a restored volume or a standby. It is derived from the parent's identity, so that a
/// lineage of the fork can be matched with the right lineage of the parent.
pub(crate) fn identity_of_copy(fork: Uuid, parent: Uuid) -> Uuid {
    const RANDOM_BITS: u128 = (1 << 62) - 1;
    Uuid::from_u128(fork.as_u128() ^ parent.as_u128() & RANDOM_BITS)
}
