//! The faults and operations that only a cluster has.

use super::TortureCluster;
use super::checks::{children_of, serving};
use super::sessions::{LedgerSession, SqlRows};
use crate::cli_error::CliError;
use crate::dev::torture::Halt;
use crate::dev::torture::processes::{Downtime, Duty};
use crate::dev::torture::round::{TortureAttempt, TortureRound};
use rustix::process::{Pid, Signal};
use serde_json::Value;
use std::sync::{Arc, mpsc};

impl TortureRound<'_> {
    /// Runs statements in a new session. The faults end if that takes long.
    pub(super) fn query(
        &mut self,
        cluster: &Arc<TortureCluster>,
        port: u16,
        statements: &str,
    ) -> Result<SqlRows, Halt> {
        let (sender, answer) = mpsc::channel();
        let cluster = cluster.clone();
        let statements = statements.to_owned();
        // The round may have given up waiting.
        let ask =
            move || _ = sender.send(LedgerSession::open(&cluster, port, false).and_then(|mut s| s.ask(&statements)));
        std::thread::Builder::new().spawn(ask).map_err(|e| CliError::new(format!("cannot start a thread: {e}")))?;
        self.persist("a query", |_| Ok(answer.try_recv().map_err(|_| "it has no answer".into())))
    }

    /// The last line of a command on the volume, which is no part of an operation.
    pub(super) fn facts(&mut self, command: &str) -> TortureAttempt<Value> {
        let arguments: Vec<_> = command.split(' ').map(Into::into).chain([self.volume()]).collect();
        Ok(self.ask(&arguments)?.succeeded().map(|mut output| output.lines.pop().unwrap_or_default()))
    }

    /// Notes which `serve` writes the volume. Clients cannot tell that.
    pub fn note_serving_writer(&mut self) -> Result<(), Halt> {
        // If there is none at this moment, the last one counts.
        if self.cluster().is_some() { self.find_serving_writer().map(drop) } else { Ok(()) }
    }

    fn find_serving_writer(&mut self) -> TortureAttempt<Duty> {
        let pid = self.facts("who")?.unwrap_or_default()["pid"].take();
        let writer =
            self.processes.running.iter().find(|(_, process)| pid == process.child.0.id()).map(|(duty, _)| *duty);
        writer.inspect(|duty| *self.board.writer.lock() = duty.name());
        Ok(writer.ok_or_else(|| "no `serve` writes the volume".into()))
    }

    /// Waits for a status in which `pick` finds something.
    fn status_with<T>(&mut self, what: &str, pick: impl Fn(&Value) -> Option<T>) -> Result<T, Halt> {
        self.persist(&format!("the wait for {what}"), |round| {
            Ok(round.facts("cluster status")?.and_then(|status| pick(&status).ok_or(format!("the status is {status}"))))
        })
    }

    /// Kills the writer's server, or one of its replicas.
    pub fn kill_server(&mut self, is_replica: bool) -> Result<(), Halt> {
        let choice = self.random.next() as usize;
        let pid = self.status_with("a server to kill", |status| {
            let servers: Vec<&Value> = match is_replica {
                true => status["replicas"].as_array()?.iter().map(|replica| &replica["pid"]).collect(),
                false => vec![&status["server_pid"]],
            };
            let server = servers[choice.checked_rem(servers.len())?];
            // The id of a server that has ended may be that of another process.
            let children = children_of(status["pid"].as_u64()?);
            Pid::from_raw(children.into_iter().find(|(pid, _)| server == pid)?.0)
        })?;
        self.tell(format_args!("kill process {}", pid.as_raw_nonzero()))?;
        // It fails only if the server has just ended.
        let _ = rustix::process::kill_process(pid, Signal::KILL);
        Ok(())
    }

    /// The other `serve` must take a commit while the writer is still dead or stopped.
    pub fn expect_take_over(&mut self, cluster: &Arc<TortureCluster>) -> Result<(), Halt> {
        let ongoing = std::mem::take(&mut self.ongoing);
        self.persist("a commit at the second `serve`", |round| round.commit_in_cluster(cluster))?;
        self.ongoing = ongoing;
        Ok(())
    }

    /// Stops the writer cleanly, and starts it again, as for a new release.
    pub fn upgrade(&mut self) -> Result<(), Halt> {
        let writer = self.persist("the wait for a writer", Self::find_serving_writer)?;
        self.processes.hold(writer, Downtime::Operation);
        self.processes.running.entry(writer).and_modify(|process| process.has_endpoints = false);
        self.processes.signal(writer, Signal::TERM)?;
        self.strike_with_status()?;
        self.wait_for_end(writer)?;
        self.bring_up();
        Ok(())
    }

    /// The number of replicas must follow the setting. Some stay at the end, for later faults.
    pub fn change_readers(&mut self) -> Result<(), Halt> {
        let count = [0, 2][self.random.index(2)];
        self.change_settings(vec![format!("readers={count}")])?;
        let has_followed = |status: &Value| serving(status) == count && status["replicas"][count].is_null();
        self.status_with(&format!("{count} replicas"), |status| has_followed(status).then_some(()))?;
        let last = ["1", "2", "1..2"][self.random.index(3)];
        self.change_settings(vec![format!("readers={last}")])
    }

    /// The clients leave until the servers sleep.
    pub fn sleep(&mut self) -> Result<(), Halt> {
        let Some(cluster) = self.cluster() else { return Ok(()) };
        cluster.traffic.lock().is_idle = true;
        self.status_with("the servers' sleep", |status| (status["server"] == "asleep").then_some(()))?;
        self.strike_with_status()?;
        cluster.traffic.lock().is_idle = false;
        Ok(())
    }

    /// Gives a pending jolt a command to strike, in an operation that has none.
    fn strike_with_status(&mut self) -> Result<(), Halt> {
        if self.jolt.is_some() {
            self.command(&["cluster".into(), "status".into(), self.volume()])?;
        }
        Ok(())
    }
}
