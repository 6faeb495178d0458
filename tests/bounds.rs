//! Upper bounds: the write calls of a short run, disk and memory of an empty volume, the bytes that recovery reads.
//! Also the log across protection groups, commits of many threads, and tickets on executors.

use crate::common::{self, Child, block_on, let_time_pass, resident_private, say};
use quorate::{Options, PageId, ReadError, Slot, Volume, WriteError};
use std::fs;
use std::future::Future;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::pin::Pin;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::mpsc::{Sender, channel};
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Wake, Waker};
use std::time::{Duration, Instant};

const AT: &str = "QUORATE_BOUNDS_AT";
const WHAT: &str = "QUORATE_BOUNDS_WHAT";
const MIB: u64 = 1 << 20;

fn options() -> Options {
    Options::default()
}

#[test]
fn child_main() {
    let Ok(at) = std::env::var(AT) else { return };
    say("");
    let at = Path::new(&at);
    match std::env::var(WHAT).unwrap().as_str() {
        "empty" => {
            let before = resident_private();
            let volume = Volume::create(at, &options()).unwrap();
            say(format!("created {before} {}", resident_private()));
            volume.close().unwrap();
            let volume = Volume::open(at, &options()).unwrap();
            assert_eq!(volume.read(PageId::ROOT).unwrap()[0], 0);
            say(format!("opened {before} {}", resident_private()));
            volume.close().unwrap();
            say(format!("closed {before} {}", resident_private()));
        }
        "commits" => {
            let volume = Volume::open(at, &options().checkpoint_bytes(4 * MIB)).unwrap();
            say("open");
            for n in 0..u64::MAX {
                common::patch(&volume, PageId::ROOT, 8, &n.to_le_bytes());
            }
        }
        "repairs" => {
            let before = resident_private();
            let most = AtomicU64::new(before);
            let done = std::sync::atomic::AtomicBool::new(false);
            std::thread::scope(|scope| {
                scope.spawn(|| {
                    while !done.load(Ordering::Relaxed) {
                        most.fetch_max(resident_private(), Ordering::Relaxed);
                        let_time_pass(Duration::from_millis(1));
                    }
                });
                let volume = Volume::open(at, &options()).unwrap();
                assert!(volume.wait_repaired(Duration::from_secs(120)), "{:#?}", volume.health());
                volume.scrub();
                assert!(volume.wait_repaired(Duration::from_secs(120)), "{:#?}", volume.health());
                let repair = volume.health().repair;
                say(format!("repaired {} {}", repair.mended_bytes, repair.scrubs));
                volume.close().unwrap();
                done.store(true, Ordering::Relaxed);
            });
            say(format!("took {}", most.into_inner() - before));
        }
        what => panic!("{what}"),
    }
}

fn child(at: &Path, what: &str) -> Child {
    Child::start(child_main, &[(AT, at.to_str().unwrap().into()), (WHAT, what.into())])
}

fn calls(volume: &Volume) -> Vec<u64> {
    volume.health().slots.iter().map(|s| s.write_calls).collect()
}

/// Closes the volume, and returns the write calls of each slot since the open.
fn close(volume: Volume) -> Vec<u64> {
    let counts = volume.clone();
    volume.close().unwrap();
    calls(&counts)
}

#[test]
fn an_open_a_commit_and_a_close_take_few_write_calls() {
    for io_uring in [true, false] {
        let dir = common::dir();
        let options = options().io_uring(io_uring);
        let created = close(Volume::create(dir.path(), &options).unwrap());
        let run = |turn: u8, idle: Duration| {
            let volume = Volume::open(dir.path(), &options).unwrap();
            common::patch(&volume, PageId::ROOT, 0, &[turn]);
            let_time_pass(idle);
            close(volume)
        };
        // A busy machine adds calls, so one try of twenty is enough.
        let few = |what: &str, turn: u8, idle: Duration| {
            let mut tries = (0..20).map(|_| run(turn, idle).into_iter().max().unwrap());
            tries.find(|calls| *calls < 20).unwrap_or_else(|| panic!("{what}: 20 write-class calls of a slot or more"))
        };
        let most = (0..6).map(|turn| few("open, a commit, close", turn, Duration::ZERO)).max().unwrap();
        // The same with a filler record after an idle time.
        let idle = few("with a filler", 9, Duration::from_millis(400));
        println!("create and close {created:?}; open, commit, close: at most {most}; with a filler {idle:?}");
    }
}

