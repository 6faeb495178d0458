//! Every command goes on while one of the volume's three disks hangs.

use super::{command, ok, text};
use crate::common::{self, Child, PATIENCE};
use std::process::Stdio;

/// Runs the commands side by side, each on its own volume `V`, whose first disk hangs.
fn finish(lines: &[&str]) {
    let dir = common::dir();
    let volume =
        |at: &std::path::Path| ["a", "b", "c"].map(|disk| text(&at.join(disk).join("v")).to_string()).join(",");
    let base = dir.path().join("base");
    ["a", "b", "c"].iter().for_each(|disk| std::fs::create_dir_all(base.join(disk).join("v")).unwrap());
    for line in ["create V", "put V t k v", "snapshot V s", "fork V f"] {
        ok(&Vec::from_iter(line.replace('V', &volume(&base)).split(' ')));
    }
    let start = |(n, line): (usize, &&str)| {
        let own = dir.path().join(n.to_string());
        common::copy(&base, &own);
        std::os::unix::fs::symlink(own.join("a"), own.join("link")).unwrap();
        let mut command = command(&["--hung-disk", text(&own.join("link")), "--threads"]);
        let words = line.split(' ').map(|word| if word == "V" { volume(&own) } else { word.replace('@', text(&own)) });
        Child::spawn(command.args(words).stdout(Stdio::null()))
    };
    for (mut child, line) in Vec::from_iter(lines.iter().enumerate().map(start)).into_iter().zip(lines) {
        assert!(common::holds_within(PATIENCE, || child.has_ended()), "`{line}` hangs");
        assert_eq!(child.wait().code(), Some(0), "{line}");
    }
}

#[test]
#[ignore = "slow: .ci/tests runs it"]
fn commands_go_on() {
    finish(&[
        "info V --verbose",
        "info V --json",
        "metrics V",
        "get V t k --fork f",
        "put V t k w",
        "fork V g",
        "fork V f --remove",
        "clone V @/clone",
        "backup run V file://@/bucket --once",
    ]);
}
