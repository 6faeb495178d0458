//! The secrets of `serve`. They lie in the volume's directories, beside the slots. So the next writer has them after a fail-over,
//! and no fork, clone or backup does.

use crate::disk_jobs::side_by_side;
use crate::output::render::path_error;
use rustix::fs::OFlags;
use std::fs::{self, File};
use std::io::{self, ErrorKind, Read, Write};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

pub const PASSWORD: &str = "password";
pub const TOKEN_KEY: &str = "token.key";
pub const TLS_KEYS: &str = "tls.keys";
const BYTES_MAX: u64 = 1 << 20;

#[derive(Clone)]
pub struct SecretFile {
    pub text: String,
    owner: u32,
}

/// The file in each directory, or none if it has none. A disk that hangs gives an error soon after another one has the file.
pub fn read(directories: &[PathBuf], name: &'static str) -> Vec<Result<Option<SecretFile>, String>> {
    let answers = side_by_side(directories.to_vec(), 1, move |directory| {
        let flags = (OFlags::NOFOLLOW | OFlags::NONBLOCK).bits().cast_signed();
        let file = File::options().read(true).custom_flags(flags).open(directory.join(name))?;
        Ok(SecretFile { owner: file.metadata()?.uid(), text: io::read_to_string(file.take(BYTES_MAX))? })
    });
    let named = |(answer, directory): (io::Result<_>, &PathBuf)| match answer {
        Err(e) if e.kind() == ErrorKind::NotFound => Ok(None),
        answer => answer.map(Some).map_err(|e| path_error(&directory.join(name), &e)),
    };
    answers.into_iter().zip(directories).map(named).collect()
}

/// Writes a line durably into each directory that takes it. Fails if none does.
#[cfg(feature = "mount")]
pub fn write(directories: &[PathBuf], name: &'static str, line: &str) -> Result<(), String> {
    write_file(directories, name, SecretFile { text: format!("{line}\n"), owner: rustix::process::geteuid().as_raw() })
}

/// Copies the file from one of `from` to those of `to` that lack it.
pub fn copy(from: &[PathBuf], to: &[PathBuf], name: &'static str) -> Result<(), String> {
    let Some(file) = read(from, name).into_iter().flatten().flatten().next() else { return Ok(()) };
    let lacking =
        to.iter().zip(read(to, name)).filter(|(directory, found)| matches!(found, Ok(None)) && has_slots(directory));
    write_file(&lacking.map(|(directory, _)| directory.clone()).collect::<Vec<_>>(), name, file)
}

/// A directory without slots may be the mount point of a missing disk.
fn has_slots(directory: &Path) -> bool {
    let mut names = directory.read_dir().into_iter().flatten().flatten().map(|entry| entry.file_name());
    names.any(|name| ["slot-", "az-"].iter().any(|start| name.to_string_lossy().starts_with(start)))
}

fn write_file(directories: &[PathBuf], name: &'static str, secret: SecretFile) -> Result<(), String> {
    let answers = side_by_side(directories.to_vec(), 1, move |directory| {
        if !has_slots(&directory) {
            return Err(ErrorKind::NotFound.into());
        }
        let new = directory.join(name).with_added_extension("new");
        match fs::remove_file(&new) {
            Err(e) if e.kind() == ErrorKind::NotFound => (),
            removed => removed?,
        }
        let mut file = File::options().write(true).create_new(true).mode(0o600).open(&new)?;
        if file.metadata()?.uid() != secret.owner {
            std::os::unix::fs::fchown(&file, Some(secret.owner), None)?;
        }
        file.write_all(secret.text.as_bytes())?;
        file.sync_all()?;
        fs::rename(&new, directory.join(name))?;
        File::open(directory)?.sync_all()
    });
    let named =
        answers.into_iter().zip(directories).map(|(answer, at)| answer.map_err(|e| path_error(&at.join(name), &e)));
    named.reduce(Result::or).unwrap_or(Ok(()))
}
