//! The secrets of `quorate serve`. They are stored in the volume's directories, beside the slots. So the next writer
//! has them after a failover, but they are not copied into a fork, a clone or a backup. Those of an encrypted volume are
//! encrypted with its newest data key.

use super::dir::SideDir;
use super::dirs::{SideDirs, SideError};
use crate::engine::format::file_name::SECRETS;
use crate::engine::seal::keyring::Keyring;
use crate::engine::seal::secret_text;
use std::io;

const BYTES_MAX: usize = 1 << 20;

/// The file of one secret, identified by its name.
#[derive(Clone, Copy)]
pub(crate) struct SecretFile(pub &'static str);

impl SecretFile {
    pub fn load(self, dir: &dyn SideDir) -> io::Result<Option<String>> {
        let Some(file) = dir.read(self.0, BYTES_MAX)? else { return Ok(None) };
        io::read_to_string(&file.bytes?[..]).map(Some)
    }

    /// Copies the secret from the first directory in `from` that has it to those in `to` that lack it.
    pub fn fill(self, from: &SideDirs, to: &SideDirs) -> Result<(), SideError> {
        let found = from.each(move |dir| self.load(&**dir)).into_iter().flatten().flatten().next();
        let Some(text) = found else { return Ok(()) };
        // An existing copy stays, because another process may just have written it.
        let fill = move |dir: &dyn SideDir| match self.load(dir) {
            Ok(None) => dir.write_secret(self.0, &text),
            _ => Ok(()),
        };
        to.change(move |dir| fill(&**dir)).map(drop)
    }
}

/// Encrypts the secrets in a directory with the newest data key, unless they have it. A file that is damaged or has an
/// unknown key stays as it is, and its reader reports it.
pub(crate) fn renew(dir: &dyn SideDir, ring: &Keyring) -> io::Result<()> {
    for name in SECRETS {
        let Ok(Some(stored)) = SecretFile(name).load(dir) else { continue };
        let sealed = secret_text::open(Some(ring), name, &stored).map(|text| secret_text::seal(ring, name, &text));
        if let Some(sealed) = sealed.filter(|sealed| *sealed != stored) {
            dir.write_secret(name, &sealed)?;
        }
    }
    Ok(())
}
