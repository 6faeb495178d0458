//! Finds and rebuilds the indexes of PostgreSQL that were built with another version of a collation. Such an index misses rows,
//! and a unique one accepts duplicates.
//!
//! PostgreSQL records the version of each collation in its catalog, so the record travels with every state. Only `pg_upgrade`
//! loses those of the built-in collations. [`PENDING`] carries them over.

use super::config::ClusterConfig;
use super::error::ClusterError;
use super::login::files::with_input;
use super::login::served::Logins;
use super::runner::RunningServer;
use super::server::child::{output, output_unless};
use super::server::kinds::Engine;
use super::server::launch::Launch;
use super::server::records;
use crate::context::{note, warn};
use quorate::Store;
use std::path::{Path, PathBuf};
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

const SESSION: &str = "SET statement_timeout = 0; SET default_transaction_read_only = off; SET synchronous_commit = local; \
    SET client_min_messages = error; SET client_encoding = 'UTF8';";
/// The collations on which each index depends. Values without a collation of their own are compared by the default, number 100.
const USES: &str = "WITH uses AS MATERIALIZED (
    SELECT indexrelid AS index, used FROM pg_index JOIN pg_class ON oid = indexrelid, LATERAL (
        SELECT attcollation FROM pg_attribute WHERE attrelid = indexrelid
        UNION SELECT refobjid FROM pg_depend
            WHERE classid = 'pg_class'::regclass AND objid = indexrelid AND refclassid = 'pg_collation'::regclass
        UNION SELECT 100 WHERE indpred IS NOT NULL OR indexprs IS NOT NULL OR EXISTS (
            SELECT FROM pg_attribute JOIN pg_type ON pg_type.oid = atttypid
            WHERE attrelid = indexrelid AND (typname IN ('jsonb', '_jsonb') OR typcategory = 'C'))
        UNION SELECT rngcollation FROM pg_attribute JOIN pg_range ON rngtypid = atttypid
            WHERE attrelid = indrelid AND attnum = ANY (indkey)
    ) AS found (used)
    WHERE relkind = 'i' AND relpersistence <> 't' AND used <> 0)";
/// Only collations in use are asked for their versions, because that fails for a locale that this machine lacks.
const CHANGED: &str = "changed AS (
    SELECT oid FROM pg_collation
    WHERE CASE WHEN collversion IS NOT NULL AND oid IN (SELECT used FROM uses) THEN collversion <> pg_collation_actual_version(oid) END";
/// Since PostgreSQL 15.
const CHANGED_DEFAULT: &str = "UNION SELECT 100 FROM pg_database
    WHERE CASE WHEN datname = current_database() THEN datcollversion <> pg_database_collation_actual_version(oid) END";
const OUTDATED: &str = "FROM uses WHERE used IN (TABLE changed)";

/// Those of the writer's running server.
pub struct Indexes {
    logins: Logins,
    launch: Launch,
    data: PathBuf,
    /// The beginning of a query that has the tables `uses` and `changed`.
    with: String,
}

impl Indexes {
    /// None unless it is a PostgreSQL behind endpoints. Only there has this process a login.
    pub fn of(config: &ClusterConfig, server: &RunningServer) -> Option<Indexes> {
        let access = config.endpoints().filter(|_| config.kind.engine == Engine::Postgres)?;
        Some(Indexes::new(&access.logins, server))
    }

    pub fn new(logins: &Logins, server: &RunningServer) -> Indexes {
        // If the version cannot be read, the query fails on an old server, and that is reported.
        let version = records::version(&server.store, server.launch.kind).ok().flatten().unwrap_or_default();
        let of_default = if version.parse().is_ok_and(|major: u32| major < 15) { "" } else { CHANGED_DEFAULT };
        Indexes {
            logins: logins.clone(),
            launch: server.launch.clone(),
            data: server.data.clone(),
            with: format!("{USES}, {CHANGED} {of_default})"),
        }
    }

