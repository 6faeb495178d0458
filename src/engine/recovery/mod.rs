//! Opens a volume: reads the slots, decides where the log ends, and makes the opener the writer. Crash recovery and
//! takeover are the same steps, because an opener never relies on the previous writer being dead, and never waits for
//! it. The numbered rules are on the protocol page of the manual, and [`open`] runs the steps in this order:
//!
//! 1. [`survey`] reads the superblocks and claims. [`overwritten`] ignores those that a copy of the volume has
//!    outdated (I100), and [`branches`] excludes diverged slots (I63).
//! 2. [`claim`] formats blank slots, and claims a new, higher epoch on at least four slots (I8, I12).
//! 3. After a second survey, [`recover`] takes the highest decision (I13), and reads the last checkpoint's manifest.
//!    Then [`scan`] reads the log from the redo point, so recovery time does not depend on the size of the volume. The
//!    log ends at the last complete MTR among the contiguous groups that any slot has (I19). After a clean close
//!    nothing is scanned (I26).
//! 4. [`complete_tail`] makes the groups between the highest proven VDL and that end durable on four slots (I22).
//! 5. [`decision`] writes a superblock to four slots that closes the old epoch at that end and opens the new one. It
//!    also lists the log that each slot may lack, judging by file lengths and holes, so that repair need not wait for a
//!    scrub (I33).
//! 6. A fence check confirms that no other opener has claimed a higher epoch meanwhile (I9).
//! 7. [`leftovers`] sets aside the files of an overwritten history (I102).
//!
//! With at most three bad slots, no acknowledged commit is lost. The old writer acknowledges only after a clear fence
//! check (I2), so it either sees the claim and stops, or had the commit on four slots before step 3. That step reads at
//! least three slots with a vote (I15), so one of them has the commit. If a record proves that missing log was durable,
//! the open fails instead of ending the log early (I20). An unacknowledged commit may be kept or dropped, and step 4
//! ensures that later openers find whatever is kept.
//!
//! The old writer's late writes are harmless. The new epoch starts above every address that they can reach (I25), and
//! step 4 writes to separate tail files, not to the segments where such a write may still land (I23).
//!
//! An opener may die at any step, and the next one adopts or overrules what it left (C25). An opener that gives up
//! before its decision withdraws its claims, except on slots that hold its tail file (C101, C102).
//!
//! A reader runs only steps 1 and 3, and writes nothing. [`create`] makes a new volume. [`choose`] lets the user choose
//! between branches. [`verify`] compares all copies of the log. [`rescue`] reads a volume that has too few slots left
//! for an open.

pub(crate) mod answers;
pub(crate) mod branches;
pub(crate) mod choose;
pub(crate) mod claim;
pub(crate) mod complete_tail;
pub(crate) mod create;
pub(crate) mod decision;
pub(crate) mod forks_kept;
mod fragments;
mod leftovers;
pub(crate) mod lost_record;
pub(crate) mod missing;
pub(crate) mod open;
pub(crate) mod overwritten;
pub(crate) mod read_keys;
pub(crate) mod recover;
pub(crate) mod redo;
pub(crate) mod rescue;
pub(crate) mod scan;
pub(crate) mod survey;
pub(crate) mod unlock;
pub(crate) mod unsettled;
pub(crate) mod verify;
pub(crate) mod walk;
