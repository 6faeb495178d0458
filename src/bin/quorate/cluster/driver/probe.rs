//! Asks the primary's server on a timer whether it works, so that a hang is noticed, and moves the role, even without clients.
//!
//! A server that has too many clients is not hung, so that refusal counts as an answer. PostgreSQL is also silent while sessions
//! wait for its WAL and none of that is flushed.
//!
//! A server that takes no writes, or cannot be asked, is reported. It keeps the role, because another site would have the same
//! files. One that is receiving the log of another server is read-only on purpose.

use super::{ClusterDriver, DriverMessage};
use crate::cluster::login::server_logins::SQL_TIME_MAX;
use crate::cluster::report::{ServerState, ServingRole};
use crate::cluster::server::kinds::Engine;
use crate::cluster::server::launch::ServerRole;
use crate::context::warn;
use std::time::{Duration, Instant};

const PERIOD: Duration = Duration::from_secs(4);
/// Returns the flushed position, but only while a session waits for another one to write WAL.
const OF_POSTGRES: &str = "SELECT pg_current_wal_flush_lsn() FROM pg_stat_activity \
    WHERE wait_event_type = 'LWLock' AND wait_event ILIKE 'wal%' LIMIT 1";
/// Commits a transaction. It does not wait for the flush, which may wait for the bucket.
const WRITE_OF_POSTGRES: &str = r"SELECT EXISTS (SELECT FROM pg_stat_wal_receiver WHERE status = 'streaming') AS follows \gset
    \if :follows \quit \endif
    \set ON_ERROR_STOP 0
    SET synchronous_commit = off; SELECT txid_current() \gset
    \if :ERROR \echo refused: :LAST_ERROR_MESSAGE \quit \endif
    ";
/// Each write causes a checkpoint, and most causes of a refusal begin with a start.
const WRITE_PERIOD: Duration = Duration::from_mins(5);
/// This session may write in spite of these settings, but clients may not.
const READ_ONLY_POSTGRES: &str = "SELECT 'refused: default_transaction_read_only is on' FROM pg_settings \
    WHERE name = 'default_transaction_read_only' AND reset_val = 'on' AND NOT pg_is_in_recovery() \
    AND source NOT IN ('database', 'database user');";
/// This session's commits do not wait for a synchronous standby, but those of clients do.
const LACKS_STANDBY: &str = r"SELECT 'refused: commits wait for a standby of synchronous_standby_names, and too few are connected'
    FROM pg_settings, current_setting('synchronous_standby_names') AS names
    WHERE name = 'synchronous_commit' AND reset_val NOT IN ('off', 'local') AND names <> '' AND NOT pg_is_in_recovery()
    AND (SELECT count(*) FROM pg_stat_replication WHERE sync_state IN ('sync', 'quorum'))
        < coalesce(substring(names FROM '(?i)^[[:space:]]*(?:any|first)?[[:space:]]*([0-9]+)[[:space:]]*[(]')::int, 1);";
const READ_ONLY_MYSQL: &str = "SELECT 'refused: it is set to read_only' FROM DUAL \
    WHERE (@@read_only NOT IN ('0', 'OFF') OR @@innodb_read_only) AND NOT EXISTS \
    (SELECT 1 FROM information_schema.processlist WHERE command LIKE 'Slave\\_%' OR user = 'system user' AND command = 'Connect');";
/// Changes a table of InnoDB, and leaves no trace in it or in the binary log. It does not wait for the lock of a dump.
const WRITE_OF_MYSQL: &str = "SET sql_log_bin = 0, lock_wait_timeout = 1, innodb_lock_wait_timeout = 1; START TRANSACTION; \
    REPLACE INTO mysql.innodb_table_stats VALUES ('quorate', 'probe', NOW(), 0, 0, 0); ROLLBACK;";
/// Parts of the errors of a server that is only busy: it has too many clients, or a lock is held.
const BUSY: [&str; 6] =
    ["too many clients", "connection slots", "ERROR 1040", "ERROR 1203", "ERROR 1205", "ERROR 1213"];
/// Begins the errors of a PostgreSQL that lacks the files or resources for any session, and not just for the probe's.
const UNABLE: &str = "FATAL:  could not ";

