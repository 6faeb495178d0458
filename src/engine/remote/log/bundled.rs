//! Reads small log objects from their [bundles](crate::engine::remote::bundle).

use super::{ListedObject, RemoteLog};
#[cfg(feature = "backup")]
use crate::base::lsn::Lsn;
#[cfg(feature = "backup")]
use crate::engine::remote::RemoteResult;
use crate::engine::remote::bundle::{Bundle, BundleRange, MEMBER_BYTES_MAX, MEMBERS_MIN};
use crate::engine::remote::log_object::LogObject;
use crate::engine::remote::objects::OBJECT_MAX;
use std::sync::Arc;

/// The maximum number of bundles that are cached, and of ranges that are known to have none.
const CACHED_MAX: usize = 4;
const MISSING_MAX: usize = 1024;

impl RemoteLog {
    /// The copy of a log object in a bundle, if there is one.
    pub(super) fn bundled(&self, object: ListedObject) -> Option<Arc<LogObject>> {
        if object.len > MEMBER_BYTES_MAX {
            return None;
        }
        let has_members = |range: &BundleRange| {
            let listed = self.listed.lock();
            let mut small = listed.range(range.from..range.to).filter(|(_, listed)| listed.len <= MEMBER_BYTES_MAX);
            small.nth(MEMBERS_MIN - 1).is_some()
        };
        let ranges = BundleRange::around(object.name.from, self.lineage.geometry.block());
        let mut bundles = ranges.filter(|range| range.to <= self.end()).filter(has_members).map(|it| self.bundle(it));
        bundles.find_map(|it| it.0.get(&object.name).filter(|copy| copy.bytes.len() as u64 == object.len).cloned())
    }

    /// The bundle of a range. It is empty if there is none.
    fn bundle(&self, range: BundleRange) -> Arc<Bundle> {
        if let Some(bundle) = self.bundles.lock().get(&range) {
            return bundle.clone();
        }
        // A bundle that cannot be read counts as missing. If the bucket has failed, the read of the log object says so.
        let bytes = self.calls.read(&range.name(), 0..OBJECT_MAX).ok().flatten();
        let bundle = bytes.and_then(|bytes| Bundle::decode(self.lineage.geometry.log, &bytes));
        let bundle = Arc::new(bundle.unwrap_or_default());
        let mut bundles = self.bundles.lock();
        if bundles.len() >= MISSING_MAX || bundles.values().filter(|it| !it.0.is_empty()).count() >= CACHED_MAX {
            bundles.clear();
        }
        bundles.insert(range, bundle.clone());
        bundle
    }

    /// Lists the small log objects that begin from `from` up to `to`, and returns their addresses.
    #[cfg(feature = "backup")]
    pub fn small_objects(&self, from: Lsn, to: Lsn) -> RemoteResult<Vec<Lsn>> {
        let mut found = Vec::new();
        let mut at = from.max(self.lineage.horizon);
        while at < to {
            let listed = self.locate(at, to)?;
            if listed.name.from >= from && listed.len <= MEMBER_BYTES_MAX {
                found.push(listed.name.from);
            }
            at = listed.until;
        }
        Ok(found)
    }
}
