//! Disks that are not mounted, mounted late, new or emptied.

use crate::common::{self, Mount, run, until};
use quorate::{Away, Event, Options, PageId, Placement, Volume};
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

/// Three disks with a volume, of which each AZ lies `below` a mount point, which may be that itself.
struct Disks {
    mounts: Vec<Mount>,
    azs: Vec<PathBuf>,
    _dir: tempfile::TempDir,
}

impl Disks {
    fn new(below: &str) -> Disks {
        let dir = common::dir();
        let mut mounts = Vec::new();
        for name in ["disk-a", "disk-b", "disk-c"] {
            mounts.push(Mount::new(dir.path(), name, 32));
        }
        let azs: Vec<PathBuf> = mounts.iter().map(|m| m.path.join(below)).collect();
        azs.iter().for_each(|az| fs::create_dir_all(az).unwrap());
        let volume = Volume::create(Placement::new(&azs), &options()).unwrap();
        common::patch(&volume, PageId::ROOT, 0, &[1]);
        volume.close().unwrap();
        Disks { mounts, azs, _dir: dir }
    }

    fn at(&self) -> Placement {
        Placement::new(&self.azs)
    }

    fn last(&self) -> &Mount {
        &self.mounts[2]
    }
}

fn options() -> Options {
    Options::default().pg_size(64 << 20)
}

/// Opens the volume, and collects its events.
fn open(at: Placement) -> (Volume, Arc<Mutex<Vec<Event>>>) {
    let events = Arc::new(Mutex::new(Vec::new()));
    let all = events.clone();
    let options = options().on_event(move |event: &Event| all.lock().unwrap().push(*event));
    (Volume::open(at, &options).unwrap(), events)
}

fn is_not_mounted(event: &Event) -> bool {
    matches!(event, Event::SlotLeft { why: Away::NotMounted, .. })
}

/// Waits until all six copies are whole, and lie on the disks.
fn wait_until_whole(volume: &Volume, azs: &[PathBuf]) {
    let slot = |s: usize| azs[s / 2].join(format!("slot-{s}/seg-00000000"));
    let is_whole = || volume.health().whole() == 6 && (0..6).all(|s| slot(s).exists());
    until(is_whole);
}

/// The files of a directory, without the lock files that a closed volume may leave.
fn names(directory: &Path) -> Vec<String> {
    let names = fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().file_name().into_string().unwrap());
    names.filter(|name| !name.starts_with("lock-")).collect()
}

/// The slots lie at the mount points themselves, which look like blank disks when nothing is mounted there.
#[test]
#[ignore = "needs root: mounts file systems"]
fn a_disk_that_is_not_mounted_gets_no_copy_and_rejoins_when_it_is_mounted() {
    let disks = Disks::new("");
    assert!(disks.last().unmount());
    let (volume, events) = open(disks.at());
    let away = || volume.health().slots.iter().filter(|s| s.away == Some(Away::NotMounted)).count();
    until(|| away() == 2);
    common::patch(&volume, PageId::ROOT, 0, &[2]);
    // A reader, as `quorate info` is one, names the command.
    let reader = Volume::open_read_only(disks.at(), &options()).unwrap();
    let fault = reader.health().slots[4].fault.clone().unwrap();
    let command = format!("mkdir {}", disks.azs[2].join("slot-4").display());
    assert!(fault.contains("mount the disk") && fault.contains(&command), "{fault}");
    assert_eq!(names(&disks.azs[2]), [""; 0], "a copy is made at the mount point");
    assert!(disks.last().mount_again());
    wait_until_whole(&volume, &disks.azs);
    volume.close().unwrap();
    assert_eq!(events.lock().unwrap().iter().filter(|event| is_not_mounted(event)).count(), 2);
    assert!(disks.last().unmount());
    assert_eq!(names(&disks.azs[2]), [""; 0]);
    // The user's word: the copy shall lie there all the same.
    fs::create_dir(disks.azs[2].join("slot-4")).unwrap();
    let (volume, _) = open(disks.at());
    until(|| volume.health().slots[4].away.is_none());
    assert!(!disks.azs[2].join("slot-5").exists());
    volume.close().unwrap();
}

