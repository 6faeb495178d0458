//! Units, plain values and small tools that all modules share. They import only `os`.

pub mod backoff;
pub mod bugs;
pub(crate) mod clock;
pub(crate) mod cold;
pub(crate) mod difference;
pub(crate) mod locks;
pub(crate) mod lsn;
pub mod memory;
pub(crate) mod page;
pub mod printable;
pub(crate) mod secret;
pub mod spans;
pub(crate) mod states;
pub(crate) mod sync;
pub(crate) mod tagged_lsn;
pub(crate) mod time;
