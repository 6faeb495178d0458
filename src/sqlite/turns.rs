//! The turn to write a volume, among the processes that use the extension.
//!
//! It is a record lock on the file `lock-sqlite` in each AZ. The kernel ends it with its process, and no child inherits it.
//! A process that waits holds a ticket there: a shared lock whose place tells when it came, and whose length tells until
//! when it counts. So the turn goes to the longest waiter, and one that has given up or is stopped is soon passed over.
//!
//! The turn only keeps processes out of each other's way. The volume's claims decide which one can commit.

use crate::engine::disk::haste::hurry;
use crate::engine::disk::owner;
use crate::engine::disk::record_lock::{RangeLock, lock_in, set_for_process};
use crate::engine::slot::placement::each_az;
use rustix::fs::OFlags;
use std::fs::File;
use std::ops::Range;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::SystemTime;

const NAME: &str = "lock-sqlite";
const TURN: Range<i64> = 0..1;
/// A ticket begins at its arrival in milliseconds, shifted by these bits. Its length is in milliseconds, too.
const SHIFT: u32 = 20;
/// A ticket counts this many milliseconds after the last attempt. SQLite's busy handler pauses for 100 at most.
const LEASE: i64 = 150;
/// The most tickets that one look reads.
const TICKETS_MAX: usize = 256;

pub(super) struct TurnFiles(Vec<(PathBuf, File)>);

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
        let goes_on = |wait: &TurnWait| {
            (0..2 * LEASE).contains(&(attempt - wait.attempt)) && attempt - wait.arrival < 1 << (SHIFT - 1)
        };
        let new = || {
            let next = |last: i64| if (attempt..attempt + LEASE).contains(&last) { last + 1 } else { attempt };
            next(LAST.fetch_update(Ordering::Relaxed, Ordering::Relaxed, |last| Some(next(last))).unwrap_or(0))
        };
        TurnWait { arrival: before.filter(goes_on).map_or_else(new, |wait| wait.arrival), attempt }
    }

    /// A connection without a busy timeout tries once, and must leave no ticket behind.
    pub fn is_lasting(self) -> bool {
        self.attempt - self.arrival >= 5
    }
}

impl TurnFiles {
    /// Opens the files, and makes them where they are missing. An AZ that is lost, hangs or cannot be written has none.
    pub fn open(paths: &[PathBuf]) -> TurnFiles {
        let az = |i: usize| match paths {
            [one] => Some(one.join(format!("az-{i}"))),
            three => three.get(i).cloned(),
        };
        let azs = [0, 1, 2].map(az);
        let open = |az: &Path| {
            // Nothing may be made in a mount point without its disk.
            (0..6).find(|slot| az.join(format!("slot-{slot}")).symlink_metadata().is_ok())?;
            let path = az.join(NAME);
            let mut options = File::options();
            options.read(true).write(true).mode(0o600).custom_flags(OFlags::NOFOLLOW.bits() as i32);
            let file = match options.clone().create_new(true).open(&path) {
                Ok(file) => owner::inherit(&file, File::open(az).ok()?).map(|()| file),
                Err(_) => options.open(&path),
            };
            Some((path, file.ok()?))
        };
        let (files, _) = hurry(|| each_az(azs.each_ref().map(Option::as_ref), open));
        TurnFiles(files.into_iter().flatten().flatten().collect())
    }

    /// Whether every other process has one of these files, too.
    pub fn are_enough(&self) -> bool {
        self.0.len() >= 2
    }

    /// False once the volume was removed or moved away. An open file keeps its number, so a new one has another.
    pub fn are_in_place(&self) -> bool {
        let identity = |file: std::io::Result<std::fs::Metadata>| file.ok().map(|file| (file.dev(), file.ino()));
        self.0.iter().any(|(path, file)| identity(path.metadata()) == identity(file.metadata()))
    }

    fn set(&self, kind: RangeLock, range: Range<i64>) -> bool {
        self.0.iter().all(|(_, file)| set_for_process(file, kind, range.clone()))
    }

    /// Takes the turn for this process, unless another one has it.
    pub fn take(&self) -> bool {
        let is_taken = self.set(RangeLock::Sole, TURN);
        if !is_taken {
            self.give_back();
        }
        is_taken
    }

    pub fn give_back(&self) {
        self.set(RangeLock::Free, TURN);
    }

    /// Whether no other process has the turn.
    pub fn is_free(&self) -> bool {
        self.0.iter().all(|(_, file)| lock_in(file, TURN).is_none())
    }

    pub fn queue(&self, wait: TurnWait) {
        let start = wait.arrival << SHIFT;
        self.set(RangeLock::Shared, start..start + (wait.attempt - wait.arrival + LEASE).max(1));
    }

    pub fn leave_queue(&self, wait: TurnWait) {
        self.set(RangeLock::Free, wait.arrival << SHIFT..(wait.arrival + 1) << SHIFT);
    }

    /// Whether another process has a ticket that is older than `wait`, and still counts.
    pub fn is_behind(&self, wait: TurnWait) -> bool {
        let Some((_, file)) = self.0.first() else { return false };
        let mut ranges = Vec::from_iter(std::iter::once(1 << SHIFT..wait.arrival << SHIFT));
        for _ in 0..2 * TICKETS_MAX {
            let Some(range) = ranges.pop() else { break };
            let Some(ticket) = lock_in(file, range.clone()) else { continue };
            let expiry = (ticket.start >> SHIFT).saturating_add(ticket.end - ticket.start);
            // After the clock went back a ticket must not count for longer.
            if (1..=LEASE).contains(&(expiry - now())) {
                return true;
            }
            ranges.extend([range.start..ticket.start, ticket.end..range.end].into_iter().filter(|r| !r.is_empty()));
        }
        false
    }
}
