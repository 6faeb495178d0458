//! A writer gives its closed forks the copies that they lack. It checks them after its open, and after a slot's return.
//!
//! Only a fork's writer can repair it. So one thread opens the forks in turn, without a key, and closes each as soon as
//! somebody else wants it.

use crate::base::backoff::Backoff;
use crate::base::lsn::SlotSet;
use crate::base::states::Relation;
use crate::config::options::Options;
use crate::config::placement::Placement;
use crate::engine::reader::open_without_parent;
use crate::engine::slot::fork_places::{self, DirectoryLocks};
use crate::engine::slot::fork_swap;
use crate::engine::slot::placement::Azs;
use crate::engine::writer::lifecycle::open::OpenVolume;
use crate::engine::writer::replication::Replication;
use crate::error::OpenError;
use crate::health::{Health, panics};
use crate::volume::Volume;
use crate::volume::requests::let_go::FORK_REPAIR;
use crossbeam_channel::{Receiver, RecvTimeoutError, Sender, TryRecvError, after, bounded, never, select};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

/// The pause before a check. It doubles while work is left. A short command has ended before the first one.
const PAUSE_MIN: Duration = Duration::from_secs(10);
const PAUSE_MAX: Duration = Duration::from_secs(600);
/// A repair without progress gives way to the next fork after this time.
const STUCK_MAX: Duration = Duration::from_secs(30);
/// The time between two checks for a stop.
const TURN: Duration = Duration::from_millis(100);
/// The longest close of a fork. The parent's close waits as long for it.
pub(in crate::volume) const CLOSE_MAX: Duration = Duration::from_secs(4);
const CACHE_BYTES: u64 = 1 << 20;

/// The thread starts only once the volume has forks to check.
pub(in crate::volume) fn begin(volume: &OpenVolume) {
    let options = &volume.writer.options;
    // Without a control socket nobody could ask for a fork.
    let Some(azs) = volume.azs().filter(|_| options.door && options.address != FORK_REPAIR) else { return };
    let options = Options {
        allow_volatile: azs.allow_volatile,
        allow_remote: azs.allow_remote,
        io_uring: options.io_uring,
        max_bytes: options.max_bytes,
        reclaim: false,
        caretaker: true,
        whole_max: Duration::ZERO,
        ..Options::default().address(FORK_REPAIR).cache_bytes(CACHE_BYTES)
    };
    let at = Placement::from(azs.paths.clone());
    let parent = Arc::downgrade(&volume.writer.replication);
    let timeline = Arc::downgrade(&volume.writer.timeline);
    let mut thread = None;
    let mut ask = move || {
        if thread.is_none() && timeline.upgrade().is_some_and(|it| it.retention().named_forks().next().is_some()) {
            thread = RepairThread::start(parent.clone(), at.clone(), options.clone());
        }
        // A full channel has a request already.
        thread.iter().for_each(|thread| _ = thread.requests.try_send(()));
    };
    ask();
    volume.writer.replication.on_slot_return(Some(Box::new(ask)));
}

/// Dropping it ends the thread.
struct RepairThread {
    requests: Sender<()>,
    stop: Option<Sender<()>>,
    ended: Receiver<()>,
}

impl RepairThread {
    /// Without a thread the forks keep their conditions, which advise a repair.
    fn start(parent: Weak<Replication>, at: Placement, options: Options) -> Option<RepairThread> {
        let (requests, requested) = bounded(1);
        let (stop, stopped) = bounded(0);
        let (alive, ended) = bounded(0);
        let repair = ForkRepair { parent, at, options, stopped };
        let started = panics::spawn("quorate-repair", None, move || {
            repair.run(&requested);
            drop(alive);
        });
        started.ok().map(|_| RepairThread { requests, stop: Some(stop), ended })
    }
}

impl Drop for RepairThread {
    fn drop(&mut self) {
        self.stop = None;
        // A disk may hang. The thread then ends later.
        let _ = self.ended.recv_timeout(CLOSE_MAX);
    }
}

