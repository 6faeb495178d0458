//! Commits that change no byte. The writer acknowledges them without a write, and a writer that was taken over does not.

use crate::common::{self, PATIENCE, block_on, until};
use quorate::{Options, PageCommit, PageId, Store, StoreError, Table, Volume, WriteError};
use std::error::Error;
use std::path::Path;
use std::time::Duration;

const ROLES: Table<&str, &str> = Table::new("roles");

type Answer = Result<(), Box<dyn Error>>;
type Call = fn(&Store) -> Answer;

/// Without a filler an idle writer makes no fence check of its own.
fn quiet() -> Options {
    Options::default().idle_after(Duration::MAX)
}

fn filled(at: &Path) -> Store {
    let store = Store::create(at, &quiet()).unwrap();
    store.insert(ROLES, "bob", "guest").unwrap().wait().unwrap();
    store.replace_file("file", &b"same"[..]).unwrap().1.wait().unwrap();
    store
}

fn yes(answer: bool) -> Answer {
    if answer { Ok(()) } else { Err("no".into()) }
}

fn polled(commit: &PageCommit) -> Result<(), WriteError> {
    let mut is_durable = Ok(false);
    until(|| {
        is_durable = commit.wait_for(Duration::ZERO);
        !matches!(is_durable, Ok(false))
    });
    is_durable.map(drop)
}

const COMMITS: [(&str, Call); 12] = [
    ("an empty MTR", |s| Ok(s.volume().begin().commit()?.wait()?)),
    ("an MTR that only expects", |s| {
        let mut mtr = s.volume().begin();
        mtr.expect(&s.volume().read(PageId::ROOT)?);
        Ok(mtr.commit()?.wait()?)
    }),
    ("a sync", |s| Ok(s.volume().sync().wait()?)),
    ("a sync that is awaited", |s| Ok(block_on(s.volume().sync())?)),
    ("a sync that is polled", |s| Ok(polled(&s.volume().sync())?)),
    ("a take of an absent key", |s| Ok(s.update(|txn| txn.table(ROLES)?.take("ada"))?.1.wait()?)),
    ("an update that reads", |s| Ok(s.update(|txn| txn.table(ROLES)?.contains("ada"))?.1.wait()?)),
    ("an empty transaction", |s| Ok(s.write()?.commit()?.wait()?)),
    ("a write of equal bytes", |s| Ok(s.file("file")?.write_at(0, b"same")?.wait()?)),
    ("the same length", |s| Ok(s.file("file")?.set_len(4)?.wait()?)),
    ("a file's sync", |s| Ok(s.file("file")?.sync()?)),
    ("a removal of an absent file", |s| Ok(s.update(|txn| txn.remove_file("absent"))?.1.wait()?)),
];

/// These read nothing, so they are written although they change nothing.
const BLIND: [(&str, Call); 2] = [
    ("a removal of an absent key", |s| Ok(s.remove(ROLES, "ada")?.wait()?)),
    ("an insert of the old value", |s| Ok(s.insert(ROLES, "bob", "guest")?.wait()?)),
];

const OTHERS: [(&str, Call); 6] = [
    ("a wait for repair", |s| yes(s.volume().wait_repaired(PATIENCE))),
    ("a compaction", |s| yes(s.volume().compact(PATIENCE))),
    ("the same window", |s| Ok(s.volume().set_window(Duration::ZERO, 0)?)),
    ("the end of a drill", |s| Ok(s.volume().drill(&[], Duration::ZERO)?)),
    ("health", |s| yes(s.volume().health().ended.is_none())),
    ("a close", |s| Ok(s.clone().close()?)),
];

/// Each call is the first one of a writer that does not know yet that it was taken over.
fn all_fail_after_a_takeover(calls: &[(&str, Call)]) {
    let dir = common::in_memory();
    let options = quiet().allow_volatile(true);
    let mut store = Store::create(dir.path(), &options).unwrap();
    store.insert(ROLES, "bob", "guest").unwrap().wait().unwrap();
    store.replace_file("file", &b"same"[..]).unwrap().1.wait().unwrap();
    for (name, call) in calls {
        store.close().unwrap();
        let old = Store::open(dir.path(), &options).unwrap();
        store = Store::over(Volume::take_over(dir.path(), &options).unwrap()).unwrap();
        assert!(call(&old).is_err(), "{name} has succeeded");
    }
}

#[test]
#[ignore = "slow: .ci/tests runs it"]
fn a_writer_that_was_taken_over_acknowledges_no_commit() {
    all_fail_after_a_takeover(&[&COMMITS[..], &BLIND].concat());
}

#[test]
fn a_writer_that_was_taken_over_reports_no_other_success() {
    // These two go by what the watcher has seen, which only Linux reports at once.
    let is_late = |name| cfg!(quorate_posix) && ["the end of a drill", "health"].contains(&name);
    all_fail_after_a_takeover(&OTHERS.into_iter().filter(|(name, _)| !is_late(*name)).collect::<Vec<_>>());
}

