//! The numbers of files and directories. Two names with one number are one file, so a new number must be unused.

use crate::store::api::read::ReadTxn;
use crate::store::catalog::attributes::{ATTRIBUTES, Attributes};
use crate::store::catalog::files::{CONTENTS, NAMES, TOP};
use crate::store::error::StoreError;
use std::sync::atomic::{AtomicU64, Ordering};
use uuid::Uuid;

/// How many numbers are tried for one new file. Even a second try is hardly ever needed.
const ATTEMPTS_MAX: usize = 64;

/// Chooses the numbers of new files and directories. It draws no random numbers, so that a simulated run can be repeated.
pub(crate) struct FileNumbers {
    /// A value that is mixed into each new file number. It is derived from the volume's identity, because a fork or
    /// clone inherits its origin's files and may repeat its LSNs, and must still choose different numbers.
    salt: u64,
    count: AtomicU64,
}

impl FileNumbers {
    pub fn new(volume: Uuid) -> FileNumbers {
        let (high, low) = volume.as_u64_pair();
        FileNumbers { salt: mix(high) ^ low, count: AtomicU64::new(0) }
    }

    /// Returns a file number that `state` does not use. Concurrent transactions get different numbers.
    pub fn unused_in(&self, state: &ReadTxn) -> Result<u64, StoreError> {
        for _ in 0..ATTEMPTS_MAX {
            let count = self.count.fetch_add(1, Ordering::Relaxed);
            let number = mix(self.salt ^ state.lsn().0 ^ count.rotate_left(40));
            if !is_used(state, number)? {
                return Ok(number);
            }
        }
        // Every file number that was tried is in use. Report a conflict, so that the transaction is retried with other
        // numbers.
        Err(StoreError::Conflict)
    }
}

/// Scrambles the bits of a number. Different inputs give different outputs.
fn mix(input: u64) -> u64 {
    let mixed = input.wrapping_mul(0x9E37_79B9_7F4A_7C15);
    (mixed ^ mixed >> 32).wrapping_mul(0xD6E8_FEB8_6659_FD93)
}

/// Whether a number belongs to a file, which has contents, or to a directory, which has entries or attributes.
fn is_used(state: &ReadTxn, number: u64) -> Result<bool, StoreError> {
    Ok(number == TOP
        || state.open_or_empty(CONTENTS)?.contains(number)?
        || state.open_or_empty(ATTRIBUTES)?.contains(number)?
        || state.open_or_empty(NAMES)?.prefix((number,)).next().transpose()?.is_some())
}

/// Fails if a file number has more names than its link count. The check needs 8 bytes of memory per name.
pub(super) fn check(state: &ReadTxn) -> Result<(), StoreError> {
    let names = state.open_or_empty(NAMES)?;
    let attributes = state.open_or_empty(ATTRIBUTES)?;
    let mut numbers = names.iter().map(|entry| Ok(entry?.1.value())).collect::<Result<Vec<u64>, StoreError>>()?;
    numbers.sort_unstable();
    for same in numbers.chunk_by(|a, b| a == b).filter(|same| same.len() > 1) {
        let links = attributes.get(same[0])?.map_or(1, |fields| Attributes::of(fields.value()).links);
        if same.len() > links as usize {
            return Err(StoreError::SameFile(two_names(state, same[0])?));
        }
    }
    Ok(())
}

/// Returns the first and the last of the names that refer to the file `number`.
fn two_names(state: &ReadTxn, number: u64) -> Result<Box<[String; 2]>, StoreError> {
    let mut found = Box::<[String; 2]>::default();
    let mut at = 0;
    for entry in state.open_or_empty(NAMES)?.iter() {
        let (key, value) = entry?;
        if value.value() == number {
            found[at] = key.value().1.into();
            at = 1;
        }
    }
    Ok(found)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::store::api::write::WriteTxn;
    use crate::{ErrorKind, Store};

    fn change(store: &Store, change: impl Fn(&WriteTxn) -> Result<(), StoreError>) -> ReadTxn {
        store.update(change).unwrap().1.wait().unwrap();
        store.read().unwrap()
    }

    fn number_of(state: &ReadTxn, name: &str) -> u64 {
        state.open(NAMES).unwrap().get((TOP, name)).unwrap().unwrap().value()
    }

    #[test]
    fn a_number_that_is_in_use_is_skipped() {
        let store = Store::temporary().unwrap();
        let state = change(&store, |txn| {
            txn.open(CONTENTS)?.insert(mix(1), &[][..])?;
            txn.open(ATTRIBUTES)?.insert(mix(2), ([0; 5], [0; 3]))?;
            txn.names()?.insert((mix(3), "entry"), mix(1))
        });
        for (input, is_free) in [(0, false), (1, false), (2, false), (3, false), (4, true)] {
            let numbers = FileNumbers { salt: state.lsn().0 ^ input, count: AtomicU64::new(0) };
            assert_eq!(numbers.unused_in(&state).unwrap() == mix(input), is_free, "{input}");
        }
    }

    #[test]
    fn two_names_of_one_file_are_damage_unless_they_are_hard_links() {
        let store = Store::temporary().unwrap();
        let number = number_of(&change(&store, |txn| txn.file("old").map(drop)), "old");
        let found = change(&store, |txn| txn.names()?.insert((TOP, "new"), number)).verify().unwrap_err();
        assert!(matches!(&found, StoreError::SameFile(names) if **names == ["new", "old"]), "{found}");
        assert_eq!(found.kind(), ErrorKind::Damaged);
        let linked = ([libc::S_IFREG, 0, 0, 2, 0], [0; 3]);
        change(&store, |txn| txn.open(ATTRIBUTES)?.insert(number, linked)).verify().unwrap();
    }

    #[test]
    fn a_directory_that_contains_itself_is_listed_once() {
        let store = Store::temporary().unwrap();
        let number = number_of(&change(&store, |txn| txn.file("dir/file").map(drop)), "dir");
        let state = change(&store, |txn| txn.names()?.insert((number, "again"), number));
        let paths: Vec<String> = state.files().unwrap().into_iter().map(|file| file.path).collect();
        assert_eq!(paths, ["dir/file"]);
        assert!(matches!(state.verify(), Err(StoreError::SameFile(_))));
    }
}
