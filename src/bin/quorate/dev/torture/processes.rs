//! The processes of a round. They are started again when they end, as a service manager would do it.

use super::clients::{NodeLine, Switchboard};
use super::cluster::TortureCluster;
use super::plan::{BackupPlace, RoundFeatures};
use super::{Breach, Halt};
use crate::cli_error::{CliError, at_path};
use crate::commands::keys;
use crate::dev::tied_child::TiedChild;
use crate::input::volume_path::VolumePath;
use crate::output::render;
use crate::signals;
use rustix::process::{Pid, Signal};
use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::fs::File;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The least time between two starts of one process.
const RESTART_PAUSE: Duration = Duration::from_millis(300);

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Duty {
    /// Opens the store, in a round without heirs.
    Owner,
    Heir(u8),
    Serve(u8),
    Reader,
    SqlWriter(usize),
    Backup,
    Standby,
    StandbyReader,
}

impl Duty {
    pub fn name(self) -> &'static str {
        match self {
            Duty::Owner => "owner",
            Duty::Heir(0) => "heir-0",
            Duty::Heir(_) => "heir-1",
            Duty::Serve(0) => "serve-0",
            Duty::Serve(_) => "serve-1",
            Duty::Reader => "reader",
            Duty::SqlWriter(number) => super::sql_writers::NAMES[number],
            Duty::Backup => "backup",
            Duty::Standby => "standby",
            Duty::StandbyReader => "standby-reader",
        }
    }

    pub fn may_write(self) -> bool {
        matches!(self, Duty::Owner | Duty::Heir(_) | Duty::Serve(_))
    }

    /// Whether the process takes calls on its standard input.
    fn is_node(self) -> bool {
        !matches!(self, Duty::Backup | Duty::Standby | Duty::Serve(_))
    }

    fn all_of(features: &RoundFeatures) -> Vec<Duty> {
        if features.cluster.is_some() {
            return vec![Duty::Serve(0), Duty::Serve(1)];
        }
        let all = [
            (!features.heirs, Duty::Owner),
            (features.heirs, Duty::Heir(0)),
            (features.heirs, Duty::Heir(1)),
            (features.reader, Duty::Reader),
            (features.sql, Duty::SqlWriter(0)),
            (features.sql, Duty::SqlWriter(1)),
            (features.shipping == BackupPlace::Beside, Duty::Backup),
            (features.standby, Duty::Standby),
            (features.standby, Duty::StandbyReader),
        ];
        all.into_iter().filter_map(|(is_there, duty)| is_there.then_some(duty)).collect()
    }
}

/// The reason why a process is not started.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Downtime {
    InjectedFault,
    /// A backup or a standby has given up. It is started again only when a condition asks for that.
    GaveUp,
    Operation,
}

pub struct RunningProcess {
    pub child: TiedChild,
    pub line: Option<Arc<NodeLine>>,
    /// It has lost its key since it began, so its reads may fail until it is started again.
    pub may_be_stuck: bool,
    /// It is a `serve` that was seen in its cluster, and has not been asked to end.
    pub has_endpoints: bool,
}

/// The settings with which each process starts.
pub struct NodeLaunch {
    pub features: RoundFeatures,
    /// The volume that is written, and its standby.
    pub volumes: [VolumePath; 2],
    pub url: String,
    /// All keys that the volume has had.
    pub keys: Vec<PathBuf>,
    pub clock_shift: i64,
    pub io_threads: bool,
    /// A disk will hang in this round.
    pub may_hang: bool,
    pub logs: PathBuf,
    pub cluster: Option<Arc<TortureCluster>>,
}

impl NodeLaunch {
    /// This program with the round's global options, but for the keys.
    pub fn without_keys(&self) -> Command {
        // That name stays valid when the program's file is replaced.
        let mut command = Command::new("/proc/self/exe");
        signals::tie(&mut command).env_remove(keys::VARIABLE).env_remove(crate::AUDIT).stdin(Stdio::null());
        if self.may_hang {
            command.arg("--hung-disk").arg(self.logs.join(super::hung_disk::LINK));
        }
        let flags = [
            (self.features.packed, "--pack"),
            (self.features.staggered, "--stagger"),
            (self.features.small_disks, "--allow-volatile"),
            (self.io_threads || self.may_hang, "--threads"),
        ];
        command.args(flags.into_iter().filter_map(|(is_on, flag)| is_on.then_some(flag)));
        command.args((self.clock_shift != 0).then(|| format!("--clock-shift={}", self.clock_shift)));
        command
    }

