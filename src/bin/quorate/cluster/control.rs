//! The control socket of the `serve` that writes a volume. Both of its sides are here.
//!
//! A connection carries three lines of JSON: a greeting, a request, and the answer. The greeting shows that the process is
//! not stopped, so no request waits in a socket and is carried out long after its command has given up.

use super::local_socket::{self, ACCEPT_PAUSE};
use crate::cluster::error::ClusterError;
use quorate::{PROTOCOL, Reader};
use rustix::net::{RecvFlags, Shutdown};
use serde_json::{Value, json};
use std::io::{self, BufRead, BufReader, ErrorKind, Read, Write};
use std::os::unix::net::{UnixListener, UnixStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

/// The most bytes of a line.
const LINE_MAX: u64 = 64 << 10;
/// The most requests at a time. Each has a thread.
const REQUESTS_MAX: usize = 16;
/// The longest wait for a greeting or a request.
const PATIENCE: Duration = Duration::from_secs(10);
/// The longest wait for an answer. A restart includes the server's recovery.
pub const ANSWER_MAX: Duration = Duration::from_secs(600);
/// A process that has just become the writer has its socket within this time.
const OPENING_MAX: Duration = Duration::from_secs(2);
const RETRY_PAUSE: Duration = Duration::from_millis(20);
/// The end of the address with which a `serve` joins the volume.
pub const MARK: &str = quorate::side_files::SERVE_MARK;
/// It stands for the epoch at a site that is not the primary.
pub const NO_EPOCH: u64 = 0;

/// An epoch has random bits, so nobody can take the name beforehand.
fn name(volume: &str, epoch: u64) -> String {
    format!("quorate-{volume}-{epoch}")
}

/// Takes requests until it is dropped.
pub struct ControlSocket {
    listener: Arc<UnixListener>,
    is_closed: Arc<AtomicBool>,
}

impl ControlSocket {
    /// `answer` may block. Its second argument tells whether the command that asks has ended.
    pub fn open(
        volume: &str,
        epoch: u64,
        answer: impl Fn(&Value, &dyn Fn() -> bool) -> Result<Value, ClusterError> + Send + Sync + 'static,
    ) -> io::Result<ControlSocket> {
        let listener = Arc::new(local_socket::bind(&name(volume, epoch))?);
        let is_closed = Arc::<AtomicBool>::default();
        let socket = ControlSocket { listener: listener.clone(), is_closed: is_closed.clone() };
        let answer = Arc::new(answer);
        std::thread::Builder::new().name("control".into()).spawn(move || {
            while !is_closed.load(Ordering::SeqCst) {
                match listener.accept() {
                    Ok((stream, _)) => admit(stream, &answer),
                    Err(e) if local_socket::is_passing(&e) => (),
                    Err(_) => std::thread::sleep(ACCEPT_PAUSE),
                }
            }
        })?;
        Ok(socket)
    }
}

impl Drop for ControlSocket {
    fn drop(&mut self) {
        self.is_closed.store(true, Ordering::SeqCst);
        // It ends the wait in `accept`, and cannot fail for a Unix socket.
        let _ = rustix::net::shutdown(&self.listener, Shutdown::Both);
    }
}

/// An error of the connection is left to the other side, which sees it as well.
fn admit(
    stream: UnixStream,
    answer: &Arc<impl Fn(&Value, &dyn Fn() -> bool) -> Result<Value, ClusterError> + Send + Sync + 'static>,
) {
    let refusal = match Arc::strong_count(answer) {
        _ if !local_socket::is_trusted(&stream) => {
            "`quorate serve` accepts requests only from root and the user who runs it"
        }
        count if count > REQUESTS_MAX => "`quorate serve` has too many requests; try again",
        _ => {
            let answer = answer.clone();
            let _ = std::thread::Builder::new().name("request".into()).spawn(move || converse(&stream, &*answer));
            return;
        }
    };
    let _ = write_line(&stream, &json!({ "error": refusal }));
}

fn converse(
    stream: &UnixStream,
    answer: &impl Fn(&Value, &dyn Fn() -> bool) -> Result<Value, ClusterError>,
) -> io::Result<()> {
    local_socket::limit(stream, PATIENCE)?;
    write_line(stream, &json!({ "answer": PROTOCOL }))?;
    let request = read_line(stream).map_err(|e| ClusterError::new(format!("the request cannot be read: {e}")));
    let is_gone = || rustix::net::recv(stream, &mut [0], RecvFlags::DONTWAIT).is_ok_and(|(len, _)| len == 0);
    match request.and_then(|request| answer(&request, &is_gone)) {
        Ok(answer) => write_line(stream, &json!({ "answer": answer })),
        Err(e) => write_line(stream, &json!({ "error": e.message })),
    }
}

fn write_line(mut stream: &UnixStream, line: &Value) -> io::Result<()> {
    stream.write_all(format!("{line}\n").as_bytes())
}

/// The other side sends nothing behind a line before it has got one, so the buffer takes no more than the line.
fn read_line(stream: &UnixStream) -> io::Result<Value> {
    let mut line = String::new();
    match BufReader::new(stream.take(LINE_MAX)).read_line(&mut line)? {
        0 => Err(io::Error::new(ErrorKind::UnexpectedEof, "it closed the connection")),
        _ if !line.ends_with('\n') => Err(io::Error::other("the line is truncated or longer than 64 KiB")),
        _ => Ok(serde_json::from_str(&line)?),
    }
}

/// A `serve` that waits for one request.
pub struct Served {
    stream: UnixStream,
    pid: u32,
}

/// Connects to the `serve` that writes the volume. None if no process writes it, or another program.
pub fn find<E: From<ClusterError>>(open: impl Fn() -> Result<Reader, E>) -> Result<Option<Served>, E> {
    let begun = Instant::now();
    loop {
        let reader = open()?;
        let health = reader.own_health();
        let is_standby = health.upstream.is_some_and(|upstream| upstream.follows);
        let Some(writer) = reader.running_writer().filter(|writer| !is_standby && writer.address().ends_with(MARK))
        else {
            return Ok(None);
        };
        let holder = writer.holder();
        match local_socket::connect(&name(&health.volume.to_string(), holder.epoch), PATIENCE) {
            Ok(stream) => return Ok(Some(Served::greeted(stream, holder.pid)?)),
            Err(e) if e.kind() != ErrorKind::ConnectionRefused => return Err(failed(holder.pid, &e).into()),
            Err(_) if begun.elapsed() < OPENING_MAX => std::thread::sleep(RETRY_PAUSE),
            Err(_) => {
                return Err(ClusterError::new(format!(
                    "`quorate serve` ({holder}) is not accepting requests: it is starting or stopping, or runs in \
                     another network namespace; try again, or run this command there"
                ))
                .into());
            }
        }
    }
}

/// The same, but it also finds the `serve` of a site that is not the primary.
pub fn find_at_any_site<E: From<ClusterError>>(open: impl Fn() -> Result<Reader, E>) -> Result<Option<Served>, E> {
    let found = find(&open);
    if let Ok(Some(_)) = found {
        return found;
    }
    let reader = open()?;
    let pid = reader.running_writer().map_or(0, |follower| follower.holder().pid);
    match local_socket::connect(&name(&reader.own_health().volume.to_string(), NO_EPOCH), PATIENCE) {
        Ok(stream) => Ok(Some(Served::greeted(stream, pid)?)),
        Err(_) => found,
    }
}

/// Connects to the `serve` of this user that writes the volume in that epoch.
pub fn connect(volume: &str, epoch: u64) -> Result<Served, ClusterError> {
    Served::greeted(local_socket::connect(&name(volume, epoch), PATIENCE).map_err(|e| failed(0, &e))?, 0)
}

fn failed(pid: u32, e: &io::Error) -> ClusterError {
    ClusterError::new(match e.kind() {
        ErrorKind::WouldBlock => format!("`quorate serve` (process {pid}) is not responding: it is suspended or hung"),
        _ => format!("`quorate serve` (process {pid}) did not respond: {e}; see its log"),
    })
}

impl Served {
    /// `pid` is that of the writer, or 0 if it runs in another namespace.
    fn greeted(stream: UnixStream, pid: u32) -> Result<Served, ClusterError> {
        let peer = local_socket::peer(&stream).map_err(|e| failed(pid, &e))?;
        if !local_socket::is_trusted(&stream) && (pid == 0 || peer.pid.cast_unsigned() != pid) {
            return Err(ClusterError::new(
                "the control socket belongs to another user: run this as the user who runs `quorate serve`",
            ));
        }
        let served = Served { stream, pid };
        if served.read_answer()? != PROTOCOL {
            return Err(ClusterError::new("`quorate serve` runs another release; restart it, or use its own command"));
        }
        Ok(served)
    }

    pub fn ask(self, request: Value) -> Result<Value, ClusterError> {
        self.ask_within(request, ANSWER_MAX)
    }

    pub fn ask_within(self, request: Value, timeout: Duration) -> Result<Value, ClusterError> {
        if request.to_string().len() as u64 >= LINE_MAX {
            return Err(ClusterError::usage(
                "a request to `quorate serve` is limited to 64 KiB: shorten the arguments",
            ));
        }
        let sent = write_line(&self.stream, &request).and_then(|()| local_socket::limit(&self.stream, timeout));
        sent.map_err(|e| failed(self.pid, &e))?;
        self.read_answer()
    }

    fn read_answer(&self) -> Result<Value, ClusterError> {
        let line = read_line(&self.stream).map_err(|e| failed(self.pid, &e))?;
        line["error"].as_str().map_or_else(|| Ok(line["answer"].clone()), |error| Err(ClusterError::new(error)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_request_gets_one_answer() {
        for request in crate::dev::random::mutations(b"{\"request\":\"restart\",\"options\":[\"-c\"],\"lsn\":7}\n") {
            let (mut client, server) = UnixStream::pair().unwrap();
            client.write_all(&request).unwrap();
            client.shutdown(std::net::Shutdown::Write).unwrap();
            converse(&server, &|request, _| Ok(request.clone())).unwrap();
            server.shutdown(std::net::Shutdown::Write).unwrap();
            let answers = io::read_to_string(client).unwrap();
            let [_greeting, answer] = answers.lines().collect::<Vec<_>>()[..] else { panic!("{answers}") };
            let line = request.split_inclusive(|byte| *byte == b'\n').next().filter(|line| line.ends_with(b"\n"));
            let sent: Option<Value> = line.and_then(|line| serde_json::from_slice(line).ok());
            assert_eq!(serde_json::from_str::<Value>(answer).unwrap().get("answer"), sent.as_ref());
        }
    }
}
