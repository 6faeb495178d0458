//! SQLite itself on the VFS.

use super::*;
use crate::config::options::Options;
use crate::store::raw::transaction::{VersionedFile, commit};
use proptest::prelude::*;
use rusqlite::{Connection, ErrorCode, OpenFlags};
use std::time::Duration;

fn store_with(options: Options) -> (tempfile::TempDir, Store) {
    let dir = tempfile::tempdir_in(env!("CARGO_MANIFEST_DIR")).unwrap();
    let store = Store::create(dir.path(), &options).unwrap();
    (dir, store)
}

fn store() -> (tempfile::TempDir, Store) {
    store_with(Options::default())
}

fn try_open(store: &Store, name: &str) -> rusqlite::Result<Connection> {
    Connection::open_with_flags_and_vfs(name, OpenFlags::default(), register(store).unwrap())
}

/// A new connection that has run `sql`.
fn open(store: &Store, sql: &str) -> Connection {
    let db = try_open(store, "db").unwrap();
    db.execute_batch(sql).unwrap();
    db
}

fn number(db: &Connection, sql: &str) -> i64 {
    db.query_row(sql, [], |row| row.get(0)).unwrap()
}

/// A statement that adds rows of 2,000 bytes to the table `t`.
fn fill(rows: u32) -> String {
    let numbers = format!("WITH n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < {rows})");
    format!("{numbers} INSERT INTO t SELECT 0, printf('%.2000c', 'x') FROM n;")
}

/// The database is sound, and the store has lost no page.
fn check(store: &Store) {
    assert_eq!(number(&open(store, ""), "SELECT integrity_check = 'ok' FROM pragma_integrity_check"), 1);
    store.wait_freed().unwrap();
    store.read().unwrap().verify().unwrap();
}

#[test]
fn readers_and_the_writer_do_not_block_each_other() {
    let (_dir, store) = store();
    let writer = open(&store, "CREATE TABLE t(n, x); INSERT INTO t VALUES (1, 1)");
    let reader = open(&store, "PRAGMA busy_timeout = 0; BEGIN; SELECT 1 FROM sqlite_schema WHERE 0");
    writer.execute_batch("UPDATE t SET n = 2").unwrap();
    assert_eq!(number(&reader, "SELECT n FROM t"), 1);
    let stale = reader.execute_batch("UPDATE t SET n = n + 10").unwrap_err();
    assert_eq!(stale.sqlite_error_code(), Some(ErrorCode::DatabaseBusy));
    reader.execute_batch("ROLLBACK").unwrap();
    writer.execute_batch("BEGIN EXCLUSIVE; UPDATE t SET n = 3").unwrap();
    assert_eq!(number(&reader, "SELECT n FROM t"), 2);
    assert_eq!(reader.execute_batch("BEGIN IMMEDIATE").unwrap_err().sqlite_error_code(), Some(ErrorCode::DatabaseBusy));
    drop(writer);
    assert_eq!(number(&reader, "UPDATE t SET n = n + 10 RETURNING n"), 12);
    assert_eq!(store.volume().health().views, 0, "an idle connection pins nothing");
}

#[test]
fn writers_with_busy_handlers_lose_no_update() {
    let (_dir, store) = store();
    let db = open(&store, "CREATE TABLE t(n); INSERT INTO t VALUES (0)");
    let count = || drop(open(&store, &"PRAGMA busy_timeout = 120000; UPDATE t SET n = n + 1;".repeat(40)));
    std::thread::scope(|scope| (0..4).for_each(|_| drop(scope.spawn(count))));
    assert_eq!(number(&db, "SELECT n FROM t"), 160);
}

#[test]
fn commits_are_durable_with_any_pragmas() {
    let (_dir, store) = store();
    let reader = open(&store, "CREATE TABLE t(n); INSERT INTO t VALUES (0)");
    let mut count = 0;
    for locking in ["normal", "exclusive"] {
        for journal in ["WAL", "w", "off", "memory", "persist", "truncate"] {
            let db = open(&store, &format!("PRAGMA synchronous = off; PRAGMA locking_mode = {locking}"));
            db.pragma_update(None, "journal_mode", journal).unwrap();
            for _ in 0..3 {
                db.execute_batch("UPDATE t SET n = n + 1").unwrap();
                count += 1;
                // Readers see durable states only.
                assert_eq!(number(&reader, "SELECT n FROM t"), count, "{locking} {journal}");
            }
        }
    }
    assert_eq!(store.read().unwrap().files().unwrap().len(), 1);
}

