//! Each new or changed public item of release 0.3.0. `generate.py` has written this: never change it.
#![allow(warnings, unsafe_code, clippy::all, clippy::restriction, reason = "it only has to compile")]

/// A type of the program's own.
#[derive(Debug)]
struct Own;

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
    _ => {  }
} } };

// quorate::AskError
const _: () = { fn f(a0: &quorate::AskError) { let _: quorate::ErrorKind = <quorate::AskError>::kind(a0); } };
const _: () = { fn f(x: quorate::ForkError) -> impl std::convert::From<quorate::AskError> { x } };

// quorate::Away
const _: () = { fn f(x: quorate::Away) -> impl std::marker::Send + std::marker::Sync + std::marker::Unpin + std::panic::UnwindSafe + std::panic::RefUnwindSafe + std::clone::Clone + std::marker::Copy + std::cmp::PartialEq + std::cmp::Eq + std::hash::Hash + std::fmt::Debug + std::fmt::Display { x } };

// quorate::BackupHealth
const _: () = { fn f(x: &quorate::BackupHealth) { let quorate::BackupHealth { bucket: x0, lag: x1, rpo: x2, shipped: x3, bytes_left: x4, proved: x5, trouble: x6, not_deleted: x7, .. } = x; let _: &std::string::String = x0; let _: &std::time::Duration = x1; let _: &std::time::Duration = x2; let _: &quorate::Lsn = x3; let _: &u64 = x4; let _: &std::option::Option<std::time::SystemTime> = x5; let _: &std::option::Option<std::string::String> = x6; let _: &std::option::Option<std::string::String> = x7; } };

// quorate::ChangeBatch
const _: () = { fn f<K: quorate::Value, V: quorate::Value>(x: &quorate::ChangeBatch<K, V>) { let quorate::ChangeBatch { changes: x0, lsn: x1, is_partial: x2, .. } = x; let _: &std::vec::Vec<quorate::Change<K, V>> = x0; let _: &quorate::Lsn = x1; let _: &bool = x2; } };
const _: () = { fn f<K: quorate::Value, V: quorate::Value>(x: quorate::ChangeBatch<K, V>) -> impl std::marker::Send + std::marker::Sync + std::marker::Unpin + std::panic::UnwindSafe + std::panic::RefUnwindSafe + std::fmt::Debug { x } };
const _: () = { fn f<K: quorate::Value, V: quorate::Value>(x: quorate::ChangeBatch<K, V>) -> impl std::iter::IntoIterator<Item = quorate::Change<K, V>, IntoIter = std::vec::IntoIter<quorate::Change<K, V>>> { x } };
const _: () = { fn f<'b, K: quorate::Value, V: quorate::Value>(x: &'b quorate::ChangeBatch<K, V>) -> impl std::iter::IntoIterator<Item = &'b quorate::Change<K, V>, IntoIter = std::slice::Iter<'b, quorate::Change<K, V>>> { x } };

