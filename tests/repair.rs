//! Repair on real disks: wiped directories, truncated segments and damaged bytes are repaired while the volume is open.

use crate::common::{self, Child, Mount, Random, let_time_pass, until, until_or};
use quorate::{Event, Options, PageId, Placement, Slot, Volume};
use std::fs;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

const PAGE: usize = 16 << 10;
const THREADS: u64 = 4;
const AT: &str = "QUORATE_REPAIR_AT";
/// MiB of data; `.ci/long` takes 1,024.
const MIB: &str = "QUORATE_REPAIR_MIB";

fn options() -> Options {
    Options::default().page_size(PAGE as u32).cache_bytes(8 << 20)
}

fn mib() -> u64 {
    std::env::var(MIB).ok().and_then(|s| s.parse().ok()).unwrap_or(48)
}

/// A page filled with `n`.
fn image(n: u64) -> Vec<u8> {
    n.to_le_bytes().repeat(PAGE / 8)
}

/// Checks that there are six equal copies, and that every page can be read.
fn assert_whole(at: impl Into<Placement>) {
    let reader = Volume::open_read_only(at, &options()).unwrap();
    let found = reader.verify();
    assert!(found.is_clean(), "{:#?} {:?}", found.differences, found.unreadable);
    assert!(found.groups > 0);
}

/// Fills the volume, then commits from several threads until the file `stop` exists. Prints each acknowledged commit.
#[test]
fn child_main() {
    let Ok(at) = std::env::var(AT) else { return };
    let at = Path::new(&at);
    println!();
    let volume = Volume::open(common::placement(at), &options()).unwrap();
    let pages = (mib() << 20) / PAGE as u64;
    let mut last = None;
    for first in (0..pages).step_by(32) {
        let mut mtr = volume.begin();
        for _ in first..pages.min(first + 32) {
            let page = mtr.alloc().unwrap();
            mtr.put(page, image(page.0));
        }
        last = Some(mtr.commit().unwrap());
    }
    last.unwrap().wait().unwrap();
    // Four slots have all of the log, and one that fell behind gets the rest now: the test damages four slots next, so
    // the other two must have everything.
    assert!(volume.wait_repaired(common::PATIENCE), "{:#?}", volume.health());
    println!("filled");
    let stop = at.join("stop");
    let slowest = AtomicU64::new(0);
    std::thread::scope(|scope| {
        for thread in 0..THREADS {
            let (volume, stop, slowest) = (volume.clone(), &stop, &slowest);
            scope.spawn(move || {
                for n in 1.. {
                    // Each thread writes its own page, 1 to 4, again and again.
                    let begun = Instant::now();
                    let mut mtr = volume.begin();
                    mtr.put(PageId(1 + thread), image(n));
                    mtr.commit().expect("no commit fails").wait().expect("no commit fails");
                    slowest.fetch_max(begun.elapsed().as_micros() as u64, Ordering::Relaxed);
                    println!("acked {thread} {n}");
                    if n % 64 == 0 && stop.exists() {
                        break;
                    }
                    let_time_pass(Duration::from_millis(1));
                }
            });
        }
    });
    println!("slowest {} us", slowest.into_inner());
    volume.scrub();
    let begun = Instant::now();
    assert!(volume.wait_repaired(common::PATIENCE), "{:#?}", volume.health());
    println!("repaired in {:?}: {:?}", begun.elapsed(), volume.health().repair);
    volume.close().unwrap();
    println!("closed");
}

