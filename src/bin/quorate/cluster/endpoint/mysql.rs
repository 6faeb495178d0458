//! The beginning of a connection to MariaDB or MySQL. The server speaks first, and TLS passes through.
//!
//! The server is always reached by TCP. On its Unix socket `unix_socket` and `auth_socket` would log a client in as the account
//! of this process, and accounts for 127.0.0.1 would not match.

use super::mysql_packets::{self as packets, Greeting, HEADER_LEN};
use super::refusal::LoginRefusal;
use super::routes::Destination;
use super::socket_io::send;
use super::transport::Transport;
use super::visit::{ClientVisit, JoinedSession, ReachedServer, ServerAnswer};
use crate::cluster::server::kinds::Engine;
use std::io;
use tokio::io::AsyncReadExt;

/// Leads a client to a server. Returns none if the connection is over.
pub async fn open(visit: &ClientVisit, mut client: Transport) -> Option<JoinedSession> {
    let tells_address = visit.proxy.config.engine == Engine::Mariadb && !visit.is_local();
    let header = if tells_address { packets::proxy_header(visit.peer, client.local_address()?) } else { String::new() };
    let (refusal, number) = match visit.reach(&client, None, |destination| greet(visit, destination, &header)).await {
        Ok(mut server) => match visit.in_time(begin_login(visit, &mut client, &mut server)).await {
            Ok(()) => return Some(JoinedSession { client: Box::new(client), server }),
            Err(refusal) => (refusal, 2),
        },
        Err(refusal) => (refusal, 0),
    };
    visit.refuse(&mut client, &refusal, &packets::error(&refusal, number)).await;
    None
}

/// Gets a server's greeting, and fails if that is a reason to wait or to try another.
async fn greet(visit: &ClientVisit, destination: Destination, header: &str) -> io::Result<ServerAnswer> {
    let (permit, permitted) = tokio::sync::oneshot::channel();
    // The client may have given up meanwhile.
    visit.proxy.guard.before_login(
        visit.proxy.config.engine,
        !visit.is_local(),
        Box::new(|answer| _ = permit.send(answer)),
    );
    permitted.await.unwrap_or_else(|_| Err("it is stopping".into())).map_err(io::Error::other)?;
    // Each connection gets a higher number, so this passes each session of the other servers at most once.
    loop {
        let mut server = visit.connect(destination.port).await?;
        send(&mut server, header.as_bytes()).await?;
        let packet = read_packet(&mut server, 0).await?.ok_or_else(|| io::Error::other("it sent no greeting"))?;
        match packets::greeting(&packet[HEADER_LEN..]) {
            Greeting::Hello { thread_id } if !visit.claim_thread_id(thread_id) => (),
            Greeting::Stopping => return Err(io::Error::other("it is stopping")),
            Greeting::Full if destination.is_replica => return Err(io::Error::other("it has too many clients")),
            Greeting::Hello { .. } | Greeting::Full | Greeting::ForClient => return Ok((Box::new(server), packet)),
        }
    }
}

/// Passes the greeting to the client, and its answer to the server if it may log in so.
async fn begin_login(
    visit: &ClientVisit,
    client: &mut Transport,
    server: &mut ReachedServer,
) -> Result<(), LoginRefusal> {
    send(client, &std::mem::take(&mut server.answer)).await?;
    let packet = read_packet(client, 1).await?.ok_or(LoginRefusal::BadPacket)?;
    if !visit.is_local() && !packets::asks_for_tls(&packet[HEADER_LEN..]) {
        return Err(LoginRefusal::NoTls);
    }
    Ok(send(&mut server.wire, &packet).await?)
}

/// Reads a packet with its header. Returns none if it is not the one with this number.
async fn read_packet(from: &mut Transport, number: u8) -> io::Result<Option<Vec<u8>>> {
    let mut header = [0; HEADER_LEN];
    from.read_exact(&mut header).await?;
    let Some(len) = packets::payload_len(header, number) else { return Ok(None) };
    let mut packet = header.to_vec();
    packet.resize(HEADER_LEN + len, 0);
    from.read_exact(&mut packet[HEADER_LEN..]).await?;
    Ok(Some(packet))
}
