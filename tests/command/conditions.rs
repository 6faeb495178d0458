//! Real processes get stuck, die and recover. The check, `info`, `top` and the metrics tell the same of it.

use super::{json, ok, run, text};
use crate::common::{self, Child, until};
use rustix::process::Signal;
use std::fs;
use std::io::Write;

/// A volume `a` with one entry, and the path of each name beside it.
fn site() -> (tempfile::TempDir, impl Fn(&str) -> String) {
    let dir = common::dir();
    let root = dir.path().to_path_buf();
    let at = move |name: &str| text(&root.join(name)).to_string();
    ok(&["create", &at("a")]);
    ok(&["put", &at("a"), "t", "k", "1"]);
    (dir, at)
}

/// The names of the conditions. The check's word and exit status must be those of the worst one.
fn names(volume: &str) -> Vec<String> {
    let ran = run(&["info", volume, "--check", "--json"]);
    let check = json(&ran.out);
    let all = check["conditions"].as_array().unwrap();
    let status = all.iter().map(|c| if c["severity"] == "critical" { 2 } else { 1 }).max().unwrap_or(0);
    assert!(ran.code == status && check["check"] == ["OK", "WARNING", "CRITICAL"][status as usize], "{check}");
    let has_text = |c: &serde_json::Value| ["since", "cause", "action"].iter().all(|key| c[key].as_str() > Some(""));
    assert!(all.iter().all(has_text), "{check}");
    all.iter().map(|c| c["name"].as_str().unwrap().into()).collect()
}

/// Waits for the condition, which `info` and the metrics then show as well.
fn shows(volume: &str, name: &str) {
    until(|| names(volume).iter().any(|found| found == name));
    until(|| run(&["info", volume]).out.contains(&format!("[{name}")));
    until(|| run(&["metrics", volume]).out.contains(&format!("\nquorate_condition{{name=\"{name}\"}} 1\n")));
}

fn becomes_well(volume: &str) {
    until(|| names(volume).is_empty());
}

/// A process that writes the volume, or joins it as an heir.
fn writer(volume: &str) -> Child {
    super::start(&["run", volume, "--heir", "--silent-after", "1h", "--", "sleep", "600"]).0
}

struct Exporter {
    _process: Child,
    address: String,
}

impl Exporter {
    fn start(volume: &str) -> Exporter {
        let (_process, line) = super::start(&["metrics", volume, "--listen", "127.0.0.1:0", "--json"]);
        Exporter { _process, address: json(&line)["listening"].as_str().unwrap().into() }
    }

    fn get(&self, series: &str) -> Option<f64> {
        let mut stream = std::net::TcpStream::connect(&self.address).unwrap();
        stream.write_all(b"GET /metrics HTTP/1.1\r\n\r\n").unwrap();
        let answer = std::io::read_to_string(stream).unwrap();
        assert!(answer.starts_with("HTTP/1.1 200"), "{answer}");
        answer.lines().find_map(|line| line.strip_prefix(&format!("quorate_{series} "))?.parse().ok())
    }

    fn holds(&self, name: &str) -> bool {
        self.get(&format!("condition{{name=\"{name}\"}}")).unwrap() == 1.0
    }
}

#[test]
fn a_writer_that_is_stopped_or_dead_is_seen_and_its_counters_do_not_fall() {
    let (_dir, at) = site();
    let a = &at("a");
    let process = writer(a);
    let exporter = Exporter::start(a);
    let counter = "slot_written_bytes_total{slot=\"0\"}";
    until(|| exporter.get(counter) > Some(0.0) && exporter.get("status") == Some(0.0));
    let before = exporter.get(counter);
    process.signal(Signal::STOP);
    shows(a, "writer_silent");
    assert!(exporter.holds("writer_silent") && exporter.get(counter) >= before);
    assert!(!ok(&["metrics", a]).contains("\nquorate_commits_total"));
    assert!(ok(&["top", a]).starts_with("status    CRITICAL\ncritical  process "));
    process.signal(Signal::CONT);
    becomes_well(a);
    drop(process);
    shows(a, "writer_died");
    ok(&["repair", a]);
    assert_eq!(names(a), [""; 0]);
}

