//! The bytes on disk: encoding and decoding of log records, groups, stripes, superblocks, tail files and file names.
//!
//! The format page of the manual gives each layout byte by byte, and `tests/vectors` pins it. Payloads of checkpoints
//! (page table, runs, manifest) are encoded in `checkpoint`.

pub(crate) mod backup_note;
pub(crate) mod chain_steps;
mod crc_of_zeros;
pub(crate) mod erasure_code;
pub(crate) mod file_name;
pub(crate) mod group;
pub(crate) mod metadata;
pub(crate) mod pack;
pub(crate) mod patch;
pub(crate) mod record;
pub(crate) mod sealed;
pub(crate) mod settings;
pub(crate) mod stripe;
pub(crate) mod superblock;
pub(crate) mod tail_file;
