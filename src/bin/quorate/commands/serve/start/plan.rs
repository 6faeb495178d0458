//! The plan of `serve`: its flags over the volume's settings, and the defaults of both.

use crate::cli_error::CliError;
use crate::cluster::config::ServerChoice;
use crate::cluster::decisions::ClusterPolicy;
use crate::cluster::endpoint::EndpointOptions;
use crate::cluster::report::ReaderRange;
use crate::cluster::server::{memory_split, options};
use crate::commands::serve::ServeArguments;
use crate::commands::serve::endpoint_arguments::EndpointArguments;
use crate::commands::settings::{Setting, Settings};
use crate::context::note;
use crate::input::engine::Engine;
use crate::input::parse;
use clap::ValueEnum;
use quorate::backup::Backup;
use quorate::{Reader, View};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::PathBuf;

/// A stored file that each engine has.
const FILES: [(Engine, &str); 3] =
    [(Engine::Postgres, "postgres/PG_VERSION"), (Engine::Mariadb, "mariadb/ibdata1"), (Engine::Mysql, "mysql/ibdata1")];

fn name_of(engine: Engine) -> String {
    engine.to_possible_value().map(|value| value.get_name().into()).unwrap_or_default()
}

/// Checks the flags that are settings, and enters them.
pub fn enter_flags(arguments: &ServeArguments, settings: &mut Settings) -> Result<(), CliError> {
    let endpoints = &arguments.endpoints;
    let text = |path: &Option<PathBuf>| path.as_ref().map(|path| path.to_string_lossy().into_owned());
    let flags = [
        (Setting::Engine, arguments.engine.map(name_of)),
        (Setting::Listen, arguments.listen.clone()),
        (Setting::Port, arguments.port.clone()),
        (Setting::ReaderPort, arguments.reader_port.clone()),
        (Setting::SocketDir, arguments.socket_dir.clone()),
        (Setting::Readers, arguments.readers.clone()),
        (Setting::SleepAfter, arguments.sleep_after.clone()),
        (Setting::User, arguments.user.clone()),
        (Setting::Env, Some(arguments.access.env.join(",")).filter(|names| !names.is_empty())),
        (Setting::AllowNetwork, arguments.access.allow_network.then(|| "on".into())),
        (Setting::Cache, arguments.cache.clone()),
        (Setting::Connections, endpoints.max_connections.map(|count| count.to_string())),
        (Setting::TlsCert, text(&endpoints.tls_cert)),
        (Setting::TlsKey, text(&endpoints.tls_key)),
    ];
    if arguments.engine.zip(settings.engine()).is_some_and(|(new, old)| new != old) {
        settings.forget_server_options();
    }
    for (setting, text) in flags {
        let entered = text.map_or(Ok(()), |text| settings.set(setting, &text));
        entered.map_err(|e| CliError::usage(format!("--{}", e.message)))?;
    }
    arguments.from.iter().try_for_each(|url| settings.set(Setting::Backup, url))
}

/// The same for the server's programs and options. These are stored only once it has started with them.
pub fn enter_server_flags(arguments: &ServeArguments, settings: &mut Settings) -> Result<(), CliError> {
    let stored = settings.server_choice();
    let left_out: Vec<String> =
        options::left_out(&stored.options, &arguments.options).into_iter().map(|option| option.name).collect();
    if !left_out.is_empty() {
        note(format!("using the stored server options {}: see the server-options setting", left_out.join(", ")));
    }
    let bindir = arguments.bindir.clone().map(PathBuf::from).or(stored.bindir);
    settings.set_server_choice(&ServerChoice { bindir, options: options::merged(&stored.options, &arguments.options) })
}

/// Takes over the settings that differ between `before` and `now`. The others may come from flags that could not be stored.
pub fn follow(settings: &mut Settings, before: &Settings, now: &Settings) -> Result<(), CliError> {
    for &setting in Setting::ALL.iter().filter(|&&setting| before.get(setting) != now.get(setting)) {
        match now.get(setting) {
            Some(text) => settings.set(setting, text)?,
            None => settings.unset(setting),
        }
    }
    Ok(())
}

/// Refuses an engine that would create its files beside those of another one.
pub fn engine(settings: &Settings, view: &View) -> Result<Engine, CliError> {
    // If the files cannot be read, the server's start says why.
    let has = |file| crate::store::has(view.clone(), file).unwrap_or(false);
    let stored: Vec<Engine> = FILES.into_iter().filter(|(_, file)| has(file)).map(|(engine, _)| engine).collect();
    match (settings.engine(), &stored[..]) {
        (Some(named), [other, ..]) if !stored.contains(&named) => Err(CliError::usage(format!(
            "the volume contains a {} database: pass --engine {}, or use a separate volume for {}",
            other.kind().name,
            name_of(*other),
            named.kind().name
        ))),
        (Some(engine), _) | (None, &[engine]) => Ok(engine),
        (None, _) => Err(CliError::usage("choose a server with --engine postgres, --engine mariadb or --engine mysql")),
    }
}

