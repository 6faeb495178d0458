//! Copies that lose files, or parts of them, while no process has the volume open: a reader tells of it, and the next
//! writer fills what is missing at once, without a scrub.

use crate::common;
use crate::common::fixture::{Fixture, options, read_only, replace, slot};
use quorate::{PageId, Volume};
use std::fs;
use std::os::unix::fs::FileExt;
use std::path::Path;

const SEGMENT: &str = "seg-00000000";

/// The damaged slot.
const S: u8 = 3;

fn file(at: &Path) -> fs::File {
    fs::File::options().write(true).open(slot(at, S).join(SEGMENT)).unwrap()
}

fn take_from(other: &str, f: &Fixture, at: &Path) {
    fs::copy(slot(&f.at(other), S).join(SEGMENT), slot(at, S).join(SEGMENT)).unwrap();
}

type Damage = fn(&Path, &Fixture);

const LOSSES: &[(&str, Damage)] = &[
    ("a segment vanished", |at, _| fs::remove_file(slot(at, S).join(SEGMENT)).unwrap()),
    ("a segment is empty", |at, _| file(at).set_len(0).unwrap()),
    ("a segment was cut", |at, _| file(at).set_len(100 << 10).unwrap()),
    ("a segment was cut and made long again", |at, _| {
        file(at).set_len(100 << 10).unwrap();
        file(at).set_len(64 << 20).unwrap();
    }),
    ("a segment lacks a block", |at, _| {
        let (file, punch) = (file(at), rustix::fs::FallocateFlags::PUNCH_HOLE | rustix::fs::FallocateFlags::KEEP_SIZE);
        rustix::fs::fallocate(&file, punch, 64 << 10, 4096).unwrap();
    }),
    ("the first block is damaged", |at, _| file(at).write_all_at(&[7; 4096], 4096).unwrap()),
    ("another volume's segment", |at, f| take_from("other", f, at)),
    ("an older copy of the segment", |at, f| take_from("old", f, at)),
    ("an older copy of the slot", |at, f| replace(&slot(at, S), &slot(&f.at("old"), S))),
];

#[test]
#[ignore = "slow: .ci/tests runs it"]
fn what_vanished_while_the_volume_was_closed_is_told_and_filled() {
    let f = Fixture::new();
    // Side by side, because each repair waits until no earlier write can land.
    std::thread::scope(|scope| LOSSES.iter().for_each(|(what, damage)| drop(scope.spawn(|| check(&f, what, *damage)))));
}

fn check(f: &Fixture, what: &str, damage: Damage) {
    let at = f.fresh("closed");
    assert_eq!(read_only(&at).unwrap().health().whole(), 6, "before {what}");
    damage(&at, f);
    let health = read_only(&at).unwrap().health();
    assert_eq!(health.whole(), 5, "{what}: {:#?}", health.slots);
    assert!(!health.slots[usize::from(S)].gaps.is_empty() && health.repair.bytes_left > 0, "{what}");
    let volume = common::fixture::open(&at).unwrap();
    assert!(volume.wait_repaired(common::PATIENCE), "{what}: {:#?}", volume.health());
    assert_eq!(volume.health().repair.scrubs, 0, "{what}: no scrub was needed");
    f.check(|page| volume.read(page), what);
    volume.close().unwrap();
    let reader = read_only(&at).unwrap();
    assert_eq!(reader.health().whole(), 6, "{what}: {:#?}", reader.health().slots);
    let found = reader.verify();
    assert!(found.is_clean(), "{what}: {:#?}", found.differences);
}

/// A tool that copies files may leave out blocks of zeros. Nothing is missing then.
#[test]
fn zeros_that_a_copy_left_out_are_not_missing() {
    let dir = common::dir();
    let (at, copy) = (dir.path().join("volume"), dir.path().join("copy"));
    fs::create_dir(&at).unwrap();
    let volume = Volume::create(&at, &options()).unwrap();
    let mut mtr = volume.begin();
    for i in 0..200_u8 {
        let page = mtr.alloc().unwrap();
        mtr.put(page, vec![i / 100; common::fixture::PAGE as usize]);
    }
    mtr.commit().unwrap().wait().unwrap();
    volume.close().unwrap();
    let copied = std::process::Command::new("cp").args(["-a", "--sparse=always"]).args([&at, &copy]).status();
    assert!(copied.unwrap().success());
    let reader = Volume::open_read_only(&copy, &options()).unwrap();
    assert_eq!(reader.health().whole(), 6, "{:#?}", reader.health().slots);
    assert_eq!(reader.view().read(PageId(200)).unwrap()[0], 1);
}
