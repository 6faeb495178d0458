//! Opening a volume: reads what the slots hold, decides where the log ends, and makes an opener the writer. The rules
//! and their reasons are on the protocol page of the manual.
//!
//! | step | file |
//! |---|---|
//! | all steps in order, fence check | [`open`] |
//! | survey | [`survey`], with [`branches`] for slots that went on apart |
//! | claim | [`claim`] |
//! | read, decide | [`recover`], with [`scan`] for the log's end. A reader does only these and the survey |
//! | complete the tail | [`complete_tail`] |
//! | decision | [`decision`] |
//!
//! [`create`] makes a new volume. [`choose`] lets the user choose between two histories. [`verify`] compares all copies
//! of the log. [`rescue`] reads a volume of which too few slots are left for an open.

pub(crate) mod answers;
pub(crate) mod branches;
pub(crate) mod choose;
pub(crate) mod claim;
pub(crate) mod complete_tail;
pub(crate) mod create;
pub(crate) mod decision;
pub(crate) mod forks_kept;
mod fragments;
pub(crate) mod lost_record;
pub(crate) mod missing;
pub(crate) mod open;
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
