//! The command `run`: a member that runs a command for as long as it is the writer.

use crate::cli_error::{CliError, at_path};
use crate::context::{Context, warn};
use crate::help::examples;
use crate::input::common_flags::VOLUME;
use crate::input::volume_path::VolumePath;
use crate::input::{misnamed, parse};
use crate::signals::{guard_group, stop_signals, tie};
use crossbeam_channel::{Receiver, Sender};
use quorate::{EpochNumber, Member, Volume};
use rustix::process::{Pid, Signal, WaitId, WaitIdOptions, kill_process_group, waitid};
use serde_json::json;
use signal_hook::iterator::Signals;
use std::ffi::OsString;
use std::os::unix::process::ExitStatusExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

/// The time between two looks at the role, the command and the signals.
const TURN: Duration = Duration::from_millis(100);
/// The time from SIGTERM to SIGKILL.
const GRACE: Duration = Duration::from_secs(30);

/// Run a program with failover
///
/// Joins the volume as a failover candidate, and runs the program only while this process is the writer.
#[derive(clap::Args)]
#[command(after_help = examples(&[
    "quorate run db -- ./server",
    "quorate run db --heir 1 --address 127.0.0.1:8081 -- ./server",
]))]
pub struct RunArguments {
    #[arg(help = VOLUME)]
    volume: VolumePath,
    /// Failover priority, from 0 (takes over first) to 15
    #[arg(long, value_name = "TIER", num_args = 0..=1, default_value = "0", default_missing_value = "0")]
    heir: u8,
    /// The program's address, which `quorate who` reports to clients
    #[arg(long, default_value = "", hide_default_value = true)]
    address: String,
    /// Take over when the writer has been unresponsive for this long
    #[arg(long, value_name = "TIME", default_value = "300ms", value_parser = parse::time)]
    silent_after: Duration,
    /// Mount the volume's files here while the program runs. Each candidate needs a separate directory
    #[arg(long, value_name = "DIR")]
    mount: Option<PathBuf>,
    /// The program and its arguments. It receives QUORATE_EPOCH and is killed when another process takes over. If it
    /// exits, `run` exits with the same status
    #[arg(last = true)]
    command: Vec<OsString>,
}

pub fn run(ctx: &Context, arguments: &RunArguments) -> Result<(), CliError> {
    #[cfg(not(feature = "mount"))]
    if arguments.mount.is_some() {
        return Err(crate::help::not_built_in("mount"));
    }
    let mut signals = stop_signals(&[])?;
    let options =
        ctx.options.clone().heir(arguments.heir).address(&arguments.address).silent_after(arguments.silent_after);
    let member = Volume::join(arguments.volume.0.clone(), &options.on_event_with_condition(crate::output::events::log));
    let member = member.map_err(|e| misnamed::explain(&arguments.volume, e))?;
    let result = take_turns(ctx, arguments, &member, &mut signals);
    member.leave().unwrap_or_else(warn);
    result
}

fn take_turns(ctx: &Context, arguments: &RunArguments, member: &Member, signals: &mut Signals) -> Result<(), CliError> {
    loop {
        if member.writer().is_err() {
            ctx.print(json!({ "role": "heir" }), "following")?;
        }
        let mut told = None;
        let volume = loop {
            match member.wait_writer(TURN) {
                _ if signals.pending().next().is_some() => return Ok(()),
                Ok(volume) => break volume,
                Err(_) => {
                    let problem = member.health().trouble;
                    problem.iter().filter(|_| problem != told).for_each(warn);
                    told = problem;
                }
            }
        };
        crate::output::copies::warn_of_missing(&volume.own_health());
        // It frees what earlier writers have left. Without the key there is none.
        let store = quorate::Store::existing(volume.clone()).ok().flatten();
        #[cfg(feature = "mount")]
        let mount = arguments.mount.as_deref().map(|at| mount(&volume, at)).transpose()?;
        let epoch = volume.sync().id().epoch;
        let stops = if arguments.command.is_empty() { crossbeam_channel::never() } else { stop_requests(&volume) };
        ctx.print(
            json!({ "role": "writer", "epoch": epoch }),
            format_args!("writing in epoch {}", EpochNumber(epoch)),
        )?;
        let is_writer = || member.writer().is_ok() && member.health().epoch == epoch;
        let goes_on = supervise(&arguments.command, epoch, is_writer, &stops, signals);
        #[cfg(feature = "mount")]
        let goes_on = match mount.map_or(Ok(()), |mount| mount.unmount()) {
            // Writes that the mount has answered may be lost.
            Err(e @ quorate::mount::MountError::Store(_)) if is_writer() => goes_on.and(Err(e.into())),
            unmounted => {
                unmounted.unwrap_or_else(warn);
                goes_on
            }
        };
        if let Ok(StopRequest { stopped, ended }) = stops.try_recv()
            && stopped.send(()).is_ok()
        {
            // It fails when the change of the writer is over, and that has a time limit.
            let _ = ended.recv();
        }
        drop(stops);
        let is_last = !matches!(goes_on, Ok(true)) && is_writer();
        // A mount may have made the first files.
        let store = store.or_else(|| quorate::Store::existing(volume.clone()).ok().flatten());
        let goes_on = match store.filter(|_| is_last) {
            Some(store) => crate::store::freeing_after(&store, |_| goes_on),
            None => goes_on,
        };
        if !goes_on? {
            return Ok(());
        }
    }
}