#[test]
fn a_write_without_locks_is_refused() {
    let (_dir, store) = store();
    open(&store, "CREATE TABLE t(n); INSERT INTO t VALUES (0)");
    let db = try_open(&store, "file:db?nolock=1").unwrap();
    let refused = db.execute_batch("DELETE FROM t").unwrap_err();
    assert_eq!(refused.sqlite_error_code(), Some(ErrorCode::ReadOnly));
    assert_eq!(number(&open(&store, ""), "SELECT count(*) FROM t"), 1);
}

#[test]
fn large_transactions_savepoints_and_vacuum() {
    let (_dir, store) = store();
    let db = open(&store, &format!("PRAGMA cache_size = 10; CREATE TABLE t(n, x); {}", fill(500)));
    let (other, sum) = (open(&store, ""), "SELECT sum(n) + count(*) FROM t");
    db.execute_batch(&format!("BEGIN; UPDATE t SET n = 5; {} ROLLBACK", fill(200))).unwrap();
    db.execute_batch(&format!("BEGIN; UPDATE t SET n = 2; SAVEPOINT s; DELETE FROM t; {}", fill(700))).unwrap();
    assert_eq!((number(&db, sum), number(&other, sum)), (700, 500));
    db.execute_batch("ROLLBACK TO s; COMMIT").unwrap();
    assert_eq!(number(&other, sum), 1500);
    db.execute_batch("DELETE FROM t WHERE rowid > 100; PRAGMA page_size = 8192; VACUUM; VACUUM INTO 'copy'").unwrap();
    assert_eq!(store.read().unwrap().file("db").unwrap().len() as i64, number(&db, "PRAGMA page_count") * 8192);
    db.execute_batch("ATTACH 'copy' AS c; BEGIN; UPDATE c.t SET n = 3; UPDATE main.t SET n = 4; COMMIT").unwrap();
    assert_eq!((number(&try_open(&store, "copy").unwrap(), sum), number(&other, sum)), (400, 500));
    check(&store);
}

#[test]
fn a_database_in_wal_mode_comes_in_by_the_backup_api_or_as_a_file() {
    let (dir, store) = store();
    let plain = Connection::open(dir.path().join("plain")).unwrap();
    plain.execute_batch("PRAGMA journal_mode = wal; CREATE TABLE t(n); INSERT INTO t VALUES (7)").unwrap();
    let mut db = open(&store, "");
    rusqlite::backup::Backup::new(&plain, &mut db).unwrap().run_to_completion(1, Duration::ZERO, None).unwrap();
    assert_eq!(number(&db, "UPDATE t SET n = n + 1 RETURNING n"), 8);
    let import = |name| drop(store.replace_file(name, std::fs::File::open(dir.path().join(name)).unwrap()).unwrap());
    ["plain", "plain-wal"].into_iter().for_each(import);
    assert!(try_open(&store, "plain").is_err() && matches!(last_error(), Some(SqliteError::Journal(_))));
    drop(plain);
    import("plain");
    store.update(|txn| txn.remove_file("plain-wal")).unwrap().1.wait().unwrap();
    assert_eq!(number(&try_open(&store, "plain").unwrap(), "SELECT n FROM t"), 7);
}

#[test]
fn wal_for_all_attached_databases_leaves_a_stored_one_usable() {
    let (dir, store) = store();
    let reader = open(&store, "CREATE TABLE t(n UNIQUE); INSERT INTO t VALUES (0)");
    let mut count = 0;
    for locking in ["normal", "exclusive"] {
        let db = Connection::open(dir.path().join(locking)).unwrap();
        db.execute_batch(&format!("ATTACH 'file:db?vfs={}' AS q", register(&store).unwrap())).unwrap();
        db.execute_batch(&format!("PRAGMA locking_mode = {locking}")).unwrap();
        for journal in ["wal", "wal", "delete", "wal"] {
            db.execute_batch(&format!("PRAGMA journal_mode = {journal}; UPDATE q.t SET n = n + 1")).unwrap();
            count += 1;
            db.execute_batch("BEGIN; DELETE FROM q.t; ROLLBACK; VACUUM q").unwrap();
            assert!(db.execute_batch("INSERT INTO q.t VALUES (-1), (-1)").is_err());
            assert_eq!([&db, &reader].map(|db| number(db, "SELECT sum(n) FROM t")), [count; 2], "{locking} {journal}");
        }
        assert_eq!(number(&db, "SELECT journal_mode = 'wal' FROM pragma_journal_mode('main')"), 1);
    }
    let mut versions = [0; 2];
    store.read().unwrap().file("db").unwrap().read_at(18, &mut versions).unwrap();
    assert_eq!(versions, [1, 1], "a copy of the file needs no WAL");
    check(&store);
}