#[test]
fn an_empty_volume_is_small() {
    let dir = common::dir();
    let said = child(dir.path(), "empty").join(common::PATIENCE);
    for line in &said {
        let Some((what, numbers)) = line.split_once(' ') else { continue };
        if !["created", "opened", "closed"].contains(&what) {
            continue;
        }
        let (before, after) = numbers.split_once(' ').unwrap();
        let (before, after): (u64, u64) = (before.parse().unwrap(), after.parse().unwrap());
        println!("{what}: {} KiB resident, {} KiB before", after >> 10, before >> 10);
        // The test program's own data does not count, since it grows with each test and each feature.
        assert!(after < before + 5 * MIB / 2, "{what}: {after} bytes of memory");
    }
    let on_disk = |at: &Path| -> u64 {
        let below: u64 = common::bytes_below(at).keys().map(|f| fs::metadata(f).unwrap().blocks() * 512).sum();
        below + 10 * 4096
    };
    let used = on_disk(dir.path());
    println!("{} KiB on disk", used >> 10);
    assert!(used < 8 * MIB, "{used} bytes of disk");
    // More opens take little more, although each epoch begins in an extent of its own.
    for _ in 0..8 {
        Volume::open(dir.path(), &options()).unwrap().close().unwrap();
    }
    let clean = on_disk(dir.path());
    println!("{} KiB after 8 clean turns", clean >> 10);
    assert!(clean < 8 * MIB, "{clean} bytes of disk");
}

/// A log that grows fast gets up to 64 MiB of space ahead in each copy.
#[test]
fn a_close_gives_back_the_space_ahead_of_the_log() {
    let dir = common::dir();
    let volume = Volume::create(dir.path(), &options()).unwrap();
    for i in 0..48 {
        let mut mtr = volume.begin();
        for _ in 0..64 {
            let page = mtr.alloc().unwrap();
            mtr.put(page, vec![i; 16 << 10]);
        }
        drop(mtr.commit().unwrap());
    }
    volume.close().unwrap();
    let log = Volume::open_read_only(dir.path(), &options()).unwrap().visible().0;
    for slot in 0..6 {
        let files = common::bytes_below(&common::slot(dir.path(), slot));
        let used: u64 = files.keys().map(|f| fs::metadata(f).unwrap().blocks() * 512).sum();
        println!("slot {slot}: {} KiB, of them {} KiB of log", used >> 10, log >> 10);
        assert!(used < log + 5 * MIB, "slot {slot} holds {used} bytes, and {log} of log");
    }
}

/// Counted from before the open, so all memory of an open volume is included. Each read or write that is in flight has
/// a buffer of 2 MiB.
#[test]
fn repairing_and_scrubbing_take_less_than_40_mib() {
    let dir = common::dir();
    let volume = Volume::create(dir.path(), &options()).unwrap();
    let page = vec![7; volume.health().page_size as usize];
    for _ in 0..96 {
        let mut mtr = volume.begin();
        for _ in 0..64 {
            let id = mtr.alloc().unwrap();
            mtr.put(id, page.clone());
        }
        mtr.commit().unwrap().wait().unwrap();
    }
    volume.close().unwrap();
    for slot in ["slot-0", "slot-1"] {
        fs::remove_dir_all(dir.path().join("az-0").join(slot)).unwrap();
    }
    // One more slot lacks a part of the log, so that frames are also read in full.
    let segment = dir.path().join("az-2/slot-4/seg-00000000");
    let cut = fs::OpenOptions::new().write(true).open(segment).unwrap();
    cut.set_len(48 * MIB).unwrap();
    let lines = child(dir.path(), "repairs").join(Duration::from_secs(240));
    let number = |what: &str| -> u64 {
        let line = lines.iter().find_map(|l| l.strip_prefix(what)).expect("the child prints this line");
        line.split(' ').next().unwrap().parse().unwrap()
    };
    println!("{} bytes were repaired with {} bytes of memory", number("repaired "), number("took "));
    assert!(number("repaired ") > 2 * 96 * MIB + 40 * MIB);
    assert!(number("took ") < 40 * MIB, "{} bytes of memory", number("took "));
}

