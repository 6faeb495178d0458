//! Signals for this process, and for its children.

use crate::cli_error::CliError;
use rustix::io::Errno;
use rustix::process::{Signal, getpid, getppid, set_parent_process_death_signal};
use signal_hook::consts::{SIGHUP, SIGINT, SIGTERM};
use signal_hook::iterator::Signals;
use std::os::unix::process::CommandExt;
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

static ARE_HANDLED_BY_COMMAND: AtomicBool = AtomicBool::new(false);

/// Catches the signals that ask the command to stop, and `more`. From now on the command must stop by itself.
pub fn stop_signals(more: &[i32]) -> Result<Signals, CliError> {
    let signals = Signals::new([SIGINT, SIGTERM].iter().chain(more).copied().chain(not_ignored()));
    let signals = signals.map_err(|e| CliError::new(format!("cannot catch signals: {e}; raise `ulimit -n`")))?;
    ARE_HANDLED_BY_COMMAND.store(true, Ordering::SeqCst);
    Ok(signals)
}

/// Whether [`stop_signals`] was called.
pub fn are_handled_by_command() -> bool {
    ARE_HANDLED_BY_COMMAND.load(Ordering::SeqCst)
}

/// The stop signals that are not ignored, as a hangup is under `nohup`.
pub fn not_ignored() -> Vec<i32> {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let ignored = status.lines().find_map(|line| u64::from_str_radix(line.strip_prefix("SigIgn:")?.trim(), 16).ok());
    [SIGINT, SIGTERM, SIGHUP].into_iter().filter(|signal| ignored.unwrap_or(0) & 1 << (signal - 1) == 0).collect()
}

/// The child gets no Ctrl-C, and is killed if this process dies.
pub fn tie(command: &mut Command) -> &mut Command {
    tie_with(command, Signal::KILL)
}

/// The child gets no Ctrl-C, and gets `signal` when the thread that has started it ends.
///
/// It does not ignore that signal because this process does. A script's background jobs ignore SIGQUIT, and a server would miss it
/// until it has set its handler.
#[allow(unsafe_code, reason = "only the child itself can ask for a signal at its parent's death")]
pub fn tie_with(command: &mut Command, signal: Signal) -> &mut Command {
    let parent = getpid();
    let ask = move || {
        // SAFETY: the default action runs no code of this process. The call fails only for SIGKILL, which is never ignored.
        unsafe { libc::signal(signal.as_raw(), libc::SIG_DFL) };
        set_parent_process_death_signal(Some(signal))?;
        // The parent may have died before that.
        if getppid() == Some(parent) { Ok(()) } else { Err(Errno::SRCH.into()) }
    };
    // SAFETY: the closure makes three system calls, and neither allocates nor takes a lock.
    unsafe { command.process_group(0).pre_exec(ask) }
}

/// Starts a process in the group of `leader` that kills the group when this process dies. [`tie`] alone would leave the
/// children of a script running.
pub fn guard_group(leader: u32) -> std::io::Result<Child> {
    // It reads from a pipe to which nobody writes.
    let mut guard = Command::new("/bin/sh");
    guard.args(["-c", "trap '' TERM HUP INT; read -r _; kill -s KILL 0"]).process_group(leader as i32);
    guard.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null()).spawn()
}

/// Returns a function that tells whether the command was asked to stop. A second signal ends it at once.
pub fn stop_flag() -> Result<impl Fn() -> bool, CliError> {
    let (mut signals, is_stopped) = (stop_signals(&[])?, Arc::new(AtomicBool::new(false)));
    let own = is_stopped.clone();
    let watch = move || {
        if let Some(signal) = signals.forever().find(|_| own.swap(true, Ordering::SeqCst)) {
            std::process::exit(128 + signal);
        }
    };
    std::thread::Builder::new().spawn(watch).map_err(|e| CliError::new(format!("cannot catch signals: {e}")))?;
    Ok(move || is_stopped.load(Ordering::SeqCst))
}

#[cfg(test)]
mod tests {
    use super::*;
    use rustix::process::{Pid, kill_process};
    use std::os::unix::process::ExitStatusExt;

    #[test]
    #[allow(unsafe_code, reason = "only the child is to ignore the signal")]
    fn a_child_gets_its_signal_although_its_parent_ignores_that() {
        let ignore = || {
            // SAFETY: it sets no handler.
            unsafe { libc::signal(libc::SIGUSR1, libc::SIG_IGN) };
            Ok(())
        };
        let mut command = Command::new("sleep");
        // SAFETY: the closure makes one system call.
        unsafe { command.arg("30").pre_exec(ignore) };
        let mut child = tie_with(&mut command, Signal::USR1).spawn().unwrap();
        kill_process(Pid::from_child(&child), Signal::USR1).unwrap();
        assert_eq!(child.wait().unwrap().signal(), Some(libc::SIGUSR1));
    }
}