#[test]
fn wal_for_all_attached_databases_gives_a_warning() {
    let program = std::env::current_exe().unwrap();
    let mut test =
        crate::own_process::test_command(&program, &wal_for_all_attached_databases_leaves_a_stored_one_usable);
    let stderr = String::from_utf8(test.env("QUORATE_LOG", "1").output().unwrap().stderr).unwrap();
    assert!(stderr.contains("SQLite commits it separately"), "{stderr}");
}

#[test]
fn a_backup_of_a_database_in_wal_mode_leaves_an_exclusive_connection_usable() {
    let (dir, store) = store();
    let plain = Connection::open(dir.path().join("plain")).unwrap();
    plain.execute_batch("PRAGMA journal_mode = wal; CREATE TABLE t(n); INSERT INTO t VALUES (7)").unwrap();
    let mut db = open(&store, "PRAGMA locking_mode = exclusive");
    rusqlite::backup::Backup::new(&plain, &mut db).unwrap().run_to_completion(1, Duration::ZERO, None).unwrap();
    assert_eq!(number(&db, "UPDATE t SET n = n + 1 RETURNING n"), 8);
}

#[test]
fn a_rewind_ends_connections() {
    let (_dir, store) = store();
    let idle = open(&store, "CREATE TABLE t(n); INSERT INTO t VALUES (1)");
    store.volume().snapshot("one").unwrap();
    let writing = open(&store, "UPDATE t SET n = 2; BEGIN; UPDATE t SET n = 3");
    store.volume().backtrack("one").unwrap();
    for (db, sql) in [(&writing, "COMMIT"), (&idle, "UPDATE t SET n = 4")] {
        assert!(db.execute_batch(sql).is_err() && matches!(last_error(), Some(SqliteError::Rewound)), "{sql}");
    }
    assert_eq!(number(&open(&store, "UPDATE t SET n = n + 10"), "SELECT n FROM t"), 11);
}

#[test]
fn a_file_that_is_replaced_under_a_transaction_stays_as_it_is() {
    let (_dir, store) = store();
    let db = open(&store, "CREATE TABLE t(n); BEGIN; INSERT INTO t VALUES (1)");
    store.replace_file("db", &b"other"[..]).unwrap().1.wait().unwrap();
    assert!(db.execute_batch("COMMIT").is_err());
    assert_eq!(std::io::read_to_string(store.file("db").unwrap()).unwrap(), "other");
}

/// A database whose table `t` has one number. All of them have the same header.
fn image(store: &Store, n: u8) -> Vec<u8> {
    let name = format!("image-{n}");
    try_open(store, &name).unwrap().execute_batch(&format!("CREATE TABLE t(n); INSERT INTO t VALUES ({n})")).unwrap();
    let mut bytes = Vec::new();
    std::io::Read::read_to_end(&mut store.file(&name).unwrap(), &mut bytes).unwrap();
    bytes
}

