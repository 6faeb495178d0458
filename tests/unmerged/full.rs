//! The volume or its disk fills up before a journal is merged.

use super::{BLOBS, NOTES, Notes, durable, notes, options, read, stuck, write};
use crate::common::{self, PATIENCE, until};
use quorate::{ErrorKind, Lsn, Store, StoreError, Volume};
use std::time::Instant;

fn buffered() -> Notes {
    notes(0..4000, "new", 700)
}

/// Stores a long value, and then puts notes into the journal. With `removes` that commit removes the value.
fn fill(store: &Store, blob: usize, removes: bool) -> Lsn {
    write(store, &notes(0..1, "old", 10));
    store.insert(BLOBS, 1, &vec![1; blob][..]).unwrap().wait().unwrap();
    let all = buffered();
    let written = store.update(|txn| {
        all.iter().try_for_each(|(key, note)| txn.table(NOTES)?.insert(key, &note[..]))?;
        if removes { txn.table(BLOBS)?.remove(1) } else { Ok(()) }
    });
    durable(written.unwrap().1)
}

/// The merge is stuck, the notes can be read, and commits are refused without using up the space for removals.
fn is_full(store: &Store) {
    let note = "x".repeat(700);
    let more: Vec<u64> = (3000..4000).collect();
    for _ in common::rounds(2, 20) {
        let begun = Instant::now();
        let refused = store.update(|txn| more.iter().try_for_each(|key| txn.table(NOTES)?.insert(key, &note[..])));
        assert_eq!(refused.map(drop).map_err(|e| e.kind()), Err(ErrorKind::Full));
        assert!(begun.elapsed() < PATIENCE);
    }
    until(|| stuck(store).is_some());
    assert!(read(&store.read().unwrap()) == buffered());
}

/// The merge ends by itself, and commits work.
pub fn recovers(store: &Store, mut left: Notes) {
    until(|| stuck(store).is_none() && store.read().unwrap().unfreed_pages().unwrap() == (false, None));
    assert!(read(&store.read().unwrap()) == left);
    let more = notes(5000..5100, "more", 700);
    write(store, &more);
    left.extend(more);
    assert!(read(&store.read().unwrap()) == left);
}

#[test]
#[ignore = "slow: .ci/tests runs it"]
fn a_removal_in_the_journal_frees_space_in_a_volume_at_its_limit() {
    let volume = Volume::temporary_with(&options().max_bytes(128 << 20).stall_max(PATIENCE)).unwrap();
    fill(&Store::over(volume.clone()).unwrap(), 50 << 20, true);
    let mut random = common::Random::new(7);
    let page: Vec<u8> = (0..4096).map(|_| random.below(256) as u8).collect();
    let grow = || {
        let mut mtr = volume.begin();
        for _ in 0..32 {
            let id = mtr.alloc()?;
            mtr.put(id, page.clone());
        }
        Ok::<_, StoreError>(mtr.commit()?.wait()?)
    };
    assert_eq!((0..2000).find_map(|_| grow().err()).unwrap().kind(), ErrorKind::Full);
    let store = Store::over(volume).unwrap();
    assert_ne!(store.read().unwrap().unfreed_pages().unwrap(), (false, None));
    write(&store, &notes(0..1, "new", 700));
    recovers(&store, buffered());
}

#[test]
#[ignore = "slow: .ci/tests runs it"]
fn a_long_value_takes_the_space_of_one_whose_removal_is_in_the_journal() {
    let store = Store::temporary_with(&options().max_bytes(192 << 20).stall_max(PATIENCE)).unwrap();
    let blob = vec![1; 100 << 20];
    store.insert(BLOBS, 1, &blob[..]).unwrap().wait().unwrap();
    store.remove(BLOBS, 1).unwrap().wait().unwrap();
    store.insert(BLOBS, 2, &blob[..]).unwrap().wait().unwrap();
    assert_eq!(store.read().unwrap().table(BLOBS).unwrap().len().unwrap(), 1);
}

