//! Translates the kernel's requests into calls of the file system.

use crate::base::locks::Mutex;
use crate::health::panics;
use crate::mount::busy_poll::BusyPoll;
use crate::mount::error::{CallError, MountNotices, Notice};
use crate::mount::file_overlay::FileOverlay;
use crate::mount::file_system::{Inode, nanos};
use crate::mount::kernel_cache::{Caller, DIRECT, KernelCache, kernel_is_coherent};
use crate::mount::listener_threads::Listeners;
use crate::mount::names::NAME_MAX;
use crate::mount::positions::{END, FIRST, Positions, Resume};
use crate::store::error::StoreError;
use crate::store::raw::inodes::Name;
use fuser::{
    Errno, FallocateFlags, FileAttr, FileHandle, FileType, FopenFlags, Generation, INodeNo, InitFlags, KernelConfig,
    LockOwner, Mode, OpenFlags, Owner, RenameFlags, ReplyAttr, ReplyCreate, ReplyData, ReplyDirectory, ReplyEmpty,
    ReplyEntry, ReplyOpen, ReplyStatfs, ReplyWrite, Request, SecurityContext, SetAttr, TimeOrNow, WriteFlags,
};
use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::ffi::OsStr;
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Once};
use std::time::{Duration, SystemTime};

/// The longest write request. It is a multiple of every database's page, and fits one MTR.
const WRITE_MAX: usize = 1 << 20;
/// The kernel keeps names and attributes this long.
const TTL: Duration = Duration::from_secs(1);

/// The file system as the kernel sees it.
pub(super) struct Fuse {
    files: Arc<FileOverlay>,
    busy_poll: Arc<BusyPoll>,
    listeners: Arc<Listeners>,
    cache: Arc<KernelCache>,
    notices: Arc<MountNotices>,
    /// The kernel's references to each inode.
    references: Mutex<HashMap<u64, u64>>,
    positions: Mutex<Positions>,
    /// The number of directories that were opened.
    handles: AtomicU64,
    postgres: Once,
    mariadb: Once,
    split: Once,
}

/// The kernel's top directory is 1, and the store's is 0.
fn number(inode: INodeNo) -> u64 {
    inode.0.wrapping_sub(1)
}

fn named(directory: INodeNo, name: &OsStr) -> Result<Name<'_>, Errno> {
    if name.len() > NAME_MAX {
        return Err(Errno::ENAMETOOLONG);
    }
    Ok((number(directory), name.to_str().ok_or(Errno::EILSEQ)?))
}

fn time(nanos: i128) -> SystemTime {
    let magnitude = nanos.unsigned_abs();
    let distance = Duration::new((magnitude / 1_000_000_000) as u64, (magnitude % 1_000_000_000) as u32);
    let epoch = SystemTime::UNIX_EPOCH;
    let time = if nanos < 0 { epoch.checked_sub(distance) } else { epoch.checked_add(distance) };
    time.unwrap_or(epoch)
}

/// Each type of file, with its bits in a mode.
const KINDS: [(FileType, u32); 7] = [
    (FileType::RegularFile, libc::S_IFREG),
    (FileType::Directory, libc::S_IFDIR),
    (FileType::Symlink, libc::S_IFLNK),
    (FileType::NamedPipe, libc::S_IFIFO),
    (FileType::Socket, libc::S_IFSOCK),
    (FileType::CharDevice, libc::S_IFCHR),
    (FileType::BlockDevice, libc::S_IFBLK),
];

/// The mode as it is stored: the type and the permissions.
fn full_mode(kind: FileType, permissions: Mode) -> u32 {
    KINDS.iter().find(|known| known.0 == kind).map_or(libc::S_IFREG, |known| known.1) | u32::from(permissions.bits())
}

fn attr(Inode { number, len, attributes: a }: Inode) -> FileAttr {
    let kind =
        KINDS.iter().find(|known| known.1 == a.mode & libc::S_IFMT).map_or(FileType::RegularFile, |known| known.0);
    FileAttr {
        ino: INodeNo(number.wrapping_add(1)),
        size: len,
        blocks: len.div_ceil(512),
        atime: time(a.atime),
        mtime: time(a.mtime),
        ctime: time(a.ctime),
        crtime: SystemTime::UNIX_EPOCH,
        kind,
        perm: (a.mode & !libc::S_IFMT) as u16,
        nlink: a.links,
        uid: a.uid,
        gid: a.gid,
        rdev: a.device,
        blksize: 16 << 10,
        flags: 0,
    }
}

