//! The first packets of PostgreSQL's protocol. No I/O.

use super::refusal::LoginRefusal;

pub const SSL_REQUEST: [u8; 8] = [0, 0, 0, 8, 4, 210, 22, 47];
/// The first byte of a TLS handshake. No length of a packet begins so.
pub const TLS_HANDSHAKE: u8 = 0x16;
/// The server takes no longer first packet.
const PACKET_MAX: usize = 10_004;
/// A longer message in a server's first answer is not looked into.
const MESSAGE_MAX: usize = 30_000;

/// The request in a client's first packet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FirstPacket {
    Tls,
    GssEncryption,
    Cancel,
    Startup,
}

/// The meaning of a server's first answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FirstAnswer {
    Incomplete,
    /// It starts, recovers or stops.
    NotReady,
    /// It has too many clients.
    Full,
    /// The login goes on, or has failed for a cause that the client must see.
    ForClient,
}

/// The kind and the whole length of a packet that begins with these bytes.
pub fn first_packet(head: [u8; 8]) -> Result<(FirstPacket, usize), LoginRefusal> {
    let [l0, l1, l2, l3, a0, a1, b0, b1] = head;
    let len = u32::from_be_bytes([l0, l1, l2, l3]) as usize;
    let kind = match (u16::from_be_bytes([a0, a1]), u16::from_be_bytes([b0, b1]), len) {
        (1234, 5679, 8) => FirstPacket::Tls,
        (1234, 5680, 8) => FirstPacket::GssEncryption,
        // A key has 4 bytes, and up to 256 from protocol 3.2 on.
        (1234, 5678, 16..=268) => FirstPacket::Cancel,
        (3, _, 9..=PACKET_MAX) => FirstPacket::Startup,
        _ => return Err(LoginRefusal::BadPacket),
    };
    Ok((kind, len))
}

/// Whether a hello of TLS names PostgreSQL's protocol by ALPN, as it must without an `SSLRequest`. None if it is not whole.
pub fn names_postgres(mut hello: &[u8]) -> Option<bool> {
    let mut acceptor = tokio_rustls::rustls::server::Acceptor::default();
    while acceptor.read_tls(&mut hello).is_ok_and(|len| len > 0) {
        match acceptor.accept() {
            Ok(Some(whole)) => {
                return Some(whole.client_hello().alpn().into_iter().flatten().any(|name| name == b"postgresql"));
            }
            Ok(None) => (),
            Err(_) => return Some(false),
        }
    }
    None
}

/// The application's name in a startup packet, if all of its connections need one server. The workers of `pg_dump` share a
/// snapshot, and other clients ask for it by the beginning of the name.
pub fn group(packet: &[u8]) -> Option<&[u8]> {
    let words: Vec<&[u8]> = packet.get(8..)?.split(|byte| *byte == 0).collect();
    let [_, name] = *words.as_chunks().0.iter().find(|[key, _]| *key == b"application_name")?;
    (name == b"pg_dump" || name.starts_with(b"sticky")).then_some(name)
}

/// Judges the bytes that a server has sent after the startup packet.
pub fn first_answer(bytes: &[u8]) -> FirstAnswer {
    let mut rest = bytes;
    // The server may first tell which version of the protocol it has.
    for kinds in [&b"vE"[..], b"E"] {
        let Some((&kind, after)) = rest.split_first() else { return FirstAnswer::Incomplete };
        if !kinds.contains(&kind) {
            break;
        }
        let Some(len) = after.first_chunk() else { return FirstAnswer::Incomplete };
        let len = u32::from_be_bytes(*len) as usize;
        if !(4..=MESSAGE_MAX).contains(&len) {
            break;
        }
        let Some((message, after)) = after.split_at_checked(len) else { return FirstAnswer::Incomplete };
        if kind == b'E' {
            return match message[4..].split(|byte| *byte == 0).find_map(|field| field.strip_prefix(b"C")) {
                Some(b"57P01" | b"57P02" | b"57P03") => FirstAnswer::NotReady,
                Some(b"53300") => FirstAnswer::Full,
                _ => FirstAnswer::ForClient,
            };
        }
        rest = after;
    }
    FirstAnswer::ForClient
}

/// A startup packet of protocol 3.0.
pub fn startup(user: &str) -> Vec<u8> {
    with_length(format!("\0\x03\0\0user\0{user}\0\0").as_bytes())
}

pub fn error(refusal: &LoginRefusal) -> Vec<u8> {
    let fields = format!("SFATAL\0VFATAL\0C{}\0M{refusal}\0\0", refusal.sqlstate());
    [&b"E"[..], &with_length(fields.as_bytes())].concat()
}

fn with_length(body: &[u8]) -> Vec<u8> {
    [&(body.len() as u32 + 4).to_be_bytes(), body].concat()
}
