//! Models that loom runs in every interleaving of two or three threads, up to three preemptions: log buffer, commit
//! tickets, submission queue, background thread, cache of page entries.
//!
//! loom checks every 8 bytes of the ring, so a read that is not ordered after its write fails a model even if it gets
//! the right bytes. A thread that is never woken is a deadlock, which loom reports, because no wait has a timeout here.

use crate::base::lsn::{Lsn, PageId, format};
use crate::base::sync::Arc;
use crate::base::sync::atomic::{AtomicU64, Ordering};
use crate::engine::format::group;
use crate::engine::format::record::{self, Cpl, RecordFields, RecordKind};
use crate::engine::log::buffer::{LogBuffer, Reservation};
use crate::engine::log::ring::Frame;
use crate::engine::page::entry_cache::EntryCache;
use crate::engine::quorum::closed_group::ClosedGroup;
use crate::engine::slot::submit_queue::SubmitQueue;
use crate::engine::writer::tickets::{CommitStatus, CommitTickets, EndReason, Parked, Waiter};
use crate::engine::writer::wake::{BackgroundWaker, Progress};
use loom::thread;
use std::time::Duration;

const BLOCK: u64 = format::BLOCK_MIN;
const SEED: u32 = 3;
const BEGIN: Lsn = Lsn(BLOCK);
/// A timeout. loom ignores it.
const TIMEOUT: Duration = Duration::from_secs(1);

fn log_buffer() -> Arc<LogBuffer> {
    let log = LogBuffer::new(SEED, 1, BLOCK, BEGIN);
    log.set_space(Lsn::MAX);
    Arc::new(log)
}

fn reserve(log: &LogBuffer, payload: usize) -> Reservation {
    log.lock().reserve(&[record::encoded_len(payload, true)]).expect("the ring has space")
}

/// The payload of the record at `lsn`. It depends on the address, so that a reader can check it.
fn payload(lsn: Lsn, len: usize) -> Vec<u8> {
    (0..len).map(|i| lsn.0 as u8 ^ i as u8).collect()
}

fn fill(log: &LogBuffer, of: &Reservation, len: usize) {
    let fields = RecordFields { kind: RecordKind::Image, page: 1, ..RecordFields::filler() };
    log.fill(of, 0, &fields, Some(Cpl::default()), &payload(of.records[0].0, len));
}

fn append(log: &LogBuffer, len: usize) -> Lsn {
    let reservation = reserve(log, len);
    fill(log, &reservation, len);
    let lsn = reservation.records[0].0;
    log.publish(reservation);
    lsn
}

/// Checks every record of a closed group, in the bytes that the kernel would write. Returns the number of records that
/// are no fillers.
fn check(frame: &Frame, s: ClosedGroup) -> usize {
    let len = (s.end - s.begin) as usize;
    // SAFETY: `next_closed` returned the group, so all of it is published. loom checks that.
    #[allow(unsafe_code)]
    let bytes = unsafe { frame.read(s.begin, len, <[u8]>::to_vec) };
    let mut records = 0;
    let sum = group::verify(&bytes, s.begin, SEED, |r| {
        if r.fields.kind != RecordKind::Filler {
            assert_eq!(r.payload, payload(r.lsn, r.payload.len()));
            records += 1;
        }
    });
    let sum = sum.expect("a group that was taken is whole");
    assert_eq!((sum.header.len, sum.cpl_end), (s.end - s.begin, s.cpl));
    records
}

/// Takes all groups that are closed and published now, and checks them. `at` is where the next group must begin.
/// Returns the number of records.
fn take(log: &LogBuffer, at: &mut Lsn) -> usize {
    let mut records = 0;
    while let Some(s) = log.next_closed() {
        assert_eq!(s.begin, *at, "groups tile the log");
        records += check(&log.ring.get(s.begin).expect("in the ring"), s);
        *at = s.end;
    }
    records
}

/// Two threads append while a third one closes groups and takes them.
#[test]
fn a_group_that_is_taken_is_whole() {
    loom::model(|| {
        let log = log_buffer();
        let appenders = [0, 1].map(|_| {
            let log = log.clone();
            thread::spawn(move || append(&log, 8))
        });
        let (mut at, mut records) = (BEGIN, 0);
        log.close_group();
        records += take(&log, &mut at);
        for appender in appenders {
            appender.join().unwrap();
        }
        log.close_group();
        records += take(&log, &mut at);
        assert_eq!((records, at, log.published()), (2, log.tail(), log.tail()));
    });
}

