//! Decides whether a blank slot may be formatted at its location. If the slot is blank only because its disk is not
//! mounted, the new copy would fill another disk, and a later mount would hide it.

use crate::base::lsn::{SLOTS, Slot};

/// The mount that a slot's directory lies on.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct SlotMount {
    /// True if the slot lies on a file system other than the root file system `/`.
    pub own: bool,
    /// The number of path components from the mount's root to the slot's directory.
    pub depth: u8,
    /// A hash of the file system's identity; 0 if that is not known.
    pub file_system: u64,
}

/// The mounts of all slots when they were last seen; none where that is not known.
pub type SlotMounts = [Option<SlotMount>; SLOTS];

/// The reasons for which a slot is blank.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum BlankSlot {
    /// A new or emptied directory: it is formatted.
    New,
    /// A disk was mounted over the slot's former directory, and hides the older copy. The slot is a new directory on
    /// that disk.
    Covers,
    /// The slot's disk is not mounted, so nothing may be created at its mount point.
    NotMounted,
}

/// Decides why a slot has no files. `known` has the mounts that the superblocks record, and `now` the slot's current
/// mount, if known. `exists` says that the slot's directory exists, which is taken as a sign that the user wants the
/// copy there.
pub fn judge_blank(slot: Slot, known: &SlotMounts, now: Option<SlotMount>, exists: bool) -> BlankSlot {
    let Some(now) = now else { return BlankSlot::New };
    // Older releases did not record the slots' mounts. If this slot's mount was not recorded, expect it to be mounted
    // like the other slots.
    let like_others = || {
        let peers =
            Slot::ALL.into_iter().filter(|s| *s != slot).filter_map(|s| Some((s.az() == slot.az(), known[s.index()]?)));
        peers.filter(|(same_az, mount)| *same_az || mount.own).max_by_key(|(same_az, mount)| (*same_az, mount.depth))
    };
    let recorded = known[slot.index()];
    match recorded.or_else(|| like_others().map(|(_, mount)| mount)) {
        Some(was) if was.own && !exists && is_above(now, was) => BlankSlot::NotMounted,
        Some(was) if recorded.is_some() && !was.own && now.own => BlankSlot::Covers,
        _ => BlankSlot::New,
    }
}

/// Whether the slot's path now lies on a mount that is nearer to `/` than the slot's former mount. This happens when
/// the slot's disk is unmounted.
fn is_above(now: SlotMount, was: SlotMount) -> bool {
    let is_same = now.file_system == was.file_system && now.file_system != 0;
    !now.own || now.depth > was.depth && !is_same
}

#[cfg(test)]
mod tests {
    use super::*;
    use BlankSlot::{Covers, New, NotMounted};

    const fn mount(own: bool, depth: u8, file_system: u64) -> Option<SlotMount> {
        Some(SlotMount { own, depth, file_system })
    }

    const ROOT: Option<SlotMount> = mount(false, 3, 1);
    const DISK: Option<SlotMount> = mount(true, 1, 2);

    #[test]
    fn a_blank_slot_is_formatted_unless_its_disk_is_not_mounted() {
        let rows = [
            ("the disk is not mounted", DISK, ROOT, false, NotMounted),
            ("its mount point lies on another mount", DISK, mount(true, 2, 3), false, NotMounted),
            ("the user made the directory", DISK, ROOT, true, New),
            ("a new disk", DISK, mount(true, 1, 4), false, New),
            ("the disk was emptied", DISK, DISK, false, New),
            ("the disk is mounted further up", DISK, mount(true, 2, 2), false, New),
            ("a new disk without an identity further up", mount(true, 1, 0), mount(true, 2, 0), false, NotMounted),
            ("a plain directory was emptied", ROOT, ROOT, false, New),
            ("a disk was mounted over a plain directory", ROOT, DISK, false, Covers),
            ("the same, and the user made the directory", ROOT, DISK, true, Covers),
            ("it cannot be told where the slot lies", DISK, None, false, New),
        ];
        for (what, was, now, exists, expected) in rows {
            let mut known = [DISK; SLOTS];
            known[4] = was;
            assert_eq!(judge_blank(Slot(4), &known, now, exists), expected, "{what}");
        }
    }

    #[test]
    fn a_slot_that_nothing_is_known_of_should_lie_as_the_others_do() {
        let known = |others, same_az| [others, others, others, others, None, same_az];
        let rows = [
            ("the other AZs are disks", known(DISK, None), ROOT, false, NotMounted),
            ("the other AZs are disks, and this is one", known(DISK, None), DISK, false, New),
            ("the other slot of the AZ is there", known(DISK, ROOT), ROOT, false, New),
            ("no AZ is a disk", known(ROOT, None), ROOT, false, New),
            ("no AZ was a disk, and this one is", known(ROOT, None), DISK, false, New),
            ("nothing is known of any", known(None, None), ROOT, false, New),
            ("the user made the directory", known(DISK, None), ROOT, true, New),
        ];
        for (what, known, now, exists, expected) in rows {
            assert_eq!(judge_blank(Slot(4), &known, now, exists), expected, "{what}");
        }
    }
}
