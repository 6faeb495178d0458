//! Log writes through io_uring: O_DIRECT from the log buffer's frames, durable by `RWF_DSYNC` or by a flush that
//! several slots [share](crate::engine::slot::shared_flush).
//!
//! One thread, `quorate-io`, has the ring. The writer hands writes over under the engine's lock and wakes the thread,
//! which submits them, waits until enough have ended to move VCL, reports them, and runs the engine.
//!
//! - A user's thread does not submit. The kernel lets no thread end while a write that it submitted hangs
//!   (`io_wq_put_and_exit`), so one hung disk would hang whoever joins that thread. And the two writes that end after the
//!   acknowledgement would interrupt that thread's next call: a read with a timeout then fails with `EINTR`. A caller that
//!   submits and reaps has a median up to a fifth lower in short runs, and no higher rate in long ones.
//! - With Linux AIO a caller can reap what another thread has submitted. That saves 25 µs at most, and the submission can
//!   block, as described next.
//! - Each write has the flag `ASYNC`, so that its own kernel worker does it. Without the flag, one hung disk can stop
//!   all writes, even with `RWF_NOWAIT`: ext4 updates the file's time in the submitting call, which waits for its
//!   journal.
//! - The kernel's workers cost little. Without the flag and with `IORING_SETUP_DEFER_TASKRUN`, a lone commit has a
//!   sixth fewer context switches, and is at most 2 % faster, even on RAM disks.
//! - A ring and a thread for each AZ cannot replace the flag, and are no faster. A hung slot could stop the other slot
//!   of its AZ, so two hung slots could stop all commits.
//! - A write goes to the slot's worker if the kernel cannot start a thread for it, or has begun to refuse io_uring
//!   since the volume was opened.
#![allow(unsafe_code)]

use crate::base::clock;
use crate::base::locks::Mutex;
use crate::base::lsn::{Lsn, SLOTS, Slot, SlotSet};
use crate::engine::disk::file::open_files::DeviceFlush;
use crate::engine::disk::limits::start_thread;
use crate::engine::disk::own_ring::OwnRing;
use crate::engine::disk::owning_process::OwningProcess;
use crate::engine::disk::work_end::{WorkEnd, WorkGuard};
use crate::engine::format::file_name::FileName;
use crate::engine::slot::shared_flush::SharedFlushes;
use crate::engine::slot::submit_queue::SubmitQueue;
use crate::engine::slot::workers::{Workers, write_blocking};
use crate::engine::slot::writer_disk::{Completion, LogWrite};
use crate::health::Limit;
use crate::os::uring::is_refused;
use crate::os::{self, RingCall};
use libc::{EAGAIN, ECANCELED, EINTR};
use rustix::event::{PollFd, PollFlags, poll};
use std::io;
use std::os::fd::{AsRawFd, OwnedFd, RawFd};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::thread::Thread;
use std::time::{Duration, Instant};
use zerocopy::IntoBytes;

/// The size of the io_uring's submission queue. It holds at most six writes and the read of the wake-up eventfd.
const ENTRIES: u32 = 32;
/// Marks the completion of the eventfd's read: the thread was woken.
const WOKEN: u64 = u64::MAX;

/// The minimum and maximum time that the io_uring's thread waits for several completions at once. Between these limits,
/// the timeout equals the time that the newest write has taken so far. After the timeout the thread reports the
/// completions that it has, so that a hung write does not hold up the others.
const BATCH_WAIT_MIN: Duration = Duration::from_millis(1);
const BATCH_WAIT_MAX: Duration = Duration::from_millis(100);
/// The io_uring's thread waits this long for a write that is not needed to advance VCL. After that it reports the other
/// completions without it.
const TRAILING_MAX: Duration = Duration::from_millis(1);
/// The io_uring's thread ends after this time without a write. Otherwise the kernel would keep a worker thread alive
/// for it, and that worker wakes up every five seconds. The next write wakes a replacement thread. The replacement is
/// started in advance, because starting a thread later could fail.
const IDLE_TIMEOUT: Duration = Duration::from_secs(1);

/// The writer's handle for passing log writes to the io_uring's thread.
pub struct UringWriter {
    shared: Arc<RingState>,
    end: WorkEnd,
}

/// A lock file that is registered with the io_uring.
#[derive(PartialEq, Eq)]
enum KeptFile {
    Open(RawFd),
    Unwanted,
    Closed,
}

