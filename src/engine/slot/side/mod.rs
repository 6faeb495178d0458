//! The data beside the log: the metadata record, and the secrets. The record can be read without a key, and a rewind does
//! not affect it.
//!
//! Each slot has a copy of the record. A change is written to four, a read merges at least three, and the highest version of
//! each entry counts ([`record`]). No crash spoils a copy, and no writer waits for another ([`record_file`]). The modules
//! named `stored_*` give the entries their meaning.
//!
//! All I/O goes through [`SideDir`](dir::SideDir), which the simulator implements.

pub(crate) mod backup_lock;
pub(crate) mod dir;
pub(crate) mod dirs;
mod old_files;
pub(crate) mod record;
mod record_file;
pub(crate) mod secret_files;
pub(crate) mod stored_backup;
pub(crate) mod stored_breaks;
pub(crate) mod stored_conditions;
pub(crate) mod stored_forks;
#[cfg(feature = "backup")]
pub(crate) mod stored_inventory;
pub(crate) mod stored_settings;
pub(crate) mod successor;
