//! A server for protocols with one short request on each connection. It waits for all requests at once, so a client that sends
//! nothing holds up nobody. It answers one after the other.

use crate::context::warn;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use std::io::{self, ErrorKind, Read};
use std::net::{TcpListener, TcpStream};
use std::os::fd::BorrowedFd;
use std::time::{Duration, Instant};

/// The time that a client gets for its request, and for taking the answer.
const REQUEST_TIME: Duration = Duration::from_secs(10);
const ANSWER_TIME: Duration = Duration::from_secs(2);
/// The pause after the kernel has refused a call.
const PAUSE: Duration = Duration::from_secs(1);

pub struct RequestLoop {
    /// For messages.
    pub name: &'static str,
    pub request_bytes_max: usize,
    /// The clients that have not finished their request. A further one takes the place of the oldest.
    pub clients_max: usize,
    pub is_complete: fn(&[u8]) -> bool,
}

struct WaitingClient {
    stream: TcpStream,
    request: Vec<u8>,
    deadline: Instant,
}

impl RequestLoop {
    /// Answers until `stop` can be read. The listener must not block.
    pub fn run(&self, listener: &TcpListener, stop: Option<BorrowedFd<'_>>, mut respond: impl FnMut(&[u8]) -> Vec<u8>) {
        let mut clients: Vec<WaitingClient> = Vec::new();
        loop {
            let mut waited: Vec<PollFd<'_>> =
                clients.iter().map(|client| PollFd::new(&client.stream, PollFlags::IN)).collect();
            waited.push(PollFd::new(listener, PollFlags::IN));
            waited.extend(stop.iter().map(|stop| PollFd::new(stop, PollFlags::IN)));
            let left = clients.first().map(|oldest| oldest.deadline.saturating_duration_since(Instant::now()));
            let polled = poll(&mut waited, left.and_then(|left| Timespec::try_from(left).ok()).as_ref());
            let ready: Vec<bool> = waited.iter().map(|waited| !waited.revents().is_empty()).collect();
            if stop.is_some() && ready.last() == Some(&true) {
                return;
            }
            // One answer a turn, so that a stop waits for no more.
            let mut has_answered = false;
            let mut ready = ready.into_iter();
            clients.retain_mut(|client| {
                if has_answered {
                    return true;
                }
                let is_complete = if ready.next() == Some(true) { self.read(client) } else { Some(false) };
                has_answered = is_complete == Some(true);
                if has_answered {
                    // A client that hangs up or is too slow gets no answer.
                    drop(send(&client.stream, &respond(&client.request)));
                }
                is_complete == Some(false) && Instant::now() < client.deadline
            });
            match polled.map_err(io::Error::from).and_then(|_| accept(listener)) {
                Ok(client) => {
                    clients.drain(..clients.len().saturating_sub(self.clients_max - 1));
                    clients.push(client);
                }
                Err(e) if matches!(e.kind(), ErrorKind::WouldBlock | ErrorKind::Interrupted) => (),
                Err(e) => {
                    warn(format!("{} cannot accept a client: {e}", self.name));
                    std::thread::sleep(PAUSE);
                }
            }
        }
    }

    /// Takes what has arrived, and returns whether the request is complete. None if the client has hung up, or sends too much.
    fn read(&self, client: &mut WaitingClient) -> Option<bool> {
        let room = self.request_bytes_max - client.request.len();
        match (&client.stream).take(room as u64).read_to_end(&mut client.request) {
            _ if (self.is_complete)(&client.request) => Some(true),
            Err(e) if e.kind() == ErrorKind::WouldBlock => Some(false),
            _ => None,
        }
    }
}

fn accept(listener: &TcpListener) -> io::Result<WaitingClient> {
    let (stream, _) = listener.accept()?;
    stream.set_nonblocking(true)?;
    Ok(WaitingClient { stream, request: Vec::new(), deadline: Instant::now() + REQUEST_TIME })
}

fn send(stream: &TcpStream, mut rest: &[u8]) -> io::Result<()> {
    let deadline = Instant::now() + ANSWER_TIME;
    stream.set_nonblocking(false)?;
    while !rest.is_empty() {
        // A time of zero is an error.
        stream.set_write_timeout(Some(deadline.saturating_duration_since(Instant::now())))?;
        rest = &rest[rustix::io::retry_on_intr(|| rustix::io::write(stream, rest))?..];
    }
    Ok(())
}
