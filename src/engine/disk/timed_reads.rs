//! Page reads with a timeout, so that a hung disk delays a reader only once.
//!
//! With io_uring the reader waits for its own completion (`read_rings`). A read that would need a kernel worker, or
//! that gets no ring, goes to one of two threads per slot, and the reader waits for that thread.

use crate::base::clock;
use crate::base::locks::Mutex;
use crate::engine::disk::limits::{ProcessLimits, start_thread};
use crate::engine::disk::read_rings::{IdleRings, ReadRings};
use crate::health::Limit;
use crossbeam_channel::{Receiver, Sender, bounded};
use std::io;
use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::time::Duration;

/// The timeout of a page read, after which the reader asks another slot.
pub const READ_MAX: Duration = Duration::from_secs(1);

/// The page reads of one slot.
pub struct TimedReads {
    rings: Option<ReadRings>,
    /// The io_uring instances for batches of reads that span several slots. They are separate from this slot's own
    /// instances, because a stuck batch may be waiting for another slot's disk.
    shared_rings: Option<ReadRings>,
    /// The queue of the reading threads, which the first read that needs them starts.
    threads: Mutex<Option<Sender<ReadRequest>>>,
    pub limits: Arc<ProcessLimits>,
}

/// A read of a byte range of a file. Offset and length are aligned for direct I/O.
#[derive(Clone)]
pub struct FileRead {
    /// The index of this read in the caller's list of file ranges.
    pub part: usize,
    pub fd: Arc<OwnedFd>,
    pub offset: u64,
    pub len: usize,
}

/// A request to a slot's read thread: the read, and the channel that receives its index and result.
type ReadRequest = (FileRead, Sender<(usize, io::Result<Vec<u8>>)>);

/// Resources for page reads that the slots of a volume share.
pub struct ReadPool {
    rings: Option<Arc<IdleRings>>,
    pub limits: Arc<ProcessLimits>,
}

impl ReadPool {
    /// Creates the resources that a volume's slots share for page reads. The reads use io_uring if `io_uring` is true
    /// and the kernel supports it.
    pub fn new(io_uring: bool) -> ReadPool {
        let limits = Arc::<ProcessLimits>::default();
        let rings = if io_uring { IdleRings::new(&limits).map(Arc::new) } else { None };
        ReadPool { rings, limits }
    }
}

impl TimedReads {
    pub fn new(pool: &ReadPool) -> TimedReads {
        TimedReads {
            rings: pool.rings.clone().map(|idle| ReadRings::new(idle, pool.limits.clone())),
            shared_rings: pool.rings.clone().map(|idle| ReadRings::new(idle, pool.limits.clone())),
            threads: Mutex::new(None),
            limits: pool.limits.clone(),
        }
    }

    /// Performs all reads in parallel, and passes each read's index and bytes to `f`. Reads that take longer than
    /// [`READ_MAX`] get an error of kind `TimedOut`.
    pub fn read(&self, reads: &[FileRead], f: &mut dyn FnMut(usize, io::Result<&[u8]>)) {
        let Some(rings) = &self.rings else { return self.read_by_threads(reads, f) };
        let left = rings.read(reads, READ_MAX, f);
        if !left.is_empty() {
            self.read_by_threads(&left, f);
        }
    }

    /// Performs a batch of reads that spans several slots, but only those that io_uring can do without a thread. This
    /// slot's read threads must not wait for another slot's disk.
    pub fn read_of_several_slots(&self, reads: &[FileRead], f: &mut dyn FnMut(usize, io::Result<&[u8]>)) {
        if let Some(rings) = &self.shared_rings {
            rings.read(reads, READ_MAX, f);
        }
    }

    fn read_by_threads(&self, reads: &[FileRead], f: &mut dyn FnMut(usize, io::Result<&[u8]>)) {
        let requests = {
            let mut threads = self.threads.lock();
            match &*threads {
                Some(requests) => Some(requests.clone()),
                None => {
                    *threads = start_threads().ok();
                    threads.clone()
                }
            }
        };
        let Some(requests) = requests else {
            self.limits.met(Limit::Threads);
            for read in reads {
                match read_now(read) {
                    Ok(bytes) => f(read.part, Ok(&bytes)),
                    Err(e) => f(read.part, Err(e)),
                }
            }
            return;
        };
        let deadline = clock::now() + READ_MAX;
        let (answer, answered) = bounded(reads.len());
        let mut missing: Vec<usize> = reads.iter().map(|read| read.part).collect();
        for read in reads {
            if requests.send_deadline((read.clone(), answer.clone()), deadline).is_err() {
                break;
            }
        }
        drop(answer);
        while !missing.is_empty()
            && let Ok((part, result)) = answered.recv_deadline(deadline)
        {
            missing.retain(|m| *m != part);
            match result {
                Ok(bytes) => f(part, Ok(&bytes)),
                Err(e) => f(part, Err(e)),
            }
        }
        for part in missing {
            f(part, Err(io::ErrorKind::TimedOut.into()));
        }
    }
}

/// Starts a slot's two read threads, or only one if the second cannot be started.
fn start_threads() -> io::Result<Sender<ReadRequest>> {
    let (send, queue) = bounded::<ReadRequest>(16);
    let start = |queue: Receiver<ReadRequest>| {
        start_thread("quorate-read", 256 << 10, Duration::ZERO, move || {
            for (read, answer) in queue {
                let result = (read.part, read_now(&read));
                // Drop the file before answering, so that it is not kept open beyond the reader's call.
                drop(read);
                // Ignore a failed send, because the reader may have stopped waiting for the answer.
                let _ = answer.send(result);
            }
        })
    };
    start(queue.clone())?;
    let _ = start(queue);
    Ok(send)
}

fn read_now(read: &FileRead) -> io::Result<Vec<u8>> {
    crate::engine::disk::buffers::with_buffer(read.len, |buffer| {
        let got = rustix::io::pread(&read.fd, &mut *buffer, read.offset)?;
        Ok(buffer[..got].to_vec())
    })
}
