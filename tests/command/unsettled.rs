//! Reading after the writer was killed and slots were lost. Nothing proves the last acknowledged commit then.

use super::{fails, ok, run, text};
use crate::common::{self, until};
use quorate::{Options, ReadError, ReadTxn, Store, StoreError, Table, Volume};
use std::path::{Path, PathBuf};
use std::time::Duration;

const TABLE: Table<&str, &str> = Table::new("t");

/// The files that a kill leaves right after `write`, without the `lost` slots. The writer is idle while they are copied,
/// and appends no filler.
fn killed(dir: &Path, lost: &[u8], write: impl FnOnce(&Store)) -> PathBuf {
    let (running, left) = (dir.join("running"), dir.join("left"));
    std::fs::create_dir(&running).unwrap();
    let store = Store::create(&*running, &Options::default().idle_after(Duration::MAX)).unwrap();
    store.insert(TABLE, "k", "old").unwrap().wait().unwrap();
    store.volume().snapshot("before").unwrap();
    write(&store);
    until(|| {
        let health = store.volume().health();
        health.slots.iter().all(|slot| slot.scl >= Some(health.tail))
    });
    for slot in (0..6).filter(|slot| !lost.contains(slot)) {
        let name = format!("az-{}/slot-{slot}", slot / 2);
        std::fs::create_dir_all(left.join(&name)).unwrap();
        common::copy(&running.join(&name), &left.join(&name));
    }
    for slot in lost.iter().filter(|slot| !lost.contains(&(*slot ^ 1))) {
        // A link to nothing is a missing slot. A blank one would be formatted, and the volume could be written.
        std::os::unix::fs::symlink("gone", left.join(format!("az-{}/slot-{slot}", slot / 2))).unwrap();
    }
    left
}

fn last_commit(store: &Store) {
    let write = store.update(|txn| {
        txn.table(TABLE)?.insert("k", "new")?;
        txn.table(Table::<u64, u64>::new("newest"))?.insert(1, 1)?;
        txn.file("newest")?.replace(&b"new"[..])
    });
    write.unwrap().1.wait().unwrap();
}

fn value(txn: Result<ReadTxn, StoreError>) -> String {
    txn.unwrap().table(TABLE).unwrap().get("k").unwrap().unwrap().value().into()
}

#[test]
fn commands_show_the_last_commit_and_say_that_it_is_not_final() {
    let dir = common::dir();
    let at = killed(dir.path(), &[0, 1, 2], last_commit);
    let v = text(&at);
    let end = Volume::open_read_only(&*at, &Options::default()).unwrap().visible().to_string();
    for args in [
        &["get", v, "t", "k"][..],
        &["get", v, "t", "k", "--at", &end],
        &["scan", v, "t"],
        &["dump", v, "t"],
        &["tables", v],
        &["ls", v],
        &["export", v, "newest", "-"],
    ] {
        let shown = run(args);
        assert!(shown.code == 0 && shown.out.contains("new"), "{args:?}: {} {}", shown.out, shown.err);
        assert!(shown.err.contains("included; --settled") && shown.err.lines().count() == 1, "{}", shown.err);
        assert_eq!(run(&[args, &["--visible"]].concat()).out, shown.out);
        let settled = run(&[args, &["--settled"]].concat());
        assert!(!settled.out.contains("new") && settled.err.contains("excluded; --visible"), "{args:?}");
    }
    for args in [&["log", v][..], &["diff", v, "before", &end], &["info", v], &["history", v], &["snapshots", v]] {
        assert!(run(args).err.contains("not final"), "{args:?}");
    }
    assert!(run(&["export", v, "newest", "-", "--settled"]).err.contains("add --visible to export it"));
    assert!(ok(&["log", v, "--settled"]).len() < ok(&["log", v]).len());
    fails(&["put", v, "t", "k", "v", "--visible"], 2, &["--visible", "read"]);
}

