//! Programs that fork while a volume is open. The child gets a copy of the handles, and none of the volume's threads.
#![allow(unsafe_code, reason = "the standard library cannot fork")]

use crate::common::{Child, PATIENCE, dir, holds_within, in_own_process, let_time_pass, patch, rounds, say, until};
use quorate::{OpenError, Options, PageCommit, PageId, Point, Reader, Slot, Store, Table, Volume};
use rustix::process::Signal;
use std::io::{PipeWriter, Read, Write};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

unsafe extern "C" {
    fn fork() -> i32;
    fn _exit(status: i32) -> !;
    fn waitpid(pid: i32, status: *mut i32, options: i32) -> i32;
}

/// Far longer than a call that fails at once takes on a busy machine.
const MOST: Duration = Duration::from_secs(20);

/// Forks, and runs `work` in the child, which ends then. Returns the child and what it wrote, if it ended by itself.
fn in_child(work: impl FnOnce(&mut PipeWriter)) -> (i32, Option<String>) {
    let (mut read, mut write) = std::io::pipe().unwrap();
    // SAFETY: the child runs `work`, which uses only its own memory, and ends without returning to the test harness.
    let child = unsafe { fork() };
    if child == 0 {
        drop(read);
        let done = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| work(&mut write)));
        // SAFETY: it takes a number, and ends the process.
        unsafe { _exit(i32::from(done.is_err())) }
    }
    drop(write);
    let said = std::thread::spawn(move || {
        let mut said = String::new();
        read.read_to_string(&mut said).map(|_| said).unwrap_or_default()
    });
    let mut status = 0;
    // SAFETY: `status` is a valid place for the child's status.
    if !holds_within(MOST, || unsafe { waitpid(child, &mut status, 1) } != 0) {
        assert!(crate::common::run("kill", &["-9", &child.to_string()]));
        // SAFETY: as above.
        unsafe { waitpid(child, &mut status, 0) };
    }
    let said = said.join().unwrap();
    (child, (status == 0).then_some(said))
}

/// Tells the answer of each call on the parent's handles in the child.
fn call_all(volume: &Volume, reader: &Reader, commit: &PageCommit, mut tell: impl FnMut(&str, String)) {
    let root = PageId::ROOT;
    tell("read", format!("{:?}", volume.read(root).map_err(|e| e.to_string())));
    let mut mtr = volume.begin();
    tell("alloc", format!("{:?}", mtr.alloc().map_err(|e| e.to_string())));
    tell("read in an MTR", format!("{:?}", mtr.read(root).map_err(|e| e.to_string())));
    mtr.patch(root, 0, b"child");
    tell("commit", format!("{:?}", mtr.commit().map(|_| ()).map_err(|e| e.to_string())));
    tell("wait", format!("{:?}", commit.wait().map_err(|e| e.to_string())));
    tell("sync", format!("{:?}", volume.sync().wait().map_err(|e| e.to_string())));
    tell("view", format!("{:?}", volume.view().read(root).map_err(|e| e.to_string())));
    tell("pages", format!("{:?}", volume.view().pages().map_err(|e| e.to_string())));
    tell("outcome", format!("{:?}", volume.outcome(commit.id()).map_err(|e| e.to_string())));
    tell("health", format!("{:?}", volume.health().ended));
    tell("snapshot", format!("{:?}", volume.snapshot("child").map_err(|e| e.to_string())));
    tell("window", format!("{:?}", volume.set_window(MOST, 1 << 30).map_err(|e| e.to_string())));
    tell("find", format!("{:?}", volume.find(commit.lsn()).map_err(|e| e.to_string())));
    let back = volume.backtrack(Point::View(volume.view()));
    tell("backtrack", format!("{:?}", back.map(|_| ()).map_err(|e| e.to_string())));
    tell("replace", format!("{:?}", volume.replace(Slot(1), "/nowhere").map_err(|e| e.to_string())));
    let clone = volume.view().clone_to("/nowhere", &Options::default());
    tell("clone", format!("{:?}", clone.map(|_| ()).map_err(|e| e.to_string())));
    tell("reader's view", format!("{:?}", reader.view().read(root).map_err(|e| e.to_string())));
    tell("reader's health", format!("{:?}", reader.health().ended));
    tell("reader's find", format!("{:?}", reader.find(commit.lsn()).map_err(|e| e.to_string())));
    tell("verify", format!("{:?}", reader.verify().unreadable.first().map(|(_, e)| e.to_string())));
    // These return no error.
    volume.scrub();
    volume.pause_repair(true);
    assert!(!volume.wait_repaired(MOST) && !volume.compact(MOST));
    assert!(volume.snapshots().is_empty() && volume.history().is_empty());
}

