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
fn a_clock_that_was_wrong_once_costs_only_the_times_next_to_it() {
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
            // The third commit was made at some time between the second and the fourth.
            let is_open = (2..=3).contains(&hour) && wrong[0] != "-3h";
            let is_refused = got.code == 1 && got.err.contains("is ambiguous");
            let is_right = if is_open { is_refused } else { got.code == 0 && got.out.trim() == hour.to_string() };
            assert!(is_right, "{wrong:?}, hour {hour} of {source}: {} {}", got.out, got.err);
        }
        let proved = super::json(&ok(&["backup", "status", &url, "--json"]))["proved"].clone();
        let proved: jiff::Timestamp = proved.as_str().unwrap().parse().unwrap();
        let age = UNIX_EPOCH.elapsed().unwrap().as_secs() as i64 - proved.as_second();
        assert!((0..4 * 3600).contains(&age), "{wrong:?}: the last drill was {age} s ago");
    }
}

#[test]
#[ignore = "needs faketime"]
fn a_time_before_a_mistake_is_refused_if_a_slow_clock_would_keep_the_mistake() {
    // The clocks of the mistake and of the commit after it.
    for (mistake, next) in [("-20m", "-80m"), ("-80m", "-20m")] {
        let dir = common::dir();
        let paths = ["volume", "bucket", "new"].map(|name| dir.path().join(name));
        let [volume, bucket, new] = paths.each_ref().map(|path| text(path));
        let url = format!("file://{bucket}");
        at("-100m", &["create", volume, "--window", "12h"]);
        for (clock, value) in [("-99m", "old"), ("-90m", "older"), ("-40m", "good"), (mistake, "bad"), (next, "bad")] {
            at(clock, &["put", volume, "t", "k", value]);
            ok(&["backup", "run", volume, &url, "--once"]);
        }
        at("-10m", &["put", volume, "t", "k", "last"]);
        ok(&["backup", "run", volume, &url, "--once"]);
        for command in [
            &["backtrack", volume, "--to"][..],
            &["fork", volume, "then", "--at"],
            &["clone", volume, new, "--at"],
            &["restore", &url, new, "--at"],
        ] {
            super::fails(&[command, &["30m ago"]].concat(), 1, &["is ambiguous"]);
        }
        let (reader, then) = (quorate::Volume::open_read_only(volume, &Default::default()).unwrap(), ago(30));
        let Err(quorate::HistoryError::AmbiguousTime { from, .. }) = reader.view_at(then) else {
            panic!("it is found")
        };
        assert_eq!(ok(&["get", volume, "t", "k", "--at", &from.to_string()]).trim(), "good");
        for source in [volume, &url] {
            for (time, value) in [("95m ago", "old"), ("5m ago", "last")] {
                assert_eq!(ok(&["get", source, "t", "k", "--at", time]).trim(), value, "{source}");
            }
        }
    }
}

#[test]
#[ignore = "needs faketime"]
fn a_clock_that_went_back_within_one_upload_makes_the_time_ambiguous_in_the_bucket() {
    let dir = common::dir();
    let volume = dir.path().join("volume");
    let (volume, url) = (text(&volume), format!("file://{}/bucket", text(dir.path())));
    at("-100m", &["create", volume]);
    // The uploads end at rising times.
    for upload in [&["-95m", "-90m"][..], &["-20m", "-80m", "-70m"], &["-60m"], &["-40m"], &["-10m"]] {
        upload.iter().for_each(|clock| at(clock, &["put", volume, "t", "k", &clock[1..]]));
        ok(&["backup", "run", volume, &url, "--once"]);
    }
    super::fails(&["get", &url, "t", "k", "--at", "50m ago"], 1, &["is ambiguous"]);
    for (time, value) in [("92m ago", "95m"), ("5m ago", "10m")] {
        assert_eq!(ok(&["get", &url, "t", "k", "--at", time]).trim(), value);
    }
}

fn ago(minutes: u64) -> std::time::SystemTime {
    std::time::SystemTime::now() - std::time::Duration::from_secs(60 * minutes)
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
    for time in ["2026-01-01T10:30:00Z", "2026-01-01T12:10:00Z"] {
        let got = run(&["get", url, "t", "k", "--at", time]);
        let is_told = ["is ambiguous", "from LSN 20936", "not caught up"].iter().all(|words| got.err.contains(words));
        assert!(got.code == 1 && is_told, "{}", got.err);
    }
    assert_eq!(ok(&["get", url, "t", "k", "--at", "20936"]).trim(), "first");
    assert_eq!(ok(&["get", url, "t", "k"]).trim(), "last");
}
