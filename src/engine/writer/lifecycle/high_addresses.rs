//! Tests a volume whose log has reached 64 TiB, on real, sparse files: what an open reads and how much memory it takes,
//! and that commits are refused at the limit.

use crate::base::lsn::{Lsn, PageId, SLOTS, Slot, format};
use crate::engine::disk::file::FileDir;
use crate::engine::format::file_name::FileName;
use crate::engine::format::superblock::Superblock;
use crate::engine::slot::superblock_io;
use crate::{Options, Volume, WriteError};
use std::path::Path;
use std::time::Duration;

/// The number of 10 GiB protection groups in a log of 64 TiB.
const PGS: u64 = 6554;
const MIB: u64 = 1 << 20;
/// The number of extents between the end of the test's log and the 64 TiB limit.
const LEFT: u64 = 3;

fn slot(at: &Path, slot: Slot) -> std::path::PathBuf {
    at.join(format!("az-{}", slot.az())).join(format!("slot-{slot}"))
}

fn directory(path: std::path::PathBuf) -> FileDir {
    FileDir::new(path, 4096, false, Default::default())
}

/// Changes a cleanly closed volume as if its log had reached `end`, with a file for each protection group.
fn goes_on_to(at: &Path, end: Lsn) {
    for s in Slot::ALL {
        let dir = directory(slot(at, s));
        let mut newest = Superblock::newest_of(superblock_io::read_super(&dir, FileName::Epoch(1)).unwrap()).unwrap();
        assert!(newest.clean.is_some());
        newest.clean = Some(end);
        superblock_io::write_super(&dir, &newest).unwrap();
        let last = FileName::segment_of(end, format::PG_DEFAULT).0;
        for pg in (0..).map(FileName::Segment).take_while(|name| *name <= last) {
            let path = slot(at, s).join(pg.to_string());
            let file = std::fs::OpenOptions::new().create(true).truncate(false).write(true).open(path).unwrap();
            file.set_len(format::PG_DEFAULT).unwrap();
        }
    }
}

fn descriptors() -> usize {
    std::fs::read_dir("/proc/self/fd").unwrap().count()
}

fn resident() -> u64 {
    let pages = std::fs::read_to_string("/proc/self/statm").unwrap();
    pages.split(' ').nth(1).unwrap().parse::<u64>().unwrap() * 4096
}

/// The largest number of bytes that was read from any one slot.
fn read_of_a_slot(health: &crate::Health) -> u64 {
    health.slots.iter().map(|s| s.bytes_read).max().unwrap()
}

fn put(volume: &Volume, page: PageId, byte: u8, times: usize) -> Result<(), WriteError> {
    let mut mtr = volume.begin();
    for _ in 0..times {
        mtr.put(page, vec![byte; 16 << 10]);
    }
    mtr.commit()?.wait().map(drop)
}

/// This test runs in a process of its own, because it counts file descriptors and memory.
#[test]
#[ignore = "slow: .ci/tests runs it"]
fn a_volume_of_6554_groups_opens_with_a_few_blocks_and_is_full_at_64_tib() {
    if crate::own_process::in_own_process(a_volume_of_6554_groups_opens_with_a_few_blocks_and_is_full_at_64_tib) {
        alone();
    }
}

