//! Files belong to the owner of the volume, also when root runs a command on it. Needs root.

use crate::common::{self, PATIENCE, dir, patch, until, until_or};
use quorate::{Options, PageId, Placement, Slot, Volume};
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

fn give_to_service(path: &Path) {
    std::os::unix::fs::chown(path, Some(SERVICE.0), Some(SERVICE.1)).unwrap();
}

#[track_caller]
fn assert_is_services(paths: impl IntoIterator<Item = PathBuf>) {
    for path in paths {
        assert_eq!(path.symlink_metadata().unwrap().uid(), SERVICE.0, "{}", path.display());
    }
}

fn in_memory() -> Options {
    Options::default().allow_volatile(true)
}

/// A closed volume with the fork `trial`, which root has created. The service owns two of the three directories.
fn volume_of_service(at: &Path) -> [PathBuf; 3] {
    let azs = common::make_azs(at);
    azs[1..].iter().for_each(|az| give_to_service(az));
    let volume = Volume::create(azs.clone(), &in_memory()).unwrap();
    volume.create_fork("trial", None).unwrap();
    volume.close().unwrap();
    assert_is_services(azs.iter().flat_map(|az| all_below(az)));
    azs
}

fn repaired(at: impl Into<Placement>) -> Volume {
    let volume = Volume::open(at, &in_memory()).unwrap();
    let is_whole = || volume.wait_repaired(PATIENCE) && volume.own_health().whole() == 6;
    until_or(is_whole, || format!("{:?}", volume.health().slots));
    volume
}

#[test]
#[ignore = "needs root: makes files for another user"]
fn a_directory_that_root_makes_on_a_new_disk_goes_to_the_owner_of_the_volume() {
    let temp = common::in_memory();
    let azs = volume_of_service(temp.path());
    for (made, is_open) in [("", false), ("slot-2", false), ("", true), ("slot-3", true)] {
        let running = is_open.then(|| repaired(azs.clone()));
        common::lose_az(&azs[1]);
        std::fs::create_dir_all(azs[1].join(made)).unwrap();
        let volume = running.unwrap_or_else(|| repaired(azs.clone()));
        until(|| volume.wait_repaired(PATIENCE) && volume.own_health().whole() == 6 && azs[1].join("slot-3").exists());
        let fork = repaired(Placement::from(azs.clone()).fork("trial").unwrap());
        fork.close().unwrap();
        volume.close().unwrap();
        assert_is_services(all_below(&azs[1]));
    }
}

#[test]
#[ignore = "needs root: makes files for another user"]
fn the_slots_tell_the_owner_in_a_directory_that_root_shares_with_a_group() {
    let temp = common::in_memory();
    let azs = volume_of_service(temp.path());
    for az in &azs {
        std::os::unix::fs::chown(az, Some(0), None).unwrap();
        std::fs::set_permissions(az, Permissions::from_mode(0o2770)).unwrap();
    }
    // Root was killed before it could give this file away.
    let left = azs[0].join("slot-0/reserve");
    std::os::unix::fs::chown(&left, Some(0), Some(0)).unwrap();
    let volume = repaired(azs.clone());
    volume.create_fork("second", None).unwrap();
    volume.reset_fork("trial", None).unwrap();
    #[cfg(feature = "cli")]
    for az in &azs {
        quorate::side_files::Secrets::default().only(az).write(quorate::side_files::TOKEN_KEY, "key").unwrap();
    }
    for az in &azs {
        assert_eq!(az.metadata().unwrap().uid(), 0);
        assert_is_services(all_below(az).into_iter().skip(1));
    }
}

#[test]
#[ignore = "needs root: makes files for another user"]
fn root_refuses_a_directory_that_the_owner_could_not_use() {
    let temp = common::in_memory();
    let azs = volume_of_service(temp.path());
    let volume = repaired(azs.clone());
    let closed = temp.path().join("closed");
    std::fs::create_dir(&closed).unwrap();
    std::fs::set_permissions(&closed, Permissions::from_mode(0o700)).unwrap();
    let refusal = volume.replace(Slot(0), closed.join("copy")).unwrap_err().to_string();
    assert!(refusal.contains("closed") && refusal.contains("cannot enter"), "{refusal}");

    // The disk that a slot was moved to is replaced.
    let moved = temp.path().join("moved");
    volume.replace(Slot(0), &moved).unwrap();
    volume.close().unwrap();
    std::fs::remove_dir_all(&moved).unwrap();
    std::fs::create_dir(&moved).unwrap();
    let volume = Volume::open(azs.clone(), &in_memory()).unwrap();
    assert!(volume.wait_repaired(PATIENCE));
    assert_eq!(volume.own_health().whole(), 5);
    volume.close().unwrap();
    let fault = Volume::open_read_only(azs.clone(), &in_memory()).unwrap().own_health().slots[0].fault.clone().unwrap();
    assert!(fault.contains(&format!("`chown {} {}`", SERVICE.0, moved.display())), "{fault}");
    assert_eq!((all_below(&moved).len(), moved.metadata().unwrap().uid()), (1, 0));
    give_to_service(&moved);
    repaired(azs).close().unwrap();
    assert_is_services(all_below(&moved));
}

#[cfg(feature = "cli")]
#[test]
#[ignore = "needs root: runs the command as other users"]
fn the_owner_can_write_what_a_member_of_its_group_creates() {
    use std::os::unix::process::CommandExt;
    let (temp, program) = common::dir_for_other_accounts(env!("CARGO_BIN_EXE_quorate").as_ref());
    give_to_service(temp.path());
    let at = temp.path().join("volume");
    let run_as = |user: u32, arguments: &[&str]| {
        let mut command = std::process::Command::new(&program);
        let output = command.uid(user).gid(SERVICE.1).current_dir(&temp).args(arguments).output().unwrap();
        assert!(output.status.success(), "{user} {arguments:?}: {output:?}");
    };
    run_as(SERVICE.0, &["create", "volume"]);
    assert!(common::run("chmod", &["-R", "g+rwX", at.to_str().unwrap()]));
    std::fs::remove_dir_all(at.join("az-1/slot-2")).unwrap();
    run_as(SERVICE.0 + 2, &["repair", "volume"]);
    for path in all_below(&at) {
        assert_eq!(path.metadata().unwrap().mode() & 0o060, 0o060, "{}", path.display());
    }
    run_as(SERVICE.0, &["repair", "volume"]);
}