/// A log write that was handed to the io_uring's thread.
struct RingWrite {
    write: LogWrite,
    fd: Arc<OwnedFd>,
    offset: u64,
    /// The number of bytes of this log write that are already written.
    done: usize,
    begun: Instant,
    /// Lets the write share one flush of the disk's cache with other slots. None if the flush cannot be shared.
    device: Option<DeviceFlush>,
}

impl RingWrite {
    /// The number of bytes still to be written. At 0, only the flush is left.
    fn left(&self) -> usize {
        (self.write.to - self.write.from) as usize - self.done
    }
}

impl UringWriter {
    /// Sets up the io_uring, and fails if the kernel lacks or denies it. The io_uring keeps the lock files `locks` open
    /// until its last write has ended, even after this process was killed.
    pub fn new(pg_size: u64, workers: Arc<Workers>, locks: &[RawFd]) -> io::Result<UringWriter> {
        let ring = OwnRing::new(ENTRIES)?;
        if !locks.is_empty() {
            ring.register_files(locks)?;
        }
        let writer = UringWriter::with(ring, pg_size, workers)?;
        *writer.shared.kept.lock() = locks.iter().map(|lock| KeptFile::Open(*lock)).collect();
        Ok(writer)
    }

    fn with(ring: OwnRing, pg_size: u64, workers: Arc<Workers>) -> io::Result<UringWriter> {
        let eventfd = os::uring::new_counter()?;
        let ring = WriteRing {
            ring,
            queued: Vec::new(),
            cancelled: Vec::new(),
            in_flight: [const { None }; SLOTS],
            flushes: SharedFlushes::default(),
            wakes: Box::new([0; 8]),
            reads_eventfd: false,
        };
        let (guard, end) = WorkEnd::new();
        let shared = Arc::new(RingState {
            guard: Mutex::new(Some(guard)),
            queue: SubmitQueue::new(ring),
            eventfd,
            successor: Mutex::new(None),
            kept: Mutex::default(),
            needed: AtomicUsize::new(1),
            vcl: AtomicU64::new(0),
            closed: AtomicBool::new(false),
            workers,
            pg_size,
            owning_process: OwningProcess::new(),
        });
        shared.start_successor()?;
        Ok(UringWriter { shared, end })
    }

    /// Returns a function that makes the io_uring close one of the files that it keeps open.
    pub fn stop_keeping(&self) -> impl Fn(RawFd) + Send + Sync + use<> {
        let shared = Arc::downgrade(&self.shared);
        move |file| {
            let Some(shared) = shared.upgrade() else { return };
            for kept in shared.kept.lock().iter_mut().filter(|kept| **kept == KeptFile::Open(file)) {
                *kept = KeptFile::Unwanted;
            }
            shared.wake();
        }
    }

    /// Queues a log write. The next [`UringWriter::submit`] starts it.
    pub fn write(&mut self, write: LogWrite) {
        let (name, offset) = FileName::segment_of(write.from, self.shared.pg_size);
        let dir = self.shared.workers.dir(write.slot);
        if dir.splits_sector(offset, (write.to - write.from) as usize) {
            return self.shared.write_by_worker(write);
        }
        // Only the slot's worker may open the file, because that can block.
        match dir.already_open(name) {
            Some(fd) => {
                let device = if write.is_over_zeros { dir.flush_device(name, &fd) } else { None };
                self.shared.queue.hand_over(RingWrite { write, fd, offset, done: 0, begun: clock::now(), device });
            }
            None => self.shared.write_by_worker(write),
        }
    }

    pub fn submit(&mut self) {
        if !self.shared.queue.is_empty() {
            self.shared.wake();
        }
    }

    /// See [`WriterDisk::completions_needed`](crate::engine::slot::writer_disk::WriterDisk::completions_needed).
    pub fn completions_needed(&mut self, completions: usize, vcl: Lsn) {
        self.shared.needed.store(completions, Ordering::Relaxed);
        self.shared.vcl.store(vcl.0, Ordering::Relaxed);
    }

    /// Tells the io_uring's thread to end once its pending writes have ended. After that the io_uring keeps no file
    /// open.
    pub fn close(&self) -> WorkEnd {
        if !self.shared.closed.swap(true, Ordering::SeqCst) {
            self.shared.wake();
        }
        self.end.clone()
    }
}

