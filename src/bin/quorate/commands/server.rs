//! The commands `postgres` and `mariadb`: one server without endpoints. A build without the feature `mount` has only their help
//! and arguments.

#[cfg(feature = "mount")]
mod start;

use crate::help::examples;
use crate::input::common_flags::{CACHE, VOLUME};
use crate::input::parse;
use crate::input::volume_path::VolumePath;

#[derive(clap::Subcommand)]
pub enum ServerCommand {
    /// Run a single PostgreSQL server, optionally on a past state
    ///
    /// The first run initializes the database. For normal operation, use `serve`.
    #[command(after_help = examples(&[
        "quorate postgres db --port 5433",
        r#"quorate postgres db --port 5434 --at "10m ago""#,
        "quorate postgres db -- -c shared_buffers=4GB",
    ]))]
    Postgres(ServerArguments),
    /// Run a single MariaDB server, optionally on a past state
    ///
    /// The first run initializes the database. For normal operation, use `serve`.
    #[command(after_help = examples(&["quorate mariadb db --port 3307"]))]
    Mariadb(ServerArguments),
}

#[derive(clap::Args)]
pub struct AccessArguments {
    /// File containing the superuser's password for the first run [default: a generated one, which `quorate token
    /// --initial-password` prints]
    #[arg(long, value_name = "FILE")]
    pub password_file: Option<std::path::PathBuf>,
    /// Environment variables to pass to the server, separated by commas. By default it receives only PATH, the locale
    /// and a few others
    #[arg(long, value_name = "NAMES", value_delimiter = ',', value_parser = parse::variable)]
    pub env: Vec<String>,
    /// Let a server on a past state, fork, clone or restored volume connect to other servers. Its jobs could then
    /// modify production data
    #[arg(long)]
    pub allow_network: bool,
    /// Locale for initializing PostgreSQL, such as en_US.UTF-8, or de-DE-x-icu for ICU [default: C.UTF-8]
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
    /// Run on a scratch fork of this past state: a snapshot name, an LSN, or a time (see `backtrack --help`). Nothing
    /// is copied, and writes are discarded when the server stops
    #[arg(long, value_name = "RESTORE_POINT")]
    at: Option<String>,
    /// Run a read-only server on a scratch fork of the latest state. SIGUSR1 restarts it on a newer state
    #[arg(long, conflicts_with = "at")]
    replica: bool,
    /// When started as root, run the server as this OS user [default: the same as for `serve`]
    #[arg(long)]
    user: Option<String>,
    /// Directory of the server binaries [default: the first compatible version in PATH, then the distribution's]
    #[arg(long, value_name = "DIR")]
    bindir: Option<std::path::PathBuf>,
    #[command(flatten)]
    access: AccessArguments,
    #[arg(long, value_name = "SIZE", value_parser = parse::size, help = CACHE)]
    cache: Option<u64>,
    /// Extra server options, such as `-- -c shared_buffers=4GB`
    #[arg(last = true, value_name = "SERVER_OPTIONS")]
    options: Vec<std::ffi::OsString>,
}

#[cfg(feature = "mount")]
pub use start::run;

#[cfg(not(feature = "mount"))]
pub fn run(_: crate::context::Context, _: &ServerCommand) -> Result<(), crate::cli_error::CliError> {
    Err(crate::help::not_built_in("mount"))
}
