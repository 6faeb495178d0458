//! Space ahead of the log is zeroed where that makes small commits faster, and nowhere else.

use crate::common::{self, Mount, let_time_pass, until};
use quorate::{Options, PageId, Placement, Volume, WriteError};
use std::time::Duration;

/// Small commits, a few milliseconds apart, so that the log grows slowly.
const COMMITS: u32 = 60;
/// The bytes that are zeroed in one step on all six slots.
const CHUNKS: u64 = 6 * (256 << 10);

/// The bytes written for some commits, once they are `least` or more. Afterwards it closes the volume, opens it, commits
/// more, and checks all of it.
fn written(at: &Placement, options: &Options, least: u64) -> u64 {
    let volume = Volume::create(at.clone(), options).unwrap();
    for i in 0..COMMITS {
        common::patch(&volume, PageId::ROOT, i * 8, &i.to_le_bytes());
        let_time_pass(Duration::from_millis(3));
    }
    // A slot may be behind, and its worker may still be zeroing.
    let (vdl, sum) = (volume.health().vdl, || volume.health().slots.iter().map(|s| s.bytes_written).sum());
    until(|| volume.health().slots.iter().all(|s| s.scl >= Some(vdl)) && sum() >= least);
    // Zeroing that must not happen gets time to show.
    let_time_pass(Duration::from_millis(300));
    let bytes = sum();
    volume.close().unwrap();
    let volume = Volume::open(at.clone(), options).unwrap();
    for i in 0..COMMITS {
        common::patch(&volume, PageId::ROOT, (COMMITS + i) * 8, &i.to_le_bytes());
    }
    let root = volume.read(PageId::ROOT).unwrap();
    for i in 0..2 * COMMITS {
        let at = i as usize * 8;
        assert_eq!(root[at..at + 4], (i % COMMITS).to_le_bytes());
    }
    volume.close().unwrap();
    let found = Volume::open_read_only(at.clone(), options).unwrap().verify();
    assert!(found.is_clean(), "{:?} {:?}", found.differences, found.unreadable);
    bytes
}

fn on(kind: &str, pays: bool) {
    let dir = common::dir();
    let disk = Mount::of(dir.path(), kind, 1 << 10, kind);
    let run = |zero: bool, least| {
        let at = disk.path.join(format!("{zero}"));
        std::fs::create_dir(&at).unwrap();
        // A pause between two commits must not add a filler to the log.
        let options = Options::default().zero_ahead(zero).idle_after(common::PATIENCE);
        written(&Placement::from(common::make_azs(&at)), &options, least)
    };
    let without = run(false, 0);
    let bytes = [run(true, if pays { without + CHUNKS / 2 + 1 } else { 0 }), without];
    println!("{kind}: {} KiB with, {} KiB without", bytes[0] >> 10, bytes[1] >> 10);
    let more = bytes[0].saturating_sub(bytes[1]);
    assert_eq!(more > CHUNKS / 2, pays, "{kind}: {bytes:?}");
}

#[test]
#[ignore = "needs root: mounts file systems"]
fn space_is_zeroed_ahead_on_ext4() {
    on("ext4", true);
}

#[test]
#[ignore = "needs root: mounts file systems"]
fn space_is_zeroed_ahead_on_xfs() {
    on("xfs", true);
}

#[test]
#[ignore = "needs root: mounts file systems"]
fn nothing_is_zeroed_on_btrfs() {
    on("btrfs", false);
}

/// Adds pages in bursts with pauses until the disks are full, and then frees some. Returns the number of pages, and how many
/// there were at the first pause in which a slot was called full.
fn pages_that_fit(zero: bool) -> (usize, usize) {
    let dir = common::dir();
    let disks = [0, 1, 2].map(|n| Mount::new(dir.path(), &format!("disk-{n}"), 24));
    let azs = disks.each_ref().map(|disk| disk.path.join("az"));
    azs.iter().for_each(|az| std::fs::create_dir(az).unwrap());
    let options = Options::default().zero_ahead(zero).idle_after(common::PATIENCE).stall_max(common::PATIENCE);
    let volume = Volume::create(azs, &options).unwrap();
    let (mut pages, mut first_full) = (Vec::new(), usize::MAX);
    loop {
        let mut mtr = volume.begin();
        let page = mtr.alloc().unwrap();
        mtr.put(page, vec![7; volume.page_size()]);
        match mtr.commit() {
            Err(WriteError::OutOfSpace { .. }) => break,
            commit => commit.unwrap().wait().unwrap(),
        }
        pages.push(page);
        if pages.len().is_multiple_of(20) {
            let_time_pass(Duration::from_millis(40));
            if volume.health().slots.iter().any(|slot| slot.full) {
                first_full = first_full.min(pages.len());
            }
        }
    }
    let mut mtr = volume.begin();
    for page in &pages[..100] {
        mtr.free(*page);
    }
    mtr.commit().unwrap().wait().unwrap();
    (pages.len(), first_full.min(pages.len()))
}

#[test]
#[ignore = "needs root: mounts file systems"]
fn zeroing_takes_no_space_from_commits_and_makes_no_disk_full_earlier() {
    let (with, without) = (pages_that_fit(true), pages_that_fit(false));
    println!("{with:?} with zeroing, {without:?} without");
    // The two slots of a disk race for its last steps of 256 KiB, each for 13 pages.
    assert!(with.0 + 40 >= without.0 && with.1 + 60 >= without.1, "{with:?}, {without:?}");
}

/// Writes over zeroed space share one flush. It would not cover blocks that another program has just moved.
#[test]
#[ignore = "needs root: mounts file systems"]
fn e4defrag_skips_a_file_whose_writes_share_a_flush() {
    let dir = common::in_memory();
    let disk = Mount::new(dir.path(), "disk", 512);
    let at = disk.path.join("volume");
    std::fs::create_dir(&at).unwrap();
    let options = Options::default().pack(false).idle_after(common::PATIENCE);
    let volume = Volume::create(Placement::from(common::make_azs(&at)), &options).unwrap();
    let segment = common::slot(&at, 0).join("seg-00000000");
    let commit = |bytes: &[u8]| {
        common::patch(&volume, PageId::ROOT, 0, bytes);
        let vdl = volume.health().vdl;
        until(|| volume.health().slots.iter().all(|slot| slot.scl >= Some(vdl)));
    };
    let mut number = 0u64;
    until(|| {
        number += 1;
        commit(&number.to_le_bytes());
        let_time_pass(Duration::from_millis(3));
        number > COMMITS.into()
            && volume.health().slots.iter().all(|slot| slot.bytes_written > number * 4096 + CHUNKS / 6)
    });
    let defragmented = std::process::Command::new("e4defrag").arg("-v").arg(segment).output().unwrap();
    assert!(String::from_utf8_lossy(&defragmented.stderr).contains("locked"), "{defragmented:?}");
}
