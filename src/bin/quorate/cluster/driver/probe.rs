//! Asks the server of a synchronous primary on a timer whether it works, so that a hang moves the role even without new clients.
//!
//! Any answer counts, even an error, because a server that is busy or has too many clients is not hung. The question writes
//! nothing. PostgreSQL is also silent while sessions wait for its WAL and none of that is flushed.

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
const OF_MYSQL: &str = "DO 1";

pub enum ProbeAnswer {
    Working,
    /// Commits wait at this position.
    Waiting(String),
    TimedOut,
}

/// The probes of one run of the server.
#[derive(Default)]
pub struct ServerProbe {
    is_asking: bool,
    answered: Option<Instant>,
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
        match answer {
            ProbeAnswer::Working => {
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
        let sql = if self.config.kind.engine == Engine::Postgres { OF_POSTGRES } else { OF_MYSQL };
        let logins = access.logins.clone();
        let launch = server.launch.clone();
        let data = server.data.clone();
        let pid = server.pid;
        let messages = self.messages.clone();
        let begun = Instant::now();
        let ask = move || {
            let answer = match logins.sql(&launch, &data, sql) {
                Ok(position) if !position.is_empty() => ProbeAnswer::Waiting(position),
                Err(_) if begun.elapsed() >= SQL_TIME_MAX => ProbeAnswer::TimedOut,
                Ok(_) | Err(_) => ProbeAnswer::Working,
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
        ] {
            probe.begin(at(second));
            probe.hear(at(second), answer);
            assert_eq!(probe.silent_since, silent_since.map(at), "at {second}");
        }
    }
}
