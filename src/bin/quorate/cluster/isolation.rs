//! Keeps the servers of a copy from reaching anything: they have a network of their own, in which `localhost` is the copy, and do
//! not see the sockets and files of other servers.

pub mod confinement;
pub mod forwarder;
pub mod network;

use confinement::Confinement;
use network::OwnNetwork;
use std::io;
use std::os::fd::OwnedFd;
use std::process::Command;
use std::sync::{Arc, OnceLock};

/// One for a process. It is off until [`Isolation::begin`] succeeds.
#[derive(Clone, Default)]
pub struct Isolation(Arc<OnceLock<Result<Arc<OwnNetwork>, String>>>);

impl Isolation {
    /// Isolates all servers of this process, unless [`Isolation::forgo`] was called first. The error says why they are not.
    pub fn begin(&self) -> Result<(), String> {
        let create = || {
            let network = Arc::new(OwnNetwork::create()?);
            let mut trial = Command::new("true");
            Confinement::new(network.clone(), &Default::default()).apply(&mut trial);
            trial.status().map(|_| network)
        };
        let explain = |e| {
            format!(
                "no namespaces are available to this process ({e}): run it as root, or allow them in its container or \
                 AppArmor profile"
            )
        };
        let begun = self.0.get_or_init(|| create().map_err(explain));
        begun.clone().map(drop)
    }

    /// The servers of this process stay in the machine's network, unless they have left it. Its sockets cannot move later.
    pub fn forgo(&self) {
        self.0.get_or_init(|| Err("this process has already run a server in the machine's network: restart it".into()));
    }

    pub fn network(&self) -> Option<&Arc<OwnNetwork>> {
        self.0.get()?.as_ref().ok()
    }

    /// A new socket for TCP in the servers' network.
    pub fn socket(&self) -> io::Result<OwnedFd> {
        self.network().map_or_else(network::socket_here, |network| network.socket())
    }
}
