//! A volume or its bucket gets a new place, and the two stay together.

use super::{fails, json, ok, run, text};
use crate::common;
use quorate::{Options, Volume};
use std::fs;

#[test]
fn a_restore_goes_on_from_a_bucket_that_has_moved() {
    let dir = common::dir();
    let at = |name: &str| text(&dir.path().join(name)).to_string();
    let [a, file] = ["a", "file"].map(at);
    let [old, new, empty] = ["old", "new", "empty"].map(|name| format!("file://{}", at(name)));
    fs::write(&file, vec![7; 20 << 20]).unwrap();
    ok(&["create", &a]);
    ok(&["import", &a, &file, "--no-pack"]);
    ok(&["backup", "run", &a, &old, "--once"]);
    // Without the second piece no restore becomes whole before the bucket moves.
    let pieces = fs::read_dir(at(&format!("old/log/{:016x}", !1u64))).unwrap();
    let mut pieces: Vec<_> = pieces.map(|piece| piece.unwrap().path()).collect();
    pieces.sort();
    let second = &pieces[pieces.len() - 2];
    fs::rename(second, at("piece")).unwrap();
    let [closed, open] = ["closed", "open"].map(at);
    [&closed, &open].into_iter().for_each(|volume| drop(ok(&["restore", &old, volume, "--start-early"])));
    fs::rename(at("piece"), second).and_then(|()| fs::rename(at("old"), at("new"))).unwrap();

    let refused = run(&["repair", &closed, "--timeout", "60"]);
    assert!(refused.code == 1 && refused.err.contains("--upstream"), "{}", refused.err);
    let writer = Volume::open(open.as_str(), &Options::default()).unwrap();
    for volume in [&closed, &open] {
        fails(&["repair", volume, "--upstream", &empty], 1, &[&empty, "does not contain it"]);
        ok(&["repair", volume, "--upstream", &new, "--wait"]);
    }
    writer.close().unwrap();
    fs::remove_dir_all(at("new")).unwrap();
    [&closed, &open].into_iter().for_each(|volume| drop(ok(&["verify", volume])));
}

#[test]
fn a_volume_that_was_moved_still_keeps_log_for_its_backup() {
    let dir = common::dir();
    let at = |name: &str| text(&dir.path().join(name)).to_string();
    let (a, url) = (at("a"), format!("file://{}", at("bucket")));
    ok(&["create", &a]);
    ok(&["backup", "run", &a, &url, "--once"]);
    let disks = ["x", "y", "z"].map(at);
    disks.iter().for_each(|disk| fs::create_dir(disk).unwrap());
    ok(&["move", &a, &disks.join(",")]);
    assert_eq!(json(&ok(&["backup", "status", &disks.join(","), "--json"]))["backup"]["bucket"], url);
}