#[test]
fn a_clone_has_the_last_commit_and_a_backup_fails_without_it() {
    let dir = common::dir();
    let at = killed(dir.path(), &[0, 1, 2], last_commit);
    let clone = dir.path().join("clone");
    assert!(run(&["clone", text(&at), text(&clone)]).err.contains("not final"));
    let read = run(&["get", text(&clone), "t", "k"]);
    assert_eq!((read.out.trim(), &*read.err), ("new", ""));
    let bucket = format!("file://{}", dir.path().join("bucket").display());
    let shipped = run(&["backup", "run", text(&at), &bucket, "--once"]);
    assert!(shipped.code == 1 && shipped.err.contains("quorate clone"), "{} {}", shipped.out, shipped.err);
    assert_eq!(ok(&["get", &bucket, "t", "k"]).trim(), "old");
}

/// The last commit was on four slots, as it is for a moment with staggered writes, and one or two of them are lost.
#[test]
fn with_four_or_five_slots_the_last_commit_is_shown_until_a_writer_settles_it() {
    for lost in [&[0][..], &[0, 1]] {
        let dir = common::dir();
        let behind = dir.path().join("behind");
        let at = killed(dir.path(), lost, |store| {
            assert!(store.volume().wait_repaired(common::PATIENCE));
            std::fs::create_dir(&behind).unwrap();
            ["slot-4", "slot-5"].iter().for_each(|slot| {
                std::fs::create_dir(behind.join(slot)).unwrap();
                common::copy(&dir.path().join("running/az-2").join(slot), &behind.join(slot));
            });
            last_commit(store);
        });
        std::fs::remove_dir_all(at.join("az-2")).unwrap();
        std::fs::rename(&behind, at.join("az-2")).unwrap();
        assert_eq!(value(ReadTxn::of(Volume::open_read_only(&*at, &Options::default()).unwrap().view())), "new");
        let read = run(&["get", text(&at), "t", "k"]);
        assert!(read.out.trim() == "new" && read.err.contains("not final"), "{lost:?}: {} {}", read.out, read.err);
        Volume::open(&*at, &Options::default()).unwrap().close().unwrap();
        let read = run(&["get", text(&at), "t", "k", "--settled"]);
        assert_eq!((read.out.trim(), &*read.err), ("new", ""));
    }
}

#[test]
fn nothing_is_said_if_four_slots_have_the_last_commit() {
    let dir = common::dir();
    let at = killed(dir.path(), &[0, 1], last_commit);
    let read = run(&["get", text(&at), "t", "k"]);
    assert_eq!((read.out.trim(), &*read.err), ("new", ""));
}

#[test]
fn a_reader_shows_the_last_commit_and_a_member_refuses_to_hide_it() {
    let dir = common::dir();
    let at = killed(dir.path(), &[0, 1, 2], last_commit);
    let mut reader = Volume::open_read_only(&*at, &Options::default()).unwrap();
    let unsettled = reader.unsettled().unwrap();
    assert_eq!((unsettled.settled, unsettled.visible, unsettled.slots), (reader.settled(), reader.visible(), 3));
    assert_eq!(value(ReadTxn::of(reader.view())), "new");
    assert_eq!(value(ReadTxn::of(reader.view_at(reader.visible()).unwrap())), "new");
    let fork = Store::over(reader.scratch_fork(None, &Options::default()).unwrap()).unwrap();
    assert_eq!(value(fork.read()), "new");
    drop(fork);
    reader.show_settled();
    assert_eq!(value(ReadTxn::of(reader.view())), "old");
    reader.show_visible();
    assert_eq!(value(ReadTxn::of(reader.view())), "new");

    let member = Store::join(&*at, &Options::default()).unwrap();
    assert_eq!(member.member().unsettled(), Some(unsettled));
    assert!(member.member().health().trouble.unwrap().contains("view_visible"));
    let refused = member.read().unwrap_err();
    assert!(matches!(refused, StoreError::Read(ReadError::Unsettled(it)) if it == unsettled), "{refused}");
    assert_eq!([value(ReadTxn::of(member.member().view_settled())), value(member.read_visible())], ["old", "new"]);
    std::fs::remove_file(at.join("az-1/slot-2")).unwrap();
    let writer = Store::open(&*at, &Options::default()).unwrap();
    let commit = writer.insert(TABLE, "k", "later").unwrap();
    member.read_at_least(commit.lsn(), common::PATIENCE).unwrap();
    assert_eq!((member.member().unsettled(), value(member.read())), (None, "later".into()));
}

