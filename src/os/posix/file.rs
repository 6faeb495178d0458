//! Calls on files and directories. Writes go through the page cache, and a durable one is followed by a flush.

use crate::os::WriteMode;
use crate::os::posix::{lacks, system, unique_name};
use rustix::fs::{Dir, Gid, Mode, OFlags, Uid};
use rustix::io::{Result, retry_on_intr};
use std::ffi::CStr;
use std::fs::File;
use std::io::{self, IoSlice};
use std::num::NonZeroU64;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

pub const TO_INSPECT: OFlags = OFlags::RDONLY;
pub const DIRECT: OFlags = OFlags::empty();
/// A range that is wrongly taken for a hole is not read, and fragments need the exact bounds of holes. Neither is known
/// to be safe outside of Linux, so a file counts as data up to its end.
pub const FINDS_HOLES: bool = false;

pub fn open_in(directory: impl AsFd, name: &str, flags: OFlags) -> Result<OwnedFd> {
    rustix::fs::openat(directory, name, flags, Mode::empty())
}

/// The file has a name for a moment. It is like that of a lock file, so that a crash leaves nothing foreign in an AZ.
pub fn unnamed_in(directory: &Path) -> io::Result<File> {
    let path = directory.join(format!("lock-{}", unique_name()?));
    let file = File::options().read(true).write(true).create_new(true).mode(0o600).open(&path)?;
    std::fs::remove_file(path)?;
    Ok(file)
}

pub fn list(directory: OwnedFd, mut f: impl FnMut(&CStr)) -> Result<()> {
    Dir::new(directory)?.try_for_each(|entry| entry.map(|entry| f(entry.file_name())))
}

pub fn write(file: impl AsFd, slices: &[IoSlice<'_>], offset: u64, mode: WriteMode) -> Result<usize> {
    let Some(bytes) = slices.iter().find(|slice| !slice.is_empty()) else { return Ok(0) };
    let written = rustix::io::pwrite(&file, bytes, offset)?;
    if mode == WriteMode::Durable {
        sync_data(&file)?;
    }
    Ok(written)
}

pub fn sync_data(file: impl AsFd) -> Result<()> {
    retry_on_intr(|| system::sync_data(&file))
}

pub fn sync_all(file: impl AsFd) -> Result<()> {
    retry_on_intr(|| system::sync_all(&file))
}

/// `sync` may return before the disk has anything.
pub fn sync_name(_: impl AsFd) -> io::Result<()> {
    Err(lacks("a way to sync an entry in an unreadable directory", "make the parent directory readable"))
}

pub fn drop_cache(file: impl AsFd, offset: u64, len: Option<NonZeroU64>) -> Result<()> {
    system::drop_cache(file, offset, len)
}

/// A write is in the cache when its call returns, so none outlives its process.
pub fn drain(_: impl AsFd) -> Result<()> {
    Ok(())
}

/// Nothing is allocated ahead. A Mac has no `posix_fallocate`, and `ftruncate` could cut off a write beside it.
pub fn allocate(_: impl AsFd, _offset: u64, _len: u64) -> Result<()> {
    Ok(())
}

/// The system punches only whole blocks within the file. The rest of the range is overwritten.
pub fn punch(file: impl AsFd, offset: u64, len: u64) -> Result<bool> {
    let end = offset.saturating_add(len).min(length(&file)?);
    let block = rustix::fs::fstatvfs(&file)?.f_frsize.max(1);
    let from = offset.next_multiple_of(block).min(end);
    let to = (end / block * block).max(from);
    if from < to && !system::punch(&file, from, to - from)? {
        return Ok(false);
    }
    for mut edge in [offset..from, to..end] {
        while !edge.is_empty() {
            let zeros = vec![0; (edge.end - edge.start) as usize];
            edge.start += retry_on_intr(|| rustix::io::pwrite(&file, &zeros, edge.start))? as u64;
        }
    }
    Ok(true)
}

pub fn next_data(file: impl AsFd, at: u64) -> Result<Option<u64>> {
    Ok((at < length(file)?).then_some(at))
}

pub fn next_hole(file: impl AsFd, at: u64) -> Result<Option<u64>> {
    Ok(Some(length(file)?).filter(|end| at < *end))
}

fn length(file: impl AsFd) -> Result<u64> {
    Ok(rustix::fs::fstat(file)?.st_size as u64)
}

pub fn reflink(_target: &File, _source: &File) -> Result<bool> {
    Ok(false)
}

pub fn exchange(_: &Path, _: &Path) -> Result<bool> {
    Ok(false)
}

pub fn rename_to_new(_directory: impl AsFd, _from: &Path, _to: &Path) -> Result<bool> {
    Ok(false)
}

/// A link cannot be opened, so it keeps its owner. That does not keep anybody from following or removing it.
pub fn open_link(_: &Path) -> Result<Option<OwnedFd>> {
    Ok(None)
}

pub fn set_owner(file: impl AsFd, owner: Uid, group: Gid) -> Result<()> {
    rustix::fs::fchown(file, Some(owner), Some(group))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::{FileExt, MetadataExt};

    #[test]
    fn a_punch_at_any_offset_leaves_zeros_and_the_length() {
        let temp = tempfile::tempdir_in(env!("CARGO_MANIFEST_DIR")).unwrap();
        let file = unnamed_in(temp.path()).unwrap();
        assert_eq!(std::fs::read_dir(temp.path()).unwrap().count(), 0);
        let mut expected = vec![7; 1 << 20];
        file.write_all_at(&expected, 0).unwrap();
        for (at, len) in [(10, 20), (4000, 200), (9000, 600_000), (1_000_000, 1 << 20), (2 << 20, 4096)] {
            assert!(punch(&file, at as u64, len as u64).unwrap());
            expected.iter_mut().skip(at).take(len).for_each(|byte| *byte = 0);
        }
        let mut found = vec![1; expected.len()];
        file.read_exact_at(&mut found, 0).unwrap();
        let metadata = file.metadata().unwrap();
        assert!(found == expected && metadata.len() == 1 << 20 && metadata.blocks() * 512 < 1 << 19);
    }

    #[test]
    fn a_name_that_cannot_be_made_durable_is_refused() {
        let e = sync_name(File::open(".").unwrap()).unwrap_err();
        assert_eq!(e.kind(), io::ErrorKind::Unsupported);
        assert!(e.to_string().ends_with("make the parent directory readable"), "{e}");
    }
}
