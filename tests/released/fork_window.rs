//! A new fork that gets a history window before its first commit opens with all its commits.
//!
//! Release 0.3.0 gave such a fork manifests that it could not read itself. `tests/vectors/fork_window/write.sh` has
//! stored some.

use super::data::{Stored, vectors};
use crate::common;

fn get(stored: &Stored, fork: &str, key: &str) -> String {
    stored.ok(&["get", "db", "notes", key, "--fork", fork])
}

/// The fork takes a commit, a fork of its own and a rewind.
fn goes_on(stored: &Stored, fork: &str, value: &str) {
    let ok = |args: &[&str]| stored.ok(&[args, &["--fork", fork]].concat());
    ok(&["snapshot", "db", "before"]);
    ok(&["put", "db", "notes", "new", "later"]);
    ok(&["fork", "db", "next"]);
    ok(&["backtrack", "db", "--to", "before"]);
    assert_eq!([get(stored, fork, "old"), get(stored, fork, "new")], ["of the parent", value]);
    assert_eq!(get(stored, &format!("{fork}/next"), "new"), "later");
}

#[test]
fn forks_that_release_0_3_0_could_not_open_have_all_their_commits() {
    let stored = Stored::extract(&vectors().join("fork_window/0.3.0.tar.gz"));
    // `unharmed` has only the checkpoint of its window, which that release could read. `holder` has the pin of `held`.
    let forks = ["closed", "parent/child", "killed", "rewound", "holder", "holder/held", "unharmed"];
    for fork in forks {
        assert_eq!(get(&stored, fork, "old"), "of the parent");
        stored.ok(&["info", "db", "--fork", fork]);
    }
    stored.ok(&["verify", "db", "--fork", "closed"]);
    let rows =
        || ["killed", "rewound"].map(|fork| stored.ok(&["sqlite", "db", "app.db", "SELECT x FROM t", "--fork", fork]));
    assert_eq!(rows(), ["last\n", "kept\n"]);
    for fork in &forks[2..] {
        stored.ok(&["put", "db", "notes", "new", fork, "--fork", fork]);
    }
    forks.iter().for_each(|fork| goes_on(&stored, fork, fork));
    assert_eq!(rows(), ["last\n", "kept\n"]);
    stored.ok(&["repair", "db"]);
    stored.ok(&["verify", "db"]);
    stored.ok(&["clone", "db", "copy", "--fork", "closed"]);
    assert_eq!(stored.ok(&["get", "copy", "notes", "new"]), "closed");
}

#[test]
fn a_new_fork_takes_a_window_and_then_commits() {
    for has_key in [false, true] {
        let stored = Stored(common::dir());
        if has_key {
            stored.ok(&["key", "new", "key"]);
        }
        stored.ok(&["create", "db"]);
        stored.ok(&["put", "db", "notes", "old", "of the parent"]);
        stored.ok(&["fork", "db", "trial"]);
        stored.ok(&["window", "db", "1h", "--fork", "trial"]);
        stored.ok(&["put", "db", "notes", "new", "a day of work", "--fork", "trial"]);
        goes_on(&stored, "trial", "a day of work");
        stored.ok(&["verify", "db"]);
    }
}

/// `holder/held` has no log at all.
#[test]
#[ignore = "slow: .ci/tests runs it"]
fn forks_of_release_0_3_0_are_backed_up() {
    let stored = Stored::extract(&vectors().join("fork_window/0.3.0.tar.gz"));
    let bucket = &format!("file://{}/bucket", stored.0.path().display());
    stored.ok(&["backup", "run", "db", bucket, "--once"]);
    stored.ok(&["restore", bucket, "new"]);
    for fork in ["closed", "parent/child", "killed", "rewound", "holder/held"] {
        let [old, new] = ["db", "new"].map(|volume| stored.ok(&["scan", volume, "notes", "--fork", fork]));
        assert_eq!(old, new, "{fork}");
    }
}
