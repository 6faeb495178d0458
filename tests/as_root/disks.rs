//! Disks that are full, hang or die. They are small file systems on loop devices.

use crate::common::{self, Mount, let_time_pass, until, until_or};
use quorate::{Away, CloseError, OpenError, Options, PageId, Placement, Volume, WriteError};
use std::time::{Duration, Instant};

const PAGE: usize = 16 << 10;

fn options() -> Options {
    Options::default().page_size(PAGE as u32).checkpoint_bytes(4 << 20)
}

/// Three disks, each with an empty directory for an AZ.
struct Disks {
    mounts: Vec<Mount>,
    _dir: tempfile::TempDir,
}

impl Disks {
    fn new(mib: [u64; 3]) -> Disks {
        let dir = common::dir();
        let mounts: Vec<Mount> =
            mib.iter().enumerate().map(|(i, mib)| Mount::new(dir.path(), &format!("disk-{i}"), *mib)).collect();
        mounts.iter().for_each(|m| std::fs::create_dir(m.path.join("az")).unwrap());
        Disks { mounts, _dir: dir }
    }

    fn at(&self) -> Placement {
        Placement::new(self.mounts.iter().map(|m| m.path.join("az")))
    }
}

/// Commits a page filled with `n`.
fn put(volume: &Volume, page: PageId, n: u64) -> Result<quorate::PageCommit, WriteError> {
    let mut mtr = volume.begin();
    let mut image = vec![n as u8; PAGE];
    image[..8].copy_from_slice(&n.to_le_bytes());
    mtr.put(page, image);
    mtr.commit()
}

fn number(volume: &Volume, page: PageId) -> u64 {
    let page = volume.read(page).unwrap();
    let n = u64::from_le_bytes(page[..8].try_into().unwrap());
    assert!(page[8..].iter().all(|b| *b == n as u8));
    n
}

#[test]
#[ignore = "needs root: mounts file systems"]
fn a_full_az_does_not_stall_commits() {
    for io_uring in [true, false] {
        let disks = Disks::new([320, 24, 320]);
        let volume = Volume::create(disks.at(), &options().io_uring(io_uring)).unwrap();
        disks.mounts[1].fill();
        let (mut slowest, begun) = (Duration::ZERO, Instant::now());
        for n in 1..=2000 {
            let t = Instant::now();
            put(&volume, PageId::ROOT, n).unwrap().wait().unwrap();
            slowest = slowest.max(t.elapsed());
        }
        println!("2000 commits in {:?}, slowest {slowest:?}", begun.elapsed());
        assert!(slowest < common::AT_ONCE, "{slowest:?}");
        // A slot that has just freed its old log has that space, until more commits have used it up.
        let mut health = volume.health();
        until(|| {
            let is_full = health.slots.iter().all(|s| s.slot.az() != 1 || s.full);
            if !is_full {
                put(&volume, PageId::ROOT, 2000).unwrap().wait().unwrap();
                health = volume.health();
            }
            is_full
        });
        for s in &health.slots {
            let full = s.slot.az() == 1;
            assert_eq!(s.full, full, "{s:?}");
            // It tries to rejoin now and then, so it is unavailable, or has rejoined with a gap.
            assert!(full || s.away.is_none(), "{s:?}");
            assert_eq!(full, !s.gaps.is_empty(), "{s:?}");
        }
        // With free space its slots rejoin by themselves.
        disks.mounts[1].remove_filler();
        let slots = || volume.health().slots;
        until_or(|| slots().iter().all(|s| s.away.is_none()), || format!("{:#?}", slots()));
        put(&volume, PageId::ROOT, 5000).unwrap().wait().unwrap();
        volume.close().unwrap();
        let volume = Volume::open(disks.at(), &options()).unwrap();
        assert_eq!(number(&volume, PageId::ROOT), 5000);
        // Full again: the close is still in time, and clean.
        disks.mounts[1].fill();
        for n in 5001..5400 {
            put(&volume, PageId::ROOT, n).unwrap().wait().unwrap();
        }
        let t = Instant::now();
        volume.close().unwrap();
        assert!(t.elapsed() < common::AT_ONCE, "{:?}", t.elapsed());
        let volume = Volume::open(disks.at(), &options()).unwrap();
        assert_eq!(number(&volume, PageId::ROOT), 5399);
        assert_eq!(volume.health().recovery_bytes, 0, "the close was clean");
    }
}

