//! Lays the temporary files over the stored ones: each call goes to those that have its file.

use crate::mount::error::CallError;
use crate::mount::file_system::{FileSystem, Inode};
use crate::mount::temporary::TemporaryTree;
use crate::store::error::StoreError;
use crate::store::raw::inodes::{Attributes, InodeTxn, Name};
use fuser::Errno;
use std::ops::Bound;
use std::sync::{Arc, OnceLock};

/// The stored and the temporary files of a mount. Its methods mirror those of [`FileSystem`].
pub(super) struct FileOverlay {
    pub stored: Arc<FileSystem>,
    pub temporary: OnceLock<TemporaryTree>,
}

impl FileOverlay {
    pub fn new(stored: FileSystem) -> FileOverlay {
        FileOverlay { stored: Arc::new(stored), temporary: OnceLock::new() }
    }

    fn tree_of(&self, number: u64) -> Option<&TemporaryTree> {
        self.temporary.get().filter(|tree| tree.has(number))
    }

    fn note(&self, name: Name<'_>, stored: &Inode) {
        if let Some(tree) = self.temporary.get()
            && stored.attributes.is_directory()
        {
            tree.note_directory(stored.number, name.1);
        }
    }

    pub fn look_up(&self, name: Name<'_>) -> Result<Inode, CallError> {
        if let Some(tree) = self.temporary.get()
            && let Some(found) = tree.look_up(name)
        {
            return Ok(found);
        }
        let found = self.stored.look_up(name)?;
        self.note(name, &found);
        Ok(found)
    }

    pub fn list(&self, from: Name<'_>, mut each: impl FnMut(&str, Inode) -> bool) -> Result<(), CallError> {
        let Some(tree) = self.temporary.get() else { return self.stored.list(from, each) };
        let mut next = tree.next(from.0, Bound::Included(from.1));
        let mut should_continue = true;
        let mut list_up_to = |stored: Option<(&str, Inode)>| {
            while let Some((name, inode)) =
                next.take_if(|(name, _)| should_continue && stored.is_none_or(|(end, _)| name.as_str() < end))
            {
                should_continue = each(&name, inode);
                next = tree.next(from.0, Bound::Excluded(&name));
            }
            should_continue = should_continue && stored.is_some_and(|(name, inode)| each(name, inode));
            should_continue
        };
        self.stored.list(from, |name, inode| list_up_to(Some((name, inode))))?;
        list_up_to(None);
        Ok(())
    }

    pub fn make(&self, name: Name<'_>, fields: [u32; 4], contents: &[u8]) -> Result<Inode, CallError> {
        let [mode, uid, gid, device] = fields;
        let Some(tree) = self.temporary.get().filter(|tree| tree.takes(name, mode)) else {
            let made = self.stored.make(name, fields, contents)?;
            self.note(name, &made);
            return Ok(made);
        };
        let number = InodeTxn::of(&self.stored.store.write()?).new_number()?;
        tree.make(name, number, Attributes::of(([mode, uid, gid, 1, device], [self.stored.now(); 3])));
        tree.write(number, 0, contents)?;
        self.stat(number)
    }

    pub fn link(&self, number: u64, name: Name<'_>) -> Result<Inode, CallError> {
        if self.tree_of(number).or(self.tree_of(name.0)).is_some() {
            return Err(Errno::EXDEV.into());
        }
        self.stored.link(number, name)
    }

    /// Whether the file that loses this name is temporary, if there is one. It must have no temporary entries.
    fn removes_temporary(&self, tree: &TemporaryTree, name: Name<'_>) -> Result<Option<bool>, CallError> {
        match self.look_up(name) {
            Ok(found) if tree.next(found.number, Bound::Included("")).is_some() => Err(Errno::ENOTEMPTY.into()),
            Err(CallError::Refused(_)) => Ok(None),
            found => Ok(Some(tree.has(found?.number))),
        }
    }

