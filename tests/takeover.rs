//! Two writers. The second one is refused, and learns which process has the volume open. Or it takes over, and from
//! then on the first one acknowledges nothing.

use crate::common::{self, Child, let_time_pass, say, until, until_or};
use quorate::{AskError, CloseError, CommitId, Lsn, OpenError, Options, PageId, ReadError, Volume, WriteError};
use rustix::process::Signal;
use std::path::Path;
use std::time::{Duration, Instant};

const AT: &str = "QUORATE_TAKEOVER_AT";
const IO_URING: &str = "QUORATE_TAKEOVER_IO_URING";
const SOON: Duration = common::PATIENCE;

fn options() -> Options {
    Options::default().page_size(4096)
}

fn number(bytes: &[u8], at: usize) -> u64 {
    u64::from_le_bytes(bytes[at..at + 8].try_into().unwrap())
}

/// The number of the last MTR, after checking that the root page and page 1 agree on it.
fn state(read: impl Fn(PageId) -> Result<quorate::Page, ReadError>) -> u64 {
    let (a, b) = (read(PageId(0)).unwrap(), read(PageId(1)).unwrap());
    assert_eq!(number(&a, 0), number(&b, 4088), "half an MTR");
    number(&a, 0)
}

fn step(volume: &Volume, n: u64) -> Result<quorate::PageCommit, WriteError> {
    let mut mtr = volume.begin();
    mtr.patch(PageId(0), 0, &n.to_le_bytes()).patch(PageId(1), 4088, &n.to_le_bytes());
    mtr.commit()
}

fn create(at: &Path) -> Volume {
    let volume = Volume::create(at, &options()).unwrap();
    let mut mtr = volume.begin();
    assert_eq!(mtr.alloc().unwrap(), PageId(1));
    mtr.commit().unwrap().wait().unwrap();
    volume
}

/// Commits until a commit fails, and prints the error.
#[test]
fn child_main() {
    let Ok(at) = std::env::var(AT) else { return };
    say("");
    let io_uring = std::env::var(IO_URING).unwrap() == "1";
    let volume = Volume::open(Path::new(&at), &options().io_uring(io_uring)).unwrap();
    say(format!("open {} {}", std::process::id(), volume.health().epoch));
    let begin = state(|p| volume.read(p));
    let view = volume.view();
    let mut acked = begin;
    let end = (begin + 1..).find_map(|n| match step(&volume, n) {
        Err(e) => Some(e),
        Ok(ticket) => {
            say(format!("sent {n} {} {}", ticket.lsn().0, ticket.id().epoch));
            match ticket.wait() {
                Ok(()) => {
                    acked = n;
                    say(format!("acked {n}"));
                    None
                }
                Err(e) => Some(e),
            }
        }
    });
    say(format!("ended {:?}", end.unwrap()));
    // From now on every commit fails, and reads see the acknowledged state.
    assert!(matches!(step(&volume, acked + 100), Err(WriteError::ReadOnly(_))));
    assert_eq!(state(|p| volume.read(p)), acked, "newest at VDL");
    assert_eq!(state(|p| volume.view().read(p)), acked, "a view at VDL");
    assert_eq!(state(|p| view.read(p)), begin, "the old view");
    assert!(volume.health().ended.unwrap().contains("taken over"));
    say(format!("closed {:?}", volume.close().unwrap_err()));
}

fn child(at: &Path, io_uring: bool) -> (Child, u32, u64) {
    let io_uring = u64::from(io_uring).to_string();
    let child = Child::start(child_main, &[(AT, at.to_str().unwrap().into()), (IO_URING, io_uring)]);
    let line = child.until("open", SOON).expect("the child opens");
    let mut words = line.split(' ').skip(1).map(|w| w.parse::<u64>().unwrap());
    let (pid, epoch) = (words.next().unwrap() as u32, words.next().unwrap());
    child.until("acked", SOON).expect("it commits");
    (child, pid, epoch)
}

/// The first number of each line that begins with `word`.
fn numbers(lines: &[String], word: &str) -> Vec<u64> {
    let number = |l: &String| l.strip_prefix(word)?.split(' ').nth(1)?.parse().ok();
    lines.iter().filter_map(number).collect()
}

