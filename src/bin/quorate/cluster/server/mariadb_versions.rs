//! Compares the version of MariaDB with that of its files. MariaDB itself runs on files of any version, although its system tables
//! and the order of its indexes may differ. MySQL and PostgreSQL check this themselves.

use super::child::output_unless;
use super::kinds::Engine;
use super::launch::Launch;
use super::marker_files;
use super::programs::series_of;
use crate::cluster::error::ClusterError;
use quorate::Store;
use std::process::Command;

/// MariaDB's tools write the version into one of these.
const RECORDS: [&str; 2] = ["mariadb_upgrade_info", "mysql_upgrade_info"];

/// Describes files that need `mariadb-upgrade`. Fails if they are newer than the server, which could damage them.
pub fn outdated(launch: &Launch, store: &Store) -> Result<Option<String>, ClusterError> {
    if launch.kind.engine != Engine::Mariadb {
        return Ok(None);
    }
    let mut of_files = None;
    for name in RECORDS {
        let text = marker_files::stored(store, launch.kind, name)?.unwrap_or_default();
        of_files = of_files.max(series_of(&String::from_utf8_lossy(&text)));
    }
    let Some((files, server)) = of_files.zip(launch.programs.series()) else { return Ok(None) };
    let fact =
        format!("the files are those of MariaDB {}.{}, but the server is {}.{}", files.0, files.1, server.0, server.1);
    if files > server {
        return Err(ClusterError::new(format!("{fact}; install and use the version of the files")));
    }
    Ok((files < server).then(|| format!("{fact}, and mariadb-upgrade has not checked their tables and indexes")))
}

/// Runs `mariadb-upgrade` with the arguments by which `client` logs in.
pub fn upgrade(launch: &Launch, client: &Command, is_stopped: &dyn Fn() -> bool) -> Result<(), ClusterError> {
    let mut upgrade = launch.account.command(&launch.programs.path("mariadb-upgrade")?);
    let login = client.get_args().filter(|word| !word.to_string_lossy().starts_with("--loose-"));
    output_unless(upgrade.args(login).arg("--silent"), is_stopped).map(drop)
}
