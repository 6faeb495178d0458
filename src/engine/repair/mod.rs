//! Decides how the six copies of the log are repaired. All copies have the same bytes at the same addresses, so repair
//! only has to verify and copy groups, and needs no key. This module is pure: `writer::replicator::repair` runs its
//! jobs, and `slot::frames` reads and writes the slots.
//!
//! Work comes from four queues, in order of priority:
//!
//! 1. frames in which a read found a damaged copy;
//! 2. the *unchecked* range, which a crashed writer may have written to only some slots;
//! 3. gaps, the ranges that a slot may lack (I33);
//! 4. the scrub, which compares everything once per `scrub_period`.
//!
//! `scheduler` chooses the next part of the log, a *job* of one or a few frames. The slots' workers report which groups
//! verify, with a hash of each. `judge` compares the reports, and decides which groups are copied to which slots. After
//! a clear fence check, the workers write those groups. Unless commits are running, the next job is read meanwhile.
//!
//! Repair never makes a copy worse. It copies only valid groups, below both the group that holds VDL and the target's
//! cursor, so it stays clear of the writer's own writes (I32). It never overwrites a group that verifies, because a
//! power cut could tear that write (I4). Two valid copies that differ are reported and left unchanged, since either may
//! be right. The fence check keeps a superseded writer from repairing (I11).
//!
//! A gap is closed only on a slot that stayed live throughout the job, answered, and flushed the range. Jobs for
//! damaged copies and for the scrub do not flush what they read, so they close no gap. If an earlier process's write
//! can still land in a repaired range, the range becomes unchecked, and is compared again later (I34).
//!
//! A group that no reachable slot has is fetched from the bucket, if there is one. Otherwise `damage` records it, and
//! its gap is skipped until another slot can be read or a scrub is requested.
//!
//! A stripe with fragments is repaired as a whole by `slot::cold` (K10). `coding` chooses the next stripe to convert
//! between copies and fragments.

pub(crate) mod coding;
pub(crate) mod copies;
pub(crate) mod damage;
pub(crate) mod judge;
pub(crate) mod scheduler;
