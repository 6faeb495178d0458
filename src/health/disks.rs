//! The disks below a volume's slots, and which of them it can lose.

use crate::base::lsn::{SLOTS, Slot};
use crate::health::FaultCounts;
use std::collections::BTreeSet;
use std::path::PathBuf;

/// The fewest copies with which a volume can be opened.
const COPIES_NEEDED: usize = 3;

/// One disk that holds copies of the volume.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct DiskHealth {
    /// The system's name for it, such as `sda` or `zfs tank`. `None` stands for all disks that cannot be determined, as
    /// with overlays.
    pub name: Option<String>,
    /// The slots that lie on it, wholly or in part, or are reached through a link on it.
    pub slots: Vec<Slot>,
    /// The complete copies that are known to lie on other disks. With three, the loss of this disk loses no data. With
    /// four, commits go on.
    pub copies_elsewhere: usize,
    /// The sum of its slots' faults.
    pub faults: FaultCounts,
}

impl DiskHealth {
    /// Whether the volume would keep all its data if this disk failed now.
    pub fn can_be_lost(&self) -> bool {
        self.copies_elsewhere >= COPIES_NEEDED
    }
}

/// The disks below each slot. A set is empty if they cannot be determined, and `None` stands for a slot that was not found.
#[derive(Clone, Debug, Default)]
pub(crate) struct DiskLayout(pub [Option<BTreeSet<PathBuf>>; SLOTS]);

impl DiskLayout {
    /// The disks, in the order of their slots, and without their faults.
    pub fn disks(&self, is_complete: impl Fn(Slot) -> bool) -> Vec<DiskHealth> {
        let slots_with = |is_wanted: &dyn Fn(&BTreeSet<PathBuf>) -> bool| {
            Vec::from_iter(Slot::ALL.into_iter().filter(|slot| self.0[slot.index()].as_ref().is_some_and(is_wanted)))
        };
        let known = |disk: &PathBuf| {
            let others = slots_with(&|disks| !disks.is_empty() && !disks.contains(disk));
            DiskHealth {
                name: Some(disk.file_name().unwrap_or_default().to_string_lossy().into()),
                slots: slots_with(&|disks| disks.contains(disk)),
                copies_elsewhere: others.into_iter().filter(|slot| is_complete(*slot)).count(),
                faults: FaultCounts::default(),
            }
        };
        let mut all = Vec::from_iter(BTreeSet::from_iter(self.0.iter().flatten().flatten()).into_iter().map(known));
        // A disk that cannot be determined may be any of the others.
        all.push(DiskHealth {
            name: None,
            slots: slots_with(&BTreeSet::is_empty),
            copies_elsewhere: 0,
            faults: FaultCounts::default(),
        });
        all.retain(|disk| !disk.slots.is_empty());
        all.sort_by_key(|disk| disk.slots[0]);
        all
    }

    /// Whether some copy is known to be independent of some disk.
    pub fn is_spread(&self) -> bool {
        self.disks(|_| true).iter().any(|disk| disk.copies_elsewhere > 0)
    }

    /// Describes a disk that has too many slots to be lost, although the volume also uses another one, or `was_spread`. A
    /// volume that has always been on a single disk is a trial, and promises nothing.
    pub fn weakness(&self, was_spread: bool) -> Option<String> {
        let is_weak = |disk: &DiskHealth| {
            SLOTS - disk.slots.len() < COPIES_NEEDED && disk.name.is_some() && (was_spread || disk.copies_elsewhere > 0)
        };
        let DiskHealth { name, slots, .. } = self.disks(|_| true).into_iter().find(is_weak)?;
        let numbers = Vec::from_iter(slots.iter().map(Slot::to_string)).join(", ");
        Some(format!("slots {numbers} all depend on the disk {}, so the volume would not survive its failure", name?))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A word for each slot, with a letter for each of its disks. `?` is unknown, and `-` missing.
    fn layout(words: &str) -> DiskLayout {
        let words = Vec::from_iter(words.split(' '));
        let disks = |word: &str| word.chars().filter(|c| *c != '?').map(|c| format!("/sys/{c}").into()).collect();
        DiskLayout(std::array::from_fn(|slot| (words[slot] != "-").then(|| disks(words[slot]))))
    }

    #[test]
    fn a_disk_can_be_lost_if_three_copies_are_known_to_lie_elsewhere() {
        for (words, can_be_lost, is_weak) in [
            ("a a b b c c", "abc", false),
            ("a a b b a b", "ab", false),
            ("a a a a c c", "c", true),
            ("a a a a a c", "c", true),
            ("ab ab a a b b", "", true),
            ("a a a a a a", "", false),
            ("ab ab ab ab ab ab", "", false),
            ("a a a a - -", "", false),
            ("a a b b - -", "", false),
            ("a a a a ? ?", "", false),
            ("? ? ? ? c c", "", false),
            ("a a b b ? ?", "", false),
        ] {
            let disks = layout(words).disks(|_| true).into_iter().filter(DiskHealth::can_be_lost);
            assert_eq!(String::from_iter(disks.filter_map(|disk| disk.name)), can_be_lost, "{words}");
            assert_eq!(layout(words).weakness(false).is_some(), is_weak, "{words}");
        }
    }

    #[test]
    fn a_volume_that_was_spread_is_no_trial() {
        for (words, is_weak) in
            [("a a a a a a", true), ("a a b b c c", false), ("? ? ? ? ? ?", false), ("a a - - - -", false)]
        {
            assert_eq!(layout(words).weakness(true).is_some(), is_weak, "{words}");
        }
    }

    #[test]
    fn an_incomplete_copy_does_not_count() {
        let disks = layout("a a b b a b").disks(|slot| slot != Slot(5));
        assert_eq!(Vec::from_iter(disks.iter().map(|disk| disk.copies_elsewhere)), [2, 3]);
    }
}