#[test]
fn a_file_that_is_replaced_under_an_exclusive_lock_takes_no_commit() {
    let (_dir, store) = store();
    let [two, seven] = [2, 7].map(|n| image(&store, n));
    let replace = |bytes: &[u8]| assert!(store.replace_file("db", bytes).unwrap().1.wait().is_ok());
    for (before, after) in [
        ("UPDATE t SET n = 3", "UPDATE t SET n = n + 1"),
        ("UPDATE t SET n = 3", "DELETE FROM t WHERE n = 7"),
        ("UPDATE t SET n = 3; BEGIN; UPDATE t SET n = 4", "COMMIT"),
        ("SELECT 1 FROM t WHERE 0", "UPDATE t SET n = n + 1"),
        ("SELECT 1 FROM t WHERE 0", "DELETE FROM t WHERE n = 7"),
    ] {
        replace(&two);
        let db = open(&store, &format!("PRAGMA locking_mode = exclusive; {before}"));
        replace(&seven);
        for sql in [after, "INSERT INTO t VALUES (9)"] {
            assert!(db.execute_batch(sql).is_err(), "{before}; {sql}");
        }
        assert!(matches!(last_error(), Some(SqliteError::Replaced)), "{before}; {after}");
        drop(db);
        assert_eq!(number(&open(&store, ""), "SELECT sum(n) FROM t"), 7, "{before}; {after}");
    }
}

#[test]
fn other_work_in_the_store_does_not_end_an_exclusive_lock() {
    let (_dir, store) = store();
    let db = open(&store, "PRAGMA locking_mode = exclusive; PRAGMA cache_size = 10; CREATE TABLE t(n, x)");
    let taken_back = format!("BEGIN; {} ROLLBACK", fill(200));
    for sql in [&fill(300), "UPDATE t SET n = 1", &taken_back, "DELETE FROM t WHERE n = 2", "VACUUM", &fill(1)] {
        store.replace_file("other", &vec![1; 1 << 20][..]).unwrap().1.wait().unwrap();
        // Relocating pages does not change the file.
        store.volume().compact(Duration::from_millis(200));
        db.execute_batch(sql).unwrap();
    }
    assert_eq!(number(&db, "SELECT sum(n) + count(*) FROM t"), 601);
}

#[test]
fn a_file_that_is_replaced_between_transactions_is_read_again() {
    let (_dir, store) = store();
    let db = open(&store, "");
    for n in [2, 7, 5] {
        store.replace_file("db", &image(&store, n)[..]).unwrap().1.wait().unwrap();
        assert_eq!(number(&db, "SELECT n FROM t"), i64::from(n));
    }
}

#[test]
fn the_journal_mode_persist_becomes_truncate() {
    let (_dir, store) = store();
    for name in ["persist", "P", "'Pers'"] {
        let db = open(&store, "PRAGMA journal_mode = off");
        let mode: String = db.query_row(&format!("PRAGMA journal_mode = {name}"), [], |row| row.get(0)).unwrap();
        assert_eq!(mode, "truncate");
    }
}

#[test]
fn a_full_volume_refuses_the_whole_transaction() {
    let (_dir, store) = store_with(Options::default().pack(false).max_bytes(128 << 20));
    let db = open(&store, "CREATE TABLE t(n, x); INSERT INTO t VALUES (1, 1)");
    let large = "INSERT INTO t VALUES (2, printf('%.1000000c', 'x'));".repeat(200);
    let full = db.execute_batch(&format!("BEGIN; {large} COMMIT")).unwrap_err();
    assert_eq!(full.sqlite_error_code(), Some(ErrorCode::DiskFull));
    assert_eq!(number(&db, "SELECT count(*) FROM t"), 1);
    check(&store);
}

#[test]
fn a_commit_to_several_databases_that_fails_leaves_each_as_it_was() {
    let (_dir, store) = store();
    let uri = |name, store| format!("file:{name}?vfs={}", register(store).unwrap());
    let failing = uri("failing", &store);
    for (locking, first) in [("normal", uri("db", &store)), ("exclusive", uri("other", &store))] {
        let db = Connection::open(&first).unwrap();
        db.execute_batch(&format!("PRAGMA main.locking_mode = {locking}; CREATE TABLE t(n, x); {}", fill(3))).unwrap();
        let second = uri("second", &store);
        db.execute_batch(&format!("ATTACH '{second}' AS s; ATTACH '{failing}' AS f; CREATE TABLE f.t(n)")).unwrap();
        db.execute_batch("CREATE TABLE IF NOT EXISTS s.t AS SELECT 0 AS n").unwrap();
        let changes = "UPDATE s.t SET n = 1; INSERT INTO f.t VALUES (1); UPDATE main.t SET n = 1";
        db.execute_batch(&format!("BEGIN; {changes}; {}", fill(50))).unwrap();
        // The last database fails.
        store.replace_file("failing", &b""[..]).unwrap().1.wait().unwrap();
        assert!(db.execute_batch("COMMIT").is_err());
        let state = "SELECT count(*) + sum(n) FROM main.t";
        assert_eq!(number(&Connection::open(&first).unwrap(), state), 3, "{first}");
        assert_eq!(number(&Connection::open(&second).unwrap(), state), 1, "{first}");
        db.execute_batch("DETACH f").unwrap();
        assert_eq!(number(&db, state), 3, "{first}");
    }
    check(&store);
}

