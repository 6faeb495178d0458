//! Lets the kernel cache the files of PostgreSQL's tables and indexes, and keeps their pages whole.
//!
//! The kernel splits a write through its cache wherever the caller's memory is not mapped at that moment, and nothing marks
//! the parts. PostgreSQL writes only whole pages to these files. So a request that ends within a page is such a part, and
//! waits here for the rest. The kernel lets one write at a time into a file.

use crate::base::locks::Mutex;
use crate::mount::error::CallError;
use crate::mount::write_queue::PendingWrite;
use fuser::{Errno, FopenFlags};
use std::collections::HashMap;
use std::sync::Arc;

/// The handle of all files that are open past the cache. The kernel passes each of their writes on as it comes.
pub(super) const DIRECT: u64 = 0;

/// Whether this release of Linux drops cached pages after a direct write, too. An older one drops them only before it, so
/// that a read in between leaves old bytes in the cache for good.
pub(super) fn is_coherent(release: &str) -> bool {
    let mut numbers = release.split(|c: char| !c.is_ascii_digit()).map(|number| number.parse().unwrap_or(0));
    match [(); 3].map(|()| numbers.next().unwrap_or(0u32)) {
        [6, 6, patch] => patch >= 120,
        [6, 12, patch] => patch >= 64,
        version => version >= [6, 18, 3],
    }
}

/// Whether the running kernel [is coherent](is_coherent).
pub(super) fn kernel_is_coherent() -> bool {
    is_coherent(&rustix::system::uname().release().to_string_lossy())
}

/// The meaning of a name to PostgreSQL.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum PostgresName {
    Tablespace,
    Database,
    /// A file of a table or an index.
    Relation,
}

impl PostgresName {
    fn of(directory: Option<PostgresName>, name: &str) -> Option<PostgresName> {
        let is_number = |text: &str| !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
        match directory {
            Some(PostgresName::Tablespace) => is_number(name).then_some(PostgresName::Database),
            Some(PostgresName::Database) => {
                let (fork, segment) = name.split_once('.').unwrap_or((name, "0"));
                let file = ["_fsm", "_vm", "_init"].iter().find_map(|end| fork.strip_suffix(end)).unwrap_or(fork);
                (is_number(file) && is_number(segment)).then_some(PostgresName::Relation)
            }
            _ if name == "global" => Some(PostgresName::Database),
            _ => {
                (name == "base" || name.starts_with("PG_") && name != "PG_VERSION").then_some(PostgresName::Tablespace)
            }
        }
    }
}

/// The files that the kernel caches. There are none until it has a page size.
#[derive(Default)]
pub(super) struct KernelCache(Mutex<CachedFiles>);

#[derive(Default)]
struct CachedFiles {
    page_size: Option<u64>,
    /// For each inode that the kernel knows, the meaning of its name to PostgreSQL.
    names: HashMap<u64, PostgresName>,
    files: HashMap<u64, CachedFile>,
    last_handle: u64,
    /// The handles whose partial page write was discarded, each with whether that was reported to it.
    handles_with_loss: HashMap<u64, bool>,
}

#[derive(Default)]
struct CachedFile {
    handles: u64,
    part: Option<PartOfPage>,
    /// The kernel's cache may have bytes that were dropped or refused.
    is_stale: bool,
    /// The open of this handle empties the kernel's cache. That is done once a request comes by it.
    emptied_by: Option<u64>,
}

struct PartOfPage {
    written: Arc<PendingWrite>,
    by: Caller,
    /// The rest was refused, so the caller knows that the page is not written.
    is_refused: bool,
}

/// An open file, and the thread that uses it.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Caller {
    pub handle: u64,
    pub thread: u32,
}

impl CachedFiles {
    /// Drops the file's part of a page, if it has one whose writer has stopped. Returns whether it counted as written.
    fn drop_part(&mut self, number: u64, has_stopped: impl Fn(Caller) -> bool) -> bool {
        let Some(file) = self.files.get_mut(&number) else { return false };
        let Some(part) = file.part.take_if(|part| has_stopped(part.by)) else { return false };
        file.is_stale = true;
        if !part.is_refused {
            self.handles_with_loss.insert(part.by.handle, false);
        }
        !part.is_refused
    }

    /// Records a request through `handle`, and returns the file's state.
    fn used(&mut self, number: u64, handle: u64) -> Option<&mut CachedFile> {
        let file = self.files.get_mut(&number)?;
        file.emptied_by.take_if(|own| *own == handle);
        Some(file)
    }

    /// Marks a handle's discarded partial write as reported. Returns whether it was reported before, or None if the
    /// handle has lost nothing.
    fn mark_reported(&mut self, handle: u64) -> Option<bool> {
        self.handles_with_loss.get_mut(&handle).map(|is_reported| std::mem::replace(is_reported, true))
    }
}

