//! The volumes and buckets that the command of each release has written, plain and encrypted, open whole and go on.
//! `tests/vectors/commands/write.sh` makes them.

use crate::command::{command, text};
use crate::common;
use std::path::{Path, PathBuf};

pub fn vectors() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/vectors")
}

/// The directory of each release.
pub fn releases() -> Vec<PathBuf> {
    let entries = vectors().join("commands").read_dir().unwrap();
    let all: Vec<PathBuf> = entries.map(|entry| entry.unwrap().path()).filter(|path| path.is_dir()).collect();
    assert!(all.len() >= 2);
    all
}

/// An extracted archive. The command uses its file `key`, if it has one.
pub struct Stored(pub tempfile::TempDir);

impl Stored {
    pub fn extract(archive: &Path) -> Stored {
        let dir = common::dir();
        assert!(common::run("tar", &["--no-same-owner", "-xf", text(archive), "-C", text(dir.path())]));
        Stored(dir)
    }

    /// Each has the volumes `closed` and `killed`, and the `bucket` of the first with three terms.
    fn all() -> impl Iterator<Item = Stored> {
        let of_release = |release: PathBuf| ["plain.tar.gz", "encrypted.tar.gz"].map(|name| release.join(name));
        releases().into_iter().flat_map(of_release).map(|archive| Stored::extract(&archive))
    }

    pub fn key(&self) -> Option<PathBuf> {
        Some(self.0.path().join("key")).filter(|key| key.exists())
    }

    /// Runs the command in the archive's directory, and returns its output.
    pub fn ok(&self, args: &[&str]) -> String {
        let mut command = command(args);
        command.current_dir(self.0.path()).envs(self.key().map(|key| ("QUORATE_KEY_FILE", key)));
        let output = command.output().unwrap();
        assert!(output.status.success(), "{args:?} with the key {:?}: {output:?}", self.key());
        String::from_utf8(output.stdout).unwrap()
    }

    /// Checks the table, the file and the snapshot of a volume or a bucket.
    fn check(&self, place: &str, value: &str) {
        assert_eq!(self.ok(&["get", place, "notes", "key"]), value);
        assert_eq!(self.ok(&["get", place, "notes", "key", "--at", "monday"]), "first");
        let numbers: String = (1..=2000).map(|n| format!("{n}\n")).collect();
        assert_eq!(self.ok(&["export", place, "numbers", "-"]), numbers);
    }

    /// Checks a volume, writes to it, and checks it again.
    fn goes_on(&self, volume: &str, row: &str) {
        self.check(volume, "third");
        assert_eq!(self.ok(&["sqlite", volume, "app.db", "SELECT x FROM t"]).trim(), row);
        self.ok(&["put", volume, "notes", "key", "fourth"]);
        self.check(volume, "fourth");
    }
}

#[test]
fn closed_and_killed_volumes_are_read_and_written() {
    for stored in Stored::all() {
        stored.ok(&["verify", "closed"]);
        for volume in ["closed", "killed"] {
            stored.goes_on(volume, volume);
            let without_key = command(&["ls", volume]).current_dir(stored.0.path()).output().unwrap();
            assert_eq!(without_key.status.success(), stored.key().is_none());
        }
        stored.ok(&["verify", "closed"]);
    }
}

#[test]
fn buckets_are_read_restored_and_shipped_to() {
    for stored in Stored::all() {
        let url = &format!("file://{}/bucket", text(stored.0.path()));
        stored.ok(&["backup", "verify", url]);
        stored.check(url, "third");
        stored.ok(&["restore", url, "monday", "--at", "monday", "--wait"]);
        assert_eq!(stored.ok(&["get", "monday", "notes", "key"]), "first");
        stored.ok(&["restore", url, "newest", "--wait"]);
        stored.goes_on("newest", "closed");
        stored.ok(&["verify", "newest"]);

        // The volume knows its bucket under the path at which it was written.
        stored.ok(&["put", "closed", "notes", "key", "shipped"]);
        let plain = stored.key().is_none().then_some("--plain");
        stored.ok(&["backup", "run", "closed", url, "--once"].into_iter().chain(plain).collect::<Vec<_>>());
        stored.check(url, "shipped");
        stored.ok(&["backup", "verify", url]);
    }
}
