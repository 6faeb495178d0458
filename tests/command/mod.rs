//! The command, run as a process.

mod advice;
mod ambiguous;
mod backup;
mod bad_days;
mod bench;
mod clocks;
mod cold;
mod conditions;
mod escapes;
mod family;
mod files;
mod first_hour;
mod fork_reset;
mod forks;
mod habits;
mod help;
mod history;
mod hung_disk;
mod interface;
#[cfg(feature = "encrypt")]
mod keys;
mod lost_log;
mod members;
mod memory;
mod moving;
mod new_places;
mod protection;
mod repair;
mod rescue;
mod running;
mod secrets;
mod settings;
mod short_lives;
mod space;
#[cfg(feature = "sqlite")]
mod sqlite;
mod tables;
mod unsettled;
mod warnings;
mod words;
mod wrong_backups;

use crate::common::{Child, PATIENCE};
use std::path::Path;
use std::process::{Command, Output, Stdio};

pub fn command(args: &[&str]) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_quorate"));
    command.args(args).stdin(Stdio::null());
    command
}

/// Starts a command that runs until it is stopped, and waits for its first line.
fn start(args: &[&str]) -> (Child, String) {
    let child = Child::with_lines(&mut command(args));
    let line = child.line(PATIENCE).unwrap_or_else(|| panic!("{args:?} prints nothing"));
    (child, line)
}

pub struct Ran {
    pub code: i32,
    pub out: String,
    pub err: String,
}

pub fn ran(output: Output) -> Ran {
    let text = |b: Vec<u8>| String::from_utf8(b).unwrap();
    Ran { code: output.status.code().unwrap(), out: text(output.stdout), err: text(output.stderr) }
}

pub fn run(args: &[&str]) -> Ran {
    ran(command(args).output().unwrap())
}

/// Runs the command, checks that it succeeds, and returns its output.
pub fn ok(args: &[&str]) -> String {
    let ran = run(args);
    assert_eq!(ran.code, 0, "{args:?}: {} {}", ran.out, ran.err);
    ran.out
}

/// Checks that the command fails with this status, and with one line that contains all of `words`.
fn fails(args: &[&str], code: i32, words: &[&str]) {
    let ran = run(args);
    assert_eq!((ran.code, ran.err.lines().count()), (code, 1), "{args:?}: {} {}", ran.out, ran.err);
    words.iter().for_each(|w| assert!(ran.err.contains(w), "{args:?}: {:?} lacks {w:?}", ran.err));
}

/// Checks that the command fails, maybe after warnings, with an error that contains all of `words`.
#[track_caller]
fn refuses(args: &[&str], words: &[&str]) {
    let ran = run(args);
    let error = ran.err.lines().last().unwrap_or_default();
    assert!(ran.code == 1 && words.iter().all(|word| error.contains(word)), "{args:?}: {} {}", ran.out, ran.err);
}

pub fn text(path: &Path) -> &str {
    path.to_str().unwrap()
}

fn json(line: &str) -> serde_json::Value {
    serde_json::from_str(line.trim()).unwrap_or_else(|e| panic!("{e}: {line}"))
}
