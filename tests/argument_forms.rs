//! The table of calls against the forms of their keys and values, and the compiler's advice where a form is refused.

#![allow(clippy::needless_borrows_for_generic_args, reason = "a reference is one of the forms")]

use crate::common;
use quorate::{ErrorKind, Options, Store, StoreError, Table, WriteTable};
use std::io::{self, Write};
use std::process::Command;

const NUMBERS: Table<u64, u64> = Table::new("numbers");
const TEXTS: Table<&str, &str> = Table::new("texts");
const STRINGS: Table<String, String> = Table::new("texts");
const SLICES: Table<&[u8], &[u8]> = Table::new("bytes");
const VECTORS: Table<Vec<u8>, Vec<u8>> = Table::new("bytes");

/// Passes each form to the calls that take `AsValue`. All forms are the two bytes `ab`.
macro_rules! as_value {
    ($store:ident, $table:ident: $($form:expr),*) => {$(
        let db = $store.no_wait();
        db.insert($table, $form, $form)?;
        assert_eq!(AsRef::<[u8]>::as_ref(&db.get($table, $form)?.unwrap().value()), b"ab");
        assert_eq!(db.range($table, $form..)?.count(), 1);
        db.sync().wait()?;
        assert!($store.get($table, $form)?.is_some() && $store.range($table, ..=$form)?.count() == 1);
        db.remove($table, $form)?;
        db.update(|txn| {
            let mut table = txn.table($table)?;
            assert!(table.replace($form, $form)?.is_none() && table.take($form)?.is_some());
            table.try_load([Ok::<_, StoreError>(($form, $form))])?;
            table.insert($form, $form)?;
            table.insert_with($form, |to| to.write_all(b"ab"))?;
            assert!(table.contains($form)? && table.reader($form)?.is_some() && table.iter_in($form..).count() == 1);
            table.remove($form)?;
            assert!(table.is_empty()?);
            Ok(())
        })?;
    )*};
}

/// The same for the calls that take `AsTableType`.
macro_rules! as_table_type {
    ($store:ident, $table:ident: $($form:expr),*) => {$(
        $store.insert($table, $form, $form)?.wait()?;
        assert_eq!(AsRef::<[u8]>::as_ref(&$store.get($table, $form)?.unwrap().value()), b"ab");
        $store.remove($table, $form)?.wait()?;
        assert!($store.get($table, $form)?.is_none());
        $store.load($table, [($form, $form)])?.wait()?;
        $store.no_wait().update(|txn| {
            let mut table = txn.table($table)?;
            table.update($form, |old| old.and(None))?;
            assert!(table.is_empty()?);
            table.load([($form, $form)])?;
            assert!(table.take($form)?.is_some());
            Ok(())
        })?;
    )*};
}

/// The same for bounds and prefixes.
macro_rules! as_bound {
    ($store:ident, $table:ident: $($form:expr),*) => {$(
        $store.insert($table, $form, $form)?.wait()?;
        let read = $store.read()?.table($table)?;
        assert_eq!([read.range($form..).count(), read.range(..$form).count(), read.prefix($form).count()], [1, 0, 1]);
        let txn = $store.write()?;
        let mut table = txn.table($table)?;
        assert_eq!([table.range($form..).count(), table.prefix($form).count()], [1, 1]);
        table.remove_range($form..)?;
        assert!(table.is_empty()?);
        table.insert($form, $form)?;
        table.remove_prefix($form)?;
        assert!(table.is_empty()?);
    )*};
}

#[test]
fn each_call_takes_each_form_of_text() -> Result<(), StoreError> {
    let store = Store::temporary()?;
    let text = String::from("ab");
    as_value!(store, TEXTS: "ab", text.clone(), &text);
    as_value!(store, STRINGS: "ab", text.clone(), &text);
    as_table_type!(store, TEXTS: "ab", text.clone(), &text);
    as_table_type!(store, STRINGS: text.clone(), &text);
    as_bound!(store, TEXTS: "ab", text.clone());
    as_bound!(store, STRINGS: text.clone());
    Ok(())
}

#[test]
fn each_call_takes_each_form_of_bytes() -> Result<(), StoreError> {
    let store = Store::temporary()?;
    let bytes = b"ab".to_vec();
    as_value!(store, SLICES: &bytes[..], b"ab", bytes.clone(), &bytes);
    as_value!(store, VECTORS: &bytes[..], b"ab", bytes.clone(), &bytes);
    as_table_type!(store, SLICES: &bytes[..], b"ab", bytes.clone(), &bytes);
    as_table_type!(store, VECTORS: bytes.clone(), &bytes);
    as_bound!(store, SLICES: &bytes[..], bytes.clone());
    as_bound!(store, VECTORS: bytes.clone());
    Ok(())
}

/// Release 0.4.0 accepts these lines. Each would be ambiguous if its call took the form that [`REFUSED`] has for it.
#[test]
fn inferred_types_stay_inferred() -> Result<(), StoreError> {
    let store = Store::temporary()?;
    store.insert(STRINGS, &"ab".into(), &"ab".chars().collect())?.wait()?;
    store.insert(VECTORS, &"ab".into(), &"ab".bytes().collect())?.wait()?;
    let read = store.read()?;
    let text = String::from("a");
    assert_eq!(read.table(SLICES)?.prefix(text.as_ref()).count(), 1);
    assert_eq!(read.table(TEXTS)?.prefix(text.as_ref()).count(), 1);
    assert_eq!(read.table(TEXTS)?.range::<&str>(..).count(), 1);
    assert_eq!(store.range(TEXTS, ..)?.count(), 1);
    Ok(())
}

