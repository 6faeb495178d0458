//! The words that people type and read: how volumes are named, moments in time, standard input and output, and errors.

use super::{command, fails, json, ok, ran, run, text};
use crate::common::{self, Child};
use std::ffi::OsString;
use std::io::Write;
use std::os::unix::ffi::OsStringExt;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::os::unix::process::CommandExt;
use std::process::{Command, Stdio};

#[test]
fn a_single_directory_is_made_and_may_have_any_name() {
    let dir = common::dir();
    let odd = [b"Doe, Jane".to_vec(), b"caf\xe9".to_vec(), b"a b".to_vec()];
    for name in odd {
        let at = dir.path().join(OsString::from_vec(name));
        for subcommand in ["create", "ls"] {
            // A comma in a name that does not exist yet has to be escaped.
            let argument = if subcommand == "create" && at.to_string_lossy().contains(',') {
                OsString::from(text(&at).replace(',', "\\,"))
            } else {
                at.clone().into()
            };
            let ran = command(&[subcommand]).arg(&argument).output().unwrap();
            assert!(ran.status.success(), "{subcommand} {at:?}: {}", String::from_utf8_lossy(&ran.stderr));
        }
    }
    // The clone's directory is made as well.
    ok(&["clone", text(&dir.path().join("a b")), text(&dir.path().join("new"))]);
    fails(&["create", text(&dir.path().join("no/where"))], 1, &["no such directory", "create it"]);
    assert!(!dir.path().join("no").exists());
}

#[test]
fn a_volume_that_was_named_wrongly_is_named_rightly_in_the_error() {
    let dir = common::dir();
    let [a, b, c] = common::make_azs(dir.path());
    let [a, b, c] = [text(&a), text(&b), text(&c)];
    let right = format!("{a},{b},{c}");
    ok(&["create", &right]);
    fails(&["info", b], 1, &["second of a volume's three directories", &format!("quorate info {right}")]);
    fails(&["ls", &format!("{c},{a},{b}")], 1, &["wrong order", &format!("quorate ls {right}")]);
    fails(&["branches", &format!("{c},{b},{a}")], 1, &["wrong order"]);
    fails(&["choose", a, "1"], 1, &["first of a volume's three directories"]);
}

#[test]
fn a_name_that_looks_like_a_time_stays_as_it_is_in_an_error() {
    let (dir, name) = (common::dir(), "2026-01-01T00:00:00Z");
    let output = command(&["ls", name]).current_dir(dir.path()).env("TZ", "<+09>-9").output().unwrap();
    let said = String::from_utf8(output.stderr).unwrap();
    assert!(said.contains(name), "{said}");
}

#[test]
fn a_lack_of_permission_is_called_that() {
    let (dir, program) = common::dir_for_other_accounts(env!("CARGO_BIN_EXE_quorate").as_ref());
    let at = dir.path().join("v");
    ok(&["create", text(&at)]);
    let lock = |mode| std::fs::set_permissions(&at, PermissionsExt::from_mode(mode)).unwrap();
    lock(0);
    let mut ls = Command::new(program);
    ls.args(["ls", text(&at)]).current_dir("/");
    // Root may read everything, so another user tries.
    if std::fs::metadata("/proc/self").unwrap().uid() == 0 {
        ls.uid(65534);
    }
    let refused = ls.output();
    lock(0o755);
    let refused = ran(refused.unwrap());
    assert!(refused.code == 1 && refused.err.contains("Permission denied"), "{}", refused.err);
    assert!(refused.err.contains("run this as the user"), "{}", refused.err);
}

#[test]
fn moments_are_dates_in_the_users_zone() {
    let dir = common::dir();
    let v = text(dir.path());
    ok(&["create", v]);
    ok(&["snapshot", v, "monday"]);
    let time: jiff::Timestamp = json(&ok(&["snapshots", v, "--json"]))["time"].as_str().unwrap().parse().unwrap();
    let year = &format!("{}-", time.in_tz("Asia/Kolkata").unwrap().year());
    let in_zone = |args: &[&str]| ran(command(args).env("TZ", "Asia/Kolkata").output().unwrap());
    for args in [&["backtrack", v, "--to", "monday", "--dry-run"][..], &["snapshots", v], &["history", v]] {
        let ran = in_zone(args);
        assert!(ran.out.contains("+05:30") && ran.out.contains(year) && !ran.out.contains("1970-"), "{}", ran.out);
    }
    for (to, why) in [("30d ago", "is not kept"), ("2999-01-01", "is in the future")] {
        for args in [&["backtrack", v, "--to", to][..], &["ls", v, "--at", to]] {
            let ran = in_zone(args);
            assert!(ran.code == 1 && ran.err.contains(why) && ran.err.contains("newest from"), "{}", ran.err);
            assert!(ran.err.matches("+05:30").count() == 3 && !ran.err.contains("1970-"), "{}", ran.err);
        }
    }
    // JSON stays in UTC.
    let fact = in_zone(&["snapshots", v, "--json"]).out;
    assert!(json(&fact)["time"].as_str().unwrap().ends_with('Z'), "{fact}");
}