    /// Names the indexes that must be rebuilt, if there are any.
    pub fn outdated(&self) -> Result<Option<String>, ClusterError> {
        let with = &self.with;
        let query = format!("{with} SELECT coalesce(json_agg(DISTINCT index::regclass::text), '[]') {OUTDATED}");
        let mut names = Vec::new();
        for database in self.databases()? {
            let end = Instant::now() + CHECK_MAX;
            let found = names_in(&self.run(&database, &query, &|| Instant::now() >= end)?)?;
            names.extend(found.iter().map(|index| format!("{index} in {database}")));
        }
        Ok(describe(&names))
    }

    /// Rebuilds them if [`PENDING`] asks for that. An index that cannot be rebuilt stays outdated.
    pub fn rebuild_if_pending(&self, store: &Store, is_stopped: &dyn Fn() -> bool) -> Result<(), ClusterError> {
        let Some(versions) = records::stored(store, self.launch.kind, PENDING)? else { return Ok(()) };
        let versions = String::from_utf8_lossy(&versions).replace('\'', "''");
        let with = &self.with;
        let carry_over = format!(
            "{USES} UPDATE pg_collation SET collversion = value FROM json_each_text('{versions}')
            WHERE collname = key AND collnamespace = 'pg_catalog'::regnamespace AND oid IN (SELECT used FROM uses);
            {with} SELECT count(DISTINCT index) {OUTDATED}"
        );
        // The versions are refreshed last, so a rebuild that fails or is killed is not forgotten.
        let rebuild = format!(
            r"{with} SELECT DISTINCT format('REINDEX INDEX %s', index::regclass) {OUTDATED} \gexec
            {with} SELECT CASE oid WHEN 100 THEN format('ALTER DATABASE %I REFRESH COLLATION VERSION', current_database())
                ELSE format('ALTER COLLATION %s REFRESH VERSION', oid::regcollation) END FROM changed \gexec"
        );
        for database in self.databases()? {
            let count = self.run(&database, &carry_over, is_stopped)?;
            if count != "0" {
                note(format!(
                    "rebuilding indexes in {database} because the sort order may have changed: {count} in all"
                ));
            }
            match self.run(&database, &rebuild, is_stopped) {
                Err(e) if !is_stopped() => warn(format!("cannot rebuild the indexes in {database}: {e}")),
                rebuilt => drop(rebuilt?),
            }
        }
        output(self.launch.account.command(Path::new("rm")).arg("-f").arg(self.data.join(PENDING))).map(drop)
    }

    fn databases(&self) -> Result<Vec<String>, ClusterError> {
        // The limit -2 marks a database whose removal was interrupted.
        let query = "SELECT json_agg(datname) FROM pg_database WHERE datallowconn AND datconnlimit <> -2";
        names_in(&self.logins.sql(&self.launch, &self.data, query)?)
    }

    fn run(&self, database: &str, sql: &str, is_stopped: &dyn Fn() -> bool) -> Result<String, ClusterError> {
        let Indexes { launch, data, .. } = self;
        let quoted = database.replace('\\', r"\\").replace('\'', r"\'");
        let mut psql = self.logins.client(launch, data)?;
        psql.args(["-Aqt", "-v", "ON_ERROR_STOP=1", "-d"]);
        psql.arg(format!("{} dbname='{quoted}'", self.logins.conninfo(launch.port)?));
        output_unless(with_input(&mut psql, format!("{SESSION}\n{sql}\n").as_bytes())?, is_stopped)
    }
}

fn names_in(json: &str) -> Result<Vec<String>, ClusterError> {
    serde_json::from_str(json).map_err(|e| ClusterError::new(format!("PostgreSQL has given no list of names: {e}")))
}

fn describe(indexes: &[String]) -> Option<String> {
    let (named, others) = indexes.split_at(indexes.len().min(NAMED_MAX));
    let more = if others.is_empty() { String::new() } else { format!(", and {} more", others.len()) };
    let names = named.join(", ");
    (!indexes.is_empty())
        .then(|| format!("these indexes were built with another sort order, and may miss rows: {names}{more}"))
}
