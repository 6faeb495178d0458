//! Repair and reclaiming by whichever process has the volume open for writing: this one, or one that is asked.

use crate::cli_error::CliError;
use crate::context::Context;
use crate::input::volume_path::VolumePath;
use quorate::{Health, RunningWriter, Volume};
use std::time::Duration;

/// A volume that is open for writing, here or elsewhere. Both calls also return its state.
pub trait Upkeep {
    /// Waits until everything is repaired, for at most `most`. Returns whether it is.
    fn wait_repaired(&self, most: Duration) -> Result<(bool, Health), CliError>;

    /// Reclaims space for at most `most`. Returns whether nothing is left to reclaim.
    fn compact(&self, most: Duration) -> Result<(bool, Health), CliError>;
}

impl Upkeep for Volume {
    fn wait_repaired(&self, most: Duration) -> Result<(bool, Health), CliError> {
        Ok((self.wait_repaired(most), self.health()))
    }

    fn compact(&self, most: Duration) -> Result<(bool, Health), CliError> {
        Ok((self.compact(most), self.health()))
    }
}

/// A volume that another process has open for writing.
pub struct Elsewhere<'a> {
    pub ctx: &'a Context,
    pub path: &'a VolumePath,
    pub writer: RunningWriter,
}

impl Upkeep for Elsewhere<'_> {
    fn wait_repaired(&self, most: Duration) -> Result<(bool, Health), CliError> {
        let mut health = self.ctx.open_reader(self.path)?.health();
        if !self.writer.wait_repaired(most, &mut health)? {
            return Ok((false, health));
        }
        // The faults that were read before the wait may be repaired now.
        let mut health = self.ctx.open_reader(self.path)?.health();
        Ok((self.writer.wait_repaired(most, &mut health)?, health))
    }

    fn compact(&self, most: Duration) -> Result<(bool, Health), CliError> {
        let mut health = self.ctx.open_reader(self.path)?.health();
        let compact = self.writer.compact(most, &mut health)?;
        Ok((compact, health))
    }
}