#[test]
fn a_commit_to_several_databases_is_one_commit_of_the_store() {
    // With the most rows the changes are written ahead.
    for (locking, rows) in [("normal", 5), ("exclusive", 5), ("normal", 300)] {
        let (dir, store) = store();
        store.volume().set_window(Duration::from_secs(3600), 1 << 30).unwrap();
        let db = open(&store, &format!("ATTACH 'second' AS s; PRAGMA locking_mode = {locking}"));
        db.execute_batch("CREATE TABLE t(n, x); CREATE TABLE s.t(n, x)").unwrap();
        let begin = store.volume().view().lsn();
        let both = format!("BEGIN; {} {} COMMIT", fill(rows), fill(rows).replace("INTO t", "INTO s.t"));
        for _ in 0..2 {
            db.execute_batch(&both).unwrap();
        }
        // A kill leaves one of these states.
        let mut lens = std::collections::BTreeSet::new();
        let reader = crate::Volume::open_read_only(dir.path(), &Options::default()).unwrap();
        reader.log(begin, |record| {
            let record = record.unwrap();
            if record.cpl.is_some() && record.lsn < store.volume().view().lsn() {
                let state = crate::ReadTxn::of(store.volume().view_at(record.lsn + record.len).unwrap()).unwrap();
                lens.insert(["db", "second"].map(|name| state.file(name).unwrap().len()));
            }
            std::ops::ControlFlow::Continue(())
        });
        assert!(lens.len() >= 2 && lens.iter().all(|[first, second]| first == second), "{lens:?}");
        assert_eq!(number(&try_open(&store, "second").unwrap(), "SELECT count(*) FROM t"), 2 * i64::from(rows));
        check(&store);
    }
}

#[test]
fn a_commit_that_cannot_be_atomic_is_refused() {
    let ((dir, store), (_other_dir, other)) = (store(), store());
    let stored = |name, store| format!("file:{name}?vfs={}", register(store).unwrap());
    let plain = |name| format!("file:{}?vfs=unix", dir.path().join(name).display());
    for (names, changed) in [
        ([stored("a", &store), stored("b", &other), stored("c", &store)], ["main", "b"]),
        ([plain("d"), stored("e", &store), stored("f", &store)], ["main", "b"]),
        ([plain("g"), stored("h", &store), stored("i", &store)], ["b", "c"]),
        ([plain("j"), stored("k", &store), plain("l")], ["b", "c"]),
    ] {
        let db = Connection::open(&names[0]).unwrap();
        db.execute_batch(&format!("ATTACH '{}' AS b; ATTACH '{}' AS c", names[1], names[2])).unwrap();
        db.execute_batch("PRAGMA main.journal_mode = persist").unwrap();
        for schema in ["main", "b", "c"] {
            db.execute_batch(&format!("CREATE TABLE {schema}.t AS SELECT 1 AS n")).unwrap();
        }
        let [first, second] = changed.map(|schema| format!("UPDATE {schema}.t SET n = n + 10"));
        assert!(db.execute_batch(&format!("BEGIN; {first}; {second}; COMMIT")).is_err() && db.is_autocommit());
        assert!(matches!(last_error(), Some(SqliteError::NotAtomic | SqliteError::MixedCommit(_))), "{names:?}");
        assert!(names.iter().all(|name| number(&Connection::open(name).unwrap(), "SELECT n FROM t") == 1), "{names:?}");
        // One at a time goes, also with a lock on all. So do both where SQLite promises nothing.
        db.execute_batch(&format!("BEGIN IMMEDIATE; {first}; COMMIT; BEGIN IMMEDIATE; {second}; COMMIT")).unwrap();
        db.execute_batch(&format!("PRAGMA b.journal_mode = memory; BEGIN; {first}; {second}; COMMIT")).unwrap();
        assert_eq!(number(&db, "SELECT (SELECT n FROM main.t) + (SELECT n FROM b.t) + (SELECT n FROM c.t)"), 43);
    }
}

