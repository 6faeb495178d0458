//! Tables of redb databases become tables of a store.

use crate::common;
use quorate::{Key, Store, StoreError, Table, Value};
use redb::{Database, MultimapTableDefinition, ReadTransaction, ReadableDatabase, TableDefinition, WriteTransaction};
use std::fmt::Debug;

const OLD_USERS: TableDefinition<u64, &str> = TableDefinition::new("users");
const OLD_GROUPS: MultimapTableDefinition<&str, u64> = MultimapTableDefinition::new("groups");
const USERS: Table<u64, &str> = Table::new("users");
const GROUPS: Table<(&str, u64), ()> = Table::new("groups");

/// Calls `read` with a database that `fill` has written.
fn with_database(fill: impl FnOnce(&WriteTransaction), read: impl FnOnce(&ReadTransaction, &Store)) {
    let dir = common::dir();
    let database = Database::create(dir.path().join("old.redb")).unwrap();
    let txn = database.begin_write().unwrap();
    fill(&txn);
    txn.commit().unwrap();
    let store = Store::temporary().unwrap();
    read(&database.begin_read().unwrap(), &store);
    store.close().unwrap();
}

fn entries<K: Key, V: Value>(store: &Store, table: Table<'_, K, V>) -> Vec<String>
where
    for<'a> K::SelfType<'a>: Debug,
    for<'a> V::SelfType<'a>: Debug,
{
    store.read().unwrap().table(table).unwrap().iter().map(|entry| format!("{:?}", entry.unwrap())).collect()
}

fn names(store: &Store) -> Vec<String> {
    store.read().unwrap().tables().unwrap().into_iter().map(|table| table.name).collect()
}

#[test]
fn tables_keep_their_entries_and_order() {
    const OLD_MIXED: TableDefinition<(i32, String), &[u8; 2]> = TableDefinition::new("mixed");
    const OLD_LONG: TableDefinition<(), &[u8]> = TableDefinition::new("long");
    const OLD_EMPTY: TableDefinition<u8, f64> = TableDefinition::new("empty");
    const MIXED: Table<(i32, String), [u8; 2]> = Table::new("renamed");
    const LONG: Table<(), &[u8]> = Table::new("long");
    const EMPTY: Table<u8, f64> = Table::new("empty");
    let long: Vec<u8> = (0..3_000_000u32).map(|n| (n % 251) as u8).collect();
    let fill = |txn: &WriteTransaction| {
        let mut users = txn.open_table(OLD_USERS).unwrap();
        let mut groups = txn.open_multimap_table(OLD_GROUPS).unwrap();
        for n in 0..1000 {
            users.insert(n, &*n.to_string()).unwrap();
            groups.insert(if n < 999 { "a" } else { "a\0" }, n).unwrap();
        }
        for n in [256, -1, 1] {
            txn.open_table(OLD_MIXED).unwrap().insert((n, "x".to_string()), &[1, 2]).unwrap();
        }
        txn.open_table(OLD_LONG).unwrap().insert((), &long[..]).unwrap();
        txn.open_table(OLD_EMPTY).unwrap();
    };
    with_database(fill, |old, store| {
        let txn = store.write().unwrap();
        txn.import_redb(old, OLD_USERS, USERS).unwrap();
        txn.import_redb_multimap(old, OLD_GROUPS, GROUPS).unwrap();
        txn.import_redb(old, OLD_MIXED, MIXED).unwrap();
        txn.import_redb(old, OLD_LONG, LONG).unwrap();
        txn.import_redb(old, OLD_EMPTY, EMPTY).unwrap();
        assert!(names(store).is_empty());
        txn.commit().unwrap().wait().unwrap();

        assert_eq!(entries(store, USERS), (0..1000).map(|n| format!("({n}, \"{n}\")")).collect::<Vec<_>>());
        let pair = |n| format!("(({:?}, {n}), ())", if n < 999 { "a" } else { "a\0" });
        assert_eq!(entries(store, GROUPS), (0..1000).map(pair).collect::<Vec<_>>());
        assert_eq!(entries(store, MIXED), [-1, 1, 256].map(|n| format!("(({n}, \"x\"), [1, 2])")));
        assert!(store.read().unwrap().table(LONG).unwrap().get(()).unwrap().unwrap().value() == long);
        assert!(entries(store, EMPTY).is_empty());
    });
}

#[test]
fn an_import_that_fails_names_its_table_and_leaves_nothing() {
    const OLD_LISTS: TableDefinition<u8, Vec<()>> = TableDefinition::new("lists");
    let fill = |txn: &WriteTransaction| {
        txn.open_table(OLD_USERS).unwrap().insert(1, "Ada").unwrap();
        for key in ["a".into(), "z".repeat(100_000)] {
            txn.open_multimap_table(OLD_GROUPS).unwrap().insert(&*key, 1).unwrap();
        }
        for (key, len) in [(1, 1), (2, (1 << 20) + 1)] {
            txn.open_table(OLD_LISTS).unwrap().insert(key, vec![(); len]).unwrap();
        }
    };
    with_database(fill, |old, store| {
        store.insert(USERS, 2, "Bob").unwrap().wait().unwrap();
        let txn = store.write().unwrap();
        assert!(matches!(txn.import_redb(old, OLD_USERS, USERS), Err(StoreError::TableExists(_))));
        let numbers = Table::<u8, u8>::new("numbers");
        for (result, words) in [
            (txn.import_redb_multimap(old, OLD_GROUPS, GROUPS), ["\"groups\"", "a key is 100009 bytes long"]),
            (txn.import_redb(old, OLD_LISTS, Table::<u8, Vec<()>>::new("new")), ["\"lists\"", "cannot be stored"]),
            (txn.import_redb(old, TableDefinition::<u8, u8>::new("users"), numbers), ["\"users\"", "u64"]),
            (txn.import_redb(old, TableDefinition::<u8, u8>::new("none"), numbers), ["\"none\"", "does not exist"]),
        ] {
            let error = result.unwrap_err();
            assert!(words.iter().all(|word| error.to_string().contains(word)), "{error}");
        }
        txn.import_redb(old, OLD_USERS, Table::<u64, &str>::new("old_users")).unwrap();
        txn.commit().unwrap().wait().unwrap();
        assert_eq!(names(store), ["old_users", "users"]);
        assert_eq!(entries(store, USERS), ["(2, \"Bob\")"]);
    });
}

#[test]
fn a_table_that_is_made_during_the_import_is_not_overwritten() {
    let fill = |txn: &WriteTransaction| drop(txn.open_table(OLD_USERS).unwrap().insert(1, "Ada").unwrap());
    with_database(fill, |old, store| {
        let txn = store.write().unwrap();
        txn.import_redb(old, OLD_USERS, USERS).unwrap();
        store.insert(USERS, 2, "Bob").unwrap().wait().unwrap();
        assert!(matches!(txn.commit(), Err(StoreError::Conflict)));
        assert_eq!(entries(store, USERS), ["(2, \"Bob\")"]);
    });
}

/// The files were written by redb 2.6.4, by the same with `Database::upgrade`, by 3.1.3 and by 4.6.0.
#[test]
fn files_of_earlier_versions_open_as_the_manual_says() {
    let dir = common::dir();
    let archive = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/vectors/redb.tar.gz");
    assert!(common::run("tar", &["-xzf", archive, "-C", dir.path().to_str().unwrap()]));
    assert!(matches!(Database::open(dir.path().join("2.redb")), Err(redb::DatabaseError::UpgradeRequired(2))));
    for file in ["2-upgraded.redb", "3.redb", "4.redb"] {
        let database = Database::open(dir.path().join(file)).unwrap();
        let old = database.begin_read().unwrap();
        let store = Store::temporary().unwrap();
        let txn = store.write().unwrap();
        txn.import_redb(&old, OLD_USERS, USERS).unwrap();
        txn.import_redb_multimap(&old, OLD_GROUPS, GROUPS).unwrap();
        let options = Table::<u64, Option<&str>>::new("options");
        txn.import_redb(&old, TableDefinition::<u64, Option<&str>>::new("options"), options).unwrap_err();
        txn.import_redb(&old, TableDefinition::<u64, Option<redb::Legacy<&str>>>::new("options"), options).unwrap();
        let pairs = Table::<(&str, u64), u64>::new("pairs");
        let imported = txn.import_redb(&old, TableDefinition::<(&str, u64), u64>::new("pairs"), pairs);
        assert_eq!(imported.is_err(), file.starts_with('2'), "{file}");
        txn.commit().unwrap().wait().unwrap();
        assert_eq!(entries(&store, USERS), ["(1, \"Ada\")", "(256, \"Bob\")"]);
        assert_eq!(entries(&store, GROUPS), ["((\"a\", 1), ())"]);
        assert_eq!(entries(&store, options), ["(1, Some(\"a\"))"]);
        store.close().unwrap();
    }
}
