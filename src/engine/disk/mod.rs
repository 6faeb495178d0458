//! The interface to one slot's directory, [`SlotDir`], and to several at once, [`Fleet`]. The submodules implement them
//! with system calls.
//!
//! Only a slot's workers and the threads of `disk_threads` make a call that may block on a disk. All others read a slot
//! through a `timed_dir`, and so wait with a deadline.
//!
//! The simulator implements both in memory. This module knows files' names and bytes; the protocol is left to the
//! modules above.

pub(crate) mod alarm;
pub(crate) mod block_size;
pub(crate) mod boxed_answer;
pub(crate) mod buffers;
pub(crate) mod disk_threads;
pub(crate) mod file;
pub(crate) mod file_system;
pub(crate) mod limits;
pub(crate) mod memory_files;
pub(crate) mod mount;
pub(crate) mod mount_table;
pub(crate) mod overwrites;
pub(crate) mod own_ring;
pub(crate) mod owner;
pub(crate) mod owning_process;
pub(crate) mod process_wide;
pub(crate) mod scratch_file;
pub(crate) mod short_timeout;
pub(crate) mod slot_disks;
pub(crate) mod thread_pool;
pub(crate) mod timed_dir;
pub(crate) mod unnamed_files;
pub(crate) mod watch;
pub(crate) mod watch_thread;
pub(crate) mod work_end;

use crate::base::lsn::{SLOTS, Slot, SlotSet, format};
use crate::base::sync::Arc;
use crate::config::options::EPOCHS_LISTED;
use crate::engine::format::file_name::FileName;
use crate::engine::format::superblock::SuperblockCopies;
use crate::engine::format::tail_file::{self, GroupRanges, Seeds};
use crate::engine::quorum::mounts::{SlotMount, SlotMounts};
use crate::error::SlotFault;
use crate::os::WriteMode;
use std::io;
use std::ops::Range;
use std::path::PathBuf;
use std::time::Duration;

/// The directories that can be reached, by slot.
pub(crate) type SlotDirs = [Option<Arc<dyn SlotDir>>; SLOTS];

/// The location of a slot's directory, or where it would be created.
#[derive(Clone, Debug, Default)]
pub(crate) struct SlotSite {
    /// The mount that holds the slot; `None` if unknown.
    pub mount: Option<SlotMount>,
    /// True if the slot's directory exists.
    pub exists: bool,
    pub path: PathBuf,
}

/// A byte range of a slot's file, for a page read.
#[derive(Clone, Copy, Debug)]
pub(crate) struct FilePart {
    pub name: FileName,
    pub offset: u64,
    pub len: usize,
}

/// One slot's directory. A call on real files may block indefinitely, and this layer retries none.
pub(crate) trait SlotDir: Send + Sync {
    /// The slot's files. Files with other names are left out.
    fn list(&self) -> io::Result<Vec<FileName>>;

    /// Finds the location of the slot's directory. If the directory is missing and the next operation creates it, it is
    /// created at the location that is returned here.
    fn site(&self) -> io::Result<SlotSite> {
        Ok(SlotSite::default())
    }

    /// Creates an empty file, durably. An error if it exists.
    fn create_new(&self, name: FileName) -> io::Result<()>;

    /// Reads at most `len_max` bytes; fewer only at the end of the file. Takes memory only for bytes that exist.
    fn read(&self, name: FileName, offset: u64, len_max: usize) -> io::Result<Vec<u8>>;

    /// Reads at most `len` bytes for a page read, and passes them to `f`.
    fn read_with(&self, name: FileName, offset: u64, len: usize, f: &mut dyn FnMut(&[u8])) -> io::Result<()> {
        f(&self.read(name, offset, len)?);
        Ok(())
    }

    /// Reads several file ranges as [`SlotDir::read_with`] does. Passes each range's index and bytes to `f`.
    fn read_parts(&self, parts: &[FilePart], f: &mut dyn FnMut(usize, io::Result<&[u8]>)) {
        for (i, part) in parts.iter().enumerate() {
            if let Err(e) = self.read_with(part.name, part.offset, part.len, &mut |bytes| f(i, Ok(bytes))) {
                f(i, Err(e));
            }
        }
    }

    /// The maximum number of epochs that a manifest lists before it leaves out old ones. Simulated volumes use a
    /// smaller number.
    fn epochs_listed(&self) -> usize {
        EPOCHS_LISTED
    }

    /// The average duration of recent page reads, in nanoseconds; 0 if there were none.
    fn pace(&self) -> u64 {
        0
    }

    /// Reads as [`SlotDir::read`] does. A directory in memory returns its own bytes without a copy.
    fn read_shared(&self, name: FileName, offset: u64, len_max: usize) -> io::Result<std::sync::Arc<Vec<u8>>> {
        self.read(name, offset, len_max).map(std::sync::Arc::new)
    }

