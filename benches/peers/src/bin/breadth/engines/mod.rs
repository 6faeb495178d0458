//! The engines that are compared.

mod fjall;
pub mod quorate;
mod redb;
#[cfg(feature = "rocksdb")]
mod rocksdb;

use crate::engine::Open;
use crate::report::OURS;

/// The peer of the suite `files`, which has no tables.
pub const PLAIN: &str = "plain";

pub const ALL: &[(&str, Open)] = &[
    (OURS, quorate::open),
    ("redb", redb::open),
    ("fjall", fjall::open),
    #[cfg(feature = "rocksdb")]
    ("rocksdb", rocksdb::open),
    (PLAIN, |_| Ok(None)),
];
