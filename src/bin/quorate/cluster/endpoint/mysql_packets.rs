//! The first packets of the protocol of MariaDB and MySQL. No I/O.

use super::refusal::LoginRefusal;
use std::net::SocketAddr;

pub const HEADER_LEN: usize = 4;
/// The longest first packet of either side. A client's attributes may take 64 KiB.
const PAYLOAD_MAX: usize = 72 << 10;
const CLIENT_SSL: u16 = 0x0800;

/// The contents of a server's first packet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Greeting {
    Hello {
        thread_id: u32,
    },
    Stopping,
    /// It has too many clients.
    Full,
    /// Any other error, which the client must see.
    ForClient,
}

/// The length of the payload, if the header is that of a packet with this number.
pub fn payload_len(header: [u8; HEADER_LEN], number: u8) -> Option<usize> {
    let [l0, l1, l2, found] = header;
    let len = u32::from_le_bytes([l0, l1, l2, 0]) as usize;
    (found == number && len <= PAYLOAD_MAX).then_some(len)
}

pub fn greeting(payload: &[u8]) -> Greeting {
    match payload {
        [10, rest @ ..] => {
            let after_version = rest.splitn(2, |byte| *byte == 0).nth(1).and_then(<[u8]>::first_chunk);
            after_version.map_or(Greeting::ForClient, |id| Greeting::Hello { thread_id: u32::from_le_bytes(*id) })
        }
        [0xff, low, high, ..] => match u16::from_le_bytes([*low, *high]) {
            1040 => Greeting::Full,
            1053 => Greeting::Stopping,
            _ => Greeting::ForClient,
        },
        _ => Greeting::ForClient,
    }
}

/// Whether a client's first packet announces TLS.
pub fn asks_for_tls(payload: &[u8]) -> bool {
    payload.first_chunk().is_some_and(|flags| u16::from_le_bytes(*flags) & CLIENT_SSL != 0)
}

/// An error packet with this number. In place of the greeting, which is number 0, it has no SQLSTATE.
pub fn error(refusal: &LoginRefusal, number: u8) -> Vec<u8> {
    let state = if number == 0 { "" } else { "#08004" };
    let payload = [&[0xff][..], &refusal.mysql_code().to_le_bytes(), format!("{state}{refusal}").as_bytes()].concat();
    let [l0, l1, l2, _] = (payload.len() as u32).to_le_bytes();
    [&[l0, l1, l2, number][..], &payload].concat()
}

/// The header of the PROXY protocol, which tells MariaDB the client's address.
pub fn proxy_header(client: SocketAddr, endpoint: SocketAddr) -> String {
    let (from, to) = (client.ip().to_canonical(), endpoint.ip().to_canonical());
    let family = if from.is_ipv4() { "TCP4" } else { "TCP6" };
    format!("PROXY {family} {from} {to} {} {}\r\n", client.port(), endpoint.port())
}
