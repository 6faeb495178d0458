//! Named forks last through kills and the loss of a disk, and are never read without their parent.

use super::{NOTES, have_only, new_pages, new_volume, note, options, overwrite_and_compact};
use crate::common::{self, Child, PATIENCE, Random, let_time_pass, say, until_or};
use quorate::{ForkError, OpenError, Options, Placement, Store, Volume};
use std::fs;
use std::path::Path;
use std::time::Duration;

/// A closed store with one note, and its fork `trial` with a second one.
pub fn with_trial() -> (tempfile::TempDir, Placement, Placement) {
    let (dir, at, parent) = new_volume(&options());
    let parent = Store::over(parent).unwrap();
    parent.insert(NOTES, 1, "parent").unwrap().wait().unwrap();
    parent.volume().create_fork("trial", None).unwrap();
    parent.close().unwrap();
    let trial = at.fork("trial").unwrap();
    let fork = Store::open(trial.clone(), &options()).unwrap();
    fork.insert(NOTES, 2, "fork").unwrap().wait().unwrap();
    fork.close().unwrap();
    (dir, at, trial)
}

fn has_both_notes(store: &Store) -> bool {
    [1, 2].map(|key| note(store, key).unwrap()) == ["parent", "fork"]
}

#[test]
fn a_closed_fork_holds_its_state_until_it_is_removed() {
    let (dir, at, parent) = new_volume(&options());
    let pages = new_pages(&parent, 2048, 1);
    parent.create_fork("trial", None).unwrap();
    overwrite_and_compact(&parent, &pages, 2);
    let [listed] = &parent.forks()[..] else { panic!() };
    assert!(listed.name.as_deref() == Some("trial") && listed.held > 4 << 20 && listed.device_bytes > Some(0));
    let metrics = parent.health().prometheus();
    assert!(metrics.contains(&format!("\nquorate_fork_held_bytes {}\n", listed.held)), "{metrics}");
    assert!(metrics.contains("\nquorate_named_forks 1\n"), "{metrics}");
    let fork = Volume::open(at.fork("trial").unwrap(), &options()).unwrap();
    assert!(fork.is_fork() && !parent.is_fork() && have_only(&fork, &pages, 1));
    assert!(matches!(parent.create_fork("trial", None), Err(ForkError::Exists(_))));
    assert!(matches!(parent.remove_fork("trial"), Err(ForkError::InUse(_))));
    fork.create_fork("inner", None).unwrap();
    fork.clone().close().unwrap();
    assert!(matches!(parent.remove_fork("trial"), Err(ForkError::HasForks(_))));
    Volume::open_read_only(at.fork("trial").unwrap(), &options()).unwrap().remove_fork("inner", &options()).unwrap();
    parent.remove_fork("trial").unwrap();
    assert!(matches!(parent.remove_fork("trial"), Err(ForkError::Missing(_))));
    assert!(parent.compact(PATIENCE) && parent.health().history.held_by_snapshots == 0);
    assert!(common::azs(dir.path()).iter().all(|az| !az.join("forks").exists()));
    for wrong in ["", "..", "a/b", "-a", "a b", "ä", &"a".repeat(65)] {
        assert!(matches!(parent.create_fork(wrong, None), Err(ForkError::Name(_))), "{wrong}");
    }
    assert!(parent.create_fork("trial", Some("no such snapshot".into())).is_err());
    assert!(parent.forks().is_empty() && !at.fork("trial").unwrap().paths()[0].exists());
}

#[test]
fn a_store_makes_lists_opens_and_removes_named_forks() {
    #[cfg(feature = "encrypt")]
    let of_parent = options().keys(quorate::Keys::secret(quorate::Secret::new(&[1; 32])));
    #[cfg(not(feature = "encrypt"))]
    let of_parent = options();
    let (_dir, _, volume) = new_volume(&of_parent);
    let parent = Store::over(volume).unwrap();
    // The commit is part of the fork although nobody has waited for it.
    drop(parent.insert(NOTES, 1, "parent").unwrap());
    assert_eq!(parent.create_fork("trial").unwrap().name, parent.forks()[0].name);
    let fork = parent.open_fork("trial", &options()).unwrap();
    fork.insert(NOTES, 2, "fork").unwrap().wait().unwrap();
    assert!(has_both_notes(&fork) && note(&parent, 2).is_none());
    assert_eq!(parent.remove_fork("trial").unwrap_err().kind(), quorate::ErrorKind::Retry);
    fork.close().unwrap();
    parent.remove_fork("trial").unwrap();
    assert_eq!(parent.open_fork("trial", &options()).map(drop).unwrap_err().kind(), quorate::ErrorKind::NotFound);
}

