//! The writer's lock files: `lock-<epoch>` in each AZ, held while the volume is open for writing.
//!
//! Locks protect against mistakes, such as opening a volume twice, and name the process that has it open. The claims in
//! the slots' directories decide which writer may continue.

use crate::base::clock;
use crate::base::locks::Mutex;
use crate::base::lsn::SlotSet;
use crate::engine::disk::disk_threads::clean_up;
use crate::engine::disk::limits::is_out_of_space;
use crate::engine::disk::owner;
use crate::engine::disk::owning_process::OwningProcess;
use crate::engine::disk::work_end::WorkEnd;
use crate::engine::slot::lock_holder::{self, LockText};
use crate::engine::slot::placement::{Azs, each_az};
use crate::error::OpenError;
use crate::health::Holder;
use crate::os;
use rustix::fs::OFlags;
use std::fs::{self, File, Metadata, TryLockError};
use std::io::{self, Read, Write};
use std::os::fd::{AsRawFd, RawFd};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::time::Duration;

/// The locks that this process holds for one epoch.
pub(crate) struct WriterLocks {
    held: Vec<HeldLock>,
    epoch: u64,
    text: LockText,
    is_released: bool,
    /// The ends of the background work of [`WriterLocks::remove_old`].
    removals: Vec<WorkEnd>,
    owning_process: OwningProcess,
}

/// The lock in one AZ.
pub(super) struct HeldLock {
    az: PathBuf,
    /// The device and the inode of the lock file.
    identity: Option<(u64, u64)>,
    file: File,
    /// A second descriptor of the lock file. It holds a record lock (`fcntl`). This process's threads and io_uring keep
    /// the descriptor open, so the record lock lasts until the process's last write has ended. They must not keep
    /// `file` open instead: a process that is killed while a disk hangs would then lock out the next writer. `None`
    /// where record locks are unavailable.
    writes: Option<File>,
}

impl HeldLock {
    /// The descriptor that [`WriterLocks::writes`] has listed for this lock.
    pub fn writes(&self) -> Option<RawFd> {
        self.writes.as_ref().map(AsRawFd::as_raw_fd)
    }
}

fn identity(file: io::Result<Metadata>) -> Option<(u64, u64)> {
    file.ok().map(|file| (file.dev(), file.ino()))
}

/// The number of attempts to take a lock, a millisecond apart. If all fail, another opener of the same epoch has the
/// lock, and this open fails.
const LOCK_TRIES: usize = 20;

/// How often an opener checks, a millisecond apart, whether an opener with a lower epoch has released its lock.
const GIVE_WAY_TRIES: usize = 50;

/// A close waits this long for its lock files to be removed. After that they are removed in the background, or by the
/// next writer.
const REMOVAL_TIMEOUT: Duration = Duration::from_millis(500);

impl WriterLocks {
    /// Takes the locks of `epoch` in every AZ that is present. Each lock file records whether this process accepts
    /// requests (`takes_requests`). Also returns the slots of the AZs that did not answer.
    pub fn take(
        azs: &Azs,
        epoch: u64,
        takes_requests: bool,
        address: &str,
    ) -> Result<(WriterLocks, SlotSet), OpenError> {
        let mut text = LockText::own();
        text.takes_requests = takes_requests;
        text.address = address.into();
        let mut held = Vec::new();
        let line = text.encode(epoch);
        let mode = azs.file_mode;
        let (answers, silent) = each_az(azs.present(), move |az| take_in(az, epoch, &line, mode));
        for answer in answers.into_iter().flatten() {
            held.extend(answer?);
        }
        Ok((
            WriterLocks {
                held,
                epoch,
                text,
                is_released: false,
                removals: Vec::new(),
                owning_process: OwningProcess::new(),
            },
            silent,
        ))
    }

    /// Descriptors that must stay open until the last write of this process has ended.
    pub fn writes(&self) -> Vec<RawFd> {
        self.held.iter().filter_map(HeldLock::writes).collect()
    }

    /// Whether the lock's text says that no write of an earlier process is in flight.
    pub fn is_quiet(&self) -> bool {
        self.text.quiet
    }

