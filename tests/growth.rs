//! Growth: protection groups are created before the log reaches them, the log stops at its limit, and memory stays
//! below the maximum that `Health` names.

use crate::common::{self, Child, Random, let_time_pass, resident_private, say, until_or};
use quorate::{ConditionKind, Options, PageId, Slot, Volume, WriteError};
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

const MIB: u64 = 1 << 20;
const EXTENT: u64 = 64 * MIB;
const AT: &str = "QUORATE_GROWTH_AT";

/// Whether the slot has the file of this protection group.
fn has_segment(volume: &Volume, slot: u8, pg: u64) -> bool {
    volume.slot_path(Slot(slot)).join(format!("seg-{pg:08x}")).exists()
}

/// All slots get the file of the next protection group before the log reaches the last megabytes of this one, and
/// before any commit needs it.
#[test]
#[ignore = "slow: .ci/tests runs it"]
fn no_commit_waits_for_the_next_protection_group() {
    const PAGE: usize = 64 << 10;
    const BORDERS: u64 = 4;
    for io_uring in [true, false] {
        let dir = common::dir();
        let options = Options::default().page_size(PAGE as u32).pg_size(EXTENT).io_uring(io_uring);
        let volume = Volume::create(dir.path(), &options).unwrap();
        let mut mtr = volume.begin();
        let pages: Vec<PageId> = (0..8).map(|_| mtr.alloc().unwrap()).collect();
        mtr.commit().unwrap().wait().unwrap();
        let (mut n, mut waited) = (0u64, Vec::new());
        while waited.len() < BORDERS as usize {
            let next = volume.health().tail.0 / EXTENT + 1;
            // A writer that is idle near the border gets the file without a commit.
            if next * EXTENT - volume.health().tail.0 < 8 * MIB {
                let is_there = || (0..6).all(|slot| has_segment(&volume, slot, next));
                until_or(is_there, || format!("group {next} is not created ahead of the log"));
                let before = volume.health().space_waits;
                while volume.health().tail.0 < next * EXTENT {
                    n += 1;
                    write(&volume, &pages, n, PAGE);
                }
                waited.push(volume.health().space_waits - before);
            }
            n += 1;
            write(&volume, &pages, n, PAGE);
        }
        println!("io_uring {io_uring}: {n} commits, waits for space at each border {waited:?}");
        // On a busy machine a commit may wait for space here and there, but not at every border.
        assert!(waited.contains(&0), "{waited:?}");
        volume.close().unwrap();
        let volume = Volume::open(dir.path(), &options).unwrap();
        assert!(pages.iter().all(|p| volume.read(*p).unwrap()[PAGE - 1] == n as u8));
        volume.close().unwrap();
    }
}

/// Commits pages filled with `n`.
fn write(volume: &Volume, pages: &[PageId], n: u64, size: usize) {
    let mut mtr = volume.begin();
    for page in pages {
        mtr.put(*page, vec![n as u8; size]);
    }
    mtr.commit().unwrap().wait().unwrap();
}

fn put(volume: &Volume, page: PageId, n: u64) -> Result<(), WriteError> {
    let mut mtr = volume.begin();
    let mut image = vec![n as u8; 64 << 10];
    image[..8].copy_from_slice(&n.to_le_bytes());
    mtr.put(page, image);
    mtr.commit()?.wait().map(drop)
}

fn number(volume: &Volume, page: PageId) -> u64 {
    u64::from_le_bytes(volume.read(page).unwrap()[..8].try_into().unwrap())
}

/// Adds pages, each filled with its number, until a commit fails.
fn fill(volume: &Volume, pages: &mut Vec<PageId>) -> WriteError {
    loop {
        let mut mtr = volume.begin();
        let page = mtr.alloc().unwrap();
        mtr.put(page, (pages.len() as u64).to_le_bytes().repeat(8 << 10));
        match mtr.commit().and_then(|ticket| ticket.wait()) {
            Ok(_) => pages.push(page),
            Err(e) => return e,
        }
        assert!(pages.len() < 20_000, "it is never full");
    }
}

