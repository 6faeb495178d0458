//! Space is reclaimed on each supported file system. Where no holes can be punched, whole protection groups are
//! removed. Needs root.

use crate::common::random_writes::{Churn, PAGE, PG, options};
use crate::common::{self, Mount};
use quorate::{PageId, Placement, Volume};
use std::path::Path;
use std::time::Duration;

/// Pages at first, and pages that are not freed.
const PAGES: usize = 2048;
const KEPT: usize = 256;
const MIB: u64 = 1 << 20;

/// Bytes on disk of a slot's directory, and the number of its segments.
fn disk_use(slot: &Path) -> (u64, usize) {
    use std::os::unix::fs::MetadataExt;
    let files: Vec<_> = std::fs::read_dir(slot).unwrap().flatten().collect();
    let segments = files.iter().filter(|f| f.file_name().to_string_lossy().starts_with("seg-")).count();
    (files.iter().map(|f| f.metadata().unwrap().blocks() * 512).sum(), segments)
}

/// Overwrites pages, frees all but an eighth of them, and checks that their space is reclaimed and nothing else is
/// lost. `punches` tells whether a slot's file system punches holes.
fn space_is_reclaimed(at: &Placement, name: &str, punches: impl Fn(usize) -> bool) {
    let mut churn = Churn::new(at.clone(), &options(), PAGES);
    // Three protection groups and something of a fourth.
    churn.write(180 * MIB);
    let full = churn.volume.health();
    let slots: Vec<_> = full.slots.iter().map(|s| s.path.clone()).collect();
    let before: Vec<_> = slots.iter().map(|s| disk_use(s)).collect();
    churn.keep(KEPT);
    // A slot that fell behind on a busy machine must rejoin first, because it has as much to reclaim.
    for _ in 0..5 {
        assert!(churn.volume.wait_repaired(common::PATIENCE), "{name}: {:?}", churn.volume.health().slots);
        assert!(churn.volume.compact(Duration::from_secs(120)), "{name}: {:?}", churn.volume.health().space);
        let health = churn.volume.health();
        if health.space.given_back.is_multiple_of(PG) {
            // Only whole protection groups were freed. Write more, so that a remaining file gets a hole too.
            churn.write(16 * MIB);
        } else if health.slots.iter().all(|s| s.away.is_none() && s.gaps.is_empty()) {
            break;
        }
    }
    let health = churn.volume.health();
    let after: Vec<_> = slots.iter().map(|s| disk_use(s)).collect();
    println!("{name}: {} MiB of log, {before:?}, then {after:?}; {:?}", full.tail.0 / MIB, health.space);
    assert!(full.tail.0 > 3 * PG, "{name}: {}", full.tail.0);
    // On every file system: the live pages, and log that is too young to be reclaimed.
    let live = (KEPT * PAGE) as u64;
    assert!(
        health.space.given_back > 2 * PG && health.space.allocated < 2 * live + 64 * MIB,
        "{name}: {:?}",
        health.space
    );
    assert!(health.slots.iter().all(|s| s.away.is_none()), "{name}: {:?}", health.slots);
    for (i, slot) in health.slots.iter().enumerate() {
        let (bytes, segments) = after[i];
        // Without holes, the file of a protection group with any live page keeps its full size.
        let most = if punches(i) { health.space.allocated + 2 * PG } else { (segments as u64 + 1) * PG };
        assert!(bytes <= most, "{name}: slot {i} takes {bytes}, more than {most}");
        assert_eq!(slot.punches_refused == 0, punches(i), "{name}: {slot:?}");
    }
    // Protection groups without live pages are removed on all slots.
    // A slot may or may not have made the next group's file ahead of the log.
    let groups = |slot: &Path| -> Vec<u64> {
        (0..health.vdl.0.div_ceil(PG)).filter(|pg| slot.join(format!("seg-{pg:08x}")).exists()).collect()
    };
    let groups: Vec<_> = slots.iter().map(|slot| groups(slot)).collect();
    assert!(groups.iter().all(|of_slot| *of_slot == groups[0]), "{name}: {groups:?}");
    assert!(!slots.iter().any(|s| s.join("seg-00000000").exists()), "{name}: the first group is still there");
    churn.check(&churn.volume);
    let Churn { volume, pages, random, turn, written } = churn;
    volume.close().unwrap();
    let volume = Volume::open(at.clone(), &options()).unwrap();
    let churn = Churn { volume, pages, random, turn, written };
    churn.check(&churn.volume);
    assert!(churn.volume.wait_repaired(common::PATIENCE), "{name}");
    churn.volume.close().unwrap();
    let found = Volume::open_read_only(at.clone(), &options()).unwrap().verify();
    assert!(found.is_clean(), "{name}: {:?} {:?}", found.differences, found.unreadable);
}