#[test]
fn a_stopped_member_is_seen_beside_the_writer() {
    let (_dir, at) = site();
    let a = &at("a");
    let volume = quorate::Volume::open(std::path::Path::new(a), &quorate::Options::default()).unwrap();
    let member = writer(a);
    until(|| volume.health().members.len() == 1);
    member.signal(Signal::STOP);
    until(|| fs::read_to_string(format!("/proc/{}/stat", member.id())).unwrap().contains(") T "));
    assert!(volume.health().condition(quorate::ConditionKind::MemberStuck).is_some());
    shows(a, "member_stuck");
    member.signal(Signal::CONT);
    becomes_well(a);
}

#[test]
fn a_dead_heir_is_seen_until_another_joins_and_one_that_leaves_is_not() {
    let (_dir, at) = site();
    let a = &at("a");
    let volume = quorate::Volume::open(std::path::Path::new(a), &quorate::Options::default()).unwrap();
    let linked = |count| until(|| volume.health().members.iter().filter(|member| member.seen.0 > 0).count() == count);
    let heirs = [writer(a), writer(a)];
    linked(2);
    let [dead, _other] = heirs;
    drop(dead);
    shows(a, "heir_died");
    let mut next = writer(a);
    linked(2);
    assert_eq!(names(a), [""; 0]);
    next.signal(Signal::TERM);
    assert!(next.wait().success());
    linked(1);
    assert_eq!(names(a), [""; 0]);
}

#[test]
fn no_alert_resolves_when_two_disks_are_lost() {
    let (_dir, at) = site();
    let a = &at("a");
    let exporter = Exporter::start(a);
    let move_az = |az: &str, from: &str, to: &str| fs::rename(at(&format!("{from}{az}")), at(&format!("{to}{az}")));
    move_az("0", "a/az-", "away-").unwrap();
    assert!(exporter.holds("slot_unavailable") && !exporter.holds("volume_unreadable"));
    move_az("1", "a/az-", "away-").unwrap();
    assert!(exporter.holds("slot_unavailable") && exporter.holds("volume_unreadable"));
    assert_eq!(["writer", "slots_whole", "status"].map(|name| exporter.get(name)), [0.0, 0.0, 2.0].map(Some));
    assert_eq!(names(a), ["volume_unreadable"]);
    assert!(Exporter::start(a).holds("volume_unreadable"));
    assert_eq!(run(&["metrics", a]).code, 1);
    assert_eq!(run(&["metrics", &at("no volume"), "--listen", "127.0.0.1:0"]).code, 1);
    ["0", "1"].into_iter().for_each(|az| move_az(az, "away-", "a/az-").unwrap());
    assert_eq!(exporter.get("status"), Some(0.0));
}

#[test]
fn a_standby_that_is_blind_stopped_or_dead_is_seen() {
    let (_dir, at) = site();
    let (far, url) = (&at("far"), &format!("file://{}", at("bucket")));
    ok(&["backup", "run", &at("a"), url, "--once"]);
    let (standby, _) = super::start(&["follow", far, "--from", url]);
    becomes_well(far);
    until(|| run(&["info", far, "--check"]).out == "OK: six complete copies\n");
    until(|| ok(&["metrics", far]).contains("\nquorate_standby_caught_up_timestamp_seconds 1"));
    fs::rename(at("bucket"), at("away")).unwrap();
    shows(far, "standby_failing");
    fs::rename(at("away"), at("bucket")).unwrap();
    becomes_well(far);
    standby.signal(Signal::STOP);
    shows(far, "standby_stopped");
    drop(standby);
    shows(far, "standby_stopped");
    ok(&["switch", &at("a")]);
    assert_eq!(names(&at("a")), ["volume_fenced"]);
    ok(&["promote", far]);
    ok(&["repair", far]);
    assert_eq!(names(far), [""; 0]);
}

