//! Reads a database server's slots and outside paths from its stored files. It needs neither a mount nor a running server.

use quorate::{ReadTxn, StoreError};
use serde_json::{Map, Value};
use std::collections::BTreeSet;
use std::io::Read;

/// The directories of the servers.
const SERVERS: [&str; 3] = ["postgres", "mariadb", "mysql"];
/// The options that move data, or a log that recovery needs.
const DATA_OPTIONS: &str = "innodb-data-home-dir innodb-data-file-path innodb-undo-directory innodb-log-group-home-dir \
    innodb-directories aria-log-dir-path log-bin";
/// The endings of the files of MariaDB and MySQL that may be links.
const TABLE_LINKS: [&str; 5] = [".isl", ".MYD", ".MYI", ".MAD", ".MAI"];
const LINK_BYTES_MAX: u64 = 4096;
const RECORD_BYTES_MAX: u64 = 1 << 20;
/// The stored file that describes the cluster: its names, programs, options and shared settings.
pub const RECORD: &str = "serve-server";
/// Where formats up to 5 have the shared settings.
pub const OLD_SETTINGS: &str = "serve-settings";
/// Where they have the options of the last start, in the server's directory. A zero byte ends each word.
pub const OLD_OPTIONS: &str = "quorate.options";

/// The cluster's record. It is empty if there is none.
pub fn record(state: &ReadTxn) -> Result<Map<String, Value>, StoreError> {
    let damaged = |e| StoreError::Other(format!("the volume's file {RECORD} cannot be read: {e}; remove it").into());
    stored_text(state, RECORD)?.map_or(Ok(Map::new()), |text| serde_json::from_str(&text).map_err(damaged))
}

/// A line `NAME=VALUE` for each setting that other sites take over.
pub fn shared_settings(state: &ReadTxn) -> Result<Option<String>, StoreError> {
    match record(state)?.remove("settings") {
        Some(Value::String(text)) => Ok(Some(text)),
        _ => stored_text(state, OLD_SETTINGS),
    }
}

/// The options with which the server in this directory last became ready, under any command.
pub fn last_options(state: &ReadTxn, server: &str) -> Result<Vec<String>, StoreError> {
    if let Some(words) = record(state)?.get("last_options").and_then(|all| all[server].as_array()) {
        return Ok(words.iter().filter_map(Value::as_str).map(Into::into).collect());
    }
    let old = stored_text(state, &format!("{server}/{OLD_OPTIONS}"))?.unwrap_or_default();
    Ok(old.split_terminator('\0').map(Into::into).collect())
}

fn stored_text(state: &ReadTxn, name: &str) -> Result<Option<String>, StoreError> {
    let file = match state.file(name) {
        Err(StoreError::NoSuchFile(_)) => return Ok(None),
        file => file?,
    };
    let mut bytes = vec![0; file.len().min(RECORD_BYTES_MAX) as usize];
    file.read_at(0, &mut bytes)?;
    Ok(Some(String::from_utf8_lossy(&bytes).into()))
}

/// Whether a server has run on these files.
#[cfg(feature = "mount")]
pub fn has_server(state: &ReadTxn) -> bool {
    SERVERS.iter().any(|server| state.file(&format!("{server}/quorate.paths")).is_ok())
}

/// Says which data of a server lies outside of the volume, if any does.
pub fn outside(state: &ReadTxn) -> Result<Option<String>, StoreError> {
    for server in SERVERS {
        // Without this record the directory may be anything.
        let volumes = volumes(&text(state, &format!("{server}/quorate.paths"), RECORD_BYTES_MAX).unwrap_or_default());
        if volumes.is_empty() {
            continue;
        }
        let links =
            links(state, server)?.into_iter().filter_map(|name| Some((text(state, &name, LINK_BYTES_MAX)?, name)));
        let links = links.filter(|(target, _)| !target.contains('\0'));
        let options = data_options(&last_options(state, server)?.join("\0"));
        if let Some((path, name)) = links.chain(options).find(|(path, _)| is_outside(path, &volumes)) {
            return Ok(Some(format!("{name} points to {}, outside the volume", path.trim_end())));
        }
    }
    Ok(None)
}

/// Whether a path leads through the mount of none of these volumes.
pub fn is_outside(path: &str, volumes: &[String]) -> bool {
    path.starts_with('/') && volumes.iter().all(|volume| stored_name(path, volume).is_none())
}

/// The stored files that may be links to data.
fn links(state: &ReadTxn, server: &str) -> Result<Vec<String>, StoreError> {
    let below = |directory: &str| {
        state.file_names(directory).map(|names| Vec::from_iter(names.iter().map(|name| format!("{directory}/{name}"))))
    };
    if server == "postgres" {
        return Ok([below("postgres/pg_tblspc")?, vec!["postgres/pg_wal".into()]].concat());
    }
    let tables = below(server)?.iter().map(|database| below(database)).collect::<Result<Vec<_>, _>>()?;
    Ok(tables.into_iter().flatten().filter(|name| TABLE_LINKS.iter().any(|ending| name.ends_with(ending))).collect())
}

/// Each path of such an option, with the option.
fn data_options(words: &str) -> Vec<(String, String)> {
    let options = words.split("\0--").filter_map(|option| option.trim_start_matches('-').split_once(['=', '\0']));
    let named = options.filter(|(name, _)| {
        DATA_OPTIONS.split(' ').any(|known| name.replace('_', "-").trim_start_matches("loose-") == known)
    });
    named
        .flat_map(|(name, paths)| paths.split([';', '\0']).map(move |path| (path.into(), format!("the option {name}"))))
        .collect()
}

