//! The parent's side of forks: it pins the states that they began with, and releases those of scratch forks that have
//! ended.

use crate::engine::checkpoint::fork_pin::ForkPin;
use crate::engine::page::fork_base::ForkBase;
use crate::engine::slot::fork_places::{self, DirectoryLocks};
use crate::engine::slot::placement::Azs;
use crate::engine::snapshots::find::FoundState;
use crate::engine::writer::Writer;
use crate::engine::writer::checkpoint::Checkpoint;
use crate::engine::writer::open::OpenVolume;
use crate::engine::writer::rewind::RetentionChange;
use crate::error::{ForkError, HistoryError};
use crate::keys::KeyError;
use parking_lot::Mutex;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::Duration;
use uuid::Uuid;

/// The background thread looks for scratch forks of other processes at most this often, and never wakes for it.
const LOOK_EVERY: Duration = Duration::from_secs(5);

/// No other lock is taken under this one.
#[derive(Default)]
pub(crate) struct ForkHolds(Mutex<HoldsState>);

#[derive(Default)]
struct HoldsState {
    /// The scratch forks of this handle.
    own: Vec<Uuid>,
    /// Scratch forks that have ended, and wait for a checkpoint of their own.
    ended: Vec<Uuid>,
    next_look: Duration,
}

/// A scratch fork in the writer's process is in use until this is dropped.
struct OwnFork {
    id: Uuid,
    writer: Weak<Writer>,
    /// They tell other processes.
    locks: Option<DirectoryLocks>,
}

impl Drop for OwnFork {
    fn drop(&mut self) {
        self.locks = None;
        if let Some(w) = self.writer.upgrade().filter(|w| w.reads.is_here()) {
            let mut state = w.forks.0.lock();
            state.own.retain(|id| *id != self.id);
            state.next_look = Duration::ZERO;
            drop(state);
            w.background.wake_now();
        }
    }
}

impl ForkHolds {
    /// The scratch forks that have a pin, and are no longer in use.
    pub fn ended(&self, w: &Writer, azs: Option<&Azs>) -> Vec<Uuid> {
        let scratch = |(fork, _): (ForkPin, _)| fork.name.is_none().then_some(fork.id);
        let mut ids: Vec<Uuid> = w.timeline.retention.lock().forks().filter_map(scratch).collect();
        let own = self.0.lock().own.clone();
        ids.retain(|id| !own.contains(id));
        match azs {
            Some(azs) => fork_places::unused(azs, ids),
            None => ids,
        }
    }

    /// Begins a checkpoint that releases the states of ended forks. For the background thread.
    pub fn sweep(&self, w: &Writer, azs: Option<&Azs>) {
        let now = w.clock.now();
        let mut state = self.0.lock();
        let mut ended = std::mem::take(&mut state.ended);
        let is_due = now >= state.next_look;
        if is_due {
            state.next_look = now + LOOK_EVERY;
        }
        drop(state);
        if is_due {
            ended = self.ended(w, azs);
        }
        if ended.is_empty() || w.tickets.is_over() || w.reads.closed.load(Ordering::SeqCst) || w.vault().is_locked() {
            return;
        }
        let begin = || Checkpoint::begin_with(w, RetentionChange::ReleaseForks(ended.clone()));
        if w.timeline.is_on() || !matches!(w.checkpointer.begin_alone(w, begin), Ok(Some(_))) {
            self.0.lock().ended = ended;
        }
    }
}

impl Writer {
    /// Makes this volume read from the state that it began with.
    pub fn begin_with_base(&self, base: Option<Arc<ForkBase>>) {
        if let Some(base) = &base {
            self.appender.alloc.lock().is_used(crate::lsn::PageId(base.marks().end - 1));
        }
        self.reads.base.store(base);
    }

    /// A named fork is opened with the same key as its parent, so the keys of neither may change alone.
    pub fn check_keys_may_change(&self) -> Result<(), KeyError> {
        if self.geometry.is_fork {
            return Err(KeyError::Limit("a fork has the keys of its parent; clone it into a volume of its own"));
        }
        match self.timeline.retention.lock().forks().any(|(fork, _)| fork.name.is_some()) {
            true => {
                Err(KeyError::Limit("the volume has named forks, which share them; remove or clone the forks first"))
            }
            false => Ok(()),
        }
    }
}

impl OpenVolume {
    /// Pins a state for a fork: the newest one, unless another is given.
    pub fn hold_fork(&self, fork: ForkPin, state: Option<FoundState>) -> Result<(), HistoryError> {
        let w = &*self.writer;
        w.check_open()?;
        self.commit_queued()?;
        let ended = w.forks.ended(w, self.azs());
        w.checkpoint_with(RetentionChange::HoldFork { fork, state, ended }, w.history_deadline())
    }

    pub fn release_fork(&self, id: Uuid) -> Result<(), HistoryError> {
        self.writer.checkpoint_with(RetentionChange::ReleaseForks(vec![id]), self.writer.history_deadline())
    }

    /// Releases the states of scratch forks that have ended, within `most`.
    pub fn release_ended_forks(&self, most: Duration) -> Result<(), HistoryError> {
        let w = &*self.writer;
        w.reads.check_here()?;
        let ended = w.forks.ended(w, self.azs());
        if ended.is_empty() {
            return Ok(());
        }
        w.checkpoint_with(RetentionChange::ReleaseForks(ended), w.clock.now().saturating_add(most))
    }

    /// Holds a state for a scratch fork in this process, which shares this handle's cache.
    pub fn scratch_base(&self, id: Uuid, state: Option<FoundState>) -> Result<ForkBase, ForkError> {
        let w = &*self.writer;
        w.check_open().map_err(HistoryError::from)?;
        let locks = self.azs().map(|azs| DirectoryLocks::of_fork(azs.present(), id)).transpose()?;
        w.forks.0.lock().own.push(id);
        let own = OwnFork { id, writer: Arc::downgrade(&self.writer), locks };
        self.hold_fork(ForkPin { id, name: None }, state)?;
        Ok(w.timeline.look_back(w, |finder, _| {
            let lost = || HistoryError::Late("the fork's state was not kept: please report this".into());
            let (_, pin) = finder.past.forks().find(|(fork, _)| fork.id == id).ok_or_else(lost)?;
            finder.fork_base(&finder.below(finder.past.base_of(pin), pin.lsn)?, &w.reads, own)
        })?)
    }
}
