//! The floor's log: bare writes to six files, which count once four files have them. `benches/peers` includes this file.
//!
//! It writes as a volume writes its segments: whole blocks, each write durable by `RWF_DSYNC`, into space that was zeroed
//! before the clock started, one write per file at a time. A file that is behind takes everything up to the tail with its
//! next write. Nothing is encoded, checksummed, copied or indexed.

use memmap2::MmapMut;
use rustix::io::Errno;
use std::collections::VecDeque;
use std::io;
use std::os::fd::OwnedFd;
use std::time::Duration;

/// The most bytes of one write, as in the volume.
pub const WRITE_MAX: u64 = 1 << 20;
/// Writes begin within this many bytes of a file. After that they begin at its start again, so they never need new space.
pub const SPACE: u64 = 64 << 20;
/// A write that takes longer ends the benchmark.
pub const WRITE_TIMEOUT: Duration = Duration::from_secs(30);
/// Files that must have a write before it counts.
pub const QUORUM: usize = 4;

/// The files, and the bytes that every write takes.
pub struct FloorFiles {
    pub fds: Vec<OwnedFd>,
    pub bytes: MmapMut,
}

impl FloorFiles {
    /// `fill` must give random bytes, so that no disk can compress them.
    pub fn new(fds: Vec<OwnedFd>, fill: impl FnOnce(&mut [u8])) -> io::Result<FloorFiles> {
        let mut bytes = MmapMut::map_anon(WRITE_MAX as usize)?;
        fill(&mut bytes);
        Ok(FloorFiles { fds, bytes })
    }
}

/// Writes durable zeros from `start` to the end of the last possible write. The first write to allocated space also changes
/// the file system's journal, and takes twice as long.
pub fn zero(fd: &OwnedFd, start: u64) -> io::Result<()> {
    let zeros = MmapMut::map_anon(WRITE_MAX as usize)?;
    for offset in (start..SPACE + WRITE_MAX).step_by(zeros.len()) {
        if rustix::io::pwrite(fd, &zeros, offset)? < zeros.len() {
            return Err(io::ErrorKind::WriteZero.into());
        }
    }
    Ok(rustix::fs::fsync(fd)?)
}

/// A way to write [`FloorFiles`] durably.
pub trait Backend: Send + Sync {
    /// Queues a write to the file with this index. It begins with the next `wait` at the latest.
    fn queue(&mut self, file: usize, offset: u64, len: usize) -> io::Result<()>;

    /// Waits for `wanted` writes. Calls `ended` for each that has ended, with its file and the bytes that it has written.
    fn wait(&mut self, wanted: usize, ended: &mut dyn FnMut(usize, Result<usize, Errno>)) -> io::Result<()>;
}

/// The error after [`WRITE_TIMEOUT`].
pub fn timed_out() -> io::Error {
    let seconds = WRITE_TIMEOUT.as_secs();
    io::Error::other(format!("no benchmark write completed within {seconds} s: check whether a disk is hung"))
}

/// The progress of one file.
#[derive(Clone, Copy, Default)]
struct Cursor {
    /// Everything below is durable.
    durable: u64,
    /// The end of the write that is under way.
    writing: Option<u64>,
}

/// Payload that was written together.
struct Group {
    /// Its end in the log.
    end: u64,
    /// The bytes of payload up to its end, from the first group on.
    payload: u64,
}

/// A log of payload in groups, each padded to whole blocks.
pub struct FloorLog {
    backend: Box<dyn Backend>,
    cursors: Vec<Cursor>,
    block: u64,
    tail: u64,
    /// The groups that are not durable yet.
    groups: VecDeque<Group>,
    /// The bytes of payload that are in a group.
    grouped: u64,
    /// The bytes of payload that four files have.
    durable: u64,
}

impl FloorLog {
    /// An empty log in the backend's files, of which there must be four or more.
    pub fn new(backend: Box<dyn Backend>, files: usize, block: u64) -> FloorLog {
        let cursors = vec![Cursor::default(); files];
        FloorLog { backend, cursors, block, tail: 0, groups: VecDeque::new(), grouped: 0, durable: 0 }
    }

    /// The bytes of the log, with its padding.
    pub fn tail(&self) -> u64 {
        self.tail
    }

    /// The bytes of the log that one file has.
    #[cfg_attr(not(test), allow(dead_code, reason = "`benches/peers` needs it"))]
    pub fn written(&self, file: usize) -> u64 {
        self.cursors[file].durable
    }

    /// Once four files can take a write, puts all payload that is in no group yet into one. Then waits for some write to
    /// end. `submitted` is the number of bytes of payload so far. Returns how many of them are durable.
    pub fn advance(&mut self, submitted: u64) -> io::Result<u64> {
        if submitted > self.grouped && self.cursors.len() - self.writing() >= QUORUM {
            self.tail += (submitted - self.grouped).next_multiple_of(self.block);
            self.groups.push_back(Group { end: self.tail, payload: submitted });
            self.grouped = submitted;
        }
        self.write()?;
        self.wait()?;
        let is_durable = |group: &mut Group| self.cursors.iter().filter(|c| c.durable >= group.end).count() >= QUORUM;
        while let Some(group) = self.groups.pop_front_if(is_durable) {
            self.durable = group.payload;
        }
        Ok(self.durable)
    }

