//! The files of a [`Store`] as a file system, through FUSE. It is designed for the files of database servers.
//!
//! ```no_run
//! use quorate::{Options, Store, mount::Mount};
//!
//! # fn main() -> Result<(), Box<dyn std::error::Error>> {
//! let store = Store::open("/disk/store", &Options::default())?;
//! let mount = Mount::new(&store, "/mnt", |notice| eprintln!("{notice}"))?;
//! std::process::Command::new("cp").args(["-a", "/etc/skel", "/mnt"]).status()?;
//! mount.unmount()?;
//! # Ok(()) }
//! ```
//!
//! [The manual](crate::manual::mount) describes its guarantees and how it differs from other file systems.

mod busy_poll;
mod contents;
mod error;
mod file_overlay;
pub(crate) mod file_system;
mod fuse;
mod growth_limit;
mod kernel_cache;
mod listener_threads;
mod lookup_cache;
mod names;
mod positions;
mod queue_cost;
mod read_ahead;
mod redo_logs;
mod temporary;
#[cfg(test)]
mod tests;
mod write_queue;

use crate::store::Store;
use busy_poll::BusyPoll;
use error::MountNotices;
use file_overlay::FileOverlay;
use file_system::FileSystem;
use fuser::{BackgroundSession, Config, MountOption, Session, SessionACL};
use kernel_cache::{KernelCache, kernel_is_coherent};
use std::io;
use std::os::fd::AsFd;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use temporary::{TemporarySpace, TemporaryTree};
use write_queue::QueueThread;

#[cfg(all(test, feature = "sim"))]
pub(crate) use error::CallError;
pub use error::{MountError, Notice};
pub use growth_limit::lack_of_space;
pub use temporary::TEMPORARY_DIRECTORY;

/// Threads that answer the kernel. An fsync keeps one until it returns.
const THREADS: usize = 8;

/// Gets the name and the target of a symbolic link, and returns whether the link may be created.
#[doc(hidden)]
pub type LinkCheck = dyn Fn(&str, &Path) -> bool + Send + Sync;

/// A mounted store. Dropping it unmounts.
///
/// The files are for other processes. A process that is killed while it waits for its own mount cannot exit.
pub struct Mount {
    session: BackgroundSession,
    /// It is dropped after the session, and commits the last writes.
    queue: Option<QueueThread>,
    files: Arc<FileOverlay>,
    cache: Arc<KernelCache>,
    notices: Arc<MountNotices>,
    path: PathBuf,
}

impl Mount {
    /// Mounts the store at an empty directory. A mount that a killed process has left there is removed first. If root
    /// mounts, all users may use the files as their modes allow. Otherwise only the same user may.
    ///
    /// `notify` is called by the mount's threads.
    ///
    /// # Errors
    /// See [`MountError`].
    pub fn new(
        store: &Store,
        at: impl AsRef<Path>,
        notify: impl Fn(Notice) + Send + Sync + 'static,
    ) -> Result<Mount, MountError> {
        let at = at.as_ref();
        let path = empty_directory(at).map_err(|source| MountError::Directory { path: at.into(), source })?;
        let files = Arc::new(FileOverlay::new(FileSystem::open(store, &path)?));
        // A mount that is full from its start says so before a write fails.
        files.stored.quota.measure(store.volume());
        let mut config = Config::default();
        config.mount_options = vec![
            MountOption::FSName(source(store)),
            MountOption::DefaultPermissions,
            MountOption::NoAtime,
            MountOption::NoDev,
            MountOption::NoSuid,
        ];
        config.acl = if rustix::process::geteuid().is_root() { SessionACL::All } else { SessionACL::Owner };
        config.n_threads = Some(THREADS);
        let busy_poll = Arc::new(BusyPoll::default());
        let cache = Arc::new(KernelCache::default());
        let notices = Arc::new(MountNotices::new(notify));
        let fuse = fuse::Fuse::new(files.clone(), busy_poll.clone(), cache.clone(), notices.clone());
        let session = Session::new(fuse, &path, &config).and_then(|session| {
            let device = session.as_fd().try_clone_to_owned()?;
            busy_poll.device.get_or_init(|| device);
            session.spawn()
        });
        match session {
            Ok(session) => Ok(Mount { session, queue: None, files, cache, notices, path }),
            Err(source) => Err(MountError::Fuse { path, source }),
        }
    }

    /// Acknowledges writes once they are queued, and commits many of them together. That is faster, and keeps all guarantees
    /// of the mount.
    ///
    /// Use it if this process accesses the files only through the mount. For up to 10 ms the store's own calls, and
    /// [`Volume::sync`](crate::Volume::sync), may not see a write. A snapshot, a handover and a close include it.
    ///
    /// # Errors
    /// [`MountError::Store`] if no thread can be started.
    pub fn queue_writes(mut self) -> Result<Mount, MountError> {
        if self.queue.is_none() {
            self.queue = Some(QueueThread::start(&self.files.stored, self.notices.clone())?);
        }
        Ok(self)
    }

