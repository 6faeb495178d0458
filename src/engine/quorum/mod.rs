//! The rules that keep six copies of the log consistent, as pure state and functions: events in, decisions out. They
//! use no clock, thread, randomness or file. The invariants (I1 ...) and counterexamples (C1 ...) that comments cite
//! are on the protocol page of the manual.
//!
//! All copies have the same bytes at the same addresses (I3), so one number describes a slot's progress: its cursor. A
//! commit needs four slots, and an open reads at least three. Any three include one of any four, so an opener finds
//! every acknowledged commit.
//!
//! The writer's `QuorumState` acknowledges a commit in four steps:
//!
//! 1. The commit's group is closed, and its bytes never change again.
//! 2. Each live slot is written from its cursor, one write at a time, and never beyond VCL + LAL (I5).
//! 3. When the fourth highest cursor passes VCL, a fence check starts.
//! 4. If the check is clear, VCL moves to that cursor, and VDL to the last CPL at or below it (I1, I2).
//!
//! An opener claims four slots before it reads the log (I8), and a clear fence check has read the claims of three. So
//! either the check sees the claim and the writer is fenced for good, or the data was durable before the opener read
//! it. The writer's VCL therefore never exceeds the VCL that the opener finds, and its late writes land below the next
//! epoch (I25).
//!
//! A slot is either live or unavailable. An unavailable slot gets no log writes, and its cursor is ignored. It can
//! rejoin once no write or zeroing is in flight to it (I29). It resumes at the group that holds VDL, or after the
//! groups from there on that were read back, verified and flushed (I28). The log that it missed is a gap, which is
//! listed until repair has filled it (I30, I33).
//!
//! This module also makes recovery's decisions. The highest decision gives the epoch history (I13), provided that three
//! slots have a vote (I15). The log ends at the last CPL of the contiguous groups that are valid on any slot (I19). If
//! a higher VDL is proven, log is lost and the open fails (I20). If old images of slots were restored, the slots'
//! evidence decides which branch is active (I62).

/// Chooses the active branch when histories have diverged.
pub(crate) mod branches;
/// A group that takes no more records. A slot's cursor advances by whole groups.
pub(crate) mod closed_group;
/// The writer's record of how far the log is durable: each slot's cursor, VCL and VDL.
pub(crate) mod cursors;
/// The epoch history: which range of log addresses belongs to each epoch.
pub(crate) mod epochs;
/// The ranges of the log that a slot may lack.
pub(crate) mod gaps;
/// Recovery's decision: where the log ends.
pub(crate) mod log_end;

pub(crate) mod lost_log;
/// Decides whether a blank slot may be formatted, or is blank only because its disk is not mounted.
pub(crate) mod mounts;
/// Chooses which superblock's epoch history is valid, and finds the slots that count toward the read quorum.
pub(crate) mod vote;

/// Slots on which a commit must be durable before it is acknowledged.
pub(crate) const WRITE_QUORUM: usize = 4;
/// An open must read this many slots that have a vote. Three are enough, because any three slots overlap with any four
/// slots that acknowledged a write.
pub(crate) const READ_QUORUM: usize = 3;
