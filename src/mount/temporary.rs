//! The temporary files of database servers. They show among the stored files, but never reach the log, and end with the mount.

mod contents;
mod space;

pub use space::TemporarySpace;

use crate::base::locks::Mutex;
use crate::mount::error::CallError;
use crate::mount::file_system::Inode;
use crate::store::error::StoreError;
use crate::store::raw::inodes::{Attributes, Name, TOP};
use contents::TemporaryContents;
use fuser::Errno;
use std::collections::{BTreeMap, HashMap};
use std::io;
use std::ops::Bound;
use std::sync::Arc;

/// The name of a directory at the top of a mount whose contents are all temporary. See
/// [`Mount::keep_temporary_files_apart`](super::Mount::keep_temporary_files_apart).
pub const TEMPORARY_DIRECTORY: &str = "quorate.tmp";

/// Whether a server deletes a new file of this name at its next start. `directory` is the last part of its directory's path.
fn is_temporary(directory: &str, name: &str, is_directory: bool) -> bool {
    let is_number = |text: &str| !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
    let is_table = |numbers: &str| {
        let parts: Vec<&str> = numbers.split(['_', '.']).filter(|part| !["fsm", "vm"].contains(part)).collect();
        numbers.contains('_') && parts.len() > 1 && parts.into_iter().all(is_number)
    };
    match directory {
        "" => name == TEMPORARY_DIRECTORY,
        // MariaDB may have a database of that name, with tables such as pgsql_tmp1.ibd.
        "pgsql_tmp" => name
            .strip_prefix("pgsql_tmp")
            .is_some_and(|rest| rest.split('.').take(2).filter(|part| is_number(part)).count() == 2),
        _ if is_directory => false,
        "mariadb" | "mysql" => name == "ibtmp1",
        "#innodb_temp" => true,
        _ => is_number(directory) && name.strip_prefix('t').is_some_and(is_table),
    }
}

pub struct TemporaryTree {
    space: TemporarySpace,
    /// No I/O is done under this lock.
    state: Mutex<TreeState>,
}

#[derive(Default)]
struct TreeState {
    /// Their directories are stored or temporary.
    names: BTreeMap<(u64, String), u64>,
    files: HashMap<u64, (Inode, Arc<Mutex<TemporaryContents>>)>,
    /// The names of the stored directories that the kernel knows.
    stored_directories: HashMap<u64, String>,
}

fn owned((directory, name): Name<'_>) -> (u64, String) {
    (directory, name.into())
}

fn failure(e: io::Error) -> CallError {
    match e.kind() {
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => Errno::ENOSPC.into(),
        _ => StoreError::Other(format!("a temporary file: {e}; set TMPDIR to a directory on a healthy disk").into())
            .into(),
    }
}

impl TemporaryTree {
    pub fn new(space: TemporarySpace) -> TemporaryTree {
        let stored_directories = [(TOP, String::new())].into();
        TemporaryTree { space, state: Mutex::new(TreeState { stored_directories, ..TreeState::default() }) }
    }

    pub fn note_directory(&self, number: u64, name: &str) {
        self.state.lock().stored_directories.insert(number, name.into());
    }

    pub fn has(&self, number: u64) -> bool {
        self.state.lock().files.contains_key(&number)
    }

    /// Whether a new file of this name and mode is temporary.
    pub fn takes(&self, (directory, name): Name<'_>, mode: u32) -> bool {
        let is_directory = mode & libc::S_IFMT == libc::S_IFDIR;
        self.has(directory)
            || self
                .state
                .lock()
                .stored_directories
                .get(&directory)
                .is_some_and(|above| is_temporary(above, name, is_directory))
    }

    pub fn look_up(&self, name: Name<'_>) -> Option<Inode> {
        let state = self.state.lock();
        Some(state.files.get(state.names.get(&owned(name))?)?.0)
    }

    /// The first entry of a directory within the bound.
    pub fn next(&self, directory: u64, from: Bound<&str>) -> Option<(String, Inode)> {
        let state = self.state.lock();
        let from = from.map(|name| owned((directory, name)));
        let ((_, name), number) =
            state.names.range((from, Bound::Unbounded)).next().filter(|(name, _)| name.0 == directory)?;
        Some((name.clone(), state.files.get(number)?.0))
    }

