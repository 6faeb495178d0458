//! Calls on files and directories: direct I/O, durable writes, space and holes, and renames.

use crate::os::WriteMode;
use crate::os::linux::is_lacking;
use crate::os::posix;
use rustix::fs::{Advice, AtFlags, CWD, FallocateFlags, Gid, Mode, OFlags, RawDir, RenameFlags, SeekFrom, Uid};
use rustix::io::{Errno, ReadWriteFlags, Result, retry_on_intr};
use rustix::ioctl::{Opcode, Updater, ioctl, opcode};
use std::ffi::CStr;
use std::fs::File;
use std::io::{self, IoSlice};
use std::num::NonZeroU64;
use std::os::fd::{AsFd, OwnedFd};
use std::path::Path;

/// Opens a file only to ask about it, with the least permission that the system needs for that.
pub const TO_INSPECT: OFlags = OFlags::PATH;
/// Makes reads and writes bypass the page cache.
pub const DIRECT: OFlags = OFlags::DIRECT;
/// Whether [`next_data`] and [`next_hole`] find holes, if the file system has them.
pub const FINDS_HOLES: bool = true;

/// Falls back if the kernel lacks a call or one of its flags. An error with another cause recurs in the fallback.
fn or_else<T>(tried: Result<T>, fall_back: impl FnOnce() -> Result<T>) -> Result<T> {
    if tried.as_ref().is_err_and(|e| is_lacking(*e)) { fall_back() } else { tried }
}

/// Opens a file that exists. Reads do not change its inode, which the next write would have to flush. The file lacks the flag
/// [`DIRECT`] if its file system has no direct I/O.
pub fn open_in(directory: impl AsFd, name: &str, flags: OFlags) -> Result<OwnedFd> {
    let open = |flags| rustix::fs::openat(&directory, name, flags, Mode::empty());
    // Only a file's owner may use the first flag.
    or_else(open(flags | OFlags::NOATIME), || or_else(open(flags), || open(flags - DIRECT)))
}

/// Makes a file without a name, which ends with its last descriptor.
pub fn unnamed_in(directory: &Path) -> io::Result<File> {
    let flags = OFlags::TMPFILE | OFlags::RDWR | OFlags::EXCL | OFlags::CLOEXEC;
    match rustix::fs::open(directory, flags, Mode::RUSR | Mode::WUSR) {
        Err(e) if is_lacking(e) || e == Errno::ISDIR => posix::file::unnamed_in(directory),
        opened => Ok(opened?.into()),
    }
}

/// Passes each name in a directory to `f`.
pub fn list(directory: OwnedFd, mut f: impl FnMut(&CStr)) -> Result<()> {
    let mut buffer = Vec::with_capacity(8192);
    let mut entries = RawDir::new(directory, buffer.spare_capacity_mut());
    while let Some(entry) = entries.next() {
        f(entry?.file_name());
    }
    Ok(())
}

