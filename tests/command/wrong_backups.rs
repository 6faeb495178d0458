//! A bucket's place holds another backup than the one that the volume has shipped.

use super::{command, fails, json, ok, run, text};
use crate::common::{self, Child, until};
use quorate::backup::{BackupError, record_drill};
use quorate::{Lsn, Options, PageId};
use rustix::process::Signal;
use std::fs;
use std::path::Path;

/// A volume `a` with a backup in `bucket`, the URL of that, and the path of each name beside them.
fn site() -> (tempfile::TempDir, String, impl Fn(&str) -> String) {
    let dir = common::dir();
    let root = dir.path().to_path_buf();
    let at = move |name: &str| text(&root.join(name)).to_string();
    let url = format!("file://{}", at("bucket"));
    ok(&["create", &at("a")]);
    put_shipped(&at("a"), &url, "1");
    (dir, url, at)
}

fn put_shipped(volume: &str, url: &str, value: &str) {
    ok(&["put", volume, "t", "k", value]);
    ok(&["backup", "run", volume, url, "--once"]);
}

fn conditions(volume: &str) -> String {
    json(&run(&["info", volume, "--check", "--json"]).out)["conditions"].to_string()
}

fn checks_fail(volume: &str, words: &[&str]) {
    for (subcommand, name) in [("status", "verify_failed"), ("verify", "verify_failed"), ("drill", "drill_failed")] {
        fails(&["backup", subcommand, volume], 1, words);
        assert!(conditions(volume).contains(name), "{subcommand}");
    }
}

fn checks_pass(named: &[&str]) {
    for subcommand in ["status", "verify", "drill"] {
        ok(&[&["backup", subcommand], named].concat());
    }
}

fn ship_and_check(volume: &str, url: &str, flags: &[&str]) {
    ok(&[&["backup", "run", volume, url, "--once"], flags].concat());
    checks_pass(&[volume]);
}

fn shipped_value(url: &str) -> String {
    ok(&["get", url, "t", "k"]).trim().into()
}

fn replace(place: &str, by: &str) {
    fs::rename(place, format!("{by}.replaced")).and_then(|()| fs::rename(by, place)).unwrap();
}

#[test]
fn the_backup_of_another_volume_fails_each_check() {
    let (_dir, _, at) = site();
    ok(&["create", &at("b")]);
    put_shipped(&at("b"), &format!("file://{}", at("other")), "2");
    replace(&at("bucket"), &at("other"));
    checks_fail(&at("a"), &["another volume", "mount"]);
    replace(&at("bucket"), &at("other.replaced"));
    checks_pass(&[&at("a")]);
    assert_eq!(conditions(&at("a")), "[]");
}

#[test]
fn an_older_copy_fails_each_check_until_it_has_caught_up() {
    let (_dir, url, at) = site();
    let a = &at("a");
    common::copy(at("bucket").as_ref(), at("old").as_ref());
    put_shipped(a, &url, "2");
    checks_pass(&[a, &format!("file://{}", at("old"))]);
    replace(&at("bucket"), &at("old"));
    checks_fail(a, &["older copy", "backup run"]);
    ship_and_check(a, &url, &[]);
    assert_eq!(shipped_value(&url), "2");
}

#[test]
fn the_checks_fail_for_the_copy_that_another_one_has_replaced() {
    let (_dir, url, at) = site();
    let [a, b, c] = &["a", "b", "c"].map(&at);
    ok(&["follow", b, "--from", &url, "--once"]);
    checks_pass(&[b]);
    ok(&["promote", b]);
    checks_pass(&[b]);
    checks_fail(a, &["another instance", "follow"]);
    ok(&["follow", a, "--from", &url, "--once"]);
    checks_pass(&[a]);

    ok(&["restore", &url, c, "--wait"]);
    checks_pass(&[c, &url]);
    ship_and_check(c, &url, &["--adopt"]);
    checks_fail(b, &["another instance", "--adopt"]);
}

#[test]
fn the_checks_fail_for_a_volume_that_was_put_back_and_has_gone_on() {
    let (_dir, url, at) = site();
    let a = &at("a");
    common::copy(a.as_ref(), at("old").as_ref());
    put_shipped(a, &url, "2");
    replace(a, &at("old"));
    for value in ["3", "4"] {
        ok(&["put", a, "t", "k", value]);
        checks_fail(a, &["another instance", "--adopt"]);
    }
    ship_and_check(a, &url, &["--adopt"]);
    assert_eq!(conditions(a), "[]");
}

/// Ships two more commits, and deletes the first of them from the bucket's directory.
fn lose_a_middle_object(volume: &str, url: &str, bucket: &str) {
    for value in ["2", "3"] {
        put_shipped(volume, url, value);
    }
    fs::remove_dir_all(format!("{bucket}/log/fffffffffffffffd")).unwrap();
}