fn on(kind: &str) {
    let dir = common::dir();
    let disk = Mount::of(dir.path(), kind, 3 << 10, kind);
    let azs = common::make_azs(&disk.path);
    space_is_reclaimed(&Placement::from(azs), kind, |_| true);
}

#[test]
#[ignore = "needs root: mounts file systems"]
fn space_is_reclaimed_on_ext4() {
    on("ext4");
}

#[test]
#[ignore = "needs root: mounts file systems"]
fn space_is_reclaimed_on_xfs() {
    on("xfs");
}

#[test]
#[ignore = "needs root: mounts file systems"]
fn space_is_reclaimed_on_btrfs() {
    on("btrfs");
}

/// There the kernel does the writes of one thread in turn if a short hash of their inodes is the same, so that a disk that
/// hangs would hold up another one's.
#[test]
#[ignore = "needs root: mounts file systems"]
fn each_slot_has_a_writing_thread_on_btrfs() {
    let dir = common::dir();
    let disk = Mount::of(dir.path(), "btrfs", 256, "btrfs");
    let volume = Volume::create(common::make_azs(&disk.path), &options()).unwrap();
    assert_eq!(volume.health().io, "threads");
    volume.close().unwrap();
}

/// ext2 cannot preallocate.
#[test]
#[ignore = "needs root: mounts file systems"]
fn space_is_reclaimed_on_ext2() {
    on("ext2");
}

#[test]
#[ignore = "needs root: mounts file systems"]
fn without_holes_whole_protection_groups_are_removed() {
    let dir = common::dir();
    let disk = Mount::ramfs(dir.path(), "ramfs");
    let third = Mount::new(dir.path(), "third", 1 << 10);
    let at = Placement::new([&disk.path, dir.path(), &third.path].map(|disk| disk.join("az")));
    at.paths().iter().for_each(|az| std::fs::create_dir(az).unwrap());
    space_is_reclaimed(&at, "ramfs beside others", |slot| slot > 1);
    #[cfg(feature = "cli")]
    {
        // An open punches all freed ranges again, so the command learns which slots cannot do it.
        let azs: Vec<_> = at.paths().iter().map(|az| az.display().to_string()).collect();
        let out = std::process::Command::new(env!("CARGO_BIN_EXE_quorate"))
            .args(["--allow-volatile", "compact", &azs.join(",")])
            .output()
            .unwrap();
        let said = String::from_utf8_lossy(&out.stdout);
        assert!(out.status.success() && said.contains("slots 0 1: their file systems cannot punch holes"), "{out:?}");
    }
}

fn put_and_close(azs: &[std::path::PathBuf], byte: u8) {
    let volume = Volume::create(Placement::new(azs), &options()).unwrap();
    common::patch(&volume, PageId::ROOT, 0, &[byte]);
    volume.close().unwrap();
}

/// A close may be unclean where the disk is slow, because slots that are behind are not waited for.
fn close(volume: Volume) {
    let closed = volume.close();
    assert!(matches!(closed, Ok(()) | Err(quorate::CloseError::NotClean(_))), "{closed:?}");
}

/// The disk has logical blocks of 16 KiB: direct I/O takes no smaller ones.
#[test]
#[ignore = "needs root: mounts file systems"]
fn a_volume_has_blocks_that_its_disks_can_write() {
    let dir = common::dir();
    let disk = Mount::with_blocks(dir.path(), "disk", 400, 16 << 10);
    let azs = common::make_azs(&disk.path);
    let begun = std::time::Instant::now();
    put_and_close(&azs, 7);
    assert!(begun.elapsed() < common::AT_ONCE, "{:?}", begun.elapsed());
    let volume = Volume::open(Placement::new(&azs), &options()).unwrap();
    assert_eq!((volume.health().block_size, volume.read(PageId::ROOT).unwrap()[0]), (16 << 10, 7));
    assert!(volume.health().slots.iter().all(|s| s.away.is_none()), "{:?}", volume.health().slots);
    volume.close().unwrap();
}

