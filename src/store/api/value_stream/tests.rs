use super::*;
use crate::store::Store;
use crate::{Options, Table};
use std::io::{Read, Seek, SeekFrom, Write};

const TEXTS: Table<u64, &str> = Table::new("texts");

fn store() -> (tempfile::TempDir, Store) {
    let dir = tempfile::tempdir_in(env!("CARGO_MANIFEST_DIR")).unwrap();
    let store = Store::create(dir.path(), &Options::default()).unwrap();
    (dir, store)
}

/// No page is lost, before and after unused pages are freed.
fn check(store: &Store) {
    store.volume().sync().wait().unwrap();
    store.read().unwrap().verify().unwrap();
    store.wait_freed().unwrap();
    store.read().unwrap().verify().unwrap();
}

/// Characters of three bytes: the parts in which a text is written end within some of them.
fn text(len: usize) -> String {
    "€".repeat(len / 3)
}

fn write(store: &Store, key: u64, text: &str) {
    let txn = store.write().unwrap();
    let mut texts = txn.table(TEXTS).unwrap();
    texts.insert_with(key, |out| text.as_bytes().chunks(100_001).try_for_each(|part| out.write_all(part))).unwrap();
    // The transaction reads its own value.
    assert!(texts.get(key).unwrap().unwrap().value() == text);
    drop(texts);
    txn.commit().unwrap().wait().unwrap();
}

#[test]
fn a_value_is_written_and_read_as_a_stream() {
    let (_dir, store) = store();
    for (key, len) in [(1, 0), (2, 300), (3, 30_000), (4, 2 * PART_BYTES + 1000)] {
        let text = text(len);
        write(&store, key, &text);
        let table = store.read().unwrap().table(TEXTS).unwrap();
        assert!(table.get(key).unwrap().unwrap().value() == text);
        let mut reader = table.reader(key).unwrap().unwrap();
        assert_eq!(reader.len(), text.len() as u64);
        assert!(std::io::read_to_string(&mut reader).unwrap() == text);
        let half = text.len() / 6 * 3;
        reader.seek(SeekFrom::Start(half as u64)).unwrap();
        let mut some = [0; 30];
        let read = reader.read(&mut some).unwrap();
        assert_eq!(some[..read], text.as_bytes()[half..][..read]);
        assert_eq!(read, (text.len() - half).min(30));
        assert_eq!(reader.read_at(text.len() as u64 + 1, &mut some).unwrap(), 0);
    }
    assert!(store.read().unwrap().table(TEXTS).unwrap().reader(5).unwrap().is_none());
    check(&store);
}

#[test]
fn a_stream_that_fails_or_a_value_that_is_replaced_leaves_nothing() {
    let (_dir, store) = store();
    let long = text(PART_BYTES + 1000);
    store.insert(TEXTS, 1, "old").unwrap().wait().unwrap();
    let txn = store.write().unwrap();
    let mut texts = txn.table(TEXTS).unwrap();
    texts.insert_with(1, |out| out.write_all(long.as_bytes()).and(Err::<(), _>(io::Error::other("cut")))).unwrap_err();
    assert_eq!(texts.get(1).unwrap().unwrap().value(), "old");
    texts.insert(2, &*long).unwrap();
    texts.insert(2, "short").unwrap();
    texts.insert(3, &*long).unwrap();
    texts.remove(3).unwrap();
    drop(texts);
    txn.commit().unwrap().wait().unwrap();
    // A transaction that is not committed.
    store.write().unwrap().table(TEXTS).unwrap().insert(4, &*long).unwrap();
    check(&store);
    let texts = store.read().unwrap().table(TEXTS).unwrap();
    let all: Vec<_> = texts.iter().map(|entry| entry.unwrap().1.value().to_string()).collect();
    assert_eq!(all, ["old", "short"]);
}

