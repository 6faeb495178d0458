//! `quorate settings`: the settings stay with their volume, whatever happens to its disks.

use super::{command, fails, json, ok, run, text};
use crate::common::{self, Child, let_time_pass, metadata};
use quorate::{Health, Options, Slot, Volume};
use serde_json::Value;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

fn value(volume: &str, name: &str) -> Value {
    json(&ok(&["settings", volume, "--json"]))[name].clone()
}

fn files(volume: &Path) -> [PathBuf; 6] {
    std::array::from_fn(|slot| volume.join(format!("az-{}/slot-{slot}/metadata", slot / 2)))
}

#[test]
fn changes_are_made_all_or_none_beside_a_writer() {
    let dir = common::dir();
    let at = text(dir.path());
    let volume = Volume::create(dir.path(), &Options::default()).unwrap();
    assert_eq!(value(at, "port"), Value::Null);
    ok(&["settings", at, "port=5433", "sleep-after=5m"]);
    fails(&["settings", at, "port=1", "readers=17"], 2, &["readers", "0 to 16"]);
    fails(&["settings", at, "prot=1"], 2, &["no setting \"prot\"", "protection"]);
    fails(&["settings", at, "reader-port=5433"], 2, &["would both be 5433"]);
    fails(&["settings", at, "port"], 2, &["NAME=VALUE"]);
    if cfg!(feature = "serve") {
        fails(&["settings", at, "user=no-such-user"], 1, &["no OS user"]);
        fails(&["settings", at, "user=root"], 2, &["cannot run as root"]);
        let refused = super::run(&["settings", at, "tls-cert=/etc/passwd", "tls-key=/etc/passwd"]);
        assert!(refused.code != 0 && refused.err.contains("no certificate"), "{}", refused.err);
    }
    ok(&["settings", at, "sleep-after="]);
    assert_eq!([value(at, "port"), value(at, "sleep_after")], ["5433".into(), Value::Null]);
    let changes = ["readers=2", "engine=mysql", "listen=::1", "user=nobody", "reader-port=7"];
    let children = changes.map(|change| Child::spawn(command(&["settings", at, change]).stdout(Stdio::null())));
    children.into_iter().for_each(|mut child| assert!(child.wait().success()));
    let all = json(&ok(&["settings", at, "--json"]));
    assert_eq!(all.as_object().unwrap().values().filter(|value| !value.is_null()).count(), 6, "{all}");
    volume.close().unwrap();
}

#[test]
fn settings_outlive_each_disk_a_replacement_a_move_and_a_rewind() {
    let dir = common::dir();
    let path = dir.path().join("db");
    let at = text(&path);
    ok(&["create", at, "--template", "dev"]);
    assert_eq!(json(&ok(&["info", at, "--json"]))["past"]["window_seconds"], 3600);
    ok(&["snapshot", at, "before"]);
    ok(&["settings", at, "port=7"]);
    ok(&["backtrack", at, "--to", "before"]);
    for slot in 0..6 {
        fs::remove_dir_all(files(&path)[slot].parent().unwrap()).unwrap();
        ok(&["repair", at, "--wait"]);
    }
    assert_eq!(value(at, "port"), "7");

    // A disk that was away brings older settings back.
    let away = dir.path().join("away");
    fs::rename(path.join("az-0"), &away).unwrap();
    ok(&["settings", at, "port=8"]);
    fs::rename(&away, path.join("az-0")).unwrap();
    fs::rename(path.join("az-1"), &away).unwrap();
    assert_eq!(value(at, "port"), "8");
    fs::rename(path.join("az-2/slot-5"), dir.path().join("slot")).unwrap();
    fails(&["settings", at, "port=9"], 1, &["not changed", "four slots"]);
    fs::rename(dir.path().join("slot"), path.join("az-2/slot-5")).unwrap();
    fs::rename(&away, path.join("az-1")).unwrap();

    let azs = common::make_azs(dir.path());
    let three = azs.each_ref().map(|az| text(az)).join(",");
    ok(&["move", at, &three]);
    fs::remove_dir_all(&path).unwrap();
    let new = dir.path().join("new");
    ok(&["replace", &three, "2", text(&new), "--wait"]);
    assert!(metadata::value_in(&new, "settings").is_some());
    assert_eq!([value(&three, "port"), value(&three, "sleep_after")], ["8", "5m"]);
}

