//! Older copies of some slots are put back, work goes on, and the other slots return: two histories of one volume.

use crate::common;
use quorate::{EpochNumber, OpenError, Options, PageId, Slot, Volume};
use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

#[test]
fn copies_of_a_volume_that_go_on_apart_have_different_epochs() {
    let dir = common::dir();
    let first = dir.path().join("first");
    std::fs::create_dir(&first).unwrap();
    Volume::create(first.as_path(), &Options::default()).unwrap().close().unwrap();
    let mut epochs = BTreeSet::new();
    for n in 0..3 {
        let copy = dir.path().join(n.to_string());
        common::copy(&first, &copy);
        for _ in 0..2 {
            let volume = Volume::open(copy.as_path(), &Options::default()).unwrap();
            epochs.insert(volume.health().epoch);
            volume.close().unwrap();
        }
    }
    assert_eq!(epochs.len(), 6, "{epochs:?}");
}

/// A volume on three directories, of which a backup is put back to the first two while the third is away. It returns
/// after a commit. Page 0 says which state is there.
struct Restored {
    dir: tempfile::TempDir,
}

impl Restored {
    fn new(old_commits: u8) -> Restored {
        let restored = Restored { dir: common::dir() };
        common::make_azs(restored.dir.path());
        Volume::create(restored.placement(), &Options::default()).unwrap().close().unwrap();
        restored.commit(b"backup");
        let [a, b, c] = common::azs(restored.dir.path());
        let backup = restored.dir.path().join("backup");
        std::fs::create_dir(&backup).unwrap();
        common::copy(&a, &backup.join("a"));
        common::copy(&b, &backup.join("b"));
        for _ in 0..old_commits {
            restored.commit(b"before");
        }
        std::fs::rename(&c, restored.dir.path().join("unplugged")).unwrap();
        std::fs::rename(&b, restored.dir.path().join("old-b")).unwrap();
        std::fs::remove_dir_all(&a).unwrap();
        for (az, name) in [(&a, "a"), (&b, "b")] {
            common::copy(&backup.join(name), az);
        }
        restored
    }

    fn placement(&self) -> quorate::Placement {
        common::placement(self.dir.path())
    }

    fn plug_in(&self) {
        let [.., c] = common::azs(self.dir.path());
        std::fs::rename(self.dir.path().join("unplugged"), c).unwrap();
    }

    fn commit(&self, text: &[u8; 6]) {
        let volume = Volume::open(self.placement(), &Options::default()).unwrap();
        common::patch(&volume, PageId::ROOT, 0, text);
        volume.close().unwrap();
    }

    fn read(&self, options: &Options) -> Vec<u8> {
        let reader = Volume::open_read_only(self.placement(), options).unwrap();
        reader.view().read(PageId::ROOT).unwrap()[..6].to_vec()
    }
}

#[test]
fn a_disk_that_returns_after_a_restore_undoes_nothing() {
    for old_commits in [1, 3] {
        let restored = Restored::new(old_commits);
        restored.commit(b"after!");
        restored.plug_in();
        let [.., c] = common::azs(restored.dir.path());
        let before = common::bytes_below(&c);
        assert_eq!(restored.read(&Options::default()), b"after!");
        let volume = Volume::open(restored.placement(), &Options::default()).unwrap();
        assert_eq!(&volume.read(PageId::ROOT).unwrap()[..6], b"after!");
        let faults: Vec<_> = volume.health().slots.into_iter().filter_map(|s| s.fault).collect();
        assert!(faults.len() == 2 && faults.iter().all(|f| f.contains("has diverged")), "{faults:?}");
        common::patch(&volume, PageId::ROOT, 0, b"later!");
        volume.close().unwrap();
        assert_eq!(restored.read(&Options::default()), b"later!");
        let slots = |bytes: &std::collections::BTreeMap<_, _>| {
            let in_slot = |path: &&std::path::PathBuf| path.to_string_lossy().contains("slot-");
            bytes.keys().filter(in_slot).cloned().collect::<Vec<_>>()
        };
        let after = common::bytes_below(&c);
        assert_eq!(slots(&after), slots(&before), "a slot that went on apart was written to");
        assert!(slots(&after).iter().all(|path| after[path] == before[path]));
    }
}