#[test]
fn a_fork_without_its_parent_is_refused() {
    let (dir, at, trial) = with_trial();
    let is_refused = |at: &Placement| {
        let opens = [
            Volume::open(at.clone(), &options()).map(drop),
            Volume::open_read_only(at.clone(), &options()).map(drop),
            Volume::join(at.clone(), &options()).map(drop),
        ];
        opens.iter().all(|open| matches!(open, Err(OpenError::Fork { .. })))
    };
    let elsewhere = common::placement(&dir.path().join("elsewhere"));
    trial.paths().iter().zip(elsewhere.paths()).for_each(|(from, to)| common::copy(from, to));
    assert!(is_refused(&elsewhere));
    // These are the directories that a removal leaves if it is killed.
    let parent = Volume::open(at, &options()).unwrap();
    parent.remove_fork("trial").unwrap();
    trial.paths().iter().zip(elsewhere.paths()).for_each(|(to, from)| common::copy(from, to));
    assert!(is_refused(&trial));
    parent.create_fork("trial", None).unwrap();
    assert_eq!(note(&Store::open(trial, &options()).unwrap(), 2), None);
}

#[test]
#[ignore = "slow: .ci/tests runs it"]
fn a_fork_survives_the_loss_of_each_disk_in_turn() {
    let (dir, at, trial) = with_trial();
    let mut family = vec![at.clone(), trial.clone()];
    for (name, az) in ["a", "b", "c"].into_iter().zip(common::azs(dir.path())) {
        fs::remove_dir_all(&az).unwrap();
        let parent = Store::open(at.clone(), &options()).unwrap();
        let fork = Store::open(trial.clone(), &options()).unwrap();
        let scratch = fork.scratch_fork(&options()).unwrap();
        scratch.insert(NOTES, 3, "on four slots").unwrap().wait().unwrap();
        assert!(has_both_notes(&fork) && has_both_notes(&scratch) && !az.exists());
        parent.volume().create_fork(name, None).unwrap();
        family.push(at.fork(name).unwrap());
        drop((scratch, fork, parent));
        fs::create_dir(&az).unwrap();
        for at in &family {
            let volume = Volume::open(at.clone(), &options()).unwrap();
            assert!(volume.wait_repaired(PATIENCE));
            volume.close().unwrap();
            assert!(Volume::open_read_only(at.clone(), &options()).unwrap().verify().is_clean());
        }
    }
}

#[test]
fn an_open_fork_fills_a_new_disk_once_its_parent_has() {
    let (dir, at, trial) = with_trial();
    let fork = Store::open(trial.clone(), &options()).unwrap();
    for (key, az) in (10..).zip(common::azs(dir.path())) {
        common::lose_az(&az);
        fs::create_dir(&az).unwrap();
        fork.insert(NOTES, key, "on four slots").unwrap().wait().unwrap();
        assert!(!az.join("forks").exists());
        let parent = Volume::open(at.clone(), &options()).unwrap();
        assert!(parent.wait_repaired(PATIENCE));
        parent.close().unwrap();
        let is_repaired = || az.join("forks/trial").exists() && fork.volume().wait_repaired(PATIENCE);
        until_or(is_repaired, || format!("{:#?}", fork.volume().health()));
    }
    assert!(matches!(Volume::open(trial.clone(), &options()), Err(OpenError::Locked { .. })));
    let removal = Volume::open_read_only(at, &options()).unwrap().remove_fork("trial", &options());
    assert!(matches!(removal, Err(ForkError::InUse(_))), "{removal:?}");
    fork.close().unwrap();
    assert!(Volume::open_read_only(trial.clone(), &options()).unwrap().verify().is_clean());
    let fork = Store::open(trial, &options()).unwrap();
    assert!(has_both_notes(&fork) && (10..13).all(|key| note(&fork, key).is_some()));
}