/// The second of two reservations is published first, by another thread: it cannot be seen before the first.
#[test]
fn records_are_published_in_order() {
    loom::model(|| {
        let log = log_buffer();
        let (first, second) = (reserve(&log, 8), reserve(&log, 8));
        let (begin, end) = (first.records[0].0, second.end);
        let later = {
            let log = log.clone();
            thread::spawn(move || {
                fill(&log, &second, 8);
                log.publish(second);
                // If the first record is published already, it can be read.
                if log.published() > begin {
                    assert!(log.with_record(begin, |r| r.payload == payload(begin, 8)).unwrap());
                }
            })
        };
        log.close_group();
        let mut at = BEGIN;
        assert_eq!(take(&log, &mut at), 0, "the first record is not filled");
        fill(&log, &first, 8);
        log.publish(first);
        later.join().unwrap();
        assert_eq!(take(&log, &mut at), 2);
        assert!(log.published() >= end);
    });
}

/// A thread reads the newest records while others append and close.
#[test]
fn a_published_record_is_read_whole() {
    loom::model(|| {
        let log = log_buffer();
        let appender = {
            let log = log.clone();
            thread::spawn(move || {
                append(&log, 8);
                append(&log, 8);
            })
        };
        let closer = {
            let log = log.clone();
            thread::spawn(move || log.close_group())
        };
        let first = BEGIN + group::HEADER as u64;
        let len = record::encoded_len(8, true);
        // The second record lies behind the first, or in a group of its own.
        for lsn in [first, first + len, BEGIN + BLOCK + group::HEADER as u64] {
            let seen = log.published();
            match log.with_record(lsn, |r| (r.fields.kind, r.payload == payload(lsn, r.payload.len()))) {
                Some(read) => assert!(read == (RecordKind::Image, true) || read.0 == RecordKind::Filler),
                None => assert!(lsn != first || seen <= first, "a published record can be read"),
            }
        }
        appender.join().unwrap();
        closer.join().unwrap();
        assert!(log.with_record(first, |r| r.payload == payload(first, 8)).unwrap());
    });
}

/// A thread that waits for other threads' fills is woken by the last of them.
#[test]
fn a_thread_that_waits_for_publication_is_woken() {
    loom::model(|| {
        let log = log_buffer();
        let fillers = [reserve(&log, 8), reserve(&log, 8)].map(|r| {
            let log = log.clone();
            thread::spawn(move || {
                fill(&log, &r, 8);
                log.publish(r);
            })
        });
        let end = log.tail();
        assert!(log.wait_published(end, TIMEOUT));
        for filler in fillers {
            filler.join().unwrap();
        }
    });
}

/// A hung write holds its frame, so later records go to other frames, and the bytes of the write stay the same. The
/// frame is reused after the write has ended.
#[test]
fn a_held_frame_is_not_written() {
    loom::model(|| {
        let log = log_buffer();
        append(&log, 8);
        log.close_group();
        let group = log.next_closed().unwrap();
        let frame = log.ring.get(group.begin).unwrap();
        let hung = thread::spawn(move || {
            assert_eq!(check(&frame, group), 1, "the bytes are still those that were closed");
            assert_eq!(frame.base(), group.begin.floor(format::FRAME));
        });
        // The group is durable on other slots, so the log goes on, twice around the ring.
        for _ in 0..4 {
            log.set_vdl(log.tail());
            let lsn = append(&log, 200);
            assert!(log.with_record(lsn, |r| r.payload == payload(lsn, 200)).unwrap());
            log.close_group();
            while log.next_closed().is_some() {}
        }
        assert!(log.ring.bytes() <= 3 * format::FRAME);
        hung.join().unwrap();
    });
}

/// A task that counts how often it is woken. It uses std's atomics, because it is read after the threads have ended.
#[derive(Default)]
struct Count(std::sync::atomic::AtomicUsize);

impl std::task::Wake for Count {
    fn wake(self: std::sync::Arc<Self>) {
        self.0.fetch_add(1, Ordering::SeqCst);
    }
}

impl Count {
    fn waiter(self: &std::sync::Arc<Self>) -> Waiter {
        Waiter::Task(std::task::Waker::from(self.clone()))
    }

    fn get(&self) -> usize {
        self.0.load(Ordering::SeqCst)
    }
}

/// Waits for a commit that ends at `end`, as the writer's `wait_decided` does.
fn wait(tickets: &CommitTickets, end: Lsn) -> CommitStatus {
    let parked = Arc::new(Parked::new());
    loop {
        match tickets.status(end) {
            CommitStatus::Waiting => (),
            decided => return decided,
        }
        let Some(key) = tickets.register(end, Waiter::Thread(parked.clone())) else { continue };
        parked.park(TIMEOUT);
        tickets.forget(key);
    }
}

