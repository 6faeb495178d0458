//! The calls that differ among Unix systems, for all but Apple's.

use rustix::fs::Advice;
use std::num::NonZeroU64;
use std::os::fd::AsFd;

pub use rustix::fs::{fdatasync as sync_data, fsync as sync_all};

/// POSIX has no calls for these. Under Linux its own stand in for those of a Mac.
#[cfg(target_os = "linux")]
#[cfg_attr(not(any(test, quorate_posix)), allow(unused_imports, reason = "Linux does not fall back to `socket`"))]
pub use crate::os::linux::{
    file::punch,
    file_system::{locality, name},
    socket::peer,
};
#[cfg(not(target_os = "linux"))]
pub use unknown::{locality, name, peer, punch};

/// Under Linux its own identity stands in for that of a Mac.
pub fn boot() -> Option<String> {
    std::fs::read_to_string("/proc/sys/kernel/random/boot_id").ok()
}

pub fn drop_cache(file: impl AsFd, offset: u64, len: Option<NonZeroU64>) -> rustix::io::Result<()> {
    rustix::fs::fadvise(file, offset, len, Advice::DontNeed)
}

#[cfg_attr(target_os = "linux", allow(dead_code))]
mod unknown {
    use crate::os::posix::lacks;
    use crate::os::{Locality, Peer};
    use std::io;
    use std::os::fd::{AsFd, OwnedFd};

    pub fn punch(_: impl AsFd, _offset: u64, _len: u64) -> rustix::io::Result<bool> {
        Ok(false)
    }

    pub fn name(_: impl AsFd) -> rustix::io::Result<&'static str> {
        Ok("other")
    }

    pub fn locality(_: &str) -> Locality {
        Locality::Unsure
    }

    pub fn peer(_: &OwnedFd) -> io::Result<Peer> {
        Err(lacks("this call to identify a socket's user", "make the request in the process that writes the volume"))
    }
}
