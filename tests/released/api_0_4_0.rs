//! Each new or changed public item of release 0.4.0. `generate.py` has written this: never change it.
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
const _: () = { use quorate::history::{Backtrack, Branch, Clock, Fork, HistoryBreak, Moment, PastCheckpoint, Point, Relation, Relative, RestorePoint, RestoredState, Snapshot}; };

// quorate::members
const _: () = { use quorate::members::{Member, MemberHealth, MemberInfo, News, RunningWriter, StoreMember, Via}; };

// quorate::monitoring
const _: () = { use quorate::monitoring::{Action, Away, AzHealth, BackupHealth, ColdHealth, CommitTimes, Condition, ConditionKind, Difference, DifferenceKind, Event, FormSpace, Gap, Health, HistoryHealth, Holder, Limit, LogKind, LogRecord, RepairHealth, Rescue, Severity, SlotHealth, Space, SpaceUsage, Upstream, Verification}; };

// quorate::pages
const _: () = { use quorate::pages::{Cold, Commit, CommitId, EpochNumber, Lsn, Mtr, Options, Page, PageId, Placement, Reader, Slot, Unknown, Unsettled, View, Volume}; };

// quorate::tables
const _: () = { use quorate::tables::{Change, ChangeBatch, ChangedFuture, Changes, Extract, Held, HeldEntry, Range, RangeKeys, ReadTable, ReadTxn, RunFuture, Store, Table, TableInfo, TableStats, ValueWriter, Watch, WriteTable, WriteTxn}; };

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
const _: () = { fn f(x: quorate::AskError) -> impl std::convert::From<quorate::ForksLeft> { x } };
const _: () = { fn f(x: quorate::backup::BackupError) -> impl std::convert::From<quorate::AskError> { x } };

// quorate::AzHealth
const _: () = { fn f(x: &quorate::AzHealth) { let quorate::AzHealth { path: x0, present: x1, file_system: x2, direct_io: x3, volatile: x4, small_sectors: x5, .. } = x; let _: &std::path::PathBuf = x0; let _: &bool = x1; let _: &&'static str = x2; let _: &bool = x3; let _: &bool = x4; let _: &bool = x5; } };

// quorate::BackupHealth
const _: () = { fn f(x: &quorate::BackupHealth) { let quorate::BackupHealth { bucket: x0, lag: x1, rpo: x2, shipped: x3, bytes_left: x4, proved: x5, trouble: x6, not_deleted: x7, gap_below: x8, is_role_unknown: x9, .. } = x; let _: &std::string::String = x0; let _: &std::time::Duration = x1; let _: &std::time::Duration = x2; let _: &quorate::Lsn = x3; let _: &u64 = x4; let _: &std::option::Option<std::time::SystemTime> = x5; let _: &std::option::Option<std::string::String> = x6; let _: &std::option::Option<std::string::String> = x7; let _: &std::option::Option<quorate::Lsn> = x8; let _: &bool = x9; } };

// quorate::Condition
const _: () = { fn f(x: &quorate::Condition) { let quorate::Condition { name: x0, severity: x1, since: x2, cause: x3, action: x4, relation: x5, .. } = x; let _: &std::string::String = x0; let _: &quorate::Severity = x1; let _: &std::time::SystemTime = x2; let _: &std::string::String = x3; let _: &std::string::String = x4; let _: &quorate::Relation = x5; } };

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
    quorate::ConditionKind::StandbySilent {  } => {  }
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
    _ => {  }
} } };

// quorate::Fork
const _: () = { fn f(x: &quorate::Fork) { let quorate::Fork { name: x0, lsn: x1, time: x2, held: x3, device_bytes: x4, no_backup: x5, .. } = x; let _: &std::option::Option<std::string::String> = x0; let _: &quorate::Lsn = x1; let _: &std::time::SystemTime = x2; let _: &u64 = x3; let _: &std::option::Option<u64> = x4; let _: &bool = x5; } };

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

// quorate::ForksLeft
const _: () = { fn f(x: &quorate::ForksLeft) { let quorate::ForksLeft { forks: x0, .. } = x; let _: &std::vec::Vec<(std::string::String, quorate::ForkError)> = x0; } };
const _: () = { fn f(a0: &quorate::ForksLeft) { let _: quorate::ErrorKind = <quorate::ForksLeft>::kind(a0); } };
const _: () = { fn f(x: quorate::ForksLeft) -> impl std::marker::Send + std::marker::Sync + std::marker::Unpin + std::fmt::Debug + std::error::Error + std::fmt::Display { x } };
const _: () = { fn f(x: quorate::AskError) -> impl std::convert::From<quorate::ForksLeft> { x } };
const _: () = { fn f(x: quorate::HistoryError) -> impl std::convert::From<quorate::ForksLeft> { x } };

