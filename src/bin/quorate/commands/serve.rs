//! The command `serve`: a database server behind endpoints, with replicas and fail-over. A build without the feature `serve`
//! has only its help and arguments.

mod endpoint_arguments;
#[cfg(feature = "serve")]
mod start;

use crate::commands::server::AccessArguments;
use crate::help::examples;
use crate::input::engine::Engine;
use crate::input::parse;
use crate::input::shared::{CACHE, VOLUME};
use crate::input::volume_path::VolumePath;
use endpoint_arguments::EndpointArguments;
use std::ffi::OsString;
use std::time::Duration;

/// Run a database server with endpoints, replicas and fail-over
///
/// The first run creates the server's files. A second `serve` on the volume stands by, and takes over the address too.
/// Options that have the name of a setting are kept with the volume, so later runs need none of them: see `settings`.
#[derive(clap::Args)]
#[command(after_help = examples(&[
    "quorate serve db --engine postgres --port 5432 --reader-port 5433",
    "quorate serve db --readers 1..5 --sleep-after 10m",
    "quorate serve db --from s3://backups/db --reader-port 5433",
    "quorate serve db -- -c shared_buffers=4GB",
]))]
pub struct ServeArguments {
    #[arg(help = VOLUME)]
    volume: VolumePath,
    /// Make this a site of the database in that bucket: it follows, serves readers, and can take over. The URL is stored as
    /// the setting `backup`
    #[arg(long, value_name = "URL")]
    from: Option<String>,
    /// The server [default: the one whose files are in the volume]
    #[arg(long)]
    engine: Option<Engine>,
    /// The IP address of the endpoints. Clients beyond loopback must use TLS [default: 127.0.0.1]
    #[arg(long, value_name = "ADDRESS")]
    listen: Option<String>,
    /// The port of the writer endpoint [default: 5432 for PostgreSQL, else 3306]
    #[arg(long)]
    port: Option<String>,
    /// The port of the reader endpoint [default: there is none]
    #[arg(long, value_name = "PORT")]
    reader_port: Option<String>,
    /// Also give each endpoint a Unix socket in this directory. Not for MySQL [default: only TCP]
    #[arg(long, value_name = "DIR")]
    socket_dir: Option<String>,
    /// The number of replicas, up to 16. With a range such as 1..5 it follows the connections [default: 1 with a reader
    /// endpoint]
    #[arg(long, value_name = "COUNT")]
    readers: Option<String>,
    /// Stop the servers after this time without connections. The next connection wakes them [default: off]
    #[arg(long, value_name = "TIME")]
    sleep_after: Option<String>,
    /// The account as which root runs the server [default: postgres, or mysql]
    #[arg(long)]
    user: Option<String>,
    /// The directory of the server's programs [default: the first in PATH that fits the files, else the distribution's]
    #[arg(long, value_name = "DIR")]
    bindir: Option<String>,
    #[arg(long, value_name = "SIZE", help = CACHE)]
    cache: Option<String>,
    /// As a standby, take over from a writer that does not answer for this time
    #[arg(long, value_name = "TIME", default_value = "2s", value_parser = parse::time)]
    silent_after: Duration,
    #[command(flatten)]
    access: AccessArguments,
    #[command(flatten)]
    endpoints: EndpointArguments,
    /// More options for the server, such as `-- -c shared_buffers=4GB`. They are stored once it has started with them
    #[arg(last = true, value_name = "SERVER_OPTIONS")]
    options: Vec<OsString>,
}

#[cfg(feature = "serve")]
pub use start::run;

#[cfg(not(feature = "serve"))]
pub fn run(_: crate::context::Context, _: &ServeArguments) -> Result<(), crate::cli_error::CliError> {
    Err(crate::help::not_built_in("serve"))
}
