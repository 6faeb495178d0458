//! Tables and files on real disks: kills, lost directories, rewinds beneath open transactions, other programs' volumes.

#[cfg(feature = "serde")]
mod changed_types;
mod conflicts;
mod encoding;
#[cfg(feature = "redb")]
mod from_redb;

use crate::common::{self, Child, Random, let_time_pass, say, until};
use quorate::{Lsn, Options, PageId, Store, StoreError, Table, Volume, WriteError};
use std::collections::BTreeMap;
use std::io::{Read, Seek, SeekFrom, Write};
use std::path::Path;
use std::time::Duration;

const ACCOUNTS: Table<'static, u64, i64> = Table::new("accounts");
/// The last transfer of each thread.
const LAST: Table<'static, u64, u64> = Table::new("last");
const BLOBS: Table<'static, (u64, u64), &[u8]> = Table::new("blobs");
/// All values are equal. No single MTR holds them.
const BULK: Table<'static, u64, &[u8]> = Table::new("bulk");
const BULK_LEN: u64 = 3000;
const AT: &str = "QUORATE_TABLES_AT";
const THREADS: u64 = 3;

fn options() -> Options {
    // Pages split often, and kills hit checkpoints, too.
    Options::default().page_size(4096).checkpoint_bytes(1 << 20).idle_after(Duration::from_millis(20))
}

fn transfer(store: &Store, thread: u64, n: u64) -> Result<quorate::Commit, StoreError> {
    let (from, to) = (n * 7 % 500, n * 13 % 500);
    let done = store.update(|txn| {
        let mut accounts = txn.table(ACCOUNTS)?;
        accounts.update(from, |old| Some(old.unwrap_or(0) - 5))?;
        accounts.update(to, |old| Some(old.unwrap_or(0) + 5))?;
        txn.table(LAST)?.insert(thread, n)?;
        let mut blobs = txn.table(BLOBS)?;
        blobs.insert((thread, n), &vec![n as u8; (n % 40 * 500) as usize][..])?;
        if n.is_multiple_of(20) {
            blobs.remove_range((thread, n - 20)..(thread, n - 5))?;
        }
        txn.file(&format!("journal/{thread}"))?.write_at(n * 8, &n.to_le_bytes())
    })?;
    Ok(done.1)
}

#[test]
fn child_that_transfers() {
    let Ok(at) = std::env::var(AT) else { return };
    say("");
    let store = Store::open(common::placement(Path::new(&at)), &options()).unwrap();
    say("open");
    let last = store.read().unwrap();
    let last = |thread| match last.table(LAST) {
        Err(StoreError::NoSuchTable(_)) => 0,
        last => last.unwrap().get(thread).unwrap().map_or(0, |n| n.value()),
    };
    std::thread::scope(|scope| {
        for thread in 0..THREADS {
            let (begin, store) = (last(thread), &store);
            scope.spawn(move || {
                for n in begin + 1..u64::MAX {
                    transfer(store, thread, n).unwrap().wait().unwrap();
                    say(format!("acked {thread} {n}"));
                }
            });
        }
        // A commit that no single MTR holds is there whole or not at all.
        for n in last(0)..u64::MAX {
            let (txn, value) = (store.write().unwrap(), [n as u8; 3000]);
            match n % 3 {
                0 => drop(txn.file("large").unwrap().replace(&vec![n as u8; 9_000_000][..]).unwrap()),
                1 => {
                    let mut bulk = txn.table(BULK).unwrap();
                    (0..BULK_LEN).for_each(|key| bulk.insert(key, &value[..]).unwrap());
                }
                _ => txn.table(BULK).unwrap().load((0..BULK_LEN).map(|key| (key, &value[..]))).unwrap(),
            }
            match txn.commit() {
                Err(StoreError::Conflict) => (),
                commit => {
                    commit.unwrap().wait().unwrap();
                    say("large");
                }
            }
        }
    });
}

