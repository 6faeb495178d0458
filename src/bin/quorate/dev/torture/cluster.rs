//! Rounds in which two `serve` processes run a database server. Its own client program keeps the ledger's first list in SQL.
//!
//! `sessions` has the clients, `steps` the faults and operations that only a cluster has, and `checks` its part of the laws.

mod checks;
mod kept_options;
pub mod moving;
#[cfg(feature = "serve")]
mod peers;
mod sessions;
mod steps;

use super::directories::TestDirectories;
use super::plan::{BackupPlace, name_of};
use super::round::TortureRound;
use super::{Halt, RPO};
use crate::cli_error::{CliError, at_path};
use crate::input::engine::Engine;
use crate::output::render;
use parking_lot::Mutex;
use sessions::ClusterTraffic;
use std::ffi::{OsStr, OsString};
use std::fs::File;
use std::io::Write;
use std::net::{Ipv4Addr, TcpListener};
use std::os::unix::fs::OpenOptionsExt;
use std::path::PathBuf;
use std::process::Command;
use std::sync::Arc;

/// The ports of the endpoints. They lie below those that the kernel gives to connections, so they stay free while no `serve` runs.
const PORTS: std::ops::Range<u16> = 10000..32000;
const PORT_TRIES: usize = 100;
/// It leaves space for a socket's name in an address.
const SOCKET_DIR_BYTES_MAX: usize = 88;

/// The cluster of one round.
pub struct TortureCluster {
    engine: Engine,
    client: PathBuf,
    writer_port: u16,
    reader_port: u16,
    /// The directory of the endpoints' Unix sockets. MySQL has none, and neither has a test whose path is too long.
    socket_dir: Option<String>,
    /// The port of a `serve` on a clone, a fork or a restored volume.
    copy_port: u16,
    password: String,
    password_file: PathBuf,
    pub traffic: Mutex<ClusterTraffic>,
    /// The value that the last restart has given to an option.
    option: Mutex<Option<u64>>,
    #[cfg(feature = "serve")]
    peers: Mutex<Option<peers::OutsidePeers>>,
}

/// Fails unless this machine can run a cluster. From now on the processes that a child leaves become children of this one.
pub fn prepare(engine: Engine) -> Result<(), CliError> {
    find_client(engine)?;
    let fuse = File::options().read(true).write(true).open("/dev/fuse");
    fuse.map_err(|e| {
        CliError::new(format!("/dev/fuse: {e}; a cluster needs it, so load FUSE, or pass the device to the container"))
    })?;
    rustix::process::set_child_subreaper(Some(rustix::process::getpid())).map_err(CliError::new)
}

#[cfg(feature = "serve")]
fn find_client(engine: Engine) -> Result<PathBuf, CliError> {
    let kind = engine.kind();
    let client = if engine == Engine::Postgres { "psql".into() } else { name_of(&engine) };
    // Their errors name a flag that this command does not have.
    let installed = crate::cluster::server::programs::Programs::installed(kind, None).unwrap_or_default();
    installed.first().and_then(|programs| programs.path(&client).ok()).ok_or_else(|| {
        let server = kind.server;
        CliError::new(format!(
            "{server} or {client} was not found: install {} with its client, or add it to PATH",
            kind.name
        ))
    })
}

#[cfg(not(feature = "serve"))]
fn find_client(_: Engine) -> Result<PathBuf, CliError> {
    Err(crate::help::not_built_in("serve"))
}

/// The first of three free ports in a row. The seed does not choose them, because runs with one seed may be side by side.
fn free_ports() -> Result<u16, CliError> {
    for _ in 0..PORT_TRIES {
        let first = PORTS.start + (getrandom::u32().map_err(CliError::new)? as usize % PORTS.len()) as u16;
        if (first..first + 3).all(|port| TcpListener::bind((Ipv4Addr::LOCALHOST, port)).is_ok()) {
            return Ok(first);
        }
    }
    Err(CliError::new(format!("127.0.0.1 has no free ports from {} to {}: is loopback up?", PORTS.start, PORTS.end)))
}