pub enum ProbeAnswer {
    Working,
    /// It has too many clients, or a lock is held.
    Busy,
    /// The question has failed, so it is unknown whether the server works.
    Failed(String),
    /// Why it takes no writes.
    Refused(String),
    /// Commits wait at this position.
    Waiting(String),
    TimedOut,
}

/// The answer after a write has failed. The settings that refuse it were judged before, and a lost connection says nothing.
fn refusal_of_mysql(error: String) -> ProbeAnswer {
    let has_code = |codes: &[&str]| codes.iter().any(|code| error.contains(&format!("ERROR {code}")));
    if has_code(&["1290"]) {
        ProbeAnswer::Working
    } else if has_code(&["1053", "1927", "20"]) {
        ProbeAnswer::Failed(error)
    } else {
        ProbeAnswer::Refused(error)
    }
}

/// The probes of one run of the server.
#[derive(Default)]
pub struct ServerProbe {
    is_asking: bool,
    answered: Option<Instant>,
    /// When a write was last tried.
    written: Option<Instant>,
    /// Why the server takes no writes.
    pub refusal: Option<String>,
    /// Why it cannot be asked. A single failure does not count, because it may have met a crash or a stop.
    pub failure: Option<String>,
    has_failed: bool,
    /// The position of the last answer, if commits were waiting.
    waiting_at: Option<String>,
    /// The start of the oldest question that has not found the server working.
    pub silent_since: Option<Instant>,
}

impl ServerProbe {
    fn begin(&mut self, now: Instant) {
        self.is_asking = true;
        self.silent_since.get_or_insert(now);
    }

    fn hear(&mut self, now: Instant, answer: ProbeAnswer) {
        self.is_asking = false;
        self.answered = Some(now);
        match &answer {
            ProbeAnswer::Working | ProbeAnswer::Waiting(_) => self.refusal = None,
            ProbeAnswer::Refused(why) => self.refusal = Some(format!("the server takes no writes: {why}")),
            ProbeAnswer::Busy | ProbeAnswer::Failed(_) | ProbeAnswer::TimedOut => (),
        }
        let failure = if let ProbeAnswer::Failed(why) = &answer { Some(why) } else { None };
        let is_repeated = std::mem::replace(&mut self.has_failed, failure.is_some());
        self.failure =
            failure.filter(|_| is_repeated).map(|why| format!("cannot tell whether the server works: {why}"));
        if !matches!(answer, ProbeAnswer::Working | ProbeAnswer::Waiting(_)) {
            self.written = None;
        }
        match answer {
            ProbeAnswer::Failed(why) if why.contains(UNABLE) => (),
            ProbeAnswer::Working | ProbeAnswer::Busy | ProbeAnswer::Failed(_) | ProbeAnswer::Refused(_) => {
                self.waiting_at = None;
                self.silent_since = None;
            }
            ProbeAnswer::Waiting(position) if self.waiting_at.as_ref() != Some(&position) => {
                self.waiting_at = Some(position);
                self.silent_since = None;
            }
            ProbeAnswer::Waiting(_) | ProbeAnswer::TimedOut => (),
        }
    }
}

impl ClusterDriver {
    pub(super) fn next_probe(&self) -> Option<Instant> {
        let runs = matches!(self.status.server, ServerState::Running | ServerState::Stopping);
        let has_server =
            self.status.server_pid.is_some() && self.term.as_ref().is_some_and(|term| term.server.is_some());
        let may_ask = runs && has_server && !self.probe.is_asking && self.config.role == ServerRole::Own;
        may_ask.then(|| self.probe.answered.map_or(self.begun, |answered| answered + PERIOD))
    }

