//! A handle that does not wait reads its own writes, and never an older state in their place.

use crate::common;
use quorate::{ErrorKind, NoWaitStore, Options, Store, Table, Volume};
use std::time::Duration;

const NUMBERS: Table<u64, u64> = Table::new("numbers");

fn number(db: &NoWaitStore, key: u64) -> Option<u64> {
    db.get(NUMBERS, key).unwrap().map(|value| value.value())
}

#[test]
fn each_thread_reads_its_last_write_through_merges_and_a_rewind() {
    let dir = common::dir();
    let store = Store::create(dir.path(), &Options::default().write_buffer_bytes(32 << 10)).unwrap();
    let db = store.no_wait();
    db.insert(NUMBERS, 0, 7).unwrap();
    db.sync().wait().unwrap();
    store.volume().snapshot("before").unwrap();
    std::thread::scope(|scope| {
        for thread in 0..4 {
            let db = &db;
            scope.spawn(move || {
                for n in 0..500 {
                    let key = thread + 4 * (n % 100);
                    db.insert(NUMBERS, key, n).unwrap();
                    assert_eq!(number(db, key), Some(n));
                }
            });
        }
    });
    store.volume().backtrack("before").unwrap();
    assert_eq!([0, 1].map(|key| number(&db, key)), [Some(7), None]);
    store.close().unwrap();
    assert_eq!(db.read().unwrap_err().kind(), ErrorKind::Reopen);
}

#[test]
fn a_replaced_writer_reads_nothing_that_its_successor_lacks() {
    let dir = common::dir();
    let old = Store::create(dir.path(), &Options::default()).unwrap();
    old.insert(NUMBERS, 0, 0).unwrap().wait().unwrap();
    let db = old.no_wait();
    let _successor = Volume::take_over(dir.path(), &Options::default()).unwrap();
    // The old writer may or may not have noticed by now.
    let seen = db.insert(NUMBERS, 1, 10).and_then(|()| db.read()?.table(NUMBERS));
    db.sync().wait().unwrap_err();
    assert!(seen.and_then(|table| table.get(1)).is_err());
    assert_eq!(db.get(NUMBERS, 0).unwrap_err().kind(), ErrorKind::NotWriter);
    assert!(old.get(NUMBERS, 1).unwrap().is_none());
}

#[test]
#[cfg(target_os = "linux")]
fn an_idle_writer_that_was_replaced_stops_answering() {
    let dir = common::dir();
    let db = Store::create(dir.path(), &Options::default()).unwrap().no_wait();
    db.insert(NUMBERS, 0, 0).unwrap();
    db.sync().wait().unwrap();
    // The fence check of the filler record that follows a commit would find the successor.
    common::let_time_pass(Duration::from_secs(1));
    assert_eq!(number(&db, 0), Some(0));
    let _successor = Volume::take_over(dir.path(), &Options::default()).unwrap();
    common::until(|| db.get(NUMBERS, 0).is_err_and(|e| e.kind() == ErrorKind::NotWriter));
}

mod as_root {
    use super::*;

    #[test]
    #[ignore = "needs root: mounts file systems"]
    fn writes_are_read_while_the_disk_hangs() {
        let dir = common::dir();
        let mut disk = common::Mount::new(dir.path(), "disk", 64);
        let store =
            Store::open_or_create(disk.path.join("db"), &Options::default().stall_max(common::PATIENCE)).unwrap();
        store.insert(NUMBERS, 0, 0).unwrap().wait().unwrap();
        disk.freeze();
        let db = store.no_wait();
        db.insert(NUMBERS, 1, 10).unwrap();
        let earlier = db.read().unwrap();
        db.remove(NUMBERS, 0).unwrap();
        db.update(|txn| txn.table(NUMBERS)?.insert(2, 20)).unwrap();
        assert_eq!([0, 1, 2].map(|key| number(&db, key)), [None, Some(10), Some(20)]);
        assert_eq!(db.range(NUMBERS, 2..).unwrap().count(), 1);
        assert!(earlier.table(NUMBERS).unwrap().contains(0).unwrap());
        // A thread that has written nothing does not wait, and reads only what is durable.
        std::thread::scope(|scope| {
            scope.spawn(|| {
                assert!(store.get(NUMBERS, 1).unwrap().is_none());
                assert!(matches!(db.sync().wait_for(Duration::ZERO), Err(quorate::StoreError::Pending { .. })));
            });
        });
        disk.thaw();
        assert!(store.get(NUMBERS, 2).unwrap().is_some());
        store.close().unwrap();
    }
}
