//! A store in a process that has reached one of its limits.

use super::{assert_rows, assert_stored, insert};
use crate::common::{PATIENCE, until};
use crate::limits::{alone, limit};
use quorate::backup::{Archive, Backup, Bucket, ObjectStore};
use quorate::{Options, ReadTxn, Store};
use rustix::process::{Resource, getrlimit, setrlimit};
use std::io;
use std::ops::Range;
use std::time::Duration;

/// A directory that the library takes for a store on the network.
struct Remote(Bucket);

impl ObjectStore for Remote {
    fn create(&self, name: &str, bytes: &[u8]) -> io::Result<bool> {
        self.0.store().create(name, bytes)
    }

    fn read(&self, name: &str, range: Range<u64>) -> io::Result<Option<Vec<u8>>> {
        self.0.store().read(name, range)
    }

    fn list(&self, prefix: &str, after: &str, most: usize) -> io::Result<Vec<(String, u64)>> {
        self.0.store().list(prefix, after, most)
    }

    fn remove(&self, names: &[String]) -> io::Result<()> {
        self.0.store().remove(names)
    }
}

#[test]
fn synchronous_commits_need_no_new_thread() {
    let Some(at) = alone(synchronous_commits_need_no_new_thread) else { return };
    let bucket = Bucket::new("remote", Remote(Bucket::directory(at.with_file_name("bucket")).unwrap()));
    let backup = Backup::to(bucket.clone()).plain(true).synchronous(Duration::from_secs(30));
    let store = Store::create(&at, &Options::default().backup(backup)).unwrap();
    insert(&store, 0..2).unwrap();
    let before = getrlimit(Resource::Nproc);
    limit(Resource::Nproc, 1);
    assert!(std::thread::Builder::new().spawn(|| ()).is_err());
    insert(&store, 2..10).unwrap();
    setrlimit(Resource::Nproc, before).unwrap();
    let shipped = Archive::open(bucket, &Options::default()).unwrap().view(None).unwrap();
    assert_rows(&ReadTxn::of(shipped).unwrap(), 0..10);
    store.close().unwrap();
}

#[test]
#[ignore = "slow: .ci/tests runs it"]
fn a_store_goes_on_after_the_writes_of_all_slots_have_failed() {
    let Some(at) = alone(a_store_goes_on_after_the_writes_of_all_slots_have_failed) else { return };
    // SAFETY: ignoring a signal needs no handler.
    unsafe { libc::signal(libc::SIGXFSZ, libc::SIG_IGN) };
    let store = Store::create(&at, &Options::default().stall_max(PATIENCE)).unwrap();
    insert(&store, 0..10).unwrap();
    let before = getrlimit(Resource::Fsize);
    // Every write to a file fails with EFBIG.
    limit(Resource::Fsize, 0);
    std::thread::scope(|scope| {
        let writer = scope.spawn(|| insert(&store, 10..20));
        until(|| store.volume().health().slots.iter().filter(|slot| slot.away.is_some()).count() > 2);
        setrlimit(Resource::Fsize, before).unwrap();
        writer.join().unwrap().unwrap();
    });
    store.wait_freed().unwrap();
    assert!(store.volume().wait_repaired(PATIENCE));
    store.close().unwrap();
    assert_stored(&at, 0..20);
}

#[test]
#[ignore = "slow: .ci/tests runs it"]
#[cfg(not(quorate_posix))]
fn the_defaults_fit_a_small_limit_on_address_space() {
    let Some(at) = alone(the_defaults_fit_a_small_limit_on_address_space) else { return };
    let pages: u64 = std::fs::read_to_string("/proc/self/statm").unwrap().split(' ').next().unwrap().parse().unwrap();
    let most = pages * rustix::param::page_size() as u64 + (220 << 20);
    limit(Resource::As, most);
    let store = Store::create(&at, &Options::default()).unwrap();
    assert!(store.volume().health().memory_bytes_max < most);
    insert(&store, 0..10).unwrap();
    // They fill several write buffers.
    for key in 1..10_000u64 {
        drop(store.insert(super::ROWS, key.wrapping_mul(0x9e37_79b9_7f4a_7c15), &[7; 3000][..]).unwrap());
    }
    insert(&store, 10..11).unwrap();
    assert_eq!(store.read().unwrap().table(super::ROWS).unwrap().len().unwrap(), 10_010);
    store.close().unwrap();
}
