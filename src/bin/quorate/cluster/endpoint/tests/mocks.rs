//! Endpoints, servers and clients on loopback.

use super::super::postgres_packets::{self, FirstPacket};
use super::super::refusal::LoginRefusal;
use super::super::socket_files::{self, ServerSockets};
use super::super::{ConnectionCounts, EndpointConfig, EndpointEvent, EndpointListeners, Endpoints, mysql_packets};
use crate::cluster::endpoint::EndpointOptions;
use crate::cluster::server::kinds::Engine;
use parking_lot::Mutex;
use std::io::{self, Read, Write};
use std::net::{IpAddr, Ipv4Addr, TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, AtomicU8, Ordering::SeqCst};
use std::sync::{Arc, mpsc};
use std::time::Duration;

/// Only a test that fails waits this long.
pub const PATIENCE: Duration = Duration::from_secs(60);
pub const SOURCE: Ipv4Addr = Ipv4Addr::new(127, 64, 0, 9);

fn listener() -> TcpListener {
    TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap()
}

pub struct TestEndpoints {
    pub handle: Endpoints,
    pub events: mpsc::Receiver<EndpointEvent>,
    pub writer: TcpListener,
    pub reader: TcpListener,
    /// It has the Unix socket `writer`, and those of the servers.
    pub directory: tempfile::TempDir,
}

impl TestEndpoints {
    pub fn new(engine: Engine, arguments: &EndpointOptions) -> TestEndpoints {
        TestEndpoints::on(engine, arguments, listener())
    }

    pub fn on(engine: Engine, arguments: &EndpointOptions, writer: TcpListener) -> TestEndpoints {
        let config = EndpointConfig::new(arguments, engine).unwrap();
        let certificate = super::certificates::any();
        let reader = listener();
        let directory = tempfile::tempdir().unwrap();
        let socket = socket_files::bind(&directory.path().join("writer")).unwrap();
        let listeners = EndpointListeners {
            writer: vec![writer.try_clone().unwrap().into(), socket.into()],
            reader: vec![reader.try_clone().unwrap().into()],
        };
        let sockets = ServerSockets { directory: directory.path().into(), uid: rustix::process::geteuid().as_raw() };
        let sockets = move || Some(sockets.clone());
        let (sender, events) = mpsc::channel();
        let on_event = move |event| drop(sender.send(event));
        let handle =
            Endpoints::start(&config, &certificate, listeners, |_| SOURCE, sockets, Default::default(), on_event)
                .unwrap();
        TestEndpoints { handle, events, writer, reader, directory }
    }

    /// Waits by the events alone, so it fails if one is missing.
    pub fn until(&self, is_reached: impl Fn(&ConnectionCounts) -> bool) {
        while !is_reached(&self.handle.counts()) {
            self.events.recv_timeout(PATIENCE).unwrap();
        }
    }
}

/// Connects, and sends the first bytes.
pub fn connect(listener: &TcpListener, first: &[u8]) -> TcpStream {
    let mut client = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
    client.set_read_timeout(Some(PATIENCE)).unwrap();
    client.write_all(first).unwrap();
    client
}

pub fn read_bytes<const N: usize>(client: &mut impl Read) -> [u8; N] {
    let mut bytes = [0; N];
    client.read_exact(&mut bytes).unwrap();
    bytes
}

/// All up to the end of the connection.
pub fn read_rest(mut client: TcpStream) -> String {
    let mut bytes = Vec::new();
    client.read_to_end(&mut bytes).unwrap();
    String::from_utf8_lossy(&bytes).into()
}

#[derive(Default)]
pub struct MockState {
    /// It answers this many logins with the error of a server that starts or stops.
    pub refusals: AtomicU8,
    pub cancels: Mutex<Vec<Vec<u8>>>,
    pub peers: Mutex<Vec<IpAddr>>,
    last_thread_id: AtomicU8,
    is_stopped: AtomicBool,
}

/// A server that tells its port at a login, echoes until the client has closed its side, and then says "bye".
pub struct MockServer {
    pub port: u16,
    pub state: Arc<MockState>,
}

impl MockServer {
    pub fn new(engine: Engine) -> MockServer {
        let listener = listener();
        let port = listener.local_addr().unwrap().port();
        let state = Arc::new(MockState::default());
        let shared = state.clone();
        std::thread::spawn(move || {
            for client in listener.incoming().take_while(|_| !shared.is_stopped.load(SeqCst)) {
                let state = shared.clone();
                std::thread::spawn(move || serve(engine, port, &state, client?));
            }
        });
        MockServer { port, state }
    }
}

impl Drop for MockServer {
    fn drop(&mut self) {
        self.state.is_stopped.store(true, SeqCst);
        drop(TcpStream::connect((Ipv4Addr::LOCALHOST, self.port)));
    }
}

fn serve(engine: Engine, port: u16, state: &MockState, mut client: TcpStream) -> io::Result<()> {
    state.peers.lock().push(client.peer_addr()?.ip());
    let refuses = || state.refusals.try_update(SeqCst, SeqCst, |left| left.checked_sub(1)).is_ok();
    let [high, low] = port.to_be_bytes();
    if engine == Engine::Postgres {
        let head = read_bytes(&mut client);
        let (kind, len) = postgres_packets::first_packet(head).unwrap();
        let mut rest = vec![0; len - head.len()];
        client.read_exact(&mut rest)?;
        if kind == FirstPacket::Cancel {
            state.cancels.lock().push(rest);
            return Ok(());
        } else if refuses() {
            return client.write_all(&postgres_packets::error(&LoginRefusal::Closing));
        }
        client.write_all(&[b'R', high, low])?;
    } else if refuses() {
        return client.write_all(&mysql_packets::error(&LoginRefusal::Closing, 0));
    } else {
        let thread_id = state.last_thread_id.fetch_add(1, SeqCst) + 1;
        client.write_all(&[8, 0, 0, 0, 10, 0, thread_id, 0, 0, 0, high, low])?;
    }
    io::copy(&mut &client, &mut &client)?;
    client.write_all(b"bye")
}
