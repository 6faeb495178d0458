//! The beginning of a connection to PostgreSQL.
//!
//! On the writer endpoint TLS passes through to the server. The reader endpoint ends TLS itself, because it must see
//! cancel requests, and begins it again towards the server. The server has the same certificate, so channel binding
//! holds. Both endpoints end TLS to send an error: clients do not show one that comes before the handshake.

use super::postgres_packets::{self as packets, FirstAnswer, FirstPacket, SSL_REQUEST, TLS_HANDSHAKE};
use super::refusal::LoginRefusal;
use super::routes::{Destination, EndpointKind, REPLICA_PAUSE};
use super::socket_io::{Wire, send};
use super::transport::Transport;
use super::visit::{ClientVisit, JoinedSession, ReachedServer, ServerAnswer};
use crate::cluster::login::host_rules::ADMIN;
use quorate::backoff::Backoff;
use std::io;
use std::net::Ipv4Addr;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::timeout;

/// The most bytes of the first message of TLS.
const HELLO_MAX: usize = 17 << 10;

/// How a client begins.
enum ClientOpening {
    /// It waits for `answer`, and then begins TLS. With direct TLS it waits for nothing.
    Tls {
        answer: &'static [u8],
    },
    Packet(FirstPacket, Vec<u8>),
}

/// Leads a client to a server. Returns none if the connection is over.
pub async fn open(visit: &ClientVisit, mut client: Transport) -> Option<JoinedSession> {
    let answer = match visit.in_time(read_opening(&mut client)).await {
        Ok(ClientOpening::Tls { answer }) => answer,
        Ok(ClientOpening::Packet(FirstPacket::Startup, _)) if !visit.is_local() => {
            return follow(visit, Box::new(client), Err(LoginRefusal::NoTls), false).await;
        }
        Ok(ClientOpening::Packet(kind, packet)) => {
            return follow(visit, Box::new(client), Ok((kind, packet)), false).await;
        }
        Err(refusal) => return follow(visit, Box::new(client), Err(refusal), false).await,
    };
    let mut refusal = None;
    if visit.endpoint == EndpointKind::Writer {
        match visit.reach(&client, None, |destination| pass_tls(visit, destination, answer)).await {
            Ok(server) => return Some(JoinedSession { client: Box::new(client), server }),
            Err(LoginRefusal::Gone) => return None,
            Err(cause) => refusal = Some(cause),
        }
    }
    // A handshake that fails sends its own alert.
    let handshake = async {
        send(&mut client, answer).await?;
        Ok(visit.proxy.certificate.load_full().accept(client).await?)
    };
    let mut client = visit.in_time(handshake).await.ok()?;
    let request = match (visit.in_time(read_packet(&mut client)).await, refusal) {
        (Ok((FirstPacket::Startup, _)), Some(refusal)) => Err(refusal),
        (request, _) => request,
    };
    follow(visit, Box::new(client), request, true).await
}

/// Does what a packet asks for, or tells the client why not.
async fn follow(
    visit: &ClientVisit,
    mut client: Box<dyn Wire>,
    request: Result<(FirstPacket, Vec<u8>), LoginRefusal>,
    has_tls: bool,
) -> Option<JoinedSession> {
    let reached: Result<ReachedServer, LoginRefusal> = match request {
        Ok((FirstPacket::Cancel, packet)) => {
            cancel(visit, &packet).await;
            // The client only waits for the end of the connection.
            let _ = timeout(REPLICA_PAUSE, client.shutdown()).await;
            return None;
        }
        Ok((FirstPacket::Startup, packet)) => {
            visit
                .reach(client.socket(), packets::group(&packet), |destination| {
                    start(visit, destination, &packet, has_tls)
                })
                .await
        }
        Ok((FirstPacket::Tls | FirstPacket::GssEncryption, _)) => Err(LoginRefusal::BadPacket),
        Err(refusal) => Err(refusal),
    };
    match reached {
        Ok(server) => Some(JoinedSession { client, server }),
        Err(refusal) => {
            visit.refuse(&mut *client, &refusal, &packets::error(&refusal)).await;
            None
        }
    }
}

async fn read_opening(client: &mut Transport) -> Result<ClientOpening, LoginRefusal> {
    let mut first = [0];
    client.peek(&mut first).await?;
    if first == [TLS_HANDSHAKE] {
        return check_direct_tls(client).await.map(|()| ClientOpening::Tls { answer: b"" });
    }
    let mut request = read_packet(client).await?;
    if request.0 == FirstPacket::GssEncryption {
        send(client, b"N").await?;
        request = read_packet(client).await?;
    }
    Ok(match request {
        (FirstPacket::Tls, _) => ClientOpening::Tls { answer: b"S" },
        (kind, packet) => ClientOpening::Packet(kind, packet),
    })
}

