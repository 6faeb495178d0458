//! The endpoints' flags after their checks, and what follows from them for the servers.

use super::authority::{self, AuthorityPlace};
use super::certificate::ServerCertificate;
use super::certificate_files::CertificateFiles;
use crate::cluster::error::ClusterError;
use crate::cluster::isolation::Isolation;
use crate::cluster::server::kinds::Engine;
use crate::context::warn;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;

/// The connections that are accepted beyond the limit: for cancel requests, and to tell clients of the limit.
pub const SPARE_CONNECTIONS: u32 = 64;
const DEFAULT_MAX_CONNECTIONS: u32 = 1000;
const DEFAULT_LOGIN_TIMEOUT: Duration = Duration::from_secs(30);
const DEFAULT_HOLD_TIMEOUT: Duration = Duration::from_secs(60);
/// A connection has two descriptors, and half of all descriptors are left to the volume.
const DESCRIPTORS_PER_CONNECTION: u64 = 4;
/// The address from which clients beyond loopback reach MariaDB.
const PROXY_NETWORK: &str = "127.64.0.1/32";

/// The user's options for the endpoints.
#[derive(Clone, Default)]
pub struct EndpointOptions {
    pub max_connections: Option<u32>,
    pub login_timeout: Option<Duration>,
    pub hold_timeout: Option<Duration>,
    pub tls_cert: Option<PathBuf>,
    pub tls_key: Option<PathBuf>,
    pub tls_name: Vec<String>,
}

#[derive(Clone)]
pub struct EndpointConfig {
    pub(super) engine: Engine,
    pub(super) max_connections: u32,
    pub(super) login_timeout: Duration,
    pub hold_timeout: Duration,
    /// The user's certificate: its file, that of its key, and what they held at the start.
    given: Option<(PathBuf, PathBuf, ServerCertificate)>,
    pub(super) names: Vec<String>,
    /// That of the servers.
    pub isolation: Isolation,
}

impl EndpointConfig {
    /// Checks the flags and the user's certificate, and raises the limit of open files as far as needed.
    pub fn new(arguments: &EndpointOptions, engine: Engine) -> Result<EndpointConfig, ClusterError> {
        let given = match arguments.tls_cert.clone().zip(arguments.tls_key.clone()) {
            Some((chain, key)) => {
                let certificate = ServerCertificate::read(&chain, &key)?;
                Some((chain, key, certificate))
            }
            None => None,
        };
        if let Some(name) = arguments.tls_name.iter().find(|name| !authority::is_name(name)) {
            return Err(ClusterError::usage(format!("--tls-name {name:?}: specify a host name or an IP address")));
        }
        Ok(EndpointConfig {
            engine,
            max_connections: raise_file_limit(arguments.max_connections)?,
            login_timeout: arguments.login_timeout.unwrap_or(DEFAULT_LOGIN_TIMEOUT),
            hold_timeout: arguments.hold_timeout.unwrap_or(DEFAULT_HOLD_TIMEOUT),
            given,
            isolation: Isolation::default(),
            names: arguments.tls_name.clone(),
        })
    }

    /// The user's certificate, or the volume's own for the addresses in `listening`. It may commit, so the volume must
    /// not be mounted.
    pub fn certificate(
        &self,
        place: &AuthorityPlace<'_>,
        listening: &[IpAddr],
    ) -> Result<ServerCertificate, ClusterError> {
        let Some((_, _, at_start)) = &self.given else {
            return place.certificate(&authority::names(&[place.names, &self.names].concat(), listening));
        };
        // A standby may have waited for months. Files that have gone bad since must not stop a fail-over.
        let read =
            self.read_given().inspect_err(|e| warn(format!("{e}. The certificate loaded at startup remains in use")));
        Ok(read.ok().flatten().unwrap_or_else(|| at_start.clone()))
    }

    /// The user's certificate as its files have it now.
    pub fn read_given(&self) -> Result<Option<ServerCertificate>, ClusterError> {
        let Some((chain, key, _)) = &self.given else { return Ok(None) };
        let certificate = ServerCertificate::read(chain, key)?;
        if !certificate.is_current() {
            warn(format!(
                "{} has expired or is not valid yet, so clients that verify it cannot connect: renew it",
                chain.display()
            ));
        }
        Ok(Some(certificate))
    }

    /// The options that each server behind the endpoints needs.
    pub fn server_options(&self, files: &CertificateFiles) -> Vec<String> {
        let (chain, key) = (files.chain(), files.key());
        let (chain, key) = (chain.display(), key.display());
        let seconds = self.login_timeout.as_secs_f64().ceil();
        let mut options = match self.engine {
            Engine::Postgres => vec![
                "--ssl=on".into(),
                format!("--ssl_cert_file={chain}"),
                format!("--ssl_key_file={key}"),
                format!("--authentication_timeout={seconds}"),
            ],
            Engine::Mariadb | Engine::Mysql => vec![
                format!("--ssl-cert={chain}"),
                format!("--ssl-key={key}"),
                format!("--connect-timeout={seconds}"),
                // Many clients share one address, and the aborted logins of one must not lock all out.
                format!("--max-connect-errors={}", u32::MAX),
            ],
        };
        if self.engine == Engine::Mariadb {
            options.push(format!("--proxy-protocol-networks={PROXY_NETWORK}"));
        }
        options
    }
}

/// Raises the limit of open files, and returns the limit of connections.
fn raise_file_limit(asked: Option<u32>) -> Result<u32, ClusterError> {
    let Rlimit { current, maximum } = getrlimit(Resource::Nofile);
    let connections = connection_limit(asked, maximum.unwrap_or(u64::MAX)).map_err(ClusterError::new)?;
    if asked.is_none() && connections < DEFAULT_MAX_CONNECTIONS {
        warn(format!("the open file limit allows only {connections} connections: raise `ulimit -Hn`"));
    }
    let needed = descriptors(connections);
    if current.is_some_and(|current| current < needed) {
        setrlimit(Resource::Nofile, Rlimit { current: Some(needed), maximum })
            .map_err(|e| ClusterError::new(format!("the open file limit cannot be raised to {needed}: {e}")))?;
    }
    Ok(connections)
}

fn descriptors(connections: u32) -> u64 {
    u64::from(connections + SPARE_CONNECTIONS) * DESCRIPTORS_PER_CONNECTION
}

/// The default gives way to the limit of open files. A number that the user has asked for does not.
pub(super) fn connection_limit(asked: Option<u32>, files: u64) -> Result<u32, String> {
    let possible = (files / DESCRIPTORS_PER_CONNECTION).saturating_sub(SPARE_CONNECTIONS.into());
    let connections = asked.unwrap_or(possible.clamp(1, DEFAULT_MAX_CONNECTIONS.into()) as u32);
    if u64::from(connections) > possible {
        return Err(format!(
            "{connections} connections need {} open files, but the limit is {files}: raise `ulimit -Hn`, or lower \
             --max-connections",
            descriptors(connections)
        ));
    }
    Ok(connections)
}
