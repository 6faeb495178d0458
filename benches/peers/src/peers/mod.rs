//! The list of engines. Each has an adapter in a file of its own.

mod fjall;
mod floor;
mod lmdb;
mod pages;
mod quorate;
#[cfg(feature = "raft-engine")]
mod raft_engine;
mod redb;
#[cfg(feature = "rocksdb")]
mod rocksdb;
mod sqlite;

use crate::peer::{Kind, Reads};
use anyhow::{Context, Result};

/// All engines that are compiled in, in the order of the tables.
pub const ALL: &[Kind] = &[
    Kind {
        name: "quorate",
        open: quorate::open,
        groups: true,
        reads: Reads::All,
        loads: true,
        settles: true,
        merges: true,
        reopens: true,
    },
    Kind {
        name: "pages",
        open: pages::open,
        groups: true,
        reads: Reads::All,
        loads: false,
        settles: false,
        merges: false,
        reopens: true,
    },
    Kind {
        name: "floor",
        open: floor::open,
        groups: true,
        reads: Reads::Cold,
        loads: true,
        settles: false,
        merges: false,
        reopens: false,
    },
    #[cfg(feature = "rocksdb")]
    Kind {
        name: "rocksdb",
        open: rocksdb::open,
        groups: false,
        reads: Reads::All,
        loads: true,
        settles: true,
        merges: true,
        reopens: true,
    },
    Kind {
        name: "fjall",
        open: fjall::open,
        groups: false,
        reads: Reads::All,
        loads: true,
        settles: true,
        merges: false,
        reopens: true,
    },
    Kind {
        name: "lmdb",
        open: lmdb::open,
        groups: false,
        reads: Reads::All,
        loads: true,
        settles: false,
        merges: false,
        reopens: true,
    },
    Kind {
        name: "redb",
        open: redb::open,
        groups: false,
        reads: Reads::All,
        loads: true,
        settles: false,
        merges: false,
        reopens: true,
    },
    Kind {
        name: "sqlite",
        open: sqlite::open,
        groups: false,
        reads: Reads::All,
        loads: true,
        settles: false,
        merges: false,
        reopens: true,
    },
    #[cfg(feature = "raft-engine")]
    Kind {
        name: "raft-engine",
        open: raft_engine::open,
        groups: false,
        reads: Reads::None,
        loads: false,
        settles: false,
        merges: false,
        reopens: true,
    },
];

/// Finds the engine `name`.
pub fn find(name: &str) -> Result<&'static Kind> {
    let names = || ALL.iter().map(|k| k.name).collect::<Vec<_>>().join(", ");
    ALL.iter().find(|k| k.name == name).with_context(|| format!("unknown engine {name:?}; available: {}", names()))
}
