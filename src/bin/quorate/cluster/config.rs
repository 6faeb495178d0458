//! The cluster's configuration, and its calls to the command that runs it.

use super::endpoint_control::EndpointStarter;
use super::history::NoteStore;
use super::isolation::Isolation;
use super::login::server_logins::Logins;
use super::report::{ClusterStatus, SocketPaths, StatusSource};
use super::server::account::Account;
use super::server::kinds::ServerKind;
use super::server::launch::ServerRole;
use std::ffi::OsString;
use std::net::SocketAddr;
use std::path::PathBuf;

/// The settings that stay the same while the process runs.
pub struct ClusterConfig {
    pub kind: &'static ServerKind,
    pub account: Account,
    pub role: ServerRole,
    pub access: ClientAccess,
    pub isolation: Isolation,
    /// The server of a copy is not isolated.
    pub allows_network: bool,
    /// That of new files.
    pub locale: Option<String>,
    pub notes: Box<dyn NoteStore>,
    pub owner: Box<dyn ClusterOwner>,
}

/// How clients reach the server.
pub enum ClientAccess {
    /// At its own port. Nothing can hold clients, so the server is not restarted: its end ends the loop.
    Direct {
        port: u16,
        logins: Logins,
    },
    Endpoints(Box<EndpointAccess>),
}

pub struct EndpointAccess {
    pub writer: SocketAddr,
    pub reader: Option<SocketAddr>,
    pub sockets: SocketPaths,
    /// How long new connections wait for a server.
    pub hold_timeout: std::time::Duration,
    pub starter: Box<dyn EndpointStarter>,
    pub logins: Logins,
    /// For the forks of replicas.
    pub fork_options: quorate::Options,
}

/// The command that runs the cluster.
pub trait ClusterOwner: Send + Sync {
    /// The server is ready, for the first time since this process became the writer.
    fn on_ready(&self, status: &ClusterStatus);

    /// Another process writes the volume, and has this address.
    fn on_standby(&self, _address: &str) {}

    /// The programs and options for the next start. It may read the disks.
    fn plan_start(&self) -> StartPlan;

    /// The server is ready with `running`, which all other processes must use from now on. It has no client yet.
    fn keep_choice(&self, _plan: &StartPlan, _running: &ServerChoice) -> Result<(), String> {
        Ok(())
    }

    /// The text of the settings that other sites take over. None if there can be no other site.
    fn shared_settings(&self) -> Option<String> {
        None
    }

    /// Whether this site's server options are those of all sites, and not its own.
    fn shares_options(&self) -> bool {
        true
    }

    /// Calls `propose` if other sites could take over, and fails unless each of them passes the proposal `id`.
    fn ask_sites(
        &self,
        _id: &str,
        _propose: &dyn Fn() -> Result<(), String>,
        _is_stopped: &dyn Fn() -> bool,
    ) -> Result<(), String> {
        Ok(())
    }

    /// The reports of all sites, for `quorate cluster status`. It may wait briefly for the bucket.
    fn sites(&self) -> serde_json::Value {
        serde_json::Value::Null
    }

    /// Starts what runs beside the server while this process is the writer. Dropping the result stops it.
    fn start_services(&self, _volume: &quorate::Volume, _status: StatusSource) -> Option<Box<dyn Send>> {
        None
    }
}

/// The programs and options, which a restart of the server can change.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub struct ServerChoice {
    pub bindir: Option<PathBuf>,
    pub options: Vec<OsString>,
}

#[derive(Clone, Default)]
pub struct StartPlan {
    pub wanted: ServerChoice,
    /// The last choice that worked. The server gets it if it does not start with the wanted one.
    pub fallback: Option<ServerChoice>,
    /// The choice in the volume's settings. If they say something else later, the user has changed them meanwhile.
    pub stored: ServerChoice,
    /// The choice with which the server last became ready on this volume.
    pub proven: Option<ServerChoice>,
    /// The flags of a process that has just started. They outrank what a state has recorded.
    pub given: ServerChoice,
}

impl StartPlan {
    /// The choice on which a start ends up if a change does not work.
    pub fn last_resort(&self) -> ServerChoice {
        let is_installed = |choice: &&ServerChoice| choice.bindir.as_ref().is_none_or(|directory| directory.exists());
        self.proven.as_ref().filter(is_installed).unwrap_or(&self.wanted).clone()
    }
}

/// An owner whose plan never changes, and that prints nothing.
impl ClusterOwner for StartPlan {
    fn on_ready(&self, _: &ClusterStatus) {}

    fn plan_start(&self) -> StartPlan {
        self.clone()
    }
}

impl ClusterConfig {
    pub fn logins(&self) -> &Logins {
        match &self.access {
            ClientAccess::Direct { logins, .. } => logins,
            ClientAccess::Endpoints(access) => &access.logins,
        }
    }

    pub fn endpoints(&self) -> Option<&EndpointAccess> {
        match &self.access {
            ClientAccess::Direct { .. } => None,
            ClientAccess::Endpoints(access) => Some(access),
        }
    }
}