/// VDL moves in two steps while two threads wait for one step each: both wake, and a task is woken once.
#[test]
fn no_wake_up_is_lost_when_vdl_moves() {
    loom::model(|| {
        let tickets = Arc::new(CommitTickets::new(Lsn(8)));
        let count = std::sync::Arc::new(Count::default());
        let task = tickets.register(Lsn(24), count.waiter());
        let waits = [Lsn(16), Lsn(24)].map(|end| {
            let tickets = tickets.clone();
            thread::spawn(move || assert_eq!(wait(&tickets, end), CommitStatus::Durable))
        });
        tickets.advance(Lsn(16));
        assert_eq!((count.get(), task.is_some()), (0, true), "VDL has not reached its commit yet");
        tickets.advance(Lsn(24));
        for wait in waits {
            wait.join().unwrap();
        }
        tickets.end(EndReason::Closed);
        assert_eq!((count.get(), tickets.any()), (1, false));
    });
}

/// The volume ends while a thread waits and another one moves VDL: the waiting thread gets one of the two results, and
/// a result never changes.
#[test]
fn no_wake_up_is_lost_when_the_volume_ends() {
    loom::model(|| {
        let tickets = Arc::new(CommitTickets::new(Lsn(8)));
        let count = std::sync::Arc::new(Count::default());
        tickets.register(Lsn(16), count.waiter());
        let waits = {
            let tickets = tickets.clone();
            thread::spawn(move || {
                let status = wait(&tickets, Lsn(16));
                assert!(matches!(status, CommitStatus::Durable | CommitStatus::Ended(EndReason::Fenced(2))));
                if status == CommitStatus::Durable {
                    assert_eq!(tickets.status(Lsn(16)), CommitStatus::Durable);
                }
                assert_eq!(wait(&tickets, Lsn(24)), CommitStatus::Ended(EndReason::Fenced(2)));
            })
        };
        let ends = {
            let tickets = tickets.clone();
            thread::spawn(move || tickets.end(EndReason::Fenced(2)))
        };
        tickets.advance(Lsn(16));
        waits.join().unwrap();
        ends.join().unwrap();
        assert_eq!((count.get(), tickets.any()), (1, false));
    });
}

/// A commit that was durable before the volume ended is never reported as ended.
#[test]
fn a_durable_commit_stays_durable() {
    loom::model(|| {
        let tickets = Arc::new(CommitTickets::new(Lsn(8)));
        let waits = {
            let tickets = tickets.clone();
            thread::spawn(move || assert_eq!(wait(&tickets, Lsn(16)), CommitStatus::Durable))
        };
        tickets.advance(Lsn(16));
        tickets.end(EndReason::Closed);
        waits.join().unwrap();
    });
}

/// A task registers while VDL moves: it learns at once that its commit is decided, or it is woken once.
#[test]
fn a_task_is_woken_once_unless_its_commit_is_decided_already() {
    loom::model(|| {
        let tickets = Arc::new(CommitTickets::new(Lsn(8)));
        let mover = {
            let tickets = tickets.clone();
            thread::spawn(move || tickets.advance(Lsn(16)))
        };
        let count = std::sync::Arc::new(Count::default());
        let key = tickets.register(Lsn(16), count.waiter());
        if key.is_none() {
            assert_eq!(tickets.status(Lsn(16)), CommitStatus::Durable);
        }
        mover.join().unwrap();
        assert_eq!(count.get(), usize::from(key.is_some()));
    });
}

/// The thread of io_uring takes all that was submitted, while it submits more itself. Parking stands for its eventfd.
#[test]
fn everything_submitted_is_taken() {
    loom::model(|| {
        let (queue, parked) = (Arc::new(SubmitQueue::new(())), Arc::new(Parked::new()));
        queue.become_owner();
        let submit = |item: u64| {
            let (queue, parked) = (queue.clone(), parked.clone());
            move || {
                queue.hand_over(item);
                if queue.must_wake() {
                    parked.unpark();
                }
            }
        };
        let other = thread::spawn(submit(1));
        let mut taken = 0;
        // In its first turn the owner submits something itself, as the replicator does in that thread. It needs no
        // wake-up.
        let more = submit(2);
        queue.must_wake();
        more();
        loop {
            taken += queue.take().into_iter().sum::<u64>();
            if taken == 3 {
                break;
            }
            parked.park(TIMEOUT);
        }
        other.join().unwrap();
    });
}

