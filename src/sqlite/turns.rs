//! The turn to write a volume, among the processes that use the extension.
//!
//! It is a record lock on the file `lock-sqlite` in each AZ. The kernel ends it with its process, and no child inherits it.
//! A process that waits holds a ticket there: a shared lock whose place tells when it came, and whose length tells until
//! when it counts. So the turn goes to the longest waiter, and one that has given up or is stopped is soon passed over.
//!
//! The turn only keeps processes out of each other's way. The volume's claims decide which one can commit.

use crate::base::clock;
use crate::engine::disk::disk_threads::clean_up;
use crate::engine::disk::owner;
use crate::engine::disk::short_timeout::with_short_timeout;
use crate::engine::slot::placement::each_az;
use crate::os::record_lock::{RangeLock, lock_in, set_for_process};
use crate::sqlite::process_state::locked;
use rustix::fs::OFlags;
use std::fs::{File, Metadata};
use std::ops::Range;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant, SystemTime};

const NAME: &str = "lock-sqlite";
const TURN: Range<i64> = 0..1;
/// A ticket begins at its arrival in milliseconds, shifted by these bits. Its length is in milliseconds, too.
const SHIFT: u32 = 20;
/// A ticket counts this many milliseconds after the last attempt. SQLite's busy handler pauses for 100 at most.
const TICKET_LIFETIME_MS: i64 = 150;
/// The most tickets that one poll reads.
const TICKETS_MAX: usize = 256;
/// A transaction checks for new AZs if the last check is this old.
const RENEW_AFTER: Duration = Duration::from_secs(1);

pub(super) struct TurnFiles {
    azs: [Option<PathBuf>; 3],
    held: Mutex<HeldTurnFiles>,
    /// Held while a thread is in an AZ, so that no two open its file. Closing one would end the locks of the other.
    busy_azs: Arc<[Mutex<()>; 3]>,
}

struct HeldTurnFiles {
    files: [Option<(FileIdentity, File)>; 3],
    renewed: Instant,
    /// At one check no file was in its place, so the directories may have another volume by now.
    were_displaced: bool,
    is_closed: bool,
}

/// The device and the number of a file. An open file keeps its number, so a new one has another.
type FileIdentity = (u64, u64);

fn identity(file: std::io::Result<Metadata>) -> Option<FileIdentity> {
    file.ok().map(|file| (file.dev(), file.ino()))
}

/// Opens the file of an AZ, and makes it if it is missing.
fn open_in(az: &Path) -> Option<(FileIdentity, File)> {
    // Nothing may be made in a mount point without its disk.
    (0..6).find(|slot| az.join(format!("slot-{slot}")).symlink_metadata().is_ok())?;
    let path = az.join(NAME);
    let mut options = File::options();
    options.read(true).write(true).custom_flags(OFlags::NOFOLLOW.bits() as i32);
    let file = owner::create_file(&path, 0o600).or_else(|_| options.open(&path));
    file.ok().and_then(|file| Some((identity(file.metadata())?, file)))
}

/// The wait of one connection, in milliseconds of the wall clock.
#[derive(Clone, Copy)]
pub(super) struct TurnWait {
    arrival: i64,
    attempt: i64,
}

fn now() -> i64 {
    SystemTime::UNIX_EPOCH.elapsed().map_or(1, |time| time.as_millis() as i64 % (1 << 42) + 1)
}

impl TurnWait {
    /// The same wait at a new attempt, or a new one if the last attempt was long ago.
    pub fn renewed(before: Option<TurnWait>) -> TurnWait {
        /// No two waits of a process arrive at once, because they would share a ticket.
        static LAST: AtomicI64 = AtomicI64::new(0);
        let attempt = now();
        let should_continue = |wait: &TurnWait| {
            (0..2 * TICKET_LIFETIME_MS).contains(&(attempt - wait.attempt)) && attempt - wait.arrival < 1 << (SHIFT - 1)
        };
        let new = || {
            let next =
                |last: i64| if (attempt..attempt + TICKET_LIFETIME_MS).contains(&last) { last + 1 } else { attempt };
            next(LAST.try_update(Ordering::Relaxed, Ordering::Relaxed, |last| Some(next(last))).unwrap_or(0))
        };
        let arrival = match before {
            Some(wait) if should_continue(&wait) => wait.arrival,
            _ => new(),
        };
        TurnWait { arrival, attempt }
    }

    /// A connection without a busy timeout tries once, and must leave no ticket behind.
    pub fn is_lasting(self) -> bool {
        self.attempt - self.arrival >= 5
    }
}

impl TurnFiles {
    /// An AZ that is lost, hangs or cannot be written has no file.
    pub fn open(paths: &[PathBuf]) -> TurnFiles {
        let az = |i: usize| match paths {
            [one] => Some(one.join(format!("az-{i}"))),
            several => several.get(i).cloned(),
        };
        let held =
            HeldTurnFiles { files: Default::default(), renewed: clock::now(), were_displaced: false, is_closed: false };
        let files = TurnFiles { azs: [0, 1, 2].map(az), held: Mutex::new(held), busy_azs: Arc::default() };
        let opened = files.visit(|az, _| open_in(az));
        locked(&files.held).files = opened.map(Option::flatten);
        files
    }

