//! Moves log between a volume and a bucket, in both directions.
//!
//! A [`shipper`] reads the log of its [`origin`], and the [`cutter`] makes pieces of it. As a [`claimant`] it takes a term.
//! [`states`] finds a state in a bucket, and a [`drill`] reads one. A [`mirror`] writes a bucket's log to six slots, for a
//! restore or for a [`standby`]. [`forks`] does the same for a volume's named forks. [`commit_mode`] switches synchronous
//! commit on and off, and [`vacancy`] tells a standby when to take over. A [`site_reporter`] tells the other sites whether
//! this one is ready.

pub(crate) mod claimant;
pub(crate) mod commit_mode;
pub(crate) mod cutter;
pub(crate) mod drill;
pub(crate) mod error;
pub(crate) mod forks;
pub(crate) mod judge;
mod lease_holder;
pub(crate) mod mirror;
pub(crate) mod origin;
pub(crate) mod own_writer;
pub(crate) mod shipper;
pub(crate) mod site_reporter;
pub(crate) mod site_watch;
pub(crate) mod standby;
pub(crate) mod states;
mod times;
pub(crate) mod vacancy;

/// The result of work with a volume and a bucket.
pub(crate) type Outcome<T> = Result<T, error::BackupError>;

/// The wall clock in seconds since 1970.
pub(crate) fn wall_seconds() -> u64 {
    crate::base::time::micros_of(crate::base::time::wall_now()) / 1_000_000
}
