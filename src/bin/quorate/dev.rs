//! The commands that measure and test quorate itself.

pub mod bench;
#[cfg(all(feature = "sim", quorate_bugs))]
pub mod bugs;
#[cfg(feature = "sim")]
pub mod explore;
pub mod random;
pub mod scratch;
#[cfg(feature = "sim")]
pub mod sim;
mod statistics;
mod svg;
mod tied_child;
pub mod torture;
