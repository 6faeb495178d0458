//! Another program puts a whole copy of a store over its files, and leaves the files that the copy lacks.

use crate::cold::slot;
use crate::common::{self, PATIENCE, let_time_pass};
use quorate::{ErrorKind, Options, Store, StoreError, Table, Volume};
use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant, SystemTime};

const ROWS: Table<u64, &[u8]> = Table::new("rows");

/// How a program replaces a file.
#[derive(Clone, Copy, Debug)]
enum Program {
    /// Removes it, and creates it again.
    Tar,
    /// Renames a new file over it.
    Rsync,
    /// Truncates it and writes it, and sets no times.
    Cp,
    /// Writes only the segments, in place, and then sets their times. The other files have not changed.
    RsyncInPlace,
}

impl Program {
    fn copy(self, from: &Path, to: &Path) {
        fs::create_dir_all(to).unwrap();
        let mut names: Vec<_> = fs::read_dir(from).unwrap().map(|entry| entry.unwrap().file_name()).collect();
        names.sort();
        for name in names {
            let (from, to) = (from.join(&name), to.join(&name));
            if from.is_dir() {
                self.copy(&from, &to);
            } else if from.is_file() {
                self.copy_file(&from, &to);
            }
        }
    }

    fn copy_file(self, from: &Path, to: &Path) {
        let write = |to: &Path| {
            let (len, runs) = common::data(from);
            let file = File::create(to).unwrap();
            runs.iter().for_each(|(at, bytes)| file.write_all_at(bytes, *at).unwrap());
            file.set_len(len).unwrap();
        };
        match self {
            Program::Tar => {
                if to.exists() {
                    fs::remove_file(to).unwrap();
                }
                write(to);
            }
            Program::Rsync => {
                write(&to.with_extension("part"));
                fs::rename(to.with_extension("part"), to).unwrap();
            }
            Program::Cp => write(to),
            Program::RsyncInPlace if to.file_name().unwrap().to_str().unwrap().starts_with("seg-") => {
                // Without truncating, the newer log turns into zeros, and leaves no hole.
                let file = File::options().write(true).open(to).unwrap();
                file.write_all_at(&fs::read(from).unwrap(), 0).unwrap();
                drop(file);
                let time =
                    fs::FileTimes::new().set_modified(SystemTime::UNIX_EPOCH).set_accessed(SystemTime::UNIX_EPOCH);
                File::open(to).unwrap().set_times(time).unwrap();
            }
            Program::RsyncInPlace => (),
        }
    }
}

/// A store and a copy of it, in a directory of their own.
struct Places {
    _dir: tempfile::TempDir,
    store: PathBuf,
    copy: PathBuf,
    options: Options,
}

impl Places {
    /// The store is closed, and has the row 0. So has the copy.
    fn new(options: Options) -> Places {
        let dir = common::dir();
        let (store, copy) = (dir.path().join("store"), dir.path().join("copy"));
        let places = Places { _dir: dir, store, copy, options };
        places.life(&places.store, 0);
        common::copy(&places.store, &places.copy);
        places
    }

    /// Opens a store, adds a row, and closes it.
    fn life(&self, at: &Path, key: u64) {
        let store = Store::open_or_create(at, &self.options).unwrap();
        put(&store, key).unwrap();
        store.close().unwrap();
    }

    /// Checks that readers, `verify` and writers all find these rows and six good copies.
    fn check(&self, rows: &[u64]) {
        self.check_closed(rows);
        let store = Store::open(&self.store, &self.options).unwrap();
        assert_eq!(keys(&store), rows);
        put(&store, 99).unwrap();
        assert!(store.volume().wait_repaired(PATIENCE));
        store.close().unwrap();
        self.check_closed(&[rows, &[99]].concat());
    }

    fn check_closed(&self, rows: &[u64]) {
        let reader = Volume::open_read_only(&self.store, &self.options).unwrap();
        let found = reader.verify();
        assert!(found.is_clean(), "{:#?}", found.differences);
        assert_eq!(reader.health().whole(), 6);
        let txn = quorate::ReadTxn::of(reader.view()).unwrap();
        let table = txn.table(ROWS).unwrap();
        assert_eq!(Vec::from_iter(table.iter().map(|row| row.unwrap().0.value())), rows);
    }

