//! Directories: the calls that find, make, move and remove names.

use crate::mount::error::{CallError, MountError};
use crate::mount::file_system::{FileSystem, Inode};
use crate::store::Store;
use crate::store::raw::inodes::{Attributes, InodeTxn, Inodes, Name};
use fuser::Errno;

/// The most bytes of a name.
pub(super) const NAME_MAX: usize = 255;

/// Whether a directory can show the name. A program that links the crate may have stored any text.
fn is_shown(name: &str) -> bool {
    !matches!(name, "" | "." | "..") && name.len() <= NAME_MAX && !name.contains('\0')
}

impl Store {
    /// Removes the files that were open without a name when a mount ended, for the command. The next mount does the same.
    #[doc(hidden)]
    pub fn remove_unlinked_files(&self) -> Result<(), MountError> {
        let txn = self.write()?;
        let has_some = !InodeTxn::of(&txn).orphans()?.is_empty();
        drop(txn);
        if has_some { FileSystem::open(self, "".as_ref()).map(drop) } else { Ok(()) }
    }
}

impl FileSystem {
    pub fn look_up(&self, name: Name<'_>) -> Result<Inode, CallError> {
        let (view, queued) = self.with_queued(None)?;
        let state = Inodes::of(view)?;
        let number = state.find(name)?.ok_or(Errno::ENOENT)?;
        Ok(self.stat_in(&state, &queued, number)?)
    }

    /// Calls `each` with the entries of a directory from a name on, in order, as long as it returns true.
    pub fn list(&self, from: Name<'_>, mut each: impl FnMut(&str, Inode) -> bool) -> Result<(), CallError> {
        let (view, queued) = self.with_queued(None)?;
        let state = Inodes::of(view)?;
        for entry in state.names_from(from)? {
            let (key, number) = entry?;
            let (directory, name) = key.value();
            if directory != from.0 || is_shown(name) && !each(name, self.stat_in(&state, &queued, number.value())?) {
                break;
            }
        }
        Ok(())
    }

    /// The entries of a directory have changed. Returns its attributes.
    fn touch(&self, txn: &InodeTxn<'_>, directory: u64) -> Result<Attributes, CallError> {
        let now = self.now();
        Ok(self.change_in(txn, directory, |old| (old.mtime, old.ctime) = (now, now))?.attributes)
    }

    /// Adds a name that must be new. Returns the attributes of its directory.
    fn add_name(&self, txn: &InodeTxn<'_>, name: Name<'_>, number: u64) -> Result<Attributes, CallError> {
        if !txn.set_name(name, number)? {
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
        self.quota.admit(&self.raw, 1)?;
        self.update(|txn| {
            let number = txn.new_number()?;
            let above = self.add_name(txn, name, number)?;
            let mut attributes = Attributes::of(([mode, uid, gid, 1, device], [above.ctime; 3]));
            if above.mode & libc::S_ISGID != 0 {
                attributes.gid = above.gid;
                attributes.mode |= if attributes.is_directory() { libc::S_ISGID } else { 0 };
            }
            txn.set_attributes(number, attributes)?;
            if !attributes.is_directory() {
                txn.make_file(number, name.1, contents)?;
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

    fn unlink_in(&self, txn: &InodeTxn<'_>, name: Name<'_>) -> Result<(), CallError> {
        let number = txn.take_name(name)?.ok_or(Errno::ENOENT)?;
        if txn.has_names(number)? {
            return Err(Errno::ENOTEMPTY.into());
        }
        let now = self.touch(txn, name.0)?.ctime;
        let left = self.change_in(txn, number, |old| (old.links, old.ctime) = (old.links.saturating_sub(1), now))?;
        if left.attributes.links == 0 {
            txn.add_orphan(number)?;
        }
        Ok(())
    }

    /// Moves a file or directory. It replaces a file or an empty directory.
    pub fn rename(&self, from: Name<'_>, to: Name<'_>) -> Result<(), CallError> {
        self.update(|txn| {
            let number = txn.find(from)?.ok_or(Errno::ENOENT)?;
            match txn.find(to)? {
                Some(same) if same == number => return Ok(()),
                Some(_) => self.unlink_in(txn, to)?,
                None => (),
            }
            txn.take_name(from)?;
            self.add_name(txn, to, number)?;
            let now = self.touch(txn, from.0)?.ctime;
            self.change_in(txn, number, |old| old.ctime = now).map(drop)
        })
    }
}
