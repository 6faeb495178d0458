//! For one run the clock is far off. `faketime` sets it.

use super::{ok, ran, run, text};
use crate::common;
use std::process::Command;
use std::time::UNIX_EPOCH;

/// Runs the command with a wall clock that is off by this much.
fn at(offset: &str, args: &[&str]) {
    let mut command = Command::new("faketime");
    command.args(["-f", offset, env!("CARGO_BIN_EXE_quorate")]).args(args);
    let ran = ran(command.env("DONT_FAKE_MONOTONIC", "1").env("FAKETIME_DONT_FAKE_MONOTONIC", "1").output().unwrap());
    assert_eq!(ran.code, 0, "{args:?}: {}", ran.err);
}

#[test]
#[ignore = "needs faketime"]
fn a_clock_that_was_wrong_once_costs_no_state_and_is_told() {
    // The writer's and the backup's clock in the third of five hours.
    for wrong in [["+60d", "+60d"], ["-400d", "-400d"], ["+60d", "-3h"], ["-3h", "+60d"]] {
        let dir = common::dir();
        let (volume, url) = (dir.path().join("a"), format!("file://{}", text(&dir.path().join("bucket"))));
        let volume = text(&volume);
        at("-6h", &["create", volume, "--window", "12h"]);
        for hour in 1..=5 {
            let right = format!("-{}h", 6 - hour);
            let [writer, backup] = if hour == 3 { wrong } else { [&*right; 2] };
            at(writer, &["put", volume, "t", "hour", &hour.to_string()]);
            at(backup, &["backup", "run", volume, &url, "--once", "--keep", "12h", "--drill", "2h"]);
        }
        for (source, hour) in [volume, &url].into_iter().flat_map(|source| (1..=5).map(move |hour| (source, hour))) {
            let got = run(&["get", source, "t", "hour", "--at", &format!("{}m ago", (6 - hour) * 60 - 30)]);
            let is_open = hour == 3 && wrong[0] != "-3h";
            let is_right = if is_open { got.err.contains("clock") } else { got.out.trim() == hour.to_string() };
            assert!(got.code == 0 && is_right, "{wrong:?}, hour {hour} of {source}: {} {}", got.out, got.err);
        }
        let proved = super::json(&ok(&["backup", "status", &url, "--json"]))["proved"].clone();
        let proved: jiff::Timestamp = proved.as_str().unwrap().parse().unwrap();
        let age = UNIX_EPOCH.elapsed().unwrap().as_secs() as i64 - proved.as_second();
        assert!((0..4 * 3600).contains(&age), "{wrong:?}: the last drill was {age} s ago");
    }
}

#[test]
#[ignore = "needs faketime"]
#[cfg(feature = "encrypt")]
fn a_clock_that_was_ahead_hides_no_late_backup() {
    let dir = common::dir();
    let paths = ["volume", "old", "new"].map(|name| dir.path().join(name));
    let [volume, old, new] = paths.each_ref().map(|path| text(path));
    let url = format!("file://{}/bucket", text(dir.path()));
    ok(&["key", "new", old]);
    ok(&["key", "new", new]);
    ok(&["create", volume, "--key", old]);
    at("+60d", &["backup", "run", volume, &url, "--once", "--rpo", "1s", "--key", old]);
    at("+60d", &["put", volume, "t", "k", "v", "--key", old]);
    for key in [&[][..], &["--key", old]] {
        let check = run(&[&["info", volume, "--check"], key].concat());
        assert!(check.code == 1 && check.out.contains("[backup_late]"), "{}", check.out);
    }
    ok(&["key", "set", volume, new, "--key", old]);
    let writer = quorate::Volume::open(volume, &quorate::Options::default().keys(quorate::Keys::file(new))).unwrap();
    let refused = run(&["reseal", volume, "--key", new]);
    assert!(refused.code == 1 && refused.err.contains("kept for a backup that is behind"), "{}", refused.err);
    writer.close().unwrap();
    ok(&["backup", "run", volume, &url, "--once", "--key", new]);
    ok(&["info", volume, "--check"]);
}

/// Three terms shipped it, the second with a clock that was ahead. A fourth has begun anew, and has no piece.
#[test]
fn the_stored_bucket_with_a_step_of_the_clock_and_a_stand_in_is_read() {
    let url = concat!("file://", env!("CARGO_MANIFEST_DIR"), "/tests/vectors/bucket_catching_up");
    assert_eq!(super::json(&ok(&["backup", "status", url, "--json"]))["unfinished"], 4);
    ok(&["backup", "verify", url]);
    for (time, value) in [("2026-01-01T10:30:00Z", "first"), ("2026-01-01T12:10:00Z", "last")] {
        let got = run(&["get", url, "t", "k", "--at", time]);
        assert!(
            got.out.trim() == value && got.err.contains("set back") && got.err.contains("not caught up"),
            "{}",
            got.err
        );
    }
}
