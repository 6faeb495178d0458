//! Calls in an order that is unusual, or that go on after an error.
#![allow(unused_must_use, reason = "most tests wait for the last commit alone")]

use super::*;
use crate::base::lsn::PageId;
use std::io::{self, Read};
use std::time::Duration;

const NUMBERS: Table<u64, u64> = Table::new("numbers");

/// It does not pack, because tests count the bytes of its log.
fn store_of(page_size: u32) -> (tempfile::TempDir, Store) {
    let dir = tempfile::tempdir_in(env!("CARGO_MANIFEST_DIR")).unwrap();
    let store = Store::create(dir.path(), &Options::default().page_size(page_size).pack(false)).unwrap();
    (dir, store)
}

fn store() -> (tempfile::TempDir, Store) {
    store_of(16 << 10)
}

/// All structures are right, and no page is lost, before and after unused pages are freed.
fn check(store: &Store) {
    store.volume().sync().wait().unwrap();
    store.read().unwrap().verify().unwrap();
    while store.inner.freeing.free_some().unwrap() {}
    store.read().unwrap().verify().unwrap();
}

/// Gives some bytes, and then fails.
struct Fails(usize);

impl Read for Fails {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        let len = out.len().min(self.0);
        out[..len].fill(7);
        self.0 -= len;
        if len == 0 { Err(io::Error::other("the source is gone")) } else { Ok(len) }
    }
}

#[test]
fn a_loaded_table_is_read_when_it_is_opened_again() {
    let (_dir, store) = store();
    let txn = store.write().unwrap();
    txn.table(NUMBERS).unwrap().load((0..5000u64).map(|n| (n, n))).unwrap();
    assert_eq!(txn.table(NUMBERS).unwrap().get(4000).unwrap().unwrap().value(), 4000);
    txn.rename_table("numbers", "other").unwrap();
    let other = Table::<u64, u64>::new("other");
    assert_eq!(txn.table(other).unwrap().len().unwrap(), 5000);
    txn.table(other).unwrap().insert(5000, 1).unwrap();
    txn.table(other).unwrap().load([(5001, 1)]).unwrap();
    assert_eq!(txn.table(other).unwrap().len().unwrap(), 5002);
    txn.commit().unwrap();
    check(&store);
    assert_eq!(store.read().unwrap().table(other).unwrap().len().unwrap(), 5002);
}

#[test]
fn a_failed_load_or_replacement_leaves_no_pages_if_the_transaction_commits() {
    let (_dir, store) = store();
    store
        .update(|txn| {
            assert!(txn.file("a")?.replace(Fails(9_000_000)).is_err());
            txn.table(NUMBERS)?.insert(1, 1)
        })
        .unwrap();
    check(&store);
    let texts = Table::<&str, &str>::new("texts");
    let long = "x".repeat(5000);
    store
        .update(|txn| {
            txn.file("b")?.replace(&b"kept"[..])?;
            assert!(matches!(
                txn.table(texts)?.load([("a", "b"), (&long[..], "c")]),
                Err(StoreError::KeyTooLong { .. })
            ));
            txn.table(NUMBERS)?.insert(1, 1)
        })
        .unwrap();
    check(&store);
    assert_eq!(store.read().unwrap().file("b").unwrap().len(), 4);
}

#[test]
fn a_file_that_is_replaced_and_removed_at_once_leaves_no_pages() {
    let (_dir, store) = store();
    store
        .update(|txn| {
            txn.file("a")?.replace(&[1; 100_000][..])?;
            txn.file("a")?.replace(&[2; 100_000][..])?;
            txn.file("b")?.replace(&[3; 100_000][..])?;
            txn.remove_file("a")?;
            txn.file("c")?.write_at(0, &[4; 100_000])?;
            txn.rename_file("c", "b")
        })
        .unwrap();
    check(&store);
    assert_eq!(store.read().unwrap().files().unwrap().len(), 1);
}

#[test]
fn a_file_can_be_replaced_while_a_load_reads_its_entries() {
    let (_dir, store) = store();
    let (done, is_done) = crossbeam_channel::bounded(1);
    std::thread::spawn(move || {
        let txn = store.write().unwrap();
        let entries = (0..10u64).map(|n| {
            txn.file("log").unwrap().replace(&[n as u8; 100_000][..]).unwrap();
            (n, n)
        });
        txn.table(NUMBERS).unwrap().load(entries).unwrap();
        txn.commit().unwrap();
        check(&store);
        done.send(());
    });
    is_done.recv_timeout(Duration::from_secs(30)).unwrap();
}

