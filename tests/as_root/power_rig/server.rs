//! Serves the images through FUSE, as the files `0`, `1` and `2`, and records each write and flush. A write to the file
//! `acknowledged` takes its place in the same order.
//!
//! All is in memory, so the server waits for no file system. It has no `fallocate`: the loop devices then refuse
//! discards, and the kernel writes zeros as data.

use super::image::{DISK_BYTES, Image, Pool};
use super::survival::Event;
use crate::common::Random;
use fuser::{
    Errno, FileAttr, FileHandle, FileType, Filesystem, FopenFlags, Generation, INodeNo, InitFlags, KernelConfig,
    LockOwner, OpenFlags, ReplyAttr, ReplyData, ReplyEmpty, ReplyEntry, ReplyOpen, ReplyWrite, Request, WriteFlags,
};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::time::{Duration, Instant, UNIX_EPOCH};

const FILES: [&str; 4] = ["0", "1", "2", "acknowledged"];
const FIRST_INODE: u64 = 2;
const TTL: Duration = Duration::from_secs(3600);

/// The workload's end of the file `acknowledged`.
pub struct Witness(File);

impl Witness {
    pub fn at(served: &Path) -> Witness {
        Witness(File::options().write(true).open(served.join("acknowledged")).unwrap())
    }

    pub fn acknowledged(&self, client: usize, commits: u64) {
        self.0.write_all_at(&commits.to_le_bytes(), client as u64).unwrap();
    }
}

pub struct Served {
    /// With all writes that have ended, as reads see them.
    images: Vec<Image>,
    pub events: Vec<Event>,
    pool: Pool,
    /// Draws the time that each request takes. None: they end at once.
    pub delays: Option<Random>,
}

impl Served {
    /// Records the end of a request. The kernel learns of it afterwards, so no correct program is blamed.
    fn end(&mut self, begin: usize) {
        let end = match &self.events[begin] {
            Event::Write { disk, pieces } => {
                pieces.iter().for_each(|piece| self.images[*disk].put(piece));
                Event::Written(begin)
            }
            _ => Event::Flushed(begin),
        };
        self.events.push(end);
    }

    /// Some requests are slow, so that flushes overtake writes, and commits return while two slots lag.
    fn delay(&mut self) -> Option<Duration> {
        let random = self.delays.as_mut()?;
        let most = match random.below(64) {
            0 => 10_000,
            1..=12 => 2_000,
            _ => 100,
        };
        Some(Duration::from_micros(random.below(most)))
    }
}

/// A request in flight: when it ends, the place of its begin, and its answer.
type Pending = (Instant, usize, Box<dyn FnOnce() + Send>);

fn end_when_due(served: &Mutex<Served>, requests: &Receiver<Pending>) {
    let mut waiting = BTreeMap::<(Instant, usize), Box<dyn FnOnce() + Send>>::new();
    loop {
        let wait = waiting.keys().next().map_or(TTL, |(due, _)| due.saturating_duration_since(Instant::now()));
        match requests.recv_timeout(wait) {
            Ok((due, begin, answer)) => drop(waiting.insert((due, begin), answer)),
            Err(RecvTimeoutError::Disconnected) => return,
            Err(RecvTimeoutError::Timeout) => {
                if let Some(((_, begin), answer)) = waiting.pop_first() {
                    served.lock().end(begin);
                    answer();
                }
            }
        }
    }
}

pub struct Server {
    pub served: Arc<Mutex<Served>>,
    pending: Sender<Pending>,
}

impl Server {
    pub fn new(images: Vec<Image>) -> Server {
        let served = Served { images, events: Vec::new(), pool: Pool::default(), delays: None };
        let served = Arc::new(Mutex::new(served));
        let (pending, requests) = channel();
        let shared = served.clone();
        std::thread::spawn(move || end_when_due(&shared, &requests));
        Server { served, pending }
    }

    fn begin(&self, event: Event, answer: impl FnOnce() + Send + 'static) {
        let mut served = self.served.lock();
        let begin = served.events.len();
        served.events.push(event);
        match served.delay() {
            Some(delay) => self.pending.send((Instant::now() + delay, begin, Box::new(answer))).unwrap(),
            None => {
                served.end(begin);
                answer();
            }
        }
    }
}

fn file(inode: INodeNo) -> usize {
    (inode.0 - FIRST_INODE) as usize
}

fn attributes(ino: INodeNo) -> FileAttr {
    FileAttr {
        ino,
        size: DISK_BYTES,
        blocks: 0,
        atime: UNIX_EPOCH,
        mtime: UNIX_EPOCH,
        ctime: UNIX_EPOCH,
        crtime: UNIX_EPOCH,
        kind: if ino.0 < FIRST_INODE { FileType::Directory } else { FileType::RegularFile },
        perm: 0o700,
        nlink: 1,
        uid: 0,
        gid: 0,
        rdev: 0,
        blksize: 4096,
        flags: 0,
    }
}

impl Filesystem for Server {
    fn init(&mut self, _: &Request, config: &mut KernelConfig) -> io::Result<()> {
        // Without this a loop device has one request in flight, and each flush covers all writes before it.
        config.add_capabilities(InitFlags::FUSE_ASYNC_DIO).expect("this test needs asynchronous direct I/O in FUSE");
        config.set_max_background(256).unwrap();
        // Kernels that can do so fail the requests to a server that was stopped.
        config.set_request_timeout(Duration::from_secs(60)).ok();
        Ok(())
    }

    fn lookup(&self, _: &Request, _: INodeNo, name: &OsStr, reply: ReplyEntry) {
        match FILES.iter().position(|file| name == *file) {
            Some(file) => reply.entry(&TTL, &attributes(INodeNo(FIRST_INODE + file as u64)), Generation(0)),
            None => reply.error(Errno::ENOENT),
        }
    }

    fn getattr(&self, _: &Request, inode: INodeNo, _: Option<FileHandle>, reply: ReplyAttr) {
        reply.attr(&TTL, &attributes(inode));
    }

    fn open(&self, _: &Request, _: INodeNo, _: OpenFlags, _: bool, reply: ReplyOpen) {
        reply.opened(FileHandle(0), FopenFlags::FOPEN_DIRECT_IO | FopenFlags::FOPEN_PARALLEL_DIRECT_WRITES);
    }

    fn read(
        &self,
        _: &Request,
        inode: INodeNo,
        _: FileHandle,
        at: u64,
        len: u32,
        _: OpenFlags,
        _: Option<LockOwner>,
        reply: ReplyData,
    ) {
        reply.data(&self.served.lock().images[file(inode)].read(at, len as usize));
    }

    fn write(
        &self,
        _: &Request,
        inode: INodeNo,
        _: FileHandle,
        at: u64,
        bytes: &[u8],
        _: WriteFlags,
        _: OpenFlags,
        _: Option<LockOwner>,
        reply: ReplyWrite,
    ) {
        let len = bytes.len() as u32;
        if FILES[file(inode)] == "acknowledged" {
            let commits = u64::from_le_bytes(bytes.try_into().unwrap());
            let mut served = self.served.lock();
            served.events.push(Event::Acknowledged { client: at as usize, commits });
            return reply.written(len);
        }
        let pieces = self.served.lock().pool.pieces(at, bytes);
        self.begin(Event::Write { disk: file(inode), pieces }, move || reply.written(len));
    }

    fn fsync(&self, _: &Request, inode: INodeNo, _: FileHandle, _: bool, reply: ReplyEmpty) {
        self.begin(Event::Flush { disk: file(inode) }, move || reply.ok());
    }
}
