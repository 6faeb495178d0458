//! Writers that are killed or dropped.

use super::*;

/// With a small buffer a merge is under way most of the time.
#[test]
fn kills_lose_nothing_and_a_watch_goes_on_from_its_address() {
    let dir = common::dir();
    let options = options(SMALL).window(Duration::from_secs(3600), 1 << 30);
    let store = Store::create(dir.path(), &options).unwrap();
    let mut since = commit_all(&store, 1..=3);
    let mut copy = notes_after(3);
    store.close().unwrap();
    let mut last = 3;
    let mut random = common::Random::seeded();
    for round in common::rounds(4, 60) {
        let writer = Writer::start(dir.path(), if round % 4 == 3 { LARGE } else { SMALL });
        let durable = writer.kill_after(last + 16 + random.below(24));
        let reader = Volume::open_read_only(dir.path(), &options).unwrap();
        assert!(verified(&ReadTxn::of(reader.view_visible()).unwrap()) >= durable);

        let mut opened = None;
        // The kernel may need a moment to release the locks.
        until(|| {
            opened = Store::open(dir.path(), &options).ok();
            opened.is_some()
        });
        let store = opened.unwrap();
        last = verified(&store.read().unwrap());
        assert!(last >= durable);
        let mut watch = store.watch(NOTES).unwrap().since(since).unwrap();
        follow(&mut watch, &mut copy, last);
        since = quorate::Lsn(watch.lsn().0);
        if round % 2 == 0 {
            store.close().unwrap();
        }
    }
}

#[test]
fn the_volume_is_free_at_once_after_a_drop_during_a_merge() {
    let dir = common::dir();
    let store = Store::create(dir.path(), &options(LARGE)).unwrap();
    commit_all(&store, 1..=10);
    // Their merge has many steps.
    for first in (0..4000).step_by(100) {
        let write = |txn: &quorate::WriteTxn| {
            let mut table = txn.table(WIDE)?;
            (first..first + 100).try_for_each(|key| table.insert(key, &[7; 900][..]))
        };
        store.update(write).unwrap().1.wait().unwrap();
    }
    drop(store);
    for _ in 0..3 {
        let volume = Volume::open(dir.path(), &options(LARGE)).unwrap();
        let opened = volume.view().lsn();
        let store = Store::over(volume).unwrap();
        // This begins the merge.
        store.update(|txn| txn.file("started")?.write_at(0, b"x")).unwrap().1.wait().unwrap();
        until(|| store.volume().view().lsn().0 > opened.0 + (64 << 10) || !has_journal(store.volume().view()));
    }
    let store = Store::open(dir.path(), &options(LARGE)).unwrap();
    store.update(|txn| txn.remove_file("started")).unwrap().1.wait().unwrap();
    until(|| !has_journal(store.volume().view()));
    assert_eq!(verified(&store.read().unwrap()), 10);
    assert_eq!(store.read().unwrap().table(WIDE).unwrap().len().unwrap(), 4000);
}

#[test]
fn compacting_in_short_calls_ends_beside_a_writer_of_tables() {
    let dir = common::dir();
    let store = Store::create(dir.path(), &options(LARGE)).unwrap();
    let mut last = 0;
    until(|| {
        last += 1;
        commit_all(&store, last..=last);
        store.volume().compact(Duration::ZERO)
    });
    assert_eq!(verified(&store.read().unwrap()), last);
}
