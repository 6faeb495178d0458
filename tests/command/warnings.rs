//! Risky actions get a warning at the moment when the user takes them.

use crate::command::{ok, run, text};
use crate::common;

#[track_caller]
fn warns(args: &[&str], words: &[&str]) {
    let ran = run(args);
    assert!(ran.code == 0 && words.iter().all(|word| ran.err.contains(word)), "{args:?}: {}", ran.err);
}

#[test]
fn backups_standbys_and_restores_report_missing_protection() {
    let dir = common::dir();
    let [db, far, new, slot] = ["db", "far", "new", "slot"].map(|name| format!("{}/{name}", text(dir.path())));
    let url = format!("file://{}/bucket", text(dir.path()));
    ok(&["create", &db]);
    ok(&["put", &db, "t", "k", "v"]);
    warns(&["backup", "run", &db, &url, "--once"], &["same disk as the volume"]);
    warns(&["restore", &url, &new, "--wait"], &["no backup and no deletion protection", "one device"]);
    warns(&["follow", &far, "--from", &url, "--once"], &["one device"]);
    std::fs::create_dir(&slot).unwrap();
    warns(&["replace", &new, "0", &slot], &["symbolic link"]);
    super::fails(&["follow", &db, "--from", &url, "--once"], 1, &["no record that a standby has replaced it"]);
    ok(&["put", &db, "t", "k", "still writable"]);
}

#[test]
#[cfg(feature = "encrypt")]
fn keys_are_checked_and_explained() {
    use std::os::unix::fs::PermissionsExt;
    let dir = common::dir();
    let [db, old, new] = ["db", "old", "new"].map(|name| format!("{}/{name}", text(dir.path())));
    ok(&["key", "new", &old]);
    ok(&["key", "new", &new]);
    ok(&["create", &db, "--key", &old]);
    ok(&["put", &db, "t", "k", "v", "--key", &old]);
    assert!(!ok(&["info", &db]).contains("reseal"));
    ok(&["backup", "run", &db, &format!("file://{db}.bucket"), "--once", "--key", &old]);
    warns(&["key", "set", &db, &new, "--key", &old], &["do not delete the previous keys"]);
    assert!(ok(&["info", &db]).contains("reseal"));
    assert_eq!(super::json(&ok(&["key", "list", &db, "--json"]))["plain_bytes"], 0);
    std::fs::set_permissions(&old, PermissionsExt::from_mode(0o777)).unwrap();
    super::fails(&["ls", &db, "--key", &format!("program:{old}")], 1, &["any user can modify"]);
    std::fs::set_permissions(dir.path(), PermissionsExt::from_mode(0o777)).unwrap();
    let advice = format!("chmod o-w {}`", text(dir.path()));
    super::fails(&["ls", &db, "--key", &format!("program:{new}")], 1, &["any user can modify", &advice]);
}

#[test]
#[cfg(feature = "sqlite")]
fn sqlite_names_that_do_not_mean_what_they_seem_to_are_reported() {
    let dir = common::dir();
    let db = text(dir.path());
    ok(&["create", db]);
    super::fails(
        &["sqlite", db, "app.db", "ATTACH 'file:app.db?branch=trial' AS one"],
        1,
        &["\"branch\"", "fork=NAME"],
    );
}

#[test]
fn a_restored_volume_reports_a_refused_backup_and_an_abandoned_branch() {
    use quorate::backup::{Archive, Backup, Bucket};
    use quorate::{Options, Volume};
    let dir = common::dir();
    let [db, new] = ["db", "new"].map(|name| format!("{}/{name}", text(dir.path())));
    let url = format!("file://{}/bucket", text(dir.path()));
    let bucket = Bucket::url(&url).unwrap();
    ok(&["create", &db]);
    ok(&["put", &db, "t", "k", "early"]);
    ok(&["snapshot", &db, "early"]);
    ok(&["put", &db, "t", "k", "late"]);
    ok(&["backup", "run", &db, &url, "--once"]);
    let status = super::json(&ok(&["backup", "status", &url, "--json"]));
    let late = status["newest"]["time"].as_str().unwrap();

    let archive = Archive::open(bucket.clone(), &Options::default()).unwrap();
    archive.restore(Some(quorate::Point::Snapshot("early".into())), &*new).unwrap().close().unwrap();
    let close_with = |backup| Volume::open(&*new, &Options::default().backup(backup)).unwrap().close();
    close_with(Backup::to(bucket.clone())).unwrap_err();
    let check = run(&["info", &new, "--check"]);
    assert!(check.code == 1 && check.out.contains("not being backed up"), "{}", check.out);
    close_with(Backup::to(bucket).adopt(true)).unwrap();
    assert!(!run(&["info", &new, "--check"]).out.contains("not being backed up"));

    let get = ["get", &url, "t", "k", "--at", late];
    let refused = run(&get);
    assert!(refused.code == 1 && refused.err.contains("is ambiguous"), "{}", refused.err);
    let (_, branch) = refused.err.split_once("abandoned branch (--branch ").expect(&refused.err);
    let (branch, _) = branch.split_once(')').unwrap();
    assert_eq!(ok(&[&get[..], &["--branch", branch]].concat()).trim(), "late");
}
