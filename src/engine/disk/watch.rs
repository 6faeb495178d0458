//! Watches the slots' directories: for claims of a successor, and for directories and segments that disappear or are
//! overwritten.
//!
//! Under Linux this makes a fence check one read of a descriptor, because the kernel reports a claim before the call that created
//! it returns. A claim is on four slots, so watching any three of the six is enough. With fewer, and on systems that report
//! changes late, the answer is `Unsure`, and the slots' workers read the claims.
//!
//! The kernel may have no inotify instance available, or drop events when its queue overflows. Another thread then sets
//! up a new watch. The new watch has not seen older claims, so it is trusted only once the workers have read the claims
//! after it began.

use crate::base::clock;
use crate::base::locks::Mutex;
use crate::base::lsn::{SLOTS, Slot, SlotSet};
use crate::engine::disk::ANSWER_MAX;
use crate::engine::disk::disk_threads::on_disks;
use crate::engine::disk::file_system;
use crate::engine::disk::limits::{ProcessLimits, start_thread};
use crate::engine::disk::overwrites::{FileEvent, OverwriteSigns};
use crate::engine::disk::short_timeout::AnswerDeadline;
use crate::engine::disk::watch_thread::{WatchSubscription, subscribe};
use crate::engine::format::file_name::FileName;
use crate::engine::quorum::READ_QUORUM;
use crate::engine::quorum::cursors::FenceCheck;
use crate::health::Limit;
use crate::os::watch::{IS_IMMEDIATE, Watcher};
use crate::os::{self, DirectoryChange, Interest};
use rustix::fs::{Mode, OFlags};
use std::fs::File;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

/// Watches the slots' directories to detect a newer writer's claim, and slots whose directory or segments disappear.
pub struct DirectoryWatch {
    plan: Arc<WatchPlan>,
    /// The active watcher; `None` until one could be created, and after its queue has overflowed.
    events: Option<Arc<Watcher>>,
    /// A new file system watcher that another thread has created.
    next: Arc<Mutex<Option<WatchInstance>>>,
    is_restarting: Arc<AtomicBool>,
    /// When another thread was last asked to create a new file system watcher.
    restart_requested_at: Option<Instant>,
    /// The subscription that calls `wake` when a slot's directory changes. Dropping it ends those calls.
    pub listener: Arc<Mutex<Option<WatchSubscription>>>,
    trust: WatchTrust,
    /// The highest claim that an event has reported. All later fence checks return it.
    claimed: Option<u64>,
    seen: ObservedSlots,
}

/// Whether the directory watch can be trusted to have seen every claim.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum WatchTrust {
    /// The watcher of the slots' directories has seen every claim that was made.
    Trusted,
    /// A claim may have been missed, so the claims must be read from disk.
    Untrusted,
    /// The claims are being read from disk. If they show no newer writer, the directory watch is trusted.
    ReadingClaims,
}

/// Everything needed to create a new file system watcher.
struct WatchPlan {
    directories: [PathBuf; SLOTS],
    limits: Arc<ProcessLimits>,
    /// The active watcher, and the watches that the workers of rejoining slots have added to it.
    added: Mutex<(Weak<Watcher>, [Option<SlotWatch>; SLOTS])>,
    /// Wakes the volume when a slot's directory has changed. An idle volume makes no fence checks, so it would
    /// otherwise not notice the change.
    wake: Box<dyn Fn() + Send + Sync>,
}

/// One file system watcher (inotify on Linux), and its watches on the directories of each slot.
struct WatchInstance {
    events: Arc<Watcher>,
    slots: [SlotWatch; SLOTS],
    listener: Option<WatchSubscription>,
}

/// The file system events that have arrived so far for the slots' directories.
struct ObservedSlots {
    slots: [SlotWatch; SLOTS],
    epoch: u64,
    /// True if the kernel has dropped events, because its queue overflowed.
    overflowed: bool,
    /// The slots whose directories have disappeared since the last call of [`DirectoryWatch::take_lost`].
    lost: SlotSet,
    /// Log files that have disappeared since the last `take_lost`.
    removed: Vec<(Slot, FileName)>,
    signs: [OverwriteSigns; SLOTS],
    /// The lost slots into which another program copies files, until [`DirectoryWatch::take_overwritten`].
    overwritten: SlotSet,
}

