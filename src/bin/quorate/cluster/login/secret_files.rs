//! The files that hold secrets or rules. No secret goes through a program's arguments.

use crate::cluster::error::{ClusterError, at_path};
use crate::cluster::server::account::Account;
use crate::cluster::server::child::output;
use crate::cluster::server::server_mount::ServerMount;
use rustix::fs::{MemfdFlags, memfd_create};
use std::fs::{self, File};
use std::io::{self, Seek, Write};
use std::os::unix::fs::{DirBuilderExt, lchown};
use std::path::{Path, PathBuf};
use std::process::Command;

/// A directory beside the mount that only the server's account can enter. It goes with the mount.
pub fn private_directory(mount: &ServerMount, account: &Account) -> Result<PathBuf, ClusterError> {
    make_private(mount.beside("logins"), account)
}

/// The same in another place.
pub fn make_private(path: PathBuf, account: &Account) -> Result<PathBuf, ClusterError> {
    match fs::DirBuilder::new().mode(0o700).create(&path) {
        Err(e) if e.kind() == io::ErrorKind::AlreadyExists => (),
        made => made.map_err(at_path(&path))?,
    }
    lchown(&path, Some(account.uid), None).map_err(at_path(&path))?;
    Ok(path)
}

/// Gives a program its input from memory.
pub fn with_input<'a>(command: &'a mut Command, input: &[u8]) -> Result<&'a mut Command, ClusterError> {
    let filled = || {
        let mut file = File::from(memfd_create("input", MemfdFlags::CLOEXEC)?);
        file.write_all(input)?;
        file.rewind()?;
        Ok(file)
    };
    Ok(command.stdin(filled().map_err(at_path(Path::new("memfd:input")))?))
}

/// Reads a file as the server's account, since it may lie on the mount.
pub fn read_as(account: &Account, file: &Path) -> Result<Vec<u8>, ClusterError> {
    let cat = Path::new("cat");
    let ran = account.command(cat).arg(file).output().map_err(at_path(cat))?;
    let said = String::from_utf8_lossy(&ran.stderr);
    if ran.status.success() { Ok(ran.stdout) } else { Err(ClusterError::new(said.trim().trim_start_matches("cat: "))) }
}

/// Replaces a file all at once, as the server's account. `umask` is in octal.
pub fn write_as(account: &Account, file: &Path, umask: &str, bytes: &[u8]) -> Result<(), ClusterError> {
    let script = r#"umask "$1" && rm -f "$0.new" && cat >"$0.new" && mv -f "$0.new" "$0""#;
    output(with_input(account.command(Path::new("sh")).args(["-c", script]).arg(file).arg(umask), bytes)?).map(drop)
}