    /// The kinds of the files that are set aside in slot 3, such as `epoch`.
    fn kinds_aside(&self) -> Vec<String> {
        let names = fs::read_dir(slot(&self.store, 3)).unwrap().map(|e| e.unwrap().file_name().into_string().unwrap());
        let mut kinds = Vec::from_iter(
            names.filter(|name| name.contains(".apart-")).map(|name| name.split('-').next().unwrap().to_string()),
        );
        kinds.sort();
        kinds
    }
}

fn put(store: &Store, key: u64) -> Result<(), StoreError> {
    let ((), commit) = store.update(|txn| txn.table(ROWS)?.insert(key, &b"value"[..]))?;
    commit.wait()
}

fn keys(store: &Store) -> Vec<u64> {
    store.range(ROWS, ..).unwrap().map(|row| row.unwrap().0.value()).collect()
}

#[test]
fn a_closed_store_opens_as_the_older_copy_that_was_put_over_it() {
    for (program, lives) in [(Program::Tar, 1), (Program::Cp, 3)] {
        let places = Places::new(Options::default());
        (1..=lives).for_each(|key| places.life(&places.store, key));
        let later = common::bytes_below(&slot(&places.store, 3));
        program.copy(&places.copy, &places.store);
        places.check(&[0]);
        assert_eq!(places.kinds_aside(), vec!["epoch"; lives.min(2) as usize]);
        for (path, bytes) in common::bytes_below(&slot(&places.store, 3)) {
            if path.extension().is_some() {
                assert!(later[&path.with_extension("")] == bytes, "{path:?}");
            }
        }
        // The same copy can be put back again.
        program.copy(&places.copy, &places.store);
        places.check(&[0]);
    }
}

#[test]
fn a_copy_that_is_newer_or_has_diverged_wins_too() {
    for (own, others) in [(0, 3), (1, 3), (3, 1)] {
        let places = Places::new(Options::default());
        (0..own).for_each(|key| places.life(&places.store, 10 + key));
        (0..others).for_each(|key| places.life(&places.copy, 1 + key));
        fs::write(slot(&places.store, 3).join("seg-00000000.sync-conflict-20260101-ABCDEFG"), "other").unwrap();
        Program::Rsync.copy(&places.copy, &places.store);
        places.check(&Vec::from_iter(0..=others));
        assert_eq!(places.kinds_aside().len() as u64, own.min(2));
    }
}

#[test]
fn a_copy_wins_over_a_store_that_was_created_in_its_place() {
    let places = Places::new(Options::default());
    fs::remove_dir_all(&places.store).unwrap();
    (1..4).for_each(|key| places.life(&places.store, key));
    Program::Tar.copy(&places.copy, &places.store);
    places.check(&[0]);
}

#[test]
fn later_segments_are_set_aside() {
    let places = Places::new(Options::default().pg_size(64 << 20));
    let first = Store::open(&places.store, &places.options).unwrap();
    put(&first, 1).unwrap();
    // A takeover begins its epoch in the next segment, where its checkpoint outlasts the copying.
    let second = Store::over(Volume::take_over(&places.store, &places.options).unwrap()).unwrap();
    drop(first);
    put(&second, 2).unwrap();
    second.close().unwrap();
    Program::Tar.copy(&places.copy, &places.store);
    places.check(&[0]);
    assert!(places.kinds_aside().contains(&"seg".into()), "{:?}", places.kinds_aside());
}

/// Two machines go on from one state. One moves so far that it needs none of the files that the other has.
#[test]
#[ignore = "slow: .ci/tests runs it"]
fn the_files_that_came_last_win_although_the_others_are_whole() {
    for (is_far_copied, near_lives) in [(false, 0), (false, 7), (true, 0), (true, 7)] {
        let places = Places::new(Options::default().pg_size(64 << 20));
        let (near, far) = if is_far_copied { (&places.store, &places.copy) } else { (&places.copy, &places.store) };
        (0..near_lives).for_each(|_| places.life(near, 1));
        // Each takeover begins its epoch in a later segment.
        let first = Store::open(far, &places.options).unwrap();
        put(&first, 2).unwrap();
        let second = Store::over(Volume::take_over(far, &places.options).unwrap()).unwrap();
        drop(first);
        put(&second, 3).unwrap();
        assert!(second.volume().compact(PATIENCE));
        second.close().unwrap();
        assert!(!slot(far, 3).join("seg-00000000").exists());
        Program::Tar.copy(&places.copy, &places.store);
        if !is_far_copied && near_lives == 0 {
            // The missing disk may still have the newer state.
            let (az, away) = (places.store.join("az-2"), places.store.with_extension("away"));
            fs::rename(&az, &away).unwrap();
            let refused = Volume::open(&places.store, &places.options).map(drop).unwrap_err().to_string();
            assert!(refused.contains("a copy was put over"), "{refused}");
            fs::rename(&away, &az).unwrap();
        }
        places.check(if is_far_copied { &[0, 2, 3] } else { &[0, 1][..=near_lives.min(1)] });
    }
}

