//! `quorate bench` on small volumes: its figures are complete and add up.

use super::interface::check_keys;
use super::{command, json, ok, ran, run, text};
use crate::common;
use serde_json::Value;

#[test]
fn the_figures_of_bench_churn_add_up() {
    let dir = common::dir();
    let (at, svg) = (dir.path().join("at"), dir.path().join("churn.svg"));
    std::fs::create_dir(&at).unwrap();
    // A busy machine may need longer to take enough samples.
    let mut runs = ["0.1", "0.5", "2"].into_iter().map(|minutes| {
        let args = ["--live-mib", "8", "--minutes", minutes, "--times", "1000", "--every-mib", "1", "--json"];
        ran(command(&["bench", "churn", text(&at), "--svg", text(&svg)]).args(args).output().unwrap())
    });
    let ended = runs.find(|ended| !ended.err.contains("too short to evaluate")).expect("a run that is long enough");
    check_keys("bench churn", &ended.out);
    let mut lines: Vec<Value> = ended.out.lines().map(json).collect();
    let result = lines.pop().unwrap();
    // Whether the space stays flat in so short a run depends on the machine. If it does not, the command must fail.
    let flat = result["flat"].as_bool().unwrap();
    assert_eq!((ended.code, ended.err.contains("does not stay flat")), (i32::from(!flat), !flat), "{}", ended.err);
    assert!(lines.len() >= 8, "{}", lines.len());
    let of = |line: &Value, key: &str| line[key].as_f64().unwrap_or(f64::NAN);
    let mut before = 0.0;
    for line in &lines {
        assert!(of(line, "seconds") > before && of(line, "allocated") > 0.0, "{line}");
        // Two of the six copies may be late.
        assert!(of(line, "device") > 4.0 * of(line, "live"), "less than four copies: {line}");
        let bound = 1.35 * of(line, "live") + of(line, "pinned") + of(line, "reserve");
        assert!((of(line, "bound") - bound).abs() < 2.0 && of(line, "live") == f64::from(8 << 20), "{line}");
        assert!(of(line, "read_p50_us") <= of(line, "read_p99_us"), "{line}");
        before = of(line, "seconds");
    }
    // Each line reports the log of its own time, between its sample and the one before.
    let (first, last) = (&lines[0], lines.last().unwrap());
    let since = |key: &str| of(last, key) - of(first, key);
    assert!(
        since("user") > 0.0 && since("tail") >= since("user"),
        "the log holds the user's bytes and headers: {first} {last}"
    );
    assert!(of(last, "user") <= of(&result, "user") + 1.0);
    for pair in lines.windows(2) {
        let [log, user] = ["tail", "user"].map(|key| of(&pair[1], key) - of(&pair[0], key));
        assert!((of(&pair[1], "log_per_user") * user - log).abs() <= 0.01 * log, "{log} {user} {}", pair[1]);
    }
    let half = &lines[lines.len() / 2..];
    let worst = half.iter().map(|l| of(l, "allocated") / of(l, "bound")).fold(0.0, f64::max);
    assert!((worst - of(&result, "allocated_by_bound")).abs() < 1e-3, "{worst} {result}");

    let svg = std::fs::read_to_string(&svg).unwrap();
    assert!(svg.starts_with("<svg ") && svg.ends_with("</svg>\n"), "{svg}");
    // Each curve has one point a sample, within the picture. It also has a short line in the legend. Axes are black.
    let points: Vec<Vec<(f64, f64)>> = svg
        .lines()
        .filter(|element| !element.contains("#000000"))
        .filter_map(|element| element.split("points=\"").nth(1))
        .map(|rest| {
            let list = rest.split('"').next().unwrap();
            let point = |p: &str| p.split_once(',').map(|(x, y)| (x.parse().unwrap(), y.parse().unwrap())).unwrap();
            list.split_whitespace().map(point).collect()
        })
        .collect();
    assert_eq!(points.len(), 2 * 9);
    assert_eq!(points.iter().filter(|line| line.len() == lines.len()).count(), 9, "{svg}");
    assert!(points.iter().flatten().all(|(x, y)| (0.0..=900.0).contains(x) && (0.0..=810.0).contains(y)), "{svg}");
    assert_eq!(std::fs::read_dir(&at).unwrap().count(), 0, "the bench left files");
}

