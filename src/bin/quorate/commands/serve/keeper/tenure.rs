//! What the keeper has while this process writes the volume in one epoch. Each part is made when a start first needs it, so
//! a start after a crash or a sleep finds all of them.

use super::KeeperNews;
use crate::cli_error::CliError;
use crate::commands::serve::driver::DriverMessage;
use crate::commands::serve::endpoint::{CertificateFiles, EndpointListeners, Endpoints};
use crate::commands::serve::plan::ServerChoice;
use crate::commands::serve::replica;
use crate::commands::serve::start::{OpenAddress, ServeSetup};
use crate::commands::server::child::output;
use crate::commands::server::kinds::Engine;
use crate::commands::server::launch::{Launch, ServerRole};
use crate::commands::server::leftovers::fuse_mounts;
use crate::commands::server::process::Prepared;
use crate::commands::server::programs::Programs;
use crate::commands::server::records;
use crate::commands::server::site::Site;
use crate::context::warn;
use crossbeam_channel::Sender;
use quorate::{Backtrack, MemberInfo, Store, View, Volume};
use rustix::net::{AddressFamily, SocketFlags, SocketType};
use std::io;
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::os::fd::OwnedFd;
use std::path::PathBuf;
use std::process::Command;
use std::sync::Arc;

/// After a crash the server replays the log since its last checkpoint, while clients wait. These keep that log short.
const POSTGRES_DEFAULTS: [&str; 4] = [
    "--checkpoint_timeout=30s",
    "--checkpoint_completion_target=0.5",
    "--checkpoint_warning=0",
    "--log_checkpoints=off",
];
/// Since PostgreSQL 14. The mount has all files in one order, so no file needs a flush of its own.
const NO_FILE_SYNCS: &str = "--recovery_init_sync_method=syncfs";
/// Otherwise the server would refuse clients while it recovers, and nobody would hear of the crash.
const NO_OWN_RESTART: &str = "--restart_after_crash=off";
/// The variables by which systemd talks to this process. The servers would take them for their own.
const OF_SYSTEMD: [&str; 5] = ["NOTIFY_SOCKET", "LISTEN_FDS", "LISTEN_PID", "LISTEN_FDNAMES", "WATCHDOG_USEC"];

/// The writer's server, for those who talk to it.
#[derive(Clone)]
pub struct RunningServer {
    pub launch: Launch,
    pub store: Store,
    pub data: PathBuf,
    /// The same directory, by the path that users are told.
    pub lasting_path: PathBuf,
    pub pid: u32,
}

/// The fields are dropped in this order.
pub struct Tenure {
    prepared: Option<(Prepared, RunningServer)>,
    site: Option<Site>,
    certificate: Option<CertificateFiles>,
    port: Option<(u16, OwnedFd)>,
    store: Option<Store>,
    pub volume: Volume,
    setup: Arc<ServeSetup>,
}

impl Tenure {
    pub fn new(setup: Arc<ServeSetup>, volume: Volume) -> Tenure {
        crate::output::copies::warn_of_missing(&volume.health());
        Tenure { prepared: None, site: None, certificate: None, port: None, store: None, volume, setup }
    }

    fn store(&mut self) -> Result<Store, CliError> {
        let store = self.store.take().map_or_else(|| Store::over(self.volume.clone()), Ok)?;
        Ok(self.store.insert(store).clone())
    }

    /// Starts the endpoints unless they run, and gives them to the driver.
    pub fn listen(&mut self, driver: &Sender<DriverMessage>) -> Result<(), CliError> {
        if self.certificate.is_some() {
            return Ok(());
        }
        let setup = self.setup.clone();
        let addresses = setup.reader.iter().chain([&setup.writer]);
        let ips: Vec<_> = addresses.map(|open| open.address.ip()).collect();
        let certificate = setup.endpoint_config.certificate(&self.store()?, &ips)?;
        let files = certificate.install(&setup.account)?;
        let copy = |open: &OpenAddress| {
            open.listener.try_clone().map_err(|e| CliError::new(format!("{}: {e}; raise `ulimit -n`", open.address)))
        };
        let reader = setup.reader.iter().map(copy).collect::<Result<_, _>>()?;
        let listeners = EndpointListeners { writer: vec![copy(&setup.writer)?], reader };
        let logins = setup.logins.clone();
        let events = driver.clone();
        // The driver is gone only while the process ends.
        let on_event = move |event| _ = events.send(DriverMessage::Endpoint(event));
        let endpoints =
            Endpoints::start(&setup.endpoint_config, &certificate, listeners, move |ip| logins.source(ip), on_event)?;
        let volume = self.volume.clone();
        endpoints.accept_only_if(move || !volume.may_be_replaced());
        let _ = driver.send(DriverMessage::Keeper(KeeperNews::Listening(endpoints)));
        self.certificate = Some(files);
        Ok(())
    }

    pub fn forget_preparation(&mut self) {
        self.prepared = None;
    }

