//! The fault `disk-hangs`. While a link in the round's directory points to a disk, each call of the round's processes on that
//! disk hangs.

use super::hung_calls::{self, FileCall};
use std::ffi::{CString, OsStr};
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

/// The name of the link.
pub const LINK: &str = "hung-disk";

/// Makes this process follow the link from now on.
pub fn obey(link: &Path) -> io::Result<()> {
    let link = CString::new(link.as_os_str().as_bytes())?;
    hung_calls::install(move |call: &FileCall| {
        let mut disk = [0; 1024];
        let len = rustix::fs::readlinkat_raw(rustix::fs::CWD, link.as_c_str(), &mut disk[..]).unwrap_or(0);
        len > 0 && call.path().starts_with(OsStr::from_bytes(&disk[..len]))
    })
}

/// Fails if the kernel or a sandbox does not let calls hang.
pub fn check() -> io::Result<()> {
    std::thread::spawn(|| hung_calls::install(|_| false)).join().unwrap_or(Err(io::ErrorKind::Unsupported.into()))
}
