//! Past states, their differences, and the memory that they keep.

use super::*;

#[test]
fn each_commit_can_be_read_and_compared_later() {
    let dir = common::dir();
    let options = options(SMALL).window(Duration::from_secs(3600), 1 << 30);
    let store = Store::create(dir.path(), &options).unwrap();
    let lsns: Vec<_> = (1..=50).map(|number| commit_all(&store, number..=number)).collect();
    let member = Store::join(dir.path(), &options).unwrap();
    member.read_fresh(PATIENCE).unwrap();
    let reader = Volume::open_read_only(dir.path(), &options).unwrap();
    let mut later = store.read().unwrap();
    for (before, lsn) in lsns.iter().enumerate().rev() {
        let state = store.read_at(*lsn).unwrap();
        assert_eq!(checked(&state), before as u64 + 1);
        let [old, new] = [&state, &later].map(notes_of);
        let differing: Vec<u64> = (0..=LAST).filter(|key| old.get(key) != new.get(key)).collect();
        let changed: Vec<u64> =
            later.changes(NOTES, &state).unwrap().map(|change| change.unwrap().key.value()).collect();
        assert_eq!(changed, differing);
        if before % 8 == 3 {
            for view in [member.member().view_at(*lsn), reader.view_at(*lsn)] {
                assert_eq!(verified(&ReadTxn::of(view.unwrap()).unwrap()), before as u64 + 1);
            }
        }
        later = state;
    }
}

#[test]
fn a_merge_alone_is_no_change() {
    let volume = Volume::temporary_with(&options(LARGE)).unwrap();
    let last = leave_journal(&volume);
    let before = ReadTxn::of(volume.view()).unwrap();
    let store = Store::over(volume).unwrap();
    let mut watch = store.watch(NOTES).unwrap().since(&before).unwrap();
    store.wait_freed().unwrap();
    let after = store.read().unwrap();
    assert!(after.lsn() > before.lsn() && after.unfreed_pages().unwrap() == (false, None));
    assert_eq!(after.changes(NOTES, &before).unwrap().count() + before.changes(NOTES, &after).unwrap().count(), 0);
    assert_no_change(&mut watch);
    commit_all(&store, last + 1..=last + 1);
    follow(&mut watch, &mut notes_after(last), last + 1);
}

#[test]
fn snapshots_and_clones_have_the_buffered_entries() {
    let [dir, of_newest, of_snapshot] = [(); 3].map(|()| common::dir());
    let volume = Volume::create(dir.path(), &options(LARGE)).unwrap();
    let last = leave_journal(&volume);
    volume.snapshot("buffered").unwrap();
    let first = volume.view().clone_to(of_newest.path(), &options(SMALL)).unwrap();
    let store = Store::over(volume).unwrap();
    commit_all(&store, last + 1..=last + 5);
    assert!(store.volume().compact(PATIENCE));
    store.close().unwrap();

    let store = Store::open(dir.path(), &options(0)).unwrap();
    assert_eq!(verified(&store.read_at("buffered").unwrap()), last);
    let second = store.volume().view_at("buffered").unwrap().clone_to(of_snapshot.path(), &options(LARGE)).unwrap();
    for clone in [first, second] {
        assert!(has_journal(clone.view()));
        let clone = Store::over(clone).unwrap();
        commit_all(&clone, last + 1..=last + 3);
        assert_eq!(verified(&clone.read().unwrap()), last + 3);
        clone.wait_freed().unwrap();
        assert_eq!(verified(&clone.read().unwrap()), last + 3);
    }
    assert_eq!(verified(&store.read().unwrap()), last + 5);
}

#[test]
fn a_clone_with_a_shorter_log_puts_its_journals_behind_those_of_its_origin() {
    let [dir, other] = [(); 2].map(|()| common::dir());
    let store = Store::create(dir.path(), &options(LARGE)).unwrap();
    (0..20).for_each(|round| store.insert(WIDE, 0, &[round; 100_000][..]).unwrap().wait().unwrap());
    store.wait_freed().unwrap();
    let volume = store.volume().clone();
    drop(store);
    let last = leave_journal(&volume);
    // The view of a reader is copied on every file system.
    let reader = Volume::open_read_only(dir.path(), &options(LARGE)).unwrap();
    let clone = reader.view_visible().clone_to(other.path(), &options(LARGE)).unwrap();
    assert!(has_journal(clone.view()) && clone.view().lsn().0 < 1 << 20);
    let store = Store::over(clone).unwrap();
    let end = commit_all(&store, last + 1..=last + 1);
    assert_eq!(verified(&store.read_at(end).unwrap()), last + 1);
    store.close().unwrap();
    let closed = Volume::open_read_only(other.path(), &options(LARGE)).unwrap();
    assert!(!has_journal(closed.view()));
    assert_eq!(verified(&ReadTxn::of(closed.view()).unwrap()), last + 1);
}

#[test]
fn old_states_give_up_their_buffers_and_stay_readable() {
    let dir = common::dir();
    let store = Store::create(dir.path(), &options(1 << 20)).unwrap();
    let member = Store::join(dir.path(), &options(1 << 20)).unwrap();
    let round_of = |txn: &ReadTxn| txn.table(WIDE).unwrap().get(7).unwrap().unwrap().value()[0];
    let mut held = Vec::new();
    for round in 0..20 {
        // They fill most of a journal.
        for _ in 0..7 {
            let write = |txn: &quorate::WriteTxn| {
                let mut table = txn.table(WIDE)?;
                (0..50).try_for_each(|key| table.insert(key, &[round; 900][..]))
            };
            store.update(write).unwrap().1.wait().unwrap();
        }
        let states = [store.read().unwrap(), member.read_fresh(PATIENCE).unwrap()];
        assert_eq!(states.each_ref().map(round_of), [round; 2]);
        held.push(states);
        store.wait_freed().unwrap();
    }
    let memory = || [store.volume().health().memory_bytes, member.member().health().memory_bytes];
    assert!(memory()[1] < 3 << 20, "{:?}", memory());
    for (round, states) in held.iter().enumerate() {
        assert_eq!(states.each_ref().map(round_of), [round as u8; 2]);
    }
    assert_eq!(held[19][0].changes(WIDE, &held[0][0]).unwrap().count(), 50);
    let with_states = memory();
    drop(held);
    let kept = with_states[0].saturating_sub(memory()[0]);
    assert!(with_states[1] < 3 << 20 && kept < 3 << 20, "{with_states:?}, {kept}");
}

#[test]
fn the_view_that_reads_share_is_no_open_view() {
    let store = Store::temporary().unwrap();
    let read = store.read().unwrap();
    until(|| store.volume().health().views == 1);
    drop(read);
    let leaves_no_view = |_| {
        assert_eq!(last_of(&store.read().unwrap()), 0);
        store.volume().health().views == 0
    };
    // The thread that frees pages after an open takes a view, too. A single count may come just after the shared view's end.
    until(|| (0..100).all(leaves_no_view));
}