#[test]
fn bench_heal_prints_each_figure_and_leaves_nothing() {
    let dir = common::dir();
    let args = ["bench", "heal", text(dir.path()), "--mib", "128", "--rounds", "1", "--seconds", "1", "--json"];
    let out = ok(&args);
    check_keys("bench heal", &out);
    let all = json(&out);
    for key in [
        "rebuild_x",
        "rebuild_plain_x",
        "scrub_x",
        "scrub_plain_x",
        "commit_p99_x",
        "whole_after_s",
        "rebuild_beside_per_s",
        "memory_bytes",
    ] {
        assert!(all[key].as_f64().unwrap() > 0.0, "{key}: {all}");
    }
    assert!(all["log_bytes"].as_u64().unwrap() > 128 << 20, "{all}");
    assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 0);
}

#[test]
#[ignore = "slow: .ci/tests runs it"]
fn bench_prints_each_figure_and_its_floor() {
    let dir = common::dir();
    let at = super::files::volume(dir.path());
    for flag in ["--json", "--threads"] {
        let out = ok(&["bench", text(&at), "--seconds", "2", "--json", flag][..if flag == "--json" { 5 } else { 6 }]);
        check_keys("bench", &out);
        let all = json(&out);
        let keys: Vec<_> = all.as_object().unwrap().keys().map(String::as_str).collect();
        let want =
            ["read_cold", "read_hot_1", "read_hot_2", "commit_1", "commit_16", "commit_pipelined_64", "put_8_pages"];
        assert_eq!((&keys[..7], keys[7]), (&want[..], "reopen_after_kill"));
        for (key, m) in all.as_object().unwrap() {
            assert!(
                m["p50_us"].as_f64().unwrap() > 0.0 && m["p99_us"].is_f64() && m["per_s"].as_f64().unwrap() > 0.0,
                "{key}: {m}"
            );
            assert_eq!(m["floor_p50_us"].is_null(), key == "reopen_after_kill");
            assert_eq!(m["bytes_written"].is_u64(), key.starts_with("commit") || key.starts_with("put"), "{key}: {m}");
        }
    }
    let all = json(&ok(&["bench", text(&at), "--seconds", "1", "--json", "--only", "commit_1"]));
    assert_eq!(all.as_object().unwrap().len(), 1, "{all}");
    assert!(all["commit_1"]["cpu_us"].as_f64().unwrap() > 0.0, "{all}");
    assert_eq!(ok(&["ls", text(&at)]), "", "the bench left files");
    let left: Vec<_> = std::fs::read_dir(at.join("az-0")).unwrap().map(|e| e.unwrap().file_name()).collect();
    assert!(
        left.iter().all(|n| n.to_str().unwrap().starts_with("slot-") || n.to_str().unwrap().starts_with("lock-")),
        "{left:?}"
    );
}

#[test]
fn torture_tries_an_episode_even_if_its_start_takes_longer_than_its_minutes() {
    let dir = common::dir();
    let choices = ["--seed", "7", "--faults", "stop-writer", "--operations", "compact"];
    let out = ok(&[&["torture", text(dir.path()), "--minutes", "0.01", "--json"], &choices[..]].concat());
    assert!(out.contains("\"episode\""), "{out}");
}

#[test]
#[ignore = "slow: .ci/tests runs it"]
fn small_blocks_are_measured_only_where_a_volume_gets_them() {
    let dir = common::dir();
    let volume = dir.path().join("volume");
    let has_them = !run(&["create", text(&volume), "--small-blocks"]).err.contains("small blocks are not safe");
    let sizes = ["--pages", "1000", "--every-mib", "1", "--rounds", "1", "--seconds", "1"];
    let ran = run(&[&["bench", "checkpoint", text(dir.path()), "--small-blocks"][..], &sizes].concat());
    assert_eq!(ran.err.contains("small blocks are not safe"), !has_them, "{}", ran.err);
    assert_eq!(ran.code == 0, has_them, "{}", ran.err);
    assert_eq!(run(&["bench", text(&volume), "--small-blocks"]).code, 2);
}

#[test]
#[ignore = "slow: .ci/tests runs it"]
fn bench_leaves_a_volume_in_use_as_it_is() {
    let dir = common::dir();
    ok(&["create", text(dir.path()), "--page-size", "4KiB", "--window", "1h"]);
    ok(&["fork", text(dir.path()), "trial"]);
    ok(&["bench", text(dir.path()), "--fork", "trial", "--seconds", "1", "--only", "commit_1"]);
    let volume = quorate::Volume::open(dir.path(), &Default::default()).unwrap();
    let before = (volume.view().lsn(), std::fs::read_dir(dir.path()).unwrap().count());
    let all = json(&ok(&["bench", text(dir.path()), "--seconds", "1", "--json", "--only", "put_8_pages"]));
    assert!(all["put_8_pages"]["bytes_written"].as_u64().unwrap() > 0, "{all}");
    assert_eq!((volume.view().lsn(), std::fs::read_dir(dir.path()).unwrap().count()), before);
}
