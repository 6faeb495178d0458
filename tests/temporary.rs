//! Stores in memory: they behave as those on disks do, cost little, and leave nothing.

use crate::common::{PATIENCE, dir, in_own_process, resident_private, until};
use quorate::{OpenError, Options, ReplaceError, Slot, Store, StoreError, Table, WriteError};
use std::io::Write;
use std::time::Duration;

const USERS: Table<u64, &str> = Table::new("users");

fn name(store: &Store, user: u64) -> Option<String> {
    store.read().unwrap().table(USERS).unwrap().get(user).unwrap().map(|name| name.value().to_string())
}

/// Uses tables, files, a snapshot and a rewind.
fn use_all(store: &Store) {
    store.insert(USERS, 7, "Ada").unwrap().wait().unwrap();
    let mut file = store.file("letter").unwrap();
    file.write_all(&[b'x'; 300_000]).unwrap();
    file.sync().unwrap();
    store.volume().snapshot("before").unwrap();
    store.insert(USERS, 7, "Bob").unwrap().wait().unwrap();
    assert_eq!(store.read_at("before").unwrap().table(USERS).unwrap().get(7).unwrap().unwrap().value(), "Ada");
    store.volume().backtrack("before").unwrap();
    assert_eq!(name(store, 7).as_deref(), Some("Ada"));
    let letter = std::io::read_to_string(store.read().unwrap().file("letter").unwrap()).unwrap();
    assert!(letter == "x".repeat(300_000));
}

#[test]
fn it_has_tables_files_snapshots_and_rewinds() {
    let store = Store::temporary().unwrap();
    use_all(&store);
    assert!(Store::temporary().unwrap().read().unwrap().tables().unwrap().is_empty());
    let other = store.clone();
    store.close().unwrap();
    assert!(other.insert(USERS, 8, "late").is_err());
    assert_eq!(other.volume().health().device_bytes, 0);
}

#[test]
fn tickets_resolve_although_it_is_closed_or_dropped_at_once() {
    for round in 0..20 {
        let store = Store::temporary().unwrap();
        let tickets = [store.insert(USERS, 7, "Ada").unwrap(), store.sync()];
        if round % 2 == 0 {
            store.close().unwrap();
            tickets.iter().for_each(|ticket| ticket.wait().unwrap());
        } else {
            drop(store);
            assert!(tickets.iter().all(|ticket| ticket.wait_for(Duration::ZERO).is_ok()));
        }
    }
}

#[test]
fn it_takes_options() {
    let options = Options::default().page_size(4096).cache_bytes(0).window(Duration::from_secs(60), 1 << 30);
    let store = Store::temporary_with(&options).unwrap();
    assert_eq!(store.volume().page_size(), 4096);
    use_all(&store);
    let refused = Store::temporary_with(&Options::default().page_size(5));
    assert!(matches!(refused, Err(StoreError::Open(OpenError::Options(_)))), "{refused:?}");
}

#[test]
#[cfg(feature = "encrypt")]
fn it_takes_keys() {
    let keys = |byte| quorate::Keys::secret(quorate::Secret::new(&[byte; 32]));
    let store = Store::temporary_with(&Options::default().keys(keys(1)).cache_bytes(0)).unwrap();
    use_all(&store);
    store.volume().rekey(keys(2)).unwrap();
    assert!(store.volume().health().sealing.is_some());
    assert_eq!(name(&store, 7).as_deref(), Some("Ada"));
    store.close().unwrap();
}

#[test]
fn a_commit_needs_four_slots_and_reaches_six() {
    let store = Store::temporary().unwrap();
    let volume = store.volume();
    assert!(matches!(volume.drill(&[Slot(0), Slot(1), Slot(2)], PATIENCE), Err(ReplaceError::TooFew { .. })));
    volume.drill(&[Slot(0), Slot(1)], PATIENCE).unwrap();
    let commit = store.insert(USERS, 7, "Ada").unwrap();
    commit.wait().unwrap();
    assert_eq!(volume.health().slots.iter().filter(|slot| slot.scl >= Some(commit.lsn())).count(), 4);
    volume.drill(&[], Duration::ZERO).unwrap();
    let has_all = |slot: &quorate::SlotHealth| slot.scl >= Some(commit.lsn()) && slot.gaps.is_empty();
    until(|| volume.health().slots.iter().all(has_all));
    volume.scrub();
    assert!(volume.wait_repaired(PATIENCE));
    assert_eq!(volume.health().conditions, []);
    assert!(matches!(volume.replace(Slot(0), "anywhere"), Err(ReplaceError::Simulated)));
}

