//! Every key of a volume opens its forks, and changes of keys and reseals cover them.

use super::{NOTES, new_volume, note, options};
use crate::common::{self, PATIENCE};
use quorate::{ConditionKind, HistoryError, KeyError, Keys, OpenError, Options, Placement, Secret, Store, Volume};
use std::path::Path;

fn key(byte: u8) -> Keys {
    Keys::secret(Secret::new(&[byte; 32]))
}

/// The key 0 stands for none.
fn with(byte: u8) -> Options {
    options().pack(false).keys((byte > 0).then(|| key(byte)))
}

fn write(at: &Placement, byte: u8, number: u64, text: &str) {
    let store = Store::open(at.clone(), &with(byte)).unwrap();
    store.insert(NOTES, number, text).unwrap().wait().unwrap();
    store.close().unwrap();
}

fn read(at: &Placement, byte: u8, number: u64) -> String {
    let reader = Volume::open_read_only(at.clone(), &with(byte)).unwrap();
    note(&Store::over(reader.scratch_fork(None, &with(byte).rescue(true)).unwrap()).unwrap(), number).unwrap()
}

fn is_on_disk(dir: &Path, text: &str) -> bool {
    common::run("grep", &["-rqF", "-D", "skip", text, dir.to_str().unwrap()])
}

fn forks_with_other_keys(at: &Placement) -> Vec<String> {
    let all = Volume::open_read_only(at.clone(), &options().caretaker(true)).unwrap().health().conditions;
    assert!(all.iter().all(|it| it.kind() != Some(ConditionKind::WriterDied)), "{all:?}");
    all.iter().filter(|it| it.kind() == Some(ConditionKind::ForkKeysDiffer)).map(|it| it.relation.to_string()).collect()
}

/// A volume, its fork and that one's fork. Each has written a note.
fn family(byte: u8) -> (tempfile::TempDir, [Placement; 3]) {
    let (dir, root, volume) = new_volume(&with(byte));
    volume.close().unwrap();
    let outer = root.fork("outer").unwrap();
    let inner = outer.fork("inner").unwrap();
    for (at, number, text, fork) in [(&root, 0, "of the root", "outer"), (&outer, 1, "of the outer", "inner")] {
        write(at, byte, number, text);
        Volume::open_read_only(at.clone(), &with(byte)).unwrap().create_fork(fork, None, &with(byte)).unwrap();
    }
    write(&inner, byte, 2, "of the inner");
    (dir, [root, outer, inner])
}

fn rename_forks(at: &Placement, from: &str, to: &str) {
    at.paths().iter().for_each(|az| std::fs::rename(az.join(from), az.join(to)).unwrap());
}

#[test]
fn a_spare_key_opens_joins_forks_and_clones_a_fork_that_was_made_without_it() {
    let (_dir, at, volume) = new_volume(&options().keys(key(1).and(key(2))));
    volume.close().unwrap();
    Volume::open_read_only(at.clone(), &with(1)).unwrap().create_fork("outer", None, &with(1)).unwrap();
    let outer = at.fork("outer").unwrap();
    write(&outer, 1, 1, "kept");
    Volume::join(outer.clone(), &with(2)).unwrap().leave().unwrap();
    let fork = Volume::open(outer.clone(), &with(2)).unwrap();
    fork.create_fork("inner", None).unwrap();
    assert_eq!(read(&outer.fork("inner").unwrap(), 1, 1), "kept");
    let other = common::in_memory();
    fork.view().clone_to(other.path(), &options()).unwrap().close().unwrap();
    assert_eq!(read(&other.path().into(), 2, 1), "kept");
    let refused = Volume::open_read_only(outer, &with(3));
    assert!(matches!(refused, Err(OpenError::Key(KeyError::Wrong { needed, .. })) if needed.len() == 2));
    assert_eq!(forks_with_other_keys(&at), [""; 0]);
}

