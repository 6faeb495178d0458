//! `quorate sqlite`.

use super::{command, fails, json, ok, ran, text};
use crate::common;
use rusqlite::Connection;
use std::fs;

#[test]
fn statements_come_from_an_argument_or_from_standard_input() {
    let dir = common::dir();
    let (volume, script) = (dir.path().join("volume"), dir.path().join("script"));
    let v = text(&volume);
    ok(&["create", v]);
    let sql = "CREATE TABLE t(a, b); INSERT INTO t VALUES (1, 'é'), (NULL, x'00ff'); SELECT * FROM t; -- all";
    assert_eq!(ok(&["sqlite", v, "file:a?b", sql]), "1|é\n|x'00ff'\n");
    assert!(ok(&["ls", v]).contains("file:a?b"));
    let row = ok(&["sqlite", v, "file:a?b", "SELECT a, 0.5 AS a, b FROM t LIMIT 1", "--json"]);
    assert_eq!(json(&row), json(r#"{"a": 1, "a:1": 0.5, "b": "é"}"#));
    fails(&["sqlite", v, "db", "SELECT * FROM u"], 1, &["db: no such table: u"]);
    fails(&["sqlite", v, "db", "BEGIN; CREATE TABLE u(a)"], 1, &["rolled back"]);
    fs::write(&script, "\u{feff}CREATE TABLE v(a);\r\n.tables\nSELECT ';\n';\nSELEKT;\nSELECT 2;").unwrap();
    let ran = ran(command(&["sqlite", v, "db"]).stdin(fs::File::open(script).unwrap()).output().unwrap());
    assert!(ran.code == 1 && ran.out == "v\n;\n\n" && ran.err.contains("line 5"), "{} {}", ran.out, ran.err);
}

#[test]
fn a_database_is_imported_with_its_wal_and_exported() {
    let dir = common::dir();
    let [volume, source, target] = ["volume", "source", "target"].map(|name| dir.path().join(name));
    let v = text(&volume);
    ok(&["create", v]);
    let open = Connection::open(&source).unwrap();
    open.execute_batch("PRAGMA page_size = 1024; PRAGMA journal_mode = wal; CREATE TABLE t AS SELECT 7 AS n").unwrap();
    ok(&["sqlite", v, "db", "CREATE TABLE old AS SELECT zeroblob(99999)"]);
    ok(&["sqlite", v, "db", "--import", text(&source)]);
    fails(&["sqlite", v, "db", "--import", file!()], 1, &["not a database"]);
    assert_eq!(ok(&["sqlite", v, "db", "UPDATE t SET n = n + 1; PRAGMA integrity_check"]), "ok\n");
    fails(&["sqlite", v, "db", "--export", text(&source)], 1, &["source-wal"]);
    ok(&["sqlite", v, "db", "--export", text(&target)]);
    assert_eq!(Connection::open(target).unwrap().query_row("SELECT n FROM t", [], |row| row.get(0)), Ok(8));
    // The table of this copy is only in its WAL.
    fails(&["import", v, text(&source)], 1, &["source-wal"]);
    let alone = dir.path().join("alone");
    std::fs::copy(&source, &alone).unwrap();
    ok(&["import", v, text(&alone), "--name", "source"]);
    ok(&["import", v, &format!("{}-wal", text(&source))]);
    fails(&["sqlite", v, "source", "--export", text(&dir.path().join("half"))], 1, &["\"source-wal\" may hold"]);
}

#[test]
fn pages_are_packed_unless_there_is_a_key_or_a_flag() {
    let dir = common::dir();
    let key = dir.path().join("key");
    let mut cases = vec![(vec![], true), (vec!["--no-pack", "--no-stagger"], false)];
    if cfg!(feature = "encrypt") {
        ok(&["key", "new", text(&key)]);
        cases.extend([(vec!["--key", text(&key)], false), (vec!["--key", text(&key), "--pack"], true)]);
    }
    for (i, (flags, packs)) in cases.into_iter().enumerate() {
        let volume = dir.path().join(i.to_string());
        let with_flags = |words: &[&str]| ok(&[words, &flags].concat());
        with_flags(&["create", text(&volume)]);
        with_flags(&["sqlite", text(&volume), "db", "CREATE TABLE t AS SELECT printf('%.2000000c', 'x')"]);
        let logged = json(&with_flags(&["info", text(&volume), "--json"]))["space"]["copy"]["allocated"].as_u64();
        assert_eq!(logged.unwrap() < 2_000_000, packs, "{flags:?}");
    }
}

#[cfg(feature = "redb")]
#[test]
fn a_redb_database_is_imported_changed_and_exported() {
    use redb::{ReadableDatabase, ReadableTable};
    const USERS: redb::TableDefinition<u64, &str> = redb::TableDefinition::new("users");
    let add = |database: redb::Database, key, name| {
        let txn = database.begin_write().unwrap();
        txn.open_table(USERS).unwrap().insert(key, name).unwrap();
        txn.commit().unwrap();
    };
    let dir = common::dir();
    let [volume, source, target] = ["volume", "users.redb", "out.redb"].map(|name| dir.path().join(name));
    add(redb::Database::create(&source).unwrap(), 1, "Ada");
    ok(&["create", text(&volume)]);
    ok(&["import", text(&volume), text(&source)]);
    let store = quorate::Store::open(&volume, &quorate::Options::default()).unwrap();
    add(redb::Database::builder().create_with_backend(store.file("users.redb").unwrap()).unwrap(), 2, "Edsger");
    store.close().unwrap();
    ok(&["export", text(&volume), "users.redb", text(&target)]);
    let database = redb::Database::open(target).unwrap();
    let users = database.begin_read().unwrap().open_table(USERS).unwrap();
    assert_eq!([1, 2].map(|key| users.get(key).unwrap().unwrap().value().to_owned()), ["Ada", "Edsger"]);
}

#[test]
fn rows_of_a_write_are_printed_only_after_its_commit() {
    let dir = common::dir();
    let v = text(dir.path());
    ok(&["create", v]);
    let schema = "CREATE TABLE parent(id INTEGER PRIMARY KEY); \
        CREATE TABLE child(id REFERENCES parent DEFERRABLE INITIALLY DEFERRED)";
    ok(&["sqlite", v, "db", schema]);
    // A deferred constraint fails the commit, after all rows were returned.
    let table = [
        ("SELECT 0; INSERT INTO child VALUES (1) RETURNING id", 1, "0\n"),
        ("BEGIN; SELECT 0; INSERT INTO child VALUES (1) RETURNING id; SELECT 2; COMMIT", 1, "0\n"),
        ("BEGIN; INSERT INTO parent VALUES (1) RETURNING id", 1, ""),
        ("INSERT INTO parent VALUES (1) RETURNING id; INSERT INTO child VALUES (2) RETURNING id", 1, "1\n"),
        ("BEGIN; INSERT INTO child VALUES (1) RETURNING id; SELECT 2; COMMIT; SELECT 3", 0, "1\n2\n3\n"),
        ("BEGIN; DELETE FROM child RETURNING id; ROLLBACK", 0, "1\n"),
    ];
    for (sql, code, out) in table {
        let ran = super::run(&["sqlite", v, "db", &format!("PRAGMA foreign_keys = on; {sql}")]);
        assert_eq!((ran.code, &*ran.out), (code, out), "{sql}: {}", ran.err);
    }

    // These rows do not fit into memory. If they cannot be held, the statement is rolled back.
    let many = "INSERT INTO parent VALUES (2), (3), (4) RETURNING printf('%.2000000c', 'x')";
    let failed = ran(command(&["sqlite", v, "db", many]).env("TMPDIR", dir.path().join("missing")).output().unwrap());
    assert!(failed.code == 1 && failed.out.is_empty() && failed.err.contains("TMPDIR"), "{}", failed.err);
    assert!(ok(&["sqlite", v, "db", many]) == format!("{}\n", "x".repeat(2_000_000)).repeat(3));
}
