//! Blocks of 512 bytes: where they are allowed, and disks with larger sectors that take the place of others.

use crate::common::{self, Mount, PATIENCE, until};
use quorate::{Options, PageId, Slot, Volume};
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

/// Makes a lone commit, and returns the log that it has taken.
fn commit(volume: &Volume) -> u64 {
    let before = volume.health().tail;
    common::patch(volume, PageId::ROOT, 0, &before.0.to_le_bytes());
    volume.health().tail - before
}

#[test]
#[ignore = "needs root: mounts file systems"]
fn small_blocks_follow_the_sectors_of_replaced_disks() {
    // Only a loop device in memory takes small blocks.
    let dir = common::in_memory();
    let small = Mount::new(dir.path(), "small", 256);
    let large = Mount::with_blocks(dir.path(), "large", 320, 4096);
    for io_uring in [true, false] {
        let options = Options::default().small_blocks(true).io_uring(io_uring).idle_after(PATIENCE);
        let new = |disk: &Mount, name: &str| {
            let path = disk.path.join(format!("{name}-{io_uring}"));
            std::fs::create_dir(&path).unwrap();
            path
        };
        let blocks = |health: quorate::Health| (health.block_size, health.azs[0].small_sectors);
        assert_eq!(blocks(Volume::create(new(&large, "other"), &options).unwrap().health()), (4096, false));
        let at = new(&small, "volume");
        let mut volume = Volume::create(&at, &options).unwrap();
        assert_eq!(blocks(volume.health()), (512, true));
        for (disk, block) in [(&large, 4096), (&small, 512)] {
            // The new disk joins in the middle of one of its sectors.
            until(|| {
                commit(&volume) == 512 + 4096 - block && (block == 512 || !volume.health().tail.0.is_multiple_of(4096))
            });
            for slot in Slot::ALL {
                volume.replace(slot, new(disk, &format!("copy-{slot}"))).unwrap();
                assert!(volume.wait_repaired(PATIENCE));
                assert!(commit(&volume) == 4096 || block == 512);
            }
            until(|| commit(&volume) == block);
            let last = volume.read(PageId::ROOT).unwrap();
            volume.close().unwrap();
            let found = Volume::open_read_only(&at, &options).unwrap().verify();
            assert!(found.is_clean(), "{found:?}");
            volume = Volume::open(&at, &options).unwrap();
            assert!(volume.read(PageId::ROOT).unwrap()[..] == last[..]);
        }
        volume.close().unwrap();
    }
}

fn small_blocks() -> Options {
    Options::default().small_blocks(true).idle_after(PATIENCE)
}

fn new_directory(disk: &Mount, name: &str) -> PathBuf {
    let path = disk.path.join(name);
    fs::create_dir(&path).unwrap();
    path
}

/// The block of a new volume, and the reason against small blocks.
fn blocks_on(disk: &Mount, name: &str) -> (u32, &'static str) {
    let health = Volume::create(new_directory(disk, name), &small_blocks()).unwrap().health();
    (health.block_size, health.azs[0].no_small_blocks.unwrap_or_default())
}

#[test]
#[ignore = "needs root: mounts file systems"]
fn commits_take_whole_blocks_wherever_another_program_could_widen_a_write() {
    let dir = common::in_memory();
    let ext4 = Mount::new(dir.path(), "ext4", 256);
    let xfs = Mount::of(dir.path(), "xfs", 600, "xfs");
    let on_file = Mount::new(&xfs.path, "on-file", 200);
    let at = new_directory(&ext4, "volume");
    Volume::create(&at, &small_blocks()).unwrap().close().unwrap();
    for (disk, words) in [(&xfs, "xfs"), (&on_file, "loop device")] {
        let (block, why) = blocks_on(disk, "new");
        assert!(block == 4096 && why.contains(words), "{block}: {why}");
        // A volume that has small blocks arrives there.
        let copy = disk.path.join("copy");
        assert!(common::run("cp", &["-a", at.to_str().unwrap(), copy.to_str().unwrap()]));
        let volume = Volume::open(&copy, &small_blocks()).unwrap();
        assert_eq!(volume.health().block_size, 512);
        for _ in 0..5 {
            commit(&volume);
            assert!(volume.health().tail.0.is_multiple_of(4096));
        }
        volume.close().unwrap();
    }
}

/// Makes a disk report another value in sysfs, until it is dropped.
struct Reported(PathBuf);

impl Reported {
    fn new(at: &Path, disk: &Mount, setting: &str, value: &str) -> Reported {
        let number = disk.path.metadata().unwrap().dev();
        let device = format!("/sys/dev/block/{}:{}", rustix::fs::major(number), rustix::fs::minor(number));
        let real = Path::new(&device).join(setting).canonicalize().unwrap();
        let file = at.join("reported");
        fs::write(&file, value).unwrap();
        assert!(common::run("mount", &["--bind", file.to_str().unwrap(), real.to_str().unwrap()]));
        Reported(real)
    }
}

impl Drop for Reported {
    fn drop(&mut self) {
        common::run("umount", &["-l", self.0.to_str().unwrap()]);
    }
}

#[test]
#[ignore = "needs root: mounts file systems"]
fn a_new_volume_writes_in_the_units_that_its_drive_reports() {
    let dir = common::in_memory();
    let partition = Mount::partitions(dir.path(), 1, 400).remove(0);
    assert_eq!(blocks_on(&partition, "small"), (512, ""));
    let table = [
        ("alignment_offset", "3584", 4096, "boundary"),
        ("../queue/physical_block_size", "4096", 4096, "physical sectors"),
        ("../queue/minimum_io_size", "4096", 4096, "minimum_io_size"),
        ("../queue/minimum_io_size", "16384", 16384, "minimum_io_size"),
    ];
    for (row, (setting, value, expected, words)) in table.into_iter().enumerate() {
        let _reported = Reported::new(dir.path(), &partition, setting, value);
        let (block, why) = blocks_on(&partition, &row.to_string());
        assert!(block == expected && why.contains(words), "{setting}: {block}: {why}");
        let volume = Volume::open(partition.path.join(row.to_string()), &small_blocks()).unwrap();
        commit(&volume);
        assert!(volume.health().tail.0.is_multiple_of(expected.into()));
        volume.close().unwrap();
        fs::remove_dir_all(partition.path.join(row.to_string())).unwrap();
    }

    // A fork may have larger blocks than its parent.
    let at = partition.path.join("small");
    let _reported = Reported::new(dir.path(), &partition, "../queue/minimum_io_size", "16384");
    let parent = Volume::open(&at, &small_blocks()).unwrap();
    commit(&parent);
    parent.create_fork("trial", None).unwrap();
    let fork = Volume::open(quorate::Placement::from(at).fork("trial").unwrap(), &small_blocks()).unwrap();
    assert!(fork.read(PageId::ROOT).unwrap()[..] == parent.read(PageId::ROOT).unwrap()[..]);
    assert_eq!(fork.health().block_size, 16384);
}
