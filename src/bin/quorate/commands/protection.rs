//! Deletion protection: while it is on, a command that destroys data or history needs `--destroy`.

use crate::cli_error::CliError;
use crate::commands::settings::{self, Setting, Settings};
use crate::context::Context;
use crate::input::volume_path::VolumePath;
use std::fmt::Display;

/// The protection of one volume, for one call of the command.
pub struct Protection<'a> {
    path: &'a VolumePath,
    /// It is on, and `--destroy` was not given.
    pub forbids: bool,
}

impl<'a> Protection<'a> {
    /// Settings that cannot be read are an error, unless `--destroy` was given.
    pub fn read(ctx: &Context, path: &'a VolumePath) -> Result<Protection<'a>, CliError> {
        let settings = if ctx.destroys { Settings::default() } else { settings::read_stored(ctx, path)? };
        Ok(Protection::of(ctx, path, &settings))
    }

    pub fn of(ctx: &Context, path: &'a VolumePath, settings: &Settings) -> Protection<'a> {
        Protection { path, forbids: settings.is_on(Setting::Protection) && !ctx.destroys }
    }

    /// Fails if the protection forbids losses. `loss` ends the sentence "this would".
    pub fn check(&self, loss: impl Display) -> Result<(), CliError> {
        self.check_if(|| Ok(true), loss)
    }

    /// The same if `is_lost`, which is asked only if the protection forbids losses.
    pub fn check_if(
        &self,
        is_lost: impl FnOnce() -> Result<bool, CliError>,
        loss: impl Display,
    ) -> Result<(), CliError> {
        if !self.forbids || !is_lost()? {
            return Ok(());
        }
        Err(CliError::new(format!(
            "{} has deletion protection, and this would {loss}; add --destroy to confirm",
            self.path.to_argument().display()
        )))
    }
}