// quorate::ChangedFuture
const _: () = { fn f<'w, K, V>(x: &quorate::ChangedFuture<'w, K, V>) { let quorate::ChangedFuture { .. } = x;  } };
const _: () = { fn f<'w, K, V>(x: quorate::ChangedFuture<'w, K, V>) -> impl std::marker::Send + std::marker::Sync + std::marker::Unpin { x } };
const _: () = { fn f<K: quorate::Key, V: quorate::Value>(x: quorate::ChangedFuture<'_, K, V>) -> impl std::future::Future<Output = std::result::Result<quorate::ChangeBatch<K, V>, quorate::StoreError>> { x } };
const _: () = { fn f<K, V>(x: quorate::ChangedFuture<'_, K, V>) -> impl std::fmt::Debug { x } };

// quorate::CloseError
const _: () = { fn f(a0: &quorate::CloseError) { let _: quorate::ErrorKind = <quorate::CloseError>::kind(a0); } };
const _: () = { fn f(x: quorate::ForkError) -> impl std::convert::From<quorate::CloseError> { x } };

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
    quorate::ColdError::OlderMember { pid: x0 } => { let _: &u32 = x0; }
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

// quorate::Condition
const _: () = { fn f(x: &quorate::Condition) { let quorate::Condition { name: x0, severity: x1, since: x2, cause: x3, action: x4, .. } = x; let _: &std::string::String = x0; let _: &quorate::Severity = x1; let _: &std::time::SystemTime = x2; let _: &std::string::String = x3; let _: &std::string::String = x4; } };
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

// quorate::DecodeError
const _: () = { fn f(a0: &quorate::DecodeError) { let _: quorate::ErrorKind = <quorate::DecodeError>::kind(a0); } };

// quorate::Difference
const _: () = { fn f(x: &quorate::Difference) { let quorate::Difference { slot: x0, file: x1, lsn: x2, end: x3, kind: x4, page: x5, what: x6, unfinished: x7, .. } = x; let _: &quorate::Slot = x0; let _: &std::string::String = x1; let _: &quorate::Lsn = x2; let _: &quorate::Lsn = x3; let _: &quorate::DifferenceKind = x4; let _: &std::option::Option<quorate::PageId> = x5; let _: &std::string::String = x6; let _: &bool = x7; } };

// quorate::EncodeError
const _: () = { fn f(x: &quorate::EncodeError) { let quorate::EncodeError { .. } = x;  } };
const _: () = { fn f(a0: &quorate::EncodeError) { let _: quorate::ErrorKind = <quorate::EncodeError>::kind(a0); } };
const _: () = { fn f(a0: impl std::convert::Into<std::string::String>) { let _: quorate::EncodeError = <quorate::EncodeError>::new(a0); } };
const _: () = { fn f(x: quorate::EncodeError) -> impl std::marker::Send + std::marker::Sync + std::marker::Unpin + std::panic::UnwindSafe + std::panic::RefUnwindSafe + std::clone::Clone + std::cmp::PartialEq + std::cmp::Eq + std::fmt::Debug + std::error::Error + std::fmt::Display { x } };
const _: () = { fn f(x: quorate::StoreError) -> impl std::convert::From<quorate::EncodeError> { x } };

// quorate::Encoder
const _: () = { fn f(a0: quorate::Encoder<'_>, a1: quorate::EncodeError) { let _: () = <quorate::Encoder<'_>>::fail(a0, a1); } };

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

// quorate::Extract
const _: () = { fn f<K: quorate::Key, V: quorate::Value, F>(x: quorate::Extract<'_, '_, K, V, F>) -> impl std::iter::DoubleEndedIterator + std::iter::FusedIterator where F: for<'v> std::ops::FnMut(<K as quorate::Value>::SelfType<'v>, <V as quorate::Value>::SelfType<'v>) -> bool { x } };

// quorate::FollowError
const _: () = { fn f(a0: &quorate::FollowError) { let _: quorate::ErrorKind = <quorate::FollowError>::kind(a0); } };

// quorate::Fork
const _: () = { fn f(x: &quorate::Fork) { let quorate::Fork { name: x0, lsn: x1, time: x2, held: x3, device_bytes: x4, .. } = x; let _: &std::option::Option<std::string::String> = x0; let _: &quorate::Lsn = x1; let _: &std::time::SystemTime = x2; let _: &u64 = x3; let _: &std::option::Option<u64> = x4; } };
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
    _ => {  }
} } };
const _: () = { fn f(a0: &quorate::ForkError) { let _: quorate::ErrorKind = <quorate::ForkError>::kind(a0); } };
const _: () = { fn f(x: quorate::ForkError) -> impl std::marker::Send + std::marker::Sync + std::marker::Unpin + std::fmt::Debug + std::error::Error + std::fmt::Display { x } };
const _: () = { fn f(x: quorate::ForkError) -> impl std::convert::From<quorate::HistoryError> { x } };
const _: () = { fn f(x: quorate::ForkError) -> impl std::convert::From<quorate::OpenError> { x } };
const _: () = { fn f(x: quorate::ForkError) -> impl std::convert::From<quorate::CloseError> { x } };
const _: () = { fn f(x: quorate::ForkError) -> impl std::convert::From<quorate::AskError> { x } };

// quorate::FormSpace
const _: () = { fn f(x: &quorate::FormSpace) { let quorate::FormSpace { form: x0, bytes: x1, reserve_bytes: x2, .. } = x; let _: &quorate::Cold = x0; let _: &u64 = x1; let _: &u64 = x2; } };
const _: () = { fn f(x: quorate::FormSpace) -> impl std::marker::Send + std::marker::Sync + std::marker::Unpin + std::panic::UnwindSafe + std::panic::RefUnwindSafe + std::clone::Clone + std::marker::Copy + std::cmp::PartialEq + std::cmp::Eq + std::fmt::Debug { x } };

// quorate::HandOverError
const _: () = { fn f(a0: &quorate::HandOverError) { let _: quorate::ErrorKind = <quorate::HandOverError>::kind(a0); } };

// quorate::Health
const _: () = { fn f(x: &quorate::Health) { let quorate::Health { conditions: x0, slots: x1, azs: x2, shared_devices: x3, holder: x4, volume: x5, epoch: x6, vcl: x7, vdl: x8, tail: x9, manifest: x10, redo: x11, page_size: x12, block_size: x13, pg_size: x14, io: x15, durability: x16, memory_bytes: x17, memory_bytes_max: x18, space: x19, device_bytes: x20, cold: x21, log_bytes: x22, log_bytes_max: x23, space_waits: x24, checkpointing: x25, history: x26, views: x27, bad_copies: x28, repair: x29, recovery_bytes: x30, rescue: x31, sealing: x32, limits: x33, ended: x34, members: x35, commits: x36, backup: x37, upstream: x38, caught_up: x39, .. } = x; let _: &std::vec::Vec<quorate::Condition> = x0; let _: &std::vec::Vec<quorate::SlotHealth> = x1; let _: &std::vec::Vec<quorate::AzHealth> = x2; let _: &std::vec::Vec<(usize, usize)> = x3; let _: &std::option::Option<quorate::Holder> = x4; let _: &uuid::Uuid = x5; let _: &u64 = x6; let _: &quorate::Lsn = x7; let _: &quorate::Lsn = x8; let _: &quorate::Lsn = x9; let _: &quorate::Lsn = x10; let _: &quorate::Lsn = x11; let _: &u32 = x12; let _: &u32 = x13; let _: &u64 = x14; let _: &&'static str = x15; let _: &&'static str = x16; let _: &u64 = x17; let _: &u64 = x18; let _: &quorate::Space = x19; let _: &u64 = x20; let _: &quorate::ColdHealth = x21; let _: &u64 = x22; let _: &u64 = x23; let _: &u64 = x24; let _: &bool = x25; let _: &quorate::HistoryHealth = x26; let _: &usize = x27; let _: &u64 = x28; let _: &quorate::RepairHealth = x29; let _: &u64 = x30; let _: &std::option::Option<quorate::Rescue> = x31; let _: &std::option::Option<quorate::Sealing> = x32; let _: &std::vec::Vec<quorate::Limit> = x33; let _: &std::option::Option<std::string::String> = x34; let _: &std::vec::Vec<quorate::MemberInfo> = x35; let _: &quorate::CommitTimes = x36; let _: &std::option::Option<quorate::BackupHealth> = x37; let _: &std::option::Option<quorate::Upstream> = x38; let _: &std::option::Option<std::time::SystemTime> = x39; } };
const _: () = { fn f(a0: &quorate::Health) { let _: std::option::Option<quorate::Severity> = <quorate::Health>::severity(a0); } };
const _: () = { fn f(a0: &quorate::Health, a1: quorate::ConditionKind) { let _: std::option::Option<&quorate::Condition> = <quorate::Health>::condition(a0, a1); } };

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
    _ => {  }
} } };
const _: () = { fn f(a0: &quorate::HistoryError) { let _: quorate::ErrorKind = <quorate::HistoryError>::kind(a0); } };
const _: () = { fn f(x: quorate::ForkError) -> impl std::convert::From<quorate::HistoryError> { x } };

// quorate::HistoryHealth
const _: () = { fn f(x: &quorate::HistoryHealth) { let quorate::HistoryHealth { window: x0, window_bytes: x1, oldest: x2, cut_short: x3, held_by_window: x4, held_by_snapshots: x5, held_by_forks: x6, named_forks: x7, snapshots: x8, .. } = x; let _: &std::option::Option<std::time::Duration> = x0; let _: &u64 = x1; let _: &quorate::Lsn = x2; let _: &bool = x3; let _: &u64 = x4; let _: &u64 = x5; let _: &u64 = x6; let _: &usize = x7; let _: &std::vec::Vec<quorate::Snapshot> = x8; } };

