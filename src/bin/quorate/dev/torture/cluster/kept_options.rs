//! Checks that through all faults a server keeps its options, and the private port that its jobs have stored.

use super::TortureCluster;
use crate::dev::torture::lists::ListEnd;
use crate::dev::torture::round::{TortureAttempt, TortureRound};
use crate::dev::torture::{Breach, Halt};
use crate::input::engine::Engine;
use std::sync::Arc;

/// For PostgreSQL. These statements may be repeated.
pub const OBJECTS: &str = "CREATE EXTENSION IF NOT EXISTS dblink;
    CREATE TABLE IF NOT EXISTS ledger.job AS SELECT inet_server_port() AS port;
    DROP PUBLICATION IF EXISTS ledger;
    CREATE PUBLICATION ledger FOR TABLE ledger.entries;";

impl TortureRound<'_> {
    /// Restarts the server with a new value for one option.
    pub fn change_options(&mut self) -> Result<(), Halt> {
        let Some(cluster) = self.cluster() else { return Ok(()) };
        let value = 1000 + self.random.next() % 1000;
        let name = if cluster.engine == Engine::Postgres { "vacuum_cost_limit" } else { "max_error_count" };
        let mut arguments =
            vec!["cluster".into(), "restart".into(), self.volume(), "--".into(), format!("--{name}={value}").into()];
        arguments.extend(cluster.server_options().iter().map(Into::into));
        self.insist(&arguments)?;
        *cluster.option.lock() = Some(value);
        Ok(())
    }

    #[cfg_attr(not(feature = "serve"), allow(unused_variables, reason = "there is no cluster"))]
    pub(super) fn check_ties(&mut self, cluster: &Arc<TortureCluster>, end: ListEnd) -> TortureAttempt<()> {
        let query =
            if cluster.engine == Engine::Postgres { "SHOW vacuum_cost_limit;" } else { "SELECT @@max_error_count;" };
        let wanted = *cluster.option.lock();
        if let Some(wanted) = wanted {
            match self.query(cluster, cluster.writer_port, query)? {
                Ok(rows) if rows == [[wanted]] => (),
                found => return Ok(Err(format!("the server's option is {found:?}, and not {wanted}"))),
            }
        }
        let job = self.run_job(cluster, cluster.writer_port)?;
        // Peers keep a server awake.
        #[cfg(feature = "serve")]
        if job.is_ok() && cluster.engine == Engine::Postgres && !self.features().sleeps {
            return self.check_peers(cluster, end);
        }
        Ok(job)
    }

    /// A job of the server behind `port` connects to the port that it has stored, and must find that same server.
    pub(super) fn run_job(&mut self, cluster: &Arc<TortureCluster>, port: u16) -> TortureAttempt<()> {
        if cluster.engine != Engine::Postgres {
            return Ok(Ok(()));
        }
        let job = format!(
            "SELECT (data = current_setting('data_directory'))::int FROM ledger.job,
            dblink('host=127.0.0.1 user=postgres password={} port=' || port, 'SHOW data_directory') AS reached (data text);",
            cluster.password
        );
        match self.query(cluster, port, &job)? {
            Ok(rows) if rows != [[1]] => Err(Breach::Tells.of("a job reached a server other than its own")),
            rows => Ok(rows.map(drop).map_err(|why| format!("a job fails: {why}"))),
        }
    }

    /// The same on a copy, unless its `serve` has warned that this machine cannot isolate it.
    pub(super) fn run_job_of_copy(&mut self, cluster: &Arc<TortureCluster>, log: &str) -> Result<(), Halt> {
        if std::fs::read_to_string(self.directories.file(&format!("{log}.log")))
            .is_ok_and(|log| log.contains("no namespaces"))
        {
            return Ok(());
        }
        self.persist("a job on a copy", |round| round.run_job(cluster, cluster.copy_port))
    }
}
