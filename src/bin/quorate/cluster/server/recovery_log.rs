//! The binary log that MariaDB gets for its replicas.
//!
//! With a binary log, a commit is durable once it is prepared in InnoDB and written to that log. A server that recovers
//! without the log cannot tell which prepared transactions were acknowledged. So files that have it keep it.

use super::kinds::{Engine, ServerKind};
use super::marker_files::stored;
use super::options::value_of;
use crate::cluster::error::ClusterError;
use quorate::Store;
use std::ffi::OsString;

/// The file that lists the log's files.
const INDEX: &str = "quorate-bin.index";
/// Replicas are never far behind, so old files go after ten minutes.
const OPTIONS: &str = "--log-bin=quorate-bin --sync-binlog=1 --binlog-format=ROW --log-slave-updates=ON \
    --log-bin-trust-function-creators=ON --max-binlog-size=64M --binlog-expire-logs-seconds=600";

/// The defaults that switch it on. There are none if the user's options name a binary log.
pub fn options(of_user: &[OsString]) -> Vec<String> {
    let is_users = value_of(of_user, "log-bin").is_some_and(|name| name != "quorate-bin");
    OPTIONS.split(' ').filter(|_| !is_users).map(String::from).collect()
}

/// The same if the server's files have this log.
pub fn needed(store: &Store, kind: &ServerKind, of_user: &[OsString]) -> Result<Vec<String>, ClusterError> {
    let has_log = kind.engine == Engine::Mariadb && stored(store, kind, INDEX)?.is_some();
    Ok(if has_log { options(of_user) } else { Vec::new() })
}
