//! Named forks in the simulator: the real steps of a creation, a reset and a removal run on a simulated file system, with a real
//! parent and real forks on simulated slots.
//!
//! Each volume has simulated slots of its own. The file system has a stand-in for each slot: a directory with the slot's first
//! superblock and two empty files. A fork can use a slot only if it finds the whole stand-in in the right place.
//!
//! | promise | |
//! |---|---|
//! | N1 | a fork with a pin can be opened, and shows its parent's state and its own acknowledged commits |
//! | N2 | a change takes effect whole or not at all, and an outcome that was reported never changes |
//! | N3 | once all forks are removed, none of their files is left |

pub(super) mod family;
pub(super) mod files;
mod parent;
pub(super) mod power;
pub(super) mod random_runs;
pub(super) mod volume;