#[test]
#[ignore = "slow: .ci/tests runs it"]
fn transactions_are_whole_after_kills() {
    let dir = common::dir();
    let at = dir.path();
    common::make_azs(at);
    Store::create(common::placement(at), &options()).unwrap().close().unwrap();
    let mut random = Random::seeded();
    let mut acked = [0; THREADS as usize];
    let rounds = common::cases(8, 30);
    for round in 0..rounds {
        let child = Child::start(child_that_transfers, &[(AT, at.to_str().unwrap().to_string())]);
        child.until("open", common::PATIENCE).expect("the child opens the store");
        if round % 4 == 3 {
            // The next one is on its way.
            child.until("large", common::PATIENCE).expect("the child writes more than an MTR holds");
        }
        let_time_pass(Duration::from_millis(random.below(300)));
        for line in child.kill() {
            let mut words = line.split(' ');
            if words.next() == Some("acked") {
                // The kill may have cut off the last line.
                let numbers: Vec<u64> = words.map_while(|word| word.parse().ok()).collect();
                if let [thread, n] = numbers[..] {
                    acked[thread as usize] = acked[thread as usize].max(n);
                }
            }
        }
        let store = Store::open(common::placement(at), &options()).unwrap();
        let read = store.read().unwrap();
        read.verify().unwrap();
        let Ok(accounts) = read.table(ACCOUNTS) else { continue };
        let sum: i64 = accounts.iter().map(|entry| entry.unwrap().1.value()).sum();
        assert_eq!(sum, 0, "a transfer is there by half");
        for (thread, acked) in (0..).zip(acked) {
            let last = read.table(LAST).unwrap().get(thread).unwrap().map_or(0, |n| n.value());
            assert!(last >= acked, "thread {thread}: {acked} was acknowledged, and {last} is there");
            let blobs = read.table(BLOBS).unwrap();
            if last > 0 {
                assert!(blobs.get((thread, last)).unwrap().unwrap().value().iter().all(|byte| *byte == last as u8));
                let journal = read.file(&format!("journal/{thread}")).unwrap();
                assert_eq!(journal.len(), last * 8 + 8);
                let mut number = [0; 8];
                journal.read_at(last * 8, &mut number).unwrap();
                assert_eq!(u64::from_le_bytes(number), last);
            }
        }
        if let Ok(mut large) = read.file("large") {
            let mut bytes = Vec::new();
            std::io::copy(&mut large, &mut bytes).unwrap();
            assert!(bytes.len() == 9_000_000 && bytes.iter().all(|byte| *byte == bytes[0]));
        }
        if let Ok(bulk) = read.table(BULK) {
            let first = bulk.get(0).unwrap().unwrap();
            assert!(bulk.iter().all(|entry| entry.unwrap().1.value() == first.value()));
            assert_eq!(bulk.len().unwrap(), BULK_LEN);
        }
        if random.below(2) == 0 {
            store.close().unwrap();
        }
    }
    assert!(acked.iter().sum::<u64>() > rounds, "only {acked:?} were acknowledged");
}

#[test]
fn tables_outlive_a_lost_directory() {
    let dir = common::dir();
    let azs = common::make_azs(dir.path());
    let store = Store::create(common::placement(dir.path()), &options()).unwrap();
    (1..300).for_each(|n| drop(transfer(&store, 0, n).unwrap()));
    store.close().unwrap();
    std::fs::remove_dir_all(&azs[1]).unwrap();
    std::fs::create_dir(&azs[1]).unwrap();
    let store = Store::open(common::placement(dir.path()), &options()).unwrap();
    store.read().unwrap().verify().unwrap();
    assert_eq!(store.read().unwrap().table(LAST).unwrap().get(0).unwrap().unwrap().value(), 299);
    transfer(&store, 0, 300).unwrap().wait().unwrap();
    assert!(store.volume().wait_repaired(common::PATIENCE));
    store.close().unwrap();
}

/// Its pages may not have become durable, and would then seem to be missing.
#[test]
fn a_long_value_in_a_transaction_of_a_replaced_writer_fails_for_that_reason() {
    let dir = common::dir();
    let store = Store::create(dir.path(), &Options::default()).unwrap();
    let txn = store.write().unwrap();
    let mut table = txn.table(BULK).unwrap();
    table.insert_with(1, |value| value.write_all(&vec![7; 5 << 20])).unwrap();
    let successor = Volume::take_over(dir.path(), &Options::default()).unwrap();
    until(|| store.volume().health().ended.is_some());
    assert_eq!(table.get(1).map(drop).unwrap_err().kind(), quorate::ErrorKind::NotWriter);
    successor.close().unwrap();
}