mod as_root {
    use super::{buffered, fill, is_full, recovers};
    use crate::common::{self, Mount};
    use crate::unmerged::{BLOBS, NOTES, Notes, notes, on_disk, open, read, stuck, unmerged, write};
    use quorate::{Store, StoreError, WriteTxn};

    /// Another program fills the disk of a closed store that has a journal. As after an earlier release, no space is reserved
    /// for the merge.
    fn on_full_disk(removes: bool, check: impl FnOnce(&Mount)) {
        let dir = common::dir();
        let disk = Mount::new(dir.path(), "disk", 192);
        unmerged(&disk.path, |store| fill(store, 8 << 20, removes));
        for slot in 0..6 {
            let reserve = std::fs::File::options().write(true).open(common::slot(&disk.path, slot).join("reserve"));
            reserve.unwrap().set_len(32 << 20).unwrap();
        }
        disk.fill();
        check(&disk);
        on_disk(&disk.path).verify().unwrap();
    }

    fn gets_through(left: Notes, remove: impl Fn(&WriteTxn) -> Result<(), StoreError>) {
        on_full_disk(false, |disk| {
            let store = open(&disk.path);
            is_full(&store);
            store.close().unwrap();
            let store = open(&disk.path);
            // The cleaner has taken all of the log for live by then.
            is_full(&store);
            store.update(remove).unwrap().1.wait().unwrap();
            recovers(&store, left);
            store.close().unwrap();
        });
    }

    fn is_long() -> bool {
        common::cases(0, 1) == 1
    }

    #[test]
    #[ignore = "needs root: mounts file systems"]
    fn a_range_that_lies_in_the_journal_can_be_removed() {
        gets_through(notes(3950..4000, "new", 700), |txn| txn.table(NOTES)?.remove_range(..3950));
    }

    #[test]
    #[ignore = "needs root: mounts file systems"]
    fn a_removal_in_the_journal_frees_space() {
        on_full_disk(true, |disk| {
            let store = open(&disk.path);
            write(&store, &notes(0..1, "new", 700));
            recovers(&store, buffered());
            store.close().unwrap();
        });
    }

    #[test]
    #[ignore = "needs root: mounts file systems"]
    fn a_long_value_and_all_entries_and_a_table_can_be_removed() {
        if is_long() {
            gets_through(buffered(), |txn| txn.table(BLOBS)?.remove(1));
            gets_through(Notes::new(), |txn| txn.table(NOTES)?.clear());
            gets_through(Notes::new(), |txn| txn.remove_table("notes").map(drop));
        }
    }

    #[test]
    #[ignore = "needs root: mounts file systems"]
    fn the_merge_ends_when_space_returns() {
        if is_long() {
            on_full_disk(false, |disk| {
                let store = open(&disk.path);
                is_full(&store);
                disk.remove_filler();
                recovers(&store, buffered());
                store.close().unwrap();
            });
        }
    }

    #[test]
    #[ignore = "needs root: mounts file systems"]
    fn a_store_that_fills_its_own_disk_keeps_space_for_its_merge() {
        if is_long() {
            let dir = common::dir();
            let disk = Mount::new(dir.path(), "disk", 160);
            let store = crate::unmerged::create(&disk.path);
            // It cannot be packed.
            let mut random = common::Random::new(7);
            let value: Vec<u8> = (0..70_000).map(|_| b'0' + random.below(64) as u8).collect();
            let value = |key: u64| std::str::from_utf8(&value[key as usize % 100 * 700..][..700]).unwrap();
            let batch = |store: &Store, from: u64| {
                let written = store
                    .update(|txn| (from..from + 100).try_for_each(|key| txn.table(NOTES)?.insert(key, value(key))));
                written?.1.wait()
            };
            let end = (0..100_000).step_by(100).find(|from| batch(&store, *from).is_err()).unwrap();
            store.wait_freed().unwrap();
            assert_eq!((stuck(&store), read(&store.read().unwrap()).len() as u64), (None, end));
            store.update(|txn| txn.table(NOTES)?.remove_range(..end / 2)).unwrap().1.wait().unwrap();
            write(&store, &notes(0..100, "more", 700));
            store.close().unwrap();
        }
    }
}
