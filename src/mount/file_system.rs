//! The state of a mounted store, and the attributes of its files. Each call that changes something is in one commit. A
//! write may wait in the queue, and all else is appended behind the queue before it returns. So a crash leaves a prefix of
//! all calls.

use crate::base::bugs::seeded_bug;
use crate::base::locks::Mutex;
use crate::mount::error::{CallError, MountError};
use crate::mount::growth_limit::Quota;
use crate::mount::lookup_cache::LookupCache;
use crate::mount::read_ahead::ReadAhead;
use crate::mount::redo_logs::RedoLogs;
use crate::mount::write_queue::{PendingWrite, WriteQueue, len_after};
use crate::store::Store;
use crate::store::api::write::WriteTxn;
use crate::store::error::StoreError;
use crate::store::raw::inodes::{Attributes, InodeTxn, Inodes, StoredInode, TOP};
use crate::store::raw::{BlockMap, RawFiles};
use crate::volume::view::View;
use std::collections::HashMap;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};
use std::time::SystemTime;

/// The files and directories of a store, by their numbers. The kernel checks permissions, the kinds of files, and
/// that no directory moves below itself.
pub(crate) struct FileSystem {
    pub(super) store: Store,
    pub(super) raw: RawFiles,
    pub(super) quota: Quota,
    pub(super) queue: WriteQueue,
    pub(super) read_ahead: ReadAhead,
    pub(crate) redo_logs: RedoLogs,
    /// A cache of inodes as they are stored: without queued writes, and without the times in `written`.
    inodes: LookupCache<Inode>,
    pub(super) block_maps: LookupCache<BlockMap>,
    /// The files that were written since they were last closed.
    pub(super) written: Mutex<HashMap<u64, WriteTimes>>,
    /// The address up to which writes to the disks have been started.
    pub(super) sent: AtomicU64,
    /// Owner and times of files that no mount has given attributes.
    default_attributes: Attributes,
    /// The bits that the modes of such files lack.
    pub(super) umask: AtomicU32,
}

/// The time of a file's last write, and the last such time that was stored.
#[derive(Clone, Copy)]
pub(super) struct WriteTimes {
    pub last: i128,
    pub stored: i128,
}

/// A file or directory.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Inode {
    pub number: u64,
    pub len: u64,
    pub attributes: Attributes,
}

/// Nanoseconds since 1970.
pub(super) fn nanos(time: SystemTime) -> i128 {
    match time.duration_since(SystemTime::UNIX_EPOCH) {
        Ok(after) => after.as_nanos() as i128,
        Err(before) => -(before.duration().as_nanos() as i128),
    }
}

impl FileSystem {
    pub fn open(store: &Store, at: &Path) -> Result<FileSystem, MountError> {
        let raw = RawFiles::open(store.clone())?;
        let quota = Quota::new(store.volume())?;
        match &mut *store.volume().mounted().lock() {
            Some(other) => return Err(MountError::Mounted(other.clone())),
            none => *none = Some(at.into()),
        }
        let uid = rustix::process::geteuid().as_raw();
        let gid = rustix::process::getegid().as_raw();
        let default_attributes = Attributes::of(([0, uid, gid, 1, 0], [nanos(store.volume().now()); 3]));
        let files = FileSystem {
            store: store.clone(),
            raw,
            quota,
            queue: WriteQueue::default(),
            read_ahead: ReadAhead::default(),
            redo_logs: RedoLogs::default(),
            inodes: LookupCache::new(),
            block_maps: LookupCache::new(),
            written: Mutex::default(),
            sent: AtomicU64::new(0),
            default_attributes,
            umask: AtomicU32::new(0),
        };
        let (orphans, _) = store.update(|txn| {
            let txn = InodeTxn::of(txn);
            txn.make_tables()?;
            txn.orphans()
        })?;
        for number in orphans {
            files.forget(number)?;
        }
        Ok(files)
    }

    pub(super) fn now(&self) -> i128 {
        nanos(self.store.volume().now())
    }

    /// The state after all calls so far, but for the queued writes.
    pub(super) fn newest(&self) -> Result<View, StoreError> {
        let view = self.store.volume().newest();
        self.check_running()?;
        Ok(view)
    }

    /// A volume that has ended falls back to its last durable state. Programs must not take that for what they wrote.
    pub(super) fn check_running(&self) -> Result<(), StoreError> {
        self.raw.check_running()
    }

