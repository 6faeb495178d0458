//! A synchronous primary that was killed, and its bucket, with and without a key. The volume has small blocks, a sorted run,
//! an unmerged journal, a file, a snapshot and forks.
//!
//! A release writes its archives with the generator in this file, as root. Without the variable it only checks them.
//!
//! ```text
//! QUORATE_VOLUMES_TO=tests/vectors/volumes/0.4.0 cargo test --all-features --test integration primary::as_root -- --ignored
//! ```

use super::data::{Stored, vectors};
use crate::common::{self, PATIENCE};
use quorate::backup::{Backup, Bucket};
use quorate::{Keys, Options, PageId, Placement, ReadTxn, Store, Table, Volume};
use std::collections::BTreeMap;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::time::Duration;

const ARCHIVES: [&str; 2] = ["primary-plain.tar.xz", "primary-encrypted.tar.xz"];
const NOTES: Table<u64, &str> = Table::new("notes");
const LEASE: Duration = Duration::from_secs(2);

type Notes = BTreeMap<u64, String>;

/// The changes of the volume, in order: for the tree, the run and the journal.
const VERSIONS: [(Range<u64>, &str); 3] = [(0..300, "tree"), (100..600, "run"), (598..602, "journal")];
/// Each fork was made after the first version, and has written its name under one key.
const FORKS: [(&str, &[(u64, &str)]); 2] =
    [("trial", &[(1, "trial")]), ("trial/inner", &[(1, "trial"), (2, "trial/inner")])];

fn notes(versions: &[(Range<u64>, &str)]) -> Notes {
    versions.iter().flat_map(|(keys, name)| keys.clone().map(move |key| (key, format!("{name} {key}")))).collect()
}

fn file() -> Vec<u8> {
    (0..10_000).map(|at| (at / 100) as u8).collect()
}

fn options(at: &Path) -> Options {
    let key = at.join("key");
    if key.exists() { Options::default().keys(Keys::file(key)) } else { Options::default() }
}

fn bucket(at: &Path) -> Bucket {
    Bucket::directory(at.join("bucket")).unwrap()
}

fn synchronous(at: &Path) -> Options {
    options(at).backup(Backup::to(bucket(at)).plain(true).synchronous(LEASE))
}

fn place_of(at: &Path, volume: &str, fork: &str) -> Placement {
    fork.split('/').fold(at.join(volume).into(), |parent, name| parent.fork(name).unwrap())
}

#[track_caller]
fn assert_state(txn: &ReadTxn, expected: &Notes) {
    txn.verify().unwrap();
    let table = txn.table(NOTES).unwrap();
    let found: Notes = table.iter().map(Result::unwrap).map(|(key, note)| (key.value(), note.value().into())).collect();
    assert_eq!((&found, table.len().unwrap()), (expected, expected.len() as u64));
    for (key, note) in expected.iter().step_by(37) {
        assert_eq!(table.get(key).unwrap().unwrap().value(), note);
    }
    let mut content = vec![0; 20_000];
    let len = txn.file("directory/file").unwrap().read_at(0, &mut content).unwrap();
    assert!(content[..len] == file());
}

/// Reads the volume `name` with its snapshot and its forks.
#[track_caller]
fn assert_volume(at: &Path, name: &str, expected: &Notes) {
    let reader = Volume::open_read_only(at.join(name), &options(at)).unwrap();
    assert_eq!(reader.health().block_size, 512);
    assert_state(&ReadTxn::of(reader.view_visible()).unwrap(), expected);
    assert_state(&ReadTxn::of(reader.view_at("monday").unwrap()).unwrap(), &notes(&VERSIONS[..1]));
    for (fork, own) in FORKS {
        let mut expected = notes(&VERSIONS[..1]);
        expected.extend(own.iter().map(|(key, note)| (*key, note.to_string())));
        let reader = Volume::open_read_only(place_of(at, name, fork), &options(at)).unwrap();
        assert_state(&ReadTxn::of(reader.view_visible()).unwrap(), &expected);
    }
}