#[test]
fn contents_that_a_rewind_overtakes_change_nothing() {
    struct Rewinds<'s>(&'s Store, usize);
    impl Read for Rewinds<'_> {
        fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
            self.1 += out.len();
            if self.1 > 5_000_000 && self.1 - out.len() <= 5_000_000 {
                self.0.volume().backtrack("before").unwrap();
                // They get the ids of the pages that were written ahead.
                self.0.insert(Table::<u64, &[u8]>::new("blobs"), 1, &[9; 1_000_000][..]).unwrap().wait().unwrap();
            }
            out.fill(5);
            Ok(if self.1 > 20_000_000 { 0 } else { out.len() })
        }
    }
    let (_dir, store) = store();
    store.insert(NUMBERS, 1, 1).unwrap().wait().unwrap();
    store.volume().snapshot("before").unwrap();
    let txn = store.write().unwrap();
    let replaced = txn.file("a").unwrap().replace(Rewinds(&store, 0));
    store.volume().sync().wait().unwrap();
    let blobs = store.read().unwrap().table(Table::<u64, &[u8]>::new("blobs")).unwrap();
    assert!(blobs.get(1).unwrap().unwrap().value() == [9; 1_000_000]);
    assert!(matches!(replaced, Err(StoreError::Write(crate::WriteError::Rewound))), "{replaced:?}");
    drop(txn);
    check(&store);
}

#[test]
fn names_of_any_length_are_stored_or_refused() {
    for page_size in [4 << 10, 64 << 10] {
        let (_dir, store) = store_of(page_size);
        for len in [100, page_size as usize / 4 - 60, page_size as usize / 4 - 40, page_size as usize / 4, 100_000] {
            let name = "n".repeat(len);
            let made = store.insert(Table::<u64, (u64, u64, &str, &str, &str)>::new(&name), 1, (1, 2, "", "", ""));
            assert!(made.is_ok() || matches!(made, Err(StoreError::KeyTooLong { .. })), "{len}: {made:?}");
            let made = store.file(&format!("{name}/{name}")).and_then(|file| file.write_at(0, b"x"));
            assert!(made.is_ok() || matches!(made, Err(StoreError::KeyTooLong { .. })), "{len}: {made:?}");
            assert!(store.read().unwrap().file(&name).is_err());
        }
        check(&store);
    }
}

#[test]
fn freeing_takes_few_steps() {
    let (_dir, store) = store();
    store.file("a").unwrap();
    store.update(|txn| txn.file("a")?.replace(&vec![1; 80_000_000][..]).map(drop)).unwrap();
    check(&store);
    let before = store.inner.freeing.steps();
    store.update(|txn| txn.remove_file("a")).unwrap();
    check(&store);
    let steps = store.inner.freeing.steps() - before;
    assert!(steps < 20, "{steps}");
}

#[test]
fn changes_of_a_table_that_was_made_again_at_the_same_page() {
    let (_dir, store) = store();
    for n in 0..3000 {
        store.insert(NUMBERS, n, n).unwrap();
    }
    store.volume().sync().wait().unwrap();
    let old = store.read().unwrap();
    for _ in 0..3 {
        store.update(|txn| txn.remove_table("numbers")).unwrap();
        check(&store);
        store.update(|txn| txn.table(NUMBERS)?.insert(7, 8)).unwrap();
        check(&store);
        let new = store.read().unwrap();
        let changes: Result<Vec<_>, _> = new.changes(NUMBERS, &old).unwrap().collect();
        assert_eq!(changes.unwrap().len(), 3000);
    }
}

#[test]
fn writing_a_key_again_takes_no_more_memory() {
    let (_dir, store) = store();
    let value = vec![1; 1 << 20];
    store
        .update(|txn| {
            let mut table = txn.table(Table::<u64, &[u8]>::new("blobs"))?;
            (0..300).try_for_each(|_| table.insert(1, &value[..]))?;
            (0..300).try_for_each(|_| {
                table.insert(2, &value[..])?;
                table.clear()
            })
        })
        .unwrap();
}

#[test]
fn directories_end_with_their_last_file() {
    let (_dir, store) = store();
    for n in 0..10 {
        let path = format!("{n}/b/c");
        store.file(&path).unwrap();
        store.update(|txn| txn.remove_file(&path)).unwrap();
    }
    store.file("x/y").unwrap();
    store.update(|txn| txn.rename_file("x/y", "z")).unwrap();
    store.volume().sync().wait().unwrap();
    let names = store.read().unwrap().open(Table::<(u64, &str), u64>::new("\0names")).unwrap();
    assert_eq!(names.len().unwrap(), 1);
}

