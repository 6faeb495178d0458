//! A killed store with all that format 3 has opens whole: a journal, fragments, a fork and settings, with and without a key.
//!
//! A release writes its archives with the generator in this file. Without the variable it only checks them.
//!
//! ```text
//! QUORATE_VOLUMES_TO=tests/vectors/volumes/0.3.0 cargo test --all-features --test integration killed::write -- --ignored
//! ```

use super::data::{Stored, vectors};
use crate::command::text;
use crate::common::{self, Child, PATIENCE, say};
use quorate::{Cold, Keys, Options, ReadTxn, Store, Table, Volume};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::time::Duration;

const ARCHIVES: [&str; 2] = ["journal-plain.tar.gz", "journal-encrypted.tar.gz"];
const SQUARES: Table<u64, u64> = Table::new("squares");
const AT: &str = "QUORATE_KILLED_AT";

fn options(at: &Path) -> Options {
    let key = at.join("key");
    if key.exists() { Options::default().keys(Keys::file(key)) } else { Options::default() }
}

fn check(archive: &Path) {
    let stored = Stored::extract(archive);
    let at = stored.0.path();
    assert_eq!(stored.key().is_some(), text(archive).ends_with("encrypted.tar.gz"));
    // The number of the oldest journal.
    let read = || {
        let reader = Volume::open_read_only(at.join("db"), &options(at)).unwrap();
        let cold = reader.health().cold;
        assert!(cold.present == Cold::TwoPlusFour && cold.fragment_bytes > 0, "{cold:?}");
        let txn = ReadTxn::of(reader.view_visible()).unwrap();
        txn.verify().unwrap();
        let squares = txn.table(SQUARES).unwrap();
        (0..20).for_each(|n| assert_eq!(squares.get(n).unwrap().unwrap().value(), n * n));
        assert_eq!(stored.ok(&["get", "db", "notes", "key", "--at", "monday"]), "first");
        assert_eq!(stored.ok(&["get", "db", "notes", "key", "--fork", "trial"]), "of the fork");
        let settings: serde_json::Value = serde_json::from_str(&stored.ok(&["settings", "db", "--json"])).unwrap();
        assert_eq!([&settings["engine"], &settings["readers"]], ["postgres", "1..3"]);
        txn.unfreed_pages().unwrap().1
    };
    assert!(read().is_some(), "it has no journal");
    assert_eq!(stored.ok(&["get", "db", "notes", "key"]), "second");
    stored.ok(&["put", "db", "notes", "key", "third"]);
    stored.ok(&["put", "db", "notes", "other", "new", "--fork", "trial"]);
    stored.ok(&["repair", "db"]);
    stored.ok(&["verify", "db"]);
    assert_eq!(read(), None);
    assert_eq!(stored.ok(&["get", "db", "notes", "key"]), "third");
}

#[test]
fn a_killed_store_keeps_its_journal_fragments_fork_and_settings() {
    let releases = vectors().join("volumes").read_dir().unwrap().map(|entry| entry.unwrap().path());
    let has_format_3 = |release: &Path| !["0.1.0", "0.2.0-early", "0.2.0"].iter().any(|old| release.ends_with(old));
    let releases: Vec<_> = releases.filter(|release| has_format_3(release)).collect();
    assert!(!releases.is_empty());
    for release in releases {
        ARCHIVES.iter().for_each(|name| check(&release.join(name)));
    }
}

/// Inserts ten squares, and then the last one again until it is killed, because an idle journal is merged.
#[test]
fn child_main() {
    let Ok(order) = std::env::var(AT) else { return };
    let (first, at) = order.split_once(' ').unwrap();
    let (first, at) = (first.parse::<u64>().unwrap(), Path::new(at));
    let store = Store::open(at.join("db"), &options(at)).unwrap();
    let insert = |n: u64| store.insert(SQUARES, n, n * n).unwrap().wait().unwrap();
    (first..first + 10).for_each(insert);
    say("\nacknowledged");
    for _ in 0..600 {
        std::thread::sleep(Duration::from_millis(100));
        insert(first + 9);
    }
}

#[test]
#[ignore = "writes the archives of a release: see the module's first lines"]
fn write() {
    let to = crate::old_volumes::Archives::of("QUORATE_VOLUMES_TO");
    for name in ARCHIVES {
        let stored = Stored(common::dir());
        let at = stored.0.path();
        if name.contains("encrypted") {
            std::fs::write(at.join("key"), format!("{:064x}\n", 2)).unwrap();
            std::fs::set_permissions(at.join("key"), PermissionsExt::from_mode(0o600)).unwrap();
        }
        let write_and_kill = |first: u64| {
            let child = Child::start(child_main, &[(AT, format!("{first} {}", text(at)))]);
            child.until("acknowledged", PATIENCE).unwrap();
            drop(child.kill());
        };
        stored.ok(&["create", "db", "--page-size", "4KiB", "--pg-size", "64MiB", "--cold", "2+4"]);
        stored.ok(&["settings", "db", "engine=postgres", "readers=1..3"]);
        stored.ok(&["put", "db", "notes", "key", "first"]);
        stored.ok(&["snapshot", "db", "monday"]);
        stored.ok(&["fork", "db", "trial"]);
        stored.ok(&["put", "db", "notes", "key", "of the fork", "--fork", "trial"]);
        // After a kill the log goes on in another extent, so a stripe is complete with little in it.
        write_and_kill(0);
        stored.ok(&["put", "db", "notes", "key", "second"]);
        stored.ok(&["cold", "db", "2+4"]);
        write_and_kill(10);
        check(&to.store(name, at));
    }
}