/// A line that does not compile, and a part of the compiler's message.
const REFUSED: [(&str, &str); 10] = [
    (r#"store.insert(Table::<String, u8>::new("t"), "a", 1)"#, "declare the table with `&str`"),
    (r#"store.remove(Table::<Vec<u8>, u8>::new("t"), b"a")"#, "`no_wait().remove`"),
    (r#"store.range(Table::<u64, u8>::new("t"), keys)"#, "call a table's `range`"),
    (r#"table.prefix(b"ab")"#, "`as_slice()`"),
    (r#"table.prefix(&vec![1u8])"#, "`as_slice()`"),
    ("table.range(..)", "call `iter_in`"),
    (r#"table.range("a".."b")"#, "read the range with `iter_in`"),
    ("table.range(&vec![1u8]..)", "call `iter_in`"),
    ("quorate::ReadTable::range(&table, ..)", "call `iter_in`"),
    ("table.remove_range(..)", "call `clear`"),
];

#[test]
#[ignore = "slow: .ci/tests runs it"]
fn the_compiler_names_the_call_to_use() {
    let built = std::env::current_exe().unwrap().with_file_name("");
    let is_library = |name: &str| name.starts_with("libquorate-") && name.ends_with(".rlib");
    let files = std::fs::read_dir(&built).unwrap().map(Result::unwrap);
    let libraries = files.filter(|file| is_library(&file.file_name().to_string_lossy()));
    // The build for loom has an empty library.
    let libraries = libraries.filter(|file| file.metadata().unwrap().len() > 1 << 20);
    // Builds with other features have the same calls, and older ones may not.
    let library = libraries.max_by_key(|file| file.metadata().unwrap().modified().unwrap()).unwrap().path();
    let dir = common::dir();
    let compile = |line: &str| {
        let parameters =
            "store: Store, mut table: WriteTable<&'static [u8], u8>, keys: impl std::ops::RangeBounds<u64>";
        let program = format!("use quorate::*;\npub fn f({parameters}) {{\n    {line};\n}}\n");
        std::fs::write(dir.path().join("line.rs"), program).unwrap();
        let mut rustc = Command::new("rustc");
        rustc.args(["--edition=2024", "--crate-type=lib", "--emit=metadata", "-Awarnings", "--diagnostic-width=300"]);
        rustc.arg("--out-dir").arg(dir.path()).arg(dir.path().join("line.rs"));
        let output = rustc.arg("-L").arg(&built).arg(format!("--extern=quorate={}", library.display())).output();
        String::from_utf8(output.unwrap().stderr).unwrap()
    };
    assert_eq!(compile(r#"table.prefix(b"ab".as_slice())"#), "");
    for (line, advice) in REFUSED {
        let message = compile(line);
        assert!(message.contains(advice), "{line}:\n{message}");
    }
}

#[test]
fn a_prefix_is_removed_without_its_neighbors() -> Result<(), StoreError> {
    fn keys(table: &WriteTable<&'static [u8], &'static [u8]>) -> Vec<Vec<u8>> {
        table.keys().map(|key| key.unwrap().value().to_vec()).collect()
    }
    let all: [&[u8]; 8] = [b"", b"a", b"a\xff", b"a\xff\0", b"b", b"\xfe", b"\xff", b"\xff\xff"];
    let store = Store::temporary()?;
    store.load(SLICES, all.map(|key| (key, key)))?.wait()?;
    for prefix in all {
        let txn = store.write()?;
        let mut table = txn.table(SLICES)?;
        table.remove_prefix(prefix)?;
        assert_eq!(keys(&table), Vec::from_iter(all.into_iter().filter(|key| !key.starts_with(prefix))));
    }
    const PAIRS: Table<(&str, u8), ()> = Table::new("pairs");
    store.load(PAIRS, [("a", 0), ("a", 255), ("a\0", 0), ("ab", 0)].map(|key| (key, ())))?.wait()?;
    store.update(|txn| txn.table(PAIRS)?.remove_prefix(("a",)))?.1.wait()?;
    let left = store.range(PAIRS, ..)?.keys().map(|key| key.unwrap().value().0.to_string());
    assert_eq!(Vec::from_iter(left), ["a\0", "ab"]);
    Ok(())
}

#[tokio::test]
async fn a_function_that_returns_io_errors_opens_commits_and_closes() -> io::Result<()> {
    let dir = common::dir();
    let store = Store::open_or_create_async(dir.path(), &Options::default()).await?;
    store.insert(NUMBERS, 7, 49)?.await?;
    let volume = store.volume().clone();
    store.close_async().await?;
    let closed = io::Error::from(volume.begin().commit().unwrap_err());
    assert_eq!(ErrorKind::of(&closed), ErrorKind::Reopen);
    let store = Store::open_async(dir.path(), &Options::default()).await?;
    assert_eq!(store.get(NUMBERS, 7)?.unwrap().value(), 49);
    Ok(store.close()?)
}
