//! Writes the floor's files through io_uring. `benches/peers` includes this file.
#![allow(unsafe_code)]

use super::log::{Backend, FloorFiles, WRITE_TIMEOUT, timed_out};
use io_uring::{IoUring, opcode, squeue, types};
use rustix::io::{Errno, ReadWriteFlags};
use std::io;
use std::os::fd::AsRawFd;
use std::sync::Arc;

pub struct FloorRing {
    ring: IoUring,
    files: Arc<FloorFiles>,
    /// The writes that were queued and have not ended.
    in_flight: usize,
}

impl FloorRing {
    pub fn new(files: Arc<FloorFiles>) -> io::Result<FloorRing> {
        Ok(FloorRing { ring: IoUring::new(32)?, files, in_flight: 0 })
    }
}

impl Backend for FloorRing {
    fn queue(&mut self, file: usize, offset: u64, len: usize) -> io::Result<()> {
        let fd = types::Fd(self.files.fds[file].as_raw_fd());
        let entry = opcode::Write::new(fd, self.files.bytes[..len].as_ptr(), len as u32)
            .offset(offset)
            .rw_flags(ReadWriteFlags::DSYNC.bits() as i32)
            .build()
            .user_data(file as u64)
            // The kernel's workers do the writes, as for a volume. RAM disks would otherwise do them one after the other in
            // the call that submits them.
            .flags(squeue::Flags::ASYNC);
        // SAFETY: the bytes and the descriptor outlive the write, because `drop` leaks both if a write has not ended.
        let pushed = unsafe { self.ring.submission().push(&entry) };
        pushed.map_err(|_| io::Error::other("the submission queue of the benchmark is full: please report this"))?;
        self.in_flight += 1;
        Ok(())
    }

    fn wait(&mut self, wanted: usize, ended: &mut dyn FnMut(usize, Result<usize, Errno>)) -> io::Result<()> {
        let timeout = types::Timespec::from(WRITE_TIMEOUT);
        match self.ring.submitter().submit_with_args(wanted, &types::SubmitArgs::new().timespec(&timeout)) {
            Err(e) if e.raw_os_error() == Some(Errno::TIME.raw_os_error()) => return Err(timed_out()),
            Err(e) if e.kind() != io::ErrorKind::Interrupted => return Err(io::Error::other(format!("io_uring: {e}"))),
            _ => (),
        }
        for completion in self.ring.completion() {
            self.in_flight -= 1;
            let result = completion.result();
            ended(
                completion.user_data() as usize,
                usize::try_from(result).map_err(|_| Errno::from_raw_os_error(-result)),
            );
        }
        Ok(())
    }
}

impl Drop for FloorRing {
    fn drop(&mut self) {
        if self.in_flight > 0 {
            // The kernel may still read the bytes.
            std::mem::forget(self.files.clone());
        }
    }
}
