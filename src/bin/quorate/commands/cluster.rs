//! The command `cluster`, which asks a running `serve`. A build without the feature `serve` has only its help.

#[cfg(feature = "serve")]
mod requests;

use crate::help::examples;
use crate::input::common_flags::VOLUME;
use crate::input::volume_path::VolumePath;
use std::path::PathBuf;

/// Inspect, restart, upgrade or import a database for `serve`
#[derive(clap::Subcommand)]
#[command(after_help = examples(&["quorate cluster status db", "quorate cluster restart db"]))]
pub enum ClusterCommand {
    /// Show the server, endpoints, replicas, candidates and sites
    #[command(after_help = examples(&["quorate cluster status db"]))]
    Status {
        #[arg(help = VOLUME)]
        volume: VolumePath,
    },
    /// Restart the server while new connections wait
    ///
    /// Picks up a newly installed minor version. The start is rehearsed on a temporary fork first. If it fails all the same,
    /// the previous options are restored.
    #[command(after_help = examples(&["quorate cluster restart db", "quorate cluster restart db -- -c shared_buffers=8GB"]))]
    Restart {
        #[arg(help = VOLUME)]
        volume: VolumePath,
        #[command(flatten)]
        rehearsal: RehearsalArguments,
        /// Replace the stored server options. A bare `--` removes them all
        #[arg(last = true, value_name = "SERVER_OPTIONS")]
        options: Vec<String>,
    },
    /// Upgrade PostgreSQL to a new major version
    ///
    /// The upgrade is rehearsed on a temporary fork first. Then new connections wait, and no tables are copied. If it fails,
    /// the old version restarts. If it succeeds, a snapshot keeps the previous state.
    #[command(after_help = examples(&["quorate cluster upgrade db"]))]
    Upgrade {
        #[arg(help = VOLUME)]
        volume: VolumePath,
        /// Directory of the new server binaries [default: the newest installed version]
        #[arg(long, value_name = "DIR")]
        bindir: Option<PathBuf>,
        #[command(flatten)]
        rehearsal: RehearsalArguments,
    },
    Import(ImportDatabaseArguments),
}

/// Copy an existing database into a new volume
///
/// The start of `serve` is rehearsed on a temporary fork. If the source server is running, the command then keeps
/// copying its changes until you shut it down cleanly.
#[derive(clap::Args)]
#[command(after_help = examples(&["quorate cluster import db /var/lib/postgresql/15/main", "quorate cluster import db postgresql://postgres@127.0.0.1:5432"]))]
pub struct ImportDatabaseArguments {
    #[arg(help = VOLUME)]
    volume: VolumePath,
    /// The data directory of MariaDB, MySQL or a stopped PostgreSQL, or the connection string of a running PostgreSQL
    source: PathBuf,
    /// When started as root, read the source and run the server as this OS user [default: postgres or mysql]
    #[arg(long)]
    user: Option<String>,
    /// Directory of the server binaries [default: the first compatible version in PATH, then the distribution's]
    #[arg(long, value_name = "DIR")]
    bindir: Option<PathBuf>,
    #[command(flatten)]
    rehearsal: RehearsalArguments,
}

// The flags of each step that stops a database server.
#[derive(clap::Args, Clone, Copy)]
pub struct RehearsalArguments {
    /// Change nothing. If the volume has a database server, only rehearse the step on a temporary fork
    #[arg(long)]
    pub dry_run: bool,
    /// Do not rehearse the step first. The server may then fail to start, or lock accounts out
    #[arg(long)]
    pub no_rehearsal: bool,
}

/// The result of `--dry-run`.
pub fn print_unchanged(ctx: &crate::context::Context) -> Result<(), crate::cli_error::CliError> {
    ctx.print(serde_json::json!({ "dry_run": true }), "nothing has changed, because this was a dry run")
}

/// The server's state after a step that has changed the volume. The error says why it does not run.
pub type ServerResult = Result<(), crate::cli_error::CliError>;

#[cfg(feature = "serve")]
pub use requests::{peers, rehearse_state, reset, rewind, run, switch};

#[cfg(not(feature = "serve"))]
pub fn run(_: &crate::context::Context, _: ClusterCommand) -> Result<(), crate::cli_error::CliError> {
    Err(crate::help::not_built_in("serve"))
}

#[cfg(not(feature = "serve"))]
pub fn peers(_: &crate::context::Context, _: &VolumePath) -> Vec<String> {
    Vec::new()
}

#[cfg(not(feature = "serve"))]
pub fn reset(
    _: &crate::context::Context,
    _: &VolumePath,
    _: &str,
    _: Option<&crate::input::past_state::Found>,
) -> Result<Option<ServerResult>, crate::cli_error::CliError> {
    Ok(None)
}

#[cfg(not(feature = "serve"))]
pub fn switch(
    _: &crate::context::Context,
    _: &VolumePath,
    _: &quorate::backup::Bucket,
    _: bool,
    _: Option<&str>,
) -> Result<Option<quorate::Lsn>, crate::cli_error::CliError> {
    Ok(None)
}

#[cfg(not(feature = "serve"))]
pub fn rehearse_state(
    _: &crate::context::Context,
    _: &VolumePath,
    _: Option<&VolumePath>,
    _: Option<&crate::input::past_state::Found>,
    _: RehearsalArguments,
) -> Result<(), crate::cli_error::CliError> {
    Ok(())
}
