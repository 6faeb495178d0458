//! A request with several meanings is refused, and one that succeeds has done what it says.

use super::{fails, ok, text};
use crate::common;
use quorate::{Options, Store, Table};
use std::fs;

#[test]
fn a_snapshot_that_is_named_like_an_lsn_or_a_time_needs_a_prefix() {
    const NOTES: Table<&str, &str> = Table::new("notes");
    let dir = common::dir();
    let db = text(dir.path());
    ok(&["create", db, "--window", "1h"]);
    let store = Store::open(db, &Options::default()).unwrap();
    store.insert(NOTES, "state", "early").unwrap().wait().unwrap();
    let lsn = store.volume().view().lsn().to_string();
    store.insert(NOTES, "state", "named").unwrap().wait().unwrap();
    for name in [&*lsn, "2026-11-26"] {
        store.volume().snapshot(name).unwrap();
    }
    store.insert(NOTES, "state", "late").unwrap().wait().unwrap();
    store.close().unwrap();
    for name in [&*lsn, "2026-11-26"] {
        let snapshot = format!("snapshot:{name}");
        for command in [&["backtrack", db, "--to"][..], &["fork", db, "trial", "--at"], &["ls", db, "--at"]] {
            fails(&[command, &[name]].concat(), 2, &["is ambiguous", &snapshot]);
        }
        assert_eq!(ok(&["get", db, "notes", "state", "--at", &snapshot]).trim(), "named");
    }
    assert_eq!(ok(&["get", db, "notes", "state", "--at", &format!("lsn:{lsn}")]).trim(), "early");
    assert_eq!(ok(&["get", db, "notes", "state"]).trim(), "late");
}

#[test]
fn a_database_is_not_imported_without_its_journal() {
    let dir = common::dir();
    let [db, file] = ["db", "app.db"].map(|name| format!("{}/{name}", text(dir.path())));
    ok(&["create", &db]);
    fs::write(&file, b"SQLite format 3\0").unwrap();
    for journal in ["-wal", "-journal"].map(|end| format!("{file}{end}")) {
        fs::write(&journal, b"changes").unwrap();
        fails(&["import", &db, &file], 1, &[&journal, "--import"]);
        let mut piped = super::command(&["import", &db, "-", "--name", "app.db"]);
        assert_eq!(piped.stdin(fs::File::open(&file).unwrap()).output().unwrap().status.code(), Some(1));
        fs::write(&journal, [0; 28]).unwrap();
    }
    assert_eq!(ok(&["ls", &db]), "");
    ok(&["import", &db, &file]);
}

#[test]
#[cfg(feature = "sqlite")]
fn the_names_of_databases_mean_what_they_seem_to() {
    let dir = common::dir();
    let [db, copy] = ["db", "copy.db"].map(|name| format!("{}/{name}", text(dir.path())));
    ok(&["create", &db]);
    ok(&["sqlite", &db, "./app.db", "CREATE TABLE t AS SELECT 7"]);
    assert_eq!(ok(&["sqlite", &db, "app.db", "ATTACH './app.db' AS same; SELECT * FROM same.t"]), "7\n");
    for sql in [format!("VACUUM INTO '{copy}'"), format!("ATTACH '{copy}' AS c"), "VACUUM INTO '../copy.db'".into()] {
        fails(&["sqlite", &db, "app.db", &sql], 1, &["inside the volume", "vfs=unix"]);
    }
    fails(&["sqlite", &db, &copy, "SELECT 1"], 1, &["inside the volume"]);
    assert_eq!(ok(&["ls", &db]).lines().count(), 1);
    ok(&["sqlite", &db, "app.db", &format!("VACUUM INTO 'file:{copy}?vfs=unix'")]);
    assert_eq!(super::secrets::mode(&copy), 0o600);
    ok(&["sqlite", &db, "./app.db", "--export", &copy]);
    // A stored file with such a name stays within reach.
    ok(&["import", &db, &copy, "--name", "/data/old.db"]);
    assert_eq!(ok(&["sqlite", &db, "/data/old.db", "SELECT * FROM t"]), "7\n");
}

#[test]
#[cfg(feature = "sqlite")]
fn text_that_is_not_utf_8_keeps_its_bytes() {
    let dir = common::dir();
    let db = text(dir.path());
    ok(&["create", db]);
    let sql = "CREATE TABLE t(a); INSERT INTO t VALUES (CAST(x'5a6feb' AS TEXT)) RETURNING a; SELECT a, 1 FROM t";
    assert_eq!(super::command(&["sqlite", db, "app.db", sql]).output().unwrap().stdout, b"Zo\xeb\nZo\xeb|1\n");
    assert_eq!(super::json(&ok(&["sqlite", db, "app.db", "SELECT a FROM t", "--json"]))["a"], "x'5a6feb'");
}
