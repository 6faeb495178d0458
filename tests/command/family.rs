//! Checks and upkeep cover a volume's parents and its named forks.

use super::{fails, json, ok, run, text};
use crate::common::{self, until};
use quorate::{Health, Options, Placement, Relation, Volume};
use std::fs;
use std::path::Path;

/// A volume in three directories with one key in its table `t`, and the fork `trial`.
fn with_trial(dir: &Path) -> (String, Placement) {
    let azs = common::make_azs(dir);
    let db = azs.each_ref().map(|az| text(az)).join(",");
    ok(&["create", &db, "--page-size", "4KiB", "--pg-size", "64MiB"]);
    ok(&["put", &db, "t", "old", "1"]);
    ok(&["fork", &db, "trial"]);
    (db, Placement::from(azs))
}

fn causes(health: Health) -> Vec<String> {
    health.conditions.into_iter().map(|condition| condition.cause).collect()
}

fn checked_causes(args: &[&str]) -> Vec<String> {
    let check = json(&run(&[&["info", "--check", "--json"], args].concat()).out);
    check["conditions"].as_array().unwrap().iter().map(|it| it["cause"].as_str().unwrap().to_string()).collect()
}

#[test]
#[ignore = "slow: .ci/tests runs it"]
fn a_fork_is_checked_and_repaired_with_its_parents_and_without_their_other_forks() {
    let dir = common::dir();
    let (db, at) = &with_trial(dir.path());
    ok(&["fork", db, "other"]);
    ok(&["fork", db, "inner", "--fork", "trial"]);
    let relations = |at: Placement| {
        Vec::from_iter(Volume::family(at, &Options::default()).iter().map(|relative| relative.relation.to_string()))
    };
    assert_eq!(relations(at.clone()), ["this volume", "fork other", "fork trial", "fork trial/inner"]);
    assert_eq!(relations(at.fork("trial").unwrap()), ["parent", "this volume", "fork inner"]);

    at.fork("other").unwrap().paths().iter().for_each(|az| fs::remove_dir_all(az).unwrap());
    ok(&["settings", db, "stale-peers=slot:far"]);
    let inner = [db, "--fork", "trial/inner"];
    assert_eq!(checked_causes(&inner), [""; 0]);
    fs::remove_dir_all(at.paths()[0].join("slot-0")).unwrap();
    let found = checked_causes(&inner);
    assert!(!found.is_empty() && found.iter().all(|cause| cause.starts_with("parent's parent: ")), "{found:?}");
    assert!(ok(&[&["metrics"], &inner[..]].concat()).contains("\nquorate_status 1\n"));
    let verified = run(&[&["verify", "--json"], &inner[..]].concat());
    assert!(verified.code == 1 && verified.err.contains("parent's parent: "), "{}", verified.err);
    assert_eq!(json(&verified.out)["clean"], true, "the only result is the fork's own");
    ok(&[&["repair"], &inner[..]].concat());
    assert_eq!(checked_causes(&inner), [""; 0]);
}

#[test]
#[ignore = "slow: .ci/tests runs it"]
fn health_and_the_check_list_the_same_conditions_of_forks() {
    let dir = common::dir();
    let (db, at) = &with_trial(dir.path());
    ok(&["fork", db, "inner", "--fork", "trial"]);
    let volume = Volume::open(at.clone(), &Options::default()).unwrap();
    // Otherwise the writer may repair the fork before its health has shown the damage.
    volume.pause_repair(true);
    assert_eq!(causes(volume.health()), [""; 0]);
    let inner = at.fork("trial").unwrap().fork("inner").unwrap();
    fs::remove_dir_all(inner.paths()[1].join("slot-2")).unwrap();
    let checked = checked_causes(&[db]);
    assert!(checked[0].starts_with("fork trial/inner: "), "{checked:?}");
    until(|| causes(volume.health()) == checked);
    let health = Volume::open_read_only(at.clone(), &Options::default()).unwrap().health();
    assert_eq!(health.conditions[0].relation, Relation::Fork("trial/inner".into()));
    assert!(health.prometheus().contains("\nquorate_status 1\n"));
    assert_eq!((causes(health), causes(volume.own_health())), (checked, vec![]));

    // The volume itself can still be read.
    inner.paths()[..2].iter().for_each(|az| fs::remove_dir_all(az).unwrap());
    assert!(ok(&["metrics", db]).contains("\nquorate_status 2\n"));
    assert!(run(&["info", db, "--check"]).out.contains("`quorate fork VOLUME inner --remove --fork trial`"));
    ok(&["fork", db, "inner", "--fork", "trial", "--remove", "--destroy"]);
    assert_eq!(checked_causes(&[db]), [""; 0]);
    volume.close().unwrap();
}