/// Whether a request looks like the first part of a longer write from unaligned memory: it lacks less than a page of
/// memory to be the longest one.
fn may_be_split(len: usize) -> bool {
    (WRITE_MAX - rustix::param::page_size() + 1..WRITE_MAX).contains(&len)
}

/// Answers a request with the value of a call, or with its error. Only the call may wait: before and after it the thread
/// counts as one that listens.
macro_rules! answer {
    ($fuse:ident, $reply:ident, $call:expr) => {
        answer!($fuse, $reply, $call, () => $reply.ok())
    };
    ($fuse:ident, $reply:ident, $call:expr, $value:pat => $ok:expr) => {{
        let (result, should_park) = $fuse.listeners.work(|| $fuse.run(|| $call));
        match result {
            Ok($value) => $ok,
            Err(errno) => $reply.error(errno),
        }
        if should_park { $fuse.listeners.park() } else { $fuse.busy_poll.after_answer() }
    }};
}

impl Fuse {
    pub fn new(
        files: Arc<FileOverlay>,
        busy_poll: Arc<BusyPoll>,
        cache: Arc<KernelCache>,
        notices: Arc<MountNotices>,
    ) -> Fuse {
        let (listeners, references, positions, handles) = Default::default();
        let [postgres, mariadb, split] = [const { Once::new() }; 3];
        Fuse { files, busy_poll, listeners, cache, notices, references, positions, handles, postgres, mariadb, split }
    }

    fn run<R>(&self, call: impl FnOnce() -> Result<R, CallError>) -> Result<R, Errno> {
        // A thread that has panicked would leave the mount without an answer.
        panics::caught(call).map_err(|_| Errno::EIO)?.map_err(|e| match e {
            CallError::Refused(errno) => errno,
            CallError::Store(e) if e.is_full() => Errno::ENOSPC,
            CallError::Store(StoreError::TooLong { .. }) => Errno::EFBIG,
            CallError::Store(StoreError::FileIsGone) => Errno::ESTALE,
            CallError::Store(e) => {
                self.notices.report(Notice::Failed(e));
                Errno::EIO
            }
        })
    }

    fn drop_references(&self, number: u64, count: u64) {
        // Hold the lock to the end. Otherwise the file could be opened and unlinked meanwhile, and be removed while it
        // is open.
        let mut references = self.references.lock();
        let Entry::Occupied(mut left) = references.entry(number) else { return };
        *left.get_mut() = left.get().saturating_sub(count);
        if *left.get() == 0 {
            left.remove();
            self.cache.forget(number);
            self.files.stored.redo_logs.forget(number);
            // After an error the next mount removes the file.
            if let Err(e) = self.files.forget(number) {
                self.notices.report(Notice::Failed(e));
            }
        }
    }

    /// The handle and the flags for a file that is opened. InnoDB's threads need not take turns to write the pages of one file.
    fn open_file(&self, number: u64, flags: i32) -> (u64, FopenFlags) {
        let (handle, mut flags) = self.cache.open(number, flags);
        let is_uncached = handle == DIRECT && !flags.contains(FopenFlags::FOPEN_KEEP_CACHE);
        flags.set(FopenFlags::FOPEN_PARALLEL_DIRECT_WRITES, is_uncached && self.mariadb.is_completed());
        (handle, flags)
    }