#[test]
fn the_user_chooses_a_branch() {
    let restored = Restored::new(2);
    restored.commit(b"after!");
    restored.plug_in();
    let branches = Volume::branches(restored.placement(), &Options::default()).unwrap();
    assert_eq!(branches.iter().map(|b| b.in_work).collect::<Vec<_>>(), [true, false], "{branches:?}");
    assert_eq!((branches[0].slots.len(), branches[0].apart.len(), branches[1].slots.len()), (4, 2, 2));
    assert!(Volume::choose_branch(restored.placement(), &Options::default(), branches[1].epoch).is_err());
    let wanted = Options::default().branch(branches[1].epoch);
    assert!(Volume::open(restored.placement(), &wanted).is_err(), "a branch is open for writing");
    // An open gives the branch in work a newer epoch, and the one before still names it. An epoch of both names none.
    restored.commit(b"after!");
    let now = Volume::branches(restored.placement(), &Options::default()).unwrap();
    assert!(now[0].epoch != branches[0].epoch && now[0].own_epochs.contains(&branches[0].epoch), "{now:?}");
    assert!(Volume::choose_branch(restored.placement(), &Options::default(), 1).is_err());
    assert_eq!(restored.read(&Options::default().branch(branches[0].epoch)), b"after!");
    #[cfg(feature = "cli")]
    {
        let azs = common::azs(restored.dir.path()).map(|az| az.to_str().unwrap().to_string()).join(",");
        let name = EpochNumber(branches[0].epoch).to_string();
        crate::command::ok(&["info", &azs, "--branch", &name]);
    }
    // The slots that went on apart are filled anew, and nothing is deleted.
    let aside = Volume::choose_branch(restored.placement(), &Options::default(), branches[0].epoch).unwrap();
    assert!(aside.len() == 2 && aside.iter().all(|path| path.read_dir().unwrap().count() > 0), "{aside:?}");
    let volume = Volume::open(restored.placement(), &Options::default()).unwrap();
    assert!(volume.wait_repaired(common::PATIENCE), "{:#?}", volume.health());
    assert_eq!((volume.health().whole(), &volume.read(PageId::ROOT).unwrap()[..6]), (6, &b"after!"[..]));
    assert!(matches!(volume.history_breaks()[..], [(_, quorate::HistoryBreak::Rewind)]));
    volume.close().unwrap();
    assert_eq!(Volume::branches(restored.placement(), &Options::default()).unwrap().len(), 1);
}

#[test]
fn a_disk_that_returns_alone_first_changes_nothing() {
    let restored = Restored::new(2);
    restored.commit(b"after!");
    restored.plug_in();
    let [a, b, c] = common::azs(restored.dir.path());
    let away = |az: &Path| az.with_extension("away");
    [&a, &b].iter().for_each(|az| std::fs::rename(az, away(az)).unwrap());
    let before = common::bytes_below(&c);
    assert!(Volume::open(restored.placement(), &Options::default()).is_err(), "two slots are open for writing");
    assert_eq!(common::bytes_below(&c), before);
    [&a, &b].iter().for_each(|az| std::fs::rename(away(az), az).unwrap());
    assert_eq!(restored.read(&Options::default()), b"after!");
    restored.commit(b"later!");
    assert_eq!(restored.read(&Options::default()), b"later!");
}

#[test]
fn one_restored_disk_is_only_older() {
    let restored = Restored::new(2);
    // The second disk is as it was before the restore, and the third one returns.
    let [_, b, _] = common::azs(restored.dir.path());
    std::fs::remove_dir_all(&b).unwrap();
    std::fs::rename(restored.dir.path().join("old-b"), &b).unwrap();
    restored.plug_in();
    assert_eq!(restored.read(&Options::default()), b"before");
    let volume = Volume::open(restored.placement(), &Options::default()).unwrap();
    assert!(volume.wait_repaired(common::PATIENCE), "{:#?}", volume.health());
    assert_eq!((volume.health().whole(), &volume.read(PageId::ROOT).unwrap()[..6]), (6, &b"before"[..]));
    volume.close().unwrap();
}

#[test]
fn the_user_decides_between_three_slots_and_three() {
    let restored = Restored::new(2);
    restored.commit(b"after!");
    restored.plug_in();
    // Slot 3 is as it was before the restore, too.
    let slot = |az: usize, slot: usize| common::azs(restored.dir.path())[az].join(format!("slot-{slot}"));
    std::fs::remove_dir_all(slot(1, 3)).unwrap();
    common::copy(&restored.dir.path().join("old-b/slot-3"), &slot(1, 3));
    let refused = Volume::open(restored.placement(), &Options::default()).unwrap_err();
    assert!(Volume::open_read_only(restored.placement(), &Options::default()).is_err());
    let text = refused.to_string();
    let OpenError::Diverged(branches) = refused else { panic!("{text}") };
    assert_eq!(branches.0.iter().map(|b| b.slots.len()).collect::<Vec<_>>(), [3, 3], "{branches:?}");
    for branch in &branches.0 {
        assert!(text.contains(&EpochNumber(branch.epoch).to_string()), "{text}");
        assert!(branch.last_commit.unwrap().elapsed().unwrap() < Duration::from_secs(3600), "{branch:?}");
    }
    assert!(text.contains("quorate choose") && text.matches("last commit 20").count() == 2, "{text}");
    for (slots, content) in [([0, 1, 2], b"after!"), ([3, 4, 5], b"before")] {
        let branch = branches.0.iter().find(|b| b.slots == slots.map(Slot)).unwrap();
        assert_eq!(restored.read(&Options::default().branch(branch.epoch)), content);
    }
    let after = branches.0.iter().find(|b| b.slots.contains(&Slot(0))).unwrap().epoch;
    assert_eq!(Volume::choose_branch(restored.placement(), &Options::default(), after).unwrap().len(), 3);
    // The choice stays.
    for _ in 0..2 {
        assert_eq!(restored.read(&Options::default()), b"after!");
        let volume = Volume::open(restored.placement(), &Options::default()).unwrap();
        assert!(volume.wait_repaired(common::PATIENCE), "{:#?}", volume.health());
        volume.close().unwrap();
    }
}

