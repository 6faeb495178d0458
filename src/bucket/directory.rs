//! A directory as an object store. An object is written under a name of its own, and then linked to its real one.

use crate::bucket::ObjectStore;
use crate::bucket::error::{store_error, text_of};
use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::fs::{self, File};
use std::io::{self, ErrorKind, Read, Seek, SeekFrom, Write};
use std::ops::Range;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// The directory of the objects that are being written.
const UNFINISHED: &str = "unfinished";
/// An unfinished object of this age belongs to a process that has died.
const ABANDONED: Duration = Duration::from_secs(3600);

pub(super) struct DirectoryStore {
    root: PathBuf,
    /// After the first upload a missing root is a disk that is gone, and it is not made again.
    has_written: AtomicBool,
}

impl DirectoryStore {
    pub fn new(root: PathBuf) -> DirectoryStore {
        DirectoryStore { root, has_written: AtomicBool::new(false) }
    }

    /// The path of an object. No name leads out of the root.
    fn path(&self, name: &str) -> io::Result<PathBuf> {
        let is_plain = |part: &str| !part.is_empty() && !part.starts_with('.');
        if name.split('/').all(is_plain) {
            Ok(self.root.join(name))
        } else {
            Err(io::Error::new(ErrorKind::InvalidInput, "it is not a valid object name"))
        }
    }

    /// Makes a directory below the root and those above it, durably.
    fn make(&self, path: &Path) -> io::Result<()> {
        if let Some(above) = path.parent()
            && path != self.root
            && !path.is_dir()
        {
            self.make(above)?;
            make_one(path)?;
        }
        Ok(())
    }

    fn prepare(&self) -> io::Result<()> {
        if !self.root.is_dir() {
            make_one(&self.root)?;
        }
        for entry in or_none(fs::read_dir(self.root.join(UNFINISHED)))?.into_iter().flatten().flatten() {
            let age = entry.metadata().and_then(|m| m.modified()).ok().and_then(|time| time.elapsed().ok());
            if age.is_some_and(|age| age > ABANDONED) {
                // A file that cannot be removed, or is foreign, only takes its space.
                let _ = fs::remove_file(entry.path());
            }
        }
        Ok(())
    }

    fn walk(&self, prefix: &str, after: &str, limit: usize, found: &mut Vec<(String, u64)>) -> io::Result<()> {
        let Some(entries) = or_none(fs::read_dir(self.path(prefix.trim_end_matches('/'))?))? else { return Ok(()) };
        let mut names = Vec::new();
        for entry in entries {
            let entry = entry?;
            let end = if entry.file_type()?.is_dir() { "/" } else { "" };
            let name = entry.file_name().into_string().ok().filter(|name| could_be_own(name));
            names.extend(name.map(|name| format!("{prefix}{name}{end}")));
        }
        names.retain(|name| name.as_str() > after || name.ends_with('/') && after.starts_with(name));
        // A heap orders only the names that are taken.
        let mut names: BinaryHeap<_> = names.into_iter().map(Reverse).collect();
        while let Some(Reverse(name)) = names.pop() {
            if found.len() >= limit {
                break;
            } else if name.ends_with('/') {
                match self.walk(&name, after, limit, found) {
                    Err(_) if is_foreign(&name) => (),
                    walked => walked?,
                }
            } else {
                match or_none(fs::metadata(self.root.join(&name))) {
                    Err(_) if is_foreign(&name) => (),
                    file => found.extend(file?.map(|file| (name, file.len()))),
                }
            }
        }
        Ok(())
    }

    fn write_file(&self, name: &str, bytes: &[u8]) -> io::Result<bool> {
        if !self.has_written.load(Ordering::Relaxed) {
            self.prepare()?;
        }
        let path = self.path(name)?;
        let unfinished = self.root.join(UNFINISHED);
        let above = path.parent().unwrap_or(&self.root);
        self.make(&unfinished)?;
        self.make(above)?;
        let own = unfinished.join(format!("{:016x}", getrandom::u64().map_err(|e| io::Error::other(e.to_string()))?));
        crate::os::standard_streams::reserve();
        let mut file = File::options().write(true).create_new(true).mode(0o600).open(&own)?;
        let mut write_and_link = || {
            inherit(&file, &unfinished)?;
            file.write_all(bytes)?;
            file.sync_all()?;
            fs::hard_link(&own, &path).map_err(explain_link_error)
        };
        let linked = write_and_link();
        match fs::remove_file(&own) {
            // In a directory that lets nothing be deleted the second name stays. It takes no space.
            Err(e) if e.kind() == ErrorKind::PermissionDenied => (),
            removed => removed?,
        }
        let is_new = match linked {
            Ok(()) => true,
            Err(e) if e.kind() == ErrorKind::AlreadyExists => false,
            Err(e) => return Err(e),
        };
        // Sync even if the name existed: the call that made it may have failed before this step.
        File::open(above)?.sync_all()?;
        self.has_written.store(true, Ordering::Relaxed);
        Ok(is_new)
    }

    fn read_file(&self, name: &str, range: Range<u64>) -> io::Result<Option<Vec<u8>>> {
        let Some(mut file) = or_none(File::open(self.path(name)?))? else { return Ok(None) };
        let len = range.end.min(file.metadata()?.len()).saturating_sub(range.start);
        let mut bytes = Vec::with_capacity(len as usize);
        file.seek(SeekFrom::Start(range.start))?;
        file.take(len).read_to_end(&mut bytes)?;
        Ok(Some(bytes))
    }

