//! The process that copies a directory. It runs as the server's account, so that no link there gives that account a file of root.
//!
//! It makes a pass for each byte that it reads, and answers with a line: an empty one, or the error.

use super::OwnedChild;
use super::copy::{CopyPass, DirectoryCopy};
use crate::cluster::error::ClusterError;
use crate::cluster::server::account::Account;
use crossbeam_channel::{Receiver, RecvTimeoutError};
use std::io::{self, BufRead, BufReader, Read, Write};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

/// With this as its first argument the command is the copier.
pub const COPIER_ARGUMENT: &str = "--copy-helper";
const TURN: Duration = Duration::from_millis(20);

pub struct Copier {
    process: OwnedChild,
    answers: Receiver<String>,
}

impl Copier {
    pub fn start(account: &Account, from: &Path, to: &Path) -> Result<Copier, ClusterError> {
        let mut command = account.command(Path::new("/proc/self/exe"));
        command.arg0("quorate").arg(COPIER_ARGUMENT).args([from, to]).stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut process = OwnedChild(command.spawn().map_err(|e| {
            ClusterError::new(format!(
                "cannot run this command as the server's OS user: {e}; make it executable for all users"
            ))
        })?);
        let lines = process.0.stdout.take().into_iter().flat_map(|output| BufReader::new(output).lines());
        let (sender, answers) = crossbeam_channel::bounded(1);
        // The thread ends with the process, or when nobody waits for its answers.
        let pass_on = move || _ = lines.map_while(Result::ok).try_for_each(|line| sender.send(line));
        crate::cluster::spawn("copier", pass_on)?;
        Ok(Copier { process, answers })
    }

    /// Fails soon after `is_stopped` holds.
    pub fn pass(&mut self, pass: CopyPass, is_stopped: &dyn Fn() -> bool) -> Result<(), ClusterError> {
        let ended = || ClusterError::new("the process that copies the files has exited");
        let order = [u8::from(pass == CopyPass::Last)];
        self.process.0.stdin.iter_mut().try_for_each(|input| input.write_all(&order)).map_err(|_| ended())?;
        while !is_stopped() {
            match self.answers.recv_timeout(TURN) {
                Ok(error) if error.is_empty() => return Ok(()),
                Ok(error) => {
                    return Err(ClusterError::new(format!(
                        "{error}; check that the volume has free space and that the user given by --user can read all \
                         files"
                    )));
                }
                Err(RecvTimeoutError::Disconnected) => return Err(ended()),
                Err(RecvTimeoutError::Timeout) => (),
            }
        }
        Err(ClusterError::new("the command was stopped"))
    }
}

/// All that the copier does.
pub fn run_copier() -> io::Result<()> {
    let mut paths = std::env::args_os().skip(2).map(PathBuf::from);
    let (from, to) = paths.next().zip(paths.next()).ok_or(io::ErrorKind::InvalidInput)?;
    let mut copy = DirectoryCopy::new(from, to);
    for order in io::stdin().lock().bytes() {
        let pass = if order? == 0 { CopyPass::Live } else { CopyPass::Last };
        let error = copy.pass(pass, jiff::Timestamp::now().as_second()).err();
        writeln!(io::stdout(), "{}", error.map(|e| e.to_string().replace('\n', " ")).unwrap_or_default())?;
    }
    Ok(())
}
