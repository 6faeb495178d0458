//! The secrets of `quorate serve`. They are stored in the volume's directories, beside the slots. So the next writer
//! has them after a failover, but they are not copied into a fork, a clone or a backup.

use super::dir::{SideAccess, SideDir};
use super::{SideCopy, SideFile};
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