/// Commits one more note, and returns all notes.
fn write_on(store: &Store) -> Notes {
    store.insert(NOTES, 1000, "later 1000").unwrap().wait().unwrap();
    notes(&[&VERSIONS[..], &[(1000..1001, "later")]].concat())
}

/// The killed writer has left a sorted run and a journal.
fn is_unmerged(at: &Path) -> bool {
    let view = Volume::open_read_only(at.join("db"), &options(at)).unwrap().view_visible();
    let has_run = view.read(PageId::ROOT).unwrap().starts_with(b"QSTORE03");
    has_run && ReadTxn::of(view).unwrap().unfreed_pages().unwrap().1.is_some()
}

/// From format 6 on, a backup knows where its volume lives. An unpacked archive is then a copy, which `adopts` it.
fn upgrade(archive: &Path, adopts: bool) {
    let stored = Stored::extract(archive);
    let at = stored.0.path();
    assert!(is_unmerged(at));
    assert_volume(at, "db", &notes(&VERSIONS));

    let backup = Backup::to(bucket(at)).plain(true).synchronous(LEASE).adopt(adopts);
    let store = Store::open(at.join("db"), &options(at).backup(backup)).unwrap();
    assert_state(&store.read().unwrap(), &notes(&VERSIONS));
    let expected = write_on(&store);
    store.reset_fork("local").unwrap();
    let local = store.open_fork("local", &options(at)).unwrap();
    assert_state(&local.read().unwrap(), &expected);
    local.close().unwrap();
    store.remove_fork("local").unwrap();
    let inner = Store::open(place_of(at, "db", "trial/inner"), &options(at)).unwrap();
    inner.insert(Table::<u64, u64>::new("later"), 1, 1).unwrap().wait().unwrap();
    inner.close().unwrap();
    assert!(store.volume().wait_repaired(PATIENCE));
    store.close().unwrap();
    common::until_closed(at);
    assert_volume(at, "db", &expected);
    stored.ok(&["verify", "db"]);

    // The bucket now has log of both releases.
    stored.ok(&["backup", "verify", bucket(at).name()]);
    stored.ok(&["restore", bucket(at).name(), "restored", "--wait"]);
    assert_volume(at, "restored", &expected);
    assert_eq!(stored.ok(&["get", "restored", "later", "1", "--fork", "trial/inner"]).trim(), "1");
}

fn restore_and_take_over(archive: &Path) {
    let stored = Stored::extract(archive);
    let at = stored.0.path();
    stored.ok(&["restore", bucket(at).name(), "restored", "--wait"]);
    assert_volume(at, "restored", &notes(&VERSIONS));

    // The lease of the killed writer runs out.
    let member = Store::join_or_create(at.join("standby"), &synchronous(at).heir(0)).unwrap();
    let store = member.wait_writer(PATIENCE).unwrap();
    assert_eq!(store.volume().health().synchronous, Some(LEASE));
    let expected = write_on(&store);
    drop(store);
    member.member().clone().leave().unwrap();
    assert_volume(at, "standby", &expected);
}

fn archives() -> impl Iterator<Item = PathBuf> {
    ["0.4.0", "0.5.0"]
        .into_iter()
        .flat_map(|release| ARCHIVES.map(|name| vectors().join("volumes").join(release).join(name)))
}

#[test]
#[ignore = "slow: .ci/tests runs it"]
fn a_killed_primary_opens_whole_and_goes_on_with_its_bucket() {
    archives().for_each(|archive| upgrade(&archive, false));
}

#[test]
#[ignore = "slow: .ci/tests runs it"]
fn the_bucket_of_a_killed_primary_is_restored_and_a_standby_takes_over() {
    archives().for_each(|archive| restore_and_take_over(&archive));
}

