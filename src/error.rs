//! The errors of each public call. An error names the thing, the place, and what to do next.

use crate::bugs::seeded_bug;
use crate::keys::KeyError;
use crate::lsn::{EpochNumber, Lsn, PageId, Slot, format};
use crate::printable::{PrintablePath, readable};
use crate::remote::{GIVEN_UP, RemoteError};
use crate::states::{Branch, micros_of, utc};
use std::io;
use std::path::PathBuf;
use std::time::Duration;

/// Begins the message of a handle that takes no writes.
pub(crate) const NO_WRITES: &str = "the volume takes no more writes: ";
/// Begins the reason for that, if it is another writer.
pub(crate) const TAKEN_OVER: &str = "another process has taken over";

/// Refuses the pin of a named fork that was made with former keys.
pub(crate) const FORMER_KEYS: &str = "the new fork has the volume's former keys";
/// Refuses the backup of a fork.
pub(crate) const NO_BACKUP_OF_FORK: &str = "a fork cannot be backed up: clone it into a volume of its own first";

/// Why a slot takes no part in an open, or what is wrong with its copy of a record.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum SlotFault {
    /// The slot lacks the record, and the bucket cannot give it either.
    #[error("{0}")]
    Bucket(RemoteError),
    /// Its directory is not there.
    #[error("its directory is missing: is the disk mounted?")]
    Missing,
    /// Its disk is not mounted, and the mount point is a plain directory on another disk: no copy is made there. Holds
    /// the path of the slot's directory, which tells the volume to make one all the same if it exists.
    #[error(
        "{az} should be a disk of its own, and is a plain directory now: mount the disk. To keep a copy here all the same: mkdir {slot}",
        az = .0.parent().unwrap_or(.0).printable(), slot = .0.printable()
    )]
    NotMounted(PathBuf),
    /// It did not answer in time.
    #[error("it did not answer within {}: the disk hangs", readable(*.0))]
    TimedOut(Duration),
    /// The operating system refused.
    #[error("{0}{hint}", hint = files_hint(.0))]
    Io(#[source] io::Error),
    /// Its directory is empty. The next open for writing formats it.
    #[error("it is blank")]
    Blank,
    /// It holds files of another volume; it is left alone.
    #[error("it belongs to another volume ({0}): it is left alone; put the right disk in its place")]
    Foreign(uuid::Uuid),
    /// It holds the files of another slot of this volume.
    #[error("it holds the files of slot {0}: swap the directories back")]
    Swapped(Slot),
    /// It has files but no superblock that verifies.
    #[error("it has files but no superblock that verifies; move them away to have it rebuilt from its peers")]
    NoSuperblock,
    /// Its superblock cannot be used by this version.
    #[error("its superblock: {0}")]
    Superblock(SuperFault),
    /// It went on apart from the volume, because older copies of other slots were put back. It may hold the only copy of
    /// commits, so it is left alone.
    #[error(
        "it went on apart from this volume, and is left alone; to read it: `--branch {}`; to fill it anew: `quorate choose VOLUME {}`",
        EpochNumber(*epoch), EpochNumber(*volume)
    )]
    Apart {
        /// The slot's newest epoch.
        epoch: u64,
        /// The volume's newest epoch when that was found.
        volume: u64,
    },
    /// Another process has claimed the new epoch on it.
    #[error("another process has claimed the epoch on it")]
    Claimed,
    /// It has no copy of the record: the file is missing, or holds only zeros there.
    #[error("it has no copy")]
    NoCopy,
    /// Its copy of the record does not verify: rotten, torn, or replaced by something else.
    #[error("its copy is damaged: {0}")]
    Damaged(String),
    /// It has a fragment in place of a copy, which may well be good. Holds the number of good ones that are needed.
    #[error("it has a fragment, and fewer than {0} slots have a good one")]
    TooFewFragments(usize),
}

/// The faults of all slots that have one, as part of an error.
#[derive(Debug)]
pub struct SlotFaults(pub Vec<(Slot, SlotFault)>);