/// Refuses to create an empty database beside the backup of another one, as on a machine whose disks were replaced.
pub fn check_new_database(settings: &Settings, reader: &Reader) -> Result<(), CliError> {
    let Some(url) = settings.get(Setting::Backup) else { return Ok(()) };
    let has_database = FILES.iter().any(|(_, file)| crate::store::has(reader.view(), file).unwrap_or(false));
    if has_database || reader.is_fork() || super::site_role::bucket_of(&reader.own_health()).is_some() {
        return Ok(());
    }
    Ok(reader.check_may_start_empty(&Backup::to(crate::commands::backup::bucket(url)?))?)
}

/// The addresses of the writer endpoint and of the reader endpoint.
pub fn addresses(settings: &Settings, engine: Engine) -> (SocketAddr, Option<SocketAddr>) {
    let ip = settings.parsed(Setting::Listen).unwrap_or(IpAddr::V4(Ipv4Addr::LOCALHOST));
    let writer = SocketAddr::new(ip, settings.parsed(Setting::Port).unwrap_or(engine.kind().port));
    (writer, settings.parsed(Setting::ReaderPort).map(|port| SocketAddr::new(ip, port)))
}

/// Refuses flags that would make a standby listen elsewhere than the writer at `theirs`. They would be stored, so clients
/// would lose their address at the next fail-over or start.
pub fn check_standby(stored: &Settings, chosen: &Settings, engine: Engine, theirs: &str) -> Result<(), CliError> {
    let socket_dir = |settings: &Settings| settings.parsed::<PathBuf>(Setting::SocketDir);
    if let Some(directory) = socket_dir(stored).filter(|_| socket_dir(stored) != socket_dir(chosen)) {
        return Err(CliError::usage(format!(
            "another `quorate serve` has its sockets in {}, and a failover candidate must use the same directory: \
             omit --socket-dir, or change it with `quorate settings` first",
            directory.display()
        )));
    }
    let (writer, reader) = addresses(chosen, engine);
    let (stored_writer, stored_reader) = addresses(stored, engine);
    let (ours, theirs) = match stored_reader.zip(reader) {
        _ if writer != stored_writer && !theirs.ends_with(&format!("//{writer}")) => (writer, theirs.to_string()),
        Some((stored, reader)) if stored.port() != reader.port() => (reader, stored.to_string()),
        _ => return Ok(()),
    };
    Err(CliError::usage(format!(
        "another `quorate serve` uses the endpoint {theirs}, so a failover candidate cannot use {ours}: omit \
         --listen, --port and --reader-port, or change them with `quorate settings` first"
    )))
}

pub fn endpoint_options(settings: &Settings, given: &EndpointArguments) -> Result<EndpointOptions, CliError> {
    let tls_cert: Option<PathBuf> = settings.parsed(Setting::TlsCert);
    let tls_key: Option<PathBuf> = settings.parsed(Setting::TlsKey);
    if tls_cert.is_some() != tls_key.is_some() {
        return Err(CliError::usage(
            "only one of tls-cert and tls-key is set: set both with `quorate settings`, or neither",
        ));
    }
    Ok(EndpointOptions {
        max_connections: settings.parsed(Setting::Connections),
        tls_cert,
        tls_key,
        tls_name: given.tls_name.clone(),
        login_timeout: given.login_timeout,
        hold_timeout: given.hold_timeout,
    })
}

pub fn size(settings: &Settings, setting: Setting) -> Option<u64> {
    parse::size(settings.get(setting)?).ok()
}

pub fn cache(settings: &Settings) -> u64 {
    memory_split::cache(size(settings, Setting::Cache), settings.engine(), &settings.server_choice().options)
}

/// None if the site never promotes itself.
pub fn tier(settings: &Settings) -> Option<u8> {
    settings.get(Setting::StandbyTier).map_or(Some(0), |text| text.parse().ok())
}

/// Without a reader endpoint there are no replicas.
pub fn policy(settings: &Settings, has_reader_endpoint: bool) -> ClusterPolicy {
    let (min, max) = if has_reader_endpoint { settings.readers().unwrap_or(1..=1).into_inner() } else { (0, 0) };
    let usual = ClusterPolicy::default();
    ClusterPolicy {
        readers: ReaderRange { min, max },
        sleep_after: settings.time(Setting::SleepAfter),
        reader_connections: settings.parsed(Setting::ReaderConnections).unwrap_or(usual.reader_connections).max(1),
        cool_down: settings.time(Setting::SleepAfter).map_or(usual.cool_down, |time| time.min(usual.cool_down)),
        reader_lag: settings.time(Setting::ReaderLag).unwrap_or(usual.reader_lag),
        reader_bytes: size(settings, Setting::ReaderBytes).unwrap_or(usual.reader_bytes),
    }
}