#[test]
#[ignore = "slow: .ci/tests runs it"]
fn new_keys_and_a_reseal_reach_open_and_closed_forks() {
    for former in [0, 1] {
        let (dir, [root, outer, inner]) = family(former);
        let volume = Volume::open(root.clone(), &with(former)).unwrap();
        let deaf = Volume::open(outer.clone(), &with(former).door(false)).unwrap();
        let refused = volume.rekey(key(2));
        assert!(
            matches!(&refused, Err(HistoryError::Key(KeyError::Fork { name, .. })) if name == "outer"),
            "{refused:?}"
        );
        deaf.close().unwrap();
        let open = Store::open(outer.clone(), &with(former)).unwrap();
        volume.rekey(key(2)).unwrap();
        open.insert(NOTES, 3, "after the change").unwrap().wait().unwrap();
        assert!(!is_on_disk(dir.path(), "after the change"));
        assert_eq!(forks_with_other_keys(&root), [""; 0]);
        for at in [&outer, &inner] {
            assert!(matches!(Volume::open_read_only(at.clone(), &with(former)), Err(OpenError::Key(_))));
            let sealing = Volume::open_read_only(at.clone(), &with(2)).unwrap().own_health().sealing.unwrap();
            assert_eq!(Vec::from_iter(sealing.keys.into_iter().map(|(id, _)| id)), key(2).ids().unwrap());
        }
        assert_eq!(is_on_disk(dir.path(), "of the inner"), former == 0);
        assert!(volume.reseal(PATIENCE).unwrap());
        assert!(!is_on_disk(dir.path(), "of the inner"));
        assert_eq!([0, 1, 2].map(|number| read(&inner, 2, number)), ["of the root", "of the outer", "of the inner"]);
        for (volume, fork) in [(&volume, "outer"), (open.volume(), "inner")] {
            let left = volume.own_health().sealing.unwrap();
            assert_eq!((left.held_by_forks, left.held_by_history), (vec![Some(fork.into())], false));
        }
    }
}

#[test]
#[ignore = "slow: .ci/tests runs it"]
fn forks_that_a_change_has_not_reached_open_with_the_new_key_and_take_it_before_they_write() {
    for former in [0, 1] {
        let (dir, [root, outer, inner]) = family(former);
        rename_forks(&root, "forks", "hidden");
        let volume = Volume::open(root.clone(), &with(former)).unwrap();
        for byte in [2, 3] {
            volume.rekey(key(byte)).unwrap();
            assert!(volume.reseal(PATIENCE).unwrap());
        }
        rename_forks(&root, "hidden", "forks");
        assert!(matches!(Volume::open(inner.clone(), &with(former)), Err(OpenError::Key(_))));
        Volume::open(inner.clone(), &options().caretaker(true)).unwrap().close().unwrap();
        assert!(Volume::open_read_only(inner.clone(), &options().caretaker(true)).unwrap().verify().is_clean());
        assert_eq!(read(&inner, 3, 1), "of the outer");
        assert_eq!(forks_with_other_keys(&root), ["fork outer", "fork outer/inner"]);
        assert_eq!(forks_with_other_keys(&inner), ["this volume"]);
        write(&inner, 3, 3, "after the change");
        assert!(!is_on_disk(dir.path(), "after the change"));
        assert_eq!(forks_with_other_keys(&root), ["fork outer"]);
        Volume::open_read_only(root.clone(), &with(3)).unwrap().running_writer().unwrap().rekey(&key(3)).unwrap();
        assert_eq!(forks_with_other_keys(&root), [""; 0]);
        assert_eq!(read(&outer, 3, 0), "of the root");
    }
}

#[test]
#[ignore = "slow: .ci/tests runs it"]
fn forks_with_newer_keys_than_their_parent_join_it_again() {
    for former in [0, 1] {
        let (dir, [root, ..]) = family(former);
        let copies = common::in_memory();
        common::until_closed(dir.path());
        common::copy(dir.path(), &copies.path().join("older"));
        let change = |at: &Placement| {
            let volume = Volume::open(at.clone(), &with(former)).unwrap();
            volume.rekey(key(2)).unwrap();
            volume.close().unwrap();
        };
        change(&root);
        let older = common::placement(&copies.path().join("older"));
        rename_forks(&older, "forks", "hidden");
        for (from, to) in root.paths().iter().zip(older.paths()) {
            std::fs::rename(from.join("forks"), to.join("forks")).unwrap();
        }
        assert_eq!(forks_with_other_keys(&older).len(), 2);
        change(&older);
        assert_eq!(forks_with_other_keys(&older), [""; 0]);
        assert_eq!(read(&older.fork("outer").unwrap().fork("inner").unwrap(), 2, 1), "of the outer");
    }
}

#[test]
fn a_fork_is_not_blamed_for_the_first_manifest_of_an_encrypted_volume() {
    // Idle fillers make the plain beginning longer.
    let (_dir, at, volume) = new_volume(&with(1).idle_after(std::time::Duration::ZERO));
    volume.create_fork("trial", None).unwrap();
    assert!(volume.reseal(PATIENCE).unwrap());
    assert_eq!(volume.own_health().sealing.unwrap().held_by_forks, []);
    volume.close().unwrap();
    assert_eq!(Volume::open_read_only(at, &with(1)).unwrap().own_health().sealing.unwrap().held_by_forks, []);
}