#[test]
#[ignore = "slow: .ci/tests runs it"]
fn a_full_volume_keeps_working_and_its_limit_can_be_raised() {
    let dir = common::dir();
    let options = Options::default().page_size(64 << 10).checkpoint_bytes(16 * MIB);
    let limit = |extents: u64| options.clone().max_bytes(extents * EXTENT);
    let volume = Volume::create(dir.path(), &limit(2)).unwrap();
    let mut pages = Vec::new();
    let e = fill(&volume, &mut pages);
    let WriteError::VolumeFull { holds, most } = e else { panic!("{e:?}") };
    let health = volume.health();
    assert!(
        [ConditionKind::OutOfSpace, ConditionKind::LogNearLimit].iter().all(|kind| health.condition(*kind).is_some())
    );
    // Relocated pages may exceed the limit by an extent.
    assert!(most == 2 * EXTENT && (2 * EXTENT..=3 * EXTENT).contains(&holds), "{holds} of {most}");
    assert_eq!((health.log_bytes, health.log_bytes_max), (holds, most));
    // Nearly all of the limit can be used.
    assert!(pages.len() as u64 * (64 << 10) > 2 * EXTENT / 10 * 9, "{} pages", pages.len());
    // A refused commit changes nothing. A small one may still fit; a large one is refused every time.
    for _ in 0..3 {
        let begun = Instant::now();
        assert!(matches!(put(&volume, pages[0], 7), Err(WriteError::VolumeFull { .. })));
        assert!(begun.elapsed() < common::AT_ONCE, "the refusal took too long");
    }
    let check = |volume: &Volume, pages: &[PageId]| {
        pages.iter().enumerate().for_each(|(n, page)| assert_eq!(number(volume, *page), n as u64));
    };
    check(&volume, &pages);
    // Freeing makes space, so it is not refused.
    let mut mtr = volume.begin();
    mtr.free(pages.pop().unwrap());
    mtr.commit().unwrap().wait().unwrap();
    let mut mtr = volume.begin();
    mtr.put(pages[0], vec![1; 64 << 10]).put(pages[2], vec![1; 64 << 10]).free(pages[1]);
    assert!(matches!(mtr.commit(), Err(WriteError::VolumeFull { .. })), "an MTR that also writes was accepted");
    volume.close().expect("clean");

    // With the same limit it is full after an open, and after a takeover.
    let volume = Volume::open(dir.path(), &limit(2)).unwrap();
    check(&volume, &pages);
    assert!(matches!(put(&volume, pages[0], 7), Err(WriteError::VolumeFull { .. })));
    let after = Volume::take_over(dir.path(), &limit(2)).unwrap();
    drop(volume);
    check(&after, &pages);
    assert!(matches!(put(&after, pages[0], 7), Err(WriteError::VolumeFull { .. })));
    after.close().expect("clean");
    let reader = Volume::open_read_only(dir.path(), &limit(2)).unwrap();
    assert!(reader.verify().is_clean() && reader.health().log_bytes >= 2 * EXTENT);
    drop(reader);

    // With a higher limit it takes more. With a lower one it takes nothing, and the error names the size of the log.
    let volume = Volume::open(dir.path(), &limit(5)).unwrap();
    assert_eq!(
        [ConditionKind::OutOfSpace, ConditionKind::LogNearLimit].map(|it| volume.health().condition(it).is_some()),
        [false; 2]
    );
    let before = pages.len();
    let e = fill(&volume, &mut pages);
    assert!(pages.len() - before > 800 && matches!(e, WriteError::VolumeFull { .. }), "{before} {} {e:?}", pages.len());
    let health = volume.health();
    // A checkpoint or relocated pages may have begun one more extent.
    assert!(health.log_bytes <= 6 * EXTENT && health.log_bytes > 3 * EXTENT, "{}", health.log_bytes);
    check(&volume, &pages);
    volume.close().expect("clean");
    let volume = Volume::open(dir.path(), &limit(3)).unwrap();
    check(&volume, &pages);
    match put(&volume, pages[0], 7) {
        Err(e @ WriteError::VolumeFull { holds, most }) => {
            assert!(holds > most && most == 3 * EXTENT);
            assert!(e.to_string().contains("max_bytes") && e.to_string().contains("free pages"), "{e}");
        }
        other => panic!("{other:?}"),
    }
    volume.close().expect("clean");
    // Without a limit it takes more again.
    let volume = Volume::open(dir.path(), &options).unwrap();
    put(&volume, pages[0], 7).unwrap();
    assert_eq!((number(&volume, pages[0]), volume.health().log_bytes_max), (7, 64 << 40));
    volume.close().unwrap();
    for bad in [0, 1, 2 * EXTENT - 1] {
        assert!(Volume::open(dir.path(), &options.clone().max_bytes(bad)).is_err());
    }
}

