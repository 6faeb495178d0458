//! Takes a volume's named forks along. Each has a backup of its own in the bucket, and its parent's line lists it.
//!
//! The [`scheduler`] starts an [`upload`] for each fork, and the [`followers`] keep those of a standby. Both find a fork's
//! files by its [`place`].

pub(crate) mod followers;
pub(crate) mod former_writer;
pub(crate) mod place;
pub(crate) mod scheduler;
mod upload;

use uuid::Uuid;

/// The most forks that a backup or a standby keeps open. Further ones take turns.
const OPEN_MAX: usize = 8;
/// The most levels of forks that are read from a bucket. It ends a circle of lists.
pub(crate) const DEPTH_MAX: usize = 64;

/// The identity of a fork's copy in a restored volume or a standby. It shows which lines of the two belong together.
pub(crate) fn identity_of_copy(fork: Uuid, parent: Uuid) -> Uuid {
    const RANDOM_BITS: u128 = (1 << 62) - 1;
    Uuid::from_u128(fork.as_u128() ^ parent.as_u128() & RANDOM_BITS)
}