#[test]
fn an_open_fork_reads_its_parents_state_from_new_disks() {
    let (dir, at, parent) = new_volume(&options());
    let pages = new_pages(&parent, 8, 1);
    parent.create_fork("trial", None).unwrap();
    parent.close().unwrap();
    let fork = Volume::open(at.fork("trial").unwrap(), &options()).unwrap();
    for slot in 0..6 {
        let place = common::azs(dir.path())[slot / 2].join(format!("slot-{slot}"));
        let dead = dir.path().join(format!("dead-{slot}"));
        fs::rename(&place, &dead).unwrap();
        common::copy(&dead, &place);
        // Open descriptors would still read a file that is only deleted.
        dead.read_dir().unwrap().for_each(|file| fs::write(file.unwrap().path(), "").unwrap());
    }
    assert!(have_only(&fork, &pages, 1));
}

#[test]
fn members_follow_a_fork_and_take_it_over_and_its_clone_stands_alone() {
    let (dir, _, trial) = with_trial();
    let first = Store::open(trial.clone(), &options()).unwrap();
    let heir = Store::join(trial, &options().heir(0).silent_after(PATIENCE)).unwrap();
    assert_eq!(heir.read_fresh(PATIENCE).unwrap().table(NOTES).unwrap().len().unwrap(), 2);
    first.close().unwrap();
    let second = heir.wait_writer(PATIENCE).unwrap();
    second.replace_file("new", &b"of the heir"[..]).unwrap().1.wait().unwrap();
    let other = common::in_memory();
    second.volume().view().clone_to(other.path(), &options()).unwrap().close().unwrap();
    heir.member().clone().leave().unwrap();
    drop(dir);
    let clone = Store::open(other.path(), &options()).unwrap();
    assert!(has_both_notes(&clone) && !clone.volume().is_fork());
    clone.read().unwrap().verify().unwrap();
}

#[cfg(feature = "encrypt")]
#[test]
fn a_change_of_keys_beside_the_making_of_a_fork_leaves_no_fork_with_former_keys() {
    use quorate::{Keys, Secret};
    let key = |byte| Keys::secret(Secret::new(&[byte; 32]));
    let (_dir, at, parent) = new_volume(&options().keys(key(0)));
    let (mut random, mut present) = (Random::seeded(), 0u8);
    let begun = std::time::Instant::now();
    parent.create_fork("trial", None).unwrap();
    let micros = begun.elapsed().as_micros() as u64;
    parent.remove_fork("trial").unwrap();
    for _ in common::rounds(8, 100) {
        let (made, changed) = std::thread::scope(|scope| {
            let made = scope.spawn(|| parent.create_fork("trial", None));
            let_time_pass(Duration::from_micros(random.below(micros)));
            let changed = parent.rekey(key(present + 1));
            (made.join().unwrap(), changed)
        });
        changed.unwrap();
        present += 1;
        assert_eq!(parent.forks().len(), usize::from(made.is_ok()), "{made:?}");
        let found = Volume::open_read_only(at.clone(), &options().caretaker(true)).unwrap().health().conditions;
        assert!(found.iter().all(|it| it.name != "fork_keys_differ"), "{found:?}");
        if made.is_ok() {
            Volume::open(at.fork("trial").unwrap(), &options().keys(key(present))).unwrap().close().unwrap();
            parent.remove_fork("trial").unwrap();
        }
    }
    let keyless = Volume::open_read_only(at, &options().caretaker(true)).unwrap();
    assert!(!keyless.health().prometheus().contains("\nquorate_named_forks"));
}

#[test]
fn child_that_makes_writes_and_removes_forks() {
    let Some(at) = std::env::var_os("FORKED_VOLUME") else { return };
    let at = common::placement(at.as_ref());
    let trial = Store::open(at.fork("trial").unwrap(), &options()).unwrap();
    let next = trial.read().unwrap().table(NOTES).unwrap().len().unwrap() + 1;
    std::thread::spawn(move || {
        for key in next..u64::MAX {
            trial.insert(NOTES, key, "more").unwrap().wait().unwrap();
            say(format_args!("acknowledged {key}"));
        }
    });
    let parent = Volume::open(at, &options()).unwrap();
    say("forking");
    for _ in 0..1000 {
        parent.create_fork("passing", None).unwrap();
        parent.remove_fork("passing").unwrap();
    }
}