fn alone() {
    let temp = tempfile::tempdir_in(env!("CARGO_MANIFEST_DIR")).unwrap();
    let at = temp.path();
    let volume = Volume::create(at, &Options::default()).unwrap();
    put(&volume, PageId::ROOT, 7, 1).unwrap();
    volume.close().unwrap();
    let whole = format::EXTENTS_MAX * format::EXTENT;
    let end = Lsn(whole - LEFT * format::EXTENT - 5000);
    goes_on_to(at, end);
    let files = std::fs::read_dir(slot(at, Slot(4))).unwrap();
    let segments = files.filter(|f| f.as_ref().unwrap().file_name().to_str().unwrap().starts_with("seg-")).count();
    assert_eq!(segments as u64, PGS);

    // Checks the reads, memory and file descriptors that an open took. It is used once after a clean close, and once
    // after a kill.
    let bounded = |volume: &Volume, before: (u64, usize), what: &str, peak: u64, bytes: u64| {
        let health = volume.health();
        let (memory, fds) = (resident().saturating_sub(before.0), descriptors().saturating_sub(before.1));
        println!(
            "{what}: {} blocks read of a slot at most, {} KiB more memory, {fds} more descriptors",
            peak / 4096,
            memory >> 10
        );
        assert!(peak <= bytes, "{what}: {peak} bytes were read of a slot");
        assert!(memory < 32 * MIB && memory < health.memory_bytes_max, "{what}: {memory} bytes of memory");
        // This test only pretends to have a huge log. Each slot searches that log for late writes of an earlier
        // process, and keeps up to 64 files open to do so.
        assert!(fds < SLOTS * 64 + 40, "{what}: {fds} descriptors");
        assert_eq!(volume.read(PageId::ROOT).unwrap()[16_383], 7);
    };
    // Turn reclaiming off. This test only pretends to have a huge log, with no pages in it, so the cleaner would free
    // that log.
    let options = Options { reclaim: false, ..Options::default() }.stall_max(Duration::from_secs(20));
    // Measure the bytes read with a `Reader`, because a writer would notice the missing log and repair it at once. An
    // open of either kind reads only the superblocks, the end of the log, the frame with the newest checkpoint, and two
    // blocks of each segment that might belong to another volume.
    let reader = Volume::open_read_only(at, &options).unwrap();
    let read = read_of_a_slot(&reader.health());
    drop(reader);
    let before = (resident(), descriptors());
    let volume = Volume::open(at, &options).unwrap();
    bounded(&volume, before, "after a clean close", read, MIB + (128 << 12));
    let health = volume.health();
    assert_eq!((health.tail, health.log_bytes), (end.ceil(4096), whole - LEFT * format::EXTENT));
    let mut mtr = volume.begin();
    let page = mtr.alloc().unwrap();
    mtr.commit().unwrap().wait().unwrap();
    put(&volume, page, 1, 1).unwrap();
    // The close writes a checkpoint, which also lies near 64 TiB.
    volume.close().unwrap();
    let volume = Volume::open(at, &options).unwrap();
    put(&volume, page, 2, 1).unwrap();
    let next = {
        // The first `Volume` is not closed, so the second open finds the files as a killed writer would leave them.
        let before = (resident(), descriptors());
        let next = Volume::take_over(at, &options).unwrap();
        bounded(&next, before, "after a kill", read_of_a_slot(&next.health()), 16 * MIB);
        next
    };
    drop(volume);
    assert_eq!(next.read(page).unwrap()[0], 2);

    // Commits are refused once the log reaches 64 TiB, and not an extent later.
    let mut n = 0u32;
    let refused = loop {
        match put(&next, page, n as u8, 16) {
            Ok(()) => n += 1,
            Err(e) => break e,
        }
        assert!(n < 2000, "it is never full");
    };
    assert!(
        matches!(refused, WriteError::VolumeFull { holds, most } if (holds, most) == (whole, whole)),
        "{refused:?}"
    );
    println!("{n} MTRs of 256 KiB later: {refused}");
    assert!(next.health().tail <= Lsn(whole + format::EXTENT) && n > 300, "{}", next.health().tail);
    assert_eq!(next.read(page).unwrap()[0], (n - 1) as u8);
    let mut mtr = next.begin();
    mtr.free(page);
    mtr.commit().unwrap().wait().unwrap();
    next.close().expect("clean");
    let volume = Volume::open(at, &options).unwrap();
    assert!(matches!(put(&volume, PageId::ROOT, 1, 16), Err(WriteError::VolumeFull { .. })));
    assert_eq!(volume.read(PageId::ROOT).unwrap()[0], 7);
    assert!(volume.health().slots.iter().all(|s| s.away.is_none()));
    volume.close().expect("clean");
}