    /// Reads at most `len_max` bytes in one call and passes them to `f`. May pass no bytes where all are zeros.
    fn scan(&self, name: FileName, offset: u64, len_max: usize, f: &mut dyn FnMut(&[u8])) -> io::Result<()> {
        f(&self.read_shared(name, offset, len_max)?);
        Ok(())
    }

    /// Reads as [`SlotDir::read`] does, into memory that can be written to another slot without a copy.
    fn read_owned(&self, name: FileName, offset: u64, len_max: usize) -> io::Result<bytes::Bytes> {
        self.read_shared(name, offset, len_max).map(owned)
    }

    /// Reads `count` consecutive frames, in one call if possible, because each call waits long while the disk is
    /// written.
    fn read_frames(&self, name: FileName, offset: u64, count: usize) -> io::Result<Vec<bytes::Bytes>> {
        let frame = |i| self.read_owned(name, offset + i as u64 * format::FRAME, format::FRAME as usize);
        (0..count).map(frame).collect()
    }

    /// The decoded superblocks for bytes just read from a file, if the directory has them cached. A directory in memory
    /// does, which saves decoding.
    fn places(&self, _: FileName, _bytes: &std::sync::Arc<Vec<u8>>) -> Option<SuperblockCopies> {
        None
    }

    /// Lists the valid groups in `bytes`, which were just read from a tail file. An in-memory directory caches the
    /// result.
    fn groups(&self, _: FileName, bytes: &std::sync::Arc<Vec<u8>>, of: Seeds) -> GroupRanges {
        tail_file::verified_groups(bytes, of)
    }

    /// The first `limit` holes in a range of a file: nothing was written there, or the file ends before. Holes read as
    /// zeros. A directory that cannot tell reports none.
    fn holes(&self, _name: FileName, _range: Range<u64>, _limit: usize) -> io::Result<Vec<Range<u64>>> {
        Ok(Vec::new())
    }

    /// Whether a 512-byte sector of the file can be read even if its neighbors cannot.
    fn has_small_sectors(&self, _name: FileName) -> bool {
        false
    }

    /// Whether the file system punches holes, and tells where they are.
    fn has_holes(&self) -> io::Result<bool> {
        Ok(true)
    }

    /// Writes durably. Creates the file if it is missing, durably too. Offset and length are multiples of the block.
    fn write_at(&self, name: FileName, offset: u64, bytes: &[u8]) -> io::Result<()>;

    /// Writes a range. It is durable after the next flush.
    fn write_unflushed(&self, name: FileName, offset: u64, bytes: &[u8]) -> io::Result<()> {
        self.write_at(name, offset, bytes)
    }

    /// Writes several ranges in any order. All are durable when the call returns.
    fn write_many(&self, name: FileName, writes: &[(u64, &[u8])]) -> io::Result<()> {
        for (offset, bytes) in writes {
            self.write_at(name, *offset, bytes)?;
        }
        Ok(())
    }

    /// Allocates space for a range. Where it was not written it reads as zeros. Creates the file if it is missing.
    fn allocate(&self, name: FileName, offset: u64, len: u64) -> io::Result<()>;

    /// The length of [`FileName::LastSegment`]. None if the file is missing, or if no program can copy this directory.
    fn last_segment(&self) -> io::Result<Option<u64>> {
        Ok(None)
    }

    /// Durably makes [`FileName::LastSegment`] at least `number` bytes long. The file never shrinks, however late the
    /// call lands.
    fn raise_last_segment(&self, _number: u64) -> io::Result<()> {
        Ok(())
    }

    /// Fails if allocating `len` bytes of log would leave too little of a quota to write them.
    fn check_quota(&self, _len: u64, _frees_space: bool) -> io::Result<()> {
        Ok(())
    }

    /// Writes zeros over allocated space. A durable call also makes the file's earlier zeros durable. Fails with
    /// [`io::ErrorKind::Unsupported`] if zeros would not speed up later writes.
    fn zero(&self, name: FileName, offset: u64, len: usize, _mode: WriteMode) -> io::Result<()> {
        self.write_at(name, offset, &vec![0; len])
    }

    /// Makes durable what any process has written to the file so far.
    fn flush(&self, name: FileName) -> io::Result<()>;

    /// Waits until no write of a process that has ended can still land in the file.
    fn drain(&self, name: FileName) -> io::Result<()>;

    /// Punches a hole: frees a range's space, which then reads as zeros. No error where the file system cannot do that.
    fn punch(&self, name: FileName, offset: u64, len: u64) -> io::Result<()>;

    /// Removes a file; no error if it is missing.
    fn remove(&self, name: FileName) -> io::Result<()>;

    /// Fails if the file system no longer lets a file be written. Writes nothing.
    fn check_writable(&self, _name: FileName) -> io::Result<()> {
        Ok(())
    }

