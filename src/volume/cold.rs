//! The form of cold log: six copies, or six fragments.

use crate::base::cold::Cold;
use crate::error::ColdError;
use crate::health::SpaceUsage;
use crate::volume::Volume;
use crate::volume::reader::Reader;
use std::time::Duration;

impl Volume {
    /// Sets how cold log is stored, without blocking commits. The volume remembers the choice, and converts its log in the
    /// background. No key is needed. See [the manual](crate::manual::cold).
    ///
    /// Converting from one scheme to the
    /// other goes through full copies.
    ///
    /// ```
    /// # use quorate::{Cold, Options, Volume};
    /// # use std::time::Duration;
    /// # fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let dir = tempfile::tempdir_in(env!("CARGO_MANIFEST_DIR"))?;
    /// let volume = Volume::create(dir.path(), &Options::default())?;
    /// volume.set_cold(Cold::TwoPlusFour)?;
    /// assert!(volume.wait_cold(Duration::from_secs(60))?);
    /// assert_eq!(volume.health().cold.wanted, Cold::TwoPlusFour);
    /// # volume.close()?;
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// [`ColdError::NoHoles`], [`ColdError::NoRoom`] and [`ColdError::Temporary`]; or the volume
    /// does not accept writes.
    pub fn set_cold(&self, cold: Cold) -> Result<(), ColdError> {
        self.handle.set_cold(cold)
    }

    /// Converts all existing log to the chosen form regardless of its age, and waits until that is done or the timeout
    /// `timeout` has passed. Returns whether the conversion is complete. The last 8 MiB remain full copies.
    /// [`Health::cold`](crate::Health::cold) reports the progress.
    ///
    /// # Errors
    /// [`ColdError::Stuck`] if the work has made no progress for five seconds; or the volume does not accept writes.
    pub fn wait_cold(&self, timeout: Duration) -> Result<bool, ColdError> {
        self.handle.writer.cold.wait(self.handle.writer.appended(), timeout)
    }
}

impl Reader {
    /// Estimates what the log consists of, and the space that each form of cold log would take. It samples at most 8
    /// MiB of log. If it has the key, it also samples at most 256 pages. Each kind of sampling stops after about a
    /// second. Samples that no slot has are left out.
    pub fn usage(&self) -> SpaceUsage {
        self.inner.usage()
    }
}
