//! The changes to the retained past states that a checkpoint can make: snapshots, the history window, and pins.

use crate::base::lsn::Lsn;
use crate::base::time::micros_of;
use crate::config::options::Window;
use crate::engine::checkpoint::fork_pin::ForkPin;
use crate::engine::checkpoint::retention::{NAME_MAX, PINS_MAX, Pin, Retention};
use crate::engine::snapshots::find::FoundState;
use crate::error::HistoryError;
use uuid::Uuid;

/// A change to the retained past states, which takes effect with a checkpoint's manifest.
pub(crate) enum RetentionChange {
    Snapshot(String),
    Forget(String),
    Window(Window),
    /// Pins the present state, because the volume is about to be rewound.
    Undo,
    /// Drops the states that were pinned to undo rewinds.
    ForgetRewinds,
    /// Drops all past states: a clone does not keep those of its origin.
    Alone(Window),
    /// Pins the state from which a fork starts: the given past state, or else the current state. Also drops the pins of
    /// the forks in `ended`.
    HoldFork {
        fork: ForkPin,
        state: Option<FoundState>,
        ended: Vec<Uuid>,
        /// The number of the data key with which the fork was created. No state is pinned for the fork if the parent
        /// has changed its key since. None for a scratch fork.
        data_key: Option<u32>,
    },
    ReleaseForks(Vec<Uuid>),
}

impl RetentionChange {
    /// Applies this change to the list of retained states. If it pins a state, the caller fills in that state's LSN
    /// later.
    pub fn apply(self, past: &mut Retention, wall_us: u64, age_us: u64) -> Result<(), HistoryError> {
        let pin = |name| Pin { name, lsn: Lsn::NONE, wall_us, age_us, base: Lsn::NONE, redo: Lsn::NONE };
        match self {
            RetentionChange::Snapshot(name) => {
                if past.snapshot(&name).is_some() {
                    return Err(HistoryError::Exists(name));
                }
                if name.is_empty() || name.len() > NAME_MAX || name.chars().any(char::is_control) {
                    return Err(HistoryError::Name(name));
                }
                if past.pins.len() >= PINS_MAX {
                    return Err(HistoryError::TooMany(past.pins.len()));
                }
                past.pins.push(pin(name));
            }
            RetentionChange::Forget(name) => {
                if past.snapshot(&name).is_none() {
                    return Err(HistoryError::NoSuchSnapshot(name));
                }
                past.pins.retain(|p| p.name != name);
            }
            RetentionChange::ForgetRewinds => past.pins.retain(|p| !p.is_undo()),
            RetentionChange::Window(window) => {
                // If the history window's byte limit is raised, clear the flag that says that the limit has cut the
                // window short. The window then grows again like a new one.
                past.cut_short &= window.bytes <= past.window.bytes;
                past.window = window;
            }
            RetentionChange::Alone(window) => past.drop_all_but_newest(window),
            RetentionChange::HoldFork { fork, state, ended, .. } => {
                let mut new = pin(fork.encode());
                if let Some(FoundState { moment, base }) = state {
                    new = Pin {
                        lsn: moment.lsn,
                        wall_us: micros_of(moment.time),
                        base: base.lsn,
                        redo: base.redo,
                        ..new
                    };
                }
                past.release_forks(&ended);
                past.hold_fork(new)?;
            }
            RetentionChange::ReleaseForks(ids) => past.release_forks(&ids),
            RetentionChange::Undo => {
                // To make space for this pin, the oldest pin of an earlier rewind may be dropped, but never a snapshot.
                if past.pins.len() >= PINS_MAX {
                    let first = past.pins.iter().position(Pin::is_undo);
                    past.pins.remove(first.ok_or(HistoryError::TooMany(PINS_MAX))?);
                }
                past.pins.push(pin(String::new()));
            }
        }
        Ok(())
    }
}
