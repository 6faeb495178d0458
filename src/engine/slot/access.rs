//! The access of one process to a volume: its slots, and the keys, bucket and branch with which it reads them.

use crate::engine::disk::Fleet;
use crate::engine::remote::fallback::BucketFallback;
use crate::engine::seal::key_store::KeyStore;
use std::path::PathBuf;
use std::sync::Arc;

/// The slots together with a process's keys, bucket and branch. The first examination of a volume during an open needs
/// all of these, and later steps need only a [`Fleet`].
pub(crate) trait VolumeAccess: Fleet {
    /// The keys of the process. None in tests that know only plain volumes.
    fn key_store(&self) -> Option<Arc<KeyStore>> {
        None
    }

    /// The buckets that have a copy of the log. None on simulated disks.
    fn fallback(&self) -> Option<Arc<BucketFallback>> {
        None
    }

    /// The directories of the AZs, from which a fork finds its root's keys. None on simulated disks.
    fn az_paths(&self) -> Option<[PathBuf; 3]> {
        None
    }

    /// The epoch whose branch a reader wants; none for the active branch.
    fn branch(&self) -> Option<u64> {
        None
    }
}
