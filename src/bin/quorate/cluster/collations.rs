//! Finds and rebuilds the indexes of PostgreSQL that were built with another version of a collation. Such an index misses rows,
//! and a unique one accepts duplicates. Likewise, a query misses the rows that the new order puts into another partition.
//!
//! PostgreSQL records the version of each collation in its catalog, so the record travels with every state. Only `pg_upgrade`
//! loses those of the built-in collations. [`PENDING`] carries them over.

use super::config::ClusterConfig;
use super::error::ClusterError;
use super::login::postgres::literal;
use super::login::server_logins::Logins;
use super::runner::RunningServer;
use super::server::child::output;
use super::server::kinds::Engine;
use super::server::launch::Launch;
use super::server::process::Prepared;
use super::server::{mariadb_versions, marker_files, offline};
use crate::context::{note, warn};
use quorate::ConditionKind;
use std::path::Path;
use std::time::{Duration, Instant};

/// This file in the server's directory asks the next start to rebuild the indexes before it takes clients. An upgrade and an
/// import write it. It is a JSON object with the former version of each built-in collation, and may have none.
pub const PENDING: &str = "quorate.collations";
/// Gives the contents of [`PENDING`], between two tabs. A version that was outdated already equals no new one.
pub const ASK_VERSIONS: &str = "SELECT format('versions\t%s\t', coalesce(json_object_agg(collname, \
    CASE WHEN collprovider <> 'i' OR collversion = pg_collation_actual_version(oid) THEN collversion ELSE 'unknown' END), '{}')) \
    FROM pg_collation WHERE collnamespace = 'pg_catalog'::regnamespace AND collversion IS NOT NULL";

/// The longest wait for the check of one database.
const CHECK_MAX: Duration = Duration::from_secs(30);
/// The most indexes that a condition names.
const NAMED_MAX: usize = 5;

/// This file names the libraries under which [`check_offline`] last found no outdated index.
pub const CHECKED: &str = "quorate.libraries";
/// The limit -2 marks a database whose removal was interrupted.
pub const DATABASES: &str = "SELECT datname FROM pg_database WHERE datallowconn AND datconnlimit <> -2";
/// The collations on which each index or partition depends. Values without a collation of their own are compared by the default,
/// number 100. Lists and hashes of a deterministic collation go by the bytes alone.
const USES: &str = "WITH uses AS MATERIALIZED (
    SELECT indexrelid AS relation, relkind, used FROM pg_index JOIN pg_class ON oid = indexrelid, LATERAL (
        SELECT attcollation FROM pg_attribute WHERE attrelid = indexrelid
        UNION SELECT refobjid FROM pg_depend
            WHERE classid = 'pg_class'::regclass AND objid = indexrelid AND refclassid = 'pg_collation'::regclass
        UNION SELECT 100 WHERE indpred IS NOT NULL OR indexprs IS NOT NULL OR EXISTS (
            SELECT FROM pg_attribute JOIN pg_type ON pg_type.oid = atttypid
            WHERE attrelid = indexrelid AND (typname IN ('jsonb', '_jsonb') OR typcategory = 'C'))
        UNION SELECT rngcollation FROM pg_attribute JOIN pg_range ON rngtypid = atttypid
            WHERE attrelid = indrelid AND attnum = ANY (indkey)
    ) AS found (used)
    WHERE relkind = 'i' AND relpersistence <> 't' AND used <> 0
    UNION SELECT relid, relkind, pg_collation.oid FROM pg_partitioned_table
        JOIN pg_collation ON pg_collation.oid = ANY (partcollation) AND (partstrat = 'r' OR NOT collisdeterministic),
        pg_partition_tree(partrelid) JOIN pg_class ON pg_class.oid = relid
    WHERE relkind = 'r' AND relpersistence <> 't')";
/// Only collations in use are asked for their versions, because that fails for a locale that this machine lacks.
const CHANGED: &str = "changed AS (
    SELECT oid FROM pg_collation
    WHERE CASE WHEN collversion IS NOT NULL AND oid IN (SELECT used FROM uses) THEN collversion <> pg_collation_actual_version(oid) END";
/// Since PostgreSQL 15.
const CHANGED_DEFAULT: &str = "UNION SELECT 100 FROM pg_database
    WHERE CASE WHEN datname = current_database() THEN datcollversion <> pg_database_collation_actual_version(oid) END";
const OUTDATED: &str = "FROM uses WHERE used IN (TABLE changed)";
/// Stands before the name of a partition in a list of indexes.
const PARTITION: &str = "the partition ";
/// Fails if the partition `item` has rows beyond its bounds. The planner would take a condition in `WHERE` for impossible.
const CHECK_PARTITION: &str = "EXECUTE format('SELECT count(*) FILTER (WHERE NOT (%s)) FROM ONLY %s',
        coalesce(pg_get_partition_constraintdef(item), 'true'), item) INTO misplaced;
    IF misplaced > 0 THEN
        RAISE '% of its rows belong to another partition in the new sort order, so take them out, and insert them again afterward',
            misplaced;
    END IF;";

