//! The control socket: a socket in each AZ, through which other processes send requests to the writer.
//!
//! A connection carries one request and one answer, the messages of a member for as long as it stays, or a transaction.

use crate::base::clock;
use crate::base::locks::Mutex;
use crate::engine::control::Answer;
use crate::engine::control::connection::{Packet, receive, send};
use crate::engine::control::member_message::MemberMessage;
use crate::engine::control::request::Request;
use crate::engine::disk::disk_threads::clean_up;
use crate::engine::disk::limits::start_thread;
use crate::engine::disk::owner::Owner;
use crate::error::ErrorKind;
use crate::error::reason::Reason;
use crate::health::panics;
use crate::os;
use crate::os::socket::peer;
use rustix::event::{PollFd, PollFlags};
use rustix::fs::{AtFlags, Mode, OFlags, Stat};
use rustix::io::Errno;
use rustix::net::sockopt::{Timeout, set_socket_timeout};
use std::io::{self, Read, Write};
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::mpsc::{SyncSender, TrySendError, sync_channel};
use std::time::Duration;

/// The maximum number of connections to the control socket that wait while another one is served.
const WAITING_MAX: i32 = 32;
/// How long a connected process may take to send its request.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(1);
/// The pause after a connection that could not be accepted, for example because this process has no descriptor left.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(500);
/// How long closing waits until the sockets are removed. A disk may hang, and a request may be under way.
const REMOVAL_TIMEOUT: Duration = Duration::from_millis(500);
const STACK: usize = 512 << 10;

/// The handler for SQLite transactions, in a process that commits them. It receives the writer's name and the
/// connection.
pub static ON_TRANSACTION: std::sync::OnceLock<fn(&str, OwnedFd)> = std::sync::OnceLock::new();

/// The socket in one AZ.
pub struct Listener {
    socket: OwnedFd,
    az: PathBuf,
    name: String,
    /// The identity of the socket's file, which a later socket with the same name may replace.
    file: Stat,
    /// The user who, besides root, is allowed to send requests to the control socket.
    owner: u32,
}

fn open_directory(az: &Path) -> io::Result<OwnedFd> {
    Ok(rustix::fs::open(az, OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC, Mode::empty())?)
}

fn name_of(epoch: u64) -> String {
    format!("lock-{epoch}.door")
}

/// Makes the socket of epoch `epoch` in an AZ, and removes those of earlier writers.
pub fn listen(az: &Path, epoch: u64, file_mode: u32) -> io::Result<Listener> {
    let directory = open_directory(az)?;
    let name = name_of(epoch);
    for entry in std::fs::read_dir(az)? {
        let other = entry?.file_name();
        let number = other.to_str().and_then(|other| other.strip_prefix("lock-")?.strip_suffix(".door")?.parse().ok());
        if number.is_some_and(|number: u64| number <= epoch) {
            rustix::fs::unlinkat(&directory, &other, AtFlags::empty())?;
        }
    }
    let socket = os::socket::bind(&directory, az, &name)?;
    // Connecting to the control socket requires write permission. Grant it to users who may read the slots' files, so
    // that they can become members.
    rustix::fs::chmodat(&directory, &name, os::mode(file_mode | (file_mode & 0o044) >> 1), AtFlags::empty())?;
    // Give the socket to the volume's owner, who may then send requests to a writer that runs as root.
    Owner::of(&directory)?.take_socket(&directory, &name)?;
    rustix::net::listen(&socket, WAITING_MAX)?;
    let file = rustix::fs::statat(&directory, &name, AtFlags::SYMLINK_NOFOLLOW)?;
    Ok(Listener { socket, az: az.to_path_buf(), name, owner: file.st_uid, file })
}

/// Whether the socket of epoch `epoch` is in the AZ.
pub fn is_in(az: &Path, epoch: u64) -> bool {
    az.join(name_of(epoch)).symlink_metadata().is_ok()
}

impl Drop for Listener {
    fn drop(&mut self) {
        // Errors are ignored: a leftover socket answers nobody, and the next writer removes it.
        let path = self.az.join(&self.name);
        if rustix::fs::lstat(&path).is_ok_and(|now| (now.st_dev, now.st_ino) == (self.file.st_dev, self.file.st_ino)) {
            let _ = rustix::fs::unlink(&path);
        }
    }
}

