//! The writer of a volume, in this process or in another one. Commands do the same with both.

use crate::cli_error::CliError;
use crate::context::Context;
use crate::input::volume_path::VolumePath;
use quorate::{AskError, Backtrack, Cold, Health, Keys, MemberInfo, Point, RunningWriter, Snapshot, Volume};
use std::time::Duration;

/// The methods are those of [`Volume`]. The ones that wait return whether the work is done, and the volume's health.
pub enum AnyWriter<'a> {
    Here(&'a Volume),
    Elsewhere { writer: RunningWriter, ctx: &'a Context, path: &'a VolumePath },
}

/// Calls a method that both kinds of writer have.
macro_rules! on_either {
    ($self:ident.$method:ident($($argument:expr),*)) => {
        match $self {
            AnyWriter::Here(volume) => Ok(volume.$method($($argument),*)?),
            AnyWriter::Elsewhere { writer, .. } => Ok(writer.$method($($argument),*)?),
        }
    };
}

impl AnyWriter<'_> {
    /// The volume, if this process has opened it.
    pub fn here(&self) -> Option<&Volume> {
        if let AnyWriter::Here(volume) = self { Some(volume) } else { None }
    }

    pub fn snapshot(&self, name: &str) -> Result<Snapshot, CliError> {
        on_either!(self.snapshot(name))
    }

    pub fn delete_snapshot(&self, name: &str) -> Result<(), CliError> {
        on_either!(self.delete_snapshot(name))
    }

    pub fn forget_rewinds(&self) -> Result<(), CliError> {
        on_either!(self.forget_rewinds())
    }

    pub fn set_window(&self, time: Duration, bytes: u64) -> Result<(), CliError> {
        on_either!(self.set_window(time, bytes))
    }

    pub fn backtrack(&self, to: Point) -> Result<Backtrack, CliError> {
        on_either!(self.backtrack(to))
    }

    pub fn set_cold(&self, form: Cold) -> Result<(), CliError> {
        on_either!(self.set_cold(form))
    }

    pub fn reseal_own(&self, most: Duration) -> Result<bool, CliError> {
        on_either!(self.reseal_own(most))
    }

    pub fn rekey(&self, keys: &Keys) -> Result<(), CliError> {
        match self {
            AnyWriter::Here(volume) => Ok(volume.rekey(keys.clone())?),
            AnyWriter::Elsewhere { writer, .. } => Ok(writer.rekey(keys)?),
        }
    }

    pub fn members(&self) -> Result<Vec<MemberInfo>, AskError> {
        match self {
            AnyWriter::Here(volume) => Ok(volume.own_health().members),
            AnyWriter::Elsewhere { writer, .. } => writer.members(),
        }
    }

    /// The health of another process's volume lacks what only the writer knows.
    pub fn health(&self) -> Result<Health, CliError> {
        match self {
            AnyWriter::Here(volume) => Ok(volume.own_health()),
            AnyWriter::Elsewhere { ctx, path, .. } => Ok(ctx.open_reader(path)?.own_health()),
        }
    }

    pub fn scrub_own(&self) -> Result<(), CliError> {
        match self {
            AnyWriter::Here(volume) => volume.scrub_own(),
            AnyWriter::Elsewhere { writer, .. } => writer.scrub_own()?,
        }
        Ok(())
    }

    pub fn wait_repaired(&self, most: Duration) -> Result<(bool, Health), CliError> {
        let writer = match self {
            AnyWriter::Here(volume) => return Ok((volume.wait_repaired(most), volume.own_health())),
            AnyWriter::Elsewhere { writer, .. } => writer,
        };
        let mut health = self.health()?;
        if !writer.wait_repaired(most, &mut health)? {
            return Ok((false, health));
        }
        // The faults that were read before the wait may be repaired now.
        let mut health = self.health()?;
        Ok((writer.wait_repaired(most, &mut health)?, health))
    }

    pub fn compact(&self, most: Duration) -> Result<(bool, Health), CliError> {
        match self {
            AnyWriter::Here(volume) => Ok((volume.compact(most), volume.own_health())),
            AnyWriter::Elsewhere { writer, .. } => {
                let mut health = self.health()?;
                Ok((writer.compact(most, &mut health)?, health))
            }
        }
    }

    /// Another process is waited for only up to the end of the log in `health`, because it may go on writing.
    pub fn wait_cold(&self, most: Duration, mut health: Health) -> Result<(bool, Health), CliError> {
        let writer = match self {
            AnyWriter::Here(volume) => return Ok((volume.wait_cold(most)?, volume.own_health())),
            AnyWriter::Elsewhere { writer, .. } => writer,
        };
        let is_done = writer.wait_cold(most, &mut health)?;
        if !is_done {
            // Coding waits for missing copies, and would seem to stand still.
            writer.wait_repaired(Duration::ZERO, &mut health)?;
        }
        Ok((is_done, health))
    }
}
