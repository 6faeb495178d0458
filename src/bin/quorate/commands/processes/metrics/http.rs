//! A small HTTP server that only answers GET. It waits for all requests at once, and answers one after the other.

use crate::context::warn;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use std::io::{self, ErrorKind, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::os::fd::BorrowedFd;
use std::time::{Duration, Instant};

/// The time and the bytes that a client gets for its request, and the time for taking the answer.
const REQUEST_TIME: Duration = Duration::from_secs(10);
const REQUEST_BYTES: usize = 16 << 10;
const ANSWER_TIME: Duration = Duration::from_secs(2);
/// The clients that have not finished their request. A further one takes the place of the oldest.
const CLIENTS_MAX: usize = 32;
/// The pause after the kernel has refused a call.
const PAUSE: Duration = Duration::from_secs(1);

const TEXT: &str = "text/plain; version=0.0.4";
const HTML: &str = "text/html; charset=utf-8";
const HEADERS: &str = "Cache-Control: no-store\r\nVary: Accept\r\nX-Content-Type-Options: nosniff\r\n\
    Content-Security-Policy: default-src 'none'; style-src 'unsafe-inline'; img-src data:\r\nConnection: close";

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Resource {
    Metrics,
    StatusPage,
}

struct HttpClient {
    stream: TcpStream,
    request: Vec<u8>,
    deadline: Instant,
}

/// Answers with the texts of `get` until `stop` can be read. The listener must not block.
pub fn serve(listener: &TcpListener, stop: Option<BorrowedFd<'_>>, mut get: impl FnMut(Resource) -> String) {
    let mut clients: Vec<HttpClient> = Vec::new();
    loop {
        let mut waited: Vec<PollFd<'_>> = stop.iter().map(|stop| PollFd::new(stop, PollFlags::IN)).collect();
        waited.push(PollFd::new(listener, PollFlags::IN));
        waited.extend(clients.iter().map(|client| PollFd::new(&client.stream, PollFlags::IN)));
        let left = clients.first().map(|oldest| oldest.deadline.saturating_duration_since(Instant::now()));
        let polled = poll(&mut waited, left.and_then(|left| Timespec::try_from(left).ok()).as_ref());
        if stop.is_some() && !waited[0].revents().is_empty() {
            return;
        }
        // One answer a turn, so that a stop waits for no more.
        let mut asked = None;
        clients.retain_mut(|client| {
            if asked.is_some() {
                return true;
            }
            match client.read() {
                Ok(true) => asked = client.stream.try_clone().ok().map(|stream| (stream, route(&client.request))),
                Ok(false) => return Instant::now() < client.deadline,
                Err(_) => (),
            }
            false
        });
        if let Some((stream, resource)) = asked {
            // A client that hangs up or is too slow gets no answer.
            drop(answer(stream, resource.map(|resource| (resource, get(resource)))));
        }
        match polled.map_err(io::Error::from).and_then(|_| accept(listener)) {
            Ok(client) => {
                clients.drain(..clients.len().saturating_sub(CLIENTS_MAX - 1));
                clients.push(client);
            }
            Err(e) if matches!(e.kind(), ErrorKind::WouldBlock | ErrorKind::Interrupted) => (),
            Err(e) => {
                warn(format!("the metrics' address takes no client: {e}"));
                std::thread::sleep(PAUSE);
            }
        }
    }
}

fn accept(listener: &TcpListener) -> io::Result<HttpClient> {
    let (stream, _) = listener.accept()?;
    stream.set_nonblocking(true)?;
    Ok(HttpClient { stream, request: Vec::new(), deadline: Instant::now() + REQUEST_TIME })
}

impl HttpClient {
    /// Takes what has arrived. Returns whether the request is complete.
    fn read(&mut self) -> io::Result<bool> {
        let room = REQUEST_BYTES - self.request.len();
        let read = (&self.stream).take(room as u64).read_to_end(&mut self.request);
        match read {
            _ if self.request.windows(4).any(|end| end == b"\r\n\r\n") => Ok(true),
            Err(e) if e.kind() == ErrorKind::WouldBlock => Ok(false),
            // The client has hung up, or its request is too long.
            _ => Err(ErrorKind::InvalidData.into()),
        }
    }
}

/// The root has the page for a browser, and the metrics for all others.
fn route(request: &[u8]) -> Option<Resource> {
    let request = String::from_utf8_lossy(request);
    let path = request.strip_prefix("GET ")?.split([' ', '?']).next()?;
    let takes_html = |line: &str| line.starts_with("accept:") && line.contains("text/html");
    match path {
        "/status" => Some(Resource::StatusPage),
        "/" if request.to_ascii_lowercase().lines().any(takes_html) => Some(Resource::StatusPage),
        "/" | "/metrics" => Some(Resource::Metrics),
        _ => None,
    }
}

fn answer(mut stream: TcpStream, found: Option<(Resource, String)>) -> io::Result<()> {
    let (status, kind, body) = match found {
        Some((Resource::Metrics, body)) => ("200 OK", TEXT, body),
        Some((Resource::StatusPage, body)) => ("200 OK", HTML, body),
        None => ("404 Not Found", TEXT, "ask for /metrics or /status\n".into()),
    };
    let len = body.len();
    let text = format!("HTTP/1.1 {status}\r\nContent-Type: {kind}\r\nContent-Length: {len}\r\n{HEADERS}\r\n\r\n{body}");
    let deadline = Instant::now() + ANSWER_TIME;
    let mut rest = text.as_bytes();
    stream.set_nonblocking(false)?;
    while !rest.is_empty() {
        // A time of zero is an error.
        stream.set_write_timeout(Some(deadline.saturating_duration_since(Instant::now())))?;
        rest = &rest[rustix::io::retry_on_intr(|| rustix::io::write(&stream, rest))?..];
    }
    stream.flush()
}

#[cfg(test)]
mod tests {
    use super::*;
    use Resource::{Metrics, StatusPage};
    use std::os::fd::AsFd;

    #[test]
    fn only_a_browser_gets_the_page_at_the_root() {
        let cases = [
            ("GET / HTTP/1.1\r\nAccept: */*", Some(Metrics)),
            ("GET / HTTP/1.1\r\nACCEPT: text/html,*/*", Some(StatusPage)),
            ("GET /metrics?x HTTP/1.1\r\nAccept: text/html", Some(Metrics)),
            ("GET /status HTTP/1.1", Some(StatusPage)),
            ("POST /status HTTP/1.1", None),
            ("GET /status/x HTTP/1.1", None),
            ("", None),
        ];
        for (request, resource) in cases {
            assert_eq!(route(request.as_bytes()), resource, "{request}");
        }
    }

    #[test]
    fn silent_clients_hold_up_nobody_and_the_oldest_gives_way() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        listener.set_nonblocking(true).unwrap();
        let connect = || TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        let (stopped, stop) = io::pipe().unwrap();
        std::thread::scope(|scope| {
            let _stop = stop;
            scope.spawn(|| serve(&listener, Some(stopped.as_fd()), |resource| format!("{resource:?}")));
            let mut silent: Vec<TcpStream> = (0..CLIENTS_MAX).map(|_| connect()).collect();
            let ask = |stream: &mut TcpStream| {
                stream.write_all(b"GET /status HTTP/1.1\r\n\r\n").unwrap();
                assert!(io::read_to_string(stream).unwrap().ends_with("\r\n\r\nStatusPage"));
            };
            ask(&mut connect());
            assert_eq!(silent[0].read(&mut [0]).unwrap(), 0);
            ask(&mut silent[1]);
            silent[2].write_all(&[b'x'; REQUEST_BYTES]).unwrap();
            assert_eq!(silent[2].read(&mut [0]).unwrap(), 0);
        });
    }
}
