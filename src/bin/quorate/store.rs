//! The files of a volume, as the commands use them.

use crate::cli_error::{CliError, at_path};
use crate::context::{Context, warn};
use crate::input::volume_path::VolumePath;
use quorate::{ConditionKind, ReadTxn, Store, StoreError, View, Volume};
use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

/// Opens the tables and files for writing, runs `work` on them, frees what it has left unused, and closes the volume.
pub fn with_tables<R>(
    ctx: &Context,
    path: &VolumePath,
    work: impl FnOnce(&Store) -> Result<R, CliError>,
) -> Result<R, CliError> {
    ctx.with_writer(path, |volume| freeing_after(&Store::over(volume.clone())?, work))
}

/// Runs `work`, and then frees all that is unused, unless nothing was committed. Work that has failed may have written pages, too.
pub fn freeing_after<R, E>(store: &Store, work: impl FnOnce(&Store) -> Result<R, E>) -> Result<R, E> {
    let result = work(store);
    // After a failure the first error is the one to tell.
    if let (Err(e), Ok(_)) = (free_after_commits(store), &result) {
        warn_not_freed(&e);
    }
    result
}

fn free_after_commits(store: &Store) -> Result<(), CliError> {
    #[cfg(feature = "mount")]
    store.remove_unlinked_files()?;
    if store.volume().own_health().commits.count > 0 { wait_freed(store) } else { Ok(()) }
}

fn warn_not_freed(e: &CliError) {
    warn(format!("the space used by removed data was not freed: {}; run `quorate compact` to try again", e.message));
}

/// Frees the pages of all that was removed or replaced. A failure stops no command: files do not depend on the merge of tables.
pub fn free_or_warn(store: &Store) {
    wait_freed(store).unwrap_or_else(|e| warn_not_freed(&e));
}

/// Frees the pages of all that was removed or replaced, and of all that killed processes have left.
pub fn free_unused(store: &Store) -> Result<(), CliError> {
    #[cfg(feature = "mount")]
    store.remove_unlinked_files()?;
    wait_freed(store)
}

/// Its error tells whether the write buffer is the reason.
fn wait_freed(store: &Store) -> Result<(), CliError> {
    store.wait_freed().map_err(|e| {
        let mut error = CliError::from(e);
        if store.volume().own_health().condition(ConditionKind::MergeStuck).is_some() {
            error.message = format!("the write buffer of the tables cannot be merged: {}", error.message);
        }
        error
    })
}

/// Opens the files for writing, and frees the pages that an interrupted command has left.
pub fn open(volume: &Volume) -> Result<Store, CliError> {
    let store = Store::over(volume.clone())?;
    // The command frees again after its work, and warns then.
    let _ = store.wait_freed();
    Ok(store)
}

/// Stores all that `from` gives under `name`, and returns its length. The file is durable when this returns. The pages of
/// a file that it replaced are freed in the background.
pub fn put(store: &Store, name: &str, from: impl Read) -> Result<u64, CliError> {
    let (len, commit) = store.replace_file(name, from)?;
    commit.wait()?;
    Ok(len)
}

/// Removes a file. Returns false if there is none of that name. Its pages are freed in the background.
pub fn remove(store: &Store, name: &str) -> Result<bool, CliError> {
    let (was_there, commit) = store.update(|txn| txn.remove_file(name))?;
    commit.wait()?;
    Ok(was_there)
}

/// Whether a state has the file.
pub fn has(view: View, name: &str) -> Result<bool, CliError> {
    match ReadTxn::of(view)?.file(name) {
        Ok(_) => Ok(true),
        Err(StoreError::NoSuchFile(_)) => Ok(false),
        Err(e) => Err(e.into()),
    }
}

/// A file on a disk. Its errors name its path.
pub struct InputFile<'a> {
    pub file: File,
    pub path: &'a Path,
}

impl Read for InputFile<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let read = self.file.read(buffer);
        crate::interrupt::halt_if_interrupted();
        read.map_err(|e| match e.kind() {
            // It is tried again.
            io::ErrorKind::Interrupted => e,
            _ => io::Error::other(at_path(self.path)(e).message),
        })
    }
}
