//! Commands on a volume that a program has open for writing: they ask that program through its door.

use super::{fails, json, ok, text};
use crate::common;
use quorate::{Options, PageId, Volume};
use std::os::unix::fs::FileTypeExt;
use std::path::Path;
use std::time::Duration;

fn sockets(at: &Path) -> usize {
    let azs = ["az-0", "az-1", "az-2"].map(|az| std::fs::read_dir(at.join(az)).unwrap());
    azs.into_iter().flatten().filter(|entry| entry.as_ref().unwrap().file_type().unwrap().is_socket()).count()
}

#[test]
fn a_running_program_does_what_the_command_asks() {
    let dir = common::dir();
    // Longer than a socket's address.
    let at = dir.path().join("long".repeat(40));
    std::fs::create_dir(&at).unwrap();
    let v = text(&at);
    let volume = Volume::create(&at, &Options::default().window(Duration::from_secs(3600), 1 << 30)).unwrap();
    assert_eq!(sockets(&at), 3);
    common::patch(&volume, PageId::ROOT, 0, b"good");
    let taken = json(&ok(&["snapshot", v, "monday", "--json"]));
    assert_eq!(volume.snapshots()[0].lsn.0, taken["lsn"].as_u64().unwrap());
    fails(&["snapshot", v, "monday"], 1, &["already", &std::process::id().to_string()]);
    common::patch(&volume, PageId::ROOT, 0, b"bad!");
    let done = json(&ok(&["backtrack", v, "--to", "monday", "--json"]));
    assert_eq!(&volume.read(PageId::ROOT).unwrap()[..4], b"good");
    ok(&["backtrack", v, "--to", &done["undo"].to_string()]);
    assert_eq!(&volume.read(PageId::ROOT).unwrap()[..4], b"bad!");
    ok(&["forget", v, "monday"]);
    assert!(volume.snapshots().is_empty());
    ok(&["window", v, "2h", "--bytes", "1GiB"]);
    assert_eq!(volume.health().history.window, Some(Duration::from_secs(7200)));
    let scrubs = volume.health().repair.scrubs;
    assert_eq!(json(ok(&["scrub", v, "--json"]).lines().last().unwrap())["whole"], true);
    assert!(volume.health().repair.scrubs > scrubs);
    ok(&["repair", v, "--wait"]);
    assert!(volume.health().repair.scrubs > scrubs + 1);
    assert!(ok(&["compact", v]).contains("total disk usage"));
    volume.close().unwrap();
    assert_eq!(sockets(&at), 0);
    ok(&["verify", v]);
}

#[test]
fn a_program_may_refuse_requests() {
    let dir = common::dir();
    let v = text(dir.path());
    let volume = Volume::create(dir.path(), &Options::default().door(false)).unwrap();
    assert_eq!(sockets(dir.path()), 0);
    let pid = std::process::id().to_string();
    for args in [&["snapshot", v, "a"][..], &["scrub", v], &["compact", v], &["window", v, "off"]] {
        fails(args, 1, &[&pid, "does not accept requests", "close the volume there"]);
    }
    ok(&["repair", v, "--wait"]);
    volume.close().unwrap();
    ok(&["snapshot", v, "a"]);
}

/// A socket that a dead process has left disturbs neither the next writer nor a later creation.
#[test]
fn a_program_that_dies_leaves_no_door_in_the_way() {
    let dir = common::dir();
    let v = text(dir.path());
    Volume::create(dir.path(), &Options::default()).unwrap().close().unwrap();
    let left = dir.path().join("az-1/lock-2.door");
    drop(std::os::unix::net::UnixListener::bind(&left).unwrap());
    let volume = Volume::open(dir.path(), &Options::default()).unwrap();
    assert_eq!(sockets(dir.path()), 3);
    ok(&["snapshot", v, "a"]);
    volume.close().unwrap();
    assert_eq!(sockets(dir.path()), 0);
}
