//! What a thread sees of its own commits, and the calls that a program ported from redb needs.

use crate::common::{self, block_on};
use quorate::{Options, Placement, Store, StoreError, Table};
use std::io::{Read, Seek, Write};
use std::path::Path;
use std::time::Duration;

const SMALL: Table<u64, u64> = Table::new("small");
const TEXTS: Table<u64, &str> = Table::new("texts");

#[test]
fn a_thread_reads_what_it_has_written_to_any_number_of_stores() {
    let dir = common::dir();
    let on_disks = Store::create(dir.path(), &Options::default()).unwrap();
    let stores: Vec<_> = [on_disks].into_iter().chain((0..9).map(|_| Store::temporary().unwrap())).collect();
    for n in 0..20 {
        stores.iter().for_each(|store| drop(store.insert(SMALL, 1, n).unwrap()));
        assert!(stores.iter().all(|store| store.get(SMALL, 1).unwrap().unwrap().value() == n));
    }
    drop(stores[0].file("file").unwrap().write_at(0, b"text").unwrap());
    assert_eq!(stores[0].read().unwrap().file("file").unwrap().len(), 4);
}

#[test]
fn a_member_reads_what_its_thread_has_written() -> Result<(), StoreError> {
    let dir = common::dir();
    let member = Store::join_or_create(&dir, &Options::default().heir(0))?;
    for n in 0..20 {
        drop(member.wait_writer(common::PATIENCE)?.insert(SMALL, 1, n)?);
        assert_eq!(member.read()?.table(SMALL)?.get(1)?.unwrap().value(), n);
    }
    Ok(())
}

#[derive(Debug)]
enum OwnError {
    Store(StoreError),
    SoldOut,
}

impl From<StoreError> for OwnError {
    fn from(e: StoreError) -> OwnError {
        OwnError::Store(e)
    }
}

#[test]
fn an_error_that_converts_from_the_stores_takes_every_call() -> Result<(), OwnError> {
    let store = Store::temporary()?;
    store.insert(SMALL, 1, 1)?.wait()?;
    store.remove(SMALL, 2)?.wait_for(Duration::from_secs(60))?;
    block_on(store.sync())?;
    assert_eq!(block_on(store.update_async(|txn| txn.table(SMALL)?.len()))?, 1);
    let take = |txn: &quorate::WriteTxn| txn.table(SMALL)?.take(1)?.ok_or(OwnError::SoldOut);
    assert_eq!(block_on(store.try_update_async(take))?.value(), 1);
    assert!(matches!(block_on(store.try_update_async(take)), Err(OwnError::SoldOut)));
    let wrong = store.try_update(|txn| Ok(txn.table(Table::<u8, u8>::new("small")).map(drop)?));
    assert!(matches!(wrong, Err(OwnError::Store(StoreError::OtherTypes { .. }))));
    Ok(store.close()?)
}

#[test]
fn handles_of_a_table_share_its_changes_and_a_clone_keeps_them() -> Result<(), StoreError> {
    let store = Store::temporary()?;
    let txn = store.write()?;
    let (first, mut second) = (txn.table(TEXTS)?, txn.table(TEXTS)?);
    second.insert(1, "one")?;
    let (entries, clone) = (first.iter(), first.clone());
    second.insert(2, "two")?;
    assert_eq!((entries.count(), first.len()?), (1, 2));
    assert_eq!(first.get(1)?, clone.get(1)?.clone());
    assert_ne!(first.get(1)?, first.get(2)?);
    drop(second);
    txn.table(TEXTS)?.insert(3, "three")?;
    txn.abort();
    assert_eq!((clone.len()?, store.range(TEXTS, ..)?.count()), (1, 0));
    assert_eq!(bytes::Bytes::from_owner(clone.get(1)?.unwrap()), "one");
    Ok(())
}

#[test]
fn a_file_of_a_transaction_is_a_stream() -> std::io::Result<()> {
    let store = Store::temporary()?;
    let txn = store.write()?;
    let mut file = txn.file("letter")?;
    write!(file, "Dear {}", 7)?;
    file.rewind()?;
    let mut text = String::new();
    file.read_to_string(&mut text)?;
    txn.commit()?.wait()?;
    assert_eq!([text, std::io::read_to_string(store.read()?.file("letter")?)?], ["Dear 7"; 2]);
    Ok(())
}

#[test]
fn a_store_is_read_at_any_path_beside_its_writer() -> Result<(), StoreError> {
    fn len(at: impl AsRef<Path>) -> Result<u64, StoreError> {
        Store::open_read_only(at, &Options::default())?.table(SMALL)?.len()
    }
    let dir = common::dir();
    let store = Store::create(&dir, &Options::default())?;
    store.insert(SMALL, 1, 1)?.wait()?;
    let earlier = Store::open_read_only(Placement::from(&dir), &Options::default())?;
    store.insert(SMALL, 2, 2)?.wait()?;
    assert_eq!([len(&dir)?, len(dir.path().as_os_str())?, earlier.table(SMALL)?.len()?], [2, 2, 1]);
    store.close()?;
    assert_eq!(len(dir.path().to_string_lossy().into_owned())?, 2);
    Ok(())
}