#[test]
fn a_second_open_learns_which_process_has_the_volume() {
    let dir = common::dir();
    create(dir.path()).close().unwrap();
    let (child, pid, epoch) = child(dir.path(), true);
    for _ in 0..3 {
        let begun = Instant::now();
        match Volume::open(dir.path(), &options()) {
            Err(OpenError::Locked { pid: p, epoch: e }) => assert_eq!((p, e), (pid, epoch)),
            other => panic!("{other:?}"),
        }
        assert!(begun.elapsed() < common::AT_ONCE, "the refusal took too long");
    }
    // A refused open does not disturb the holder.
    assert!(child.until("acked", SOON).is_some());
    let said = child.kill();
    assert!(!said.iter().any(|l| l.starts_with("ended")), "{said:?}");
    // The lock ended with the process.
    Volume::open(dir.path(), &options()).unwrap().close().unwrap();
}

#[test]
fn a_second_open_in_the_same_process_is_refused_too() {
    let dir = common::dir();
    let volume = create(dir.path());
    let epoch = volume.health().epoch;
    for _ in 0..2 {
        match Volume::open(dir.path(), &options()) {
            Err(OpenError::Locked { pid, epoch: e }) => assert_eq!((pid, e), (std::process::id(), epoch)),
            other => panic!("{other:?}"),
        }
    }
    assert!(matches!(Volume::create(dir.path(), &options()), Err(OpenError::NotEmpty(_))));
    step(&volume, 5).unwrap().wait().unwrap();
    volume.close().unwrap();
    let volume = Volume::open(dir.path(), &options()).unwrap();
    assert_eq!(state(|p| volume.read(p)), 5);
    drop(volume);
    // A handle that was dropped has given up its lock.
    Volume::open(dir.path(), &options()).unwrap().close().unwrap();
}

/// Takes over from a child process that is stopped or running, lets it go on, and checks its output.
fn take_over(io_uring: bool, stopped: bool) {
    let dir = common::dir();
    create(dir.path()).close().unwrap();
    let (child, _, epoch) = child(dir.path(), io_uring);
    let_time_pass(Duration::from_millis(50));
    if stopped {
        child.signal(Signal::STOP);
    }
    let begun = Instant::now();
    let volume = Volume::take_over(dir.path(), &options()).unwrap();
    let took = begun.elapsed();
    assert!(took < common::AT_ONCE, "the takeover took too long: {took:?}");
    assert!(volume.health().epoch > epoch);
    let found = state(|p| volume.read(p));
    // Our commits have numbers that the child will not reach.
    for n in 0..50 {
        step(&volume, (1 << 40) + n).unwrap().wait().unwrap();
    }
    if stopped {
        child.signal(Signal::CONT);
    }
    let said = child.join(SOON);
    let (sent, acked) = (numbers(&said, "sent"), numbers(&said, "acked"));
    let ended = said.iter().find(|l| l.starts_with("ended")).expect("the child's commits end with an error");
    assert!(ended.contains("Unknown") || ended.contains("ReadOnly"), "{ended}");
    let last_acked = acked.last().copied().unwrap_or(0);
    assert!(last_acked <= found, "{last_acked} was acknowledged, and {found} was found");
    println!("took over in {took:?}: {found} found, {last_acked} acknowledged, {ended}");
    // The outcome of each of its commits is known, and agrees with the pages.
    for line in said.iter().filter(|l| l.starts_with("sent")) {
        let words: Vec<u64> = line.split(' ').skip(1).map(|w| w.parse().unwrap()).collect();
        let unknown = CommitId { lsn: Lsn(words[1]), epoch: words[2] };
        assert_eq!(volume.outcome(unknown).unwrap(), words[0] <= found, "{line}");
    }
    assert!(sent.last() >= acked.last());
    assert_eq!(state(|p| volume.read(p)), (1 << 40) + 49, "the child changed a page after the takeover");
    volume.close().unwrap();
    let volume = Volume::open(dir.path(), &options()).unwrap();
    assert_eq!(state(|p| volume.read(p)), (1 << 40) + 49);
    volume.close().unwrap();
}

#[test]
fn a_stopped_writer_acknowledges_nothing_when_it_goes_on() {
    take_over(true, true);
    take_over(false, true);
}

