//! Shares memory between a server and the volume, within the memory limit. The limit may be another one at each start,
//! so nothing is written into the server's files.

use super::kinds::{Engine, ServerKind};
use super::options::value_of;
use crate::memory::{self, note_smaller, warn_if_large};
use quorate::memory::share;
use std::ffi::{OsStr, OsString};

/// `shared_buffers` as it is written into the settings of a new server.
const SHARED_BUFFERS: u64 = 512 << 20;
/// The unit in which PostgreSQL tells `shared_buffers`.
const BLOCK: u64 = 8 << 10;
/// MariaDB's own default for each of its buffers.
const MARIADB_BUFFER: u64 = 128 << 20;
const POOL_OPTION: &str = "innodb-buffer-pool-size";
/// InnoDB's buffer pool. It spares more work than the same memory in the volume's cache.
const POOL: u64 = 512 << 20;
/// These buffers, their sizes, and the parts of the limit of which each gets one at most. MySQL has only the first.
const MARIADB_BUFFERS: [(&str, u64, u64); 3] = [
    (POOL_OPTION, POOL, 4),
    ("aria-pagecache-buffer-size", MARIADB_BUFFER, 16),
    ("key-buffer-size", MARIADB_BUFFER, 16),
];

/// The volume's cache beside a server with these options. For InnoDB it need only hold a digest of each page in the pool.
pub fn cache(asked: Option<u64>, engine: Option<Engine>, options: &[impl AsRef<OsStr>]) -> u64 {
    let pool = value_of(options, POOL_OPTION).and_then(|size| bytes_of(&size)).unwrap_or(POOL);
    let usual = match engine {
        Some(Engine::Mariadb | Engine::Mysql) => (pool / 8).clamp(POOL / 4, memory::CACHE),
        Some(Engine::Postgres) | None => memory::CACHE,
    };
    memory::cache(asked, usual, 8)
}

/// A size as MariaDB reads it.
fn bytes_of(size: &str) -> Option<u64> {
    let digits = size.trim_end_matches(char::is_alphabetic);
    let power = ["", "k", "m", "g", "t"].iter().position(|unit| unit.eq_ignore_ascii_case(&size[digits.len()..]))?;
    digits.parse::<u64>().ok()?.checked_mul(1 << (10 * power))
}

/// The options that change default sizes, unless `chosen` has them. `setting` tells the value of a setting of PostgreSQL.
pub fn options(kind: &ServerKind, chosen: &[OsString], setting: impl Fn(&str) -> Option<String>) -> Vec<String> {
    let is_chosen = |name: &str| value_of(chosen, name).is_some();
    if kind.engine == Engine::Postgres {
        return of_postgres(setting("shared_buffers"), is_chosen("shared-buffers")).into_iter().collect();
    }
    let sizes = MARIADB_BUFFERS[..if kind.engine == Engine::Mysql { 1 } else { 3 }]
        .iter()
        .copied()
        .map(|(name, usual, parts)| (name, usual, share(usual, parts)));
    let changed = sizes.filter(|(name, _, bytes)| *bytes != MARIADB_BUFFER && !is_chosen(name));
    let option = |(name, usual, bytes)| {
        if bytes < usual {
            note_smaller(name, bytes, &format!("`-- --{name}=SIZE`"));
        }
        format!("--{name}={bytes}")
    };
    changed.map(option).collect()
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_cache_follows_the_buffer_pool() {
        for (pool, mib) in [("64M", 128), ("2g", 256), ("3221225472", 384), ("1T", 512), ("lots", 128)] {
            let options = [format!("--innodb_buffer_pool_size={pool}")];
            assert_eq!(cache(None, Some(Engine::Mariadb), &options), share(mib << 20, 8), "{pool}");
        }
    }
}