impl std::fmt::Display for SlotFaults {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        for (i, (slot, fault)) in self.0.iter().enumerate() {
            write!(f, "{}slot {slot}: {fault}", if i > 0 { "; " } else { "" })?;
        }
        Ok(())
    }
}

/// The ways in which a volume has gone on, as part of an error.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Branches(pub Vec<Branch>);

impl std::fmt::Display for Branches {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        for (i, branch) in self.0.iter().enumerate() {
            let slots: Vec<String> = branch.slots.iter().map(Slot::to_string).collect();
            let separator = if i > 0 { "; " } else { "" };
            write!(f, "{separator}{} on slots {}", EpochNumber(branch.epoch), slots.join(", "))?;
            if let Some(time) = branch.last_commit {
                write!(f, " (last commit {})", utc(micros_of(time)))?;
            }
        }
        Ok(())
    }
}

/// Why a volume was not created or opened. A later open copes with everything that this one may have changed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum OpenError {
    /// The backup refuses the volume, or the volume was given up for a standby.
    #[error(transparent)]
    Backup(#[from] RemoteError),
    /// The volume follows the bucket with this URL, and can only be read.
    #[error("the volume is a standby of {0}, and can only be read; `quorate promote` makes it a writer")]
    Standby(String),
    /// An option is out of its range.
    #[error("{0}")]
    Options(String),
    /// The placement is neither one directory nor three different ones.
    #[error("{0}")]
    Placement(String),
    /// A directory does not exist.
    #[error("{path}: no such directory; create it, or mount its disk", path = .0.printable())]
    Missing(PathBuf),
    /// It is a file.
    #[error("{path}: is not a directory; name a directory", path = .0.printable())]
    NotADirectory(PathBuf),
    /// No volume is created there, because the disk that should hold it is not mounted.
    #[error(
        "{}: its disk is not mounted, so no volume is created there; mount it, or take it out of {}",
        path.printable(), named_in.printable()
    )]
    NotMounted {
        /// The mount point.
        path: PathBuf,
        /// The file that names it: `/etc/fstab`, or a unit of systemd.
        named_in: PathBuf,
    },
    /// A volume is created in empty directories only.
    #[error("{path}: is not empty; name an empty directory, or open the volume that is there", path = .0.printable())]
    NotEmpty(PathBuf),
    /// A directory holds no volume.
    #[error("{path}: holds no volume; create one first, or check the path", path = .0.printable())]
    NoVolume(PathBuf),
    /// A clone was begun there, and did not finish. The directory holds no usable volume.
    #[error("{path}: holds a clone or restore that was not finished, so it is no copy: run the same clone again, or the same restore, which begins anew, or delete it", path = .0.printable())]
    UnfinishedClone(PathBuf),
    /// The history with which the volume was to go on may not hold the states of these named forks. Nothing was changed.
    #[error(
        "the history that would go on may not hold the state of these forks: {}; save each with `quorate clone VOLUME \
         TARGET --fork NAME --rescue`, and remove it with `quorate fork VOLUME NAME --remove`; if that cannot open the \
         volume, delete `forks/NAME` in its three directories",
        .0.join(", ")
    )]
    ForksAtRisk(Vec<String>),
    /// The directories hold a fork whose parent does not give the state that it began with.
    #[error("{path}: holds a fork, and {why}", path = path.printable())]
    Fork {
        /// The fork's first directory.
        path: PathBuf,
        /// The cause, and what to do.
        why: String,
    },
    /// The file system cannot keep the promises.
    #[error("{path}: {kind} is refused: {why}", path = path.printable())]
    FileSystem {
        /// The directory.
        path: PathBuf,
        /// The file system's name.
        kind: &'static str,
        /// Which promise it cannot keep, and which option allows it anyway.
        why: &'static str,
    },
    /// Another process has the volume open for writing.
    #[error("{} has the volume open for writing (epoch {}); to write here, close it there or stop that process; reading works beside it", describe_holder(*.pid), EpochNumber(*.epoch))]
    Locked {
        /// The process; 0 if it cannot be told here, because it runs in another container or on another machine.
        pid: u32,
        /// Its epoch.
        epoch: u64,
    },
    /// The process that had the volume open for writing has ended, but a process that it forked still holds its lock.
    #[error(
        "the volume's lock (epoch {}) is left over: its process has ended, but {} was forked from it and still holds the lock; end that process, or call `Volume::take_over`",
        EpochNumber(*.epoch),
        match .pid { 0 => "a process".into(), pid => format!("process {pid}") }
    )]
    LockInherited {
        /// The process that holds the lock; 0 if it could not be found.
        pid: u32,
        /// The epoch of the process that has ended.
        epoch: u64,
    },
    /// Another process opened the volume at the same time and won. Try again.
    #[error("another process opened the volume at the same time (epoch {}); open again", EpochNumber(*epoch))]
    Outbid {
        /// The higher epoch.
        epoch: u64,
    },
    /// Too few slots took part.
    #[error("{what}{}{slots}", if slots.0.is_empty() { "" } else { ": " })]
    Quorum {
        /// The step that failed.
        what: String,
        /// Each slot that took no part, and why. Empty if the opened volume could not be written.
        slots: SlotFaults,
    },
    /// Older copies of some slots were put back, and the volume has gone on in several ways. The reachable slots do not
    /// tell which one is in work. Nothing was changed.
    #[error(
        "the volume has gone on in several ways, and the slots in reach do not tell which one is in work: {0}; reconnect missing disks, or let the volume go on with one: `quorate choose VOLUME BRANCH`; to read one first: `--branch BRANCH`"
    )]
    Diverged(Branches),
    /// An acknowledged record has no good copy on any reachable slot. This is damage, and not the log's end.
    #[error(
        "{}the record at LSN {lsn} has no good copy on a reachable slot, although the log goes on to {known}: {slots}; reconnect a missing disk",
        .page.map_or(String::new(), |p| format!("page {p}: "))
    )]
    Lost {
        /// Where the record should be; where its group begins, if nothing tells the record's own address.
        lsn: Lsn,
        /// The page that it changes, according to most of the damaged copies' headers. None if they disagree or say
        /// nothing, or if the record belongs to no page.
        page: Option<PageId>,
        /// Commits were acknowledged up to this address at least.
        known: Lsn,
        /// The fault of each slot's copy.
        slots: SlotFaults,
    },
    /// A slot holds records of an epoch that no reachable superblock knows.
    #[error(
        "slot {slot} holds records of epoch {} at LSN {lsn}, and no reachable superblock knows that epoch; reconnect a missing disk",
        EpochNumber(*epoch)
    )]
    UnknownEpoch {
        /// The slot.
        slot: Slot,
        /// The unknown epoch.
        epoch: u64,
        /// Where the records begin.
        lsn: Lsn,
    },
    /// The log has used up all addresses. Nothing can be written any more.
    #[error("the log has used up its addresses ({0}): open the volume read-only, and clone it into a new one")]
    OutOfAddresses(Lsn),
    /// The newest manifest, or a node of the page table, cannot be read.
    #[error(transparent)]
    Read(#[from] ReadError),
    /// The device is full.
    #[error("{path}: no space left; free some: a new volume needs about 1 MiB a slot", path = .0.printable())]
    OutOfSpace(PathBuf),
    /// The operating system refused a call outside of the slots.
    #[error("{path}: {source}", path = path.printable())]
    Io {
        /// The file or directory.
        path: PathBuf,
        /// The error of the operating system.
        #[source]
        source: io::Error,
    },
    /// The keys do not fit the volume. Nothing was claimed or written.
    #[error(transparent)]
    Key(#[from] KeyError),
    /// A file that no later open could read was not written.
    #[error(transparent)]
    Undecodable(Undecodable),
}

/// Names the limit if no file descriptor was free, which is no fault of a slot.
fn files_hint(e: &io::Error) -> &'static str {
    if matches!(e.raw_os_error(), Some(libc::EMFILE | libc::ENFILE)) { "; raise `ulimit -n`" } else { "" }
}

