//! The commands `fork` and `forks`, and what other commands do about forks.

use super::interface::check_keys;
use super::{fails, json, ok, run, text};
use crate::common;
use std::fs;

/// A volume in one directory, whose table `t` has the key `old`. It has the snapshot `before` without the key `new`.
fn volume(dir: &tempfile::TempDir) -> String {
    let db = text(&dir.path().join("db")).to_string();
    ok(&["create", &db, "--page-size", "4KiB", "--pg-size", "64MiB"]);
    ok(&["put", &db, "t", "old", "1"]);
    ok(&["snapshot", &db, "before"]);
    ok(&["put", &db, "t", "new", "2"]);
    db
}

/// Checks that the command prints one warning, and then fails with one line that contains all of `words`.
fn warns_and_fails(args: &[&str], warning: &str, words: &[&str]) {
    let ran = run(args);
    let lines: Vec<&str> = ran.err.lines().collect();
    assert_eq!((ran.code, lines.len()), (1, 2), "{args:?}: {}", ran.err);
    assert!(lines[0].contains(warning) && words.iter().all(|word| lines[1].contains(word)), "{args:?}: {}", ran.err);
}

#[test]
fn commands_work_on_a_fork_and_leave_its_parent_alone() {
    let dir = common::dir();
    let db = &volume(&dir);
    check_keys("fork", &ok(&["fork", db, "trial", "--at", "before", "--json"]));
    assert!(ok(&["history", db, "--fork", "trial"]).contains("the state at creation"));
    ok(&["put", db, "t", "own", "3", "--fork", "trial"]);
    assert_eq!(ok(&["--fork", "trial", "scan", db, "t"]), "old\t1\nown\t3\n");
    assert_eq!(ok(&["scan", db, "t"]), "new\t2\nold\t1\n");
    let listed = ok(&["forks", db, "--json"]);
    check_keys("forks", &listed);
    assert!(json(&listed)["fork"] == "trial" && json(&listed)["device_bytes"].as_u64() > Some(0));
    assert_eq!(ok(&["snapshots", db]).lines().count(), 1);
    assert_eq!(json(&ok(&["info", db, "--json"]))["forks"][0]["fork"], "trial");
    assert_eq!(json(&ok(&["info", db, "--fork", "trial", "--json"]))["is_fork"], true);

    let other = text(&dir.path().join("other")).to_string();
    fails(&["fork", db, "trial"], 1, &["already exists"]);
    fails(&["fork", db, "../trial"], 2, &["is not a valid fork name"]);
    fails(&["ls", db, "--fork", "other"], 1, &["there is no fork", "quorate forks"]);
    fails(&["create", &other, "--fork", "trial"], 2, &["--fork only applies to commands that open"]);
    fails(&["forget", db, "trial"], 1, &["there is no snapshot"]);
    let bucket = format!("file://{}", text(dir.path()));
    warns_and_fails(
        &["backup", "run", db, &bucket, "--once", "--plain", "--fork", "trial"],
        "same disk",
        &["cannot be backed up"],
    );
    let three = common::make_azs(dir.path()).map(|az| text(&az).to_string()).join(",");
    fails(&["move", db, &three, "--fork", "trial"], 2, &["cannot be moved", "quorate clone"]);
    fails(&["window", db, "19000y", "--fork", "trial"], 2, &["too long", "8000y"]);
    assert!(run(&["clone", db, &other]).err.contains("forks (trial) that are not cloned"));
    assert_eq!(ok(&["forks", &other]), "");

    assert!(ok(&["fork", db, "second", "--fork", "trial"]).contains("--fork trial/second"));
    assert_eq!(json(&ok(&["info", db, "--fork", "trial/second", "--json"]))["is_fork"], true);
    fails(&["settings", db, &format!("backup={bucket}"), "--fork", "trial"], 2, &["cannot be backed up"]);
    ok(&["fork", db, "second", "--remove", "--fork", "trial"]);

    ok(&["fork", db, "trial", "--remove"]);
    fails(&["fork", db, "trial", "--remove"], 1, &["there is no fork"]);
    assert_eq!(ok(&["forks", db]), "");
}

