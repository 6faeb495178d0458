//! Deletion protection: while it is on, a command that destroys data or history needs `--destroy`.

use crate::args::CliCommand;
use crate::cli_error::CliError;
use crate::commands::backup::{BackupCommand, BucketCommand};
use crate::commands::keys::KeyCommand;
use crate::commands::processes::ProcessCommand;
use crate::commands::settings::{self, Setting, Settings};
use crate::context::Context;
use crate::input::volume_path::VolumePath;
use std::fmt::Display;

/// Whether a command destroys data or history.
pub enum Harm {
    Never,
    /// It depends on the arguments or the contents, so the command itself asks [`Protection`].
    Sometimes,
    /// The text ends the sentence "this would".
    Always(&'static str),
}

/// No arm has a wildcard, so a new command does not compile until it is listed here.
pub fn harm(command: &CliCommand) -> Harm {
    use CliCommand as C;
    match command {
        C::Rm(_) => Harm::Always("remove a file"),
        C::Delete(_) => Harm::Always("remove an entry"),
        C::Drop(_) => Harm::Always("remove a table"),
        C::Forget(_) => Harm::Always("delete a snapshot"),
        C::Choose(_) => Harm::Always("set the other histories aside"),
        C::Import(_) | C::Put(_) | C::Load(_) | C::Sqlite(_) => Harm::Sometimes,
        C::Window(_) | C::Fork(_) | C::Backtrack(_) | C::Settings(_) => Harm::Sometimes,
        C::Key { what } => match what {
            KeyCommand::Set { .. } => Harm::Sometimes,
            KeyCommand::New { .. } | KeyCommand::List { .. } | KeyCommand::Export { .. } => Harm::Never,
        },
        C::Bucket(command) => match command {
            BucketCommand::Backup { what: BackupCommand::Stop { .. } } => Harm::Always("end the backup"),
            BucketCommand::Backup { what: BackupCommand::Run(_) } | BucketCommand::Follow(_) => Harm::Sometimes,
            BucketCommand::Backup { what: BackupCommand::Archive(_) | BackupCommand::Serve { .. } } => Harm::Never,
            BucketCommand::Restore(_) | BucketCommand::Switch { .. } => Harm::Never,
        },
        C::Process(command) => match command {
            ProcessCommand::Who { .. } | ProcessCommand::Members { .. } | ProcessCommand::Top(_) => Harm::Never,
            ProcessCommand::HandOver { .. } | ProcessCommand::Promote { .. } | ProcessCommand::Run(_) => Harm::Never,
            ProcessCommand::Drill(_) | ProcessCommand::Metrics(_) => Harm::Never,
        },
        // The protection does not reach the programs that use a mount or a server.
        C::Mount(_) | C::Server(_) | C::Serve(_) | C::Cluster { .. } | C::Token(_) => Harm::Never,
        // These only read.
        C::Ls(_) | C::Export(_) | C::Tables(_) | C::Get(_) | C::Scan(_) | C::Dump(_) | C::Forks(_) => Harm::Never,
        C::Snapshots(_) | C::Diff(_) | C::History(_) | C::Info(_) | C::Log(_) | C::Branches(_) => Harm::Never,
        // These keep every state that could be read before.
        C::Snapshot(_) | C::Verify(_) | C::Repair(_) | C::Scrub(_) | C::Compact(_) | C::Cold(_) => Harm::Never,
        C::Replace(_) | C::Move(_) | C::Reseal(_) | C::Bench(_) | C::BenchChild(_) => Harm::Never,
        // These make a volume of their own, or use none.
        C::Demo(_) | C::Create(_) | C::Clone(_) | C::Torture(_) | C::TortureNode(_) => Harm::Never,
        C::Completions(_) | C::Man(_) => Harm::Never,
        #[cfg(feature = "sim")]
        C::Sim(_) | C::Explore(_) => Harm::Never,
        #[cfg(all(feature = "sim", quorate_bugs))]
        C::Bugs(_) => Harm::Never,
    }
}

/// The protection of one volume, for one call of the command.
pub struct Protection<'a> {
    path: &'a VolumePath,
    /// It is on, and `--destroy` was not given.
    pub forbids: bool,
}

impl<'a> Protection<'a> {
    /// Settings that cannot be read are an error, unless `--destroy` was given.
    pub fn read(ctx: &Context, path: &'a VolumePath) -> Result<Protection<'a>, CliError> {
        let settings = if ctx.destroys { Settings::default() } else { settings::read(ctx, path)? };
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
            "{} has deletion protection, and this would {loss}; add --destroy if you mean it",
            self.path.to_argument().display()
        )))
    }
}