/// AZs, each with the socket that takes the place of its present one.
type SocketChanges = Vec<(PathBuf, Option<Listener>)>;

/// Closes sockets, and removes their files.
fn remove(sockets: impl Iterator<Item = Listener>, timeout: Duration) {
    clean_up(sockets.map(|socket| (socket.az.clone(), move || drop(socket))), timeout);
}

/// Serves the control sockets of all AZs. Dropping the server stops it, and removes the sockets.
pub struct ControlServer {
    /// A pipe to the server's thread. Writing a byte announces `new` changes, and closing the pipe ends the thread.
    wake: Option<io::PipeWriter>,
    new: Arc<Mutex<SocketChanges>>,
    closed: crossbeam_channel::Receiver<()>,
    thread: std::thread::ThreadId,
}

impl ControlServer {
    /// Starts the server. Requests are answered in order, except those for the status and for a key change. The
    /// threads sleep while idle. `admit` gets the connection and the first message of a member.
    pub(crate) fn open(
        mut sockets: Vec<Listener>,
        answer: impl Fn(Request) -> Answer + Send + Sync + 'static,
        admit: impl Fn(&OwnedFd, MemberMessage) -> Result<(), String> + Send + 'static,
    ) -> io::Result<ControlServer> {
        let (woken, wake) = io::pipe()?;
        let new = Arc::<Mutex<SocketChanges>>::default();
        let taken = new.clone();
        let (open, closed) = crossbeam_channel::bounded::<()>(0);
        let serving = move || {
            // The thread holds the sender of the channel `closed` until it ends. The channel thus disconnects only
            // after the sockets are removed.
            let _open = open;
            let answer = Arc::new(answer);
            let mut queues = [(); 2].map(|()| RequestQueue { answer: answer.clone(), queue: None });
            serve(&mut sockets, &taken, &woken, &mut |connection, owner| {
                serve_one(connection, owner, &mut queues, &admit)
            });
            remove(sockets.into_iter(), REMOVAL_TIMEOUT);
        };
        let thread = panics::spawn("quorate-door", Some(STACK), serving)?;
        Ok(ControlServer { wake: Some(wake), new, closed, thread: thread.thread().id() })
    }

    /// Replaces the server's socket in an AZ, or removes it.
    pub fn set(&self, az: &Path, socket: Option<Listener>) {
        self.new.lock().push((az.into(), socket));
        if let Some(mut wake) = self.wake.as_ref() {
            let _ = wake.write_all(b"+");
        }
    }
}

impl Drop for ControlServer {
    fn drop(&mut self) {
        drop(self.wake.take());
        // Do not wait for the server's thread if this is that thread. That happens when a request drops the volume's
        // last handle, and so closes the volume.
        if self.thread != std::thread::current().id() {
            let _ = self.closed.recv_timeout(REMOVAL_TIMEOUT);
        }
    }
}

fn serve(
    sockets: &mut Vec<Listener>,
    new: &Mutex<SocketChanges>,
    mut woken: &io::PipeReader,
    serve_one: &mut dyn FnMut(OwnedFd, u32) -> io::Result<()>,
) {
    loop {
        for (az, socket) in std::mem::take(&mut *new.lock()) {
            remove(sockets.extract_if(.., |old| old.az == az), Duration::ZERO);
            sockets.extend(socket);
        }
        let mut all: Vec<PollFd<'_>> = vec![PollFd::new(woken, PollFlags::IN)];
        all.extend(sockets.iter().map(|socket| PollFd::new(&socket.socket, PollFlags::IN)));
        match rustix::event::poll(&mut all, None) {
            Err(Errno::INTR) => continue,
            Err(_) => return,
            Ok(_) if !all[0].revents().is_empty() => match woken.read(&mut [0]) {
                Ok(1..) => continue,
                Ok(0) | Err(_) => return,
            },
            Ok(_) => (),
        }
        let is_ready: Vec<bool> = all[1..].iter().map(|fd| !fd.revents().is_empty()).collect();
        for (socket, _) in sockets.iter().zip(is_ready).filter(|(_, is_ready)| *is_ready) {
            match os::socket::accept(&socket.socket) {
                // A process that hangs up early gets no answer.
                Ok(connection) => drop(serve_one(connection, socket.owner)),
                Err(Errno::AGAIN | Errno::INTR | Errno::CONNABORTED) => (),
                Err(_) => clock::sleep(ACCEPT_RETRY_DELAY),
            }
        }
    }
}

