//! Keys that lie all over a table are removed from a full volume, and others take their place.

use crate::common::{self, Mount, PATIENCE, Random};
use quorate::{Cold, ErrorKind, Options, Store, StoreError, Table};
use std::time::Duration;

const CACHE: Table<u64, &[u8]> = Table::new("cache");
const COUNTS: Table<&str, u64> = Table::new("counts");

fn key(n: u64) -> u64 {
    let mixed = (n + 1).wrapping_mul(0xBF58_476D_1CE4_E5B9);
    (mixed ^ mixed >> 27).wrapping_mul(0x94D0_49BB_1331_11EB)
}

/// A cache whose entries are numbered by their age.
struct Cache {
    store: Store,
    options: Options,
    value_len: usize,
    count: u64,
    disk: Mount,
    _dir: tempfile::TempDir,
}

impl Cache {
    fn new(mib: u64, value_len: usize, options: Options) -> Cache {
        let dir = common::dir();
        let disk = Mount::new(dir.path(), "disk", mib);
        let options = options.stall_max(PATIENCE);
        let store = Store::open_or_create(disk.path.join("store"), &options).unwrap();
        store.insert(COUNTS, "removed", 0).unwrap().wait().unwrap();
        Cache { store, options, value_len, count: 0, disk, _dir: dir }
    }

    fn full() -> Cache {
        Cache::new(128, 600, Options::default()).filled()
    }

    fn filled(mut self) -> Cache {
        for step in [300_000 / self.value_len as u64, 20, 1] {
            let refused = (0..10_000).find_map(|_| self.insert(step).err()).expect("the volume is never full");
            assert_eq!(refused.kind(), ErrorKind::Full, "{refused}");
        }
        self
    }

    /// It begins with the entry's number, and cannot be packed.
    fn value(&self, n: u64) -> Vec<u8> {
        let mut random = Random::new(key(n));
        let mut value = n.to_le_bytes().to_vec();
        (1..self.value_len / 8).for_each(|_| value.extend_from_slice(&random.next().to_le_bytes()));
        value
    }

    fn insert(&mut self, count: u64) -> Result<(), StoreError> {
        let txn = self.store.write()?;
        (self.count..self.count + count).try_for_each(|n| txn.table(CACHE)?.insert(key(n), &self.value(n)[..]))?;
        txn.commit()?.wait()?;
        self.count += count;
        Ok(())
    }

    fn remove(&self, mut numbers: impl Iterator<Item = u64>) -> Result<(), StoreError> {
        let txn = self.store.write()?;
        numbers.try_for_each(|n| txn.table(CACHE)?.remove(key(n)))?;
        txn.commit()?.wait()
    }

    /// The number of the entries that are to be removed.
    fn old(&self) -> u64 {
        self.count / 4 * 3
    }

    fn remove_old(&self, from: u64, step: u64) {
        for from in (from..self.old()).step_by(step as usize) {
            let removed = self.remove(from..self.old().min(from + step));
            removed.unwrap_or_else(|e| panic!("at {from} of {}: {e}", self.count));
        }
    }

    /// Does something while the store is closed.
    fn closed(mut self, between: impl FnOnce(&std::path::Path)) -> Cache {
        let path = self.disk.path.join("store");
        self.store.close().unwrap();
        between(&path);
        self.store = Store::open(path, &self.options).unwrap();
        self
    }

    /// A third of the removed entries fit in again, and the table has exactly what it should.
    fn has_space_again(mut self) {
        let old = self.old();
        for part in 0..20 {
            self.insert(old / 60).unwrap_or_else(|e| panic!("part {part} after {old} removals: {e}"));
        }
        self.store.wait_freed().unwrap();
        let txn = self.store.read().unwrap();
        txn.verify().unwrap();
        let table = txn.table(CACHE).unwrap();
        assert_eq!(table.len().unwrap(), self.count - old);
        assert!((old..self.count).all(|n| table.get(key(n)).unwrap().unwrap().value() == self.value(n)));
        drop((table, txn));
        self.store.close().unwrap();
    }
}

#[test]
#[ignore = "needs root: mounts file systems"]
fn in_one_transaction() {
    let cache = Cache::full();
    cache.remove(0..cache.old()).unwrap();
    cache.has_space_again();
}

