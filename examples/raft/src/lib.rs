//! A log store and a state machine for openraft, on one [`quorate::Store`]. The state is a map of strings.
//!
//! Give clones of the store to [`LogStore`] and [`StateMachine`], and pass both to `Raft::new`. The store makes its commits
//! durable in order, so a crash never keeps a purge of the log without the snapshot before it.

mod log_store;
mod state_machine;

pub use log_store::LogStore;
pub use state_machine::{State, StateMachine};

use serde::{Deserialize, Serialize};
use std::fmt;

openraft::declare_raft_types!(
    /// A request sets a key. Its response is the key's previous value.
    pub Types: D = Set, R = Option<String>
);

/// The request to give a key a value.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Set {
    pub key: String,
    pub value: String,
}

impl fmt::Display for Set {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "set {:?}", self.key)
    }
}