// quorate::Json
const _: () = { fn f<T>(x: &quorate::Json<T>) { let quorate::Json { .. } = x;  } };
const _: () = { fn f<T>(x: quorate::Json<T>) -> impl std::marker::Send + std::marker::Sync + std::marker::Unpin + std::panic::UnwindSafe + std::panic::RefUnwindSafe { x } };
const _: () = { fn f<T: serde::ser::Serialize + serde::de::DeserializeOwned + 'static>(x: quorate::Json<T>) -> impl quorate::Value { x } };

// quorate::Key
const _: () = { impl quorate::Key for Own {
} };

// quorate::KeyError
const _: () = { fn f(a0: &quorate::KeyError) { let _: quorate::ErrorKind = <quorate::KeyError>::kind(a0); } };

// quorate::KeyProvider
const _: () = { impl quorate::KeyProvider for Own {
    fn id(self: &Own) -> std::string::String { unreachable!() }
    fn wrap(self: &Own, _: &quorate::KeyUse, _: &[u8; 32]) -> std::result::Result<std::vec::Vec<u8>, quorate::KeyFault> { unreachable!() }
    fn unwrap(self: &Own, _: &quorate::KeyUse, _: &[u8]) -> std::result::Result<quorate::Secret, quorate::KeyFault> { unreachable!() }
} };

// quorate::KeyRange
const _: () = { fn f<'k, K: quorate::Key, How, A: quorate::AsValue<'k, K, How>>(x: std::ops::Range<A>) -> impl quorate::KeyRange<K, How> { x } };
const _: () = { fn f<'k, K: quorate::Key, How, A: quorate::AsValue<'k, K, How>>(x: std::ops::RangeFrom<A>) -> impl quorate::KeyRange<K, How> { x } };
const _: () = { fn f<'k, K: quorate::Key, How, A: quorate::AsValue<'k, K, How>>(x: std::ops::RangeTo<A>) -> impl quorate::KeyRange<K, How> { x } };
const _: () = { fn f<'k, K: quorate::Key, How, A: quorate::AsValue<'k, K, How>>(x: std::ops::RangeInclusive<A>) -> impl quorate::KeyRange<K, How> { x } };
const _: () = { fn f<'k, K: quorate::Key, How, A: quorate::AsValue<'k, K, How>>(x: std::ops::RangeToInclusive<A>) -> impl quorate::KeyRange<K, How> { x } };
const _: () = { fn f<'k, K: quorate::Key, How, A: quorate::AsValue<'k, K, How>>(x: (std::ops::Bound<A>, std::ops::Bound<A>)) -> impl quorate::KeyRange<K, How> { x } };

// quorate::Member
const _: () = { fn f(a0: &quorate::Member) { let _: quorate::View = <quorate::Member>::last_view(a0); } };
const _: () = { fn f(a0: &quorate::Member) { let _: std::option::Option<quorate::Unsettled> = <quorate::Member>::unsettled(a0); } };
const _: () = { fn f(a0: &quorate::Member) { let _: std::result::Result<quorate::View, quorate::OpenError> = <quorate::Member>::view_visible(a0); } };

// quorate::MemberHealth
const _: () = { fn f(x: &quorate::MemberHealth) { let quorate::MemberHealth { via: x0, epoch: x1, seen: x2, bytes_behind: x3, bytes_held: x4, memory_bytes: x5, trouble: x6, stuck: x7, conditions: x8, .. } = x; let _: &quorate::Via = x0; let _: &u64 = x1; let _: &quorate::Lsn = x2; let _: &u64 = x3; let _: &u64 = x4; let _: &u64 = x5; let _: &std::option::Option<std::string::String> = x6; let _: &std::option::Option<quorate::Stuck> = x7; let _: &std::vec::Vec<quorate::Condition> = x8; } };

// quorate::MemberInfo
const _: () = { fn f(x: &quorate::MemberInfo) { let quorate::MemberInfo { pid: x0, tier: x1, address: x2, bytes_behind: x3, seen: x4, stuck: x5, .. } = x; let _: &u32 = x0; let _: &std::option::Option<u8> = x1; let _: &std::string::String = x2; let _: &u64 = x3; let _: &quorate::Lsn = x4; let _: &std::option::Option<quorate::Stuck> = x5; } };
const _: () = { fn f(a0: &quorate::MemberInfo) { let _: bool = <quorate::MemberInfo>::can_take_over(a0); } };

// quorate::NotHere
const _: () = { fn f(a0: &quorate::NotHere) { let _: quorate::ErrorKind = <quorate::NotHere>::kind(a0); } };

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
    _ => {  }
} } };
const _: () = { fn f(a0: &quorate::OpenError) { let _: quorate::ErrorKind = <quorate::OpenError>::kind(a0); } };
const _: () = { fn f(x: quorate::ForkError) -> impl std::convert::From<quorate::OpenError> { x } };

// quorate::Options
const _: () = { fn f(a0: quorate::Options, a1: quorate::Cold) { let _: quorate::Options = <quorate::Options>::cold(a0, a1); } };
const _: () = { fn f(a0: quorate::Options, a1: u64) { let _: quorate::Options = <quorate::Options>::write_buffer_bytes(a0, a1); } };

// quorate::Placement
const _: () = { fn f(a0: &quorate::Placement, a1: &str) { let _: std::result::Result<quorate::Placement, quorate::ForkError> = <quorate::Placement>::fork(a0, a1); } };