// quorate::Health
const _: () = { fn f(x: &quorate::Health) { let quorate::Health { conditions: x0, slots: x1, azs: x2, shared_devices: x3, holder: x4, volume: x5, epoch: x6, vcl: x7, vdl: x8, tail: x9, manifest: x10, redo: x11, page_size: x12, block_size: x13, pg_size: x14, io: x15, durability: x16, memory_bytes: x17, memory_bytes_max: x18, space: x19, device_bytes: x20, cold: x21, log_bytes: x22, log_bytes_max: x23, space_waits: x24, checkpointing: x25, history: x26, views: x27, bad_copies: x28, repair: x29, recovery_bytes: x30, rescue: x31, sealing: x32, limits: x33, ended: x34, members: x35, commits: x36, backup: x37, synchronous: x38, upstream: x39, caught_up: x40, .. } = x; let _: &std::vec::Vec<quorate::Condition> = x0; let _: &std::vec::Vec<quorate::SlotHealth> = x1; let _: &std::vec::Vec<quorate::AzHealth> = x2; let _: &std::vec::Vec<(usize, usize)> = x3; let _: &std::option::Option<quorate::Holder> = x4; let _: &uuid::Uuid = x5; let _: &u64 = x6; let _: &quorate::Lsn = x7; let _: &quorate::Lsn = x8; let _: &quorate::Lsn = x9; let _: &quorate::Lsn = x10; let _: &quorate::Lsn = x11; let _: &u32 = x12; let _: &u32 = x13; let _: &u64 = x14; let _: &&'static str = x15; let _: &&'static str = x16; let _: &u64 = x17; let _: &u64 = x18; let _: &quorate::Space = x19; let _: &u64 = x20; let _: &quorate::ColdHealth = x21; let _: &u64 = x22; let _: &u64 = x23; let _: &u64 = x24; let _: &bool = x25; let _: &quorate::HistoryHealth = x26; let _: &usize = x27; let _: &u64 = x28; let _: &quorate::RepairHealth = x29; let _: &u64 = x30; let _: &std::option::Option<quorate::Rescue> = x31; let _: &std::option::Option<quorate::Sealing> = x32; let _: &std::vec::Vec<quorate::Limit> = x33; let _: &std::option::Option<std::string::String> = x34; let _: &std::vec::Vec<quorate::MemberInfo> = x35; let _: &quorate::CommitTimes = x36; let _: &std::option::Option<quorate::BackupHealth> = x37; let _: &std::option::Option<std::time::Duration> = x38; let _: &std::option::Option<quorate::Upstream> = x39; let _: &std::option::Option<std::time::SystemTime> = x40; } };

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
const _: () = { fn f(x: quorate::HistoryError) -> impl std::convert::From<quorate::ForksLeft> { x } };

// quorate::Key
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

// quorate::KeyProvider
const _: () = { impl quorate::KeyProvider for Own {
    fn id(self: &Own) -> std::string::String { unreachable!() }
    fn wrap(self: &Own, _: &quorate::KeyUse, _: &[u8; 32]) -> std::result::Result<std::vec::Vec<u8>, quorate::KeyFault> { unreachable!() }
    fn unwrap(self: &Own, _: &quorate::KeyUse, _: &[u8]) -> std::result::Result<quorate::Secret, quorate::KeyFault> { unreachable!() }
} };

// quorate::Keys
const _: () = { fn f(a0: impl std::convert::Into<std::path::PathBuf>) { let _: quorate::Keys = <quorate::Keys>::program(a0); } };

// quorate::Member
const _: () = { fn f(a0: &quorate::Member) { let _: std::option::Option<quorate::backup::SiteHealth> = <quorate::Member>::site(a0); } };

// quorate::NotHere
const _: () = { fn f(x: &quorate::NotHere) { match x {
    quorate::NotHere::Elsewhere { epoch: x0, address: x1 } => { let _: &u64 = x0; let _: &std::string::String = x1; }
    quorate::NotHere::Vacant { since: x0 } => { let _: &std::time::Duration = x0; }
    quorate::NotHere::NoLease {  } => {  }
    _ => {  }
} } };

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
    _ => {  }
} } };