    pub fn prepare(
        &mut self,
        choice: &ServerChoice,
        is_stopped: &dyn Fn() -> bool,
    ) -> Result<(Prepared, RunningServer), CliError> {
        if let Some(prepared) = &self.prepared {
            return Ok(prepared.clone());
        }
        let setup = self.setup.clone();
        let store = self.store()?;
        let programs = Programs::choose(setup.kind, choice.bindir.as_deref(), &store)?;
        let port = self.port.take().map_or_else(reserve_port, Ok)?;
        let mut launch =
            Launch::new(setup.kind, setup.account.clone(), programs, self.port.insert(port).0, ServerRole::Own);
        launch.options = choice.options.clone();
        launch.environment.extend(OF_SYSTEMD.map(|name| (name, None)));
        let of_tls = self.certificate.iter().flat_map(|files| setup.endpoint_config.server_options(files));
        launch.required.extend(of_tls.map(|option| option.to_string_lossy().into_owned()));

        // The number of replicas can rise at any time, and the server needs these options from its start.
        let readers_max = usize::from(setup.reader.is_some());
        launch.defaults.extend(replica::writer_options(setup.kind.engine, &choice.options, readers_max));

        let site = self.mount(&store)?;
        launch.create_files(site, is_stopped)?;
        if setup.kind.engine == Engine::Postgres {
            let version = records::stored(&store, setup.kind, "PG_VERSION")?.unwrap_or_default();
            let is_recent = String::from_utf8_lossy(&version).trim().parse().is_ok_and(|major: u32| major >= 14);
            launch
                .defaults
                .extend(POSTGRES_DEFAULTS.into_iter().chain(is_recent.then_some(NO_FILE_SYNCS)).map(Into::into));
            launch.required.push(NO_OWN_RESTART.into());
        }
        setup.logins.prepare(&mut launch, &store, site, is_stopped)?;
        let prepared = launch.prepare(&store, site)?;
        let data = site.data(setup.kind);
        let server = RunningServer { launch, store, data, lasting_path: site.lasting_path(setup.kind), pid: 0 };
        Ok(self.prepared.insert((prepared, server)).clone())
    }

    /// Mounts the store, unless it is mounted. Somebody may have ended the last mount by force.
    fn mount(&mut self, store: &Store) -> Result<&Site, CliError> {
        let mounts = fuse_mounts()?;
        // The kernel never answers this from its cache.
        let answers = |site: &Site| output(Command::new("stat").arg("-f").arg(site.files())).is_ok();
        if !self.site.as_ref().is_none_or(|site| mounts.iter().any(|mount| mount.at == site.files()) && answers(site)) {
            self.unmount().unwrap_or_else(|e| warn(e.message));
        }
        let site = match self.site.take() {
            Some(site) => site,
            None => {
                // A new mount ends all others. So this process must not have been replaced while it was paused.
                self.volume.sync().wait()?;
                Site::mount(store)?
            }
        };
        Ok(self.site.insert(site))
    }

    /// Only call it while no server runs.
    fn unmount(&mut self) -> Result<(), CliError> {
        self.prepared = None;
        let Some(site) = self.site.take() else { return Ok(()) };
        // A shell in the server's directory must not hold up a rewind or a standby. Answered writes stay queued.
        for mount in fuse_mounts()?.iter().filter(|mount| mount.at == site.files()) {
            mount.end(false)?;
        }
        site.unmount()
    }

    pub fn reload_logins(&self) {
        if let Some(((_, server), site)) = self.prepared.as_ref().zip(self.site.as_ref()) {
            self.setup.logins.reload(&server.launch, site).unwrap_or_else(|e| warn(e.message));
        }
    }

    pub fn rewind(&mut self, to: View) -> Result<Backtrack, CliError> {
        self.unmount()?;
        self.store = None;
        Ok(self.volume.backtrack(&to)?)
    }

    pub fn free_memory(&self) {
        self.volume.empty_cache();
        #[cfg(target_env = "gnu")]
        #[allow(unsafe_code, reason = "the allocator keeps freed memory unless it is asked")]
        // SAFETY: the call takes no pointer, and only gives back memory that is not in use.
        unsafe {
            libc::malloc_trim(0);
        }
    }

    /// Fails if writes that the mount has answered are not durable.
    pub fn release(mut self) -> Result<(), CliError> {
        let unmounted = self.unmount();
        let health = self.volume.health();
        // The next writer frees unused pages in the background, and clients wait for it.
        let is_last = health.ended.is_none() && !health.members.iter().any(MemberInfo::can_take_over);
        match &self.store {
            Some(store) if is_last => crate::store::freeing_after(store, |_| unmounted),
            _ => unmounted,
        }
    }
}

/// A free port on loopback. While the socket is open the kernel gives the port to nobody who does not ask for it by its
/// number, so a server finds it free at each start.
pub fn reserve_port() -> Result<(u16, OwnedFd), CliError> {
    let reserve = || -> io::Result<(u16, OwnedFd)> {
        let socket = rustix::net::socket_with(AddressFamily::INET, SocketType::STREAM, SocketFlags::CLOEXEC, None)?;
        rustix::net::bind(&socket, &SocketAddr::from((Ipv4Addr::LOCALHOST, 0)))?;
        rustix::net::sockopt::set_socket_reuseaddr(&socket, true)?;
        let socket = TcpListener::from(socket);
        Ok((socket.local_addr()?.port(), socket.into()))
    };
    reserve().map_err(|e| CliError::new(format!("no port on 127.0.0.1 can be had for a server: {e}")))
}
