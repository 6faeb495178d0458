//! One directory with side files, and its implementation on a file system.

use super::successor::SuccessorCheck;
use crate::engine::disk::owner::Owner;
use crate::engine::slot::replace::volume_in;
use crate::engine::slot::set_aside::move_to;
use crate::os;
use rustix::fs::{AtFlags, Mode, OFlags, Timespec, Timestamps, UTIME_NOW};
use rustix::io::Errno;
use std::fs::{self, File, TryLockError};
use std::io::{self, Read, Seek, SeekFrom};
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};
use uuid::Uuid;

/// A side file's contents and metadata, as they were read.
pub(crate) struct SideContents {
    /// An error if the file cannot be read, although its directory answers.
    pub bytes: io::Result<Vec<u8>>,
    pub modified: SystemTime,
    /// The PID of another process that has the file locked, and the file's metadata for confirming that PID.
    pub locker: Option<(u32, fs::Metadata)>,
}

/// A directory with side files. Each call may block for as long as the device likes. No link is followed.
pub(crate) trait SideDir: Send + Sync {
    fn path(&self) -> &Path;

    fn names(&self) -> io::Result<Vec<String>>;

    /// Reads at most `len_max` bytes. None if there is no such file.
    fn read(&self, name: &str, len_max: usize) -> io::Result<Option<SideContents>>;

    /// Durably creates a file of a slot all at once, with `bytes` at each offset. An existing file stays as it is.
    fn create_file(&self, name: &str, bytes: &[u8], offsets: [usize; 2], mode: u32) -> io::Result<()>;

    /// Opens a file of a slot for reading. None if there is no such file.
    fn open_file(&self, name: &str) -> io::Result<Option<Box<dyn RecordFile + '_>>>;

    /// Opens a file of a slot for writing, and locks it until the result is dropped. None if it is locked.
    fn lock_file(&self, name: &str) -> io::Result<Option<Box<dyn RecordFile + '_>>>;

    /// Durably replaces a file all at once. Only its owner has access to it.
    fn write_secret(&self, name: &str, text: &str) -> io::Result<()>;

    /// Durably removes a file. A missing file is not an error.
    fn remove(&self, name: &str) -> io::Result<()>;

    /// The directory's [`identity`].
    fn identity(&self) -> io::Result<u64>;

    /// The volume whose superblock this slot holds.
    fn volume(&self) -> Option<Uuid>;

    /// Locks the directory exclusively until this value is dropped. `WouldBlock` if it is already locked.
    fn try_lock(&self) -> io::Result<()>;

    /// Wakes the processes that watch this slot for new settings.
    fn announce_settings(&self);

    /// Whether the directory holds a slot or an AZ. Otherwise it may be the mount point of a missing disk.
    fn has_slots(&self) -> bool;
}

/// An open file of the metadata record.
pub(crate) trait RecordFile {
    /// Returns fewer bytes at the end of the file.
    fn read_at(&self, offset: usize, len: usize) -> io::Result<Vec<u8>>;

    fn write_at(&self, offset: usize, bytes: &[u8]) -> io::Result<()>;

    fn flush(&self) -> io::Result<()>;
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

    /// Makes each change of this slot's record first check whether `writer` has been replaced.
    pub fn of_writer(self, writer: Option<Arc<SuccessorCheck>>) -> DiskDir {
        DiskDir { writer, ..self }
    }

    fn open_at(&self, name: &str, flags: OFlags) -> Result<File, Errno> {
        let flags = flags | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
        rustix::fs::openat(&self.directory, name, flags, Mode::empty()).map(File::from)
    }

    /// Opens a file for reading and writing, and creates it with these permission bits if it is missing.
    #[cfg(feature = "backup")]
    pub fn open_or_create(&self, name: &str, mode: u32) -> io::Result<File> {
        match self.create(name, Owner::of(&self.directory)?, mode) {
            Err(e) if e.kind() == io::ErrorKind::AlreadyExists => Ok(self.open_at(name, OFlags::RDWR)?),
            created => created,
        }
    }

    /// The AZ of this slot.
    fn az(&self) -> &Path {
        self.path.parent().unwrap_or(&self.path)
    }

