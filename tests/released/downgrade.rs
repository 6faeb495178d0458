//! A volume that uses no feature of a later format still opens in release 0.4.0.

use super::data::Stored;
use crate::command::{ran, text};
use crate::common;
use quorate::{Keys, Options, Store, Table};
use std::process::Command;

const BLOBS: Table<u64, &[u8]> = Table::new("blobs");

/// Runs the command of release 0.4.0 as [`Stored::ok`] runs this one.
#[track_caller]
fn earlier(stored: &Stored, args: &[&str]) -> String {
    let mut command = Command::new(std::env::var_os("QUORATE_FOURTH_RELEASE").unwrap());
    command.args(args).current_dir(stored.0.path()).envs(stored.key().map(|key| ("QUORATE_KEY_FILE", key)));
    let ran = ran(command.output().unwrap());
    assert_eq!(ran.code, 0, "{args:?}: {} {}", ran.out, ran.err);
    ran.out
}

/// Replaces long values, and drops the store with pages that are not free yet.
fn replace_and_drop(stored: &Stored) {
    let options = stored.key().into_iter().fold(Options::default(), |options, key| options.keys(Keys::file(key)));
    let store = Store::open(stored.0.path().join("db"), &options).unwrap();
    for version in 0..3 {
        (0..10).for_each(|key| store.insert(BLOBS, key, &[version; 50_000][..]).unwrap().wait().unwrap());
    }
    drop(store);
    common::until_closed(stored.0.path());
}

#[test]
#[ignore = "needs the earlier releases: .ci/tests --long runs it"]
fn release_0_4_0_goes_on_with_a_new_volume_its_forks_and_its_bucket() {
    for is_encrypted in [false, true] {
        let stored = Stored(common::dir());
        if is_encrypted {
            stored.ok(&["key", "new", "key"]);
        }
        let bucket = &format!("file://{}/bucket", text(stored.0.path()));
        stored.ok(&["create", "db"]);
        stored.ok(&["put", "db", "notes", "a", "root"]);
        stored.ok(&["snapshot", "db", "monday"]);
        for fork in ["trial", "Upper", "reset", "removed"] {
            stored.ok(&["fork", "db", fork]);
            stored.ok(&["put", "db", "notes", "b", fork, "--fork", fork]);
        }
        stored.ok(&["fork", "db", "inner", "--fork", "trial"]);
        stored.ok(&["put", "db", "notes", "c", "inner", "--fork", "trial/inner"]);
        stored.ok(&["fork", "db", "reset", "--reset"]);
        stored.ok(&["fork", "db", "removed", "--remove"]);
        stored.ok(&["backup", "run", "db", bucket, "--once"]);
        replace_and_drop(&stored);

        earlier(&stored, &["backup", "verify", bucket]);
        earlier(&stored, &["restore", bucket, "restored", "--wait"]);
        let forks = [("trial/inner", "b\ttrial\nc\tinner\n"), ("Upper", "b\tUpper\n"), ("reset", "")];
        for place in ["db", "restored"] {
            assert_eq!(earlier(&stored, &["get", place, "notes", "a", "--at", "monday"]), "root");
            for (fork, own) in forks {
                assert_eq!(earlier(&stored, &["scan", place, "notes", "--fork", fork]), format!("a\troot\n{own}"));
            }
        }
        assert!(earlier(&stored, &["get", "db", "blobs", "9"]).as_bytes() == [2; 50_000]);
        earlier(&stored, &["put", "db", "notes", "d", "earlier"]);
        earlier(&stored, &["put", "db", "notes", "d", "earlier", "--fork", "trial"]);
        earlier(&stored, &["fork", "db", "reset", "--reset"]);
        earlier(&stored, &["fork", "db", "Upper", "--remove"]);
        earlier(&stored, &["fork", "db", "more"]);
        earlier(&stored, &["backup", "run", "db", bucket, "--once"]);
        earlier(&stored, &["repair", "db"]);
        earlier(&stored, &["verify", "db"]);

        // The second upgrade.
        for fork in ["trial", "reset", "more"] {
            assert_eq!(stored.ok(&["get", "db", "notes", "d", "--fork", fork]), "earlier");
            stored.ok(&["put", "db", "notes", "e", "again", "--fork", fork]);
        }
        stored.ok(&["fork", "db", "more", "--remove"]);
        stored.ok(&["verify", "db"]);
    }
}
