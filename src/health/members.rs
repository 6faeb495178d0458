//! The states of processes that have joined a volume.

use crate::base::lsn::Lsn;
use crate::error::Stuck;
use crate::health::condition::Condition;
use serde::{Deserialize, Serialize};

/// The source of a member's newest state.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum Via {
    /// The member is the writer.
    Itself,
    /// The writer's shared memory.
    Board,
    /// The slots' files. The member sees a commit once a later record says that it was acknowledged.
    Files,
}

/// The state of a [`Member`](crate::Member).
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct MemberHealth {
    /// The source of its newest state.
    pub via: Via,
    /// The epoch of that state.
    pub epoch: u64,
    /// The address of that state.
    pub seen: Lsn,
    /// The distance from there to the writer's last acknowledged commit.
    pub bytes_behind: u64,
    /// The distance from the oldest page table that its views read to the newest one.
    pub bytes_held: u64,
    /// The memory of its cache and its write buffers. While it is the writer, [`Health::memory_bytes`](crate::Health::memory_bytes).
    pub memory_bytes: u64,
    /// The reason why it follows the files, lags, or could not become the writer.
    pub trouble: Option<String>,
    /// Set while it cannot follow the log. Its reads fail then.
    pub stuck: Option<Stuck>,
    /// The member's current conditions, worst first. While it is the writer, this includes the volume's conditions.
    pub conditions: Vec<Condition>,
}

/// A member, as the writer sees it.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct MemberInfo {
    /// Its process; 0 if the writer's namespace does not show it.
    pub pid: u32,
    /// See [`Options::heir`](crate::Options::heir).
    pub tier: Option<u8>,
    /// See [`Options::address`](crate::Options::address).
    pub address: String,
    /// The distance from the state that it has last reported to the last acknowledged commit. It reports up to ten times per
    /// second.
    pub bytes_behind: u64,
    /// The state that it has last reported.
    pub seen: Lsn,
    /// Set while it cannot follow the log.
    pub stuck: Option<Stuck>,
}

impl MemberInfo {
    /// Whether it is a failover candidate, and not stuck.
    #[doc(hidden)]
    pub fn can_take_over(&self) -> bool {
        self.tier.is_some() && self.stuck.is_none()
    }
}