#[test]
fn the_check_verify_and_repair_cover_the_copies_of_forks() {
    let dir = common::dir();
    let db = &volume(&dir);
    ok(&["fork", db, "trial"]);
    ok(&["put", db, "t", "own", "3", "--fork", "trial"]);
    ok(&["info", db, "--check"]);
    // So it is after a writer has filled a new disk with the parent's copies.
    fs::remove_dir_all(dir.path().join("db/az-1/forks")).unwrap();
    let check = run(&["info", db, "--check"]);
    assert!(check.code > 0 && check.out.contains("fork trial: "), "{}", check.out);
    let verified = run(&["verify", db]);
    assert!(verified.code == 1 && verified.err.contains("fork trial: "), "{}", verified.err);
    assert!(ok(&["repair", db]).contains("fork trial:\n"));
    ok(&["verify", db]);
    ok(&["info", db, "--check"]);
    (0..3).for_each(|az| fs::remove_dir_all(dir.path().join(format!("db/az-{az}/forks"))).unwrap());
    let check = run(&["info", db, "--check"]);
    assert!(check.code == 1 && check.out.contains("the fork trial has no files"), "{}", check.out);
    #[cfg(feature = "backup")]
    {
        let url = format!("file://{}/bucket", dir.path().display());
        let shipped = run(&["backup", "run", db, &url, "--once"]);
        assert!(shipped.code == 3 && shipped.err.contains("the fork trial has no files"), "{}", shipped.err);
        let refused = run(&["restore", &url, &format!("{db}-restored")]);
        assert!(refused.code == 1 && refused.err.contains("lacks the fork trial"), "{}", refused.err);
    }
}

#[cfg(feature = "encrypt")]
#[test]
fn a_missing_fork_of_an_encrypted_fork_is_reported_with_its_parent() {
    let dir = common::dir();
    let db = &text(&dir.path().join("db")).to_string();
    let key = &text(&dir.path().join("key")).to_string();
    ok(&["key", "new", key]);
    ok(&["create", db, "--key", key]);
    ok(&["fork", db, "outer", "--key", key]);
    ok(&["fork", db, "inner", "--fork", "outer", "--key", key]);
    (0..3).for_each(|az| fs::remove_dir_all(dir.path().join(format!("db/az-{az}/forks/outer/forks"))).unwrap());
    let advice = "inner --remove --fork outer`";
    let check = run(&["info", db, "--check", "--key", key]);
    assert!(check.code == 1 && check.out.matches(advice).count() == 1, "{}", check.out);
    let verified = run(&["verify", db, "--key", key]);
    assert!(verified.code == 1 && verified.err.contains(advice), "{}", verified.err);
    for without_key in [&["verify", db][..], &["scrub", db], &["info", db, "--check"]] {
        let ran = run(without_key);
        assert!(ran.code == 1 && (ran.out.contains(advice) || ran.err.contains(advice)), "{} {}", ran.out, ran.err);
    }
    let options = quorate::Options::default().keys(quorate::Keys::file(key));
    let volume = quorate::Volume::open(db.as_str(), &options).unwrap();
    let is_reported = || volume.health().conditions.iter().any(|condition| condition.action.contains(advice));
    common::until(is_reported);
    volume.close().unwrap();
    ok(&["fork", db, "inner", "--remove", "--fork", "outer", "--key", key]);
    ok(&["info", db, "--check", "--key", key]);
    ok(&["info", db, "--check"]);
}

#[cfg(all(feature = "backup", feature = "encrypt"))]
#[test]
fn a_standby_without_the_key_misses_a_fork_until_it_is_fetched_or_removed() {
    let dir = common::dir();
    let [db, key, standby] = &["db", "key", "standby"].map(|name| text(&dir.path().join(name)).to_string());
    let url = &format!("file://{}/bucket", dir.path().display());
    let ship_and_follow = || {
        ok(&["backup", "run", db, url, "--once", "--key", key]);
        ok(&["follow", standby, "--from", url, "--once"]);
        ok(&["verify", standby]);
    };
    ok(&["key", "new", key]);
    ok(&["create", db, "--key", key]);
    ok(&["fork", db, "trial", "--key", key]);
    ok(&["fork", db, "local", "--no-backup", "--key", key]);
    ship_and_follow();
    (0..3).for_each(|az| fs::remove_dir_all(format!("{standby}/az-{az}/forks")).unwrap());
    let verified = run(&["verify", standby]);
    assert!(verified.code == 1 && verified.err.contains("no files of the fork trial"), "{}", verified.err);
    ship_and_follow();
    ok(&["fork", db, "trial", "--remove", "--key", key]);
    ship_and_follow();
}

