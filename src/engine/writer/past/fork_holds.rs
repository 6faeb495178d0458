//! The parent's side of forks: it pins the states that they began with, and releases those of scratch forks that have
//! ended.

use crate::engine::checkpoint::fork_pin::ForkPin;
use crate::engine::checkpoint::retention::Retention;
use crate::engine::page::fork_base::ForkBase;
use crate::engine::slot::fork_places::{self, DirectoryLocks};
use crate::engine::slot::placement::Azs;
use crate::engine::snapshots::find::FoundState;
use crate::engine::writer::Writer;
use crate::engine::writer::checkpoint::Checkpoint;
use crate::engine::writer::lifecycle::open::OpenVolume;
use crate::engine::writer::past::rewind::RetentionChange;
use crate::error::older_releases::FORMER_KEYS;
use crate::error::{ForkError, HistoryError, KeyError};
use crate::health::event::Action;
use parking_lot::Mutex;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::Duration;
use uuid::Uuid;

/// The background thread looks for scratch forks of other processes at most this often, and never wakes for it.
const CHECK_EVERY: Duration = Duration::from_secs(5);

/// No other lock is taken under this one.
#[derive(Default)]
pub(crate) struct ForkHolds(Mutex<HoldsState>);

#[derive(Default)]
struct HoldsState {
    /// The scratch forks of this handle.
    own: Vec<Uuid>,
    /// Scratch forks that have ended, and wait for a checkpoint of their own.
    ended: Vec<Uuid>,
    next_check: Duration,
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
            state.next_check = Duration::ZERO;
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
        let is_due = now >= state.next_check;
        if is_due {
            state.next_check = now + CHECK_EVERY;
        }
        drop(state);
        if is_due {
            ended = self.ended(w, azs);
        }
        if ended.is_empty() || w.tickets.is_over() || w.reads.closed.load(Ordering::SeqCst) || w.key_store().is_locked()
        {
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
            self.appender.alloc.lock().is_used(crate::base::lsn::PageId(base.marks().end - 1));
        }
        self.reads.base.store(base);
    }

    /// A named fork is opened with the same key as its parent, so the keys of neither may change alone.
    pub fn check_keys_may_change(&self) -> Result<(), KeyError> {
        if self.geometry.is_fork {
            return Err(KeyError::Limit("a fork has the keys of its parent; clone it into a volume of its own"));
        }
        Ok(())
    }

    /// Fails if a named fork has a pin, or gets one by the checkpoint under way.
    pub fn check_no_named_forks(&self, running: Option<&Checkpoint>) -> Result<(), KeyError> {
        let has_one = |past: &Retention| past.named_forks().next().is_some();
        match running.map(Checkpoint::past).is_some_and(has_one) || has_one(&self.timeline.retention.lock()) {
            true => {
                Err(KeyError::Limit("the volume has named forks, which share them; remove or clone the forks first"))
            }
            false => Ok(()),
        }
    }

    /// Fails if a change of keys has begun since the newest data key had this number.
    pub fn check_data_key(&self, number: u32) -> Result<(), KeyError> {
        if self.key_store().newest_number() == number { Ok(()) } else { Err(KeyError::Limit(FORMER_KEYS)) }
    }
}

impl OpenVolume {
    /// Pins a state for a fork: the newest one, unless another is given. A named fork was made under `data_key`.
    pub fn hold_fork(
        &self,
        fork: ForkPin,
        state: Option<FoundState>,
        data_key: Option<u32>,
    ) -> Result<(), HistoryError> {
        let w = &*self.writer;
        w.check_open()?;
        self.commit_queued()?;
        let hold = || {
            let ended = [w.forks.ended(w, self.azs()), self.replaced_by(&fork)?].concat();
            let change = RetentionChange::HoldFork { fork: fork.clone(), state: state.clone(), ended, data_key };
            w.checkpoint_with(change, w.history_deadline())
        };
        let held = match hold() {
            // The request of a creation that was killed has got its pin meanwhile.
            Err(HistoryError::Exists(_)) => hold(),
            held => held,
        };
        if let Some(name) = &fork.name {
            w.record(Action::ForkCreated, name, held.as_ref().err().map(ToString::to_string));
        }
        held
    }

    /// The pins of this name that killed creations have left. Only a creation that is still at work may replace them,
    /// because a late request would take the pin of a fork that was made since.
    fn replaced_by(&self, fork: &ForkPin) -> Result<Vec<Uuid>, HistoryError> {
        let (Some(name), Some(azs)) = (&fork.name, self.azs()) else { return Ok(Vec::new()) };
        let named: Vec<(Uuid, String)> = self.writer.timeline.retention.lock().named_forks().collect();
        if !fork_places::unused(azs, vec![fork.id]).is_empty() {
            return Err(HistoryError::Late("the process that made the fork has ended".into()));
        }
        Ok(named.into_iter().filter(|(id, other)| other == name && *id != fork.id).map(|(id, _)| id).collect())
    }

    pub fn release_fork(&self, id: Uuid) -> Result<(), HistoryError> {
        let w = &*self.writer;
        let named = w.timeline.retention.lock().named_forks().find(|(other, _)| *other == id);
        let released = w.checkpoint_with(RetentionChange::ReleaseForks(vec![id]), w.history_deadline());
        if let Some((_, name)) = named {
            w.record(Action::ForkRemoved, &name, released.as_ref().err().map(ToString::to_string));
        }
        released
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
        self.hold_fork(ForkPin { id, name: None }, state, None)?;
        Ok(w.timeline.look_back(w, |finder, _| {
            let lost = || HistoryError::Late("the fork's state was not kept: please report this".into());
            let (_, pin) = finder.past.forks().find(|(fork, _)| fork.id == id).ok_or_else(lost)?;
            finder.fork_base(&finder.below(finder.past.base_of(pin), pin.lsn)?, &w.reads, own)
        })?)
    }
}