#[test]
#[ignore = "slow: .ci/tests runs it"]
fn later_fragments_are_set_aside() {
    let places = Places::new(crate::cold::options());
    let code = || {
        let volume = Volume::open(&places.store, &places.options).unwrap();
        let pages: Vec<_> = (0..36).flat_map(|_| crate::cold::add_pages(&volume).unwrap()).collect();
        volume.set_cold(quorate::Cold::ThreePlusThree).unwrap();
        assert!(volume.wait_cold(PATIENCE).unwrap());
        volume.close().unwrap();
        pages
    };
    code();
    Program::Tar.copy(&places.copy, &places.store);
    places.check(&[0]);
    assert!(places.kinds_aside().contains(&"cold".into()), "{:?}", places.kinds_aside());
    let pages = code();
    let reader = Volume::open_read_only(&places.store, &places.options).unwrap();
    assert!(reader.verify().is_clean());
    let view = reader.view();
    crate::cold::check(&pages, |page| view.read(page));
}

#[test]
#[cfg(feature = "encrypt")]
fn an_encrypted_store_opens_as_the_copy() {
    let keys = quorate::Keys::secret(quorate::Secret::new(&[7; 32]));
    let places = Places::new(Options::default().keys(keys));
    (1..3).for_each(|key| places.life(&places.store, key));
    Program::Tar.copy(&places.copy, &places.store);
    places.check(&[0]);
}

#[test]
fn forks_are_those_of_the_copy() {
    let places = Places::new(Options::default());
    let store = Store::open(&places.store, &places.options).unwrap();
    let write = |store: &Store, name, key| {
        let fork = store.open_fork(name, &places.options).unwrap();
        put(&fork, key).unwrap();
        fork.close().unwrap();
    };
    for name in ["written", "reset", "removed"] {
        store.create_fork(name).unwrap();
        write(&store, name, 1);
    }
    store.close().unwrap();
    Program::Rsync.copy(&places.store, &places.copy);
    let store = Store::open(&places.store, &places.options).unwrap();
    store.reset_fork("reset").unwrap();
    store.remove_fork("removed").unwrap();
    store.create_fork("later").unwrap();
    ["written", "reset", "reset", "later"].into_iter().for_each(|name| write(&store, name, 2));
    store.close().unwrap();
    Program::Tar.copy(&places.copy, &places.store);
    places.check(&[0]);
    let store = Store::open(&places.store, &places.options).unwrap();
    assert_eq!(store.forks().len(), 3);
    for name in ["written", "reset", "removed"] {
        assert_eq!(keys(&store.open_fork(name, &places.options).unwrap()), [0, 1], "{name}");
    }
    assert!(store.open_fork("later", &places.options).is_err());
    // The later fork is set aside. If a crash has prevented that, a new fork of its name does not delete it.
    let forks = places.store.join("az-1/forks");
    let kept = common::bytes_below(&forks.join(".apart-0-later")).into_values().collect::<Vec<_>>();
    assert!(!forks.join("later").exists() && !kept.is_empty());
    fs::rename(forks.join(".apart-0-later"), forks.join("later")).unwrap();
    store.create_fork("later").unwrap();
    assert!(common::bytes_below(&forks.join(".apart-0-later")).into_values().eq(kept));
    assert_eq!(keys(&store.open_fork("later", &places.options).unwrap()), [0, 99]);
}

/// The commit of the later epoch may be on the missing disk, or is damaged rather than overwritten.
#[test]
fn a_missing_disk_or_damage_is_not_taken_for_a_copy() {
    let places = Places::new(Options::default());
    places.life(&places.store, 1);
    let (az, away) = (places.store.join("az-2"), places.store.with_extension("away"));
    fs::rename(&az, &away).unwrap();
    for az in ["az-0", "az-1"] {
        Program::Tar.copy(&places.copy.join(az), &places.store.join(az));
    }
    assert!(Volume::open(&places.store, &places.options).is_err());
    fs::rename(&away, &az).unwrap();
    let store = Store::open(&places.store, &places.options).unwrap();
    assert_eq!(keys(&store), [0, 1]);
    assert!(store.volume().wait_repaired(PATIENCE));
    let begin = store.volume().view().lsn();
    put(&store, 2).unwrap();
    store.close().unwrap();
    let end = Volume::open_read_only(&places.store, &places.options).unwrap().visible();
    for number in 0..6 {
        let segment = File::options().write(true).open(slot(&places.store, number).join("seg-00000000")).unwrap();
        segment.write_all_at(&vec![7; (end.0 - begin.0) as usize], begin.0).unwrap();
    }
    assert!(Volume::open(&places.store, &places.options).is_err());
    assert_eq!(places.kinds_aside(), [""; 0]);
}

