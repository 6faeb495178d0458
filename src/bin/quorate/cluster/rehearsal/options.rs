//! The options of a rehearsal's server. They are the real ones, but the server writes nothing outside of its fork, and starts no
//! job. The places that it would write are checked instead.

use crate::cluster::config::{ClusterConfig, ServerChoice};
use crate::cluster::error::ClusterError;
use crate::cluster::server::account::Account;
use crate::cluster::server::child::output;
use crate::cluster::server::kinds::Engine;
use crate::cluster::server::launch::{Launch, ServerRole};
use crate::cluster::server::options::{self, ServerOption};
use crate::cluster::server::outside::{NamedPath, named_paths};
use crate::cluster::server::programs::Programs;
use crate::cluster::server::site::Site;
use crate::cluster::server::{copies, private, records};
use quorate::Store;
use std::ffi::OsString;
use std::path::Path;

/// The mode of the archive stays, because the server checks it against other settings.
const OF_POSTGRES: &str = "--archive_command= --max_worker_processes=0 --autovacuum=off --logging_collector=off \
    --log_destination=stderr --external_pid_file=rehearsal.pid";
const OF_MYSQL: &str = "--event-scheduler=OFF --innodb-buffer-pool-load-at-startup=OFF";
/// Production has these addresses and files open.
const LEFT_OUT: [&str; 6] = ["socket", "extra-port", "admin-port", "mysqlx", "log-error", "memlock"];

/// A server on the fork with only this choice. The files are given to its OS user.
pub fn launch(
    config: &ClusterConfig,
    store: &Store,
    site: &Site,
    choice: &ServerChoice,
) -> Result<Launch, ClusterError> {
    let programs = Programs::choose(config.kind, choice.bindir.as_deref(), store)?;
    let launch = Launch::new(config.kind, config.account.clone(), programs, 0, ServerRole::Rehearsal);
    launch.own_files(site)?;
    Ok(Launch { options: choice.options.clone(), ..launch })
}

/// The choice for the fork, in place of `choice` for the volume with the identity `volume`.
pub fn harmless(
    config: &ClusterConfig,
    store: &Store,
    site: &Site,
    volume: &str,
    choice: &ServerChoice,
) -> Result<ServerChoice, ClusterError> {
    let kind = config.kind;
    let mut launch = launch(config, store, site, choice)?;
    if copies::are_from_elsewhere(store, kind, volume)? {
        launch.options = options::inherited(&records::remembered_options(store, kind)?, &choice.options);
    }
    private::check_options(kind.engine, &launch.options)?;

    let mut words = without_outside_writes(&launch.options);
    if kind.engine == Engine::Postgres {
        if launch.postgres_setting(site, "logging_collector")? == "on" {
            let path = launch.postgres_setting(site, "log_directory")?.into();
            check_writable(&config.account, &NamedPath { option: "log_directory".into(), path })?;
        }
        words.extend(OF_POSTGRES.split(' ').chain(kind.in_copy.iter().copied()).map(OsString::from));
        if launch.postgres_setting(site, "archive_library").is_ok() {
            words.push("--archive_library=".into());
        }
        // Production may hold all huge pages until it stops.
        if std::fs::read_to_string("/proc/sys/vm/nr_hugepages").is_ok_and(|count| count.trim() != "0") {
            words.push("--huge_pages=off".into());
        }
    } else {
        let written = named_paths(&launch.options).into_iter().filter(NamedPath::is_written);
        written.into_iter().try_for_each(|named| check_writable(&config.account, &named))?;
        words.extend(OF_MYSQL.split(' ').chain([kind.in_copy, kind.in_temporary].concat()).map(OsString::from));
    }
    Ok(ServerChoice { bindir: choice.bindir.clone(), options: words })
}

fn without_outside_writes(words: &[OsString]) -> Vec<OsString> {
    let is_harmless = |option: &ServerOption| {
        !LEFT_OUT.contains(&option.name.as_str()) && named_paths(&option.words).iter().all(NamedPath::is_read_only)
    };
    options::parse(words).into_iter().filter(is_harmless).flat_map(|option| option.words).collect()
}

fn check_writable(account: &Account, NamedPath { option, path }: &NamedPath) -> Result<(), ClusterError> {
    let script = r#"[ -w "$0" ] || { [ ! -e "$0" ] && [ -w "${0%/*}/" ]; }"#;
    if path.is_relative() || output(account.command(Path::new("sh")).args(["-c", script]).arg(path)).is_ok() {
        return Ok(());
    }
    Err(ClusterError::new(format!("the server's OS user cannot write {}, its {option}", path.display())))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_options_that_write_outside_are_left_out() {
        for (given, kept) in [
            ("-c shared_buffers=8GB -c log_directory=/var/log", "-c shared_buffers=8GB"),
            ("--log-bin=bin --log-error=own --plugin-dir=/opt", "--log-bin=bin --plugin-dir=/opt"),
            ("--general-log-file ../log --nonsense", "--nonsense"),
        ] {
            let words = Vec::from_iter(given.split(' ').map(OsString::from));
            assert_eq!(without_outside_writes(&words), Vec::from_iter(kept.split(' ')));
        }
    }
}
