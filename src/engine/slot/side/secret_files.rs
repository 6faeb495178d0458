//! The secrets of `quorate serve`. They lie in the volume's directories, beside the slots. So the next writer has them
//! after a fail-over, and no fork, clone or backup does.

use super::dir::{Access, SideDir};
use super::{SideCopy, SideFile};
use std::io;

const BYTES_MAX: usize = 1 << 20;

/// The file with this name.
#[derive(Clone, Copy)]
pub(crate) struct SecretFile(pub &'static str);

#[derive(Clone)]
pub(crate) struct SecretText {
    pub text: String,
    /// The only user who may read it.
    pub owner: u32,
}

impl SecretFile {
    /// As [`SideFile::load`], with the cause of a failure.
    pub fn try_load(self, dir: &dyn SideDir) -> io::Result<Option<SecretText>> {
        let Some(file) = dir.read(self.0, BYTES_MAX)? else { return Ok(None) };
        Ok(Some(SecretText { text: io::read_to_string(&file.bytes?[..])?, owner: file.owner }))
    }
}

impl SideFile for SecretFile {
    type Value = SecretText;

    fn load(&self, dir: &dyn SideDir) -> SideCopy<SecretText> {
        self.try_load(dir).map_or(SideCopy::Damaged, |found| found.map_or(SideCopy::Absent, SideCopy::Good))
    }

    fn store(&self, dir: &dyn SideDir, secret: &SecretText) -> io::Result<()> {
        dir.stage(self.0, secret.text.as_bytes(), Access::Owner(secret.owner))?;
        dir.publish(self.0)
    }

    fn choose(&self, copies: &[SideCopy<SecretText>]) -> Option<SecretText> {
        copies.iter().find_map(SideCopy::good).cloned()
    }
}
