//! A parent's duties to its forks. It pins the state from which each fork started, and drops the pin of a scratch
//! fork once that fork has ended.

use crate::base::bugs::seeded_bug;
use crate::base::locks::Mutex;
use crate::engine::checkpoint::fork_pin::ForkPin;
use crate::engine::page::fork_base::ForkBase;
use crate::engine::slot::fork_places::{self, DirectoryLocks};
use crate::engine::slot::placement::Azs;
use crate::engine::slot::side::stored_forks;
use crate::engine::snapshots::find::FoundState;
use crate::engine::writer::checkpoint::Checkpointer;
use crate::engine::writer::checkpoint::steps::Checkpoint;
use crate::engine::writer::lifecycle::open::OpenVolume;
use crate::engine::writer::past::retention_change::RetentionChange;
use crate::engine::writer::past::timeline::Timeline;
use crate::engine::writer::shared::WriterCore;
use crate::error::{ForkError, HistoryError};
use crate::health::event::Action;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::Duration;
use uuid::Uuid;

/// The background thread checks at most this often whether scratch forks of other processes have ended. It never wakes
/// up just for this check.
const CHECK_EVERY: Duration = Duration::from_secs(5);

/// The pins of scratch forks.
pub(crate) struct ForkHolds {
    core: Arc<WriterCore>,
    timeline: Arc<Timeline>,
    checkpointer: Arc<Checkpointer>,
    /// No other lock is taken under this one.
    state: Mutex<HoldsState>,
    /// Held while the list of named forks is copied, so that an older list does not replace a newer one.
    listing: Mutex<()>,
}

#[derive(Default)]
struct HoldsState {
    /// The ids of the scratch forks that this handle has open.
    own: Vec<Uuid>,
    /// Scratch forks that have ended, and wait for the checkpoint that drops their pins.
    ended: Vec<Uuid>,
    next_check: Duration,
}

/// Marks a scratch fork in the writer's process as in use, until this value is dropped.
struct OwnFork {
    id: Uuid,
    holds: Weak<ForkHolds>,
    /// The directory locks, which show other processes that the fork is in use.
    locks: Option<DirectoryLocks>,
}

impl Drop for OwnFork {
    fn drop(&mut self) {
        self.locks = None;
        if let Some(holds) = self.holds.upgrade().filter(|holds| holds.core.reads.is_here()) {
            let mut state = holds.state.lock();
            state.own.retain(|id| *id != self.id);
            state.next_check = Duration::ZERO;
            drop(state);
            holds.core.background.wake_now();
        }
    }
}

impl ForkHolds {
    pub fn new(core: Arc<WriterCore>, timeline: Arc<Timeline>, checkpointer: Arc<Checkpointer>) -> ForkHolds {
        ForkHolds { core, timeline, checkpointer, state: Mutex::default(), listing: Mutex::default() }
    }

    /// The scratch forks that have a pin, and are no longer in use.
    pub fn ended(&self, azs: Option<&Azs>) -> Vec<Uuid> {
        let scratch = |(fork, _): (ForkPin, _)| fork.name.is_none().then_some(fork.id);
        let mut ids: Vec<Uuid> = self.timeline.retention().forks().filter_map(scratch).collect();
        let own = self.state.lock().own.clone();
        seeded_bug!(ScratchReleased: own = Vec::new());
        ids.retain(|id| !own.contains(id));
        match azs {
            Some(azs) => fork_places::unused(azs, ids),
            None => ids,
        }
    }

    /// Starts a checkpoint that drops the pins of ended scratch forks. The background thread calls this.
    pub fn sweep(&self, azs: Option<&Azs>) {
        let now = self.core.clock.now();
        let mut state = self.state.lock();
        let mut ended = std::mem::take(&mut state.ended);
        let is_due = now >= state.next_check;
        if is_due {
            state.next_check = now + CHECK_EVERY;
        }
        drop(state);
        if is_due {
            ended = self.ended(azs);
        }
        if ended.is_empty()
            || self.core.tickets.is_over()
            || self.core.reads.closed.load(Ordering::SeqCst)
            || self.core.key_store().is_locked()
        {
            return;
        }
        let begin = || Checkpoint::begin_with(&self.checkpointer, RetentionChange::ReleaseForks(ended.clone()));
        if self.timeline.is_on() || !matches!(self.checkpointer.begin_alone(begin), Ok(Some(_))) {
            self.state.lock().ended = ended;
        }
    }
}