#[test]
#[ignore = "needs root: mounts file systems"]
fn singly() {
    let cache = Cache::full();
    for n in 0..cache.old() {
        let commit = cache.store.remove(CACHE, key(n)).unwrap_or_else(|e| panic!("at {n}: {e}"));
        // Each wait pads a block, and together these are more than the reserve.
        if n < 1200 {
            commit.wait().unwrap();
        }
    }
    cache.has_space_again();
}

#[test]
#[ignore = "needs root: mounts file systems"]
fn by_many_processes_after_another_program_has_filled_the_disk() {
    let mut cache = Cache::new(160, 600, Options::default());
    cache.insert(15_000).unwrap();
    for n in 0..12 {
        cache.disk.fill();
        cache = cache.closed(|_| ());
        cache.remove(n * 20..n * 20 + 20).unwrap();
    }
    cache.remove_old(240, 2000);
    cache.closed(|_| ()).has_space_again();
}

#[test]
#[ignore = "needs root: mounts file systems"]
fn a_refusal_names_what_keeps_the_data_and_its_advice_works() {
    for holder in
        ["a snapshot", "a fork", "the history window", "a rewind"].into_iter().take(common::cases(1, 4) as usize)
    {
        let mut cache = Cache::new(128, 600, Options::default());
        cache.insert(9000).unwrap();
        match holder {
            "a fork" => drop(cache.store.create_fork("kept").unwrap()),
            "the history window" => cache.store.volume().set_window(Duration::from_secs(86_400), 1 << 30).unwrap(),
            "a rewind" => drop(cache.store.volume().backtrack(cache.store.volume().view().lsn()).unwrap()),
            _ => drop(cache.store.volume().snapshot("kept").unwrap()),
        }
        let cache = cache.filled();
        let refused = cache.remove((0..500_000).step_by(2)).unwrap_err();
        assert!(refused.kind() == ErrorKind::Full && refused.to_string().contains(holder), "{refused}");
        assert_eq!(cache.store.read().unwrap().table(CACHE).unwrap().len().unwrap(), cache.count);
        match holder {
            "a fork" => cache.store.remove_fork("kept").unwrap(),
            "the history window" => cache.store.volume().set_window(Duration::ZERO, 0).unwrap(),
            "a rewind" => cache.store.volume().forget_rewinds().unwrap(),
            _ => cache.store.volume().delete_snapshot("kept").unwrap(),
        }
        cache.remove_old(0, 5000);
        cache.has_space_again();
    }
}

/// Only `.ci/long` runs these.
mod long {
    use super::*;

    #[test]
    #[ignore = "needs root: mounts file systems"]
    fn by_short_ranges_and_by_retain_beside_a_count() {
        let cache = Cache::full();
        for n in 0..1000 {
            drop(cache.store.update(|txn| txn.table(CACHE)?.remove_range(key(n)..=key(n))).unwrap());
        }
        let is_new = |value: &[u8]| u64::from_le_bytes(*value.first_chunk().unwrap()) >= cache.old();
        let removed = cache.store.update(|txn| {
            txn.table(CACHE)?.retain(|_, value| is_new(value))?;
            txn.table(COUNTS)?.insert("removed", cache.old())
        });
        removed.unwrap().1.wait().unwrap();
        cache.has_space_again();
    }

    #[test]
    #[ignore = "needs root: mounts file systems"]
    fn by_pops() {
        let mut cache = Cache::full();
        for _ in 0..cache.count / 2 {
            assert!(cache.store.update(|txn| Ok(txn.table(CACHE)?.pop_first()?.is_some())).unwrap().0);
        }
        (0..10).for_each(|_| cache.insert(200).unwrap());
        cache.store.read().unwrap().verify().unwrap();
    }

    #[test]
    #[ignore = "needs root: mounts file systems"]
    fn whenever_an_insert_is_refused() {
        let mut cache = Cache::full();
        let most = cache.count;
        let mut removed = 0;
        while cache.count < 2 * most {
            if cache.insert(100).is_err() {
                cache.remove(removed..removed + 200).unwrap();
                removed += 200;
                assert!(cache.count - removed > most / 3, "{removed} of {} are removed", cache.count);
            }
        }
        cache.store.read().unwrap().verify().unwrap();
    }

