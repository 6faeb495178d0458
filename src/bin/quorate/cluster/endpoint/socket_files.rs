//! The files of Unix sockets: those of the endpoints, and those of the servers.
//!
//! The server's account may own their directory while this process is root. So a link in the place of a socket is not followed.

use crate::cluster::error::ClusterError;
use crate::cluster::server::kinds::Engine;
use rustix::fs::{Mode, OFlags};
use std::fs::{self, File, Permissions};
use std::io::{self, ErrorKind};
use std::os::fd::AsRawFd;
use std::os::unix::fs::{FileTypeExt, MetadataExt, PermissionsExt};
use std::os::unix::net::{UnixDatagram, UnixListener};
use std::path::{Path, PathBuf};
use tokio::net::UnixStream;

/// The longest path that fits into the address of a socket.
const PATH_BYTES_MAX: usize = 107;

fn postgres_name(port: u16) -> String {
    format!(".s.PGSQL.{port}")
}

/// The socket of the endpoint with this port. The isolation of a copy hides sockets by the beginning of their names.
pub fn endpoint_path(engine: Engine, directory: &Path, port: u16) -> Result<PathBuf, ClusterError> {
    let path = directory.join(match engine {
        Engine::Postgres => postgres_name(port),
        Engine::Mariadb => format!("mariadb.{port}.sock"),
        Engine::Mysql => {
            return Err(ClusterError::usage(
                "socket-dir: MySQL clients send passwords unencrypted over a Unix socket, which the server behind an \
                 endpoint rejects; remove the option or setting, and connect to 127.0.0.1",
            ));
        }
    });
    if path.as_os_str().len() > PATH_BYTES_MAX {
        return Err(ClusterError::usage(format!(
            "{}: a socket path is limited to {PATH_BYTES_MAX} bytes; choose a shorter --socket-dir",
            path.display()
        )));
    }
    Ok(path)
}

/// Listens at `path`, and replaces a socket that no process has. Every account may connect, as on loopback.
pub fn bind(path: &Path) -> io::Result<UnixListener> {
    let listener = match UnixListener::bind(path) {
        Err(e) if e.kind() == ErrorKind::AddrInUse && SocketFile::open(path)?.is_stale()? => {
            fs::remove_file(path)?;
            UnixListener::bind(path)?
        }
        bound => bound?,
    };
    fs::set_permissions(SocketFile::open(path)?.path(), Permissions::from_mode(0o777))?;
    Ok(listener)
}

/// The device and inode of the socket at `path`, if a process listens there. No other file gets them while it does.
pub fn identity(path: &Path) -> io::Result<Option<(u64, u64)>> {
    let file = match SocketFile::open(path) {
        Err(e) if e.kind() == ErrorKind::NotFound => return Ok(None),
        file => file?,
    };
    let found = file.0.metadata()?;
    Ok((!file.is_stale()?).then(|| (found.dev(), found.ino())))
}

/// The Unix sockets of the PostgreSQL servers.
#[derive(Clone)]
pub struct ServerSockets {
    pub directory: PathBuf,
    /// The servers' account.
    pub uid: u32,
}

impl ServerSockets {
    pub async fn connect(&self, port: u16) -> io::Result<UnixStream> {
        let file = SocketFile::open(&self.directory.join(postgres_name(port)))?;
        let server = UnixStream::connect(file.path()).await?;
        if server.peer_cred()?.uid() == self.uid { Ok(server) } else { Err(ErrorKind::PermissionDenied.into()) }
    }
}

/// It stays the same file if its name is replaced.
struct SocketFile(File);

impl SocketFile {
    fn open(path: &Path) -> io::Result<SocketFile> {
        let file =
            File::from(rustix::fs::open(path, OFlags::PATH | OFlags::NOFOLLOW | OFlags::CLOEXEC, Mode::empty())?);
        let is_socket = file.metadata()?.file_type().is_socket();
        if is_socket { Ok(SocketFile(file)) } else { Err(io::Error::other("it exists but is not a socket")) }
    }

    fn path(&self) -> String {
        format!("/proc/self/fd/{}", self.0.as_raw_fd())
    }

    /// Asks with the wrong type of socket. That never blocks, and a server that listens there does not notice it.
    fn is_stale(&self) -> io::Result<bool> {
        Ok(UnixDatagram::unbound()?.connect(self.path()).is_err_and(|e| e.kind() == ErrorKind::ConnectionRefused))
    }
}
