//! The access of one process to a volume: its slots, and the keys, bucket and branch with which it reads them.

use crate::engine::disk::Fleet;
use crate::engine::remote::fallback::BucketFallback;
use crate::engine::seal::key_store::KeyStore;
use std::path::PathBuf;
use std::sync::Arc;

/// A survey of the slots takes this. The steps that follow it take only a [`Fleet`].
pub(crate) trait VolumeAccess: Fleet {
    /// The keys of the process. None in tests that know only plain volumes.
    fn key_store(&self) -> Option<Arc<KeyStore>> {
        None
    }

    /// The buckets that have a copy of the log. None on simulated disks.
    fn fallback(&self) -> Option<Arc<BucketFallback>> {
        None
    }

    /// The directories of the AZs, above which a fork finds its keys. None on simulated disks.
    fn az_paths(&self) -> Option<[PathBuf; 3]> {
        None
    }

    /// The epoch whose history a reader wants; none for the one in work.
    fn branch(&self) -> Option<u64> {
        None
    }
}
