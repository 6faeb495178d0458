//! Reclaiming: extents are punched once their pages are dead or relocated, and empty protection groups are removed.

use crate::common::random_writes::{Churn, PAGE, PG, options};
use crate::common::{self, until_or};
use quorate::{PageId, Volume};
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::{Duration, Instant};

/// A volume in three AZ directories below `at`.
fn churn_at(at: &Path, pages: usize) -> Churn {
    common::make_azs(at);
    Churn::new(common::placement(at), &options(), pages)
}

#[test]
#[ignore = "slow: .ci/tests runs it"]
fn random_writes_do_not_grow_the_volume_and_lose_no_page() {
    let temp = common::dir();
    let mut churn = churn_at(temp.path(), 4096);
    let live = 4096 * (PAGE as u64 + 64);
    let mut most = 0;
    let begun = Instant::now();
    for _ in 0..common::cases(8, 24) {
        churn.write(live / 2);
        most = most.max(churn.volume.health().space.allocated);
        println!("SPACE {:?} {:?}", begun.elapsed(), churn.volume.health().space);
    }
    churn.check(&churn.volume);
    assert!(churn.volume.compact(Duration::from_secs(120)), "{:?}", churn.volume.health().space);
    let space = churn.volume.health().space;
    println!("live {live}, most {most}, now {space:?}, device {}", churn.volume.health().device_bytes);
    churn.check(&churn.volume);
    assert!(space.given_back > 0 && space.allocated < 2 * live + 3 * PG, "{space:?}");
    // The same after a close and an open.
    let Churn { volume, pages, random, turn, written } = churn;
    volume.close().unwrap();
    let volume = Volume::open(common::placement(temp.path()), &options()).unwrap();
    let churn = Churn { volume, pages, random, turn, written };
    churn.check(&churn.volume);
    assert!(churn.volume.wait_repaired(common::PATIENCE));
    churn.volume.close().unwrap();
    let found = Volume::open_read_only(common::placement(temp.path()), &options()).unwrap().verify();
    assert!(found.is_clean(), "{:?} {:?}", found.differences, found.unreadable);
}

#[test]
#[ignore = "slow: .ci/tests runs it"]
fn a_disk_that_returns_takes_no_space_for_log_that_was_freed_without_it() {
    let temp = common::dir();
    let [az, ..] = common::make_azs(temp.path());
    let aside = az.with_extension("aside");
    // All of the log lies in the segment that the disk already has.
    let mut churn = Churn::new(common::placement(temp.path()), &options().pg_size(16 * PG), 64);
    std::fs::rename(&az, &aside).unwrap();
    // This takes several steps to allocate, and a slot that rejoins punches the freed log after its first ones.
    churn.write(384 << 20);
    assert!(churn.volume.compact(common::PATIENCE));
    assert!(churn.volume.health().space.given_back >= 256 << 20, "{:?}", churn.volume.health().space);

    std::fs::rename(&aside, &az).unwrap();
    let slots = || churn.volume.health().slots;
    until_or(|| slots().iter().all(|slot| slot.away.is_none() && slot.gaps.is_empty()), || format!("{:#?}", slots()));
    churn.write(1);
    assert!(churn.volume.compact(common::PATIENCE));
    churn.check(&churn.volume);
    churn.volume.close().unwrap();
    let mib = |slot| common::slot(temp.path(), slot).join("seg-00000000").metadata().unwrap().blocks() >> 11;
    // The slots may be one step of allocation apart.
    assert!(mib(0) <= mib(2) + 64, "{} MiB on the disk that returned, and {} MiB on another", mib(0), mib(2));
}

/// Small patches of cached pages. Only dead images are counted as they die, although most of the log is dead patches.
#[test]
#[ignore = "slow: .ci/tests runs it"]
fn patches_alone_do_not_grow_the_volume() {
    let temp = common::dir();
    common::make_azs(temp.path());
    let options = options().cache_bytes(12 << 20);
    let mut churn = Churn::new(common::placement(temp.path()), &options, 1024);
    let mut worst = 0.0;
    for round in 0..common::cases(14, 24) {
        let tail = churn.volume.health().tail;
        while churn.volume.health().tail < tail + (8 << 20) {
            churn.patch(256);
        }
        let space = churn.volume.health().space;
        let live = 1024 * (PAGE as u64 + 16 * 300);
        let over = space.allocated as f64 / (1.35 * live as f64 + (space.pinned + space.reserve) as f64);
        worst = if round < 8 { 0.0 } else { f64::max(worst, over) };
        println!("SPACE {over:.2} {space:?}");
    }
    churn.check(&churn.volume);
    assert!(worst < 1.15, "{worst:.2} times the documented bound");
}

