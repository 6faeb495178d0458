//! Warnings and advice fit the volume that they are given for.

use super::{ok, run, text};
use crate::common;
use std::fs;
use std::os::unix::fs::FileExt;

#[test]
fn three_azs_on_one_disk_are_all_named() {
    let dir = common::dir();
    let azs = common::make_azs(dir.path());
    let made = run(&["create", &azs.each_ref().map(|az| text(az)).join(",")]);
    assert!(made.err.contains("all three AZs are on one device"), "{}", made.err);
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
    assert!(ok(&["snapshots", volume]).contains("size not counted yet"));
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
    ok(&["import", volume, file]);
    ok(&["backup", "run", volume, &url, "--once"]);
    ok(&follow);
    let slot = paths[1].join("az-0/slot-0");
    let segment = fs::OpenOptions::new().write(true).open(slot.join("seg-00000000")).unwrap();
    segment.write_all_at(&[9; 4096], 102_400).unwrap();
    for said in [run(&["verify", standby]).err, run(&["info", standby, "--check"]).out] {
        assert!(said.contains("empty the") && !said.contains("scrub") && !said.contains("repair"), "{said}");
    }
    fs::remove_dir_all(&slot).unwrap();
    fs::create_dir(&slot).unwrap();
    ok(&follow);
    ok(&["verify", standby]);
    assert!(!run(&["info", standby, "--check"]).out.contains("copies_damaged"));

    let promoted = run(&["promote", standby]);
    assert!(promoted.err.ends_with(&format!("quorate backup run {standby} {url}\n")), "{}", promoted.err);
    ok(&["backup", "run", standby, &url, "--once"]);
}
