//! Each public item of release 0.5.0, from `generate.py`. Remove a line only with an upgrade step.
#![allow(warnings, unsafe_code, clippy::all, clippy::restriction, reason = "it only has to compile")]

/// A type of the program's own.
#[derive(Debug)]
struct Own;

// quorate::encryption
const _: () = { use quorate::encryption::{KeyFault, KeyProvider, KeyUse, Keys, Sealing, Secret}; };

// quorate::errors
const _: () = { use quorate::errors::{AskError, Branches, CloseError, ColdError, DecodeError, EncodeError, ErrorKind, FollowError, ForkError, ForksLeft, HandOverError, HistoryError, KeyError, NotHere, OpenError, ReadError, RemoteError, ReplaceError, SlotFault, SlotFaults, StoreError, Stuck, StuckKind, SuperFault, Undecodable, WriteError}; };

// quorate::files
const _: () = { use quorate::files::{File, FileInfo, ReadFile, WriteFile}; };

// quorate::history
const _: () = { use quorate::history::{Backtrack, Branch, Clock, Fork, HistoryBreak, Moment, PastCheckpoint, Point, Relation, Relative, Snapshot}; };

// quorate::members
const _: () = { use quorate::members::{Member, MemberHealth, MemberInfo, News, RunningWriter, StoreMember, Via}; };

// quorate::monitoring
const _: () = { use quorate::monitoring::{Action, Away, AzHealth, BackupHealth, ColdHealth, CommitTimes, Condition, ConditionKind, Debt, Difference, DifferenceKind, Event, FormSpace, Gap, Health, HistoryHealth, Holder, Limit, LogKind, LogRecord, RepairHealth, Rescue, Severity, SlotHealth, Space, SpaceUsage, Upstream, Verification}; };

// quorate::pages
const _: () = { use quorate::pages::{Cold, CommitId, EpochNumber, Lsn, Mtr, Options, Page, PageId, Placement, Reader, Slot, Unsettled, View, Volume}; };

// quorate::tables
const _: () = { use quorate::tables::{Change, ChangeBatch, ChangedFuture, Changes, Extract, Held, HeldEntry, NoWaitStore, Range, RangeKeys, ReadTable, ReadTxn, RunFuture, Store, Table, TableInfo, TableStats, ValueWriter, Watch, WriteTable, WriteTxn}; };

// quorate::values
const _: () = { use quorate::values::{AsValue, Countable, Decoder, Encoder, Json, Key, KeyPrefix, KeyRange, Postcard, StreamValue, Updatable, Value}; };

// quorate::Action
const _: () = { fn f(x: &quorate::Action) { match x {
    quorate::Action::Opened {  } => {  }
    quorate::Action::TakenOver {  } => {  }
    quorate::Action::KeyUsed {  } => {  }
    quorate::Action::KeyRefused {  } => {  }
    quorate::Action::KeyChanged {  } => {  }
    quorate::Action::Snapshot {  } => {  }
    quorate::Action::Rewound {  } => {  }
    quorate::Action::Cloned {  } => {  }
    quorate::Action::Restored {  } => {  }
    quorate::Action::Promoted {  } => {  }
    quorate::Action::Fenced {  } => {  }
    quorate::Action::HandedOver {  } => {  }
    quorate::Action::TokenRefused {  } => {  }
    quorate::Action::ForkCreated {  } => {  }
    quorate::Action::ForkRemoved {  } => {  }
    quorate::Action::ForkReset {  } => {  }
    _ => {  }
} } };
const _: () = { fn f(x: quorate::Action) -> impl std::marker::Send + std::marker::Sync + std::marker::Unpin + std::panic::UnwindSafe + std::panic::RefUnwindSafe + std::clone::Clone + std::marker::Copy + std::cmp::PartialEq + std::cmp::Eq + std::fmt::Debug { x } };

// quorate::AskError
const _: () = { fn f(x: &quorate::AskError) { match x {
    quorate::AskError::NoDoor { pid: x0 } => { let _: &u32 = x0; }
    quorate::AskError::Opening { pid: x0 } => { let _: &u32 = x0; }
    quorate::AskError::Stopped { pid: x0 } => { let _: &u32 = x0; }
    quorate::AskError::Refused { pid: x0, why: x1 } => { let _: &u32 = x0; let _: &std::string::String = x1; }
    quorate::AskError::Io { pid: x0, source: x1 } => { let _: &u32 = x0; let _: &std::io::Error = x1; }
    quorate::AskError::Key { 0: x0 } => { let _: &quorate::KeyError = x0; }
    quorate::AskError::Forks { 0: x0 } => { let _: &quorate::ForksLeft = x0; }
    _ => {  }
} } };
const _: () = { fn f(a0: &quorate::AskError) { let _: quorate::ErrorKind = <quorate::AskError>::kind(a0); } };
const _: () = { fn f(x: quorate::AskError) -> impl std::marker::Send + std::marker::Sync + std::marker::Unpin + std::fmt::Debug + std::error::Error + std::fmt::Display { x } };
const _: () = { fn f(x: quorate::AskError) -> impl std::convert::From<quorate::KeyError> { x } };
const _: () = { fn f(x: quorate::AskError) -> impl std::convert::From<quorate::ForksLeft> { x } };
const _: () = { fn f(x: quorate::backup::BackupError) -> impl std::convert::From<quorate::AskError> { x } };
const _: () = { fn f(x: quorate::ForkError) -> impl std::convert::From<quorate::AskError> { x } };

// quorate::Away
const _: () = { fn f(x: &quorate::Away) { match x {
    quorate::Away::Absent {  } => {  }
    quorate::Away::Error {  } => {  }
    quorate::Away::Full {  } => {  }
    quorate::Away::Behind {  } => {  }
    quorate::Away::NotMounted {  } => {  }
    _ => {  }
} } };
const _: () = { fn f(x: quorate::Away) -> impl std::marker::Send + std::marker::Sync + std::marker::Unpin + std::panic::UnwindSafe + std::panic::RefUnwindSafe + std::clone::Clone + std::marker::Copy + std::cmp::PartialEq + std::cmp::Eq + std::hash::Hash + std::fmt::Debug + std::fmt::Display { x } };

// quorate::AzHealth
const _: () = { fn f(x: &quorate::AzHealth) { let quorate::AzHealth { path: x0, present: x1, file_system: x2, direct_io: x3, volatile: x4, small_sectors: x5, no_small_blocks: x6, .. } = x; let _: &std::path::PathBuf = x0; let _: &bool = x1; let _: &&'static str = x2; let _: &bool = x3; let _: &bool = x4; let _: &bool = x5; let _: &std::option::Option<&'static str> = x6; } };
const _: () = { fn f(x: quorate::AzHealth) -> impl std::marker::Send + std::marker::Sync + std::marker::Unpin + std::panic::UnwindSafe + std::panic::RefUnwindSafe + std::clone::Clone + std::fmt::Debug { x } };

// quorate::Backtrack
const _: () = { fn f(x: &quorate::Backtrack) { let quorate::Backtrack { lsn: x0, time: x1, clock: x2, undo: x3, .. } = x; let _: &quorate::Lsn = x0; let _: &std::time::SystemTime = x1; let _: &quorate::Clock = x2; let _: &quorate::Lsn = x3; } };
const _: () = { fn f(x: quorate::Backtrack) -> impl std::marker::Send + std::marker::Sync + std::marker::Unpin + std::panic::UnwindSafe + std::panic::RefUnwindSafe + std::clone::Clone + std::marker::Copy + std::cmp::PartialEq + std::cmp::Eq + std::fmt::Debug { x } };

// quorate::BackupHealth
const _: () = { fn f(x: &quorate::BackupHealth) { let quorate::BackupHealth { bucket: x0, lag: x1, rpo: x2, shipped: x3, bytes_left: x4, proved: x5, trouble: x6, not_deleted: x7, gap_below: x8, is_role_unknown: x9, .. } = x; let _: &std::string::String = x0; let _: &std::time::Duration = x1; let _: &std::time::Duration = x2; let _: &quorate::Lsn = x3; let _: &u64 = x4; let _: &std::option::Option<std::time::SystemTime> = x5; let _: &std::option::Option<std::string::String> = x6; let _: &std::option::Option<std::string::String> = x7; let _: &std::option::Option<quorate::Lsn> = x8; let _: &bool = x9; } };
const _: () = { fn f(x: quorate::BackupHealth) -> impl std::marker::Send + std::marker::Sync + std::marker::Unpin + std::panic::UnwindSafe + std::panic::RefUnwindSafe + std::clone::Clone + std::fmt::Debug { x } };

// quorate::Branch
const _: () = { fn f(x: &quorate::Branch) { let quorate::Branch { epoch: x0, own_epochs: x1, slots: x2, apart: x3, last_commit: x4, in_work: x5, .. } = x; let _: &u64 = x0; let _: &std::vec::Vec<u64> = x1; let _: &std::vec::Vec<quorate::Slot> = x2; let _: &std::vec::Vec<quorate::Slot> = x3; let _: &std::option::Option<std::time::SystemTime> = x4; let _: &bool = x5; } };
const _: () = { fn f(x: quorate::Branch) -> impl std::marker::Send + std::marker::Sync + std::marker::Unpin + std::panic::UnwindSafe + std::panic::RefUnwindSafe + std::clone::Clone + std::cmp::PartialEq + std::cmp::Eq + std::fmt::Debug { x } };

// quorate::Branches
const _: () = { fn f(x: &quorate::Branches) { let quorate::Branches { 0: x0 } = x; let _: &std::vec::Vec<quorate::Branch> = x0; } };
const _: () = { fn f(x: quorate::Branches) -> impl std::marker::Send + std::marker::Sync + std::marker::Unpin + std::panic::UnwindSafe + std::panic::RefUnwindSafe + std::clone::Clone + std::cmp::PartialEq + std::cmp::Eq + std::fmt::Debug + std::fmt::Display { x } };

// quorate::Change
const _: () = { fn f<K: quorate::Value, V: quorate::Value>(x: &quorate::Change<K, V>) { let quorate::Change { key: x0, old: x1, new: x2 } = x; let _: &quorate::Held<K> = x0; let _: &std::option::Option<quorate::Held<V>> = x1; let _: &std::option::Option<quorate::Held<V>> = x2; } };
const _: () = { fn f<K: quorate::Value, V: quorate::Value>(x: quorate::Change<K, V>) -> impl std::marker::Send + std::marker::Sync + std::marker::Unpin + std::panic::UnwindSafe + std::panic::RefUnwindSafe { x } };

// quorate::ChangeBatch
const _: () = { fn f<K: quorate::Value, V: quorate::Value>(x: &quorate::ChangeBatch<K, V>) { let quorate::ChangeBatch { changes: x0, lsn: x1, is_partial: x2, .. } = x; let _: &std::vec::Vec<quorate::Change<K, V>> = x0; let _: &quorate::TaggedLsn = x1; let _: &bool = x2; } };
const _: () = { fn f<K: quorate::Value, V: quorate::Value>(x: quorate::ChangeBatch<K, V>) -> impl std::marker::Send + std::marker::Sync + std::marker::Unpin + std::panic::UnwindSafe + std::panic::RefUnwindSafe + std::fmt::Debug { x } };
const _: () = { fn f<K: quorate::Value, V: quorate::Value>(x: quorate::ChangeBatch<K, V>) -> impl std::iter::IntoIterator<Item = quorate::Change<K, V>, IntoIter = std::vec::IntoIter<quorate::Change<K, V>>> { x } };
const _: () = { fn f<'b, K: quorate::Value, V: quorate::Value>(x: &'b quorate::ChangeBatch<K, V>) -> impl std::iter::IntoIterator<Item = &'b quorate::Change<K, V>, IntoIter = std::slice::Iter<'b, quorate::Change<K, V>>> { x } };