#[test]
fn it_can_be_cloned_to_a_directory() {
    let at = dir();
    let store = Store::temporary().unwrap();
    store.insert(USERS, 7, "Ada").unwrap().wait().unwrap();
    store.volume().view().clone_to(at.path(), &Options::default()).unwrap().close().unwrap();
    assert_eq!(name(&Store::open(at.path(), &Options::default()).unwrap(), 7).as_deref(), Some("Ada"));
}

#[test]
#[cfg(feature = "backup")]
fn it_can_be_backed_up() {
    use quorate::backup::{Archive, Backup, Bucket};
    let (far, at) = (dir(), dir());
    let bucket = Bucket::directory(far.path()).unwrap();
    let store = Store::temporary_with(&Options::default().backup(Backup::to(bucket.clone()))).unwrap();
    store.insert(USERS, 7, "Ada").unwrap().wait_shipped(PATIENCE).unwrap();
    store.insert(USERS, 8, "Bob").unwrap().wait().unwrap();
    store.close().unwrap();
    let restored = Archive::open(bucket, &Options::default()).unwrap().restore(None, at.path()).unwrap();
    assert_eq!(name(&Store::over(restored).unwrap(), 8).as_deref(), Some("Bob"));
}

#[test]
#[ignore = "slow: .ci/tests runs it"]
fn it_is_full_at_its_limit_and_gives_memory_back() {
    const BLOBS: Table<u64, &[u8]> = Table::new("blobs");
    let store = Store::temporary_with(&Options::default().pack(false).max_bytes(128 << 20)).unwrap();
    let blob = vec![7; 1 << 20];
    let full = (0..200).find_map(|key| store.insert(BLOBS, key, &blob[..]).err());
    assert!(matches!(full, Some(StoreError::Write(WriteError::VolumeFull { .. }))), "{full:?}");
    let before = store.volume().health().device_bytes;
    store.update(|txn| txn.remove_table("blobs")).unwrap().1.wait().unwrap();
    assert!(store.volume().compact(PATIENCE));
    until(|| store.volume().health().device_bytes < before / 3 * 2);
    store.insert(BLOBS, 0, &blob[..]).unwrap().wait().unwrap();
}

#[test]
fn it_takes_no_descriptor_and_leaves_nothing() {
    if !in_own_process(it_takes_no_descriptor_and_leaves_nothing) {
        return;
    }
    let count = |of: &str| std::fs::read_dir(format!("/proc/self/{of}")).unwrap().count();
    let (descriptors, threads) = (count("fd"), count("task"));
    let used = || {
        let store = Store::temporary().unwrap();
        store.insert(USERS, 7, "Ada").unwrap().wait().unwrap();
        store
    };
    let stores: Vec<Store> = (0..64).map(|_| used()).collect();
    assert_eq!(count("fd"), descriptors);
    assert!(count("task") <= threads + 3 * stores.len());
    drop(stores);
    let memory = resident_private();
    for _ in 0..crate::common::cases(50, 500) {
        used().close().unwrap();
        drop(used());
    }
    until(|| count("task") == threads);
    assert_eq!(count("fd"), descriptors);
    assert!(resident_private() < memory + (8 << 20), "{memory} bytes have grown to {}", resident_private());
}

#[cfg(feature = "mount")]
mod as_root {
    use super::*;

    #[test]
    #[ignore = "needs root"]
    fn it_can_be_mounted() {
        let (store, at) = (Store::temporary().unwrap(), dir());
        let mount = quorate::mount::Mount::new(&store, at.path(), |_| ()).unwrap();
        let written = std::fs::write(at.path().join("letter"), "Dear Ada,");
        mount.unmount().unwrap();
        written.unwrap();
        assert_eq!(std::io::read_to_string(store.read().unwrap().file("letter").unwrap()).unwrap(), "Dear Ada,");
    }
}
