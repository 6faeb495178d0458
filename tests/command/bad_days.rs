//! The steps that a person takes on a bad day cost no data.

use super::{command, ok, refuses, run, text};
use crate::common::{self, Child, until};
use std::fs;
use std::path::{Path, PathBuf};

/// A volume `db` with a fork, a backup in `bucket` and a standby `far`, the bucket's URL, and the path of each name.
fn sites() -> (tempfile::TempDir, String, impl Fn(&str) -> String) {
    let dir = common::dir();
    let root = dir.path().to_path_buf();
    let at = move |name: &str| text(&root.join(name)).to_string();
    let url = format!("file://{}", at("bucket"));
    ok(&["create", &at("db")]);
    ok(&["put", &at("db"), "t", "k", "shipped"]);
    ok(&["fork", &at("db"), "trial"]);
    ok(&["backup", "run", &at("db"), &url, "--once"]);
    ok(&["follow", &at("far"), "--from", &url, "--once"]);
    (dir, url, at)
}

fn value(place: &[&str]) -> String {
    ok(&[&["get", place[0], "t", "k"], &place[1..]].concat()).trim().into()
}

fn log_objects(below: &str) -> Vec<PathBuf> {
    let is_log = |path: &PathBuf| text(path).contains("/log/") && fs::read(path).unwrap().starts_with(b"QUORPIEC");
    common::bytes_below(Path::new(below)).into_keys().filter(is_log).collect()
}

fn switch(volume: &str) -> String {
    super::json(&ok(&["switch", volume, "--json"]))["switched"].to_string()
}

#[test]
fn a_copy_cannot_take_the_backup_and_a_moved_volume_keeps_it() {
    let (_dir, url, at) = sites();
    common::copy(Path::new(&at("db")), Path::new(&at("copy")));
    for fork in [&[][..], &["--fork", "trial"]] {
        ok(&[&["put", &at("copy"), "t", "k", "of the copy"], fork].concat());
    }
    let before = common::bytes_below(Path::new(&at("bucket")));
    for flags in [&["--once"][..], &["--once", "--anew"], &[]] {
        refuses(&[&["backup", "run", &at("copy"), &url], flags].concat(), &[&at("db"), "is a copy of its files"]);
    }
    refuses(&["backup", "status", &at("copy")], &["is a copy of its files"]);
    ok(&["backup", "stop", &at("copy")]);
    assert!(common::bytes_below(Path::new(&at("bucket"))) == before);

    fs::rename(at("db"), at("renamed")).unwrap();
    common::copy(Path::new(&at("renamed")), Path::new(&at("db")));
    refuses(&["backup", "run", &at("db"), &url, "--once"], &["is a copy of its files"]);
    ok(&["backup", "run", &at("renamed"), &url, "--once"]);
    // A move to another file system is a copy whose original is gone.
    common::copy(Path::new(&at("renamed")), Path::new(&at("moved")));
    refuses(&["backup", "run", &at("moved"), &url, "--once"], &[&at("renamed")]);
    fs::remove_dir_all(at("renamed")).unwrap();
    ok(&["backup", "run", &at("moved"), &url, "--once"]);
    assert_eq!([value(&[&url]), value(&[&url, "--fork", "trial"])], ["shipped"; 2]);

    ok(&["backup", "run", &at("copy"), &url, "--once", "--adopt"]);
    assert_eq!([value(&[&url]), value(&[&url, "--fork", "trial"])], ["of the copy"; 2]);
}

#[test]
fn a_running_backup_is_not_adopted_and_ends_well_after_a_switch() {
    let (_dir, url, at) = sites();
    let mut backup = Child::spawn(&mut command(&["backup", "run", &at("db"), &url, "--rpo", "1s"]));
    ok(&["put", &at("db"), "t", "k", "live"]);
    until(|| value(&[&url]) == "live");
    ok(&["restore", &url, &at("drill")]);
    refuses(&["backup", "run", &at("drill"), &url, "--once", "--adopt"], &["in use"]);
    ok(&["put", &at("db"), "t", "k", "last"]);
    refuses(&["switch", &at("db"), &format!("file://{}", at("other"))], &["would miss the last commits"]);
    ok(&["promote", &at("far"), "--end", &switch(&at("db"))]);
    assert!(backup.wait().success());
    assert_eq!(value(&[&at("far")]), "last");
    ok(&["follow", &at("db"), "--from", &url, "--once"]);
}