    /// Calls `call` on the AZs that answer in time. It also learns whether the open file is the one in that AZ.
    fn visit<T: Send + 'static>(&self, call: fn(&Path, bool) -> T) -> [Option<T>; 3] {
        let known = locked(&self.held).files.each_ref().map(|file| file.as_ref().map(|(identity, _)| *identity));
        let free = [0, 1, 2].map(|i| self.azs[i].as_ref().filter(|_| self.busy_azs[i].try_lock().is_ok()));
        let azs = self.azs.clone();
        let busy_azs = self.busy_azs.clone();
        let visit = move |az: &Path| {
            let i = azs.iter().position(|other| other.as_deref() == Some(az))?;
            let _busy = busy_azs[i].try_lock().ok()?;
            Some(call(az, known[i].is_some() && known[i] == identity(az.join(NAME).metadata())))
        };
        with_short_timeout(|| each_az(free, visit)).0.map(Option::flatten)
    }

    /// Takes the files of AZs that were replaced or have come back. The process must not have the turn.
    pub fn renew(&self) {
        let is_due = |held: &HeldTurnFiles| !held.is_closed && clock::since(held.renewed) >= RENEW_AFTER;
        if !is_due(&locked(&self.held)) {
            return;
        }
        // A file that is open already must not be opened and closed again, because that would end its locks.
        let answers = self.visit(|az, is_in_place| if is_in_place { None } else { Some(open_in(az)) });
        let mut held = locked(&self.held);
        held.renewed = clock::now();
        held.were_displaced |= answers.iter().all(|answer| matches!(answer, Some(Some(_))));
        for ((file, answer), az) in held.files.iter_mut().zip(answers).zip(&self.azs) {
            if let Some(Some(new)) = answer
                && let Some(old) = std::mem::replace(file, new)
            {
                clean_up(az.clone().map(|az| (az, move || drop(old))), Duration::ZERO);
            }
        }
    }

    /// Gives the files up for good. That ends the process's locks on them, so it must come before it opens them again.
    pub fn close(&self) {
        let mut held = locked(&self.held);
        held.files = Default::default();
        held.is_closed = true;
    }

    /// Whether the lock files of at least two AZs are open, so that any two such processes share a file.
    pub fn has_majority(&self) -> bool {
        locked(&self.held).files.iter().flatten().count() >= 2
    }

    /// False once the volume was removed or moved away. A disk that hangs is not waited for.
    pub fn are_in_place(&self) -> bool {
        let were_displaced = locked(&self.held).were_displaced;
        !were_displaced && self.visit(|_, is_in_place| is_in_place).contains(&Some(true))
    }

    fn all(&self, mut holds: impl FnMut(&File) -> bool) -> bool {
        locked(&self.held).files.iter().flatten().all(|(_, file)| holds(file))
    }

    fn set(&self, kind: RangeLock, range: Range<i64>) -> bool {
        self.all(|file| set_for_process(file, kind, range.clone()))
    }

    /// Takes the turn for this process, unless another one has it.
    pub fn take(&self) -> bool {
        let is_taken = self.set(RangeLock::Sole, TURN);
        if !is_taken {
            self.release();
        }
        is_taken
    }

    pub fn release(&self) {
        self.set(RangeLock::Free, TURN);
    }

    /// Whether no other process has the turn.
    pub fn is_free(&self) -> bool {
        self.all(|file| lock_in(file, TURN).is_none())
    }

    pub fn queue(&self, wait: TurnWait) {
        let start = wait.arrival << SHIFT;
        self.set(RangeLock::Shared, start..start + (wait.attempt - wait.arrival + TICKET_LIFETIME_MS).max(1));
    }

    pub fn leave_queue(&self, wait: TurnWait) {
        self.set(RangeLock::Free, wait.arrival << SHIFT..(wait.arrival + 1) << SHIFT);
    }

    /// Whether another process has a ticket that is older than `wait`, and still counts.
    pub fn is_behind(&self, wait: TurnWait) -> bool {
        let held = locked(&self.held);
        let Some((_, file)) = held.files.iter().flatten().next() else { return false };
        let mut ranges = Vec::from_iter(std::iter::once(1 << SHIFT..wait.arrival << SHIFT));
        for _ in 0..2 * TICKETS_MAX {
            let Some(range) = ranges.pop() else { break };
            let Some(ticket) = lock_in(file, range.clone()) else { continue };
            let expiry = (ticket.start >> SHIFT).saturating_add(ticket.end - ticket.start);
            // After the clock went back a ticket must not count for longer.
            if (1..=TICKET_LIFETIME_MS).contains(&(expiry - now())) {
                return true;
            }
            ranges.extend([range.start..ticket.start, ticket.end..range.end].into_iter().filter(|r| !r.is_empty()));
        }
        false
    }
}
