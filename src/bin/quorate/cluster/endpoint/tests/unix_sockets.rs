//! The Unix sockets of the endpoints, and those of the servers.

use super::super::listeners::{ListenAddress, listen};
use super::super::postgres_packets::startup;
use super::super::socket_files::{self, ServerSockets, endpoint_path};
use super::mocks::{MockServer, PATIENCE, TestEndpoints, connect, read_bytes};
use crate::cluster::endpoint::EndpointOptions;
use crate::cluster::server::kinds::Engine::{Mariadb, Mysql, Postgres};
use rustix::net::{AddressFamily, SocketType};
use std::io::{ErrorKind, Write};
use std::net::{SocketAddr, TcpStream};
use std::os::unix::fs::{MetadataExt, symlink};
use std::os::unix::net::{UnixDatagram, UnixListener, UnixStream};
use std::path::Path;

fn begin(endpoints: &TestEndpoints, user: &str) -> UnixStream {
    let mut client = UnixStream::connect(endpoints.directory.path().join("writer")).unwrap();
    client.set_read_timeout(Some(PATIENCE)).unwrap();
    client.write_all(&startup(user)).unwrap();
    client
}

#[test]
fn a_client_of_the_socket_is_held_and_may_give_up() {
    let endpoints = TestEndpoints::new(Postgres, &EndpointOptions::default());
    let server = MockServer::new(Postgres);
    let mut client = begin(&endpoints, "ada");
    let impatient = begin(&endpoints, "ada");
    endpoints.until(|counts| counts.held == 2);
    drop(impatient);
    endpoints.until(|counts| counts.held == 1);
    endpoints.handle.set_writer(Some(server.port));
    assert_eq!(&read_bytes(&mut client), b"R");
}

#[test]
fn only_clients_of_localhost_reach_the_servers_socket_and_never_as_the_admin() {
    let endpoints = TestEndpoints::new(Postgres, &EndpointOptions::default());
    let server = MockServer::new(Postgres);
    endpoints.handle.set_writer(Some(server.port));
    // The server answers "U" on its socket, and "R" on its port.
    let socket = UnixListener::bind(endpoint_path(Postgres, endpoints.directory.path(), server.port).unwrap()).unwrap();
    std::thread::spawn(move || {
        for mut client in socket.incoming().flatten().take(3) {
            read_bytes::<1>(&mut client);
            client.write_all(b"U").unwrap();
        }
    });
    let answer = |listener, user| read_bytes(&mut connect(listener, &startup(user)));
    for user in ["quorate_admin", "ada\0user\0quorate_admin", "quorate_admin@"] {
        assert_eq!(&answer(&endpoints.writer, user), b"R");
        assert_eq!(&read_bytes(&mut begin(&endpoints, user)), b"R");
    }
    assert_eq!(&answer(&endpoints.reader, "ada"), b"R");

    let mut other = TcpStream::from(rustix::net::socket(AddressFamily::INET, SocketType::STREAM, None).unwrap());
    rustix::net::bind(&other, &SocketAddr::from(([127, 0, 0, 2], 0))).unwrap();
    rustix::net::connect(&other, &endpoints.writer.local_addr().unwrap()).unwrap();
    other.write_all(&startup("ada")).unwrap();
    assert_eq!(&read_bytes(&mut other), b"R");

    assert_eq!(&answer(&endpoints.writer, "ada"), b"U");
    assert_eq!(&read_bytes(&mut begin(&endpoints, "ada")), b"U");
    endpoints.handle.set_writer(None);
    endpoints.handle.set_readers(&[server.port]);
    assert_eq!(&answer(&endpoints.reader, "ada"), b"U");
}

#[tokio::test]
async fn a_link_or_a_socket_of_another_account_is_not_taken_for_the_server() {
    let directory = tempfile::tempdir().unwrap();
    let path = |port| endpoint_path(Postgres, directory.path(), port).unwrap();
    let _server = UnixListener::bind(path(1)).unwrap();
    symlink(path(1), path(2)).unwrap();
    let own = ServerSockets { directory: directory.path().into(), uid: rustix::process::geteuid().as_raw() };
    assert!(own.connect(1).await.is_ok());
    assert!(own.connect(2).await.is_err());
    assert!(ServerSockets { uid: own.uid + 1, ..own }.connect(1).await.is_err());
}

#[test]
fn only_a_stale_socket_is_replaced() {
    let directory = tempfile::tempdir().unwrap();
    let path = |name| directory.path().join(name);
    rustix::fs::mknodat(rustix::fs::CWD, path("socket"), rustix::fs::FileType::Socket, 0o600.into(), 0).unwrap();
    symlink("socket", path("link")).unwrap();
    std::fs::write(path("file"), "").unwrap();
    for name in ["link", "file"] {
        assert!(socket_files::bind(&path(name)).unwrap_err().to_string().contains("is not a socket"));
    }
    let _live = socket_files::bind(&path("socket")).unwrap();
    let _other = UnixDatagram::bind(path("datagrams")).unwrap();
    assert_eq!(path("socket").metadata().unwrap().mode() & 0o777, 0o777);
    for name in ["socket", "datagrams"] {
        assert_eq!(socket_files::bind(&path(name)).unwrap_err().kind(), ErrorKind::AddrInUse);
    }
}

#[test]
fn a_standby_shares_the_socket_and_its_backlog() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("new/socket");
    let address = ListenAddress::Unix { path: path.clone(), port: 1 };
    let first = listen("before", &address, None).unwrap().for_volume("after").unwrap();
    let standby = listen("after", &address, None).unwrap();
    UnixStream::connect(&path).unwrap().write_all(b"queued").unwrap();
    drop(first);
    assert_eq!(&read_bytes(&mut UnixListener::from(standby.socket).accept().unwrap().0), b"queued");
}

#[test]
fn a_long_path_and_mysql_are_refused() {
    let of_length = |bytes: usize| endpoint_path(Mariadb, Path::new(&"a".repeat(bytes - "/mariadb.1.sock".len())), 1);
    assert!(of_length(107).is_ok());
    assert!(of_length(108).is_err_and(|e| e.message.contains("limited to 107 bytes")));
    assert!(endpoint_path(Mysql, Path::new("a"), 1).is_err_and(|e| e.message.contains("connect to 127.0.0.1")));
}