/// The writer of a synchronous volume is killed while a commit is on its way to the bucket.
#[test]
fn no_read_guesses_whether_a_synchronous_commit_was_acknowledged() {
    use quorate::backup::{Backup, Bucket};
    let dir = common::dir();
    let [running, left, bucket, away] = ["running", "left", "bucket", "away"].map(|name| dir.path().join(name));
    let backup = Backup::to(Bucket::directory(&bucket).unwrap()).synchronous(Duration::from_secs(3600));
    let store =
        Store::open_or_create(&*running, &Options::default().backup(backup).stall_max(common::PATIENCE)).unwrap();
    store.insert(TABLE, "k", "old").unwrap().wait().unwrap();
    until(|| {
        value(ReadTxn::of(Volume::open_read_only(&*running, &Options::default()).unwrap().view_visible())) == "old"
    });
    store.volume().snapshot("before").unwrap();
    std::fs::rename(&bucket, &away).unwrap();
    std::fs::write(&bucket, "").unwrap();
    let commit = store.insert(TABLE, "k", "new").unwrap();
    until(|| store.volume().health().slots.iter().all(|slot| slot.scl >= Some(commit.lsn())));
    common::copy(&running, &left);
    let is_refused = |read| matches!(read, Err(StoreError::Read(ReadError::Unsettled(it))) if it.is_synchronous);
    let read_beside = || ReadTxn::of(Volume::open_read_only(&*running, &Options::default()).unwrap().view());
    assert_eq!(value(read_beside()), "old");
    // A writer that does not answer may be suspended between an acknowledgement and its record of that.
    let entries = (0..3).flat_map(|az| std::fs::read_dir(running.join(format!("az-{az}"))).unwrap());
    for socket in entries.map(|entry| entry.unwrap().path()).filter(|path| path.extension() == Some("door".as_ref())) {
        std::fs::remove_file(socket).unwrap();
    }
    assert!(is_refused(read_beside()));
    std::fs::remove_file(&bucket).unwrap();
    std::fs::rename(&away, &bucket).unwrap();
    store.close().unwrap();

    let mut reader = Volume::open_read_only(&*left, &Options::default()).unwrap();
    assert!(is_refused(ReadTxn::of(reader.view())));
    assert!(is_refused(Store::join(&*left, &Options::default()).unwrap().read()));
    let member = Volume::join(&*left, &Options::default()).unwrap();
    let now = std::time::SystemTime::now();
    for view in [reader.view_at(now), member.view_at(now)] {
        assert!(matches!(view, Err(quorate::HistoryError::Read(ReadError::Unsettled(_)))));
    }
    assert_eq!(value(ReadTxn::of(reader.view_visible())), "new");
    reader.show_settled();
    assert_eq!(value(ReadTxn::of(reader.view())), "old");
    let get = ["get", text(&left), "t", "k"];
    fails(&get, 1, &["add --visible to include them"]);
    assert_eq!(["--visible", "--settled"].map(|flag| run(&[&get[..], &[flag]].concat()).out), ["new", "old"]);
}

#[cfg(feature = "sqlite")]
#[test]
fn sqlite_shows_the_last_commit() {
    use rusqlite::{Connection, OpenFlags};
    let open = |name, vfs: &str| Connection::open_with_flags_and_vfs(name, OpenFlags::default(), vfs).unwrap();
    let dir = common::dir();
    let at = killed(dir.path(), &[0, 1, 2], |store| {
        let db = open("db", quorate::sqlite::register(store).unwrap());
        db.execute_batch("CREATE TABLE t(n); INSERT INTO t VALUES (1); INSERT INTO t VALUES (2)").unwrap();
    });
    const LAST: &str = "SELECT max(n) FROM t";
    let member = Store::join(&*at, &Options::default()).unwrap();
    let vfs = quorate::sqlite::register_member(&member).unwrap();
    let last = |name| open(name, vfs).query_row(LAST, [], |row| row.get::<_, i64>(0)).unwrap();
    assert_eq!((last("db"), last("file:db?settled=1")), (2, 1));
    for (flag, out, said) in
        [(None, "2", "included"), (Some("--visible"), "2", "included"), (Some("--settled"), "1", "excluded")]
    {
        let ran = run(&[&["sqlite", text(&at), "db", LAST][..], flag.as_slice()].concat());
        assert!(ran.out.trim() == out && ran.err.contains(said), "{flag:?}: {} {}", ran.out, ran.err);
    }
}