    pub fn command(&self) -> Command {
        let mut command = self.without_keys();
        command.args(self.keys.iter().rev().take(8).flat_map(|key| [OsStr::new("--key"), key.as_os_str()]));
        command
    }

    fn of_duty(&self, duty: Duty) -> Command {
        let [main, standby] = self.volumes.each_ref().map(VolumePath::to_argument);
        let mut command = if duty == Duty::Standby { self.without_keys() } else { self.command() };
        match duty {
            Duty::Serve(_) => {
                self.cluster.iter().for_each(|cluster| cluster.serve(&mut command, &main, None));
                return command;
            }
            Duty::Owner => command.args(["torture-node", "--open"]).arg(main),
            Duty::Heir(tier) => command.args(["torture-node", "--tier", &tier.to_string()]).arg(main),
            Duty::Reader => command.arg("torture-node").arg(main),
            Duty::SqlWriter(_) => command.args(["torture-node", "--sql-writer"]).arg(main),
            Duty::StandbyReader => command.arg("torture-node").arg(standby),
            Duty::Backup => {
                command.args(["backup", "run", "--rpo", &render::duration(super::RPO)]).arg(main).arg(&self.url)
            }
            Duty::Standby => command.args(["follow", "--poll", "200ms", "--from", &self.url]).arg(standby),
        };
        if !matches!(duty, Duty::Backup | Duty::Standby | Duty::SqlWriter(_)) {
            command.arg("--copy").arg(self.logs.join(format!("{}.copy", duty.name())));
        }
        if duty.may_write() && self.features.mount {
            command.arg("--mount").arg(self.logs.join(super::mount_client::MOUNT_POINT));
        }
        if duty.may_write() && self.features.shipping == BackupPlace::InWriter {
            command.args(["--backup", &self.url]);
        }
        command
    }

    /// The file that takes the messages of a process.
    pub fn log(&self, name: &str) -> Result<File, CliError> {
        let path = self.logs.join(format!("{name}.log"));
        File::options().append(true).create(true).open(&path).map_err(at_path(&path))
    }

    /// Starts a process. A node gets its pipes to `board`.
    pub fn start(
        &self,
        name: &'static str,
        mut command: Command,
        board: Option<&Arc<Switchboard>>,
    ) -> Result<RunningProcess, CliError> {
        match board {
            Some(_) => command.stdin(Stdio::piped()).stdout(Stdio::piped()),
            None => command.stdout(self.log(name)?),
        };
        let no_start = |e| CliError::new(format!("cannot start the process {name}: {e}"));
        let mut child = TiedChild(command.stderr(self.log(name)?).spawn().map_err(no_start)?);
        let line = board.map(|board| NodeLine::new(name, board, child.0.stdin.take(), child.0.stdout.take()));
        Ok(RunningProcess {
            child,
            line: line.transpose().map_err(no_start)?,
            may_be_stuck: false,
            has_endpoints: false,
        })
    }
}

pub struct Processes {
    pub launch: NodeLaunch,
    pub duties: Vec<Duty>,
    pub running: BTreeMap<Duty, RunningProcess>,
    /// The ids of all processes that it has started.
    pub pids: Vec<u32>,
    /// The next start of the standby discards the commits that its bucket lacks.
    pub standby_discards: bool,
    board: Arc<Switchboard>,
    down: BTreeMap<Duty, Downtime>,
    started: BTreeMap<Duty, Instant>,
    /// The lines of processes that have ended, until the ledger has their last answers.
    ended: Vec<Arc<NodeLine>>,
}

impl Processes {
    pub fn new(launch: NodeLaunch, board: Arc<Switchboard>) -> Processes {
        let duties = Duty::all_of(&launch.features);
        // A standby waits for the backup, and a `serve` for its settings.
        let down = [Duty::Standby, Duty::Serve(0), Duty::Serve(1)].map(|duty| (duty, Downtime::Operation)).into();
        Processes {
            launch,
            duties,
            running: BTreeMap::new(),
            pids: Vec::new(),
            standby_discards: false,
            board,
            down,
            started: BTreeMap::new(),
            ended: Vec::new(),
        }
    }