#[test]
fn a_rewind_ends_open_transactions_and_the_store_goes_on() {
    let dir = common::dir();
    let store = Store::create(dir.path(), &Options::default()).unwrap();
    store.insert(LAST, 1, 1).unwrap().wait().unwrap();
    store.volume().snapshot("before").unwrap();
    store.insert(LAST, 1, 2).unwrap().wait().unwrap();
    let open = store.write().unwrap();
    open.table(LAST).unwrap().insert(1, 3).unwrap();
    store.volume().backtrack("before").unwrap();
    assert!(matches!(open.commit(), Err(StoreError::Write(WriteError::Rewound))));
    let last = |store: &Store| store.read().unwrap().table(LAST).unwrap().get(1).unwrap().map(|n| n.value());
    assert_eq!(last(&store), Some(1));
    store.insert(LAST, 1, 4).unwrap().wait().unwrap();
    assert_eq!(last(&store), Some(4));
    let before = store.read_at("before").unwrap();
    assert_eq!(before.table(LAST).unwrap().get(1).unwrap().unwrap().value(), 1);
    store.read().unwrap().verify().unwrap();
    store.close().unwrap();
}

#[test]
fn the_pages_of_another_program_are_refused_and_left_alone() {
    let dir = common::dir();
    let volume = Volume::create(dir.path(), &Options::default()).unwrap();
    common::patch(&volume, PageId::ROOT, 0, b"another program");
    volume.close().unwrap();
    assert!(matches!(Store::open(dir.path(), &Options::default()), Err(StoreError::NoStore)));
    let reader = Volume::open_read_only(dir.path(), &Options::default()).unwrap();
    assert!(matches!(quorate::ReadTxn::of(reader.view()), Err(StoreError::NoStore)));
    assert!(reader.view().read(PageId::ROOT).unwrap().starts_with(b"another program\0"));
    // One that does not use page 0.
    let dir = common::dir();
    let volume = Volume::create(dir.path(), &Options::default()).unwrap();
    let mut mtr = volume.begin();
    mtr.alloc().unwrap();
    mtr.commit().unwrap().wait().unwrap();
    assert!(matches!(Store::over(volume), Err(StoreError::NoStore)));
}

#[test]
fn another_process_reads_what_is_durable() {
    let dir = common::dir();
    let store = Store::create(dir.path(), &Options::default()).unwrap();
    store.insert(LAST, 1, 1).unwrap().wait().unwrap();
    let reader = Volume::open_read_only(dir.path(), &Options::default()).unwrap();
    let read = quorate::ReadTxn::of(reader.view_visible()).unwrap();
    assert_eq!(read.table(LAST).unwrap().get(1).unwrap().unwrap().value(), 1);
    assert_eq!(read.tables().unwrap().len(), 1);
    store.close().unwrap();
}

#[test]
#[ignore = "slow: .ci/tests runs it"]
fn removing_frees_space_on_a_full_volume() {
    let dir = common::dir();
    let options =
        Options::default().pack(false).max_bytes(128 << 20).checkpoint_bytes(16 << 20).stall_max(common::PATIENCE);
    let store = Store::create(dir.path(), &options).unwrap();
    let is_full = |e: &StoreError| matches!(e, StoreError::Write(WriteError::VolumeFull { .. }));
    let fill = || {
        for n in 0..20_000 {
            if let Err(e) = store.insert(BLOBS, (1, n), &[n as u8; 50_000][..]) {
                assert!(is_full(&e), "{e}");
                return n;
            }
        }
        panic!("it is never full");
    };
    let many = fill();
    assert!(many > 1000, "only {many} values fit");
    let removals = [
        |store: &Store| store.update(|txn| txn.table(BLOBS)?.remove_range((1, 10)..)),
        |store: &Store| store.update(|txn| txn.remove_table("blobs").map(drop)),
    ];
    for remove in removals.into_iter().take(common::cases(1, 2) as usize) {
        let moved = store.volume().health().space.moved;
        remove(&store).unwrap().1.wait().unwrap();
        until(|| match store.insert(BLOBS, (1, 0), &[0; 3_000_000][..]) {
            Err(e) if is_full(&e) => false,
            inserted => inserted.map(|_| true).unwrap(),
        });
        store.read().unwrap().verify().unwrap();
        store.wait_freed().unwrap();
        let moved = store.volume().health().space.moved - moved;
        println!("{moved} bytes were relocated");
        assert!(moved < 64 << 20, "pages were relocated that were about to be freed");
        let again = fill();
        assert!(again > many / 2, "{again} values fit after {many}");
    }
    store.close().unwrap();
}