#[test]
fn two_stores_over_one_volume_are_one() {
    let (_dir, store) = store();
    let other = Store::over(store.volume().clone()).unwrap();
    let txn = store.write().unwrap();
    txn.file("a").unwrap().replace(&[1; 3_000_000][..]).unwrap();
    while other.inner.freeing.free_some().unwrap() {}
    txn.commit().unwrap();
    check(&store);
    std::thread::scope(|scope| {
        for store in [&store, &other] {
            scope.spawn(move || {
                for n in 0..2000u64 {
                    store.insert(NUMBERS, n * 7919 % 10_007, n).unwrap();
                }
            });
        }
    });
    check(&store);
}

#[test]
fn an_iterator_ends_after_an_error() {
    let (_dir, store) = store();
    store.load(NUMBERS, (0..10_000u64).map(|n| (n, n))).unwrap().wait().unwrap();
    let (before, now) = (store.read().unwrap(), store.read().unwrap());
    let table = now.table(NUMBERS).unwrap();
    let mut changes = now.changes(NUMBERS, &before).unwrap();
    let (mut forward, mut back) = (table.iter(), table.iter());
    store.volume().clone().close().unwrap();
    assert!(forward.next().unwrap().is_err() && forward.next().is_none());
    assert!(back.next_back().unwrap().is_err() && back.next_back().is_none());
    assert!(changes.next().unwrap().is_err() && changes.next().is_none());
}

#[test]
fn a_file_that_another_transaction_removes_is_a_conflict() {
    let (_dir, store) = store();
    store.file("a").unwrap().write_at(0, b"old").unwrap();
    let mut attempts = 0;
    store
        .update(|txn| {
            attempts += 1;
            txn.file("a")?.write_at(3, b"er")?;
            if attempts == 1 {
                store.update(|txn| txn.remove_file("a"))?;
            }
            Ok(())
        })
        .unwrap();
    assert_eq!(attempts, 2);
    check(&store);
    assert_eq!(store.read().unwrap().file("a").unwrap().len(), 5);
}

#[test]
fn a_block_that_begins_like_a_page_of_a_tree_is_no_page_of_one() {
    let (_dir, store) = store();
    let blobs = Table::<u64, &[u8]>::new("blobs");
    store.insert(blobs, 1, &[1][..]).unwrap();
    let catalog = store.inner.catalog().unwrap();
    let entry = catalog.table(&Edit::new(store.volume(), store.volume().begin()), "blobs").unwrap().unwrap();
    // A branch above itself, without a key.
    let mut page = vec![0; 16 << 10];
    let root = {
        let mut file = store.file("a").unwrap();
        io::Write::write_all(&mut file, &page).unwrap();
        let read = ReadTxn::of(store.volume().newest()).unwrap().file("a").unwrap();
        read.pages().unwrap()[0]
    };
    let place = node::NodePlace { table: entry.number, level: 1, first: root };
    node::write(&mut page, place, &[], 0).unwrap();
    store.file("a").unwrap().write_at(0, &page).unwrap();
    let large = |txn: &WriteTxn| {
        txn.file("a")?.set_len(10_000)?;
        let mut table = txn.table(blobs)?;
        (0..4000).try_for_each(|key| table.insert(key, &[2; 3000][..]))
    };
    store.update(large).unwrap();
    check(&store);
}

#[test]
fn a_loaded_table_keeps_the_long_values_that_it_had() {
    let (_dir, store) = store();
    let blobs = Table::<u64, &[u8]>::new("blobs");
    let put = |byte| store.insert(blobs, 1, &[byte; 300_000][..]).unwrap();
    put(1);
    let txn = store.write().unwrap();
    txn.table(blobs).unwrap().load([(2, &[2][..])]).unwrap();
    let late = store.write().unwrap();
    late.table(blobs).unwrap().get(1).unwrap();
    for byte in 3..6 {
        put(byte);
        check(&store);
    }
    assert!(txn.table(blobs).unwrap().get(1).unwrap().unwrap().value() == [1; 300_000]);
    assert!(matches!(txn.commit(), Err(StoreError::Conflict)));
    // The old value's pages are others' by now.
    late.table(blobs).unwrap().load([(2, &[2][..])]).unwrap();
    assert!(matches!(late.commit(), Err(StoreError::Conflict)));
    check(&store);
}