#[test]
#[ignore = "slow: .ci/tests runs it"]
fn kills_lose_no_commit_of_a_fork_and_leave_a_fork_whole_or_not_at_all() {
    let (dir, at, trial) = with_trial();
    let (mut random, passing) = (Random::seeded(), at.fork("passing").unwrap());
    for _ in common::rounds(4, 100) {
        let variables = [("FORKED_VOLUME", dir.path().display().to_string())];
        let child = Child::start(child_that_makes_writes_and_removes_forks, &variables);
        child.until("forking", PATIENCE).unwrap();
        let_time_pass(Duration::from_millis(random.below(400)));
        let last = child.kill().iter().filter_map(|line| line.strip_prefix("acknowledged ")?.parse().ok()).max();
        let fork = Store::open(trial.clone(), &options()).unwrap();
        assert!(has_both_notes(&fork) && (1..=last.unwrap_or(0)).all(|key| note(&fork, key).is_some()));
        let parent = Volume::open(at.clone(), &options()).unwrap();
        let is_listed = parent.forks().len() == 2;
        assert_eq!(
            Store::open(passing.clone(), &options()).map(|fork| note(&fork, 1)).ok().flatten().is_some(),
            is_listed
        );
        assert!(matches!(parent.remove_fork("passing"), Ok(()) | Err(ForkError::Missing(_))));
        assert!(parent.forks().len() == 1 && passing.paths().iter().all(|az| !az.exists()));
        parent.close().unwrap();
        fork.close().unwrap();
    }
}

/// The archive has the volume `db`. Its files `kept`, `changed` and `removed` each had 20,000 bytes `p` when the fork `trial`
/// was made. The fork has replaced the second by "fork", and removed the third. The parent has then removed the first.
#[test]
fn a_stored_fork_is_read_and_written() {
    let dir = common::dir();
    let archive = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/vectors/fork.tar.gz");
    assert!(common::run("tar", &["-xzf", archive.to_str().unwrap(), "-C", dir.path().to_str().unwrap()]));
    let trial = Placement::from(dir.path().join("db")).fork("trial").unwrap();
    let superblock = trial.paths()[0].join("slot-0").read_dir().unwrap().map(|entry| entry.unwrap().path());
    let superblock = superblock.filter(|path| path.to_string_lossy().contains("epoch-")).max().unwrap();
    assert_eq!(fs::read(superblock).unwrap()[16], 1 << 4, "the bit for which earlier releases refuse it");
    for round in 0..2 {
        let fork = Store::open(trial.clone(), &Options::default()).unwrap();
        let txn = fork.read().unwrap();
        for (name, expected) in [("kept", vec![b'p'; 20_000]), ("changed", b"fork".to_vec())] {
            let mut bytes = vec![0; 30_000];
            let len = txn.file(name).unwrap().read_at(0, &mut bytes).unwrap();
            assert!(bytes[..len] == expected, "{name}");
        }
        assert_eq!(txn.files().unwrap().len(), 2 + round);
        txn.verify().unwrap();
        fork.replace_file("new", &[7; 50_000][..]).unwrap().1.wait().unwrap();
        fork.close().unwrap();
    }
}

#[cfg(feature = "sqlite")]
#[test]
fn a_uri_of_sqlite_names_a_fork() {
    if !common::in_own_process(a_uri_of_sqlite_names_a_fork) {
        return;
    }
    let (_dir, at, parent) = new_volume(&options());
    parent.close().unwrap();
    quorate::sqlite::register_by_uri(&options()).unwrap();
    let volume = at.paths().iter().map(|az| az.to_str().unwrap()).collect::<Vec<_>>().join(",");
    let open =
        |more: &str| rusqlite::Connection::open(format!("file:app.db?vfs=quorate&linger=0&volume={volume}{more}"));
    let sum = |db: &rusqlite::Connection| db.query_row("SELECT sum(n) FROM t", [], |row| row.get::<_, i64>(0)).unwrap();
    let parent = open("").unwrap();
    parent.execute_batch("CREATE TABLE t(n); INSERT INTO t VALUES (1)").unwrap();
    Volume::open_read_only(at, &options()).unwrap().create_fork("trial", None, &options()).unwrap();
    let (fork, other) = (open("&fork=trial").unwrap(), open("&fork=trial").unwrap());
    assert_eq!(sum(&other), 1);
    fork.execute_batch("INSERT INTO t VALUES (10)").unwrap();
    parent.execute_batch("INSERT INTO t VALUES (100)").unwrap();
    assert_eq!([&parent, &fork, &other, &open("&fork=trial&mode=ro").unwrap()].map(sum), [101, 11, 11, 11]);
    for (wrong, words) in [("&fork=other", "there is no fork"), ("&fork=", "is empty")] {
        assert!(open(wrong).is_err() && quorate::sqlite::last_error().unwrap().to_string().contains(words), "{wrong}");
    }
}
