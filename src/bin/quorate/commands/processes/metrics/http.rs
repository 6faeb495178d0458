//! A small HTTP server that only answers GET and HEAD.

use crate::request_loop::RequestLoop;
use std::net::TcpListener;
use std::os::fd::BorrowedFd;

const HTTP: RequestLoop = RequestLoop {
    name: "the metrics server",
    request_bytes_max: 16 << 10,
    clients_max: 32,
    is_complete: |request| request.windows(4).any(|end| end == b"\r\n\r\n"),
};
/// The most headers of a request.
const HEADERS_MAX: usize = 100;

const TEXT: &str = "text/plain; version=0.0.4";
const HTML: &str = "text/html; charset=utf-8";
const HEADERS: &str = "Cache-Control: no-store\r\nVary: Accept\r\nX-Content-Type-Options: nosniff\r\n\
    Content-Security-Policy: default-src 'none'; style-src 'unsafe-inline'; img-src data:\r\nConnection: close";

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Resource {
    Metrics,
    StatusPage,
    /// Whether the writer endpoint serves.
    Primary,
    /// Whether the reader endpoint does.
    Replica,
}

/// Answers with the texts of `get`, or with 503 without one, until `stop` can be read. The listener must not block.
pub fn serve(listener: &TcpListener, stop: Option<BorrowedFd<'_>>, mut get: impl FnMut(Resource) -> Option<String>) {
    HTTP.run(listener, stop, |request| response(request, &mut get).into());
}

/// The root has the page for a browser, and the metrics for all others.
fn route(request: &[u8]) -> Option<Resource> {
    let mut headers = [httparse::EMPTY_HEADER; HEADERS_MAX];
    let mut parsed = httparse::Request::new(&mut headers);
    parsed.parse(request).ok().filter(|_| matches!(parsed.method, Some("GET" | "HEAD")))?;
    let takes_html = |header: &httparse::Header<'_>| {
        header.name.eq_ignore_ascii_case("accept") && String::from_utf8_lossy(header.value).contains("text/html")
    };
    match parsed.path?.split('?').next()? {
        "/primary" => Some(Resource::Primary),
        "/replica" => Some(Resource::Replica),
        "/status" => Some(Resource::StatusPage),
        "/" if parsed.headers.iter().any(takes_html) => Some(Resource::StatusPage),
        "/" | "/metrics" => Some(Resource::Metrics),
        _ => None,
    }
}

fn response(request: &[u8], get: impl FnOnce(Resource) -> Option<String>) -> String {
    let (status, kind, body) = match route(request).map(|resource| (resource, get(resource))) {
        Some((Resource::StatusPage, Some(body))) => ("200 OK", HTML, body),
        Some((_, Some(body))) => ("200 OK", TEXT, body),
        Some((_, None)) => ("503 Service Unavailable", TEXT, "no\n".into()),
        None => ("404 Not Found", TEXT, "not found; try /metrics or /status\n".into()),
    };
    let len = body.len();
    let body = if request.starts_with(b"HEAD ") { "" } else { &body };
    format!("HTTP/1.1 {status}\r\nContent-Type: {kind}\r\nContent-Length: {len}\r\n{HEADERS}\r\n\r\n{body}")
}

#[cfg(test)]
mod tests {
    use super::*;
    use Resource::{Metrics, StatusPage};
    use std::io::{self, Read, Write};
    use std::net::TcpStream;
    use std::os::fd::AsFd;

    #[test]
    fn head_gets_the_headers_of_get_whatever_is_asked() {
        for rest in crate::dev::random::mutations(b"/status?a HTTP/1.1\r\nAccept: text/html\r\n\r\n") {
            let [get, head] =
                ["GET ", "HEAD "].map(|method| response(&[method.as_bytes(), &rest].concat(), |_| Some("page".into())));
            assert!(head.ends_with("\r\n\r\n"));
            assert!(matches!(get.strip_prefix(&head), Some("page" | "not found; try /metrics or /status\n")), "{get}");
        }
    }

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
            assert_eq!(route(format!("{request}\r\n\r\n").as_bytes()), resource, "{request}");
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
            scope.spawn(|| serve(&listener, Some(stopped.as_fd()), |resource| Some(format!("{resource:?}"))));
            let mut silent: Vec<TcpStream> = (0..HTTP.clients_max).map(|_| connect()).collect();
            let ask = |stream: &mut TcpStream| {
                stream.write_all(b"GET /status HTTP/1.1\r\n\r\n").unwrap();
                assert!(io::read_to_string(stream).unwrap().ends_with("\r\n\r\nStatusPage"));
            };
            ask(&mut connect());
            assert_eq!(silent[0].read(&mut [0]).unwrap(), 0);
            ask(&mut silent[1]);
            silent[2].write_all(&[b'x'; HTTP.request_bytes_max]).unwrap();
            assert_eq!(silent[2].read(&mut [0]).unwrap(), 0);
        });
    }
}