#[test]
fn a_stored_main_database_does_not_commit_together_with_an_ordinary_one() {
    let (dir, store) = store();
    let attach = format!("ATTACH 'file:{}?vfs=unix' AS o", dir.path().join("plain").display());
    let db = open(&store, &format!("{attach}; CREATE TABLE t(n); CREATE TABLE o.p AS SELECT 1 AS n"));
    db.execute_batch("BEGIN IMMEDIATE; INSERT INTO t SELECT n FROM p; COMMIT").unwrap();
    assert!(db.execute_batch("BEGIN; UPDATE t SET n = 2; UPDATE p SET n = 2; COMMIT").is_err());
    assert!(matches!(last_error(), Some(SqliteError::MixedCommit(_))) && db.is_autocommit());
    assert_eq!(number(&db, "SELECT t.n + p.n FROM t, p"), 2);
}

#[test]
fn a_uri_cannot_name_another_volume_than_that_of_its_vfs() {
    let ((dir, store), (other_dir, _other)) = (store(), store());
    let named = |dir: &tempfile::TempDir| try_open(&store, &format!("file:db?volume={}", dir.path().display()));
    assert!(named(&other_dir).is_err() && matches!(last_error(), Some(SqliteError::OtherVolume)));
    named(&dir).unwrap();
}

#[test]
fn a_vfs_does_not_keep_its_store_open() {
    let ((dir, store), (_other_dir, other)) = (store(), store());
    let name = register(&store).unwrap();
    assert!(register(&store).unwrap() == name && register(&other).unwrap() != name);
    assert!(Connection::open_with_flags_and_vfs("db", OpenFlags::SQLITE_OPEN_READ_ONLY, name).is_err());
    let db = open(&store, "");
    drop(store);
    db.execute_batch("CREATE TABLE t(n)").unwrap();
    drop(db);
    // Another test's `register` may hold the store for a moment.
    register(&other).unwrap();
    assert_eq!(number(&open(&Store::open(dir.path(), &Options::default()).unwrap(), ""), "SELECT count(*) FROM t"), 0);
}

#[test]
fn a_commit_swaps_blocks_in_while_its_own_pages_exceed_an_mtr() {
    let (_dir, store) = store();
    store.replace_file("file", &vec![1; 2 << 20][..]).unwrap().1.wait().unwrap();
    let mut file = VersionedFile::open(store.clone(), "file").unwrap();
    let mut transaction = file.begin().unwrap();
    transaction.write_at(&file, 5, &vec![2; 1 << 20]).unwrap();
    transaction.write_at(&file, 1 << 20, &vec![3; 9 << 20]).unwrap();
    commit(&file, vec![(transaction, &file)]).unwrap().0.wait().unwrap();
    store.wait_freed().unwrap();
    store.read().unwrap().verify().unwrap();
    let mut read = vec![0; 10 << 20];
    file.begin().unwrap().read_at(0, &mut read).unwrap();
    assert!(read == [vec![1; 5], vec![2; (1 << 20) - 5], vec![3; 9 << 20]].concat());
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(12))]

    #[test]
    fn blocks_that_are_written_ahead_behave_like_a_vector(
        steps in prop::collection::vec((0..12u8, prop_oneof![0..300_000usize, 0..5_000_000usize], 1..150_000usize), 30),
    ) {
        let (_dir, store) = store_with(Options::default().page_size(4096));
        let mut file = VersionedFile::open(store.clone(), "file").unwrap();
        let (mut transaction, mut model) = (file.begin().unwrap(), Vec::new());
        for (byte, (kind, at, len)) in (1..).zip(steps) {
            let mut resize = |len: usize| {
                model.truncate(len);
                model.extend_from_slice(&vec![0; len - model.len()]);
            };
            match kind {
                0 => {
                    commit(&file, vec![(transaction, &file)]).unwrap().0.wait().unwrap();
                    transaction = file.begin().unwrap();
                }
                1 | 2 => {
                    transaction.set_len(at as u64).unwrap();
                    resize(at);
                }
                _ => {
                    resize((transaction.len() as usize).max(at + len));
                    model[at..at + len].fill(byte);
                    transaction.write_at(&file, at as u64, &model[at..at + len]).unwrap();
                    continue;
                }
            }
            let mut read = vec![9; model.len() + 1];
            prop_assert_eq!(transaction.read_at(0, &mut read).unwrap(), model.len());
            prop_assert!(read[..model.len()] == model);
        }
        drop(transaction);
        store.wait_freed().unwrap();
        store.read().unwrap().verify().unwrap();
    }
}

