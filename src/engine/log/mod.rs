//! The log's end in memory: the buffer in which records are appended and closed into groups, on a ring of frames.

pub(crate) mod board;
pub(crate) mod buffer;
pub(crate) mod ring;
