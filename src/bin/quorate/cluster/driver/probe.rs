//! Asks the server of a synchronous primary on a timer whether it works, so that a hang moves the role even without new clients.
//!
//! A server that is busy or has too many clients is not hung, so a refused connection counts as an answer. PostgreSQL is also silent
//! while sessions wait for its WAL and none of that is flushed.
//!
//! A server that answers but takes no writes is reported. It keeps the role, because another site would have the same files.

use super::{ClusterDriver, DriverMessage};
use crate::cluster::login::server_logins::SQL_TIME_MAX;
use crate::cluster::report::{ServerState, ServingRole};
use crate::cluster::server::kinds::Engine;
use crate::context::warn;
use std::time::{Duration, Instant};

const PERIOD: Duration = Duration::from_secs(4);
/// Returns the flushed position, but only while a session waits for another one to write WAL.
const OF_POSTGRES: &str = "SELECT pg_current_wal_flush_lsn() FROM pg_stat_activity \
    WHERE wait_event_type = 'LWLock' AND wait_event ILIKE 'wal%' LIMIT 1";
/// Commits a transaction. It does not wait for the flush, which may wait for the bucket.
const WRITE_OF_POSTGRES: &str = r"\set ON_ERROR_STOP 0
    SET synchronous_commit = off; SELECT txid_current() \gset
    \if :ERROR \echo refused: :LAST_ERROR_MESSAGE \quit \endif
    ";
/// Each write causes a checkpoint, and recovery begins only with a start.
const WRITE_PERIOD: Duration = Duration::from_mins(5);
/// A write would wait for the lock of a dump, and pass for a hang.
const OF_MYSQL: &str =
    "SELECT 'refused: it is set to read_only' FROM DUAL WHERE @@read_only NOT IN ('0', 'OFF') OR @@innodb_read_only";

pub enum ProbeAnswer {
    Working,
    /// It has not taken the connection.
    Busy,
    /// Why it takes no writes.
    Refused(String),
    /// Commits wait at this position.
    Waiting(String),
    TimedOut,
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
            ProbeAnswer::Busy | ProbeAnswer::TimedOut => (),
        }
        if !matches!(answer, ProbeAnswer::Working | ProbeAnswer::Waiting(_)) {
            self.written = None;
        }
        match answer {
            ProbeAnswer::Working | ProbeAnswer::Busy | ProbeAnswer::Refused(_) => {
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
    /// Other volumes get no probes, because no site could take over.
    pub(super) fn is_probed(&self) -> bool {
        self.endpoints().is_some() && self.term.as_ref().is_some_and(|term| term.volume.uses_lease())
    }

    pub(super) fn next_probe(&self) -> Option<Instant> {
        let runs = matches!(self.status.server, ServerState::Running | ServerState::Stopping);
        let has_server =
            self.status.server_pid.is_some() && self.term.as_ref().is_some_and(|term| term.server.is_some());
        let may_ask = runs && has_server && !self.probe.is_asking && self.is_probed();
        may_ask.then(|| self.probe.answered.map_or(self.begun, |answered| answered + PERIOD))
    }

    pub(super) fn probe_if_due(&mut self) {
        if self.next_probe().is_none_or(|due| Instant::now() < due) {
            return;
        }
        let server = self.term.as_ref().and_then(|term| term.server.as_ref());
        let Some((server, access)) = server.zip(self.config.endpoints()) else { return };
        let sql = match self.config.kind.engine {
            Engine::Postgres if self.probe.written.is_none_or(|written| written.elapsed() >= WRITE_PERIOD) => {
                self.probe.written = Some(Instant::now());
                [WRITE_OF_POSTGRES, OF_POSTGRES].concat()
            }
            Engine::Postgres => OF_POSTGRES.into(),
            Engine::Mariadb | Engine::Mysql => OF_MYSQL.into(),
        };
        let logins = access.logins.clone();
        let launch = server.launch.clone();
        let data = server.data.clone();
        let pid = server.pid;
        let messages = self.messages.clone();
        let begun = Instant::now();
        let ask = move || {
            let answer = match logins.sql(&launch, &data, &sql) {
                Ok(ref said) if let Some(why) = said.strip_prefix("refused: ") => ProbeAnswer::Refused(why.into()),
                Ok(position) if !position.is_empty() => ProbeAnswer::Waiting(position),
                Ok(_) => ProbeAnswer::Working,
                Err(_) if begun.elapsed() >= SQL_TIME_MAX => ProbeAnswer::TimedOut,
                Err(_) => ProbeAnswer::Busy,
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
        let known = self.probe.refusal.clone();
        self.probe.hear(Instant::now(), if is_excused { ProbeAnswer::Working } else { answer });
        self.probe.refusal.iter().filter(|_| self.probe.refusal != known).for_each(warn);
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
        ] {
            probe.begin(at(second));
            probe.hear(at(second), answer);
            assert_eq!(probe.silent_since, silent_since.map(at), "at {second}");
            assert_eq!(probe.refusal.is_some(), second >= 9, "at {second}");
        }
    }
}
