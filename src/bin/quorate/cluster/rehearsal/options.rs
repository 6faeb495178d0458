//! The options of a rehearsal's server. They are the real ones, but the server writes nothing outside of its fork, and starts no
//! job. The places that it would write are checked instead.

use crate::cluster::config::{ClusterConfig, ServerChoice};
use crate::cluster::error::ClusterError;
use crate::cluster::login::secret_files::write_as;
use crate::cluster::server::account::Account;
use crate::cluster::server::child::output;
use crate::cluster::server::kinds::Engine;
use crate::cluster::server::launch::{Launch, ServerRole};
use crate::cluster::server::options::{self, ServerOption};
use crate::cluster::server::outside_files::{NamedPath, named_paths};
use crate::cluster::server::programs::Programs;
use crate::cluster::server::server_mount::ServerMount;
use crate::cluster::server::{copy_identity, marker_files, persisted, private, recorded};
use quorate::Store;
use std::ffi::OsString;
use std::path::Path;

/// The mode of the archive stays, because the server checks it against other settings.
const OF_POSTGRES: &str = "--archive_command= --autovacuum=off --logging_collector=off \
    --log_destination=stderr --external_pid_file=rehearsal.pid";
const OF_MYSQL: &str = "--event-scheduler=OFF --innodb-buffer-pool-load-at-startup=OFF";
/// Production has these addresses and files open.
const LEFT_OUT: [&str; 6] = ["socket", "extra-port", "admin-port", "mysqlx", "log-error", "memlock"];
/// If these were persisted, they would outrank the options that keep the server from jobs, peers and production's files.
const NOT_PERSISTED: &str = "event-scheduler innodb-buffer-pool-load-at-startup innodb-buffer-pool-load-now skip-replica-start \
    skip-slave-start group-replication-start-on-boot rpl-semi-sync-source-enabled rpl-semi-sync-master-enabled pid-file tmpdir";

/// A server on the fork with only this choice. The files are given to its OS user.
pub fn launch(
    config: &ClusterConfig,
    store: &Store,
    mount: &ServerMount,
    choice: &ServerChoice,
) -> Result<Launch, ClusterError> {
    let programs = Programs::choose(config.kind, choice.bindir.as_deref(), store)?;
    let launch = Launch::new(config.kind, config.account.clone(), programs, 0, ServerRole::Rehearsal);
    launch.own_files(mount)?;
    Ok(Launch { options: choice.options.clone(), ..launch })
}

/// The choice for the fork, in place of `choice` for the volume with the identity `volume`.
pub fn harmless(
    config: &ClusterConfig,
    store: &Store,
    mount: &ServerMount,
    volume: &str,
    choice: &ServerChoice,
) -> Result<ServerChoice, ClusterError> {
    let kind = config.kind;
    let mut launch = launch(config, store, mount, choice)?;
    if copy_identity::are_from_elsewhere(store, kind, volume)? {
        launch.options = options::inherited(&recorded::last_options(store, kind)?, &choice.options);
    }
    private::check_options(kind.engine, &launch.options)?;

    let mut words = without_outside_writes(&launch.options);
    if kind.engine == Engine::Postgres {
        if launch.postgres_setting(mount, "logging_collector")? == "on" {
            let path = launch.postgres_setting(mount, "log_directory")?.into();
            check_writable(&config.account, &NamedPath { option: "log_directory".into(), path })?;
        }
        words.extend(OF_POSTGRES.split(' ').chain(kind.in_copy.iter().copied()).map(OsString::from));
        // A server in recovery needs as many as its source has, and none of them can write.
        if marker_files::recovery_signal(store, kind)?.is_none() {
            words.push("--max_worker_processes=0".into());
        }
        if launch.postgres_setting(mount, "archive_library").is_ok() {
            words.push("--archive_library=".into());
        }
        // Production may hold all huge pages until it stops.
        if std::fs::read_to_string("/proc/sys/vm/nr_hugepages").is_ok_and(|count| count.trim() != "0") {
            words.push("--huge_pages=off".into());
        }
    } else {
        let written = named_paths(&launch.options).into_iter().filter(NamedPath::is_written);
        written.into_iter().try_for_each(|named| check_writable(&config.account, &named))?;
        words.extend(OF_MYSQL.split(' ').chain(kind.in_copy.iter().copied()).map(OsString::from));
        // MySQL loads the settings that `make_persisted_harmless` has left.
        if kind.engine == Engine::Mariadb {
            words.extend(kind.in_temporary.iter().map(OsString::from));
        }
    }
    Ok(ServerChoice { bindir: choice.bindir.clone(), options: words })
}

/// Treats the settings of MySQL's `SET PERSIST` like options, in the fork's file. Call it before any server starts there.
pub fn make_persisted_harmless(launch: &Launch, store: &Store, mount: &ServerMount) -> Result<(), ClusterError> {
    let Some(bytes) = marker_files::stored(store, launch.kind, persisted::FILE)? else { return Ok(()) };
    let file = mount.data(launch.kind).join(persisted::FILE);
    let loads = options::value_of(&launch.options, "persisted-globals-load");
    if loads.is_some_and(|value| ["off", "false", "0"].contains(&&*value.to_lowercase())) {
        return output(launch.account.command(Path::new("rm")).arg("-f").arg(file)).map(drop);
    }
    let damaged = |e| ClusterError::new(format!("the file {} is damaged ({e}): delete it", persisted::FILE));
    let mut settings = serde_json::from_slice(&bytes).map_err(damaged)?;
    let check_private = |option: &ServerOption| private::check_options(launch.kind.engine, &option.words);
    let is_unwanted = |option: &ServerOption| {
        !is_harmless(option)
            || NOT_PERSISTED.split(' ').any(|name| name == option.name)
            || check_private(option).is_err()
    };
    for option in persisted::remove(&mut settings, &is_unwanted) {
        let name = option.name.replace('-', "_");
        let with_remedy = |e| ClusterError::new(format!("{e}. That setting is persisted, so run RESET PERSIST {name}"));
        check_private(&option).map_err(with_remedy)?;
        for named in named_paths(&option.words).iter().filter(|named| named.is_written() || name == "tmpdir") {
            check_writable(&launch.account, named).map_err(with_remedy)?;
        }
    }
    write_as(&launch.account, &file, "077", settings.to_string().as_bytes())
}

fn is_harmless(option: &ServerOption) -> bool {
    !LEFT_OUT.contains(&option.name.as_str()) && named_paths(&option.words).iter().all(NamedPath::is_read_only)
}

fn without_outside_writes(words: &[OsString]) -> Vec<OsString> {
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