/// The message of a handle that takes no writes for this reason. That of a volume that was given up has its own advice.
fn read_only(why: &str) -> String {
    match why {
        _ if why.starts_with(GIVEN_UP) => why.into(),
        _ if why.starts_with(TAKEN_OVER) => format!("{NO_WRITES}{why}; send writes there, or reopen it"),
        _ => format!("{NO_WRITES}{why}; reopen it"),
    }
}

/// Names the process that has a volume open.
pub(crate) fn describe_holder(pid: u32) -> String {
    match pid {
        0 => "a process in another container or on another machine".into(),
        pid => format!("process {pid}"),
    }
}

/// Why a page was not read.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ReadError {
    /// No slot has the record, and the bucket that should have it cannot give it.
    #[error(transparent)]
    Backup(RemoteError),
    /// The page was never allocated, or was freed.
    #[error(
        "page {0} does not exist: if a table or file leads to it, run `quorate verify`; otherwise allocate it first"
    )]
    NoSuchPage(PageId),
    /// No slot has a good copy.
    #[error(
        "page {page}: the record at LSN {lsn} has no good copy on a reachable slot: {slots}; reconnect a missing disk; \
         if none is missing, run `quorate verify`"
    )]
    Lost {
        /// The page that was read.
        page: PageId,
        /// The record.
        lsn: Lsn,
        /// The fault of each slot's copy.
        slots: SlotFaults,
    },
    /// The chain of a page's records leads to a record that does not belong there. This is a bug: please report it.
    #[error(
        "page {page}: the record at LSN {lsn} verifies, but does not belong to this page: {what}; please report this"
    )]
    Corrupt {
        /// The page that was read.
        page: PageId,
        /// The record.
        lsn: Lsn,
        /// The field that does not fit.
        what: &'static str,
    },
    /// The view's state is gone: the view was revoked because it was too old or held too much, or a writer in another
    /// process freed the log that it needs.
    #[error(
        "the state at LSN {0} is gone: its transaction or view was too old or held too much (`Options::view_max`), or another process freed the log that it needs; begin a new transaction or view"
    )]
    ReadPointGone(Lsn),
    /// The state that a fork began with cannot be read any more.
    #[error("the state that this fork began with is gone: its parent was closed, or did not hold it; make a new fork")]
    ParentGone,
    /// The member cannot follow the log, so its last state may not be the newest.
    #[error(transparent)]
    Stuck(Box<crate::members::Stuck>),
    /// The two views are of different volumes.
    #[error("the views are of two volumes: compare two states of one volume")]
    OtherVolume,
    /// The commit's outcome is not decided yet, as far as this handle can tell.
    #[error("the outcome at LSN {0} is not known yet: ask again after the volume was next opened for writing")]
    NotKnownYet(Lsn),
    /// The commit's outcome can no longer be determined: its epoch is not among the newest 2,048, and everything that
    /// the epoch wrote was relocated or freed since.
    #[error(
        "the outcome can no longer be determined: epoch {} is not among the newest 2,048, and all that it wrote was relocated or freed; next time, call `Volume::outcome` at the first open after the failure",
        EpochNumber(*.0)
    )]
    Forgotten(u64),
    /// An earlier call on the [`Mtr`](crate::Mtr) was wrong, or the volume was rewound since it began.
    #[error(transparent)]
    Mtr(Box<WriteError>),
    /// This process was forked from the one that opened the volume, and has none of its threads.
    #[error("the volume was opened before this process was forked from another: open the volume after the fork")]
    Forked,
    /// The volume was closed.
    #[error("the volume is closed: open it again")]
    Closed,
    /// The volume is encrypted, and was opened without a key.
    #[error(transparent)]
    Key(#[from] KeyError),
}

