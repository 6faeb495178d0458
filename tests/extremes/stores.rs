//! The calls of tables and files.

use super::{Extreme, row, sweep};
use crate::common::{PATIENCE, dir};
use quorate::{ErrorKind, Options, ReadTxn, Store, StoreError, Table};
use std::io::{Read, Seek, SeekFrom, Write};

const ROWS: Table<u64, u64> = Table::new("rows");
/// The length of the longest file.
const FILE_MAX: u64 = 1 << 60;

/// A change that lets a file end at `end` must succeed exactly if a file can be that long.
#[track_caller]
fn fits<T>(changed: Result<T, StoreError>, end: Option<u64>) -> bool {
    let fits = end.is_some_and(|end| end <= FILE_MAX);
    assert_eq!(
        changed.as_ref().err().map(StoreError::kind),
        (!fits).then_some(ErrorKind::Invalid),
        "{:?}",
        changed.err()
    );
    fits
}

fn seeks(file: &mut (impl Read + Seek), len: u64, x: Extreme) {
    let by = x.number as i64;
    assert_eq!(file.seek(SeekFrom::End(by)).ok(), len.checked_add_signed(by));
    assert_eq!(file.seek(SeekFrom::Start(x.number)).unwrap(), x.number);
    assert_eq!(file.seek(SeekFrom::Current(by)).ok(), x.number.checked_add_signed(by));
    file.seek(SeekFrom::Start(x.number)).unwrap();
    assert_eq!(file.read(&mut [0; 2]).unwrap() as u64, len.saturating_sub(x.number).min(2));
}

#[test]
fn offsets_and_lengths_of_files() {
    sweep(
        offsets_and_lengths_of_files,
        Extreme::all,
        || Store::temporary().unwrap(),
        |store, x| {
            let (at, end) = (x.number, x.number.checked_add(2));
            row("Commit::wait_for Commit::wait_shipped", || {
                let commit = store.insert(ROWS, 1, 1).unwrap();
                let waited = commit.wait_for(x.duration);
                assert!(waited.is_ok() || !x.is_long() && matches!(waited, Err(StoreError::Pending { .. })));
                assert!(commit.wait_shipped(x.brief()).is_err());
            });
            row("WriteFile::write_at WriteFile::read_at WriteFile::set_len", || {
                let txn = store.write().unwrap();
                let (mut file, mut out) = (txn.file("within").unwrap(), [0; 2]);
                seeks(&mut file, 0, x);
                assert_eq!(file.read_at(at, &mut out).unwrap(), 0);
                if fits(file.write_at(at, b"ab"), end) {
                    assert_eq!((file.read_at(at, &mut out).unwrap(), &out), (2, b"ab"));
                }
                if fits(file.set_len(at), Some(at)) {
                    assert_eq!(file.read_at(at.saturating_sub(1), &mut out).unwrap() as u64, at.min(1));
                }
                drop(file);
                txn.commit().unwrap().wait().unwrap();
                store.update(|txn| txn.remove_file("within")).unwrap().1.wait().unwrap();
            });
            row("File::write_at File::read_at File::set_len ReadFile::read_at ReadTxn::file_stats", || {
                let (mut file, mut out) = (store.file("handle").unwrap(), [0; 2]);
                if fits(file.write_at(at, b"ab"), end) {
                    assert_eq!((file.read_at(at, &mut out).unwrap(), &out), (2, b"ab"));
                }
                let len = if fits(file.set_len(at), Some(at)) { at } else { 0 };
                file.sync().unwrap();
                let txn = store.read().unwrap();
                assert_eq!(
                    txn.file("handle").unwrap().read_at(at.saturating_sub(1), &mut out).unwrap() as u64,
                    len.min(1)
                );
                assert!(txn.file_stats(x.duration).unwrap().is_complete || !x.is_long());
                txn.verify().unwrap();
                seeks(&mut txn.file("handle").unwrap(), len, x);
                seeks(&mut file, len, x);
                file.seek(SeekFrom::Start(at)).unwrap();
                assert_eq!(
                    file.write_all(b"ab").and_then(|()| file.flush()).is_ok(),
                    end.is_some_and(|end| end <= FILE_MAX)
                );
                file.set_len(0).unwrap().wait().unwrap();
            });
            #[cfg(feature = "redb")]
            row("redb's backend", || {
                use redb::StorageBackend;
                let file = store.file("redb").unwrap();
                assert!(StorageBackend::read(&file, at, &mut [0; 2]).is_err());
                assert_eq!(StorageBackend::set_len(&file, at).is_ok(), at <= FILE_MAX);
                assert_eq!(StorageBackend::write(&file, at, b"ab").is_ok(), end.is_some_and(|end| end <= FILE_MAX));
                StorageBackend::set_len(&file, 0).unwrap();
            });
        },
    );
}

