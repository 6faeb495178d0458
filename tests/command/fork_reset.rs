//! `fork --reset`, and the places of a fork's slots on replaced disks.

use super::{fails, json, ok, run, text};
use crate::common;
use quorate::{ForkError, Options, Placement, Store, StoreError, Table, Volume};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

/// A volume whose key `k` is `new`, and was `old` at the snapshot `monday`. In its fork `trial` it is `own`.
fn with_trial(dir: &Path) -> String {
    let db = text(&dir.join("db")).to_string();
    let steps: [&[&str]; 7] = [
        &["create", &db, "--page-size", "4KiB", "--pg-size", "64MiB"],
        &["put", &db, "t", "k", "old"],
        &["snapshot", &db, "monday"],
        &["fork", &db, "trial"],
        &["put", &db, "t", "k", "own", "--fork", "trial"],
        &["settings", &db, "port=6543", "--fork", "trial"],
        &["put", &db, "t", "k", "new"],
    ];
    steps.iter().for_each(|step| drop(ok(step)));
    db
}

fn in_trial(db: &str) -> String {
    ok(&["get", db, "t", "k", "--fork", "trial"])
}

fn assert_healthy(db: &str) {
    assert_eq!(json(&run(&["info", db, "--check", "--json"]).out)["conditions"], serde_json::json!([]));
    assert!(ok(&["settings", db, "--fork", "trial"]).contains("6543"));
}

fn assert_tidy(db: &str) {
    for az in 0..3 {
        let names = fs::read_dir(format!("{db}/az-{az}/forks")).unwrap().map(|entry| entry.unwrap().file_name());
        assert_eq!(Vec::from_iter(names), ["trial"]);
    }
}

fn slot_4(db: &str, fork: &str) -> PathBuf {
    fs::canonicalize(format!("{db}/az-2/forks/{fork}/slot-4")).unwrap()
}

#[test]
#[ignore = "slow: .ci/tests runs it"]
fn a_reset_keeps_the_settings_the_window_and_the_disks() {
    let dir = common::dir();
    let db = &with_trial(dir.path());
    let disk = dir.path().canonicalize().unwrap().join("disk");
    ok(&["replace", db, "4", text(&disk), "--wait"]);
    ok(&["window", db, "3h", "--fork", "trial"]);
    let trial = Placement::from(db.as_str()).fork("trial").unwrap();
    for (at, value) in [(&[][..], "new"), (&["--at", "monday"], "old")] {
        ok(&[&["fork", db, "trial", "--reset"], at].concat());
        assert_eq!((&*in_trial(db), slot_4(db, "trial")), (value, disk.join("forks/trial")));
        let history = Volume::open_read_only(trial.clone(), &Options::default()).unwrap().own_health().history;
        assert_eq!(history.window.map(|time| time.as_secs()), Some(3 * 3600));
        assert_healthy(db);
        assert_tidy(db);
    }
    ok(&["fork", db, "later", "--no-backup"]);
    assert_eq!(json(&ok(&["fork", db, "later", "--reset", "--json"]))["no_backup"], true);
    ok(&["fork", db, "inner", "--fork", "later"]);
    assert_eq!(slot_4(db, "later/forks/inner"), disk.join("forks/later/forks/inner"));
    ok(&["fork", db, "inner", "--fork", "later", "--reset"]);
    ok(&["verify", db]);
    ok(&["fork", db, "inner", "--fork", "later", "--remove"]);
    ["later", "trial"].iter().for_each(|name| drop(ok(&["fork", db, name, "--remove"])));
    assert!(!disk.join("forks").exists());
}

#[test]
#[ignore = "slow: .ci/tests runs it"]
fn a_fork_that_is_reset_without_a_disk_stays_reset_when_the_disk_returns() {
    let dir = common::dir();
    let db = &with_trial(dir.path());
    let [az, away] = ["db/az-1", "away"].map(|name| dir.path().join(name));
    fs::rename(&az, &away).unwrap();
    ok(&["fork", db, "trial", "--reset"]);
    assert_eq!(in_trial(db), "new");
    fs::rename(&away, &az).unwrap();
    assert_eq!(in_trial(db), "new");
    ok(&["repair", db, "--wait"]);
    ok(&["verify", db, "--fork", "trial"]);
    assert_eq!(in_trial(db), "new");
    assert_healthy(db);
}