#[cfg(feature = "backup")]
#[test]
fn a_standby_does_not_miss_the_forks_without_a_backup() {
    let dir = common::dir();
    let db = &volume(&dir);
    let standby = &text(&dir.path().join("standby")).to_string();
    let url = &format!("file://{}/bucket", dir.path().display());
    ok(&["fork", db, "outer"]);
    ok(&["fork", db, "local", "--fork", "outer", "--no-backup"]);
    ok(&["backup", "run", db, url, "--once"]);
    ok(&["follow", standby, "--from", url, "--once"]);
    for command in [&["info", standby, "--check"][..], &["verify", standby]] {
        let ran = run(command);
        assert!(!ran.out.contains("no files") && !ran.err.contains("no files"), "{} {}", ran.out, ran.err);
    }
    // The only warnings are that nothing follows the bucket now.
    let check = run(&["info", standby, "--check", "--json"]);
    let found: serde_json::Value = serde_json::from_str(&check.out).unwrap();
    let names = Vec::from_iter(found["conditions"].as_array().unwrap().iter().map(|condition| &condition["name"]));
    assert!(check.code == 1 && names == ["standby_stopped"; 2], "{}", check.out);
    ok(&["verify", standby]);
}

#[test]
fn a_lost_fork_is_removed_with_its_forks() {
    let dir = common::dir();
    let db = &volume(&dir);
    ok(&["fork", db, "outer"]);
    ok(&["fork", db, "inner", "--fork", "outer"]);
    let lose = |az| fs::remove_dir_all(dir.path().join(format!("db/az-{az}/forks"))).unwrap();
    lose(0);
    fails(&["fork", db, "outer", "--remove", "--destroy"], 1, &["remove them first"]);
    lose(1);
    fails(&["fork", db, "outer", "--remove"], 1, &["add --destroy"]);
    ok(&["fork", db, "outer", "--remove", "--destroy"]);
    assert!(!dir.path().join("db/az-2/forks").exists());
    ok(&["info", db, "--check"]);
}

#[test]
fn forks_that_cannot_be_listed_are_not_taken_for_none() {
    let dir = common::dir();
    let db = &volume(&dir);
    let spoil = |az: &str| std::os::unix::fs::symlink("forks", dir.path().join("db").join(az).join("forks")).unwrap();
    spoil("az-0");
    ok(&["verify", db]);
    spoil("az-1");
    for command in ["verify", "repair"] {
        let ran = run(&[command, db]);
        assert!(ran.code == 1 && ran.err.contains("the forks cannot be listed"), "{}", ran.err);
    }
    let check = run(&["info", db, "--check"]);
    assert!(check.code > 0 && check.out.contains("the forks cannot be listed"), "{}", check.out);
}

#[test]
fn a_fork_whose_settings_are_damaged_may_be_protected() {
    let dir = common::dir();
    let db = &volume(&dir);
    ok(&["fork", db, "trial"]);
    ok(&["settings", db, "protection=on", "--fork", "trial"]);
    fails(&["fork", db, "trial", "--remove"], 1, &["has deletion protection"]);
    for slot in 0..6 {
        fs::write(dir.path().join(format!("db/az-{}/forks/trial/slot-{slot}/metadata", slot / 2)), "damaged").unwrap();
    }
    fails(&["fork", db, "trial", "--remove"], 1, &["may therefore be protected", "--destroy"]);
    ok(&["fork", db, "trial", "--remove", "--destroy"]);
    // A killed creation leaves such a directory.
    fs::create_dir_all(dir.path().join("db/az-0/forks/unfinished")).unwrap();
    ok(&["fork", db, "unfinished", "--remove"]);
}

#[test]
fn a_restore_names_the_forks_that_it_leaves_out_and_only_lost_ones_get_a_warning() {
    let dir = common::dir();
    let db = &volume(&dir);
    ok(&["fork", db, "trial"]);
    ok(&["fork", db, "local", "--no-backup"]);
    let bucket = format!("file://{}", text(&dir.path().join("bucket")));
    ok(&["backup", "run", db, &bucket, "--once", "--plain"]);
    let restored = text(&dir.path().join("restored")).to_string();
    assert!(run(&["restore", &bucket, &restored, "--wait"]).err.contains("the fork local was not restored"));
    ok(&["info", &restored, "--check"]);
    (0..3).for_each(|az| fs::remove_dir_all(format!("{restored}/az-{az}/forks")).unwrap());
    assert!(ok(&["forks", &restored]).contains("its files are missing"));
    for command in ["verify", "scrub", "repair"] {
        fails(&[command, &restored], 1, &["the fork trial has no files", "trial --remove"]);
    }
    ok(&["fork", &restored, "trial", "--remove"]);
    ok(&["verify", &restored]);
    assert_eq!(ok(&["forks", &restored]), "");
}

