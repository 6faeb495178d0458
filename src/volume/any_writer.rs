//! The writer of a volume, in this process or in another one.

use crate::engine::checkpoint::fork_pin::ForkPin;
use crate::error::{AskError, HistoryError};
use crate::volume::Volume;
use crate::volume::history::Point;
use crate::volume::reader::Reader;
use crate::volume::requests::running_writer::RunningWriter;
use uuid::Uuid;
#[cfg(feature = "cli")]
use {
    crate::{Backtrack, Cold, ColdError, Health, Keys, MemberInfo, Snapshot},
    std::time::Duration,
};

/// A volume's writer in any process. The methods are those of [`Volume`], and fail with the caller's error type `E`.
pub enum AnyWriter<'a, E> {
    /// This process has opened the volume.
    Here(&'a Volume),
    /// Another process has opened the volume.
    Elsewhere {
        /// Sends requests to the process that has the volume open for writing.
        writer: RunningWriter,
        /// Opens a `Reader` of the volume's newest state.
        #[cfg_attr(not(feature = "cli"), allow(dead_code, reason = "only the command asks for the health"))]
        open_reader: Box<dyn Fn() -> Result<Reader, E> + Sync + 'a>,
    },
}

/// Calls a method on the volume's writer, whether that writer is in this process or in another one.
macro_rules! on_either {
    ($self:ident.$method:ident($($argument:expr),*)) => {
        match $self {
            AnyWriter::Here(volume) => Ok(volume.$method($($argument),*)?),
            AnyWriter::Elsewhere { writer, .. } => Ok(writer.$method($($argument),*)?),
        }
    };
}

impl<E: From<HistoryError> + From<AskError>> AnyWriter<'_, E> {
    pub(crate) fn hold_fork(&self, fork: &ForkPin, at: Option<Point>, data_key: Option<u32>) -> Result<(), E> {
        on_either!(self.hold_fork(fork, at, data_key))
    }

    pub(crate) fn release_fork(&self, id: Uuid) -> Result<(), E> {
        on_either!(self.release_fork(id))
    }
}

/// Methods for the `quorate` command. Those that wait return whether the work is done, and the volume's health.
#[cfg(feature = "cli")]
#[allow(missing_docs, clippy::missing_errors_doc, reason = "`Volume` documents them")]
impl<E: From<HistoryError> + From<AskError> + From<ColdError>> AnyWriter<'_, E> {
    /// The volume, if this process has opened it.
    pub fn here(&self) -> Option<&Volume> {
        if let AnyWriter::Here(volume) = self { Some(volume) } else { None }
    }

    pub fn snapshot(&self, name: &str) -> Result<Snapshot, E> {
        on_either!(self.snapshot(name))
    }

    pub fn delete_snapshot(&self, name: &str) -> Result<(), E> {
        on_either!(self.delete_snapshot(name))
    }

    pub fn forget_rewinds(&self) -> Result<(), E> {
        on_either!(self.forget_rewinds())
    }

    pub fn set_window(&self, time: Duration, bytes: u64) -> Result<(), E> {
        on_either!(self.set_window(time, bytes))
    }

    pub fn backtrack(&self, to: Point) -> Result<Backtrack, E> {
        on_either!(self.backtrack(to))
    }

    pub fn set_cold(&self, form: Cold) -> Result<(), E> {
        on_either!(self.set_cold(form))
    }

    pub fn reseal_own(&self, timeout: Duration) -> Result<bool, E> {
        on_either!(self.reseal_own(timeout))
    }

    pub fn rekey(&self, keys: &Keys) -> Result<(), E> {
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

    /// The volume's health. If another process is the writer, it lacks what only that process knows.
    pub fn health(&self) -> Result<Health, E> {
        match self {
            AnyWriter::Here(volume) => Ok(volume.own_health()),
            AnyWriter::Elsewhere { open_reader, .. } => Ok(open_reader()?.own_health()),
        }
    }

    pub fn scrub_own(&self) -> Result<(), E> {
        match self {
            AnyWriter::Here(volume) => volume.scrub_own(),
            AnyWriter::Elsewhere { writer, .. } => writer.scrub_own()?,
        }
        Ok(())
    }

    pub fn wait_repaired(&self, timeout: Duration) -> Result<(bool, Health), E> {
        let writer = match self {
            AnyWriter::Here(volume) => return Ok((volume.wait_repaired(timeout), volume.own_health())),
            AnyWriter::Elsewhere { writer, .. } => writer,
        };
        let mut health = self.health()?;
        if !writer.wait_repaired(timeout, &mut health)? {
            return Ok((false, health));
        }
        // Read the health again, because the faults seen before the wait may have been repaired.
        let mut health = self.health()?;
        Ok((writer.wait_repaired(timeout, &mut health)?, health))
    }

    pub fn compact(&self, timeout: Duration) -> Result<(bool, Health), E> {
        match self {
            AnyWriter::Here(volume) => Ok((volume.compact(timeout), volume.own_health())),
            AnyWriter::Elsewhere { writer, .. } => {
                let mut health = self.health()?;
                Ok((writer.compact(timeout, &mut health)?, health))
            }
        }
    }

    /// Waits until the cold log is stored as its setting demands: as full copies or as fragments. A writer in another
    /// process may keep writing. In that case, this waits only for the log up to the end that `health` reports.
    pub fn wait_cold(&self, timeout: Duration, mut health: Health) -> Result<(bool, Health), E> {
        let writer = match self {
            AnyWriter::Here(volume) => return Ok((volume.wait_cold(timeout)?, volume.own_health())),
            AnyWriter::Elsewhere { writer, .. } => writer,
        };
        let is_done = writer.wait_cold(timeout, &mut health)?;
        if !is_done {
            // Erasure coding first waits for the repair of missing copies, and would look stalled meanwhile. So report
            // the repair's progress too.
            writer.wait_repaired(Duration::ZERO, &mut health)?;
        }
        Ok((is_done, health))
    }
}
