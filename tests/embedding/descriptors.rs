//! A daemon closes its standard input, output and error. The next files that are opened would get their numbers.

use super::{assert_stored, insert};
use crate::common::{dir, in_own_process};
use quorate::{Options, Store};
use std::fs::File;
use std::os::fd::{AsRawFd, BorrowedFd, OwnedFd};
use std::path::Path;

/// Closes the three descriptors. The test harness gets them back when this is dropped.
struct Closed([OwnedFd; 3]);

impl Closed {
    fn new() -> Closed {
        // SAFETY: the harness has opened all three, and this process runs only one test.
        let copies = [0, 1, 2].map(|number| unsafe { BorrowedFd::borrow_raw(number) }.try_clone_to_owned().unwrap());
        // SAFETY: as above.
        assert_eq!([0, 1, 2].map(|number| unsafe { libc::close(number) }), [0; 3]);
        Closed(copies)
    }
}

impl Drop for Closed {
    fn drop(&mut self) {
        (0..).zip(&self.0).for_each(|(number, copy)| redirect(number, copy));
    }
}

fn redirect(number: i32, to: &impl AsRawFd) {
    // SAFETY: the call takes two numbers, and the first is that of an open file.
    assert_eq!(unsafe { libc::dup2(to.as_raw_fd(), number) }, number);
}

/// The files that the three descriptors refer to, apart from `/dev/null`.
fn files_in_their_place() -> Vec<std::path::PathBuf> {
    let files = (0..3).filter_map(|number| std::fs::read_link(format!("/proc/self/fd/{number}")).ok());
    files.filter(|file| file != Path::new("/dev/null")).collect()
}

#[test]
fn a_store_takes_no_standard_descriptor_that_was_closed_before_the_open() {
    if !in_own_process(a_store_takes_no_standard_descriptor_that_was_closed_before_the_open) {
        return;
    }
    let (temp, log) = (dir(), tempfile::tempfile().unwrap());
    Store::create(temp.path(), &Options::default()).unwrap().close().unwrap();
    crate::common::until_closed(temp.path());
    let closed = Closed::new();
    let store = Store::open(temp.path(), &Options::default()).unwrap();
    insert(&store, 0..10).unwrap();
    let taken = files_in_their_place();
    // The daemon sets up its log, which replaces whatever has these numbers.
    (0..3).for_each(|number| redirect(number, &log));
    let went_on = insert(&store, 10..20).and_then(|()| store.close());
    drop(closed);
    assert!(taken.is_empty(), "{taken:?}; {went_on:?}");
    went_on.unwrap();
    assert_eq!(File::metadata(&log).unwrap().len(), 0);
    assert_stored(temp.path(), 0..20);
}

#[test]
fn a_store_takes_no_standard_descriptor_that_was_closed_after_the_open() {
    if !in_own_process(a_store_takes_no_standard_descriptor_that_was_closed_after_the_open) {
        return;
    }
    let temp = dir();
    let store = Store::create(temp.path(), &Options::default()).unwrap();
    insert(&store, 0..10).unwrap();
    let closed = Closed::new();
    // The writer opens the files of a slot that it builds anew.
    let target = temp.path().join("new");
    std::fs::create_dir(&target).unwrap();
    store.volume().replace(quorate::Slot::ALL[0], &target).unwrap();
    let is_repaired = store.volume().wait_repaired(crate::common::PATIENCE);
    let mut taken = Vec::new();
    // A file that is only read may have the number for a moment.
    let are_free = crate::common::holds_within(crate::common::AT_ONCE, || {
        taken = files_in_their_place();
        taken.is_empty()
    });
    let went_on = store.close();
    drop(closed);
    assert!(is_repaired && are_free, "{taken:?}");
    went_on.unwrap();
    assert_stored(temp.path(), 0..10);
}
