//! The floor of commits: how fast these disks take the same bytes from a program that does nothing else.
//!
//! It writes six files, one in each slot's AZ directory, as a volume writes its segments: whole blocks, direct I/O,
//! each write durable by `RWF_DSYNC`, through io_uring if the volume uses it and else by threads, into space that was
//! zeroed before the clock started, one write per file at a time. A file that is behind takes everything up to the
//! tail with its next write. A write counts once four files have it. Nothing is encoded, checksummed, copied or
//! indexed.
//!
//! The bytes are random, so that no disk can compress them. Writes through the ring are done by the kernel's workers,
//! as the volume's are, because RAM disks would otherwise do them one after the other in the call that submits them.
#![allow(unsafe_code)]

use crate::cli_error::CliError;
use crate::dev::random::Xorshift;
use crate::input::volume_path::VolumePath;
use crossbeam_channel::{Receiver, Sender, bounded};
use memmap2::MmapMut;
use rustix::fs::{FallocateFlags, Mode, OFlags};
use rustix::io::{Errno, ReadWriteFlags};
use std::io;
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

/// The most bytes of one write, as in the volume.
const WRITE_MAX: u64 = 1 << 20;
/// Bytes that one round can write. The next round starts at the beginning of the files again.
const ROUND_SPACE: u64 = 64 << 20;
/// A write that takes longer ends the benchmark.
const WRITE_TIMEOUT: Duration = Duration::from_secs(30);
/// Files that must have a write before it counts.
const QUORUM: usize = 4;

/// One of the six files.
struct FloorFile {
    fd: Arc<OwnedFd>,
    /// Everything below is durable.
    durable: u64,
    /// The end of the write that is under way.
    writing: Option<u64>,
}

/// How the files are written.
enum Backend {
    #[cfg(feature = "io-uring")]
    Uring(Box<io_uring::IoUring>, MmapMut),
    /// One thread for each file. A thread gets the range to write, and answers with the index of its file.
    Threads(Vec<Sender<(u64, u64)>>, Receiver<(usize, io::Result<()>)>),
}

/// A write that has ended: the index of its file, and whether it was done. It was not if the thread that submitted it
/// ended before the kernel's worker began.
type Ended = (usize, io::Result<bool>);

/// The six files.
pub struct Floor {
    files: Vec<FloorFile>,
    backend: Backend,
    /// Removed when this is dropped.
    dirs: Vec<PathBuf>,
    is_zeroed: bool,
    block: u64,
    tail: u64,
}

impl Floor {
    /// Makes the files beside the slots of a volume.
    pub fn create(volume: &VolumePath, block: u32, uring: bool) -> Result<Floor, CliError> {
        let backend = Backend::Threads(Vec::new(), crossbeam_channel::never());
        let mut floor =
            Floor { files: Vec::new(), backend, dirs: Vec::new(), is_zeroed: false, block: u64::from(block), tail: 0 };
        for (i, slot) in volume.slots().iter().enumerate() {
            let Some(az) = slot.parent().filter(|az| az.is_dir()) else { continue };
            remove_leftovers(az);
            let dir = az.join(format!("bench-{}-{i}", std::process::id()));
            let failed = |e: io::Error| {
                CliError::new(format!("{}: {e}; the benchmark needs some space beside the slots", dir.display()))
            };
            std::fs::create_dir(&dir).map_err(failed)?;
            floor.dirs.push(dir.clone());
            let flags = OFlags::RDWR | OFlags::CREATE | OFlags::CLOEXEC;
            let open = |flags| rustix::fs::open(dir.join("floor"), flags, Mode::from(0o600));
            // On older kernels tmpfs has no direct I/O. The volume does without it there, too.
            let fd = open(flags | OFlags::DIRECT).or_else(|_| open(flags)).map_err(|e| failed(e.into()))?;
            floor.files.push(FloorFile { fd: Arc::new(fd), durable: 0, writing: None });
        }
        if floor.files.len() < QUORUM {
            return Err(CliError::new("the AZ directories of fewer than four slots are there: mount a missing disk"));
        }
        floor.backend = floor.start_backend(uring)?;
        for file in &floor.files {
            match rustix::fs::fallocate(&file.fd, FallocateFlags::empty(), 0, ROUND_SPACE + WRITE_MAX) {
                Ok(()) | Err(Errno::OPNOTSUPP) => (),
                Err(e) => return Err(no_space(&e.into())),
            }
        }
        Ok(floor)
    }