/// Asks for a clean stop of the program before a handover or a switchover.
struct StopRequest {
    stopped: Sender<()>,
    /// It is disconnected once the change has succeeded or failed.
    ended: Receiver<()>,
}

fn stop_requests(volume: &Volume) -> Receiver<StopRequest> {
    let (ask, requests) = crossbeam_channel::bounded(1);
    volume.before_hand_over(move || {
        let (stopped, has_stopped) = crossbeam_channel::bounded(1);
        let (pause, ended) = crossbeam_channel::bounded(0);
        if ask.try_send(StopRequest { stopped, ended }).is_err() || has_stopped.recv_timeout(2 * GRACE).is_err() {
            return Err("the writer's program is already starting or stopping: try again".into());
        }
        Ok(Box::new(pause))
    });
    requests
}

/// Mounts the files, after it has ended the mounts of earlier writers and the database servers on them.
#[cfg(feature = "mount")]
fn mount(volume: &Volume, at: &Path) -> Result<quorate::mount::Mount, CliError> {
    use crate::cluster::server::{child, leftovers};
    let store = quorate::Store::over(volume.clone())?;
    let mut locks = leftovers::end_mounts_of(&store)?;
    let state = store.read()?;
    locks.retain(|lock| state.file(&lock.to_string_lossy()).is_ok());
    drop(state);
    let mount = quorate::mount::Mount::new(&store, at, crate::context::note)?.queue_writes()?;
    for lock in locks {
        child::output(Command::new("rm").args(["-f", "--"]).arg(at.join(lock)))?;
    }
    Ok(mount)
}

/// Runs the command. Returns true if it has ended only because another process writes now, or is about to.
fn supervise(
    command: &[OsString],
    epoch: u64,
    is_writer: impl Fn() -> bool,
    stops: &Receiver<StopRequest>,
    signals: &mut Signals,
) -> Result<bool, CliError> {
    let mut is_stopped = false;
    let mut goes_on = || {
        is_stopped |= signals.pending().next().is_some();
        !is_stopped && is_writer() && stops.is_empty()
    };
    let Some((program, arguments)) = command.split_first() else {
        while goes_on() {
            std::thread::sleep(TURN);
        }
        return Ok(!is_stopped);
    };
    let (mut command, failed) = (Command::new(program), at_path(Path::new(program)));
    tie(&mut command).args(arguments).env("QUORATE_EPOCH", epoch.to_string()).stdin(Stdio::null());
    let mut child = command.spawn().map_err(&failed)?;
    let guard = guard_group(child.id())
        .inspect_err(|e| warn(format!("the program's child processes may survive if this process is killed: {e}")));
    // The child is reaped last, so that its number names no other group.
    let (pid, peek) = (Pid::from_child(&child), WaitIdOptions::EXITED | WaitIdOptions::NOHANG | WaitIdOptions::NOWAIT);
    let runs = || matches!(waitid(WaitId::Pid(pid), peek), Ok(None));
    while runs() && goes_on() {
        std::thread::sleep(TURN);
    }
    let begun = Instant::now();
    kill_process_group(pid, Signal::TERM).unwrap_or_else(warn);
    while runs() && is_writer() && begun.elapsed() < GRACE {
        std::thread::sleep(TURN);
    }
    kill_process_group(pid, Signal::KILL).unwrap_or_else(warn);
    if let Ok(mut guard) = guard {
        guard.wait().map_err(&failed)?;
    }
    match child.wait().map_err(&failed)? {
        _ if is_stopped || !is_writer() || !stops.is_empty() => Ok(!is_stopped),
        status if status.success() => Ok(false),
        status => {
            let message = format!("{} exited with {status}", program.display());
            let code = status.code().or(status.signal().map(|signal| 128 + signal));
            Err(CliError { exit_status: code.unwrap_or(1) as u8, ..CliError::new(message) })
        }
    }
}
