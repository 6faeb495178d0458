//! The files that PostgreSQL and `quorate serve` of each release have left after a kill, without the tables and the WAL.
//! `tests/vectors/format_4/write_server.sh` has stored them.

use super::data::{Stored, vectors};
use crate::common;
use quorate::{Options, Store};
use std::fs;
use std::io::Read;
use std::path::{Path, PathBuf};

fn each(check: fn(Stored)) {
    for release in ["0.4.0", "0.5.0"] {
        check(Stored::extract(&vectors().join("volumes").join(release).join("server.tar.xz")));
    }
}

/// The paths of the files and directories below `at`, relative to it.
fn paths_below(at: &Path) -> Vec<PathBuf> {
    let mut all = Vec::new();
    for entry in fs::read_dir(at).unwrap().map(Result::unwrap) {
        let name = PathBuf::from(entry.file_name());
        if entry.file_type().unwrap().is_dir() {
            all.extend(paths_below(&entry.path()).iter().map(|below| name.join(below)));
        }
        all.push(name);
    }
    all
}

#[test]
fn the_files_and_secrets_of_a_server_outlast_a_write_and_a_repair() {
    each(write_and_repair);
}

fn write_and_repair(stored: Stored) {
    let at = stored.0.path();
    let secrets = || ["password", "tls.keys", "token.key"].map(|name| fs::read(at.join("db").join(name)).unwrap());
    let before = secrets();
    stored.ok(&["put", "db", "notes", "key", "later"]);
    stored.ok(&["repair", "db"]);
    stored.ok(&["verify", "db"]);
    assert_eq!(secrets(), before);

    let store = Store::open(at.join("db"), &Options::default()).unwrap();
    let txn = store.read().unwrap();
    let mut names = paths_below(&at.join("files"));
    names.retain(|name| at.join("files").join(name).is_file());
    assert!(names.len() >= 18);
    assert_eq!(txn.files().unwrap().len(), names.len());
    for name in names {
        let mut content = Vec::new();
        txn.file(name.to_str().unwrap()).unwrap().read_to_end(&mut content).unwrap();
        assert!(content == fs::read(at.join("files").join(&name)).unwrap(), "{name:?}");
    }
    store.close().unwrap();
}

mod as_root {
    use super::*;
    use std::os::unix::fs::MetadataExt;

    #[test]
    #[ignore = "needs root: mounts a store"]
    fn the_files_of_a_server_keep_their_modes_and_owners() {
        each(check_attributes);
    }

    fn check_attributes(stored: Stored) {
        let point = common::dir();
        let store = Store::open(stored.0.path().join("db"), &Options::default()).unwrap();
        let mount = quorate::mount::Mount::new(&store, point.path(), |_| ()).unwrap();
        let describe = |name: PathBuf| {
            let file = point.path().join(&name).metadata().unwrap();
            format!("{:o} {} {} {}\n", file.mode() & 0o7777, file.uid(), file.gid(), name.display())
        };
        let mut lines: Vec<String> = paths_below(point.path()).into_iter().map(describe).collect();
        lines.sort();
        mount.unmount().unwrap();
        assert_eq!(lines.concat(), fs::read_to_string(stored.0.path().join("attributes")).unwrap());
        store.close().unwrap();
    }
}
