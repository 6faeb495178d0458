//! The copies of a volume on several machines: standbys, their promotion, and sites that change their role
//! automatically.
//!
//! `standby` runs the thread that follows a bucket, and `promotion` opens the volume for writing. A `site` adds a
//! thread (`keeper`) that watches the lease, and promotes or follows as `role` decides. `engine/shipping/vacancy.rs`
//! describes a whole failover, and why it loses no acknowledged commit.

pub(super) mod creation;
mod keeper;
pub(super) mod promotion;
mod replaced;
mod reports;
mod role;
pub(crate) mod site;
pub(crate) mod standby;
