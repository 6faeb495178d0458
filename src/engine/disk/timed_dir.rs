//! A slot's directory as all threads but the slot's workers see it: it can only be read, and no call blocks for long.

use crate::base::clock;
use crate::base::lsn::Slot;
use crate::engine::disk::disk_threads::{clean_up, on_disk, on_disks};
use crate::engine::disk::owning_process::OwningProcess;
use crate::engine::disk::short_timeout::AnswerDeadline;
use crate::engine::disk::work_end::FILES_CLOSED_MAX;
use crate::engine::disk::{ANSWER_MAX, FilePart, SlotDir, SlotDirs, SlotSite};
use crate::engine::format::file_name::FileName;
use std::io;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// The timeout of a page read, after which the reader asks another slot.
pub const READ_MAX: Duration = Duration::from_secs(1);

/// Passes each call to the [threads of its disk](super::disk_threads). It fails with `TimedOut` if they do not answer.
///
/// Page reads take this way too. An io_uring would be faster, but submitting a read can block even with `RWF_NOWAIT`:
/// ext4 first looks up the file's extents, on the disk if they are not cached.
pub(crate) struct TimedDir {
    path: PathBuf,
    /// None only while this is dropped.
    inner: Option<Arc<PacedDir>>,
    owning_process: OwningProcess,
}

struct PacedDir {
    dir: Arc<dyn SlotDir>,
    /// The moving average of a page read's duration, in nanoseconds. Each read has a weight of one eighth.
    pace: AtomicU64,
}

impl PacedDir {
    fn read(&self, part: FilePart) -> io::Result<Vec<u8>> {
        let begun = clock::now();
        let mut read = Vec::new();
        self.dir.read_with(part.name, part.offset, part.len, &mut |bytes| read = bytes.to_vec())?;
        let took = clock::since(begun).as_nanos() as u64;
        let pace = self.pace.load(Ordering::Relaxed);
        self.pace.store(if pace == 0 { took } else { pace - pace / 8 + took / 8 }, Ordering::Relaxed);
        Ok(read)
    }
}

impl TimedDir {
    /// `path` is a directory on the disk that holds the files of `dir`.
    pub fn new(path: PathBuf, dir: Arc<dyn SlotDir>) -> TimedDir {
        let inner = Some(Arc::new(PacedDir { dir, pace: AtomicU64::new(0) }));
        TimedDir { path, inner, owning_process: OwningProcess::new() }
    }

    fn inner(&self) -> &Arc<PacedDir> {
        let Some(inner) = &self.inner else { unreachable!("only the drop takes it") };
        inner
    }

    fn call<T: Send + 'static>(
        &self,
        call: impl FnOnce(&dyn SlotDir) -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let inner = self.inner().clone();
        on_disk(&self.path, ANSWER_MAX, move || call(&*inner.dir))
    }

    /// Makes a call whose result is its default if the disk does not answer.
    fn ask<T: Default + Send + 'static>(&self, call: impl FnOnce(&dyn SlotDir) -> T + Send + 'static) -> T {
        self.call(|dir| Ok(call(dir))).unwrap_or_default()
    }
}

impl Drop for TimedDir {
    /// The last holder of a directory closes its files.
    fn drop(&mut self) {
        let is_last = |inner: &Arc<PacedDir>| Arc::strong_count(&inner.dir) == 1 && self.owning_process.is_here();
        let work = self.inner.take().filter(is_last).map(|inner| (self.path.clone(), move || drop(inner)));
        clean_up(work, FILES_CLOSED_MAX);
    }
}

/// Reads file ranges side by side, and passes each one's index and bytes to `f`. False if the slots have no timed
/// directories, in which case nothing is read.
pub(super) fn read_together(
    dirs: &SlotDirs,
    parts: &[(Slot, FilePart)],
    f: &mut dyn FnMut(usize, io::Result<&[u8]>),
) -> bool {
    let timed = Vec::from_iter(parts.iter().map(|(slot, _)| dirs[slot.index()].as_ref()?.timed()));
    if timed.iter().all(Option::is_none) {
        return false;
    }
    let paths = Vec::from_iter(timed.iter().map(|dir| dir.map(|dir| &dir.path)));
    let reads = timed.iter().zip(parts).map(|(dir, (_, part))| Some((dir.as_ref()?.inner().clone(), *part)));
    let reads = Vec::from_iter(reads);
    let read = move |i: usize| reads[i].as_ref().map(|(dir, part)| dir.read(*part));
    let answers = on_disks(&paths, AnswerDeadline::within(READ_MAX), read, |_| true);
    for (i, answer) in answers.into_iter().enumerate().filter(|(i, _)| timed[*i].is_some()) {
        match answer.flatten() {
            Some(Ok(bytes)) => f(i, Ok(&bytes)),
            Some(Err(e)) => f(i, Err(e)),
            None => f(i, Err(io::ErrorKind::TimedOut.into())),
        }
    }
    true
}

fn only_workers_write() -> io::Result<()> {
    Err(io::Error::new(io::ErrorKind::Unsupported, "only a slot's workers change its files"))
}

impl SlotDir for TimedDir {
    fn list(&self) -> io::Result<Vec<FileName>> {
        self.call(|dir| dir.list())
    }

    fn site(&self) -> io::Result<SlotSite> {
        self.call(|dir| dir.site())
    }

    fn read(&self, name: FileName, offset: u64, len_max: usize) -> io::Result<Vec<u8>> {
        self.call(move |dir| dir.read(name, offset, len_max))
    }

    fn read_with(&self, name: FileName, offset: u64, len: usize, f: &mut dyn FnMut(&[u8])) -> io::Result<()> {
        let inner = self.inner().clone();
        f(&on_disk(&self.path, READ_MAX, move || inner.read(FilePart { name, offset, len }))?);
        Ok(())
    }

    fn pace(&self) -> u64 {
        self.inner().pace.load(Ordering::Relaxed)
    }

    fn holes(&self, name: FileName, range: Range<u64>, limit: usize) -> io::Result<Vec<Range<u64>>> {
        self.call(move |dir| dir.holes(name, range, limit))
    }

    fn has_small_sectors(&self, name: FileName) -> bool {
        self.ask(move |dir| dir.has_small_sectors(name))
    }

    fn follow_replacement(&self) -> bool {
        self.ask(|dir| dir.follow_replacement())
    }

    fn forget_fragments(&self) {
        self.ask(|dir| dir.forget_fragments())
    }

    fn reopen(&self) {
        self.ask(|dir| dir.reopen())
    }

    fn set_failed(&self, has_failed: bool) {
        self.ask(move |dir| dir.set_failed(has_failed))
    }

    fn timed(&self) -> Option<&TimedDir> {
        Some(self)
    }

    fn create_new(&self, _: FileName) -> io::Result<()> {
        only_workers_write()
    }

    fn write_at(&self, _: FileName, _: u64, _: &[u8]) -> io::Result<()> {
        only_workers_write()
    }

    fn allocate(&self, _: FileName, _: u64, _: u64) -> io::Result<()> {
        only_workers_write()
    }

    fn flush(&self, _: FileName) -> io::Result<()> {
        only_workers_write()
    }

    fn drain(&self, _: FileName) -> io::Result<()> {
        only_workers_write()
    }

    fn punch(&self, _: FileName, _: u64, _: u64) -> io::Result<()> {
        only_workers_write()
    }

    fn remove(&self, _: FileName) -> io::Result<()> {
        only_workers_write()
    }
}
