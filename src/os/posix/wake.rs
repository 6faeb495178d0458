//! A pipe by which one thread wakes another one from `poll`.

use std::io::{self, PipeReader, PipeWriter};
use std::os::fd::{AsFd, BorrowedFd};

pub struct Wake(PipeReader, PipeWriter);

impl Wake {
    pub fn new() -> io::Result<Wake> {
        let (reader, writer) = io::pipe()?;
        rustix::io::ioctl_fionbio(&reader, true)?;
        rustix::io::ioctl_fionbio(&writer, true)?;
        Ok(Wake(reader, writer))
    }

    pub fn set(&self) {
        // It fails only if the pipe is full.
        let _ = rustix::io::write(&self.1, &[0]);
    }

    pub fn clear(&self) {
        while rustix::io::read(&self.0, &mut [0; 256]) == Ok(256) {}
    }

    pub fn descriptor(&self) -> BorrowedFd<'_> {
        self.0.as_fd()
    }
}
