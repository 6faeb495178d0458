//! Keys that a program wraps. The tests with a real service are in `tests/sql`.

use crate::command::{fails, ok, text};
use crate::common::{self, until};
use quorate::{ErrorKind, Keys, Options, Volume};
use std::fs;
use std::path::Path;
use std::process::Command;

const WRAP: &str = "tr 0-9a-f g-v";
const UNWRAP: &str = "tr g-v 0-9a-f";
const AWAY: &str = "printf 'no\\nroute' >&2; exit 7";

/// Writes a key program, and returns its name as a key.
fn program(dir: &Path, wrap: &str, unwrap: &str) -> String {
    let path = dir.join("service");
    let script = format!("#!/bin/sh\ncase $1 in id) echo test/db;; wrap) {wrap};; unwrap) {unwrap};; esac");
    // If this process wrote the file, the child of another test could inherit it and keep it busy.
    let write = ["-c", r#"printf %s "$1" >"$0" && chmod +x "$0""#, text(&path), &script];
    assert!(Command::new("sh").args(write).status().unwrap().success());
    format!("program:{}", path.display())
}

#[test]
fn a_volume_moves_to_a_service_and_back() {
    let dir = common::dir();
    let paths = ["volume", "key"].map(|name| dir.path().join(name));
    let [volume, file] = paths.each_ref().map(|path| text(path));
    let key = &program(dir.path(), WRAP, UNWRAP);
    let open = || Volume::open(volume, &Options::default().keys(Keys::named(key)));
    ok(&["key", "new", file]);
    ok(&["create", volume, "--key", file]);
    assert!(ok(&["key", "set", volume, key, "--key", file]).contains("keys: test/db"));

    program(dir.path(), WRAP, "printf %064d 0");
    fails(&["ls", volume, "--key", key], 1, &["service unwrap` must print"]);
    program(dir.path(), WRAP, UNWRAP);
    open().unwrap().close().unwrap();
    program(dir.path(), AWAY, AWAY);
    fails(&["ls", volume, "--key", key], 1, &["service unwrap` failed", "7): no route", "try again"]);

    // This process has its answer already.
    let writer = open().unwrap();
    assert_eq!(writer.rekey(Keys::named(key)).unwrap_err().kind(), ErrorKind::Unavailable);
    // It has none for a data key that another process has set.
    program(dir.path(), WRAP, UNWRAP);
    ok(&["key", "set", volume, key, "--key", key]);
    program(dir.path(), AWAY, AWAY);
    assert_eq!(writer.open_fork("any", &Options::default()).unwrap_err().kind(), ErrorKind::Unavailable);
    writer.rekey(Keys::file(file)).unwrap();
    writer.close().unwrap();
    ok(&["info", volume, "--key", file]);
}

#[test]
fn a_faulty_program_is_refused_and_leaves_no_process() {
    let dir = common::dir();
    let volume = dir.path().join("volume");
    let refused = |key: &str, message| fails(&["create", text(&volume), "--key", key], 1, &[message]);
    refused("program:true", "cannot be started");
    for (wrap, unwrap, message) in [
        ("cat", "cat", "in encrypted form"),
        ("true", UNWRAP, "in encrypted form"),
        (WRAP, "printf %064d 0", "the line that `wrap` was given"),
        (WRAP, AWAY, "no route"),
        ("cat >&2; exit 1", UNWRAP, ": (hidden);"),
        ("yes >&2", UNWRAP, "bytes to its standard error"),
        ("sleep 900 & echo $! >\"$0.pid\"; yes", UNWRAP, "976 bytes to its standard output"),
    ] {
        refused(&program(dir.path(), wrap, unwrap), message);
    }
    let pid = fs::read_to_string(dir.path().join("service.pid")).unwrap();
    until(|| fs::read(format!("/proc/{}/cmdline", pid.trim())).unwrap_or_default().is_empty());
}