    /// Records in the lock files that no write of an earlier process is in flight. The disks may hang, so the mutex
    /// `locks` is not held during the writes.
    pub fn record_quiet(locks: &Mutex<WriterLocks>) {
        let (paths, epoch, line) = {
            let mut locks = locks.lock();
            if std::mem::replace(&mut locks.text.quiet, true) {
                return;
            }
            let covered = locks.held.iter().filter(|held| held.writes.is_some());
            let mut azs = covered.map(|held| held.az.clone());
            ([(); 3].map(|()| azs.next()), locks.epoch, locks.text.encode(locks.epoch))
        };
        // Add the word `quiet` to the lock file, which tells the next writer that all log writes of this one have
        // ended. The rest of the text stays in place, so no process reads half a line. If the update fails, the next
        // writer merely has to wait.
        let rewrite = move |az: &Path| {
            let write = || File::options().write(true).open(lock_path(az, epoch))?.write_all(line.as_bytes());
            let Err(e) = write() else { return Ok(()) };
            // On a full disk, make space by removing earlier lock files, which are obsolete.
            remove_unused(az, |number| number < epoch && is_out_of_space(&e));
            write()
        };
        each_az(paths.each_ref().map(Option::as_ref), rewrite);
    }

    /// Takes the lock in an AZ again if its directory was replaced, by a new disk or by a move, or if its disk
    /// has failed. Only a slot's worker may call this. The mutex `locks` is not held while it waits for the disk.
    pub fn renew(locks: &Mutex<WriterLocks>, az: &Path, mode: u32) {
        let (epoch, text, held) = {
            let locks = locks.lock();
            let held = locks.held.iter().find(|held| held.az == az);
            // The new lock file must not contain the word `quiet`. If the next writer finds that word in an unlocked
            // file, it concludes that all earlier writes have ended. That could be false here: the io_uring does not
            // keep the new file open, so the file's lock could be released before this process's writes end.
            let mut text = locks.text.clone();
            text.quiet = false;
            (locks.epoch, text.encode(locks.epoch), held.and_then(|held| held.identity))
        };
        if held.is_some() && held == identity(fs::metadata(lock_path(az, epoch))) {
            return;
        }
        // Ignore a failure to take the lock file, because the claims alone decide which writer may continue. The worker
        // of the AZ's other slot may have taken the lock, or the disk may be full.
        let Ok(Some(taken)) = take_in(az, epoch, &text, mode) else { return };
        let taken = HeldLock { writes: None, ..taken };
        let mut locks = locks.lock();
        if locks.is_released {
            drop(locks);
            let _ = fs::remove_file(lock_path(az, epoch));
            return;
        }
        let old = Vec::from_iter(locks.held.extract_if(.., |held| held.az == az));
        locks.held.push(taken);
        drop(locks);
        drop(old);
    }

    /// Gives up the lock in an AZ whose disk has failed, unless that would leave fewer than two. The caller closes it.
    pub(super) fn give_up(&mut self, az: &Path) -> Option<HeldLock> {
        let at = self.held.iter().position(|held| held.az == az).filter(|_| self.held.len() == 3)?;
        let held = self.held.remove(at);
        let _ = held.file.unlock();
        Some(held)
    }

    /// Simulates a kill of the process: closes the lock files without removing them.
    #[cfg(test)]
    pub fn die(mut self) {
        self.held.clear();
    }

    /// The directories of the AZs in which locks are held.
    pub fn azs(&self) -> Vec<PathBuf> {
        self.held.iter().map(|held| held.az.clone()).collect()
    }

    /// Starts removing the lock files of epochs below `epoch`, and returns at once. A lock file stays if a process
    /// holds it, if its process has a write in flight, or if it belongs to the epoch `except`.
    pub fn remove_old(&mut self, epoch: u64, except: Option<u64>) {
        let removal = |az: PathBuf| {
            let (guard, end) = WorkEnd::new();
            let is_old = move |number| number < epoch && Some(number) != except;
            (end, (az.clone(), move || guard.run(|| remove_unused(&az, is_old))))
        };
        let work: Vec<_>;
        (self.removals, work) = self.azs().into_iter().map(removal).unzip();
        clean_up(work, Duration::ZERO);
    }

    /// Handles for waiting until the last [`WriterLocks::remove_old`] has finished.
    pub fn removals(&self) -> Vec<WorkEnd> {
        self.removals.clone()
    }

    /// Releases the locks. Closing the files is not enough, because a child process has a copy of the descriptors
    /// between `fork` and `exec`. Set `keep_files` only if this process has no write in flight. The lock files then
    /// stay, to prove that to the next writer.
    pub fn release(&mut self, keep_files: bool) {
        let held = std::mem::take(&mut self.held);
        self.is_released = true;
        if !self.owning_process.is_here() {
            // A forked child shares the locks: unlocking here would take them from its parent.
            return;
        }
        // Locks are in the kernel's memory, so releasing them waits for no disk.
        let keeps_files = keep_files && self.text.quiet;
        for lock in &held {
            let _ = lock.file.unlock();
            lock.writes.iter().filter(|_| keeps_files).for_each(os::lock::unlock);
        }
        let epoch = self.epoch;
        let close = move |lock: HeldLock| {
            if !keeps_files && fs::remove_file(lock_path(&lock.az, epoch)).is_err() {
                // The lock file could not be removed, so keep its record lock (`fcntl`). That lock warns the next
                // process of writes that may still hang.
                std::mem::forget(lock.writes);
            }
        };
        clean_up(held.into_iter().map(|lock| (lock.az.clone(), move || close(lock))), REMOVAL_TIMEOUT);
    }
}

