//! Runs statements on a server that has no port, and so no other client.

use super::child::output_unless;
use super::launch::Launch;
use super::process::{Prepared, ServerProcess};
use super::server_log::ServerLog;
use super::server_mount::ServerMount;
use crate::cluster::error::ClusterError;
use crate::cluster::login::mysql::{SESSION, client};
use crate::cluster::login::secret_files::{private_directory, with_input};
use quorate::Store;
use std::path::Path;
use std::process::ExitStatus;
use std::time::Duration;

/// The first error ends the run, no user's function is found, and no log or statistic gets the text of a statement.
const SINGLE_USER: &str = "--exit_on_error=on --default_transaction_read_only=off --synchronous_commit=local \
    --password_encryption=scram-sha-256 --log_destination=stderr --log_statement=none --log_error_verbosity=terse \
    --log_min_error_statement=panic --log_min_duration_statement=-1 --log_min_duration_sample=-1 \
    --log_transaction_sample_rate=0 --log_checkpoints=off --pg_stat_statements.track=none --search_path=pg_catalog";
/// The pause between two questions whether the server has started or ended.
const PAUSE: Duration = Duration::from_millis(20);

/// Runs one line in PostgreSQL's single-user mode, with further options. Returns what the server prints.
pub fn single_user(
    prepared: &Prepared,
    options: &[String],
    line: &str,
    is_stopped: &dyn Fn() -> bool,
) -> Result<String, ClusterError> {
    prepared.clear()?;
    let mut single = prepared.command(&["--single"]);
    single.args(SINGLE_USER.split(' ')).args(options).args(["--", "template1"]);
    output_unless(with_input(&mut single, format!("{line}\n").as_bytes())?, is_stopped)
}

/// A MariaDB or MySQL that checks no login: root may have a password that is not known here.
pub struct OfflineMysql<'a> {
    launch: Launch,
    process: ServerProcess,
    log: ServerLog,
    /// The option by which a client reaches it.
    pub socket: String,
    is_stopped: &'a dyn Fn() -> bool,
}

impl<'a> OfflineMysql<'a> {
    pub fn start(
        launch: &Launch,
        store: &Store,
        mount: &ServerMount,
        is_stopped: &'a dyn Fn() -> bool,
    ) -> Result<OfflineMysql<'a>, ClusterError> {
        let socket = format!("--socket={}", private_directory(mount, &launch.account)?.join("setup.sock").display());
        let mut launch = launch.clone();
        let closed = ["--skip-networking", "--skip-grant-tables", "--init-file=/dev/null", &socket];
        launch.required.extend(closed.iter().chain(launch.kind.in_copy).map(|&option| option.into()));
        let (log, stderr) = ServerLog::new()?;
        let process = launch.prepare(store, mount)?.start_with(stderr.into())?;
        let mut server = OfflineMysql { launch, process, log, socket, is_stopped };
        while !server.process.is_ready() {
            server.pause()?.map_or(Ok(()), |status| Err(server.ended(status)))?;
        }
        Ok(server)
    }

    /// Each call has a session of its own. Each row is a line, with tabs between its columns.
    pub fn run(&self, sql: &str) -> Result<String, ClusterError> {
        let mut client = client(&self.launch, Path::new("/dev/null"))?;
        client.args(["--protocol=socket", &self.socket, "--user=root", "--batch", "--skip-column-names"]);
        output_unless(with_input(&mut client, format!("{SESSION}{sql}").as_bytes())?, self.is_stopped)
    }

    pub fn stop(mut self) -> Result<(), ClusterError> {
        self.process.stop()?;
        loop {
            match self.pause()? {
                Some(status) if status.success() => return Ok(()),
                Some(status) => return Err(self.ended(status)),
                None => (),
            }
        }
    }

    /// Waits a moment, and tells whether the server has ended.
    pub fn pause(&mut self) -> Result<Option<ExitStatus>, ClusterError> {
        if (self.is_stopped)() {
            return Err(ClusterError::new("the command was stopped"));
        }
        std::thread::sleep(PAUSE);
        self.process.ended()
    }

    fn ended(&self, status: ExitStatus) -> ClusterError {
        ClusterError::new(format!("{} exited with {status}: {}", self.launch.kind.name, self.log.complaints()))
    }
}