// quorate::ChangedFuture
const _: () = { fn f<'w, K, V>(x: &quorate::ChangedFuture<'w, K, V>) { let quorate::ChangedFuture { .. } = x;  } };
const _: () = { fn f<'w, K, V>(x: quorate::ChangedFuture<'w, K, V>) -> impl std::marker::Send + std::marker::Sync + std::marker::Unpin { x } };
const _: () = { fn f<K: quorate::Key, V: quorate::Value>(x: quorate::ChangedFuture<'_, K, V>) -> impl std::future::Future<Output = std::result::Result<quorate::ChangeBatch<K, V>, quorate::StoreError>> { x } };
const _: () = { fn f<K, V>(x: quorate::ChangedFuture<'_, K, V>) -> impl std::fmt::Debug { x } };

// quorate::Changes
const _: () = { fn f<K, V>(x: &quorate::Changes<K, V>) { let quorate::Changes { .. } = x;  } };
const _: () = { fn f<K, V>(x: quorate::Changes<K, V>) -> impl std::marker::Send + std::marker::Sync + std::marker::Unpin { x } };
const _: () = { fn f<K: quorate::Key, V: quorate::Value>(x: quorate::Changes<K, V>) -> impl std::iter::Iterator<Item = std::result::Result<quorate::Change<K, V>, quorate::StoreError>> { x } };

// quorate::Clock
const _: () = { fn f(x: &quorate::Clock) { match x {
    quorate::Clock::Steady {  } => {  }
    quorate::Clock::WentBack { by: x0, at: x1 } => { let _: &std::time::Duration = x0; let _: &quorate::Lsn = x1; }
    _ => {  }
} } };
const _: () = { fn f(x: quorate::Clock) -> impl std::marker::Send + std::marker::Sync + std::marker::Unpin + std::panic::UnwindSafe + std::panic::RefUnwindSafe + std::clone::Clone + std::marker::Copy + std::cmp::PartialEq + std::cmp::Eq + std::fmt::Debug + std::default::Default { x } };

// quorate::CloseError
const _: () = { fn f(x: &quorate::CloseError) { match x {
    quorate::CloseError::NotShipped { 0: x0 } => { let _: &quorate::RemoteError = x0; }
    quorate::CloseError::NotDurable { 0: x0 } => { let _: &std::string::String = x0; }
    quorate::CloseError::NotClean { 0: x0 } => { let _: &std::string::String = x0; }
    quorate::CloseError::Closed {  } => {  }
    _ => {  }
} } };
const _: () = { fn f(a0: &quorate::CloseError) { let _: quorate::ErrorKind = <quorate::CloseError>::kind(a0); } };
const _: () = { fn f(x: quorate::CloseError) -> impl std::marker::Send + std::marker::Sync + std::marker::Unpin + std::panic::UnwindSafe + std::panic::RefUnwindSafe + std::fmt::Debug + std::error::Error + std::fmt::Display { x } };
const _: () = { fn f(x: quorate::StoreError) -> impl std::convert::From<quorate::CloseError> { x } };
const _: () = { fn f(x: quorate::backup::BackupError) -> impl std::convert::From<quorate::CloseError> { x } };
const _: () = { fn f(x: quorate::ForkError) -> impl std::convert::From<quorate::CloseError> { x } };
const _: () = { fn f(x: std::io::Error) -> impl std::convert::From<quorate::CloseError> { x } };

// quorate::Cold
const _: () = { fn f(x: &quorate::Cold) { match x {
    quorate::Cold::Off {  } => {  }
    quorate::Cold::TwoPlusFour {  } => {  }
    quorate::Cold::ThreePlusThree {  } => {  }
    _ => {  }
} } };
const _: () = { fn f(a0: quorate::Cold) { let _: u64 = <quorate::Cold>::cost(a0); } };
const _: () = { fn f(x: quorate::Cold) -> impl std::marker::Send + std::marker::Sync + std::marker::Unpin + std::panic::UnwindSafe + std::panic::RefUnwindSafe + std::clone::Clone + std::marker::Copy + std::cmp::PartialEq + std::cmp::Eq + std::hash::Hash + std::fmt::Debug + std::default::Default + std::fmt::Display { x } };
const _: () = { fn f(x: quorate::Cold) -> impl std::str::FromStr<Err = quorate::ColdError> { x } };

// quorate::ColdError
const _: () = { fn f(x: &quorate::ColdError) { match x {
    quorate::ColdError::Name { 0: x0 } => { let _: &std::string::String = x0; }
    quorate::ColdError::Temporary {  } => {  }
    quorate::ColdError::NoHoles { 0: x0 } => { let _: &std::path::PathBuf = x0; }
    quorate::ColdError::NoRoom { slot: x0, needed: x1, free: x2 } => { let _: &quorate::Slot = x0; let _: &u64 = x1; let _: &u64 = x2; }
    quorate::ColdError::Stuck { 0: x0 } => { let _: &std::string::String = x0; }
    quorate::ColdError::Write { 0: x0 } => { let _: &quorate::WriteError = x0; }
    _ => {  }
} } };
const _: () = { fn f(a0: &quorate::ColdError) { let _: quorate::ErrorKind = <quorate::ColdError>::kind(a0); } };
const _: () = { fn f(x: quorate::ColdError) -> impl std::marker::Send + std::marker::Sync + std::marker::Unpin + std::fmt::Debug + std::error::Error + std::fmt::Display { x } };
const _: () = { fn f(x: quorate::ColdError) -> impl std::convert::From<quorate::WriteError> { x } };

// quorate::ColdHealth
const _: () = { fn f(x: &quorate::ColdHealth) { let quorate::ColdHealth { wanted: x0, present: x1, bytes_left: x2, trouble: x3, copy_bytes: x4, fragment_bytes: x5, reserve_bytes: x6, .. } = x; let _: &quorate::Cold = x0; let _: &quorate::Cold = x1; let _: &u64 = x2; let _: &std::option::Option<std::string::String> = x3; let _: &u64 = x4; let _: &u64 = x5; let _: &u64 = x6; } };
const _: () = { fn f(x: quorate::ColdHealth) -> impl std::marker::Send + std::marker::Sync + std::marker::Unpin + std::panic::UnwindSafe + std::panic::RefUnwindSafe + std::clone::Clone + std::cmp::PartialEq + std::cmp::Eq + std::fmt::Debug + std::default::Default { x } };

// quorate::Commit
const _: () = { fn f(x: &quorate::Commit) { let quorate::Commit { .. } = x;  } };
const _: () = { fn f(a0: &quorate::Commit) { let _: quorate::Lsn = <quorate::Commit>::lsn(a0); } };
const _: () = { fn f(a0: &quorate::Commit) { let _: quorate::CommitId = <quorate::Commit>::id(a0); } };
const _: () = { fn f(a0: &quorate::PageCommit) { let _: std::result::Result<(), quorate::WriteError> = <quorate::PageCommit>::wait(a0); } };
const _: () = { fn f(a0: &quorate::PageCommit, a1: std::time::Duration) { let _: std::result::Result<bool, quorate::WriteError> = <quorate::PageCommit>::wait_for(a0, a1); } };
const _: () = { fn f(a0: &quorate::PageCommit, a1: std::time::Duration) { let _: std::result::Result<(), quorate::WriteError> = <quorate::PageCommit>::wait_shipped(a0, a1); } };
const _: () = { fn f(x: quorate::Commit) -> impl std::marker::Send + std::marker::Sync + std::marker::Unpin + std::fmt::Debug { x } };
const _: () = { fn f(x: quorate::PageCommit) -> impl std::future::Future<Output = std::result::Result<(), quorate::WriteError>> { x } };

// quorate::CommitId
const _: () = { fn f(x: &quorate::CommitId) { let quorate::CommitId { lsn: x0, epoch: x1 } = x; let _: &quorate::Lsn = x0; let _: &u64 = x1; } };
const _: () = { fn f(x: quorate::CommitId) -> impl std::marker::Send + std::marker::Sync + std::marker::Unpin + std::panic::UnwindSafe + std::panic::RefUnwindSafe + std::clone::Clone + std::marker::Copy + std::cmp::PartialEq + std::cmp::Eq + std::hash::Hash + std::fmt::Debug { x } };

// quorate::CommitTimes
const _: () = { fn f(x: &quorate::CommitTimes) { let quorate::CommitTimes { count: x0, buckets: x1, sum: x2, .. } = x; let _: &u64 = x0; let _: &[u64; 20] = x1; let _: &std::time::Duration = x2; } };
const _: () = { fn f(x: quorate::CommitTimes) -> impl std::marker::Send + std::marker::Sync + std::marker::Unpin + std::panic::UnwindSafe + std::panic::RefUnwindSafe + std::clone::Clone + std::marker::Copy + std::fmt::Debug + std::default::Default { x } };

// quorate::Condition
const _: () = { fn f(x: &quorate::Condition) { let quorate::Condition { name: x0, severity: x1, since: x2, cause: x3, action: x4, relation: x5, .. } = x; let _: &std::string::String = x0; let _: &quorate::Severity = x1; let _: &std::time::SystemTime = x2; let _: &std::string::String = x3; let _: &std::string::String = x4; let _: &quorate::Relation = x5; } };
const _: () = { fn f(a0: quorate::ConditionKind, a1: impl std::fmt::Display) { let _: quorate::Condition = <quorate::Condition>::new(a0, a1); } };
const _: () = { fn f(a0: &quorate::Condition) { let _: std::option::Option<quorate::ConditionKind> = <quorate::Condition>::kind(a0); } };
const _: () = { fn f(a0: &[quorate::Condition]) { let _: std::string::String = <quorate::Condition>::prometheus(a0); } };
const _: () = { fn f(x: quorate::Condition) -> impl std::marker::Send + std::marker::Sync + std::marker::Unpin + std::panic::UnwindSafe + std::panic::RefUnwindSafe + std::clone::Clone + std::cmp::PartialEq + std::cmp::Eq + std::fmt::Debug + std::fmt::Display { x } };

// quorate::ConditionKind
const _: () = { fn f(x: &quorate::ConditionKind) { match x {
    quorate::ConditionKind::VolumeUnreadable {  } => {  }
    quorate::ConditionKind::NoWriteQuorum {  } => {  }
    quorate::ConditionKind::NoGoodCopy {  } => {  }
    quorate::ConditionKind::CopiesDiffer {  } => {  }
    quorate::ConditionKind::TablesDamaged {  } => {  }
    quorate::ConditionKind::CopiesDamaged {  } => {  }
    quorate::ConditionKind::SlotUnavailable {  } => {  }
    quorate::ConditionKind::DiskFull {  } => {  }
    quorate::ConditionKind::CopiesIncomplete {  } => {  }
    quorate::ConditionKind::WriterSilent {  } => {  }
    quorate::ConditionKind::WriterEnded {  } => {  }
    quorate::ConditionKind::WriterDied {  } => {  }
    quorate::ConditionKind::CommitsStalled {  } => {  }
    quorate::ConditionKind::OutOfSpace {  } => {  }
    quorate::ConditionKind::LogNearLimit {  } => {  }
    quorate::ConditionKind::HistoryCutShort {  } => {  }
    quorate::ConditionKind::LimitReached {  } => {  }
    quorate::ConditionKind::ThreadPanicked {  } => {  }
    quorate::ConditionKind::MemberStuck {  } => {  }
    quorate::ConditionKind::HeirDied {  } => {  }
    quorate::ConditionKind::MountFull {  } => {  }
    quorate::ConditionKind::MountNearlyFull {  } => {  }
    quorate::ConditionKind::VolumeFenced {  } => {  }
    quorate::ConditionKind::SwitchUnfinished {  } => {  }
    quorate::ConditionKind::BackupLate {  } => {  }
    quorate::ConditionKind::BackupFailing {  } => {  }
    quorate::ConditionKind::BackupStopped {  } => {  }
    quorate::ConditionKind::BackupNotPruned {  } => {  }
    quorate::ConditionKind::DrillFailed {  } => {  }
    quorate::ConditionKind::VerifyFailed {  } => {  }
    quorate::ConditionKind::StandbyStopped {  } => {  }
    quorate::ConditionKind::StandbyFailing {  } => {  }
    quorate::ConditionKind::StandbyBehind {  } => {  }
    quorate::ConditionKind::RestoreIncomplete {  } => {  }
    quorate::ConditionKind::RestoreFailing {  } => {  }
    quorate::ConditionKind::MergeStuck {  } => {  }
    quorate::ConditionKind::ColdStuck {  } => {  }
    quorate::ConditionKind::MountStuck {  } => {  }
    quorate::ConditionKind::ServerDown {  } => {  }
    quorate::ConditionKind::ReplicaFailing {  } => {  }
    quorate::ConditionKind::FailOverBlocked {  } => {  }
    quorate::ConditionKind::PeersStale {  } => {  }
    quorate::ConditionKind::FilesOutside {  } => {  }
    quorate::ConditionKind::ForkKeysDiffer {  } => {  }
    quorate::ConditionKind::BucketAway {  } => {  }
    quorate::ConditionKind::NoPrimary {  } => {  }
    quorate::ConditionKind::IndexesOutdated {  } => {  }
    quorate::ConditionKind::SiteNotReady {  } => {  }
    quorate::ConditionKind::CheckIncomplete {  } => {  }
    quorate::ConditionKind::BackupGap {  } => {  }
    quorate::ConditionKind::SecretsDiffer {  } => {  }
    _ => {  }
} } };
const _: () = { const C: &[quorate::ConditionKind] = <quorate::ConditionKind>::ALL; };
const _: () = { fn f(a0: quorate::ConditionKind) { let _: &'static str = <quorate::ConditionKind>::name(a0); } };
const _: () = { fn f(a0: quorate::ConditionKind) { let _: quorate::Severity = <quorate::ConditionKind>::severity(a0); } };
const _: () = { fn f(a0: quorate::ConditionKind) { let _: &'static str = <quorate::ConditionKind>::action(a0); } };
const _: () = { fn f(x: quorate::ConditionKind) -> impl std::marker::Send + std::marker::Sync + std::marker::Unpin + std::panic::UnwindSafe + std::panic::RefUnwindSafe + std::clone::Clone + std::marker::Copy + std::cmp::PartialEq + std::cmp::Eq + std::cmp::PartialOrd + std::cmp::Ord + std::hash::Hash + std::fmt::Debug { x } };

// quorate::Countable
const _: () = { fn f(x: u8) -> impl quorate::Countable { x } };
const _: () = { fn f(x: u16) -> impl quorate::Countable { x } };
const _: () = { fn f(x: u32) -> impl quorate::Countable { x } };
const _: () = { fn f(x: u64) -> impl quorate::Countable { x } };
const _: () = { fn f(x: i8) -> impl quorate::Countable { x } };
const _: () = { fn f(x: i16) -> impl quorate::Countable { x } };
const _: () = { fn f(x: i32) -> impl quorate::Countable { x } };
const _: () = { fn f(x: i64) -> impl quorate::Countable { x } };
const _: () = { fn f(x: u128) -> impl quorate::Countable { x } };
const _: () = { fn f(x: i128) -> impl quorate::Countable { x } };

// quorate::Debt
const _: () = { fn f(x: &quorate::Debt) { let quorate::Debt { unfreed_bytes: x0, unmerged_bytes: x1, .. } = x; let _: &u64 = x0; let _: &u64 = x1; } };
const _: () = { fn f(x: quorate::Debt) -> impl std::marker::Send + std::marker::Sync + std::marker::Unpin + std::panic::UnwindSafe + std::panic::RefUnwindSafe + std::clone::Clone + std::marker::Copy + std::cmp::PartialEq + std::cmp::Eq + std::fmt::Debug + std::default::Default { x } };

// quorate::DecodeError
const _: () = { fn f(x: &quorate::DecodeError) { let quorate::DecodeError { .. } = x;  } };
const _: () = { fn f(a0: &quorate::DecodeError) { let _: quorate::ErrorKind = <quorate::DecodeError>::kind(a0); } };
const _: () = { fn f(a0: impl std::convert::Into<std::borrow::Cow<'static, str>>) { let _: quorate::DecodeError = <quorate::DecodeError>::new(a0); } };
const _: () = { fn f(x: quorate::DecodeError) -> impl std::marker::Send + std::marker::Sync + std::marker::Unpin + std::panic::UnwindSafe + std::panic::RefUnwindSafe + std::clone::Clone + std::cmp::PartialEq + std::cmp::Eq + std::fmt::Debug + std::error::Error + std::fmt::Display { x } };
const _: () = { fn f(x: quorate::StoreError) -> impl std::convert::From<quorate::DecodeError> { x } };

// quorate::Decoder
const _: () = { fn f<'d, 'a>(x: &quorate::Decoder<'d, 'a>) { let quorate::Decoder { .. } = x;  } };
const _: () = { fn f<'d, 'a>(x: quorate::Decoder<'d, 'a>) -> impl std::marker::Send + std::marker::Sync + std::marker::Unpin + std::panic::RefUnwindSafe { x } };

// quorate::Difference
const _: () = { fn f(x: &quorate::Difference) { let quorate::Difference { slot: x0, file: x1, lsn: x2, end: x3, kind: x4, page: x5, what: x6, unfinished: x7, .. } = x; let _: &quorate::Slot = x0; let _: &std::string::String = x1; let _: &quorate::Lsn = x2; let _: &quorate::Lsn = x3; let _: &quorate::DifferenceKind = x4; let _: &std::option::Option<quorate::PageId> = x5; let _: &std::string::String = x6; let _: &bool = x7; } };
const _: () = { fn f(x: quorate::Difference) -> impl std::marker::Send + std::marker::Sync + std::marker::Unpin + std::panic::UnwindSafe + std::panic::RefUnwindSafe + std::clone::Clone + std::cmp::PartialEq + std::cmp::Eq + std::fmt::Debug { x } };

// quorate::DifferenceKind
const _: () = { fn f(x: &quorate::DifferenceKind) { match x {
    quorate::DifferenceKind::Damaged {  } => {  }
    quorate::DifferenceKind::Differs {  } => {  }
    quorate::DifferenceKind::Missing {  } => {  }
    _ => {  }
} } };
const _: () = { fn f(x: quorate::DifferenceKind) -> impl std::marker::Send + std::marker::Sync + std::marker::Unpin + std::panic::UnwindSafe + std::panic::RefUnwindSafe + std::clone::Clone + std::marker::Copy + std::cmp::PartialEq + std::cmp::Eq + std::fmt::Debug + std::fmt::Display { x } };

// quorate::EncodeError
const _: () = { fn f(x: &quorate::EncodeError) { let quorate::EncodeError { .. } = x;  } };
const _: () = { fn f(a0: &quorate::EncodeError) { let _: quorate::ErrorKind = <quorate::EncodeError>::kind(a0); } };
const _: () = { fn f(a0: impl std::convert::Into<std::string::String>) { let _: quorate::EncodeError = <quorate::EncodeError>::new(a0); } };
const _: () = { fn f(x: quorate::EncodeError) -> impl std::marker::Send + std::marker::Sync + std::marker::Unpin + std::panic::UnwindSafe + std::panic::RefUnwindSafe + std::clone::Clone + std::cmp::PartialEq + std::cmp::Eq + std::fmt::Debug + std::error::Error + std::fmt::Display { x } };
const _: () = { fn f(x: quorate::StoreError) -> impl std::convert::From<quorate::EncodeError> { x } };

// quorate::Encoder
const _: () = { fn f<'e>(x: &quorate::Encoder<'e>) { let quorate::Encoder { .. } = x;  } };
const _: () = { fn f(a0: quorate::Encoder<'_>, a1: quorate::EncodeError) { let _: () = <quorate::Encoder<'_>>::fail(a0, a1); } };
const _: () = { fn f<'e>(x: quorate::Encoder<'e>) -> impl std::marker::Send + std::marker::Sync + std::marker::Unpin + std::panic::RefUnwindSafe { x } };

// quorate::EpochNumber
const _: () = { fn f(x: &quorate::EpochNumber) { let quorate::EpochNumber { 0: x0 } = x; let _: &u64 = x0; } };
const _: () = { fn f(x: quorate::EpochNumber) -> impl std::marker::Send + std::marker::Sync + std::marker::Unpin + std::panic::UnwindSafe + std::panic::RefUnwindSafe + std::clone::Clone + std::marker::Copy + std::cmp::PartialEq + std::cmp::Eq + std::cmp::PartialOrd + std::cmp::Ord + std::hash::Hash + std::fmt::Debug + std::fmt::Display { x } };

// quorate::ErrorKind
const _: () = { fn f(x: &quorate::ErrorKind) { match x {
    quorate::ErrorKind::Retry {  } => {  }
    quorate::ErrorKind::Conflict {  } => {  }
    quorate::ErrorKind::NotWriter {  } => {  }
    quorate::ErrorKind::Full {  } => {  }
    quorate::ErrorKind::OutcomeUnknown {  } => {  }
    quorate::ErrorKind::Invalid {  } => {  }
    quorate::ErrorKind::Damaged {  } => {  }
    quorate::ErrorKind::NotFound {  } => {  }
    quorate::ErrorKind::Reopen {  } => {  }
    quorate::ErrorKind::Unavailable {  } => {  }
    quorate::ErrorKind::Other {  } => {  }
    _ => {  }
} } };
const _: () = { fn f(a0: &(dyn std::error::Error + 'static)) { let _: quorate::ErrorKind = <quorate::ErrorKind>::of(a0); } };
const _: () = { fn f(a0: quorate::ErrorKind) { let _: &'static str = <quorate::ErrorKind>::name(a0); } };
const _: () = { fn f(x: quorate::ErrorKind) -> impl std::marker::Send + std::marker::Sync + std::marker::Unpin + std::panic::UnwindSafe + std::panic::RefUnwindSafe + std::clone::Clone + std::marker::Copy + std::cmp::PartialEq + std::cmp::Eq + std::hash::Hash + std::fmt::Debug + std::fmt::Display { x } };
const _: () = { fn f(x: std::io::ErrorKind) -> impl std::convert::From<quorate::ErrorKind> { x } };

// quorate::Event
const _: () = { fn f(x: &quorate::Event) { match x {
    quorate::Event::SlotLeft { slot: x0, why: x1 } => { let _: &quorate::Slot = x0; let _: &quorate::Away = x1; }
    quorate::Event::SlotApart { slot: x0, epoch: x1 } => { let _: &quorate::Slot = x0; let _: &u64 = x1; }
    quorate::Event::SlotReturned { slot: x0, lacks: x1 } => { let _: &quorate::Slot = x0; let _: &u64 = x1; }
    quorate::Event::Covered { slot: x0 } => { let _: &quorate::Slot = x0; }
    quorate::Event::SlotWhole { slot: x0 } => { let _: &quorate::Slot = x0; }
    quorate::Event::BadCopy { lsn: x0 } => { let _: &quorate::Lsn = x0; }
    quorate::Event::Mended { slot: x0, lsn: x1, bytes: x2 } => { let _: &quorate::Slot = x0; let _: &quorate::Lsn = x1; let _: &u64 = x2; }
    quorate::Event::SuperblockMended { slot: x0 } => { let _: &quorate::Slot = x0; }
    quorate::Event::Differs { lsn: x0, slots: x1 } => { let _: &quorate::Lsn = x0; let _: &(quorate::Slot, quorate::Slot) = x1; }
    quorate::Event::NoCopy { lsn: x0, end: x1 } => { let _: &quorate::Lsn = x0; let _: &quorate::Lsn = x1; }
    quorate::Event::Scrubbed {  } => {  }
    quorate::Event::LimitMet { limit: x0 } => { let _: &quorate::Limit = x0; }
    quorate::Event::LimitOver { limit: x0 } => { let _: &quorate::Limit = x0; }
    quorate::Event::HoldEnded { lsn: x0 } => { let _: &quorate::Lsn = x0; }
    quorate::Event::BackupLate { shipped: x0 } => { let _: &quorate::Lsn = x0; }
    quorate::Event::BackupCaughtUp { shipped: x0 } => { let _: &quorate::Lsn = x0; }
    quorate::Event::BackupFailed {  } => {  }
    quorate::Event::BackupNotDeleted {  } => {  }
    quorate::Event::BackupHoldEnded { lsn: x0 } => { let _: &quorate::Lsn = x0; }
    quorate::Event::BackupGap { from: x0, to: x1 } => { let _: &quorate::Lsn = x0; let _: &quorate::Lsn = x1; }
    quorate::Event::BackupDrilled { lsn: x0, passed: x1 } => { let _: &quorate::Lsn = x0; let _: &bool = x1; }
    quorate::Event::Fenced { shipped: x0, vdl: x1 } => { let _: &quorate::Lsn = x0; let _: &quorate::Lsn = x1; }
    quorate::Event::Audited { action: x0, epoch: x1, lsn: x2, succeeded: x3, recorded: x4 } => { let _: &quorate::Action = x0; let _: &u64 = x1; let _: &quorate::Lsn = x2; let _: &bool = x3; let _: &bool = x4; }
    quorate::Event::ConditionBegan { kind: x0 } => { let _: &quorate::ConditionKind = x0; }
    quorate::Event::ConditionEnded { kind: x0 } => { let _: &quorate::ConditionKind = x0; }
    _ => {  }
} } };
const _: () = { fn f(x: quorate::Event) -> impl std::marker::Send + std::marker::Sync + std::marker::Unpin + std::panic::UnwindSafe + std::panic::RefUnwindSafe + std::clone::Clone + std::marker::Copy + std::cmp::PartialEq + std::cmp::Eq + std::fmt::Debug + std::fmt::Display { x } };

// quorate::Extract
const _: () = { fn f<'e, 't, K: quorate::Key, V: quorate::Value, F>(x: &quorate::Extract<'e, 't, K, V, F>) { let quorate::Extract { .. } = x;  } };
const _: () = { fn f<'e, 't, K: quorate::Key, V: quorate::Value, F>(x: quorate::Extract<'e, 't, K, V, F>) -> impl std::marker::Send where F: std::marker::Send { x } };
const _: () = { fn f<'e, 't, K: quorate::Key, V: quorate::Value, F>(x: quorate::Extract<'e, 't, K, V, F>) -> impl std::marker::Sync where F: std::marker::Sync { x } };
const _: () = { fn f<'e, 't, K: quorate::Key, V: quorate::Value, F>(x: quorate::Extract<'e, 't, K, V, F>) -> impl std::marker::Unpin where F: std::marker::Unpin { x } };
const _: () = { fn f<K: quorate::Key, V: quorate::Value, F>(x: quorate::Extract<'_, '_, K, V, F>) -> impl std::iter::DoubleEndedIterator + std::iter::FusedIterator where F: for<'v> std::ops::FnMut(<K as quorate::Value>::SelfType<'v>, <V as quorate::Value>::SelfType<'v>) -> bool { x } };
const _: () = { fn f<K: quorate::Key, V: quorate::Value, F>(x: quorate::Extract<'_, '_, K, V, F>) -> impl std::iter::Iterator<Item = std::result::Result<(quorate::Held<K>, quorate::Held<V>), quorate::StoreError>> where F: for<'v> std::ops::FnMut(<K as quorate::Value>::SelfType<'v>, <V as quorate::Value>::SelfType<'v>) -> bool { x } };

// quorate::File
const _: () = { fn f(x: &quorate::File) { let quorate::File { .. } = x;  } };
const _: () = { fn f(a0: &quorate::File) { let _: std::result::Result<u64, quorate::StoreError> = <quorate::File>::len(a0); } };
const _: () = { fn f(a0: &quorate::File) { let _: std::result::Result<bool, quorate::StoreError> = <quorate::File>::is_empty(a0); } };
const _: () = { fn f(a0: &quorate::File, a1: u64, a2: &mut [u8]) { let _: std::result::Result<usize, quorate::StoreError> = <quorate::File>::read_at(a0, a1, a2); } };
const _: () = { fn f(a0: &quorate::File, a1: u64, a2: &[u8]) { let _: std::result::Result<quorate::Commit, quorate::StoreError> = <quorate::File>::write_at(a0, a1, a2); } };
const _: () = { fn f(a0: &quorate::File, a1: u64) { let _: std::result::Result<quorate::Commit, quorate::StoreError> = <quorate::File>::set_len(a0, a1); } };
const _: () = { fn f(a0: &quorate::File) { let _: std::result::Result<(), quorate::StoreError> = <quorate::File>::sync(a0); } };
const _: () = { fn f(x: quorate::File) -> impl std::marker::Send + std::marker::Sync + std::marker::Unpin + std::fmt::Debug + std::io::Read + std::io::Write + std::io::Seek + redb::StorageBackend { x } };

// quorate::FileInfo
const _: () = { fn f(x: &quorate::FileInfo) { let quorate::FileInfo { path: x0, len: x1, .. } = x; let _: &std::string::String = x0; let _: &u64 = x1; } };
const _: () = { fn f(x: quorate::FileInfo) -> impl std::marker::Send + std::marker::Sync + std::marker::Unpin + std::panic::UnwindSafe + std::panic::RefUnwindSafe + std::clone::Clone + std::fmt::Debug + std::cmp::PartialEq + std::cmp::Eq { x } };

// quorate::FollowError
const _: () = { fn f(x: &quorate::FollowError) { match x {
    quorate::FollowError::Late { seen: x0 } => { let _: &quorate::Lsn = x0; }
    quorate::FollowError::NoBoard {  } => {  }
    quorate::FollowError::Diverged { seen: x0, end: x1 } => { let _: &quorate::Lsn = x0; let _: &quorate::Lsn = x1; }
    quorate::FollowError::Closed {  } => {  }
    quorate::FollowError::Read { 0: x0 } => { let _: &quorate::ReadError = x0; }
    quorate::FollowError::Open { 0: x0 } => { let _: &quorate::OpenError = x0; }
    _ => {  }
} } };
const _: () = { fn f(a0: &quorate::FollowError) { let _: quorate::ErrorKind = <quorate::FollowError>::kind(a0); } };
const _: () = { fn f(x: quorate::FollowError) -> impl std::marker::Send + std::marker::Sync + std::marker::Unpin + std::fmt::Debug + std::error::Error + std::fmt::Display { x } };
const _: () = { fn f(x: quorate::FollowError) -> impl std::convert::From<quorate::ReadError> { x } };
const _: () = { fn f(x: quorate::FollowError) -> impl std::convert::From<quorate::OpenError> { x } };
const _: () = { fn f(x: quorate::StoreError) -> impl std::convert::From<quorate::FollowError> { x } };
const _: () = { fn f(x: quorate::backup::BackupError) -> impl std::convert::From<quorate::FollowError> { x } };

// quorate::Fork
const _: () = { fn f(x: &quorate::Fork) { let quorate::Fork { name: x0, lsn: x1, time: x2, held: x3, device_bytes: x4, no_backup: x5, .. } = x; let _: &std::option::Option<std::string::String> = x0; let _: &quorate::Lsn = x1; let _: &std::time::SystemTime = x2; let _: &u64 = x3; let _: &std::option::Option<u64> = x4; let _: &bool = x5; } };
const _: () = { fn f(x: quorate::Fork) -> impl std::marker::Send + std::marker::Sync + std::marker::Unpin + std::panic::UnwindSafe + std::panic::RefUnwindSafe + std::clone::Clone + std::cmp::PartialEq + std::cmp::Eq + std::fmt::Debug { x } };

// quorate::ForkError
const _: () = { fn f(x: &quorate::ForkError) { match x {
    quorate::ForkError::Name { 0: x0 } => { let _: &std::string::String = x0; }
    quorate::ForkError::Exists { 0: x0 } => { let _: &std::string::String = x0; }
    quorate::ForkError::Missing { 0: x0 } => { let _: &std::string::String = x0; }
    quorate::ForkError::InUse { 0: x0 } => { let _: &std::string::String = x0; }
    quorate::ForkError::HasForks { 0: x0 } => { let _: &std::string::String = x0; }
    quorate::ForkError::KeysChanged {  } => {  }
    quorate::ForkError::NoDirectories {  } => {  }
    quorate::ForkError::History { 0: x0 } => { let _: &quorate::HistoryError = x0; }
    quorate::ForkError::Open { 0: x0 } => { let _: &quorate::OpenError = x0; }
    quorate::ForkError::Close { 0: x0 } => { let _: &quorate::CloseError = x0; }
    quorate::ForkError::Ask { 0: x0 } => { let _: &quorate::AskError = x0; }
    quorate::ForkError::DiskAway { name: x0, path: x1 } => { let _: &std::string::String = x0; let _: &std::path::PathBuf = x1; }
    quorate::ForkError::ResetUnfinished { name: x0, why: x1 } => { let _: &std::string::String = x0; let _: &std::string::String = x1; }
    _ => {  }
} } };
const _: () = { fn f(a0: &quorate::ForkError) { let _: quorate::ErrorKind = <quorate::ForkError>::kind(a0); } };
const _: () = { fn f(x: quorate::ForkError) -> impl std::marker::Send + std::marker::Sync + std::marker::Unpin + std::fmt::Debug + std::error::Error + std::fmt::Display { x } };
const _: () = { fn f(x: quorate::ForkError) -> impl std::convert::From<quorate::HistoryError> { x } };
const _: () = { fn f(x: quorate::ForkError) -> impl std::convert::From<quorate::OpenError> { x } };
const _: () = { fn f(x: quorate::ForkError) -> impl std::convert::From<quorate::CloseError> { x } };
const _: () = { fn f(x: quorate::ForkError) -> impl std::convert::From<quorate::AskError> { x } };
const _: () = { fn f(x: std::io::Error) -> impl std::convert::From<quorate::ForkError> { x } };

// quorate::ForksLeft
const _: () = { fn f(x: &quorate::ForksLeft) { let quorate::ForksLeft { forks: x0, .. } = x; let _: &std::vec::Vec<(std::string::String, quorate::ForkError)> = x0; } };
const _: () = { fn f(a0: &quorate::ForksLeft) { let _: quorate::ErrorKind = <quorate::ForksLeft>::kind(a0); } };
const _: () = { fn f(x: quorate::ForksLeft) -> impl std::marker::Send + std::marker::Sync + std::marker::Unpin + std::fmt::Debug + std::error::Error + std::fmt::Display { x } };
const _: () = { fn f(x: quorate::AskError) -> impl std::convert::From<quorate::ForksLeft> { x } };
const _: () = { fn f(x: quorate::HistoryError) -> impl std::convert::From<quorate::ForksLeft> { x } };

// quorate::FormSpace
const _: () = { fn f(x: &quorate::FormSpace) { let quorate::FormSpace { form: x0, bytes: x1, reserve_bytes: x2, .. } = x; let _: &quorate::Cold = x0; let _: &u64 = x1; let _: &u64 = x2; } };
const _: () = { fn f(x: quorate::FormSpace) -> impl std::marker::Send + std::marker::Sync + std::marker::Unpin + std::panic::UnwindSafe + std::panic::RefUnwindSafe + std::clone::Clone + std::marker::Copy + std::cmp::PartialEq + std::cmp::Eq + std::fmt::Debug { x } };

// quorate::Gap
const _: () = { fn f(x: &quorate::Gap) { let quorate::Gap { from: x0, to: x1 } = x; let _: &quorate::Lsn = x0; let _: &quorate::Lsn = x1; } };
const _: () = { fn f(a0: &quorate::Gap) { let _: bool = <quorate::Gap>::is_empty(a0); } };
const _: () = { fn f(x: quorate::Gap) -> impl std::marker::Send + std::marker::Sync + std::marker::Unpin + std::panic::UnwindSafe + std::panic::RefUnwindSafe + std::clone::Clone + std::marker::Copy + std::cmp::PartialEq + std::cmp::Eq + std::hash::Hash + std::fmt::Debug + std::default::Default { x } };

// quorate::HandOverError
const _: () = { fn f(x: &quorate::HandOverError) { match x {
    quorate::HandOverError::NoHeir {  } => {  }
    quorate::HandOverError::Late {  } => {  }
    quorate::HandOverError::Heir { 0: x0 } => { let _: &std::string::String = x0; }
    quorate::HandOverError::Write { 0: x0 } => { let _: &quorate::WriteError = x0; }
    _ => {  }
} } };
const _: () = { fn f(a0: &quorate::HandOverError) { let _: quorate::ErrorKind = <quorate::HandOverError>::kind(a0); } };
const _: () = { fn f(x: quorate::HandOverError) -> impl std::marker::Send + std::marker::Sync + std::marker::Unpin + std::fmt::Debug + std::error::Error + std::fmt::Display { x } };
const _: () = { fn f(x: quorate::HandOverError) -> impl std::convert::From<quorate::WriteError> { x } };

// quorate::Health
const _: () = { fn f(x: &quorate::Health) { let quorate::Health { conditions: x0, slots: x1, azs: x2, shared_devices: x3, holder: x4, volume: x5, epoch: x6, vcl: x7, vdl: x8, tail: x9, manifest: x10, redo: x11, page_size: x12, block_size: x13, pg_size: x14, io: x15, durability: x16, memory_bytes: x17, memory_bytes_max: x18, space: x19, debt: x20, device_bytes: x21, cold: x22, log_bytes: x23, log_bytes_max: x24, space_waits: x25, checkpointing: x26, history: x27, views: x28, bad_copies: x29, repair: x30, recovery_bytes: x31, rescue: x32, sealing: x33, limits: x34, ended: x35, members: x36, commits: x37, backup: x38, synchronous: x39, upstream: x40, caught_up: x41, .. } = x; let _: &std::vec::Vec<quorate::Condition> = x0; let _: &std::vec::Vec<quorate::SlotHealth> = x1; let _: &std::vec::Vec<quorate::AzHealth> = x2; let _: &std::vec::Vec<(usize, usize)> = x3; let _: &std::option::Option<quorate::Holder> = x4; let _: &uuid::Uuid = x5; let _: &u64 = x6; let _: &quorate::Lsn = x7; let _: &quorate::Lsn = x8; let _: &quorate::Lsn = x9; let _: &quorate::Lsn = x10; let _: &quorate::Lsn = x11; let _: &u32 = x12; let _: &u32 = x13; let _: &u64 = x14; let _: &&'static str = x15; let _: &&'static str = x16; let _: &u64 = x17; let _: &u64 = x18; let _: &quorate::Space = x19; let _: &std::option::Option<quorate::Debt> = x20; let _: &u64 = x21; let _: &quorate::ColdHealth = x22; let _: &u64 = x23; let _: &u64 = x24; let _: &u64 = x25; let _: &bool = x26; let _: &quorate::HistoryHealth = x27; let _: &usize = x28; let _: &u64 = x29; let _: &quorate::RepairHealth = x30; let _: &u64 = x31; let _: &std::option::Option<quorate::Rescue> = x32; let _: &std::option::Option<quorate::Sealing> = x33; let _: &std::vec::Vec<quorate::Limit> = x34; let _: &std::option::Option<std::string::String> = x35; let _: &std::vec::Vec<quorate::MemberInfo> = x36; let _: &quorate::CommitTimes = x37; let _: &std::option::Option<quorate::BackupHealth> = x38; let _: &std::option::Option<std::time::Duration> = x39; let _: &std::option::Option<quorate::Upstream> = x40; let _: &std::option::Option<std::time::SystemTime> = x41; } };
const _: () = { fn f(a0: &quorate::Health) { let _: std::string::String = <quorate::Health>::prometheus(a0); } };
const _: () = { fn f(a0: &quorate::Health) { let _: () = <quorate::Health>::record_metrics(a0); } };
const _: () = { fn f(a0: &quorate::Health) { let _: std::option::Option<quorate::Severity> = <quorate::Health>::severity(a0); } };
const _: () = { fn f(a0: &quorate::Health, a1: quorate::ConditionKind) { let _: std::option::Option<&quorate::Condition> = <quorate::Health>::condition(a0, a1); } };
const _: () = { fn f(a0: &quorate::Health) { let _: usize = <quorate::Health>::whole(a0); } };
const _: () = { fn f(x: quorate::Health) -> impl std::marker::Send + std::marker::Sync + std::marker::Unpin + std::panic::UnwindSafe + std::panic::RefUnwindSafe + std::clone::Clone + std::fmt::Debug { x } };

// quorate::Held
const _: () = { fn f<T: quorate::Value>(x: &quorate::Held<T>) { let quorate::Held { .. } = x;  } };
const _: () = { fn f<T: quorate::Value>(a0: &quorate::Held<T>) { let _: <T as quorate::Value>::SelfType<'_> = <quorate::Held<T>>::value(a0); } };
const _: () = { fn f<T: quorate::Value>(x: quorate::Held<T>) -> impl std::marker::Send + std::marker::Sync + std::marker::Unpin + std::panic::UnwindSafe + std::panic::RefUnwindSafe { x } };
const _: () = { fn f<T: quorate::Value>(x: quorate::Held<T>) -> impl std::fmt::Debug where for<'a> <T as quorate::Value>::SelfType<'a>: std::fmt::Debug { x } };

// quorate::HeldEntry
const _: () = { type A<K, V> = quorate::HeldEntry<K, V>; };

// quorate::HistoryBreak
const _: () = { fn f(x: &quorate::HistoryBreak) { match x {
    quorate::HistoryBreak::Rewind {  } => {  }
    quorate::HistoryBreak::Promotion {  } => {  }
    quorate::HistoryBreak::Switch {  } => {  }
    _ => {  }
} } };
const _: () = { fn f(x: quorate::HistoryBreak) -> impl std::marker::Send + std::marker::Sync + std::marker::Unpin + std::panic::UnwindSafe + std::panic::RefUnwindSafe + std::clone::Clone + std::marker::Copy + std::cmp::PartialEq + std::cmp::Eq + std::fmt::Debug { x } };

// quorate::HistoryError
const _: () = { fn f(x: &quorate::HistoryError) { match x {
    quorate::HistoryError::NotKept { what: x0, oldest: x1 } => { let _: &std::string::String = x0; let _: &quorate::Lsn = x1; }
    quorate::HistoryError::NotYet { at: x0, durable: x1 } => { let _: &quorate::Lsn = x0; let _: &quorate::Lsn = x1; }
    quorate::HistoryError::Mounted { 0: x0 } => { let _: &std::path::PathBuf = x0; }
    quorate::HistoryError::NoSuchSnapshot { 0: x0 } => { let _: &std::string::String = x0; }
    quorate::HistoryError::Exists { 0: x0 } => { let _: &std::string::String = x0; }
    quorate::HistoryError::Name { 0: x0 } => { let _: &std::string::String = x0; }
    quorate::HistoryError::TooMany { 0: x0 } => { let _: &usize = x0; }
    quorate::HistoryError::TooManyForks { 0: x0 } => { let _: &usize = x0; }
    quorate::HistoryError::GivenBack { 0: x0 } => { let _: &quorate::Lsn = x0; }
    quorate::HistoryError::OtherVolume {  } => {  }
    quorate::HistoryError::Busy {  } => {  }
    quorate::HistoryError::Late { 0: x0 } => { let _: &std::string::String = x0; }
    quorate::HistoryError::Read { 0: x0 } => { let _: &quorate::ReadError = x0; }
    quorate::HistoryError::Write { 0: x0 } => { let _: &quorate::WriteError = x0; }
    quorate::HistoryError::Create { 0: x0 } => { let _: &quorate::OpenError = x0; }
    quorate::HistoryError::Key { 0: x0 } => { let _: &quorate::KeyError = x0; }
    quorate::HistoryError::NoRoom { slot: x0, needed: x1, free: x2 } => { let _: &quorate::Slot = x0; let _: &u64 = x1; let _: &u64 = x2; }
    quorate::HistoryError::Forks { 0: x0 } => { let _: &quorate::ForksLeft = x0; }
    _ => {  }
} } };
const _: () = { fn f(a0: &quorate::HistoryError) { let _: quorate::ErrorKind = <quorate::HistoryError>::kind(a0); } };
const _: () = { fn f(x: quorate::HistoryError) -> impl std::marker::Send + std::marker::Sync + std::marker::Unpin + std::fmt::Debug + std::error::Error + std::fmt::Display { x } };
const _: () = { fn f(x: quorate::HistoryError) -> impl std::convert::From<quorate::ReadError> { x } };
const _: () = { fn f(x: quorate::HistoryError) -> impl std::convert::From<quorate::WriteError> { x } };
const _: () = { fn f(x: quorate::HistoryError) -> impl std::convert::From<quorate::OpenError> { x } };
const _: () = { fn f(x: quorate::HistoryError) -> impl std::convert::From<quorate::KeyError> { x } };
const _: () = { fn f(x: quorate::HistoryError) -> impl std::convert::From<quorate::ForksLeft> { x } };
const _: () = { fn f(x: quorate::StoreError) -> impl std::convert::From<quorate::HistoryError> { x } };
const _: () = { fn f(x: quorate::backup::BackupError) -> impl std::convert::From<quorate::HistoryError> { x } };
const _: () = { fn f(x: quorate::ForkError) -> impl std::convert::From<quorate::HistoryError> { x } };
const _: () = { fn f(x: std::io::Error) -> impl std::convert::From<quorate::HistoryError> { x } };

// quorate::HistoryHealth
const _: () = { fn f(x: &quorate::HistoryHealth) { let quorate::HistoryHealth { window: x0, window_bytes: x1, oldest: x2, cut_short: x3, held_by_window: x4, held_by_snapshots: x5, held_by_forks: x6, rewinds: x7, named_forks: x8, snapshots: x9, .. } = x; let _: &std::option::Option<std::time::Duration> = x0; let _: &u64 = x1; let _: &quorate::Lsn = x2; let _: &bool = x3; let _: &u64 = x4; let _: &u64 = x5; let _: &u64 = x6; let _: &usize = x7; let _: &usize = x8; let _: &std::vec::Vec<quorate::Snapshot> = x9; } };
const _: () = { fn f(x: quorate::HistoryHealth) -> impl std::marker::Send + std::marker::Sync + std::marker::Unpin + std::panic::UnwindSafe + std::panic::RefUnwindSafe + std::clone::Clone + std::cmp::PartialEq + std::cmp::Eq + std::fmt::Debug + std::default::Default { x } };

// quorate::Holder
const _: () = { fn f(x: &quorate::Holder) { let quorate::Holder { pid: x0, epoch: x1, inherited: x2, .. } = x; let _: &u32 = x0; let _: &u64 = x1; let _: &bool = x2; } };
const _: () = { fn f(x: quorate::Holder) -> impl std::marker::Send + std::marker::Sync + std::marker::Unpin + std::panic::UnwindSafe + std::panic::RefUnwindSafe + std::clone::Clone + std::marker::Copy + std::fmt::Debug + std::cmp::PartialEq + std::cmp::Eq + std::fmt::Display { x } };

// quorate::Json
const _: () = { fn f<T>(x: &quorate::Json<T>) { let quorate::Json { .. } = x;  } };
const _: () = { fn f<T>(x: quorate::Json<T>) -> impl std::marker::Send + std::marker::Sync + std::marker::Unpin + std::panic::UnwindSafe + std::panic::RefUnwindSafe { x } };
const _: () = { fn f<T: serde::ser::Serialize + serde::de::DeserializeOwned + 'static>(x: quorate::Json<T>) -> impl quorate::Value { x } };

// quorate::Key
const _: () = { fn f(x: ()) -> impl quorate::Key { x } };
const _: () = { fn f(x: bool) -> impl quorate::Key { x } };
const _: () = { fn f(x: char) -> impl quorate::Key { x } };
const _: () = { fn f(x: uuid::Uuid) -> impl quorate::Key { x } };
const _: () = { fn f(x: std::time::SystemTime) -> impl quorate::Key { x } };
const _: () = { fn f(x: u16) -> impl quorate::Key { x } };
const _: () = { fn f(x: u32) -> impl quorate::Key { x } };
const _: () = { fn f(x: u64) -> impl quorate::Key { x } };
const _: () = { fn f(x: u128) -> impl quorate::Key { x } };
const _: () = { fn f(x: i8) -> impl quorate::Key { x } };
const _: () = { fn f(x: i16) -> impl quorate::Key { x } };
const _: () = { fn f(x: i32) -> impl quorate::Key { x } };
const _: () = { fn f(x: i64) -> impl quorate::Key { x } };
const _: () = { fn f(x: i128) -> impl quorate::Key { x } };
const _: () = { fn f(x: f32) -> impl quorate::Key { x } };
const _: () = { fn f(x: f64) -> impl quorate::Key { x } };
const _: () = { fn f(x: u8) -> impl quorate::Key { x } };
const _: () = { fn f(x: &'static [u8]) -> impl quorate::Key { x } };
const _: () = { fn f(x: &'static str) -> impl quorate::Key { x } };
const _: () = { fn f(x: std::string::String) -> impl quorate::Key { x } };
const _: () = { fn f<T: quorate::Key>(x: std::option::Option<T>) -> impl quorate::Key { x } };
const _: () = { fn f<T: quorate::Key, const N: usize>(x: [T; N]) -> impl quorate::Key { x } };
const _: () = { fn f<T: quorate::Key>(x: std::vec::Vec<T>) -> impl quorate::Key { x } };
const _: () = { fn f<A: quorate::Key>(x: (A,)) -> impl quorate::Key { x } };
const _: () = { fn f<A: quorate::Key, B: quorate::Key>(x: (A, B)) -> impl quorate::Key { x } };
const _: () = { fn f<A: quorate::Key, B: quorate::Key, C: quorate::Key>(x: (A, B, C)) -> impl quorate::Key { x } };
const _: () = { fn f<A: quorate::Key, B: quorate::Key, C: quorate::Key, D: quorate::Key>(x: (A, B, C, D)) -> impl quorate::Key { x } };
const _: () = { fn f<A: quorate::Key, B: quorate::Key, C: quorate::Key, D: quorate::Key, E: quorate::Key>(x: (A, B, C, D, E)) -> impl quorate::Key { x } };
const _: () = { fn f<A: quorate::Key, B: quorate::Key, C: quorate::Key, D: quorate::Key, E: quorate::Key, F: quorate::Key>(x: (A, B, C, D, E, F)) -> impl quorate::Key { x } };
const _: () = { fn f<A: quorate::Key, B: quorate::Key, C: quorate::Key, D: quorate::Key, E: quorate::Key, F: quorate::Key, G: quorate::Key>(x: (A, B, C, D, E, F, G)) -> impl quorate::Key { x } };
const _: () = { fn f<A: quorate::Key, B: quorate::Key, C: quorate::Key, D: quorate::Key, E: quorate::Key, F: quorate::Key, G: quorate::Key, H: quorate::Key>(x: (A, B, C, D, E, F, G, H)) -> impl quorate::Key { x } };
const _: () = { impl quorate::Key for Own {
} };

// quorate::KeyError
const _: () = { fn f(x: &quorate::KeyError) { match x {
    quorate::KeyError::Missing { needed: x0 } => { let _: &std::vec::Vec<std::string::String> = x0; }
    quorate::KeyError::Wrong { id: x0, needed: x1 } => { let _: &std::string::String = x0; let _: &std::vec::Vec<std::string::String> = x1; }
    quorate::KeyError::Unavailable { id: x0, why: x1 } => { let _: &std::string::String = x0; let _: &std::string::String = x1; }
    quorate::KeyError::NotSealed {  } => {  }
    quorate::KeyError::Damaged {  } => {  }
    quorate::KeyError::Limit { 0: x0 } => { let _: &&'static str = x0; }
    quorate::KeyError::Fork { name: x0, why: x1 } => { let _: &std::string::String = x0; let _: &std::string::String = x1; }
    _ => {  }
} } };
const _: () = { fn f(a0: &quorate::KeyError) { let _: quorate::ErrorKind = <quorate::KeyError>::kind(a0); } };
const _: () = { fn f(x: quorate::KeyError) -> impl std::marker::Send + std::marker::Sync + std::marker::Unpin + std::panic::UnwindSafe + std::panic::RefUnwindSafe + std::clone::Clone + std::cmp::PartialEq + std::cmp::Eq + std::fmt::Debug + std::error::Error + std::fmt::Display { x } };
const _: () = { fn f(x: quorate::backup::BackupError) -> impl std::convert::From<quorate::KeyError> { x } };
const _: () = { fn f(x: quorate::AskError) -> impl std::convert::From<quorate::KeyError> { x } };
const _: () = { fn f(x: quorate::HistoryError) -> impl std::convert::From<quorate::KeyError> { x } };
const _: () = { fn f(x: quorate::OpenError) -> impl std::convert::From<quorate::KeyError> { x } };
const _: () = { fn f(x: quorate::ReadError) -> impl std::convert::From<quorate::KeyError> { x } };

// quorate::KeyFault
const _: () = { fn f(x: &quorate::KeyFault) { match x {
    quorate::KeyFault::Wrong {  } => {  }
    quorate::KeyFault::Unavailable { 0: x0 } => { let _: &std::string::String = x0; }
    _ => {  }
} } };
const _: () = { fn f(x: quorate::KeyFault) -> impl std::marker::Send + std::marker::Sync + std::marker::Unpin + std::panic::UnwindSafe + std::panic::RefUnwindSafe + std::clone::Clone + std::cmp::PartialEq + std::cmp::Eq + std::fmt::Debug { x } };

// quorate::KeyPrefix

// quorate::KeyProvider
const _: () = { fn f(a0: &Own) { let _: std::string::String = <Own as quorate::KeyProvider>::id(a0); } };
const _: () = { fn f(a0: &Own, a1: &quorate::KeyUse, a2: &[u8; 32]) { let _: std::result::Result<std::vec::Vec<u8>, quorate::KeyFault> = <Own as quorate::KeyProvider>::wrap(a0, a1, a2); } };
const _: () = { fn f(a0: &Own, a1: &quorate::KeyUse, a2: &[u8]) { let _: std::result::Result<quorate::Secret, quorate::KeyFault> = <Own as quorate::KeyProvider>::unwrap(a0, a1, a2); } };
const _: () = { impl quorate::KeyProvider for Own {
    fn id(self: &Own) -> std::string::String { unreachable!() }
    fn wrap(self: &Own, _: &quorate::KeyUse, _: &[u8; 32]) -> std::result::Result<std::vec::Vec<u8>, quorate::KeyFault> { unreachable!() }
    fn unwrap(self: &Own, _: &quorate::KeyUse, _: &[u8]) -> std::result::Result<quorate::Secret, quorate::KeyFault> { unreachable!() }
} };

// quorate::KeyRange

// quorate::KeyUse
const _: () = { fn f(x: &quorate::KeyUse) { let quorate::KeyUse { log: x0, number: x1, .. } = x; let _: &uuid::Uuid = x0; let _: &u32 = x1; } };
const _: () = { fn f(a0: &quorate::KeyUse) { let _: std::vec::Vec<u8> = <quorate::KeyUse>::to_bytes(a0); } };
const _: () = { fn f(x: quorate::KeyUse) -> impl std::marker::Send + std::marker::Sync + std::marker::Unpin + std::panic::UnwindSafe + std::panic::RefUnwindSafe + std::clone::Clone + std::marker::Copy + std::cmp::PartialEq + std::cmp::Eq + std::fmt::Debug { x } };

// quorate::Keys
const _: () = { fn f(x: &quorate::Keys) { let quorate::Keys { .. } = x;  } };
const _: () = { fn f(a0: impl std::convert::Into<std::path::PathBuf>) { let _: quorate::Keys = <quorate::Keys>::file(a0); } };
const _: () = { fn f(a0: &str) { let _: quorate::Keys = <quorate::Keys>::env(a0); } };
const _: () = { fn f(a0: quorate::Secret) { let _: quorate::Keys = <quorate::Keys>::secret(a0); } };
const _: () = { fn f(a0: impl std::convert::AsRef<[u8]>) { let _: quorate::Keys = <quorate::Keys>::passphrase(a0); } };
const _: () = { fn f(a0: impl std::convert::Into<std::path::PathBuf>) { let _: quorate::Keys = <quorate::Keys>::program(a0); } };
const _: () = { fn f(a0: impl std::convert::Into<std::path::PathBuf>) { let _: quorate::Keys = <quorate::Keys>::named(a0); } };
const _: () = { fn f(a0: impl std::convert::AsRef<std::path::Path>) { let _: std::io::Result<quorate::Keys> = <quorate::Keys>::create_file(a0); } };
const _: () = { fn f(a0: std::sync::Arc<dyn quorate::KeyProvider>) { let _: quorate::Keys = <quorate::Keys>::provider(a0); } };
const _: () = { fn f(a0: quorate::Keys, a1: quorate::Keys) { let _: quorate::Keys = <quorate::Keys>::and(a0, a1); } };
const _: () = { fn f(a0: &quorate::Keys) { let _: std::result::Result<std::vec::Vec<std::string::String>, quorate::KeyError> = <quorate::Keys>::ids(a0); } };
const _: () = { fn f(x: quorate::Keys) -> impl std::marker::Send + std::marker::Sync + std::marker::Unpin + std::clone::Clone + std::fmt::Debug { x } };

// quorate::Limit
const _: () = { fn f(x: &quorate::Limit) { match x {
    quorate::Limit::Files {  } => {  }
    quorate::Limit::LockedMemory {  } => {  }
    quorate::Limit::Threads {  } => {  }
    quorate::Limit::IoUring {  } => {  }
    quorate::Limit::Inotify {  } => {  }
    _ => {  }
} } };
const _: () = { fn f(x: quorate::Limit) -> impl std::marker::Send + std::marker::Sync + std::marker::Unpin + std::panic::UnwindSafe + std::panic::RefUnwindSafe + std::clone::Clone + std::marker::Copy + std::cmp::PartialEq + std::cmp::Eq + std::hash::Hash + std::fmt::Debug + std::fmt::Display { x } };

// quorate::LogKind
const _: () = { fn f(x: &quorate::LogKind) { match x {
    quorate::LogKind::Image {  } => {  }
    quorate::LogKind::Delta {  } => {  }
    quorate::LogKind::Free {  } => {  }
    quorate::LogKind::Filler {  } => {  }
    quorate::LogKind::Table {  } => {  }
    quorate::LogKind::Manifest {  } => {  }
    quorate::LogKind::Sealed {  } => {  }
    _ => {  }
} } };
const _: () = { fn f(x: quorate::LogKind) -> impl std::marker::Send + std::marker::Sync + std::marker::Unpin + std::panic::UnwindSafe + std::panic::RefUnwindSafe + std::clone::Clone + std::marker::Copy + std::cmp::PartialEq + std::cmp::Eq + std::fmt::Debug + std::fmt::Display { x } };

// quorate::LogRecord
const _: () = { fn f(x: &quorate::LogRecord) { let quorate::LogRecord { lsn: x0, len: x1, epoch: x2, kind: x3, page: x4, offset: x5, payload: x6, prev: x7, base: x8, depth: x9, cpl: x10, .. } = x; let _: &quorate::Lsn = x0; let _: &u64 = x1; let _: &u64 = x2; let _: &quorate::LogKind = x3; let _: &std::option::Option<quorate::PageId> = x4; let _: &u32 = x5; let _: &usize = x6; let _: &quorate::Lsn = x7; let _: &quorate::Lsn = x8; let _: &u8 = x9; let _: &std::option::Option<(u64, quorate::Lsn)> = x10; } };
const _: () = { fn f(x: quorate::LogRecord) -> impl std::marker::Send + std::marker::Sync + std::marker::Unpin + std::panic::UnwindSafe + std::panic::RefUnwindSafe + std::clone::Clone + std::marker::Copy + std::cmp::PartialEq + std::cmp::Eq + std::fmt::Debug { x } };

// quorate::Lsn
const _: () = { fn f(x: &quorate::Lsn) { let quorate::Lsn { 0: x0 } = x; let _: &u64 = x0; } };
const _: () = { const C: quorate::Lsn = <quorate::Lsn>::NONE; };
const _: () = { const C: quorate::Lsn = <quorate::Lsn>::MAX; };
const _: () = { fn f(x: quorate::Lsn) -> impl std::marker::Send + std::marker::Sync + std::marker::Unpin + std::panic::UnwindSafe + std::panic::RefUnwindSafe + std::clone::Clone + std::marker::Copy + std::cmp::PartialEq + std::cmp::Eq + std::cmp::PartialOrd + std::cmp::Ord + std::hash::Hash + std::fmt::Debug + std::default::Default + std::fmt::Display { x } };
const _: () = { fn f(x: quorate::Lsn) -> impl std::ops::Add<u64, Output = quorate::Lsn> { x } };
const _: () = { fn f(x: quorate::Lsn) -> impl std::ops::Sub<Output = u64> { x } };
const _: () = { fn f(x: quorate::Point) -> impl std::convert::From<quorate::Lsn> { x } };

// quorate::Member
const _: () = { fn f(x: &quorate::Member) { let quorate::Member { .. } = x;  } };
const _: () = { fn f(a0: &quorate::Member) { let _: std::option::Option<quorate::backup::SiteHealth> = <quorate::Member>::site(a0); } };
const _: () = { fn f(a0: &quorate::Member) { let _: quorate::View = <quorate::Member>::view(a0); } };
const _: () = { fn f(a0: &quorate::Member) { let _: quorate::View = <quorate::Member>::last_view(a0); } };
const _: () = { fn f(a0: &quorate::Member) { let _: std::option::Option<quorate::Unsettled> = <quorate::Member>::unsettled(a0); } };
const _: () = { fn f(a0: &quorate::Member) { let _: std::result::Result<quorate::View, quorate::OpenError> = <quorate::Member>::view_visible(a0); } };
const _: () = { fn f(a0: &quorate::Member, a1: quorate::Lsn, a2: std::time::Duration) { let _: std::result::Result<quorate::View, quorate::FollowError> = <quorate::Member>::view_at_least(a0, a1, a2); } };
const _: () = { fn f(a0: &quorate::Member, a1: std::time::Duration) { let _: std::result::Result<quorate::View, quorate::FollowError> = <quorate::Member>::view_fresh(a0, a1); } };
const _: () = { fn f(a0: &quorate::Member, a1: impl std::convert::Into<quorate::Point>) { let _: std::result::Result<quorate::View, quorate::HistoryError> = <quorate::Member>::view_at(a0, a1); } };
const _: () = { fn f(a0: &quorate::Member) { let _: std::vec::Vec<quorate::Snapshot> = <quorate::Member>::snapshots(a0); } };
const _: () = { fn f(a0: &quorate::Member) { let _: std::result::Result<quorate::Reader, quorate::OpenError> = <quorate::Member>::reader(a0); } };
const _: () = { fn f(a0: &quorate::Member, a1: quorate::Lsn) { let _: quorate::News = <quorate::Member>::news(a0, a1); } };
const _: () = { fn f(a0: &quorate::Member) { let _: std::result::Result<quorate::Volume, quorate::NotHere> = <quorate::Member>::writer(a0); } };
const _: () = { fn f(a0: &quorate::Member, a1: std::time::Duration) { let _: std::result::Result<quorate::Volume, quorate::NotHere> = <quorate::Member>::wait_writer(a0, a1); } };
const _: () = { fn f(a0: &quorate::Member) { let _: std::result::Result<quorate::Volume, quorate::OpenError> = <quorate::Member>::promote(a0); } };
const _: () = { fn f(a0: &quorate::Member, a1: quorate::CommitId, a2: std::time::Duration) { let _: std::result::Result<bool, quorate::ReadError> = <quorate::Member>::outcome(a0, a1, a2); } };
const _: () = { fn f(a0: &quorate::Member) { let _: quorate::MemberHealth = <quorate::Member>::health(a0); } };
const _: () = { fn f(a0: quorate::Member) { let _: std::result::Result<(), quorate::CloseError> = <quorate::Member>::leave(a0); } };
const _: () = { fn f(x: quorate::Member) -> impl std::marker::Send + std::marker::Sync + std::marker::Unpin + std::clone::Clone + std::fmt::Debug { x } };

// quorate::MemberHealth
const _: () = { fn f(x: &quorate::MemberHealth) { let quorate::MemberHealth { via: x0, epoch: x1, seen: x2, bytes_behind: x3, bytes_held: x4, memory_bytes: x5, trouble: x6, stuck: x7, conditions: x8, .. } = x; let _: &quorate::Via = x0; let _: &u64 = x1; let _: &quorate::Lsn = x2; let _: &u64 = x3; let _: &u64 = x4; let _: &u64 = x5; let _: &std::option::Option<std::string::String> = x6; let _: &std::option::Option<quorate::Stuck> = x7; let _: &std::vec::Vec<quorate::Condition> = x8; } };
const _: () = { fn f(x: quorate::MemberHealth) -> impl std::marker::Send + std::marker::Sync + std::marker::Unpin + std::panic::UnwindSafe + std::panic::RefUnwindSafe + std::clone::Clone + std::fmt::Debug { x } };

// quorate::MemberInfo
const _: () = { fn f(x: &quorate::MemberInfo) { let quorate::MemberInfo { pid: x0, tier: x1, address: x2, bytes_behind: x3, seen: x4, stuck: x5, .. } = x; let _: &u32 = x0; let _: &std::option::Option<u8> = x1; let _: &std::string::String = x2; let _: &u64 = x3; let _: &quorate::Lsn = x4; let _: &std::option::Option<quorate::Stuck> = x5; } };
const _: () = { fn f(a0: &quorate::MemberInfo) { let _: bool = <quorate::MemberInfo>::can_take_over(a0); } };
const _: () = { fn f(x: quorate::MemberInfo) -> impl std::marker::Send + std::marker::Sync + std::marker::Unpin + std::panic::UnwindSafe + std::panic::RefUnwindSafe + std::clone::Clone + std::cmp::PartialEq + std::cmp::Eq + std::fmt::Debug { x } };

// quorate::Moment
const _: () = { fn f(x: &quorate::Moment) { let quorate::Moment { lsn: x0, time: x1, clock: x2, .. } = x; let _: &quorate::Lsn = x0; let _: &std::time::SystemTime = x1; let _: &quorate::Clock = x2; } };
const _: () = { fn f(x: quorate::Moment) -> impl std::marker::Send + std::marker::Sync + std::marker::Unpin + std::panic::UnwindSafe + std::panic::RefUnwindSafe + std::clone::Clone + std::marker::Copy + std::cmp::PartialEq + std::cmp::Eq + std::fmt::Debug { x } };

// quorate::Mtr
const _: () = { fn f(x: &quorate::Mtr) { let quorate::Mtr { .. } = x;  } };
const _: () = { fn f(a0: &mut quorate::Mtr) { let _: std::result::Result<quorate::PageId, quorate::WriteError> = <quorate::Mtr>::alloc(a0); } };
const _: () = { fn f(a0: &quorate::Mtr, a1: quorate::PageId) { let _: std::result::Result<quorate::Page, quorate::ReadError> = <quorate::Mtr>::read(a0, a1); } };
const _: () = { fn f(a0: &mut quorate::Mtr, a1: quorate::PageId, a2: impl std::convert::Into<bytes::Bytes>) { let _: &mut quorate::Mtr = <quorate::Mtr>::put(a0, a1, a2); } };
const _: () = { fn f(a0: &mut quorate::Mtr, a1: quorate::PageId, a2: u32, a3: &[u8]) { let _: &mut quorate::Mtr = <quorate::Mtr>::patch(a0, a1, a2, a3); } };
const _: () = { fn f(a0: &mut quorate::Mtr, a1: quorate::PageId, a2: &[(u32, &[u8])]) { let _: &mut quorate::Mtr = <quorate::Mtr>::patch_ranges(a0, a1, a2); } };
const _: () = { fn f(a0: &mut quorate::Mtr, a1: quorate::PageId) { let _: &mut quorate::Mtr = <quorate::Mtr>::free(a0, a1); } };
const _: () = { fn f(a0: &mut quorate::Mtr, a1: &quorate::Page) { let _: &mut quorate::Mtr = <quorate::Mtr>::expect(a0, a1); } };
const _: () = { fn f(a0: quorate::Mtr) { let _: std::result::Result<quorate::PageCommit, quorate::WriteError> = <quorate::Mtr>::commit(a0); } };
const _: () = { fn f(x: quorate::Mtr) -> impl std::marker::Send + std::marker::Sync + std::marker::Unpin + std::fmt::Debug { x } };

// quorate::News
const _: () = { fn f(x: &quorate::News) { let quorate::News { .. } = x;  } };
const _: () = { fn f(a0: &quorate::News) { let _: std::result::Result<quorate::Lsn, quorate::FollowError> = <quorate::News>::wait(a0); } };
const _: () = { fn f(a0: &quorate::News, a1: std::time::Duration) { let _: std::result::Result<quorate::Lsn, quorate::FollowError> = <quorate::News>::wait_for(a0, a1); } };
const _: () = { fn f(x: quorate::News) -> impl std::marker::Send + std::marker::Sync + std::marker::Unpin + std::fmt::Debug { x } };
const _: () = { fn f(x: quorate::News) -> impl std::future::Future<Output = std::result::Result<quorate::Lsn, quorate::FollowError>> { x } };

// quorate::NoWaitStore
const _: () = { fn f(x: &quorate::NoWaitStore) { let quorate::NoWaitStore { .. } = x;  } };
const _: () = { fn f(a0: &quorate::NoWaitStore) { let _: &quorate::Store = <quorate::NoWaitStore>::store(a0); } };
const _: () = { fn f(a0: &quorate::NoWaitStore) { let _: std::result::Result<quorate::ReadTxn, quorate::StoreError> = <quorate::NoWaitStore>::read(a0); } };
const _: () = { fn f<'k, K: quorate::Key, V: quorate::Value, How>(a0: &quorate::NoWaitStore, a1: quorate::Table<'_, K, V>, a2: impl quorate::AsValue<'k, K, How>) { let _: std::result::Result<std::option::Option<quorate::Held<V>>, quorate::StoreError> = <quorate::NoWaitStore>::get::<K, V, How>(a0, a1, a2); } };
const _: () = { fn f<K: quorate::Key, V: quorate::Value, How>(a0: &quorate::NoWaitStore, a1: quorate::Table<'_, K, V>, a2: impl quorate::KeyRange<K, How>) { let _: std::result::Result<quorate::Range<'static, K, V>, quorate::StoreError> = <quorate::NoWaitStore>::range::<K, V, How>(a0, a1, a2); } };
const _: () = { fn f<'k, 'v, K: quorate::Key, V: quorate::Value, KeyHow, ValueHow>(a0: &quorate::NoWaitStore, a1: quorate::Table<'_, K, V>, a2: impl quorate::AsValue<'k, K, KeyHow>, a3: impl quorate::AsValue<'v, V, ValueHow>) { let _: std::result::Result<(), quorate::StoreError> = <quorate::NoWaitStore>::insert::<K, V, KeyHow, ValueHow>(a0, a1, a2, a3); } };
const _: () = { fn f<'k, K: quorate::Key, V: quorate::Value, How>(a0: &quorate::NoWaitStore, a1: quorate::Table<'_, K, V>, a2: impl quorate::AsValue<'k, K, How>) { let _: std::result::Result<(), quorate::StoreError> = <quorate::NoWaitStore>::remove::<K, V, How>(a0, a1, a2); } };
const _: () = { fn f<R>(a0: &quorate::NoWaitStore, a1: impl std::ops::FnMut(&quorate::WriteTxn) -> std::result::Result<R, quorate::StoreError>) { let _: std::result::Result<R, quorate::StoreError> = <quorate::NoWaitStore>::update::<R>(a0, a1); } };
const _: () = { fn f<R, E: std::convert::From<quorate::StoreError>>(a0: &quorate::NoWaitStore, a1: impl std::ops::FnMut(&quorate::WriteTxn) -> std::result::Result<R, E>) { let _: std::result::Result<R, E> = <quorate::NoWaitStore>::try_update::<R, E>(a0, a1); } };
const _: () = { fn f(a0: &quorate::NoWaitStore) { let _: quorate::Commit = <quorate::NoWaitStore>::sync(a0); } };
const _: () = { fn f(x: quorate::NoWaitStore) -> impl std::marker::Send + std::marker::Sync + std::marker::Unpin + std::clone::Clone + std::fmt::Debug { x } };

// quorate::NotHere
const _: () = { fn f(x: &quorate::NotHere) { match x {
    quorate::NotHere::Elsewhere { epoch: x0, address: x1 } => { let _: &u64 = x0; let _: &std::string::String = x1; }
    quorate::NotHere::Vacant { since: x0 } => { let _: &std::time::Duration = x0; }
    quorate::NotHere::NoLease {  } => {  }
    _ => {  }
} } };
const _: () = { fn f(a0: &quorate::NotHere) { let _: quorate::ErrorKind = <quorate::NotHere>::kind(a0); } };
const _: () = { fn f(x: quorate::NotHere) -> impl std::marker::Send + std::marker::Sync + std::marker::Unpin + std::panic::UnwindSafe + std::panic::RefUnwindSafe + std::clone::Clone + std::cmp::PartialEq + std::cmp::Eq + std::fmt::Debug + std::error::Error + std::fmt::Display { x } };
const _: () = { fn f(x: quorate::StoreError) -> impl std::convert::From<quorate::NotHere> { x } };

// quorate::OpenError
const _: () = { fn f(x: &quorate::OpenError) { match x {
    quorate::OpenError::Backup { 0: x0 } => { let _: &quorate::RemoteError = x0; }
    quorate::OpenError::Standby { 0: x0 } => { let _: &std::string::String = x0; }
    quorate::OpenError::Options { 0: x0 } => { let _: &std::string::String = x0; }
    quorate::OpenError::Placement { 0: x0 } => { let _: &std::string::String = x0; }
    quorate::OpenError::Missing { 0: x0 } => { let _: &std::path::PathBuf = x0; }
    quorate::OpenError::NotADirectory { 0: x0 } => { let _: &std::path::PathBuf = x0; }
    quorate::OpenError::NotMounted { path: x0, named_in: x1 } => { let _: &std::path::PathBuf = x0; let _: &std::path::PathBuf = x1; }
    quorate::OpenError::NotEmpty { 0: x0 } => { let _: &std::path::PathBuf = x0; }
    quorate::OpenError::NoVolume { 0: x0 } => { let _: &std::path::PathBuf = x0; }
    quorate::OpenError::UnfinishedClone { 0: x0 } => { let _: &std::path::PathBuf = x0; }
    quorate::OpenError::ForksAtRisk { 0: x0 } => { let _: &std::vec::Vec<std::string::String> = x0; }
    quorate::OpenError::Fork { path: x0, why: x1 } => { let _: &std::path::PathBuf = x0; let _: &std::string::String = x1; }
    quorate::OpenError::FileSystem { path: x0, kind: x1, why: x2 } => { let _: &std::path::PathBuf = x0; let _: &&'static str = x1; let _: &&'static str = x2; }
    quorate::OpenError::Locked { pid: x0, epoch: x1 } => { let _: &u32 = x0; let _: &u64 = x1; }
    quorate::OpenError::LockInherited { pid: x0, epoch: x1 } => { let _: &u32 = x0; let _: &u64 = x1; }
    quorate::OpenError::Outbid { epoch: x0 } => { let _: &u64 = x0; }
    quorate::OpenError::Quorum { what: x0, slots: x1 } => { let _: &std::string::String = x0; let _: &quorate::SlotFaults = x1; }
    quorate::OpenError::Diverged { 0: x0 } => { let _: &quorate::Branches = x0; }
    quorate::OpenError::Lost { lsn: x0, page: x1, known: x2, slots: x3 } => { let _: &quorate::Lsn = x0; let _: &std::option::Option<quorate::PageId> = x1; let _: &quorate::Lsn = x2; let _: &quorate::SlotFaults = x3; }
    quorate::OpenError::UnknownEpoch { slot: x0, epoch: x1, lsn: x2 } => { let _: &quorate::Slot = x0; let _: &u64 = x1; let _: &quorate::Lsn = x2; }
    quorate::OpenError::OutOfAddresses { 0: x0 } => { let _: &quorate::Lsn = x0; }
    quorate::OpenError::Read { 0: x0 } => { let _: &quorate::ReadError = x0; }
    quorate::OpenError::OutOfSpace { 0: x0 } => { let _: &std::path::PathBuf = x0; }
    quorate::OpenError::Io { path: x0, source: x1 } => { let _: &std::path::PathBuf = x0; let _: &std::io::Error = x1; }
    quorate::OpenError::Key { 0: x0 } => { let _: &quorate::KeyError = x0; }
    quorate::OpenError::Undecodable { 0: x0 } => { let _: &quorate::Undecodable = x0; }
    quorate::OpenError::BackupExists { bucket: x0, volume: x1, .. } => { let _: &std::string::String = x0; let _: &uuid::Uuid = x1; }
    quorate::OpenError::Failed { step: x0, kind: x1, source: x2, .. } => { let _: &std::string::String = x0; let _: &quorate::ErrorKind = x1; let _: &std::option::Option<std::boxed::Box<dyn std::error::Error + std::marker::Send + std::marker::Sync>> = x2; }
    _ => {  }
} } };
const _: () = { fn f(a0: &quorate::OpenError) { let _: quorate::ErrorKind = <quorate::OpenError>::kind(a0); } };
const _: () = { fn f(x: quorate::OpenError) -> impl std::marker::Send + std::marker::Sync + std::marker::Unpin + std::fmt::Debug + std::error::Error + std::fmt::Display { x } };
const _: () = { fn f(x: quorate::OpenError) -> impl std::convert::From<quorate::RemoteError> { x } };
const _: () = { fn f(x: quorate::OpenError) -> impl std::convert::From<quorate::ReadError> { x } };
const _: () = { fn f(x: quorate::OpenError) -> impl std::convert::From<quorate::KeyError> { x } };
const _: () = { fn f(x: quorate::StoreError) -> impl std::convert::From<quorate::OpenError> { x } };
const _: () = { fn f(x: quorate::backup::BackupError) -> impl std::convert::From<quorate::OpenError> { x } };
const _: () = { fn f(x: quorate::HistoryError) -> impl std::convert::From<quorate::OpenError> { x } };
const _: () = { fn f(x: quorate::ForkError) -> impl std::convert::From<quorate::OpenError> { x } };
const _: () = { fn f(x: std::io::Error) -> impl std::convert::From<quorate::OpenError> { x } };
const _: () = { fn f(x: quorate::FollowError) -> impl std::convert::From<quorate::OpenError> { x } };

// quorate::Options
const _: () = { fn f(x: &quorate::Options) { let quorate::Options { .. } = x;  } };
const _: () = { fn f(a0: quorate::Options, a1: u64) { let _: quorate::Options = <quorate::Options>::branch(a0, a1); } };
const _: () = { fn f(a0: quorate::Options, a1: u32) { let _: quorate::Options = <quorate::Options>::page_size(a0, a1); } };
const _: () = { fn f(a0: quorate::Options, a1: bool) { let _: quorate::Options = <quorate::Options>::small_blocks(a0, a1); } };
const _: () = { fn f(a0: quorate::Options, a1: u64) { let _: quorate::Options = <quorate::Options>::pg_size(a0, a1); } };
const _: () = { fn f(a0: quorate::Options, a1: u64) { let _: quorate::Options = <quorate::Options>::max_bytes(a0, a1); } };
const _: () = { fn f(a0: quorate::Options, a1: bool) { let _: quorate::Options = <quorate::Options>::eager_reclaim(a0, a1); } };
const _: () = { fn f(a0: quorate::Options, a1: quorate::Cold) { let _: quorate::Options = <quorate::Options>::cold(a0, a1); } };
const _: () = { fn f(a0: quorate::Options, a1: u64) { let _: quorate::Options = <quorate::Options>::cache_bytes(a0, a1); } };
const _: () = { fn f(a0: quorate::Options, a1: u64) { let _: quorate::Options = <quorate::Options>::write_buffer_bytes(a0, a1); } };
const _: () = { fn f(a0: quorate::Options, a1: std::time::Duration) { let _: quorate::Options = <quorate::Options>::stall_max(a0, a1); } };
const _: () = { fn f(a0: quorate::Options, a1: std::time::Duration) { let _: quorate::Options = <quorate::Options>::whole_max(a0, a1); } };
const _: () = { fn f(a0: quorate::Options, a1: std::time::Duration) { let _: quorate::Options = <quorate::Options>::idle_after(a0, a1); } };
const _: () = { fn f(a0: quorate::Options, a1: u64) { let _: quorate::Options = <quorate::Options>::checkpoint_bytes(a0, a1); } };
const _: () = { fn f(a0: quorate::Options, a1: std::time::Duration, a2: u64) { let _: quorate::Options = <quorate::Options>::view_max(a0, a1, a2); } };
const _: () = { fn f(a0: quorate::Options, a1: std::time::Duration, a2: u64) { let _: quorate::Options = <quorate::Options>::window(a0, a1, a2); } };
const _: () = { fn f(a0: quorate::Options, a1: u64) { let _: quorate::Options = <quorate::Options>::overlay_bytes(a0, a1); } };
const _: () = { fn f(a0: quorate::Options, a1: bool) { let _: quorate::Options = <quorate::Options>::allow_volatile(a0, a1); } };
const _: () = { fn f(a0: quorate::Options, a1: bool) { let _: quorate::Options = <quorate::Options>::allow_remote(a0, a1); } };
const _: () = { fn f(a0: quorate::Options, a1: bool) { let _: quorate::Options = <quorate::Options>::rescue(a0, a1); } };
const _: () = { fn f(a0: quorate::Options, a1: bool) { let _: quorate::Options = <quorate::Options>::zero_ahead(a0, a1); } };
const _: () = { fn f(a0: quorate::Options, a1: impl std::convert::Into<std::option::Option<quorate::Keys>>) { let _: quorate::Options = <quorate::Options>::keys(a0, a1); } };
const _: () = { fn f(a0: quorate::Options, a1: bool) { let _: quorate::Options = <quorate::Options>::caretaker(a0, a1); } };
const _: () = { fn f(a0: quorate::Options, a1: u8) { let _: quorate::Options = <quorate::Options>::heir(a0, a1); } };
const _: () = { fn f(a0: quorate::Options, a1: impl std::convert::Into<std::string::String>) { let _: quorate::Options = <quorate::Options>::address(a0, a1); } };
const _: () = { fn f(a0: quorate::Options, a1: std::time::Duration) { let _: quorate::Options = <quorate::Options>::silent_after(a0, a1); } };
const _: () = { fn f(a0: quorate::Options, a1: u32) { let _: quorate::Options = <quorate::Options>::file_mode(a0, a1); } };
const _: () = { fn f(a0: quorate::Options, a1: bool) { let _: quorate::Options = <quorate::Options>::pack(a0, a1); } };
const _: () = { fn f(a0: quorate::Options, a1: bool) { let _: quorate::Options = <quorate::Options>::stagger(a0, a1); } };
const _: () = { fn f(a0: quorate::Options, a1: bool) { let _: quorate::Options = <quorate::Options>::io_uring(a0, a1); } };
const _: () = { fn f(a0: quorate::Options, a1: u32) { let _: quorate::Options = <quorate::Options>::repair_share(a0, a1); } };
const _: () = { fn f(a0: quorate::Options, a1: std::time::Duration) { let _: quorate::Options = <quorate::Options>::scrub_period(a0, a1); } };
const _: () = { fn f(a0: quorate::Options, a1: bool) { let _: quorate::Options = <quorate::Options>::door(a0, a1); } };
const _: () = { fn f(a0: quorate::Options, a1: impl std::ops::Fn(&quorate::Event) + std::marker::Send + std::marker::Sync + 'static) { let _: quorate::Options = <quorate::Options>::on_event(a0, a1); } };
const _: () = { fn f(a0: quorate::Options, a1: impl std::convert::Into<std::option::Option<quorate::backup::Backup>>) { let _: quorate::Options = <quorate::Options>::backup(a0, a1); } };
const _: () = { fn f(a0: quorate::Options, a1: quorate::backup::Bucket) { let _: quorate::Options = <quorate::Options>::upstream(a0, a1); } };
const _: () = { fn f(a0: quorate::Options, a1: std::time::Duration, a2: std::time::Duration) { let _: quorate::Options = <quorate::Options>::poll(a0, a1, a2); } };
const _: () = { fn f(a0: quorate::Options, a1: quorate::backup::Audit) { let _: quorate::Options = <quorate::Options>::audit(a0, a1); } };
const _: () = { fn f(x: quorate::Options) -> impl std::marker::Send + std::marker::Sync + std::marker::Unpin + std::clone::Clone + std::fmt::Debug + std::default::Default { x } };

// quorate::Page
const _: () = { fn f(x: &quorate::Page) { let quorate::Page { .. } = x;  } };
const _: () = { fn f(a0: &quorate::Page) { let _: quorate::PageId = <quorate::Page>::id(a0); } };
const _: () = { fn f(a0: &quorate::Page) { let _: quorate::Lsn = <quorate::Page>::lsn(a0); } };
const _: () = { fn f(a0: &quorate::Page) { let _: bytes::Bytes = <quorate::Page>::bytes(a0); } };
const _: () = { fn f(x: quorate::Page) -> impl std::marker::Send + std::marker::Sync + std::marker::Unpin + std::panic::UnwindSafe + std::panic::RefUnwindSafe + std::clone::Clone + std::cmp::PartialEq + std::cmp::Eq + std::fmt::Debug { x } };
const _: () = { fn f(x: quorate::Page) -> impl std::ops::Deref<Target = [u8]> { x } };

// quorate::PageId
const _: () = { fn f(x: &quorate::PageId) { let quorate::PageId { 0: x0 } = x; let _: &u64 = x0; } };
const _: () = { const C: quorate::PageId = <quorate::PageId>::ROOT; };
const _: () = { const C: u64 = <quorate::PageId>::LIMIT; };
const _: () = { fn f(x: quorate::PageId) -> impl std::marker::Send + std::marker::Sync + std::marker::Unpin + std::panic::UnwindSafe + std::panic::RefUnwindSafe + std::clone::Clone + std::marker::Copy + std::cmp::PartialEq + std::cmp::Eq + std::cmp::PartialOrd + std::cmp::Ord + std::hash::Hash + std::fmt::Debug + std::default::Default + std::fmt::Display { x } };

// quorate::PastCheckpoint
const _: () = { fn f(x: &quorate::PastCheckpoint) { let quorate::PastCheckpoint { lsn: x0, from: x1, time: x2, rewound: x3, .. } = x; let _: &quorate::Lsn = x0; let _: &quorate::Lsn = x1; let _: &std::time::SystemTime = x2; let _: &std::option::Option<quorate::Lsn> = x3; } };
const _: () = { fn f(x: quorate::PastCheckpoint) -> impl std::marker::Send + std::marker::Sync + std::marker::Unpin + std::panic::UnwindSafe + std::panic::RefUnwindSafe + std::clone::Clone + std::marker::Copy + std::cmp::PartialEq + std::cmp::Eq + std::fmt::Debug { x } };

// quorate::Placement
const _: () = { fn f(x: &quorate::Placement) { let quorate::Placement { .. } = x;  } };
const _: () = { fn f<P: std::convert::Into<std::path::PathBuf>>(a0: impl std::iter::IntoIterator<Item = P>) { let _: quorate::Placement = <quorate::Placement>::new::<P>(a0); } };
const _: () = { fn f(a0: &quorate::Placement) { let _: &[std::path::PathBuf] = <quorate::Placement>::paths(a0); } };
const _: () = { fn f(a0: &quorate::Placement, a1: &str) { let _: std::result::Result<quorate::Placement, quorate::ForkError> = <quorate::Placement>::fork(a0, a1); } };
const _: () = { fn f(a0: &quorate::Placement) { let _: bool = <quorate::Placement>::is_single(a0); } };
const _: () = { fn f(x: quorate::Placement) -> impl std::marker::Send + std::marker::Sync + std::marker::Unpin + std::panic::UnwindSafe + std::panic::RefUnwindSafe + std::clone::Clone + std::fmt::Debug + std::cmp::PartialEq + std::cmp::Eq { x } };
const _: () = { fn f(x: quorate::Placement) -> impl std::convert::From<&'static str> { x } };
const _: () = { fn f(x: quorate::Placement) -> impl std::convert::From<std::string::String> { x } };
const _: () = { fn f(x: quorate::Placement) -> impl std::convert::From<&'static std::path::Path> { x } };
const _: () = { fn f(x: quorate::Placement) -> impl std::convert::From<std::path::PathBuf> { x } };
const _: () = { fn f(x: quorate::Placement) -> impl std::convert::From<&'static std::path::PathBuf> { x } };
const _: () = { fn f<P: std::convert::Into<std::path::PathBuf>>(x: quorate::Placement) -> impl std::convert::From<[P; 3]> { x } };

// quorate::Point
const _: () = { fn f(x: &quorate::Point) { match x {
    quorate::Point::Lsn { 0: x0 } => { let _: &quorate::Lsn = x0; }
    quorate::Point::Time { 0: x0 } => { let _: &std::time::SystemTime = x0; }
    quorate::Point::Snapshot { 0: x0 } => { let _: &std::string::String = x0; }
    quorate::Point::View { 0: x0 } => { let _: &quorate::View = x0; }
    _ => {  }
} } };
const _: () = { fn f(x: quorate::Point) -> impl std::marker::Send + std::marker::Sync + std::marker::Unpin + std::clone::Clone + std::fmt::Debug { x } };
const _: () = { fn f(x: quorate::Point) -> impl std::convert::From<&'static quorate::ReadTxn> { x } };
const _: () = { fn f(x: quorate::Point) -> impl std::convert::From<quorate::Lsn> { x } };
const _: () = { fn f(x: quorate::Point) -> impl std::convert::From<std::time::SystemTime> { x } };
const _: () = { fn f(x: quorate::Point) -> impl std::convert::From<&'static str> { x } };
const _: () = { fn f(x: quorate::Point) -> impl std::convert::From<&'static quorate::View> { x } };

// quorate::Postcard
const _: () = { fn f<T>(x: &quorate::Postcard<T>) { let quorate::Postcard { .. } = x;  } };
const _: () = { fn f<T>(x: quorate::Postcard<T>) -> impl std::marker::Send + std::marker::Sync + std::marker::Unpin + std::panic::UnwindSafe + std::panic::RefUnwindSafe { x } };
const _: () = { fn f<T: serde::ser::Serialize + serde::de::DeserializeOwned + 'static>(x: quorate::Postcard<T>) -> impl quorate::Value { x } };

// quorate::Range
const _: () = { fn f<'t, K, V>(x: &quorate::Range<'t, K, V>) { let quorate::Range { .. } = x;  } };
const _: () = { fn f<'t, K: quorate::Key, V: quorate::Value>(a0: quorate::Range<'t, K, V>) { let _: quorate::Range<'static, K, V> = <quorate::Range<'t, K, V>>::into_owned(a0); } };
const _: () = { fn f<'t, K: quorate::Key, V: quorate::Value>(a0: quorate::Range<'t, K, V>) { let _: quorate::RangeKeys<'t, K, V> = <quorate::Range<'t, K, V>>::keys(a0); } };
const _: () = { fn f<'t, 'k, K: quorate::Key, V: quorate::Value, How>(a0: &mut quorate::Range<'t, K, V>, a1: impl quorate::AsValue<'k, K, How>) { let _: std::result::Result<(), quorate::StoreError> = <quorate::Range<'t, K, V>>::seek::<How>(a0, a1); } };
const _: () = { fn f<'t, K: quorate::Key, V: quorate::Value>(a0: quorate::Range<'t, K, V>, a1: impl std::ops::FnMut(<K as quorate::Value>::SelfType<'_>, <V as quorate::Value>::SelfType<'_>) -> bool) { let _: std::result::Result<(), quorate::StoreError> = <quorate::Range<'t, K, V>>::visit(a0, a1); } };
const _: () = { fn f<'t, K, V>(x: quorate::Range<'t, K, V>) -> impl std::marker::Send + std::marker::Sync + std::marker::Unpin { x } };
const _: () = { fn f<K: quorate::Key, V: quorate::Value>(x: quorate::Range<'_, K, V>) -> impl std::iter::DoubleEndedIterator + std::iter::FusedIterator { x } };
const _: () = { fn f<K: quorate::Key, V: quorate::Value>(x: quorate::Range<'_, K, V>) -> impl std::iter::Iterator<Item = std::result::Result<(quorate::Held<K>, quorate::Held<V>), quorate::StoreError>> { x } };

// quorate::RangeKeys
const _: () = { fn f<'t, K, V>(x: &quorate::RangeKeys<'t, K, V>) { let quorate::RangeKeys { .. } = x;  } };
const _: () = { fn f<'t, K, V>(x: quorate::RangeKeys<'t, K, V>) -> impl std::marker::Send + std::marker::Sync + std::marker::Unpin { x } };
const _: () = { fn f<K: quorate::Key, V: quorate::Value>(x: quorate::RangeKeys<'_, K, V>) -> impl std::iter::DoubleEndedIterator + std::iter::FusedIterator { x } };
const _: () = { fn f<K: quorate::Key, V: quorate::Value>(x: quorate::RangeKeys<'_, K, V>) -> impl std::iter::Iterator<Item = std::result::Result<quorate::Held<K>, quorate::StoreError>> { x } };

// quorate::ReadError
const _: () = { fn f(x: &quorate::ReadError) { match x {
    quorate::ReadError::Backup { 0: x0 } => { let _: &quorate::RemoteError = x0; }
    quorate::ReadError::NoSuchPage { 0: x0 } => { let _: &quorate::PageId = x0; }
    quorate::ReadError::Lost { page: x0, lsn: x1, slots: x2 } => { let _: &quorate::PageId = x0; let _: &quorate::Lsn = x1; let _: &quorate::SlotFaults = x2; }
    quorate::ReadError::Corrupt { page: x0, lsn: x1, what: x2 } => { let _: &quorate::PageId = x0; let _: &quorate::Lsn = x1; let _: &&'static str = x2; }
    quorate::ReadError::ReadPointGone { 0: x0 } => { let _: &quorate::Lsn = x0; }
    quorate::ReadError::ParentGone {  } => {  }
    quorate::ReadError::Stuck { 0: x0 } => { let _: &std::boxed::Box<quorate::Stuck> = x0; }
    quorate::ReadError::OtherVolume {  } => {  }
    quorate::ReadError::NotKnownYet { 0: x0 } => { let _: &quorate::Lsn = x0; }
    quorate::ReadError::Forgotten { 0: x0 } => { let _: &u64 = x0; }
    quorate::ReadError::Mtr { 0: x0 } => { let _: &std::boxed::Box<quorate::WriteError> = x0; }
    quorate::ReadError::Forked {  } => {  }
    quorate::ReadError::Closed {  } => {  }
    quorate::ReadError::Key { 0: x0 } => { let _: &quorate::KeyError = x0; }
    _ => {  }
} } };
const _: () = { fn f(a0: &quorate::ReadError) { let _: quorate::ErrorKind = <quorate::ReadError>::kind(a0); } };
const _: () = { fn f(x: quorate::ReadError) -> impl std::marker::Send + std::marker::Sync + std::marker::Unpin + std::fmt::Debug + std::error::Error + std::fmt::Display { x } };
const _: () = { fn f(x: quorate::ReadError) -> impl std::convert::From<quorate::KeyError> { x } };
const _: () = { fn f(x: quorate::StoreError) -> impl std::convert::From<quorate::ReadError> { x } };
const _: () = { fn f(x: quorate::backup::BackupError) -> impl std::convert::From<quorate::ReadError> { x } };
const _: () = { fn f(x: quorate::HistoryError) -> impl std::convert::From<quorate::ReadError> { x } };
const _: () = { fn f(x: std::io::Error) -> impl std::convert::From<quorate::ReadError> { x } };
const _: () = { fn f(x: quorate::FollowError) -> impl std::convert::From<quorate::ReadError> { x } };
const _: () = { fn f(x: quorate::OpenError) -> impl std::convert::From<quorate::ReadError> { x } };
const _: () = { fn f(x: quorate::WriteError) -> impl std::convert::From<quorate::ReadError> { x } };

// quorate::ReadFile
const _: () = { fn f(x: &quorate::ReadFile) { let quorate::ReadFile { .. } = x;  } };
const _: () = { fn f(a0: &quorate::ReadFile) { let _: u64 = <quorate::ReadFile>::len(a0); } };
const _: () = { fn f(a0: &quorate::ReadFile) { let _: bool = <quorate::ReadFile>::is_empty(a0); } };
const _: () = { fn f(a0: &quorate::ReadFile, a1: u64, a2: &mut [u8]) { let _: std::result::Result<usize, quorate::StoreError> = <quorate::ReadFile>::read_at(a0, a1, a2); } };
const _: () = { fn f(x: quorate::ReadFile) -> impl std::marker::Send + std::marker::Sync + std::marker::Unpin + std::io::Read + std::io::Seek { x } };

// quorate::ReadTable
const _: () = { fn f<K, V>(x: &quorate::ReadTable<K, V>) { let quorate::ReadTable { .. } = x;  } };
const _: () = { fn f<'k, K: quorate::Key, V: quorate::Value, How>(a0: &quorate::ReadTable<K, V>, a1: impl quorate::AsValue<'k, K, How>) { let _: std::result::Result<std::option::Option<quorate::Held<V>>, quorate::StoreError> = <quorate::ReadTable<K, V>>::get::<How>(a0, a1); } };
const _: () = { fn f<'k, K: quorate::Key, V: quorate::Value, How>(a0: &quorate::ReadTable<K, V>, a1: impl quorate::AsValue<'k, K, How>) { let _: std::result::Result<bool, quorate::StoreError> = <quorate::ReadTable<K, V>>::contains::<How>(a0, a1); } };
const _: () = { fn f<K: quorate::Key, V: quorate::Value>(a0: &quorate::ReadTable<K, V>) { let _: quorate::Range<'static, K, V> = <quorate::ReadTable<K, V>>::iter(a0); } };
const _: () = { fn f<K: quorate::Key, V: quorate::Value>(a0: &quorate::ReadTable<K, V>) { let _: quorate::RangeKeys<'static, K, V> = <quorate::ReadTable<K, V>>::keys(a0); } };
const _: () = { fn f<K: quorate::Key, V: quorate::Value>(a0: &quorate::ReadTable<K, V>) { let _: std::result::Result<std::option::Option<quorate::HeldEntry<K, V>>, quorate::StoreError> = <quorate::ReadTable<K, V>>::first(a0); } };
const _: () = { fn f<K: quorate::Key, V: quorate::Value>(a0: &quorate::ReadTable<K, V>) { let _: std::result::Result<std::option::Option<quorate::HeldEntry<K, V>>, quorate::StoreError> = <quorate::ReadTable<K, V>>::last(a0); } };
const _: () = { fn f<K: quorate::Key, V: quorate::Value>(a0: &quorate::ReadTable<K, V>) { let _: std::result::Result<u64, quorate::StoreError> = <quorate::ReadTable<K, V>>::len(a0); } };
const _: () = { fn f<K: quorate::Key, V: quorate::Value>(a0: &quorate::ReadTable<K, V>) { let _: std::result::Result<bool, quorate::StoreError> = <quorate::ReadTable<K, V>>::is_empty(a0); } };
const _: () = { fn f<K: quorate::Key, V: quorate::Value>(a0: &quorate::ReadTable<K, V>, a1: std::time::Duration) { let _: std::result::Result<quorate::TableStats, quorate::StoreError> = <quorate::ReadTable<K, V>>::stats(a0, a1); } };
const _: () = { fn f<'k, K: quorate::Key, V: quorate::StreamValue, How>(a0: &quorate::ReadTable<K, V>, a1: impl quorate::AsValue<'k, K, How>) { let _: std::result::Result<std::option::Option<quorate::ReadFile>, quorate::StoreError> = <quorate::ReadTable<K, V>>::reader::<How>(a0, a1); } };
const _: () = { fn f<K, V>(x: quorate::ReadTable<K, V>) -> impl std::marker::Send + std::marker::Sync + std::marker::Unpin { x } };
const _: () = { fn f<K: quorate::Key, V: quorate::Value>(x: quorate::ReadTable<K, V>) -> impl std::iter::IntoIterator<Item = std::result::Result<(quorate::Held<K>, quorate::Held<V>), quorate::StoreError>, IntoIter = quorate::Range<'static, K, V>> { x } };
const _: () = { fn f<'t, K: quorate::Key, V: quorate::Value>(x: &'t quorate::ReadTable<K, V>) -> impl std::iter::IntoIterator<Item = std::result::Result<(quorate::Held<K>, quorate::Held<V>), quorate::StoreError>, IntoIter = quorate::Range<'t, K, V>> { x } };

// quorate::ReadTxn
const _: () = { fn f(x: &quorate::ReadTxn) { let quorate::ReadTxn { .. } = x;  } };
const _: () = { fn f(a0: &quorate::ReadTxn) { let _: std::result::Result<std::vec::Vec<quorate::FileInfo>, quorate::StoreError> = <quorate::ReadTxn>::files(a0); } };
const _: () = { fn f(a0: &quorate::ReadTxn, a1: &str) { let _: std::result::Result<std::vec::Vec<std::string::String>, quorate::StoreError> = <quorate::ReadTxn>::file_names(a0, a1); } };
const _: () = { fn f(a0: &quorate::ReadTxn, a1: std::time::Duration) { let _: std::result::Result<quorate::TableStats, quorate::StoreError> = <quorate::ReadTxn>::file_stats(a0, a1); } };
const _: () = { fn f(a0: &quorate::ReadTxn, a1: impl std::ops::FnMut(quorate::StoreError)) { let _: std::result::Result<std::vec::Vec<quorate::FileInfo>, quorate::StoreError> = <quorate::ReadTxn>::files_left(a0, a1); } };
const _: () = { fn f(a0: &quorate::ReadTxn, a1: &str) { let _: std::result::Result<quorate::ReadFile, quorate::StoreError> = <quorate::ReadTxn>::file(a0, a1); } };
const _: () = { fn f(a0: quorate::View) { let _: std::result::Result<quorate::ReadTxn, quorate::StoreError> = <quorate::ReadTxn>::of(a0); } };
const _: () = { fn f(a0: &quorate::ReadTxn) { let _: quorate::Lsn = <quorate::ReadTxn>::lsn(a0); } };
const _: () = { fn f(a0: &quorate::ReadTxn) { let _: std::result::Result<quorate::Debt, quorate::StoreError> = <quorate::ReadTxn>::debt(a0); } };
const _: () = { fn f(a0: &quorate::ReadTxn) { let _: std::result::Result<std::vec::Vec<quorate::TableInfo>, quorate::StoreError> = <quorate::ReadTxn>::tables(a0); } };
const _: () = { fn f(a0: &quorate::ReadTxn, a1: impl std::ops::FnMut(quorate::StoreError)) { let _: std::result::Result<quorate::ReadTxn, quorate::StoreError> = <quorate::ReadTxn>::tables_left(a0, a1); } };
const _: () = { fn f<K: quorate::Key, V: quorate::Value>(a0: &quorate::ReadTxn, a1: quorate::Table<'_, K, V>) { let _: std::result::Result<quorate::ReadTable<K, V>, quorate::StoreError> = <quorate::ReadTxn>::table::<K, V>(a0, a1); } };
const _: () = { fn f<K: quorate::Key, V: quorate::Value>(a0: &quorate::ReadTxn, a1: quorate::Table<'_, K, V>) { let _: std::result::Result<quorate::ReadTable<K, V>, quorate::StoreError> = <quorate::ReadTxn>::table_or_empty::<K, V>(a0, a1); } };
const _: () = { fn f<K: quorate::Key, V: quorate::Value>(a0: &quorate::ReadTxn, a1: quorate::Table<'_, K, V>, a2: &quorate::ReadTxn) { let _: std::result::Result<quorate::Changes<K, V>, quorate::StoreError> = <quorate::ReadTxn>::changes::<K, V>(a0, a1, a2); } };
const _: () = { fn f(a0: &quorate::ReadTxn) { let _: std::result::Result<(), quorate::StoreError> = <quorate::ReadTxn>::verify(a0); } };
const _: () = { fn f(x: quorate::ReadTxn) -> impl std::marker::Send + std::marker::Sync + std::marker::Unpin + std::fmt::Debug { x } };
const _: () = { fn f(x: quorate::Point) -> impl std::convert::From<&'static quorate::ReadTxn> { x } };

// quorate::Reader
const _: () = { fn f(x: &quorate::Reader) { let quorate::Reader { .. } = x;  } };
const _: () = { fn f(a0: &quorate::Reader) { let _: quorate::SpaceUsage = <quorate::Reader>::usage(a0); } };
const _: () = { fn f(a0: &quorate::Reader, a1: &str, a2: std::option::Option<quorate::Point>, a3: &quorate::Options) { let _: std::result::Result<quorate::Fork, quorate::ForkError> = <quorate::Reader>::reset_fork(a0, a1, a2, a3); } };
const _: () = { fn f(a0: &quorate::Reader, a1: std::option::Option<quorate::Point>, a2: &quorate::Options) { let _: std::result::Result<quorate::Volume, quorate::ForkError> = <quorate::Reader>::scratch_fork(a0, a1, a2); } };
const _: () = { fn f(a0: &quorate::Reader, a1: &str, a2: std::option::Option<quorate::Point>, a3: &quorate::Options) { let _: std::result::Result<quorate::Fork, quorate::ForkError> = <quorate::Reader>::create_fork(a0, a1, a2, a3); } };
const _: () = { fn f(a0: &quorate::Reader, a1: &str, a2: std::option::Option<quorate::Point>, a3: &quorate::Options) { let _: std::result::Result<quorate::Fork, quorate::ForkError> = <quorate::Reader>::create_fork_without_backup(a0, a1, a2, a3); } };
const _: () = { fn f(a0: &quorate::Reader, a1: &str, a2: &quorate::Options) { let _: std::result::Result<(), quorate::ForkError> = <quorate::Reader>::remove_fork(a0, a1, a2); } };
const _: () = { fn f(a0: &quorate::Reader) { let _: std::vec::Vec<quorate::Fork> = <quorate::Reader>::forks(a0); } };
const _: () = { fn f(a0: &quorate::Reader) { let _: bool = <quorate::Reader>::is_fork(a0); } };
const _: () = { fn f(a0: &quorate::Reader) { let _: std::vec::Vec<quorate::Snapshot> = <quorate::Reader>::snapshots(a0); } };
const _: () = { fn f(a0: &quorate::Reader) { let _: std::vec::Vec<quorate::PastCheckpoint> = <quorate::Reader>::history(a0); } };
const _: () = { fn f(a0: &quorate::Reader, a1: impl std::convert::Into<quorate::Point>) { let _: std::result::Result<quorate::Moment, quorate::HistoryError> = <quorate::Reader>::find(a0, a1); } };
const _: () = { fn f(a0: &quorate::Reader, a1: impl std::convert::Into<quorate::Point>) { let _: std::result::Result<quorate::View, quorate::HistoryError> = <quorate::Reader>::view_at(a0, a1); } };
const _: () = { fn f(a0: &quorate::Reader) { let _: quorate::View = <quorate::Reader>::view(a0); } };
const _: () = { fn f(a0: &quorate::Reader) { let _: quorate::View = <quorate::Reader>::view_visible(a0); } };
const _: () = { fn f(a0: &quorate::Reader) { let _: std::option::Option<quorate::Unsettled> = <quorate::Reader>::unsettled(a0); } };
const _: () = { fn f(a0: &mut quorate::Reader) { let _: () = <quorate::Reader>::show_visible(a0); } };
const _: () = { fn f(a0: &quorate::Reader) { let _: std::vec::Vec<(u64, quorate::Lsn)> = <quorate::Reader>::epochs(a0); } };
const _: () = { fn f(a0: &quorate::Reader) { let _: quorate::Lsn = <quorate::Reader>::settled(a0); } };
const _: () = { fn f(a0: &quorate::Reader) { let _: quorate::Lsn = <quorate::Reader>::visible(a0); } };
const _: () = { fn f(a0: &quorate::Reader, a1: quorate::CommitId) { let _: std::option::Option<bool> = <quorate::Reader>::outcome(a0, a1); } };
const _: () = { fn f(a0: &quorate::Reader) { let _: quorate::Verification = <quorate::Reader>::verify(a0); } };
const _: () = { fn f(a0: &quorate::Reader, a1: quorate::Lsn, a2: impl std::ops::FnMut(std::result::Result<quorate::LogRecord, quorate::ReadError>) -> std::ops::ControlFlow<()>) { let _: () = <quorate::Reader>::log(a0, a1, a2); } };
const _: () = { fn f(a0: &quorate::Reader, a1: quorate::Slot, a2: impl std::convert::AsRef<std::path::Path>) { let _: std::result::Result<std::option::Option<std::path::PathBuf>, quorate::ReplaceError> = <quorate::Reader>::replace(a0, a1, a2); } };
const _: () = { fn f(a0: &quorate::Reader, a1: usize, a2: impl std::convert::AsRef<std::path::Path>) { let _: std::result::Result<std::option::Option<std::path::PathBuf>, quorate::ReplaceError> = <quorate::Reader>::replace_az(a0, a1, a2); } };
const _: () = { fn f(a0: &quorate::Reader) { let _: quorate::Health = <quorate::Reader>::health(a0); } };
const _: () = { fn f(a0: &quorate::Reader) { let _: quorate::Health = <quorate::Reader>::own_health(a0); } };
const _: () = { fn f(a0: &quorate::Reader) { let _: std::option::Option<quorate::RunningWriter> = <quorate::Reader>::running_writer(a0); } };
const _: () = { fn f(x: quorate::Reader) -> impl std::marker::Send + std::marker::Sync + std::marker::Unpin + std::fmt::Debug { x } };

// quorate::Relation
const _: () = { fn f(x: &quorate::Relation) { match x {
    quorate::Relation::Itself {  } => {  }
    quorate::Relation::Parent { 0: x0 } => { let _: &usize = x0; }
    quorate::Relation::Fork { 0: x0 } => { let _: &std::string::String = x0; }
    _ => {  }
} } };
const _: () = { fn f(x: quorate::Relation) -> impl std::marker::Send + std::marker::Sync + std::marker::Unpin + std::panic::UnwindSafe + std::panic::RefUnwindSafe + std::clone::Clone + std::cmp::PartialEq + std::cmp::Eq + std::fmt::Debug + std::fmt::Display { x } };

// quorate::Relative
const _: () = { fn f(x: &quorate::Relative) { let quorate::Relative { relation: x0, placement: x1, unfinished: x2, forks_unknown: x3, .. } = x; let _: &quorate::Relation = x0; let _: &quorate::Placement = x1; let _: &std::vec::Vec<std::string::String> = x2; let _: &std::option::Option<quorate::OpenError> = x3; } };
const _: () = { fn f(x: quorate::Relative) -> impl std::marker::Send + std::marker::Sync + std::marker::Unpin + std::fmt::Debug { x } };

// quorate::RemoteError
const _: () = { fn f(x: &quorate::RemoteError) { match x {
    quorate::RemoteError::Url { 0: x0 } => { let _: &std::string::String = x0; }
    quorate::RemoteError::Unavailable { bucket: x0, call: x1, why: x2 } => { let _: &std::string::String = x0; let _: &std::string::String = x1; let _: &std::string::String = x2; }
    quorate::RemoteError::NoBackup { bucket: x0 } => { let _: &std::string::String = x0; }
    quorate::RemoteError::Vanished { bucket: x0, shipped: x1 } => { let _: &std::string::String = x0; let _: &quorate::Lsn = x1; }
    quorate::RemoteError::Moved { bucket: x0 } => { let _: &std::string::String = x0; }
    quorate::RemoteError::Seeding { bucket: x0 } => { let _: &std::string::String = x0; }
    quorate::RemoteError::Lost { bucket: x0, object: x1 } => { let _: &std::string::String = x0; let _: &std::string::String = x1; }
    quorate::RemoteError::Damaged { bucket: x0, object: x1, why: x2 } => { let _: &std::string::String = x0; let _: &std::string::String = x1; let _: &std::string::String = x2; }
    quorate::RemoteError::NewerFormat { bucket: x0, version: x1 } => { let _: &std::string::String = x0; let _: &u32 = x1; }
    quorate::RemoteError::Unfit { bucket: x0, why: x1 } => { let _: &std::string::String = x0; let _: &&'static str = x1; }
    quorate::RemoteError::OtherVolume { bucket: x0, volume: x1 } => { let _: &std::string::String = x0; let _: &uuid::Uuid = x1; }
    quorate::RemoteError::Behind { bucket: x0, shipped: x1, own: x2 } => { let _: &std::string::String = x0; let _: &quorate::Lsn = x1; let _: &quorate::Lsn = x2; }
    quorate::RemoteError::Diverged { bucket: x0, shipped: x1 } => { let _: &std::string::String = x0; let _: &quorate::Lsn = x1; }
    quorate::RemoteError::Ahead { bucket: x0, common: x1 } => { let _: &std::string::String = x0; let _: &quorate::Lsn = x1; }
    quorate::RemoteError::Outbid { bucket: x0, term: x1, by: x2 } => { let _: &std::string::String = x0; let _: &u64 = x1; let _: &std::string::String = x2; }
    quorate::RemoteError::OtherPromoted { bucket: x0, by: x1 } => { let _: &std::string::String = x0; let _: &std::string::String = x1; }
    quorate::RemoteError::Fenced { bucket: x0, shipped: x1 } => { let _: &std::string::String = x0; let _: &quorate::Lsn = x1; }
    quorate::RemoteError::Switching { bucket: x0 } => { let _: &std::string::String = x0; }
    quorate::RemoteError::Plain { bucket: x0 } => { let _: &std::string::String = x0; }
    quorate::RemoteError::Late { bucket: x0, shipped: x1, why: x2 } => { let _: &std::string::String = x0; let _: &quorate::Lsn = x1; let _: &std::string::String = x2; }
    quorate::RemoteError::Undecodable { 0: x0 } => { let _: &quorate::Undecodable = x0; }
    quorate::RemoteError::Synchronous { bucket: x0, why: x1 } => { let _: &std::string::String = x0; let _: &std::string::String = x1; }
    _ => {  }
} } };
const _: () = { fn f(a0: &quorate::RemoteError) { let _: quorate::ErrorKind = <quorate::RemoteError>::kind(a0); } };
const _: () = { fn f(x: quorate::RemoteError) -> impl std::marker::Send + std::marker::Sync + std::marker::Unpin + std::panic::UnwindSafe + std::panic::RefUnwindSafe + std::clone::Clone + std::cmp::PartialEq + std::cmp::Eq + std::fmt::Debug + std::error::Error + std::fmt::Display { x } };
const _: () = { fn f(x: quorate::RemoteError) -> impl std::convert::From<quorate::Undecodable> { x } };
const _: () = { fn f(x: quorate::backup::BackupError) -> impl std::convert::From<quorate::RemoteError> { x } };
const _: () = { fn f(x: quorate::OpenError) -> impl std::convert::From<quorate::RemoteError> { x } };

// quorate::RepairHealth
const _: () = { fn f(x: &quorate::RepairHealth) { let quorate::RepairHealth { busy: x0, paused: x1, bytes_left: x2, bytes_done: x3, bytes_per_second: x4, left: x5, unchecked: x6, mends: x7, mended_bytes: x8, superblocks_mended: x9, differences: x10, unmendable: x11, scrub_at: x12, scrubs: x13, events_untold: x14, .. } = x; let _: &bool = x0; let _: &bool = x1; let _: &u64 = x2; let _: &u64 = x3; let _: &u64 = x4; let _: &std::option::Option<std::time::Duration> = x5; let _: &quorate::Gap = x6; let _: &u64 = x7; let _: &u64 = x8; let _: &u64 = x9; let _: &u64 = x10; let _: &usize = x11; let _: &quorate::Lsn = x12; let _: &u64 = x13; let _: &u64 = x14; } };
const _: () = { fn f(x: quorate::RepairHealth) -> impl std::marker::Send + std::marker::Sync + std::marker::Unpin + std::panic::UnwindSafe + std::panic::RefUnwindSafe + std::clone::Clone + std::marker::Copy + std::fmt::Debug + std::default::Default { x } };

// quorate::ReplaceError
const _: () = { fn f(x: &quorate::ReplaceError) { match x {
    quorate::ReplaceError::NoSuchSlot { 0: x0 } => { let _: &quorate::Slot = x0; }
    quorate::ReplaceError::NoAz { slot: x0, az: x1 } => { let _: &quorate::Slot = x0; let _: &std::path::PathBuf = x1; }
    quorate::ReplaceError::Foreign { az: x0, volume: x1 } => { let _: &std::path::PathBuf = x0; let _: &uuid::Uuid = x1; }
    quorate::ReplaceError::Missing { 0: x0 } => { let _: &std::path::PathBuf = x0; }
    quorate::ReplaceError::NotADirectory { 0: x0 } => { let _: &std::path::PathBuf = x0; }
    quorate::ReplaceError::NotEmpty { 0: x0 } => { let _: &std::path::PathBuf = x0; }
    quorate::ReplaceError::Same { slot: x0, path: x1 } => { let _: &quorate::Slot = x0; let _: &std::path::PathBuf = x1; }
    quorate::ReplaceError::Inside { path: x0, own: x1 } => { let _: &std::path::PathBuf = x0; let _: &std::path::PathBuf = x1; }
    quorate::ReplaceError::FileSystem { path: x0, kind: x1, why: x2 } => { let _: &std::path::PathBuf = x0; let _: &&'static str = x1; let _: &&'static str = x2; }
    quorate::ReplaceError::Alignment { path: x0, needs: x1, block: x2 } => { let _: &std::path::PathBuf = x0; let _: &u32 = x1; let _: &u32 = x2; }
    quorate::ReplaceError::NotThere { slot: x0, path: x1 } => { let _: &quorate::Slot = x0; let _: &std::path::PathBuf = x1; }
    quorate::ReplaceError::TooFew { slot: x0, live: x1 } => { let _: &quorate::Slot = x0; let _: &std::vec::Vec<quorate::Slot> = x1; }
    quorate::ReplaceError::HasForks { 0: x0 } => { let _: &std::path::PathBuf = x0; }
    quorate::ReplaceError::Busy { 0: x0 } => { let _: &quorate::Slot = x0; }
    quorate::ReplaceError::ReadOnly { 0: x0 } => { let _: &std::string::String = x0; }
    quorate::ReplaceError::Forked {  } => {  }
    quorate::ReplaceError::Closed {  } => {  }
    quorate::ReplaceError::Simulated {  } => {  }
    quorate::ReplaceError::Io { path: x0, source: x1 } => { let _: &std::path::PathBuf = x0; let _: &std::io::Error = x1; }
    _ => {  }
} } };
const _: () = { fn f(a0: &quorate::ReplaceError) { let _: quorate::ErrorKind = <quorate::ReplaceError>::kind(a0); } };
const _: () = { fn f(x: quorate::ReplaceError) -> impl std::marker::Send + std::marker::Sync + std::marker::Unpin + std::fmt::Debug + std::error::Error + std::fmt::Display { x } };

// quorate::Rescue
const _: () = { fn f(x: &quorate::Rescue) { let quorate::Rescue { slots: x0, acknowledged: x1, .. } = x; let _: &std::vec::Vec<quorate::Slot> = x0; let _: &quorate::Lsn = x1; } };
const _: () = { fn f(x: quorate::Rescue) -> impl std::marker::Send + std::marker::Sync + std::marker::Unpin + std::panic::UnwindSafe + std::panic::RefUnwindSafe + std::clone::Clone + std::cmp::PartialEq + std::cmp::Eq + std::fmt::Debug { x } };

// quorate::RunFuture
const _: () = { fn f<R>(x: &quorate::RunFuture<R>) { let quorate::RunFuture { .. } = x;  } };
const _: () = { fn f<R>(x: quorate::RunFuture<R>) -> impl std::marker::Send + std::marker::Sync where R: std::marker::Send { x } };
const _: () = { fn f<R>(x: quorate::RunFuture<R>) -> impl std::marker::Unpin + std::fmt::Debug { x } };
const _: () = { fn f<R>(x: quorate::RunFuture<R>) -> impl std::future::Future<Output = std::result::Result<R, quorate::StoreError>> { x } };

// quorate::RunningWriter
const _: () = { fn f(x: &quorate::RunningWriter) { let quorate::RunningWriter { .. } = x;  } };
const _: () = { fn f(a0: &quorate::RunningWriter) { let _: quorate::Holder = <quorate::RunningWriter>::holder(a0); } };
const _: () = { fn f(a0: &quorate::RunningWriter) { let _: std::string::String = <quorate::RunningWriter>::address(a0); } };
const _: () = { fn f(a0: &quorate::RunningWriter) { let _: std::result::Result<std::vec::Vec<quorate::MemberInfo>, quorate::AskError> = <quorate::RunningWriter>::members(a0); } };
const _: () = { fn f(a0: &quorate::RunningWriter) { let _: std::result::Result<std::string::String, quorate::AskError> = <quorate::RunningWriter>::prometheus(a0); } };
const _: () = { fn f(a0: &quorate::RunningWriter, a1: std::option::Option<u32>, a2: std::time::Duration) { let _: std::result::Result<u64, quorate::AskError> = <quorate::RunningWriter>::hand_over(a0, a1, a2); } };
const _: () = { fn f(a0: &quorate::RunningWriter, a1: &[quorate::Slot], a2: std::time::Duration) { let _: std::result::Result<(), quorate::AskError> = <quorate::RunningWriter>::drill(a0, a1, a2); } };
const _: () = { fn f(a0: &quorate::RunningWriter, a1: &str) { let _: std::result::Result<quorate::Snapshot, quorate::AskError> = <quorate::RunningWriter>::snapshot(a0, a1); } };
const _: () = { fn f(a0: &quorate::RunningWriter, a1: &str) { let _: std::result::Result<(), quorate::AskError> = <quorate::RunningWriter>::delete_snapshot(a0, a1); } };
const _: () = { fn f(a0: &quorate::RunningWriter) { let _: std::result::Result<(), quorate::AskError> = <quorate::RunningWriter>::forget_rewinds(a0); } };
const _: () = { fn f(a0: &quorate::RunningWriter, a1: std::time::Duration, a2: u64) { let _: std::result::Result<(), quorate::AskError> = <quorate::RunningWriter>::set_window(a0, a1, a2); } };
const _: () = { fn f(a0: &quorate::RunningWriter, a1: impl std::convert::Into<quorate::Point>) { let _: std::result::Result<quorate::Backtrack, quorate::AskError> = <quorate::RunningWriter>::backtrack(a0, a1); } };
const _: () = { fn f(a0: &quorate::RunningWriter, a1: &quorate::Keys) { let _: std::result::Result<(), quorate::AskError> = <quorate::RunningWriter>::rekey(a0, a1); } };
const _: () = { fn f(a0: &quorate::RunningWriter, a1: std::time::Duration) { let _: std::result::Result<bool, quorate::AskError> = <quorate::RunningWriter>::reseal(a0, a1); } };
const _: () = { fn f(a0: &quorate::RunningWriter) { let _: std::result::Result<(), quorate::AskError> = <quorate::RunningWriter>::scrub(a0); } };
const _: () = { fn f(a0: &quorate::RunningWriter, a1: &str) { let _: std::result::Result<(), quorate::AskError> = <quorate::RunningWriter>::set_upstream(a0, a1); } };
const _: () = { fn f(a0: &quorate::RunningWriter, a1: std::time::Duration, a2: &mut quorate::Health) { let _: std::result::Result<bool, quorate::AskError> = <quorate::RunningWriter>::wait_repaired(a0, a1, a2); } };
const _: () = { fn f(a0: &quorate::RunningWriter, a1: std::time::Duration, a2: &mut quorate::Health) { let _: std::result::Result<bool, quorate::AskError> = <quorate::RunningWriter>::compact(a0, a1, a2); } };
const _: () = { fn f(a0: &quorate::RunningWriter, a1: quorate::Cold) { let _: std::result::Result<(), quorate::AskError> = <quorate::RunningWriter>::set_cold(a0, a1); } };
const _: () = { fn f(a0: &quorate::RunningWriter, a1: std::time::Duration, a2: &mut quorate::Health) { let _: std::result::Result<bool, quorate::AskError> = <quorate::RunningWriter>::wait_cold(a0, a1, a2); } };
const _: () = { fn f(x: quorate::RunningWriter) -> impl std::marker::Send + std::marker::Sync + std::marker::Unpin + std::panic::UnwindSafe + std::panic::RefUnwindSafe + std::clone::Clone + std::fmt::Debug { x } };

// quorate::Sealing
const _: () = { fn f(x: &quorate::Sealing) { let quorate::Sealing { data_key: x0, keys: x1, unlocked: x2, old_bytes: x3, plain_bytes: x4, held_bytes: x5, held_by_forks: x6, held_by_history: x7, .. } = x; let _: &quorate::KeyUse = x0; let _: &std::vec::Vec<(std::string::String, std::vec::Vec<u8>)> = x1; let _: &bool = x2; let _: &u64 = x3; let _: &u64 = x4; let _: &u64 = x5; let _: &std::vec::Vec<std::option::Option<std::string::String>> = x6; let _: &bool = x7; } };
const _: () = { fn f(x: quorate::Sealing) -> impl std::marker::Send + std::marker::Sync + std::marker::Unpin + std::panic::UnwindSafe + std::panic::RefUnwindSafe + std::clone::Clone + std::cmp::PartialEq + std::cmp::Eq + std::fmt::Debug { x } };

// quorate::Secret
const _: () = { fn f(x: &quorate::Secret) { let quorate::Secret { .. } = x;  } };
const _: () = { fn f(a0: &[u8; 32]) { let _: quorate::Secret = <quorate::Secret>::new(a0); } };
const _: () = { fn f(x: quorate::Secret) -> impl std::marker::Send + std::marker::Sync + std::marker::Unpin + std::panic::UnwindSafe + std::panic::RefUnwindSafe + std::fmt::Debug { x } };

// quorate::Severity
const _: () = { fn f(x: &quorate::Severity) { match x {
    quorate::Severity::Notice {  } => {  }
    quorate::Severity::Warning {  } => {  }
    quorate::Severity::Critical {  } => {  }
    _ => {  }
} } };
const _: () = { fn f(x: quorate::Severity) -> impl std::marker::Send + std::marker::Sync + std::marker::Unpin + std::panic::UnwindSafe + std::panic::RefUnwindSafe + std::clone::Clone + std::marker::Copy + std::cmp::PartialEq + std::cmp::Eq + std::cmp::PartialOrd + std::cmp::Ord + std::hash::Hash + std::fmt::Debug + std::fmt::Display { x } };

// quorate::Slot
const _: () = { fn f(x: &quorate::Slot) { let quorate::Slot { 0: x0 } = x; let _: &u8 = x0; } };
const _: () = { const C: [quorate::Slot; 6] = <quorate::Slot>::ALL; };
const _: () = { fn f(a0: quorate::Slot) { let _: usize = <quorate::Slot>::az(a0); } };
const _: () = { fn f(x: quorate::Slot) -> impl std::marker::Send + std::marker::Sync + std::marker::Unpin + std::panic::UnwindSafe + std::panic::RefUnwindSafe + std::clone::Clone + std::marker::Copy + std::cmp::PartialEq + std::cmp::Eq + std::cmp::PartialOrd + std::cmp::Ord + std::hash::Hash + std::fmt::Debug + std::fmt::Display { x } };

// quorate::SlotFault
const _: () = { fn f(x: &quorate::SlotFault) { match x {
    quorate::SlotFault::Bucket { 0: x0 } => { let _: &quorate::RemoteError = x0; }
    quorate::SlotFault::Missing {  } => {  }
    quorate::SlotFault::NotMounted { 0: x0 } => { let _: &std::path::PathBuf = x0; }
    quorate::SlotFault::TimedOut { 0: x0 } => { let _: &std::time::Duration = x0; }
    quorate::SlotFault::Io { 0: x0 } => { let _: &std::io::Error = x0; }
    quorate::SlotFault::Blank {  } => {  }
    quorate::SlotFault::Foreign { 0: x0 } => { let _: &uuid::Uuid = x0; }
    quorate::SlotFault::Swapped { 0: x0 } => { let _: &quorate::Slot = x0; }
    quorate::SlotFault::NoSuperblock {  } => {  }
    quorate::SlotFault::Superblock { 0: x0 } => { let _: &quorate::SuperFault = x0; }
    quorate::SlotFault::Apart { epoch: x0, volume: x1 } => { let _: &u64 = x0; let _: &u64 = x1; }
    quorate::SlotFault::Claimed {  } => {  }
    quorate::SlotFault::NoCopy {  } => {  }
    quorate::SlotFault::Damaged { 0: x0 } => { let _: &std::string::String = x0; }
    quorate::SlotFault::TooFewFragments { 0: x0 } => { let _: &usize = x0; }
    _ => {  }
} } };
const _: () = { fn f(a0: &quorate::SlotFault) { let _: quorate::ErrorKind = <quorate::SlotFault>::kind(a0); } };
const _: () = { fn f(x: quorate::SlotFault) -> impl std::marker::Send + std::marker::Sync + std::marker::Unpin + std::fmt::Debug + std::error::Error + std::fmt::Display { x } };

// quorate::SlotFaults
const _: () = { fn f(x: &quorate::SlotFaults) { let quorate::SlotFaults { 0: x0 } = x; let _: &std::vec::Vec<(quorate::Slot, quorate::SlotFault)> = x0; } };
const _: () = { fn f(x: quorate::SlotFaults) -> impl std::marker::Send + std::marker::Sync + std::marker::Unpin + std::fmt::Debug + std::fmt::Display { x } };

// quorate::SlotHealth
const _: () = { fn f(x: &quorate::SlotHealth) { let quorate::SlotHealth { slot: x0, path: x1, away: x2, fault: x3, scl: x4, gaps: x5, full: x6, write_calls: x7, bytes_written: x8, bytes_read: x9, punches_refused: x10, .. } = x; let _: &quorate::Slot = x0; let _: &std::path::PathBuf = x1; let _: &std::option::Option<quorate::Away> = x2; let _: &std::option::Option<std::string::String> = x3; let _: &std::option::Option<quorate::Lsn> = x4; let _: &std::vec::Vec<quorate::Gap> = x5; let _: &bool = x6; let _: &u64 = x7; let _: &u64 = x8; let _: &u64 = x9; let _: &u64 = x10; } };
const _: () = { fn f(x: quorate::SlotHealth) -> impl std::marker::Send + std::marker::Sync + std::marker::Unpin + std::panic::UnwindSafe + std::panic::RefUnwindSafe + std::clone::Clone + std::fmt::Debug { x } };

// quorate::Snapshot
const _: () = { fn f(x: &quorate::Snapshot) { let quorate::Snapshot { name: x0, lsn: x1, time: x2, held: x3, .. } = x; let _: &std::string::String = x0; let _: &quorate::Lsn = x1; let _: &std::time::SystemTime = x2; let _: &u64 = x3; } };
const _: () = { fn f(x: quorate::Snapshot) -> impl std::marker::Send + std::marker::Sync + std::marker::Unpin + std::panic::UnwindSafe + std::panic::RefUnwindSafe + std::clone::Clone + std::cmp::PartialEq + std::cmp::Eq + std::fmt::Debug { x } };

// quorate::Space
const _: () = { fn f(x: &quorate::Space) { let quorate::Space { allocated: x0, live: x1, dead: x2, pinned: x3, moved: x4, given_back: x5, reserve: x6, .. } = x; let _: &u64 = x0; let _: &u64 = x1; let _: &u64 = x2; let _: &u64 = x3; let _: &u64 = x4; let _: &u64 = x5; let _: &u64 = x6; } };
const _: () = { fn f(x: quorate::Space) -> impl std::marker::Send + std::marker::Sync + std::marker::Unpin + std::panic::UnwindSafe + std::panic::RefUnwindSafe + std::clone::Clone + std::marker::Copy + std::cmp::PartialEq + std::cmp::Eq + std::fmt::Debug + std::default::Default { x } };

// quorate::SpaceUsage
const _: () = { fn f(x: &quorate::SpaceUsage) { let quorate::SpaceUsage { live: x0, history: x1, padding: x2, forms: x3, .. } = x; let _: &std::option::Option<u64> = x0; let _: &std::option::Option<u64> = x1; let _: &u64 = x2; let _: &std::vec::Vec<quorate::FormSpace> = x3; } };
const _: () = { fn f(x: quorate::SpaceUsage) -> impl std::marker::Send + std::marker::Sync + std::marker::Unpin + std::panic::UnwindSafe + std::panic::RefUnwindSafe + std::clone::Clone + std::cmp::PartialEq + std::cmp::Eq + std::fmt::Debug { x } };

// quorate::Store
const _: () = { fn f(x: &quorate::Store) { let quorate::Store { .. } = x;  } };
const _: () = { fn f<'k, K: quorate::Key, V: quorate::Countable, How>(a0: &quorate::Store, a1: quorate::Table<'_, K, V>, a2: impl quorate::AsValue<'k, K, How>, a3: i64) { let _: std::result::Result<quorate::Commit, quorate::StoreError> = <quorate::Store>::add::<K, V, How>(a0, a1, a2, a3); } };
const _: () = { fn f(a0: &quorate::Store, a1: &str) { let _: std::result::Result<quorate::File, quorate::StoreError> = <quorate::Store>::file(a0, a1); } };
const _: () = { fn f(a0: &quorate::Store, a1: &str, a2: impl std::io::Read) { let _: std::result::Result<(u64, quorate::Commit), quorate::StoreError> = <quorate::Store>::replace_file(a0, a1, a2); } };
const _: () = { fn f(a0: &quorate::Store, a1: &quorate::Options) { let _: std::result::Result<quorate::Store, quorate::StoreError> = <quorate::Store>::scratch_fork(a0, a1); } };
const _: () = { fn f(a0: &quorate::Store, a1: &str) { let _: std::result::Result<quorate::Fork, quorate::StoreError> = <quorate::Store>::create_fork(a0, a1); } };
const _: () = { fn f(a0: &quorate::Store, a1: &str) { let _: std::result::Result<quorate::Fork, quorate::StoreError> = <quorate::Store>::create_fork_without_backup(a0, a1); } };
const _: () = { fn f(a0: &quorate::Store) { let _: std::vec::Vec<quorate::Fork> = <quorate::Store>::forks(a0); } };
const _: () = { fn f(a0: &quorate::Store, a1: &str, a2: &quorate::Options) { let _: std::result::Result<quorate::Store, quorate::StoreError> = <quorate::Store>::open_fork(a0, a1, a2); } };
const _: () = { fn f(a0: &quorate::Store, a1: &str) { let _: std::result::Result<quorate::Fork, quorate::StoreError> = <quorate::Store>::reset_fork(a0, a1); } };
const _: () = { fn f(a0: &quorate::Store, a1: &str) { let _: std::result::Result<(), quorate::StoreError> = <quorate::Store>::remove_fork(a0, a1); } };
const _: () = { fn f(a0: &quorate::Store) { let _: quorate::NoWaitStore = <quorate::Store>::no_wait(a0); } };
const _: () = { fn f() { let _: std::result::Result<quorate::Store, quorate::StoreError> = <quorate::Store>::temporary(); } };
const _: () = { fn f(a0: &quorate::Options) { let _: std::result::Result<quorate::Store, quorate::StoreError> = <quorate::Store>::temporary_with(a0); } };
const _: () = { fn f<R: std::marker::Send + 'static>(a0: &quorate::Store, a1: impl std::ops::FnOnce(&quorate::Store) -> std::result::Result<R, quorate::StoreError> + std::marker::Send + 'static) { let _: quorate::RunFuture<R> = <quorate::Store>::run::<R>(a0, a1); } };
const _: () = { fn f(a0: quorate::Store) { let _: quorate::RunFuture<()> = <quorate::Store>::close_async(a0); } };
const _: () = { fn f<K: quorate::Key, V: quorate::Value>(a0: &quorate::Store, a1: quorate::Table<'_, K, V>) { let _: std::result::Result<quorate::Watch<K, V>, quorate::StoreError> = <quorate::Store>::watch::<K, V>(a0, a1); } };
const _: () = { fn f<K: quorate::Key, V: quorate::Value, How>(a0: &quorate::Store, a1: quorate::Table<'_, K, V>, a2: impl quorate::KeyRange<K, How>) { let _: std::result::Result<quorate::Watch<K, V>, quorate::StoreError> = <quorate::Store>::watch_range::<K, V, How>(a0, a1, a2); } };
const _: () = { fn f(a0: quorate::Volume) { let _: std::result::Result<quorate::Store, quorate::StoreError> = <quorate::Store>::over(a0); } };
const _: () = { fn f(a0: quorate::Volume) { let _: std::result::Result<std::option::Option<quorate::Store>, quorate::StoreError> = <quorate::Store>::existing(a0); } };
const _: () = { fn f(a0: &quorate::Store) { let _: &quorate::Volume = <quorate::Store>::volume(a0); } };
const _: () = { fn f(a0: &quorate::Store) { let _: usize = <quorate::Store>::key_max(a0); } };
const _: () = { fn f(a0: &quorate::Store) { let _: std::result::Result<quorate::ReadTxn, quorate::StoreError> = <quorate::Store>::read(a0); } };
const _: () = { fn f<'k, K: quorate::Key, V: quorate::Value, How>(a0: &quorate::Store, a1: quorate::Table<'_, K, V>, a2: impl quorate::AsValue<'k, K, How>) { let _: std::result::Result<std::option::Option<quorate::Held<V>>, quorate::StoreError> = <quorate::Store>::get::<K, V, How>(a0, a1, a2); } };
const _: () = { fn f<K: quorate::Key, V: quorate::Value, How>(a0: &quorate::Store, a1: quorate::Table<'_, K, V>, a2: impl quorate::KeyRange<K, How>) { let _: std::result::Result<quorate::Range<'static, K, V>, quorate::StoreError> = <quorate::Store>::range::<K, V, How>(a0, a1, a2); } };
const _: () = { fn f(a0: &quorate::Store, a1: impl std::convert::Into<quorate::Point>) { let _: std::result::Result<quorate::ReadTxn, quorate::StoreError> = <quorate::Store>::read_at(a0, a1); } };
const _: () = { fn f(a0: &quorate::Store) { let _: std::result::Result<quorate::WriteTxn, quorate::StoreError> = <quorate::Store>::write(a0); } };
const _: () = { fn f(a0: &quorate::Store) { let _: std::result::Result<quorate::WriteTxn, quorate::StoreError> = <quorate::Store>::write_exclusive(a0); } };
const _: () = { fn f<R>(a0: &quorate::Store, a1: impl std::ops::FnMut(&quorate::WriteTxn) -> std::result::Result<R, quorate::StoreError>) { let _: std::result::Result<(R, quorate::Commit), quorate::StoreError> = <quorate::Store>::update::<R>(a0, a1); } };
const _: () = { fn f<R, E: std::convert::From<quorate::StoreError>>(a0: &quorate::Store, a1: impl std::ops::FnMut(&quorate::WriteTxn) -> std::result::Result<R, E>) { let _: std::result::Result<(R, quorate::Commit), E> = <quorate::Store>::try_update::<R, E>(a0, a1); } };
const _: () = { fn f(a0: &quorate::Store) { let _: std::result::Result<(), quorate::StoreError> = <quorate::Store>::wait_freed(a0); } };
const _: () = { fn f(a0: quorate::Store) { let _: std::result::Result<(), quorate::StoreError> = <quorate::Store>::close(a0); } };
const _: () = { fn f(x: quorate::Store) -> impl std::marker::Send + std::marker::Sync + std::marker::Unpin + std::clone::Clone + std::fmt::Debug { x } };

// quorate::StoreError
const _: () = { fn f(x: &quorate::StoreError) { match x {
    quorate::StoreError::Open { 0: x0 } => { let _: &quorate::OpenError = x0; }
    quorate::StoreError::Close { 0: x0 } => { let _: &quorate::CloseError = x0; }
    quorate::StoreError::Read { 0: x0 } => { let _: &quorate::ReadError = x0; }
    quorate::StoreError::Write { 0: x0 } => { let _: &quorate::WriteError = x0; }
    quorate::StoreError::History { 0: x0 } => { let _: &quorate::HistoryError = x0; }
    quorate::StoreError::Fork { 0: x0 } => { let _: &std::boxed::Box<quorate::ForkError> = x0; }
    quorate::StoreError::Damaged { page: x0, what: x1 } => { let _: &quorate::PageId = x0; let _: &&'static str = x1; }
    quorate::StoreError::Unreached { 0: x0 } => { let _: &quorate::PageId = x0; }
    quorate::StoreError::SameFile { 0: x0 } => { let _: &std::boxed::Box<[std::string::String; 2]> = x0; }
    quorate::StoreError::Decode { 0: x0 } => { let _: &quorate::DecodeError = x0; }
    quorate::StoreError::Encode { 0: x0 } => { let _: &quorate::EncodeError = x0; }
    quorate::StoreError::OtherTypes { table: x0, stored: x1, asked: x2 } => { let _: &std::string::String = x0; let _: &[std::string::String; 2] = x1; let _: &[std::string::String; 2] = x2; }
    quorate::StoreError::KeyTooLong { len: x0, most: x1 } => { let _: &usize = x0; let _: &usize = x1; }
    quorate::StoreError::TooLong { len: x0, most: x1 } => { let _: &u64 = x0; let _: &u64 = x1; }
    quorate::StoreError::NoMemory { len: x0 } => { let _: &u64 = x0; }
    quorate::StoreError::Conflict {  } => {  }
    quorate::StoreError::TooLarge { most: x0 } => { let _: &u64 = x0; }
    quorate::StoreError::ReadTooMuch { most: x0 } => { let _: &usize = x0; }
    quorate::StoreError::NoStore {  } => {  }
    quorate::StoreError::NoSuchTable { 0: x0 } => { let _: &std::string::String = x0; }
    quorate::StoreError::TableIsOpen { 0: x0 } => { let _: &std::string::String = x0; }
    quorate::StoreError::TableExists { 0: x0 } => { let _: &std::string::String = x0; }
    quorate::StoreError::TableName { 0: x0 } => { let _: &std::string::String = x0; }
    quorate::StoreError::NoSuchFile { 0: x0 } => { let _: &std::string::String = x0; }
    quorate::StoreError::FileIsOpen { 0: x0 } => { let _: &std::string::String = x0; }
    quorate::StoreError::NotAFile { 0: x0 } => { let _: &std::string::String = x0; }
    quorate::StoreError::DirectoryExists { 0: x0 } => { let _: &std::string::String = x0; }
    quorate::StoreError::WithinItself { 0: x0 } => { let _: &std::string::String = x0; }
    quorate::StoreError::FileIsGone {  } => {  }
    quorate::StoreError::TooManyTables {  } => {  }
    quorate::StoreError::Other { 0: x0 } => { let _: &std::boxed::Box<dyn std::error::Error + std::marker::Send + std::marker::Sync> = x0; }
    quorate::StoreError::Poisoned {  } => {  }
    quorate::StoreError::ChangesGone { since: x0 } => { let _: &quorate::Lsn = x0; }
    quorate::StoreError::NoThread { 0: x0 } => { let _: &std::io::Error = x0; }
    quorate::StoreError::Busy { waited: x0 } => { let _: &std::time::Duration = x0; }
    quorate::StoreError::Overflow { table: x0 } => { let _: &std::string::String = x0; }
    quorate::StoreError::JournalLost { 0: x0 } => { let _: &std::boxed::Box<quorate::StoreError> = x0; }
    quorate::StoreError::NoSpaceToRemove { why: x0 } => { let _: &&'static str = x0; }
    quorate::StoreError::NotHere { 0: x0 } => { let _: &quorate::NotHere = x0; }
    quorate::StoreError::Follow { 0: x0 } => { let _: &quorate::FollowError = x0; }
    _ => {  }
} } };
const _: () = { fn f(a0: &quorate::StoreError) { let _: quorate::ErrorKind = <quorate::StoreError>::kind(a0); } };
const _: () = { fn f(x: quorate::StoreError) -> impl std::marker::Send + std::marker::Sync + std::marker::Unpin + std::fmt::Debug + std::error::Error + std::fmt::Display { x } };
const _: () = { fn f(x: quorate::StoreError) -> impl std::convert::From<quorate::OpenError> { x } };
const _: () = { fn f(x: quorate::StoreError) -> impl std::convert::From<quorate::CloseError> { x } };
const _: () = { fn f(x: quorate::StoreError) -> impl std::convert::From<quorate::ReadError> { x } };
const _: () = { fn f(x: quorate::StoreError) -> impl std::convert::From<quorate::WriteError> { x } };
const _: () = { fn f(x: quorate::StoreError) -> impl std::convert::From<quorate::HistoryError> { x } };
const _: () = { fn f(x: quorate::StoreError) -> impl std::convert::From<quorate::DecodeError> { x } };
const _: () = { fn f(x: quorate::StoreError) -> impl std::convert::From<quorate::EncodeError> { x } };
const _: () = { fn f(x: quorate::StoreError) -> impl std::convert::From<quorate::NotHere> { x } };
const _: () = { fn f(x: quorate::StoreError) -> impl std::convert::From<quorate::FollowError> { x } };
const _: () = { fn f(x: quorate::mount::MountError) -> impl std::convert::From<quorate::StoreError> { x } };
const _: () = { fn f(x: quorate::sqlite::SqliteError) -> impl std::convert::From<quorate::StoreError> { x } };
const _: () = { fn f(x: std::io::Error) -> impl std::convert::From<quorate::StoreError> { x } };

// quorate::StoreMember
const _: () = { fn f(x: &quorate::StoreMember) { let quorate::StoreMember { .. } = x;  } };
const _: () = { fn f(a0: &quorate::StoreMember) { let _: &quorate::Member = <quorate::StoreMember>::member(a0); } };
const _: () = { fn f(a0: &quorate::StoreMember) { let _: std::result::Result<quorate::ReadTxn, quorate::StoreError> = <quorate::StoreMember>::read(a0); } };
const _: () = { fn f(a0: &quorate::StoreMember) { let _: std::result::Result<quorate::ReadTxn, quorate::StoreError> = <quorate::StoreMember>::read_visible(a0); } };
const _: () = { fn f(a0: &quorate::StoreMember, a1: quorate::Lsn, a2: std::time::Duration) { let _: std::result::Result<quorate::ReadTxn, quorate::StoreError> = <quorate::StoreMember>::read_at_least(a0, a1, a2); } };
const _: () = { fn f(a0: &quorate::StoreMember, a1: std::time::Duration) { let _: std::result::Result<quorate::ReadTxn, quorate::StoreError> = <quorate::StoreMember>::read_fresh(a0, a1); } };
const _: () = { fn f(a0: &quorate::StoreMember) { let _: std::result::Result<quorate::Store, quorate::StoreError> = <quorate::StoreMember>::writer(a0); } };
const _: () = { fn f(a0: &quorate::StoreMember, a1: std::time::Duration) { let _: std::result::Result<quorate::Store, quorate::StoreError> = <quorate::StoreMember>::wait_writer(a0, a1); } };
const _: () = { fn f<R: std::marker::Send + 'static>(a0: &quorate::StoreMember, a1: impl std::ops::FnOnce(&quorate::StoreMember) -> std::result::Result<R, quorate::StoreError> + std::marker::Send + 'static) { let _: quorate::RunFuture<R> = <quorate::StoreMember>::run::<R>(a0, a1); } };
const _: () = { fn f<K: quorate::Key, V: quorate::Value>(a0: &quorate::StoreMember, a1: quorate::Table<'_, K, V>) { let _: std::result::Result<quorate::Watch<K, V>, quorate::StoreError> = <quorate::StoreMember>::watch::<K, V>(a0, a1); } };
const _: () = { fn f<K: quorate::Key, V: quorate::Value, How>(a0: &quorate::StoreMember, a1: quorate::Table<'_, K, V>, a2: impl quorate::KeyRange<K, How>) { let _: std::result::Result<quorate::Watch<K, V>, quorate::StoreError> = <quorate::StoreMember>::watch_range::<K, V, How>(a0, a1, a2); } };
const _: () = { fn f(x: quorate::StoreMember) -> impl std::marker::Send + std::marker::Sync + std::marker::Unpin + std::clone::Clone + std::fmt::Debug { x } };

// quorate::StreamValue
const _: () = { fn f(x: &'static [u8]) -> impl quorate::StreamValue { x } };
const _: () = { fn f(x: std::vec::Vec<u8>) -> impl quorate::StreamValue { x } };
const _: () = { fn f(x: &'static str) -> impl quorate::StreamValue { x } };
const _: () = { fn f(x: std::string::String) -> impl quorate::StreamValue { x } };

// quorate::Stuck
const _: () = { fn f(x: &quorate::Stuck) { let quorate::Stuck { kind: x0, since: x1, seen: x2, cause: x3, .. } = x; let _: &quorate::StuckKind = x0; let _: &std::time::SystemTime = x1; let _: &quorate::Lsn = x2; let _: &std::string::String = x3; } };
const _: () = { fn f(a0: &quorate::Stuck) { let _: quorate::ErrorKind = <quorate::Stuck>::kind(a0); } };
const _: () = { fn f(x: quorate::Stuck) -> impl std::marker::Send + std::marker::Sync + std::marker::Unpin + std::panic::UnwindSafe + std::panic::RefUnwindSafe + std::clone::Clone + std::cmp::PartialEq + std::cmp::Eq + std::fmt::Debug + std::error::Error + std::fmt::Display { x } };

// quorate::StuckKind
const _: () = { fn f(x: &quorate::StuckKind) { match x {
    quorate::StuckKind::LockedOut {  } => {  }
    quorate::StuckKind::Diverged {  } => {  }
    quorate::StuckKind::Unreadable {  } => {  }
    _ => {  }
} } };
const _: () = { fn f(a0: quorate::StuckKind) { let _: &'static str = <quorate::StuckKind>::action(a0); } };
const _: () = { fn f(x: quorate::StuckKind) -> impl std::marker::Send + std::marker::Sync + std::marker::Unpin + std::panic::UnwindSafe + std::panic::RefUnwindSafe + std::clone::Clone + std::marker::Copy + std::cmp::PartialEq + std::cmp::Eq + std::fmt::Debug { x } };

// quorate::SuperFault
const _: () = { fn f(x: &quorate::SuperFault) { match x {
    quorate::SuperFault::Damaged {  } => {  }
    quorate::SuperFault::Version { 0: x0 } => { let _: &u32 = x0; }
    quorate::SuperFault::Features { 0: x0 } => { let _: &u64 = x0; }
    quorate::SuperFault::Lal { 0: x0 } => { let _: &u64 = x0; }
    _ => {  }
} } };
const _: () = { fn f(a0: &quorate::SuperFault) { let _: quorate::ErrorKind = <quorate::SuperFault>::kind(a0); } };
const _: () = { fn f(x: quorate::SuperFault) -> impl std::marker::Send + std::marker::Sync + std::marker::Unpin + std::panic::UnwindSafe + std::panic::RefUnwindSafe + std::clone::Clone + std::marker::Copy + std::cmp::PartialEq + std::cmp::Eq + std::fmt::Debug + std::error::Error + std::fmt::Display { x } };

// quorate::Table
const _: () = { fn f<'a, K, V>(x: &quorate::Table<'a, K, V>) { let quorate::Table { .. } = x;  } };
const _: () = { const fn f<'a, K: quorate::Key, V: quorate::Value>(a0: &'a str) { let _: quorate::Table<'a, K, V> = <quorate::Table<'a, K, V>>::new(a0); } };
const _: () = { const fn f<'a, K: quorate::Key, V: quorate::Value>(a0: &'a str, a1: [&'a str; 2]) { let _: quorate::Table<'a, K, V> = <quorate::Table<'a, K, V>>::with_types(a0, a1); } };
const _: () = { const fn f<'a, K: quorate::Key, V: quorate::Value>(a0: &quorate::Table<'a, K, V>) { let _: &'a str = <quorate::Table<'a, K, V>>::name(a0); } };
const _: () = { fn f<'a, K, V>(x: quorate::Table<'a, K, V>) -> impl std::marker::Send + std::marker::Sync + std::marker::Unpin + std::panic::UnwindSafe + std::panic::RefUnwindSafe { x } };
const _: () = { fn f<K, V>(x: quorate::Table<'_, K, V>) -> impl std::clone::Clone + std::marker::Copy { x } };
const _: () = { fn f<K: quorate::Key, V: quorate::Value>(x: quorate::Table<'_, K, V>) -> impl std::fmt::Debug { x } };

// quorate::TableInfo
const _: () = { fn f(x: &quorate::TableInfo) { let quorate::TableInfo { name: x0, key_type: x1, value_type: x2, .. } = x; let _: &std::string::String = x0; let _: &std::string::String = x1; let _: &std::string::String = x2; } };
const _: () = { fn f(x: quorate::TableInfo) -> impl std::marker::Send + std::marker::Sync + std::marker::Unpin + std::panic::UnwindSafe + std::panic::RefUnwindSafe + std::clone::Clone + std::fmt::Debug + std::cmp::PartialEq + std::cmp::Eq { x } };

// quorate::TableStats
const _: () = { fn f(x: &quorate::TableStats) { let quorate::TableStats { entries: x0, depth: x1, branch_pages: x2, leaf_pages: x3, overflow_pages: x4, bytes: x5, is_complete: x6, .. } = x; let _: &u64 = x0; let _: &u32 = x1; let _: &u64 = x2; let _: &u64 = x3; let _: &u64 = x4; let _: &u64 = x5; let _: &bool = x6; } };
const _: () = { fn f(x: quorate::TableStats) -> impl std::marker::Send + std::marker::Sync + std::marker::Unpin + std::panic::UnwindSafe + std::panic::RefUnwindSafe + std::clone::Clone + std::fmt::Debug + std::cmp::PartialEq + std::cmp::Eq + std::default::Default { x } };

// quorate::Undecodable
const _: () = { fn f(x: &quorate::Undecodable) { let quorate::Undecodable { .. } = x;  } };
const _: () = { fn f(a0: &quorate::Undecodable) { let _: quorate::ErrorKind = <quorate::Undecodable>::kind(a0); } };
const _: () = { fn f(x: quorate::Undecodable) -> impl std::marker::Send + std::marker::Sync + std::marker::Unpin + std::panic::UnwindSafe + std::panic::RefUnwindSafe + std::clone::Clone + std::marker::Copy + std::cmp::PartialEq + std::cmp::Eq + std::fmt::Debug + std::error::Error + std::fmt::Display { x } };
const _: () = { fn f(x: quorate::RemoteError) -> impl std::convert::From<quorate::Undecodable> { x } };
const _: () = { fn f(x: quorate::WriteError) -> impl std::convert::From<quorate::Undecodable> { x } };

// quorate::Unsettled
const _: () = { fn f(x: &quorate::Unsettled) { let quorate::Unsettled { settled: x0, visible: x1, slots: x2, is_synchronous: x3, .. } = x; let _: &quorate::Lsn = x0; let _: &quorate::Lsn = x1; let _: &usize = x2; let _: &bool = x3; } };
const _: () = { fn f(x: quorate::Unsettled) -> impl std::marker::Send + std::marker::Sync + std::marker::Unpin + std::panic::UnwindSafe + std::panic::RefUnwindSafe + std::clone::Clone + std::marker::Copy + std::cmp::PartialEq + std::cmp::Eq + std::fmt::Debug + std::fmt::Display { x } };

// quorate::Updatable
const _: () = { fn f<V: for<'v> quorate::Value<SelfType<'v> = New>, New>(x: V) -> impl quorate::Updatable<New> { x } };
const _: () = { fn f(x: &'static str) -> impl quorate::Updatable<std::string::String> { x } };
const _: () = { fn f(x: &'static [u8]) -> impl quorate::Updatable<std::vec::Vec<u8>> { x } };

// quorate::Upstream
const _: () = { fn f(x: &quorate::Upstream) { let quorate::Upstream { url: x0, follows: x1, trouble: x2, .. } = x; let _: &std::string::String = x0; let _: &bool = x1; let _: &std::option::Option<std::string::String> = x2; } };
const _: () = { fn f(x: quorate::Upstream) -> impl std::marker::Send + std::marker::Sync + std::marker::Unpin + std::panic::UnwindSafe + std::panic::RefUnwindSafe + std::clone::Clone + std::cmp::PartialEq + std::cmp::Eq + std::fmt::Debug { x } };

// quorate::Value
const _: () = { fn f(x: ()) -> impl quorate::Value { x } };
const _: () = { fn f(x: bool) -> impl quorate::Value { x } };
const _: () = { fn f(x: char) -> impl quorate::Value { x } };
const _: () = { fn f(x: uuid::Uuid) -> impl quorate::Value { x } };
const _: () = { fn f(x: std::time::SystemTime) -> impl quorate::Value { x } };
const _: () = { fn f(x: u16) -> impl quorate::Value { x } };
const _: () = { fn f(x: u32) -> impl quorate::Value { x } };
const _: () = { fn f(x: u64) -> impl quorate::Value { x } };
const _: () = { fn f(x: u128) -> impl quorate::Value { x } };
const _: () = { fn f(x: i8) -> impl quorate::Value { x } };
const _: () = { fn f(x: i16) -> impl quorate::Value { x } };
const _: () = { fn f(x: i32) -> impl quorate::Value { x } };
const _: () = { fn f(x: i64) -> impl quorate::Value { x } };
const _: () = { fn f(x: i128) -> impl quorate::Value { x } };
const _: () = { fn f(x: f32) -> impl quorate::Value { x } };
const _: () = { fn f(x: f64) -> impl quorate::Value { x } };
const _: () = { fn f(x: u8) -> impl quorate::Value { x } };
const _: () = { fn f(x: &'static [u8]) -> impl quorate::Value { x } };
const _: () = { fn f(x: &'static str) -> impl quorate::Value { x } };
const _: () = { fn f(x: std::string::String) -> impl quorate::Value { x } };
const _: () = { fn f<T: quorate::Value>(x: std::option::Option<T>) -> impl quorate::Value { x } };
const _: () = { fn f<T: quorate::Value, const N: usize>(x: [T; N]) -> impl quorate::Value { x } };
const _: () = { fn f<T: quorate::Value>(x: std::vec::Vec<T>) -> impl quorate::Value { x } };
const _: () = { fn f<A: quorate::Value>(x: (A,)) -> impl quorate::Value { x } };
const _: () = { fn f<A: quorate::Value, B: quorate::Value>(x: (A, B)) -> impl quorate::Value { x } };
const _: () = { fn f<A: quorate::Value, B: quorate::Value, C: quorate::Value>(x: (A, B, C)) -> impl quorate::Value { x } };
const _: () = { fn f<A: quorate::Value, B: quorate::Value, C: quorate::Value, D: quorate::Value>(x: (A, B, C, D)) -> impl quorate::Value { x } };
const _: () = { fn f<A: quorate::Value, B: quorate::Value, C: quorate::Value, D: quorate::Value, E: quorate::Value>(x: (A, B, C, D, E)) -> impl quorate::Value { x } };
const _: () = { fn f<A: quorate::Value, B: quorate::Value, C: quorate::Value, D: quorate::Value, E: quorate::Value, F: quorate::Value>(x: (A, B, C, D, E, F)) -> impl quorate::Value { x } };
const _: () = { fn f<A: quorate::Value, B: quorate::Value, C: quorate::Value, D: quorate::Value, E: quorate::Value, F: quorate::Value, G: quorate::Value>(x: (A, B, C, D, E, F, G)) -> impl quorate::Value { x } };
const _: () = { fn f<A: quorate::Value, B: quorate::Value, C: quorate::Value, D: quorate::Value, E: quorate::Value, F: quorate::Value, G: quorate::Value, H: quorate::Value>(x: (A, B, C, D, E, F, G, H)) -> impl quorate::Value { x } };
const _: () = { fn f() { let _: std::borrow::Cow<'static, str> = <Own as quorate::Value>::type_name(); } };
const _: () = { fn f(a0: &<Own as quorate::Value>::SelfType<'_>, a1: quorate::Encoder<'_>) { let _: () = <Own as quorate::Value>::encode(a0, a1); } };
const _: () = { fn f<'a>(a0: quorate::Decoder<'_, 'a>) { let _: std::result::Result<<Own as quorate::Value>::SelfType<'a>, quorate::DecodeError> = <Own as quorate::Value>::decode(a0); } };
const _: () = { impl quorate::Value for Own {
    type SelfType<'a> = Own;
    fn type_name() -> std::borrow::Cow<'static, str> { unreachable!() }
    fn encode(_: &<Own as quorate::Value>::SelfType<'_>, _: quorate::Encoder<'_>) { unreachable!() }
    fn decode<'a>(_: quorate::Decoder<'_, 'a>) -> std::result::Result<<Own as quorate::Value>::SelfType<'a>, quorate::DecodeError> { unreachable!() }
} };

// quorate::ValueWriter
const _: () = { fn f<'w, 't, K: quorate::Key, V: quorate::StreamValue>(x: &quorate::ValueWriter<'w, 't, K, V>) { let quorate::ValueWriter { .. } = x;  } };
const _: () = { fn f<'w, 't, K: quorate::Key, V: quorate::StreamValue>(x: quorate::ValueWriter<'w, 't, K, V>) -> impl std::marker::Send + std::marker::Sync + std::marker::Unpin { x } };
const _: () = { fn f<K: quorate::Key, V: quorate::StreamValue>(x: quorate::ValueWriter<'_, '_, K, V>) -> impl std::io::Write { x } };

// quorate::Verification
const _: () = { fn f(x: &quorate::Verification) { let quorate::Verification { settled: x0, groups: x1, records: x2, bytes: x3, pages: x4, gone: x5, differences: x6, unreadable: x7, more: x8, .. } = x; let _: &quorate::Lsn = x0; let _: &u64 = x1; let _: &u64 = x2; let _: &u64 = x3; let _: &u64 = x4; let _: &u64 = x5; let _: &std::vec::Vec<quorate::Difference> = x6; let _: &std::vec::Vec<(quorate::PageId, quorate::ReadError)> = x7; let _: &u64 = x8; } };
const _: () = { fn f(a0: &quorate::Verification) { let _: bool = <quorate::Verification>::is_clean(a0); } };
const _: () = { fn f(x: quorate::Verification) -> impl std::marker::Send + std::marker::Sync + std::marker::Unpin + std::fmt::Debug + std::default::Default { x } };

// quorate::Via
const _: () = { fn f(x: &quorate::Via) { match x {
    quorate::Via::Itself {  } => {  }
    quorate::Via::Board {  } => {  }
    quorate::Via::Files {  } => {  }
    _ => {  }
} } };
const _: () = { fn f(x: quorate::Via) -> impl std::marker::Send + std::marker::Sync + std::marker::Unpin + std::panic::UnwindSafe + std::panic::RefUnwindSafe + std::clone::Clone + std::marker::Copy + std::cmp::PartialEq + std::cmp::Eq + std::fmt::Debug { x } };

// quorate::View
const _: () = { fn f(x: &quorate::View) { let quorate::View { .. } = x;  } };
const _: () = { fn f(a0: &quorate::View, a1: impl std::convert::Into<quorate::Placement>, a2: &quorate::Options) { let _: std::result::Result<quorate::Volume, quorate::HistoryError> = <quorate::View>::clone_to(a0, a1, a2); } };
const _: () = { fn f(a0: &quorate::View, a1: impl std::convert::Into<quorate::Placement>, a2: &quorate::Options) { let _: std::result::Result<std::option::Option<quorate::Volume>, quorate::HistoryError> = <quorate::View>::share_to(a0, a1, a2); } };
const _: () = { fn f(a0: &quorate::View, a1: quorate::PageId) { let _: std::result::Result<quorate::Page, quorate::ReadError> = <quorate::View>::read(a0, a1); } };
const _: () = { fn f(a0: &quorate::View, a1: &[quorate::PageId]) { let _: () = <quorate::View>::prefetch(a0, a1); } };
const _: () = { fn f(a0: &quorate::View, a1: &[quorate::PageId]) { let _: usize = <quorate::View>::start_prefetch(a0, a1); } };
const _: () = { fn f(a0: &quorate::View, a1: quorate::PageId) { let _: bool = <quorate::View>::is_cached(a0, a1); } };
const _: () = { fn f(a0: &quorate::View) { let _: quorate::Lsn = <quorate::View>::lsn(a0); } };
const _: () = { fn f(a0: &quorate::View) { let _: std::result::Result<std::vec::Vec<quorate::PageId>, quorate::ReadError> = <quorate::View>::pages(a0); } };
const _: () = { fn f(a0: &quorate::View) { let _: std::result::Result<u64, quorate::ReadError> = <quorate::View>::page_count(a0); } };
const _: () = { fn f(a0: &quorate::View, a1: &quorate::View) { let _: std::result::Result<std::vec::Vec<quorate::PageId>, quorate::ReadError> = <quorate::View>::diff(a0, a1); } };
const _: () = { fn f(a0: &quorate::View) { let _: usize = <quorate::View>::page_size(a0); } };
const _: () = { fn f(x: quorate::View) -> impl std::marker::Send + std::marker::Sync + std::marker::Unpin + std::clone::Clone + std::fmt::Debug { x } };
const _: () = { fn f(x: quorate::Point) -> impl std::convert::From<&'static quorate::View> { x } };

// quorate::Volume
const _: () = { fn f(x: &quorate::Volume) { let quorate::Volume { .. } = x;  } };
const _: () = { fn f(a0: &quorate::Volume, a1: quorate::backup::Bucket) { let _: std::result::Result<(), quorate::RemoteError> = <quorate::Volume>::set_upstream(a0, a1); } };
const _: () = { fn f(a0: &quorate::Volume) { let _: std::vec::Vec<(u64, quorate::HistoryBreak)> = <quorate::Volume>::history_breaks(a0); } };
const _: () = { fn f(a0: &quorate::Volume, a1: quorate::Cold) { let _: std::result::Result<(), quorate::ColdError> = <quorate::Volume>::set_cold(a0, a1); } };
const _: () = { fn f(a0: &quorate::Volume, a1: std::time::Duration) { let _: std::result::Result<bool, quorate::ColdError> = <quorate::Volume>::wait_cold(a0, a1); } };
const _: () = { fn f(a0: impl std::convert::Into<quorate::Placement>, a1: &quorate::Options) { let _: std::vec::Vec<quorate::Relative> = <quorate::Volume>::family(a0, a1); } };
const _: () = { fn f(a0: &quorate::Volume, a1: &str, a2: std::option::Option<quorate::Point>) { let _: std::result::Result<quorate::Fork, quorate::ForkError> = <quorate::Volume>::reset_fork(a0, a1, a2); } };
const _: () = { fn f(a0: &quorate::Volume, a1: std::option::Option<quorate::Point>, a2: &quorate::Options) { let _: std::result::Result<quorate::Volume, quorate::ForkError> = <quorate::Volume>::scratch_fork(a0, a1, a2); } };
const _: () = { fn f(a0: &quorate::Volume, a1: &str, a2: std::option::Option<quorate::Point>) { let _: std::result::Result<quorate::Fork, quorate::ForkError> = <quorate::Volume>::create_fork(a0, a1, a2); } };
const _: () = { fn f(a0: &quorate::Volume, a1: &str, a2: std::option::Option<quorate::Point>) { let _: std::result::Result<quorate::Fork, quorate::ForkError> = <quorate::Volume>::create_fork_without_backup(a0, a1, a2); } };
const _: () = { fn f(a0: &quorate::Volume, a1: &str, a2: &quorate::Options) { let _: std::result::Result<quorate::Volume, quorate::ForkError> = <quorate::Volume>::open_fork(a0, a1, a2); } };
const _: () = { fn f(a0: &quorate::Volume, a1: &str) { let _: std::result::Result<(), quorate::ForkError> = <quorate::Volume>::remove_fork(a0, a1); } };
const _: () = { fn f(a0: &quorate::Volume) { let _: std::vec::Vec<quorate::Fork> = <quorate::Volume>::forks(a0); } };
const _: () = { fn f(a0: &quorate::Volume) { let _: bool = <quorate::Volume>::is_fork(a0); } };
const _: () = { fn f(a0: &quorate::Volume) { let _: std::option::Option<std::string::String> = <quorate::Volume>::why_unheld(a0); } };
const _: () = { fn f(a0: &quorate::Volume, a1: &str) { let _: std::result::Result<quorate::Snapshot, quorate::HistoryError> = <quorate::Volume>::snapshot(a0, a1); } };
const _: () = { fn f(a0: &quorate::Volume) { let _: std::vec::Vec<quorate::Snapshot> = <quorate::Volume>::snapshots(a0); } };
const _: () = { fn f(a0: &quorate::Volume, a1: &str) { let _: std::result::Result<(), quorate::HistoryError> = <quorate::Volume>::delete_snapshot(a0, a1); } };
const _: () = { fn f(a0: &quorate::Volume) { let _: std::result::Result<(), quorate::HistoryError> = <quorate::Volume>::forget_rewinds(a0); } };
const _: () = { fn f(a0: &quorate::Volume, a1: std::time::Duration, a2: u64) { let _: std::result::Result<(), quorate::HistoryError> = <quorate::Volume>::set_window(a0, a1, a2); } };
const _: () = { fn f(a0: &quorate::Volume, a1: impl std::convert::Into<quorate::Point>) { let _: std::result::Result<quorate::Moment, quorate::HistoryError> = <quorate::Volume>::find(a0, a1); } };
const _: () = { fn f(a0: &quorate::Volume, a1: impl std::convert::Into<quorate::Point>) { let _: std::result::Result<quorate::View, quorate::HistoryError> = <quorate::Volume>::view_at(a0, a1); } };
const _: () = { fn f(a0: &quorate::Volume, a1: impl std::convert::Into<quorate::Point>) { let _: std::result::Result<quorate::Backtrack, quorate::HistoryError> = <quorate::Volume>::backtrack(a0, a1); } };
const _: () = { fn f(a0: &quorate::Volume) { let _: std::vec::Vec<quorate::PastCheckpoint> = <quorate::Volume>::history(a0); } };
const _: () = { fn f(a0: impl std::convert::Into<quorate::Placement>, a1: &quorate::Options) { let _: std::result::Result<quorate::Member, quorate::OpenError> = <quorate::Volume>::join(a0, a1); } };
const _: () = { fn f(a0: &quorate::Volume, a1: std::time::Duration) { let _: std::result::Result<u64, quorate::HandOverError> = <quorate::Volume>::hand_over(a0, a1); } };
const _: () = { fn f(a0: impl std::convert::Into<quorate::Placement>, a1: &quorate::Options) { let _: std::result::Result<quorate::Volume, quorate::OpenError> = <quorate::Volume>::open_or_create(a0, a1); } };
const _: () = { fn f(a0: impl std::convert::Into<quorate::Placement>, a1: &quorate::Options) { let _: std::result::Result<quorate::Member, quorate::OpenError> = <quorate::Volume>::join_or_create(a0, a1); } };
const _: () = { fn f() { let _: std::result::Result<quorate::Volume, quorate::OpenError> = <quorate::Volume>::temporary(); } };
const _: () = { fn f(a0: &quorate::Options) { let _: std::result::Result<quorate::Volume, quorate::OpenError> = <quorate::Volume>::temporary_with(a0); } };
const _: () = { fn f(a0: impl std::convert::Into<quorate::Placement>, a1: quorate::backup::Bucket, a2: &quorate::Options) { let _: std::result::Result<quorate::backup::Standby, quorate::backup::BackupError> = <quorate::Volume>::follow(a0, a1, a2); } };
const _: () = { fn f(a0: impl std::convert::Into<quorate::Placement>, a1: &quorate::Options) { let _: std::result::Result<quorate::Volume, quorate::OpenError> = <quorate::Volume>::promote_alone(a0, a1); } };
const _: () = { fn f(a0: impl std::convert::Into<quorate::Placement>, a1: &quorate::Options) { let _: std::result::Result<quorate::Volume, quorate::OpenError> = <quorate::Volume>::create(a0, a1); } };
const _: () = { fn f(a0: impl std::convert::Into<quorate::Placement>, a1: &quorate::Options) { let _: std::result::Result<quorate::Volume, quorate::OpenError> = <quorate::Volume>::open(a0, a1); } };
const _: () = { fn f(a0: impl std::convert::Into<quorate::Placement>, a1: &quorate::Options) { let _: std::result::Result<quorate::Volume, quorate::OpenError> = <quorate::Volume>::take_over(a0, a1); } };
const _: () = { fn f(a0: impl std::convert::Into<quorate::Placement>, a1: &quorate::Options) { let _: std::result::Result<quorate::Reader, quorate::OpenError> = <quorate::Volume>::open_read_only(a0, a1); } };
const _: () = { fn f(a0: impl std::convert::Into<quorate::Placement>, a1: &quorate::Options) { let _: std::result::Result<std::vec::Vec<quorate::Branch>, quorate::OpenError> = <quorate::Volume>::branches(a0, a1); } };
const _: () = { fn f(a0: impl std::convert::Into<quorate::Placement>, a1: &quorate::Options, a2: u64) { let _: std::result::Result<std::vec::Vec<std::path::PathBuf>, quorate::OpenError> = <quorate::Volume>::choose_branch(a0, a1, a2); } };
const _: () = { fn f(a0: &quorate::Volume) { let _: quorate::Mtr = <quorate::Volume>::begin(a0); } };
const _: () = { fn f(a0: &quorate::Volume, a1: quorate::PageId) { let _: std::result::Result<quorate::Page, quorate::ReadError> = <quorate::Volume>::read(a0, a1); } };
const _: () = { fn f(a0: &quorate::Volume) { let _: usize = <quorate::Volume>::page_size(a0); } };
const _: () = { fn f(a0: &quorate::Volume) { let _: quorate::View = <quorate::Volume>::view(a0); } };
const _: () = { fn f(a0: &quorate::Volume) { let _: quorate::PageCommit = <quorate::Volume>::sync(a0); } };
const _: () = { fn f(a0: &quorate::Volume, a1: quorate::CommitId) { let _: std::result::Result<bool, quorate::ReadError> = <quorate::Volume>::outcome(a0, a1); } };
const _: () = { fn f(a0: &quorate::Volume) { let _: quorate::Health = <quorate::Volume>::health(a0); } };
const _: () = { fn f(a0: &quorate::Volume) { let _: quorate::Health = <quorate::Volume>::own_health(a0); } };
const _: () = { fn f(a0: &quorate::Volume) { let _: () = <quorate::Volume>::scrub(a0); } };
const _: () = { fn f(a0: &quorate::Volume, a1: bool) { let _: () = <quorate::Volume>::pause_repair(a0, a1); } };
const _: () = { fn f(a0: &quorate::Volume, a1: std::time::Duration) { let _: bool = <quorate::Volume>::wait_repaired(a0, a1); } };
const _: () = { fn f(a0: &quorate::Volume, a1: std::time::Duration) { let _: bool = <quorate::Volume>::compact(a0, a1); } };
const _: () = { fn f(a0: &quorate::Volume, a1: quorate::Keys) { let _: std::result::Result<(), quorate::HistoryError> = <quorate::Volume>::rekey(a0, a1); } };
const _: () = { fn f(a0: &quorate::Volume, a1: std::time::Duration) { let _: std::result::Result<bool, quorate::HistoryError> = <quorate::Volume>::reseal(a0, a1); } };
const _: () = { fn f(a0: &quorate::Volume, a1: quorate::Slot, a2: impl std::convert::AsRef<std::path::Path>) { let _: std::result::Result<std::option::Option<std::path::PathBuf>, quorate::ReplaceError> = <quorate::Volume>::replace(a0, a1, a2); } };
const _: () = { fn f(a0: &quorate::Volume, a1: quorate::Slot) { let _: std::path::PathBuf = <quorate::Volume>::slot_path(a0, a1); } };
const _: () = { fn f(a0: &quorate::Volume, a1: &[quorate::Slot], a2: std::time::Duration) { let _: std::result::Result<(), quorate::ReplaceError> = <quorate::Volume>::drill(a0, a1, a2); } };
const _: () = { fn f(a0: quorate::Volume) { let _: std::result::Result<(), quorate::CloseError> = <quorate::Volume>::close(a0); } };
const _: () = { fn f(x: quorate::Volume) -> impl std::marker::Send + std::marker::Sync + std::marker::Unpin + std::clone::Clone + std::fmt::Debug { x } };

// quorate::Watch
const _: () = { fn f<K, V>(x: &quorate::Watch<K, V>) { let quorate::Watch { .. } = x;  } };
const _: () = { fn f<K: quorate::Key, V: quorate::Value>(a0: quorate::Watch<K, V>, a1: impl std::convert::Into<quorate::Point>) { let _: std::result::Result<quorate::Watch<K, V>, quorate::StoreError> = <quorate::Watch<K, V>>::since(a0, a1); } };
const _: () = { fn f<K: quorate::Key, V: quorate::Value>(a0: &quorate::Watch<K, V>) { let _: quorate::TaggedLsn = <quorate::Watch<K, V>>::lsn(a0); } };
const _: () = { fn f<K: quorate::Key, V: quorate::Value>(a0: &mut quorate::Watch<K, V>) { let _: std::result::Result<quorate::ChangeBatch<K, V>, quorate::StoreError> = <quorate::Watch<K, V>>::wait(a0); } };
const _: () = { fn f<K: quorate::Key, V: quorate::Value>(a0: &mut quorate::Watch<K, V>, a1: std::time::Duration) { let _: std::result::Result<std::option::Option<quorate::ChangeBatch<K, V>>, quorate::StoreError> = <quorate::Watch<K, V>>::wait_for(a0, a1); } };
const _: () = { fn f<K: quorate::Key, V: quorate::Value>(a0: &mut quorate::Watch<K, V>) { let _: quorate::ChangedFuture<'_, K, V> = <quorate::Watch<K, V>>::changed(a0); } };
const _: () = { fn f<K, V>(x: quorate::Watch<K, V>) -> impl std::marker::Send + std::marker::Sync + std::marker::Unpin + std::fmt::Debug { x } };

// quorate::WriteError
const _: () = { fn f(x: &quorate::WriteError) { match x {
    quorate::WriteError::Backup { 0: x0 } => { let _: &quorate::RemoteError = x0; }
    quorate::WriteError::NotShipped { 0: x0 } => { let _: &quorate::RemoteError = x0; }
    quorate::WriteError::Undecodable { 0: x0 } => { let _: &quorate::Undecodable = x0; }
    quorate::WriteError::ImageLength { page: x0, len: x1, page_size: x2 } => { let _: &quorate::PageId = x0; let _: &usize = x1; let _: &u32 = x2; }
    quorate::WriteError::PatchRange { page: x0, offset: x1, len: x2, page_size: x3 } => { let _: &quorate::PageId = x0; let _: &u32 = x1; let _: &usize = x2; let _: &u32 = x3; }
    quorate::WriteError::PatchOrder { page: x0, offset: x1, end: x2 } => { let _: &quorate::PageId = x0; let _: &u32 = x1; let _: &u32 = x2; }
    quorate::WriteError::NoSuchPage { 0: x0 } => { let _: &quorate::PageId = x0; }
    quorate::WriteError::RootPage {  } => {  }
    quorate::WriteError::OutOfPages {  } => {  }
    quorate::WriteError::MtrTooLarge { most: x0 } => { let _: &u64 = x0; }
    quorate::WriteError::Conflict { 0: x0 } => { let _: &quorate::PageId = x0; }
    quorate::WriteError::OutOfSpace { needed: x0 } => { let _: &u64 = x0; }
    quorate::WriteError::VolumeFull { holds: x0, most: x1 } => { let _: &u64 = x0; let _: &u64 = x1; }
    quorate::WriteError::Rewound {  } => {  }
    quorate::WriteError::Unknown { unknown: x0, why: x1 } => { let _: &quorate::CommitId = x0; let _: &std::string::String = x1; }
    quorate::WriteError::ReadOnly { 0: x0 } => { let _: &std::string::String = x0; }
    quorate::WriteError::Read { 0: x0 } => { let _: &quorate::ReadError = x0; }
    quorate::WriteError::Forked {  } => {  }
    quorate::WriteError::Closed {  } => {  }
    quorate::WriteError::Moved {  } => {  }
    _ => {  }
} } };
const _: () = { fn f(a0: &quorate::WriteError) { let _: quorate::ErrorKind = <quorate::WriteError>::kind(a0); } };
const _: () = { fn f(x: quorate::WriteError) -> impl std::marker::Send + std::marker::Sync + std::marker::Unpin + std::fmt::Debug + std::error::Error + std::fmt::Display { x } };
const _: () = { fn f(x: quorate::WriteError) -> impl std::convert::From<quorate::Undecodable> { x } };
const _: () = { fn f(x: quorate::WriteError) -> impl std::convert::From<quorate::ReadError> { x } };
const _: () = { fn f(x: quorate::StoreError) -> impl std::convert::From<quorate::WriteError> { x } };
const _: () = { fn f(x: quorate::backup::BackupError) -> impl std::convert::From<quorate::WriteError> { x } };
const _: () = { fn f(x: quorate::HistoryError) -> impl std::convert::From<quorate::WriteError> { x } };
const _: () = { fn f(x: std::io::Error) -> impl std::convert::From<quorate::WriteError> { x } };
const _: () = { fn f(x: quorate::HandOverError) -> impl std::convert::From<quorate::WriteError> { x } };
const _: () = { fn f(x: quorate::ColdError) -> impl std::convert::From<quorate::WriteError> { x } };

// quorate::WriteFile
const _: () = { fn f<'t>(x: &quorate::WriteFile<'t>) { let quorate::WriteFile { .. } = x;  } };
const _: () = { fn f(a0: &quorate::WriteFile<'_>) { let _: u64 = <quorate::WriteFile<'_>>::len(a0); } };
const _: () = { fn f(a0: &quorate::WriteFile<'_>) { let _: bool = <quorate::WriteFile<'_>>::is_empty(a0); } };
const _: () = { fn f(a0: &quorate::WriteFile<'_>, a1: u64, a2: &mut [u8]) { let _: std::result::Result<usize, quorate::StoreError> = <quorate::WriteFile<'_>>::read_at(a0, a1, a2); } };
const _: () = { fn f(a0: &mut quorate::WriteFile<'_>, a1: u64, a2: &[u8]) { let _: std::result::Result<(), quorate::StoreError> = <quorate::WriteFile<'_>>::write_at(a0, a1, a2); } };
const _: () = { fn f(a0: &mut quorate::WriteFile<'_>, a1: impl std::io::Read) { let _: std::result::Result<u64, quorate::StoreError> = <quorate::WriteFile<'_>>::replace(a0, a1); } };
const _: () = { fn f(a0: &mut quorate::WriteFile<'_>, a1: u64) { let _: std::result::Result<(), quorate::StoreError> = <quorate::WriteFile<'_>>::set_len(a0, a1); } };
const _: () = { fn f<'t>(x: quorate::WriteFile<'t>) -> impl std::marker::Send + std::marker::Sync + std::marker::Unpin { x } };

// quorate::WriteTable
const _: () = { fn f<'t, K: quorate::Key, V: quorate::Value>(x: &quorate::WriteTable<'t, K, V>) { let quorate::WriteTable { .. } = x;  } };
const _: () = { fn f<'k, K: quorate::Key, V: quorate::Countable, How>(a0: &mut quorate::WriteTable<'_, K, V>, a1: impl quorate::AsValue<'k, K, How>, a2: i64) { let _: std::result::Result<(), quorate::StoreError> = <quorate::WriteTable<'_, K, V>>::add::<How>(a0, a1, a2); } };
const _: () = { fn f<'t, 'k, K: quorate::Key, V: quorate::StreamValue, How, R>(a0: &mut quorate::WriteTable<'t, K, V>, a1: impl quorate::AsValue<'k, K, How>, a2: impl std::ops::FnOnce(&mut quorate::ValueWriter<'_, 't, K, V>) -> std::io::Result<R>) { let _: std::result::Result<R, quorate::StoreError> = <quorate::WriteTable<'t, K, V>>::insert_with::<How, R>(a0, a1, a2); } };
const _: () = { fn f<'t, K: quorate::Key, V: quorate::Value>(a0: &mut quorate::WriteTable<'t, K, V>, a1: impl for<'e> std::ops::FnMut(<K as quorate::Value>::SelfType<'e>, <V as quorate::Value>::SelfType<'e>) -> bool) { let _: std::result::Result<(), quorate::StoreError> = <quorate::WriteTable<'t, K, V>>::retain(a0, a1); } };
const _: () = { fn f<'t, K: quorate::Key, V: quorate::Value, How>(a0: &mut quorate::WriteTable<'t, K, V>, a1: impl quorate::KeyRange<K, How>, a2: impl for<'e> std::ops::FnMut(<K as quorate::Value>::SelfType<'e>, <V as quorate::Value>::SelfType<'e>) -> bool) { let _: std::result::Result<(), quorate::StoreError> = <quorate::WriteTable<'t, K, V>>::retain_in::<How>(a0, a1, a2); } };
const _: () = { fn f<'t, K: quorate::Key, V: quorate::Value, F>(a0: &mut quorate::WriteTable<'t, K, V>, a1: F) where F: for<'v> std::ops::FnMut(<K as quorate::Value>::SelfType<'v>, <V as quorate::Value>::SelfType<'v>) -> bool { let _: quorate::Extract<'_, 't, K, V, F> = <quorate::WriteTable<'t, K, V>>::extract::<F>(a0, a1); } };
const _: () = { fn f<'t, K: quorate::Key, V: quorate::Value, How, F>(a0: &mut quorate::WriteTable<'t, K, V>, a1: impl quorate::KeyRange<K, How>, a2: F) where F: for<'v> std::ops::FnMut(<K as quorate::Value>::SelfType<'v>, <V as quorate::Value>::SelfType<'v>) -> bool { let _: quorate::Extract<'_, 't, K, V, F> = <quorate::WriteTable<'t, K, V>>::extract_in::<How, F>(a0, a1, a2); } };
const _: () = { fn f<'t, K: quorate::Key, V: quorate::Value>(a0: &quorate::WriteTable<'t, K, V>) { let _: quorate::Range<'_, K, V> = <quorate::WriteTable<'t, K, V>>::iter(a0); } };
const _: () = { fn f<'t, K: quorate::Key, V: quorate::Value>(a0: &quorate::WriteTable<'t, K, V>) { let _: quorate::RangeKeys<'_, K, V> = <quorate::WriteTable<'t, K, V>>::keys(a0); } };
const _: () = { fn f<'t, 'k, 'v, K: quorate::Key, V: quorate::Value, KeyHow, ValueHow>(a0: &mut quorate::WriteTable<'t, K, V>, a1: impl quorate::AsValue<'k, K, KeyHow>, a2: impl quorate::AsValue<'v, V, ValueHow>) { let _: std::result::Result<(), quorate::StoreError> = <quorate::WriteTable<'t, K, V>>::insert::<KeyHow, ValueHow>(a0, a1, a2); } };
const _: () = { fn f<'t, 'k, K: quorate::Key, V: quorate::Value, How>(a0: &mut quorate::WriteTable<'t, K, V>, a1: impl quorate::AsValue<'k, K, How>) { let _: std::result::Result<(), quorate::StoreError> = <quorate::WriteTable<'t, K, V>>::remove::<How>(a0, a1); } };
const _: () = { fn f<'t, 'k, 'v, K: quorate::Key, V: quorate::Value, KeyHow, ValueHow>(a0: &mut quorate::WriteTable<'t, K, V>, a1: impl quorate::AsValue<'k, K, KeyHow>, a2: impl quorate::AsValue<'v, V, ValueHow>) { let _: std::result::Result<std::option::Option<quorate::Held<V>>, quorate::StoreError> = <quorate::WriteTable<'t, K, V>>::replace::<KeyHow, ValueHow>(a0, a1, a2); } };
const _: () = { fn f<'t, 'k, K: quorate::Key, V: quorate::Value, How>(a0: &mut quorate::WriteTable<'t, K, V>, a1: impl quorate::AsValue<'k, K, How>) { let _: std::result::Result<std::option::Option<quorate::Held<V>>, quorate::StoreError> = <quorate::WriteTable<'t, K, V>>::take::<How>(a0, a1); } };
const _: () = { fn f<'t, K: quorate::Key, V: quorate::Value>(a0: &mut quorate::WriteTable<'t, K, V>) { let _: std::result::Result<std::option::Option<quorate::HeldEntry<K, V>>, quorate::StoreError> = <quorate::WriteTable<'t, K, V>>::pop_first(a0); } };
const _: () = { fn f<'t, K: quorate::Key, V: quorate::Value>(a0: &mut quorate::WriteTable<'t, K, V>) { let _: std::result::Result<std::option::Option<quorate::HeldEntry<K, V>>, quorate::StoreError> = <quorate::WriteTable<'t, K, V>>::pop_last(a0); } };
const _: () = { fn f<'t, 'k, 'v, K: quorate::Key, V: quorate::Value, KeyHow, ValueHow, E: std::convert::Into<std::boxed::Box<dyn std::error::Error + std::marker::Send + std::marker::Sync>>>(a0: &mut quorate::WriteTable<'t, K, V>, a1: impl std::iter::IntoIterator<Item = std::result::Result<(impl quorate::AsValue<'k, K, KeyHow>, impl quorate::AsValue<'v, V, ValueHow>), E>>) { let _: std::result::Result<(), quorate::StoreError> = <quorate::WriteTable<'t, K, V>>::try_load::<KeyHow, ValueHow, E>(a0, a1); } };
const _: () = { fn f<'t, K: quorate::Key, V: quorate::Value>(a0: &mut quorate::WriteTable<'t, K, V>) { let _: std::result::Result<(), quorate::StoreError> = <quorate::WriteTable<'t, K, V>>::clear(a0); } };
const _: () = { fn f<'t, K: quorate::Key, V: quorate::Value>(x: quorate::WriteTable<'t, K, V>) -> impl std::marker::Send + std::marker::Sync + std::marker::Unpin { x } };
const _: () = { fn f<K: quorate::Key, V: quorate::Value>(x: quorate::WriteTable<'_, K, V>) -> impl std::ops::Deref<Target = quorate::ReadTable<K, V>> { x } };
const _: () = { fn f<'r, K: quorate::Key, V: quorate::Value>(x: &'r quorate::WriteTable<'_, K, V>) -> impl std::iter::IntoIterator<Item = std::result::Result<(quorate::Held<K>, quorate::Held<V>), quorate::StoreError>, IntoIter = quorate::Range<'r, K, V>> { x } };

// quorate::WriteTxn
const _: () = { fn f(x: &quorate::WriteTxn) { let quorate::WriteTxn { .. } = x;  } };
const _: () = { fn f(a0: &quorate::WriteTxn, a1: &str) { let _: std::result::Result<quorate::WriteFile<'_>, quorate::StoreError> = <quorate::WriteTxn>::file(a0, a1); } };
const _: () = { fn f(a0: &quorate::WriteTxn, a1: &str) { let _: std::result::Result<bool, quorate::StoreError> = <quorate::WriteTxn>::remove_file(a0, a1); } };
const _: () = { fn f(a0: &quorate::WriteTxn, a1: &str, a2: &str) { let _: std::result::Result<(), quorate::StoreError> = <quorate::WriteTxn>::rename_file(a0, a1, a2); } };
const _: () = { fn f(a0: &quorate::WriteTxn) { let _: std::result::Result<std::vec::Vec<quorate::FileInfo>, quorate::StoreError> = <quorate::WriteTxn>::files(a0); } };
const _: () = { fn f<K: quorate::Key, V: quorate::Value>(a0: &quorate::WriteTxn, a1: quorate::Table<'_, K, V>) { let _: std::result::Result<quorate::WriteTable<'_, K, V>, quorate::StoreError> = <quorate::WriteTxn>::table::<K, V>(a0, a1); } };
const _: () = { fn f(a0: &quorate::WriteTxn, a1: &str) { let _: std::result::Result<bool, quorate::StoreError> = <quorate::WriteTxn>::remove_table(a0, a1); } };
const _: () = { fn f(a0: &quorate::WriteTxn, a1: &str, a2: &str) { let _: std::result::Result<(), quorate::StoreError> = <quorate::WriteTxn>::rename_table(a0, a1, a2); } };
const _: () = { fn f(a0: &quorate::WriteTxn) { let _: std::result::Result<std::vec::Vec<quorate::TableInfo>, quorate::StoreError> = <quorate::WriteTxn>::tables(a0); } };
const _: () = { fn f(a0: quorate::WriteTxn) { let _: std::result::Result<quorate::Commit, quorate::StoreError> = <quorate::WriteTxn>::commit(a0); } };
const _: () = { fn f(x: quorate::WriteTxn) -> impl std::marker::Send + std::marker::Sync + std::marker::Unpin + std::fmt::Debug { x } };

// quorate::backup::Archive
const _: () = { fn f(x: &quorate::backup::Archive) { let quorate::backup::Archive { .. } = x;  } };
const _: () = { fn f(a0: quorate::backup::Bucket, a1: &quorate::Options) { let _: std::result::Result<quorate::backup::Archive, quorate::backup::BackupError> = <quorate::backup::Archive>::open(a0, a1); } };
const _: () = { fn f(a0: quorate::backup::Bucket, a1: u64, a2: &quorate::Options) { let _: std::result::Result<quorate::backup::Archive, quorate::backup::BackupError> = <quorate::backup::Archive>::open_branch(a0, a1, a2); } };
const _: () = { fn f(a0: &quorate::backup::Archive) { let _: std::option::Option<&quorate::RemoteError> = <quorate::backup::Archive>::damage(a0); } };
const _: () = { fn f(a0: &quorate::backup::Archive) { let _: std::option::Option<u64> = <quorate::backup::Archive>::unfinished(a0); } };
const _: () = { fn f(a0: &quorate::backup::Archive) { let _: std::time::Duration = <quorate::backup::Archive>::keep(a0); } };
const _: () = { fn f(a0: &quorate::backup::Archive) { let _: std::result::Result<std::vec::Vec<quorate::Snapshot>, quorate::backup::BackupError> = <quorate::backup::Archive>::snapshots(a0); } };
const _: () = { fn f(a0: &quorate::backup::Archive) { let _: std::result::Result<std::vec::Vec<quorate::PastCheckpoint>, quorate::backup::BackupError> = <quorate::backup::Archive>::history(a0); } };
const _: () = { fn f(a0: &quorate::backup::Archive) { let _: std::vec::Vec<(u64, quorate::Lsn)> = <quorate::backup::Archive>::epochs(a0); } };
const _: () = { fn f(a0: &quorate::backup::Archive) { let _: std::result::Result<std::option::Option<quorate::Sealing>, quorate::backup::BackupError> = <quorate::backup::Archive>::sealing(a0); } };
const _: () = { fn f(a0: &quorate::backup::Archive, a1: std::option::Option<quorate::Point>) { let _: std::result::Result<quorate::Moment, quorate::backup::BackupError> = <quorate::backup::Archive>::find(a0, a1); } };
const _: () = { fn f(a0: &quorate::backup::Archive, a1: std::option::Option<quorate::Point>) { let _: std::result::Result<quorate::View, quorate::backup::BackupError> = <quorate::backup::Archive>::view(a0, a1); } };
const _: () = { fn f(a0: &quorate::backup::Archive) { let _: std::result::Result<quorate::backup::ArchiveStatus, quorate::backup::BackupError> = <quorate::backup::Archive>::status(a0); } };
const _: () = { fn f(a0: &quorate::backup::Archive, a1: &quorate::Reader) { let _: std::result::Result<(), quorate::backup::BackupError> = <quorate::backup::Archive>::check_volume(a0, a1); } };
const _: () = { fn f(a0: &quorate::backup::Archive, a1: bool) { let _: std::result::Result<quorate::backup::Checked, quorate::backup::BackupError> = <quorate::backup::Archive>::verify(a0, a1); } };
const _: () = { fn f(a0: &quorate::backup::Archive, a1: std::option::Option<&quorate::View>) { let _: std::result::Result<u64, quorate::backup::BackupError> = <quorate::backup::Archive>::drill(a0, a1); } };
const _: () = { fn f(a0: &quorate::backup::Archive, a1: std::option::Option<&quorate::View>) { let _: std::result::Result<quorate::backup::Drilled, quorate::backup::BackupError> = <quorate::backup::Archive>::drill_report(a0, a1); } };
const _: () = { fn f(a0: &quorate::backup::Archive) { let _: std::result::Result<std::vec::Vec<std::string::String>, quorate::backup::BackupError> = <quorate::backup::Archive>::forks(a0); } };
const _: () = { fn f(a0: &quorate::backup::Archive) { let _: std::result::Result<std::vec::Vec<std::string::String>, quorate::backup::BackupError> = <quorate::backup::Archive>::forks_left_out(a0); } };
const _: () = { fn f(a0: &quorate::backup::Archive, a1: &str) { let _: std::result::Result<quorate::backup::Archive, quorate::backup::BackupError> = <quorate::backup::Archive>::fork(a0, a1); } };
const _: () = { fn f(a0: &quorate::backup::Archive, a1: std::option::Option<quorate::Point>, a2: impl std::convert::Into<quorate::Placement>) { let _: std::result::Result<quorate::Volume, quorate::backup::BackupError> = <quorate::backup::Archive>::restore(a0, a1, a2); } };
const _: () = { fn f(a0: &quorate::backup::Archive, a1: std::option::Option<quorate::Point>, a2: impl std::convert::Into<quorate::Placement>) { let _: std::result::Result<quorate::backup::Restored, quorate::backup::BackupError> = <quorate::backup::Archive>::restore_report(a0, a1, a2); } };
const _: () = { fn f(x: quorate::backup::Archive) -> impl std::marker::Send + std::marker::Sync + std::marker::Unpin + std::fmt::Debug { x } };

// quorate::backup::ArchiveStatus
const _: () = { fn f(x: &quorate::backup::ArchiveStatus) { let quorate::backup::ArchiveStatus { volume: x0, term: x1, oldest: x2, newest: x3, unbroken_from: x4, encrypted: x5, partly_encrypted: x6, objects: x7, bytes: x8, proved: x9, branches: x10, audit: x11, .. } = x; let _: &uuid::Uuid = x0; let _: &u64 = x1; let _: &quorate::Moment = x2; let _: &quorate::Moment = x3; let _: &quorate::Lsn = x4; let _: &bool = x5; let _: &bool = x6; let _: &u64 = x7; let _: &u64 = x8; let _: &std::option::Option<std::time::SystemTime> = x9; let _: &std::vec::Vec<u64> = x10; let _: &std::option::Option<[u8; 32]> = x11; } };
const _: () = { fn f(x: quorate::backup::ArchiveStatus) -> impl std::marker::Send + std::marker::Sync + std::marker::Unpin + std::panic::UnwindSafe + std::panic::RefUnwindSafe + std::clone::Clone + std::fmt::Debug { x } };

// quorate::backup::Audit
const _: () = { fn f(x: &quorate::backup::Audit) { let quorate::backup::Audit { .. } = x;  } };
const _: () = { fn f(a0: impl std::convert::AsRef<std::path::Path>) { let _: std::io::Result<quorate::backup::Audit> = <quorate::backup::Audit>::open(a0); } };
const _: () = { fn f(a0: &quorate::backup::Audit, a1: quorate::Action, a2: (u64, quorate::Lsn), a3: &str, a4: std::option::Option<&str>) { let _: std::io::Result<()> = <quorate::backup::Audit>::record(a0, a1, a2, a3, a4); } };
const _: () = { fn f(a0: &quorate::backup::Audit, a1: std::option::Option<[u8; 32]>) { let _: std::io::Result<u64> = <quorate::backup::Audit>::verify(a0, a1); } };
const _: () = { fn f(x: quorate::backup::Audit) -> impl std::marker::Send + std::marker::Sync + std::marker::Unpin + std::clone::Clone + std::fmt::Debug { x } };

// quorate::backup::Authority
const _: () = { fn f(x: &quorate::backup::Authority) { let quorate::backup::Authority { .. } = x;  } };
const _: () = { fn f(a0: uuid::Uuid, a1: u32, a2: &quorate::Secret) { let _: quorate::backup::Authority = <quorate::backup::Authority>::new(a0, a1, a2); } };
const _: () = { fn f(a0: quorate::backup::Authority, a1: u32, a2: &quorate::Secret) { let _: quorate::backup::Authority = <quorate::backup::Authority>::also(a0, a1, a2); } };
const _: () = { fn f(a0: quorate::backup::Authority, a1: quorate::backup::Limits) { let _: quorate::backup::Authority = <quorate::backup::Authority>::limits(a0, a1); } };
const _: () = { fn f(a0: quorate::backup::Authority, a1: quorate::backup::Audit) { let _: quorate::backup::Authority = <quorate::backup::Authority>::audit(a0, a1); } };
const _: () = { fn f(a0: &quorate::backup::Authority, a1: &quorate::backup::Grant) { let _: std::result::Result<quorate::backup::Token, quorate::backup::TokenError> = <quorate::backup::Authority>::issue(a0, a1); } };
const _: () = { fn f(a0: &quorate::backup::Authority, a1: uuid::Uuid) { let _: std::result::Result<(), quorate::backup::TokenError> = <quorate::backup::Authority>::revoke(a0, a1); } };
const _: () = { fn f(a0: &quorate::backup::Authority, a1: &str, a2: quorate::backup::Rights) { let _: std::result::Result<quorate::backup::Grant, quorate::backup::TokenError> = <quorate::backup::Authority>::check(a0, a1, a2); } };
const _: () = { fn f(a0: &quorate::backup::Authority, a1: &str, a2: quorate::backup::Usage) { let _: std::time::Duration = <quorate::backup::Authority>::charge(a0, a1, a2); } };
const _: () = { fn f(x: quorate::backup::Authority) -> impl std::marker::Send + std::marker::Sync + std::marker::Unpin + std::fmt::Debug { x } };

// quorate::backup::Backup
const _: () = { fn f(x: &quorate::backup::Backup) { let quorate::backup::Backup { .. } = x;  } };
const _: () = { fn f(a0: quorate::backup::Bucket) { let _: quorate::backup::Backup = <quorate::backup::Backup>::to(a0); } };
const _: () = { fn f(a0: quorate::backup::Backup, a1: std::time::Duration) { let _: quorate::backup::Backup = <quorate::backup::Backup>::rpo(a0, a1); } };
const _: () = { fn f(a0: quorate::backup::Backup, a1: std::time::Duration) { let _: quorate::backup::Backup = <quorate::backup::Backup>::synchronous(a0, a1); } };
const _: () = { fn f(a0: quorate::backup::Backup) { let _: quorate::backup::Backup = <quorate::backup::Backup>::asynchronous(a0); } };
const _: () = { fn f(a0: quorate::backup::Backup, a1: quorate::backup::Late) { let _: quorate::backup::Backup = <quorate::backup::Backup>::late(a0, a1); } };
const _: () = { fn f(a0: quorate::backup::Backup, a1: std::time::Duration) { let _: quorate::backup::Backup = <quorate::backup::Backup>::keep(a0, a1); } };
const _: () = { fn f(a0: quorate::backup::Backup, a1: u64) { let _: quorate::backup::Backup = <quorate::backup::Backup>::hold(a0, a1); } };
const _: () = { fn f(a0: quorate::backup::Backup, a1: std::time::Duration) { let _: quorate::backup::Backup = <quorate::backup::Backup>::drill(a0, a1); } };
const _: () = { fn f(a0: quorate::backup::Backup, a1: std::time::Duration) { let _: quorate::backup::Backup = <quorate::backup::Backup>::claim_wait(a0, a1); } };
const _: () = { fn f(a0: quorate::backup::Backup, a1: bool) { let _: quorate::backup::Backup = <quorate::backup::Backup>::plain(a0, a1); } };
const _: () = { fn f(a0: quorate::backup::Backup, a1: bool) { let _: quorate::backup::Backup = <quorate::backup::Backup>::adopt(a0, a1); } };
const _: () = { fn f(a0: quorate::backup::Backup, a1: bool) { let _: quorate::backup::Backup = <quorate::backup::Backup>::anew(a0, a1); } };
const _: () = { fn f(a0: quorate::backup::Backup, a1: bool) { let _: quorate::backup::Backup = <quorate::backup::Backup>::start_empty(a0, a1); } };
const _: () = { fn f(x: quorate::backup::Backup) -> impl std::marker::Send + std::marker::Sync + std::marker::Unpin + std::clone::Clone + std::fmt::Debug { x } };

// quorate::backup::BackupError
const _: () = { fn f(x: &quorate::backup::BackupError) { match x {
    quorate::backup::BackupError::Remote { 0: x0 } => { let _: &quorate::RemoteError = x0; }
    quorate::backup::BackupError::Key { 0: x0 } => { let _: &quorate::KeyError = x0; }
    quorate::backup::BackupError::NotKept { 0: x0 } => { let _: &std::string::String = x0; }
    quorate::backup::BackupError::Mismatch { 0: x0 } => { let _: &std::string::String = x0; }
    quorate::backup::BackupError::Differs { page: x0, lsn: x1 } => { let _: &quorate::PageId = x0; let _: &quorate::Lsn = x1; }
    quorate::backup::BackupError::Open { 0: x0 } => { let _: &quorate::OpenError = x0; }
    quorate::backup::BackupError::Read { 0: x0 } => { let _: &quorate::ReadError = x0; }
    quorate::backup::BackupError::Write { 0: x0 } => { let _: &quorate::WriteError = x0; }
    quorate::backup::BackupError::History { 0: x0 } => { let _: &quorate::HistoryError = x0; }
    quorate::backup::BackupError::Follow { 0: x0 } => { let _: &quorate::FollowError = x0; }
    quorate::backup::BackupError::Unsettled { 0: x0 } => { let _: &quorate::Unsettled = x0; }
    quorate::backup::BackupError::SwitchUnfinished { 0: x0 } => { let _: &std::boxed::Box<quorate::backup::BackupError> = x0; }
    quorate::backup::BackupError::Close { 0: x0 } => { let _: &quorate::CloseError = x0; }
    quorate::backup::BackupError::Fork { name: x0, cause: x1 } => { let _: &std::string::String = x0; let _: &std::boxed::Box<quorate::backup::BackupError> = x1; }
    quorate::backup::BackupError::Ask { 0: x0 } => { let _: &quorate::AskError = x0; }
    _ => {  }
} } };
const _: () = { fn f(a0: &quorate::backup::BackupError) { let _: quorate::ErrorKind = <quorate::backup::BackupError>::kind(a0); } };
const _: () = { fn f(x: quorate::backup::BackupError) -> impl std::marker::Send + std::marker::Sync + std::marker::Unpin + std::fmt::Debug + std::error::Error + std::fmt::Display { x } };
const _: () = { fn f(x: quorate::backup::BackupError) -> impl std::convert::From<quorate::RemoteError> { x } };
const _: () = { fn f(x: quorate::backup::BackupError) -> impl std::convert::From<quorate::KeyError> { x } };
const _: () = { fn f(x: quorate::backup::BackupError) -> impl std::convert::From<quorate::WriteError> { x } };
const _: () = { fn f(x: quorate::backup::BackupError) -> impl std::convert::From<quorate::FollowError> { x } };
const _: () = { fn f(x: quorate::backup::BackupError) -> impl std::convert::From<quorate::CloseError> { x } };
const _: () = { fn f(x: quorate::backup::BackupError) -> impl std::convert::From<quorate::AskError> { x } };
const _: () = { fn f(x: quorate::backup::BackupError) -> impl std::convert::From<quorate::ReadError> { x } };
const _: () = { fn f(x: quorate::backup::BackupError) -> impl std::convert::From<quorate::OpenError> { x } };
const _: () = { fn f(x: quorate::backup::BackupError) -> impl std::convert::From<quorate::HistoryError> { x } };

// quorate::backup::Bucket
const _: () = { fn f(x: &quorate::backup::Bucket) { let quorate::backup::Bucket { .. } = x;  } };
const _: () = { fn f(a0: &str) { let _: std::result::Result<quorate::backup::Bucket, quorate::RemoteError> = <quorate::backup::Bucket>::url(a0); } };
const _: () = { fn f(a0: impl std::convert::AsRef<std::path::Path>) { let _: std::result::Result<quorate::backup::Bucket, quorate::RemoteError> = <quorate::backup::Bucket>::directory(a0); } };
const _: () = { fn f<S: std::io::Read + std::io::Write + std::marker::Send + 'static>(a0: &str, a1: &str, a2: impl std::ops::Fn() -> std::io::Result<S> + std::marker::Send + std::marker::Sync + 'static) { let _: quorate::backup::Bucket = <quorate::backup::Bucket>::stream::<S>(a0, a1, a2); } };
const _: () = { fn f(a0: &str, a1: impl quorate::backup::ObjectStore + 'static) { let _: quorate::backup::Bucket = <quorate::backup::Bucket>::new(a0, a1); } };
const _: () = { fn f(a0: &quorate::backup::Bucket) { let _: &str = <quorate::backup::Bucket>::name(a0); } };
const _: () = { fn f(a0: &quorate::backup::Bucket) { let _: &std::sync::Arc<dyn quorate::backup::ObjectStore> = <quorate::backup::Bucket>::store(a0); } };
const _: () = { fn f(x: quorate::backup::Bucket) -> impl std::marker::Send + std::marker::Sync + std::marker::Unpin + std::clone::Clone + std::fmt::Debug { x } };

// quorate::backup::Checked
const _: () = { fn f(x: &quorate::backup::Checked) { let quorate::backup::Checked { pieces: x0, bytes: x1, .. } = x; let _: &u64 = x0; let _: &u64 = x1; } };
const _: () = { fn f(x: quorate::backup::Checked) -> impl std::marker::Send + std::marker::Sync + std::marker::Unpin + std::panic::UnwindSafe + std::panic::RefUnwindSafe + std::clone::Clone + std::marker::Copy + std::fmt::Debug + std::default::Default { x } };

// quorate::backup::Drilled
const _: () = { fn f(x: &quorate::backup::Drilled) { let quorate::backup::Drilled { pages: x0, no_proof: x1, .. } = x; let _: &u64 = x0; let _: &std::option::Option<quorate::RemoteError> = x1; } };
const _: () = { fn f(x: quorate::backup::Drilled) -> impl std::marker::Send + std::marker::Sync + std::marker::Unpin + std::panic::UnwindSafe + std::panic::RefUnwindSafe + std::clone::Clone + std::fmt::Debug { x } };

// quorate::backup::Grant
const _: () = { fn f(x: &quorate::backup::Grant) { let quorate::backup::Grant { subject: x0, rights: x1, state: x2, pages: x3, expires: x4, .. } = x; let _: &std::string::String = x0; let _: &quorate::backup::Rights = x1; let _: &std::option::Option<quorate::Lsn> = x2; let _: &std::ops::Range<quorate::PageId> = x3; let _: &std::time::SystemTime = x4; } };
const _: () = { fn f(a0: &str, a1: quorate::backup::Rights) { let _: quorate::backup::Grant = <quorate::backup::Grant>::new(a0, a1); } };
const _: () = { fn f(x: quorate::backup::Grant) -> impl std::marker::Send + std::marker::Sync + std::marker::Unpin + std::panic::UnwindSafe + std::panic::RefUnwindSafe + std::clone::Clone + std::cmp::PartialEq + std::cmp::Eq + std::fmt::Debug { x } };

// quorate::backup::Late
const _: () = { fn f(x: &quorate::backup::Late) { match x {
    quorate::backup::Late::Tell {  } => {  }
    quorate::backup::Late::Hold {  } => {  }
    _ => {  }
} } };
const _: () = { fn f(x: quorate::backup::Late) -> impl std::marker::Send + std::marker::Sync + std::marker::Unpin + std::panic::UnwindSafe + std::panic::RefUnwindSafe + std::clone::Clone + std::marker::Copy + std::cmp::PartialEq + std::cmp::Eq + std::fmt::Debug + std::default::Default { x } };

// quorate::backup::Limits
const _: () = { fn f(x: &quorate::backup::Limits) { let quorate::backup::Limits { commits: x0, bytes: x1, views: x2 } = x; let _: &std::option::Option<u64> = x0; let _: &std::option::Option<u64> = x1; let _: &std::option::Option<u64> = x2; } };
const _: () = { fn f(x: quorate::backup::Limits) -> impl std::marker::Send + std::marker::Sync + std::marker::Unpin + std::panic::UnwindSafe + std::panic::RefUnwindSafe + std::clone::Clone + std::marker::Copy + std::fmt::Debug + std::default::Default { x } };

// quorate::backup::ObjectStore
const _: () = { fn f(a0: &Own, a1: &str, a2: &[u8]) { let _: std::io::Result<bool> = <Own as quorate::backup::ObjectStore>::create(a0, a1, a2); } };
const _: () = { fn f(a0: &Own, a1: &str, a2: std::ops::Range<u64>) { let _: std::io::Result<std::option::Option<std::vec::Vec<u8>>> = <Own as quorate::backup::ObjectStore>::read(a0, a1, a2); } };
const _: () = { fn f(a0: &Own, a1: &str, a2: &str, a3: usize) { let _: std::io::Result<std::vec::Vec<(std::string::String, u64)>> = <Own as quorate::backup::ObjectStore>::list(a0, a1, a2, a3); } };
const _: () = { fn f(a0: &Own, a1: &[std::string::String]) { let _: std::io::Result<()> = <Own as quorate::backup::ObjectStore>::remove(a0, a1); } };
const _: () = { impl quorate::backup::ObjectStore for Own {
    fn create(self: &Own, _: &str, _: &[u8]) -> std::io::Result<bool> { unreachable!() }
    fn read(self: &Own, _: &str, _: std::ops::Range<u64>) -> std::io::Result<std::option::Option<std::vec::Vec<u8>>> { unreachable!() }
    fn list(self: &Own, _: &str, _: &str, _: usize) -> std::io::Result<std::vec::Vec<(std::string::String, u64)>> { unreachable!() }
    fn remove(self: &Own, _: &[std::string::String]) -> std::io::Result<()> { unreachable!() }
} };

// quorate::backup::Restored
const _: () = { fn f(x: &quorate::backup::Restored) { let quorate::backup::Restored { volume: x0, forks: x1, forks_left_out: x2, .. } = x; let _: &quorate::Volume = x0; let _: &std::vec::Vec<(std::string::String, quorate::Moment)> = x1; let _: &std::vec::Vec<(std::string::String, std::string::String)> = x2; } };
const _: () = { fn f(x: quorate::backup::Restored) -> impl std::marker::Send + std::marker::Sync + std::marker::Unpin + std::fmt::Debug { x } };

// quorate::backup::Rights
const _: () = { fn f(x: &quorate::backup::Rights) { let quorate::backup::Rights { .. } = x;  } };
const _: () = { const C: quorate::backup::Rights = <quorate::backup::Rights>::READ; };
const _: () = { const C: quorate::backup::Rights = <quorate::backup::Rights>::WRITE; };
const _: () = { const C: quorate::backup::Rights = <quorate::backup::Rights>::SNAPSHOT; };
const _: () = { const C: quorate::backup::Rights = <quorate::backup::Rights>::REWIND; };
const _: () = { const C: quorate::backup::Rights = <quorate::backup::Rights>::ADMIN; };
const _: () = { fn f(x: quorate::backup::Rights) -> impl std::marker::Send + std::marker::Sync + std::marker::Unpin + std::panic::UnwindSafe + std::panic::RefUnwindSafe + std::clone::Clone + std::marker::Copy + std::cmp::PartialEq + std::cmp::Eq + std::fmt::Debug { x } };
const _: () = { fn f(x: quorate::backup::Rights) -> impl std::ops::BitOr<Output = quorate::backup::Rights> { x } };

// quorate::backup::Site
const _: () = { fn f(x: &quorate::backup::Site) { let quorate::backup::Site { .. } = x;  } };
const _: () = { fn f(a0: impl std::convert::Into<quorate::Placement>, a1: quorate::backup::Bucket, a2: &quorate::Options) { let _: std::result::Result<quorate::backup::Site, quorate::backup::BackupError> = <quorate::backup::Site>::start(a0, a1, a2); } };
const _: () = { fn f(a0: &quorate::backup::Site, a1: std::option::Option<u8>) { let _: () = <quorate::backup::Site>::set_tier(a0, a1); } };
const _: () = { fn f(a0: &quorate::backup::Site) { let _: quorate::backup::SiteHealth = <quorate::backup::Site>::health(a0); } };
const _: () = { fn f(a0: &quorate::backup::Site, a1: std::time::Duration, a2: impl std::ops::Fn(&quorate::backup::SiteHealth) -> bool) { let _: bool = <quorate::backup::Site>::wait(a0, a1, a2); } };
const _: () = { fn f(a0: &quorate::backup::Site, a1: &quorate::Options) { let _: std::result::Result<quorate::Member, quorate::OpenError> = <quorate::backup::Site>::join(a0, a1); } };
const _: () = { fn f(x: quorate::backup::Site) -> impl std::marker::Send + std::marker::Sync + std::marker::Unpin + std::fmt::Debug { x } };

// quorate::backup::SiteHealth
const _: () = { fn f(x: &quorate::backup::SiteHealth) { let quorate::backup::SiteHealth { role: x0, standby: x1, primary: x2, trouble: x3, .. } = x; let _: &quorate::backup::SiteRole = x0; let _: &std::option::Option<quorate::backup::StandbyHealth> = x1; let _: &std::option::Option<std::string::String> = x2; let _: &std::option::Option<std::string::String> = x3; } };
const _: () = { fn f(x: quorate::backup::SiteHealth) -> impl std::marker::Send + std::marker::Sync + std::marker::Unpin + std::panic::UnwindSafe + std::panic::RefUnwindSafe + std::clone::Clone + std::fmt::Debug + std::default::Default { x } };

// quorate::backup::SiteRecord
const _: () = { fn f(x: &quorate::backup::SiteRecord) { let quorate::backup::SiteRecord { volume: x0, name: x1, is_primary: x2, lsn: x3, tier: x4, error: x5, is_starting: x6, is_silent: x7, has_left: x8, .. } = x; let _: &uuid::Uuid = x0; let _: &std::string::String = x1; let _: &bool = x2; let _: &quorate::Lsn = x3; let _: &std::option::Option<u8> = x4; let _: &std::option::Option<std::string::String> = x5; let _: &bool = x6; let _: &bool = x7; let _: &bool = x8; } };
const _: () = { fn f(a0: &quorate::backup::SiteRecord) { let _: bool = <quorate::backup::SiteRecord>::is_ready(a0); } };
const _: () = { fn f(x: quorate::backup::SiteRecord) -> impl std::marker::Send + std::marker::Sync + std::marker::Unpin + std::panic::UnwindSafe + std::panic::RefUnwindSafe + std::clone::Clone + std::cmp::PartialEq + std::cmp::Eq + std::fmt::Debug + std::default::Default { x } };

// quorate::backup::SiteRole
const _: () = { fn f(x: &quorate::backup::SiteRole) { match x {
    quorate::backup::SiteRole::Primary {  } => {  }
    quorate::backup::SiteRole::Standby {  } => {  }
    quorate::backup::SiteRole::Replaced {  } => {  }
    _ => {  }
} } };
const _: () = { fn f(x: quorate::backup::SiteRole) -> impl std::marker::Send + std::marker::Sync + std::marker::Unpin + std::panic::UnwindSafe + std::panic::RefUnwindSafe + std::clone::Clone + std::marker::Copy + std::cmp::PartialEq + std::cmp::Eq + std::fmt::Debug + std::default::Default { x } };

// quorate::backup::Sites
const _: () = { fn f(x: &quorate::backup::Sites) { let quorate::backup::Sites { records: x0, is_paused: x1, .. } = x; let _: &std::vec::Vec<quorate::backup::SiteRecord> = x0; let _: &bool = x1; } };
const _: () = { fn f(a0: &quorate::backup::Bucket) { let _: std::result::Result<quorate::backup::Sites, quorate::backup::BackupError> = <quorate::backup::Sites>::read(a0); } };
const _: () = { fn f(a0: &quorate::backup::Sites, a1: &str) { let _: std::result::Result<&quorate::backup::SiteRecord, quorate::backup::BackupError> = <quorate::backup::Sites>::find(a0, a1); } };
const _: () = { fn f(a0: &quorate::backup::Bucket, a1: &str) { let _: std::result::Result<std::string::String, quorate::backup::BackupError> = <quorate::backup::Sites>::forget(a0, a1); } };
const _: () = { fn f(a0: &quorate::backup::Bucket, a1: bool) { let _: std::result::Result<(), quorate::backup::BackupError> = <quorate::backup::Sites>::pause(a0, a1); } };
const _: () = { fn f(x: quorate::backup::Sites) -> impl std::marker::Send + std::marker::Sync + std::marker::Unpin + std::panic::UnwindSafe + std::panic::RefUnwindSafe + std::clone::Clone + std::cmp::PartialEq + std::cmp::Eq + std::fmt::Debug + std::default::Default { x } };

// quorate::backup::Standby
const _: () = { fn f(x: &quorate::backup::Standby) { let quorate::backup::Standby { .. } = x;  } };
const _: () = { fn f(a0: &quorate::backup::Standby) { let _: quorate::backup::StandbyHealth = <quorate::backup::Standby>::health(a0); } };
const _: () = { fn f(a0: &quorate::backup::Standby) { let _: () = <quorate::backup::Standby>::wake(a0); } };
const _: () = { fn f(a0: &quorate::backup::Standby, a1: std::time::Duration, a2: impl std::ops::Fn(&quorate::backup::StandbyHealth) -> bool) { let _: bool = <quorate::backup::Standby>::wait(a0, a1, a2); } };
const _: () = { fn f(a0: quorate::backup::Standby, a1: std::option::Option<quorate::Lsn>) { let _: std::result::Result<quorate::Volume, quorate::backup::BackupError> = <quorate::backup::Standby>::promote(a0, a1); } };
const _: () = { fn f(x: quorate::backup::Standby) -> impl std::marker::Send + std::marker::Sync + std::marker::Unpin + std::fmt::Debug { x } };

// quorate::backup::StandbyHealth
const _: () = { fn f(x: &quorate::backup::StandbyHealth) { let quorate::backup::StandbyHealth { lsn: x0, committed: x1, level: x2, bytes_left: x3, dropped: x4, dropped_in_forks: x5, trouble: x6, stopped: x7, conditions: x8, .. } = x; let _: &quorate::Lsn = x0; let _: &std::option::Option<std::time::SystemTime> = x1; let _: &std::option::Option<std::time::SystemTime> = x2; let _: &u64 = x3; let _: &std::option::Option<(quorate::Lsn, quorate::Lsn)> = x4; let _: &std::vec::Vec<(std::string::String, quorate::Lsn, quorate::Lsn)> = x5; let _: &std::option::Option<std::string::String> = x6; let _: &bool = x7; let _: &std::vec::Vec<quorate::Condition> = x8; } };
const _: () = { fn f(x: quorate::backup::StandbyHealth) -> impl std::marker::Send + std::marker::Sync + std::marker::Unpin + std::panic::UnwindSafe + std::panic::RefUnwindSafe + std::clone::Clone + std::fmt::Debug + std::default::Default { x } };

// quorate::backup::Token
const _: () = { fn f(x: &quorate::backup::Token) { let quorate::backup::Token { .. } = x;  } };
const _: () = { fn f(a0: &quorate::backup::Token) { let _: uuid::Uuid = <quorate::backup::Token>::id(a0); } };
const _: () = { fn f(a0: &quorate::backup::Token, a1: &quorate::backup::Grant) { let _: std::result::Result<quorate::backup::Token, quorate::backup::TokenError> = <quorate::backup::Token>::narrow(a0, a1); } };
const _: () = { fn f(x: quorate::backup::Token) -> impl std::marker::Send + std::marker::Sync + std::marker::Unpin + std::panic::UnwindSafe + std::panic::RefUnwindSafe + std::clone::Clone + std::fmt::Display + std::fmt::Debug { x } };
const _: () = { fn f(x: quorate::backup::Token) -> impl std::str::FromStr<Err = quorate::backup::TokenError> { x } };

// quorate::backup::TokenError
const _: () = { fn f(x: &quorate::backup::TokenError) { match x {
    quorate::backup::TokenError::Invalid {  } => {  }
    quorate::backup::TokenError::Expired {  } => {  }
    quorate::backup::TokenError::Revoked {  } => {  }
    quorate::backup::TokenError::Denied {  } => {  }
    quorate::backup::TokenError::Limit { 0: x0 } => { let _: &&'static str = x0; }
    _ => {  }
} } };
const _: () = { fn f(a0: &quorate::backup::TokenError) { let _: quorate::ErrorKind = <quorate::backup::TokenError>::kind(a0); } };
const _: () = { fn f(x: quorate::backup::TokenError) -> impl std::marker::Send + std::marker::Sync + std::marker::Unpin + std::panic::UnwindSafe + std::panic::RefUnwindSafe + std::clone::Clone + std::cmp::PartialEq + std::cmp::Eq + std::fmt::Debug + std::error::Error + std::fmt::Display { x } };

// quorate::backup::Usage
const _: () = { fn f(x: &quorate::backup::Usage) { match x {
    quorate::backup::Usage::Commit {  } => {  }
    quorate::backup::Usage::Bytes { 0: x0 } => { let _: &u64 = x0; }
    quorate::backup::Usage::View {  } => {  }
} } };
const _: () = { fn f(x: quorate::backup::Usage) -> impl std::marker::Send + std::marker::Sync + std::marker::Unpin + std::panic::UnwindSafe + std::panic::RefUnwindSafe + std::clone::Clone + std::marker::Copy + std::fmt::Debug { x } };

// quorate::backup::force_asynchronous
const _: () = { fn f(a0: impl std::convert::Into<quorate::Placement>, a1: &quorate::Options) { let _: std::result::Result<(), quorate::backup::BackupError> = quorate::backup::force_asynchronous(a0, a1); } };

// quorate::backup::record_drill
const _: () = { fn f(a0: impl std::convert::Into<quorate::Placement>, a1: &quorate::Options, a2: std::option::Option<&str>) { let _: std::result::Result<(), quorate::backup::BackupError> = quorate::backup::record_drill(a0, a1, a2); } };

// quorate::backup::record_verify
const _: () = { fn f(a0: impl std::convert::Into<quorate::Placement>, a1: &quorate::Options, a2: std::option::Option<&str>) { let _: std::result::Result<(), quorate::backup::BackupError> = quorate::backup::record_verify(a0, a1, a2); } };

// quorate::backup::serve
const _: () = { fn f(a0: &quorate::backup::Bucket, a1: impl std::io::Read + std::io::Write, a2: std::option::Option<&quorate::backup::Authority>) { let _: std::io::Result<()> = quorate::backup::serve(a0, a1, a2); } };

// quorate::backup::set_commit_mode
const _: () = { fn f(a0: impl std::convert::Into<quorate::Placement>, a1: &quorate::backup::Backup, a2: &quorate::Options) { let _: std::result::Result<(), quorate::backup::BackupError> = quorate::backup::set_commit_mode(a0, a1, a2); } };

// quorate::backup::ship
const _: () = { fn f(a0: impl std::convert::Into<quorate::Placement>, a1: &quorate::backup::Backup, a2: &quorate::Options, a3: impl std::ops::Fn() -> bool) { let _: std::result::Result<quorate::Lsn, quorate::backup::BackupError> = quorate::backup::ship(a0, a1, a2, a3); } };

// quorate::backup::stop
const _: () = { fn f(a0: impl std::convert::Into<quorate::Placement>, a1: &quorate::Options) { let _: std::result::Result<bool, quorate::backup::BackupError> = quorate::backup::stop(a0, a1); } };

// quorate::backup::switch_over
const _: () = { fn f(a0: impl std::convert::Into<quorate::Placement>, a1: &quorate::backup::Backup, a2: &quorate::Options) { let _: std::result::Result<quorate::Lsn, quorate::backup::BackupError> = quorate::backup::switch_over(a0, a1, a2); } };

// quorate::backup::switch_over_to
const _: () = { fn f(a0: impl std::convert::Into<quorate::Placement>, a1: &quorate::backup::Backup, a2: &quorate::Options, a3: &str) { let _: std::result::Result<quorate::Lsn, quorate::backup::BackupError> = quorate::backup::switch_over_to(a0, a1, a2, a3); } };

// quorate::mount::Mount
const _: () = { fn f(x: &quorate::mount::Mount) { let quorate::mount::Mount { .. } = x;  } };
const _: () = { fn f(a0: &quorate::Store, a1: impl std::convert::AsRef<std::path::Path>, a2: impl std::ops::Fn(quorate::mount::Notice) + std::marker::Send + std::marker::Sync + 'static) { let _: std::result::Result<quorate::mount::Mount, quorate::mount::MountError> = <quorate::mount::Mount>::new(a0, a1, a2); } };
const _: () = { fn f(a0: quorate::mount::Mount) { let _: std::result::Result<quorate::mount::Mount, quorate::mount::MountError> = <quorate::mount::Mount>::queue_writes(a0); } };
const _: () = { fn f(a0: &quorate::mount::Mount) { let _: () = <quorate::mount::Mount>::keep_stored_files_private(a0); } };
const _: () = { fn f(a0: &quorate::mount::Mount, a1: impl std::convert::Into<std::path::PathBuf>) { let _: std::io::Result<()> = <quorate::mount::Mount>::keep_temporary_files_apart(a0, a1); } };
const _: () = { fn f(a0: &quorate::mount::Mount, a1: u64) { let _: bool = <quorate::mount::Mount>::cache_postgres(a0, a1); } };
const _: () = { fn f(a0: quorate::mount::Mount) { let _: std::result::Result<(), quorate::mount::MountError> = <quorate::mount::Mount>::unmount(a0); } };
const _: () = { fn f(x: quorate::mount::Mount) -> impl std::marker::Send + std::marker::Sync + std::marker::Unpin + std::fmt::Debug { x } };

// quorate::mount::MountError
const _: () = { fn f(x: &quorate::mount::MountError) { match x {
    quorate::mount::MountError::Store { 0: x0 } => { let _: &quorate::StoreError = x0; }
    quorate::mount::MountError::Mounted { 0: x0 } => { let _: &std::path::PathBuf = x0; }
    quorate::mount::MountError::Directory { path: x0, source: x1 } => { let _: &std::path::PathBuf = x0; let _: &std::io::Error = x1; }
    quorate::mount::MountError::Fuse { path: x0, source: x1 } => { let _: &std::path::PathBuf = x0; let _: &std::io::Error = x1; }
    quorate::mount::MountError::Unmount { path: x0, source: x1 } => { let _: &std::path::PathBuf = x0; let _: &std::io::Error = x1; }
    _ => {  }
} } };
const _: () = { fn f(a0: &quorate::mount::MountError) { let _: quorate::ErrorKind = <quorate::mount::MountError>::kind(a0); } };
const _: () = { fn f(x: quorate::mount::MountError) -> impl std::marker::Send + std::marker::Sync + std::marker::Unpin + std::fmt::Debug + std::error::Error + std::fmt::Display { x } };
const _: () = { fn f(x: quorate::mount::MountError) -> impl std::convert::From<quorate::StoreError> { x } };

// quorate::mount::Notice
const _: () = { fn f(x: &quorate::mount::Notice) { match x {
    quorate::mount::Notice::Failed { 0: x0 } => { let _: &quorate::StoreError = x0; }
    quorate::mount::Notice::PostgreSql {  } => {  }
    quorate::mount::Notice::MariaDb {  } => {  }
    quorate::mount::Notice::SplitWrite {  } => {  }
    quorate::mount::Notice::Unmounted {  } => {  }
    quorate::mount::Notice::NotCommitted { 0: x0 } => { let _: &quorate::StoreError = x0; }
    quorate::mount::Notice::PartOfPage {  } => {  }
    _ => {  }
} } };
const _: () = { fn f(x: quorate::mount::Notice) -> impl std::marker::Send + std::marker::Sync + std::marker::Unpin + std::fmt::Debug + std::fmt::Display { x } };

// quorate::mount::TEMPORARY_DIRECTORY
const _: () = { const C: &str = quorate::mount::TEMPORARY_DIRECTORY; };

// quorate::mount::lack_of_space
const _: () = { fn f(a0: &quorate::Reader, a1: &quorate::Health) { let _: std::result::Result<std::option::Option<quorate::Condition>, quorate::ReadError> = quorate::mount::lack_of_space(a0, a1); } };

// quorate::sim::Failure
const _: () = { fn f(x: &quorate::sim::Failure) { let quorate::sim::Failure { seed: x0, what: x1, step: x2, faults: x3, trace: x4, .. } = x; let _: &u64 = x0; let _: &std::string::String = x1; let _: &u64 = x2; let _: &u64 = x3; let _: &std::vec::Vec<std::string::String> = x4; } };
const _: () = { fn f(a0: &quorate::sim::Failure) { let _: quorate::ErrorKind = <quorate::sim::Failure>::kind(a0); } };
const _: () = { fn f(x: quorate::sim::Failure) -> impl std::marker::Send + std::marker::Sync + std::marker::Unpin + std::panic::UnwindSafe + std::panic::RefUnwindSafe + std::fmt::Display + std::error::Error + std::clone::Clone + std::fmt::Debug { x } };

// quorate::sim::Fault
const _: () = { fn f(x: &quorate::sim::Fault) { match x {
    quorate::sim::Fault::Kill {  } => {  }
    quorate::sim::Fault::DiesOpening {  } => {  }
    quorate::sim::Fault::PowerCut {  } => {  }
    quorate::sim::Fault::TakeOver {  } => {  }
    quorate::sim::Fault::Race {  } => {  }
    quorate::sim::Fault::TornPrefix {  } => {  }
    quorate::sim::Fault::TornSectors {  } => {  }
    quorate::sim::Fault::MissingWrite {  } => {  }
    quorate::sim::Fault::RuinedSector {  } => {  }
    quorate::sim::Fault::LateWrite {  } => {  }
    quorate::sim::Fault::DroppedWrite {  } => {  }
    quorate::sim::Fault::Reordered {  } => {  }
    quorate::sim::Fault::Misdirected {  } => {  }
    quorate::sim::Fault::LostWrite {  } => {  }
    quorate::sim::Fault::BitRot {  } => {  }
    quorate::sim::Fault::UnreadableSector {  } => {  }
    quorate::sim::Fault::ReadError {  } => {  }
    quorate::sim::Fault::WriteError {  } => {  }
    quorate::sim::Fault::FlushError {  } => {  }
    quorate::sim::Fault::NoSpace {  } => {  }
    quorate::sim::Fault::HungWrite {  } => {  }
    quorate::sim::Fault::HungSlot {  } => {  }
    quorate::sim::Fault::SlowSlot {  } => {  }
    quorate::sim::Fault::Vanished {  } => {  }
    quorate::sim::Fault::Failing {  } => {  }
    quorate::sim::Fault::Stale {  } => {  }
    quorate::sim::Fault::Swapped {  } => {  }
    quorate::sim::Fault::Blank {  } => {  }
    quorate::sim::Fault::Foreign {  } => {  }
    quorate::sim::Fault::Truncated {  } => {  }
    quorate::sim::Fault::ClockBack {  } => {  }
    quorate::sim::Fault::ClockAhead {  } => {  }
    quorate::sim::Fault::LostFile {  } => {  }
    quorate::sim::Fault::LateMount {  } => {  }
    quorate::sim::Fault::Limit {  } => {  }
    _ => {  }
} } };
const _: () = { const C: [quorate::sim::Fault; 35] = <quorate::sim::Fault>::ALL; };
const _: () = { const C: usize = <quorate::sim::Fault>::COUNT; };
const _: () = { fn f(a0: quorate::sim::Fault) { let _: &'static str = <quorate::sim::Fault>::name(a0); } };
const _: () = { fn f(x: quorate::sim::Fault) -> impl std::marker::Send + std::marker::Sync + std::marker::Unpin + std::panic::UnwindSafe + std::panic::RefUnwindSafe + std::clone::Clone + std::marker::Copy + std::cmp::PartialEq + std::cmp::Eq + std::cmp::PartialOrd + std::cmp::Ord + std::hash::Hash + std::fmt::Debug { x } };

// quorate::sim::Life
const _: () = { fn f(x: &quorate::sim::Life) { let quorate::sim::Life { .. } = x;  } };
const _: () = { fn f(a0: u64) { let _: quorate::sim::Life = <quorate::sim::Life>::new(a0); } };
const _: () = { fn f(a0: quorate::sim::Life, a1: u64) { let _: quorate::sim::Life = <quorate::sim::Life>::steps(a0, a1); } };
const _: () = { fn f(a0: quorate::sim::Life, a1: quorate::sim::Mode) { let _: quorate::sim::Life = <quorate::sim::Life>::mode(a0, a1); } };
const _: () = { fn f(a0: quorate::sim::Life, a1: u64) { let _: quorate::sim::Life = <quorate::sim::Life>::begin_at(a0, a1); } };
const _: () = { fn f(a0: quorate::sim::Life, a1: bool) { let _: quorate::sim::Life = <quorate::sim::Life>::cold(a0, a1); } };
const _: () = { fn f(a0: quorate::sim::Life, a1: bool) { let _: quorate::sim::Life = <quorate::sim::Life>::trace(a0, a1); } };
const _: () = { fn f(a0: quorate::sim::Life, a1: std::vec::Vec<u64>) { let _: quorate::sim::Life = <quorate::sim::Life>::without(a0, a1); } };
const _: () = { fn f(a0: &quorate::sim::Life) { let _: u64 = <quorate::sim::Life>::length(a0); } };
const _: () = { fn f(a0: &quorate::sim::Life) { let _: &[u64] = <quorate::sim::Life>::left_out(a0); } };
const _: () = { fn f(a0: &quorate::sim::Life) { let _: std::result::Result<quorate::sim::Report, std::boxed::Box<quorate::sim::Failure>> = <quorate::sim::Life>::run(a0); } };
const _: () = { fn f(a0: &quorate::sim::Life, a1: usize) { let _: std::option::Option<(quorate::sim::Life, std::boxed::Box<quorate::sim::Failure>)> = <quorate::sim::Life>::shrink(a0, a1); } };
const _: () = { fn f(x: quorate::sim::Life) -> impl std::marker::Send + std::marker::Sync + std::marker::Unpin + std::panic::UnwindSafe + std::panic::RefUnwindSafe + std::clone::Clone + std::fmt::Debug { x } };

// quorate::sim::Mode
const _: () = { fn f(x: &quorate::sim::Mode) { match x {
    quorate::sim::Mode::Atlas {  } => {  }
    quorate::sim::Mode::Beyond {  } => {  }
    quorate::sim::Mode::Restores {  } => {  }
    _ => {  }
} } };
const _: () = { fn f(x: quorate::sim::Mode) -> impl std::marker::Send + std::marker::Sync + std::marker::Unpin + std::panic::UnwindSafe + std::panic::RefUnwindSafe + std::clone::Clone + std::marker::Copy + std::cmp::PartialEq + std::cmp::Eq + std::fmt::Debug + std::default::Default { x } };

// quorate::sim::Others
const _: () = { fn f(x: &quorate::sim::Others) { let quorate::sim::Others { .. } = x;  } };
const _: () = { fn f(a0: &quorate::sim::Others) { let _: std::result::Result<quorate::Reader, quorate::OpenError> = <quorate::sim::Others>::open_read_only(a0); } };
const _: () = { fn f(a0: &quorate::sim::Others) { let _: std::result::Result<quorate::Volume, quorate::OpenError> = <quorate::sim::Others>::take_over(a0); } };
const _: () = { fn f(a0: &quorate::sim::Others) { let _: [std::result::Result<quorate::Volume, quorate::OpenError>; 2] = <quorate::sim::Others>::race(a0); } };
const _: () = { fn f(x: quorate::sim::Others) -> impl std::marker::Send + std::marker::Sync + std::marker::Unpin + std::fmt::Debug { x } };

// quorate::sim::Report
const _: () = { fn f(x: &quorate::sim::Report) { let quorate::sim::Report { seed: x0, hash: x1, steps: x2, counts: x3, faults: x4, trace: x5, .. } = x; let _: &u64 = x0; let _: &u64 = x1; let _: &u64 = x2; let _: &std::vec::Vec<(&'static str, u64)> = x3; let _: &std::vec::Vec<(quorate::sim::Fault, u64)> = x4; let _: &std::vec::Vec<std::string::String> = x5; } };
const _: () = { fn f(x: quorate::sim::Report) -> impl std::marker::Send + std::marker::Sync + std::marker::Unpin + std::panic::UnwindSafe + std::panic::RefUnwindSafe + std::clone::Clone + std::fmt::Debug { x } };

// quorate::sim::SimulatedStore
const _: () = { fn f(x: &quorate::sim::SimulatedStore) { let quorate::sim::SimulatedStore { .. } = x;  } };
const _: () = { fn f(a0: u64) { let _: quorate::sim::SimulatedStore = <quorate::sim::SimulatedStore>::new(a0); } };
const _: () = { fn f(a0: &quorate::sim::SimulatedStore) { let _: quorate::backup::Bucket = <quorate::sim::SimulatedStore>::bucket(a0); } };
const _: () = { fn f(a0: &quorate::sim::SimulatedStore, a1: quorate::sim::StoreFaults) { let _: () = <quorate::sim::SimulatedStore>::set_faults(a0, a1); } };
const _: () = { fn f(a0: &quorate::sim::SimulatedStore) { let _: quorate::sim::StoreCalls = <quorate::sim::SimulatedStore>::calls(a0); } };
const _: () = { fn f<T>(a0: &quorate::sim::SimulatedStore, a1: impl std::ops::FnOnce(&mut std::collections::BTreeMap<std::string::String, std::vec::Vec<u8>>) -> T) { let _: T = <quorate::sim::SimulatedStore>::with_objects::<T>(a0, a1); } };
const _: () = { fn f(x: quorate::sim::SimulatedStore) -> impl std::marker::Send + std::marker::Sync + std::marker::Unpin + std::clone::Clone + quorate::backup::ObjectStore { x } };

// quorate::sim::Simulation
const _: () = { fn f(x: quorate::sim::Simulation) -> quorate::sim::Life { x } };

// quorate::sim::Stage
const _: () = { fn f(x: &quorate::sim::Stage) { let quorate::sim::Stage { .. } = x;  } };
const _: () = { fn f(a0: u64) { let _: quorate::sim::Stage = <quorate::sim::Stage>::new(a0); } };
const _: () = { fn f(a0: quorate::sim::Stage, a1: u64) { let _: quorate::sim::Stage = <quorate::sim::Stage>::steps(a0, a1); } };
const _: () = { fn f(a0: quorate::sim::Stage, a1: quorate::Options) { let _: quorate::sim::Stage = <quorate::sim::Stage>::options(a0, a1); } };
const _: () = { fn f(a0: quorate::sim::Stage, a1: bool) { let _: quorate::sim::Stage = <quorate::sim::Stage>::trace(a0, a1); } };
const _: () = { fn f(a0: quorate::sim::Stage, a1: std::vec::Vec<u64>) { let _: quorate::sim::Stage = <quorate::sim::Stage>::without(a0, a1); } };
const _: () = { fn f(a0: &quorate::sim::Stage, a1: impl std::ops::FnMut(quorate::Volume) -> std::result::Result<(), std::boxed::Box<dyn std::error::Error>>) { let _: std::result::Result<quorate::sim::Report, std::boxed::Box<quorate::sim::Failure>> = <quorate::sim::Stage>::play(a0, a1); } };
const _: () = { fn f(a0: &quorate::sim::Stage, a1: impl std::ops::FnMut(quorate::Volume, &quorate::sim::Others) -> std::result::Result<(), std::boxed::Box<dyn std::error::Error>>) { let _: std::result::Result<quorate::sim::Report, std::boxed::Box<quorate::sim::Failure>> = <quorate::sim::Stage>::play_beside(a0, a1); } };
const _: () = { fn f(x: quorate::sim::Stage) -> impl std::marker::Send + std::marker::Sync + std::marker::Unpin + std::clone::Clone + std::fmt::Debug { x } };

// quorate::sim::StoreCalls
const _: () = { fn f(x: &quorate::sim::StoreCalls) { let quorate::sim::StoreCalls { creates: x0, reads: x1, lists: x2, removes: x3, bytes_in: x4, bytes_out: x5 } = x; let _: &u64 = x0; let _: &u64 = x1; let _: &u64 = x2; let _: &u64 = x3; let _: &u64 = x4; let _: &u64 = x5; } };
const _: () = { fn f(x: quorate::sim::StoreCalls) -> impl std::marker::Send + std::marker::Sync + std::marker::Unpin + std::panic::UnwindSafe + std::panic::RefUnwindSafe + std::clone::Clone + std::marker::Copy + std::cmp::PartialEq + std::cmp::Eq + std::fmt::Debug + std::default::Default { x } };

// quorate::sim::StoreFaults
const _: () = { fn f(x: &quorate::sim::StoreFaults) { let quorate::sim::StoreFaults { refused: x0, unanswered: x1, late: x2, delay: x3, ignores_conditions: x4 } = x; let _: &u32 = x0; let _: &u32 = x1; let _: &u32 = x2; let _: &std::time::Duration = x3; let _: &bool = x4; } };
const _: () = { fn f(x: quorate::sim::StoreFaults) -> impl std::marker::Send + std::marker::Sync + std::marker::Unpin + std::panic::UnwindSafe + std::panic::RefUnwindSafe + std::clone::Clone + std::marker::Copy + std::fmt::Debug + std::default::Default { x } };

// quorate::sqlite::SqliteError
const _: () = { fn f(x: &quorate::sqlite::SqliteError) { match x {
    quorate::sqlite::SqliteError::Store { 0: x0 } => { let _: &quorate::StoreError = x0; }
    quorate::sqlite::SqliteError::Register { 0: x0 } => { let _: &i32 = x0; }
    quorate::sqlite::SqliteError::StoreClosed {  } => {  }
    quorate::sqlite::SqliteError::NoVolume {  } => {  }
    quorate::sqlite::SqliteError::OtherVolume {  } => {  }
    quorate::sqlite::SqliteError::MixedCommit { 0: x0 } => { let _: &std::string::String = x0; }
    quorate::sqlite::SqliteError::NotAtomic {  } => {  }
    quorate::sqlite::SqliteError::Switch { 0: x0, 1: x1 } => { let _: &&'static str = x0; let _: &std::string::String = x1; }
    quorate::sqlite::SqliteError::Parameter { name: x0, why: x1, .. } => { let _: &std::string::String = x0; let _: &&'static str = x1; }
    quorate::sqlite::SqliteError::Name {  } => {  }
    quorate::sqlite::SqliteError::Journal { 0: x0 } => { let _: &std::string::String = x0; }
    quorate::sqlite::SqliteError::Wal {  } => {  }
    quorate::sqlite::SqliteError::Rewound {  } => {  }
    quorate::sqlite::SqliteError::Replaced {  } => {  }
    quorate::sqlite::SqliteError::NotWriter {  } => {  }
    quorate::sqlite::SqliteError::Writer { is_full: x0, why: x1 } => { let _: &bool = x0; let _: &std::string::String = x1; }
    quorate::sqlite::SqliteError::InDoubt { 0: x0 } => { let _: &std::string::String = x0; }
    quorate::sqlite::SqliteError::NoLock {  } => {  }
    quorate::sqlite::SqliteError::Aborted {  } => {  }
    quorate::sqlite::SqliteError::Temporary { 0: x0 } => { let _: &std::io::Error = x0; }
    quorate::sqlite::SqliteError::PlainTemporaryFile {  } => {  }
    _ => {  }
} } };
const _: () = { fn f(a0: &quorate::sqlite::SqliteError) { let _: quorate::ErrorKind = <quorate::sqlite::SqliteError>::kind(a0); } };
const _: () = { fn f(x: quorate::sqlite::SqliteError) -> impl std::marker::Send + std::marker::Sync + std::marker::Unpin + std::fmt::Debug + std::error::Error + std::fmt::Display { x } };
const _: () = { fn f(x: quorate::sqlite::SqliteError) -> impl std::convert::From<quorate::StoreError> { x } };
const _: () = { fn f(x: quorate::sqlite::SqliteError) -> impl std::convert::From<std::io::Error> { x } };

// quorate::sqlite::last_error
const _: () = { fn f() { let _: std::option::Option<quorate::sqlite::SqliteError> = quorate::sqlite::last_error(); } };

// quorate::sqlite::register
const _: () = { fn f(a0: &quorate::Store) { let _: std::result::Result<&'static str, quorate::sqlite::SqliteError> = quorate::sqlite::register(a0); } };

// quorate::sqlite::register_member
const _: () = { fn f(a0: &quorate::StoreMember) { let _: std::result::Result<&'static str, quorate::sqlite::SqliteError> = quorate::sqlite::register_member(a0); } };