/// The writer has encoded something that its own decoder refuses, or reads differently. It was not stored. This is a bug.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error(
    "{0} was not stored, because it could not be decoded again; all earlier data is intact; please report this bug"
)]
pub struct Undecodable(&'static str);

impl Undecodable {
    /// Fails unless the new bytes of `what` were decoded.
    pub(crate) fn unless(is_decoded: bool, what: &'static str) -> Result<(), Undecodable> {
        seeded_bug!(StoredUndecoded: return Ok(()));
        if is_decoded { Ok(()) } else { Err(Undecodable(what)) }
    }
}

/// Identifies a commit, so that its outcome can be asked after a crash: store it, reopen the volume, and call
/// [`Volume::outcome`](crate::Volume::outcome).
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct CommitId {
    /// The end of the commit in the log.
    pub lsn: Lsn,
    /// The writer's epoch.
    pub epoch: u64,
}

/// The former name of [`CommitId`].
pub type Unknown = CommitId;

/// Why a commit was refused, or was not acknowledged. [`kind`](WriteError::kind) tells a program what to do.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum WriteError {
    /// The commit has waited too long for a backup that is late. It is not in the log.
    #[error("commits wait for the backup: {0}")]
    Backup(RemoteError),
    /// The commit is in the log, and not in the backup. [`Commit::wait`](crate::Commit::wait) tells whether it is durable.
    #[error("the commit is not in the backup: {0}")]
    NotShipped(RemoteError),
    /// The commit would store something that no open could read. It is not in the log.
    #[error(transparent)]
    Undecodable(#[from] Undecodable),
    /// A page image does not have the length of the volume's pages.
    #[error("page {page}: the image has {len} bytes, and a page has {page_size}")]
    ImageLength {
        /// The page.
        page: PageId,
        /// The image's length.
        len: usize,
        /// The volume's page size.
        page_size: u32,
    },
    /// A patch goes past the page's end.
    #[error("page {page}: a patch of {len} bytes at {offset} goes past the end of the page ({page_size} bytes)")]
    PatchRange {
        /// The page.
        page: PageId,
        /// Where the patch begins.
        offset: u32,
        /// Its length.
        len: usize,
        /// The volume's page size.
        page_size: u32,
    },
    /// The ranges of a patch are not in ascending order, or overlap.
    #[error(
        "page {page}: the range at {offset} begins before the end of the one before it ({end}): pass ranges in ascending order, without overlaps"
    )]
    PatchOrder {
        /// The page.
        page: PageId,
        /// Where the range begins.
        offset: u32,
        /// Where the range before it ends.
        end: u32,
    },
    /// The page was never allocated, or was freed.
    #[error(
        "page {0} does not exist: if a table or file leads to it, run `quorate verify`; otherwise allocate it first"
    )]
    NoSuchPage(PageId),
    /// Page 0 cannot be freed.
    #[error("page 0 always exists and cannot be freed")]
    RootPage,
    /// All page ids are in use.
    #[error("the volume has as many pages as it can have: remove data first")]
    OutOfPages,
    /// The [`Mtr`](crate::Mtr) would take more of the log than one commit may.
    #[error("the commit is longer than {most} bytes of log: split it")]
    MtrTooLarge {
        /// The limit.
        most: u64,
    },
    /// A page that the commit expected has changed: read it again, and retry.
    #[error("page {0} has changed since it was read: read it again, and retry")]
    Conflict(PageId),
    /// Fewer than four slots have space for the commit.
    #[error("no space: fewer than four slots can take {needed} more bytes; free space on their disks")]
    OutOfSpace {
        /// The bytes that the commit needs.
        needed: u64,
    },
    /// The log has reached [`Options::max_bytes`](crate::Options::max_bytes). Nothing of the commit was accepted. Reading,
    /// removing data and closing still work.
    #[error(
        "the volume is full: its log takes {holds} of {most} bytes; remove data to free pages, delete snapshots, or open the volume with a higher `max_bytes`"
    )]
    VolumeFull {
        /// Bytes of log in one copy, counted in extents of 64 MiB.
        holds: u64,
        /// The limit.
        most: u64,
    },
    /// The volume went back to a past state after the transaction began.
    #[error(
        "the volume was rewound to a past state after the transaction began, and nothing was written: run the transaction again"
    )]
    Rewound,
    /// The commit was appended, but whether it survives is not known. Reopen the volume, and call
    /// [`outcome`](crate::Volume::outcome).
    #[error("the outcome of the commit at LSN {} (epoch {}) is not known: {why}; reopen the volume, and call `Volume::outcome`", .unknown.lsn, EpochNumber(.unknown.epoch))]
    Unknown {
        /// The commit.
        unknown: Unknown,
        /// The reason.
        why: String,
    },
    /// This handle takes no more writes, because too few slots could be written for too long, or another process took
    /// over.
    #[error("{}", read_only(.0))]
    ReadOnly(String),
    /// A page that the commit needs could not be read.
    #[error(transparent)]
    Read(#[from] ReadError),
    /// This process was forked from the one that opened the volume, and has none of its threads.
    #[error("{}", ReadError::Forked)]
    Forked,
    /// The volume was closed.
    #[error("the volume is closed: open it again")]
    Closed,
    /// The volume was handed over to another process. Nothing of the commit was logged.
    #[error("the volume was handed over to another process, and nothing was written: send the write there")]
    Moved,
}