/// The full disk falls behind by less than the log buffer holds, so its slots are still live when the log is freed.
#[test]
#[ignore = "needs root: mounts file systems"]
fn a_full_disk_that_is_slightly_behind_reclaims_space() {
    // In the end each slot has up to 8 MiB of log, its reserve and space ahead. Repair leaves 8 MiB of the disk free.
    let disks = Disks::new([320, 80, 320]);
    let volume = Volume::create(disks.at(), &options().pg_size(64 << 20)).unwrap();
    let mut pages = Vec::new();
    let mut add_page = || {
        let mut mtr = volume.begin();
        pages.push(mtr.alloc().unwrap());
        mtr.put(pages[pages.len() - 1], vec![7; PAGE]);
        mtr.commit().unwrap().wait().unwrap();
    };
    while !volume.health().slots.iter().any(|slot| slot.full) {
        add_page();
    }
    (0..600).for_each(|_| add_page());
    let mut mtr = volume.begin();
    for page in pages {
        mtr.free(page);
    }
    mtr.commit().unwrap().wait().unwrap();
    assert!(volume.compact(common::PATIENCE), "{:#?}", volume.health());
    let slots = || volume.health().slots;
    let are_complete = || slots().iter().all(|slot| slot.away.is_none() && !slot.full && slot.gaps.is_empty());
    until_or(are_complete, || format!("{:#?}", slots()));
    volume.close().unwrap();
}

#[test]
#[ignore = "needs root: mounts file systems"]
fn full_disks_are_reported_before_a_commit_is_accepted() {
    for io_uring in [true, false] {
        let disks = Disks::new([32; 3]);
        let options = options().io_uring(io_uring).stall_max(Duration::from_secs(60));
        let free = |m: &Mount| rustix::fs::statvfs(&m.path).map(|s| s.f_bavail * s.f_bsize).unwrap();
        let space = disks.mounts.iter().map(free).min().unwrap() / 2;
        let volume = Volume::create(disks.at(), &options).unwrap();
        let mut tickets = Vec::new();
        let begun = Instant::now();
        let mut n = 0_u64;
        let e = loop {
            // Live pages, so that nothing can be reclaimed.
            let mut mtr = volume.begin();
            let page = mtr.alloc().unwrap();
            let mut image = vec![n as u8; PAGE];
            image[..8].copy_from_slice(&n.to_le_bytes());
            mtr.put(page, image);
            match mtr.commit() {
                Ok(ticket) => tickets.push((page, ticket)),
                Err(e) => break e,
            }
            n += 1;
            assert!(begun.elapsed() < common::PATIENCE, "it is never full");
        };
        assert!(matches!(e, WriteError::OutOfSpace { .. }), "{e:?}");
        // Two slots share a disk. If only one of them gets space for the next step, it keeps that space.
        let log = volume.health().tail.0;
        println!("{n} pages of {PAGE}, {} KiB of log, in {:?}; {} KiB a slot", log >> 10, begun.elapsed(), space >> 10);
        // The 4 MiB are kept for the page table, for frees and for reclaiming.
        assert!(log + (4 << 20) > space, "{log} bytes of log where {space} could be");
        // Accepted commits are acknowledged, reads work, and further commits are refused at once.
        tickets.iter().for_each(|(_, t)| t.wait().unwrap());
        tickets.iter().zip(0..).for_each(|((page, _), n)| assert_eq!(number(&volume, *page), n));
        for _ in 0..3 {
            let t = Instant::now();
            assert!(matches!(put(&volume, PageId::ROOT, 0), Err(WriteError::OutOfSpace { .. })));
            assert!(t.elapsed() < common::AT_ONCE, "{:?}", t.elapsed());
        }
        let t = Instant::now();
        let closed = volume.close();
        println!("close: {closed:?} in {:?}", t.elapsed());
        assert!(t.elapsed() < common::AT_ONCE, "{:?}", t.elapsed());
        closed.unwrap();
        let reader = Volume::open_read_only(disks.at(), &options).unwrap();
        let page = reader.view().read(tickets[0].0).unwrap();
        assert_eq!(u64::from_le_bytes(page[..8].try_into().unwrap()), 0);
        drop(reader);
    }
}

#[test]
#[ignore = "needs root: mounts file systems"]
fn a_full_volume_closes_clean_and_opens_again() {
    let disks = Disks::new([32; 3]);
    let volume = Volume::create(disks.at(), &options()).unwrap();
    let mut pages = Vec::new();
    assert!(fill_up(&volume, &mut pages) > 0);
    volume.close().unwrap();
    let volume = Volume::open(disks.at(), &options()).unwrap();
    pages.iter().for_each(|page| assert!(volume.read(*page).unwrap().iter().all(|b| *b == page.0 as u8)));
    volume.close().unwrap();
}

