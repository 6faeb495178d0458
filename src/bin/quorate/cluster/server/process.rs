//! Starts a server, tells when it is ready, and ends it.

use super::account::Account;
use super::child::output;
use super::launch::Launch;
use super::leftovers::{self, end_servers};
use super::server_log::PING_USER;
use super::server_mount::{self, ServerMount};
use super::settings::DefaultsFile;
use super::{copy_identity, marker_files, options};
use crate::cluster::error::{ClusterError, at_path};
use crate::cluster::isolation::confinement::{Confinement, VisibleFiles};
use crate::context::warn;
use crate::server_files::is_shut_down;
use quorate::Store;
use rustix::process::{Pid, Signal, kill_process};
use std::ffi::OsString;
use std::path::PathBuf;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// A server that can be started, again and again. Drop it and its processes before their mount.
#[derive(Clone)]
pub struct Prepared(Arc<ServerStart>);

struct ServerStart {
    launch: Launch,
    store: Store,
    data: PathBuf,
    visible: VisibleFiles,
    arguments: Vec<OsString>,
    /// The program that succeeds once the server answers.
    ping: Option<PathBuf>,
    /// The options for the cluster's record, once the server has become ready with them.
    to_remember: Vec<OsString>,
    defaults: Option<DefaultsFile>,
}

impl Prepared {
    pub(super) fn new(
        launch: Launch,
        store: &Store,
        mount: &ServerMount,
        arguments: Vec<OsString>,
        to_remember: Vec<OsString>,
        defaults: Option<DefaultsFile>,
    ) -> Result<Prepared, ClusterError> {
        let ping = launch.kind.ping.map(|program| launch.programs.path(program)).transpose()?;
        let data = mount.data(launch.kind);
        let earlier_homes =
            copy_identity::volumes(store, launch.kind)?.iter().map(|volume| server_mount::home_of(volume)).collect();
        let visible = VisibleFiles { arguments: arguments.clone(), home: mount.home().into(), earlier_homes };
        let store = store.clone();
        Ok(Prepared(Arc::new(ServerStart { launch, store, data, visible, arguments, ping, to_remember, defaults })))
    }

    /// The server's program with `first`, and then all of its options. It is ended when the thread that starts it ends.
    pub fn command(&self, first: &[&str]) -> Command {
        let Launch { kind, programs, .. } = &self.0.launch;
        let mut command = self.account().command_ended_by(programs.server(), kind.abort);
        command.args(first).args(&self.0.arguments);
        command
    }

    /// The account for programs that run the server. On a copy it isolates them.
    pub fn account(&self) -> Account {
        let Launch { account, isolation, .. } = &self.0.launch;
        isolation.network().map_or_else(
            || account.clone(),
            |network| account.confined(Confinement::new(network.clone(), &self.0.visible)),
        )
    }

    pub fn arguments(&self) -> &[OsString] {
        &self.0.arguments
    }

    pub fn to_remember(&self) -> &[OsString] {
        &self.0.to_remember
    }