/// The AZs lie in a directory on each disk. The new disk is empty, also without that directory.
#[test]
#[ignore = "needs root: mounts file systems"]
fn a_new_disk_is_filled_without_a_command() {
    let disks = Disks::new("vol");
    assert!(disks.last().unmount());
    let (volume, _) = open(disks.at());
    common::patch(&volume, PageId::ROOT, 0, &[2]);
    assert_eq!(names(&disks.last().path), [""; 0], "a copy is made at the mount point");
    // Beside a writer, and then once more before it opens the volume.
    assert!(disks.last().format() && disks.last().mount_again());
    wait_until_whole(&volume, &disks.azs);
    volume.close().unwrap();
    assert!(disks.last().unmount() && disks.last().format() && disks.last().mount_again());
    let (volume, _) = open(disks.at());
    wait_until_whole(&volume, &disks.azs);
    // An emptied disk is a new one.
    volume.close().unwrap();
    fs::remove_dir_all(&disks.azs[2]).unwrap();
    let (volume, events) = open(disks.at());
    wait_until_whole(&volume, &disks.azs);
    volume.close().unwrap();
    assert!(!events.lock().unwrap().iter().any(is_not_mounted));
    // With a file on it, the disk may be the wrong one: the directory is left to the user.
    fs::remove_dir_all(&disks.azs[2]).unwrap();
    fs::write(disks.last().path.join("somebody's"), "").unwrap();
    let (volume, _) = open(disks.at());
    volume.close().unwrap();
    assert!(!disks.azs[2].exists());
}

/// All AZs are plain directories first. A disk is then mounted over one, and a bind mount over another.
#[test]
#[ignore = "needs root: mounts file systems"]
fn a_disk_that_is_mounted_over_a_plain_directory_is_filled_with_an_event() {
    // A plain directory lies on the root file system, and the tests' directory may be a mount of its own.
    let dir = tempfile::tempdir_in("/").unwrap();
    let azs = common::make_azs(dir.path());
    let disk = Mount::new(dir.path(), "disk", 32);
    let volume = Volume::create(azs.clone(), &options()).unwrap();
    common::patch(&volume, PageId::ROOT, 0, &[1]);
    volume.close().unwrap();
    for (az, slot) in [(2, 4), (1, 2)] {
        let part = disk.path.join(format!("part-{az}"));
        fs::create_dir(&part).unwrap();
        let _bound = Bind::new(&part, &azs[az]);
        let (volume, events) = open(Placement::new(&azs));
        wait_until_whole(&volume, &azs);
        volume.close().unwrap();
        let covered = |event: &Event| matches!(event, Event::Covered { slot: s } if usize::from(s.0) == slot);
        assert!(events.lock().unwrap().iter().any(covered), "{:?}", events.lock().unwrap());
    }
    // Both mounts are gone. What lay below them is older, and is repaired.
    let (volume, events) = open(Placement::new(&azs));
    wait_until_whole(&volume, &azs);
    volume.close().unwrap();
    assert!(!events.lock().unwrap().iter().any(is_not_mounted));
    // The AZ was a bind mount when it was last written, and its mount point is empty.
    let part = disk.path.join("part-2");
    let bound = Bind::new(&part, &azs[2]);
    open(Placement::new(&azs)).0.close().unwrap();
    drop(bound);
    fs::remove_dir_all(azs[2].join("slot-4")).unwrap();
    fs::remove_dir_all(azs[2].join("slot-5")).unwrap();
    let (volume, _) = open(Placement::new(&azs));
    let not_mounted = || volume.health().slots[4..].iter().all(|s| s.away == Some(Away::NotMounted));
    until(not_mounted);
    volume.close().unwrap();
    assert_eq!(names(&azs[2]), [""; 0]);
}

/// A slot is moved to a disk of its own, which is not mounted at the next open.
#[test]
#[ignore = "needs root: mounts file systems"]
fn a_slot_that_was_moved_to_a_disk_is_missing_without_it() {
    let dir = common::dir();
    let azs = common::make_azs(dir.path());
    let disk = Mount::new(dir.path(), "disk", 32);
    let volume = Volume::create(azs.clone(), &options()).unwrap();
    volume.replace(quorate::Slot(3), &disk.path).unwrap();
    wait_until_whole(&volume, &azs);
    volume.close().unwrap();
    assert!(disk.path.join("slot-3/epoch-1").exists() && disk.unmount());
    let (volume, _) = open(Placement::new(&azs));
    common::patch(&volume, PageId::ROOT, 0, &[2]);
    assert!(volume.health().slots[3].away.is_some());
    assert_eq!(names(&disk.path), [""; 0]);
    assert!(disk.mount_again());
    wait_until_whole(&volume, &azs);
    volume.close().unwrap();
}

/// A directory that is mounted at another place, too.
struct Bind(PathBuf);

impl Bind {
    fn new(from: &Path, to: &Path) -> Bind {
        assert!(run("mount", &["--bind", from.to_str().unwrap(), to.to_str().unwrap()]));
        Bind(to.to_path_buf())
    }
}

impl Drop for Bind {
    fn drop(&mut self) {
        let path = self.0.to_str().unwrap();
        let _ = run("umount", &[path]) || run("umount", &["-l", path]);
    }
}