#[test]
fn a_closed_primary_that_was_replaced_is_seen_if_its_bucket_can_be_read() {
    let (_dir, at) = site();
    let [a, far] = &["a", "far"].map(&at);
    let url = &format!("file://{}", at("bucket"));
    // The second round returns to the first primary.
    for (old, new) in [(a, far), (far, a)] {
        ok(&["backup", "run", old, url, "--once"]);
        ok(&["follow", new, "--from", url, "--once"]);
        assert!(!names(new).contains(&"volume_fenced".into()));
        until(|| ok(&["info", old, "--check"]) == "OK: six complete copies\n");
        ok(&["promote", new]);
        ok(&["repair", new]);
        shows(old, "volume_fenced");
        assert!(!names(new).contains(&"volume_fenced".into()));
        fs::rename(at("bucket"), at("away")).unwrap();
        shows(old, "check_incomplete");
        fs::rename(at("away"), at("bucket")).unwrap();
    }
}

#[test]
fn only_the_command_asks_a_remote_bucket_for_a_promoted_standby() {
    let (_dir, at) = site();
    let url = &format!("ssh://127.0.0.1{}", at("bucket"));
    let script = format!("#!/bin/sh\nexec '{}' backup serve 'file://{}'", env!("CARGO_BIN_EXE_quorate"), at("bucket"));
    assert!(common::run("sh", &["-c", "printf %s \"$0\" >\"$1\"; chmod +x \"$1\"", &script, &at("ssh")]));
    let through = |ssh, args: &[&str]| super::ran(super::command(args).env("QUORATE_SSH", at(ssh)).output().unwrap());
    let check = |ssh| through(ssh, &["info", &at("a"), "--check"]).out;
    assert_eq!(through("ssh", &["backup", "run", &at("a"), url, "--once", "--plain"]).code, 0);
    assert_eq!(check("ssh"), "OK: six complete copies\n");
    assert!(check("missing").contains("[check_incomplete"));
    ok(&["follow", &at("far"), "--from", &format!("file://{}", at("bucket")), "--once"]);
    ok(&["promote", &at("far")]);
    assert!(check("ssh").contains("[volume_fenced"));
    let health = quorate::Volume::open_read_only(at("a"), &quorate::Options::default()).unwrap().health();
    assert!(health.conditions.is_empty() && health.backup.unwrap().is_role_unknown);
}

/// An open would wait for a minute.
#[test]
#[ignore = "slow: .ci/tests runs it"]
fn the_check_names_a_process_that_is_frozen_while_it_changes_a_fork() {
    let (_dir, at) = site();
    let a = &at("a");
    ok(&["fork", a, "trial"]);
    ok(&["fork", a, "other"]);
    // This is what such a process leaves in a reset.
    let frozen = ["a/az-0", "a/az-1", "a/az-2"].map(|az| fs::File::open(at(az)).unwrap());
    frozen.iter().for_each(|az| az.lock().unwrap());
    fs::create_dir(at("a/az-0/forks/.new-trial")).unwrap();
    let begun = std::time::Instant::now();
    for (flags, status) in [(&["--check"][..], 1), (&[], 0), (&["--fork", "trial", "--check"], 2)] {
        let ran = run(&[&["info", a], flags].concat());
        let words = Vec::from_iter(ran.out.split_whitespace()).join(" ");
        assert!(ran.code == status && words.contains("resetting or removing a fork"), "{flags:?}: {words}");
    }
    assert!(begun.elapsed().as_secs() < 60);
    frozen.iter().for_each(|az| az.unlock().unwrap());
    becomes_well(a);
}