#[test]
fn the_writer_acknowledges_them_without_a_write() {
    let dir = common::dir();
    let store = filled(dir.path());
    let tail = store.volume().health().tail;
    COMMITS.iter().for_each(|(name, call)| call(&store).unwrap_or_else(|e| panic!("{name}: {e}")));
    assert_eq!(store.volume().health().tail, tail);
    let before_the_close = store.volume().sync();
    OTHERS.iter().for_each(|(name, call)| call(&store).unwrap_or_else(|e| panic!("{name}: {e}")));
    before_the_close.wait().unwrap();
}

#[test]
fn threads_and_tasks_get_their_answers_beside_other_commits() {
    let dir = common::dir();
    let store = &filled(dir.path());
    std::thread::scope(|scope| {
        scope.spawn(|| (0..20).for_each(|n| store.insert(ROLES, "n", &*n.to_string()).unwrap().wait().unwrap()));
        for _ in 0..2 {
            scope.spawn(|| (0..300).for_each(|_| block_on(store.volume().sync()).unwrap()));
            scope.spawn(|| (0..300).for_each(|_| assert!(store.volume().sync().wait_for(PATIENCE).unwrap())));
        }
    });
}

/// `Unknown` would name the commit before it, and `outcome` would say that the removal has survived.
#[test]
fn the_error_leaves_no_outcome_in_doubt() {
    let dir = common::dir();
    let old = filled(dir.path());
    let new = Store::over(Volume::take_over(dir.path(), &quiet()).unwrap()).unwrap();
    new.insert(ROLES, "ada", "admin").unwrap().wait().unwrap();
    let taken = old.update(|txn| txn.table(ROLES)?.take("ada"));
    let refused = taken.map_err(|e| e.to_string()).and_then(|(_, commit)| match commit.wait() {
        Err(quorate::StoreError::Write(WriteError::ReadOnly(why))) => Err::<(), _>(why.to_string()),
        other => panic!("{other:?}"),
    });
    assert!(refused.unwrap_err().contains("taken over"));
    assert!(new.read().unwrap().table(ROLES).unwrap().contains("ada").unwrap());
}

#[test]
fn a_blind_removal_of_a_writer_that_was_taken_over_has_not_survived() {
    let dir = common::dir();
    let old = filled(dir.path());
    let new = Store::over(Volume::take_over(dir.path(), &quiet()).unwrap()).unwrap();
    new.insert(ROLES, "ada", "admin").unwrap().wait().unwrap();
    match old.remove(ROLES, "ada").and_then(|commit| commit.wait()) {
        Err(StoreError::Write(WriteError::Unknown { unknown, .. })) => assert!(!new.volume().outcome(unknown).unwrap()),
        other => assert!(matches!(other, Err(StoreError::Write(WriteError::ReadOnly(_)))), "{other:?}"),
    }
    assert!(new.read().unwrap().table(ROLES).unwrap().contains("ada").unwrap());
}

#[test]
fn with_two_slots_the_wait_ends_like_a_stall() {
    let dir = common::dir();
    Volume::create(dir.path(), &quiet()).unwrap().close().unwrap();
    let volume = Volume::open(dir.path(), &quiet().stall_max(Duration::from_secs(1))).unwrap();
    ["az-0", "az-1"].iter().for_each(|az| common::remove_live(&dir.path().join(az)));
    assert!(!volume.sync().wait_for(Duration::ZERO).unwrap());
    assert!(matches!(block_on(volume.sync()), Err(WriteError::ReadOnly(_))));
}

#[cfg(feature = "sqlite")]
#[test]
fn sqlite_commits_nothing_after_a_takeover() {
    use rusqlite::{Connection, OpenFlags};
    const NOTHING: &str = "DELETE FROM t WHERE n = 2";
    const SPILLED: &str = "PRAGMA locking_mode = exclusive; PRAGMA cache_size = 10; BEGIN; UPDATE t SET n = 3;
        INSERT INTO t VALUES (zeroblob(200000)); ROLLBACK";
    let dir = common::in_memory();
    let options = quiet().allow_volatile(true);
    let mut store = Store::create(dir.path(), &options).unwrap();
    for (before, after) in [
        ("", NOTHING),
        ("", "UPDATE t SET n = 1"),
        ("BEGIN IMMEDIATE; DELETE FROM t WHERE n = 2", "COMMIT"),
        ("PRAGMA locking_mode = exclusive; INSERT INTO t VALUES (1)", NOTHING),
        ("PRAGMA locking_mode = exclusive; PRAGMA journal_mode = persist; INSERT INTO t VALUES (1)", NOTHING),
        (SPILLED, NOTHING),
        (&format!("PRAGMA journal_mode = memory; {SPILLED}"), NOTHING),
    ] {
        let vfs = quorate::sqlite::register(&store).unwrap();
        let db = Connection::open_with_flags_and_vfs("db", OpenFlags::default(), vfs).unwrap();
        db.execute_batch(&format!("CREATE TABLE IF NOT EXISTS t(n); INSERT INTO t VALUES (1); {NOTHING}; {before}"))
            .unwrap();
        store = Store::over(Volume::take_over(dir.path(), &options).unwrap()).unwrap();
        assert!(db.execute_batch(after).is_err(), "{before}; {after}");
        assert!(quorate::sqlite::last_error().unwrap().to_string().contains("taken over"), "{before}; {after}");
    }
}