/// Why a slot's directory was not replaced. Nothing was changed; only after [`Io`](ReplaceError::Io) the slot's
/// directory may be missing until the call is repeated.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ReplaceError {
    /// Slots are 0 to 5.
    #[error("there is no slot {0}: name one of 0 to 5")]
    NoSuchSlot(Slot),
    /// The AZ's directory is missing, so there is no place for the slot's link.
    #[error("slot {slot}: {az} does not exist; mount a disk at that path, and both slots of this AZ are rebuilt there", az = az.printable())]
    NoAz {
        /// The slot.
        slot: Slot,
        /// Its AZ's directory.
        az: PathBuf,
    },
    /// The AZ's directory holds another volume's slots.
    #[error("{az}: holds slots of another volume ({volume}); put the right disk in its place", az = az.printable())]
    Foreign {
        /// The AZ's directory.
        az: PathBuf,
        /// The other volume.
        volume: uuid::Uuid,
    },
    /// Neither the directory nor its parent exists.
    #[error("{path}: neither this directory nor its parent exists; check the path, or mount its disk", path = .0.printable())]
    Missing(PathBuf),
    /// It is a file.
    #[error("{path}: is not a directory; name a directory", path = .0.printable())]
    NotADirectory(PathBuf),
    /// Only an empty directory can become a slot.
    #[error("{path}: is not empty; name an empty directory, or one that does not exist yet", path = .0.printable())]
    NotEmpty(PathBuf),
    /// It is the slot's directory already.
    #[error("{path}: is the directory of slot {slot} already; name another one", path = path.printable())]
    Same {
        /// The slot.
        slot: Slot,
        /// The directory.
        path: PathBuf,
    },
    /// The directory lies inside one of the volume's own.
    #[error("{path}: lies in {own}, which belongs to the volume; name a directory elsewhere, best on another disk", path = path.printable(), own = own.printable())]
    Inside {
        /// The directory.
        path: PathBuf,
        /// The volume's directory.
        own: PathBuf,
    },
    /// The file system cannot keep the promises.
    #[error("{path}: {kind} is refused: {why}", path = path.printable())]
    FileSystem {
        /// The directory.
        path: PathBuf,
        /// The file system's name.
        kind: &'static str,
        /// Which promise it cannot keep, and which option allows it anyway.
        why: &'static str,
    },
    /// The device needs larger blocks than the volume writes.
    #[error("{path}: direct I/O needs blocks of {needs} bytes there, and the volume writes {block}; name another disk", path = path.printable())]
    Alignment {
        /// The directory.
        path: PathBuf,
        /// The block size that the device needs.
        needs: u32,
        /// The volume's block size.
        block: u32,
    },
    /// A directory takes the place of an AZ's only with both slots in it.
    #[error("{path}: does not hold slot {slot} of this volume; move the slot there first", path = path.printable())]
    NotThere {
        /// The slot.
        slot: Slot,
        /// Where it should lie.
        path: PathBuf,
    },
    /// Fewer than four other slots are live, so no commit would be possible meanwhile.
    #[error("slot {slot} was not replaced or left out: only {} of the other slots can be written, and four are needed; repair one of them first", .live.len())]
    TooFew {
        /// The slot.
        slot: Slot,
        /// The other slots that are live.
        live: Vec<Slot>,
    },
    /// Named forks lie in the AZ's directory, and would be left behind.
    #[error("{path}: has named forks, which are not moved; remove them, or clone them into volumes of their own", path = .0.printable())]
    HasForks(PathBuf),
    /// Another call is replacing the slot.
    #[error("another call is replacing slot {0}; wait for it, and check the slot's directory")]
    Busy(Slot),
    /// The volume takes no more writes.
    #[error("{}", read_only(.0))]
    ReadOnly(String),
    /// This process was forked from the one that opened the volume, and has none of its threads.
    #[error("{}", ReadError::Forked)]
    Forked,
    /// The volume was closed.
    #[error("the volume is closed: open it again")]
    Closed,
    /// A temporary or simulated volume has no directories.
    #[error("the volume is simulated or temporary: its slots have no directories to replace; use a volume on disks")]
    Simulated,
    /// The operating system refused.
    #[error("{path}: {source}; fix that, and try again", path = path.printable())]
    Io {
        /// The file or directory.
        path: PathBuf,
        /// The error of the operating system.
        #[source]
        source: io::Error,
    },
}