impl KernelCache {
    pub fn begin(&self, page_size: u64) {
        self.0.lock().page_size.get_or_insert(page_size);
    }

    pub fn page_size(&self) -> Option<u64> {
        self.0.lock().page_size
    }

    /// The kernel has learned the name of an inode.
    pub fn named(&self, directory: u64, name: &str, number: u64) {
        let names = &mut self.0.lock().names;
        match PostgresName::of(names.get(&directory).copied(), name) {
            Some(meaning) => names.insert(number, meaning),
            None => names.remove(&number),
        };
    }

    pub fn is_relation(&self, number: u64) -> bool {
        self.0.lock().names.get(&number) == Some(&PostgresName::Relation)
    }

    /// The kernel has dropped an inode, and its cache with it.
    pub fn forget(&self, number: u64) {
        let mut all = self.0.lock();
        all.names.remove(&number);
        all.files.remove(&number);
    }

    /// The handle and the flags for a file that is opened.
    pub fn open(&self, number: u64, flags: i32) -> (u64, FopenFlags) {
        let direct = FopenFlags::FOPEN_DIRECT_IO | FopenFlags::FOPEN_NOFLUSH;
        let all = &mut *self.0.lock();
        let is_relation = all.page_size.is_some() && all.names.get(&number) == Some(&PostgresName::Relation);
        if !is_relation && !all.files.contains_key(&number) {
            return (DIRECT, direct);
        }
        // If the cache were emptied during a write, a read could fill it with the old bytes.
        let file = all.files.entry(number).or_default();
        let is_as_postgres =
            flags & (libc::O_ACCMODE | libc::O_APPEND | libc::O_DSYNC | libc::O_DIRECT) == libc::O_RDWR;
        if !is_relation || !is_as_postgres || file.is_stale && file.handles > 0 || file.emptied_by.is_some() {
            return (DIRECT, direct | FopenFlags::FOPEN_KEEP_CACHE);
        }
        file.handles += 1;
        all.last_handle += 1;
        let must_empty = std::mem::take(&mut file.is_stale);
        file.emptied_by = must_empty.then_some(all.last_handle);
        (all.last_handle, if must_empty { FopenFlags::empty() } else { FopenFlags::FOPEN_KEEP_CACHE })
    }

    /// Passes the whole pages of a request to `write`, with the part that has waited for it, and keeps the rest.
    pub fn join(
        &self,
        (number, by): (u64, Caller),
        offset: u64,
        bytes: &[u8],
        write: impl FnOnce(u64, &[u8]) -> Result<(), CallError>,
    ) -> Result<(), CallError> {
        let mut all = self.0.lock();
        let page_size = all.page_size.unwrap_or(1);
        let waiting = all.used(number, by.handle).and_then(|file| file.part.as_ref());
        let before =
            waiting.filter(|part| part.by == by && part.written.end() == offset).map(|part| part.written.clone());
        if before.is_none() {
            all.drop_part(number, |_| true);
        }
        drop(all);
        let joined = before.as_ref().map(|before| [&before.bytes, bytes].concat());
        let offset = before.map_or(offset, |before| before.offset);
        let bytes = joined.as_deref().unwrap_or(bytes);
        let (pages, rest) = bytes.split_at(bytes.len() - bytes.len() % page_size as usize);
        let result = match pages {
            _ if !offset.is_multiple_of(page_size) => Err(Errno::EINVAL.into()),
            [] => Ok(()),
            _ => write(offset, pages),
        };
        let mut all = self.0.lock();
        let CachedFile { part, is_stale, .. } = all.files.entry(number).or_default();
        *is_stale |= result.is_err();
        match result {
            Ok(()) if rest.is_empty() => *part = None,
            Ok(()) => {
                let written = PendingWrite { file: number, offset: offset + pages.len() as u64, bytes: rest.into() };
                *part = Some(PartOfPage { written: Arc::new(written), by, is_refused: false });
            }
            Err(_) => {
                if let Some(part) = part {
                    part.is_refused = true;
                }
            }
        }
        result
    }

    /// The part of a page that waits. The kernel counts it as written, so a read into its cache must have it.
    pub fn part(&self, number: u64, handle: u64) -> Option<Arc<PendingWrite>> {
        Some(self.0.lock().used(number, handle)?.part.as_ref()?.written.clone())
    }

    /// Discards the file's waiting partial page. The caller's request holds the kernel's lock of the file, so no write
    /// through the cache is in progress.
    pub fn changes(&self, number: u64) {
        self.0.lock().drop_part(number, |_| true);
    }