impl Drop for UringWriter {
    fn drop(&mut self) {
        // A forked child must not signal the close, because it shares the eventfd with its parent's io_uring thread.
        if self.shared.owning_process.is_here() {
            self.close();
        }
    }
}

/// The state that the writer shares with the io_uring's thread.
struct RingState {
    queue: SubmitQueue<RingWrite, WriteRing>,
    /// An eventfd. Writing to it wakes the io_uring's thread, because the io_uring has a read of it in flight.
    eventfd: OwnedFd,
    /// A parked thread that has submitted nothing yet. It takes over the io_uring after the current thread has ended.
    successor: Mutex<Option<Thread>>,
    /// The registered files, in the order of the io_uring's table.
    kept: Mutex<Vec<KeptFile>>,
    /// How many writes beyond `vcl` must complete to advance VCL. The io_uring's thread reports completions only when
    /// it has this many, or when its wait times out.
    needed: AtomicUsize,
    vcl: AtomicU64,
    closed: AtomicBool,
    /// Dropped when the last thread has finished with the io_uring, which signals that the log writes have ended.
    guard: Mutex<Option<WorkGuard>>,
    workers: Arc<Workers>,
    pg_size: u64,
    owning_process: OwningProcess,
}

impl RingState {
    /// Makes the io_uring's thread check the queue. If that thread has ended, wakes the parked thread that replaces it.
    fn wake(&self) {
        if !self.queue.must_wake() {
            return;
        }
        let successor = if self.queue.has_no_owner() { self.successor.lock().take() } else { None };
        match successor {
            Some(thread) => thread.unpark(),
            None => self.signal(),
        }
    }

    fn signal(&self) {
        // This cannot fail: the eventfd's counter never comes near its limit.
        let _ = rustix::io::write(&self.eventfd, 1u64.as_bytes());
    }

    fn start_successor(self: &Arc<RingState>) -> io::Result<()> {
        let shared = self.clone();
        let run = move || {
            let ring = loop {
                std::thread::park();
                // `park` may return spuriously.
                if let Some(ring) = shared.queue.become_owner() {
                    break ring;
                }
                if shared.closed.load(Ordering::SeqCst) {
                    return;
                }
            };
            shared.successor.lock().take();
            RingThread { ring, shared: shared.clone() }.run();
            if shared.closed.load(Ordering::SeqCst)
                && let Some(successor) = shared.successor.lock().take()
            {
                // Wake the spare thread that was parked to take over the io_uring. It finds no io_uring to take over,
                // and ends.
                successor.unpark();
            }
        };
        // Nothing ever joins the io_uring's thread, because the kernel keeps that thread alive as long as one of its
        // writes hangs.
        let thread = start_thread("quorate-io", 512 << 10, Duration::ZERO, run)?;
        *self.successor.lock() = Some(thread);
        Ok(())
    }

    /// Completes the pending read of the wake-up eventfd, so that the kernel no longer uses any memory of the io_uring.
    /// No write may be in flight.
    fn end_read(&self, ring: &mut WriteRing) -> io::Result<()> {
        self.signal();
        while ring.reads_eventfd {
            ring.submit(1, None)?;
            let (done, to_resubmit) = ring.reap();
            debug_assert!(done.is_empty() && to_resubmit.is_empty(), "no write is in flight");
        }
        Ok(())
    }

    /// Lets the io_uring's thread end. Returns the io_uring if the thread must continue, because it was woken meanwhile
    /// or no thread can be started to replace it.
    fn leave(self: &Arc<RingState>, mut ring: WriteRing) -> Option<WriteRing> {
        let has_successor = self.successor.lock().is_some();
        if !has_successor && self.start_successor().is_err() {
            return Some(ring);
        }
        match self.end_read(&mut ring) {
            Ok(()) => self.queue.leave(ring),
            Err(_) => Some(ring),
        }
    }

    /// Hands a write, or its flush, to the slot's worker instead of the io_uring.
    fn hand_to_worker(&self, write: RingWrite) {
        match write.left() {
            0 => self.workers.write(write.write.slot, move |_| Ok(os::file::sync_data(&write.fd)?)),
            _ => self.write_by_worker(write.write),
        }
    }

