//! One run of a key program, with limits on its time and its output.

use crate::base::clock;
use crate::base::printable::{printable, readable};
use crate::base::secret::Secret;
use crate::config::keys::ANSWER_MAX;
use rustix::process::{Pid, Signal, kill_process_group};
use std::io::{self, PipeReader, PipeWriter, Read, Write};
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::Duration;

const STDERR_MAX: usize = 64 << 10;
/// An error quotes this many bytes from the end of the standard error.
const QUOTED_MAX: usize = 600;
/// Error messages hide runs of this many hexadecimal digits, which may be part of a key that `set -x` printed.
const HIDDEN_DIGITS: usize = 16;
const POLL_INTERVAL: Duration = Duration::from_millis(2);

/// A failure of a key program. Each message is printed after the program's command line.
#[derive(Debug, thiserror::Error)]
pub(super) enum ProgramFault {
    #[error("cannot be started: {0}; check its path, its permissions and its first line")]
    Start(io::Error),
    #[error("cannot be supervised: {0}; check that /bin/sh exists, and the limits on processes and open files")]
    System(#[from] io::Error),
    #[error("failed ({status}){stderr}; check that the key service is reachable and allows this key, then try again")]
    Failed { status: ExitStatus, stderr: String },
    #[error(
        "did not respond within {} and was killed{stderr}; check the key service, then try again",
        readable(ANSWER_MAX)
    )]
    TimedOut { stderr: String },
    #[error("printed more than {limit} bytes to its standard {stream}; fix the program")]
    TooLong { stream: &'static str, limit: usize },
    #[error("must print {0}; fix the program")]
    Answer(&'static str),
}

/// Runs a key program, and returns its standard output. The input must fit into a pipe.
pub(super) fn run(program: &Path, operation: &str, input: &[u8], output_max: usize) -> Result<Secret, ProgramFault> {
    let mut group = ProcessGroup::new()?;
    // Write the key program's input before the program starts, so that the write cannot raise SIGPIPE. The host
    // application might not be ignoring that signal.
    let (stdin, mut feed) = io::pipe()?;
    feed.write_all(input)?;
    drop(feed);
    let (mut output, stdout) = Capture::new("output", output_max)?;
    let (mut errors, stderr) = Capture::new("error", STDERR_MAX)?;
    let mut command = Command::new(program);
    command.arg(operation).env_remove("NOTIFY_SOCKET").stdin(stdin).stdout(stdout).stderr(stderr);
    command.process_group(group.leader.id().cast_signed());
    let child = group.program.insert(command.spawn().map_err(ProgramFault::Start)?);
    let begun = clock::now();
    loop {
        // Wait for the exit, not for the end of the output: a child of the program may keep the pipes open.
        let status = child.try_wait()?;
        output.read()?;
        errors.read()?;
        match status {
            Some(status) if status.success() => return Ok(Secret::copy(output.bytes())),
            Some(status) => return Err(ProgramFault::Failed { status, stderr: quote(errors.bytes()) }),
            None if clock::since(begun) >= ANSWER_MAX => {
                return Err(ProgramFault::TimedOut { stderr: quote(errors.bytes()) });
            }
            None => clock::sleep(POLL_INTERVAL),
        }
    }
}

/// Formats the end of `stderr` as one line after a colon, hiding anything that looks like a key. Empty if there is no
/// text.
fn quote(stderr: &[u8]) -> String {
    let runs = stderr.chunk_by(|a, b| a.is_ascii_hexdigit() && b.is_ascii_hexdigit());
    let safe: Vec<u8> =
        runs.flat_map(|run| if run.len() < HIDDEN_DIGITS { run } else { b"(hidden)" }).copied().collect();
    let end = String::from_utf8_lossy(&safe[safe.len().saturating_sub(QUOTED_MAX)..]);
    let line = printable(end.split_whitespace().collect::<Vec<_>>().join(" "));
    if line.is_empty() { line } else { format!(": {line}") }
}

/// A process group that is killed when this value is dropped, or when this process dies.
struct ProcessGroup {
    /// A shell that kills the process group when its pipe from this process closes. It also keeps the process group's
    /// id from being reused.
    leader: Child,
    program: Option<Child>,
}

impl ProcessGroup {
    fn new() -> io::Result<ProcessGroup> {
        let mut shell = Command::new("/bin/sh");
        shell.args(["-c", "read -r _; kill -s KILL 0"]).env_clear().process_group(0);
        let leader = shell.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null()).spawn()?;
        Ok(ProcessGroup { leader, program: None })
    }
}

impl Drop for ProcessGroup {
    fn drop(&mut self) {
        // Ignore errors: killing and waiting fail only for a process that has already ended, or now runs as another
        // user.
        let _ = kill_process_group(Pid::from_child(&self.leader), Signal::KILL);
        for child in self.program.iter_mut().chain([&mut self.leader]) {
            // Kill the key program directly too, because it may have left the process group.
            if child.kill().is_ok() {
                let _ = child.wait();
            }
        }
    }
}

/// The program's output on one stream, in memory that is wiped.
struct Capture {
    stream: &'static str,
    pipe: PipeReader,
    buffer: Secret,
    len: usize,
}

impl Capture {
    fn new(stream: &'static str, limit: usize) -> io::Result<(Capture, PipeWriter)> {
        let (pipe, writer) = io::pipe()?;
        rustix::io::ioctl_fionbio(&pipe, true)?;
        Ok((Capture { stream, pipe, buffer: Secret::zeroed(limit + 1), len: 0 }, writer))
    }

    /// Reads what has arrived, without waiting.
    fn read(&mut self) -> Result<(), ProgramFault> {
        while self.len < self.buffer.bytes().len() {
            match self.pipe.read(&mut self.buffer.bytes_mut()[self.len..]) {
                Ok(0) => return Ok(()),
                Ok(more) => self.len += more,
                Err(e) if e.kind() == io::ErrorKind::WouldBlock => return Ok(()),
                Err(e) => return Err(e.into()),
            }
        }
        Err(ProgramFault::TooLong { stream: self.stream, limit: self.len - 1 })
    }

    fn bytes(&self) -> &[u8] {
        &self.buffer.bytes()[..self.len]
    }
}