#[test]
#[ignore = "slow: .ci/tests runs it"]
fn sparse_changes_cost_little_log_and_are_all_found() {
    const PAGES: u64 = 60_000;
    let dir = common::dir();
    let options = Options::default().page_size(4096).checkpoint_bytes(4 * MIB).cache_bytes(4 * MIB);
    let volume = Volume::create(dir.path(), &options).unwrap();
    for _ in 1..PAGES / 250 {
        let mut mtr = volume.begin();
        for _ in 0..250 {
            mtr.alloc().unwrap();
        }
        drop(mtr.commit().unwrap());
    }
    volume.close().unwrap();
    let volume = Volume::open(dir.path(), &options).unwrap();
    let (from, mut random) = (volume.health().tail, Random::new(77));
    let mut model = std::collections::BTreeMap::new();
    let check = |view: &quorate::View, model: &std::collections::BTreeMap<PageId, Option<u64>>, every: usize| {
        for (page, n) in model.iter().step_by(every) {
            match n {
                Some(n) => assert_eq!(view.read(*page).unwrap()[..8], n.to_le_bytes(), "{page}"),
                None => assert!(matches!(view.read(*page), Err(quorate::ReadError::NoSuchPage(_))), "{page}"),
            }
        }
    };
    let early = {
        let mut n = 0u64;
        let mut early = None;
        while volume.health().tail.0 < from.0 + 16 * MIB {
            let mut mtr = volume.begin();
            for _ in 0..25 {
                n += 1;
                let page = PageId(1 + random.below(PAGES - 500));
                match model.get(&page) {
                    Some(None) => continue,
                    _ if n.is_multiple_of(50) => {
                        mtr.free(page);
                        model.insert(page, None);
                        break;
                    }
                    _ => {
                        mtr.patch(page, 0, &n.to_le_bytes()).patch(page, 100, &[1; 192]);
                        model.insert(page, Some(n));
                    }
                }
            }
            drop(mtr.commit().unwrap());
            if early.is_none() && volume.health().tail.0 > from.0 + 8 * MIB {
                volume.sync().wait().unwrap();
                early = Some((volume.view(), model.clone()));
            }
        }
        early.unwrap()
    };
    volume.sync().wait().unwrap();
    check(&volume.view(), &model, 7);
    let freed = model.values().filter(|n| n.is_none()).count();
    let all = volume.view().pages().unwrap();
    assert!(freed > 100 && all.len() as u64 + freed as u64 == PAGES - 249, "{} {freed}", all.len());
    check(&early.0, &early.1, 11);
    drop(early);

    // As after a kill: the runs are read again.
    let next = Volume::take_over(dir.path(), &options).unwrap();
    drop(volume);
    check(&next.view(), &model, 7);
    assert_eq!(next.view().pages().unwrap(), all);
    next.close().unwrap();
    let reader = Volume::open_read_only(dir.path(), &options).unwrap();
    check(&reader.view(), &model, 7);
    assert_eq!(reader.view().pages().unwrap(), all);
    let (mut table, mut runs, mut rest) = (0, 0, 0);
    reader.log(from, |record| {
        let record = record.unwrap();
        match record.kind {
            quorate::LogKind::Table if record.depth == 2 => runs += record.len,
            quorate::LogKind::Table => table += record.len,
            _ => rest += record.len,
        }
        std::ops::ControlFlow::Continue(())
    });
    println!("{} KiB of leaves and {} KiB of runs beside {} KiB of log", table >> 10, runs >> 10, rest >> 10);
    assert!(runs > 0 && table + runs < rest / 5, "{table} {runs} {rest}");
    assert!(reader.verify().is_clean());
}

