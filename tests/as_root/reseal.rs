//! A reseal on full disks names the space that it needs, and gets through with exactly that.

use crate::cold::{add_pages, check, options};
use crate::common::{self, Mount, PATIENCE};
use quorate::{Cold, HistoryError, Keys, Secret, Volume};

/// Fills the disk up to so many free bytes.
fn leave_free(disk: &Mount, bytes: u64) {
    let filler = std::fs::File::create(disk.path.join("other")).unwrap();
    rustix::fs::syncfs(&filler).unwrap();
    let space = rustix::fs::fstatvfs(&filler).unwrap();
    let spare = (space.f_bavail * space.f_frsize).checked_sub(bytes).expect("the disk is too small");
    rustix::fs::fallocate(&filler, rustix::fs::FallocateFlags::empty(), 0, spare).unwrap();
}

fn gets_through(cold: Cold, mib: usize, has_snapshot: bool) {
    let dir = common::dir();
    let disks = [0, 1, 2].map(|n| Mount::new(dir.path(), &format!("disk-{n}"), 280));
    let azs = disks.each_ref().map(|disk| disk.path.join("az"));
    azs.iter().for_each(|az| std::fs::create_dir(az).unwrap());
    let volume = Volume::create(azs.clone(), &options().cold(cold)).unwrap();
    let mut pages = Vec::new();
    while pages.len() < mib * 64 {
        pages.extend(add_pages(&volume).unwrap());
    }
    if has_snapshot {
        volume.snapshot("kept").unwrap();
    }
    let key = Keys::secret(Secret::new(&[1; 32]));
    volume.rekey(key.clone()).unwrap();
    assert!(volume.wait_cold(PATIENCE).unwrap());
    volume.close().unwrap();
    disks.iter().for_each(|disk| leave_free(disk, 1 << 20));

    let volume = Volume::open(azs, &options().keys(key)).unwrap();
    let refused = volume.reseal(PATIENCE);
    let Err(HistoryError::NoRoom { needed, .. }) = refused else { panic!("{refused:?}") };
    assert_eq!(volume.own_health().space.moved, 0);
    assert!(has_snapshot || needed < (62 + mib as u64 / 16) << 20, "{needed}");
    disks.iter().for_each(|disk| leave_free(disk, needed));
    assert!(volume.reseal(3 * PATIENCE).unwrap(), "{:?}", volume.own_health());
    let left = volume.own_health().sealing.unwrap();
    assert_eq!(left.old_bytes, if has_snapshot { left.held_bytes } else { 0 });
    check(&pages, |page| volume.read(page));
    volume.close().unwrap();
}

#[test]
#[ignore = "needs root"]
fn fragments_are_resealed_in_the_space_that_the_refusal_names() {
    gets_through(Cold::ThreePlusThree, common::cases(40, 160) as usize, false);
}

#[test]
#[ignore = "needs root"]
fn copies_and_snapshots_are_resealed_in_the_space_that_the_refusal_names() {
    gets_through(Cold::Off, 60, false);
    gets_through(Cold::Off, 32, true);
    gets_through(Cold::TwoPlusFour, 48, true);
}
