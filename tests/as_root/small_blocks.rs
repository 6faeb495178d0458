//! Blocks of 512 bytes, and disks with larger sectors that take the place of others.

use crate::common::{self, Mount, PATIENCE, until};
use quorate::{Options, PageId, Slot, Volume};

/// Makes a lone commit, and returns the log that it has taken.
fn commit(volume: &Volume) -> u64 {
    let before = volume.health().tail;
    common::patch(volume, PageId::ROOT, 0, &before.0.to_le_bytes());
    volume.health().tail - before
}

#[test]
#[ignore = "needs root: mounts file systems"]
fn small_blocks_follow_the_sectors_of_replaced_disks() {
    let dir = common::dir();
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