#[test]
#[ignore = "needs root: mounts file systems"]
fn a_hung_az_does_not_stall_commits() {
    for io_uring in [true, false] {
        let mut disks = Disks::new([512; 3]);
        let options = options().io_uring(io_uring);
        let volume = Volume::create(disks.at(), &options).unwrap();
        put(&volume, PageId::ROOT, 1).unwrap().wait().unwrap();
        disks.mounts[1].freeze();
        let (mut slowest, begun) = (Duration::ZERO, Instant::now());
        let before = volume.health().memory_bytes;
        // More log than the ring holds, so the ring cannot wait for the hung slots.
        for n in 2..=2500 {
            let t = Instant::now();
            put(&volume, PageId::ROOT, n).unwrap().wait().unwrap();
            slowest = slowest.max(t.elapsed());
        }
        let health = volume.health();
        println!(
            "2500 commits beside a hung AZ in {:?}, slowest {slowest:?}, memory {before} to {}",
            begun.elapsed(),
            health.memory_bytes
        );
        assert!(slowest < common::AT_ONCE, "{slowest:?}");
        assert!(health.memory_bytes <= health.memory_bytes_max);
        assert!(health.slots.iter().filter(|s| s.slot.az() == 1).all(|s| s.away.is_some()), "{:#?}", health.slots);
        assert_eq!(number(&volume, PageId::ROOT), 2500);
        disks.mounts[1].thaw();
        let have_rejoined = || {
            put(&volume, PageId::ROOT, 2501).unwrap().wait().unwrap();
            volume.health().slots.iter().all(|s| s.away.is_none())
        };
        until_or(have_rejoined, || format!("the slots do not rejoin: {:#?}", volume.health().slots));
        volume.close().unwrap();
        let volume = Volume::open(disks.at(), &options).unwrap();
        assert_eq!(number(&volume, PageId::ROOT), 2501);
        volume.close().unwrap();
    }
}

/// The kernel lets no thread end while a write that it has submitted to io_uring hangs.
#[test]
#[ignore = "needs root: mounts file systems"]
fn a_thread_whose_commit_met_a_hung_az_can_be_joined() {
    let mut disks = Disks::new([128; 3]);
    let volume = Volume::create(disks.at(), &options()).unwrap();
    let commit = |n| put(&volume, PageId::ROOT, n).unwrap().wait().unwrap();
    // Now the segments are open, and their writes go to the ring.
    (0..10).for_each(commit);
    disks.mounts[1].freeze();
    let (send, joined) = std::sync::mpsc::channel();
    let in_time = std::thread::scope(|scope| {
        let committer = scope.spawn(|| (10..20).for_each(commit));
        scope.spawn(move || send.send(committer.join().is_ok()));
        let in_time = joined.recv_timeout(common::AT_ONCE);
        disks.mounts[1].thaw();
        in_time
    });
    assert_eq!(in_time, Ok(true));
    volume.close().unwrap();
}

#[test]
#[ignore = "needs root: mounts file systems"]
fn staggered_commits_go_on_beside_each_hung_az() {
    let mut disks = Disks::new([128; 3]);
    Volume::create(disks.at(), &options()).unwrap().close().unwrap();
    for io_uring in [true, false] {
        let volume = Volume::open(disks.at(), &options().stagger(true).io_uring(io_uring)).unwrap();
        for disk in &mut disks.mounts {
            disk.freeze();
            let commit = |n| put(&volume, PageId::ROOT, n)?.wait_for(common::AT_ONCE);
            let stalled = (0..10).map(commit).find(|result| !matches!(result, Ok(true)));
            disk.thaw();
            assert!(stalled.is_none(), "{stalled:?}");
        }
        volume.close().unwrap();
        assert!(Volume::open_read_only(disks.at(), &options()).unwrap().verify().is_clean());
    }
}

/// The device hangs while ext4 writes the segments' inodes to its journal. Then even a write with `RWF_NOWAIT` waits in
/// the thread that submits it, because it changes the file's time.
#[test]
#[ignore = "needs root: mounts file systems"]
fn a_device_that_hangs_in_its_journal_does_not_stall_commits() {
    let mut disks = Disks::new([256, 256, 512]);
    let inner = Mount::new(&disks.mounts[2].path, "inner", 256);
    let azs = [&disks.mounts[0], &disks.mounts[1], &inner].map(|disk| disk.path.join("az"));
    std::fs::create_dir(&azs[2]).unwrap();
    let volume = Volume::create(Placement::new(azs.to_vec()), &options()).unwrap();
    // Enough that the log goes on in space that is zeroed.
    (0..100).for_each(|n| put(&volume, PageId::ROOT, n).unwrap().wait().unwrap());
    let_time_pass(Duration::from_millis(300));
    for slot in ["slot-4", "slot-5"] {
        let segment = std::fs::File::open(azs[2].join(slot).join("seg-00000000")).unwrap();
        segment.set_modified(std::time::SystemTime::UNIX_EPOCH).unwrap();
    }
    let directory = std::fs::File::open(&inner.path).unwrap();
    disks.mounts[2].freeze();
    let journal = std::thread::spawn(move || rustix::fs::syncfs(directory));
    let_time_pass(Duration::from_millis(300));
    let commit = |n| put(&volume, PageId::ROOT, n)?.wait_for(common::AT_ONCE);
    let stalled = (100..120).map(commit).find(|result| !matches!(result, Ok(true)));
    disks.mounts[2].thaw();
    journal.join().unwrap().unwrap();
    assert!(stalled.is_none(), "{stalled:?}");
    volume.close().unwrap();
}

