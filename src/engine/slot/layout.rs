//! Tells from the names in the AZs whether a volume lies in two directories or in three.
//!
//! Both layouts keep slots 0 to 3 in the same places. If a volume were opened with the wrong number of directories,
//! slots 4 and 5 would look blank and be built a second time, and two quorums of the eight copies need not overlap (I104).
//! The same would happen in the new directories of an unfinished move.

use crate::base::lsn::{SLOTS, Slot};
use crate::config::placement::{AzPaths, FORKS};
use crate::engine::format::file_name::MOVE_UNFINISHED;
use crate::engine::slot::fork_places;
use crate::engine::slot::forks::files::ForkFiles;
use crate::error::OpenError;
use std::fs;
use std::path::{Path, PathBuf};

/// The slots that lie in the third AZ if there is one, and otherwise in the first and the second.
const MOVABLE: [Slot; 2] = [Slot(4), Slot(5)];

#[derive(Clone, PartialEq, Eq, Debug)]
enum SlotName {
    Absent,
    Directory,
    Link(PathBuf),
}

/// The names of the slots in one AZ.
pub(super) struct SlotNames {
    /// The AZ's path without links.
    pub real: Option<PathBuf>,
    slots: [SlotName; SLOTS],
}

impl SlotNames {
    /// Follows no link of a slot, because it may lead to a disk that hangs.
    pub fn of(az: &Path) -> SlotNames {
        let name = |slot: Slot| match fs::read_link(az.join(format!("slot-{slot}"))) {
            Ok(target) => SlotName::Link(target),
            Err(e) if e.kind() == std::io::ErrorKind::InvalidInput => SlotName::Directory,
            Err(_) => SlotName::Absent,
        };
        SlotNames { real: fs::canonicalize(az).ok(), slots: Slot::ALL.map(name) }
    }

    fn has(&self, slot: Slot) -> bool {
        self.slots[slot.index()] != SlotName::Absent
    }
}

/// Refuses an AZ that a move has not finished filling, and those of its forks, even if they do not exist yet.
pub(super) fn check_move_finished(az: &Path) -> Result<(), OpenError> {
    let mut family = std::iter::successors(Some(az), |az| az.parent().filter(|above| above.ends_with(FORKS))?.parent());
    let Some(unfinished) = family.find(|az| az.join(MOVE_UNFINISHED).exists()) else { return Ok(()) };
    Err(OpenError::Placement(format!(
        "the move to {} has not finished: use the volume's old path, and run `quorate move` again. If the old directory is \
         lost, delete the files named {MOVE_UNFINISHED} in the new ones",
        unfinished.display()
    )))
}

/// Refuses two directories of a volume that has three, and a third one beside those of a volume that has two. `names` is
/// `None` for an AZ that was not found.
pub(super) fn check_count(azs: &AzPaths, names: [Option<&SlotNames>; 3]) -> Result<(), OpenError> {
    // A directory in the wrong position shows nothing about the layout.
    let in_position = |az: usize| names[az].filter(|names| Slot::ALL.iter().any(|s| s.az() == az && names.has(*s)));
    let among_two = |slot: Slot| Some(&in_position(slot.az_among(2))?.slots[slot.index()]);
    let [first, second] = [0, 1].map(|az| azs[az].display());
    if azs.len() == 2 {
        let has_slots = |az: usize| names[az].is_some_and(|names| Slot::ALL.iter().any(|slot| names.has(*slot)));
        let shows_two = |slot: Slot| among_two(slot).is_some_and(|name| *name != SlotName::Absent);
        // One of three directories alone has too few slots for an open.
        if has_slots(0) && has_slots(1) && !MOVABLE.into_iter().any(shows_two) {
            return Err(OpenError::Placement(format!(
                "{first} and {second} are in the wrong order, or are two of a volume's three directories: specify all \
                 three, even if one is lost. If the volume has only these and has lost slots 4 and 5, create {}",
                azs.slot(MOVABLE[0]).display()
            )));
        }
        return Ok(());
    }
    // After a move, the slot's name in one layout is a link to its name in the other.
    let is_second_copy = |slot: Slot| match (among_two(slot), names[2]) {
        (None | Some(SlotName::Absent), _) | (Some(SlotName::Link(_)), None) => false,
        (Some(SlotName::Directory), third) => {
            !third.is_some_and(|third| matches!(third.slots[slot.index()], SlotName::Link(_)))
        }
        (Some(SlotName::Link(target)), Some(third)) => !third.has(slot) && target.parent() != third.real.as_deref(),
    };
    match MOVABLE.into_iter().find(|slot| is_second_copy(*slot)) {
        None => Ok(()),
        Some(slot) => Err(OpenError::Placement(format!(
            "{} holds slot {slot}, so the volume lies in two directories: specify only {first} and {second}, or add the \
             third with `quorate move`",
            azs[slot.az_among(2)].display()
        ))),
    }
}

/// The new paths, if these reach the volume through the links of a move that has changed the number of its AZs.
fn after_move(files: &dyn ForkFiles, azs: &AzPaths) -> Option<AzPaths> {
    let moved_to = |slot: Slot| {
        let target = files.read_link(&azs.slot(slot)).ok()?;
        target.parent().filter(|_| target.ends_with(format!("slot-{slot}"))).map(PathBuf::from)
    };
    let [Some(four), Some(five)] = MOVABLE.map(moved_to) else { return None };
    let is_az = |az: usize, path: &Path| files.resolve(&azs[az]).is_ok_and(|real| real == path);
    match &azs[..] {
        [first, second] if four == five => Some(AzPaths::from_iter([first.clone(), second.clone(), four])),
        [_, _, _] if is_az(0, &four) && is_az(1, &five) => Some(AzPaths::from_iter([four, five])),
        _ => None,
    }
}

/// The paths of a fork whose parent, or an earlier ancestor, is named by its paths from before such a move.
pub(super) fn fork_after_move(fork: &AzPaths) -> Option<AzPaths> {
    let parent = fork_places::parent_of(fork)?;
    let moved = after_move(&parent, &parent).or_else(|| fork_after_move(&parent))?;
    Some(moved.of_fork(fork[0].file_name()?.to_str()?))
}

/// Refuses paths from before such a move. A fork that was built under them could not be opened under the new ones.
pub(super) fn check_not_moved(files: &dyn ForkFiles, azs: &AzPaths) -> Result<(), OpenError> {
    let Some(new) = after_move(files, azs) else { return Ok(()) };
    let new = Vec::from_iter(new.iter().map(|az| az.display().to_string())).join(",");
    Err(OpenError::Placement(format!(
        "the volume has moved to {new}: reopen it there, also in a running program, before you create or reset a fork"
    )))
}