#[test]
#[ignore = "needs root: mounts file systems"]
fn a_disk_with_too_large_blocks_is_refused_and_nothing_is_left() {
    let dir = common::dir();
    let disk = Mount::with_blocks(dir.path(), "disk", 400, 32 << 10);
    let azs = common::make_azs(&disk.path);
    let refused = Volume::create(Placement::new(&azs), &options());
    assert!(matches!(refused, Err(quorate::OpenError::FileSystem { .. })), "{refused:?}");
    assert!(azs.iter().all(|az| std::fs::read_dir(az).unwrap().next().is_none()));
}

/// ext4 with `data=journal` takes the flag for direct I/O, and uses the page cache all the same.
#[test]
#[ignore = "needs root: mounts file systems"]
fn a_scrub_reads_the_disk_where_direct_io_goes_through_the_page_cache() {
    let dir = common::dir();
    let disk = Mount::new(dir.path(), "disk", 256);
    assert!(disk.unmount() && disk.mount_with("loop,data=journal"));
    let azs = common::make_azs(&disk.path);
    let volume = Volume::create(Placement::new(&azs), &options()).unwrap();
    common::patch(&volume, PageId::ROOT, 0, &[7]);
    assert!(volume.health().azs.iter().all(|az| !az.direct_io), "{:?}", volume.health().azs);
    close(volume);
    // Only after it was mounted anew the log lies in its place, and not in the journal.
    assert!(disk.unmount() && disk.mount_with("loop,data=journal"));
    let volume = Volume::open(Placement::new(&azs), &options()).unwrap();
    volume.scrub();
    assert!(volume.wait_repaired(common::PATIENCE));
    let before = volume.health().repair.mends;
    // The page cache has the log now. On the disk the sector that holds the page's record rots.
    let segment = azs[1].join("slot-2/seg-00000000");
    let (_, runs) = common::data(&segment);
    let at = runs.iter().find_map(|(at, bytes)| Some(at + bytes.chunks(4096).position(|b| b[0] != 0)? as u64 * 4096));
    disk.damage(&segment, at.unwrap());
    volume.scrub();
    assert!(volume.wait_repaired(common::PATIENCE));
    assert!(volume.health().repair.mends > before, "{:?}", volume.health().repair);
    close(volume);
}

/// ext2 cannot allocate ahead. Setting a segment's length instead could cut off the log of a successor.
#[test]
#[ignore = "needs root: mounts file systems"]
fn only_log_writes_extend_a_segment_on_ext2() {
    let dir = common::dir();
    let disk = Mount::of(dir.path(), "disk", 64, "ext2");
    let volume = Volume::create(common::make_azs(&disk.path), &options()).unwrap();
    common::patch(&volume, PageId::ROOT, 0, &[1]);
    let length = |slot| common::slot(&disk.path, slot).join("seg-00000000").metadata().map_or(0, |file| file.len());
    common::until(|| (0..6).all(|slot| length(slot) == volume.health().tail.0.next_multiple_of(4096)));
    volume.close().unwrap();
}

/// ext2 writes a new file's inode only when the file itself is synced.
#[test]
#[ignore = "needs root: mounts file systems"]
fn a_claim_survives_a_power_cut_on_ext2() {
    let dir = common::dir();
    let disk = Mount::of(dir.path(), "disk", 64, "ext2");
    let azs = common::make_azs(&disk.path);
    put_and_close(&azs, 7);
    let volume = Volume::open(Placement::new(&azs), &options()).unwrap();
    let cut = disk.cut("cut");
    for slot in 0..6 {
        let claim = common::slot(&cut.path, slot).join(format!("claim-{}", volume.health().epoch));
        assert!(claim.metadata().is_ok_and(|claim| claim.is_file()), "{}: {:?}", claim.display(), claim.metadata());
    }
    volume.close().unwrap();
}

