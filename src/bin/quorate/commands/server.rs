//! The commands `postgres` and `mariadb`: one server without endpoints. A build without the feature `mount` has only their help
//! and arguments.

#[cfg(feature = "mount")]
mod start;

use crate::help::examples;
use crate::input::parse;
use crate::input::shared::{CACHE, VOLUME};
use crate::input::volume_path::VolumePath;

#[derive(clap::Subcommand)]
pub enum ServerCommand {
    /// Run the installed PostgreSQL server on the volume
    ///
    /// The first run creates the cluster.
    #[command(after_help = examples(&[
        "quorate postgres db --port 5433",
        r#"quorate postgres db --port 5434 --at "10m ago""#,
        "quorate postgres db -- -c shared_buffers=4GB",
    ]))]
    Postgres(ServerArguments),
    /// Run the installed MariaDB server on the volume
    ///
    /// The first run creates the server's files.
    #[command(after_help = examples(&["quorate mariadb db --port 3307"]))]
    Mariadb(ServerArguments),
}

#[derive(clap::Args)]
pub struct AccessArguments {
    /// A file with the superuser's password. The first run with it sets the password, and closes all open logins
    #[arg(long, value_name = "FILE")]
    pub password_file: Option<std::path::PathBuf>,
    /// Environment variables to pass to the server, separated by commas. By default it gets only PATH, the locale and a few more
    #[arg(long, value_name = "NAMES", value_delimiter = ',', value_parser = parse::variable)]
    pub env: Vec<String>,
    /// Let the server of a past state, fork, clone or restored volume reach other servers. Its jobs may then change production
    #[arg(long)]
    pub allow_network: bool,
    /// The locale with which PostgreSQL's files are created, such as en_US.UTF-8, or de-DE-x-icu for ICU [default: C.UTF-8]
    #[arg(long, value_name = "NAME")]
    locale: Option<String>,
}

#[derive(clap::Args)]
pub struct ServerArguments {
    #[arg(help = VOLUME)]
    volume: VolumePath,
    /// The port on 127.0.0.1 [default: 5432 for PostgreSQL, 3306 for MariaDB]
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..))]
    port: Option<u16>,
    /// Run on a scratch fork of this past state: a snapshot's name, an LSN, or a time (see `backtrack --help`). Nothing
    /// is copied, and what the server writes ends with it
    #[arg(long, value_name = "RESTORE_POINT")]
    at: Option<String>,
    /// Run a read-only server on such a fork of the newest state. SIGUSR1 restarts it on a newer one
    #[arg(long, conflicts_with = "at")]
    replica: bool,
    /// The account as which root runs the server [default: postgres, or mysql]
    #[arg(long)]
    user: Option<String>,
    /// The directory of the server's programs [default: the first in PATH that fits the files, else the distribution's]
    #[arg(long, value_name = "DIR")]
    bindir: Option<std::path::PathBuf>,
    #[command(flatten)]
    access: AccessArguments,
    #[arg(long, value_name = "SIZE", value_parser = parse::size, help = CACHE)]
    cache: Option<u64>,
    /// More options for the server, such as `-- -c shared_buffers=4GB`
    #[arg(last = true, value_name = "SERVER_OPTIONS")]
    options: Vec<std::ffi::OsString>,
}

#[cfg(feature = "mount")]
pub use start::run;

#[cfg(not(feature = "mount"))]
pub fn run(_: crate::context::Context, _: &ServerCommand) -> Result<(), crate::cli_error::CliError> {
    Err(crate::help::not_built_in("mount"))
}