/// The clock of a process that loads this is a day slow.
const SLOW_CLOCK: &str = "
    #include <time.h>
    #include <unistd.h>
    #include <sys/syscall.h>
    int clock_gettime(clockid_t clock, struct timespec *time) {
        int failed = syscall(SYS_clock_gettime, clock, time);
        if (!failed && clock == CLOCK_REALTIME) time->tv_sec -= 86400;
        return failed;
    }";

#[test]
fn every_command_refuses_a_moment_after_a_clock_that_was_set_back() {
    let dir = common::dir();
    let at = |name: &str| text(&dir.path().join(name)).to_string();
    std::fs::write(at("clock.c"), SLOW_CLOCK).unwrap();
    let compiled = Command::new("cc").args(["-shared", "-fPIC", "-o", &at("clock.so"), &at("clock.c")]).status();
    assert!(compiled.unwrap().success());
    let v = &at("volume");
    ok(&["create", v, "--window", "7d"]);
    ok(&["import", v, file!(), "--name", "a"]);
    assert!(
        command(&["import", v, file!(), "--name", "b"]).env("LD_PRELOAD", at("clock.so")).status().unwrap().success()
    );
    let named = [
        &["backtrack", v, "--dry-run", "--to"][..],
        &["ls", v, "--at"],
        &["export", v, "a", &at("a"), "--at"],
        &["clone", v, &at("clone"), "--at"],
    ];
    for args in named {
        fails(&[args, &["0s ago"]].concat(), 1, &["is ambiguous", "clock was wrong"]);
    }
    fails(&["ls", v, "--at", "9d ago"], 1, &["is not kept", "because the system clock was set back"]);
}

#[test]
fn files_go_through_pipes() {
    let dir = common::dir();
    let v = text(dir.path());
    ok(&["create", v]);
    fails(&["import", v, "-"], 2, &["add --name"]);
    let mut import = command(&["import", v, "-", "--name", "piped"]);
    let mut import = Child::spawn(import.stdin(Stdio::piped()).stdout(Stdio::null()));
    import.process.stdin.take().unwrap().write_all(b"through a pipe").unwrap();
    assert!(import.wait().success());
    assert_eq!(ok(&["export", v, "piped", "-"]), "through a pipe");
    assert!(!std::path::Path::new("-").exists());
}

#[test]
fn monitoring_gets_a_word_and_an_exit_status() {
    let dir = common::dir();
    let azs = common::make_azs(dir.path());
    let v = &azs.iter().map(|az| text(az)).collect::<Vec<_>>().join(",");
    ok(&["create", v]);
    let check = || run(&["info", v, "--check"]);
    let well = check();
    assert_eq!((well.code, well.out.as_str(), well.err.as_str()), (0, "OK: six complete copies\n", ""));
    assert!(ok(&["verify", v]).starts_with("OK: "));
    std::fs::rename(&azs[2], dir.path().join("away")).unwrap();
    let missing = check();
    assert!(missing.code == 1 && missing.out.starts_with("WARNING: slot 4"), "{}", missing.out);
    let verify = run(&["verify", v]);
    assert!(verify.code == 1 && verify.out.starts_with("NOT OK: "), "{}", verify.out);
    std::fs::rename(&azs[1], dir.path().join("away-too")).unwrap();
    let lost = check();
    assert!(lost.code == 2 && lost.out.starts_with("CRITICAL: "), "{}", lost.out);
    // With `--json` errors are JSON, also those of the command line.
    for (args, code, kind) in [(&["ls", v, "--json"][..], 1, "unavailable"), (&["frob", "--json"], 2, "invalid")] {
        let ran = run(args);
        assert!(ran.code == code && json(&ran.err)["error"].is_string(), "{}", ran.err);
        assert_eq!(json(&ran.err)["kind"], kind, "{}", ran.err);
    }
}