    fn write_by_worker(&self, write: LogWrite) {
        let pg_size = self.pg_size;
        self.workers.write(write.slot, move |dir| write_blocking(dir, &write, pg_size));
    }
}

/// The thread that owns the io_uring for log writes.
struct RingThread {
    ring: WriteRing,
    shared: Arc<RingState>,
}

impl RingThread {
    fn run(mut self) {
        // Raise the limit on the kernel's io_uring workers. On one core the default is four, and three of them may be
        // blocked by hung writes.
        let _ = self.ring.ring.set_workers(SLOTS as u32 + 2);
        loop {
            self.ring.begin(self.shared.queue.take());
            for (i, kept) in self.shared.kept.lock().iter_mut().enumerate() {
                if *kept == KeptFile::Unwanted && self.ring.ring.unregister_file(i as u32).is_ok() {
                    *kept = KeptFile::Closed;
                }
            }
            let busy = self.ring.in_flight.iter().flatten().count();
            let closing = self.shared.closed.load(Ordering::SeqCst);
            // Wait for a hung write even after the volume is closed, because the kernel would not let this thread end
            // anyway.
            match (closing, busy) {
                (true, 0) if self.shared.queue.is_empty() => break,
                (true, 0) => continue,
                (true, _) => (),
                (false, _) => self.ring.read_eventfd(&self.shared.eventfd),
            }
            if self.wait(busy).is_err_and(|e| is_refused(&e)) {
                return self.forward();
            }
            let (done, to_resubmit) = self.ring.reap();
            for i in to_resubmit {
                self.ring.push(i);
            }
            self.write_cancelled();
            if !done.is_empty() {
                self.shared.workers.limits().over(Limit::Threads);
                // Keep submitters from waking this thread. It is about to run the writer's engine, and afterwards it
                // collects any new log writes anyway.
                self.shared.queue.must_wake();
                self.shared.workers.completions.push_all(done);
            } else if busy == 0 && self.ring.reads_eventfd {
                // The thread was idle for `IDLE_TIMEOUT` and was not woken, so it tries to end.
                let RingThread { ring, shared } = self;
                match shared.leave(ring) {
                    Some(ring) => self = RingThread { ring, shared },
                    None => return,
                }
            }
        }
        let is_used = self.shared.end_read(&mut self.ring).is_err();
        // Unregister the lock files. The kernel tears an io_uring down with a delay, even after the process has ended,
        // and the files would prevent unmounting until then. An error only causes that delay, and is expected if no
        // files are registered.
        let _ = self.ring.ring.unregister_files();
        if is_used {
            // Leak the io_uring. A read of the eventfd is still in flight, so the kernel may use its memory at any
            // time.
            std::mem::forget(self.ring);
        }
        self.shared.guard.lock().take();
    }

    /// Hands cancelled writes to the slots' workers. The kernel cancels a write if it cannot start a thread for it.
    fn write_cancelled(&mut self) {
        for write in std::mem::take(&mut self.ring.cancelled) {
            self.shared.workers.limits().met(Limit::Threads);
            self.shared.hand_to_worker(write);
        }
    }

    /// Runs after the kernel has begun to refuse io_uring. Forwards unsubmitted writes, and all later ones, to the
    /// slots' workers until the volume is closed.
    fn forward(mut self) {
        self.shared.workers.limits().met(Limit::IoUring);
        for i in std::mem::take(&mut self.ring.queued) {
            if i == WOKEN {
                self.ring.reads_eventfd = false;
            } else if let Some(write) = self.ring.take(i as usize) {
                self.shared.hand_to_worker(write);
            }
        }
        while !self.shared.closed.load(Ordering::SeqCst) {
            for write in self.shared.queue.take() {
                self.shared.hand_to_worker(write);
            }
            // The writes that the kernel has already accepted will still complete, and collecting their results needs
            // no system call.
            let (done, to_resubmit) = self.ring.reap();
            for i in to_resubmit {
                if let Some(write) = self.ring.take(i) {
                    self.shared.hand_to_worker(write);
                }
            }
            self.write_cancelled();
            if !done.is_empty() {
                self.shared.workers.completions.push_all(done);
                continue;
            }
            let in_kernel = self.ring.reads_eventfd || self.ring.in_flight.iter().any(Option::is_some);
            let timeout = rustix::event::Timespec { tv_sec: 0, tv_nsec: 1_000_000 };
            let woken = &mut [PollFd::new(&self.shared.eventfd, PollFlags::IN)];
            if poll(woken, in_kernel.then_some(&timeout)).is_ok_and(|n| n > 0) && !self.ring.reads_eventfd {
                let _ = rustix::io::read(&self.shared.eventfd, &mut *self.ring.wakes);
            }
        }
        // Leak the io_uring, because its queue has entries that were never submitted.
        std::mem::forget(self.ring);
        self.shared.guard.lock().take();
    }