impl Drop for WriterLocks {
    fn drop(&mut self) {
        self.release(false);
    }
}

/// The process with the highest lock in any AZ, and the slots of the AZs that did not answer.
pub(crate) fn holder(azs: &Azs) -> (Option<Holder>, SlotSet) {
    holder_above(azs, 0)
}

/// Whether an AZ has a lock file of this epoch or a later one.
pub(crate) fn is_left(azs: &Azs, epoch: u64) -> bool {
    let (found, _) = each_az(azs.present(), move |az| lock_files(az).iter().any(|(number, _)| *number >= epoch));
    found.contains(&Some(true))
}

/// Of the lock files that are held in an AZ, returns the highest epoch and that file's text. The text may not be
/// written yet.
pub(crate) fn highest_in(az: &Path) -> Option<(u64, Option<LockText>)> {
    let held = |(epoch, path): (u64, PathBuf)| {
        let file =
            File::open(path).ok().filter(|file| matches!(file.try_lock_shared(), Err(TryLockError::WouldBlock)))?;
        Some((epoch, LockText::decode(&io::read_to_string(file.take(4096)).unwrap_or_default())))
    };
    lock_files(az).into_iter().filter_map(held).max_by_key(|(epoch, _)| *epoch)
}

/// When the lock file with the highest epoch was locked, if its holder is a `quorate serve`.
pub(crate) fn served_since(azs: &Azs) -> Option<std::time::SystemTime> {
    let (found, _) = each_az(azs.present(), |az| {
        let (epoch, text) = highest_in(az)?;
        let (_, path) = lock_files(az).into_iter().find(|(number, _)| *number == epoch)?;
        let taken = path.metadata().and_then(|file| file.modified()).ok()?;
        Some((epoch, text?.address.ends_with(crate::health::side_facts::SERVE_MARK).then_some(taken)))
    });
    found.into_iter().flatten().flatten().max()?.1
}

/// Like [`holder`], but ignores the locks of epochs up to and including `overruled`.
pub(crate) fn holder_above(azs: &Azs, overruled: u64) -> (Option<Holder>, SlotSet) {
    let (held, silent) = each_az(azs.present(), move |az| holder_in(az, |epoch| epoch > overruled));
    (held.into_iter().flatten().flatten().max_by_key(|holder| (holder.epoch, holder.pid)), silent)
}

/// Resolves a race with another opener that took its lock at the same time. The opener with the lower epoch gives up,
/// and the opener with the higher epoch waits for that. But if the lower epoch's opener already has the volume open,
/// the higher epoch's opener fails.
pub(crate) fn give_way(azs: &Azs, epoch: u64, overruled: u64) -> Result<(), OpenError> {
    for tries in 0.. {
        let (held, _) = each_az(azs.present(), move |az| holder_in(az, |other| other != epoch && other > overruled));
        match held.into_iter().flatten().flatten().max_by_key(|holder| holder.epoch) {
            None => break,
            Some(other) if other.epoch > epoch => return Err(OpenError::Outbid { epoch: other.epoch }),
            Some(Holder { pid, epoch, .. }) if tries == GIVE_WAY_TRIES => return Err(OpenError::Locked { pid, epoch }),
            Some(_) => clock::sleep(Duration::from_millis(1)),
        }
    }
    Ok(())
}

/// Whether a lock of an epoch below `epoch` is held, or may be, because two AZs do not answer. A writer has its
/// lock in at least two.
pub(crate) fn is_held_below(azs: &Azs, epoch: u64) -> bool {
    let (held, silent) = each_az(azs.present(), move |az| holder_in(az, |other| other < epoch).is_some());
    silent.len() > 2 || held.contains(&Some(true))
}

/// How long ago the lock of `epoch` in an AZ was taken. None if nobody holds the lock, if the holder did not announce a
/// control socket, or if the clock has gone back since.
pub(crate) fn promised_socket(az: &Path, epoch: u64) -> Option<Duration> {
    let mut file = File::open(lock_path(az, epoch)).ok()?;
    if file.try_lock_shared().is_ok() {
        return None;
    }
    let mut text = String::new();
    file.read_to_string(&mut text).ok()?;
    let taken = file.metadata().and_then(|file| file.modified()).ok()?;
    if LockText::decode(&text)?.takes_requests { taken.elapsed().ok() } else { None }
}

