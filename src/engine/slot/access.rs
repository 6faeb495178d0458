//! The access of one process to a volume: its slots, and the keys, bucket and branch with which it reads them.

use crate::config::placement::AzPaths;
use crate::engine::disk::Fleet;
use crate::engine::remote::fallback::BucketFallback;
use crate::engine::seal::key_store::KeyStore;
use std::sync::Arc;

/// The six slots, together with this process's encryption keys, bucket and chosen branch. An open needs all of these
/// when it first examines the volume. After that it needs only the slots, a [`Fleet`].
pub(crate) trait VolumeAccess: Fleet {
    /// The encryption keys of this process. `None` in tests that use only unencrypted volumes.
    fn key_store(&self) -> Option<Arc<KeyStore>> {
        None
    }

    /// The buckets that have a copy of the log. None on simulated disks.
    fn fallback(&self) -> Option<Arc<BucketFallback>> {
        None
    }

    /// The directories of the AZs, from which a fork finds its root's keys. None on simulated disks.
    fn az_paths(&self) -> Option<AzPaths> {
        None
    }

    /// The branch of the volume's history that a reader has asked for, identified by an epoch. `None` selects the
    /// active branch.
    fn branch(&self) -> Option<u64> {
        None
    }
}