    /// Makes later reads come from the disk: after a failed flush the page cache may show data that never reached it.
    fn read_anew(&self) {}

    /// Opens the slot's directory again before its next use, because it may have been replaced. Also does what
    /// [`SlotDir::read_anew`] does.
    fn reopen(&self) {}

    /// Checks whether the slot's directory was replaced by another. If so, does what [`SlotDir::reopen`] does and
    /// returns true.
    fn follow_replacement(&self) -> bool {
        false
    }

    /// Opens the files of fragments again before their next use.
    fn forget_fragments(&self) {}

    /// While a slot has failed, its files are open only during a call, so that its disk can be unmounted.
    fn set_failed(&self, _has_failed: bool) {}

    /// This directory as a `TimedDir`, if it is one.
    fn timed(&self) -> Option<&timed_dir::TimedDir> {
        None
    }

    /// This directory as a `FileDir`, if it is on a real file system.
    fn on_files(&self) -> Option<&file::FileDir> {
        None
    }
}

/// Reads file ranges from several slots as [`SlotDir::read_parts`] does, in parallel and in any order. Ranges of slots
/// without a directory are skipped.
pub(crate) fn read_across(dirs: &SlotDirs, parts: &[(Slot, FilePart)], f: &mut dyn FnMut(usize, io::Result<&[u8]>)) {
    if timed_dir::read_together(dirs, parts, f) {
        return;
    }
    let slots: SlotSet = parts.iter().map(|(slot, _)| *slot).collect();
    for (slot, dir) in slots.iter().filter_map(|slot| Some((slot, dirs[slot.index()].as_ref()?))) {
        let indexes = || (0..parts.len()).filter(|i| parts[*i].0 == slot);
        let own: Vec<FilePart> = indexes().map(|i| parts[i].1).collect();
        dir.read_parts(&own, &mut |n, read| f(indexes().nth(n).unwrap_or(n), read));
    }
}

/// A slot whose files disappear when its process ends.
pub(crate) trait TemporaryDir: SlotDir {
    /// The bytes that the files' contents take.
    fn bytes(&self) -> u64;

    /// Removes all files.
    fn clear(&self);

    /// A directory on the file system that stores the slot's files. `None` if the files are in memory.
    fn directory(&self) -> Option<&std::path::Path> {
        None
    }
}

/// Several slots' directories. A call runs on all of them in parallel with a timeout, so a hung slot merely fails to
/// answer.
pub(crate) trait Fleet {
    /// Calls `call` on each slot of `set`, and returns the answers: `None` for slots that are not in `set`, and an
    /// error of kind `TimedOut` for one that hangs.
    fn each<T: Send + 'static>(
        &self,
        set: SlotSet,
        call: impl Fn(Slot, &dyn SlotDir) -> io::Result<T> + Send + Sync + 'static,
    ) -> [Option<io::Result<T>>; SLOTS];

    /// The slots' directories, from which any thread may read.
    fn dirs(&self) -> SlotDirs;

    /// Signals that the open has finished, so slots that respond again are used again.
    fn finish_open(&self) {}

    /// The mounts that the slots of a new volume lie on.
    fn mounts(&self) -> SlotMounts {
        [None; SLOTS]
    }

    /// Chooses the number of a new epoch, above `highest`. On real disks it is partly random (I8). This default is for
    /// tests, and adds one, as the first release of quorate does.
    fn next_epoch(&self, highest: u64) -> io::Result<u64> {
        Ok(highest + 1)
    }
}

/// How long a slot has to answer a call during an open, before it counts as unreachable.
pub const ANSWER_MAX: Duration = Duration::from_secs(5);

/// The smallest step in which space is allocated for the log. Larger steps are refused if they take more than an eighth
/// of the free space, because another slot may lie on the same disk.
pub(crate) const ALLOCATION_STEP_MIN: u64 = 256 << 10;

/// Converts the I/O error of an operation on a slot to a `SlotFault`.
pub fn fault_of(e: io::Error) -> SlotFault {
    match e.kind() {
        io::ErrorKind::NotFound => SlotFault::Missing,
        io::ErrorKind::TimedOut => SlotFault::TimedOut(ANSWER_MAX),
        io::ErrorKind::AlreadyExists => SlotFault::Claimed,
        _ => SlotFault::Io(e),
    }
}

/// Converts a shared vector to `Bytes` without a copy.
pub(crate) fn owned(bytes: std::sync::Arc<Vec<u8>>) -> bytes::Bytes {
    struct SharedVec(std::sync::Arc<Vec<u8>>);
    impl AsRef<[u8]> for SharedVec {
        fn as_ref(&self) -> &[u8] {
            &self.0
        }
    }
    bytes::Bytes::from_owner(SharedVec(bytes))
}