fn serve_one(
    connection: OwnedFd,
    owner: u32,
    queues: &mut [RequestQueue; 2],
    admit: &impl Fn(&OwnedFd, MemberMessage) -> Result<(), String>,
) -> io::Result<()> {
    set_socket_timeout(&connection, Timeout::Recv, Some(REQUEST_TIMEOUT))?;
    let is_permitted = || peer(&connection).map(|peer| [0, owner].contains(&peer.uid));
    let [requests, key_changes] = queues;
    let refusal = match (receive(&connection, true)?.0, ON_TRANSACTION.get()) {
        (Packet::Member(hello), _) => match panics::caught(|| admit(&connection, hello)).flatten() {
            Ok(()) => return Ok(()),
            Err(why) => why,
        },
        (Packet::Request(Request::Status), _) => return reply(&*requests.answer, &connection, Request::Status),
        _ if !is_permitted()? => "only the volume's owner and root may send requests".into(),
        (Packet::Request(request @ Request::Rekey { .. }), _) => return key_changes.add(connection, request),
        (Packet::Request(request), _) => return requests.add(connection, request),
        (Packet::Transaction(name), Some(admit)) => {
            return panics::caught(|| admit(&name, connection)).map_err(io::Error::other);
        }
        _ => "this is not a valid request".into(),
    };
    refuse(&connection, refusal)
}

fn refuse(connection: &OwnedFd, why: String) -> io::Result<()> {
    send(connection, &Packet::Answer(Err(Reason::new(ErrorKind::Other, why))), None)
}

type Answerer = dyn Fn(Request) -> Answer + Send + Sync;

/// The queue of control socket requests that may take long. The first one starts a separate thread for them, so that a
/// busy process is not mistaken for a hung one.
struct RequestQueue {
    answer: Arc<Answerer>,
    queue: Option<SyncSender<(OwnedFd, Request)>>,
}

impl RequestQueue {
    fn add(&mut self, connection: OwnedFd, request: Request) -> io::Result<()> {
        if self.queue.is_none() {
            let (queue, waiting) = sync_channel::<(OwnedFd, Request)>(WAITING_MAX as usize);
            let answer = self.answer.clone();
            // A process that hangs up early gets no answer.
            let work = move || {
                for (connection, request) in waiting {
                    let _ = reply(&*answer, &connection, request);
                }
            };
            if start_thread("quorate-requests", STACK, Duration::ZERO, work).is_ok() {
                self.queue = Some(queue);
            }
        }
        let Some(queue) = &self.queue else { return reply(&*self.answer, &connection, request) };
        match queue.try_send((connection, request)) {
            Ok(()) => Ok(()),
            Err(TrySendError::Full((connection, _)) | TrySendError::Disconnected((connection, _))) => {
                refuse(&connection, format!("{WAITING_MAX} requests are already waiting; try again later"))
            }
        }
    }
}

fn reply(answer: &Answerer, connection: &OwnedFd, request: Request) -> io::Result<()> {
    match panics::caught(|| answer(request)) {
        Ok(answer) => send(connection, &Packet::Answer(answer), None),
        Err(why) => refuse(connection, why),
    }
}

