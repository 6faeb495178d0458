//! The certificate as files for the servers. They lie outside of the volume, so no backup gets the user's key.

use super::certificate::ServerCertificate;
use crate::cluster::error::{ClusterError, at_path};
use crate::cluster::server::account::Account;
use crate::cluster::server::runtime;
use crate::context::warn;
use parking_lot::Mutex;
use std::fs::{self, File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

const PREFIX: &str = "quorate-tls-";
const CHAIN: &str = "server.crt";
const KEY: &str = "server.key";

/// A directory whose files only the server's account can read. It is removed when this is dropped.
pub struct CertificateFiles {
    pub(super) directory: PathBuf,
    owner: Account,
    lock: Mutex<File>,
}

impl ServerCertificate {
    /// Writes the files, and removes those that killed processes have left.
    pub fn install(&self, account: &Account) -> Result<CertificateFiles, ClusterError> {
        remove_abandoned();
        let (directory, lock) = runtime::create_locked(&runtime::parent(), PREFIX)?;
        runtime::admit(&lock, account).map_err(at_path(&directory))?;
        let files = CertificateFiles { directory, owner: account.clone(), lock: lock.into() };
        files.write(self).map(|()| files)
    }
}

impl CertificateFiles {
    /// Replaces the files, once both new ones are whole.
    pub(super) fn write(&self, certificate: &ServerCertificate) -> Result<(), ClusterError> {
        let files = [(self.chain(), &certificate.chain_pem), (self.key(), &certificate.key_pem)];
        for (path, bytes) in &files {
            write_private(&path.with_added_extension("new"), bytes, self.owner.uid).map_err(at_path(path))?;
        }
        files.iter().try_for_each(|(path, _)| fs::rename(path.with_added_extension("new"), path).map_err(at_path(path)))
    }

    /// Recreates the directory and its files if they are missing.
    pub(super) fn restore(&self, certificate: &ServerCertificate) -> Result<(), ClusterError> {
        if !runtime::is_own(&self.directory) {
            let lock = runtime::create_locked_at(&self.directory)?;
            runtime::admit(&lock, &self.owner).map_err(at_path(&self.directory))?;
            *self.lock.lock() = lock;
        }
        if self.chain().exists() && self.key().exists() { Ok(()) } else { self.write(certificate) }
    }

    pub(super) fn chain(&self) -> PathBuf {
        self.directory.join(CHAIN)
    }

    pub(super) fn key(&self) -> PathBuf {
        self.directory.join(KEY)
    }
}

impl Drop for CertificateFiles {
    fn drop(&mut self) {
        remove(&self.directory);
    }
}

fn write_private(path: &Path, bytes: &[u8], owner: u32) -> io::Result<()> {
    let mut file = OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(path)?;
    std::os::unix::fs::fchown(&file, Some(owner), None)?;
    file.write_all(bytes)
}

fn remove_abandoned() {
    let me = rustix::process::geteuid().as_raw();
    for entry in fs::read_dir(runtime::parent()).into_iter().flatten().flatten() {
        let is_ours = entry.file_name().to_string_lossy().starts_with(PREFIX)
            && entry.metadata().is_ok_and(|facts| facts.is_dir() && facts.uid() == me);
        // A directory without files may be a new one that is not locked yet.
        if is_ours
            && entry.path().join(CHAIN).exists()
            && let Ok(directory) = File::open(entry.path())
            && directory.try_lock().is_ok()
        {
            remove(&entry.path());
        }
    }
}

fn remove(directory: &Path) {
    match fs::remove_dir_all(directory) {
        Err(e) if e.kind() != io::ErrorKind::NotFound => {
            warn(format!("{} holds a private key, and was not removed: {e}", directory.display()));
        }
        _ => (),
    }
}