/// The watches of one slot; none where there is no directory to watch.
#[derive(Clone, Copy, Default)]
struct SlotWatch {
    directory: Option<i32>,
    /// The watch on the AZ's directory, which reports that the slot's directory was replaced. If the slot is a symbolic
    /// link, no other watch reports that.
    az: Option<i32>,
    /// The watches on the directories above the AZ, the nearest first. If one is renamed, the next open would not find what
    /// is written from then on.
    above: [Option<i32>; ABOVE_MAX],
    /// Device and inode of the directory.
    identity: Option<(u64, u64)>,
}

/// The most directories above an AZ that are watched.
const ABOVE_MAX: usize = 32;

/// The time between two attempts to create a new file system watcher.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// The maximum number of removed segments that are remembered individually. If more are removed, their whole slot is
/// reported as lost.
const REMOVED_MAX: usize = 4096;

impl DirectoryWatch {
    /// Begins to watch the directories of `slots` for claims above `epoch`. Afterwards an opener must read the claims from
    /// disk once more, because earlier claims cause no event.
    pub fn begin(
        epoch: u64,
        slots: SlotSet,
        directory: impl Fn(Slot) -> PathBuf,
        limits: Arc<ProcessLimits>,
        wake: impl Fn() + Send + Sync + 'static,
    ) -> DirectoryWatch {
        let plan = Arc::new(WatchPlan {
            directories: Slot::ALL.map(directory),
            limits,
            added: Mutex::default(),
            wake: Box::new(wake),
        });
        let (asked, slots) = (slots, [SlotWatch::default(); SLOTS]);
        let mut watch = DirectoryWatch {
            events: None,
            next: Arc::default(),
            is_restarting: Arc::default(),
            restart_requested_at: None,
            listener: Arc::default(),
            trust: WatchTrust::Untrusted,
            claimed: None,
            seen: ObservedSlots {
                slots,
                epoch,
                overflowed: false,
                lost: SlotSet::NONE,
                removed: Vec::new(),
                signs: Default::default(),
                overwritten: SlotSet::NONE,
            },
            plan,
        };
        if let Ok(instance) = WatchInstance::new(&watch.plan, asked) {
            watch.activate(instance);
            watch.trust = WatchTrust::Trusted;
        }
        watch
    }

    /// Returns the first step of [`DirectoryWatch::add`]. It may block, so the slot's worker takes it.
    pub fn before_add(&self) -> impl Fn(Slot) + Send + Sync + use<> {
        let plan = self.plan.clone();
        move |slot| {
            // Without an active watcher there is nothing to do, because the next watcher will watch all slots.
            let Some(events) = plan.added.lock().0.upgrade() else { return };
            let watch = watch_slot(&events, &plan.directories[slot.index()]).ok();
            let mut added = plan.added.lock();
            if added.0.ptr_eq(&Arc::downgrade(&events)) {
                added.1[slot.index()] = watch;
            }
        }
    }

    /// Resumes watching a slot's directory after the directory had disappeared.
    pub fn add(&mut self, slot: Slot) {
        if let Some(watch) = self.plan.added.lock().1[slot.index()].take() {
            self.seen.slots[slot.index()] = watch;
        }
        // The files that the rejoin has closed are no sign of another program.
        self.read_events();
        self.seen.signs[slot.index()].is_away = false;
    }

    /// Checks whether a newer writer has claimed a slot, using only the directory events that were reported. Returns
    /// `Unsure` if the claims must be read from disk.
    pub fn fence_check(&mut self) -> FenceCheck {
        self.read_events();
        if let Some(claimed) = self.claimed {
            return FenceCheck::Claimed(claimed);
        }
        if std::mem::take(&mut self.seen.overflowed) {
            // The kernel has dropped directory events, and one of them may have reported that a watched directory was
            // removed. So start a new watcher.
            self.events = None;
            self.trust = WatchTrust::Untrusted;
            self.plan.limits.met(Limit::Inotify);
        }
        if self.events.is_none() {
            self.restart();
        }
        let watched = self.seen.slots.iter().filter(|slot| slot.directory.is_some()).count();
        if IS_IMMEDIATE && self.trust == WatchTrust::Trusted && watched >= READ_QUORUM {
            return FenceCheck::Clear;
        }
        self.trust = WatchTrust::ReadingClaims;
        FenceCheck::Unsure
    }

