//! The full names of databases.
//!
//! SQLite's shared cache takes two databases of one VFS for the same if their full names are equal. So the databases of
//! the first volume that a process names keep their paths as names, and those of later ones get a prefix with a number.
//! A connection with `settled=1` may read another state, and gets a prefix, too.

use crate::config::placement::Placement;
use crate::engine::slot::placement::{in_time, io_at};
use crate::error::ForkError;
use crate::error::OpenError;
use crate::sqlite::error::SqliteError;
use crate::store::error::StoreError;
use arc_swap::ArcSwapOption;
use std::ffi::{CStr, OsStr};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

const MARK: &str = "quorate:";

/// The directories of each volume that was named. A number is never given twice, so they stay until the process ends.
/// A forked child goes on with them, so they have no lock.
static VOLUMES: ArcSwapOption<Vec<Vec<PathBuf>>> = ArcSwapOption::const_empty();

/// The volume of a URI, or else of the environment: one directory, or several with commas between them. With `fork`
/// they are those of its named fork.
pub(super) fn directories(volume: Option<&CStr>, fork: Option<&CStr>) -> Result<Vec<PathBuf>, SqliteError> {
    let volume = volume.map(|volume| OsStr::from_bytes(volume.to_bytes()).to_owned());
    let volume = volume.or_else(|| std::env::var_os("QUORATE_VOLUME")).ok_or(SqliteError::NoVolume)?;
    let is_one = Path::new(&volume).is_dir();
    let paths = volume.as_bytes().split(|byte| *byte == b',' && !is_one).map(|path| Path::new(OsStr::from_bytes(path)));
    // The directory of a lost disk has no canonical path.
    let real = |path: &Path| in_time(path, |path| path.canonicalize().map_err(io_at(path)));
    let full = |path: &Path| real(path).or_else(|_| std::path::absolute(path)).unwrap_or_else(|_| path.into());
    let Some(fork) = fork.map(CStr::to_string_lossy) else { return Ok(paths.map(full).collect()) };
    let refuse = |e| SqliteError::Store(StoreError::Fork(Box::new(e)));
    let paths = Placement::new(paths.map(full)).fork(&fork).map_err(refuse)?.paths().to_vec();
    let may_exist = paths.iter().any(|az| !matches!(real(az), Err(OpenError::Missing(_))));
    if may_exist { Ok(paths) } else { Err(refuse(ForkError::Missing(fork.into()))) }
}

/// The number of the volume in these directories.
pub(super) fn number_of(volume: Vec<PathBuf>) -> usize {
    loop {
        let known = VOLUMES.load_full();
        let mut all: Vec<Vec<PathBuf>> = match known.iter().find_map(|all| all.iter().position(|one| *one == volume)) {
            Some(number) => break number,
            None => known.as_deref().cloned().unwrap_or_default(),
        };
        all.push(volume.clone());
        // If another thread was first, the next turn adds it.
        VOLUMES.compare_and_swap(&known, Some(Arc::new(all)));
    }
}

/// The text before `path` in its full name. A VFS of one store has only the volume 0.
pub(super) fn prefix(volume: Option<usize>, is_settled: bool, path: &[u8]) -> String {
    match volume {
        None => format!("{MARK}:"),
        Some(number) if is_settled => format!("{MARK}{number}-settled:"),
        Some(0) if !path.starts_with(MARK.as_bytes()) => String::new(),
        Some(number) => format!("{MARK}{number}:"),
    }
}

/// The path in the store that a full name stands for.
pub(super) fn path_in(name: &str) -> &str {
    name.strip_prefix(MARK).and_then(|rest| rest.split_once(':')).map_or(name, |(_, path)| path)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn full_names_are_equal_only_for_one_path_of_one_state() {
        let mut names = std::collections::BTreeSet::new();
        for (volume, is_settled) in [(None, false), (Some("/a"), false), (Some("/a"), true), (Some("/b"), false)] {
            for path in ["db", "quorate:0:db", "quorate:1:db", "quorate::db", "quorate:0-settled:db"] {
                let name =
                    || prefix(volume.map(|volume| number_of(vec![volume.into()])), is_settled, path.as_bytes()) + path;
                assert!(path_in(&name()) == path && name() == name() && names.insert(name()), "{}", name());
            }
        }
    }
}
