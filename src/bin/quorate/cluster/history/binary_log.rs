//! Begins a new history of MariaDB or MySQL: a binary log in which no replica finds its place, by position or by GTID.

use super::NewHistory;
use crate::cluster::error::ClusterError;
use crate::cluster::server::child::output;
use crate::cluster::server::kinds::Engine;
use crate::cluster::server::launch::Launch;
use crate::cluster::server::offline::OfflineMysql;
use crate::cluster::server::options;
use crate::cluster::server::server_mount::ServerMount;
use crate::context::note;
use quorate::Store;
use std::path::Path;
use std::time::{Duration, Instant};

/// The numbers that are left out. The history that was discarded has fewer files.
const GAP: u64 = 100_000;
/// MariaDB removes a file only after a checkpoint in the next one.
const PURGE_MAX: Duration = Duration::from_secs(60);

/// `highest` is the number with which the last history has begun.
pub fn begin(
    launch: &Launch,
    store: &Store,
    mount: &ServerMount,
    highest: u64,
    is_copy: bool,
    is_stopped: &dyn Fn() -> bool,
) -> Result<NewHistory, ClusterError> {
    let is_mysql = launch.kind.engine == Engine::Mysql;
    if !is_mysql && options::value_of(launch.prepare(store, mount)?.arguments(), "log-bin").is_none() {
        return Ok(NewHistory::default());
    }
    if is_mysql && is_copy {
        // The server then takes a new UUID. With its origin's, both would give the same GTIDs to different transactions.
        output(launch.account.command(Path::new("rm")).arg("-f").arg(mount.data(launch.kind).join("auto.cnf")))?;
    }
    let mut server = OfflineMysql::start(launch, store, mount, is_stopped)?;
    if server.run("SELECT @@log_bin")? == "0" {
        return server.stop().map(|()| NewHistory::default());
    }
    let last = files(&server)?.last().and_then(|name| name.rsplit('.').next()?.parse().ok());
    let number = highest.max(last.unwrap_or(0)) + GAP;
    // A transaction that no replica has, and that is in no file, stops those that go by GTID.
    if is_mysql {
        // The statement has its name since 8.2.
        let reset = |what| {
            format!(
                "SET @done = @@gtid_executed; RESET {what} TO {number}; SET GLOBAL gtid_purged = IF(@done = '', '', CONCAT(@done, ',', UUID(), ':1'));"
            )
        };
        let is_old = server.run("SELECT @@version REGEXP '^8[.][01][.]'")? == "1";
        server.run(&reset(if is_old { "MASTER" } else { "BINARY LOGS AND GTIDS" }))?;
    } else {
        let sequence = jiff::Timestamp::now().as_microsecond();
        server.run(&format!(
            "RESET MASTER TO {number}; SET gtid_seq_no = {sequence}; FLUSH TABLES; FLUSH BINARY LOGS;"
        ))?;
        keep_only_last_file(&mut server)?;
    }
    server.stop()?;
    if !is_copy {
        note(format!(
            "{} is starting a new binary log, so its external replicas will stop: rebuild them",
            launch.kind.name
        ));
    }
    Ok(NewHistory { number, stale_peers: Vec::new() })
}

fn files(server: &OfflineMysql<'_>) -> Result<Vec<String>, ClusterError> {
    Ok(server.run("SHOW BINARY LOGS")?.lines().filter_map(|row| row.split('\t').next()).map(String::from).collect())
}

fn keep_only_last_file(server: &mut OfflineMysql<'_>) -> Result<(), ClusterError> {
    let end = Instant::now() + PURGE_MAX;
    while let [_, .., last] = &files(server)?[..] {
        if server.pause()?.is_some() || Instant::now() > end {
            return Err(ClusterError::new("MariaDB did not remove its old binary log: see its log above"));
        }
        server.run(&format!("PURGE BINARY LOGS TO {}", crate::cluster::login::mysql::literal(last)))?;
    }
    Ok(())
}