#[test]
fn a_running_writer_acknowledges_nothing_more() {
    take_over(true, false);
    take_over(false, false);
}

#[test]
fn repeated_takeovers_in_one_process() {
    let dir = common::dir();
    let mut volumes = vec![create(dir.path())];
    step(&volumes[0], 1).unwrap().wait().unwrap();
    for turn in 2..8 {
        let before = volumes.last().unwrap();
        // Some commits are in flight.
        let tickets: Vec<_> = (0..20).map(|_| step(before, turn - 1).unwrap()).collect();
        let volume = Volume::take_over(dir.path(), &options()).unwrap();
        for ticket in &tickets {
            match ticket.wait() {
                Ok(()) => assert!(volume.outcome(ticket.id()).unwrap(), "an acknowledged commit is missing"),
                Err(WriteError::Unknown { unknown, .. }) => {
                    assert_eq!(unknown, ticket.id());
                    // Either outcome is right, but it must be known.
                    volume.outcome(unknown).unwrap();
                }
                Err(e) => panic!("{e:?}"),
            }
        }
        assert_eq!(state(|p| volume.read(p)), turn - 1);
        let ours = step(&volume, turn).unwrap();
        ours.wait().unwrap();
        // An overtaken writer learns of it with its next commit at the latest. It knows no outcome of a later epoch.
        match step(before, 99) {
            Ok(ticket) => assert!(matches!(ticket.wait(), Err(WriteError::Unknown { .. }))),
            Err(e) => assert!(matches!(e, WriteError::ReadOnly(_)), "{e:?}"),
        }
        assert!(
            matches!(before.outcome(ours.id()), Err(ReadError::NotKnownYet(_))),
            "the outcome of a later epoch is known"
        );
        volumes.push(volume);
    }
    let last = volumes.pop().unwrap();
    for fenced in volumes {
        assert!(matches!(fenced.close(), Err(CloseError::NotDurable(_) | CloseError::NotClean(_))));
    }
    step(&last, 50).unwrap().wait().unwrap();
    last.close().unwrap();
    let volume = Volume::open(dir.path(), &options()).unwrap();
    assert_eq!(state(|p| volume.read(p)), 50);
}

#[test]
fn many_openers_at_once_leave_one_writer() {
    let dir = common::dir();
    create(dir.path()).close().unwrap();
    for round in 1..=5u64 {
        let opened: Vec<_> = std::thread::scope(|scope| {
            let open = |force: bool| {
                let at = dir.path();
                let open = if force { Volume::take_over(at, &options()) } else { Volume::open(at, &options()) };
                match open {
                    Ok(volume) => {
                        let committed = step(&volume, round).and_then(|t| t.wait());
                        Some((volume, committed))
                    }
                    Err(OpenError::Locked { .. } | OpenError::Outbid { .. } | OpenError::Quorum { .. }) => None,
                    Err(e) => panic!("{e:?}"),
                }
            };
            let threads: Vec<_> = (0..4).map(|i| scope.spawn(move || open(i % 2 == 0))).collect();
            threads.into_iter().filter_map(|t| t.join().unwrap()).collect()
        });
        // Each may have been the writer for a while. If any commit was acknowledged, it must be there.
        let acked = opened.iter().filter(|(_, c)| c.is_ok()).count();
        let alive = opened.iter().filter(|(v, _)| v.health().ended.is_none()).count();
        drop(opened);
        let volume = Volume::take_over(dir.path(), &options()).unwrap();
        let now = state(|p| volume.read(p));
        assert!(now == round || acked == 0, "round {round}: {acked} acknowledged, {alive} alive, {now}");
        volume.close().unwrap();
    }
}

#[test]
#[ignore = "slow: .ci/tests runs it"]
fn a_reader_beside_a_running_writer_sees_whole_states() {
    let dir = common::dir();
    create(dir.path()).close().unwrap();
    let (child, ..) = child(dir.path(), true);
    let begun = Instant::now();
    let (mut last, mut last_settled, mut reads) = (0, Lsn(0), 0);
    let mut acked = 0;
    while begun.elapsed() < Duration::from_secs(2) || last == 0 {
        assert!(begun.elapsed() < common::PATIENCE, "no commit is settled");
        acked = numbers(&child.pending(), "acked").last().copied().unwrap_or(acked);
        let reader = Volume::open_read_only(dir.path(), &options()).unwrap();
        assert!(reader.settled() <= reader.visible());
        let (settled, visible) = (state(|p| reader.view().read(p)), state(|p| reader.view_visible().read(p)));
        assert!(settled <= visible);
        assert!(visible >= acked, "{acked} was acknowledged before, and {visible} is seen");
        assert!(settled >= last && reader.settled() >= last_settled, "the settled state went back");
        (last, last_settled) = (settled, reader.settled());
        reads += 1;
    }
    println!("{reads} opens for reading alone, up to {last}");
    drop(child);
}