#[test]
#[ignore = "slow: .ci/tests runs it"]
fn the_space_of_freed_pages_is_reclaimed_and_protection_groups_are_removed() {
    let temp = common::dir();
    let mut churn = churn_at(temp.path(), 16 << 10);
    let segments = || {
        std::fs::read_dir(common::slot(temp.path(), 3))
            .unwrap()
            .flatten()
            .filter(|f| f.file_name().to_string_lossy().starts_with("seg-"))
            .count()
    };
    let (before, files) = (churn.volume.health().device_bytes, segments());
    churn.keep(100);
    let begun = Instant::now();
    assert!(churn.volume.compact(Duration::from_secs(120)), "{:?}", churn.volume.health().space);
    let (after, left) = (churn.volume.health().device_bytes, segments());
    println!("{before} bytes in {files} files, then {after} in {left}, {:?}", begun.elapsed());
    assert!(after < before / 3 && left < files, "{before} {after} {files} {left}");
    assert!(churn.volume.health().slots.iter().all(|s| s.away.is_none()), "{:?}", churn.volume.health().slots);
    churn.check(&churn.volume);
}

/// A relocated page is still the same version.
#[test]
fn a_relocated_page_is_no_conflict() {
    let temp = common::dir();
    let mut churn = churn_at(temp.path(), 8 << 10);
    let seen: Vec<_> = (0..50).map(|i| churn.volume.read(churn.pages[i * 7].0).unwrap()).collect();
    // All other pages are freed, so that these must be relocated.
    let keep: Vec<PageId> = seen.iter().map(|p| p.id()).collect();
    let gone: Vec<PageId> = churn.pages.iter().map(|(p, _)| *p).filter(|p| !keep.contains(p)).collect();
    churn.pages.retain(|(p, _)| keep.contains(p));
    for pages in gone.chunks(256) {
        let mut mtr = churn.volume.begin();
        pages.iter().for_each(|page| {
            mtr.free(*page);
        });
        drop(mtr.commit().unwrap());
    }
    let moved = churn.volume.health().space.moved;
    assert!(churn.volume.compact(Duration::from_secs(120)));
    assert!(churn.volume.health().space.moved > moved, "{:?}", churn.volume.health().space);
    assert!(
        seen.iter().all(|p| churn.volume.read(p.id()).unwrap().lsn() == p.lsn()),
        "a relocated page has another version"
    );
    for page in &seen {
        let mut mtr = churn.volume.begin();
        mtr.expect(page).patch(page.id(), 0, b"seen");
        mtr.commit().unwrap().wait().unwrap();
        let mut again = churn.volume.begin();
        again.expect(page).patch(page.id(), 0, b"lost");
        assert!(matches!(again.commit(), Err(quorate::WriteError::Conflict(_))));
    }
}

/// The volume is full before a checkpoint is due, and nearly all of its log is dead.
#[test]
#[ignore = "slow: .ci/tests runs it"]
fn log_above_the_redo_point_is_reclaimed_for_a_writer_without_space() {
    let temp = common::dir();
    common::make_azs(temp.path());
    let options = options().max_bytes(4 * PG).checkpoint_bytes(1 << 40);
    let mut churn = Churn::new(common::placement(temp.path()), &options, 256);
    // The same few pages again and again, so that the overlay does not grow.
    for _ in 0..40 {
        churn.write(32 << 20);
    }
    churn.check(&churn.volume);
    assert!(churn.volume.health().space.given_back > 8 * PG);
}

#[test]
fn many_short_calls_finish_a_compaction() {
    let dir = common::dir();
    let volume = Volume::create(dir.path(), &options()).unwrap();
    common::patch(&volume, PageId::ROOT, 0, b"changed");
    until_or(|| volume.compact(Duration::ZERO), || "each call begins again");
}

#[test]
#[ignore = "slow: .ci/tests runs it"]
fn dead_log_that_gathers_beside_commits_is_reclaimed_after_the_last_one() {
    let dir = common::in_memory();
    let volume = Volume::create(dir.path(), &quorate::Options::default().allow_volatile(true)).unwrap();
    let image = bytes::Bytes::from(vec![7; 16 << 10]);
    let mut mtr = volume.begin();
    let pages: Vec<PageId> = (0..64).map(|_| mtr.alloc().unwrap()).collect();
    mtr.commit().unwrap().wait().unwrap();
    let write = |mib: u32| {
        for _ in 0..mib {
            let mut mtr = volume.begin();
            pages.iter().for_each(|page| _ = mtr.put(*page, image.clone()));
            mtr.commit().unwrap().wait().unwrap();
        }
    };
    let space = || format!("{:?}", volume.health().space);
    // Nearly an extent below the redo point is dead then. The cleaner looks at it after some more log.
    write(66);
    until_or(|| volume.health().redo.0 >= 64 << 20, space);
    write(5);
    until_or(|| volume.health().space.allocated < 32 << 20, space);
}