// quorate::Options
const _: () = { fn f(a0: quorate::Options, a1: bool) { let _: quorate::Options = <quorate::Options>::small_blocks(a0, a1); } };
const _: () = { fn f(a0: quorate::Options, a1: bool) { let _: quorate::Options = <quorate::Options>::eager_reclaim(a0, a1); } };

// quorate::ReadTxn
const _: () = { fn f(a0: &quorate::ReadTxn, a1: &str) { let _: std::result::Result<std::vec::Vec<std::string::String>, quorate::StoreError> = <quorate::ReadTxn>::file_names(a0, a1); } };

// quorate::Reader
const _: () = { fn f(a0: &quorate::Reader, a1: &str, a2: std::option::Option<quorate::Point>, a3: &quorate::Options) { let _: std::result::Result<quorate::Fork, quorate::ForkError> = <quorate::Reader>::reset_fork(a0, a1, a2, a3); } };
const _: () = { fn f(a0: &quorate::Reader, a1: &str, a2: std::option::Option<quorate::Point>, a3: &quorate::Options) { let _: std::result::Result<quorate::Fork, quorate::ForkError> = <quorate::Reader>::create_fork_without_backup(a0, a1, a2, a3); } };
const _: () = { fn f(a0: &quorate::Reader) { let _: quorate::Health = <quorate::Reader>::own_health(a0); } };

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
const _: () = { fn f(x: quorate::RemoteError) -> impl std::convert::From<quorate::Undecodable> { x } };

// quorate::Sealing
const _: () = { fn f(x: &quorate::Sealing) { let quorate::Sealing { data_key: x0, keys: x1, unlocked: x2, old_bytes: x3, plain_bytes: x4, held_bytes: x5, held_by_forks: x6, held_by_history: x7, .. } = x; let _: &quorate::KeyUse = x0; let _: &std::vec::Vec<(std::string::String, std::vec::Vec<u8>)> = x1; let _: &bool = x2; let _: &u64 = x3; let _: &u64 = x4; let _: &u64 = x5; let _: &std::vec::Vec<std::option::Option<std::string::String>> = x6; let _: &bool = x7; } };

// quorate::Store
const _: () = { fn f(a0: &quorate::Store, a1: &str) { let _: std::result::Result<quorate::Fork, quorate::StoreError> = <quorate::Store>::create_fork(a0, a1); } };
const _: () = { fn f(a0: &quorate::Store, a1: &str) { let _: std::result::Result<quorate::Fork, quorate::StoreError> = <quorate::Store>::create_fork_without_backup(a0, a1); } };
const _: () = { fn f(a0: &quorate::Store) { let _: std::vec::Vec<quorate::Fork> = <quorate::Store>::forks(a0); } };
const _: () = { fn f(a0: &quorate::Store, a1: &str, a2: &quorate::Options) { let _: std::result::Result<quorate::Store, quorate::StoreError> = <quorate::Store>::open_fork(a0, a1, a2); } };
const _: () = { fn f(a0: &quorate::Store, a1: &str) { let _: std::result::Result<quorate::Fork, quorate::StoreError> = <quorate::Store>::reset_fork(a0, a1); } };
const _: () = { fn f(a0: &quorate::Store, a1: &str) { let _: std::result::Result<(), quorate::StoreError> = <quorate::Store>::remove_fork(a0, a1); } };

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

// quorate::Undecodable
const _: () = { fn f(x: &quorate::Undecodable) { let quorate::Undecodable { .. } = x;  } };
const _: () = { fn f(a0: &quorate::Undecodable) { let _: quorate::ErrorKind = <quorate::Undecodable>::kind(a0); } };
const _: () = { fn f(x: quorate::Undecodable) -> impl std::marker::Send + std::marker::Sync + std::marker::Unpin + std::panic::UnwindSafe + std::panic::RefUnwindSafe + std::clone::Clone + std::marker::Copy + std::cmp::PartialEq + std::cmp::Eq + std::fmt::Debug + std::error::Error + std::fmt::Display { x } };
const _: () = { fn f(x: quorate::RemoteError) -> impl std::convert::From<quorate::Undecodable> { x } };
const _: () = { fn f(x: quorate::WriteError) -> impl std::convert::From<quorate::Undecodable> { x } };