    fn create(&self, name: &str, owner: Owner, mode: u32) -> io::Result<File> {
        let file = File::from(owner.create_file(&self.directory, name.as_ref(), OFlags::RDWR, mode)?);
        let made = file.metadata()?;
        // Add any permission bits that this process's umask has removed, so that the volume's readers can read the
        // file. Ignore a file system that has no permission bits.
        if made.mode() & mode != mode {
            match rustix::fs::fchmod(&file, os::mode(made.mode() & 0o777 | mode)) {
                Err(Errno::PERM | Errno::OPNOTSUPP) => (),
                changed => changed?,
            }
        }
        Ok(file)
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

    fn volume(&self) -> Option<Uuid> {
        volume_in(&self.path)
    }

    fn path(&self) -> &Path {
        &self.path
    }

    fn names(&self) -> io::Result<Vec<String>> {
        self.path.read_dir()?.map(|entry| Ok(entry?.file_name().to_string_lossy().into())).collect()
    }

    fn read(&self, name: &str, len_max: usize) -> io::Result<Option<SideContents>> {
        let file = match self.open_at(name, OFlags::RDONLY) {
            Err(Errno::NOENT) => return Ok(None),
            Err(e @ (Errno::ACCESS | Errno::LOOP)) => {
                return Ok(Some(SideContents { bytes: Err(e.into()), modified: UNIX_EPOCH, locker: None }));
            }
            opened => opened?,
        };
        let locker = os::lock::sharer(&file).unwrap_or_default();
        let metadata = file.metadata()?;
        Ok(Some(SideContents {
            bytes: read_all(&file, len_max),
            modified: metadata.modified()?,
            locker: locker.map(|pid| (pid, metadata)),
        }))
    }

    fn open_file(&self, name: &str) -> io::Result<Option<Box<dyn RecordFile + '_>>> {
        match self.open_at(name, OFlags::RDONLY) {
            Err(Errno::NOENT) => Ok(None),
            opened => Ok(Some(Box::new(DiskFile(opened?)))),
        }
    }

    fn create_file(&self, name: &str, bytes: &[u8], offsets: [usize; 2], mode: u32) -> io::Result<()> {
        let random = getrandom::u64().map_err(|e| io::Error::other(e.to_string()))?;
        let staged = format!("{name}.{random:016x}");
        let file = self.create(&staged, Owner::of_files_in_slots(self.az())?, mode)?;
        let written = offsets.iter().try_for_each(|at| file.write_all_at(bytes, *at as u64));
        let written = written.and_then(|()| Ok(os::file::sync_all(&file)?));
        match written.and_then(|()| move_to(&self.directory, staged.as_ref(), name.as_ref())) {
            Ok(()) => self.flush(),
            Err(e) if e.kind() == io::ErrorKind::AlreadyExists => self.remove(&staged),
            Err(e) => self.remove(&staged).and(Err(e)),
        }
    }

    fn lock_file(&self, name: &str) -> io::Result<Option<Box<dyn RecordFile + '_>>> {
        self.writer.iter().try_for_each(|check| check.run(self.az()))?;
        let file = self.open_at(name, OFlags::RDWR)?;
        match file.try_lock() {
            Err(TryLockError::WouldBlock) => Ok(None),
            locked => Ok(locked.map(|()| Some(Box::new(DiskFile(file)) as _))?),
        }
    }

    fn write_secret(&self, name: &str, text: &str) -> io::Result<()> {
        let staged = format!("{name}.new");
        self.remove(&staged)?;
        let file = self.create(&staged, Owner::of(&self.directory)?.without_mode(), 0o600)?;
        file.write_all_at(text.as_bytes(), 0)?;
        os::file::sync_all(&file)?;
        rustix::fs::renameat(&self.directory, &staged, &self.directory, name)?;
        self.flush()
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        // Check for the file first, because a read-only file system refuses even the removal of a missing file.
        if !self.has(name)? {
            return Ok(());
        }
        match rustix::fs::unlinkat(&self.directory, name, AtFlags::empty()) {
            Ok(()) | Err(Errno::NOENT) => self.flush(),
            Err(e) => Err(e.into()),
        }
    }

    fn try_lock(&self) -> io::Result<()> {
        Ok(self.directory.try_lock()?)
    }

    fn announce_settings(&self) {
        let now = Timespec { tv_sec: 0, tv_nsec: UTIME_NOW };
        // A watcher also looks by itself from time to time.
        let _ = rustix::fs::futimens(&self.directory, &Timestamps { last_access: now, last_modification: now });
    }

    fn has_slots(&self) -> bool {
        let mut names = (0..6).map(|slot| format!("slot-{slot}")).chain((0..3).map(|az| format!("az-{az}")));
        names.any(|name| self.path.join(name).exists())
    }
}

fn read_all(file: &File, len_max: usize) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::with_capacity(len_max.min(4096));
    file.take(len_max as u64).read_to_end(&mut bytes)?;
    Ok(bytes)
}

struct DiskFile(File);

impl RecordFile for DiskFile {
    fn read_at(&self, offset: usize, len: usize) -> io::Result<Vec<u8>> {
        let mut file = &self.0;
        file.seek(SeekFrom::Start(offset as u64))?;
        read_all(file, len)
    }

    fn write_at(&self, offset: usize, bytes: &[u8]) -> io::Result<()> {
        self.0.write_all_at(bytes, offset as u64)
    }

    fn flush(&self) -> io::Result<()> {
        Ok(os::file::sync_all(&self.0)?)
    }
}

impl Drop for DiskFile {
    fn drop(&mut self) {
        // Closing is not enough if a child process has inherited the descriptor.
        let _ = self.0.unlock();
    }
}
