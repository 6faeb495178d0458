//! Stores whose journal is not merged: on full disks, with lost pages, and as other releases find them.

mod debt;
pub mod formats;
mod full;
mod lost;
mod runs;

use crate::common;
use quorate::{Commit, ConditionKind, Lsn, Options, ReadTxn, Store, Table, Volume};
use std::collections::BTreeMap;
use std::ops::Range;
use std::path::Path;

const NOTES: Table<u64, &str> = Table::new("notes");
const BLOBS: Table<u64, &[u8]> = Table::new("blobs");

type Notes = BTreeMap<u64, String>;

/// Without packing, because the tests look for their notes in the log, and fill disks with repeated bytes.
fn options() -> Options {
    Options::default().pack(false).page_size(4096).pg_size(64 << 20)
}

fn create(at: &Path) -> Store {
    common::make_azs(at);
    Store::create(common::placement(at), &options()).unwrap()
}

fn open(at: &Path) -> Store {
    Store::open(common::placement(at), &options()).unwrap()
}

/// Makes a commit that changes no table, so that the store takes on the work that an earlier process has left.
fn start_merge(store: &Store) {
    store.update(|txn| txn.file("started")?.set_len(1)).unwrap().1.wait().unwrap();
}

fn on_disk(at: &Path) -> ReadTxn {
    ReadTxn::of(Volume::open_read_only(common::placement(at), &options()).unwrap().view()).unwrap()
}

/// Notes of `len` bytes, each of which can be found in the log by its beginning.
fn notes(keys: Range<u64>, version: &str, len: usize) -> Notes {
    keys.map(|key| (key, format!("{:.<len$}", format!("<{version} {key}>")))).collect()
}

fn write(store: &Store, notes: &Notes) -> Lsn {
    let written = store.update(|txn| notes.iter().try_for_each(|(key, note)| txn.table(NOTES)?.insert(key, &note[..])));
    durable(written.unwrap().1)
}

fn durable(commit: Commit) -> Lsn {
    let end = commit.lsn();
    commit.wait().unwrap();
    end
}

fn read(txn: &ReadTxn) -> Notes {
    let table = txn.table_or_empty(NOTES).unwrap();
    let all: Notes = table.iter().map(Result::unwrap).map(|(key, note)| (key.value(), note.value().into())).collect();
    assert_eq!(table.len().unwrap(), all.len() as u64);
    all
}

/// Makes a store in an empty directory, and drops it with the last commit of `fill` in its journal. `fill` returns its end.
fn unmerged(at: &Path, fill: impl Fn(&Store) -> Lsn) {
    // On a busy machine the merge may be first.
    for _ in 0..10 {
        let store = create(at);
        let end = fill(&store);
        let volume = store.volume().clone();
        drop(store);
        let is_unmerged = volume.view().lsn().0 < end.0 + 8192;
        volume.close().unwrap();
        if is_unmerged {
            return;
        }
        common::azs(at).iter().for_each(|az| common::remove_live(az));
    }
    panic!("each journal was merged");
}

/// The cause of the condition.
fn stuck(store: &Store) -> Option<String> {
    store.volume().health().condition(ConditionKind::MergeStuck).map(|condition| condition.cause.clone())
}