/// Rebuilds what an upgrade or an import has outdated, on a server behind endpoints that has no client yet.
pub fn rebuild_if_due(
    config: &ClusterConfig,
    server: &RunningServer,
    is_stopped: &dyn Fn() -> bool,
) -> Result<(), ClusterError> {
    let Some(access) = config.endpoints() else { return Ok(()) };
    let RunningServer { launch, store, data, .. } = server;
    if mariadb_versions::outdated(launch, store)?.is_some() {
        note("running mariadb-upgrade, because the files are those of an earlier version");
        mariadb_versions::upgrade(launch, &access.logins.client(launch, data)?, is_stopped)?;
        return server.flush();
    }
    Indexes::of(config, server).map_or(Ok(()), |indexes| indexes.rebuild_if_pending(server, is_stopped))
}

/// Rebuilds and reports outdated indexes before the start of a PostgreSQL without endpoints, to which this process has no login.
/// Single-user mode takes a start for each database, so it is left out while the machine has the same libraries.
pub fn check_offline(
    prepared: &Prepared,
    server: &RunningServer,
    is_stopped: &dyn Fn() -> bool,
) -> Result<(), ClusterError> {
    const LIBRARIES: &str = r#"getconf GNU_LIBC_VERSION; ldd "$0" | grep -o 'libicuuc[.so0-9]*' | sort -u"#;
    let RunningServer { launch, store, data, .. } = server;
    let stored = |name| marker_files::stored(store, launch.kind, name);
    // A recovery that the user has asked for needs the real server.
    if launch.kind.engine != Engine::Postgres || stored("standby.signal")?.or(stored("recovery.signal")?).is_some() {
        return Ok(());
    }
    let libraries =
        output(launch.account.command(Path::new("sh")).args(["-c", LIBRARIES]).arg(launch.programs.server()))?;
    if stored(PENDING)?.is_none() && stored(CHECKED)?.as_deref() == Some(libraries.as_bytes()) {
        return Ok(());
    }
    let indexes = Indexes::with_session(CollationSession::SingleUser(prepared.clone()), server);
    indexes.rebuild_if_pending(server, is_stopped).unwrap_or_else(warn);
    let outdated = match indexes.databases(is_stopped).and_then(|databases| indexes.outdated_in(&databases)) {
        Err(e) if is_stopped() => return Err(e),
        Err(e) => Some(format!("the sort order of the indexes cannot be checked: {e}")),
        Ok(outdated) => outdated,
    };
    match &outdated {
        Some(what) => warn(what),
        None => marker_files::replace(&launch.account, &data.join(CHECKED), &libraries).unwrap_or_else(warn),
    }
    store
        .volume()
        .report(ConditionKind::IndexesOutdated, outdated.map(|what| format!("{what} (as of the server's start)")));
    Ok(())
}

enum CollationSession {
    Client(Logins),
    SingleUser(Prepared),
}

/// The indexes of one server.
pub struct Indexes {
    session: CollationSession,
    launch: Launch,
    /// The beginning of a query that has the tables `uses` and `changed`.
    with: String,
    /// The contents of [`PENDING`]. As long as that file exists, the catalog may lack the former versions.
    pending: Option<String>,
}

impl Indexes {
    /// None unless it is a PostgreSQL behind endpoints. Only there has this process a login.
    pub fn of(config: &ClusterConfig, server: &RunningServer) -> Option<Indexes> {
        let access = config.endpoints().filter(|_| config.kind.engine == Engine::Postgres)?;
        Some(Indexes::new(&access.logins, server))
    }

    pub fn new(logins: &Logins, server: &RunningServer) -> Indexes {
        Indexes::with_session(CollationSession::Client(logins.clone()), server)
    }

    fn with_session(session: CollationSession, server: &RunningServer) -> Indexes {
        // A server whose files cannot be read fails all queries, and that is reported.
        let stored =
            |name| String::from_utf8(marker_files::stored(&server.store, server.launch.kind, name).ok()??).ok();
        let is_before_15 = stored("PG_VERSION").unwrap_or_default().trim().parse().is_ok_and(|major: u32| major < 15);
        let of_default = if is_before_15 { "" } else { CHANGED_DEFAULT };
        let with = format!("{USES}, {CHANGED} {of_default})");
        Indexes { session, launch: server.launch.clone(), with, pending: stored(PENDING) }
    }

    /// Names the indexes that must be rebuilt, if there are any.
    pub fn outdated(&self) -> Result<Option<String>, ClusterError> {
        if self.pending.is_some() {
            return Err(ClusterError::new("their rebuild has failed: see the log, and restart the server"));
        }
        let end = Instant::now() + CHECK_MAX;
        self.outdated_in(&self.databases(&|| Instant::now() >= end)?)
    }

    fn outdated_in(&self, databases: &[String]) -> Result<Option<String>, ClusterError> {
        let mut names = Vec::new();
        for database in databases {
            let end = Instant::now() + CHECK_MAX;
            let found = self.list(database, &self.outdated_query(), &|| Instant::now() >= end)?;
            names.extend(found.iter().map(|index| format!("{index} in {database}")));
        }
        Ok(describe(&names))
    }

