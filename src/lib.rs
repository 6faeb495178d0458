#![cfg_attr(all(doc, not(doctest)), doc = include_str!("manual/rustdoc_links.txt"))]
#![doc = include_str!("manual/overview.md")]
#![cfg_attr(quorate_loom, allow(dead_code, rustdoc::broken_intra_doc_links, reason = "only modelled code is compiled"))]
// Dead code is found by the build with all features.
#![cfg_attr(
    not(all(feature = "io-uring", feature = "sim", feature = "sqlite", feature = "mount", feature = "backup")),
    allow(dead_code, reason = "some code is needed only by a feature that is off")
)]
#![cfg_attr(test, allow(clippy::unwrap_used, clippy::expect_used, reason = "a failing test shows the line"))]

#[cfg(not(quorate_loom))]
mod audit;
#[cfg(all(feature = "backup", not(quorate_loom)))]
pub mod backup;
#[cfg(not(quorate_loom))]
mod bucket;
#[cfg(not(quorate_bugs))]
mod bugs;
#[cfg(quorate_bugs)]
#[doc(hidden)]
pub mod bugs;
#[cfg(not(quorate_loom))]
mod cold;
#[cfg(not(quorate_loom))]
mod condition;
mod engine;
#[cfg(not(quorate_loom))]
mod error;
#[cfg(not(quorate_loom))]
mod error_kind;
#[cfg(not(quorate_loom))]
mod event;
#[cfg(all(any(test, feature = "sim"), not(quorate_loom)))]
pub mod explore;
#[cfg(all(feature = "fuzzing", not(quorate_loom)))]
#[doc(hidden)]
pub mod fuzzing;
#[cfg(not(quorate_loom))]
mod health;
#[cfg(not(quorate_loom))]
mod keys;
mod lsn;
#[cfg(not(quorate_loom))]
mod members;
// Public for the command alone.
#[cfg(not(quorate_loom))]
#[doc(hidden)]
pub mod memory;
#[cfg(not(quorate_loom))]
mod metrics;
#[cfg(all(feature = "mount", not(quorate_loom)))]
pub mod mount;
#[cfg(not(quorate_loom))]
mod options;
#[cfg(not(quorate_loom))]
mod page;
#[cfg(not(quorate_loom))]
mod placement;
// Public for the command alone.
#[cfg(not(quorate_loom))]
#[doc(hidden)]
pub mod printable;
#[cfg(not(quorate_loom))]
mod remote;
#[cfg(not(quorate_loom))]
mod secret;
#[cfg(all(feature = "sim", not(quorate_loom)))]
pub mod sim;
#[cfg(all(feature = "spans", not(quorate_loom)))]
#[doc(hidden)]
pub mod spans;
#[cfg(all(not(feature = "spans"), not(quorate_loom)))]
mod spans;
#[cfg(all(feature = "sqlite", not(quorate_loom)))]
pub mod sqlite;
#[cfg(not(quorate_loom))]
mod states;
#[cfg(not(quorate_loom))]
mod store;
mod sync;
#[cfg(not(quorate_loom))]
mod verification;
#[cfg(not(quorate_loom))]
mod volume;
#[cfg(all(test, not(quorate_loom)))]
#[path = "../tests/common/waits.rs"]
mod waits;

#[cfg(doctest)]
#[doc = include_str!("../README.md")]
mod readme {}

#[cfg(any(doc, doctest))]
pub mod manual;

pub use lsn::{EpochNumber, Lsn, PageId, Slot};

// Only for the command.
#[cfg(not(quorate_loom))]
pub use crate::{
    audit::Action,
    cold::{Cold, ColdError, ColdHealth, FormSpace, SpaceUsage},
    condition::{Condition, ConditionKind, Severity},
    error::{
        AskError, Branches, CloseError, CommitId, ForkError, HistoryError, OpenError, ReadError, ReplaceError,
        SlotFault, SlotFaults, SuperFault, Undecodable, Unknown, WriteError,
    },
    error_kind::ErrorKind,
    event::Event,
    health::{Away, AzHealth, Gap, Health, HistoryHealth, Holder, Limit, RepairHealth, Rescue, SlotHealth, Space},
    keys::{KeyError, KeyFault, KeyProvider, KeyUse, Keys, Sealing},
    members::{FollowError, HandOverError, MemberHealth, MemberInfo, NotHere, Stuck, StuckKind, Via},
    metrics::CommitTimes,
    options::Options,
    page::Page,
    placement::Placement,
    remote::{BackupHealth, RemoteError, Upstream},
    secret::Secret,
    states::{
        Backtrack, Branch, Clock, Fork, HistoryBreak, Moment, PastCheckpoint, RestoredState, Snapshot, Unsettled,
    },
    store::Store,
    store::counter::Countable,
    store::error::StoreError,
    store::file::{FileInfo, ReadFile, WriteFile},
    store::file_handle::File,
    store::member::StoreMember,
    store::range::{Range, RangeKeys},
    store::read::{Held, HeldEntry, ReadTable, ReadTxn, TableInfo},
    store::run::RunFuture,
    store::since::{Change, Changes},
    store::stats::TableStats,
    store::stream::{StreamValue, ValueWriter},
    store::types::{
        AsValue, DecodeError, Decoder, EncodeError, Encoder, Key, KeyPrefix, KeyRange, Table, Updatable, Value,
    },
    store::watch::{ChangeBatch, ChangedFuture, Watch},
    store::write::{Extract, WriteTable, WriteTxn},
    verification::{Difference, DifferenceKind, LogKind, LogRecord, Verification},
    volume::Volume,
    volume::commit::Commit,
    volume::history::{Point, RestorePoint},
    volume::member::{Member, News},
    volume::mtr::Mtr,
    volume::reader::Reader,
    volume::requests::RunningWriter,
    volume::view::View,
};
#[cfg(all(feature = "cli", not(quorate_loom)))]
#[doc(hidden)]
pub use crate::{states::shift_wall_clock, store::types::named};
#[cfg(all(feature = "serde", not(quorate_loom)))]
pub use store::types::serialized::{Json, Postcard};
