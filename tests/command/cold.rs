//! The command `cold`, and what the other commands do and tell about cold log.

use crate::command::{json, ok, run, text};
use crate::common::{self, until};
use quorate::{Cold, Options, PageId, Placement, Volume};
use serde_json::Value;

fn info(volume: &str) -> Value {
    json(&ok(&["info", volume, "--json"]))
}

fn number(facts: &Value, path: &str) -> u64 {
    facts.pointer(path).and_then(Value::as_u64).unwrap_or_else(|| panic!("{path}: {facts}"))
}

/// Text that does not pack.
fn noise(mib: usize) -> String {
    let mut random = common::Random::seeded();
    (0..1 << 16).map(|_| char::from(b'a' + random.below(26) as u8)).collect::<String>().repeat(16 * mib)
}

/// Checks that the volume has this form, and no whole stripe in copies.
fn check_coded(volume: &str, form: &str) {
    let facts = info(volume);
    assert_eq!(facts["space"]["cold"]["present"], form);
    assert!(number(&facts, "/space/cold/fragment_bytes") > 15 << 20, "{}", facts["space"]);
    assert!(number(&facts, "/space/cold/copy_bytes") < 48 << 20, "{}", facts["space"]);
}

/// Gives the volume each form, and compares its space with what `info` has said under the form before.
fn check_predictions(volume: &str) {
    for form in ["2+4", "3+3", "off"] {
        let space = &info(volume)["usage"]["forms"][form];
        let predicted = number(space, "/bytes") - number(space, "/reserve_bytes");
        ok(&["cold", volume, form]);
        let facts = info(volume);
        let end = number(&facts, "/vcl");
        let in_copies = if form == "off" { end } else { end % (8 << 20) };
        let ahead = number(&facts, "/space/cold/copy_bytes") - 6 * in_copies;
        let reserve = number(&facts, "/space/cold/reserve_bytes");
        // The reserve also grows with the space ahead of the log.
        assert!(reserve < number(space, "/reserve_bytes") + ahead, "{reserve}: {space}");
        let real = number(&facts, "/space/device_bytes") - ahead - reserve;
        println!("{form}: {predicted} predicted, {real} taken, {ahead} ahead of the log");
        assert!(ahead <= 30 << 20 && predicted.abs_diff(real) < real / 10, "{}", facts["space"]);
        assert_eq!(facts["usage"]["forms"][form]["saved"], 0);
    }
}

#[cfg(feature = "encrypt")]
#[test]
fn an_encrypted_volume_is_coded_repaired_moved_and_verified_without_its_key() {
    let dir = common::dir();
    let paths = ["volume", "key", "file", "out"].map(|name| dir.path().join(name));
    let [v, key, file, out] = paths.each_ref().map(|path| text(path));
    ok(&["key", "new", key]);
    std::fs::write(file, b"seventeen letters".repeat(1 << 20)).unwrap();
    ok(&["create", v, "--key", key]);
    ok(&["import", v, file, "--key", key]);
    let with_key = json(&ok(&["info", v, "--json", "--key", key]));
    let without = info(v);
    assert!(with_key["usage"]["live"].is_u64() && without["usage"]["live"].is_null());
    let path = "/usage/forms/2+4/bytes";
    assert!(number(&with_key, path).abs_diff(number(&without, path)) < 4 << 20);
    assert!(ok(&["cold", v, "2+4"]).contains("2+4 fragments"));
    assert!(ok(&["info", v, "--verbose"]).contains("2+4; in total 48."));
    std::fs::remove_dir_all(crate::cold::slot(&paths[0], 3)).unwrap();
    ok(&["repair", v, "--wait"]);
    let [a, b, c, spare] = ["a", "b", "c", "spare"].map(|name| dir.path().join(name));
    [&a, &b, &c].into_iter().for_each(|az| std::fs::create_dir(az).unwrap());
    ok(&["move", v, &[text(&a), text(&b), text(&c)].join(",")]);
    ok(&["replace", v, "4", text(&spare), "--wait"]);
    assert!(spare.join("cold-00000000").exists() && a.join("slot-0/cold-00000000").exists());
    ok(&["scrub", v]);
    ok(&["verify", v]);
    ok(&["log", v]);
    ok(&["export", v, "file", out, "--key", key]);
    assert!(std::fs::read(out).unwrap() == std::fs::read(file).unwrap());
}

