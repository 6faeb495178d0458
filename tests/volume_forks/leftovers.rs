//! Directories under a fork's name are deleted only if they hold that fork, or what is left of one.

use super::named::with_trial;
use super::{note, options};
use crate::common;
use quorate::{ErrorKind, Placement, Store, Volume};
use std::fs;

fn rename(from: &Placement, to: &Placement) {
    from.paths().iter().zip(to.paths()).for_each(|(from, to)| fs::rename(from, to).unwrap());
}

/// Neither a creation nor a removal of the fork `other` may go on.
fn assert_refused(at: &Placement, words: &str) {
    let parent = Volume::open(at.clone(), &options()).unwrap();
    for e in [parent.create_fork("other", None).unwrap_err(), parent.remove_fork("other").unwrap_err()] {
        assert!(e.kind() == ErrorKind::Invalid && e.to_string().contains(words), "{e}");
    }
}

fn own_note(fork: Placement) -> Option<String> {
    note(&Store::open(fork, &options()).unwrap(), 2)
}

#[test]
fn a_fork_in_the_directories_of_another_name_is_not_deleted() {
    let (_dir, at, trial) = with_trial();
    let other = at.fork("other").unwrap();
    rename(&trial, &other);
    assert_refused(&at, "belongs to a fork with another name");
    rename(&other, &trial);
    assert_eq!(own_note(trial).as_deref(), Some("fork"));
}

#[test]
fn another_volume_and_foreign_files_are_not_deleted() {
    let (dir, at, _) = with_trial();
    let other = at.fork("other").unwrap();
    fs::create_dir(dir.path().join("volume")).unwrap();
    let volume = Placement::from(common::make_azs(&dir.path().join("volume")));
    Volume::create(volume.clone(), &options()).unwrap().close().unwrap();
    rename(&volume, &other);
    assert_refused(&at, "is not a fork");
    rename(&other, &volume);
    Volume::open(volume, &options()).unwrap().close().unwrap();

    let notes = other.paths()[1].join("notes");
    fs::create_dir(&other.paths()[1]).unwrap();
    fs::write(&notes, "mine").unwrap();
    assert_refused(&at, "is not a file of a fork");
    assert!(notes.exists());
}

#[test]
fn a_fork_with_foreign_files_is_neither_removed_nor_reset() {
    let (_dir, at, trial) = with_trial();
    let notes = trial.paths()[1].join("notes");
    fs::write(&notes, "mine").unwrap();
    let parent = Volume::open(at, &options()).unwrap();
    for e in [parent.remove_fork("trial").unwrap_err(), parent.reset_fork("trial", None).unwrap_err()] {
        assert!(e.to_string().contains("is not a file of a fork"), "{e}");
    }
    assert_eq!(own_note(trial).as_deref(), Some("fork"));
    fs::remove_file(notes).unwrap();
    parent.remove_fork("trial").unwrap();
}

/// A link leads from the one name to the other, as a file system does that ignores case.
#[test]
fn a_fork_does_not_open_under_another_spelling() {
    let (_dir, at, trial) = with_trial();
    for name in ["Trial", "trial."] {
        let alias = at.fork(name).unwrap();
        // The file system of the tests may ignore case itself.
        alias.paths().iter().filter(|az| !az.exists()).for_each(|az| std::os::unix::fs::symlink("trial", az).unwrap());
        let written = Volume::open(alias.clone(), &options()).unwrap_err();
        let read = Volume::open_read_only(alias, &options()).unwrap_err();
        assert!([written, read].iter().all(|e| e.to_string().contains("its name is \"trial\"")));
    }
    assert_eq!(own_note(trial).as_deref(), Some("fork"));
}

#[test]
fn names_that_differ_in_case_are_two_forks_or_the_second_is_refused() {
    let (_dir, at, trial) = with_trial();
    let second = at.fork("Trial").unwrap();
    let ignores_case = second.paths()[0].exists();
    let parent = Volume::open(at, &options()).unwrap();
    assert_eq!(parent.create_fork("Trial", None).is_err(), ignores_case);
    assert_eq!(parent.reset_fork("Trial", None).is_err(), ignores_case);
    assert_eq!(parent.remove_fork("Trial").is_err(), ignores_case);
    assert_eq!(own_note(trial).as_deref(), Some("fork"));
}
