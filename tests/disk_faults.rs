//! The record of each slot's faults outlasts the writer, and names a disk that keeps failing.

use crate::common::{self, PATIENCE, until};
use quorate::{ConditionKind, FaultCounts, Health, Options, Placement, Slot, Volume};
use std::fs;
use std::os::unix::fs::FileExt;
use std::path::Path;

fn create(at: &Path) -> Volume {
    common::make_azs(at);
    let volume = Volume::create(common::placement(at), &Options::default()).unwrap();
    let mut mtr = volume.begin();
    let mut random = common::Random::new(1);
    for _ in 0..64 {
        let page = mtr.alloc().unwrap();
        mtr.put(page, Vec::from_iter((0..volume.health().page_size).map(|_| random.next() as u8)));
    }
    mtr.commit().unwrap().wait().unwrap();
    assert!(volume.wait_repaired(PATIENCE));
    volume
}

fn damage_and_scrub(volume: &Volume, at: &Path, slot: u8) {
    let file = fs::OpenOptions::new().write(true).open(common::slot(at, slot).join("seg-00000000")).unwrap();
    file.write_all_at(b"damaged", 100_000).unwrap();
    file.sync_all().unwrap();
    volume.scrub();
    assert!(volume.wait_repaired(PATIENCE));
}

fn stored(at: impl Into<Placement>) -> Health {
    Volume::open_read_only(at, &Options::default()).unwrap().health()
}

fn failing(health: &Health) -> Option<&str> {
    health.condition(ConditionKind::DiskFailing).map(|condition| &*condition.cause)
}

#[test]
fn a_disk_that_keeps_damaging_its_copy_is_named_until_it_is_replaced_or_cleared() {
    let dir = common::dir();
    let (at, placement) = (dir.path(), common::placement(dir.path()));
    create(at).close().unwrap();
    for _ in 0..3 {
        let volume = Volume::open(placement.clone(), &Options::default()).unwrap();
        assert_eq!(failing(&volume.health()), None);
        [2, 3, 5].into_iter().for_each(|slot| damage_and_scrub(&volume, at, slot));
        // A reader sees what a kill would leave.
        until(|| stored(placement.clone()).slots[5].faults == volume.health().slots[5].faults);
        volume.close().unwrap();
    }
    let health = stored(placement.clone());
    assert!(failing(&health).is_some_and(|cause| cause.contains("slot 2 in the second directory")), "{health:?}");
    assert_eq!(Vec::from_iter(health.slots.iter().map(|slot| slot.faults.repairs)), [0, 0, 3, 3, 0, 3]);
    assert_eq!(Vec::from_iter(health.disks.iter().map(|disk| disk.faults.repairs)), [9]);
    assert!(health.repair.scrubbed.is_some_and(|time| time.elapsed().unwrap_or_default() < 10 * PATIENCE));

    // The other disks remember a disk that is away.
    fs::rename(common::slot(at, 2), at.join("removed")).unwrap();
    assert!(stored(placement.clone()).slots[2].faults.is_failing());
    fs::create_dir(common::slot(at, 2)).unwrap();
    let volume = Volume::open(placement.clone(), &Options::default()).unwrap();
    assert!(volume.wait_repaired(PATIENCE));
    volume.replace(Slot(3), at.join("new")).unwrap();
    assert!(volume.wait_repaired(PATIENCE));
    let health = volume.health();
    assert_eq!(
        [health.slots[2].faults, health.slots[3].faults],
        [FaultCounts::default(); 2],
        "rebuilding is not a fault"
    );
    assert!(failing(&health).is_some_and(|cause| cause.starts_with("slot 5")), "{health:?}");

    volume.forget_faults();
    assert_eq!(failing(&volume.health()), None);
    until(|| failing(&stored(placement.clone())).is_none());
}

#[test]
fn a_slot_that_was_away_or_drilled_is_not_failing() {
    let dir = common::dir();
    let volume = create(dir.path());
    for round in 1..=4 {
        fs::rename(&common::azs(dir.path())[0], dir.path().join("away")).unwrap();
        until(|| {
            common::patch(&volume, quorate::PageId::ROOT, 0, &[round; 8]);
            volume.health().slots[1].away.is_some()
        });
        fs::rename(dir.path().join("away"), &common::azs(dir.path())[0]).unwrap();
        until(|| volume.wait_repaired(PATIENCE) && volume.health().whole() == 6);
        volume.drill(&[Slot(4)], std::time::Duration::from_millis(50)).unwrap();
        common::patch(&volume, quorate::PageId::ROOT, 8, &[round; 8]);
        volume.scrub();
        until(|| volume.wait_repaired(PATIENCE) && volume.health().whole() == 6);
    }
    let health = volume.health();
    assert!(health.slots[1].faults.departures >= 4 && health.slots[1].faults.repairs == 0, "{:?}", health.slots[1]);
    assert_eq!((health.slots[4].faults, failing(&health)), (FaultCounts::default(), None));
}

#[test]
fn files_that_shrink_while_the_volume_is_closed_count_and_an_absence_does_not() {
    let dir = common::dir();
    let (at, away) = (dir.path(), dir.path().join("away"));
    let open = || Volume::open(common::placement(at), &Options::default()).unwrap();
    create(at).close().unwrap();
    for round in 1..=3 {
        fs::rename(&common::azs(at)[0], &away).unwrap();
        let volume = open();
        common::patch(&volume, quorate::PageId::ROOT, 0, &[round; 8]);
        volume.close().unwrap();
        fs::rename(&away, &common::azs(at)[0]).unwrap();
        let segment = fs::OpenOptions::new().write(true).open(common::slot(at, 4).join("seg-00000000")).unwrap();
        segment.set_len(100 << 10).unwrap();
        let volume = open();
        assert!(volume.wait_repaired(PATIENCE));
        volume.close().unwrap();
    }
    let health = stored(common::placement(at));
    assert_eq!(Vec::from_iter(health.slots.iter().map(|slot| slot.faults.incidents)), [0, 0, 0, 0, 3, 0]);
}
