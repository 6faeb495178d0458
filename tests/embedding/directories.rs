//! Directories with unusual names or stray entries, and directories that are deleted under a writer.

use super::insert;
use crate::common::{self, dir};
use quorate::{ErrorKind, Options, Store};
use std::time::Duration;

#[test]
#[ignore = "slow: .ci/tests runs it"]
fn no_commit_succeeds_once_the_directory_is_deleted() {
    for (io_uring, is_made_again) in [(true, false), (false, true)] {
        let temp = dir();
        let at = temp.path().join("db");
        let options = Options::default().io_uring(io_uring).stall_max(Duration::from_secs(5));
        let store = Store::open_or_create(&at, &options).unwrap();
        insert(&store, 0..3).unwrap();
        common::remove_live(&at);
        if is_made_again {
            std::fs::create_dir(&at).unwrap();
        }
        let refusal = insert(&store, 3..4).unwrap_err();
        assert!(matches!(refusal.kind(), ErrorKind::Reopen | ErrorKind::OutcomeUnknown), "{refusal}");
        assert!(store.close().is_err());
    }
}

#[cfg(feature = "backup")]
#[test]
#[ignore = "slow: .ci/tests runs it"]
fn a_path_may_hold_any_bytes() {
    use super::{assert_rows, assert_stored};
    use quorate::backup::{Archive, Backup, Bucket};
    use std::ffi::OsStr;
    use std::os::unix::ffi::OsStrExt;
    let temp = dir();
    let name = ["Benoît 日本 %41 #?'\"\\\n\t".as_bytes(), b"\xff\xfe ", &[b'x'; 150]].concat();
    let top = temp.path().join(OsStr::from_bytes(&name));
    std::fs::create_dir(&top).unwrap();
    let [at, bucket, restored] = ["db", "bucket", "restored"].map(|name| top.join(name));
    let bucket = Bucket::directory(bucket).unwrap();
    let backup = Backup::to(bucket.clone()).plain(true).synchronous(Duration::from_secs(30));
    let store = Store::open_or_create(&at, &Options::default().backup(backup)).unwrap();
    insert(&store, 0..2).unwrap();
    store.create_fork("trial").unwrap();
    let fork = store.open_fork("trial", &Options::default()).unwrap();
    insert(&fork, 2..3).unwrap();
    fork.close().unwrap();
    let reader = quorate::Volume::open_read_only(&at, &Options::default()).unwrap();
    reader.running_writer().unwrap().snapshot("asked").unwrap();
    drop(reader);
    store.close().unwrap();

    // This open finds the bucket by its stored name.
    let store = Store::open(&at, &Options::default()).unwrap();
    insert(&store, 2..4).unwrap();
    store.close().unwrap();
    assert_stored(&at, 0..4);
    std::fs::create_dir(&restored).unwrap();
    let archive = Archive::open(bucket, &Options::default()).unwrap();
    let store = Store::over(archive.restore(None, &restored).unwrap()).unwrap();
    assert_rows(&store.read().unwrap(), 0..4);
    store.close().unwrap();
}

#[test]
fn entries_that_other_programs_leave_everywhere_stop_nothing() {
    fn litter(directory: &std::path::Path) {
        for path in std::fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path()) {
            if path.is_dir() && !path.ends_with("@eaDir") {
                litter(&path);
            }
        }
        std::fs::create_dir_all(directory.join("@eaDir")).unwrap();
        for name in [".DS_Store", ".gitkeep", ".keep"] {
            std::fs::write(directory.join(name), "").unwrap();
        }
    }
    let temp = dir();
    litter(temp.path());
    let store = Store::open_or_create(temp.path(), &Options::default()).unwrap();
    insert(&store, 0..2).unwrap();
    store.create_fork("trial").unwrap();
    store.close().unwrap();
    litter(temp.path());
    let store = Store::open_or_create(temp.path(), &Options::default()).unwrap();
    store.remove_fork("trial").unwrap();
    store.create_fork("trial").unwrap();
    store.close().unwrap();
    super::assert_stored(temp.path(), 0..2);
}
