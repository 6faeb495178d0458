//! One database server: its programs, account, files, options and process.

pub mod account;
pub mod buffers;
pub mod child;
pub mod control_data;
pub mod copies;
pub mod environment;
pub mod kinds;
pub mod launch;
pub mod leftovers;
pub mod links;
pub mod log;
pub mod offline;
pub mod options;
pub mod outside;
pub mod page_writes;
pub mod port;
pub mod private;
pub mod process;
pub mod programs;
pub mod records;
pub mod recovery_log;
pub mod runtime;
pub mod session;
pub mod settings;
pub mod site;