    fn remove_files(&self, names: &[String]) -> io::Result<()> {
        for name in names {
            let path = self.path(name)?;
            or_none(fs::remove_file(&path))?;
            for above in path.ancestors().take(name.matches('/').count()).skip(1) {
                // This fails while the directory has other objects.
                if fs::remove_dir(above).is_err() {
                    break;
                }
            }
        }
        Ok(())
    }
}

impl ObjectStore for DirectoryStore {
    fn create(&self, name: &str, bytes: &[u8]) -> io::Result<bool> {
        self.write_file(name, bytes).map_err(explained)
    }

    fn read(&self, name: &str, range: Range<u64>) -> io::Result<Option<Vec<u8>>> {
        self.read_file(name, range).map_err(explained)
    }

    fn list(&self, prefix: &str, after: &str, limit: usize) -> io::Result<Vec<(String, u64)>> {
        let mut found = Vec::new();
        self.walk(prefix, after, limit, &mut found).map_err(explained)?;
        Ok(found)
    }

    fn remove(&self, names: &[String]) -> io::Result<()> {
        self.remove_files(names).map_err(explained)
    }
}

/// Whether a file is listed. Hidden files are not, nor are names with a line break, which a stream could not carry.
fn could_be_own(name: &str) -> bool {
    !name.starts_with('.') && !name.contains(char::is_control)
}

/// Whether a file cannot be an object of a backup, so that its errors must not fail a listing. Below its first
/// directory, an object's name has only hexadecimal digits, and perhaps `.end`.
fn is_foreign(name: &str) -> bool {
    let name = name.strip_prefix("forks/").and_then(|fork| fork.split_once('/')).map_or(name, |(_, own)| own);
    let below = name.split_once('/').map_or("", |(_, below)| below);
    !below.trim_end_matches(".end").chars().all(|c| c == '/' || c.is_ascii_hexdigit())
}

/// Explains the error of a hard link. This process has just created the file, so `EPERM` means that the file system has
/// no hard links.
fn explain_link_error(error: io::Error) -> io::Error {
    if !matches!(error.raw_os_error(), Some(libc::EPERM | libc::EOPNOTSUPP | libc::ENOSYS)) {
        return error;
    }
    let cause = "the file system does not support hard links (exFAT, FAT and some network shares do not)";
    store_error(ErrorKind::Unsupported, cause, "use one that does, such as ext4, XFS or NFS")
}

fn explained(error: io::Error) -> io::Error {
    let (cause, remedy) = match error.kind() {
        _ if text_of(&error).is_some() => return error,
        ErrorKind::PermissionDenied => {
            ("permission denied", "check the owner and permissions of the directory and its files")
        }
        ErrorKind::ReadOnlyFilesystem => ("the file system is read-only", "mount it read-write"),
        ErrorKind::StorageFull => ("the disk is full (no space left)", "free up space on it, or lower `--keep`"),
        ErrorKind::QuotaExceeded => ("the disk quota is exceeded", "raise it, or lower `--keep`"),
        ErrorKind::NotFound => ("no such directory", "check that its parent directory exists and its disk is mounted"),
        ErrorKind::NotADirectory => {
            ("a component of the path is not a directory", "move that file away, or use another path")
        }
        _ => return error,
    };
    store_error(error.kind(), cause, remedy)
}

fn or_none<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(e) if e.kind() == ErrorKind::NotFound => Ok(None),
        other => other.map(Some),
    }
}

fn make_one(path: &Path) -> io::Result<()> {
    let above = path.parent().unwrap_or(path);
    match fs::create_dir(path) {
        Err(e) if e.kind() == ErrorKind::AlreadyExists && path.is_dir() => (),
        // A link whose target is missing.
        Err(e) if e.kind() == ErrorKind::AlreadyExists && !path.exists() => return Err(ErrorKind::NotFound.into()),
        Err(e) if e.kind() == ErrorKind::AlreadyExists => return Err(ErrorKind::NotADirectory.into()),
        made => {
            made?;
            let new = File::options().read(true).custom_flags(libc::O_DIRECTORY | libc::O_NOFOLLOW).open(path)?;
            inherit(&new, above)?;
        }
    }
    File::open(above)?.sync_all()
}

/// A file that root makes belongs to the owner of its directory, who could not read it otherwise.
pub(crate) fn inherit(new: &File, directory: &Path) -> io::Result<()> {
    if rustix::process::geteuid().is_root() {
        let owner = fs::metadata(directory)?;
        // In a container, and on a network file system, root may lack that right.
        let _ = std::os::unix::fs::fchown(new, Some(owner.uid()), Some(owner.gid()));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_of_a_link_name_their_cause() {
        let table = [
            (libc::EPERM, "does not support hard links", ErrorKind::Unsupported),
            (libc::EOPNOTSUPP, "does not support hard links", ErrorKind::Unsupported),
            (libc::EACCES, "denied", ErrorKind::PermissionDenied),
            (libc::ENOSPC, "full", ErrorKind::StorageFull),
            (libc::EROFS, "read-only", ErrorKind::ReadOnlyFilesystem),
            (libc::EEXIST, "exists", ErrorKind::AlreadyExists),
        ];
        for (number, words, kind) in table {
            let error = explained(explain_link_error(io::Error::from_raw_os_error(number)));
            assert!(error.kind() == kind && error.to_string().contains(words), "{error}");
        }
    }
}
