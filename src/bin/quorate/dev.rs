//! The commands that measure and test quorate itself.

pub mod bench;
#[cfg(all(feature = "sim", quorate_bugs))]
pub mod bugs;
#[cfg(feature = "sim")]
pub mod explore;
pub mod random;
#[cfg(feature = "sim")]
pub mod sim;
mod statistics;
mod svg;
pub mod temporary_directories;
mod tied_child;
pub mod torture;
