//! Facts about other processes. POSIX reports only whether one exists.

use crate::os::posix::system;
use rustix::process::{Pid, getpgid};
use std::fs::Metadata;

/// Where the system has no identity for a boot, the machine's name stands in for it. No lock outlasts a restart, so only
/// another machine has to be told apart.
pub fn boot() -> String {
    let name = || rustix::system::uname().nodename().to_string_lossy().into_owned();
    system::boot().unwrap_or_else(name).replace(char::is_whitespace, "")
}

pub fn namespace() -> String {
    "0".into()
}

/// The files without a name that this process has open: a path that opens each, and an empty path for the name that it had.
#[cfg(feature = "sqlite")]
pub fn unnamed_files() -> Vec<(std::path::PathBuf, std::path::PathBuf)> {
    use std::os::unix::fs::MetadataExt;
    let descriptors = std::fs::read_dir("/dev/fd").into_iter().flatten().flatten().map(|entry| entry.path());
    let files = descriptors.filter(|path| path.metadata().is_ok_and(|file| file.is_file() && file.nlink() == 0));
    files.map(|path| (path, std::path::PathBuf::new())).collect()
}

pub fn has_open(pid: u32, _name: &str, _: &Metadata) -> Option<bool> {
    (!exists(pid)).then_some(false)
}

/// A process that has ended may count until its parent has waited for it.
pub(super) fn exists(pid: u32) -> bool {
    let pid = i32::try_from(pid).ok().and_then(Pid::from_raw);
    pid.is_some() && getpgid(pid) != Err(rustix::io::Errno::SRCH)
}

pub fn holder_of(_name: &str, _: &Metadata) -> Option<u32> {
    None
}

pub fn is_exiting(_pid: u32) -> bool {
    false
}

/// A process that is stopped is noticed later, by its silence.
pub fn is_stopped(_pid: u32) -> bool {
    false
}

pub(crate) fn boot_time() -> std::time::Duration {
    rustix::time::clock_gettime(rustix::time::ClockId::Monotonic).try_into().unwrap_or_default()
}