/// Why the process that has the volume open for writing did not do what another one asked.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum AskError {
    /// It takes no requests: it runs an older release, or [`Options::door`](crate::Options::door) is off there.
    #[error(
        "{} has the volume open for writing, and takes no requests; call the method there, or close the volume there and try again",
        describe_holder(*.pid)
    )]
    NoDoor {
        /// The process.
        pid: u32,
    },
    /// It has only just taken the volume's lock, and was still opening the volume for as long as the request could wait.
    #[error("{} was still opening the volume for writing, and takes no requests yet; try again", describe_holder(*.pid))]
    Opening {
        /// The process.
        pid: u32,
    },
    /// It is stopped, so it would not answer.
    #[error(
        "process {pid} has the volume open for writing, and is stopped; let it go on with `kill -CONT {pid}`, or end it"
    )]
    Stopped {
        /// The process.
        pid: u32,
    },
    /// It could not do it, or did not want to.
    #[error("{why} (says {}, which has the volume open for writing)", describe_holder(*.pid))]
    Refused {
        /// The process.
        pid: u32,
        /// Its reason.
        why: String,
    },
    /// It did not answer, so what was asked may be done or not.
    #[error("{} has the volume open for writing, and gave no answer: {source}; look whether it was done", describe_holder(*.pid))]
    Io {
        /// The process.
        pid: u32,
        /// The error of the operating system.
        #[source]
        source: io::Error,
    },
    /// A new key cannot be used.
    #[error(transparent)]
    Key(#[from] KeyError),
}

