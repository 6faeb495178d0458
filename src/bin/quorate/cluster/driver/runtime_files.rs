//! Checks on a timer the files that a running server has outside of its data. A cleaner of /tmp or /run may delete them.
//!
//! The certificate and the link to the mount are restored in place. Only a start recreates the server's private socket, so the
//! server is restarted once it has no clients. Until then the loss is reported.

use super::{ClusterDriver, DriverMessage};
use crate::cluster::decisions::ClusterEvent;
use crate::cluster::error::{ClusterError, at_path};
use crate::cluster::report::ServerState;
use crate::cluster::runner::{RunnerOrder, RunningServer};
use crate::cluster::server::child::output_unless;
use crate::context::{note, warn};
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::Command;
use std::time::{Duration, Instant};

const CHECK_PERIOD: Duration = Duration::from_secs(10);

impl ClusterDriver {
    /// None unless a server runs behind endpoints. A sleeping one gets its files when it wakes.
    pub(super) fn next_file_check(&self) -> Option<Instant> {
        let runs = self.status.server == ServerState::Running && self.endpoints().is_some();
        self.files_checked.filter(|_| runs).map(|checked| checked + CHECK_PERIOD)
    }

    fn last_server(&self) -> Option<&RunningServer> {
        self.term.as_ref()?.server.as_deref()
    }

    pub(super) fn restore_files(&self) -> Result<(), ClusterError> {
        self.endpoints().map_or(Ok(()), |endpoints| endpoints.restore_files())?;
        match self.last_server().and_then(|server| server.lasting_path.parent().zip(server.data.parent())) {
            Some((link, mount)) if !link.is_symlink() => std::os::unix::fs::symlink(mount, link).map_err(at_path(link)),
            _ => Ok(()),
        }
    }

    pub(super) fn check_files_if_due(&mut self) {
        if self.next_file_check().is_none_or(|due| Instant::now() < due) {
            return;
        }
        self.files_checked = None;
        if let Err(e) = self.begin_file_check() {
            self.files_checked = Some(Instant::now());
            self.set_file_problem(Some(format!("the server may be unable to restart: {e}")));
        }
    }

    fn begin_file_check(&self) -> Result<(), ClusterError> {
        self.restore_files()?;
        let Some((server, access)) = self.last_server().zip(self.config.endpoints()) else { return Ok(()) };
        let files = access.logins.needed_files(&server.launch, &server.data)?;
        let pid = server.pid;
        let messages = self.messages.clone();
        // The driver is gone only while the process ends.
        let check = move || _ = messages.send(DriverMessage::FilesChecked(pid, first_missing(&files)));
        crate::cluster::spawn("files", check).map(drop)
    }

    pub(super) fn hear_file_check(&mut self, pid: u32, missing: Result<Option<String>, ClusterError>) -> ClusterEvent {
        self.files_checked = Some(Instant::now());
        if self.status.server_pid != Some(pid) || self.status.server != ServerState::Running {
            return ClusterEvent::Poll;
        }
        let counts = self.endpoints().map(|endpoints| endpoints.counts()).unwrap_or_default();
        match missing {
            Ok(None) => self.set_file_problem(None),
            Ok(Some(file)) if self.load(&counts).connections == 0 => {
                note(format!("{file} was deleted, so the idle server is restarting to recreate it"));
                self.runner.order(RunnerOrder::ForgetPreparation);
                return ClusterEvent::Restart;
            }
            Ok(Some(file)) => self.set_file_problem(Some(format!(
                "{file} was deleted, so tokens, replicas and new logins may fail; the server will restart once it has no \
                 clients, or when you run `quorate cluster restart`"
            ))),
            Err(e) => warn(format!("cannot check the server's private socket: {e}")),
        }
        ClusterEvent::Poll
    }

    fn set_file_problem(&mut self, why: Option<String>) {
        why.iter().filter(|_| why != self.file_problem).for_each(warn);
        self.file_problem = why;
    }
}

/// Asks a child, because a file may lie on this process's own mount.
fn first_missing(files: &[PathBuf]) -> Result<Option<String>, ClusterError> {
    let mut shell = Command::new("sh");
    shell.args(["-c", r#"for file; do test -e "$file" || echo "$file"; done"#, "sh"]).args(files).process_group(0);
    let begun = Instant::now();
    let missing = output_unless(&mut shell, &|| begun.elapsed() >= CHECK_PERIOD)?;
    Ok(missing.lines().next().map(String::from))
}
