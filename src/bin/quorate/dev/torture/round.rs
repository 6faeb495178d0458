//! One round of the torture test: a new volume, its processes and clients, and the episodes of a plan.

use super::chart::TimeLine;
use super::clients::{ClientThreads, Switchboard};
use super::cluster::TortureCluster;
use super::directories::TestDirectories;
use super::family::{FORKS, TortureFamily};
use super::faults::OngoingFault;
use super::headway::Headway;
use super::mount_client::{MOUNT_POINT, MountThread};
use super::operations::PastMark;
use super::plan::{BackupPlace, Episode, InjectedFault, Jolt, RoundFeatures};
use super::processes::{Downtime, Duty, NodeLaunch, Processes};
use super::{Breach, Halt, node};
use crate::cli_error::{CliError, at_path};
use crate::context::Context;
use crate::dev::random::Xorshift;
use crate::dev::tied_child::TiedChild;
use quorate::Store;
use quorate::backup::Bucket;
use rustix::process::Signal;
use serde_json::Value;
use std::ffi::OsString;
use std::fs::File;
use std::io::Write;
use std::path::PathBuf;
use std::process::Command;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The time in which anything must succeed once no fault lasts. A command that reports its progress must advance in it.
pub const RECOVERY_MAX: Duration = Duration::from_secs(90);
/// The faults end when something has failed or waited for this long.
const FAULTS_MAX: Duration = Duration::from_secs(3);
const TICK: Duration = Duration::from_millis(5);

/// The result of something that may fail under a fault. The inner error tells why it has.
pub type TortureAttempt<T> = Result<Result<T, String>, Halt>;

/// A command that has ended.
pub struct CommandOutput {
    /// None if it was killed.
    pub status: Option<i32>,
    /// The lines of JSON on standard output.
    pub lines: Vec<Value>,
    pub stderr: String,
}

impl CommandOutput {
    pub fn has_warned(&self) -> bool {
        self.stderr.contains("{\"warning\":")
    }

    pub fn succeeded(self) -> Result<CommandOutput, String> {
        // Snapshots and forks keep a reseal from finishing, for example. The ledger checks the part that was done.
        let is_partial = self.status == Some(crate::cli_error::PARTLY_DONE.into());
        if self.status == Some(0) || is_partial { Ok(self) } else { Err(self.stderr.trim().into()) }
    }
}

pub struct TortureRound<'t> {
    pub random: Xorshift,
    pub directories: &'t TestDirectories,
    /// The site of the volume that is written.
    pub site: usize,
    pub processes: Processes,
    pub family: TortureFamily,
    pub board: Arc<Switchboard>,
    pub time_line: &'t mut TimeLine,
    pub ongoing: Vec<OngoingFault>,
    /// It strikes the next command of the operation.
    pub jolt: Option<Jolt>,
    /// The keys that the volume has now.
    pub keys: Vec<PathBuf>,
    /// The first state since the last rewind or promotion.
    pub mark: Option<PastMark>,
    /// The lowest id of a call since then.
    pub first_id: u64,
    /// A disk was harmed since the copies were last compared.
    pub needs_verify: bool,
    pub needs_scrub: bool,
    log: File,
}