impl OpenVolume {
    /// Pins `state` for a fork, or the newest state if `state` is `None`. For a named fork, `data_key` is the number of
    /// the data key with which the fork was created.
    pub fn hold_fork(
        &self,
        fork: ForkPin,
        state: Option<FoundState>,
        data_key: Option<u32>,
    ) -> Result<(), HistoryError> {
        let writer = &*self.writer;
        writer.check_open()?;
        self.commit_queued()?;
        let is_former = |(id, name)| id != fork.id && Some(name) == fork.name;
        let replaces = writer.timeline.retention().named_forks().any(is_former);
        let hold = || {
            let ended = [writer.forks.ended(self.azs()), self.replaced_by(&fork)?].concat();
            let change = RetentionChange::HoldFork { fork: fork.clone(), state: state.clone(), ended, data_key };
            writer.checkpoint_with(change, writer.history_deadline())
        };
        let held = match hold() {
            // Another process was killed while creating this fork, and its delayed request has just pinned a state
            // under the fork's name. Try again, to replace that pin.
            Err(HistoryError::Exists(_)) => hold(),
            held => held,
        };
        if let Some(name) = &fork.name {
            let action = if replaces { Action::ForkReset } else { Action::ForkCreated };
            writer.record(action, name, held.as_ref().err().map(ToString::to_string));
            self.copy_fork_list();
        }
        held
    }

    /// Finds older pins under this fork's name, which the new pin replaces. They remain from before a reset of the
    /// fork, or from processes that were killed while creating it. Fails if the requesting process has exited, because
    /// its delayed request could remove the pin of a fork that was created since.
    fn replaced_by(&self, fork: &ForkPin) -> Result<Vec<Uuid>, HistoryError> {
        let Some(name) = &fork.name else { return Ok(Vec::new()) };
        let named: Vec<(Uuid, String)> = self.writer.timeline.retention().named_forks().collect();
        if self.azs().is_some_and(|azs| !fork_places::unused(azs, vec![fork.id]).is_empty()) {
            return Err(HistoryError::Late("the process that created the fork has exited".into()));
        }
        Ok(named.into_iter().filter(|(id, other)| other == name && *id != fork.id).map(|(id, _)| id).collect())
    }

    pub fn release_fork(&self, id: Uuid) -> Result<(), HistoryError> {
        let writer = &*self.writer;
        let named = writer.timeline.retention().named_forks().find(|(other, _)| *other == id);
        let released = writer.checkpoint_with(RetentionChange::ReleaseForks(vec![id]), writer.history_deadline());
        if let Some((_, name)) = named {
            writer.record(Action::ForkRemoved, &name, released.as_ref().err().map(ToString::to_string));
            self.copy_fork_list();
        }
        released
    }

    /// Updates the list of named forks in the metadata. Checks of the volume use it when they have no encryption key.
    pub fn copy_fork_list(&self) {
        let writer = &*self.writer;
        let Some(azs) = self.azs() else { return };
        if writer.key_store().is_locked() || writer.check_open().is_err() {
            return;
        }
        let _turn = writer.forks.listing.lock();
        let forks = writer.timeline.retention().named_forks().collect();
        // Ignore an error: the write fails only if two disks fail, which other conditions report. The next open or
        // scrub tries again.
        drop(stored_forks::write(azs, forks));
    }

    /// Calls `copy_fork_list`, unless the volume has neither a key nor named forks.
    pub fn copy_fork_list_if_needed(&self) {
        let has_forks = self.writer.timeline.retention().named_forks().next().is_some();
        if has_forks || self.writer.key_store().list().is_some() {
            self.copy_fork_list();
        }
    }

    /// Releases the states of scratch forks that have ended, within `timeout`.
    pub fn release_ended_forks(&self, timeout: Duration) -> Result<(), HistoryError> {
        let writer = &*self.writer;
        writer.reads.check_here()?;
        let ended = writer.forks.ended(self.azs());
        if ended.is_empty() {
            return Ok(());
        }
        writer.checkpoint_with(RetentionChange::ReleaseForks(ended), writer.clock.now().saturating_add(timeout))
    }

    /// Pins the state from which a scratch fork starts. The fork runs in this process, and shares this handle's cache.
    pub fn scratch_base(&self, id: Uuid, state: Option<FoundState>) -> Result<ForkBase, ForkError> {
        let writer = &*self.writer;
        writer.check_open().map_err(HistoryError::from)?;
        let locks = self.azs().map(|azs| DirectoryLocks::of_fork(azs.present(), id)).transpose()?;
        writer.forks.state.lock().own.push(id);
        let own = OwnFork { id, holds: Arc::downgrade(&writer.forks), locks };
        self.hold_fork(ForkPin { id, name: None }, state, None)?;
        Ok(writer.views.with_state_finder(|finder, _| {
            let lost = || HistoryError::Late("the fork's state was not kept: please report this".into());
            let (_, pin) = finder.past.forks().find(|(fork, _)| fork.id == id).ok_or_else(lost)?;
            finder.fork_base(&finder.below(finder.past.base_of(pin), pin.lsn)?, &writer.reads, own)
        })?)
    }
}
