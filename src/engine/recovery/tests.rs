//! Steps of an open on disks that have no space to spare.

use super::answers::{each_with_last_space, succeeded};
use super::open::{create, open};
use crate::engine::disk::SlotDir;
use crate::engine::format::file_name::FileName;
use crate::engine::format::superblock::{Durability, Geometry};
use crate::fuzzing::memory::Slots;
use crate::lsn::{Slot, SlotSet};
use crate::options::Options;
use std::io;

#[test]
fn openers_that_die_after_their_decision_leave_a_bounded_number_of_files() {
    let (slots, id) = (Slots::default(), uuid::Uuid::from_u128(7));
    let Options { page_size, pg_size, .. } = Options::default();
    create(&slots, Geometry { volume: id, log: id, page_size, block_size: 4096, pg_size }, Durability::Dsync).unwrap();
    for _ in 0..12 {
        open(&slots, |_| Ok(())).unwrap();
        for dir in &slots.0 {
            let names = dir.list().unwrap();
            assert!(names.iter().filter(|name| matches!(name, FileName::Epoch(_))).count() <= 3, "{names:?}");
        }
    }
}

#[test]
fn all_reserves_go_only_if_that_can_make_a_quorum() {
    // The numbers of full slots and of failed ones, whether the reserves stay, and the slots that succeed.
    for (full, failed, stay, done) in [(2, 0, true, 4), (3, 0, false, 6), (1, 2, false, 4), (1, 3, true, 2)] {
        let slots = Slots::default();
        slots.0.iter().for_each(|dir| dir.create_new(FileName::Reserve).unwrap());
        let answers = each_with_last_space(&slots, SlotSet::ALL, move |slot: Slot, dir| match slot.index() {
            i if i < full && dir.list()?.contains(&FileName::Reserve) => Err(io::ErrorKind::StorageFull.into()),
            i if (full..full + failed).contains(&i) => Err(io::ErrorKind::NotFound.into()),
            _ => Ok(()),
        });
        assert_eq!(succeeded(&answers).len(), done, "{full} full, {failed} failed");
        assert_eq!(slots.0[5].list().unwrap().contains(&FileName::Reserve), stay, "{full} full, {failed} failed");
    }
}