#[test]
fn the_advice_for_directories_in_the_wrong_order_names_the_parent_of_a_fork() {
    let dir = common::dir();
    let (db, at) = &with_trial(dir.path());
    let wrong = &[1, 0, 2].map(|az| text(&at.paths()[az])).join(",");
    fails(&["get", wrong, "t", "old", "--fork", "trial"], 1, &[&format!("quorate get {db} t old --fork trial")]);
    fails(&["verify", wrong, "--fork", "trial"], 1, &[&format!("quorate verify {db} --fork trial")]);
}

#[test]
#[ignore = "slow: .ci/tests runs it"]
fn a_removal_deletes_moved_slots_and_nothing_else_there() {
    let dir = common::dir();
    let (db, _) = &with_trial(dir.path());
    let [reused, earlier, present] = ["reused", "earlier", "present"].map(|name| dir.path().join(name));
    for place in [&reused, &earlier, &present] {
        ok(&["replace", db, "3", text(place), "--fork", "trial", "--wait"]);
    }
    fs::remove_dir_all(&reused).unwrap();
    ok(&["fork", db, "other"]);
    ok(&["replace", db, "3", text(&reused), "--fork", "other", "--wait"]);
    fs::write(present.join("notes"), "of the user").unwrap();
    ok(&["fork", db, "trial", "--remove"]);
    assert!(!earlier.exists());
    assert_eq!(Vec::from_iter(present.read_dir().unwrap().map(|file| file.unwrap().file_name())), ["notes"]);
    ok(&["verify", db]);
}

#[cfg(feature = "encrypt")]
#[test]
#[ignore = "slow: .ci/tests runs it"]
fn a_fork_does_not_come_back_with_a_disk_that_has_missed_its_removal() {
    use quorate::{Keys, Secret};
    for has_mount_point in [false, true] {
        let dir = common::dir();
        let azs = common::make_azs(dir.path());
        let db = &azs.each_ref().map(|az| text(az)).join(",");
        let options = Options::default().keys(Keys::secret(Secret::new(&[1; 32]))).whole_max(std::time::Duration::ZERO);
        let volume = Volume::create(azs.clone(), &options).unwrap();
        volume.create_fork("trial", None).unwrap();
        volume.close().unwrap();
        let away = dir.path().join("away");
        fs::rename(&azs[2], &away).unwrap();
        if has_mount_point {
            // With a foreign file no slot is made there.
            fs::create_dir(&azs[2]).unwrap();
            fs::write(azs[2].join("foreign"), "").unwrap();
        }
        Volume::open_read_only(azs.clone(), &options).unwrap().remove_fork("trial", &options).unwrap();
        if has_mount_point {
            fs::remove_dir_all(&azs[2]).unwrap();
        }
        fs::rename(&away, &azs[2]).unwrap();
        assert!(azs[2].join("forks/trial").exists() && !run(&["info", db, "--check"]).out.contains("trial"));
        ok(&["repair", db]);
        ok(&["info", db, "--check"]);
        assert!(azs.iter().all(|az| !az.join("forks").exists()));
    }
}

#[test]
fn a_clone_is_refused_among_the_forks() {
    let dir = common::dir();
    let (db, at) = &with_trial(dir.path());
    let target = at.paths()[0].join("forks/copy");
    fails(&["clone", db, text(&target)], 1, &["forks directory"]);
    fails(&["clone", db, text(&target), "--fork", "trial"], 1, &["forks directory"]);
    assert!(!target.exists());
}

#[test]
#[ignore = "slow: .ci/tests runs it"]
fn cold_changes_the_form_of_forks_and_not_that_of_parents() {
    let dir = common::dir();
    let (db, at) = &with_trial(dir.path());
    ok(&["fork", db, "inner", "--fork", "trial"]);
    let forms = || {
        let open = |at: Placement| Volume::open_read_only(at, &Options::default()).unwrap();
        let family = Volume::family(at.clone(), &Options::default());
        Vec::from_iter(family.into_iter().map(|it| open(it.placement).own_health().cold.wanted.to_string()))
    };
    let running = Volume::open(at.fork("trial").unwrap(), &Options::default()).unwrap();
    assert!(ok(&["cold", db, "2+4"]).contains("fork trial/inner:\n"));
    assert_eq!(forms(), ["2+4"; 3]);
    running.close().unwrap();
    let off = run(&["cold", db, "off", "--fork", "trial"]);
    assert!(off.code == 0 && off.err.contains("from its parent stays in 2+4"), "{}", off.err);
    assert_eq!(forms(), ["2+4", "off", "off"]);
}

