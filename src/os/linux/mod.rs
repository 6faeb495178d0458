//! The implementation for Linux. Its comments define the interface.

mod block_devices;
pub(crate) mod file;
pub(crate) mod file_system;
pub(crate) mod latch;
pub(crate) mod lock;
pub(crate) mod memory;
pub(crate) mod process;
pub(crate) mod shared_memory;
pub(crate) mod socket;
#[cfg(feature = "io-uring")]
pub(crate) mod uring;
pub(crate) mod wake;
pub(crate) mod watch;

use rustix::io::Errno;

/// Whether an error may mean that the kernel lacks a call or one of its flags. gVisor and qemu-user implement only a part of
/// Linux, a seccomp filter forbids what it does not know, and file systems differ. So each call beyond POSIX has a fallback.
fn is_lacking(e: Errno) -> bool {
    matches!(e, Errno::NOSYS | Errno::OPNOTSUPP | Errno::INVAL | Errno::PERM)
}