    /// True if a directory event has reported a newer writer's claim.
    pub fn has_seen_claim(&mut self) -> bool {
        self.read_events();
        // Wake the volume if slots or segments have disappeared. This call may have consumed those events before the
        // watch thread saw them, and the caller does not handle them.
        if self.seen.lost != SlotSet::NONE || !self.seen.removed.is_empty() {
            (self.plan.wake)();
        }
        self.claimed.is_some()
    }

    /// Records that the slots' claims were read from disk since the last fence check, and that they show no newer
    /// writer.
    pub fn claims_read(&mut self) {
        if self.events.is_some() && self.trust == WatchTrust::ReadingClaims {
            self.trust = WatchTrust::Trusted;
        }
    }

    /// Switches to a new file system watcher if one is ready. Otherwise asks another thread to create one, because
    /// watching a directory may hang.
    fn restart(&mut self) {
        let next = self.next.lock().take();
        if let Some(instance) = next {
            return self.activate(instance);
        }
        let is_early = self.restart_requested_at.is_some_and(|at| clock::since(at) < RETRY_DELAY);
        if is_early || self.is_restarting.swap(true, Ordering::SeqCst) {
            return;
        }
        self.restart_requested_at = Some(clock::now());
        let plan = self.plan.clone();
        let next = self.next.clone();
        let is_restarting = self.is_restarting.clone();
        let begin = move || {
            *next.lock() = WatchInstance::new(&plan, SlotSet::ALL).ok();
            is_restarting.store(false, Ordering::SeqCst);
        };
        if start_thread("quorate-watch", 256 << 10, Duration::ZERO, begin).is_err() {
            self.is_restarting.store(false, Ordering::SeqCst);
        }
    }

    /// Makes `instance` the active watcher.
    fn activate(&mut self, instance: WatchInstance) {
        for slot in Slot::ALL {
            let old = self.seen.slots[slot.index()].identity;
            let new = instance.slots[slot.index()].identity;
            if old.is_some() && old != new {
                self.seen.lost.insert(slot);
            }
        }
        self.seen.slots = instance.slots;
        *self.plan.added.lock() = (Arc::downgrade(&instance.events), Default::default());
        self.events = Some(instance.events);
        self.trust = WatchTrust::Untrusted;
        *self.listener.lock() = instance.listener;
    }

    /// Processes the pending directory events. Later fence checks report any claim that is found here.
    pub fn read_events(&mut self) {
        let Some(events) = &self.events else { return };
        events.read(|change| self.claimed = self.claimed.max(self.seen.note(change)));
    }

    /// Returns the slots that were lost since the last call. A slot is lost if its directory has disappeared, or a log
    /// file for which `needs` returns true.
    pub fn take_lost(&mut self, needs: &dyn Fn(FileName) -> bool) -> SlotSet {
        let removed = self.seen.removed.drain(..).filter(|(_, name)| needs(*name));
        removed.map(|(slot, _)| slot).chain(std::mem::take(&mut self.seen.lost).iter()).collect()
    }

    /// Whether a slot that [`DirectoryWatch::take_lost`] has just returned is being overwritten by another program.
    pub fn take_overwritten(&mut self, slot: Slot) -> bool {
        self.seen.signs[slot.index()].is_away = true;
        let is_overwritten = self.seen.overwritten.contains(slot);
        self.seen.overwritten = self.seen.overwritten.without(slot);
        is_overwritten
    }
}

impl ObservedSlots {
    /// Records one directory event. If it names a claim or a superblock of a higher epoch than ours, returns that
    /// epoch.
    fn note(&mut self, change: DirectoryChange<'_>) -> Option<u64> {
        let (watch, name, event) = match change {
            DirectoryChange::Overflow => {
                self.overflowed = true;
                return None;
            }
            DirectoryChange::Gone(watch) => {
                self.note_gone(Some(watch));
                return None;
            }
            DirectoryChange::Removed(watch, name) => {
                self.note_removed(Some(watch), name);
                (watch, name, FileEvent::Removed)
            }
            DirectoryChange::Added(watch, name) => (watch, name, FileEvent::Created),
            DirectoryChange::RenamedTo(watch, name) => (watch, name, FileEvent::RenamedTo),
            DirectoryChange::Closed(watch, name) => (watch, name, FileEvent::Closed),
            DirectoryChange::AttributesSet(watch, name) => (watch, name, FileEvent::AttributesSet),
        };
        let name = FileName::parse(name)?;
        if let Some(slot) = Slot::ALL.into_iter().find(|slot| self.slots[slot.index()].directory == Some(watch))
            && self.signs[slot.index()].note(event, name, self.epoch, clock::now())
        {
            self.lost.insert(slot);
            self.overwritten.insert(slot);
        }
        match (event, name) {
            (FileEvent::Closed | FileEvent::AttributesSet, _) => None,
            (_, FileName::Claim(n) | FileName::Epoch(n)) if n > self.epoch => Some(n),
            _ => None,
        }
    }