// quorate::Point
const _: () = { fn f(x: quorate::Point) -> impl std::convert::From<&'static quorate::ReadTxn> { x } };

// quorate::Postcard
const _: () = { fn f<T>(x: &quorate::Postcard<T>) { let quorate::Postcard { .. } = x;  } };
const _: () = { fn f<T>(x: quorate::Postcard<T>) -> impl std::marker::Send + std::marker::Sync + std::marker::Unpin + std::panic::UnwindSafe + std::panic::RefUnwindSafe { x } };
const _: () = { fn f<T: serde::ser::Serialize + serde::de::DeserializeOwned + 'static>(x: quorate::Postcard<T>) -> impl quorate::Value { x } };

// quorate::Range
const _: () = { fn f<'t, K: quorate::Key, V: quorate::Value>(a0: quorate::Range<'t, K, V>) { let _: quorate::Range<'static, K, V> = <quorate::Range<'t, K, V>>::into_owned(a0); } };
const _: () = { fn f<'t, K: quorate::Key, V: quorate::Value>(a0: quorate::Range<'t, K, V>) { let _: quorate::RangeKeys<'t, K, V> = <quorate::Range<'t, K, V>>::keys(a0); } };
const _: () = { fn f<'t, 'k, K: quorate::Key, V: quorate::Value, How>(a0: &mut quorate::Range<'t, K, V>, a1: impl quorate::AsValue<'k, K, How>) { let _: std::result::Result<(), quorate::StoreError> = <quorate::Range<'t, K, V>>::seek::<How>(a0, a1); } };
const _: () = { fn f<'t, K: quorate::Key, V: quorate::Value>(a0: quorate::Range<'t, K, V>, a1: impl std::ops::FnMut(<K as quorate::Value>::SelfType<'_>, <V as quorate::Value>::SelfType<'_>) -> bool) { let _: std::result::Result<(), quorate::StoreError> = <quorate::Range<'t, K, V>>::visit(a0, a1); } };
const _: () = { fn f<K: quorate::Key, V: quorate::Value>(x: quorate::Range<'_, K, V>) -> impl std::iter::DoubleEndedIterator + std::iter::FusedIterator { x } };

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

// quorate::ReadTable
const _: () = { fn f<'k, K: quorate::Key, V: quorate::Value, How>(a0: &quorate::ReadTable<K, V>, a1: impl quorate::AsValue<'k, K, How>) { let _: std::result::Result<std::option::Option<quorate::Held<V>>, quorate::StoreError> = <quorate::ReadTable<K, V>>::get::<How>(a0, a1); } };
const _: () = { fn f<'k, K: quorate::Key, V: quorate::Value, How>(a0: &quorate::ReadTable<K, V>, a1: impl quorate::AsValue<'k, K, How>) { let _: std::result::Result<bool, quorate::StoreError> = <quorate::ReadTable<K, V>>::contains::<How>(a0, a1); } };
const _: () = { fn f<K: quorate::Key, V: quorate::Value>(a0: &quorate::ReadTable<K, V>) { let _: quorate::Range<'static, K, V> = <quorate::ReadTable<K, V>>::iter(a0); } };
const _: () = { fn f<K: quorate::Key, V: quorate::Value, How>(a0: &quorate::ReadTable<K, V>, a1: impl quorate::KeyRange<K, How>) { let _: quorate::Range<'static, K, V> = <quorate::ReadTable<K, V>>::iter_in::<How>(a0, a1); } };
const _: () = { fn f<K: quorate::Key, V: quorate::Value>(a0: &quorate::ReadTable<K, V>) { let _: quorate::RangeKeys<'static, K, V> = <quorate::ReadTable<K, V>>::keys(a0); } };
const _: () = { fn f<'k, K: quorate::Key, V: quorate::Value, B: std::borrow::Borrow<<K as quorate::Value>::SelfType<'k>>>(a0: &quorate::ReadTable<K, V>, a1: impl std::ops::RangeBounds<B>) { let _: quorate::Range<'static, K, V> = <quorate::ReadTable<K, V>>::range::<B>(a0, a1); } };
const _: () = { fn f<K: quorate::Key, V: quorate::Value>(a0: &quorate::ReadTable<K, V>, a1: impl quorate::KeyPrefix<K>) { let _: quorate::Range<'static, K, V> = <quorate::ReadTable<K, V>>::prefix(a0, a1); } };
const _: () = { fn f<'k, K: quorate::Key, V: quorate::StreamValue, How>(a0: &quorate::ReadTable<K, V>, a1: impl quorate::AsValue<'k, K, How>) { let _: std::result::Result<std::option::Option<quorate::ReadFile>, quorate::StoreError> = <quorate::ReadTable<K, V>>::reader::<How>(a0, a1); } };
const _: () = { fn f<K: quorate::Key, V: quorate::Value>(x: quorate::ReadTable<K, V>) -> impl std::iter::IntoIterator<Item = std::result::Result<(quorate::Held<K>, quorate::Held<V>), quorate::StoreError>, IntoIter = quorate::Range<'static, K, V>> { x } };
const _: () = { fn f<'t, K: quorate::Key, V: quorate::Value>(x: &'t quorate::ReadTable<K, V>) -> impl std::iter::IntoIterator<Item = std::result::Result<(quorate::Held<K>, quorate::Held<V>), quorate::StoreError>, IntoIter = quorate::Range<'t, K, V>> { x } };

// quorate::ReadTxn
const _: () = { fn f(a0: &quorate::ReadTxn, a1: impl std::ops::FnMut(quorate::StoreError)) { let _: std::result::Result<quorate::ReadTxn, quorate::StoreError> = <quorate::ReadTxn>::tables_left(a0, a1); } };
const _: () = { fn f<K: quorate::Key, V: quorate::Value>(a0: &quorate::ReadTxn, a1: quorate::Table<'_, K, V>) { let _: std::result::Result<quorate::ReadTable<K, V>, quorate::StoreError> = <quorate::ReadTxn>::table_or_empty::<K, V>(a0, a1); } };
const _: () = { fn f(x: quorate::Point) -> impl std::convert::From<&'static quorate::ReadTxn> { x } };

// quorate::Reader
const _: () = { fn f(a0: &quorate::Reader) { let _: quorate::SpaceUsage = <quorate::Reader>::usage(a0); } };
const _: () = { fn f(a0: &quorate::Reader, a1: std::option::Option<quorate::Point>, a2: &quorate::Options) { let _: std::result::Result<quorate::Volume, quorate::ForkError> = <quorate::Reader>::scratch_fork(a0, a1, a2); } };
const _: () = { fn f(a0: &quorate::Reader, a1: &str, a2: std::option::Option<quorate::Point>, a3: &quorate::Options) { let _: std::result::Result<quorate::Fork, quorate::ForkError> = <quorate::Reader>::create_fork(a0, a1, a2, a3); } };
const _: () = { fn f(a0: &quorate::Reader, a1: &str, a2: &quorate::Options) { let _: std::result::Result<(), quorate::ForkError> = <quorate::Reader>::remove_fork(a0, a1, a2); } };
const _: () = { fn f(a0: &quorate::Reader) { let _: std::vec::Vec<quorate::Fork> = <quorate::Reader>::forks(a0); } };
const _: () = { fn f(a0: &quorate::Reader) { let _: bool = <quorate::Reader>::is_fork(a0); } };
const _: () = { fn f(a0: &quorate::Reader) { let _: std::option::Option<quorate::Unsettled> = <quorate::Reader>::unsettled(a0); } };
const _: () = { fn f(a0: &mut quorate::Reader) { let _: () = <quorate::Reader>::show_visible(a0); } };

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
    quorate::RemoteError::Fenced { bucket: x0, shipped: x1 } => { let _: &std::string::String = x0; let _: &quorate::Lsn = x1; }
    quorate::RemoteError::Switching { bucket: x0 } => { let _: &std::string::String = x0; }
    quorate::RemoteError::Plain { bucket: x0 } => { let _: &std::string::String = x0; }
    quorate::RemoteError::Late { bucket: x0, shipped: x1, why: x2 } => { let _: &std::string::String = x0; let _: &quorate::Lsn = x1; let _: &std::string::String = x2; }
    _ => {  }
} } };
const _: () = { fn f(a0: &quorate::RemoteError) { let _: quorate::ErrorKind = <quorate::RemoteError>::kind(a0); } };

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

// quorate::RunFuture
const _: () = { fn f<R>(x: &quorate::RunFuture<R>) { let quorate::RunFuture { .. } = x;  } };
const _: () = { fn f<R>(x: quorate::RunFuture<R>) -> impl std::marker::Send + std::marker::Sync where R: std::marker::Send { x } };
const _: () = { fn f<R>(x: quorate::RunFuture<R>) -> impl std::marker::Unpin + std::fmt::Debug { x } };
const _: () = { fn f<R>(x: quorate::RunFuture<R>) -> impl std::future::Future<Output = std::result::Result<R, quorate::StoreError>> { x } };

// quorate::RunningWriter
const _: () = { fn f(a0: &quorate::RunningWriter, a1: &str) { let _: std::result::Result<(), quorate::AskError> = <quorate::RunningWriter>::set_upstream(a0, a1); } };
const _: () = { fn f(a0: &quorate::RunningWriter, a1: quorate::Cold) { let _: std::result::Result<(), quorate::AskError> = <quorate::RunningWriter>::set_cold(a0, a1); } };
const _: () = { fn f(a0: &quorate::RunningWriter, a1: std::time::Duration, a2: &mut quorate::Health) { let _: std::result::Result<bool, quorate::AskError> = <quorate::RunningWriter>::wait_cold(a0, a1, a2); } };

// quorate::Severity
const _: () = { fn f(x: &quorate::Severity) { match x {
    quorate::Severity::Notice {  } => {  }
    quorate::Severity::Warning {  } => {  }
    quorate::Severity::Critical {  } => {  }
    _ => {  }
} } };
const _: () = { fn f(x: quorate::Severity) -> impl std::marker::Send + std::marker::Sync + std::marker::Unpin + std::panic::UnwindSafe + std::panic::RefUnwindSafe + std::clone::Clone + std::marker::Copy + std::cmp::PartialEq + std::cmp::Eq + std::cmp::PartialOrd + std::cmp::Ord + std::hash::Hash + std::fmt::Debug + std::fmt::Display { x } };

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

// quorate::SpaceUsage
const _: () = { fn f(x: &quorate::SpaceUsage) { let quorate::SpaceUsage { live: x0, history: x1, padding: x2, forms: x3, .. } = x; let _: &std::option::Option<u64> = x0; let _: &std::option::Option<u64> = x1; let _: &u64 = x2; let _: &std::vec::Vec<quorate::FormSpace> = x3; } };
const _: () = { fn f(x: quorate::SpaceUsage) -> impl std::marker::Send + std::marker::Sync + std::marker::Unpin + std::panic::UnwindSafe + std::panic::RefUnwindSafe + std::clone::Clone + std::cmp::PartialEq + std::cmp::Eq + std::fmt::Debug { x } };

// quorate::Store
const _: () = { fn f<'k, K: quorate::Key, V: quorate::Countable, How>(a0: &quorate::Store, a1: quorate::Table<'_, K, V>, a2: impl quorate::AsValue<'k, K, How>, a3: i64) { let _: std::result::Result<quorate::Commit, quorate::StoreError> = <quorate::Store>::add::<K, V, How>(a0, a1, a2, a3); } };
const _: () = { fn f(a0: impl std::convert::Into<quorate::Placement>, a1: &quorate::Options) { let _: std::result::Result<quorate::Store, quorate::StoreError> = <quorate::Store>::open_or_create(a0, a1); } };
const _: () = { fn f(a0: impl std::convert::Into<quorate::Placement>, a1: &quorate::Options) { let _: std::result::Result<quorate::StoreMember, quorate::StoreError> = <quorate::Store>::join_or_create(a0, a1); } };
const _: () = { fn f(a0: &quorate::Store, a1: &quorate::Options) { let _: std::result::Result<quorate::Store, quorate::StoreError> = <quorate::Store>::scratch_fork(a0, a1); } };
const _: () = { fn f() { let _: std::result::Result<quorate::Store, quorate::StoreError> = <quorate::Store>::temporary(); } };
const _: () = { fn f(a0: &quorate::Options) { let _: std::result::Result<quorate::Store, quorate::StoreError> = <quorate::Store>::temporary_with(a0); } };
const _: () = { fn f<R: std::marker::Send + 'static>(a0: &quorate::Store, a1: impl std::ops::FnOnce(&quorate::Store) -> std::result::Result<R, quorate::StoreError> + std::marker::Send + 'static) { let _: quorate::RunFuture<R> = <quorate::Store>::run::<R>(a0, a1); } };
const _: () = { fn f<K: quorate::Key, V: quorate::Value>(a0: &quorate::Store, a1: quorate::Table<'_, K, V>) { let _: std::result::Result<quorate::Watch<K, V>, quorate::StoreError> = <quorate::Store>::watch::<K, V>(a0, a1); } };
const _: () = { fn f<K: quorate::Key, V: quorate::Value, How>(a0: &quorate::Store, a1: quorate::Table<'_, K, V>, a2: impl quorate::KeyRange<K, How>) { let _: std::result::Result<quorate::Watch<K, V>, quorate::StoreError> = <quorate::Store>::watch_range::<K, V, How>(a0, a1, a2); } };
const _: () = { fn f<K: quorate::Key, V: quorate::Value>(a0: &quorate::Store, a1: quorate::Table<'_, K, V>, a2: impl quorate::KeyPrefix<K>) { let _: std::result::Result<quorate::Watch<K, V>, quorate::StoreError> = <quorate::Store>::watch_prefix::<K, V>(a0, a1, a2); } };
const _: () = { fn f(a0: quorate::Volume) { let _: std::result::Result<std::option::Option<quorate::Store>, quorate::StoreError> = <quorate::Store>::existing(a0); } };
const _: () = { fn f<'k, K: quorate::Key, V: quorate::Value, How>(a0: &quorate::Store, a1: quorate::Table<'_, K, V>, a2: impl quorate::AsValue<'k, K, How>) { let _: std::result::Result<std::option::Option<quorate::Held<V>>, quorate::StoreError> = <quorate::Store>::get::<K, V, How>(a0, a1, a2); } };
const _: () = { fn f<K: quorate::Key, V: quorate::Value, How>(a0: &quorate::Store, a1: quorate::Table<'_, K, V>, a2: impl quorate::KeyRange<K, How>) { let _: std::result::Result<quorate::Range<'static, K, V>, quorate::StoreError> = <quorate::Store>::range::<K, V, How>(a0, a1, a2); } };
const _: () = { fn f(a0: &quorate::Store) { let _: std::result::Result<quorate::WriteTxn, quorate::StoreError> = <quorate::Store>::write_exclusive(a0); } };
const _: () = { fn f<R, E: std::convert::From<quorate::StoreError>>(a0: &quorate::Store, a1: impl std::ops::FnMut(&quorate::WriteTxn) -> std::result::Result<R, E>) { let _: std::result::Result<(R, quorate::Commit), E> = <quorate::Store>::try_update::<R, E>(a0, a1); } };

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
    quorate::StoreError::NotHere { 0: x0 } => { let _: &quorate::NotHere = x0; }
    quorate::StoreError::Follow { 0: x0 } => { let _: &quorate::FollowError = x0; }
    _ => {  }
} } };
const _: () = { fn f(a0: &quorate::StoreError) { let _: quorate::ErrorKind = <quorate::StoreError>::kind(a0); } };
const _: () = { fn f(x: quorate::StoreError) -> impl std::convert::From<quorate::EncodeError> { x } };

// quorate::StoreMember
const _: () = { fn f(a0: &quorate::StoreMember) { let _: std::result::Result<quorate::ReadTxn, quorate::StoreError> = <quorate::StoreMember>::read_visible(a0); } };
const _: () = { fn f<R: std::marker::Send + 'static>(a0: &quorate::StoreMember, a1: impl std::ops::FnOnce(&quorate::StoreMember) -> std::result::Result<R, quorate::StoreError> + std::marker::Send + 'static) { let _: quorate::RunFuture<R> = <quorate::StoreMember>::run::<R>(a0, a1); } };
const _: () = { fn f<K: quorate::Key, V: quorate::Value>(a0: &quorate::StoreMember, a1: quorate::Table<'_, K, V>) { let _: std::result::Result<quorate::Watch<K, V>, quorate::StoreError> = <quorate::StoreMember>::watch::<K, V>(a0, a1); } };
const _: () = { fn f<K: quorate::Key, V: quorate::Value, How>(a0: &quorate::StoreMember, a1: quorate::Table<'_, K, V>, a2: impl quorate::KeyRange<K, How>) { let _: std::result::Result<quorate::Watch<K, V>, quorate::StoreError> = <quorate::StoreMember>::watch_range::<K, V, How>(a0, a1, a2); } };
const _: () = { fn f<K: quorate::Key, V: quorate::Value>(a0: &quorate::StoreMember, a1: quorate::Table<'_, K, V>, a2: impl quorate::KeyPrefix<K>) { let _: std::result::Result<quorate::Watch<K, V>, quorate::StoreError> = <quorate::StoreMember>::watch_prefix::<K, V>(a0, a1, a2); } };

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
const _: () = { fn f(a0: &quorate::SuperFault) { let _: quorate::ErrorKind = <quorate::SuperFault>::kind(a0); } };

// quorate::Unsettled
const _: () = { fn f(x: &quorate::Unsettled) { let quorate::Unsettled { settled: x0, visible: x1, slots: x2, .. } = x; let _: &quorate::Lsn = x0; let _: &quorate::Lsn = x1; let _: &usize = x2; } };
const _: () = { fn f(x: quorate::Unsettled) -> impl std::marker::Send + std::marker::Sync + std::marker::Unpin + std::panic::UnwindSafe + std::panic::RefUnwindSafe + std::clone::Clone + std::marker::Copy + std::cmp::PartialEq + std::cmp::Eq + std::fmt::Debug + std::fmt::Display { x } };

// quorate::Updatable
const _: () = { fn f<V: for<'v> quorate::Value<SelfType<'v> = New>, New>(x: V) -> impl quorate::Updatable<New> { x } };
const _: () = { fn f(x: &'static str) -> impl quorate::Updatable<std::string::String> { x } };
const _: () = { fn f(x: &'static [u8]) -> impl quorate::Updatable<std::vec::Vec<u8>> { x } };

// quorate::Value
const _: () = { impl quorate::Value for Own {
    type SelfType<'a> = Own;
    fn type_name() -> std::borrow::Cow<'static, str> { unreachable!() }
    fn encode(_: &<Own as quorate::Value>::SelfType<'_>, _: quorate::Encoder<'_>) { unreachable!() }
    fn decode<'a>(_: quorate::Decoder<'_, 'a>) -> std::result::Result<<Own as quorate::Value>::SelfType<'a>, quorate::DecodeError> { unreachable!() }
} };

// quorate::Volume
const _: () = { fn f(a0: &quorate::Volume, a1: quorate::backup::Bucket) { let _: std::result::Result<(), quorate::RemoteError> = <quorate::Volume>::set_upstream(a0, a1); } };
const _: () = { fn f(a0: &quorate::Volume, a1: quorate::Cold) { let _: std::result::Result<(), quorate::ColdError> = <quorate::Volume>::set_cold(a0, a1); } };
const _: () = { fn f(a0: &quorate::Volume, a1: std::time::Duration) { let _: std::result::Result<bool, quorate::ColdError> = <quorate::Volume>::wait_cold(a0, a1); } };
const _: () = { fn f(a0: &quorate::Volume, a1: std::option::Option<quorate::Point>, a2: &quorate::Options) { let _: std::result::Result<quorate::Volume, quorate::ForkError> = <quorate::Volume>::scratch_fork(a0, a1, a2); } };
const _: () = { fn f(a0: &quorate::Volume, a1: &str, a2: std::option::Option<quorate::Point>) { let _: std::result::Result<quorate::Fork, quorate::ForkError> = <quorate::Volume>::create_fork(a0, a1, a2); } };
const _: () = { fn f(a0: &quorate::Volume, a1: &str) { let _: std::result::Result<(), quorate::ForkError> = <quorate::Volume>::remove_fork(a0, a1); } };
const _: () = { fn f(a0: &quorate::Volume) { let _: std::vec::Vec<quorate::Fork> = <quorate::Volume>::forks(a0); } };
const _: () = { fn f(a0: &quorate::Volume) { let _: bool = <quorate::Volume>::is_fork(a0); } };
const _: () = { fn f(a0: &quorate::Volume) { let _: std::option::Option<std::string::String> = <quorate::Volume>::why_unheld(a0); } };
const _: () = { fn f(a0: impl std::convert::Into<quorate::Placement>, a1: &quorate::Options) { let _: std::result::Result<quorate::Volume, quorate::OpenError> = <quorate::Volume>::open_or_create(a0, a1); } };
const _: () = { fn f(a0: impl std::convert::Into<quorate::Placement>, a1: &quorate::Options) { let _: std::result::Result<quorate::Member, quorate::OpenError> = <quorate::Volume>::join_or_create(a0, a1); } };
const _: () = { fn f() { let _: std::result::Result<quorate::Volume, quorate::OpenError> = <quorate::Volume>::temporary(); } };
const _: () = { fn f(a0: &quorate::Options) { let _: std::result::Result<quorate::Volume, quorate::OpenError> = <quorate::Volume>::temporary_with(a0); } };
const _: () = { fn f(a0: &quorate::Volume) { let _: usize = <quorate::Volume>::page_size(a0); } };

// quorate::Watch
const _: () = { fn f<K, V>(x: &quorate::Watch<K, V>) { let quorate::Watch { .. } = x;  } };
const _: () = { fn f<K: quorate::Key, V: quorate::Value>(a0: quorate::Watch<K, V>, a1: impl std::convert::Into<quorate::Point>) { let _: std::result::Result<quorate::Watch<K, V>, quorate::StoreError> = <quorate::Watch<K, V>>::since(a0, a1); } };
const _: () = { fn f<K: quorate::Key, V: quorate::Value>(a0: &quorate::Watch<K, V>) { let _: quorate::Lsn = <quorate::Watch<K, V>>::lsn(a0); } };
const _: () = { fn f<K: quorate::Key, V: quorate::Value>(a0: &mut quorate::Watch<K, V>) { let _: std::result::Result<quorate::ChangeBatch<K, V>, quorate::StoreError> = <quorate::Watch<K, V>>::wait(a0); } };
const _: () = { fn f<K: quorate::Key, V: quorate::Value>(a0: &mut quorate::Watch<K, V>, a1: std::time::Duration) { let _: std::result::Result<std::option::Option<quorate::ChangeBatch<K, V>>, quorate::StoreError> = <quorate::Watch<K, V>>::wait_for(a0, a1); } };
const _: () = { fn f<K: quorate::Key, V: quorate::Value>(a0: &mut quorate::Watch<K, V>) { let _: quorate::ChangedFuture<'_, K, V> = <quorate::Watch<K, V>>::changed(a0); } };
const _: () = { fn f<K, V>(x: quorate::Watch<K, V>) -> impl std::marker::Send + std::marker::Sync + std::marker::Unpin + std::fmt::Debug { x } };

// quorate::WriteError
const _: () = { fn f(a0: &quorate::WriteError) { let _: quorate::ErrorKind = <quorate::WriteError>::kind(a0); } };
const _: () = { fn f(x: quorate::ColdError) -> impl std::convert::From<quorate::WriteError> { x } };

// quorate::WriteTable
const _: () = { fn f<'k, K: quorate::Key, V: quorate::Countable, How>(a0: &mut quorate::WriteTable<'_, K, V>, a1: impl quorate::AsValue<'k, K, How>, a2: i64) { let _: std::result::Result<(), quorate::StoreError> = <quorate::WriteTable<'_, K, V>>::add::<How>(a0, a1, a2); } };
const _: () = { fn f<'t, 'k, K: quorate::Key, V: quorate::StreamValue, How>(a0: &mut quorate::WriteTable<'t, K, V>, a1: impl quorate::AsValue<'k, K, How>) { let _: std::result::Result<quorate::ValueWriter<'_, 't, K, V>, quorate::StoreError> = <quorate::WriteTable<'t, K, V>>::writer::<How>(a0, a1); } };
const _: () = { fn f<'t, K: quorate::Key, V: quorate::Value, How>(a0: &mut quorate::WriteTable<'t, K, V>, a1: impl quorate::KeyRange<K, How>, a2: impl for<'e> std::ops::FnMut(<K as quorate::Value>::SelfType<'e>, <V as quorate::Value>::SelfType<'e>) -> bool) { let _: std::result::Result<(), quorate::StoreError> = <quorate::WriteTable<'t, K, V>>::retain_in::<How>(a0, a1, a2); } };
const _: () = { fn f<'t, K: quorate::Key, V: quorate::Value, How, F>(a0: &mut quorate::WriteTable<'t, K, V>, a1: impl quorate::KeyRange<K, How>, a2: F) where F: for<'v> std::ops::FnMut(<K as quorate::Value>::SelfType<'v>, <V as quorate::Value>::SelfType<'v>) -> bool { let _: quorate::Extract<'_, 't, K, V, F> = <quorate::WriteTable<'t, K, V>>::extract_in::<How, F>(a0, a1, a2); } };
const _: () = { fn f<'t, K: quorate::Key, V: quorate::Value>(a0: &quorate::WriteTable<'t, K, V>) { let _: quorate::Range<'_, K, V> = <quorate::WriteTable<'t, K, V>>::iter(a0); } };
const _: () = { fn f<'t, K: quorate::Key, V: quorate::Value, How>(a0: &quorate::WriteTable<'t, K, V>, a1: impl quorate::KeyRange<K, How>) { let _: quorate::Range<'_, K, V> = <quorate::WriteTable<'t, K, V>>::iter_in::<How>(a0, a1); } };
const _: () = { fn f<'t, K: quorate::Key, V: quorate::Value>(a0: &quorate::WriteTable<'t, K, V>) { let _: quorate::RangeKeys<'_, K, V> = <quorate::WriteTable<'t, K, V>>::keys(a0); } };
const _: () = { fn f<'t, 'k, K: quorate::Key, V: quorate::Value, B: std::borrow::Borrow<<K as quorate::Value>::SelfType<'k>>>(a0: &quorate::WriteTable<'t, K, V>, a1: impl std::ops::RangeBounds<B>) { let _: quorate::Range<'_, K, V> = <quorate::WriteTable<'t, K, V>>::range::<B>(a0, a1); } };
const _: () = { fn f<'t, K: quorate::Key, V: quorate::Value>(a0: &quorate::WriteTable<'t, K, V>, a1: impl quorate::KeyPrefix<K>) { let _: quorate::Range<'_, K, V> = <quorate::WriteTable<'t, K, V>>::prefix(a0, a1); } };
const _: () = { fn f<'t, 'k, 'v, K: quorate::Key, V: quorate::Value, KeyHow, ValueHow>(a0: &mut quorate::WriteTable<'t, K, V>, a1: impl quorate::AsValue<'k, K, KeyHow>, a2: impl quorate::AsValue<'v, V, ValueHow>) { let _: std::result::Result<(), quorate::StoreError> = <quorate::WriteTable<'t, K, V>>::insert::<KeyHow, ValueHow>(a0, a1, a2); } };
const _: () = { fn f<'t, 'k, K: quorate::Key, V: quorate::Value, How>(a0: &mut quorate::WriteTable<'t, K, V>, a1: impl quorate::AsValue<'k, K, How>) { let _: std::result::Result<(), quorate::StoreError> = <quorate::WriteTable<'t, K, V>>::remove::<How>(a0, a1); } };
const _: () = { fn f<'t, 'k, 'v, K: quorate::Key, V: quorate::Value, KeyHow, ValueHow>(a0: &mut quorate::WriteTable<'t, K, V>, a1: impl quorate::AsValue<'k, K, KeyHow>, a2: impl quorate::AsValue<'v, V, ValueHow>) { let _: std::result::Result<std::option::Option<quorate::Held<V>>, quorate::StoreError> = <quorate::WriteTable<'t, K, V>>::replace::<KeyHow, ValueHow>(a0, a1, a2); } };
const _: () = { fn f<'t, 'k, K: quorate::Key, V: quorate::Value, How>(a0: &mut quorate::WriteTable<'t, K, V>, a1: impl quorate::AsValue<'k, K, How>) { let _: std::result::Result<std::option::Option<quorate::Held<V>>, quorate::StoreError> = <quorate::WriteTable<'t, K, V>>::take::<How>(a0, a1); } };
const _: () = { fn f<'t, 'k, K: quorate::Key, V: quorate::Value, T>(a0: &mut quorate::WriteTable<'t, K, V>, a1: impl std::borrow::Borrow<<K as quorate::Value>::SelfType<'k>>, a2: impl for<'v> std::ops::FnOnce(std::option::Option<<V as quorate::Value>::SelfType<'v>>) -> std::option::Option<T>) where V: quorate::Updatable<T> { let _: std::result::Result<(), quorate::StoreError> = <quorate::WriteTable<'t, K, V>>::update::<T>(a0, a1, a2); } };
const _: () = { fn f<'t, 'k, 'v, K: quorate::Key, V: quorate::Value, KeyHow, ValueHow, E: std::convert::Into<std::boxed::Box<dyn std::error::Error + std::marker::Send + std::marker::Sync>>>(a0: &mut quorate::WriteTable<'t, K, V>, a1: impl std::iter::IntoIterator<Item = std::result::Result<(impl quorate::AsValue<'k, K, KeyHow>, impl quorate::AsValue<'v, V, ValueHow>), E>>) { let _: std::result::Result<(), quorate::StoreError> = <quorate::WriteTable<'t, K, V>>::try_load::<KeyHow, ValueHow, E>(a0, a1); } };
const _: () = { fn f<'r, K: quorate::Key, V: quorate::Value>(x: &'r quorate::WriteTable<'_, K, V>) -> impl std::iter::IntoIterator<Item = std::result::Result<(quorate::Held<K>, quorate::Held<V>), quorate::StoreError>, IntoIter = quorate::Range<'r, K, V>> { x } };

// quorate::backup::Archive
const _: () = { fn f(a0: &quorate::backup::Archive) { let _: std::option::Option<u64> = <quorate::backup::Archive>::unfinished(a0); } };
const _: () = { fn f(a0: &quorate::backup::Archive) { let _: std::time::Duration = <quorate::backup::Archive>::keep(a0); } };
const _: () = { fn f(a0: &quorate::backup::Archive) { let _: std::result::Result<std::vec::Vec<quorate::PastCheckpoint>, quorate::backup::BackupError> = <quorate::backup::Archive>::history(a0); } };
const _: () = { fn f(a0: &quorate::backup::Archive) { let _: std::vec::Vec<(u64, quorate::Lsn)> = <quorate::backup::Archive>::epochs(a0); } };
const _: () = { fn f(a0: &quorate::backup::Archive) { let _: std::result::Result<std::option::Option<quorate::Sealing>, quorate::backup::BackupError> = <quorate::backup::Archive>::sealing(a0); } };
const _: () = { fn f(a0: &quorate::backup::Archive, a1: &quorate::Reader) { let _: std::result::Result<(), quorate::backup::BackupError> = <quorate::backup::Archive>::check_volume(a0, a1); } };
const _: () = { fn f(a0: &quorate::backup::Archive, a1: std::option::Option<&quorate::View>) { let _: std::result::Result<quorate::backup::Drilled, quorate::backup::BackupError> = <quorate::backup::Archive>::drill_report(a0, a1); } };

// quorate::backup::ArchiveStatus
const _: () = { fn f(x: &quorate::backup::ArchiveStatus) { let quorate::backup::ArchiveStatus { volume: x0, term: x1, oldest: x2, newest: x3, unbroken_from: x4, encrypted: x5, partly_encrypted: x6, objects: x7, bytes: x8, proved: x9, branches: x10, audit: x11, .. } = x; let _: &uuid::Uuid = x0; let _: &u64 = x1; let _: &quorate::Moment = x2; let _: &quorate::Moment = x3; let _: &quorate::Lsn = x4; let _: &bool = x5; let _: &bool = x6; let _: &u64 = x7; let _: &u64 = x8; let _: &std::option::Option<std::time::SystemTime> = x9; let _: &std::vec::Vec<u64> = x10; let _: &std::option::Option<[u8; 32]> = x11; } };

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
    _ => {  }
} } };
const _: () = { fn f(a0: &quorate::backup::BackupError) { let _: quorate::ErrorKind = <quorate::backup::BackupError>::kind(a0); } };

// quorate::backup::Drilled
const _: () = { fn f(x: &quorate::backup::Drilled) { let quorate::backup::Drilled { pages: x0, no_proof: x1, .. } = x; let _: &u64 = x0; let _: &std::option::Option<quorate::RemoteError> = x1; } };
const _: () = { fn f(x: quorate::backup::Drilled) -> impl std::marker::Send + std::marker::Sync + std::marker::Unpin + std::panic::UnwindSafe + std::panic::RefUnwindSafe + std::clone::Clone + std::fmt::Debug { x } };

// quorate::backup::ObjectStore
const _: () = { impl quorate::backup::ObjectStore for Own {
    fn create(self: &Own, _: &str, _: &[u8]) -> std::io::Result<bool> { unreachable!() }
    fn read(self: &Own, _: &str, _: std::ops::Range<u64>) -> std::io::Result<std::option::Option<std::vec::Vec<u8>>> { unreachable!() }
    fn list(self: &Own, _: &str, _: &str, _: usize) -> std::io::Result<std::vec::Vec<(std::string::String, u64)>> { unreachable!() }
    fn remove(self: &Own, _: &[std::string::String]) -> std::io::Result<()> { unreachable!() }
} };

// quorate::backup::StandbyHealth
const _: () = { fn f(x: &quorate::backup::StandbyHealth) { let quorate::backup::StandbyHealth { lsn: x0, committed: x1, level: x2, bytes_left: x3, dropped: x4, trouble: x5, stopped: x6, conditions: x7, .. } = x; let _: &quorate::Lsn = x0; let _: &std::option::Option<std::time::SystemTime> = x1; let _: &std::option::Option<std::time::SystemTime> = x2; let _: &u64 = x3; let _: &std::option::Option<(quorate::Lsn, quorate::Lsn)> = x4; let _: &std::option::Option<std::string::String> = x5; let _: &bool = x6; let _: &std::vec::Vec<quorate::Condition> = x7; } };

// quorate::backup::TokenError
const _: () = { fn f(a0: &quorate::backup::TokenError) { let _: quorate::ErrorKind = <quorate::backup::TokenError>::kind(a0); } };

// quorate::backup::record_drill
const _: () = { fn f(a0: impl std::convert::Into<quorate::Placement>, a1: &quorate::Options, a2: std::option::Option<&str>) { let _: std::result::Result<(), quorate::backup::BackupError> = quorate::backup::record_drill(a0, a1, a2); } };

// quorate::backup::record_verify
const _: () = { fn f(a0: impl std::convert::Into<quorate::Placement>, a1: &quorate::Options, a2: std::option::Option<&str>) { let _: std::result::Result<(), quorate::backup::BackupError> = quorate::backup::record_verify(a0, a1, a2); } };

// quorate::mount::Mount
const _: () = { fn f(a0: quorate::mount::Mount) { let _: std::result::Result<quorate::mount::Mount, quorate::mount::MountError> = <quorate::mount::Mount>::queue_writes(a0); } };
const _: () = { fn f(a0: &quorate::mount::Mount, a1: u64) { let _: bool = <quorate::mount::Mount>::cache_postgres(a0, a1); } };

// quorate::mount::MountError
const _: () = { fn f(a0: &quorate::mount::MountError) { let _: quorate::ErrorKind = <quorate::mount::MountError>::kind(a0); } };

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

// quorate::mount::source
const _: () = { fn f(a0: &quorate::Store) { let _: std::string::String = quorate::mount::source(a0); } };

// quorate::sim::Failure
const _: () = { fn f(a0: &quorate::sim::Failure) { let _: quorate::ErrorKind = <quorate::sim::Failure>::kind(a0); } };

// quorate::sim::Life
const _: () = { fn f(a0: quorate::sim::Life, a1: bool) { let _: quorate::sim::Life = <quorate::sim::Life>::cold(a0, a1); } };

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
    _ => {  }
} } };
const _: () = { fn f(a0: &quorate::sqlite::SqliteError) { let _: quorate::ErrorKind = <quorate::sqlite::SqliteError>::kind(a0); } };
