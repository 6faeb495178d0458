//! A series of small objects with consecutive numbers, of which only the newest matters. Creating the next one is a
//! compare-and-swap.

use crate::engine::remote::calls::{Calls, PAGE};
use crate::engine::remote::objects::{number_of, numbered};
use crate::engine::remote::{RemoteResult, log};
use crate::health::panics;

pub const RENEWALS: &str = "lease/";
pub const SITE_TABLES: &str = "sites/";
/// A series of numbered objects in the bucket keeps at least this many of its newest objects. A process that may have
/// missed more objects than this must list the series before it adds an object.
pub const KEPT: u64 = 32;

/// Adds an object to a series of numbered objects. Returns false if another process has taken the number. Old objects
/// are deleted in the background.
pub fn add(calls: &Calls, prefix: &str, number: u64, bytes: &[u8]) -> RemoteResult<bool> {
    let is_added = calls.create(&numbered(prefix, number), bytes)?;
    if is_added && number.is_multiple_of(KEPT) && number > KEPT {
        // Compute the names of the objects instead of listing them: in a versioned bucket, a listing scans all objects
        // that were ever deleted.
        let old = Vec::from_iter((number - 2 * KEPT + 1..=number - KEPT).map(|old| numbered(prefix, old)));
        let calls = calls.clone();
        // Ignore errors: `delete_leftovers` later finds the objects that remain, and the shipper reports a bucket that
        // refuses deletion.
        drop(panics::spawn("quorate-prune", None, move || calls.remove(&old)));
    }
    Ok(is_added)
}

/// Deletes the old objects of a series that have survived a crash or an error.
pub fn delete_leftovers(calls: &Calls) -> RemoteResult<()> {
    for prefix in [RENEWALS, SITE_TABLES] {
        let Some(oldest) = log::highest(calls, prefix)?.checked_sub(2 * KEPT) else { continue };
        let mut old = Vec::new();
        calls.list_each(prefix, &numbered(prefix, oldest), |name, _| {
            if number_of(prefix, name).is_some() {
                old.push(name.to_string());
            }
            if old.len() >= PAGE {
                calls.remove(&std::mem::take(&mut old))?;
            }
            Ok(true)
        })?;
        calls.remove(&old)?;
    }
    Ok(())
}
