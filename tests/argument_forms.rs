//! The table of calls against the forms of their keys and values, and the compiler's advice where a form is refused.

#![allow(clippy::needless_borrows_for_generic_args, reason = "a reference is one of the forms")]

use crate::common;
use quorate::{ErrorKind, Options, Range, Store, StoreError, Table, WriteTable};
use std::io::{self, Write};
use std::ops::{Bound, RangeBounds};
use std::process::Command;

const NUMBERS: Table<u64, u64> = Table::new("numbers");
const TEXTS: Table<&str, &str> = Table::new("texts");
const STRINGS: Table<String, String> = Table::new("texts");
const SLICES: Table<&[u8], &[u8]> = Table::new("bytes");
const VECTORS: Table<Vec<u8>, Vec<u8>> = Table::new("bytes");

/// Passes each form to every call that takes a key, a value or a bound. All forms stand for the same key.
macro_rules! each_call {
    ($store:ident, $table:ident: $($form:expr),*) => {$(
        let db = $store.no_wait();
        db.insert($table, $form, $form)?;
        assert!(db.get($table, $form)?.is_some() && db.contains($table, $form)? && db.range($table, $form..)?.count() == 1);
        db.load($table, [($form, $form)])?;
        db.remove($table, $form)?;
        $store.insert($table, $form, $form)?.wait()?;
        assert!($store.get($table, $form)?.is_some() && $store.range($table, ..=$form)?.count() == 1);
        let read = $store.read()?.table($table)?;
        assert_eq!([read.range($form..).count(), read.range(..$form).count(), read.range(..).count()], [1, 0, 1]);
        $store.remove($table, $form)?.wait()?;
        assert!(!$store.contains($table, $form)?);
        $store.load($table, [($form, $form)])?.wait()?;
        db.update(|txn| {
            let mut table = txn.table($table)?;
            assert!(table.replace($form, $form)?.is_some() && table.take($form)?.is_some());
            table.try_load([Ok::<_, StoreError>(($form, $form))])?;
            table.remove($form)?;
            table.insert($form, $form)?;
            assert!(table.contains($form)? && table.range($form..=$form).count() == 1);
            table.remove_range($form..)?;
            assert!(table.is_empty()?);
            Ok(())
        })?;
    )*};
}

/// The same for the calls that only text and bytes have. All forms are the two bytes `ab`.
macro_rules! each_call_for_text {
    ($store:ident, $table:ident: $($form:expr),*) => {$(
        each_call!($store, $table: $form);
        $store.insert($table, $form, $form)?.wait()?;
        assert_eq!($store.get($table, $form)?.unwrap().as_ref(), b"ab");
        assert_eq!([$store.prefix($table, $form)?.count(), $store.no_wait().prefix($table, $form)?.count()], [1, 1]);
        let txn = $store.write()?;
        let mut table = txn.table($table)?;
        table.update($form, |old| old.and(None))?;
        table.insert_with($form, |to| to.write_all(b"ab"))?;
        assert!(table.reader($form)?.is_some() && table.prefix($form).count() == 1);
        table.remove_prefix($form)?;
        assert!(table.is_empty()?);
    )*};
}

#[test]
fn each_call_takes_each_form_of_text() -> Result<(), StoreError> {
    let store = Store::temporary()?;
    let text = String::from("ab");
    each_call_for_text!(store, TEXTS: "ab", text.clone(), &text);
    each_call_for_text!(store, STRINGS: "ab", text.clone(), &text);
    Ok(())
}

#[test]
fn each_call_takes_each_form_of_bytes() -> Result<(), StoreError> {
    let store = Store::temporary()?;
    let bytes = b"ab".to_vec();
    each_call_for_text!(store, SLICES: &bytes[..], b"ab", bytes.clone(), &bytes);
    each_call_for_text!(store, VECTORS: &bytes[..], b"ab", bytes.clone(), &bytes);
    Ok(())
}

#[test]
fn each_call_takes_each_form_of_a_tuple() -> Result<(), StoreError> {
    type Borrowed<'a> = (&'a str, u64, &'a [u8]);
    const BORROWED: Table<Borrowed, Borrowed> = Table::new("tuples");
    type Owned = (String, u64, Vec<u8>);
    const OWNED: Table<Owned, Owned> = Table::new("tuples");
    let store = Store::temporary()?;
    let (text, bytes) = (String::from("a\0"), b"b\0".to_vec());
    let exact = (text.clone(), 7, bytes.clone());
    each_call!(store, BORROWED: ("a\0", 7, &bytes[..]), (&text, 7, b"b\0"), ("a\0", &7, &bytes), exact.clone());
    each_call!(store, OWNED: &exact, (&text, 7, bytes.clone()), (text.clone(), 7, b"b\0"));
    store.insert(OWNED, &exact, &exact)?.wait()?;
    assert_eq!(store.get(BORROWED, (&text, 7, b"b\0"))?.unwrap().value(), ("a\0", 7, &bytes[..]));
    store.insert(BORROWED, (&text, 7, b"b\0"), (&text, &7, &bytes))?.wait()?;
    assert_eq!(store.get(OWNED, &exact)?.unwrap().value(), exact);
    Ok(())
}

