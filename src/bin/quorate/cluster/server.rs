//! One database server: its programs, account, files, options and process.

pub mod account;
mod buffers;
pub mod child;
mod copies;
pub mod kinds;
pub mod launch;
pub mod leftovers;
pub mod log;
pub mod options;
pub mod outside;
pub mod process;
pub mod programs;
pub mod records;
pub mod recovery_log;
mod settings;
pub mod site;
