//! The mount on which a server runs, in a runtime directory that only this user and the server's account can enter.

use super::account::Account;
use super::kinds::ServerKind;
use super::leftovers::{FuseMount, end_mounts_of, fuse_mounts};
use super::runtime::{self, is_own};
use crate::cluster::error::{ClusterError, at_path};
use crate::context::warn;
use parking_lot::Mutex;
use quorate::Store;
use quorate::mount::{LinkCheck, Mount, Notice};
use rustix::process::geteuid;
use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The link to the newest mount point of a volume.
const LINK: &str = "files";
/// The ending of the link to a directory for temporary files.
const TEMPORARY: &str = "temporary";
/// How often a directory is made that another process removes meanwhile.
const TRIES_MAX: usize = 10;

/// A mounted store. Dropping it unmounts, and removes its directories.
pub struct ServerMount {
    mount: Mount,
    place: MountPlace,
    /// The directories for temporary files, each with its lock.
    temporary: Mutex<Vec<(PathBuf, File)>>,
}

/// A mount point, in the directory of its volume. Each process has its own: one that was paused and fenced must not reach
/// the files or the server of the next writer by their path. Only servers use the link, and the next writer kills them.
struct MountPlace {
    home: PathBuf,
    at: PathBuf,
    /// A shared lock on `home`. It tells [`sweep`] that a process uses it, and the cleaners of /tmp, too.
    lock: File,
}

impl ServerMount {
    /// Ends what earlier writers have left, and mounts the store.
    pub fn mount(store: &Store, account: &Account) -> Result<ServerMount, ClusterError> {
        sweep();
        end_mounts_of(store)?;
        let place = MountPlace::take(own_home(store)?)?;
        let mount = Mount::new(store, &place.at, |notice| {
            if let Notice::Failed(_) | Notice::NotCommitted(_) | Notice::PartOfPage = notice {
                warn(notice);
            }
        });
        let mount = mount?.queue_writes()?;
        mount.keep_stored_files_private();
        let for_sorts = std::env::var_os("TMPDIR").map_or_else(|| "/var/tmp".into(), PathBuf::from);
        mount.keep_temporary_files_apart(&for_sorts).map_err(at_path(&for_sorts))?;
        runtime::admit(&place.lock, account).map_err(at_path(&place.home))?;
        Ok(ServerMount { mount, place, temporary: Mutex::default() })
    }

    /// The mount point.
    pub fn files(&self) -> &Path {
        &self.place.at
    }

    /// The directory of the mount point, and of all that lies beside it.
    pub fn home(&self) -> &Path {
        &self.place.home
    }

    /// The directory of a server.
    pub fn data(&self, kind: &ServerKind) -> PathBuf {
        self.place.at.join(kind.directory)
    }

    /// A stored file by a path that is the same in each run.
    pub fn lasting_path(&self, name: impl AsRef<Path>) -> PathBuf {
        self.place.home.join(LINK).join(name)
    }

    /// A name beside the mount point for a file or directory that lasts as long as the mount.
    pub fn beside(&self, name: &str) -> PathBuf {
        self.place.home.join(format!("{}.{name}", std::process::id()))
    }

    /// A directory of the account in `parent` that lasts as long as the mount. A runtime directory is too small for sorts.
    pub fn temporary_directory(&self, account: &Account, parent: &Path) -> Result<PathBuf, ClusterError> {
        let mut known = self.temporary.lock();
        if let Some((path, _)) = known.iter().find(|(path, _)| path.parent() == Some(parent)) {
            return Ok(path.clone());
        }
        let (path, lock) = runtime::create_locked(parent, "quorate-tmp-")?;
        let link = self.beside(&format!("{}.{TEMPORARY}", known.len()));
        std::os::unix::fs::symlink(&path, &link).map_err(at_path(&link))?;
        std::os::unix::fs::fchown(&lock, Some(account.uid), Some(account.gid)).map_err(at_path(&path))?;
        known.push((path.clone(), lock));
        Ok(path)
    }

    /// See [`Mount::cache_postgres`].
    pub fn cache_postgres(&self, block_size: u64) -> bool {
        self.mount.cache_postgres(block_size)
    }

    /// See [`Mount::check_links`].
    pub fn check_links(&self, check: &Arc<LinkCheck>) {
        self.mount.check_links(check);
    }

    /// See [`Mount::reserve_space_for_wal`].
    pub fn reserve_space_for_wal(&self, is_on: bool) {
        self.mount.reserve_room_for_wal(is_on);
    }

    /// See [`Mount::watch_space_for_server`].
    pub fn watch_space(&self) {
        self.mount.watch_space_for_server();
    }

    /// Unmounts, and waits until all that was written is durable.
    pub fn unmount(self) -> Result<(), ClusterError> {
        // A shell in the server's directory must not hold up a rewind or a standby. Answered writes stay queued.
        for mount in fuse_mounts()?.iter().filter(|mount| mount.at == self.place.at) {
            mount.end(true)?;
        }
        // This ends it in the mount namespaces of copies, too. After a failure the drop tries again, and warns.
        let _ = fs::remove_dir(&self.place.at);
        Ok(self.mount.unmount()?)
    }
}

fn home_prefix() -> String {
    format!("quorate-{}-", geteuid().as_raw())
}

