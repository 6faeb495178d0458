//! The driver's questions to the writer's server. Each runs on a thread of its own, for 30 s at most.

use super::{ClusterDriver, DriverMessage};
use crate::cluster::endpoint_control::Keepalive;
use crate::cluster::error::ClusterError;
use crate::cluster::server::kinds::Engine;
use crate::context::note;

/// Runs statements, and returns their rows.
type RunSql<'a> = &'a dyn Fn(&str) -> Result<String, ClusterError>;

impl ClusterDriver {
    /// `purpose` ends the sentence "cannot".
    fn query(
        &self,
        purpose: &'static str,
        work: impl FnOnce(RunSql<'_>) -> Result<DriverMessage, ClusterError> + Send + 'static,
    ) {
        let server =
            self.term.as_ref().and_then(|term| term.server.as_ref()).filter(|_| self.status.server_pid.is_some());
        let Some((server, access)) = server.zip(self.config.endpoints()) else { return };
        let logins = access.logins.clone();
        let launch = server.launch.clone();
        let data = server.data.clone();
        let pid = server.pid;
        let messages = self.messages.clone();
        // The driver is gone only while the process ends.
        let answer = move |result: Result<_, ClusterError>| {
            _ = messages
                .send(result.unwrap_or_else(|e| DriverMessage::QueryFailed(pid, format!("cannot {purpose}: {e}"))));
        };
        let from_thread = answer.clone();
        if let Err(e) =
            crate::cluster::spawn("query", move || from_thread(work(&|sql| logins.sql(&launch, &data, sql))))
        {
            answer(Err(e));
        }
    }

    /// Gives the endpoints the server's settings for TCP. They matter only for clients of other machines.
    pub(super) fn read_keepalive(&self) {
        let sql = match self.config.kind.engine {
            _ if self
                .status
                .reader
                .iter()
                .chain([&self.status.writer])
                .all(|endpoint| endpoint.address.ip().is_loopback()) =>
            {
                return;
            }
            // On a Unix socket `setting` is always 0.
            Engine::Postgres => {
                "SELECT reset_val FROM unnest('{tcp_keepalives_idle, tcp_keepalives_interval, tcp_keepalives_count, \
                 tcp_user_timeout}'::text[]) WITH ORDINALITY AS _ (name, n) JOIN pg_settings USING (name) ORDER BY n"
            }
            Engine::Mariadb => "SELECT @@tcp_keepalive_time, @@tcp_keepalive_interval, @@tcp_keepalive_probes, 0",
            Engine::Mysql => return,
        };
        self.query("read the server's settings for TCP keepalive", |run| {
            let answer = run(sql)?;
            let numbers: Vec<u32> = answer.split_whitespace().filter_map(|word| word.parse().ok()).collect();
            let numbers = numbers.try_into().map_err(|_| ClusterError::new(format!("it returned {answer:?}")))?;
            Ok(DriverMessage::Keepalive(Keepalive::of(numbers)))
        });
    }

    /// The source of a subscription or of a replica would keep its log for as long as this server sleeps.
    pub(super) fn ask_if_receiving(&self, admitted: u64) {
        let sql = match self.config.kind.engine {
            Engine::Postgres => {
                "SELECT count(*) + (pg_is_in_recovery() AND (current_setting('primary_conninfo') <> '' \
                 OR current_setting('restore_command') NOT IN ('', 'false')))::int \
                 FROM pg_subscription WHERE subenabled AND current_setting('max_logical_replication_workers') <> '0'"
            }
            Engine::Mariadb => {
                "SELECT COUNT(*) FROM information_schema.global_status \
                 WHERE variable_name IN ('SLAVES_RUNNING', 'WSREP_CLUSTER_SIZE') AND variable_value <> '0'"
            }
            Engine::Mysql => {
                "SELECT COUNT(*) FROM performance_schema.replication_connection_status WHERE service_state <> 'OFF'"
            }
        };
        self.query("determine whether the server receives changes, so it stays awake", move |run| {
            if run(sql)? == "0" {
                return Ok(DriverMessage::ReceivesNothing(admitted));
            }
            note("the server stays awake because it is a subscriber or replica of another server");
            Ok(DriverMessage::Poll)
        });
    }

    /// Only the server knows which sessions are between two transactions. Their pools connect again, and get a replica.
    pub(super) fn move_readers(&self) {
        let names = self.endpoints().map(|endpoints| endpoints.readers_on_writer()).unwrap_or_default().join("', '");
        let engine = self.config.kind.engine;
        self.query("move readers from the writer to a replica", move |run| {
            let ended = if engine == Engine::Postgres {
                run(&format!(
                    "SELECT pg_terminate_backend(pid) FROM pg_stat_activity \
                     WHERE state = 'idle' AND host(client_addr) || ':' || client_port IN ('{names}')"
                ))?
            } else {
                let kills = run(&format!(
                    "SELECT CONCAT('KILL ', id, ';') FROM information_schema.processlist WHERE command = 'Sleep' \
                     AND id IN ('{names}') AND id NOT IN (SELECT trx_mysql_thread_id FROM information_schema.innodb_trx)"
                ))?;
                run(&kills).map(|_| kills)?
            };
            if !ended.is_empty() {
                let count = crate::output::render::count(ended.lines().count(), "idle session");
                note(format!("closed {count} that the reader endpoint had sent to the writer, because a replica is available \
                     again"));
            }
            Ok(DriverMessage::Poll)
        });
    }
}
