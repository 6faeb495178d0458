//! Calls from the destructor of a thread-local, which runs after those of the library's own.

use super::{assert_rows, assert_stored, insert};
use crate::common::{dir, in_own_process};
use quorate::{Options, Store};
use std::cell::Cell;

struct AtExit(Cell<Option<Box<dyn FnOnce()>>>);

impl Drop for AtExit {
    fn drop(&mut self) {
        self.0.take().into_iter().for_each(|last| last());
    }
}

/// Runs `first` in a new thread, and the closure that it returns while that thread exits. A panic there aborts.
fn in_exiting_thread<F: FnOnce() + 'static>(first: impl FnOnce() -> F + Send + 'static) {
    thread_local!(static AT_EXIT: AtExit = const { AtExit(Cell::new(None)) });
    // Thread-locals are dropped in the reverse order of their first use.
    std::thread::spawn(|| AT_EXIT.with(|at_exit| at_exit.0.set(Some(Box::new(first()))))).join().unwrap();
}

#[test]
fn an_exiting_thread_writes_reads_and_closes() {
    if !in_own_process(an_exiting_thread_writes_reads_and_closes) {
        return;
    }
    let temp = dir();
    let at = temp.path().join("db");
    let round = move |key: u64| {
        let store = Store::open_or_create(&at, &Options::default()).unwrap();
        insert(&store, key..key + 1).unwrap();
        store.volume().empty_cache();
        assert_rows(&store.read().unwrap(), 0..key + 1);
        store.close().unwrap();
    };
    in_exiting_thread(move || {
        round(0);
        move || round(1)
    });
    assert_stored(&temp.path().join("db"), 0..2);
}

#[cfg(feature = "sqlite")]
#[test]
fn an_exiting_thread_commits_to_attached_databases_and_asks_for_the_last_error() {
    use rusqlite::{Connection, OpenFlags};
    if !in_own_process(an_exiting_thread_commits_to_attached_databases_and_asks_for_the_last_error) {
        return;
    }
    let store = Store::temporary().unwrap();
    let vfs = quorate::sqlite::register(&store).unwrap();
    let connect = move || {
        let db = Connection::open_with_flags_and_vfs("main.db", OpenFlags::default(), vfs).unwrap();
        db.execute_batch("ATTACH 'other.db' AS other").unwrap();
        db
    };
    let commit = |db: &Connection| {
        db.execute_batch("BEGIN; INSERT INTO a VALUES (1); INSERT INTO b VALUES (1); COMMIT").unwrap();
        assert!(quorate::sqlite::last_error().is_none());
    };
    in_exiting_thread(move || {
        let db = connect();
        db.execute_batch("CREATE TABLE a(x); CREATE TABLE other.b(x)").unwrap();
        commit(&db);
        move || commit(&db)
    });
    let rows = connect().query_row("SELECT (SELECT sum(x) FROM a) + (SELECT sum(x) FROM b)", [], |row| row.get(0));
    assert_eq!(rows, Ok(4i64));
}