#[test]
fn a_fork_of_a_replaced_primary_fails_the_check() {
    let (_dir, at) = site();
    let [a, far] = &["a", "far"].map(&at);
    let url = &format!("file://{}", at("bucket"));
    let check = |volume| run(&["info", volume, "--fork", "trial", "--check"]).out;
    ok(&["fork", a, "trial"]);
    ok(&["backup", "run", a, url, "--once"]);
    ok(&["follow", far, "--from", url, "--once"]);
    until(|| check(a) == "OK: six complete copies\n");
    ok(&["promote", far]);
    assert!(check(a).contains("[volume_fenced"), "{}", check(a));
    assert!(!check(far).contains("[volume_fenced"), "{}", check(far));
    fs::rename(at("bucket"), at("away")).unwrap();
    assert!(check(a).contains("[check_incomplete"), "{}", check(a));
}

#[test]
#[ignore = "slow: .ci/tests runs it"]
fn a_gap_in_the_backup_is_shown_until_it_expires_or_the_backup_starts_over() {
    for ending in [&["--anew"][..], &["--keep", "1s"]] {
        let (_dir, at) = site();
        let a = &at("a");
        let url = &format!("file://{}", at("bucket"));
        let has_gap_after_backup = |flags: &[&str]| {
            ok(&["put", a, "t", "k", "2"]);
            ok(&[&["backup", "run", a, url, "--once", "--hold", "1MiB"], flags].concat());
            let has_gap = names(a).contains(&"backup_gap".into());
            assert_eq!(has_gap, ok(&["backup", "status", a]).contains("\ngap "));
            has_gap
        };
        assert!(!has_gap_after_backup(&[]));
        fs::write(at("file"), vec![7; 12 << 20]).unwrap();
        ok(&["import", a, &at("file"), "--name", "file", "--no-pack"]);
        ok(&["rm", a, "file"]);
        ok(&["compact", a]);
        for _ in 0..2 {
            assert!(has_gap_after_backup(&[]));
        }
        until(|| !has_gap_after_backup(ending));
    }
}

#[test]
fn a_backup_that_was_killed_is_seen_before_it_is_late() {
    let (_dir, at) = site();
    let (a, url) = (&at("a"), &format!("file://{}", at("bucket")));
    let once = || ok(&["backup", "run", a, url, "--once"]);
    let start = || {
        let process = Child::spawn(&mut super::command(&["backup", "run", a, url]));
        until(|| common::metadata::holders(a, "condition-backup_stopped") == 6);
        process
    };
    once();
    let process = start();
    // A run beside it ends in order, and leaves the first one's files alone.
    once();
    assert_eq!(names(a), [""; 0]);
    process.signal(Signal::STOP);
    shows(a, "backup_stopped");
    process.signal(Signal::CONT);
    becomes_well(a);
    drop(process);
    shows(a, "backup_stopped");
    assert_ne!(run(&["backup", "run", a, &format!("file://{}", at("no/such/bucket")), "--once"]).code, 0);
    assert!(names(a).contains(&"backup_stopped".into()));
    once();
    assert_eq!(names(a), [""; 0]);
    drop(start());
    ok(&["backup", "stop", a]);
    assert_eq!(names(a), [""; 0]);
}

#[test]
fn a_failed_drill_moves_with_its_volume() {
    let (_dir, at) = site();
    ok(&["backup", "run", &at("a"), &format!("file://{}", at("bucket")), "--once"]);
    quorate::backup::record_drill(std::path::Path::new(&at("a")), &quorate::Options::default(), Some("why")).unwrap();
    let azs = ["x", "y", "z"].map(&at);
    azs.iter().for_each(|az| fs::create_dir(az).unwrap());
    ok(&["move", &at("a"), &azs.join(",")]);
    assert!(names(&azs.join(",")).contains(&"drill_failed".into()));
}