    /// Submits the queued io_uring entries. Then waits until enough of the `busy` writes in flight have ended to
    /// advance VCL. If the thread waits for only one completion, waking the thread also ends the wait.
    fn wait(&mut self, busy: usize) -> io::Result<()> {
        let trailing = self.trailing();
        let needed = (self.shared.needed.load(Ordering::Relaxed) + trailing).clamp(1, busy.max(1));
        let idle = busy == 0;
        let newest = self.ring.in_flight.iter().flatten().map(|f| f.begun).max();
        let timeout = match trailing {
            _ if idle => IDLE_TIMEOUT,
            0 => newest.map_or(BATCH_WAIT_MAX, |begun| clock::since(begun).clamp(BATCH_WAIT_MIN, BATCH_WAIT_MAX)),
            _ => TRAILING_MAX,
        };
        let now = clock::now();
        let (completions_max, due) = self.ring.flushes.wake_after(now).unwrap_or((needed, None));
        let needed = needed.min(completions_max);
        // A wait for a single io_uring completion needs no timeout, because waking the thread also produces a
        // completion.
        let has_limit = idle || needed > 1;
        let timeout = match due {
            Some(due) if has_limit => Some(timeout.min(due - now)),
            Some(due) => Some(due - now),
            None => has_limit.then_some(timeout),
        };
        // The io_uring entries that the kernel did not accept stay queued, and the next system call submits them.
        let submitted = self.ring.submit(needed, timeout);
        if submitted.is_err() {
            clock::sleep(Duration::from_millis(1));
        }
        submitted
    }

    /// The number of log writes in flight whose bytes are already on four other slots. Such writes will probably end
    /// before those that advance the VCL, so the io_uring's thread need not wake up for them. Writes older than
    /// [`TRAILING_MAX`] are not counted. The result is 0 if a single completion would advance the VCL.
    fn trailing(&self) -> usize {
        if self.shared.needed.load(Ordering::Relaxed) < 2 {
            return 0;
        }
        let vcl = Lsn(self.shared.vcl.load(Ordering::Relaxed));
        let writes = self.ring.in_flight.iter().flatten();
        writes.filter(|f| f.write.to <= vcl && clock::since(f.begun) < TRAILING_MAX).count()
    }
}

/// The io_uring for log writes, with the memory that the kernel reads from and writes to.
///
/// It must not be dropped while a write or the read of the eventfd is in flight. [`RingThread::run`] and
/// [`RingState::leave`] see to that, except when the thread panics.
struct WriteRing {
    ring: OwnRing,
    /// The tags of the io_uring entries that are queued but that the kernel has not taken yet, in order.
    queued: Vec<u64>,
    /// Writes that the kernel has cancelled, because it could not start a worker thread for them.
    cancelled: Vec<RingWrite>,
    in_flight: [Option<RingWrite>; SLOTS],
    flushes: SharedFlushes,
    /// The buffer into which the eventfd's counter is read.
    wakes: Box<[u8; 8]>,
    /// A read of the eventfd is in flight.
    reads_eventfd: bool,
}

impl WriteRing {
    /// Queues a read of the eventfd that wakes the io_uring thread, unless such a read is in flight.
    fn read_eventfd(&mut self, eventfd: &OwnedFd) {
        if std::mem::replace(&mut self.reads_eventfd, true) {
            return;
        }
        let call = RingCall::Read { fd: eventfd.as_raw_fd(), to: self.wakes.as_mut_ptr(), len: 8 };
        // SAFETY: the kernel writes eight bytes to `wakes`, which is boxed and so stays where it is when the ring
        // moves. The ring is not dropped before the read has ended (see `WriteRing`).
        let pushed = unsafe { self.ring.push(WOKEN, call) };
        assert!(pushed, "the queue has room for six writes and this read");
        self.queued.push(WOKEN);
    }