    #[test]
    #[ignore = "needs root: mounts file systems"]
    fn with_short_values_after_a_transaction_that_is_too_large() {
        let cache = Cache::new(128, 40, Options::default()).filled();
        let refused = cache.remove((0..500_000).step_by(2)).unwrap_err();
        assert!(refused.to_string().contains("remove fewer in a transaction"), "{refused}");
        cache.remove_old(0, 5000);
        cache.has_space_again();
    }

    #[test]
    #[ignore = "needs root: mounts file systems"]
    fn a_range_can_be_removed_after_keys_have_used_up_the_reserve() {
        let mut cache = Cache::full();
        let reader = cache.store.read().unwrap();
        common::let_time_pass(Duration::from_secs(2));
        // These keys do not exist, so they gain nothing.
        let mut next = 1 << 32..;
        for step in [20_000, 500] {
            let refused = (0..200).find_map(|_| cache.remove(next.by_ref().take(step).chain(100..200)).err());
            // If commits are slow, merging keeps up with them, and none is refused.
            assert!(refused.is_none_or(|e| e.to_string().contains("an open transaction")));
        }
        drop(reader);
        cache.store.update(|txn| txn.table(CACHE)?.remove_range(..u64::MAX / 3 * 2)).unwrap().1.wait().unwrap();
        (0..10).for_each(|_| cache.insert(200).unwrap());
        cache.store.read().unwrap().verify().unwrap();
    }

    #[test]
    #[ignore = "needs root: mounts file systems"]
    fn a_transaction_that_is_larger_than_the_disk_is_refused() {
        let mut cache = Cache::new(96, 2000, Options::default());
        assert_eq!(cache.insert(10_000).unwrap_err().kind(), ErrorKind::Full);
        cache.insert(1000).unwrap();
    }

    #[test]
    #[ignore = "needs root: mounts file systems"]
    fn with_long_values() {
        let cache = Cache::new(128, 6000, Options::default()).filled();
        cache.remove(0..cache.old()).unwrap();
        cache.has_space_again();
    }

    #[test]
    #[ignore = "needs root: mounts file systems"]
    fn without_a_write_buffer() {
        let cache = Cache::new(128, 600, Options::default().write_buffer_bytes(0)).filled();
        cache.remove_old(0, 100);
        cache.has_space_again();
    }

    #[test]
    #[cfg(feature = "encrypt")]
    #[ignore = "needs root: mounts file systems"]
    fn with_a_key() {
        let cache =
            Cache::new(128, 600, Options::default().keys(quorate::Keys::secret(quorate::Secret::new(&[7; 32]))))
                .filled();
        cache.remove_old(0, 3);
        cache.has_space_again();
    }

    #[test]
    #[ignore = "needs root: mounts file systems"]
    fn with_fragments() {
        let cache = Cache::new(480, 2000, Options::default().cold(Cold::TwoPlusFour)).filled();
        cache.remove_old(0, 1000);
        cache.has_space_again();
    }

    #[test]
    #[ignore = "needs root: mounts file systems"]
    fn at_the_limit_of_the_log() {
        let cache = Cache::new(2000, 2000, Options::default().max_bytes(128 << 20)).filled();
        cache.remove_old(0, 1000);
        cache.has_space_again();
    }

    #[test]
    #[ignore = "needs root: mounts file systems"]
    fn in_a_fork() {
        let mut cache = Cache::new(160, 600, Options::default());
        cache.insert(3000).unwrap();
        cache.store.create_fork("child").unwrap();
        let fork = cache.store.open_fork("child", &cache.options).unwrap();
        std::mem::replace(&mut cache.store, fork).close().unwrap();
        let cache = cache.filled();
        cache.remove_old(0, 1000);
        cache.has_space_again();
    }

    #[test]
    #[cfg(feature = "cli")]
    #[ignore = "needs root: mounts file systems"]
    fn by_the_command() {
        use crate::command::{ok, text};
        let delete = |path: &std::path::Path, n| drop(ok(&["delete", text(path), "cache", &key(n).to_string()]));
        let cache = Cache::full().closed(|path| (0..30).for_each(|n| delete(path, n)));
        cache.remove_old(30, 5000);
        cache.has_space_again();
    }
}