#[test]
fn threads_that_share_a_transaction_can_all_use_files() {
    let (_dir, store) = store();
    let txn = store.write().unwrap();
    std::thread::scope(|scope| {
        for i in 0..4 {
            let txn = &txn;
            scope.spawn(move || {
                for n in 0..50 {
                    txn.file(&format!("{i}/{n}")).unwrap().write_at(0, b"text").unwrap();
                    txn.rename_file(&format!("{i}/{n}"), &format!("{i}/moved {n}")).unwrap();
                    assert!(txn.tables().unwrap().is_empty());
                }
            });
        }
    });
    assert_eq!(txn.files().unwrap().len(), 200);
    txn.commit().unwrap();
    check(&store);
}

#[test]
fn a_load_finds_every_key_that_comes_twice() {
    let store = Store::temporary_with(&Options::default().write_buffer_bytes(64 << 10)).unwrap();
    store.insert(NUMBERS, 5, 1).unwrap();
    let blobs = Table::<u64, &[u8]>::new("blobs");
    store.make_runs_eagerly();
    let value = vec![1; store.inner.stager.budget().changes / 100];
    let load = |keys: &[u64]| {
        let txn = store.write().unwrap();
        let found = txn
            .table(blobs)
            .unwrap()
            .load_distinct(keys.iter().map(|key| (key.to_be_bytes().into(), value.clone())))
            .unwrap();
        txn.commit().unwrap();
        found.map(|key| u64::from_be_bytes(key.try_into().unwrap()))
    };
    // They are sorted in parts, so that some meet only when these are merged.
    let keys: Vec<u64> = (0..150).rev().collect();
    assert_eq!(load(&[3, 5, 3]), Some(3));
    assert_eq!(load(&keys), None);
    assert_eq!(load(&[7, 5]), None);
    assert_eq!(load(&[&keys[..], &[149]].concat()), Some(149));
    check(&store);
    assert_eq!(store.read().unwrap().table(blobs).unwrap().len().unwrap(), 150);
}

#[test]
fn contents_from_a_store_fail_with_its_error() {
    let (_dir, store) = store();
    let (_other_dir, other) = self::store();
    other.file("a").unwrap().write_at(0, &[1; 100_000]).unwrap().wait().unwrap();
    let file = other.read().unwrap().file("a").unwrap();
    other.close().unwrap();
    let failed = store.replace_file("a", file).map(drop);
    assert!(matches!(failed, Err(StoreError::Read(crate::ReadError::Closed))), "{failed:?}");
}

#[test]
fn a_cached_value_of_up_to_a_page_is_not_copied() {
    const BLOBS: Table<u64, &[u8]> = Table::new("blobs");
    let (_dir, store) = store();
    for len in [100, 5000, 16 << 10] {
        store.insert(BLOBS, 1, &vec![7; len][..]).unwrap().wait().unwrap();
        let blobs = store.read().unwrap().table(BLOBS).unwrap();
        let [one, other] = [(); 2].map(|()| blobs.get(1).unwrap().unwrap());
        assert_eq!(one.value(), vec![7; len]);
        assert_eq!(one.value().as_ptr(), other.value().as_ptr(), "{len}");
    }
}

#[test]
fn a_visit_gives_the_entries_of_the_iterator() {
    const TEXTS: Table<u64, String> = Table::new("texts");
    let same = |table: &read::ReadTable<u64, String>| {
        for (keys, limit) in [(0..9999, usize::MAX), (77..1500, usize::MAX), (5..5, 9), (300..900, 250)] {
            let range = || {
                let mut range = table.range(keys.clone());
                range.next();
                range.next_back();
                range
            };
            let mut visited = Vec::new();
            let each = |key, value| {
                visited.push((key, value));
                visited.len() < limit
            };
            range().visit(each).unwrap();
            let held = range().take(limit).map(Result::unwrap);
            assert_eq!(visited, held.map(|(key, value)| (key.value(), value.value())).collect::<Vec<_>>());
        }
    };
    let (_dir, store) = store_of(4096);
    let text = |n: u64| n.to_string().repeat(if n.is_multiple_of(400) { 3000 } else { 3 });
    store.load(TEXTS, (0..2000).map(|n| (n, text(n)))).unwrap().wait().unwrap();
    same(&store.read().unwrap().table(TEXTS).unwrap());
    let txn = store.write().unwrap();
    let mut texts = txn.table(TEXTS).unwrap();
    texts.remove(310).unwrap();
    texts.insert(2500, text(7)).unwrap();
    same(&texts);
}