    /// Submits what is queued, and waits for `completions`.
    fn submit(&mut self, completions: usize, timeout: Option<Duration>) -> io::Result<()> {
        let submitted = self.ring.submit_and_wait(completions, timeout);
        let left = self.ring.unsubmitted();
        self.queued.drain(..self.queued.len().saturating_sub(left));
        submitted
    }

    /// Queues new writes.
    fn begin(&mut self, writes: Vec<RingWrite>) {
        let mut devices = [None; SLOTS];
        for f in &writes {
            devices[f.write.slot.index()] = f.device.as_ref().map(|flush| flush.device);
        }
        self.flushes.begin(devices, clock::now());
        for write in writes {
            let i = write.write.slot.index();
            assert!(self.in_flight[i].is_none(), "a slot has one write at a time");
            self.in_flight[i] = Some(write);
            self.push(i);
        }
    }

    /// Removes and returns a slot's write. The kernel must have no call in flight for it.
    fn take(&mut self, slot: usize) -> Option<RingWrite> {
        self.flushes.leave(Slot(slot as u8));
        self.in_flight[slot].take()
    }

    /// Queues the rest of a slot's write, or its flush.
    fn push(&mut self, slot: usize) {
        let Some(f) = &self.in_flight[slot] else { return };
        let fd = f.fd.as_raw_fd();
        let call = match f.left() {
            0 => RingCall::Flush { fd: f.device.as_ref().map_or(fd, |flush| flush.file.as_raw_fd()) },
            left => RingCall::Write {
                fd,
                offset: f.offset + f.done as u64,
                from: f.write.frame.pointer(f.write.from + f.done as u64),
                len: left as u32,
                is_durable: !self.flushes.shares(f.write.slot),
            },
        };
        // SAFETY: the kernel reads a range of the frame that is published and closed, so that it is never written
        // again. `in_flight` holds the frame and the descriptor until the call's completion is reaped, and the ring is
        // not dropped before (see `WriteRing`).
        let pushed = unsafe { self.ring.push(slot as u64, call) };
        assert!(pushed, "the queue has room for six writes and a read");
        self.queued.push(slot as u64);
    }

    /// Collects the writes that have ended, and the slots that need another call: their write was short or interrupted, or
    /// their file is to be flushed.
    fn reap(&mut self) -> (Vec<Completion>, Vec<usize>) {
        let mut done = Vec::new();
        let mut to_resubmit = Vec::new();
        for (tag, result) in self.ring.completions() {
            if tag == WOKEN {
                self.reads_eventfd = false;
                continue;
            }
            let i = tag as usize;
            let Some(f) = &mut self.in_flight[i] else { continue };
            let slot = f.write.slot;
            let was_flush = f.left() == 0;
            f.done += result.max(0) as usize;
            let ended = match result {
                e if -e == ECANCELED => {
                    self.flushes.leave(slot);
                    self.cancelled.extend(self.in_flight[i].take());
                    continue;
                }
                n if -n == EINTR || -n == EAGAIN || n > 0 && f.left() > 0 => {
                    to_resubmit.push(i);
                    continue;
                }
                _ if was_flush => self.flushes.flushed(slot),
                // After `chattr +j`, writes to an open file go to the page cache. Another slot's flush would not make
                // them durable, so this slot must flush its own file.
                1.. if self.flushes.shares(slot) && os::file_system::has_lost_direct_io(&f.fd) => {
                    f.device = None;
                    self.flushes.leave(slot);
                    to_resubmit.push(i);
                    continue;
                }
                1.. if self.flushes.shares(slot) => {
                    self.flushes.written(slot);
                    continue;
                }
                _ => {
                    self.flushes.leave(slot);
                    SlotSet::NONE.with(slot)
                }
            };
            for slot in ended.iter() {
                let result = match result {
                    e @ ..0 => Err(io::Error::from_raw_os_error(-e)),
                    0 if !was_flush => Err(io::ErrorKind::WriteZero.into()),
                    _ => Ok(()),
                };
                self.in_flight[slot.index()] = None;
                done.push(Completion::Wrote { slot, result });
            }
        }
        let now = clock::now();
        to_resubmit.extend(std::iter::from_fn(|| self.flushes.next_flush(now)).map(Slot::index));
        (done, to_resubmit)
    }
}