mod as_root {
    use super::*;
    use crate::command::text;
    use crate::common::{Child, Mount, say};
    use std::os::unix::fs::PermissionsExt;

    const AT: &str = "QUORATE_PRIMARY_AT";

    fn commit(store: &Store, version: usize) {
        let notes = notes(&VERSIONS[version..=version]);
        let written =
            store.update(|txn| notes.iter().try_for_each(|(key, note)| txn.table(NOTES)?.insert(key, &**note)));
        written.unwrap().1.wait().unwrap();
    }

    /// Writes the first version and the forks. The close ships them.
    fn create(at: &Path) {
        let new = synchronous(at).small_blocks(true).page_size(4096).pg_size(64 << 20);
        let store = Store::open_or_create(at.join("db"), &new).unwrap();
        store.replace_file("directory/file", &file()[..]).unwrap().1.wait().unwrap();
        commit(&store, 0);
        store.wait_freed().unwrap();
        store.volume().snapshot("monday").unwrap();
        store.create_fork_without_backup("local").unwrap();
        store.create_fork("trial").unwrap();
        let trial = store.open_fork("trial", &options(at)).unwrap();
        trial.insert(NOTES, 1, "trial").unwrap().wait().unwrap();
        trial.create_fork("inner").unwrap();
        let inner = trial.open_fork("inner", &options(at)).unwrap();
        inner.insert(NOTES, 2, "trial/inner").unwrap().wait().unwrap();
        [inner, trial, store].into_iter().for_each(|store| store.close().unwrap());
        common::until_closed(at);
    }

    /// Writes the other versions, and the last one again until it is killed, because an idle store merges them.
    #[test]
    fn child_main() {
        let Some(at) = std::env::var_os(AT).map(PathBuf::from) else { return };
        let store = Store::open(at.join("db"), &synchronous(&at)).unwrap();
        let _open = store.open_fork("local", &options(&at)).unwrap();
        store.make_runs_eagerly();
        commit(&store, 1);
        let has_run = || store.volume().read(PageId::ROOT).unwrap().starts_with(b"QSTORE03");
        // On a busy machine the run may be merged before it is seen. The parent then tries again.
        common::until(|| has_run() || store.read().unwrap().debt().unwrap().unmerged_bytes == 0);
        for _ in 0..600 {
            commit(&store, 2);
            say("\nacknowledged");
            common::let_time_pass(Duration::from_millis(100));
        }
    }

    /// Makes the volume and its bucket. False if the store has merged its run or its journal before the kill.
    fn write_and_kill(at: &Path, is_encrypted: bool) -> bool {
        std::fs::create_dir(at).unwrap();
        if is_encrypted {
            std::fs::write(at.join("key"), format!("{:064x}\n", 2)).unwrap();
            std::fs::set_permissions(at.join("key"), PermissionsExt::from_mode(0o600)).unwrap();
        }
        create(at);
        let child = Child::start(child_main, &[(AT, text(at).into())]);
        child.until("acknowledged", PATIENCE).unwrap();
        drop(child.kill());
        is_unmerged(at)
    }

    #[test]
    #[ignore = "needs root: small blocks need a loop device"]
    fn write() {
        let to = crate::old_volumes::Archives::of("QUORATE_VOLUMES_TO");
        // Only a loop device in memory takes small blocks.
        let dir = common::in_memory();
        let disk = Mount::new(dir.path(), "disk", 4096);
        for name in ARCHIVES {
            let mut places = (0..10).map(|attempt| disk.path.join(format!("{attempt}-{name}")));
            let at = places.find(|at| write_and_kill(at, name.contains("encrypted"))).expect("each run was merged");
            let archive = to.store(name, &at);
            // The volume must not find its bucket at the stored path.
            std::fs::remove_dir_all(at).unwrap();
            upgrade(&archive, true);
            restore_and_take_over(&archive);
        }
    }
}
