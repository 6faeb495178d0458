//! The messages between a member and the writer.

use crate::base::lsn::Lsn;
use crate::engine::quorum::epochs::EpochEntry;
use crate::error::Stuck;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum MemberMessage {
    /// A member's first message.
    Hello {
        volume: Uuid,
        tier: Option<u8>,
        address: String,
    },
    /// The writer's answer to `Hello`, sent with the file descriptor of the shared log tail. Lists the newest epochs.
    Welcome(Vec<EpochEntry>),
    /// The redo point of the oldest page table that the member still reads, and the newest state that the member has
    /// seen.
    Hold {
        redo: Lsn,
        seen: Lsn,
        stuck: Option<Stuck>,
    },
    /// The member has read a bad copy of the record at this address.
    BadCopy(Lsn),
    /// Asks the other side for a `Pong`. A member catches up before it answers.
    Ping,
    Pong,
    /// A failover candidate promises to send [`Leaves`](Self::Leaves) before it exits, and to send some message within
    /// this many microseconds.
    Stays(u64),
    Leaves,
    /// Tells a failover candidate to take over as the writer. It is allowed to claim the volume until this wall clock
    /// time, in microseconds.
    Take(u64),
    /// The failover candidate has opened this epoch.
    Took(u64),
    /// The failover candidate could not open the volume.
    Failed(String),
}