    /// Waits for all writes that are under way.
    pub fn drain(&mut self) -> io::Result<()> {
        while self.writing() > 0 {
            self.wait()?;
        }
        Ok(())
    }

    /// Waits for all writes, and empties the log.
    pub fn clear(&mut self) -> io::Result<()> {
        self.drain()?;
        self.cursors.fill(Cursor::default());
        self.groups.clear();
        self.tail = 0;
        self.grouped = 0;
        self.durable = 0;
        Ok(())
    }

    fn writing(&self) -> usize {
        self.cursors.iter().filter(|cursor| cursor.writing.is_some()).count()
    }

    /// Queues a write to every idle file that is behind.
    fn write(&mut self) -> io::Result<()> {
        for (file, cursor) in self.cursors.iter_mut().enumerate() {
            if cursor.writing.is_none() && cursor.durable < self.tail {
                let len = WRITE_MAX.min(self.tail - cursor.durable);
                self.backend.queue(file, cursor.durable % SPACE, len as usize)?;
                cursor.writing = Some(cursor.durable + len);
            }
        }
        Ok(())
    }

    /// Waits for as many writes as are missing until four files have everything, and for at least one.
    fn wait(&mut self) -> io::Result<()> {
        let writing = self.writing();
        if writing == 0 {
            return Ok(());
        }
        let complete = self.cursors.iter().filter(|cursor| cursor.durable == self.tail).count();
        let wanted = QUORUM.saturating_sub(complete).clamp(1, writing);
        let mut failure: Option<io::Error> = None;
        self.backend.wait(wanted, &mut |file, written| {
            let cursor = &mut self.cursors[file];
            let end = cursor.writing.take().unwrap_or(cursor.durable);
            match written {
                Ok(len) if cursor.durable + len as u64 == end => cursor.durable = end,
                Ok(_) => failure = Some(io::ErrorKind::WriteZero.into()),
                // The thread that submitted it ended before the kernel's worker began. The next write has the same bytes.
                Err(Errno::CANCELED | Errno::INTR) => (),
                Err(e) => failure = Some(e.into()),
            }
        })?;
        let consequence = "the measurement would be wrong, so it ends here";
        failure
            .map_or(Ok(()), |e| Err(io::Error::other(format!("a write of the benchmark failed: {e}; {consequence}"))))
    }
}

impl Drop for FloorLog {
    fn drop(&mut self) {
        // After a failure the backend keeps the files and the bytes for the writes that are left.
        let _ = self.drain();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::mpsc::{Receiver, Sender, channel};

    type Write = (usize, u64, usize);

    /// Ends only the writes that are waited for, the oldest first, and reports each.
    struct Slow {
        queued: VecDeque<Write>,
        results: std::vec::IntoIter<Result<usize, Errno>>,
        done: Sender<Write>,
    }

    impl Backend for Slow {
        fn queue(&mut self, file: usize, offset: u64, len: usize) -> io::Result<()> {
            self.queued.push_back((file, offset, len));
            Ok(())
        }

        fn wait(&mut self, wanted: usize, ended: &mut dyn FnMut(usize, Result<usize, Errno>)) -> io::Result<()> {
            for write @ (file, _, len) in self.queued.drain(..wanted) {
                self.done.send(write).map_err(io::Error::other)?;
                ended(file, self.results.next().unwrap_or(Ok(len)));
            }
            Ok(())
        }
    }

    /// The first writes end with `results`.
    fn log(results: Vec<Result<usize, Errno>>) -> (FloorLog, Receiver<Write>) {
        let (done, writes) = channel();
        let backend = Slow { queued: VecDeque::new(), results: results.into_iter(), done };
        (FloorLog::new(Box::new(backend), 6, 512), writes)
    }

    #[test]
    fn payload_is_padded_and_counts_once_four_files_have_it() -> io::Result<()> {
        let (mut log, writes) = log(Vec::new());
        assert_eq!(log.advance(100)?, 100);
        assert_eq!(Vec::from_iter(writes.try_iter()), [0, 1, 2, 3].map(|file| (file, 0, 512)));
        // Two of the four writes that end next are the late ones of the first group.
        assert_eq!(log.advance(700)?, 100);
        assert_eq!(log.advance(700)?, 700);
        assert_eq!((log.tail(), log.written(0), log.written(5)), (1536, 1536, 512));
        Ok(())
    }

    #[test]
    fn writes_stay_within_the_zeroed_space() -> io::Result<()> {
        let (mut log, writes) = log(Vec::new());
        while log.advance(3 * SPACE)? == 0 {}
        assert!(writes.try_iter().all(|(_, offset, len)| offset < SPACE && len as u64 <= WRITE_MAX));
        Ok(())
    }

    #[test]
    fn a_cancelled_write_does_not_count_and_a_short_or_failed_one_ends_the_benchmark() {
        for (result, durable) in [(Err(Errno::CANCELED), Some(0)), (Ok(511), None), (Err(Errno::IO), None)] {
            let (mut log, _writes) = log(vec![result]);
            assert_eq!(log.advance(100).ok(), durable, "{result:?}");
        }
    }
}