/// Writes some of the bytes, and returns their number.
pub fn write(file: impl AsFd, slices: &[IoSlice<'_>], offset: u64, mode: WriteMode) -> Result<usize> {
    let flags = if mode == WriteMode::Durable { ReadWriteFlags::DSYNC } else { ReadWriteFlags::empty() };
    or_else(rustix::io::pwritev2(&file, slices, offset, flags), || {
        let written = rustix::io::pwritev(&file, slices, offset)?;
        if mode == WriteMode::Durable {
            sync_data(&file)?;
        }
        Ok(written)
    })
}

/// Makes a file's data durable, and the metadata that a read needs.
pub fn sync_data(file: impl AsFd) -> Result<()> {
    rustix::fs::fdatasync(file)
}

/// Makes a file or a directory durable, with all of its metadata.
pub fn sync_all(file: impl AsFd) -> Result<()> {
    rustix::fs::fsync(file)
}

/// Makes the name of a directory durable, although the directory above it may not be read.
pub fn sync_name(directory: impl AsFd) -> io::Result<()> {
    Ok(rustix::fs::syncfs(directory)?)
}

/// Makes the next read of a range come from the disk. Without a length the range reaches to the file's end.
pub fn drop_cache(file: impl AsFd, offset: u64, len: Option<NonZeroU64>) -> Result<()> {
    or_else(rustix::fs::fadvise(file, offset, len, Advice::DontNeed), || Ok(()))
}

/// Waits until no write of a process that has ended can still land in the file. It changes neither bytes nor length, so it
/// is harmless however late it runs.
pub fn drain(file: impl AsFd) -> Result<()> {
    // Only ext4 and xfs get asynchronous writes, and their `fallocate` first waits for direct I/O in flight. Allocating a
    // byte that has data takes no space.
    let at = next_data(&file, 0)?.unwrap_or(0);
    match fallocate(&file, FallocateFlags::KEEP_SIZE, at, 1) {
        // The wait comes before the search for space.
        Ok(_) | Err(Errno::NOSPC | Errno::DQUOT) => Ok(()),
        Err(e) => Err(e),
    }
}

/// Allocates a range. A file system that cannot do that allocates when it writes, and may find the disk full then. The file
/// is not extended by `ftruncate` there, because a late call would cut off what a successor has written.
pub fn allocate(file: impl AsFd, offset: u64, len: u64) -> Result<()> {
    match fallocate(&file, FallocateFlags::empty(), offset, len) {
        // xfs wants free space for the whole range, even for the parts that the file has already.
        Err(Errno::NOSPC | Errno::DQUOT) if is_allocated_on_xfs(&file, offset, len) => Ok(()),
        allocated => or_else(allocated.map(drop), || Ok(())),
    }
}

/// Whether the file lies on xfs, and has blocks of its own for the whole range. False if that is not known.
fn is_allocated_on_xfs(file: impl AsFd, offset: u64, len: u64) -> bool {
    /// The kernel's `struct fiemap`, without its extents.
    #[repr(C)]
    #[derive(Default)]
    struct Request {
        start: u64,
        length: u64,
        flags: u32,
        found: u32,
        extents_max: u32,
        reserved: u32,
    }
    /// The kernel's `struct fiemap_extent`.
    #[repr(C)]
    #[derive(Default)]
    struct Extent {
        start: u64,
        on_disk: u64,
        length: u64,
        reserved: [u64; 2],
        flags: u32,
        more_reserved: [u32; 3],
    }
    #[repr(C)]
    struct Map(Request, Extent);
    /// `FS_IOC_FIEMAP`.
    const GET: Opcode = opcode::read_write::<Request>(b'f', 11);
    /// The flags `FIEMAP_EXTENT_LAST` and `FIEMAP_EXTENT_UNWRITTEN`. Others mark blocks that are shared, or only promised.
    const PLAIN: u32 = 0x1 | 0x800;

    if super::file_system::name(&file) != Ok("xfs") {
        return false;
    }
    let mut at = offset;
    while at < offset + len {
        let mut map = Map(
            Request { start: at, length: offset + len - at, extents_max: 1, ..Request::default() },
            Extent::default(),
        );
        // SAFETY: the call reads the request, and writes it and as many extents behind it as `extents_max` allows.
        let asked = unsafe { ioctl(&file, Updater::<GET, Map>::new(&mut map)) };
        let Map(request, extent) = map;
        let holds_it = (extent.start..extent.start + extent.length).contains(&at);
        if asked.is_err() || request.found == 0 || !holds_it || extent.flags & !PLAIN != 0 {
            return false;
        }
        at = extent.start + extent.length;
    }
    true
}

/// Frees the space of a range, which then reads as zeros. False if the file system cannot do that.
pub fn punch(file: impl AsFd, offset: u64, len: u64) -> Result<bool> {
    or_else(fallocate(file, FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE, offset, len), || Ok(false))
}

/// False if the file system has no such call. A signal to the thread may interrupt it: then it begins again.
fn fallocate(file: impl AsFd, flags: FallocateFlags, offset: u64, len: u64) -> Result<bool> {
    match retry_on_intr(|| rustix::fs::fallocate(&file, flags, offset, len)) {
        Err(Errno::OPNOTSUPP | Errno::NOSYS) => Ok(false),
        other => other.map(|()| true),
    }
}

/// The first offset from `at` on that is not in a hole. None if there is none. It may move the descriptor's position.
pub fn next_data(file: impl AsFd, at: u64) -> Result<Option<u64>> {
    or_else(seek(&file, SeekFrom::Data(at)), || posix::file::next_data(&file, at))
}

/// The first offset from `at` on that is in a hole, or the file's end. None if the file ends at or before `at`.
pub fn next_hole(file: impl AsFd, at: u64) -> Result<Option<u64>> {
    or_else(seek(&file, SeekFrom::Hole(at)), || posix::file::next_hole(&file, at))
}

fn seek(file: impl AsFd, to: SeekFrom) -> Result<Option<u64>> {
    match rustix::fs::seek(file, to) {
        Err(Errno::NXIO) => Ok(None),
        found => found.map(Some),
    }
}

/// Makes `target` share the blocks of `source`. False if that is not possible there.
pub fn reflink(target: &File, source: &File) -> Result<bool> {
    match rustix::fs::ioctl_ficlone(target, source) {
        // File systems without reflinks refuse in many ways.
        Err(e) if is_lacking(e) || matches!(e, Errno::XDEV | Errno::NOTTY | Errno::BADF) => Ok(false),
        other => other.map(|()| true),
    }
}

/// Exchanges two names in one step. False if the file system has no such call.
pub fn exchange(one: &Path, other: &Path) -> Result<bool> {
    rename(CWD, one, other, RenameFlags::EXCHANGE)
}

/// Renames a file, and fails if the new name exists. Relative paths begin at `directory`. False if the file system has no
/// such call.
pub fn rename_to_new(directory: impl AsFd, from: &Path, to: &Path) -> Result<bool> {
    rename(directory, from, to, RenameFlags::NOREPLACE)
}

fn rename(directory: impl AsFd, from: &Path, to: &Path, flags: RenameFlags) -> Result<bool> {
    or_else(rustix::fs::renameat_with(&directory, from, &directory, to, flags).map(|()| true), || Ok(false))
}

/// Opens a symbolic link itself, for [`set_owner`]. None if something else is in its place.
pub fn open_link(path: &Path) -> Result<Option<OwnedFd>> {
    let link = rustix::fs::open(path, OFlags::PATH | OFlags::NOFOLLOW | OFlags::CLOEXEC, Mode::empty())?;
    let kind = rustix::fs::FileType::from_raw_mode(rustix::fs::fstat(&link)?.st_mode);
    Ok(kind.is_symlink().then_some(link))
}

/// Changes the owner and the group of an open file or link.
pub fn set_owner(file: impl AsFd, owner: Uid, group: Gid) -> Result<()> {
    rustix::fs::chownat(file, "", Some(owner), Some(group), AtFlags::EMPTY_PATH)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_allocation_goes_on_after_signals() {
        unsafe extern "C" {
            fn signal(number: i32, handler: extern "C" fn(i32)) -> usize;
            fn pthread_self() -> usize;
            fn pthread_kill(thread: usize, number: i32) -> i32;
        }
        extern "C" fn nothing(_: i32) {}
        let number = rustix::process::Signal::USR1.as_raw();
        // SAFETY: the handler does nothing, and no other test uses the signal.
        let own = unsafe {
            signal(number, nothing);
            pthread_self()
        };
        // Memory gives up an allocation when a signal comes.
        let file = rustix::fs::memfd_create("quorate-test", rustix::fs::MemfdFlags::CLOEXEC).unwrap();
        std::thread::scope(|scope| {
            scope.spawn(|| {
                for _ in 0..300 {
                    // SAFETY: the thread lives until this scope ends.
                    unsafe { pthread_kill(own, number) };
                    crate::waits::let_time_pass(std::time::Duration::from_micros(100));
                }
            });
            allocate(&file, 0, 32 << 20).unwrap();
        });
    }
}