impl TortureCluster {
    pub fn new(engine: Engine, directories: &TestDirectories) -> Result<Arc<TortureCluster>, CliError> {
        // Every user of the machine can reach the endpoints, and can see the seed.
        let halves = [getrandom::u64().map_err(CliError::new)?, getrandom::u64().map_err(CliError::new)?];
        let password = halves.map(|half| format!("{half:016x}")).concat();
        let password_file = directories.file("password");
        let file = File::options().write(true).create_new(true).mode(0o600).open(&password_file);
        file.and_then(|mut file| file.write_all(password.as_bytes())).map_err(at_path(&password_file))?;
        let port = free_ports()?;
        let socket_dir = directories.file("sockets").into_os_string().into_string().ok();
        Ok(Arc::new(TortureCluster {
            engine,
            client: find_client(engine)?,
            writer_port: port,
            reader_port: port + 1,
            socket_dir: socket_dir.filter(|path| engine != Engine::Mysql && path.len() <= SOCKET_DIR_BYTES_MAX),
            copy_port: port + 2,
            password,
            password_file,
            traffic: Mutex::default(),
            option: Mutex::default(),
            #[cfg(feature = "serve")]
            peers: Mutex::default(),
        }))
    }

    /// Adds the arguments of a `serve`. `port` is for a copy, which has no settings.
    pub fn serve(&self, command: &mut Command, volume: &OsStr, port: Option<u16>) {
        command.arg("serve").arg(volume).args(["--engine", &name_of(&self.engine)]);
        command.args(port.map(|port| format!("--port={port}"))).arg("--password-file").arg(&self.password_file);
        command.arg("--").args(self.server_options());
    }

    fn end_clients(&self) {
        self.traffic.lock().end();
        #[cfg(feature = "serve")]
        self.peers.lock().take();
    }

    /// Small buffers and logs are reused often, and copies of them are made soon.
    fn server_options(&self) -> &[&str] {
        match self.engine {
            Engine::Postgres => &["--shared_buffers=32MB", "--wal_level=logical"],
            Engine::Mariadb => &["--innodb-buffer-pool-size=32M", "--innodb-log-file-size=16M"],
            Engine::Mysql => &["--innodb-buffer-pool-size=32M", "--innodb-redo-log-capacity=16M"],
        }
    }
}

impl TortureRound<'_> {
    pub fn cluster(&self) -> Option<Arc<TortureCluster>> {
        self.processes.launch.cluster.clone()
    }

    /// Gives the volume its settings, makes the tables, and starts the clients.
    pub fn start_cluster(&mut self, cluster: &Arc<TortureCluster>) -> Result<(), Halt> {
        let features = self.features();
        let mut settings =
            vec![format!("port={}", cluster.writer_port), format!("reader-port={}", cluster.reader_port)];
        settings.extend(cluster.socket_dir.iter().map(|path| format!("socket-dir={path}")));
        // Within a range of readers, replicas come with the clients' sessions. In a round with sleep they also go with them.
        settings.extend(["reader-connections=1", "cache=8MiB"].map(String::from));
        settings.extend(features.sleeps.then(|| "sleep-after=1s".into()));
        if features.shipping != BackupPlace::Off {
            settings.push(format!("backup={}", self.processes.launch.url));
            settings.push(format!("backup-rpo={}", render::duration(RPO)));
        }
        self.change_settings(settings)?;
        self.bring_up();
        self.persist("the first start of the cluster", |round| {
            round.check_first_start()?;
            let more = if cluster.engine == Engine::Postgres { kept_options::OBJECTS } else { "" };
            round.query(cluster, cluster.writer_port, &[sessions::TABLES, more].concat())
        })?;
        let log = self.processes.launch.log("clients")?;
        let started = sessions::start(cluster, &self.board, log, self.random.next());
        Ok(started.map_err(|e| CliError::new(format!("cannot start a thread: {e}")))?)
    }

    /// A `serve` that fails before any fault lacks something on this machine, such as an account.
    fn check_first_start(&self) -> Result<(), CliError> {
        for duty in &self.processes.duties {
            let log = self.directories.file(&format!("{}.log", duty.name()));
            // It is missing until the process has started.
            let log = std::fs::read_to_string(log).unwrap_or_default();
            if let Some(why) = log.lines().find_map(|line| line.strip_prefix("error: ")) {
                return Err(CliError::new(format!("`quorate serve` failed to start: {why}")));
            }
        }
        Ok(())
    }

    fn change_settings(&mut self, settings: Vec<String>) -> Result<(), Halt> {
        let mut arguments = vec!["settings".into(), self.volume()];
        arguments.extend(settings.into_iter().map(OsString::from));
        self.insist(&arguments).map(drop)
    }
}
