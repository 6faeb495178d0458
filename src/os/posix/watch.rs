//! Reports the changes of directories, by listing them while a thread waits. A name that comes and goes between two
//! listings is missed.

use crate::os::{DirectoryChange, Interest};
use rustix::event::{PollFd, PollFlags, Timespec};
use std::collections::{BTreeMap, BTreeSet};
use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::fs::{DirEntryExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::{fs, io};

pub const IS_IMMEDIATE: bool = false;

/// The time between two listings.
const PAUSE: Timespec = Timespec { tv_sec: 0, tv_nsec: 250_000_000 };

/// No lock is held during a call on a disk, which may hang.
#[derive(Default)]
pub struct Watcher(Mutex<Watches>);

#[derive(Default)]
struct Watches {
    by_number: BTreeMap<i32, Watch>,
    last_number: i32,
    found: Vec<Found>,
}

struct Watch {
    path: PathBuf,
    interest: Interest,
    listing: Listing,
}

struct Listing {
    /// The device and the inode of the directory.
    identity: (u64, u64),
    /// The names with their inodes.
    entries: BTreeSet<(String, u64)>,
}

/// A [`DirectoryChange`] that owns its name.
enum Found {
    Added(i32, String),
    Removed(i32, String),
    Gone(i32),
}

impl Watcher {
    fn lock(&self) -> MutexGuard<'_, Watches> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn new() -> io::Result<Watcher> {
        Ok(Watcher::default())
    }

    pub fn add(&self, directory: &Path, interest: Interest) -> io::Result<Option<i32>> {
        let Ok(listing) = Listing::of(directory) else { return Ok(None) };
        let mut watches = self.lock();
        let same = watches.by_number.iter().find(|(_, watch)| watch.listing.identity == listing.identity);
        if let Some((number, _)) = same.filter(|(_, watch)| watch.path == directory) {
            return Ok(Some(*number));
        }
        watches.last_number += 1;
        let number = watches.last_number;
        watches.by_number.insert(number, Watch { path: directory.into(), interest, listing });
        Ok(Some(number))
    }

    pub fn read(&self, mut f: impl FnMut(DirectoryChange<'_>)) {
        let found = std::mem::take(&mut self.lock().found);
        for found in &found {
            f(match found {
                Found::Added(number, name) => DirectoryChange::Added(*number, name),
                Found::Removed(number, name) => DirectoryChange::Removed(*number, name),
                Found::Gone(number) => DirectoryChange::Gone(*number),
            });
        }
    }

    pub fn wait(&self, stop: impl AsFd) -> bool {
        let mut stop = [PollFd::new(&stop, PollFlags::IN)];
        // A signal ends the pause. If it began anew, frequent signals would prevent every comparison.
        while matches!(rustix::event::poll(&mut stop, Some(&PAUSE)), Ok(0) | Err(rustix::io::Errno::INTR)) {
            let paths: Vec<_> = self.lock().by_number.iter().map(|(n, watch)| (*n, watch.path.clone())).collect();
            for (number, path) in paths {
                let listing = Listing::of(&path);
                self.lock().compare(number, listing);
            }
            if !self.lock().found.is_empty() {
                return true;
            }
        }
        false
    }

    pub fn descriptor(&self) -> Option<BorrowedFd<'_>> {
        None
    }
}

impl Watches {
    fn compare(&mut self, number: i32, listing: io::Result<Listing>) {
        let Some(watch) = self.by_number.get_mut(&number) else { return };
        match listing {
            Ok(new) if new.identity == watch.listing.identity => {
                let old = &watch.listing.entries;
                self.found.extend(old.difference(&new.entries).map(|(name, _)| Found::Removed(number, name.clone())));
                if watch.interest != Interest::Removals {
                    self.found.extend(new.entries.difference(old).map(|(name, _)| Found::Added(number, name.clone())));
                }
                watch.listing = new;
            }
            // For example, the process has no descriptor left. The next listing finds the changes.
            Err(e) if !matches!(e.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory) => (),
            _ => {
                self.by_number.remove(&number);
                self.found.push(Found::Gone(number));
            }
        }
    }
}

impl Listing {
    fn of(directory: &Path) -> io::Result<Listing> {
        let metadata = fs::metadata(directory)?;
        let named = |entry: fs::DirEntry| (entry.file_name().to_string_lossy().into_owned(), entry.ino());
        let entries = fs::read_dir(directory)?.map(|entry| entry.map(named)).collect::<io::Result<_>>()?;
        Ok(Listing { identity: (metadata.dev(), metadata.ino()), entries })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn listings_find_names_that_come_and_go_and_the_end_of_the_directory() {
        let temp = tempfile::tempdir_in(env!("CARGO_MANIFEST_DIR")).unwrap();
        fs::write(temp.path().join("old"), "").unwrap();
        let watcher = Watcher::new().unwrap();
        let number = watcher.add(temp.path(), Interest::Names).unwrap().unwrap();
        let (stopped, stop) = io::pipe().unwrap();
        let expect = |expected: &[DirectoryChange<'_>]| {
            let mut expected = expected.iter().copied();
            assert!(watcher.wait(&stopped));
            watcher.read(|change| assert_eq!(Some(change), expected.next()));
            assert_eq!(expected.next(), None);
        };
        fs::rename(temp.path().join("old"), temp.path().join("new")).unwrap();
        expect(&[DirectoryChange::Removed(number, "old"), DirectoryChange::Added(number, "new")]);
        drop(temp);
        expect(&[DirectoryChange::Gone(number)]);
        drop(stop);
        assert!(!watcher.wait(&stopped));
    }
}