    /// The file is synced, under its lock. Returns whether it has lost the part of a page just now, or the handle ever has.
    pub fn sync_fails(&self, number: u64, handle: u64) -> bool {
        let mut all = self.0.lock();
        let has_dropped = all.drop_part(number, |_| true);
        all.mark_reported(handle).is_some() || has_dropped
    }

    /// A thread closes the file. Returns whether its handle has lost the part of a page, and was not told yet.
    pub fn has_lost(&self, number: u64, by: Caller) -> bool {
        let mut all = self.0.lock();
        all.drop_part(number, |writer| writer == by);
        all.mark_reported(by.handle) == Some(false)
    }

    /// A handle of [`KernelCache::open`] is closed for good. Returns the same as [`KernelCache::has_lost`].
    pub fn release(&self, number: u64, handle: u64) -> bool {
        let mut all = self.0.lock();
        all.drop_part(number, |writer| writer.handle == handle);
        if let Some(file) = all.used(number, handle) {
            file.handles = file.handles.saturating_sub(1);
        }
        all.handles_with_loss.remove(&handle) == Some(false)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_kernels_that_drop_pages_after_a_direct_write_are_coherent() {
        for release in ["6.6.120", "6.12.64+deb13-amd64", "6.18.3-arch1", "6.19.0-rc4", "7.0"] {
            assert!(is_coherent(release), "{release}");
        }
        for release in ["5.15.200", "6.6.119", "6.8.0-124-generic", "6.12.0-124.el10", "6.17.13", "6.18.2", "", "x"] {
            assert!(!is_coherent(release), "{release}");
        }
    }

    #[test]
    fn only_the_files_of_tables_and_indexes_are_relations() {
        let is_relation = |path: &str| path.split('/').fold(None, PostgresName::of) == Some(PostgresName::Relation);
        for path in ["base/5/16384", "pg/base/5/1_fsm", "base/5/1_vm.2", "global/1262", "t/PG_15_202209061/5/7.1"] {
            assert!(is_relation(path), "{path}");
        }
        let others =
            ["base/5/PG_VERSION", "base/5/pg_internal.init.7", "global/pg_control", "base/pgsql_tmp/1", "2024/1"];
        for path in others.into_iter().chain(["pg_wal/000000010000000000000001", "pg_xact/0000", "base/5/1.x"]) {
            assert!(!is_relation(path), "{path}");
        }
    }

    #[test]
    fn parts_are_joined_and_a_part_without_its_rest_is_never_written() {
        let cache = KernelCache::default();
        cache.begin(8);
        cache.named(0, "global", 1);
        cache.named(1, "7", 2);
        let by = Caller { handle: cache.open(2, libc::O_RDWR).0, thread: 1 };
        let mut stored = Vec::new();
        let mut write = |offset, bytes: &str, has_space: bool| {
            let store = |offset, bytes: &[u8]| {
                stored.extend(has_space.then(|| (offset, String::from_utf8_lossy(bytes).into_owned())));
                if has_space { Ok(()) } else { Err(Errno::ENOSPC.into()) }
            };
            cache.join((2, by), offset, bytes.as_bytes(), store).is_ok()
        };
        assert!(write(8, "abc", true) && write(11, "d", true) && write(12, "efghij", true));
        assert!(cache.part(2, by.handle).is_some_and(|part| part.offset == 16 && part.bytes == b"ij"));
        // A forked child closes its descriptor.
        assert!(!cache.has_lost(2, Caller { thread: 2, ..by }));
        assert!(!write(18, "klmnop", false) && write(18, "klmnop", true) && !cache.has_lost(2, by));
        assert!(!write(3, "x", true));
        assert!(write(0, "full", true) && !write(4, "disk", false) && !cache.has_lost(2, by));
        assert!(write(0, "kill", true) && cache.has_lost(2, by) && cache.part(2, by.handle).is_none());
        assert!(cache.sync_fails(2, by.handle) && cache.sync_fails(2, by.handle) && !cache.sync_fails(2, DIRECT));
        // Another program syncs the file.
        assert!(write(0, "more", true) && cache.sync_fails(2, DIRECT) && cache.has_lost(2, by));
        assert_eq!(stored, [(8, "abcdefgh".to_string()), (16, "ijklmnop".to_string())]);
        // The kernel's cache is passed by until it can be emptied.
        assert_eq!(cache.open(2, libc::O_RDWR).0, DIRECT);
        assert!(!cache.release(2, by.handle));
        let (emptying, flags) = cache.open(2, libc::O_RDWR);
        assert_eq!((flags, cache.open(2, libc::O_RDWR).0), (FopenFlags::empty(), DIRECT));
        assert!(cache.part(2, emptying).is_none());
        assert_eq!(cache.open(2, libc::O_RDWR).1, FopenFlags::FOPEN_KEEP_CACHE);
    }
}
