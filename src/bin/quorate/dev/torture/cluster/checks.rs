//! A cluster's part of the laws: its lists, its recovery, its refusals, and what it leaves.

use super::TortureCluster;
use super::sessions::{self, READ_ALL, READ_END};
use crate::cli_error::{CliError, at_path};
use crate::dev::torture::lists::{ListEnd, Lists};
use crate::dev::torture::plan::BackupPlace;
use crate::dev::torture::read_lists::AUDITOR;
use crate::dev::torture::round::{TortureAttempt, TortureRound};
use crate::dev::torture::settle::Recuperation;
use crate::dev::torture::wire::{CallKind, NodeAnswer, NodeCall};
use crate::dev::torture::{Breach, Halt};
use rustix::process::{Pid, Signal, WaitOptions};
use serde_json::Value;
use std::ffi::OsStr;
use std::fs;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The time that a `serve` gets to remove its files in /tmp after a round has failed.
const TIDYING_MAX: Duration = Duration::from_secs(10);

/// The id and the name of each child of a process, but for those that have ended.
pub fn children_of(parent: u64) -> Vec<(i32, String)> {
    let child = |entry: fs::DirEntry| {
        let stat = fs::read_to_string(entry.path().join("stat")).ok()?;
        let (pid, rest) = stat.split_once(" (")?;
        let (name, rest) = rest.rsplit_once(") ")?;
        let mut fields = rest.split(' ');
        (fields.next()? != "Z" && fields.next()?.parse() == Ok(parent)).then_some((pid.parse().ok()?, name.to_owned()))
    };
    // A process may end at any moment.
    fs::read_dir("/proc").into_iter().flatten().flatten().filter_map(child).collect()
}

/// The number of replicas that get new connections.
pub fn serving(status: &Value) -> usize {
    status["replicas"].as_array().into_iter().flatten().filter(|replica| replica["state"] == "serving").count()
}

/// Whether a status has a server, its replicas, and each of `serves` as the writer or a standby.
fn is_complete(status: &Value, serves: &[u32]) -> bool {
    let least = status["readers"].as_str().and_then(|range| range.split('.').next()?.parse::<usize>().ok());
    let members = || status["standbys"].as_array().into_iter().flatten().chain([&status["pid"]]);
    status["server"] == "running"
        && least.is_some_and(|least| serving(status) >= least)
        && serves.len() == 2
        && serves.iter().all(|pid| members().any(|member| member == pid))
}

/// The mounts that these processes have made. The name of each mount point ends with the id of its process.
fn mounts_of(table: &[u8], pids: &[u32]) -> Vec<String> {
    let points = quorate::mounts::parse(table).map(|mount| mount.at.display().to_string());
    points.filter(|point| pids.iter().any(|pid| point.ends_with(&format!("/files-{pid}")))).collect()
}

