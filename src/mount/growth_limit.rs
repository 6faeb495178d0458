//! Keeps files from growing into the space that overwriting needs.
//!
//! In a log an overwrite takes new space, too. So pages may fill only a part of the disks, and a page counts whole even
//! while it has only zeros.

use crate::base::cold::Cold;
use crate::base::locks::Mutex;
use crate::engine::disk::limits::start_thread;
use crate::engine::format::stripe::STRIPE;
use crate::engine::quorum::WRITE_QUORUM;
use crate::engine::slot::disk_usage::SlotUsage;
use crate::engine::slot::reserve::COLD_MAX;
use crate::error::ReadError;
use crate::health::Health;
use crate::health::condition::{Condition, ConditionKind};
use crate::mount::error::CallError;
use crate::store::error::StoreError;
use crate::store::raw::RawFiles;
use crate::volume::Volume;
use crate::volume::reader::Reader;
use crossbeam_channel::{Receiver, RecvTimeoutError, Sender};
use fuser::Errno;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

/// Bytes of one copy that are left to checkpoints and to the volume's reserve.
const SPARE_BYTES: u64 = 8 << 20;
/// The disks are measured again after this many new pages, because other programs fill them, too.
const MEASURE_INTERVAL_PAGES: u64 = 1024;
/// The mount is full with less space than the longest write takes.
const FULL_BELOW: u64 = 2 << 20;
/// After a refused call it is full until there is space for that call, or for this many bytes.
const WANTED_MAX: u64 = 64 << 20;
/// The space that a database server may need for the files that it creates at startup.
const START_BYTES: u64 = 32 << 20;
/// The time between two measurements of free space while the mount is full.
const MEASURE_INTERVAL_IF_FULL: Duration = Duration::from_secs(1);
/// The time between two measurements of free space while the mount is nearly full, or a database server uses it.
const MEASURE_INTERVAL: Duration = Duration::from_secs(10);
/// The longest wait for a measurement when the mount ends. A disk may hang.
const STOP_TIMEOUT: Duration = Duration::from_secs(5);

/// The pages that a volume has, and may have.
pub(super) struct Quota {
    watch: Arc<SpaceWatch>,
    /// New pages that need no measurement.
    granted: AtomicU64,
    /// See [`super::Mount::reserve_room_for_wal`].
    pub keeps_reserve: AtomicBool,
    /// The bytes that tables may write without a measurement.
    granted_to_tables: AtomicU64,
    /// From the first lack of space on a thread measures, because space may return without a call to the mount. The sender
    /// wakes it, and the receiver reports its end.
    thread: Mutex<Option<(Sender<()>, Receiver<()>)>>,
}

/// Measures the space, and reports a lack of it as a condition.
struct SpaceWatch {
    /// The pages that the volume had when it was opened.
    at_open: i64,
    /// The bytes of the last call that was refused, until there is space for them.
    wanted: Mutex<u64>,
    /// See [`super::Mount::watch_space_for_server`].
    has_server: AtomicBool,
}

/// The pages that a volume may have, and how many of them are not in use.
pub(super) struct Capacity {
    pub pages: u64,
    pub free: u64,
    /// The volume takes fragments, but a slot is missing or incomplete.
    lacks_slot: bool,
}

/// The bytes by which a write quorum of slots can grow. Each slot in reach has its file system, and the free bytes there.
pub(super) fn free_space(slots: &[(u64, u64)]) -> u64 {
    let share = |(device, free): &(u64, u64)| free / slots.iter().filter(|other| other.0 == *device).count() as u64;
    let mut shares: Vec<u64> = slots.iter().map(share).collect();
    shares.sort_unstable();
    shares.into_iter().nth_back(WRITE_QUORUM - 1).unwrap_or(0)
}

/// The condition of a mount with these bytes, whose last refused call has `wanted` some.
pub(super) fn space_condition(bytes: u64, free: u64, wanted: u64, has_server: bool) -> Option<ConditionKind> {
    if free < wanted.clamp(FULL_BELOW, WANTED_MAX) {
        Some(ConditionKind::MountFull)
    } else {
        (free < bytes / 10 || has_server && free < START_BYTES).then_some(ConditionKind::MountNearlyFull)
    }
}