#[test]
fn a_backup_that_runs_during_a_move_is_seen_when_it_dies() {
    let (_dir, at) = site();
    let (a, url) = (&at("a"), &format!("file://{}", at("bucket")));
    ok(&["backup", "run", a, url, "--once"]);
    let mut process = Child::spawn(&mut super::command(&["backup", "run", a, url]));
    until(|| common::metadata::holders(a, "condition-backup_stopped") == 6);
    let azs = ["x", "y", "z"].map(&at);
    azs.iter().for_each(|az| fs::create_dir(az).unwrap());
    let moved = &azs.join(",");
    ok(&["move", a, moved]);
    until(|| !names(moved).contains(&"backup_stopped".into()));
    assert!(!process.has_ended());
    drop(process);
    shows(moved, "backup_stopped");
}

#[test]
fn a_standby_that_starts_does_not_call_itself_stopped() {
    let (_dir, at) = site();
    let url = &format!("file://{}", at("bucket"));
    ok(&["backup", "run", &at("a"), url, "--once"]);
    // The second run finds a standby that has stopped.
    for _ in 0..2 {
        let ran = run(&["follow", &at("far"), "--from", url, "--once"]);
        assert!(ran.code == 0 && !ran.err.contains("standby_stopped"), "{}", ran.err);
        assert!(names(&at("far")).contains(&"standby_stopped".into()));
    }
}

#[cfg(feature = "encrypt")]
#[test]
fn a_backup_that_is_locked_out_does_not_blame_the_bucket() {
    let dir = common::dir();
    let paths = ["volume", "old", "new", "bucket", "errors"].map(|name| dir.path().join(name));
    let [v, old, new, bucket, errors] = paths.each_ref().map(|path| text(path));
    let url = &format!("file://{bucket}");
    for key in [old, new] {
        ok(&["key", "new", key]);
    }
    ok(&["create", v, "--key", old]);
    ok(&["put", v, "t", "k", "1", "--key", old]);
    let mut backup = Child::spawn(
        super::command(&["backup", "run", v, url, "--key", old]).stderr(fs::File::create(errors).unwrap()),
    );
    until(|| run(&["get", url, "t", "k", "--key", old]).code == 0);
    ok(&["key", "set", v, new, "--key", old]);
    ok(&["put", v, "t", "k", "2", "--key", new]);
    until(|| fs::read_to_string(errors).unwrap().contains("error: "));
    assert_eq!(backup.wait().code(), Some(1));
    let said = fs::read_to_string(errors).unwrap();
    assert!(said.contains("does not open the volume") && !said.contains("the bucket cannot be used"), "{said}");
}

#[test]
fn a_failed_drill_or_check_counts_until_one_passes() {
    let (_dir, at) = site();
    let (a, url) = (&at("a"), &format!("file://{}", at("bucket")));
    ok(&["backup", "run", a, url, "--once"]);
    // Another bucket says nothing of this volume's backup.
    assert_eq!(run(&["backup", "drill", a, &format!("file://{}", at("other"))]).code, 1);
    assert_eq!(names(a), [""; 0]);
    for (subcommand, name) in [("drill", "drill_failed"), ("verify", "verify_failed")] {
        fs::rename(at("bucket"), at("away")).unwrap();
        assert_eq!(run(&["backup", subcommand, a]).code, 1);
        fs::rename(at("away"), at("bucket")).unwrap();
        ok(&["backup", "run", a, url, "--once"]);
        ok(&["backup", "verify", a, "--quick"]);
        assert_eq!(names(a), [name]);
        let volume = quorate::Volume::open(std::path::Path::new(a), &quorate::Options::default()).unwrap();
        assert!(volume.health().conditions.iter().any(|condition| condition.name == name));
        ok(&["backup", subcommand, a]);
        becomes_well(a);
    }
}

#[test]
fn a_switch_beside_a_stopped_writer_changes_nothing() {
    let (_dir, at) = site();
    let (a, url) = (&at("a"), &format!("file://{}", at("bucket")));
    ok(&["backup", "run", a, url, "--once"]);
    let process = writer(a);
    until(|| run(&["members", a]).code == 0);
    process.signal(Signal::STOP);
    let failed = run(&["switch", a]);
    assert!(
        failed.code == 1 && failed.err.contains("is stopped") && failed.err.contains("not started"),
        "{}",
        failed.err
    );
    process.signal(Signal::CONT);
    // The writer takes requests in order, so it has read all earlier ones by now.
    ok(&["snapshot", a, "later"]);
    ok(&["backup", "run", a, url, "--once"]);
    becomes_well(a);
}