#[test]
#[ignore = "slow: .ci/tests runs it"]
fn a_refused_reset_changes_nothing() {
    let dir = common::dir();
    let db = &with_trial(dir.path());
    let reset = ["fork", db, "trial", "--reset"];
    fails(&["fork", db, "other", "--reset"], 1, &["there is no fork"]);
    fails(&["fork", db, "trial", "--reset", "--at", "friday"], 2, &["friday"]);
    ok(&["fork", db, "inner", "--fork", "trial"]);
    fails(&reset, 1, &["its own forks"]);
    ok(&["fork", db, "inner", "--fork", "trial", "--remove"]);

    let parent = Store::open(db.as_str(), &Options::default().door(false)).unwrap();
    fails(&reset, 1, &["does not accept requests"]);
    assert_tidy(db);
    let trial = parent.open_fork("trial", &Options::default()).unwrap();
    fails(&reset, 1, &["is in use"]);
    assert!(matches!(parent.reset_fork("trial"), Err(StoreError::Fork(e)) if matches!(*e, ForkError::InUse(_))));
    trial.close().unwrap();
    parent.close().unwrap();

    ok(&["settings", db, "protection=on", "--fork", "trial"]);
    fails(&reset, 1, &["add --destroy"]);
    assert_eq!(in_trial(db), "own");
    ok(&["fork", db, "trial", "--reset", "--destroy"]);
    assert_eq!(in_trial(db), "new");
    fails(&reset, 1, &["add --destroy"]);
}

#[test]
fn a_store_resets_its_fork_even_if_that_has_lost_its_files() {
    const DAYS: Table<u64, u64> = Table::new("days");
    let dir = common::dir();
    let options = Options::default();
    #[cfg(feature = "encrypt")]
    let options = {
        let key = dir.path().join("key");
        ok(&["key", "new", text(&key)]);
        options.keys(quorate::Keys::file(key))
    };
    let store = Store::open_or_create(dir.path().join("db"), &options).unwrap();
    store.create_fork("trial").unwrap();
    for day in 1..3 {
        store.insert(DAYS, day, 0).unwrap().wait().unwrap();
        store.reset_fork("trial").unwrap();
        let trial = store.open_fork("trial", &Options::default()).unwrap();
        assert_eq!((trial.read().unwrap().table(DAYS).unwrap().len().unwrap(), store.forks().len()), (day, 1));
        trial.close().unwrap();
        (0..3).for_each(|az| fs::remove_dir_all(dir.path().join(format!("db/az-{az}/forks"))).unwrap());
    }
    store.close().unwrap();
}

/// Kills a reset when one of its threads comes to its first, second or later call that changes a name. Each other time
/// a disk is away afterwards.
#[test]
#[ignore = "slow: .ci/tests runs it"]
fn a_killed_reset_leaves_the_old_fork_or_the_new_one() {
    let dir = common::dir();
    let db = &with_trial(dir.path());
    let [az, away, disk] = ["db/az-2", "away", "disk"].map(|name| dir.path().canonicalize().unwrap().join(name));
    ok(&["replace", db, "4", text(&disk), "--wait"]);
    let mut seen = std::collections::BTreeSet::new();
    for call in ["/^mkdir", "?rename", "?renameat", "?unlink"] {
        for round in 1..500 {
            let mut strace = Command::new("strace");
            strace.args([
                "-f",
                "-e",
                &format!("trace={call}"),
                "-e",
                &format!("inject={call}:signal=KILL:when={round}"),
            ]);
            let ran = strace.args([env!("CARGO_BIN_EXE_quorate"), "fork", db, "trial", "--reset"]).output().unwrap();
            println!("{call} {round}: {:?}", String::from_utf8_lossy(&ran.stderr).lines().nth_back(1));
            let value = in_trial(db);
            assert!(ok(&["settings", db, "--fork", "trial"]).contains("6543"));
            if round % 2 == 1 {
                fs::rename(&az, &away).unwrap();
            }
            ok(&["put", db, "t", "round", &round.to_string(), "--fork", "trial"]);
            if round % 2 == 1 {
                fs::rename(&away, &az).unwrap();
            }
            ok(&["repair", db]);
            assert_eq!(ok(&["get", db, "t", "round", "--fork", "trial"]), round.to_string());
            assert_eq!((&in_trial(db), slot_4(db, "trial")), (&value, disk.join("forks/trial")));
            assert_healthy(db);
            assert_tidy(db);
            ok(&["put", db, "t", "k", "own", "--fork", "trial"]);
            if let Some(code) = ran.status.code() {
                assert_eq!((code, &*value), (0, "new"));
                break;
            }
            seen.insert(value);
        }
    }
    assert_eq!(Vec::from_iter(seen), ["new", "own"]);
}
