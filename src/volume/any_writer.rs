//! The writer of a volume, in this process or in another one.

use crate::volume::Volume;
use crate::volume::reader::Reader;
use crate::volume::requests::running_writer::RunningWriter;

/// A volume's writer in any process. `E` is the caller's error type.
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

#[cfg(feature = "cli")]
impl<E> AnyWriter<'_, E> {
    /// Takes the requests to the writer. They run the same code in either process.
    pub fn ask(&self) -> RunningWriter {
        match self {
            AnyWriter::Here(volume) => RunningWriter::here(volume),
            AnyWriter::Elsewhere { writer, .. } => writer.clone(),
        }
    }

    /// The volume, if this process has opened it.
    pub fn here(&self) -> Option<&Volume> {
        if let AnyWriter::Here(volume) = self { Some(volume) } else { None }
    }

    /// The volume's health. If another process is the writer, it lacks what only that process knows.
    ///
    /// # Errors
    /// The volume cannot be opened for reading.
    pub fn health(&self) -> Result<crate::Health, E> {
        match self {
            AnyWriter::Here(volume) => Ok(volume.own_health()),
            AnyWriter::Elsewhere { open_reader, .. } => Ok(open_reader()?.own_health()),
        }
    }
}
