//! The file system calls that change the directories of forks, and their implementation on real disks.

use crate::base::bugs::seeded_bug;
use crate::base::lsn::Slot;
use crate::config::placement::AzPaths;
use crate::engine::disk::ANSWER_MAX;
use crate::engine::disk::disk_threads::on_disk;
use crate::engine::disk::file::sync_dir;
use crate::engine::disk::owner;
use crate::engine::format::file_name::FileName;
use crate::engine::slot::left_over::read_superblock;
use rustix::fs::{Mode, OFlags};
use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum EntryKind {
    File,
    Directory,
    Link,
}

/// A file system. A change of a directory's entries may be undone by a power cut until that directory is synced.
pub(crate) trait ForkFiles {
    /// The entries of a directory, spelled as the file system stores them.
    fn names(&self, directory: &Path) -> io::Result<Vec<String>>;

    /// The kind of an entry. A link at the end of the path is not followed.
    fn kind(&self, path: &Path) -> io::Result<EntryKind>;

    /// Resolves all links in a path.
    fn resolve(&self, path: &Path) -> io::Result<PathBuf>;

    fn read_link(&self, link: &Path) -> io::Result<PathBuf>;

    /// Reads the start of a superblock file: the part that holds the two copies of the superblock.
    fn read_superblock(&self, file: &Path) -> io::Result<Vec<u8>>;

    /// Creates a directory with the same owner as the directory `like`.
    fn make_dir(&self, path: &Path, like: &Path) -> io::Result<()>;

    /// Creates a symbolic link with the same owner as the directory `like`.
    fn make_link(&self, target: &Path, link: &Path, like: &Path) -> io::Result<()>;

    /// Makes an empty file that belongs to the owner of its directory.
    fn make_file(&self, directory: &Path, name: &str) -> io::Result<()>;

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()>;

    fn remove_file(&self, path: &Path) -> io::Result<()>;

    /// Frees a file's space, also if a process has it open. A link is not followed.
    fn empty_file(&self, path: &Path) -> io::Result<()>;

    /// Removes a directory, which must be empty.
    fn remove_dir(&self, path: &Path) -> io::Result<()>;

    /// Removes a directory with all that is in it, in any order. No link is followed.
    fn remove_tree(&self, path: &Path) -> io::Result<()>;

    fn sync_dir(&self, path: &Path) -> io::Result<()>;
}

impl dyn ForkFiles + '_ {
    /// Whether the path exists, even if the file system stores its name with different case.
    pub fn exists(&self, path: &Path) -> bool {
        self.kind(path).is_ok()
    }

    pub fn is_link(&self, path: &Path) -> bool {
        self.kind(path).is_ok_and(|kind| kind == EntryKind::Link)
    }

    /// The resolved target of a link. `None` if the path is not a link, or its target is missing.
    pub fn link_target(&self, path: &Path) -> Option<PathBuf> {
        let target = self.resolve(path).ok()?;
        self.is_link(path).then_some(target)
    }

    /// Whether the path is a directory, following links.
    pub fn is_dir(&self, path: &Path) -> bool {
        self.resolve(path).and_then(|real| self.kind(&real)).is_ok_and(|kind| kind == EntryKind::Directory)
    }

    /// Whether the directory has an entry with exactly this name.
    pub fn lists(&self, directory: &Path, name: &str) -> io::Result<bool> {
        let exists = self.exists(&directory.join(name));
        seeded_bug!(NameTrusted: return Ok(exists));
        Ok(exists && self.names(directory)?.iter().any(|listed| listed == name))
    }
}

pub(crate) fn unless_missing<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(e) if e.kind() == io::ErrorKind::NotFound => Ok(None),
        other => other.map(Some),
    }
}

/// Makes a call on `path` through the threads of the AZ that it lies in. A slot on another disk has its own threads.
fn timed<T: Send + 'static>(
    azs: &AzPaths,
    path: &Path,
    call: impl FnOnce(PathBuf) -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    let own = path.to_path_buf();
    on_disk(azs.iter().map(PathBuf::as_path).find(|az| path.starts_with(az)).unwrap_or(path), ANSWER_MAX, || call(own))
}

/// The real disks of a volume's AZs. No call blocks for long.
impl ForkFiles for AzPaths {
    fn names(&self, directory: &Path) -> io::Result<Vec<String>> {
        timed(self, directory, |directory| names_in(&directory))
    }

    fn kind(&self, path: &Path) -> io::Result<EntryKind> {
        Ok(match timed(self, path, fs::symlink_metadata)?.file_type() {
            kind if kind.is_symlink() => EntryKind::Link,
            kind if kind.is_dir() => EntryKind::Directory,
            _ => EntryKind::File,
        })
    }

    fn resolve(&self, path: &Path) -> io::Result<PathBuf> {
        timed(self, path, fs::canonicalize)
    }

    fn read_link(&self, link: &Path) -> io::Result<PathBuf> {
        timed(self, link, fs::read_link)
    }

    fn read_superblock(&self, file: &Path) -> io::Result<Vec<u8>> {
        timed(self, file, |file| read_superblock(&file))
    }

    fn make_dir(&self, path: &Path, like: &Path) -> io::Result<()> {
        let like = like.to_path_buf();
        timed(self, path, move |path| owner::make_dir(&path, &like))
    }

    fn make_link(&self, target: &Path, link: &Path, like: &Path) -> io::Result<()> {
        let (target, like) = (target.to_path_buf(), like.to_path_buf());
        timed(self, link, move |link| owner::make_link(&target, &link, &like))
    }

    fn make_file(&self, directory: &Path, name: &str) -> io::Result<()> {
        timed(self, &directory.join(name), |path| owner::create_file(&path, 0o600)?.sync_all())
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        let to = to.to_path_buf();
        timed(self, from, |from| fs::rename(from, to))
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        timed(self, path, fs::remove_file)
    }

    fn empty_file(&self, path: &Path) -> io::Result<()> {
        timed(self, path, |path| {
            let flags = OFlags::WRONLY | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
            let file = fs::File::from(rustix::fs::open(&path, flags, Mode::empty())?);
            // Do not truncate a file with several hard links, because another link may be somebody else's file.
            if file.metadata()?.nlink() > 1 {
                return fs::remove_file(path);
            }
            file.set_len(0)?;
            file.sync_all()
        })
    }

    fn remove_dir(&self, path: &Path) -> io::Result<()> {
        timed(self, path, fs::remove_dir)
    }

    fn remove_tree(&self, path: &Path) -> io::Result<()> {
        // Each file of the log gets a call of its own, so that the time of a call does not grow with the fork.
        for slot in slots_in(path).iter().filter(|slot| self.kind(slot).is_ok_and(|kind| kind == EntryKind::Directory))
        {
            for name in self.names(slot)?.iter().filter(|name| FileName::parse(name).and_then(FileName::pg).is_some()) {
                unless_missing(self.remove_file(&slot.join(name)))?;
            }
        }
        timed(self, path, fs::remove_dir_all)
    }

    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        timed(self, path, |path| sync_dir(&path))
    }
}

/// The entries of a directory. This blocks for as long as the disk does.
pub(super) fn names_in(directory: &Path) -> io::Result<Vec<String>> {
    fs::read_dir(directory)?.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned())).collect()
}

/// The paths at which a directory may have slots.
pub(super) fn slots_in(az: &Path) -> [PathBuf; 6] {
    Slot::ALL.map(|slot| az.join(format!("slot-{slot}")))
}