#[test]
#[cfg_attr(quorate_posix, ignore = "needs Linux: inotify")]
fn a_writer_whose_files_are_replaced_acknowledges_nothing_more() {
    let check = |program: Program, is_of_own_epoch: bool| {
        let places = Places::new(Options::default());
        let store = Store::open(&places.store, &places.options).unwrap();
        put(&store, 1).unwrap();
        if is_of_own_epoch {
            Program::Cp.copy(&places.store, &places.copy);
        }
        // The writer still has the last group in memory, and would write it again.
        (2..4).for_each(|key| put(&store, key).unwrap());
        let begun = Instant::now();
        program.copy(&places.copy, &places.store);
        let was_slow = begun.elapsed() >= Duration::from_secs(1);
        let Err(error) = put(&store, 4) else {
            // The first slots were repaired from the last ones before the program came to those.
            assert!(was_slow, "{program:?}, {is_of_own_epoch}");
            assert!(store.volume().wait_repaired(PATIENCE));
            store.close().unwrap();
            return places.check(&[0, 1, 2, 3, 4]);
        };
        assert!(error.to_string().contains("another program has replaced"), "{program:?}: {error}");
        assert_eq!(put(&store, 5).unwrap_err().kind(), ErrorKind::Reopen);
        assert!(store.close().is_err());
    };
    std::thread::scope(|scope| {
        for program in [Program::Tar, Program::Rsync, Program::Cp, Program::RsyncInPlace] {
            scope.spawn(move || check(program, false));
            scope.spawn(move || check(program, true));
        }
    });
}

/// The writer still has all its log in memory, and could continue it in the copy.
#[test]
fn a_writer_leaves_a_copy_alone_that_is_moved_to_its_path() {
    let places = Places::new(Options::default());
    let before = common::bytes_below(&slot(&places.copy, 3)).into_values();
    let store = Store::open(&places.store, &places.options).unwrap();
    put(&store, 1).unwrap();
    fs::rename(&places.store, places.store.with_file_name("moved")).unwrap();
    fs::rename(&places.copy, &places.store).unwrap();
    assert!(put(&store, 2).is_err());
    assert_eq!(put(&store, 3).unwrap_err().kind(), ErrorKind::Reopen);
    assert!(store.close().is_err());
    assert!(common::bytes_below(&slot(&places.store, 3)).into_values().eq(before));
    places.check(&[0]);
}

#[test]
#[cfg_attr(quorate_posix, ignore = "needs Linux: inotify")]
fn a_writer_repairs_slots_that_were_overwritten_while_others_have_the_log() {
    let places = Places::new(Options::default());
    let store = Store::open(&places.store, &places.options).unwrap();
    put(&store, 1).unwrap();
    Program::Cp.copy(&places.copy.join("az-0"), &places.store.join("az-0"));
    put(&store, 2).unwrap();
    assert!(store.volume().wait_repaired(PATIENCE));
    store.close().unwrap();
    places.check(&[0, 1, 2]);
}

#[test]
fn programs_that_only_read_the_files_do_not_disturb_a_writer() {
    let (left, events) = std::sync::mpsc::channel();
    let note = move |event: &quorate::Event| {
        if matches!(event, quorate::Event::SlotLeft { .. }) {
            left.send(event.to_string()).unwrap();
        }
    };
    let places = Places::new(Options::default().on_event(note));
    let store = Store::open(&places.store, &places.options).unwrap();
    put(&store, 1).unwrap();
    Program::Cp.copy(&places.store, &places.copy);
    assert!(Volume::open_read_only(&places.store, &Options::default()).unwrap().verify().is_clean());
    put(&store, 2).unwrap();
    let_time_pass(Duration::from_millis(200));
    store.close().unwrap();
    assert_eq!(events.try_recv().ok(), None);
}