#[test]
#[ignore = "needs root: mounts file systems"]
fn closing_and_opening_beside_a_hung_az() {
    let mut disks = Disks::new([64, 64, 64]);
    let volume = Volume::create(disks.at(), &options()).unwrap();
    put(&volume, PageId::ROOT, 1).unwrap().wait().unwrap();
    disks.mounts[2].freeze();
    put(&volume, PageId::ROOT, 2).unwrap().wait().unwrap();
    let at = disks.at();
    let (send, done) = std::sync::mpsc::channel();
    std::thread::spawn(move || {
        let t = Instant::now();
        let closed = volume.close();
        send.send(format!("close: {closed:?} in {:?}", t.elapsed())).unwrap();
        let t = Instant::now();
        let volume = Volume::open(at.clone(), &options()).unwrap();
        send.send(format!("open in {:?}", t.elapsed())).unwrap();
        assert_eq!(number(&volume, PageId::ROOT), 2);
        put(&volume, PageId::ROOT, 3).unwrap().wait().unwrap();
        send.send("commit".to_string()).unwrap();
        let t = Instant::now();
        drop(volume);
        send.send(format!("drop in {:?}", t.elapsed())).unwrap();
    });
    let mut step = |what: &str| match done.recv_timeout(common::AT_ONCE) {
        Ok(said) => println!("{said}"),
        Err(_) => {
            disks.mounts[2].thaw();
            panic!("{what} waits for a hung disk");
        }
    };
    step("close");
    // All requests to the hung disk together have one time limit of 5 s.
    step("open");
    step("a commit");
    step("drop");
    disks.mounts[2].thaw();
    let volume = Volume::open(disks.at(), &options()).unwrap();
    assert_eq!(number(&volume, PageId::ROOT), 3);
    volume.close().unwrap();
}

/// The kernel does not let a thread end while a write hangs that this thread has submitted to io_uring.
#[test]
#[ignore = "needs root: mounts file systems"]
fn threads_that_committed_end_beside_a_hung_az() {
    for io_uring in [true, false] {
        let mut disks = Disks::new([64, 64, 64]);
        let volume = Volume::create(disks.at(), &options().io_uring(io_uring)).unwrap();
        put(&volume, PageId::ROOT, 1).unwrap().wait().unwrap();
        disks.mounts[1].freeze();
        let (send, ended) = std::sync::mpsc::channel();
        let volume = std::sync::Arc::new(volume);
        for n in 2..6 {
            let (volume, send) = (volume.clone(), send.clone());
            // The outer thread waits until the inner one has ended.
            std::thread::spawn(move || {
                let commits = std::thread::spawn(move || put(&volume, PageId::ROOT, n).unwrap().wait().unwrap());
                commits.join().unwrap();
                send.send(()).unwrap();
            });
        }
        let ends = (2..6).filter(|_| ended.recv_timeout(common::AT_ONCE).is_ok()).count();
        disks.mounts[1].thaw();
        assert_eq!(ends, 4, "io_uring {io_uring}: a thread waits for the hung disk");
        std::sync::Arc::into_inner(volume).map(Volume::close);
    }
}