/// The directory for the mounts of the volume with this identity.
pub fn home_of(volume: &str) -> PathBuf {
    runtime::parent().join(home_prefix() + volume)
}

/// A copy of the volume's directories has the same identity. If that is mounted, the link must go on leading to it.
fn own_home(store: &Store) -> Result<PathBuf, ClusterError> {
    let volume = store.volume().own_health().volume;
    let source = quorate::mount::source(store);
    let usual = home_of(&volume.to_string());
    let is_of_other = |mount: &FuseMount| {
        mount.at.parent() == Some(&usual) && mount.source.starts_with("quorate-") && mount.source != source
    };
    let is_taken = fuse_mounts()?.iter().any(is_of_other);
    Ok(if is_taken { home_of(&format!("{}-{volume}", &source[source.len() - 8..])) } else { usual })
}

fn make(directory: &Path) -> Result<(), ClusterError> {
    match fs::DirBuilder::new().mode(0o700).create(directory) {
        Err(e) if e.kind() == ErrorKind::AlreadyExists => Ok(()),
        made => made.map_err(at_path(directory)),
    }
}

impl MountPlace {
    fn take(home: PathBuf) -> Result<MountPlace, ClusterError> {
        let mut locks = (0..TRIES_MAX).filter_map(|_| lock(&home).transpose());
        let not_own =
            || ClusterError::new(format!("{}: is not a directory owned by this user; remove it", home.display()));
        let lock = locks.next().ok_or_else(not_own)??;
        // In a container an earlier process may have had the same number.
        let own = format!("{}.", std::process::id());
        clear(&home, |name| name.starts_with(&own), false).map_err(at_path(&home))?;
        let place = MountPlace { at: home.join(format!("{LINK}-{}", std::process::id())), home, lock };
        make(&place.at)?;
        place.link()?;
        Ok(place)
    }

    /// Lets the name that is the same in each run lead to this mount point.
    fn link(&self) -> Result<(), ClusterError> {
        let link = self.home.join(LINK);
        // If this fails, the name is free, or the next call tells why it is not.
        let _ = fs::remove_file(&link);
        std::os::unix::fs::symlink(&self.at, &link).map_err(at_path(&link))
    }
}

/// Makes the directory, and locks it. None if it is another user's, or was removed meanwhile.
fn lock(home: &Path) -> Result<Option<File>, ClusterError> {
    make(home)?;
    let Some(lock) = is_own(home).then(|| File::open(home).ok()).flatten() else { return Ok(None) };
    lock.lock_shared().map_err(at_path(home))?;
    let inode = lock.metadata().map_err(at_path(home))?.ino();
    Ok((is_own(home) && home.metadata().is_ok_and(|found| found.ino() == inode)).then_some(lock))
}

impl Drop for MountPlace {
    fn drop(&mut self) {
        let own = format!("{}.", std::process::id());
        let is_last = self.lock.try_lock().is_ok();
        let removed = clear(&self.home, |name| is_last || name.starts_with(&own) || self.at.ends_with(name), is_last);
        removed.unwrap_or_else(|e| warn(format!("{}: {e}; delete it manually", self.home.display())));
    }
}

/// Removes the chosen entries of a volume's directory, and with `is_last` the directory. It never enters a mount point.
fn clear(home: &Path, is_chosen: impl Fn(&str) -> bool, is_last: bool) -> io::Result<()> {
    for entry in home.read_dir()? {
        let entry = entry?;
        match &*entry.file_name().to_string_lossy() {
            name if !is_chosen(name) => (),
            name if name.starts_with(LINK) && name != LINK => fs::remove_dir(entry.path())?,
            name if name.ends_with(TEMPORARY) => remove_with_target(&entry.path())?,
            _ if entry.file_type()?.is_dir() => fs::remove_dir_all(entry.path())?,
            _ => fs::remove_file(entry.path())?,
        }
    }
    if is_last { fs::remove_dir(home) } else { Ok(()) }
}

fn remove_with_target(link: &Path) -> io::Result<()> {
    match fs::remove_dir_all(fs::read_link(link)?) {
        Err(e) if e.kind() != ErrorKind::NotFound => Err(e),
        _ => fs::remove_file(link),
    }
}

/// Ends the servers and removes the mounts that killed processes of this user have left, on any volume.
pub fn sweep() {
    let sweep_all = || {
        let mounts = fuse_mounts()?;
        let prefixes =
            [runtime::parent(), "/tmp".into()].map(|parent| parent.join(home_prefix()).display().to_string());
        let own =
            mounts.iter().filter(|mount| prefixes.iter().any(|prefix| mount.at.to_string_lossy().starts_with(prefix)));
        for home in own.filter(|mount| mount.source.starts_with("quorate-")).filter_map(|mount| mount.at.parent()) {
            let lock = is_own(home).then(|| File::open(home).ok()).flatten();
            let Some(_lock) = lock.filter(|lock| lock.try_lock().is_ok()) else { continue };
            for mount in fuse_mounts()?.iter().filter(|mount| mount.at.parent() == Some(home)) {
                mount.end(true)?;
            }
            match clear(home, |_| true, true) {
                // Another process has just done the same.
                Err(e) if e.kind() == ErrorKind::NotFound => (),
                cleared => cleared.map_err(at_path(home))?,
            }
        }
        Ok(())
    };
    sweep_all().unwrap_or_else(|e: ClusterError| warn(e.message));
}