    pub fn make(&self, name: Name<'_>, number: u64, attributes: Attributes) {
        let mut state = self.state.lock();
        state.names.insert(owned(name), number);
        state.files.insert(number, (Inode { number, len: 0, attributes }, Arc::default()));
    }

    /// Gives a file another name, or none. It replaces the file that has that name.
    pub fn rename(&self, from: Name<'_>, to: Option<Name<'_>>) -> Result<(), CallError> {
        let mut state = self.state.lock();
        let number = state.names.remove(&owned(from)).ok_or(Errno::ENOENT)?;
        let nameless = match to {
            Some(to) => state.names.insert(owned(to), number),
            None => Some(number),
        };
        if let Some((inode, _)) = nameless.and_then(|number| state.files.get_mut(&number)) {
            inode.attributes.links = 0;
        }
        Ok(())
    }

    /// The kernel does not use this stored or temporary file any more.
    pub fn forget(&self, number: u64) {
        let mut state = self.state.lock();
        state.stored_directories.remove(&number);
        if state.files.get(&number).is_some_and(|(inode, _)| inode.attributes.links == 0) {
            let removed = state.files.remove(&number);
            drop(state);
            drop(removed);
        }
    }

    pub fn change(&self, number: u64, change: impl FnOnce(&mut Inode)) -> Result<Inode, CallError> {
        let mut state = self.state.lock();
        let (inode, _) = state.files.get_mut(&number).ok_or(Errno::ESTALE)?;
        change(inode);
        Ok(*inode)
    }

    /// `call` gets the file's length, too.
    fn with_contents<R>(
        &self,
        number: u64,
        call: impl FnOnce(&mut TemporaryContents, u64) -> io::Result<R>,
    ) -> Result<R, CallError> {
        let (inode, contents) = self.state.lock().files.get(&number).ok_or(Errno::ESTALE)?.clone();
        call(&mut contents.lock(), inode.len).map_err(failure)
    }

    pub fn read(&self, number: u64, offset: u64, len: usize) -> Result<Vec<u8>, CallError> {
        self.with_contents(number, |contents, end| contents.read(&self.space, offset..end.min(offset + len as u64)))
    }

    pub fn write(&self, number: u64, offset: u64, bytes: &[u8]) -> Result<(), CallError> {
        self.with_contents(number, |contents, end| {
            let written = contents.write(&self.space, offset, bytes);
            if written.is_err() {
                // The bytes that a failed write has put beyond the end must not show when the file grows.
                contents.truncate(&self.space, end)?;
            }
            written
        })?;
        self.change(number, |inode| inode.len = inode.len.max(offset + bytes.len() as u64)).map(drop)
    }

    pub fn set_len(&self, number: u64, len: u64) -> Result<(), CallError> {
        self.with_contents(number, |contents, _| contents.truncate(&self.space, len))?;
        self.change(number, |inode| inode.len = len).map(drop)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_a_server_deletes_at_its_start_is_temporary() {
        let temporary = "/quorate.tmp/ pgsql_tmp/pgsql_tmp12.0 pgsql_tmp/pgsql_tmp12.0.fileset/ 5/t3_16384 5/t3_16384.1 5/t3_16384_fsm \
            mariadb/ibtmp1 #innodb_temp/temp_1.ibt";
        let lasting = "base/pgsql_tmp/ pgsql_tmp/PG_15_1/ pgsql_tmp/pgsql_tmp1.ibd 5/16384 5/16384_fsm 5/t3_1.ibd 5/t3_1/ 5/t3.1 \
            postgres/t3_1 mariadb/ibtmp1/ mariadb/ibdata1 d/quorate.tmp";
        for (paths, expected) in [(temporary, true), (lasting, false)] {
            for path in paths.split(' ') {
                let parts: Vec<&str> = path.split('/').collect();
                assert_eq!(is_temporary(parts[0], parts[1], parts.len() == 3), expected, "{path}");
            }
        }
    }
}
