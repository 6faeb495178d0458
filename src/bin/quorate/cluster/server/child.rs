//! Runs short programs to their end. Only they touch the files of a mount: a process that is killed while it waits for
//! its own mount can never end.

use crate::cluster::error::{ClusterError, at_path};
use rustix::process::{Pid, Signal, kill_process_group};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};
use std::time::Duration;

/// The time between two questions whether a program is to be stopped.
const TURN: Duration = Duration::from_millis(20);

/// A script that runs its arguments, and at its own end kills their descendants, one generation in each round. It must be the
/// reaper of their orphans. SIGQUIT comes first, so that a PostgreSQL frees its shared memory.
pub const SUPERVISOR: &str = r#"end() {
        for signal in QUIT QUIT KILL KILL KILL KILL KILL KILL KILL KILL; do
            left=; read -r left </proc/$$/task/$$/children
            [ -n "$left" ] || break
            kill -s $signal $left; sleep 0.1
        done 2>/dev/null
    }
    trap end EXIT; trap 'exit 1' TERM
    "$0" "$@" & wait $!"#;

/// Dropping it kills the process.
pub struct OwnedChild(pub Child);

impl Drop for OwnedChild {
    fn drop(&mut self) {
        // It may have ended already.
        let _ = self.0.kill().and_then(|()| self.0.wait());
    }
}

/// Runs a program to its end, and returns its output.
pub fn output(command: &mut Command) -> Result<String, ClusterError> {
    let program = PathBuf::from(command.get_program());
    text_of(&program, &command.output().map_err(at_path(&program))?)
}

/// The same for a program that leads its own group. Once `is_stopped` holds it kills the group, and fails.
pub fn output_unless(command: &mut Command, is_stopped: &dyn Fn() -> bool) -> Result<String, ClusterError> {
    let supervised = command.get_args().skip_while(|word| *word != SUPERVISOR).nth(1);
    let program = PathBuf::from(supervised.unwrap_or(command.get_program()));
    let child = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().map_err(at_path(&program))?;
    let group = Pid::from_child(&child);
    let (sender, ended) = crossbeam_channel::bounded(1);
    std::thread::Builder::new().spawn(move || sender.send(child.wait_with_output())).map_err(at_path(&program))?;
    loop {
        match ended.recv_timeout(TURN) {
            Ok(ran) => return text_of(&program, &ran.map_err(at_path(&program))?),
            Err(e) if e.is_disconnected() => return Err(ClusterError::new(format!("{}: {e}", program.display()))),
            // The group may have ended by itself.
            Err(_) if is_stopped() => _ = kill_process_group(group, Signal::KILL),
            Err(_) => (),
        }
    }
}

fn text_of(program: &Path, ran: &Output) -> Result<String, ClusterError> {
    let [out, err] = [&ran.stdout, &ran.stderr].map(|text| String::from_utf8_lossy(text).trim().to_owned());
    let said = if err.is_empty() { &out } else { &err };
    if ran.status.success() { Ok(out) } else { Err(ClusterError::new(format!("{} failed: {said}", program.display()))) }
}