#[test]
fn no_command_vouches_for_a_backup_that_is_known_to_have_lost_an_object() {
    let (_dir, url, at) = site();
    let a = &at("a");
    lose_a_middle_object(a, &url, &at("bucket"));
    let mut backup = Child::spawn(&mut command(&["backup", "run", a, &url, "--drill", "1s"]));
    until(|| conditions(a).contains("verify_failed"));
    backup.signal(Signal::TERM);
    assert_eq!(backup.wait().code(), Some(3));
    fails(&["backup", "status", a], 1, &["has lost"]);
    fails(&["backup", "run", a, &url, "--once"], 3, &["was shipped", "has lost"]);
    ship_and_check(a, &url, &["--anew"]);
    assert_eq!(conditions(a), "[]");
}

#[test]
fn a_one_time_backup_notices_a_lost_object() {
    let (_dir, url, at) = site();
    let a = &at("a");
    lose_a_middle_object(a, &url, &at("bucket"));
    fails(&["backup", "run", a, &url, "--once", "--drill", "36500d"], 3, &["was shipped", "has lost"]);
    assert!(conditions(a).contains("verify_failed"));
    ok(&["backup", "run", a, &url, "--once", "--anew"]);
    assert_eq!(conditions(a), "[]");
}

#[test]
fn a_backup_that_is_stopped_notices_a_lost_object() {
    let (_dir, url, at) = site();
    let a = &at("a");
    lose_a_middle_object(a, &url, &at("bucket"));
    ok(&["put", a, "t", "k", "4"]);
    let mut backup = Child::spawn(&mut command(&["backup", "run", a, &url, "--rpo", "1s"]));
    until(|| fs::exists(at("bucket/log/fffffffffffffffb")).unwrap());
    backup.signal(Signal::TERM);
    assert_eq!(backup.wait().code(), Some(3));
}

#[test]
fn a_one_time_backup_fails_if_it_cannot_record_a_loss() {
    let (_dir, url, at) = site();
    let a = &at("a");
    lose_a_middle_object(a, &url, &at("bucket"));
    let lock = |(slot, name)| {
        let file =
            fs::File::options().create(true).append(true).open(format!("{a}/az-{}/slot-{slot}/{name}", slot / 2));
        file.inspect(|file| file.lock().unwrap()).unwrap()
    };
    let names = ["metadata", "metadata-1", "metadata-2", "metadata-3"];
    let _locks = Vec::from_iter((0..6).flat_map(|slot: u8| names.map(|name| (slot, name))).map(lock));
    fails(&["backup", "run", a, &url, "--once"], 1, &["incomplete", "has lost"]);
}

#[test]
fn a_switch_is_refused_until_the_bucket_has_everything() {
    let (_dir, url, at) = site();
    let a = &at("a");
    lose_a_middle_object(a, &url, &at("bucket"));
    fails(&["switch", a], 1, &["has not started", "has lost", "--anew"]);
    ok(&["put", a, "t", "k", "4"]);
    ship_and_check(a, &url, &["--anew"]);
    ok(&["switch", a]);
}

#[test]
fn a_loss_after_a_switch_is_reported_and_stops_the_promotion_until_it_is_repaired() {
    let (_dir, url, at) = site();
    let a = &at("a");
    let b = &at("b");
    for value in ["2", "3"] {
        put_shipped(a, &url, value);
    }
    let end = &json(&ok(&["switch", a, "--json"]))["switched"].to_string();
    fs::remove_file(largest_object(&at("bucket/log/fffffffffffffffd"))).unwrap();
    fails(&["backup", "run", a, &url, "--once"], 3, &["has lost"]);
    fails(&["backup", "status", a], 1, &["has lost"]);
    assert!(!run(&["follow", b, "--from", &url, "--once"]).err.is_empty());
    fails(&["promote", b, "--end", end], 1, &["has not started", "the bucket lacks it too"]);
    ship_and_check(a, &url, &["--anew"]);
    ok(&["promote", b, "--end", end]);
    assert_eq!(ok(&["get", b, "t", "k"]).trim(), "3");
}

/// The largest object in the directory of a term.
fn largest_object(term: &str) -> std::path::PathBuf {
    let objects = fs::read_dir(term).unwrap().map(|entry| entry.unwrap().path());
    objects.max_by_key(|path| path.metadata().unwrap().len()).unwrap()
}

#[test]
fn a_truncated_newest_object_is_not_blamed_on_another_volume() {
    let (_dir, url, at) = site();
    let object = largest_object(&at("bucket/log/fffffffffffffffe"));
    let bytes = fs::read(&object).unwrap();
    fs::write(&object, &bytes[..bytes.len() - 1]).unwrap();
    fails(&["backup", "run", &at("a"), &url, "--once"], 1, &["damaged", "--anew"]);
    ship_and_check(&at("a"), &url, &["--anew"]);
}

