//! SQLite on members.

use super::{MOST, heir};
use crate::common::{self, until};
use quorate::{Options, Store, Via};
use rusqlite::{Connection, ErrorCode, OpenFlags};

#[test]
fn a_connection_reads_whole_transactions_and_writes_once_its_member_does() {
    let dir = common::dir();
    let open = |vfs: &str| Connection::open_with_flags_and_vfs("db", OpenFlags::default(), vfs).unwrap();
    let ask = |db: &Connection| db.query_row("SELECT min(n), max(n) FROM t", [], |r| <(i64, i64)>::try_from(r));
    let store = Store::create(dir.path(), &Options::default()).unwrap();
    let members = [0, 1].map(|tier| Store::join(dir.path(), &heir(tier)).unwrap());
    until(|| members.iter().all(|member| member.member().health().via == Via::Board));
    let [first, second] = members.each_ref().map(|member| open(quorate::sqlite::register_member(member).unwrap()));
    let writer = open(quorate::sqlite::register(&store).unwrap());
    writer
        .execute_batch("CREATE TABLE t(x, n); INSERT INTO t VALUES (zeroblob(40000), 0), (zeroblob(40000), 0)")
        .unwrap();
    store.volume().snapshot("first").unwrap();
    members[0].read_fresh(MOST).unwrap();
    let count = "UPDATE t SET n = n + 1;";
    let client = std::thread::spawn(move || {
        writer.execute_batch(&format!("PRAGMA locking_mode = exclusive; {}", count.repeat(50)))
    });
    until(|| ask(&first).inspect(|(low, high)| assert_eq!(low, high)).unwrap().0 == 50);
    client.join().unwrap().unwrap();
    assert_eq!(first.execute_batch(count).unwrap_err().sqlite_error_code(), Some(ErrorCode::ReadOnly));

    store.volume().hand_over(MOST).unwrap();
    first.execute_batch(count).unwrap();
    until(|| ask(&second).unwrap() == (51, 51));
    members[0].member().writer().unwrap().backtrack("first").unwrap();
    until(|| ask(&second).is_err());
    assert!(matches!(quorate::sqlite::last_error(), Some(quorate::sqlite::SqliteError::Rewound)));
}

#[cfg(feature = "encrypt")]
#[test]
fn connections_of_a_member_that_is_locked_out_fail_with_the_cause() {
    let (dir, key) = (common::dir(), |byte| quorate::Keys::secret(quorate::Secret::new(&[byte; 32])));
    let open = |vfs: &str| Connection::open_with_flags_and_vfs("db", OpenFlags::default(), vfs).unwrap();
    let ask = |db: &Connection| db.query_row("SELECT n FROM t", [], |row| row.get::<_, i64>(0));
    let store = Store::create(dir.path(), &Options::default().keys(key(1))).unwrap();
    let writer = open(quorate::sqlite::register(&store).unwrap());
    writer.execute_batch("CREATE TABLE t AS SELECT 1 AS n").unwrap();
    let member = Store::join(dir.path(), &Options::default().keys(key(1))).unwrap();
    member.read_fresh(MOST).unwrap();
    let reader = open(quorate::sqlite::register_member(&member).unwrap());
    assert_eq!(ask(&reader).unwrap(), 1);
    store.volume().rekey(key(2)).unwrap();
    writer.execute_batch("UPDATE t SET n = 2").unwrap();
    until(|| member.read().is_err());
    assert!(ask(&reader).is_err());
    assert!(quorate::sqlite::last_error().unwrap().to_string().contains("does not open the volume"));
}
