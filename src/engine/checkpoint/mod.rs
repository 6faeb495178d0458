//! The contents of a checkpoint: the page table, the freed ranges, the states that are retained, and the manifest that
//! names them. Everything here decides and encodes; `writer::checkpoint` appends the records.

pub(crate) mod fork_pin;
pub(crate) mod freed;
pub(crate) mod manifest;
pub(crate) mod page_entry;
pub(crate) mod page_table;
pub(crate) mod pending;
pub(crate) mod preamble;
pub(crate) mod records;
pub(crate) mod retention;
mod retention_bytes;
