#![cfg_attr(all(doc, not(doctest)), doc = include_str!("manual/rustdoc_links.txt"))]
#![doc = include_str!("manual/overview.md")]
// loom's models include their files by path: see tests/loom/main.rs.
#![cfg(not(quorate_loom))]
// Dead code is found by the build with all features.
#![cfg_attr(
    not(all(feature = "sim", feature = "sqlite", feature = "mount", feature = "backup")),
    allow(dead_code, reason = "some code is needed only by a feature that is off")
)]
#![cfg_attr(test, allow(clippy::unwrap_used, clippy::expect_used, reason = "a failing test shows the line"))]

// The modules, from the top down. Each imports only those below it, and tests/tidy/layers.rs checks that.

// Tests of the library that other programs run.
#[cfg(feature = "fuzzing")]
#[doc(hidden)]
pub mod fuzzing;

#[cfg(any(test, feature = "sim"))]
pub mod explore;

#[cfg(feature = "sim")]
pub mod sim;

// The public interfaces.
mod error_kind;

#[cfg(feature = "mount")]
pub mod mount;

#[cfg(feature = "sqlite")]
pub mod sqlite;

mod store;

#[cfg(feature = "backup")]
pub mod backup;

mod volume;

// The log, its six copies, and its pages.
mod engine;

// Shared by the interfaces and the engine.
mod config;

mod bucket;

mod health;

mod error;

mod base;

// Linux, or plain POSIX.
mod os;

#[cfg(any(doc, doctest))]
pub mod manual;

#[cfg(doctest)]
#[doc = include_str!("../README.md")]
mod readme {}

// Shared with the integration tests.
#[cfg(test)]
#[path = "../tests/common/own_process.rs"]
mod own_process;

#[cfg(test)]
#[allow(dead_code, reason = "the integration tests use the rest")]
#[path = "../tests/common/random.rs"]
mod random;

#[cfg(test)]
#[path = "../tests/common/waits.rs"]
mod waits;

pub use crate::base::cold::Cold;
pub use crate::base::lsn::{EpochNumber, Lsn, PageId, Slot};
pub use crate::base::page::Page;
pub use crate::base::secret::Secret;
pub use crate::base::states::{
    Backtrack, Branch, Clock, Fork, HistoryBreak, Moment, PastCheckpoint, Relation, RestoredState, Snapshot, Unsettled,
};
pub use crate::config::keys::{KeyFault, KeyProvider, Keys};
pub use crate::config::options::Options;
pub use crate::config::placement::Placement;
pub use crate::error::{
    AskError, Branches, CloseError, ColdError, CommitId, ErrorKind, FollowError, ForkError, ForksLeft, HandOverError,
    HistoryError, KeyError, NotHere, OpenError, ReadError, RemoteError, ReplaceError, SlotFault, SlotFaults, Stuck,
    StuckKind, SuperFault, Undecodable, Unknown, WriteError,
};
pub use crate::health::commit_times::CommitTimes;
pub use crate::health::condition::{Condition, ConditionKind, Severity};
pub use crate::health::event::{Action, Event};
pub use crate::health::members::{MemberHealth, MemberInfo, Via};
pub use crate::health::verification::{Difference, DifferenceKind, LogKind, LogRecord, Verification};
pub use crate::health::{
    Away, AzHealth, BackupHealth, ColdHealth, FormSpace, Gap, Health, HistoryHealth, Holder, KeyUse, Limit,
    RepairHealth, Rescue, Sealing, SlotHealth, Space, SpaceUsage, Upstream,
};
pub use crate::store::Store;
pub use crate::store::api::counter::Countable;
pub use crate::store::api::file::{FileInfo, ReadFile, WriteFile};
pub use crate::store::api::file_handle::File;
pub use crate::store::api::member::StoreMember;
pub use crate::store::api::range::{Range, RangeKeys};
pub use crate::store::api::read::{Held, HeldEntry, ReadTable, ReadTxn, TableInfo};
pub use crate::store::api::run::RunFuture;
pub use crate::store::api::since::{Change, Changes};
pub use crate::store::api::stats::TableStats;
pub use crate::store::api::stream::{StreamValue, ValueWriter};
pub use crate::store::api::watch::{ChangeBatch, ChangedFuture, Watch};
pub use crate::store::api::write::{Extract, WriteTable, WriteTxn};
pub use crate::store::error::StoreError;
pub use crate::store::types::{
    AsValue, DecodeError, Decoder, EncodeError, Encoder, Key, KeyPrefix, KeyRange, Table, Updatable, Value,
};
pub use crate::volume::Volume;
pub use crate::volume::commit::Commit;
pub use crate::volume::family::Relative;
pub use crate::volume::history::{Point, RestorePoint};
pub use crate::volume::member::{Member, News};
pub use crate::volume::mtr::Mtr;
pub use crate::volume::reader::Reader;
pub use crate::volume::requests::running_writer::RunningWriter;
pub use crate::volume::view::View;
#[cfg(feature = "serde")]
pub use store::types::serialized::{Json, Postcard};

// Not a part of the API: only the command and this crate's tests use these.
#[cfg(quorate_bugs)]
#[doc(hidden)]
pub use base::bugs;
#[cfg(feature = "spans")]
#[doc(hidden)]
pub use base::spans;
#[doc(hidden)]
pub use base::{backoff, memory, printable};
#[cfg(feature = "cli")]
#[doc(hidden)]
pub use {base::time::shift_wall_clock, error::older_releases, store::types::named, volume::side_files};