    /// Makes files stored through the API inaccessible to all users but the one who mounts. By default they have the modes
    /// 0644 and 0755. Files that a mount has created or changed keep their own modes.
    ///
    /// Call it before another process can reach the mount, because the kernel caches modes.
    #[doc(hidden)]
    pub fn keep_stored_files_private(&self) {
        self.files.stored.umask.store(0o077, std::sync::atomic::Ordering::Relaxed);
    }

    /// Keeps the sorts and temporary tables of PostgreSQL, MariaDB and MySQL out of the store, and so out of its history and
    /// its backup. The same holds for a new directory [`TEMPORARY_DIRECTORY`]. **All of these files are lost on unmount.**
    ///
    /// They have one copy, which is encrypted if the volume is. It takes space in `directory`, and on the volume's disks when
    /// that is nearly full. Call it before another process can reach the mount; the first call decides.
    ///
    /// # Errors
    /// The system cannot provide random bytes for a key.
    pub fn keep_temporary_files_apart(&self, directory: impl Into<PathBuf>) -> io::Result<()> {
        let health = self.files.stored.store.volume().own_health();
        let directories = [directory.into()].into_iter().chain(health.azs.into_iter().map(|az| az.path));
        let space = TemporarySpace::new(directories.collect(), health.sealing.is_some())?;
        self.files.temporary.get_or_init(|| TemporaryTree::new(space));
        Ok(())
    }

    /// Lets the kernel cache the tables and indexes that PostgreSQL opens from now on. `block_size` is the server's setting
    /// of that name, usually 8192; the first call decides. Those files must change only through the mount. Opened with
    /// `O_RDWR`, they accept only whole pages: see [the manual](crate::manual::mount).
    ///
    /// Returns false, and caches nothing, if the kernel is too old or PostgreSQL does not support that size.
    #[must_use]
    pub fn cache_postgres(&self, block_size: u64) -> bool {
        let can_cache =
            block_size.is_power_of_two() && (1 << 10..=32 << 10).contains(&block_size) && kernel_is_coherent();
        if can_cache {
            self.cache.begin(block_size);
        }
        can_cache
    }

    /// While this is on, the tables of PostgreSQL cannot grow into the last 64 MiB of the mount, or its last eighth if that is less.
    /// A statement then fails, while a full log would stop the server. Switch it off for a recovery, which may need that space.
    #[doc(hidden)]
    pub fn reserve_room_for_wal(&self, is_on: bool) {
        self.files.stored.quota.keeps_reserve.store(is_on, std::sync::atomic::Ordering::Relaxed);
    }

    /// From now on measures the disks even while nothing is written, because other programs may take the space that a database
    /// server needs for its next start.
    #[doc(hidden)]
    pub fn watch_space_for_server(&self) {
        self.files.stored.quota.watch_for_server(self.files.stored.store.volume());
    }

    /// Lets each new symbolic link wait for `check`, until that is dropped. It must not use the link's directory.
    #[doc(hidden)]
    pub fn check_links(&self, check: &Arc<LinkCheck>) {
        *self.notices.link_check.lock() = Some(Arc::downgrade(check));
    }

    /// Unmounts, and waits until everything that was written is durable.
    ///
    /// # Errors
    /// [`MountError::Unmount`] if files are still open after five seconds, or the volume cannot be written.
    pub fn unmount(self) -> Result<(), MountError> {
        let ended = self.session.umount_and_join();
        drop(self.queue);
        self.files.stored.sync()?;
        ended.map_err(|source| MountError::Unmount { path: self.path, source })
    }
}

impl std::fmt::Debug for Mount {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Mount").field("path", &self.path).finish_non_exhaustive()
    }
}

/// The name under which `df` and the table of mounts list a mount of this store: `quorate-` and 16 hexadecimal digits.
///
/// It is the same in each process that opens the volume at the same place. So a new writer can find the mounts of earlier
/// ones. A copy of the volume's directories gets another name.
#[must_use]
#[doc(hidden)]
pub fn source(store: &Store) -> String {
    let health = store.volume().own_health();
    let mut place = crc32fast::Hasher::new();
    place.update(health.volume.as_bytes());
    for az in &health.azs {
        // Links are not followed, because a disk may hang.
        let path = std::path::absolute(&az.path).unwrap_or_else(|_| az.path.clone());
        let mut plain = PathBuf::new();
        for part in &path {
            if part == ".." {
                plain.pop();
            } else {
                plain.push(part);
            }
        }
        place.update(plain.as_os_str().as_encoded_bytes());
    }
    format!("quorate-{:08x}{:08x}", health.volume.as_fields().0, place.finalize())
}

/// The directory without links. It must be empty, so that the mount hides nothing, least of all the volume.
fn empty_directory(at: &Path) -> io::Result<PathBuf> {
    // The kernel never answers `statfs` from its cache.
    let is_dead = rustix::fs::statfs(at).is_err_and(|e| e == rustix::io::Errno::NOTCONN);
    if is_dead && rustix::mount::unmount(at, rustix::mount::UnmountFlags::DETACH).is_err() {
        Command::new("fusermount3").args(["-uz", "--"]).arg(at).status()?;
    }
    if at.read_dir()?.next().is_some() { Err(io::ErrorKind::DirectoryNotEmpty.into()) } else { at.canonicalize() }
}