// quorate::Unsettled
const _: () = { fn f(x: &quorate::Unsettled) { let quorate::Unsettled { settled: x0, visible: x1, slots: x2, is_synchronous: x3, .. } = x; let _: &quorate::Lsn = x0; let _: &quorate::Lsn = x1; let _: &usize = x2; let _: &bool = x3; } };

// quorate::Value
const _: () = { impl quorate::Value for Own {
    type SelfType<'a> = Own;
    fn type_name() -> std::borrow::Cow<'static, str> { unreachable!() }
    fn encode(_: &<Own as quorate::Value>::SelfType<'_>, _: quorate::Encoder<'_>) { unreachable!() }
    fn decode<'a>(_: quorate::Decoder<'_, 'a>) -> std::result::Result<<Own as quorate::Value>::SelfType<'a>, quorate::DecodeError> { unreachable!() }
} };

// quorate::Volume
const _: () = { fn f(a0: &quorate::Volume) { let _: std::vec::Vec<(u64, quorate::HistoryBreak)> = <quorate::Volume>::history_breaks(a0); } };
const _: () = { fn f(a0: impl std::convert::Into<quorate::Placement>, a1: &quorate::Options) { let _: std::vec::Vec<quorate::Relative> = <quorate::Volume>::family(a0, a1); } };
const _: () = { fn f(a0: &quorate::Volume, a1: &str, a2: std::option::Option<quorate::Point>) { let _: std::result::Result<quorate::Fork, quorate::ForkError> = <quorate::Volume>::reset_fork(a0, a1, a2); } };
const _: () = { fn f(a0: &quorate::Volume, a1: &str, a2: std::option::Option<quorate::Point>) { let _: std::result::Result<quorate::Fork, quorate::ForkError> = <quorate::Volume>::create_fork_without_backup(a0, a1, a2); } };
const _: () = { fn f(a0: &quorate::Volume, a1: &str, a2: &quorate::Options) { let _: std::result::Result<quorate::Volume, quorate::ForkError> = <quorate::Volume>::open_fork(a0, a1, a2); } };
const _: () = { fn f(a0: &quorate::Volume) { let _: quorate::Health = <quorate::Volume>::own_health(a0); } };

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
    quorate::WriteError::Unknown { unknown: x0, why: x1 } => { let _: &quorate::Unknown = x0; let _: &std::string::String = x1; }
    quorate::WriteError::ReadOnly { 0: x0 } => { let _: &std::string::String = x0; }
    quorate::WriteError::Read { 0: x0 } => { let _: &quorate::ReadError = x0; }
    quorate::WriteError::Forked {  } => {  }
    quorate::WriteError::Closed {  } => {  }
    quorate::WriteError::Moved {  } => {  }
    _ => {  }
} } };
const _: () = { fn f(x: quorate::WriteError) -> impl std::convert::From<quorate::Undecodable> { x } };

// quorate::backup::Archive
const _: () = { fn f(a0: &quorate::backup::Archive) { let _: std::result::Result<std::vec::Vec<std::string::String>, quorate::backup::BackupError> = <quorate::backup::Archive>::forks(a0); } };
const _: () = { fn f(a0: &quorate::backup::Archive) { let _: std::result::Result<std::vec::Vec<std::string::String>, quorate::backup::BackupError> = <quorate::backup::Archive>::forks_left_out(a0); } };
const _: () = { fn f(a0: &quorate::backup::Archive, a1: &str) { let _: std::result::Result<quorate::backup::Archive, quorate::backup::BackupError> = <quorate::backup::Archive>::fork(a0, a1); } };
const _: () = { fn f(a0: &quorate::backup::Archive, a1: std::option::Option<quorate::Point>, a2: impl std::convert::Into<quorate::Placement>) { let _: std::result::Result<quorate::backup::Restored, quorate::backup::BackupError> = <quorate::backup::Archive>::restore_report(a0, a1, a2); } };

// quorate::backup::Backup
const _: () = { fn f(a0: quorate::backup::Backup, a1: std::time::Duration) { let _: quorate::backup::Backup = <quorate::backup::Backup>::synchronous(a0, a1); } };
const _: () = { fn f(a0: quorate::backup::Backup) { let _: quorate::backup::Backup = <quorate::backup::Backup>::asynchronous(a0); } };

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
const _: () = { fn f(x: quorate::backup::BackupError) -> impl std::convert::From<quorate::AskError> { x } };