#[test]
fn each_call_in_a_forked_child_fails_at_once_and_the_parent_goes_on() {
    if !in_own_process(each_call_in_a_forked_child_fails_at_once_and_the_parent_goes_on) {
        return;
    }
    let temp = dir();
    let volume = Volume::create(temp.path(), &Options::default()).unwrap();
    patch(&volume, PageId::ROOT, 0, b"parent");
    let reader = Volume::open_read_only(temp.path(), &Options::default()).unwrap();
    let (stop, view) = (AtomicBool::new(false), volume.view());
    std::thread::scope(|scope| {
        // Another thread holds locks at the moment of most forks.
        scope.spawn(|| {
            while !stop.load(Ordering::Relaxed) {
                patch(&volume, PageId::ROOT, 8, b"busy");
                drop(volume.view());
            }
        });
        for _ in 0..8 {
            let mut mtr = volume.begin();
            let page = mtr.alloc().unwrap();
            let (commit, view) = (volume.sync(), view.clone());
            let (_, said) = in_child(|out| {
                call_all(&volume, &reader, &commit, |call, said| writeln!(out, "{call}: {said}").unwrap());
                mtr.free(page);
                drop((mtr, view, commit));
                volume.clone().close().unwrap();
                writeln!(out, "done").unwrap();
            });
            let said = said.unwrap_or_else(|| {
                stop.store(true, Ordering::Relaxed);
                panic!("a call in the child does not return")
            });
            let wrong: Vec<&str> = said.lines().filter(|line| !line.contains("open the volume after fork")).collect();
            stop.store(wrong != ["done"], Ordering::Relaxed);
            assert_eq!(wrong, ["done"], "{said}");
        }
        stop.store(true, Ordering::Relaxed);
    });
    patch(&volume, PageId::ROOT, 0, b"parent");
    match Volume::open(temp.path(), &Options::default()) {
        Err(OpenError::Locked { pid, .. }) => assert_eq!(pid, std::process::id()),
        other => panic!("the children must leave the lock alone: {other:?}"),
    }
    volume.close().unwrap();
}

#[test]
fn a_store_in_a_forked_child_fails_at_once() {
    const TABLE: Table<u64, u64> = Table::new("t");
    if !in_own_process(a_store_in_a_forked_child_fails_at_once) {
        return;
    }
    let (temp, stop) = (dir(), AtomicBool::new(false));
    let store = Store::create(temp.path(), &Options::default()).unwrap();
    store.insert(TABLE, 0, 0).unwrap().wait().unwrap();
    std::thread::scope(|scope| {
        let _stop = crate::common::Raise(&stop);
        // This thread holds the store's lock at the moment of most forks.
        scope.spawn(|| {
            while !stop.load(Ordering::Relaxed) {
                drop(store.insert(TABLE, 1, 1).unwrap());
            }
        });
        for _ in 0..8 {
            let txn = store.write().unwrap();
            txn.table(TABLE).unwrap().insert(2, 2).unwrap();
            store.insert(TABLE, 4, 4).unwrap().wait().unwrap();
            let table = store.read().unwrap().table(TABLE).unwrap();
            assert!(table.contains(4).unwrap());
            let (_, said) = in_child(|out| {
                let (read, write) = (store.read().map(drop), store.write().map(drop));
                let buffered = [table.get(4).map(drop), table.last().map(drop), table.len().map(drop)];
                let calls =
                    [txn.commit().map(drop), store.insert(TABLE, 3, 3).map(drop), store.wait_freed(), read, write];
                for result in calls.into_iter().chain(buffered) {
                    writeln!(out, "{}", result.unwrap_err()).unwrap();
                }
            });
            let said = said.expect("a call in the child succeeds, or does not return");
            assert_eq!(said.matches("open the volume after fork").count(), 8, "{said}");
        }
    });
}

#[test]
fn dropping_a_handle_in_a_forked_child_unmaps_nothing_of_its_own_memory() {
    if !in_own_process(dropping_a_handle_in_a_forked_child_unmaps_nothing_of_its_own_memory) {
        return;
    }
    let temp = dir();
    let volume = Volume::create(temp.path(), &Options::default()).unwrap();
    patch(&volume, PageId::ROOT, 0, b"parent");
    volume.close().unwrap();
    let reader = Volume::open_read_only(temp.path(), &Options::default()).unwrap();
    assert_eq!(&reader.view().read(PageId::ROOT).unwrap()[..6], b"parent");
    let mut reader = Some(reader);
    let (_, said) = in_child(|out| {
        // Memory of io_uring is missing in the child, and new mappings take its place.
        let map = |_| {
            let mut map = memmap2::MmapMut::map_anon(4096).unwrap();
            map.fill(7);
            map
        };
        let own: Vec<memmap2::MmapMut> = (0..200).map(map).collect();
        drop(reader.take());
        assert!(own.iter().all(|map| map.iter().all(|byte| *byte == 7)));
        write!(out, "whole").unwrap();
    });
    assert_eq!(said.as_deref(), Some("whole"));
}

const AT: &str = "QUORATE_TEST_FORKS_AT";

