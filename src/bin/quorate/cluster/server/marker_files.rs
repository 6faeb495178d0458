//! The files in which the commands remember things about a server, in its own directory.

use super::account::Account;
use super::child::output;
use super::kinds::ServerKind;
use super::programs::Programs;
use crate::cluster::error::{ClusterError, at_path};
use crate::cluster::login::secret_files::with_input;
use quorate::{ReadTxn, Store, StoreError};
use std::ffi::{OsStr, OsString};
use std::io::Read;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

/// The options of a copy's origin, for the day on which the copy replaces it. A zero byte ends each.
const ORIGIN_OPTIONS: &str = "quorate.origin";
/// The identity of a volume that is a copy, and whose server stays away from the origin's replication.
pub const COPY: &str = "quorate.copy";
/// The private port of the server behind the endpoints.
pub const PORT: &str = "quorate.port";
/// The directory of an import, beside that of the server, until it is whole.
pub const UNFINISHED_IMPORT: &str = "quorate.import";
/// The most bytes of such a file that are read.
const BYTES_MAX: u64 = 1 << 20;

/// A small file in the server's directory, or none if there is none.
pub fn stored(store: &Store, kind: &ServerKind, file: &str) -> Result<Option<Vec<u8>>, ClusterError> {
    in_state(&store.read()?, &format!("{}/{file}", kind.directory))
}

/// The same for any stored file of a state.
pub fn in_state(state: &ReadTxn, name: &str) -> Result<Option<Vec<u8>>, ClusterError> {
    let file = match state.file(name) {
        Err(StoreError::NoSuchFile(_)) => return Ok(None),
        file => file?,
    };
    let mut bytes = Vec::new();
    file.take(BYTES_MAX).read_to_end(&mut bytes).map_err(at_path(Path::new(name)))?;
    Ok(Some(bytes))
}

/// The major version of PostgreSQL's files. The other servers have none.
pub fn version(store: &Store, kind: &ServerKind) -> Result<Option<String>, ClusterError> {
    Programs::needed_version(kind, &store.read()?)
}

/// The file by which the user keeps PostgreSQL in recovery, where it takes no writes.
pub fn recovery_signal(store: &Store, kind: &ServerKind) -> Result<Option<&'static str>, ClusterError> {
    let names = store.read()?.file_names(kind.directory)?;
    Ok(["standby.signal", "recovery.signal"].into_iter().find(|signal| names.iter().any(|name| name == signal)))
}

pub fn origin_options(store: &Store, kind: &ServerKind) -> Result<Vec<OsString>, ClusterError> {
    let bytes = stored(store, kind, ORIGIN_OPTIONS)?.unwrap_or_default();
    let words = bytes.split_inclusive(|byte| *byte == 0).filter_map(|word| word.strip_suffix(&[0]));
    Ok(words.map(|word| OsStr::from_bytes(word).into()).collect())
}

pub fn remember_origin_options(account: &Account, data: &Path, options: &[OsString]) -> Result<(), ClusterError> {
    let bytes = Vec::from_iter(options.iter().flat_map(|word| [word.as_bytes(), &[0]].concat()));
    write(account, &data.join(ORIGIN_OPTIONS), &bytes)
}

/// Replaces a file of a mount, all at once and durably.
pub fn replace(account: &Account, file: &Path, text: &str) -> Result<(), ClusterError> {
    write(account, file, text.as_bytes())
}

fn write(account: &Account, file: &Path, bytes: &[u8]) -> Result<(), ClusterError> {
    let script = r#"umask 077; cat >"$0.new" && mv "$0.new" "$0" && sync "$0""#;
    output(with_input(account.command(Path::new("sh")).args(["-c", script]).arg(file), bytes)?).map(drop)
}
