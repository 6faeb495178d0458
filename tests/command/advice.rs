//! Warnings and advice fit the volume that they are given for.

use super::{ok, run, text};
use crate::common;
use quorate::{ConditionKind, Options, PageId, Volume};
use std::fs;
use std::os::unix::fs::FileExt;

#[test]
fn three_azs_on_one_disk_are_all_named() {
    let dir = common::dir();
    let azs = common::make_azs(dir.path());
    let made = run(&["create", &azs.each_ref().map(|az| text(az)).join(",")]);
    assert!(made.err.contains("all three directories are on one device"), "{}", made.err);
}

#[test]
fn a_snapshot_of_a_removed_file_does_not_seem_to_hold_nothing() {
    let dir = common::dir();
    let paths = ["volume", "file"].map(|name| dir.path().join(name));
    let [volume, file] = paths.each_ref().map(|path| text(path));
    fs::write(file, vec![7; 100_000]).unwrap();
    ok(&["create", volume]);
    ok(&["import", volume, file]);
    ok(&["snapshot", volume, "monday"]);
    ok(&["rm", volume, "file"]);
    assert!(ok(&["snapshots", volume]).contains("size not measured yet"));
    assert!(ok(&["info", volume]).contains(" 1 snapshot\n"));
}

#[test]
fn the_advice_for_a_standby_works() {
    let dir = common::dir();
    let paths = ["volume", "standby", "file", "bucket"].map(|name| dir.path().join(name));
    let [volume, standby, file, bucket] = paths.each_ref().map(|path| text(path));
    let url = format!("file://{bucket}");
    let follow = ["follow", standby, "--from", &url, "--once"];
    fs::write(file, vec![7; 200_000]).unwrap();
    ok(&["create", volume]);
    ok(&["import", volume, file, "--no-pack"]);
    ok(&["backup", "run", volume, &url, "--once"]);
    ok(&follow);
    let slot = paths[1].join("az-0/slot-0");
    let segment = fs::OpenOptions::new().write(true).open(slot.join("seg-00000000")).unwrap();
    segment.write_all_at(&[9; 4096], 102_400).unwrap();
    let verified = run(&["verify", standby]).err;
    assert!(verified.contains("quorate follow") && !verified.contains("repair"), "{verified}");
    // The end of the log counts as not fetched yet, so `verify` has recorded nothing.
    let reader = Volume::open_read_only(&paths[1], &Options::default()).unwrap();
    reader.record_finding(ConditionKind::CopiesDamaged, Some("the copy in slot 0 is damaged".into())).unwrap();
    let checked = run(&["info", standby, "--check"]).out;
    assert!(checked.contains("empty the damaged slot's directory") && !checked.contains("scrub"), "{checked}");
    fs::remove_dir_all(&slot).unwrap();
    fs::create_dir(&slot).unwrap();
    ok(&follow);
    ok(&["verify", standby]);
    assert!(!run(&["info", standby, "--check"]).out.contains("copies_damaged"));

    let promoted = run(&["promote", standby]);
    assert!(promoted.err.ends_with(&format!("quorate backup run {standby} {url}\n")), "{}", promoted.err);
    ok(&["backup", "run", standby, &url, "--once"]);
}

#[test]
fn a_writer_that_has_ended_is_closed_and_opened_again() {
    let dir = common::dir();
    let options = Options::default();
    let ended = Volume::create(dir.path(), &options).unwrap();
    common::patch(&ended, PageId::ROOT, 0, b"kept");
    let successor = Volume::take_over(dir.path(), &options).unwrap();
    ended.sync().wait().unwrap_err();
    assert!(ended.health().condition(ConditionKind::WriterEnded).is_some());
    successor.close().unwrap();
    drop(ended);
    let volume = Volume::open(dir.path(), &options).unwrap();
    common::patch(&volume, PageId::ROOT, 4, b"!");
    common::until(|| volume.health().conditions.is_empty());
    assert_eq!(&volume.read(PageId::ROOT).unwrap()[..5], b"kept!");
}
