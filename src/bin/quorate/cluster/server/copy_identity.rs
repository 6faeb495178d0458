//! Keeps the server of a copy apart from that of its origin.

use super::account::Account;
use super::kinds::ServerKind;
use super::launch::{Launch, ServerRole};
use super::marker_files::{self, COPY, stored};
use super::outside_files::{PathRecord, check_files, dropped_with_data, named_paths, stored_paths};
use super::recorded;
use super::server_mount::ServerMount;
use crate::cluster::error::ClusterError;
use quorate::Store;
use std::ffi::OsString;
use std::path::Path;

/// Where a server's files come from.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum FileOrigin {
    /// This volume, or a base backup, which is meant to follow its source.
    Itself,
    /// Another volume, and no server has run on this one yet.
    NewCopy,
    /// Another volume.
    Copy,
    /// Another volume, and they go when the server stops.
    Temporary,
}

impl FileOrigin {
    pub fn of(store: &Store, kind: &ServerKind, role: ServerRole) -> Result<FileOrigin, ClusterError> {
        let volume = store.volume().own_health().volume.to_string();
        let record = path_record(store, kind)?;
        let is_new_fork = store.volume().is_fork() && !record.names(&volume);
        Ok(if role != ServerRole::Own {
            FileOrigin::Temporary
        } else if stored(store, kind, COPY)?.is_some_and(|named| named == volume.as_bytes()) {
            FileOrigin::Copy
        } else if is_new_fork || record.is_new_copy(&volume) && stored(store, kind, "backup_label")?.is_none() {
            FileOrigin::NewCopy
        } else {
            FileOrigin::Itself
        })
    }

    /// The options that the user's outrank.
    pub fn options_before(self, kind: &ServerKind) -> impl Iterator<Item = &'static str> {
        let options = match self {
            FileOrigin::Itself => &[],
            FileOrigin::NewCopy | FileOrigin::Copy => kind.in_copy,
            FileOrigin::Temporary => kind.temporary_defaults,
        };
        options.iter().copied()
    }

    /// The options that outrank the user's.
    pub fn options_after(self, kind: &ServerKind) -> impl Iterator<Item = &'static str> {
        kind.in_copy.iter().chain(kind.in_temporary).copied().filter(move |_| self == FileOrigin::Temporary)
    }
}

fn path_record(store: &Store, kind: &ServerKind) -> Result<PathRecord, ClusterError> {
    Ok(PathRecord(String::from_utf8_lossy(&stored(store, kind, PathRecord::FILE)?.unwrap_or_default()).into()))
}

/// The identities of the volumes on which a server has run with these files.
pub fn volumes(store: &Store, kind: &ServerKind) -> Result<Vec<String>, ClusterError> {
    Ok(crate::server_files::volumes(&path_record(store, kind)?.0))
}

/// Whether a server on the volume with this identity takes over the options of another one, as a copy or a successor does.
pub fn are_from_elsewhere(store: &Store, kind: &ServerKind, volume: &str) -> Result<bool, ClusterError> {
    Ok(!path_record(store, kind)?.names(volume) || stored(store, kind, COPY)?.as_deref() == Some(volume.as_bytes()))
}

/// Records that files on which no server has run come from this volume. Their links lead into its mount.
pub fn record_origin(account: &Account, data: &Path, volume: &str) -> Result<(), ClusterError> {
    marker_files::replace(account, &data.join(PathRecord::FILE), &PathRecord(String::new()).with(volume, &[]))
}

/// Makes the files this volume's own. The earlier volumes keep no path to themselves.
pub fn take_over(launch: &Launch, store: &Store, mount: &ServerMount) -> Result<(), ClusterError> {
    let data = mount.data(launch.kind);
    let earlier = PathRecord(volumes(store, launch.kind)?.iter().map(|volume| format!("{volume} \n")).collect());
    let volume = store.volume().own_health().volume.to_string();
    marker_files::replace(&launch.account, &data.join(PathRecord::FILE), &earlier.with(&volume, &[]))?;
    super::child::output(std::process::Command::new("rm").arg("-f").arg(data.join(COPY))).map(drop)
}

/// The advice for a copy that is not meant to be one.
pub fn remedy(store: &Store) -> String {
    let fork = if store.volume().is_fork() { " --fork NAME" } else { "" };
    format!(
        "If this volume has replaced the original, run `quorate settings VOLUME replaces-origin=on{fork}` and restart"
    )
}

/// Fails if the files are a copy, and the server would write where that of the origin does. Otherwise records where it
/// writes. `setting` tells the value of a setting.
pub fn keep_apart(
    launch: &Launch,
    store: &Store,
    mount: &ServerMount,
    origin: FileOrigin,
    options: &[OsString],
    setting: impl Fn(&str) -> Option<String>,
) -> Result<(), ClusterError> {
    let Launch { kind, account, .. } = launch;
    let data = mount.data(kind);
    let record = path_record(store, kind)?;
    let volume = store.volume().own_health().volume.to_string();
    let is_temporary = origin == FileOrigin::Temporary;
    // A temporary copy overrules its stored settings.
    let mut named = if is_temporary { Vec::new() } else { stored_paths(kind.writing_settings, setting) };
    named.extend(named_paths(options));
    let keeps_logs = options.iter().any(|word| ["bin", "relay"].iter().any(|log| word.to_string_lossy().contains(log)));
    let mut checked = record.check_options(&volume, &named, is_temporary);
    if is_temporary || origin == FileOrigin::NewCopy || record.is_new_copy(&volume) {
        checked = checked.and_then(|()| check_files(mount.files(), &data, keeps_logs));
        if let Some(option) = dropped_with_data(&recorded::last_options(store, kind)?, options).first() {
            checked = Err(ClusterError::new(format!(
                "the original server has data outside the volume, in its {} {}, which a copy or replica must not \
                 share; keep all tables and logs in the volume",
                option.name, option.value
            )));
        }
    }
    if is_temporary {
        return checked;
    }
    checked.map_err(|e| ClusterError::new(format!("{e}. {}", remedy(store))))?;
    if origin == FileOrigin::NewCopy {
        marker_files::replace(account, &data.join(COPY), &volume)?;
    }
    let new = record.with(&volume, &named);
    if new == record.0 { Ok(()) } else { marker_files::replace(account, &data.join(PathRecord::FILE), &new) }
}