#[test]
#[ignore = "needs root: mounts file systems"]
fn with_two_hung_azs_a_commit_ends_as_unknown_and_reads_stay_at_vdl() {
    for io_uring in [true, false] {
        let mut disks = Disks::new([64, 64, 64]);
        let options = options().io_uring(io_uring);
        Volume::create(disks.at(), &options).unwrap().close().unwrap();
        // On a busy machine the short limit may also end a commit that no disk holds up.
        let committed = |_| {
            let volume = Volume::take_over(disks.at(), &options.clone().stall_max(Duration::from_secs(5))).unwrap();
            put(&volume, PageId::ROOT, 1).and_then(|ticket| ticket.wait()).is_ok().then_some(volume)
        };
        let volume = (0..20).find_map(committed).unwrap();
        let view = volume.view();
        disks.mounts[0].freeze();
        disks.mounts[1].freeze();
        let ticket = put(&volume, PageId::ROOT, 2).unwrap();
        let t = Instant::now();
        assert!(!matches!(ticket.wait_for(Duration::from_millis(300)), Ok(true)), "acknowledged on two slots");
        let unknown = match ticket.wait_for(common::PATIENCE) {
            Err(WriteError::Unknown { unknown, .. }) => unknown,
            other => panic!("{other:?}"),
        };
        println!("stalled for {:?}", t.elapsed());
        assert!(t.elapsed() < common::AT_ONCE, "{:?}", t.elapsed());
        // The handle is read-only, at VDL.
        assert_eq!(number(&volume, PageId::ROOT), 1);
        let page = view.read(PageId::ROOT).unwrap();
        assert_eq!(page[0], 1);
        assert!(matches!(put(&volume, PageId::ROOT, 3), Err(WriteError::ReadOnly(_))));
        let t = Instant::now();
        disks.mounts[0].thaw();
        disks.mounts[1].thaw();
        let closed = volume.close();
        assert!(matches!(closed, Err(CloseError::NotDurable(_))), "{closed:?}");
        assert!(t.elapsed() < common::AT_ONCE);
        let volume = Volume::open(disks.at(), &options).unwrap();
        let survived = volume.outcome(unknown).unwrap();
        assert_eq!(number(&volume, PageId::ROOT), if survived { 2 } else { 1 });
        volume.close().unwrap();
        let volume = Volume::open(disks.at(), &options).unwrap();
        assert_eq!(volume.outcome(unknown).unwrap(), survived, "an outcome never changes");
    }
}

#[test]
#[ignore = "needs root: mounts file systems"]
fn a_dead_az_does_not_stall_commits_and_does_not_prevent_an_open() {
    let disks = Disks::new([64, 64, 64]);
    let volume = Volume::create(disks.at(), &options()).unwrap();
    put(&volume, PageId::ROOT, 1).unwrap().wait().unwrap();
    let shut_down = ["-F", "-x", "-c", "shutdown", disks.mounts[0].path.to_str().unwrap()];
    assert!(common::run("xfs_io", &shut_down), "this test needs xfs_io");
    for n in 2..=200 {
        put(&volume, PageId::ROOT, n).unwrap().wait().unwrap();
    }
    let health = volume.health();
    assert!(
        health.slots.iter().filter(|s| s.slot.az() == 0).all(|s| s.away == Some(Away::Error)),
        "{:#?}",
        health.slots
    );
    println!("close: {:?}", volume.close());
    let volume = match Volume::open(disks.at(), &options()) {
        Ok(volume) => volume,
        Err(e @ OpenError::Io { .. }) => panic!("four slots are there: {e}"),
        Err(e) => panic!("{e:?}"),
    };
    assert_eq!(number(&volume, PageId::ROOT), 200);
    put(&volume, PageId::ROOT, 201).unwrap().wait().unwrap();
    volume.close().unwrap();
    let reader = Volume::open_read_only(disks.at(), &options()).unwrap();
    assert_eq!(reader.view().read(PageId::ROOT).unwrap()[0], 201);
}

#[test]
#[ignore = "needs root: mounts file systems"]
fn a_failed_disk_is_unmounted_checked_and_brought_back_while_the_volume_stays_open() {
    let disks = Disks::new([200, 200, 200]);
    let volume = Volume::create(disks.at(), &options().cache_bytes(0)).unwrap();
    volume.create_fork("open", None).unwrap();
    let fork = volume.open_fork("open", &options()).unwrap();
    let mut n = 0;
    let mut work = || {
        n += 1;
        for volume in [&volume, &fork] {
            put(volume, PageId::ROOT, n).unwrap().wait().unwrap();
            assert_eq!(number(volume, PageId::ROOT), n);
        }
        [&volume, &fork].map(|volume| volume.health().whole())
    };
    for (az, disk) in disks.mounts.iter().enumerate() {
        assert_eq!(work(), [6, 6]);
        assert!(common::run("xfs_io", &["-F", "-x", "-c", "shutdown", disk.path.to_str().unwrap()]));
        until(|| work() == [4, 4] && common::run("umount", &[disk.path.to_str().unwrap()]));
        volume.create_fork(&format!("without-{az}"), None).unwrap();
        // Status 1 means that errors were corrected.
        let checked = std::process::Command::new("e2fsck").arg("-fy").arg(disk.image()).output().unwrap();
        assert!(matches!(checked.status.code(), Some(0 | 1)), "{checked:?}");
        assert!(disk.mount_again());
        until_or(|| work() == [6, 6], || format!("{:#?}", [&volume, &fork].map(|volume| volume.health().slots)));
        let made = volume.open_fork(&format!("without-{az}"), &options()).unwrap();
        until(|| made.wait_repaired(Duration::from_secs(2)) && made.health().whole() == 6);
        made.close().unwrap();
    }
    fork.close().unwrap();
    volume.close().unwrap();
}