impl<'t> TortureRound<'t> {
    /// Makes the volume.
    pub fn new(
        ctx: &Context,
        seed: u64,
        features: RoundFeatures,
        directories: &'t TestDirectories,
        board: &Arc<Switchboard>,
        time_line: &'t mut TimeLine,
    ) -> Result<TortureRound<'t>, Halt> {
        let mut random = Xorshift::new(!seed);
        let launch = NodeLaunch {
            features,
            volumes: [directories.volume(0), directories.volume(1)],
            url: Bucket::directory(directories.bucket()).map_err(CliError::new)?.name().into(),
            keys: Vec::new(),
            clock_shift: 0,
            io_threads: random.index(4) == 0,
            may_hang: false,
            logs: directories.file(""),
            cluster: features.cluster.map(|engine| TortureCluster::new(engine, directories)).transpose()?,
        };
        let mut options = ctx.options.clone().allow_volatile(ctx.allow_volatile || features.small_disks);
        let (page_size, small_blocks) = [(4096, false), (16384, false), (8192, true), (4096, true)][random.index(4)];
        options = options.page_size(page_size).small_blocks(small_blocks).pg_size(64 << 20);
        if features.window {
            options = options.window(Duration::from_secs(7 * 86400), 10 << 30);
        }
        let mut round = TortureRound {
            random,
            directories,
            site: 0,
            log: launch.log("round")?,
            processes: Processes::new(launch, board.clone()),
            board: board.clone(),
            time_line,
            family: TortureFamily::default(),
            ongoing: Vec::new(),
            jolt: None,
            keys: Vec::new(),
            mark: None,
            first_id: 0,
            needs_verify: false,
            needs_scrub: false,
        };
        if features.encrypted {
            round.keys = vec![round.new_key()?];
        }
        let options = options.pack(features.packed).cold(features.cold);
        let store = Store::create(directories.volume(0).0, &options.keys(crate::commands::keys::named(&round.keys)?));
        let store = store.map_err(CliError::from)?;
        node::create_lists(&store)?;
        store.close().map_err(CliError::from)?;
        Ok(round)
    }

    /// Plays episodes while `goes_on` allows it, and then checks all that the round has left.
    pub fn play(
        mut self,
        episodes: &[Episode],
        goes_on: impl FnMut(&Episode) -> Result<bool, CliError>,
    ) -> Result<(), Halt> {
        self.processes.launch.may_hang = episodes.iter().any(|one| one.faults.contains(&InjectedFault::DiskHangs));
        if let Some(cluster) = self.cluster() {
            let play = || {
                self.start_cluster(&cluster)?;
                self.play_episodes(episodes, goes_on)?;
                self.end_cluster_clients(&cluster)?;
                self.finish()?;
                self.check_leftovers()
            };
            return play().inspect_err(|_| self.abandon_cluster(&cluster));
        }
        let clients = ClientThreads::start(&self.board, self.random.next(), self.features().sql);
        let clients = clients.map_err(|e| CliError::new(format!("cannot start a thread: {e}")))?;
        let at = self.directories.file(MOUNT_POINT);
        let mount = self.features().mount.then(|| MountThread::start(&self.board, at.clone(), self.random.next()));
        let mount = mount.transpose().map_err(at_path(&at))?;
        self.play_episodes(episodes, goes_on)?;
        drop((clients, mount));
        self.finish()
    }

    fn play_episodes(
        &mut self,
        episodes: &[Episode],
        mut goes_on: impl FnMut(&Episode) -> Result<bool, CliError>,
    ) -> Result<(), Halt> {
        self.settle()?;
        self.make_family()?;
        for episode in episodes {
            if !goes_on(episode)? {
                break;
            }
            self.tell(format_args!("episode: {}", episode.describe()))?;
            self.work(100..500)?;
            // Little log gets old enough by itself in a round.
            if self.features().cold != quorate::Cold::Off {
                self.change_cold(self.features().cold)?;
            }
            for (n, fault) in episode.faults.iter().enumerate() {
                self.begin_fault(*fault)?;
                if n == 0 {
                    self.expect_alarm(*fault)?;
                }
                self.work(0..1200)?;
            }
            if let Some(operation) = episode.operation {
                self.jolt = episode.jolt;
                self.do_operation(operation)?;
                self.jolt = None;
            }
            self.settle()?;
            // A promotion may have lost forks that were not shipped yet.
            self.make_family()?;
            self.audit_family()?;
            self.family.bring_up();
        }
        if self.features().shipping != BackupPlace::Off {
            self.restore()?;
        }
        self.close_family()?;
        self.audit().map(drop)
    }

    /// Asks each process to end, and checks what is on the disks then.
    fn finish(&mut self) -> Result<(), Halt> {
        for duty in self.processes.duties.clone() {
            self.processes.hold(duty, Downtime::Operation);
            match self.processes.line(duty) {
                Some(line) => line.close(),
                None => self.processes.signal(duty, Signal::TERM)?,
            }
            self.wait_for_end(duty)?;
        }
        self.insist(&["repair".into(), self.volume()])?;
        self.verify("after `repair` has succeeded")?;
        if self.features().shipping != BackupPlace::Off {
            self.insist(&["backup".into(), "verify".into(), self.url()])?;
        }
        for duty in
            self.processes.duties.iter().map(|duty| duty.name()).chain([super::read_lists::AUDITOR]).chain(FORKS)
        {
            let log = std::fs::read_to_string(self.directories.file(&format!("{duty}.log"))).unwrap_or_default();
            if log.contains("panicked at") {
                return Err(Breach::Heals.of(format!("a thread of {duty} has panicked")));
            }
        }
        Ok(())
    }

    pub fn wait_for_end(&mut self, duty: Duty) -> Result<(), Halt> {
        let has_ended = |round: &mut Self| round.processes.running.get(&duty).map_or(Ok(()), |_| Err("it runs".into()));
        self.persist(&format!("the end of {}", duty.name()), |round| Ok(has_ended(round)))
    }

    pub fn features(&self) -> RoundFeatures {
        self.processes.launch.features
    }

    pub fn volume(&self) -> OsString {
        self.processes.launch.volumes[0].to_argument()
    }

    pub fn standby(&self) -> OsString {
        self.processes.launch.volumes[1].to_argument()
    }

    pub fn url(&self) -> OsString {
        self.processes.launch.url.clone().into()
    }

    pub fn now(&self) -> Duration {
        self.board.ledger.lock().now()
    }

    /// Writes a line into the round's log.
    pub fn tell(&mut self, text: impl std::fmt::Display) -> Result<(), CliError> {
        let now = self.now().as_secs_f64();
        writeln!(self.log, "{now:9.3} {text}").map_err(at_path(&self.directories.file("round.log")))
    }

    /// Lets time pass, and looks after the processes meanwhile.
    pub fn pass(&mut self, time: Duration) -> Result<(), Halt> {
        let begun = Instant::now();
        while begun.elapsed() < time {
            self.processes.tend()?;
            self.write_to_fork()?;
            std::thread::sleep(TICK);
        }
        self.check_refusals()?;
        let damage = self.board.ledger.lock().damage.take();
        damage.map_or(Ok(()), |what| Err(Breach::Keeps.of(format!("a node encountered damaged data: {what}"))))
    }

    /// Lets the clients work for a random number of milliseconds.
    pub fn work(&mut self, milliseconds: std::ops::Range<usize>) -> Result<(), Halt> {
        let time = milliseconds.start + self.random.index(milliseconds.len());
        self.pass(Duration::from_millis(time as u64))
    }

    /// Repeats something until it succeeds. The faults end if it does not succeed soon.
    pub fn persist<T>(
        &mut self,
        what: &str,
        mut attempt: impl FnMut(&mut Self) -> TortureAttempt<T>,
    ) -> Result<T, Halt> {
        let begun = Instant::now();
        loop {
            let why = match attempt(self)? {
                Ok(result) => return Ok(result),
                Err(why) => why,
            };
            if begun.elapsed() > FAULTS_MAX + RECOVERY_MAX {
                return Err(Breach::Heals.of(format!("{what} keeps failing although no fault is active: {why}")));
            } else if begun.elapsed() > FAULTS_MAX {
                self.end_faults()?;
            }
            self.pass((begun.elapsed() / 4).clamp(TICK, Duration::from_secs(2)))?;
        }
    }

    /// Repeats a command until it succeeds.
    pub fn insist(&mut self, arguments: &[OsString]) -> Result<CommandOutput, Halt> {
        let what = format!("`quorate {}`", arguments[0].display());
        self.persist(&what, |round| Ok(round.command(arguments)?.succeeded()))
    }

    /// Runs a command once, with the volume's keys. A pending jolt strikes it.
    pub fn command(&mut self, arguments: &[OsString]) -> Result<CommandOutput, Halt> {
        let jolt = self.jolt.take();
        self.run(self.processes.launch.command(), arguments, jolt)
    }

    /// Runs a command that needs no key, and that is no part of an operation.
    pub fn ask(&mut self, arguments: &[OsString]) -> Result<CommandOutput, Halt> {
        self.run(self.processes.launch.without_keys(), arguments, None)
    }

    fn run(&mut self, mut command: Command, arguments: &[OsString], jolt: Option<Jolt>) -> Result<CommandOutput, Halt> {
        let [stdout, stderr] = ["stdout", "stderr"].map(|name| self.directories.file(name));
        command.arg("--json").args(arguments);
        command.stdout(File::create(&stdout).map_err(at_path(&stdout))?);
        command.stderr(File::create(&stderr).map_err(at_path(&stderr))?);
        let text = arguments.join(" ".as_ref()).display().to_string();
        let mut child = TiedChild(command.spawn().map_err(|e| CliError::new(format!("cannot start a command: {e}")))?);
        if let Some(jolt) = jolt {
            // A planned step of a cluster begins with a rehearsal, and the kill should also meet the step itself.
            let has_rehearsal = self.cluster().is_some() && (arguments[0] == "cluster" || arguments[0] == "backtrack");
            let millis = match arguments.get(1).and_then(|word| word.to_str()).filter(|_| has_rehearsal) {
                Some("upgrade") => 20_000,
                None | Some("status") => 150,
                Some(_) => 3000,
            };
            self.work(0..millis)?;
            match jolt {
                Jolt::Command => child.0.kill().map_err(CliError::new)?,
                Jolt::Writer => {
                    self.processes.kill(self.processes.writer());
                    self.family.kill_writer();
                }
            }
        }
        let begun = Instant::now();
        let mut deadline = begun + FAULTS_MAX + RECOVERY_MAX;
        let mut headway = Headway::default();
        let mut seen = 0;
        let status = loop {
            if let Some(status) = child.0.try_wait().map_err(CliError::new)? {
                break status.code();
            }
            let len = stdout.metadata().map_err(at_path(&stdout))?.len();
            if std::mem::replace(&mut seen, len) != len {
                let printed = std::fs::read(&stdout).map_err(at_path(&stdout))?;
                if headway.has_advanced(&String::from_utf8_lossy(&printed)) {
                    deadline = deadline.max(Instant::now() + RECOVERY_MAX);
                }
            }
            if Instant::now() > deadline {
                return Err(Breach::Heals.of(format!("`quorate {text}` hangs")));
            } else if begun.elapsed() > FAULTS_MAX && arguments[0] != "info" {
                self.end_faults()?;
            }
            self.pass(TICK)?;
        };
        let printed = std::fs::read_to_string(&stdout).map_err(at_path(&stdout))?;
        let stderr = std::fs::read_to_string(&stderr).map_err(at_path(&stderr))?;
        let last = printed.lines().last().unwrap_or_default();
        self.tell(format_args!("quorate {text}: {status:?} {last:.1000} {}", stderr.trim()))?;
        if stderr.contains("panicked at") || status.is_none() && jolt != Some(Jolt::Command) {
            return Err(Breach::Heals.of(format!("`quorate {text}` has crashed: {stderr}")));
        }
        let lines = printed.lines().filter_map(|line| serde_json::from_str(line).ok()).collect();
        Ok(CommandOutput { status, lines, stderr })
    }

    /// Draws a key. All processes that start from now on have it.
    pub fn new_key(&mut self) -> Result<PathBuf, CliError> {
        let file = self.directories.file(&format!("{}.key", self.processes.launch.keys.len()));
        std::fs::write(&file, self.random.bytes(32)).map_err(at_path(&file))?;
        self.processes.launch.keys.push(file.clone());
        Ok(file)
    }

    /// Kills the processes that write or ship the volume, and keeps them down.
    pub fn take_down_writers(&mut self) {
        self.family.take_down();
        let is_meant = |duty: &Duty| duty.may_write() || matches!(duty, Duty::Backup | Duty::SqlWriter(_));
        let mut duties: Vec<Duty> = self.processes.duties.iter().copied().filter(is_meant).collect();
        // The writer goes last, or an heir would take over.
        duties.sort_by_key(|duty| *duty == self.processes.writer());
        duties.into_iter().for_each(|duty| self.processes.take_down(duty, Downtime::Operation));
    }

    /// Lets all processes start again that an operation has kept down. The standby waits for the backup.
    pub fn bring_up(&mut self) {
        self.family.bring_up();
        for duty in self.processes.duties.clone().into_iter().filter(|duty| *duty != Duty::Standby) {
            self.processes.release(duty, Downtime::Operation);
        }
    }
}
