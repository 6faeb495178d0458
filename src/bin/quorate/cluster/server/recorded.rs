//! Each state has one record of its cluster: the programs, the OS user and the options with which the server ran, the names of
//! its certificate, and the settings that all sites share. A fork, a rewind, a restore and another site take them from there.
//!
//! The record lies beside the server's directory, where the server's OS user cannot change it.

use super::kinds::{Engine, ServerKind};
use super::options;
use super::programs::Programs;
use crate::cluster::config::{ServerChoice, StartPlan};
use crate::cluster::error::ClusterError;
use crate::server_files;
use quorate::{ReadTxn, Store};
use serde_json::{Value, json};
use std::ffi::OsString;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

pub struct ServerRecord {
    /// The identity of the volume on which the server ran.
    pub volume: String,
    /// The OS user, unless it was the server's usual one.
    pub user: Option<String>,
    /// The first two numbers of the server's version.
    pub series: Option<(u32, u32)>,
    /// Where the programs were found.
    directory: Option<PathBuf>,
    /// The same for an upgrade that has begun.
    next_directory: Option<PathBuf>,
    pub choice: ServerChoice,
    /// The choice was stored in the settings. Otherwise it was that of a single run.
    pub is_stored: bool,
}

impl ServerRecord {
    /// None if no server of this kind has run on the state, or only under an earlier release.
    pub fn read(state: &ReadTxn, kind: &ServerKind) -> Result<Option<ServerRecord>, ClusterError> {
        Ok(ServerRecord::of(&server_files::record(state)?.into(), kind))
    }

    pub fn of(record: &Value, kind: &ServerKind) -> Option<ServerRecord> {
        let text = |name: &str| record[name].as_str();
        let options = record["options"].as_array().into_iter().flatten().filter_map(Value::as_str);
        (record["engine"] == kind.directory).then(|| ServerRecord {
            volume: text("volume").unwrap_or_default().into(),
            user: text("user").filter(|user| *user != kind.user).map(Into::into),
            series: serde_json::from_value(record["series"].clone()).ok(),
            directory: text("directory").map(Into::into),
            next_directory: text("next_directory").map(Into::into),
            choice: ServerChoice { bindir: text("bindir").map(Into::into), options: options.map(Into::into).collect() },
            is_stored: record["stored"] == true,
        })
    }
}

/// The fields of a record that name these programs and options.
pub fn describe(kind: &ServerKind, programs: &Programs, choice: &ServerChoice) -> Value {
    let absolute = choice.bindir.as_ref().and_then(|path| std::path::absolute(path).ok());
    json!({
        "engine": kind.directory,
        "series": programs.series(),
        "directory": programs.server().parent().and_then(Path::to_str),
        "bindir": absolute.as_deref().and_then(Path::to_str),
        "options": Vec::from_iter(choice.options.iter().map(|word| word.to_string_lossy())),
    })
}

/// The options with which the server last became ready. They include those that it took from an origin or for a single run.
pub fn last_options(store: &Store, kind: &ServerKind) -> Result<Vec<OsString>, ClusterError> {
    Ok(server_files::last_options(&store.read()?, kind.directory)?.into_iter().map(Into::into).collect())
}

/// Every name that was given for the certificate, at any site.
pub fn names(state: &ReadTxn) -> Result<Vec<String>, ClusterError> {
    let damaged =
        |e| ClusterError::new(format!("the names in the volume's file {} are damaged: {e}", server_files::RECORD));
    server_files::record(state)?.remove("names").map_or(Ok(Vec::new()), serde_json::from_value).map_err(damaged)
}

/// The programs and options for a start on this state, as the volume with the identity `volume`. The record differs from the
/// last choice that worked only if the state has come from another time or volume. What the user has asked for since outranks it.
pub fn choice(
    kind: &'static ServerKind,
    state: &ReadTxn,
    volume: &str,
    plan: &StartPlan,
) -> Result<ServerChoice, ClusterError> {
    let version = Programs::needed_version(kind, state)?;
    Ok(choice_by(kind, ServerRecord::read(state, kind)?, version.as_deref(), volume, plan))
}