    /// Runs a call that finds or makes a name, and counts the kernel's reference to its inode.
    fn by_name(
        &self,
        (directory, name): (INodeNo, &OsStr),
        call: impl FnOnce(Name<'_>) -> Result<Inode, CallError>,
    ) -> Result<FileAttr, CallError> {
        let name = named(directory, name)?;
        let inode = call(name)?;
        self.cache.named(name.0, name.1, inode.number);
        self.files.stored.redo_logs.named(name.1, inode.number);
        *self.references.lock().entry(inode.number).or_default() += 1;
        Ok(attr(inode))
    }

    fn entry(
        &self,
        reply: ReplyEntry,
        name: (INodeNo, &OsStr),
        call: impl FnOnce(Name<'_>) -> Result<Inode, CallError>,
    ) {
        answer!(self, reply, self.by_name(name, call), found => reply.entry(&TTL, &found, Generation(0)));
    }

    /// Fills the answer with the entries from a position on. The first two are `.` and `..`.
    fn list(
        &self,
        directory: INodeNo,
        handle: u64,
        position: u64,
        reply: &mut ReplyDirectory,
    ) -> Result<(), CallError> {
        if position == END || position == 0 && reply.add(directory, 1, FileType::Directory, ".") {
            return Ok(());
        }
        let resume = self.positions.lock().resume(handle, position)?;
        let (from, mut skipped) = match resume {
            Resume::At(name) => (name, 0),
            Resume::Skipping(count) => ("".into(), count),
        };
        let position_min = FIRST + skipped;
        // An entry carries the position of the next one, so it waits until that is known.
        let mut waiting = (position < FIRST).then(|| (directory, FileType::Directory, String::from("..")));
        self.files.list((number(directory), &from), |name, inode| {
            if skipped > 0 {
                skipped -= 1;
                return true;
            }
            let next = self.positions.lock().of(handle, name, position_min);
            let is_full = waiting.take().is_some_and(|(ino, kind, name)| reply.add(ino, next, kind, name));
            let FileAttr { ino, kind, .. } = attr(inode);
            waiting = (!is_full).then(|| (ino, kind, name.into()));
            !is_full
        })?;
        if let Some((ino, kind, name)) = waiting {
            // If it does not fit, the next request begins with it.
            let _ = reply.add(ino, END, kind, name);
        }
        Ok(())
    }

    /// Small files are exempt, because the statements that free space create some.
    fn check_reserve(&self, file: u64, offset: u64, len: u64) -> Result<(), CallError> {
        let stored = &self.files.stored;
        let end = offset.saturating_add(len);
        if end <= 1 << 20 || !stored.quota.keeps_reserve.load(Ordering::Relaxed) || !self.cache.is_relation(file) {
            return Ok(());
        }
        // The store takes the number of a temporary table for that of a directory. Its errors show in the call itself.
        let grows = || stored.stat(file).is_ok_and(|inode| end > inode.len && !inode.attributes.is_directory());
        stored.quota.admit_to_table(&stored.raw, len, grows)
    }

    /// Fails if the part of a page is lost.
    fn check_pages(&self, is_lost: bool) -> Result<(), CallError> {
        if is_lost {
            self.notices.report(Notice::PartOfPage);
            return Err(Errno::EIO.into());
        }
        Ok(())
    }
}

impl fuser::Filesystem for Fuse {
    fn init(&mut self, _: &Request, config: &mut KernelConfig) -> io::Result<()> {
        // `EXPLICIT_INVAL_DATA` makes the kernel keep its cache when a length changes. `DIRECT_IO_ALLOW_MMAP` allows
        // shared mappings.
        if kernel_is_coherent() {
            let wanted = InitFlags::FUSE_EXPLICIT_INVAL_DATA | InitFlags::FUSE_DIRECT_IO_ALLOW_MMAP;
            config
                .add_capabilities(wanted & config.capabilities())
                .map_err(|flags| io::Error::other(format!("{flags:?}")))?;
        }
        // The parts of a long direct write must arrive in order, so that a crash leaves no hole in it.
        config.remove_capabilities(InitFlags::FUSE_ASYNC_DIO);
        let set = config.set_max_write(WRITE_MAX as u32);
        set.map(drop).map_err(|write_max| io::Error::other(format!("writes are limited to {write_max} bytes")))
    }

    fn destroy(&self) {
        self.notices.report(Notice::Unmounted);
    }

    fn lookup(&self, _: &Request, directory: INodeNo, name: &OsStr, reply: ReplyEntry) {
        self.entry(reply, (directory, name), |name| {
            match name.1 {
                "PG_VERSION" => self.postgres.call_once(|| self.notices.report(Notice::PostgreSql)),
                "ibdata1" => self.mariadb.call_once(|| self.notices.report(Notice::MariaDb)),
                _ => (),
            }
            self.files.look_up(name)
        });
    }

    fn forget(&self, _: &Request, inode: INodeNo, count: u64) {
        // The kernel forgets many inodes in one request, so this thread must not park now.
        self.listeners.work_without_parking(|| self.drop_references(number(inode), count));
    }

    fn getattr(&self, _: &Request, inode: INodeNo, _: Option<FileHandle>, reply: ReplyAttr) {
        answer!(self, reply, self.files.stat(number(inode)), inode => reply.attr(&TTL, &attr(inode)));
    }

    fn setattr(&self, _: &Request, inode: INodeNo, changes: SetAttr, _: Option<FileHandle>, _: bool, reply: ReplyAttr) {
        let SetAttr { mode, uid, gid, size: len, atime, mtime, .. } = changes;
        let call = || {
            if let Some(len) = len {
                self.cache.changes(number(inode));
                self.files.set_len(number(inode), len)?;
            }
            self.files.close(number(inode))?;
            self.files.set_attributes(number(inode), |a| {
                let now = a.ctime;
                let time = |time| if let TimeOrNow::SpecificTime(time) = time { nanos(time) } else { now };
                a.mode = mode.map_or(a.mode, |mode| a.mode & libc::S_IFMT | u32::from(mode.bits()));
                (a.uid, a.gid) = (uid.unwrap_or(a.uid), gid.unwrap_or(a.gid));
                a.atime = atime.map_or(a.atime, time);
                a.mtime = mtime.or(len.map(|_| TimeOrNow::Now)).map_or(a.mtime, time);
            })
        };
        answer!(self, reply, call(), inode => reply.attr(&TTL, &attr(inode)));
    }

    fn readlink(&self, _: &Request, inode: INodeNo, reply: ReplyData) {
        answer!(self, reply, self.files.read(number(inode), 0, libc::PATH_MAX as usize, false), target => reply.data(&target));
    }

    fn mknod(
        &self,
        _: &Request,
        at: INodeNo,
        name: &OsStr,
        kind: FileType,
        mode: Mode,
        _: Mode,
        dev: u32,
        by: Owner,
        _: &[SecurityContext<'_>],
        reply: ReplyEntry,
    ) {
        let mode = full_mode(kind, mode);
        self.entry(reply, (at, name), |name| self.files.make(name, [mode, by.uid, by.gid, dev], &[]));
    }

    fn mkdir(
        &self,
        _: &Request,
        at: INodeNo,
        name: &OsStr,
        mode: Mode,
        _: Mode,
        by: Owner,
        _: &[SecurityContext<'_>],
        reply: ReplyEntry,
    ) {
        let mode = full_mode(FileType::Directory, mode);
        self.entry(reply, (at, name), |name| self.files.make(name, [mode, by.uid, by.gid, 0], &[]));
    }

    fn symlink(
        &self,
        _: &Request,
        at: INodeNo,
        name: &OsStr,
        target: &Path,
        by: Owner,
        _: &[SecurityContext<'_>],
        reply: ReplyEntry,
    ) {
        let mode = libc::S_IFLNK | 0o777;
        let check = self.notices.link_check.lock().as_ref().and_then(std::sync::Weak::upgrade);
        self.entry(reply, (at, name), |name| {
            if check.is_some_and(|check| !check(name.1, target)) {
                return Err(Errno::EPERM.into());
            }
            self.files.make(name, [mode, by.uid, by.gid, 0], target.as_os_str().as_bytes())
        });
    }

    fn create(
        &self,
        _: &Request,
        at: INodeNo,
        name: &OsStr,
        mode: Mode,
        _: Mode,
        flags: OpenFlags,
        _: bool,
        by: Owner,
        _: &[SecurityContext<'_>],
        reply: ReplyCreate,
    ) {
        let mode = full_mode(FileType::RegularFile, mode);
        let make = |name: Name<'_>| self.files.make(name, [mode, by.uid, by.gid, 0], &[]);
        answer!(self, reply, self.by_name((at, name), make), made => {
            let (handle, flags) = self.open_file(number(made.ino), flags.0);
            reply.created(&TTL, &made, Generation(0), FileHandle(handle), flags);
        });
    }

    fn link(&self, _: &Request, inode: INodeNo, at: INodeNo, name: &OsStr, reply: ReplyEntry) {
        self.entry(reply, (at, name), |name| self.files.link(number(inode), name));
    }

    fn unlink(&self, _: &Request, at: INodeNo, name: &OsStr, reply: ReplyEmpty) {
        answer!(self, reply, self.files.unlink(named(at, name)?));
    }

    fn rmdir(&self, request: &Request, at: INodeNo, name: &OsStr, reply: ReplyEmpty) {
        self.unlink(request, at, name, reply);
    }

    fn rename(
        &self,
        _: &Request,
        from: INodeNo,
        old: &OsStr,
        to: INodeNo,
        new: &OsStr,
        flags: RenameFlags,
        _: Option<Owner>,
        reply: ReplyEmpty,
    ) {
        // The kernel has checked this flag.
        if !RenameFlags::RENAME_NOREPLACE.contains(flags) {
            return reply.error(Errno::EINVAL);
        }
        answer!(self, reply, self.files.rename(named(from, old)?, named(to, new)?));
    }

    fn open(&self, _: &Request, inode: INodeNo, flags: OpenFlags, _: bool, reply: ReplyOpen) {
        let (handle, flags) = self.open_file(number(inode), flags.0);
        reply.opened(FileHandle(handle), flags);
    }

    fn read(
        &self,
        _: &Request,
        inode: INodeNo,
        handle: FileHandle,
        offset: u64,
        len: u32,
        flags: OpenFlags,
        owner: Option<LockOwner>,
        reply: ReplyData,
    ) {
        let call = || {
            // A read without an owner fills the kernel's cache, as for a mapping.
            let fills_cache = handle.0 != DIRECT || owner.is_none();
            let part = if fills_cache { self.cache.part(number(inode), handle.0) } else { None };
            // The kernel reads ahead, so its requests do not tell how much the program writes at once.
            let has_smaller_pages =
                handle.0 != DIRECT && self.cache.page_size() < Some(self.files.stored.raw.volume().page_size() as u64);
            let may_overwrite = flags.0 & libc::O_ACCMODE == libc::O_RDWR && !has_smaller_pages;
            let mut bytes = self.files.read(number(inode), offset, len as usize, may_overwrite)?;
            if let Some(part) = part {
                bytes.resize(bytes.len().max(part.end().saturating_sub(offset).min(len.into()) as usize), 0);
                part.copy_into(offset, &mut bytes);
            }
            Ok(bytes)
        };
        answer!(self, reply, call(), bytes => reply.data(&bytes));
    }

    fn write(
        &self,
        request: &Request,
        inode: INodeNo,
        handle: FileHandle,
        offset: u64,
        bytes: &[u8],
        how: WriteFlags,
        flags: OpenFlags,
        _: Option<LockOwner>,
        reply: ReplyWrite,
    ) {
        let file = number(inode);
        let drops_privileges = how.contains(WriteFlags::FUSE_WRITE_KILL_SUIDGID);
        let write = |offset, bytes: &[u8]| {
            self.check_reserve(file, offset, bytes.len() as u64)?;
            self.files.write(file, offset, bytes, drops_privileges, flags.0)
        };
        let call = || {
            // The kernel writes back what was changed through a shared mapping.
            if how.contains(WriteFlags::FUSE_WRITE_CACHE) {
                return write(offset, bytes);
            }
            if handle.0 != DIRECT {
                return self.cache.join(
                    (file, Caller { handle: handle.0, thread: request.pid() }),
                    offset,
                    bytes,
                    write,
                );
            }
            if may_be_split(bytes.len()) && (self.postgres.is_completed() || self.mariadb.is_completed()) {
                self.split.call_once(|| self.notices.report(Notice::SplitWrite));
            }
            self.cache.changes(file);
            write(offset, bytes)
        };
        answer!(self, reply, call(), () => reply.written(bytes.len() as u32));
    }

    fn fallocate(
        &self,
        _: &Request,
        inode: INodeNo,
        _: FileHandle,
        at: u64,
        len: u64,
        mode: FallocateFlags,
        reply: ReplyEmpty,
    ) {
        if !mode.is_empty() {
            return reply.error(Errno::EOPNOTSUPP);
        }
        let file = number(inode);
        let call = || {
            self.check_reserve(file, at, len)?;
            self.files.allocate(file, at, len)
        };
        answer!(self, reply, call());
    }

    fn flush(&self, request: &Request, inode: INodeNo, handle: FileHandle, _: LockOwner, reply: ReplyEmpty) {
        let by = Caller { handle: handle.0, thread: request.pid() };
        answer!(self, reply, self.check_pages(handle.0 != DIRECT && self.cache.has_lost(number(inode), by)));
    }

    fn release(
        &self,
        _: &Request,
        inode: INodeNo,
        handle: FileHandle,
        _: OpenFlags,
        _: Option<LockOwner>,
        _: bool,
        reply: ReplyEmpty,
    ) {
        let call = || {
            if handle.0 != DIRECT && self.cache.release(number(inode), handle.0) {
                self.notices.report(Notice::PartOfPage);
            }
            self.files.close(number(inode))
        };
        answer!(self, reply, call());
    }

    fn fsync(&self, _: &Request, inode: INodeNo, handle: FileHandle, _: bool, reply: ReplyEmpty) {
        let call = || {
            self.check_pages(self.cache.sync_fails(number(inode), handle.0))?;
            Ok(self.files.stored.sync()?)
        };
        answer!(self, reply, call());
    }

    fn fsyncdir(&self, request: &Request, inode: INodeNo, _: FileHandle, _: bool, reply: ReplyEmpty) {
        self.syncfs(request, inode, reply);
    }

    fn syncfs(&self, _: &Request, _: INodeNo, reply: ReplyEmpty) {
        answer!(self, reply, Ok(self.files.stored.sync()?));
    }

    fn opendir(&self, _: &Request, _: INodeNo, _: OpenFlags, reply: ReplyOpen) {
        reply.opened(FileHandle(self.handles.fetch_add(1, Ordering::Relaxed)), FopenFlags::empty());
    }

    fn readdir(&self, _: &Request, directory: INodeNo, handle: FileHandle, offset: u64, mut reply: ReplyDirectory) {
        answer!(self, reply, self.list(directory, handle.0, offset, &mut reply));
    }

    fn releasedir(&self, _: &Request, _: INodeNo, handle: FileHandle, _: OpenFlags, reply: ReplyEmpty) {
        self.positions.lock().close(handle.0);
        reply.ok();
    }

    fn statfs(&self, _: &Request, _: INodeNo, reply: ReplyStatfs) {
        let volume = self.files.stored.store.volume();
        let size = volume.page_size() as u32;
        answer!(self, reply, Ok(self.files.stored.quota.measure(volume)), capacity => {
            reply.statfs(capacity.pages, capacity.free, capacity.free, 0, 0, size, NAME_MAX as u32, size)
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::options::Options;
    use crate::health::condition::ConditionKind;
    use crate::mount::file_system::FileSystem;
    use crate::store::Store;

    #[test]
    fn a_panic_in_a_call_is_answered_and_is_a_condition() {
        // A recorded panic would be a condition in all other tests.
        if !crate::own_process::in_own_process(a_panic_in_a_call_is_answered_and_is_a_condition) {
            return;
        }
        let dir = tempfile::tempdir_in(env!("CARGO_MANIFEST_DIR")).unwrap();
        let store = Store::create(dir.path(), &Options::default()).unwrap();
        let files = Arc::new(FileOverlay::new(FileSystem::open(&store, "/mnt".as_ref()).unwrap()));
        let fuse = Fuse::new(files, Arc::default(), Arc::default(), Arc::new(MountNotices::new(drop)));
        assert!(fuse.run::<()>(|| panic!("a seeded panic")).is_err_and(|errno| errno == Errno::EIO));
        assert!(store.volume().health().condition(ConditionKind::ThreadPanicked).is_some());
        assert!(fuse.run(|| Ok(fuse.files.stored.sync()?)).is_ok());
    }
}