#[test]
fn the_check_tells_of_an_unfinished_change_and_of_lost_pages() {
    use std::os::unix::fs::FileExt;
    let dir = common::dir();
    let paths = ["volume", "file", "away", "clone"].map(|name| dir.path().join(name));
    let [v, file, away, clone] = paths.each_ref().map(|path| text(path));
    std::fs::write(file, noise(17)).unwrap();
    ok(&["create", v, "--cold", "3+3"]);
    ok(&["import", v, file]);
    ok(&["clone", v, clone]);
    check_coded(clone, "3+3");

    std::fs::rename(paths[0].join("az-2"), away).unwrap();
    let stopped = run(&["cold", v, "2+4", "--timeout", "1"]);
    assert!(stopped.code != 0 && stopped.err.contains("`quorate cold VOLUME 3+3` to revert it"), "{}", stopped.err);
    std::fs::rename(away, paths[0].join("az-2")).unwrap();
    let check = || run(&["info", v, "--check"]).out;
    assert!(check().contains("partly converted from 3+3 to 2+4"), "{}", check());
    ok(&["cold", v, "2+4"]);
    ok(&["repair", v, "--wait"]);
    ok(&["info", v, "--check"]);

    for slot in 0..5 {
        let fragments = crate::cold::slot(&paths[0], slot).join("cold-00000000");
        std::fs::File::options().write(true).open(fragments).unwrap().write_all_at(b"ROT", 2100 << 12).unwrap();
    }
    assert_ne!(run(&["verify", v]).code, 0);
    let said = check();
    assert!(said.contains("CRITICAL") && said.contains("cannot be read") && !said.contains("slot 5"), "{said}");
}

#[test]
fn a_running_writer_is_asked() {
    let dir = common::dir();
    let v = text(dir.path());
    ok(&["create", v, "--cold", "3+3"]);
    let volume = Volume::open(dir.path(), &Options::default()).unwrap();
    assert_eq!(volume.health().cold.wanted, Cold::ThreePlusThree);
    (0..18).for_each(|_| drop(crate::cold::add_pages(&volume).unwrap()));
    for (form, mib) in [("2+4", 24), ("off", 0)] {
        let result = json(ok(&["cold", v, form, "--json"]).lines().last().unwrap());
        assert_eq!(result["cold"]["bytes_left"], 0);
        let bytes = volume.health().cold.fragment_bytes;
        assert_eq!(bytes >> 20, mib);
        let metrics = ok(&["metrics", v]);
        for sample in [&format!("fragment_bytes {bytes}\n"), "cold_left_bytes 0\n", "copy_bytes "] {
            assert!(metrics.contains(&format!("\nquorate_{sample}")), "{sample}: {metrics}");
        }
    }
    assert!(run(&["cold", v, "4+2"]).err.contains("use 2+4, 3+3 or off"));
    volume.close().unwrap();
}

#[test]
fn info_predicts_the_space_of_a_bulk_load() {
    let dir = common::dir();
    let v = text(dir.path());
    let volume = Volume::create(dir.path(), &Options::default()).unwrap();
    (0..66).for_each(|_| drop(crate::cold::add_pages(&volume).unwrap()));
    volume.close().unwrap();
    let usage = &info(v)["usage"];
    assert!(number(usage, "/padding") < 2 << 20 && number(usage, "/live") >= 33 << 20, "{usage}");
    assert_eq!(usage["history"], 0);
    check_predictions(v);
}

#[test]
fn info_predicts_the_space_of_lone_commits_and_tells_their_padding_and_history() {
    let dir = common::dir();
    let v = text(dir.path());
    ok(&["create", v, "--window", "1d"]);
    let volume = Volume::open(dir.path(), &Options::default()).unwrap();
    while volume.view().lsn().0 < 17 << 20 {
        common::patch(&volume, PageId::ROOT, 0, &[7; 600]);
    }
    let padding = number(&info(v), "/usage/padding");
    assert!((13 << 20..15 << 20).contains(&padding), "{padding}");
    volume.close().unwrap();
    let usage = &info(v)["usage"];
    assert!(number(usage, "/history") > 16 << 20 && number(usage, "/dead") < 1 << 20, "{usage}");
    let lines = ok(&["info", v, "--verbose"]);
    assert!(lines.lines().any(|line| line.starts_with("with 3+3      about ") && line.ends_with(" less")), "{lines}");
    check_predictions(v);
}