    fn start_backend(&self, uring: bool) -> Result<Backend, CliError> {
        let failed = |e: io::Error| CliError::new(format!("cannot start the I/O of the benchmark: {e}"));
        #[cfg(feature = "io-uring")]
        if uring {
            let ring = io_uring::IoUring::new(32).map_err(failed)?;
            return Ok(Backend::Uring(Box::new(ring), random_buffer().map_err(failed)?));
        }
        let _ = uring;
        let (ended, all_ended) = bounded(2 * self.files.len());
        let mut senders = Vec::new();
        for (i, file) in self.files.iter().enumerate() {
            let (sender, ranges) = bounded::<(u64, u64)>(1);
            let (fd, ended) = (file.fd.clone(), ended.clone());
            let buffer = random_buffer().map_err(failed)?;
            let write_ranges = move || {
                for (from, to) in ranges {
                    if ended.send((i, write_durably(&fd, &buffer[..(to - from) as usize], from))).is_err() {
                        return;
                    }
                }
            };
            std::thread::Builder::new().spawn(write_ranges).map_err(failed)?;
            senders.push(sender);
        }
        Ok(Backend::Threads(senders, all_ended))
    }

    fn is_writing(&self) -> bool {
        self.files.iter().any(|file| file.writing.is_some())
    }

    /// Prepares a round: waits for all writes, and zeroes the files if it is the first. Its time must not count.
    pub fn start_round(&mut self) -> Result<(), CliError> {
        while self.is_writing() {
            self.wait()?;
        }
        self.tail = 0;
        for file in &mut self.files {
            file.durable = 0;
            if !self.is_zeroed {
                zero(&file.fd).map_err(|e| no_space(&e))?;
            }
        }
        self.is_zeroed = true;
        Ok(())
    }

    /// Whether the space of this round is used up.
    pub fn is_full(&self) -> bool {
        self.tail + WRITE_MAX > ROUND_SPACE
    }

    /// Appends a group of `bytes`, rounded up to whole blocks. Returns where it ends.
    pub fn append(&mut self, bytes: u64) -> u64 {
        self.tail += bytes.next_multiple_of(self.block);
        self.tail
    }

    /// Whether four files are idle, so that a group would be written at once.
    pub fn can_take_group(&self) -> bool {
        self.files.iter().filter(|file| file.writing.is_none()).count() >= QUORUM
    }

    /// Everything below is durable on four files.
    pub fn durable(&self) -> u64 {
        let mut durable: Vec<u64> = self.files.iter().map(|file| file.durable).collect();
        durable.sort_unstable_by(|a, b| b.cmp(a));
        durable[QUORUM - 1]
    }

    /// Begins a write to every idle file that is behind.
    pub fn write(&mut self) -> Result<(), CliError> {
        for (i, file) in self.files.iter_mut().enumerate() {
            if file.writing.is_some() || file.durable == self.tail {
                continue;
            }
            let (from, to) = (file.durable, self.tail.min(file.durable + WRITE_MAX));
            file.writing = Some(to);
            match &mut self.backend {
                #[cfg(feature = "io-uring")]
                Backend::Uring(ring, buffer) => push_write(ring, buffer, i, &file.fd, (from, to))?,
                Backend::Threads(senders, _) => {
                    if senders[i].send((from, to)).is_err() {
                        return Err(CliError::new("a thread of the benchmark ended: please report this"));
                    }
                }
            }
        }
        #[cfg(feature = "io-uring")]
        if let Backend::Uring(ring, _) = &mut self.backend
            && !ring.submission().is_empty()
        {
            ring.submit().map_err(|e| CliError::new(format!("io_uring: {e}")))?;
        }
        Ok(())
    }

    /// Waits for as many writes as are missing until four files have everything, and for at least one.
    pub fn wait(&mut self) -> Result<(), CliError> {
        let writing = self.files.iter().filter(|file| file.writing.is_some()).count();
        if writing == 0 {
            return Ok(());
        }
        let complete = self.files.iter().filter(|file| file.durable == self.tail).count();
        let wanted = QUORUM.saturating_sub(complete).clamp(1, writing);
        let mut result = Ok(());
        for (i, written) in self.wait_for(wanted)? {
            let file = &mut self.files[i];
            let end = file.writing.take();
            match written {
                Ok(true) => file.durable = end.unwrap_or(file.durable),
                Ok(false) => (),
                Err(e) => {
                    let consequence = "the measurement would be wrong, so it ends here";
                    result = Err(CliError::new(format!("a write of the benchmark failed: {e}; {consequence}")));
                }
            }
        }
        result
    }