#[test]
fn the_removal_of_a_fork_heeds_its_own_protection_and_is_audited() {
    let dir = common::dir();
    let (db, trail) = (&volume(&dir), dir.path().join("audit"));
    ok(&["fork", db, "trial", "--audit", text(&trail)]);
    ok(&["settings", db, "protection=on", "--fork", "trial"]);
    fails(&["fork", db, "trial", "--remove"], 1, &["has deletion protection"]);
    ok(&["fork", db, "trial", "--remove", "--destroy", "--audit", text(&trail)]);
    let lines = fs::read_to_string(trail).unwrap();
    let of_fork = lines.lines().map(json).filter(|line| line["subject"] == "trial" && line["outcome"] == "ok");
    assert_eq!(of_fork.map(|line| line["action"].clone()).collect::<Vec<_>>(), ["ForkCreated", "ForkRemoved"]);
}

#[test]
fn info_tells_that_log_is_kept_for_a_scratch_fork_also_after_its_end() {
    let dir = common::dir();
    let options = quorate::Options::default().pack(false).page_size(4096).pg_size(64 << 20);
    let parent = quorate::Store::create(dir.path(), &options).unwrap();
    parent.replace_file("file", &vec![1; 9 << 20][..]).unwrap().1.wait().unwrap();
    let fork = parent.scratch_fork(&options).unwrap();
    parent.replace_file("file", &vec![2; 9 << 20][..]).unwrap().1.wait().unwrap();
    parent.wait_freed().unwrap();
    assert!(parent.volume().compact(common::PATIENCE));
    parent.close().unwrap();
    drop(fork);
    let info = ok(&["info", text(dir.path())]);
    assert!(info.contains("kept only for forks") && !info.contains("rewind"), "{info}");
}

#[test]
fn the_advice_of_a_refused_follow_saves_the_fork_and_lets_the_volume_follow() {
    let dir = common::dir();
    let db = &volume(&dir);
    let [bucket, far, saved] = ["bucket", "far", "saved"].map(|name| text(&dir.path().join(name)).to_string());
    let bucket = &format!("file://{bucket}");
    ok(&["backup", "run", db, bucket, "--once", "--plain"]);
    ok(&["follow", &far, "--from", bucket, "--once"]);
    ok(&["promote", &far]);
    ok(&["fork", db, "trial"]);
    ok(&["put", db, "t", "own", "3", "--fork", "trial"]);
    assert!(run(&["backup", "run", db, bucket, "--once", "--plain"]).err.contains("demoted in favor of a standby"));
    let check = run(&["info", db, "--check"]).out;
    assert!(check.contains("volume_fenced") && !check.contains("backup run"), "{check}");
    let follow = ["follow", db, "--from", bucket, "--once", "--destroy"];
    super::refuses(&follow, &["these forks: trial;", "--fork NAME --rescue", "NAME --remove"]);
    ok(&["clone", db, &saved, "--fork", "trial", "--rescue"]);
    ok(&["fork", db, "trial", "--remove"]);
    ok(&follow);
    assert_eq!((ok(&["forks", db]), ok(&["scan", &saved, "t"])), (String::new(), "new\t2\nold\t1\nown\t3\n".into()));
}

#[cfg(feature = "mount")]
mod as_root {
    use super::*;
    use std::os::unix::fs::FileExt;

    #[test]
    #[ignore = "needs root: mounts file systems"]
    fn a_mounted_past_state_can_be_changed_and_the_changes_end_with_the_mount() {
        let dir = common::dir();
        let (db, file, at) = (&volume(&dir), dir.path().join("file"), dir.path().join("mounted"));
        fs::write(&file, vec![1; 100_000]).unwrap();
        ok(&["import", db, text(&file)]);
        ok(&["snapshot", db, "monday"]);
        ok(&["rm", db, "file"]);
        fs::create_dir(&at).unwrap();
        for _ in 0..2 {
            let mut mount = crate::command::command(&["mount", db, text(&at), "--at", "monday"]);
            let mut mount = common::Child::with_lines(&mut mount);
            assert!(mount.line(common::PATIENCE).unwrap().starts_with("mounted at"));
            let before = fs::read(at.join("file"));
            let written = fs::File::options().write(true).open(at.join("file")).and_then(|file| file.write_at(b"x", 9));
            let (after, listed) = (fs::read(at.join("file")), run(&["forks", db]).out);
            assert!(common::run("umount", &[text(&at)]) && mount.wait().success());
            assert!(before.unwrap() == [1; 100_000] && written.unwrap() == 1 && after.unwrap()[8..11] == [1, b'x', 1]);
            assert!(listed.contains("(scratch)"), "{listed}");
        }
        assert_eq!((ok(&["forks", db]), ok(&["ls", db])), (String::new(), String::new()));
    }
}