    /// Looks for processes that have ended, and starts those that are missing.
    pub fn tend(&mut self) -> Result<(), Halt> {
        for duty in self.duties.clone() {
            let process = self.running.get_mut(&duty);
            if let Some(status) = process.map(|p| p.child.0.try_wait()).transpose().map_err(CliError::new)?.flatten() {
                let may_fail = !self.running[&duty].has_endpoints;
                self.kill(duty);
                if !(status.code() == Some(1) && may_fail || status.success() && self.down.contains_key(&duty)) {
                    return Err(Breach::Heals.of(format!("{} exited unexpectedly ({status})", duty.name())));
                } else if matches!(duty, Duty::Backup | Duty::Standby) {
                    self.hold(duty, Downtime::GaveUp);
                }
            }
            let is_due = self.started.get(&duty).is_none_or(|last| last.elapsed() > RESTART_PAUSE);
            if is_due && !self.running.contains_key(&duty) && !self.down.contains_key(&duty) {
                let board = duty.is_node().then_some(&self.board);
                let mut command = self.launch.of_duty(duty);
                if duty == Duty::Standby && std::mem::take(&mut self.standby_discards) {
                    command.arg("--destroy");
                }
                self.running.insert(duty, self.launch.start(duty.name(), command, board)?);
                self.pids.push(self.running[&duty].child.0.id());
                self.started.insert(duty, Instant::now());
                self.tell_clients();
            }
        }
        self.ended.retain(|line| line.is_busy());
        Ok(())
    }

    fn tell_clients(&self) {
        let called = self.running.iter().filter(|(duty, _)| **duty != Duty::StandbyReader);
        *self.board.nodes.lock() = called.filter_map(|(_, process)| process.line.clone()).collect();
    }

    /// Whether a call that reads a list has no answer yet.
    pub fn is_busy(&self) -> bool {
        let mut lines = self.running.values().filter_map(|process| process.line.as_ref()).chain(&self.ended);
        lines.any(|line| line.is_busy())
            || self.launch.cluster.iter().any(|cluster| cluster.traffic.lock().open_calls > 0)
    }

    pub fn line(&self, duty: Duty) -> Option<Arc<NodeLine>> {
        self.running.get(&duty)?.line.clone()
    }

    /// The node that has acknowledged the last commit.
    pub fn writer(&self) -> Duty {
        let name = *self.board.writer.lock();
        self.duties.iter().copied().find(|duty| duty.name() == name).unwrap_or(self.duties[0])
    }

    /// Keeps a process from being started.
    pub fn hold(&mut self, duty: Duty, why: Downtime) {
        let reason = self.down.entry(duty).or_insert(why);
        *reason = why.max(*reason);
    }

    /// Lets a process start again, if it was held for this reason. Returns whether it was.
    pub fn release(&mut self, duty: Duty, why: Downtime) -> bool {
        self.down.get(&duty) == Some(&why) && self.down.remove(&duty).is_some()
    }

    pub fn kill(&mut self, duty: Duty) {
        self.ended.extend(self.running.remove(&duty).and_then(|process| process.line));
        self.tell_clients();
    }

    /// Kills a process, and keeps it from being started.
    pub fn take_down(&mut self, duty: Duty, why: Downtime) {
        self.hold(duty, why);
        self.kill(duty);
    }

    pub fn signal(&self, duty: Duty, signal: Signal) -> Result<(), CliError> {
        // A child that was not waited for keeps its id, so the signal cannot reach another process.
        let Some(process) = self.running.get(&duty) else { return Ok(()) };
        rustix::process::kill_process(Pid::from_child(&process.child.0), signal).map_err(CliError::new)
    }

    /// Lets the standby be the volume that is written, and the other way round. Their readers go on.
    pub fn swap_volumes(&mut self) {
        self.launch.volumes.swap(0, 1);
        if !self.duties.contains(&Duty::Reader) {
            self.duties.push(Duty::Reader);
        }
        let reader = self.running.remove(&Duty::Reader).map(|process| (Duty::StandbyReader, process));
        let of_standby = self.running.remove(&Duty::StandbyReader).map(|process| (Duty::Reader, process));
        self.running.extend(reader.into_iter().chain(of_standby));
        self.tell_clients();
    }
}