/// Connects to the control socket of `epoch` in an AZ. `timeout` is the timeout for connecting and for each received
/// message.
pub fn connect(az: &Path, epoch: u64, timeout: Duration) -> io::Result<OwnedFd> {
    os::socket::connect(&open_directory(az)?, az, &name_of(epoch), timeout)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::engine::control::{self, answer, connection::PACKET_MAX};
    use std::os::unix::fs::FileTypeExt;

    const TIMEOUT: Duration = Duration::from_secs(60);

    fn server(az: &Path, epoch: u64) -> ControlServer {
        let perform = |request| match request {
            Request::Snapshot { name } if name == "long" => answer("x".repeat(PACKET_MAX - 8)),
            Request::Snapshot { name } if name != "no" => answer(name.to_uppercase()),
            _ => Err(Reason::new(ErrorKind::Invalid, "refused")),
        };
        ControlServer::open(vec![listen(az, epoch, 0o600).unwrap()], perform, |_, _| Ok(())).unwrap()
    }

    fn ask(az: &Path, epoch: u64, name: &str, timeout: Duration) -> io::Result<Result<String, Reason>> {
        control::ask(az, epoch, &Request::Snapshot { name: name.into() }, timeout)
    }

    fn sockets(az: &Path) -> usize {
        let entries = std::fs::read_dir(az).unwrap();
        entries.filter(|entry| entry.as_ref().unwrap().file_type().unwrap().is_socket()).count()
    }

    #[test]
    fn a_server_answers_below_a_long_path_and_leaves_nothing() {
        let temp = tempfile::tempdir_in(env!("CARGO_MANIFEST_DIR")).unwrap();
        let az = temp.path().join("a".repeat(200));
        std::fs::create_dir(&az).unwrap();
        let open = server(&az, 7);
        assert_eq!(ask(&az, 7, "hello", TIMEOUT).unwrap(), Ok("HELLO".into()));
        assert_eq!(ask(&az, 7, "no", TIMEOUT).unwrap(), Err(Reason::new(ErrorKind::Invalid, "refused")));
        assert_eq!(ask(&az, 7, "long", TIMEOUT).unwrap().unwrap().len(), PACKET_MAX - 8);
        assert!(ask(&az, 7, &"x".repeat(PACKET_MAX), TIMEOUT).is_err());
        assert!(ask(&az, 8, "hello", TIMEOUT).is_err());
        drop(open);
        assert_eq!(sockets(&az), 0);
        assert!(ask(&az, 7, "hello", TIMEOUT).is_err());
    }

    #[test]
    fn the_status_is_answered_while_another_request_takes_long() {
        let temp = tempfile::tempdir_in(env!("CARGO_MANIFEST_DIR")).unwrap();
        let (release, released) = crossbeam_channel::bounded::<()>(0);
        let perform = move |request| answer(request == Request::Status || released.recv().is_ok());
        let _open = ControlServer::open(vec![listen(temp.path(), 1, 0o600).unwrap()], perform, |_, _| Ok(())).unwrap();
        let long = connect(temp.path(), 1, TIMEOUT).unwrap();
        send(&long, &Packet::Request(Request::Metrics), None).unwrap();
        assert_eq!(control::ask(temp.path(), 1, &Request::Status, TIMEOUT).unwrap(), Ok(true));
        release.send(()).unwrap();
        assert_eq!(receive(&long, true).unwrap().0, Packet::Answer(answer(true)));
    }

    #[test]
    fn silence_and_wrong_messages_disturb_nobody() {
        let temp = tempfile::tempdir_in(env!("CARGO_MANIFEST_DIR")).unwrap();
        let _open = server(temp.path(), 1);
        let connect = || connect(temp.path(), 1, TIMEOUT).unwrap();
        let silent = connect();
        for message in [&b"x"[..], &[0xFF; 64], &[0; 64]] {
            let socket = connect();
            os::socket::send(&socket, &[io::IoSlice::new(message)], None).unwrap();
        }
        assert_eq!(ask(temp.path(), 1, "hello", TIMEOUT).unwrap(), Ok("HELLO".into()));
        drop(silent);
    }

    #[test]
    fn a_socket_that_was_deleted_does_not_remove_its_successor() {
        let temp = tempfile::tempdir_in(env!("CARGO_MANIFEST_DIR")).unwrap();
        let deleted = listen(temp.path(), 3, 0o600).unwrap();
        std::fs::remove_file(temp.path().join(name_of(3))).unwrap();
        let _open = server(temp.path(), 3);
        drop(deleted);
        assert_eq!(ask(temp.path(), 3, "hello", TIMEOUT).unwrap(), Ok("HELLO".into()));
    }

    #[test]
    fn the_socket_of_a_dead_writer_is_removed_by_the_next_one() {
        let temp = tempfile::tempdir_in(env!("CARGO_MANIFEST_DIR")).unwrap();
        std::mem::forget(listen(temp.path(), 3, 0o600).unwrap());
        let _open = server(temp.path(), 4);
        assert_eq!(sockets(temp.path()), 1);
        assert_eq!(ask(temp.path(), 4, "hello", TIMEOUT).unwrap(), Ok("HELLO".into()));
    }
}
