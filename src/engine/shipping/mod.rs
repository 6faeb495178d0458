//! Moves log between a volume and a bucket: uploads it for a backup, and downloads it for a restore or a standby.
//!
//! A bucket holds a copy of the log as immutable *log objects*. Only one process, the *owner*, may add to
//! them. Each period of ownership is a numbered *term*, and has a *lineage* that lists the earlier log objects
//! it builds on. Objects are written only with create-if-absent, which decides every race. Clocks never decide which
//! data is valid.
//!
//! The [`shipper`] reads durable log from its [`origin`]: a writer in this process, or a member that follows one. It
//! works in four steps:
//!
//! 1. **Attach.** It reads the newest lineage. The [`claimant`] compares the volume with it, and the [`gate`] decides
//!    whether the volume may continue the bucket's log (I75).
//! 2. **Take a term**, usually just before the first upload. It creates the claim for the next term, and *closes* the
//!    earlier terms by taking the names that their owners need next. Then it writes its lineage and start object (I73).
//! 3. **Upload**, when the RPO demands it or a caller waits. The [`cutter`] packs whole groups into a log object, which
//!    is named after the term and the end of the previous object. A failed upload is retried with the same bytes.
//! 4. **Confirm.** A *fence check*, a read that finds no claim for the next term, confirms the objects uploaded before
//!    it (I74). Only then is their log reported as shipped. In synchronous mode, a successful upload usually suffices
//!    (F13).
//!
//! A shipper that loses its term waits for the rival, and then claims again or ends. If a standby was promoted, the
//! volume is fenced. To prune, the shipper takes a new term with a later horizon, and deletes once that lineage is
//! confirmed (I77).
//!
//! A new owner misses no confirmed object: it reads the log after its claim, and the old owner's next object either
//! wins its name and is taken over, or loses it to the closing mark. A lineage that truncates the log takes effect only
//! once it has caught up. Until then readers use the previous one, its *stand-in*, so a crash leaves no older state
//! (I80).
//!
//! In the other direction, a [`mirror`] writes a bucket's log to six slots at its original addresses (I78), for a
//! restore or for a standby ([`following`]), which keeps polling for the next log object (I76).
//! [`stored_states`] finds a state in a bucket, a [`restore_test`] reads one, and an [`inventory`] looks for lost
//! objects. [`forks`] ships and follows named forks, each with its own backup.
//!
//! [`commit_mode`] switches synchronous commit on and off. [`vacancy`] tells a standby when to take over, and describes
//! a whole failover. A [`site_reporter`] tells the other sites whether this one is ready.

pub(crate) mod claimant;
pub(crate) mod commit_mode;
pub(crate) mod comparison;
pub(crate) mod cutter;
pub(crate) mod departure;
pub(crate) mod error;
pub(crate) mod following;
pub(crate) mod forks;
pub(crate) mod gate;
pub mod home;
mod inventory;
mod lease_holder;
pub(crate) mod mirror;
pub(crate) mod origin;
pub(crate) mod own_writer;
pub(crate) mod restore_test;
pub(crate) mod shipper;
pub(crate) mod site_reporter;
pub(crate) mod site_watch;
pub(crate) mod stored_states;
mod times;
pub(crate) mod vacancy;

/// The result of work with a volume and a bucket.
pub(crate) type BackupResult<T> = Result<T, error::BackupError>;

/// The wall clock in seconds since 1970.
pub(crate) fn wall_seconds() -> u64 {
    crate::base::time::micros_of(crate::base::time::wall_now()) / 1_000_000
}