#[test]
fn a_branch_that_lacks_the_state_of_a_fork_is_chosen_only_after_its_removal() {
    choose_beside_forks(Options::default());
}

#[test]
#[cfg(feature = "encrypt")]
fn a_choice_beside_encrypted_forks_needs_the_key() {
    choose_beside_forks(Options::default().keys(quorate::Keys::secret(quorate::Secret::new(&[7; 32]))));
}

fn choose_beside_forks(options: Options) {
    let dir = common::dir();
    let at = quorate::Placement::from(common::make_azs(dir.path()));
    let slots = [0, 1, 2].map(|slot| common::slot(dir.path(), slot));
    let change = |text: &[u8], forks: &[&str]| {
        let volume = Volume::open(at.clone(), &options).unwrap();
        common::patch(&volume, PageId::ROOT, 0, text);
        forks.iter().for_each(|name| _ = volume.create_fork(name, None).unwrap());
        volume.close().unwrap();
    };
    Volume::create(at.clone(), &options).unwrap().close().unwrap();
    change(b"shared", &["old"]);
    // A twin goes on apart, and three of its slots take the place of the volume's.
    let twin = common::dir();
    let azs_of_twin = common::azs(twin.path());
    at.paths().iter().zip(&azs_of_twin).for_each(|(from, to)| common::copy(from, to));
    let other = Volume::open(azs_of_twin, &options).unwrap();
    other.create_fork("twice", None).unwrap();
    other.close().unwrap();
    change(b"before", &["new", "twice"]);
    for (number, slot) in (0..).zip(&slots) {
        std::fs::remove_dir_all(slot).unwrap();
        common::copy(&common::slot(twin.path(), number), slot);
    }
    let branches = Volume::branches(at.clone(), &options).unwrap();
    let epoch = branches.iter().find(|branch| branch.slots.contains(&Slot(0))).unwrap().epoch;
    let refused = Volume::choose_branch(at.clone(), &options, epoch);
    assert!(matches!(&refused, Err(OpenError::ForksAtRisk(names)) if names == &["new", "twice"]), "{refused:?}");
    assert!(Volume::choose_branch(at.clone(), &Options::default().caretaker(true), epoch).is_err());
    // Forks that cannot be listed may be at risk, too.
    for az in at.paths() {
        std::fs::rename(az.join("forks"), az.join("hidden")).unwrap();
        std::os::unix::fs::symlink("forks", az.join("forks")).unwrap();
    }
    let refused = Volume::choose_branch(at.clone(), &options, epoch);
    assert!(matches!(&refused, Err(OpenError::Io { path, .. }) if path.ends_with("forks")), "{refused:?}");
    for az in at.paths() {
        std::fs::remove_file(az.join("forks")).unwrap();
        std::fs::rename(az.join("hidden"), az.join("forks")).unwrap();
    }
    let read = |name: &str, options: &Options| {
        let fork = Volume::open_read_only(at.fork(name).unwrap(), options).unwrap();
        fork.view().read(PageId::ROOT).unwrap()[..6].to_vec()
    };
    for name in ["new", "twice"] {
        assert_eq!(read(name, &options.clone().rescue(true)), b"before");
        at.fork(name).unwrap().paths().iter().for_each(|az| std::fs::remove_dir_all(az).unwrap());
    }
    assert_eq!(Volume::choose_branch(at.clone(), &options, epoch).unwrap().len(), 3);
    assert_eq!(read("old", &options), b"shared");
}

#[test]
fn a_new_fork_does_not_replace_one_of_another_branch() {
    let (restored, options) = (Restored::new(2), Options::default());
    restored.commit(b"after!");
    restored.plug_in();
    let own = restored.placement().fork("trial").unwrap().paths()[2].clone();
    std::fs::create_dir_all(&own).unwrap();
    let volume = Volume::open(restored.placement(), &options).unwrap();
    assert!(matches!(volume.create_fork("trial", None), Err(quorate::ForkError::Exists(_))) && own.exists());
    volume.remove_fork("trial").unwrap();
    volume.close().unwrap();
}

mod as_root {
    use super::*;
    use std::os::unix::fs::{MetadataExt, chown};

    #[test]
    #[ignore = "needs root: gives a slot to another user"]
    fn a_slot_that_is_filled_anew_still_belongs_to_its_user() {
        let restored = Restored::new(2);
        restored.commit(b"after!");
        restored.plug_in();
        let slot = common::slot(restored.dir.path(), 4);
        chown(&slot, Some(64_001), Some(64_001)).unwrap();
        let branches = Volume::branches(restored.placement(), &Options::default()).unwrap();
        Volume::choose_branch(restored.placement(), &Options::default(), branches[0].epoch).unwrap();
        let new = slot.metadata().unwrap();
        assert_eq!((new.uid(), new.gid(), slot.read_dir().unwrap().count()), (64_001, 64_001, 0));
    }
}