    pub(super) fn probe_if_due(&mut self) {
        if self.next_probe().is_none_or(|due| Instant::now() < due) {
            return;
        }
        let Some(server) = self.term.as_ref().and_then(|term| term.server.as_ref()) else { return };
        // Without a lease a write could wait for the bucket, and pass for a hang.
        let writes = self.status.site.role == ServingRole::Primary
            && self.probe.written.is_none_or(|written| written.elapsed() >= WRITE_PERIOD);
        if writes {
            self.probe.written = Some(Instant::now());
        }
        let engine = self.config.kind.engine;
        let logins = self.config.logins().clone();
        let launch = server.launch.clone();
        let data = server.data.clone();
        let pid = server.pid;
        let messages = self.messages.clone();
        let begun = Instant::now();
        let ask = move || {
            let run = |sql: &str, on_error: fn(String) -> ProbeAnswer| match logins.sql(&launch, &data, sql) {
                Ok(ref said) if let Some(why) = said.strip_prefix("refused: ") => {
                    ProbeAnswer::Refused(why.lines().take(1).collect())
                }
                Ok(position) if !position.is_empty() => ProbeAnswer::Waiting(position),
                Ok(_) => ProbeAnswer::Working,
                Err(_) if begun.elapsed() >= SQL_TIME_MAX => ProbeAnswer::TimedOut,
                Err(e) if BUSY.iter().any(|part| e.message.contains(part)) => ProbeAnswer::Busy,
                Err(e) => on_error(e.message),
            };
            let answer = if engine == Engine::Postgres {
                run(
                    &[if writes { WRITE_OF_POSTGRES } else { "" }, READ_ONLY_POSTGRES, LACKS_STANDBY, OF_POSTGRES]
                        .concat(),
                    ProbeAnswer::Failed,
                )
            } else {
                match run(READ_ONLY_MYSQL, ProbeAnswer::Failed) {
                    ProbeAnswer::Working if writes => run(WRITE_OF_MYSQL, refusal_of_mysql),
                    answer => answer,
                }
            };
            // The driver is gone only while the process ends.
            let _ = messages.send(DriverMessage::Probed(pid, answer));
        };
        match crate::cluster::spawn("probe", ask) {
            Ok(_) => self.probe.begin(begun),
            Err(e) => {
                warn(format!("cannot check whether the server responds: {e}"));
                self.probe.answered = Some(begun);
            }
        }
        // The next step sets the time limit of this question.
        let _ = self.messages.send(DriverMessage::Poll);
    }

    pub(super) fn hear_probe(&mut self, pid: u32, answer: ProbeAnswer) {
        if self.status.server_pid != Some(pid) {
            return;
        }
        // Without a lease commits wait for the bucket, which is not the server's fault.
        let is_excused = self.status.site.role == ServingRole::NoLease && matches!(answer, ProbeAnswer::Waiting(_));
        // A server that is shutting down refuses all sessions.
        let is_stopping = self.status.server == ServerState::Stopping && matches!(answer, ProbeAnswer::Failed(_));
        let answer = if is_stopping { ProbeAnswer::Busy } else { answer };
        self.probe.hear(Instant::now(), if is_excused { ProbeAnswer::Working } else { answer });
    }
}

#[cfg(test)]
mod tests {
    use super::{ProbeAnswer::*, *};

    #[test]
    fn a_server_is_silent_while_it_times_out_or_its_commits_do_not_advance() {
        let start = Instant::now();
        let at = |second| start + Duration::from_secs(second);
        let mut probe = ServerProbe::default();
        // The second of the question, its answer, and the second since which the server is silent afterwards.
        for (second, answer, silent_since) in [
            (0, Working, None),
            (1, TimedOut, Some(1)),
            (2, TimedOut, Some(1)),
            (3, Waiting("0/1".into()), None),
            (4, Waiting("0/2".into()), None),
            (5, Waiting("0/2".into()), Some(5)),
            (6, Waiting("0/2".into()), Some(5)),
            (7, Working, None),
            (8, Waiting("0/2".into()), None),
            (9, Refused("why".into()), None),
            (10, Busy, None),
            (11, Failed("FATAL:  role is not permitted to log in".into()), None),
            (12, Failed("FATAL:  could not open file".into()), Some(12)),
            (13, Failed("FATAL:  could not open file".into()), Some(12)),
        ] {
            probe.begin(at(second));
            probe.hear(at(second), answer);
            assert_eq!(probe.silent_since, silent_since.map(at), "at {second}");
            assert_eq!(probe.refusal.is_some(), second >= 9, "at {second}");
        }
    }
}