impl TortureRound<'_> {
    /// Appends to the list. Returns its new end.
    pub(super) fn commit_in_cluster(&mut self, cluster: &Arc<TortureCluster>) -> TortureAttempt<ListEnd> {
        let id = self.board.ledger.lock().begin("the writer endpoint", NodeCall::appending(CallKind::Commit));
        let answer = sessions::answer_of(&self.query(cluster, cluster.writer_port, &sessions::append(id))?);
        self.board.ledger.lock().end(id, CallKind::Commit, &answer);
        Ok(match answer {
            NodeAnswer::Done { seen, .. } => Ok(ListEnd { len: seen[0].1.len + 1, id }),
            other => Err(other.failure().into()),
        })
    }

    /// An address with all commits that are acknowledged.
    fn durable_lsn(&mut self) -> TortureAttempt<u64> {
        Ok(self.facts("info")?.and_then(|info| info["vdl"].as_u64().ok_or("`info` has no durable point".into())))
    }

    fn lists_at(&mut self, cluster: &Arc<TortureCluster>, port: u16) -> TortureAttempt<Lists> {
        Ok(self.query(cluster, port, READ_ALL)?.map(|rows| {
            let mut lists = Lists::default();
            lists[0] = rows.concat();
            lists
        }))
    }

    /// The lists behind the writer endpoint, and an address that has them.
    pub fn lists_of_cluster(&mut self, cluster: &Arc<TortureCluster>) -> Result<(Lists, u64), Halt> {
        let lists = self.persist("a read of the list", |round| round.lists_at(cluster, cluster.writer_port))?;
        Ok((lists, self.persist("`quorate info`", Self::durable_lsn)?))
    }

    /// Runs a `serve` on a volume that no other process writes, reads the list, and stops it.
    pub fn lists_of_served_copy(
        &mut self,
        cluster: &Arc<TortureCluster>,
        volume: &OsStr,
        runs_job: bool,
    ) -> TortureAttempt<Lists> {
        let mut command = self.processes.launch.command();
        cluster.serve(&mut command, volume, Some(cluster.copy_port));
        let mut serve = self.processes.launch.start(AUDITOR, command, None)?.child;
        let lists = self.persist("a read of a copy", |round| match serve.0.try_wait().map_err(CliError::new)? {
            Some(status) => Ok(Ok(Err(format!("its `serve` has ended ({status}): see {AUDITOR}.log")))),
            None => Ok(round.lists_at(cluster, cluster.copy_port)?.map(Ok)),
        })?;
        if lists.is_ok() {
            if runs_job {
                self.run_job_of_copy(cluster, AUDITOR)?;
            }
            rustix::process::kill_process(Pid::from_child(&serve.0), Signal::TERM).map_err(CliError::new)?;
        }
        self.persist("the end of a copy's `serve`", |_| {
            Ok(serve.0.try_wait().map_err(CliError::new)?.ok_or("it runs".into()))
        })?;
        Ok(lists)
    }

    /// The first thing that a client or an operator still misses.
    pub fn lack_of_cluster(
        &mut self,
        cluster: &Arc<TortureCluster>,
        progress: &mut Recuperation,
    ) -> Result<Option<String>, Halt> {
        let (end, lsn) = match progress.commit {
            Some(commit) => commit,
            None => {
                progress.begun = self.now();
                match (self.commit_in_cluster(cluster)?, self.durable_lsn()?) {
                    (Ok(end), Ok(lsn)) => *progress.commit.insert((end, lsn)),
                    (Err(why), _) | (_, Err(why)) => return Ok(Some(format!("no commit succeeds: {why}"))),
                }
            }
        };
        if !progress.is_shipped && self.features().shipping != BackupPlace::Off {
            let backup = self.facts("info")?.unwrap_or_default()["backup"].take();
            if backup["shipped"].as_u64() < Some(lsn) {
                return Ok(Some(format!("LSN {lsn} is not shipped: {backup}")));
            }
            progress.is_shipped = true;
            self.board.ledger.lock().shipped = progress.begun;
        }
        let status = self.facts("cluster status")?.unwrap_or_else(Value::from);
        let serves: Vec<u32> = self.processes.running.values().map(|process| process.child.0.id()).collect();
        if !is_complete(&status, &serves) {
            return Ok(Some(format!("the cluster is not complete: {status}")));
        }
        let now = self.now();
        self.check_refusals()?;
        cluster.traffic.lock().settle(now);
        self.processes
            .running
            .values_mut()
            .for_each(|process| process.has_endpoints |= serves.contains(&process.child.0.id()));
        Ok(match sessions::answer_of(&self.query(cluster, cluster.reader_port, READ_END)?) {
            NodeAnswer::Done { seen, .. } if seen[0].1.len >= end.len && seen[0].1.id >= self.first_id => {
                self.check_ties(cluster, end)?.err()
            }
            NodeAnswer::Done { .. } => Some("the reader endpoint shows an old state".into()),
            other => Some(format!("the reader endpoint cannot be read: {}", other.failure())),
        })
    }

    /// No connection may be refused while a `serve` lives that has had the endpoints all the time.
    pub fn check_refusals(&self) -> Result<(), Halt> {
        let refusal = self.cluster().and_then(|cluster| cluster.traffic.lock().refusal.take());
        match (refusal, self.processes.running.iter().find(|(_, process)| process.has_endpoints)) {
            (Some(why), Some((duty, _))) => {
                Err(Breach::Heals.of(format!("a connection was refused while {} was running: {why}", duty.name())))
            }
            _ => Ok(()),
        }
    }

    pub fn end_cluster_clients(&mut self, cluster: &TortureCluster) -> Result<(), Halt> {
        cluster.end_clients();
        let is_quiet = || if cluster.traffic.lock().sessions == 0 { Ok(()) } else { Err("one is open".into()) };
        self.persist("the end of the clients' sessions", |_| Ok(is_quiet()))
    }

    /// No process and no mount may be left once all children of this process have ended.
    pub fn check_leftovers(&mut self) -> Result<(), Halt> {
        self.persist("the end of all processes", |_| {
            let left = children_of(std::process::id().into());
            Ok(if left.is_empty() { Ok(()) } else { Err(format!("these are left: {left:?}")) })
        })?;
        // The servers of a `serve` that was killed are children of this process. It fails when none is left.
        while let Ok(Some(_)) = rustix::process::wait(WaitOptions::NOHANG) {}
        let path = Path::new("/proc/self/mountinfo");
        let table = fs::read(path).map_err(at_path(path))?;
        match &mounts_of(&table, &self.processes.pids)[..] {
            [] => Ok(()),
            left => Err(Breach::Heals.of(format!("these mounts are left: {}", left.join(", ")))),
        }
    }

    /// Asks the processes of a round that has failed to end. Those that do not are killed with the round.
    pub fn abandon_cluster(&mut self, cluster: &TortureCluster) {
        cluster.end_clients();
        for duty in self.processes.duties.clone() {
            // The round's own failure is the one to report.
            let _ = [Signal::TERM, Signal::CONT].map(|signal| self.processes.signal(duty, signal));
        }
        let begun = Instant::now();
        for process in self.processes.running.values_mut() {
            while begun.elapsed() < TIDYING_MAX && matches!(process.child.0.try_wait(), Ok(None)) {
                std::thread::sleep(TIDYING_MAX / 200);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::dev::tied_child::TiedChild;
    use serde_json::json;

    #[test]
    fn a_cluster_without_one_of_its_parts_is_not_complete() {
        let complete = json!({
            "pid": 7, "standbys": [8], "server": "running", "readers": "1..2",
            "replicas": [{ "state": "serving" }, { "state": "starting" }],
        });
        assert!(is_complete(&complete, &[8, 7]));
        assert!(!is_complete(&complete, &[7]) && !is_complete(&json!("an error"), &[7, 8]));
        let lagging = json!([{ "state": "lagging" }]);
        for (key, value) in
            [("standbys", json!([9])), ("server", json!("failed")), ("readers", json!("2")), ("replicas", lagging)]
        {
            let mut status = complete.clone();
            status[key] = value;
            assert!(!is_complete(&status, &[7, 8]), "{status}");
        }
    }

    #[test]
    fn a_process_and_a_mount_that_are_left_are_found() {
        let child = TiedChild(std::process::Command::new("sleep").arg("60").spawn().unwrap());
        let pid = child.0.id() as i32;
        let is_found = || children_of(std::process::id().into()).iter().any(|(found, _)| *found == pid);
        assert!(is_found());
        drop(child);
        assert!(!is_found());
        let table = b"52 32 0:44 / /tmp/quorate-0-a/files-12 rw - fuse quorate-a rw\n";
        assert_eq!(mounts_of(table, &[3, 12]), ["/tmp/quorate-0-a/files-12"]);
        assert!(mounts_of(table, &[1, 2]).is_empty());
    }
}
