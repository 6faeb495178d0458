//! A temporary file of blocks, for data that no record depends on. It has no name, and is never flushed.
//!
//! The file has copies on two disks, so that it survives the same faults as the volume. Each copy has its own thread,
//! because a call on a hung disk does not return.

use crate::base::clock;
use crate::engine::disk::limits::start_thread;
use crate::os;
use crossbeam_channel::{Receiver, Sender, bounded};
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The timeout of a call on one of the two copies of a scratch file. After it, writes fail, and reads switch to the
/// other copy.
const CALL_TIMEOUT: Duration = Duration::from_secs(2);
/// The free disk space that a scratch file leaves to the volume.
const FREE_SPACE_MIN: u64 = 64 << 20;

/// A call on one of the two copies of a scratch file. It receives the file, or the error that prevented the file's
/// creation.
type FileCall = Box<dyn FnOnce(Result<&File, &io::Error>) + Send>;

struct FileCopy(Sender<FileCall>);

impl FileCopy {
    fn start(directory: PathBuf) -> io::Result<FileCopy> {
        let (calls, queue) = bounded::<FileCall>(1);
        start_thread("quorate-scratch", 256 << 10, Duration::ZERO, move || {
            os::standard_streams::reserve();
            let file = os::file::unnamed_in(&directory);
            for call in queue {
                call(file.as_ref());
            }
        })?;
        Ok(FileCopy(calls))
    }

    /// Queues `call` for this file's thread, and returns a channel for the result. No result arrives if the queue is
    /// still full at the deadline.
    fn begin<T: Send + 'static>(
        &self,
        deadline: Instant,
        call: impl FnOnce(&File) -> io::Result<T> + Send + 'static,
    ) -> Receiver<io::Result<T>> {
        let (answer, answered) = bounded(1);
        let call: FileCall = Box::new(move |file| {
            let result = file.map_err(|e| io::Error::new(e.kind(), e.to_string())).and_then(call);
            // Ignore a failed send, because the caller may have stopped waiting for the answer.
            drop(answer.send(result));
        });
        drop(self.0.send_deadline(call, deadline));
        answered
    }
}

fn wait<T>(answer: &Receiver<io::Result<T>>, deadline: Instant) -> io::Result<T> {
    answer.recv_deadline(deadline).unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()))
}

pub(crate) struct ScratchFile {
    copies: [FileCopy; 2],
    /// Which of the scratch file's two copies answered the last read.
    preferred: usize,
}

impl ScratchFile {
    /// Creates a scratch file with a copy in each directory. Fails only if threads cannot be started. If a copy cannot
    /// be created, the first write fails.
    pub fn new(directories: [&Path; 2]) -> io::Result<ScratchFile> {
        let [first, second] = directories.map(|directory| FileCopy::start(directory.into()));
        Ok(ScratchFile { copies: [first?, second?], preferred: 0 })
    }

    /// Writes to both copies of the scratch file. After an error the earlier writes can still be read.
    pub fn write(&self, offset: u64, bytes: Vec<u8>) -> io::Result<()> {
        let bytes = Arc::new(bytes);
        let deadline = clock::now() + CALL_TIMEOUT;
        let answers = self.copies.each_ref().map(|copy| {
            let bytes = bytes.clone();
            copy.begin(deadline, move |file| {
                let disk = rustix::fs::fstatvfs(file)?;
                if disk.f_bavail.saturating_mul(disk.f_frsize) < FREE_SPACE_MIN {
                    return Err(io::ErrorKind::StorageFull.into());
                }
                file.write_all_at(&bytes, offset)
            })
        });
        for answer in &answers {
            wait(answer, deadline)?;
        }
        Ok(())
    }

    /// Reads a range from one of the two scratch files, and from the other if that fails or `verify` rejects the bytes.
    /// Each file gets up to `timeout`.
    pub fn read(
        &mut self,
        offset: u64,
        len: usize,
        timeout: Duration,
        verify: impl Fn(&mut Vec<u8>) -> io::Result<()>,
    ) -> io::Result<Vec<u8>> {
        let read_from = |copy: usize, timeout: Duration| {
            let deadline = clock::now() + timeout.min(Duration::from_secs(86_400));
            let answer = self.copies[copy].begin(deadline, move |file| {
                let mut bytes = vec![0; len];
                file.read_exact_at(&mut bytes, offset)?;
                Ok(bytes)
            });
            let mut bytes = wait(&answer, deadline)?;
            verify(&mut bytes)?;
            Ok::<_, io::Error>((copy, bytes))
        };
        let first = self.preferred;
        let read = read_from(first, CALL_TIMEOUT)
            .or_else(|_| read_from(1 - first, timeout))
            .or_else(|_| read_from(first, timeout));
        let (copy, bytes) = read?;
        self.preferred = copy;
        Ok(bytes)
    }

    /// Runs a call on one of the scratch file's two copies, and does not wait for it.
    #[cfg(test)]
    pub fn tamper(&self, copy: usize, call: impl FnOnce(&File) -> io::Result<()> + Send + 'static) {
        self.copies[copy].begin(clock::now() + CALL_TIMEOUT, call);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_sevens(bytes: &mut Vec<u8>) -> io::Result<()> {
        if *bytes == [7; 10] { Ok(()) } else { Err(io::ErrorKind::InvalidData.into()) }
    }

    #[test]
    fn a_damaged_copy_is_read_from_the_other() {
        let dir = tempfile::tempdir_in(env!("CARGO_MANIFEST_DIR")).unwrap();
        let mut file = ScratchFile::new([dir.path(); 2]).unwrap();
        file.write(0, vec![7; 10]).unwrap();
        assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 0);
        file.tamper(0, |file| file.write_all_at(&[0], 3));
        assert_eq!(file.read(0, 10, CALL_TIMEOUT, is_sevens).unwrap(), [7; 10]);
        file.tamper(1, |file| file.set_len(0));
        assert_eq!(file.read(0, 10, CALL_TIMEOUT, is_sevens).unwrap_err().kind(), io::ErrorKind::UnexpectedEof);

        let file = ScratchFile::new([dir.path(), &dir.path().join("missing")]).unwrap();
        assert_eq!(file.write(0, vec![7]).unwrap_err().kind(), io::ErrorKind::NotFound);
    }

    #[test]
    #[ignore = "slow: .ci/tests runs it"]
    fn a_hung_copy_fails_writes_and_no_read() {
        let dir = tempfile::tempdir_in(env!("CARGO_MANIFEST_DIR")).unwrap();
        let mut file = ScratchFile::new([dir.path(); 2]).unwrap();
        file.write(0, vec![7; 10]).unwrap();
        let (_release, released) = bounded::<()>(0);
        file.tamper(0, move |_| released.recv().map_err(io::Error::other));
        assert_eq!(file.write(10, vec![8]).unwrap_err().kind(), io::ErrorKind::TimedOut);
        assert_eq!(file.read(0, 10, 30 * CALL_TIMEOUT, is_sevens).unwrap(), [7; 10]);
    }
}
