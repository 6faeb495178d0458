//! Sets a slot's directory or some of its files aside, under names that no volume uses. Nothing is deleted.

use crate::engine::disk::file::sync_dir;
use crate::engine::disk::owner;
use crate::engine::format::file_name::FileName;
use crate::os;
use rustix::fs::AtFlags;
use std::fs::{self, File};
use std::io;
use std::os::fd::AsFd;
use std::path::{Path, PathBuf};

/// Renames the directory at `place` to the first free name `slot-<s>.apart-<n>`, and returns that path. An empty
/// directory with the same owner takes its place.
pub fn set_aside(place: &Path) -> io::Result<PathBuf> {
    let name = |n: u32| place.with_extension(format!("apart-{n}"));
    for aside in (0..).map(name) {
        match owner::make_dir(&aside, place) {
            Err(e) if e.kind() == io::ErrorKind::AlreadyExists => continue,
            made => made?,
        }
        // Exchange the directories atomically if possible, so that a crash leaves no slot missing.
        let exchanged = os::file::exchange(&aside, place);
        if exchanged.is_err() {
            let _ = fs::remove_dir(&aside);
        }
        if !exchanged? {
            fs::remove_dir(&aside)?;
            fs::rename(place, &aside)?;
            owner::make_dir(place, &aside)?;
        }
        sync_dir(place.parent().unwrap_or(place))?;
        return Ok(aside);
    }
    Err(io::ErrorKind::AlreadyExists.into())
}

/// Durably renames a file of the slot's `directory` to `<name>.apart-<epoch>`. Does nothing if the file is missing, or if
/// that name is taken.
pub fn set_file_aside(directory: &File, name: FileName, epoch: u64) -> io::Result<()> {
    match move_to(directory, name.to_string().as_ref(), format!("{name}.apart-{epoch}").as_ref()) {
        Err(e) if matches!(e.kind(), io::ErrorKind::NotFound | io::ErrorKind::AlreadyExists) => Ok(()),
        moved => moved.and_then(|()| Ok(os::file::sync_all(directory)?)),
    }
}

/// Renames a file, but never over an existing one. Relative paths begin at `directory`.
pub fn move_to(directory: impl AsFd, from: &Path, to: &Path) -> io::Result<()> {
    if os::file::rename_to_new(&directory, from, to)? {
        return Ok(());
    }
    // The file system cannot make a rename fail if its target exists, so check first.
    if rustix::fs::statat(&directory, to, AtFlags::SYMLINK_NOFOLLOW).is_ok() {
        return Err(io::ErrorKind::AlreadyExists.into());
    }
    Ok(rustix::fs::renameat(&directory, from, &directory, to)?)
}