#[test]
#[ignore = "slow: .ci/tests runs it"]
fn hundreds_of_opens_need_no_commit() {
    let dir = common::in_memory();
    let options = options().allow_volatile(true).page_size(4096);
    Volume::create(dir.path(), &options).unwrap().close().unwrap();
    let begun = Instant::now();
    let turns = common::cases(180, 360);
    for turn in 0..turns {
        let volume = Volume::open(dir.path(), &options).unwrap_or_else(|e| panic!("open {turn}: {e}"));
        assert_eq!(volume.read(PageId::ROOT).unwrap()[0], 0);
        if turn % 2 == 0 {
            volume.close().unwrap();
        } else {
            // As after a kill: the next writer takes over.
            let next = Volume::take_over(dir.path(), &options).unwrap_or_else(|e| panic!("take over {turn}: {e}"));
            drop(volume);
            drop(next);
        }
    }
    println!("{} opens in {:?}", turns * 3 / 2, begun.elapsed());
}

#[test]
fn recovery_reads_only_the_log_past_the_newest_manifest() {
    let mut read = Vec::new();
    for pages in [20u64, 2000] {
        let dir = common::dir();
        let volume = Volume::create(dir.path(), &options().checkpoint_bytes(4 * MIB)).unwrap();
        for _ in 0..pages / 20 {
            let mut mtr = volume.begin();
            for _ in 0..20 {
                let page = mtr.alloc().unwrap();
                mtr.put(page, vec![7; 16 << 10]);
            }
            drop(mtr.commit().unwrap());
        }
        volume.close().unwrap();
        let child = child(dir.path(), "commits");
        child.until("open", common::PATIENCE).unwrap();
        let_time_pass(Duration::from_millis(300));
        drop(child.kill());
        let reader = Volume::open_read_only(dir.path(), &options()).unwrap();
        let health = reader.health();
        let past = health.tail.0 - health.redo.0;
        let begun = Instant::now();
        let volume = Volume::open(dir.path(), &options()).unwrap();
        let recovery = volume.health().recovery_bytes;
        println!("{pages} pages: {recovery} bytes read for {past} of log, open in {:?}", begun.elapsed());
        assert_eq!(volume.view().pages().unwrap().len() as u64, pages + 1);
        read.push((recovery, past));
        volume.close().unwrap();
    }
    // Whole frames on each of six slots, and the stretch in which a later record could prove a higher VDL.
    let bound = |past: u64| 6 * (past + 12 * MIB) + 16 * MIB;
    for (recovery, past) in read {
        assert!(recovery > 0 && recovery <= bound(past), "{recovery} bytes for {past}");
        assert!(past < 16 * MIB, "a manifest was written every 4 MiB: {past}");
    }
}

#[test]
fn the_log_crosses_protection_groups() {
    let dir = common::dir();
    let options = options().page_size(64 << 10).pg_size(64 * MIB).cache_bytes(MIB).checkpoint_bytes(16 * MIB);
    let mut volume = Volume::create(dir.path(), &options).unwrap();
    let mut expected = std::collections::BTreeMap::new();
    let mut n = 0u32;
    // Each open begins in a new extent, so the log soon reaches several protection groups.
    for turn in 0..4 {
        for _ in 0..100 {
            let mut mtr = volume.begin();
            for _ in 0..8 {
                let page = if n % 3 == 2 { PageId(u64::from(n % 100)) } else { mtr.alloc().unwrap() };
                let exists = expected.contains_key(&page) || n % 3 != 2;
                if exists {
                    mtr.put(page, vec![n as u8; 64 << 10]).patch(page, 1000, &n.to_le_bytes());
                    expected.insert(page, n);
                }
                n += 1;
            }
            drop(mtr.commit().unwrap());
        }
        volume.sync().wait().unwrap();
        match turn % 3 {
            0 => volume.close().unwrap(),
            1 => drop(volume),
            _ => {
                volume = Volume::take_over(dir.path(), &options).unwrap();
                continue;
            }
        }
        volume = Volume::open(dir.path(), &options).unwrap();
    }
    for (page, n) in &expected {
        let got = volume.read(*page).unwrap();
        assert_eq!((got[0], &got[1000..1004], got[65_535]), (*n as u8, &n.to_le_bytes()[..], *n as u8), "{page}");
    }
    let segments = fs::read_dir(volume.slot_path(Slot(3))).unwrap();
    let segments = segments.filter(|e| e.as_ref().unwrap().file_name().to_str().unwrap().starts_with("seg-")).count();
    println!("{} pages, {segments} segments a slot, tail at {}", expected.len(), volume.health().tail);
    assert!(segments >= 3 && volume.health().tail.0 > 192 * MIB);
    volume.close().unwrap();
    let reader = Volume::open_read_only(dir.path(), &options).unwrap();
    for (page, n) in expected.iter().step_by(7) {
        assert_eq!(&reader.view().read(*page).unwrap()[1000..1004], &n.to_le_bytes());
    }
}