/// Why a close was not clean. Acknowledged commits are safe: the next open recovers them.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum CloseError {
    /// The volume is closed, and its backup lacks the last commits. The next open ships them.
    #[error("the last commits are safe on the disks, but not in the backup: {0}")]
    NotShipped(RemoteError),
    /// A commit's outcome is not known.
    #[error(
        "the outcome of the last commits is not known: {0}; acknowledged commits are safe; for the others reopen the volume, and call `Volume::outcome`"
    )]
    NotDurable(String),
    /// The volume could not be marked as closed, so the next open scans the end of the log.
    #[error("the close was not clean ({0}); nothing is lost, and the next open recovers")]
    NotClean(String),
    /// The volume was already closed.
    #[error("the volume is closed already: close only one of its handles")]
    Closed,
}

/// Why a superblock cannot be used.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum SuperFault {
    /// Its checksum or structure is wrong.
    #[error("it does not verify")]
    Damaged,
    /// Another format version.
    #[error("it has format version {0}, and this library knows none above {version}: open it with a newer one", version = format::VERSION)]
    Version(u32),
    /// Incompatible feature flags.
    #[error("it uses features {0:#x} that this library does not know: open it with a newer one")]
    Features(u64),
    /// It was written with another LSN allocation limit, which belongs to another format.
    #[error("it was written with another limit of unacknowledged log ({0}): open it with the release that wrote it")]
    Lal(u64),
}