#[test]
fn a_program_that_replaces_disks_keeps_the_settings_the_breaks_and_the_keys_for_tls() {
    let dir = common::dir();
    let azs = common::make_azs(dir.path());
    let three = azs.each_ref().map(|az| text(az)).join(",");
    let open = || Volume::open(azs.clone(), &Options::default()).unwrap();
    ok(&["create", &three]);
    ok(&["settings", &three, "port=7"]);
    azs.iter().for_each(|az| fs::write(az.join("tls.keys"), "keys").unwrap());
    let volume = open();
    volume.snapshot("before").unwrap();
    volume.backtrack("before").unwrap();
    let breaks = volume.history_breaks();
    assert_eq!(breaks.len(), 1);
    volume.close().unwrap();
    let repaired = |volume: &Volume| common::until(|| volume.health().conditions.is_empty());

    // New disks while the volume is closed.
    for az in &azs {
        fs::remove_dir_all(az).unwrap();
        fs::create_dir(az).unwrap();
        let volume = open();
        repaired(&volume);
        volume.close().unwrap();
    }
    // New directories while it is open.
    let volume = open();
    for slot in 0..6 {
        let new = dir.path().join(format!("new-{slot}"));
        volume.replace(Slot(slot), &new).unwrap();
        common::until(|| metadata::value_in(&new, "settings").is_some());
        repaired(&volume);
    }
    assert_eq!(volume.history_breaks(), breaks);
    volume.close().unwrap();
    assert!(azs.iter().all(|az| fs::read(az.join("tls.keys")).unwrap() == b"keys"));
    assert_eq!(value(&three, "port"), "7");
}

#[test]
fn a_recorded_condition_outlives_each_disk() {
    let dir = common::dir();
    let azs = common::make_azs(dir.path());
    Volume::create(azs.clone(), &Options::default()).unwrap().close().unwrap();
    let reader = Volume::open_read_only(azs.clone(), &Options::default()).unwrap();
    reader.record_finding(quorate::ConditionKind::TablesDamaged, Some("a cause".into())).unwrap();
    drop(reader);
    for (az, slot) in azs.iter().zip(["slot-0", "slot-2", "slot-4"]) {
        fs::remove_dir_all(az).unwrap();
        fs::create_dir(az).unwrap();
        let volume = Volume::open(azs.clone(), &Options::default()).unwrap();
        common::until(|| metadata::value_in(az.join(slot), "condition-tables_damaged").is_some());
        common::until(|| Vec::from_iter(volume.health().conditions.into_iter().map(|it| it.cause)) == ["a cause"]);
        volume.close().unwrap();
    }
}

#[test]
fn health_and_the_check_list_the_same_conditions() {
    let dir = common::dir();
    let at = text(dir.path());
    let volume = Volume::create(dir.path(), &Options::default()).unwrap();
    let expect = |expected: &[&str]| {
        let listed = |health: Health| Vec::from_iter(health.conditions.into_iter().map(|it| [it.name, it.cause]));
        let check = json(&run(&["info", at, "--check", "--json"]).out);
        let field = |it: &Value| ["name", "cause"].map(|key| it[key].as_str().unwrap().to_string());
        let checked = Vec::from_iter(check["conditions"].as_array().unwrap().iter().map(field));
        assert_eq!(Vec::from_iter(checked.iter().map(|[name, _]| name)), expected);
        assert_eq!(listed(volume.health()), checked);
        assert_eq!(listed(Volume::open_read_only(dir.path(), &Options::default()).unwrap().health()), checked);
    };
    ok(&["settings", at, "port=7"]);
    expect(&[]);
    let files = files(dir.path());
    fs::remove_file(&files[0]).unwrap();
    expect(&["copies_damaged"]);
    volume.scrub();
    expect(&[]);
    files.iter().for_each(|file| fs::write(file, "x").unwrap());
    expect(&["copies_damaged"]);
    files.iter().for_each(|file| fs::remove_file(file).unwrap());
    ok(&["settings", at, "stale-peers=slot:far", &format!("backup=file://{at}/bucket")]);
    expect(&["backup_stopped", "peers_stale"]);
    ok(&["settings", at, "stale-peers=", "backup="]);
    volume.create_fork("trial", None).unwrap();
    expect(&[]);
    (0..3).for_each(|az| fs::remove_dir_all(dir.path().join(format!("az-{az}/forks"))).unwrap());
    expect(&["slot_unavailable"]);
    volume.close().unwrap();
}

#[test]
fn a_killed_change_leaves_the_old_settings_or_the_new_ones() {
    let dir = common::dir();
    let at = text(dir.path());
    ok(&["create", at]);
    ok(&["settings", at, "port=1", "max-connections=1"]);
    for round in common::rounds(30, 300).skip(2) {
        let changes = [format!("port={round}"), format!("max-connections={round}")];
        let mut child = Child::spawn(command(&["settings", at, &changes[0], &changes[1]]).stdout(Stdio::null()));
        let_time_pass(Duration::from_millis(round % 30 * 2));
        child.signal(rustix::process::Signal::KILL);
        let is_done = child.wait().success();
        let all = json(&ok(&["settings", at, "--json"]));
        assert!(all["port"].is_string() && all["port"] == all["max_connections"], "{all}");
        assert!(!is_done || all["port"].as_str() == Some(&round.to_string()), "{all}");
    }
}