#[test]
#[ignore = "slow: .ci/tests runs it"]
fn a_feed_of_changes_goes_on_after_restarts() {
    let dir = common::dir();
    let mut store = Store::create(dir.path(), &options().window(Duration::from_secs(3600), 1 << 30)).unwrap();
    // The follower of the feed keeps only its copy and an address.
    let (mut copy, mut seen): (BTreeMap<u64, u64>, Lsn) = (BTreeMap::new(), store.read().unwrap().lsn());
    for round in 0..4 {
        // It overwrites one half of the round before, and removes a few keys of the other half.
        let change = |txn: &quorate::WriteTxn| {
            let mut table = txn.table(LAST)?;
            table.remove_range(..round * 10)?;
            (round * 500..round * 500 + 1000).try_for_each(|key| table.insert(key, round))
        };
        store.update(change).unwrap().1.wait().unwrap();
        // Without a close the next open recovers the log.
        store = if round % 2 == 0 {
            store.close().unwrap();
            Store::open(dir.path(), &options()).unwrap()
        } else {
            Store::over(Volume::take_over(dir.path(), &options()).unwrap()).unwrap()
        };
        store.insert(LAST, 1 << 40 | round, round).unwrap().wait().unwrap();
        assert!(store.volume().compact(common::PATIENCE));
        let (now, mut count) = (store.read().unwrap(), 0);
        for change in now.changes(LAST, &store.read_at(seen).unwrap()).unwrap().map(Result::unwrap) {
            let old = match change.new {
                Some(new) => copy.insert(change.key.value(), new.value()),
                None => copy.remove(&change.key.value()),
            };
            assert_eq!(old, change.old.map(|old| old.value()));
            count += 1;
        }
        assert_eq!(count, if round == 0 { 1001 } else { 1011 });
        let table = now.table(LAST).unwrap();
        assert!(table.iter().map(Result::unwrap).map(|(key, value)| (key.value(), value.value())).eq(copy.clone()));
        seen = now.lsn();
    }
    store.close().unwrap();
}

#[test]
#[ignore = "slow: the value has 4 GiB only with QUORATE_LONG, as in .ci/long"]
fn a_value_beyond_4_gib_is_written_and_read_as_a_stream() {
    if !common::in_own_process(a_value_beyond_4_gib_is_written_and_read_as_a_stream) {
        return;
    }
    const MIB: u64 = 1 << 20;
    let (dir, mibs) = (common::dir(), common::cases(8, 4096) + 1);
    // Each 4 KiB begin with their offset, so the pages differ and take little space when they are packed.
    let part = |mib: u64| {
        let mut part = vec![7; MIB as usize];
        (0..)
            .zip(part.chunks_mut(4096))
            .for_each(|(i, block)| block[..8].copy_from_slice(&(mib * MIB + i * 4096).to_le_bytes()));
        part
    };
    let options = Options::default().pack(true).cache_bytes(8 * MIB);
    let is_small = || assert!(common::resident_private() < 512 * MIB, "the value is kept in memory");
    let store = Store::create(dir.path(), &options).unwrap();
    let txn = store.write().unwrap();
    let mut bulk = txn.table(BULK).unwrap();
    bulk.insert_with(1, |writer| {
        (0..mibs).try_for_each(|mib| writer.write_all(&part(mib)))?;
        is_small();
        Ok(())
    })
    .unwrap();
    assert_eq!(bulk.reader(1).unwrap().unwrap().len(), mibs * MIB);
    drop(bulk);
    txn.commit().unwrap().wait().unwrap();
    store.close().unwrap();

    let store = Store::open(dir.path(), &options).unwrap();
    let mut reader = store.read().unwrap().table(BULK).unwrap().reader(1).unwrap().unwrap();
    let mut got = vec![0; MIB as usize];
    for mib in 0..mibs {
        reader.read_exact(&mut got).unwrap();
        assert!(got == part(mib), "MiB {mib}");
    }
    assert_eq!((reader.read(&mut got).unwrap(), reader.len()), (0, mibs * MIB));
    is_small();
    reader.seek(SeekFrom::Start((mibs - 1) * MIB)).unwrap();
    reader.read_exact(&mut got).unwrap();
    assert!(got == part(mibs - 1));
    store.close().unwrap();
}
