//! The verbs, flags and metrics of each release. `tests/command/interface.rs` has whole command lines, and JSON keys.

use crate::command::{ok, text};
use crate::common;
use quorate::backup::{Backup, Bucket};
use quorate::{Options, Store};
use std::collections::BTreeSet;
use std::path::PathBuf;

/// The lines that this file has in any release.
fn lines(name: &str) -> BTreeSet<String> {
    let read = |release: PathBuf| std::fs::read_to_string(release.join(name)).unwrap();
    super::data::releases().into_iter().map(read).collect::<String>().lines().map(String::from).collect()
}

/// Each line of the file is a verb as its help names it, and all flags that the help lists.
#[test]
fn every_verb_lists_its_flags() {
    for line in lines("flags.txt") {
        let (verb, flags) = line.split_once(':').unwrap();
        let help = ok(&verb.split(' ').skip(1).chain(["-h"]).collect::<Vec<_>>());
        let listed = |line: &&str| line.trim_start().starts_with('-');
        let words: Vec<&str> = help.lines().filter(listed).flat_map(|line| line.split([' ', ','])).collect();
        for flag in flags.split_whitespace() {
            assert!(words.contains(&flag), "`{verb}` has lost {flag}: {help}");
        }
    }
}

/// Each line of the file is the type of a metric, or a series with its labels.
#[test]
fn every_metric_is_exported() {
    let dir = common::dir();
    let at = dir.path().join("volume");
    std::fs::create_dir(&at).unwrap();
    let bucket = Bucket::directory(dir.path().join("bucket")).unwrap();
    let store = Store::create(&at, &Options::default().backup(Backup::to(bucket).plain(true))).unwrap();
    for metrics in [store.volume().health().prometheus(), ok(&["metrics", text(&at)])] {
        // `standby_stopped` includes this condition.
        for line in lines("metrics.txt").into_iter().filter(|line| !line.contains("standby_silent")) {
            let is_it = |now: &str| now == line || now.rsplit_once(' ').is_some_and(|(series, _)| series == line);
            assert!(metrics.lines().any(is_it), "{line} is missing: {metrics}");
        }
    }
    store.close().unwrap();
}