// quorate::backup::ObjectStore
const _: () = { impl quorate::backup::ObjectStore for Own {
    fn create(self: &Own, _: &str, _: &[u8]) -> std::io::Result<bool> { unreachable!() }
    fn read(self: &Own, _: &str, _: std::ops::Range<u64>) -> std::io::Result<std::option::Option<std::vec::Vec<u8>>> { unreachable!() }
    fn list(self: &Own, _: &str, _: &str, _: usize) -> std::io::Result<std::vec::Vec<(std::string::String, u64)>> { unreachable!() }
    fn remove(self: &Own, _: &[std::string::String]) -> std::io::Result<()> { unreachable!() }
} };

// quorate::backup::Restored
const _: () = { fn f(x: &quorate::backup::Restored) { let quorate::backup::Restored { volume: x0, forks: x1, forks_left_out: x2, .. } = x; let _: &quorate::Volume = x0; let _: &std::vec::Vec<(std::string::String, quorate::Moment)> = x1; let _: &std::vec::Vec<(std::string::String, std::string::String)> = x2; } };
const _: () = { fn f(x: quorate::backup::Restored) -> impl std::marker::Send + std::marker::Sync + std::marker::Unpin + std::fmt::Debug { x } };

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

// quorate::backup::SiteRole
const _: () = { fn f(x: &quorate::backup::SiteRole) { match x {
    quorate::backup::SiteRole::Primary {  } => {  }
    quorate::backup::SiteRole::Standby {  } => {  }
    quorate::backup::SiteRole::Replaced {  } => {  }
    _ => {  }
} } };
const _: () = { fn f(x: quorate::backup::SiteRole) -> impl std::marker::Send + std::marker::Sync + std::marker::Unpin + std::panic::UnwindSafe + std::panic::RefUnwindSafe + std::clone::Clone + std::marker::Copy + std::cmp::PartialEq + std::cmp::Eq + std::fmt::Debug + std::default::Default { x } };

// quorate::backup::StandbyHealth
const _: () = { fn f(x: &quorate::backup::StandbyHealth) { let quorate::backup::StandbyHealth { lsn: x0, committed: x1, level: x2, bytes_left: x3, dropped: x4, dropped_in_forks: x5, trouble: x6, stopped: x7, conditions: x8, .. } = x; let _: &quorate::Lsn = x0; let _: &std::option::Option<std::time::SystemTime> = x1; let _: &std::option::Option<std::time::SystemTime> = x2; let _: &u64 = x3; let _: &std::option::Option<(quorate::Lsn, quorate::Lsn)> = x4; let _: &std::vec::Vec<(std::string::String, quorate::Lsn, quorate::Lsn)> = x5; let _: &std::option::Option<std::string::String> = x6; let _: &bool = x7; let _: &std::vec::Vec<quorate::Condition> = x8; } };

// quorate::backup::force_asynchronous
const _: () = { fn f(a0: impl std::convert::Into<quorate::Placement>, a1: &quorate::Options) { let _: std::result::Result<(), quorate::backup::BackupError> = quorate::backup::force_asynchronous(a0, a1); } };

// quorate::backup::set_commit_mode
const _: () = { fn f(a0: impl std::convert::Into<quorate::Placement>, a1: &quorate::backup::Backup, a2: &quorate::Options) { let _: std::result::Result<(), quorate::backup::BackupError> = quorate::backup::set_commit_mode(a0, a1, a2); } };

// quorate::mount::Mount
const _: () = { fn f(a0: &quorate::mount::Mount) { let _: () = <quorate::mount::Mount>::keep_stored_files_private(a0); } };
const _: () = { fn f(a0: &quorate::mount::Mount, a1: impl std::convert::Into<std::path::PathBuf>) { let _: std::io::Result<()> = <quorate::mount::Mount>::keep_temporary_files_apart(a0, a1); } };

// quorate::mount::TEMPORARY_DIRECTORY
const _: () = { const C: &str = quorate::mount::TEMPORARY_DIRECTORY; };

// quorate::mount::lack_of_space
const _: () = { fn f(a0: &quorate::Reader, a1: &quorate::Health) { let _: std::result::Result<std::option::Option<quorate::Condition>, quorate::ReadError> = quorate::mount::lack_of_space(a0, a1); } };