/// Why a past state could not be named, found or restored.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum HistoryError {
    /// The state is not kept, or is no longer kept.
    #[error("{what} is not kept: only states from LSN {oldest} on and snapshots are; set a longer window to keep more")]
    NotKept {
        /// The requested state.
        what: String,
        /// The oldest state of the window.
        oldest: Lsn,
    },
    /// The address lies above everything that is durable.
    #[error("LSN {at} is above what is durable ({durable}): wait for the commit first")]
    NotYet {
        /// The requested address.
        at: Lsn,
        /// Everything below is durable.
        durable: Lsn,
    },
    /// The volume is mounted. Programs that use its files would go on with what they remember of the newer state.
    #[error(
        "the volume is mounted at {}: stop the server and the mount first, or clone the past state beside them",
        .0.printable()
    )]
    Mounted(PathBuf),
    /// No snapshot has that name.
    #[error("there is no snapshot {0:?}: list them first")]
    NoSuchSnapshot(String),
    /// A snapshot has that name.
    #[error("snapshot {0:?} exists already: delete it first, or choose another name")]
    Exists(String),
    /// A name has 1 to 255 bytes and no control characters.
    #[error("{0:?} cannot name a snapshot: a name has 1 to 255 bytes and no control characters")]
    Name(String),
    /// The volume has as many snapshots as it can have.
    #[error("there are {0} snapshots already: delete one first")]
    TooMany(usize),
    /// The volume keeps too many states for another fork.
    #[error("there are {0} forks and snapshots already: close or remove one first")]
    TooManyForks(usize),
    /// Only the view kept this state, and a part of it was freed meanwhile.
    #[error(
        "the view's state at LSN {0} was partly freed: to go back to a state later, take a snapshot or set a history window"
    )]
    GivenBack(Lsn),
    /// The view is of another volume.
    #[error("the view is of another volume: take one of this volume")]
    OtherVolume,
    /// Another call is rewinding the volume.
    #[error("another call is rewinding the volume: wait for it")]
    Busy,
    /// The call did not end in time, or before the handle ended. It may still take effect: look at [`Volume::history`](crate::Volume::history).
    #[error("it did not end in time, and may still take effect: {0}")]
    Late(String),
    /// A page or record that the call needs could not be read.
    #[error(transparent)]
    Read(#[from] ReadError),
    /// The call could not write what it needs.
    #[error(transparent)]
    Write(#[from] WriteError),
    /// The clone's volume could not be created.
    #[error("the clone could not be created: {0}")]
    Create(#[from] OpenError),
    /// The keys cannot be used.
    #[error(transparent)]
    Key(#[from] KeyError),
}

impl HistoryError {
    /// The error of a change that had begun. A refusal of writes would say that it had no effect.
    pub(crate) fn after_begin(self) -> HistoryError {
        if let HistoryError::Write(e) = self { HistoryError::Late(e.to_string()) } else { self }
    }
}

/// Why a fork was not made or removed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ForkError {
    /// The text cannot name a fork.
    #[error(
        "{0:?} cannot name a fork: a name has 1 to 64 letters, digits, `.`, `_` and `-`, and begins with a letter or digit"
    )]
    Name(String),
    /// A fork has that name.
    #[error("the fork {0:?} exists already: remove it first, or choose another name")]
    Exists(String),
    /// No fork has that name.
    #[error("there is no fork {0:?}: `quorate forks` lists them")]
    Missing(String),
    /// A process has the fork open, for writing or for reading.
    #[error("the fork {0:?} is in use: close it, or stop the process that has it open")]
    InUse(String),
    /// The fork has named forks of its own.
    #[error("the fork {0:?} has forks of its own: remove them first")]
    HasForks(String),
    /// The volume's keys were changed after this handle had read them. No fork was made.
    #[error("the volume's keys were changed meanwhile, so no fork was made: open it again, and repeat the call")]
    KeysChanged,
    /// A temporary volume or a scratch fork has no place for a named fork.
    #[error("the volume has no directories for a named fork: make a scratch fork")]
    NoDirectories,
    /// The state cannot be found, held or released.
    #[error(transparent)]
    History(#[from] HistoryError),
    /// The fork cannot be created, or its parent cannot be opened.
    #[error(transparent)]
    Open(#[from] OpenError),
    /// The new fork's files could not be completed.
    #[error(transparent)]
    Close(#[from] CloseError),
    /// The parent's writer did not do it.
    #[error(transparent)]
    Ask(#[from] AskError),
}