/// A connection of the extension.
fn share(dir: &tempfile::TempDir, linger: bool) -> database_access::DatabaseAccess {
    let connection = extension::connect(&[dir.path().into()], [None; 2], Some(linger)).unwrap();
    database_access::DatabaseAccess::share(connection, "file", true, false).unwrap()
}

#[test]
fn a_sent_transaction_keeps_no_dropped_store_open_and_outlives_it() {
    let (dir, store) = store();
    register(&store).unwrap();
    let mut sender = share(&dir, false);
    for level in [libsqlite3_sys::SQLITE_LOCK_SHARED, libsqlite3_sys::SQLITE_LOCK_RESERVED] {
        assert_eq!(sender.lock(level).unwrap(), libsqlite3_sys::SQLITE_OK);
    }
    sender.write_at(0, &[7; 512]).unwrap();
    drop(store);
    // The thread of the transaction has a handle for a moment in each second.
    let mut opened = None;
    crate::waits::until(|| opened.insert(Store::open(dir.path(), &Options::default())).is_ok());
    let store = opened.unwrap().unwrap();
    register(&store).unwrap();
    sender.end_commit().unwrap();
    assert_eq!(store.read().unwrap().file("file").unwrap().len(), 512);
}

#[test]
fn a_volume_that_lingers_is_closed_for_an_open_or_an_heir_of_the_same_process() {
    let (dir, store) = store();
    store.close().unwrap();
    drop(share(&dir, true));
    Store::open(dir.path(), &Options::default()).unwrap().close().unwrap();
    drop(share(&dir, false));

    drop(share(&dir, true));
    let heir = Store::join(dir.path(), &Options::default().heir(0)).unwrap();
    assert!(!matches!(heir.member().writer(), Err(crate::error::NotHere::Elsewhere { .. })));
    heir.wait_writer(Duration::from_secs(60)).unwrap();
}

#[test]
fn a_uri_that_seems_to_choose_a_state_opens_nothing_even_from_the_shared_cache() {
    let (_dir, store) = store();
    let _first = try_open(&store, "file:db?cache=shared&_busy_timeout=5").unwrap();
    for query in ["branch=trial", "cache=shared&branch=trial", "cache=shared&fork="] {
        assert!(try_open(&store, &format!("file:db?{query}")).is_err(), "{query}");
        assert!(matches!(last_error(), Some(SqliteError::Parameter { .. })), "{query}");
    }
    let (other, _other_store) = self::store();
    assert!(try_open(&store, &format!("file:db?cache=shared&volume={}", other.path().display())).is_err());
    assert!(matches!(last_error(), Some(SqliteError::OtherVolume)));
}

#[test]
fn the_shared_cache_keeps_settled_connections_apart() {
    let (_dir, store) = store();
    let writer = try_open(&store, "file:db?cache=shared").unwrap();
    writer.execute_batch("CREATE TABLE t AS SELECT 1; BEGIN; INSERT INTO t VALUES (2)").unwrap();
    // In the writer's cache the table would be locked.
    let settled = try_open(&store, "file:db?cache=shared&settled=1").unwrap();
    assert_eq!(settled.query_row("SELECT count(*) FROM t", [], |row| row.get::<_, i64>(0)).unwrap(), 1);
}

/// The contents of the temporary files that SQLite has open in this process.
#[cfg(all(feature = "encrypt", target_os = "linux"))]
fn open_temporary_files() -> Vec<Vec<u8>> {
    let descriptors = std::fs::read_dir("/proc/self/fd").unwrap().map(|entry| entry.unwrap().path());
    let is_deleted = |name: &str| name.ends_with(" (deleted)") && !name.starts_with("/memfd:");
    let is_temporary =
        |path: &std::path::PathBuf| path.read_link().is_ok_and(|name| is_deleted(&name.to_string_lossy()));
    descriptors.filter(is_temporary).map(|path| std::fs::read(path).unwrap()).collect()
}