#[test]
fn any_range_of_the_key_type_is_taken() -> Result<(), StoreError> {
    fn count(store: &Store, keys: impl RangeBounds<u64>) -> Result<usize, StoreError> {
        Ok(store.range(NUMBERS, keys)?.count())
    }
    let store = Store::temporary()?;
    store.load(NUMBERS, (0..10).map(|n| (n, n)))?.wait()?;
    assert_eq!(
        [count(&store, ..)?, count(&store, &2..&5)?, count(&store, (Bound::Excluded(7), Bound::Unbounded))?],
        [10, 3, 2]
    );
    assert_eq!(store.read()?.table(NUMBERS)?.range::<u64>(..).count(), 10);
    store.update(|txn| txn.table(NUMBERS)?.remove_range(..))?.1.wait()?;
    assert_eq!(count(&store, ..)?, 0);
    store.no_wait().add(NUMBERS, &1, 2)?;
    assert_eq!(store.get(NUMBERS, 1)?.unwrap().value(), 2);
    Ok(())
}

#[test]
fn a_range_can_have_the_first_columns_as_its_bounds() -> Result<(), StoreError> {
    type Key<'a> = (u8, &'a str, u8);
    const CELLS: Table<Key, ()> = Table::new("cells");
    let texts = ["", "a", "a\0", "ab", "b"];
    let all: Vec<Key> =
        [0, 1, 255].into_iter().flat_map(|n| texts.map(|text| [(n, text, 0), (n, text, 255)])).flatten().collect();
    let store = Store::temporary()?;
    store.load(CELLS, all.iter().map(|key| (key, ())))?.wait()?;
    let is = |found: Range<Key<'static>, ()>, is_within: &dyn Fn(&Key) -> bool| {
        let keys: Vec<_> = found.keys().map(Result::unwrap).collect();
        keys.iter().map(|key| key.value()).eq(all.iter().copied().filter(is_within))
    };
    fn bounds<T: Copy>(values: &[T]) -> Vec<(Bound<T>, Bound<T>)> {
        let of_values = values.iter().flat_map(|value| [Bound::Included(*value), Bound::Excluded(*value)]);
        let ends: Vec<_> = of_values.chain([Bound::Unbounded]).collect();
        ends.iter().flat_map(|from| ends.iter().map(|to| (*from, *to))).collect()
    }
    for range in bounds(&[(0u8,), (1,), (7,), (255,)]) {
        assert!(is(store.range(CELLS, range)?, &|key| range.contains(&(key.0,))), "{range:?}");
    }
    for range in bounds(&[(0u8, "b"), (1, ""), (1, "a"), (1, "a\0"), (255, "ab")]) {
        assert!(is(store.range(CELLS, range)?, &|key| range.contains(&(key.0, key.1))), "{range:?}");
    }
    assert_eq!(store.range(CELLS, (1, &String::from("a"))..=(1, &String::from("ab")))?.count(), 6);
    assert_eq!(store.range(CELLS, (1,)..)?.count(), 20);
    Ok(())
}

/// A line that does not compile, and a part of the compiler's message.
const REFUSED: [(&str, &str); 5] = [
    (r#"store.insert(Table::<String, u8>::new("t"), 7u8, 1)"#, "pass a `String`"),
    (r#"store.range(Table::<u8, u8>::new("t"), keys)"#, "`(keys.start_bound(), keys.end_bound())`"),
    (r#"store.prefix(Table::<(u8, u8), u8>::new("t"), 7u8)"#, "pass the first columns as a tuple"),
    (r#"table.range("a".."b")"#, "is not a range of keys"),
    ("Store::open(7u8, &Options::default())", "pass a path"),
];

#[test]
#[ignore = "slow: .ci/tests runs it"]
fn the_compiler_names_the_call_to_use() {
    // Cargo builds each crate in `build/PACKAGE/HASH/out`.
    let own = std::env::current_exe().unwrap();
    let entries = |dir: &std::path::Path| std::fs::read_dir(dir).into_iter().flatten().map(Result::unwrap);
    let packages = entries(own.ancestors().nth(4).unwrap());
    let built =
        Vec::from_iter(packages.flat_map(|package| entries(&package.path())).map(|unit| unit.path().join("out")));
    let is_library = |name: &str| name.starts_with("libquorate-") && name.ends_with(".rlib");
    let files = built.iter().flat_map(|dir| entries(dir));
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
        rustc.args(built.iter().map(|dir| format!("-Ldependency={}", dir.display())));
        let output = rustc.arg(format!("--extern=quorate={}", library.with_extension("rmeta").display())).output();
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
