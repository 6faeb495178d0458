//! The values of arguments: volumes, sizes, times and past states.

pub mod branch_name;
pub mod common_flags;
pub mod engine;
pub mod misnamed;
pub mod parse;
pub mod past_state;
pub mod restore_point;
pub mod unsettled;
pub mod volume_path;
