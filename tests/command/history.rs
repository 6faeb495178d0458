//! Snapshots, the history window, rewinds and clones.

use super::{command, fails, json, ok, run, text};
use crate::common::{self, Child, let_time_pass};
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::process::Stdio;

#[test]
fn a_mistake_is_undone() {
    let dir = common::dir();
    let (volume, other) = (dir.path().join("v"), dir.path().join("clone"));
    let (file, out) = (dir.path().join("file"), dir.path().join("out"));
    std::fs::create_dir(&volume).unwrap();
    std::fs::create_dir(&other).unwrap();
    std::fs::write(&file, b"the first").unwrap();
    let v = text(&volume);
    ok(&["create", v, "--page-size", "4KiB", "--pg-size", "64MiB", "--window", "2h"]);
    ok(&["import", v, text(&file), "--name", "a"]);
    let taken = json(&ok(&["snapshot", v, "monday", "--json"]));
    fails(&["snapshot", v, "monday"], 1, &["already"]);
    assert!(ok(&["snapshots", v]).contains("monday"));
    std::fs::write(&file, b"the second").unwrap();
    ok(&["import", v, text(&file), "--name", "a"]);
    ok(&["rm", v, "a"]);
    assert!(!ok(&["ls", v]).contains(" a"));
    assert!(ok(&["ls", v, "--at", "monday"]).contains(" a"));
    ok(&["export", v, "a", text(&out), "--at", "monday"]);
    assert_eq!(std::fs::read(&out).unwrap(), b"the first");
    let lsn = taken["lsn"].to_string();
    assert!(ok(&["diff", v, "monday", &lsn]).starts_with("0 pages"));
    let now = json(&ok(&["snapshot", v, "now", "--json"]))["lsn"].to_string();
    let diff = ok(&["diff", v, "monday", &now]);
    assert!(diff.starts_with("pages ") && !diff.contains("\n0 pages"), "{diff}");

    // A dry run prints the same and changes nothing.
    let dry = json(&ok(&["backtrack", v, "--to", "monday", "--dry-run", "--json"]));
    assert!(!ok(&["ls", v]).contains(" a") && dry.get("undo").is_none());
    let done = json(&ok(&["backtrack", v, "--to", "monday", "--json"]));
    assert_eq!((&done["lsn"], &done["time"]), (&dry["lsn"], &dry["time"]));
    ok(&["export", v, "a", text(&out)]);
    assert_eq!(std::fs::read(&out).unwrap(), b"the first");
    ok(&["backtrack", v, "--to", &done["undo"].to_string()]);
    assert!(!ok(&["ls", v]).contains(" a"));

    ok(&["clone", v, text(&other), "--at", "monday"]);
    ok(&["export", text(&other), "a", text(&out)]);
    assert_eq!(std::fs::read(&out).unwrap(), b"the first");
    let history = ok(&["history", v, "--json"]);
    for event in ["epoch", "checkpoint", "rewind", "snapshot"] {
        assert!(history.contains(&format!("\"event\":\"{event}\"")), "{history}");
    }
    assert!(ok(&["info", v]).contains("window"));
    ok(&["forget", v, "monday"]);
    fails(&["backtrack", v, "--to", "monday"], 2, &["neither a snapshot nor a time"]);
    fails(&["backtrack", v, "--to", "3h ago"], 1, &["is not kept"]);
    fails(&["backtrack", v, "--to", "99999999999"], 1, &["beyond the last durable"]);
    fails(&["forget", v, "monday"], 1, &["no snapshot"]);
    fails(&["window", v, "soon"], 2, &["2h30m"]);
    ok(&["window", v, "off"]);
    assert!(!ok(&["info", v]).contains("window"));
    ok(&["verify", v]);
}

#[test]
fn the_byte_limit_cuts_the_window_short() {
    let dir = common::dir();
    let (volume, file) = (dir.path().join("v"), dir.path().join("file"));
    std::fs::create_dir(&volume).unwrap();
    let v = text(&volume);
    ok(&["create", v, "--page-size", "4KiB", "--pg-size", "64MiB", "--window", "2h", "--window-bytes", "1MiB"]);
    let told = || json(&ok(&["info", v, "--json"]))["past"].clone();
    assert_eq!((&told()["window_seconds"], &told()["window_bytes"]), (&7200.into(), &(1u64 << 20).into()));
    assert_eq!(told()["cut_short"], false);
    // The window alone holds much more than its limit, so `compact` reclaims it.
    for n in 0..2u64 {
        let bytes: Vec<u8> = (0..3 << 20).flat_map(|i: u64| (i * 31 + n).to_le_bytes()).collect();
        std::fs::write(&file, bytes).unwrap();
        ok(&["import", v, text(&file), "--name", "a"]);
        ok(&["compact", v]);
    }
    assert_eq!(told()["cut_short"], true, "{}", told());
    assert!(told()["oldest"].as_u64().unwrap() > 1 << 20);
    assert!(ok(&["info", v]).contains("window"));
    ok(&["window", v, "1d", "--bytes", "2GiB"]);
    assert_eq!((&told()["window_seconds"], &told()["window_bytes"]), (&86400.into(), &(2u64 << 30).into()));
    // A new duration keeps the limit, unless the window was off.
    ok(&["window", v, "2d"]);
    assert_eq!(told()["window_bytes"], 2u64 << 30);
    ok(&["window", v, "off"]);
    ok(&["window", v, "2d"]);
    assert_eq!(told()["window_bytes"], 10u64 << 30);
}

