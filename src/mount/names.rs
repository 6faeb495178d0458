//! Directories: the calls that find, make, move and remove names.

use crate::mount::error::{CallError, MountError};
use crate::mount::file_system::{FileSystem, Inode, ORPHANS};
use crate::store::Store;
use crate::store::attributes::{ATTRIBUTES, Attributes};
use crate::store::file::NAMES;
use crate::store::read::ReadTxn;
use crate::store::write::WriteTxn;
use fuser::Errno;
use std::ops::Bound;

/// The most bytes of a name.
pub(super) const NAME_MAX: usize = 255;

/// The number of a directory, and a name in it.
pub(crate) type Name<'n> = (u64, &'n str);

/// Whether a directory can show the name. A program that links the crate may have stored any text.
fn is_shown(name: &str) -> bool {
    !matches!(name, "" | "." | "..") && name.len() <= NAME_MAX && !name.contains('\0')
}

fn find(txn: &WriteTxn, name: Name<'_>) -> Result<Option<u64>, CallError> {
    Ok(txn.names()?.get(name)?.map(|number| number.value()))
}

impl Store {
    /// Removes the files that were open without a name when a mount ended, for the command. The next mount does the same.
    #[doc(hidden)]
    pub fn remove_unlinked_files(&self) -> Result<(), MountError> {
        let txn = self.write()?;
        let has_some = txn.open(ORPHANS)?.first()?.is_some();
        drop(txn);
        if has_some { FileSystem::open(self, "".as_ref()).map(drop) } else { Ok(()) }
    }
}

impl FileSystem {
    pub fn look_up(&self, name: Name<'_>) -> Result<Inode, CallError> {
        let (view, queued) = self.with_queued(None)?;
        let state = ReadTxn::of(view)?;
        let number = state.open(NAMES)?.get(name)?.ok_or(Errno::ENOENT)?.value();
        Ok(self.stat_in(&state, &queued, number)?)
    }

    /// Calls `each` with the entries of a directory from a name on, in order, as long as it returns true.
    pub fn list(&self, from: Name<'_>, mut each: impl FnMut(&str, Inode) -> bool) -> Result<(), CallError> {
        let (view, queued) = self.with_queued(None)?;
        let state = ReadTxn::of(view)?;
        for entry in state.open(NAMES)?.range((Bound::Included(from), Bound::Unbounded)) {
            let (key, number) = entry?;
            let (directory, name) = key.value();
            if directory != from.0 || is_shown(name) && !each(name, self.stat_in(&state, &queued, number.value())?) {
                break;
            }
        }
        Ok(())
    }

    /// The entries of a directory have changed. Returns its attributes.
    fn touch(&self, txn: &WriteTxn, directory: u64) -> Result<Attributes, CallError> {
        let now = self.now();
        Ok(self.change_in(txn, directory, |old| (old.mtime, old.ctime) = (now, now))?.attributes)
    }

    /// Adds a name that must be new. Returns the attributes of its directory.
    fn add_name(&self, txn: &WriteTxn, name: Name<'_>, number: u64) -> Result<Attributes, CallError> {
        if txn.names()?.replace(name, number)?.is_some() {
            return Err(Errno::EEXIST.into());
        }
        self.touch(txn, name.0)
    }

    /// Makes a file of any kind. `contents` is the target of a symbolic link.
    pub fn make(
        &self,
        name: Name<'_>,
        [mode, uid, gid, device]: [u32; 4],
        contents: &[u8],
    ) -> Result<Inode, CallError> {
        self.commit_queue()?;
        self.quota.admit(&self.store, 1)?;
        self.update(|txn| {
            let number = txn.new_number()?;
            let above = self.add_name(txn, name, number)?;
            let mut attributes = Attributes::of(([mode, uid, gid, 1, device], [above.ctime; 3]));
            if above.mode & libc::S_ISGID != 0 {
                attributes.gid = above.gid;
                attributes.mode |= if attributes.is_directory() { libc::S_ISGID } else { 0 };
            }
            txn.open(ATTRIBUTES)?.insert(number, attributes.record())?;
            if !attributes.is_directory() {
                txn.file_by_number(number, name.1)?.write_at(0, contents)?;
            }
            Ok(Inode { number, len: contents.len() as u64, attributes })
        })
    }

    /// Gives a file one more name.
    pub fn link(&self, number: u64, name: Name<'_>) -> Result<Inode, CallError> {
        self.update(|txn| {
            let now = self.add_name(txn, name, number)?.ctime;
            self.change_in(txn, number, |old| (old.links, old.ctime) = (old.links + 1, now))
        })
    }

    /// Removes the name of a file, or of an empty directory.
    pub fn unlink(&self, name: Name<'_>) -> Result<(), CallError> {
        self.update(|txn| self.unlink_in(txn, name))
    }

    fn unlink_in(&self, txn: &WriteTxn, name: Name<'_>) -> Result<(), CallError> {
        let number = txn.names()?.take(name)?.ok_or(Errno::ENOENT)?.value();
        if txn.names()?.prefix((number,)).next().transpose()?.is_some() {
            return Err(Errno::ENOTEMPTY.into());
        }
        let now = self.touch(txn, name.0)?.ctime;
        let left = self.change_in(txn, number, |old| (old.links, old.ctime) = (old.links.saturating_sub(1), now))?;
        if left.attributes.links == 0 {
            txn.open(ORPHANS)?.insert(number, ())?;
            txn.makes_room();
        }
        Ok(())
    }

    /// Moves a file or directory. It replaces a file or an empty directory.
    pub fn rename(&self, from: Name<'_>, to: Name<'_>) -> Result<(), CallError> {
        self.update(|txn| {
            let number = find(txn, from)?.ok_or(Errno::ENOENT)?;
            match find(txn, to)? {
                Some(same) if same == number => return Ok(()),
                Some(_) => self.unlink_in(txn, to)?,
                None => (),
            }
            txn.names()?.remove(from)?;
            self.add_name(txn, to, number)?;
            let now = self.touch(txn, from.0)?.ctime;
            self.change_in(txn, number, |old| old.ctime = now).map(drop)
        })
    }
}
