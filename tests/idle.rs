//! An idle volume costs nothing: no thread wakes, and little memory is resident.

use crate::common::{self, let_time_pass, until};
use quorate::{Options, PageId, Volume};
use std::time::{Duration, Instant};

/// How long no thread may wake.
const ASLEEP: Duration = Duration::from_secs(10);

/// The context switches of each thread that works for a volume, including the kernel's workers for io_uring
/// (`iou-wrk`). `kind` is "voluntary" for the times that it went to sleep, or empty for all.
fn switches(kind: &str) -> Vec<(String, u64)> {
    let mut all = Vec::new();
    for task in std::fs::read_dir("/proc/self/task").unwrap().flatten() {
        let read = |name| std::fs::read_to_string(task.path().join(name)).unwrap_or_default();
        let count = |line: &str| line.split_whitespace().nth(1).and_then(|n| n.parse::<u64>().ok());
        let switches = read("status")
            .lines()
            .filter(|l| l.starts_with(kind) && l.contains("ctxt_switches"))
            .filter_map(count)
            .sum();
        let name = read("comm").trim().to_string();
        if name.starts_with("quorate-") || name.starts_with("iou-") {
            all.push((name, switches));
        }
    }
    all.sort();
    all
}

/// Work that follows the last commit ends at some time, on a busy machine later. After that no thread wakes: a thread
/// that wakes every few seconds never leaves ten of them in peace.
#[test]
#[ignore = "slow: .ci/tests runs it"]
fn an_idle_volume_sleeps() {
    if !common::in_own_process(an_idle_volume_sleeps) {
        return;
    }
    let dir = common::dir();
    let create = |name: &str, io_uring: bool| {
        let at = dir.path().join(name);
        std::fs::create_dir(&at).unwrap();
        common::make_azs(&at);
        let options = Options::default().cache_bytes(0).io_uring(io_uring);
        let volume = Volume::create(common::placement(&at), &options).unwrap();
        for i in 0..60u32 {
            common::patch(&volume, PageId::ROOT, i * 8, &i.to_le_bytes());
        }
        volume
    };
    // The relocated data of this program grow with each test that is added.
    let before = common::resident_private() >> 10;
    let volume = create("io_uring", true);
    let kib = (common::resident_private() >> 10).saturating_sub(before);
    println!("{kib} KiB resident, beside the program's {before} KiB");
    assert!(kib < 2 << 10, "{kib} KiB resident");
    let volumes = [volume, create("threads", false)];
    // Enough log that the pause zeroes space ahead of it.
    for volume in &volumes {
        (0..140u32).for_each(|i| common::patch(volume, PageId::ROOT, i * 8, &i.to_be_bytes()));
    }
    let _follower = Volume::join(common::placement(&dir.path().join("threads")), &Options::default()).unwrap();
    let io = volumes.each_ref().map(|volume| volume.health().io);

    let (begun, mut since, mut before) = (Instant::now(), Instant::now(), switches(""));
    assert!(!before.is_empty());
    while since.elapsed() < ASLEEP {
        let_time_pass(Duration::from_millis(500));
        let now = switches("");
        if now != before {
            assert!(begun.elapsed() < 12 * ASLEEP, "threads still wake: {before:?}, then {now:?}");
            (since, before) = (Instant::now(), now);
        }
    }
    println!("asleep after {:?}", since.duration_since(begun));
    for (volume, io) in volumes.into_iter().zip(io) {
        // The log, the zeros below it, as many in the pause, those ahead of commits, and superblocks.
        let health = volume.health();
        let most = 3 * health.tail.0 + (1 << 20);
        assert!(health.slots.iter().all(|slot| slot.bytes_written <= most), "{most}: {:?}", health.slots);
        let begun = Instant::now();
        common::patch(&volume, PageId::ROOT, 0, &[7; 4]);
        println!("a commit of an idle volume: {:?}", begun.elapsed());
        assert_eq!(volume.health().io, io);
        volume.close().unwrap();
    }
}

/// Waits for two seconds in which all threads together wake at most `most` times a second. A busy machine only makes that
/// rarer, and work that follows the last commit ends at some time.
fn wakes_at_most(what: &str, most: f64) {
    let count = || switches("voluntary").iter().map(|(_, switches)| switches).sum::<u64>();
    until(|| {
        let (begun, before) = (Instant::now(), count());
        let_time_pass(Duration::from_secs(2));
        // A thread that has ended takes its count with it.
        let rate = count().checked_sub(before).map(|wakes| wakes as f64 / begun.elapsed().as_secs_f64());
        println!("{what}: {rate:.1?} a second");
        rate.is_some_and(|rate| rate > 0.0 && rate <= most)
    });
}

#[test]
#[cfg_attr(quorate_posix, ignore = "needs Linux: futexes and inotify")]
fn an_idle_heir_and_a_follower_of_the_files_wake_rarely() {
    if !common::in_own_process(an_idle_heir_and_a_follower_of_the_files_wake_rarely) {
        return;
    }
    let dir = common::dir();
    let volume = Volume::create(dir.path(), &Options::default()).unwrap();
    common::patch(&volume, PageId::ROOT, 0, b"x");
    let follower = Volume::join(dir.path(), &Options::default().door(false)).unwrap();
    follower.view_at_least(volume.view().lsn(), common::PATIENCE).unwrap();
    // Ten reads, each after a pause and with a wait for the disk.
    wakes_at_most("a follower of the files", 40.0);
    follower.leave().unwrap();
    // Ten pings. Each wakes the heir, the writer, and the heir again for the answer.
    let _heir = Volume::join(dir.path(), &Options::default().heir(0)).unwrap();
    wakes_at_most("an heir and its writer", 45.0);
}
