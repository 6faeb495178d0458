//! The requests to the writer.

use crate::base::cold::Cold;
use crate::base::lsn::{Lsn, Slot};
use crate::engine::checkpoint::fork_pin::ForkPin;
use crate::engine::format::backup_note::BackupNote;
use serde::{Deserialize, Serialize};
use std::time::{Duration, SystemTime};
use uuid::Uuid;

/// A request to the writer. Most correspond to methods of `Volume`. The reply is `()` unless a variant says otherwise.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) enum Request {
    /// Asks for the conditions of a writer or standby. Every user who can reach the socket may. Reply: `ProcessStatus`.
    Status,
    /// Asks for the writer's metrics. Reply: `Metrics`.
    Metrics,
    /// Lists the members. Reply: `Vec<MemberInfo>`.
    Members,
    /// Creates a snapshot. Reply: `Snapshot`.
    Snapshot {
        name: String,
    },
    DeleteSnapshot {
        name: String,
    },
    ForgetRewinds,
    ForgetFaults,
    /// Stops the writer's database server cleanly. The server restarts if the volume still accepts writes after `hold`.
    StopServer {
        hold: Duration,
    },
    SetWindow {
        time: Duration,
        bytes: u64,
    },
    /// Rewinds the volume. Reply: `Backtrack`.
    Backtrack {
        to: StateName,
    },
    /// Makes a reflink clone. Reply: the `Lsn` of the cloned state, or 0 if a reflink clone is not possible.
    ShareTo {
        at: Option<StateName>,
        paths: Vec<String>,
    },
    /// Retains a state for a fork. For a named fork, `data_key` is the number of the data key that the fork was created
    /// with.
    HoldFork {
        fork: ForkPin,
        at: Option<StateName>,
        data_key: Option<u32>,
    },
    ReleaseFork {
        id: Uuid,
    },
    /// Changes the keys. `message` is the new keyring, encrypted with the current one. It may wait for a backup's
    /// requests, so it has a queue of its own.
    Rekey {
        message: Vec<u8>,
    },
    /// Re-encrypts old log. Reply: a `bool` for whether it has finished.
    Reseal {
        timeout: Duration,
    },
    /// Asks the SQLite extension to close the volume. Reply: a `bool` for whether it did.
    LetGo {
        only_if_idle: bool,
    },
    /// Hands the volume over to a failover candidate. Reply: the new writer's epoch, as a `u64`.
    HandOver {
        to: Option<u32>,
        timeout: Duration,
    },
    Drill {
        time: Duration,
        slots: Vec<Slot>,
    },
    /// Delivers the newest backup note; `None` ends the backup. Reply: the `Lsn` at which the acknowledged commits end.
    Backup {
        note: Option<BackupNote>,
    },
    /// Fails if the writer would refuse to end the backup.
    CheckBackupMayEnd,
    SetUpstream {
        url: String,
    },
    SetCold {
        cold: Cold,
    },
    /// Waits until the cold log below `to` has its chosen form. Reply: `ColdProgress`.
    WaitCold {
        timeout: Duration,
        to: Lsn,
    },
    Scrub {
        with_forks: bool,
    },
    /// Waits for repair to finish. Reply: `UpkeepProgress`.
    WaitRepaired {
        timeout: Duration,
        with_forks: bool,
    },
    /// Reclaims space. Reply: `UpkeepProgress`.
    Compact {
        timeout: Duration,
    },
    /// Switches synchronous commit on or off.
    SetCommitMode {
        bucket: String,
        lease: Option<Duration>,
        keep: Option<Duration>,
    },
    /// Switches synchronous commit off by force, without contacting the bucket.
    ForceAsynchronous,
    /// Makes an empty commit. Reply: a `bool` for whether it was acknowledged in time.
    Confirm {
        timeout: Duration,
    },
    /// Stops following the bucket. Only a standby accepts this request.
    StopFollowing,
}

/// Identifies a past state in a request to another process.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) enum StateName {
    Lsn(Lsn),
    Time(SystemTime),
    Snapshot(String),
}