/// Two AZs in subvolumes of one btrfs, and one on another disk. Each subvolume has a device number of its own.
#[test]
#[ignore = "needs root: mounts file systems"]
fn subvolumes_share_a_disk() {
    let dir = common::dir();
    let disk = Mount::of(dir.path(), "btrfs", 256, "btrfs");
    let other = Mount::ramfs(dir.path(), "other");
    let azs = [disk.path.join("a"), disk.path.join("b"), other.path.join("c")];
    for az in &azs[..2] {
        assert!(common::run("btrfs", &["subvolume", "create", az.to_str().unwrap()]));
    }
    std::fs::create_dir(&azs[2]).unwrap();
    assert!(matches!(
        Volume::create(Placement::new(&azs), &options().allow_volatile(true)),
        Err(quorate::OpenError::Placement(_))
    ));
    let volume = Volume::create([&azs[0], &azs[1]], &options()).unwrap();
    assert_eq!(volume.health().shared_devices, [(0, 1)]);
    volume.close().unwrap();
}

#[test]
#[ignore = "needs root: mounts file systems"]
fn partitions_share_a_disk() {
    let dir = common::dir();
    let parts = Mount::partitions(dir.path(), 2, 64);
    let other = Mount::ramfs(dir.path(), "other");
    let azs = [parts[0].path.join("a"), other.path.join("b"), parts[1].path.join("c")];
    azs.iter().for_each(|az| std::fs::create_dir(az).unwrap());
    assert!(matches!(
        Volume::create(Placement::new(&azs), &options().allow_volatile(true)),
        Err(quorate::OpenError::Placement(_))
    ));
    let volume = Volume::create([&azs[0], &azs[2]], &options()).unwrap();
    assert_eq!(volume.health().shared_devices, [(0, 1)]);
    volume.close().unwrap();
}

#[test]
#[ignore = "needs root: mounts file systems"]
fn overlays_do_not_count_as_separate_disks() {
    let dir = common::dir();
    let overlays = [0, 1, 2].map(|az| {
        let [low, up, work, merged] =
            ["low", "up", "work", "merged"].map(|name| dir.path().join(format!("{name}-{az}")));
        [&low, &up, &work, &merged].iter().for_each(|path| std::fs::create_dir(path).unwrap());
        Mount::overlay(&low, &up, &work, &merged)
    });
    let volume = Volume::create(Placement::new(overlays.iter().map(|overlay| &overlay.path)), &options()).unwrap();
    assert_eq!(volume.health().shared_devices, [(0, 1), (0, 2), (1, 2)]);
    assert!(volume.health().azs.iter().all(|az| az.is_disk_unknown));
    assert!(matches!(&volume.health().disks[..], [disk] if disk.name.is_none() && !disk.can_be_lost()));
    volume.close().unwrap();
}

/// The volume is part of a container's image: an overlay refuses to rename its directories.
#[test]
#[ignore = "needs root: mounts file systems"]
fn a_slot_from_the_lower_layer_of_an_overlay_is_replaced() {
    let dir = common::dir();
    let [low, up, work, merged] = ["low", "up", "work", "merged"].map(|name| dir.path().join(name));
    [&low, &up, &work, &merged].iter().for_each(|path| std::fs::create_dir(path).unwrap());
    put_and_close(&common::make_azs(&low), 7);
    let overlay = Mount::overlay(&low, &up, &work, &merged);
    let volume = Volume::open(common::placement(&overlay.path), &options()).unwrap();
    assert!(volume.wait_repaired(common::PATIENCE));
    let old = volume.replace(quorate::Slot(3), overlay.path.join("new-3")).unwrap().unwrap();
    let superblock = format!("epoch-{}", volume.health().epoch);
    assert!(old.join("seg-00000000").exists() && old.join(superblock).exists());
    assert!(volume.wait_repaired(common::PATIENCE));
    assert_eq!(volume.health().whole(), 6, "{:?}", volume.health().slots);
    volume.close().unwrap();
    assert!(overlay.path.join("new-3/seg-00000000").exists());
}