#[test]
fn the_advice_for_a_blank_slot_works_on_a_standby_and_on_a_fenced_volume() {
    let (_dir, at) = site();
    let url = &format!("file://{}", at("bucket"));
    ok(&["switch", &at("a"), url]);
    ok(&["follow", &at("far"), "--from", url, "--once"]);
    for name in ["far", "a"] {
        let (volume, slot) = (&at(name), at(&format!("{name}/az-1/slot-2")));
        fs::remove_dir_all(&slot).unwrap();
        fs::create_dir(&slot).unwrap();
        let check = run(&["info", volume, "--check"]).out;
        assert!(
            check.contains("`quorate follow`") && check.contains("rebuilds") && !check.contains("repair"),
            "{check}"
        );
        assert!(run(&["repair", volume]).err.contains("`quorate follow"));
        ok(&["follow", volume, "--from", url, "--once"]);
        assert_eq!(names(volume), ["standby_stopped"]);
    }
}

#[test]
fn a_promotion_warns_only_of_a_bucket_that_is_older_than_the_standby() {
    let (_dir, at) = site();
    let (a, url) = (&at("a"), &format!("file://{}", at("bucket")));
    ok(&["backup", "run", a, url, "--once"]);
    assert!(std::process::Command::new("cp").args(["-a", &at("bucket"), &at("older")]).status().unwrap().success());
    ok(&["put", a, "t", "k", "2"]);
    ok(&["backup", "run", a, url, "--once"]);
    for name in ["near", "far"] {
        ok(&["follow", &at(name), "--from", url, "--once"]);
    }
    let warns = |name| {
        let ran = run(&["promote", &at(name)]);
        assert_eq!(ran.code, 0, "{}", ran.err);
        ran.err.contains("older copy")
    };
    assert!(!warns("near"));
    fs::remove_dir_all(at("bucket")).unwrap();
    fs::rename(at("older"), at("bucket")).unwrap();
    assert!(warns("far"));
}

#[test]
fn a_backup_that_has_outlasted_its_disks_is_seen_when_it_stops() {
    let (_dir, at) = site();
    let (a, url) = (&at("a"), &format!("file://{}", at("bucket")));
    ok(&["backup", "run", a, url, "--once"]);
    let process = Child::spawn(&mut super::command(&["backup", "run", a, url]));
    let file = |az| at(&format!("a/az-{az}/lock-backup"));
    let is_armed = || {
        (0..3).all(|az| fs::exists(file(az)).unwrap()) && common::metadata::holders(a, "condition-backup_stopped") == 6
    };
    until(is_armed);
    (0..2).for_each(|az| fs::remove_file(file(az)).unwrap());
    until(is_armed);
    assert_eq!(names(a), [""; 0]);
    process.signal(Signal::STOP);
    shows(a, "backup_stopped");
}

#[cfg(feature = "encrypt")]
#[test]
fn a_wrong_or_missing_key_is_not_blamed_on_a_disk() {
    let dir = common::dir();
    let paths = ["volume", "right", "wrong"].map(|name| dir.path().join(name));
    let [v, right, wrong] = paths.each_ref().map(|path| text(path));
    for key in [right, wrong] {
        ok(&["key", "new", key]);
    }
    ok(&["create", v, "--key", right]);
    assert_eq!(ok(&["info", v, "--check", "--key", right]), "OK: six complete copies\n");
    assert_eq!(ok(&["info", v, "--check"]), "OK: six complete copies\n");
    for form in ["--check", "--json"] {
        let out = run(&["info", v, form, "--key", wrong]).out;
        assert!(out.contains("check `--key`") && !out.contains("mounted"), "{out}");
    }
    assert_eq!(names(v), [""; 0]);
}