#[test]
#[ignore = "slow: .ci/tests runs it"]
fn the_last_entry_of_a_key_wins_in_a_load_of_many_batches() {
    const BLOBS: Table<u64, &[u8]> = Table::new("blobs");
    // Some values are longer than a leaf's, and some longer than a block of the scratch file.
    let value = |n: u64| vec![n as u8; [200_000, 9000].get(n as usize % 100).copied().unwrap_or(n as usize % 700)];
    // The first batches come in order.
    let key = |n: u64| if n < 1000 { n } else { n.wrapping_mul(0x9E37_79B9_7F4A_7C15) % 1499 };
    let dir = tempfile::tempdir_in(env!("CARGO_MANIFEST_DIR")).unwrap();
    let options = Options::default().write_buffer_bytes(1 << 20);
    for store in [Store::create(dir.path(), &options).unwrap(), Store::temporary_with(&options).unwrap()] {
        store.make_runs_eagerly();
        let mut model = std::collections::BTreeMap::new();
        for numbers in [0..4000, 4000..4010, 4010..5000] {
            model.extend(numbers.clone().map(|n| (key(n), value(n))));
            let values: Vec<_> = numbers.map(|n| (key(n), value(n))).collect();
            store.load(BLOBS, values.iter().map(|(key, value)| (*key, &value[..]))).unwrap().wait().unwrap();
            let table = store.read().unwrap().table(BLOBS).unwrap();
            let found = table.iter().map(Result::unwrap).map(|(key, value)| (key.value(), value.value().to_vec()));
            assert!(found.eq(model.clone()) && table.len().unwrap() == model.len() as u64);
            check(&store);
        }
    }
}

#[test]
fn a_load_logs_little_more_than_its_entries() {
    const ENTRIES: Table<u128, &[u8]> = Table::new("entries");
    const COUNT: u128 = 20_000;
    for factor in [u128::MAX / COUNT, 0x9E37_79B9_7F4A_7C15_F39C_C060_5CED_C835] {
        let (_dir, store) = store();
        let before = store.volume().sync().lsn();
        let commit = store.load(ENTRIES, (0..COUNT).map(|n| (n.wrapping_mul(factor), &[7; 100][..]))).unwrap();
        let times = (commit.lsn() - before) as f64 / (COUNT * 116) as f64;
        println!("{times:.2} bytes of log for a byte of entries");
        assert!(times < 1.3);
    }
}

#[test]
fn prefetched_pages_are_cached_and_right() {
    let (dir, store) = store();
    let bytes: Vec<u8> = (0..40 << 14).map(|i| (i % 251) as u8).collect();
    store.replace_file("file", &bytes[..]).unwrap();
    store.close().unwrap();
    let store = Store::open(dir.path(), &Options::default()).unwrap();
    let (view, pages) = (store.volume().view(), store.read().unwrap().file("file").unwrap().pages().unwrap());
    assert!(store.volume().health().space.live >= bytes.len() as u64);
    assert!(!pages.iter().any(|page| view.is_cached(*page)));
    view.prefetch(&[&pages[..], &[PageId(9999)]].concat());
    for (page, block) in pages.iter().zip(bytes.chunks(1 << 14)) {
        assert!(view.is_cached(*page) && view.read(*page).unwrap()[..] == *block);
    }
}

#[test]
fn reading_what_was_written_ahead_of_a_rewind_reports_the_rewind() {
    let (_dir, store) = store();
    store.insert(NUMBERS, 1, 1).unwrap().wait().unwrap();
    store.volume().snapshot("before").unwrap();
    let long = vec![5; 3 << 20];
    let txn = store.write().unwrap();
    let mut file = txn.file("a").unwrap();
    file.replace(&long[..]).unwrap();
    let mut blobs = txn.table(Table::<u64, &[u8]>::new("blobs")).unwrap();
    blobs.insert(1, &long[..]).unwrap();
    let mut begun_before = blobs.iter().into_owned();
    store.volume().backtrack("before").unwrap();
    for (call, error) in [
        ("read_at", file.read_at(0, &mut [0]).err()),
        ("write_at", file.write_at(1, &[6]).err()),
        ("get", blobs.get(1).err()),
        ("into_owned", blobs.iter().into_owned().next().unwrap().err()),
    ] {
        assert!(matches!(error, Some(StoreError::Write(crate::WriteError::Rewound))), "{call}: {error:?}");
    }
    assert!(begun_before.next().unwrap().unwrap().1.value() == long);
}
