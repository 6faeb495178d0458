//! A temporary file of blocks, for data that no record depends on. It has no name, and is never flushed.
//!
//! The file has copies on two disks, so that it survives the same faults as the volume. Its calls go through
//! the threads of those disks.

use crate::engine::disk::disk_threads::{clean_up, no_answer, on_disk, on_disks};
use crate::engine::disk::short_timeout::AnswerDeadline;
use crate::os;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

/// The timeout of a call on one of the two copies of a scratch file. After it, writes fail, and reads switch to the
/// other copy.
const CALL_TIMEOUT: Duration = Duration::from_secs(2);
/// The free disk space that a scratch file leaves to the volume.
const FREE_SPACE_MIN: u64 = 64 << 20;

pub(crate) struct ScratchFile {
    /// The two copies, each with its directory. Empty only while this is dropped.
    copies: Vec<(PathBuf, Arc<File>)>,
    /// Which of the scratch file's two copies answered the last read.
    preferred: usize,
}

impl ScratchFile {
    /// Creates a scratch file with a copy in each of the first two directories that can take one.
    pub fn new(directories: &[PathBuf]) -> io::Result<ScratchFile> {
        let create = |directory: &PathBuf| {
            let own = directory.clone();
            os::standard_streams::reserve();
            let file = on_disk(directory, CALL_TIMEOUT, move || os::file::unnamed_in(&own)).ok()?;
            Some((directory.clone(), Arc::new(file)))
        };
        let file = ScratchFile { copies: directories.iter().filter_map(create).take(2).collect(), preferred: 0 };
        if file.copies.len() == 2 { Ok(file) } else { Err(io::Error::other("fewer than two disks can take a file")) }
    }

    /// Writes to both copies of the scratch file. After an error the earlier writes can still be read.
    pub fn write(&self, offset: u64, bytes: Vec<u8>) -> io::Result<()> {
        let (directories, files): (Vec<_>, Vec<_>) =
            self.copies.iter().map(|(directory, file)| (Some(directory), file.clone())).unzip();
        let write = move |i: usize| {
            let disk = rustix::fs::fstatvfs(&files[i])?;
            if disk.f_bavail.saturating_mul(disk.f_frsize) < FREE_SPACE_MIN {
                return Err(io::ErrorKind::StorageFull.into());
            }
            files[i].write_all_at(&bytes, offset)
        };
        let answers = on_disks(&directories, AnswerDeadline::within(CALL_TIMEOUT), write, |_| true);
        answers.into_iter().try_for_each(|answer| answer.ok_or_else(no_answer)?)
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
            let (directory, file) = &self.copies[copy];
            let file = file.clone();
            let mut bytes = on_disk(directory, timeout, move || {
                let mut bytes = vec![0; len];
                file.read_exact_at(&mut bytes, offset)?;
                Ok(bytes)
            })?;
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

    /// Runs a call on one of the scratch file's two copies.
    #[cfg(test)]
    pub fn tamper(&self, copy: usize, call: impl FnOnce(&File) -> io::Result<()>) {
        call(&self.copies[copy].1).unwrap();
    }
}

impl Drop for ScratchFile {
    fn drop(&mut self) {
        clean_up(self.copies.drain(..).map(|(directory, file)| (directory, move || drop(file))), Duration::ZERO);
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
        let [there, missing] = [dir.path().into(), dir.path().join("missing")];
        let mut file = ScratchFile::new(&[there.clone(), missing.clone(), there.clone()]).unwrap();
        file.write(0, vec![7; 10]).unwrap();
        assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 0);
        file.tamper(0, |file| file.write_all_at(&[0], 3));
        assert_eq!(file.read(0, 10, CALL_TIMEOUT, is_sevens).unwrap(), [7; 10]);
        file.tamper(1, |file| file.set_len(0));
        assert_eq!(file.read(0, 10, CALL_TIMEOUT, is_sevens).unwrap_err().kind(), io::ErrorKind::UnexpectedEof);
        assert!(ScratchFile::new(&[there, missing]).is_err());
    }

    #[test]
    #[ignore = "slow: .ci/tests runs it"]
    fn a_hung_copy_fails_writes_and_no_read() {
        let dirs = [(); 2].map(|()| tempfile::tempdir_in(env!("CARGO_MANIFEST_DIR")).unwrap());
        let mut file = ScratchFile::new(&dirs.each_ref().map(|dir| dir.path().into())).unwrap();
        file.write(0, vec![7; 10]).unwrap();
        let (_release, released) = crossbeam_channel::bounded::<()>(0);
        on_disk(dirs[0].path(), crate::engine::disk::ANSWER_MAX, move || Ok(released.recv())).unwrap_err();
        assert_eq!(file.write(10, vec![8]).unwrap_err().kind(), io::ErrorKind::TimedOut);
        assert_eq!(file.read(0, 10, 30 * CALL_TIMEOUT, is_sevens).unwrap(), [7; 10]);
    }
}