#[test]
#[ignore = "slow: .ci/tests runs it"]
fn a_reader_beside_openings_sees_whole_states() {
    let dir = common::dir();
    create(dir.path()).close().unwrap();
    let done = std::sync::atomic::AtomicBool::new(false);
    std::thread::scope(|scope| {
        let readers: Vec<_> = (0..2)
            .map(|_| {
                scope.spawn(|| {
                    let (mut last, mut reads) = (0, 0);
                    while !done.load(std::sync::atomic::Ordering::SeqCst) {
                        let reader = Volume::open_read_only(dir.path(), &options()).unwrap();
                        let (settled, visible) =
                            (state(|p| reader.view().read(p)), state(|p| reader.view_visible().read(p)));
                        assert!(last <= settled && settled <= visible, "{last} {settled} {visible}");
                        (last, reads) = (settled, reads + 1);
                    }
                    reads
                })
            })
            .collect();
        let begun = Instant::now();
        let (mut n, mut opens) = (0, 0);
        while begun.elapsed() < Duration::from_secs(3) {
            let volume = Volume::open(dir.path(), &options()).unwrap();
            for _ in 0..opens % 30 {
                n += 1;
                step(&volume, n).unwrap().wait().unwrap();
            }
            opens += 1;
            if opens % 3 == 0 {
                volume.close().unwrap();
            }
        }
        done.store(true, std::sync::atomic::Ordering::SeqCst);
        let reads: Vec<i32> = readers.into_iter().map(|r| r.join().unwrap()).collect();
        println!("{opens} opens for writing, {reads:?} for reading");
    });
}

#[test]
#[cfg_attr(quorate_posix, ignore = "needs Linux: the state of a process")]
fn a_stopped_writer_is_not_asked() {
    let dir = common::dir();
    create(dir.path()).close().unwrap();
    let (child, pid, _) = child(dir.path(), true);
    let writer = Volume::open_read_only(dir.path(), &options()).unwrap().running_writer().unwrap();
    writer.snapshot("while it runs").unwrap();
    child.signal(Signal::STOP);
    // The kernel stops the process a little later.
    until(|| std::fs::read_to_string(format!("/proc/{pid}/stat")).unwrap().contains(") T "));
    let begun = Instant::now();
    assert!(matches!(writer.scrub(), Err(AskError::Stopped { pid: stopped }) if stopped == pid));
    assert!(begun.elapsed() < common::AT_ONCE, "it waits for an answer");
    child.signal(Signal::CONT);
    writer.snapshot("when it goes on").unwrap();
    child.kill();
}

/// A new disk has no lock. Without one a second writer would not be refused.
#[test]
fn a_writer_keeps_its_lock_when_all_its_disks_are_replaced() {
    let dir = common::dir();
    let azs = common::make_azs(dir.path());
    let volume = Volume::create(azs.clone(), &options()).unwrap();
    for az in &azs {
        std::fs::rename(az, az.with_extension("old")).unwrap();
        std::fs::create_dir(az).unwrap();
        // Only Linux reports the loss at once.
        let is_whole =
            || az.read_dir().unwrap().count() > 0 && volume.wait_repaired(SOON) && volume.health().whole() == 6;
        until_or(is_whole, || format!("{:?}", volume.health().slots));
    }
    assert!(matches!(Volume::open(azs.clone(), &options()), Err(OpenError::Locked { .. })));
    let reader = Volume::open_read_only(azs.clone(), &options()).unwrap();
    reader.running_writer().unwrap().snapshot("by another process").unwrap();
    volume.close().unwrap();
    Volume::open(azs, &options()).unwrap().close().unwrap();
}
