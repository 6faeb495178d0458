//! Remembers cached page versions that newer versions have replaced, so that they can be dropped from the cache once
//! the newer one is durable. Otherwise a page that is changed often would fill the cache with its old versions.

use crate::base::locks::Mutex;
use crate::base::lsn::Lsn;
use std::collections::VecDeque;

/// The maximum number of replaced page versions that are tracked for removal from the cache. Beyond it, the oldest are
/// no longer tracked, and the cache evicts them in the usual way once nothing reads them.
const VERSIONS_MAX: usize = 4096;

/// The cached page versions that have been replaced by a newer version not yet known to be durable, oldest first. A
/// view that is opened now still reads the old version.
#[derive(Default)]
pub struct SupersededVersions(Mutex<VecDeque<SupersededVersion>>);

/// The addresses of a replaced version and of its successor.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct SupersededVersion {
    pub old: Lsn,
    pub new: Lsn,
}

impl SupersededVersions {
    pub fn add(&self, replaced: impl IntoIterator<Item = SupersededVersion>) {
        let mut all = self.0.lock();
        all.extend(replaced);
        let excess = all.len().saturating_sub(VERSIONS_MAX);
        all.drain(..excess);
    }

    /// Removes and returns up to `limit` replaced page versions whose newer versions lie below `vdl`.
    pub fn take(&self, vdl: Lsn, limit: usize) -> Vec<SupersededVersion> {
        let mut all = self.0.lock();
        let durable = all.iter().take(limit).take_while(|r| r.new < vdl).count();
        all.drain(..durable).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn replaced(new: u64) -> SupersededVersion {
        SupersededVersion { old: Lsn(new - 8), new: Lsn(new) }
    }

    #[test]
    fn an_old_version_stays_until_the_new_one_is_durable() {
        let superseded = SupersededVersions::default();
        superseded.add([16, 24, 32].map(replaced));
        assert_eq!(superseded.take(Lsn(16), 9), []);
        assert_eq!(superseded.take(Lsn(32), 1), [replaced(16)]);
        assert_eq!(superseded.take(Lsn(32), 9), [replaced(24)]);
        assert_eq!(superseded.take(Lsn(33), 9), [replaced(32)]);
    }

    #[test]
    fn the_number_of_remembered_versions_is_bounded() {
        let superseded = SupersededVersions::default();
        superseded.add((1..2 * VERSIONS_MAX as u64).map(|i| replaced(8 * i)));
        assert_eq!(superseded.take(Lsn::MAX, usize::MAX).len(), VERSIONS_MAX);
    }
}
