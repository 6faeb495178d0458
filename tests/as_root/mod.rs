//! Disks that are full, hang, die, lose their power or are not mounted, and file systems of each kind: all on loop
//! devices.

mod cold;
#[cfg(feature = "cli")]
mod command;
mod commit_costs;
mod disks;
mod drops;
mod file_systems;
#[cfg(feature = "cli")]
mod full_disks;
mod members;
mod mounts;
mod owners;
mod power_cuts;
#[cfg(feature = "mount")]
mod power_rig;
mod removed_keys;
#[cfg(feature = "encrypt")]
mod reseal;
mod small_blocks;
mod small_stores;
#[cfg(feature = "mount")]
mod unmounting;
mod zero_ahead;
