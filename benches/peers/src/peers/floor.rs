//! The floor: bare writes that show how fast the disks allow six copies to be. It writes six files, two in each
//! directory, in the way a volume writes its segments: whole blocks with O_DIRECT and `RWF_DSYNC` through io_uring, one
//! write a file at a time, into space that was zeroed before the clock started. At the end of that space it begins again
//! at the start. A file that lags behind catches up with its next write. A commit is durable when four files have it.
//! `quorate bench` has the same floor.
#![allow(unsafe_code)]

use crate::peer::{PAGE, Peer, Setup, Ticket};
use crate::pool::Random;
use anyhow::{Context, Result, bail, ensure};
use io_uring::{IoUring, opcode, types};
use parking_lot::{Condvar, Mutex};
use rustix::fs::{Mode, OFlags};
use std::os::fd::{AsRawFd, OwnedFd};
use std::sync::LazyLock;

const FILES: usize = 6;
/// Number of files that must have a commit before it is durable.
const QUORUM: usize = 4;
const BLOCK: u64 = 4096;
/// Largest size of one write in bytes, the same as in a volume.
const WRITE_MAX: u64 = 1 << 20;
/// Writes begin within this many bytes of a file, so they never need new space.
const ROOM: u64 = 64 << 20;
/// The value of `RWF_DSYNC`.
const DSYNC: i32 = 2;

struct File {
    fd: OwnedFd,
    /// The number of bytes that are durable in the file, with those that it has overwritten.
    cursor: u64,
    /// That number after the write in flight, if there is one.
    busy: Option<u64>,
}

/// Progress in bytes of payload: how many were submitted, and how many are durable.
#[derive(Default)]
struct State {
    handed_in: u64,
    durable: u64,
    leading: bool,
    failed: bool,
}

struct Writer {
    files: Vec<File>,
    ring: IoUring,
    /// The contents of every write. Aligned to 4,096 bytes for O_DIRECT.
    buffer: &'static [u8],
    tail: u64,
    sealed: u64,
    /// For each group, its end in the files, and the bytes of payload that were submitted up to it.
    groups: std::collections::VecDeque<(u64, u64)>,
}

struct Floor {
    state: Mutex<State>,
    bell: Condvar,
    writer: Mutex<Writer>,
    /// Bytes at the start of the first file that commits have written before the open.
    kept: u64,
}

#[repr(align(4096))]
struct Aligned<const N: usize>([u8; N]);
/// Random bytes, because a RAM disk would compress others.
static BYTES: LazyLock<Box<Aligned<{ WRITE_MAX as usize }>>> = LazyLock::new(|| {
    let (mut bytes, mut x) = (Box::new(Aligned([0; WRITE_MAX as usize])), 0x9E37_79B9_7F4A_7C15u64);
    for byte in &mut bytes.0 {
        x ^= x << 13;
        x ^= x >> 7;
        x ^= x << 17;
        *byte = x as u8;
    }
    bytes
});

pub fn open(setup: &Setup) -> Result<Box<dyn Peer>> {
    let mut files = Vec::new();
    for i in 0..FILES {
        let path = setup.dirs[i * setup.dirs.len() / FILES].join(format!("floor-{i}"));
        let flags = OFlags::RDWR | OFlags::CREATE | OFlags::CLOEXEC | OFlags::DIRECT;
        let fd = rustix::fs::open(&path, flags, Mode::from(0o600)).context("the floor's file")?;
        files.push(File { fd, cursor: 0, busy: None });
    }
    let kept = u64::try_from(rustix::fs::fstat(&files[0].fd)?.st_size)?;
    files.iter().try_for_each(|file| zero(&file.fd)).context("space for the floor")?;
    let writer =
        Writer { files, ring: IoUring::new(32)?, buffer: &BYTES.0, tail: 0, sealed: 0, groups: Default::default() };
    Ok(Box::new(Floor { state: Mutex::default(), bell: Condvar::new(), writer: Mutex::new(writer), kept }))
}

/// Fills the file with durable zeros, from its end to that of the last possible write.
fn zero(fd: &OwnedFd) -> Result<()> {
    let start = u64::try_from(rustix::fs::fstat(fd)?.st_size)?;
    let zeros = Box::new(Aligned([0; WRITE_MAX as usize]));
    for offset in (start..ROOM + WRITE_MAX).step_by(zeros.0.len()) {
        ensure!(rustix::io::pwrite(fd, &zeros.0, offset)? == zeros.0.len(), "the disk is full");
    }
    Ok(rustix::fs::fsync(fd)?)
}

impl Writer {
    /// Returns whether at least four files have no write in flight, so that they can take a group now.
    fn takes_a_group(&self) -> bool {
        self.files.iter().filter(|f| f.busy.is_none()).count() >= QUORUM
    }

    /// Makes one group of all payload up to `handed_in` that is in no group yet, padded to whole blocks.
    fn seal(&mut self, handed_in: u64) {
        if handed_in > self.sealed {
            self.tail += (handed_in - self.sealed).next_multiple_of(BLOCK);
            self.sealed = handed_in;
            self.groups.push_back((self.tail, handed_in));
        }
    }