    pub fn unlink(&self, name: Name<'_>) -> Result<(), CallError> {
        match self.temporary.get() {
            Some(tree) if self.removes_temporary(tree, name)? == Some(true) => tree.rename(name, None),
            _ => self.stored.unlink(name),
        }
    }

    /// A file stays stored or temporary. Where it cannot, the program has to copy it, as between two file systems.
    pub fn rename(&self, from: Name<'_>, to: Name<'_>) -> Result<(), CallError> {
        let Some(tree) = self.temporary.get() else { return self.stored.rename(from, to) };
        let moved = self.look_up(from)?;
        let replaces_temporary = self.removes_temporary(tree, to)?;
        match (tree.has(moved.number), replaces_temporary) {
            (true, None | Some(true)) if tree.takes(to, moved.attributes.mode) => tree.rename(from, Some(to)),
            (false, None | Some(false)) if !tree.has(to.0) => {
                self.stored.rename(from, to)?;
                self.note(to, &moved);
                Ok(())
            }
            _ => Err(Errno::EXDEV.into()),
        }
    }

    pub fn forget(&self, number: u64) -> Result<(), StoreError> {
        let is_stored = self.tree_of(number).is_none();
        if let Some(tree) = self.temporary.get() {
            tree.forget(number);
        }
        if is_stored { self.stored.forget(number) } else { Ok(()) }
    }

    pub fn stat(&self, number: u64) -> Result<Inode, CallError> {
        match self.tree_of(number) {
            Some(tree) => tree.change(number, |_| ()),
            None => self.stored.stat(number),
        }
    }

    pub fn set_attributes(&self, number: u64, change: impl Fn(&mut Attributes)) -> Result<Inode, CallError> {
        match self.tree_of(number) {
            Some(tree) => tree.change(number, |inode| change(&mut inode.attributes)),
            None => self.stored.set_attributes(number, change),
        }
    }

    pub fn read(&self, number: u64, offset: u64, len: usize, may_overwrite: bool) -> Result<Vec<u8>, CallError> {
        match self.tree_of(number) {
            Some(tree) => tree.read(number, offset, len),
            None => self.stored.read_as(number, offset, len, may_overwrite),
        }
    }

    /// `flags` are those with which the file is open.
    pub fn write(
        &self,
        number: u64,
        offset: u64,
        bytes: &[u8],
        drops_privileges: bool,
        flags: i32,
    ) -> Result<(), CallError> {
        if let Some(tree) = self.tree_of(number) {
            return tree.write(number, offset, bytes);
        }
        // The kernel sends no fsync after a direct write. `O_SYNC` has this bit, too.
        if flags & libc::O_DSYNC == 0 {
            return self.stored.write(number, offset, bytes, drops_privileges);
        }
        self.stored.write_now(number, offset, bytes, drops_privileges)?;
        Ok(self.stored.sync()?)
    }

    pub fn set_len(&self, number: u64, len: u64) -> Result<(), CallError> {
        match self.tree_of(number) {
            Some(tree) => tree.set_len(number, len),
            None => self.stored.set_len(number, len),
        }
    }

    /// Zeros are written to a temporary file, so that later writes have their space.
    pub fn allocate(&self, number: u64, offset: u64, len: u64) -> Result<(), CallError> {
        const STEP: usize = 1 << 20;
        let Some(tree) = self.tree_of(number) else { return self.stored.allocate(number, offset, len) };
        let old = self.stat(number)?.len;
        let end = offset + len;
        for at in (old..end).step_by(STEP) {
            let zeros = vec![0; (end - at).min(STEP as u64) as usize];
            if let Err(e) = tree.write(number, at, &zeros) {
                tree.set_len(number, old)?;
                return Err(e);
            }
        }
        Ok(())
    }

    pub fn close(&self, number: u64) -> Result<(), CallError> {
        if self.tree_of(number).is_some() { Ok(()) } else { self.stored.close(number) }
    }
}
