//! One directory with side files, and its implementation on a file system.

use super::successor::SuccessorCheck;
use crate::engine::disk::owner::Owner;
use crate::os;
use rustix::fs::{AtFlags, Mode, OFlags};
use rustix::io::Errno;
use std::fs::{self, File};
use std::io::{self, Read};
use std::os::unix::fs::{FileExt, MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::SystemTime;

/// A side file's contents and metadata, as they were read.
pub(crate) struct SideContents {
    pub bytes: io::Result<Vec<u8>>,
    pub modified: SystemTime,
    /// The PID of another process that has the file locked, and the file's metadata for confirming that PID.
    pub locker: Option<(u32, fs::Metadata)>,
}

/// The access that accounts other than the volume's owner get to a new file.
#[derive(Clone, Copy)]
pub(crate) enum SideAccess {
    /// The file gets these permission bits.
    Mode(u32),
    /// Only the side file's owner has access to it.
    Private,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum SideWriteMode {
    /// Creates the file, and fails if it already exists.
    New,
    /// Overwrites the file, so a crash may leave a mix of old and new bytes.
    InPlace,
    /// Overwrites the file as `InPlace` does, but flushes it only when it is first written. Also makes sure that a
    /// replaced writer's delayed write cannot overwrite the new contents.
    Unflushed,
}

/// A directory with side files. Each call may block for as long as the device likes. A change is durable when it returns,
/// and no link is followed.
pub(crate) trait SideDir: Send + Sync {
    fn path(&self) -> &Path;

    fn names(&self) -> io::Result<Vec<String>>;

    /// Reads at most `len_max` bytes. None if there is no such file.
    fn read(&self, name: &str, len_max: usize) -> io::Result<Option<SideContents>>;

    fn write(&self, name: &str, bytes: &[u8], access: SideAccess, mode: SideWriteMode) -> io::Result<()>;

    fn rename(&self, from: &str, to: &str) -> io::Result<()>;

    /// Removes a file. A missing file is not an error.
    fn remove(&self, name: &str) -> io::Result<()>;

    /// Takes from a file the permission bits that `mode` lacks.
    fn restrict(&self, _name: &str, _mode: u32) -> io::Result<()> {
        Ok(())
    }

    /// The directory's [`identity`], or 0 if it has none.
    fn identity(&self) -> io::Result<u64> {
        Ok(0)
    }

    /// Locks the directory exclusively until this value is dropped. `WouldBlock` if it is already locked.
    fn try_lock(&self) -> io::Result<()>;

    /// Whether the directory holds a slot or an AZ. Otherwise it may be the mount point of a missing disk.
    fn has_slots(&self) -> bool;
}

impl dyn SideDir + '_ {
    /// The first step of replacing a file atomically: writes the new file under another name.
    pub fn stage(&self, name: &str, bytes: &[u8], access: SideAccess) -> io::Result<()> {
        self.remove(&staged(name))?;
        self.write(&staged(name), bytes, access, SideWriteMode::New)
    }

    /// Removes a file, and any temporary new version of it that could still be renamed into its place.
    #[cfg(feature = "backup")]
    pub fn remove_with_staged(&self, name: &str) -> io::Result<()> {
        self.remove(&staged(name))?;
        self.remove(name)
    }

    /// The second step of replacing a file atomically: renames the staged file.
    pub fn publish(&self, name: &str) -> io::Result<()> {
        self.rename(&staged(name), name)
    }
}

/// The bit of an [`identity`] that shows that the file system has birth times.
pub(crate) const HAS_BIRTH_TIME: u64 = 1;

/// A hash of a directory's inode number and birth time, from 2 to below 2^63. A rename keeps it, and a copy has another.
pub(crate) fn identity(directory: &fs::Metadata) -> u64 {
    const ODD: u64 = 0x9E37_79B9_7F4A_7C15;
    let birth = directory.created().map_or(0, crate::base::time::micros_of);
    let hash = (directory.ino().wrapping_mul(ODD).rotate_left(32) ^ birth).wrapping_mul(ODD);
    (hash >> 1).max(2) & !HAS_BIRTH_TIME | u64::from(birth != 0)
}

fn staged(name: &str) -> String {
    format!("{name}.new")
}

/// An open directory of a file system. The handle keeps referring to it even if another directory takes its path.
pub(crate) struct DiskDir {
    path: PathBuf,
    directory: File,
    writer: Option<Arc<SuccessorCheck>>,
}

impl DiskDir {
    pub fn open(path: &Path) -> io::Result<DiskDir> {
        let directory = rustix::fs::open(path, OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC, Mode::empty())?;
        Ok(DiskDir { path: path.into(), directory: directory.into(), writer: None })
    }

    /// Makes each change of a side file first check whether `writer` has been replaced, so that it cannot undo the
    /// newer writer's changes.
    pub fn of_writer(self, writer: Option<Arc<SuccessorCheck>>) -> DiskDir {
        DiskDir { writer, ..self }
    }

    fn check_no_successor(&self) -> io::Result<()> {
        let Some(check) = &self.writer else { return Ok(()) };
        check.run(&self.path)
    }

    /// Overwrites a file that a replaced writer may be about to overwrite, too.
    ///
    /// Each writer locks the file before it checks whether it has been replaced. A newer writer that finds the file
    /// locked puts a new file in its place, so the old writer's delayed write goes to a deleted file.
    fn overwrite_or_replace(&self, name: &str, bytes: &[u8], access: SideAccess) -> io::Result<()> {
        let (file, _) = self.open_to_write(name, access, SideWriteMode::Unflushed)?;
        // Lock the file to detect a replaced writer that is about to overwrite it. If the file system has no locks, the
        // only protection is that each writer first checks whether it has been replaced.
        let is_shared = os::lock::share(&file).is_ok() && matches!(os::lock::is_only_sharer(&file), Ok(false));
        self.check_no_successor()?;
        if !is_shared {
            return self.overwrite(&file, bytes, file.metadata()?.len() == 0);
        }
        // Remove any existing temporary file first. A newer writer does the same, so that a delayed rename by this
        // writer fails.
        self.unlink(&staged(name))?;
        self.write(&staged(name), bytes, access, SideWriteMode::New)?;
        self.check_no_successor()?;
        self.rename(&staged(name), name)
    }

    /// Removes a file that a newer writer may have written meanwhile. The file is renamed first, and is put back if a
    /// newer writer turns out to have taken over.
    fn remove_as_writer(&self, name: &str) -> io::Result<()> {
        self.check_no_successor()?;
        let aside = format!("{name}.old");
        match self.rename(name, &aside) {
            Err(e) if e.kind() == io::ErrorKind::NotFound => return Ok(()),
            Err(e) if e.kind() == io::ErrorKind::StorageFull => return self.remove_from_full_disk(name),
            renamed => renamed?,
        }
        if let Err(replaced) = self.check_no_successor() {
            self.rename(&aside, name)?;
            return Err(replaced);
        }
        self.unlink(&aside)
    }

    /// Like `remove_as_writer`, for a disk that is too full for a rename. If a newer writer has taken over, the
    /// condition's file is recreated empty, and its name alone reports the condition.
    fn remove_from_full_disk(&self, name: &str) -> io::Result<()> {
        let mode = self.open_file(name, OFlags::RDONLY)?.metadata()?.mode() & 0o777;
        self.unlink(name)?;
        let Err(replaced) = self.check_no_successor() else { return Ok(()) };
        self.open_to_write(name, SideAccess::Mode(mode), SideWriteMode::InPlace)?;
        self.flush()?;
        Err(replaced)
    }

    fn unlink(&self, name: &str) -> io::Result<()> {
        match rustix::fs::unlinkat(&self.directory, name, AtFlags::empty()) {
            Ok(()) | Err(Errno::NOENT) => self.flush(),
            Err(e) => Err(e.into()),
        }
    }

    fn open_file(&self, name: &str, flags: OFlags) -> Result<File, Errno> {
        let flags = flags | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
        rustix::fs::openat(&self.directory, name, flags, Mode::empty()).map(File::from)
    }

    /// Opens a file for reading and writing, and creates it if it is missing. Also returns whether it is new.
    pub fn open_to_write(&self, name: &str, access: SideAccess, mode: SideWriteMode) -> io::Result<(File, bool)> {
        let owner = Owner::of(&self.directory)?;
        let (owner, bits) = match access {
            SideAccess::Mode(bits) => (owner, bits),
            SideAccess::Private => (owner.without_mode(), 0o600),
        };
        let file = match owner.create_file(&self.directory, name.as_ref(), OFlags::RDWR, bits) {
            Err(Errno::EXIST) if mode != SideWriteMode::New => return Ok((self.open_file(name, OFlags::RDWR)?, false)),
            created => File::from(created?),
        };
        let made = file.metadata()?;
        // Add any permission bits that this process's umask has removed, so that the volume's readers can read the
        // file. Ignore a file system that has no permission bits.
        if made.mode() & bits != bits {
            match rustix::fs::fchmod(&file, os::mode(made.mode() & 0o777 | bits)) {
                Err(Errno::PERM | Errno::OPNOTSUPP) => (),
                changed => changed?,
            }
        }
        Ok((file, true))
    }

    /// Replaces the contents of a file of this directory.
    pub fn overwrite(&self, file: &File, bytes: &[u8], is_durable: bool) -> io::Result<()> {
        file.write_all_at(bytes, 0)?;
        if file.metadata()?.len() > bytes.len() as u64 {
            file.set_len(bytes.len() as u64)?;
        }
        if is_durable {
            os::file::sync_all(file)?;
            self.flush()?;
        }
        Ok(())
    }

    fn flush(&self) -> io::Result<()> {
        Ok(os::file::sync_all(&self.directory)?)
    }

    fn has(&self, name: &str) -> io::Result<bool> {
        match rustix::fs::statat(&self.directory, name, AtFlags::SYMLINK_NOFOLLOW) {
            Err(Errno::NOENT) => Ok(false),
            Err(e) => Err(e.into()),
            Ok(_) => Ok(true),
        }
    }
}

impl SideDir for DiskDir {
    fn identity(&self) -> io::Result<u64> {
        Ok(identity(&self.directory.metadata()?))
    }

    fn restrict(&self, name: &str, mode: u32) -> io::Result<()> {
        let file = self.open_file(name, OFlags::RDONLY)?;
        let own = file.metadata()?.mode() & 0o777;
        if own & !mode == 0 { Ok(()) } else { file.set_permissions(PermissionsExt::from_mode(own & mode)) }
    }

    fn path(&self) -> &Path {
        &self.path
    }

    fn names(&self) -> io::Result<Vec<String>> {
        self.path.read_dir()?.map(|entry| Ok(entry?.file_name().to_string_lossy().into())).collect()
    }

    fn read(&self, name: &str, len_max: usize) -> io::Result<Option<SideContents>> {
        let file = match self.open_file(name, OFlags::RDONLY) {
            Err(Errno::NOENT) => return Ok(None),
            opened => opened?,
        };
        let locker = os::lock::sharer(&file).unwrap_or_default();
        // Check that the file still exists, because a process removes its file before unlocking it.
        if !self.has(name)? {
            return Ok(None);
        }
        let metadata = file.metadata()?;
        let mut bytes = Vec::new();
        Ok(Some(SideContents {
            bytes: file.take(len_max as u64).read_to_end(&mut bytes).map(|_| bytes),
            modified: metadata.modified()?,
            locker: locker.map(|pid| (pid, metadata)),
        }))
    }

    fn write(&self, name: &str, bytes: &[u8], access: SideAccess, mode: SideWriteMode) -> io::Result<()> {
        if mode == SideWriteMode::Unflushed {
            return self.overwrite_or_replace(name, bytes, access);
        }
        let (file, _) = self.open_to_write(name, access, mode)?;
        self.overwrite(&file, bytes, true)
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        rustix::fs::renameat(&self.directory, from, &self.directory, to)?;
        self.flush()
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        // Check for the file first, because a read-only file system refuses even the removal of a missing file.
        if !self.has(name)? {
            return Ok(());
        }
        if self.writer.is_some() { self.remove_as_writer(name) } else { self.unlink(name) }
    }

    fn try_lock(&self) -> io::Result<()> {
        Ok(self.directory.try_lock()?)
    }

    fn has_slots(&self) -> bool {
        let mut names = (0..6).map(|slot| format!("slot-{slot}")).chain((0..3).map(|az| format!("az-{az}")));
        names.any(|name| self.path.join(name).exists())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::lsn::Lsn;
    use crate::engine::disk::SlotDirs;
    use crate::engine::disk::file::FileDir;
    use crate::engine::quorum::epochs::EpochHistory;

    #[test]
    fn a_late_removal_on_a_full_disk_leaves_the_name() {
        let az = tempfile::tempdir().unwrap();
        let file = az.path().join("condition");
        let mut slots = SlotDirs::default();
        slots[0] = Some(Arc::new(FileDir::new(az.path().join("slot-0"), 4096, true, Default::default())));
        let azs = [az.path().into(), PathBuf::new(), PathBuf::new()].into_iter().collect();
        let check = SuccessorCheck::new(uuid::Uuid::nil(), EpochHistory::first(Lsn(4096)), azs, &slots);
        let dir = DiskDir::open(az.path()).unwrap().of_writer(Some(Arc::new(check)));
        std::fs::write(&file, "own").unwrap();
        dir.remove_from_full_disk("condition").unwrap();
        assert!(!file.exists());

        // A writer that has closed its slots fails the check, as one with a successor does.
        drop(slots);
        std::fs::write(&file, "of the successor").unwrap();
        dir.remove_from_full_disk("condition").unwrap_err();
        assert_eq!(std::fs::read(&file).unwrap(), b"");
    }
}
