//! A directory on another machine, through `ssh` and `quorate backup serve`.

use crate::base::clock;
use crate::bucket::error::store_error;
use crate::bucket::stream::{StreamStore, excerpt};
use crate::error::RemoteError;
use crate::os::interrupted::retry_until_timeout;
use rustix::net::sockopt::Timeout;
use std::io::{self, ErrorKind, Read, Write};
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

/// Names a program that takes the place and the arguments of `ssh`.
const PROGRAM: &str = "QUORATE_SSH";
/// The longest wait for the next bytes.
const SILENCE_MAX: Duration = Duration::from_secs(30);
/// The longest wait for the exit status of a program that has closed the stream.
const EXIT_MAX: Duration = Duration::from_secs(2);
/// The maximum number of bytes of the program's standard error that are kept, and that are read at once.
const MESSAGES_MAX: usize = 64 << 10;

struct SshSession {
    child: Child,
    socket: UnixStream,
    /// The program's standard error, and the last bytes from there.
    stderr: UnixStream,
    messages: Vec<u8>,
}

/// The store of `ssh://login/path`.
pub(super) fn store(login: &str, path: &str, known_hosts_only: bool) -> Result<StreamStore, RemoteError> {
    let (host, port) = login.rsplit_once(':').map_or((login, None), |(host, port)| (host, Some(port)));
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "@._-".contains(c);
    let is_host = host.starts_with(|c: char| c.is_ascii_alphanumeric()) && host.chars().all(is_plain);
    if !is_host || path.is_empty() || port.is_some_and(|port| port.parse::<u16>().is_err()) {
        return Err(RemoteError::Url("use ssh://[user@]host[:port]/path, without a password".into()));
    }
    let mut arguments = vec!["-o".to_string(), "BatchMode=yes".into()];
    if known_hosts_only {
        arguments.extend(["-o".into(), "StrictHostKeyChecking=yes".into()]);
    }
    arguments.extend(port.into_iter().flat_map(|port| ["-p".into(), port.into()]));
    // The other machine's shell reads the command.
    arguments.extend([host.into(), format!("quorate backup serve 'file:///{}'", path.replace('\'', "%27"))]);
    Ok(StreamStore::new("", move || connect(&arguments)))
}

fn connect(arguments: &[String]) -> io::Result<SshSession> {
    let (socket, theirs) = UnixStream::pair()?;
    socket.set_read_timeout(Some(SILENCE_MAX))?;
    socket.set_write_timeout(Some(SILENCE_MAX))?;
    let input = Stdio::from(OwnedFd::from(theirs.try_clone()?));
    let output = Stdio::from(OwnedFd::from(theirs));
    let (stderr, their_stderr) = UnixStream::pair()?;
    stderr.set_nonblocking(true)?;
    let program = std::env::var_os(PROGRAM).unwrap_or_else(|| "ssh".into());
    let child =
        Command::new(&program).args(arguments).stdin(input).stdout(output).stderr(OwnedFd::from(their_stderr)).spawn();
    let child = child.map_err(|e| {
        let cause = format!("{} could not be started: {e}", excerpt(&program.to_string_lossy()));
        store_error(e.kind(), &cause, "install the OpenSSH client, or check QUORATE_SSH")
    })?;
    Ok(SshSession { child, socket, stderr, messages: Vec::new() })
}

impl SshSession {
    /// Drains the program's standard error, so that the program never blocks on writing to it.
    fn take_messages(&mut self) {
        // This fails with `WouldBlock` when all are read.
        let _ = (&self.stderr).take(MESSAGES_MAX as u64).read_to_end(&mut self.messages);
        self.messages.drain(..self.messages.len().saturating_sub(MESSAGES_MAX));
    }

    /// The bytes that a read or a write has moved, or the reason why the stream has ended.
    fn moved(&mut self, result: io::Result<usize>) -> io::Result<usize> {
        self.take_messages();
        match result {
            Ok(0) => (),
            Err(e) if matches!(e.kind(), ErrorKind::BrokenPipe | ErrorKind::ConnectionReset) => (),
            other => return other,
        }
        let begun = clock::now();
        while self.child.try_wait()?.is_none() && clock::since(begun) < EXIT_MAX {
            clock::sleep(Duration::from_millis(5));
        }
        let status = self.child.try_wait()?.and_then(|status| status.code());
        self.take_messages();
        Err(ended(status, &String::from_utf8_lossy(&self.messages)))
    }
}

/// The error of a program that has ended with this status and these messages.
fn ended(status: Option<i32>, messages: &str) -> io::Error {
    let last = excerpt(messages.lines().map(str::trim).rfind(|line| !line.is_empty()).unwrap_or_default());
    let (kind, cause, remedy) = match status {
        Some(126 | 127) => (
            ErrorKind::NotFound,
            "the remote machine cannot run `quorate`",
            "install it there, and check that `ssh HOST quorate --version` finds it in the PATH",
        ),
        _ if last.contains("Host key verification failed") => (
            ErrorKind::InvalidInput,
            "the host key is unknown or has changed",
            "log in once with `ssh`, and check the key",
        ),
        Some(255) if last.contains("Permission denied") || messages.contains("authentication failures") => {
            (ErrorKind::PermissionDenied, "the login was denied", "give `ssh` a key that works without a prompt")
        }
        Some(255) => (ErrorKind::NotConnected, "ssh could not connect", "check the host, the port and the network"),
        _ => (ErrorKind::Other, "the remote process exited", "try `ssh HOST quorate backup serve --help`"),
    };
    store_error(kind, &if last.is_empty() { cause.into() } else { format!("{cause} ({last})") }, remedy)
}

impl Read for SshSession {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let result = retry_until_timeout(&self.socket, Timeout::Recv, || (&self.socket).read(buffer));
        if buffer.is_empty() { result } else { self.moved(result) }
    }
}

impl Write for SshSession {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let result = retry_until_timeout(&self.socket, Timeout::Send, || (&self.socket).write(bytes));
        if bytes.is_empty() { result } else { self.moved(result) }
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Drop for SshSession {
    fn drop(&mut self) {
        // Both fail only if the program has ended and was waited for.
        if self.child.kill().is_ok() {
            let _ = self.child.wait();
        }
    }
}
