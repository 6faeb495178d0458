//! The running proxy between mock clients and mock servers.

use super::super::EndpointEvent;
use super::super::postgres_packets::startup;
use super::mocks::{MockServer, SOURCE, TestEndpoints, connect, read_bytes, read_rest};
use crate::cluster::endpoint::EndpointOptions;
use crate::cluster::server::kinds::Engine::{Mariadb, Postgres};
use crate::dev::random::Xorshift;
use std::io::{Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;

fn postgres() -> TestEndpoints {
    TestEndpoints::new(Postgres, &EndpointOptions::default())
}

fn begin(listener: &TcpListener) -> TcpStream {
    connect(listener, &startup("ada"))
}

/// The port of the server that has answered.
fn server_of(client: &mut TcpStream) -> u16 {
    let [b'R', high, low] = read_bytes(client) else { panic!("the client got an error") };
    u16::from_be_bytes([high, low])
}

fn log_in(listener: &TcpListener) -> (TcpStream, u16) {
    let mut client = begin(listener);
    let port = server_of(&mut client);
    (client, port)
}

fn cancel(listener: &TcpListener, key: &[u8]) {
    let packet = [&[0, 0, 0, key.len() as u8 + 8, 4, 210, 22, 46], key].concat();
    assert_eq!(read_rest(connect(listener, &packet)), "");
}

#[test]
fn bytes_pass_both_ways_also_after_a_half_close() {
    let (endpoints, server) = (postgres(), MockServer::new(Postgres));
    endpoints.handle.set_writer(Some(server.port));
    let mut client = connect(&endpoints.writer, &[0, 0, 0, 8, 4, 210, 22, 48]);
    assert_eq!(&read_bytes(&mut client), b"N");
    client.write_all(&startup("ada")).unwrap();
    assert_eq!(server_of(&mut client), server.port);
    let sent = Xorshift::bytes(&mut Xorshift::new(1), 8 << 20);
    let mut echo = Vec::new();
    std::thread::scope(|scope| {
        scope.spawn(|| (&client).write_all(&sent).and_then(|()| client.shutdown(Shutdown::Write)).unwrap());
        (&client).read_to_end(&mut echo).unwrap();
    });
    assert!(echo.strip_suffix(b"bye") == Some(&sent));
    assert_eq!(*server.state.peers.lock(), [SOURCE]);
    endpoints.until(|counts| counts.by_port.is_empty() && counts.admitted == 1);
}

#[test]
fn only_the_reader_endpoint_forwards_once_the_clock_has_passed_the_lease() {
    let (endpoints, server) = (postgres(), MockServer::new(Postgres));
    let has_lost = std::sync::Arc::new(std::sync::atomic::AtomicBool::new(false));
    let flag = has_lost.clone();
    endpoints.handle.check_lease_with(move || flag.load(SeqCst));
    endpoints.handle.set_writer(Some(server.port));
    let (mut writer, _) = log_in(&endpoints.writer);
    let (mut reader, _) = log_in(&endpoints.reader);
    has_lost.store(true, SeqCst);
    writer.write_all(b"ask").unwrap();
    assert_eq!(read_rest(writer), "");
    assert!(read_rest(begin(&endpoints.writer)).contains("lost its lease"));
    reader.write_all(b"ask").unwrap();
    assert_eq!(&read_bytes(&mut reader), b"ask");
}

#[test]
fn a_client_is_held_until_a_server_is_ready() {
    let (endpoints, server) = (postgres(), MockServer::new(Postgres));
    let mut client = begin(&endpoints.writer);
    while endpoints.events.recv_timeout(super::mocks::PATIENCE).unwrap() != EndpointEvent::Waiting {}
    assert_eq!(endpoints.handle.counts().held, 1);

    // One that gives up is not held any longer, also if it has left bytes unread.
    let mut impatient = begin(&endpoints.writer);
    endpoints.until(|counts| counts.held == 2);
    impatient.write_all(b"unread").unwrap();
    drop(impatient);
    endpoints.until(|counts| counts.held == 1);

    server.state.refusals.store(3, SeqCst);
    endpoints.handle.set_writer(Some(server.port));
    assert_eq!(server_of(&mut client), server.port);
    assert_eq!(server.state.peers.lock().len(), 4);
}

#[test]
fn a_server_that_refuses_connections_is_named_as_the_cause() {
    let arguments = EndpointOptions { hold_timeout: Some(Duration::from_millis(500)), ..Default::default() };
    let endpoints = TestEndpoints::new(Postgres, &arguments);
    // The port is ours, and nothing listens on it.
    let socket = tokio::net::TcpSocket::new_v4().unwrap();
    socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
    endpoints.handle.set_writer(Some(socket.local_addr().unwrap().port()));
    let error = read_rest(begin(&endpoints.writer));
    assert!(error.contains("C57P03\0Mno server accepted the connection within 500ms (Connection refused"), "{error}");
    assert!(endpoints.events.try_iter().any(|event| matches!(event, EndpointEvent::Warning(_))));
}

#[test]
fn readers_are_balanced_drained_and_ended() {
    let endpoints = postgres();
    let [writer, first, second, failing] = [Postgres; 4].map(MockServer::new);
    failing.state.refusals.store(u8::MAX, SeqCst);
    endpoints.handle.set_writer(Some(writer.port));
    endpoints.handle.set_readers(&[failing.port, first.port, second.port]);
    let [(on_first, a), (mut on_second, b)] = [&endpoints.reader; 2].map(log_in);
    assert_eq!([a, b], [first.port, second.port]);

    endpoints.handle.set_readers(&[failing.port]);
    assert_eq!(log_in(&endpoints.reader).1, writer.port);
    assert_eq!(endpoints.handle.counts().on(first.port), 1);
    drop(on_first);
    endpoints.until(|counts| counts.on(first.port) == 0);
    on_second.write_all(b"on").unwrap();
    assert_eq!(&read_bytes(&mut on_second), b"on");
    drop(endpoints);
    assert_eq!(read_rest(on_second), "");
}

#[test]
fn a_cancel_request_wakes_nothing_and_passes_the_limit() {
    let endpoints = TestEndpoints::new(Postgres, &EndpointOptions { max_connections: Some(1), ..Default::default() });
    cancel(&endpoints.writer, &[1; 8]);
    assert!(endpoints.events.try_iter().all(|event| event == EndpointEvent::Changed));
    assert_eq!(endpoints.handle.counts().admitted, 0);

    let replica = MockServer::new(Postgres);
    endpoints.handle.set_readers(&[replica.port]);
    let _session = log_in(&endpoints.reader);
    endpoints.handle.set_readers(&[]);
    assert!(read_rest(begin(&endpoints.writer)).contains("C53300\0Mtoo many connections"));
    cancel(&endpoints.reader, &[2; 36]);
    assert_eq!(*replica.state.cancels.lock(), [[2; 36]]);
}

#[test]
fn slow_and_strange_clients_are_told_why() {
    let arguments = EndpointOptions { login_timeout: Some(Duration::from_millis(500)), ..Default::default() };
    let endpoints = TestEndpoints::new(Postgres, &arguments);
    assert!(read_rest(connect(&endpoints.writer, &[0, 0])).contains("the login took longer than 500ms"));
    assert!(read_rest(connect(&endpoints.writer, b"GET / HTTP/1.1\r\n\r\n")).contains("check the port"));
    let counts = endpoints.handle.counts();
    assert_eq!((counts.admitted, counts.refused), (0, 2));
}

#[test]
fn a_successor_gets_the_backlog_and_held_clients_are_told() {
    let (old, server) = (postgres(), MockServer::new(Postgres));
    let held = begin(&old.writer);
    old.until(|counts| counts.held == 1);
    old.handle.set_accepting(false);
    let mut queued = begin(&old.writer);
    let TestEndpoints { handle, writer, .. } = old;
    drop(handle);
    assert!(read_rest(held).contains("shutting down: please reconnect"));

    let new = TestEndpoints::on(Postgres, &EndpointOptions::default(), writer);
    new.handle.set_writer(Some(server.port));
    assert_eq!(server_of(&mut queued), server.port);
    new.handle.set_accepting(false);
    let mut queued = begin(&new.writer);
    new.handle.set_accepting(true);
    assert_eq!(server_of(&mut queued), server.port);
}

#[test]
fn a_host_of_mariadb_stays_on_its_replica_and_numbers_do_not_repeat() {
    let endpoints = TestEndpoints::new(Mariadb, &EndpointOptions::default());
    let [first, second] = [Mariadb; 2].map(MockServer::new);
    let mut sessions = Vec::new();
    let mut greet = || {
        let mut client = connect(&endpoints.reader, b"");
        let [.., thread_id, _, _, _, high, low] = read_bytes::<12>(&mut client);
        client.write_all(b"\x02\0\0\x01\0\0").unwrap();
        assert_eq!(&read_bytes(&mut client), b"\x02\0\0\x01\0\0");
        sessions.push(client);
        (u16::from_be_bytes([high, low]), thread_id)
    };
    endpoints.handle.set_readers(&[first.port, second.port]);
    assert_eq!([greet(), greet()], [(first.port, 1), (first.port, 2)]);
    second.state.refusals.store(1, SeqCst);
    endpoints.handle.set_readers(&[]);
    endpoints.handle.set_writer(Some(second.port));
    assert_eq!(greet(), (second.port, 3));
}
