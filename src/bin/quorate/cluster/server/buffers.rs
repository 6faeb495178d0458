//! Keeps the buffers of a server within the memory limit. The limit may be another one at each start, so nothing is
//! written into the server's files.

use super::kinds::{Engine, ServerKind};
use super::options::value_of;
use crate::memory::{note_smaller, warn_if_large};
use quorate::memory::share;
use std::ffi::OsString;

/// `shared_buffers` as it is written into the settings of a new server.
const SHARED_BUFFERS: u64 = 512 << 20;
/// The unit in which PostgreSQL tells `shared_buffers`.
const BLOCK: u64 = 8 << 10;
/// MariaDB's own default for each of its buffers.
const MARIADB_BUFFER: u64 = 128 << 20;
/// These buffers, and the parts of the limit of which each gets one at most. MySQL has only the first.
const MARIADB_BUFFERS: [(&str, u64); 3] =
    [("innodb-buffer-pool-size", 4), ("aria-pagecache-buffer-size", 16), ("key-buffer-size", 16)];

/// The options that lower default sizes, unless `chosen` has them. `setting` tells the value of a setting of PostgreSQL.
pub fn options(kind: &ServerKind, chosen: &[OsString], setting: impl Fn(&str) -> Option<String>) -> Vec<String> {
    let is_chosen = |name: &str| value_of(chosen, name).is_some();
    if kind.engine == Engine::Postgres {
        return of_postgres(setting("shared_buffers"), is_chosen("shared-buffers")).into_iter().collect();
    }
    let sizes = MARIADB_BUFFERS[..if kind.engine == Engine::Mysql { 1 } else { 3 }]
        .iter()
        .copied()
        .map(|(name, parts)| (name, share(MARIADB_BUFFER, parts)));
    let lowered = sizes.filter(|(name, bytes)| *bytes < MARIADB_BUFFER && !is_chosen(name));
    let option = |(name, bytes)| {
        note_smaller(name, bytes, &format!("`-- --{name}=SIZE`"));
        format!("--{name}={bytes}")
    };
    lowered.map(option).collect()
}

/// A size that the user has put into the settings stays.
fn of_postgres(blocks: Option<String>, is_chosen: bool) -> Option<String> {
    let set = blocks?.parse::<u64>().ok()?.saturating_mul(BLOCK);
    if is_chosen || set != SHARED_BUFFERS {
        warn_if_large("shared_buffers", set);
        return None;
    }
    let bytes = Some(share(SHARED_BUFFERS, 4)).filter(|bytes| *bytes < set)?;
    note_smaller("shared_buffers", bytes, "`-- -c shared_buffers=SIZE`");
    Some(format!("--shared_buffers={}MB", bytes >> 20))
}
