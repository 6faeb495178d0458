//! Unix conventions: closed pipes, color, output that is not a terminal, and Ctrl-C.

use crate::command::{Ran, command, ok, ran, run, text};
use crate::common::{self, Child, PATIENCE, until};
use rustix::process::Signal;
use std::io::Write;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::os::unix::process::ExitStatusExt;
use std::process::{Command, Stdio};

const QUORATE: &str = env!("CARGO_BIN_EXE_quorate");

fn closed_pipe() -> OwnedFd {
    // Unlike a close, a shutdown also affects copies of the descriptor that other tests' children have inherited.
    let (reader, writer) = UnixStream::pair().unwrap();
    reader.shutdown(std::net::Shutdown::Read).unwrap();
    writer.into()
}

#[test]
fn a_closed_pipe_is_silent_and_stops_no_change() {
    let dir = common::dir();
    let piped = |line: &str| -> Ran {
        let words = Vec::from_iter(line.split(' '));
        ran(command(&words).current_dir(dir.path()).stdout(closed_pipe()).output().unwrap())
    };
    for name in ["a", "b"] {
        std::fs::write(dir.path().join(name), name).unwrap();
    }
    let reports = "create db; import db a b; put db t k v; snapshot db s; window db 1h; fork db f; --help; info db; \
        info db --verbose; info db --json; ls db; tables db; export db b -; snapshots db; history db; forks db; settings db; \
        metrics db; top db --count 999999; verify db; repair db; log db; clone db copy; forget db s; rm db b";
    let data = "completions bash; man; get db t k; scan db t; dump db t";
    for (lines, code) in [(reports, 0), (data, 141)] {
        for line in lines.split("; ") {
            let ran = piped(line);
            assert!(ran.code == code && !ran.err.contains("error"), "{line}: {} {}", ran.code, ran.err);
        }
    }
    #[cfg(feature = "sqlite")]
    assert!(matches!(piped("sqlite db app.db VALUES(1)"), Ran { code: 141, err, .. } if err.is_empty()));

    std::fs::remove_dir_all(dir.path().join("db/az-1")).unwrap();
    assert_eq!(piped("info db --check").code, 1);
    let both_closed = command(&["ls", "nowhere"]).stdout(closed_pipe()).stderr(closed_pipe()).status();
    assert_eq!(both_closed.unwrap().code(), Some(1));
}

#[test]
fn only_a_terminal_gets_color_and_no_color_turns_it_off() {
    for line in ["--help", "info --help", "ls nowhere"] {
        let has_color = |no_color| {
            let mut script = Command::new("script");
            script.args(["-qec", &format!("'{QUORATE}' {line}"), "/dev/null"]).stdin(Stdio::null());
            script.envs([("SHELL", "/bin/sh"), ("TERM", "xterm"), ("CLICOLOR", "1"), ("NO_COLOR", no_color)]);
            script.output().unwrap().stdout.contains(&0x1b)
        };
        assert!(has_color("") && !has_color("1"), "{line}");
        let piped = run(&Vec::from_iter(line.split(' ')));
        assert!(!(piped.out + &piped.err).contains('\x1b'), "{line}");
    }
}

/// A test run in the background would otherwise pass on that it ignores SIGINT.
fn interruptible(args: &[&str]) -> Command {
    let mut command = Command::new("env");
    command.args(["--default-signal=INT", QUORATE]).args(args).stderr(Stdio::piped());
    command
}

fn interrupt(child: Child, input: Option<std::io::PipeWriter>) {
    let catches_signal = || {
        let status = std::fs::read_to_string(format!("/proc/{}/status", child.id())).unwrap();
        let caught = status.lines().find_map(|line| line.strip_prefix("SigCgt:")).unwrap();
        u64::from_str_radix(caught.trim(), 16).unwrap() & 1 << (libc::SIGINT - 1) != 0
    };
    until(catches_signal);
    child.signal(Signal::INT);
    // Ctrl-C also kills the program that feeds the pipe.
    drop(input);
    let output = child.output();
    assert_eq!(output.status.signal(), Some(libc::SIGINT), "{output:?}");
    assert!(!String::from_utf8_lossy(&output.stderr).contains("error"), "{output:?}");
}

#[test]
fn ctrl_c_closes_the_volume() {
    let dir = common::dir();
    let volume = text(dir.path());
    ok(&["create", volume]);
    let (input, mut writer) = std::io::pipe().unwrap();
    let child = Child::spawn(interruptible(&["import", volume, "-", "--name", "half"]).stdin(input));
    writer.write_all(&[1; 1 << 20]).unwrap();
    interrupt(child, Some(writer));
    ok(&["info", volume, "--check"]);
    assert!(!ok(&["ls", volume]).contains("half"));
}

#[test]
fn ctrl_c_removes_temporary_directories() {
    let dir = common::dir();
    let child = Child::with_lines(
        interruptible(&["demo", ".", concat!(env!("CARGO_MANIFEST_DIR"), "/README.md")]).current_dir(dir.path()),
    );
    child.line(PATIENCE).unwrap();
    let entries = || std::fs::read_dir(dir.path()).unwrap().count();
    until(|| entries() == 1);
    interrupt(child, None);
    assert_eq!(entries(), 0);
}

#[test]
fn info_starts_with_the_answer_and_keeps_internals_behind_a_flag() {
    let dir = common::dir();
    let volume = text(dir.path());
    ok(&["create", volume]);
    let short = ok(&["info", volume]).replace(volume, "");
    let long = ok(&["info", volume, "--verbose"]);
    assert!(short.starts_with("status        OK: all six copies are complete") && short.contains("one device"));
    for word in ["SCL", "VCL", "VDL", "PG", "AZ", "pinned", "epoch"] {
        assert!(!short.contains(word) && long.contains(word), "{word}: {long}");
    }
    std::fs::remove_dir_all(dir.path().join("az-1")).unwrap();
    let info = ok(&["info", volume]);
    assert!(info.starts_with("status        WARNING") && info.contains("4 of 6 copies"), "{info}");
}
