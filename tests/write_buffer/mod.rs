//! All that tables promise, while entries are in the write buffer.
//!
//! The tests make numbered commits. A state tells the number of its last one, from which all its entries follow.

#[cfg(feature = "sim")]
mod backups;
#[cfg(feature = "cli")]
mod command;
mod ends;
#[cfg(feature = "encrypt")]
mod keys;
mod members;
mod states;

use crate::common::{self, Child, PATIENCE, say, until};
use quorate::{Commit, Lsn, Options, ReadTxn, Store, Table, View, Volume, Watch};
use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::path::Path;
use std::time::Duration;

const NOTES: Table<u64, &str> = Table::new("notes");
const WIDE: Table<u64, &[u8]> = Table::new("wide");
const KEYS: u64 = 500;
/// The key whose value is the number of the last commit.
const LAST: u64 = 1000;
/// A journal of this write buffer takes about 20 commits.
const SMALL: u64 = 128 << 10;
const LARGE: u64 = 16 << 20;

type Notes = BTreeMap<u64, String>;

fn options(write_buffer: u64) -> Options {
    Options::default().page_size(4096).cache_bytes(0).write_buffer_bytes(write_buffer).stall_max(PATIENCE)
}

fn note(number: u64) -> String {
    format!("{number:0100}")
}

/// The keys that a commit writes or removes.
fn changes_of(number: u64) -> impl Iterator<Item = (u64, Option<String>)> {
    let change =
        move |i: u64| ((number * 37 + i * 101) % KEYS, (!(number + i).is_multiple_of(5)).then(|| note(number)));
    (0..20).map(change).chain([(LAST, Some(note(number)))])
}

/// Some commits remove a range first. They change the tree, and hide buffered keys.
fn range_of(number: u64) -> Option<std::ops::Range<u64>> {
    (number % 16 == 7).then(|| number % 450..number % 450 + 30)
}

fn notes_after(last: u64) -> Notes {
    let mut notes = Notes::new();
    for number in 1..=last {
        range_of(number).inspect(|range| notes.retain(|key, _| !range.contains(key)));
        for (key, value) in changes_of(number) {
            match value {
                Some(value) => notes.insert(key, value),
                None => notes.remove(&key),
            };
        }
    }
    notes
}

fn commit(store: &Store, number: u64) -> Commit {
    let done = store.update(|txn| {
        let mut table = txn.table(NOTES)?;
        range_of(number).map_or(Ok(()), |range| table.remove_range(range))?;
        changes_of(number).try_for_each(|(key, value)| match value {
            Some(value) => table.insert(key, value.as_str()),
            None => table.remove(key),
        })
    });
    done.unwrap().1
}

/// Returns the address of the last commit, which is durable.
fn commit_all(store: &Store, numbers: RangeInclusive<u64>) -> Lsn {
    let commits: Vec<Commit> = numbers.map(|number| commit(store, number)).collect();
    let last = commits.into_iter().next_back().unwrap();
    last.wait().unwrap();
    last.lsn()
}

fn last_of(txn: &ReadTxn) -> u64 {
    txn.table_or_empty(NOTES).unwrap().get(LAST).unwrap().map_or(0, |last| last.value().parse().unwrap())
}

fn notes_of(txn: &ReadTxn) -> Notes {
    let table = txn.table_or_empty(NOTES).unwrap();
    table.iter().map(Result::unwrap).map(|(key, value)| (key.value(), value.value().to_string())).collect()
}

/// Checks that a state has all commits up to one, and no other. Returns that one's number.
fn checked(txn: &ReadTxn) -> u64 {
    let last = last_of(txn);
    let notes = notes_after(last);
    assert!(notes_of(txn) == notes, "the entries after commit {last}");
    let table = txn.table_or_empty(NOTES).unwrap();
    for key in (0..KEYS).step_by(23) {
        assert_eq!(table.get(key).unwrap().map(|value| value.value().to_string()), notes.get(&key).cloned());
    }
    last
}

/// The same, with the count and the structure.
fn verified(txn: &ReadTxn) -> u64 {
    txn.verify().unwrap();
    assert_eq!(txn.table(NOTES).unwrap().len().unwrap(), notes_of(txn).len() as u64);
    checked(txn)
}

/// It is also true for a moment after a merge.
fn has_journal(view: View) -> bool {
    ReadTxn::of(view).unwrap().unfreed_pages().unwrap() != (false, None)
}

/// Makes some commits, and ends the store's threads, so that the journal stays. Returns the number of the last commit.
fn leave_journal(volume: &Volume) -> u64 {
    let mut last = last_of(&ReadTxn::of(volume.view()).unwrap());
    // A pause of a second lets the merge begin.
    until(|| {
        commit_all(&Store::over(volume.clone()).unwrap(), last + 1..=last + 12);
        last += 12;
        has_journal(volume.view())
    });
    last
}

/// Applies a watch's changes to a copy, until that has a commit.
fn follow(watch: &mut Watch<u64, &'static str>, copy: &mut Notes, last: u64) {
    while copy.get(&LAST) != Some(&note(last)) {
        for change in watch.wait_for(PATIENCE).unwrap().unwrap() {
            let [old, new] = [change.old, change.new].map(|held| held.map(|held| held.value().to_string()));
            assert_ne!(old, new);
            let key = change.key.value();
            assert_eq!(if let Some(new) = new { copy.insert(key, new) } else { copy.remove(&key) }, old);
        }
    }
    assert!(*copy == notes_after(last), "the copy after commit {last}");
}

#[test]
fn writes_until_it_is_killed() {
    let Ok(at) = std::env::var("QUORATE_TEST_NOTES") else { return };
    let write_buffer = std::env::var("QUORATE_TEST_WRITE_BUFFER").unwrap().parse().unwrap();
    let store = Store::open_or_create(Path::new(&at), &options(write_buffer)).unwrap();
    if write_buffer == SMALL {
        store.make_runs_eagerly();
    }
    say("");
    for first in (last_of(&store.read().unwrap()) + 1..).step_by(4) {
        commit_all(&store, first..=first + 3);
        say(format!("durable {}", first + 3));
    }
}

struct Writer(Child);

impl Writer {
    fn start(at: &Path, write_buffer: u64) -> Writer {
        let variables =
            [("QUORATE_TEST_NOTES", at.display().to_string()), ("QUORATE_TEST_WRITE_BUFFER", write_buffer.to_string())];
        Writer(Child::start(writes_until_it_is_killed, &variables))
    }

    /// Waits until a commit is durable. Returns its number, or that of a later one.
    fn reach(&self, least: u64) -> u64 {
        let lines = std::iter::repeat_with(|| self.0.until("durable", PATIENCE).unwrap());
        lines.filter_map(|line| durable_in(&line)).find(|number| *number >= least).unwrap()
    }

    /// Kills it after a commit. Returns the last one that it has called durable.
    fn kill_after(self, least: u64) -> u64 {
        let reached = self.reach(least);
        self.0.kill().iter().filter_map(|line| durable_in(line)).fold(reached, u64::max)
    }
}

fn durable_in(line: &str) -> Option<u64> {
    line.strip_prefix("durable ")?.parse().ok()
}

fn assert_no_change(watch: &mut Watch<u64, &'static str>) {
    assert!(watch.wait_for(Duration::ZERO).unwrap().is_none());
}
