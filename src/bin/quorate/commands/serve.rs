//! The command `serve`: a database server behind endpoints, with replicas and fail-over. A build without the feature `serve`
//! has only its help and arguments.

mod endpoint_arguments;
#[cfg(feature = "serve")]
mod start;

#[cfg(feature = "serve")]
pub use start::access::check_access;

use crate::commands::server::AccessArguments;
use crate::help::examples;
use crate::input::common_flags::{CACHE, VOLUME};
use crate::input::engine::Engine;
use crate::input::parse;
use crate::input::volume_path::VolumePath;
use endpoint_arguments::EndpointArguments;
use std::ffi::OsString;
use std::time::Duration;

/// Run PostgreSQL, MariaDB or MySQL with replicas and failover
///
/// The first run initializes the database. A second `serve` on the same volume becomes a failover candidate for the
/// same address. Flags that correspond to a setting are saved with the volume, so later runs can omit them (see
/// `settings`).
#[derive(clap::Args)]
#[command(after_help = examples(&[
    "quorate serve db --engine postgres --port 5432 --reader-port 5433",
    "quorate serve db --readers 1..5 --sleep-after 10m",
    "quorate serve db --from s3://backups/db --reader-port 5433",
    "quorate serve db --from s3://backups/db --create --engine postgres",
    "quorate serve db -- -c shared_buffers=4GB",
]))]
pub struct ServeArguments {
    #[arg(help = VOLUME)]
    volume: VolumePath,
    /// Run a standby site that follows this bucket, serves reads, and can take over. The URL is saved as the `backup`
    /// setting
    #[arg(long, value_name = "URL")]
    from: Option<String>,
    /// With --from: create the database, with synchronous commit, if the directories and the bucket are empty. All
    /// sites can then run the same command, in any order
    #[arg(long, requires = "from", requires = "engine")]
    create: bool,
    /// The database server [default: detected from the volume]
    #[arg(long)]
    engine: Option<Engine>,
    /// IP address of the endpoints. Non-loopback clients must use TLS [default: 127.0.0.1]
    #[arg(long, value_name = "ADDRESS")]
    listen: Option<String>,
    /// Port of the writer endpoint [default: 5432 for PostgreSQL, otherwise 3306]
    #[arg(long)]
    port: Option<String>,
    /// Port of the reader endpoint [default: none]
    #[arg(long, value_name = "PORT")]
    reader_port: Option<String>,
    /// Also listen on Unix sockets in this directory. Not supported for MySQL [default: TCP only]
    #[arg(long, value_name = "DIR")]
    socket_dir: Option<String>,
    /// Number of replicas, up to 16. A range such as 1..5 scales with the connection count [default: 1 with a reader
    /// endpoint]
    #[arg(long, value_name = "COUNT")]
    readers: Option<String>,
    /// Stop the servers after this long without connections. The next connection wakes them [default: off]
    #[arg(long, value_name = "TIME")]
    sleep_after: Option<String>,
    /// When started as root, run the server as this OS user [default: postgres or mysql]
    #[arg(long)]
    user: Option<String>,
    /// Directory of the server binaries [default: the first compatible version in PATH, then the distribution's]
    #[arg(long, value_name = "DIR")]
    bindir: Option<String>,
    #[arg(long, value_name = "SIZE", help = CACHE)]
    cache: Option<String>,
    /// As a failover candidate, take over when the writer has been unresponsive for this long
    #[arg(long, value_name = "TIME", default_value = "2s", value_parser = parse::time)]
    silent_after: Duration,
    #[command(flatten)]
    access: AccessArguments,
    #[command(flatten)]
    endpoints: EndpointArguments,
    /// Extra server options, such as `-- -c shared_buffers=4GB`. They are saved after a successful start
    #[arg(last = true, value_name = "SERVER_OPTIONS")]
    options: Vec<OsString>,
}

#[cfg(feature = "serve")]
pub use start::{plan::check_new_database, plan::engine, run, unserved::config_without_serve};

#[cfg(not(feature = "serve"))]
pub fn run(_: crate::context::Context, _: &ServeArguments) -> Result<(), crate::cli_error::CliError> {
    Err(crate::help::not_built_in("serve"))
}