#[test]
fn several_threads_commit_at_once() {
    const THREADS: u64 = 8;
    const EACH: u64 = 150;
    let dir = common::dir();
    let volume = Volume::create(dir.path(), &options()).unwrap();
    let last = AtomicU64::new(0);
    std::thread::scope(|scope| {
        for thread in 0..THREADS {
            let (volume, last) = (volume.clone(), &last);
            scope.spawn(move || {
                let mut before = quorate::Lsn(0);
                for n in 1..=EACH {
                    let mut mtr = volume.begin();
                    let page = mtr.alloc().unwrap();
                    mtr.patch(page, 0, &thread.to_le_bytes()).patch(page, 8, &n.to_le_bytes());
                    mtr.patch(PageId::ROOT, thread as u32 * 8, &n.to_le_bytes());
                    let ticket = mtr.commit().unwrap();
                    assert!(ticket.lsn() > before);
                    before = ticket.lsn();
                    ticket.wait().unwrap();
                    // Commits are acknowledged in LSN order, so every later view includes this one.
                    assert!(volume.view().lsn() >= before);
                    last.fetch_max(before.0, Ordering::SeqCst);
                    let root = volume.view().read(PageId::ROOT).unwrap();
                    let mine = &root[thread as usize * 8..][..8];
                    assert_eq!(mine, n.to_le_bytes(), "a thread reads its own writes");
                }
            });
        }
    });
    let health = volume.health();
    assert!(health.vdl.0 >= last.load(Ordering::SeqCst));
    volume.close().unwrap();
    let volume = Volume::open(dir.path(), &options()).unwrap();
    let pages = volume.view().pages().unwrap();
    assert_eq!(pages.len() as u64, 1 + THREADS * EACH, "a page id was allocated twice");
    let root = volume.read(PageId::ROOT).unwrap();
    assert!((0..THREADS).all(|t| root[t as usize * 8..][..8] == EACH.to_le_bytes()));
}

type Boxed = Pin<Box<dyn Future<Output = ()> + Send>>;

/// A task of an executor that runs many tasks on few threads, with a queue of the woken ones.
struct Task {
    future: Mutex<Option<Boxed>>,
    queue: Sender<Arc<Task>>,
}

impl Wake for Task {
    fn wake(self: Arc<Self>) {
        let queue = self.queue.clone();
        // The queue is closed once all tasks are done.
        let _ = queue.send(self);
    }
}

fn run_all(threads: usize, futures: Vec<Boxed>) {
    let (queue, woken) = channel();
    let woken = Mutex::new(woken);
    let left = AtomicUsize::new(futures.len());
    for future in futures {
        queue.send(Arc::new(Task { future: Mutex::new(Some(future)), queue: queue.clone() })).unwrap();
    }
    std::thread::scope(|scope| {
        for _ in 0..threads {
            scope.spawn(|| {
                while left.load(Ordering::SeqCst) > 0 {
                    let next = woken.lock().unwrap().recv_timeout(Duration::from_millis(20));
                    let Ok(task) = next else { continue };
                    let mut future = task.future.lock().unwrap();
                    let Some(mut running) = future.take() else { continue };
                    match running.as_mut().poll(&mut Context::from_waker(&Waker::from(task.clone()))) {
                        Poll::Pending => *future = Some(running),
                        Poll::Ready(()) => drop(left.fetch_sub(1, Ordering::SeqCst)),
                    }
                }
            });
        }
    });
}

/// Polls a future once, as a `select` does with the branch that loses.
struct Once<F>(F);

impl<F: Future + Unpin> Future for Once<F> {
    type Output = Option<F::Output>;
    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        match Pin::new(&mut self.0).poll(context) {
            Poll::Ready(done) => Poll::Ready(Some(done)),
            Poll::Pending => Poll::Ready(None),
        }
    }
}

