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
    ok(&["import", v, text(&source), &format!("{}-wal", text(&source))]);
    fails(&["sqlite", v, "source", "--export", text(&dir.path().join("half"))], 1, &["\"source-wal\" may hold"]);
}
