//! Keeps the library's files away from the descriptors of standard input, output and error.
//!
//! A daemon may close these three, and the next files that are opened get their numbers. A message to standard error would
//! then overwrite stored data, and a later `dup2` would send the volume's writes to another file.

use rustix::fs::{Mode, OFlags};
use rustix::io::FdFlags;
use std::os::fd::{AsRawFd, IntoRawFd};

/// Opens `/dev/null` in place of each of the three that is closed. Call it before opening a file that is written.
pub fn reserve() {
    // SAFETY: the call takes only numbers, and changes nothing.
    let is_closed = |number| unsafe { libc::fcntl(number, libc::F_GETFD) } < 0;
    while (0..=libc::STDERR_FILENO).any(is_closed) {
        let open = |path, access| rustix::fs::open(path, access | OFlags::CLOEXEC, Mode::empty());
        // A chroot may have no `/dev`. If neither opens, the caller's own open reports the cause.
        let Ok(filler) = open("/dev/null", OFlags::RDWR).or_else(|_| open("/", OFlags::RDONLY)) else { return };
        if filler.as_raw_fd() > libc::STDERR_FILENO {
            // Another thread has taken the number.
            return;
        }
        // Child processes inherit it like any standard stream. Without that they only find it closed, as before.
        let _ = rustix::io::fcntl_setfd(&filler, FdFlags::empty());
        let _stays_open = filler.into_raw_fd();
    }
}
