//! Encrypted stores.

use super::*;
use quorate::{Keys, Secret};
use std::sync::atomic::{AtomicBool, Ordering};

fn key(number: u8) -> Keys {
    Keys::secret(Secret::new(&[number; 32]))
}

fn shows_notes(at: &Path) -> bool {
    common::bytes_below(at).values().any(|bytes| bytes.chunks(40).any(|some| some == [b'0'; 40]))
}

#[test]
fn a_journal_is_encrypted_resealed_and_read_with_a_new_key() {
    let dir = common::dir();
    let volume = Volume::create(dir.path(), &options(LARGE)).unwrap();
    let last = leave_journal(&volume);
    assert!(shows_notes(dir.path()));
    volume.rekey(key(1)).unwrap();
    assert!(volume.reseal(PATIENCE).unwrap() && has_journal(volume.view()));
    volume.close().unwrap();
    assert!(!shows_notes(dir.path()));

    let store = Store::open(dir.path(), &options(LARGE).keys(key(1))).unwrap();
    assert_eq!(verified(&store.read().unwrap()), last);
    commit_all(&store, last + 1..=last + 3);
    store.volume().rekey(key(2)).unwrap();
    // Short reads that follow each other do not hold it up.
    let is_done = AtomicBool::new(false);
    std::thread::scope(|scope| {
        let _done = common::Raise(&is_done);
        scope.spawn(|| {
            until(|| {
                assert_eq!(last_of(&store.read().unwrap()), last + 3);
                is_done.load(Ordering::Relaxed)
            });
        });
        assert!(store.volume().reseal(PATIENCE).unwrap());
    });
    let volume = store.volume().clone();
    drop(store);
    let last = leave_journal(&volume);
    let member = Store::join(dir.path(), &options(LARGE).keys(key(2))).unwrap();
    assert_eq!(verified(&member.read_fresh(PATIENCE).unwrap()), last);
    volume.close().unwrap();
    let reader = Volume::open_read_only(dir.path(), &options(LARGE).keys(key(2))).unwrap();
    assert_eq!(verified(&ReadTxn::of(reader.view()).unwrap()), last);
    assert!(!shows_notes(dir.path()));
}