/// Checks the free space of a volume that is not mounted. Returns `mount_full` or `mount_nearly_full` if a mount would report
/// that condition right after it starts. Pass the result of [`Reader::health`] as `health`.
///
/// An encrypted volume must have been opened with its key.
pub fn lack_of_space(reader: &Reader, health: &Health) -> Result<Option<Condition>, ReadError> {
    // The capacity is that of a write quorum, and another condition reports that there is none.
    if health.slots.iter().filter(|slot| slot.fault.is_none()).count() < WRITE_QUORUM {
        return Ok(None);
    }
    let capacity = Capacity::of(health, reader.view().state().own_page_count()?, false);
    let [bytes, free] = [capacity.pages, capacity.free].map(|pages| pages * u64::from(health.page_size));
    Ok(space_condition(bytes, free, 0, false).map(|kind| Condition::new(kind, capacity.cause(bytes, free))))
}

impl Capacity {
    /// Measures the disks of a volume that has `used` pages.
    fn of(health: &Health, used: u64, is_in_memory: bool) -> Capacity {
        let usage = SlotUsage::of(health.slots.iter().map(|slot| slot.path.clone()));
        let slots = Vec::from_iter(usage.into_iter().flatten().map(|slot| (slot.device, slot.free.unwrap_or(0))));
        let reserved = if health.cold.present == Cold::Off { 0 } else { health.cold.reserve_bytes };
        let taken =
            health.space.allocated.max(health.device_bytes.saturating_sub(reserved) / slots.len().max(1) as u64);
        // With a slot away new log stays in full copies.
        let lacks_slot = health.cold.wanted != Cold::Off && health.whole() < health.slots.len();
        let is_coded = health.cold.wanted == health.cold.present && !lacks_slot;
        let per_byte = if is_coded { Cold::Off.cost() / health.cold.wanted.cost() } else { 1 };
        let own = health.device_bytes / slots.len().max(1) as u64;
        let in_fragments = (own + free_space(&slots)).saturating_sub(COLD_MAX + 2 * STRIPE) * per_byte;
        // Without a write quorum of disks to measure, a write fails for that reason and not for a lack of space.
        let is_unknown = is_in_memory || slots.len() < WRITE_QUORUM;
        let on_disks = if is_unknown { u64::MAX } else { in_fragments.max(taken + free_space(&slots)) };
        let log = on_disks.min(health.log_bytes_max);
        let past = health.history.held_by_window + health.history.held_by_snapshots;
        // The log grows to 1.35 times the pages with their deltas.
        let pages = log.saturating_sub(past + SPARE_BYTES) / 3 * 2 / u64::from(health.page_size);
        Capacity { pages: pages.max(used), free: pages.saturating_sub(used), lacks_slot }
    }

    fn cause(&self, bytes: u64, free: u64) -> String {
        let why = if self.lacks_slot {
            "a slot is missing or incomplete, so new data needs full copies: `quorate info` shows which"
        } else {
            "the rest of the disk space is reserved for the other copies, overwrites and past states"
        };
        format!("the mount has {} of {} MiB free; {why}", free >> 20, bytes >> 20)
    }
}

impl SpaceWatch {
    fn capacity(&self, volume: &Volume) -> Capacity {
        let health = volume.own_health();
        let used = (self.at_open + volume.pages_gained()).max(0) as u64;
        Capacity::of(&health, used, volume.is_in_memory())
    }

    /// Reports the condition, and returns the time until the next measurement if one holds.
    fn report(&self, volume: &Volume, capacity: &Capacity) -> Option<Duration> {
        let [bytes, free] = [capacity.pages, capacity.free].map(|pages| pages * volume.page_size() as u64);
        let mut wanted = self.wanted.lock();
        let has_server = self.has_server.load(Ordering::Relaxed);
        let space_condition = space_condition(bytes, free, *wanted, has_server);
        let cause = capacity.cause(bytes, free);
        for kind in [ConditionKind::MountFull, ConditionKind::MountNearlyFull] {
            volume.report(kind, (space_condition == Some(kind)).then(|| cause.clone()));
        }
        if space_condition == Some(ConditionKind::MountFull) {
            return Some(MEASURE_INTERVAL_IF_FULL);
        }
        *wanted = 0;
        space_condition.map(|_| MEASURE_INTERVAL)
    }

    /// Measures while space is short or a server needs it, and sleeps otherwise. It ends with the sender of `woken`.
    fn run(&self, volume: &Volume, woken: &Receiver<()>) {
        let mut pause = MEASURE_INTERVAL_IF_FULL;
        loop {
            pause = match woken.recv_timeout(pause) {
                Ok(()) => MEASURE_INTERVAL_IF_FULL,
                Err(RecvTimeoutError::Timeout) => {
                    let usual = self.has_server.load(Ordering::Relaxed).then_some(MEASURE_INTERVAL);
                    self.report(volume, &self.capacity(volume)).or(usual).unwrap_or(crate::base::time::NEVER)
                }
                Err(RecvTimeoutError::Disconnected) => return,
            };
        }
    }
}

