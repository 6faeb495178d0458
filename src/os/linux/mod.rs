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
