//! The calls that differ among Unix systems, for Apple's.

use crate::os::{Locality, Peer};
use rustix::io::Errno;
use std::io;
use std::num::NonZeroU64;
use std::os::fd::{AsFd, AsRawFd, OwnedFd};

/// `fsync` leaves the data in the disk's cache there. A file system that refuses `F_FULLFSYNC` gives an error, because
/// nothing else makes a write durable.
pub use rustix::fs::{fcntl_fullfsync as sync_all, fcntl_fullfsync as sync_data};

/// The names that `statfs` reports.
const FILE_SYSTEMS: [(&str, Locality); 9] = [
    ("apfs", Locality::Local),
    ("hfs", Locality::Local),
    ("tmpfs", Locality::Volatile),
    ("nfs", Locality::Remote),
    ("smbfs", Locality::Remote),
    ("afpfs", Locality::Remote),
    ("webdav", Locality::Remote),
    ("macfuse", Locality::Remote),
    ("osxfuse", Locality::Remote),
];

/// The identity of this boot. The machine's name will not do, because it changes with the network.
pub fn boot() -> Option<String> {
    let mut text = [0u8; 64];
    let mut len = text.len();
    let name = c"kern.bootsessionuuid";
    // SAFETY: the kernel writes at most `len` bytes to `text`, and reads nothing but the name.
    let status =
        unsafe { libc::sysctlbyname(name.as_ptr(), text.as_mut_ptr().cast(), &raw mut len, std::ptr::null_mut(), 0) };
    if status != 0 {
        return None;
    }
    Some(std::ffi::CStr::from_bytes_until_nul(&text).ok()?.to_str().ok()?.into())
}

/// No call drops a range. `F_NOCACHE` keeps this open file's data out of the cache from now on.
pub fn drop_cache(file: impl AsFd, _offset: u64, _len: Option<NonZeroU64>) -> rustix::io::Result<()> {
    rustix::fs::fcntl_nocache(file, true)
}

/// The range must consist of whole blocks of the file system.
pub fn punch(file: impl AsFd, offset: u64, len: u64) -> rustix::io::Result<bool> {
    let hole = libc::fpunchhole_t { fp_flags: 0, reserved: 0, fp_offset: offset as _, fp_length: len as _ };
    let call = || {
        // SAFETY: the kernel reads one `fpunchhole_t`, which lives until the call returns.
        match unsafe { libc::fcntl(file.as_fd().as_raw_fd(), libc::F_PUNCHHOLE, &raw const hole) } {
            -1 => Err(Errno::from_io_error(&io::Error::last_os_error()).unwrap_or(Errno::IO)),
            _ => Ok(()),
        }
    };
    match rustix::io::retry_on_intr(call) {
        Err(Errno::NOTSUP | Errno::OPNOTSUPP | Errno::NOTTY) => Ok(false),
        other => other.map(|()| true),
    }
}

pub fn name(at: impl AsFd) -> rustix::io::Result<&'static str> {
    let reported = rustix::fs::fstatfs(at)?.f_fstypename;
    let reported = reported.iter().map(|c| *c as u8).take_while(|c| *c != 0);
    let mut names = FILE_SYSTEMS.iter().map(|(name, _)| *name);
    Ok(names.find(|name| name.bytes().eq(reported.clone())).unwrap_or("other"))
}

pub fn locality(kind: &str) -> Locality {
    FILE_SYSTEMS.iter().find(|(name, _)| *name == kind).map_or(Locality::Unsure, |(_, locality)| *locality)
}

pub fn peer(socket: &OwnedFd) -> io::Result<Peer> {
    let fd = socket.as_raw_fd();
    let mut peer = Peer { pid: 0, uid: !0 };
    let mut group = 0;
    let mut len = size_of::<libc::pid_t>() as libc::socklen_t;
    // SAFETY: the kernel writes one user, one group, and at most `len` bytes of a process's number.
    let has_failed = unsafe {
        libc::getpeereid(fd, &raw mut peer.uid, &raw mut group) != 0
            || libc::getsockopt(fd, libc::SOL_LOCAL, libc::LOCAL_PEERPID, (&raw mut peer.pid).cast(), &raw mut len) != 0
    };
    if has_failed { Err(io::Error::last_os_error()) } else { Ok(peer) }
}