impl Quota {
    pub fn new(volume: &Volume) -> Result<Quota, StoreError> {
        let state = volume.newest();
        let gained = volume.pages_gained();
        let watch = Arc::new(SpaceWatch {
            at_open: state.state().own_page_count()? as i64 - gained,
            wanted: Mutex::new(0),
            has_server: false.into(),
        });
        // Simulated disks cannot be measured.
        let granted = AtomicU64::new(if volume.is_driven() { u64::MAX } else { 0 });
        Ok(Quota { watch, granted, keeps_reserve: false.into(), granted_to_tables: 0.into(), thread: Mutex::new(None) })
    }

    /// Measures, and reports the mount's condition.
    pub fn measure(&self, volume: &Volume) -> Capacity {
        let capacity = self.watch.capacity(volume);
        if !volume.is_driven() && self.watch.report(volume, &capacity).is_some() {
            self.measure_again(volume);
        }
        capacity
    }

    pub fn watch_for_server(&self, volume: &Volume) {
        self.watch.has_server.store(true, Ordering::Relaxed);
        self.measure_again(volume);
    }

    fn measure_again(&self, volume: &Volume) {
        let mut thread = self.thread.lock();
        if let Some((wake, _)) = &*thread {
            // If the channel is full the thread is woken already.
            let _ = wake.try_send(());
            return;
        }
        let (wake, woken) = crossbeam_channel::bounded(1);
        let (running, ended) = crossbeam_channel::bounded(0);
        let watch = self.watch.clone();
        let volume = volume.clone();
        let run = move || {
            watch.run(&volume, &woken);
            drop(volume);
            drop(running);
        };
        // Without a thread the next call that measures ends the condition.
        *thread = start_thread("quorate-room", 256 << 10, Duration::ZERO, run).ok().map(|_| (wake, ended));
    }

    /// The mount ends, and its conditions with it.
    pub fn end(&self, volume: &Volume) {
        if let Some((wake, ended)) = self.thread.lock().take() {
            drop(wake);
            let _ = ended.recv_timeout(STOP_TIMEOUT);
        }
        volume.report(ConditionKind::MountFull, None);
        volume.report(ConditionKind::MountNearlyFull, None);
    }

    /// Counts new pages, if the last measurement has left space for them.
    pub fn take(&self, pages: u64) -> bool {
        self.granted.try_update(Ordering::Relaxed, Ordering::Relaxed, |left| left.checked_sub(pages)).is_ok()
    }

    /// Fails with `ENOSPC` if there is no space for new pages. A measurement knows nothing of queued writes.
    pub fn admit(&self, files: &RawFiles, pages: u64) -> Result<(), CallError> {
        if self.take(pages) {
            return Ok(());
        }
        self.granted.store(self.free_beyond(files, |_| pages)?.min(MEASURE_INTERVAL_PAGES), Ordering::Relaxed);
        Ok(())
    }

    /// Fails with `ENOSPC` if a table of PostgreSQL would grow into the reserve by a write of these bytes.
    pub fn admit_to_table(&self, files: &RawFiles, bytes: u64, grows: impl FnOnce() -> bool) -> Result<(), CallError> {
        let take = |left: u64| left.checked_sub(bytes);
        if self.granted_to_tables.try_update(Ordering::Relaxed, Ordering::Relaxed, take).is_ok() || !grows() {
            return Ok(());
        }
        let page = files.volume().page_size() as u64;
        let left = self.free_beyond(files, |all| (all / 8).min(WANTED_MAX / page) + bytes.div_ceil(page))?;
        // The server's log and its replicas grow with the tables.
        self.granted_to_tables.store((left / 4).min(MEASURE_INTERVAL_PAGES) * page, Ordering::Relaxed);
        Ok(())
    }

    /// The free pages beyond those that are needed, or `ENOSPC`. `needed` gets the pages of the whole mount.
    fn free_beyond(&self, files: &RawFiles, needed: impl Fn(u64) -> u64) -> Result<u64, CallError> {
        loop {
            let steps = files.freeing_steps();
            let capacity = self.measure(files.volume());
            let pages = needed(capacity.pages);
            if let Some(left) = capacity.free.checked_sub(pages) {
                return Ok(left);
            }
            // Removed files may still have pages.
            if !files.free_some()? && files.freeing_steps() == steps {
                *self.watch.wanted.lock() = pages.saturating_mul(files.volume().page_size() as u64);
                self.measure(files.volume());
                return Err(Errno::ENOSPC.into());
            }
        }
    }
}