    /// Runs a transaction, and does not wait until it is durable.
    pub(super) fn update<R>(&self, call: impl Fn(&InodeTxn<'_>) -> Result<R, CallError>) -> Result<R, CallError> {
        let mut refused = None;
        let mut transaction = |txn: &WriteTxn| {
            self.check_running()?;
            call(&InodeTxn::of(txn)).map_err(|e| match e {
                CallError::Store(e) => e,
                CallError::Refused(errno) => {
                    refused = Some(errno);
                    StoreError::Other(e.into())
                }
            })
        };
        let done = self.after_queue(|| self.store.update(|txn| transaction(txn)));
        match (done, refused) {
            (Ok((result, _)), _) => Ok(result),
            (Err(_), Some(errno)) => Err(CallError::Refused(errno)),
            (Err(e), None) => Err(e.into()),
        }
    }

    /// Waits until all calls so far are durable, in all files. Once the volume has ended, it fails for good.
    pub fn sync(&self) -> Result<(), StoreError> {
        seeded_bug!(SyncUnawaited: return self.check_running());
        seeded_bug!(FailureForgotten: if self.check_running().is_err() { return Ok(()) });
        self.commit_queue()?;
        self.raw.sync()
    }

    /// Builds an inode, with the default attributes if none are stored.
    fn complete(&self, number: u64, stored: StoredInode) -> Inode {
        let mode = if stored.len.is_some() && number != TOP { libc::S_IFREG | 0o644 } else { libc::S_IFDIR | 0o755 };
        let umask = if number == TOP { 0 } else { self.umask.load(Ordering::Relaxed) };
        let default_attributes = Attributes { mode: mode & !umask, ..self.default_attributes };
        Inode { number, len: stored.len.unwrap_or(0), attributes: stored.attributes.unwrap_or(default_attributes) }
    }

    /// Gives a stored inode the time of its last write, and the length that queued writes give it.
    fn after_writes(&self, mut inode: Inode, queued_len: u64) -> Inode {
        if let Some(times) = self.written.lock().get(&inode.number).filter(|times| times.last > inode.attributes.ctime)
        {
            inode.attributes.mtime = times.last;
            inode.attributes.ctime = times.last;
        }
        Inode { len: inode.len.max(queued_len), ..inode }
    }

    pub(super) fn stat_in(
        &self,
        state: &Inodes,
        queued: &[Arc<PendingWrite>],
        number: u64,
    ) -> Result<Inode, StoreError> {
        let inode = self.complete(number, state.get(number)?);
        self.inodes.keep(number, state.lsn(), inode);
        Ok(self.after_writes(inode, len_after(queued, number, 0)))
    }

    /// Returns a file's inode. It is cached, because the kernel forgets a file's length at each write, and may ask
    /// again each time.
    pub fn stat(&self, number: u64) -> Result<Inode, CallError> {
        let (state, queued_len) = self.queue.queued_len(self.store.volume(), number);
        if let Some(inode) = self.inodes.get(number, state) {
            self.check_running()?;
            return Ok(self.after_writes(inode, queued_len));
        }
        let (view, queued) = self.with_queued(Some(number))?;
        Ok(self.stat_in(&Inodes::of(view)?, &queued, number)?)
    }

    /// Changes attributes within a transaction.
    pub(super) fn change_in(
        &self,
        txn: &InodeTxn<'_>,
        number: u64,
        change: impl FnOnce(&mut Attributes),
    ) -> Result<Inode, CallError> {
        let mut inode = self.after_writes(self.complete(number, txn.get(number)?), 0);
        change(&mut inode.attributes);
        txn.set_attributes(number, inode.attributes)?;
        Ok(inode)
    }

    /// Changes attributes, and with them the time of the last change.
    pub fn set_attributes(&self, number: u64, change: impl Fn(&mut Attributes)) -> Result<Inode, CallError> {
        self.update(|txn| {
            self.change_in(txn, number, |attributes| {
                attributes.ctime = self.now();
                change(attributes);
            })
        })
    }

    /// The kernel does not use the file any more. If it has no name, it is removed.
    pub fn forget(&self, number: u64) -> Result<(), StoreError> {
        self.written.lock().remove(&number);
        self.store.update(|txn| InodeTxn::of(txn).remove_orphan(number)).map(drop)
    }
}

impl Drop for FileSystem {
    fn drop(&mut self) {
        self.quota.end(self.store.volume());
        self.queue.end(self.store.volume());
        *self.store.volume().mounted().lock() = None;
    }
}