/// The queue's owner leaves while something is submitted: it stays, or the submitter becomes the next owner. Here an
/// owner leaves as soon as the queue is empty.
#[test]
fn a_submission_while_the_owner_leaves_is_taken() {
    loom::model(|| {
        let queue = Arc::new(SubmitQueue::new(7));
        let taken = Arc::new(AtomicU64::new(0));
        fn own(queue: &SubmitQueue<u64, u32>, taken: &AtomicU64, mut owns: Option<u32>) {
            while let Some(ring) = owns {
                taken.fetch_add(queue.take().into_iter().sum::<u64>(), Ordering::SeqCst);
                owns = queue.leave(ring);
            }
        }
        let first = queue.become_owner();
        let other = {
            let (queue, taken) = (queue.clone(), taken.clone());
            thread::spawn(move || {
                for item in [1, 2] {
                    queue.hand_over(item);
                    if queue.must_wake() && queue.has_no_owner() {
                        own(&queue, &taken, queue.become_owner());
                    }
                }
            })
        };
        own(&queue, &taken, first);
        other.join().unwrap();
        assert_eq!(taken.load(Ordering::SeqCst), 3);
    });
}

/// Work that is given while the background thread is busy or falls asleep is done without another wake-up.
#[test]
fn the_background_thread_misses_no_work() {
    loom::model(|| {
        let background = Arc::new(BackgroundWaker::new());
        let (given, done) = (Arc::new(AtomicU64::new(0)), Arc::new(AtomicU64::new(0)));
        let thread = {
            let (background, given, done) = (background.clone(), given.clone(), done.clone());
            thread::spawn(move || {
                loop {
                    let begun = background.begun();
                    done.store(given.load(Ordering::Acquire), Ordering::Release);
                    // Sleeps without a time limit, as when nothing is due.
                    if done.load(Ordering::Relaxed) == 2 || !background.sleep(None, begun) {
                        return;
                    }
                }
            })
        };
        for _ in 0..2 {
            given.fetch_add(1, Ordering::AcqRel);
            background.wake();
        }
        // The thread ends once it has seen both, without being stopped.
        thread.join().unwrap();
        assert_eq!(done.load(Ordering::Relaxed), 2);
    });
}

/// Progress between checking a condition and waiting for it is not missed.
#[test]
fn no_progress_is_missed() {
    loom::model(|| {
        let (progress, moves) = (Arc::new(Progress::new()), Arc::new(AtomicU64::new(0)));
        let mover = {
            let (progress, moves) = (progress.clone(), moves.clone());
            thread::spawn(move || {
                for _ in 0..2 {
                    moves.fetch_add(1, Ordering::AcqRel);
                    progress.moved();
                }
            })
        };
        loop {
            let turn = progress.turn();
            if moves.load(Ordering::Acquire) == 2 {
                break;
            }
            progress.wait(turn, TIMEOUT);
        }
        mover.join().unwrap();
    });
}

/// Two threads write different entries to one cell of the cache while a third one reads: it gets a whole entry, or
/// none.
#[test]
fn a_cached_entry_is_read_whole() {
    loom::model(|| {
        let cache = Arc::new(EntryCache::default());
        let entries = [(PageId(7), 8), (PageId(9), 16)];
        let keepers = entries.map(|(page, entry)| {
            let cache = cache.clone();
            thread::spawn(move || cache.keep(page, entry))
        });
        for (page, entry) in entries {
            let seen = cache.get(page);
            assert!(seen.is_none_or(|e| e == entry), "{seen:?} of {page}");
        }
        keepers.into_iter().for_each(|keeper| keeper.join().unwrap());
        let kept = entries.into_iter().filter(|(page, entry)| cache.get(*page) == Some(*entry)).count();
        assert_eq!(kept, 1, "one of the two is in the cell");
    });
}

/// The writer goes around a board of two words while a member copies them: the member gets the right bytes, or none.
#[test]
fn a_copy_from_the_board_is_whole_or_refused() {
    loom::model(|| {
        let board = Arc::new(crate::engine::log::board::Board::private(16));
        let own = board.clone();
        let writer = thread::spawn(move || {
            own.append(Lsn(16), &[1; 16]);
            own.append(Lsn(32), &[2; 8]);
        });
        assert!(board.read(Lsn(16), 16).is_none_or(|bytes| bytes == [1; 16]));
        writer.join().unwrap();
    });
}
