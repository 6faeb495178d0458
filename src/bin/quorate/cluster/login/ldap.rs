//! Answers PostgreSQL's question whether a password is right. Of LDAP (RFC 4511) that takes only the simple bind.

use crate::cluster::error::ClusterError;
use crate::cluster::isolation::Isolation;
use crate::request_loop::RequestLoop;
use std::io;
use std::net::{Ipv4Addr, SocketAddr, TcpListener};

const LDAP: RequestLoop = RequestLoop {
    name: "the token port",
    request_bytes_max: 1024,
    clients_max: 256,
    is_complete: |request| element(request, SEQUENCE).is_some(),
};

const SEQUENCE: u8 = 0x30;
const INTEGER: u8 = 0x02;
const OCTETS: u8 = 0x04;
const ENUMERATED: u8 = 0x0a;
const BIND_REQUEST: u8 = 0x60;
const BIND_RESPONSE: u8 = 0x61;
const SIMPLE_PASSWORD: u8 = 0x80;
const INVALID_CREDENTIALS: u8 = 49;

/// Listens on loopback as long as the process lives, and returns the port. `is_right` gets a user and a password.
pub fn listen(
    isolation: &Isolation,
    is_right: impl Fn(&[u8], &[u8]) -> bool + Send + 'static,
) -> Result<u16, ClusterError> {
    let start = || {
        let listener = TcpListener::from(isolation.socket()?);
        rustix::net::bind(&listener, &SocketAddr::from((Ipv4Addr::LOCALHOST, 0)))?;
        rustix::net::listen(&listener, libc::SOMAXCONN)?;
        listener.set_nonblocking(true)?;
        let port = listener.local_addr()?.port();
        // Without an answer the server refuses the login, and logs why.
        let answer = move || LDAP.run(&listener, None, |request| response(request, &is_right).unwrap_or_default());
        std::thread::Builder::new().name("tokens".into()).spawn(answer)?;
        Ok(port)
    };
    start().map_err(|e: io::Error| ClusterError::new(format!("cannot listen on 127.0.0.1 to check tokens: {e}")))
}

/// None if the request is no simple bind.
fn response(request: &[u8], is_right: &impl Fn(&[u8], &[u8]) -> bool) -> Option<Vec<u8>> {
    let (message, _) = element(request, SEQUENCE)?;
    let (id, rest) = element(message, INTEGER).filter(|(id, _)| id.len() <= 4)?;
    let (bind, _) = element(rest, BIND_REQUEST)?;
    let (_version, rest) = element(bind, INTEGER)?;
    let (name, rest) = element(rest, OCTETS)?;
    let (password, _) = element(rest, SIMPLE_PASSWORD)?;
    let result = if is_right(name.strip_prefix(b"cn=")?, password) { 0 } else { INVALID_CREDENTIALS };
    let head = [SEQUENCE, id.len() as u8 + 11, INTEGER, id.len() as u8];
    Some([&head, id, &[BIND_RESPONSE, 7, ENUMERATED, 1, result, OCTETS, 0, OCTETS, 0]].concat())
}

/// The contents of the first element and what follows it, if it is whole and has this tag.
fn element(bytes: &[u8], tag: u8) -> Option<(&[u8], &[u8])> {
    let (first, rest) = bytes.strip_prefix(&[tag])?.split_first()?;
    let (length, rest) = match usize::from(*first) {
        short @ ..=0x7f => (short, rest),
        long @ 0x81..=0x84 => {
            let (digits, rest) = rest.split_at_checked(long - 0x80)?;
            (digits.iter().fold(0, |length, digit| length << 8 | usize::from(*digit)), rest)
        }
        _ => return None,
    };
    rest.split_at_checked(length)
}

#[cfg(test)]
mod tests {
    use super::*;

    const BIND: &[u8] = b"\x30\x14\x02\x01\x07\x60\x0f\x02\x01\x03\x04\x06cn=ada\x80\x02pw";

    #[test]
    fn only_a_whole_bind_with_the_right_password_succeeds() {
        let is_right = |user: &[u8], password: &[u8]| user == b"ada" && password == b"pw";
        let with =
            |result: u8| Some([b"\x30\x0c\x02\x01\x07\x61\x07\x0a\x01", &[result][..], b"\x04\0\x04\0"].concat());
        assert_eq!(response(BIND, &is_right), with(0));
        assert_eq!(response(&[b"\x30\x84\0\0\0", &BIND[1..]].concat(), &is_right), with(0));
        assert_eq!(response(&[&BIND[..BIND.len() - 1], b"x"].concat(), &is_right), with(49));
        assert_eq!(response(b"\x30\x05\x02\x01\x02\x42\x00", &is_right), None);
        assert_eq!(response(b"\x30\x84\xff\xff\xff\xff", &is_right), None);
        for length in 0..BIND.len() {
            assert_eq!(response(&BIND[..length], &is_right), None);
        }
    }

    #[test]
    fn no_request_succeeds_without_the_name_and_the_password() {
        for request in crate::dev::random::mutations(BIND) {
            let answer = response(&request, &|user, password| user == b"ada" && password == b"pw").unwrap_or_default();
            let has = |part: &[u8]| request.windows(part.len()).any(|found| found == part);
            assert!(!answer.ends_with(b"\0\x04\0\x04\0") || has(b"cn=ada") && has(b"pw"), "{request:?}");
            assert!(answer.is_empty() || element(&answer, SEQUENCE).is_some_and(|(_, rest)| rest.is_empty()));
        }
    }
}
