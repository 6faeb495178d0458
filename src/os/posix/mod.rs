//! The implementation in POSIX, with `flock`. Its comments say only how it differs from that for Linux.
//!
//! The few calls that differ among Unix systems are in `system`. All other code is the same on a Mac and under Linux,
//! where it is tested.

pub(crate) mod file;
pub(crate) mod file_system;
#[cfg(any(test, quorate_posix, not(target_os = "linux")))]
pub(crate) mod latch;
pub(crate) mod lock;
#[cfg(any(test, quorate_posix, not(target_os = "linux")))]
pub(crate) mod memory;
#[cfg(any(test, quorate_posix, not(target_os = "linux")))]
pub(crate) mod process;
#[cfg(any(test, quorate_posix, not(target_os = "linux")))]
pub(crate) mod shared_memory;
#[cfg(any(test, quorate_posix, not(target_os = "linux")))]
pub(crate) mod socket;
pub(crate) mod uring;
#[cfg(any(test, quorate_posix, not(target_os = "linux")))]
pub(crate) mod wake;
#[cfg(any(test, quorate_posix, not(target_os = "linux")))]
pub(crate) mod watch;

#[cfg_attr(target_vendor = "apple", path = "system_apple.rs")]
mod system;

use std::io;

/// The error for something that only Linux has.
fn lacks(thing: &str, remedy: &str) -> io::Error {
    io::Error::new(io::ErrorKind::Unsupported, format!("only Linux has {thing}: {remedy}"))
}

/// A name that no other process uses, of 24 characters.
fn unique_name() -> io::Result<String> {
    let random = getrandom::u64().map_err(|e| io::Error::other(e.to_string()))?;
    Ok(format!("quorate-{random:016x}"))
}
