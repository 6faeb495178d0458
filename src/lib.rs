#![cfg_attr(all(doc, not(doctest)), doc = include_str!("manual/rustdoc_links.txt"))]
#![doc = include_str!("manual/overview.md")]
// An example that drops a ticket would give its reader a warning. Only `.ci/long` checks that, because it compiles each one alone.
#![cfg_attr(quorate_strict_examples, doc(test(attr(allow(unused), deny(unused_must_use)))))]
// Labels each item with the Cargo features that it needs.
#![cfg_attr(docsrs, feature(doc_cfg))]
// loom's models include their files by path: see tests/loom/main.rs. A plain `cfg` would show up in every label.
#![cfg_attr(quorate_loom, cfg(false))]
// The default build and the build with all features have no dead code. Those in between have some.
#![cfg_attr(
    all(
        any(test, feature = "backup", feature = "sqlite", feature = "mount"),
        not(all(feature = "sim", feature = "sqlite", feature = "mount", feature = "cli"))
    ),
    allow(dead_code, reason = "the code of a feature may serve another one that is off")
)]
#![cfg_attr(test, allow(clippy::unwrap_used, clippy::expect_used, reason = "a failing test shows the line"))]
#![cfg_attr(not(test), deny(clippy::disallowed_methods, reason = "`base::clock` is the place for the clock"))]

// The modules, from the top down. Each imports only those below it, and tests/tidy/layers.rs checks that.

// Tests of the library that other programs run.
#[cfg(feature = "fuzzing")]
#[doc(hidden)]
pub mod fuzzing;

#[cfg(any(test, feature = "sim"))]
#[doc(hidden)]
pub mod explore;

#[cfg(feature = "sim")]
pub mod sim;

// The public interfaces.
mod topics;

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

// The front page of the documentation shows only the main types and the topics.
pub use crate::config::options::Options;
pub use crate::config::placement::Placement;
pub use crate::error::ErrorKind;
pub use crate::store::Store;
pub use crate::store::api::ticket::Commit;
pub use crate::store::error::StoreError;
pub use crate::store::types::Table;
pub use crate::topics::{encryption, errors, files, history, members, monitoring, pages, tables, values};
pub use crate::volume::Volume;

// These paths are part of the API. They are hidden only because each name is documented under its topic.
#[cfg(feature = "serde")]
#[doc(hidden)]
pub use crate::store::types::serialized::{Json, Postcard};
#[doc(hidden)]
pub use crate::{
    base::cold::Cold,
    base::lsn::{EpochNumber, Lsn, PageId, Slot},
    base::page::Page,
    base::secret::Secret,
    base::states::{
        Backtrack, Branch, Clock, Fork, HistoryBreak, Moment, PastCheckpoint, Relation, Snapshot, Unsettled,
    },
    base::tagged_lsn::TaggedLsn,
    config::keys::{KeyFault, KeyProvider, Keys},
    config::placement::AsPlacement,
    error::{
        AskError, Branches, CloseError, ColdError, CommitId, FollowError, ForkError, ForksLeft, HandOverError,
        HistoryError, KeyError, NotHere, OpenError, ReadError, Reason, RemoteError, ReplaceError, SlotFault,
        SlotFaults, Stuck, StuckKind, SuperFault, Undecodable, WriteError,
    },
    health::commit_times::CommitTimes,
    health::condition::{Condition, ConditionKind, Severity},
    health::event::{Action, Event},
    health::members::{MemberHealth, MemberInfo, Via},
    health::roles::RoleChange,
    health::verification::{Difference, DifferenceKind, LogKind, LogRecord, Verification},
    health::{
        Away, AzHealth, BackupHealth, ColdHealth, Debt, DiskHealth, FaultCounts, FormSpace, Gap, Health, HistoryHealth,
        Holder, KeyUse, Limit, RepairHealth, Rescue, Sealing, SlotHealth, Space, SpaceUsage, Upstream,
    },
    store::api::counter::Countable,
    store::api::file::{FileInfo, ReadFile},
    store::api::file_handle::File,
    store::api::member::StoreMember,
    store::api::no_wait::NoWaitStore,
    store::api::range::{Range, RangeKeys},
    store::api::read::{Held, HeldEntry, ReadTable, ReadTxn, TableInfo},
    store::api::run_future::RunFuture,
    store::api::since::{Change, Changes},
    store::api::stats::TableStats,
    store::api::value_stream::{StreamValue, ValueWriter},
    store::api::watch::{ChangeBatch, ChangedFuture, Watch},
    store::api::write::{Extract, WriteTable, WriteTxn},
    store::api::write_file::WriteFile,
    store::types::{AsValue, DecodeError, Decoder, EncodeError, Encoder, Key, KeyPrefix, KeyRange, Updatable, Value},
    volume::commit::PageCommit,
    volume::family::Relative,
    volume::history::Point,
    volume::member::{Member, News},
    volume::mtr::Mtr,
    volume::reader::Reader,
    volume::requests::running_writer::RunningWriter,
    volume::view::View,
};

// Not part of the API: only the command and this crate's tests use these.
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
pub use {
    base::lsn::format::PROTOCOL, base::time::shift_wall_clock, engine::slot::placement::ask_disk,
    health::metrics::Metrics, health::stored_cause::CauseKind, os::mounts, store::types::named, volume::any_writer,
    volume::side_files,
};