/// A reached quota (`EDQUOT`) counts as a full disk. On one AZ it does not stall commits. On all three it is reported
/// before a commit is accepted. Once the quota is lifted, commits go on.
#[test]
#[ignore = "needs root: mounts file systems"]
fn a_reached_quota_is_a_full_disk() {
    // A commit may wait for all of `stall_max` before it is refused. On a busy machine a short one may end others, too.
    assert!([5, 30].map(Duration::from_secs).into_iter().any(reaches_quotas));
}

/// False if a commit failed that had space.
fn reaches_quotas(stall_max: Duration) -> bool {
    let dir = common::dir();
    let disk = Mount::of(dir.path(), "btrfs", 2 << 10, "btrfs");
    let text = |path: &std::path::Path| path.to_str().unwrap().to_string();
    let azs = ["a", "b", "c"].map(|az| disk.path.join(az));
    assert!(common::run("btrfs", &["quota", "enable", &text(&disk.path)]));
    azs.iter().for_each(|az| assert!(common::run("btrfs", &["subvolume", "create", &text(az)])));
    let limit = |az: usize, most: &str| {
        assert!(common::run("btrfs", &["qgroup", "limit", most, &text(&azs[az])]));
    };
    let options = options().pg_size(64 << 20).stall_max(stall_max).on_event(|event| println!("{event:?}"));
    let volume = Volume::create(azs.clone(), &options).unwrap();
    limit(1, "40M");
    let mut n = 0_u64;
    let mut puts = |volume: &Volume, most: u64| {
        for _ in 0..most {
            let mut mtr = volume.begin();
            let page = match mtr.alloc() {
                Ok(page) => page,
                Err(e) => return (n, Some(e)),
            };
            mtr.put(page, vec![page.0 as u8; PAGE]);
            match mtr.commit().map(|ticket| ticket.wait()) {
                Ok(Ok(())) => (),
                Ok(Err(e @ WriteError::OutOfSpace { .. })) => panic!("after it was accepted: {e}"),
                Ok(Err(e)) | Err(e) => {
                    println!("with {stall_max:?}, after page {n}: {e}");
                    return (n, Some(e));
                }
            }
            n = page.0;
        }
        (n, None)
    };
    // 32 MiB a slot, while both slots of the AZ together may take 40.
    let (_, refused) = puts(&volume, 2048);
    if refused.is_some() {
        return false;
    }
    let health = volume.health();
    let full: Vec<bool> = health.slots.iter().map(|s| s.full).collect();
    assert_eq!(full, [false, false, true, true, false, false], "{:#?}", health.slots);
    limit(1, "none");
    assert!(volume.wait_repaired(common::PATIENCE), "{:#?}", volume.health());
    // Now all three.
    (0..3).for_each(|az| limit(az, "160M"));
    let (last, refused) = puts(&volume, 20_000);
    if !matches!(refused.expect("no quota is reached"), WriteError::OutOfSpace { .. }) {
        return false;
    }
    let check = |volume: &Volume, last: u64| {
        (1..=last).for_each(|n| assert!(volume.read(PageId(n)).unwrap().iter().all(|b| *b == n as u8), "page {n}"));
    };
    check(&volume, last);
    std::fs::write(azs[0].join("margin"), vec![1; 2 << 20]).expect("the log leaves a part of the quota unused");
    (0..3).for_each(|az| limit(az, "none"));
    let begun = Instant::now();
    // A later commit notices the free space.
    let last = loop {
        match puts(&volume, 500) {
            (last, None) => break last,
            _ if volume.health().ended.is_some() => return false,
            (_, Some(e)) => assert!(begun.elapsed() < common::PATIENCE, "{e:?}"),
        }
    };
    check(&volume, last);
    volume.close().unwrap();
    let volume = Volume::open(azs.clone(), &options).unwrap();
    check(&volume, last);
    volume.close().unwrap();
    true
}