#[test]
fn tickets_on_two_executors() {
    for io_uring in [true, false] {
        let dir = common::dir();
        let volume = Volume::create(dir.path(), &options().io_uring(io_uring)).unwrap();
        let commit = |n: u64| {
            let mut mtr = volume.begin();
            mtr.patch(PageId::ROOT, (n % 2000) as u32 * 8, &n.to_le_bytes());
            mtr.commit().unwrap()
        };
        let begun = Instant::now();
        for n in 0..100 {
            block_on(commit(n)).unwrap();
        }
        let one = begun.elapsed();
        // Many at once on a few threads, awaited in reverse order. Some were polled once before, some are dropped.
        let begun = Instant::now();
        let done = Arc::new(AtomicUsize::new(0));
        let futures = (100..900).map(|n| {
            let (ticket, done, volume) = (commit(n), done.clone(), volume.clone());
            let future: Boxed = Box::pin(async move {
                let mut ticket = ticket;
                if n % 3 == 0 {
                    let _ = Once(&mut ticket).await;
                }
                if n % 5 == 0 {
                    drop(ticket);
                    volume.sync().await.unwrap();
                } else {
                    ticket.await.unwrap();
                }
                done.fetch_add(1, Ordering::SeqCst);
            });
            future
        });
        let futures: Vec<Boxed> = futures.rev().collect();
        run_all(3, futures);
        assert_eq!(done.load(Ordering::SeqCst), 800);
        println!("io_uring {io_uring}: 100 one by one in {one:?}, 800 tasks in {:?}", begun.elapsed());
        // A ticket that is polled by one executor and finished by another, and one that is polled after it was ready.
        let mut ticket = commit(1);
        let _ = block_on(Once(&mut ticket));
        let moved: Boxed = Box::pin(async move { ticket.await.unwrap() });
        run_all(1, vec![moved]);
        let ticket = commit(2);
        ticket.wait().unwrap();
        block_on(ticket).unwrap();
        // A close ends every open ticket.
        let tickets: Vec<_> = (0..50).map(commit).collect();
        let clone = volume.clone();
        let closer = std::thread::spawn(move || clone.close());
        for ticket in tickets {
            match block_on(ticket) {
                Ok(()) | Err(WriteError::Unknown { .. }) => (),
                Err(e) => panic!("{e:?}"),
            }
        }
        closer.join().unwrap().unwrap();
    }
}

#[test]
fn views_stay_as_they_were_while_the_volume_goes_on() {
    let dir = common::dir();
    let options = options().page_size(4096).checkpoint_bytes(MIB).cache_bytes(MIB);
    let volume = Volume::create(dir.path(), &options).unwrap();
    let mut mtr = volume.begin();
    let pages: Vec<PageId> = (0..40).map(|_| mtr.alloc().unwrap()).collect();
    mtr.commit().unwrap().wait().unwrap();
    let mut views = Vec::new();
    for n in 0u32..400 {
        let mut mtr = volume.begin();
        for page in pages.iter().skip(n as usize % 7).step_by(7) {
            mtr.patch(*page, (n % 1000) * 4, &n.to_le_bytes()).patch(*page, 4092, &n.to_le_bytes());
        }
        mtr.commit().unwrap().wait().unwrap();
        if n % 20 == 0 {
            let view = volume.view();
            let state: Vec<quorate::Page> = pages.iter().map(|p| view.read(*p).unwrap()).collect();
            views.push((view, state));
        }
    }
    // Checkpoints were written meanwhile, and no view changed.
    assert!(volume.health().manifest.0 > 0);
    for (view, state) in &views {
        for (page, before) in pages.iter().zip(state) {
            let now = view.read(*page).unwrap_or_else(|e| panic!("view {}: {e}", view.lsn()));
            assert!(now[..] == before[..] && now.lsn() == before.lsn(), "view {}: page {page}", view.lsn());
        }
        assert_eq!(view.pages().unwrap().len(), 41);
    }
    volume.close().unwrap();
}

/// The work to append an MTR grows with the number of its pages, not with its square. Other commits wait for it.
#[test]
fn an_mtr_of_many_pages_is_appended_soon() {
    const MANY: usize = 60_000;
    let dir = common::dir();
    let volume = Volume::create(dir.path(), &Options::default().page_size(4096)).unwrap();
    let before = common::processor_time();
    let mut mtr = volume.begin();
    // Allocated and never put, so each becomes a page of zeros.
    let pages: Vec<PageId> = (0..MANY).map(|_| mtr.alloc().unwrap()).collect();
    mtr.commit().unwrap().wait().unwrap();
    let mut mtr = volume.begin();
    for page in &pages {
        mtr.patch(*page, 0, &[1]);
    }
    mtr.commit().unwrap().wait().unwrap();
    let mut mtr = volume.begin();
    for page in &pages {
        mtr.free(*page);
    }
    mtr.commit().unwrap().wait().unwrap();
    let took = common::processor_time() - before;
    println!("{MANY} pages thrice: {took:?}");
    assert!(matches!(volume.read(pages[MANY / 2]), Err(ReadError::NoSuchPage(_))));
    assert!(took < Duration::from_secs(20), "{took:?} of processor time");
    volume.close().unwrap();
}