    /// Queues a write for every file that has none in flight and is behind the tail.
    fn write(&mut self) -> Result<()> {
        for (i, file) in self.files.iter_mut().enumerate() {
            if file.busy.is_some() || file.cursor == self.tail {
                continue;
            }
            let to = self.tail.min(file.cursor + WRITE_MAX);
            let fd = types::Fd(file.fd.as_raw_fd());
            let entry = opcode::Write::new(fd, self.buffer.as_ptr(), (to - file.cursor) as u32)
                .offset(file.cursor % ROOM)
                .rw_flags(DSYNC)
                .build()
                .user_data(i as u64)
                // The kernel's workers do the writes, as for a volume. Without this flag, RAM disks would do them one
                // after another inside the submitting call.
                .flags(io_uring::squeue::Flags::ASYNC);
            // SAFETY: the buffer is static, and `Drop` waits for writes before files are closed.
            unsafe { self.ring.submission().push(&entry) }.context("the ring is full")?;
            file.busy = Some(to);
        }
        Ok(())
    }

    /// Submits the queued writes, and waits until as many have finished as the quorum at the tail still needs, at least
    /// one.
    fn wait(&mut self) -> Result<()> {
        let busy = self.files.iter().filter(|f| f.busy.is_some()).count();
        if busy == 0 {
            return Ok(());
        }
        let have = self.files.iter().filter(|f| f.cursor == self.tail).count();
        let want = QUORUM.saturating_sub(have).clamp(1, busy);
        let time = types::Timespec::from(std::time::Duration::from_secs(30));
        match self.ring.submitter().submit_with_args(want, &types::SubmitArgs::new().timespec(&time)) {
            Err(e) if e.kind() != std::io::ErrorKind::Interrupted => return Err(e.into()),
            _ => (),
        }
        for done in self.ring.completion() {
            let file = &mut self.files[done.user_data() as usize];
            let to = file.busy.take().context("a completion without a write in flight")?;
            // The kernel cancels a write if the thread that submitted it ends before a worker has begun it. The file's
            // next write covers the same bytes.
            if done.result() == -rustix::io::Errno::CANCELED.raw_os_error() {
                continue;
            }
            ensure!(done.result() as u64 == to - file.cursor, "a write of the floor returned {}", done.result());
            file.cursor = to;
        }
        Ok(())
    }

    /// Returns how many bytes of payload are durable on four files, or `None` if no group became durable since the last
    /// call.
    fn durable(&mut self) -> Option<u64> {
        let mut cursors: Vec<u64> = self.files.iter().map(|f| f.cursor).collect();
        cursors.sort_unstable_by(|a, b| b.cmp(a));
        let mut durable = None;
        while let Some((_, bytes)) = self.groups.pop_front_if(|(end, _)| *end <= cursors[QUORUM - 1]) {
            durable = Some(bytes);
        }
        durable
    }
}

impl Drop for Writer {
    fn drop(&mut self) {
        for _ in 0..32 {
            if self.files.iter().all(|f| f.busy.is_none()) || self.wait().is_err() {
                return;
            }
        }
    }
}

impl Floor {
    fn hand_in(&self, bytes: usize) -> u64 {
        let mut state = self.state.lock();
        state.handed_in += bytes as u64;
        state.handed_in
    }

    /// Waits until the first `mine` bytes of payload are durable. One waiting thread leads and writes for all.
    fn wait(&self, mine: u64) -> Result<()> {
        let mut state = self.state.lock();
        loop {
            if state.failed {
                bail!("another thread's write failed");
            }
            if state.durable >= mine {
                return Ok(());
            }
            if state.leading {
                self.bell.wait(&mut state);
                continue;
            }
            state.leading = true;
            drop(state);
            let led = self.lead(mine);
            state = self.state.lock();
            state.leading = false;
            state.failed |= led.is_err();
            self.bell.notify_all();
            led?;
        }
    }

    fn lead(&self, mine: u64) -> Result<()> {
        let mut w = self.writer.lock();
        loop {
            if w.takes_a_group() {
                let handed_in = self.state.lock().handed_in;
                w.seal(handed_in);
            }
            w.write()?;
            w.wait()?;
            if let Some(durable) = w.durable() {
                self.state.lock().durable = durable;
                self.bell.notify_all();
                if durable >= mine {
                    return Ok(());
                }
            }
        }
    }
}

impl Peer for Floor {
    fn commit_batch(&self, all: &[(u64, &[u8])]) -> Result<()> {
        self.wait(self.hand_in(all.iter().map(|(_, value)| value.len()).sum()))
    }

    fn submit(&self, _: u64, value: &[u8]) -> Result<Option<Ticket<'_>>> {
        let mine = self.hand_in(value.len());
        Ok(Some(Box::new(move || self.wait(mine))))
    }

    /// Reads a page from any place of the first file that has data, past the kernel's page cache.
    fn read(&self, keys: &[u64], see: &mut dyn FnMut(&[u8])) -> Result<()> {
        let file = &self.writer.lock().files[0].fd;
        let pages = self.kept / PAGE as u64;
        let mut page = Aligned([0; PAGE]);
        for key in keys {
            let read = rustix::io::pread(file, &mut page.0, Random::new(*key).below(pages) * PAGE as u64)?;
            ensure!(read == PAGE, "the floor's file is shorter than it says");
            see(&page.0);
        }
        Ok(())
    }

    /// Cuts the zeros off the first file, so that the next open knows where the data ends.
    fn close(self: Box<Self>) -> Result<()> {
        let mut writer = self.writer.lock();
        while writer.files[0].busy.is_some() {
            writer.wait()?;
        }
        let first = &writer.files[0];
        Ok(rustix::fs::ftruncate(&first.fd, first.cursor.max(self.kept).min(ROOM))?)
    }
}
