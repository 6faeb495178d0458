//! Temporary directories for `demo`, `bench` and `torture`, and their removal.

use crate::cli_error::{CliError, at_path};
use crate::context::warn;
use crate::input::volume_path::VolumePath;
use crate::interrupt::Cleanup;
use quorate::Placement;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

const REMOVAL_ATTEMPTS_MAX: u32 = 100;

/// Removes a directory, if it is there. A running volume may create files in it meanwhile.
pub fn remove_tree(path: &Path) -> Result<(), CliError> {
    let mut attempts = 1;
    loop {
        match std::fs::remove_dir_all(path) {
            Err(e) if e.kind() == ErrorKind::NotFound => return Ok(()),
            Err(e) if e.kind() == ErrorKind::DirectoryNotEmpty && attempts < REMOVAL_ATTEMPTS_MAX => attempts += 1,
            removed => return removed.map_err(at_path(path)),
        }
    }
}

/// A directory that is removed when this is dropped, or after Ctrl-C.
pub struct ScratchDir {
    path: PathBuf,
    _on_signal: Cleanup,
}

impl ScratchDir {
    /// Makes a directory in `parent` that no other running process uses. `command` is part of its name.
    pub fn create(parent: &Path, command: &str) -> Result<ScratchDir, CliError> {
        let path = parent.join(format!("quorate-{command}-{}", std::process::id()));
        std::fs::create_dir(&path).map_err(at_path(parent))?;
        let own = path.clone();
        let _on_signal = Cleanup::new(move || remove_tree(&own).unwrap_or_else(|e| warn(e.message)));
        Ok(ScratchDir { path, _on_signal })
    }

    pub fn path(&self) -> &Path {
        &self.path
    }
}

impl Drop for ScratchDir {
    fn drop(&mut self) {
        let _ = std::fs::remove_dir_all(&self.path);
    }
}

/// The directories of a temporary volume.
pub struct ScratchVolume {
    dirs: Vec<ScratchDir>,
    /// The argument for creating the volume.
    pub path: VolumePath,
}

impl ScratchVolume {
    /// Makes one directory in each of those that `parents` names.
    pub fn create(parents: &VolumePath, command: &str) -> Result<ScratchVolume, CliError> {
        let parents = parents.0.paths().iter();
        let dirs = parents.map(|parent| ScratchDir::create(parent, command)).collect::<Result<Vec<_>, CliError>>()?;
        let path = VolumePath(Placement::new(dirs.iter().map(ScratchDir::path)));
        Ok(ScratchVolume { dirs, path })
    }

    pub fn dirs(&self) -> impl Iterator<Item = &Path> {
        self.dirs.iter().map(ScratchDir::path)
    }
}