#[test]
fn follow_discards_commits_only_with_destroy() {
    for fork in [&[][..], &["--fork", "trial"]] {
        let (_dir, url, at) = sites();
        ok(&[&["put", &at("db"), "t", "k", "only here"], fork].concat());
        ok(&["promote", &at("far")]);
        refuses(&["follow", &at("db"), "--from", &url, "--once"], &["does not continue", "--destroy"]);
        assert_eq!(value(&[&[&*at("db")], fork].concat()), "only here");
        ok(&["follow", &at("db"), "--from", &url, "--once", "--destroy"]);
        assert_eq!(value(&[&[&*at("db")], fork].concat()), "shipped");
    }
}

#[test]
fn a_standby_keeps_the_commits_that_an_adoption_cuts_off() {
    let (_dir, url, at) = sites();
    ok(&["restore", &url, &at("older")]);
    ok(&["put", &at("db"), "t", "k", "later"]);
    ok(&["backup", "run", &at("db"), &url, "--once"]);
    ok(&["follow", &at("far"), "--from", &url, "--once"]);
    ok(&["backup", "run", &at("older"), &url, "--once", "--adopt"]);
    refuses(&["follow", &at("far"), "--from", &url, "--once"], &["does not continue"]);
    refuses(&["promote", &at("far")], &["does not continue", "--force"]);
    common::copy(Path::new(&at("far")), Path::new(&at("forced")));
    ok(&["promote", &at("forced"), "--force"]);
    assert_eq!([value(&[&at("far")]), value(&[&at("forced")])], ["later"; 2]);
    ok(&["follow", &at("far"), "--from", &url, "--once", "--destroy"]);
    assert_eq!(value(&[&at("far")]), "shipped");
}

#[test]
fn a_lost_object_of_a_fork_stops_a_switchover_until_the_old_primary_has_repaired_it() {
    let (_dir, url, at) = sites();
    ok(&["put", &at("db"), "t", "k", "last", "--fork", "trial"]);
    let before = log_objects(&at("bucket/forks"));
    let end = switch(&at("db"));
    for object in log_objects(&at("bucket/forks")).iter().filter(|object| !before.contains(object)) {
        fs::remove_file(object).unwrap();
    }
    refuses(&["promote", &at("far"), "--end", &end], &["has not started", "fork trial", "--anew"]);
    ok(&["backup", "run", &at("db"), &url, "--once", "--anew"]);
    ok(&["promote", &at("far"), "--end", &end]);
    assert_eq!(value(&[&at("far"), "--fork", "trial"]), "last");
}

#[test]
fn a_promotion_in_an_older_copy_of_the_bucket_keeps_the_newer_forks() {
    let (_dir, url, at) = sites();
    common::copy(Path::new(&at("bucket")), Path::new(&at("older")));
    ok(&["fork", &at("db"), "newer"]);
    ok(&["put", &at("db"), "t", "k", "of the fork", "--fork", "newer"]);
    ok(&["backup", "run", &at("db"), &url, "--once"]);
    ok(&["follow", &at("far"), "--from", &url, "--once"]);
    fs::remove_dir_all(at("bucket")).and_then(|()| fs::rename(at("older"), at("bucket"))).unwrap();
    refuses(&["follow", &at("far"), "--from", &url, "--once"], &["older copy"]);
    ok(&["promote", &at("far")]);
    ok(&["backup", "run", &at("far"), &url, "--once"]);
    assert_eq!([value(&[&at("far"), "--fork", "newer"]), value(&[&url, "--fork", "newer"])], ["of the fork"; 2]);
}

#[test]
fn no_flipped_bit_is_called_another_instance() {
    let (_dir, url, at) = sites();
    let newest = log_objects(&at("bucket/log")).remove(0);
    let whole = fs::read(&newest).unwrap();
    for place in [20, whole.len() - 70, whole.len() - 1] {
        let mut damaged = whole.clone();
        damaged[place] ^= 1;
        fs::write(&newest, damaged).unwrap();
        let said = run(&["backup", "run", &at("db"), &url, "--once"]).err;
        assert!(said.contains("is damaged") && !said.contains("--adopt"), "{place}: {said}");
    }
}
