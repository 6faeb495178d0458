//! The encrypted forks that `tests/vectors/fork_keys/write.sh` has stored. Those of release 0.3.0 have data keys of their own.

use super::data::{Stored, vectors};
use crate::command::command;

fn check_forks(stored: &Stored, key: &str) {
    for fork in ["both", "outer", "outer/inner"] {
        let get = |name| stored.ok(&["get", "db", "notes", name, "--fork", fork, "--key", key]);
        assert_eq!([get("old"), get("new")], ["of the parent", fork]);
    }
}

/// All that a command prints when it fails.
fn failure(stored: &Stored, args: &[&str]) -> String {
    let output = command(args).current_dir(stored.0.path()).output().unwrap();
    assert_eq!(output.status.code(), Some(1), "{output:?}");
    String::from_utf8([output.stdout, output.stderr].concat()).unwrap()
}

#[test]
fn stored_forks_open_with_a_key_that_only_their_root_has() {
    for archive in ["format_4.tar.gz", "0.5.0.tar.xz"] {
        let stored = Stored::extract(&vectors().join("fork_keys").join(archive));
        check_forks(&stored, "spare");
        stored.ok(&["info", "db", "--check", "--key", "spare"]);
        stored.ok(&["key", "new", "next"]);
        stored.ok(&["key", "set", "db", "next", "--key", "spare"]);
        check_forks(&stored, "next");
    }
}

#[test]
fn a_stored_volume_with_a_lost_fork_is_never_ok_without_the_key() {
    let stored = Stored::extract(&vectors().join("fork_keys/format_4.tar.gz"));
    (0..3).for_each(|az| std::fs::remove_dir_all(stored.0.path().join(format!("db/az-{az}/forks"))).unwrap());
    for cause in ["no list of its forks", "have no files"] {
        assert!(failure(&stored, &["info", "db", "--check"]).contains(cause));
        assert!(failure(&stored, &["verify", "db"]).contains(cause));
        stored.ok(&["put", "db", "notes", "more", "1", "--key", "spare"]);
    }
}

#[test]
fn forks_of_release_0_3_0_get_all_keys_and_no_change_locks_them_out() {
    let stored = Stored::extract(&vectors().join("fork_keys/0.3.0.tar.gz"));
    check_forks(&stored, "daily");
    let check = failure(&stored, &["info", "db", "--check", "--json"]);
    assert!(
        check.contains("fork outer/inner: the fork opens only with") && !check.contains("fork both: the fork"),
        "{check}"
    );
    stored.ok(&["key", "new", "next"]);
    let refusal = failure(&stored, &["key", "set", "db", "next", "--key", "spare"]);
    assert!(refusal.contains("not changed, because the fork outer"), "{refusal}");
    stored.ok(&["fork", "db", "more", "--fork", "outer", "--key", "daily"]);
    assert_eq!(stored.ok(&["get", "db", "notes", "new", "--fork", "outer/more", "--key", "spare"]), "outer");
    stored.ok(&["key", "set", "db", "next", "--key", "daily"]);
    let reseal = command(&["reseal", "db", "--key", "next"]).current_dir(stored.0.path()).output().unwrap();
    assert_eq!(reseal.status.code(), Some(3), "the forks keep old log: {reseal:?}");
    check_forks(&stored, "next");
    stored.ok(&["info", "db", "--check"]);
}