#[test]
fn a_load_keeps_long_values_of_its_transaction() {
    let (_dir, store) = store();
    let long = text(PART_BYTES + 1000);
    store.insert(TEXTS, 1, &*long).unwrap().wait().unwrap();
    let txn = store.write().unwrap();
    let mut texts = txn.table(TEXTS).unwrap();
    texts.insert(2, &*long).unwrap();
    texts.insert(3, &*long).unwrap();
    texts.load([(3, "short"), (4, &long), (4, "last")]).unwrap();
    drop(texts);
    txn.commit().unwrap().wait().unwrap();
    check(&store);
    let texts = store.read().unwrap().table(TEXTS).unwrap();
    let all: Vec<_> = texts.iter().map(|entry| entry.unwrap().1.value().to_string()).collect();
    assert!(all == [&long, &long, "short", "last"], "{:?}", all.iter().map(String::len).collect::<Vec<_>>());
}

#[test]
fn bytes_that_are_no_text_are_refused() {
    let (_dir, store) = store();
    let txn = store.write().unwrap();
    let mut texts = txn.table(TEXTS).unwrap();
    let long = [text(PART_BYTES).as_bytes(), b"12\xe2"].concat();
    for bytes in [&b"half a character: \xe2\x82"[..], &long] {
        assert!(matches!(texts.insert_with(1, |out| out.write_all(bytes)), Err(StoreError::Decode(_))));
    }
    let error = texts.insert_with(1, |out| out.write_all(&vec![0xff; PART_BYTES + 1])).unwrap_err();
    assert!(error.to_string().contains("UTF-8"), "{error}");
    assert!(texts.is_empty().unwrap());
    drop(texts);
    txn.commit().unwrap().wait().unwrap();
    check(&store);
}

fn value(store: &Store, key: u64) -> Option<String> {
    store.get(TEXTS, key).unwrap().map(|value| value.value().into())
}

#[test]
fn a_closure_stores_all_of_its_value_or_nothing() {
    let store = Store::temporary().unwrap();
    for (key, text) in [(1, text(300)), (2, text(PART_BYTES + 1000))] {
        let txn = store.write().unwrap();
        let mut texts = txn.table(TEXTS).unwrap();
        // The buffer is written when it is dropped.
        texts.insert_with(key, |out| io::BufWriter::new(out).write_all(text.as_bytes())).unwrap();
        let failed = texts.insert_with(key, |out| {
            write!(out, "another {text}")?;
            out.flush()?;
            Err::<(), _>(io::Error::other("the upload broke off"))
        });
        assert!(failed.unwrap_err().to_string().contains("broke off"));
        // The closure ignores the error of its write, as the drop of a `BufWriter` does.
        let ignored = texts.insert_with(key, |out| Ok(out.write_all(&vec![0xff; PART_BYTES + 1]).is_err()));
        assert!(ignored.is_err());
        drop(texts);
        txn.commit().unwrap().wait().unwrap();
        assert!(value(&store, key) == Some(text));
    }
    check(&store);
}

#[test]
fn a_transaction_whose_stream_has_panicked_commits_nothing() {
    let store = Store::temporary().unwrap();
    let txn = store.write().unwrap();
    txn.table(TEXTS).unwrap().insert(1, "the name of the upload").unwrap();
    let upload = || txn.table(TEXTS).unwrap().insert_with(2, |out| out.write_all(b"half").map(|()| panic!("cut")));
    assert!(std::panic::catch_unwind(std::panic::AssertUnwindSafe(upload)).is_err());
    assert!(txn.commit().is_err());
    assert_eq!([value(&store, 1), value(&store, 2)], [None, None]);
}

#[test]
fn an_error_that_the_caller_ignores_is_the_cause_of_the_next_one() {
    let (_dir, store) = store();
    let txn = store.write().unwrap();
    let mut first = None;
    let ignoring = txn.table(TEXTS).unwrap().insert_with(1, |text| {
        store.clone().close().unwrap();
        first = text.write_all(&vec![b'a'; PART_BYTES + 1]).err();
        Ok(())
    });
    let first = first.unwrap();
    let last = ignoring.unwrap_err();
    assert!(last.to_string().ends_with(&first.to_string()), "{last}");
}