mod as_root {
    use super::*;

    #[test]
    #[ignore = "needs root: mounts file systems"]
    fn a_clone_shares_blocks_where_it_can() {
        let dir = common::dir();
        let disk = common::Mount::of(dir.path(), "xfs", 1 << 10, "xfs");
        let [volume, alone, beside] = ["v", "alone", "beside"].map(|name| disk.path.join(name));
        [&volume, &alone, &beside].iter().for_each(|dir| std::fs::create_dir(dir).unwrap());
        let v = text(&volume);
        ok(&["create", v, "--page-size", "4KiB", "--pg-size", "64MiB"]);
        let file = dir.path().join("file");
        std::fs::write(&file, vec![7; 1 << 20]).unwrap();
        ok(&["import", v, text(&file), "--name", "a", "--no-pack"]);
        ok(&["snapshot", v, "monday"]);
        ok(&["rm", v, "a"]);
        let cloned = |to: &Path| {
            ok(&["clone", v, text(to), "--at", "monday"]);
            assert!(ok(&["ls", text(to)]).contains(" a"));
            common::is_shared(&to.join("az-0/slot-0/seg-00000000"))
        };
        assert!(cloned(&alone));
        // Only a writer can keep shared blocks from being punched. Beside one that cannot be asked the log is copied.
        let held = quorate::Volume::open(&volume, &quorate::Options::default().door(false)).unwrap();
        assert!(!cloned(&beside));
        held.close().unwrap();
        let held = quorate::Volume::open(&volume, &quorate::Options::default()).unwrap();
        assert!(cloned(&disk.path.join("asked")));
        held.close().unwrap();
    }
}

#[test]
fn a_rewind_can_name_a_time() {
    let dir = common::dir();
    let (volume, file) = (dir.path().join("v"), dir.path().join("file"));
    std::fs::create_dir(&volume).unwrap();
    std::fs::write(&file, b"kept").unwrap();
    let v = text(&volume);
    ok(&["create", v, "--page-size", "4KiB", "--pg-size", "64MiB", "--window", "1d"]);
    ok(&["import", v, text(&file), "--name", "a"]);
    // A moment that lies between the two, however long each of them takes.
    let pause = || let_time_pass(std::time::Duration::from_millis(20));
    pause();
    let now = std::process::Command::new("date").args(["--utc", "+%FT%T.%6NZ"]).output().unwrap();
    pause();
    ok(&["rm", v, "a"]);
    ok(&["backtrack", v, "--to", String::from_utf8(now.stdout).unwrap().trim()]);
    assert!(ok(&["ls", v]).contains(" a"));
}

/// After a kill at any moment the clone is whole or refused, and the same command makes it whole.
#[test]
fn a_clone_that_was_killed_never_passes_for_whole() {
    let dir = common::dir();
    let [volume, other, file, out] = ["v", "clone", "file", "out"].map(|name| dir.path().join(name));
    std::fs::create_dir(&volume).unwrap();
    std::fs::create_dir(&other).unwrap();
    let contents: Vec<u8> = (0..6_000_000u32).map(|i| (i.wrapping_mul(2_654_435_761) >> 24) as u8).collect();
    std::fs::write(&file, &contents).unwrap();
    let (v, c) = (text(&volume), text(&other));
    ok(&["create", v, "--page-size", "4KiB"]);
    ok(&["import", v, text(&file), "--name", "a"]);
    // Bytes that the clone has written on its first slot when it is killed. With 1 it has just begun.
    let (mut refused, mut whole) = (0, 0);
    for at_bytes in [0, 1, 100_000, 1_000_000, 2_000_000, 4_000_000, 6_000_000, u64::MAX] {
        let clone = Child::spawn(command(&["clone", v, c]).stdout(Stdio::null()).stderr(Stdio::null()));
        let written = || {
            let files = std::fs::read_dir(other.join("az-0/slot-0")).into_iter().flatten().flatten();
            files.filter_map(|file| file.metadata().ok()).map(|file| file.blocks() * 512 + 1).sum::<u64>()
        };
        clone.kill_when(|| written() >= at_bytes);
        let ran = run(&["export", c, "a", text(&out)]);
        if ran.code == 0 {
            assert!(std::fs::read(&out).unwrap() == contents, "a part of the clone passes for the whole");
            whole += 1;
            ok(&["verify", c]);
            std::fs::remove_dir_all(&other).unwrap();
            std::fs::create_dir(&other).unwrap();
            continue;
        }
        let is_there = ran.err.contains("was not finished");
        assert!(is_there || ran.err.contains("no volume"), "{}", ran.err);
        if is_there {
            refused += 1;
            for subcommand in ["info", "verify", "repair", "ls"] {
                fails(&[subcommand, c], 1, &["was not finished", "the same clone or restore again"]);
            }
            // `create` is for new volumes, and leaves it alone.
            fails(&["create", c], 1, &["not empty"]);
        }
    }
    assert!(refused > 0 && whole > 0, "{refused} refused, {whole} whole");
}
