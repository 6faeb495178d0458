//! A store inside a program that closes descriptors, sends signals, runs into limits, or loses files.
#![allow(unsafe_code, reason = "the standard library has no calls for signals and raw descriptors")]

mod descriptors;
mod directories;
#[cfg(feature = "backup")]
mod handles;
#[cfg(feature = "backup")]
mod limits;
#[cfg(target_os = "linux")]
mod sandboxes;
mod signals;
#[cfg(all(feature = "sqlite", feature = "encrypt", target_os = "linux"))]
mod sqlite_files;
mod threads;

use crate::common;
use quorate::{Options, ReadTxn, Store, StoreError, Table, Volume};
use std::ops::Range;
use std::path::Path;

const ROWS: Table<u64, &[u8]> = Table::new("rows");

/// Every eighth row is too long for a page.
fn row(key: u64) -> Vec<u8> {
    let len = if key.is_multiple_of(8) { 40_000 } else { 100 };
    (0..len).map(|at| ((key + at * at) % 251) as u8).collect()
}

/// Commits each row durably.
fn insert(store: &Store, mut keys: Range<u64>) -> Result<(), StoreError> {
    keys.try_for_each(|key| store.insert(ROWS, key, &row(key)[..])?.wait())
}

#[track_caller]
fn assert_rows(txn: &ReadTxn, keys: Range<u64>) {
    let table = txn.table(ROWS).unwrap();
    for key in keys {
        assert!(table.get(key).unwrap().is_some_and(|value| value.value() == row(key)), "row {key}");
    }
}

/// Checks the rows and all copies of a closed store.
#[track_caller]
fn assert_stored(at: &Path, keys: Range<u64>) {
    common::until_closed(at);
    let reader = Volume::open_read_only(at, &Options::default()).unwrap();
    let found = reader.verify();
    assert!(found.is_clean(), "{found:?}");
    let txn = ReadTxn::of(reader.view()).unwrap();
    txn.verify().unwrap();
    assert_rows(&txn, keys);
}