    /// Records that the directory of a slot, or one above it, has disappeared.
    fn note_gone(&mut self, watch: Option<i32>) {
        for slot in Slot::ALL {
            let watches = &mut self.slots[slot.index()];
            let is_above = watches.az.take_if(|az| Some(*az) == watch).is_some() || watches.above.contains(&watch);
            if is_above || watches.directory == watch {
                self.lose_directory(slot);
            }
        }
    }

    /// Records that a slot's name has disappeared from its AZ, or a file from a slot.
    fn note_removed(&mut self, watch: Option<i32>, name: &str) {
        for slot in Slot::ALL {
            let watches = self.slots[slot.index()];
            if watches.az == watch && name.strip_prefix("slot-") == Some(slot.to_string().as_str()) {
                self.lose_directory(slot);
            } else if watches.directory == watch {
                match FileName::parse(name) {
                    Some(name) if name.pg().is_some() && self.removed.len() < REMOVED_MAX => {
                        self.removed.push((slot, name))
                    }
                    Some(FileName::Segment(_) | FileName::Cold(_)) => self.lost.insert(slot),
                    Some(FileName::Epoch(n)) if n == self.epoch => self.lost.insert(slot),
                    _ => (),
                }
            }
        }
    }

    fn lose_directory(&mut self, slot: Slot) {
        let watches = &mut self.slots[slot.index()];
        watches.directory = None;
        watches.identity = None;
        watches.above = Default::default();
        self.lost.insert(slot);
    }
}

impl WatchInstance {
    /// Creates a watcher for those of the slots that answer. Fails if the kernel has no inotify, or is out of instances or watches.
    fn new(plan: &Arc<WatchPlan>, asked: SlotSet) -> io::Result<WatchInstance> {
        let instance = WatchInstance::watch_all(plan, asked);
        match &instance {
            Ok(_) => plan.limits.over(Limit::Inotify),
            Err(_) => plan.limits.met(Limit::Inotify),
        }
        instance
    }

    fn watch_all(plan: &Arc<WatchPlan>, asked: SlotSet) -> io::Result<WatchInstance> {
        let events = Arc::new(Watcher::new()?);
        let mut slots = [SlotWatch::default(); SLOTS];
        let directories = Slot::ALL.map(|slot| asked.contains(slot).then(|| &plan.directories[slot.index()]));
        let (own_events, own_plan) = (events.clone(), plan.clone());
        let watch = move |i: usize| watch_slot(&own_events, &own_plan.directories[i]);
        for (slot, answer) in
            slots.iter_mut().zip(on_disks(&directories, AnswerDeadline::within(ANSWER_MAX), watch, |_| true))
        {
            *slot = answer.transpose()?.unwrap_or_default();
        }
        let plan = plan.clone();
        Ok(WatchInstance { listener: subscribe(events.clone(), move || (plan.wake)()).ok(), events, slots })
    }
}