    fn outdated_query(&self) -> String {
        format!(
            "{} SELECT DISTINCT CASE relkind WHEN 'r' THEN '{PARTITION}' ELSE '' END || relation::regclass {OUTDATED}",
            self.with
        )
    }

    /// Rebuilds them if [`PENDING`] asks for that. An index that cannot be rebuilt stays outdated, and the error names it. So does a
    /// partition with misplaced rows, since moving them would fire triggers.
    fn rebuild_if_pending(&self, server: &RunningServer, is_stopped: &dyn Fn() -> bool) -> Result<(), ClusterError> {
        let Some(versions) = &self.pending else { return Ok(()) };
        let carry_over = format!(
            "{USES} UPDATE pg_collation SET collversion = value FROM json_each_text({}::json)
            WHERE collname = key AND collnamespace = 'pg_catalog'::regnamespace AND oid IN (SELECT used FROM uses)",
            literal(versions)
        );
        // The versions are refreshed last, so a rebuild that fails or is killed is not forgotten.
        let rebuild = format!(
            "DO $$ DECLARE item regclass; misplaced bigint; failures text; refresh text; BEGIN
                FOREACH item IN ARRAY ARRAY({with} SELECT DISTINCT relation::regclass {OUTDATED}) LOOP
                    BEGIN
                        IF (SELECT relkind FROM pg_class WHERE oid = item) = 'r' THEN {CHECK_PARTITION}
                        ELSE EXECUTE 'REINDEX INDEX ' || item; END IF;
                    EXCEPTION WHEN OTHERS THEN failures = concat_ws('; ', failures, item || ': ' || SQLERRM); END;
                    COMMIT;
                END LOOP;
                IF failures IS NOT NULL THEN RAISE '%', failures; END IF;
                FOREACH refresh IN ARRAY ARRAY({with} SELECT CASE oid
                    WHEN 100 THEN format('ALTER DATABASE %I REFRESH COLLATION VERSION', current_database())
                    ELSE format('ALTER COLLATION %s REFRESH VERSION', oid::regcollation) END FROM changed) LOOP
                    EXECUTE refresh;
                END LOOP;
            END $$",
            with = self.with
        );
        let mut failures = Vec::new();
        for database in self.databases(is_stopped)? {
            self.run(&database, &carry_over, is_stopped)?;
            let count = self.list(&database, &self.outdated_query(), is_stopped)?.len();
            if count > 0 {
                note(format!(
                    "rebuilding indexes in {database} because the sort order may have changed: {count} in all"
                ));
            }
            match self.run(&database, &rebuild, is_stopped) {
                Err(e) if !is_stopped() => failures.push(format!("cannot rebuild the indexes in {database}: {e}")),
                rebuilt => drop(rebuilt?),
            }
        }
        output(self.launch.account.command(Path::new("rm")).arg("-f").arg(server.data.join(PENDING)))?;
        server.flush()?;
        if failures.is_empty() { Ok(()) } else { Err(ClusterError::new(failures.join(". Also, "))) }
    }

    fn databases(&self, is_stopped: &dyn Fn() -> bool) -> Result<Vec<String>, ClusterError> {
        let first = if matches!(self.session, CollationSession::Client(_)) { "postgres" } else { "template1" };
        self.list(first, DATABASES, is_stopped)
    }

    /// The rows of a query with one column.
    fn list(&self, database: &str, query: &str, is_stopped: &dyn Fn() -> bool) -> Result<Vec<String>, ClusterError> {
        // Single-user mode prints more around a value. JSON has no tab.
        let answer =
            self.run(database, &format!("SELECT format('list\t%s\t', to_json(ARRAY({query})))"), is_stopped)?;
        let list = answer.split('\t').skip_while(|word| !word.ends_with("list")).nth(1).unwrap_or_default();
        serde_json::from_str(list).map_err(|e| ClusterError::new(format!("PostgreSQL has given no list of names: {e}")))
    }

    fn run(&self, database: &str, statement: &str, is_stopped: &dyn Fn() -> bool) -> Result<String, ClusterError> {
        match &self.session {
            CollationSession::Client(logins) => logins.sql_in(&self.launch, database, statement, is_stopped),
            CollationSession::SingleUser(prepared) => {
                let options = ["--statement_timeout=0".into()];
                offline::single_user_in(prepared, &options, database, &statement.replace('\n', " "), is_stopped)
            }
        }
    }
}

fn describe(indexes: &[String]) -> Option<String> {
    let (named, others) = indexes.split_at(indexes.len().min(NAMED_MAX));
    let more = if others.is_empty() { String::new() } else { format!(", and {} more", others.len()) };
    let names = named.join(", ");
    let has_partitions = indexes.iter().any(|name| name.starts_with(PARTITION));
    let remedy =
        if has_partitions { "; in a partition, delete the rows beyond its bounds and insert them again" } else { "" };
    (!indexes.is_empty())
        .then(|| format!("these indexes were built with another sort order, and may miss rows: {names}{more}{remedy}"))
}
