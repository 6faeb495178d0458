//! The errors of a mount and of calls on its files, and the notices for its operator.

use crate::base::clock;
use crate::base::locks::Mutex;
use crate::base::printable::PrintablePath;
use crate::error::ErrorKind;
use crate::store::error::StoreError;
use fuser::Errno;
use std::path::PathBuf;
use std::time::{Duration, Instant};
use std::{fmt, io};

/// Why a store could not be mounted or unmounted.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum MountError {
    /// The store could not be read or written.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// The store is mounted at this directory already.
    #[error("the volume is already mounted at {}: use its files there", .0.printable())]
    Mounted(PathBuf),
    /// The mount point is not an empty directory.
    #[error("{}: {source}; specify an empty directory as the mount point", path.printable())]
    Directory {
        /// The mount point.
        path: PathBuf,
        /// The reason.
        source: io::Error,
    },
    /// The kernel or `fusermount3` has refused the mount.
    #[error(
        "cannot mount at {}: {source}; a mount needs access to /dev/fuse, and non-root users also need the fuse3 \
         package and a directory they own",
        path.printable()
    )]
    Fuse {
        /// The mount point.
        path: PathBuf,
        /// The reason.
        source: io::Error,
    },
    /// Unmounting failed, or the mount was detached while it was in use.
    #[error("unmounting {}: {}", path.printable(), describe_unmount(source))]
    Unmount {
        /// The mount point.
        path: PathBuf,
        /// The reason.
        source: io::Error,
    },
}

impl MountError {
    /// The error's kind, which indicates how to respond.
    pub fn kind(&self) -> ErrorKind {
        match self {
            Self::Store(e) => e.kind(),
            Self::Directory { source, .. } => ErrorKind::of(source),
            Self::Mounted(_) => ErrorKind::Invalid,
            Self::Fuse { .. } | Self::Unmount { .. } => ErrorKind::Unavailable,
        }
    }
}

/// The unmount is lazy, so "busy" comes only after the directory was detached.
fn describe_unmount(source: &io::Error) -> String {
    match source.kind() {
        io::ErrorKind::ResourceBusy => "it is detached, and all writes acknowledged until then are durable; programs \
            are still using its files and will get errors once the volume is closed"
            .into(),
        _ => format!("{source}; stop the programs that use its files"),
    }
}

/// Something that the operator of a mount should know.
#[derive(Debug)]
#[non_exhaustive]
pub enum Notice {
    /// A call has failed with `EIO`, for this reason. At most one is reported per second.
    Failed(StoreError),
    /// The files of PostgreSQL are in use. Reported once.
    PostgreSql,
    /// The files of MariaDB are in use. Reported once.
    MariaDb,
    /// The kernel may have split a write within a page of a database. Reported once, and only after a server was seen.
    SplitWrite,
    /// The file system was unmounted.
    Unmounted,
    /// Queued writes could not be committed, for this reason. No change and no fsync succeeds until they are. At most one is
    /// reported per second.
    NotCommitted(StoreError),
    /// A program has written only part of a page to a file that the kernel caches for PostgreSQL, or was killed in the middle
    /// of one. The page is as it was before. At most one is reported per second.
    PartOfPage,
}

/// Passes notices on, and limits those of failures.
pub(super) struct MountNotices {
    notify: Box<dyn Fn(Notice) + Send + Sync>,
    /// When `Failed`, `NotCommitted` and `PartOfPage` were last reported.
    last: [Mutex<Option<Instant>>; 3],
    pub link_check: Mutex<Option<std::sync::Weak<super::LinkCheck>>>,
}

impl MountNotices {
    pub fn new(notify: impl Fn(Notice) + Send + Sync + 'static) -> MountNotices {
        MountNotices { notify: Box::new(notify), last: Default::default(), link_check: Mutex::default() }
    }

    pub fn report(&self, notice: Notice) {
        let [calls, queue, parts] = &self.last;
        let mut last = match notice {
            Notice::Failed(_) => calls.lock(),
            Notice::NotCommitted(_) => queue.lock(),
            Notice::PartOfPage => parts.lock(),
            _ => return (self.notify)(notice),
        };
        if last.is_none_or(|last| clock::since(last) >= Duration::from_secs(1)) {
            *last = Some(clock::now());
            (self.notify)(notice);
        }
    }
}

impl fmt::Display for Notice {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Notice::Failed(e) => return write!(f, "a call failed with an I/O error: {e}"),
            Notice::PostgreSql => {
                "PostgreSQL is safe and faster here with full_page_writes=off wal_init_zero=off wal_recycle=off, \
                 if all of its files are on this mount"
            }
            Notice::MariaDb => {
                "MariaDB is safe and faster here with innodb_doublewrite=0 innodb_flush_method=O_DSYNC \
                 innodb_flush_neighbors=0 innodb_use_native_aio=0, if all of its files are on this mount"
            }
            Notice::SplitWrite => {
                "a write of about 1 MiB or more from unaligned memory was split within a page; a crash can tear that \
                 page, which is harmless for logs and file copies, but can corrupt a data file without full page \
                 writes or doublewrite"
            }
            Notice::Unmounted => "unmounted",
            Notice::NotCommitted(e) => {
                return write!(
                    f,
                    "queued writes cannot be committed, and no change or fsync succeeds until they are: {e}"
                );
            }
            Notice::PartOfPage => {
                "a partial page write to a PostgreSQL table or index was discarded; unless a server process was \
                 killed, write whole pages, or open the file write-only"
            }
        })
    }
}

/// Why a call on a file failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum CallError {
    /// The call fails with this error number, as POSIX requires.
    #[error("{0:?}")]
    Refused(Errno),
    #[error("{0}")]
    Store(#[from] StoreError),
}

impl From<Errno> for CallError {
    fn from(errno: Errno) -> CallError {
        CallError::Refused(errno)
    }
}