/// Watches a slot's directory, if it exists. Fails if the kernel is out of watches.
fn watch_slot(events: &Watcher, directory: &Path) -> io::Result<SlotWatch> {
    // Where changes are reported late, each fence check lists the slots by their paths.
    let mut above = [None; ABOVE_MAX];
    for (watch, path) in above.iter_mut().zip(directory.ancestors().skip(2)).filter(|_| IS_IMMEDIATE) {
        *watch = events.add(path, Interest::Itself)?;
    }
    // Watch the AZ before the slot's directory, so that a replacement of that directory between the two calls is
    // reported.
    let az = match directory.parent() {
        Some(az) => events.add(az, Interest::Removals)?,
        None => None,
    };
    let watch = events.add(directory, Interest::Names)?;
    let opened = rustix::fs::open(directory, os::file::TO_INSPECT | OFlags::CLOEXEC, Mode::empty()).map(File::from);
    let identity = opened.iter().flat_map(File::metadata).map(|dir| (dir.dev(), dir.ino())).next();
    // A slot on a remote file system does not count as watched, because a claim that another machine makes there causes
    // no event on this machine.
    let is_local = opened.and_then(os::file_system::name).is_ok_and(|kind| !file_system::is_remote(kind));
    Ok(SlotWatch { directory: if is_local { watch } else { None }, az, above, identity })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::health::event::Event;
    use std::fs;

    fn begin(epoch: u64, directory: impl Fn(Slot) -> PathBuf) -> DirectoryWatch {
        DirectoryWatch::begin(epoch, SlotSet::ALL, directory, Arc::default(), || ())
    }

    #[test]
    #[cfg_attr(quorate_posix, ignore = "needs Linux: inotify")]
    fn after_lost_events_a_new_watch_is_trusted_once_the_claims_were_read() {
        let temp = tempfile::tempdir_in(env!("CARGO_MANIFEST_DIR")).unwrap();
        let dir = |s: Slot| temp.path().join(format!("slot-{s}"));
        Slot::ALL.iter().for_each(|&s| fs::create_dir(dir(s)).unwrap());
        let mut watch = begin(5, dir);
        let events_max: usize =
            fs::read_to_string("/proc/sys/fs/inotify/max_queued_events").unwrap().trim().parse().unwrap();
        // Each round makes two events. Equal ones that follow each other would count once.
        let (one, other) = (dir(Slot(0)).join("one"), dir(Slot(0)).join("other"));
        File::create(&one).unwrap();
        for _ in 0..events_max {
            fs::rename(&one, &other).unwrap();
            fs::rename(&other, &one).unwrap();
        }
        fs::rename(dir(Slot(1)), dir(Slot(1)).with_extension("away")).unwrap();
        fs::create_dir(dir(Slot(1))).unwrap();
        assert_eq!(watch.fence_check(), FenceCheck::Unsure, "a claim may be among the lost events");
        // The new watch may have begun already, and then the limit is over.
        assert_eq!(watch.plan.limits.take_events()[0], Event::LimitMet { limit: Limit::Inotify });
        // Claims that were read before the new watch began do not count.
        watch.claims_read();
        crate::waits::until(|| {
            let has_begun = watch.events.is_some();
            assert!(has_begun || watch.fence_check() == FenceCheck::Unsure);
            has_begun
        });
        assert_eq!(watch.fence_check(), FenceCheck::Unsure);
        watch.claims_read();
        assert_eq!((watch.fence_check(), watch.plan.limits.now()), (FenceCheck::Clear, vec![]));
        assert_eq!(watch.take_lost(&|_| true), SlotSet::NONE.with(Slot(1)), "it was replaced meanwhile");
        File::create(dir(Slot(1)).join("claim-6")).unwrap();
        assert_eq!(watch.fence_check(), FenceCheck::Claimed(6));
    }

    #[test]
    #[cfg_attr(quorate_posix, ignore = "needs Linux: inotify")]
    fn a_look_for_claims_that_meets_a_loss_wakes_the_volume() {
        let temp = tempfile::tempdir_in(env!("CARGO_MANIFEST_DIR")).unwrap();
        let dir = |s: Slot| temp.path().join(format!("slot-{s}"));
        Slot::ALL.iter().for_each(|&s| fs::create_dir(dir(s)).unwrap());
        let (woken, wakes) = crossbeam_channel::unbounded();
        let wake = move || _ = woken.send(std::thread::current().id());
        let mut watch = DirectoryWatch::begin(5, SlotSet::ALL, dir, Arc::default(), wake);
        let has_woken = || wakes.try_iter().any(|thread| thread == std::thread::current().id());
        assert!(!watch.has_seen_claim() && !has_woken());
        fs::remove_dir(dir(Slot(2))).unwrap();
        assert!(!watch.has_seen_claim() && has_woken());
        assert_eq!(watch.take_lost(&|_| true), SlotSet::NONE.with(Slot(2)));
    }

    #[test]
    #[cfg_attr(quorate_posix, ignore = "needs Linux: inotify")]
    fn the_next_fence_check_finds_a_new_claim() {
        let temp = tempfile::tempdir_in(env!("CARGO_MANIFEST_DIR")).unwrap();
        let dir = |s: Slot| temp.path().join(format!("slot-{s}"));
        Slot::ALL.iter().for_each(|&s| fs::create_dir(dir(s)).unwrap());
        let mut watch = begin(5, dir);
        assert_eq!(watch.fence_check(), FenceCheck::Clear);
        File::create(dir(Slot(0)).join("claim-5")).unwrap();
        File::create(dir(Slot(1)).join("seg-00000000")).unwrap();
        assert_eq!(watch.fence_check(), FenceCheck::Clear);
        for n in 6..600 {
            File::create(dir(Slot((n % 6) as u8)).join(format!("claim-{n}"))).unwrap();
            assert_eq!(watch.fence_check(), FenceCheck::Claimed(n));
        }
    }

    #[test]
    #[cfg_attr(quorate_posix, ignore = "needs Linux: inotify")]
    fn a_replaced_directory_is_reported_even_if_the_slot_is_a_link() {
        let temp = tempfile::tempdir_in(env!("CARGO_MANIFEST_DIR")).unwrap();
        let dir = |s: Slot| temp.path().join(format!("az-{}", s.az())).join(format!("slot-{s}"));
        Slot::ALL.iter().for_each(|&s| fs::create_dir_all(dir(s)).unwrap());
        let target = temp.path().join("target");
        fs::create_dir(&target).unwrap();
        fs::remove_dir(dir(Slot(1))).unwrap();
        std::os::unix::fs::symlink(&target, dir(Slot(1))).unwrap();
        let mut watch = begin(5, dir);
        for s in [Slot(0), Slot(1)] {
            fs::rename(dir(s), dir(s).with_extension("replaced-0")).unwrap();
            watch.read_events();
            assert_eq!(watch.take_lost(&|_| true), SlotSet::NONE.with(s));
        }
        File::create(dir(Slot(4)).join("claim-9")).unwrap();
        watch.read_events();
        assert_eq!((watch.fence_check(), watch.fence_check()), (FenceCheck::Claimed(9), FenceCheck::Claimed(9)));
        let mut watch = begin(9, dir);
        fs::rename(temp.path().join("az-2"), temp.path().join("away")).unwrap();
        assert_eq!(watch.fence_check(), FenceCheck::Unsure, "only slots 2 and 3 are still watched");
        assert_eq!(watch.take_lost(&|_| true), SlotSet::NONE.with(Slot(4)).with(Slot(5)));
        fs::remove_dir_all(temp.path().join("away")).unwrap();
        watch.fence_check();
        assert_eq!(watch.take_lost(&|_| true), SlotSet::NONE);
    }

    #[test]
    #[cfg_attr(quorate_posix, ignore = "needs Linux: inotify")]
    fn a_fence_check_with_fewer_than_three_watched_slots_is_unsure() {
        let temp = tempfile::tempdir_in(env!("CARGO_MANIFEST_DIR")).unwrap();
        let dir = |s: Slot| temp.path().join(format!("slot-{s}"));
        Slot::ALL.iter().for_each(|&s| fs::create_dir(dir(s)).unwrap());
        let mut watch = begin(5, dir);
        for s in 0..3 {
            fs::remove_dir(dir(Slot(s))).unwrap();
            assert_eq!(watch.fence_check(), FenceCheck::Clear);
        }
        fs::rename(dir(Slot(3)), temp.path().join("elsewhere")).unwrap();
        assert_eq!(watch.fence_check(), FenceCheck::Unsure);
    }

    #[test]
    fn a_watch_that_reports_late_is_never_trusted_and_meets_no_limit() {
        let temp = tempfile::tempdir_in(env!("CARGO_MANIFEST_DIR")).unwrap();
        let dir = |s: Slot| temp.path().join(format!("slot-{s}"));
        Slot::ALL.iter().for_each(|&s| fs::create_dir(dir(s)).unwrap());
        let mut watch = begin(5, dir);
        for _ in 0..2 {
            assert_eq!(watch.fence_check(), if IS_IMMEDIATE { FenceCheck::Clear } else { FenceCheck::Unsure });
            watch.claims_read();
        }
        assert_eq!(watch.plan.limits.now(), []);
        File::create(dir(Slot(1)).join("claim-6")).unwrap();
        crate::waits::until(|| watch.has_seen_claim());
    }
}