#[test]
#[ignore = "slow: .ci/tests runs it"]
fn an_az_is_wiped_a_segment_cut_and_bytes_flipped_under_load() {
    let dir = common::dir();
    let at = dir.path();
    let azs = common::make_azs(at);
    Volume::create(common::placement(at), &options()).unwrap().close().unwrap();
    let child = Child::start(child_main, &[(AT, at.to_str().unwrap().into()), (MIB, mib().to_string())]);
    child.until("filled", Duration::from_secs(240)).expect("the child fills the volume");
    let mut random = Random::seeded();
    // An AZ is replaced by an empty directory.
    common::remove_live(&azs[0]);
    fs::create_dir(&azs[0]).unwrap();
    let wiped = Instant::now();
    let_time_pass(Duration::from_millis(300));
    // Both slots of another AZ are damaged: one loses half of its segment, the other gets changed bits.
    let segment = |slot: u8| {
        let path = common::slot(at, slot).join("seg-00000000");
        fs::OpenOptions::new().read(true).write(true).open(path).unwrap()
    };
    let cut = segment(2);
    cut.set_len(cut.metadata().unwrap().len() / 2 / 4096 * 4096).unwrap();
    let flipped = segment(3);
    let len = (mib() << 20).min(flipped.metadata().unwrap().len());
    for _ in 0..1000 {
        let (mut byte, at) = ([0], random.below(len));
        flipped.read_exact_at(&mut byte, at).unwrap();
        flipped.write_all_at(&[byte[0] ^ 1 << random.below(8)], at).unwrap();
    }
    flipped.sync_all().unwrap();
    // The blank slots rejoin within seconds.
    until(|| (0..2).all(|s| common::slot(at, s).join("seg-00000000").exists()));
    println!("rejoined after {:?}", wiped.elapsed());
    let_time_pass(Duration::from_secs(2));
    fs::write(at.join("stop"), b"").unwrap();
    let lines = child.join(Duration::from_secs(240));
    let mut acked = [0; THREADS as usize];
    for line in &lines {
        if let Some(said) = line.strip_prefix("acked ") {
            let (thread, n) = said.split_once(' ').unwrap();
            acked[thread.parse::<usize>().unwrap()] = n.parse().unwrap();
        }
    }
    lines.iter().filter(|l| l.starts_with("slowest") || l.starts_with("repaired")).for_each(|l| println!("{l}"));
    assert!(lines.iter().any(|l| l == "closed"), "{lines:#?}");
    assert_whole(common::placement(at));
    let reader = Volume::open_read_only(common::placement(at), &options()).unwrap();
    let view = reader.view();
    for (thread, n) in acked.into_iter().enumerate() {
        assert!(n > 0);
        assert_eq!(view.read(PageId(1 + thread as u64)).unwrap()[..], image(n), "thread {thread}");
    }
    let pages = (mib() << 20) / PAGE as u64;
    (1 + THREADS..=pages).for_each(|n| assert!(view.read(PageId(n)).unwrap()[..] == image(n), "page {n}"));
}

/// The disk of an AZ is full, later read-only. Each time its slots rejoin by themselves once it can be written.
fn a_disk_in_trouble(kind: &str, mib: u64) {
    let dir = common::dir();
    let disk = Mount::of(dir.path(), "disk", mib, kind);
    let third = Mount::new(dir.path(), "third", 1000);
    let azs = [dir.path().join("a"), disk.path.join("az"), third.path.join("c")];
    azs.iter().for_each(|az| fs::create_dir(az).unwrap());
    let at = Placement::from(azs);
    let volume = Volume::create(at.clone(), &options().checkpoint_bytes(4 << 20)).unwrap();
    let mut n = 0;
    let mut commits = |count: u64| {
        for _ in 0..count {
            n += 1;
            let mut mtr = volume.begin();
            mtr.put(PageId::ROOT, image(n));
            mtr.commit().unwrap().wait().unwrap();
        }
        n
    };
    let health = || format!("{:#?}", volume.health());
    let live = || volume.health().slots.iter().all(|s| s.away.is_none() && !s.full);
    commits(100);
    disk.fill();
    commits(2500);
    assert!(!live(), "{kind}: all slots are live on a full disk");
    disk.remove_filler();
    until_or(live, || format!("no rejoin once there is space: {}", health()));
    assert!(volume.wait_repaired(common::PATIENCE), "{:#?}", volume.health());
    commits(10);
    if disk.remount("ro") {
        commits(400);
        assert!(!live(), "{kind}: all slots are live on a read-only disk");
        assert!(disk.remount("rw"));
        until_or(live, || format!("no rejoin once the disk is writable: {}", health()));
    } else {
        println!("{kind}: not remounted, because files are open");
    }
    let last = commits(10);
    volume.scrub();
    assert!(volume.wait_repaired(common::PATIENCE), "{:#?}", volume.health());
    assert!(volume.read(PageId::ROOT).unwrap()[..] == image(last));
    volume.close().unwrap();
    assert_whole(at);
}

