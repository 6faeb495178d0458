//! The copies of a volume on several machines: standbys, their promotion, and sites that change their role by themselves.

pub(super) mod first;
mod keeper;
pub(super) mod promotion;
mod replaced;
mod reports;
mod role;
pub(crate) mod site;
pub(crate) mod standby;
