//! Sets a slot's directory aside, so that the next open fills the slot anew: it gets another name, and an empty directory
//! takes its place. Nothing is deleted.

use crate::engine::disk::file::sync_dir;
use crate::engine::disk::owner;
use crate::os;
use std::fs;
use std::io;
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
