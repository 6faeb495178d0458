//! The command `cluster`, which asks a running `serve`. A build without the feature `serve` has only its help.

#[cfg(feature = "serve")]
mod requests;

use crate::help::examples;
use crate::input::shared::VOLUME;
use crate::input::volume_path::VolumePath;
use std::path::PathBuf;

/// Show, restart, upgrade or import a database of `serve`
#[derive(clap::Subcommand)]
#[command(after_help = examples(&["quorate cluster status db", "quorate cluster restart db"]))]
pub enum ClusterCommand {
    /// Show the server, the endpoints, the replicas and the standbys
    #[command(after_help = examples(&["quorate cluster status db"]))]
    Status {
        #[arg(help = VOLUME)]
        volume: VolumePath,
    },
    /// Restart the server, while new connections wait
    ///
    /// The programs are chosen again, so this upgrades to an installed minor version. If the server does not start, it
    /// gets its former options back.
    #[command(after_help = examples(&["quorate cluster restart db", "quorate cluster restart db -- -c shared_buffers=8GB"]))]
    Restart {
        #[arg(help = VOLUME)]
        volume: VolumePath,
        /// The options that replace the server's stored ones. `--` alone removes all
        #[arg(last = true, value_name = "SERVER_OPTIONS")]
        options: Vec<String>,
    },
    /// Upgrade PostgreSQL to a new major version
    ///
    /// New connections wait, and no table is copied. If the upgrade fails, the old version runs again.
    /// If it works, a snapshot has the state before it.
    #[command(after_help = examples(&["quorate cluster upgrade db"]))]
    Upgrade {
        #[arg(help = VOLUME)]
        volume: VolumePath,
        /// The directory of the new programs [default: the newest that are installed]
        #[arg(long, value_name = "DIR")]
        bindir: Option<PathBuf>,
    },
    Import(ImportDatabaseArguments),
}

/// Copy an existing database into a new volume
///
/// A running server is copied and then followed. The command ends once you have stopped that server cleanly.
#[derive(clap::Args)]
#[command(after_help = examples(&["quorate cluster import db /var/lib/postgresql/15/main", "quorate cluster import db postgresql://postgres@127.0.0.1:5432"]))]
pub struct ImportDatabaseArguments {
    #[arg(help = VOLUME)]
    volume: VolumePath,
    /// The directory of MariaDB, MySQL or a stopped PostgreSQL, or the connection string of a running PostgreSQL
    source: PathBuf,
    /// The account as which root reads the source, and runs the server [default: postgres, or mysql]
    #[arg(long)]
    user: Option<String>,
    /// The directory of the server's programs [default: the first in PATH that fits the files, else the distribution's]
    #[arg(long, value_name = "DIR")]
    bindir: Option<PathBuf>,
}

#[cfg(feature = "serve")]
pub use requests::{peers, reset, rewind, run, switch};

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
) -> Result<bool, crate::cli_error::CliError> {
    Ok(false)
}

#[cfg(not(feature = "serve"))]
pub fn switch(
    _: &crate::context::Context,
    _: &VolumePath,
    _: &quorate::backup::Bucket,
) -> Result<Option<quorate::Lsn>, crate::cli_error::CliError> {
    Ok(None)
}