/// The same for a state with this record, and with files of that major version of PostgreSQL.
pub fn choice_by(
    kind: &'static ServerKind,
    record: Option<ServerRecord>,
    version: Option<&str>,
    volume: &str,
    plan: &StartPlan,
) -> ServerChoice {
    let proven = plan.proven.clone().unwrap_or_default();
    let own = record.as_ref().filter(|record| record.volume == volume && record.is_stored && plan.proven.is_some());
    let mut choice = plan.wanted.clone();
    if let Some(own) = own.filter(|own| own.choice.options != proven.options) {
        let past = options_after_rewind(&own.choice.options, &proven.options, &choice.options);
        choice.options = options::merged(&past, &plan.given.options);
    }
    // An upgrade that was cut short leaves its `bindir`, while another site goes on with the former version.
    let is_superseded = kind.engine == Engine::Postgres
        && plan.proven.is_some()
        && record.as_ref().is_some_and(|record| record.volume != volume);
    let is_asked_for = plan.given.bindir.is_some() || choice.bindir != proven.bindir && !is_superseded;
    if is_asked_for || own.is_some_and(|own| own.choice.bindir == choice.bindir) {
        return choice;
    }
    // None stands for the usual places.
    let mut places = vec![choice.bindir.clone(), None];
    if let Some(record) = &record {
        // Another machine's path must not replace this one's.
        let rank = if own.is_some() || choice.bindir.is_none() { 0 } else { 1 };
        places.insert(rank, record.choice.bindir.clone().filter(|path| is_trusted(path)));
        places.extend([&record.directory, &record.next_directory].map(|it| it.clone().filter(|path| is_trusted(path))));
    }
    // PostgreSQL's files name their own major version.
    let series = record.and_then(|record| record.series).filter(|_| kind.engine != Engine::Postgres);
    let fits = |place: &Option<PathBuf>| {
        Programs::for_version(kind, place.as_deref(), version)
            .is_ok_and(|found| series.is_none() || found.series() == series)
    };
    choice.bindir = places.into_iter().find(fits).unwrap_or(choice.bindir);
    choice
}

/// The programs with which a standby site runs its primary's state.
pub fn programs_at_standby(
    kind: &'static ServerKind,
    state: &ReadTxn,
    plan: &StartPlan,
) -> Result<Programs, ClusterError> {
    Programs::for_state(kind, choice(kind, state, "", plan)?.bindir.as_deref(), state)
}

/// The options of a past state. Sizes, paths and peers stay as they are now, and so do changes that no start has tried yet.
fn options_after_rewind(past: &[OsString], proven: &[OsString], wanted: &[OsString]) -> Vec<OsString> {
    let replaced = options::parse(&options::inherited(proven, &[]));
    let kept = options::parse(wanted).into_iter().filter(|option| !replaced.contains(option));
    options::inherited(past, &Vec::from_iter(kept.flat_map(|option| option.words)))
}

/// A record may come from another machine. Here its path may belong to a user whose programs this one must not run.
fn is_trusted(directory: &Path) -> bool {
    let owners = [0, rustix::process::geteuid().as_raw()];
    let is_own = |path: &Path| path.symlink_metadata().is_ok_and(|found| owners.contains(&found.uid()));
    directory.ancestors().all(is_own) && directory.metadata().is_ok_and(|found| found.mode() & 0o002 == 0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rewind_brings_back_the_options_that_the_data_may_depend_on() {
        let words = |text: &str| Vec::from_iter(text.split_whitespace().map(OsString::from));
        for (past, proven, wanted, expected) in [
            ("--a=1", "--a=2 --b=2", "--a=2 --b=2", "--a=1"),
            ("--a=1 --b=1", "--a=2", "--a=3", "--b=1 --a=3"),
            ("--shared_buffers=1 --archive_mode=on", "--shared_buffers=2", "--shared_buffers=2", "--shared_buffers=2"),
        ] {
            assert_eq!(options_after_rewind(&words(past), &words(proven), &words(wanted)), words(expected));
        }
    }
}
