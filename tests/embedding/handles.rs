//! Handles that are dropped instead of closed, also by a forked child.

use super::{ROWS, assert_rows, insert};
use crate::common::{self, dir, in_own_process};
use quorate::{Options, Store};
use std::path::Path;

/// Options with which a store runs all of its threads.
fn with_backup(bucket: &Path, is_synchronous: bool) -> Options {
    use quorate::backup::{Backup, Bucket};
    let backup = Backup::to(Bucket::directory(bucket).unwrap()).plain(true);
    Options::default().backup(if is_synchronous {
        backup.synchronous(std::time::Duration::from_secs(30))
    } else {
        backup
    })
}

#[test]
#[ignore = "slow: .ci/tests runs it"]
fn a_busy_store_opens_right_after_its_drop() {
    for is_synchronous in [false, true] {
        let temp = dir();
        let (at, options) = (temp.path().join("db"), with_backup(&temp.path().join("bucket"), is_synchronous));
        for round in 0..common::cases(4, 40) {
            let store = Store::open_or_create(&at, &options).unwrap();
            insert(&store, 0..round + 1).unwrap();
            let watch = store.watch(ROWS).unwrap();
            assert_rows(&store.read().unwrap(), 0..round + 1);
            // The store is freeing and merging these when it is dropped.
            (1000..1020).for_each(|key| drop(store.insert(ROWS, key, &[7; 100_000][..]).unwrap()));
            drop(store.update(|txn| txn.table(ROWS)?.remove_range(1000..)).unwrap());
            drop((watch, store));
        }
    }
}

#[test]
#[ignore = "slow: .ci/tests runs it"]
fn a_forked_child_that_drops_its_handles_leaves_the_parent_alone() {
    if !in_own_process(a_forked_child_that_drops_its_handles_leaves_the_parent_alone) {
        return;
    }
    for is_synchronous in [false, true] {
        let temp = dir();
        let (at, options) = (temp.path().join("db"), with_backup(&temp.path().join("bucket"), is_synchronous));
        let store = Store::open_or_create(&at, &options).unwrap();
        insert(&store, 0..3).unwrap();
        store.create_fork("trial").unwrap();
        let named = store.open_fork("trial", &Options::default()).unwrap();
        let scratch = store.scratch_fork(&Options::default()).unwrap();
        let temporary = Store::temporary().unwrap();
        let member = Store::join(&at, &Options::default()).unwrap();
        let mut watch = store.watch(ROWS).unwrap();
        let read = store.read().unwrap();
        let write = store.write().unwrap();
        // SAFETY: the child only drops handles, and ends without returning to the test harness.
        let child = unsafe { libc::fork() };
        if child == 0 {
            let all = std::panic::AssertUnwindSafe((write, read, watch, member, temporary, scratch, named, store));
            let dropped = std::panic::catch_unwind(|| drop(all));
            // SAFETY: the call takes a number.
            unsafe { libc::_exit(dropped.is_err().into()) }
        }
        let mut status = 0;
        // SAFETY: `status` is a valid place for the child's status.
        if !common::holds_within(common::AT_ONCE, || unsafe { libc::waitpid(child, &mut status, libc::WNOHANG) } != 0) {
            // SAFETY: the child has not been waited for, so the number is still its own.
            unsafe { libc::kill(child, libc::SIGKILL) };
            panic!("the child hangs");
        }
        assert_eq!(status, 0);
        drop(write);
        for each in [&store, &named, &scratch, &temporary] {
            insert(each, 3..5).unwrap();
        }
        watch.wait().unwrap();
        assert_rows(&read, 0..3);
        assert_rows(&member.read_fresh(common::PATIENCE).unwrap(), 0..5);
        assert_rows(&scratch.read().unwrap(), 0..5);
        assert_eq!(Store::open(&at, &options).map(drop).unwrap_err().kind(), quorate::ErrorKind::NotWriter);
        drop((watch, read, member));
        for each in [temporary, scratch, named, store] {
            each.close().unwrap();
        }
    }
}