/// None for a directory, and for a file that is missing or longer.
pub fn text(state: &ReadTxn, name: &str, len_max: u64) -> Option<String> {
    let mut bytes = Vec::new();
    state.file(name).ok().filter(|file| file.len() <= len_max)?.read_to_end(&mut bytes).ok()?;
    Some(String::from_utf8_lossy(&bytes).into())
}

/// The identities of the volumes in the text of `quorate.paths`.
pub fn volumes(record: &str) -> Vec<String> {
    Vec::from_iter(record.lines().filter_map(|line| Some(line.split_once(' ')?.0.into())).collect::<BTreeSet<_>>())
}

/// The replication slots of PostgreSQL as peers, without those that its own tools make for a moment.
pub fn slots(state: &ReadTxn) -> Result<Vec<String>, StoreError> {
    let names = state.file_names("postgres/pg_replslot")?;
    Ok(names
        .iter()
        .filter(|name| !name.starts_with("pg_basebackup_") && !name.ends_with(".tmp"))
        .map(|name| peer("slot", name))
        .collect())
}

/// Whether the bytes of `pg_control` record a clean stop.
pub fn is_shut_down(control: &[u8]) -> bool {
    /// The place of the state in `pg_control`, and its value after the last checkpoint.
    const STATE: std::ops::Range<usize> = 16..20;
    const SHUT_DOWN: [[u8; 4]; 2] = [1_u32.to_le_bytes(), 1_u32.to_be_bytes()];
    SHUT_DOWN.iter().any(|state| control.get(STATE) == Some(state))
}

/// Whether PostgreSQL empties unlogged tables when it starts on this state. Those in other tablespaces are not seen.
pub fn loses_unlogged_rows(state: &ReadTxn) -> Result<bool, StoreError> {
    let mut control = [0; 20];
    if !state.file("postgres/global/pg_control").is_ok_and(|mut file| file.read_exact(&mut control).is_ok())
        || is_shut_down(&control)
    {
        return Ok(false);
    }
    for database in state.file_names("postgres/base")? {
        if state.file_names(&format!("postgres/base/{database}"))?.iter().any(|name| name.ends_with("_init")) {
            return Ok(true);
        }
    }
    Ok(false)
}

/// The name of a peer in the setting `stale-peers`.
pub fn peer(kind: &str, name: &str) -> String {
    format!("{kind}:{}", name.replace(|c: char| c == ',' || c.is_control(), "_"))
}

pub fn stale_peers_message(peers: &BTreeSet<String>) -> Option<String> {
    quorate::side_files::of_stale_peers(peers).map(|condition| condition.cause)
}

/// The name among the stored files, if the path leads through a mount point of this volume.
pub fn stored_name<'a>(path: &'a str, volume: &str) -> Option<&'a str> {
    let (_, rest) = path.split_once(&format!("-{volume}/files"))?;
    rest.trim_start_matches(|c: char| c == '-' || c.is_ascii_digit()).strip_prefix('/')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_paths_through_a_mount_of_the_volume_are_stored_names() {
        for (path, name) in [
            ("/tmp/quorate-0-id/files/postgres/space", Some("postgres/space")),
            ("/run/quorate-7-id/files-123/2027/a", Some("2027/a")),
            ("/run/quorate-0-other/files/a", None),
            ("/disk/of-id/filesystem/a", None),
            ("../a", None),
        ] {
            assert_eq!(stored_name(path, "id"), name, "{path}");
        }
    }

    #[test]
    fn the_record_outranks_the_file_of_options_of_format_5() {
        let store = quorate::Store::temporary().unwrap();
        let last = || last_options(&store.read().unwrap(), "mariadb").unwrap();
        crate::store::put(&store, "mariadb/quorate.options", &b"--a\0\0--b=1\0"[..]).unwrap();
        crate::store::put(&store, RECORD, &br#"{"last_options": {"postgres": ["--c"]}}"#[..]).unwrap();
        assert_eq!(last(), ["--a", "", "--b=1"]);
        crate::store::put(&store, RECORD, &br#"{"last_options": {"mariadb": []}}"#[..]).unwrap();
        assert_eq!(last(), [""; 0]);
    }

    #[test]
    fn links_and_options_that_lead_outside_are_found() {
        for (file, text, is_outside) in [
            ("postgres/pg_tblspc/7", "/disk/space", true),
            ("postgres/pg_tblspc/7", "/run/quorate-0-id/files/space", false),
            ("postgres/pg_wal", "/disk/wal", true),
            ("postgres/pg_wal/0001", "/disk/wal", false),
            ("mariadb/d/t.isl", "/disk/d/t.ibd", true),
            ("mariadb/d/t.MYD", "/a row\0", false),
            ("mariadb/quorate.options", "--log-bin=bin\0--log-error=/l\0", false),
            ("mysql/quorate.options", "--log-bin\0--innodb_undo_directory\0/disk\0", true),
        ] {
            let store = quorate::Store::temporary().unwrap();
            crate::store::put(&store, file, text.as_bytes()).unwrap();
            assert_eq!(outside(&store.read().unwrap()).unwrap(), None);
            crate::store::put(&store, &format!("{}/quorate.paths", file.split('/').next().unwrap()), &b"id \n"[..])
                .unwrap();
            assert_eq!(outside(&store.read().unwrap()).unwrap().is_some(), is_outside, "{file}: {text}");
        }
    }
}