#[test]
#[cfg(all(feature = "encrypt", target_os = "linux"))]
#[ignore = "slow: .ci/tests runs it"]
fn temporary_files_are_encrypted_once_a_volume_is() {
    if !crate::own_process::in_own_process(temporary_files_are_encrypted_once_a_volume_is) {
        return;
    }
    let has_row = |file: &Vec<u8>| file.windows(40).any(|bytes| bytes == [b'x'; 40]);
    let small_caches = "PRAGMA cache_size = 10; PRAGMA temp_store = FILE; PRAGMA temp.cache_size = 10;";
    let (_plain_dir, plain) = store();
    let early = open(&plain, &format!("{small_caches} CREATE TEMP TABLE t(n, x); {}", fill(100)));
    assert!(open_temporary_files().iter().any(has_row), "the test cannot see temporary files");
    let early_in_memory = Connection::open_in_memory().unwrap();
    early_in_memory.execute_batch(&format!("{small_caches} CREATE TEMP TABLE t(n, x); {}", fill(100))).unwrap();

    let (_dir, store) = store_with(Options::default().keys(crate::Keys::secret(crate::Secret::new(&[1; 32]))));
    let stored = open(&store, &format!("{small_caches} CREATE TABLE t(n, x); {}", fill(700)));
    let attach = format!("ATTACH 'file:db?vfs={}' AS secret;", register(&store).unwrap());
    let in_memory = Connection::open_in_memory().unwrap();
    in_memory.execute_batch(&format!("{small_caches} {attach}")).unwrap();
    let early = [early, early_in_memory];
    for db in &early {
        db.execute_batch(&format!("{attach} INSERT INTO temp.t SELECT * FROM secret.t")).unwrap();
        assert_eq!(number(db, "SELECT count(*) FROM temp.t WHERE length(x) = 2000"), 800);
    }
    assert!(!open_temporary_files().iter().any(has_row));
    drop(early);

    stored.execute_batch("VACUUM").unwrap();
    for db in [stored, in_memory] {
        // A temporary database, a statement journal and a sort are open at once.
        db.execute_batch("CREATE TEMP TABLE copy AS SELECT * FROM t; BEGIN; UPDATE t SET n = 1; SAVEPOINT s").unwrap();
        db.execute_batch("UPDATE t SET n = 2").unwrap();
        let mut sort = db.prepare("SELECT x FROM copy ORDER BY x || rowid").unwrap();
        let mut rows = sort.query([]).unwrap();
        assert!(rows.next().unwrap().is_some());
        let files = open_temporary_files();
        assert!(files.iter().filter(|file| file.len() > 1 << 20).count() >= 3 && !files.iter().any(has_row));
        assert_eq!(
            rows.mapped(|row| row.get::<_, String>(0)).filter(|x| x.as_ref().unwrap().len() == 2000).count(),
            699
        );
        db.execute_batch("ROLLBACK TO s; COMMIT; DROP TABLE copy").unwrap();
        assert_eq!(number(&db, "SELECT sum(n) FROM t"), 700);
        db.execute_batch("UPDATE t SET n = 0").unwrap();
    }
}

#[test]
#[cfg(feature = "encrypt")]
fn an_encrypted_volume_is_refused_beside_a_temporary_file_from_before_the_vfs() {
    if !crate::own_process::in_own_process(an_encrypted_volume_is_refused_beside_a_temporary_file_from_before_the_vfs) {
        return;
    }
    let early = Connection::open_in_memory().unwrap();
    let settings = "PRAGMA temp_store = FILE; PRAGMA temp.cache_size = 10;";
    early.execute_batch(&format!("{settings} CREATE TEMP TABLE t(n, x); {}", fill(100))).unwrap();
    let (_plain_dir, plain) = store();
    try_open(&plain, "db").unwrap();

    let (_dir, store) = store_with(Options::default().keys(crate::Keys::secret(crate::Secret::new(&[1; 32]))));
    early.execute_batch(&format!("ATTACH 'file:db?vfs={}' AS secret", register(&store).unwrap())).unwrap_err();
    assert!(matches!(last_error(), Some(SqliteError::PlainTemporaryFile)));
    drop(early);
    try_open(&store, "db").unwrap();
}
