//! The rules that keep six copies one log, as pure state and functions: events in, decisions out.
//!
//! One owner drives them; they have no clock, thread, randomness or file. The protocol page of the manual gives the
//! invariants (I1 ...) and counterexamples (C1 ...) that comments here cite.

/// Recovery's decision: which of two histories goes on.
pub(crate) mod branches;
/// The groups that the cursors count in.
pub(crate) mod closed_group;
/// The writer's side: each slot's cursor, VCL and VDL.
pub(crate) mod cursors;
/// The addresses that each writer's epoch holds.
pub(crate) mod epochs;
/// The stretches of the log that a slot may lack.
pub(crate) mod gaps;
/// Recovery's decision: where the log ends.
pub(crate) mod log_end;
/// Whether a blank slot may be formatted where it lies.
pub(crate) mod mounts;
/// Recovery's decision: which superblock is right, and which slots have a vote.
pub(crate) mod vote;

/// Slots on which a commit must be durable before it is acknowledged.
pub(crate) const WRITE_QUORUM: usize = 4;
/// Slots with a vote that must be read: any three of six include one of any four.
pub(crate) const READ_QUORUM: usize = 3;
