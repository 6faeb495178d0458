//! The secrets of `quorate serve`. They are stored in the volume's directories, beside the slots. So the next writer
//! has them after a failover, but they are not copied into a fork, a clone or a backup. Those of an encrypted volume are
//! encrypted with its newest data key.

use super::dir::{SideAccess, SideDir};
use super::{SideCopy, SideFile};
use crate::engine::format::file_name::SECRETS;
use crate::engine::seal::keyring::Keyring;
use crate::engine::seal::secret_text;
use std::io;

const BYTES_MAX: usize = 1 << 20;

/// The file of one secret, identified by its name.
#[derive(Clone, Copy)]
pub(crate) struct SecretFile(pub &'static str);

impl SecretFile {
    /// As [`SideFile::load`], with the cause of a failure.
    pub fn try_load(self, dir: &dyn SideDir) -> io::Result<Option<String>> {
        let Some(file) = dir.read(self.0, BYTES_MAX)? else { return Ok(None) };
        io::read_to_string(&file.bytes?[..]).map(Some)
    }
}

/// Encrypts the secrets in a directory with the newest data key, unless they have it. A file that is damaged or has an
/// unknown key stays as it is, and its reader reports it.
pub(crate) fn renew(dir: &dyn SideDir, ring: &Keyring) -> io::Result<()> {
    for name in SECRETS {
        let SideCopy::Good(stored) = SecretFile(name).load(dir) else { continue };
        let sealed = secret_text::open(Some(ring), name, &stored).map(|text| secret_text::seal(ring, name, &text));
        if let Some(sealed) = sealed.filter(|sealed| *sealed != stored) {
            SecretFile(name).store(dir, &sealed)?;
        }
    }
    Ok(())
}

impl SideFile for SecretFile {
    type Value = String;

    fn load(&self, dir: &dyn SideDir) -> SideCopy<String> {
        self.try_load(dir).map_or(SideCopy::Damaged, |found| found.map_or(SideCopy::Absent, SideCopy::Good))
    }

    fn store(&self, dir: &dyn SideDir, text: &String) -> io::Result<()> {
        dir.stage(self.0, text.as_bytes(), SideAccess::Private)?;
        dir.publish(self.0)
    }

    fn choose(&self, copies: &[SideCopy<String>]) -> Option<String> {
        copies.iter().find_map(SideCopy::good).cloned()
    }
}