#[test]
#[ignore = "needs root: mounts file systems"]
fn pages_are_freed_although_another_program_has_used_the_margin_of_a_quota() {
    let dir = common::dir();
    let disk = Mount::of(dir.path(), "btrfs", 1 << 10, "btrfs");
    assert!(common::run("btrfs", &["quota", "enable", disk.path.to_str().unwrap()]));
    let azs = ["a", "b", "c"].map(|az| disk.path.join(az));
    for az in &azs {
        assert!(common::run("btrfs", &["subvolume", "create", az.to_str().unwrap()]));
        assert!(common::run("btrfs", &["qgroup", "limit", "40M", az.to_str().unwrap()]));
    }
    let volume = Volume::create(azs.clone(), &options()).unwrap();
    let mut mtr = volume.begin();
    let page = mtr.alloc().unwrap();
    mtr.put(page, vec![1; PAGE]);
    mtr.commit().unwrap().wait().unwrap();
    volume.close().unwrap();
    for az in &azs {
        let other = |n: usize| az.join(format!("other-{n}"));
        let allocate = |n: &usize| common::run("fallocate", &["--length", "1M", other(*n).to_str().unwrap()]);
        assert!((0..40).take_while(allocate).count() < 40, "the quota is reached");
        (0..4).for_each(|n| std::fs::remove_file(other(n)).unwrap());
    }
    let volume = Volume::open(azs.clone(), &options()).unwrap();
    let mut mtr = volume.begin();
    mtr.free(page);
    mtr.commit().unwrap().wait().unwrap();
    let volume = close_and_open(volume, &azs.into(), &options());
    assert_eq!(volume.view().pages().unwrap(), [PageId::ROOT]);
}

/// Adds pages until the volume is full, and returns their number.
fn fill_up(volume: &Volume, pages: &mut Vec<PageId>) -> u64 {
    for n in 0.. {
        let mut mtr = volume.begin();
        let page = mtr.alloc().unwrap();
        mtr.put(page, vec![page.0 as u8; PAGE]);
        match mtr.commit() {
            Ok(ticket) => ticket.wait().unwrap(),
            Err(WriteError::OutOfSpace { .. }) => return n,
            Err(e) => panic!("{e:?}"),
        };
        pages.push(page);
    }
    0
}

#[test]
#[ignore = "needs root: mounts file systems"]
fn a_full_volume_takes_more_after_pages_are_freed() {
    frees_and_takes_more([240; 3]);
}

/// The slots of one disk lack the end of the log. After the next open it is not known at once whether they will get
/// more of it, and nothing is reclaimed before that. Writers without space wait for it.
#[test]
#[ignore = "needs root: mounts file systems"]
fn a_full_volume_with_gaps_takes_more_after_pages_are_freed() {
    frees_and_takes_more([240, 200, 240]);
}

/// A close waits two seconds for space for its checkpoint. A busy machine may need a second one, and nothing is lost
/// meanwhile.
fn close_and_open(mut volume: Volume, at: &Placement, options: &Options) -> Volume {
    for _ in 0..10 {
        let closed = volume.close();
        volume = Volume::open(at.clone(), options).unwrap();
        match closed {
            Ok(()) => {
                assert_eq!(volume.health().recovery_bytes, 0, "the close was clean");
                return volume;
            }
            Err(CloseError::NotClean(why)) => println!("not clean: {why}"),
            Err(e) => panic!("{e:?}"),
        }
    }
    panic!("ten closes found no space for a checkpoint");
}

fn frees_and_takes_more(mib: [u64; 3]) {
    let disks = Disks::new(mib);
    let options = options().pg_size(64 << 20).stall_max(Duration::from_secs(20));
    let volume = Volume::create(disks.at(), &options).unwrap();
    let mut pages = Vec::new();
    let begun = Instant::now();
    let first = fill_up(&volume, &mut pages);
    println!("{first} pages in {:?}: {:?}", begun.elapsed(), volume.health().space);
    let check = |volume: &Volume, pages: &[PageId]| {
        pages.iter().for_each(|page| assert!(volume.read(*page).unwrap().iter().all(|b| *b == page.0 as u8)));
    };
    // It is full of live pages. Every second one is freed, which makes space for others; and once more after a close.
    let mut volume = volume;
    for round in 0..2 {
        let (keep, free): (Vec<PageId>, Vec<PageId>) = pages.iter().copied().partition(|page| page.0 % 2 == round);
        for free in free.chunks(256) {
            let mut mtr = volume.begin();
            free.iter().for_each(|page| {
                mtr.free(*page);
            });
            mtr.commit().unwrap().wait().unwrap();
        }
        pages = keep;
        check(&volume, &pages);
        let begun = Instant::now();
        let more = fill_up(&volume, &mut pages);
        println!("round {round}: {more} more in {:?}: {:?}", begun.elapsed(), volume.health().space);
        assert!(more > first / 4, "{more} of {first}");
        check(&volume, &pages);
        volume = close_and_open(volume, &disks.at(), &options);
        check(&volume, &pages);
    }
}

