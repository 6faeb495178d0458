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
    for round in 0..common::cases(4, 60) {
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
        since = watch.lsn();
        if round % 2 == 0 {
            store.close().unwrap();
        }
    }
}

#[test]
fn the_volume_is_free_at_once_after_a_drop_during_a_merge() {
    let dir = common::dir();
    let mut last = 0;
    for _ in 0..4 {
        let volume = Volume::open_or_create(dir.path(), &options(LARGE)).unwrap();
        assert_eq!(checked(&ReadTxn::of(volume.view()).unwrap()), last);
        last = leave_journal(&volume);
        // This begins the merge.
        let store = Store::over(volume).unwrap();
        assert_eq!(last_of(&store.read().unwrap()), last);
    }
    let store = Store::open(dir.path(), &options(LARGE)).unwrap();
    until(|| !has_journal(store.volume().view()));
    assert_eq!(verified(&store.read().unwrap()), last);
}