#[test]
#[ignore = "slow: .ci/tests runs it"]
fn status_switch_and_promote_name_the_forks_that_a_backup_leaves_out() {
    let dir = common::dir();
    let (db, _) = &with_trial(dir.path());
    ok(&["fork", db, "local", "--no-backup"]);
    let far = &text(&dir.path().join("far")).to_string();
    let bucket = &format!("file://{}", text(&dir.path().join("bucket")));
    ok(&["backup", "run", db, bucket, "--once", "--plain"]);
    let names_the_fork = |args: &[&str]| {
        let out = ok(&[args, &["--json"]].concat());
        assert_eq!(json(out.lines().last().unwrap())["forks_left_out"], serde_json::json!(["local"]), "{args:?}");
    };
    assert!(ok(&["backup", "status", db]).contains("the fork local"));
    names_the_fork(&["backup", "status", bucket]);
    names_the_fork(&["switch", db]);
    // The fork stays in use on a parent that takes no writer.
    ok(&["put", db, "t", "own", "2", "--fork", "local"]);
    ok(&["repair", db, "--fork", "local"]);
    ok(&["follow", far, "--from", bucket, "--once"]);
    names_the_fork(&["promote", far]);
    let new_disk = dir.path().join("far/az-0");
    std::fs::remove_dir_all(&new_disk).and_then(|()| std::fs::create_dir(&new_disk)).unwrap();
    let writer = Volume::open(far.as_str(), &Options::default()).unwrap();
    common::until(|| common::metadata::value_in(new_disk.join("slot-0"), "left-out").is_some());
    drop(writer);
    ok(&["backup", "run", far, bucket, "--once"]);
    assert!(checked_causes(&[far]).iter().all(|cause| !cause.contains("local")));
    ok(&["follow", db, "--from", bucket, "--once"]);
    assert_eq!(ok(&["scan", db, "t", "--fork", "local"]), "old\t1\nown\t2\n");
}

#[test]
#[ignore = "slow: .ci/tests runs it"]
fn replace_takes_open_and_closed_forks_along_and_can_be_repeated() {
    let dir = common::dir();
    let (db, at) = &with_trial(dir.path());
    ok(&["fork", db, "inner", "--fork", "trial"]);
    let trial = at.fork("trial").unwrap();
    let running = Volume::open(trial.clone(), &Options::default()).unwrap();
    let new = dir.path().join("new");
    for _ in 0..2 {
        ok(&["replace", db, "3", text(&new), "--wait"]);
    }
    running.close().unwrap();
    for relative in Volume::family(at.clone(), &Options::default()) {
        let slot = relative.placement.paths()[1].join("slot-3");
        assert!(slot.canonicalize().unwrap().starts_with(new.canonicalize().unwrap()), "{}", relative.relation);
    }
    ok(&["verify", db]);
    ok(&["fork", db, "inner", "--fork", "trial", "--remove"]);
    ok(&["fork", db, "trial", "--remove"]);
    assert!(!new.join("forks").exists());
    ok(&["info", db, "--check"]);
}

#[test]
#[ignore = "slow: .ci/tests runs it"]
fn move_takes_open_and_closed_forks_along() {
    let dir = common::dir();
    let old = dir.path().join("db");
    let db = text(&old);
    ok(&["create", db, "--page-size", "4KiB", "--pg-size", "64MiB"]);
    ok(&["put", db, "t", "old", "1"]);
    ok(&["fork", db, "trial"]);
    ok(&["put", db, "t", "own", "2", "--fork", "trial"]);
    ok(&["fork", db, "inner", "--fork", "trial"]);
    let running = Volume::open(Placement::from(&old).fork("trial").unwrap(), &Options::default()).unwrap();
    let new = &common::make_azs(dir.path()).each_ref().map(|az| text(az)).join(",");
    ok(&["move", db, new]);
    (0..3).for_each(|az| fs::remove_dir_all(old.join(format!("az-{az}.replaced-0"))).unwrap());
    assert!(running.sync().wait().is_ok() && running.view().page_count().is_ok());
    assert!(json(&ok(&["info", new, "--fork", "trial", "--json"]))["writer"].is_object());
    fails(&["fork", new, "trial", "--remove"], 1, &["in use"]);
    running.close().unwrap();
    fs::remove_dir_all(&old).unwrap();
    ok(&["verify", new]);
    assert_eq!(ok(&["scan", new, "t", "--fork", "trial/inner"]), "old\t1\nown\t2\n");
}

#[test]
fn the_check_of_a_parent_finds_a_closed_fork_with_data_outside() {
    let dir = common::dir();
    let (db, _) = with_trial(dir.path());
    let file = dir.path().join("file");
    for (name, contents) in [("postgres/quorate.paths", "id path\n"), ("postgres/pg_wal", "/far")] {
        fs::write(&file, contents).unwrap();
        ok(&["import", &db, text(&file), "--name", name, "--fork", "trial"]);
    }
    let check = run(&["info", &db, "--check"]);
    assert!(check.code == 1 && check.out.contains("fork trial: postgres/pg_wal points to /far"), "{}", check.out);
}