#[test]
fn a_bad_copy_that_a_read_finds_is_repaired() {
    let dir = common::dir();
    let at = dir.path();
    common::make_azs(at);
    let volume = Volume::create(common::placement(at), &options()).unwrap();
    let mut mtr = volume.begin();
    let pages: Vec<PageId> = (0..256).map(|_| mtr.alloc().unwrap()).collect();
    for page in &pages {
        mtr.put(*page, image(page.0));
    }
    mtr.commit().unwrap().wait().unwrap();
    volume.close().unwrap();
    // All of the log is damaged on one slot.
    let path = common::slot(at, 4).join("seg-00000000");
    let segment = fs::OpenOptions::new().write(true).open(path).unwrap();
    (0..512).for_each(|i| segment.write_all_at(&[0xA5; 64], 4096 + i * 8192 + 100).unwrap());
    segment.sync_all().unwrap();
    let told = Arc::new(Mutex::new(Vec::new()));
    let (tell, called) = (told.clone(), AtomicBool::new(false));
    let options = options().cache_bytes(0).on_event(move |event| {
        called.store(true, Ordering::Relaxed);
        tell.lock().unwrap().push(*event);
    });
    let volume = Volume::open(common::placement(at), &options).unwrap();
    for _ in 0..12 {
        pages.iter().for_each(|p| assert!(volume.read(*p).unwrap()[..] == image(p.0)));
    }
    let is_mended = || told.lock().unwrap().iter().any(|e| matches!(e, Event::Mended { slot: Slot(4), .. }));
    until_or(is_mended, || format!("{:?}", told.lock().unwrap()));
    assert!(told.lock().unwrap().iter().any(|e| matches!(e, Event::BadCopy { .. })));
    assert!(volume.health().repair.mends > 0 && volume.health().bad_copies > 0);
    volume.scrub();
    assert!(volume.wait_repaired(common::PATIENCE));
    volume.close().unwrap();
    assert_whole(common::placement(at));
}

/// An event handler may use the volume, because it runs on a thread that no commit waits for.
#[test]
fn an_event_handler_may_use_the_volume() {
    // The last commit takes all of `stall_max`. On a busy machine a short one may end the others, too.
    assert!([Duration::from_secs(4), common::PATIENCE / 2].into_iter().any(handler_commits));
}

/// Whether the handler's commits succeed while four slots are left.
fn handler_commits(stall_max: Duration) -> bool {
    let dir = common::dir();
    common::make_azs(dir.path());
    let volume: Arc<std::sync::OnceLock<Volume>> = Arc::default();
    let told = Arc::new(Mutex::new(Vec::new()));
    let (mine, tell) = (volume.clone(), told.clone());
    let options = options().stall_max(stall_max).on_event(move |event| {
        let (Event::SlotLeft { slot, .. }, Some(volume)) = (event, mine.get()) else { return };
        let mut mtr = volume.begin();
        mtr.patch(PageId::ROOT, slot.0.into(), &[1]);
        let committed = mtr.commit().and_then(|ticket| ticket.wait());
        let health = volume.health();
        tell.lock().unwrap().push((*slot, committed.is_ok(), health.ended.is_some()));
        panic!("a panic of an event handler is reported, and does not end the volume");
    });
    let _ = volume.set(Volume::create(common::placement(dir.path()), &options).unwrap());
    // Without one AZ, two events come and four slots still take commits. Without another, a commit fails in time.
    let remove_az = |az: usize, events: usize| {
        common::remove_live(&common::azs(dir.path())[az]);
        until_or(|| told.lock().unwrap().len() >= events, || format!("{:?}", told.lock().unwrap()));
    };
    remove_az(0, 2);
    if !told.lock().unwrap().iter().all(|(_, committed, ended)| *committed && !ended) {
        println!("with {stall_max:?}: {told:?}");
        return false;
    }
    remove_az(1, 3);
    let last = told.lock().unwrap()[2];
    assert!(!last.1, "{last:?}");
    true
}

mod as_root {
    use super::*;

    #[test]
    #[ignore = "needs root: mounts file systems"]
    fn an_ext4_in_trouble() {
        a_disk_in_trouble("ext4", 256);
    }

    #[test]
    #[ignore = "needs root: mounts file systems"]
    fn an_xfs_in_trouble() {
        a_disk_in_trouble("xfs", 320);
    }
}
