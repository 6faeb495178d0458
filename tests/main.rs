//! The integration tests: one program with one module a topic, because each program of tests links the whole crate
//! again.
//!
//! ```text
//! cargo test --all-features --test integration                  all of them
//! cargo test --all-features --test integration takeover::       one topic
//! ```
//!
//! Tests that need root are ignored with this reason, and stand in modules `as_root`:
//!
//! ```text
//! cargo test --all-features --test integration as_root:: -- --ignored
//! ```
//!
//! Tests run side by side in one process. A test that measures or changes its process begins with
//! `common::in_own_process`.
#![allow(clippy::unwrap_used, clippy::expect_used, reason = "a failing test names its line")]

mod argument_forms;
mod as_root;
#[cfg(feature = "sim")]
mod backup;
mod bad_input;
mod bounds;
mod branches;
mod cold;
#[cfg(feature = "cli")]
mod command;
mod common;
mod copies;
#[cfg(feature = "fuzzing")]
mod corpus;
mod delta_chains;
mod disk_faults;
mod embedding;
mod empty_commits;
#[cfg(feature = "encrypt")]
mod encryption;
mod error_kinds;
mod extremes;
mod forks;
mod growth;
#[cfg(target_os = "linux")]
mod hung_disks;
mod idle;
mod kills;
mod kills_in_rewinds;
mod large_transactions;
#[cfg(target_os = "linux")]
mod late_calls;
mod limits;
mod lost_records;
mod manual;
mod members;
mod no_wait;
mod obvious_lines;
mod old_volumes;
mod opening;
mod overwritten;
mod own_writes;
mod packing;
mod panics;
mod public_api;
mod read_costs;
mod readers;
mod reclaim;
#[cfg(feature = "sim")]
mod regression_seeds;
mod released;
mod repair;
mod rescue;
mod rewind;
mod slots;
mod small_stores;
mod tables;
mod takeover;
mod tasks;
mod temporary;
mod tidy;
mod two_disks;
mod unmerged;
mod views;
mod volume;
mod volume_forks;
mod watches;
mod write_buffer;