/// A volume of 4 GiB, or of 32 GiB with all cases: pages of 16 KiB, most of them zeros.
#[test]
fn child_main() {
    let Ok(at) = std::env::var(AT) else { return };
    let all_pages = common::cases(256 << 10, 2 << 20);
    say("");
    let begun = Instant::now();
    let (most, done) = (AtomicU64::new(0), AtomicBool::new(false));
    let watch = || {
        while !done.load(Ordering::Relaxed) {
            most.fetch_max(resident_private(), Ordering::Relaxed);
            let_time_pass(Duration::from_millis(1));
        }
    };
    std::thread::scope(|scope| {
        scope.spawn(watch);
        // A cache that may grow would raise the promise above all that this test can use.
        let options = Options::default().cache_bytes(64 * MIB);
        let volume = Volume::create(Path::new(&at), &options).unwrap();
        let mut pages = 1;
        while pages < all_pages {
            let mut mtr = volume.begin();
            for _ in 0..256.min(all_pages - pages) {
                mtr.alloc().unwrap();
                pages += 1;
            }
            drop(mtr.commit().unwrap());
        }
        volume.sync().wait().unwrap();
        let told = |what: &str, volume: &Volume| {
            let health = volume.health();
            let (used, promised) = (health.memory_bytes, health.memory_bytes_max);
            let peak = most.swap(0, Ordering::Relaxed);
            say(format!("{what} {peak} {used} {promised} {}", begun.elapsed().as_millis()));
        };
        told("grown", &volume);
        volume.close().unwrap();
        let volume = Volume::open(Path::new(&at), &options).unwrap();
        told("opened", &volume);
        // Four threads patch and read pages at random, most of them uncached. Views are taken and dropped.
        let until = Instant::now() + Duration::from_secs(4);
        std::thread::scope(|scope| {
            for i in 1..=4 {
                let volume = &volume;
                scope.spawn(move || {
                    let (mut random, mut views, mut n) = (Random::new(i * 7919), Vec::new(), 0);
                    while Instant::now() < until {
                        let mut mtr = volume.begin();
                        for _ in 0..20 {
                            mtr.patch(PageId(random.below(all_pages)), random.below(16_000) as u32, &[i as u8; 200]);
                        }
                        drop(mtr.commit().unwrap());
                        for _ in 0..5 {
                            let page = volume.read(PageId(random.below(all_pages))).unwrap();
                            assert_eq!(page.len(), 16 << 10);
                        }
                        n += 1;
                        if n % 100 == 0 {
                            views.push(volume.view());
                        }
                        if views.len() > 20 {
                            views.clear();
                        }
                    }
                });
            }
        });
        told("worked", &volume);
        volume.scrub();
        assert!(volume.wait_repaired(Duration::from_secs(120)), "{:#?}", volume.health());
        told("scrubbed", &volume);
        assert!(volume.health().manifest.0 > 0);
        volume.close().unwrap();
        done.store(true, Ordering::Relaxed);
    });
}

#[test]
#[ignore = "slow: .ci/tests runs it"]
fn memory_stays_below_the_documented_maximum() {
    let dir = common::dir();
    let child = Child::start(child_main, &[(AT, dir.path().to_str().unwrap().into())]);
    let lines = child.join(Duration::from_secs(900));
    let mut seen = 0;
    for what in ["grown", "opened", "worked", "scrubbed"] {
        let line = lines.iter().find_map(|l| l.strip_prefix(what)).unwrap_or_else(|| panic!("{what}: {lines:?}"));
        let numbers: Vec<u64> = line.split_whitespace().map(|n| n.parse().unwrap()).collect();
        let [peak, used, promised, ms] = numbers[..] else { panic!("{line}") };
        println!(
            "{what} after {ms} ms: at most {} MiB resident, {} MiB counted, {} MiB promised",
            peak / MIB,
            used / MIB,
            promised / MIB
        );
        assert!(peak > 0 && peak < promised, "{what}: {peak} bytes resident, {promised} promised");
        assert!(used <= promised);
        seen += 1;
    }
    assert_eq!(seen, 4);
}
