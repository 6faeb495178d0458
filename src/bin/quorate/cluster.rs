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
pub mod isolation;
mod local_socket;
pub mod login;
mod replica;
pub mod report;
mod requests;
pub mod role;
mod runner;
pub mod server;
pub mod systemd;
mod upgrade;

use error::ClusterError;
use std::thread::JoinHandle;

pub fn spawn(name: &str, work: impl FnOnce() + Send + 'static) -> Result<JoinHandle<()>, ClusterError> {
    let thread = std::thread::Builder::new().name(name.into()).spawn(work);
    thread.map_err(|e| ClusterError::new(format!("cannot start a thread: {e}; raise `ulimit -u`")))
}