    /// Ends the sessions that a dead server has left on these files, and removes its lock files. In a copy they name the
    /// origin's server. It fails if the next writer has ended this mount: the server's path then leads to that writer's files.
    pub fn clear(&self) -> Result<(), ClusterError> {
        end_servers(&self.0.data)?;
        output(
            Command::new("sh")
                .args(["-c", r#"cd "$0" && rm -f "$@""#])
                .arg(&self.0.data)
                .args(self.0.launch.kind.locks),
        )
        .map(drop)
    }

    /// Starts the server. It is ended when this thread ends.
    pub fn start(&self) -> Result<ServerProcess, ClusterError> {
        self.start_with(Stdio::inherit())
    }

    /// The same with another place for its log.
    pub fn start_with(&self, stderr: Stdio) -> Result<ServerProcess, ClusterError> {
        self.spawn(stderr, &[])
    }

    /// Starts it without a port and without jobs, so that only this process uses its tables.
    pub fn start_closed(&self, stderr: Stdio) -> Result<ServerProcess, ClusterError> {
        let mut closed = Vec::from_iter(self.0.launch.kind.closed.split(' ').map(String::from));
        // The first directory is the private one.
        let sockets = options::value_of(&self.0.launch.required, "unix-socket-directories");
        let private = sockets.as_deref().and_then(|list| list.split(',').next());
        closed.extend(private.map(|private| format!("--unix_socket_directories={private}")));
        self.spawn(stderr, &closed)
    }

    fn spawn(&self, stderr: Stdio, last: &[String]) -> Result<ServerProcess, ClusterError> {
        let old_lock = self.lock_file()?;
        self.clear()?;
        let child =
            self.command(&[]).args(last).stderr(stderr).spawn().map_err(at_path(self.0.launch.programs.server()))?;
        Ok(ServerProcess { prepared: self.clone(), child, old_lock, was_ready: false })
    }

    fn lock_file(&self) -> Result<Option<Vec<u8>>, ClusterError> {
        marker_files::stored(&self.0.store, self.0.launch.kind, "postmaster.pid")
    }
}

/// A running server. Dropping it kills it.
pub struct ServerProcess {
    prepared: Prepared,
    child: Child,
    /// The lock file of the PostgreSQL before it, which the store may show for a moment more.
    old_lock: Option<Vec<u8>>,
    was_ready: bool,
}

impl ServerProcess {
    pub fn pid(&self) -> u32 {
        self.child.id()
    }

    /// How the server has ended, if it has. It does not wait.
    pub fn ended(&mut self) -> Result<Option<ExitStatus>, ClusterError> {
        self.child.try_wait().map_err(at_path(self.prepared.0.launch.programs.server()))
    }

    /// Whether the server has begun to take connections. It waits for 3 s at most.
    pub fn is_ready(&mut self) -> bool {
        self.was_ready = self.was_ready || self.answers();
        self.was_ready
    }

    fn answers(&self) -> bool {
        let ServerStart { launch, arguments, ping, data, .. } = &*self.prepared.0;
        let Some(ping) = ping else {
            return matches!(self.postgres_status().as_deref(), Some("ready" | "standby"));
        };
        // It also succeeds if the login is refused. The copy of the server's log leaves that refusal out.
        let mut ping = launch.account.command(ping);
        let socket = data.join(options::value_of(arguments, "socket").unwrap_or_default());
        ping.args(["--no-defaults", "--protocol=socket", "--connect-timeout=3", "--user", PING_USER, "--socket"]);
        output(ping.arg(socket).arg("ping")).is_ok()
    }

    /// The status that PostgreSQL reports in its lock file.
    fn postgres_status(&self) -> Option<String> {
        // If the store cannot be read, the server ends.
        let lock = self.prepared.lock_file().ok().filter(|lock| *lock != self.old_lock).flatten()?;
        String::from_utf8_lossy(&lock).lines().nth(7).map(|status| status.trim().into())
    }

    /// Whether PostgreSQL recovers by itself from the crash of a session. It then refuses clients, although its lock file
    /// says that it is ready. False if `pg_isready` cannot tell. It waits for 3 s at most.
    pub fn is_recovering(&self) -> bool {
        const REFUSES_CLIENTS: i32 = 1;
        let Launch { account, programs, port, .. } = &self.prepared.0.launch;
        let refuses = |program: PathBuf| {
            let mut ask = account.command(&program);
            ask.args(["--host=127.0.0.1", "--username=postgres", "--dbname=postgres", "--timeout=3"]);
            ask.arg(format!("--port={port}")).output().is_ok_and(|ran| ran.status.code() == Some(REFUSES_CLIENTS))
        };
        self.postgres_status().as_deref() == Some("ready") && programs.path("pg_isready").is_ok_and(refuses)
    }

    /// Asks for a clean shutdown, and does not wait. A server that is not ready yet is aborted: it has nothing to save, and
    /// MariaDB can hang if it is asked too early.
    pub fn stop(&mut self) -> Result<(), ClusterError> {
        let kind = self.prepared.0.launch.kind;
        self.signal(if self.was_ready { kind.stop } else { kind.abort })
    }

    /// Stops the server cleanly, and waits for that. Fails if `is_stopped` holds, but first gives it a few seconds.
    pub fn shut_down(mut self, is_stopped: &dyn Fn() -> bool) -> Result<Prepared, ClusterError> {
        const PATIENCE: Duration = Duration::from_secs(5);
        let begun = Instant::now();
        self.stop()?;
        while self.ended()?.is_none() && !(begun.elapsed() > PATIENCE && (is_stopped() || self.hurry()?)) {
            std::thread::sleep(Duration::from_millis(10));
        }
        if is_stopped() { Err(ClusterError::new("the command was stopped")) } else { Ok(self.prepared.clone()) }
    }

    /// Lets a PostgreSQL that is stopping wait no longer for others. It would until each consumer and its archive have all of its
    /// log. They get the rest after the next start. Returns whether it has ended the server, whose files are clean then.
    pub fn hurry(&mut self) -> Result<bool, ClusterError> {
        let ServerStart { store, launch, data, .. } = &*self.prepared.0;
        let Some(control) = marker_files::stored(store, launch.kind, "global/pg_control")? else { return Ok(false) };
        leftovers::end_wal_senders(data);
        let is_clean = is_shut_down(&control);
        if is_clean {
            self.abort()?;
        }
        Ok(is_clean)
    }

    /// Makes the server read its settings again. One that is not ready yet could die of the signal, and gets none.
    pub fn reload(&mut self) -> Result<(), ClusterError> {
        self.prepared.0.defaults.iter().for_each(DefaultsFile::warn_if_changed);
        // It may have been suspended until its rules were translated.
        if self.was_ready { self.signal(Signal::HUP).and_then(|()| self.signal(Signal::CONT)) } else { Ok(()) }
    }

    /// Ends the server at once, but lets it tell its clients, and remove its sockets and shared memory.
    pub fn abort(&mut self) -> Result<(), ClusterError> {
        /// After this time it is killed.
        const ABORT_MAX: Duration = Duration::from_secs(1);
        let begun = Instant::now();
        self.signal(self.prepared.0.launch.kind.abort)?;
        while self.ended()?.is_none() && begun.elapsed() < ABORT_MAX {
            std::thread::sleep(Duration::from_millis(2));
        }
        self.kill()
    }

    /// Kills the server and its sessions, and waits for their end.
    pub fn kill(&mut self) -> Result<(), ClusterError> {
        self.signal(Signal::KILL)?;
        end_servers(&self.prepared.0.data)?;
        self.child.wait().map_err(at_path(self.prepared.0.launch.programs.server()))?;
        // It may have started one more session meanwhile.
        end_servers(&self.prepared.0.data)
    }

    fn signal(&mut self, signal: Signal) -> Result<(), ClusterError> {
        if self.ended()?.is_some() {
            return Ok(());
        }
        let name = self.prepared.0.launch.kind.name;
        let sent = kill_process(Pid::from_child(&self.child), signal);
        sent.map_err(|e| ClusterError::new(format!("cannot send a signal to {name}: {e}")))
    }
}

impl Drop for ServerProcess {
    fn drop(&mut self) {
        self.kill().unwrap_or_else(warn);
    }
}

impl Drop for ServerStart {
    fn drop(&mut self) {
        self.defaults.iter().for_each(DefaultsFile::warn_if_changed);
    }
}
