//! The flags of the endpoints. A build without the feature `serve` has them for its help.

use crate::input::parse;
use std::path::PathBuf;
use std::time::Duration;

#[derive(clap::Args, Clone, Default)]
pub struct EndpointArguments {
    /// Connection limit for both endpoints combined, including waiting connections. Each server also has its own limit
    /// [default: 1000]
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u32).range(1..=100_000))]
    pub max_connections: Option<u32>,
    /// Time limit for each step of a client's login, from 2s to 10m [default: 30s]
    #[arg(long, value_name = "TIME", value_parser = login_timeout)]
    pub login_timeout: Option<Duration>,
    /// How long a new connection waits for a server, up to 1d [default: 1m]
    #[arg(long, value_name = "TIME", value_parser = hold_timeout)]
    pub hold_timeout: Option<Duration>,
    /// The server certificate followed by its chain, as PEM [default: generated and stored with the volume]
    #[arg(long, value_name = "FILE", requires = "tls_key")]
    pub tls_cert: Option<PathBuf>,
    /// The certificate's private key, as PEM without a passphrase
    #[arg(long, value_name = "FILE", requires = "tls_cert")]
    pub tls_key: Option<PathBuf>,
    /// An additional host name or address for the generated certificate. Can be repeated
    #[arg(long, value_name = "NAME", conflicts_with = "tls_cert")]
    pub tls_name: Vec<String>,
}

/// MariaDB takes no shorter time, and PostgreSQL no longer one.
fn login_timeout(text: &str) -> Result<Duration, String> {
    let time =
        Some(parse::time(text)?).filter(|time| (Duration::from_secs(2)..=Duration::from_mins(10)).contains(time));
    time.ok_or_else(|| format!("{text}: expected a duration from 2s to 10m"))
}

fn hold_timeout(text: &str) -> Result<Duration, String> {
    let time = Some(parse::time(text)?).filter(|time| *time <= Duration::from_hours(24));
    time.ok_or_else(|| format!("{text}: expected a duration of at most 1d"))
}
