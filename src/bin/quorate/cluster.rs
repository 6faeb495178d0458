//! Runs a database server on a volume. `serve` adds endpoints, replicas and fail-over; `postgres` and `mariadb` use the same
//! loop without them.
//!
//! [`decisions`] is the pure state machine, [`driver`] the loop around it, and `runner` the thread for slow work. A command
//! describes its cluster in a [`config::ClusterConfig`]. Nothing here reads a command line or prints a result.

pub mod candidate;
pub mod config;
pub mod control;
pub mod decisions;
pub mod driver;
#[cfg(feature = "serve")]
pub mod endpoint;
pub mod endpoint_control;
pub mod error;
pub mod history;
pub mod import;
mod indexes;
pub mod isolation;
mod local_socket;
pub mod login;
pub mod proposal;
pub mod rehearsal;
mod replica;
pub mod report;
pub mod requests;
pub mod role;
mod runner;
pub mod server;
pub mod standby_readers;
pub mod systemd;
mod upgrade;

use error::ClusterError;
use std::thread::JoinHandle;

/// The work of a helper process, if the command has started itself as one with this first argument.
pub fn helper(argument: &std::ffi::OsStr) -> Option<fn() -> std::io::Result<()>> {
    match argument.to_str()? {
        isolation::network::HELPER_ARGUMENT => Some(isolation::network::run_helper),
        import::copier::COPIER_ARGUMENT => Some(import::copier::run_copier),
        replica::WAL_ARGUMENT => Some(replica::run_wal_helper),
        _ => None,
    }
}

pub fn spawn(name: &str, work: impl FnOnce() + Send + 'static) -> Result<JoinHandle<()>, ClusterError> {
    let thread = std::thread::Builder::new().name(name.into()).spawn(work);
    thread.map_err(|e| ClusterError::new(format!("cannot start a thread: {e}; raise `ulimit -u`")))
}
