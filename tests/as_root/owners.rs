//! Files belong to the owner of the volume, also when root runs a command on it. Needs root.

use crate::common::{dir, patch, until_or};
use quorate::{Options, PageId, Slot, Volume};
use std::fs::Permissions;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::time::Duration;

/// An owner and a group that this machine need not know.
const SERVICE: (u32, u32) = (64001, 64002);

/// Everything below a directory, links and the directory itself included.
fn all_below(at: &Path) -> Vec<PathBuf> {
    let mut all = vec![at.to_path_buf()];
    if at.is_dir() && !at.is_symlink() {
        all.extend(std::fs::read_dir(at).unwrap().flat_map(|entry| all_below(&entry.unwrap().path())));
    }
    all
}

#[test]
#[ignore = "needs root: makes files for another user"]
fn what_root_makes_belongs_to_the_owner_of_the_volume() {
    let temp = dir();
    let make = |name: &str| {
        let path = temp.path().join(name);
        std::fs::create_dir(&path).unwrap();
        std::os::unix::fs::chown(&path, Some(SERVICE.0), Some(SERVICE.1)).unwrap();
        std::fs::set_permissions(&path, Permissions::from_mode(0o750)).unwrap();
        path
    };
    let (at, clone, given, apart) = (make("volume"), make("clone"), temp.path().join("given"), make("apart"));
    let check = |below: &Path| {
        for path in all_below(below) {
            let found = path.symlink_metadata().unwrap();
            assert_eq!((found.uid(), found.gid()), SERVICE, "{}", path.display());
            let is_slots = path.parent().unwrap().to_string_lossy().contains("slot-");
            assert!(!found.is_file() || !is_slots || found.mode() & 0o777 == 0o600, "{}", path.display());
            let is_made = found.is_dir() && !path.starts_with(&given);
            assert!(!is_made || found.mode() & 0o777 == 0o750, "{}", path.display());
        }
    };
    let options = Options::default();
    let volume = Volume::create(at.as_path(), &options).unwrap();
    patch(&volume, PageId::ROOT, 0, b"root's");
    volume.snapshot("by root").unwrap();
    // A directory that root has made beforehand, and one that the volume makes.
    std::fs::create_dir(&given).unwrap();
    volume.replace(Slot(1), &given).unwrap();
    volume.replace(Slot(4), apart.join("new")).unwrap();
    // A slot whose directory has vanished is made again.
    crate::common::remove_live(&at.join("az-1/slot-2"));
    let is_whole = || volume.wait_repaired(Duration::from_secs(1)) && volume.health().whole() == 6;
    until_or(is_whole, || format!("{:?}", volume.health().slots));
    volume.view().clone_to(clone.as_path(), &options).unwrap().close().unwrap();
    [&at, &clone, &given, &apart].into_iter().for_each(|below| check(below));
    volume.close().unwrap();
    [&at, &clone, &given, &apart].into_iter().for_each(|below| check(below));
}

#[cfg(feature = "backup")]
#[test]
#[ignore = "needs root: makes files for another user"]
fn an_audit_file_and_a_bucket_that_root_makes_belong_to_the_owner_of_their_directory() {
    use quorate::backup::{Audit, Backup, Bucket};
    let temp = dir();
    let at = temp.path().join("volume");
    std::fs::create_dir(&at).unwrap();
    [temp.path(), &at]
        .map(|dir| std::os::unix::fs::chown(dir, Some(SERVICE.0), Some(SERVICE.1)))
        .into_iter()
        .for_each(Result::unwrap);
    let bucket = Bucket::url(&format!("file://{}/bucket", temp.path().display())).unwrap();
    let options = Options::default().audit(Audit::open(temp.path().join("audit")).unwrap()).backup(Backup::to(bucket));
    let volume = Volume::create(at.as_path(), &options).unwrap();
    patch(&volume, PageId::ROOT, 0, b"root's");
    volume.close().unwrap();
    for path in all_below(temp.path()) {
        assert_eq!(path.symlink_metadata().unwrap().uid(), SERVICE.0, "{}", path.display());
    }
}
