//! The steps of running a replica that differ between the database engines.

use super::ReplicaOrder;
use super::lag::LogPosition;
use crate::cluster::error::ClusterError;
use crate::cluster::login::server_logins::Logins;
use crate::cluster::server::launch::Launch;
use crate::cluster::server::session::{ClientSession, WaitLimit};
use crate::context::warn;
use quorate::{Options, Store};
use std::fmt::Display;
use std::path::Path;

/// The cache of a fork's own pages, and the parts of the memory limit of which all forks get one. It shares the writer's
/// cache for the others.
const CACHE: (u64, u64) = (16 << 20, 32);
/// All replicas together get at most one of so many parts of the memory limit for their buffers.
const BUFFER_PARTS: u64 = 4;
/// No buffer of pages is smaller.
const BUFFER_MIN: u64 = 16 << 20;

/// Why a replica has ended, or could not start.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ReplicaFailure {
    pub message: String,
    /// Another one would fail too, until the user changes something.
    pub is_refusal: bool,
    /// Only its fork was too old.
    pub is_outdated: bool,
}

impl ReplicaFailure {
    pub(super) fn refusal(message: impl Display) -> ReplicaFailure {
        ReplicaFailure { message: message.to_string(), is_refusal: true, is_outdated: false }
    }

    pub(super) fn outdated(message: &str) -> ReplicaFailure {
        ReplicaFailure { message: message.into(), is_refusal: false, is_outdated: true }
    }
}

impl From<ClusterError> for ReplicaFailure {
    fn from(e: ClusterError) -> ReplicaFailure {
        ReplicaFailure { message: e.message, is_refusal: false, is_outdated: false }
    }
}

/// The replication status that a replica reports.
#[derive(PartialEq, Eq, Debug)]
pub enum ReplicaProgress {
    /// It is connected to the writer, and its queries see all up to here.
    Applied(LogPosition),
    /// It is not connected, and tries again by itself.
    CutOff,
    /// It will never again show the writer's rows.
    Broken(ReplicaFailure),
}

/// The steps of one replica, in their order.
pub trait ReplicaRecipe {
    /// The options of the client for a [`ClientSession`], and the statements that begin it.
    fn client(&self) -> (&'static [&'static str], &'static str);

    /// A superuser's session on the writer or on a replica.
    fn open(
        &self,
        logins: &Logins,
        launch: &Launch,
        data: &Path,
        limit: WaitLimit<'_>,
    ) -> Result<ClientSession, ClusterError> {
        let (options, first) = self.client();
        let mut session = ClientSession::open(logins.client(launch, data)?.args(options))?;
        session.ask(first, limit)?;
        Ok(session)
    }

    /// Checks that the writer can have replicas, and calls `fork` at a moment that suits.
    fn fork(
        &mut self,
        writer: &mut ClientSession,
        limit: WaitLimit<'_>,
        fork: &dyn Fn() -> Result<Store, ClusterError>,
    ) -> Result<Store, ReplicaFailure>;

    /// The commands of the shell that make a replica's files of the writer's, in their directory.
    fn script(&self) -> &'static str;

    /// The server's options that the user's outrank.
    fn defaults(&self) -> Vec<String>;

    /// Those that outrank all others.
    fn required(&self) -> Vec<String>;

    /// The commands of the shell that run in that directory once the server answers, and before it gets clients.
    fn script_when_ready(&self) -> Option<&'static str> {
        None
    }

    /// Makes the server follow the writer, once it answers.
    fn follow(&mut self, replica: &mut ClientSession, limit: WaitLimit<'_>) -> Result<(), ClusterError>;

    /// The end of the writer's log. A refusal ends the replica.
    fn position(&self, writer: &mut ClientSession, limit: WaitLimit<'_>) -> Result<LogPosition, ReplicaFailure>;

    fn progress(&self, replica: &mut ClientSession, limit: WaitLimit<'_>) -> Result<ReplicaProgress, ClusterError>;
}

impl ReplicaOrder {
    pub(super) fn fork_options(self, options: &Options) -> Options {
        let options = options.clone().cache_bytes(self.share(CACHE.0, CACHE.1));
        options.on_event(move |event| warn(format!("replica {}: {event}", self.number)))
    }

    /// `usual` bytes, or less if all replicas together would take more than one of `parts` parts of the memory limit.
    pub(super) fn share(&self, usual: u64, parts: u64) -> u64 {
        // One more runs while another is renewed.
        quorate::memory::share(usual, parts.saturating_mul(self.readers_max as u64 + 1))
    }

    /// The bytes for the server's pages, if the writer has `of_writer`.
    pub(super) fn buffer(&self, of_writer: u64) -> u64 {
        self.share(of_writer, BUFFER_PARTS).max(BUFFER_MIN)
    }
}