#[test]
fn import_load_and_restore_code_to_the_end_and_a_standby_takes_its_own_form() {
    let dir = common::dir();
    let paths = ["volume", "file", "restored", "standby"].map(|name| dir.path().join(name));
    let [v, file, restored, standby] = paths.each_ref().map(|path| text(path));
    std::fs::write(file, format!("{{\"key\":\"a\",\"value\":\"{}\"}}\n", noise(8))).unwrap();
    ok(&["create", v, "--cold", "2+4"]);
    for args in [&["import", v, file][..], &["load", v, "table", file]] {
        ok(args);
        check_coded(v, "2+4");
    }
    let url = format!("file://{}/bucket", dir.path().display());
    ok(&["backup", "run", v, &url, "--once", "--plain"]);
    ok(&["restore", &url, restored, "--wait", "--cold", "3+3"]);
    check_coded(restored, "3+3");
    ok(&["follow", standby, "--from", &url, "--once", "--cold", "3+3"]);
    check_coded(standby, "3+3");

    std::fs::rename(paths[2].join("az-1"), dir.path().join("away")).unwrap();
    for args in [&["import", restored, file][..], &["load", restored, "other", file]] {
        let ran = run(args);
        assert!(ran.code == 0 && ran.err.contains("stored, but erasure coding is incomplete"), "{}", ran.err);
    }
}

#[test]
fn a_named_fork_takes_the_form_of_its_parent_and_codes_only_its_own_log() {
    let dir = common::dir();
    let at = Placement::from(dir.path());
    let options = Options::default();
    let volume = Volume::create(at.clone(), &options.clone().cold(Cold::ThreePlusThree)).unwrap();
    volume.set_cold(Cold::TwoPlusFour).unwrap();
    let mut pages = crate::cold::add_pages(&volume).unwrap();
    volume.create_fork("near", None).unwrap();
    volume.close().unwrap();
    Volume::open_read_only(at.clone(), &options).unwrap().create_fork("far", None, &options).unwrap();
    let far = Volume::open_read_only(at.fork("far").unwrap(), &options).unwrap();
    assert_eq!(far.health().cold.wanted, Cold::TwoPlusFour);
    let fork = Volume::open(at.fork("near").unwrap(), &crate::cold::options()).unwrap();
    pages.extend((0..18).flat_map(|_| crate::cold::add_pages(&fork).unwrap()));
    assert!(fork.wait_cold(common::PATIENCE).unwrap());
    assert_eq!(fork.health().cold.fragment_bytes >> 20, 24);
    crate::cold::check(&pages, |page| fork.read(page));
    fork.close().unwrap();
    assert_eq!(number(&info(text(dir.path())), "/space/cold/fragment_bytes"), 0);
}

#[test]
fn cold_tells_of_the_repair_that_it_waits_for() {
    let dir = common::dir();
    let v = text(dir.path());
    let volume = Volume::create(dir.path(), &crate::cold::options()).unwrap();
    (0..18).for_each(|_| drop(crate::cold::add_pages(&volume).unwrap()));
    volume.pause_repair(true);
    common::remove_live(&crate::cold::slot(dir.path(), 3));
    until(|| volume.health().repair.bytes_left > 0);
    until(|| {
        let ran = run(&["cold", v, "2+4", "--timeout", "3", "--json"]);
        assert_eq!(ran.code, 1, "{}", ran.out);
        let has_repair = |line: &str| number(&json(line), "/cold/repair_bytes_left") > 0;
        ran.out.lines().any(has_repair) && ran.err.contains("left to repair")
    });
    volume.pause_repair(false);
    ok(&["cold", v, "2+4"]);
    volume.close().unwrap();
}