/// Opens a volume, forks, and is killed. The child lives on.
#[test]
fn a_parent_that_is_killed() {
    let Some(at) = std::env::var_os(AT) else { return };
    let volume = Volume::open(std::path::PathBuf::from(at), &Options::default()).unwrap();
    patch(&volume, PageId::ROOT, 0, b"parent");
    // SAFETY: the child only sleeps, and ends.
    let child = unsafe { fork() };
    if child == 0 {
        let_time_pass(3 * MOST);
        // SAFETY: it takes a number, and ends the process.
        unsafe { _exit(0) }
    }
    // The harness has begun a line.
    say("");
    say(format_args!("forked {child}"));
    let_time_pass(3 * MOST);
}

#[test]
fn a_lock_that_a_child_inherited_is_told_as_such() {
    let temp = dir();
    Volume::create(temp.path(), &Options::default()).unwrap().close().unwrap();
    let mut parent = Child::start(a_parent_that_is_killed, &[(AT, temp.path().display().to_string())]);
    let forked = parent.until("forked ", MOST).unwrap();
    let (dead, child) = (parent.id(), forked["forked ".len()..].parse::<u32>().unwrap());
    match Volume::open(temp.path(), &Options::default()) {
        Err(OpenError::Locked { pid, .. }) => assert_eq!(pid, dead),
        other => panic!("{other:?}"),
    }
    // Not by `Child::kill`, which would wait for the output that the child holds open.
    parent.signal(Signal::KILL);
    parent.wait();
    let refused = Volume::open(temp.path(), &Options::default());
    let taken = Volume::take_over(temp.path(), &Options::default()).map(|volume| volume.close().unwrap());
    assert!(crate::common::run("kill", &["-9", &child.to_string()]));
    match refused {
        Err(e @ OpenError::LockInherited { pid, .. }) => {
            assert_eq!(pid, if cfg!(quorate_posix) { 0 } else { child });
            assert!(!e.to_string().contains(&dead.to_string()), "{e}");
        }
        other => panic!("{other:?}"),
    }
    taken.unwrap();
    // The child holds its lock until the signal has ended it.
    let is_free = || match Volume::open(temp.path(), &Options::default()) {
        Err(OpenError::LockInherited { .. } | OpenError::Locked { .. }) => false,
        opened => opened.map(|_| true).unwrap(),
    };
    assert!(holds_within(MOST, is_free), "the lock stays");
}

#[test]
fn a_writer_without_children_that_is_killed() {
    let Some(at) = std::env::var_os(AT) else { return };
    let _volume = Volume::open(std::path::PathBuf::from(at), &Options::default()).unwrap();
    // The last thread frees the memory before it closes the files, so this makes the exit long.
    let _memory = std::hint::black_box(vec![1_u8; 256 << 20]);
    say("");
    say("opened");
    let_time_pass(3 * MOST);
}

#[test]
#[ignore = "slow: .ci/tests runs it"]
fn the_lock_of_a_process_that_is_still_exiting_is_not_reported_as_inherited() {
    let temp = dir();
    Volume::create(temp.path(), &Options::default()).unwrap().close().unwrap();
    for _ in rounds(3, 20) {
        let writer = Child::start(a_writer_without_children_that_is_killed, &[(AT, temp.path().display().to_string())]);
        writer.until("opened", PATIENCE).unwrap();
        writer.signal(Signal::KILL);
        until(|| match Volume::open(temp.path(), &Options::default()) {
            Err(OpenError::Locked { pid, .. }) if pid == writer.id() => false,
            opened => opened.map(|_| true).unwrap(),
        });
    }
}

/// The child reuses the stacks of its parent's threads, so nothing that it reaches may point into them.
#[test]
#[ignore = "slow: .ci/tests runs it"]
fn a_forked_child_uses_stores_of_its_own_while_threads_of_its_parent_sleep_and_work() {
    const TABLE: Table<u64, u64> = Table::new("t");
    if !in_own_process(a_forked_child_uses_stores_of_its_own_while_threads_of_its_parent_sleep_and_work) {
        return;
    }
    let temp = dir();
    let create = |name: String| Store::open_or_create(temp.path().join(name), &Options::default()).unwrap();
    let stores = [0, 1, 2, 3].map(|number| create(format!("parent-{number}")));
    let stop = AtomicBool::new(false);
    let of_program = parking_lot::Mutex::new(());
    std::thread::scope(|scope| {
        let _stop = crate::common::Raise(&stop);
        let _held = of_program.lock();
        for _ in 0..64 {
            scope.spawn(|| drop(of_program.lock()));
        }
        for _ in 0..4 {
            scope.spawn(|| {
                while !stop.load(Ordering::Relaxed) {
                    stores[0].insert(TABLE, 1, 1).unwrap().wait().unwrap();
                }
            });
        }
        for round in 0..3 {
            let (_, said) = in_child(|out| {
                for store in [0, 1, 2].map(|number| create(format!("child-{round}-{number}"))) {
                    (0..10).for_each(|key| store.insert(TABLE, key, key).unwrap().wait().unwrap());
                    write!(out, "{}", store.get(TABLE, 7).unwrap().unwrap().value()).unwrap();
                    store.close().unwrap();
                }
            });
            assert_eq!(said.as_deref(), Some("777"));
        }
    });
}