    /// Waits for `wanted` writes, and returns all that have ended.
    fn wait_for(&mut self, wanted: usize) -> Result<Vec<Ended>, CliError> {
        let timed_out = || {
            let seconds = WRITE_TIMEOUT.as_secs();
            CliError::new(format!("no write of the benchmark ended within {seconds} s: check whether a disk hangs"))
        };
        match &mut self.backend {
            #[cfg(feature = "io-uring")]
            Backend::Uring(ring, _) => {
                let timeout = io_uring::types::Timespec::from(WRITE_TIMEOUT);
                let args = io_uring::types::SubmitArgs::new().timespec(&timeout);
                match ring.submitter().submit_with_args(wanted, &args) {
                    Err(e) if e.raw_os_error() == Some(Errno::TIME.raw_os_error()) => return Err(timed_out()),
                    Err(e) if e.kind() != io::ErrorKind::Interrupted => {
                        return Err(CliError::new(format!("io_uring: {e}")));
                    }
                    _ => (),
                }
                let files = &self.files;
                Ok(ring.completion().map(|completion| ended_write(files, &completion)).collect())
            }
            Backend::Threads(_, all_ended) => {
                let mut ended: Vec<Ended> = Vec::new();
                for _ in 0..wanted {
                    let (i, written) = all_ended.recv_timeout(WRITE_TIMEOUT).map_err(|_| timed_out())?;
                    ended.push((i, written.map(|()| true)));
                }
                ended.extend(all_ended.try_iter().map(|(i, written)| (i, written.map(|()| true))));
                Ok(ended)
            }
        }
    }
}

/// Puts a write of the range into the submission queue.
#[cfg(feature = "io-uring")]
fn push_write(
    ring: &mut io_uring::IoUring,
    buffer: &MmapMut,
    file: usize,
    fd: &OwnedFd,
    (from, to): (u64, u64),
) -> Result<(), CliError> {
    use std::os::fd::AsRawFd;
    let entry = io_uring::opcode::Write::new(io_uring::types::Fd(fd.as_raw_fd()), buffer.as_ptr(), (to - from) as u32)
        .offset(from)
        .rw_flags(ReadWriteFlags::DSYNC.bits() as i32)
        .build()
        .user_data(file as u64)
        .flags(io_uring::squeue::Flags::ASYNC);
    // SAFETY: the buffer and the descriptor outlive the write, because `Floor::drop` waits for all writes, or leaks
    // both.
    let pushed = unsafe { ring.submission().push(&entry) };
    pushed.map_err(|_| CliError::new("the submission queue of the benchmark is full: please report this"))
}

#[cfg(feature = "io-uring")]
fn ended_write(files: &[FloorFile], completion: &io_uring::cqueue::Entry) -> Ended {
    let i = completion.user_data() as usize;
    let len = files[i].writing.map_or(0, |end| end - files[i].durable);
    let written = match completion.result() {
        n if n >= 0 && n as u64 == len => Ok(true),
        n if n >= 0 => Err(io::ErrorKind::WriteZero.into()),
        e if -e == Errno::CANCELED.raw_os_error() || -e == Errno::INTR.raw_os_error() => Ok(false),
        e => Err(io::Error::from_raw_os_error(-e)),
    };
    (i, written)
}

impl Drop for Floor {
    fn drop(&mut self) {
        while self.is_writing() {
            if self.wait().is_err() {
                // The kernel may still read the buffer, so it must stay in memory.
                let none = Backend::Threads(Vec::new(), crossbeam_channel::never());
                std::mem::forget(std::mem::replace(&mut self.backend, none));
                self.files.drain(..).for_each(std::mem::forget);
            }
        }
        for dir in &self.dirs {
            let _ = std::fs::remove_dir_all(dir);
        }
    }
}

/// Writes all space of a round. The first write to allocated space also changes the file system's journal, and takes
/// twice as long.
fn zero(fd: &OwnedFd) -> io::Result<()> {
    let zeros = MmapMut::map_anon(WRITE_MAX as usize)?;
    (0..=ROUND_SPACE).step_by(zeros.len()).try_for_each(|offset| write_durably(fd, &zeros, offset))
}

fn no_space(cause: &io::Error) -> CliError {
    let hint = "free 400 MiB on the disks of the volume";
    CliError::new(format!("cannot allocate space for the benchmark: {cause}; {hint}"))
}

/// The bytes that every write takes.
fn random_buffer() -> io::Result<MmapMut> {
    let mut buffer = MmapMut::map_anon(WRITE_MAX as usize)?;
    Xorshift::new(5).fill(&mut buffer);
    Ok(buffer)
}

/// Removes the files of a benchmark that was killed from an AZ's directory.
fn remove_leftovers(az: &Path) {
    for path in std::fs::read_dir(az).into_iter().flatten().flatten().map(|entry| entry.path()) {
        let suffix = path.file_name().and_then(|name| name.to_str()).and_then(|name| name.strip_prefix("bench-"));
        let pid = suffix.and_then(|suffix| suffix.split('-').next()?.parse::<u32>().ok());
        if pid.is_some_and(|pid| !Path::new(&format!("/proc/{pid}")).exists()) {
            let _ = std::fs::remove_dir_all(&path);
        }
    }
}

fn write_durably(fd: &OwnedFd, bytes: &[u8], offset: u64) -> io::Result<()> {
    match rustix::io::pwritev2(fd, &[io::IoSlice::new(bytes)], offset, ReadWriteFlags::DSYNC) {
        Ok(n) if n == bytes.len() => Ok(()),
        Ok(_) => Err(io::ErrorKind::WriteZero.into()),
        Err(e) => Err(e.into()),
    }
}