/// Leaves the client's hello in the socket. A server cannot check it, because it gets an `SSLRequest` first.
async fn check_direct_tls(client: &Transport) -> Result<(), LoginRefusal> {
    let mut hello = vec![0; HELLO_MAX];
    // The socket stays readable, so no event reports more bytes.
    let mut backoff = Backoff::new(Duration::from_millis(1), Duration::MAX);
    loop {
        let len = client.peek(&mut hello).await?;
        match packets::names_postgres(&hello[..len]) {
            Some(true) => return Ok(()),
            None if len < HELLO_MAX => tokio::time::sleep(backoff.advance()).await,
            _ => return Err(LoginRefusal::BadPacket),
        }
    }
}

/// Reads no byte beyond the packet, so nothing that came in the clear can count as encrypted.
async fn read_packet(client: &mut dyn Wire) -> Result<(FirstPacket, Vec<u8>), LoginRefusal> {
    let mut head = [0; 8];
    client.read_exact(&mut head).await?;
    let (kind, len) = packets::first_packet(head)?;
    let mut packet = head.to_vec();
    packet.resize(len, 0);
    client.read_exact(&mut packet[head.len()..]).await?;
    Ok((kind, packet))
}

/// Makes a server ready for the client's own handshake.
async fn pass_tls(visit: &ClientVisit, destination: Destination, answer: &[u8]) -> io::Result<ServerAnswer> {
    // A server that recovers from a crash says so only inside of TLS. So it is asked first, as `pg_isready` asks.
    if destination.doubt.is_some() {
        start(visit, destination, &packets::startup("postgres"), true).await?;
    }
    Ok((Box::new(ask_for_tls(visit, destination.port).await?), answer.to_vec()))
}

async fn ask_for_tls(visit: &ClientVisit, port: u16) -> io::Result<Transport> {
    let mut server = visit.connect(port).await?;
    send(&mut server, &SSL_REQUEST).await?;
    match server.read_u8().await? {
        b'S' => Ok(server),
        _ => Err(io::Error::other("it did not start TLS")),
    }
}

/// Sends the startup packet, and fails if the server's answer is a reason to wait or to try another.
async fn start(
    visit: &ClientVisit,
    destination: Destination,
    packet: &[u8],
    has_tls: bool,
) -> io::Result<ServerAnswer> {
    let mut server: Box<dyn Wire> = if has_tls {
        Box::new(visit.proxy.certificate.load_full().connect(ask_for_tls(visit, destination.port).await?).await?)
    } else if let Some(server) = connect_by_socket(visit, destination, packet).await {
        Box::new(server)
    } else {
        Box::new(visit.connect(destination.port).await?)
    };
    send(&mut server, packet).await?;
    let mut answer = Vec::with_capacity(512);
    loop {
        if server.read_buf(&mut answer).await? == 0 {
            return Err(io::Error::other("it has closed the connection"));
        }
        match packets::first_answer(&answer) {
            FirstAnswer::Incomplete => (),
            FirstAnswer::NotReady => return Err(io::Error::other("it is starting or stopping")),
            FirstAnswer::Full if destination.is_replica => return Err(io::Error::other("it has too many clients")),
            FirstAnswer::Full | FirstAnswer::ForClient => return Ok((server, answer)),
        }
    }
}

/// Connects to the server's Unix socket, which has the rules of 127.0.0.1 without TLS. Returns none if the client needs TCP, or
/// if the socket fails: TCP then works, or reports the cause.
async fn connect_by_socket(visit: &ClientVisit, destination: Destination, packet: &[u8]) -> Option<Transport> {
    // Only this role has another rule there. The search does not depend on how the server parses the packet.
    let names_admin = packet.windows(ADMIN.len()).any(|bytes| bytes == ADMIN.as_bytes());
    // Such a session is found by its port when it must move to a replica.
    let is_reader_on_writer = visit.endpoint == EndpointKind::Reader && !destination.is_replica;
    if visit.peer.ip() != Ipv4Addr::LOCALHOST || names_admin || is_reader_on_writer {
        return None;
    }
    (visit.proxy.server_sockets)()?.connect(destination.port).await.ok().map(Transport::Unix)
}

/// Sends a cancel request to each server that has sessions of this endpoint. It names a process and its secret key, so
/// only one server acts on it.
async fn cancel(visit: &ClientVisit, packet: &[u8]) {
    let ports = visit.proxy.state.lock().routes.ports_in_use(visit.endpoint);
    let mut deliveries = tokio::task::JoinSet::new();
    for port in ports {
        let packet = packet.to_vec();
        let source = (visit.proxy.source)(visit.peer.ip());
        let isolation = visit.proxy.config.isolation.clone();
        deliveries.spawn(timeout(REPLICA_PAUSE, async move {
            let mut server = super::socket_io::connect(&isolation, source, port).await?;
            send(&mut server, &packet).await?;
            // The server closes when it has acted. Until then the client must not send its next query.
            server.read(&mut [0]).await
        }));
    }
    // The protocol has no answer to a cancel request, not even for a failure.
    while deliveries.join_next().await.is_some() {}
}