struct ForkRepair {
    parent: Weak<Replication>,
    at: Placement,
    options: Options,
    stopped: Receiver<()>,
}

impl ForkRepair {
    fn run(&self, requested: &Receiver<()>) {
        let mut backoff = Backoff::new(PAUSE_MIN, PAUSE_MAX);
        let mut retry = never();
        loop {
            select! {
                recv(self.stopped) -> _ => return,
                recv(requested) -> _ => {
                    backoff.reset();
                    if self.stopped.recv_timeout(PAUSE_MIN) != Err(RecvTimeoutError::Timeout) {
                        return;
                    }
                }
                recv(retry) -> _ => (),
            }
            retry = if self.repair_all() { never() } else { after(backoff.advance()) };
        }
    }

    fn may_work(&self) -> bool {
        self.stopped.try_recv() == Err(TryRecvError::Empty)
            && self.parent.upgrade().is_some_and(|parent| !parent.lock().repair_health().paused)
    }

    /// False if work is left. The parent's conditions report each fork that still lacks copies, or cannot be opened.
    fn repair_all(&self) -> bool {
        let family = Volume::family(self.at.clone(), &self.options);
        let mut is_done = family.iter().all(|relative| relative.forks_unknown.is_none());
        for fork in family.iter().filter(|relative| matches!(relative.relation, Relation::Fork(_))) {
            is_done &= self.may_work() && self.repair(&fork.placement).unwrap_or(false);
        }
        is_done
    }

    /// Whether the fork has work for the disks that the parent can write. A comparison of copies needs all of them.
    fn needs_repair(&self, fork: &Health) -> bool {
        let live = self.parent.upgrade().map_or(SlotSet::NONE, |parent| parent.lock().quorum().live());
        let mut slots = fork.slots.iter().filter(|slot| live.contains(slot.slot));
        slots.any(|slot| slot.scl.is_none() || !slot.gaps.is_empty())
            || live == SlotSet::ALL && !fork.repair.unchecked.is_empty()
    }

    fn repair(&self, fork: &Placement) -> Result<bool, OpenError> {
        let health = open_without_parent(fork, &self.options)?.health();
        if !self.needs_repair(&health) {
            return Ok(true);
        }
        // Its writer repairs it, but may close it too early.
        if health.holder.is_some() {
            return Ok(false);
        }
        let Some(volume) = self.open(fork)? else { return Ok(false) };
        self.wait(&volume);
        let is_whole = !self.needs_repair(&volume.own_health());
        Ok(volume.handle.close(CLOSE_MAX).is_ok() && is_whole)
    }

    /// No removal or reset runs meanwhile. None if a reset was interrupted, which only a user's open finishes.
    fn open(&self, fork: &Placement) -> Result<Option<Volume>, OpenError> {
        let azs = Azs::open(fork, self.options.allow_volatile, self.options.allow_remote)?;
        let Some(parent) = fork_places::parent_of(&azs.paths) else { return Ok(None) };
        let present = std::array::from_fn(|az| azs.present()[az].map(|_| &parent[az]));
        let _turn = DirectoryLocks::of_opening(present)?;
        if fork_swap::pending(fork).is_some() || !self.may_work() {
            return Ok(None);
        }
        Ok(Some(OpenVolume::open(fork, &self.options, false)?.into()))
    }

    fn wait(&self, fork: &Volume) {
        let writer = &fork.handle.writer;
        let mut bytes_left = u64::MAX;
        let mut progressed = Instant::now();
        while self.may_work() && writer.check_open().is_ok() && progressed.elapsed() < STUCK_MAX {
            if fork.wait_repaired(TURN) || writer.replicator().repair_outcome().is_some() {
                return;
            }
            let now_left = writer.replicator().repair_health().bytes_left;
            if now_left < bytes_left {
                bytes_left = now_left;
                progressed = Instant::now();
            }
        }
    }
}