/// The process that holds the lock with the highest epoch in an AZ, among the epochs that `is_relevant` accepts.
fn holder_in(az: &Path, is_relevant: impl Fn(u64) -> bool) -> Option<Holder> {
    let mut highest: Option<Holder> = None;
    for (epoch, path) in lock_files(az).into_iter().filter(|(epoch, _)| is_relevant(*epoch)) {
        let Ok(mut file) = File::open(&path) else { continue };
        if let Err(TryLockError::WouldBlock) = file.try_lock_shared() {
            let mut text = String::new();
            let _ = file.read_to_string(&mut text);
            let is_higher = highest.is_none_or(|highest| epoch > highest.epoch);
            if let Ok(lock) = file.metadata()
                && is_higher
            {
                let holder = lock_holder::parse_holder(epoch, &text, &lock);
                // If the lock seems to be held only by a child process that inherited it, check that it is still held.
                // The writer could have ended or closed the volume during the lookup of its PID.
                if !holder.inherited || file.try_lock_shared().is_err() {
                    highest = Some(holder);
                }
            }
        }
    }
    highest
}

/// Removes the lock files of the epochs that `is_old` accepts, unless a process holds them or has a write in flight.
fn remove_unused(az: &Path, is_old: impl Fn(u64) -> bool) {
    // Test whether the lock file is free by taking a shared lock. Another thread or process could mistake an exclusive
    // lock for that of an earlier writer, and a full volume then would not wait for space.
    let is_free = |file: File| file.try_lock_shared().is_ok() && os::lock::is_free(&file).unwrap_or(true);
    for (number, path) in lock_files(az) {
        if is_old(number) && File::open(&path).is_ok_and(is_free) {
            // If removing the old lock file fails, the next writer tries again.
            let _ = fs::remove_file(path);
        }
    }
}

fn lock_path(az: &Path, epoch: u64) -> PathBuf {
    az.join(format!("lock-{epoch}"))
}

/// The lock files in an AZ, with their epochs.
pub(super) fn lock_files(az: &Path) -> Vec<(u64, PathBuf)> {
    let numbered = |path: PathBuf| {
        let number = path.file_name()?.to_str()?.strip_prefix("lock-")?.parse().ok()?;
        Some((number, path))
    };
    fs::read_dir(az).map(|d| d.flatten().filter_map(|e| numbered(e.path())).collect()).unwrap_or_default()
}

/// Takes the lock in one AZ. None if no lock file can be made there (full, read-only): the claims are enough.
fn take_in(az: &Path, epoch: u64, text: &str, mode: u32) -> Result<Option<HeldLock>, OpenError> {
    let path = lock_path(az, epoch);
    let Ok(mut file) = open_or_make(&path, mode) else { return Ok(None) };
    let mut tries = 0;
    let locked = loop {
        match file.try_lock() {
            // Retry, because another process that checks who holds the lock also locks the file for a moment.
            Err(TryLockError::WouldBlock) if tries < LOCK_TRIES => tries += 1,
            other => break other,
        }
        clock::sleep(Duration::from_millis(1));
    };
    match locked {
        Ok(()) => {
            if file.set_len(0).is_ok() {
                let _ = file.write_all(text.as_bytes());
            }
            let writes = File::options().read(true).write(true).open(&path).ok().filter(os::lock::lock);
            Ok(Some(HeldLock { az: az.into(), identity: identity(file.metadata()), file, writes }))
        }
        Err(TryLockError::WouldBlock) => Err(OpenError::Outbid { epoch }),
        Err(TryLockError::Error(source)) => Err(OpenError::Io { path, source }),
    }
}

/// Opens a lock file, or makes it for the volume's owner. Follows no link, because the file is emptied.
fn open_or_make(path: &Path, mode: u32) -> io::Result<File> {
    let mut options = File::options();
    options.read(true).write(true).custom_flags(OFlags::NOFOLLOW.bits() as i32);
    match owner::create_file(path, mode) {
        Err(e) if e.kind() == io::ErrorKind::AlreadyExists => options.open(path),
        made => made,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::placement::Placement;

    #[test]
    fn removing_old_locks_and_asking_for_their_holders_do_not_disturb_each_other() {
        let temp = tempfile::tempdir_in(env!("CARGO_MANIFEST_DIR")).unwrap();
        let azs = Azs::create(&Placement::from(temp.path()), false, false, false).unwrap();
        let old = azs.paths[0].join("lock-1");
        let asking = File::create(&old).unwrap();
        asking.try_lock_shared().unwrap();
        let (mut locks, _) = WriterLocks::take(&azs, 2, false, "").unwrap();
        locks.remove_old(2, None);
        crate::waits::until(|| !old.exists());
    }
}