#[test]
fn a_loss_that_a_one_time_backup_finds_beside_a_running_one_fails_the_check() {
    let (_dir, url, at) = site();
    let a = &at("a");
    let _running = Child::spawn(&mut command(&["backup", "run", a, &url, "--rpo", "1s"]));
    ok(&["put", a, "t", "k", "2"]);
    let term = at("bucket/log/fffffffffffffffd");
    let is_marked = |entry: fs::DirEntry| entry.file_name().to_string_lossy().ends_with(".end");
    until(|| fs::read_dir(&term).is_ok_and(|entries| entries.flatten().any(is_marked)));
    for entry in fs::read_dir(&term).unwrap().flatten().filter(|entry| entry.metadata().unwrap().len() > 100) {
        fs::remove_file(entry.path()).unwrap();
    }
    fails(&["backup", "run", a, &url, "--once"], 1, &["has lost"]);
    assert!(conditions(a).contains("verify_failed"));
}

#[test]
fn no_command_vouches_for_a_backup_in_which_verify_has_found_a_damaged_record() {
    let (_dir, url, at) = site();
    let a = &at("a");
    for value in ["2", "3", "4"] {
        put_shipped(a, &url, value);
    }
    let object = largest_object(&at("bucket/log/fffffffffffffffd"));
    let mut bytes = fs::read(&object).unwrap();
    *bytes.last_mut().unwrap() ^= 1;
    fs::write(&object, bytes).unwrap();
    fails(&["backup", "verify", a], 1, &["damaged"]);
    fails(&["backup", "status", a], 1, &["damaged"]);
    fails(&["backup", "run", a, &url, "--once"], 3, &["was shipped", "damaged"]);
    ship_and_check(a, &url, &["--anew"]);
}

#[test]
fn only_a_drill_that_compares_ends_a_difference() {
    let (_dir, url, at) = site();
    let a = &at("a");
    let record = |why: &str| record_drill(Path::new(a), &Options::default(), Some(why)).unwrap();
    ok(&["put", a, "t", "k", "2"]);
    ok(&["put", a, "t", "k", "3"]);
    record("the bucket was away");
    assert_eq!(json(&ok(&["backup", "drill", a, "--json"]))["compared"], false);
    assert!(!conditions(a).contains("drill_failed"));

    record(&BackupError::Differs { page: PageId(2), lsn: Lsn(8) }.to_string());
    fs::rename(at("bucket"), at("away")).unwrap();
    fails(&["backup", "drill", a], 1, &[]);
    fs::rename(at("away"), at("bucket")).unwrap();
    fails(&["backup", "drill", a], 1, &["cannot compare", "backup run"]);
    assert!(conditions(a).contains("drill_failed"));
    ship_and_check(a, &url, &[]);
    assert_eq!(conditions(a), "[]");
}

#[test]
fn a_running_backup_adds_nothing_to_an_older_copy() {
    let (_dir, url, at) = site();
    let a = &at("a");
    let mut backup = Child::spawn(&mut command(&["backup", "run", a, &url, "--rpo", "1s"]));
    let put_and_wait = |value| {
        ok(&["put", a, "t", "k", value]);
        until(|| json(&run(&["backup", "status", a, "--json"]).out)["backup"]["bytes_left"] == 0);
    };
    put_and_wait("2");
    // The copy has the running term. The backup rests, so that no file of it comes or goes meanwhile.
    let resting = |work: &dyn Fn()| {
        backup.signal(Signal::STOP);
        work();
        backup.signal(Signal::CONT);
    };
    resting(&|| common::copy(at("bucket").as_ref(), at("old").as_ref()));
    put_and_wait("3");
    resting(&|| replace(&at("bucket"), &at("old")));
    ok(&["put", a, "t", "k", "4"]);
    until(|| backup.has_ended());
    let found = conditions(a);
    assert!(found.contains("backup_failing") && found.contains("--anew"), "{found}");
    assert_eq!(shipped_value(&url), "2");
    ship_and_check(a, &url, &[]);
    assert_eq!(shipped_value(&url), "4");
}

#[test]
fn a_new_run_does_not_count_pieces_behind_a_hole() {
    let (_dir, url, at) = site();
    let a = &at("a");
    put_shipped(a, &url, "2");
    let put_notes_back = crate::common::metadata::save(a.as_ref());
    put_shipped(a, &url, "3");
    // The third run did not count its piece, and the piece of the second is gone.
    put_notes_back();
    fs::remove_dir_all(at(&format!("bucket/log/{:016x}", !2u64))).unwrap();
    fails(&["backup", "run", a, &url, "--once"], 1, &["has lost the object", "--anew"]);
    ship_and_check(a, &url, &["--anew"]);
    assert_eq!(shipped_value(&url), "3");
}

#[test]
fn a_switch_to_another_bucket_needs_destroy_and_can_be_run_again() {
    let (_dir, url, at) = site();
    let a = &at("a");
    ok(&["put", a, "t", "k", "2"]);
    let typo = format!("file://{}", at("bukcet"));
    fails(&["switch", a, &typo], 1, &[&url, "--destroy"]);
    ok(&["switch", a, &typo, "--destroy"]);
    ok(&["switch", a, &url, "--destroy"]);
    assert_eq!(shipped_value(&url), "2");
    ok(&["switch", a]);
}