#[test]
fn damaged_settings_are_mended_or_reported_and_never_taken_for_none() {
    let dir = common::dir();
    let at = text(dir.path());
    ok(&["create", at]);
    ok(&["put", at, "t", "k", "v"]);
    ok(&["settings", at, "protection=on"]);
    let files = files(dir.path());
    files[..3].iter().for_each(|file| fs::write(file, "x").unwrap());
    ok(&["scrub", at]);
    assert_eq!(metadata::holders(at, "settings"), 6);
    for damage in [&b""[..], &[0; 20 << 10], b"x"] {
        files.iter().for_each(|file| fs::write(file, damage).unwrap());
        fails(&["drop", at, "t"], 1, &["settings cannot be read", "delete the damaged files", "any fence"]);
        assert_eq!(run(&["verify", at]).code, 1);
    }
    let check = run(&["info", at, "--check"]);
    assert!(check.code == 1 && check.out.contains("settings cannot be read"), "{}", check.out);
    // Nobody can tell whether the volume has a backup.
    fails(&["backup", "stop", at, "--destroy"], 1, &["delete the damaged files"]);
    files.iter().for_each(|file| fs::remove_file(file).unwrap());
    ok(&["drop", at, "t"]);
}

#[test]
fn the_backup_of_a_replaced_primary_brings_back_its_damaged_fence() {
    let dir = common::dir();
    let [db, far] = ["db", "far"].map(|name| format!("{}/{name}", text(dir.path())));
    let url = format!("file://{}/bucket", text(dir.path()));
    ok(&["create", &db]);
    ok(&["backup", "run", &db, &url, "--once"]);
    ok(&["follow", &far, "--from", &url, "--once"]);
    ok(&["switch", &db]);
    ok(&["promote", &far]);
    let files = metadata::files(&db);
    files.iter().for_each(|file| fs::write(file, "x").unwrap());
    for command in [&["put", &db, "t", "k", "v"][..], &["follow", &db, "--from", &url, "--once"]] {
        fails(command, 1, &["delete the damaged files", "run the volume's backup"]);
    }
    files.iter().for_each(|file| fs::remove_file(file).unwrap());
    assert_ne!(run(&["backup", "run", &db, &url, "--once"]).code, 0);
    assert_eq!(metadata::holders(&db, "fenced"), 6);
    assert_eq!(run(&["put", &db, "t", "k", "v"]).code, 1);
}

#[test]
fn the_disk_of_another_volume_neither_gives_nor_gets_settings() {
    let dir = common::dir();
    let [own, other] = ["own", "other"].map(|name| dir.path().join(name));
    for (path, change) in [(&own, "port=1"), (&other, "port=2")] {
        ok(&["create", text(path)]);
        ok(&["settings", text(path), change]);
    }
    fs::remove_dir_all(own.join("az-0")).unwrap();
    std::os::unix::fs::symlink(other.join("az-0"), own.join("az-0")).unwrap();
    let before = common::bytes_below(&other);
    let read = run(&["settings", text(&own), "--json"]);
    assert!(read.code == 1 || json(&read.out)["port"] == "1", "{}", read.out);
    run(&["settings", text(&own), "port=3"]);
    assert!(common::bytes_below(&other) == before);
}

#[test]
fn a_backup_that_is_set_must_run_and_no_copy_of_the_volume_inherits_it() {
    let dir = common::dir();
    let [origin, clone, restored, standby] =
        ["origin", "clone", "restored", "standby"].map(|name| dir.path().join(name));
    let at = text(&origin);
    let url = format!("file://{}/bucket", text(dir.path()));
    ok(&["create", at]);
    ok(&["put", at, "t", "k", "v"]);
    ok(&["settings", at, &format!("backup={url}")]);
    let check = run(&["info", at, "--check"]);
    assert!(check.code == 1 && check.out.contains("has not started [backup_stopped]"), "{}", check.out);
    ok(&["backup", "run", at, &url, "--once"]);
    ok(&["info", at, "--check"]);
    fails(&["backup", "stop", at], 1, &["quorate settings", "backup="]);
    ok(&["clone", at, text(&clone)]);
    ok(&["restore", &url, text(&restored)]);
    ok(&["follow", text(&standby), "--from", &url, "--once"]);
    ok(&["fork", at, "trial"]);
    assert_eq!(json(&ok(&["settings", at, "--fork", "trial", "--json"]))["backup"], Value::Null);
    for copy in [clone, restored, standby] {
        assert_eq!(value(text(&copy), "backup"), Value::Null);
    }
}

#[test]
fn missing_copies_are_reported_and_repaired_also_in_a_fork_and_beside_a_writer() {
    let dir = common::dir();
    let at = text(dir.path());
    ok(&["create", at]);
    ok(&["fork", at, "trial"]);
    ok(&["settings", at, "protection=on"]);
    ok(&["settings", at, "protection=on", "--fork", "trial"]);
    let writer = Volume::open(dir.path(), &Options::default()).unwrap();
    for slot in ["az-0/slot-0", "az-0/forks/trial/slot-0"] {
        let file = dir.path().join(slot).join("metadata");
        fs::remove_file(&file).unwrap();
        let check = run(&["info", at, "--check"]);
        assert!(check.code == 1 && check.out.contains("missing or damaged on 1 of six slots"), "{}", check.out);
        ok(&["repair", at, "--wait"]);
        assert!(file.exists());
        ok(&["info", at, "--check"]);
    }
    writer.close().unwrap();
}