/// A past state is one that the store has had, or is refused.
fn is_a_state(found: Result<ReadTxn, StoreError>) {
    if let Ok(txn) = found {
        txn.verify().unwrap();
    }
}

#[test]
fn numbers_and_times_of_tables() {
    let fixture = || {
        let store = Store::temporary_with(&Options::default().window(PATIENCE, 1 << 30)).unwrap();
        store.load(ROWS, (0..3000).map(|key| (key, 0))).unwrap().wait().unwrap();
        store
    };
    sweep(numbers_and_times_of_tables, Extreme::all, fixture, |store, x| {
        row("ReadTable::stats", || {
            let stats = store.read().unwrap().table(ROWS).unwrap().stats(x.duration).unwrap();
            assert!(if stats.is_complete { stats.entries == 3000 } else { stats.entries <= 3000 && !x.is_long() });
        });
        row("Store::add NoWaitStore::add WriteTable::add", || {
            let amount = x.number as i64;
            for start in [0, 1, u64::MAX] {
                store.insert(ROWS, 1, start).unwrap().wait().unwrap();
                let mut expected = start;
                for added in [
                    store.add(ROWS, 1, amount).is_ok(),
                    store.no_wait().add(ROWS, 1, amount).is_ok(),
                    store.update(|txn| txn.table(ROWS)?.add(1, amount)).is_ok(),
                ] {
                    assert_eq!(added, expected.checked_add_signed(amount).is_some());
                    expected = expected.checked_add_signed(amount).unwrap_or(expected);
                }
                store.insert(ROWS, 2, 0).unwrap().wait().unwrap();
                assert_eq!(store.get(ROWS, 1).unwrap().unwrap().value(), expected);
            }
        });
        row("Store::read_at Watch::since", || {
            for point in x.points() {
                is_a_state(store.read_at(point.clone()));
                if let Ok(mut watch) = store.watch(ROWS).unwrap().since(point) {
                    watch.wait_for(x.brief()).unwrap();
                }
            }
        });
        row("Watch::wait_for", || {
            let mut watch = store.watch(ROWS).unwrap();
            assert!(watch.wait_for(x.brief()).unwrap().is_none());
            let commit = store.insert(ROWS, 2, 7).unwrap();
            assert!(watch.wait_for(x.duration).unwrap().is_some() || !x.is_long());
            commit.wait().unwrap();
        });
    });
}

#[test]
#[ignore = "slow: .ci/tests runs it"]
fn waits_of_a_member_of_a_store() {
    let fixture = || {
        let temp = dir();
        let store = Store::create(temp.path(), &Options::default()).unwrap();
        (Store::join(temp.path(), &Options::default()).unwrap(), store, temp)
    };
    sweep(waits_of_a_member_of_a_store, Extreme::few, fixture, |(member, store, _), x| {
        let has_row = |txn: ReadTxn| txn.table(ROWS).unwrap().contains(x.number).unwrap();
        let commit = store.insert(ROWS, x.number, 0).unwrap();
        commit.wait().unwrap();
        row("StoreMember::read_at_least StoreMember::read_fresh", || {
            assert!(member.read_at_least(commit.lsn(), x.duration).map_or(!x.is_long(), has_row));
            assert!(member.read_fresh(x.duration).map_or(!x.is_long(), has_row));
            assert!(member.read_at_least(x.lsn(), x.brief()).ok().is_none_or(|txn| txn.lsn() >= x.lsn()));
        });
        row("StoreMember::wait_writer", || {
            let temp = dir();
            Store::create(temp.path(), &Options::default()).unwrap().close().unwrap();
            let heir = Store::join(temp.path(), &Options::default().heir(0)).unwrap();
            assert!(heir.wait_writer(x.duration).is_ok() || !x.is_long());
        });
    });
}
