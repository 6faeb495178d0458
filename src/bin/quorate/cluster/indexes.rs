//! Proves a server's indexes right, or rebuilds them, before clients get in. An index that was built with other rules for comparing
//! or folding text misses rows, and a unique one accepts duplicates.
//!
//! The rules of PostgreSQL come from its own version, the C library and ICU. [`RECORD`] names the libraries under which all indexes
//! are right. An upgrade and an import leave no such file. Without it, or with other libraries, no index counts as right until it is
//! proven. The same holds in a database whose catalog has another version of a collation than the machine.

use super::error::ClusterError;
use super::login::server_logins::Logins;
use super::runner::RunningServer;
use super::server::child::output;
use super::server::kinds::Engine;
use super::server::launch::Launch;
use super::server::{mariadb_versions, marker_files};
use crate::context::note;
use quorate::{ReadTxn, Store};
use std::path::Path;
use std::process::Command;

/// It lies in the server's directory, so it travels with every state.
pub const RECORD: &str = "quorate.collations";
/// A JSON array of names. The limit -2 marks a database whose removal was interrupted.
pub const DATABASES: &str =
    "SET client_encoding = 'UTF8'; SELECT json_agg(datname) FROM pg_database WHERE datallowconn AND datconnlimit <> -2";
/// The statements that record the present version of each collation which has changed. Only built-in collations and those in use are
/// asked for their versions, because that is slow, and fails for a locale that this machine lacks.
const REFRESHES: &str = "SELECT format('ALTER COLLATION %s REFRESH VERSION', oid::regcollation) FROM pg_collation
    WHERE CASE WHEN collversion IS NOT NULL
        AND (oid < 10000 OR oid IN (SELECT refobjid FROM pg_depend WHERE refclassid = 'pg_collation'::regclass))
    THEN collversion <> pg_collation_actual_version(oid) END";
/// Since PostgreSQL 15.
const REFRESH_OF_DEFAULT: &str =
    "UNION SELECT format('ALTER DATABASE %I REFRESH COLLATION VERSION', datname) FROM pg_database
    WHERE CASE WHEN datname = current_database() THEN datcollversion <> pg_database_collation_actual_version(oid) END";
/// Opens the databases that allow no connections. Each gets a mark in the same transaction, so a kill cannot leave it open for good.
const OPEN_ALL: &str = "DO $$ DECLARE closed name; BEGIN
    FOR closed IN SELECT datname FROM pg_database WHERE NOT datallowconn AND datconnlimit <> -2 AND datname <> 'template0' LOOP
      EXECUTE format('ALTER DATABASE %1$I ALLOW_CONNECTIONS true; ALTER DATABASE %1$I SET quorate.closed = on', closed);
    END LOOP; END $$";
/// `ALTER DATABASE` would refuse to close the session's own database.
const CLOSE_AGAIN: &str = "DO $$ DECLARE opened name; BEGIN
    FOR opened IN UPDATE pg_database SET datallowconn = false FROM pg_db_role_setting
        WHERE setdatabase = pg_database.oid AND 'quorate.closed=on' = ANY (setconfig) RETURNING datname LOOP
      EXECUTE format('ALTER DATABASE %I RESET quorate.closed', opened);
    END LOOP; END $$";
/// The text of [`RECORD`] while the indexes change from one set of libraries to another.
const IN_PROGRESS: &str = "other libraries, and are being rebuilt";
const UNPROVEN: &str = include_str!("indexes/unproven.sql");
const REBUILD: &str = include_str!("indexes/rebuild.sql");

/// The libraries with which the server would start now.
fn libraries(launch: &Launch) -> Result<String, ClusterError> {
    const SCRIPT: &str = r#"getconf GNU_LIBC_VERSION; ldd "$0" | grep -o 'libicuuc[.so0-9]*' | sort -u"#;
    output(launch.account.command(Path::new("sh")).args(["-c", SCRIPT]).arg(launch.programs.server()))
}

fn recorded(launch: &Launch, store: &Store) -> Result<Option<String>, ClusterError> {
    Ok(marker_files::stored(store, launch.kind, RECORD)?.map(|bytes| String::from_utf8_lossy(&bytes).into()))
}

/// The libraries under which the indexes of PostgreSQL are right in this state, if that is known.
pub fn in_state(state: &ReadTxn) -> Result<Option<Vec<u8>>, ClusterError> {
    marker_files::in_state(state, &format!("postgres/{RECORD}"))
}

/// Records that all indexes of a PostgreSQL are right with this machine's libraries.
pub fn record(launch: &Launch, data: &Path) -> Result<(), ClusterError> {
    marker_files::replace(&launch.account, &data.join(RECORD), &libraries(launch)?)
}