/// Repair writes longer runs than a slot allocates at a time on a nearly full disk. A damaged part has its space
/// already.
#[test]
#[ignore = "needs root: mounts file systems"]
fn damage_on_a_full_disk_is_repaired() {
    let disks = Disks::new([320; 3]);
    let volume = Volume::create(disks.at(), &options()).unwrap();
    for n in 0..64 {
        let mut mtr = volume.begin();
        for _ in 0..16 {
            let page = mtr.alloc().unwrap();
            mtr.put(page, vec![n; PAGE]);
        }
        mtr.commit().unwrap().wait().unwrap();
    }
    volume.close().unwrap();
    let segment = disks.mounts[1].path.join("az/slot-2/seg-00000000");
    let file = std::fs::OpenOptions::new().write(true).open(&segment).unwrap();
    std::os::unix::fs::FileExt::write_all_at(&file, &vec![7; 4 << 20], 4 << 20).unwrap();
    file.sync_all().unwrap();
    disks.mounts[1].fill();
    let volume = Volume::open(disks.at(), &options()).unwrap();
    volume.scrub();
    assert!(volume.wait_repaired(common::PATIENCE), "{:#?}", volume.health());
    let repaired = volume.health().repair.mended_bytes;
    assert!(repaired >= 4 << 20, "{repaired}");
    volume.close().unwrap();
    let found = Volume::open_read_only(disks.at(), &options()).unwrap().verify();
    assert!(found.is_clean(), "{:?} {:?}", found.differences, found.unreadable);
}

/// ext2 cannot preallocate, so the log write itself fails.
#[test]
#[ignore = "needs root: mounts file systems"]
fn a_failed_log_write_does_not_count_as_a_copy() {
    for io_uring in [true, false] {
        let dir = common::dir();
        let disk = Mount::of(dir.path(), "disk", 64, "ext2");
        let third = Mount::new(dir.path(), "third", 400);
        let azs = [dir.path().join("a"), disk.path.join("b"), third.path.join("c")];
        azs.iter().for_each(|az| std::fs::create_dir(az).unwrap());
        let volume = Volume::create(Placement::new(&azs), &options().io_uring(io_uring)).unwrap();
        put(&volume, PageId::ROOT, 1).unwrap().wait().unwrap();
        disk.fill();
        for n in 2..=100 {
            put(&volume, PageId::ROOT, n).unwrap().wait().unwrap();
        }
        let lacks = |s: &quorate::SlotHealth| s.away.is_some() || !s.gaps.is_empty();
        until_or(|| volume.health().slots[2..4].iter().all(lacks), || format!("{:#?}", volume.health().slots));
        disk.remove_filler();
        assert!(volume.wait_repaired(common::PATIENCE), "{:#?}", volume.health());
        volume.close().unwrap();
        let found = Volume::open_read_only(Placement::new(&azs), &options()).unwrap().verify();
        assert!(found.is_clean(), "{:?} {:?}", found.differences, found.unreadable);
    }
}

#[test]
#[ignore = "needs root: mounts file systems"]
fn an_idle_writer_reports_a_dead_and_a_read_only_disk() {
    let volumes = [false, true].map(|is_dead| {
        let disks = Disks::new([320; 3]);
        let volume = Volume::create(disks.at(), &options()).unwrap();
        put(&volume, PageId::ROOT, 7).unwrap().wait().unwrap();
        (volume, disks, is_dead)
    });
    let_time_pass(Duration::from_secs(5));
    let written = volumes.each_ref().map(|(volume, ..)| volume.health().tail);
    for (_, disks, is_dead) in &volumes {
        let disk = &disks.mounts[1];
        if *is_dead {
            assert!(common::run("xfs_io", &["-x", "-c", "shutdown", disk.path.to_str().unwrap()]));
        } else {
            assert!(disk.remount("errors=remount-ro"));
            let number = std::os::unix::fs::MetadataExt::dev(&disk.path.metadata().unwrap());
            let device = format!("loop{}", rustix::fs::minor(number));
            std::fs::write(format!("/sys/fs/ext4/{device}/trigger_fs_error"), "test").unwrap();
        }
    }
    for ((volume, _, is_dead), tail) in volumes.iter().zip(written) {
        until_or(|| volume.health().whole() == 4, || format!("dead: {is_dead}, {:?}", volume.health().slots));
        let health = volume.health();
        assert!(health.slots[2..4].iter().all(|slot| slot.faults.errors > 0), "{:?}", health.slots);
        assert_eq!((health.tail, number(volume, PageId::ROOT)), (tail, 7));
    }
}
