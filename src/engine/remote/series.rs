//! A series of small objects with consecutive numbers, of which only the newest matters. Creating the next one is a
//! compare-and-swap.

use crate::engine::remote::RemoteResult;
use crate::engine::remote::calls::{Calls, PAGE};
use crate::engine::remote::objects::numbered;
use crate::health::panics;

pub const RENEWALS: &str = "lease/";
pub const SITE_TABLES: &str = "sites/";
/// A series of numbered objects in the bucket keeps at least this many of its newest objects. A process that may have
/// missed more objects than this must list the series before it adds an object.
pub const KEPT: u64 = 32;

/// Adds an object to a series of numbered objects. Returns false if another process has taken the number. Old objects
/// are deleted in the background.
pub fn add(calls: &Calls, prefix: &'static str, number: u64, bytes: &[u8]) -> RemoteResult<bool> {
    let is_added = calls.create(&numbered(prefix, number), bytes)?;
    if is_added && number.is_multiple_of(KEPT) && number > KEPT {
        let calls = calls.clone();
        // Ignore errors: the next deletion finds the objects that remain, and the shipper reports a bucket that refuses
        // deletion.
        drop(panics::spawn("quorate-prune", None, move || delete_up_to(&calls, prefix, number - KEPT)));
    }
    Ok(is_added)
}

/// Deletes the objects of a series up to `last`, including those that have survived a crash or an error. It computes
/// their names, because in a bucket with versions a listing would scan all objects that were ever deleted.
fn delete_up_to(calls: &Calls, prefix: &str, last: u64) -> RemoteResult<()> {
    let mut count = KEPT;
    while count < last && calls.read(&numbered(prefix, last - count), 0..1)?.is_some() {
        count *= 2;
    }
    // Delete the oldest first, so that the objects that survive a failure have no gap in their numbers.
    for first in (last.saturating_sub(count) + 1..=last).step_by(PAGE) {
        calls.remove(&Vec::from_iter((first..=last).take(PAGE).map(|old| numbered(prefix, old))))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::bucket::Bucket;

    #[test]
    fn a_deletion_takes_what_earlier_ones_have_left() {
        for oldest in [1, 20, 97] {
            let dir = tempfile::tempdir().unwrap();
            let calls = Calls(Bucket::directory(dir.path()).unwrap());
            (oldest..=130).for_each(|number| assert!(calls.create(&numbered(RENEWALS, number), b"x").unwrap()));
            delete_up_to(&calls, RENEWALS, 128).unwrap();
            let left = [130, 129].map(|number| (numbered(RENEWALS, number), 1));
            assert_eq!(calls.list(RENEWALS, "", PAGE).unwrap(), left);
        }
    }
}