/// Fails if a server that takes no writes, and so cannot rebuild, is known to have other libraries than its indexes.
pub fn check_read_only(launch: &Launch, store: &Store, remedy: &str) -> Result<(), ClusterError> {
    let Some(theirs) = recorded(launch, store)? else { return Ok(()) };
    let ours = libraries(launch)?;
    if theirs == ours {
        return Ok(());
    }
    let [theirs, ours] = [theirs, ours].map(|lines| lines.replace('\n', " and "));
    Err(ClusterError::new(format!(
        "the indexes were built with {theirs}, and could miss rows with this machine's {ours}: {remedy}"
    )))
}

/// Whether the server must first run closed, which is without a port and without jobs, for [`rebuild_if_due`]. Behind endpoints it
/// need not if only its catalog remains to be asked.
pub fn need_closed_start(launch: &Launch, store: &Store) -> Result<bool, ClusterError> {
    if launch.kind.engine != Engine::Postgres {
        return Ok(mariadb_versions::outdated(launch, store)?.is_some());
    }
    if let Some(signal) = marker_files::recovery_signal(store, launch.kind)? {
        let remedy = format!(
            "because of {signal} they cannot be rebuilt, so use the same libraries, or delete {RECORD} to accept that until \
             the first start after the recovery"
        );
        return check_read_only(launch, store, &remedy).map(|()| false);
    }
    Ok(!launch.is_private || recorded(launch, store)? != Some(libraries(launch)?))
}

/// Call it on a server that has no client yet. The error names each index that could not be rebuilt. Queries no longer use those,
/// and the next start tries again.
pub fn rebuild_if_due(
    logins: &Logins,
    server: &RunningServer,
    is_stopped: &dyn Fn() -> bool,
) -> Result<(), ClusterError> {
    let RunningServer { launch, store, data, .. } = server;
    if let Some(fact) = mariadb_versions::outdated(launch, store)? {
        note("running mariadb-upgrade, because the files are those of an earlier version");
        let upgraded = mariadb_versions::upgrade(launch, &logins.client(launch, data)?, is_stopped);
        return upgraded.map_err(|e| ClusterError::new(format!("{fact}: {e}"))).and_then(|()| server.flush());
    }
    if launch.kind.engine != Engine::Postgres || marker_files::recovery_signal(store, launch.kind)?.is_some() {
        return Ok(());
    }
    let is_recorded = recorded(launch, store)? == Some(libraries(launch)?);
    let refreshes =
        format!("{REFRESHES} {}", if launch.programs.major_version() < 15 { "" } else { REFRESH_OF_DEFAULT });
    let rebuild_in = |database: &str| {
        let run = |sql: &str| logins.sql_in(launch, database, sql, is_stopped);
        if is_recorded && run(&refreshes)?.is_empty() {
            return Ok(());
        }
        let count = run(&format!("SELECT count(*) FROM ({UNPROVEN}) AS unproven"))?;
        if count != "0" {
            note(format!(
                "checking or rebuilding indexes in {database}, because the rules for text may have changed: {count} in all"
            ));
        }
        run(&REBUILD.replace("UNPROVEN", UNPROVEN).replace("REFRESHES", &refreshes)).map(drop)
    };
    let list = || databases(&logins.sql(launch, data, DATABASES)?);
    let in_any = |sql| logins.sql_in(launch, list()?.first().map_or("template1", |name| name), sql, is_stopped);
    if !is_recorded {
        // This ends the replicas that have the former libraries. After a kill, a return to those libraries rebuilds again.
        if recorded(launch, store)?.is_some() {
            marker_files::replace(&launch.account, &data.join(RECORD), IN_PROGRESS)?;
        }
        in_any(OPEN_ALL)?;
    }
    let mut failures = Vec::new();
    for database in list()? {
        match rebuild_in(&database) {
            Err(e) if !is_stopped() => failures.push(format!("cannot rebuild the indexes in {database}: {e}")),
            rebuilt => rebuilt?,
        }
    }
    if !is_recorded {
        in_any(CLOSE_AGAIN)?;
    }
    if failures.is_empty() {
        return if is_recorded { Ok(()) } else { record(launch, data) };
    }
    // The other indexes now have the present rules, which the record may not name.
    output(Command::new("rm").arg("-f").arg(data.join(RECORD)))?;
    server.flush()?;
    Err(ClusterError::new(failures.join(". Also, ")))
}

/// Reads the answer to [`DATABASES`].
pub fn databases(answer: &str) -> Result<Vec<String>, ClusterError> {
    serde_json::from_str(answer).map_err(|e| ClusterError::new(format!("PostgreSQL has not listed its databases: {e}")))
}
